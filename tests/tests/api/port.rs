//! The guards of the door's TCP port.

use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::process::Command;

use cmtp_client::program::raise_descriptor_limit;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::{OutputExt, stdout_of, until};

use super::client::Call;
use super::message::Message;
use super::scene::{SHOP, Scene};

const NOBODY: u32 = 65_534;

/// Needs root.
#[test]
fn another_user_needs_any_user() {
    let scene = Scene::new(SHOP);
    let as_nobody = |door: &ApiDoor| {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--silent", "--noproxy", "*", "--write-out", " %{http_code}"]);
        stdout_of(curl.arg(door.url("/a")).uid(NOBODY).gid(NOBODY))
    };
    let door = scene.door(&[]);
    let output = as_nobody(&door);
    assert!(output.ends_with(" 403") && output.contains("--any-user"), "{output}");
    assert!(door.log().contains(&format!("not of user {NOBODY}")), "{}", door.log());
    scene.passes(&door, &Call::new("GET /own"));
    assert_eq!(as_nobody(&scene.door(&["--any-user"])), "ok 200");
}

#[test]
fn foreign_hosts_and_pages_are_rejected_and_logged() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&["--any-user"]);
    let own = door.url("");
    for (name, accepted, foreign, status) in [
        ("host", "localhost:9000", "site.example", 421),
        ("host", "[::1]:9000", "intranet", 421),
        ("host", "127.0.0.1", "localhost.site.example", 421),
        ("origin", &own, "https://site.example", 403),
        ("origin", &own, "null", 403),
        ("sec-fetch-site", "none", "cross-site", 403),
    ] {
        let call = |value| Call::new("POST /a?a-query-that-may-be-secret").header(name, value);
        scene.passes(&door, &call(accepted));
        let logged = door.log().len();
        scene.rejects(&door, &call(foreign), status);
        assert!(door.log()[logged..].contains(&format!("{status} POST /a: ")), "{}", door.log());
    }
    door.assert_log_lacks("a-query-that-may-be-secret");
    let navigation = [("sec-fetch-site", "cross-site"), ("sec-fetch-dest", "document")];
    scene.rejects(&door, &Call::new("GET /").headers(&navigation), 403);
    // The node does not exist, so a door that accepted the address would still not serve.
    for address in ["0.0.0.0:0", "[::]:0"] {
        let node = format!("cmtp://127.0.0.1:{}", cmtp_tests::reserve_port());
        let output = scene.home.cmtp(["door", &node, "--for", "shop", "--listen", address]);
        output.exited(2);
        assert!(output.err().contains("only on a loopback"));
    }
}

#[tokio::test]
async fn the_connection_after_the_limit_gets_503() {
    raise_descriptor_limit();
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let mut open = Vec::from_iter((0..1024).map(|_| TcpStream::connect(&door.address).unwrap()));
    scene.rejects(&door, &Call::new("GET /a"), 503);
    assert!(door.log().contains("limit of 1024 open connections"), "{}", door.log());
    let mut last = open.pop().unwrap();
    last.write_all(b"GET /a HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    assert_eq!(Message::read_head(&mut BufReader::new(last)).unwrap().status(), 200);
    until("a connection is free", async || Call::new("GET /a").to(&door).status() == 200).await;
}

#[test]
fn a_write_pattern_outside_the_api_gets_a_warning() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&["--write", "0xS:shp:**", "--write", "0xS:*:v1", "--write", "0xS:**"]);
    let warning = "--write 0xS:shp:** matches nothing in this API; did you mean '0xS:shop:**'?";
    let log = door.log();
    assert!(log.contains(warning) && log.matches("matches nothing").count() == 1, "{log}");
}
