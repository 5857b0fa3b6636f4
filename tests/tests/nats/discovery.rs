//! The endpoints of micro services in the list of targets.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_nats::{Client, ConnectOptions};
use cmtp_client::{Connection, Request};
use cmtp_codec::Fqmn;
use cmtp_spec::{Status, binding, limits};
use cmtp_tests::load::Caller;
use cmtp_tests::{NatsServer, round_trip, until};
use futures::StreamExt;
use serde_json::{Value, json};

use super::raw::Raw;
use super::scene::{Scene, listen};
use super::site::Site;

const SHOP: &str = "[[route]]\napi = \"shop\"\nto = \"nats:shop\"\n";
const ROUTES: &str = r#"
    [[route]]
    target = "0xSW:shop:shadowed"
    to = "nats:elsewhere"
    [[route]]
    target = "0xSW:private"
    to = "nats:shop.private"
    [[route]]
    api = "shop"
    to = "nats:shop"
    about = "the operator's"
    paths = { "/orders" = "nats:acme.orders" }
    reads = ["/orders/get/*", "/list"]
"#;

/// Replies to `$SRV.INFO` with `info`. Returns the number of requests.
async fn announce(client: &Client, info: String) -> Arc<AtomicUsize> {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    listen(client, "$SRV.INFO", move |client, request| {
        counted.fetch_add(1, Ordering::Relaxed);
        let info = info.clone();
        async move { client.publish(request.reply.unwrap(), info.into()).await.unwrap() }
    })
    .await;
    requests
}

fn info(description: &str, subjects: impl IntoIterator<Item = impl ToString>) -> Value {
    let endpoint = |subject: String| json!({ "name": "x", "subject": subject, "metadata": null });
    let endpoints = Vec::from_iter(subjects.into_iter().map(|it| endpoint(it.to_string())));
    json!({ "name": "shop", "description": description, "endpoints": endpoints })
}

/// Returns each listed target with its description.
async fn list(connection: &Connection) -> Vec<(String, String)> {
    let body = connection.targets().await.unwrap().body().unwrap();
    let list: Value = serde_json::from_slice(&body).unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let targets = list["targets"].as_array().unwrap().iter();
    targets.map(|it| (text(&it["target"]), text(&it["about"]))).collect()
}

async fn described_as(connection: &Connection, about: &str) -> Vec<String> {
    list(connection).await.into_iter().filter(|it| it.1 == about).map(|it| it.0).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_has_the_endpoints_that_the_caller_may_call() {
    // [NAT-75]
    let too_long = format!("shop.{}", "x".repeat(600));
    let table = [
        ("acme.orders", Some("0xSW:shop:orders")),
        ("acme.orders.create", Some("0xSW:shop:orders:create")),
        ("acme.orders.get.*", Some("0xS:shop:orders:get:*")),
        ("shop.files.>", Some("0xSW:shop:files:**")),
        ("shop.list", Some("0xS:shop:list")),
        // Outside the prefixes.
        ("shopping.list", None),
        ("acme.>", None),
        ("*.list", None),
        // Another prefix or route takes the subject, the path or the target.
        ("shop.private", None),
        ("shop.orders.cancel", None),
        ("shop.shadowed", None),
        // Forbidden, in any case.
        ("shop.admin.reset", None),
        ("shop.Admin.reset", None),
        // The route's own lines.
        ("shop", None),
        ("shop.>", None),
        // No path has these.
        ("shop.a:b", None),
        ("shop.a/b", None),
        ("shop..a", None),
        ("shop.a.", None),
        ("shop.>.a", None),
        ("shop.**", None),
        ("shop.\u{1b}[2J", None),
        (too_long.as_str(), None),
    ];
    let scene = Scene::new("", ROUTES).await;
    let forbid = r#"forbid (principal, action, resource in Fqmn::"0xS:shop:admin");"#;
    fs::write(scene.node.data().join("policies/admin.cedar"), forbid).unwrap();
    scene.node.reload();
    let client = scene.client().await;
    let mut service = info("of the service", table.map(|it| it.0));
    let hostile = format!("a\n\u{1b}[2J\u{202e}{}", "é".repeat(500));
    let own = json!({ "subject": "shop.own", "metadata": { "description": hostile } });
    service["endpoints"].as_array_mut().unwrap().push(own);
    let requests = announce(&client, service.to_string()).await;
    for other in [service.to_string(), "not JSON".to_owned(), r#"{"endpoints":7}"#.to_owned()] {
        announce(&client, other).await;
    }

    let of_gateway = Fqmn::parse(binding::SESSION_TARGETS).unwrap().with_words(["http"]).unwrap();
    assert!(scene.connection.call(Request::new(of_gateway)).await.unwrap().is_success());
    assert_eq!(requests.load(Ordering::Relaxed), 0);

    let expected = Vec::from_iter(table.iter().filter_map(|it| it.1));
    let mut all = Vec::new();
    until("the endpoints are listed", async || {
        all = list(&scene.connection).await;
        all.iter().any(|it| it.1 == "of the service")
    })
    .await;
    let listed = all.iter().filter(|it| it.1 == "of the service").map(|it| it.0.as_str());
    assert_eq!(Vec::from_iter(listed), expected);
    let about = |target: &str| all.iter().find(|it| it.0 == target).unwrap().1.clone();
    assert_eq!(about("0xSW:shop:**"), "the operator's");
    let own = about("0xSW:shop:own");
    assert!(own.starts_with(r"a\n\u{1b}[2J\u{202e}é") && own.len() <= 200, "{own}");

    let narrow = Caller::allowed(&scene.node, &["--write", "0xS:shop:orders:create"]);
    let narrow = narrow.connect().await;
    until("the scope has one endpoint", async || {
        described_as(&narrow, "of the service").await == ["0xSW:shop:orders:create"]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_root_of_an_api_is_listed_only_if_a_prefix_serves_it() {
    let routes = format!("{SHOP}[[route]]\napi = 'mall'\npaths = {{ '/a' = 'nats:a' }}\n");
    let scene = Scene::new("", &routes).await;
    let all = list(&scene.connection).await;
    for (target, is_listed) in
        [("0xSW:shop", true), ("0xSW:mall:**", true), ("0xSW:mall", false), ("0xS:mall", false)]
    {
        assert_eq!(all.iter().any(|it| it.0 == target), is_listed, "{target}: {all:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_endpoints_displaces_no_target() {
    // [NAT-75]
    let scene = Scene::new("", SHOP).await;
    let subjects = (0..3000).map(|number| format!("shop.n{number}"));
    announce(&scene.client().await, info("flood", subjects).to_string()).await;
    let mut all = Vec::new();
    until("the list is full", async || {
        all = list(&scene.connection).await;
        all.len() as u64 >= limits::TARGETS_LISTED_MAX
    })
    .await;
    assert_eq!(all.len() as u64, limits::TARGETS_LISTED_MAX);
    assert!(["0xS:echo", "0xSW:shop:**"].iter().all(|target| all.iter().any(|it| it.0 == *target)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_or_a_malformed_reply_disturbs_no_call() {
    // [NAT-75]
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("nats.conf");
    let config = "no_auth_user: service\nauthorization { users = [\n\
        { user: service, password: pw }\n\
        { user: open, password: pw }\n\
        { user: denied, password: pw, permissions: { publish: [\"shop.>\"] } }\n] }\n";
    fs::write(&file, config).unwrap();
    let server = NatsServer::start_with(&["-c", file.to_str().unwrap()]);
    let _malformed = Raw::start(&server.url, "$SRV.INFO", &[b"no colon"]);
    let options = ConnectOptions::with_user_and_password("service".into(), "pw".into());
    let service = options.connect(&server.url).await.unwrap();
    let mut held = service.subscribe("shop.held").await.unwrap();
    round_trip(&service).await;

    for user in ["denied", "open"] {
        let site = Site::new(&server.url.replace("//", &format!("//{user}:pw@")), SHOP).await;
        let connection = site.caller.connect().await;
        let (answer, ()) = tokio::join!(site.call("0xSW:shop:held", "x"), async {
            let request = held.next().await.unwrap();
            for _ in 0..5 {
                assert!(list(&connection).await.iter().any(|it| it.0 == "0xSW:shop:**"));
            }
            service.publish(request.reply.unwrap(), "done".into()).await.unwrap();
        });
        assert_eq!(answer.status(), Status::OK, "{user}");
        if user == "denied" {
            until("the log names the cause", async || {
                list(&connection).await;
                site.log().contains("$SRV.INFO")
            })
            .await;
        }
        assert_eq!(site.log().matches("$SRV.INFO").count(), usize::from(user == "denied"));
        assert_eq!(site.page("/healthz"), "ok\n", "{user}");
        let metrics = site.page("/metrics");
        for name in ["losses", "forbidden_messages"] {
            assert!(metrics.contains(&format!("cmtpd_bus_{name}_total 0\n")), "{user}: {metrics}");
        }
    }
}
