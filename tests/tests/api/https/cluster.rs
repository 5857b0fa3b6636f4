//! The listeners of a cluster's members.

use std::collections::BTreeMap;
use std::fs;

use cmtp_tests::cluster::{Cluster, succeeds};
use cmtp_tests::witness::until;
use cmtp_tests::{reserve_port, signal};

use super::super::client::Call;
use super::super::upstream::{HOLD, Upstream};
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
    let mut addresses = BTreeMap::new();
    for id in cluster.ids() {
        let port = reserve_port().to_string();
        fs::write(cluster[id].data().join("cmtpd.toml"), config.replace("PORT", &port)).unwrap();
        cluster.stop(id);
        cluster[id].restart();
        addresses.insert(id, format!("127.0.0.1:{port}"));
    }
    let send = |id: u64, call: &Call| call.try_to(&addresses[&id]).unwrap();
    let serving = |cluster: &Cluster, except: u64| {
        let is_ready =
            |id: &u64| *id != except && send(*id, &Call::new("GET /.cmtp/healthz")).status() == 200;
        until("a member serves", || cluster.ids().into_iter().find(is_ready))
    };
    let first = serving(&cluster, 0);
    let follower = cluster.ids().into_iter().find(|id| *id != first).unwrap();
    let rejected = send(follower, &with(&ada, "POST /"));
    assert!(
        rejected.status() == 503 && rejected.problem()["outcome-unknown"].is_null(),
        "{rejected}"
    );
    let link = send(first, &with(&removed, "POST /")).header("cmtp-proof").to_owned();
    let next = add_key(&cluster[follower], &["bob", "--next"]);
    succeeds(&cluster[follower], &["door", "key", "remove", "bob", "--old"]);
    assert_eq!(send(first, &with(&removed, "GET /")).status(), 401);
    // A new configuration leaves the keys as they are.
    let file = cluster.file("new.toml");
    fs::write(&file, config.replace("PORT", "0").replace("public", "timeout-ms = 90000\npublic"))
        .unwrap();
    succeeds(&cluster[first], &["cluster", "apply", "--yes", "--config", file.to_str().unwrap()]);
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

    assert_eq!([&ada, &removed].map(|key| send(second, &with(key, "POST /")).status()), [200, 401]);
    authentic(&cluster.did, send(second, &with(&next, &format!("GET {link}"))));
    succeeds(&cluster[second], &["keys", "rotate", "--now", "--root", &cluster.root()]);
    assert_eq!(send(second, &with(&ada, "POST /")).status(), 200);
    authentic(&cluster.did, send(second, &with(&next, &format!("GET {link}"))));
}
