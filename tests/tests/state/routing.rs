//! Writes meant for a service must not reach State, and vice versa.

use std::io::ErrorKind;
use std::net::TcpListener;

use cmtp_client::Request;
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::{Status, Step};
use cmtp_tests::http::routes;
use cmtp_tests::load::Caller;
use cmtp_tests::{Fixture, Home, Node, OutputExt};

#[test]
fn a_write_without_a_route_creates_a_key_only_if_it_is_meant_for_state() {
    // [STT-12]
    let fixture = Fixture::start("[[route]]\ntarget = \"0xSW:cache:**\"\nto = \"local:state\"");
    let mark = ["-H", "cmtp-expect: state"];
    fixture.succeeds("put", "orders:kept", &["x"]);
    fixture.succeeds("put", "orders:removed", &["x"]);
    fixture.succeeds("del", "orders:removed", &[]);
    // The key, the headers, and whether the write is stored.
    let table = [
        ("orders:new", &[][..], false),
        ("orders:new", &["-H", "cmtp-expect: other"], false),
        ("orders:removed", &[], false),
        ("orders:kept", &[], true),
        ("orders:marked", &mark, true),
        ("0x001:new", &[], true),
        ("cache:new", &[], true),
    ];
    assert!(fixture.call("other/create", &["--data=y"]).err().contains("no API named \"other\""));
    for is_batch in [true, false] {
        for (key, headers, is_stored) in table {
            let (first, rest) = key.split_once(':').unwrap();
            let batch = format!(r#"--data=[{{"key":"{rest}","value":"y"}}]"#);
            let (target, body) = match is_batch {
                true => (format!("0xSW:{first}"), vec!["-H", "verb: batch", &batch]),
                false => (format!("0xSW:{key}"), vec!["--data=y"]),
            };
            let output = fixture.call(&target, &[headers, &body].concat());
            assert_eq!(output.status.success(), is_stored, "{key}: {output:?}");
            let said = output.err();
            assert_eq!(said.contains("no route for"), !is_stored, "{key}: {said}");
            assert_eq!(fixture.run("get", key, &[]).status.success(), is_stored, "{key}");
            if is_stored && rest != "kept" {
                fixture.succeeds("del", key, &[]);
            }
        }
    }
}

#[tokio::test]
async fn a_key_that_is_removed_while_a_write_waits_is_not_created_again() {
    // [STT-12] [AUD-14]
    let node = Node::start("");
    let connection = Caller::new(&node).connect().await;
    let to = |target: &str| Request::new(Fqmn::parse(target).unwrap());
    let marked = |target| to(target).field(Field::new("cmtp-expect", "state").unwrap());
    let batch = to("0xSW:orders")
        .field(Field::new("verb", "batch").unwrap())
        .body(r#"[{"key":"kept","value":"y"},{"key":"pay","value":"y"}]"#);
    connection.call(marked("0xSW:orders:kept").body("x")).await.unwrap();
    for write in [to("0xSW:orders:pay").body("y"), batch] {
        // Both requests are in flight together, so the write is usually routed before the removal is durable.
        let mut was_decided = false;
        while !was_decided {
            connection.call(marked("0xSW:orders:pay").body("x")).await.unwrap();
            let (removed, written) = tokio::join!(
                connection.call(marked("0xSW:orders:pay")),
                connection.call(write.clone())
            );
            assert!(removed.unwrap().is_success());
            let read = connection.call(to("0xS:orders:pay")).await.unwrap();
            assert_eq!(read.status(), Status::NOT_FOUND);
            was_decided = written.unwrap().refused_at() == Some(Step::SERVE);
        }
    }
    let data = node.data().to_str().unwrap().to_owned();
    Home::new().cmtp(["audit", "verify", &data, "--pin", &node.did, "--decide"]).succeeded();
}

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
