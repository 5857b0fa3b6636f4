//! Transfers that take longer than a timeout, but make progress.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use cmtp_spec::Step;
use cmtp_tests::door::ApiDoor;

use super::client::Call;
use super::message::PATIENCE;
use super::scene::{SHOP, Scene};
use super::upstream::HOLD;

/// Starts a door whose packets to and from the node each take at least `gap`.
fn behind_a_slow_line(scene: &Scene, gap: Duration) -> ApiDoor {
    let [near, far] = [(); 2].map(|()| Arc::new(UdpSocket::bind("127.0.0.1:0").unwrap()));
    let url = format!("cmtp://{}", near.local_addr().unwrap());
    let node = Arc::new(OnceLock::from(scene.node.address.parse::<SocketAddr>().unwrap()));
    let door = Arc::new(OnceLock::new());
    for (from, to, source, destination) in
        [(near.clone(), far.clone(), door.clone(), node.clone()), (far, near, node, door)]
    {
        thread::spawn(move || {
            let mut packet = [0; 2048];
            while let Ok((length, sender)) = from.recv_from(&mut packet) {
                source.get_or_init(|| sender);
                thread::sleep(gap);
                let _lost = to.send_to(&packet[..length], destination.wait());
            }
        });
    }
    let token = scene.node.grant(&scene.home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    let options = ["door", &url, "--for", "shop", "--token", &token, "--write", "0xS:shop:**"];
    ApiDoor::spawn(scene.home.command().args(options))
}

#[test]
fn the_node_waits_for_bodies_that_make_progress() {
    // [LIM-3] [LIM-5] Each transfer takes over 4 seconds.
    let scene = Scene::new(&format!(
        "{SHOP}[limits]\nbody-timeout-ms = 3000\nanswer-timeout-ms = 3000\nconnection-window = 131072\nwindow-memory-max = 0"
    ));
    let door = behind_a_slow_line(&scene, Duration::from_millis(2));
    let body = vec![7; 3_000_000];
    scene.passes(&door, &Call::new("PUT /file").body(body.clone()));
    // An error is never streamed.
    let response =
        scene.exchange(&door, Call::new("GET /file"), |held| held.respond(404, &[], &body));
    assert!(response.status() == 404 && response.body == body, "{response}");
}

#[tokio::test]
async fn a_large_response_is_streamed_however_fast_it_arrives() {
    // [DOR-14]
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let body = vec![7; 600_000];
    let response =
        scene.exchange(&door, Call::new("GET /file"), |held| held.respond(200, &[], &body));
    assert!(response.length() == Some(body.len()) && response.body == body);
    assert_eq!(scene.proof(&door, response.id()).await.last().unwrap().step, Step::SEGMENT);
}

#[test]
fn a_slow_reader_gets_its_download_and_a_stalled_one_is_logged() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let size = 30_000_000;
    let [mut slow, _stalled] = ["/slow", "/stalled"].map(|path| {
        let mut client = TcpStream::connect(&door.address).unwrap();
        client.set_read_timeout(PATIENCE).unwrap();
        write!(client, "GET {path} HTTP/1.0\r\nhost: localhost\r\n{HOLD}: 1\r\n\r\n").unwrap();
        let mut held = scene.upstream.held();
        held.begin(&[("content-length", &size.to_string())]);
        thread::spawn(move || held.0.write_all(&vec![7; size]));
        client
    });
    for _ in 0..70 {
        slow.read_exact(&mut [0; 15_000]).unwrap();
        thread::sleep(Duration::from_secs(1));
    }
    assert!(slow.read_to_end(&mut Vec::new()).unwrap() + 70 * 15_000 > size);
    let log = door.log();
    assert!(
        log.contains("shop:stalled") && log.contains("read nothing") && !log.contains("shop:slow"),
        "{log}"
    );
}
