//! Unmodified servers and clients work through a door as they do directly, and each call has a proof.
//!
//! A script in `parity/` starts its service, makes its calls both ways and compares the responses.
//! This module compares the proofs with the bytes that the client sent and received.

mod paths;
mod search;
mod shared_door;

use std::fs;
use std::path::PathBuf;

use cmtp_codec::http::header_name;
use cmtp_codec::{Body, Layer, Link, ProcessVerdict, PublicKey, Unverified, Verdict};
use cmtp_spec::{Step, binding};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::{Home, Node, parity_python, reserve_port, root, stdout_of, until};
use data_encoding::HEXLOWER;
use serde_json::Value;

#[tokio::test]
async fn every_endpoint_of_httpbin() {
    check_parity("httpbin_calls.py", 260).await;
}

#[tokio::test]
async fn fastapi_with_a_generated_client() {
    check_parity("fastapi_calls.py", 17).await;
}

#[tokio::test]
async fn django_with_sessions_and_csrf() {
    check_parity("django_calls.py", 18).await;
}

#[tokio::test]
async fn the_openai_package_with_streaming() {
    // [HTP-22]
    check_parity("openai_calls.py", 6).await;
}

/// Runs a script, which must make at least `calls_min` calls, and checks their proofs.
async fn check_parity(name: &str, calls_min: usize) {
    let port = reserve_port();
    let (node, home) = (Node::start(&api_route("app", port)), Home::new());
    let door = ApiDoor::start(&node, &home, "app", &[]);
    compare(name, calls_min, Parties { port, node: &node, door: &door, credential: None }).await;
}

/// The service's port, and the way to it.
struct Parties<'a> {
    port: u16,
    node: &'a Node,
    door: &'a ApiDoor,
    /// The API key or token for a shared door.
    credential: Option<&'a str>,
}

async fn compare(name: &str, calls_min: usize, parties: Parties<'_>) {
    // [HTP-8] [HTP-13] [HTP-20]
    let (Parties { port, node, door, credential }, home) = (parties, Home::empty());
    let report = home.file("calls.json");
    let ports = [port, door.port()].map(|port| port.to_string());
    let mut python = parity_python();
    python.envs(credential.map(|credential| ("DOOR_CREDENTIAL", credential)));
    stdout_of(python.arg(script(name)).args(ports).arg(&report));

    let calls: Vec<Value> = serde_json::from_slice(&fs::read(report).unwrap()).unwrap();
    let calls: Vec<_> = calls.iter().map(Call::from_json).collect();
    assert!(calls.len() >= calls_min, "only {} calls", calls.len());
    let node_key = node.did.parse().unwrap();
    for call in &calls {
        // The proof of a stream is complete only after the client has left.
        let proof = door.proof(&call.id);
        until(&format!("{} has a proof", call.line()), async || proof.exists()).await;
        call.check_proof(&fs::read(proof).unwrap(), &node_key, credential.is_some());
    }
    let credentials = calls.iter().flat_map(Call::credentials_only_in_headers).count();
    assert!(credentials > 0, "no call has a credential");
    println!("{} calls are equal and have proofs, without {credentials} credentials", calls.len());
}

/// A call through the door, as it was on the client's connection.
struct Call {
    id: String,
    method: String,
    /// The path and the query.
    target: String,
    request_body: Vec<u8>,
    status: u64,
    body: Vec<u8>,
    /// The secret parts of the request's and the response's headers.
    credentials: Vec<String>,
}

impl Call {
    fn from_json(call: &Value) -> Self {
        let text = |name: &str| call[name].as_str().unwrap().to_owned();
        let bytes = |name| HEXLOWER.decode(text(name).as_bytes()).unwrap();
        Self {
            id: text("id"),
            method: text("method"),
            target: text("target"),
            request_body: bytes("request_body"),
            status: call["status"].as_u64().unwrap(),
            body: bytes("body"),
            credentials: serde_json::from_value(call["credentials"].clone()).unwrap(),
        }
    }

    fn line(&self) -> String {
        format!("{} {}", self.method, self.target)
    }

    fn check_proof(&self, proof: &[u8], node: &PublicKey, is_shared: bool) {
        let line = self.line();
        let replay = Unverified::from_stored(proof.to_vec()).unwrap().verify(Some(node));
        let replay = replay.unwrap_or_else(|error| panic!("{line}: {error}"));
        assert_eq!(replay.verdict, Verdict::Authentic, "{line}");
        assert_eq!(replay.process, ProcessVerdict::Follows, "{line}");

        let origin = replay.message.origin().unwrap();
        let (path, query) = match self.target.split_once('?') {
            Some((path, query)) => (path, Some(query)),
            None => (&*self.target, None),
        };
        assert_eq!(origin.literal(binding::HTTP_METHOD), Some(&*self.method), "{line}");
        assert_eq!(origin.literal(binding::HTTP_PATH), Some(path), "{line}");
        assert_eq!(origin.literal(binding::HTTP_QUERY), query, "{line}");
        if is_shared && contains(&self.request_body, "&password=") {
            assert!(matches!(origin.body, Body::Withheld(_)), "{line}: the proof has a password");
        } else {
            assert!(body_of(origin) == self.request_body, "{line}: the request body differs");
        }

        let layers = || replay.message.links.iter().filter_map(Link::layer);
        let response = || layers().filter(|it| [Step::SERVE, Step::SEGMENT].contains(&it.step));
        assert_eq!(response().next().map(|it| it.status.0.into()), Some(self.status), "{line}");
        if is_shared && response().any(|it| matches!(it.body, Body::Withheld(_))) {
            // [DOR-48] Some responses repeat the request's credentials.
            let body = self.body.to_ascii_lowercase();
            let mut names = CREDENTIAL_HEADERS.iter().chain(&["password", "token"]);
            assert!(names.any(|it| contains(&body, it)), "{line}: the response is withheld");
        } else {
            let body: Vec<u8> = response().flat_map(body_of).copied().collect();
            assert!(body == self.body, "{line}: the response body differs");
        }

        for name in layers().flat_map(Layer::fields).filter_map(header_name) {
            assert!(!CREDENTIAL_HEADERS.contains(&name), "{line}: the proof has {name}");
        }
        for credential in self.credentials_only_in_headers() {
            assert!(!contains(proof, credential), "{line}: the proof has {credential}");
        }
    }

    /// Leaves out credentials that are also in the URL or a body, because those are stored.
    fn credentials_only_in_headers(&self) -> impl Iterator<Item = &String> {
        let stored = [self.target.as_bytes(), &self.request_body, &self.body];
        self.credentials.iter().filter(move |it| !stored.iter().any(|bytes| contains(bytes, it)))
    }
}

fn body_of(layer: &Layer) -> &[u8] {
    match &layer.body {
        Body::Present { data, .. } => data,
        Body::Absent => &[],
        Body::Withheld(_) => panic!("a body is withheld"),
    }
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Returns the configuration of an API route, with a timeout that suffices on a busy machine.
fn api_route(name: &str, port: u16) -> String {
    format!("[[route]]\napi = \"{name}\"\nto = \"http://127.0.0.1:{port}\"\ntimeout-ms = 60000\n")
}

fn script(name: &str) -> PathBuf {
    root().join("tests/tests/parity").join(name)
}

const CREDENTIAL_HEADERS: [&str; 5] =
    ["authorization", "cookie", "set-cookie", "x-api-key", "x-csrftoken"];
