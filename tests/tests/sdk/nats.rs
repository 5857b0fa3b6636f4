//! The caller of a NATS request, as a node sends it and as both packages verify it.

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use async_nats::{HeaderMap, Message, Subscriber};
use cmtp_spec::limits;
use cmtp_tests::http::Service;
use cmtp_tests::wire::now;
use cmtp_tests::{
    Home, NatsServer, Node, OutputExt, binary, python, root, round_trip, stdout_of, until,
};
use data_encoding::HEXLOWER;
use futures::StreamExt;
use serde_json::{Value, json};
use tempfile::TempDir;

/// A folder in which Python and Node.js find the packages.
pub(crate) struct Packages(TempDir);

impl Packages {
    pub(crate) fn new() -> Self {
        let packages = Self(tempfile::tempdir().unwrap());
        let sdk = root().join("cmtp-client/sdk");
        stdout_of(Command::new("cp").arg("-R").arg(sdk.join("python/cmtp")).arg(packages.0.path()));
        symlink(binary("libcmtp_python.so"), packages.file("cmtp/_native.abi3.so")).unwrap();
        fs::create_dir(packages.file("node_modules")).unwrap();
        symlink(sdk.join("node"), packages.file("node_modules/cmtp")).unwrap();
        let nats = Path::new(&env::var_os("NODE_PATH").unwrap()).join("nats");
        symlink(nats, packages.file("node_modules/nats")).unwrap();
        packages
    }

    /// Starts the guide's Python service.
    pub(crate) fn python_greeter(&self, server: &NatsServer, node: &Node) -> Service {
        Service::start(python().arg(self.write("greeter.py", &example("python", server, node))))
    }

    fn javascript_greeter(&self, server: &NatsServer, node: &Node) -> Service {
        let file = self.write("greeter.mjs", &example("javascript", server, node));
        Service::start(Command::new("node").arg(file))
    }

    /// Verifies the requests of each service in both languages, and returns their equal results.
    fn verify(&self, node: &str, services: &[Vec<Value>]) -> Vec<Vec<Value>> {
        let input = self.write("input", &json!({ "node": node, "services": services }).to_string());
        let run = |command: &mut Command, script: &str| -> Vec<Vec<Value>> {
            command.arg(root().join(script)).stdin(File::open(&input).unwrap());
            serde_json::from_str(&stdout_of(command)).unwrap()
        };
        let results = run(python().env("PYTHONPATH", self.0.path()), "tests/peer/callers.py");
        assert_eq!(results, run(&mut Command::new("node"), "tests/peer/callers.mjs"));
        results
    }

    /// Passes requests to one service, in order. Each has a part of its expected caller or error.
    fn expect(&self, node: &str, cases: &[(Value, &str)]) {
        let requests = cases.iter().map(|(request, _)| request.clone()).collect();
        for ((request, expected), result) in cases.iter().zip(&self.verify(node, &[requests])[0]) {
            let text = result.get("error").unwrap_or(&result["caller"]).as_str().unwrap();
            assert!(text.contains(expected), "{request}: {result}");
        }
    }

    pub(super) fn write(&self, name: &str, text: &str) -> PathBuf {
        fs::write(self.file(name), text).unwrap();
        self.file(name)
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

fn example(language: &str, server: &NatsServer, node: &Node) -> String {
    let page = fs::read_to_string(root().join("docs/quic/nats-callers.md")).unwrap();
    let code = page.split("```").find_map(|block| block.strip_prefix(language)).unwrap();
    code.replace("nats://127.0.0.1:4222", &server.url).replace("did:key:z6Mk…", &node.did)
}

#[test]
fn packages_agree_with_the_vectors() {
    // [NAT-23] [NAT-24] [NAT-50] cmtp-spec/vectors/caller.json
    let file = fs::read(root().join("cmtp-spec/vectors/caller.json")).unwrap();
    let file: Value = serde_json::from_slice(&file).unwrap();
    let mut groups = file["testGroups"].as_array().unwrap().iter();
    let tests =
        groups.find(|group| group["type"] == "caller").unwrap()["tests"].as_array().unwrap();
    assert!(tests.len() > 30);
    let node = tests[0]["headers"]["cmtp-node"].as_str().unwrap();
    let services: Vec<_> = tests.iter().map(|test| vec![test.clone()]).collect();
    for (test, results) in tests.iter().zip(Packages::new().verify(node, &services)) {
        let result = &results[0];
        assert_eq!(result.get("caller"), test.get("caller").or(test.get("user")), "{test}");
        if test["result"] == "valid" {
            for name in ["user", "peer", "target", "action", "message-id", "deadline"] {
                assert_eq!(result[name], test["headers"][format!("cmtp-{name}")], "{test}");
            }
            let further = |name: &str| test["further"][format!("cmtp-{name}")].as_str();
            for name in ["for", "method"] {
                assert_eq!(result[name].as_str(), further(name), "{test}");
            }
            for name in ["query", "via"] {
                assert_eq!(result[name], further(name).unwrap_or_default(), "{test}");
            }
            let groups = further("groups").map(|it| serde_json::from_str::<Value>(it).unwrap());
            assert_eq!(result.get("groups"), groups.as_ref(), "{test}");
        }
    }
}

/// A node, a caller, and a service that records its requests.
struct Scene {
    _server: NatsServer,
    node: Node,
    home: Home,
    token: String,
    requests: Subscriber,
    client: async_nats::Client,
}

const ROUTES: &str = r#"
    [names]
    "orders.mcom" = "0xS:orders:list"
    [[route]]
    target = "0xS:orders:*"
    to = "nats:orders"
    headers = ["x-trace"]
    [[route]]
    target = "0xSW:orders:*"
    to = "nats:orders"
    [[route]]
    target = "0xS:bare"
    to = "nats:orders"
    sign = false
"#;

impl Scene {
    async fn new() -> Self {
        let server = NatsServer::start();
        let node = Node::start(&format!("bus = \"nats={}\"\n{ROUTES}", server.url));
        let home = Home::new();
        let all = ["--read", "0xS:**", "--read", "0xR:**", "--write", "0xS:**"];
        let token = node.grant(&home.did, &all);
        let client = async_nats::connect(&server.url).await.unwrap();
        let requests = client.subscribe("orders").await.unwrap();
        round_trip(&client).await;
        Self { _server: server, node, home, token, requests, client }
    }

    /// Calls `target` and returns the message that the service received.
    async fn call(&mut self, target: &str, more: &[&str]) -> Message {
        let mut command = self.home.command();
        command.args(["call", &self.node.url(target), "--token", &self.token]).args(more);
        let calling = tokio::task::spawn_blocking(move || command.output().unwrap());
        let message = self.requests.next().await.unwrap();
        self.client.publish(message.reply.clone().unwrap(), "done".into()).await.unwrap();
        let output = calling.await.unwrap();
        assert_eq!(output.succeeded().out(), "done");
        message
    }
}

fn headers(message: &Message) -> BTreeMap<String, String> {
    let all = message.headers.iter().flat_map(HeaderMap::iter);
    let one = |values: &Vec<async_nats::HeaderValue>| {
        assert_eq!(values.len(), 1, "each header stands once");
        values[0].as_str().to_owned()
    };
    all.map(|(name, values)| (name.to_string(), one(values))).collect()
}

/// Converts a request that a service received to JSON.
fn asked(message: &Message) -> Value {
    let subject = message.subject.as_str();
    let payload = HEXLOWER.encode(&message.payload);
    // A fixed time, so that the request does not expire on a slow machine.
    let arrival = headers(message)["cmtp-deadline"].parse::<u64>().unwrap() - 1_000;
    json!({ "subject": subject, "headers": headers(message), "payload": payload, "at": arrival })
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_service_receives_the_caller_identity() {
    // [NAT-23]
    let mut scene = Scene::new().await;
    let (node, caller) = (scene.node.did.clone(), scene.home.did.clone());
    let message = scene.call("0xSW:orders:create", &["--data", "a pound of tea"]).await;
    let told = headers(&message);
    let expected = [
        ("cmtp-node", node.as_str()),
        ("cmtp-caller", &caller),
        ("cmtp-target", "0xSW:orders:create"),
        ("cmtp-action", "write"),
    ];
    for (name, value) in expected {
        assert_eq!(told[name], value, "{name}");
    }
    assert_eq!(told["cmtp-message-id"].len(), 32);
    // The service sees the resolved target, not the name. The arguments are the payload.
    let named = scene.call("orders.mcom", &["tea"]).await;
    let told = headers(&named);
    assert_eq!(
        (told["cmtp-target"].as_str(), told["cmtp-action"].as_str()),
        ("0xS:orders:list", "read")
    );
    assert_eq!(named.payload, r#"["tea"]"#);
    // [NAT-3] Headers with these names from the caller are not forwarded, in any spelling.
    let forged =
        ["cmtp-caller: x", "Cmtp-Caller: x", "cmtp_caller: x", "CMTP-KEYS: x", "x-trace: 1"];
    let fields: Vec<&str> = forged.iter().flat_map(|field| ["-H", field]).collect();
    let forging = scene.call("0xS:orders:list", &fields).await;
    let told = headers(&forging);
    assert_eq!((told["cmtp-caller"].as_str(), told["x-trace"].as_str()), (caller.as_str(), "1"));
    assert_eq!(told.len(), 9, "{told:?}");
    // A route may omit the signature.
    let bare = scene.call("0xS:bare", &[]).await;
    let told = headers(&bare);
    assert_eq!((told["cmtp-caller"].as_str(), told.len()), (caller.as_str(), 6), "{told:?}");

    let changed = |pointer: &str, value: &str| {
        let mut request = asked(&message);
        *request.pointer_mut(pointer).unwrap() = value.into();
        request
    };
    let mut late = asked(&message);
    late["at"] = (headers(&message)["cmtp-deadline"].parse::<u64>().unwrap() + 1).into();
    let mut other_trace = asked(&forging);
    other_trace["headers"]["x-trace"] = "2".into();
    let cases = [
        (changed("/headers/cmtp-keys", "AAAA"), FORGED),
        (changed("/headers/cmtp-keys", "é"), FORGED),
        (asked(&message), &caller),
        (asked(&named), &caller),
        (asked(&forging), &caller),
        (other_trace, FORGED),
        (changed("/payload", "00"), FORGED),
        (changed("/subject", "x"), FORGED),
        (changed("/headers/cmtp-caller", &node), FORGED),
        (changed("/headers/cmtp-signature", "A"), FORGED),
        (changed("/headers/cmtp-deadline", "never"), FORGED),
        (changed("/headers/cmtp-target", "0xS:a\n"), "not in the node's format"),
        (changed("/headers/cmtp-node", &caller), "from another node"),
        (late, "has expired"),
        (asked(&bare), "sign = false"),
    ];
    Packages::new().expect(&node, &cases);
}

#[tokio::test(flavor = "multi_thread")]
async fn service_follows_node_key_rotation() {
    // [NKY-10] [NAT-23]
    let mut scene = Scene::new().await;
    let before = asked(&scene.call("0xS:orders:list", &[]).await);
    scene.node.cmtpd(&["keys", "rotate"]).succeeded();
    let mut after = Value::Null;
    until("the node has new keys", async || {
        after = asked(&scene.call("0xS:orders:list", &[]).await);
        after["headers"]["cmtp-keys"] != before["headers"]["cmtp-keys"]
    })
    .await;
    // The old key soon expires for a service that has seen the new list.
    let mut replayed = before.clone();
    replayed["at"] = (now() + (limits::KEYS_OVERLAP + 1) * 1_000_000).into();
    let caller = scene.home.did.as_str();
    let packages = Packages::new();
    packages.expect(&scene.node.did, &[(after.clone(), caller)]);
    packages.expect(&scene.node.did, &[(before, caller), (after, caller), (replayed, FORGED)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_services_greet_the_caller() {
    let packages = Packages::new();
    let home = Home::new();
    for start in [Packages::python_greeter, Packages::javascript_greeter] {
        let server = NatsServer::start();
        let route = "[[route]]\ntarget = \"0xS:greet\"\nto = \"nats:greeter.hello\"\n\
                     headers = [\"X-Tenant\", \"x-empty\"]";
        let node = Node::start(&format!("bus = \"nats={}\"\n{route}", server.url));
        let _greeter = start(&packages, &server, &node);
        let token = node.grant(&home.did, &["--read", "0xS:greet"]);
        let client = async_nats::connect(&server.url).await.unwrap();
        let mut seen = client.subscribe("greeter.hello").await.unwrap();
        round_trip(&client).await;
        let call = ["call", &node.url("0xS:greet"), "--token", &token, "--data", "x"];
        let passed = ["-H", "x-tenant: bücher", "-H", "x-empty:", "-H", "content-type: text/plain"];
        let output = home.cmtp([&call[..], &passed].concat());
        assert_eq!(output.succeeded().out(), format!("Hello, {}!", home.did));

        // [NAT-23] Another NATS client calls without headers, in the caller's name, and with a changed copy.
        let mut copied = seen.next().await.unwrap().headers.unwrap();
        drop(seen);
        copied.insert("X-Tenant", "other");
        let mut forged = HeaderMap::new();
        forged.insert("cmtp-node", node.did.as_str());
        forged.insert("cmtp-caller", home.did.as_str());
        for headers in [HeaderMap::new(), forged, copied] {
            let request =
                async_nats::Request::new().payload("x".into()).headers(headers).timeout(None);
            let reply = client.send_request("greeter.hello", request).await.unwrap();
            assert_eq!(self::headers(&reply)["Nats-Service-Error-Code"], "403");
        }
    }
}

const FORGED: &str = "the signature is not the node's";
