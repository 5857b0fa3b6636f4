//! Forwarded reads and streams, links, and the evidence that a caller gets.

use std::fs;

use cmtp_client::{Answer, ChunkVerdict, Request, Streaming};
use cmtp_codec::{Field, Fqmn, ProcessVerdict, PublicKey, Verdict};
use cmtp_spec::{ConnectionKind, FieldIndex, Status, binding};
use cmtp_tests::mesh::{Counter, Flow, Mesh, shape};
use cmtp_tests::{Node, OutputExt, until};
use futures::future::join_all;

#[tokio::test]
async fn both_nodes_attest_a_forwarded_call() {
    // [MSH-7] [MSH-12] [MSH-15] [MSH-17] [MSH-18]
    let mesh = Mesh::start().await;
    // Larger than what is hashed on the connection's thread, and than one BODY frame.
    let body = vec![7; 300_000];
    let answer = mesh.send(mesh.request("0xS:echo").body(body.clone())).await;
    assert_eq!(shape(&answer), "origin admit forward admit serve:200 check");
    assert_eq!(answer.body().unwrap(), body);
    let replay = answer.replay();
    assert_eq!((replay.verdict, &replay.process), (Verdict::Authentic, &ProcessVerdict::Follows));
    let labels: Vec<_> = (0..6).map(|layer| replay.grade_label(layer)).collect();
    let (node, peer) = ("vouched by node", "vouched by peer");
    assert_eq!(labels, ["signed by caller", node, "signed by forwarder", peer, peer, node]);
    let forwarding = replay.forwarding().unwrap();
    let dids = [&mesh.shop.did, &mesh.bank.did].map(|did| did.parse::<PublicKey>().ok());
    assert_eq!([forwarding.forwarder, forwarding.server], dids);
    let admit = replay.message.links[3].layer().unwrap();
    assert_eq!(admit.octet(FieldIndex::CONNECTION_KIND), Some(ConnectionKind::FORWARDED.0));
    assert!(admit.fields().any(|field| field.name.as_str() == binding::PEER_POLICY_DIGEST));
}

#[tokio::test]
async fn a_target_takes_one_hop_and_has_one_spelling() {
    // [MSH-1] [MSH-2]
    let mesh = Mesh::start().await;
    let bank = mesh.bank.did.trim_start_matches("did:key:");
    let shop = mesh.shop.did.trim_start_matches("did:key:");
    for target in [
        format!("0xP:{bank}:0xSW:0x001:a"),
        format!("0xPW:{bank}:0xSW:0x001:a"),
        format!("0xP:{bank}:0xI:node:status"),
        format!("0xP:{bank}:0xC:status"),
        format!("0xP:{bank}:0xP:{shop}:0xS:echo"),
        format!("0xP:{bank}:echo"),
        "0xP:bank:0xS:echo".to_owned(),
    ] {
        let answer = mesh.send(Request::new(Fqmn::parse(&target).unwrap())).await;
        assert_eq!(shape(&answer), "origin admit:400", "{target}");
    }

    let config = format!(
        "[names]\n\"far.mcom\" = \"0xP:{shop}:0xS:echo\"\n\"own.mcom\" = \"0xI:node:status\"\n\"near.mcom\" = \"0xS:echo\"\n"
    );
    let mesh = Mesh::of(Node::start(&config), Node::start(&config)).await;
    let local = mesh.send(Request::new(Fqmn::parse("0xR:far.mcom").unwrap())).await;
    assert_eq!(shape(&local), "origin admit resolve:403");
    for (name, end) in
        [("far", "resolve:403"), ("own", "resolve:403"), ("near", "resolve serve:200")]
    {
        let answer = mesh.send(mesh.request(&format!("0xR:{name}.mcom"))).await;
        assert_eq!(shape(&answer), format!("origin admit forward admit {end} check"), "{name}");
    }
}

#[tokio::test]
async fn a_broken_link_cuts_a_stream_and_rejects_new_calls() {
    // [MSH-8] [MSH-19] [MSH-20]
    let mesh = Mesh::start().await;
    let mut stream = subscribed(&mesh).await;
    mesh.relay.set(Flow::Cut);
    let read = mesh.send(mesh.request("0xS:echo")).await;
    assert_eq!(shape(&read), "origin admit forward admit:502 check:502");
    assert!(read.replay().forwarding().unwrap().vouched.is_empty());
    while stream.next().await.unwrap().is_some() {}
    assert_cut_by_forwarder(&stream.finish().await.unwrap().into_answer().unwrap());

    let write = mesh.send(mesh.request("0xSW:0x001:color").body("red")).await;
    assert_eq!(shape(&write), "origin admit forward:503");
    let forward = write.replay().message.links[2].layer().unwrap();
    assert!(forward.value(FieldIndex::NO_EFFECT).is_some());
    mesh.relay.set(Flow::Open);
    mesh.until_status("0xS:0x001:color", Status::NOT_FOUND).await;
}

#[tokio::test]
async fn a_stream_ends_when_its_caller_stops_or_either_node_removes_the_other() {
    // [MSH-11] [MSH-20]
    let mesh = Mesh::start().await;
    let stream = subscribed(&mesh).await;
    stream.stop();
    assert_cut_by_forwarder(&stream.finish().await.unwrap().into_answer().unwrap());

    let stream = subscribed(&mesh).await;
    let (peer, away) = (mesh.shop.data().join("peers/bank"), mesh.shop.data().join("away"));
    fs::rename(&peer, &away).unwrap();
    assert_cut_by_forwarder(&stream.finish().await.unwrap().into_answer().unwrap());
    assert_eq!(shape(&mesh.send(mesh.request("0xS:echo")).await), "origin admit forward:403");
    fs::rename(&away, &peer).unwrap();
    mesh.until_status("0xS:echo", Status::OK).await;

    let stream = subscribed(&mesh).await;
    fs::remove_dir_all(mesh.bank.data().join("peers/shop")).unwrap();
    let answer = stream.finish().await.unwrap().into_answer().unwrap();
    assert!(answer.is_cut() && !answer.replay().forwarding().unwrap().seal.unwrap().is_interim());
    let rejected = mesh.send(mesh.request("0xS:echo")).await;
    assert_eq!(shape(&rejected), "origin admit forward admit:403 check");
}

#[tokio::test]
async fn links_outlive_key_rotations_on_both_sides() {
    // [MSH-3] [MSH-4]
    let mut mesh = Mesh::start().await;
    let list = |answer: Answer| answer.replay().forwarding()?.seal.map(|seal| seal.keys.number);
    let before = list(mesh.send(mesh.request("0xS:echo")).await);
    for (number, options) in [(1, &[][..]), (2, &["--now"])] {
        for node in [&mesh.bank, &mesh.shop] {
            let rotated = node.cmtpd(&[&["keys", "rotate"], options].concat());
            rotated.succeeded();
        }
        mesh.channel = cmtp_tests::mesh::channel(&mesh.shop, &mesh.identity);
        until("a call succeeds under the new keys", async || {
            let answer = mesh.channel.call(mesh.request("0xS:echo")).await;
            let answer = answer.ok().filter(Answer::is_success);
            answer.and_then(list) == before.map(|before| before + number)
        })
        .await;
    }
}

#[tokio::test]
async fn routes_and_consumer_groups_are_closed_to_peers() {
    // [MSH-14]
    let counter = Counter::start();
    let mesh = Mesh::with_bank(&counter.routes("")).await;
    let answer = mesh.send(mesh.request("0xSW:pay").body("1")).await;
    assert_eq!(shape(&answer), "origin admit forward admit dispatch:403 check");
    assert_eq!(counter.count("1"), 0);
    let member = mesh.request("0xE:orders").field(Field::new("group", "billing").unwrap());
    let ack = mesh.request("0xEW:orders:billing").field(Field::new("verb", "ack").unwrap());
    for request in [member, ack] {
        assert_eq!(mesh.send(request).await.status(), Status::NOT_IMPLEMENTED);
    }
}

#[tokio::test]
async fn a_stalled_api_of_a_peer_leaves_the_memory_for_bodies_to_others() {
    // [LIM-16]
    const LIMITS: &str = "[limits]\nbody-memory-max = 2000000\n";
    let body = "x".repeat(95_000);
    for (of_shop, of_bank) in [(LIMITS, ""), ("", LIMITS)] {
        let counter = Counter::start();
        let bank = Node::start(&format!("{}{of_bank}", counter.routes("peers = true")));
        let mesh = Mesh::of(Node::start(of_shop), bank).await;
        counter.hold(true);
        let send_after = async |count: u64, request: Request| {
            until("the earlier writes arrive", async || counter.count(&body) >= count).await;
            mesh.send(request.body(body.clone())).await
        };
        // Together, these exceed the address's share of the node.
        let stalled = (0..12).map(|count: u64| send_after(count.min(5), mesh.request("0xSW:pay")));
        let healthy = async {
            let echo = if of_shop.is_empty() {
                mesh.request("0xS:echo")
            } else {
                super::local("0xS:echo")
            };
            assert!(send_after(6, echo).await.is_success());
            // Five fit in the address's share of the route. One may exceed that, and one the route's share.
            assert!(counter.count(&body) <= 7, "{}", counter.count(&body));
            counter.hold(false);
        };
        tokio::join!(join_all(stalled), healthy);
    }
}

/// Subscribes to a channel of the bank, and waits until an event has arrived under a seal.
async fn subscribed(mesh: &Mesh) -> Streaming {
    let mut stream = mesh.channel.open(mesh.request("0xE:orders")).await.unwrap().keeping();
    let receiving =
        async { while stream.next().await.unwrap().unwrap().standing != ChunkVerdict::Sealed {} };
    // The subscription starts at some event of these.
    let publishing = until("an event arrives", async || {
        assert!(mesh.send(mesh.request("0xEW:orders").body("sold")).await.is_success());
        false
    });
    tokio::select! {
        () = receiving => stream,
        () = publishing => unreachable!("it never holds"),
    }
}

fn assert_cut_by_forwarder(answer: &Answer) {
    assert_eq!(shape(answer), "origin admit forward admit serve:200 check");
    let (replay, forwarding) = (answer.replay(), answer.replay().forwarding().unwrap());
    assert!(answer.is_cut() && forwarding.seal.unwrap().is_interim());
    assert_eq!(forwarding.vouched, 3..replay.message.links.len() - 2);
    assert_eq!((replay.verdict, &replay.process), (Verdict::Authentic, &ProcessVerdict::Follows));
}
