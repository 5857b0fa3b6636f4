//! Decodes the layers of a text: HTML entities, inline markup and Base64, wherever they occur.
//!
//! Each layer is read a fixed number of times, and their number and size are limited. So the time is linear in the
//! text.

use std::borrow::Cow;

use htmlize::{Context, unescape_bytes_in};
use memchr::{memchr, memchr3};

use crate::body_text::BodyText;
use crate::body_text::base64::{Base64Texts, has_base64_file};
use crate::body_text::escapes::{Plus, any_reading, any_unescaped, unescaped};

/// Returns whether `matches` accepts a layer within the bytes. Sets `is_partial` if one was not fully decoded.
pub(crate) fn any_embedded(
    bytes: &[u8],
    plus: Plus,
    is_partial: &mut bool,
    matches: &mut impl FnMut(&[u8]) -> bool,
) -> bool {
    let read = |reading: &[u8], mut matches: &mut dyn FnMut(&[u8]) -> bool| match plus {
        Plus::Space => any_reading(reading, plus, &mut matches),
        // A `+` may have been escaped, and then ends no word.
        Plus::SpaceInParameter => any_unescaped(reading, &mut matches),
    };
    let length_max = bytes.len().saturating_mul(GROWTH_MAX).min(BodyText::MAX);
    let mut layer = Cow::Borrowed(bytes);
    for depth in 0..=DEPTH_MAX {
        let mut is_found = false;
        let mut visit = |step: &[u8]| is_found = is_found || read(step, &mut *matches);
        let text = without_escapes(&layer, is_partial, &mut visit);
        // In the text of a page, a browser also decodes the `&uuml` of `M&uumlller`.
        let page = without_entities(&text, Context::General).inspect(|it| visit(it));
        let page = page.as_deref().map(|it| decoded(it, Context::General, is_partial, &mut visit));
        let mut is_shown = |html: &[u8]| without_markup(html).is_some_and(|it| matches(&it));
        if is_found || is_shown(&text) || page.as_deref().is_some_and(is_shown) {
            return true;
        }
        let inner = Base64Texts::of(&text, length_max);
        *is_partial |= inner.is_partial || depth > 0 && has_base64_file(&text);
        if inner.bytes.is_empty() {
            return false;
        }
        if depth < DEPTH_MAX && read(&inner.bytes, &mut *matches) {
            return true;
        }
        layer = Cow::Owned(inner.bytes);
    }
    *is_partial = true;
    false
}

/// Returns whether a layer within the bytes can't be fully decoded.
pub(crate) fn has_unread_layer(bytes: &[u8]) -> bool {
    let mut is_partial = false;
    any_embedded(bytes, Plus::SpaceInParameter, &mut is_partial, &mut |_: &[u8]| false);
    is_partial
}

/// Returns the bytes without escapes and HTML entities, in any order. Sets `is_partial` if some are left.
///
/// It reads entities as in an attribute, so the `&reg` of `&region=eu` stays. `visit` gets the result of each step
/// beyond [`unescaped`].
pub(crate) fn without_escapes<'a>(
    bytes: &'a [u8],
    is_partial: &mut bool,
    visit: impl FnMut(&[u8]),
) -> Cow<'a, [u8]> {
    decoded(bytes, Context::Attribute, is_partial, visit)
}

fn decoded<'a>(
    bytes: &'a [u8],
    context: Context,
    is_partial: &mut bool,
    mut visit: impl FnMut(&[u8]),
) -> Cow<'a, [u8]> {
    let mut text = unescaped(bytes);
    for step in 0..=STEPS_MAX {
        let next = match without_entities(&text, context) {
            Some(next) => next,
            None => match unescaped(&text) {
                Cow::Owned(next) => next,
                Cow::Borrowed(_) => break,
            },
        };
        if step == STEPS_MAX {
            *is_partial = true;
            break;
        }
        visit(&next);
        text = Cow::Owned(next);
    }
    text
}

/// Returns the bytes without the HTML tags, comments and [`INVISIBLE`] characters that may be within a word, or `None`
/// if there are none.
pub(crate) fn without_markup(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    let mut copied = 0;
    let mut from = 0;
    while let Some(start) = memchr3(b'<', 0xc2, 0xe2, &bytes[from..]).map(|at| from + at) {
        from = start + 1;
        if let Some(it) = INVISIBLE.iter().find(|it| bytes[start..].starts_with(it.as_bytes())) {
            from = start + it.len();
        } else if bytes[start] == b'<' && is_inline(&bytes[from..]) {
            let Some(length) = memchr(b'>', &bytes[from..]) else { break };
            from += length + 1;
        } else {
            continue;
        }
        text.extend_from_slice(&bytes[copied..start]);
        copied = from;
    }
    (copied > 0).then(|| [&text[..], &bytes[copied..]].concat())
}

/// Returns whether the bytes after a `<` begin a comment or one of [`INLINE_TAGS`].
fn is_inline(tag: &[u8]) -> bool {
    let tag = tag.strip_prefix(b"/").unwrap_or(tag);
    let (name, rest) = tag.split_at(tag.iter().take_while(|it| it.is_ascii_alphabetic()).count());
    let is_whole = rest.first().is_some_and(|it| b"/>".contains(it) || it.is_ascii_whitespace());
    tag.starts_with(b"!--")
        || is_whole && INLINE_TAGS.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()))
}

/// Returns `None` if there is nothing to decode.
fn without_entities(bytes: &[u8], context: Context) -> Option<Vec<u8>> {
    match unescape_bytes_in(bytes, context) {
        Cow::Owned(text) => Some(text),
        Cow::Borrowed(_) => None,
    }
}

/// Levels of Base64.
const DEPTH_MAX: usize = 4;
/// The size of a layer, as a multiple of the outermost. Text shrinks about tenfold under gzip.
const GROWTH_MAX: usize = 64;
/// Each removes one level of entities, or up to three of the other escapes.
const STEPS_MAX: usize = 6;
/// The soft hyphen, and the spaces and joiners without a width.
const INVISIBLE: [&str; 5] = ["\u{ad}", "\u{200b}", "\u{200c}", "\u{200d}", "\u{2060}"];
/// The elements that a browser shows without a space or a break.
const INLINE_TAGS: [&str; 27] = [
    "a", "abbr", "b", "bdi", "bdo", "big", "cite", "code", "del", "dfn", "em", "font", "i", "ins",
    "kbd", "mark", "s", "samp", "small", "span", "strong", "sub", "sup", "tt", "u", "var", "wbr",
];

#[cfg(test)]
mod tests {
    use data_encoding::{BASE64, BASE64_MIME};

    use super::*;

    fn has(bytes: &str, text: &str) -> bool {
        any_embedded(bytes.as_bytes(), Plus::Space, &mut false, &mut |reading: &[u8]| {
            String::from_utf8_lossy(reading).contains(text)
        })
    }

    #[test]
    fn entities_and_texts_in_base64_are_decoded() {
        for (bytes, text, is_found) in [
            ("M&uuml;ller &amp; S&#246;hne&#x21;", "Müller & Söhne!", true),
            ("M&amp;uuml;ller", "Müller", true),
            ("&&;&#;&#xd800;&yuml;&omega;&", "&&;&#;\u{fffd}ÿω&", true),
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
