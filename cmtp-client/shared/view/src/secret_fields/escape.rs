//! [WHD-6] The escaping of a text within another, and the places of its bytes once that is removed.

use std::ops::Range;

use memchr::{memchr, memchr_iter, memchr2_iter};
use percent_encoding::percent_decode;

use crate::body_text::json_escape;
use crate::secret_fields::yaml;

/// A way to embed a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Escape {
    /// In a JSON string, or in YAML's double quotes.
    Json,
    /// In a URL or a form.
    Percent,
    /// In XML or HTML.
    Entity,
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

impl Escape {
    pub(super) const ALL: [Self; 3] = [Self::Json, Self::Percent, Self::Entity];

    /// Returns the kind of the escape that `bytes` begin with.
    pub(super) fn starting(bytes: &[u8]) -> Option<Self> {
        let escape = Self::ALL.into_iter().find(|it| bytes.first() == Some(&it.mark()))?;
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
    /// `text` is `escaped` without these escapes, and `outer` has such places in `escaped`.
    pub(super) fn borders(self, escaped: &[u8], text: &Unescaped, outer: &[usize]) -> Vec<usize> {
        let own = match self {
            Self::Json => memchr2_iter(b'"', b'"', escaped),
            Self::Percent => memchr2_iter(b'"', b'&', escaped),
            Self::Entity => memchr2_iter(b'<', b'<', escaped),
        };
        let own = own.filter(|at| {
            text.escaped_place(text.place(*at)) == *at && Self::starting(&escaped[*at..]).is_none()
        });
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
        }
    }

    /// Returns the character and the length of the escape whose mark `bytes` begin with.
    fn read(self, bytes: &[u8]) -> Option<(char, usize)> {
        match self {
            Self::Json => {
                // YAML's wrap stands for nothing, so it counts as a part of the next character.
                let wrap = yaml::wrap_length(bytes).unwrap_or(0);
                let (character, length) = match &bytes[wrap..] {
                    [b'\\', b' ', ..] => (' ', 2),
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

/// Bytes between a name and an escape, such as `": [`, with some white space.
const PUNCTUATION_MAX: usize = 32;
/// Bytes of a name's indentation, namespace and prefix, and of the escape before them.
const WORD_MAX: usize = 96;
/// The length of `&#x0010ffff;`.
const ENTITY_MAX: usize = 12;
