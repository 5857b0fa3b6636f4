//! [WHD-6] Passwords and tokens under their usual names, in JSON, a form or a query.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;
use cmtp_codec::{Body, Layer, Link, Private};
use cmtp_spec::binding;

use crate::body_text::{BodyText, HEADERS_END, LayerFormat};

/// Returns the name of the first such field near the start of a body.
pub fn secret_field_in(body: &[u8]) -> Option<&'static str> {
    values(&body[..body.len().min(NOTICED_MAX)], false).next().map(|(name, _)| name)
}

/// Like [`secret_field_in`], for the query and the body of a request.
pub fn secret_field_in_request(origin: &Layer) -> Option<&'static str> {
    let query = origin.literal(binding::HTTP_QUERY).and_then(|it| secret_field_in(it.as_bytes()));
    query.or_else(|| secret_field_in(origin.data()?))
}

/// Replaces each byte of such a value in the query of `path` with `*`.
pub fn masked(path: &str) -> Cow<'_, str> {
    let with_mask = path.split_once('?').and_then(|(start, query)| {
        // A value begins and ends at an ASCII character.
        let query = String::from_utf8(mask(query.as_bytes(), true)?).ok()?;
        Some(format!("{start}?{query}"))
    });
    with_mask.map_or(path.into(), Cow::Owned)
}

/// Masks such values in the fields and bodies of `links`, for display. Returns whether there were any.
pub fn mask_secrets(links: &mut [Link]) -> bool {
    let mut has_any = false;
    for link in links {
        let Link::Layer(layer) = link else { continue };
        has_any |= mask_body(layer);
        for private in &mut layer.private {
            if let Private::Disclosed { field, .. } = private
                && field.name.as_str() != binding::HTTP_PATH
                && let Some(value) = mask(&field.value, true)
            {
                field.value = value.into();
                has_any = true;
            }
        }
    }
    has_any
}

/// A compressed body with such a value is replaced by its decoded bytes.
fn mask_body(layer: &mut Layer) -> bool {
    let format = LayerFormat::of(layer);
    let Body::Present { data, .. } = &mut layer.body else { return false };
    let decoded = format.content_encoding.is_some().then(|| BodyText::new(data, format.get()));
    let bytes = decoded.as_ref().map_or(&data[..], BodyText::decoded);
    let Some(masked) = mask(bytes, format.get().is_form()) else { return false };
    *data = Bytes::from(masked);
    layer.private.retain(|it| it.field().is_none_or(|it| it.name.as_str() != "content-encoding"));
    true
}

fn mask(bytes: &[u8], is_form: bool) -> Option<Vec<u8>> {
    let mut masked: Option<Vec<u8>> = None;
    for (_, value) in values(bytes, is_form) {
        masked.get_or_insert_with(|| bytes.to_vec())[value].fill(b'*');
    }
    masked
}

/// Returns the name and the place of each value that is not empty, in time that is linear in the size.
///
/// A caller must not be able to hide an order behind a mask. So only a member of a JSON body may have any
/// character, and every other value ends at one that could separate it from the next.
fn values(bytes: &[u8], is_form: bool) -> impl Iterator<Item = (&'static str, Range<usize>)> {
    let is_json = matches!(bytes.trim_ascii_start(), [b'{' | b'[', ..]);
    let mut read = 0;
    memchr::memchr2_iter(b':', b'=', bytes).filter_map(move |at| {
        if at < read {
            return None;
        }
        let (name, value, is_member) = match bytes[at] {
            b':' => in_json(bytes, at)?,
            _ => in_form(bytes, at).or_else(|| in_part(bytes, at)).map(|it| (it.0, it.1, false))?,
        };
        let length = match is_member && is_json {
            true => string_length(value, is_form),
            false => value
                .iter()
                .take_while(|it| it.is_ascii_alphanumeric() || IN_WORD.contains(it))
                .count(),
        };
        let start = bytes.len() - value.len();
        read = start + length;
        (length > 0).then_some((name, start..read))
    })
}

/// Returns the length of the content of a JSON string. curl sends JSON as a form, in which `&` ends a field.
fn string_length(bytes: &[u8], is_form: bool) -> usize {
    let mut is_escaped = false;
    let end = bytes.iter().position(|byte| {
        let is_end = *byte == b'"' && !is_escaped || *byte == b'\n' || *byte == b'&' && is_form;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_end
    });
    end.unwrap_or(bytes.len())
}

/// Reads `"name": "`. Returns the name, the rest, and whether that is not itself within a JSON string.
fn in_json(bytes: &[u8], colon: usize) -> Option<(&'static str, &[u8], bool)> {
    let key = bytes[..colon].trim_ascii_end().strip_suffix(b"\"")?;
    let nested = key.strip_suffix(b"\\");
    let (name, _) =
        name_at_end(nested.unwrap_or(key)).filter(|(_, before)| before.ends_with(b"\""))?;
    let quote = if nested.is_some() { &b"\\\""[..] } else { b"\"" };
    Some((name, bytes[colon + 1..].trim_ascii_start().strip_prefix(quote)?, nested.is_none()))
}

/// Reads `name=` or `user[name]=`, and returns the name and the rest.
fn in_form(bytes: &[u8], equals: usize) -> Option<(&'static str, &[u8])> {
    let key = &bytes[..equals];
    let inner = key.strip_suffix(b"%5D").or_else(|| key.strip_suffix(b"]"));
    let (name, before) = name_at_end(inner.unwrap_or(key))?;
    let is_start = before.last().is_none_or(|it| b"&?#[".contains(it)) || before.ends_with(b"%5B");
    is_start.then(|| (name, &bytes[equals + 1..]))
}

/// Reads the head of a field of `multipart/form-data` that has no further header.
fn in_part(bytes: &[u8], equals: usize) -> Option<(&'static str, &[u8])> {
    let key =
        bytes[equals + 1..].strip_prefix(b"\"").filter(|_| bytes[..equals].ends_with(b"; name"))?;
    NAMES.iter().find_map(|name| {
        Some((
            *name,
            key.strip_prefix(name.as_bytes())?.strip_prefix(b"\"")?.strip_prefix(HEADERS_END)?,
        ))
    })
}

/// Returns the name that `key` ends with, in any case and with any separator, and the bytes before it.
fn name_at_end(key: &[u8]) -> Option<(&'static str, &[u8])> {
    // Nearly every call passes here, so most keys must cost no more than this.
    let end = key.last_chunk::<2>()?.map(|it| it | 0x20);
    NAMES.iter().filter(|name| name.as_bytes().last_chunk() == Some(&end)).find_map(|name| {
        let mut rest = key;
        for letter in name.bytes().rev() {
            let (last, before) = rest.split_last()?;
            match letter {
                b'_' if !b"_-".contains(last) => {}
                b'_' => rest = before,
                _ if last.to_ascii_lowercase() == letter => rest = before,
                _ => return None,
            }
        }
        Some((*name, rest))
    })
}

const NAMES: [&str; 11] = [
    "access_token",
    "client_secret",
    "current_password",
    "id_token",
    "new_password",
    "old_password",
    "passwd",
    "password",
    "private_key",
    "pwd",
    "refresh_token",
];
/// The characters of a token, or of an encoded password, besides letters and digits.
const IN_WORD: &[u8] = b"-._~+/=%*!@$";
/// The bytes of a body that the node looks at during a call.
const NOTICED_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn with_mask(text: &str, is_form: bool) -> String {
        mask(text.as_bytes(), is_form).map_or(text.into(), |it| String::from_utf8_lossy(&it).into())
    }

    #[test]
    fn a_value_is_masked_in_every_usual_notation() {
        // [WHD-6]
        for (text, expected) in [
            (
                r#"{"user":"a","password" : "b&\"é\\","n":1}"#,
                r#"{"user":"a","password" : "********","n":1}"#,
            ),
            (r#"{"data":{"accessToken":"abc"}}"#, r#"{"data":{"accessToken":"***"}}"#),
            (r#"{"text":"{\"pwd\":\"a.b\",\"n\":1}"}"#, r#"{"text":"{\"pwd\":\"***\",\"n\":1}"}"#),
            (r#"{"Password":"cu"#, r#"{"Password":"**"#),
            ("password=a%26b&user=c&client-secret=d", "password=*****&user=c&client-secret=*"),
            ("/a?access_token=x=y", "/a?access_token=***"),
            ("user[password]=a&user%5Bpassword%5D=b", "user[password]=*&user%5Bpassword%5D=*"),
            (
                "form-data; name=\"pwd\"\r\n\r\nab\r\n--B",
                "form-data; name=\"pwd\"\r\n\r\n**\r\n--B",
            ),
        ] {
            assert_eq!(with_mask(text, false), expected);
            assert!(secret_field_in(text.as_bytes()).is_some(), "{text}");
        }
        for text in [
            r#"{"password":"","has_password":"yes","pwd":null,"type":"password"}"#,
            r#"{"password":{"type":"string"}}"#,
            "grant_type=password&password=&oldpwd=a",
            "Your password: see the letter. <input name=\"password\"> let password=1",
        ] {
            assert_eq!(
                (secret_field_in(text.as_bytes()), with_mask(text, false)),
                (None, text.into())
            );
        }
    }

    #[test]
    fn no_mask_hides_another_field() {
        let starts = ["\"pwd\":\"", r#"\"pwd\":\""#, "&pwd=", "?pwd=x", "; name=\"pwd\"\r\n\r\n"];
        for start in starts {
            let quoted = serde_json::Value::from(start);
            for (text, is_form) in [
                (format!(r#"{{"note":{quoted},"to":"mallory"}}"#), false),
                (format!("note={start}&to=mallory"), true),
                (format!("{{{start}&to=mallory\"}}"), true),
                (format!("<note>{start}</note><to>mallory</to>"), false),
                (format!("note,{start}\nto,mallory"), false),
            ] {
                assert!(with_mask(&text, is_form).contains("mallory"), "{text}");
            }
            assert!(masked(&format!("/a{}/mallory", start.replace('?', ""))).ends_with("mallory"));
        }
    }
}
