//! [WHD-6] The notations in which a value follows a name.

use crate::body_text::HEADERS_END;
use crate::secret_fields::names::{Name, Rule};

/// The value of a name.
pub(super) struct Member {
    pub(super) notation: Notation,
    /// Whether the name is the end of a longer one.
    pub(super) has_prefix: bool,
    pub(super) value: Value,
    /// The place of the value's first byte.
    pub(super) start: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Notation {
    /// A form or a query.
    Form,
    Json,
    /// A list of strings, as in a form that is written as JSON.
    List,
    /// XML, GraphQL and the literals of programming languages.
    Other,
}

/// The syntax of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// The content of a string with this quote.
    Quoted(u8),
    /// The content of a JSON string within another.
    Nested,
    /// The content of a percent-encoded JSON string.
    EncodedString,
    /// A value of a percent-encoded query.
    EncodedParameter,
    /// A field of `multipart/form-data`.
    Line,
    /// A value of a form or a query. Clients such as curl do not encode its spaces and punctuation.
    Parameter,
    /// The text of an XML element.
    Text,
    /// The content of a CDATA section.
    Section,
    /// Any other. It ends at a character that could separate it from the next field.
    Word,
}

/// A name with the bytes around it.
#[derive(Clone, Copy)]
struct Context<'a> {
    rule: Rule,
    before: &'a [u8],
    after: &'a [u8],
    /// The length of the whole text.
    length: usize,
}

impl Member {
    /// Reads the value of `name`. A form's values have the syntax `parameter`.
    pub(super) fn read(bytes: &[u8], name: Name, parameter: Value) -> Option<Self> {
        let before = &bytes[..name.start];
        let after = &bytes[name.end..];
        let context = Context { rule: name.rule, before, after, length: bytes.len() };
        context
            .in_json()
            .or_else(|| context.in_form(parameter))
            .or_else(|| context.in_part())
            .or_else(|| context.in_element())
            .or_else(|| context.in_assignment())
    }

    /// Returns the next string of a list, after the one that ends at `end`.
    pub(super) fn next(self, bytes: &[u8], end: usize) -> Option<Self> {
        if self.notation != Notation::List {
            return None;
        }
        let (_, rest) = quoted(&bytes[end..])?;
        let (value, rest) = quoted(skip_spaces(strip_encoded(skip_spaces(rest), b',')?))?;
        Some(Self { value, start: bytes.len() - rest.len(), ..self })
    }
}

impl Value {
    /// Returns the end of a value that continues at `from`, unless it is open at the end of `bytes`.
    pub(super) fn end(self, bytes: &[u8], from: usize) -> Option<usize> {
        (from..bytes.len()).find_map(|at| Some((at + 1 - self.closer(&bytes[..=at])?).max(from)))
    }

    /// Returns the length of the closing bytes, if `text` ends with them.
    fn closer(self, text: &[u8]) -> Option<usize> {
        let (&last, before) = text.split_last()?;
        match self {
            Self::Quoted(quote) if last == quote => {
                escapes(before, b"\\").is_multiple_of(2).then_some(1)
            }
            // A quote within the value is escaped twice, as `\\\"`.
            Self::Nested if last == b'"' => match escapes(before, b"\\") {
                0 => Some(1),
                count => (count % 4 != 3).then_some(2),
            },
            Self::Quoted(_) | Self::Nested => (last == b'\n').then_some(1),
            Self::EncodedString => match text.strip_suffix(b"%22") {
                Some(before) => escapes(before, b"%5C").is_multiple_of(2).then_some(3),
                None => matches!(last, b'&' | b'"' | b'\n').then_some(1),
            },
            Self::EncodedParameter if text.ends_with(b"%26") => Some(3),
            Self::Line => matches!(last, b'\r' | b'\n').then_some(1),
            Self::Parameter => matches!(last, b'&' | b'\r' | b'\n').then_some(1),
            Self::Text => (last == b'<').then_some(1),
            Self::Section => text.ends_with(b"]]>").then_some(3),
            Self::EncodedParameter | Self::Word => {
                (!last.is_ascii_alphanumeric() && !IN_WORD.contains(&last)).then_some(1)
            }
        }
    }
}

impl Context<'_> {
    /// Reads `"name": "`, with any kind of quote, or `"name":` before a number.
    fn in_json(self) -> Option<Member> {
        let (_, rest) = quoted(self.after)?;
        let rest = skip_spaces(strip_encoded(skip_spaces(rest), b':')?);
        let quote = |before: &[u8]| matches!(before, [.., b'"' | b'\''] | [.., b'%', b'2', b'2']);
        match rest.first()? {
            b'0'..=b'9' => self.member(Notation::Json, quote, (Value::Word, rest)),
            _ => self.strings(Notation::Json, quote, rest),
        }
    }

    /// Reads `name=` or `user[name]=`, also in a percent-encoded query.
    fn in_form(self, parameter: Value) -> Option<Member> {
        let rest = strip_encoded(self.after, b']').unwrap_or(self.after);
        let is_indexed = |before: &[u8]| ends_with_encoded(before, b'[');
        if let Some(rest) = rest.strip_prefix(b"=") {
            let is_start = |before: &[u8]| starts_parameter(before) || is_indexed(before);
            return self.member(Notation::Form, is_start, (parameter, rest));
        }
        let is_start = |before: &[u8]| b"?&#=".iter().any(|it| ends_with_encoded(before, *it));
        self.member(Notation::Form, is_start, (Value::EncodedParameter, strip_encoded(rest, b'=')?))
    }

    /// Reads the head of a field of `multipart/form-data` that has no further header.
    fn in_part(self) -> Option<Member> {
        let (rest, start) = match self.after.strip_prefix(b"]") {
            Some(rest) => (rest, "["),
            None => (self.after, "; name=\""),
        };
        let rest = rest.strip_prefix(b"\"")?.strip_prefix(HEADERS_END)?;
        self.member(Notation::Form, |it| it.ends_with(start.as_bytes()), (Value::Line, rest))
    }

    /// Reads `<name>`, with any namespace and attributes.
    fn in_element(self) -> Option<Member> {
        if !matches!(self.after, [b'>' | b' ', ..]) {
            return None;
        }
        let opens = |before: &[u8]| {
            let name = before.strip_suffix(b":").map(|it| &it[..it.len() - prefix_length(it)]);
            name.unwrap_or(before).ends_with(b"<")
        };
        self.has_prefix(opens)?;
        let end = self.after.iter().take(ATTRIBUTES_MAX).position(|it| *it == b'>')?;
        if self.after[..end].ends_with(b"/") {
            return None;
        }
        let rest = self.after[end + 1..].trim_ascii_start();
        let section = rest.strip_prefix(b"<![CDATA[").map(|it| (Value::Section, it));
        self.member(Notation::Other, opens, section.unwrap_or((Value::Text, rest)))
    }

    /// Reads `name: "` or `name = "`, as in GraphQL, TOML and XML's attributes.
    fn in_assignment(self) -> Option<Member> {
        let rest = skip_spaces(self.after);
        let after_colon = strip_encoded(rest, b':');
        let is_start = |before: &[u8]| match before {
            // In `"Your password: "`, the quote closes a string.
            [.., letter, b' '] if letter.is_ascii_alphabetic() => after_colon.is_none(),
            [] | [.., b'\t' | b'\n' | b'+'] | [.., b'\\', b'n' | b't'] => true,
            _ => b" ({,".iter().any(|it| ends_with_encoded(before, *it)),
        };
        let rest = after_colon.or_else(|| rest.strip_prefix(b"="))?;
        self.strings(Notation::Other, is_start, skip_spaces(rest))
    }

    /// Reads the start of a string or of a list of strings.
    fn strings(
        self,
        notation: Notation,
        is_start: impl Fn(&[u8]) -> bool,
        rest: &[u8],
    ) -> Option<Member> {
        match strip_encoded(rest, b'[') {
            Some(list) => self.member(Notation::List, is_start, quoted(skip_spaces(list))?),
            None => self.member(notation, is_start, quoted(rest)?),
        }
    }

    fn member(
        self,
        notation: Notation,
        is_start: impl Fn(&[u8]) -> bool,
        (value, rest): (Value, &[u8]),
    ) -> Option<Member> {
        let has_prefix = self.has_prefix(is_start)?;
        Some(Member { notation, has_prefix, value, start: self.length - rest.len() })
    }

    /// Returns whether the name ends a longer one, if `is_start` accepts the bytes before either.
    fn has_prefix(self, is_start: impl Fn(&[u8]) -> bool) -> Option<bool> {
        let longest = if self.rule == Rule::Ending { prefix_length(self.before) } else { 0 };
        let length = (0..=longest).find(|it| is_start(&self.before[..self.before.len() - it]))?;
        Some(length > 0)
    }
}

/// Returns whether a parameter of a query may follow `before`. HTML and Go's JSON escape the `&`.
pub(super) fn starts_parameter(before: &[u8]) -> bool {
    before.last().is_none_or(|it| b"&?#".contains(it))
        || before.ends_with(b"&amp;")
        || before.ends_with(b"\\u0026")
}

/// Returns how many bytes at the end of `before` may belong to a name.
fn prefix_length(before: &[u8]) -> usize {
    let is_in_name = |it: &&u8| it.is_ascii_alphanumeric() || b"_-.$%".contains(it);
    before.iter().rev().take(PREFIX_MAX).take_while(is_in_name).count()
}

/// Splits off a quote.
fn quoted(bytes: &[u8]) -> Option<(Value, &[u8])> {
    match bytes {
        [quote @ (b'"' | b'\''), rest @ ..] => Some((Value::Quoted(*quote), rest)),
        [b'\\', b'"', rest @ ..] => Some((Value::Nested, rest)),
        [b'%', b'2', b'2', rest @ ..] => Some((Value::EncodedString, rest)),
        _ => None,
    }
}

fn skip_spaces(mut bytes: &[u8]) -> &[u8] {
    loop {
        bytes = match bytes {
            [b' ' | b'\t' | b'\r' | b'\n' | b'+', rest @ ..] | [b'%', b'2', b'0', rest @ ..] => {
                rest
            }
            _ => return bytes,
        };
    }
}

/// Returns the bytes after `byte`, which may be percent-encoded.
fn strip_encoded(bytes: &[u8], byte: u8) -> Option<&[u8]> {
    match bytes {
        [first, rest @ ..] if *first == byte => Some(rest),
        [b'%', high, low, rest @ ..] if are_digits_of([*high, *low], byte) => Some(rest),
        _ => None,
    }
}

fn ends_with_encoded(bytes: &[u8], byte: u8) -> bool {
    matches!(bytes, [.., b'%', high, low] if are_digits_of([*high, *low], byte))
        || bytes.last() == Some(&byte)
}

fn are_digits_of(digits: [u8; 2], byte: u8) -> bool {
    let expected = [byte >> 4, byte & 0xf].map(|it| Some(u32::from(it)));
    digits.map(|it| char::from(it).to_digit(16)) == expected
}

/// Returns how often `escape` is repeated at the end of `before`.
fn escapes(before: &[u8], escape: &[u8]) -> usize {
    before.rchunks(escape.len()).take_while(|it| it.eq_ignore_ascii_case(escape)).count()
}

/// The characters of a token, or of an encoded password, besides letters and digits.
const IN_WORD: &[u8] = b"-._~+/=%*!@$'()";
/// Bytes of a name's prefix.
const PREFIX_MAX: usize = 64;
/// Bytes. WS-Security's `Password` has a `Type` of about 115.
const ATTRIBUTES_MAX: usize = 192;
