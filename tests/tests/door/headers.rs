//! Headers between an HTTP client and the service of a target route.

use std::fs;

use aws_lc_rs::hmac;
use cmtp_tests::{NatsServer, Node, OutputExt, round_trip};
use data_encoding::BASE64;
use futures::StreamExt;

use super::mock::{Received, Shop, order_request};
use super::scene::{Door, header_values};

#[test]
fn default_and_listed_request_headers_reach_the_service() {
    // [HTP-5]
    let shop = Shop::start(r#"headers = ["x-amz-copy-source", "x-tag", "range"]"#);
    for (method, headers) in [
        ("PUT", "x-amz-copy-source: bucket/draft"),
        ("GET", "x-tag: one\nx-tag: two"),
        ("GET", "range: bytes=2-3\nif-range: \"v1\""),
        ("GET", "if-match: \"v1\""),
        ("GET", "accept-language: de, en;q=0.5"),
        ("GET", "last-event-id: 41"),
        ("GET", TRACE),
        ("POST", TRACE),
    ] {
        let (received, answer) = shop.exchange(method, headers);
        for name in names(headers) {
            assert_eq!(received.headers(name), header_values(headers, name), "{}", received.head);
        }
        assert_eq!((answer.status, answer.header("cmtp-dropped")), (200, None), "{headers}");
    }
}

#[test]
fn a_part_of_an_upload_keeps_its_content_headers() {
    // [HTP-5]
    let shop = Shop::start("");
    let headers = "content-range: bytes 5-9/10\ncontent-disposition: attachment\n\
                   content-md5: fXkwN6B2AYZXSwKC8vQ15w==";
    let head = order_request("PUT", &format!("{headers}\ncontent-length: 5"));
    assert_eq!(shop.door.ask(&head, b"world").status, 200);
    let mut call = shop.door.home.command();
    call.args(["call", &shop.node.url("0xSW:shop:orders:7"), "--token", &shop.door.token]);
    call.args(["-X", "PUT", "--data", "world"]).args(headers.lines().flat_map(|it| ["-H", it]));
    let output = call.output().unwrap();
    output.succeeded();
    for client in ["the door", "cmtp call"] {
        let received = shop.service.take().expect(client);
        assert_eq!(received.body, b"world", "{client}");
        for name in names(headers) {
            assert_eq!(received.headers(name), header_values(headers, name), "{client}");
        }
    }
}

#[test]
fn default_and_listed_response_headers_reach_the_client() {
    // [HTP-5]
    let shop = Shop::start(r#"headers = ["link", "set-cookie", "x-total-count"]"#);
    for (status, headers) in [
        (200, "link: <?page=2>; rel=next\nx-total-count: 25"),
        (200, "set-cookie: a=1\nset-cookie: b=2"),
        (200, "content-language: de\ncontent-language: en"),
        (200, "allow: get\ncache-control: max-age=60"),
        (200, TRACE),
        (202, "retry-after: 7"),
        (206, "content-range: bytes 2-3/10"),
    ] {
        shop.service.respond(status, &format!("{headers}\nx-unlisted: 1"), "23");
        for method in ["GET", "POST"] {
            let (_, answer) = shop.exchange(method, "");
            assert_eq!((answer.status, answer.text().as_str()), (status, "23"), "{headers}");
            for name in names(headers) {
                assert_eq!(answer.headers(name), header_values(headers, name), "{}", answer.head);
            }
            assert_eq!(answer.header("x-unlisted"), None);
        }
    }
    shop.service.respond_raw(200, "content-length: 12345678", "");
    let (_, answer) = shop.exchange("HEAD", "");
    assert_eq!((answer.status, answer.headers("content-length")), (200, vec!["12345678"]));
}

#[test]
fn dropped_headers_are_reported_in_each_response_and_logged_once() {
    // [HTP-5]
    let shop = Shop::start("");
    for method in ["GET", "PUT"] {
        let headers = "x-tenant: acme\nauthorization: Bearer abc\nuser-agent: test";
        let (received, answer) = shop.exchange(method, headers);
        assert!(names(headers).all(|name| received.headers(name).is_empty()), "{}", received.head);
        // Libraries add `user-agent` by themselves, so its loss is not worth a report.
        assert_eq!(answer.headers("cmtp-dropped"), ["x-tenant, authorization"]);
    }
    let log = shop.door.log();
    assert_eq!(log.matches("the header x-tenant was not forwarded").count(), 1, "{log}");
}

#[test]
fn a_configured_header_replaces_the_callers_before_the_node_signs() {
    // [HTP-7]
    let folder = tempfile::tempdir().unwrap();
    let (secret, accept) = (folder.path().join("secret"), folder.path().join("accept"));
    fs::write(&secret, SECRET).unwrap();
    fs::write(&accept, "application/vnd.shop+json").unwrap();
    let shop = Shop::start(&format!(
        "secret = {{ file = {secret:?} }}\nsend = {{ accept = {{ file = {accept:?} }} }}"
    ));
    let (received, _) = shop.exchange("GET", "accept: text/csv\naccept-language: de");
    assert_eq!(received.headers("accept"), ["application/vnd.shop+json"]);
    let base = signature_base(&received);
    assert!(base.contains("\"accept-language\": de\n"), "{base}");
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()), base.as_bytes());
    assert_eq!(received.headers("signature"), [format!("cmtp=:{}:", BASE64.encode(tag.as_ref()))]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listed_headers_pass_to_and_from_a_plain_nats_service() {
    // [NAT-3]
    let server = NatsServer::start();
    let client = async_nats::connect(&server.url).await.unwrap();
    let mut requests = client.subscribe("mirror").await.unwrap();
    round_trip(&client).await;
    // Returns the request's headers, and lists them in the body.
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            let (reply, headers) = (request.reply.unwrap(), request.headers.unwrap());
            let lines = headers.iter().map(|(name, values)| format!("{name}: {}\n", values[0]));
            let body = Vec::from_iter(lines).concat();
            client.publish_with_headers(reply, headers, body.into()).await.unwrap();
        }
    });
    let node = Node::start(&format!(
        "bus = \"nats={}\"\n[[route]]\ntarget = \"0xS:mirror\"\nto = \"nats:mirror\"\n\
         headers = [\"x-tenant\", \"x-api-key\"]",
        server.url
    ));
    let door = Door::open(&node, &[]);
    let head = "GET /0xS:mirror HTTP/1.1\nhost: d\nx-tenant: acme\nx-other: 1\nx-api-key: abc";
    let answer = door.ask(head, b"");
    let received = answer.text();
    assert_eq!(header_values(&received, "x-tenant"), ["acme"], "{received}");
    assert_eq!(answer.headers("x-tenant"), ["acme"]);
    assert_eq!(header_values(&received, "x-api-key"), ["abc"], "{received}");
    assert_eq!(answer.headers("x-api-key"), ["abc"]);
    assert_eq!(answer.headers("cmtp-dropped"), ["x-other"]);
    assert!(!received.contains("x-other"), "{received}");
}

fn names(headers: &str) -> impl Iterator<Item = &str> {
    headers.lines().map(|line| line.split_once(": ").unwrap().0)
}

/// Builds the signature base of a GET for `/v1/orders/7` (RFC 9421 section 2.5).
fn signature_base(received: &Received) -> String {
    let parameters = received.headers("signature-input")[0].strip_prefix("cmtp=").unwrap();
    let (covered, _) = parameters[1..].split_once(')').unwrap();
    let line = |component: &str| match component.trim_matches('"') {
        "@method" => format!("{component}: GET\n"),
        "@path" => format!("{component}: /v1/orders/7\n"),
        "@query" => format!("{component}: ?\n"),
        name => format!("{component}: {}\n", received.headers(name).join(", ")),
    };
    let lines: String = covered.split(' ').map(line).collect();
    format!("{lines}\"@signature-params\": {parameters}")
}

const TRACE: &str =
    "traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01\ntracestate: shop=1";
const SECRET: &str = "0123456789abcdef0123456789abcdef";
