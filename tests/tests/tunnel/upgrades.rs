//! The setting, and the requests that open a tunnel.

use std::fs;
use std::process::Command;

use cmtp_spec::{CloseCode, binding};
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::tunnel::{TRANSPORT, Tunnel, Upgrade, upgrade_request};
use cmtp_tests::{Home, Node, OutputExt, assert_has, binary, reserve_port};
use tokio::io::AsyncWriteExt;

use super::{WireCaller, await_end};

const PLAIN: &str = "[https]\nplain = true\n";

fn route(api: &str, host: &str) -> String {
    format!("[[route]]\napi = \"{api}\"\nto = \"http://127.0.0.1:1\"\npublic = [\"{host}\"]\n")
}

#[test]
fn the_flag_needs_no_api_and_keeps_its_tunnel_in_a_reload() {
    let port = reserve_port();
    let flags = format!("exec \"$@\" --https localhost:{port} --tunnel");
    let node = Node::start_wrapped("", &["sh", "-c", &flags, "sh"]);
    node.await_log(&format!("serving signed calls through tunnels on TCP port {port}"));
    node.reload();
    let home = Home::new();
    let url = format!("cmtp://{}@localhost:{port}/0xS:echo", node.did);
    let mut call = home.command();
    call.args(["call", &url, "--data", "hello", "--login"]).env(TRANSPORT, "tcp");
    assert_has(&call.output().unwrap().succeeded().out(), &["hello"]);
    node.assert_log_lacks("serves no API");
}

#[test]
fn a_tunnel_needs_a_listener_with_a_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cmtpd.toml");
    for (config, flags, error) in [
        ("", "--tunnel", "--tunnel needs the gateway; add --https HOST"),
        (PLAIN, "--tunnel --https off", "--tunnel needs the gateway; remove --https off"),
        ("", "--https localhost", "add --api NAME=URL, or --tunnel"),
        ("", "--tunnel --https node.example", "node.example needs a certificate"),
        ("[https]\ntunnel = true", "", "tunnel needs a certificate"),
    ] {
        fs::write(&file, config).unwrap();
        let mut serve = Command::new(binary("cmtpd"));
        serve.args(["serve", "--listen", "127.0.0.1:0", "--config"]).arg(&file);
        serve.arg("--data").arg(folder.path().join("data")).args(flags.split_whitespace());
        assert_has(&serve.output().unwrap().exited(1).err(), &[error]);
    }
}

#[tokio::test]
async fn a_reload_opens_and_closes_the_tunnels() {
    // [TUN-10]
    let port = reserve_port();
    let address = format!("127.0.0.1:{port}");
    let config = |tunnel: &str| format!("{PLAIN}listen = \"{address}\"\n{tunnel}\n");
    let node = Node::start(&config(""));
    let reload = |text: &str| {
        fs::write(node.data().join("cmtpd.toml"), text).unwrap();
        node.reload();
    };
    for off in [config("tunnel = false"), String::new()] {
        let rejected = Upgrade::request(&address, &[]).await;
        assert_has(&rejected.text, &["HTTP/1.1 404", "--tunnel"]);
        reload(&config("tunnel = true"));
        let tunnel = Tunnel::open(&address, &[]).await;
        let wire = tunnel.wire().await;
        reload(&config("tunnel = true\nrate = 9"));
        WireCaller::new(&node).echo(&wire, b"a reload cuts no tunnel").await;
        reload(&off);
        assert_eq!(wire.close_code().await, Some(CloseCode::NO_ERROR));
        tunnel.closed().await;
    }
    assert_eq!(Upgrade::request(&address, &[]).await.status, 404);

    // [TUN-11]
    reload(&config("tunnel = true\ncors = [\"https://app.example\"]"));
    let tunnel = Tunnel::open(&address, &[]).await;
    let wire = tunnel.wire().await;
    reload(&config("tunnel = true"));
    assert_eq!(wire.close_code().await, Some(CloseCode::NO_ERROR));
}

#[tokio::test]
async fn the_console_and_a_shared_door_have_no_tunnel() {
    // [TUN-10]
    let node = Node::start_with_tunnel(&format!("console = \"console.example\"\n{PLAIN}"));
    for (host, status) in [("console.example", 404), ("CONSOLE.example.:8443", 404), ("other", 101)]
    {
        let upgrade = Upgrade::request(&node.address, &[&format!("host: {host}")]).await;
        assert_eq!(upgrade.status, status, "{host}");
    }
    let page = ["origin: https://console.example"];
    assert_eq!(Upgrade::request(&node.address, &page).await.status, 403);

    let console = format!("127.0.0.1:{}", reserve_port());
    let api = "[[route]]\napi = \"shop\"\nto = \"http://127.0.0.1:1\"\n";
    let node = Node::start_with_tunnel(&format!("console = \"{console}\"\n{api}"));
    let state = DoorState::new("shop");
    let door = state.start_process(&node, &["--plain"]);
    let listen = format!("127.0.0.1:{}", door.port());
    for (address, status) in [(&node.address, 101), (&console, 404), (&listen, 404)] {
        assert_eq!(Upgrade::request(address, &[]).await.status, status, "{address}");
    }
}

#[tokio::test]
async fn only_the_nodes_own_and_listed_pages_open_a_tunnel() {
    // [TUN-11]
    let routes = route("shop", "shop.example") + &route("rest", "*") + &route("six", "::1");
    let config =
        |cors: &str| format!("{routes}{PLAIN}proxies = [\"127.0.0.1\"]\ncors = [{cors:?}]\n");
    let node = Node::start_with_tunnel(&config("https://app.example"));
    let is_opened = async |host: &str, scheme: &str, origins: &str| {
        let mut lines = vec![format!("host: {host}"), format!("x-forwarded-proto: {scheme}")];
        lines.extend(origins.split_whitespace().map(|it| format!("origin: {it}")));
        let lines = Vec::from_iter(lines.iter().map(String::as_str));
        let upgrade = Upgrade::request(&node.address, &lines).await;
        assert!([101, 403].contains(&upgrade.status), "{}", upgrade.text);
        upgrade.status == 101
    };
    for (host, scheme, origins, expected) in [
        // No page, as through a forwarded port.
        ("unknown.example:1234", "http", "", true),
        ("shop.example", "https", "https://shop.example", true),
        ("shop.example:8443", "https", "https://SHOP.example:8443", true),
        ("shop.example:8080", "http", "http://shop.example:8080", true),
        ("[::1]:8080", "http", "http://[::1]:8080", true),
        // A proxy has ended TLS, and replaced the host.
        ("127.0.0.1:8080", "http", "https://shop.example", true),
        ("shop.example", "https", "https://app.example", true),
        ("shop.example", "https", "http://shop.example", false),
        ("shop.example", "https", "http://app.example", false),
        ("shop.example", "https", "https://shop.example:3000", false),
        ("shop.example", "https", "https://shop.example.evil.example", false),
        ("shop.example", "https", "https://shop.example@evil.example", false),
        ("shop.example", "https", "https://evil.example", false),
        ("shop.example", "https", "https://shop.example https://evil.example", false),
        ("shop.example", "https", "null", false),
        ("shop.example", "https", "https://é.example", false),
        // DNS rebinding, which the host `*` does not allow.
        ("evil.example:8080", "http", "http://evil.example:8080", false),
        ("localhost:8080", "http", "http://localhost:8080", false),
        ("*", "https", "https://*", false),
    ] {
        assert_eq!(is_opened(host, scheme, origins).await, expected, "{origins} at {host}");
    }
    fs::write(node.data().join("cmtpd.toml"), config("*")).unwrap();
    node.reload();
    assert!(is_opened("shop.example", "https", "https://evil.example").await);
    assert!(!is_opened("shop.example", "https", "null").await);
}

#[tokio::test]
async fn only_a_websocket_with_the_subprotocol_is_upgraded() {
    // [TUN-1] [TUN-12]
    let node = Node::start_with_tunnel("");
    let ignored = [
        "cookie: cmtp-password=1",
        "authorization: Bearer wrong",
        "sec-websocket-extensions: permessage-deflate",
    ];
    let valid = upgrade_request(&ignored);
    let upgrade = Upgrade::send(&node.address, &valid).await;
    // The example of RFC 6455 section 1.3.
    let accept = "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";
    assert_has(&upgrade.text, &["HTTP/1.1 101", accept, "Sec-WebSocket-Protocol: cmtp-quic.0"]);
    assert!(!upgrade.text.to_lowercase().contains("extensions"), "{}", upgrade.text);
    for (old, new, status) in [
        (binding::TUNNEL_SUBPROTOCOL, "cmtp-quic.9, cmtp-quic.0", 101),
        (binding::TUNNEL_SUBPROTOCOL, "cmtp-quic.00", 400),
        ("sec-websocket-protocol", "x", 400),
        ("upgrade: websocket", "x: y", 400),
        ("version: 13", "version: 8", 400),
        ("sec-websocket-key", "x", 400),
        ("dGhlIHNhbXBsZSBub25jZQ==", "c2hvcnQ=", 400),
        ("GET", "POST", 400),
        ("HTTP/1.1", "HTTP/1.0", 400),
    ] {
        let upgrade = Upgrade::send(&node.address, &valid.replace(old, new)).await;
        assert_eq!(upgrade.status, status, "{new}: {}", upgrade.text);
    }
    // A client must wait for the 101.
    let mut hasty = Upgrade::send(&node.address, &(valid + "early")).await.opened();
    let _or_closed = hasty.write_all(b"more").await;
    await_end(hasty).await;
}
