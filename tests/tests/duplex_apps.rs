//! WebSockets and full-duplex gRPC of unmodified programs, through all three listeners.
//!
//! A client in `duplex_apps/` must print the same as when it calls its server directly. See
//! `cmtp-spec/spec/35-duplex.md`.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs};

use cmtp_codec::{Link, ProcessVerdict, Unverified, Verdict};
use cmtp_spec::Step;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::http::Service;
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, Running, reserve_port, root, stdout_of};
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Listener {
    OwnDoor,
    SharedDoor,
    Https,
}

/// A new node with the API `app`, so that its journal has only the calls through one listener.
struct Scene {
    door: ApiDoor,
    /// The API key of the user `ada`. An own door needs none, and has no TLS.
    key: Option<String>,
    node: Node,
    state: DoorState,
    home: Home,
}

impl Scene {
    fn new(listener: Listener, service_port: u16) -> Self {
        let home = Home::new();
        let state = DoorState::new("app");
        let data = home.file("data");
        fs::create_dir_all(data.join("policies")).unwrap();
        fs::write(data.join("policies/all.cedar"), "permit (principal, action, resource);")
            .unwrap();
        let port = reserve_port();
        let mut config =
            format!("[[route]]\napi = \"app\"\nto = \"http://127.0.0.1:{service_port}\"\n");
        if listener == Listener::Https {
            config += &format!(
                "public = [\"localhost\"]\n[https]\nlisten = \"127.0.0.1:{port}\"\n\
                 anonymous = true\ncert = {:?}\nkey = {:?}",
                state.file("cert.pem"),
                state.file("key.pem")
            );
        }
        let node = Node::start_in(&data, &config, &[]);
        let (key, door) = match listener {
            Listener::OwnDoor => (None, ApiDoor::start(&node, &home, "app", &[])),
            Listener::SharedDoor => {
                (Some(state.add_key("ada", &[])), state.start_process(&node, &["--anonymous"]))
            }
            Listener::Https => {
                let added = node.cmtpd(&["api-key", "add", "ada", "--for", "app"]);
                let key = added.succeeded().out().trim().to_owned();
                fs::create_dir(home.file("saved")).unwrap();
                (Some(key), ApiDoor::in_node(&node, port, home.file("saved")))
            }
        };
        Self { door, key, node, state, home }
    }

    fn run(&self, client: &str) -> String {
        let mut client = script(client);
        let Some(key) = &self.key else { return stdout_of(client.arg(self.door.url(""))) };
        let certificate = self.state.file("cert.pem");
        client.env("CERTIFICATE", &certificate).env("NODE_EXTRA_CA_CERTS", &certificate);
        stdout_of(client.env("API_KEY", key).arg(format!("https://localhost:{}", self.door.port())))
    }

    /// Verifies the journal and the proof of each call. Returns the journal's rows of those with input.
    fn verify(&self) -> Vec<Value> {
        let audit = |arguments: &[&str]| {
            stdout_of(self.home.command().arg("audit").args(arguments).arg(self.node.data()))
        };
        // A call whose client has just left gets its outcome a moment later.
        let calls = until("each call has its outcome", || {
            let rows = audit(&["search", "--json", "--target", "app", "--target", "app:**"]);
            let calls: Vec<Value> =
                rows.lines().map(|row| serde_json::from_str(row).unwrap()).collect();
            calls.iter().all(|call| call["status"].is_u64()).then_some(calls)
        });
        audit(&["verify", "--pin", &self.node.did]);
        calls.into_iter().filter(|call| self.verified_steps(call).contains(&Step::INPUT)).collect()
    }

    fn verified_steps(&self, call: &Value) -> Vec<Step> {
        let proof = self.door.proof(call["message_id"].as_str().unwrap());
        let bytes = until(&format!("a proof of {call}"), || fs::read(&proof).ok());
        let node = self.node.did.parse().unwrap();
        let replay = Unverified::from_stored(bytes).unwrap().verify(Some(&node)).unwrap();
        assert_eq!(replay.verdict, Verdict::Authentic, "{call}");
        assert_eq!(replay.process, ProcessVerdict::Follows, "{call}");
        replay.message.links.iter().filter_map(Link::layer).map(|layer| layer.step).collect()
    }
}

/// Returns the command that runs a script of `duplex_apps/` with the packages of `tests/install duplex`.
fn script(name: &str) -> Command {
    let folder = PathBuf::from(env::var_os("CMTP_APPS").expect("tests/run sets it"));
    let program =
        if name.ends_with(".py") { folder.join("duplex-python/bin/python") } else { "node".into() };
    let mut command = Command::new(program);
    command.env("NODE_PATH", folder.join("duplex-npm/node_modules"));
    command.env("no_proxy", "127.0.0.1,localhost").env_remove("API_KEY").env_remove("CERTIFICATE");
    command.arg(root().join("tests/tests/duplex_apps").join(name));
    command
}

/// Runs `client` against the server on `port`, directly and through each listener. At least
/// `duplex_calls` of its calls must have input. Returns those calls for each listener.
fn compare(client: &str, port: u16, duplex_calls: usize) -> [Vec<Value>; 3] {
    let direct = stdout_of(script(client).arg(format!("http://127.0.0.1:{port}")));
    assert!(!direct.is_empty());
    [Listener::OwnDoor, Listener::SharedDoor, Listener::Https].map(|listener| {
        let scene = Scene::new(listener, port);
        assert_eq!(scene.run(client), direct, "{listener:?}");
        let calls = scene.verify();
        assert!(calls.len() >= duplex_calls, "{listener:?}: {calls:?}");
        calls
    })
}

#[test]
#[ignore = "tests/run duplex"]
fn python_websockets() {
    let server = Service::start(&mut script("websockets_server.py"));
    compare("websockets_client.py", server.port(), 2);
}

#[test]
#[ignore = "tests/run duplex"]
fn node_ws() {
    let server = Service::start(&mut script("ws_server.mjs"));
    compare("ws_client.mjs", server.port(), 3);
}

#[test]
#[ignore = "tests/run duplex"]
fn socket_io() {
    let server = Service::start(&mut script("socket_io_server.mjs"));
    compare("socket_io_client.mjs", server.port(), 2);
}

#[test]
#[ignore = "tests/run duplex"]
fn chromium_with_an_api_key_as_a_subprotocol() {
    // [DUP-21]
    let server = Service::start(&mut script("ws_server.mjs"));
    let [_, shared, https] = compare("browser_client.mjs", server.port(), 4);
    for call in shared.iter().chain(&https) {
        let user = if call["path"] == "/anonymous" { "anonymous" } else { "api_key/ada" };
        assert_eq!(call["user"], user, "{call}");
    }
}

#[test]
#[ignore = "tests/run duplex"]
fn grpcio_makes_each_kind_of_call() {
    let server = Service::start(&mut script("grpc_server.py"));
    compare("grpc_client.py", server.port(), 4);
}

#[test]
#[ignore = "tests/run duplex"]
fn etcdctl_watches() {
    let tools = PathBuf::from(env::var_os("CMTP_GRPC_TOOLS").expect("tests/run sets it"));
    let data = tempfile::tempdir().unwrap();
    let port = reserve_port();
    let [url, peer] = [port, reserve_port()].map(|port| format!("http://127.0.0.1:{port}"));
    let mut etcd = Command::new(tools.join("etcd"));
    etcd.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
    etcd.args(["--listen-peer-urls", &peer, "--data-dir"]).arg(data.path().join("etcd"));
    let _etcd = Running::start(etcd.stderr(Stdio::null()));
    until("etcd listens", || TcpStream::connect(("127.0.0.1", port)).ok());
    compare("etcd_client.py", port, 1);
}
