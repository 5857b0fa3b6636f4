//! Summaries of the calls in a range of entries, from which lists are made without reading records.
//! See `cmtp-spec/spec/39-console.md`. Nothing here is verified.
//!
//! A [`SummaryBuilder`] reads records, and gives their [`Rows`]. A [`SummaryKey`] encrypts those. It is a hash of
//! the records' keys, so an erasure also makes the summary unreadable.

mod archived;
pub mod bloom;
mod call;
mod check;
mod key;

use std::collections::BTreeMap;

use cmtp_codec::journal::Record;
use serde::{Deserialize, Serialize};

use crate::summary::call::is_listed;
pub use crate::summary::call::{BodySize, CallRow, Progress, Sender, Start};
pub use crate::summary::check::{SummaryCheck, file_name};
pub use crate::summary::key::SummaryKey;
use crate::text::readable_links;

/// The calls that have an entry in one range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rows {
    /// The calls that begin in the range, in order.
    pub calls: Vec<CallRow>,
    /// The progress of messages that began earlier, by their first entry.
    pub continued: BTreeMap<u64, Progress>,
}

/// One pass over consecutive records.
#[derive(Debug)]
pub struct SummaryBuilder {
    first: u64,
    rows: Rows,
}

impl SummaryBuilder {
    /// Starts at the entry `first`.
    pub fn new(first: u64) -> Self {
        Self { first, rows: Rows::default() }
    }

    /// Reads the record at `index`.
    pub fn push(&mut self, index: u64, record: &Record) {
        if !record.entry.is_of_message() || !is_listed(record.entry.opcode) {
            return;
        }
        let Rows { calls, continued } = &mut self.rows;
        if record.begin == index {
            calls.extend(CallRow::new(index, record));
            return;
        }
        let read = || Progress::of(index, record, readable_links(index, record).as_deref());
        if record.begin < self.first {
            continued.entry(record.begin).or_default().add(read());
        } else if let Ok(at) = calls.binary_search_by_key(&record.begin, |call| call.begin) {
            calls[at].progress.add(read());
        }
    }

    /// Returns the rows of all records.
    pub fn finish(self) -> Rows {
        self.rows
    }
}

/// The entries of one file on a node's disk, counted from the start of their segment. Their keys have 128 kB, and
/// their rows about 200 kB.
pub const FILE_ENTRIES: u64 = 2048;
/// The directory of the summaries, in a node's data directory.
pub const DIRECTORY: &str = cmtp_journal::files::SUMMARIES;

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cmtp_codec::journal::Hidden;
    use cmtp_codec::{Digest, Entry};
    use cmtp_spec::{EntryFlags, EntryType, Opcode, Status};

    use super::*;

    #[test]
    fn rows_do_not_change_when_retention_removes_an_erased_ciphertext() {
        // [LOK-10]
        let entry = Entry {
            entry_type: EntryType::SEGMENT,
            opcode: Opcode::S,
            flags: EntryFlags(0),
            status: Status::OK,
            layers: 1,
            time: 1,
            message_id: [1; 16],
            seal: Digest([2; 32]),
        };
        let rows = |hidden: &Hidden| {
            let mut builder = SummaryBuilder::new(5);
            builder.push(5, &Record { entry, begin: 5, hidden: hidden.clone() });
            builder.push(6, &Record { entry, begin: 0, hidden: hidden.clone() });
            builder.finish()
        };
        let erased = Hidden { content: Bytes::from_static(b"ciphertext"), ..Hidden::EMPTIED };
        assert_eq!(rows(&erased), rows(&Hidden::EMPTIED));
        assert_eq!((rows(&erased).calls.len(), rows(&erased).continued.len()), (1, 1));
    }
}
