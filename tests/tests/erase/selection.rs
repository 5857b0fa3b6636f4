//! `cmtpd erase --of`: selection, output and cost.

use std::fs;
use std::net::TcpListener;

use cmtp_codec::journal::Record;
use cmtp_tests::cluster::{Cluster, fails, succeeds};
use cmtp_tests::load::pieces;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, assert_has};
use serde_json::{Value, json};

use super::{CONFIG, holds};

/// A node and a caller who may do everything.
struct Scene {
    node: Node,
    home: Home,
}

impl Scene {
    fn new() -> Self {
        Self { node: Node::start(CONFIG), home: Home::new() }
    }

    fn command(&self, home: &Home, line: &str) -> std::process::Command {
        let all = ["0xS:**", "0xE:**", "0xR:**"].map(|it| ["--read", it, "--write", it]).concat();
        let mut command = home.command();
        command.args(line.replace('~', &self.node.url("")).split(' '));
        command.env("CMTP_TOKEN", self.node.grant(&home.did, &all));
        command
    }

    /// Runs `cmtp` and returns its output, or the status of an error. `~` is the node's URL.
    fn run_as(&self, home: &Home, line: &str) -> String {
        let output = self.command(home, line).output().unwrap();
        match output.status.code() {
            Some(0) => output.out().trim().to_owned(),
            Some(1) => {
                let stderr = output.err();
                stderr.lines().find(|it| it.starts_with('4')).expect(&stderr)[..3].to_owned()
            }
            _ => panic!("{line}: {output:?}"),
        }
    }

    fn run(&self, line: &str) -> String {
        self.run_as(&self.home, line)
    }

    fn batch(&self, body: &str) -> String {
        self.run(&format!("call ~0xSW:0x001 -H verb:batch -d {body}"))
    }

    /// Runs `cmtpd erase` and returns what it wrote to both streams.
    fn erase(&self, options: &str) -> String {
        let output = self.node.cmtpd(&Vec::from_iter(format!("erase {options}").split(' ')));
        assert!(output.status.success(), "{options}: {}", output.err());
        output.err() + &output.out()
    }

    fn plan(&self, of: &str) -> Value {
        serde_json::from_str(&self.erase(&format!("--forget --dry-run --json --of {of}"))).unwrap()
    }

    /// Whether a readable message of the journal contains `text`.
    fn journal_has(&self, text: &str) -> bool {
        let data = self.node.data().to_str().unwrap();
        !self.home.cmtp(["audit", "entries", data, &format!("--text={text}")]).stdout.is_empty()
    }
}

/// Returns the socket and the route of an API that gets no calls.
fn route() -> (TcpListener, String) {
    let api = TcpListener::bind("127.0.0.1:0").unwrap();
    let route =
        format!("[[route]]\napi = \"shop\"\nto = \"http://{}\"\n", api.local_addr().unwrap());
    (api, route)
}

fn targets(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|it| it["target"].as_str().unwrap()).collect()
}

#[test]
fn targets_with_the_same_words_are_kept() {
    // [ERA-10]
    let mut scene = Scene::new();
    let kept =
        ["0x002:terms", "0x003:orders:17", "orders:17", "0x001:josé", "0x001:jos@example.com"];
    for key in kept.iter().chain(&["0x001:jos", "0x001:jos:age"]) {
        scene.run(&format!("put ~{key} orders"));
    }
    for channel in ["orders", "orders:eu", "eu:orders"] {
        scene.run(&format!("pub ~{channel} event"));
    }
    scene.erase("--forget --of 0xE:orders --yes");
    scene.erase("--forget --of 0xSW:0x001:jos --yes");
    for key in kept {
        assert_eq!(scene.run(&format!("get ~{key}")), "orders", "{key}");
    }
    for (line, expected) in [
        ("get ~0x001:jos", "410"),
        ("get ~0x001:jos:age", "410"),
        ("sub ~orders --from 1 --count 1", "(erased)"),
        ("sub ~orders:eu --from 1 --count 1", "(erased)"),
        ("sub ~eu:orders --from 1 --count 1", "event"),
    ] {
        assert_eq!(scene.run(line), expected, "{line}");
    }
    // Otherwise the node could journal the end of a stream between the two readers.
    scene.node.kill();
    holds(&scene.node);
}

#[test]
fn rejected_batches_are_erased_with_their_keys() {
    // [ERA-10]
    let scene = Scene::new();
    for (body, status) in [
        (
            r#"[{"key":"ada","value":"secret-1"},{"key":"b","value":"","if_state_version":7}]"#,
            "412",
        ),
        // An escaped key, an invalid item, and a truncated body.
        (r#"[{"key":"\u0061da","value":"secret-2"},{"key":"b"}]"#, "400"),
        (r#"[7,{"key":"ada:age","value":"secret-3"},{"key":"b","val"#, "400"),
        (r#"[{"key":"adam","value":"other","if_state_version":7}]"#, "412"),
    ] {
        assert_eq!(scene.batch(body), status, "{body}");
    }
    assert!(scene.journal_has("secret-"));
    scene.erase("--forget --of 0xS:0x001:ada --yes");
    assert!(!scene.journal_has("secret-") && scene.journal_has("adam"));
}

#[test]
fn the_plan_shows_what_other_targets_lose() {
    // [ERA-10]
    let scene = Scene::new();
    let items = ["ada", "bob", "eve"].map(|key| json!({ "key": key, "value": key }));
    scene.batch(&json!(items).to_string());
    scene.run("put ~0x001:eve newer");
    scene.run("put ~0x002:link 0xS:0x001:ada");
    scene.run("pub ~news 0xS:0x001:ada");

    let plan = scene.plan("0xS:0x001:ada");
    assert_eq!(targets(&plan["messages"]), ["0xS:0x001"]);
    assert_eq!(targets(&plan["mentions"]), ["0xS:0x002:link", "0xE:news"]);
    let values = json!([
        { "target": "0xS:0x001:ada", "other": false },
        { "target": "0xS:0x001:bob", "other": true },
    ]);
    assert_eq!((&plan["values"], &plan["events"]), (&values, &json!([])));
    let text = scene.erase("--forget --of 0xS:0x001:ada --mentions --dry-run --yes");
    assert!(text.contains("current values of OTHER targets destroyed: 2\n"), "{text}");
    assert!(text.contains("events of OTHER targets destroyed: 1\n"), "{text}");
    // With one message the option is rejected, not ignored.
    let single = scene.node.cmtpd(&["erase", "--forget", "5", "--dry-run", "--yes"]);
    single.exited(2);
    assert_eq!(holds(&scene.node)["erased"], 0);

    let text = scene.erase("--forget --of 0xS:0x001:ada --yes");
    assert!(text.contains("OTHER targets destroyed: 1\n       1  0xS:0x001:bob\n"), "{text}");
    let get = |key: &str| scene.run(&format!("get ~{key}"));
    assert_eq!(
        ["0x001:bob", "0x001:eve", "0x002:link"].map(get),
        ["410", "newer", "0xS:0x001:ada"]
    );
    scene.erase("--forget --of 0xS:0x001:ada --mentions --yes");
    assert_eq!(get("0x002:link"), "410");
}

#[test]
fn a_name_and_its_target_are_erased_separately() {
    // [ERA-10]
    let scene = Scene::new();
    scene.run("put ~0x001:ada value");
    scene.run("put ~shop.mcom:logo unrelated");
    scene.run("name register ~shop.mcom 0xS:0x001:ada");
    assert_eq!(scene.run("call ~shop.mcom"), "value");
    scene.run("call ~0xR:Shop.mcom");
    scene.run("name whois ~shop.mcom");
    let plan = scene.plan("0xR:shop.mcom");
    assert_eq!(scene.plan("0xR:SHOP.mcom")["messages"], plan["messages"]);
    let register = "0xR:register:shop.mcom:0xS:0x001:ada";
    let expected = [register, "0xR:shop.mcom", "0xR:Shop.mcom", "0xR:whois:shop.mcom"];
    assert_eq!(targets(&plan["messages"]), expected);
    let plan = scene.plan("0xS:0x001:ada");
    assert!(targets(&plan["messages"]).starts_with(&["0xS:0x001:ada", "0xR:shop.mcom"]), "{plan}");
    assert!(targets(&plan["mentions"]).contains(&register), "{plan}");

    // [ERA-7] One message that has to stay does not block erasure of the others.
    let output = scene.node.cmtpd(&["erase", "--forget", "--of", "0xR:shop.mcom", "--yes"]);
    assert!(output.err().contains("the name shop.mcom rests on"), "{}", output.err());
    assert_eq!(targets(&scene.plan("0xR:shop.mcom")["messages"]), [register]);
    scene.run("name release ~shop.mcom");
    scene.erase("--forget --of 0xR:shop.mcom --yes");
    assert_eq!(
        [scene.run("get ~shop.mcom:logo"), scene.run("get ~0x001:ada")],
        ["unrelated", "value"]
    );
}

#[test]
fn a_name_is_erased_in_every_spelling() {
    // [ERA-10] [NAM-8]
    let mut scene = Scene::new();
    scene.run("name register ~xn--bcher-kva.mcom 0xS:echo");
    scene.run("call ~0xR:Bücher.mcom");
    scene.run("call ~0xR:whois:bücher.mcom");
    scene.run("sub ~0xE:0xR:XN--bcher-kva.mcom --from 1 --count 1");
    // A stream is in the plan once the node has journalled its end.
    scene.node.signal("TERM");
    scene.node.wait();
    let expected = [
        "0xR:register:xn--bcher-kva.mcom:0xS:echo",
        "0xR:Bücher.mcom",
        "0xR:whois:bücher.mcom",
        "0xE:0xR:XN--bcher-kva.mcom",
    ];
    for name in ["0xR:xn--bcher-kva.mcom", "0xR:BÜCHER.mcom"] {
        assert_eq!(targets(&scene.plan(name)["messages"]), expected, "{name}");
    }
}

#[test]
fn feeds_and_groups_belong_to_what_they_follow() {
    // [ERA-10]
    let mut scene = Scene::new();
    scene.run("put ~0x001:ada value");
    scene.run("sub ~0xE:0xS:0x001:ada --from 0 --count 1");
    scene.run("pub ~orders event");
    scene.run("sub ~orders --group ada --count 1");
    // A stream is in the plan once the node has journalled its end.
    scene.node.signal("TERM");
    scene.node.wait();
    let plan = scene.plan("0xS:0x001:ada");
    assert_eq!(targets(&plan["messages"]), ["0xS:0x001:ada", "0xE:0xS:0x001:ada"]);
    let plan = scene.plan("0xE:orders:ada");
    let mut selected = targets(&plan["messages"]);
    selected.sort_unstable();
    assert_eq!((selected, &plan["events"]), (vec!["0xE:orders", "0xE:orders:ada"], &json!([])));
}

#[test]
fn a_value_that_mentions_a_user_is_not_theirs() {
    // [ERA-10]
    let (scene, ada) = (Scene::new(), Home::new());
    scene.run_as(&ada, "put ~0x001:own value");
    scene.run_as(&ada, "name register ~ada.mcom 0xS:echo");
    assert_eq!(scene.run("name register ~ada.mcom 0xS:echo"), "412");
    scene.run_as(&ada, "name release ~ada.mcom");
    let admins = format!(r#"["{}"]"#, ada.did);
    scene.run(&format!("put ~0x001:admins {admins}"));
    scene.run(&format!("put ~0x001:users:{} profile", ada.did));
    assert_eq!(targets(&scene.plan(&ada.did)["mentions"]), ["0xS:0x001:admins"]);
    scene.erase(&format!("--redact --of {} --yes", ada.did));
    assert!(!scene.journal_has("profile") && !scene.journal_has("ada.mcom"));
    assert_eq!(scene.run("get ~0x001:admins"), admins);
    // The redacted messages still name their caller.
    let forgotten = scene.erase(&format!("--forget --of {} --yes", ada.did));
    assert_eq!(forgotten.matches("forgotten: ").count(), 3, "{forgotten}");
    holds(&scene.node);
}

#[test]
fn the_plan_for_a_user_marks_the_values_of_others() {
    // [ERA-10]
    let (scene, ada) = (Scene::new(), Home::new());
    scene.run_as(&ada, "put ~0x001:own value");
    let key = ada.did.trim_start_matches("did:key:");
    scene.batch(&json!([{ "key": key, "value": "a" }, { "key": "bob", "value": "b" }]).to_string());
    let plan = scene.plan(&ada.did);
    let values = json!([
        { "target": "0xS:0x001:bob", "other": true },
        { "target": "0xS:0x001:own", "other": false },
        { "target": format!("0xS:0x001:{key}"), "other": false },
    ]);
    assert_eq!((&plan["values"], &plan["asks_contracts"]), (&values, &json!(false)));
}

#[test]
fn an_erasure_names_each_configuration_and_policy_that_keeps_the_person() {
    // [ERA-10]
    let (_api, route) = route();
    let limit = "[[route.limit]]\nuser = \"api_key/zoe.miller\"\nrate = 5\n";
    let scene = Scene { node: Node::start(&[CONFIG, &route, limit].concat()), home: Home::new() };
    scene.run("put ~0x001:a zoe.miller");
    scene.run("put ~0x001:b oe.miller");
    scene.node.cmtpd(&["policy", "allow", "shop", "--user", "api_key/ada"]).succeeded();
    let data = scene.node.data().to_str().unwrap();
    let erase = |options: &[&str]| scene.node.cmtpd(&[&["erase", "--forget"], options].concat());
    for (options, name) in [
        (&["--text", "ZOE.miller", "--ignore-case"][..], "zoe.miller"),
        (&["--user", "api_key/zoe.miller"], "zoe.miller"),
        (&["--user", "api_key/ada"], "api_key/ada"),
    ] {
        let entry = until("the journal has the name", || {
            let plan = erase(&[options, &["--dry-run", "--json"]].concat()).stdout;
            serde_json::from_slice::<Value>(&plan).unwrap()["permanent"]
                .as_array()
                .unwrap()
                .first()
                .cloned()
        });
        let error = erase(&[options, &["--yes"]].concat()).exited(1).err();
        assert_has(&error, &["no call is left to erase, but the name stays", &format!(" {entry}")]);
        assert_has(&scene.home.cmtp(["audit", "show", data, &entry.to_string()]).out(), &[name]);
    }
    assert!(!scene.journal_has("zoe.miller"));
    // Another person's longer name does not count.
    erase(&["--text", "oe.miller", "--yes"]).succeeded();
}

#[test]
fn a_cluster_erases_the_name_of_a_removed_key() {
    // [ERA-10] [CLU-51]
    let (_api, route) = route();
    let https = "[https]\nlisten = \"127.0.0.1:0\"\nplain = true\n";
    let mut cluster = Cluster::single_node(&(route + "public = [\"*\"]\n" + https), None);
    for name in ["zoe.early", "zoe.kept"] {
        succeeds(&cluster[1], &["api-key", "add", name, "--for", "shop"]);
    }
    cluster.init();
    cluster.grow(3);
    let root = cluster.root();
    let backup = cluster.file("backup").display().to_string();
    succeeds(&cluster[1], &["api-key", "add", "zoe.late", "--for", "shop"]);
    succeeds(&cluster[1], &["backup", &backup]);
    for name in ["zoe.early", "zoe.late"] {
        succeeds(&cluster[1], &["api-key", "remove", name, "--for", "shop"]);
    }
    for (degree, user, api, is_erased) in [
        ("--forget", "api_key/zoe.early", "crm", false),
        ("--forget", "api_key/zoe", "shop", false),
        ("--forget", "api_key/zoe.kept", "shop", false),
        ("--forget", "api_key/zoe.early", "shop", true),
        ("--redact", "api_key/zoe.late", "shop", true),
    ] {
        let erase = ["erase", degree, "--yes", "--root", &root, "--user", user, "--for", api];
        if is_erased {
            succeeds(&cluster[1], &erase);
        } else {
            assert_has(&fails(&cluster[1], &erase), &["no message matches"]);
        }
    }
    let has_only_kept = |text: String| {
        let found = ["zoe.early", "zoe.kept", "zoe.late"].map(|name| text.contains(name));
        assert_eq!(found, [false, true, false], "{text}");
    };
    has_only_kept(succeeds(&cluster[1], &["api-key", "list"]));
    for id in [3, 2, 1] {
        cluster.stop(id);
    }
    for member in [&cluster[1], &cluster[2]] {
        let content = |it: Record| it.hidden.content(&it.entry.seal).unwrap_or_default();
        let journal = Vec::from_iter(pieces(member).into_iter().flat_map(content));
        let file = fs::read(member.data().join("doors/shop/api-keys.json")).unwrap_or_default();
        has_only_kept(String::from_utf8_lossy(&[journal, file].concat()).into_owned());
    }
    holds(&cluster[2]);
    let data = cluster[2].data().to_str().unwrap();
    let audit = Home::new().cmtp(["audit", "verify", "--json", "--pin", &cluster.did, data]);
    assert_eq!(audit.json()["counts"]["findings"], 0);
    succeeds(&cluster[1], &["restore", &backup, "--root", &root]);
    has_only_kept(succeeds(&cluster[1], &["api-key", "list"]));
}

#[test]
fn the_node_reads_in_proportion_to_its_journal() {
    for events in [100, 800] {
        let scene = Scene::new();
        for (channel, count) in [("kept", events / 2), ("erased", events / 2)] {
            let lines = scene.home.file("lines");
            fs::write(&lines, "event\n".repeat(count)).unwrap();
            let mut publish =
                scene.command(&scene.home, &format!("pub ~{channel} --lines --concurrency 64"));
            assert!(
                publish.stdin(fs::File::open(lines).unwrap()).output().unwrap().status.success()
            );
        }
        let bytes_read = || -> u64 {
            let io = fs::read_to_string(format!("/proc/{}/io", scene.node.id())).unwrap();
            io.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
        };
        let before = bytes_read();
        let erased = scene.erase("--forget --of 0xE:erased --yes");
        assert_eq!(erased.matches("forgotten: ").count(), events / 2);
        // An event takes about 1.5 kB, and its commit is read a few times. A pass for each message reads about 150 kB per event.
        let per_event = (bytes_read() - before) / events as u64;
        assert!(per_event < 25_000, "{per_event} bytes read for each of {events} events");
    }
}
