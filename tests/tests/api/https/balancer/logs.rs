//! The log and the metrics of requests that reach no API.

use std::io::{Read, Write};

use cmtp_tests::witness::until;
use cmtp_tests::{Node, reserve_port};

use super::{Connection, Pem};
use crate::api::client::Call;
use crate::api::https::{CONFIG, Public};

#[test]
fn a_malformed_request_has_an_access_line_a_metric_and_an_address() {
    let monitoring = format!("127.0.0.1:{}", reserve_port());
    let public = Public::new(&format!("[http]\nlisten = \"{monitoring}\"\n"));
    let large = Call::new("GET /").header("x-large", &"a".repeat(70_000));
    for (call, status) in [(Call::new("GET /a b"), 400), (large, 431)] {
        let mut connection = Connection::to(&public.door.address);
        assert_eq!(connection.call(&call).unwrap().status(), status);
        public.log_line(&["answered from=127.0.0.1", &format!("status={status}")]);
        let metrics = Call::new("GET /metrics").try_to(&monitoring).unwrap().text();
        assert!(metrics.contains(&format!("cmtp_door_requests_total{{status=\"{status}\"}} 1\n")));
    }
    public.log_line(&["connection from 127.0.0.1: invalid HTTP request"]);
}

#[test]
fn a_complete_response_is_not_logged_as_cut() {
    let public = Public::new("");
    for call in [public.call("GET /1"), public.call("HEAD /2"), Call::new("GET /3")] {
        public.send(&call);
        let path = call.0.line.split(' ').nth(1).unwrap();
        let line = public.log_line(&["answered", &format!("path={path:?}")]);
        assert!(!line.contains("cut="), "{line}");
    }
}

#[test]
fn the_json_log_has_the_unknown_host_and_a_numeric_duration() {
    let port = reserve_port();
    let config = CONFIG.replace("UPSTREAM", "http://127.0.0.1:1").replace('*', "shop.test");
    let wrapper = ["sh", "-c", "exec \"$@\" --access-log --log json", "sh"];
    let node = Node::start_wrapped(&config.replace("PORT", &port.to_string()), &wrapper);
    let call = Call::new("GET /").header("host", "other.test");
    assert_eq!(call.try_to(&format!("127.0.0.1:{port}")).unwrap().status(), 421);
    let lines = until("the request is logged", || {
        let log = node.log();
        let lines = log.lines().filter_map(|line| serde_json::from_str(line).ok());
        let lines: Vec<serde_json::Value> = lines.collect();
        lines.iter().any(|it| it["fields"]["status"] == 421).then_some(lines)
    });
    for line in lines.iter().filter(|it| it["target"] == "access") {
        assert!(line["fields"]["micros"].is_u64(), "{line}");
    }
    let warning = lines.iter().find(|it| it.to_string().contains("421 GET")).unwrap();
    assert!(warning.to_string().contains("other.test"), "{warning}");
}

/// Returns the first bytes of a TLS client whose server name is `name`, which need not be valid.
fn client_hello(name: &str) -> Vec<u8> {
    let stand_in = "z".repeat(name.len());
    let provider = rustls::crypto::aws_lc_rs::default_provider().into();
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let server = stand_in.clone().try_into().unwrap();
    let mut hello = Vec::new();
    rustls::ClientConnection::new(config.into(), server).unwrap().write_tls(&mut hello).unwrap();
    let at = hello.windows(name.len()).position(|it| it == stand_in.as_bytes()).unwrap();
    hello[at..][..name.len()].copy_from_slice(name.as_bytes());
    hello
}

#[test]
fn an_invalid_server_name_is_logged_only_within_the_rate_limit() {
    let pem = Pem::new();
    let public = Public::with_config(&pem.config(), None);
    for name in ["127.0.0.1", "localhost:443"] {
        let mut stream = Connection::to(&public.door.address).0.into_inner();
        stream.write_all(&client_hello(name)).unwrap();
        stream.read_exact(&mut [0]).unwrap();
    }
    public.log_line(&["TLS handshake with 127.0.0.1", "send it without a port"]);
    assert!(!public.log().contains("rustls"), "{}", public.log());
}
