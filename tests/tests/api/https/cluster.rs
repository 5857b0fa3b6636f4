//! The listeners of a cluster's members.

use std::collections::BTreeMap;
use std::fs;

use cmtp_tests::cluster::{Cluster, succeeds};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, reserve_port, signal};

use super::super::client::Call;
use super::super::upstream::{HOLD, Upstream};
use super::certificates::authority::{Authority, EXPIRED, VALID, is_accepted};
use super::{CONFIG, add_key, authentic, with};

#[test]
fn keys_and_links_follow_the_leader_and_no_write_runs_twice() {
    // [DOR-25]
    let upstream = Upstream::start();
    let config = CONFIG.replace("UPSTREAM", &upstream.url());
    let mut cluster = Cluster::single_node(&config.replace("PORT", "0"), None);
    // A single node's keys and their policy move into its cluster.
    let (ada, removed) = (add_key(&cluster[1], &["ada"]), add_key(&cluster[1], &["bob"]));
    cluster.init();
    cluster.grow(3);
    let addresses = cluster.restart_with_ports(&config);
    let send = |id: u64, call: &Call| call.try_to(&addresses[&id]).unwrap();
    let serving = |cluster: &Cluster, except: u64| {
        let is_ready =
            |id: &u64| *id != except && send(*id, &Call::new("GET /.cmtp/healthz")).status() == 200;
        until("a member serves", || cluster.ids().into_iter().find(is_ready))
    };
    let first = serving(&cluster, 0);
    // `cluster apply` would replace the cluster's policies with those of a new directory.
    assert!(
        cluster.ids().iter().all(|id| *id == 1 || !cluster[*id].data().join("policies").exists())
    );
    let follower = cluster.ids().into_iter().find(|id| *id != first).unwrap();
    let rejected = send(follower, &with(&ada, "POST /"));
    assert!(
        rejected.status() == 503 && rejected.problem()["outcome-unknown"].is_null(),
        "{rejected}"
    );
    let link = send(first, &with(&removed, "POST /")).header("cmtp-proof").to_owned();
    let next = add_key(&cluster[follower], &["bob", "--next"]);
    succeeds(&cluster[follower], &["api-key", "remove", "bob", "--old"]);
    assert_eq!(send(first, &with(&removed, "GET /")).status(), 401);
    // A new configuration leaves the keys as they are.
    let file = cluster.file("new.toml");
    fs::write(&file, config.replace("PORT", "0").replace("public", "timeout-ms = 90000\npublic"))
        .unwrap();
    succeeds(&cluster[first], &["cluster", "apply", "--yes", "--config", file.to_str().unwrap()]);
    upstream.take();

    // [INL-8] A caller who has asked for its proof is in the middle of a stream.
    let home = Home::new();
    let mut command = home.command();
    command.args([
        "door",
        &format!("http://{}", addresses[&first]),
        "--pin",
        &cluster.did,
        "--token",
        &ada,
    ]);
    let door = ApiDoor::spawn(&mut command);
    let events = Call::new("GET /events").header(HOLD, "1").send(&door.address).unwrap();
    let mut source = upstream.held();
    source.begin_events(&[]);
    source.chunk("data: first\n\n");
    let mut events = events.response().unwrap();
    assert_eq!(events.part().unwrap(), b"data: first\n\n");
    upstream.take();

    let sent = with(&ada, "POST /pay").header(HOLD, "1").send(&addresses[&first]).unwrap();
    let held = upstream.held();
    signal(cluster[first].id(), "STOP");
    let second = serving(&cluster, first);
    signal(cluster[first].id(), "CONT");
    held.respond(200, &[], b"paid");
    let response = sent.response().unwrap().finish().unwrap();
    assert!(
        response.status() == 500 && response.problem()["outcome-unknown"] == true,
        "{response}"
    );
    assert_eq!(upstream.take().len(), 1);
    let part = door.proof(events.head.id()).with_added_extension("part");
    drop(source);
    events.assert_broken();
    assert!(cmtp_tests::text(&fs::read(part).unwrap()).contains("data: first"));

    assert_eq!([&ada, &removed].map(|key| send(second, &with(key, "POST /")).status()), [200, 401]);
    authentic(&cluster.did, send(second, &with(&next, &format!("GET {link}"))));
    succeeds(&cluster[second], &["keys", "rotate", "--now", "--root", &cluster.root()]);
    assert_eq!(send(second, &with(&ada, "POST /")).status(), 200);
    authentic(&cluster.did, send(second, &with(&next, &format!("GET {link}"))));
}

#[test]
fn a_leader_with_an_expired_certificate_hands_over_only_to_a_usable_one() {
    // [CLU-37]
    let upstream = Upstream::start();
    let config = CONFIG.replace("UPSTREAM", &upstream.url()).replace('*', "a.test");
    let mut cluster = Cluster::start(&config.replace("PORT", "0"), 3);
    let root = Authority::root("root", VALID);
    let roots = cluster.file("root.pem");
    fs::write(&roots, &root.pem).unwrap();
    let mut members = BTreeMap::new();
    for id in cluster.ids() {
        let (port, file) = (reserve_port(), cluster.file(&format!("{id}.pem")));
        fs::write(&file, root.leaf(&["a.test"], EXPIRED)).unwrap();
        // Only the journal has the host name.
        let own =
            format!("[https]\nlisten = \"127.0.0.1:{port}\"\ncert = {file:?}\nkey = {file:?}\n");
        fs::write(cluster[id].data().join("cmtpd.toml"), own).unwrap();
        members.insert(id, (port, file));
        cluster.stop(id);
    }
    for id in members.keys() {
        cluster[*id].relaunch();
    }
    let log = |id: u64| cluster[id].log();
    let hand_overs = || {
        members
            .keys()
            .map(|id| log(*id).matches("because it has a certificate").count())
            .sum::<usize>()
    };
    let [other_name, renewed] = cluster.followers()[..] else { panic!("two followers") };
    fs::write(&members[&other_name].1, root.leaf(&["other.test"], VALID)).unwrap();
    until("a follower loads it", || log(other_name).contains("not for a.test").then_some(()));
    assert_eq!(hand_overs(), 0);

    fs::write(&members[&renewed].1, root.leaf(&["a.test"], VALID)).unwrap();
    until("the renewed member leads", || (cluster.leader() == renewed).then_some(()));
    assert!(is_accepted("a.test", members[&renewed].0, &roots));
    assert!(hand_overs() <= 1);

    // A follower protects the names that it would serve.
    let loads = || log(other_name).matches("loaded a new certificate").count();
    let before = loads();
    fs::write(&members[&other_name].1, root.leaf(&["a.test"], VALID)).unwrap();
    until("the follower is repaired", || (loads() > before).then_some(()));
    fs::write(&members[&other_name].1, root.leaf(&["other.test"], VALID)).unwrap();
    let rejection = "the certificate is not for a.test";
    until("the follower holds it back", || log(other_name).contains(rejection).then_some(()));
    assert!(is_accepted("a.test", members[&other_name].0, &roots));
}
