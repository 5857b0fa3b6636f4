//! The ties between a message and its timestamps (`cmtp-spec/spec/36-timestamps.md`).
//!
//! This module treats an authority's reply as bytes. `cmtp-pki` verifies it.

mod batch;
mod file;

pub use self::batch::StampBatch;
pub use self::file::{StampFile, StampFileError};
use crate::hash::Digest;
use crate::keylist::KeyList;
use crate::log::LogProof;
use crate::merkle;
use crate::message::Replay;
use crate::seal::Seal;

/// An authority's reply, and the path from a message to the bytes that it is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The path to the stamped bytes.
    pub subject: StampSubject,
    /// An RFC 3161 `TimeStampResp` in DER.
    pub reply: Vec<u8>,
}

/// The part of a message's evidence that was stamped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StampSubject {
    /// The receipt, as a leaf of a [`StampBatch`].
    Receipt {
        /// The leaf's data.
        data: Vec<u8>,
        /// The leaf's position.
        index: u32,
        /// The number of leaves.
        count: u32,
        /// The audit path.
        path: Vec<Digest>,
    },
    /// A checkpoint of the node's log.
    Checkpoint(LogProof),
}

impl Stamp {
    /// Returns the bytes whose SHA-256 the reply must have, or `None` if the path is malformed.
    pub fn stamped_bytes(&self) -> Option<Vec<u8>> {
        match &self.subject {
            StampSubject::Receipt { data, index, count, path } => {
                merkle::root_preimage(data, *index, *count, path)
            }
            StampSubject::Checkpoint(proof) => Some(proof.checkpoint.note().into()),
        }
    }

    /// [TSP-2] Returns the stamped bytes, if they show that the seal of `replay` existed.
    pub fn covering(&self, replay: &Replay) -> Option<Vec<u8>> {
        let seal = &replay.message.seal;
        let own = seal.keys.clone()?.verify().ok()?;
        let covers = match &self.subject {
            StampSubject::Receipt { data, .. } => {
                let rest = values(data.strip_prefix(&receipt_data(seal)?[..])?)?;
                let (list, earlier) = rest.split_first()?;
                let list = KeyList::from_bytes(list.to_vec()).ok()?.verify().ok()?;
                list.root == own.root
                    && list.allows_seal(seal)
                    && earlier.iter().all(|hash| hash.len() == size_of::<Digest>())
            }
            StampSubject::Checkpoint(proof) => {
                let logs = own.log_keys(&proof.checkpoint.untrusted().origin);
                proof.verify_path(replay.message.entry()?.leaf()).is_ok()
                    && proof.checkpoint.is_signed_by_any(&logs) == Ok(true)
            }
        };
        self.stamped_bytes().filter(|_| covers)
    }

    /// Returns whether this stamp has the hash of the reply of `earlier`.
    pub fn renews(&self, earlier: &Self) -> bool {
        let StampSubject::Receipt { data, .. } = &self.subject else { return false };
        let values = data.strip_prefix(PREFIX).and_then(values).unwrap_or_default();
        let hash = Digest::of(&earlier.reply);
        values.iter().skip(4).any(|value| *value == hash.0)
    }
}

/// Returns the start of a leaf's data, up to the key list.
fn receipt_data(seal: &Seal) -> Option<Vec<u8>> {
    let receipt = seal.receipt.as_ref()?;
    let mut data = PREFIX.to_vec();
    for value in [&seal.hash.0[..], &receipt.statement.to_bytes(), &receipt.signature.0] {
        put_value(value, &mut data);
    }
    Some(data)
}

fn put_value(value: &[u8], data: &mut Vec<u8>) {
    data.extend_from_slice(&(value.len() as u32).to_be_bytes());
    data.extend_from_slice(value);
}

/// Splits values that are each preceded by their length.
fn values(mut data: &[u8]) -> Option<Vec<&[u8]>> {
    let mut values = Vec::new();
    while !data.is_empty() {
        let (length, rest) = data.split_first_chunk()?;
        let (value, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        values.push(value);
        data = rest;
    }
    Some(values)
}

const PREFIX: &[u8] = b"cmtp/0 stamp\0";
