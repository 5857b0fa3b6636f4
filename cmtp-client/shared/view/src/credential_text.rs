//! The credential in a secret header.

use std::borrow::Cow;
use std::sync::LazyLock;

use data_encoding::{BASE64_NOPAD, Encoding};

/// Returns the last word of a header's value, and the secret within that word.
pub fn credential_texts(value: &[u8]) -> impl Iterator<Item = Cow<'_, [u8]>> {
    let word = memchr::memrchr(b' ', value).map_or(value, |at| &value[at + 1..]);
    let inner = match basic_credentials(value) {
        Some(pair) => {
            let at = memchr::memchr(b':', &pair).unwrap_or(pair.len());
            let password = pair.get(at + 1..).unwrap_or_default();
            // A key may replace the name, with a password such as `x`.
            Some(Cow::Owned(if password.len() > 1 { password } else { &pair[..at] }.to_vec()))
        }
        // As in `Token token="…"`.
        None => memchr::memchr(b'=', word).map(|at| {
            let inner = &word[at + 1..];
            let unquoted = inner.strip_prefix(b"\"").and_then(|it| it.strip_suffix(b"\""));
            Cow::Borrowed(unquoted.unwrap_or(inner))
        }),
    };
    [Cow::Borrowed(word)].into_iter().chain(inner)
}

/// Returns the decoded name and password of `Basic` authentication.
pub fn basic_credentials(value: impl AsRef<[u8]>) -> Option<Vec<u8>> {
    let (scheme, encoded) = value.as_ref().split_at_checked("Basic".len())?;
    if !scheme.eq_ignore_ascii_case(b"Basic") || !encoded.first()?.is_ascii_whitespace() {
        return None;
    }
    LENIENT_BASE64.decode(encoded).ok()
}

/// Like the decoders of many services, it ignores padding, unused bits and stray characters, and takes
/// both alphabets.
static LENIENT_BASE64: LazyLock<Encoding> = LazyLock::new(|| {
    let mut lenient = BASE64_NOPAD.specification();
    lenient.check_trailing_bits = false;
    lenient.translate.from.push_str("-_");
    lenient.translate.to.push_str("+/");
    let is_stray = |it: &char| !it.is_ascii_alphanumeric() && !"+/-_".contains(*it);
    lenient.ignore.extend(('\t'..='~').filter(is_stray));
    lenient.encoding().unwrap_or(BASE64_NOPAD)
});
