//! Retried writes are executed once, then served from the record.
//! `cmtp-spec/spec/14-idempotency.md`.

use std::fs;

use cmtp_codec::{Field, Layer, SigningKey};
use cmtp_spec::{EntryType, FieldIndex, JournalMode, Status};
use cmtp_tests::clock::Clock;
use cmtp_tests::load::{Caller, Receipt, entries};
use cmtp_tests::wire::{Answer, Forge, Wire, salt, signed};
use cmtp_tests::{NatsServer, Node, OutputExt, round_trip};
use futures::StreamExt;
use serde_json::{Value, json};

fn key(seed: u8) -> SigningKey {
    SigningKey::from_seed(&[seed; 32]).unwrap()
}

fn write(wire: &Wire, key: &SigningKey, target: &str, body: &str) -> Layer {
    signed(wire.origin(key, target).with_body(salt(), body.to_owned()), key)
}

/// Gives `origin` the id of `other`.
fn with_id_of(other: &Layer, mut origin: Layer) -> Layer {
    let is_id = |field: &&mut Field| field.name.index() == Some(FieldIndex::MESSAGE_ID);
    let id = other.value(FieldIndex::MESSAGE_ID).unwrap().clone();
    origin.public.iter_mut().find(is_id).unwrap().value = id;
    origin
}

async fn send(wire: &Wire, node: &Node, key: &SigningKey, origin: &Layer) -> Answer {
    let mut token = Forge::new(node, key.public());
    token.claims["scope"]["write"] = json!(["0xS:**", "0xE:**", "0xR:**"]);
    wire.exchange(&[wire.auth(&token.token(), key)], origin).await.answer()
}

fn version(answer: &Answer) -> Option<u64> {
    let layers = answer.replay.message.links.iter().filter_map(|link| link.layer());
    layers.filter_map(|layer| layer.number(FieldIndex::STATE_VERSION)).last()
}

#[tokio::test]
async fn responses_are_the_same_with_and_without_the_index() {
    // [IDM-1] [IDM-2] [ERA-5]
    let mut node = Node::start("");
    let wire = Wire::connect(&node).await;
    let targets =
        ["0xSW:0x001:color", "0xSW:0x001:secret", "0xEW:news", "0xRW:register:a.example:0xS:echo"];
    let origins = targets.map(|target| write(&wire, &key(1), target, "blue"));
    for origin in &origins {
        assert_eq!(send(&wire, &node, &key(1), origin).await.status(), Status::CREATED);
    }
    let secret = send(&wire, &node, &key(1), &origins[1]).await.replay.message.seal.hash;
    let erased = node.cmtpd(&["erase", "--forget", &secret.to_string(), "--yes"]);
    erased.succeeded();
    let mut answered = Vec::new();
    for has_index in [true, false] {
        node.kill();
        if !has_index {
            fs::remove_file(node.data().join("index")).unwrap();
        }
        node.restart();
        let wire = Wire::connect(&node).await;
        let mut answers = Vec::new();
        for origin in &origins {
            let again = send(&wire, &node, &key(1), origin).await;
            let other = with_id_of(origin, wire.origin(&key(1), "0xSW:0x001:other"));
            let other = send(&wire, &node, &key(1), &signed(other, &key(1))).await.status();
            let seal = again.replay.message.seal.clone();
            let receipt = seal.receipt.filter(|_| seal.recorded);
            answers.push((again.status(), receipt, version(&again), other));
        }
        for target in ["0xS:0x001:color", "0xS:0x001:secret", "0xR:a.example"] {
            let read = signed(wire.origin(&key(1), target), &key(1));
            let read = send(&wire, &node, &key(1), &read).await;
            answers.push((read.status(), None, version(&read), Status::NONE));
        }
        answered.push(answers);
    }
    assert_eq!(answered[0], answered[1]);
    let statuses: Vec<_> = answered[0].iter().map(|answer| (answer.0, answer.3)).collect();
    let (done, reused) = (Status::CREATED, Status::ID_REUSED);
    assert_eq!(
        statuses[..4],
        [(done, reused), (Status::ERASED, reused), (done, reused), (done, reused)]
    );
}

#[tokio::test]
async fn lost_response_is_replayed_from_the_record() {
    // [IDM-2]
    let mut node = Node::start("");
    let wire = Wire::connect(&node).await;
    let origin = write(&wire, &key(1), "0xSW:0x001:color", "blue");
    let token = Forge::new(&node, key(1).public()).token();
    // Lose the response: don't read it, and close the connection once it is journalled.
    let (mut lost, recv) = wire.open().await;
    let mut bytes = bytes::BytesMut::new();
    wire.auth(&token, &key(1)).encode(&mut bytes);
    origin.encode(&mut bytes);
    lost.write_all(&bytes).await.unwrap();
    lost.finish().unwrap();
    drop(recv);
    wire.connection.close(0_u32.into(), b"");
    let again = Wire::connect(&node).await;
    let recorded = send(&again, &node, &key(1), &origin).await;
    assert_eq!((recorded.status(), version(&recorded)), (Status::CREATED, Some(1)));
    // The second request may have been the one that executed. The third is certainly served from
    // the record.
    let third = send(&Wire::connect(&node).await, &node, &key(1), &origin).await;
    assert!(third.replay.message.seal.recorded);
    let first = recorded.replay.message.seal.receipt.clone();
    assert_eq!(third.replay.message.seal.receipt, first, "its first R0, and no new entry");
    // The same applies after the node is killed.
    node.kill();
    node.restart();
    let fourth = send(&Wire::connect(&node).await, &node, &key(1), &origin).await;
    assert!(fourth.replay.message.seal.recorded);
    assert_eq!(fourth.replay.message.seal.receipt, first);
    node.kill();
    // The node's own sessions use 0xIW.
    let is_ours = |entry: &&Value| entry["executed_write"] == true && entry["opcode"] == "0xSW";
    assert_eq!(entries(&node).iter().filter(is_ours).count(), 1, "one effect");
}

#[tokio::test]
async fn a_write_that_was_done_is_not_told_to_use_a_new_id() {
    // [IDM-9]
    let (clock, folder) = (Clock::new(), tempfile::tempdir().unwrap());
    let node = clock.start(folder.path(), "").unwrap();
    let wire = Wire::connect(&node).await;
    let done = write(&wire, &key(1), "0xSW:0x001:color", "blue");
    assert_eq!(send(&wire, &node, &key(1), &done).await.status(), Status::CREATED);
    let unsent = write(&wire, &key(1), "0xSW:0x001:color", "red");
    let read = wire.origin(&key(1), "0xS:0x001:color");
    let late = async |minutes: u64, origin: &Layer| {
        clock.set(&format!("+{minutes}m"));
        let mut token = Forge::new(&node, key(1).public());
        for claim in ["iat", "nbf", "exp"] {
            token.claims[claim] = (token.claims[claim].as_u64().unwrap() + minutes * 60).into();
        }
        let answer = wire.exchange(&[wire.auth(&token.token(), &key(1))], origin).await.answer();
        (answer.status(), answer.remedy().to_owned())
    };
    // After three hours the node may have dropped its record.
    for (minutes, status) in
        [(5, Status::TOO_LATE), (70, Status::ID_OUTSIDE_WINDOW), (180, Status::ID_OUTSIDE_WINDOW)]
    {
        assert_eq!(late(minutes, &done).await, (status, "look-before-retry".to_owned()));
        assert_eq!(late(minutes, &read).await, (status, "new-id".to_owned()));
        if minutes < 120 {
            assert_eq!(late(minutes, &unsent).await, (status, "new-id".to_owned()));
        }
    }
}

#[tokio::test]
async fn writes_go_on_after_the_clock_was_ahead_for_hours() {
    // [IDM-2] [IDM-3]
    let (clock, folder) = (Clock::new(), tempfile::tempdir().unwrap());
    let mut node = clock.start(folder.path(), "").unwrap();
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    let first = caller.write(&connection, "0xSW:0x001:color", "blue");
    assert_eq!(connection.send(&first).await.unwrap().status(), Status::CREATED);
    // Each start opens a session, which is a write. The second start rebuilds the index and so
    // drops the future-dated id.
    for time in ["+24h", "+27h"] {
        node.kill();
        fs::remove_file(node.data().join("index")).unwrap();
        clock.set(time);
        node.restart();
    }
    clock.set("+0");
    connection = caller.connect().await;
    let second = caller.write(&connection, "0xSW:0x001:color", "red");
    let is_served = async || caller.insist(&mut connection, &second).await.is_success();
    cmtp_tests::until("a write is served", is_served).await;
    let is_known = async || caller.insist(&mut connection, &first).await.is_success();
    cmtp_tests::until("the dropped ids are read again", is_known).await;
    let again = caller.insist(&mut connection, &first).await;
    assert!(again.is_recorded() && again.status() == Status::CREATED, "{again:?}");
}

#[tokio::test]
async fn the_library_does_not_offer_a_new_request_for_a_write_that_was_done() {
    // [IDM-9] [IDM-10]
    let (clock, folder) = (Clock::new(), tempfile::tempdir().unwrap());
    let node = clock.start(folder.path(), "").unwrap();
    let connection = Caller::new(&node).connect().await;
    let request = cmtp_client::Request::new(cmtp_codec::Fqmn::parse("0xSW:0x001:color").unwrap());
    let request = request.body("blue").valid_for(std::time::Duration::from_secs(240));
    let request = connection.prepare(request).unwrap();
    assert_eq!(connection.send(&request).await.unwrap().status(), Status::CREATED);
    clock.set("+5m");
    let again = connection.send(&request).await.unwrap();
    assert_eq!((again.status(), again.retry()), (Status::TOO_LATE, cmtp_spec::Retry::Never));
    assert!(again.is_outcome_unknown());
}

#[tokio::test]
async fn id_is_bound_to_its_caller_and_its_bytes() {
    // [IDM-1] [IDM-5]
    let node = Node::start("");
    let wire = Wire::connect(&node).await;
    let first = write(&wire, &key(1), "0xSW:0x001:color", "blue");
    assert_eq!(send(&wire, &node, &key(1), &first).await.status(), Status::CREATED);
    let with_id = |key: &SigningKey, body: &str| {
        let origin = wire.origin(key, "0xSW:0x001:color").with_body(salt(), body.to_owned());
        signed(with_id_of(&first, origin), key)
    };
    let other = send(&wire, &node, &key(1), &with_id(&key(1), "green")).await;
    assert_eq!(other.status(), Status::ID_REUSED);
    // The 422 reveals neither the layers nor the receipt of the first write.
    assert_eq!(other.replay.message.links.len(), 2);
    assert!(!other.replay.message.seal.recorded);
    // Another caller with the same id has a write of its own.
    let stranger = send(&wire, &node, &key(2), &with_id(&key(2), "red")).await;
    assert_eq!((stranger.status(), version(&stranger)), (Status::OK, Some(2)));
    assert!(!stranger.replay.message.seal.recorded);
    // A rejected request claims no id, so the id can be reused with other bytes.
    let conflict = wire.origin(&key(1), "0xSW:0x001:color").with_body(salt(), "x");
    let conflict = conflict.with_public(Field::number(FieldIndex::IF_STATE_VERSION, 9));
    let conflict = signed(conflict, &key(1));
    let refused = send(&wire, &node, &key(1), &conflict).await;
    assert_eq!(refused.status(), Status::VERSION_CONFLICT);
    let again = send(&wire, &node, &key(1), &conflict).await;
    assert!(!again.replay.message.seal.recorded, "it was looked at again");
}

#[tokio::test]
async fn concurrent_duplicates_execute_once() {
    // [IDM-2]
    let node = Node::start("");
    let wire = Wire::connect(&node).await;
    let origin = write(&wire, &key(1), "0xSW:0x001:color", "blue");
    let caller = key(1);
    let sends = (0..20).map(|_| send(&wire, &node, &caller, &origin));
    let answers = futures::future::join_all(sends).await;
    let recorded = answers.iter().filter(|answer| answer.replay.message.seal.recorded).count();
    assert_eq!(recorded, 19);
    assert!(answers.iter().all(|answer| version(answer) == Some(1)));
}

#[tokio::test]
async fn write_in_flight_at_a_crash_has_an_unknown_outcome() {
    // [IDM-2] [PRC-6] [JRN-2] [JRN-6]
    let nats = NatsServer::start();
    let mut node = Node::start(&format!(
        "bus = \"nats={}\"\n[[route]]\ntarget = \"0xSW:orders:*\"\nto = \"nats:orders\"\n",
        nats.url
    ));
    let service = async_nats::connect(&nats.url).await.unwrap();
    let mut orders = service.subscribe("orders").await.unwrap();
    round_trip(&service).await;
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    let request = caller.write(&connection, "0xSW:orders:new", "an order");
    // The node dies after the service has received the order, but before it replies.
    tokio::select! {
        answer = connection.send(&request) => panic!("{answer:?}"),
        order = orders.next() => assert_eq!(order.unwrap().payload, "an order"),
    }
    node.kill();
    node.restart();
    let answer = caller.insist(&mut connection, &request).await;
    assert_eq!(answer.status(), Status::INTERNAL_ERROR);
    assert_eq!(answer.remedy(), Some("look-before-retry"));
    assert!(answer.fields().any(|field| field.name.index() == Some(FieldIndex::OUTCOME_UNKNOWN)));
    let receipt = Receipt::of(&answer);
    assert!(receipt.recorded);
    assert_eq!(
        answer.replay().message.seal.receipt.as_ref().unwrap().entry_type,
        EntryType::OUTCOME
    );
    // The service received no second request.
    service.publish("orders", "end".into()).await.unwrap();
    assert_eq!(orders.next().await.unwrap().payload, "end");
}

#[tokio::test]
async fn a_write_without_effect_frees_its_id() {
    // [PRC-6] [IDM-5]
    let nats = NatsServer::start();
    let node = Node::start(&format!(
        "bus = \"nats={}\"\n[[route]]\ntarget = \"0xSW:orders:*\"\nto = \"nats:orders\"\n",
        nats.url
    ));
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    let request = caller.write(&connection, "0xSW:orders:new", "an order");
    let refused = caller.insist(&mut connection, &request).await;
    assert_eq!(refused.status(), Status::UNAVAILABLE);
    assert!(refused.fields().any(|field| field.name.index() == Some(FieldIndex::NO_EFFECT)));
    // With a service listening, the same bytes are executed once.
    let service = async_nats::connect(&nats.url).await.unwrap();
    let mut orders = service.subscribe("orders").await.unwrap();
    round_trip(&service).await;
    tokio::spawn(async move {
        while let Some(order) = orders.next().await {
            service.publish(order.reply.unwrap(), "taken".into()).await.unwrap();
        }
    });
    let taken = caller.insist(&mut connection, &request).await;
    assert_eq!((taken.status(), taken.body().unwrap().as_ref()), (Status::OK, &b"taken"[..]));
    let recorded = caller.insist(&mut connection, &request).await;
    assert!(Receipt::of(&recorded).recorded);
}

#[tokio::test]
async fn caller_can_raise_but_not_lower_the_journal_mode() {
    // [RCP-3] [RCP-14] [JRN-3]
    let node = Node::start("[journal]\nmode = \"async\"\n");
    let wire = Wire::connect(&node).await;
    let mode = |answer: &Answer| {
        let receipt = answer.replay.message.seal.receipt.clone().unwrap();
        (receipt.statement.mode, receipt.index().is_some())
    };
    let plain = signed(wire.origin(&key(1), "0xS:echo"), &key(1));
    let answer = send(&wire, &node, &key(1), &plain).await;
    assert_eq!(mode(&answer), (JournalMode::ASYNC, false));
    let wal = Field::octet(FieldIndex::JOURNAL, JournalMode::WAL.0);
    let wal = signed(wire.origin(&key(1), "0xS:echo").with_public(wal), &key(1));
    assert_eq!(mode(&send(&wire, &node, &key(1), &wal).await), (JournalMode::WAL, true));
    let node = Node::start("");
    let wire = Wire::connect(&node).await;
    let less = Field::octet(FieldIndex::JOURNAL, JournalMode::ASYNC.0);
    let less = signed(wire.origin(&key(1), "0xS:echo").with_public(less), &key(1));
    assert_eq!(mode(&send(&wire, &node, &key(1), &less).await), (JournalMode::WAL, true));
}

#[tokio::test]
async fn each_of_many_callers_detects_a_node_restart() {
    let mut node = Node::start("");
    let caller = Caller::new(&node);
    let echo = || {
        cmtp_client::Request::new(cmtp_codec::Fqmn::parse("0xS:echo").unwrap())
            .unsigned()
            .valid_for(std::time::Duration::from_secs(60))
    };
    let mut channels = Vec::new();
    for _ in 0..100 {
        let channel = caller.channel();
        assert!(channel.call(echo()).await.unwrap().is_success());
        channels.push(channel);
    }
    node.kill();
    node.restart();
    for answer in futures::future::join_all(channels.iter().map(|it| it.call(echo()))).await {
        assert!(answer.unwrap().is_success());
    }
}
