//! `cmtp jetstream export`: the subject's last message says where to go on.

use std::collections::VecDeque;

use anyhow::{Context as _, anyhow};
use async_nats::jetstream::Context;
use async_nats::jetstream::context::PublishErrorKind;
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::stream::{LastRawMessageErrorKind, Stream};
use clap::Args;
use cmtp_client::{Beginning, Channel, Event, Events};
use cmtp_codec::{Digest, Fqmn};
use percent_encoding::{CONTROLS, utf8_percent_encode};

use crate::ask::{Stopped, act};
use crate::events::channel;
use crate::exit::{Failure, Outcome};
use crate::jetstream::{Ends, Halt};
use crate::refusal::failed;

/// Copy the events of a channel, or the changes of what a node keeps, to JetStream: each once, in their order.
///
/// It runs until it is stopped, and goes on behind the subject's last message, whichever side was down. Nobody else may
/// publish on that subject. What is erased at the node later stays in the stream.
///
///   cmtp jetstream export cmtp://127.0.0.1/orders --bus nats://127.0.0.1:4222 --subject orders.placed
///   cmtp jetstream export cmtp://127.0.0.1/0xS:0x001 --bus nats://127.0.0.1:4222 --subject changes
///
/// Exit codes: 1 where the node refuses; 2 for usage, or a subject that it can't go on with; 3 where there is no node or
/// no bus; 130 for Ctrl-C.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Export {
    #[command(flatten)]
    ends: Ends,
    /// Leave out the events before this number.
    #[arg(long, value_name = "NUMBER")]
    from: Option<u64>,
}

/// Events on their way to a subject.
struct Outlet<'a> {
    export: &'a Export,
    /// What the ids of its messages begin with: it stands for node, channel and subject.
    source: String,
    /// The event behind the last that the stream acknowledged.
    next: Option<u64>,
}

impl Export {
    pub(super) fn run(self) -> Outcome {
        let Ends { url, caller, subject, .. } = &self.ends;
        let target = channel(url, "0xE").map_err(Failure::usage)?;
        if subject.contains(['*', '>']) {
            return Err(
                anyhow!("--subject {subject}: events go to one subject, without * and >").into()
            );
        }
        act((caller, url), &target, async |channel| {
            let node =
                channel.connect().await.map_err(|it| Stopped::Failed(failed(it.into())))?.node();
            let source = Digest::of(format!("{node} {target} {subject}").as_bytes()).to_string();
            let mut outlet = Outlet { export: &self, source: format!("{source:.32}@"), next: None };
            self.ends
                .keep(async |context, stream| {
                    outlet.copy((channel, &target), context, stream).await
                })
                .await
        })
    }
}

impl Outlet<'_> {
    async fn copy(
        &mut self,
        (channel, target): (&Channel, &Fqmn),
        context: &Context,
        stream: &Stream,
    ) -> Result<(), Halt> {
        let (mut last, next) = self.end(stream).await?;
        let mut events = Events::new(channel.clone(), target.clone(), Beginning::Event(next));
        let (mut waiting, mut window) = (VecDeque::new(), 1);
        loop {
            while waiting.is_empty() || waiting.len() < window && events.is_at_hand() {
                let Some(event) = events.next().await? else { return Ok(()) };
                waiting.push_back(event);
            }
            let taken = self.publish(context, waiting.iter().take(window), &mut last).await?;
            if taken == 0 {
                // The stream discarded its last message, or has others than we thought.
                let (found, next) = self.end(stream).await?;
                if found == last || waiting.front().is_none_or(|it| it.sequence() != next) {
                    return Err(Halt::bus("the subject's last message is another than expected"));
                }
                last = found;
            }
            waiting.drain(..taken);
            window = (2 * taken).clamp(1, WINDOW);
        }
    }

    /// The stream's sequence of the subject's last message, 0 where there is none, and the event that comes behind it.
    async fn end(&self, stream: &Stream) -> Result<(u64, u64), Halt> {
        let (subject, from) = (&self.export.ends.subject, self.export.from);
        match stream.get_last_raw_message_by_subject(subject).await {
            Ok(last) => {
                let id = last.headers.get(async_nats::header::NATS_MESSAGE_ID);
                let event =
                    id.and_then(|id| id.as_str().strip_prefix(&self.source)?.parse::<u64>().ok());
                let event = event.with_context(|| format!("the last message of {subject} is not from this channel of this node; choose a subject of its own"))?;
                Ok((last.sequence, event.saturating_add(1).max(from.unwrap_or_default())))
            }
            Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => {
                let state = stream.get_info().await.map_err(Halt::bus)?.state;
                let has_all = state.messages == state.last_sequence;
                let next = if has_all { from.or(Some(1)) } else { self.next.or(from) };
                Ok((0, next.with_context(|| format!("the stream has discarded messages, and has none of {subject} that says where to go on; say it: --from NUMBER"))?))
            }
            Err(error) => Err(Halt::bus(error)),
        }
    }

    /// Publishes events side by side behind the message `last`, and says how many the stream took.
    ///
    /// Each names the one before it, so that none is taken behind one that was not.
    async fn publish(
        &mut self,
        context: &Context,
        events: impl Iterator<Item = &Event>,
        last: &mut u64,
    ) -> Result<usize, Halt> {
        let (mut sent, mut before) = (Vec::new(), None);
        for event in events {
            let id = format!("{}{}", self.source, event.sequence());
            let message = message(event).message_id(&id);
            let message = match before.replace(id) {
                Some(before) => message.expected_last_message_id(before),
                None => message.expected_last_subject_sequence(*last),
            };
            sent.push((
                event.sequence(),
                context.send_publish(self.export.ends.subject.clone(), message).await,
            ));
        }
        let mut taken = 0;
        for (event, sent) in sent {
            match async { sent?.await }.await {
                Ok(ack) => (*last, self.next, taken) = (ack.sequence, Some(event + 1), taken + 1),
                Err(error)
                    if matches!(
                        error.kind(),
                        PublishErrorKind::WrongLastMessageId | PublishErrorKind::WrongLastSequence
                    ) =>
                {
                    break;
                }
                Err(error) => return Err(Halt::bus(format_args!("event {event}: {error}"))),
            }
        }
        Ok(taken)
    }
}

/// What was published, with the rest in headers; of a change its JSON.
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
    ("time", "Cmtp-Time"),
    ("from", "Cmtp-From"),
    ("key", "Cmtp-Key"),
    ("erased", "Cmtp-Erased"),
    ("content_type", "Content-Type"),
];
/// Messages that wait for their acknowledgement, at most.
const WINDOW: usize = 256;
