//! `cmtp jetstream`: a bridge between a channel and NATS JetStream.

use anyhow::anyhow;
use clap::{Args, Subcommand};
use cmtp_client::Channel;
use cmtp_client_jetstream::{Bridge, BridgeError, Export, Import};
use cmtp_codec::Fqmn;

use crate::caller::CallerArgs;
use crate::channels::channel_target;
use crate::endpoint::Endpoint;
use crate::exit::{Exit, Failure, Outcome};
use crate::rejection::{Rejection, failed, failed_write};
use crate::remote::{Remote, Stopped};
use crate::terminal::say;

/// Copy events to or from NATS JetStream.
///
///   cmtp jetstream export cmtp://127.0.0.1/orders --bus nats://127.0.0.1:4222 --subject orders.placed
///   cmtp jetstream import cmtp://127.0.0.1/payments --bus nats://127.0.0.1:4222 --subject 'payments.>'
#[derive(Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Jetstream {
    Export(ExportArgs),
    Import(ImportArgs),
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

impl BridgeArgs {
    fn at<'a>(&'a self, channel: &'a Channel, target: &'a Fqmn) -> Bridge<'a> {
        Bridge {
            channel,
            target,
            bus: &self.bus,
            subject: &self.subject,
            domain: self.domain.as_deref(),
            on_warning: |warning| say!("cmtp: {warning}"),
        }
    }
}

/// Copy a channel's events or State's changes to JetStream, exactly once and in order.
///
/// Runs until it is stopped. After an outage on either side, it resumes after the subject's last
/// message, so nothing else may publish on that subject. Data that the node erases later stays in
/// the stream. It reports events that expired before they were copied, and exits if a restore of
/// the node has lost events that it copied.
///
///   cmtp jetstream export cmtp://127.0.0.1/orders --bus nats://127.0.0.1:4222 --subject orders.placed
///   cmtp jetstream export cmtp://127.0.0.1/0xS:0x001 --bus nats://127.0.0.1:4222 --subject changes
///
/// Exit codes: 1 rejected by the node or the node was restored, 2 usage error or the subject can't
/// be resumed, 3 the node or NATS is unreachable, 130 Ctrl-C, 143 SIGTERM.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    bridge: BridgeArgs,
    /// Skip the events before this number.
    ///
    /// Use it for one start only. If it stays in a service's command, every start that finds the
    /// subject empty exports these events again.
    #[arg(long, value_name = "NUMBER")]
    from: Option<u64>,
}

impl ExportArgs {
    fn run(self) -> Outcome {
        let BridgeArgs { url, caller, subject, .. } = &self.bridge;
        url.check_direct("a JetStream bridge")?;
        let target = channel_target(url, "0xE").map_err(Failure::usage)?;
        if subject.contains(['*', '>']) {
            return Err(
                anyhow!("--subject {subject}: events go to one subject, without * and >").into()
            );
        }
        Remote::new(caller, url).run(&target, async |channel| {
            let export = Export { bridge: self.bridge.at(channel, &target), from: self.from };
            export.run().await.map_err(stopped)
        })
    }
}

/// Publish a JetStream subject's messages to a channel, exactly once and in order.
///
/// Runs until it is stopped. It creates a durable consumer and resumes from it. The subject may
/// contain * and >; each message's subject becomes the event's key. It reports messages that the
/// stream discarded before they were copied. It exits if the node was restored from a backup, or if
/// a failure left messages in flight for more than 45 minutes.
///
///   cmtp jetstream import cmtp://127.0.0.1/payments --bus nats://127.0.0.1:4222 --subject 'payments.>'
///
/// Exit codes: 1 rejected by the node or it can't resume safely, 2 usage error, 3 the node or NATS
/// is unreachable, 130 Ctrl-C, 143 SIGTERM.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    bridge: BridgeArgs,
    /// The stream to read. Needed for a mirror, for a stream with sources only, and if several
    /// streams match the subject.
    #[arg(long, value_name = "NAME")]
    stream: Option<String>,
    /// Skip the messages before this stream sequence. It applies only when the consumer is created,
    /// and is then needed unless the stream or the channel is empty.
    #[arg(long, value_name = "SEQUENCE", value_parser = clap::value_parser!(u64).range(1..))]
    from: Option<u64>,
    /// Number of messages in flight, 1 to 256. More than one is faster, but may reorder events.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    concurrency: u16,
}

impl ImportArgs {
    fn run(self) -> Outcome {
        let BridgeArgs { url, caller, .. } = &self.bridge;
        url.check_direct("a JetStream bridge")?;
        let target = channel_target(url, "0xEW").map_err(Failure::usage)?;
        let events = channel_target(url, "0xE").map_err(Failure::usage)?;
        Remote::new(caller, url).run_with_shutdown(&target, async |channel, shutdown| {
            let import = Import {
                bridge: self.bridge.at(channel, &target),
                events: &events,
                stream: self.stream.as_deref(),
                from: self.from,
                concurrency: self.concurrency,
            };
            import.run(shutdown).await.map_err(stopped)
        })
    }
}

/// Checks a subject. JetStream would treat an empty one as "all subjects".
fn subject(text: &str) -> Result<String, &'static str> {
    if text.contains(char::is_whitespace) || text.split('.').any(str::is_empty) {
        return Err("expected dot-separated words without spaces, such as orders.placed");
    }
    Ok(text.to_owned())
}

/// Chooses the exit code and the advice for an error.
fn stopped(error: BridgeError) -> Stopped {
    let failure = match error {
        BridgeError::Signal(signal) => return signal.into(),
        BridgeError::Events(error) => return error.into(),
        BridgeError::Read(error) => failed(error),
        BridgeError::Write(error) => failed_write(error),
        BridgeError::Rejected(ref response) => {
            return Stopped::new(Rejection::of(response), error);
        }
        BridgeError::Connect { .. } => Failure::no_node(error),
        BridgeError::Diverged { .. }
        | BridgeError::MayRepeat { .. }
        | BridgeError::CannotResume { .. } => Failure::new(Exit::Rejected, error),
        _ => Failure::usage(error),
    };
    Stopped::Failed(failure)
}
