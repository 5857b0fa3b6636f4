//! `--pin did:web:…` and `cmtpd did --web`, against an HTTPS server on loopback.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;

use cmtp_tests::{Home, Node, OutputExt};
use data_encoding::BASE64;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

#[test]
fn key_is_fetched_once_and_a_later_change_is_an_error() {
    let (first, second, site, home) =
        (Node::start(""), Node::start(""), Site::start(), Home::new());
    let did = site.did();
    let call = |node: &Node, file: &str, code| {
        let token = node.grant(&home.did, &["--scope", "0xS:echo"]);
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
    let (node, site, home) = (Node::start(""), Site::start(), Home::empty());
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

/// An HTTPS server for `localhost` that gives one response to every request.
struct Site {
    port: u16,
    /// The certificate, as PEM.
    authority: String,
    response: Arc<Mutex<String>>,
    /// The first line of each request.
    requests: Arc<Mutex<Vec<String>>>,
}

impl Site {
    fn start() -> Self {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key.into())
            .unwrap();
        let (listener, config) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(config));
        let body = BASE64.encode(made.cert.der());
        let site = Self {
            port: listener.local_addr().unwrap().port(),
            authority: format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n"),
            response: Arc::default(),
            requests: Arc::default(),
        };
        let (response, requests) = (Arc::clone(&site.response), Arc::clone(&site.requests));
        thread::spawn(move || {
            for stream in listener.incoming() {
                let session = ServerConnection::new(Arc::clone(&config)).unwrap();
                let mut stream = StreamOwned::new(session, stream.unwrap());
                // A client that does not trust the certificate sends no line.
                let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                requests.lock().unwrap().extend(head.into_iter().next());
                let response = response.lock().unwrap().clone();
                let _gone = stream.write_all(response.as_bytes()).and_then(|()| stream.flush());
            }
        });
        site
    }

    fn did(&self) -> String {
        format!("did:web:localhost%3A{}", self.port)
    }

    /// Returns the node's document for a path of this site.
    fn document(&self, node: &Node, path: &str) -> String {
        let output = node.cmtpd(&["did", "--web", &format!("localhost:{}{path}", self.port)]);
        output.succeeded().out()
    }

    fn serve(&self, status: &str, body: &str) {
        *self.response.lock().unwrap() =
            format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    /// Runs `cmtp` with trust in this site's certificate. Words are separated by spaces.
    #[track_caller]
    fn cmtp(&self, home: &Home, line: &str, code: i32) -> String {
        fs::write(home.file("ca.pem"), &self.authority).unwrap();
        let mut command = home.command();
        command.env("SSL_CERT_FILE", home.file("ca.pem")).current_dir(home.file(""));
        command.args(line.split(' ')).output().unwrap().exited(code).err()
    }
}
