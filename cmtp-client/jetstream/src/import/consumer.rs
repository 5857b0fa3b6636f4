//! The durable consumer of an import. Its metadata holds all that a restart needs.

use std::collections::HashMap;
use std::time::Duration;

use async_nats::datetime::DateTime;
use async_nats::jetstream::Context;
use async_nats::jetstream::consumer::{AckPolicy, Config, DeliverPolicy, Info, PullConsumer, pull};
use async_nats::jetstream::context::ConsumerInfoErrorKind;
use async_nats::jetstream::stream::{self, RetentionPolicy, Stream};
use cmtp_codec::display::printable;
use jiff::Timestamp;

use crate::error::{BridgeError, Halt};
use crate::import::gaps::Gaps;
use crate::import::history::RestoreDetector;
use crate::import::{Import, VALID};

/// A durable consumer, which is created if it does not exist.
pub(super) struct Durable<'a> {
    import: &'a Import<'a>,
    context: Context,
    stream: String,
    name: String,
    description: String,
    progress: Option<Progress>,
    /// The stream sequence up to which a message may be published but not acknowledged. `None`
    /// from a start or a failure until the consumer is read.
    unsure_until: Option<u64>,
}

/// The import's progress. It outlives a consumer that the server removes.
struct Progress {
    /// Distinguishes the stream from a later one with the same name.
    stream_created: DateTime,
    /// The stream sequence up to which no message is left to import.
    position: u64,
    id_time: u64,
    gaps: Gaps,
}

/// A consumer that is ready for a pull request.
pub(super) struct Pull {
    consumer: PullConsumer,
    /// The time in the ids of requests, in milliseconds since 1970.
    pub(super) id_time: u64,
}

impl<'a> Durable<'a> {
    pub(super) const fn new(
        import: &'a Import<'a>,
        context: Context,
        stream: String,
        name: String,
        description: String,
    ) -> Self {
        Self { import, context, stream, name, description, progress: None, unsure_until: None }
    }

    pub(super) fn stream(&self) -> &str {
        &self.stream
    }

    /// Returns the error for `cause`, with the steps to continue.
    pub(super) fn cannot_resume(&self, cause: &'static str) -> Halt {
        Halt::Fatal(BridgeError::CannotResume {
            cause,
            stream: printable(&self.stream),
            consumer: self.name.clone(),
            position: self.progress.as_ref().map_or(0, |progress| progress.position),
        })
    }

    /// Notes that the messages in flight may or may not be published.
    pub(super) const fn failed(&mut self) {
        self.unsure_until = None;
    }

    /// Notes a message that was published and acknowledged. Call it in the order of delivery.
    pub(super) fn imported(&mut self, sequence: u64) {
        let Some(progress) = &mut self.progress else { return };
        progress.gaps.received(sequence);
        // With more in flight, an earlier delivery may have been lost on the way.
        if self.import.concurrency == 1 {
            progress.position = progress.position.max(sequence);
        }
    }

    /// Returns whether the consumer is missing, and the stream may still have messages that an
    /// earlier one has imported.
    pub(super) async fn may_repeat(&self) -> Result<bool, Halt> {
        let stream = self.context.get_stream(&self.stream).await.map_err(Halt::nats)?;
        let stream::Info { state, config, .. } = stream.cached_info();
        match stream.consumer_info(&self.name).await {
            Ok(_) => Ok(false),
            Err(error) if error.kind() == ConsumerInfoErrorKind::NotFound => {
                Ok(state.messages > 0 && config.retention != RetentionPolicy::WorkQueue)
            }
            Err(error) => Err(Halt::nats(error)),
        }
    }

    /// Finds or creates the consumer, reports gaps, and renews the metadata when it is due.
    pub(super) async fn prepare(&mut self, history: &RestoreDetector) -> Result<Pull, Halt> {
        let stream = self.read_stream().await?;
        let info = match stream.consumer_info(&self.name).await {
            Ok(info) => info,
            Err(error) if error.kind() == ConsumerInfoErrorKind::NotFound => {
                self.create(&stream, history).await?
            }
            Err(error) => return Err(Halt::nats(error)),
        };
        let mut config = self.review(stream.cached_info(), &info, history)?;
        let (stored, pending) = (number(&config.metadata, ID_TIME), info.num_ack_pending);
        let has_stopped = config.metadata.remove(STOPPED).is_some();
        let delivered = if has_stopped { 0 } else { info.delivered.stream_sequence };
        self.unsure_until.get_or_insert(delivered);
        let id_time = self.renew(stored.unwrap_or_default(), pending, self.is_unsure(&info))?;
        config.metadata.insert(ID_TIME.to_owned(), id_time.to_string());
        config.max_ack_pending = self.import.concurrency.into();
        // The position changes all the time, and each update is a write to the cluster's metadata.
        if stored != Some(id_time)
            || has_stopped
            || config.max_ack_pending != info.config.max_ack_pending
            || history.is_unsaved(&info.config.metadata)
            || !info.config.metadata.contains_key(POSITION)
        {
            stream.update_consumer(config).await.map_err(Halt::nats)?;
        }
        if let Some(progress) = &mut self.progress {
            progress.id_time = id_time;
        }
        let consumer = stream.get_consumer(&self.name).await.map_err(Halt::nats)?;
        Ok(Pull { consumer, id_time })
    }

    /// Writes the position and the node's history to the metadata, before the import exits.
    pub(super) async fn save(&mut self, history: &RestoreDetector) -> Result<(), Halt> {
        if self.progress.is_none() {
            return Ok(());
        }
        let stream = self.read_stream().await?;
        let info = stream.consumer_info(&self.name).await.map_err(Halt::nats)?;
        let mut config = self.review(stream.cached_info(), &info, history)?;
        if !self.is_unsure(&info) {
            config.metadata.insert(STOPPED.to_owned(), "true".to_owned());
        }
        stream.update_consumer(config).await.map(drop).map_err(Halt::nats)
    }

    /// Returns whether a pending message may be published already.
    fn is_unsure(&self, info: &Info) -> bool {
        info.num_ack_pending > 0
            && self.unsure_until.is_none_or(|it| info.ack_floor.stream_sequence < it)
    }

    /// Returns the id time to use now. Fails if a message could then be published twice.
    fn renew(&self, stored: u64, pending: usize, is_unsure: bool) -> Result<u64, Halt> {
        let time = id_time(stored, now(), pending);
        if time != stored && is_unsure {
            return Err(self.cannot_resume(TOO_OLD));
        }
        Ok(time)
    }

    async fn read_stream(&mut self) -> Result<Stream, Halt> {
        let stream = self.context.get_stream(&self.stream).await.map_err(Halt::nats)?;
        let info = stream.cached_info();
        // A stream that was created again, or lost messages in a power cut, reuses sequences.
        self.progress.take_if(|progress| {
            progress.stream_created != info.created || progress.position > info.state.last_sequence
        });
        Ok(stream)
    }

    async fn create(&self, stream: &Stream, history: &RestoreDetector) -> Result<Info, Halt> {
        let stream::Info { state, config, .. } = stream.cached_info();
        let (start, id_time) = match &self.progress {
            Some(progress) => {
                // The same id time keeps messages after the position from being published twice.
                let is_unsure = progress.gaps.newest() > progress.position;
                let time = self.renew(progress.id_time, is_unsure.into(), is_unsure)?;
                (Some(progress.position + 1), time)
            }
            None => (self.import.from, now()),
        };
        let first = match &self.progress {
            Some(progress) => progress.position + 1,
            None => start.unwrap_or(state.first_sequence).max(1),
        };
        let mut metadata = HashMap::from([
            (ID_TIME.to_owned(), id_time.to_string()),
            (POSITION.to_owned(), (first - 1).to_string()),
        ]);
        history.write(&mut metadata);
        let is_queue = config.retention == RetentionPolicy::WorkQueue;
        let consumer = stream.create_consumer(Config {
            durable_name: Some(self.name.clone()),
            description: Some(self.description.clone()),
            filter_subject: self.import.bridge.subject.to_owned(),
            deliver_policy: match start {
                // A work queue has no acknowledged messages, and allows no other policy.
                Some(_) if is_queue && self.progress.is_some() => DeliverPolicy::All,
                Some(start_sequence) => DeliverPolicy::ByStartSequence { start_sequence },
                None => DeliverPolicy::All,
            },
            ack_policy: AckPolicy::Explicit,
            ack_wait: ACK_WAIT,
            max_ack_pending: self.import.concurrency.into(),
            metadata,
            ..Config::default()
        });
        let info = consumer.await.map_err(Halt::nats)?.cached_info().clone();
        let (stream, name) = (printable(&self.stream), &self.name);
        if self.progress.is_some() {
            self.import.bridge.warn(&format!(
                "stream {stream}: consumer {name} was removed; resuming at sequence {first}"
            ));
        } else if state.messages > 0 {
            self.import.bridge.warn(&format!(
                "stream {stream}: created consumer {name}; importing from sequence {first}, even if an earlier consumer \
                 did that"
            ));
        }
        Ok(info)
    }

    /// Updates the progress from the server's state, reports gaps, and returns the configuration
    /// with current metadata.
    fn review(
        &mut self,
        stream: &stream::Info,
        info: &Info,
        history: &RestoreDetector,
    ) -> Result<Config, Halt> {
        let progress = match self.progress.take() {
            Some(progress) => progress,
            None => self.load(stream, info, history)?,
        };
        let progress = self.progress.insert(progress);
        let is_idle = info.num_pending == 0 && info.num_ack_pending == 0;
        if let Some(gap) = progress.gaps.check(stream, is_idle) {
            self.import.bridge.warn(&format!("stream {}: {gap}", printable(&self.stream)));
        }
        let done =
            if info.num_ack_pending == 0 { u64::MAX } else { info.ack_floor.stream_sequence };
        progress.position = progress.position.max(progress.gaps.newest().min(done));
        let mut config = info.config.clone();
        config.metadata.insert(POSITION.to_owned(), progress.position.to_string());
        history.write(&mut config.metadata);
        Ok(config)
    }

    /// Reads what an earlier run left in the consumer.
    fn load(
        &self,
        stream: &stream::Info,
        info: &Info,
        history: &RestoreDetector,
    ) -> Result<Progress, Halt> {
        let Config { metadata, inactive_threshold, deliver_policy, .. } = &info.config;
        let id_time = number(metadata, ID_TIME).ok_or(BridgeError::NoMetadata)?;
        history.read(metadata);
        let (label, name) = (printable(&self.stream), &self.name);
        if !inactive_threshold.is_zero() {
            self.import.bridge.warn(&format!(
                "stream {label}: the server removes consumer {name} after {inactive_threshold:?} without an import, and the \
                 next start then imports every message again; remove inactive_threshold from the stream's consumer limits"
            ));
        }
        let is_start =
            |start_sequence| *deliver_policy == DeliverPolicy::ByStartSequence { start_sequence };
        if self.import.from.is_some_and(|from| !is_start(from)) {
            self.import.bridge.warn(&format!(
                "stream {label}: --from is ignored, because consumer {name} exists"
            ));
        }
        // The server moves the ack floor past discarded messages, so below the stream's first
        // message it proves nothing.
        let floor = info.ack_floor.stream_sequence;
        let is_reliable = floor >= stream.state.first_sequence
            || stream.config.retention != RetentionPolicy::Limits;
        let position = match number(metadata, POSITION) {
            Some(saved) if is_reliable => saved.max(floor),
            saved => saved.unwrap_or(floor),
        };
        let position = position.min(stream.state.last_sequence);
        let gaps = Gaps::new(self.import.bridge.subject, position);
        Ok(Progress { stream_created: stream.created, position, id_time, gaps })
    }
}

impl Pull {
    /// Sends a pull request within the consumer's limits, which the server or an operator may have
    /// set.
    pub(super) async fn messages(&self) -> Result<pull::Batch, Halt> {
        let Config { max_batch, max_expires, .. } = self.consumer.cached_info().config;
        let size = usize::try_from(max_batch).ok().filter(|&max| max > 0).unwrap_or(BATCH);
        let wait = if max_expires.is_zero() { WAIT } else { max_expires };
        let batch = self.consumer.batch().max_messages(size.min(BATCH)).expires(wait.min(WAIT));
        batch.messages().await.map_err(Halt::nats)
    }
}

/// Reads a number from a consumer's metadata.
pub(super) fn number(metadata: &HashMap<String, String>, key: &str) -> Option<u64> {
    metadata.get(key)?.parse().ok()
}

/// Keeps the stored time while redelivery is possible and the node still accepts it.
fn id_time(stored: u64, now: u64, pending: usize) -> u64 {
    let lasts = if pending > 0 && stored <= now { VALID - 5 * RENEWED } else { RENEWED };
    if Duration::from_millis(now.abs_diff(stored)) > lasts { now } else { stored }
}

fn now() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default()
}

/// Keys of the consumer's metadata.
const ID_TIME: &str = "cmtp-id-time";
const POSITION: &str = "cmtp-position";
/// Set while the import is stopped, if it has published none of the pending messages.
const STOPPED: &str = "cmtp-stopped";
const TOO_OLD: &str =
    "messages in flight may be published already, and are too old for the node to recognize";
const RENEWED: Duration = Duration::from_secs(60);
/// Time before a redelivery, which is harmless if the node is only slow.
const ACK_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of messages in one pull.
const BATCH: usize = 10_000;
const WAIT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_time_is_stable_while_redelivery_is_possible() {
        // Seconds since the time was stored, and unacknowledged messages.
        for (later, pending, stays) in
            [(59, 0, true), (61, 0, false), (2_699, 1, true), (2_701, 1, false)]
        {
            assert_eq!(id_time(7, 7 + later * 1000, pending) == 7, stays, "{later}, {pending}");
        }
    }
}
