//! `cmtp jetstream`: a bridge between a channel and NATS JetStream. It has no local state.

mod export;
mod import;

use std::fmt::Display;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use async_nats::jetstream::context::RequestErrorKind;
use async_nats::jetstream::response::Response;
use async_nats::jetstream::{self, Context, ErrorCode};
use clap::{Args, Subcommand};
use cmtp_client::Channel;
use cmtp_client::bus::{self, BusUrl};
use cmtp_codec::{Digest, Fqmn};
use serde::Deserialize;
use serde_json::json;

use crate::caller::CallerArgs;
use crate::endpoint::Endpoint;
use crate::exit::{Failure, Outcome};
use crate::rejection::failed;
use crate::remote::Stopped;
use crate::terminal::{printable, say};

/// Copy events to or from NATS JetStream.
///
///   cmtp jetstream export cmtp://127.0.0.1/orders --bus nats://127.0.0.1:4222 --subject orders.placed
///   cmtp jetstream import cmtp://127.0.0.1/payments --bus nats://127.0.0.1:4222 --subject 'payments.>'
#[derive(Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Jetstream {
    Export(export::Export),
    Import(import::Import),
}

impl Jetstream {
    pub(crate) fn run(self) -> Outcome {
        match self {
            Self::Export(export) => export.run(),
            Self::Import(import) => import.run(),
        }
    }
}

/// The channel and the subject to bridge.
#[derive(Args)]
struct BridgeArgs {
    /// Channel: cmtp://HOST:PORT/CHANNEL, or CHANNEL with CMTP_URL
    url: Endpoint,
    /// NATS server, such as nats://127.0.0.1:4222; TLS and credentials work as for `cmtpd serve`.
    #[arg(long, value_name = "URL", env = "CMTP_BUS", hide_env_values = true)]
    bus: String,
    /// Subject of an existing stream.
    #[arg(long, value_parser = subject)]
    subject: String,
    /// The JetStream domain of the stream [default: that of the server]
    #[arg(long, value_name = "NAME")]
    domain: Option<String>,
    #[command(flatten)]
    caller: CallerArgs,
}

/// The reason that copying stopped.
enum Halt {
    /// A NATS error, which is retried.
    Nats(String),
    Stopped(Stopped),
}

impl Halt {
    fn nats(error: impl Display) -> Self {
        Self::Nats(printable(&error.to_string()))
    }
}

impl<T: Into<Stopped>> From<T> for Halt {
    fn from(stopped: T) -> Self {
        Self::Stopped(stopped.into())
    }
}

impl BridgeArgs {
    /// Connects to JetStream.
    async fn connect(&self) -> Result<Context, Stopped> {
        let url: BusUrl = self.bus.parse().context("--bus")?;
        let client = bus::connect(url.reveal(), "cmtp jetstream").await;
        let client = client.with_context(|| format!("can't connect to NATS at {url}"));
        let client = client.map_err(|it| Stopped::Failed(Failure::no_node(it)))?;
        Ok(match &self.domain {
            Some(domain) => jetstream::with_domain(client, domain),
            None => jetstream::new(client),
        })
    }

    /// Returns a stable name for this combination of node, target and subject.
    async fn fingerprint(&self, channel: &Channel, target: &Fqmn) -> Result<String, Stopped> {
        let node = channel.connect().await.map_err(|it| Stopped::Failed(failed(it.into())))?.node();
        let digest = Digest::of(format!("{node} {target} {}", self.subject).as_bytes()).to_string();
        Ok(format!("{digest:.32}"))
    }

    /// Returns the name of the only stream that has the subject.
    async fn find_stream(&self, context: &Context) -> Result<String, Stopped> {
        match &self.streams(context).await?[..] {
            [] => Err(anyhow!(
                "no stream has the subject {}; create one: nats stream add",
                self.subject
            )
            .into()),
            [name] => Ok(name.clone()),
            names => Err(anyhow!(
                "several streams have subjects that match {}: {}; run one import for each, with --stream NAME",
                self.subject,
                printable(&names.join(", "))
            )
            .into()),
        }
    }

    /// Lists the streams whose subjects overlap with the subject.
    async fn streams(&self, context: &Context) -> Result<Vec<String>, Stopped> {
        #[derive(Deserialize)]
        struct Names {
            streams: Option<Vec<String>>,
        }

        let unavailable = |error: &dyn Display| {
            anyhow!(
                "can't look up the stream of {}: {}; start nats-server with -js, and check --domain",
                self.subject,
                printable(&error.to_string())
            )
        };
        let filter = json!({ "subject": self.subject });
        retry("JetStream", async || match context.request("STREAM.NAMES", &filter).await {
            Ok(Response::Ok(Names { streams })) => Ok(streams.unwrap_or_default()),
            // A cluster that is electing a leader gives this error, or no response.
            Ok(Response::Err { error })
                if error.error_code() == ErrorCode::CLUSTER_NOT_AVAILABLE =>
            {
                Err(Halt::nats(error))
            }
            Err(error) if error.kind() == RequestErrorKind::TimedOut => Err(Halt::nats(error)),
            Ok(Response::Err { error }) => Err(unavailable(&error).into()),
            Err(error) => Err(unavailable(&error).into()),
        })
        .await
    }
}

/// Checks a subject. JetStream would treat an empty one as "all subjects".
fn subject(text: &str) -> Result<String, &'static str> {
    if text.contains(char::is_whitespace) || text.split('.').any(str::is_empty) {
        return Err("expected dot-separated words without spaces, such as orders.placed");
    }
    Ok(text.to_owned())
}

/// Repeats `attempt` after each NATS error, and prints the error unless it is the same as the last.
async fn retry<T>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, Halt>,
) -> Result<T, Stopped> {
    let mut last_error = None;
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(Halt::Stopped(stopped)) => return Err(stopped),
            Err(Halt::Nats(why)) if last_error.as_ref() == Some(&why) => {}
            Err(Halt::Nats(why)) => {
                say!("cmtp: {}: {}; trying again", printable(what), last_error.insert(why));
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

const RETRY_DELAY: Duration = Duration::from_millis(500);
