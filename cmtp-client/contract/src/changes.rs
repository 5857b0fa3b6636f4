//! The content of an entry `changes`.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use cmtp_codec::journal::Record;
use cmtp_spec::EntryType;

/// What a request read and changed. With the request and the code, it is all that is needed to run it again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Random, so that the digest says nothing of small values.
    pub salt: [u8; 16],
    /// The rows that it found.
    pub read: BTreeMap<Vec<u8>, Bytes>,
    /// `None` removes the row.
    pub written: BTreeMap<Vec<u8>, Option<Bytes>>,
}

impl Changes {
    /// What a record says; `None` where it is of another type, has expired or is malformed.
    pub fn of(record: &Record) -> Option<Self> {
        if record.entry.entry_type != EntryType::CHANGES {
            return None;
        }
        Self::decode(record.hidden.content(&record.entry.seal)?)
    }

    /// The bytes, whose SHA-256 is F of the entry.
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

    /// Reads them; `None` where they are malformed.
    pub fn decode(mut bytes: Bytes) -> Option<Self> {
        let (mut changes, mut last) = (Self::default(), None);
        bytes.try_copy_to_slice(&mut changes.salt).ok()?;
        while let Ok(kind) = bytes.try_get_u8() {
            let key = sized(&mut bytes)?;
            // [CON-13] What was read comes first, and the keys of each part ascend.
            let place = (kind != READ, key.clone());
            if last.replace(place.clone()) >= Some(place) {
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

/// A copy: who keeps a small value is not to keep the whole entry with it.
fn sized(bytes: &mut Bytes) -> Option<Bytes> {
    let length = bytes.try_get_u32().ok()? as usize;
    let part = Bytes::copy_from_slice(bytes.get(..length)?);
    bytes.advance(length);
    Some(part)
}

const READ: u8 = 0;
const WRITTEN: u8 = 1;
const REMOVED: u8 = 2;
