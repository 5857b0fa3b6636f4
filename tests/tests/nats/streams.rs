//! JetStream streams that capture requests to services.

use async_nats::jetstream::{self, stream::Config};
use cmtp_spec::Status;
use cmtp_tests::{NatsServer, round_trip};
use futures::StreamExt;

use super::scene::listen;
use super::site::{Site, outcome, plain};

fn recording(subject: &str, no_ack: bool) -> Config {
    let name = subject.to_uppercase();
    Config { name, subjects: vec![subject.to_owned()], no_ack, ..Config::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_ack_is_not_mistaken_for_a_service_reply() {
    let store = tempfile::tempdir().unwrap();
    let server = NatsServer::start_with(&["-js", "-sd", store.path().to_str().unwrap()]);
    let client = async_nats::connect(&server.url).await.unwrap();
    let context = jetstream::new(client.clone());
    for config in [recording("known", false), recording("quiet", true)] {
        context.create_stream(config).await.unwrap();
    }
    let mut lookups = client.subscribe("$JS.API.STREAM.NAMES").await.unwrap();
    round_trip(&client).await;
    let routes = ["known", "quiet", "later"].map(plain).concat();
    let site = Site::new(&server.url, &routes.replace("to =", "timeout-ms = 10000\nto =")).await;
    // The node looks up streams when it connects, and detects a later stream by its first ack.
    site.healthy("KNOWN records known").await;
    // Each route does its own lookup. The lookup for `later` must precede that stream's creation.
    while !String::from_utf8_lossy(&lookups.next().await.unwrap().payload).contains("later") {}
    context.stream_by_subject("later").await.unwrap_err();
    context.create_stream(recording("later", false)).await.unwrap();
    let answer = site.call("0xSW:later", "x").await;
    assert_eq!((answer.status(), outcome(&answer)), (Status::BAD_SERVICE_ANSWER, "unknown"));
    let detail = answer.detail().unwrap();
    assert!(detail.contains("LATER") && detail.contains("no_ack"), "{detail}");
    // The stream recorded the request, but no service executed it.
    let answer = site.call("0xSW:known", "x").await;
    assert_eq!((answer.status(), outcome(&answer)), (Status::DEADLINE_EXCEEDED, "unknown"));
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
    site.logged("LATER records later and acknowledges each request").await;
}
