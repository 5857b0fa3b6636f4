//! The settings of a route that change what the API or the journal gets.

use cmtp_spec::Status;
use cmtp_tests::load::Caller;

use super::client::Call;
use super::scene::{SHOP, Scene, request, response_body};

#[test]
fn a_write_gets_an_idempotency_key_only_if_the_route_asks_for_it() {
    // [HTP-6]
    for (keys, length) in [
        ("", None),
        ("idempotency-key = true", Some(36)),
        ("sign = true", None),
        ("sign = true\nidempotency-key = true", Some(36)),
    ] {
        let scene = Scene::new(&format!("{SHOP}{keys}"));
        let arrived = scene.passes(&scene.door(&[]), &Call::new("POST /refund"));
        assert_eq!(arrived.values("idempotency-key").first().map(|it| it.len()), length, "{keys}");
    }
}

#[test]
fn a_signature_of_the_client_passes_unless_the_route_signs() {
    // [HTP-41]
    let signed = [
        ("signature", "a=:YQ==:"),
        ("signature-input", "a=()"),
        ("content-digest", "sha-256=:Yg==:"),
    ];
    let call = Call::new("POST /hook").headers(&signed);
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let response = scene.exchange(&door, call.clone(), |held| held.respond(200, &signed, b"ok"));
    let arrived = scene.upstream.take_one();
    for (name, value) in signed {
        assert_eq!([arrived.header(name), response.header(name)], [value; 2]);
    }
    scene.verify([door.proof(response.id())]);

    let scene = Scene::new(&format!("{SHOP}sign = true"));
    let response = call.to(&scene.door(&[]));
    assert!(response.header("cmtp-dropped").contains("signature-input"));
    assert!(scene.upstream.take_one().header("signature").starts_with("cmtp="));
}

#[tokio::test]
async fn the_api_gets_the_address_of_the_connection_and_no_other() {
    // [HTP-39]
    let scene = Scene::new(&format!("{SHOP}client-address = true\nheaders = [\"x-real-ip\"]"));
    let forged =
        ["x-real-ip", "x_real_ip", "x-forwarded-for", "http-client"].map(|it| (it, "192.0.2.1"));
    let arrived = scene.passes(&scene.door(&[]), &Call::new("GET /").headers(&forged));
    assert_eq!([arrived.header("x-real-ip"), arrived.header("x-forwarded-for")], ["127.0.0.1"; 2]);
    assert!(arrived.values("x_real_ip").is_empty());
    let connection = Caller::new(&scene.node).connect().await;
    let answer = connection.call(request("0xS:shop", &[("http-client", "192.0.2.1")])).await;
    assert_eq!(answer.unwrap().status(), Status::BAD_REQUEST);
}

#[test]
fn a_base_path_is_added_to_requests_and_removed_from_links() {
    // [HTP-40]
    let scene = Scene::new(&SHOP.replace("UPSTREAM", "UPSTREAM/v1/"));
    let door = scene.door(&[]);
    let arrived = |call: Call| {
        assert_eq!(call.to(&door).status(), 200);
        scene.upstream.take_one()
    };
    assert_eq!(arrived(Call::new("GET /")).line, "GET /v1/ HTTP/1.1");
    assert_eq!(arrived(Call::new("GET /a%2Fb?c=/d")).line, "GET /v1/a%2Fb?c=/d HTTP/1.1");
    scene.rejects(&door, &Call::new("GET /%2e%2e/admin"), 400);
    for (sent, expected) in [
        ("/b", "/v1/b"),
        ("http://h:1/b?c", "http://h:1/v1/b?c"),
        ("http://h?/b", "http://h/v1?/b"),
    ] {
        assert_eq!(
            arrived(Call::new("MOVE /a").header("destination", sent)).header("destination"),
            expected
        );
    }
    for unclear in ["http:///admin/x", "http://h\\admin/x", "../admin/://h/x"] {
        scene.rejects(&door, &Call::new("MOVE /a").header("destination", unclear), 400);
    }
    for (location, expected) in [
        ("/v1/b".to_owned(), door.url("/b")),
        (scene.upstream.url() + "/v1/b", door.url("/b")),
        (door.url("/v1/b"), door.url("/b")),
        ("/v12".to_owned(), "/v12".to_owned()),
    ] {
        let redirect =
            |held: super::upstream::Held| held.respond(302, &[("location", &location)], b"");
        assert_eq!(
            scene.exchange(&door, Call::new("GET /a"), redirect).header("location"),
            expected
        );
    }
    scene.audit();
}

#[tokio::test]
async fn the_journal_has_only_hashes_of_large_downloads() {
    // [HTP-42]
    let scene = Scene::new(&format!("{SHOP}journal-body-max = 1000"));
    let door = scene.door(&[]);
    for (line, size, is_stored) in [
        ("GET /a", 1000, true),
        ("GET /b", 1001, false),
        ("GET /c", 2_000_000, false),
        ("POST /d", 5000, true),
    ] {
        let mark = format!("body of {line}");
        let body = " ".repeat(size - mark.len()) + &mark;
        let call = Call::new(line).body(format!("request of {line}"));
        let response = scene.exchange(&door, call, |held| held.respond(200, &[], body.as_bytes()));
        assert!(
            response.text() == body
                && response_body(&scene.proof(&door, response.id()).await) == body.as_bytes()
        );
        assert_eq!(scene.journal_has(&mark), is_stored, "{line}");
        assert!(scene.journal_has(&format!("request of {line}")));
    }
    scene.audit();
}
