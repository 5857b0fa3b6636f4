//! The subscription for inner calls, on a connection that is slower than the node's others.

use std::time::Duration;

use cmtp_spec::Status;
use cmtp_tests::load::Caller;
use cmtp_tests::{NatsServer, Node};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

use super::{HandService, ROUTES, outcome, request, send};

/// Relays a connection to `server`, and holds its subscription for inner calls until `release`.
async fn relay(client: TcpStream, server: String, release: CancellationToken) {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = TcpStream::connect(server).await.unwrap().into_split();
    let commands = async {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from_client.read(&mut buffer).await {
            if String::from_utf8_lossy(&buffer[..length]).contains("SUB cmtp.bus.call.") {
                release.cancelled().await;
            }
            if to_server.write_all(&buffer[..length]).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        () = commands => {}
        _closed = copy(&mut from_server, &mut to_client) => {}
    }
}

/// [INR-12]
#[tokio::test(flavor = "multi_thread")]
async fn no_parent_is_sent_before_the_server_has_the_subscription() {
    let server = NatsServer::start();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = format!("bus = 'nats://{}'\n{ROUTES}", listener.local_addr().unwrap());
    let release = CancellationToken::new();
    let address = server.url.replace("nats://", "");
    let held = release.clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, address.clone(), held.clone()));
        }
    });
    let node = block_in_place(|| Node::start(&config));
    let mut shop = HandService::start(&server.url, "shop").await;
    let mut stock = HandService::start(&server.url, "stock").await;
    let connection = Caller::new(&node).connect().await;

    let early = request("0xSW:shop:early").valid_for(Duration::from_secs(8));
    let early = connection.call(early).await.unwrap();
    assert_eq!((early.status(), outcome(&early)), (Status::UNAVAILABLE, "no effect"));

    let outer = send(&connection, request("0xSW:shop:create"));
    release.cancel();
    let order = shop.next().await;
    assert_eq!(order.message.subject.as_str(), "shop.create");
    let inner = order.call("stock.reserve", "");
    stock.next().await.reply("done").await;
    assert_eq!(inner.await.unwrap().payload, "done");
    order.reply("").await;
    assert!(outer.await.unwrap().is_success());
}
