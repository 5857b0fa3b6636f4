//! Index rows for writes. They are ordered by the time in the id, so that they can be dropped in
//! order as the ids expire.
//!
//! A write gets its row with its intent, or with its outcome if it has no intent. An erased write
//! is identified only by hashes.

use std::io;

use cmtp_codec::journal::{Degree, Erasure, Record, read_links};
use cmtp_codec::session::SessionTarget;
use cmtp_codec::{Digest, PublicKey};
use cmtp_spec::{EntryType, FieldIndex, Opcode};

use crate::index::{Index, Row, StoredRow};
use crate::journal::caller_and_origin;

/// The index record of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WriteRecord {
    /// The origin hash L_0.
    pub(super) origin: Digest,
    /// The write's journal entries.
    pub(super) pieces: Vec<u64>,
    /// Whether the last entry is the outcome, and not the intent.
    pub(super) has_outcome: bool,
}

/// Returns the index changes for an entry.
pub fn rows(index: &Index, at: u64, piece: &Record) -> io::Result<Vec<Row>> {
    let entry = &piece.entry;
    let id = &piece.entry.message_id;
    Ok(match entry.entry_type {
        EntryType::INTENT => match caller_and_origin(piece) {
            Some((caller, origin)) => {
                let known = WriteRecord { origin, pieces: vec![at], has_outcome: false };
                let value = [&caller.0[..], &origin.0].concat();
                let intent_row = Row { key: numbered(INTENTS, at), value: Some(value) };
                vec![known.row(id, &caller), intent_row]
            }
            None => Vec::new(),
        },
        EntryType::OUTCOME if piece.begin != at => {
            let key = numbered(INTENTS, piece.begin);
            let Some(StoredRow { value, .. }) = index.get(&key)? else { return Ok(Vec::new()) };
            let (caller, origin) = value.split_at_checked(32).unwrap_or_default();
            let (Ok(caller), Ok(origin)) = (caller.try_into(), origin.try_into()) else {
                return Ok(Vec::new());
            };
            let known = WriteRecord {
                origin: Digest(origin),
                pieces: vec![piece.begin, at],
                has_outcome: true,
            };
            let known = known.row(id, &PublicKey(caller));
            // [IDM-5] If the write had no effect, the same request is evaluated again.
            let known = if entry.claims_id() { known } else { Row { value: None, ..known } };
            vec![known, Row { key, value: None }]
        }
        // [IDM-7] A renewal has no record.
        // [MSH-23] The rejection of a forwarded write can have one.
        EntryType::OUTCOME | EntryType::REFUSAL if entry.claims_id() && !is_renewal(piece) => {
            let known = caller_and_origin(piece).map(|(caller, origin)| {
                WriteRecord { origin, pieces: vec![at], has_outcome: true }.row(id, &caller)
            });
            known.into_iter().collect()
        }
        kind if Degree::of(kind).is_some() => match Erasure::read(piece) {
            Some(erasure) => {
                let hashes = erasure.write.map(|(write, bytes)| erased_row(id, &write, &bytes));
                let all = index
                    .range(&id_prefix(id)..&[&id_prefix(id)[..], &[ERASED]].concat(), usize::MAX)?;
                let is_erased = |(_, stored): &(Vec<u8>, StoredRow)| {
                    let known = WriteRecord::read(&stored.value);
                    known.is_some_and(|it| it.pieces.iter().all(|at| erasure.pieces.contains(at)))
                };
                let gone = all.into_iter().filter(is_erased);
                gone.map(|(key, _)| Row { key, value: None }).chain(hashes).collect()
            }
            None => Vec::new(),
        },
        _ => Vec::new(),
    })
}

/// Returns whether `piece` is of a request that renews a session's token, and can be read.
pub fn is_renewal(piece: &Record) -> bool {
    let target = || {
        let links = read_links(piece.hidden.content(&piece.entry.seal)?, 0).ok()?;
        SessionTarget::of(links.first()?.layer()?.text(FieldIndex::TARGET)?)
    };
    piece.entry.opcode == Opcode::IW && target() == Some(SessionTarget::Renew)
}

/// Returns whether the outcome of a caller's write is durable. A rejection has none.
pub fn has_outcome(index: &Index, caller: &PublicKey, message_id: &[u8; 16]) -> io::Result<bool> {
    Ok(WriteRecord::find(index, caller, message_id)?.is_some_and(|record| record.has_outcome))
}

/// Returns the intents of writes that have no outcome yet.
pub fn unfinished(index: &Index) -> io::Result<Vec<Vec<u64>>> {
    let intent = |key: Vec<u8>| Some(vec![u64::from_be_bytes(*key.last_chunk()?)]);
    index.all(INTENTS).filter_map(|row| row.map(|(key, _)| intent(key)).transpose()).collect()
}

impl WriteRecord {
    /// Looks up a caller's write by its message id.
    pub(super) fn find(
        index: &Index,
        caller: &PublicKey,
        message_id: &[u8; 16],
    ) -> io::Result<Option<Self>> {
        let stored = index.get(&key(message_id, caller))?;
        Ok(stored.and_then(|stored| Self::read(&stored.value)))
    }

    pub(super) fn row(&self, message_id: &[u8; 16], caller: &PublicKey) -> Row {
        let pieces = self.pieces.iter().flat_map(|at| at.to_be_bytes());
        let outcome = [u8::from(self.has_outcome)];
        let value = self.origin.0.into_iter().chain(outcome).chain(pieces).collect();
        Row { key: key(message_id, caller), value: Some(value) }
    }

    fn read(value: &[u8]) -> Option<Self> {
        let (origin, value) = value.split_first_chunk()?;
        let (has_outcome, pieces) = value.split_first()?;
        let pieces = pieces.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect();
        Some(Self { origin: Digest(*origin), pieces, has_outcome: *has_outcome == 1 })
    }
}

/// Returns the row for an erased write. `write` is the hash of its caller and id, and `bytes` is
/// the hash of those and L_0.
pub(super) fn erased_row(message_id: &[u8; 16], write: &Digest, bytes: &Digest) -> Row {
    let key = [&id_prefix(message_id)[..], &[ERASED], &write.0].concat();
    Row { key, value: Some(bytes.0.to_vec()) }
}

/// Returns whether any caller's write with this id has a row, erased or not.
pub(super) fn is_known(index: &Index, message_id: &[u8; 16]) -> io::Result<bool> {
    let from = id_prefix(message_id);
    Ok(!index.range(&from[..]..&[&from[..], &[ERASED + 1]].concat(), 1)?.is_empty())
}

/// Returns the two hashes of each erased write with this id, as passed to [`erased_row`].
pub(super) fn erased(index: &Index, message_id: &[u8; 16]) -> io::Result<Vec<(Digest, Digest)>> {
    let id_prefix = id_prefix(message_id);
    let from = [&id_prefix[..], &[ERASED]].concat();
    let to = [&id_prefix[..], &[ERASED + 1]].concat();
    let read = |(key, stored): (Vec<u8>, StoredRow)| {
        Some((Digest(*key.last_chunk()?), Digest(stored.value.try_into().ok()?)))
    };
    Ok(index.range(&from..&to, usize::MAX)?.into_iter().filter_map(read).collect())
}

/// Returns up to `max` keys after `from`, oldest first, whose id time is before `time`
/// (microseconds since 1970).
pub(super) fn before(
    index: &Index,
    from: &[u8],
    time: u64,
    max: usize,
) -> io::Result<Vec<Vec<u8>>> {
    let from = if from.is_empty() { vec![IDS] } else { [from, &[0]].concat() };
    let end = [&[IDS][..], &(time / 1000).to_be_bytes()[2..]].concat();
    let rows = index.range(&from..&end, max)?;
    Ok(rows.into_iter().map(|(key, _)| key).collect())
}

/// Returns the message id in the key of a write's row.
pub fn id_of(key: &[u8]) -> Option<&[u8; 16]> {
    key.strip_prefix(&[IDS])?.first_chunk()
}

/// Returns the id time up to which rows were dropped, in microseconds since 1970.
pub fn forgotten(index: &Index) -> io::Result<u64> {
    let stored = index.get(&[FORGOTTEN])?;
    Ok(stored.and_then(|stored| stored.value.try_into().ok()).map_or(0, u64::from_be_bytes))
}

pub fn forgotten_row(time: u64) -> Row {
    Row { key: vec![FORGOTTEN], value: Some(time.to_be_bytes().to_vec()) }
}

fn key(message_id: &[u8; 16], caller: &PublicKey) -> Vec<u8> {
    [&id_prefix(message_id)[..], &[RECORD], &caller.0].concat()
}

fn id_prefix(message_id: &[u8; 16]) -> [u8; 17] {
    let mut id_prefix = [IDS; 17];
    id_prefix[1..].copy_from_slice(message_id);
    id_prefix
}

fn numbered(kind: u8, at: u64) -> Vec<u8> {
    [&[kind][..], &at.to_be_bytes()].concat()
}

/// Key prefixes in the index.
const IDS: u8 = b'i';
const INTENTS: u8 = b'b';
const FORGOTTEN: u8 = b'f';
/// Tags that follow the message id in a key.
const RECORD: u8 = 0;
const ERASED: u8 = 1;
