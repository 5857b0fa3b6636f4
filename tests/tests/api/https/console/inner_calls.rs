//! The tree of a call with inner calls.

use cmtp_tests::{NatsServer, OutputExt, round_trip};
use futures::StreamExt;
use serde_json::Value;
use tokio::task::block_in_place;

use super::super::{CONFIG, Public, add_key};
use super::{Console, HOST, column, proof_of};

const ROUTES: &str = "calls = ['stock', 'billing']\n\
                      [[route]]\napi = 'stock'\nto = 'nats:stock'\n\
                      [[route]]\napi = 'billing'\nto = 'nats:billing'\n[https]";

/// Serves all three APIs. `shop` calls each of the others.
async fn serve(url: &str) {
    let options = async_nats::ConnectOptions::new().request_timeout(None);
    let client = options.connect(url).await.unwrap();
    for api in ["shop", "stock", "billing"] {
        let mut requests = client.subscribe(format!("{api}.>")).await.unwrap();
        let client = client.clone();
        tokio::spawn(async move {
            while let Some(request) = requests.next().await {
                if let Some(via) = request.headers.as_ref().and_then(|it| it.get("cmtp-via")) {
                    for subject in ["stock.reserve", "billing.charge"] {
                        let subject = format!("{}{subject}", via.as_str());
                        client.request(subject, "inner".into()).await.unwrap();
                    }
                }
                client.publish(request.reply.unwrap(), "done".into()).await.unwrap();
            }
        });
    }
    round_trip(&client).await;
}

/// [INR-34] [INR-35] [INR-36]
#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_sees_only_the_inner_calls_that_they_may_list() {
    let server = NatsServer::start();
    serve(&server.url).await;
    block_in_place(|| {
        let config = CONFIG.replace("UPSTREAM", "nats:shop").replace("[https]", ROUTES);
        let config = format!("bus = '{}'\nconsole = '{HOST}'\n{config}", server.url);
        let public = Public::with_config(&config, None);
        let admin = add_key(&public.scene.node, &["admin", "--for", "console", "--group", "staff"]);
        let console = Console { public, admin };
        console.allow("console/shop", "api_key/staff");
        console.allow("console/shop/my", "api_key/shop");
        assert_eq!(console.send(&console.call("POST /create")).status(), 200);
        let order = console.calls("/shop/calls?").remove(0);
        let requests = |page: Value| {
            let calls = page["inner_calls"]["calls"].as_array().unwrap();
            column(&calls[1..], "request").join(", ")
        };
        let page = || console.json(&format!("{}&format=page", proof_of(&order)));

        assert_eq!(page()["inner_calls"]["summary"], "2 inner calls, not shown");
        console.allow("console/billing/calls", "api_key/staff");
        assert_eq!(requests(page()), ", POST billing/charge");
        console.allow("console/stock", "api_key/staff");
        assert_eq!(requests(page()), "POST stock/reserve, POST billing/charge");

        let own = format!("/shop/my/proofs/{}?format=page", order["name"].as_str().unwrap());
        let own = console.json_as(&console.key, &own);
        assert_eq!(own["inner_calls"]["summary"], "2 inner calls, not shown");
        assert!(!own.to_string().contains("stock"));
        assert_eq!(console.calls_as(&console.key, "/shop/my/calls?").len(), 1);
        assert_eq!(console.search(&["--user", "service/shop"]).len(), 2);
        for query in ["user=api_key/ada", "search=api_key/ada"] {
            assert!(console.calls(&format!("/stock/calls?{query}")).is_empty(), "{query}");
        }

        let erase = ["erase", "--user", "api_key/ada", "--for", "shop", "--forget", "--yes"];
        console.scene.node.cmtpd(&erase).succeeded();
        assert!(console.calls("/stock/calls?").is_empty());
        assert!(console.calls("/billing/calls?").is_empty());
    });
}
