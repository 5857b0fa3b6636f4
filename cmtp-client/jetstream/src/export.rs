//! `cmtp jetstream export`, which resumes from the subject's last message.
//!
//! One message is in flight at a time, and it names the subject's last sequence.
//! `Nats-Expected-Last-Msg-Id` would allow more, but it refers to the whole stream. A replicated
//! stream also treats a mismatch as a write error, and stops for all of its publishers.

use std::time::SystemTime;

use anyhow::{Context as _, anyhow};
use async_nats::header::NATS_MESSAGE_ID;
use async_nats::jetstream::Context;
use async_nats::jetstream::context::PublishErrorKind;
use async_nats::jetstream::message::{PublishMessage, StreamMessage};
use async_nats::jetstream::stream::{Info, LastRawMessageErrorKind, RetentionPolicy, Stream};
use clap::Args;
use cmtp_client::{Beginning, Channel, Event, Events, EventsError, text};
use cmtp_codec::Fqmn;
use percent_encoding::{CONTROLS, utf8_percent_encode};

use crate::channels::channel_target;
use crate::commands::jetstream::{BridgeArgs, Halt, retry};
use crate::exit::{Exit, Failure, Outcome};
use crate::remote::{Remote, Stopped};
use crate::terminal::{printable, say};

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
pub(crate) struct Export {
    #[command(flatten)]
    bridge: BridgeArgs,
    /// Skip the events before this number.
    ///
    /// Use it for one start only. If it stays in a service's command, every start that finds the
    /// subject empty exports these events again.
    #[arg(long, value_name = "NUMBER")]
    from: Option<u64>,
}

/// A running export.
struct Exporter<'a> {
    export: &'a Export,
    channel: &'a Channel,
    target: &'a Fqmn,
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

impl Export {
    pub(super) fn run(self) -> Outcome {
        let BridgeArgs { url, caller, subject, .. } = &self.bridge;
        url.check_direct("a JetStream bridge")?;
        let target = channel_target(url, "0xE").map_err(Failure::usage)?;
        if subject.contains(['*', '>']) {
            return Err(
                anyhow!("--subject {subject}: events go to one subject, without * and >").into()
            );
        }
        Remote::new(caller, url).run(&target, async |channel| {
            let source = format!("{}@", self.bridge.fingerprint(channel, &target).await?);
            let context = self.bridge.connect().await?;
            let name = self.bridge.find_stream(&context).await?;
            let mut exporter = Exporter {
                export: &self,
                channel,
                target: &target,
                context,
                source,
                position: None,
                floor: u64::MAX,
                is_repeat: false,
            };
            retry(&format!("stream {name}"), async || exporter.copy(&name).await).await
        })
    }
}

impl Exporter<'_> {
    async fn copy(&mut self, name: &str) -> Result<(), Halt> {
        let stream = self.context.get_stream(name).await.map_err(Halt::nats)?;
        // The sequence falls if the stream is created again, or loses messages in a power cut.
        self.floor = self.floor.min(stream.cached_info().state.last_sequence);
        let mut end = self.end(&stream).await?;
        let (channel, target) = (self.channel.clone(), self.target.clone());
        let mut events = match end.position {
            ExportPosition::At(event) => Events::new(channel, target, Beginning::Event(event)),
            ExportPosition::After { event, time } => Events::resume(channel, target, event, time),
        };
        while let Some(event) = events.next().await.map_err(|error| self.explain(error))? {
            if let Some(gap) = event.expired_before() {
                let (first, last) = gap.into_inner();
                say!("cmtp: events {first} to {last} expired before they were exported");
            }
            let sequence = self.store(&stream, &event, end).await?;
            let position = ExportPosition::After { event: event.sequence(), time: event.time() };
            (end, self.position) = (SubjectEnd { sequence, position }, Some(position));
        }
        Ok(())
    }

    fn explain(&self, error: EventsError) -> Halt {
        let (EventsError::Diverged(_), Some(ExportPosition::After { .. })) =
            (&error, self.position)
        else {
            return error.into();
        };
        let error = anyhow!(
            "{} has events that the node no longer has, so it was probably restored from a backup; export to a new \
             subject, or purge this one and pass --from NUMBER. The node says: {}",
            self.export.bridge.subject,
            printable(&error.to_string())
        );
        Stopped::Failed(Failure::new(Exit::Rejected, error)).into()
    }

    /// Reads the end of the subject.
    async fn end(&mut self, stream: &Stream) -> Result<SubjectEnd, Halt> {
        let end = match stream.get_last_raw_message_by_subject(&self.export.bridge.subject).await {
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

    fn position_after(&self, last: &StreamMessage) -> anyhow::Result<ExportPosition> {
        let subject = &self.export.bridge.subject;
        let id = last.headers.get(NATS_MESSAGE_ID);
        let event = id.and_then(|id| id.as_str().strip_prefix(&self.source)?.split('/').next());
        let event = event.and_then(|event| event.parse::<u64>().ok());
        let event = event.with_context(|| format!("the last message of {subject} is not from this channel of this node; choose a subject of its own"))?;
        let time = last.headers.get(TIME).and_then(|time| text::time(time.as_str()).ok());
        Ok(match self.export.from {
            Some(from) if from > event.saturating_add(1) => ExportPosition::At(from),
            _ => ExportPosition::After { event, time },
        })
    }

    /// The position for a subject without messages.
    fn position_in_empty(&self, info: &Info) -> anyhow::Result<ExportPosition> {
        let (subject, from) = (&self.export.bridge.subject, self.export.from);
        let has_all = info.state.messages == info.state.last_sequence;
        match (self.position, from) {
            (Some(position), _) if !has_all => Ok(position),
            (None, None) if info.config.retention != RetentionPolicy::Limits => Err(anyhow!(
                "the stream of {subject} removes consumed messages (retention workqueue or interest), so a restart can't find \
                 the last exported event; use a stream with retention limits, or pass --from NUMBER at each start"
            )),
            _ if has_all => Ok(ExportPosition::At(from.unwrap_or(1))),
            (_, Some(from)) => {
                say!(
                    "cmtp: {subject} is empty and its stream has discarded messages; starting at event {from}, even if it was \
                     exported before. Remove --from before the next start"
                );
                Ok(ExportPosition::At(from))
            }
            (_, None) => Err(anyhow!(
                "the stream has discarded messages and has none of {subject}, so the last exported event is unknown; pass \
                 --from NUMBER for one start"
            )),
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
            let sent = self.context.send_publish(self.export.bridge.subject.clone(), message).await;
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
