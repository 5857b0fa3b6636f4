//! Log entries and R0, the node's signed receipt (`cmtp-spec/spec/13-receipts.md`).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf, BufMut, Bytes};

use cmtp_spec::{EntryFlags, EntryType, JournalMode, Opcode, Status, binding, limits, uses};

use crate::cursor::Cursor;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::hash::Digest;
use crate::key::{PublicKey, Signature, SignatureError, SigningKey};
use crate::keylist::KeyList;
use crate::merkle;
use crate::trust::Verified;
use crate::varint;

/// A log entry. It has a fixed size and contains no personal data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's type.
    pub entry_type: EntryType,
    /// The first opcode of the target.
    pub opcode: Opcode,
    /// The entry's flags.
    pub flags: EntryFlags,
    /// The message's status.
    pub status: Status,
    /// Number of layers under the seal.
    pub layers: u32,
    /// The time of the R0 statement, in microseconds since 1970.
    pub time: u64,
    /// The message's ID.
    pub message_id: [u8; 16],
    /// The seal hash F.
    pub seal: Digest,
}

impl Entry {
    /// Encoded size in bytes.
    pub const LENGTH: usize = 68;

    /// Encodes the entry.
    pub fn to_bytes(&self) -> [u8; Self::LENGTH] {
        let mut bytes = [0; Self::LENGTH];
        let mut out = bytes.as_mut_slice();
        out.put_u8(version());
        out.put_u8(self.entry_type.0);
        out.put_u16(self.opcode.0);
        out.put_u16(self.flags.0);
        out.put_u16(self.status.0);
        out.put_u32(self.layers);
        out.put_u64(self.time);
        out.put_slice(&self.message_id);
        out.put_slice(&self.seal.0);
        bytes
    }

    /// Decodes an entry. Returns `None` if the version is unknown or the time is out of range.
    pub fn from_bytes(bytes: &[u8; Self::LENGTH]) -> Option<Self> {
        let mut bytes = bytes.as_slice();
        if bytes.get_u8() != version() {
            return None;
        }
        let entry = Self {
            entry_type: EntryType(bytes.get_u8()),
            opcode: Opcode(bytes.get_u16()),
            flags: EntryFlags(bytes.get_u16()),
            status: Status(bytes.get_u16()),
            layers: bytes.get_u32(),
            time: bytes.get_u64(),
            message_id: array(&mut bytes),
            seal: Digest(array(&mut bytes)),
        };
        // [CNV-2] A time MUST be below 2^62.
        (entry.time <= varint::MAX).then_some(entry)
    }

    /// Returns whether the entry belongs to a message, as opposed to a note of the node.
    pub const fn is_of_message(&self) -> bool {
        matches!(
            self.entry_type,
            EntryType::INTENT
                | EntryType::OUTCOME
                | EntryType::EXCHANGE
                | EntryType::REFUSAL
                | EntryType::SEGMENT
        )
    }

    /// [CLU-51] Returns whether the entry has the name of an API key. It is erased like a message.
    pub const fn is_key_name(&self) -> bool {
        matches!(self.entry_type, EntryType::KEY_NAME)
    }

    /// [AUD-26] Returns whether a restore may have written the entry before its `opened`.
    #[doc(hidden)]
    pub const fn may_be_offline_note(&self) -> bool {
        matches!(self.entry_type, EntryType::KEYS | EntryType::REDACTED | EntryType::FORGOTTEN)
    }

    /// [JRN-28] Returns `config` or `policy` if the entry has a version of that setting, whole or as a difference.
    pub const fn setting(&self) -> Option<EntryType> {
        match self.entry_type {
            EntryType::CONFIG | EntryType::CONFIG_DIFFERENCE => Some(EntryType::CONFIG),
            EntryType::POLICY | EntryType::POLICY_DIFFERENCE => Some(EntryType::POLICY),
            _ => None,
        }
    }

    /// Returns whether the entry has a version of a setting as a difference.
    pub const fn is_difference(&self) -> bool {
        matches!(self.entry_type, EntryType::CONFIG_DIFFERENCE | EntryType::POLICY_DIFFERENCE)
    }

    /// Returns whether this is its message's last entry. Meaningful only if
    /// [`Entry::is_of_message`].
    pub const fn ends_message(&self) -> bool {
        !matches!(self.entry_type, EntryType::INTENT | EntryType::SEGMENT)
    }

    /// [MSH-23] Returns whether this entry of a write is its final record, so that a retry gets the
    /// same response.
    pub const fn claims_id(&self) -> bool {
        let is_outcome = matches!(self.entry_type, EntryType::OUTCOME);
        is_outcome && self.flags.0 & EntryFlags::NO_EFFECT.0 == 0
            || self.flags.0 & EntryFlags::CLAIMS_ID.0 != 0
    }

    /// [LOG-33] Returns the floor of a restore: all later versions and event numbers are above it.
    ///
    /// Returns `None` for other entries, and for the restores of older nodes.
    pub fn floor(&self) -> Option<u64> {
        let floor = u64::from_be_bytes(*self.message_id.last_chunk()?);
        (self.entry_type == EntryType::OPENED && floor > 0).then_some(floor)
    }

    /// Returns the RFC 6962 leaf hash.
    pub fn leaf(&self) -> Digest {
        merkle::leaf(&self.to_bytes())
    }
}

/// The statement that a node signs once for all entries of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    /// The log's origin line: printable ASCII without spaces or `+`.
    pub log_origin: String,
    /// Log index of the commit's first entry, if the receipt attests one.
    pub first_index: Option<u64>,
    /// Number of entries in the commit, at least 1.
    pub count: u32,
    /// RFC 6962 tree hash over the commit's leaf hashes.
    pub root: Digest,
    /// The journal mode in which the entries were written.
    pub mode: JournalMode,
    /// The commit time, in microseconds since 1970.
    pub time: u64,
    /// Seconds until a checkpoint covers the entries, or 0 if there is no log.
    pub merge_delay: u32,
}

impl Statement {
    /// Verifies a signature over the statement.
    ///
    /// # Errors
    /// See [`SignatureError`].
    pub fn verify(&self, key: &PublicKey, signature: &Signature) -> Result<(), SignatureError> {
        key.verify(uses::R0, &self.to_bytes(), signature)
    }

    /// Signs the statement with the sealing key.
    pub fn sign(&self, key: &SigningKey) -> Signature {
        key.sign(uses::R0, &self.to_bytes())
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.length());
        self.put(&mut bytes);
        bytes
    }

    /// Returns the encoded size in bytes.
    const fn length(&self) -> usize {
        1 + self.log_origin.len() + 8 + 4 + 32 + 1 + 8 + 4
    }

    fn put(&self, bytes: &mut impl BufMut) {
        bytes.put_u8(u8::try_from(self.log_origin.len()).unwrap_or(u8::MAX));
        bytes.put_slice(self.log_origin.as_bytes());
        bytes.put_u64(self.first_index.unwrap_or(NO_INDEX));
        bytes.put_u32(self.count);
        bytes.put_slice(&self.root.0);
        bytes.put_u8(self.mode.0);
        bytes.put_u64(self.time);
        bytes.put_u32(self.merge_delay);
    }
}

/// R0: a signed statement, and the Merkle path from one message's entry to its root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The signed statement.
    pub statement: Statement,
    /// The signature by the SEAL's key, with use `r0`.
    pub signature: Signature,
    /// The type of this message's entry.
    pub entry_type: EntryType,
    /// The first opcode of the message's target.
    pub opcode: Opcode,
    /// The flags of this message's entry.
    pub entry_flags: EntryFlags,
    /// The message's ID.
    pub message_id: [u8; 16],
    /// The entry's offset in the commit.
    pub offset: u32,
    /// The audit path from the entry's leaf hash to the commit's root.
    pub path: Vec<Digest>,
}

impl Receipt {
    /// Reconstructs the entry for a message with this status, layer count and seal hash.
    pub fn entry(&self, status: Status, layers: u32, seal: Digest) -> Entry {
        Entry {
            entry_type: self.entry_type,
            opcode: self.opcode,
            flags: self.entry_flags,
            status,
            layers,
            time: self.statement.time,
            message_id: self.message_id,
            seal,
        }
    }

    /// Verifies the signature, and the path from `entry` to the signed root.
    ///
    /// # Errors
    /// See [`ReceiptError`].
    pub fn verify(&self, key: &PublicKey, entry: &Entry) -> Result<(), ReceiptError> {
        // [RCP-5] A receiver MUST check the signature under the SEAL's key.
        self.statement.verify(key, &self.signature)?;
        self.verify_path(entry)
    }

    /// Like [`Receipt::verify`], but skips the signature check if the statement is cached in
    /// `known`.
    ///
    /// # Errors
    /// See [`ReceiptError`].
    pub fn verify_knowing(
        &self,
        key: &PublicKey,
        entry: &Entry,
        known: &KnownStatements,
    ) -> Result<(), ReceiptError> {
        if known.contains(key, self) {
            return self.verify_path(entry);
        }
        self.verify(key, entry)?;
        known.insert(*key, self);
        Ok(())
    }

    fn verify_path(&self, entry: &Entry) -> Result<(), ReceiptError> {
        // [RCP-4] The path leads from the entry's leaf hash, at the offset, to the root.
        let Statement { count, root, .. } = self.statement;
        if merkle::verify_path(entry.leaf(), self.offset, count, &self.path, root) {
            Ok(())
        } else {
            Err(ReceiptError::OtherEntry)
        }
    }

    /// Returns whether the entry belongs to an interim seal.
    pub(crate) fn is_for_interim(&self) -> bool {
        self.entry_type == EntryType::SEGMENT
    }

    /// Returns the entry's index in the log, if the receipt attests one.
    pub fn index(&self) -> Option<u64> {
        self.statement.first_index?.checked_add(u64::from(self.offset))
    }

    pub(crate) fn decode(payload: &Bytes, base: u64) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(payload, base);
        let length = cursor.u8()?;
        let log_origin = cursor.take(usize::from(length))?;
        let is_printable = |&byte: &u8| byte.is_ascii_graphic() && byte != b'+';
        // [RCP-13] The log origin MUST be 1 to `log-origin-max` such bytes, and `offset` < `count`.
        if log_origin.is_empty() || !log_origin.iter().all(is_printable) {
            return Err(Kind::LogOrigin.at(base));
        }
        let first_index = cursor.u64()?;
        let count = cursor.u32()?;
        let root = Digest(cursor.array()?);
        let mode = JournalMode(cursor.u8()?);
        let time = cursor.time()?;
        let merge_delay = cursor.u32()?;
        // [RCP-3] The first index MUST be 2^64 − 1 in every mode except `wal`, and never in `wal`.
        let names_index = first_index != NO_INDEX;
        if names_index != (mode == JournalMode::WAL) {
            return Err(cursor.error(Kind::ReceiptIndex));
        }
        let signature = Signature(cursor.array()?);
        let entry_type = EntryType(cursor.u8()?);
        let opcode = Opcode(cursor.u16()?);
        let entry_flags = EntryFlags(cursor.u16()?);
        // [RCP-14] The entry flag `async` MUST be set in mode `async`, and in no other.
        if (entry_flags.0 & EntryFlags::ASYNC.0 != 0) != (mode == JournalMode::ASYNC) {
            return Err(cursor.error(Kind::ReceiptFlags));
        }
        let message_id = cursor.array()?;
        let at = cursor.error(Kind::ReceiptPlace);
        let offset = cursor.u32()?;
        if offset >= count {
            return Err(at);
        }
        let at = cursor.error(Kind::LimitExceeded);
        let hashes = cursor.u8()?;
        // [RCP-6] A path longer than `commit-path-max` MUST be treated as malformed.
        if u64::from(hashes) > limits::COMMIT_PATH_MAX {
            return Err(at);
        }
        let mut path = Vec::with_capacity(hashes.into());
        for _ in 0..hashes {
            path.push(Digest(cursor.array()?));
        }
        cursor.finish()?;
        let statement = Statement {
            log_origin: std::str::from_utf8(&log_origin).unwrap_or_default().to_owned(),
            first_index: names_index.then_some(first_index),
            count,
            root,
            mode,
            time,
            merge_delay,
        };
        Ok(Self { statement, signature, entry_type, opcode, entry_flags, message_id, offset, path })
    }

    /// Encodes the receipt, as in the SEAL item.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.length());
        self.put(&mut bytes);
        bytes
    }

    /// Returns the encoded size in bytes.
    pub(crate) const fn length(&self) -> usize {
        self.statement.length() + 64 + 1 + 2 + 2 + 16 + 4 + 1 + 32 * self.path.len()
    }

    pub(crate) fn put(&self, bytes: &mut impl BufMut) {
        self.statement.put(bytes);
        bytes.put_slice(&self.signature.0);
        bytes.put_u8(self.entry_type.0);
        bytes.put_u16(self.opcode.0);
        bytes.put_u16(self.entry_flags.0);
        bytes.put_slice(&self.message_id);
        bytes.put_u32(self.offset);
        bytes.put_u8(u8::try_from(self.path.len()).unwrap_or(u8::MAX));
        for hash in &self.path {
            bytes.put_slice(&hash.0);
        }
    }

    /// Decodes the output of [`Receipt::to_bytes`] without verifying it.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are malformed.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<Self, DecodeError> {
        Self::decode(&bytes.into(), 0)
    }
}

/// A cache of recently verified statements, with their keys and signatures.
///
/// All messages of a commit share one statement, so a client sees it many times. Verifying its
/// signature costs more than all other work on a response.
#[derive(Debug, Default)]
pub struct KnownStatements {
    statements: Mutex<VecDeque<(PublicKey, Signature, Statement)>>,
    /// The last key list from a check layer.
    list: Mutex<Option<Arc<Verified<KeyList>>>>,
}

impl KnownStatements {
    /// Returns whether this exact statement was verified with this key and signature.
    fn contains(&self, key: &PublicKey, receipt: &Receipt) -> bool {
        let Receipt { statement, signature, .. } = receipt;
        self.lock().iter().any(|(by, with, known)| {
            // Compare the signature first, because it differs whenever anything else does.
            with == signature && by == key && known == statement
        })
    }

    /// Verifies a key list, unless it is the one that was verified last.
    pub(crate) fn verify_list(&self, list: &KeyList) -> Option<Arc<Verified<KeyList>>> {
        let mut last = self.list.lock().unwrap_or_else(PoisonError::into_inner);
        if last.as_ref().is_none_or(|last| ***last != *list) {
            *last = Some(Arc::new(list.clone().verify().ok()?));
        }
        last.clone()
    }

    fn insert(&self, key: PublicKey, receipt: &Receipt) {
        self.add(key, receipt.signature, &receipt.statement);
    }

    /// Adds a statement without verifying it. The caller is responsible for the signature.
    pub(crate) fn add(&self, key: PublicKey, signature: Signature, statement: &Statement) {
        let mut known = self.lock();
        known.truncate(KNOWN_STATEMENTS - 1);
        known.push_front((key, signature, statement.clone()));
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(PublicKey, Signature, Statement)>> {
        // Each update leaves the cache valid, so poisoning can be ignored.
        self.statements.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An error from verifying R0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReceiptError {
    /// The statement is not signed by the sealing key.
    #[error("R0: {0}")]
    Signature(#[from] SignatureError),
    /// The signed root does not cover this message's entry.
    #[error(
        "R0 is for another entry: its inclusion path for this message does not match the signed \
         root"
    )]
    OtherEntry,
}

/// Returns the protocol version as the single byte that an entry stores.
const fn version() -> u8 {
    // The version is far below 2^8, so the low byte is enough.
    binding::VERSION.to_be_bytes()[1]
}

fn array<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let mut array = [0; N];
    bytes.copy_to_slice(&mut array);
    array
}

/// Cache capacity: slightly more than the commits in flight to one client. Each statement takes
/// about 150 bytes.
const KNOWN_STATEMENTS: usize = 16;
/// The wire value for an absent first index.
const NO_INDEX: u64 = u64::MAX;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn receipts(count: u8, key: &SigningKey) -> Vec<(Receipt, Entry)> {
        let entries: Vec<_> = (0..count)
            .map(|n| Entry {
                entry_type: EntryType::EXCHANGE,
                opcode: Opcode::S,
                flags: EntryFlags(0),
                status: Status::OK,
                layers: 3,
                time: 7,
                message_id: [n; 16],
                seal: Digest([n; 32]),
            })
            .collect();
        let tree = merkle::Tree::new(entries.iter().map(Entry::leaf).collect());
        let statement = Statement {
            log_origin: "cmtp/z/0".to_owned(),
            first_index: Some(0),
            count: u32::from(count),
            root: tree.root(),
            mode: JournalMode::WAL,
            time: 7,
            merge_delay: 0,
        };
        let signature = statement.sign(key);
        let receipt = |(offset, entry): (usize, Entry)| {
            let receipt = Receipt {
                statement: statement.clone(),
                signature,
                entry_type: entry.entry_type,
                opcode: entry.opcode,
                entry_flags: entry.flags,
                message_id: entry.message_id,
                offset: u32::try_from(offset).unwrap(),
                path: tree.path(offset),
            };
            (receipt, entry)
        };
        entries.into_iter().enumerate().map(receipt).collect()
    }

    #[test]
    fn cached_statement_skips_only_the_signature_check() {
        // [RCP-4] [RCP-5]
        let (key, other) =
            (SigningKey::from_seed(&[1; 32]).unwrap(), SigningKey::from_seed(&[2; 32]).unwrap());
        let known = KnownStatements::default();
        let receipts = receipts(3, &key);
        for (receipt, entry) in &receipts {
            assert_eq!(receipt.verify_knowing(&key.public(), entry, &known), Ok(()));
        }
        assert_eq!(known.lock().len(), 1);
        let (receipt, entry) = &receipts[0];
        let mismatch = Err(ReceiptError::Signature(SignatureError::Mismatch));
        // A different key, signature or statement must miss the cache.
        assert_eq!(receipt.verify_knowing(&other.public(), entry, &known), mismatch);
        let mut forged = receipt.clone();
        forged.signature.0[40] ^= 1;
        assert_eq!(forged.verify_knowing(&key.public(), entry, &known), mismatch);
        let mut forged = receipt.clone();
        forged.statement.time += 1;
        assert_eq!(forged.verify_knowing(&key.public(), entry, &known), mismatch);
        // The path is still checked for a cached statement.
        let other_entry = receipt.verify_knowing(&key.public(), &receipts[1].1, &known);
        assert_eq!(other_entry, Err(ReceiptError::OtherEntry));
        assert_eq!(known.lock().len(), 1);
    }

    #[test]
    fn cache_evicts_the_oldest_statements() {
        let known = KnownStatements::default();
        for seed in 0..40 {
            let key = SigningKey::from_seed(&[seed; 32]).unwrap();
            let (receipt, entry) = &receipts(1, &key)[0];
            assert_eq!(receipt.verify_knowing(&key.public(), entry, &known), Ok(()));
            assert!(known.contains(&key.public(), receipt));
        }
        assert_eq!(known.lock().len(), KNOWN_STATEMENTS);
    }
}
