//! A forwarder or a server that is a cluster.

use std::fs;

use cmtp_client::{Answer, Connection, PreparedRequest, Request, Status};
use cmtp_codec::Fqmn;
use cmtp_spec::{EntryType, FieldIndex};
use cmtp_tests::cluster::{Cluster, fails, succeeds, write_policies};
use cmtp_tests::load::Caller;
use cmtp_tests::mesh::{Counter, FORWARDABLE, Flow, PERMIT_ALL, Relay, forwarded, write_peer};
use cmtp_tests::notes::notes;
use cmtp_tests::{Node, until};
use tokio::task::block_in_place;

const CONFIG: &str = "[journal]\nsegment-bytes = 1048576\n";
const FORWARDING: &[&str] = &["--read", "0xP:**", "--write", "0xP:**"];

/// Gives the node `shop` every right in the data directory of `bank`.
fn serve(bank: &Node, shop: &str) {
    let rights = format!("read = {FORWARDABLE}\nwrite = {FORWARDABLE}");
    write_peer(bank.data(), "shop", shop, &rights, PERMIT_ALL);
}

/// Lets `caller` call the node `bank` at `address`, in the data directory of `shop`.
fn forward(shop: &Node, bank: &str, address: &str, caller: &Caller) {
    let settings = format!("address = \"{address}\"\ncallers = [\"{}\"]", caller.did());
    write_peer(shop.data(), "bank", bank, &settings, "");
    write_policies(shop, PERMIT_ALL);
}

/// Reads `target` until the response has this status.
async fn read(caller: &Caller, target: &str, status: Status) -> Answer {
    let (mut connection, mut found) = (caller.connect().await, None);
    until(&format!("{target} responds with {status}"), async || {
        let request = connection.prepare(Request::new(Fqmn::parse(target).unwrap())).unwrap();
        found.insert(caller.insist(&mut connection, &request).await).status() == status
    })
    .await;
    found.unwrap()
}

/// Sends a write again until the forwarder has its outcome.
async fn outcome(caller: &Caller, connection: &mut Connection, write: &PreparedRequest) -> Answer {
    let mut found = None;
    until("the write has an outcome", async || {
        found.insert(caller.insist(connection, write).await).status() != Status::RUNNING
    })
    .await;
    found.unwrap()
}

/// Kills the leader, and restarts it once another member leads.
fn fail_over(cluster: &mut Cluster) {
    block_in_place(|| {
        let leader = cluster.leader();
        cluster[leader].kill();
        assert_ne!(cluster.leader(), leader);
        cluster[leader].restart();
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_stands_once_when_the_server_fails_over() {
    // [MSH-16] [MSH-22] [CLU-25]
    let (shop, mut bank) = (Node::start(""), Cluster::single_node(CONFIG, None));
    serve(&bank[1], &shop.did);
    let is_noted =
        async || cmtp_tests::load::entries(&bank[1]).iter().any(|it| it["type"] == "peers");
    until("the single node has its peer", is_noted).await;
    block_in_place(|| {
        bank.init();
        bank.grow(3);
    });
    let (ada, teller) = (Caller::allowed(&shop, FORWARDING), bank.caller());
    let relay = Relay::start(&bank[2].address);
    forward(&shop, &bank.did, &relay.address.to_string(), &ada);
    let did = bank.did.clone();
    let at_bank = |target| forwarded(&did, target);
    read(&ada, &at_bank("0xS:echo"), Status::OK).await;
    let mut connection = ada.connect().await;
    let closed = ada.write(&connection, &at_bank("0xSW:0x001:closed"), "before");
    assert_eq!(outcome(&ada, &mut connection, &closed).await.status(), Status::CREATED);

    // The leader commits this write, and dies before the shop has its response.
    let open = ada.write(&connection, &at_bank("0xSW:0x001:open"), "during");
    relay.set(Flow::ToServer);
    tokio::select! {
        answer = connection.send(&open) => panic!("{answer:?}"),
        _committed = read(&teller, "0xS:0x001:open", Status::OK) => {}
    }
    fail_over(&mut bank);
    relay.set(Flow::Open);
    assert_eq!(outcome(&ada, &mut connection, &open).await.status(), Status::CREATED);
    for (key, value) in [("0xS:0x001:closed", "before"), ("0xS:0x001:open", "during")] {
        let answer = read(&ada, &at_bank(key), Status::OK).await;
        assert_eq!(answer.body().unwrap(), value);
        assert_eq!(answer.number(FieldIndex::STATE_VERSION), Some(1));
    }

    let root = bank.root();
    block_in_place(|| {
        bank.command(&["keys", "rotate", "--root", &root]);
        bank.command(&["cluster", "check"]);
        // This member has never had the directory of peers.
        bank.stop(3);
        succeeds(&bank[3], &["cluster", "recover", "--yes", "--root", &root]);
    });
    bank[3].restart();
    bank[3].kill();
    let lists = notes(&bank[3], EntryType::PEERS);
    assert!(matches!(&lists[..], [only] if only.contains(&shop.did)), "{lists:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_resumes_the_write_that_the_old_one_forwarded() {
    // [MSH-21] [CLU-25]
    let counter = Counter::start();
    let (mut shop, bank) = (
        block_in_place(|| Cluster::start(CONFIG, 3)),
        Node::start(&counter.routes("peers = true")),
    );
    let ada = Caller::allowed(shop.any(), FORWARDING);
    ada.set_addresses(&shop.addresses());
    serve(&bank, &shop.did);
    write_peer(shop[1].data(), "bank", &shop.did, "", "");
    let error = fails(&shop[1], &["cluster", "apply", "--yes"]);
    assert!(error.contains("the node's own DID"), "{error}");
    forward(&shop[1], &bank.did, &bank.address, &ada);
    let diff = shop.command(&["cluster", "apply", "--dry-run"]);
    assert!(diff.contains(&format!("+# bank/peer.toml\n+did = \"{}\"", bank.did)), "{diff}");
    shop.command(&["cluster", "apply", "--yes"]);
    let echo = forwarded(&bank.did, "0xS:echo");
    read(&ada, &echo, Status::OK).await;

    let mut connection = ada.connect().await;
    let write = ada.write(&connection, &forwarded(&bank.did, "0xSW:pay"), "order 1");
    counter.hold(true);
    tokio::select! {
        answer = connection.send(&write) => panic!("{answer:?}"),
        () = until("the service has the write", async || counter.count("order 1") == 1) => {}
    }
    let leader = shop.leader();
    shop[leader].kill();
    counter.hold(false);
    let answer = outcome(&ada, &mut connection, &write).await;
    assert_eq!((answer.status(), answer.body()), (Status::OK, Some("paid".into())));
    assert_eq!(counter.count("order 1"), 1);

    // [MSH-5] The old leader's checkpoint of the peer, and a conflict, reach every member.
    let name = format!("peer-logs/conflict-{}", bank.did.trim_start_matches("did:key:"));
    fs::write(shop[leader].data().join(&name), "a fork").unwrap();
    shop[leader].restart();
    for id in shop.ids() {
        let has_both = async || {
            let checkpoints = fs::read_dir(shop[id].data().join("peer-logs/logs"));
            checkpoints.is_ok_and(|it| it.count() > 0) && shop[id].data().join(&name).exists()
        };
        until("the member has the checkpoint and the conflict", has_both).await;
    }
    fail_over(&mut shop);
    read(&ada, &echo, Status::UNAVAILABLE).await;
    block_in_place(|| succeeds(&shop[1], &["peer", "accept", "bank"]));
    read(&ada, &echo, Status::OK).await;
    for id in shop.ids() {
        until("the conflict has ended", async || !shop[id].data().join(&name).exists()).await;
    }

    // A member without the directory leaves the peers alone. An empty directory removes them.
    shop.command(&["cluster", "check"]);
    assert!(succeeds(&shop[2], &["cluster", "apply", "--dry-run"]).contains("already has"));
    fs::remove_dir_all(shop[1].data().join("peers/bank")).unwrap();
    shop.command(&["cluster", "apply", "--yes"]);
    read(&ada, &echo, Status::FORBIDDEN).await;
    assert!(shop.command(&["cluster", "apply", "--dry-run"]).contains("already has"));
}
