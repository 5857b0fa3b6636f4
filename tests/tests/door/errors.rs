//! Error responses of an HTTP service, and those of the door in front of it.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::{fs, thread};

use cmtp_spec::limits;
use cmtp_tests::{Home, Node, OutputExt, copy};

use super::mock::{BODY_MAX, Mock, Shop, order_request};
use super::scene::{Answer, Door};

#[test]
fn a_service_error_keeps_its_status_headers_and_body() {
    // [HTP-10]
    let shop = Shop::start("");
    let long = "x".repeat(70_000);
    for (status, name, value, body) in [
        (429, "retry-after", "7", "slow down"),
        (429, "retry-after", "7", ""),
        (503, "retry-after", "fri, 01 jan 2100 00:00:00 gmt", "closed"),
        (503, "retry-after", "fri, 01 jan 2100 00:00:00 gmt", ""),
        (405, "allow", "get, head", "no"),
        (405, "allow", "get, head", ""),
        (401, "www-authenticate", "basic realm=\"shop\"", "who?"),
        (401, "www-authenticate", "basic realm=\"shop\"", ""),
        (422, "content-type", "application/json", &long),
    ] {
        shop.service.respond(status, &format!("{name}: {value}"), body);
        for method in ["GET", "POST"] {
            let (_, answer) = shop.exchange(method, "");
            assert_eq!((answer.status, answer.headers(name)), (status, vec![value]), "{method}");
            if body.is_empty() {
                assert_eq!(answer.problem("status"), status);
            } else {
                assert!(answer.text() == body, "{method}: {}", answer.head);
            }
            assert!(shop.service.take().is_none(), "{method} was sent again after {status}");
        }
    }
    shop.service.respond(422, "content-type: application/json", &"x".repeat(BODY_MAX + 1));
    let (_, answer) = shop.exchange("POST", "");
    assert_eq!(answer.status, 422);
    assert!(answer.problem("detail").to_string().contains("is omitted"), "{}", answer.text());
}

#[test]
fn a_client_that_is_still_sending_gets_the_rejection() {
    let shop = Shop::start("");
    // This is more than a socket buffers, so the door has to read it.
    let body = vec![b'x'; 4 << 20];
    for (target, header, status) in [
        ("0xSW:0x001:photo", "x-any: 1", 403),
        ("0xSW:shop:photo", "idempotency-key: 1", 400),
        ("0xSW:shop:photo", "x-any: 1", 413),
    ] {
        let mut stream = UnixStream::connect(&shop.door.socket).unwrap();
        let length = body.len();
        let head = format!("PUT /{target} HTTP/1.1\r\nhost: d\r\ncontent-length: {length}");
        write!(stream, "{head}\r\n{header}\r\n\r\n").unwrap();
        stream.write_all(&body).unwrap_or_else(|error| panic!("before {status}: {error}"));
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        assert_eq!(Answer::read(&response).problem("status"), status);
    }
    assert!(shop.service.take().is_none());
}

#[test]
fn websockets_and_long_queries_get_a_status_and_a_reason() {
    let shop = Shop::start("");
    let max = limits::FIELD_VALUE_MAX as usize;
    let with_query = |length| format!("GET /0xS:shop:a?{} HTTP/1.1\nhost: d", "q".repeat(length));
    for (head, status, reason) in [
        (order_request("GET", "connection: upgrade\nupgrade: WebSocket"), 501, "WebSockets"),
        (with_query(max + 1), 414, &format!("longer than {max} bytes")),
    ] {
        let answer = shop.door.ask(&head, b"");
        assert_eq!(answer.status, status);
        assert!(answer.problem("detail").to_string().contains(reason), "{}", answer.text());
        assert!(shop.door.log().contains(reason), "{}", shop.door.log());
        assert!(shop.service.take().is_none());
    }
    assert_eq!(shop.door.ask(&with_query(max), b"").status, 200);
    assert!(shop.service.wait().head.starts_with(&format!("GET /v1/a?{} ", "q".repeat(max))));
    // A server may ignore this upgrade.
    assert_eq!(shop.send("GET", "connection: upgrade\nupgrade: h2c").status, 200);
}

#[test]
fn a_broken_log_does_not_deny_that_a_write_was_executed() {
    // [QUI-28]
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (service, home) = (Mock::start(), Home::new());
    let config = format!("[log]\ninterval-ms = 50\n{}", service.routes(""));
    let mut node = Node::start_in(data.path(), &config, &[]);
    node.kill();
    copy(data.path(), backup.path());
    node.restart();
    let token = node.grant(&home.did, &["--read", "0xS:**"]);
    // The second call stores a checkpoint that includes the first, which the backup lacks.
    for _ in 0..2 {
        let url = node.url("0xS:echo");
        home.cmtp(["call", &url, "--token", &token, "--receipt", "proof"]).succeeded();
    }
    let door = Door::open_as(home, &node, &["--write", "0xS:shop:**"]);
    service.stall();
    let answer = thread::scope(|scope| {
        let write = scope.spawn(|| door.ask(&order_request("POST", ""), b""));
        let _executed = service.wait();
        node.kill();
        fs::remove_dir_all(data.path()).unwrap();
        copy(backup.path(), data.path());
        node.restart();
        write.join().unwrap()
    });
    assert_eq!((answer.status, answer.problem("outcome-unknown")), (500, true.into()));
    assert!(answer.text().contains("log is inconsistent"), "{}", answer.text());
    // A later write is not sent, so its outcome is known.
    let answer = door.ask(&order_request("POST", ""), b"");
    assert_eq!((answer.status, answer.problem("outcome-unknown")), (502, ().into()));
}
