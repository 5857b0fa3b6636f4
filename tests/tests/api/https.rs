//! The node's own HTTPS listener. `tests/run https` also runs the tests of `cmtpd door` against it.

mod acme;
mod api_auth;
mod balancer;
mod certificates;
mod cluster;
mod console;
mod external;
mod guards;
mod hints;
mod hosts;
mod inline;
mod links;
mod log_filters;
mod masked;
mod mcp;
mod nats_streams;
mod operation;
mod plans;
mod prefixes;
mod rehearsal;
mod reload;
mod segment_groups;
mod start;
mod telemetry;
mod transports;
mod unsigned;
mod verdicts;
mod withheld;

use std::fs;
use std::path::Path;

use cmtp_codec::{Replay, Unverified, Verdict, Verified};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::{ACCESS_LOG, Home, Node, OutputExt, reserve_port};

use super::client::Call;
use super::message::Message;
use super::scene::{Scene, Stream};
use super::upstream::{HOLD, Upstream};

/// The API `shop` under every host name, over plain HTTP. Further keys of `[https]` may follow.
const CONFIG: &str = "[[route]]\napi = \"shop\"\nto = \"UPSTREAM\"\npublic = [\"*\"]\n\
                      [https]\nlisten = \"127.0.0.1:PORT\"\nplain = true\nrate = 100000\n";

/// A node with its listener, and the API key of `api_key/ada` for `shop`.
struct Public {
    scene: Scene,
    door: ApiDoor,
    key: String,
}

impl Public {
    fn new(more: &str) -> Self {
        Self::with_config(&format!("{CONFIG}{more}"), None)
    }

    fn with_config(config: &str, data: Option<&Path>) -> Self {
        let (upstream, home, port) = (Upstream::start(), Home::new(), reserve_port());
        let config = config.replace("UPSTREAM", &upstream.url()).replace("PORT", &port.to_string());
        let own = home.file("data");
        let is_restored = data.is_some_and(|it| it.join("doors").exists());
        let listen = format!("127.0.0.1:{}", reserve_port());
        let node = Node::start_at(
            data.unwrap_or(&own),
            &config,
            &listen,
            ACCESS_LOG.map(str::to_owned).into(),
        );
        let key = add_key(&node, if is_restored { &["ada", "--same-user"] } else { &["ada"] });
        let door = ApiDoor::in_node(&node, port, home.file(""));
        Self { scene: Scene { node, upstream, home }, door, key }
    }

    fn log(&self) -> String {
        self.scene.node.log()
    }

    #[track_caller]
    fn assert_log_lacks(&self, secret: &str) {
        self.scene.node.assert_log_lacks(secret);
    }

    fn call(&self, line: &str) -> Call {
        with(&self.key, line)
    }

    #[track_caller]
    fn send(&self, call: &Call) -> Message {
        call.try_to(&self.door.address).unwrap_or_else(|error| panic!("{error}: {}", self.log()))
    }

    /// Makes a call, and returns the link to its proof.
    #[track_caller]
    fn link(&self, call: &Call) -> String {
        let response = self.send(call);
        assert_eq!(response.status(), 200, "{response}");
        response.header("cmtp-proof").to_owned()
    }

    fn get(&self, link: &str) -> Message {
        self.send(&self.call(&format!("GET {link}")))
    }

    #[track_caller]
    fn proof(&self, link: &str) -> Verified<Replay> {
        authentic(&self.scene.node.did, self.get(link))
    }

    /// Opens an event stream, and returns it with its link.
    fn stream(&self, call: Call) -> (Stream, String) {
        let sent = call.header(HOLD, "1").send(&self.door.address).unwrap();
        let mut upstream = self.scene.upstream.held();
        upstream.begin_events(&[("connection", "close")]);
        let client = sent.response().unwrap();
        let (id, link) = (client.head.id().to_owned(), client.head.header("cmtp-proof").to_owned());
        (Stream { id, client, upstream }, link)
    }

    /// Edits the configuration file, and waits until the node and its listener have applied it.
    #[track_caller]
    fn reload(&self, edit: impl FnOnce(String) -> String) {
        let file = self.scene.node.data().join("cmtpd.toml");
        fs::write(&file, edit(fs::read_to_string(&file).unwrap())).unwrap();
        self.scene.node.reload();
    }
}

fn add_key(node: &Node, arguments: &[&str]) -> String {
    let api = if arguments.contains(&"--for") { &[][..] } else { &["--for", "shop"] };
    node.cmtpd(&[&["api-key", "add"], arguments, api].concat()).succeeded().out().trim().to_owned()
}

fn with(key: &str, line: &str) -> Call {
    Call::new(line).header("authorization", &format!("Bearer {key}"))
}

#[track_caller]
fn authentic(did: &str, download: Message) -> Verified<Replay> {
    assert_eq!(download.status(), 200, "{download}");
    let replay = Unverified::from_stored(download.body)
        .unwrap()
        .verify(Some(&did.parse().unwrap()))
        .unwrap();
    assert_eq!(replay.verdict, Verdict::Authentic);
    replay
}
