//! A browser's load, which the default limits slow down but do not reject.

use std::collections::BTreeMap;

use cmtp_tests::witness::until;
use futures::future::join_all;
use futures::{Stream, StreamExt, stream};
use hyper::Request;

use super::http2;
use crate::api::client::Call;
use crate::api::https::{CONFIG, Public, add_key, with};
use crate::api::scene::Scene;
use crate::api::upstream::HOLD;

fn with_default_limits() -> Public {
    let public = Public::with_config(&CONFIG.replace("rate = 100000", "anonymous = true"), None);
    public.scene.add_policy(r#"permit (principal, action, resource in Fqmn::"0xS:shop");"#);
    until("the policy applies", || {
        (public.send(&Call::new("GET /")).status() == 200).then_some(())
    });
    public
}

/// Requests `files` on a new connection, with as many streams as the listener allows. Yields the statuses.
async fn page(public: &Public, key: Option<&str>, files: usize) -> impl Stream<Item = u16> + use<> {
    let client = http2(&public.door.address).await;
    let key = key.map(str::to_owned);
    let load = move |number| {
        let request = Request::get(format!("http://a/{number}.js"));
        let request = key.iter().fold(request, |request, key| request.header("x-api-key", key));
        let client = client.clone();
        async move {
            let sent = client.ready().await.unwrap().send_request(request.body(()).unwrap(), true);
            let (head, mut body) = sent.unwrap().0.await.unwrap().into_parts();
            while let Some(data) = body.data().await {
                body.flow_control().release_capacity(data.unwrap().len()).unwrap();
            }
            head.status.as_u16()
        }
    };
    stream::iter(0..files).map(load).buffer_unordered(256)
}

/// Loads a page in several tabs at once, both with a key and anonymously.
async fn assert_loads(tabs: usize, files: usize) {
    let public = with_default_limits();
    let keys = [Some(public.key.as_str()), None].repeat(tabs);
    let load = async |key| page(&public, key, files).await.collect::<Vec<_>>().await;
    let mut counts = BTreeMap::new();
    for status in join_all(keys.into_iter().map(load)).await.concat() {
        *counts.entry(status).or_insert(0) += 1;
    }
    assert_eq!(counts, [(200, 2 * tabs * files)].into());
}

#[tokio::test]
async fn a_page_with_300_files_loads_in_two_tabs() {
    assert_loads(2, 300).await;
}

#[tokio::test]
async fn a_page_with_3000_files_loads_in_two_tabs() {
    assert_loads(2, 3000).await;
}

#[tokio::test]
async fn abandoned_loads_do_not_count_against_the_next() {
    let public = with_default_limits();
    // The first uses up the burst, so that the others leave while their requests wait for the rate.
    for wanted in [110, 3, 3, 3, 3, 3] {
        let statuses = page(&public, None, 250).await.take(wanted).collect::<Vec<_>>().await;
        assert_eq!(statuses, vec![200; wanted]);
    }
}

#[test]
fn a_request_waits_for_slow_responses_but_not_for_quiet_streams() {
    let public = Public::new("concurrency = 1\n");
    let address = &public.door.address;
    let [bob, cy] = ["bob", "cy"].map(|name| add_key(&public.scene.node, &[name]));
    let _slow = public.call("GET /").header(HOLD, "1").send(address).unwrap();
    let head = public.scene.upstream.held();
    let download = with(&bob, "GET /").header(HOLD, "1").send(address).unwrap();
    let mut body = public.scene.upstream.held();
    body.begin(&[("content-length", "1000000")]);
    std::io::Write::write_all(&mut body.0, &[7; 600_000]).unwrap();
    let download = download.response().unwrap();
    let waiting = [&public.key, &bob].map(|key| with(key, "GET /").send(address).unwrap());

    let _events = public.stream(with(&cy, "POST /"));
    let rejected = public.send(&with(&cy, "GET /"));
    assert!(rejected.status() == 429 && rejected.text().contains("in flight"), "{rejected}");
    head.respond(200, &[], b"");
    drop(download);
    assert_eq!(waiting.map(|it| it.response().unwrap().head.status()), [200; 2]);
}

#[test]
fn event_streams_take_no_place_from_requests() {
    // [DOR-46]
    let public = Public::new("concurrency = 2\n");
    let listen = || public.stream(public.call("GET /events")).0;
    let mut streams = vec![listen(), listen()];
    let try_third = || {
        let sent = public.call("GET /events").header(HOLD, "1").send(&public.door.address).unwrap();
        let mut held = public.scene.upstream.held();
        held.begin_events(&[]);
        (sent.response().unwrap(), held)
    };
    let (third, held) = try_third();
    let rejected = third.finish().unwrap();
    assert!(rejected.status() == 429 && rejected.text().contains("2 event streams"), "{rejected}");
    held.assert_closed();
    let _answer = public.stream(public.call("POST /chat"));
    public.link(&public.call("POST /orders"));
    streams.iter_mut().for_each(|stream| stream.pass("data: 1\n\n"));
    streams.pop().unwrap().pass("");
    until("its place is free", || (try_third().0.head.status() == 200).then_some(()));
}

#[test]
fn the_log_names_each_limit_that_delays_requests_once() {
    let limits = "limit = [{ user = 'api_key/bob', rate = 1 }]\n[https]\nconcurrency = 5";
    let public = Public::with_config(&CONFIG.replace("[https]", limits), None);
    let Scene { node, upstream, .. } = &public.scene;
    let send = |call: Call| call.send(&public.door.address).unwrap();
    let slow = [(); 5].map(|()| (send(public.call("GET /").header(HOLD, "1")), upstream.held()));
    let waiting = [(); 3].map(|()| send(public.call("GET /")));
    node.await_log("requests wait because of concurrency = 5");
    drop(slow);
    assert_eq!(waiting.map(|it| it.response().unwrap().head.status()), [200; 3]);
    let bob = add_key(node, &["bob"]);
    let _burst = [(); 30].map(|()| send(with(&bob, "GET /")));
    let log = node.await_log("requests wait because of rate = 1");
    assert_eq!(log.matches("requests wait because of").count(), 2, "{log}");
}

#[test]
fn a_write_whose_client_has_left_the_queue_is_cancelled() {
    let public = Public::new("concurrency = 1\n");
    let address = &public.door.address;
    let _slow = public.call("GET /").header(HOLD, "1").send(address).unwrap();
    let held = public.scene.upstream.held();
    let write = public.call("POST /late").header("connection", "close");
    drop(write.body(vec![7; 20_000]).send(address).unwrap());
    assert_eq!(public.send(&super::health()).status(), 200);
    // As long as a client with a short timeout waits before its next attempt.
    std::thread::sleep(std::time::Duration::from_millis(1500));
    held.respond(200, &[], b"");
    let line = until("the write has ended", || {
        public.log().lines().find(|it| it.contains("path=\"/late\"")).map(str::to_owned)
    });
    assert!(line.contains("status=499"), "{line}");
    public.link(&public.call("GET /"));
    assert!(public.scene.upstream.take().iter().all(|it| it.line.starts_with("GET")));
}

#[test]
fn a_stop_tells_waiting_requests_that_they_were_not_sent() {
    let mut public = Public::with_config(&CONFIG.replace("rate = 100000", "rate = 1"), None);
    let address = &public.door.address;
    let sent = Vec::from_iter((0..40).map(|_| public.call("POST /").send(address).unwrap()));
    assert_eq!(public.send(&super::health()).status(), 200);
    let mut received = 0;
    until("the first requests have passed the queue", || {
        received += public.scene.upstream.take().len();
        (received > 2).then_some(())
    });
    public.scene.node.signal("TERM");
    let responses =
        Vec::from_iter(sent.into_iter().map(|it| it.response().unwrap().finish().unwrap()));
    let (served, rejected): (Vec<_>, Vec<_>) = responses.iter().partition(|it| it.status() == 200);
    assert!(!rejected.is_empty());
    for response in rejected {
        assert!(response.status() == 503 && response.text().contains("not sent"), "{response}");
    }
    assert_eq!(served.len(), received + public.scene.upstream.take().len());
    assert!(public.scene.node.wait().success());
}
