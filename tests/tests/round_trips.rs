//! The number of round trips that a new connection takes.

use std::time::Duration;

use cmtp_client::Request;
use cmtp_codec::Fqmn;
use cmtp_tests::Node;
use cmtp_tests::http::routes;
use cmtp_tests::load::Caller;
use cmtp_tests::mesh::{Flow, Relay};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::timeout;

#[tokio::test]
async fn a_client_is_connected_after_one_round_trip() {
    // [QUI-6]
    let node = Node::start("");
    let front = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let back = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    back.connect(&node.address).await.unwrap();
    let caller = Caller::new(&node);
    caller.set_addresses(&front.local_addr().unwrap().to_string());
    // The relay passes no packet of the client after its hello.
    let relay = async {
        let mut up = vec![0; 65_536];
        let mut down = vec![0; 65_536];
        let mut client = None;
        loop {
            tokio::select! {
                Ok((length, from)) = front.recv_from(&mut up) => {
                    // A datagram with an acknowledgement of the node's hello has the node's connection id.
                    let (_, first_id) = *client.get_or_insert((from, destination_id(&up)));
                    if destination_id(&up) == first_id {
                        back.send(&up[..length]).await.unwrap();
                    }
                }
                Ok(length) = back.recv(&mut down) => {
                    front.send_to(&down[..length], client.unwrap().0).await.unwrap();
                }
            }
        }
    };
    tokio::select! {
        connection = timeout(PATIENCE, caller.connect()) => assert_eq!(connection.unwrap().keys().number, 1),
        never = relay => never,
    }
}

#[tokio::test]
async fn a_read_leaves_before_the_log_is_checked_and_a_write_does_not() {
    // [QUI-28]
    let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node =
        Node::start(&routes("shop:**", &format!("http://{}/", service.local_addr().unwrap()), ""));
    let request = |target| Request::new(Fqmn::parse(target).unwrap());
    let caller = Caller::new(&node);
    let first = caller.connect().await;
    first.call(request("0xS:echo")).await.unwrap();
    first.log_seen().await.unwrap();

    let relay = Relay::start(&node.address);
    caller.set_addresses(&relay.address.to_string());
    let second = caller.connect().await;
    // No checkpoint can arrive.
    relay.set(Flow::ToServer);
    let dispatched = async {
        let mut method = [0; 4];
        service.accept().await.unwrap().0.read_exact(&mut method).await.unwrap();
        method
    };
    tokio::select! {
        biased;
        write = second.call(request("0xSW:shop:order")) => panic!("{write:?}"),
        read = second.call(request("0xS:shop:price")) => panic!("{read:?}"),
        method = dispatched => assert_eq!(&method, b"GET "),
    }
}

/// Returns the first bytes of the destination connection id in a long header.
fn destination_id(datagram: &[u8]) -> [u8; 8] {
    datagram[6..14].try_into().unwrap()
}

const PATIENCE: Duration = Duration::from_secs(60);
