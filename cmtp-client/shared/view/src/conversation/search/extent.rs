//! The rule for whole words.

use crate::body_text::{CUT, is_binary, without_escapes, without_markup};

/// The place that a text must have among the words around it.
///
/// A word ends at white space, and at the punctuation that surely separates words, such as `,` or `/`. Any other
/// punctuation joins the letters on its two sides. So an email address or an order number is one word. A common file
/// extension or `'s` is no part of it. An end of the text that is punctuation needs no boundary.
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
    /// A path or a target that continues no other, and whose last segment is whole, for an erasure. Where only a word
    /// would start or end, the text is the gap [`UnclearWord`](crate::SearchGap::UnclearWord).
    Path,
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
        let has_escape = after.starts_with(b"%");
        let after = neighbors(&after[..after.len().min(CONTEXT)]);
        let before = neighbors(&before[start.saturating_sub(CONTEXT)..]);
        let starts_parameter = before.ends_with('&') && is_parameter(&format!("{found}{after}"));
        let has_start = match self {
            // After a host or a further segment, it may be another party's.
            Self::Path => before
                .chars()
                .next_back()
                .is_none_or(|it| it.is_whitespace() || it.is_control() || PATH_STARTS.contains(it)),
            _ if starts_parameter => true,
            _ => !is_in_escape && !self.continues(found.chars().next(), before.chars().rev()),
        };
        let has_end = after.strip_prefix('&').is_some_and(is_parameter)
            || match self {
                Self::Path if after.starts_with(separator(found.as_bytes())) => true,
                Self::Path => next_class(after.chars(), PATH_ENDS) == Class::Other,
                _ => !self.continues(found.chars().next_back(), without_suffix(&after).chars()),
            };
        // An escaped space or slash is a part of its segment.
        let has_end = has_end && !(self == Self::Path && has_escape);
        (has_start || self == Self::WordEnd) && (has_end || self == Self::WordStart)
    }

    /// Returns whether a match destroys data.
    pub(super) const fn is_for_erasure(self) -> bool {
        matches!(self, Self::DelimitedWord | Self::Path)
    }

    /// [ERA-10] Returns whether a text that [fits](Self::fits) still does in the most decoded reading of its place.
    /// Only an erasure needs that, because a search loses nothing by a further result.
    pub(super) fn is_certain(self, bytes: &[u8], start: usize, length: usize) -> bool {
        if !self.is_for_erasure() {
            return true;
        }
        let end = start + length;
        let from = start.saturating_sub(MARKUP_MAX);
        let to = bytes.len().min(end + MARKUP_MAX);
        let mut is_partial = false;
        let [before, found, after, all] = [from..start, start..end, end..to, from..to]
            .map(|range| without_escapes(&bytes[range], &mut is_partial, |_| ()));
        // The text may share an escape with its neighbor, as `nick` does in `\nick`.
        if is_partial || [&before[..], &found[..], &after[..]].concat() != all[..] {
            return false;
        }
        let [before, after] = [before, after].map(|side| {
            let shown = without_markup(&side).unwrap_or_else(|| side.into_owned());
            // Quoted-printable breaks its lines anywhere. A replacement character may have been a letter.
            characters(&shown).replace("=\r\n", "").replace("=\n", "").replace('\u{fffd}', "_")
        });
        let is_in_long_tag = from > 0 && before.ends_with('>') && !before.contains('<')
            || to < bytes.len() && after.starts_with('<') && !after.contains('>');
        let has_quoted_letter = matches!(after.as_bytes(), [b'=', a, b, b'=', ..] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit());
        let place = [before.as_bytes(), &bytes[start..end], after.as_bytes()].concat();
        !(is_in_long_tag
            || has_quoted_letter
            || is_cut(before.bytes().rev())
            || is_cut(after.bytes()))
            && self.fits(&place, before.len(), length)
    }

    /// Returns whether the word with the character `edge` may continue into the characters `beyond` it.
    fn continues(self, edge: Option<char>, mut beyond: impl Iterator<Item = char>) -> bool {
        match Class::of(edge) {
            Class::Letter => next_class(beyond, WORD_ENDS) == Class::Letter,
            Class::Unspaced => self.is_for_erasure() && Class::of(beyond.next()) == Class::Unspaced,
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

/// Returns the character between the segments of a path or a target.
pub(super) fn separator(path: &[u8]) -> char {
    if path.starts_with(b"/") { '/' } else { ':' }
}

/// Returns the class of the first letter that comes before white space and before any of `ends`.
fn next_class(beyond: impl Iterator<Item = char>, ends: &str) -> Class {
    let is_end = |it: char| it.is_whitespace() || it.is_control() || ends.contains(it);
    let mut classes = beyond.take_while(|it| !is_end(*it)).map(|it| Class::of(Some(it)));
    classes.find(|it| *it != Class::Other).unwrap_or(Class::Other)
}

/// Returns whether `text` begins like a parameter of a query, so that a `&` before it is a separator.
fn is_parameter(text: &str) -> bool {
    text.trim_start_matches(|it: char| it.is_alphanumeric() || "-._$[]".contains(it))
        .starts_with('=')
}

/// Returns whether a fragment of decoded data ends so soon that these bytes may be text only by chance.
fn is_cut(beyond: impl Iterator<Item = u8>) -> bool {
    beyond.take(FRAGMENT_MARGIN).take_while(|it| *it != b'\n').any(|it| it == CUT)
}

/// Returns the characters beside a text, without escapes and HTML entities. An unknown entity may be a letter.
fn neighbors(bytes: &[u8]) -> String {
    let text = characters(&without_escapes(bytes, &mut false, |_| ()));
    let mut parts = text.split('&');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_name = |name: &str| name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'#');
        let (character, rest) = match part.split_once(';') {
            Some((name, rest)) if is_name(name) => ('_', rest),
            _ => ('&', part),
        };
        plain.push(character);
        plain.push_str(rest);
    }
    plain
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

fn without_suffix(after: &str) -> &str {
    SUFFIXES.iter().find_map(|it| after.strip_prefix(it)).unwrap_or(after)
}

/// The bytes on each side that decide. Two characters fit, even if they are escaped twice.
pub(super) const CONTEXT: usize = 48;
/// The bytes on each side that an erasure decodes. Few tags have more.
const MARKUP_MAX: usize = 1024;
/// The bytes of a fragment that an erasure needs on each side of its text.
const FRAGMENT_MARGIN: usize = 8;
/// The punctuation that surely ends a word.
const WORD_ENDS: &str = "\"<>/\\?#()[]{},;:|=!«»“”„…–—、。，：；！？「」（）";
/// The punctuation after which a path or a target surely starts.
const PATH_STARTS: &str = "\"'<>([«“„";
/// The punctuation that no segment of a path has without an escape.
const PATH_ENDS: &str = "\"<>/\\?#";
/// None is a top-level domain.
const SUFFIXES: [&str; 10] =
    [".csv", ".html", ".jpg", ".json", ".pdf", ".png", ".txt", ".xml", "'s", "’s"];
