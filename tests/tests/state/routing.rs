//! Writes meant for a service must not reach State, and vice versa.

use std::io::ErrorKind;
use std::net::TcpListener;

use cmtp_tests::Fixture;
use cmtp_tests::http::routes;

#[test]
fn confined_state_stores_new_keys_only_under_addresses_and_listed_prefixes() {
    // [STT-12]
    let mut fixture = Fixture::start("");
    fixture.succeeds("put", "legacy:kept", &["old"]);
    let config = "[state]\nprefixes = [\"config\"]\n[[route]]\ntarget = \"0xSW:cache:**\"\nto = \"local:state\"";
    fixture.node.kill();
    std::fs::write(fixture.node.data().join("cmtpd.toml"), config).unwrap();
    fixture.node.restart();
    for key in ["0x001:color", "config:color", "cache:color"] {
        assert_eq!(fixture.succeeds("put", key, &["blue"]), "version 1");
    }
    assert_eq!(fixture.succeeds("put", "legacy:kept", &["new"]), "version 2");
    let batch = fixture.home.file("batch");
    std::fs::write(&batch, "put 7 x\n").unwrap();
    for (command, target, arguments) in [
        ("call", "0xSW:invoices:7", &["--data", "x"][..]),
        ("put", "legacy:other", &["x"]),
        ("put", "configs:color", &["x"]),
        ("batch", "invoices", &[batch.to_str().unwrap()]),
    ] {
        let error = fixture.fails(command, target, arguments);
        assert!(error.contains("404") && error.contains("state.prefixes"), "{target}: {error}");
    }
    assert_eq!(fixture.succeeds("list", "invoices", &[]), "");
}

#[test]
fn put_del_and_batch_never_reach_a_service() {
    // [STT-11]
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    service.set_nonblocking(true).unwrap();
    let to = format!("http://{}/", service.local_addr().unwrap());
    let fixture = Fixture::start(&routes("orders:**", &to, "timeout-ms = 1000"));
    let batch = fixture.home.file("batch");
    std::fs::write(&batch, "put a x\n").unwrap();
    for (command, arguments) in
        [("put", &["x"][..]), ("del", &[]), ("batch", &[batch.to_str().unwrap()])]
    {
        let error = fixture.fails(command, "orders:7", arguments);
        assert!(error.contains("routed to a service"), "{command}: {error}");
    }
    assert_eq!(service.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn fields_that_state_would_misread_are_rejected() {
    // [STT-13] [STT-14]
    let fixture = Fixture::start("");
    assert_eq!(fixture.succeeds("put", "0x001:a", &["whole", "--ttl", "7d"]), "version 1");
    for (target, headers, status) in [
        ("0xSW:0x001:a", &["content-range: bytes 0-0/10"][..], "400"),
        ("0xSW:0x001:a", &["content-encoding: gzip"], "415"),
        ("0xSW:0x001:a", &["ttl: 1", "ttl: 100"], "400"),
        ("0xEW:orders", &["key: a", "key: b"], "400"),
        ("0xS:0x001:a", &["version: 1", "version: 2"], "400"),
        ("0xS:0x001", &["verb: list", "limit: 0"], "400"),
        ("0xS:0x001", &["verb: list", "include: values", "include: other"], "400"),
    ] {
        let mut arguments: Vec<_> = headers.iter().flat_map(|header| ["-H", header]).collect();
        arguments.extend(target.contains("W:").then_some("--data=x"));
        assert!(fixture.fails("call", target, &arguments).contains(status), "{headers:?}");
    }
    assert_eq!(fixture.succeeds("get", "0x001:a", &[]), "whole");
}
