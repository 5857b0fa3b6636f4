//! Requests that wait for NATS, for the disk, or for a service that never replies.

use std::time::Duration;

use cmtp_client::Request;
use cmtp_codec::Fqmn;
use cmtp_spec::Status;
use cmtp_tests::load::Caller;
use cmtp_tests::{NatsServer, Node, Volume, round_trip, until};
use futures::StreamExt;
use futures::future::join_all;

use super::scene::plain_route;
use super::scripted::Scripted;
use super::site::{Site, outcome, plain};

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_waits_for_nats_until_its_deadline_is_never_sent() {
    // [NAT-40]
    let server = NatsServer::start();
    let service = Scripted::start(&server.url, &["svc"]);
    let routes = plain("svc") + &plain_route("brief", "svc", "timeout-ms = 3000");
    let site = Site::new(&server.url, &routes).await;
    site.until_replied("0xSW:brief", "done first").await;
    server.signal("STOP");
    // More than the buffers of both sockets hold.
    let padding = "x".repeat(900_000);
    let write = async |id| site.call("0xSW:brief", &format!("done {id} {padding}")).await;
    let responses = join_all((0..20).map(write)).await;
    server.signal("CONT");
    site.until_replied("0xSW:svc", "done last").await;
    for (id, response) in responses.iter().enumerate() {
        let runs = service.runs(&id.to_string());
        match (response.status(), outcome(response)) {
            (Status::UNAVAILABLE, "no effect") => assert_eq!(runs, 0, "{id}"),
            (Status::DEADLINE_EXCEEDED, "unknown") => assert!(runs <= 1, "{id}"),
            other => panic!("{id}: {other:?}"),
        }
    }
    assert!(responses.iter().any(|it| outcome(it) == "no effect"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_waits_for_the_disk_until_its_deadline_is_never_sent() {
    // [NAT-40]
    let server = NatsServer::start();
    let service = Scripted::start(&server.url, &["svc"]);
    let volume = Volume::new(24);
    let config =
        format!("bus = '{}'\n[journal]\nsegment-bytes = 1048576\n{}", server.url, plain("svc"));
    let node = Node::start_in(volume.path(), &config, &[]);
    let connection = Caller::new(&node).connect().await;
    let write = |body| Request::new(Fqmn::parse("0xSW:svc").unwrap()).body(body);
    assert!(connection.call(write("done first")).await.unwrap().is_success());
    let frozen = volume.freeze();
    let request = connection.prepare(write("done late").valid_for(Duration::from_secs(1))).unwrap();
    let (response, ()) = tokio::join!(connection.send(&request), async {
        until("the deadline passes", async || request.is_over()).await;
        // The node's own timer starts a moment later than its clock is read.
        tokio::time::sleep(Duration::from_millis(200)).await;
        drop(frozen);
    });
    assert!(connection.call(write("done last")).await.unwrap().is_success());
    assert_eq!(service.runs("late"), 0);
    // On a busy machine, the client may give up first.
    if let Ok(response) = response {
        assert!(!response.is_success() && !response.is_outcome_unknown(), "{response:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_replies_that_nats_drops_fails_its_writes_and_is_named() {
    // [NAT-41]
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("nats.conf");
    std::fs::write(&file, "max_pending: 2MB\n").unwrap();
    let server = NatsServer::start_with(&["-c", file.to_str().unwrap()]);
    let client = async_nats::connect(&server.url).await.unwrap();
    let requests = client.subscribe("svc").await.unwrap();
    round_trip(&client).await;
    let site = Site::new(&server.url, &plain("svc")).await;
    let writes = join_all((0..24).map(|_| site.call("0xSW:svc", "x")));
    let (responses, ()) = tokio::join!(writes, async {
        let requests: Vec<_> = requests.take(24).collect().await;
        site.node.signal("STOP");
        for request in requests {
            client.publish(request.reply.unwrap(), vec![b'x'; 1_000_000].into()).await.unwrap();
        }
        round_trip(&client).await;
        site.node.signal("CONT");
    });
    let failed = responses.iter().filter(|it| !it.is_success());
    let failed = Vec::from_iter(failed.map(|it| (it.status(), outcome(it))));
    assert!(!failed.is_empty());
    assert!(failed.iter().all(|it| *it == (Status::BAD_SERVICE_ANSWER, "unknown")), "{failed:?}");
    site.healthy("max_pending").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_reports_a_subscriber_that_never_replies() {
    let server = NatsServer::start();
    let monitor = async_nats::connect(&server.url).await.unwrap();
    let _everything = monitor.subscribe(">").await.unwrap();
    round_trip(&monitor).await;
    let site = Site::new(&server.url, &plain_route("svc", "svc", "timeout-ms = 1000")).await;
    join_all((0..3).map(|_| site.call("0xS:svc", "done lost"))).await;
    assert!(site.page("/healthz").contains("requests on svc time out"));
    let _service = Scripted::start(&server.url, &["svc"]);
    site.until_replied("0xS:svc", "done found").await;
    assert_eq!(site.page("/healthz"), "ok\n");
}
