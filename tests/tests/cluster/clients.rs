//! The command line, the door, the miner and services across a failover.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::Arc;

use cmtp_tests::cluster::Cluster;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::http::{self, Service};
use cmtp_tests::load::{Load, check};
use cmtp_tests::mesh::{Flow, Relay};
use cmtp_tests::{
    Home, NatsServer, Node, OutputExt, Running, binary, python, reserve_port, stdout_of, witness,
};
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

/// Two addresses of one node. Each can fail as a follower does.
struct Addresses {
    first: Relay,
    second: Relay,
}

impl Addresses {
    /// Starts relays on one port of two IP addresses. Only the first works.
    fn new(node: &Node) -> Self {
        let port = reserve_port();
        let relay = |host| Relay::start_at(&format!("{host}:{port}"), &node.address);
        let addresses = Self { first: relay("127.0.0.1"), second: relay("127.0.0.2") };
        addresses.second.set(Flow::Cut);
        addresses
    }

    fn url(&self, node: &Node) -> String {
        format!("cmtp://{}@{},{}", node.did, self.first.address, self.second.address)
    }

    /// Makes only the second address work, and waits until the client has closed its connection to
    /// the first. A connection that times out ends without a packet.
    fn fail_over(&self) {
        self.first.set(Flow::Cut);
        self.second.set(Flow::Open);
        witness::until("the client moves before its connection times out", || {
            let moved = self.second.arrivals().first?;
            (self.first.arrivals().last_established? > moved).then_some(())
        });
    }
}

/// An HTTP service whose responses the test writes.
struct Upstream(TcpListener);

impl Upstream {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Self(listener)
    }

    /// Returns a node's configuration with this service as the API `slow`.
    fn config(&self) -> String {
        let address = self.0.local_addr().unwrap();
        format!("{CONFIG}[[route]]\napi = \"slow\"\nto = \"http://{address}\"\n")
    }

    /// Waits for a request without a body.
    fn request(&self) -> TcpStream {
        witness::until("the service gets a request", || self.next_request())
    }

    fn next_request(&self) -> Option<TcpStream> {
        let (stream, _) = self.0.accept().ok()?;
        // A connection without a request is a check of the service's health.
        BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty)?;
        Some(stream)
    }
}

fn respond(mut request: TcpStream) {
    let response = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 4\r\n\r\ndone";
    request.write_all(response.as_bytes()).unwrap();
}

#[test]
fn a_door_leaves_a_silent_address_and_its_write_runs_once() {
    // [CLU-45] [CLU-46]
    let upstream = Upstream::new();
    let node = Node::start(&upstream.config());
    let (user, addresses) = (User::new(&node), Addresses::new(&node));
    let options = ["door", &addresses.url(&node), "--for", "slow", "--write", "0xS:slow:**"];
    let door = ApiDoor::spawn(&mut user.command(&options));
    let mut client = TcpStream::connect(&door.address).unwrap();
    let post = "POST /pay HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    client.write_all(post.as_bytes()).unwrap();
    let write = upstream.request();
    addresses.fail_over();
    respond(write);
    let response = std::io::read_to_string(client).unwrap();
    assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("done"), "{response}");
    assert!(upstream.next_request().is_none());
}

#[test]
fn a_waiting_subscriber_moves_to_another_address_of_its_host_name() {
    // [CLU-45]
    let node = Node::start(CONFIG);
    let (user, addresses) = (User::new(&node), Addresses::new(&node));
    let (hosts, events) = (user.home.file("hosts"), user.home.file("events"));
    fs::write(&hosts, "127.0.0.1 members.test\n127.0.0.2 members.test\n").unwrap();
    let url = format!("cmtp://{}@members.test:{}/news", node.did, addresses.first.address.port());
    let mut subscribe = Command::new("unshare");
    subscribe.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#]);
    subscribe.arg(hosts).arg(binary("cmtp")).args(["sub", &url, "--from", "1"]);
    subscribe.env("CMTP_HOME", user.home.file("")).env("CMTP_TOKEN", &user.token);
    subscribe.env("RESOLV_MULTI", "on").stdout(File::create(&events).unwrap());
    let _subscriber = Running::start(&mut subscribe);
    let deliver = |event: &str, all: &str| {
        user.body(&node.url("0xEW:news"), &["--data", event]);
        witness::until(all, || (fs::read_to_string(&events).unwrap() == all).then_some(()));
    };
    deliver("one", "one\n");
    addresses.fail_over();
    deliver("two", "one\ntwo\n");
}

#[test]
fn a_pause_of_all_addresses_ends_no_request() {
    // [CLU-46]
    let upstream = Upstream::new();
    let node = Node::start(&upstream.config());
    let (user, addresses) = (User::new(&node), Addresses::new(&node));
    let mut call = user.command(&["call", &format!("{}/0xS:slow:report", addresses.url(&node))]);
    let call = call.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let read = upstream.request();
    addresses.first.set(Flow::Held);
    addresses.second.set(Flow::Held);
    witness::until("the client tries the other address", || addresses.second.arrivals().first);
    addresses.first.set(Flow::Open);
    addresses.second.set(Flow::Open);
    respond(read);
    let output = call.wait_with_output().unwrap();
    assert_eq!(output.out().trim_end(), "done", "{output:?}");
    assert!(upstream.next_request().is_none());
}

#[test]
fn errors_without_a_majority_name_the_leader() {
    let upstream = Upstream::new();
    let mut cluster = Cluster::start(&upstream.config(), 3);
    let user = User::new(cluster.any());
    let start =
        |arguments: &[&str]| user.command(arguments).stderr(Stdio::piped()).spawn().unwrap();
    let read = start(&["get", &cluster.url("slow:report")]);
    let _read = upstream.request();
    let write = start(&["call", &cluster.url("0xSW:slow:report"), "--retry", "25s"]);
    let _write = upstream.request();
    for follower in cluster.followers() {
        cluster[follower].kill();
    }
    let [read, write] = [read, write].map(|it| it.wait_with_output().unwrap().err());
    assert!(!read.contains("effect"), "{read}");
    assert!(write.contains("may or may not have taken effect"), "{write}");
    // The member that rejects the connection explains more than those that are down.
    let new = start(&["get", &cluster.url("slow:report")]).wait_with_output().unwrap().err();
    for error in [read, write, new] {
        assert!(error.contains("leader") && error.contains("majority"), "{error}");
    }
}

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
