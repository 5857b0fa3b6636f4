//! `cmtp audit verify --decide`, on an honest node and on dishonest ones. `cmtp-spec/spec/20-audit.md`.

use cmtp_client::policy::Policies;
use cmtp_codec::http::DoorUser;
use cmtp_codec::log::{Checkpoint, log_origin};
use cmtp_codec::{Body, Digest, Field, Layer, PolicyFiles, Salt};
use cmtp_spec::{ConnectionKind, EntryType, FieldIndex, Status, Step, binding};
use cmtp_tests::archive::{Maker, Plan};
use cmtp_tests::{Home, Node, OutputExt, Verdict};
use serde_json::{Value, json};

const SALT: Salt = Salt([1; 16]);

/// A journal with forged responses.
struct Forger {
    maker: Maker,
    /// The fields of the next admit layers.
    admit: Vec<Field>,
    _folder: tempfile::TempDir,
}

impl Forger {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let plan = Plan { entries: 0, file_entries: 100, commit_entries: 2, is_archive: false };
        Self { maker: Maker::new(folder.path(), plan), admit: Vec::new(), _folder: folder }
    }

    /// Returns the index of the write.
    fn write(&mut self, origin: Layer, respond: impl FnOnce(Layer) -> Layer) -> u64 {
        let admit =
            self.admit.iter().cloned().fold(self.maker.layer(Step::ADMIT), Layer::with_public);
        let serve = respond(self.maker.layer(Step::SERVE).with_status(Status::OK));
        self.maker.outcome(origin, vec![admit, serve], None);
        self.maker.next_index() - 1
    }

    fn put(&mut self, key: &str) -> Layer {
        self.maker.origin(&format!("0xSW:0x001:{key}")).with_body(SALT, "x")
    }

    fn batch(&mut self, body: &str, versions: &[u64]) -> u64 {
        let origin = self.maker.origin("0xSW:0x001").with_body(SALT, body.to_owned());
        let keys: Value = versions.iter().map(|version| json!({ "version": version })).collect();
        self.write(with(origin, "verb", "batch"), |serve| {
            with(serve, "verb", "batch").with_body(SALT, json!({ "keys": keys }).to_string())
        })
    }

    /// Records policies that allow all but `forbidden`, and returns the admit fields that name
    /// them.
    fn note_policies(&mut self, forbidden: &str) -> Vec<Field> {
        let text = format!(
            r#"@id("all") permit (principal, action, resource);
            forbid (principal, action, resource == Fqmn::"{forbidden}");"#
        );
        self.note_set(text, "all")
    }

    /// Records a policy set, and returns the admit fields for a decision by the permit `id`.
    fn note_set(&mut self, text: String, id: &str) -> Vec<Field> {
        let mut files = PolicyFiles::default();
        files.insert("a.cedar", text.into_bytes()).unwrap();
        let policies = Policies::of(&files).unwrap();
        self.maker.note(EntryType::POLICY, policies.note());
        let digest = Field::digest(FieldIndex::POLICY_DIGEST, policies.digest());
        vec![digest, Field::bytes(FieldIndex::POLICIES, format!("0xS:** {id}"))]
    }

    fn audit(self, flags: &str) -> Verdict {
        let archive = self.maker.finish();
        Verdict::of(&archive.folder, &archive.node.to_string(), flags)
    }
}

fn with(layer: Layer, name: &str, value: &str) -> Layer {
    layer.with_private(SALT, Field::new(name, value.to_owned()).unwrap())
}

fn version(version: u64) -> impl Fn(Layer) -> Layer {
    move |serve| serve.with_public(Field::number(FieldIndex::STATE_VERSION, version))
}

fn audit(home: &Home, line: &str) -> (Option<i32>, String) {
    let output = home.cmtp(["audit", "verify"].into_iter().chain(line.split(' ')));
    (output.status.code(), output.out())
}

#[test]
fn the_auditor_reproduces_the_decisions_of_an_honest_node() {
    // [AUD-14]
    let (node, home, other) = (Node::start(""), Home::new(), Home::new());
    let all = ["0xS:**", "0xE:**", "0xR:**"].map(|it| ["--read", it, "--write", it]).concat();
    let token = node.grant(&home.did, &all);
    std::fs::write(home.file("batch"), "put a x --if-absent\nput b y --ttl 600\n").unwrap();
    let batch = format!("batch ~0x001 {}", home.file("batch").display());
    let transfer = format!("name transfer ~a.mcom {}", other.did);
    let writes = [
        ("put ~0x001:first x", 0),
        ("put ~0x001:a x", 0),
        ("put ~0x001:a y --if-version 7", 1),
        ("del ~0x001:a", 0),
        (&batch, 0),
        (&batch, 1),
        ("put ~0x001:b z --if-version 1", 0),
        ("pub ~news x", 0),
        ("pub ~news y", 0),
        ("name register ~a.mcom 0xS:echo", 0),
        ("name release ~a.mcom", 0),
        ("name register ~a.mcom 0xS:echo", 0),
        (&transfer, 0),
        ("name renew ~a.mcom", 1),
    ];
    for (line, code) in writes {
        let line = format!("{line} --token {token}").replace('~', &node.url(""));
        assert_eq!(home.cmtp(line.split(' ')).status.code(), Some(code), "{line}");
    }
    let line = format!("{} --decide --pin {}", node.data().display(), node.did);
    let (code, said) = audit(&home, &line);
    // [AUD-28] No policy decision was repeated.
    assert!(
        code == Some(0) && said.contains("decisions 14\n  decisions-not-checked not checked\n"),
        "{said}"
    );
    // The erased write, and the next write to each of `a` and `b`.
    assert!(
        node.cmtpd(&["erase", "--forget", "--of", "0xS:0x001:first", "--yes"]).status.success()
    );
    let (code, said) = audit(&home, &line);
    assert!(code == Some(0) && said.contains("not checked: 3 of 14 results of writes"), "{said}");
    // [AUD-16]
    for line in ["not checked: the write at entry", "not checked: 2 writes", "writes-not-checked 3"]
    {
        assert!(said.contains(line), "no {line:?} in {said}");
    }
}

#[test]
fn a_version_that_was_given_twice_is_found() {
    // [AUD-14]
    let home = Home::new();
    let plan = Plan { entries: 0, file_entries: 100, commit_entries: 2, is_archive: false };
    let mut maker = Maker::new(&home.file("node"), plan);
    maker.keep("0x001:a", b"first");
    let second = maker.next_index();
    maker.keep("0x001:a", b"as if there was none");
    let archive = maker.finish();
    let line = format!("{} --pin {}", archive.folder.display(), archive.node);
    assert_eq!(audit(&home, &line).0, Some(0));
    let (code, said) = audit(&home, &format!("{line} --decide"));
    assert!(
        code == Some(4)
            && said.contains(&format!("entry {second}"))
            && said.contains("\"version 2\""),
        "{said}"
    );
}

#[test]
fn a_write_that_is_not_understood_is_a_reported_gap() {
    // [AUD-14] [AUD-16]
    let two_keys = r#"[{"key":"a","value":"x"},{"key":"b","value":"x"}]"#;
    for (body, versions) in [("not a batch", &[1][..]), (two_keys, &[1]), (two_keys, &[1, 1, 1])] {
        let mut forger = Forger::new();
        let batch = forger.batch(body, versions);
        let put = forger.put("b");
        let next = forger.write(put, version(2));
        let verdict = forger.audit("--decide");
        verdict.assert_sound();
        assert_eq!(
            verdict.unchecked(),
            [format!("{batch} not-understood"), format!("{next} after-gap")]
        );
    }
}

#[test]
fn a_write_with_a_withheld_body_does_not_pass_for_a_delete() {
    // [AUD-14] [AUD-16]
    let mut forger = Forger::new();
    let first = forger.put("a");
    forger.write(first, version(1));
    let withheld = Layer { body: Body::Withheld(Digest::of(b"x")), ..forger.put("a") };
    let index = forger.write(withheld, version(2));
    assert_eq!(forger.audit("--decide").unchecked(), [format!("{index} unreadable")]);
}

#[test]
fn a_ttl_is_taken_from_the_request() {
    // [AUD-14]
    let audit = |writes: &[[Option<&str>; 2]]| {
        let mut forger = Forger::new();
        let ttl =
            |layer, ttl: Option<&str>| ttl.into_iter().fold(layer, |it, ttl| with(it, "ttl", ttl));
        for (number, [asked, served]) in (1..).zip(writes) {
            let origin = ttl(forger.put("a"), *asked);
            forger.write(origin, |serve| ttl(version(number)(serve), *served));
        }
        forger.audit("--decide")
    };
    let honest = [Some("+60"), Some("60")];
    audit(&[honest]).assert_sound();
    audit(&[[Some("60"), Some("1")]]).assert_finds("3 other-write", r#""ttl 60""#);
    audit(&[[None, Some("1")]]).assert_finds("3 other-write", r#""no ttl""#);
    audit(&[honest, [Some("60"), None]]).assert_finds("4 other-write", r#""ttl 60""#);
    // The first release ignored the field.
    let ignored = audit(&[[Some("60"), None]]);
    ignored.assert_sound();
    assert_eq!(ignored.unchecked(), ["3 not-understood"]);
}

#[test]
fn a_registration_is_computed_from_the_request() {
    // [AUD-14]
    for (lie, value) in [
        ("nothing", ""),
        ("until", "2026-09-22T00:00:00Z"),
        ("target", "0xS:other"),
        ("name", "b.mcom"),
    ] {
        for liar in ["register:a.mcom:0xS:echo", "renew:a.mcom"] {
            let mut forger = Forger::new();
            let mut index = 0;
            for request in ["register:a.mcom:0xS:echo", liar] {
                // 2026-09-21T14:13:20Z, plus one second for each write.
                forger.maker.time = (1_790_000_001 + index) * 1_000_000;
                let until = format!("2027-09-21T14:13:{}Z", 21 + index);
                let origin = forger.maker.origin(&format!("0xRW:{request}"));
                let owner = origin.actor.to_string();
                let mut record = json!({ "name": "a.mcom", "owner": owner, "target": "0xS:echo", "until": until });
                if index > 0 {
                    record[lie] = value.into();
                }
                index = forger.write(origin, |serve| serve.with_body(SALT, record.to_string()));
            }
            let verdict = forger.audit("--decide");
            match lie {
                "nothing" => verdict.assert_sound(),
                _ => verdict.assert_finds(&format!("{index} other-write"), &value[..6]),
            }
        }
    }
}

#[test]
fn policies_are_applied_to_each_key_of_a_batch() {
    // [POL-13]
    let body = r#"[{"key":"open","value":"x"},{"key":"shut","value":"x"}]"#;
    let audit = |forbidden| {
        let mut forger = Forger::new();
        forger.admit = forger.note_policies(forbidden);
        forger.batch(body, &[1, 1]);
        forger.audit("--policies journal")
    };
    audit("0xS:0x001:other").assert_sound();
    audit("0xS:0x001:shut").assert_finds("4 denied-target", "0xSW:0x001:shut");
}

#[test]
fn an_opaque_path_is_found_wherever_it_could_avoid_a_policy() {
    // [POL-13] [DOR-40]
    let audit = |target: &str, user: &DoorUser, more: &str| {
        let mut forger = Forger::new();
        let path = "/a/%2e%2e/admin";
        let origin = with(forger.maker.origin(target), binding::HTTP_PATH, path)
            .with_private(SALT, user.field().unwrap());
        let (door, shop) = (origin.actor, r#"action, resource in Fqmn::"0xS:shop""#);
        let set = format!(
            r#"@id("door") @door("shop") permit (principal == Persona::"{door}", {shop});
            @id("user") permit (principal == Persona::"{}", {shop}); {more}"#,
            user.id
        );
        let mut admit = forger.note_set(set, "door");
        admit.push(Field::bytes(FieldIndex::CONNECTION_KIND, vec![ConnectionKind::DOOR.0]));
        admit.push(Field::new(binding::DOOR_IN_NODE, "true").unwrap());
        let admit = admit.into_iter().fold(forger.maker.layer(Step::ADMIT), Layer::with_public);
        let subject = Field::bytes(FieldIndex::SUBJECT, format!("0xS:shop:** POST {path}"));
        let dispatch = forger.maker.layer(Step::DISPATCH).with_public(subject);
        let dispatch = with(dispatch, binding::USER_POLICIES, "user");
        let serve = forger.maker.layer(Step::SERVE).with_status(Status::OK);
        forger.maker.outcome(origin, vec![admit, dispatch, serve], None);
        forger.audit("--policies journal")
    };
    let mut unchecked = DoorUser::with_id(DoorUser::ANONYMOUS.to_owned());
    let anonymous = unchecked.clone();
    unchecked.attributes.insert(binding::AUTH_ATTRIBUTE.to_owned(), "api".to_owned());
    let forbid = r#"forbid (principal, action, resource in Fqmn::"0xS:shop:admin");"#;
    let (opaque, ordinary) = ("0xSW:shop:~-", "0xSW:shop:a");
    audit(opaque, &unchecked, "").assert_sound();
    for target in [opaque, ordinary] {
        audit(target, &unchecked, forbid)
            .assert_finds("4 denied-target", "a policy forbids some targets");
    }
    for user in [anonymous, DoorUser::of("corp", "ada")] {
        audit(opaque, &user, "")
            .assert_finds("4 denied-target", "the user is not permitted the whole API");
        assert_eq!(audit(ordinary, &user, forbid).count("decisions-not-checked"), 1);
    }
}

#[test]
fn a_restore_excuses_a_decision_only_while_a_lost_token_could_be_valid() {
    // [POL-13]
    for (is_restored, seconds, findings) in [(false, 0, 1), (true, 900, 0), (true, 3_600, 1)] {
        let mut forger = Forger::new();
        let staff = r#"@id("staff") permit (principal in Group::"staff", action, resource);"#;
        forger.admit = forger.note_set(staff.to_owned(), "staff");
        if is_restored {
            let origin = log_origin(&forger.maker.key_list().root, 0);
            let cited = Checkpoint { origin, size: 0, root: Digest::of(b"") };
            forger.maker.open_log(1, &cited.text());
        }
        forger.maker.wait(seconds);
        let put = forger.put("a");
        forger.write(put, version(1));
        let verdict = forger.audit("--policies journal");
        let counts = ["findings", "decisions-not-checked"].map(|it| verdict.count(it));
        assert_eq!(counts, [findings, 1 - findings], "{seconds}: {verdict:?}");
    }
}

#[test]
fn an_admission_that_names_no_policies_counts_as_not_checked() {
    // [POL-13]
    let mut forger = Forger::new();
    forger.note_policies("0xS:0x001:shut");
    let put = forger.put("shut");
    forger.write(put, version(1));
    let verdict = forger.audit("--policies journal");
    assert_eq!((verdict.count("decisions"), verdict.count("decisions-not-checked")), (0, 1));
}

#[test]
fn checks_that_need_records_are_rejected_for_a_served_log() {
    let url = format!("http://127.0.0.1:{}/log/0", cmtp_tests::reserve_port());
    for flag in ["--decide", "--execute", "--policies=journal"] {
        let output = Home::empty().cmtp(["audit", "verify", &url, flag]);
        let error = output.err();
        assert!(output.status.code() == Some(2) && error.contains("no records"), "{flag}: {error}");
    }
}
