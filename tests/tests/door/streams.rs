//! Streamed responses of a target route.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;

use super::mock::{BODY_MAX, PATIENCE, Shop};

#[test]
fn a_quiet_event_stream_begins_before_its_first_event() {
    let shop = Shop::start("");
    let mut client = subscribe(&shop);
    let mut received = shop.service.wait();
    for event in ["data: first", "data: second"] {
        write!(received.stream, "{event}\n\n").unwrap();
        read_until(&mut client, event);
    }
}

#[test]
fn open_streams_and_idle_connections_do_not_block_a_call() {
    let shop = Shop::start("");
    let _idle: Vec<_> = (0..100).map(|_| UnixStream::connect(&shop.door.socket).unwrap()).collect();
    let mut streams: Vec<_> = (0..65).map(|_| (subscribe(&shop), shop.service.wait())).collect();
    shop.service.respond(200, "", "one more");
    assert_eq!(shop.send("GET", "").text(), "one more");
    let (client, received) = &mut streams[0];
    write!(received.stream, "data: still open\n\n").unwrap();
    read_until(client, "data: still open");
}

#[test]
fn a_read_above_the_body_limit_is_streamed() {
    let shop = Shop::start("");
    let body: String = ('a'..='z').cycle().take(3 * BODY_MAX).collect();
    let chunked = format!("{:x}\r\n{body}\r\n0\r\n\r\n", body.len());
    for (framing, sent) in [
        (format!("content-length: {}", body.len()), &body),
        ("transfer-encoding: chunked".to_owned(), &chunked),
    ] {
        shop.service.respond_raw(200, &framing, sent);
        let output = shop.door.curl(&["--include", "http://d/0xS:shop:export"]);
        let output = String::from_utf8(output).unwrap();
        let (head, found) = output.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 200") && head.contains(&framing), "{head}");
        assert!(found == body, "{framing}: {} bytes", found.len());
    }
}

/// Opens an event stream on which the service sends nothing, and waits for its head.
fn subscribe(shop: &Shop) -> BufReader<UnixStream> {
    shop.service.respond_raw(200, "content-type: text/event-stream", "");
    let mut stream = UnixStream::connect(&shop.door.socket).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    // HTTP/1.0 has no chunks, so events arrive as plain lines.
    stream.write_all(b"GET /0xS:shop:events HTTP/1.0\r\nhost: d\r\n\r\n").unwrap();
    let mut client = BufReader::new(stream);
    read_until(&mut client, "content-type: text/event-stream");
    client
}

fn read_until(client: &mut impl BufRead, expected: &str) {
    let mut skipped = Vec::new();
    for line in client.lines().map(Result::unwrap) {
        if line == expected {
            return;
        }
        skipped.push(line);
    }
    panic!("the response ended without {expected:?}: {skipped:#?}");
}
