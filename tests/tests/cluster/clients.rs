//! The command line, the door, the miner and services across a failover.

use std::fs::{self, File};
use std::io::Write;
use std::process::Command;
use std::sync::Arc;

use cmtp_tests::cluster::Cluster;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::http::{self, Service};
use cmtp_tests::load::{Load, check};
use cmtp_tests::{Home, NatsServer, Running, binary, python, stdout_of, witness};
use tokio::task::block_in_place;

use crate::cluster::{CONFIG, User, assert_sound};
use crate::crash::serve_orders;

/// Runs a command on a terminal. At its prompt, kills a process and then accepts.
const KILL_AT_PROMPT: &str = r#"
import os, pty, sys
def read(terminal, shown=[b""]):
    data = os.read(terminal, 4096)
    shown[0] += data
    if data and shown[0].endswith(b"[y/N] "):
        os.kill(int(sys.argv[1]), 9)
        os.write(terminal, b"y\n")
    return data
sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[2:], read)))
"#;

#[test]
fn clients_ride_out_a_failover() {
    // [CLU-1] [CLU-4] [CLU-28] [CLU-30]
    let files = tempfile::tempdir().unwrap();
    fs::write(files.path().join("hello"), "from the upstream").unwrap();
    let server = ["-u", "-m", "http.server", "0", "--bind", "127.0.0.1"];
    let upstream = Service::start(python().args(server).current_dir(files.path()));
    let api =
        format!("[[route]]\napi = \"files\"\nto = \"http://127.0.0.1:{}\"\n", upstream.port());
    let mut cluster = Cluster::single_node(&format!("{CONFIG}{api}"), None);
    let user = User::new(cluster.any());
    user.body(&cluster.url("0xSW:0x001:color"), &["--data", "blue"]);
    cluster.init();
    cluster.grow(3);
    // One home visits every member, so it would notice a second log or an older checkpoint.
    for id in cluster.ids() {
        assert_eq!(user.body(&cluster[id].url("0xS:0x001:color"), &["--receipt", "proof"]), "blue");
    }

    let (leader, follower) = (cluster.leader(), cluster.followers()[0]);
    let leader_first = format!("cmtp://{},{}", cluster[leader].address, cluster.addresses());
    let door = ApiDoor::spawn(&mut user.command(&["door", &leader_first, "--for", "files"]));
    let door_port = door.address.rsplit(':').next().unwrap().parse().unwrap();
    let fetch = || {
        let (head, body) = http::get(door_port, "/hello").unwrap();
        assert_eq!(body, b"from the upstream", "{head}");
    };
    let (events, queue) = (cluster.file("events"), cluster.file("queue"));
    let mut subscribe = user.command(&["sub", &format!("{leader_first}/news"), "--from", "1"]);
    let _subscriber = Running::start(subscribe.stdout(File::create(&events).unwrap()));
    let received = |expected: &str| {
        witness::until(expected, || {
            (fs::read_to_string(&events).unwrap() == expected).then_some(())
        });
    };
    fs::write(&queue, "1;0xEW:news;one\n").unwrap();
    let mut mine = Command::new(binary("cmtpd"));
    mine.args(["mine", "--follow", "--write", "0xE:news", "--data"]).arg(cluster[follower].data());
    let _miner = Running::start(mine.arg(&queue));
    let guest = Home::new();
    fetch();
    received("one\n");

    // The leader dies between the node's offer and the guest's consent.
    let mut login = python();
    login.args(["-c", KILL_AT_PROMPT, &cluster[leader].id().to_string()]).arg(binary("cmtp"));
    let shown = stdout_of(
        login
            .args(["login", &leader_first, "--pin", &cluster.did])
            .env("CMTP_HOME", guest.file("")),
    );
    assert_eq!(shown.matches("Open a session?").count(), 1, "{shown}");
    cluster[leader].kill();
    // Rewriting the file would empty it for a moment, and the miner would start over.
    let mut appended = File::options().append(true).open(&queue).unwrap();
    appended.write_all(b"2;0xEW:news;two\n").unwrap();
    fetch();
    received("one\ntwo\n");
    stdout_of(guest.command().args(["call", &cluster.url("0xS:echo"), "--retry", "2m"]));
    user.body(&cluster.url("0xSW:0x001:color"), &["--data", "green"]);

    cluster[leader].restart();
    cluster.command(&["cluster", "transfer", &leader.to_string()]);
    assert_eq!(
        user.body(&cluster[leader].url("0xS:0x001:color"), &["--receipt", "proof"]),
        "green"
    );
    user.body(&cluster.url("0xEW:news"), &["--data", "three"]);
    received("one\ntwo\nthree\n");
    cluster.command(&["cluster", "check"]);
    assert_sound(&cluster, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_gets_no_write_twice() {
    // [CLU-13] [NAT-20]
    let nats = NatsServer::start();
    let route = "[[route]]\ntarget = \"0xSW:orders:*\"\nto = \"nats:orders\"\n";
    let config = format!("bus = \"nats={}\"\n{CONFIG}{route}", nats.url);
    let mut cluster = block_in_place(|| Cluster::start(&config, 3));
    let (load, caller) = (Arc::new(Load::default()), Arc::new(cluster.caller()));
    serve_orders(&nats, Arc::clone(&load)).await;
    let write =
        |slot| Arc::clone(&load).write(Arc::clone(&caller), format!("0xSW:orders:{slot}"), slot);
    let slots: Vec<_> = (0..8).map(|slot| tokio::spawn(write(slot))).collect();
    for _ in 0..2 {
        load.reached(load.received().len() + 40).await;
        block_in_place(|| {
            let leader = cluster.leader();
            cluster[leader].kill();
            cluster.leader();
            cluster[leader].restart();
        });
    }
    load.reached(load.received().len() + 40).await;
    load.stop();
    futures::future::try_join_all(slots).await.unwrap();
    cluster.command(&["cluster", "check"]);
    cluster.ids().into_iter().for_each(|id| cluster[id].kill());
    check(&cluster[1], &load.received(), 0);
    let (served, confirmed) = (load.served.lock().unwrap(), load.confirmed.lock().unwrap());
    assert!(served.values().all(|times| *times == 1), "{served:?}");
    assert!(!confirmed.is_empty() && confirmed.iter().all(|body| served.contains_key(body)));
}
