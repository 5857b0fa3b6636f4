//! Checkpoints, proofs and witness policies of the transparency log (`cmtp-spec/spec/18-log.md`).
//!
//! All formats follow C2SP (signed-note, tlog-checkpoint, tlog-cosignature, tlog-proof and
//! tlog-policy), so any client of such logs can audit a node. This module performs no I/O.

mod checkpoint;
mod growth;
mod levels;
mod note;
mod policy;
mod proof;
mod tile;

use cmtp_spec::limits;

use crate::hash::Digest;
use crate::key::PublicKey;
pub use crate::log::checkpoint::{Checkpoint, CheckpointError, SignatureLine, SignedCheckpoint};
pub use crate::log::growth::{Growth, GrowthError};
pub use crate::log::levels::{Levels, Tile};
pub use crate::log::note::{NoteKind, NoteSigner, VerifierKey, VerifierKeyError};
pub use crate::log::policy::{Cosigned, Policy, PolicyError, PolicyErrorKind};
pub use crate::log::proof::{LogProof, LogProofError};
pub use crate::log::tile::{bundle, read_bundle, tile_path};

/// Returns the origin line of a node's log. `number` is 0 for the first log and increases by one
/// for each successor.
// [LOG-1] A log's origin MUST have this form.
pub fn log_origin(node: &PublicKey, number: u32) -> String {
    format!("cmtp/{}/{number}", node.multibase())
}

/// Parses an origin line into node and log number. Returns `None` unless [`log_origin`] would
/// produce exactly this text.
pub fn parse_log_origin(origin: &str) -> Option<(PublicKey, u32)> {
    let (node, number) = origin.strip_prefix("cmtp/")?.split_once('/')?;
    let (node, number) = (PublicKey::from_multibase(node).ok()?, number.parse().ok()?);
    (log_origin(&node, number) == origin).then_some((node, number))
}

/// Parses at most `log-path-max` base64 hashes, one per line.
fn read_path<'a>(lines: impl Iterator<Item = &'a str>) -> Option<Vec<Digest>> {
    let mut path = Vec::new();
    for line in lines {
        // [LOG-17] A proof of more than `log-path-max` hashes MUST be treated as malformed.
        if path.len() as u64 == limits::LOG_PATH_MAX {
            return None;
        }
        path.push(read_hash(line)?);
    }
    Some(path)
}

/// Decodes the one encoding of chapter 18. The library alone also accepts padding between blocks.
pub(crate) fn read_base64(text: &str) -> Option<Vec<u8>> {
    let bytes = data_encoding::BASE64.decode(text.as_bytes()).ok()?;
    (!text.trim_end_matches('=').contains('=')).then_some(bytes)
}

fn read_hash(line: &str) -> Option<Digest> {
    Some(Digest(read_base64(line)?.try_into().ok()?))
}

fn write_hash(hash: &Digest) -> String {
    data_encoding::BASE64.encode(&hash.0)
}

/// Parses a canonical decimal number: no sign, leading zero or whitespace.
pub(crate) fn read_number(text: &str) -> Option<u64> {
    let number: u64 = text.parse().ok()?;
    (number.to_string() == text).then_some(number)
}

const fn tlog_hash(digest: &Digest) -> tlog_tiles::tlog::Hash {
    tlog_tiles::tlog::Hash(digest.0)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;
