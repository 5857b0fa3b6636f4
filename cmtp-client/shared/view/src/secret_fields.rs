//! [WHD-6] Finds passwords and tokens under their usual names, and JWTs and private keys anywhere.

mod base64;
mod body;
mod deltas;
mod escape;
mod events;
mod joined;
mod names;
mod notation;
mod pem;
mod scheme;
mod start;
mod url;
mod utf16;
mod yaml;

use std::cell::{LazyCell, OnceCell};
use std::ops::{Deref, Range};

use bytes::Bytes;
use memchr::{memchr, memmem};

use crate::secret_fields::base64::Base64;
pub(crate) use crate::secret_fields::body::BodyScanner;
use crate::secret_fields::escape::{Escape, starts_doubled, string_ends};
use crate::secret_fields::names::{Hints, Name, Rule};
use crate::secret_fields::notation::{
    Member, Notation, Value, after_key, has_parameter, paired_value,
};
use crate::secret_fields::start::{starts_form, starts_json};
use crate::secret_fields::url::read_url;

/// A search through the pieces of one text, in time that is linear in their size.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scanner {
    source: Source,
    /// The end of the earlier pieces, which may have the start of a name or of an echo.
    tail: Bytes,
    /// The value that continues in the next piece.
    open: Option<OpenValue>,
    /// Whether the text is a form. `None` until its start shows that.
    is_form: Option<bool>,
    /// Whether the text begins as JSON, so that no value in it passes the end of a string.
    is_json: bool,
    /// The word of Base64 that continues in the next piece.
    encoded: Option<Box<Base64>>,
}

/// The kind of a text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Source {
    #[default]
    Request,
    Response,
    /// The body of a response with an error status.
    Error,
    /// A query, or a header that may have one.
    Field,
    /// A text that the events of a response add up to.
    Joined,
    /// A text that was in Base64.
    Encoded,
}

#[derive(Clone, Debug)]
struct OpenValue {
    value: Value,
    /// The escaping around the value, from the outermost layer.
    escapes: Vec<Escape>,
}

/// A piece as it was sent, or without some layers of escaping.
struct Text<'a> {
    bytes: &'a [u8],
    /// The layers that are removed, from the outermost.
    escapes: &'a [Escape],
    /// The [`Escape::borders`] of those layers and the [`string_ends`] of JSON, which few texts need.
    borders: Option<&'a dyn Deref<Target = Vec<usize>>>,
    may_be_cut: bool,
    /// Whether it has the words of OAuth's request for a token.
    is_grant: OnceCell<bool>,
    /// Whether it has the parameter `state` of OAuth's redirect.
    has_state: OnceCell<bool>,
}

/// The names that cannot be read without removing a layer, for each of [`Escape::ALL`].
type EscapedNames = [Vec<Name>; Escape::ALL.len()];

impl Scanner {
    pub(crate) fn new(source: Source) -> Self {
        let is_form = match source {
            Source::Field => Some(true),
            Source::Joined | Source::Encoded => Some(false),
            _ => None,
        };
        Self { source, is_form, ..Self::default() }
    }

    /// Returns the places of the values and of the `echoes` in a complete text.
    pub(crate) fn whole(&self, bytes: &[u8], echoes: &[Vec<u8>]) -> Vec<Range<usize>> {
        Self::new(self.source).find(bytes, echoes, false)
    }

    /// Like [`Self::whole`], for a body that pieces may follow. It allocates nothing unless it finds a secret.
    fn begin(&mut self, body: &Bytes, echoes: &[Vec<u8>]) -> Vec<Range<usize>> {
        let found = self.find(body, echoes, false);
        self.tail = body.slice(tail_start(body, echoes)..);
        found
    }

    /// Like [`Self::whole`], for the next piece. If it `may_be_cut`, a value that is too short to tell counts as a secret.
    fn push(&mut self, piece: &[u8], echoes: &[Vec<u8>], may_be_cut: bool) -> Vec<Range<usize>> {
        let joined = (!self.tail.is_empty()).then(|| [&self.tail[..], piece].concat());
        let bytes = joined.as_deref().unwrap_or(piece);
        let found = self.find(bytes, echoes, may_be_cut);
        // A copy, so that an idle stream does not keep its last piece.
        self.tail = Bytes::copy_from_slice(&bytes[tail_start(bytes, echoes)..]);
        found
    }

    /// `bytes` begin with the tail, and the places count from its end.
    fn find(&mut self, bytes: &[u8], echoes: &[Vec<u8>], may_be_cut: bool) -> Vec<Range<usize>> {
        let start = self.tail.len();
        let mut found = Vec::new();
        let mut note = |mut place: Range<usize>| {
            place.start += jwt_claims_end(&bytes[place.clone()]);
            let place = place.start.saturating_sub(start)..place.end.saturating_sub(start);
            // The tail may have the name of the open value.
            if !place.is_empty() && found.last() != Some(&place) {
                found.push(place);
            }
        };
        if let Some(open) = self.open.take() {
            let end = escaped_end(bytes, &[], open.value, &open.escapes, start, self.is_json);
            // The closing escape may have begun in the tail.
            note(start..end.unwrap_or(bytes.len()).max(start));
            self.open = end.is_none().then_some(open);
        }
        if start == 0 {
            self.is_json = starts_json(bytes);
        }
        let is_json = self.is_json;
        let ends = LazyCell::new(|| if is_json { string_ends(bytes) } else { Vec::new() });
        let text = Text { borders: Some(&ends), ..Text::new(bytes, &[], may_be_cut) };
        let has_hint = self.find_named(&text, &mut note);
        if (has_hint || self.encoded.is_some()) && self.source != Source::Encoded {
            Base64::find(&mut self.encoded, bytes, start).into_iter().for_each(&mut note);
        }
        for echo in echoes.iter().filter(|it| it.len() <= bytes.len()) {
            // Preparing the search for a long echo costs more than reading a small body.
            let Some(mut from) = memmem::find(bytes, &echo[..echo.len().min(ECHO_START)]) else {
                continue;
            };
            while let Some(at) = memmem::find(&bytes[from..], echo) {
                from += at + echo.len();
                note(from - echo.len()..from);
            }
        }
        found
    }

    /// Notes the places of the values of names, and of JWTs. No escaping changes the letters of either.
    ///
    /// Returns whether the text may have JSON in Base64.
    fn find_named(&mut self, text: &Text<'_>, note: &mut dyn FnMut(Range<usize>)) -> bool {
        self.is_form = self.is_form.or_else(|| starts_form(text.bytes));
        // Every notation, URL and JWT has one of these signs or an escape, and [`OBJECT`] has a `J`. Many headers
        // have none.
        let is_sign =
            |it: &u8| matches!(it, b':' | b'=' | b'>' | b'.' | b'\\' | b'%' | b'&' | b'J');
        if text.bytes.len() <= SHORT_MAX && !text.may_be_cut && !text.bytes.iter().any(is_sign) {
            return false;
        }
        let mut escaped = EscapedNames::default();
        let mut hints = Hints::new(text.bytes);
        let mut has_hint = false;
        while let Some(name) = hints.next() {
            let read = self.read(text, name, &mut escaped, note);
            has_hint |= name.rule == Rule::Claims || read > name.end;
            hints.skip_to(read);
        }
        scheme::find_escaped(text.bytes, |colon| {
            self.read(text, colon, &mut escaped, note);
        });
        if escaped.iter().any(|it| !it.is_empty()) {
            self.read_escaped(text, escaped, note);
        }
        has_hint
    }

    /// Notes the places of the values of `name`, and returns the end of the bytes that have no other secret.
    fn read(
        &mut self,
        text: &Text<'_>,
        name: Name,
        escaped: &mut EscapedNames,
        note: &mut dyn FnMut(Range<usize>),
    ) -> usize {
        let bytes = text.bytes;
        let after = &bytes[name.end..];
        let mut read = name.end;
        let mut defer = |escape: Option<Escape>| {
            if let Some(escape) = escape.filter(|_| text.escapes.len() < ESCAPES_MAX) {
                escaped[escape as usize].push(name);
            }
        };
        match name.rule {
            Rule::Key if self.source != Source::Field => return read,
            Rule::Code if !may_be_equals_sign(after) && !text.is_grant() => return read,
            Rule::Url => {
                defer(read_url(text, name.start, note));
                return read;
            }
            Rule::Claims => {
                match bytes[..name.start] {
                    [.., b'.'] => return self.read_jwt(text, name, note),
                    [.., b'2', b'E' | b'e'] | [.., b'6' | b'E' | b'e', b';'] => {
                        defer(Escape::before(bytes, name.start));
                    }
                    _ => {}
                }
                return read;
            }
            Rule::Pem => return self.read_key(text, name.end, note),
            _ => {}
        }
        let is_plain_form = self.is_form == Some(true) && text.escapes.is_empty();
        let parameter = if is_plain_form { Value::Parameter } else { Value::Embedded };
        let mut next = Member::read(bytes, name, parameter);
        // Only the layer of an embedded text shows where its first line ends.
        let opener = next.as_ref().and_then(|it| it.opener).filter(|it| !text.is_opened_at(*it));
        next = next.filter(|_| opener.is_none());
        if after.starts_with(b"\"\"") {
            defer(Some(Escape::Csv));
        }
        let mut is_doubled = after.starts_with(b"''") || is_after_doubled(&bytes[..name.start]);
        let mut is_in_string = false;
        let mut escape = None;
        if next.is_none() {
            // The header of a block may have words before its escaped line break.
            let header =
                after_key(after).filter(|it| matches!(it, [b'|' | b'>' | b'#' | b'!', ..]));
            escape = header.and_then(|it| Escape::first(it, yaml::GAP_MAX));
            escape = escape.or_else(|| Escape::around(bytes, name.start..name.end));
            escape = escape.or_else(|| Escape::around(after, paired_value(after)?));
            if let Some(opener) = opener {
                let has_break =
                    || Escape::first(after, yaml::GAP_MAX).filter(|it| *it == Escape::Json);
                escape = escape.or_else(has_break);
                match Escape::opened_by(bytes[opener]) {
                    Some(Escape::Doubled) => is_doubled = true,
                    layer => escape = escape.or(layer),
                }
            }
        }
        while let Some(member) = next {
            if member.value.has_apostrophes() && starts_doubled(bytes, member.start - 1) {
                is_doubled = true;
                break;
            }
            let begun = first_bytes(bytes, member.value, member.start);
            let is_secret = self.is_secret(text, name.rule, &member, begun);
            let end = match is_secret {
                true => self.end(text, member.value, member.start),
                false => member.start + begun.len(),
            };
            next = member.next(bytes, end).filter(|_| is_secret);
            // An escape may stand for a part of the value, or for the punctuation before a list's next one.
            if next.is_none()
                && (matches!(member.value, Value::Embedded | Value::Link)
                    || member.notation == Notation::List)
            {
                escape =
                    Escape::around(bytes, end..end).or_else(|| Escape::before(bytes, name.start));
            }
            // In a string with the other quote, those backslashes escape this one.
            is_in_string |= bytes[..end].ends_with(br"\\")
                && self.may_be_in_string(text, name.start, member.value);
            if is_secret {
                let is_string = matches!(member.value, Value::Quoted(_) | Value::Phrase);
                note_value(bytes, member.start..end, is_string, note);
                if next.is_some() || !member.value.may_have_names(&bytes[member.start..end]) {
                    read = end;
                }
            }
        }
        let is_in_string = is_in_string || yaml::is_wrapped(&bytes[..name.start]);
        defer(if is_in_string { Some(Escape::Json) } else { escape });
        defer(Some(Escape::Doubled).filter(|_| is_doubled));
        read
    }

    /// Like [`Self::read`], for the signature after the `claims` of a JWT.
    fn read_jwt(
        &mut self,
        text: &Text<'_>,
        claims: Name,
        note: &mut dyn FnMut(Range<usize>),
    ) -> usize {
        if first_bytes(text.bytes, Value::Word, claims.start).len() < RANDOM_MIN {
            return claims.end;
        }
        let end = self.end(text, Value::Word, claims.start);
        note(claims.start + jwt_claims_end(&text.bytes[claims.start..end])..end);
        end
    }

    /// Like [`Self::read`], for the private key at `start`.
    fn read_key(
        &mut self,
        text: &Text<'_>,
        start: usize,
        note: &mut dyn FnMut(Range<usize>),
    ) -> usize {
        let end = match pem::has_key(&text.bytes[start..]) {
            Some(true) => self.end(text, Value::Pem, start),
            None if text.may_be_cut => text.bytes.len(),
            _ => start,
        };
        note_value(text.bytes, start..end, true, note);
        end
    }

    /// Returns whether the byte at `at` may be in a string that has another quote than `value`.
    fn may_be_in_string(&self, text: &Text<'_>, at: usize, value: Value) -> bool {
        let is_json = self.is_json && !text.escapes.contains(&Escape::Json);
        let before = &text.bytes[at.saturating_sub(yaml::GAP_MAX)..at];
        match value {
            Value::Quoted(b'"') => !is_json && before.contains(&b'\''),
            _ => value.has_apostrophes() && (is_json || before.contains(&b'"')),
        }
    }

    /// Reads names again without the layer that hides their punctuation.
    fn read_escaped(
        &mut self,
        text: &Text<'_>,
        escaped: EscapedNames,
        note: &mut dyn FnMut(Range<usize>),
    ) {
        for (escape, mut names) in
            Escape::ALL.into_iter().zip(escaped).filter(|it| !it.1.is_empty())
        {
            let unescaped = escape.remove(text.bytes);
            let escapes = [text.escapes, &[escape]].concat();
            let is_json = self.is_json && !text.escapes.contains(&Escape::Json);
            let borders =
                LazyCell::new(|| escape.borders(text.bytes, &unescaped, text.borders(), is_json));
            let inner = Text {
                borders: Some(&borders),
                ..Text::new(&unescaped.bytes, &escapes, text.may_be_cut)
            };
            let mut note = |place: Range<usize>| {
                let place =
                    unescaped.escaped_place(place.start)..unescaped.escaped_place(place.end);
                note_value(text.bytes, place, escape == Escape::Json, note);
            };
            let mut escaped = EscapedNames::default();
            let mut read = 0;
            // The colons of URLs follow the other names.
            names.sort_by_key(|it| it.start);
            for name in names {
                let start = unescaped.place(name.start);
                if start >= read {
                    let name = Name { start, end: unescaped.place(name.end), ..name };
                    read = self.read(&inner, name, &mut escaped, &mut note);
                }
            }
            self.read_escaped(&inner, escaped, &mut note);
        }
    }

    /// Returns whether `member` is a secret. Its value begins with `begun`.
    fn is_secret(&self, text: &Text<'_>, rule: Rule, member: &Member, begun: &[u8]) -> bool {
        let is_undecided = text.may_be_cut && member.start + begun.len() == text.bytes.len();
        let is_long = is_undecided || begun.len() == RANDOM_MIN;
        let is_form = member.notation == Notation::Form;
        // Django, Rails and Laravel list their complaints about a field under its name.
        if self.source == Source::Error
            && member.notation == Notation::List
            && begun.contains(&b' ')
        {
            return false;
        }
        if member.opener.is_some() && !is_form && !self.is_first_line(text, member) {
            return false;
        }
        match rule {
            Rule::Ending => !member.has_prefix || is_undecided || !is_flag(begun),
            // An address of Ethereum, a language model's special token, a variable or a path.
            Rule::Random
                if member.has_prefix
                    && matches!(begun, [b'0', b'x', ..] | [b'<' | b'$' | b'{' | b'/', ..]) =>
            {
                false
            }
            Rule::Random => is_undecided || is_random(text.bytes, member, text.may_be_cut),
            // An address or an order has a code and a state too, and HTML has an element.
            Rule::Code if member.notation == Notation::Other => false,
            Rule::Code => text.is_grant() || is_form && is_long && text.has_state(),
            Rule::Key => is_form && is_long,
            Rule::Form => is_form,
            Rule::Url | Rule::Claims | Rule::Pem => false,
        }
    }

    /// Returns whether `member` is the first line of embedded YAML, and not in a message such as
    /// `password: too short`.
    fn is_first_line(&self, text: &Text<'_>, member: &Member) -> bool {
        let start = member.start;
        if member.value != Value::Line {
            return next_border(text.borders(), start - 1) != Some(start - 1);
        }
        let border = next_border(text.borders(), start);
        let rest = &text.bytes[start..border.unwrap_or(text.bytes.len())];
        let is_undecided = text.may_be_cut && border.is_none() && rest.len() < yaml::GAP_MAX;
        let line = &rest[..rest.len().min(yaml::GAP_MAX)];
        is_undecided
            || line.contains(&b'\n')
            || self.source != Source::Error && !line.contains(&b' ')
    }

    /// Returns the end of the value at `start`, and remembers whether the next piece has more of it.
    fn end(&mut self, text: &Text<'_>, value: Value, start: usize) -> usize {
        let has_border = value.ends_at_border() || self.is_json && value != Value::Quoted(b'"');
        let border = has_border.then(|| next_border(text.borders(), start)).flatten();
        let rest = &text.bytes[start..border.unwrap_or(text.bytes.len())];
        if let Some(length) = value.end(rest, 0).or(border.map(|_| rest.len())) {
            let is_cut_escape = match &text.bytes[start + length..] {
                [b'\\'] => true,
                [b'\''] => text.may_be_cut && value.has_apostrophes(),
                [b'\\', b'u', digits @ ..] => digits.len() < 4,
                _ => false,
            };
            return if is_cut_escape { text.bytes.len() } else { start + length };
        }
        // A quote may still follow, and the tail has the name.
        if value != Value::Embedded || start < text.bytes.len() {
            self.open.get_or_insert_with(|| OpenValue { value, escapes: text.escapes.to_vec() });
        }
        text.bytes.len()
    }
}

impl<'a> Text<'a> {
    fn new(bytes: &'a [u8], escapes: &'a [Escape], may_be_cut: bool) -> Self {
        Self {
            bytes,
            escapes,
            borders: None,
            may_be_cut,
            is_grant: OnceCell::new(),
            has_state: OnceCell::new(),
        }
    }

    fn borders(&self) -> &[usize] {
        self.borders.map_or(&[], |it| it)
    }

    /// Returns whether the text of the last layer begins after the byte at `at`.
    fn is_opened_at(&self, at: usize) -> bool {
        let byte = self.bytes[at];
        let layer = self.escapes.last().copied();
        (layer == Escape::opened_by(byte) || byte == b'\'' && layer == Some(Escape::Json))
            && (b"=>".contains(&byte) || next_border(self.borders(), at) == Some(at))
    }

    fn is_grant(&self) -> bool {
        *self.is_grant.get_or_init(|| GRANT.iter().all(|it| memmem::find(self.bytes, it).is_some()))
    }

    fn has_state(&self) -> bool {
        *self.has_state.get_or_init(|| has_parameter(self.bytes, "state="))
    }
}

/// Returns whether a doubled quote precedes the word that `before` ends with.
fn is_after_doubled(before: &[u8]) -> bool {
    let word = before
        .iter()
        .rev()
        .take(SHORT_MAX)
        .take_while(|it| it.is_ascii_alphanumeric() || **it == b'_');
    before[..before.len() - word.count()].ends_with(b"''")
}

/// Notes the `place` of a value, without its first line break if it `is_string`.
///
/// Otherwise a value that ends with that line would grow when the text is masked again.
fn note_value(
    bytes: &[u8],
    place: Range<usize>,
    is_string: bool,
    note: &mut dyn FnMut(Range<usize>),
) {
    match memchr(b'\n', &bytes[place.clone()]).filter(|_| is_string) {
        Some(length) => {
            note(place.start..place.start + length);
            note(place.start + length + 1..place.end);
        }
        None => note(place),
    }
}

/// Like [`Value::end`], for a value within these layers.
fn escaped_end(
    bytes: &[u8],
    borders: &[usize],
    value: Value,
    escapes: &[Escape],
    from: usize,
    is_json: bool,
) -> Option<usize> {
    let Some((outer, inner)) = escapes.split_first() else {
        let border = next_border(borders, from);
        return value.end(&bytes[..border.unwrap_or(bytes.len())], from).or(border);
    };
    let text = outer.remove(bytes);
    let borders = if value.ends_at_border() {
        outer.borders(bytes, &text, borders, is_json)
    } else {
        Vec::new()
    };
    escaped_end(&text.bytes, &borders, value, inner, text.place(from), false)
        .map(|end| text.escaped_place(end))
}

fn next_border(borders: &[usize], from: usize) -> Option<usize> {
    borders.get(borders.partition_point(|it| *it < from)).copied()
}

/// Returns the first bytes of the value at `start`, at most [`RANDOM_MIN`].
fn first_bytes(bytes: &[u8], value: Value, start: usize) -> &[u8] {
    let bytes = &bytes[start..bytes.len().min(start + RANDOM_MIN)];
    &bytes[..value.end(bytes, 0).unwrap_or(bytes.len())]
}

/// Returns whether a value may be an opaque token.
fn is_random(bytes: &[u8], member: &Member, may_be_cut: bool) -> bool {
    let begun = first_bytes(bytes, member.value, member.start);
    if begun.len() < RANDOM_MIN || !begun.iter().all(u8::is_ascii_graphic) {
        return false;
    }
    // A cursor for pagination is often JSON in base64, like a JWT, but has no dots.
    let rest = &bytes[member.start..];
    let end = rest.iter().position(|it| !it.is_ascii_alphanumeric() && !b"-_+/".contains(it));
    !begun.starts_with(b"eyJ") || end.map_or(may_be_cut, |end| rest[end] == b'.')
}

fn tail_start(bytes: &[u8], echoes: &[Vec<u8>]) -> usize {
    bytes.len().saturating_sub(echoes.iter().map(Vec::len).fold(TAIL_MIN, usize::max))
}

/// Returns the length of the header and the claims that a secret begins with, if a JWT's signature follows.
///
/// They admit nobody without the signature, and an erasure must find the person whom they name.
fn jwt_claims_end(secret: &[u8]) -> usize {
    let mut rest = secret;
    for _ in 0..2 {
        let end = rest.iter().position(|it| !it.is_ascii_alphanumeric() && !b"-_*".contains(it));
        match end.map(|end| &rest[end..]) {
            Some([b'.', after @ ..]) if rest.starts_with(b"eyJ") && !after.is_empty() => {
                rest = after
            }
            _ => break,
        }
    }
    secret.len() - rest.len()
}

/// Returns whether `bytes` begin with `=`, or with an escape that may stand for it.
fn may_be_equals_sign(bytes: &[u8]) -> bool {
    matches!(skip_backslashes(bytes), [b'=' | b'%' | b'&' | b'u', ..])
}

fn skip_backslashes(bytes: &[u8]) -> &[u8] {
    &bytes[bytes.iter().take_while(|it| **it == b'\\').count()..]
}

fn is_flag(value: &[u8]) -> bool {
    FLAGS.iter().any(|it| value.eq_ignore_ascii_case(it.as_bytes()))
}

/// The values of a name such as `has_password`.
const FLAGS: [&str; 8] = ["0", "1", "false", "true", "no", "yes", "off", "on"];
/// The start of an object of JSON in Base64.
const OBJECT: &str = "eyJ";
/// The words of OAuth's request for a token.
const GRANT: [&[u8]; 2] = [b"grant_type", b"authorization_code"];
/// Bytes. A shorter value under a common name is more likely a postal code or a word.
const RANDOM_MIN: usize = 16;
/// Layers of escaping. Each further one would multiply the passes that a hostile body can cause.
const ESCAPES_MAX: usize = 3;
/// Bytes. Reading so many one by one costs less than starting a vectorized search.
const SHORT_MAX: usize = 48;
/// Bytes of an echo. Few texts have so many by chance.
const ECHO_START: usize = 6;
/// Bytes, enough for the longest name with its punctuation, attributes and some white space.
const TAIL_MIN: usize = 512;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;
