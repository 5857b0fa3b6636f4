//! Results that a node rejects, servers that fail `cmtpd issuer check`, and servers that a client avoids.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;

use aws_lc_rs::hmac;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use cmtp_tests::login::Login;
use cmtp_tests::network::Network;
use cmtp_tests::{Home, Node, OutputExt, binary, stdout_of};
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

use super::LEVEL;
use super::server::{CARD, Server, claims_of, sign, start_node, unsigned};

fn issuer_check(server: &Server, config: &str) -> Command {
    fs::write(server.file("node.toml"), config).unwrap();
    let mut command = Command::new(binary("cmtpd"));
    command.args(["issuer", "check", "yivi", "--config"]).arg(server.file("node.toml"));
    command
}

#[test]
fn each_bad_result_is_rejected_by_name() {
    // [ISS-21] [ISS-22]
    let server = Server::start();
    let (node, home, other) = (start_node(&server.table(LEVEL)), Home::new(), Home::new());
    server.issue("holder", "s1234567", "PhD");
    let login = server.log_in("holder", &home, &node, &[]);
    let code = login.stderr.lines().find_map(|line| line.strip_prefix("Code: ")).unwrap();
    let result = server.result(&server.last_token());
    let (claims, file) = (claims_of(&result), server.file("result.jwt"));
    let config = format!("data = {:?}\n{}", node.data(), server.table(LEVEL));
    let check_with = |config: &str, result: &str| {
        fs::write(&file, result).unwrap();
        let mut command = issuer_check(&server, config);
        let output = command
            .args(["--json", "--persona", &home.did, "--code", code, "--token"])
            .arg(&file)
            .output()
            .unwrap();
        let report = output.json();
        assert_eq!(output.status.success(), report["good"] == true);
        report["refusal"]["word"]
            .as_str()
            .unwrap_or("valid")
            .trim_start_matches("outside-")
            .to_owned()
    };
    let check = |result: &str| check_with(&config, result);
    let changed = |pointer: &str, value: Value| {
        let mut claims = claims.clone();
        *claims.pointer_mut(pointer).unwrap() = value;
        check(&server.sign(&claims))
    };
    assert_eq!(
        (check(&result), check(&server.sign(&claims))),
        ("valid".to_owned(), "valid".to_owned())
    );

    // The real wallet signs each of these.
    let (text, level) = (claims["signature"]["message"].as_str().unwrap(), format!("{CARD}.level"));
    let signing = |text: &str, id: &str| json!({ "message": text, "disclose": [[[id]]] });
    for (kind, request, expected) in [
        (
            "signature",
            signing(&text.replace(code, &["0000"; 8].join(" ")), &level),
            "irma-connection",
        ),
        ("signature", signing(&text.replace(&home.did, &other.did), &level), "irma-persona"),
        ("signature", signing(&text.replace(&node.did, &other.did), &level), "irma-node"),
        ("signature", signing(&format!("{text}\n"), &level), "irma-connection"),
        ("signature", signing("I owe you", &level), "irma-text"),
        ("signature", signing(text, &format!("{CARD}.university")), "irma-attribute"),
        ("disclosure", json!({ "disclose": [[[level]]] }), "irma-kind"),
    ] {
        assert_eq!(check(&server.result(&server.complete("holder", kind, request))), expected);
    }
    let unscanned = server.session("signature", signing(text, &level));
    assert_eq!(check(&server.result(unscanned["token"].as_str().unwrap())), "irma-status");

    // These are the real result, changed and signed again with the server's key.
    for status in ["INITIALIZED", "PAIRING", "CONNECTED", "CANCELLED", "TIMEOUT"] {
        assert_eq!(changed("/status", json!(status)), "irma-status");
    }
    for status in
        ["INVALID", "INVALID_TIMESTAMP", "UNMATCHED_REQUEST", "MISSING_ATTRIBUTES", "EXPIRED"]
    {
        assert_eq!(changed("/proofStatus", json!(status)), "irma-proof");
    }
    let attribute = &claims["disclosed"][0][0];
    for (pointer, value) in [
        ("/disclosed", json!([])),
        ("/signature/indices/0", json!([{ "cred": 0, "attr": 2 }, { "cred": 1, "attr": 5 }])),
        ("/disclosed", json!([[attribute], [attribute]])),
        ("/disclosed/0/0/status", json!("NULL")),
        ("/disclosed/0/0/status", json!("EXTRA")),
        ("/disclosed/0/0/rawvalue", json!(null)),
        ("/disclosed/0/0/rawvalue", json!("a\nb")),
    ] {
        assert_eq!(changed(pointer, value), "irma-attribute", "{pointer}");
    }
    let revocable = config.replace("irrevocable", "#");
    let mut proved = claims.clone();
    assert_eq!(check_with(&revocable, &result), "irma-attribute");
    proved["disclosed"][0][0]["notrevoked"] = json!(true);
    assert_eq!(check_with(&revocable, &server.sign(&proved)), "valid");
    proved["disclosed"][0][0]["notrevokedbefore"] = json!(1);
    assert_eq!(check_with(&revocable, &server.sign(&proved)), "irma-attribute");
    assert_eq!(changed("/exp", json!(claims["iat"].as_u64().unwrap() - 120)), "expired");
    assert_eq!(changed("/iss", json!("other")), "issuer");
    assert_eq!(check(&sign(&KeyPair::generate(KeySize::Rsa2048).unwrap(), &claims)), "signature");
    let (signed, public) = (unsigned("HS256", &claims), fs::read(server.file("irma.pem")).unwrap());
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &public), signed.as_bytes());
    assert_eq!(check(&format!("{signed}.{}", BASE64URL_NOPAD.encode(tag.as_ref()))), "algorithm");
    assert_eq!(check(&format!("{result}\n{result}")), "repeated");

    // The node itself rejects the valid result on any other connection.
    fs::write(&file, &result).unwrap();
    let replayed = Login::start(&home, &node, &["--outside", file.to_str().unwrap()]).finish();
    assert!(replayed.code == Some(1) && replayed.stderr.contains("401"), "{replayed:?}");
    node.await_log("signed for another connection");
}

#[test]
fn issuer_check_tests_the_server() {
    let error = |server: &Server| {
        let output = issuer_check(server, &server.table("")).output().unwrap();
        output.exited(1).err()
    };
    let server = Server::start();
    assert!(
        stdout_of(&mut issuer_check(&server, &server.table(LEVEL))).contains("rejects unsigned")
    );
    let other = issuer_check(&server, &server.table("").replace("iss = \"irma.", "iss = \"wrong."))
        .output()
        .unwrap();
    assert!(other.err().contains("must be its jwt_issuer"), "{other:?}");
    let revocable = server.table("").replace("irrevocable", "#");
    let rejection = issuer_check(&server, &revocable).output().unwrap().exited(1).err();
    assert!(rejection.contains("revocation not enabled in scheme"), "{rejection}");
    fs::write(server.file("irma-request.key"), "A".repeat(43)).unwrap();
    assert!(error(&server).contains("rejects the node's request"));
    let open = Server::start_with(|config| {
        (config["no_auth"], config["sign_perms"], config["requestors"]) =
            (json!(true), json!(["*"]), json!({}));
    });
    assert!(error(&open).contains("accepts unsigned requests"));
    fs::copy(server.file("irma.pem"), open.file("irma.pem")).unwrap();
    assert!(error(&open).contains("is not the key"));
    fs::copy(open.file("irma.key"), open.file("irma.pem")).unwrap();
    assert!(error(&open).contains("expected an RSA public key"));
}

fn assert_fails(node: &Node, code: i32, expected: &str) {
    let failed = Login::start(&Home::new(), node, &["--show", "yivi", "--qr-text"]).finish();
    assert!(failed.code == Some(code) && failed.stderr.contains(expected), "{failed:?}");
    assert!(!failed.stderr.contains("Scan this code"), "{failed:?}");
}

#[test]
fn the_client_rejects_another_origin_and_a_redirect() {
    // [ISS-18] [ISS-20]
    let server = Server::start_with(|config| config["url"] = json!("http://127.0.0.2:1"));
    assert_fails(&Node::start(&server.table("")), 4, "sends the wallet to http://127.0.0.2:1/");

    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let config =
        server.table("").replace(&server.address, &proxy.local_addr().unwrap().to_string());
    let location = format!("http://{}/session", server.address);
    std::thread::spawn(move || {
        let (mut stream, _) = proxy.accept().unwrap();
        let mut lines = BufReader::new(stream.try_clone().unwrap()).lines().map_while(Result::ok);
        lines.find(String::is_empty);
        write!(
            stream,
            "HTTP/1.1 307 Temporary Redirect\r\nlocation: {location}\r\ncontent-length: 0\r\n\r\n"
        )
        .unwrap();
        lines.for_each(drop);
    });
    assert_fails(&Node::start(&config), 3, "redirect");
}

#[test]
fn the_client_rejects_plain_http_from_a_remote_node() {
    // [ISS-18]
    let Some(_network) = Network::enter() else { return };
    stdout_of(Command::new("ip").args(["address", "add", "192.0.2.1/32", "dev", "lo"]));
    let (server, data) = (Server::start(), tempfile::tempdir().unwrap());
    let node = Node::start_at(data.path(), &server.table(""), "192.0.2.1:0", Vec::new());
    assert_fails(&node, 3, "is not a plain HTTPS URL");
}
