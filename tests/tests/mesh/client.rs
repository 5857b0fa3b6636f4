//! The caller's side: `@peer/` in `cmtp` and its door, the typed clients, and saved files.

use std::fs;
use std::process::Command;

use cmtp_client::{Beginning, Change, Events, Fqmn, Home as ClientHome, State, Watched};
use cmtp_client::{KnownKeys, page};
use cmtp_codec::{Link, PublicKey, Unverified};
use cmtp_spec::Status;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::mesh::{Counter, Flow, Mesh, PERMIT_ALL, channel};
use cmtp_tests::{Home, OutputExt, assert_has, until};
use serde_json::{Value, json};

/// Runs `cmtp` as Ada, with the shop as her default node. Words are separated by spaces.
#[track_caller]
fn ada(mesh: &Mesh, line: &str, code: i32) -> String {
    let mut command = mesh.ada.command();
    command.env("CMTP_TOKEN", &mesh.token).env("CMTP_URL", mesh.shop.url(""));
    command
        .current_dir(mesh.ada.file(""))
        .args(line.split(' '))
        .output()
        .unwrap()
        .exited(code)
        .both()
}

async fn with_payments() -> (Mesh, Counter) {
    let counter = Counter::start();
    (Mesh::with_bank(&counter.routes("peers = true")).await, counter)
}

fn key(did: &str) -> PublicKey {
    did.parse().unwrap()
}

#[tokio::test]
async fn saved_payment_verifies_under_both_dids() {
    // [MSH-26] [MSH-27]
    let (mesh, counter) = with_payments().await;
    let (shop, bank) = (&mesh.shop.did, &mesh.bank.did);
    let url = mesh.shop.url("@bank/0xSW:pay");
    assert_has(&ada(&mesh, &format!("call {url} --data order-7 --save paid.cmtp"), 0), &["paid"]);
    assert_eq!(counter.count("order-7"), 1);

    let (stranger, file) = (Home::empty(), mesh.ada.file("paid.cmtp"));
    let verify = |options: &str, code| {
        let mut command = stranger.command();
        command.args(["verify", "--pin", shop]).arg(&file).args(options.split_whitespace());
        command.output().unwrap().exited(code).both()
    };
    let both = format!("--peer {bank}");
    let vouches = format!("peer: {bank} vouches for layers 3 to 6");
    let lines = [&vouches, "2 forward: signed by forwarder", "6 commit: vouched by peer"];
    assert_has(&verify(&both, 0), &lines);
    assert_has(&verify("", 0), &lines);
    assert_has(&verify(&format!("--peer {shop}"), 5), &["the request was for the peer"]);
    verify(&format!("{both} --asked @bank/0xSW:pay --data order-7"), 0);
    verify(&format!("--asked {} --data order-7", mesh.target("0xSW:pay")), 0);
    verify(&format!("{both} --asked 0xSW:pay --data order-7"), 4);
    verify(&format!("--asked @{shop}/0xSW:pay --data order-7"), 4);
    ada(&mesh, "verify paid.cmtp --asked @bank/0xSW:pay --data order-7", 0);

    let view: Value = serde_json::from_str(&verify("--json", 0)).unwrap();
    assert_eq!(view["forwarding"]["vouched_by_peer"], json!([3, 4, 5, 6]));
    assert_eq!(view["forwarding"]["seal"]["keys"]["root"], *bank);
    let tree = ada(&mesh, "inspect paid.cmtp", 0);
    assert_has(&tree, &[&format!("peer-keys        list 1 of {bank}"), "outcome 0xSW, mode wal"]);
    let stored = fs::read(&file).unwrap();
    let replay = Unverified::from_stored(stored.clone()).unwrap().verify(Some(&key(shop))).unwrap();
    assert_has(&page(&replay, None), &[&both, "The peer recorded the write"]);

    ada(&mesh, "disclose paid.cmtp -o shown.cmtp", 0);
    assert_has(&ada(&mesh, &format!("verify shown.cmtp {both}"), 0), &lines);

    // The salt of each layer is unique in the file, and part of the layer's hash.
    for (number, layer) in replay.message.links.iter().filter_map(Link::layer).enumerate() {
        let mut changed = stored.clone();
        let at = stored.windows(16).position(|it| it == layer.public_salt.0).unwrap();
        changed[at] ^= 1;
        fs::write(&file, changed).unwrap();
        assert_has(&verify(&both, 4), &[&format!("invalid: layer {number}: ")]);
    }
}

#[tokio::test]
async fn verify_needs_a_seal_that_the_peer_still_trusts() {
    // [RCP-17]
    let mesh = Mesh::start().await;
    let bank = &mesh.bank.did;
    ada(&mesh, "call @bank/0xS:echo --data hi --save echo.cmtp", 0);
    ada(&mesh, "call 0xS:echo --data hi --save local.cmtp", 0);
    ada(&mesh, &format!("call @{}/0xS:echo --save unsent.cmtp", mesh.ada.did), 1);
    let local = ada(&mesh, &format!("verify local.cmtp --peer {bank}"), 5);
    assert_has(&local, &["the request was not forwarded"]);
    assert_has(&ada(&mesh, "verify unsent.cmtp", 0), &["peer: no response from"]);
    ada(&mesh, &format!("verify unsent.cmtp --peer {}", mesh.ada.did), 5);

    mesh.bank.cmtpd(&["keys", "rotate", "--now"]).succeeded();
    let known = KnownKeys::in_home(&ClientHome::new(mesh.ada.file("")));
    let direct = channel(&mesh.bank, &mesh.identity);
    until("the bank sends its new keys", async || {
        let keys = direct.connect().await.map(|connection| connection.keys());
        keys.is_ok_and(|keys| keys.marks().next().is_some() && known.keep(&keys).is_ok())
    })
    .await;
    let revoked = ada(&mesh, &format!("verify echo.cmtp --peer {bank}"), 5);
    assert_has(&revoked, &["has revoked the key of its seal", "3 admit: vouched by node"]);
    assert!(!ada(&mesh, "verify echo.cmtp --json", 0).contains("vouched by peer"));
}

#[tokio::test]
async fn name_of_a_peer_is_pinned_on_first_use() {
    let mesh = Mesh::start().await;
    let (bank, other) = (&mesh.bank.did, &mesh.ada.did);
    assert_has(&ada(&mesh, "ls", 0), &["@bank/", bank]);
    let pinned = format!("pinned the peer bank as {bank}");
    assert_has(&ada(&mesh, "call @bank/0xS:echo", 0), &[&pinned, "known_peers"]);
    assert!(!ada(&mesh, "call @bank/0xS:echo", 0).contains("pinned"));
    assert_has(&ada(&mesh, "call @post/0xS:echo", 1), &["no peer post, only bank"]);

    // The node now has another key for the name than the one that Ada pinned.
    let file = mesh.ada.file("known_peers");
    fs::write(&file, format!("{} bank {other}\n", mesh.shop.did)).unwrap();
    assert_has(&ada(&mesh, "call @bank/0xS:echo", 1), &["403", "not sent to the peer", other]);
    assert_has(
        &ada(&mesh, "ls", 0),
        &[&format!("pinned as {other}, but the node now lists {bank}")],
    );
    fs::write(&file, "bank\n").unwrap();
    assert_has(&ada(&mesh, "call @bank/0xS:echo", 3), &["known_peers, line 1"]);
    fs::write(&file, "").unwrap();
    assert_has(&ada(&mesh, "call @bank/0xS:echo", 0), &[&pinned]);
}

#[tokio::test]
async fn commands_act_at_the_peer() {
    let mesh = Mesh::start().await;
    ada(&mesh, "put @bank/0x001:color blue", 0);
    assert_has(&ada(&mesh, "get @bank/0x001:color", 0), &["blue"]);
    assert_has(&ada(&mesh, &format!("get {}", mesh.target("0xS:0x001:color")), 0), &["blue"]);
    assert_has(&ada(&mesh, "list @bank/0x001", 0), &["0xS:0x001:color"]);
    assert_has(&ada(&mesh, "watch @bank/0x001 --count 0", 0), &["blue", "caught-up"]);
    ada(&mesh, "get 0x001:color", 1);
    ada(&mesh, "pub @bank/rates rise", 0);
    assert_has(&ada(&mesh, "sub @bank/rates --from 1 --count 1", 0), &["rise"]);
    ada(&mesh, "name register @bank/hello.mcom 0xS:0x001", 0);
    assert_has(&ada(&mesh, "call @bank/hello.mcom:color", 0), &["blue"]);
    assert_has(&ada(&mesh, &format!("name list {}", mesh.shop.url("@bank")), 0), &["hello.mcom"]);

    for (line, error) in [
        ("sub @bank/rates --group billing", "consumer groups can't be used through another node"),
        ("group list @bank/rates", "consumer groups can't be used through another node"),
        ("door --for orders --write @bank/0xS:orders", "name the peer of an API in --for"),
        ("call @bank/0xI:session:list", "can be forwarded"),
        ("call @bank/@post/0xS:echo", "forwarded only once"),
        ("call @bank/0xS:echo -H authorization:x", "can't be sent to a peer"),
        ("name register far.mcom @bank/0xS:echo", "which is at a peer"),
    ] {
        assert_has(&ada(&mesh, line, 2), &[error]);
    }

    mesh.grant_shop("read = [\"0xS:echo\"]", PERMIT_ALL);
    mesh.until_status("0xS:0x001:color", Status::FORBIDDEN).await;
    let rejected = ada(&mesh, "put @bank/0x001:color red", 1);
    assert_has(&rejected, &["403 forbidden (from the peer)", "ask the peer's operator"]);
    assert!(!rejected.contains("cmtpd grant") && !rejected.contains("may not have"), "{rejected}");
}

#[tokio::test]
async fn typed_clients_follow_a_peer_through_its_restart() {
    // [MSH-9] [MSH-20]
    let mut mesh = Mesh::start().await;
    assert!(mesh.send(mesh.request("0xS:echo").unsigned()).await.is_success());
    let state = State::new(mesh.channel.forwarding_to(key(&mesh.bank.did)));
    let first = state.write("0x001:color", Change::put("blue")).await.unwrap();
    let mut watch = state.watch("0x001").await.unwrap();
    let put = |version| Some(Watched::Put { key: "0x001:color".into(), version });
    assert_eq!(watch.next().await.unwrap(), put(first));
    assert_eq!(watch.next().await.unwrap(), Some(Watched::CaughtUp));
    let second = state.write("0x001:color", Change::put("red")).await.unwrap();
    assert_eq!(watch.next().await.unwrap(), put(second));
    let feed = Fqmn::parse(&mesh.target("0xE:0xS:0x001")).unwrap();
    let mut changes = Events::new(mesh.channel.clone(), feed, Beginning::Now);
    changes.subscribe().await.unwrap();

    mesh.bank.signal("TERM");
    mesh.bank.wait();
    mesh.bank.restart();
    let third = state.write("0x001:color", Change::put("green")).await.unwrap();
    assert_eq!(watch.next().await.unwrap(), put(third));
    let change = changes.next().await.unwrap().unwrap();
    assert_eq!((&change.json()["version"], change.expired_before()), (&json!(third), None));
}

#[tokio::test]
async fn pending_write_fetches_its_outcome_after_the_deadline() {
    // [MSH-25]
    let (mesh, counter) = with_payments().await;
    let pay = "call @bank/0xSW:pay --data order-7 --pending order.pending";
    mesh.relay.set(Flow::ToServer);
    let late = ada(&mesh, &format!("{pay} --timeout 3"), 3);
    assert_has(&late, &["may or may not have taken effect", "run the same command"]);
    assert_has(&ada(&mesh, pay, 1), &["409", "may or may not", "still waits for the peer"]);

    mesh.relay.set(Flow::Open);
    let (url, file) = (mesh.shop.url("@bank/0xSW:pay"), mesh.ada.file("order.pending"));
    until("the outcome arrives", async || {
        mesh.cmtp(&["call", &url, "--data", "order-7", "--pending", file.to_str().unwrap()]).stdout
            == b"paid"
    })
    .await;
    assert!(!file.exists());
    assert_eq!(counter.count("order-7"), 1);
}

#[tokio::test]
async fn curl_reaches_a_peer_through_the_door() {
    let (mesh, counter) = with_payments().await;
    ada(&mesh, "name register @bank/clock.mcom 0xS:time", 0);
    let mut command = mesh.ada.command();
    command.args(["door", &mesh.shop.url(""), "--token", &mesh.token]);
    command.args("--write @bank/0xS:pay --write 0xS:0x001:** --read @bank/0xS:echo".split(' '));
    command.args(["--read", "@bank/0xR:clock.mcom", "--read", "0xS:time"]);
    command.args(["--read", "@bank/0xE:0xS:0x001"]);
    let door = ApiDoor::shared(&mut command, mesh.ada.file("proofs"));
    let curl = |path: &str, options: &[&str]| {
        let mut command = Command::new("curl");
        command.args(["-sS", "--noproxy", "*", "-w", " %{http_code}", &door.url(path)]);
        command.args(options).output().unwrap().succeeded().both()
    };
    assert_eq!(curl("/@bank/0xSW:pay", &["-d", "order-7"]), "paid 200");
    assert_eq!(counter.count("order-7"), 1);
    let file = mesh.ada.file("echo.cmtp");
    let save = ["-d", "hi", "-H", "accept: application/cmtp", "-o", file.to_str().unwrap()];
    assert_eq!(curl("/@bank/0xS:echo", &save), " 200");
    ada(
        &mesh,
        &format!("verify echo.cmtp --peer {} --asked @bank/0xS:echo -d hi", mesh.bank.did),
        0,
    );

    // A pattern for the door's own node permits nothing at the peer.
    let outside = ["does not let programs call 0xP", " 403"];
    assert_has(&curl("/@bank/0xSW:0x001:color", &["-d", "blue"]), &outside);
    assert_has(&curl("/@bank/clock.mcom", &[]), &outside);
    assert_has(&curl("/@bank/0xE:0xS:0x001", &[]), &outside);
    assert_has(&curl("/@post/0xS:echo", &[]), &["no peer post", " 403"]);
    assert_has(&curl("/@Bank/0xS:echo", &[]), &["invalid peer", " 400"]);

    mesh.grant_shop("read = [\"0xS:time\"]", PERMIT_ALL);
    mesh.until_status("0xS:echo", Status::FORBIDDEN).await;
    assert_has(&curl("/@bank/0xS:echo", &[]), &["from the peer: ", " 403"]);
}
