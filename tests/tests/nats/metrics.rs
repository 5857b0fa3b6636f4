//! The metrics of each API on NATS.

use async_nats::HeaderMap;
use cmtp_tests::NatsServer;

use super::scene::listen;
use super::site::Site;

const ROUTES: &str = r#"
    [[route]]
    api = "shop"
    paths = { "/orders" = "nats:orders", "/catalog" = "nats:catalog" }
    [[route]]
    api = "billing"
    to = "nats:billing"
"#;

#[tokio::test(flavor = "multi_thread")]
async fn each_prefix_counts_its_calls_in_a_fixed_set_of_series() {
    let server = NatsServer::start();
    let client = async_nats::connect(&server.url).await.unwrap();
    // The body is the code of the micro error, if there is one.
    listen(&client, "*.served.*", async |client, request| {
        let mut headers = HeaderMap::new();
        if !request.payload.is_empty() {
            headers.insert("Nats-Service-Error-Code", str::from_utf8(&request.payload).unwrap());
        }
        client.publish_with_headers(request.reply.unwrap(), headers, "x".into()).await.unwrap();
    })
    .await;
    let site = Site::new(&server.url, ROUTES).await;
    let series = || {
        let page = site.page("/metrics");
        Vec::from_iter(
            page.lines().filter(|it| it.starts_with("cmtpd_upstream_")).map(str::to_owned),
        )
    };
    let before = series().len();
    for (target, body) in [
        ("shop:orders:served:1", ""),
        ("shop:orders:served:2", ""),
        ("shop:orders:served:3", "409"),
        ("shop:catalog:absent", ""),
        ("shop:unrouted", ""),
        ("billing:served:4", "CARD_DECLINED"),
    ] {
        site.call(&format!("0xSW:{target}"), body).await;
    }
    let mut after = series();
    assert_eq!(after.len(), before);
    after.retain(|it| !it.ends_with(" 0") && (it.contains("_total{") || it.contains("_count{")));
    after.sort();
    let expected = [
        r#"requests_total{api="billing",upstream="nats:billing",status="5xx"} 1"#,
        r#"requests_total{api="shop",upstream="nats:catalog",status="failed"} 1"#,
        r#"requests_total{api="shop",upstream="nats:orders",status="2xx"} 2"#,
        r#"requests_total{api="shop",upstream="nats:orders",status="4xx"} 1"#,
        r#"response_seconds_count{api="billing",upstream="nats:billing"} 1"#,
        r#"response_seconds_count{api="shop",upstream="nats:orders"} 3"#,
    ];
    assert_eq!(after, expected.map(|it| format!("cmtpd_upstream_{it}")));
}
