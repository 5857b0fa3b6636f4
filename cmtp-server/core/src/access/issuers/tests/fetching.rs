//! Key sets fetched from a URL: rotation, failures and malicious servers.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde_json::json;

use super::forge::{Forge, Secret, jwk_of};
use super::verify;
use crate::access::issuers::source::{FetchSchedule, FetchState, Source, load};
use crate::access::issuers::{
    Issuer, IssuerError, Issuers, KeySetError, fetch_count, wait_for_fetches_since,
};
use crate::config::{Config, KeySource};

/// A response of the mock server.
#[derive(Clone)]
enum MockResponse {
    /// 200 with this body.
    Keys(String),
    /// 200 with this `cache-control` and an empty key set.
    Cached(&'static str),
    Status(u16, &'static str),
    /// A body that never ends.
    Endless,
    /// A body that is sent one byte at a time.
    Drip,
    /// A closed connection without a response.
    Nothing,
}

/// An HTTP server whose response can be changed while it runs.
struct Server {
    url: String,
    response: Arc<Mutex<MockResponse>>,
    /// The head of each request received.
    requests: Receiver<String>,
}

impl Server {
    fn new(response: MockResponse) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/keys", listener.local_addr().unwrap());
        let (response, (sender, requests)) = (Arc::new(Mutex::new(response)), mpsc::channel());
        let responses = Arc::clone(&response);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (mut stream, responses, sender) =
                    (stream.unwrap(), Arc::clone(&responses), sender.clone());
                thread::spawn(move || {
                    while let Some(head) = read_head(&mut stream) {
                        let response = responses.lock().unwrap().clone();
                        let _test_is_over = sender.send(head);
                        if respond(&mut stream, response).is_none() {
                            return;
                        }
                    }
                });
            }
        });
        Self { url, response, requests }
    }

    fn source(&self) -> KeySource {
        self.url.parse().unwrap()
    }

    /// Waits for a request, which implies that the previous response has been processed.
    fn wait_for_request(&self) {
        self.requests.recv_timeout(TIMEOUT).unwrap_or_else(|_| panic!("no request arrived"));
    }

    /// Changes the response and waits until the client has processed it.
    fn change(&self, response: MockResponse) {
        *self.response.lock().unwrap() = response;
        while self.requests.try_recv().is_ok() {}
        // The first request may still get the old response, and the second gets the new one. The
        // third starts once that has been processed.
        (0..3).for_each(|_| self.wait_for_request());
    }
}

fn read_head(stream: &mut TcpStream) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).ok()?;
        head.push(byte[0]);
    }
    String::from_utf8(head).ok()
}

fn respond(stream: &mut TcpStream, response: MockResponse) -> Option<()> {
    match response {
        MockResponse::Keys(body) => {
            let length = body.len();
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{body}").ok()
        }
        MockResponse::Cached(control) => {
            let head = format!("HTTP/1.1 200 OK\r\ncache-control: {control}\r\ncontent-length: 11");
            write!(stream, "{head}\r\n\r\n{{\"keys\":[]}}").ok()
        }
        MockResponse::Status(status, more) => {
            write!(stream, "HTTP/1.1 {status} x\r\ncontent-length: 0\r\n{more}\r\n").ok()
        }
        MockResponse::Endless => {
            stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n").ok()?;
            loop {
                stream.write_all(&[b' '; 65_536]).ok()?;
            }
        }
        MockResponse::Drip => {
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9999\r\n\r\n").ok()?;
            loop {
                stream.write_all(b" ").ok()?;
                thread::sleep(Duration::from_millis(20));
            }
        }
        MockResponse::Nothing => None,
    }
}

fn set(seed: u8, kid: &str) -> MockResponse {
    MockResponse::Keys(json!({ "keys": [jwk_of(&Secret::ed25519(seed), kid)] }).to_string())
}

fn issuers(server: &Server, schedule: FetchSchedule) -> Issuers {
    let text = format!(
        "[[issuer]]\nname = \"corp\"\niss = \"https://login.example\"\naudience = \"cmtp-node-1\"\nalgorithms = [\"EdDSA\"]\n\
         jwks = {:?}\n",
        server.url
    );
    let settings = Config::from_toml(&text).unwrap().issuers.remove(0);
    let source = Arc::new(Source::open("corp", &settings.jwks, schedule).unwrap());
    Issuers {
        oidc: vec![Issuer { options: Default::default(), settings, source, device: None }],
        irma: Vec::new(),
    }
}

fn check(issuers: &Issuers, seed: u8, kid: &str) -> Result<(), IssuerError> {
    let forge = Forge::new(Secret::ed25519(seed)).header("alg", "EdDSA").header("kid", kid);
    verify(issuers, &forge.token()).map(|_subject| ())
}

fn state(issuers: &Issuers) -> &Arc<FetchState> {
    let Source::Url { state, .. } = &*issuers.oidc[0].source else { panic!("a URL") };
    state
}

#[test]
fn follows_key_rotation_and_retains_keys_on_error() {
    // [ISS-8] [ISS-9]
    let server = Server::new(MockResponse::Status(503, ""));
    let issuers = issuers(&server, QUICK);
    (0..2).for_each(|_| server.wait_for_request());
    assert_eq!(check(&issuers, 1, "a"), Err(IssuerError::NoKeys));
    server.change(set(1, "a"));
    assert_eq!(
        (check(&issuers, 1, "a"), check(&issuers, 2, "b")),
        (Ok(()), Err(IssuerError::UnknownKey))
    );
    server.change(set(2, "b"));
    assert_eq!(
        (check(&issuers, 1, "a"), check(&issuers, 2, "b")),
        (Err(IssuerError::UnknownKey), Ok(()))
    );
    let elsewhere = Server::new(set(1, "a"));
    let location: &'static str = format!("location: {}\r\n", elsewhere.url).leak();
    let many = vec![jwk_of(&Secret::ed25519(1), "a"); 65];
    for (what, response) in [
        ("an error", MockResponse::Status(500, "")),
        ("not found", MockResponse::Status(404, "")),
        ("a redirect", MockResponse::Status(302, location)),
        ("a permanent redirect", MockResponse::Status(308, location)),
        ("no response", MockResponse::Nothing),
        ("a page", MockResponse::Keys("<html>".to_owned())),
        ("too many", MockResponse::Keys(json!({ "keys": many }).to_string())),
        ("too long", MockResponse::Keys(" ".repeat(262_145))),
        ("endless", MockResponse::Endless),
        ("slow", MockResponse::Drip),
    ] {
        server.change(response);
        assert_eq!(
            (check(&issuers, 1, "a"), check(&issuers, 2, "b")),
            (Err(IssuerError::UnknownKey), Ok(())),
            "{what}"
        );
    }
    assert!(elsewhere.requests.try_recv().is_err(), "redirects are not followed");
    server.change(set(1, "a"));
    assert_eq!(
        (check(&issuers, 1, "a"), check(&issuers, 2, "b")),
        (Ok(()), Err(IssuerError::UnknownKey))
    );
    // All keys withdrawn.
    server.change(MockResponse::Keys(r#"{"keys":[]}"#.to_owned()));
    assert_eq!(check(&issuers, 1, "a"), Err(IssuerError::UnknownKey));
}

#[test]
fn drops_outdated_keys_until_a_fetch_succeeds() {
    // [ISS-32]
    for (age_max, after_failure) in [(LONG, Ok(())), (Duration::ZERO, Err(IssuerError::NoKeys))] {
        let server = Server::new(set(1, "a"));
        let issuers = issuers(&server, FetchSchedule { age_max, ..QUICK });
        (0..2).for_each(|_| server.wait_for_request());
        assert_eq!(check(&issuers, 1, "a"), Ok(()));
        server.change(MockResponse::Status(503, ""));
        assert_eq!(check(&issuers, 1, "a"), after_failure);
        server.change(set(1, "a"));
        assert_eq!(check(&issuers, 1, "a"), Ok(()));
    }
}

/// Verifies a token as a login does: if it fails and triggers a fetch, verifies it again.
fn log_in(issuers: &Issuers, seed: u8, kid: &str) -> Result<(), IssuerError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let fetches = fetch_count(issuers);
    match check(issuers, seed, kid) {
        Err(_) if runtime.block_on(wait_for_fetches_since(issuers, fetches)) => {
            check(issuers, seed, kid)
        }
        result => result,
    }
}

#[test]
fn accepts_the_first_token_signed_with_a_new_key() {
    // [ISS-16]
    let server = Server::new(set(1, "a"));
    let issuers = issuers(&server, SELDOM);
    // The first token arrives before the keys have been fetched.
    assert_eq!(log_in(&issuers, 1, "a"), Ok(()));
    for (what, seed, kid) in
        [("another name", 2, "b"), ("the same name", 3, "b"), ("the first again", 1, "a")]
    {
        *server.response.lock().unwrap() = set(seed, kid);
        assert_eq!(log_in(&issuers, seed, kid), Ok(()), "{what}");
    }
    // If the issuer has no matching key, the token is still rejected.
    assert_eq!(log_in(&issuers, 2, "b"), Err(IssuerError::UnknownKey));
}

#[test]
fn rate_limits_fetches_for_unknown_keys() {
    // [ISS-16]
    let server = Server::new(set(1, "a"));
    let issuers = issuers(&server, SELDOM);
    assert_eq!(log_in(&issuers, 1, "a"), Ok(()));
    server.wait_for_request();
    for number in 0..100 {
        assert_eq!(log_in(&issuers, 2, &number.to_string()), Err(IssuerError::UnknownKey));
    }
    (0..5).for_each(|_| server.wait_for_request());
    assert!(server.requests.recv_timeout(QUIET_PERIOD).is_err(), "more than five fetches");
    // Other errors don't trigger a fetch.
    let issuers = self::issuers(&server, SELDOM);
    assert_eq!(log_in(&issuers, 1, "a"), Ok(()));
    // Drain one request, or two if the token arrived during the first fetch.
    while server.requests.recv_timeout(QUIET_PERIOD).is_ok() {}
    let forge = Forge::new(Secret::ed25519(1)).header("alg", "EdDSA").header("kid", "a");
    let late = forge.claim("exp", 5).token();
    assert_eq!(verify(&issuers, &late), Err(IssuerError::Expired));
    assert!(server.requests.recv_timeout(QUIET_PERIOD).is_err());
}

#[test]
fn fetches_again_after_a_shorter_max_age() {
    // [ISS-28]
    for (control, schedule, is_fetched) in [
        ("public, Max-Age=0", FetchSchedule { interval: LONG, ..QUICK }, true),
        ("no-cache", FetchSchedule { interval: LONG, ..QUICK }, true),
        ("max-age=600", FetchSchedule { interval: LONG, ..QUICK }, false),
        ("max-age=600", QUICK, true),
        ("max-age=0", SELDOM, false),
    ] {
        let server = Server::new(MockResponse::Cached(control));
        let _issuers = issuers(&server, FetchSchedule { timeout: TIMEOUT, ..schedule });
        server.wait_for_request();
        let wait = if is_fetched { TIMEOUT } else { QUIET_PERIOD };
        assert_eq!(server.requests.recv_timeout(wait).is_ok(), is_fetched, "{control}");
    }
}

#[test]
fn fetch_thread_exits_on_drop() {
    let server = Server::new(set(1, "a"));
    for min_interval in [LONG, Duration::ZERO] {
        let issuers = issuers(&server, FetchSchedule { min_interval, ..SELDOM });
        server.wait_for_request();
        let state = Arc::downgrade(state(&issuers));
        let _woken = check(&issuers, 2, "b");
        drop(issuers);
        while state.upgrade().is_some() {
            thread::yield_now();
        }
    }
}

#[test]
fn load_errors_name_the_cause() {
    let message = |response| load(&Server::new(response).source()).unwrap_err().to_string();
    assert!(message(MockResponse::Status(404, "")).contains("openid-configuration"));
    assert!(message(MockResponse::Status(301, "")).contains("redirects are not followed"));
    assert!(message(MockResponse::Endless).contains("longer than 262144 bytes"));
    assert!(message(MockResponse::Keys("[]".to_owned())).contains("expected a JWK Set"));
    let gone = load(&"http://127.0.0.1:1/".parse().unwrap()).unwrap_err();
    assert!(matches!(gone, KeySetError::Http(_)), "{gone}");
    let plain = Server::new(set(1, "a"));
    assert_eq!(load(&plain.source()).unwrap().len(), 1);
}

/// Fetches continuously.
const QUICK: FetchSchedule = FetchSchedule {
    interval: Duration::from_millis(5),
    min_interval: Duration::from_millis(5),
    timeout: Duration::from_secs(2),
    age_max: LONG,
};
/// Fetches only at startup and for the first burst of unknown keys.
const SELDOM: FetchSchedule =
    FetchSchedule { interval: LONG, min_interval: LONG, timeout: TIMEOUT, age_max: LONG };
const LONG: Duration = Duration::from_secs(3600);
/// A timeout far longer than any operation takes.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Time to wait for a request that must not happen.
const QUIET_PERIOD: Duration = Duration::from_millis(100);
