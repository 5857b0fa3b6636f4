//! The host interface for contracts.

use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
use cmtp_codec::Digest;
use cmtp_tests::{CONTRACT_PRIORITY, Node};
use data_encoding::{BASE64, HEXLOWER};
use serde_json::{Value, json};

use super::scene::{ALL, Person, executed_again, has, reads_all, rebuild, said, start};

async fn probes(node: &Node) -> (Person, String) {
    let ada = Person::new(node, ALL).await;
    ada.install("b", "probe", reads_all()).await;
    let address = ada.install("a", "probe", reads_all()).await;
    (ada, address)
}

fn steps(steps: Value) -> String {
    json!({ "do": steps }).to_string()
}

#[tokio::test]
async fn a_greeter_responds_by_name_by_address_and_via_state_routes() {
    // [CON-2] [CON-4]
    let routes = ["0xS", "0xSW"]
        .map(|it| format!("[[route]]\ntarget = \"{it}:0x001:*\"\nto = \"local:assembly\"\n"));
    // Run the node like a build without a compiler.
    let data = tempfile::tempdir().unwrap();
    let wrapper = [&CONTRACT_PRIORITY[..], &["env", "CMTPD_INTERPRET=true"]].concat();
    let mut node = Node::start_in(data.path(), &routes.concat(), &wrapper);
    let mut ada = Person::new(&node, ALL).await;
    let address = ada.install("0x001", "greeter", json!({ "version": "4.1.5" })).await;
    ada.says("0xRW:register:hello.mcom:0xA:0x001:hello_world", "").await;
    for (target, message, expected) in [
        (r#"0xAW:0x001:greet:["Ada"]"#, "", "Hello, Ada!"),
        (r#"0xSW:0x001:greet:["Ada"]"#, "", "Hello, Ada!"),
        (&format!("0xAW:{address}"), r#"{"greet":["Bob"]}"#, "Hello, Bob!"),
        (r#"0xS:0x001:hello_world:["Dexter"]"#, "", "Hello, Dexter!"),
        (r#"0xR:hello.mcom:["Dexter"]"#, "", "Hello, Dexter!"),
        (r#"0xA:~4.1.3:0x001:hello_world:["Dexter"]"#, "", "Hello, Dexter!"),
        (r#"0xAW:~4.0:0x001:greet:["Eve"]"#, "", "412 0x001 is at 4.1.5"),
        ("0xAW:0x001:other", r#"{"greet":["Eve"]}"#, "400 expected a message"),
        ("0xAW:0x001", r#"{"greet":["Eve"],"greet":[]}"#, "stands twice"),
        ("0xAW:0x001", &" ".repeat(300_000), "413 "),
        ("0xA:nobody:count", "", "404 there is no contract nobody"),
    ] {
        has(&ada.says(target, message).await, expected);
    }
    assert!(node.wakes("contract-clock").is_empty(), "no machine code was made");
    rebuild(&mut node);
    ada.reconnect().await;
    assert_eq!(ada.says("0xA:0x001:count", "").await, "3");
}

#[tokio::test]
async fn scans_cover_file_memory_and_pending_changes_in_both_directions() {
    let mut node = start("");
    let (mut ada, _) = probes(&node).await;
    ada.does("0xAW:b", json!([["put", "other", 0]])).await;
    ada.does("0xAW:a", json!([["put", "a", 1], ["put", "c", 1], ["put", "e", 1], ["put", "g", 1]]))
        .await;
    node.stop();
    node.restart();
    ada.reconnect().await;
    ada.does("0xAW:a", json!([["put", "b", 2], ["del", "g"], ["put", "c", 2]])).await;
    let own = ada
        .send("0xAW:a", steps(json!([["put", "d", 3], ["del", "e"], ["scan", "", "", 2]])))
        .await;
    assert_eq!(said(&own), "d=3 c=2 b=2 a=1");
    has(&executed_again(&node, &own), "0: ");
    for (from, to, order, rows) in [
        ("", "", 1, "a=1 b=2 c=2 d=3"),
        ("b", "d", 1, "b=2 c=2"),
        ("b", "d", 2, "c=2 b=2"),
        ("d", "b", 2, ""),
    ] {
        assert_eq!(ada.does("0xA:a", json!([["scan", from, to, order]])).await, rows);
    }
    assert_eq!(ada.does("0xA:a", json!([["del", "a"]])).await, "400 a query may not write");
}

#[tokio::test]
async fn a_failed_message_rolls_back_its_changes_and_a_limit_rolls_back_all() {
    // [CON-7] [CON-9]
    let node = start("");
    let (ada, address) = probes(&node).await;
    let to_b = |last: Value| {
        let message = BASE64.encode(steps(json!([["count", "n"], last])).as_bytes());
        json!({ "wasm": { "execute": { "contract_addr": "b", "msg": message, "funds": [] } } })
    };
    let mut paying = to_b(json!(["sender"]));
    paying["wasm"]["execute"]["funds"] = json!([{ "denom": "atom", "amount": "1" }]);
    let wrapped = BASE64.encode(format!("\n*{address}").as_bytes());
    for (reply_on, message, expected, counts) in [
        ("always", to_b(json!(["sender"])), &*wrapped, "1 1"),
        ("error", to_b(json!(["no"])), r#""result":{"error":"no"}"#, "2 1"),
        ("always", to_b(json!(["divide", 1, 0])), r#"{"error":"the contract trapped"#, "3 1"),
        ("success", to_b(json!(["no"])), "400 no", "3 1"),
        ("always", to_b(json!(["spin", 1_000_000_000])), "461 ", "3 1"),
        ("always", to_b(json!(["grow", 300])), "462 ", "3 1"),
        ("always", to_b(json!(["recurse", 1_000_000])), "463 ", "3 1"),
        ("always", to_b(json!(["emit", "long", "x".repeat(17_000)])), "464 ", "3 1"),
        ("never", to_b(json!(["emit", "_contract_address", "x"])), "400 ", "3 1"),
        (
            "always",
            json!({ "bank": { "send": {} } }),
            "501 the contract needs the message bank.send",
            "3 1",
        ),
        ("always", paying, "501 ", "3 1"),
    ] {
        let response =
            json!({ "ok": { "messages": [{ "id": 7, "reply_on": reply_on, "msg": message }] } });
        has(
            &ada.does("0xAW:a", json!([["count", "n"], ["respond", response.to_string()]])).await,
            expected,
        );
        let count = async |of| ada.does(of, json!([["get", "n"]])).await;
        assert_eq!(
            format!("{} {}", count("0xA:a").await, count("0xA:b").await),
            counts,
            "{expected}"
        );
    }
    for verb in ["send", "query"] {
        let deep = |depth| {
            (1..depth)
                .fold(json!([["recurse", 5000]]), |inner, _| json!([[verb, "a", steps(inner)]]))
        };
        assert!(ada.send("0xAW:a", steps(deep(8))).await.is_success());
        has(&ada.does("0xAW:a", deep(9)).await, "463 ");
    }
}

#[tokio::test]
async fn a_contract_has_no_more_access_than_its_caller() {
    // [CON-3] [CON-10]
    let node = start("");
    let (ada, address) = probes(&node).await;
    ada.does("0xAW:a", json!([["put", "bid", "secret"]])).await;
    for key in ["open", "shut"] {
        ada.says(&format!("0xSW:0x001:{key}"), "blü").await;
    }
    let grant = format!(
        "--write 0xA:code:** --write 0xA:eve:* --write 0xA:b:* --read 0xS:0x001:open --read 0xA:{address} --read 0xA:*:a --read 0xA:a"
    );
    let eve = Person::new(&node, &grant).await;
    eve.install("eve", "probe", json!({ "reads": ["0xS:0x001:open"] })).await;
    let raw = json!({ "wasm": { "raw": { "contract_addr": address, "key": "Ymlk" } } }).to_string();
    let get = steps(json!([["get", "bid"]]));
    for (step, for_ada) in [
        (json!(["state", "0x001:shut"]), "blü"),
        (json!(["query", "a", get]), "secret"),
        (json!(["send", address, get]), ""),
        (json!(["chain", raw]), r#"{"ok":{"ok":"c2VjcmV0"}}"#),
    ] {
        assert_eq!(ada.does("0xAW:b", json!([step])).await, for_ada);
        has(&eve.does("0xAW:eve:do", json!([step])).await, "403 ");
        // A declaration grants the caller nothing. Raw storage access depends only on the owners.
        if step[0] != "chain" {
            has(
                &eve.does("0xAW:b:do", json!([step])).await,
                "403 the caller also needs permission for",
            );
        }
    }
    for target in [&*format!("0xA:{address}"), "0xA:~1:a", "0xA:a"] {
        assert_eq!(
            eve.says(target, &get).await,
            "403 the caller also needs permission for 0xA:a:do"
        );
    }
    let copied = eve.send("0xAW:eve:do", steps(json!([["copy", "0x001:open"]]))).await;
    has(&executed_again(&node, &copied), "0: ");
    // [CON-14]
    assert_eq!(ada.does("0xA:a", json!([["state", "0x001:never"]])).await, "none");
    assert!(node.cmtpd(&["erase", "--redact", "--of", "0xS:0x001:shut", "--yes"]).status.success());
    has(&ada.does("0xA:a", json!([["state", "0x001:shut"]])).await, "410 ");
}

#[tokio::test]
async fn the_sdk_distinguishes_json_types() {
    let node = start("");
    let (ada, _) = probes(&node).await;
    for (getter, json, expected) in [
        ("text", r#""null""#, "null"),
        ("text", "-1.50e3", "-1.50e3"),
        ("text", "null", "400 expected a string or a number, found null"),
        ("text", "true", "400 expected a string or a number, found true"),
        ("text", "[1]", "400 expected a string or a number, found an array"),
        ("text", "{}", "400 expected a string or a number, found an object"),
        ("text", "nul", "400 not JSON: no value at 0"),
        ("text", "", "400 not JSON: no value at 0"),
        ("is-null", "null", "true"),
        ("is-null", r#""null""#, "false"),
        ("is-true", "true", "true"),
        ("is-true", "false", "false"),
        ("is-true", r#""true""#, "400 expected true or false, found a string"),
    ] {
        assert_eq!(ada.does("0xA:a", json!([[getter, json]])).await, expected, "{getter} {json}");
    }
}

#[tokio::test]
async fn signatures_of_another_library_are_checked() {
    let node = start("");
    let (ada, _) = probes(&node).await;
    let hex = |bytes: &[u8]| HEXLOWER.encode(bytes);
    let says = async |step: [&str; 4]| ada.does("0xA:a", json!([step])).await;
    let pair = Ed25519KeyPair::generate().unwrap();
    let (signature, key) = (hex(pair.sign(b"\x01").as_ref()), hex(pair.public_key().as_ref()));
    let two = format!("{signature}00000040").repeat(2);
    for (message, verdict) in [("01", "0"), ("02", "1")] {
        assert_eq!(says(["ed25519", message, &signature, &key]).await, verdict);
        let messages = format!("{message}000000010100000001");
        assert_eq!(says(["batch", &messages, &two, &format!("{key}00000020")]).await, verdict);
    }
    let curves = [
        ("k1", &signature::ECDSA_P256K1_SHA256_FIXED_SIGNING),
        ("r1", &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
    ];
    // Half of the signatures have a high `s` value.
    for (curve, algorithm) in curves.repeat(6) {
        let pair = EcdsaKeyPair::generate(algorithm).unwrap();
        let signature =
            hex(pair.sign(&aws_lc_rs::rand::SystemRandom::new(), b"yes").unwrap().as_ref());
        let (key, yes) = (hex(pair.public_key().as_ref()), Digest::of(b"yes").to_string());
        for (hash, verdict) in [(&*yes, "0"), (&Digest::of(b"no").to_string(), "1"), ("00", "3")] {
            assert_eq!(says([curve, hash, &signature, &key]).await, verdict);
        }
        let recovered =
            async |parity| says([&format!("{curve}-key"), &yes, &signature, parity]).await == key;
        assert_ne!(recovered("0").await, recovered("1").await);
    }
}
