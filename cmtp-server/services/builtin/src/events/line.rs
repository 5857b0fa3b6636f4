//! Events as lines of JSON.

use bytes::Bytes;
use cmtp_codec::Layer;
use cmtp_server_store::clock::text_of;
use cmtp_spec::{FieldIndex, limits};
use data_encoding::BASE64;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

/// An event that is about to be encoded.
pub(super) struct EventLine<'a> {
    pub(super) sequence: u64,
    pub(super) time: u64,
    pub(super) origin: &'a Layer,
    pub(super) key: Option<&'a str>,
}

#[derive(Serialize)]
struct Members<'a> {
    sequence: u64,
    time: Option<String>,
    from: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<Base64<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
}

/// Bytes that are encoded straight into the line.
struct Base64<'a>(&'a [u8]);

impl Serialize for Base64<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&BASE64.encode_display(self.0))
    }
}

impl EventLine<'_> {
    /// Returns an upper bound on the encoded length.
    pub(super) fn size(&self) -> usize {
        let body = self.origin.data().map_or(0, |body| {
            as_text(body).map_or_else(|| BASE64.encode_len(body.len()), |(_, size)| size)
        });
        let fields = [self.key, self.origin.text(FieldIndex::CONTENT_TYPE)];
        body + fields.into_iter().flatten().map(escaped_len).sum::<usize>() + OTHER_MEMBERS
    }

    /// Encodes the line, including its line feed. `size` is the result of [`Self::size`].
    pub(super) fn encode(&self, size: usize) -> Bytes {
        let body = self.origin.data();
        let data = body.and_then(|body| as_text(body)).map(|(text, _)| text);
        let members = Members {
            sequence: self.sequence,
            time: text_of(self.time),
            from: self.origin.actor.to_string(),
            data,
            base64: body.filter(|_| data.is_none()).map(|body| Base64(body)),
            content_type: self.origin.text(FieldIndex::CONTENT_TYPE),
            key: self.key,
        };
        let mut line = Vec::with_capacity(size);
        // Writing strings and numbers to a vector can't fail.
        let _written = serde_json::to_writer(&mut line, &members);
        line.push(b'\n');
        line.into()
    }
}

/// Returns the line that replaces an erased event.
pub(super) fn erased(sequence: u64, time: u64) -> Bytes {
    terminated(&json!({ "sequence": sequence, "time": text_of(time), "erased": true }))
}

pub(super) fn terminated(line: &Value) -> Bytes {
    format!("{line}\n").into()
}

/// Adds the members of the object `more` to a line, without copying the line.
pub(super) fn with_members(line: &Bytes, more: &Value) -> [Bytes; 2] {
    let open = line.slice(..line.len().saturating_sub("}\n".len()));
    [open, format!("{more}\n").replacen('{', ",", 1).into()]
}

/// [EVT-5] Returns the body and its escaped length, if it is sent as a JSON string.
fn as_text(body: &[u8]) -> Option<(&str, usize)> {
    let text = str::from_utf8(body).ok()?;
    let size = escaped_len(text);
    // Control characters take six bytes each.
    (body.len() as u64 <= limits::SEGMENT_BYTES_MAX || size <= 2 * body.len())
        .then_some((text, size))
}

fn escaped_len(text: &str) -> usize {
    let width = |byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 0x08 | 0x0c => 2,
        0..0x20 => 6,
        _ => 1,
    };
    text.bytes().map(width).sum()
}

/// Maximum total size of the member names, the sequence number, the time and the DID, in bytes.
const OTHER_MEMBERS: usize = 200;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{PublicKey, Salt};
    use cmtp_spec::Step;

    use super::*;

    #[test]
    fn a_line_is_no_longer_than_its_size_and_at_most_twice_a_large_body() {
        // [EVT-5]
        let large = 70_000;
        for (byte, length, member) in [
            (b'a', large, "data"),
            (b'"', large, "data"),
            (0, 100, "data"),
            (0, large, "base64"),
            (0xff, 100, "base64"),
        ] {
            let origin = Layer::new(Step::ORIGIN, PublicKey([0xff; 32]), 0, Salt([0; 16]))
                .with_body(Salt([0; 16]), vec![byte; length]);
            let line =
                EventLine { sequence: u64::MAX, time: 1 << 55, origin: &origin, key: Some("\0") };
            let encoded = line.encode(line.size());
            assert!(encoded.len() <= line.size() && line.size() < 2 * large + 300, "{byte}");
            let encoded = with_members(&encoded, &json!({ "tries": 2 })).concat();
            let json: Value = serde_json::from_slice(&encoded).unwrap();
            assert!(json[member].is_string() && json["tries"] == 2, "{byte} {length}");
        }
    }
}
