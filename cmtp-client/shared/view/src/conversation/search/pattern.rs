//! The texts of a search, and their comparison with bytes.

use std::borrow::Cow;
use std::iter::successors;
use std::sync::Arc;

use encoding_rs::WINDOWS_1252;
use memchr::memmem::Finder;

use crate::conversation::search::budget::SearchBudget;
use crate::conversation::search::terms::Terms;

/// The texts to find, and the rules for a match.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    finders: Arc<[Finder<'static>]>,
    /// For a whole word: whether a byte belongs to a word.
    pub(super) continues: Option<fn(u8) -> bool>,
    pub(super) budget: Option<SearchBudget>,
    /// It gets all bytes that are compared with the texts.
    pub(super) terms: Option<Terms>,
    ignores_case: bool,
    /// Whether all texts were typed in ASCII.
    is_ascii: bool,
}

/// The end of the bytes so far. It finds a text as soon as its last byte arrives, if the bytes need
/// no decoding.
#[derive(Clone, Debug, Default)]
pub(super) struct Window {
    /// At most one byte more than the longest text has.
    tail: Vec<u8>,
    /// Whether it ends with the word, so that the next byte decides.
    ends_with_word: bool,
}

impl Pattern {
    pub(super) fn new(texts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let finders = texts.into_iter().map(|text| Finder::new(text.as_ref()).into_owned());
        let finders: Arc<[_]> = finders.collect();
        let is_ascii = finders.iter().all(|finder| finder.needle().is_ascii());
        Self { finders, continues: None, budget: None, terms: None, ignores_case: false, is_ascii }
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

    /// Returns whether one reading of a body or a field has a text. Bytes that are not UTF-8 are also
    /// read as Windows-1252, which is the default of HTTP clients for headers, and of Excel.
    pub(super) fn is_in(&self, bytes: &[u8]) -> bool {
        let may_differ = self.ignores_case || !self.is_ascii;
        self.is_in_utf8(bytes)
            || may_differ
                && str::from_utf8(bytes).is_err()
                && self.is_in_utf8(WINDOWS_1252.decode_without_bom_handling(bytes).0.as_bytes())
    }

    fn is_in_utf8(&self, bytes: &[u8]) -> bool {
        if !self.spend(bytes.len()) {
            return false;
        }
        let bytes = if self.ignores_case { folded(bytes).into() } else { Cow::Borrowed(bytes) };
        self.collect(&bytes);
        self.finders.iter().any(|finder| {
            self.starts(finder, &bytes).any(|start| {
                let after = &bytes[start + finder.needle().len()..];
                // An escape may stand for a letter. The reading without escapes decides.
                let is_escape = self.continues.is_some() && after.starts_with(b"\\u");
                self.begins_word(finder, &bytes[..start])
                    && !is_escape
                    && after.first().is_none_or(|byte| self.is_boundary(*byte))
            })
        })
    }

    /// Returns the positions at which a match may begin. A whole word may overlap an occurrence that is none.
    fn starts(&self, finder: &Finder<'_>, bytes: &[u8]) -> impl Iterator<Item = usize> {
        let is_word = self.continues.is_some();
        successors(finder.find(bytes), move |start: &usize| {
            let rest = bytes.get(start + 1..).filter(|_| is_word)?;
            Some(start + 1 + finder.find(rest)?)
        })
    }

    /// A path needs no boundary before its slash, as in `example.com/users`.
    fn begins_word(&self, finder: &Finder<'_>, before: &[u8]) -> bool {
        let edge = [before.last(), finder.needle().first()];
        edge.into_iter().any(|byte| byte.is_none_or(|byte| self.is_boundary(*byte)))
    }

    fn is_boundary(&self, byte: u8) -> bool {
        self.continues.is_none_or(|continues| !continues(byte))
    }
}

impl Window {
    pub(super) fn push(&mut self, bytes: &[u8], pattern: &Pattern) -> bool {
        let mut is_found = false;
        for chunk in bytes.chunks(CHUNK) {
            is_found |= self.push_chunk(chunk, pattern);
        }
        is_found
    }

    fn push_chunk(&mut self, chunk: &[u8], pattern: &Pattern) -> bool {
        let is_word = pattern.continues.is_some();
        // A match that ends earlier was reported with an earlier chunk.
        let first_end = self.tail.len() + usize::from(!is_word);
        self.tail.extend_from_slice(chunk);
        pattern.collect(&self.tail);
        self.ends_with_word = false;
        let mut is_found = false;
        for finder in pattern.finders.iter() {
            let length = finder.needle().len();
            let from = first_end.saturating_sub(length);
            for start in pattern.starts(finder, &self.tail[from..]).map(|at| from + at) {
                let begins_word = pattern.begins_word(finder, &self.tail[..start]);
                match self.tail.get(start + length) {
                    None if is_word => self.ends_with_word |= begins_word,
                    // Only decoding shows whether an escape continues the word.
                    Some(b'\\') if is_word => {}
                    after => {
                        is_found |= begins_word && after.is_none_or(|it| pattern.is_boundary(*it))
                    }
                }
            }
        }
        // A copy, so that an idle call does not hold the capacity of a chunk.
        self.tail = self.tail[self.tail.len().saturating_sub(pattern.length() + 1)..].to_vec();
        is_found
    }

    /// Returns whether the bytes end with a whole word, and starts again.
    pub(super) fn end(&mut self) -> bool {
        std::mem::take(self).ends_with_word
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

/// Bytes that are copied for one search.
const CHUNK: usize = 1 << 16;
