//! What the listener sends, as a client in another language sees it.

use cmtp_tests::{OutputExt, assert_has};
use serde_json::Value;

use super::super::CONFIG;
use super::{Call, Public, handshake};
use crate::api::duplex::scene::pattern;

const ASK: &str = "inline; nonce=000102030405060708090a0b0c0d0e0f";

pub fn asking(call: Call) -> Call {
    call.header("cmtp-proof", ASK)
}

#[test]
fn the_head_has_nothing_that_a_proxy_would_act_on() {
    // [INL-3] [INL-4]
    let public = Public::new("");
    let headers =
        [("cache-control", "max-age=60"), ("location", "/b"), ("set-cookie", "a=sk-first")];
    let mut nonces = Vec::new();
    for (status, outer) in [(201, 200), (302, 200), (404, 404), (503, 200)] {
        let call = asking(public.call("POST /a")).body("the request's body");
        let response =
            public.scene.exchange(&public.door, call, |held| held.respond(status, &headers, b"ok"));
        assert_eq!(response.status(), outer, "{response}");
        for (name, value) in [
            ("content-type", "application/cmtp-frames"),
            ("cache-control", "no-store, no-transform"),
            ("x-accel-buffering", "no"),
            ("cmtp-status", &status.to_string()),
            ("set-cookie", "a=sk-first"),
        ] {
            assert_eq!(response.header(name), value);
        }
        assert!(response.values("location").is_empty(), "{response}");
        assert!(
            !response.text().contains("sk-first") && !response.text().contains("request's body")
        );
        public.proof(response.header("cmtp-proof"));
        nonces.push(response.header("cmtp-nonce").to_owned());
    }
    // [INL-2]
    nonces.dedup();
    assert_eq!(nonces.len(), 4);
}

#[test]
fn a_request_that_cannot_have_its_proof_does_not_reach_the_api() {
    // [INL-1]
    let public = Public::new("");
    let rejects = |call: Call, status| public.scene.rejects(&public.door, &call, status);
    let head = format!("{ASK}; head");
    for value in ["inline", "inline; nonce=00", &ASK.to_uppercase(), &format!("{ASK}; x"), &head] {
        rejects(public.call("POST /a").header("cmtp-proof", value), 400);
    }
    rejects(asking(asking(public.call("GET /a"))), 400);
    // [INL-2]
    rejects(asking(public.call("GET /a")).header("connection", "Authorization"), 400);
    rejects(handshake(asking(public.call("GET /chat"))), 400);
    let grpc =
        asking(public.call("POST /shop.Orders/Get")).header("content-type", "application/grpc");
    assert_has(&rejects(grpc, 400).text(), &["can't return its proof"]);
    rejects(asking(Call::new("GET /a")), 401);
    rejects(asking(public.call("PUT /a")).header("content-length", "99000000"), 413);

    let public = Public::with_config(&format!("body-max = 65536\n{CONFIG}"), None);
    let upload = public.call("PUT /a").body(pattern(70_000));
    public.scene.rejects(&public.door, &asking(upload), 413);
}

#[test]
fn the_document_needs_no_credentials_and_evidence_does() {
    // [INL-9] [INL-10]
    let public = Public::new("");
    let response = public.send(&Call::new("GET /.cmtp/did.json").header("host", "shop.example"));
    let document: Value = serde_json::from_slice(&response.body).unwrap();
    assert_eq!(document["id"], "did:web:shop.example:.cmtp");
    assert_eq!(document["alsoKnownAs"][0], *public.scene.node.did);
    assert_eq!(document["api"]["name"], "shop");

    let line = |node: &str, args: &str| format!("POST /.cmtp/proof?node={node}&args=%5B{args}%5D");
    let did = &public.scene.node.did;
    let keys = public.send(&public.call(&line(did, "%22keys%22")));
    assert_eq!(cmtp_codec::KeyList::from_bytes(keys.body).unwrap().root.to_string(), *did);
    for (call, status) in [
        (Call::new(&line(did, "%22keys%22")), 401),
        (public.call(&line(&public.scene.home.did, "%22keys%22")), 409),
        (public.call(&line(did, "7")), 400),
        (public.call("GET /.cmtp/proof"), 405),
        (public.call("POST /.cmtp/did.json"), 405),
    ] {
        public.scene.rejects(&public.door, &call, status);
    }
}

#[test]
fn a_shared_cache_keeps_plain_responses_apart() {
    // [INL-3]
    let public = Public::with_config(&CONFIG.replace("[https]", "auth = \"api\"\n[https]"), None);
    let response = public.scene.exchange(&public.door, Call::new("GET /a"), |held| {
        held.respond(200, &[("cache-control", "public, max-age=60")], b"ok");
    });
    assert!(response.values("vary").contains(&"cmtp-proof"), "{response}");
}

#[test]
fn an_api_that_is_journalled_later_gives_a_durable_proof_too() {
    // [INL-6]
    let config = CONFIG.replace("[https]", "journal = \"async\"\n[https]");
    let public = Public::with_config(&config, None);
    public.cmtp_call(&format!("{}/a", public.origin()), &[]).succeeded();
}
