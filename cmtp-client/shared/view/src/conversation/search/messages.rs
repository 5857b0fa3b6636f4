//! The search for text that is split over the messages of a WebSocket.

use std::mem;

use crate::body_text::{BodyText, CUT, EVENT_MAX, Joiner, TextGap};
use crate::conversation::frames::Event;
use crate::conversation::message::MessageKind;
use crate::conversation::search::extent::Extent;
use crate::conversation::search::gap::SearchGap;
use crate::conversation::search::pattern::{Hit, Pattern};
use crate::conversation::search::terms::Terms;

/// The messages of one side, joined like the events of a stream.
///
/// The joined texts are searched in overlapping slices, so a conversation may have any length.
#[derive(Clone, Debug, Default)]
pub(super) struct Messages {
    /// The start of the current message.
    current: Vec<u8>,
    joiner: Joiner,
    /// The bytes of the messages since the last slice.
    added: usize,
    /// The bytes of the texts that the last slice has left.
    kept: usize,
    /// Whether one message has had the whole text, which a later entry must not report again.
    is_matched: bool,
}

impl Messages {
    pub(super) const fn buffered(&self) -> usize {
        self.current.len() + self.added + self.kept
    }

    /// Ends the search, because one message has had the whole text.
    pub(super) fn stop(&mut self) {
        *self = Self { is_matched: true, ..Self::default() };
    }

    /// Returns whether the event completes a match.
    pub(super) fn read(
        &mut self,
        event: Event<'_>,
        pattern: &Pattern,
        gap: &mut Option<SearchGap>,
    ) -> bool {
        match event {
            _ if self.is_matched => {}
            Event::Begin(MessageKind::Text | MessageKind::Binary) => self.current.clear(),
            Event::Content(MessageKind::Text | MessageKind::Binary, bytes) => {
                // One more byte tells the joiner that the message is too long.
                let room = EVENT_MAX + 1 - self.current.len();
                self.current.extend_from_slice(bytes.get(..room).unwrap_or(bytes));
            }
            Event::End(kind @ (MessageKind::Text | MessageKind::Binary)) => {
                let message = mem::take(&mut self.current);
                // Gemini sends its JSON in binary messages.
                if kind == MessageKind::Text || str::from_utf8(&message).is_ok() {
                    self.joiner.add_message(&String::from_utf8_lossy(&message));
                    self.added += message.len();
                }
            }
            _ => {}
        }
        self.added > SLICE.max(self.kept) && self.search_slice(BodyText::MAX, pattern, gap)
    }

    /// Searches and frees all but a few bytes. The caller notes the gap of an unfinished message.
    pub(super) fn release(&mut self, pattern: &Pattern, gap: &mut Option<SearchGap>) -> bool {
        self.current = Vec::new();
        self.added > 0 && self.search_slice(RELEASED_MAX, pattern, gap)
    }

    /// Searches the rest of the texts.
    pub(super) fn end(&mut self, pattern: &Pattern, gap: &mut Option<SearchGap>) -> bool {
        let mut joiner = mem::take(self).joiner;
        if joiner.is_partial() {
            SearchGap::Body(TextGap::Unjoined).note(gap);
        }
        joiner.texts_mut().any(|text| find(text, pattern, gap))
    }

    /// Searches the texts, and keeps the end of each, in which a match may still begin.
    fn search_slice(
        &mut self,
        kept_max: usize,
        pattern: &Pattern,
        gap: &mut Option<SearchGap>,
    ) -> bool {
        let overlap = pattern.length().max(Terms::TEXT_MAX) * EXPANSION_MAX;
        let mut is_found = false;
        self.added = 0;
        self.kept = 0;
        for text in self.joiner.texts_mut() {
            // [ERA-10] The edge of a slice is no end of a word.
            is_found |= find(&format!("{text}{}", char::from(CUT)), pattern, gap);
            if text.len() > overlap {
                let start = text.floor_char_boundary(text.len() - overlap);
                *text = format!("{}{}", char::from(CUT), &text[start..]);
            }
            self.kept += text.len();
        }
        if self.kept > kept_max {
            SearchGap::Body(TextGap::Unjoined).note(gap);
            self.joiner = Joiner::default();
            self.kept = 0;
        }
        is_found
    }
}

fn find(text: &str, pattern: &Pattern, gap: &mut Option<SearchGap>) -> bool {
    let hit = pattern.find_unescaped(text.as_bytes());
    match hit {
        Hit::Unclear => SearchGap::UnclearWord.note(gap),
        Hit::InWord if pattern.extent == Extent::DelimitedWord => SearchGap::InWord.note(gap),
        _ => {}
    }
    hit == Hit::Match
}

const SLICE: usize = 256 << 10;
/// Enough for 30 texts.
const RELEASED_MAX: usize = 64 << 10;
/// The most bytes that an escape makes of one byte, with a margin. The escapes of the message itself are gone.
const EXPANSION_MAX: usize = 8;
