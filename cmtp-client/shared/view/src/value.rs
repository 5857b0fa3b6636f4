//! Formatting of values as text and JSON.

pub use cmtp_codec::display::{PrintableJson, count, printable};
use cmtp_codec::{Digest, Field, KeyList, PublicKey, Receipt};
use cmtp_spec::{BusAuth, ConnectionKind, FieldIndex, FieldKind, JournalMode, binding};
use data_encoding::{BASE64, HEXLOWER};
use jiff::Timestamp;
use serde_json::{Value, json};
use uuid::Uuid;

/// Formats a field's value on one line, with control characters escaped.
pub(crate) fn text(field: &Field) -> String {
    printable(&plain(field))
}

/// Like [`text`], but not escaped.
pub(crate) fn plain(field: &Field) -> String {
    summary(field).unwrap_or_else(|| match json(field) {
        Value::String(text) => text,
        Value::Bool(_) => "yes".to_owned(),
        other => other.to_string(),
    })
}

/// Describes the receipt or the key list in a check layer.
fn summary(field: &Field) -> Option<String> {
    let value = field.value.clone();
    match (field.name.index(), field.name.as_str()) {
        (Some(FieldIndex::PEER_RECEIPT), _) => {
            Receipt::from_bytes(value).ok().map(|it| receipt(&it))
        }
        (None, binding::PEER_KEYS) => KeyList::from_bytes(value).ok().map(|it| key_list(&it)),
        _ => None,
    }
}

/// Describes an R0 on one line.
pub(crate) fn receipt(receipt: &Receipt) -> String {
    let statement = &receipt.statement;
    let place = match receipt.index() {
        Some(index) => format!("entry {index}"),
        None => "no entry named".to_owned(),
    };
    format!(
        "{} {}, mode {}, {place} of log {}, {}",
        receipt.entry_type,
        receipt.opcode,
        statement.mode,
        statement.log_origin,
        time(statement.time)
    )
}

/// Describes a key list on one line.
pub(crate) fn key_list(keys: &KeyList) -> String {
    format!("list {} of {}, {} keys", keys.number, keys.root, keys.keys.len())
}

/// Returns the kind of a field with a literal name. Text stays text, because a caller or a service
/// may use the same name.
fn literal_kind(field: &Field) -> FieldKind {
    match field.name.as_str() {
        _ if field.value.iter().all(|byte| (b' '..=b'~').contains(byte)) => FieldKind::Bytes,
        binding::PEER_KEY => FieldKind::Key,
        binding::PEER_POLICY_DIGEST => FieldKind::Digest,
        _ => FieldKind::Bytes,
    }
}

/// Converts a field's value to JSON: digests in hexadecimal, keys as DIDs, times in RFC 3339.
pub fn json(field: &Field) -> Value {
    let value = field.value.as_ref();
    let own = field.name.index().and_then(FieldIndex::field);
    let kind = own.map_or_else(|| literal_kind(field), |own| own.kind);
    let shown = match kind {
        FieldKind::Bytes | FieldKind::Text | FieldKind::Json => None,
        FieldKind::Flag => Some(json!(true)),
        FieldKind::Number => value.try_into().ok().map(|number| json!(u64::from_be_bytes(number))),
        FieldKind::Time => value.try_into().ok().map(|at| json!(time(u64::from_be_bytes(at)))),
        FieldKind::Id => value.try_into().ok().map(|id| json!(message_id(id))),
        FieldKind::Key => value.try_into().ok().map(|key| json!(PublicKey(key).to_string())),
        FieldKind::Digest => value.try_into().ok().map(|hash| json!(Digest(hash).to_string())),
        FieldKind::Mode => octet(value).map(|mode| json!(JournalMode(mode).to_string())),
        FieldKind::Kind => octet(value).map(|kind| json!(ConnectionKind(kind).to_string())),
        FieldKind::Scheme => octet(value).map(|scheme| json!(BusAuth(scheme).to_string())),
    };
    shown.unwrap_or_else(|| match std::str::from_utf8(value) {
        Ok(text) => json!(text),
        Err(_not_text) => json!(format!("base64:{}", BASE64.encode(value))),
    })
}

/// Formats microseconds since 1970 as RFC 3339 in UTC, or as a number if they are out of range.
pub fn time(at: u64) -> String {
    calendar(at, |at| format!("{at:.6}"))
}

/// Like [`time`], without the fraction of a second.
pub fn time_in_seconds(at: u64) -> String {
    calendar(at, |at| format!("{at:.0}"))
}

/// Formats microseconds since 1970 with `text`, or as a number if they are out of its range.
pub fn calendar(at: u64, text: impl FnOnce(Timestamp) -> String) -> String {
    let time = i64::try_from(at).ok().and_then(|at| Timestamp::from_microsecond(at).ok());
    time.map_or_else(|| format!("{at} µs"), text)
}

/// Formats a message id as a UUID.
pub fn message_id(id: [u8; 16]) -> String {
    Uuid::from_bytes(id).to_string()
}

/// Formats the start of a body as quoted text or hexadecimal.
pub(crate) fn preview(body: &[u8]) -> String {
    match std::str::from_utf8(body) {
        Ok("") => String::new(),
        Ok(text) => {
            let start: String = text.chars().take(PREVIEW_CHARACTERS).collect();
            let more = if start.len() < text.len() { "…" } else { "" };
            format!("\"{}\"{more}", printable(&start))
        }
        Err(_not_text) => {
            let start = body.get(..PREVIEW_BYTES).unwrap_or(body);
            let more = if start.len() < body.len() { "…" } else { "" };
            format!("{}{more}", HEXLOWER.encode(start))
        }
    }
}

/// Abbreviates a key. The result only serves to distinguish the keys within one message.
pub(crate) fn short(key: &PublicKey) -> String {
    let name = key.multibase();
    let (start, end) = (name.get(..8).unwrap_or(&name), name.get(name.len().saturating_sub(6)..));
    format!("{start}…{}", end.unwrap_or_default())
}

fn octet(value: &[u8]) -> Option<u8> {
    match value {
        [octet] => Some(*octet),
        _ => None,
    }
}

/// Approximately the space left on a line of 100 columns.
const PREVIEW_CHARACTERS: usize = 72;
const PREVIEW_BYTES: usize = 32;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_spec::FieldIndex;

    use super::*;

    #[test]
    fn values_are_shown_by_their_kind() {
        let table = [
            (Field::digest(FieldIndex::HEAD, Digest([0xab; 32])), "ab".repeat(32)),
            (Field::number(FieldIndex::RETRY_AFTER, 7), "7".to_owned()),
            (Field::flag(FieldIndex::OUTCOME_UNKNOWN), "yes".to_owned()),
            (Field::octet(FieldIndex::JOURNAL, 2), "wal".to_owned()),
            (Field::octet(FieldIndex::JOURNAL, 9), "0x9".to_owned()),
            (Field::octet(FieldIndex::BUS_AUTH, 3), "plain".to_owned()),
            (
                Field::number(FieldIndex::DEADLINE, 1_790_000_000_000_001),
                "2026-09-21T14:13:20.000001Z".to_owned(),
            ),
            (Field::number(FieldIndex::DEADLINE, u64::MAX >> 2), format!("{} µs", u64::MAX >> 2)),
            (Field::new("x", vec![0xff]).unwrap(), "base64:/w==".to_owned()),
            (Field::new("x", "é \"q\"").unwrap(), "é \"q\"".to_owned()),
        ];
        for (field, shown) in table {
            assert_eq!(text(&field), shown);
        }
    }

    #[test]
    fn terminal_controls_are_escaped() {
        let field = Field::new("x", "\u{1b}[2J\r\n\u{202e}a\u{7f}").unwrap();
        assert_eq!(text(&field), "\\u{1b}[2J\\r\\n\\u{202e}a\\u{7f}");
        assert_eq!(preview(b"a\x1bb"), "\"a\\u{1b}b\"");
        assert_eq!(preview(&[0xff; 40]), format!("{}…", "ff".repeat(32)));
        assert_eq!(preview("é".repeat(80).as_bytes()), format!("\"{}\"…", "é".repeat(72)));
    }
}
