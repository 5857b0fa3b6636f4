//! Upstreams with a host name. The node has its own `/etc/hosts`, and asks no name server.

use std::fs;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, reserve_port};
use socket2::SockRef;

use crate::api::client::Call;
use crate::api::scene::{Scene, upstream_metric};
use crate::api::upstream::{DROP, Upstream};

/// A node whose API is at one port of one name.
struct Named {
    door: ApiDoor,
    scene: Scene,
    files: Home,
    name: &'static str,
    metrics: u16,
}

impl Named {
    /// `keys` are further keys of the route.
    fn start(name: &'static str, port: u16, addresses: &[&str], keys: &str) -> Self {
        let files = Home::empty();
        let metrics = reserve_port();
        fs::write(files.file("hosts"), hosts(name, addresses)).unwrap();
        fs::write(files.file("nsswitch"), "hosts: files\n").unwrap();
        let script = "mount --bind \"$0/hosts\" /etc/hosts; mount --bind \"$0/nsswitch\" /etc/nsswitch.conf; \
                      RESOLV_MULTI=on exec \"$@\"";
        let plain = if name == "localhost" { "" } else { "plain = true" };
        let config = format!(
            "[[route]]\napi = \"shop\"\nto = \"http://{name}:{port}\"\n{plain}\n{keys}\n\
             [http]\nlisten = \"127.0.0.1:{metrics}\"\n"
        );
        let folder = files.file("");
        let scene = Scene::wrapped(
            &config,
            &["unshare", "--mount", "sh", "-ec", script, folder.to_str().unwrap()],
        );
        Self { door: scene.door(&[]), scene, files, name, metrics }
    }

    /// Overwrites the file in one write, so that the node never reads an empty one.
    fn resolve_to(&self, addresses: &[&str]) {
        let mut file = fs::File::options().write(true).open(self.files.file("hosts")).unwrap();
        file.write_all(hosts(self.name, addresses).as_bytes()).unwrap();
    }

    #[track_caller]
    fn succeeds(&self, line: &str, count: usize) {
        for _ in 0..count {
            let response = Call::new(line).to(&self.door);
            assert_eq!(response.status(), 200, "{response}\n{}", self.log());
        }
    }

    fn log(&self) -> String {
        self.scene.node.log()
    }

    fn await_log(&self, text: &str) {
        self.scene.node.await_log(text);
    }

    fn is_up(&self) -> bool {
        upstream_metric(self.metrics, "up", &[]) == 1
    }
}

#[test]
fn calls_follow_the_name_although_the_old_server_still_runs() {
    let (port, [old, new]) = servers();
    let named = Named::start(NAME, port, &[FIRST], "");
    named.succeeds("GET /a", 1);
    named.resolve_to(&[SECOND]);
    until("a call reaches the new address", || {
        named.succeeds("GET /a", 1);
        new.take().pop()
    });
    old.take();
    named.succeeds("GET /a", 3);
    assert_eq!([old.take().len(), new.take().len()], [0, 3]);
}

#[test]
fn a_server_that_restarts_at_another_address_loses_no_call() {
    let (port, [mut old, new]) = servers();
    let named = Named::start(NAME, port, &[FIRST], "keepalive = false");
    named.succeeds("POST /a", 1);
    named.resolve_to(&[SECOND]);
    old.stop();
    named.succeeds("POST /a", 1);
    assert_eq!([old.take().len(), new.take().len()], [1, 1]);
}

#[test]
fn a_write_that_is_delayed_by_dead_addresses_goes_to_none_that_has_left_the_name() {
    let port = reserve_port();
    let _dead = [FIRST, SECOND].map(|address| unresponsive(address, port));
    let addresses = ["127.0.0.4", "127.0.0.5"];
    let [old, new] = addresses.map(|address| Upstream::start_at(format!("{address}:{port}")));
    let named = Named::start(NAME, port, &[FIRST, SECOND, addresses[0]], "");
    let sent = Call::new("POST /a").send(&named.door.address).unwrap();
    // Two attempts to connect take twice as long as the node's interval between lookups.
    until("the node connects", || is_connecting(port).then_some(()));
    named.resolve_to(&[addresses[1]]);
    assert_eq!(sent.response().unwrap().head.status(), 200);
    assert_eq!([old.take().len(), new.take().len()], [0, 1]);
}

#[test]
fn the_addresses_take_turns_and_no_write_runs_twice() {
    // [HTP-9] [HTP-14]
    let (port, [mut first, second]) = servers();
    let named = Named::start(NAME, port, &[FIRST, SECOND, FIRST], "keepalive = false");
    named.succeeds("POST /a", 6);
    assert_eq!([first.take().len(), second.take().len()], [3, 3]);
    let lost = Call::new("POST /a").header(DROP, "1").to(&named.door);
    assert_eq!(lost.problem()["outcome-unknown"], true, "{lost}");
    assert_eq!(first.take().len() + second.take().len(), 1);
    first.stop();
    named.succeeds("POST /a", 4);
    assert_eq!(second.take().len(), 4);
    named.await_log(&format!("address=\"{FIRST}\""));
    assert!(named.is_up());
}

#[test]
fn each_address_has_its_own_health_check() {
    // [HTP-38]
    let (port, [mut first, second]) = servers();
    first.stop();
    let _frozen = TcpListener::bind((FIRST, port)).unwrap();
    let named =
        Named::start(NAME, port, &[FIRST, SECOND], "health = \"/health\"\ntimeout-ms = 20000");
    named.await_log("fails its health check");
    until("the other one passes", || named.is_up().then_some(()));
    named.succeeds("POST /a", 4);
    assert_eq!(second.take().iter().filter(|it| it.line.starts_with("POST")).count(), 4);
}

#[test]
fn a_sticky_caller_keeps_its_address_across_reloads() {
    let (port, servers) = servers();
    let named = Named::start(NAME, port, &[FIRST, SECOND], "sticky = true");
    for addresses in [[SECOND, FIRST], [FIRST, SECOND]] {
        named.succeeds("GET /a", 2);
        named.resolve_to(&addresses);
        named.scene.node.reload();
    }
    named.succeeds("GET /a", 2);
    assert!(servers.iter().any(|it| it.take().len() == 6));
}

#[test]
fn a_failing_resolver_keeps_the_last_addresses() {
    let (port, _servers) = servers();
    let named = Named::start(NAME, port, &[], "keepalive = false");
    assert_eq!(Call::new("POST /a").to(&named.door).status(), 503);
    assert!(!named.is_up());
    named.resolve_to(&[FIRST]);
    named.succeeds("POST /a", 1);
    named.await_log("resolves again");
    named.resolve_to(&[]);
    until("a lookup fails", || {
        named.succeeds("POST /a", 1);
        (named.log().matches("can't look up").count() == 2).then_some(())
    });
    named.succeeds("POST /a", 1);
    named.scene.node.reload();
    named.succeeds("POST /a", 1);
}

#[test]
fn a_deleted_name_loses_its_addresses_in_spite_of_reloads() {
    let (port, [old, new]) = servers();
    let named = Named::start(NAME, port, &[FIRST], "");
    named.succeeds("GET /a", 1);
    named.resolve_to(&[]);
    named.scene.node.reload();
    let mut reloaded = Instant::now();
    until("the node drops the address", || {
        if reloaded.elapsed() > Duration::from_secs(2) {
            named.scene.node.reload();
            reloaded = Instant::now();
        }
        named.log().contains("dropped the addresses").then_some(())
    });
    assert!(!named.is_up());
    old.take();
    assert_eq!(Call::new("GET /a").to(&named.door).status(), 503);
    named.resolve_to(&[SECOND]);
    named.succeeds("GET /a", 1);
    assert_eq!([old.take().len(), new.take().len()], [0, 1]);
}

#[test]
fn ipv6_addresses_get_calls_only_if_no_ipv4_address_works() {
    let Some((port, mut servers)) = dual_stack_servers() else { return };
    let named = Named::start(NAME, port, &DUAL_STACK, "keepalive = false");
    for (stopped, expected) in [(0, [2, 2, 2, 0, 0]), (2, [0, 0, 6, 0, 0])] {
        servers[..stopped].iter_mut().for_each(Upstream::stop);
        named.succeeds("POST /a", 6);
        assert_eq!(servers.each_ref().map(|it| it.take().len()), expected);
    }
    servers[2].stop();
    named.succeeds("POST /a", 6);
    assert_eq!(servers.each_ref().map(|it| it.take().len()), [0, 0, 0, 3, 3]);
    assert!(named.is_up());
}

#[test]
fn a_sticky_caller_stays_when_other_addresses_of_either_version_leave() {
    let Some((port, servers)) = dual_stack_servers() else { return };
    let named = Named::start(NAME, port, &DUAL_STACK, "sticky = true");
    named.succeeds("GET /a", 1);
    let own = servers.iter().position(|it| !it.take().is_empty()).unwrap();
    assert!(own < 3);
    let mut left = DUAL_STACK.to_vec();
    for gone in DUAL_STACK.into_iter().rev().filter(|it| *it != DUAL_STACK[own]) {
        left.retain(|it| *it != gone);
        named.resolve_to(&left);
        named.scene.node.reload();
        named.succeeds("GET /a", 2);
        assert_eq!(servers[own].take().len(), 2, "{left:?}");
    }
}

#[test]
fn a_new_address_does_not_make_a_dead_service_count_as_up() {
    let port = reserve_port();
    let named = Named::start(NAME, port, &[FIRST], "");
    assert_eq!(Call::new("GET /a").to(&named.door).status(), 503);
    named.resolve_to(&[]);
    named.scene.node.reload();
    named.await_log("can't look up");
    named.resolve_to(&[SECOND]);
    named.await_log("resolves again");
    assert!(!named.is_up());
    let _server = Upstream::start_at(format!("{SECOND}:{port}"));
    named.succeeds("GET /a", 1);
    assert!(named.is_up());
}

#[test]
fn a_server_on_one_ip_version_is_no_failure() {
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    let pair = &["::1", "127.0.0.1"][..];
    for (name, listening, addresses) in [
        ("localhost", "127.0.0.1", pair),
        ("localhost", "[::1]", pair),
        (NAME, "127.0.0.1", pair),
        (NAME, "127.0.0.1", &["::1", "127.0.0.1", DUAL_STACK[3]]),
    ] {
        if listening == "[::1]" && !has_ipv6 {
            continue;
        }
        let port = reserve_port();
        let _server = Upstream::start_at(format!("{listening}:{port}"));
        let named = Named::start(name, port, addresses, "keepalive = false\nhealth = \"/health\"");
        named.succeeds("POST /a", 4);
        assert_eq!(upstream_metric(named.metrics, "requests_total", &["failed"]), 0);
        let log = named.log();
        assert!(!log.contains("upstream=") && !log.contains("look up"), "{log}");
    }
}

fn servers() -> (u16, [Upstream; 2]) {
    let port = reserve_port();
    (port, [FIRST, SECOND].map(|address| Upstream::start_at(format!("{address}:{port}"))))
}

/// Returns the sockets of a server whose backlog is full, so that no further connection succeeds.
fn unresponsive(address: &str, port: u16) -> (TcpListener, TcpStream) {
    let listener = TcpListener::bind((address, port)).unwrap();
    SockRef::from(&listener).listen(0).unwrap();
    (listener, TcpStream::connect((address, port)).unwrap())
}

/// Returns whether a connection to `port` is in the state `SYN_SENT`.
fn is_connecting(port: u16) -> bool {
    fs::read_to_string("/proc/net/tcp").unwrap().contains(&format!(":{port:04X} 02 "))
}

/// Returns a server for each of [`DUAL_STACK`], if this machine has IPv6.
fn dual_stack_servers() -> Option<(u16, [Upstream; 5])> {
    TcpListener::bind("[::1]:0").ok()?;
    let port = reserve_port();
    let start = |it: &str| Upstream::start_at(format!("{}:{port}", it.replace("::ffff:", "")));
    Some((port, DUAL_STACK.map(start)))
}

/// Returns a hosts file, which always has the same length.
fn hosts(name: &str, addresses: &[&str]) -> String {
    let lines = Vec::from_iter(addresses.iter().map(|address| format!("{address} {name}\n")));
    format!("{:200}\n", lines.concat())
}

const NAME: &str = "app.test";
const FIRST: &str = "127.0.0.2";
const SECOND: &str = "127.0.0.3";
/// The loopback interface has only one IPv6 address, so these are mapped ones.
const DUAL_STACK: [&str; 5] = [FIRST, SECOND, "127.0.0.4", "::ffff:127.0.0.5", "::ffff:127.0.0.6"];
