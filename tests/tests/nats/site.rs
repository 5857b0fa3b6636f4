//! A node on any NATS server, with access to its responses, log, `/healthz` and `/metrics`.

use std::sync::Arc;

use cmtp_client::{Answer, Connection};
use cmtp_spec::{FieldIndex, Status};
use cmtp_tests::load::Caller;
use cmtp_tests::{Node, http, reserve_port, until};
use tempfile::TempDir;

use super::scene::has;

/// A node and a caller.
pub(crate) struct Site {
    pub(crate) node: Node,
    pub(crate) caller: Arc<Caller>,
    connection: Connection,
    http: u16,

    folder: TempDir,
}

impl Site {
    /// Starts a node that connects to NATS at `url`, with `config` appended to its configuration.
    pub(crate) async fn new(url: &str, config: &str) -> Self {
        Self::in_environment(url, config, ("CMTPD_BUS", "")).await
    }

    /// Like [`Self::new`], with an environment variable set.
    pub(crate) async fn in_environment(url: &str, config: &str, set: (&str, &str)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let http = reserve_port();
        let config = format!("bus = \"{url}\"\n[http]\nlisten = \"127.0.0.1:{http}\"\n{config}");
        let variable = format!("{}={}", set.0, set.1);
        let node = tokio::task::block_in_place(|| {
            Node::start_in(folder.path(), &config, &["env", &variable])
        });
        let caller = Arc::new(Caller::new(&node));
        let connection = caller.connect().await;
        Self { node, caller, connection, http, folder }
    }

    /// Replaces text in the configuration and makes the node reload it.
    pub(crate) fn reload(&self, from: &str, to: &str) {
        let file = self.folder.path().join("cmtpd.toml");
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(text.contains(from), "{text}");
        std::fs::write(&file, text.replace(from, to)).unwrap();
        self.node.signal("HUP");
    }

    pub(crate) async fn call(&self, target: &str, body: &str) -> Answer {
        let request = self.caller.write(&self.connection, target, body);
        self.connection.send(&request).await.unwrap()
    }

    /// Calls until the response has this status.
    pub(crate) async fn until(&self, target: &str, status: Status) -> Answer {
        let mut answer = self.call(target, "again").await;
        until(&format!("{target} is answered with {}", status.0), async || {
            if answer.status() != status {
                answer = self.call(target, "again").await;
            }
            answer.status() == status
        })
        .await;
        answer
    }

    /// Calls with `body` until a service replies.
    pub(crate) async fn until_replied(&self, target: &str, body: &str) {
        until(body, async || self.call(target, body).await.is_success()).await;
    }

    pub(crate) fn log(&self) -> String {
        self.node.log()
    }

    /// Waits until the log contains `text`.
    pub(crate) async fn logged(&self, text: &str) {
        until(text, async || self.log().contains(text)).await;
    }

    /// Waits until `/healthz` contains `text`. The status must be 200 throughout.
    pub(crate) async fn healthy(&self, text: &str) {
        until(text, async || self.page("/healthz").contains(text)).await;
    }

    pub(crate) fn page(&self, path: &str) -> String {
        // The node announces its QUIC listener before it opens the HTTP listener.
        let (head, body) = loop {
            if let Ok(page) = http::get(self.http, path) {
                break page;
            }
        };
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        String::from_utf8(body).unwrap()
    }
}

/// Returns the write outcome that a response reports.
pub(crate) fn outcome(answer: &Answer) -> &'static str {
    match (has(answer, FieldIndex::NO_EFFECT), has(answer, FieldIndex::OUTCOME_UNKNOWN)) {
        (true, false) => "no effect",
        (false, true) => "unknown",
        _ => "done",
    }
}

/// Returns read and write routes to a plain service on the subject of the same name.
pub(crate) fn plain(subject: &str) -> String {
    let route =
        |opcode| format!("[[route]]\ntarget = \"{opcode}:{subject}\"\nto = \"nats:{subject}\"\n");
    ["0xS", "0xSW"].map(route).concat()
}
