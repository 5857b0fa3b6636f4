//! Methods, request bodies and statuses.

use cmtp_tests::door::ApiDoor;
use cmtp_tests::load::Caller;

use super::client::Call;
use super::scene::{SHOP, Scene, request};

const READS: &str = "reads = [\"/search\", \"/reports/*\"]\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_method_and_reads_decide_what_is_a_write() {
    // [HTP-18]
    let scene = Scene::new(&format!("{SHOP}{READS}"));
    let door = scene.door(&[]);
    for (line, action) in [
        ("GET /a", "read"),
        ("HEAD /a", "read"),
        ("OPTIONS /a", "read"),
        ("QUERY /a", "read"),
        ("POST /a", "write"),
        ("PUT /a", "write"),
        ("PATCH /a", "write"),
        ("DELETE /a", "write"),
        ("PROPFIND /a", "write"),
        ("POST /search?q=1", "read"),
        ("POST /reports/2026/1", "read"),
        ("PUT /search", "write"),
        ("POST /search/delete", "write"),
        ("POST /reports/a%2Fb", "write"),
    ] {
        for call in [Call::new(line), Call::new(line).body("{\"query\":1}")] {
            assert_eq!(scene.passes(&door, &call).header("cmtp-action"), action, "{line}");
        }
    }
    let without_key = [("connection", "upgrade"), ("upgrade", "websocket")];
    scene.rejects(&door, &Call::new("GET /a").headers(&without_key), 400);
    scene.rejects(&door, &Call::new("TRACE /a"), 501);
    scene.rejects(&door, &Call::new(&format!("CONNECT {}", scene.upstream.address)), 501);
    let h2c =
        [("connection", "Upgrade, HTTP2-Settings"), ("upgrade", "h2c"), ("http2-settings", "")];
    let arrived = scene.passes(&door, &Call::new("GET /a").headers(&h2c));
    assert!(h2c.iter().all(|(name, _)| arrived.values(name).is_empty()), "{arrived}");

    // The node does not rely on the door.
    let connection = Caller::new(&scene.node).connect().await;
    for (target, method, path, status) in [
        ("0xS:shop:search", "POST", "/search", 200),
        ("0xSW:shop:search", "POST", "/search", 200),
        ("0xS:shop:a", "POST", "/a", 405),
        ("0xS:shop:search", "DELETE", "/search", 405),
        ("0xS:shop:reports:a/b", "POST", "/reports/a%2Fb", 405),
        ("0xSW:shop:a", "GET", "/a", 405),
        ("0xSW:shop:a", "TRACE", "/a", 501),
        ("0xSW:shop:a", "CONNECT", "/a", 501),
    ] {
        let fields = [("http-method", method), ("http-path", path)];
        let answer = connection.call(request(target, &fields)).await.unwrap();
        let found = (answer.status().0, scene.upstream.take().len());
        assert_eq!(found, (status, usize::from(status == 200)), "{method} {target}");
    }
}

#[test]
fn overrides_cannot_change_what_was_authorized() {
    // [HTP-18] [HTP-19]
    let listing = SHOP.replace("shop", "listing") + "methods = [\"GET\", \"POST\"]\n";
    let scene = Scene::new(&format!("{SHOP}{READS}{listing}"));
    let door = scene.door(&[]);
    let listing = ApiDoor::start(&scene.node, &scene.home, "listing", &[]);
    scene.passes(&listing, &Call::new("POST /a?method=DELETE"));
    assert_eq!(scene.rejects(&listing, &Call::new("DELETE /a"), 405).header("allow"), "GET, POST");
    for name in ["x-original-url", "x-rewrite-url", "X_Original_URL", "SCRIPT_NAME", "PATH_INFO"] {
        scene.rejects(&door, &Call::new("GET /a").header(name, "/admin"), 400);
        scene.rejects(&door, &Call::new("POST /a").header(name, "/admin"), 400);
    }
    for name in ["x-http-method", "x-http-method-override", "x-method-override", "x_http_method"] {
        let call = |line| Call::new(line).header(name, "DELETE");
        scene.rejects(&door, &call("GET /a"), 400);
        scene.rejects(&door, &call("POST /search"), 400);
        scene.rejects(&listing, &call("POST /a"), 400);
        assert_eq!(scene.passes(&door, &call("POST /a")).header(name), "DELETE");
    }
    scene.rejects(&door, &Call::new("POST /search?q=1&%5Fmethod=DELETE"), 400);
    scene.rejects(&listing, &Call::new("POST /a?_method=DELETE"), 400);
    scene.passes(&door, &Call::new("POST /a?_method=DELETE"));
    scene.passes(&door, &Call::new("GET /a?_method=DELETE"));
}

#[test]
fn oversized_requests_are_rejected() {
    let max = 100_000;
    let scene = Scene::new(&format!("body-max = {max}\n{SHOP}duplex = false\n"));
    let door = scene.door(&[]);
    let upload = |length| Call::new("PUT /a").body(vec![b'x'; length]);
    scene.passes(&door, &upload(max));
    // The larger body exceeds the socket buffers, so the door must discard it while it arrives.
    for length in [max + 1, 16 << 20] {
        assert!(scene.rejects(&door, &upload(length), 413).text().contains("body-max"));
    }
    let chunked = |length: usize| {
        let mut call = Call::new("PUT /a").header("transfer-encoding", "chunked");
        call.0.body = format!("{length:x}\r\n{}\r\n0\r\n\r\n", "x".repeat(length)).into();
        call
    };
    assert_eq!(chunked(max).to(&door).status(), 200);
    assert_eq!(scene.upstream.take_one().body.len(), max);
    scene.rejects(&door, &chunked(max + 1), 413);

    let value = "x".repeat(cmtp_spec::limits::FIELD_VALUE_MAX as usize);
    for name in ["x-note", "cookie"] {
        let call = |value| Call::new("GET /a").header(name, value);
        assert!(scene.passes(&door, &call(&value)).header(name) == value);
        let call = Call::new("GET /a").header(name, &format!("{value}x"));
        assert!(scene.rejects(&door, &call, 431).text().contains(name));
    }
    let huge = Call::new("GET /a").headers(&[("x-note", value.as_str()); 5]);
    assert_eq!((huge.to(&door).status(), scene.upstream.take().len()), (431, 0));
}

#[test]
fn statuses_of_the_service_pass_with_their_bodies() {
    // [HTP-8] [HTP-10]
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let mut proofs = Vec::new();
    for line in ["GET /a", "POST /a"] {
        let bodies = [201, 302, 401, 404, 422, 429, 500, 503].map(|status| (status, "<p>text</p>"));
        for (status, body) in bodies.into_iter().chain([204, 304, 404, 502].map(|it| (it, ""))) {
            let response = scene
                .exchange(&door, Call::new(line), |it| it.respond(status, &[], body.as_bytes()));
            assert_eq!((response.status(), &*response.text()), (status, body), "{line}");
            assert!(response.values("content-type").is_empty(), "{response}");
            proofs.push(door.proof(response.id()));
        }
    }
    assert_eq!(Call::new("HEAD /a").to(&door).length(), Some(2));
    scene.verify(proofs);
}

#[test]
fn a_body_cannot_pass_for_the_next_request() {
    // [HTP-24]
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    for (line, body, expected) in [
        ("POST /a", "{}", &[][..]),
        ("GET /a", "{}", &["close"]),
        ("POST /a", "DELETE /admin HTTP/1.1\r\n\r\n", &["close"]),
    ] {
        let arrived = scene.passes(&door, &Call::new(line).body(body));
        assert_eq!(arrived.values("connection"), expected, "{line} {body}");
    }
}

#[test]
fn a_form_cannot_override_the_method_of_a_read() {
    // [HTP-19]
    let scene = Scene::new(&format!("{SHOP}reads = [\"/search\"]"));
    let door = scene.door(&[]);
    let part = "--b\r\ncontent-disposition: form-data; name=\"_method\"\r\n\r\nDELETE\r\n--b--\r\n";
    for (kind, body) in [
        ("application/x-www-form-urlencoded", "q=1&_method=DELETE"),
        ("application/x-www-form-urlencoded", "%2Emethod=DELETE"),
        ("multipart/form-data; boundary=b", part),
    ] {
        let call = |line, body: &str| Call::new(line).header("content-type", kind).body(body);
        scene.rejects(&door, &call("POST /search", body), 400);
        scene.passes(&door, &call("POST /search", &body.replace("method", "payment_method")));
        scene.passes(&door, &call("POST /orders", body));
    }
}
