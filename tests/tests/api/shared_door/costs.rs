//! The work, memory and journal space that strangers and users without a permit can cause.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use cmtp_tests::{OutputExt, peak_memory, python, root, size};

use super::super::client::Call;
use super::super::scene::{SHOP, Scene};
use super::super::upstream::HOLD;
use super::{DoorState, Shared, with};

/// Returns the size of the node's journal, without the space that its files reserve.
fn journal_bytes(shared: &Shared, name: &str) -> u64 {
    let archive = shared.scene.home.file(name);
    let mut export = shared.scene.home.command();
    export
        .args(["audit", "export"])
        .arg(shared.scene.node.data())
        .arg(&archive)
        .output()
        .unwrap()
        .succeeded();
    let du = Command::new("du").arg("-sb").arg(archive.join("journal")).output().unwrap();
    du.out().split('\t').next().unwrap().parse().unwrap()
}

fn nobody(shared: &Shared) -> String {
    shared.state.add_key("nobody", &["--group", "none"])
}

#[test]
fn denied_requests_add_little_to_the_journal() {
    // [DOR-16]
    let forbid = r#"forbid (principal, action, resource in Fqmn::"0xS:shop:internal");"#;
    let shared = Shared::new(forbid, &["--rate", "1000"]);
    let (key, before) = (nobody(&shared), journal_bytes(&shared, "before"));
    let small = with(&key, "POST /").body("a small body");
    assert!(shared.rejects(&small, 403).contains("user api_key/nobody"));
    assert!(shared.scene.journal_has("a small body"));
    assert!(
        shared
            .rejects(&with(&key, "POST /").body(vec![7; 2_000_000]), 403)
            .contains("user api_key/nobody")
    );
    for line in ["GET /", "GET /internal"].repeat(50) {
        shared.rejects(&with(&key, line).header("x-large", &"a".repeat(15_000)), 403);
    }
    let grown = journal_bytes(&shared, "after") - before;
    assert!(grown < 400_000, "{grown}");
    shared.scene.audit();
}

#[test]
fn a_user_who_fills_their_quota_stops_nobody_else() {
    // [DOR-15] [JRN-21]
    let scene = Scene::with_policy(
        &format!("[limits]\naddress-journal-max = 2000000\n{SHOP}"),
        super::OPERATOR,
        &[],
    );
    let state = DoorState::new("shop");
    let [ada, bob] = ["ada", "bob"].map(|name| state.add_key(name, &[]));
    let door = state.start(&scene.node, &["--plain"]);
    scene.passes(&door, &with(&ada, "POST /").body(vec![7; 3_000_000]));
    assert!(scene.rejects(&door, &with(&ada, "GET /"), 429).text().contains("this user"));
    scene.passes(&door, &with(&bob, "GET /"));
    scene.passes(&scene.door(&[]), &Call::new("GET /"));
}

#[test]
fn announced_bodies_of_many_users_delay_no_upload() {
    let shared = Shared::new("", &["--anonymous", "--proxy", "127.0.0.1"]);
    let announce = |number| {
        let call = Call::new("POST /").header("content-length", "16777216");
        call.header("x-forwarded-for", &format!("192.0.2.{number}"))
            .send(&shared.door.address)
            .unwrap()
    };
    let _open: Vec<_> = (0..64).map(announce).collect();
    shared.passes(&shared.call("GET /"));
    shared.passes(&shared.call("POST /").body(vec![7; 1_000_000]));
}

#[test]
fn the_large_response_to_a_write_is_streamed() {
    // [DOR-14]
    let shared = Shared::new("", &[]);
    let call = shared.call("POST /").header(HOLD, "1");
    let response = shared
        .scene
        .exchange(&shared.door, call, |held| held.respond(200, &[], &vec![7; 2_000_000]));
    assert_eq!(response.body.len(), 2_000_000);
    let proof = shared.call(&format!("GET {}", response.header("cmtp-proof"))).to(&shared.door);
    let layers = shared.scene.layers(proof.body);
    assert!(layers.iter().any(|it| it.step == cmtp_spec::Step::SEGMENT));
}

#[test]
fn strings_that_look_like_keys_are_hashed_only_a_few_times() {
    // [DOR-11]
    let shared = Shared::new("", &[]);
    shared.passes(&shared.call("GET /").header("x-note", &"cmtp_".repeat(2000)));
    let candidates = format!("cmtp_{} ", "0".repeat(48)).repeat(200);
    shared.rejects(&shared.call("GET /").header("x-note", &candidates), 401);
}

#[test]
fn a_key_in_a_path_is_not_logged() {
    let shared = Shared::new("", &[]);
    let (key, padding) = (&shared.key, "a".repeat(170));
    shared.rejects(&Call::new(&format!("GET /v1/{key}/orders")), 401);
    // The path is cut inside the key, and the second request is rejected before its key is read.
    shared.rejects(&Call::new(&format!("GET /{padding}/{key}")), 401);
    shared.rejects(
        &Call::new(&format!("POST /{key}")).header("origin", "https://other.example"),
        403,
    );
    let log = shared.door.await_log("403 POST /");
    assert!(log.contains("/v1/cmtp_…/orders"), "{log}");
    shared.door.assert_log_lacks(&key[..16]);
}

#[test]
fn a_permitted_user_is_served_during_a_flood() {
    let shared = Shared::new("", &["--rate", "100"]);
    let (key, before) = (nobody(&shared), journal_bytes(&shared, "before"));
    let mut flood = python();
    flood.arg(root().join("tests/tests/api/shared_door/flood.py"));
    let flood = flood.args([&shared.door.address, &key, &size(4, 60).to_string()]);
    let mut flood = flood.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(flood.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "started");
    let mut own = 0;
    while flood.try_wait().unwrap().is_none() {
        shared.passes(&shared.call("GET /"));
        shared.passes(&shared.call("POST /").body(vec![7; 300_000]));
        own += 300_000 + 2 * 2_500;
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    let rejected: u64 = lines.next().unwrap().unwrap().parse().unwrap();
    let grown = (journal_bytes(&shared, "after") - before).saturating_sub(own);
    let peak = peak_memory(shared.door.id());
    println!(
        "rejected {rejected} bytes, journalled {grown} + {own}; peaks of {peak} and {} MiB",
        shared.scene.node.peak_memory()
    );
    // The node may journal `door-denials-max` of them, however few a slow machine sends.
    assert!(grown < rejected / 100 + 300_000, "{grown} of {rejected}");
    assert!(peak < 400, "{peak} MiB");
}

#[test]
fn unread_rejections_hold_no_streams() {
    let shared = Shared::new("", &[]);
    let mut client = python();
    client.arg(root().join("tests/tests/api/shared_door/flood.py")).arg(&shared.door.address);
    let counts = client.output().unwrap().succeeded().out();
    let counts: Vec<u32> = counts.split_whitespace().map(|it| it.parse().unwrap()).collect();
    let [ended, answered] = counts[..] else { panic!("{counts:?}") };
    assert!(answered - ended < 16, "{ended} of {answered} streams have ended");
}
