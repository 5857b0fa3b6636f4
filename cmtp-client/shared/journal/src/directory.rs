//! Reads from any entry of a node's own journal. It gives up at damage, which a [`Reader`](crate::Reader) reports.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};

use cmtp_codec::journal::{Commit, EncryptionKeys};
use cmtp_codec::{Entry, PublicKey};

use crate::files::{self, ENTRIES, KEYS};
use crate::gap::Item;
use crate::input::Input;
use crate::offsets::{self, OFFSETS};
use crate::segment::{KeySource, SegmentReader, read_up_to};
use crate::wal::WalFile;

/// The files that a journal had at one time.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    node: PublicKey,
    /// The first entry of each file.
    files: BTreeSet<u64>,
}

impl Directory {
    /// Lists the journal at `path`. Returns `None` if there is none.
    pub fn open(path: &Path) -> Option<Self> {
        let files = files::list(path).ok()?.into_keys().collect();
        Some(Self { path: path.to_owned(), node: files::node_of(path).ok()??, files })
    }

    /// Returns the consecutive intact commits from the one that has the entry `index`.
    pub fn commits_from(&self, index: u64) -> impl Iterator<Item = Commit> {
        let files = self.files.range(self.file_of(index)..);
        let items = files.flat_map(move |first| self.items(*first, index).into_iter().flatten());
        let mut next = index;
        items.skip_while(move |it| it.entries().end <= index).map_while(move |item| {
            let entries = item.entries();
            let is_next = entries.contains(&std::mem::replace(&mut next, entries.end));
            item.into_commit().ok().filter(|_| is_next)
        })
    }

    /// Returns the keys of `entries`, if they are in one segment.
    pub fn keys(&self, entries: Range<u64>) -> Option<Vec<u8>> {
        self.slots(KEYS, EncryptionKeys::LENGTH, entries)
    }

    /// Returns the bytes of the entry `index`, if it is in a segment.
    pub fn entry(&self, index: u64) -> Option<Vec<u8>> {
        self.slots(ENTRIES, Entry::LENGTH, index..index.checked_add(1)?)
    }

    fn slots(&self, extension: &str, size: usize, entries: Range<u64>) -> Option<Vec<u8>> {
        let first = self.file_of(entries.start);
        let mut file = Input::open(&files::path(&self.path, first, extension), 0).ok()?;
        let length = usize::try_from(entries.end - entries.start).ok()?.checked_mul(size)?;
        let offset = (entries.start - first).checked_mul(size as u64)?;
        read_up_to(&mut file, offset, length).ok().filter(|bytes| bytes.len() == length)
    }

    fn items(&self, first: u64, index: u64) -> Option<Box<dyn Iterator<Item = Item>>> {
        let open = || SegmentReader::open(&self.path, first, &KeySource::Segment, 0).ok();
        let Some(mut segment) = open() else {
            let wal = WalFile::read(&self.path, &self.node, first).ok()?;
            return Some(Box::new(wal.into_items().into_iter()));
        };
        let offsets = File::open(files::path(&self.path, first, OFFSETS));
        if let Ok([index, offset]) = offsets.and_then(|file| offsets::find(&file, index)) {
            segment.seek(index, offset);
        }
        let mut found = segment.read().ok().flatten();
        // Nothing has verified the offsets.
        if !matches!(&found, Some(Item::Commit(it)) if it.first <= index.max(first)) {
            segment = open()?;
            found = None;
        }
        let rest = std::iter::from_fn(move || segment.read().ok().flatten());
        Some(Box::new(found.into_iter().chain(rest)))
    }

    fn file_of(&self, index: u64) -> u64 {
        self.files.range(..=index).next_back().copied().unwrap_or(0)
    }
}
