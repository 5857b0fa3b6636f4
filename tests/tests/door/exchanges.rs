//! Exchanges with an HTTP service that a client requests with `Accept: application/cmtp`.

use std::fs;

use super::mock::Shop;
use super::scene::{Answer, uuid};

#[test]
fn the_exchange_arrives_whatever_the_status() {
    let shop = Shop::start("");
    for (method, status, headers, sent) in [
        ("DELETE", 204, "", 200),
        ("PUT", 205, "content-length: 0", 200),
        ("GET", 304, "etag: \"v1\"\ncontent-length: 10", 200),
        ("POST", 303, "location: /v1/orders/8\ncontent-length: 0", 200),
        ("POST", 201, "content-length: 0", 201),
        ("GET", 404, "content-length: 0", 404),
    ] {
        shop.service.respond_raw(status, headers, "");
        let (_, answer) = shop.exchange(method, "accept: application/cmtp");
        assert_eq!(answer.status, sent, "{}", answer.head);
        assert_eq!(answer.headers("cmtp-status"), [status.to_string()]);
        assert_eq!(answer.headers("content-type"), ["application/cmtp"]);
        assert_authentic(&shop, &answer);
    }
}

#[test]
fn requesting_the_exchange_does_not_change_what_the_service_gets() {
    // [HTP-5]
    let shop = Shop::start("");
    let with_key = format!("accept: text/csv\nidempotency-key: {}", uuid());
    for (headers, accepted, is_exchange) in [
        ("accept: text/csv", "text/csv", false),
        (&with_key, "text/csv", false),
        ("accept: application/cmtp, text/csv", "text/csv", true),
        ("accept: text/csv\naccept: Application/CMTP;q=0.1", "text/csv", true),
        ("accept: text/csv\naccept: text/html;q=0.5", "text/csv, text/html;q=0.5", false),
        ("accept: application/cmtp;q=0, text/csv", "text/csv", false),
        ("accept: text/csv, application/cmtp; Q=0.000", "text/csv", false),
    ] {
        let (received, answer) = shop.exchange("GET", headers);
        assert_eq!(received.headers("accept"), [accepted], "{headers}");
        assert_eq!(answer.header("cmtp-status"), is_exchange.then_some("200"), "{headers}");
        assert_eq!(answer.body == b"ok", !is_exchange, "{headers}");
    }
}

#[test]
fn listed_secret_headers_pass_but_are_not_in_the_exchange() {
    // [HTP-12] [HTP-13]
    let shop = Shop::start(r#"headers = ["authorization", "cookie", "set-cookie", "x-tenant"]"#);
    let usual = format!("accept: application/cmtp\nx-tenant: {TENANT}");
    let with_secrets = format!("{usual}\nauthorization: {BEARER}\ncookie: {COOKIE}");
    for (method, status, has_secrets) in
        [("GET", 200, true), ("POST", 200, true), ("POST", 403, true), ("POST", 200, false)]
    {
        shop.service.respond(status, &format!("set-cookie: {NEW_COOKIE}"), "ok");
        let (received, answer) =
            shop.exchange(method, if has_secrets { &with_secrets } else { &usual });
        assert_eq!(received.headers("authorization").pop(), has_secrets.then_some(BEARER));
        assert_eq!(received.headers("cookie").pop(), has_secrets.then_some(COOKIE));
        assert_eq!((answer.status, answer.headers("set-cookie")), (status, vec![NEW_COOKIE]));
        assert_authentic(&shop, &answer);
        let exchange = answer.text();
        assert!(exchange.contains(TENANT), "other headers are readable in the exchange");
        for secret in [BEARER, COOKIE, NEW_COOKIE] {
            assert!(!exchange.contains(secret), "{method} {status}: {secret}");
        }
    }
}

fn assert_authentic(shop: &Shop, answer: &Answer) {
    let file = shop.door.home.file("exchange.cmtp");
    fs::write(&file, &answer.body).unwrap();
    let path = file.to_str().unwrap();
    let output = shop.door.home.cmtp(["verify", path, "--pin", &shop.node.did, "--json"]);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert_eq!(report["verdict"], "authentic", "{}\n{output:?}", answer.head);
}

const TENANT: &str = "tenant-that-the-evidence-shows";
const BEARER: &str = "Bearer credential-that-is-never-stored";
const COOKIE: &str = "id=request-cookie-that-is-never-stored";
const NEW_COOKIE: &str = "id=response-cookie-that-is-never-stored";
