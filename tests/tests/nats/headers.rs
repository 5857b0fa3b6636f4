//! Services whose replies the NATS client can't read.

use cmtp_spec::Status;
use cmtp_tests::{Home, NatsServer, OutputExt, witness};

use super::raw::Raw;
use super::scene::listen;
use super::scripted::Scripted;
use super::site::{Site, outcome, plain};

/// Header lines that a service may send. All but the last are unreadable to the client library and
/// make it drop the connection.
const ODD: &[&[u8]] =
    &[b"X-Name: caf\xe9", b"X Name: a", b"X-N\xc3\xa4me: a", b"X-Name", b"X-Note: a\rb"];

#[tokio::test(flavor = "multi_thread")]
async fn repeated_malformed_replies_leave_other_routes_alone() {
    // [NAT-27] [NAT-41]
    let server = NatsServer::start();
    let client = async_nats::connect(&server.url).await.unwrap();
    let (sender, mut asked) = tokio::sync::mpsc::unbounded_channel();
    listen(&client, "slow", move |_client, request| {
        sender.send(request).unwrap();
        std::future::ready(())
    })
    .await;
    let _odd = Raw::start(&server.url, "odd", ODD);
    let site = Site::new(&server.url, &(plain("odd") + &plain("slow"))).await;
    assert_eq!(site.until("0xS:odd", Status::OK).await.body().unwrap(), "again");
    let break_connection = async |number: usize| {
        let answer = site.call("0xSW:odd", &format!("bad {number}")).await;
        assert_eq!((answer.status(), outcome(&answer)), (Status::BAD_SERVICE_ANSWER, "unknown"));
    };
    let reply = async |request: async_nats::Message| {
        client.publish(request.reply.unwrap(), request.payload).await.unwrap();
    };
    // At first the routes share a connection. A write fails with it, and a read is sent again.
    let (written, read, ()) =
        tokio::join!(site.call("0xSW:slow", "order"), site.call("0xS:slow", "list"), async {
            asked.recv().await.unwrap();
            asked.recv().await.unwrap();
            break_connection(0).await;
            reply(asked.recv().await.unwrap()).await;
        });
    assert_eq!((written.status(), outcome(&written)), (Status::BAD_SERVICE_ANSWER, "unknown"));
    assert_eq!(read.body().unwrap(), "list");
    site.healthy("broke during requests on odd, slow").await;
    let readable = ODD.len() - 1;
    for number in 0..readable {
        let (written, ()) = tokio::join!(site.call("0xSW:slow", "order"), async {
            let request = asked.recv().await.unwrap();
            break_connection(number).await;
            reply(request).await;
        });
        assert_eq!((written.status(), written.body().unwrap()), (Status::OK, "order".into()));
        // Its own callers are served again at once.
        assert_eq!(site.call("0xSW:odd", "x").await.status(), Status::OK);
    }
    let answer = site.call("0xSW:odd", &format!("bad {readable}")).await;
    assert_eq!((answer.status(), outcome(&answer)), (Status::OK, "done"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_with_a_malformed_reply_is_sent_only_twice() {
    // [NAT-27]
    let server = NatsServer::start();
    let service = Scripted::start(&server.url, &["svc"]);
    let site = Site::new(&server.url, &plain("svc")).await;
    assert_eq!(site.call("0xS:svc", "malformed read").await.status(), Status::UNAVAILABLE);
    assert_eq!(service.runs("read"), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn tools_report_an_unreadable_reply() {
    let server = NatsServer::start();
    let _odd = Raw::start(&server.url, "$SRV.*", ODD);
    let home = Home::empty();
    // The command succeeds if no reply arrives within its short wait.
    let run = || Some(home.cmtp(["services", "--bus", &server.url]));
    let output = tokio::task::block_in_place(|| {
        witness::until("the reply arrives in time", || run().filter(|it| !it.status.success()))
    });
    let said = output.err();
    assert_eq!(output.status.code(), Some(3), "{said}");
    assert!(said.contains("a connection closed") && !said.contains("panicked"), "{said}");
}
