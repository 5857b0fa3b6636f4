//! Decodes HTML entities and text in Base64, wherever they occur in a text.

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
    let mut text = Vec::new();
    let mut rest = bytes;
    while let Some(at) = memchr(b'&', rest) {
        text.extend_from_slice(&rest[..at]);
        let (character, length) = entity(&rest[at..]).unwrap_or(('&', 1));
        text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &rest[at + length..];
    }
    // Each entity is longer than its character.
    (text.len() + rest.len() < bytes.len()).then(|| {
        text.extend_from_slice(rest);
        text
    })
}

/// Returns the character and the length of the entity at the start.
fn entity(bytes: &[u8]) -> Option<(char, usize)> {
    let end = bytes.iter().take(ENTITY_MAX).position(|it| *it == b';')?;
    let name = str::from_utf8(bytes.get(1..end)?).ok()?;
    let code = match name.strip_prefix('#') {
        Some(number) => match number.strip_prefix(['x', 'X']) {
            Some(hex) => u32::from_str_radix(hex, 16).ok(),
            None => number.parse().ok(),
        },
        None => NAMES.iter().find_map(|(first, names)| {
            names.iter().zip(*first..).find(|(known, _)| **known == name).map(|(_, code)| code)
        }),
    };
    Some((char::from_u32(code?)?, end + 1))
}

/// Returns each text in Base64 on a line of its own, or `None` if there is none.
fn base64_texts(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut texts = Vec::new();
    let mut end = 0;
    let mut is_wrapped = false;
    for run in bytes.split(|it| digit(*it).is_none()) {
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
    let start = texts.len();
    let mut bits = 0_u16;
    let mut count = 0_u32;
    for value in run.iter().filter_map(|it| digit(*it)) {
        bits = (bits << 6) | u16::from(value);
        count += 6;
        if count >= 8 {
            count -= 8;
            let byte = (bits >> count).to_le_bytes()[0];
            if byte.is_ascii_control() && !byte.is_ascii_whitespace() {
                texts.truncate(start);
                return false;
            }
            texts.push(byte);
        }
    }
    let decoded = &texts[start..];
    let rest_of_character = decoded.iter().take(3).take_while(|it| *it & 0xc0 == 0x80).count();
    let is_text = match str::from_utf8(&decoded[if is_cut { rest_of_character } else { 0 }..]) {
        Ok(_) => true,
        Err(error) => is_cut && error.error_len().is_none(),
    };
    if !is_text {
        texts.truncate(start);
    }
    is_text
}

/// Returns the value of a character in either alphabet of RFC 4648.
const fn digit(byte: u8) -> Option<u8> {
    match byte {
        b'A'..=b'Z' => Some(byte - b'A'),
        b'a'..=b'z' => Some(byte - b'a' + 26),
        b'0'..=b'9' => Some(byte - b'0' + 52),
        b'+' | b'-' => Some(62),
        b'/' | b'_' => Some(63),
        _ => None,
    }
}

/// Characters, which encode six bytes. Many shorter words are text in Base64 by chance.
const LENGTH_MIN: usize = 8;
/// The lengths at which Ruby, PEM and MIME wrap Base64.
const LINE_LENGTHS: [usize; 3] = [60, 64, 76];
/// Characters. Few paths have more.
const LONG: usize = 1024;
/// The length of `&#x0010FFFF;`.
const ENTITY_MAX: usize = 12;
/// The entities of ASCII, of the Latin and Greek letters and of common punctuation, each list with its first code.
#[rustfmt::skip]
const NAMES: [(u32, &[&str]); 17] = [
    (0x21, &["excl", "quot", "num", "dollar", "percnt", "amp", "apos", "lpar", "rpar", "ast", "plus", "comma"]),
    (0x2e, &["period", "sol"]),
    (0x3a, &["colon", "semi", "lt", "equals", "gt", "quest", "commat"]),
    (0x5f, &["lowbar"]),
    (0xa0, &[
        "nbsp", "iexcl", "cent", "pound", "curren", "yen", "brvbar", "sect", "uml", "copy", "ordf", "laquo", "not",
        "shy", "reg", "macr", "deg", "plusmn", "sup2", "sup3", "acute", "micro", "para", "middot", "cedil", "sup1",
        "ordm", "raquo", "frac14", "frac12", "frac34", "iquest", "Agrave", "Aacute", "Acirc", "Atilde", "Auml",
        "Aring", "AElig", "Ccedil", "Egrave", "Eacute", "Ecirc", "Euml", "Igrave", "Iacute", "Icirc", "Iuml", "ETH",
        "Ntilde", "Ograve", "Oacute", "Ocirc", "Otilde", "Ouml", "times", "Oslash", "Ugrave", "Uacute", "Ucirc",
        "Uuml", "Yacute", "THORN", "szlig", "agrave", "aacute", "acirc", "atilde", "auml", "aring", "aelig", "ccedil",
        "egrave", "eacute", "ecirc", "euml", "igrave", "iacute", "icirc", "iuml", "eth", "ntilde", "ograve", "oacute",
        "ocirc", "otilde", "ouml", "divide", "oslash", "ugrave", "uacute", "ucirc", "uuml", "yacute", "thorn", "yuml",
    ]),
    (0x152, &["OElig", "oelig"]),
    (0x160, &["Scaron", "scaron"]),
    (0x178, &["Yuml"]),
    (0x391, &[
        "Alpha", "Beta", "Gamma", "Delta", "Epsilon", "Zeta", "Eta", "Theta", "Iota", "Kappa", "Lambda", "Mu", "Nu",
        "Xi", "Omicron", "Pi", "Rho",
    ]),
    (0x3a3, &["Sigma", "Tau", "Upsilon", "Phi", "Chi", "Psi", "Omega"]),
    (0x3b1, &[
        "alpha", "beta", "gamma", "delta", "epsilon", "zeta", "eta", "theta", "iota", "kappa", "lambda", "mu", "nu",
        "xi", "omicron", "pi", "rho", "sigmaf", "sigma", "tau", "upsilon", "phi", "chi", "psi", "omega",
    ]),
    (0x2013, &["ndash", "mdash"]),
    (0x2018, &["lsquo", "rsquo", "sbquo"]),
    (0x201c, &["ldquo", "rdquo", "bdquo"]),
    (0x2026, &["hellip"]),
    (0x20ac, &["euro"]),
    (0x2122, &["trade"]),
];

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
