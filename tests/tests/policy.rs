//! Policies on a real node: admission, changes at run time, and audits of decisions.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use cmtp_client::policy::Policies;
use cmtp_codec::http::ApiPath;
use cmtp_codec::team::Change;
use cmtp_codec::{Digest, Field, Layer, PolicyFiles, SigningKey};
use cmtp_spec::{EntryType, FieldIndex, LayerFlags, Status, Step};
use cmtp_tests::archive::{AdmitDecision, Maker, Plan};
use cmtp_tests::http::get;
use cmtp_tests::notes::notes_by_index;
use cmtp_tests::wire::{Answer, Forge, Wire, salt, signed};
use cmtp_tests::{Home, Node, OutputExt, reserve_port, size, until};
use serde_json::Value;

fn key() -> SigningKey {
    SigningKey::from_seed(&[5; 32]).expect("a seed")
}

/// A node with one policy file, a caller with an unrestricted token, and a connection.
struct Scene {
    node: Node,
    wire: Wire,
    token: String,
    port: u16,
    folder: tempfile::TempDir,
}

impl Scene {
    async fn new(policies: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        fs::create_dir(folder.path().join("policies")).expect("a folder");
        fs::write(folder.path().join("policies/a.cedar"), policies).expect("a file");
        let port = reserve_port();
        let config =
            format!("[http]\nlisten = \"127.0.0.1:{port}\"\n[names]\nname = \"0xS:0x001:color\"\n");
        let node = Node::start_in(folder.path(), &config, &[]);
        let wire = Wire::connect(&node).await;
        let token = Forge::new(&node, key().public()).token();
        Self { node, wire, token, port, folder }
    }

    /// Replaces a file atomically, because the node would load an empty file as a set of its own.
    fn write(&self, name: &str, text: &str) {
        let new = self.policies().join(".new");
        fs::write(&new, text).expect("a file");
        fs::rename(new, self.policies().join(name)).expect("a file");
    }

    fn policies(&self) -> PathBuf {
        self.folder.path().join("policies")
    }

    fn digest(&self) -> Digest {
        Policies::load(&self.policies()).expect("good policies").digest()
    }

    async fn call(&self, target: &str) -> Answer {
        let origin = signed(self.wire.origin(&key(), target).with_body(salt(), "x"), &key());
        let auth = self.wire.auth(&self.token, &key());
        self.wire.exchange(&[auth], &origin).await.answer()
    }

    /// Calls until the response has this status. Policy changes take effect asynchronously.
    async fn call_until(&self, target: &str, status: Status) {
        until("the policy applies", async || self.call(target).await.status() == status).await;
    }

    /// `cmtpd policy explain`, with its exit code.
    fn explain(&self, target: &str, more: &[&str]) -> (Option<i32>, Value) {
        let did = key().public().to_string();
        let arguments = ["policy", "explain", "--as", &did, "--target", target, "--json"];
        let output = self.node.cmtpd(&[&arguments[..], more].concat());
        let error = output.err();
        (output.status.code(), serde_json::from_slice(&output.stdout).expect(&error))
    }

    fn reloads(&self, result: &str) -> u64 {
        self.counted(&format!("cmtpd_policy_reloads_total{{result=\"{result}\"}}"))
    }

    /// Reads the node's counter with this metric name.
    fn counted(&self, name: &str) -> u64 {
        let (_, body) = get(self.port, "/metrics").expect("metrics");
        let text = String::from_utf8(body).expect("text");
        let count = text.lines().find_map(|said| said.strip_prefix(name)?.strip_prefix(' '));
        count.map_or(0, |count| count.parse().expect("a number"))
    }

    fn audit(&self, policies: &str) -> (Option<i32>, Value) {
        audit(self.node.data(), &self.node.did, policies)
    }
}

fn audit(data: &Path, did: &str, policies: &str) -> (Option<i32>, Value) {
    let data = data.to_str().expect("a path is text");
    let arguments = ["audit", "verify", data, "--pin", did, "--json", "--policies", policies];
    let output = Home::empty().cmtp(arguments);
    let error = output.err();
    (output.status.code(), serde_json::from_slice(&output.stdout).expect(&error))
}

fn admit(answer: &Answer) -> &Layer {
    answer.replay.message.links[1].layer().expect("an admit layer")
}

fn said(layer: &Layer) -> &str {
    layer.text(FieldIndex::DETAIL).unwrap_or_default()
}

const READS: &str = "@id(\"reads\") permit (principal, action == Action::\"read\", resource);";
const NO_COLOR: &str =
    "@id(\"no-color\") forbid (principal, action, resource in Fqmn::\"0xS:0x001\");";
const ALL: &str = "@id(\"all\") permit (principal, action, resource);";

#[tokio::test]
async fn unpermitted_and_forbidden_requests_are_denied() {
    // [POL-1] [POL-2] [POL-8] [POL-9] [ADM-8]
    let scene = Scene::new(&format!("{READS}\n{NO_COLOR}")).await;
    let digest = scene.digest();
    // Target, status, policy named in the admit layer, error message.
    let table = [
        ("0xS:echo", Status::OK, Some("0xS:** reads"), ""),
        (
            "0xSW:0x002:color",
            Status::FORBIDDEN,
            Some("0xS:**"),
            "no policy of this node permits 0xSW:0x002:color",
        ),
        (
            "0xS:0x001:color",
            Status::FORBIDDEN,
            Some("0xS:** no-color"),
            "policies of this node deny 0xS:0x001:color: no-color",
        ),
        ("0xS:0x002:color", Status::NOT_FOUND, Some("0xS:** reads"), ""),
        // The scope is checked first. No policy is evaluated for a target outside it.
        ("0xC:status", Status::FORBIDDEN, None, "the token does not cover 0xC:status"),
        ("0xI:log:growth", Status::FORBIDDEN, None, "the token does not cover 0xI:log:growth"),
        ("0xI:log:proof", Status::BAD_REQUEST, Some("0xI:log:*"), ""),
    ];
    for (target, status, named, detail) in table {
        let answer = scene.call(target).await;
        assert_eq!(answer.status(), status, "{target}: {}", said(answer.last()));
        let layer = admit(&answer);
        assert_eq!(layer.text(FieldIndex::POLICIES), named, "{target}");
        assert_eq!(layer.digest(FieldIndex::POLICY_DIGEST), Some(digest), "{target}");
        if layer.refuses() {
            assert_eq!(said(layer), detail, "{target}");
            assert_eq!(answer.remedy(), "ask-access");
        }
    }
    // A name grants no authority: the target that it resolves to is evaluated too.
    let answer = scene.call("0xR:name").await;
    assert_eq!((answer.status(), answer.last().step), (Status::FORBIDDEN, Step::RESOLVE));
    assert_eq!(said(answer.last()), "policies of this node deny the name's target: no-color");
    let (exit, view) = scene.audit("journal");
    // This includes the node's own consent, for which no policy is evaluated.
    assert_eq!((exit, view["counts"]["decisions"].as_u64()), (Some(0), Some(7)), "{view:#}");
}

#[tokio::test]
async fn missing_target_needs_no_policy() {
    // [POL-1]
    let echo = "permit (principal, action == Action::\"read\", resource) \
        when { resource in [Fqmn::\"0xS:echo\", Fqmn::\"0xS:name:echo\"] };";
    let scene = Scene::new(&format!("{echo}\n{NO_COLOR}")).await;
    for (target, status, detail) in [
        ("0xS:time", Status::FORBIDDEN, "no policy of this node permits 0xS:time"),
        ("0xS:nothere", Status::NOT_FOUND, "this node has no route for 0xS:nothere"),
        (
            "0xS:ehco",
            Status::NOT_FOUND,
            "this node has no route for 0xS:ehco; did you mean 0xS:echo?",
        ),
        // The error suggests the intended target, but does not reveal whether a value is stored.
        (
            "0xS:name:ehco",
            Status::FORBIDDEN,
            "no policy of this node permits 0xS:name:ehco; did you mean 0xS:name:echo?",
        ),
        // A stored key is forbidden whether or not it exists, so its existence stays hidden.
        (
            "0xS:0x002:nothere",
            Status::FORBIDDEN,
            "no policy of this node permits 0xS:0x002:nothere",
        ),
        ("0xS:0x001", Status::FORBIDDEN, "policies of this node deny 0xS:0x001: no-color"),
    ] {
        let answer = scene.call(target).await;
        assert_eq!((answer.status(), said(admit(&answer))), (status, detail), "{target}");
        let is_of_policies = status == Status::FORBIDDEN;
        assert_eq!(admit(&answer).text(FieldIndex::POLICIES).is_some(), is_of_policies, "{target}");
    }
    let (exit, view) = scene.audit("journal");
    assert_eq!(exit, Some(0), "{view:#}");
}

#[tokio::test]
async fn listing_shows_only_targets_the_caller_may_call() {
    // [SES-21]
    let some = "permit (principal, action == Action::\"read\", resource) \
        when { resource in [Fqmn::\"0xS:echo\", Fqmn::\"0xS:0x002\", Fqmn::\"0xR:name\"] };\n\
        permit (principal, action == Action::\"write\", resource == Fqmn::\"0xS:0x003:color\");";
    let scene = Scene::new(some).await;
    let listed = async || {
        let answer = scene.call("0xI:session:targets").await;
        assert_eq!(answer.status(), Status::OK, "{}", said(answer.last()));
        let list: Value =
            serde_json::from_slice(answer.last().data().expect("a body")).expect("JSON");
        let list = list["targets"].as_array().expect("a list").clone();
        let text = |it: &Value| format!("{} {}", it["does"], it["target"]).replace('"', "");
        let (all, about) = (list.iter().map(text).collect::<Vec<_>>(), list[0]["about"].clone());
        (all, about)
    };
    let (all, about) = listed().await;
    // The name resolves to a target that is not permitted.
    assert_eq!(all, ["read 0xS:echo", "read 0xS:0x002:**", "write 0xSW:0x003:color"]);
    assert_eq!(about, "returns the body, or the arguments");
    scene.write("b.cedar", "permit (principal, action, resource in Fqmn::\"0xS:0x001\");");
    scene.call_until("0xS:0x001:color", Status::NOT_FOUND).await;
    let (all, about) = listed().await;
    assert_eq!(all[0], "read 0xR:name");
    assert_eq!(about, "stands for 0xS:0x001:color; key-value store");
    assert!(all.contains(&"write 0xSW:0x001:**".to_owned()), "{all:?}");
    // Each listed target responds when called in the form that the list gives.
    for one in all.iter().filter(|it| !it.contains('*')) {
        let (_, target) = one.split_once(' ').expect("two words");
        assert_ne!(scene.call(target).await.status(), Status::FORBIDDEN, "{one}");
    }
}

#[tokio::test]
async fn a_listing_tries_only_the_callers_policies_and_the_requested_service() {
    // [SES-21] [SES-24] A list tries 1,000 resources, and the other customers' would come first.
    let own = key().public();
    let permit = |name| {
        format!("permit (principal == Persona::\"{own}\", action, resource in Fqmn::\"{name}\");\n")
    };
    let scene =
        Scene::new(&(customers(1_001) + &permit("0xS:0x001:z") + &permit("0xS:echo"))).await;
    let listed = async |service: Option<&'static str>| {
        let mut origin = scene.wire.origin(&key(), "0xI:session:targets");
        if let Some(service) = service {
            origin = origin.with_public(Field::new("listed-service", service).unwrap());
        }
        let auth = scene.wire.auth(&scene.token, &key());
        let answer = scene.wire.exchange(&[auth], &signed(origin, &key())).await.answer();
        let list: Value = serde_json::from_slice(answer.last().data().unwrap()).unwrap();
        let targets = list["targets"].as_array().unwrap().iter();
        Vec::from_iter(targets.map(|it| it["target"].as_str().unwrap().to_owned()))
    };
    assert_eq!(listed(Some("0x001")).await, ["0xS:0x001:z", "0xSW:0x001:z"]);
    let all = listed(None).await;
    assert!(
        ["0xS:echo", "0xS:0x001:z"].iter().all(|it| all.contains(&(*it).to_owned())),
        "{all:?}"
    );
}

#[tokio::test]
async fn a_change_of_a_large_set_is_journalled_as_a_difference_that_every_reader_applies() {
    // [POL-10] [POL-13] [JRN-28] [JRN-29] [LOG-32]
    let operator = r#"permit (principal, action, resource) when { resource.opcode != "0xS" };"#;
    let mut scene = Scene::new(&(customers(120) + operator)).await;
    let home = Home::empty();
    let backup = home.file("backup").display().to_string();
    scene.node.cmtpd(&["backup", &backup]).succeeded();
    let whole = notes_by_index(&scene.node, EntryType::POLICY).len();
    let did = key().public().to_string();
    for (target, more) in [("0xS:0x001", &[][..]), ("0xS:echo", &[]), ("0xS:0x001", &["--remove"])]
    {
        scene
            .node
            .cmtpd(&[&["policy", "allow", target, "--as", &did][..], more].concat())
            .succeeded();
        scene.call("0xS:echo").await;
    }
    assert_eq!(scene.call("0xS:echo").await.status(), Status::OK);
    let differences = notes_by_index(&scene.node, EntryType::POLICY_DIFFERENCE);
    let sizes = Vec::from_iter(differences.values().map(Vec::len));
    assert!(sizes.len() == 3 && sizes.iter().all(|it| *it < 700), "{sizes:?}");

    let digest = scene.digest();
    let text = fs::read_to_string(scene.policies().join("allow.cedar")).unwrap();
    let last = differences.keys().last().unwrap().to_string();
    let data = scene.node.data().display().to_string();
    let shown =
        home.cmtp(["audit", "show", data.as_str(), last.as_str(), "--json"]).succeeded().out();
    assert_eq!(serde_json::from_str::<Value>(&shown).unwrap()["files"]["allow.cedar"], text);

    let listed =
        home.cmtp(["audit", "entries", data.as_str(), "--type", "policy"]).succeeded().out();
    assert_eq!(listed.matches("allow.cedar").count(), 3, "{listed}");

    // The index has the digest of the set, so a start journals nothing.
    scene.node.stop();
    scene.node.restart();
    scene.node.stop();
    assert_eq!(notes_by_index(&scene.node, EntryType::POLICY).len(), whole);
    let (exit, report) = scene.audit("journal");
    assert_eq!(exit, Some(0), "{report}");
    assert!(report.to_string().contains("changed allow.cedar"), "{report}");
    scene.node.read_by_peer();

    fs::remove_dir_all(scene.policies()).unwrap();
    let root = home.file("node.key");
    fs::copy(scene.node.data().join("node.key"), &root).unwrap();
    scene.node.cmtpd(&["restore", &backup, "--root", root.to_str().unwrap()]).succeeded();
    assert_eq!(scene.digest(), digest);
}

/// Returns one policy for each of `count` customers.
fn customers(count: usize) -> String {
    let permit = |it| {
        format!(
            "permit (principal == Persona::\"c/{it}\", action, resource in Fqmn::\"0xS:0x001:{it}\");\n"
        )
    };
    (0..count).map(permit).collect()
}

#[tokio::test]
async fn explain_agrees_with_the_node() {
    let scene = Scene::new(&format!("{READS}\n{NO_COLOR}")).await;
    for target in ["0xS:echo", "0xSW:0x002:color", "0xS:0x001:color", "0xI:log:checkpoint"] {
        let answer = scene.call(target).await;
        let (exit, view) = scene.explain(target, &["--granted", "operator"]);
        let is_allowed = !admit(&answer).refuses();
        assert_eq!(exit, Some(i32::from(!is_allowed)), "{view}");
        assert_eq!(view["allowed"], is_allowed, "{view}");
        let named = admit(&answer).text(FieldIndex::POLICIES).expect("policies");
        let ids: Vec<_> = named.split(' ').skip(1).collect();
        assert_eq!(view["policies"], serde_json::json!(ids), "{view}");
        assert_eq!(view["digest"], scene.digest().to_string());
    }
    scene.write("b.cedar", "permit (principal in Group::\"g\", action == Action::\"write\", resource) when { principal.hasTag(\"k\") && principal.getTag(\"k\") == \"v=w\" && context.granted == \"session\" };");
    let known = ["--group", "g", "--attribute", "k=v=w", "--granted", "operator"];
    let (exit, view) = scene.explain("0xSW:x", &known[..4]);
    assert_eq!((exit, &view["policies"][0]), (Some(0), &"b#0".into()), "{view}");
    assert_eq!((&view["action"], &view["resource"]), (&"write".into(), &"0xS:x".into()));
    assert_eq!(scene.explain("0xSW:x", &known).0, Some(1));
}

#[test]
fn check_warns_about_groups_that_nothing_supplies() {
    let folder = tempfile::tempdir().unwrap();
    let (policies, config) = (folder.path().join("policies"), folder.path().join("node.toml"));
    let groups = r#"[Group::"editors", Group::"corp/editors", Group::"crop/editors"]"#;
    let policy = format!("forbid (principal, action, resource) when {{ principal in {groups} }};");
    std::fs::create_dir(&policies).unwrap();
    std::fs::write(policies.join("a.cedar"), policy).unwrap();
    let issuer = cmtp_tests::issuer::issuer("https://login.example/keys");
    let warnings = |text: Option<&str>| {
        let mut arguments = vec!["policy", "check", "--json"];
        if let Some(text) = text {
            std::fs::write(&config, text).unwrap();
            arguments.extend(["--config", config.to_str().unwrap()]);
        }
        let output = cmtp_tests::cluster::succeeds(&Node::stopped(folder.path()), &arguments);
        let result: Value = serde_json::from_str(&output).unwrap();
        let group = |it: &Value| it.as_str().unwrap().split('"').nth(1).unwrap().to_owned();
        result["warnings"].as_array().unwrap().iter().map(group).collect::<Vec<_>>()
    };
    assert_eq!(warnings(None), ["editors"]);
    assert_eq!(warnings(Some(&issuer)), ["crop/editors", "editors"]);
    let without_groups = issuer.replace("groups =", "#");
    assert_eq!(warnings(Some(&without_groups)), ["corp/editors", "crop/editors", "editors"]);
}

#[tokio::test]
async fn valid_policy_change_applies_and_invalid_one_does_not() {
    // [POL-10] [POL-11]
    let scene = Scene::new(READS).await;
    let first = scene.digest();
    assert_eq!(scene.call("0xSW:0x001:color").await.status(), Status::FORBIDDEN);
    scene.write("a.cedar", ALL);
    let second = scene.digest();
    scene.call_until("0xSW:0x001:color", Status::CREATED).await;
    assert_eq!(
        admit(&scene.call("0xS:echo").await).digest(FieldIndex::POLICY_DIGEST),
        Some(second)
    );
    scene.write("a.cedar", "permit (principal);");
    until("the reload fails", async || scene.reloads("invalid") > 0).await;
    let answer = scene.call("0xS:echo").await;
    assert_eq!(admit(&answer).digest(FieldIndex::POLICY_DIGEST), Some(second));
    assert_eq!(scene.reloads("invalid"), 1);
    // A signal triggers an immediate reload.
    scene.write("a.cedar", READS);
    scene.node.signal("HUP");
    scene.call_until("0xSW:0x001:color", Status::FORBIDDEN).await;
    // An empty directory is an empty policy set.
    fs::remove_file(scene.policies().join("a.cedar")).expect("a file");
    scene.call_until("0xS:echo", Status::FORBIDDEN).await;
    let noted: Vec<_> = cmtp_tests::load::entries(&scene.node)
        .iter()
        .filter(|entry| entry["type"] == "policy")
        .map(|entry| entry["seal"].as_str().expect("F").to_owned())
        .collect();
    let empty = scene.digest();
    assert_eq!(noted, [first, second, first, empty].map(|digest| digest.to_string()));
    let (exit, view) = scene.audit("journal");
    assert_eq!((exit, &view["counts"]["decisions-not-checked"]), (Some(0), &0.into()), "{view:#}");
    let peer = scene.node.read_by_peer();
    assert!(peer["entries"].as_u64() > Some(0), "{peer:#}");
}

#[tokio::test]
async fn a_stream_that_a_new_set_denies_is_cut() {
    // [POL-12]
    let scene = Scene::new(ALL).await;
    let origin = signed(scene.wire.origin(&key(), "0xS:time:ticks"), &key());
    let (mut send, mut recv) = scene.wire.open().await;
    let mut bytes = BytesMut::new();
    scene.wire.auth(&scene.token, &key()).encode(&mut bytes);
    origin.encode(&mut bytes);
    send.write_all(&bytes).await.expect("a stream");
    send.finish().expect("a stream");
    let first = recv.read_chunk(1, true).await.expect("a stream").expect("its beginning");
    // A stream that the new set also permits continues.
    scene.write("a.cedar", &format!("{ALL}\n{NO_COLOR}"));
    scene.call_until("0xS:0x001:color", Status::FORBIDDEN).await;
    scene.write(
        "a.cedar",
        &format!(
            "{ALL}\n@id(\"no-time\") forbid (principal, action, resource in Fqmn::\"0xS:time\");"
        ),
    );
    let answer = scene.wire.read_answer_from(first.bytes, recv, &origin).await.answer();
    assert!(answer.last().has(LayerFlags::CUT), "{:?}", answer.last());
    let (exit, view) = scene.audit("journal");
    assert_eq!((exit, &view["counts"]["findings"]), (Some(0), &0.into()), "{view:#}");
}

#[tokio::test]
async fn audit_reevaluates_every_decision() {
    // [POL-13]
    let scene = Scene::new(&format!("{READS}\n{NO_COLOR}")).await;
    let home = Home::new();
    let token = scene.node.grant(&home.did, &["--read", "0xS:**"]);
    let url = scene.node.url("0xS:echo");
    assert_eq!(scene.call("0xS:0x001:color").await.status(), Status::FORBIDDEN);
    let least = size(500, 10_000);
    let mut seconds = 0;
    while scene.counted("cmtpd_journal_entries_total") < least + 100 {
        let arguments = ["bench", &url, "--token", &token, "--pin", &scene.node.did];
        let more = ["--seconds", "1", "--in-flight", "128", "--verify", "1000"];
        let output = home.cmtp([&arguments[..], &more].concat());
        output.succeeded();
        seconds += 1;
        assert!(seconds < 300, "the node is too slow");
    }
    let (exit, view) = scene.audit("journal");
    assert_eq!((exit, view["counts"]["findings"].as_u64()), (Some(0), Some(0)), "{view:#}");
    let decisions = view["counts"]["decisions"].as_u64().expect("a count");
    assert!(decisions >= least, "{view:#}");
    println!("{decisions} decisions were judged again");
    // [POL-20] Agreed sets have one directory each. The recorded set must be among them.
    let sets = tempfile::tempdir().expect("a folder");
    for name in ["old", "new"] {
        let set = sets.path().join(name);
        fs::create_dir(&set).expect("a folder");
        fs::write(set.join("a.cedar"), format!("// {name}\n{ALL}")).expect("a file");
    }
    assert_eq!(scene.audit(sets.path().to_str().expect("a path is text")).0, Some(4));
    cmtp_tests::copy(&scene.policies(), &sets.path().join("current"));
    let (exit, view) = scene.audit(sets.path().to_str().expect("a path is text"));
    assert_eq!(
        (exit, view["counts"]["decisions"].as_u64()),
        (Some(0), Some(decisions)),
        "{view:#}"
    );
}

/// Builds the data directory of a node that records the set `noted`, if any, and then makes the
/// decisions in `judged`.
fn left_behind(
    noted: Option<&Policies>,
    judged: &[AdmitDecision<'_>],
) -> (tempfile::TempDir, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let plan = Plan { entries: 0, file_entries: 1_000, commit_entries: 20, is_archive: false };
    let mut maker = Maker::new(folder.path(), plan);
    if let Some(policies) = noted {
        maker.note(EntryType::POLICY, policies.note());
    }
    judged.iter().for_each(|judged| maker.add_decision(judged));
    let did = maker.finish().node.to_string();
    (folder, did)
}

#[test]
fn audit_finds_groups_and_requests_after_their_removal() {
    // [TEM-7]
    let mut files = PolicyFiles::default();
    let text = "@id(\"editors\") permit (principal in Group::\"editors\", action, resource);";
    files.insert("a.cedar", text.as_bytes().to_vec()).expect("a file");
    let policies = Policies::of(&files).expect("good policies");
    let named = Some("0xS:** editors");
    let read = AdmitDecision {
        target: "0xS:a",
        status: Status::OK,
        digest: policies.digest(),
        named,
        name: None,
    };
    let add = |group: &str| Change::Add { groups: [group.to_owned()].into() };
    for (change, seconds_later, expected) in [
        (add("staff"), 59, 0),
        (add("staff"), 61, 4),
        (Change::Remove, 59, 0),
        (Change::Remove, 61, 4),
        (add("editors"), 61, 0),
    ] {
        let folder = tempfile::tempdir().expect("a folder");
        let plan = Plan { entries: 0, file_entries: 1_000, commit_entries: 20, is_archive: false };
        let mut maker = Maker::new(folder.path(), plan);
        maker.note(EntryType::POLICY, policies.note());
        maker.change_team(add("editors"), 0);
        maker.change_team(change, seconds_later);
        maker.add_decision(&read);
        let (exit, view) = audit(folder.path(), &maker.finish().node.to_string(), "journal");
        assert_eq!(exit, Some(expected), "{view:#}");
    }
}

/// Audits the journal of a node that records `sets` in turn, and then runs `act`. Returns the kinds
/// of the findings, or else `unchecked` if the audit has that gap.
fn findings_after(sets: &[&str], act: impl FnOnce(&mut Maker, &[Digest])) -> Vec<String> {
    let folder = tempfile::tempdir().expect("a folder");
    let plan = Plan { entries: 0, file_entries: 1_000, commit_entries: 1, is_archive: false };
    let mut maker = Maker::new(folder.path(), plan);
    let note = |text: &&str| {
        let mut files = PolicyFiles::default();
        files.insert("a.cedar", text.as_bytes().to_vec()).expect("a file");
        let policies = Policies::of(&files).expect("good policies");
        maker.note(EntryType::POLICY, policies.note());
        policies.digest()
    };
    let digests: Vec<_> = sets.iter().map(note).collect();
    act(&mut maker, &digests);
    let (_, view) = audit(folder.path(), &maker.finish().node.to_string(), "journal");
    let findings = view["findings"].as_array().expect("a list").iter();
    let kinds = findings.map(|it| it["kind"].as_str().expect("a kind").to_owned());
    let is_unchecked = view["counts"]["findings"] == 0 && view["gaps"]["unchecked"].is_object();
    kinds.chain(is_unchecked.then(|| "unchecked".to_owned())).collect()
}

const PERMIT_ALL: &str = "@id(\"all\") permit (principal, action, resource);";

#[test]
fn audit_finds_a_set_that_is_used_after_its_replacement() {
    // [POL-17]
    for (seconds, expected) in [(59, &[][..]), (61, &["replaced-policies"])] {
        let found = findings_after(
            &[PERMIT_ALL, "forbid (principal, action, resource);"],
            |maker, sets| {
                maker.time += seconds * 1_000_000;
                let named = Some("0xS:** all");
                maker.add_decision(&AdmitDecision {
                    target: "0xS:a",
                    status: Status::OK,
                    digest: sets[0],
                    named,
                    name: None,
                });
            },
        );
        assert_eq!(found, expected);
    }
}

#[test]
fn audit_finds_a_forbidden_reading_of_a_path() {
    // [POL-13]
    let set = format!(
        "{PERMIT_ALL} forbid (principal, action, resource in Fqmn::\"0xS:shop:admin\");
         forbid (principal, action, resource in Fqmn::\"0xS:shop:Keys\");"
    );
    let denied = &["denied-target"][..];
    for (path, names_path, expected) in [
        ("/orders", true, &[][..]),
        ("/admin%2Fusers", true, denied),
        ("/ADMIN", true, denied),
        ("/ADMIN", false, denied),
        // [HTP-55] An older node may have passed this, so it is a gap and no finding.
        ("/keys", true, &["unchecked"]),
    ] {
        let found = findings_after(&[&set], |maker, sets| {
            maker.note(EntryType::CONFIG, b"[[route]]\napi = \"shop\"\n");
            let target = ApiPath::parse(path).unwrap().target(&"shop".parse().unwrap(), true);
            let field = names_path.then(|| Field::new("http-path", path).unwrap());
            let origin = field.into_iter().fold(maker.origin(target.target()), Layer::with_public);
            let admit = maker
                .layer(Step::ADMIT)
                .with_public(Field::digest(FieldIndex::POLICY_DIGEST, sets[0]))
                .with_public(Field::bytes(FieldIndex::POLICIES, "0xS:** all"));
            let subject = Field::bytes(FieldIndex::SUBJECT, format!("0xS:shop:** POST {path}"));
            let dispatch = maker.layer(Step::DISPATCH).with_public(subject);
            let serve = maker.layer(Step::SERVE).with_status(Status::OK);
            maker.outcome(origin, vec![admit, dispatch, serve], None);
        });
        assert_eq!(found, expected, "{path}");
    }
}

#[test]
fn audit_finds_decisions_that_contradict_the_policies() {
    // [POL-13] [POL-14]
    let set = |text: &str| {
        let mut files = PolicyFiles::default();
        files.insert("a.cedar", text.as_bytes().to_vec()).expect("a file");
        Policies::of(&files).expect("good policies")
    };
    let policies = set(&format!("{READS}\n{NO_COLOR}"));
    let (digest, none) = (policies.digest(), Policies::none().digest());
    let (ok, no) = (Status::OK, Status::FORBIDDEN);
    let read =
        |target, status, digest, named| AdmitDecision { target, status, digest, named, name: None };
    let named =
        |target, named| AdmitDecision { name: Some(target), ..read("0xR:name", ok, digest, named) };
    let good = [
        read("0xS:echo", ok, digest, Some("0xS:** reads")),
        read("0xS:0x001:color", no, digest, Some("0xS:** no-color")),
        read("0xEW:0xR:a:b", no, digest, Some("0xE:**")),
        read("0xI:log:proof", ok, digest, Some("0xI:log:*")),
        // Rejected for another reason, so there is no decision to evaluate.
        read("0xS:echo", no, digest, None),
        named("0xS:echo", Some("0xR:* reads")),
    ];
    let (folder, did) = left_behind(Some(&policies), &good);
    let (exit, view) = audit(folder.path(), &did, "journal");
    assert_eq!((exit, view["counts"]["decisions"].as_u64()), (Some(0), Some(5)), "{view:#}");
    // The node's decision, and the kind and layer of the expected finding.
    let bad = [
        (read("0xS:0x001:color", ok, digest, Some("0xS:** reads")), "other-decision", 1),
        (read("0xS:0x001:color", ok, digest, Some("0xS:**")), "other-decision", 1),
        (read("0xE:a", ok, digest, Some("0xE:**")), "other-decision", 1),
        (read("0xS:echo", ok, digest, None), "other-decision", 1),
        (read("0xS:echo", no, digest, Some("0xS:**")), "other-decision", 1),
        (read("0xS:echo", no, digest, Some("0xS:** no-color")), "other-decision", 1),
        (read("0xS:echo", ok, digest, Some("0xS:** reads no-color")), "other-decision", 1),
        (read("0xS:0x001:color", no, digest, Some("0xS:**")), "other-decision", 1),
        (named("0xS:0x001:color", Some("0xR:* reads")), "denied-name", 2),
        (read("0xS:echo", ok, Digest::of(b"x"), Some("0xS:** reads")), "unknown-policies", 1),
        (read("0xS:echo", ok, none, Some("0xS:**")), "no-policies", 1),
    ];
    for (number, (judged, kind, layer)) in bad.into_iter().enumerate() {
        let (folder, did) = left_behind(Some(&policies), &[good[0], judged, good[1]]);
        let (exit, view) = audit(folder.path(), &did, "journal");
        let found = (&view["first"]["kind"], &view["first"]["layer"], &view["first"]["index"]);
        assert_eq!(
            (exit, found),
            (Some(4), (&kind.into(), &layer.into(), &5.into())),
            "{number}: {view:#}"
        );
        assert_eq!(view["counts"]["findings"], 1, "{number}: {view:#}");
        // These findings are reported only on request.
        let home = Home::empty();
        let data = folder.path().to_str().expect("a path is text");
        assert_eq!(home.cmtp(["audit", "verify", data, "--pin", &did]).status.code(), Some(0));
    }
    // If no set was ever recorded, the scope alone decides, as on older nodes.
    let (folder, did) = left_behind(None, &[read("0xS:echo", ok, none, Some("0xS:**"))]);
    let (exit, view) = audit(folder.path(), &did, "journal");
    assert_eq!((exit, view["counts"]["decisions"].as_u64()), (Some(0), Some(1)), "{view:#}");
    // A journal that records no set is evaluated against the supplied one, but [POL-20] differs from it.
    let (folder, did) = left_behind(None, &good);
    assert_eq!(audit(folder.path(), &did, "journal").1["counts"]["decisions-not-checked"], 5);
    let given = tempfile::tempdir().expect("a folder");
    fs::write(given.path().join("a.cedar"), format!("{READS}\n{NO_COLOR}")).expect("a file");
    let (exit, view) = audit(folder.path(), &did, given.path().to_str().expect("text"));
    assert_eq!((exit, view["counts"]["decisions"].as_u64()), (Some(4), Some(5)), "{view:#}");
    assert_eq!(view["first"]["kind"], "other-policies", "{view:#}");
}
