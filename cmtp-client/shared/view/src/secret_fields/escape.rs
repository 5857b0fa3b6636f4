//! [WHD-6] The escaping of a text within another, and the places of its bytes once that is removed.

use std::ops::Range;

use memchr::{memchr, memchr_iter, memchr3_iter};
use percent_encoding::percent_decode;

use crate::body_text::json_escape;
use crate::secret_fields::yaml;

/// A way to embed a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Escape {
    /// In a JSON string, in YAML's double quotes, or in a string of Python.
    Json,
    /// In a URL or a form.
    Percent,
    /// In XML or HTML.
    Entity,
    /// In the single quotes of YAML or SQL, which double an apostrophe.
    Doubled,
    /// In a cell of CSV, which doubles a quote.
    Csv,
}

/// A text without one layer of escaping. Each escape has become one byte.
pub(super) struct Unescaped {
    pub(super) bytes: Vec<u8>,
    /// The end of each escape.
    ends: Vec<Place>,
}

#[derive(Clone, Copy, Default)]
struct Place {
    escaped: usize,
    unescaped: usize,
}

/// The strings of a line, which may have either quote.
struct Quotes<'a> {
    open: Option<u8>,
    /// The borders of the outer layers that have not been passed.
    outer: &'a [usize],
}

impl Escape {
    pub(super) const ALL: [Self; 5] =
        [Self::Json, Self::Percent, Self::Entity, Self::Doubled, Self::Csv];
    /// The kinds that an escape gives away. Two quotes are more often an empty string.
    const MARKED: [Self; 3] = [Self::Json, Self::Percent, Self::Entity];

    /// Returns the escaping of a text that is embedded after `byte`.
    pub(super) fn opened_by(byte: u8) -> Option<Self> {
        match byte {
            b'"' => Some(Self::Json),
            b'=' => Some(Self::Percent),
            b'>' => Some(Self::Entity),
            b'\'' => Some(Self::Doubled),
            _ => None,
        }
    }

    /// Returns the character and the length of the escape that `bytes` begin with.
    pub(super) fn character(bytes: &[u8]) -> Option<(char, usize)> {
        Self::MARKED.into_iter().find(|it| bytes.first() == Some(&it.mark()))?.read(bytes)
    }

    /// Returns the kind of the escape that `bytes` begin with.
    pub(super) fn starting(bytes: &[u8]) -> Option<Self> {
        let escape = Self::MARKED.into_iter().find(|it| bytes.first() == Some(&it.mark()))?;
        escape.read(bytes).map(|_| escape)
    }

    /// Returns the outermost escaping of the punctuation that follows `name`, or else of what precedes its words.
    pub(super) fn around(bytes: &[u8], name: Range<usize>) -> Option<Self> {
        let after = (name.end..bytes.len()).take(PUNCTUATION_MAX);
        let mut found = None;
        for at in after.take_while(|at| !bytes[*at].is_ascii_alphanumeric()) {
            match Self::starting(&bytes[at..]) {
                // In `\\\&quot;` the backslashes belong to inner layers.
                Some(escape) if !bytes[at..].starts_with(br"\\") => return Some(escape),
                other => found = found.or(other),
            }
        }
        found.or_else(|| Self::before(bytes, name.start))
    }

    /// Returns the kind of the escape that has the byte at `at`, or that precedes its words.
    pub(super) fn before(bytes: &[u8], at: usize) -> Option<Self> {
        let is_in_word = |it: &u8| it.is_ascii_alphanumeric() || b"_-.$:;# +'".contains(it);
        let mut before = (0..at).rev().take(WORD_MAX);
        let at = before.find(|at| !is_in_word(&bytes[*at]))?;
        Self::starting(&bytes[at - usize::from(bytes[..=at].ends_with(br#"\""#))..])
    }

    /// Returns the kind of the first escape in the first line of `bytes`, within `length`.
    pub(super) fn first(bytes: &[u8], length: usize) -> Option<Self> {
        let mut line = (0..bytes.len()).take(length).take_while(|at| bytes[*at] != b'\n');
        line.find_map(|at| Self::starting(&bytes[at..]))
    }

    /// Returns the places in `text` at which an embedded text ends, such as the quotes of JSON's strings.
    ///
    /// `text` is `escaped` without these escapes, and `outer` has such places in `escaped`. If `escaped`
    /// `is_json`, none of its strings has single quotes.
    pub(super) fn borders(
        self,
        escaped: &[u8],
        text: &Unescaped,
        outer: &[usize],
        is_json: bool,
    ) -> Vec<usize> {
        let own = match self {
            Self::Json if is_json => memchr3_iter(b'"', b'"', b'"', escaped),
            Self::Json => memchr3_iter(b'"', b'\'', b'\n', escaped),
            Self::Percent => memchr3_iter(b'"', b'&', b'&', escaped),
            Self::Entity => memchr3_iter(b'<', b'<', b'<', escaped),
            Self::Doubled | Self::Csv => {
                memchr3_iter(self.mark(), self.mark(), self.mark(), escaped)
            }
        };
        let own = own.filter(|at| {
            let rest = &escaped[*at..];
            text.escaped_place(text.place(*at)) == *at
                && Self::starting(rest).is_none()
                && (rest[0] != self.mark() || self.read(rest).is_none())
        });
        let mut quotes = Quotes { open: None, outer };
        let own = own.filter(|at| self != Self::Json || quotes.is_border(escaped, *at));
        let mut borders: Vec<_> =
            own.chain(outer.iter().copied()).map(|at| text.place(at)).collect();
        borders.sort_unstable();
        borders
    }

    /// Removes these escapes from `escaped`.
    pub(super) fn remove(self, escaped: &[u8]) -> Unescaped {
        let mut text = Unescaped { bytes: Vec::with_capacity(escaped.len()), ends: Vec::new() };
        let mut read = 0;
        for at in memchr_iter(self.mark(), escaped) {
            if at >= read
                && let Some((character, length)) = self.read(&escaped[at..])
            {
                text.bytes.extend_from_slice(&escaped[read..at]);
                // Only ASCII has a meaning in a notation.
                text.bytes.push(u8::try_from(character).unwrap_or(u8::MAX));
                read = at + length;
                text.ends.push(Place { escaped: read, unescaped: text.bytes.len() });
            }
        }
        text.bytes.extend_from_slice(&escaped[read..]);
        text
    }

    fn mark(self) -> u8 {
        match self {
            Self::Json => b'\\',
            Self::Percent => b'%',
            Self::Entity => b'&',
            Self::Doubled => b'\'',
            Self::Csv => b'"',
        }
    }

    /// Returns the character and the length of the escape whose mark `bytes` begin with.
    fn read(self, bytes: &[u8]) -> Option<(char, usize)> {
        match self {
            Self::Json => {
                // YAML's wrap stands for nothing, so it counts as a part of the next character.
                let wrap = yaml::wrap_length(bytes).unwrap_or(0);
                let (character, length) = match &bytes[wrap..] {
                    [b'\\', byte @ (b' ' | b'\''), ..] => (char::from(*byte), 2),
                    escape @ [b'\\', ..] => json_escape(escape)?,
                    other => (char::from(*other.first()?), 1),
                };
                Some((character, wrap + length))
            }
            Self::Percent => {
                let mut decoded = percent_decode(bytes.get(..3)?);
                let byte = decoded.next()?;
                decoded.next().is_none().then_some((byte.into(), 3))
            }
            Self::Entity => {
                let length = memchr(b';', &bytes[..bytes.len().min(ENTITY_MAX)])? + 1;
                let decoded = htmlize::unescape(str::from_utf8(&bytes[..length]).ok()?);
                Some((decoded.parse().ok()?, length))
            }
            Self::Doubled | Self::Csv => {
                bytes.starts_with(&[self.mark(); 2]).then_some((self.mark().into(), 2))
            }
        }
    }
}

impl Unescaped {
    /// Returns the place in the escaped text of the byte at `at`.
    pub(super) fn escaped_place(&self, at: usize) -> usize {
        let last = self.last_of(self.ends.partition_point(|it| it.unescaped <= at));
        last.escaped + (at - last.unescaped)
    }

    /// Returns the place of the byte that the escaped text has at `at`, alone or in an escape.
    pub(super) fn place(&self, at: usize) -> usize {
        let count = self.ends.partition_point(|it| it.escaped <= at);
        let last = self.last_of(count);
        let next = self.ends.get(count).map_or(usize::MAX, |it| it.unescaped - 1);
        next.min(last.unescaped + (at - last.escaped))
    }

    /// Returns the end of the first `count` escapes.
    fn last_of(&self, count: usize) -> Place {
        self.ends[..count].last().copied().unwrap_or_default()
    }
}

impl Quotes<'_> {
    /// Returns whether a string begins or ends at the next quote or line break, which is at `at`.
    fn is_border(&mut self, text: &[u8], at: usize) -> bool {
        let (passed, outer) = self.outer.split_at(self.outer.partition_point(|it| *it <= at));
        self.outer = outer;
        if !passed.is_empty() || text[at] == b'\n' {
            self.open = None;
        }
        let opens = matches!(text[..at], [] | [.., b' ' | b'{' | b'[' | b'(' | b',' | b':' | b'=']);
        match (self.open, text[at]) {
            (_, b'\n') => return false,
            _ if passed.last() == Some(&at) => return false,
            (None, b'\'') if !opens => return false,
            (None, quote) => self.open = Some(quote),
            (Some(open), quote) if open == quote => self.open = None,
            (Some(_), _) => return false,
        }
        true
    }
}

/// Returns whether a string with doubled quotes begins at `start`, and not an empty one.
pub(super) fn starts_doubled(bytes: &[u8], start: usize) -> bool {
    let is_spaced = bytes[..start].ends_with(b" ");
    let bytes = &bytes[start..bytes.len().min(start + yaml::GAP_MAX)];
    let apostrophes = |at: usize| bytes[at..].iter().take_while(|it| **it == b'\'').count();
    let length = apostrophes(0);
    if length == 0 || length % 2 == 1 {
        return false;
    }
    match &bytes[length..] {
        [] | [b'\r' | b'\n', ..] => false,
        // A password may begin with a separator too. A text with spaces would have one after a real separator,
        // and any text would have a separator before its next string.
        rest @ [first, ..] if length == 2 && b",;)]}>/\"\\` ".contains(first) => {
            memchr(b'\'', rest).is_some_and(|at| {
                let is_tight = is_spaced && !rest[..at].iter().take(4).any(u8::is_ascii_whitespace);
                let length = apostrophes(length + at);
                length % 2 == 0 && (is_tight || length > 2 || !b":=,([ ".contains(&rest[at - 1]))
            })
        }
        _ => true,
    }
}

/// Returns the places of the quotes that end the strings of JSON.
pub(super) fn string_ends(json: &[u8]) -> Vec<usize> {
    let is_end = |at: &usize| {
        let backslashes = json[..*at].iter().rev().take_while(|it| **it == b'\\').count();
        backslashes % 2 == 0
            && matches!(json[at + 1..].trim_ascii_start(), [b',' | b'}' | b']', ..])
    };
    memchr_iter(b'"', json).filter(is_end).collect()
}

/// Bytes between a name and an escape, such as `": [`, with some white space.
const PUNCTUATION_MAX: usize = 32;
/// Bytes of a name's indentation, namespace and prefix, and of the escape before them.
const WORD_MAX: usize = 96;
/// The length of `&#x0010ffff;`.
const ENTITY_MAX: usize = 12;
