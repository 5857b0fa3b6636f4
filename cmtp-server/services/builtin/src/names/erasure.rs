//! Removal of a name's index rows when a write to it is erased.

use std::collections::{BTreeMap, HashMap};
use std::io;

use cmtp_codec::journal::{self, Erasure};
use cmtp_server_store::index::{Index, Row, StoredRow};
use cmtp_server_store::journal::Journal;
use cmtp_spec::Opcode;

use crate::names::record::{NAMES, OWNERS, Record, name_write};
use crate::names::skeleton;

/// The readable writes to each name, by entry.
#[derive(Default)]
pub(crate) struct NameWrites(HashMap<String, BTreeMap<u64, Record>>);

impl NameWrites {
    /// Collects them in one pass over the journal.
    pub(crate) fn read(journal: &Journal) -> io::Result<Self> {
        let (mut entries, mut writes) = (Vec::new(), Self::default());
        journal.each_entry(0..u64::MAX, |at, entry| {
            entries.extend((entry.opcode == Opcode::RW).then_some(at))
        })?;
        journal.each_piece(&entries, |at, piece| {
            if let Some(record) = name_write(&piece) {
                writes.0.entry(record.name.clone()).or_default().insert(at, record);
            }
        })?;
        Ok(writes)
    }

    /// Prepares the erasure of the message that starts at entry `at`. Returns the earlier writes
    /// that its note voids.
    ///
    /// Stores the keys of the affected rows in the index as a hint, so that [`erase`] does not have
    /// to scan all names. It cannot remove those rows itself, because a caller may register the
    /// name before the note is written.
    pub(crate) fn prepare_erasure(
        &mut self,
        index: &Index,
        at: u64,
        piece: &journal::Record,
    ) -> Vec<u64> {
        if piece.entry.opcode != Opcode::RW {
            return Vec::new();
        }
        let (mut void, mut keys) = (Vec::new(), Vec::new());
        if let Some(writes) = name_write(piece).and_then(|it| self.0.get_mut(&it.name)) {
            let rows = writes.range(..=at).flat_map(|(_, record)| record.rows());
            keys.extend(rows.map(|row| row.key));
            writes.remove(&at);
            void.extend(writes.range(..at).map(|(entry, _)| *entry));
        }
        hint(index, at, &keys);
        void
    }
}

/// Stores the keys of the rows that the erasure of entry `at` may remove, as a hint for [`erase`].
pub fn hint(index: &Index, at: u64, keys: &[Vec<u8>]) {
    index.change([Row { key: hint_key(at), value: serde_json::to_vec(keys).ok() }]);
}

/// Returns the changes that remove the rows of an erased name write, and of the writes that its
/// note voids.
pub fn erase(index: &Index, erasure: &Erasure) -> io::Result<Vec<Row>> {
    let hint = hint_key(erasure.pieces.first().copied().unwrap_or_default());
    let keys: Option<Vec<Vec<u8>>> =
        index.get(&hint)?.and_then(|it| serde_json::from_slice(&it.value).ok());
    let mut rows = vec![Row { key: hint, value: None }];
    let mut visit = |key: Vec<u8>, stored: StoredRow| {
        if erasure.pieces.contains(&stored.entry) || erasure.void.contains(&stored.entry) {
            if let Some(name) = key.strip_prefix(&[NAMES]) {
                let key = skeleton::key(&String::from_utf8_lossy(name));
                rows.push(Row { key, value: None });
            }
            rows.push(Row { key, value: None });
        }
    };
    if let Some(keys) = keys {
        for key in keys {
            if let Some(stored) = index.get(&key)? {
                visit(key, stored);
            }
        }
    } else {
        // The erased write can't be read any more, and the index file may still have its rows.
        for row in index.all(NAMES).chain(index.all(OWNERS)) {
            let (key, stored) = row?;
            visit(key, stored);
        }
    }
    Ok(rows)
}

/// [ERA-9] Removes the hints of notes that were never written, because hints contain names.
pub fn drop_hints(index: &Index) -> io::Result<()> {
    let hints = index.all(HINTS).map(|row| row.map(|(key, _)| Row { key, value: None }));
    index.change(hints.collect::<io::Result<Vec<_>>>()?);
    Ok(())
}

fn hint_key(entry: u64) -> Vec<u8> {
    [&[HINTS][..], &entry.to_be_bytes()].concat()
}

/// Key prefix of the hint rows in the index.
const HINTS: u8 = b'N';
