//! Bodies as JSON strings, which are written in blocks.

use std::fmt;

use bytes::Bytes;
use cmtp_codec::{Layer, Link};
use data_encoding::BASE64;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

/// An object for a message or a layer, with the bodies that [`reserve_body`] has left out.
pub(super) struct WithBodies<'a> {
    pub(super) members: &'a Value,
    /// The parts of its own body.
    pub(super) body: Option<Vec<&'a Bytes>>,
    /// The layers that its member `layers` describes.
    pub(super) links: &'a [Link],
}

impl Serialize for WithBodies<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Value::Object(members) = self.members else {
            return self.members.serialize(serializer);
        };
        let mut object = serializer.serialize_map(Some(members.len()))?;
        for (name, value) in members {
            match (name.as_str(), value, &self.body) {
                (TEXT | BINARY, Value::Null, Some(parts)) => {
                    object.serialize_entry(name, &BodyString { parts, is_text: name == TEXT })?;
                }
                ("layers", Value::Array(layers), _) => {
                    let layers = layers.iter().enumerate().map(|(number, members)| {
                        let data =
                            self.links.get(number).and_then(Link::layer).and_then(Layer::data);
                        WithBodies { members, body: data.map(|data| vec![data]), links: &[] }
                    });
                    object.serialize_entry(name, &Vec::from_iter(layers))?;
                }
                _ => object.serialize_entry(name, value)?,
            }
        }
        object.end()
    }
}

/// A body as text or in Base64.
struct BodyString<'a> {
    parts: &'a [&'a Bytes],
    is_text: bool,
}

impl fmt::Display for BodyString<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_text {
            return each_text(self.parts, |text| f.write_str(text));
        }
        let rest = each_block(self.parts, |block| {
            // Base64 pads an incomplete group of three bytes.
            let groups = &block[..block.len() - block.len() % 3];
            f.write_str(&BASE64.encode(groups)).map(|()| groups.len())
        })?;
        f.write_str(&BASE64.encode(&rest))
    }
}

impl Serialize for BodyString<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Adds the member for a body, as null.
pub(super) fn reserve_body(members: &mut Map<String, Value>, parts: &[&Bytes]) {
    let is_text = each_text(parts, |_| Ok(())).is_ok();
    members.insert(if is_text { TEXT } else { BINARY }.to_owned(), Value::Null);
}

/// Passes a body to `take` as text. Fails if it is not UTF-8. A character may span two parts.
fn each_text(parts: &[&Bytes], mut take: impl FnMut(&str) -> fmt::Result) -> fmt::Result {
    let rest = each_block(parts, |block| {
        let text = match str::from_utf8(block) {
            Err(error) if error.error_len().is_none() => {
                str::from_utf8(&block[..error.valid_up_to()])
            }
            text => text,
        };
        let text = text.map_err(|_not_text| fmt::Error)?;
        take(text).map(|()| text.len())
    })?;
    if rest.is_empty() { Ok(()) } else { Err(fmt::Error) }
}

/// Passes a body to `take` in blocks, and returns the unused end. `take` returns the number of bytes that it has
/// used, and gets the others again.
fn each_block(
    parts: &[&Bytes],
    mut take: impl FnMut(&[u8]) -> Result<usize, fmt::Error>,
) -> Result<Vec<u8>, fmt::Error> {
    let mut block = Vec::new();
    for piece in parts.iter().flat_map(|part| part.chunks(BLOCK)) {
        block.extend_from_slice(piece);
        let used = take(&block)?;
        block.drain(..used);
    }
    Ok(block)
}

const TEXT: &str = "body";
const BINARY: &str = "body_base64";
/// Bytes that are converted at once.
const BLOCK: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_body_has_the_same_json_however_it_is_cut() {
        for body in ["", "a\"é€😀\n"]
            .map(str::as_bytes)
            .into_iter()
            .chain([&b"ab\xffcdef"[..], &b"a\xe2\x82"[..]])
        {
            let expected = match str::from_utf8(body) {
                Ok(text) => json!({ "body": text }),
                Err(_not_text) => json!({ "body_base64": BASE64.encode(body) }),
            };
            for size in 1..6 {
                let parts = Vec::from_iter(body.chunks(size).map(Bytes::copy_from_slice));
                let parts = Vec::from_iter(&parts);
                let mut members = Map::new();
                reserve_body(&mut members, &parts);
                let members = &Value::Object(members);
                let object = WithBodies { members, body: Some(parts), links: &[] };
                assert_eq!(json!(object), expected, "{body:?} in parts of {size}");
            }
        }
    }
}
