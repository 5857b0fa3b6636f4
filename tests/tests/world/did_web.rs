//! `--pin did:web:…` and `cmtpd did --web`, against an HTTPS server on loopback.

use std::fs;

use cmtp_tests::website::Website;
use cmtp_tests::{Home, Node, OutputExt};
use serde_json::{Value, json};

#[test]
fn key_is_fetched_once_and_a_later_change_is_an_error() {
    let (first, second, site, home) =
        (Node::start(""), Node::start(""), Website::start(), Home::new());
    let did = site.did();
    let call = |node: &Node, file: &str, code| {
        let token = node.grant(&home.did, &["--read", "0xS:echo"]);
        let url = node.url("0xS:echo");
        site.cmtp(&home, &format!("call {url} --token {token} --pin {did} --save {file}"), code)
    };
    site.serve("200 OK", &site.document(&first, ""));
    assert!(call(&first, "first.cmtp", 0).contains(&format!("pinned {did} as {}", first.did)));

    site.serve("200 OK", &site.document(&second, ""));
    let error = call(&second, "second.cmtp", 3);
    assert!(error.contains(&first.did) && error.contains(&second.did), "{error}");
    let pin = home.file(&format!("known_domains/{did}"));
    let names_the_pin = |error: String| {
        let (domain, file) = (format!("{did} is pinned as"), format!("remove {}", pin.display()));
        assert!(error.contains(&domain) && error.contains(&file), "{error}");
    };
    names_the_pin(error);
    let respelled = did.replace("localhost%3A", "LocalHost%3a");
    for command in ["verify", "inspect", "audit replay", "disclose -o part.cmtp"] {
        site.cmtp(&home, &format!("{command} first.cmtp --pin {respelled}"), 0);
    }
    assert_eq!(site.requests(), ["GET /.well-known/did.json HTTP/1.1"]);

    // A damaged pin is not fetched again.
    fs::write(&pin, "").unwrap();
    assert!(call(&second, "second.cmtp", 3).contains("correct the file, or remove it"));
    fs::remove_file(&pin).unwrap();
    call(&second, "second.cmtp", 0);
    names_the_pin(site.cmtp(&home, &format!("verify first.cmtp --pin {did}"), 4));

    site.serve("200 OK", &site.document(&first, "/nodes/eu"));
    site.cmtp(&home, &format!("verify first.cmtp --pin {did}:nodes:eu"), 0);
    assert_eq!(site.requests().last().unwrap(), "GET /nodes/eu/did.json HTTP/1.1");
}

#[test]
fn bad_domain_or_document_pins_nothing() {
    let (node, site, home) = (Node::start(""), Website::start(), Home::empty());
    let (did, good) = (site.did(), site.document(&node, ""));
    let with_methods = |methods: Value| json!({ "id": did, "verificationMethod": methods });
    let method = json!({ "id": "#cmtp-node", "publicKeyMultibase": "z6Mk" });
    let redirect = format!("302 Found\r\nlocation: https://localhost:{}/moved", site.port);
    for (status, body, cause) in [
        ("404 Not Found", good.clone(), "responded with 404"),
        (redirect.as_str(), good.clone(), "redirect"),
        ("200 OK", "<html>".to_owned(), "not JSON"),
        ("200 OK", good.clone() + &" ".repeat(70_000), "can't fetch"),
        ("200 OK", site.document(&node, "/other"), "it is the document of"),
        ("200 OK", with_methods(json!([])).to_string(), "but has 0"),
        ("200 OK", with_methods(json!([method, method])).to_string(), "but has 2"),
        ("200 OK", with_methods(json!([method])).to_string(), "publicKeyMultibase"),
    ] {
        site.serve(status, &body);
        let error = site.cmtp(&home, &format!("verify a.cmtp --pin {did}"), 3);
        assert!(error.contains(cause), "{cause:?} is not in {error}");
    }
    site.serve("200 OK", &good);
    let untrusted = home.cmtp(["verify", "a.cmtp", "--pin", &did]).exited(3).err();
    assert!(untrusted.contains("set SSL_CERT_FILE"), "{untrusted}");

    let port = site.port;
    let error = site.cmtp(&home, &format!("verify a.cmtp --pin localhost:{port}"), 2);
    assert!(error.contains(&format!("pass {did}")), "{error}");
    for id in [format!("127.0.0.1%3A{port}"), format!("localhost%3A{port}:.."), String::new()] {
        let error = site.cmtp(&home, &format!("verify a.cmtp --pin did:web:{id}"), 2);
        assert!(error.contains("expected a domain name"), "{error}");
    }
    for domain in ["127.0.0.1", "localhost/..", "localhost:https", "http://localhost"] {
        assert!(
            node.cmtpd(&["did", "--web", domain])
                .exited(2)
                .err()
                .contains("expected a domain name")
        );
    }
    assert!(!home.file("known_domains").exists());
    assert!(site.requests().iter().all(|it| it.contains("/.well-known/did.json")));
}
