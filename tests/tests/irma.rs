//! Login with IRMA, against irmago's own server and wallet.

mod privacy;
mod rejections;
mod server;

use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use cmtp_codec::SigningKey;
use cmtp_codec::session::{Call, Hello, Message, Random, Transcript};
use cmtp_spec::binding;
use cmtp_tests::cluster::write_policies;
use cmtp_tests::login::Login;
use cmtp_tests::session::{Persona, Said, fresh_address};
use cmtp_tests::wire::{Wire, now};
use cmtp_tests::{Home, Node, OutputExt, python, root, stdout_of, witness};
use serde_json::{Value, json};

use self::server::{CARD, Server, program, qr_content, start_node};
use crate::readme::run_other_blocks;

const LEVEL: &str = "attributes = { level = \"irma-demo.RU.studentCard.level\" }\n";

fn report(home: &Home, node: &Node) -> String {
    let output = home.cmtp(["call", &node.url("0xSW:0x001:report"), "--data", "hi"]);
    if output.status.success() { "allowed".to_owned() } else { output.err() }
}

#[test]
fn a_card_supplies_a_group_and_a_wallet_without_it_gets_403() {
    // [ISS-20] [ISS-22] [ISS-23]
    let server = Server::start();
    let (node, holder, other) = (start_node(&server.table(LEVEL)), Home::new(), Home::new());
    server.issue("holder", "s1234567", "PhD");
    let login = server.log_in("holder", &holder, &node, &[]);
    assert_eq!(login.session["groups"], json!(["yivi/students"]), "{login:?}");
    assert_eq!(login.session["attributes"], json!({ "level": "PhD" }));
    assert!(login.session["ends"].as_u64().unwrap() <= now() / 1_000_000 + 86_400);
    assert_eq!(report(&holder, &node), "allowed");

    let failed = server.log_in("empty", &other, &node, &[]);
    assert!(failed.code == Some(1) && failed.stderr.contains("lacks the credential"), "{failed:?}");
    assert_eq!(Login::start(&other, &node, &[]).finish().session["groups"], json!([]));
    assert!(report(&other, &node).contains("403"));
}

#[test]
fn providers_can_share_a_server_and_require_a_value() {
    // [ISS-22]
    let server = Server::start();
    let table = |name: &str, level: &str| {
        let table = server.table("").replace("\"yivi\"", &format!("\"{name}\""));
        table.replace(&format!("= \"{CARD}\""), &format!("= \"{CARD}.level={level}\""))
    };
    let (node, home) =
        (start_node(&(table("masters", "MSc") + &table("yivi", "PhD"))), Home::new());
    server.issue("phd", "1", "PhD");
    server.issue("msc", "2", "MSc");
    assert_eq!(server.log_in("msc", &home, &node, &[]).code, Some(1));
    let login = server.log_in("phd", &home, &node, &[]);
    assert_eq!(
        (&login.session["groups"], &login.session["attributes"]),
        (&json!(["yivi/students"]), &json!({}))
    );
}

#[test]
fn the_drawn_code_decodes_and_works_after_the_idle_timeout() {
    let server = Server::start();
    let (node, home) = (start_node(&server.table("")), Home::new());
    server.issue("holder", "s1234567", "PhD");
    let mut login = Login::start(&home, &node, &["--show", "yivi"]);
    let printed = login.printed("Code: ");
    let drawn: Vec<_> = printed.lines().filter(|line| line.starts_with('\x1b')).collect();
    fs::write(home.file("qr"), drawn.join("\n")).unwrap();
    let mut decode = Command::new("node");
    decode
        .arg(root().join("tests/tests/irma/decode_qr.mjs"))
        .stdin(File::open(home.file("qr")).unwrap());
    let content = stdout_of(&mut decode);
    assert_eq!(serde_json::from_str::<Value>(&content).unwrap()["irmaqr"], "signing");
    // `idle-timeout` is 30 seconds.
    std::thread::sleep(Duration::from_secs(45));
    assert!(server.scan("holder", content.trim()).status.success());
    assert_eq!(login.finish().session["groups"], json!(["yivi/students"]));
}

#[test]
fn ctrl_c_cancels_the_session() {
    let server = Server::start();
    let (node, home) = (start_node(&server.table("")), Home::new());
    let mut login = Login::start(&home, &node, &["--show", "yivi", "--qr-text"]);
    qr_content(&mut login);
    assert_eq!(login.interrupt(), Some(130));
    // The client waits only briefly for the server to confirm.
    let status = format!("/session/{}/status", server.last_token());
    witness::until("the session is cancelled", || {
        (server.get(&status).trim() == "\"CANCELLED\"").then_some(())
    });
}

#[tokio::test]
async fn hellos_do_not_reach_the_server_and_version_0_still_logs_in() {
    // [SES-23]
    let server = Server::start();
    // The server logs only some requests, so the node gets an address that notices any connection.
    let front = TcpListener::bind("127.0.0.1:0").unwrap();
    let config =
        server.table("").replace(&server.address, &front.local_addr().unwrap().to_string());
    let (node, key) = (Node::start(&config), SigningKey::from_seed(&[7; 32]).unwrap());
    let hello = Hello { versions: vec![0, 1, 2], persona: key.public(), nonce: Random([0; 32]) };
    // One address may send only a few at once.
    for _ in 0..50 {
        let wire = Wire::connect_from(fresh_address(), &node).await;
        let persona = Persona { wire: &wire, key: &key };
        for _ in 0..20 {
            let said = Said::new(binding::SESSION_HELLO, hello.to_bytes());
            let call =
                Call::from_bytes(&persona.heard(&said, Transcript::START).await.body).unwrap();
            assert!(call.version == 1 && call.asks[1].irma.is_some(), "{call:?}");
        }
        let call = Call::from_bytes(&persona.called().await.body).unwrap();
        assert_eq!((call.version, call.asks.len()), (0, 1));
        wire.close().await;
    }
    front.set_nonblocking(true).unwrap();
    assert_eq!(front.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    let (host, port) = node.address.split_once(':').unwrap();
    let arguments = [host, port, "0xS:time", "--pin", &node.did, "--seed", &"07".repeat(32)];
    let said = stdout_of(python().arg(root().join("tests/peer/session.py")).args(arguments));
    assert_eq!(serde_json::from_str::<Value>(&said).unwrap()["called"], 200);
}

#[test]
fn the_commands_of_the_guide_work() {
    run_other_blocks("irma.md");
}

#[test]
fn a_caller_verifies_the_operators_attestation() {
    let (server, mut node, caller) = (Server::start(), Node::start(""), Home::new());
    node.kill();
    write_policies(&node, "permit (principal, action, resource);");
    node.restart();
    server.issue("operator", "s1234567", "PhD");
    let message = format!("I run the CMTP node {}", node.did);
    let request = json!({ "message": message, "disclose": [[[format!("{CARD}.university")]]] });
    let token = server.complete("operator", "signature", request);
    let result: Value =
        serde_json::from_str(&server.get(&format!("/session/{token}/result"))).unwrap();
    Login::start(&caller, &node, &[]).finish();
    let verify = |signature: &Value, did: &str| {
        let put = ["call", &node.url("0xSW:0x001:operator"), "--data", &signature.to_string()];
        stdout_of(caller.command().args(put));
        let fetched = stdout_of(caller.command().args(["call", &node.url("0xS:0x001:operator")]));
        fs::write(caller.file("signature"), fetched).unwrap();
        let mut attestation = program("attestation");
        attestation
            .arg(server.file("schemes"))
            .arg(did)
            .stdin(File::open(caller.file("signature")).unwrap());
        let output = attestation.output().unwrap();
        output.status.success().then(|| output.out())
    };
    let mut signature = result["signature"].clone();
    assert!(verify(&signature, &node.did).unwrap().contains("university = \"Radboud\""));
    assert_eq!(verify(&signature, &caller.did), None);
    signature["message"] = json!(format!("I run the CMTP node {}", caller.did));
    assert_eq!(verify(&signature, &caller.did), None);
}
