//! The data that each node derives from a forwarded message, and its erasure.

use std::fs;

use cmtp_client::{Answer, Beginning, Change, Channel, Events, Request, State, Status, Watched};
use cmtp_codec::{Digest, Field, Fqmn};
use cmtp_tests::cluster::succeeds;
use cmtp_tests::mesh::{FORWARDABLE, Flow, Mesh, PERMIT_ALL, channel, write_peer};
use cmtp_tests::modules::module;
use cmtp_tests::{Home, Node, root, until};
use data_encoding::{BASE64, HEXLOWER};
use serde_json::{Value, json};

fn request(target: &str) -> Request {
    Request::new(Fqmn::parse(target).unwrap())
}

/// Returns the status of a response, and its body if it is a success.
fn said(answer: &Answer) -> String {
    let body = answer.body().filter(|_| answer.is_success()).unwrap_or_default();
    format!("{} {}", answer.status().0, String::from_utf8_lossy(&body)).trim_end().to_owned()
}

async fn call(channel: &Channel, request: Request) -> String {
    said(&channel.call(request).await.unwrap())
}

fn batch(target: &str, items: &Value) -> Request {
    request(target).field(Field::new("verb", "batch").unwrap()).body(items.to_string())
}

/// Returns a channel on which the shop forwards every request to the bank.
fn to_bank(mesh: &Mesh) -> Channel {
    mesh.channel.forwarding_to(mesh.bank.did.parse().unwrap())
}

/// Installs a contract as a caller of the bank itself.
async fn install(mesh: &Mesh, name: &str, module: Vec<u8>) {
    let bank = &channel(&mesh.bank, &mesh.identity);
    let settings = json!({ "code": Digest::of(&module).to_string() }).to_string();
    // The compiler runs at low priority, and can outlast a request on a busy machine.
    let deploy = || request("0xAW:code:deploy").body(module.clone());
    until("the module is deployed", async || call(bank, deploy()).await != "504").await;
    let made = call(bank, request(&format!("0xAW:code:instantiate:{name}")).body(settings)).await;
    assert!(made.starts_with("200"), "{made}");
}

fn greeter() -> Vec<u8> {
    fs::read(root().join("cmtp-server/demo/greeter.wasm")).unwrap()
}

/// Restarts both nodes without their indexes, and waits for their link.
async fn rebuild(mesh: &mut Mesh) {
    for node in [&mut mesh.shop, &mut mesh.bank] {
        node.stop();
        succeeds(node, &["journal", "check"]);
        node.read_by_peer();
        fs::remove_file(node.data().join("index")).unwrap();
    }
    mesh.bank.restart();
    mesh.shop.restart();
    mesh.until_status("0xS:echo", Status::OK).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_writes_stand_once_after_a_rebuild() {
    // [MSH-15] [MSH-16]
    let mut mesh = Mesh::start().await;
    let (bank, put) = (to_bank(&mesh), |key: &str, version| {
        Some(Watched::Put { key: format!("0x001:{key}"), version })
    });
    let state = State::new(bank.clone());
    assert_eq!(state.write("0x001:color", Change::put("blue")).await.unwrap(), 1);
    let mut watch = state.watch("0x001").await.unwrap();
    assert_eq!(watch.next().await.unwrap(), put("color", 1));
    assert_eq!(watch.next().await.unwrap(), Some(Watched::CaughtUp));
    let changes = [("color", Change::put("green")), ("size", Change::put("9"))];
    state.write_all("0x001", changes).await.unwrap();
    assert_eq!(watch.next().await.unwrap(), put("color", 2));
    assert_eq!(watch.next().await.unwrap(), put("size", 1));
    drop(watch);
    assert_eq!(call(&bank, request("0xEW:orders").body("first")).await, "201");
    let registered = call(&bank, request("0xRW:register:paint.mcom:0xS:0x001:color")).await;
    assert!(registered.starts_with("201"), "{registered}");
    install(&mesh, "greeter", greeter()).await;
    assert_eq!(call(&bank, request(r#"0xAW:greeter:greet:["Ada"]"#)).await, "200 Hello, Ada!");

    let reads = [
        ("0xS:0x001:color", "200 green"),
        ("0xS:0x001:size", "200 9"),
        ("0xR:paint.mcom", "200 green"),
        ("0xA:greeter:count", "200 1"),
    ];
    for is_rebuilt in [false, true] {
        if is_rebuilt {
            rebuild(&mut mesh).await;
        }
        for (target, expected) in reads {
            assert_eq!(call(&bank, request(target)).await, expected, "{target}");
            assert_eq!(call(&mesh.channel, request(target)).await, "404", "{target} at the shop");
        }
    }

    // The caches are empty now, so these come from the bank's journal.
    assert_eq!(state.get_version("0x001:color", 1).await.unwrap().unwrap().data, "blue");
    assert_eq!(state.write("0x001:color", Change::put("red")).await.unwrap(), 3);
    assert_eq!(call(&bank, request("0xEW:orders").body("second")).await, "201");
    let follow = |channel: &Channel, target| {
        Events::new(channel.clone(), Fqmn::parse(target).unwrap(), Beginning::Event(1))
    };
    let mut orders = follow(&bank, "0xE:orders");
    for expected in [(1, "first"), (2, "second")] {
        let event = orders.next().await.unwrap().unwrap();
        assert_eq!((event.sequence(), event.data()), (expected.0, expected.1.into()));
        assert_eq!(event.json()["from"], mesh.identity.did().to_string());
    }
    let name = follow(&bank, "0xE:0xR:paint.mcom").next().await.unwrap().unwrap();
    assert_eq!(name.json()["target"], "0xS:0x001:color");

    // The shop's own channel and change feed begin with its own writes.
    assert_eq!(call(&mesh.channel, request("0xEW:orders").body("own")).await, "201");
    assert_eq!(call(&mesh.channel, request("0xSW:0x001:own").body("x")).await, "201");
    let event = follow(&mesh.channel, "0xE:orders").next().await.unwrap().unwrap();
    assert_eq!((event.sequence(), event.data()), (1, "own".into()));
    let change = follow(&mesh.channel, "0xE:0xS:0x001").next().await.unwrap().unwrap();
    assert_eq!(change.json()["changed"], "0xS:0x001:own");
}

/// Returns a contract that has the greeter greet whenever it is executed.
fn proxy() -> Vec<u8> {
    let execute =
        json!({ "contract_addr": "greeter", "msg": BASE64.encode(br#"{"greet":["Ada"]}"#) });
    let message =
        json!({ "id": 1, "reply_on": "never", "msg": { "wasm": { "execute": execute } } });
    let response = json!({ "ok": { "messages": [message] } }).to_string();
    let point =
        format!("(call $at (i32.const 16) (i32.const 1024) (i32.const {}))", response.len());
    module(&format!("(data (i32.const 1024) {response:?})"), &format!("(drop {point})"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_or_a_contract_stays_within_the_scope_of_the_peer() {
    // [MSH-11]
    let mesh = Mesh::start().await;
    let (bank, direct) = (to_bank(&mesh), channel(&mesh.bank, &mesh.identity));
    install(&mesh, "greeter", greeter()).await;
    install(&mesh, "proxy", proxy()).await;
    // [CON-1] `0xA:**` does not include deploying, for a peer either.
    assert_eq!(call(&bank, request("0xAW:code:deploy").body(proxy())).await, "403");
    let both = || {
        let items = json!([{ "key": "open", "value": "x" }, { "key": "secret", "value": "x" }]);
        batch("0xSW:0x001", &items)
    };
    assert!(call(&bank, both()).await.starts_with("200"));
    assert_eq!(call(&bank, request("0xAW:proxy:run")).await, "200");

    let scope = r#"["0xS:0x001", "0xS:0x001:open", "0xA:proxy:*"]"#;
    mesh.grant_shop(&format!("read = {scope}\nwrite = {scope}"), PERMIT_ALL);
    mesh.until_status("0xS:0x001:secret", Status::FORBIDDEN).await;
    for (request, beyond) in
        [(both(), "0x001:secret"), (request("0xAW:proxy:run"), "greeter:greet")]
    {
        let answer = bank.call(request).await.unwrap();
        assert_eq!(answer.status(), Status::FORBIDDEN);
        assert!(answer.detail().unwrap().contains(beyond), "{:?}", answer.detail());
    }
    let listed = State::new(bank).list("0x001").await.unwrap();
    let listed: Vec<_> = listed.iter().map(|row| (row.target.as_str(), row.version)).collect();
    assert_eq!(listed, [("0xS:0x001:open", 1)]);
    assert_eq!(call(&direct, request("0xA:greeter:count")).await, "200 1");
}

/// Returns the plan of `cmtpd erase --of`.
fn plan(node: &Node, of: &str) -> Value {
    let arguments = ["erase", "--redact", "--of", of, "--dry-run", "--json"];
    serde_json::from_str(&succeeds(node, &arguments)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erasure_stops_at_the_border_and_names_the_peer() {
    // [ERA-10] [ERA-11]
    let mut mesh = Mesh::start().await;
    let (bank, key) = (to_bank(&mesh), "0xS:0x001:ada");
    let write = batch("0xSW:0x001", &json!([{ "key": "ada", "value": "the bank's" }]));
    let write = bank.prepare(write).await.unwrap();
    assert!(bank.send(&write).await.unwrap().is_success());
    assert_eq!(call(&mesh.channel, request("0xSW:0x001:ada").body("the shop's")).await, "201");
    let id = HEXLOWER.encode(&write.message_id());

    // The shop's own key and the bank's key of the same name have nothing in common.
    let own = plan(&mesh.shop, key);
    assert_eq!(own["messages"].as_array().unwrap().len(), 1, "{own}");
    assert_eq!(own["messages"][0]["target"], key);
    assert_eq!(plan(&mesh.shop, &mesh.target(key))["values"], json!([]));
    let erased = succeeds(&mesh.shop, &["erase", "--redact", "--of", &mesh.target(key), "--yes"]);
    let advice = format!("the peer bank ({}) has its own copy", mesh.bank.did);
    assert!(erased.contains(&advice) && erased.contains(&format!("message ID {id}")), "{erased}");
    assert_eq!(bank.send(&write).await.unwrap().status(), Status::ERASED);

    assert_eq!(plan(&mesh.bank, key)["values"], json!([{ "target": key, "other": false }]));
    assert_eq!(call(&bank, request(key)).await, "200 the bank's");
    let erased = succeeds(&mesh.bank, &["erase", "--forget", &id, "--yes", "--json"]);
    let erased: Value = serde_json::from_str(&erased).unwrap();
    assert_eq!([&erased["peer"], &erased["message_id"]], [&mesh.shop.did, &id]);
    assert_eq!(call(&bank, request(key)).await, "410");
    rebuild(&mut mesh).await;
    assert_eq!(call(&bank, request(key)).await, "410");
    assert_eq!(call(&mesh.channel, request(key)).await, "200 the shop's");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_rejection_still_claims_its_id() {
    // [ERA-5] [MSH-23]
    let mut mesh = Mesh::start().await;
    mesh.grant_shop("read = [\"0xS:echo\"]", PERMIT_ALL);
    mesh.until_status("0xS:0x001:late", Status::FORBIDDEN).await;
    let write = mesh.channel.prepare(mesh.request("0xSW:0x001:late").body("x")).await.unwrap();
    let id = HEXLOWER.encode(&write.message_id());

    // The bank rejects the write, and the shop crashes before it learns that.
    mesh.relay.set(Flow::ToServer);
    let is_rejected =
        async || cmtp_tests::load::entries(&mesh.bank).iter().any(|it| it["message_id"] == id);
    tokio::select! {
        answer = mesh.channel.send_once(&write) => panic!("{answer:?}"),
        () = until("the bank has rejected the write", is_rejected) => {}
    }
    mesh.shop.kill();
    succeeds(&mesh.bank, &["erase", "--forget", &id, "--yes"]);
    mesh.bank.kill();
    mesh.grant_shop(&format!("read = {FORWARDABLE}\nwrite = {FORWARDABLE}"), PERMIT_ALL);
    fs::remove_file(mesh.bank.data().join("index")).unwrap();
    mesh.bank.restart();
    mesh.relay.set(Flow::Open);
    mesh.shop.restart();

    let answer = mesh.channel.send(&write).await.unwrap();
    assert!(answer.is_outcome_unknown(), "{}", said(&answer));
    assert_eq!(said(&mesh.send(mesh.request("0xS:0x001:late")).await), "404");
}

#[tokio::test]
async fn a_backup_has_the_peers() {
    let (node, other) = (Node::start(""), Home::new());
    // A backup must not mistake this directory for that of a journal.
    write_peer(node.data(), "journal", &other.did, "", PERMIT_ALL);
    let is_noted = async || cmtp_tests::load::entries(&node).iter().any(|it| it["type"] == "peers");
    until("the peer is journalled", is_noted).await;

    fs::create_dir_all(node.data().join("peer-logs")).unwrap();
    fs::write(node.data().join("peer-logs/state"), "").unwrap();
    let backup = other.file("backup");
    succeeds(&node, &["backup", backup.to_str().unwrap()]);
    for file in ["peers/journal/peer.toml", "peers/journal/access.cedar", "peer-logs/state"] {
        assert!(backup.join(file).exists(), "{file}");
    }
}
