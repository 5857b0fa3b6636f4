//! [WHD-6] The usual names of secrets, and the search for them.

use std::ops::Range;
use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, Input, MatchKind};

/// The place of a word that may belong to a secret.
pub(super) enum Hint {
    /// A word that ends with one of [`NAMES`].
    Name(Name),
    /// The start of a JWT's claims.
    Claims(usize),
}

/// The place of one of [`NAMES`], with a digit that follows it, or of the colon after a URL's scheme.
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
    /// If its value is long and has no spaces.
    Random,
    /// In OAuth's redirect and in its request for a token (RFC 6749 section 4.1).
    Code,
    /// In a query, where some APIs take their key, if its value is long.
    Key,
    /// In a form or a query.
    Form,
    /// If the URL has a user and a password.
    Url,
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
    rule: Rule,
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
    type Item = Hint;

    fn next(&mut self) -> Option<Hint> {
        let search = &*SEARCH;
        let bytes = self.bytes;
        loop {
            let (number, stem) = self.next_stem(&search.stems)?;
            if let Some(names) = search.names.get(number) {
                match names.iter().find_map(|it| it.around(bytes, stem.clone())) {
                    Some(name) => return Some(Hint::Name(name)),
                    None => continue,
                }
            }
            let (start, rule) = match bytes[stem.start] {
                b'.' if bytes[stem.clone()] == *CLAIMS.as_bytes() => {
                    return Some(Hint::Claims(stem.start + 1));
                }
                b'"' => (stem.start + 1, Rule::Code),
                b'd' | b'D' => match bytes[..stem.start] {
                    [.., b'c' | b'C', b'o' | b'O'] => (stem.start - 2, Rule::Code),
                    _ => continue,
                },
                b':' => (stem.start, Rule::Url),
                _ => continue,
            };
            let end = if rule == Rule::Code { start + CODE.len() } else { start + 1 };
            return Some(Hint::Name(Name { start, end, rule }));
        }
    }
}

impl SplitName {
    /// Returns the place of this name, if it is the end of a word in `bytes` that has its stem at `stem`.
    fn around(&self, bytes: &[u8], stem: Range<usize>) -> Option<Name> {
        let before = bytes[..stem.start].iter().rev();
        let start = stem.start - matched(self.before.iter().rev(), before)?;
        let mut end = stem.end + matched(self.after.iter(), bytes[stem.end..].iter())?;
        // Names such as `sort_key` are common, and this is the cheapest place to pass them over.
        let mut rule = self.rule;
        if rule != Rule::Ending && bytes[..start].ends_with(b"_") {
            if rule == Rule::Key || !is_variable(&bytes[..start], &bytes[start..end]) {
                return None;
            }
            rule = Rule::Ending;
        }
        end += usize::from(bytes.get(end)?.is_ascii_digit());
        let next = bytes.get(end)?;
        let is_last = !next.is_ascii_alphanumeric() && !matches!(next, b'_' | b'-');
        is_last.then_some(Name { start, end, rule })
    }
}

/// Returns whether `name` ends the name of an environment variable, such as `JWT_SECRET`, that is not for paging.
fn is_variable(before: &[u8], name: &[u8]) -> bool {
    !name.iter().any(u8::is_ascii_lowercase)
        && !PAGING.iter().any(|it| before.ends_with(it.as_bytes()))
}

/// Returns how many bytes of `text` spell `letters`, in any case and with any separator.
fn matched<'a>(
    letters: impl Iterator<Item = &'a u8>,
    mut text: impl Iterator<Item = &'a u8>,
) -> Option<usize> {
    let mut length = 0;
    let mut next = text.next();
    for letter in letters {
        match (letter, next?) {
            (b'_', b'_' | b'-') => {}
            (b'_', _) => continue,
            (_, byte) if fold(*byte) == *letter => {}
            _ => return None,
        }
        length += 1;
        next = text.next();
    }
    Some(length)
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
            Some(SplitName { before: before.as_bytes(), after: after.as_bytes(), rule })
        };
        NAMES.into_iter().filter_map(split).collect()
    });
    Search { stems: stems.expect("a few short patterns"), names }
});

/// A name precedes those that it ends with, because the first match counts.
pub(super) const NAMES: [(&str, Rule); 30] = [
    ("access_token", Rule::Ending),
    ("api_key", Rule::Ending),
    ("api_secret", Rule::Ending),
    ("api_token", Rule::Ending),
    ("auth_token", Rule::Ending),
    ("client_assertion", Rule::Ending),
    ("client_secret", Rule::Ending),
    ("client_token", Rule::Ending),
    ("code_verifier", Rule::Ending),
    ("device_code", Rule::Ending),
    ("dockerconfigjson", Rule::Ending),
    ("id_token", Rule::Ending),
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
    ("security_token", Rule::Ending),
    ("session_token", Rule::Ending),
    ("tls.key", Rule::Ending),
    ("key", Rule::Key),
    ("pass", Rule::Form),
    ("secret", Rule::Random),
    ("secret_id", Rule::Random),
    ("token", Rule::Random),
];
/// The words before `TOKEN` in the name of a cursor.
const PAGING: [&str; 3] = ["CONTINUATION_", "NEXT_", "PAGE_"];
/// Each name has one of these.
const STEMS: [&str; 9] =
    ["device", "key", "pass", "pwd", "rifier", "rtion", "token", "secret", "gjson"];
/// OAuth's parameter. It would be a slow stem, because names such as `zip_code` are common.
const CODE: &str = "code";
/// The claims of a JWT follow a dot, and begin with `{"` in base64.
const CLAIMS: &str = ".eyJ";
/// The end of [`CODE`] before `=` or an escape, the end of a URL's scheme, [`CODE`] in JSON, and [`CLAIMS`].
///
/// The search tests three bytes of eight groups of patterns at once, and pays for each text that mixes the bytes of a
/// group. The order of [`STEMS`] and of these decides the groups, so measure a change with `call_cost.py`.
const MARKS: [&str; 7] = ["de=", r"de\", "de&", "://", "\"code", CLAIMS, "de%"];
/// Bytes of the longest of [`STEMS`] and [`MARKS`].
const STEM_MAX: usize = 6;
/// Bytes. The search is not vectorized for a shorter text, such as most headers.
const SEARCH_MIN: usize = 20;
/// Bytes that are folded at once, on the stack.
const WINDOW: usize = 1024;
