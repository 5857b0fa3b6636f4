//! The node's connections to an upstream.

use std::fs;
use std::io::{BufReader, Write};
use std::net::TcpListener;
use std::thread;

use super::client::Call;
use super::message::Message;
use super::scene::{SHOP, Scene};
use super::upstream::{DROP, HOLD};

#[test]
fn a_connection_that_carried_a_login_serves_nobody_else() {
    // [HTP-35]
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let port = |call: Call| scene.passes(&door, &call).port;
    let with = |login| Call::new("GET /mail").header("authorization", login);
    assert_eq!(port(with("Bearer ada")), port(Call::new("GET /mail")));
    for login in ["NTLM ada", "negotiate ada", "Kerberos\tada", "Basic YQ==,NTLM ada"] {
        assert_ne!(port(with(login)), port(Call::new("GET /mail")), "{login}");
    }
}

#[test]
fn a_route_can_turn_reuse_off() {
    let scene = Scene::new(&format!("{SHOP}keepalive = false"));
    let door = scene.door(&[]);
    let [first, second] = [(); 2].map(|()| scene.passes(&door, &Call::new("GET /")));
    assert!(first.port != second.port && first.header("connection") == "close");
}

#[test]
fn a_read_is_repeated_once_however_many_connections_are_idle() {
    // [HTP-36]
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let send = || Call::new("GET /a").send(&door.address).unwrap();
    for sent in [(); 8].map(|()| send()) {
        sent.response().unwrap().finish().unwrap();
    }
    let idle: Vec<_> = scene.upstream.take().iter().map(|it| it.port).collect();
    assert_eq!(Call::new("GET /a").header(DROP, "1").to(&door).status(), 503);
    let was_idle = scene.upstream.take().into_iter().map(|it| idle.contains(&it.port));
    assert_eq!(was_idle.collect::<Vec<_>>(), [true, false]);
}

#[test]
fn an_early_rejection_of_an_upload_arrives() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let scene = Scene::new(
        &SHOP.replace("UPSTREAM", &format!("http://{}", listener.local_addr().unwrap())),
    );
    let door = scene.door(&[]);
    thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            Message::read_head(&mut BufReader::new(&stream)).unwrap();
            stream.write_all(b"HTTP/1.1 401 No\r\ncontent-length: 6\r\n\r\nlog in").unwrap();
        }
    });
    let upload = Call::new("PUT /file").body(vec![7; 6_000_000]);
    for _ in 0..8 {
        let response = upload.to(&door);
        assert_eq!((response.status(), &*response.text()), (401, "log in"));
    }
}

#[test]
fn a_quiet_connection_has_tcp_keepalive() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let stream = scene.stream(&door, "GET /events");
    let ends = [stream.upstream.0.peer_addr(), stream.upstream.0.local_addr()];
    let [node, upstream] = ends.map(|it| format!("0100007F:{:04X}", it.unwrap().port()));
    cmtp_tests::witness::until("the socket has a keepalive timer", || {
        let sockets = fs::read_to_string("/proc/net/tcp").unwrap();
        let socket =
            sockets.lines().find(|line| line.contains(&format!("{node} {upstream} 01")))?;
        socket.split_whitespace().nth(5)?.starts_with("02:").then_some(())
    });
}

#[test]
fn unusual_response_heads_pass_or_name_their_fault() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let exchange = |lines: &str| {
        scene.exchange(&door, Call::new("GET /"), |mut held| {
            let body = "transfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";
            write!(held.0, "HTTP/1.1 200 OK\r\nconnection: close\r\n{lines}{body}").unwrap();
        })
    };
    assert_eq!(exchange(&"x-a: 1\r\n".repeat(105)).values("x-a").len(), 105);
    let response = exchange("x-a : 1\r\nalt-svc: h3=\":443\"\r\n");
    assert!(response.header("x-a") == "1" && response.values("alt-svc").is_empty());
    for (lines, cause) in [
        ("x-a: 1\r\n".repeat(200), "about 110 headers"),
        ("transfer-encoding: gzip\r\n".to_owned(), "transfer coding"),
    ] {
        let response = exchange(&lines);
        assert!(response.status() == 502 && response.text().contains(cause), "{response}");
    }
}

#[test]
fn a_read_whose_response_breaks_off_may_be_retried() {
    let scene = Scene::new(&format!("{SHOP}reads = [\"/search\"]"));
    let door = scene.door(&[]);
    assert_eq!(Call::new("POST /search").header(DROP, "1").to(&door).status(), 503);
    let sent = Call::new("POST /search").header(HOLD, "1").send(&door.address).unwrap();
    write!(scene.upstream.held().0, "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nok").unwrap();
    assert_eq!(sent.response().unwrap().head.status(), 503);
}
