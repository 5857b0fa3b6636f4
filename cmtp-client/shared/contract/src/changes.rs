//! The content of a `changes` journal entry.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use cmtp_codec::journal::Record;
use cmtp_spec::EntryType;

/// The rows that a request read and wrote. With the request and the code, they suffice to replay
/// it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Random bytes, so that the digest does not reveal low-entropy values.
    pub salt: [u8; 16],
    /// The rows that were read and existed.
    pub read: BTreeMap<Vec<u8>, Bytes>,
    /// The rows that were written. `None` removes the row.
    pub written: BTreeMap<Vec<u8>, Option<Bytes>>,
}

impl Changes {
    /// Decodes a journal record. Returns `None` if it has another type, has expired or is
    /// malformed.
    pub fn of(record: &Record) -> Option<Self> {
        if record.entry.entry_type != EntryType::CHANGES {
            return None;
        }
        Self::decode(record.hidden.content(&record.entry.seal)?)
    }

    /// Encodes the changes. The SHA-256 of the result is the entry's F.
    pub fn encode(&self) -> Vec<u8> {
        let read = self.read.iter().map(|(key, value)| (READ, key, Some(value)));
        let written = self.written.iter().map(|(key, value)| {
            (if value.is_some() { WRITTEN } else { REMOVED }, key, value.as_ref())
        });
        let mut bytes = self.salt.to_vec();
        for (kind, key, value) in read.chain(written) {
            bytes.put_u8(kind);
            for part in [&key[..]].into_iter().chain(value.map(|it| &it[..])) {
                bytes.put_u32(part.len() as u32);
                bytes.put_slice(part);
            }
        }
        bytes
    }

    /// Decodes changes. Returns `None` if they are malformed.
    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        let (mut changes, mut last) = (Self::default(), None);
        bytes.try_copy_to_slice(&mut changes.salt).ok()?;
        while let Ok(kind) = bytes.try_get_u8() {
            let key = sized(&mut bytes)?;
            // [CON-13] Reads precede writes, and the keys of each part are in ascending order.
            let position = (kind != READ, key.clone());
            if last.replace(position.clone()) >= Some(position) {
                return None;
            }
            match kind {
                READ => drop(changes.read.insert(key.into(), sized(&mut bytes)?)),
                WRITTEN => drop(changes.written.insert(key.into(), Some(sized(&mut bytes)?))),
                REMOVED => drop(changes.written.insert(key.into(), None)),
                _ => return None,
            }
        }
        Some(changes)
    }
}

/// Reads a length-prefixed value. It is copied, so that a small value does not keep the whole entry
/// in memory.
fn sized(bytes: &mut Bytes) -> Option<Bytes> {
    let length = bytes.try_get_u32().ok()? as usize;
    let part = Bytes::copy_from_slice(bytes.get(..length)?);
    bytes.advance(length);
    Some(part)
}

const READ: u8 = 0;
const WRITTEN: u8 = 1;
const REMOVED: u8 = 2;
