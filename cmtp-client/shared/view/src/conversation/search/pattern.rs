//! The texts of a search, and their comparison with bytes.

use std::borrow::Cow;
use std::sync::Arc;

use encoding_rs::WINDOWS_1252;
use memchr::memmem::Finder;

use crate::body_text::{Plus, any_embedded, any_reading, is_binary, unescaped};
use crate::conversation::search::budget::SearchBudget;
use crate::conversation::search::extent::{CONTEXT, Extent, separator};
use crate::conversation::search::terms::Terms;

/// The texts to find, and the rules for a match.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    finders: Arc<[Finder<'static>]>,
    pub(super) extent: Extent,
    pub(super) budget: Option<SearchBudget>,
    /// It gets all bytes that are compared with the texts.
    pub(super) terms: Option<Terms>,
    ignores_case: bool,
    /// Whether all texts were typed in ASCII.
    is_ascii: bool,
}

/// The best occurrence of a text in some bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hit {
    #[default]
    Absent,
    /// It is within a longer word.
    InWord,
    /// It seems to be within a longer word, but the neighbors may be no letters at all.
    Unclear,
    Match,
}

/// The end of the bytes so far. It finds a text as soon as its last byte arrives, if the bytes need
/// no decoding. It finds no whole word, because only decoding shows where that ends.
#[derive(Clone, Debug, Default)]
pub(super) struct Window {
    /// At most as many bytes as the longest text has.
    tail: Vec<u8>,
}

impl Pattern {
    pub(super) fn new(texts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let finders = texts.into_iter().map(|text| Finder::new(text.as_ref()).into_owned());
        let finders: Arc<[_]> = finders.collect();
        let is_ascii = finders.iter().all(|finder| finder.needle().is_ascii());
        let extent = Extent::Anywhere;
        Self { finders, extent, budget: None, terms: None, ignores_case: false, is_ascii }
    }

    pub(super) fn ignore_case(&mut self) {
        self.finders = Self::new(self.finders.iter().map(|it| folded(it.needle()))).finders;
        self.ignores_case = true;
    }

    /// Returns the length of the longest text, or of a term if there is none.
    pub(super) fn length(&self) -> usize {
        let longest = self.finders.iter().map(|finder| finder.needle().len()).max();
        longest.unwrap_or(Terms::LENGTH)
    }

    pub(super) const fn is_ascii(&self) -> bool {
        self.is_ascii
    }

    pub(super) fn is_spent(&self) -> bool {
        self.budget.as_ref().is_some_and(SearchBudget::is_spent)
    }

    /// Takes `bytes` from the budget, and returns whether they were left.
    pub(super) fn spend(&self, bytes: usize) -> bool {
        self.budget.as_ref().is_none_or(|budget| budget.take(bytes))
    }

    fn collect(&self, bytes: &[u8]) {
        if let Some(terms) = &self.terms {
            terms.add(bytes);
        }
    }

    pub(super) fn equals(&self, bytes: &[u8]) -> bool {
        self.collect(bytes);
        self.finders.iter().any(|finder| finder.needle() == bytes)
    }

    pub(super) fn plus(&self) -> Plus {
        let has_space = || self.finders.iter().any(|finder| finder.needle().contains(&b' '));
        if self.extent == Extent::Anywhere || has_space() {
            Plus::Space
        } else {
            Plus::SpaceInParameter
        }
    }

    /// Searches a text with and without its escapes.
    pub(super) fn find_unescaped(&self, text: &[u8]) -> Hit {
        let mut hit = Hit::Absent;
        let mut find = |bytes: &[u8]| {
            hit = hit.max(self.find(bytes));
            self.is_final(hit)
        };
        if !any_reading(text, self.plus(), &mut find) {
            any_embedded(text, self.plus(), &mut false, &mut find);
        }
        hit
    }

    /// Returns whether no further reading may change `hit`. Without its escapes, a segment may seem to end earlier.
    pub(super) fn is_final(&self, hit: Hit) -> bool {
        hit == Hit::Match || hit == Hit::Unclear && self.extent == Extent::Path
    }

    /// Returns whether one of the texts ends where a segment of `path` does.
    pub(super) fn ends_segment(&self, path: &[u8]) -> bool {
        self.finders.iter().map(Finder::needle).any(|text| {
            let separator = separator(text);
            let ends = (0..=path.len())
                .filter(|at| path.get(*at).is_none_or(|it| char::from(*it) == separator));
            let mut starts = ends.map(|end| &path[..end]);
            starts.any(|it| it.ends_with(text) || unescaped(it).ends_with(text))
        })
    }

    /// Searches one reading of a body or a field. Bytes that are not UTF-8 are also read as Windows-1252,
    /// which is the default of HTTP clients for headers, and of Excel.
    pub(super) fn find(&self, bytes: &[u8]) -> Hit {
        let hit = self.find_in_utf8(bytes);
        let may_differ = self.ignores_case || !self.is_ascii;
        if hit == Hit::Match || !may_differ || str::from_utf8(bytes).is_ok() {
            return hit;
        }
        hit.max(self.find_in_utf8(WINDOWS_1252.decode_without_bom_handling(bytes).0.as_bytes()))
    }

    fn find_in_utf8(&self, bytes: &[u8]) -> Hit {
        if !self.spend(bytes.len()) {
            return Hit::Absent;
        }
        let bytes = if self.ignores_case { folded(bytes).into() } else { Cow::Borrowed(bytes) };
        self.collect(&bytes);
        let mut hit = Hit::Absent;
        let mut doubts = 0;
        for finder in self.finders.iter() {
            let length = finder.needle().len();
            // A whole word may overlap an occurrence that is none.
            let next = |start: &usize| Some(start + 1 + finder.find(bytes.get(start + 1..)?)?);
            let mut start = finder.find(&bytes);
            while let Some(at) = start {
                let fits = self.extent.fits(&bytes, at, length);
                if fits && doubts < DOUBTS_MAX && self.extent.is_certain(&bytes, at, length) {
                    return Hit::Match;
                }
                doubts += usize::from(fits);
                let is_word =
                    fits || self.extent == Extent::Path && Extent::Word.fits(&bytes, at, length);
                hit = hit.max(if is_word { Hit::Unclear } else { Hit::InWord });
                start = next(&at).filter(|_| self.spend(length + 2 * CONTEXT));
            }
        }
        if hit == Hit::InWord && bytes.iter().copied().any(is_binary) { Hit::Unclear } else { hit }
    }
}

impl Window {
    pub(super) fn push(&mut self, bytes: &[u8], pattern: &Pattern) -> bool {
        let mut is_found = false;
        for chunk in bytes.chunks(CHUNK).filter(|_| pattern.extent == Extent::Anywhere) {
            is_found |= self.push_chunk(chunk, pattern);
        }
        is_found
    }

    fn push_chunk(&mut self, chunk: &[u8], pattern: &Pattern) -> bool {
        // A match that ends earlier was reported with an earlier chunk.
        let first_end = self.tail.len() + 1;
        self.tail.extend_from_slice(chunk);
        pattern.collect(&self.tail);
        let is_found = pattern.finders.iter().any(|finder| {
            finder.find(&self.tail[first_end.saturating_sub(finder.needle().len())..]).is_some()
        });
        // A copy, so that an idle call does not hold the capacity of a chunk.
        self.tail = self.tail[self.tail.len().saturating_sub(pattern.length())..].to_vec();
        is_found
    }
}

/// Returns the bytes with one case for each letter. The way through upper case joins `ß` with `ss`,
/// and `ς` with `σ`. Without a combining dot, `İ` equals `i`.
pub(crate) fn folded(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_ascii() {
        return bytes.to_ascii_lowercase();
    }
    let mut folded = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_ascii() {
                folded.push(character.to_ascii_lowercase() as u8);
                continue;
            }
            let upper = character.to_lowercase().flat_map(char::to_uppercase);
            for lower in upper.flat_map(char::to_lowercase).filter(|it| *it != '\u{307}') {
                folded.extend_from_slice(lower.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        folded.extend_from_slice(chunk.invalid());
    }
    folded
}

/// The occurrences in one reading after which it stays unclear. Each has cost the decoding of 2 KiB.
const DOUBTS_MAX: usize = 64;
/// Bytes that are copied for one search.
const CHUNK: usize = 1 << 16;
