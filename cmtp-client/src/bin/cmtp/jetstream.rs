//! `cmtp jetstream`: events between a node and a stream of NATS JetStream. Neither direction keeps a file of its own.

mod export;
mod import;

use std::fmt::Display;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use async_nats::jetstream::stream::Stream;
use async_nats::jetstream::{self, Context};
use clap::{Args, Subcommand};
use cmtp_client::NodeUrl;
use cmtp_client::bus::{self, BusUrl};

use crate::ask::Stopped;
use crate::caller::CallerArgs;
use crate::exit::{Failure, Outcome};
use crate::terminal::printable;

/// Copy events to a stream of NATS JetStream, or from one.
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

/// The two ends.
#[derive(Args)]
struct Ends {
    /// The channel at its node: cmtp://host:port/CHANNEL
    url: NodeUrl,
    /// The NATS server, such as nats://127.0.0.1:4222; TLS and credentials as for a node's bus.
    #[arg(long, value_name = "URL", env = "CMTP_BUS", hide_env_values = true)]
    bus: String,
    /// The subject, of a stream that is there.
    #[arg(long)]
    subject: String,
    #[command(flatten)]
    caller: CallerArgs,
}

/// Why copying does not go on.
enum Halt {
    /// For now.
    Bus(String),
    Stopped(Stopped),
}

impl Halt {
    fn bus(error: impl Display) -> Self {
        Self::Bus(printable(&error.to_string()))
    }
}

impl<T: Into<Stopped>> From<T> for Halt {
    fn from(stopped: T) -> Self {
        Self::Stopped(stopped.into())
    }
}

impl Ends {
    /// Finds the stream, and has `copy` begin anew whenever the bus was in its way.
    async fn keep(
        &self,
        mut copy: impl AsyncFnMut(&Context, &Stream) -> Result<(), Halt>,
    ) -> Result<(), Stopped> {
        let url: BusUrl = self.bus.parse().context("--bus")?;
        let client = bus::connect(url.reveal(), "cmtp jetstream").await;
        let client = client.with_context(|| format!("no bus at {url}"));
        let context = jetstream::new(client.map_err(|it| Stopped::Failed(Failure::no_node(it)))?);
        let missing = |error: &dyn Display| {
            let error = printable(&error.to_string());
            anyhow!(
                "no stream has the subject {} ({error}); start nats-server with -js, and make one: nats stream add",
                self.subject
            )
        };
        let name = context.stream_by_subject(&self.subject).await.map_err(|it| missing(&it))?;
        let mut said = None;
        loop {
            let copying = async {
                copy(&context, &context.get_stream(&name).await.map_err(Halt::bus)?).await
            };
            match copying.await {
                Ok(()) => return Ok(()),
                Err(Halt::Stopped(stopped)) => return Err(stopped),
                Err(Halt::Bus(why)) if said.as_ref() == Some(&why) => {}
                Err(Halt::Bus(why)) => eprintln!(
                    "cmtp: stream {}: {}; trying again",
                    printable(&name),
                    said.insert(why)
                ),
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}

const AGAIN: Duration = Duration::from_millis(500);
