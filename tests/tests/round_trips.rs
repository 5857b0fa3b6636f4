//! The number of round trips that a new connection takes.

use std::time::Duration;

use cmtp_tests::Node;
use cmtp_tests::load::Caller;
use tokio::net::UdpSocket;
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

/// Returns the first bytes of the destination connection id in a long header.
fn destination_id(datagram: &[u8]) -> [u8; 8] {
    datagram[6..14].try_into().unwrap()
}

const PATIENCE: Duration = Duration::from_secs(60);
