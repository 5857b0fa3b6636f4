//! [WHD-6] Finds passwords and tokens under their usual names, in JSON, a form or a query.

use std::cell::LazyCell;
use std::ops::Range;
use std::sync::LazyLock;

use aho_corasick::packed::Searcher;
use bytes::Bytes;
use memchr::memmem;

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
    /// A field of `multipart/form-data`.
    Line,
    /// A value of a form or a query. Clients such as curl do not encode its spaces and punctuation.
    Parameter,
    /// Any other. It ends at a character that could separate it from the next field.
    Word,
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

    /// Like [`Self::whole`], for the next piece. Only if it `may_be_cut`, the start of a JWT counts as one.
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
        let mut note = |place: Range<usize>| {
            if place.end > start.max(place.start) {
                found.push(place.start.saturating_sub(start)..place.end - start);
            }
        };
        self.is_form = self.is_form.or_else(|| starts_form(bytes));
        let parameter = if self.is_form == Some(true) { Value::Parameter } else { Value::Word };
        let is_grant = LazyCell::new(|| GRANT.iter().all(|it| memmem::find(bytes, it).is_some()));
        let has_state = LazyCell::new(|| {
            let mut places = memmem::find_iter(bytes, b"state=");
            places.any(|at| bytes[..at].last().is_none_or(|it| b"&?#".contains(it)))
        });
        let mut read = 0;
        if let Some(mut value) = self.open {
            read = start + value.length(&bytes[start..]);
            self.open = (read == bytes.len()).then_some(value);
            note(start..read);
        }
        while let Some(at) = next_separator(bytes, read) {
            read = at + 1;
            let named = match bytes[at] {
                b':' => in_json(bytes, at),
                _ => in_form(bytes, at, parameter).or_else(|| in_part(bytes, at)),
            };
            let named = named.filter(|&(name, value, rest)| match name {
                TOKEN => rest.starts_with(b"eyJ"),
                // An address or an order has a code and a state too.
                CODE => *is_grant || bytes[at] == b'=' && value.is_long(rest) && *has_state,
                KEY => self.is_field && bytes[at] == b'=' && value.is_long(rest),
                _ => true,
            });
            let Some((name, mut value, rest)) = named else { continue };
            let from = bytes.len() - rest.len();
            read = from + value.length(rest);
            let is_open = read == bytes.len();
            // A cursor for pagination is often JSON in base64 too, but has no dots.
            let is_jwt = || memchr::memchr_iter(b'.', &bytes[from..read]).count() >= 2;
            if name != TOKEN || is_open && may_be_cut || is_jwt() {
                self.open = is_open.then_some(value);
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
    /// Returns whether the value at the start of `bytes` is long enough to be a random secret.
    fn is_long(mut self, bytes: &[u8]) -> bool {
        bytes.get(..RANDOM_MIN).is_some_and(|it| self.length(it) == RANDOM_MIN)
    }

    /// Returns how many of `bytes` belong to the value.
    fn length(&mut self, bytes: &[u8]) -> usize {
        let end = bytes.iter().position(|byte| match self {
            Self::Quoted { is_escaped } => {
                let is_end = *byte == b'"' && !*is_escaped || *byte == b'\n';
                *is_escaped = *byte == b'\\' && !*is_escaped;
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

/// A name, the syntax of its value, and the bytes from that value on.
type Named<'a> = (&'static str, Value, &'a [u8]);

/// Reads `"name": "`, also within a JSON string, or `"name":` before a number.
fn in_json(bytes: &[u8], colon: usize) -> Option<Named<'_>> {
    let key = bytes[..colon].trim_ascii_end().strip_suffix(b"\"")?;
    let nested = key.strip_suffix(b"\\");
    let name = name_at_end(nested.unwrap_or(key), |before| before.ends_with(b"\""))?;
    let rest = bytes[colon + 1..].trim_ascii_start();
    Some(match nested {
        Some(_) => (name, Value::Word, rest.strip_prefix(b"\\\"")?),
        None if rest.first().is_some_and(u8::is_ascii_digit) => (name, Value::Word, rest),
        None => (name, Value::Quoted { is_escaped: false }, rest.strip_prefix(b"\"")?),
    })
}

/// Reads `name=` or `user[name]=`.
fn in_form(bytes: &[u8], equals: usize, value: Value) -> Option<Named<'_>> {
    let key = &bytes[..equals];
    let inner = key.strip_suffix(b"%5D").or_else(|| key.strip_suffix(b"]"));
    let is_start = |before: &[u8]| {
        before.last().is_none_or(|it| b"&?#[".contains(it)) || before.ends_with(b"%5B")
    };
    Some((name_at_end(inner.unwrap_or(key), is_start)?, value, &bytes[equals + 1..]))
}

/// Reads the head of a field of `multipart/form-data` that has no further header.
fn in_part(bytes: &[u8], equals: usize) -> Option<Named<'_>> {
    let key =
        bytes[equals + 1..].strip_prefix(b"\"").filter(|_| bytes[..equals].ends_with(b"; name"))?;
    NAMES.iter().find_map(|name| {
        let rest = key.strip_prefix(name.as_bytes())?.strip_prefix(b"\"")?;
        Some((*name, Value::Line, rest.strip_prefix(HEADERS_END)?))
    })
}

/// Returns the name that `key` ends with, in any case and with any separator, if `is_start` accepts the bytes
/// before it.
#[inline]
fn name_at_end(key: &[u8], is_start: impl Fn(&[u8]) -> bool) -> Option<&'static str> {
    // Most keys must cost no more than this.
    let end = key.last_chunk::<2>()?.map(|it| it | 0x20);
    if !matches!(&end, b"de" | b"en" | b"er" | b"et" | b"ey" | b"on" | b"rd" | b"wd") {
        return None;
    }
    let mut names = NAMES.iter().copied().filter(|name| name.as_bytes().last_chunk() == Some(&end));
    names.find(|name| strip_name(key, name).is_some_and(&is_start))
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

const NAMES: [&str; 21] = [
    "access_token",
    "api_key",
    "client_assertion",
    "client_secret",
    "client_token",
    CODE,
    "code_verifier",
    "confirm_password",
    "current_password",
    "device_code",
    "id_token",
    KEY,
    "new_password",
    "old_password",
    "passwd",
    "password",
    "password_confirmation",
    "private_key",
    "pwd",
    "refresh_token",
    TOKEN,
];
/// Each name has one of these. The vectorized search takes at most 64 spellings, and each stem has 8.
const STEMS: [[u8; 3]; 6] = [*b"ass", *b"cod", *b"ecr", *b"key", *b"pwd", *b"tok"];
/// In `multipart/form-data`, the name follows its `=`.
const PART_STEM: [u8; 3] = *b"e=\"";
/// `None` on a processor without the needed vector instructions.
static STEM_SEARCH: LazyLock<Option<Searcher>> =
    LazyLock::new(|| Searcher::new(STEMS.into_iter().flat_map(spellings).chain([PART_STEM])));
/// Bytes. In a shorter text, it costs less to check each separator.
const VECTORIZED_MIN: usize = 64;
/// The name that counts only for a JWT.
const TOKEN: &str = "token";
/// The name that counts only in OAuth's redirect and in its request for a token (RFC 6749 section 4.1).
const CODE: &str = "code";
/// The words of that request.
const GRANT: [&[u8]; 2] = [b"grant_type", b"authorization_code"];
/// The name that counts only in a query, where some APIs take their key.
const KEY: &str = "key";
/// Bytes. A shorter value under a common name is more likely a postal code or a word.
const RANDOM_MIN: usize = 16;
/// The characters of a token, or of an encoded password, besides letters and digits.
const IN_WORD: &[u8] = b"-._~+/=%*!@$'()";
/// Bytes, enough for the longest name with its punctuation and some white space.
const TAIL_MIN: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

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
        let names = NAMES.iter().filter(|it| **it != KEY);
        for (name, padding) in names.flat_map(|name| paddings().map(|it| (name, it))) {
            let mixed = name.replace('s', "S").replace('k', "K").replace('_', "");
            for name in [name.to_lowercase(), name.to_uppercase(), mixed] {
                let text =
                    format!("grant_type=authorization_code&monkey=1&{name}=eyJa.b.c{padding}");
                assert_eq!(with_mask(&[text.as_bytes()]), text.replace("eyJa.b.c", "********"));
            }
        }
    }

    #[test]
    fn a_code_is_masked_only_in_oauth() {
        // [WHD-6]
        const LONG: &str = "SplxlOBeZQQYbYS6WxSbIA";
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
            "grant_type=password&password=&oldpwd=a&page_token=eyJa.b.c&token=eyJwYWdlIjoyfQ",
            "Your password: see the letter. <input name=\"password\"> let password=1",
        ] {
            assert_eq!(with_mask(&[text.as_bytes()]), text);
        }
    }
}
