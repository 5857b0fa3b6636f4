//! The rules of an API that only NATS has. See `cmtp-spec/spec/11-nats.md`.

use std::process::Command;

use async_nats::jetstream::{self, stream};
use cmtp_codec::Unverified;
use cmtp_spec::{FieldIndex, Step, binding};
use cmtp_tests::mesh::Mesh;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, NatsServer, Node, OutputExt, assert_has, binary, reserve_port};
use cmtp_view::Call as Shown;

use super::service::{COOKIE, FAIL, Service};
use super::{PASSWORD, ROUTE, Shop, TRACE, has_entry};
use crate::api::client::Call;
use crate::api::https::with;

const OLD_ROUTE: &str =
    "[[route]]\ntarget = '0xSW:old'\nto = 'nats:acme.old'\nheaders = ['x-fail']";

fn start(route: &str) -> (NatsServer, Shop) {
    let server = NatsServer::start();
    let shop = Shop::start(&server, Service::on_nats(&server, "acme.>"), route);
    (server, shop)
}

#[test]
fn each_segment_is_one_token_of_the_subject() {
    // [NAT-31] [NAT-34]
    let (_server, shop) = start("");
    for (path, subject) in [
        ("/", "acme.shop"),
        ("/orders/Get_by-id/7", "acme.shop.orders.Get_by-id.7"),
        ("/0x001", "acme.shop.0x001"),
    ] {
        let (response, arrived) = shop.passes(&shop.post(path, ""), 200);
        assert_eq!(arrived.line, subject);
        // [NAT-24]
        assert!(arrived.values("cmtp-caller").is_empty());
        let proof = shop.public.proof(response.header("cmtp-proof"));
        let dispatch = proof.message.links.iter().find(|it| it.step() == Step::DISPATCH).unwrap();
        assert_eq!(dispatch.http_subject().unwrap(), format!("0xS:shop:** POST {path}"));
        assert_eq!(dispatch.layer().unwrap().literal(binding::NATS_SUBJECT), Some(subject));
        shop.call(&format!("0xSW:shop{}", path.trim_end_matches('/').replace('/', ":")), &[])
            .succeeded();
        let arrived = shop.service.take_one();
        assert_eq!(
            [&arrived.line, arrived.header("cmtp-caller")],
            [subject, &shop.public.scene.home.did]
        );
    }
    for path in [
        "/*", "/a/%3E", "/a.b", "/a%2Eb", "/a%2Fb", "/a%20b", "/a//b", "/a/", "/%61", "/a;b",
        "/$SYS",
    ] {
        shop.rejects(&shop.post(path, ""), 400);
    }
    for element in ["%2A", ">", "a.b", "a%20b", "a/b", "~", "é"] {
        assert_has(
            &shop.call(&format!("0xSW:shop:{element}"), &["-d", "x"]).err(),
            &["400 bad-request"],
        );
    }
    shop.rejects(&shop.post(&"/token".repeat(600), ""), 414);
}

#[test]
fn a_subject_belongs_to_the_route_that_names_it_most_narrowly() {
    // [NAT-42]
    let routes = [
        ("api = 'all'", "nats:acme"),
        ("api = 'cards'", "nats:acme.shop.cards"),
        ("target = '0xSW:refund'", "nats:acme.shop.refund"),
        ("target = '0xSW:again'", "nats:acme.shop.refund"),
        ("target = '0xSW:root'", "nats:acme"),
        ("target = '0xSW:named'", "nats:cmtp.sw.any.one"),
        ("target = '0xSW:any:*'", "nats"),
    ];
    let (_server, shop) =
        start(&routes.map(|(key, to)| format!("[[route]]\n{key}\nto = '{to}'\n")).concat());
    for target in
        ["shop:cards", "shop:cards:add", "shop:refund", "all", "all:shop", "all:shop:a", "any:one"]
    {
        let error = shop.call(&format!("0xSW:{target}"), &["-d", "x"]).err();
        assert_has(&error, &["404", "belongs to another route"]);
    }
    shop.rejects(&shop.post("/cards/add", ""), 404);
    for (target, subject) in [
        ("cards:add", "acme.shop.cards.add"),
        ("refund", "acme.shop.refund"),
        ("again", "acme.shop.refund"),
        ("shop:cardsets", "acme.shop.cardsets"),
        ("shop:refund:list", "acme.shop.refund.list"),
        ("all:shops", "acme.shops"),
    ] {
        shop.call(&format!("0xSW:{target}"), &["-d", "x"]).succeeded();
        assert_eq!(shop.service.take_one().line, subject);
    }
}

#[test]
fn only_a_listed_subject_is_a_read() {
    // [NAT-32]
    let (_server, mut shop) = start(ROUTE);
    shop.passes(&shop.public.call("GET /orders/get"), 200);
    for line in [
        "GET /orders/create",
        "GET /orders/GET",
        "HEAD /orders/get",
        "PUT /orders/create",
        "DELETE /orders/get",
    ] {
        shop.rejects(&shop.public.call(line), 405);
    }
    shop.token = shop.public.scene.node.grant(&shop.public.scene.home.did, &["--read", "0xS:**"]);
    assert_has(
        &shop.call("0xS:shop:orders:create", &["-d", "x"]).err(),
        &["405", "0xSW:shop:orders:create"],
    );
    assert_has(&shop.call("0xSW:shop:orders:create", &["-d", "x"]).err(), &["403"]);
    let scene = &shop.public.scene;
    let denied = scene.home.cmtp(["call", &scene.node.url("0xSW:shop:orders:create"), "--login"]);
    assert_has(&denied.err(), &["cmtpd policy allow '0xSW:shop:orders:create' --as"]);
    shop.call("0xS:shop:orders:get", &["-d", "7"]).succeeded();
    assert_eq!(shop.service.take_one().line, "acme.shop.orders.get");
}

#[test]
fn arguments_are_the_payload_and_are_shown_and_withheld_like_a_body() {
    let (_server, shop) = start(ROUTE);
    let file = shop.public.scene.home.file("call.cmtp");
    shop.call("0xSW:shop:orders:create", &["oolong", "--save", file.to_str().unwrap()]).succeeded();
    assert_eq!(shop.service.take_one().text(), r#"["oolong"]"#);
    let proof =
        Unverified::from_stored(std::fs::read(file).unwrap()).unwrap().verify(None).unwrap();
    assert!(
        Shown::of(&proof.message.links)
            .request_headers()
            .iter()
            .any(|it| it.value == r#"["oolong"]"#)
    );
    // [NAT-4] [WHD-1] The caller gets the text that quotes the password.
    let output = shop.call("0xSW:shop:users:login", &[PASSWORD, "-H", "x-fail: WRONG_PASSWORD"]);
    assert_has(&output.err(), &["500", "(from the service): WRONG_PASSWORD: invalid", PASSWORD]);
    shop.service.take_one();
    for target in ["0xSW:shop:users.login", "0xS:shop:users:login"] {
        shop.call(target, &[PASSWORD]).exited(1);
    }
    shop.passes(&shop.post("/users/login", PASSWORD).header(FAIL, "none"), 500);
    assert!(shop.stores("oolong") && !shop.stores(PASSWORD) && !shop.stores("WRONG_PASSWORD"));
}

#[test]
fn a_misspelled_api_name_stores_no_password() {
    // [WHD-14]
    let (_server, shop) = start(ROUTE);
    for target in
        ["0xSW:shop.users.login", "0xS:shop.users.login", "0xSW:shpo:users:login", "0xSW:shpo"]
    {
        shop.call(target, &[PASSWORD]).exited(1);
        shop.call(target, &["--data", PASSWORD]).exited(1);
        assert!(!shop.stores(PASSWORD), "{target}");
    }
    shop.call("0xSW:0x001:tea", &["--data", "oolong"]).succeeded();
    assert!(shop.stores("oolong"));
    // The policies reject this call before it is routed.
    let scene = &shop.public.scene;
    scene.add_policy(r#"forbid (principal, action, resource in Fqmn::"0xS:shpo");"#);
    scene.node.reload();
    assert_has(&shop.call("0xSW:shpo:users:login", &[PASSWORD]).err(), &["403"]);
    assert!(!shop.stores(PASSWORD));
}

#[test]
fn a_path_that_is_written_like_a_subject_stores_no_password() {
    // [WHD-1]
    let (_server, shop) = start("withhold-request = ['/users/login', '/acme/shop/cards']");
    for path in ["/users.login", "/users:login", "/acme/shop/users/login", "/cards"] {
        let response = shop.public.send(&shop.post(path, PASSWORD).header(FAIL, "400"));
        shop.public.proof(response.header("cmtp-proof"));
        assert!(!shop.stores(PASSWORD), "{path}");
    }
    shop.public.link(&shop.post("/users/list-all", PASSWORD));
    assert!(shop.stores(PASSWORD));

    let scene = &shop.public.scene;
    scene.add_policy(r#"forbid (principal, action, resource in Fqmn::"0xS:shop:users.list");"#);
    scene.node.reload();
    assert_has(
        &scene.node.cmtpd(&["status"]).out(),
        &["0xS:shop:users.list, which matches no call"],
    );
}

#[test]
fn an_http_client_gets_the_code_and_the_text_of_an_error() {
    // [NAT-4]
    let (_server, shop) = start("");
    for (code, status) in [("422", 422), ("OUT_OF_STOCK", 500), ("200", 500)] {
        let (response, _) =
            shop.passes(&shop.post("/orders/create", "qty").header(FAIL, code), status);
        assert_eq!(
            [
                response.header("service-error-code"),
                response.header("service-error"),
                &response.text()
            ],
            [code, "invalid qty", "qty"]
        );
    }
    let (response, _) =
        shop.passes(&shop.post("/orders/create", &"x".repeat(100_000)).header(FAIL, "400"), 400);
    assert!(response.header("service-error").len() < 500 && response.body.len() == 100_000);
}

#[test]
fn a_reply_that_copies_the_requests_headers_does_not_speak_for_the_caller() {
    // [NAT-36]
    let (_server, shop) = start(ROUTE);
    let sent = [("x-pin", PASSWORD), ("x-paid", "yes"), ("service-error", "declined")];
    let (response, _) = shop.passes(&shop.post("/users/login", "").headers(&sent), 200);
    assert!(sent.iter().all(|(name, _)| response.values(name).is_empty()), "{response}");
    assert_eq!(response.header("x-region"), "north");
    assert!(!shop.stores(PASSWORD));
}

#[test]
fn headers_keep_their_listed_spelling_and_secrets_pass_only_on_request() {
    // [NAT-33]
    let (_server, shop) = start("headers = ['X-Tenant', 'Authorization']");
    let sent = [
        ("content-type", "text/plain"),
        ("x-tenant", "oak"),
        ("X-Other", "1"),
        ("cookie", PASSWORD),
        ("x-name", "Zoë"),
        ("nats-msg-id", "1"),
    ];
    let (response, arrived) = shop.passes(&shop.post("/a", "x").headers(&sent), 200);
    let mut names = Vec::from_iter(
        arrived.headers.iter().map(|(name, _)| name).filter(|it| !it.starts_with("cmtp-")),
    );
    names.sort();
    assert_eq!(names, ["Content-Type", "X-Tenant", "traceparent", "x-other"]);
    let proof = shop.public.proof(response.header("cmtp-proof"));
    assert_eq!(Shown::of(&proof.message.links).replaced_headers(), Some("cookie,x-name"));
    assert_eq!(shop.passes(&shop.post("/named", ""), 200).0.header("x-name"), "Zoë");

    shop.public
        .reload(|config| config.replace("headers = ['X-Tenant', 'Authorization']", "auth = 'api'"));
    assert_eq!(shop.public.send(&shop.post("/a", "")).status(), 401);
    let (response, arrived) = shop.passes(&with(PASSWORD, "POST /a"), 200);
    assert_eq!(arrived.header("authorization"), format!("Bearer {PASSWORD}"));
    assert_eq!(response.header("set-cookie"), COOKIE);
    assert!(shop.stores("customer-7") && !shop.stores(PASSWORD));
    shop.passes(&Call::new("POST /a"), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_route_has_the_same_errors_secrets_and_default_headers() {
    // [NAT-3] [NAT-4]
    let route = "[[route]]\ntarget = '0xSW:old'\nto = 'nats:acme.old'\nrefusals = 'no-effect'\n\
                 headers = ['Authorization', 'x-fail', 'idempotency-key', 'set-cookie']";
    let (_server, shop) = tokio::task::block_in_place(|| start(route));
    let secret = format!("authorization: {PASSWORD}");
    let trace = format!("traceparent: 00-{TRACE}-1a2b3c4d5e6f7081-01");
    let headers = [
        &secret,
        &trace,
        "content-type: text/plain",
        "idempotency-key: 7",
        "x-fail: 409",
        "x-other: 1",
    ];
    let output = shop
        .call("0xSW:old", &[&["-d", "qty"], &headers.map(|it| ["-H", it]).concat()[..]].concat());
    assert_eq!(output.out(), "qty");
    assert_has(&output.err(), &["409 Conflict (from the service): invalid qty"]);
    assert!(!output.err().contains("may or may not"));
    let lines =
        shop.service.take_one().headers.into_iter().map(|(name, value)| format!("{name}: {value}"));
    let mut lines = Vec::from_iter(lines.filter(|it| !it.starts_with("cmtp-")));
    lines.sort();
    assert_eq!(
        lines,
        [
            &format!("Authorization: {PASSWORD}"),
            "Content-Type: text/plain",
            "idempotency-key: 7",
            &trace,
            "x-fail: 409"
        ]
    );
    assert!(!shop.stores(PASSWORD) && !shop.stores(COOKIE));

    // HTTP clients repeat a write after 503.
    let door = crate::door::scene::Door::open(&shop.public.scene.node, &["--write", "0xS:**"]);
    let response =
        door.ask("POST /0xSW:old HTTP/1.1\nhost: d\nx-fail: 503\ncontent-length: 3", b"qty");
    assert_eq!(response.status, 500);
    assert_eq!(
        [response.headers("service-error-code"), response.headers("set-cookie")],
        [["503"], [COOKIE]]
    );
    shop.service.take_one();
    assert!(!shop.stores(COOKIE));

    // Another client may send the header as a field.
    let connection = cmtp_tests::load::Caller::new(&shop.public.scene.node).connect().await;
    let request = crate::api::scene::request("0xSW:old", &[("authorization", "Bearer old")]);
    let response = connection.call(request).await.unwrap();
    assert!(
        response.fields().any(|it| it.name.is("content-type") && it.value == "application/json")
    );
    assert_eq!(shop.service.take_one().header("Authorization"), "Bearer old");
    assert!(response.fields().any(|it| it.name.is("set-cookie") && it.value == COOKIE));
    until("the node warns", || {
        shop.public.log().contains("secret header authorization as a field").then_some(())
    });
    tokio::task::block_in_place(|| drop(shop));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_gets_the_secret_header_that_the_journal_lacks() {
    // [HTP-52]
    let server = NatsServer::start();
    let shop = tokio::task::block_in_place(|| {
        let service = Service::on_http();
        let to = &service.to;
        let route =
            format!("[[route]]\ntarget = '0xSW:login'\nto = '{to}'\nheaders = ['set-cookie']\n");
        Shop::start(&server, service, &route)
    });
    let connection = cmtp_tests::load::Caller::new(&shop.public.scene.node).connect().await;
    let request = connection.prepare(crate::api::scene::request("0xSW:login", &[])).unwrap();
    for _ in 0..2 {
        let response = connection.send(&request).await.unwrap();
        assert!(response.fields().any(|it| it.name.is("set-cookie") && it.value == COOKIE));
    }
    shop.service.take_one();
    assert!(!shop.stores(COOKIE));
    tokio::task::block_in_place(|| drop(shop));
}

#[test]
fn no_entry_has_a_secret_header_of_a_target_routes_response() {
    // [HTP-52]
    let server = NatsServer::start();
    for service in [Service::on_http(), Service::on_nats(&server, "acme.>")] {
        let route = |target: &str| {
            format!(
                "[[route]]\ntarget = '{target}'\nto = '{}'\nheaders = ['set-cookie', 'x-region', 'x-fail']\n",
                service.to
            )
        };
        let routes = route("0xS:login") + &route("0xSW:login");
        let shop = Shop::start(&server, service, &routes);
        let file = shop.public.scene.home.file("login.cmtp");
        let saving = ["--json", "--save", file.to_str().unwrap()];
        for (target, options) in [
            ("0xS:login", &[][..]),
            ("0xSW:login", &["-d", "ada"]),
            ("0xSW:login", &["-d", "ada", "-H", "x-fail: 403"]),
        ] {
            assert_has(&shop.call(target, &[&saving, options].concat()).out(), &[COOKIE]);
            shop.service.take_one();
        }
        assert!(shop.stores("north") && !shop.stores(COOKIE));
        shop.public.scene.audit();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarder_passes_a_secret_header_on_and_does_not_store_it() {
    // [MSH-29]
    let service = Service::on_http();
    let route = |target: &str| {
        format!(
            "[[route]]\ntarget = '{target}'\nto = '{}'\nheaders = ['set-cookie', 'x-region']\npeers = true\n",
            service.to
        )
    };
    let mesh = Mesh::with_bank(&(route("0xS:login") + &route("0xSW:login"))).await;
    for (target, attempts) in [("0xS:login", 1), ("0xSW:login", 2)] {
        let request = mesh.channel.prepare(mesh.request(target)).await.unwrap();
        for _ in 0..attempts {
            let response = mesh.channel.send_once(&request).await.unwrap();
            assert!(response.fields().any(|it| it.name.is("set-cookie") && it.value == COOKIE));
        }
        service.take_one();
    }
    for node in [&mesh.shop, &mesh.bank] {
        assert!(has_entry(node.data(), "north") && !has_entry(node.data(), COOKIE));
    }
    let data = mesh.shop.data().to_str().unwrap();
    let output = mesh.ada.cmtp(["audit", "verify", data, "--pin", &mesh.shop.did, "--json"]);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["verdict"], "sound", "{report:#}");
    assert_eq!(report["gaps"]["withheld"]["count"], 2, "{report:#}");
}

#[test]
fn a_micro_error_on_a_target_route_keeps_its_text_as_the_detail() {
    // [NAT-4]
    let (_server, shop) = start(OLD_ROUTE);
    let file = shop.public.scene.home.file("error.cmtp");
    let file = file.to_str().unwrap();
    shop.call("0xSW:old", &["-d", "qty", "-H", "x-fail: 409", "--save", file]).exited(1);
    let proof =
        Unverified::from_stored(std::fs::read(file).unwrap()).unwrap().verify(None).unwrap();
    let serve = proof.message.answer().unwrap().layer().unwrap();
    assert_eq!(serve.text(FieldIndex::DETAIL), Some("invalid qty"));
    let verified =
        shop.public.scene.home.cmtp(["verify", file, "--pin", &shop.public.scene.node.did]);
    assert_has(&verified.out(), &["409 Conflict"]);
}

#[test]
fn a_request_above_the_servers_limit_has_no_effect() {
    let (_server, shop) = start("");
    // The headers count too.
    let response = shop.rejects(&shop.post("/orders/create", &"x".repeat(1 << 20)), 413);
    assert_has(&response.text(), &["1048576 bytes", "max_payload"]);
    let proof = shop.public.proof(response.header("cmtp-proof"));
    assert!(
        proof.message.answer().unwrap().layer().unwrap().value(FieldIndex::NO_EFFECT).is_some()
    );
}

#[test]
fn a_stream_below_the_prefix_does_not_reply_for_the_service() {
    let store = tempfile::tempdir().unwrap();
    let server = NatsServer::start_with(&["-js", "-sd", store.path().to_str().unwrap()]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = async_nats::connect(&server.url).await.unwrap();
        let config = stream::Config {
            name: "ALL".into(),
            subjects: vec!["acme.shop.orders.>".into()],
            ..Default::default()
        };
        jetstream::new(client).create_stream(config).await.unwrap();
    });
    let shop = Shop::start(&server, Service::on_nats(&server, "acme.>"), "");
    for _ in 0..9 {
        assert_eq!(shop.public.send(&shop.post("/orders/create", "tea")).text(), "tea");
    }
}

#[test]
fn status_warns_of_a_missing_service_and_not_of_a_typo() {
    let server = NatsServer::start();
    let node = Node::start(&format!(
        "bus = '{}'\n[[route]]\napi = 'shop'\nto = 'nats:shop'\n[[route]]\napi = 'web'\nto = 'http://127.0.0.1:{}'",
        server.url,
        reserve_port()
    ));
    let home = Home::new();
    let token = node.grant(&home.did, &["--write", "0xS:**"]);
    let is_unavailable = |target: &str| {
        home.cmtp(["call", &node.url(target), "--token", &token, "-d", "x", "--timeout", "5"])
            .err()
            .contains("503")
    };
    let warns = |api: &str| {
        node.cmtpd(&["status"]).out().contains(&format!("no upstream of the API {api} responds"))
    };
    assert!(is_unavailable("0xSW:web") && warns("web"));
    assert!(is_unavailable("0xSW:shop:order") && !warns("shop"));
    assert!((0..2).all(|_| is_unavailable("0xSW:shop:order")) && warns("shop"));
    let service = Service::on_nats(&server, "shop.order");
    assert!(!is_unavailable("0xSW:shop:order"));
    assert!((0..3).all(|_| is_unavailable("0xSW:shop:odrer")) && !warns("shop"));
    drop(service);
    until("the service is gone", || is_unavailable("0xSW:shop:order").then_some(()));
    node.reload();
    assert!(warns("shop"));
}

#[test]
fn local_users_never_call_with_the_nodes_nats_credentials() {
    let open = NatsServer::start();
    let guarded = NatsServer::start_with(&["--auth", "token"]);
    let service = Service::on_nats(&open, "shop.>");
    let home = Home::new();
    let wrapper = ["sh", "-c", "exec \"$@\" --api shop=nats:shop", "sh"];
    let data = tempfile::tempdir().unwrap();
    let start = |config: &str| Node::start_in(data.path(), config, &wrapper);
    let call = |node: &Node| home.cmtp(["call", &node.url("0xSW:shop:a"), "-d", "x", "--login"]);
    let node = start(&format!("bus = '{}'", open.url));
    let config = format!("bus = '{}'", guarded.url.replace("://", "://token@"));
    std::fs::write(node.data().join("cmtpd.toml"), &config).unwrap();
    for _ in 0..2 {
        assert_has(&node.cmtpd(&["reload"]).both(), &["restart", "bus"]);
        call(&node).succeeded();
        service.take_one();
    }
    drop(node);
    assert_has(&call(&start(&config)).err(), &["403"]);
}

#[test]
fn an_invalid_route_is_rejected_by_name() {
    // [NAT-30]
    let home = Home::empty();
    for (to, keys, expected) in [
        ("nats:cmtp", "", "overlaps"),
        ("nats:cmtp.bus", "", "overlaps"),
        ("nats:replies", "", "overlaps"),
        ("nats:replies.node.a", "", "overlaps"),
        ("nats:$JS", "", "reserved"),
        ("nats:_INBOX", "", "reserved"),
        ("nats:shop.>", "", "write nats:shop"),
        ("nats", "", "needs the prefix"),
        ("nats://127.0.0.1:4222", "", "--bus"),
        ("nats:shop", "mcp = '/mcp'", "mcp is for an HTTP service"),
        ("nats:shop", "external = true", "external is for an HTTP service"),
        ("nats:shop", "methods = ['HEAD']", "can accept GET, POST"),
        ("nats:shop", "actors = []", "a layered service needs"),
        ("nats:shop", "headers = ['Nats-Msg-Id']", "never forwarded"),
        ("nats:shop", "withhold-request = ['/users.login']", "paths without the prefix"),
        ("nats:shop", "reads = ['shop.orders.get']", "paths without the prefix"),
    ] {
        let text = format!(
            "bus = 'nats://127.0.0.1?inbox=replies.node'\n[[route]]\napi = 'shop'\nto = '{to}'\n{keys}"
        );
        std::fs::write(home.file("node.toml"), text).unwrap();
        let output = Command::new(binary("cmtpd"))
            .arg("check-config")
            .arg(home.file("node.toml"))
            .output()
            .unwrap();
        assert!(!output.status.success(), "{to} {keys}");
        assert_has(&output.err(), &[expected]);
    }
}

#[test]
fn each_way_to_call_leaves_a_proof_that_verifies_and_replays() {
    let (_server, shop) = start(ROUTE);
    let scene = &shop.public.scene;
    let cmtp = |arguments: &[&str]| {
        let mut cmtp = scene.home.command();
        cmtp.current_dir(scene.home.file(""));
        cmtp.args(arguments).args(["--pin", &scene.node.did]).output().unwrap()
    };
    let listener = format!("http://localhost:{}/orders/create", shop.public.door.port());
    for (url, token, asked) in [
        (scene.node.url("0xSW:shop:orders:create"), &shop.token, "0xSW:shop:orders:create"),
        (scene.node.url("shop/orders/create"), &shop.token, "shop/orders/create"),
        (listener, &shop.public.key, "shop/orders/create"),
    ] {
        let call = ["call", &url, "--token", token, "--data", "tea", "--save", "call.cmtp"];
        assert_eq!(cmtp(&call).succeeded().out(), "tea");
        let proof = Unverified::from_stored(std::fs::read(scene.home.file("call.cmtp")).unwrap());
        let by = &proof.unwrap().verify(None).unwrap().message.origin().unwrap().actor.to_string();
        cmtp(&["verify", "call.cmtp", "--asked", asked, "--data", "tea", "--by", by]).succeeded();
        cmtp(&["audit", "replay", "call.cmtp"]).succeeded();
        assert_has(&cmtp(&[&call[..], &["-H", "x-fail: 409"]].concat()).err(), &["409 Conflict"]);
    }
    let audit =
        cmtp(&["audit", "verify", "--policies", "journal", scene.node.data().to_str().unwrap()]);
    assert_has(&audit.succeeded().out(), &["sound"]);
}

#[test]
fn a_browser_must_not_guess_the_type_of_a_reply() {
    // [DOR-47]
    let (_server, shop) = start("");
    for (path, options) in [("/untyped", &["nosniff"][..]), ("/typed", &[])] {
        let (response, _) = shop.passes(&shop.post(path, "<script>"), 200);
        assert_eq!(response.values("x-content-type-options"), options, "{path}");
        let proof = shop.public.proof(response.header("cmtp-proof"));
        let mut fields =
            proof.message.links.iter().filter_map(|it| it.layer()).flat_map(|it| it.fields());
        assert!(!fields.any(|it| it.name.is("x-content-type-options")), "{path}");
    }
}
