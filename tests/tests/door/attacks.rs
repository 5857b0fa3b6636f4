//! Named attacks on the door, as raw bytes. Each has a harmless twin that must succeed.

use std::fmt::Write;

use cmtp_tests::Node;

use super::scene::{Answer, Door, uuid};

/// An attack and its twin. In requests, lines end with `\n` and the body follows an empty line.
struct Attack {
    name: &'static str,
    bytes: Vec<u8>,
    status: u16,
    twin: Vec<u8>,
}

/// Converts to HTTP line endings, and adds `connection: close` so that the door disconnects.
fn http(text: &str) -> Vec<u8> {
    let (head, body) = text.split_once("\n\n").unwrap_or((text, ""));
    format!("{}\r\nconnection: close\r\n\r\n{body}", head.replace('\n', "\r\n")).into_bytes()
}

/// Like `http`, but leaves the connection open.
fn kept_open(text: &str) -> Vec<u8> {
    let text = String::from_utf8_lossy(&http(text)).replace("\r\nconnection: close", "");
    text.into_bytes()
}

fn attack(name: &'static str, bytes: &str, status: u16, twin: &str) -> Attack {
    Attack { name, bytes: http(bytes), status, twin: http(twin) }
}

/// A read with these fields.
fn read(fields: &str) -> String {
    format!("GET /0xS:time HTTP/1.1\n{fields}")
}

fn path(path: &str) -> String {
    format!("GET {path} HTTP/1.1\nhost: d")
}

/// An echo of `hi`, with its length given by `fields`.
fn echo(fields: &str) -> String {
    format!("POST /0xS:echo HTTP/1.1\nhost: d\n{fields}\n\nhi")
}

/// A write of `hi` to the key that no attack may change.
fn write(fields: &str) -> String {
    format!("PUT /0xSW:0x001:twin HTTP/1.1\nhost: d\ncontent-length: 2\n{fields}\n\nhi")
}

fn origins() -> Vec<Attack> {
    let host = |name, host: &str, status, twin: &str| {
        attack(name, &read(&format!("host: {host}")), status, &read(&format!("host: {twin}")))
    };
    let with = |name, field: &str, twin: &str| {
        attack(name, &read(&format!("host: d\n{field}")), 403, &read(&format!("host: d\n{twin}")))
    };
    vec![
        host("another site's name", "evil.example", 421, "localhost"),
        host("a name that begins like this machine", "localhost.evil.example", 421, "localhost:80"),
        host("an address elsewhere", "192.0.2.1", 421, "127.0.0.1"),
        host("a user before the host", "d@evil.example", 421, "d"),
        host("the host twice", "d\nhost: d", 400, "d"),
        attack("no host", "GET /0xS:time HTTP/1.1", 400, &read("host: d")),
        attack(
            "another host in the request line",
            "GET http://evil.example/0xS:time HTTP/1.1\nhost: d",
            421,
            "GET http://d/0xS:time HTTP/1.1\nhost: d",
        ),
        with("a page of another site", "origin: http://evil.example", "origin: http://d"),
        with("a page without a site", "origin: null", "origin: http://d"),
        with("a page of another port", "origin: http://d:8080", "origin: http://d"),
        with("an image of another site", "sec-fetch-site: cross-site", "sec-fetch-site: none"),
        with("a page of a neighbour", "sec-fetch-site: same-site", "sec-fetch-site: same-origin"),
        attack(
            "a form of another site",
            &echo("content-length: 2\norigin: http://evil.example\ncontent-type: text/plain"),
            403,
            &echo("content-length: 2\ncontent-type: text/plain"),
        ),
        attack(
            "a preflight of another site",
            "OPTIONS /0xS:time HTTP/1.1\nhost: d\norigin: http://evil.example\naccess-control-request-method: GET",
            403,
            "OPTIONS /0xS:time HTTP/1.1\nhost: d",
        ),
    ]
}

fn paths() -> Vec<Attack> {
    let row = |name, bad: &str, good: &str| {
        attack(name, &path(&format!("/0xS:0x001:{bad}")), 400, &path(&format!("/0xS:0x001:{good}")))
    };
    vec![
        row("dot segments", "files/../a/b", "a/b"),
        row("encoded dot segments", "files:%2e%2e", "%61/b"),
        row("a dot segment of one dot", "a/./b", "a/b"),
        row("an encoded slash", "a%2fb", "a/b"),
        row("an encoded backslash", "a%5Cb", "a/b"),
        row("a backslash", r"a\b", "a/b"),
        row("an encoding of an encoding", "%252e%252e", "a%20b"),
        row("two slashes", "a//b", "a/b"),
        row("an encoded NUL", "a/b%00", "a/b"),
        row("an encoded line end", "a%0d%0ahost:%20evil", "a%20b"),
        row("an encoding that is none", "a%zzb", "a%20b"),
        row("what is no UTF-8", "a%c0%ae", "a%20b"),
        row("a target that is too long", &"a".repeat(1025), &"a".repeat(900)),
        attack(
            "the handshake of a session",
            &path("/0xI:session:hello"),
            403,
            &path("/0xI:session:list"),
        ),
    ]
}

fn frames() -> Vec<Attack> {
    let both = "POST /0xS:echo HTTP/1.1\nhost: d\ntransfer-encoding: chunked";
    let chunked = format!("{both}\n\n2\r\nhi\r\n0\r\n\r\n");
    let plain = echo("content-length: 2");
    let smuggled = |name, before: &str, behind: &str| {
        let second = "PUT /0xSW:0x001:kept HTTP/1.1\r\nhost: d\r\ncontent-length: 4\r\n\r\nevil";
        let head =
            format!("POST /0xS:echo HTTP/1.1\nhost: d\n{before}transfer-encoding: chunked{behind}");
        let bytes = kept_open(&format!("{head}\n\n0\r\n\r\n{second}"));
        Attack { name, bytes, status: 200, twin: http(&chunked) }
    };
    let long = |length: usize| read(&format!("host: d\nx-long: {}", "a".repeat(length)));
    let many = |count: usize| {
        let fields = (0..count).fold(String::new(), |mut fields, number| {
            let _infallible = write!(fields, "\nx-{number}: a");
            fields
        });
        read(&format!("host: d{fields}"))
    };
    let body = |length: usize| {
        format!(
            "POST /0xS:echo HTTP/1.1\nhost: d\ncontent-length: {length}\n\n{}",
            "a".repeat(length)
        )
    };
    vec![
        // RFC 9112 section 6.3: chunked encoding takes precedence, and the connection then closes.
        smuggled("a request behind two lengths", "content-length: 6\n", ""),
        smuggled("a request behind two lengths, turned round", "", "\ncontent-length: 6"),
        attack(
            "two lengths that differ",
            &echo("content-length: 2\ncontent-length: 1"),
            400,
            &plain,
        ),
        attack("a list of lengths", &echo("content-length: 2, 1"), 400, &plain),
        attack("a length with a sign", &echo("content-length: +2"), 400, &plain),
        attack("a length in hexadecimal", &echo("content-length: 0x2"), 400, &plain),
        attack(
            "a length of more than 64 bits",
            &echo("content-length: 99999999999999999999"),
            400,
            &plain,
        ),
        attack("a space before the colon", &echo("content-length : 2"), 400, &plain),
        attack(
            "an encoding that only looks chunked",
            &echo("transfer-encoding: xchunked"),
            400,
            &chunked,
        ),
        attack(
            "an encoding behind the chunks",
            &echo("transfer-encoding: chunked, gzip"),
            400,
            &chunked,
        ),
        attack("chunks in HTTP/1.0", &chunked.replace("HTTP/1.1", "HTTP/1.0"), 400, &chunked),
        attack("a chunk of no length", &format!("{both}\n\nzz\r\nhi\r\n0\r\n\r\n"), 400, &chunked),
        attack(
            "a chunk of more than 64 bits",
            &format!("{both}\n\nfffffffffffffffff\r\nhi"),
            400,
            &chunked,
        ),
        attack(
            "a field that goes on in the next line",
            &read("host: d\nx: a\n b"),
            400,
            &read("host: d\nx: a b"),
        ),
        attack(
            "a carriage return in a field",
            &read("host: d\nx: a\rb"),
            400,
            &read("host: d\nx: a b"),
        ),
        attack("a NUL in a field", &read("host: d\nx: a\0b"), 400, &read("host: d\nx: a b")),
        attack("a field without a name", &read("host: d\n: a"), 400, &read("host: d\nx: a")),
        attack("a head of 80 KiB", &long(80 << 10), 431, &long(30 << 10)),
        attack("200 fields", &many(200), 431, &many(50)),
        attack("a body above the node's limit", &body((16 << 20) + 1), 413, &body(1 << 20)),
        attack("another version of HTTP", "PRI * HTTP/2.0", 400, &read("host: d")),
    ]
}

fn meanings(door: &Door) -> Vec<Attack> {
    let used = uuid();
    let first = door.send(&http(&write(&format!("idempotency-key: {used}"))));
    let first = Answer::read(&first);
    let key = |name, field: &str, status| {
        let twin = write(&format!("idempotency-key: {}", uuid()));
        attack(name, &write(&format!("idempotency-key: {field}")), status, &twin)
    };
    let method = |name, method: &str, status, twin: &str| {
        let line = |method: &str| format!("{method} /0xS:time HTTP/1.1\nhost: d");
        attack(name, &line(method), status, &line(twin))
    };
    let tag = first.header("etag").unwrap();
    let other = format!(
        "PUT /0xSW:0x001:twin HTTP/1.1\nhost: d\ncontent-length: 4\nidempotency-key: {used}\n\nevil"
    );
    vec![
        // This comes first, before another write makes the tag stale.
        attack(
            "a tag that State does not know",
            &write("if-match: \"1\""),
            412,
            &write(&format!("if-match: {tag}")),
        ),
        attack(
            "a key for another request",
            &other,
            422,
            &write(&format!("idempotency-key: {used}")),
        ),
        key(
            "a key that is drawn anew in each release",
            "0b7e5ea2-8c0e-4a53-b2c1-6a2f5f8f7a10",
            400,
        ),
        key("a key that is any text", "1", 400),
        key("two keys", &format!("{}\nidempotency-key: {}", uuid(), uuid()), 400),
        key("a key of another year", "01800000-0000-7000-8000-000000000000", 408),
        method("a tunnel", "CONNECT", 405, "GET"),
        method("an echo of the head", "TRACE", 405, "HEAD"),
        method("a method in small letters", "get", 405, "GET"),
        attack(
            "a read with a hidden body",
            &format!("{}\ncontent-length: 2\n\nhi", path("/0xS:echo")),
            400,
            &path("/0xS:echo"),
        ),
        attack("a read of what writes", &path("/0xSW:0x001:kept"), 405, &path("/0xS:0x001:kept")),
        attack(
            "a write to what the door keeps closed",
            &write("").replace("0x001", "0x002"),
            403,
            &write("x: a"),
        ),
        attack(
            "two types of one body",
            &write("content-type: a/b\ncontent-type: c/d"),
            400,
            &write("content-type: a/b"),
        ),
    ]
}

#[test]
fn no_attack_passes_and_each_twin_does() {
    let node = Node::start("");
    let door = Door::open(&node, &["--write", "0xSW:0x001:**"]);
    for key in ["kept", "a/b", "a%20b", &"a".repeat(900)] {
        let put = format!("PUT /0xSW:0x001:{key} HTTP/1.1\nhost: d\ncontent-length: 4\n\ngood");
        assert_eq!(Answer::read(&door.send(&http(&put))).status, 201, "{key}");
    }
    let attacks = [origins(), paths(), frames(), meanings(&door)];
    let attacks: Vec<_> = attacks.into_iter().flatten().collect();
    let mut wrong = Vec::new();
    for Attack { name, bytes, status, twin } in &attacks {
        let said = door.send(bytes);
        let shown = String::from_utf8_lossy(&said).into_owned();
        // Expect exactly one response, and none to a smuggled request.
        if Answer::read(&said).status != *status || shown.matches("HTTP/1.1 ").count() != 1 {
            wrong.push(format!("{name}, not {status}: {shown}"));
        }
        let said = door.send(twin);
        if !(200..300).contains(&Answer::read(&said).status) {
            wrong.push(format!("{name}, its twin: {}", String::from_utf8_lossy(&said)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
    let kept = door.send(&http(&path("/0xS:0x001:kept")));
    assert_eq!(Answer::read(&kept).text(), "good");
    println!("{} attacks, none passed; each one's twin did", attacks.len());
    assert!(attacks.len() >= 40);
}
