//! The decoding of `Basic` authentication.

use std::sync::LazyLock;

use data_encoding::{BASE64_NOPAD, Encoding};

/// Returns the decoded name and password of `Basic` authentication.
pub(crate) fn basic_credentials(value: impl AsRef<[u8]>) -> Option<Vec<u8>> {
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
