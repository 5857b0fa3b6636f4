//! JetStream streams that capture requests to services. `endings` has the forms of their replies.

use async_nats::jetstream::{self, stream::Config};
use cmtp_spec::Status;
use cmtp_tests::NatsServer;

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
    assert!(answer.detail().unwrap().contains("stream KNOWN"), "{answer:?}");
    site.healthy("KNOWN seems to acknowledge requests on known: set no_ack").await;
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
