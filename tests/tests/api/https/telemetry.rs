//! The access record, the JSON log and spans.

pub(crate) mod collector;
mod export;
mod json_log;
mod record;
mod spans;

use cmtp_tests::door::ApiDoor;
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, reserve_port};
use serde_json::Value;

use super::{Public, add_key};
use crate::api::client::Call;
use crate::api::scene::Scene;
use crate::api::upstream::Upstream;

/// A shared door for `shop`, with a JSON access log and the API key of `api_key/bob`.
struct Shared {
    door: ApiDoor,
    key: String,
    _state: DoorState,
}

impl Public {
    /// Starts a node with a JSON log, and `access-log` in its configuration. Each of `variables` is `NAME=VALUE`.
    pub(super) fn observed(config: &str, variables: &[String]) -> Self {
        let upstream = Upstream::start();
        let home = Home::new();
        let port = reserve_port();
        let config = config.replace("UPSTREAM", &upstream.url()).replace("PORT", &port.to_string());

        let mut wrapper = vec!["env".to_owned(), "RUST_LOG=info".to_owned()];
        wrapper.extend_from_slice(variables);
        wrapper.extend(["sh", "-c", "exec \"$@\" --log json", "sh"].map(str::to_owned));
        let listen = format!("127.0.0.1:{}", reserve_port());
        let config = format!("access-log = true\n{config}");
        let node = Node::start_at(&home.file("data"), &config, &listen, wrapper);
        let key = add_key(&node, &["ada"]);
        let door = ApiDoor::in_node(&node, port, home.file(""));
        Self { scene: Scene { node, upstream, home }, door, key }
    }

    /// Waits for the access record whose field `name` has `value`.
    #[track_caller]
    fn record(&self, name: &str, value: &str) -> Value {
        await_record(|| self.log(), name, value)
    }
}

impl Shared {
    fn start(node: &Node, variables: &[String]) -> Self {
        let state = DoorState::new("shop");
        let key = state.add_key("bob", &[]);
        let mut command = state.command(&["--plain", "--access-log", "--log", "json"]);
        command.arg("--data").arg(node.data());
        command.envs(variables.iter().map(|it| it.split_once('=').unwrap()));
        let door = ApiDoor::shared(&mut command, state.file("shop").join("proofs"));
        Self { door, key, _state: state }
    }
}

/// Parses the complete lines of a log, each of which must be a JSON object with the usual members.
#[track_caller]
fn json_lines(log: &str) -> Vec<Value> {
    let parse = |line: &str| {
        let parsed: Value = serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"));
        for member in ["/timestamp", "/level", "/target", "/fields/message"] {
            assert!(parsed.pointer(member).is_some_and(Value::is_string), "{member}: {line}");
        }
        parsed
    };
    log.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(parse).collect()
}

/// Returns the fields of a record.
#[track_caller]
fn await_record(log: impl Fn() -> String, name: &str, value: &str) -> Value {
    let is_wanted = |it: &Value| it["target"] == "access" && it["fields"][name] == value;
    let line = until(value, || json_lines(&log()).into_iter().find(is_wanted));
    assert_eq!(line["level"], "INFO");
    line["fields"].clone()
}

/// Adds the caller's trace, and a [`SECRET`] in a header, in the trace's state and in the body.
fn traced(call: Call) -> Call {
    let state = format!("shop={SECRET}");
    call.headers(&[("traceparent", PARENT), ("tracestate", state.as_str()), ("x-tenant", SECRET)])
        .body(SECRET)
}

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CALLERS_SPAN: &str = "b7ad6b7169203331";
const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const SECRET: &str = "hush-hush";
