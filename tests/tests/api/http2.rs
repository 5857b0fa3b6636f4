//! HTTP/2 for requests other than gRPC, at the door and to an upstream.

use std::process::Command;

use cmtp_tests::http::Service;
use cmtp_tests::{root, stdout_of, until};

use super::client::Call;
use super::scene::{SHOP, Scene};

pub fn peer(arguments: &[&str]) -> Command {
    let mut node = Command::new("node");
    node.arg(root().join("tests/tests/api/http2.mjs")).args(arguments);
    node
}

#[test]
fn expect_gets_its_100() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    assert_eq!(stdout_of(&mut peer(&["expect", &door.url("")])).trim(), "200");
    assert_eq!(scene.upstream.take_one().text(), "hi");
}

#[test]
fn an_upload_that_is_reset_is_not_sent() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    assert_eq!(stdout_of(&mut peer(&["reset", &door.url("")])).trim(), "200");
    assert_eq!(scene.upstream.take_one().text(), "hi");
}

#[tokio::test]
async fn the_path_of_the_socket_may_be_the_authority() {
    let scene = Scene::new(SHOP);
    let socket = scene.home.file("door/socket");
    let _door = scene.door(&["--socket", socket.to_str().unwrap()]);
    until("the socket exists", async || socket.exists()).await;
    assert_eq!(stdout_of(&mut peer(&["socket", socket.to_str().unwrap()])).trim(), "200,200");
    assert_eq!(scene.upstream.take()[1].header("x-b"), "~".repeat(15_000));
}

#[test]
fn a_route_can_use_http2_for_every_request() {
    // [HTP-25]
    let server = Service::start(&mut peer(&["serve"]));
    let route = SHOP.replace("UPSTREAM", &format!("http://127.0.0.1:{}", server.port()));
    let scene = Scene::new(&format!("{route}http2 = true"));
    let door = scene.door(&[]);
    for call in [Call::new("GET /a?b"), Call::new("DELETE /a?b").body("GET / HTTP/1.1")] {
        assert_eq!(call.to(&door).text(), "HTTP/2.0 /a?b");
    }
}
