//! [WHD-6] The notations in which a value follows a name.

use memchr::{memchr, memmem};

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
    Part,
    /// A value of a form or a query. Clients such as curl do not encode its spaces and punctuation.
    Parameter,
    /// The text of an XML element.
    Text,
    /// The start of such a text, whose end tag has not arrived and may never do so.
    CutText,
    /// The content of a CDATA section.
    Section,
    /// Any other. It ends at a character that could separate it from the next field.
    Word,
}

/// A name with the bytes around it.
#[derive(Clone, Copy)]
struct Context<'a> {
    rule: Rule,
    name: &'a [u8],
    before: &'a [u8],
    after: &'a [u8],
    /// The length of the whole text.
    length: usize,
}

impl Member {
    /// Reads the value of `name`. A form's values have the syntax `parameter`.
    pub(super) fn read(bytes: &[u8], name: Name, parameter: Value) -> Option<Self> {
        let context = Context {
            rule: name.rule,
            name: &bytes[name.start..name.end],
            before: &bytes[..name.start],
            after: &bytes[name.end..],
            length: bytes.len(),
        };
        context
            .in_json()
            .or_else(|| context.in_form(parameter))
            .or_else(|| context.in_part())
            .or_else(|| context.in_element())
            .or_else(|| context.in_assignment())
    }

    /// Returns the next string of a list, after the one that ends at `end`.
    pub(super) fn next(&self, bytes: &[u8], end: usize) -> Option<Self> {
        if self.notation != Notation::List {
            return None;
        }
        let (_, rest) = quoted(&bytes[end..])?;
        let (value, rest) = quoted(skip_spaces(strip_encoded(skip_spaces(rest), b',')?))?;
        Some(Self { value, start: bytes.len() - rest.len(), ..*self })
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
            // An apostrophe may be prose within a JSON string.
            Self::Quoted(b'\'') if matches!(text, [.., b'"', b',' | b'}']) => Some(2),
            Self::Quoted(_) | Self::Nested => (last == b'\n').then_some(1),
            Self::EncodedString => match text.strip_suffix(b"%22") {
                Some(before) => escapes(before, b"%5C").is_multiple_of(2).then_some(3),
                None => matches!(last, b'&' | b'"' | b'\n').then_some(1),
            },
            Self::EncodedParameter if text.ends_with(b"%26") => Some(3),
            Self::Part => text.ends_with(b"\r\n--").then_some(4),
            Self::Parameter => matches!(last, b'&' | b'\r' | b'\n').then_some(1),
            Self::Text => (last == b'<').then_some(1),
            Self::CutText => matches!(last, b'<' | b'"' | b'\n').then_some(1),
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

    /// Reads `name=`, `user[name]=` or `name[]=`, also in a percent-encoded query.
    fn in_form(self, parameter: Value) -> Option<Member> {
        let rest = strip_encoded(self.after, b']').unwrap_or(self.after);
        let rest = strip_encoded(rest, b'[').and_then(|it| strip_encoded(it, b']')).unwrap_or(rest);
        let is_indexed = |before: &[u8]| ends_with_encoded(before, b'[');
        if let Some(rest) = rest.strip_prefix(b"=") {
            let is_start = |before: &[u8]| starts_parameter(before) || is_indexed(before);
            return self.member(Notation::Form, is_start, (parameter, rest));
        }
        let rest = strip_encoded(rest, b'=')?;
        self.member(Notation::Form, starts_encoded_parameter, (Value::EncodedParameter, rest))
    }

    /// Reads the head of a field of `multipart/form-data`.
    fn in_part(self) -> Option<Member> {
        let is_indexed = self.after.starts_with(b"]\"");
        let is_start = |before: &[u8]| match is_indexed {
            true => before.ends_with(b"["),
            false => before.strip_suffix(b"\"").unwrap_or(before).ends_with(b"; name="),
        };
        self.has_prefix(is_start)?;
        let head = &self.after[..self.after.len().min(ATTRIBUTES_MAX)];
        let rest = &self.after[memmem::find(head, HEADERS_END)? + HEADERS_END.len()..];
        self.member(Notation::Form, is_start, (Value::Part, rest))
    }

    /// Reads `<name>`, with any namespace and attributes.
    fn in_element(self) -> Option<Member> {
        self.after.first().filter(|it| **it == b'>' || it.is_ascii_whitespace())?;
        let opens = |before: &[u8]| {
            let name = before.strip_suffix(b":").map(|it| &it[..it.len() - prefix_length(it)]);
            name.unwrap_or(before).ends_with(b"<")
        };
        self.has_prefix(opens)?;
        let end = self.after.iter().take(ATTRIBUTES_MAX).position(|it| *it == b'>')?;
        if self.after[..end].ends_with(b"/") {
            return None;
        }
        let content = &self.after[end + 1..];
        let rest = content.trim_ascii_start();
        if let Some(rest) = rest.strip_prefix(b"<![CDATA[") {
            return self.member(Notation::Other, opens, (Value::Section, rest));
        }
        // A placeholder such as `<api_key>` has no end tag.
        let tag = &rest[memchr(b'<', rest).unwrap_or(rest.len())..];
        let value = match tag.iter().take(2 * PREFIX_MAX).position(|it| *it == b'>') {
            Some(end) if tag[..end].contains(&b'/') && tag[..end].ends_with(self.name) => {
                Value::Text
            }
            None if tag.len() < 2 * PREFIX_MAX && !content.starts_with(b" ") => Value::CutText,
            _ => return None,
        };
        self.member(Notation::Other, opens, (value, rest))
    }

    /// Reads `name: "` or `name = "`, as in GraphQL, TOML and XML's attributes.
    fn in_assignment(self) -> Option<Member> {
        let rest = skip_spaces(self.after);
        let rest = skip_spaces(strip_encoded(rest, b':').or_else(|| rest.strip_prefix(b"="))?);
        // In `"Your password: ",` the quote closes a string.
        let may_close = quoted(rest)
            .is_some_and(|(_, value)| value.first().is_none_or(|it| b",;)]}> \r\n".contains(it)));
        let is_start = |before: &[u8]| match before {
            [.., b'"' | b'\''] => !may_close,
            [.., letter, b' '] if letter.is_ascii_alphabetic() => !may_close,
            [] | [.., b'\t' | b'\n' | b'+'] | [.., b'\\', b'n' | b't'] => true,
            _ => b" ({,:".iter().any(|it| ends_with_encoded(before, *it)),
        };
        self.strings(Notation::Other, is_start, rest)
    }

    /// Reads the start of a string or of a list of strings.
    fn strings(
        self,
        notation: Notation,
        is_start: impl Fn(&[u8]) -> bool,
        rest: &[u8],
    ) -> Option<Member> {
        // GraphQL's block string has three quotes.
        let block = [&b"\"\"\""[..], b"\\\"\\\"\\\""].into_iter().find(|it| rest.starts_with(it));
        let rest = &rest[block.map_or(0, |it| it.len() / 3 * 2)..];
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

/// Returns whether a query in `bytes` has the parameter `name`.
pub(super) fn has_parameter(bytes: &[u8], name: &str) -> bool {
    memmem::find_iter(bytes, name).any(|at| {
        let before = &bytes[..at];
        strip_encoded(&bytes[at + name.len()..], b'=').is_some()
            && (starts_parameter(before) || starts_encoded_parameter(before))
    })
}

/// Returns whether a parameter may follow `before`. A `;` ends `&amp;` and the parts of a connection string, and
/// Go's JSON escapes the `&`.
fn starts_parameter(before: &[u8]) -> bool {
    before.last().is_none_or(|it| b"&?#;".contains(it)) || before.ends_with(b"\\u0026")
}

fn starts_encoded_parameter(before: &[u8]) -> bool {
    b"?&#=".iter().any(|it| ends_with_encoded(before, *it))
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
            [b' ' | b'\t' | b'\r' | b'\n' | b'+', rest @ ..]
            | [b'\\', b't' | b'r' | b'n', rest @ ..]
            | [b'%', b'2', b'0', rest @ ..]
            | [b'%', b'0', b'9' | b'A' | b'D', rest @ ..] => rest,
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
/// Bytes of attributes or headers. WS-Security's `Password` may have a type and a namespace of about 115 each.
const ATTRIBUTES_MAX: usize = 384;
