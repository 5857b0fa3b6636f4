//! A small value that is replaced atomically, even on a full disk.

use std::fs;
use std::io;
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use cmtp_codec::journal::is_unwritten;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cluster::disk::{Disk, DiskFile};
use crate::cluster::history::REPLACE;

/// A file with two checksummed copies of a value, which are written one after the other.
///
/// A power cut or a flipped bit damages at most one of them.
pub(crate) struct Slots<T> {
    file: Arc<dyn DiskFile>,
    value: PhantomData<fn(T)>,
}

impl<T: Serialize + DeserializeOwned> Slots<T> {
    /// Opens or creates the file, and returns its value if one was ever saved.
    pub(crate) fn open(disk: &dyn Disk, name: &str) -> io::Result<(Self, Option<T>)> {
        let file = disk.open(name, 2 * SLOT)?;
        let (first, second) = (file.read(0..SLOT)?, file.read(SLOT..2 * SLOT)?);
        let slots = Self { file, value: PhantomData };
        let Some((text, outdated)) = newest(&first, &second, name)? else {
            return Ok((slots, None));
        };
        // The next save must again have a valid copy to fall back on.
        outdated.map(|offset| slots.write(text, offset)).transpose()?;
        let value = serde_json::from_slice(text)?;
        Ok((slots, Some(value)))
    }

    /// Durably replaces the value.
    pub(crate) fn save(&self, value: &T) -> io::Result<()> {
        let text = serde_json::to_vec(value)?;
        self.write(&text, 0)?;
        self.write(&text, SLOT)
    }

    fn write(&self, text: &[u8], offset: u64) -> io::Result<()> {
        let mut slot = Vec::with_capacity(8 + text.len());
        slot.put_u32(crc32fast::hash(text));
        slot.put_u32(u32::try_from(text.len()).map_err(io::Error::other)?);
        slot.put_slice(text);
        if slot.len() as u64 > SLOT {
            return Err(io::Error::other("the cluster's state is too large for its file"));
        }
        self.file.write(&slot, offset)?;
        self.file.sync()
    }
}

/// Reads the value in another process's file, if one was ever saved. Repairs nothing.
pub(super) fn read<T: DeserializeOwned>(directory: &Path, name: &str) -> io::Result<Option<T>> {
    let bytes = fs::read(directory.join(name))?;
    let mut slots = bytes.chunks_exact(usize::try_from(SLOT).map_err(io::Error::other)?);
    let (first, second) = slots.next().zip(slots.next()).ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(newest(first, second, name)?.map(|(text, _)| serde_json::from_slice(text)).transpose()?)
}

/// Returns the last saved text, and the offset of a slot that lacks it.
fn newest<'a>(
    first: &'a [u8],
    second: &'a [u8],
    name: &str,
) -> io::Result<Option<(&'a [u8], Option<u64>)>> {
    match (content(first), content(second)) {
        (Some(first), Some(second)) if first == second => Ok(Some((first, None))),
        (Some(first), _) => Ok(Some((first, Some(SLOT)))),
        (None, Some(second)) => Ok(Some((second, Some(0)))),
        (None, None) if is_unwritten(second) => Ok(None),
        (None, None) => Err(damaged(name)),
    }
}

/// Returns the text in a slot, if its checksum matches.
fn content(mut slot: &[u8]) -> Option<&[u8]> {
    let (checksum, length) = (slot.try_get_u32().ok()?, slot.try_get_u32().ok()?);
    let text = slot.get(..usize::try_from(length).ok()?)?;
    (length > 0 && crc32fast::hash(text) == checksum).then_some(text)
}

/// Returns the error for a file whose durable data is corrupt.
pub(crate) fn damaged(name: &str) -> io::Error {
    let text = format!("the Raft file {name} is damaged; {REPLACE}");
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Size of a slot in bytes: twice what a mark with 16 members and the longest addresses needs.
const SLOT: u64 = 16 << 10;
