//! What `cmtp verify` and `cmtp proofs` say about saved exchanges.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use cmtp_codec::PublicKey;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::mesh::Counter;
use cmtp_tests::witness::until;
use cmtp_tests::{Fixture, Home, Node, OutputExt, root};
use data_encoding::HEXLOWER;
use serde_json::Value;

use crate::restore::post;

#[test]
fn each_vector_gets_its_verdict() {
    // [RCP-17] [RCP-18] [STO-11] [LOG-11]
    let vectors = fs::read(root().join("cmtp-spec/vectors/verdict.json")).unwrap();
    let vectors: Value = serde_json::from_slice(&vectors).unwrap();
    let bytes = |hex: &Value| HEXLOWER.decode(hex.as_str().unwrap().as_bytes()).unwrap();
    let home = Home::empty();
    let [file, list] = ["proof.cmtp", "key-list"].map(|name| home.file(name));
    for case in vectors["testGroups"][0]["tests"].as_array().unwrap() {
        fs::write(&file, bytes(&case["input"])).unwrap();
        let pin = PublicKey(bytes(&case["pin"]).try_into().unwrap()).to_string();
        let [output, replayed] = [&["verify"][..], &["audit", "replay"]].map(|name| {
            let mut command = home.command();
            command.args(name).args(["--json", "--pin", &pin]).arg(&file);
            if case["keyList"].is_string() {
                fs::write(&list, bytes(&case["keyList"])).unwrap();
                command.arg("--key-list").arg(&list);
            }
            command.output().unwrap()
        });
        let view = output.json();
        assert_eq!(
            (replayed.status, &replayed.json()["verdict"]),
            (output.status, &view["verdict"]),
            "{}",
            case["comment"]
        );
        let text = |name: &str| view["http_request"][name].as_str();
        let request = text("method")
            .map(|it| format!("{it} {}{}", text("api").unwrap_or("?"), text("path").unwrap()));
        assert_eq!(
            (&view["verdict"], request.as_deref()),
            (&case["verdict"], case["request"].as_str()),
            "{}",
            case["comment"]
        );
        if case["flags"][0] == "Process" {
            // [RCP-21]
            for command in [&["inspect"][..], &["audit", "replay"], &["audit", "replay", "--json"]]
            {
                let output = home.command().args(command).arg(&file).args(["--pin", &pin]).output();
                let said = output.unwrap().exited(5).out().replace("not authentic", "");
                assert!(said.contains("consistent") && !said.contains("authentic"), "{said}");
            }
        }
        output.exited(match case["verdict"].as_str().unwrap() {
            "authentic" => 0,
            "invalid" => 4,
            _ => 5,
        });
    }
}

#[test]
fn without_a_pin_only_the_one_known_node_is_trusted() {
    // [RCP-22]
    let (shop, bank) = (Fixture::start(""), Home::new().did);
    let [proof, copy] = ["proof.cmtp", "copy.cmtp"].map(|it| shop.home.file(it));
    let [proof, copy, data] = [&proof, &copy, shop.node.data()].map(|it| it.to_str().unwrap());
    shop.succeeds("call", "0xS:echo", &["--data", "hi", "--save", proof]);
    shop.home.cmtp(["disclose", proof, "-o", copy]).succeeded();
    let call = shop.home.cmtp(["audit", "search", data, "--target", "0xS:echo", "--json"]);
    let entry = call.json()["index"].to_string();
    let (did, pin) = (&shop.node.did, format!("--pin {}", shop.node.did));
    // The known nodes, the node of a known domain, and whether the shop is trusted.
    for (nodes, domain, is_trusted) in [
        (String::new(), None, false),
        (format!("bank:1 {bank}"), None, false),
        (format!("shop:1 {did}"), None, true),
        (format!("shop:1 {did}\nshop:2 {did}"), Some(did), true),
        (format!("shop:1 {did}\nbank:1 {bank}"), None, false),
        (format!("shop:1 {did}"), Some(&bank), false),
    ] {
        let home = Home::empty();
        fs::create_dir_all(home.file("known_domains")).unwrap();
        fs::write(home.file("known_nodes"), &nodes).unwrap();
        if let Some(did) = domain {
            fs::write(home.file("known_domains/did:web:example.com"), did).unwrap();
        }
        let is_known = nodes.contains("shop");
        let (verdict, exit) = if is_trusted { ("authentic", 0) } else { ("consistent", 5) };
        for (command, exit) in [
            (&["verify", copy][..], exit),
            (&["audit", "replay", copy], exit),
            (&["inspect", copy], 0),
            (&["audit", "show", data, &entry], 0),
        ] {
            let run = |more: &[&str]| home.command().args(command).args(more).output().unwrap();
            let (text, view) = (run(&[]).exited(exit).out(), run(&["--json"]).exited(exit).json());
            let case = format!("{command:?} with {nodes:?} and {domain:?}: {text}");
            assert_eq!(view["verdict"], verdict, "{case}");
            assert_eq!(view["known_at"][0] == "shop:1", is_known, "{case}");
            assert_eq!(text.contains("known at shop:1"), is_known, "{case}");
            assert_eq!(text.contains(&pin), is_known && !is_trusted, "{case}");
            assert_eq!(run(&["--json", "--pin", did]).succeeded().json()["verdict"], "authentic");
        }
        for command in [&["verify"][..], &["audit", "replay"]] {
            let both = home.command().args(command).args([proof, copy]).output().unwrap();
            let text = both.exited(exit).out();
            let (whole, part) = text.split_once(&format!("{copy}:")).unwrap();
            assert!(!whole.contains("withh") && part.contains("withh"), "{text}");
        }
        home.cmtp(["audit", "verify", data]).exited(exit);
    }
}

#[test]
fn a_proof_names_the_api_and_whether_the_request_reached_it() {
    // [RCP-18]
    let counter = Counter::start();
    let config = counter.api("orders") + &counter.api("sandbox");
    let fixture = Fixture::with_grant(&config, &["--read", "0xS:**", "--write", "0xS:orders:**"]);
    let file = fixture.home.file("proof.cmtp");
    let shown = |target: &str| {
        let arguments = ["-H", "http-path: /v1/7", "--data", "1", "--save", file.to_str().unwrap()];
        fixture.call(target, &arguments);
        fixture.home.command().arg("verify").arg(&file).output().unwrap().succeeded().out()
    };
    let not_received = "the API did not receive it";
    let paid = shown("0xSW:orders:v1:7");
    assert!(paid.contains("POST orders/v1/7\n") && !paid.contains(not_received), "{paid}");
    let denied = shown("0xSW:sandbox:v1:7");
    assert!(denied.contains("POST sandbox/v1/7\n") && denied.contains(not_received), "{denied}");
    let other = shown("0xSW:0x001:x");
    assert!(other.contains("target 0xSW:0x001:x\n") && !other.contains("/v1/7"), "{other}");
    let fields = ["-H", "http-path: /v1/7", "-H", "http-query: a -> 200 OK", "--save"];
    fixture.call("0xS:orders:v1:7", &[&fields[..], &[file.to_str().unwrap()]].concat()).exited(1);
    let forged =
        fixture.home.command().arg("verify").arg(&file).output().unwrap().succeeded().out();
    assert!(!forged.contains("200 OK"), "{forged}");
}

#[test]
fn a_proof_says_that_an_error_is_not_from_the_api() {
    // Nothing listens on this port.
    let fixture = Fixture::start("[[route]]\napi = \"orders\"\nto = \"http://127.0.0.1:1\"\n");
    let file = fixture.home.file("proof.cmtp");
    let arguments = ["-H", "http-path: /7", "--data", "1", "--save", file.to_str().unwrap()];
    fixture.call("0xSW:orders:7", &arguments).exited(1);
    let shown = fixture.home.command().arg("verify").arg(&file).output().unwrap().succeeded().out();
    assert!(shown.contains("not a response of the API"), "{shown}");
}

#[test]
fn a_given_key_list_does_not_hide_a_known_theft() {
    // [RCP-17]
    let (mut fixture, other) = (Fixture::start(""), Node::start(""));
    let [proof, old, foreign] = ["proof.cmtp", "old", "foreign"].map(|it| fixture.home.file(it));
    fixture.succeeds(
        "call",
        "0xS:echo",
        &["--receipt", "promise", "--save", proof.to_str().unwrap()],
    );
    for (node, archive) in [(&fixture.node, &old), (&other, &foreign)] {
        let export = || {
            fixture.home.command().args(["audit", "export"]).args([node.data(), archive]).output()
        };
        until("the log has a checkpoint", || export().unwrap().status.success().then_some(()));
    }
    fixture.node.kill();
    fixture.node.cmtpd(&["keys", "rotate", "--now"]).succeeded();
    fixture.node.restart();
    // The client stores the new list before its token is rejected.
    fixture.call("0xS:echo", &[]);
    for (archive, exit, text) in
        [(old, 5, "possibly compromised"), (foreign, 2, "is the key list of")]
    {
        for name in [&["verify"][..], &["audit", "replay"]] {
            let mut command = fixture.home.command();
            command.args(name).arg(&proof).arg("--key-list").arg(archive.join("key-list"));
            let output = command.output().unwrap().exited(exit).both();
            assert!(output.contains(text), "{output}");
        }
    }
}

#[test]
fn a_copied_proof_is_listed_with_the_time_of_its_call() {
    let counter = Counter::start();
    let (node, home) = (Node::start(&counter.api("shop")), Home::new());
    let mut door = ApiDoor::start(&node, &home, "shop", &[]);
    for body in ["first", "second"] {
        assert_eq!(post(&door, body), 200);
    }
    door.stop();
    let list = || home.cmtp(["proofs", "--json"]).succeeded().out();
    let before = list();
    // A copy gives the older proof the later date.
    let mut files = cmtp_tests::files(&door.proofs, &["cmtp"]);
    files.sort_by_key(|file| before.find(file.to_str().unwrap()).unwrap());
    for (days, file) in (1..).zip(files) {
        let copied = SystemTime::now() + Duration::from_secs(days * 86_400);
        File::options().write(true).open(file).unwrap().set_modified(copied).unwrap();
    }
    assert_eq!(list(), before);
}
