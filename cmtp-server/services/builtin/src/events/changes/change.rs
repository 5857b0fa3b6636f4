//! Writes to State and the Registrar, as change feeds report them.

use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::journal::Record;
use cmtp_codec::{Entry, Fqmn};
use cmtp_server_core::access::recheck::StreamRights;
use cmtp_server_store::clock::text_of;
use cmtp_spec::{EntryType, Opcode};
use serde_json::{Value, json};

use crate::events::line;
use crate::events::recent::Decoded;
use crate::names;
use crate::state::{FeedValue, RecordedWrite, Rows, Written};

/// The changes of one journal entry.
#[derive(Clone)]
pub(super) struct Write {
    time: u64,
    is_batch: bool,
    /// Whether the entry is a write to State that can't be read any more, or the note of its
    /// erasure.
    pub(super) is_erased: bool,
    changes: Arc<[Change]>,
}

struct Change {
    target: String,
    /// The other members of its JSON object.
    details: Value,
    value: Option<FeedValue>,
}

/// The follower that a line is made for.
pub(super) struct Recipient<'a> {
    pub(super) followed: &'a str,
    pub(super) rights: &'a StreamRights,
    /// Set if it wants values.
    pub(super) rows: Option<&'a Rows>,
}

impl Write {
    /// Returns the changed targets.
    pub(super) fn targets(&self) -> impl Iterator<Item = &str> {
        self.changes.iter().map(|change| change.target.as_str())
    }

    /// [EVT-8] Returns the erasure notice for this entry.
    pub(super) fn notice(&self, number: u64) -> Bytes {
        line::erased(number, self.time)
    }

    /// Returns its line, or `None` if it changed nothing that the recipient follows and may read.
    pub(super) fn line(&self, number: u64, recipient: &Recipient<'_>) -> Option<Bytes> {
        let Recipient { followed, rights, rows } = *recipient;
        let is_visible = |Change { target, .. }: &&Change| {
            let rest = target.strip_prefix(followed);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
                // [EVT-3] Each change is authorized as if it were the target.
                && Fqmn::parse_target(target).is_ok_and(|it| rights.may(&it))
        };
        let mut changes: Vec<_> =
            self.changes.iter().filter(is_visible).map(|it| it.json(rows)).collect();
        let mut line = match self.is_batch && !changes.is_empty() {
            // A single line, so that a follower that loses the stream has all of the batch or none.
            true => Value::from_iter([("changes", changes)]),
            false => changes.pop()?,
        };
        line["sequence"] = json!(number);
        line["time"] = json!(text_of(self.time));
        Some(line::terminated(&line))
    }
}

impl Decoded for Write {
    fn decode(piece: &Record) -> Self {
        let mut room = VALUES_BYTES;
        let mut of_key = |written: &Written| {
            let change = Change::of_key(written, room);
            room -= change.value_size();
            change
        };
        let (is_batch, changes) = match RecordedWrite::read(piece) {
            Some(RecordedWrite::One(written)) => (false, vec![of_key(&written)]),
            Some(RecordedWrite::Batch(written)) => (true, written.iter().map(of_key).collect()),
            None => (false, names::name_write(piece).iter().map(Change::of_name).collect()),
        };
        let is_erased = is_erasure(&piece.entry)
            || piece.entry.opcode == Opcode::SW && !piece.hidden.keys.has_content();
        Self { time: piece.entry.time, is_batch, is_erased, changes: changes.into() }
    }

    fn weight(&self) -> usize {
        self.changes.iter().map(|it| it.target.len() + DETAILS_BYTES + it.value_size()).sum()
    }
}

impl Change {
    /// Includes a small value if that fits `room` bytes.
    fn of_key(written: &Written, room: usize) -> Self {
        let mut details = json!({ "version": written.version, "size": written.info.size });
        if let Some(expires) = written.info.expires.and_then(text_of) {
            details["expires"] = json!(expires);
        }
        let value = FeedValue::new(written, room);
        Self { target: format!("{}:{}", Opcode::S, written.key), details, value }
    }

    fn of_name(record: &names::Record) -> Self {
        Self {
            target: format!("{}:{}", Opcode::R, record.name),
            details: record.json(),
            value: None,
        }
    }

    fn value_size(&self) -> usize {
        self.value.as_ref().map_or(0, FeedValue::size)
    }

    /// [EVT-10] Includes the value only with `rows`.
    fn json(&self, rows: Option<&Rows>) -> Value {
        let mut json = self.details.clone();
        json["changed"] = json!(self.target);
        if let Some((value, rows)) = self.value.as_ref().zip(rows) {
            let key = self.target.split_once(':').map_or("", |(_, key)| key);
            value.add_to(&mut json, rows, key);
        }
        json
    }
}

/// Whether an entry notes the erasure of a write to State.
pub(super) fn is_erasure(entry: &Entry) -> bool {
    entry.opcode == Opcode::SW
        && [EntryType::REDACTED, EntryType::FORGOTTEN].contains(&entry.entry_type)
}

/// Approximate size of a change's JSON object in memory, in bytes.
const DETAILS_BYTES: usize = 512;
/// Maximum total size of the values in a line: 256 bytes for each key of the largest batch.
const VALUES_BYTES: usize = 256 << 10;
