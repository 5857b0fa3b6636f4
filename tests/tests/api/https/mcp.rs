//! MCP routes. See `cmtp-spec/spec/41-mcp.md`. The suite `mcp` has MCP's own clients and servers.

mod callers;
mod calls;
mod operation;
mod parsers;
mod paths;
mod policies;
mod resumed;
mod sessions;
mod tasks;

use std::fs;

use cmtp_codec::Layer;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, root};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use super::super::client::Call;
use super::super::message::Message;
use super::super::scene::Scene;
use super::{CONFIG, Public, add_key};

const JSON: (&str, &str) = ("content-type", "application/json");
const SEARCH: &str = "shop/mcp/tools/call/search";

/// A node with the endpoint `/mcp`. Ada may do everything. The bot, and the persona of the scene's home,
/// may read and search.
struct Tools {
    public: Public,
    bot: String,
}

/// The listener or a door, as the bot or its persona reaches it.
struct Way<'a> {
    scene: &'a Scene,
    door: &'a ApiDoor,
    key: Option<&'a str>,
}

/// A case of the specification's vectors for the endpoint `/mcp`.
struct Vector(Value);

impl Tools {
    fn new() -> Self {
        Self::with_config(&config(""))
    }

    fn resuming() -> Self {
        Self::with_config(&config("mcp-resume = true"))
    }

    fn with_config(config: &str) -> Self {
        let public = Public::with_config(config, None);
        let Scene { node, home, .. } = &public.scene;
        let bot = add_key(node, &["bot", "--group", "agents"]);
        public.scene.add_policy(&format!(
            r#"forbid (principal == Persona::"{}", action == Action::"write", resource)
               unless {{ resource in Fqmn::"0xS:shop:mcp:tools:call:search" }};"#,
            home.did
        ));
        for options in [&["shop/mcp"][..], &[SEARCH, "--write"]] {
            node.cmtpd(&[&["policy", "allow", "--group", "api_key/agents"][..], options].concat())
                .succeeded();
        }
        Self { public, bot }
    }

    fn listener(&self) -> Way<'_> {
        Way { scene: &self.public.scene, door: &self.public.door, key: Some(&self.bot) }
    }

    fn through<'a>(&'a self, door: &'a ApiDoor) -> Way<'a> {
        Way { scene: &self.public.scene, door, key: None }
    }

    /// Starts the bot's door for inline proofs, which may write to `scope`.
    fn https_door(&self, scope: &str) -> ApiDoor {
        let home = &self.public.scene.home;
        let origin = format!("http://localhost:{}", self.public.door.port());
        let mut command = home.command();
        command.args(["door", &origin, "--token", &self.bot, "--write", scope, "--keep"]);
        ApiDoor::spawn(command.arg(home.file("inline")))
    }

    /// Runs `test` for the listener, a door over HTTPS, a door over QUIC and a shared door.
    fn each_way(&self, test: impl Fn(&Way<'_>)) {
        let scene = &self.public.scene;
        test(&self.listener());
        test(&self.through(&self.https_door("shop/**")));
        test(&self.through(&scene.door(&[])));
        let state = DoorState::new("shop");
        let key = state.add_key("bot", &["--group", "agents"]);
        test(&Way {
            scene,
            door: &state.start_process(&scene.node, &["--plain"]),
            key: Some(&key),
        });
    }

    /// Returns the journal's calls to a path of the API.
    fn journalled(&self, path: &str) -> Vec<Value> {
        let Scene { node, home, .. } = &self.public.scene;
        let data = node.data().to_str().unwrap();
        let lines = home.cmtp(["audit", "search", data, "--json", "--target", path]).out();
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

impl Way<'_> {
    fn signed_in(&self, call: Call) -> Call {
        match self.key {
            Some(key) => call.header("authorization", &format!("Bearer {key}")),
            None => call,
        }
    }

    #[track_caller]
    fn send(&self, call: Call) -> Message {
        self.signed_in(call).to(self.door)
    }

    /// Sends a request that must not reach the server, and returns the response.
    #[track_caller]
    fn stopped(&self, call: Call, status: u16) -> Message {
        let sent = call.0.to_string();
        let response = self.send(call);
        assert_eq!(
            (response.status(), self.scene.upstream.take().len()),
            (status, 0),
            "{sent}: {response}"
        );
        response
    }

    /// Returns the layers in the proof of a response.
    fn proof(&self, response: &Message) -> Vec<Layer> {
        let file = self.door.proof(response.id());
        self.scene.layers(until("the proof is stored", || fs::read(&file).ok()))
    }
}

impl Vector {
    fn all() -> Vec<Self> {
        let file = fs::read(root().join("cmtp-spec/vectors/mcp.json")).unwrap();
        let file: Value = serde_json::from_slice(&file).unwrap();
        let groups = file["testGroups"].as_array().unwrap();
        let cases = &groups.iter().find(|it| it["endpoint"] == "/mcp").unwrap()["tests"];
        let all = Vec::from_iter(cases.as_array().unwrap().iter().cloned().map(Self));
        assert!(all.len() > 200);
        all
    }

    /// Returns nothing for a key that the case lacks.
    fn text(&self, key: &str) -> &str {
        self.0[key].as_str().unwrap_or_default()
    }

    fn headers(&self) -> Vec<(&str, &str)> {
        let headers = self.0["headers"].as_array().unwrap().iter();
        headers.map(|it| (it[0].as_str().unwrap(), it[1].as_str().unwrap())).collect()
    }

    fn body(&self) -> Vec<u8> {
        HEXLOWER.decode(self.text("body").as_bytes()).unwrap()
    }

    fn call(&self) -> Call {
        let line = format!("{} {}?{}", self.text("method"), self.text("path"), self.text("query"));
        Call::new(line.trim_end_matches('?')).headers(&self.headers()).body(self.body())
    }
}

/// Returns the listener's configuration with an MCP route, which has the further `keys`.
fn config(keys: &str) -> String {
    CONFIG.replace("[https]", &format!("mcp = \"/mcp\"\n{keys}\n[https]"))
}

fn message(method: &str) -> String {
    json!({ "jsonrpc": "2.0", "id": 7, "method": method }).to_string()
}

fn tool_call(tool: &str, query: &str) -> String {
    let params = json!({ "name": tool, "arguments": { "query": query } });
    json!({ "jsonrpc": "2.0", "id": 7, "method": "tools/call", "params": params }).to_string()
}

fn post(body: &str) -> Call {
    Call::new("POST /mcp").headers(&[JSON]).body(body)
}

/// Asserts that a response is a JSON-RPC error for the ID 7, and returns its message.
#[track_caller]
fn rpc_error(response: &Message, code: i32) -> String {
    assert_eq!(response.header("content-type"), "application/json", "{response}");
    assert!(response.values("connection").is_empty(), "{response}");
    let body: Value = serde_json::from_slice(&response.body).unwrap();
    assert_eq!((&body["id"], &body["error"]["code"]), (&json!(7), &json!(code)), "{response}");
    body["error"]["message"].as_str().unwrap().to_owned()
}
