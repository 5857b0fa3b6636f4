//! The PROXY protocol, and who may name a client's address.

use std::io::BufReader;
use std::net::{Ipv6Addr, SocketAddr};
use std::process::Command;

use cmtp_client::program::raise_descriptor_limit;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, binary};
use socket2::{Domain, Socket, Type};

use super::{Connection, Pem, encode, health};
use crate::api::https::{CONFIG, Public, with};
use crate::api::message::PATIENCE;

const SETTINGS: &str = "proxies = [\"127.0.0.1\"]\nproxy-protocol = true\n";

fn v1(source: &str) -> Vec<u8> {
    format!("PROXY TCP4 {source} 192.0.2.200 5000 443\r\n").into()
}

fn v2(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
    let length = u16::try_from(rest.len()).unwrap().to_be_bytes();
    [b"\r\n\r\n\0\r\nQUIT\n", &[0x20 | command, family][..], &length, rest].concat()
}

fn v2_from(source: [u8; 4], padding: u16) -> Vec<u8> {
    let noop = [&[4][..], &padding.to_be_bytes(), &vec![0; padding.into()]].concat();
    v2(1, 0x11, &[&source[..], &[192, 0, 2, 200, 0x13, 0x88, 1, 187], &noop].concat())
}

fn after(header: &[u8], address: &str) -> Connection {
    let mut connection = Connection::to(address);
    connection.write(header).unwrap();
    connection
}

#[test]
fn a_proxys_header_names_the_client_and_no_http_header_does() {
    // [DOR-39]
    let public = Public::new(SETTINGS);
    let six = "2001:db8::7".parse::<Ipv6Addr>().unwrap().octets();
    let cases = [
        (v1("192.0.2.1"), "192.0.2.1"),
        (b"PROXY TCP6 2001:db8::6 2001:db8::1 5000 443\r\n".to_vec(), "2001:db8::6"),
        (b"PROXY TCP6 ::ffff:192.0.2.2 ::1 5000 443\r\n".to_vec(), "192.0.2.2"),
        (v2_from([192, 0, 2, 3], 0), "192.0.2.3"),
        (v2_from([192, 0, 2, 4], 3000), "192.0.2.4"),
        (v2(1, 0x21, &[&six[..], &six, &[0; 4]].concat()), "2001:db8::7"),
        // A listed address is no reason to trust the bytes that pass through.
        (v1("127.0.0.1"), "127.0.0.1"),
        (b"PROXY UNKNOWN\r\n".to_vec(), "127.0.0.1"),
        (v2(0, 0, &[]), "127.0.0.1"),
        (v2(0, 0x11, &[9; 12]), "127.0.0.1"),
        (v2(0, 0x11, &[]), "127.0.0.1"),
        (v2(0, 0x01, &[]), "127.0.0.1"),
        (v2(0, 0x31, &[9; 3]), "127.0.0.1"),
        (v2(0, 0xff, &[9; 5000]), "127.0.0.1"),
    ];
    for (number, (header, client)) in cases.iter().enumerate() {
        for piece in [1, 7, usize::MAX] {
            let path = format!("/{number}/{piece}/");
            let call = public.call(&format!("GET {path}")).header("x-forwarded-for", "203.0.113.9");
            let mut connection = Connection::to(&public.door.address);
            let bytes = [&header[..], &encode(&call)].concat();
            bytes.chunks(piece).for_each(|it| connection.write(it).unwrap());
            assert_eq!(connection.response().unwrap().status(), 200, "{path}");
            let line = public.log_line(&["answered", &path]);
            assert!(line.contains(&format!(" from={client} ")), "{line}");
        }
    }
    public.scene.upstream.take();
    // A plain listener's proxy has terminated TLS.
    let call = public.call("POST /").header("origin", "https://localhost");
    let call = call.header("x-forwarded-proto", "http");
    assert_eq!(after(&v1("192.0.2.1"), &public.door.address).call(&call).unwrap().status(), 200);
    assert_eq!(public.scene.upstream.take_one().header("x-forwarded-proto"), "https");
}

#[test]
fn a_proxy_without_a_valid_header_gets_only_the_health_check() {
    // [DOR-39]
    let public = Public::new(SETTINGS);
    let address = &public.door.address;
    let stalled = after(b"PROXY TCP4 192.", address);
    assert_eq!(public.send(&health()).status(), 200);
    for line in ["GET /", "POST /", "PROPFIND /"] {
        let response = public.send(&public.call(line).header("x-forwarded-for", "203.0.113.9"));
        assert!(response.status() == 400 && response.text().contains("no PROXY"), "{response}");
    }
    let request = encode(&public.call("GET /"));
    for header in [
        v1("192.0.2"),
        b"PROXY TCP4 192.0.2.1 192.0.2.2 5000 99999\r\n".to_vec(),
        [b"PROXY UNKNOWN", &[b' '; 5000][..], b"\r\n"].concat(),
        v2(2, 0x11, &[9; 12]),
        v2(1, 0x11, &[9; 11]),
        v2(1, 0x77, &[9; 12]),
        v2_from([192, 0, 2, 1], 5000),
        // The second is the client's own.
        [v1("192.0.2.1"), v1("203.0.113.9")].concat(),
    ] {
        after(&[header, request.clone()].concat(), address).assert_closed();
    }
    stalled.assert_closed();
    for cause in ["it is malformed", "it has more than 4096 bytes", "it has not arrived"] {
        public.log_line(&["rejected the PROXY header from 127.0.0.1", cause]);
    }
    assert!(public.scene.upstream.take().is_empty());
    public.assert_log_lacks("203.0.113.9");
}

#[test]
fn any_other_header_is_rejected_and_named_in_the_log() {
    // [DOR-39]
    let pem = Pem::new();
    let unlisted = SETTINGS.replace("127.0.0.1", "127.0.0.2");
    for config in [format!("{CONFIG}{unlisted}"), pem.config() + "proxies = [\"127.0.0.1\"]\n"] {
        let public = Public::with_config(&config, None);
        for header in [v1("203.0.113.9"), v2_from([203, 0, 113, 9], 0), v2(0, 0, &[])] {
            let bytes = [header, encode(&public.call("GET /"))].concat();
            after(&bytes, &public.door.address).assert_closed();
        }
        let text = "from 127.0.0.1, which begins with a PROXY header";
        until(text, || (public.log().matches(text).count() == 3).then_some(()));
        assert!(public.scene.upstream.take().is_empty());
    }
}

#[test]
fn tls_follows_the_header() {
    let pem = Pem::new();
    let settings = SETTINGS.replace("127.0.0.1", "127.0.0.0/8");
    let public = Public::with_config(&(pem.config() + &settings), None);
    for version in ["--http1.1", "--http2"] {
        let mut curl = Command::new("curl");
        curl.args(["-sSf4", "--haproxy-protocol", version, "--oauth2-bearer", &public.key]);
        curl.arg(format!("https://localhost:{}/", public.door.port()));
        assert_eq!(curl.arg("--cacert").arg(&pem.0).output().unwrap().succeeded().out(), "ok");
    }
}

#[test]
fn limits_count_by_the_address_in_the_header() {
    raise_descriptor_limit();
    let public = Public::with_config(&(CONFIG.replace("100000", "1") + SETTINGS), None);
    let address = &public.door.address;
    let wrong = with("cmtp_0000", "GET /");
    let status = |client| after(&v1(client), address).call(&wrong).map(|it| it.status());
    assert!((0..1000).any(|_| status("192.0.2.1").unwrap() == 429));
    assert_eq!(status("192.0.2.2").unwrap(), 401);

    let _idle: Vec<_> = (0..2100).map(|_| after(&v1("192.0.2.3"), address)).collect();
    public.log_line(&["closed a connection from 192.0.2.3: the limit is 2048"]);
    assert_eq!(status("192.0.2.4").unwrap(), 401);
}

#[test]
fn a_shared_door_takes_the_header_and_serves_others_directly() {
    let public = Public::new("");
    let (door, _state, key) =
        public.shared_door(&["--proxy", "127.0.0.1", "--proxy-protocol", "--access-log"]);
    let call = with(&key, "GET /");
    assert_eq!(after(&v1("192.0.2.1"), &door.address).call(&call).unwrap().status(), 200);
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).unwrap();
    socket.connect(&door.address.parse::<SocketAddr>().unwrap().into()).unwrap();
    socket.set_read_timeout(PATIENCE).unwrap();
    assert_eq!(Connection(BufReader::new(socket)).call(&call).unwrap().status(), 200);
    for from in ["from=192.0.2.1 ", "from=127.0.0.2 "] {
        until(from, || door.log().contains(from).then_some(()));
    }
}

#[test]
fn invalid_settings_name_their_fix() {
    let home = Home::new();
    let valid = CONFIG.replace("UPSTREAM", "http://127.0.0.1:1").replace("PORT", "0");
    for (config, fix) in [
        (format!("{valid}proxy-protocol = true"), "list the load balancer's addresses"),
        (format!("{valid}idle-timeout-ms = 75"), "is 75; expected 1000 to"),
        (format!("{valid}stop-delay-ms = 600001"), "expected at most 600000"),
        (valid.replace('*', "*.example.com"), "wildcards are not supported"),
    ] {
        std::fs::write(home.file("cmtpd.toml"), config).unwrap();
        let mut check = Command::new(binary("cmtpd"));
        check.arg("check-config").arg(home.file("cmtpd.toml"));
        let error = check.output().unwrap().exited(1).err();
        assert!(error.contains(fix), "{error}");
    }
}
