//! The files of a journal's base. See `cmtp-spec/spec/17-journal.md`, section Pruning.
//!
//! Replacing the file `base` is the one step that changes which files form the journal. All others are strays.

use std::collections::HashSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Read};
use std::path::Path;

use cmtp_base::files::{Existing, sync_directory, write_whole};
use cmtp_codec::journal::{Base, Commit, EncryptionKeys, KeptSegment};
use cmtp_codec::{Entry, PublicKey};
use cmtp_journal::base::{self, StoredBase};
use cmtp_journal::files::{self, ENTRIES, KEYS, RECORDS, WAL};
use cmtp_journal::{Cause, DamagedFile};

use crate::journal::{JournalOpenError, damage_error, read_error, segment};
use crate::node_keys::NodeKeys;

/// Writes `commits`, which are in order, as the segment `number`. Returns `None` if there are none.
pub fn write_kept(
    dir: &Path,
    node: &PublicKey,
    number: u64,
    commits: impl Iterator<Item = io::Result<Commit>>,
) -> io::Result<Option<KeptSegment>> {
    let mut commits = commits.peekable();
    if commits.peek().is_none() {
        return Ok(None);
    }
    let mut runs = Vec::new();
    let commits = commits.inspect(|commit| {
        runs.extend(commit.iter().map(|it| it.first..it.first + it.pieces.len() as u64));
    });
    segment::write(dir, node, KeptSegment::NUMBER_END + number, commits)?;
    let disorder = || io::Error::other("the kept commits are out of order");
    KeptSegment::new(number, runs).map(Some).ok_or_else(disorder)
}

/// Returns a number that no segment of `base` has.
pub fn next_number(base: &Base) -> u64 {
    base.segments.iter().map(|it| it.number + 1).max().unwrap_or(0)
}

/// [PRU-3] Signs `base`, and makes it that of the journal in `dir`. Call [`finish`] afterwards, even after an error.
pub fn replace(dir: &Path, base: &Base, keys: &NodeKeys) -> io::Result<Base> {
    let file = base.sign(&keys.public(), keys.layer_key());
    let malformed = || io::Error::other("the new base would not be readable");
    let signed = Base::read(file.as_bytes()).ok_or_else(malformed)?;
    write_whole(&dir.join(base::NAME), file.as_bytes(), Existing::Replace)?;
    Ok(signed)
}

/// [PRU-3] Destroys and removes the files that `base` has replaced, or does not list. Then it updates the copy.
pub fn finish(dir: &Path, base: &Base) -> io::Result<()> {
    // After a failed write, the disk may have either base.
    sync_directory(dir)?;
    let StoredBase { base: stored, is_damaged } = base::read(dir)?;
    if is_damaged || stored != *base {
        return Err(io::Error::other("the journal's base has changed; restart the node"));
    }
    let kept: HashSet<_> = base.segments.iter().map(files::id_of).collect();
    let is_stray = |id| id < base.index || id >= KeptSegment::NUMBER_END && !kept.contains(&id);
    let copy = base::copy_path(dir);
    for file in fs::read_dir(dir)? {
        let file = file?;
        if file.file_name().to_str().and_then(files::id_in).is_some_and(is_stray)
            && file.path() != copy
        {
            destroy(&file.path())?;
        }
    }
    sync_directory(dir)?;
    if base.index > 0 {
        let file = fs::read(dir.join(base::NAME))?;
        // Any other reader takes the older copy, or fails.
        if fs::read(&copy).ok().as_ref() != Some(&file)
            && let Err(error) = write_whole(&copy, &file, Existing::Replace)
        {
            tracing::warn!(%error, "cannot update the copy of the journal's base");
        }
    }
    Ok(())
}

/// [PRU-1] Reads the base of the journal in `dir`, and checks that the node has signed it.
pub fn read_own(dir: &Path, keys: &NodeKeys) -> Result<StoredBase, JournalOpenError> {
    let stored = base::read(dir).map_err(read_error)?;
    let is_own = |(node, signer)| node == keys.public() && keys.sealers().contains(&signer);
    if stored.base.signed_by.map_or(!stored.is_damaged, is_own) {
        return Ok(stored);
    }
    Err(damage_error(dir, DamagedFile { first: 0, entries: 0..0, cause: Cause::Base }))
}

/// [PRU-1] Reads the base of a journal that is being opened, and checks that its segments exist. A damaged one is
/// replaced by its copy.
pub(super) fn open(dir: &Path, keys: &NodeKeys) -> Result<Base, JournalOpenError> {
    let damaged = |first, entries, cause| damage_error(dir, DamagedFile { first, entries, cause });
    let StoredBase { base, is_damaged } = read_own(dir, keys)?;
    for kept in &base.segments {
        let id = files::id_of(kept);
        for (extension, cause, length) in [
            (ENTRIES, Cause::FewEntries, kept.entries() * Entry::LENGTH as u64),
            (KEYS, Cause::FewKeys, kept.entries() * EncryptionKeys::LENGTH as u64),
            (RECORDS, Cause::FewRecords, 0),
        ] {
            if !fs::metadata(files::path(dir, id, extension)).is_ok_and(|it| it.len() >= length) {
                return Err(damaged(id, kept.span(), cause));
            }
        }
    }
    if is_damaged {
        restore(dir)?;
        tracing::warn!("restored the journal's base from its copy; check the disk");
    }
    Ok(base)
}

/// [PRU-1] Replaces the base by its copy, which [`read_own`] has accepted.
pub fn restore(dir: &Path) -> Result<(), JournalOpenError> {
    let path = dir.join(base::NAME);
    let copied = fs::read(base::copy_path(dir))
        .and_then(|file| write_whole(&path, &file, Existing::Replace));
    copied.map_err(|source| JournalOpenError::Io { path, source })
}

/// [ERA-3] Removes a file. If it may have keys, it is overwritten first.
fn destroy(path: &Path) -> io::Result<()> {
    if path
        .extension()
        .and_then(|it| it.to_str())
        .is_some_and(|it| it.starts_with(KEYS) || it == WAL)
    {
        let mut file = OpenOptions::new().write(true).open(path)?;
        io::copy(&mut io::repeat(0).take(file.metadata()?.len()), &mut file)?;
        file.sync_data()?;
    }
    fs::remove_file(path)
}
