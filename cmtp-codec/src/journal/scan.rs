//! Parsing of a write-ahead log file: a header followed by commits
//! (`cmtp-spec/spec/17-journal.md`).

use bytes::{BufMut, Bytes};
use cmtp_spec::binding;

use crate::journal::commit::{ALIGN, Commit, framed};
use crate::key::PublicKey;

/// The result of [`scan`].
#[derive(Debug)]
pub struct Scanned {
    /// The commits, each with its byte offset.
    pub commits: Vec<(Commit, u64)>,
    /// Byte offset of the end of the last complete commit.
    pub end: u64,
    /// Whether a torn write follows `end`. Unless the disk has damaged them, those bytes were never
    /// durable, so no caller was told that they are.
    pub torn: bool,
    /// The bytes before `end` that no commit confirms as durable.
    pub last: Bytes,
}

/// Parses all commits of a file whose first entry has index `first`.
///
/// # Errors
/// Returns [`Damage`] if the header is wrong, or a durable commit is damaged or out of order.
pub fn scan(file: &Bytes, node: &PublicKey, first: u64) -> Result<Scanned, Damage> {
    if file.get(..HEADER) != Some(&header(node, first)) {
        return Err(Damage { offset: 0, what: Broken::Header });
    }
    let mut scanned =
        Scanned { commits: Vec::new(), end: HEADER as u64, torn: false, last: Bytes::new() };
    let (mut at, mut next) = (HEADER, first);
    while let Some(body) = framed(file, at) {
        let end = body.end;
        let commit = Commit::decode(file.slice(body))
            .filter(|commit| commit.first == next)
            .ok_or(Damage { offset: at as u64, what: Broken::Order })?;
        next += commit.pieces.len() as u64;
        scanned.commits.push((commit, at as u64));
        at = end.next_multiple_of(ALIGN);
    }
    scanned.end = at as u64;
    let durable = scanned.commits.last().map_or(at as u64, |(commit, _)| commit.durable);
    let durable = usize::try_from(durable).unwrap_or(at).clamp(HEADER, at.min(file.len()));
    scanned.last = file.slice(durable..at.min(file.len()));
    scanned.torn = file.get(at..).is_some_and(|rest| !is_unwritten(rest));
    if scanned.torn {
        check_tail(file, at, next)?;
    }
    Ok(scanned)
}

/// Returns whether this part of a file contains only zeros, as it did when it was allocated.
pub fn is_unwritten(bytes: &[u8]) -> bool {
    // The unwritten part is megabytes long. Slices are compared by `memcmp`, which is fast in debug
    // builds too.
    static ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|chunk| ZEROS.starts_with(chunk))
}

/// [JRN-7] Distinguishes a torn tail from damage. The file is damaged if a later commit says that
/// the bytes at `at` were durable.
fn check_tail(file: &Bytes, at: usize, next: u64) -> Result<(), Damage> {
    let magic = &binding::COMMIT_MAGIC[..];
    for later in (at..file.len()).step_by(ALIGN) {
        if !file[later..].starts_with(magic) {
            continue;
        }
        let Some(body) = framed(file, later) else { continue };
        let commit = Commit::decode_bare(file.slice(body));
        if commit.is_some_and(|(commit, _)| commit.durable > at as u64 && commit.first > next) {
            return Err(Damage { offset: at as u64, what: Broken::Commit });
        }
    }
    Ok(())
}

/// Damage to durable data in a journal file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at byte {offset}: {what}")]
pub struct Damage {
    /// Byte offset from the start of the file.
    pub offset: u64,
    /// The kind of damage.
    pub what: Broken,
}

/// The kind of [`Damage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Broken {
    /// The header has the wrong magic, first index or node.
    #[error("the header does not match this node's journal")]
    Header,
    /// A commit has a wrong CRC-32, length or format.
    #[error("a durable commit is damaged")]
    Commit,
    /// A commit does not decode, or its first index does not follow the previous commit.
    #[error("a commit does not follow the previous one")]
    Order,
}

/// Returns the header that starts every journal file.
pub fn header(node: &PublicKey, first: u64) -> [u8; HEADER] {
    let mut header = [0; HEADER];
    let mut out = header.as_mut_slice();
    out.put_slice(&binding::JOURNAL_MAGIC);
    out.put_u64(first);
    out.put_slice(&node.0);
    header
}

/// Size of a [`header`] in bytes.
pub const HEADER: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_written_byte_is_found_anywhere() {
        assert!(is_unwritten(&[]) && is_unwritten(&[0; 9_000]));
        for at in [0, 4_095, 4_096, 8_999] {
            let mut bytes = [0; 9_000];
            bytes[at] = 1;
            assert!(!is_unwritten(&bytes), "{at}");
        }
    }
}
