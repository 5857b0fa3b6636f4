//! The settings that hosted and slow APIs need, on any API route.

use std::fs;
use std::process::{Command, Output};

use cmtp_codec::http::Secrets;
use cmtp_spec::Status;
use cmtp_tests::load::Caller;
use cmtp_tests::wire::now;
use cmtp_tests::{OutputExt, assert_has, binary};

use super::super::{Public, add_key, with};
use super::{HOST, verified};
use crate::api::client::Call;
use crate::api::message::Message;
use crate::api::scene::{PERMIT_ALL, SHOP, Scene, request};
use crate::api::upstream::{DROP, HOLD};

/// Runs `cmtpd check-config`, which prints the settings as the journal gets them.
fn check(config: &str) -> Output {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, config).unwrap();
    Command::new(binary("cmtpd")).arg("check-config").arg(file.path()).output().unwrap()
}

#[test]
fn only_the_nodes_own_unknown_outcome_forbids_a_retry() {
    // [HTP-49]
    let mut public = Public::hosted("");
    let forbids = |response: &Message| response.values("x-should-retry") == ["false"];
    for (line, status, is_forbidden) in [("POST /a", 500, true), ("GET /a", 503, false)] {
        let lost = public.send(&public.hosted_call(line).header(DROP, "1"));
        assert_eq!((lost.status(), forbids(&lost)), (status, is_forbidden), "{lost}");
    }
    for (status, body) in [(429, &b"wait"[..]), (429, b""), (500, b"failed"), (503, b"")] {
        let call = public.hosted_call("POST /a");
        let response =
            public.scene.exchange(&public.door, call, |it| it.respond(status, &[], body));
        assert_eq!((response.status(), forbids(&response)), (status, false), "{response}");
    }
    public.scene.upstream.stop();
    // The first call may find a connection that the API has closed.
    public.send(&public.hosted_call("GET /a"));
    let unsent = public.send(&public.hosted_call("POST /a"));
    assert_eq!((unsent.status(), forbids(&unsent)), (503, false), "{unsent}");

    // The outcome is unknown only if the node sends the write in this time, after a sync of its journal.
    let scene = Scene::new(&format!("{SHOP}timeout-ms = 8000"));
    let late = Call::new("POST /a").header(HOLD, "1").to(&scene.door(&[]));
    assert_eq!((late.status(), forbids(&late)), (500, true), "{late}");
}

#[test]
fn an_api_has_nine_minutes_through_the_listener_and_a_door() {
    let public = Public::hosted("");
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    for line in ["GET /a", "POST /a"] {
        for (scene, door, call) in [
            (&public.scene, &public.door, public.hosted_call(line)),
            (&scene, &door, Call::new(line)),
        ] {
            let before = now();
            let deadline: u64 = scene.passes(door, &call).header("cmtp-deadline").parse().unwrap();
            assert!((before..=now()).contains(&(deadline - 540_000_000)), "{deadline}");
        }
    }
    let target = check("[[route]]\ntarget = \"0xS:a\"\nto = \"http://[::1]\"");
    assert_has(&target.succeeded().out(), &["\ntimeout-ms = 30000\n"]);
}

#[test]
fn a_route_passes_an_idempotency_key_or_makes_it_the_users_own() {
    // [HTP-21]
    for (keys, passes) in [
        ("", false),
        ("idempotency-key = \"pass\"", true),
        ("external = true\nidempotency-key = \"pass\"", true),
        ("external = true\nidempotency-key = false", false),
    ] {
        let public = Public::hosted(keys);
        let arrived = [public.key.clone(), add_key(&public.scene.node, &["bob"])].map(|key| {
            let call =
                with(&key, "POST /pay").headers(&[("host", HOST), ("idempotency-key", "order-7")]);
            let response = public.scene.exchange(&public.door, call, |it| {
                it.respond(200, &[("idempotency-key", "seen")], b"");
            });
            assert_eq!(
                response.values("idempotency-key"),
                Vec::from_iter(passes.then_some("seen"))
            );
            public.scene.upstream.take_one().header("idempotency-key").to_owned()
        });
        // With one key for two users, the API may give the second the response of the first.
        assert_eq!(arrived[0] == arrived[1], passes, "{keys}");
        assert_eq!(arrived.contains(&"order-7".to_owned()), passes, "{keys}");
        let without = public.scene.passes(&public.door, &public.hosted_call("POST /pay"));
        assert!(without.values("idempotency-key").is_empty(), "{keys}");
    }
    // Passing would share responses, and rewriting would run a retry across an upgrade twice.
    let public = Public::hosted("external = true");
    let call = public.hosted_call("POST /pay");
    public.scene.passes(&public.door, &call);
    let call = call.header("idempotency-key", "order-7");
    let rejected = public.scene.rejects(&public.door, &call, 400);
    assert_has(&rejected.text(), &["set idempotency-key = false"]);
}

#[test]
fn with_no_hosts_the_api_gets_its_own_and_only_a_served_one_as_forwarded() {
    // [HTP-45]
    let public = Public::hosted("");
    let arrived = public.scene.passes(&public.door, &public.hosted_call("GET /"));
    assert_eq!((arrived.header("host"), arrived.values("x-forwarded-host").len()), (HOST, 0));

    public.reload(|config| config.replace("[https]", "hosts = []\n[https]"));
    let call = public.hosted_call("GET /").header("x-forwarded-host", "other.example");
    let arrived = public.scene.passes(&public.door, &call);
    let names = ["host", "x-forwarded-host", "cmtp-user"].map(|name| arrived.header(name));
    assert_eq!(names, [&*public.scene.upstream.address, HOST, "api_key/ada"]);

    // The listener now serves every name, so the client chooses it.
    public.reload(|config| config.replace(HOST, "*"));
    let arrived =
        public.scene.passes(&public.door, &public.call("GET /").header("host", "other.example"));
    assert_eq!(arrived.header("host"), public.scene.upstream.address);
    assert!(arrived.values("x-forwarded-host").is_empty(), "{arrived}");
}

#[test]
fn a_proof_keeps_the_headers_that_only_look_secret() {
    // [HTP-46]
    let public = Public::hosted("not-secret = [\"X-Total-Tokens\", \"x_author\"]");
    let call =
        public.hosted_call("POST /a").headers(&[("x-author", "grace"), ("x-token", "hidden-1")]);
    let headers = [("x-total-tokens", "4711"), ("x-total-tokens-key", "hidden-2")];
    let response = public.scene.exchange(&public.door, call, |it| it.respond(200, &headers, b""));
    assert_eq!(headers.map(|(name, _)| (name, response.header(name))), headers);
    let arrived = public.scene.upstream.take_one();
    assert_eq!(["x-author", "x-token"].map(|name| arrived.header(name)), ["grace", "hidden-1"]);
    let (_, json) = verified(&public.scene, &public.saved(&response));
    assert_eq!(json["headers"]["request"]["x-author"], "grace");
    assert_eq!(json["headers"]["response"]["x-total-tokens"], "4711");
    assert!(!public.scene.journal_has("hidden-"));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_gateway_learns_the_list_and_an_older_one_still_works() {
    // [HTP-12] [HTP-46]
    let scene = Scene::with_policy(&format!("{SHOP}not-secret = [\"x-author\"]"), PERMIT_ALL, &[]);
    scene.passes(&scene.door(&[]), &Call::new("GET /a").header("x-author", "by-door"));
    let url = scene.node.url("shop/a");
    scene.home.cmtp(["call", &url, "--login", "-H", "x-author: by-call"]).succeeded();
    scene.upstream.take_one();
    assert!(scene.journal_has("by-door") && scene.journal_has("by-call"));

    let connection = Caller::new(&scene.node).connect().await;
    for (name, status) in [("x-author", Status::OK), ("x-tenant", Status::BAD_REQUEST)] {
        let mut secrets = Secrets::default();
        secrets.push(name, "by-older").unwrap();
        let response = connection.call(request("0xS:shop", &[]).secrets(secrets)).await.unwrap();
        assert_eq!(response.status(), status);
    }
    assert_eq!(scene.upstream.take_one().header("x-author"), "by-older");
}

#[test]
fn the_settings_survive_the_journal_and_conflicts_are_errors() {
    // [HTP-46] [HTP-47]
    let route = |keys: &str| format!("{}{keys}\n", SHOP.replace("UPSTREAM", "https://a.example"));
    let mut distinct = Vec::new();
    for keys in [
        "",
        "hosts = []",
        "idempotency-key = \"pass\"",
        "not-secret = [\"x-author\"]",
        "external = true",
        "external = true\nidempotency-key = \"pass\"",
        "external = true\nidempotency-key = false",
        "external = true\nidempotency-key = true\nhosts = []\nsign = false",
    ] {
        let effective = check(&route(keys)).succeeded().out();
        assert_eq!(check(&effective).succeeded().out(), effective);
        assert!(!distinct.contains(&effective), "{keys}");
        distinct.push(effective);
    }
    for (keys, expected) in [
        ("external = true\nsign = true", "sign: an external API"),
        ("external = true\nsecret = { file = \"a\" }", "secret: an external API"),
        ("external = true\nclient-address = true", "client-address: an external API"),
        ("external = true\nhosts = [\"a.example\"]", "hosts: an external API"),
        ("idempotency-key = \"keep\"", "true, false or \"pass\""),
        ("not-secret = [\"Authorization\"]", "always secret"),
        ("not-secret = [\"cookie\"]", "always secret"),
        ("not-secret = [\"set_cookie\"]", "always secret"),
        ("not-secret = [\"x-tenant\"]", "headers that look secret"),
        ("not-secret = [\"x-pin\"]\nsecrets = [\"x_pin\"]", "also listed under `secrets`"),
    ] {
        assert_has(&check(&route(keys)).exited(1).err(), &[expected]);
    }
}
