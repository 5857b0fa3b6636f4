//! The service library on a real nats-server, with a simulated node: `cmtp-spec/spec/11-nats.md`.

mod node;

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cmtp_client::Identity;
use cmtp_client::service::{Call, DrainError, Refusal, Rejection, Reply, Running, Service};
use cmtp_codec::{Envelope, KeyId, Layer, MacKey, PublicKey};
use cmtp_spec::{BusAuth, BusKind, FieldIndex, LayerFlags, Status};
use cmtp_tests::{Home, NatsServer, OutputExt, PACE, until};
use futures::StreamExt;
use node::{Node, ROUTE, SUBJECT, Wanted, error_of};
use tokio::sync::{Notify, mpsc};

/// A server, a node on it, and the identity of a service.
struct Scene {
    server: NatsServer,
    node: Node,
    actor: PublicKey,
}

impl Scene {
    async fn new() -> Self {
        let server = NatsServer::start();
        let actor = identity().did();
        let node = Node::start(&server.url, actor).await;
        Self { server, node, actor }
    }

    fn service(&self) -> Service {
        Service::new("hello", "0.1.0", identity()).for_node(self.node.root.public())
    }

    async fn start(&self, service: Service) -> Running {
        service.start(&self.server.url).await.unwrap()
    }

    async fn call(&self, wanted: Wanted) -> Layer {
        self.node.call(wanted, self.actor).await
    }

    /// Sends an envelope and returns the NATS micro error in the reply.
    async fn error(&self, envelope: &Envelope) -> (String, String) {
        let reply = self.node.send(envelope).await.expect("a service listens");
        error_of(&reply).expect("a NATS micro error")
    }
}

fn identity() -> Identity {
    Identity::from_seed(&[7; 32]).unwrap()
}

async fn hello(call: Call) -> Result<Reply, Refusal> {
    let names: Vec<String> = serde_json::from_str(call.args().unwrap_or("[]"))
        .map_err(|error| Refusal::new(Status::BAD_REQUEST, error.to_string()))?;
    Ok(Reply::text(format!("Hello, {}!", names.join(" and "))))
}

#[tokio::test(flavor = "multi_thread")]
async fn service_responds_and_requests_its_keys_once() {
    // [NAT-12] [NAT-21] [NAT-22]
    let scene = Scene::new().await;
    let running = scene.start(scene.service().endpoint(SUBJECT, hello)).await;
    let wanted = scene.node.wanted();
    let layer = scene.call(wanted).await;
    assert_eq!(
        (layer.status, layer.data().unwrap().as_ref()),
        (Status::OK, &b"Hello, Dexter!"[..])
    );
    assert_eq!(layer.text(FieldIndex::CONTENT_TYPE), Some("text/plain"));
    assert!(!layer.has(LayerFlags::SIGNED));
    for _ in 0..10 {
        scene.call(wanted).await;
    }
    assert_eq!(scene.node.asks.load(Ordering::SeqCst), 1);
    assert_eq!(running.counts().answered, 11);
    running.drain().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_share_the_requests_on_their_subjects() {
    // [NAT-21] Each instance requests keys separately, because it has its own response key.
    let scene = Scene::new().await;
    let service = || {
        let other = |call: Call| async move { Ok(Reply::text(call.target().to_string())) };
        scene.service().endpoint("demo.other", other).endpoint(SUBJECT, hello)
    };
    let (one, other) = (scene.start(service()).await, scene.start(service()).await);
    let other_subject =
        Wanted { subject: "demo.other", target: "0xS:0x001:other", ..scene.node.wanted() };
    for _ in 0..32 {
        assert_eq!(scene.call(scene.node.wanted()).await.data().unwrap(), "Hello, Dexter!");
        assert_eq!(scene.call(other_subject).await.data().unwrap(), "0xS:0x001:other");
    }
    let answered = [one.counts().answered, other.counts().answered];
    assert_eq!(answered[0] + answered[1], 64);
    // The chance that one instance gets every request is 1 in 2^63.
    assert!(!answered.contains(&0), "{answered:?}");
    assert_eq!(scene.node.asks.load(Ordering::SeqCst), 2);
    one.drain().await.unwrap();
    // The remaining instance gets every request.
    for _ in 0..8 {
        scene.call(scene.node.wanted()).await;
    }
    other.drain().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn layer_is_signed_if_the_route_requires_evidence() {
    let scene = Scene::new().await;
    let running = scene.start(scene.service().endpoint(SUBJECT, hello)).await;
    let wanted = Wanted { scheme: BusAuth::SIGNATURE, ..scene.node.wanted() };
    let layer = scene.call(wanted).await;
    assert!(layer.has(LayerFlags::SIGNED));
    running.drain().await.unwrap();
    let running = scene.start(scene.service().endpoint(SUBJECT, hello).signed()).await;
    assert!(scene.call(scene.node.wanted()).await.has(LayerFlags::SIGNED));
    running.drain().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_requests_are_not_handled() {
    // [NAT-7] [NAT-9] [NAT-10] [NAT-11] [NAT-13]
    let scene = Scene::new().await;
    let ran = Arc::new(AtomicUsize::new(0));
    let counted = ran.clone();
    let service = scene.service().endpoint(SUBJECT, move |call| {
        counted.fetch_add(1, Ordering::SeqCst);
        hello(call)
    });
    let running = scene.start(service).await;
    let (node, wanted) = (&scene.node, scene.node.wanted());
    let good = node.request(wanted);
    node.answer(&good, &node.send(&good.envelope).await.unwrap(), scene.actor);

    let mut flipped = good.envelope.to_bytes().to_vec();
    flipped[60] ^= 1;
    let flipped = Envelope::decode(flipped, 1 << 20).unwrap().into_untrusted();
    let other_key = node.caller.public();
    let mut by_another = node.request(wanted).envelope;
    let (chain, payload) = node.layers(wanted, other_key);
    by_another = Envelope::mac(
        BusKind::REQUEST,
        by_another.key_id,
        other_key,
        chain.head(),
        payload,
        &MacKey::new([0xbb; 32]),
    );
    let table = [
        (good.envelope.clone(), "409", Rejection::Seen),
        (flipped, "401", Rejection::BadTag),
        (by_another, "401", Rejection::OtherSender),
        (
            node.request(Wanted { audience: other_key, ..wanted }).envelope,
            "401",
            Rejection::OtherNode,
        ),
        (
            node.request(Wanted { subject: "demo.other", ..wanted }).envelope,
            "401",
            Rejection::OtherSubject,
        ),
        (
            node.request(Wanted { scheme: BusAuth::NONE, ..wanted }).envelope,
            "401",
            Rejection::NotAuthenticated,
        ),
        (
            node.request(Wanted { time_left: Duration::ZERO, ..wanted }).envelope,
            "504",
            Rejection::Late,
        ),
        (
            node.request(Wanted { age: Duration::from_secs(301), ..wanted }).envelope,
            "401",
            Rejection::Clock,
        ),
        (node.cancel(wanted, &good.chain), "400", Rejection::Malformed),
    ];
    for (envelope, code, rejection) in table {
        let found = scene.error(&envelope).await;
        assert_eq!(found, (code.to_owned(), rejection.to_string()));
        assert!(running.counts().rejected.contains(&(rejection, 1)), "{rejection}");
    }
    let garbage = node.send_bytes(SUBJECT, Bytes::from_static(b"{}")).await.unwrap();
    assert_eq!(error_of(&garbage).unwrap().0, "400");
    assert!(running.counts().rejected.contains(&(Rejection::Malformed, 2)));
    assert_eq!(ran.load(Ordering::SeqCst), 1);
    running.drain().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn scheme_none_requires_opt_in() {
    // [NAT-9]
    let scene = Scene::new().await;
    let running = scene.start(scene.service().endpoint(SUBJECT, hello).insecure_bus()).await;
    let wanted = Wanted { scheme: BusAuth::NONE, ..scene.node.wanted() };
    assert_eq!(scene.call(wanted).await.status, Status::OK);
    assert_eq!(scene.node.asks.load(Ordering::SeqCst), 0);
    running.drain().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_key_id_costs_one_key_request() {
    // [NAT-22]
    let scene = Scene::new().await;
    let running = scene.start(scene.service().endpoint(SUBJECT, hello)).await;
    let wanted = Wanted { key_id: KeyId([9; 16]), ..scene.node.wanted() };
    let forged: Vec<_> = (0..20).map(|_| scene.node.request(wanted).envelope).collect();
    let replies = futures::future::join_all(forged.iter().map(|forged| scene.error(forged))).await;
    assert!(replies.iter().all(|reply| *reply == ("503".into(), "no-keys".into())));
    let asks = scene.node.asks.load(Ordering::SeqCst);
    // Requests that arrive during a key request share its result. Later ones trigger another.
    assert!(asks < 20, "{asks} asks");
    assert_eq!(scene.call(scene.node.wanted()).await.status, Status::OK);
    running.drain().await.unwrap();
}

/// Returns a handler that never completes, and reports when it starts and when it is dropped.
fn stuck(events: mpsc::UnboundedSender<&'static str>) -> impl Fn(Call) -> Stuck + Send + Sync {
    move |call| {
        let told = Told(events.clone());
        let elsewhere = (call.cancelled(), events.clone());
        Box::pin(async move {
            let _told = told;
            tokio::spawn(async move {
                elsewhere.0.await;
                elsewhere.1.send("cancelled").unwrap();
            });
            _told.0.send("began").unwrap();
            pending().await
        })
    }
}

type Stuck = std::pin::Pin<Box<dyn Future<Output = Result<Reply, Refusal>> + Send>>;

struct Told(mpsc::UnboundedSender<&'static str>);

impl Drop for Told {
    fn drop(&mut self) {
        // The receiver may have been dropped.
        let _gone = self.0.send("dropped");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_stops_only_the_named_request() {
    // [NAT-15]
    let scene = Scene::new().await;
    let (events, mut happened) = mpsc::unbounded_channel();
    let (began, gate) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (stuck, waits) = (stuck(events), gated(began.clone(), gate.clone()));
    let service = scene.service().endpoint(SUBJECT, move |call: Call| {
        if call.args() == Some("[]") { stuck(call) } else { waits(call) }
    });
    let running = scene.start(service).await;
    let (node, wanted) = (&scene.node, scene.node.wanted());
    let (kept, stopped) = (node.request(wanted), node.request(Wanted { args: "[]", ..wanted }));
    let mut inbox = node.client.subscribe("answers").await.unwrap();
    for sent in [&kept, &stopped] {
        let bytes = sent.envelope.to_bytes();
        node.client.publish_with_reply(SUBJECT, "answers", bytes).await.unwrap();
    }
    began.notified().await;
    assert_eq!(happened.recv().await, Some("began"));

    let head = kept.chain.head();
    let (payload, sender) = (head.0.to_vec(), node.root.public());
    let forged = |id, key| {
        let (kind, key) = (BusKind::CANCEL, MacKey::new([key; 32]));
        Envelope::mac(kind, id, sender, head, payload.clone(), &key)
    };
    // Cancels are processed in order: once the last has taken effect, so have the others.
    let cancels = [
        Envelope::open(BusKind::CANCEL, sender, payload.clone()),
        forged(ROUTE, 0xcc),
        forged(KeyId([9; 16]), 0xbb),
        node.cancel(wanted, &node.request(wanted).chain),
        node.cancel(wanted, &stopped.chain),
    ];
    let subject = format!("cmtp.bus.{}.cancel", sender.multibase());
    for envelope in &cancels {
        node.client.publish(subject.clone(), envelope.to_bytes()).await.unwrap();
    }
    let mut ended = [happened.recv().await.unwrap(), happened.recv().await.unwrap()];
    ended.sort_unstable();
    assert_eq!(ended, ["cancelled", "dropped"]);
    gate.notify_one();
    // Only the request that was not cancelled gets a reply.
    let reply = inbox.next().await.unwrap();
    assert_eq!(node.answer(&kept, &reply, scene.actor).status, Status::OK);
    let counter = running.counter();
    running.drain().await.unwrap();
    assert_eq!((counter().cancelled, counter().late, counter().answered), (1, 0, 1));
    // The server has everything that the service sent, so this marker arrives next.
    node.client.publish("answers", "end".into()).await.unwrap();
    assert_eq!(inbox.next().await.unwrap().payload, "end");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadline_stops_the_handler() {
    // [NAT-7]
    let scene = Scene::new().await;
    let (events, mut happened) = mpsc::unbounded_channel();
    let running = scene.start(scene.service().endpoint(SUBJECT, stuck(events))).await;
    let wanted = Wanted { time_left: Duration::from_secs(3), ..scene.node.wanted() };
    let mut inbox = scene.node.client.subscribe("answers").await.unwrap();
    // On a busy machine the deadline can pass before the handler starts.
    until("the handler starts", async || {
        let sent = scene.node.request(wanted).envelope.to_bytes();
        scene.node.client.publish_with_reply(SUBJECT, "answers", sent).await.unwrap();
        tokio::select! {
            event = happened.recv() => {
                assert_eq!(event, Some("began"));
                true
            }
            reply = inbox.next() => {
                assert_eq!(error_of(&reply.unwrap()).unwrap().1, Rejection::Late.to_string());
                false
            }
        }
    })
    .await;
    let mut ended = [happened.recv().await.unwrap(), happened.recv().await.unwrap()];
    ended.sort_unstable();
    assert_eq!(ended, ["cancelled", "dropped"]);
    let counter = running.counter();
    running.drain().await.unwrap();
    assert_eq!((counter().cancelled, counter().late), (0, 1));
}

/// Returns a handler that waits for `gate`.
fn gated(began: Arc<Notify>, gate: Arc<Notify>) -> impl Fn(Call) -> Stuck + Send + Sync {
    move |_call| {
        let (began, gate) = (began.clone(), gate.clone());
        Box::pin(async move {
            began.notify_one();
            gate.notified().await;
            Ok(Reply::empty())
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn overloaded_service_rejects_in_a_layer() {
    // [NAT-14]
    let scene = Scene::new().await;
    let (began, gate) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let service = scene.service().endpoint(SUBJECT, gated(began.clone(), gate.clone()));
    let running = scene.start(service.in_flight(1)).await;
    let write = Wanted { target: "0xSW:0x001:hello", ..scene.node.wanted() };
    let first = scene.call(write);
    let second = async {
        began.notified().await;
        let refused = scene.call(write).await;
        gate.notify_one();
        refused
    };
    let (first, second) = futures::join!(first, second);
    assert_eq!(first.status, Status::OK);
    assert_eq!(second.status, Status::UNAVAILABLE);
    assert_eq!(second.number(FieldIndex::RETRY_AFTER), Some(1));
    assert!(second.value(FieldIndex::NO_EFFECT).is_some());
    assert!(second.value(FieldIndex::OUTCOME_UNKNOWN).is_none());
    let counts = running.counts();
    assert_eq!((counts.answered, counts.refused), (1, 1));
    running.drain().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_service_finishes_accepted_requests() {
    let scene = Scene::new().await;
    let (began, gate) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let waits = gated(began.clone(), gate.clone());
    let service = scene.service().endpoint(SUBJECT, move |call: Call| {
        if call.args() == Some("[]") { Box::pin(async { Ok(Reply::empty()) }) } else { waits(call) }
    });
    let running = scene.start(service).await;
    let call = scene.call(scene.node.wanted());
    let drained = async {
        began.notified().await;
        let drained = running.drain();
        let let_go = async {
            // The endpoint is removed while the handler still runs.
            let probe = Wanted { args: "[]", ..scene.node.wanted() };
            until("the endpoint is removed", async || {
                !scene.node.is_served(&scene.node.request(probe).envelope).await
            })
            .await;
            gate.notify_one();
        };
        futures::join!(drained, let_go).0
    };
    let (layer, drained) = futures::join!(call, drained);
    assert_eq!(layer.status, Status::OK);
    assert!(matches!(drained, Ok::<(), DrainError>(())));
}

#[tokio::test(flavor = "multi_thread")]
async fn error_reports_the_outcome_of_a_write() {
    // [NAT-14]
    let scene = Scene::new().await;
    let service = scene.service().endpoint(SUBJECT, |call: Call| async move {
        let refusal = Refusal::new(Status::FORBIDDEN, "not yours");
        match call.args() {
            Some(r#"["sure"]"#) => Err(refusal.without_effect()),
            Some(r#"["panic"]"#) => panic!("as a handler may"),
            Some(r#"["status"]"#) => Ok(Reply::empty().with_status(Status::FORBIDDEN)),
            Some(r#"["long"]"#) => Ok(Reply::text("x".repeat(2 << 20))),
            _ => Err(refusal),
        }
    });
    let running = scene.start(service).await;
    let (read, write) = ("0xS:0x001:hello", "0xSW:0x001:hello");
    let table = [
        (read, "[]", 403, (false, false)),
        (read, r#"["sure"]"#, 403, (false, false)),
        (write, "[]", 403, (true, false)),
        (write, r#"["sure"]"#, 403, (false, true)),
        (write, r#"["panic"]"#, 500, (true, false)),
        (write, r#"["status"]"#, 500, (true, false)),
        (write, r#"["long"]"#, 500, (true, false)),
    ];
    for (target, args, status, effect) in table {
        let layer = scene.call(Wanted { target, args, ..scene.node.wanted() }).await;
        let has = |field| layer.value(field).is_some();
        assert_eq!(layer.status.0, status, "{target} {args}");
        let found = (has(FieldIndex::OUTCOME_UNKNOWN), has(FieldIndex::NO_EFFECT));
        assert_eq!(found, effect, "{target} {args}");
    }
    running.drain().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn service_reconnects_to_the_server() {
    let scene = Scene::new().await;
    let port = scene.server.url.rsplit(':').next().unwrap().to_owned();
    let running = scene.start(scene.service().endpoint(SUBJECT, hello)).await;
    scene.call(scene.node.wanted()).await;
    let Scene { server, node, actor } = scene;
    drop(server);
    let _server = NatsServer::start_with(&["--port", &port]);
    // Both ends reconnect automatically. Until the service has, there are no responders.
    let wanted = node.wanted();
    let reply = loop {
        let sent = node.request(wanted);
        match node.client.request(SUBJECT, sent.envelope.to_bytes()).await {
            Ok(reply) => break node.answer(&sent, &reply, actor),
            Err(_not_yet) => tokio::time::sleep(PACE).await,
        }
    };
    assert_eq!(reply.status, Status::OK);
    running.drain().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn nats_tools_discover_the_service() {
    let scene = Scene::new().await;
    let running = scene.start(scene.service().endpoint(SUBJECT, hello)).await;
    scene.call(scene.node.wanted()).await;
    let home = Home::new();
    let bus = format!("nats={}", scene.server.url);
    let run = |arguments: &[&str]| tokio::task::block_in_place(|| home.cmtp(arguments));
    // The command leaves out responses that take longer than half a second.
    let mut found = serde_json::Value::Null;
    until("all responses arrive in time", async || {
        let out = run(&["services", "--bus", &bus, "--json"]);
        out.succeeded();
        found = serde_json::from_slice(&out.stdout).unwrap();
        found[0]["health"] == "ok"
    })
    .await;
    let service = &found[0];
    assert_eq!(service["name"], "hello");
    assert_eq!(service["version"], "0.1.0");
    assert_eq!(service["kind"], "layered");
    assert_eq!(service["actor"], scene.actor.to_string());
    assert_eq!(service["schemes"], serde_json::json!(["mac", "signature"]));
    assert_eq!(service["endpoints"][0]["subject"], SUBJECT);
    assert_eq!(service["endpoints"][0]["queue_group"], "hello");
    assert_eq!(service["endpoints"][0]["requests"], 1);
    assert_eq!(service["endpoints"][0]["errors"], 0);
    until("the table has the service and its actor", async || {
        let text = run(&["services", "--bus", &bus]).out();
        text.contains("hello") && text.contains(&scene.actor.to_string())
    })
    .await;
    running.drain().await.unwrap();
    let out = run(&["services", "--bus", &bus, "--json", "--wait", "100"]);
    assert_eq!((out.status.code(), out.stdout.as_slice()), (Some(0), &b"[]\n"[..]));
    let out = run(&["services", "--bus", "kafka"]);
    out.exited(2);
    assert!(out.err().contains("nats://HOST:PORT"));
    let out = run(&["services", "--bus", "nats=nats://ann:secret@127.0.0.1:1"]);
    let error = out.err();
    out.exited(3);
    assert!(!error.contains("secret"), "{error}");
}
