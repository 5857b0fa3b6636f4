//! No verdict stands without its gaps, and an auditor can read what the operator has configured.

use std::fs;
use std::time::UNIX_EPOCH;

use cmtp_client::audit::{Audit, AuditOptions};
use cmtp_codec::audit::read_report;
use cmtp_codec::{Body, Digest, Layer, PolicyFiles, Salt};
use cmtp_spec::{EntryType, Status, Step};
use cmtp_tests::archive::{AdmitDecision, Archive, Maker, Plan};
use cmtp_tests::mesh::Counter;
use cmtp_tests::witness::until;
use cmtp_tests::{Fixture, Home, Node, OutputExt, assert_has, copy, root};
use serde_json::{Value, json};

use super::{CONFIG, DATA, arg, calls, verify};

/// Returns the entries of one type, as `cmtp audit entries` lists them.
fn entries(node: &Node, entry_type: &str) -> Vec<Value> {
    let listed = ["audit", "entries", arg(node.data()), "--json", "--type", entry_type];
    let listed = Home::empty().cmtp(listed).succeeded().out();
    listed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_micros().try_into().unwrap()
}

/// Audits generated data with its node pinned.
fn audit_made(home: &Home, data: &Archive, more: &[&str]) -> (Option<i32>, Value) {
    verify(home, &[&[arg(&data.folder), "--pin", &data.node.to_string()], more].concat())
}

#[test]
fn erased_calls_are_listed_and_only_a_few_may_pass() {
    // [AUD-27] [AUD-33] [AUD-35]
    let mut node = Node::start(CONFIG);
    let home = Home::new();
    let saved = calls(&node, &home, 11);
    let indexes = Vec::from_iter(entries(&node, "exchange").iter().map(|it| it["index"].clone()));
    let indexes = &indexes[indexes.len() - 11..];
    node.stop();
    let erase = |indexes: &[Value]| {
        let indexes = Vec::from_iter(indexes.iter().map(Value::to_string));
        let indexes = Vec::from_iter(indexes.iter().map(String::as_str));
        node.cmtpd(&[&["erase", "--forget", "--yes"], &indexes[..]].concat()).succeeded();
    };
    let source = [arg(node.data()), "--pin", &node.did];
    let audit = |more: &[&str]| verify(&Home::empty(), &[&source, more].concat());

    erase(&indexes[..1]);
    let text = home.cmtp([&["audit", "verify"], &source[..]].concat()).succeeded().out();
    let headline = format!("sound: {}, except for 1 erased call\n", node.did);
    assert!(text.starts_with(&headline), "{text}");
    assert_has(&text, &["period: the whole journal", "10 calls with a token from `cmtpd grant`"]);
    let erased = json!([[indexes[0], indexes[0]]]);
    assert_eq!(entries(&node, "forgotten")[0]["destroys"], erased);
    let proofs = home.file("proofs");
    fs::create_dir(&proofs).unwrap();
    fs::copy(&saved[0], proofs.join("disputed.cmtp")).unwrap();
    for (options, reasons) in [
        (&["--receipt", arg(&saved[1])][..], json!([])),
        (&["--receipt", arg(&saved[0])], json!(["receipt-destroyed"])),
        (&["--receipt", arg(&proofs)], json!(["receipt-destroyed"])),
        (&["--erasures", "0"], json!(["erased"])),
    ] {
        let (exit, view) = audit(options);
        assert_eq!(view["reasons"], reasons, "{view:#}");
        assert_eq!(exit, Some(if reasons == json!([]) { 0 } else { 5 }));
        assert_eq!(view["gaps"], json!({ "erased": { "count": 1, "entries": erased } }));
    }

    erase(&indexes[1..]);
    for (options, code) in [(&[][..], 5), (&["--log-only"], 5), (&["--erasures", "11"], 0)] {
        let (exit, view) = audit(options);
        assert_eq!((exit, &view["gaps"]["erased"]["count"]), (Some(code), &json!(11)), "{view:#}");
    }
    let mut options = AuditOptions::default();
    options.pin = Some(node.did.parse().unwrap());
    let report = Audit::open(node.data(), &options).unwrap().report(now()).unwrap();
    assert_eq!(report.json(), audit(&[]).1);
}

#[test]
fn a_report_has_its_period_and_counts_only_with_its_auditor() {
    // [AUD-9] [AUD-12] [AUD-34]
    let folder = tempfile::tempdir().unwrap();
    let [new, old] = [("new", 3), ("old", 1)].map(|(name, reads)| {
        let mut maker = Maker::new(&folder.path().join(name), DATA);
        for _ in 0..reads {
            maker.read(Status::OK);
            maker.commit();
        }
        maker.finish()
    });
    let auditor = Home::new();
    let did = new.node.to_string();
    let [sound, outdated, changed] = ["sound", "outdated", "changed"].map(|it| auditor.file(it));
    let sign = |archive, report| verify(&auditor, &[archive, "--pin", &did, "--report", report]);
    assert_eq!(sign(arg(&new.folder), arg(&sound)).0, Some(0));
    let (exit, view) = sign(arg(&old.folder), arg(&outdated));
    assert_eq!((exit, &view["reasons"]), (Some(5), &json!(["older-copy"])), "{view:#}");
    let text = fs::read_to_string(&outdated).unwrap();
    assert_has(&text, &[&format!("\nuntil {}\n", view["last_time"]), "\ncaveat an older copy"]);
    fs::write(&changed, text.replace("verdict consistent", "verdict sound")).unwrap();
    let failed = auditor.file("failed");
    let stale = ["--max-age", "1h", "--report", arg(&failed)];
    assert_eq!(audit_made(&auditor, &new, &stale).0, Some(4));
    let older = root().join("tests/tests/audit/report-v0.txt");
    let signer = read_report(include_str!("report-v0.txt")).unwrap().signer.to_string();
    for (report, pin, code, verdict) in [
        (&older, Some(&signer), 5, "consistent"),
        (&sound, Some(&auditor.did), 0, "sound"),
        (&outdated, Some(&auditor.did), 5, "consistent"),
        (&sound, None, 5, "consistent"),
        (&failed, None, 4, "invalid"),
        (&sound, Some(&did), 4, "invalid"),
        (&changed, Some(&auditor.did), 4, "invalid"),
    ] {
        let mut line = vec!["verify", arg(report)];
        line.extend(pin.into_iter().flat_map(|it| ["--pin", it.as_str()]));
        assert_has(&Home::empty().cmtp(&line).exited(code).both(), &[&format!("{verdict}: ")]);
        line.push("--json");
        assert_eq!(Home::empty().cmtp(&line).exited(code).json()["verdict"], verdict);
    }
    let later = [arg(&new.folder), "--pin", &did, "--since", "1h"];
    assert_eq!(verify(&auditor, &later).1["reasons"], json!(["before-period"]));
}

#[test]
fn a_permit_for_a_moment_differs_from_the_agreed_policies() {
    // [POL-20] [AUD-35]
    let node = Node::start(CONFIG);
    let home = Home::new();
    calls(&node, &home, 1);
    let policies = node.data().join("policies");
    let agreed = home.file("agreed");
    copy(&policies, &agreed);
    let audit = |policies: &str| {
        verify(&Home::empty(), &[arg(node.data()), "--pin", &node.did, "--policies", policies])
    };
    assert_eq!(audit(arg(&agreed)).0, Some(0));
    let archive = home.file("archive");
    home.cmtp(["audit", "export", arg(node.data()), arg(&archive)]).succeeded();
    let without_keys = [arg(&archive), "--pin", &node.did, "--policies", arg(&agreed)];
    let (exit, view) = verify(&Home::empty(), &without_keys);
    assert_eq!((exit, &view["reasons"]), (Some(5), &json!(["no-keys"])), "{view:#}");
    let forbid = agreed.join("forbid.cedar");
    fs::write(&forbid, "forbid (principal, action, resource);").unwrap();
    assert_has(audit(arg(&agreed)).1["first"]["text"].as_str().unwrap(), &["lacks forbid.cedar"]);
    fs::remove_file(forbid).unwrap();

    let recorded = |count| {
        until("the set is recorded", || {
            Some(entries(&node, "policy")).filter(|it| it.len() == count)
        })
    };
    let before = entries(&node, "policy").len();
    let permit = "permit (principal, action, resource);";
    fs::write(policies.join(".new"), permit).unwrap();
    fs::rename(policies.join(".new"), policies.join("moment.cedar")).unwrap();
    recorded(before + 1);
    fs::remove_file(policies.join("moment.cedar")).unwrap();
    let added = &recorded(before + 2)[before];
    assert_eq!(added["changes"], json!(["added moment.cedar"]));
    let (exit, view) = audit(arg(&agreed));
    assert_eq!((exit, &view["counts"]["findings"]), (Some(4), &json!(1)), "{view:#}");
    assert_eq!(view["first"]["kind"], "other-policies");
    assert_eq!(view["first"]["index"], added["index"]);
    let (exit, view) = audit("journal");
    assert_eq!(exit, Some(0), "{view:#}");
    assert_has(&view["caveats"].to_string(), &["added moment.cedar", "removed moment.cedar"]);
    let shown = home.cmtp(["audit", "show", arg(node.data()), &added["index"].to_string()]);
    assert_has(&shown.succeeded().out(), &[&format!("\nmoment.cedar\n  {permit}\n")]);
}

#[test]
fn only_a_recorded_setting_explains_withheld_content() {
    // [AUD-33] [AUD-35]
    let counter = Counter::start();
    let route = counter.api("cards") + "withhold-request = [\"/pin\"]\n";
    let mut fixture = Fixture::start(&format!("{CONFIG}{route}"));
    for path in ["pin", "name"] {
        let header = format!("http-path: /{path}");
        fixture.succeeds("call", &format!("0xSW:cards:{path}"), &["-H", &header, "--data", "1"]);
    }
    // [STT-9] The journal lacks the body of this read, but has the write.
    fixture.succeeds("put", "0x001:color", &["blue"]);
    fixture.succeeds("get", "0x001:color", &[]);
    fixture.node.stop();
    let Fixture { node, home, .. } = &fixture;
    let (exit, view) = verify(home, &[arg(node.data()), "--pin", &node.did]);
    let index = &entries(node, "intent")[0]["index"];
    let gaps = json!({ "withheld": { "count": 1, "entries": [[index, index]] } });
    assert_eq!((exit, &view["gaps"]), (Some(0), &gaps), "{view:#}");
    let change = &view["changes"][0];
    assert_eq!(change["text"], r#"withhold-request of cards = ["/pin"]"#, "{view:#}");
    let shown = home.cmtp(["audit", "show", arg(node.data()), &change["index"].to_string()]);
    assert_has(&shown.succeeded().out(), &["  api = \"cards\"\n"]);

    let folder = tempfile::tempdir().unwrap();
    let mut maker = Maker::new(folder.path(), DATA);
    let origin = maker.origin("0xSW:0x001:color").with_body(Salt([5; 16]), "blue");
    let serve = maker.layer(Step::SERVE).with_status(Status::OK).with_body(Salt([6; 16]), "done");
    let stripped = Layer { body: Body::Withheld(Digest::of(b"a body")), ..serve };
    maker.outcome(origin, vec![maker.layer(Step::ADMIT), stripped], None);
    let archive = maker.finish();
    let (exit, view) = verify(home, &[arg(&archive.folder), "--pin", &archive.node.to_string()]);
    assert_eq!((exit, &view["reasons"]), (Some(5), &json!(["unexplained"])), "{view:#}");
}

#[test]
fn an_audit_names_a_stolen_key_and_remembers_it() {
    // [AUD-13] [AUD-35] [RCP-22]
    let mut node = Node::start(CONFIG);
    let caller = Home::new();
    let proof = caller.file("proof.cmtp");
    let token = node.grant(&caller.did, &["--read", "0xS:**"]);
    let call = ["call", &node.url("0xS:echo"), "--token", &token, "--receipt", "promise"];
    caller.cmtp([&call[..], &["--save", arg(&proof)]].concat()).succeeded();
    node.stop();
    node.cmtpd(&["keys", "rotate", "--now"]).succeeded();
    node.restart();
    node.stop();
    let auditor = Home::empty();
    let check = || auditor.cmtp(["verify", arg(&proof), "--pin", &node.did]);
    check().succeeded();
    let (exit, view) = verify(&auditor, &[arg(node.data()), "--pin", &node.did]);
    assert_eq!(exit, Some(0), "{view:#}");
    let key = view["stolen_keys"][0]["key"].as_str().unwrap();
    assert_has(&view["caveats"].to_string(), &[&format!("{key} was declared stolen")]);
    check().exited(5);
    let page = auditor.file("proof.html");
    let replay = ["audit", "replay", arg(&proof), "--pin", &node.did];
    let steps = auditor.cmtp(replay).exited(5).out();
    assert_has(&steps, &["not authentic: the key that sealed it was replaced"]);
    auditor.cmtp([&replay[..], &["--html", arg(&page)]].concat()).exited(5);
    assert_has(
        &fs::read_to_string(page).unwrap(),
        &["Not proved: the key that sealed it was replaced"],
    );

    assert_eq!(verify(&caller, &[arg(node.data())]).0, Some(0));
    calls(&Node::start(""), &caller, 1);
    let (exit, view) = verify(&caller, &[arg(node.data())]);
    assert_eq!((exit, &view["reasons"]), (Some(5), &json!(["untrusted"])), "{view:#}");
    assert_has(view["caveats"][0].as_str().unwrap(), &["it is the node at 127.0.0.1:"]);
}

#[test]
fn a_new_node_has_a_checkpoint_before_its_first_interval_ends() {
    let node = Node::start("[log]\ninterval-ms = 600000\nmerge-delay = 1200\n");
    until("the audit passes", || {
        (verify(&Home::empty(), &[arg(node.data()), "--pin", &node.did]).0 == Some(0)).then_some(())
    });
}

#[test]
fn a_copy_that_lacks_known_entries_passes_only_if_it_can_be_an_older_one() {
    // [AUD-9]
    let folder = tempfile::tempdir().unwrap();
    let start = now() - 300_000_000;
    let make = |name: &str, rest: fn(&mut Maker)| {
        let mut maker = Maker::new(&folder.path().join(name), DATA);
        maker.time = start;
        maker.read(Status::OK);
        maker.commit();
        rest(&mut maker);
        maker.finish()
    };
    let whole = make("whole", |it| (0..5).for_each(|_| it.read(Status::OK)));
    let restored = make("restored", |it| it.open_log(1, ""));
    let older = make("older", |_| {});
    let backdated = make("backdated", |it| it.read(Status::NOT_FOUND));
    let rolled_back = make("rolled-back", |it| {
        it.wait(60);
        it.read(Status::OK);
    });
    for (known, later, code, reasons, missing) in [
        (&whole, &older, 0, json!([]), 5),
        (&whole, &backdated, 0, json!([]), 4),
        (&whole, &rolled_back, 5, json!(["rolled-back"]), 4),
        (&restored, &older, 5, json!(["older-copy"]), 1),
    ] {
        let auditor = Home::empty();
        audit_made(&auditor, known, &[]);
        let (exit, view) = audit_made(&auditor, later, &[]);
        assert_eq!((exit, &view["reasons"]), (Some(code), &reasons), "{view:#}");
        assert_eq!(view["gaps"], json!({ "missing": { "count": missing } }));
        assert!(code != 0 || view["caveats"].to_string().contains("or a rollback"), "{view:#}");
    }

    // Calls and earlier releases store only the checkpoint.
    let auditor = Home::empty();
    audit_made(&auditor, &whole, &[]);
    fs::remove_dir_all(auditor.file("audited-until")).unwrap();
    let future = make("future", |it| {
        it.time = now() + 120_000_000;
        it.read(Status::OK);
    });
    assert_eq!(audit_made(&auditor, &older, &[]).0, Some(0));
    assert_eq!(audit_made(&auditor, &future, &[]).1["reasons"], json!(["rolled-back"]));
}

#[test]
fn only_a_young_write_to_state_is_an_old_version() {
    // [AUD-33]
    for (target, age, kind, code) in [
        ("0xSW:0x001:color", "90d", "old-version", 0),
        ("0xSW:0x001:color", "2h", "expired", 5),
        ("0xEW:news", "90d", "expired", 5),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let mut maker =
            Maker::new(&folder.path().join("archive"), Plan { is_archive: true, ..DATA });
        let origin = maker.origin(target);
        let index = maker.next_index();
        let layers =
            vec![maker.layer(Step::ADMIT), maker.layer(Step::SERVE).with_status(Status::OK)];
        maker.outcome(origin, layers, None);
        maker.wait(3 * 3600);
        let config = format!("[retention]\nage = \"{age}\"\nversions = 1000\n");
        maker.note(EntryType::CONFIG, config.as_bytes());
        maker.note(EntryType::EXPIRED, format!("pieces {index}-{index}\n").as_bytes());
        let archive = maker.finish();
        let mut keys = fs::read(&archive.keys).unwrap();
        let start = keys.len() - 64 * usize::try_from(archive.entries - index).unwrap();
        keys[start..start + 64].fill(0);
        fs::write(&archive.keys, keys).unwrap();
        let (exit, view) = audit_made(&Home::empty(), &archive, &["--keys", arg(&archive.keys)]);
        assert_eq!((exit, &view["gaps"][kind]["count"]), (Some(code), &json!(1)), "{view:#}");
    }
}

const ALL: &str = "@id(\"all\") permit (principal, action, resource);";

/// Returns the set that has the one agreed file, and `more`.
fn set_with(more: &[(&str, &str)]) -> PolicyFiles {
    let mut files = PolicyFiles::default();
    for (name, text) in [("all.cedar", ALL)].iter().chain(more) {
        files.insert(name, text.to_string()).unwrap();
    }
    files
}

/// Adds a call that `set` has permitted.
fn call_under(maker: &mut Maker, set: &PolicyFiles) {
    let named = Some("0xS:** all");
    maker.add_decision(&AdmitDecision {
        target: "0xS:echo",
        status: Status::OK,
        digest: set.digest(),
        named,
        name: None,
    });
    maker.commit();
}

/// Audits the journal that `write` generates. The agreed policies are those of `set_with(&[])`.
fn audit_agreed(home: &Home, more: &[&str], write: impl Fn(&mut Maker)) -> (Option<i32>, Value) {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("all.cedar"), ALL).unwrap();
    let mut maker = Maker::new(&folder.path().join("data"), DATA);
    write(&mut maker);
    audit_made(home, &maker.finish(), &[&["--policies", arg(folder.path())], more].concat())
}

#[test]
fn a_set_that_was_replaced_before_the_first_call_is_not_compared() {
    // [POL-20]
    let (early, agreed) = (set_with(&[("early.cedar", "// A comment.")]), set_with(&[]));
    for (deciding, code) in [(&agreed, 0), (&early, 4)] {
        let (exit, view) = audit_agreed(&Home::empty(), &[], |maker| {
            maker.note(EntryType::POLICY, &early.listing());
            maker.note(EntryType::POLICY, &agreed.listing());
            call_under(maker, deciding);
        });
        assert_eq!(exit, Some(code), "{view:#}");
        assert_has(&view["caveats"].to_string(), &["removed early.cedar"]);
    }
}

#[test]
fn a_file_is_not_exempt_by_its_name_alone() {
    // [POL-20]
    let local = "@id(\"cmtpd-local-api\")\npermit (principal, action, resource) when { resource in [Fqmn::\"0xS:a\", Fqmn::\"0xS:b\"] };\n";
    // Earlier releases wrote these too.
    let https = r#"permit (principal == Persona::"anonymous", action, resource in Fqmn::"0xS:own")
when { principal.hasTag("auth") };
permit (principal == Persona::"console/owner", action, resource in Fqmn::"0xS:console");
permit (principal, action == Action::"write", resource == Fqmn::"0xS:tools:mcp:session")
when { principal.hasTag("door-user") };
@door("orders")
permit (principal == Persona::"did:key:z6MkwQVdaDGEjhhx293QLZnmC1vNEA5LFNqUoBKxMKCrQwq5", action, resource in Fqmn::"0xS:orders");
"#;
    let permit = "permit (principal, action, resource);\n";
    for (name, text, code) in [
        ("cmtpd-local-api.cedar", local, 0),
        ("cmtpd-local-api.cedar", permit, 4),
        ("cmtpd-local-api.cedar", local.replace("0xS:b", "0xS").as_str(), 4),
        ("cmtpd-https.cedar", https, 0),
        ("cmtpd-https.cedar", format!("{https}{permit}").as_str(), 4),
        ("cmtpd-https.cedar", https.replace("mcp:session", "pay").as_str(), 4),
        ("other.cedar", https, 4),
    ] {
        let listing = set_with(&[(name, text)]).listing();
        let (exit, view) =
            audit_agreed(&Home::empty(), &[], |it| it.note(EntryType::POLICY, &listing));
        assert_eq!(exit, Some(code), "{text}: {view:#}");
    }
}

#[test]
fn a_report_names_the_agreed_policies() {
    // [AUD-12]
    let (auditor, agreed) = (Home::new(), set_with(&[]));
    let report = auditor.file("report");
    let (exit, view) = audit_agreed(&auditor, &["--report", arg(&report)], |maker| {
        maker.note(EntryType::POLICY, &agreed.listing());
        call_under(maker, &agreed);
    });
    let digest = agreed.digest().to_string();
    assert_eq!((exit, &view["agreed_policies"]), (Some(0), &json!([digest])), "{view:#}");
    assert_has(&fs::read_to_string(report).unwrap(), &[&format!("\nagreed-policies {digest}\n")]);
}
