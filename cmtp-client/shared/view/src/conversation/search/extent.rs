//! The rule for whole words.

use crate::body_text::unescaped;

/// The place that a text must have among the words around it.
///
/// A word consists of letters, digits and `_`, and of single characters of `-.@+~` between those. So an email address
/// or an order number is one word. A common file extension is no part of it. An end of the text that is punctuation
/// needs no boundary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Extent {
    /// Any place, also within a word.
    #[default]
    Anywhere,
    /// The start of a word.
    WordStart,
    /// The end of a word.
    WordEnd,
    /// Whole words. In a script without spaces, such as Chinese, a word may end at any character.
    Word,
    /// Whole words, for an erasure. In a script without spaces, a word ends only where that script does. A text
    /// within a longer word is the gap [`InWord`](crate::SearchGap::InWord).
    DelimitedWord,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Letter,
    /// A character of a script that has no spaces between its words.
    Unspaced,
    Other,
}

impl Extent {
    /// Returns whether `text` has `wanted` in such a place.
    pub fn is_in(self, wanted: &str, text: &str) -> bool {
        text.match_indices(wanted).any(|(at, _)| self.fits(text.as_bytes(), at, wanted.len()))
    }

    /// Returns whether the `length` bytes from `start` on are in such a place. Escapes around them count as the
    /// characters that they encode.
    pub(super) fn fits(self, bytes: &[u8], start: usize, length: usize) -> bool {
        let (before, rest) = bytes.split_at(start);
        let (found, after) = rest.split_at(length);
        // A length precedes a string of Protobuf, and the tag that follows it may be a letter.
        let is_counted =
            before.last().is_some_and(|it| is_binary(*it) && usize::from(*it) == length);
        if self == Self::Anywhere || is_counted {
            return true;
        }
        let is_in_escape = before.ends_with(b"%")
            && rest.first_chunk().is_some_and(|it: &[u8; 2]| it.iter().all(u8::is_ascii_hexdigit));
        let found = characters(found);
        let after = characters(&unescaped(&after[..after.len().min(CONTEXT)]));
        let before = characters(&unescaped(&before[start.saturating_sub(CONTEXT)..]));
        let mut earlier = before.chars().rev();
        // As in o'brien@example.com.
        let is_in_address =
            found.contains('@') && before.ends_with('\'') && !after.starts_with('\'');
        if is_in_address {
            earlier.next();
        }
        let later = without_extension(&after).chars();
        let has_start = !is_in_escape && !self.continues(found.chars().next(), earlier);
        let has_end = !self.continues(found.chars().next_back(), later);
        (has_start || self == Self::WordEnd) && (has_end || self == Self::WordStart)
    }

    /// Returns whether the word with the character `edge` continues into the characters `beyond` it.
    fn continues(self, edge: Option<char>, mut beyond: impl Iterator<Item = char>) -> bool {
        let next = beyond.next();
        match Class::of(edge) {
            Class::Letter if next.is_some_and(|it| JOINERS.contains(it)) => {
                Class::of(beyond.next()) == Class::Letter
            }
            Class::Letter => Class::of(next) == Class::Letter,
            Class::Unspaced => self == Self::DelimitedWord && Class::of(next) == Class::Unspaced,
            Class::Other => false,
        }
    }
}

impl Class {
    fn of(character: Option<char>) -> Self {
        match character.unwrap_or(' ') {
            // Thai, Lao, Tibetan, Myanmar and Khmer
            '\u{e00}'..='\u{109f}' | '\u{1780}'..='\u{17ff}'
            // Japanese and Chinese
            | '\u{3005}' | '\u{3040}'..='\u{30ff}' | '\u{ff66}'..='\u{ff9f}'
            | '\u{3400}'..='\u{9fff}' | '\u{f900}'..='\u{faff}' | '\u{20000}'..='\u{3ffff}'
            // Korean, which attaches its particles to a name
            | '\u{1100}'..='\u{11ff}' | '\u{ac00}'..='\u{d7ff}' => Self::Unspaced,
            // Combining accents, and the Indic scripts with their marks but without their full stops
            '_' | '\u{300}'..='\u{36f}' | '\u{900}'..='\u{963}' | '\u{966}'..='\u{dff}' => Self::Letter,
            other if other.is_alphanumeric() => Self::Letter,
            _ => Self::Other,
        }
    }
}

/// Returns whether no text has this byte.
pub(super) const fn is_binary(byte: u8) -> bool {
    byte.is_ascii_control() && !byte.is_ascii_whitespace()
}

/// Reads UTF-8, and any other byte as Latin-1 if it is a letter there.
fn characters(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(
            chunk.invalid().iter().map(|it| if *it >= 0xc0 { char::from(*it) } else { ' ' }),
        );
    }
    text
}

fn without_extension(after: &str) -> &str {
    EXTENSIONS.iter().find_map(|it| after.strip_prefix(it)).unwrap_or(after)
}

/// The bytes on each side that decide. Two characters fit, even if they are escaped twice.
pub(super) const CONTEXT: usize = 48;
const JOINERS: &str = "-.@+~";
/// None is a top-level domain.
const EXTENSIONS: [&str; 8] = [".csv", ".html", ".jpg", ".json", ".pdf", ".png", ".txt", ".xml"];
