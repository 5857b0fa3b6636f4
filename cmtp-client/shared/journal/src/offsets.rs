//! Searches the node's file of a segment's commit offsets.
//!
//! It has four words, of which the last is the number of commits, and then each commit's first entry and offset.

use std::fs::File;
use std::io;

/// Returns the first entry and the byte offset of the commit that holds entry `index`. The file is not verified.
///
/// # Errors
/// If it can't be read.
pub fn find(file: &File, index: u64) -> io::Result<[u64; 2]> {
    let [.., commits] = words::<4>(file, 0)?;
    let row = |number: u64| words::<2>(file, number.saturating_mul(ROW).saturating_add(HEAD));
    let (mut from, mut to) = (0, commits);
    while to - from > 1 {
        let middle = from.midpoint(to);
        if row(middle)?[0] <= index { from = middle } else { to = middle }
    }
    row(from)
}

/// Reads the words at byte `at`.
///
/// # Errors
/// If the file can't be read, or ends before them.
pub fn words<const N: usize>(file: &File, at: u64) -> io::Result<[u64; N]> {
    let mut bytes = [[0; 8]; N];
    read_exact_at(file, bytes.as_flattened_mut(), at)?;
    Ok(bytes.map(u64::from_be_bytes))
}

/// The node searches the file for each read of a segment, so this takes one system call.
#[cfg(unix)]
fn read_exact_at(file: &File, buffer: &mut [u8], at: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::read_exact_at(file, buffer, at)
}

#[cfg(not(unix))]
fn read_exact_at(mut file: &File, buffer: &mut [u8], at: u64) -> io::Result<()> {
    io::Seek::seek(&mut file, io::SeekFrom::Start(at))?;
    io::Read::read_exact(&mut file, buffer)
}

/// The file's extension.
pub const OFFSETS: &str = "places";
/// The size of its header, in bytes.
pub const HEAD: u64 = 32;
/// The size of one commit's row.
pub const ROW: u64 = 16;
