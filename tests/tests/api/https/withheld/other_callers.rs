//! The other ways to a listed path: duplex calls, doors, signed requests, names and peers.

use std::fs;
use std::time::Duration;

use cmtp_codec::input::Total;
use cmtp_spec::Step;
use cmtp_tests::load::Caller;
use cmtp_tests::mesh::Mesh;

use super::{CARD, LISTS, has};
use crate::api::duplex::scene::{Duplex, bytes_of, pattern};
use crate::api::scene::{PERMIT_ALL, SHOP, Scene, request};
use crate::api::upstream::Upstream;
use crate::erase::grep;

const ALL: &str = "withhold-request = [\"/*\"]\nwithhold-response = [\"/*\"]\nstore-max = \"all\"";

#[test]
fn a_duplex_call_stores_no_piece_and_no_digest() {
    // [WHD-3]
    let duplex = Duplex::new(ALL);
    let body = [CARD.as_bytes(), &pattern(300_000), CARD.as_bytes()].concat();
    for entrance in [duplex.own_door(), duplex.listener()] {
        let mut client = entrance.upload(Some(body.len()));
        client.write_later(body.clone());
        let (_, mut api) = duplex.api.accept();
        assert!(api.read(body.len()) == body);
        api.respond(200, CARD);
        let response = client.response();
        assert_eq!(response.text(), CARD);
        let stored = duplex.journalled(response.id());
        assert!(stored.iter().all(|it| it.data().is_none() && Total::of(it).is_none()));
        if !entrance.door.is_in_node() {
            assert!(bytes_of(&duplex.proof(&entrance, &response), Step::INPUT) == body);
        }

        let mut conversation = duplex.api.converse(&entrance);
        conversation.client.write(CARD);
        assert_eq!(conversation.api.read(CARD.len()), CARD.as_bytes());
        conversation.api.write(CARD);
        assert_eq!(conversation.client.read(CARD.len()), CARD.as_bytes());
    }
    duplex.audit();
    duplex.node.assert_log_lacks(CARD);
    assert!(!has(duplex.node.data(), CARD));
}

#[test]
fn a_separate_shared_door_cannot_call_a_listed_path() {
    // [WHD-5]
    let duplex = Duplex::new(LISTS);
    let shared = duplex.shared_door(&[]);
    for path in ["/Login/", "/v1/cards", "/statements/7"] {
        let response = shared.call(&format!("POST {path}?n={CARD}")).body(CARD).to(&shared.door);
        assert_eq!(response.status(), 400, "{response}");
        assert!(response.text().contains("own gateway"), "{response}");
    }
    duplex.api.assert_unused();
    let mut client = shared.send(&shared.call("GET /orders"));
    duplex.api.accept().1.respond(200, "ok");
    duplex.proof(&shared, &client.response());
    // The node still has the door's session, but no longer admits it.
    fs::write(
        duplex.node.data().join("policies/no.cedar"),
        "forbid (principal, action, resource);",
    )
    .unwrap();
    duplex.node.reload();
    let denied = shared.call(&format!("POST /login?n={CARD}")).to(&shared.door);
    assert!(denied.status() >= 400, "{denied}");
    let state = shared.state.as_ref().unwrap().file("");
    assert!(grep(&state, CARD.as_bytes()).is_empty() && !grep(&state, b"/orders").is_empty());
    duplex.node.assert_log_lacks(CARD);
    assert!(!has(duplex.node.data(), CARD));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_signed_request_is_withheld_under_any_target_and_runs_once() {
    // [WHD-1] [WHD-2] [WHD-4]
    let config = format!("[names]\nwallet = \"0xS:shop:v1\"\n{SHOP}{LISTS}");
    let mut scene = Scene::with_policy(&config, PERMIT_ALL, &[]);
    let stranger = Caller::new(&scene.node).connect().await;
    let denied = stranger.call(request("0xR:wallet:cards", &[("http-query", CARD)])).await;
    assert_eq!(denied.unwrap().status().0, 403);
    let scope = ["--read", "0xS:**", "--read", "0xR:**", "--write", "0xS:**"];
    let caller = Caller::allowed(&scene.node, &scope);
    let connection = caller.connect().await;
    let query = ("http-query", CARD);
    for (target, fields, status) in [
        ("0xS:shop:V1:cards", &[query][..], 200),
        ("0xR:wallet:cards", &[query], 200),
        ("0xS:shop:orders", &[query, ("http-path", "/login")], 400),
        ("0xS:shop:login", &[query, ("http-path", "/orders")], 400),
        ("0xS:shop:orders", &[query, ("http-path", "/orders"), ("http-path", "/login")], 400),
        ("0xS:shop:login:[\"4242424242424242\"]", &[], 400),
    ] {
        let answer = connection.call(request(target, fields)).await.unwrap();
        assert_eq!(answer.status().0, status, "{target}");
    }
    scene.upstream.take();

    let prepare = |target| {
        let write = request(target, &[]).body(CARD).valid_for(Duration::from_secs(900));
        connection.prepare(write).unwrap()
    };
    let writes = [prepare("0xSW:shop:login"), prepare("0xSW:shop:v1:cards")];
    for write in &writes {
        assert!(connection.send(write).await.unwrap().is_success());
    }
    scene.node.assert_log_lacks(CARD);
    assert!(!has(scene.node.data(), CARD));
    scene.node.kill();
    scene.node.restart();
    let file = scene.node.data().join("cmtpd.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(LISTS, "")).unwrap();
    scene.node.reload();
    let connection = caller.connect().await;
    let retry = connection.send(&writes[0]).await.unwrap();
    assert_eq!((retry.status().0, retry.remedy()), (422, Some("look-before-retry")));
    assert!(retry.is_outcome_unknown());
    assert!(connection.send(&writes[1]).await.unwrap().is_recorded());
    assert_eq!(scene.upstream.take().len(), 2);
    scene.audit();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_forwarded_call_is_withheld_by_the_node_that_serves_it() {
    // [WHD-2]
    let upstream = Upstream::start();
    let route = SHOP.replace("UPSTREAM", &upstream.url());
    let mesh = Mesh::with_bank(&format!("{route}{LISTS}peers = true\n")).await;
    let answer = mesh.send(mesh.request("0xSW:shop:login").body(CARD)).await;
    assert!(answer.is_success(), "{answer:?}");
    assert_eq!(upstream.take_one().text(), CARD);
    assert!(!has(mesh.bank.data(), CARD) && has(mesh.shop.data(), CARD));
    let bank = mesh.bank.data().display().to_string();
    let audit = ["audit", "verify", "--policies", "journal", "--pin", &mesh.bank.did, &bank];
    assert!(mesh.cmtp(&audit).status.success());
}
