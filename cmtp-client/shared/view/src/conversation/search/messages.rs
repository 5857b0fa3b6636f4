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
///
/// [ERA-10] A message may be a document or a part of a word. So an erasure decides at the end, and by the joined texts
/// if they have its text.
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
    /// Whether the side has begun a message.
    has_begun: bool,
    /// For an erasure, the best occurrences in the texts of known APIs, in the other texts, and in a single message.
    known: Hit,
    guessed: Hit,
    single: Hit,
}

impl Messages {
    pub(super) const fn buffered(&self) -> usize {
        self.current.len() + self.added + self.kept
    }

    /// Notes that one message or body has had the whole text. Returns whether that is a match already.
    pub(super) fn accept(&mut self, pattern: &Pattern) -> bool {
        if self.has_begun && pattern.extent.is_for_erasure() {
            self.single = Hit::Match;
        } else {
            *self = Self { is_matched: true, ..Self::default() };
        }
        self.is_matched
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
            Event::Begin(MessageKind::Text | MessageKind::Binary) => {
                self.has_begun = true;
                self.current.clear();
            }
            Event::Content(MessageKind::Text | MessageKind::Binary, bytes) => {
                // One more byte tells the joiner that the message is too long.
                let room = EVENT_MAX + 1 - self.current.len();
                self.current.extend_from_slice(bytes.get(..room).unwrap_or(bytes));
            }
            Event::End(kind @ (MessageKind::Text | MessageKind::Binary)) => self.join(kind),
            _ => {}
        }
        self.added > SLICE.max(self.kept) && self.search_slice(BodyText::MAX, pattern, gap)
    }

    fn join(&mut self, kind: MessageKind) {
        let message = mem::take(&mut self.current);
        // Gemini sends its JSON in binary messages.
        if kind == MessageKind::Text || str::from_utf8(&message).is_ok() {
            self.joiner.add_message(&String::from_utf8_lossy(&message));
            self.added += message.len();
        }
    }

    /// Searches and frees all but a few bytes. The caller notes the gap of an unfinished message.
    pub(super) fn release(&mut self, pattern: &Pattern, gap: &mut Option<SearchGap>) -> bool {
        self.current = Vec::new();
        self.added > 0 && self.search_slice(RELEASED_MAX, pattern, gap)
    }

    /// Searches the rest of the texts.
    pub(super) fn end(&mut self, pattern: &Pattern, gap: &mut Option<SearchGap>) -> bool {
        // An unfinished message may continue a word too.
        if !self.current.is_empty() {
            self.join(MessageKind::Binary);
        }
        if self.joiner.is_partial() {
            SearchGap::Body(TextGap::Unjoined).note(gap);
        }
        self.search("", pattern);
        let Self { known, guessed, single, .. } = mem::take(self);
        let hit = match pattern.extent.is_for_erasure() {
            true => [known, guessed].into_iter().find(|it| *it != Hit::Absent).unwrap_or(single),
            false => known.max(guessed),
        };
        match hit {
            Hit::Match | Hit::Absent => {}
            Hit::InWord if guessed.max(single) != Hit::Match => {
                if pattern.extent == Extent::DelimitedWord {
                    SearchGap::InWord.note(gap);
                }
            }
            Hit::InWord | Hit::Unclear => SearchGap::UnclearWord.note(gap),
        }
        hit == Hit::Match
    }

    /// Notes the best occurrences in the texts, each followed by `end`.
    fn search(&mut self, end: &str, pattern: &Pattern) {
        // A string that each message repeats, such as the user's name, is no part of a longer text.
        if pattern.extent.is_for_erasure()
            && self.joiner.repeated().any(|it| pattern.find_unescaped(it.as_bytes()) == Hit::Match)
        {
            self.guessed = Hit::Match;
        }
        for (text, is_known) in self.joiner.texts_mut() {
            let best = if is_known { &mut self.known } else { &mut self.guessed };
            if *best != Hit::Match {
                *best = pattern.find_unescaped(format!("{text}{end}").as_bytes()).max(*best);
            }
        }
    }

    /// Searches the texts, and keeps the end of each, in which a match may still begin.
    fn search_slice(
        &mut self,
        kept_max: usize,
        pattern: &Pattern,
        gap: &mut Option<SearchGap>,
    ) -> bool {
        let overlap = pattern.length().max(Terms::TEXT_MAX) * EXPANSION_MAX;
        // [ERA-10] The edge of a slice is no end of a word.
        self.search(&char::from(CUT).to_string(), pattern);
        self.added = 0;
        self.kept = 0;
        for (text, _) in self.joiner.texts_mut() {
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
        self.known.max(self.guessed) == Hit::Match
            && !pattern.extent.is_for_erasure()
            && self.accept(pattern)
    }
}

const SLICE: usize = 256 << 10;
/// Enough for 30 texts.
const RELEASED_MAX: usize = 64 << 10;
/// The most bytes that an escape makes of one byte, with a margin. The escapes of the message itself are gone.
const EXPANSION_MAX: usize = 8;
