//! The choice between HTTP/1.1 and HTTP/2 for an upstream with TLS.

use std::process::Command;

use cmtp_tests::door::ApiDoor;
use cmtp_tests::http::Service;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, root};

use super::super::client::Call;
use super::super::scene::Scene;
use super::self_signed;

/// A node with one API for each server of `negotiation.mjs`.
struct Apis {
    scene: Scene,
    _servers: Service,
    _files: Home,
}

impl Apis {
    /// Takes the kind of each server, and further keys of its route.
    fn start(routes: &[(&str, &str)]) -> Self {
        let files = Home::empty();
        self_signed(&files, "server", None);
        let [cert, key] = ["server.pem", "server.key"].map(|it| files.file(it));
        let mut command = Command::new("node");
        command.arg(root().join("tests/tests/api/tls/negotiation.mjs")).arg(&cert).arg(&key);
        let servers = Service::start(command.args(routes.iter().map(|(kind, _)| kind)));
        let mut config = String::new();
        for (number, (port, (_, keys))) in servers.place.split(' ').zip(routes).enumerate() {
            config += &format!(
                "[[route]]\napi = 'a{number}'\nto = 'https://127.0.0.1:{port}'\n\
                 tls = {{ server-name = 'shop.internal', ca = {cert:?} }}\n{keys}\n"
            );
        }
        Self { scene: Scene::new(&config), _servers: servers, _files: files }
    }

    fn door(&self, number: usize) -> ApiDoor {
        self.door_of(&self.scene.home, number)
    }

    fn door_of(&self, caller: &Home, number: usize) -> ApiDoor {
        ApiDoor::start(&self.scene.node, caller, &format!("a{number}"), &[])
    }
}

#[test]
fn callers_share_a_connection_after_a_body_only_with_http2() {
    // [HTP-24] [HTP-29] [HTP-56]
    let cases = [
        ("both", "", "2.0"),
        ("both", "http2 = true", "2.0"),
        ("both", "health = '/up'", "2.0"),
        ("both", "http2 = false", "1.1"),
        ("both", "keepalive = false", "1.1"),
        ("http1", "", "1.1"),
    ];
    let apis = Apis::start(&cases.map(|(kind, keys, _)| (kind, keys)));
    let other = Home::new();
    for (number, (kind, keys, version)) in cases.into_iter().enumerate() {
        let doors = [apis.door(number), apis.door_of(&other, number)];
        let write = Call::new("POST /").body("{}").to(&doors[0]);
        let read = Call::new("GET /").to(&doors[1]);
        assert_eq!([write.text(), read.text()], [version; 2], "{kind} {keys}");
        let is_shared = write.header("x-port") == read.header("x-port");
        assert_eq!(is_shared, version == "2.0", "{kind} {keys}");
    }
}

#[test]
fn some_requests_stay_on_http1() {
    // [HTP-35] [HTP-56]
    let apis = Apis::start(&[("both", "")]);
    let door = apis.door(0);
    let get = || Call::new("GET /");
    let with_headers = |count: usize, length: usize| {
        (0..count).fold(get(), |call, it| call.header(&format!("x-{it}"), &"a".repeat(length)))
    };
    let websocket = [
        ("connection", "upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ];
    let long_body = "a".repeat(65_536);
    let first = get().header("cookie", "a=1; b=2").to(&door);
    assert_eq!(first.header("x-crumbs"), "a=1; b=2");
    // Over HTTP/1.1, this body would end its connection.
    let second = Call::new("DELETE /").body("GET / HTTP/1.1").to(&door);
    assert_eq!([first.text(), second.text()], ["2.0"; 2]);
    assert_eq!(get().to(&door).header("x-port"), second.header("x-port"));
    for (name, call) in [
        ("NTLM", get().header("authorization", "NTLM ada")),
        ("Negotiate", get().header("authorization", "Negotiate ada")),
        ("Kerberos", get().header("authorization", "Kerberos ada")),
        ("WebSocket", get().headers(&websocket)),
        ("long header", with_headers(1, 5000)),
        ("long head", with_headers(3, 3000)),
        ("many headers", with_headers(90, 1)),
        ("long body", Call::new("POST /").body(long_body.as_str())),
    ] {
        let response = call.to(&door);
        assert_eq!(response.text(), "1.1", "{name}");
        assert_eq!(response.header("x-host"), first.header("x-host"), "{name}");
    }
}

#[test]
fn the_fallback_to_http1_sends_no_write_twice() {
    // [HTP-9] [HTP-57]
    let cases = [
        ("goaway", "POST", true),
        ("refusing", "POST", true),
        ("reset", "GET", true),
        ("balanced", "GET", true),
        ("reset", "POST", false),
        ("late-goaway", "POST", false),
    ];
    let apis = Apis::start(&cases.map(|(kind, ..)| (kind, "")));
    for (number, (kind, method, is_sent_again)) in cases.into_iter().enumerate() {
        let door = apis.door(number);
        let first = Call::new(&format!("{method} /counted")).to(&door);
        if is_sent_again {
            assert_eq!(first.text(), "1.1", "{kind} {method}");
        } else {
            assert_eq!(first.problem()["outcome-unknown"], true, "{kind} {method}: {first}");
        }
        let later = until("a write passes", || {
            Some(Call::new("POST /").body("{}").to(&door)).filter(|it| it.status() == 200)
        });
        let runs = if is_sent_again { "1" } else { "0" };
        assert_eq!(later.header("x-runs"), runs, "{kind} {method}");
    }
}

#[test]
fn an_invalid_response_does_not_cut_off_a_server_without_http1() {
    // [HTP-57]
    let apis = Apis::start(&[("http2", "")]);
    let door = apis.door(0);
    for runs in 1..=2 {
        assert_eq!(Call::new("POST /invalid").to(&door).problem()["outcome-unknown"], true);
        let response = Call::new("POST /counted").to(&door);
        assert_eq!(response.text(), "2.0");
        assert_eq!(response.header("x-runs"), runs.to_string());
    }
}

#[test]
fn a_server_without_http1_gets_long_requests_over_http2() {
    // [HTP-56]
    let apis = Apis::start(&[("http2", "")]);
    let door = apis.door(0);
    let post = || Call::new("POST /counted");
    let long = "a".repeat(65_536);
    let calls = [post().body(long.as_str()), post().header("x-long", &long[..5000]), post()];
    for (runs, call) in (1..=3_u8).zip(calls) {
        let response = call.to(&door);
        assert_eq!(response.text(), "2.0");
        assert_eq!(response.header("x-runs"), runs.to_string());
    }
}

#[test]
fn long_requests_return_to_http1_if_the_server_is_replaced() {
    // [HTP-56]
    let apis = Apis::start(&[("http1-later", ""), ("no-alpn-later", ""), ("neither-later", "")]);
    let long = "a".repeat(65_536);
    let post = |door: &ApiDoor| Call::new("POST /counted").body(long.as_str()).to(door);
    let doors = [0, 1, 2].map(|number| apis.door(number));
    for door in &doors {
        assert_eq!(post(door).text(), "2.0");
    }
    for door in &doors[..2] {
        for runs in 1..=2 {
            let response = post(door);
            assert_eq!(response.text(), "1.1");
            assert_eq!(response.header("x-runs"), runs.to_string());
        }
    }
    assert!(post(&doors[2]).text().contains("does not offer this version"));
}

#[test]
fn the_limits_of_an_http2_server_cost_no_call() {
    // [HTP-9] [HTP-29]
    let apis = Apis::start(&[("both", ""), ("closing", "")]);
    // The first server allows one stream on a connection.
    let door = apis.door(0);
    assert_eq!(Call::new("GET /").to(&door).text(), "2.0");
    for sent in [(); 2].map(|()| Call::new("GET /pair").send(&door.address).unwrap()) {
        assert_eq!(sent.response().unwrap().finish().unwrap().text(), "2.0");
    }
    let door = apis.door(1);
    for runs in 1..=5 {
        let response = Call::new("POST /counted").to(&door);
        assert_eq!(response.text(), "2.0");
        assert_eq!(response.header("x-runs"), runs.to_string());
    }
}

#[test]
fn an_http2_server_that_requires_a_client_certificate_is_named() {
    let apis = Apis::start(&[("mutual", "")]);
    let response = Call::new("POST /").to(&apis.door(0));
    assert_eq!(response.status(), 503, "{response}");
    assert!(response.text().contains("requires a client certificate"), "{response}");
}
