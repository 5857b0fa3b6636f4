//! Publishing of journal entries to NATS JetStream. See `cmtp-spec/spec/19-audit-stream.md`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_nats::connection::State;
use async_nats::jetstream::context::{CreateStreamError, GetStreamError, PublishError};
use async_nats::jetstream::message::{PublishMessage, StreamMessage};
use async_nats::jetstream::stream::{
    self, LastRawMessageError, LastRawMessageErrorKind, StorageType,
};
use async_nats::jetstream::{self, Context, ErrorCode};
use bytes::Bytes;
use cmtp_codec::log::log_origin;
use cmtp_codec::{Entry, PublicKey};
use cmtp_server_core::config::AuditSettings;
use cmtp_server_core::upstream::nats::link::NatsLink;
use cmtp_server_core::upstream::nats::{AuditMetrics, Bus};
use cmtp_server_store::journal::{EntryBytes, Follower};
use cmtp_spec::{binding, limits};
use cmtp_view::printable;
use tokio::sync::watch;
use tokio::time::sleep;

/// Publishes the journal's durable entries in order, each exactly once.
///
/// One message is in flight at a time. The next one carries the entries that arrived meanwhile, up
/// to 512, so a server that is 10 ms away keeps up with 50,000 entries per second.
pub struct AuditStream {
    follower: Follower,
    bus: Arc<NatsLink>,
    /// Changes when a connection is lost or made.
    link: watch::Receiver<()>,
    name: String,
    subject: String,
    log_origin: String,
    settings: AuditSettings,
    metrics: AuditMetrics,
    /// The last known end of the stream, used if the stream has since been emptied.
    last: StreamEnd,
    /// The first entry of the last message that the server reported as a duplicate.
    duplicate: Option<u64>,
}

/// The end of the JetStream stream.
#[derive(Clone, Copy, Debug, Default)]
struct StreamEnd {
    /// Sequence number of the last message, or 0 if there is none.
    sequence: u64,
    /// The next entry to publish.
    next: u64,
}

impl AuditStream {
    pub fn new(
        bus: &Bus,
        follower: Follower,
        node: &PublicKey,
        log: u32,
        settings: AuditSettings,
        metrics: AuditMetrics,
    ) -> Self {
        let name = node.multibase();
        Self {
            follower,
            bus: Arc::clone(bus.main()),
            link: bus.main().changed(),
            name: format!("{}{name}", binding::AUDIT_STREAM_PREFIX),
            subject: format!("{}{name}", binding::AUDIT_SUBJECT_PREFIX),
            log_origin: log_origin(node, log),
            settings,
            metrics,
            last: StreamEnd::default(),
            duplicate: None,
        }
    }

    /// Publishes until the journal closes. Logs each failure once, and retries.
    pub async fn run(mut self) {
        let mut reported = None;
        loop {
            let mut link = self.link.clone();
            link.mark_unchanged();
            let halt = tokio::select! {
                // [AUS-3] After a lost connection, the node reads the last message again.
                _changed = link.changed() => Halt::Link,
                halt = self.follow(&mut reported) => halt,
            };
            match halt {
                Halt::Closed => return,
                // The first time, the message is usually in the stream and only its acknowledgement
                // was lost.
                Halt::Duplicate { first } if self.duplicate.replace(first) != Some(first) => {}
                Halt::Link => {}
                halt => self.report(&halt, &mut reported),
            }
            sleep(RETRY).await;
        }
    }

    fn report(&self, halt: &Halt, reported: &mut Option<String>) {
        // The text may include untrusted input from NATS.
        let (stream, text) = (self.name.as_str(), printable(&halt.to_string()));
        if reported.as_ref() == Some(&text) {
            return;
        }
        match halt {
            Halt::Ahead { .. } | Halt::Foreign { .. } => tracing::error!("stream {stream}: {text}"),
            _ => tracing::warn!("cannot publish entries to stream {stream}: {text}"),
        }
        *reported = Some(text);
    }

    /// Publishes until an error occurs or the journal closes.
    async fn follow(&mut self, reported: &mut Option<String>) -> Halt {
        let Some(client) = self.bus.client().await else { return Halt::Link };
        if client.connection_state() != State::Connected {
            return Halt::Link;
        }
        let context = jetstream::new(client);
        let mut end = match self.find_end(&context).await {
            Ok(end) => end,
            Err(halt) => return halt,
        };
        let name = self.name.clone();
        let mut recovered = |from: u64| {
            if reported.take().is_some() {
                tracing::info!("resumed publishing to stream {name} at entry {from}");
            }
        };
        // Only a stored message shows that the server has forgotten a duplicate's id.
        if self.duplicate != Some(end.next) {
            recovered(end.next);
        }
        loop {
            self.metrics.reached(end.next);
            self.last = end;
            let Some(pending) = self.follower.beyond(end.next).await else { return Halt::Closed };
            if pending - end.next < limits::AUDIT_MESSAGE_ENTRIES {
                sleep(BATCH_DELAY).await;
            }
            let first = end.next;
            end = match self.publish(&context, end).await {
                Ok(end) => end,
                Err(halt) => return halt,
            };
            recovered(first);
        }
    }

    /// [AUS-3] Reads the last message on the subject, in order to resume after it.
    async fn find_end(&self, context: &Context) -> Result<StreamEnd, Halt> {
        let stream = context.get_stream_no_info(&self.name).await?;
        let last = match stream.get_last_raw_message_by_subject(&self.subject).await {
            Ok(last) => last,
            Err(error) => match error.kind() {
                LastRawMessageErrorKind::NoMessageFound => {
                    return self.end_of_emptied(context).await;
                }
                LastRawMessageErrorKind::JetStream(cause)
                    if cause.error_code() == ErrorCode::STREAM_NOT_FOUND =>
                {
                    // [AUS-5] Create the stream if it is missing. An existing stream is never
                    // changed.
                    context.create_stream(self.config()).await?;
                    return Ok(StreamEnd::default());
                }
                _ => return Err(error.into()),
            },
        };
        let sequence = last.sequence;
        let foreign = Halt::Foreign { sequence };
        let Some((first, payload)) = entries(&last) else { return Err(foreign) };
        let count = payload.len();
        let next = first.checked_add(count as u64).ok_or(Halt::Foreign { sequence })?;
        let durable = self.follower.durable();
        // [AUS-4] Resume only if the last message has consecutive entries of this journal.
        if next > durable {
            return Err(Halt::Ahead { next, durable });
        }
        if first >= self.follower.base().index && self.read(first, count).await? != payload {
            return Err(foreign);
        }
        Ok(StreamEnd { sequence, next })
    }

    /// Returns the end of a stream that has discarded all its messages. If it is still the same
    /// stream, that is where this node left off.
    async fn end_of_emptied(&self, context: &Context) -> Result<StreamEnd, Halt> {
        let stream = context.get_stream(&self.name).await?;
        let is_same = stream.cached_info().state.last_sequence >= self.last.sequence;
        Ok(StreamEnd { sequence: 0, next: if is_same { self.last.next } else { 0 } })
    }

    /// Publishes the next message after `end`, and returns the new end.
    async fn publish(&self, context: &Context, end: StreamEnd) -> Result<StreamEnd, Halt> {
        // [PRU-6] The header shows a reader the gap.
        let first = end.next.max(self.follower.base().index);
        if first > end.next {
            tracing::warn!(
                "stream {} lacks the pruned entries {} to {}",
                self.name,
                end.next,
                first - 1
            );
        }
        // [AUS-1] Publish only durable entries.
        let entries = self.read(first, MESSAGE_ENTRIES).await?;
        let count = entries.len() as u64;
        // [AUS-2] Every publish carries the four headers.
        let message = PublishMessage::build()
            .header(binding::AUDIT_INDEX_HEADER, first.to_string())
            .message_id(format!("{}@{first}", self.log_origin))
            .expected_stream(&self.name)
            .expected_last_subject_sequence(end.sequence)
            .payload(Bytes::from(entries.concat()));
        let ack = context.send_publish(self.subject.clone(), message).await?.await?;
        if ack.duplicate {
            return Err(Halt::Duplicate { first });
        }
        self.metrics.published(count);
        Ok(StreamEnd { sequence: ack.sequence, next: first + count })
    }

    /// Reads `count` entries, or as many as are available, but at least one.
    async fn read(&self, from: u64, count: usize) -> Result<Vec<EntryBytes>, Halt> {
        let mut entries = self.follower.read(from, count).await?;
        while entries.len() < count {
            let more = from + entries.len() as u64;
            match self.follower.read(more, count - entries.len()).await? {
                none if none.is_empty() => break,
                more => entries.extend(more),
            }
        }
        if entries.is_empty() {
            Err(Halt::Journal(io::ErrorKind::NotFound.into()))
        } else {
            Ok(entries)
        }
    }

    fn config(&self) -> stream::Config {
        let limit = |value: Option<u64>| value.map(|it| i64::try_from(it).unwrap_or(i64::MAX));
        let days = self.settings.stream_max_days.unwrap_or_default();
        stream::Config {
            name: self.name.clone(),
            description: Some(format!("entries of {}", self.log_origin)),
            subjects: vec![self.subject.clone()],
            storage: StorageType::File,
            max_bytes: limit(self.settings.stream_max_bytes).unwrap_or(-1),
            max_age: Duration::from_secs(days.saturating_mul(DAY)),
            allow_direct: true,
            ..stream::Config::default()
        }
    }
}

/// Returns the first index and the entries of an audit message, or `None` for any other message.
fn entries(message: &StreamMessage) -> Option<(u64, Vec<EntryBytes>)> {
    let index = message.headers.get(binding::AUDIT_INDEX_HEADER)?.as_str();
    let first: u64 = index.parse().ok().filter(|first: &u64| first.to_string() == index)?;
    let (entries, rest) = message.payload.as_chunks::<{ Entry::LENGTH }>();
    let is_whole = rest.is_empty() && (1..=MESSAGE_ENTRIES).contains(&entries.len());
    is_whole.then(|| (first, entries.to_vec()))
}

/// The reason why publishing stopped.
#[derive(Debug, thiserror::Error)]
enum Halt {
    #[error("the journal is closed")]
    Closed,
    #[error("the NATS connection was lost")]
    Link,
    #[error(
        "the server rejects entry {first} as a duplicate of a message that the stream no longer has; publishing resumes after the stream's duplicate window"
    )]
    Duplicate { first: u64 },
    #[error("{0}; check that nats-server runs with JetStream enabled (-js)")]
    Last(#[from] LastRawMessageError),
    #[error("{0}; check that nats-server runs with JetStream enabled (-js)")]
    Find(#[from] GetStreamError),
    #[error("cannot create the stream: {0}")]
    Create(#[from] CreateStreamError),
    #[error("{0}")]
    Publish(#[from] PublishError),
    #[error("cannot read the journal: {0}")]
    Journal(#[from] io::Error),
    #[error(
        "the stream is ahead of the journal (stream: {next}, journal: {durable}): this node runs on a restored backup or with another node's key, or another publisher wrote the last message; to resume publishing, restore the newer journal, or delete the message or the stream"
    )]
    Ahead { next: u64, durable: u64 },
    #[error(
        "the stream's last message ({sequence}) does not match this journal: another publisher wrote it, or this node runs on a restored backup; to resume publishing, delete the message or the stream"
    )]
    Foreign { sequence: u64 },
}

const MESSAGE_ENTRIES: usize = limits::AUDIT_MESSAGE_ENTRIES as usize;
/// Delay before publishing a message that is not full, which limits those to 50 per second. A
/// message costs the server much more than an entry.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// Delay between attempts.
const RETRY: Duration = Duration::from_millis(500);
/// One day in seconds.
const DAY: u64 = 24 * 60 * 60;
