//! The spans of a call, and the `traceparent` that its upstream gets.

use cmtp_tests::load::Caller;
use cmtp_tests::mesh::Mesh;
use cmtp_tests::{Home, NatsServer, Node, OutputExt};
use serde_json::json;

use super::collector::{Collector, Span};
use super::{CALLERS_SPAN, PARENT, SECRET, Shared, TRACE, traced};
use crate::api::client::Call;
use crate::api::https::{CONFIG, Public, with};
use crate::api::scene::request;
use crate::api::upstream::{DROP, HOLD};
use crate::nats::by_hand::HandService;

/// Returns the `traceparent` that names a sampled span.
fn naming(span: &Span) -> String {
    format!("00-{}-{}-01", span.trace, span.id)
}

/// Returns the `error.type` of a span, which only a failed one has.
#[track_caller]
fn error_of(span: &Span) -> Option<&str> {
    let error = span.attributes["error.type"].as_str();
    assert_eq!(span.has_failed, error.is_some(), "{span:?}");
    error
}

/// Starts a node without the HTTPS listener.
fn sending_to(collector: &Collector, config: &str) -> Node {
    let variables = collector.variables(&[]);
    let wrapper = Vec::from_iter(["env"].into_iter().chain(variables.iter().map(String::as_str)));
    Node::start_wrapped(config, &wrapper)
}

#[test]
fn a_call_continues_the_callers_trace() {
    // [HTP-20]
    let mut collector = Collector::start();
    let public = Public::observed(CONFIG, &collector.variables(&[]));
    let response = public.send(&traced(public.call(&format!("POST /orders/7?pin={SECRET}"))));
    let record = public.record("id", response.id());

    let server = collector.server_span("cmtp.message.id", response.id());
    assert_eq!([&server.name, &server.trace, &server.parent], ["POST", TRACE, CALLERS_SPAN]);
    assert_eq!(server.resource["service.name"], "cmtpd");
    let expected = json!({
        "http.request.method": "POST", "url.scheme": "http", "url.path": "/orders/7",
        "http.response.status_code": 200, "http.request.body.size": SECRET.len(), "http.response.body.size": 2,
        "cmtp.message.id": response.id(), "cmtp.api": "shop", "cmtp.entry": record["entry"],
    });
    assert_eq!(server.attributes, expected);

    let client = collector.client_span(&server);
    let upstream = &public.scene.upstream;
    let port: u16 = upstream.address.rsplit(':').next().unwrap().parse().unwrap();
    let expected = json!({
        "http.request.method": "POST", "url.full": format!("{}/orders/7", upstream.url()),
        "server.address": "127.0.0.1", "server.port": port, "http.response.status_code": 200,
        "cmtp.message.id": response.id(),
    });
    assert_eq!(client.attributes, expected);
    assert!(!server.has_failed && !client.has_failed);

    let arrived = upstream.take_one();
    assert_eq!(arrived.header("traceparent"), naming(&client));
    assert_eq!(arrived.header("tracestate"), format!("shop={SECRET}"));
    assert!(public.scene.journal_has(PARENT) && !public.scene.journal_has(&client.id));
    assert_eq!(record["traceparent"], PARENT);

    let link = response.header("cmtp-proof");
    public.proof(link);
    public.send(&Call::new(&format!("BREW /{}", public.key)));
    collector.server_span("http.request.method", "GET");
    assert_eq!(collector.server_span("http.request.method", "_OTHER").name, "HTTP");
    for secret in [SECRET, "api_key/ada", public.key.as_str(), &link[link.len() - 32..]] {
        assert!(!collector.has(secret), "{secret}");
    }
}

#[test]
fn a_call_without_a_parent_starts_a_trace_and_an_unsampled_one_has_no_span() {
    let mut collector = Collector::start();
    let public = Public::observed(CONFIG, &collector.variables(&[]));
    let unsampled = PARENT.replace("-01", "-00");
    public.send(&public.call("GET /unsampled").header("traceparent", &unsampled));
    let passed = public.scene.upstream.take_one().header("traceparent").to_owned();
    assert!(passed.contains(TRACE) && passed.ends_with("-00"), "{passed}");
    assert_eq!(public.record("path", "/unsampled")["trace_id"], TRACE);

    for call in [public.call("GET /"), public.call("GET /").header("traceparent", "invalid")] {
        let response = public.send(&call.header("tracestate", "a=b"));
        let server = collector.server_span("cmtp.message.id", response.id());
        assert_eq!(server.parent, "");
        assert_eq!(public.record("id", response.id())["trace_id"], server.trace);
        let client = collector.client_span(&server);
        let arrived = public.scene.upstream.take_one();
        assert_eq!(arrived.header("traceparent"), naming(&client));
        assert!(arrived.values("tracestate").is_empty());
    }
    assert!(collector.spans().iter().all(|it| it.trace != TRACE));
}

#[test]
fn a_traceparent_that_may_be_signed_passes_unchanged() {
    // [HTP-20]
    let mut collector = Collector::start();
    let public = Public::observed(CONFIG, &collector.variables(&[]));
    for (name, value, is_kept) in [
        ("signature-input", "a=(\"@method\")", true),
        ("authorization", "AWS4-HMAC-SHA256 SignedHeaders=host;traceparent", true),
        ("signature", "keyId=\"a\",headers=\"date traceparent\"", true),
        ("authorization", "AWS4-HMAC-SHA256 SignedHeaders=host", false),
    ] {
        let headers = [("x-api-key", public.key.as_str()), ("traceparent", PARENT), (name, value)];
        let response = public.send(&Call::new("GET /").headers(&headers));
        let server = collector.server_span("cmtp.message.id", response.id());
        let client = collector.client_span(&server);
        let expected = if is_kept { PARENT.to_owned() } else { naming(&client) };
        assert_eq!(public.scene.upstream.take_one().header("traceparent"), expected, "{value}");
    }
}

#[test]
fn an_external_api_gets_only_the_callers_traceparent() {
    // [HTP-20]
    let mut collector = Collector::start();
    let config = CONFIG.replace("[\"*\"]", "[\"shop.example\"]\nexternal = true");
    let public = Public::observed(&config, &collector.variables(&[]));
    for sent in [&[("traceparent", PARENT)][..], &[]] {
        let call = public.call("GET /").header("host", "shop.example").headers(sent);
        let response = public.send(&call);
        let arrived = public.scene.upstream.take_one();
        assert_eq!(arrived.values("traceparent"), call.0.values("traceparent"));
        let server = collector.server_span("cmtp.message.id", response.id());
        collector.client_span(&server);
    }
}

#[test]
fn a_span_fails_with_a_word_or_a_status() {
    let mut collector = Collector::start();
    let mut public = Public::observed(CONFIG, &collector.variables(&[]));
    for status in [404, 500] {
        let call = public.call(&format!("GET /{status}"));
        public.scene.exchange(&public.door, call, |it| it.respond(status, &[], SECRET.as_bytes()));
    }
    public.send(&public.call("POST /dropped").header(DROP, "1"));
    let left = public.call("POST /left").header(HOLD, "1").send(&public.door.address).unwrap();
    let held = public.scene.upstream.held();
    drop(left);
    held.assert_closed();
    public.reload(|config| config.replace("[https]", "timeout-ms = 4000\n[https]"));
    assert_eq!(public.send(&public.call("GET /late").header(HOLD, "1")).status(), 504);
    public.scene.upstream.stop();
    public.send(&public.call("POST /down"));

    for (path, of_server, of_client) in [
        ("/404", None, "404"),
        ("/500", Some("500"), "500"),
        ("/dropped", Some("upstream-failed"), "upstream-failed"),
        ("/left", None, "incomplete"),
        ("/late", Some("upstream-timeout"), "upstream-timeout"),
        ("/down", Some("upstream-unavailable"), "upstream-unavailable"),
    ] {
        let server = collector.server_span("url.path", path);
        let client = collector.client_span(&server);
        assert_eq!([error_of(&server), error_of(&client)], [of_server, Some(of_client)], "{path}");
    }
    public.send(&Call::new("GET /stranger"));
    let server = collector.server_span("url.path", "/stranger");
    assert_eq!(error_of(&server), None);
    assert_eq!(server.attributes["cmtp.error"], "unauthenticated");
    assert!(!collector.has(SECRET) && !collector.has("service can"));
}

#[test]
fn a_shared_door_and_its_node_join_the_callers_trace() {
    let mut collector = Collector::start();
    let variables = collector.variables(&[]);
    let public = Public::observed(CONFIG, &variables);
    let shared = Shared::start(&public.scene.node, &variables);
    let response = traced(with(&shared.key, "POST /orders/7")).to(&shared.door);
    let at_door = collector.server_span("url.path", "/orders/7");
    let at_node = collector.server_span("cmtp.target", "0xSW:shop:orders:7");
    for (span, service) in [(&at_door, "cmtpd-door"), (&at_node, "cmtpd")] {
        assert_eq!([&span.trace, &span.parent], [TRACE, CALLERS_SPAN]);
        assert_eq!(span.resource["service.name"], service);
        assert_eq!(span.attributes["cmtp.message.id"], response.id());
    }
    assert_eq!(at_node.attributes["cmtp.status"], 200);
    let client = collector.client_span(&at_node);
    assert_eq!(public.scene.upstream.take_one().header("traceparent"), naming(&client));
    assert!(!collector.has(SECRET) && !collector.has("api_key/bob"));
}

#[test]
fn a_nats_service_is_an_upstream_and_a_built_in_one_is_not() {
    let mut collector = Collector::start();
    let nats = NatsServer::start();
    let route = "[[route]]\ntarget = \"0xS:greeter\"\nto = \"nats:greet\"";
    let node = sending_to(&collector, &format!("bus = \"{}\"\n{route}", nats.url));
    let home = Home::new();
    let token = node.grant(&home.did, &["--read", "0xS:**"]);
    let call = |target: &str| home.cmtp(["call", &node.url(target), "--token", &token]);
    call("0xS:echo").succeeded();
    // No service listens.
    call("0xS:greeter").exited(1);
    let server = collector.server_span("cmtp.target", "0xS:greeter");
    let client = collector.client_span(&server);
    assert_eq!([&server.name, &client.name], ["CMTP", "dispatch"]);
    assert_eq!(error_of(&client), Some("upstream-unavailable"));
    let echo = collector.server_span("cmtp.target", "0xS:echo");
    assert!(collector.spans().iter().all(|it| it.parent != echo.id));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inner_call_has_a_span_below_its_parent_or_its_service() {
    let mut collector = Collector::start();
    let nats = NatsServer::start();
    let routes = "[[route]]\napi = 'shop'\nto = 'nats:shop'\ncalls = ['stock']\n\
                  [[route]]\napi = 'stock'\nto = 'nats:stock'";
    let node = sending_to(&collector, &format!("bus = '{}'\n{routes}", nats.url));
    let mut shop = HandService::start(&nats.url, "shop").await;
    let mut stock = HandService::start(&nats.url, "stock").await;
    let connection = Caller::new(&node).connect().await;
    let serve = async {
        let order = shop.next().await;
        let inner = order.call("stock.reserve", "");
        let reserve = stock.next().await;
        reserve.reply("").await;
        inner.await.unwrap();
        let traceparent = format!("00-{TRACE}-{CALLERS_SPAN}-01");
        let inner = order.call_with("stock.count", &[("traceparent", &traceparent)], "");
        stock.next().await.fail("500").await;
        inner.await.unwrap();
        order.reply("").await;
        reserve
    };
    let (answer, reserve) = tokio::join!(connection.call(request("0xSW:shop:create", &[])), serve);
    assert!(answer.unwrap().is_success());
    let [outer, first, second] = ["shop:create", "stock:reserve", "stock:count"]
        .map(|it| collector.server_span("cmtp.target", &format!("0xSW:{it}")));
    assert_eq!([&first.trace, &first.parent], [&outer.trace, &outer.id]);
    assert_eq!(reserve.header("traceparent").unwrap(), naming(&collector.client_span(&first)));
    assert_eq!([&second.trace, &second.parent], [TRACE, CALLERS_SPAN]);
    assert!(!first.has_failed && second.has_failed);
    assert!(!collector.has("cmtp.bus.call"));
}

#[tokio::test]
async fn both_nodes_have_spans_of_a_forwarded_call() {
    let mut collector = Collector::start();
    let mesh = Mesh::of(sending_to(&collector, ""), sending_to(&collector, "")).await;
    assert!(mesh.send(mesh.request("0xS:time")).await.is_success());
    let server = collector.find(|it| {
        let target = it.attributes["cmtp.target"].as_str();
        target.is_some_and(|target| target.ends_with("0xS:time"))
            && it.attributes["cmtp.status"] == 200
    });
    let id = server.attributes["cmtp.message.id"].clone();
    let client =
        collector.find(|it| it.name == "forward" && it.attributes["cmtp.message.id"] == id);
    assert_eq!(error_of(&client), None);
    let is_of_peer = |it: &Span| it.name == "CMTP" && it.id != client.parent;
    collector.find(|it| is_of_peer(it) && it.attributes["cmtp.message.id"] == id);
    collector.find(|it| it.id == client.parent);
}

#[test]
fn a_span_has_the_status_of_a_grpc_call_and_not_the_routes_base_path() {
    let mut collector = Collector::start();
    let config = CONFIG.replace("UPSTREAM", &format!("UPSTREAM/{SECRET}"));
    let public = Public::observed(&config, &collector.variables(&[]));
    let failed = [("grpc-status", "13")];
    public.scene.exchange(&public.door, public.call("GET /a"), |it| it.respond(200, &failed, b""));
    let server = collector.server_span("url.path", "/a");
    collector.client_span(&server);
    assert_eq!(error_of(&server), Some("13"));
    assert_eq!(public.record("path", "/a")["grpc_status"], 13);
    assert!(!collector.has(SECRET));
}
