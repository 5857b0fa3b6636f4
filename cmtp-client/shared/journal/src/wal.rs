//! Reads a write-ahead log, to which a node may be appending.

use std::path::Path;
use std::{fs, io};

use bytes::Bytes;
use cmtp_codec::PublicKey;
use cmtp_codec::journal::{ALIGN, Commit, Damage, HEADER, Scanned, framed, scan_and_repair};

use crate::damage::{Cause, DamagedFile};
use crate::files::{self, WAL};
use crate::gap::{Gap, Item, Remains};

/// The contents of a write-ahead log.
#[derive(Debug)]
pub struct WalFile {
    first: u64,
    /// Its bytes, with the corrections.
    pub bytes: Bytes,
    /// Its commits, or its first damage.
    pub scanned: Result<Scanned, Damage>,
    /// The offsets of the bytes in which a flipped bit was corrected.
    pub corrected: Vec<usize>,
}

impl WalFile {
    /// [JRN-7] Reads the log whose first entry is `first`, and corrects one flipped bit in each commit.
    ///
    /// # Errors
    /// If the file can't be read. [`io::ErrorKind::NotFound`] may mean that the node has just moved it.
    pub fn read(dir: &Path, node: &PublicKey, first: u64) -> io::Result<Self> {
        let path = files::path(dir, first, WAL);
        let read = || {
            let mut bytes = Bytes::from(fs::read(&path)?);
            // A moved log is renamed before it is reused. If it still has its name, the read was intact.
            fs::metadata(&path)?;
            let (scanned, corrected) = match scan_and_repair(&mut bytes, node, first) {
                Ok((scanned, corrected)) => (Ok(scanned), corrected),
                Err(damage) => (Err(damage), Vec::new()),
            };
            io::Result::Ok(Self { first, bytes, scanned, corrected })
        };
        let mut file = read()?;
        // A read that races with the node can see a part of one commit, and all of the next. That looks
        // like damage, but not twice at the same offset.
        while let Err(damage) = file.scanned {
            file = read()?;
            if file.scanned.as_ref().is_err_and(|again| again.offset <= damage.offset) {
                break;
            }
        }
        Ok(file)
    }

    /// Returns the commits, and the gaps between them.
    pub(crate) fn into_items(self) -> Vec<Item> {
        match self.scanned {
            Ok(scanned) => scanned.commits.into_iter().map(|(it, _)| Item::Commit(it)).collect(),
            Err(damage) => salvage(&self.bytes, self.first, damage),
        }
    }
}

/// Finds the intact commits of a log that has `damage`.
fn salvage(bytes: &Bytes, first: u64, damage: Damage) -> Vec<Item> {
    let gap = |entries, time| {
        let damage = DamagedFile { first, entries, cause: Cause::Wal(damage) };
        Item::from(Gap::new(damage, Remains::Nothing(time)))
    };
    let mut items = Vec::new();
    let mut at = HEADER;
    let mut next = first;
    let mut time = 0;
    let mut is_reported = false;
    while at < bytes.len() {
        let found =
            framed(bytes, at).and_then(|it| Some((it.end, Commit::decode(bytes.slice(it))?)));
        let Some((end, commit)) = found.filter(|(_, commit)| commit.first >= next) else {
            at += ALIGN;
            continue;
        };
        if commit.first > next || !is_reported && at as u64 >= damage.offset {
            items.push(gap(next..commit.first, time));
            is_reported = true;
        }
        at = end.next_multiple_of(ALIGN);
        time = commit.time;
        let item = Item::Commit(commit);
        next = item.entries().end;
        items.push(item);
    }
    if !is_reported {
        items.push(gap(next..next, time));
    }
    items
}
