//! [WHD-6] The notations in which a value follows a name.

use std::ops::Range;

use memchr::{memchr, memmem};
use percent_encoding::percent_decode;

use crate::body_text::HEADERS_END;
use crate::secret_fields::escape::Escape;
use crate::secret_fields::names::{Name, Rule};
use crate::secret_fields::yaml::{self, is_space};
use crate::secret_fields::{ESCAPES_MAX, RANDOM_MIN, pem};

/// The value of a name.
pub(super) struct Member {
    pub(super) notation: Notation,
    /// Whether the name is the end of a longer one.
    pub(super) has_prefix: bool,
    pub(super) value: Value,
    /// The place of the value's first byte.
    pub(super) start: usize,
    /// The column beyond which further lines continue a [`Value::Line`].
    column: Option<usize>,
    /// The place of the byte before a line of YAML that has no line break before it, and may begin an embedded text.
    pub(super) opener: Option<usize>,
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
    /// The content of a string with three quotes, as in GraphQL and TOML.
    Triple,
    /// The text after an apostrophe, which may be prose within a JSON string.
    Phrase,
    /// A field of `multipart/form-data`.
    Part,
    /// A value of a form or a query. Clients such as curl do not encode its spaces and punctuation.
    Parameter,
    /// Such a value within another text, as in a connection string.
    Embedded,
    /// Such a value in a URL, which may be a cell of a table.
    Link,
    /// The rest of a line.
    Line,
    /// The lines of YAML that are indented beyond this column.
    Block(usize),
    /// Such lines, and the items of a list whose dashes are in this column.
    Items(usize),
    /// A value without quotes within YAML's braces or brackets.
    Flow,
    /// The text of an XML element.
    Text,
    /// The start of such a text, whose end tag has not arrived and may never do so.
    CutText,
    /// The content of a CDATA section.
    Section,
    /// A number or a JWT, whose signature may be masked already.
    Word,
    /// A private key between the lines of PEM.
    Pem,
}

/// A name with the bytes around it.
#[derive(Clone, Copy)]
struct Context<'a> {
    rule: Rule,
    name: &'a [u8],
    before: &'a [u8],
    after: &'a [u8],
    text: &'a [u8],
}

impl Member {
    /// Reads the value of `name`. A form's values have the syntax `parameter`.
    pub(super) fn read(bytes: &[u8], name: Name, parameter: Value) -> Option<Self> {
        let before = &bytes[..name.start];
        let context = Context {
            rule: name.rule,
            name: &bytes[name.start..name.end],
            before: before.strip_prefix(BYTE_ORDER_MARK).unwrap_or(before),
            after: &bytes[name.end..],
            text: bytes,
        };
        context
            .in_json()
            .or_else(|| context.in_form(parameter))
            .or_else(|| context.in_part())
            .or_else(|| context.in_element())
            .or_else(|| context.in_mapping())
            .or_else(|| context.in_pair())
    }

    /// Returns the next string of a list or the further lines of a value, after the part that ends at `end`.
    pub(super) fn next(&self, bytes: &[u8], end: usize) -> Option<Self> {
        // Single quotes indent their further lines, and have an empty one for each line break.
        let is_quoted = self.opener.is_some() && bytes[end..].starts_with(b"\n\n");
        if let Some(column) = self.column.filter(|_| !is_quoted)
            && let Some(rest) = yaml::indented(&bytes[end..], column)
        {
            let start = bytes.len() - rest.len();
            let value = Value::Block(column);
            return Some(Self { value, start, column: None, opener: None, ..*self });
        }
        if matches!(self.value, Value::Line | Value::Items(_)) {
            let start = bytes.len() - yaml::folded(&bytes[..end], &bytes[end..])?.len();
            return Some(Self { start, opener: None, ..*self });
        }
        if self.notation != Notation::List {
            return None;
        }
        let rest = quoted(&bytes[end..]).map_or(&bytes[end..], |it| it.1);
        let (value, rest) = item(skip_spaces(rest).strip_prefix(b",")?)?;
        Some(Self { value, start: bytes.len() - rest.len(), ..*self })
    }
}

impl Value {
    /// Returns the end of a value that continues at `from`, unless it is open at the end of `bytes`.
    pub(super) fn end(self, bytes: &[u8], from: usize) -> Option<usize> {
        let mut at = from;
        while at < bytes.len() {
            // YAML and SQL double an apostrophe within a string.
            if self.has_apostrophes() && bytes[at..].starts_with(b"''") {
                at += 1;
            } else if let Some(length) = self.closer(&bytes[..=at]) {
                return Some((at + 1 - length).max(from));
            }
            at += 1;
        }
        None
    }

    /// Returns whether the value also ends with the text that it is in, because it has no closing punctuation.
    pub(super) fn ends_at_border(self) -> bool {
        matches!(self, Self::Line | Self::Block(_) | Self::Items(_) | Self::Flow)
    }

    /// Returns whether other names may be in the value `text`, with secrets that reach beyond it.
    pub(super) fn may_have_names(self, text: &[u8]) -> bool {
        match self {
            _ if pem::is_header(text) => true,
            // An element has attributes.
            Self::Text | Self::CutText => true,
            // The line may be one of a mapping in braces.
            Self::Line => text.contains(&b','),
            // In YAML a backslash does not escape the closing apostrophe.
            _ => self.has_apostrophes() && text.contains(&b'\\'),
        }
    }

    pub(super) fn has_apostrophes(self) -> bool {
        matches!(self, Self::Quoted(b'\'') | Self::Phrase)
    }

    /// Returns the length of the closing bytes, if `text` ends with them.
    fn closer(self, text: &[u8]) -> Option<usize> {
        let (&last, before) = text.split_last()?;
        match self {
            Self::Quoted(quote) if last == quote && !before.ends_with(b"\\") => Some(1),
            // An outer layer may have doubled the backslash that escapes a quote, so a separator must follow.
            Self::Quoted(quote)
                if b",;&)]}/> \t\r\n".contains(&last) && ends_quoted(before, quote) =>
            {
                Some(2)
            }
            // These may be within a JSON string.
            Self::Phrase | Self::CutText | Self::Flow
                if matches!(text, [.., b'"', b',' | b'}']) && !before.ends_with(b"\\\"") =>
            {
                Some(2)
            }
            Self::Phrase => Self::Quoted(b'\'').closer(text),
            Self::Flow if b",]}".contains(&last) => Some(1),
            Self::Quoted(_) | Self::Flow => yaml::closer(text, 0),
            Self::Part => text.ends_with(b"\r\n--").then_some(4),
            Self::Parameter => matches!(last, b'&' | b'\r' | b'\n').then_some(1),
            // SQL quotes its strings with apostrophes, and needs no white space between rows.
            Self::Embedded | Self::Link if matches!(text, [.., b'\'', b',' | b')']) => Some(2),
            Self::Link if matches!(last, b',' | b')') && ends_token(before) => Some(1),
            Self::Embedded | Self::Link => {
                (last.is_ascii_whitespace() || b"&;\"<>\\".contains(&last)).then_some(1)
            }
            // The last line may end with an element that another follows.
            Self::Line if last == b'<' => {
                let before = before.strip_suffix(b">")?;
                let name = before.iter().rev().take(PREFIX_MAX);
                let name = name.take_while(|it| it.is_ascii_alphanumeric() || b":_-".contains(it));
                let name = name.count();
                (name > 0 && before[..before.len() - name].ends_with(b"</")).then_some(name + 4)
            }
            Self::Line => matches!(last, b'\r' | b'\n').then_some(1),
            Self::Items(column) if last == b'-' => yaml::closer(text, column.checked_sub(1)?),
            Self::Block(column) | Self::Items(column) => yaml::closer(text, column),
            Self::Text => (last == b'<').then_some(1),
            Self::CutText => matches!(last, b'<' | b'\n').then_some(1),
            Self::Section => text.ends_with(b"]]>").then_some(3),
            Self::Triple => text.ends_with(TRIPLE).then_some(TRIPLE.len()),
            Self::Pem => pem::closer(text),
            Self::Word => {
                (!last.is_ascii_alphanumeric() && !b"-._+/=*".contains(&last)).then_some(1)
            }
        }
    }
}

impl Context<'_> {
    /// Reads `"name": "`, with any kind of quote, or `"name":` before a number.
    fn in_json(self) -> Option<Member> {
        let (_, rest) = quoted(self.after)?;
        let rest = skip_spaces(skip_spaces(rest).strip_prefix(b":")?);
        let quote = |before: &[u8]| matches!(before, [.., b'"' | b'\'']);
        match rest.first()? {
            b'0'..=b'9' => self.member(Notation::Json, quote, (Value::Word, rest)),
            _ => self.strings(Notation::Json, quote, rest),
        }
    }

    /// Reads `name=`, `user[name]=` or `name[]=`. A form may encode those brackets.
    fn in_form(self, parameter: Value) -> Option<Member> {
        let rest = strip_encoded(self.after, b']').unwrap_or(self.after);
        let rest = strip_encoded(rest, b'[').and_then(|it| strip_encoded(it, b']')).unwrap_or(rest);
        let rest = rest.strip_prefix(b"=")?;
        if parameter == Value::Embedded && quoted(rest).is_some() {
            return None;
        }
        let is_start = |before: &[u8]| match before {
            [] | [.., b'%', b'5', b'B' | b'b'] => true,
            // A shell, PostgreSQL's connection strings and many logs have spaces between their pairs.
            [pair @ .., b' ' | b'+'] if parameter == Value::Embedded => {
                self.rule == Rule::Ending || self.rule == Rule::Random && last_word_has(pair, b'=')
            }
            [.., last] => b"&?#;[=\"'\n".contains(last),
        };
        if let Some((value, column)) = self.in_item().filter(|_| parameter == Value::Embedded) {
            return Some(Member {
                column,
                opener: column.and_then(|_| self.opener()),
                ..self.member(Notation::Form, is_start, (value, rest))?
            });
        }
        let is_link = parameter == Value::Embedded && last_word_has(self.before, b'?');
        self.member(Notation::Form, is_start, (if is_link { Value::Link } else { parameter }, rest))
    }

    /// Returns the syntax and the column of a value, if its name begins an item of YAML, as in Compose's `- NAME=a b`.
    fn in_item(self) -> Option<(Value, Option<usize>)> {
        let key = self.before_key();
        let unquoted = quoted_end(key).unwrap_or(key);
        let (column, last) = yaml::indentation(unquoted.strip_suffix(b"- ")?);
        last.is_none_or(|it| b"\n\"'".contains(&it)).then(|| match quoted(&key[unquoted.len()..]) {
            Some((value, _)) => (value, None),
            None => (Value::Line, Some(column)),
        })
    }

    /// Reads the head of a field of `multipart/form-data`.
    fn in_part(self) -> Option<Member> {
        let is_indexed = self.after.starts_with(b"]\"");
        let is_start = |before: &[u8]| match is_indexed {
            // An input in HTML has such a name too, but no semicolon before it.
            true if before.ends_with(b"[") => {
                let outer = before.iter().rev().take(ATTRIBUTES_MAX).take_while(|it| **it != b'"');
                ends_part_name(&before[..before.len() - outer.count()])
            }
            true => false,
            false => ends_part_name(before),
        };
        self.has_prefix(is_start)?;
        let head = &self.after[..self.after.len().min(ATTRIBUTES_MAX)];
        let rest = &self.after[memmem::find(head, HEADERS_END)? + HEADERS_END.len()..];
        self.member(Notation::Form, is_start, (Value::Part, rest))
    }

    /// Reads `<name>`, with any namespace and attributes.
    fn in_element(self) -> Option<Member> {
        self.after.first().filter(|it| b">+".contains(it) || it.is_ascii_whitespace())?;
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
        let is_prose = matches!(content, [b' ', ..] | [b'.' | b',' | b'?' | b'!', b' ', ..]);
        let tag = &rest[memchr(b'<', rest).unwrap_or(rest.len())..];
        let value = match tag.iter().take(2 * PREFIX_MAX).position(|it| *it == b'>') {
            // The slash may have a layer of escaping that the brackets lack.
            Some(end) if b"/\\%&".contains(&tag[1]) && tag[..end].ends_with(self.name) => {
                Value::Text
            }
            None if tag.len() < 2 * PREFIX_MAX && !is_prose => Value::CutText,
            _ => return None,
        };
        self.member(Notation::Other, opens, (value, rest))
    }

    /// Reads the `value` after a name that is a value itself, as in Kubernetes' `env`.
    fn in_pair(self) -> Option<Member> {
        let word = paired_value(self.after).filter(|_| self.rule.may_have_prefix())?;
        let context =
            Self { before: &self.after[..word.start], after: &self.after[word.end..], ..self };
        context.in_json().or_else(|| context.in_mapping())
    }

    fn in_mapping(self) -> Option<Member> {
        self.in_assignment().or_else(|| self.in_block()).or_else(|| self.in_plain())
    }

    /// Reads `name: "` or `name = "`, as in GraphQL, TOML and XML's attributes.
    fn in_assignment(self) -> Option<Member> {
        let (sign, rest) =
            skip_spaces(self.after).split_first().filter(|it| b":=".contains(it.0))?;
        let rest = skip_spaces(rest);
        // In `"Your password: ",` the quote closes a string.
        let may_close = quoted(rest).is_some_and(|(_, value)| {
            value.starts_with(b"/>") || value.first().is_none_or(|it| b",;)]}> \r\n".contains(it))
        });
        let opener = self.opener().filter(|_| may_close && *sign == b':');
        let is_start = |before: &[u8]| match before {
            [.., b'"' | b'\'' | b';' | b'&' | b'?'] => !may_close || opener.is_some(),
            [.., b'=' | b'>'] => *sign == b':',
            [.., letter, b' '] if letter.is_ascii_alphabetic() => !may_close || *sign == b'=',
            _ => before.last().is_none_or(|it| b" \t\n+({,:".contains(it)),
        };
        let mut member = self.strings(Notation::Other, is_start, rest)?;
        member.opener = opener.filter(|it| !matches!(self.text[it + 1], b' ' | b'+' | b'-'));
        if member.value.has_apostrophes() && (*sign == b'=' || self.is_in_sentence()) {
            member.value = Value::Phrase;
        }
        // In `password = [a, b]` the items are variables.
        (member.value != Value::Flow || *sign == b':').then_some(member)
    }

    /// Reads `name:` before a block scalar of YAML, or before a value or a list on the next line.
    fn in_block(self) -> Option<Member> {
        let rest = after_key(self.after)?;
        let (column, _) = yaml::indentation(self.before_quoted_key());
        let value = match yaml::block(rest, column) {
            Some(rest) => (Value::Block(column), rest),
            None => (Value::Items(column), yaml::next_line(rest, self.column()?)?),
        };
        self.member(Notation::Other, |before| prefix_length(before) == 0, value)
    }

    /// Reads `name: ` before a value of YAML that has no quotes.
    fn in_plain(self) -> Option<Member> {
        let gap = self.after_colon()?;
        let opener = self.opener();
        let value = match yaml::indentation(self.before_quoted_key()).1 {
            None | Some(b'\n') => Value::Line,
            Some(b'?') if !self.after.starts_with(b":") => Value::Line,
            Some(b'{' | b'[' | b',') => Value::Flow,
            _ => opener.map(|_| Value::Line)?,
        };
        let rest = match gap {
            [b' ' | b'\r' | b'\n', ..] if value == Value::Flow => gap.trim_ascii_start(),
            [space @ (b' ' | b'+' | b'\t'), rest @ ..] => {
                &rest[rest.iter().position(|it| it != space)?..]
            }
            _ => yaml::folded(&self.text[..self.text.len() - gap.len()], gap)?,
        };
        let is_block = matches!(rest, [b'|' | b'>', next, ..] if !next.is_ascii_alphabetic());
        let is_plain = match value {
            Value::Flow => yaml::starts_flow_scalar(rest),
            _ => yaml::starts_scalar(rest) && !is_escaped_bracket(rest),
        };
        if is_block || !is_plain || yaml::is_code(rest, self.name) {
            return None;
        }
        let member =
            self.member(Notation::Other, |before| prefix_length(before) == 0, (value, rest))?;
        Some(Member { column: self.column().filter(|_| value == Value::Line), opener, ..member })
    }

    /// Returns the place of the byte before the whole name and its indentation, if an embedded text may begin there.
    fn opener(self) -> Option<usize> {
        let key = self.before_quoted_key();
        let (column, last) = yaml::indentation(key);
        Escape::opened_by(last?)?;
        let start = self.text.len() - self.after.len() - self.name.len() - self.before.len();
        Some(start + key.len() - column - 1)
    }

    /// Returns the bytes after the colon of a key of YAML. After `? name` it begins the next line.
    fn after_colon(&self) -> Option<&[u8]> {
        match self.before_quoted_key().ends_with(b"? ") && !self.after.starts_with(b":") {
            true => skip_spaces(self.after).strip_prefix(b":"),
            false => after_colon(self.after),
        }
    }

    fn is_in_sentence(self) -> bool {
        matches!(self.before_key(), [.., letter, b' '] if letter.is_ascii_alphabetic())
    }

    /// Returns the column of the whole name, if it begins a line or an embedded text.
    fn column(self) -> Option<usize> {
        let (column, last) = yaml::indentation(self.before_quoted_key());
        last.is_none_or(|it| b"\n\"'=>".contains(&it)).then_some(column)
    }

    /// Returns the bytes before the whole name, and before its quote if it has two.
    fn before_quoted_key(&self) -> &[u8] {
        let key = self.before_key();
        quoted_end(key).filter(|_| quoted(self.after).is_some()).unwrap_or(key)
    }

    /// Returns the bytes before the whole name.
    fn before_key(&self) -> &[u8] {
        &self.before[..self.before.len() - self.prefix_length()]
    }

    fn prefix_length(self) -> usize {
        if self.rule.may_have_prefix() { prefix_length(self.before) } else { 0 }
    }

    /// Reads the start of a string or of a list of strings.
    fn strings(
        self,
        notation: Notation,
        is_start: impl Fn(&[u8]) -> bool,
        rest: &[u8],
    ) -> Option<Member> {
        if let Some(rest) = rest.strip_prefix(TRIPLE) {
            return self.member(notation, is_start, (Value::Triple, rest));
        }
        match rest.strip_prefix(b"[") {
            Some(list @ [b'+', ..]) if self.after.starts_with(b": ") => {
                self.member(Notation::List, is_start, (Value::Flow, list))
            }
            Some(list) => self.member(Notation::List, is_start, item(list)?),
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
        let start = self.text.len() - rest.len();
        Some(Member { notation, has_prefix, value, start, column: None, opener: None })
    }

    /// Returns whether the name ends a longer one, if `is_start` accepts the bytes before either.
    fn has_prefix(self, is_start: impl Fn(&[u8]) -> bool) -> Option<bool> {
        let longest = self.prefix_length();
        let length = (0..=longest).find(|it| is_start(&self.before[..self.before.len() - it]))?;
        Some(length > 0)
    }
}

/// Returns the bytes after the colon and the spaces that follow a key of YAML.
pub(super) fn after_key(after: &[u8]) -> Option<&[u8]> {
    after_colon(after).map(yaml::trim_spaces)
}

/// Returns the place of one of [`VALUE_KEYS`], if it is the next one in `after`.
pub(super) fn paired_value(after: &[u8]) -> Option<Range<usize>> {
    let start = gap_length(&after[..after.len().min(yaml::GAP_MAX)], |it| b"\"',+?".contains(&it));
    let word = VALUE_KEYS.iter().find(|it| after[start..].starts_with(it.as_bytes()))?;
    Some(start..start + word.len())
}

fn after_colon(after: &[u8]) -> Option<&[u8]> {
    yaml::trim_spaces(quoted(after).map_or(after, |it| it.1)).strip_prefix(b":")
}

/// Reads the start of an item of a list in brackets.
fn item(bytes: &[u8]) -> Option<(Value, &[u8])> {
    let rest = skip_spaces(bytes);
    quoted(rest).or_else(|| yaml::starts_flow_scalar(rest).then_some((Value::Flow, rest)))
}

/// Returns whether `bytes` begin with the entity for a block's `>`, within any layers of entities.
fn is_escaped_bracket(bytes: &[u8]) -> bool {
    if !bytes.starts_with(b"&") {
        return false;
    }
    let is_in_entity = |it: &u8| it.is_ascii_alphanumeric() || b"&#;".contains(it);
    let mut text =
        bytes.iter().copied().take(ATTRIBUTES_MAX).take_while(is_in_entity).collect::<Vec<_>>();
    for _ in 0..ESCAPES_MAX {
        text = Escape::Entity.remove(&text).bytes;
    }
    text.starts_with(b">") && !text.get(1).is_some_and(u8::is_ascii_alphabetic)
}

/// Returns whether `text` ends with `; name=`, with or without a quote.
fn ends_part_name(text: &[u8]) -> bool {
    let before = text.strip_suffix(b"\"").unwrap_or(text).strip_suffix(b"name=");
    matches!(before, Some([.., b';', space]) if is_space(*space))
}

/// Returns whether a query in `bytes` has the parameter that begins with `start`.
pub(super) fn has_parameter(bytes: &[u8], start: &str) -> bool {
    let ends_word = |it: &u8| it.is_ascii_alphabetic() || *it == b'_';
    memmem::find_iter(bytes, start).any(|at| !bytes[..at].last().is_some_and(ends_word))
}

/// Returns whether `text` has `mark` after its last white space.
fn last_word_has(text: &[u8], mark: u8) -> bool {
    let end = text.iter().rev().take(ATTRIBUTES_MAX);
    end.take_while(|it| !it.is_ascii_whitespace()).any(|it| *it == mark)
}

/// Returns whether `text` ends with a long token, which may be masked already.
fn ends_token(text: &[u8]) -> bool {
    let is_in_token = |it: &&u8| it.is_ascii_alphanumeric() || b"-._%*".contains(it);
    text.iter().rev().take(RANDOM_MIN).take_while(is_in_token).count() == RANDOM_MIN
}

/// Returns how many bytes at the end of `before` may belong to a name.
fn prefix_length(before: &[u8]) -> usize {
    let is_in_name = |it: &&u8| it.is_ascii_alphanumeric() || b"_-.$%".contains(it);
    before.iter().rev().take(PREFIX_MAX).take_while(is_in_name).count()
}

/// Returns whether `text` ends with `quote` after one or more pairs of backslashes.
fn ends_quoted(text: &[u8], quote: u8) -> bool {
    let Some(before) = text.strip_suffix(&[quote]) else { return false };
    let backslashes = before.iter().rev().take_while(|it| **it == b'\\').count();
    backslashes > 0 && backslashes.is_multiple_of(2)
}

/// Splits off a quote.
fn quoted(bytes: &[u8]) -> Option<(Value, &[u8])> {
    match bytes {
        [quote @ (b'"' | b'\''), rest @ ..] => Some((Value::Quoted(*quote), rest)),
        _ => None,
    }
}

/// Returns the bytes before a last quote.
fn quoted_end(bytes: &[u8]) -> Option<&[u8]> {
    bytes.strip_suffix(b"\"").or_else(|| bytes.strip_suffix(b"'"))
}

fn skip_spaces(bytes: &[u8]) -> &[u8] {
    // A text that has a space has no `+` in place of one.
    let has_plus = !bytes.starts_with(b" ");
    &bytes[gap_length(bytes, |it| has_plus && is_space(it))..]
}

/// Returns the length of the white space and of the bytes with `is_gap` at the start. The `data:` that begins
/// each line of a server-sent event counts as white space, and so do the tags of YAML's canonical form.
fn gap_length(bytes: &[u8], is_gap: impl Fn(u8) -> bool) -> usize {
    let mut length = 0;
    loop {
        length += match &bytes[length..] {
            rest if rest.starts_with(EVENT_LINE) => EVENT_LINE.len(),
            [b'!', b'!', b's', b't', b'r', ..] | [b'!', b'!', b's', b'e', b'q', ..] => 5,
            [first, ..] if first.is_ascii_whitespace() || is_gap(*first) => 1,
            _ => return length,
        };
    }
}

/// Returns the bytes after `byte`, which may be percent-encoded.
fn strip_encoded(bytes: &[u8], byte: u8) -> Option<&[u8]> {
    match bytes {
        [first, rest @ ..] if *first == byte => Some(rest),
        [b'%', _, _, rest @ ..] if percent_decode(&bytes[..3]).eq([byte]) => Some(rest),
        _ => None,
    }
}

/// The keys whose value belongs to the name before them, in Kubernetes, Gemini and CloudFormation.
const VALUE_KEYS: [&str; 4] = ["value", "Value", "stringValue", "ParameterValue"];
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
/// Bytes of a name's prefix.
const PREFIX_MAX: usize = 64;
/// Bytes of attributes or headers. WS-Security's `Password` may have a type and a namespace of about 115 each.
const ATTRIBUTES_MAX: usize = 384;
const TRIPLE: &[u8] = b"\"\"\"";
const EVENT_LINE: &[u8] = b"\ndata:";
