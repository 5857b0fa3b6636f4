//! NATS alone: async-nats, request and reply.

use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Args;
use futures::StreamExt;

use crate::load::Call;

/// Serve an echo on the subject that all NATS cells use. Prints a line when ready.
#[derive(Args)]
pub(crate) struct NatsEcho {
    url: String,
}

impl NatsEcho {
    #[tokio::main(worker_threads = 2)]
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let client = async_nats::connect(&self.url).await?;
        let mut requests = client.subscribe(SUBJECT).await?;
        client.flush().await?;
        println!("ready");
        while let Some(request) = requests.next().await {
            let inbox = request.reply.context("a request has a reply subject")?;
            client.publish(inbox, request.payload).await?;
        }
        Ok(())
    }
}

/// A request for each call.
#[derive(Clone)]
pub(crate) struct Request(async_nats::Client);

impl Request {
    pub(crate) async fn connect(url: &str) -> anyhow::Result<Self> {
        Ok(Self(async_nats::connect(url).await?))
    }
}

impl Call for Request {
    async fn call(&mut self, body: Bytes) -> anyhow::Result<usize> {
        Ok(self.0.request(SUBJECT, body).await?.payload.len())
    }
}

/// A JetStream publish for each call. JetStream acknowledges a message before it is durable.
#[derive(Clone)]
pub(crate) struct Publish(async_nats::Client);

impl Publish {
    /// Connects and starts with an empty stream on disk.
    pub(crate) async fn connect(url: &str) -> anyhow::Result<Self> {
        let client = async_nats::connect(url).await?;
        client.request("$JS.API.STREAM.DELETE.events", Bytes::new()).await?;
        client
            .request("$JS.API.STREAM.CREATE.events", r#"{"name":"events","storage":"file"}"#.into())
            .await?;
        Ok(Self(client))
    }
}

impl Call for Publish {
    async fn call(&mut self, body: Bytes) -> anyhow::Result<usize> {
        let ack = self.0.request("events", body.clone()).await?.payload;
        ensure!(ack.starts_with(br#"{"stream""#), "{ack:?}");
        Ok(body.len())
    }
}

pub(crate) const SUBJECT: &str = "bench.echo";
