//! A service built on another NATS client, unaware of CMTP, reached through a real node and a real
//! nats-server.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use cmtp_tests::witness::until;
use cmtp_tests::{Home, NatsServer, Node, OutputExt, Running, python, root};

/// A running `cmtp-server/examples/plain_service.py`, ready once constructed.
struct PlainService {
    child: Running,
    id: String,
}

impl PlainService {
    fn start(server: &NatsServer, name: &str) -> Self {
        let mut child = python()
            .arg(root().join("cmtp-server/examples/plain_service.py"))
            .args([&server.url, name])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let line = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let id = line.split(' ').nth(1).unwrap().to_owned();
        Self { child: child.into(), id }
    }

    /// Tells the service to stop and waits for it to exit.
    fn stop(mut self) {
        let id = self.child.id().to_string();
        assert!(Command::new("kill").args(["-s", "TERM", &id]).status().unwrap().success());
        assert!(self.child.wait().unwrap().success());
    }
}

/// Name and id of all services, as `$SRV.PING` finds them.
fn ping(server: &NatsServer) -> BTreeSet<(String, String)> {
    let script = root().join("tests/peer/ping.py");
    let output = python().arg(script).arg(&server.url).output().unwrap();
    let pairs = output.succeeded().out();
    let pairs = pairs.lines().map(|line| line.split_once(' ').unwrap());
    pairs.map(|(name, id)| (name.to_owned(), id.to_owned())).collect()
}

/// Pings until `count` services respond. A single ping misses a service that is slow.
fn ping_for(server: &NatsServer, count: usize) -> BTreeSet<(String, String)> {
    until("the services respond", || Some(ping(server)).filter(|found| found.len() >= count))
}

#[test]
fn a_service_of_another_nats_client_is_reached() {
    let server = NatsServer::start();
    let service = PlainService::start(&server, "greeter");
    let config = format!(
        r#"
        bus = "nats={}"
        [names]
        "greeter.mcom" = "0xS:0x001:greet"
        [[route]]
        target = "0xS:0x001:greet"
        to = "nats:greeter.hello"
        headers = ["content-type", "x-trace"]
        [[route]]
        target = "0xS:0x001:nobody"
        to = "nats:nobody.here"
        "#,
        server.url
    );
    let (node, home) = (Node::start(&config), Home::new());
    let token = node.grant(&home.did, &["--read", "0xS:**", "--read", "0xR:**"]);
    let call = |target: &str, more: &[&str]| {
        let url = node.url(target);
        home.cmtp([&["call", &url, "--token", &token], more].concat())
    };
    // Call it by name and by target.
    for target in ["greeter.mcom", "0xS:0x001:greet"] {
        let output = call(target, &["Dexter", "Ada"]);
        assert_eq!(output.out(), "Hello, Dexter, Ada!", "{}", output.err());
    }
    // [NAT-3] Headers that the route lists are forwarded in both directions. Others are not.
    let fields = ["-H", "x-trace: 17", "-H", "x-other: 18", "--json", "Ada"];
    let json = call("0xS:0x001:greet", &fields).out();
    let answer: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(answer["body"], "Hello, Ada!");
    assert_eq!(answer["headers"]["response"]["x-trace"], "seen 17");
    assert_eq!(answer["headers"]["response"]["content-type"], "text/plain");
    assert!(!json.contains("stays on the bus"), "{json}");
    // The grade shows that only NATS credentials authenticate the response.
    let file = home.file("greeting.cmtp");
    let file = file.to_str().unwrap();
    let tree = call("0xS:0x001:greet", &["Ada", "-v", "--save", file]).err();
    assert!(tree.contains("plain") && tree.contains("greeter.hello"), "{tree}");
    assert!(!tree.contains("signed by service"), "{tree}");
    assert!(home.cmtp(["verify", file, "--pin", &node.did]).status.success());
    // [NAT-4] The service's own error becomes the status and message.
    let output = call("0xS:0x001:greet", &[]);
    output.exited(1);
    assert!(
        output.err().contains("400 Bad Request (from the service): nobody to greet"),
        "{}",
        output.err()
    );
    let output = call("0xS:0x001:greet", &["--data", "no json"]);
    assert!(
        output.err().contains("400 Bad Request (from the service): expected a JSON array"),
        "{}",
        output.err()
    );
    // [NAT-5] No responders: an immediate 503 that says when to retry.
    let output = call("0xS:0x001:nobody", &["x"]);
    output.exited(1);
    assert!(output.err().contains("503 unavailable"), "{}", output.err());
    assert!(output.err().contains("try again after"), "{}", output.err());
    service.stop();
    let output = call("0xS:0x001:greet", &["Ada"]);
    assert!(output.err().contains("503 unavailable"), "{}", output.err());
}

#[test]
fn nats_discovery_finds_running_services() {
    let server = NatsServer::start();
    assert!(ping(&server).is_empty());
    let services = ["greeter", "greeter", "other"].map(|name| PlainService::start(&server, name));
    let names = ["greeter", "greeter", "other"].into_iter().zip(&services);
    let expected: BTreeSet<_> =
        names.map(|(name, service)| (name.to_owned(), service.id.clone())).collect();
    assert_eq!(ping_for(&server, 3), expected);
    let [first, _, _] = services;
    let gone = ("greeter".to_owned(), first.id.clone());
    first.stop();
    assert_eq!(ping_for(&server, 2), expected.into_iter().filter(|found| *found != gone).collect());
}

#[test]
fn cmtp_services_lists_what_nats_discovery_finds() {
    let server = NatsServer::start();
    let _services = ["greeter", "greeter", "other"].map(|name| PlainService::start(&server, name));
    let bus = format!("nats={}", server.url);
    // The command waits only briefly for responses.
    let listed = until("the services are listed", || {
        let output = Home::empty().cmtp(["services", "--bus", &bus, "--json"]);
        output.succeeded();
        let listed: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).unwrap();
        (listed.len() >= 3).then_some(listed)
    });
    let text = |service: &serde_json::Value, key: &str| service[key].as_str().unwrap().to_owned();
    let listed: BTreeSet<_> =
        listed.iter().map(|service| (text(service, "name"), text(service, "id"))).collect();
    assert_eq!(listed.len(), 3);
    assert_eq!(listed, ping_for(&server, 3));
}
