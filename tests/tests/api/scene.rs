//! A node with the API `shop`, its upstream and a user.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use cmtp_client::Request;
use cmtp_codec::{Field, Fqmn, Layer, Link, Unverified};
use cmtp_spec::{EntryFlags, FieldIndex, LayerFlags, Status};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::load::entries;
use cmtp_tests::{Home, Node, reserve_port, stdout_of, until};
use serde_json::Value;

use super::client::{Call, Response};
use super::message::Message;
use super::upstream::{HOLD, Held, Upstream};

/// The configuration of the API. [`Scene::new`] replaces `UPSTREAM`.
pub const SHOP: &str = "[[route]]\napi = \"shop\"\nto = \"UPSTREAM\"\n";
pub const PERMIT_ALL: &str = "permit (principal, action, resource);";

pub struct Scene {
    pub node: Node,
    pub upstream: Upstream,
    pub home: Home,
}

impl Scene {
    pub fn new(config: &str) -> Self {
        Self::wrapped(config, &[])
    }

    /// Starts the node with a command prefix.
    pub fn wrapped(config: &str, wrapper: &[&str]) -> Self {
        let upstream = Upstream::start();
        let node = Node::start_wrapped(&config.replace("UPSTREAM", &upstream.url()), wrapper);
        Self { node, upstream, home: Home::new() }
    }

    /// Starts the node with `policy` in place of the default policies.
    pub fn with_policy(config: &str, policy: &str, wrapper: &[&str]) -> Self {
        let (upstream, home) = (Upstream::start(), Home::new());
        let data = home.file("data");
        fs::create_dir_all(data.join("policies")).unwrap();
        fs::write(data.join("policies/test.cedar"), policy).unwrap();
        let node = Node::start_in(&data, &config.replace("UPSTREAM", &upstream.url()), wrapper);
        Self { node, upstream, home }
    }

    /// Starts the node with the lines `keys` in its route, and with `/metrics` on the returned port.
    pub fn monitored(to: &str, keys: &str) -> (Self, u16) {
        let port = reserve_port();
        let route = SHOP.replace("\"UPSTREAM\"", to);
        (Self::new(&format!("{route}{keys}\n[http]\nlisten = \"127.0.0.1:{port}\"\n")), port)
    }

    pub fn add_policy(&self, policy: &str) {
        // The node must not read a partial file.
        fs::write(self.node.data().join("added"), policy).unwrap();
        fs::rename(self.node.data().join("added"), self.node.data().join("policies/added.cedar"))
            .unwrap();
    }

    /// Starts a door that has a token and may write.
    pub fn door(&self, options: &[&str]) -> ApiDoor {
        ApiDoor::start(&self.node, &self.home, "shop", options)
    }

    /// Returns the command for a read-only door without a token.
    pub fn door_command(&self, api: &str) -> Command {
        let mut command = self.home.command();
        command.args(["door", &self.node.url(""), "--for", api]);
        command
    }

    /// Asserts that a request reaches the upstream once and unchanged. Returns it as it arrived.
    #[track_caller]
    pub fn passes(&self, door: &ApiDoor, call: &Call) -> Message {
        let response = call.to(door);
        assert_eq!(response.status(), 200, "{}: {response}", call.0);
        let arrived = self.upstream.take_one();
        assert_eq!(arrived.line, call.0.line);
        assert!(arrived.body == call.0.body, "{arrived}");
        arrived
    }

    /// Asserts that the door or the node rejects a request, and that it does not reach the upstream.
    #[track_caller]
    pub fn rejects(&self, door: &ApiDoor, call: &Call, status: u16) -> Message {
        let response = call.to(door);
        assert_eq!(response.status(), status, "{}: {response}", call.0);
        assert_eq!(response.problem()["outcome-unknown"], Value::Null, "{response}");
        assert_eq!(self.upstream.take().len(), 0, "{}", call.0);
        response
    }

    /// Sends a request, and lets `respond` write the upstream's response.
    pub fn exchange(&self, door: &ApiDoor, call: Call, respond: impl FnOnce(Held)) -> Message {
        let sent = call.header(HOLD, "1").send(&door.address).unwrap();
        let held = self.upstream.held();
        std::thread::scope(|scope| {
            // A large response needs a reader.
            let response = scope.spawn(|| sent.response()?.finish());
            respond(held);
            response.join().unwrap().unwrap()
        })
    }

    /// Opens an event stream. It returns once the client has the head, before any event is sent.
    pub fn stream(&self, door: &ApiDoor, line: &str) -> Stream {
        let sent = Call::new(line).header(HOLD, "1").send(&door.address).unwrap();
        let mut upstream = self.upstream.held();
        self.upstream.take_one();
        upstream.begin_events(&[]);
        let client = sent.response().unwrap();
        assert_eq!(client.head.status(), 200, "{}", client.head);
        Stream { id: client.head.id().to_owned(), client, upstream }
    }

    /// Waits for the door's proof of an exchange, verifies it, and returns its layers.
    pub async fn proof(&self, door: &ApiDoor, id: &str) -> Vec<Layer> {
        until("the proof is stored", async || door.proof(id).exists()).await;
        self.layers(fs::read(door.proof(id)).unwrap())
    }

    /// Verifies a stored exchange, and returns its layers.
    pub fn layers(&self, stored: Vec<u8>) -> Vec<Layer> {
        let node = self.node.did.parse().unwrap();
        let replay = Unverified::from_stored(stored).unwrap().verify(Some(&node)).unwrap();
        replay.message.links.iter().filter_map(Link::layer).cloned().collect()
    }

    /// Asserts that `cmtp verify` finds all of these files authentic.
    pub fn verify(&self, files: impl IntoIterator<Item = PathBuf>) {
        stdout_of(self.home.command().args(["verify", "--pin", &self.node.did]).args(files));
    }

    /// Asserts that the journal is sound, including its policy decisions.
    pub fn audit(&self) {
        let mut audit = self.home.command();
        audit.args(["audit", "verify", "--pin", &self.node.did, "--policies", "journal"]);
        stdout_of(audit.args(["--erasures", "100"]).arg(self.node.data()));
    }

    /// Returns whether a decrypted field or body in the journal contains `text`.
    pub fn journal_has(&self, text: &str) -> bool {
        let mut grep = self.home.command();
        grep.args(["audit", "entries", "--json", &format!("--text={text}")]).arg(self.node.data());
        !stdout_of(&mut grep).is_empty()
    }

    /// Returns the journal's entry with the outcome of a write, if there is one yet.
    pub fn outcome(&self, id: &str) -> Option<Value> {
        let id = id.replace('-', "");
        entries(&self.node).into_iter().find(|it| it["message_id"] == id && it["type"] == "outcome")
    }

    /// Asserts that the journal records a write as cut, with an unknown outcome.
    #[track_caller]
    pub fn assert_outcome_unknown(&self, id: &str) {
        let entry = self.outcome(id).expect("the write has an outcome");
        let flags = EntryFlags::CUT.0 | EntryFlags::OUTCOME_UNKNOWN.0;
        assert_eq!((&entry["status"], &entry["flags"]), (&502.into(), &flags.into()), "{entry}");
    }
}

/// Both ends of an event stream.
pub struct Stream {
    pub id: String,
    pub client: Response,
    pub upstream: Held,
}

impl Stream {
    /// Sends an event, and waits until the client has it.
    #[track_caller]
    pub fn pass(&mut self, event: &str) {
        self.upstream.chunk(event);
        // TCP may split a large event, and the node passes each part on.
        let mut received = self.client.part().unwrap();
        while received.len() < event.len() {
            let part = self.client.part().unwrap();
            assert!(!part.is_empty(), "the response ends within an event");
            received.extend(part);
        }
        assert_eq!(received, event.as_bytes());
    }
}

/// Returns the value of the series `cmtpd_upstream_NAME` that has all of these `labels`.
pub fn upstream_metric(port: u16, name: &str, labels: &[&str]) -> u64 {
    let text = String::from_utf8(cmtp_tests::http::get(port, "/metrics").unwrap().1).unwrap();
    let start = format!("cmtpd_upstream_{name}{{api=\"shop\",");
    let mut lines = text.lines().filter(|line| line.starts_with(&start));
    let line = lines.find(|line| labels.iter().all(|label| line.contains(label)));
    line.unwrap_or_else(|| panic!("{text}")).rsplit(' ').next().unwrap().parse().unwrap()
}

/// Returns a request for the client library.
pub fn request(target: &str, fields: &[(&str, &str)]) -> Request {
    let fields = fields.iter().map(|&(name, value)| Field::new(name, value.to_owned()).unwrap());
    fields.fold(Request::new(Fqmn::parse(target).unwrap()), Request::field)
}

/// Returns the body of the response in a proof.
pub fn response_body(layers: &[Layer]) -> Vec<u8> {
    layers[1..].iter().filter_map(Layer::data).map(|data| &data[..]).collect::<Vec<_>>().concat()
}

/// Asserts that a proof ends with `cut` and `status`, and that its detail contains `cause`.
#[track_caller]
pub fn assert_cut(layers: &[Layer], status: Status, cause: &str) {
    let last = layers.last().unwrap();
    assert!(last.has(LayerFlags::CUT) && last.status == status, "{last:?}");
    assert!(last.text(FieldIndex::DETAIL).unwrap().contains(cause), "{last:?}");
}
