//! Search for text in the bodies of a message, one layer at a time.

use cmtp_codec::{Layer, Link};
use memchr::memmem::Finder;

use crate::conversation::decoder::{Decoder, Side};
use crate::conversation::frames::Event;

/// A search through the bodies of one message, in memory that does not grow with them.
///
/// It unmasks WebSocket messages, and finds text that spans pieces, segments or fragments. Text does
/// not span two sides, or two WebSocket messages. From an invalid frame on, it also searches the bytes
/// as they were sent, because they may be no frames at all.
#[derive(Clone, Debug)]
pub struct TextSearch {
    pattern: Pattern,
    decoder: Decoder,
    /// For each side, the windows of its data and of its control frames.
    windows: [[Window; 2]; 2],
    /// For each side with an invalid frame, the window of its unparsed bytes.
    raw: [Option<Window>; 2],
}

#[derive(Clone, Debug)]
struct Pattern {
    finder: Finder<'static>,
    /// For a whole word: whether a byte next to the text makes it part of a longer word.
    continues: Option<fn(u8) -> bool>,
}

/// The end of the bytes so far.
#[derive(Clone, Debug, Default)]
struct Window {
    /// At most one byte more than the text has.
    tail: Vec<u8>,
    /// Whether it ends with the word, so that the next byte decides.
    ends_with_word: bool,
}

impl TextSearch {
    /// Searches for `text` anywhere.
    pub fn new(text: &[u8]) -> Self {
        let pattern = Pattern { finder: Finder::new(text).into_owned(), continues: None };
        Self {
            pattern,
            decoder: Decoder::default(),
            windows: Default::default(),
            raw: [None, None],
        }
    }

    /// Ignores text that is next to a byte for which `continues` is true.
    #[must_use]
    pub fn whole_word(mut self, continues: fn(u8) -> bool) -> Self {
        self.pattern.continues = Some(continues);
        self
    }

    /// Searches the body of the next layer. Returns whether that completes a match.
    pub fn push(&mut self, link: &Link) -> bool {
        let Self { pattern, decoder, windows, raw } = self;
        let data = link.layer().and_then(Layer::data);
        let Some(side) = Side::of(link.step()) else {
            let mut window = Window::default();
            return data.is_some_and(|data| window.push(data, pattern) || window.end());
        };
        let raw = &mut raw[side as usize];
        let mut is_found = false;
        decoder.push(link, &mut |side, event| {
            let [data, control] = &mut windows[side as usize];
            is_found |= match event {
                Event::Begin(kind) => !kind.is_control() && data.end(),
                Event::Invalid(..) => {
                    raw.get_or_insert_default();
                    false
                }
                Event::Content(kind, bytes) if kind.is_control() => control.push(bytes, pattern),
                Event::End(kind) if kind.is_control() => control.end(),
                Event::Content(_, bytes) | Event::Unparsed(bytes) => data.push(bytes, pattern),
                Event::End(_) => data.end(),
                Event::Lost(_) => data.end() | control.end(),
            };
        });
        is_found | raw.as_mut().zip(data).is_some_and(|(raw, data)| raw.push(data, pattern))
    }

    /// Returns whether the bodies so far end with a whole word.
    pub fn finish(self) -> bool {
        self.windows
            .iter()
            .flatten()
            .chain(self.raw.iter().flatten())
            .any(|window| window.ends_with_word)
    }
}

impl Window {
    fn push(&mut self, bytes: &[u8], pattern: &Pattern) -> bool {
        let mut is_found = false;
        for chunk in bytes.chunks(CHUNK) {
            is_found |= self.push_chunk(chunk, pattern);
        }
        is_found
    }

    fn push_chunk(&mut self, chunk: &[u8], Pattern { finder, continues }: &Pattern) -> bool {
        let length = finder.needle().len();
        // A match that ends earlier was reported with an earlier chunk.
        let first_end = self.tail.len() + usize::from(continues.is_none());
        let from = first_end.saturating_sub(length);
        self.tail.extend_from_slice(chunk);
        self.ends_with_word = false;
        let is_boundary = |byte: u8| continues.is_none_or(|continues| !continues(byte));
        let mut is_found = false;
        for start in finder.find_iter(&self.tail[from..]).map(|at| from + at) {
            let begins_word = self.tail[..start].last().copied().is_none_or(is_boundary);
            match self.tail.get(start + length) {
                None if continues.is_some() => self.ends_with_word = begins_word,
                after => is_found |= begins_word && after.copied().is_none_or(is_boundary),
            }
        }
        // A copy, so that an idle call does not hold the capacity of a chunk.
        self.tail = self.tail[self.tail.len().saturating_sub(length + 1)..].to_vec();
        is_found
    }

    fn end(&mut self) -> bool {
        std::mem::take(self).ends_with_word
    }
}

/// Bytes that are copied for one search.
const CHUNK: usize = 1 << 16;
