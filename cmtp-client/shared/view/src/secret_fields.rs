//! [WHD-6] Passwords and tokens under their usual names, in JSON, a form or a query.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;
use cmtp_codec::{Body, Layer, Link, Private};
use cmtp_spec::binding;

use crate::body_text::{BodyText, HEADERS_END, LayerFormat};

/// Returns the name of the first such field near the start of a body.
pub fn secret_field_in(body: &[u8]) -> Option<&'static str> {
    values(&body[..body.len().min(NOTICED_MAX)]).next().map(|(name, _)| name)
}

/// Like [`secret_field_in`], for the query and the body of a request.
pub fn secret_field_in_request(origin: &Layer) -> Option<&'static str> {
    let query = origin.literal(binding::HTTP_QUERY).and_then(|it| secret_field_in(it.as_bytes()));
    query.or_else(|| secret_field_in(origin.data()?))
}

/// Replaces each byte of such a value with `*`.
pub fn masked(text: &str) -> Cow<'_, str> {
    // A value begins and ends at an ASCII character.
    mask(text.as_bytes()).and_then(|it| String::from_utf8(it).ok()).map_or(text.into(), Cow::Owned)
}

/// Masks such values in the fields and bodies of `links`, for display. Returns whether there were any.
pub fn mask_secrets(links: &mut [Link]) -> bool {
    let mut has_any = false;
    for link in links {
        let Link::Layer(layer) = link else { continue };
        has_any |= mask_body(layer);
        for private in &mut layer.private {
            if let Private::Disclosed { field, .. } = private
                && let Some(value) = mask(&field.value)
            {
                (field.value, has_any) = (value.into(), true);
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
    let Some(masked) = mask(decoded.as_ref().map_or(&data[..], BodyText::decoded)) else {
        return false;
    };
    *data = Bytes::from(masked);
    layer.private.retain(|it| it.field().is_none_or(|it| it.name.as_str() != "content-encoding"));
    true
}

fn mask(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut masked: Option<Vec<u8>> = None;
    for (_, value) in values(bytes) {
        masked.get_or_insert_with(|| bytes.to_vec())[value].fill(b'*');
    }
    masked
}

/// Returns the name and the place of each value that is not empty, in time that is linear in the size.
fn values(bytes: &[u8]) -> impl Iterator<Item = (&'static str, Range<usize>)> {
    let mut read = 0;
    memchr::memchr2_iter(b':', b'=', bytes).filter_map(move |at| {
        if at < read {
            return None;
        }
        let found = match bytes[at] {
            b':' => in_json(bytes, at),
            _ => in_form(bytes, at).or_else(|| in_part(bytes, at)),
        };
        found.inspect(|(_, value)| read = value.end).filter(|(_, value)| !value.is_empty())
    })
}

/// Reads `"name": "value"`, also within a JSON string.
fn in_json(bytes: &[u8], colon: usize) -> Option<(&'static str, Range<usize>)> {
    let key = bytes[..colon].trim_ascii_end().strip_suffix(b"\"")?;
    let (key, quote) = key.strip_suffix(b"\\").map_or((key, &b"\""[..]), |key| (key, b"\\\""));
    let (name, _) = name_at_end(key).filter(|(_, before)| before.ends_with(b"\""))?;
    let value = bytes[colon + 1..].trim_ascii_start().strip_prefix(quote)?;
    // Within a string, each escape is itself escaped.
    let escape = &b"\\\\"[..quote.len()];
    let mut rest = value;
    while !rest.is_empty() && !rest.starts_with(quote) {
        let escaped = rest.strip_prefix(escape);
        let skipped = escaped.map_or(1, |it| if it.starts_with(b"\\") { quote.len() } else { 1 });
        rest = escaped.unwrap_or(rest).get(skipped..).unwrap_or_default();
    }
    Some((name, bytes.len() - value.len()..bytes.len() - rest.len()))
}

/// Reads `name=value` or `user[name]=value`.
fn in_form(bytes: &[u8], equals: usize) -> Option<(&'static str, Range<usize>)> {
    let key = &bytes[..equals];
    let (name, before) = match key.strip_suffix(b"%5D") {
        Some(inner) => NAMES.iter().find_map(|name| {
            Some((
                *name,
                inner.strip_suffix(name.as_bytes())?.strip_suffix(b"%5B").map(|_| &[][..])?,
            ))
        })?,
        None => name_at_end(key.strip_suffix(b"]").unwrap_or(key))?,
    };
    before.last().is_none_or(|it| b"&?#[".contains(it)).then_some(())?;
    let is_end = |byte: &u8| b"&\"<".contains(byte) || byte.is_ascii_whitespace();
    let length = bytes[equals + 1..].iter().take_while(|it| !is_end(it)).count();
    Some((name, equals + 1..equals + 1 + length))
}

/// Reads a field of `multipart/form-data` that has no further header.
fn in_part(bytes: &[u8], equals: usize) -> Option<(&'static str, Range<usize>)> {
    let key =
        bytes[equals + 1..].strip_prefix(b"\"").filter(|_| bytes[..equals].ends_with(b"; name"))?;
    let (name, value) = NAMES.iter().find_map(|name| {
        Some((
            *name,
            key.strip_prefix(name.as_bytes())?.strip_prefix(b"\"")?.strip_prefix(HEADERS_END)?,
        ))
    })?;
    let start = bytes.len() - value.len();
    Some((name, start..start + memchr::memmem::find(value, b"\r\n--").unwrap_or(value.len())))
}

/// Returns the name that `key` ends with, in any case and with any separator, and the bytes before it.
fn name_at_end(key: &[u8]) -> Option<(&'static str, &[u8])> {
    // Nearly every call passes here, so most keys must cost no more than this.
    let end = key.last_chunk::<2>()?.map(|it| it | 0x20);
    NAMES.iter().filter(|name| name.as_bytes().ends_with(&end)).find_map(|name| {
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

const NAMES: [&str; 9] = [
    "access_token",
    "client_secret",
    "id_token",
    "new_password",
    "passwd",
    "password",
    "private_key",
    "pwd",
    "refresh_token",
];
/// The bytes of a body that the node looks at during a call.
const NOTICED_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_masked_in_every_usual_notation() {
        // [WHD-6]
        for (text, expected) in [
            (
                r#"{"user":"a","password" : "b\"é\\","n":1}"#,
                r#"{"user":"a","password" : "*******","n":1}"#,
            ),
            (r#"{"data":{"accessToken":"abc"}}"#, r#"{"data":{"accessToken":"***"}}"#),
            (
                r#"{"text":"{\"pwd\":\"a\\\"b\",\"n\":1}"}"#,
                r#"{"text":"{\"pwd\":\"******\",\"n\":1}"}"#,
            ),
            (r#"{"Password":"cu"#, r#"{"Password":"**"#),
            ("password=a%26b&user=c&client-secret=d", "password=*****&user=c&client-secret=*"),
            ("/a?access_token=x=y", "/a?access_token=***"),
            ("user[password]=a&user%5Bpassword%5D=b", "user[password]=*&user%5Bpassword%5D=*"),
            (
                "form-data; name=\"pwd\"\r\n\r\na b\r\n--B",
                "form-data; name=\"pwd\"\r\n\r\n***\r\n--B",
            ),
        ] {
            assert_eq!(masked(text), expected);
            assert!(secret_field_in(text.as_bytes()).is_some(), "{text}");
        }
        for text in [
            r#"{"password":"","has_password":"yes","pwd":null,"type":"password"}"#,
            r#"{"password":{"type":"string"}}"#,
            "grant_type=password&password=&oldpwd=a",
            "Your password: see the letter. <input name=\"password\"> let password=1",
        ] {
            assert_eq!((secret_field_in(text.as_bytes()), masked(text)), (None, text.into()));
        }
    }
}
