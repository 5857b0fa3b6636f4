//! Several NATS services in one API, and the headers that only some of their requests have.

use cmtp_spec::Status;
use cmtp_tests::load::Caller;
use cmtp_tests::mesh::{FORWARDABLE, Mesh};
use cmtp_tests::witness::until;
use cmtp_tests::{NatsServer, OutputExt, assert_has, round_trip};
use futures::StreamExt;

use super::service::{FAIL, Service};
use super::{PASSWORD, Shop};
use crate::api::https::{add_key, with};
use crate::api::message::Message;
use crate::api::scene::request;

const PATHS: &str = "paths = { '/orders' = 'nats:acme.orders', '/orders/old' = 'nats:acme.archive', \
                     '/catalog/' = 'nats:acme.items', '/gone' = 'nats:gone' }\n";
const FURTHER: [&str; 5] = ["cmtp-for", "cmtp-groups", "cmtp-method", "cmtp-query", "cmtp-via"];

/// Starts the API `shop` with [`PATHS`] and further `keys`.
fn start(server: &NatsServer, to: Option<&str>, keys: &str) -> Shop {
    let mut service = Service::on_nats(server, "acme.>");
    to.unwrap_or_default().clone_into(&mut service.to);
    Shop::start(server, service, &format!("{PATHS}{keys}"))
}

fn further(request: &Message) -> Vec<String> {
    let lines = |name| request.values(name).into_iter().map(move |it| format!("{name}: {it}"));
    FURTHER.into_iter().flat_map(lines).collect()
}

#[test]
fn each_path_has_its_own_prefix() {
    // [NAT-42] [NAT-51] [WHD-1]
    let server = NatsServer::start();
    let keys = "withhold-request = ['/catalog/login']\n\
                [[route]]\napi = 'all'\nto = 'nats:acme'\n\
                [[route]]\ntarget = '0xSW:refund'\nto = 'nats:acme.items.refund'";
    for to in [None, Some("nats:acme.shop")] {
        let shop = start(&server, to, keys);
        for (path, subject) in [
            ("/orders", "acme.orders"),
            ("/orders/create", "acme.orders.create"),
            ("/orders/older", "acme.orders.older"),
            ("/orders/old/7", "acme.archive.7"),
            ("/catalog/list/All", "acme.items.list.All"),
            ("/", "acme.shop"),
            ("/ordersx/create", "acme.shop.ordersx.create"),
            ("/Orders/create", "acme.shop.Orders.create"),
        ] {
            let target = format!("0xSW:shop{}", path.trim_end_matches('/').replace('/', ":"));
            if to.is_none() && subject.starts_with("acme.shop") {
                assert_has(&shop.call(&target, &["-d", "x"]).err(), &["404", "no service"]);
                shop.rejects(&shop.post(path, ""), 404);
                continue;
            }
            assert_eq!(shop.passes(&shop.post(path, ""), 200).1.line, subject);
            shop.call(&target, &["-d", "x"]).succeeded();
            assert_eq!(shop.service.take_one().line, subject);
        }
        for target in ["all:orders:create", "all:archive", "all:items:a", "shop:catalog:refund"] {
            let error = shop.call(&format!("0xSW:{target}"), &["-d", "x"]).err();
            assert_has(&error, &["404", "belongs to another route"]);
        }
        for path in ["/catalog/login", "/catalog/acme/items/login", "/acme/items/login"] {
            let call = shop.post(&format!("{path}?q={PASSWORD}"), PASSWORD).header(FAIL, "401");
            shop.public.proof(shop.public.send(&call).header("cmtp-proof"));
            assert!(!shop.stores(PASSWORD), "{path}");
        }
        assert_eq!(shop.public.audited()["verdict"], "sound");
    }
}

#[test]
fn a_working_service_hides_no_missing_one() {
    let server = NatsServer::start();
    let shop = start(&server, None, "");
    let node = &shop.public.scene.node;
    let call = || shop.public.send(&shop.post("/gone/a", "")).status();
    let service = Service::on_nats(&server, "gone.>");
    assert_eq!(call(), 200);
    drop(service);
    until("the service is gone", || (call() == 503).then_some(()));
    shop.assert_nothing_sent();
    node.reload();
    let status = node.cmtpd(&["status"]).out();
    assert_has(&status, &["no upstream of the API shop responds at /gone"]);
    assert!(!status.contains("at /orders"), "{status}");
}

#[test]
fn a_request_has_only_the_further_headers_that_the_node_sets() {
    // [NAT-31] [NAT-50] [NAT-52] [NAT-53]
    let server = NatsServer::start();
    let forged = FURTHER.map(|name| (name, "forged"));
    let options = FURTHER.map(|name| format!("--header={name}: forged"));
    let options = options.each_ref().map(String::as_str);

    let shop = start(&server, None, "");
    for (query, expected) in [("", &[][..]), ("?", &[]), ("?a=b%20c&d", &["cmtp-query: a=b%20c&d"])]
    {
        let call = shop.post(&format!("/orders/create{query}"), "").headers(&forged);
        assert_eq!(further(&shop.passes(&call, 200).1), expected);
    }
    shop.call("0xSW:shop:orders:create?a=b", &[&options[..], &["-d", "x"]].concat()).succeeded();
    assert_eq!(further(&shop.service.take_one()), ["cmtp-query: a=b"]);
    shop.rejects(&shop.public.call("DELETE /orders/create"), 405);
    drop(shop);

    let keys =
        "reads = ['/catalog/*']\nmethods = ['GET', 'POST', 'delete']\nheaders = ['cmtp-groups']";
    let shop = start(&server, None, keys);
    let scene = &shop.public.scene;
    let key = add_key(&scene.node, &["bob", "--group", "shop", "--group", "gold"]);
    let groups = r#"cmtp-groups: ["api_key/gold","api_key/shop"]"#;
    for (method, path, action) in [
        ("GET", "/catalog/list", "read"),
        ("POST", "/catalog/list", "read"),
        ("DELETE", "/catalog/list", "write"),
        ("POST", "/orders/7", "write"),
    ] {
        let call = with(&key, &format!("{method} {path}?a")).headers(&forged);
        let (response, arrived) = shop.passes(&call, 200);
        assert_eq!(further(&arrived), [groups, &format!("cmtp-method: {method}"), "cmtp-query: a"]);
        assert_eq!(arrived.header("cmtp-action"), action);
        // The service has copied the request's headers.
        assert!(further(&response).is_empty(), "{response}");
    }
    // [HTP-18] Only a path under `reads` takes a GET.
    for (line, has_get) in
        [("PUT /orders/7", false), ("HEAD /catalog/list", true), ("GET /orders/7", false)]
    {
        let response = shop.rejects(&with(&key, line), 405);
        let allow = response.header("allow");
        assert!(allow.contains("DELETE") && allow.contains("GET") == has_get, "{line}: {allow}");
    }
    // The command rejects these calls itself.
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let caller = Caller::new(&scene.node);
        let connection = caller.connect().await;
        for (target, method) in [("0xS:shop:catalog:list", "DELETE"), ("0xSW:shop:orders:7", "GET")]
        {
            let call = connection.prepare(request(target, &[("http-method", method)])).unwrap();
            let response = connection.send(&call).await.unwrap();
            assert_eq!(response.status(), Status::WRITE_FORM_REQUIRED, "{method}");
        }
    });
    let delete = |expected: &str| {
        shop.call("0xSW:shop:orders:7", &[&options[..], &["-X", "DELETE"]].concat()).succeeded();
        assert_eq!(further(&shop.service.take_one()), [expected, "cmtp-method: DELETE"]);
    };
    delete("cmtp-groups: []");
    scene.node.cmtpd(&["member", "add", "ada", &scene.home.did, "--group", "staff"]).succeeded();
    delete(r#"cmtp-groups: ["staff"]"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_caller_has_no_groups() {
    // [NAT-53]
    let server = NatsServer::start();
    let client = async_nats::connect(&server.url).await.unwrap();
    let mut requests = client.subscribe("hello").await.unwrap();
    round_trip(&client).await;
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            let groups = request.headers.unwrap().get("cmtp-groups").unwrap().to_string();
            client.publish(request.reply.unwrap(), groups.into()).await.unwrap();
        }
    });
    let route = "[[route]]\ntarget = '0xS:hello'\nto = 'nats:hello'\nheaders = ['cmtp-groups']\npeers = true";
    let mesh = Mesh::with_bank(&format!("bus = '{}'\n{route}", server.url)).await;
    mesh.shop
        .cmtpd(&["member", "add", "ada", &mesh.identity.did().to_string(), "--group", "staff"])
        .succeeded();
    mesh.list_bank("callers = ['staff']\nvouch = ['staff']");
    let only_staff = r#"permit (principal in Group::"staff", action, resource);"#;
    mesh.grant_shop(&format!("read = {FORWARDABLE}"), only_staff);
    mesh.shop.reload();
    mesh.bank.reload();
    mesh.until_status("0xS:hello", Status::OK).await;
    assert_eq!(mesh.send(mesh.request("0xS:hello")).await.body().unwrap(), "[]");
}
