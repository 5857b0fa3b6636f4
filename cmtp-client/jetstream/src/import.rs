//! `cmtp jetstream import`.
//!
//! A redelivered message produces the same request, which the node executes once (IDM-2). The
//! request id is derived from the stream, the sequence, and a time in the durable consumer's
//! metadata.

mod consumer;
mod gaps;
mod history;

use std::pin::pin;
use std::time::Duration;

use anyhow::anyhow;
use async_nats::HeaderMap;
use async_nats::jetstream::{Context, Message};
use clap::Args;
use cmtp_client::{Beginning, Channel, Events, EventsError, Request};
use cmtp_codec::{Digest, Field, Fqmn};
use cmtp_spec::limits;
use futures::{StreamExt, TryStreamExt};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Builder;

use crate::channels::channel_target;
use crate::commands::jetstream::import::consumer::{Durable, Pull};
use crate::commands::jetstream::import::history::RestoreDetector;
use crate::commands::jetstream::{BridgeArgs, Halt, retry};
use crate::exit::{Exit, Failure, Outcome};
use crate::remote::{Remote, Stopped, check_write};
use crate::terminal::printable;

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
pub(crate) struct Import {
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

/// A running import.
struct Importer<'a> {
    channel: &'a Channel,
    target: &'a Fqmn,
    concurrency: usize,
    history: RestoreDetector,
    /// Cancelled by a stop signal.
    stop: &'a CancellationToken,
}

impl Import {
    pub(super) fn run(self) -> Outcome {
        let BridgeArgs { url, caller, .. } = &self.bridge;
        url.check_direct("a JetStream bridge")?;
        let target = channel_target(url, "0xEW").map_err(Failure::usage)?;
        Remote::new(caller, url).run_with_shutdown(&target, async |channel, shutdown| {
            let mut durable = shutdown.or(self.open(channel, &target)).await??;
            let stop = CancellationToken::new();
            let importer = Importer {
                channel,
                target: &target,
                concurrency: self.concurrency.into(),
                history: RestoreDetector::default(),
                stop: &stop,
            };
            let mut work = pin!(importer.run(&mut durable));
            let signal = match shutdown.or(&mut work).await {
                Ok(ended) => return ended,
                Err(signal) => signal,
            };
            // A message that is published but not acknowledged would come twice after a long stop.
            stop.cancel();
            let _best_effort = shutdown.or(timeout(GRACE, work)).await;
            Err(signal.into())
        })
    }

    async fn open(&self, channel: &Channel, target: &Fqmn) -> Result<Durable<'_>, Stopped> {
        let name = format!("cmtp-{}", self.bridge.fingerprint(channel, target).await?);
        let context = self.bridge.connect().await?;
        let stream = match &self.stream {
            Some(stream) => self.check_stream(&context, stream).await.map(|()| stream.clone())?,
            None => self.bridge.find_stream(&context).await?,
        };
        let durable = Durable::new(self, context, stream, name, format!("to {target}"));
        if self.from.is_none() && retry("JetStream", async || durable.may_repeat().await).await? {
            self.check_first_import(channel, durable.stream()).await?;
        }
        Ok(durable)
    }

    /// Fails unless the channel is empty, because a removed consumer leaves no trace in NATS.
    async fn check_first_import(&self, channel: &Channel, stream: &str) -> Result<(), Stopped> {
        let target = channel_target(&self.bridge.url, "0xE")?;
        let mut events = Events::new(channel.clone(), target, Beginning::Now);
        let cause = match events.subscribe().await {
            Ok(()) if events.previous() == Some(0) => return Ok(()),
            Ok(()) => "the channel has events",
            Err(EventsError::Refused(_)) => "import may not read the channel",
            Err(error) => return Err(error.into()),
        };
        let error = anyhow!(
            "stream {} has no consumer for this import, and {cause}, so its messages may be published already. \
             Start import once with --from and the first sequence that the channel lacks, or with --from 1 for all",
            printable(stream)
        );
        Err(Stopped::Failed(Failure::new(Exit::Rejected, error)))
    }

    /// Checks that a stream can have messages of the subject. The server would accept a consumer
    /// that never gets any.
    async fn check_stream(&self, context: &Context, name: &str) -> Result<(), Stopped> {
        if self.bridge.streams(context).await?.iter().any(|found| found == name) {
            return Ok(());
        }
        let stream = context.get_stream(name).await.map_err(|error| {
            let error = printable(&error.to_string());
            anyhow!("--stream {name}: {error}; list the streams: nats stream ls")
        })?;
        let config = &stream.cached_info().config;
        if config.mirror.is_some() || config.sources.is_some() || config.subject_transform.is_some()
        {
            return Ok(());
        }
        let (subject, has) = (&self.bridge.subject, printable(&config.subjects.join(", ")));
        Err(anyhow!("--stream {name} has no subject that matches {subject}; it has {has}").into())
    }
}

impl Importer<'_> {
    async fn run(&self, durable: &mut Durable<'_>) -> Result<(), Stopped> {
        let label = format!("stream {}", durable.stream());
        let ended =
            retry(&label, async || self.copy(durable).await.inspect_err(|_| durable.failed()))
                .await;
        // If this fails, the next start has an older position and may report a false gap.
        let _best_effort = timeout(GRACE, durable.save(&self.history)).await;
        ended
    }

    async fn copy(&self, durable: &mut Durable<'_>) -> Result<(), Halt> {
        // An idle import checks the node too: events that a restore has lost are missing either
        // way.
        while let Some(checked) =
            self.stop.run_until_cancelled(self.history.check(self.channel)).await
        {
            checked?;
            let pull = durable.prepare(&self.history).await?;
            let imported = match self.history.is_restored() {
                true => Ok(()),
                false => self.import(&pull, durable).await,
            };
            if self.history.is_restored() {
                return Err(durable.cannot_resume(RESTORED));
            }
            imported?;
        }
        Ok(())
    }

    /// Imports the messages of one pull request.
    async fn import(&self, pull: &Pull, durable: &mut Durable<'_>) -> Result<(), Halt> {
        let messages = pull.messages().await?.take_until(self.stop.cancelled());
        let mut published = pin!(
            messages
                .map(|message| {
                    let message = message.map_err(Halt::nats)?;
                    Ok::<_, Halt>(self.publish(message, pull.id_time))
                })
                .try_buffered(self.concurrency)
        );
        while let Some(sequence) = published.try_next().await? {
            durable.imported(sequence);
        }
        Ok(())
    }

    /// Publishes and acknowledges a message, and returns its stream sequence.
    async fn publish(&self, message: Message, id_time: u64) -> Result<u64, Halt> {
        let request = request(&message, self.target, id_time)?;
        // This only ends the pull request; `copy` reports the restore.
        let lost = || Halt::nats("the node was restored");
        self.history.check(self.channel).await?;
        if self.history.is_restored() {
            return Err(lost());
        }
        let before = self.history.last_event();
        let response = check_write(self.target, self.channel.call(request).await)?;
        self.history.published(before, &response);
        if self.history.is_restored() {
            return Err(lost());
        }
        message.ack().await.map_err(Halt::nats)?;
        Ok(message.info().map_err(Halt::nats)?.stream_sequence)
    }
}

fn request(message: &Message, target: &Fqmn, time: u64) -> anyhow::Result<Request> {
    let info =
        message.info().map_err(|error| anyhow!("a message is not from JetStream: {error}"))?;
    // Include the publish time: a server that lost its last messages reuses their sequences.
    let origin = format!(
        "{} {}:{} {}",
        info.consumer,
        info.stream,
        info.stream_sequence,
        info.published.unix_timestamp_nanos()
    );
    let random = Digest::of(origin.as_bytes()).0.first_chunk().copied().unwrap_or_default();
    let id = Builder::from_unix_timestamp_millis(time, &random).into_uuid();
    // NATS keeps the case of header names. The usual spelling wins, so that a redelivery makes the
    // same request.
    let headers = message.headers.iter().flat_map(HeaderMap::iter);
    let content_type = headers
        .map(|(name, values)| (name.to_string(), values))
        .filter(|(name, _)| name.eq_ignore_ascii_case(CONTENT_TYPE))
        .min_by_key(|(name, _)| (name != CONTENT_TYPE, name.clone()))
        .and_then(|(_, values)| values.first());
    let content_type = content_type.and_then(|it| Field::new("content-type", it.to_string()).ok());
    let mut request = Request::new(target.clone())
        .body(message.payload.clone())
        .field(Field::new("key", message.subject.to_string())?);
    if let Some(content_type) = content_type {
        request = request.field(content_type);
    }
    Ok(request.repeatable(id).valid_for(VALID))
}

const RESTORED: &str = "the node was restored from a backup and may have lost imported events";
const CONTENT_TYPE: &str = "Content-Type";
/// Leaves ten minutes for clock skew.
const VALID: Duration = Duration::from_secs(limits::ID_WINDOW - 600);
/// Time that a shutdown waits for messages in flight. `docker stop` kills after ten seconds.
const GRACE: Duration = Duration::from_secs(8);
