//! The features of an API, which do not depend on its transport.

mod clients;
mod nats;
mod prefixes;
mod service;

use std::process::Output;

use cmtp_codec::http::served_literal;
use cmtp_spec::{FieldIndex, binding};
use cmtp_tests::witness::until;
use cmtp_tests::{NatsServer, OutputExt, assert_has};
use cmtp_view::Call as Shown;

use self::service::{COOKIE, FAIL, Service};
use super::telemetry::collector::Collector;
use super::withheld::has_entry;
use super::{CONFIG, Public, add_key, with};
use crate::api::client::Call;
use crate::api::message::Message;

const PASSWORD: &str = "correct-horse-battery";
const TRACE: &str = "5b1e0c7a9d3f4e28b6a1c0d2e3f40517";
const ROUTE: &str = "reads = ['/orders/get']\nwithhold-request = ['/users/login']\nrefusals = 'no-effect'\n\
                     values = ['/qty']\nupload-max = 5000\n\
                     limit = [{ group = 'api_key/free', daily-bytes = 5000 }]\n";

/// The API `shop`, for callers over HTTPS and over QUIC.
struct Shop {
    public: Public,
    service: Service,
    collector: Collector,
    token: String,
}

impl Shop {
    /// `route` has further keys of the API's route.
    fn start(server: &NatsServer, service: Service, route: &str) -> Self {
        let config = CONFIG
            .replace("UPSTREAM", &service.to)
            .replace("to = \"\"\n", "")
            .replace("[https]", &format!("{route}\n[https]"));
        let collector = Collector::start();
        let public = Public::observed(
            &format!("bus = '{}'\n{config}", server.url),
            &collector.variables(&[]),
        );
        let token = public
            .scene
            .node
            .grant(&public.scene.home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
        Self { public, service, collector, token }
    }

    /// Calls over QUIC.
    fn call(&self, target: &str, options: &[&str]) -> Output {
        let url = self.public.scene.node.url(target);
        self.public.scene.home.cmtp([&["call", &url, "--token", &self.token], options].concat())
    }

    fn post(&self, path: &str, body: &str) -> Call {
        self.public.call(&format!("POST {path}")).body(body)
    }

    /// Returns the response, and the request that the service got. No other request may have reached it.
    #[track_caller]
    fn passes(&self, call: &Call, status: u16) -> (Message, Message) {
        let response = self.public.send(call);
        assert_eq!(response.status(), status, "{response}");
        (response, self.service.take_one())
    }

    /// Asserts the status of a request, and with a second one that the service did not get it.
    #[track_caller]
    fn rejects(&self, call: &Call, status: u16) -> Message {
        let response = self.public.send(call);
        assert_eq!(response.status(), status, "{response}");
        self.assert_nothing_sent();
        response
    }

    #[track_caller]
    fn assert_nothing_sent(&self) {
        self.passes(&self.post("/orders/ping", ""), 200);
    }

    fn stores(&self, text: &str) -> bool {
        has_entry(self.public.scene.node.data(), text)
    }

    fn search(&self, text: &str) -> String {
        let mut search = self.public.scene.home.command();
        search
            .args(["audit", "search", &format!("--text={text}")])
            .arg(self.public.scene.node.data());
        search.output().unwrap().out()
    }
}

#[test]
fn every_feature_works_on_both_transports() {
    type Feature = fn(&mut Shop);
    let features: [(&str, Feature); 12] = [
        ("keys", keys),
        ("limits", limits),
        ("policies", policies),
        ("withholding", withholding),
        ("secrets", secrets),
        ("errors", errors),
        ("values", values),
        ("idempotency keys", idempotency_keys),
        ("inline proofs", inline_proofs),
        ("spans", spans),
        ("search", search),
        ("erasure", erasure),
    ];
    let server = NatsServer::start();
    for (service, keys) in
        [(Service::on_http(), ""), (Service::on_nats(&server, "acme.>"), "headers = ['x-session']")]
    {
        let mut shop = Shop::start(&server, service, &format!("{ROUTE}{keys}"));
        for (name, feature) in features {
            eprintln!("{name} at {}", shop.service.to);
            feature(&mut shop);
        }
        assert_eq!(shop.public.audited()["verdict"], "sound");
    }
}

fn keys(shop: &mut Shop) {
    shop.rejects(&Call::new("POST /orders/create"), 401);
    shop.rejects(&with("wrong", "POST /orders/create"), 401);
    let call = shop
        .post("/orders/create", "tea")
        .header("x-tenant", "oak")
        .header("cmtp-user", "api_key/eve");
    let (response, arrived) = shop.passes(&call, 200);
    assert_eq!(
        [arrived.header("cmtp-user"), arrived.header("x-tenant"), &arrived.text()],
        ["api_key/ada", "oak", "tea"]
    );
    assert!(!arrived.to_string().contains(&shop.public.key));
    assert_eq!(
        [response.header("x-region"), response.header("content-type"), &response.text()],
        ["north", "application/json", "tea"]
    );
    let proof = shop.public.proof(response.header("cmtp-proof"));
    assert_eq!(Shown::of(&proof.message.links).to_string(), "ada POST /orders/create 200");
    assert_eq!(served_literal(&proof.message.links, binding::USER_HEADER), None);
}

fn limits(shop: &mut Shop) {
    shop.rejects(&shop.post("/orders/create", &"x".repeat(5001)), 413);
    let key = add_key(&shop.public.scene.node, &["bob", "--group", "shop", "--group", "free"]);
    let call = with(&key, "POST /orders/create");
    let passed = (0..9)
        .take_while(|_| shop.public.send(&call).status() == 200)
        .map(|_| shop.service.take_one());
    assert!((1..4).contains(&Vec::from_iter(passed).len()));
    shop.rejects(&call, 429);
}

fn policies(shop: &mut Shop) {
    let scene = &shop.public.scene;
    let key = add_key(&scene.node, &["cyd", "--group", "readers"]);
    scene.add_policy(r#"forbid (principal, action, resource in Fqmn::"0xS:shop:admin");"#);
    scene.node.cmtpd(&["policy", "allow", "shop/orders", "--user", "api_key/cyd"]).succeeded();
    scene.node.reload();
    let read = with(&key, "GET /orders/get");
    until("the permit applies", || (shop.public.send(&read).status() == 200).then_some(()));
    assert_eq!(shop.service.take_one().header("cmtp-action"), "read");
    shop.passes(&with(&key, "POST /orders/get").body("7"), 200);
    shop.rejects(&with(&key, "POST /orders/create"), 403);
    assert_has(&shop.call("0xSW:shop:admin:reset", &["-d", "x"]).err(), &["403"]);
    for path in ["/admin/reset", "/Admin/reset"] {
        shop.rejects(&shop.post(path, ""), 403);
    }
}

fn withholding(shop: &mut Shop) {
    let (response, arrived) =
        shop.passes(&shop.post("/users/login", PASSWORD).header(FAIL, "401"), 401);
    assert_eq!([arrived.text(), response.text()], [PASSWORD; 2]);
    let proof = shop.public.proof(response.header("cmtp-proof"));
    assert_eq!(Shown::of(&proof.message.links).to_string(), "ada POST /users/login 401");
    shop.call("0xSW:shop:users:login", &["-d", PASSWORD, "-H", "x-fail: 401"]).exited(1);
    assert_eq!(shop.service.take_one().text(), PASSWORD);
    assert!(!shop.stores(PASSWORD));
}

fn secrets(shop: &mut Shop) {
    let (response, arrived) =
        shop.passes(&shop.post("/orders/create", "").header("x-session", PASSWORD), 200);
    assert_eq!([arrived.header("x-session"), response.header("set-cookie")], [PASSWORD, COOKIE]);
    shop.call("0xSW:shop:orders:create", &["-d", "x", "-H", &format!("x-session: {PASSWORD}")])
        .succeeded();
    assert_eq!(shop.service.take_one().header("x-session"), PASSWORD);
    assert!(!shop.stores(PASSWORD) && !shop.stores(COOKIE));
}

fn errors(shop: &mut Shop) {
    // [HTP-10] [NAT-4]
    for (status, name, outcome) in [
        (401, "401 Unauthorized", FieldIndex::NO_EFFECT),
        (409, "409 Conflict", FieldIndex::NO_EFFECT),
        (410, "410 Gone", FieldIndex::NO_EFFECT),
        (503, "503 Service Unavailable", FieldIndex::OUTCOME_UNKNOWN),
    ] {
        // [HTP-49] Only an HTTP service decides whether HTTP clients repeat a write.
        let sent = if status == 503 && shop.service.to.starts_with("nats") { 500 } else { status };
        let (response, _) = shop
            .passes(&shop.post("/orders/create", "qty").header(FAIL, &status.to_string()), sent);
        assert_eq!([response.header("x-region"), &response.text()], ["north", "qty"]);
        let proof = shop.public.proof(response.header("cmtp-proof"));
        let shown = Shown::of(&proof.message.links);
        assert_eq!((&*shown.status.to_string(), shown.node_error()), (name, None));
        assert_eq!(shown.response_body().whole().unwrap(), "qty");
        assert!(
            proof.message.answer().unwrap().layer().unwrap().value(outcome).is_some(),
            "{name}"
        );
    }
}

fn values(shop: &mut Shop) {
    let (response, _) = shop.passes(&shop.post("/orders/create", r#"{"qty": 4711}"#), 200);
    let proof = shop.public.proof(response.header("cmtp-proof"));
    assert_has(
        served_literal(&proof.message.links, binding::VALUE_FIELD).unwrap(),
        &["/qty", "4711"],
    );
}

fn idempotency_keys(shop: &mut Shop) {
    let sent =
        |key| shop.passes(&shop.post("/orders/create", "").header("idempotency-key", key), 200).1;
    let [first, again, other] =
        ["a", "a", "b"].map(|key| sent(key).header("idempotency-key").to_owned());
    assert!(first == again && first != other && first != "a");
}

fn inline_proofs(shop: &mut Shop) {
    let Public { scene, door, key } = &shop.public;
    let url = format!("http://localhost:{}/orders/create", door.port());
    let file = scene.home.file("inline.cmtp").display().to_string();
    assert_eq!(
        scene
            .home
            .cmtp(["call", &url, "--token", key, "-d", "tea", "--save", &file])
            .succeeded()
            .out(),
        "tea"
    );
    shop.service.take_one();
    let verified = scene.home.cmtp(["verify", &file, "--pin", &scene.node.did]).succeeded().out();
    assert_has(&verified, &["authentic", "POST", "/orders/create"]);
}

fn spans(shop: &mut Shop) {
    let call = shop
        .post("/orders/create", "")
        .header("traceparent", &format!("00-{TRACE}-1a2b3c4d5e6f7081-01"));
    let (response, arrived) = shop.passes(&call, 200);
    let server = shop.collector.server_span("cmtp.message.id", response.id());
    let client = shop.collector.client_span(&server);
    assert_eq!(server.attributes["cmtp.api"], "shop");
    assert_eq!(arrived.header("traceparent"), format!("00-{TRACE}-{}-01", client.id));
}

fn search(shop: &mut Shop) {
    shop.passes(&shop.post("/orders/find-me", "order-of-oolong"), 200);
    let found = shop.search("order-of-oolong");
    assert!(found.contains("0xSW:shop:orders:find-me") && !found.contains("create"), "{found}");
}

fn erasure(shop: &mut Shop) {
    let node = &shop.public.scene.node;
    shop.passes(&with(&add_key(node, &["dan"]), "POST /orders/create").body("address-of-dan"), 200);
    shop.passes(&shop.post("/orders/create", "address-of-ada"), 200);
    assert!(shop.stores("address-of-dan"));
    node.cmtpd(&["erase", "--forget", "--user", "api_key/dan", "--yes"]).succeeded();
    assert!(!shop.stores("address-of-dan") && shop.stores("address-of-ada"));
}
