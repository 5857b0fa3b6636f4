//! A stream on a real nats-server, and the commands that copy events to it and from it.

use std::process::Command;

use async_nats::jetstream::consumer::pull::OrderedConfig;
use async_nats::jetstream::{self, Context, Message, stream};
use futures::{Stream, StreamExt};

use crate::{Home, NatsServer, Node};

/// A server with the stream `SHOP`, which has the subjects `shop.>`. Whatever fails here panics.
pub struct Shop {
    /// It keeps the stream where it is killed.
    pub server: NatsServer,
    home: Home,
    token: String,
}

impl Shop {
    /// With somebody who may do everything with the node's events, and read its State.
    pub async fn new(node: &Node) -> Self {
        let home = Home::new();
        let server = NatsServer::start_with(&["-js", "-sd", &home.file("store").to_string_lossy()]);
        let token =
            node.grant(&home.did, &["--scope", "0xE:**", "--write", "0xE:**", "--scope", "0xS:**"]);
        let shop = Self { server, home, token };
        let config = stream::Config {
            name: "SHOP".to_owned(),
            subjects: vec!["shop.>".to_owned()],
            ..Default::default()
        };
        shop.context().await.create_stream(config).await.expect("a stream");
        shop
    }

    /// On a connection of its own.
    pub async fn context(&self) -> Context {
        jetstream::new(async_nats::connect(&self.server.url).await.expect("the server runs"))
    }

    /// `cmtp jetstream export` or `import`.
    pub fn command(&self, direction: &str, url: &str, subject: &str) -> Command {
        let mut command = self.home.command();
        command.args(["jetstream", direction, url, "--subject", subject]);
        command.args(["--bus", &self.server.url, "--token", &self.token]);
        command
    }

    /// All messages of a subject, as they come; a minute is waited for each.
    pub async fn messages(&self, subject: &str) -> impl Stream<Item = Message> + Unpin + use<> {
        let config = OrderedConfig { filter_subject: subject.to_owned(), ..Default::default() };
        let consumer = self.context().await.create_consumer_on_stream(config, "SHOP").await;
        let messages = consumer.expect("a consumer").messages().await.expect("its messages");
        Box::pin(futures::stream::unfold(messages, async |mut messages| {
            let next =
                tokio::time::timeout(std::time::Duration::from_secs(60), messages.next()).await;
            Some((next.expect("a message comes")?.expect("a message"), messages))
        }))
    }
}
