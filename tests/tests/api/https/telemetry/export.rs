//! The variables that configure spans, and collectors that fail.

use cmtp_tests::reserve_port;
use cmtp_tests::witness::until;

use super::PARENT;
use super::collector::Collector;
use crate::api::https::{CONFIG, Public};
use crate::api::upstream::{HOLD, Upstream};

/// The name of the SDK's thread, as Linux shortens it.
const THREAD: &str = "OpenTelemetry.T";

impl Public {
    #[track_caller]
    fn await_line(&self, text: &str) {
        until(text, || self.log().contains(text).then_some(()));
    }

    /// Stops the node, which must exit without an error.
    #[track_caller]
    fn stop_cleanly(&mut self) {
        self.scene.node.signal("TERM");
        assert!(self.scene.node.wait().success(), "{}", self.log());
    }
}

#[test]
fn nothing_runs_without_a_usable_endpoint() {
    let collector = Collector::start();
    for (variable, warning) in [
        ("OTEL_EXPORTER_OTLP_ENDPOINT=", None),
        ("OTEL_SDK_DISABLED=TRUE", None),
        ("OTEL_TRACES_EXPORTER=none", None),
        ("OTEL_EXPORTER_OTLP_PROTOCOL=grpc", Some("OTLP over gRPC is not supported")),
        ("OTEL_EXPORTER_OTLP_ENDPOINT=a:hush-hush@localhost:4318", Some("endpoint is invalid")),
    ] {
        let mut public = Public::observed(CONFIG, &collector.variables(&[variable]));
        public.link(&public.call("GET /").header("traceparent", PARENT));
        assert_eq!(public.scene.upstream.take_one().header("traceparent"), PARENT, "{variable}");
        assert!(public.scene.node.wakes(THREAD).is_empty(), "{variable}");
        public.stop_cleanly();
        let log = public.log();
        assert_eq!(log.contains("no spans"), warning.is_some(), "{variable}: {log}");
        assert!(warning.is_none_or(|it| log.contains(it)), "{log}");
        public.assert_log_lacks("hush-hush");
    }
    assert!(collector.server.take().is_empty());
}

#[test]
fn the_standard_variables_apply() {
    let mut collector = Collector::start();
    let endpoint = format!("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT={}/own", collector.server.url());
    let variables = collector.variables(&[
        &endpoint,
        "OTEL_EXPORTER_OTLP_HEADERS=authorization=Bearer%20abc",
        "OTEL_SERVICE_NAME=gateway",
        "OTEL_RESOURCE_ATTRIBUTES=service.name=other,deployment.environment.name=test",
        "OTEL_TRACES_SAMPLER=parentbased_always_off",
    ]);
    let public = Public::observed(CONFIG, &variables);
    public.link(&public.call("GET /root"));
    public.record("path", "/root");
    public.link(&public.call("GET /child").header("traceparent", PARENT));
    let span = collector.server_span("url.path", "/child");
    assert_eq!(span.resource["service.name"], "gateway");
    assert_eq!(span.resource["deployment.environment.name"], "test");
    assert!(!collector.has("/root"));
    let request = &collector.requests[0];
    assert_eq!(request.line, "POST /own HTTP/1.1");
    assert_eq!(request.header("authorization"), "Bearer abc");
    assert_eq!(public.scene.node.wakes(THREAD).len(), 1);
}

#[test]
fn a_stop_sends_the_queued_spans() {
    let mut collector = Collector::start();
    let variables = collector.variables(&["OTEL_BSP_SCHEDULE_DELAY=3600000"]);
    let mut public = Public::observed(CONFIG, &variables);
    public.link(&public.call("GET /last"));
    assert!(collector.spans().is_empty());
    public.stop_cleanly();
    let server = collector.server_span("url.path", "/last");
    collector.client_span(&server);
    assert_eq!(collector.requests[0].line, "POST /v1/traces HTTP/1.1");
}

#[test]
fn a_hung_collector_holds_up_no_call_and_no_stop() {
    let collector = Collector::start();
    let hold = format!("OTEL_EXPORTER_OTLP_HEADERS={HOLD}=1");
    let variables = collector.variables(&[
        &hold,
        "OTEL_EXPORTER_OTLP_TIMEOUT=3600000",
        "OTEL_BSP_MAX_QUEUE_SIZE=4",
    ]);
    let mut public = Public::observed(CONFIG, &variables);
    public.link(&public.call("GET /"));
    let _hung = collector.server.held();
    // Callers can force their calls to be sampled.
    for _ in 0..10 {
        public.link(&public.call("GET /").header("traceparent", PARENT));
    }
    public.await_line("SpanDroppingStarted");
    public.stop_cleanly();
    assert_eq!(collector.server.take().len(), 1);
    super::json_lines(&public.log());
}

#[test]
fn a_request_to_a_hung_collector_times_out() {
    let collector = Collector::start();
    let hold = format!("OTEL_EXPORTER_OTLP_HEADERS={HOLD}=1");
    let variables = collector.variables(&[&hold, "OTEL_EXPORTER_OTLP_TRACES_TIMEOUT=200"]);
    let public = Public::observed(CONFIG, &variables);
    public.link(&public.call("GET /"));
    public.await_line("the collector accepts no spans");
    assert!(public.log().contains("timeout"), "{}", public.log());
}

#[test]
fn an_outage_of_the_collector_is_logged_once() {
    let address = format!("127.0.0.1:{}", reserve_port());
    let endpoint = format!("OTEL_EXPORTER_OTLP_ENDPOINT=http://a:hush-hush@{address}/");
    let public = Public::observed(CONFIG, &[endpoint, "OTEL_BSP_SCHEDULE_DELAY=50".to_owned()]);
    for _ in 0..3 {
        public.link(&public.call("GET /during"));
        public.await_line("the collector accepts no spans");
    }
    let mut collector = Collector::of(Upstream::start_at(address));
    public.link(&public.call("GET /after"));
    collector.server_span("url.path", "/after");
    public.await_line("the collector accepts spans again");
    let log = public.log();
    assert_eq!(log.matches("accepts no spans").count(), 1, "{log}");
    public.assert_log_lacks("hush-hush");
    assert!(!log.contains("\"ERROR\""), "{log}");
}

#[test]
fn a_collector_with_tls_needs_a_trusted_certificate() {
    // Another node ends TLS in front of the collector.
    let config = CONFIG.replace("[\"*\"]", "[\"localhost\"]").replace("plain = true\n", "");
    let Public { scene, door, key } = Public::with_config(&config, None);
    let certificate = scene.node.data().join("certificates/localhost.pem");
    let mut collector = Collector::of(scene.upstream);
    let variables = collector.variables(&[
        &format!("OTEL_EXPORTER_OTLP_ENDPOINT=https://localhost:{}", door.port()),
        &format!("OTEL_EXPORTER_OTLP_HEADERS=x-api-key={key}"),
    ]);

    let wary = Public::observed(CONFIG, &variables);
    wary.link(&wary.call("GET /untrusted"));
    wary.await_line("the collector accepts no spans");

    let trust = format!("OTEL_EXPORTER_OTLP_CERTIFICATE={}", certificate.display());
    let trusting = Public::observed(CONFIG, &[variables, vec![trust]].concat());
    trusting.link(&trusting.call("GET /trusted"));
    collector.server_span("url.path", "/trusted");
    assert!(!collector.has("/untrusted"));
}
