//! Proofs, and what each tool says about them.

use std::fs;

use cmtp_codec::Layer;
use cmtp_tests::http::gzip;
use cmtp_tests::{OutputExt, stdout_of, until};
use serde_json::Value;

use super::super::client::Call;
use super::super::duplex::scene::Duplex;
use super::{OPERATOR, Shared, with};

#[test]
fn a_proof_is_served_only_to_its_user() {
    // [DOR-13]
    let mut shared =
        Shared::new(r#"permit (principal, action, resource in Fqmn::"0xI:erase");"#, &[]);
    let response = shared.call("POST /orders").body("1 tea").to(&shared.door);
    let (get, id) = (format!("GET {}", response.header("cmtp-proof")), response.id());
    assert_eq!(response.header("cache-control"), "private");
    if !shared.door.is_in_node() {
        shared.door.stop();
    }
    shared.door = shared.state.start(&shared.scene.node, &["--plain"]);
    let proof = shared.call(&get).to(&shared.door);
    assert_eq!((proof.status(), proof.header("content-type")), (200, "application/cmtp"));
    assert_eq!(shared.scene.layers(proof.body)[0].data().unwrap(), "1 tea");

    let status = |call: Call| call.to(&shared.door).status();
    assert_eq!(status(with(&shared.state.add_key("bob", &[]), &get)), 404);
    assert_eq!(status(Call::new(&get)), 401);
    // The log has the id.
    let simple = id.replace('-', "");
    for name in [id, &simple, &simple.repeat(2), &format!("{id}.cmtp"), "../door.key"] {
        assert_eq!(status(shared.call(&format!("GET /.cmtp/{name}"))), 404, "{name}");
    }
    let erased = match shared.door.is_in_node() {
        true => shared.scene.node.cmtpd(&["erase", "--redact", id, "--yes"]),
        false => shared.state.command(&["erase", "--user", "api_key/ada"]).output().unwrap(),
    };
    erased.succeeded();
    assert_eq!(status(shared.call(&get)), 410);
}

/// Returns whether a field or a body of `layers` is withheld, and asserts that none of the others has a secret.
#[track_caller]
fn withholds(layers: &[Layer]) -> bool {
    let fields = layers.iter().flat_map(Layer::fields).map(|it| &it.value);
    for part in layers.iter().filter_map(Layer::data).chain(fields) {
        assert!(!String::from_utf8_lossy(part).contains("hunter2"), "{part:?}");
    }
    !layers.iter().all(Layer::is_complete)
}

#[tokio::test]
async fn a_stored_proof_withholds_passwords_and_tokens() {
    // [DOR-48]
    let shared = Shared::process(OPERATOR, &[]);
    let Shared { scene, door, .. } = &shared;
    let login = r#"{"password": "hunter2-typed"}"#;
    let large = format!(r#"{}{{"access_token": "hunter2"}}"#, " ".repeat(600_000));
    let post = || shared.call("POST /login");
    for (call, response, has_secret) in [
        (post().body("tea"), "done", false),
        (post().body(login), "bad hunter2-typed", true),
        (post().body(gzip(login)).header("content-encoding", "gzip"), "done", true),
        (shared.call("GET /a?access_token=hunter2"), "done", true),
        (post().header("x-vault-token", "hunter2-in-header"), "bad hunter2-in-header", true),
        (post(), large.as_str(), true),
    ] {
        let line = call.0.line.clone();
        let got = scene.exchange(door, call, |it| {
            it.respond(200, &[("connection", "close")], response.as_bytes());
        });
        assert!(got.text() == response, "{line}");
        assert_eq!(withholds(&scene.proof(door, got.id()).await), has_secret, "{line}");
        scene.upstream.take_one();
    }

    let mut stream = shared.stream(&shared.key);
    ["data: {\"pass", "word\": \"hunter2", "hunter2\"}\n\n"].iter().for_each(|it| stream.pass(it));
    stream.upstream.chunk("");
    stream.client.finish().unwrap();
    assert!(withholds(&scene.proof(door, &stream.id).await));

    let own = scene.door(&[]);
    let id = Call::new("POST /login").body(login).to(&own).id().to_owned();
    assert_eq!(scene.proof(&own, &id).await[0].data().unwrap(), login);
}

#[test]
fn the_stored_proof_of_a_websocket_withholds_a_password() {
    // [DOR-48]
    let duplex = Duplex::new("store-max = \"all\"");
    let entrance = duplex.shared_door(&[]);
    let mut conversation = duplex.api.converse(&entrance);
    // A masking key of zeros leaves the text readable.
    for frame in [&b"\x01\x86\0\0\0\0{\"pass"[..], b"\x80\x90\0\0\0\0word\":\"hunter2\"}"] {
        conversation.client.write(frame);
        assert_eq!(conversation.api.read(frame.len()), frame);
    }
    let reply = b"\x81\x16{\"id_token\":\"hunter2\"}";
    conversation.api.write(reply);
    assert_eq!(conversation.client.read(reply.len()), reply);
    drop((conversation.client, conversation.api));
    assert!(withholds(&duplex.proof(&entrance, &conversation.head)));
}

#[tokio::test]
async fn the_proof_of_a_stream_is_complete_with_the_stream() {
    let shared = Shared::new("", &[]);
    let mut stream = shared.stream(&shared.key);
    stream.pass("data: 1\n\n");
    let link = stream.client.head.header("cmtp-proof").to_owned();
    let get = |query: &str| shared.call(&format!("GET {link}{query}")).to(&shared.door);
    assert_eq!((get("").status(), get("?partial").status()), (409, 200));
    stream.upstream.chunk("");
    stream.client.finish().unwrap();
    shared.scene.layers(get("").body);
}

#[tokio::test]
async fn one_user_cannot_displace_the_proofs_of_another() {
    let shared = Shared::process("", &["--keep-max", "1MB"]);
    let light = shared.call("GET /").to(&shared.door);
    let heavy = with(&shared.state.add_key("bob", &[]), "POST /").body(vec![7; 200_000]);
    let ids: Vec<_> = (0..8).map(|_| heavy.to(&shared.door).id().to_owned()).collect();
    until("a proof is removed", async || !shared.door.proof(&ids[0]).exists()).await;
    assert!(shared.door.proof(light.id()).exists() && shared.door.proof(&ids[7]).exists());
}

#[test]
fn open_streams_cannot_displace_the_proofs_of_another_user() {
    let shared = Shared::process("", &["--keep-max", "1MB"]);
    let (bob, call) = (shared.state.add_key("bob", &[]), shared.call("POST /"));
    let before = call.to(&shared.door);
    shared.scene.upstream.take_one();
    let mut streams: Vec<_> = (0..20).map(|_| shared.stream(&bob)).collect();
    for stream in &mut streams {
        stream.upstream.chunk(&"a".repeat(60_000));
        let mut left = 60_000;
        while left > 0 {
            left -= stream.client.part().unwrap().len();
        }
    }
    let after = call.to(&shared.door);
    assert!(shared.door.proof(before.id()).exists() && shared.door.proof(after.id()).exists());
}

#[test]
fn every_view_says_that_the_door_signed() {
    // [DOR-9]
    let shared = Shared::process("", &[]);
    let (home, node) = (&shared.scene.home, &shared.scene.node);
    let cmtp = |arguments: &[&str]| stdout_of(home.command().args(arguments));
    let denied = with(&shared.state.add_key("bob", &["--group", "none"]), "POST /");
    for (call, user) in [(shared.call("POST /"), "api_key/ada"), (denied, "api_key/bob")] {
        let proof = shared.door.proof(call.to(&shared.door).id());
        let (proof, page) = (proof.to_str().unwrap(), home.file("page.html"));
        let pinned = |arguments: &[&str]| cmtp(&[arguments, &[proof, "--pin", &node.did]].concat());
        pinned(&["audit", "replay", "--html", page.to_str().unwrap()]);
        let page = fs::read_to_string(page).unwrap();
        let json = pinned(&["inspect", "--json"]);
        let door = &serde_json::from_str::<Value>(&json).unwrap()["door"];
        assert_eq!(door["user"]["id"], user);
        pinned(&[
            "verify",
            "--asked",
            "shop/",
            "-X",
            "POST",
            "--by",
            door["did"].as_str().unwrap(),
        ]);
        let says = format!("the door says that {user} asked");
        for view in [pinned(&["verify"]), pinned(&["inspect"]), page, json] {
            assert!(view.contains("signed by door") && !view.contains("by caller"), "{view}");
            assert!(view.contains(&says) || view.starts_with('{'), "{view}");
        }
    }
    let data = node.data().to_str().unwrap();
    let rows = cmtp(&["audit", "entries", data, "--user", "api_key/ada"]);
    assert!(
        rows.lines().count() == 2 && rows.lines().all(|it| it.contains("(api_key/ada)")),
        "{rows}"
    );
    let audit =
        cmtp(&["audit", "verify", data, "--pin", &node.did, "--policies", "journal", "--json"]);
    assert!(audit.contains("\"signed-by-door\": 2"), "{audit}");
}
