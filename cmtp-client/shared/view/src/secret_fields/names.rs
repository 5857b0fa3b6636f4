//! [WHD-6] The usual names of secrets, and the search for them.

use std::ops::Range;
use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, Input, MatchKind};

use crate::secret_fields::{OBJECT, pem};

/// The place of one of [`NAMES`], with a digit that follows it, or of the bytes that mark a secret without a name.
#[derive(Clone, Copy)]
pub(super) struct Name {
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) rule: Rule,
}

/// The condition on which a name has a secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Always. As the end of a longer name, such as `admin_password`, unless its value is a flag.
    Ending,
    /// If its value is long and has no spaces. It may be the end of a longer name.
    Random,
    /// In OAuth's redirect and in its request for a token (RFC 6749 section 4.1).
    Code,
    /// In a query, where some APIs take their key, if its value is long.
    Key,
    /// In a form or a query.
    Form,
    /// The colon after a URL's scheme, if the URL has a user and a password.
    Url,
    /// The start of [`OBJECT`], if that begins the claims of a JWT.
    Claims,
    /// The end of the line before a private key.
    Pem,
}

/// The hints of a text, in their order.
///
/// Every body passes here, so a vectorized search skips the words that have no stem. That search knows one case,
/// and so reads a folded copy.
pub(super) struct Hints<'a> {
    bytes: &'a [u8],
    /// The place from which it searches.
    from: usize,
    /// The part of `bytes` that `folded` has.
    window: Range<usize>,
    folded: [u8; WINDOW],
}

/// A search for the stems, and the names that have each stem.
struct Search {
    stems: AhoCorasick,
    names: [Vec<SplitName>; STEMS.len()],
}

/// One of [`NAMES`] without its stem.
struct SplitName {
    before: &'static [u8],
    after: &'static [u8],
    /// The last letter of `before`.
    letter: Option<u8>,
    rule: Rule,
}

impl Rule {
    pub(super) fn may_have_prefix(self) -> bool {
        matches!(self, Self::Ending | Self::Random)
    }
}

impl<'a> Hints<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, from: 0, window: 0..0, folded: [0; WINDOW] }
    }

    /// Skips the bytes before `end`.
    pub(super) fn skip_to(&mut self, end: usize) {
        self.from = self.from.max(end);
    }

    /// Returns the number and the place of the next of [`STEMS`] and [`MARKS`].
    fn next_stem(&mut self, stems: &AhoCorasick) -> Option<(usize, Range<usize>)> {
        loop {
            let Range { start, end } = self.window;
            if self.from < end {
                // Zeros follow a short text, and no pattern has one.
                let length = if start == 0 { end.max(SEARCH_MIN) } else { end - start };
                let input = Input::new(&self.folded[..length]).range(self.from - start..);
                if let Some(stem) = stems.find(input) {
                    self.from = start + stem.end();
                    return Some((stem.pattern().as_usize(), start + stem.start()..self.from));
                }
            }
            if end == self.bytes.len() {
                return None;
            }
            self.skip_to(end.saturating_sub(STEM_MAX));
            self.window = self.from..self.bytes.len().min(self.from + WINDOW);
            for (folded, byte) in self.folded.iter_mut().zip(&self.bytes[self.window.clone()]) {
                *folded = fold(*byte);
            }
        }
    }
}

impl Iterator for Hints<'_> {
    type Item = Name;

    fn next(&mut self) -> Option<Name> {
        let search = &*SEARCH;
        let bytes = self.bytes;
        loop {
            let (number, stem) = self.next_stem(&search.stems)?;
            if let Some(names) = search.names.get(number) {
                if let Some(end) = pem::header_end(bytes, stem.start) {
                    return Some(Name { start: stem.start, end, rule: Rule::Pem });
                }
                let letter = letter_before(&bytes[..stem.start]);
                let mut names = names
                    .iter()
                    .filter(|it| it.letter.zip(letter).is_none_or(|(own, next)| own == next));
                match names.find_map(|it| it.around(bytes, stem.clone())) {
                    Some(name) => return Some(name),
                    None => continue,
                }
            }
            let (start, rule) = match bytes[stem.start] {
                b'e' if bytes[stem.clone()] == *OBJECT.as_bytes() => (stem.start, Rule::Claims),
                b'"' => (stem.start + 1, Rule::Code),
                b'd' | b'D' => match bytes[..stem.start] {
                    [.., b'c' | b'C', b'o' | b'O'] => (stem.start - 2, Rule::Code),
                    _ => continue,
                },
                b':' => (stem.start, Rule::Url),
                _ => continue,
            };
            let end = if rule == Rule::Code { start + CODE.len() } else { start + 1 };
            return Some(Name { start, end, rule });
        }
    }
}

impl SplitName {
    /// Returns the place of this name, if it is the end of a word in `bytes` that has its stem at `stem`.
    fn around(&self, bytes: &[u8], stem: Range<usize>) -> Option<Name> {
        let start = stem.start - matched::<true>(self.before, &bytes[..stem.start])?;
        let mut end = stem.end + matched::<false>(self.after, &bytes[stem.end..])?;
        let name = &bytes[start..end];
        // Names such as `sort_key` are common, and this is the cheapest place to pass them over.
        let mut rule = self.rule;
        if rule != Rule::Ending && bytes[..start].ends_with(b"_") {
            if rule != Rule::Key && is_variable(&bytes[..start], name) {
                rule = Rule::Ending;
            } else if rule != Rule::Random {
                return None;
            }
        }
        end += usize::from(bytes.get(end)?.is_ascii_digit());
        let next = bytes.get(end)?;
        let is_last = !next.is_ascii_alphanumeric() && !matches!(next, b'_' | b'-');
        let is_harmless = || rule == Rule::Random && is_harmless(&bytes[..start], name);
        (is_last && !is_harmless()).then_some(Name { start, end, rule })
    }
}

/// Returns whether `name` ends the name of an environment variable, such as `JWT_SECRET`, that is not for paging.
fn is_variable(before: &[u8], name: &[u8]) -> bool {
    !name.iter().any(u8::is_ascii_lowercase)
        && !PAGING.iter().any(|it| before.ends_with(it.as_bytes()))
}

/// Returns the letter that precedes a stem and its separator, unless an escape may be in that place.
fn letter_before(before: &[u8]) -> Option<u8> {
    match before {
        [.., b'\\', b'_'] | [.., b';'] | [.., b'2' | b'5', _] => None,
        [.., letter, b'_' | b'-' | b'.'] | [.., letter] => Some(fold(*letter)),
        [] => None,
    }
}

/// Returns whether the word before `token` or `secret` makes that name one for no secret.
fn is_harmless(before: &[u8], name: &[u8]) -> bool {
    let words = if fold(name[0]) == b't' { &TOKENS[..] } else { &SECRETS[..] };
    // Laravel's token against forgery is `_token`.
    matches!(before, [b'_'] | [.., b'"' | b'\'' | b'&' | b'?' | b' ' | b'\n', b'_'])
        || words.iter().any(|it| matched::<true>(it.as_bytes(), before).is_some())
}

/// Returns how many bytes at the start of `text`, or `BACKWARDS` at its end, spell `letters` in any case and with
/// any separator.
fn matched<const BACKWARDS: bool>(letters: &[u8], text: &[u8]) -> Option<usize> {
    let nth = |bytes: &[u8], at: usize| match BACKWARDS {
        true => bytes.iter().rev().nth(at).copied(),
        false => bytes.get(at).copied(),
    };
    let mut length = 0;
    for at in 0..letters.len() {
        length += match (nth(letters, at)?, nth(text, length)?) {
            // Markdown escapes an underscore.
            (b'_', b'_') if BACKWARDS && nth(text, length + 1) == Some(b'\\') => 2,
            (b'_', b'_' | b'-' | b'.') => 1,
            (b'_', b';' | b'D'..=b'F' | b'd'..=b'f') if BACKWARDS => {
                separator_length(|it| text[..text.len() - length].rchunks_exact(it).next())
            }
            (b'_', b'%' | b'&' | b'\\') if !BACKWARDS => {
                separator_length(|it| text.get(length..length + it))
            }
            (b'_', _) => 0,
            (letter, byte) if fold(byte) == letter => 1,
            _ => return None,
        };
    }
    Some(length)
}

/// Returns the length of the escape of a separator, or zero. `next` returns so many bytes of the text.
fn separator_length<'a>(next: impl Fn(usize) -> Option<&'a [u8]>) -> usize {
    let is_next =
        |it: &&&str| next(it.len()).is_some_and(|text| text.eq_ignore_ascii_case(it.as_bytes()));
    SEPARATORS.iter().find(is_next).map_or(0, |it| it.len())
}

/// Returns a letter in lower case. It merges other bytes too.
fn fold(byte: u8) -> u8 {
    byte | 0x20
}

#[expect(clippy::expect_used, reason = "only billions of patterns fail")]
static SEARCH: LazyLock<Search> = LazyLock::new(|| {
    let patterns = STEMS.into_iter().chain(MARKS).map(|it| Vec::from_iter(it.bytes().map(fold)));
    let stems = AhoCorasick::builder().match_kind(MatchKind::LeftmostFirst).build(patterns);
    let names = STEMS.map(|stem| {
        let split = |(name, rule): (&'static str, Rule)| {
            let (before, after) = name.split_once(stem)?;
            let letter = before.bytes().rfind(|it| *it != b'_');
            Some(SplitName { before: before.as_bytes(), after: after.as_bytes(), letter, rule })
        };
        NAMES.into_iter().filter_map(split).collect()
    });
    Search { stems: stems.expect("a few short patterns"), names }
});

/// A name precedes those that it ends with, because the first match counts.
pub(super) const NAMES: [(&str, Rule); 38] = [
    ("access_token", Rule::Ending),
    ("account_key", Rule::Ending),
    ("api_key", Rule::Ending),
    ("api_secret", Rule::Ending),
    ("api_token", Rule::Ending),
    ("auth_token", Rule::Ending),
    ("client_assertion", Rule::Ending),
    ("client_secret", Rule::Ending),
    ("client_token", Rule::Ending),
    ("code_verifier", Rule::Ending),
    ("db_pass", Rule::Ending),
    ("device_code", Rule::Ending),
    ("dockerconfigjson", Rule::Ending),
    ("encryption_key", Rule::Ending),
    ("id_token", Rule::Ending),
    ("master_key", Rule::Ending),
    ("passphrase", Rule::Ending),
    ("passwd", Rule::Ending),
    ("password", Rule::Ending),
    ("password_confirm", Rule::Ending),
    ("password_confirmation", Rule::Ending),
    ("private_key", Rule::Ending),
    ("pwd", Rule::Ending),
    ("refresh_token", Rule::Ending),
    ("secret_access_key", Rule::Ending),
    ("secret_key", Rule::Ending),
    ("secret_key_base", Rule::Ending),
    ("security_token", Rule::Ending),
    ("session_token", Rule::Ending),
    ("signing_key", Rule::Ending),
    ("smtp_pass", Rule::Ending),
    ("tls_key", Rule::Ending),
    ("user_pass", Rule::Ending),
    ("key", Rule::Key),
    ("pass", Rule::Form),
    ("secret", Rule::Random),
    ("secret_id", Rule::Random),
    ("token", Rule::Random),
];
/// The words before `TOKEN` in the name of a cursor.
const PAGING: [&str; 3] = ["CONTINUATION_", "NEXT_", "PAGE_"];
/// The words before `token` in the name of a cursor, of a request's ID, or of a token against forgery.
const TOKENS: [&str; 24] = [
    "authenticity_",
    "backward_",
    "client_request_",
    "continuation_",
    "continue_",
    "csrf_",
    "csrf_middleware_",
    "cursor_",
    "delta_",
    "forward_",
    "idempotency_",
    "next_",
    "page_",
    "pagination_",
    "paging_",
    "prev_",
    "previous_",
    "progress_",
    "request_verification_",
    "resume_",
    "sequence_",
    "skip_",
    "sync_",
    "xsrf_",
];
/// The words before `secret` in a reference to a Secret of Kubernetes.
const SECRETS: [&str; 3] = ["existing_", "pull_", "tls_"];
/// The escapes of `_`, `-` and `.`, which some encoders leave no punctuation without.
const SEPARATORS: [&str; 13] = [
    "%5F", "%2D", "%2E", "%255F", "%252D", "%252E", "&#95;", "&#45;", "&#46;", "&#x5F;", "&#x2D;",
    "&#x2E;", r"\_",
];
/// Each name has one of these.
const STEMS: [&str; 9] =
    ["device", "key", "pass", "pwd", "rifier", "rtion", "token", "secret", "gjson"];
/// OAuth's parameter. It would be a slow stem, because names such as `zip_code` are common.
const CODE: &str = "code";
/// The end of [`CODE`] before `=` or an escape, the end of a URL's scheme, [`CODE`] in JSON, and [`OBJECT`].
///
/// The search tests three bytes of eight groups of patterns at once, and pays for each text that mixes the bytes of a
/// group. The order of [`STEMS`] and of these decides the groups, so measure a change with `call_cost.py`.
const MARKS: [&str; 7] = ["de=", r"de\", "de&", "://", "\"code", OBJECT, "de%"];
/// Bytes of the longest of [`STEMS`] and [`MARKS`].
const STEM_MAX: usize = 6;
/// Bytes. The search is not vectorized for a shorter text, such as most headers.
const SEARCH_MIN: usize = 20;
/// Bytes that are folded at once, on the stack.
const WINDOW: usize = 1024;
