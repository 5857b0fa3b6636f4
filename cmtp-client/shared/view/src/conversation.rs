//! The messages of both sides of a WebSocket or of a full-duplex gRPC call.

mod decoder;
mod frames;
mod message;
mod rules;
mod search;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use cmtp_codec::{Layer, Link};
use cmtp_spec::{LayerFlags, Step};
use serde_json::{Value, json};

pub use crate::conversation::decoder::Side;
use crate::conversation::decoder::{Decoder, Protocol, has_messages};
use crate::conversation::frames::Event;
#[cfg(not(target_arch = "wasm32"))]
pub(crate) use crate::conversation::frames::payloads::Payloads;
pub use crate::conversation::message::{DuplexMessage, MessageKind};
pub use crate::conversation::search::{Extent, SearchBudget, SearchGap, Terms, TextSearch};
pub(crate) use crate::conversation::search::{file_coding, folded};
use crate::input::Input;
use crate::value::count;

/// The first and the last messages of a call, each with the start of its content.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Conversation {
    /// The first messages, in the order in which they ended.
    pub first: Vec<DuplexMessage>,
    /// The number of messages between `first` and `last`.
    pub omitted: u64,
    /// The last messages.
    pub last: VecDeque<DuplexMessage>,
    /// For each side whose bytes can't be parsed to their end, a clause that says why.
    pub notes: Vec<String>,
    /// Whether the response is part of the conversation. If not, it is a plain body.
    pub has_response: bool,
    /// Whether a layer's body is withheld, so that there may be more messages.
    pub is_partial: bool,
}

/// A side's messages that have not ended.
#[derive(Default)]
struct Unfinished {
    data: Option<DuplexMessage>,
    /// A control frame may interrupt a fragmented message (RFC 6455 section 5.4).
    control: Option<DuplexMessage>,
}

impl Conversation {
    /// Returns `None` unless the layers are those of a WebSocket or of gRPC with input.
    pub fn of(links: &[Link]) -> Option<Self> {
        let mut conversation = Self::default();
        let notes = Self::each_message(links, CONTENT_MAX, |message| conversation.add(message))?;
        let serve = links.iter().find(|link| link.step() == Step::SERVE);
        let has_response = serve.is_some_and(|it| has_messages(Protocol::of_links(links), it));
        let lacks_body = |it: &Link| {
            it.flags().0 & LayerFlags::BODY.0 != 0 && it.layer().and_then(Layer::data).is_none()
        };
        let is_partial = links.iter().filter(|it| Side::of(it.step()).is_some()).any(lacks_body);
        Some(Self { notes, has_response, is_partial, ..conversation })
    }

    /// Visits every message with up to `content_max` of its bytes, and returns the
    /// [notes](Self::notes). Returns `None` if [`Conversation::of`] does.
    pub fn each_message(
        links: &[Link],
        content_max: usize,
        mut visit: impl FnMut(DuplexMessage),
    ) -> Option<Vec<String>> {
        let protocol = Protocol::of_links(links);
        let is_duplex = protocol == Protocol::WebSocket || Input::of(links).is_some();
        if protocol == Protocol::Body || !is_duplex {
            return None;
        }
        let mut decoder = Decoder::new(protocol);
        let mut sides = [Unfinished::default(), Unfinished::default()];
        let mut notes = Vec::new();
        for (layer, link) in links.iter().enumerate() {
            decoder.push(link, &mut |side, event| {
                let unfinished = &mut sides[side as usize];
                match event {
                    Event::Begin(kind) => {
                        let message = DuplexMessage::new(side, kind, layer, link);
                        unfinished.slot(kind).replace(message).into_iter().for_each(&mut visit);
                    }
                    Event::Invalid(kind, fault) => {
                        if let Some(message) = unfinished.slot(kind) {
                            message.fault.get_or_insert(fault);
                        }
                    }
                    Event::Content(kind, bytes) => {
                        if let Some(message) = unfinished.slot(kind) {
                            message.extend(bytes, content_max, layer, link);
                        }
                    }
                    Event::End(kind) => {
                        if let Some(message) = unfinished.slot(kind).take() {
                            visit(message.ended(layer, link));
                        }
                    }
                    Event::Lost(cause) => {
                        unfinished.take().for_each(&mut visit);
                        notes.push(format!(
                            "the {side}'s bytes cannot be parsed from layer {layer} on, because {cause}"
                        ));
                    }
                    Event::Unparsed(_) => {}
                }
            });
        }
        let mut rest: Vec<_> = sides.iter_mut().flat_map(Unfinished::take).collect();
        rest.sort_by_key(|message| message.layer);
        rest.into_iter().for_each(visit);
        let cut = [Side::Caller, Side::Service].into_iter().filter(|it| decoder.is_in_header(*it));
        notes.extend(cut.map(|side| format!("the {side}'s bytes end within a frame header")));
        Some(notes)
    }

    /// Returns the number of all messages.
    pub fn count(&self) -> u64 {
        self.first.len() as u64 + self.omitted + self.last.len() as u64
    }

    /// Formats the number of all messages, such as `3 messages` or `at least 3 messages`.
    pub fn count_text(&self) -> String {
        let bound = if self.is_partial { "at least " } else { "" };
        format!("{bound}{}", count(self.count(), "message", "messages"))
    }

    /// Returns a sentence about the omitted messages, if there are any.
    pub fn omitted_text(&self) -> Option<String> {
        let messages = count(self.omitted, "message is", "messages are");
        (self.omitted > 0)
            .then(|| format!("{messages} left out. cmtp inspect --messages prints all."))
    }

    /// Returns a heading and an indented line for each message. They are safe for a terminal.
    pub fn lines(&self) -> Vec<String> {
        let first = self.first.iter().map(ToString::to_string);
        let last = self.last.iter().map(ToString::to_string);
        let lines = first.chain(self.omitted_text()).chain(last).chain(self.notes.iter().cloned());
        let heading = format!("conversation: {}", self.count_text());
        [heading].into_iter().chain(lines.map(|line| format!("  {line}"))).collect()
    }

    /// Returns an object with `count`, `is_partial`, `first`, `omitted`, `last` and `notes`. The lists have the
    /// objects of [`DuplexMessage::json`].
    pub fn json(&self) -> Value {
        json!({
            "count": self.count(),
            "is_partial": self.is_partial,
            "first": self.first.iter().map(DuplexMessage::json).collect::<Value>(),
            "omitted": self.omitted,
            "last": self.last.iter().map(DuplexMessage::json).collect::<Value>(),
            "notes": self.notes,
        })
    }

    fn add(&mut self, message: DuplexMessage) {
        if self.first.len() < MESSAGES_AT_END {
            return self.first.push(message);
        }
        if self.last.len() == MESSAGES_AT_END {
            self.last.pop_front();
            self.omitted += 1;
        }
        self.last.push_back(message);
    }
}

impl Unfinished {
    const fn slot(&mut self, kind: MessageKind) -> &mut Option<DuplexMessage> {
        if kind.is_control() { &mut self.control } else { &mut self.data }
    }

    fn take(&mut self) -> impl Iterator<Item = DuplexMessage> + use<> {
        self.data.take().into_iter().chain(self.control.take())
    }
}

pub(crate) fn is_websocket(links: &[Link]) -> bool {
    Protocol::of_links(links) == Protocol::WebSocket
}

/// Returns whether the layers are those of a WebSocket whose input ends with a valid Close frame.
pub(crate) fn input_ends_with_close(links: &[Link]) -> bool {
    if !is_websocket(links) {
        return false;
    }
    let mut decoder = Decoder::new(Protocol::WebSocket);
    let mut is_valid = false;
    let mut is_closed = false;
    for link in links.iter().filter(|link| link.step() == Step::INPUT) {
        decoder.push(link, &mut |_, event| {
            match event {
                Event::Begin(_) => is_valid = true,
                Event::Invalid(..) => is_valid = false,
                _ => {}
            }
            is_closed = is_valid && event == Event::End(MessageKind::Close);
        });
    }
    is_closed && !decoder.is_in_header(Side::Caller)
}

/// Messages that are shown at each end of a long conversation.
const MESSAGES_AT_END: usize = 100;
/// Bytes that are shown of each message. All 200 then have 200 KB, before escaping.
const CONTENT_MAX: usize = 1_000;
