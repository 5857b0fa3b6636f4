//! [WHD-6] Finds passwords and tokens under their usual names, and JWTs anywhere.

mod escape;
mod names;
mod notation;
mod scheme;
mod yaml;

use std::cell::{LazyCell, OnceCell};
use std::ops::{Deref, Range};

use bytes::Bytes;
use memchr::{memchr, memmem};

use crate::secret_fields::escape::Escape;
use crate::secret_fields::names::{Hint, Hints, Name, Rule};
use crate::secret_fields::notation::{
    Member, Notation, Value, after_key, has_parameter, paired_value, url_password,
};

/// A search through the pieces of one body, in time that is linear in their size.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scanner {
    source: Source,
    /// The end of the earlier pieces, which may have the start of a name or of an echo.
    tail: Bytes,
    /// The value that continues in the next piece.
    open: Option<OpenValue>,
    /// Whether the text is a form. `None` until its start shows that.
    is_form: Option<bool>,
}

/// The kind of a text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Source {
    #[default]
    Body,
    /// The body of a response with an error status.
    Error,
    /// A query, or a header that may have one.
    Field,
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
    /// The [`Escape::borders`] of those layers, which few texts need.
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
        Self { source, is_form: (source == Source::Field).then_some(true), ..Self::default() }
    }

    /// Returns the places of the values and of the `echoes` in a complete text.
    pub(crate) fn whole(&self, bytes: &[u8], echoes: &[Vec<u8>]) -> Vec<Range<usize>> {
        Self::new(self.source).find(bytes, echoes, false)
    }

    /// Like [`Self::whole`], for a body that pieces may follow. It allocates nothing unless it finds a secret.
    pub(crate) fn begin(&mut self, body: &Bytes, echoes: &[Vec<u8>]) -> Vec<Range<usize>> {
        *self = Self::new(self.source);
        let found = self.find(body, echoes, false);
        self.tail = body.slice(tail_start(body, echoes)..);
        found
    }

    /// Like [`Self::whole`], for the next piece. If it `may_be_cut`, a value that is too short to tell counts as a secret.
    pub(crate) fn push(
        &mut self,
        piece: &[u8],
        echoes: &[Vec<u8>],
        may_be_cut: bool,
    ) -> Vec<Range<usize>> {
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
            let end = escaped_end(bytes, &[], open.value, &open.escapes, start);
            // The closing escape may have begun in the tail.
            note(start..end.unwrap_or(bytes.len()).max(start));
            self.open = end.is_none().then_some(open);
        }
        self.find_named(&Text::new(bytes, &[], may_be_cut), &mut note);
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
    fn find_named(&mut self, text: &Text<'_>, note: &mut dyn FnMut(Range<usize>)) {
        self.is_form = self.is_form.or_else(|| starts_form(text.bytes));
        // Every notation, URL and JWT has one of these signs or an escape, and many headers have none.
        let is_sign = |it: &u8| matches!(it, b':' | b'=' | b'>' | b'.' | b'\\' | b'%' | b'&');
        if text.bytes.len() <= SHORT_MAX && !text.bytes.iter().any(is_sign) {
            return;
        }
        let mut escaped = EscapedNames::default();
        let mut hints = Hints::new(text.bytes);
        while let Some(hint) = hints.next() {
            match hint {
                Hint::Name(name) => hints.skip_to(self.read(text, name, &mut escaped, note)),
                Hint::Claims(start) => {
                    if first_bytes(text.bytes, Value::Word, start).len() == RANDOM_MIN {
                        let end = self.end(text, Value::Word, start);
                        note(start..end);
                        hints.skip_to(end);
                    }
                }
            }
        }
        scheme::find_escaped(text.bytes, |colon| {
            self.read(text, colon, &mut escaped, note);
        });
        if escaped.iter().any(|it| !it.is_empty()) {
            self.read_escaped(text, escaped, note);
        }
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
                match &bytes[name.start..] {
                    [b':', b'/', b'/', ..] => {
                        url_password(bytes, name.start + 3, text.may_be_cut)
                            .into_iter()
                            .for_each(note);
                    }
                    // In `\\\&#47;` the backslashes belong to inner layers.
                    [b':', slashes @ ..] => {
                        defer(Escape::starting(skip_backslashes(slashes)).or(Some(Escape::Json)));
                    }
                    _ => defer(Escape::before(bytes, name.start)),
                }
                return read;
            }
            _ => {}
        }
        let is_plain_form = self.is_form == Some(true) && text.escapes.is_empty();
        let parameter = if is_plain_form { Value::Parameter } else { Value::Embedded };
        let mut next = Member::read(bytes, name, parameter);
        let mut escape = None;
        if next.is_none() {
            // The header of a block may have words before its escaped line break.
            let header =
                after_key(after).filter(|it| matches!(it, [b'|' | b'>' | b'#' | b'!', ..]));
            escape = header.and_then(|it| Escape::first(it, yaml::GAP_MAX));
            escape = escape.or_else(|| Escape::around(bytes, name.start..name.end));
            escape = escape.or_else(|| Escape::around(after, paired_value(after)?));
        }
        while let Some(member) = next {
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
            if is_secret {
                let is_string = matches!(member.value, Value::Quoted(_) | Value::Phrase);
                note_value(bytes, member.start..end, is_string, note);
                if next.is_some() || !member.value.may_have_names(&bytes[member.start..end]) {
                    read = end;
                }
            }
        }
        defer(if yaml::is_wrapped(&bytes[..name.start]) { Some(Escape::Json) } else { escape });
        read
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
            let borders = LazyCell::new(|| escape.borders(text.bytes, &unescaped, text.borders()));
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
        match rule {
            Rule::Ending => !member.has_prefix || is_undecided || !is_flag(begun),
            Rule::Random => is_undecided || is_random(text.bytes, member, text.may_be_cut),
            // An address or an order has a code and a state too, and HTML has an element.
            Rule::Code if member.notation == Notation::Other => false,
            Rule::Code => text.is_grant() || is_form && is_long && text.has_state(),
            Rule::Key => is_form && is_long,
            Rule::Form => is_form,
            Rule::Url => false,
        }
    }

    /// Returns the end of the value at `start`, and remembers whether the next piece has more of it.
    fn end(&mut self, text: &Text<'_>, value: Value, start: usize) -> usize {
        let border = value.ends_at_border().then(|| next_border(text.borders(), start)).flatten();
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

    fn is_grant(&self) -> bool {
        *self.is_grant.get_or_init(|| GRANT.iter().all(|it| memmem::find(self.bytes, it).is_some()))
    }

    fn has_state(&self) -> bool {
        *self.has_state.get_or_init(|| has_parameter(self.bytes, "state="))
    }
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
) -> Option<usize> {
    let Some((outer, inner)) = escapes.split_first() else {
        let border = next_border(borders, from);
        return value.end(&bytes[..border.unwrap_or(bytes.len())], from).or(border);
    };
    let text = outer.remove(bytes);
    let borders =
        if value.ends_at_border() { outer.borders(bytes, &text, borders) } else { Vec::new() };
    escaped_end(&text.bytes, &borders, value, inner, text.place(from))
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

/// Returns whether a text begins like a form, unless it is too short to tell. Its content type would not tell,
/// because curl labels JSON as a form too.
fn starts_form(bytes: &[u8]) -> Option<bool> {
    let mut start = bytes.iter().copied().take(TAIL_MIN);
    match start.find(|it| !it.is_ascii_alphanumeric() && !b"-._%+[]".contains(it)) {
        Some(end) => Some(matches!(end, b'=' | b'&') && !starts_log(bytes)),
        None => (bytes.len() >= TAIL_MIN).then_some(false),
    }
}

/// Returns whether a space separates the first pairs of a text, as in `time=1 level=info`.
fn starts_log(bytes: &[u8]) -> bool {
    let first = bytes.iter().take(TAIL_MIN).take_while(|it| !matches!(it, b'&' | b'\n'));
    first.skip_while(|it| **it != b' ').any(|it| *it == b'=')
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
        let end = rest.iter().position(|it| !it.is_ascii_alphanumeric() && !b"-_".contains(it));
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
/// The words of OAuth's request for a token.
const GRANT: [&[u8]; 2] = [b"grant_type", b"authorization_code"];
/// Bytes. A shorter value under a common name is more likely a postal code or a word.
const RANDOM_MIN: usize = 16;
/// Layers of escaping. Each further one would triple the passes that a hostile body can cause.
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
