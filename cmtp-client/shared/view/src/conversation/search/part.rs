//! The search through one body, WebSocket message or gRPC message.

use crate::body_text::{BodyText, LayerFormat};
use crate::conversation::search::content::{ContentSearch, Context, file_coding, has_parts};
use crate::conversation::search::gap::SearchGap;
use crate::conversation::search::pattern::{Pattern, Window};
use crate::conversation::search::terms::Terms;

/// A body that arrives in pieces.
///
/// A body with a coding, a charset, parts or events is decoded at its end, up to [`BodyText::MAX`]. Any other
/// is decoded in overlapping slices, so it may have any length.
#[derive(Clone, Debug, Default)]
pub(super) struct Part {
    format: LayerFormat,
    /// Whether its protocol has binary data with strings in plain UTF-8.
    has_plain_strings: bool,
    /// The coding of the compressed messages in it.
    message_coding: Option<String>,
    window: Window,
    /// The bytes that wait to be decoded.
    bytes: Vec<u8>,
    /// Whether the start of the body has left `bytes`.
    is_sliced: bool,
    /// Whether decoding has stopped, after a match or at a limit.
    is_released: bool,
}

impl Part {
    pub(super) fn new(format: LayerFormat, has_plain_strings: bool) -> Self {
        Self { format, has_plain_strings, ..Self::default() }
    }

    pub(super) fn with_message_coding(self, message_coding: Option<String>) -> Self {
        Self { message_coding, ..self }
    }

    pub(super) const fn buffered(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether the bytes complete a match.
    pub(super) fn push(
        &mut self,
        bytes: &[u8],
        pattern: &Pattern,
        gap: &mut Option<SearchGap>,
    ) -> bool {
        if self.window.push(bytes, pattern) {
            self.stop_decoding();
            return true;
        }
        let overlap = pattern.length().max(Terms::TEXT_MAX) * EXPANSION_MAX;
        for chunk in bytes.chunks(SLICE) {
            if self.is_released {
                break;
            }
            self.bytes.extend_from_slice(chunk);
            if self.bytes.len() > SLICE + 2 * overlap && self.can_slice() {
                if self.search_slice(overlap, pattern, gap) {
                    self.stop_decoding();
                    return true;
                }
            } else if self.bytes.len() > BodyText::MAX {
                return self.release(pattern, gap);
            }
        }
        false
    }

    /// Searches the rest of the body, and starts another one.
    pub(super) fn end(&mut self, pattern: &Pattern, gap: &mut Option<SearchGap>) -> bool {
        let is_found = self.release(pattern, gap);
        *self = Self::new(LayerFormat::default(), self.has_plain_strings);
        is_found
    }

    /// Decodes and searches the buffered bytes, and no later ones.
    pub(super) fn release(&mut self, pattern: &Pattern, gap: &mut Option<SearchGap>) -> bool {
        let is_found = !self.bytes.is_empty() && self.search(self.bytes.len(), false, pattern, gap);
        self.stop_decoding();
        is_found
    }

    fn stop_decoding(&mut self) {
        self.bytes = Vec::new();
        self.is_released = true;
    }

    fn can_slice(&self) -> bool {
        let format = self.format.get();
        self.is_sliced
            || self.file_coding().is_none() && format.is_plain(&self.bytes) && !has_parts(format)
    }

    /// Returns the coding of a compressed file or message that no header announces.
    fn file_coding(&self) -> Option<&'static str> {
        file_coding(&self.bytes)
            .filter(|_| !self.is_sliced && self.format.content_encoding.is_none())
    }

    /// Searches the buffered bytes, and keeps those in which a match may still begin.
    fn search_slice(
        &mut self,
        overlap: usize,
        pattern: &Pattern,
        gap: &mut Option<SearchGap>,
    ) -> bool {
        let end = separator_before(&self.bytes, self.bytes.len());
        let is_found = self.search(end, true, pattern, gap);
        self.is_sliced = true;
        self.bytes.drain(..separator_before(&self.bytes, end.saturating_sub(overlap)));
        is_found
    }

    /// Searches the buffered bytes up to `end`. With `is_cut`, the body continues there.
    fn search(
        &self,
        end: usize,
        is_cut: bool,
        pattern: &Pattern,
        gap: &mut Option<SearchGap>,
    ) -> bool {
        let mut format = self.format.get();
        format.content_encoding = format.content_encoding.or(self.file_coding());
        let context = Context {
            has_plain_strings: self.has_plain_strings,
            message_coding: self.message_coding.as_deref(),
            is_continued: self.is_sliced,
            is_nested: false,
        };
        let mut search = ContentSearch { pattern, gap };
        // [ERA-10] The edge of a slice is no end of a word. The adjacent slice has all that is near it.
        let inner = EDGE * usize::from(self.is_sliced)..end - EDGE * usize::from(is_cut);
        let has_edge = pattern.extent.is_for_erasure() && (self.is_sliced || is_cut);
        search.body(&self.bytes[..end], format, context)
            && (!has_edge || search.body(&self.bytes[inner], format, context))
    }
}

/// Returns a position at or shortly before `at` that splits no word and no escape, if there is one.
fn separator_before(bytes: &[u8], at: usize) -> usize {
    let from = at.saturating_sub(WORD_MAX);
    let found = bytes[from..at].iter().rposition(|byte| b" \n,&".contains(byte));
    found.map_or(at, |position| from + position)
}

const SLICE: usize = 256 << 10;
/// The most bytes that nested escapes make of one byte, as in `%255C%255Cu0040`, with a margin.
const EXPANSION_MAX: usize = 32;
/// Bytes. Two slices overlap by at least 8 KiB.
const EDGE: usize = 1_024;
const WORD_MAX: usize = 4_096;
