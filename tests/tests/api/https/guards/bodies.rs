//! Bodies that an API might take for another method, or for another request.

use std::io::{BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use cmtp_tests::OutputExt;
use cmtp_tests::witness::until;
use flate2::write::ZlibEncoder;
use flate2::{Compression, GzBuilder};

use super::token;
use crate::api::client::Call;
use crate::api::https::{Public, with};
use crate::api::message::Message;

const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";
const MULTIPART: &str = "multipart/form-data; boundary=b";

fn gzip(comment: &str, body: &[u8]) -> Vec<u8> {
    let mut encoder = GzBuilder::new().comment(comment).write(Vec::new(), Compression::fast());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

fn deflate(body: &[u8]) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

fn part(name: &str) -> Vec<u8> {
    format!("--b\r\ncontent-disposition: form-data; {name}\r\n\r\nDELETE\r\n--b--\r\n").into()
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Returns a node whose paths are all reads, and a function that makes a reader's requests.
fn searching() -> (Public, impl Fn(&str, &[u8]) -> Call) {
    let public = Public::guarded("reads = [\"/*\"]", "");
    let reader = public.reader();
    (public, move |kind, body| {
        with(&reader, "POST /search").header("content-type", kind).body(body)
    })
}

#[test]
fn only_listed_types_charsets_and_codings_pass_where_the_method_is_fixed() {
    // [HTP-19]
    let (public, post) = searching();
    for kind in [FORM, JSON, MULTIPART] {
        for charset in ["utf-8", "\"UTF-8\"", "utf8", "us-ascii", "ISO-8859-1", "windows-1252"] {
            public.passes(&post(&format!("{kind} ; charset={charset};"), b"{}"));
        }
        for parameter in [
            "charset=utf--16le",
            "charset=utf-_32le",
            "charset=utf--7",
            "charset=ibm037",
            "charset=",
            "charset=utf-8; charset=cp500",
            "charset=\"utf-8,utf-16\"",
            "charset*=utf-8''cp500",
        ] {
            public.rejects(&post(&format!("{kind}; {parameter}"), b"{}"), 400);
        }
        public.passes(&post(kind, &gzip("", b"{}")).header("content-encoding", "GZIP"));
        public.passes(&post(kind, &deflate(b"{}")).header("content-encoding", "deflate"));
        for coding in ["br", "zstd", "x-gzip", "gzip, identity", ""] {
            public.rejects(&post(kind, &gzip("", b"{}")).header("content-encoding", coding), 400);
        }
    }
    for kind in [
        "json",
        "a/b c/d",
        "text/plain, application/json",
        "application/x-www-form-urlencoded x",
        ";",
        "multipart/form-data",
        "multipart/form-data; boundary=a; Boundary =b",
        "multipart/form-data; boundary=a; boundary*=utf-8''b",
        "multipart/form-data; a=boundary; b=c; boundary=d",
        "multipart/form-data; BOUNDARY=aboundary; b=c",
        "multipart/form-data; boundary=a,b",
        "multipart/form-data; boundary=\"a;b\"",
        "multipart/form-data; boundary=\"a\\b\"",
    ] {
        public.rejects(&post(kind, b"{}"), 400);
    }
    public.rejects(&post("image/png", b"{}").header("content_type", JSON), 400);
}

#[test]
fn the_method_parameter_is_found_in_every_spelling() {
    // [HTP-19]
    let (public, post) = searching();
    let object = br#"{"a":1,"_method":"DELETE"}"#;
    let marked = |body: &[u8]| [b"\xef\xbb\xbf", body].concat();
    for (kind, body) in [
        (FORM, marked(b"_method=DELETE")),
        (FORM, b"a=1&_METHOD=DELETE".into()),
        (FORM, b"+%5fmethod=DELETE".into()),
        (FORM, b"%u005fmethod=DELETE".into()),
        (FORM, utf16("\u{feff}_method=DELETE")),
        (JSON, marked(&marked(object))),
        (JSON, br#"{"_METHOD":"DELETE"}"#.into()),
        (JSON, br#"/**/{_method:"DELETE"}"#.into()),
        (JSON, utf16(r#"{"_method":"DELETE"}"#)),
        (MULTIPART, part("name*0=\"_me\"; name*1=\"thod\"")),
        (MULTIPART, part("name*=utf-16le''_%00m%00e%00t%00h%00o%00d%00")),
        (MULTIPART, part("name=\"=?utf-8?B?X21ldGhvZA==?=\"")),
        (MULTIPART, part("name=\"_me\r\nthod\"")),
        (MULTIPART, part("name=\"_me\nthod\"")),
        (MULTIPART, part("na\r\nme=\"_method\"")),
        (MULTIPART, part("name=_method,x")),
        (MULTIPART, part("name=_method(x")),
        (MULTIPART, part("name=_method\x0bx")),
        (MULTIPART, part("name==_method")),
        ("application/connect+json", [b"\0\0\0\0\x1a", &object[..]].concat()),
        (MULTIPART, part("name=\"_me\r\n thod:\"")),
        (MULTIPART, b"--b\r\nContent-ID:_method\r\n\r\nDELETE\r\n--b--".into()),
        (MULTIPART, b"--b\r\n\r\nContent-ID: _method\r\n\r\nDELETE\r\n--b--".into()),
        (MULTIPART, b"--b--a--b\r\nContent-ID: _method\r\n\r\nDELETE\r\n--b--".into()),
        ("multipart/mixed; boundary=b; a=/json", object.into()),
        ("application/json; a=\"multipart/\"; boundary=b", utf16(r#"{"_method":"DELETE"}"#)),
        ("text/plain", br#"{"_method":"DELETE","a":NaN}"#.into()),
        ("text/plain", br#"{"\ud800":1,"_method":"DELETE"}"#.into()),
        ("text/html; a=application/x-www-form-urlencoded", b"a b&_method=DELETE".into()),
        ("text/plain", object.into()),
        ("text/plain", b"_method=DELETE".into()),
    ] {
        let label = format!("{kind}: {}", body.escape_ascii());
        let mut calls = vec![post(kind, &body)];
        calls.extend(
            (kind != "text/plain")
                .then(|| post(kind, &gzip("", &body)).header("content-encoding", "gzip")),
        );
        for call in calls {
            let response = public.send(&call);
            assert!(
                response.status() == 400 && response.text().contains("_method"),
                "{label}: {response}"
            );
        }
    }
    // A service that ignores the coding reads the comment.
    public.rejects(
        &post(FORM, &gzip("&_method=DELETE&", b"a=1")).header("content-encoding", "gzip"),
        400,
    );
}

#[test]
fn ordinary_bodies_pass_the_search() {
    let (public, post) = searching();
    for (kind, body) in [
        (JSON, "\u{feff}{\"payment_method\":\"card\",\"name\":\"\\u00e9\"}".as_bytes()),
        ("application/x-ndjson", b"{\"index\":{}}\n{\"a\":{\"_method\":1}}\n"),
        (
            "multipart/related; type=\"application/json\"; boundary=b",
            b"--b\r\ncontent-id: <a>\r\n\r\n{\"a\":\"\\u00e9\"}\r\n--b--",
        ),
        (
            "multipart/form-data; boundary=\"--=_a Boundary7\"; charset=UTF-8",
            b"----=_a Boundary7\r\na: \xc3\xa9\r\nb:\r\n\r\n-- c\n\0\r\n----=_a Boundary7--\r\n",
        ),
        ("text/plain", b"{{ payment_method }}"),
        ("application/connect+json", b"\0\0\0\0\x14{\"payment_method\":1}\0\0\0\0\x02{}"),
        (MULTIPART, &part("name=\"file\"; filename*=iso-8859-1''%E9.css\r\n\r\ninput[name*=a]")),
        ("text/html; charset=shift_jis", b"<a href=\"?a=1&_method=DELETE\">"),
        ("application/vnd.api+json; ext=\"https://a.example/b\"", b"[]"),
        ("application/octet-stream", b"\xff\xfe\0\0"),
    ] {
        public.passes(&post(kind, body));
    }
    public.passes(
        &post("application/x-git-upload-pack-request", b"\x28\xb5")
            .header("content-encoding", "zstd"),
    );
}

#[test]
fn a_costly_search_comes_after_the_user_and_leaves_the_serving_threads() {
    // [HTP-19]
    let (public, post) = searching();
    let numbers: String = (0..400).map(|number| format!("a={number}&")).collect();
    let body = gzip("", (numbers + "_method=DELETE").as_bytes());
    let denied =
        with(&public.nobody(), "POST /search").header("content-encoding", "gzip").body(&*body);
    let workers = || public.scene.node.wakes("searches").len();
    public.rejects(&denied, 403);
    assert_eq!(workers(), 0);
    public.rejects(&post(FORM, &body).header("content-encoding", "gzip"), 400);
    assert_eq!(workers(), 1);
}

#[test]
fn a_body_that_could_be_a_request_ends_its_connection() {
    // [HTP-24]
    let public = Public::guarded("keepalive = true", "");
    for (body, expected) in [
        ("{\n  \"note\": \"two words\"\n}\n", &[][..]),
        ("GET /admin\r\ncmtp-user: api_key/root\r\n\r\n", &["close"]),
        ("{}\nGET /admin\r\nx: ", &["close"]),
        ("\r\nGET\u{1f}admin", &["close"]),
        (&"\n".repeat(100_000), &[]),
        (&("\n".repeat(100_000) + "GET /admin"), &["close"]),
    ] {
        let arrived = public.passes(&public.call("POST /").body(body));
        assert_eq!(arrived.values("connection"), expected, "{body:?}");
    }
}

/// Returns a node whose API is at the returned socket.
fn with_own_server(route: &str) -> (TcpListener, Public) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let public = Public::guarded(route, "");
    let address = listener.local_addr().unwrap().to_string();
    public.reload(|config| config.replace(&public.scene.upstream.address, &address));
    (listener, public)
}

#[test]
fn idle_connections_do_not_starve_a_server_with_one_worker() {
    let (listener, public) = with_own_server("");
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            while let Ok(head) = Message::read_head(&mut stream) {
                stream.read_exact(&mut vec![0; head.length().unwrap_or(0)]).unwrap();
                stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
            }
        }
    });
    for user in ["ada", "bob", "eve"] {
        assert_eq!(public.send(&with(&token(user), "POST /").body("{}")).status(), 204);
    }
}

#[test]
fn no_call_stalls_if_a_freed_worker_takes_another() {
    let (listener, public) = with_own_server("keepalive = true");
    thread::spawn(move || {
        for (stream, delay) in listener.incoming().zip([900, 0, 0]) {
            let mut stream = BufReader::new(stream.unwrap());
            while Message::read_head(&mut stream).is_ok() {
                thread::sleep(Duration::from_millis(delay));
                stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
            }
        }
    });
    // The third call frees the worker, which then takes the second and stays with its connection.
    let sent = [0, 50, 650].map(|delay| {
        thread::sleep(Duration::from_millis(delay));
        public.call("POST /").send(&public.door.address).unwrap()
    });
    for call in sent {
        assert_eq!(call.response().unwrap().finish().unwrap().status(), 204);
    }
}

#[test]
fn after_a_500_a_connection_serves_no_write() {
    let (listener, public) = with_own_server("");
    thread::spawn(move || {
        for (stream, status) in listener.incoming().zip([500, 200]) {
            let mut stream = BufReader::new(stream.unwrap());
            Message::read_head(&mut stream).unwrap();
            write!(stream.get_mut(), "HTTP/1.1 {status} -\r\ncontent-length: 0\r\n\r\n").unwrap();
            // Like uvicorn after an exception, it does not serve another request.
            thread::spawn(move || Message::read_head(&mut stream).is_ok());
        }
    });
    assert_eq!(public.send(&public.call("GET /")).status(), 500);
    assert_eq!(public.send(&public.call("POST /")).status(), 200);
}

#[test]
fn many_callers_leave_few_idle_connections_and_a_hint() {
    for (route, has_hint) in [("", true), ("keepalive = true", false)] {
        let (listener, public) = with_own_server(route);
        let connections = Arc::new(());
        let open = Arc::downgrade(&connections);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (mut stream, counted) = (BufReader::new(stream.unwrap()), open.upgrade());
                thread::spawn(move || {
                    while let Ok(head) = Message::read_head(&mut stream) {
                        stream.read_exact(&mut vec![0; head.length().unwrap_or(0)]).unwrap();
                        stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
                    }
                    drop(counted);
                });
            }
        });
        // On a slow machine, some calls come too late to count.
        let mut users = (0..).map(|it| token(&format!("user-{it}")));
        until("the status is as expected", || {
            for user in users.by_ref().take(30) {
                assert_eq!(public.send(&with(&user, "POST /").body("{}")).status(), 204);
            }
            // A server may limit its connections, and only one call is in flight.
            assert!(Arc::strong_count(&connections) <= 20);
            let status = public.scene.node.cmtpd(&["status"]).out();
            (status.contains("keepalive") == has_hint).then_some(())
        });
        until("few are left", || (Arc::strong_count(&connections) - 1 <= 8).then_some(()));
    }
}

#[test]
fn after_a_body_a_connection_serves_only_the_same_user() {
    // [HTP-24]
    for (route, is_shared) in [("", false), ("keepalive = true", true)] {
        let public = Public::guarded(route, "");
        let port = |user, line| {
            let call = with(&token(user), line);
            public.passes(&if line == "GET /" { call } else { call.body("{}") }).port
        };
        let ada = port("ada", "POST /");
        assert_eq!(port("bob", "GET /") == ada, is_shared, "{route}");
    }
    let public = Public::guarded("", "");
    let ada = public.passes(&public.call("POST /").body("{}")).port;
    // The response to a request without a body shows that none was left.
    assert_eq!(public.passes(&public.call("GET /")).port, ada);
    assert_eq!(public.passes(&with(&token("bob"), "GET /")).port, ada);
}
