//! The export to JetStream, which resumes from the subject's last message.
//!
//! One message is in flight at a time, and it names the subject's last sequence.
//! `Nats-Expected-Last-Msg-Id` would allow more, but it refers to the whole stream. A replicated
//! stream also treats a mismatch as a write error, and stops for all of its publishers.

use std::time::SystemTime;

use async_nats::header::NATS_MESSAGE_ID;
use async_nats::jetstream::Context;
use async_nats::jetstream::context::PublishErrorKind;
use async_nats::jetstream::message::{PublishMessage, StreamMessage};
use async_nats::jetstream::stream::{Info, LastRawMessageErrorKind, RetentionPolicy, Stream};
use cmtp_base::text;
use cmtp_client_core::{Beginning, Event, Events, EventsError};
use cmtp_codec::display::printable;
use percent_encoding::{CONTROLS, utf8_percent_encode};

use crate::bridge::Bridge;
use crate::error::{BridgeError, Halt};

/// Copies a channel's events or State's changes to a subject, exactly once and in order.
pub struct Export<'a> {
    /// The two ends. The target is the read form, and the subject has no wildcards.
    pub bridge: Bridge<'a>,
    /// The event before which nothing is copied.
    pub from: Option<u64>,
}

/// A running export.
struct Exporter<'a> {
    bridge: &'a Bridge<'a>,
    from: Option<u64>,
    context: Context,
    /// The prefix of its message ids, which identifies node, channel and subject.
    source: String,
    /// Fallback for when the stream discards the subject's last message.
    position: Option<ExportPosition>,
    /// The stream's last sequence when the export began. Later messages of the subject are from
    /// this run.
    floor: u64,
    /// Whether ids end with `floor`, because the server remembers the plain ids of an earlier run
    /// whose messages are gone.
    is_repeat: bool,
}

/// The resume position in the channel.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExportPosition {
    /// At this event.
    At(u64),
    /// After an event that was copied. With its time, the node detects that a restore has reused
    /// the number.
    After { event: u64, time: Option<SystemTime> },
}

/// The end of the subject.
#[derive(Clone, Copy)]
struct SubjectEnd {
    /// The stream sequence of its last message, or 0.
    sequence: u64,
    position: ExportPosition,
}

impl Export<'_> {
    /// Copies events until the future is dropped, or the node ends the subscription.
    ///
    /// # Errors
    /// [`BridgeError`] for a failure that a retry can't fix.
    pub async fn run(&self) -> Result<(), BridgeError> {
        let bridge = &self.bridge;
        let source = format!("{}@", bridge.fingerprint().await?);
        let context = bridge.connect().await?;
        let name = bridge.find_stream(&context).await?;
        let mut exporter = Exporter {
            bridge,
            from: self.from,
            context,
            source,
            position: None,
            floor: u64::MAX,
            is_repeat: false,
        };
        bridge.retry(&format!("stream {name}"), async || exporter.copy(&name).await).await
    }
}

impl Exporter<'_> {
    async fn copy(&mut self, name: &str) -> Result<(), Halt> {
        let stream = self.context.get_stream(name).await.map_err(Halt::nats)?;
        // The sequence falls if the stream is created again, or loses messages in a power cut.
        self.floor = self.floor.min(stream.cached_info().state.last_sequence);
        let mut end = self.end(&stream).await?;
        let channel = self.bridge.channel.clone();
        let target = self.bridge.target.clone();
        let mut events = match end.position {
            ExportPosition::At(event) => Events::new(channel, target, Beginning::Event(event)),
            ExportPosition::After { event, time } => Events::resume(channel, target, event, time),
        };
        while let Some(event) = events.next().await.map_err(|error| self.explain(error))? {
            if let Some(gap) = event.expired_before() {
                let (first, last) = gap.into_inner();
                self.bridge
                    .warn(&format!("events {first} to {last} expired before they were exported"));
            }
            let sequence = self.store(&stream, &event, end).await?;
            let position = ExportPosition::After { event: event.sequence(), time: event.time() };
            (end, self.position) = (SubjectEnd { sequence, position }, Some(position));
        }
        Ok(())
    }

    fn explain(&self, error: EventsError) -> BridgeError {
        let (EventsError::Diverged(_), Some(ExportPosition::After { .. })) =
            (&error, self.position)
        else {
            return BridgeError::Events(error);
        };
        BridgeError::Diverged {
            subject: self.bridge.subject.to_owned(),
            detail: printable(&error.to_string()),
        }
    }

    /// Reads the end of the subject.
    async fn end(&mut self, stream: &Stream) -> Result<SubjectEnd, Halt> {
        let end = match stream.get_last_raw_message_by_subject(self.bridge.subject).await {
            Ok(last) => {
                SubjectEnd { sequence: last.sequence, position: self.position_after(&last)? }
            }
            Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => {
                let info = stream.get_info().await.map_err(Halt::nats)?;
                SubjectEnd { sequence: 0, position: self.position_in_empty(&info)? }
            }
            Err(error) => return Err(Halt::nats(error)),
        };
        self.position = Some(end.position);
        Ok(end)
    }

    fn position_after(&self, last: &StreamMessage) -> Result<ExportPosition, BridgeError> {
        let id = last.headers.get(NATS_MESSAGE_ID);
        let event = id.and_then(|id| id.as_str().strip_prefix(&self.source)?.split('/').next());
        let event = event.and_then(|event| event.parse::<u64>().ok());
        let Some(event) = event else {
            return Err(BridgeError::ForeignMessage { subject: self.bridge.subject.to_owned() });
        };
        let time = last.headers.get(TIME).and_then(|time| text::time(time.as_str()).ok());
        Ok(match self.from {
            Some(from) if from > event.saturating_add(1) => ExportPosition::At(from),
            _ => ExportPosition::After { event, time },
        })
    }

    /// The position for a subject without messages.
    fn position_in_empty(&self, info: &Info) -> Result<ExportPosition, BridgeError> {
        let subject = self.bridge.subject;
        let from = self.from;
        let has_all = info.state.messages == info.state.last_sequence;
        match (self.position, from) {
            (Some(position), _) if !has_all => Ok(position),
            (None, None) if info.config.retention != RetentionPolicy::Limits => {
                Err(BridgeError::Retention { subject: subject.to_owned() })
            }
            _ if has_all => Ok(ExportPosition::At(from.unwrap_or(1))),
            (_, Some(from)) => {
                self.bridge.warn(&format!(
                    "{subject} is empty and its stream has discarded messages; starting at event {from}, even if it was \
                     exported before. Remove --from before the next start"
                ));
                Ok(ExportPosition::At(from))
            }
            (_, None) => Err(BridgeError::Discarded { subject: subject.to_owned() }),
        }
    }

    /// Stores an event after `end`, and returns its stream sequence.
    async fn store(
        &mut self,
        stream: &Stream,
        event: &Event,
        mut end: SubjectEnd,
    ) -> Result<u64, Halt> {
        loop {
            let suffix = if self.is_repeat { format!("/{}", self.floor) } else { String::new() };
            let message = message(event)
                .message_id(format!("{}{}{suffix}", self.source, event.sequence()))
                .expected_last_subject_sequence(end.sequence);
            let sent = self.context.send_publish(self.bridge.subject.to_owned(), message).await;
            match async { sent?.await }.await {
                // The server remembers an id for its duplicate window, even after a purge, and has
                // stored nothing.
                Ok(ack) if ack.duplicate && ack.sequence <= self.floor => {
                    if self.is_repeat {
                        return Err(Halt::nats("the server took a new message for a duplicate"));
                    }
                    self.is_repeat = true;
                }
                Ok(ack) => return Ok(ack.sequence),
                Err(error) if error.kind() == PublishErrorKind::WrongLastSequence => {
                    // The stream may only have discarded the last message.
                    let found = self.end(stream).await?;
                    if found.sequence == end.sequence || found.position != end.position {
                        return Err(Halt::nats("the subject's last message has changed"));
                    }
                    end = found;
                }
                Err(error) => {
                    return Err(Halt::nats(format_args!("event {}: {error}", event.sequence())));
                }
            }
        }
    }
}

/// Builds the NATS message: the event's data or a change's JSON, with metadata in headers.
fn message(event: &Event) -> PublishMessage {
    let json = event.json();
    let is_change = json["from"].is_null() && !event.is_erased();
    let payload = if is_change { json.to_string().into_bytes() } else { event.data() };
    let mut message = PublishMessage::build().payload(payload.into());
    for (member, header) in HEADERS {
        let Some(value) = json.get(member) else { continue };
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        // A publisher's text must not end its header.
        let text = utf8_percent_encode(&text, const { &CONTROLS.add(b'%') });
        message = message.header(header, text.to_string());
    }
    message
}

const HEADERS: [(&str, &str); 6] = [
    ("sequence", "Cmtp-Sequence"),
    ("time", TIME),
    ("from", "Cmtp-From"),
    ("key", "Cmtp-Key"),
    ("erased", "Cmtp-Erased"),
    ("content_type", "Content-Type"),
];
const TIME: &str = "Cmtp-Time";
