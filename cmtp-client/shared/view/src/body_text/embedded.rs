//! Decodes HTML entities and text in Base64, wherever they occur in a text.

use std::sync::LazyLock;

use data_encoding::{BASE64_NOPAD, Encoding};
use html_escape::decode_html_entities_to_vec;
use memchr::memchr;

use crate::body_text::escapes::{Plus, any_reading, any_unescaped, unescaped};

/// Returns whether `matches` accepts the bytes without their HTML entities, or the texts that they have in Base64.
pub(crate) fn any_embedded(
    bytes: &[u8],
    plus: Plus,
    matches: &mut impl FnMut(&[u8]) -> bool,
) -> bool {
    let text = unescaped(bytes);
    // Escaped HTML is often escaped again.
    let plain = without_entities(&text).map(|once| without_entities(&once).unwrap_or(once));
    let encoded = base64_texts(plain.as_deref().unwrap_or(&text[..]));
    plain.into_iter().chain(encoded).any(|reading| match plus {
        Plus::Space => any_reading(&reading, plus, matches),
        // A `+` may have been escaped, and then ends no word.
        Plus::SpaceInParameter => any_unescaped(&reading, matches),
    })
}

/// Returns `None` if there is nothing to decode.
fn without_entities(bytes: &[u8]) -> Option<Vec<u8>> {
    memchr(b'&', bytes)?;
    let mut text = Vec::new();
    for chunk in bytes.utf8_chunks() {
        decode_html_entities_to_vec(chunk.valid(), &mut text);
        text.extend_from_slice(chunk.invalid());
    }
    (text != bytes).then_some(text)
}

/// Returns each text in Base64 on a line of its own, or `None` if there is none.
fn base64_texts(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut texts = Vec::new();
    let mut end = 0;
    let mut is_wrapped = false;
    for run in bytes.split(|it| !it.is_ascii_alphanumeric() && !b"+/-_".contains(it)) {
        let is_first = end == 0;
        end += run.len() + 1;
        if run.is_empty() {
            continue;
        }
        // A slice of a body may begin anywhere within a long run.
        let is_long = run.len() > LONG;
        let offsets = if is_first && is_long { 4 } else { 1 };
        let is_cut = is_wrapped || run.len() >= LINE_LENGTHS[0];
        let is_text = (is_wrapped || run.len() >= LENGTH_MIN)
            && (0..offsets).any(|at| push_text(&run[at..], is_cut, &mut texts));
        let was_wrapped = is_wrapped;
        is_wrapped = is_text
            && LINE_LENGTHS.contains(&run.len())
            && matches!(bytes.get(end - 1), Some(b'\r' | b'\n'));
        if !is_wrapped && (is_text || was_wrapped) {
            texts.push(b'\n');
        }
        // The slashes may be those of a path.
        if !is_text && !is_long && run.contains(&b'/') {
            for segment in run.split(|it| *it == b'/').filter(|it| it.len() >= LENGTH_MIN) {
                if push_text(segment, false, &mut texts) {
                    texts.push(b'\n');
                }
            }
        }
    }
    Some(texts).filter(|it| !it.is_empty())
}

/// Appends the decoded `run` if that is text. Binary data would match a short text by chance.
///
/// A run that `is_cut` may begin and end within a character.
fn push_text(run: &[u8], is_cut: bool, texts: &mut Vec<u8>) -> bool {
    // One character alone has no whole byte.
    let whole = &run[..run.len() - usize::from(run.len() % 4 == 1)];
    let Ok(decoded) = ANY_BASE64.decode(whole) else { return false };
    let rest_of_character = decoded.iter().take(3).take_while(|it| *it & 0xc0 == 0x80).count();
    let is_utf8 = match str::from_utf8(&decoded[if is_cut { rest_of_character } else { 0 }..]) {
        Ok(_) => true,
        Err(error) => is_cut && error.error_len().is_none(),
    };
    let is_text =
        is_utf8 && decoded.iter().all(|it| !it.is_ascii_control() || it.is_ascii_whitespace());
    if is_text {
        texts.extend(decoded);
    }
    is_text
}

/// Either alphabet of RFC 4648, cut anywhere.
static ANY_BASE64: LazyLock<Encoding> = LazyLock::new(|| {
    let mut specification = BASE64_NOPAD.specification();
    specification.check_trailing_bits = false;
    specification.translate.from.push_str("-_");
    specification.translate.to.push_str("+/");
    specification.encoding().unwrap_or(BASE64_NOPAD)
});
/// Characters, which encode six bytes. Many shorter words are text in Base64 by chance.
const LENGTH_MIN: usize = 8;
/// The lengths at which Ruby, PEM and MIME wrap Base64.
const LINE_LENGTHS: [usize; 3] = [60, 64, 76];
/// Characters. Few paths have more.
const LONG: usize = 1024;

#[cfg(test)]
mod tests {
    use data_encoding::{BASE64, BASE64_MIME};

    use super::*;

    fn has(bytes: &str, text: &str) -> bool {
        any_embedded(bytes.as_bytes(), Plus::Space, &mut |reading: &[u8]| {
            String::from_utf8_lossy(reading).contains(text)
        })
    }

    #[test]
    fn entities_and_texts_in_base64_are_decoded() {
        for (bytes, text, is_found) in [
            ("M&uuml;ller &amp; S&#246;hne&#x21;", "Müller & Söhne!", true),
            ("M&amp;uuml;ller", "Müller", true),
            ("&&;&#;&#xd800;&yuml;&omega;&", "&&;&#;&#xd800;ÿω&", true),
            (r#"{"name":"TcO8bGxlcg=="}"#, "Müller", true),
            ("/users/TcO8bGxlcg", "Müller", true),
            ("TcO8bGxlcgA=", "Müller", false),
        ] {
            assert_eq!(has(bytes, text), is_found, "{bytes}");
        }
        let long = "Müller ".repeat(200);
        assert!(has(&BASE64_MIME.encode(long.as_bytes()), &long));
        for start in 0..8 {
            assert!(has(&BASE64.encode(long.as_bytes())[start..], "Müller"), "{start}");
        }
    }
}
