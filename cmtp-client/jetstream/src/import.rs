//! The import from JetStream.
//!
//! A redelivered message produces the same request, which the node executes once (IDM-2). The
//! request id is derived from the stream, the sequence, and a time in the durable consumer's
//! metadata.

mod consumer;
mod gaps;
mod history;

use std::pin::pin;
use std::time::Duration;

use async_nats::HeaderMap;
use async_nats::jetstream::{Context, Message};
use cmtp_base::program::Shutdown;
use cmtp_client_core::{Beginning, Events, EventsError, Request};
use cmtp_codec::display::printable;
use cmtp_codec::{Digest, Field, Fqmn};
use cmtp_spec::limits;
use futures::{StreamExt, TryStreamExt};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Builder;

use crate::bridge::Bridge;
use crate::error::{BridgeError, Halt};
use crate::import::consumer::{Durable, Pull};
use crate::import::history::RestoreDetector;

/// Publishes a subject's messages to a channel, exactly once.
pub struct Import<'a> {
    /// The two ends. The target is the channel's write form.
    pub bridge: Bridge<'a>,
    /// The channel's read form, with which a first import checks that the channel is empty.
    pub events: &'a Fqmn,
    /// The stream to read. By default, it is the only one that has the subject.
    pub stream: Option<&'a str>,
    /// The stream sequence at which a new consumer starts, from 1.
    pub from: Option<u64>,
    /// The number of messages in flight, from 1. More than one may reorder events.
    pub concurrency: u16,
}

/// A running import.
struct Importer<'a> {
    bridge: &'a Bridge<'a>,
    concurrency: usize,
    history: RestoreDetector,
    /// Cancelled by a stop signal.
    stop: &'a CancellationToken,
}

impl Import<'_> {
    /// Copies messages until a stop signal arrives, and then finishes those in flight.
    ///
    /// # Errors
    /// [`BridgeError`] for the signal, and for a failure that a retry can't fix.
    pub async fn run(&self, shutdown: &mut Shutdown) -> Result<(), BridgeError> {
        let mut durable = shutdown.or(self.open()).await.map_err(BridgeError::Signal)??;
        let stop = CancellationToken::new();
        let importer = Importer {
            bridge: &self.bridge,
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
        Err(BridgeError::Signal(signal))
    }

    async fn open(&self) -> Result<Durable<'_>, BridgeError> {
        let bridge = &self.bridge;
        let name = format!("cmtp-{}", bridge.fingerprint().await?);
        let context = bridge.connect().await?;
        let stream = match self.stream {
            Some(stream) => {
                self.check_stream(&context, stream).await.map(|()| stream.to_owned())?
            }
            None => bridge.find_stream(&context).await?,
        };
        let durable = Durable::new(self, context, stream, name, format!("to {}", bridge.target));
        if self.from.is_none()
            && bridge.retry("JetStream", async || durable.may_repeat().await).await?
        {
            self.check_first_import(durable.stream()).await?;
        }
        Ok(durable)
    }

    /// Fails unless the channel is empty, because a removed consumer leaves no trace in NATS.
    async fn check_first_import(&self, stream: &str) -> Result<(), BridgeError> {
        let mut events =
            Events::new(self.bridge.channel.clone(), self.events.clone(), Beginning::Now);
        let cause = match events.subscribe().await {
            Ok(()) if events.previous() == Some(0) => return Ok(()),
            Ok(()) => "the channel has events",
            Err(EventsError::Refused(_)) => "import may not read the channel",
            Err(error) => return Err(BridgeError::Events(error)),
        };
        Err(BridgeError::MayRepeat { stream: printable(stream), cause })
    }

    /// Checks that a stream can have messages of the subject. The server would accept a consumer
    /// that never gets any.
    async fn check_stream(&self, context: &Context, name: &str) -> Result<(), BridgeError> {
        if self.bridge.streams(context).await?.iter().any(|found| found == name) {
            return Ok(());
        }
        let stream =
            context.get_stream(name).await.map_err(|error| BridgeError::UnknownStream {
                stream: name.to_owned(),
                cause: printable(&error.to_string()),
            })?;
        let config = &stream.cached_info().config;
        if config.mirror.is_some() || config.sources.is_some() || config.subject_transform.is_some()
        {
            return Ok(());
        }
        Err(BridgeError::WrongStream {
            stream: name.to_owned(),
            subject: self.bridge.subject.to_owned(),
            has: printable(&config.subjects.join(", ")),
        })
    }
}

impl Importer<'_> {
    async fn run(&self, durable: &mut Durable<'_>) -> Result<(), BridgeError> {
        let label = format!("stream {}", durable.stream());
        let ended = self
            .bridge
            .retry(&label, async || self.copy(durable).await.inspect_err(|_| durable.failed()))
            .await;
        // If this fails, the next start has an older position and may report a false gap.
        let _best_effort = timeout(GRACE, durable.save(&self.history)).await;
        ended
    }

    async fn copy(&self, durable: &mut Durable<'_>) -> Result<(), Halt> {
        // An idle import checks the node too: events that a restore has lost are missing either
        // way.
        while let Some(checked) =
            self.stop.run_until_cancelled(self.history.check(self.bridge.channel)).await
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
        let request = request(&message, self.bridge.target, id_time)?;
        // This only ends the pull request; `copy` reports the restore.
        let lost = || Halt::nats("the node was restored");
        self.history.check(self.bridge.channel).await?;
        if self.history.is_restored() {
            return Err(lost());
        }
        let before = self.history.last_event();
        let response = self.bridge.channel.call(request).await.map_err(BridgeError::Write)?;
        if response.refused_at().is_some() {
            return Err(BridgeError::Rejected(Box::new(response)).into());
        }
        self.history.published(before, &response);
        if self.history.is_restored() {
            return Err(lost());
        }
        message.ack().await.map_err(Halt::nats)?;
        Ok(message.info().map_err(Halt::nats)?.stream_sequence)
    }
}

fn request(message: &Message, target: &Fqmn, time: u64) -> Result<Request, BridgeError> {
    let info =
        message.info().map_err(|error| BridgeError::NotJetStream { cause: error.to_string() })?;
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
        .field(Field::new("key", message.subject.to_string()).map_err(BridgeError::InvalidKey)?);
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
