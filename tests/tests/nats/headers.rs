//! Services whose replies the NATS client can't read.

use cmtp_spec::Status;
use cmtp_tests::{Home, NatsServer, OutputExt, witness};

use super::raw::Raw;
use super::scene::{listen, plain_route};
use super::site::{Site, outcome, plain};

/// Header lines that a service may send. All but the last are unreadable to the client library and
/// make it drop the connection.
const ODD: &[&[u8]] =
    &[b"X-Name: caf\xe9", b"X Name: a", b"X-N\xc3\xa4me: a", b"X-Name", b"X-Note: a\rb"];

#[tokio::test(flavor = "multi_thread")]
async fn malformed_headers_affect_only_that_services_callers() {
    let server = NatsServer::start();
    let client = async_nats::connect(&server.url).await.unwrap();
    let (sender, mut asked) = tokio::sync::mpsc::unbounded_channel();
    listen(&client, "slow", move |_client, request| {
        sender.send(request).unwrap();
        std::future::ready(())
    })
    .await;
    let odd = Raw::start(&server.url, "odd", ODD);
    let routes = plain_route("odd", "odd", "timeout-ms = 2000") + &plain("slow");
    let site = Site::new(&server.url, &routes).await;
    assert_eq!(site.until("0xS:odd", Status::OK).await.body().unwrap(), "again");
    let readable = ODD.len() - 1;
    for number in 0..readable {
        let (written, ()) = tokio::join!(site.call("0xSW:slow", "order"), async {
            let request = asked.recv().await.unwrap();
            // Another service sends a malformed reply while this one is busy.
            let answer = site.call("0xSW:odd", &format!("bad {number}")).await;
            assert_eq!((answer.status(), outcome(&answer)), (Status::DEADLINE_EXCEEDED, "unknown"));
            client.publish(request.reply.unwrap(), request.payload).await.unwrap();
        });
        assert_eq!((written.status(), written.body().unwrap()), (Status::OK, "order".into()));
        // Its own callers are served again, too.
        site.until("0xS:odd", Status::OK).await;
    }
    site.logged("the NATS connection for odd was lost").await;
    let answer = site.call("0xSW:odd", &format!("bad {readable}")).await;
    assert_eq!((answer.status(), outcome(&answer)), (Status::OK, "done"));
    drop(odd);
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
