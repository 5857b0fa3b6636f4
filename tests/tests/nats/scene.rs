//! Shared fixture of the NATS tests.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use async_nats::{Client, Message};
use cmtp_client::{Answer, Connection, Identity, Request};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::FieldIndex;
use cmtp_tests::load::Caller;
use cmtp_tests::{NatsServer, Node, reserve_port, round_trip};
use futures::StreamExt;
use tempfile::TempDir;

/// A nats-server, a node and a caller.
pub(crate) struct Scene {
    pub(crate) server: NatsServer,
    pub(crate) node: Node,
    pub(crate) caller: Arc<Caller>,
    pub(crate) connection: Connection,
    metrics: SocketAddr,
    _data: TempDir,
}

impl Scene {
    /// Starts a node with `config` appended to its configuration. `head` goes before the tables.
    pub(crate) async fn new(head: &str, config: &str) -> Self {
        Self::start(NatsServer::start(), head, config, &[]).await
    }

    /// Starts a node through `wrapper`, which receives the node's command line.
    pub(crate) async fn wrapped(server: NatsServer, config: &str, wrapper: &[&str]) -> Self {
        Self::start(server, "", config, wrapper).await
    }

    async fn start(server: NatsServer, head: &str, config: &str, wrapper: &[&str]) -> Self {
        let metrics = SocketAddr::from(([127, 0, 0, 1], reserve_port()));
        let config = format!(
            "bus = \"nats={}\"\n{head}\n[http]\nlisten = \"{metrics}\"\n{config}",
            server.url
        );
        let data = tempfile::tempdir().unwrap();
        let node = Node::start_in(data.path(), &config, wrapper);
        let caller = Arc::new(Caller::new(&node));
        let connection = caller.connect().await;
        Self { server, node, caller, connection, metrics, _data: data }
    }

    pub(crate) async fn client(&self) -> Client {
        async_nats::connect(&self.server.url).await.unwrap()
    }

    /// Calls `target` with a body, as a write if the target is a write form.
    pub(crate) async fn call(&self, target: &str, body: &str) -> Answer {
        let request = self.caller.write(&self.connection, target, body);
        self.connection.send(&request).await.unwrap()
    }

    /// Calls `target` with a field and a body.
    pub(crate) async fn call_with(&self, target: &str, name: &str, value: &[u8]) -> Answer {
        let field = Field::new(name, value.to_vec()).unwrap();
        let request = Request::new(Fqmn::parse(target).unwrap()).field(field).body("x");
        self.connection.call(request).await.unwrap()
    }

    /// Reads one of the node's counters.
    pub(crate) fn counter(&self, name: &str) -> u64 {
        let text = self.scrape();
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.unwrap_or_else(|| panic!("{name}: {text}")).parse().unwrap()
    }

    fn scrape(&self) -> String {
        // The node announces its QUIC listener before it opens the HTTP listener.
        let mut stream = loop {
            if let Ok(stream) = TcpStream::connect(self.metrics) {
                break stream;
            }
        };
        let request = "GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
        stream.write_all(request.as_bytes()).unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        text
    }
}

/// Passes each request on `subject` to `answer`, which need not reply.
pub(crate) async fn listen<F: Future<Output = ()> + Send>(
    client: &Client,
    subject: &str,
    mut answer: impl FnMut(Client, Message) -> F + Send + 'static,
) {
    let mut requests = client.subscribe(subject.to_owned()).await.unwrap();
    round_trip(client).await;
    let client = client.clone();
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            answer(client.clone(), request).await;
        }
    });
}

pub(crate) fn has(answer: &Answer, field: FieldIndex) -> bool {
    answer.fields().any(|there| there.name.index() == Some(field))
}

/// The identity of the services that routes here pin.
pub(crate) fn actor() -> Identity {
    Identity::from_seed(&[7; 32]).unwrap()
}

/// Returns read and write routes to a layered service of [`actor`], with `more` added to each.
pub(crate) fn route(target: &str, subject: &str, more: &str) -> String {
    plain_route(target, subject, &format!("actors = [\"{}\"]\n{more}", actor().did()))
}

/// Like [`route`], for a plain service.
pub(crate) fn plain_route(target: &str, subject: &str, more: &str) -> String {
    ["0xS", "0xSW"]
        .map(|opcode| {
            format!("[[route]]\ntarget = \"{opcode}:{target}\"\nto = \"nats:{subject}\"\n{more}\n")
        })
        .concat()
}
