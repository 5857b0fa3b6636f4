//! A stream on a real nats-server, and the commands that copy events to it and from it.

use std::fs;
use std::process::{Child, Command};
use std::time::Duration;

use async_nats::jetstream::consumer::pull::OrderedConfig;
use async_nats::jetstream::{self, Context, Message, stream};
use futures::{Stream, StreamExt};

use crate::{Capture, Home, NatsServer, Node, reserve_port, signal, stop, until};

/// A server with the stream `SHOP`, which has the subjects `shop.>`. All methods panic on failure.
pub struct Shop {
    /// The server. The stream survives if it is killed.
    pub server: NatsServer,
    /// The other servers of a cluster.
    pub peers: Vec<NatsServer>,
    /// The home of the commands, which also contains the servers' files.
    pub home: Home,
    token: String,
}

impl Shop {
    /// Starts a server, with a caller that has full access to the node's events and can read State.
    pub async fn new(node: &Node) -> Self {
        Self::with(node, "", stream::Config::default()).await
    }

    /// Like [`Shop::new`], with `settings` in the server's `jetstream` block and `config` for the
    /// stream.
    pub async fn with(node: &Node, settings: &str, config: stream::Config) -> Self {
        let home = Home::new();
        let server = serve(&home, "only", settings, "");
        Self::open(node, home, vec![server], config).await
    }

    /// Like [`Shop::new`], with three servers and three replicas of the stream.
    pub async fn cluster(node: &Node) -> Self {
        let home = Home::new();
        let ports = [(); 3].map(|()| reserve_port());
        let routes = ports.map(|port| format!("nats://127.0.0.1:{port}"));
        let servers = ports.map(|port| {
            let cluster = format!(
                "cluster {{ name: shop, listen: \"127.0.0.1:{port}\", routes: {routes:?} }}"
            );
            serve(&home, &format!("server-{port}"), "", &cluster)
        });
        let config = stream::Config { num_replicas: 3, ..Default::default() };
        Self::open(node, home, servers.into(), config).await
    }

    async fn open(
        node: &Node,
        home: Home,
        mut peers: Vec<NatsServer>,
        mut config: stream::Config,
    ) -> Self {
        let token =
            node.grant(&home.did, &["--read", "0xE:**", "--write", "0xE:**", "--read", "0xS:**"]);
        let shop = Self { server: peers.remove(0), peers, home, token };
        config.name = "SHOP".to_owned();
        if config.subjects.is_empty() {
            config.subjects = vec!["shop.>".to_owned()];
        }
        let context = shop.context().await;
        // A cluster elects a leader first.
        until("a stream", async || context.create_stream(config.clone()).await.is_ok()).await;
        shop
    }

    /// Returns a JetStream context on a new connection.
    pub async fn context(&self) -> Context {
        jetstream::new(async_nats::connect(&self.server.url).await.expect("the server runs"))
    }

    /// The stream, with its current state.
    pub async fn stream(&self) -> stream::Stream {
        self.context().await.get_stream("SHOP").await.expect("the stream")
    }

    /// `cmtp jetstream export` or `import`.
    pub fn command(&self, direction: &str, url: &str, subject: &str) -> Command {
        let mut command = self.home.command();
        command.args(["jetstream", direction, url, "--subject", subject]);
        command.args(["--bus", &self.server.url, "--token", &self.token]);
        command
    }

    /// Streams all messages of a subject, waiting up to a minute for each.
    pub async fn messages(&self, subject: &str) -> impl Stream<Item = Message> + Unpin + use<> {
        let config = OrderedConfig { filter_subject: subject.to_owned(), ..Default::default() };
        let consumer = self.context().await.create_consumer_on_stream(config, "SHOP").await;
        let messages = consumer.expect("a consumer").messages().await.expect("its messages");
        Box::pin(futures::stream::unfold(messages, async |mut messages| {
            let next = tokio::time::timeout(Duration::from_secs(60), messages.next()).await;
            Some((next.expect("a message comes")?.expect("a message"), messages))
        }))
    }
}

/// Starts a server with `settings` in its `jetstream` block, and `rest` after it.
fn serve(home: &Home, name: &str, settings: &str, rest: &str) -> NatsServer {
    let (store, file) = (home.file(name), home.file(&format!("{name}.conf")));
    let config = format!(
        "server_name: {name}\njetstream {{\nstore_dir: {store:?}\n{settings}\n}}\n{rest}\n"
    );
    fs::write(&file, config).expect("the configuration is written");
    NatsServer::start_with(&["--config", &file.to_string_lossy()])
}

/// A background command, such as an export, with its standard error. It is killed on drop. All
/// methods panic on failure.
pub struct Bridge {
    child: Child,
    capture: Capture,
}

impl Bridge {
    /// Starts the command.
    pub fn start(command: &mut Command) -> Self {
        let capture = Capture::new();
        Self { child: capture.attach(command).spawn().expect("cmtp starts"), capture }
    }

    /// Its standard error so far.
    pub fn log(&self) -> String {
        self.capture.log()
    }

    /// See [`Capture::assert_log_lacks`].
    #[track_caller]
    pub fn assert_log_lacks(&self, secret: &str) {
        self.capture.assert_log_lacks(secret);
    }

    /// Waits until it has printed `text`.
    pub async fn says(&self, text: &str) {
        until(text, async || self.log().contains(text)).await;
    }

    /// Waits until it exits, and checks that it did so with this code and printed `text`.
    pub async fn exits(mut self, code: i32, text: &str) {
        self.await_exit(code).await;
        assert!(self.log().contains(text), "{text}");
    }

    async fn await_exit(&mut self, code: i32) {
        until("cmtp exits", async || self.child.try_wait().expect("it was started").is_some())
            .await;
        assert_eq!(self.child.wait().expect("it has exited").code(), Some(code));
    }

    /// Sends SIGTERM, waits for a clean exit, and returns its standard error.
    pub async fn terminate(mut self) -> String {
        signal(self.child.id(), "TERM");
        self.await_exit(143).await;
        self.log()
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        stop(&mut self.child);
    }
}
