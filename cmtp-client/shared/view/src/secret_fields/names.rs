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

/// The place of one of [`NAMES`], with a digit that follows it.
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

/// Returns the next hint whose stem is at `from` or later, and moves `from` past that stem.
///
/// Every body passes here, so a vectorized search skips the words that have no stem.
pub(super) fn next_hint(bytes: &[u8], from: &mut usize) -> Option<Hint> {
    let search = &*SEARCH;
    loop {
        let stem = search.stems.find(Input::new(bytes).range(*from..))?;
        *from = stem.end();
        let Some(names) = search.names.get(stem.pattern().as_usize() / SPELLINGS) else {
            let start = match bytes[stem.start()] {
                b'.' => return Some(Hint::Claims(stem.start() + 1)),
                first => stem.start() + usize::from(first == b'"'),
            };
            *from = start + CODE.len();
            return Some(Hint::Name(Name { start, end: *from, rule: Rule::Code }));
        };
        if let Some(name) = names.iter().find_map(|it| it.around(bytes, stem.range())) {
            return Some(Hint::Name(name));
        }
    }
}

impl SplitName {
    /// Returns the place of this name, if it is the end of a word in `bytes` that has its stem at `stem`.
    fn around(&self, bytes: &[u8], stem: Range<usize>) -> Option<Name> {
        let before = bytes[..stem.start].iter().rev();
        let start = stem.start - matched(self.before.iter().rev(), before)?;
        let mut end = stem.end + matched(self.after.iter(), bytes[stem.end..].iter())?;
        if self.rule != Rule::Ending && bytes[..start].ends_with(b"_") {
            return None;
        }
        end += usize::from(bytes.get(end)?.is_ascii_digit());
        let next = bytes.get(end)?;
        let is_last = !next.is_ascii_alphanumeric() && !matches!(next, b'_' | b'-');
        is_last.then_some(Name { start, end, rule: self.rule })
    }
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
            (_, byte) if byte | 0x20 == *letter => {}
            _ => return None,
        }
        length += 1;
        next = text.next();
    }
    Some(length)
}

#[expect(clippy::expect_used, reason = "only billions of patterns fail")]
static SEARCH: LazyLock<Search> = LazyLock::new(|| {
    let spellings = |stem: &str| -> [String; SPELLINGS] {
        [stem.to_owned(), stem.to_uppercase(), stem[..1].to_uppercase() + &stem[1..]]
    };
    let patterns = STEMS.into_iter().flat_map(spellings).chain(MARKS.map(str::to_owned));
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
pub(super) const NAMES: [(&str, Rule); 28] = [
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
    ("key", Rule::Key),
    ("pass", Rule::Form),
    ("secret", Rule::Random),
    ("secret_id", Rule::Random),
    ("token", Rule::Random),
];
/// Each name has one of these. The vectorized search is fastest for up to 32 patterns.
const STEMS: [&str; 8] = ["device", "key", "pass", "pwd", "rifier", "rtion", "secret", "token"];
/// OAuth's parameter. It would be a slow stem, because names such as `zip_code` are common.
const CODE: &str = "code";
/// The claims of a JWT, which follow a dot and begin with `{"` in base64, and [`CODE`] in JSON or a form.
const MARKS: [&str; 4] = [".eyJ", "\"code", "code=", "code%"];
/// A stem is in lower case, in upper case or capitalized.
const SPELLINGS: usize = 3;
