//! JetStream streams that capture requests to services. `endings` has the forms of their replies.

use async_nats::jetstream::{self, stream::Config};
use cmtp_spec::Status;
use cmtp_tests::NatsServer;
use futures::future::join_all;

use super::scene::{listen, plain_route};
use super::site::{Site, outcome, plain};

fn recording(subject: &str, no_ack: bool) -> Config {
    let name = subject.to_uppercase();
    Config { name, subjects: vec![subject.to_owned()], no_ack, ..Config::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_ack_is_not_mistaken_for_a_service_reply() {
    // [NAT-39]
    let store = tempfile::tempdir().unwrap();
    let server = NatsServer::start_with(&["-js", "-sd", store.path().to_str().unwrap()]);
    let client = async_nats::connect(&server.url).await.unwrap();
    let context = jetstream::new(client.clone());
    for config in [recording("known", false), recording("quiet", true)] {
        context.create_stream(config).await.unwrap();
    }
    let brief = plain_route("brief", "known", "timeout-ms = 3000");
    let site =
        Site::new(&server.url, &(["known", "quiet", "later"].map(plain).concat() + &brief)).await;
    context.create_stream(recording("later", false)).await.unwrap();
    // The stream recorded the request, but no service executed it.
    let answer = site.call("0xSW:brief", "x").await;
    assert_eq!((answer.status(), outcome(&answer)), (Status::DEADLINE_EXCEEDED, "unknown"));
    assert!(answer.detail().unwrap().contains("JetStream acknowledgment"), "{answer:?}");
    site.healthy("the JetStream stream KNOWN acknowledges requests on known").await;
    for subject in ["known", "quiet", "later"] {
        listen(&client, subject, async |client, request| {
            client.publish(request.reply.unwrap(), request.payload).await.unwrap();
        })
        .await;
        for number in 0..20 {
            let body = number.to_string();
            let answer = site.call(&format!("0xSW:{subject}"), &body).await;
            assert_eq!(answer.body().unwrap(), body.as_str(), "{subject}");
        }
    }
    assert!(!site.log().contains("QUIET"), "{}", site.log());
    assert!(site.page("/metrics").contains("cmtpd_bus_double_replies_total 0\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledgement_is_the_reply_only_if_that_is_meant() {
    // [NAT-39]
    let store = tempfile::tempdir().unwrap();
    let server = NatsServer::start_with(&["-js", "-sd", store.path().to_str().unwrap()]);
    let client = async_nats::connect(&server.url).await.unwrap();
    jetstream::new(client.clone()).create_stream(recording("inner", false)).await.unwrap();
    // The router forwards each request to a recorded subject.
    listen(&client, "router", async |client, request| {
        client.publish_with_reply("inner", request.reply.unwrap(), request.payload).await.unwrap();
    })
    .await;
    // This reply names a message from before its request, as a stream of the same name in another account can.
    jetstream::new(client.clone()).publish("inner", "event".into()).await.unwrap().await.unwrap();
    listen(&client, "namesake", async |client, request| {
        let reply = r#"{"stream":"INNER","seq":1}"#;
        client.publish(request.reply.unwrap(), reply.into()).await.unwrap();
    })
    .await;
    listen(&client, "lookalike", async |client, request| {
        let reply = r#"{"stream":"withheld-name","seq":5}"#;
        client.publish(request.reply.unwrap(), reply.into()).await.unwrap();
    })
    .await;
    let doubtful = ["router", "namesake", "lookalike"];
    let routes = doubtful.map(|it| plain_route(it, it, "timeout-ms = 3000")).concat()
        + &plain_route("accepted", "lookalike", "accept-acks = true")
        + &plain_route("publish", "inner", "accept-acks = true");
    let site = Site::new(&server.url, &routes).await;
    let calls = doubtful.map(async |it| site.call(&format!("0xSW:{it}"), "order").await);
    for answer in join_all(calls).await {
        assert_eq!((answer.status(), outcome(&answer)), (Status::DEADLINE_EXCEEDED, "unknown"));
        assert!(!answer.detail().unwrap().contains("withheld-name"));
    }
    assert!(site.page("/healthz").contains("accept-acks = true"));
    site.node.assert_log_lacks("withheld-name");
    for target in ["0xSW:accepted", "0xSW:publish"] {
        assert!(site.call(target, "x").await.body().unwrap().starts_with(br#"{"stream":"#));
    }
}
