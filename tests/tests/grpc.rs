//! Unmodified gRPC clients and servers through both doors. See `cmtp-spec/spec/26-http.md`.
//!
//! A client in `grpc/` makes each call directly and through the door, and compares the results. This
//! module compares the proofs with the messages that the client sent and received.

mod frames;
mod tools;

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use cmtp_codec::http::grpc;
use cmtp_codec::{Digest, Layer, Link, ProcessVerdict, Unverified, Verdict};
use cmtp_spec::{FieldIndex, Step};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::http::Service;
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::{Home, Node, files, is_full_size, parity_python, root, size, stdout_of, until};
use serde_json::Value;

/// A node with the API `app`, and a user's own door.
struct Scene {
    node: Node,
    home: Home,
    door: ApiDoor,
}

impl Scene {
    fn new(port: u16, more: &str) -> Self {
        Self::with_upstreams(&format!("\"http://127.0.0.1:{port}\""), more)
    }

    fn with_upstreams(to: &str, more: &str) -> Self {
        let route = format!("[[route]]\napi = \"app\"\nto = {to}\n");
        let (node, home) =
            (Node::start(&format!("{route}timeout-ms = 60000\n{more}")), Home::new());
        Self { door: ApiDoor::start(&node, &home, "app", &[]), node, home }
    }

    /// Waits for a proof, verifies it, and returns its layers.
    async fn layers(&self, proof: &Path) -> Vec<Layer> {
        until("the proof is stored", async || proof.exists()).await;
        let node = self.node.did.parse().unwrap();
        let stored = Unverified::from_stored(fs::read(proof).unwrap()).unwrap();
        let replay = stored.verify(Some(&node)).unwrap();
        assert_eq!(
            (replay.verdict, &replay.process),
            (Verdict::Authentic, &ProcessVerdict::Follows)
        );
        replay.message.links.iter().filter_map(Link::layer).cloned().collect()
    }

    fn audit(&self) {
        let mut audit = self.home.command();
        audit.args(["audit", "verify", "--pin", &self.node.did, "--policies", "journal"]);
        stdout_of(audit.arg(self.node.data()));
    }

    /// Runs a client against `server` and `door`, and checks the proof of each call.
    async fn compare(&self, client: &mut Command, server: &Service, door: &ApiDoor) {
        // [HTP-25] [HTP-26] [HTP-27] [HTP-28]
        let report = self.home.file("calls.json");
        stdout_of(client.args([server.port(), door.port()].map(|it| it.to_string())).arg(&report));
        let calls: Vec<Value> = serde_json::from_slice(&fs::read(report).unwrap()).unwrap();
        assert_eq!(calls.len(), 60);
        for call in &calls {
            let Some(id) = call["id"].as_str() else {
                // The client left before the response began.
                assert!(
                    matches!(call["code"].as_u64(), Some(1 | 4))
                        && call["request_sha256"].is_null(),
                    "{call}"
                );
                continue;
            };
            check_proof(call, &self.layers(&door.proof(id)).await);
        }
        self.audit();
    }
}

fn check_proof(call: &Value, layers: &[Layer]) {
    assert_eq!(layers[0].literal("http-path"), call["method"].as_str(), "{call}");
    // A client that is slow to end its request gets a duplex call, whose request is in input layers.
    let (request, response): (Vec<_>, Vec<_>) =
        layers.iter().partition(|layer| matches!(layer.step, Step::ORIGIN | Step::INPUT));
    for (name, layers) in [("request_sha256", request), ("response_sha256", response)] {
        let body: Vec<u8> = layers.into_iter().filter_map(Layer::data).flatten().copied().collect();
        assert!(
            call[name].is_null() || call[name] == Digest::of(&body).to_string(),
            "{name}: {call}"
        );
    }
    let is_write = layers[0].text(FieldIndex::TARGET).unwrap().starts_with("0xSW");
    let is_committed = layers.last().unwrap().step == Step::COMMIT;
    assert_eq!(is_committed, is_write && call["code"] == 0, "{call}");
    let case = call["case"].as_str().unwrap();
    if case.starts_with("late_status") || case.starts_with("early_status") {
        let last = layers.iter().rfind(|layer| layer.step != Step::COMMIT).unwrap();
        let trailer =
            grpc::trailers(last).find(|(name, _)| *name == grpc::STATUS).map(|(_, it)| it);
        let code = trailer.as_deref().or(last.literal(grpc::STATUS).map(str::as_bytes));
        assert_eq!(code, Some(call["code"].to_string().as_bytes()), "{call}");
    }
}

/// Returns the command that runs a script of `grpc/`.
fn script(name: &str) -> Command {
    let mut command = if name.ends_with(".py") { parity_python() } else { Command::new("node") };
    command.arg(root().join("tests/tests/grpc").join(name));
    command
}

/// Starts a server, which exits when its input closes.
fn serve(command: &mut Command) -> Service {
    Service::start(command.arg("0").stdin(Stdio::piped()))
}

#[tokio::test]
async fn clients_call_grpcio_through_an_own_door() {
    let server = serve(&mut script("server.py"));
    let scene = Scene::new(server.port(), "");
    scene.compare(&mut script("client.py"), &server, &scene.door).await;
    // The cancelled upload did not reach the service as a complete one.
    let counts = stdout_of(script("count.py").arg(server.port().to_string()));
    assert_eq!(serde_json::from_str::<Value>(&counts).unwrap()["uploads"], 4);
    if is_full_size() {
        scene.compare(&mut script("client.js"), &server, &scene.door).await;
    }
}

#[tokio::test]
async fn clients_call_grpc_js_through_a_shared_door() {
    let server = serve(&mut script("server.js"));
    // Late errors then end the streams of reads.
    let scene =
        Scene::new(server.port(), "reads = [\"/grpc.testing.TestService/StreamingOutputCall\"]\n");
    let state = DoorState::new("app");
    let (key, door) = (state.add_key("ada", &[]), state.start(&scene.node, &["--rate", "1000"]));
    for client in &["client.js", "client.py"][..size(1, 2)] {
        let mut client = script(client);
        client.env("DOOR_CA", state.file("cert.pem")).env("DOOR_TOKEN", &key);
        scene.compare(&mut client, &server, &door).await;
    }
}

#[test]
fn a_client_does_not_retry_a_write_whose_service_was_lost() {
    // [HTP-30]
    let log = tempfile::NamedTempFile::new().unwrap();
    let server = serve(script("server.py").env("CRASH_LOG", log.path()));
    let scene = Scene::new(server.port(), "");
    let retry = || stdout_of(script("retry.py").arg(scene.door.port().to_string()));
    assert_eq!(retry().trim(), "UNKNOWN");
    assert_eq!(files(&scene.door.proofs, &["cmtp"]).len(), 1);
    // Now nothing can be sent, so the client may retry.
    assert_eq!(retry().trim(), "UNAVAILABLE");
    assert_eq!(fs::read_to_string(log.path()).unwrap().lines().count(), 1);
    scene.audit();
}

#[tokio::test]
async fn a_full_duplex_call_passes() {
    let server = serve(&mut script("server.py"));
    let scene = Scene::new(server.port(), "");
    assert_eq!(stdout_of(script("duplex.py").arg(scene.door.port().to_string())).trim(), "OK");
    let proofs = || files(&scene.door.proofs, &["cmtp"]);
    until("the proof is stored", async || !proofs().is_empty()).await;
    let layers = scene.layers(&proofs()[0]).await;
    assert!(layers.iter().any(|layer| layer.step == Step::INPUT));
    assert_eq!(layers.last().unwrap().step, Step::COMMIT);
    scene.audit();
}

#[test]
fn a_full_duplex_write_that_is_cut_ends_with_unknown() {
    // [DUP-19] [HTP-30]
    let server = serve(&mut script("server.py"));
    let scene = Scene::new(server.port(), "idle-ms = 2000\n");
    let result = stdout_of(script("duplex.py").args([&scene.door.port().to_string(), "stay"]));
    assert!(result.starts_with("UNKNOWN") && result.contains("idle-ms"), "{result}");
}

#[test]
#[ignore = "it waits for a minute: tests/run shared-door"]
fn a_route_without_duplex_rejects_a_full_duplex_call() {
    // [HTP-31]
    let server = serve(&mut script("server.py"));
    let scene = Scene::new(server.port(), "duplex = false\n");
    let result = stdout_of(script("duplex.py").arg(scene.door.port().to_string()));
    assert!(result.starts_with("UNIMPLEMENTED") && result.contains("full-duplex"), "{result}");
}
