//! [WHD-6] The search through objects of JSON in Base64, such as a queue's messages and a JWT's claims.

use std::ops::Range;

use memchr::memmem;

use crate::secret_fields::escape::Escape;
use crate::secret_fields::joined::{Findings, Joined, Part};
use crate::secret_fields::{OBJECT, Source};

/// The search through one word of Base64, in either alphabet.
#[derive(Clone, Debug)]
pub(super) struct Base64 {
    joined: Joined,
    /// The digits of the group that is not complete.
    digits: [u8; 4],
    count: usize,
    /// The bytes of that group that are searched.
    searched: usize,
    /// The bytes of a cut escape at the end of the last piece.
    unread: usize,
}

impl Base64 {
    /// Returns the places of the secrets in the words of `bytes`, whose new piece begins at `start`.
    ///
    /// `open` is the word that continues from piece to piece.
    pub(super) fn find(
        open: &mut Option<Box<Self>>,
        bytes: &[u8],
        start: usize,
    ) -> Vec<Range<usize>> {
        let mut places = Vec::new();
        let found = &mut Findings { echoes: &[], places: &mut places };
        let mut at = match open {
            Some(word) => start.saturating_sub(word.unread),
            None => start.saturating_sub(OBJECT.len() - 1),
        };
        loop {
            if let Some(word) = open {
                let Some(end) = word.read(bytes, at, found) else { break };
                *open = None;
                at = end;
            }
            let mut starts = memmem::find_iter(&bytes[at..], OBJECT).map(|it| at + it);
            let Some(next) = starts.find(|it| begins_word(&bytes[..*it])) else { break };
            let joined = Joined::new(Source::Encoded);
            *open =
                Some(Box::new(Self { joined, digits: [0; 4], count: 0, searched: 0, unread: 0 }));
            at = next;
        }
        places
    }

    /// Searches from `at`, and returns the end of the word unless it may continue.
    fn read(&mut self, bytes: &[u8], mut at: usize, found: &mut Findings<'_>) -> Option<usize> {
        let mut part = Part::default();
        // A mask covers whole groups, so that the rest can still be decoded.
        let mut group = at..at;
        while let Some(byte) = bytes.get(at) {
            let (character, length) = Escape::character(&bytes[at..]).unwrap_or((*byte as char, 1));
            match digit(character) {
                Some(digit) => {
                    self.digits[self.count] = digit;
                    self.count += 1;
                    group = if group.is_empty() { at } else { group.start }..at + length;
                }
                // MIME wraps its lines.
                None if matches!(character, '\r' | '\n') && self.count == 0 => {}
                None => break,
            }
            at += length;
            if self.count == self.digits.len() {
                self.decode(std::mem::take(&mut group), &mut part);
                self.count = 0;
                self.searched = 0;
                self.joined.add(&part, found);
                part.clear();
            }
        }
        self.decode(group.clone(), &mut part);
        self.joined.add(&part, found);
        self.joined.search(found);
        // The last digit has bits of the next byte.
        if self.joined.is_open() && !group.is_empty() {
            found.places.push(group);
        }
        self.unread = bytes.len() - at;
        let is_cut = match &bytes[at..] {
            [] | [b'\\'] | [b'%'] | [b'%', _] => true,
            [b'\\', b'u', digits @ ..] => digits.len() < 4,
            _ => false,
        };
        (!is_cut).then_some(at)
    }

    /// Adds the new bytes of the current group, whose new digits are at `source`.
    fn decode(&mut self, source: Range<usize>, part: &mut Part) {
        let [a, b, c, d] = self.digits;
        let bytes = [a << 2 | b >> 4, b << 4 | c >> 2, c << 6 | d];
        let end = self.count.saturating_sub(1);
        if end > self.searched {
            part.push_encoded(&bytes[self.searched..end], source);
            self.searched = end;
        }
    }
}

/// Returns whether `before` ends with punctuation or with its escape.
fn begins_word(before: &[u8]) -> bool {
    match before {
        [.., b'%', _, _] | [.., b'\\', _] | [.., b'\\', b'u', _, _, _, _] => true,
        _ => !before.last().is_some_and(u8::is_ascii_alphanumeric),
    }
}

fn digit(character: char) -> Option<u8> {
    Some(match u8::try_from(character).ok()? {
        byte @ b'A'..=b'Z' => byte - b'A',
        byte @ b'a'..=b'z' => byte - b'a' + 26,
        byte @ b'0'..=b'9' => byte - b'0' + 52,
        b'+' | b'-' => 62,
        b'/' | b'_' => 63,
        _ => return None,
    })
}
