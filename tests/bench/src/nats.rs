//! NATS: the server, an echo service, and load on JetStream.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::StreamExt;

use crate::load::Call;
use crate::peer::announce;
use crate::process::{Process, Server};

/// Starts nats-server. Its JetStream syncs each message before it acknowledges it.
pub(crate) fn start(program: &Path, folder: &Path) -> anyhow::Result<Server> {
    let (file, store) = (folder.join("nats.conf"), folder.display());
    let config = format!("jetstream {{ store_dir: \"{store}\", sync_interval: always }}\n");
    std::fs::write(&file, config)?;
    let mut command = Command::new(program);
    command.args(["--addr", "127.0.0.1", "--port", "-1", "--config"]).arg(file);
    let process = Process::start_logging(&mut command, LISTENING)?;
    let (_, address) = process.ready.split_once(LISTENING).context("nats-server's address")?;
    Ok(Server { address: format!("nats://{}", address.trim()), process })
}

/// Echoes the requests on [`SUBJECT`].
pub(crate) async fn serve(url: &str) -> anyhow::Result<()> {
    let client = async_nats::connect(url).await?;
    let mut requests = client.subscribe(SUBJECT).await?;
    client.flush().await?;
    announce(url);
    while let Some(request) = requests.next().await {
        let inbox = request.reply.context("a request has a reply subject")?;
        client.publish(inbox, request.payload).await?;
    }
    Ok(())
}

/// A JetStream publish for each call.
#[derive(Clone)]
pub(crate) struct Publish(async_nats::Client);

impl Publish {
    /// Connects, and creates the stream on disk unless it exists.
    pub(crate) async fn connect(url: &str) -> anyhow::Result<Self> {
        let client = async_nats::connect(url).await?;
        let stream = r#"{"name":"events","storage":"file"}"#;
        let response = client.request("$JS.API.STREAM.CREATE.events", stream.into()).await?;
        let response: serde_json::Value = serde_json::from_slice(&response.payload)?;
        ensure!(response["error"].is_null(), "can't create the stream: {response}");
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
const LISTENING: &str = "Listening for client connections on ";
