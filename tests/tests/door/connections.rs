//! The door's port, and the timeout and upstreams of a target route.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cmtp_tests::http::{get, routes};
use cmtp_tests::{Node, reserve_port};

use super::mock::{Mock, order_request};
use super::scene::Door;

#[test]
fn targets_are_served_on_a_port_and_on_the_socket() {
    let service = Mock::start();
    let node = Node::start(&service.routes(""));
    let door = Door::open(&node, &["--listen", "127.0.0.1:0"]);
    let (_, port) = door.announcement.split_once("listens on http://127.0.0.1:").unwrap();
    let (head, body) = get(port.trim().parse().unwrap(), "/0xS:shop:orders:7").unwrap();
    assert!(head.starts_with("HTTP/1.1 200") && body == b"ok", "{head}");
    assert!(service.wait().head.starts_with("GET /v1/orders/7 "));
    assert_eq!(door.ask(&order_request("GET", ""), b"").text(), "ok");
}

#[test]
fn the_timeout_of_the_route_sets_the_deadline() {
    // [HTP-6]
    let service = Mock::start();
    let brief = routes("brief", &service.origin, "timeout-ms = 200");
    let node = Node::start(&(service.routes("timeout-ms = 600000") + &brief));
    let door = Door::open(&node, &["--write", "0xS:**"]);
    // A request's default validity would end long before this.
    let earliest = SystemTime::now() + Duration::from_secs(590);
    for method in ["GET", "POST"] {
        assert_eq!(door.ask(&order_request(method, ""), b"").status, 200);
        let micros = service.wait().headers("cmtp-deadline")[0].parse().unwrap();
        assert!(UNIX_EPOCH + Duration::from_micros(micros) > earliest, "{method}: {micros}");
    }
    service.stall();
    assert_eq!(door.ask("GET /0xS:brief HTTP/1.1\nhost: d", b"").status, 504);
}

#[test]
fn upstreams_take_turns_and_an_unreachable_one_is_skipped() {
    // [HTP-14]
    let services = [Mock::start(), Mock::start()];
    let unreachable = format!("http://127.0.0.1:{}", reserve_port());
    let to = [&unreachable, &services[0].origin, &services[1].origin];
    let node = Node::start(&format!("[[route]]\ntarget = \"0xSW:shop:**\"\nto = {to:?}"));
    let door = Door::open(&node, &["--write", "0xS:**"]);
    for _ in 0..12 {
        let answer = door.ask(&order_request("POST", ""), b"");
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    let counts = services.map(|service| std::iter::from_fn(|| service.take()).count());
    assert!(counts[0] + counts[1] == 12 && !counts.contains(&0), "{counts:?}");
}
