//! Oversized, late, duplicate and unexpected replies.

use std::time::Duration;

use cmtp_client::{CallError, Request};
use cmtp_codec::{Fqmn, Link};
use cmtp_spec::{FieldIndex, Status};
use cmtp_tests::until;

use super::scene::{Scene, has, listen, plain_route};

#[tokio::test(flavor = "multi_thread")]
async fn oversized_reply_is_rejected() {
    // [NAT-5] [NAT-18]
    let scene = Scene::new("body-max = 1000", &plain_route("big", "big", "")).await;
    let client = scene.client().await;
    listen(&client, "big", async |client, request| {
        let size = std::str::from_utf8(&request.payload).unwrap().parse().unwrap();
        client.publish(request.reply.unwrap(), vec![b'x'; size].into()).await.unwrap();
    })
    .await;
    let answer = scene.call("0xS:big", "1000").await;
    assert_eq!((answer.status(), answer.body().unwrap().len()), (Status::OK, 1000));
    let answer = scene.call("0xS:big", "1001").await;
    assert_eq!((answer.status(), answer.body()), (Status::BAD_SERVICE_ANSWER, None));
    // The outcome of a write with an oversized reply is unknown.
    let answer = scene.call("0xSW:big", "1001").await;
    assert_eq!(answer.status(), Status::BAD_SERVICE_ANSWER);
    assert!(has(&answer, FieldIndex::OUTCOME_UNKNOWN), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_dispatched_after_its_deadline() {
    let scene = Scene::new("", &plain_route("ready", "ready", "")).await;
    let client = scene.client().await;
    listen(&client, "ready", async |client, request| {
        client.publish(request.reply.unwrap(), "".into()).await.unwrap();
    })
    .await;
    let mut late = 0;
    // Some of these requests expire between admission and dispatch.
    for micros in (0..8_000).step_by(20) {
        let target = if micros % 40 == 0 { "0xS:ready" } else { "0xSW:ready" };
        let request = Request::new(Fqmn::parse(target).unwrap());
        let request = request.valid_for(Duration::from_micros(micros));
        let request = scene.connection.prepare(request).unwrap();
        let not_after = request.origin().number(FieldIndex::NOT_AFTER).unwrap();
        let answer = match scene.connection.send(&request).await {
            // The client noticed the expiry before sending.
            Err(CallError::TooLate) => continue,
            answer => answer.unwrap(),
        };
        late += usize::from(answer.status() == Status::TOO_LATE);
        for link in &answer.replay().message.links {
            let Link::Layer(layer) = link else { continue };
            if let Some(deadline) = layer.number(FieldIndex::DEADLINE) {
                assert!(layer.time < deadline && deadline <= not_after, "{answer:?}");
            }
        }
    }
    assert!(late > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn late_and_duplicate_replies_are_dropped_and_counted() {
    // [NAT-17]
    let routes = "[[route]]\ntarget = \"0xS:twice\"\nto = \"nats:twice\"\n\
        [[route]]\ntarget = \"0xS:late\"\nto = \"nats:late\"\ntimeout-ms = 1000\n";
    let scene = Scene::new("", routes).await;
    let client = scene.client().await;
    listen(&client, "twice", async |client, request| {
        let inbox = request.reply.unwrap();
        client.publish(inbox.clone(), request.payload.clone()).await.unwrap();
        client.publish(inbox, "second".into()).await.unwrap();
    })
    .await;
    for number in 0..100 {
        let body = number.to_string();
        let answer = scene.call("0xS:twice", &body).await;
        assert_eq!(answer.body().unwrap(), body);
    }
    // The last duplicate may still be in flight.
    until("the replies are counted", async || {
        scene.counter("cmtpd_bus_double_replies_total") >= 100
    })
    .await;
    assert_eq!(scene.counter("cmtpd_bus_double_replies_total"), 100);
    assert_eq!(scene.counter("cmtpd_bus_late_replies_total"), 0);
    let (sender, mut inboxes) = tokio::sync::mpsc::unbounded_channel();
    listen(&client, "late", move |_client, request| {
        sender.send(request.reply.unwrap()).unwrap();
        std::future::ready(())
    })
    .await;
    let answer = scene.call("0xS:late", "").await;
    assert_eq!(answer.status(), Status::DEADLINE_EXCEEDED);
    let inbox = inboxes.recv().await.unwrap();
    client.publish(inbox.clone(), "late".into()).await.unwrap();
    // Reply to an inbox subject that was never issued.
    let prefix = inbox.rsplit_once('.').unwrap().0.to_owned();
    client.publish(format!("{prefix}.ffffffffffffffff"), "?".into()).await.unwrap();
    client.publish(format!("{prefix}.x"), "?".into()).await.unwrap();
    let answer = scene.call("0xS:twice", "after").await;
    assert_eq!(answer.body().unwrap(), "after");
    until("the replies are counted", async || scene.counter("cmtpd_bus_late_replies_total") >= 3)
        .await;
    assert_eq!(scene.counter("cmtpd_bus_late_replies_total"), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_fields_cannot_inject_line_breaks() {
    // [NAT-3]
    let routes =
        "[[route]]\ntarget = \"0xS:fields\"\nto = \"nats:fields\"\nheaders = [\"x-trace\"]\n";
    let scene = Scene::new("", routes).await;
    let client = scene.client().await;
    listen(&client, "fields", async |client, request| {
        let headers = request.headers.unwrap_or_default();
        let all: Vec<_> =
            headers.iter().map(|(name, values)| format!("{name}={values:?}")).collect();
        client.publish(request.reply.unwrap(), all.join(",").into()).await.unwrap();
    })
    .await;
    for value in ["a\rb", "a\nb", "a\0b", "a\r\nNats-Msg-Id: 1", "\u{fffd}\n"] {
        let answer = scene.call_with("0xS:fields", "x-trace", value.as_bytes()).await;
        assert_eq!(answer.status(), Status::BAD_REQUEST, "{value:?}");
    }
    let answer = scene.call_with("0xS:fields", "x-trace", b"\xff").await;
    assert_eq!(answer.status(), Status::BAD_REQUEST, "no text");
    for name in ["nats-msg-id", "cmtp-caller", "x-other"] {
        let answer = scene.call_with("0xS:fields", name, b"forged").await;
        let body = answer.body().unwrap();
        let all = String::from_utf8_lossy(&body);
        assert!(!all.contains("forged"), "{name}: {all}");
    }
}
