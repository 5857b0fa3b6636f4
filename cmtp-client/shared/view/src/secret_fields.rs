//! [WHD-6] Finds passwords and tokens under their usual names, in JSON, a form or a query, and JWTs anywhere.

use std::cell::LazyCell;
use std::ops::Range;
use std::sync::LazyLock;

use aho_corasick::packed::Searcher;
use bytes::Bytes;
use memchr::memmem::{self, Finder};

use crate::body_text::HEADERS_END;

/// A search through the pieces of one body, in time that is linear in their size.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scanner {
    /// The end of the earlier pieces, which may have the start of a name or of an echo.
    tail: Bytes,
    /// The value that continues in the next piece.
    open: Option<Value>,
    /// Whether the text is a form. `None` until its start shows that.
    is_form: Option<bool>,
    /// Whether the text is a query or a header.
    is_field: bool,
}

/// The syntax of a value.
#[derive(Clone, Copy, Debug)]
enum Value {
    /// The content of a JSON string.
    Quoted { is_escaped: bool },
    /// The content of a JSON string within another. `backslashes` counts those that were just read.
    Nested { backslashes: usize },
    /// A field of `multipart/form-data`.
    Line,
    /// A value of a form or a query. Clients such as curl do not encode its spaces and punctuation.
    Parameter,
    /// Any other. It ends at a character that could separate it from the next field.
    Word,
}

/// A name that may have a secret, the syntax of its value, and the bytes from that value on.
struct Named<'a> {
    name: Name,
    value: Value,
    rest: &'a [u8],
}

/// A name that ends with one of [`NAMES`].
#[derive(Clone, Copy)]
struct Name {
    rule: Rule,
    has_prefix: bool,
}

/// The condition on which a name has a secret.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// Always. As the end of a longer name, such as `admin_password`, unless its value is a flag.
    Ending,
    /// If its value is long and has no spaces.
    Random,
    /// In OAuth's redirect and in its request for a token (RFC 6749 section 4.1).
    Code,
    /// In a query, where some APIs take their key, if its value is long.
    Key,
    /// In a form or a query.
    Form,
}

impl Scanner {
    /// Returns the places of the values and of the `echoes` in a complete text.
    pub(crate) fn whole(bytes: &[u8], echoes: &[Vec<u8>]) -> Vec<Range<usize>> {
        Self::default().find(bytes, echoes, false)
    }

    /// Like [`Self::whole`], for a query, or a header that may have one.
    pub(crate) fn field(bytes: &[u8], echoes: &[Vec<u8>]) -> Vec<Range<usize>> {
        Self { is_form: Some(true), is_field: true, ..Self::default() }.find(bytes, echoes, false)
    }

    /// Like [`Self::whole`], for a body that pieces may follow. It allocates nothing unless it finds a secret.
    pub(crate) fn begin(&mut self, body: &Bytes, echoes: &[Vec<u8>]) -> Vec<Range<usize>> {
        *self = Self::default();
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
            if place.end > start.max(place.start) {
                found.push(place.start.saturating_sub(start)..place.end - start);
            }
        };
        self.is_form = self.is_form.or_else(|| starts_form(bytes));
        let parameter = if self.is_form == Some(true) { Value::Parameter } else { Value::Word };
        let is_grant = LazyCell::new(|| GRANT.iter().all(|it| memmem::find(bytes, it).is_some()));
        let has_state = LazyCell::new(|| {
            let mut places = memmem::find_iter(bytes, b"state=");
            places.any(|at| starts_parameter(&bytes[..at]))
        });
        let mut read = 0;
        if let Some(mut value) = self.open {
            read = start + value.length(&bytes[start..]);
            self.open = (read == bytes.len()).then_some(value);
            note(value.content(bytes, start..read));
        }
        while let Some(at) = next_separator(bytes, read) {
            read = at + 1;
            let named = match bytes[at] {
                b':' => in_json(bytes, at),
                _ => in_form(bytes, at, parameter).or_else(|| in_part(bytes, at)),
            };
            let Some(Named { name, mut value, rest }) = named else { continue };
            let begun = value.start(rest);
            let is_undecided = may_be_cut && begun.len() == rest.len();
            let is_long = begun.len() == RANDOM_MIN;
            let is_random = is_long && begun.iter().all(u8::is_ascii_graphic);
            let is_secret = match name.rule {
                Rule::Ending => !name.has_prefix || is_undecided || !is_flag(begun),
                Rule::Random => is_undecided || is_random,
                // An address or an order has a code and a state too.
                Rule::Code => *is_grant || bytes[at] == b'=' && is_long && *has_state,
                Rule::Key => self.is_field && bytes[at] == b'=' && is_long,
                Rule::Form => bytes[at] == b'=',
            };
            if !is_secret {
                continue;
            }
            let from = bytes.len() - rest.len();
            read = from + value.length(rest);
            let is_open = read == bytes.len();
            // A cursor for pagination is often JSON in base64, like a JWT, but has no dots.
            let is_cursor = name.rule == Rule::Random
                && begun.starts_with(b"eyJ")
                && !bytes[from..read].contains(&b'.');
            if !is_cursor || is_open && may_be_cut {
                self.open = is_open.then_some(value);
                note(value.content(bytes, from..read));
            }
        }
        let mut read = 0;
        while let Some(at) = CLAIMS_SEARCH.find(&bytes[read..]) {
            let from = read + at + 1;
            read = from + Value::Word.length(&bytes[from..]);
            if read - from >= RANDOM_MIN {
                self.open = self.open.or((read == bytes.len()).then_some(Value::Word));
                note(from..read);
            }
        }
        for echo in echoes.iter().filter(|it| it.len() <= bytes.len()) {
            let mut from = 0;
            while let Some(at) = memmem::find(&bytes[from..], echo) {
                from += at + echo.len();
                note(from - echo.len()..from);
            }
        }
        found
    }
}

impl Value {
    /// Returns the first bytes of the value that `bytes` begin with, at most [`RANDOM_MIN`].
    fn start(mut self, bytes: &[u8]) -> &[u8] {
        &bytes[..self.length(&bytes[..bytes.len().min(RANDOM_MIN)])]
    }

    /// Returns the `place` of a value without the backslash that may escape its closing quote.
    fn content(self, bytes: &[u8], place: Range<usize>) -> Range<usize> {
        let has_escape =
            matches!(self, Self::Nested { .. }) && bytes[place.clone()].ends_with(b"\\");
        place.start..place.end - usize::from(has_escape)
    }

    /// Returns how many of `bytes` belong to the value.
    fn length(&mut self, bytes: &[u8]) -> usize {
        let end = bytes.iter().position(|byte| match self {
            Self::Quoted { is_escaped } => {
                let is_end = *byte == b'"' && !*is_escaped || *byte == b'\n';
                *is_escaped = *byte == b'\\' && !*is_escaped;
                is_end
            }
            Self::Nested { backslashes } => {
                // A quote within the value is escaped twice, as `\\\"`.
                let is_end = *byte == b'"' && *backslashes % 4 != 3 || *byte == b'\n';
                *backslashes = if *byte == b'\\' { *backslashes + 1 } else { 0 };
                is_end
            }
            Self::Line => matches!(byte, b'\r' | b'\n'),
            Self::Parameter => matches!(byte, b'&' | b'\r' | b'\n'),
            Self::Word => !byte.is_ascii_alphanumeric() && !IN_WORD.contains(byte),
        });
        end.unwrap_or(bytes.len())
    }
}

/// Returns whether a text begins like a form, unless it is too short to tell. Its content type would not tell,
/// because curl labels JSON as a form too.
fn starts_form(bytes: &[u8]) -> Option<bool> {
    let mut start = bytes.iter().copied().take(TAIL_MIN);
    match start.find(|it| !it.is_ascii_alphanumeric() && !b"-._%+[]".contains(it)) {
        Some(end) => Some(matches!(end, b'=' | b'&')),
        None => (bytes.len() >= TAIL_MIN).then_some(false),
    }
}

fn tail_start(bytes: &[u8], echoes: &[Vec<u8>]) -> usize {
    bytes.len().saturating_sub(echoes.iter().map(Vec::len).fold(TAIL_MIN, usize::max))
}

/// Returns the place of the next `:` or `=` that may belong to one of the names.
///
/// Every body passes here, so a vectorized search skips the members whose names have no stem.
fn next_separator(bytes: &[u8], mut from: usize) -> Option<usize> {
    if bytes.len() - from >= VECTORIZED_MIN
        && let Some(stems) = &*STEM_SEARCH
    {
        from += stems.find(&bytes[from..])?.start();
    }
    Some(from + memchr::memchr2(b':', b'=', &bytes[from..])?)
}

/// Returns `stem` in each mix of upper and lower case.
fn spellings(stem: [u8; 3]) -> impl Iterator<Item = [u8; 3]> {
    (0..8_u8).map(move |upper| {
        std::array::from_fn(|at| match (upper >> at) & 1 {
            0 => stem[at],
            _ => stem[at].to_ascii_uppercase(),
        })
    })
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

/// Returns whether a parameter of a query may follow `before`. HTML and Go's JSON escape the `&`.
fn starts_parameter(before: &[u8]) -> bool {
    before.last().is_none_or(|it| b"&?#".contains(it))
        || before.ends_with(b"&amp;")
        || before.ends_with(b"\\u0026")
}

fn is_flag(value: &[u8]) -> bool {
    // The value of a quoted string ends with the escape of its quote.
    let value = value.strip_suffix(b"\\").unwrap_or(value);
    FLAGS.iter().any(|it| value.eq_ignore_ascii_case(it.as_bytes()))
}

/// Reads `"name": "`, also within a JSON string, or `"name":` before a number.
fn in_json(bytes: &[u8], colon: usize) -> Option<Named<'_>> {
    let key = bytes[..colon].trim_ascii_end().strip_suffix(b"\"")?;
    let nested = key.strip_suffix(b"\\");
    let name = name_at_end(nested.unwrap_or(key), |before| before.ends_with(b"\""))?;
    let rest = bytes[colon + 1..].trim_ascii_start();
    let (value, rest) = match nested {
        _ if rest.first().is_some_and(u8::is_ascii_digit) => (Value::Word, rest),
        Some(_) => (Value::Nested { backslashes: 0 }, rest.strip_prefix(b"\\\"")?),
        None => (Value::Quoted { is_escaped: false }, rest.strip_prefix(b"\"")?),
    };
    Some(Named { name, value, rest })
}

/// Reads `name=` or `user[name]=`.
fn in_form(bytes: &[u8], equals: usize, value: Value) -> Option<Named<'_>> {
    let key = &bytes[..equals];
    let inner = key.strip_suffix(b"%5D").or_else(|| key.strip_suffix(b"]"));
    let is_start = |before: &[u8]| {
        starts_parameter(before) || before.ends_with(b"[") || before.ends_with(b"%5B")
    };
    let name = name_at_end(inner.unwrap_or(key), is_start)?;
    Some(Named { name, value, rest: &bytes[equals + 1..] })
}

/// Reads the head of a field of `multipart/form-data` that has no further header.
fn in_part(bytes: &[u8], equals: usize) -> Option<Named<'_>> {
    let key =
        bytes[equals + 1..].strip_prefix(b"\"").filter(|_| bytes[..equals].ends_with(b"; name"))?;
    let (key, rest) = key.split_at(key.iter().take(NAME_MAX).position(|it| *it == b'"')?);
    let is_start = |before: &[u8]| before.last().is_none_or(|it| *it == b'[');
    let name = name_at_end(key.strip_suffix(b"]").unwrap_or(key), is_start)?;
    Some(Named { name, value: Value::Line, rest: rest[1..].strip_prefix(HEADERS_END)? })
}

/// Returns the name that `key` ends with, in any case, with any separator and with a digit after it, if `is_start`
/// accepts the bytes before it.
#[inline]
fn name_at_end(key: &[u8], is_start: impl Fn(&[u8]) -> bool) -> Option<Name> {
    let key = match key {
        [start @ .., b'0'..=b'9'] => start,
        _ => key,
    };
    // Most keys must cost no more than this.
    let end = key.last_chunk::<2>()?.map(|it| it | 0x20);
    if !ENDINGS.contains(&&end) {
        return None;
    }
    let mut names = NAMES.iter().filter(|(name, _)| name.as_bytes().last_chunk() == Some(&end));
    names.find_map(|&(name, rule)| {
        let before = strip_name(key, name)?;
        let has_prefix = !is_start(before);
        let is_in_name = |it: &&u8| it.is_ascii_alphanumeric() || b"_-.$%".contains(it);
        let prefix = || before.iter().rev().take(NAME_MAX).take_while(is_in_name).count();
        let counts =
            !has_prefix || rule == Rule::Ending && is_start(&before[..before.len() - prefix()]);
        counts.then_some(Name { rule, has_prefix })
    })
}

fn strip_name<'a>(mut key: &'a [u8], name: &str) -> Option<&'a [u8]> {
    for letter in name.bytes().rev() {
        let (last, before) = key.split_last()?;
        match letter {
            b'_' if !b"_-".contains(last) => {}
            b'_' => key = before,
            _ if last.to_ascii_lowercase() == letter => key = before,
            _ => return None,
        }
    }
    Some(key)
}

const NAMES: [(&str, Rule); 28] = [
    ("access_token", Rule::Ending),
    ("api_key", Rule::Ending),
    ("api_secret", Rule::Ending),
    ("api_token", Rule::Ending),
    ("auth_token", Rule::Ending),
    ("client_assertion", Rule::Ending),
    ("client_secret", Rule::Ending),
    ("client_token", Rule::Ending),
    ("code", Rule::Code),
    ("code_verifier", Rule::Ending),
    ("device_code", Rule::Ending),
    ("id_token", Rule::Ending),
    ("key", Rule::Key),
    ("pass", Rule::Form),
    ("passphrase", Rule::Ending),
    ("passwd", Rule::Ending),
    ("password", Rule::Ending),
    ("password_confirm", Rule::Ending),
    ("password_confirmation", Rule::Ending),
    ("private_key", Rule::Ending),
    ("pwd", Rule::Ending),
    ("refresh_token", Rule::Ending),
    ("secret", Rule::Random),
    ("secret_access_key", Rule::Ending),
    ("secret_id", Rule::Random),
    ("secret_key", Rule::Ending),
    ("session_token", Rule::Ending),
    ("token", Rule::Random),
];
/// Each name ends with one of these.
const ENDINGS: [&[u8; 2]; 12] =
    [b"de", b"en", b"er", b"et", b"ey", b"id", b"on", b"rd", b"rm", b"se", b"ss", b"wd"];
/// Each name has one of these. The vectorized search takes at most 64 spellings, and each stem has 8.
const STEMS: [[u8; 3]; 6] = [*b"ass", *b"cod", *b"ecr", *b"key", *b"pwd", *b"tok"];
/// In `multipart/form-data`, the name follows its `=`.
const PART_STEM: [u8; 3] = *b"e=\"";
/// `None` on a processor without the needed vector instructions.
static STEM_SEARCH: LazyLock<Option<Searcher>> =
    LazyLock::new(|| Searcher::new(STEMS.into_iter().flat_map(spellings).chain([PART_STEM])));
/// Bytes. In a shorter text, it costs less to check each separator.
const VECTORIZED_MIN: usize = 64;
/// The claims of a JWT follow a dot, and begin with `{"` in base64.
static CLAIMS_SEARCH: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b".eyJ"));
/// The values of a name such as `has_password`.
const FLAGS: [&str; 8] = ["0", "1", "false", "true", "no", "yes", "off", "on"];
/// The words of OAuth's request for a token.
const GRANT: [&[u8]; 2] = [b"grant_type", b"authorization_code"];
/// Bytes. A shorter value under a common name is more likely a postal code or a word.
const RANDOM_MIN: usize = 16;
/// The characters of a token, or of an encoded password, besides letters and digits.
const IN_WORD: &[u8] = b"-._~+/=%*!@$'()";
/// Bytes of a name's prefix.
const NAME_MAX: usize = 64;
/// Bytes, enough for the longest name with its punctuation and some white space.
const TAIL_MIN: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: &str = "SplxlOBeZQQYbYS6WxSbIA";

    fn with_mask(pieces: &[&[u8]]) -> String {
        let mut scanner = Scanner::default();
        let mut text = Vec::new();
        for piece in pieces {
            let mut masked = piece.to_vec();
            for place in scanner.push(piece, &[], pieces.len() > 1) {
                masked[place].fill(b'*');
            }
            text.extend(masked);
        }
        String::from_utf8_lossy(&text).into()
    }

    /// Only a long text gets the vectorized search.
    fn paddings() -> [String; 2] {
        [String::new(), "\n".repeat(VECTORIZED_MIN)]
    }

    #[test]
    fn a_value_is_masked_in_every_usual_notation_and_at_every_cut() {
        // [WHD-6]
        let long = format!(r#"{{"pwd":"{}","n":1}}"#, "a".repeat(300));
        for (text, expected) in [
            (
                r#"{"user":"a","password" : "b&\"é\\","n":1}"#,
                r#"{"user":"a","password" : "********","n":1}"#,
            ),
            (r#"{"data":{"accessToken":"abc"}}"#, r#"{"data":{"accessToken":"***"}}"#),
            (r#"{"text":"{\"pwd\":\"a.b\",\"n\":1}"}"#, r#"{"text":"{\"pwd\":\"***\",\"n\":1}"}"#),
            (r#"{"pwd": 4711,"n":1}"#, r#"{"pwd": ****,"n":1}"#),
            (r#"{"Password":"cu"#, r#"{"Password":"**"#),
            ("password=a%26b&user=c&client-secret=d", "password=*****&user=c&client-secret=*"),
            ("user=a b&password=c d#é,\"&n=1", "user=a b&password=********&n=1"),
            ("pwd=a b\nuser=c", "pwd=***\nuser=c"),
            (r#"{"url":"/a?pwd=b","n":1}"#, r#"{"url":"/a?pwd=*","n":1}"#),
            ("/a?access_token=x=y", "/a?access_token=***"),
            ("user[password]=a&user%5Bpassword%5D=b", "user[password]=*&user%5Bpassword%5D=*"),
            ("a; name=\"pwd\"\r\n\r\na b\r\n--B", "a; name=\"pwd\"\r\n\r\n***\r\n--B"),
            ("a; name=\"u[pwd]\"\r\n\r\na\r\n--B", "a; name=\"u[pwd]\"\r\n\r\n*\r\n--B"),
            (r#"{"a":"{\"pwd\":\"b, c\",\"n\":1}"}"#, r#"{"a":"{\"pwd\":\"****\",\"n\":1}"}"#),
            ("password1=a&new_password2=b&pass=c", "password1=*&new_password2=*&pass=*"),
            (r#"{"adminPassword":"admin","n":1}"#, r#"{"adminPassword":"*****","n":1}"#),
            ("ctl00%24txtPassword=a&b$pwd=c", "ctl00%24txtPassword=*&b$pwd=*"),
            (r#"<a href="/a?b=1&amp;pwd=c">"#, r#"<a href="/a?b=1&amp;pwd=*">"#),
            (r#"{"url":"/a?b=1\u0026pwd=c"}"#, r#"{"url":"/a?b=1\u0026pwd=*"}"#),
            ("j_password=a&user.oldpwd=b", "j_password=*&user.oldpwd=*"),
            (r#"{"token":"9944b09199c62bcf9418"}"#, r#"{"token":"********************"}"#),
            (&long, &long.replace('a', "*")),
        ] {
            for padding in paddings() {
                let text = format!("{text}{padding}");
                let expected = format!("{expected}{padding}");
                assert_eq!(with_mask(&[text.as_bytes()]), expected);
                for cut in 0..text.len() {
                    let (start, end) = text.as_bytes().split_at(cut);
                    assert_eq!(with_mask(&[start, end]), expected, "{cut}");
                }
            }
        }
    }

    #[test]
    fn every_name_is_found_in_any_case() {
        // [WHD-6]
        let names = NAMES.iter().filter(|it| it.1 != Rule::Key);
        for (name, padding) in names.flat_map(|(name, _)| paddings().map(|it| (name, it))) {
            let mixed = name.replace('s', "S").replace('k', "K").replace('_', "");
            for name in [name.to_lowercase(), name.to_uppercase(), mixed] {
                let text = format!("grant_type=authorization_code&monkey=1&{name}={LONG}{padding}");
                assert_eq!(
                    with_mask(&[text.as_bytes()]),
                    text.replace(LONG, &"*".repeat(LONG.len()))
                );
            }
        }
    }

    #[test]
    fn the_signature_of_a_jwt_is_masked_under_any_name_and_at_every_cut() {
        // [WHD-6]
        for text in [
            r#"{"access":"JWT","n":1}"#,
            "id_token=JWT",
            "<a href=\"/in/JWT\">",
            "Bearer JWT\n",
            "JWT",
        ] {
            let text =
                text.replace("JWT", &format!("eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhZGEifQ.{LONG}"));
            let stars = "*".repeat(LONG.len());
            assert_eq!(with_mask(&[text.as_bytes()]), text.replace(LONG, &stars));
            for cut in 0..text.len() {
                let (start, end) = text.as_bytes().split_at(cut);
                assert!(with_mask(&[start, end]).contains(&stars), "{text} {cut}");
            }
        }
    }

    #[test]
    fn a_quoted_value_ends_at_its_own_quote() {
        // [WHD-6]
        let text = r#"{"a":"{\"pwd\":\"b\\\"c\\\\\",\"n\":1}"}"#;
        assert_eq!(with_mask(&[text.as_bytes()]), r#"{"a":"{\"pwd\":\"**********\",\"n\":1}"}"#);
    }

    #[test]
    fn a_code_is_masked_only_in_oauth() {
        // [WHD-6]
        for (text, is_masked) in [
            ("code=VALUE&grant_type=authorization_code", true),
            (r#"{"grant_type":"authorization_code","code":"VALUE"}"#, true),
            ("https://app.example/back?code=VALUE&state=1", true),
            ("state=1&code=VALUE", true),
            (r#"{"code":"get('/a?pwd=VALUE&b')"}"#, true),
            ("code=VALUE&estate=1", false),
            ("state=CA&code=94103&street=VALUE", false),
            ("state=1&zip_code=VALUE", false),
            (r#"{"code":"VALUE","state":"open","authorization_code":"1"}"#, false),
        ] {
            for padding in paddings() {
                let text = text.replace("VALUE", LONG) + &padding;
                let shown = if is_masked { "*".repeat(LONG.len()) } else { LONG.to_owned() };
                assert_eq!(with_mask(&[text.as_bytes()]), text.replace(LONG, &shown));
            }
        }
    }

    #[test]
    fn a_long_key_is_masked_only_in_a_query() {
        // [WHD-6]
        for (text, is_masked) in [
            ("key=AIzaSyD-9tSrke72PouQ", true),
            ("https://app.example/map?q=1&Key=AIzaSyD-9tSrke72PouQ&z=2", true),
            ("key=color&value=a-rather-long-value", false),
            ("sort_key=AIzaSyD-9tSrke72PouQ", false),
            (r#"{"key":"AIzaSyD-9tSrke72PouQ"}"#, false),
        ] {
            let places = Scanner::field(text.as_bytes(), &[]);
            let values = Vec::from_iter(places.into_iter().map(|it| &text[it]));
            assert_eq!(values, Vec::from_iter(is_masked.then_some("AIzaSyD-9tSrke72PouQ")));
            assert_eq!(with_mask(&[text.as_bytes()]), text);
        }
    }

    #[test]
    fn a_value_or_an_echo_continues_after_the_first_body() {
        // [WHD-6]
        let echoes = [b"repeated".to_vec()];
        for (first, piece) in [("pwd=a", "bcd&e"), ("x&pw", "d=b"), ("a repea", "ted b")] {
            let mut scanner = Scanner::default();
            scanner.begin(&Bytes::from_static(first.as_bytes()), &echoes);
            let found = scanner.push(piece.as_bytes(), &echoes, true);
            assert!(matches!(&found[..], [place] if place.end == 3), "{first}: {found:?}");
        }
    }

    #[test]
    fn other_values_are_untouched() {
        for text in [
            r#"{"password":"","has_password":"yes","pwd":null,"type":"password"}"#,
            r#"{"password":{"type":"string"},"secret_santa":"ada","token":"eyJwYWdlIjoyfQ"}"#,
            "grant_type=password&password=&reset_password=1&token=eyJwYWdlIjoyLCJzaXplIjoyMH0",
            "page_token=SplxlOBeZQQYbYS6WxSbIA&csrf_token=SplxlOBeZQQYbYS6WxSbIA&compass=north",
            r#"{"token":" the","secret":"a party for Ada on Friday","pass":"3","n":"a.eyJb"}"#,
            "Your password: see the letter. <input name=\"password\"> let password=1",
        ] {
            assert_eq!(with_mask(&[text.as_bytes()]), text);
        }
    }
}
