//! Secret headers pass, and are stored nowhere.

use std::fs;
use std::path::Path;
use std::process::Command;

use bytes::BytesMut;
use cmtp_codec::http::Secrets;
use cmtp_codec::{Field, Frame, SigningKey};
use cmtp_spec::CloseCode;
use cmtp_tests::ACCESS_LOG;
use cmtp_tests::Home;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::load::decrypted_messages;
use cmtp_tests::wire::{Forge, Wire, salt, signed};

use super::client::Call;
use super::scene::{SHOP, Scene};
use super::upstream::HOLD;

/// The start of every secret value.
const SECRET: &str = "a-credential-that-nobody-may-store";
/// The value of an ordinary header. Finding it shows that a search works.
const TENANT: &str = "a-tenant-that-the-evidence-must-have";
const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

fn has(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}

fn any_file_has(directory: &Path, text: &str) -> bool {
    let mut grep = Command::new("grep");
    grep.args(["--recursive", "--fixed-strings", "--files-with-matches", text]).arg(directory);
    !grep.output().unwrap().stdout.is_empty()
}

/// Returns the exchanges with these ids as the page of `--open` gets them.
fn from_page(door: &ApiDoor, ids: &[String]) -> Vec<Vec<u8>> {
    let link = door.output_after("for one browser: http://");
    let (address, code) = link.split_once("/#").unwrap();
    let access = Call::new("POST /access").body(code).try_to(address).unwrap().text();
    let get = |id| {
        let call = Call::new(&format!("GET /calls/{id}"));
        call.header("authorization", &format!("Bearer {access}")).try_to(address).unwrap().body
    };
    ids.iter().map(get).collect()
}

#[tokio::test]
async fn secret_headers_arrive_and_are_stored_nowhere() {
    // [HTP-12] [HTP-13] [FRM-22] [STO-2]
    let wrapper = [&["env", "RUST_LOG=trace"][..], &ACCESS_LOG].concat();
    let config = format!("{SHOP}secrets = [\"X-Pin\"]\n");
    let mut scene = Scene::wrapped(&config, &wrapper);
    let token = scene.node.grant(&scene.home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    let mut command = scene.door_command("shop");
    command.args(["--token", &token, "--write", "0xS:shop:**", "--open"]);
    // Without a path, no browser is opened.
    let mut door = ApiDoor::spawn(command.env("PATH", "/nonexistent").env("RUST_LOG", "trace"));

    let names = ["authorization", "cookie", "set-cookie", "set-cookie", "x-api-key", "x-pin"];
    let values = Vec::from_iter((0..names.len()).map(|number| format!("{SECRET}-{number}")));
    let mut headers = Vec::from_iter(names.into_iter().zip(values.iter().map(String::as_str)));
    headers.extend([("x-tenant", TENANT), ("traceparent", TRACE)]);
    let call = |line| Call::new(line).headers(&headers);
    let sent = call("GET /").0;
    let mut responses = Vec::new();
    for line in ["GET /a", "POST /a"] {
        for status in [200, 401] {
            responses
                .push(scene.exchange(&door, call(line), |it| it.respond(status, &headers, b"")));
        }
        let stream = call(line).header(HOLD, "1").send(&door.address).unwrap();
        let mut held = scene.upstream.held();
        held.begin_events(&headers);
        let stream = stream.response().unwrap();
        held.chunk("");
        responses.push(stream.finish().unwrap());
    }
    let requests = scene.upstream.take();
    assert_eq!(requests.len(), responses.len());
    for message in requests.iter().chain(&responses) {
        for (name, _) in &headers {
            assert_eq!(message.values(name), sent.values(name), "{message}");
        }
    }
    for response in &responses {
        let layers = scene.proof(&door, response.id()).await;
        let named = Vec::from_iter(layers.iter().filter_map(|it| it.literal("http-secrets")));
        assert_eq!(named, ["authorization,cookie,set-cookie,x-api-key,x-pin"; 2]);
    }
    // Error messages must not quote them either.
    responses.push(scene.rejects(&door, &call("GET /a").header("x-original-url", "/b"), 400));
    scene.rejects(&door, &call("GET /a").header("cookie", &SECRET.repeat(1000)), 431);

    let ids = Vec::from_iter(responses.iter().map(|it| it.id().to_owned()));
    let proofs = ids.iter().map(|id| fs::read(door.proof(id)).unwrap());
    for stored in proofs.chain(from_page(&door, &ids)) {
        assert!(has(&stored, TENANT) && !has(&stored, SECRET));
    }
    assert!(any_file_has(&scene.home.file(""), TENANT));
    assert!(!any_file_has(&scene.home.file(""), SECRET));
    assert!(door.stop().success());
    assert!(door.log().contains("431 GET /a"), "{}", door.log());
    door.assert_log_lacks(SECRET);

    scene.node.signal("TERM");
    scene.node.wait();
    assert!(scene.journal_has(TENANT) && !scene.journal_has(SECRET));
    let exported = decrypted_messages(&scene.node);
    assert!(exported.iter().filter(|it| has(it, TENANT)).count() >= ids.len());
    assert!(!exported.iter().any(|it| has(it, SECRET)));
    assert!(!any_file_has(scene.node.data(), SECRET));
    let log = scene.node.log();
    assert_eq!(log.lines().filter(|it| it.contains(TRACE)).count(), ids.len(), "{log}");
    scene.node.assert_log_lacks(SECRET);
}

#[tokio::test]
async fn the_node_rejects_secrets_that_hide_anything_else() {
    // [HTP-4] [HTP-12] [FRM-22]
    let scene = Scene::new(&format!("{SHOP}secrets = [\"x-pin\"]\n"));
    let (wire, key) = (Wire::connect(&scene.node).await, SigningKey::from_seed(&[7; 32]).unwrap());
    let token = Forge::new(&scene.node, key.public()).token();
    // `before` and `after` are the numbers of SECRETS frames around the origin.
    let send = async |target, named: Option<&str>, names: &[&str], (before, after)| {
        let mut origin = wire.origin(&key, target);
        if let Some(named) = named {
            let field = Field::new("http-secrets", named.to_owned()).unwrap();
            origin = origin.with_private(salt(), field);
        }
        let (origin, mut secrets) = (signed(origin, &key), Secrets::default());
        names.iter().for_each(|name| secrets.push(name, SECRET).unwrap());
        let (frame, mut bytes) = (Frame::Secrets(secrets), BytesMut::new());
        wire.auth(&token, &key).encode(&mut bytes);
        (0..before).for_each(|_: usize| frame.encode(&mut bytes));
        origin.encode(&mut bytes);
        (0..after).for_each(|_: usize| frame.encode(&mut bytes));
        wire.exchange_bytes(&bytes, &origin).await
    };
    for (target, named, names, status) in [
        ("0xS:shop", Some("cookie,x-pin"), &["x-pin", "cookie"][..], 200),
        ("0xS:shop", Some(""), &[], 200),
        ("0xS:shop", Some("x-tenant"), &["x-tenant"], 400),
        ("0xS:shop", Some("idempotency-key"), &["idempotency-key"], 400),
        ("0xS:shop", None, &["cookie"], 400),
        ("0xS:shop", Some("cookie"), &[], 400),
        ("0xS:shop", Some("cookie"), &["cookie", "x-pin"], 400),
        ("0xS:shop", Some("cookie,x-pin"), &["cookie"], 400),
        ("0xS:shop", Some("x-pin,cookie"), &["x-pin", "cookie"], 400),
        ("0xS:echo", Some("cookie"), &["cookie"], 400),
    ] {
        let answer = send(target, named, names, (0, names.len().min(1))).await.answer();
        assert_eq!(answer.status().0, status, "{named:?} {names:?}: {:?}", answer.last());
        let arrived = scene.upstream.take();
        assert_eq!(arrived.len(), usize::from(status == 200));
        assert!(arrived.iter().all(|it| names.iter().all(|name| it.header(name) == SECRET)));
    }
    for frames in [(1, 0), (0, 2)] {
        let ending = send("0xS:shop", Some("cookie"), &["cookie"], frames).await;
        assert_eq!((ending.reset(), scene.upstream.take().len()), (CloseCode::UNEXPECTED, 0));
    }
    assert!(scene.journal_has("x-pin,cookie") && !scene.journal_has(SECRET));
}

#[test]
fn the_credentials_of_a_route_replace_those_of_the_caller() {
    // [HTP-7]
    let files = Home::empty();
    let file = files.file("credential");
    fs::write(&file, SECRET).unwrap();
    let send = format!("sign = true\nsend = {{ authorization = {{ file = {file:?} }} }}\n");
    let scene = Scene::new(&format!("{SHOP}{send}"));
    let door = scene.door(&[]);
    let headers = [("authorization", "a"), ("authorization", "b"), ("x-tenant", TENANT)];
    for headers in [&headers[..], &headers[2..]] {
        let arrived = scene.passes(&door, &Call::new("POST /a").headers(headers));
        assert_eq!(arrived.header("authorization"), SECRET);
        let covered = arrived.header("signature-input");
        assert!(
            covered.contains("\"x-tenant\"") && !covered.contains("authorization"),
            "{covered}"
        );
    }
    assert!(any_file_has(&door.proofs, TENANT) && !any_file_has(&door.proofs, SECRET));
    assert!(scene.journal_has(TENANT) && !scene.journal_has(SECRET));
}
