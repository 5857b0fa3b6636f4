//! Export of a journal and its log to a standalone archive: `cmtp-spec/spec/20-audit.md`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cmtp_codec::journal::{Base, Commit, header};
use cmtp_codec::log::Tile;
use cmtp_codec::{KeyList, PublicKey};
use cmtp_journal::base;
use cmtp_journal::files::{self, ENTRIES, RECORDS};
use cmtp_spec::EntryType;

use crate::error::AuditError;
use crate::journal::{Journal, Next, RecordKeys};
use crate::log::{CHECKPOINT, LOG, LogReader};
use crate::{JOURNAL, KEY_LIST};

/// The result of an [`export`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Exported {
    /// Number of entries copied.
    pub entries: u64,
    /// Number of entries that the copied checkpoint covers, or 0 if there is no checkpoint.
    pub logged: u64,
    /// Number of later entries in the journal, which were not copied.
    pub omitted: u64,
}

/// Copies the journal and the log from the data directory `data` to the new directory `archive`.
///
/// Copies the entries that the last checkpoint covers, or all entries if there is no checkpoint. If
/// `keys` is given, the record keys are written to that new file, and the copy extends to the last
/// erasure. The node may be running.
///
/// All files are durable when this returns. A later erasure does not affect the copy.
///
/// # Errors
/// [`AuditError`] names the file. [`AuditError::Broken`] if the journal is damaged.
pub fn export(data: &Path, archive: &Path, keys: Option<&Path>) -> Result<Exported, AuditError> {
    let mut journal = Journal::open(&data.join(JOURNAL), RecordKeys::Beside)?;
    let log = LogReader::in_folder(data);
    let checkpoint = match &log {
        Some(log) => log.checkpoint()?,
        None => None,
    };
    let logged = checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.untrusted().size);
    let folder = archive.join(JOURNAL);
    create_directory(archive)?;
    create_directory(&folder)?;
    let keys = match keys {
        Some(path) => {
            let mut out = OutputFile::create(path)?;
            out.write(&header(&journal.node(), 0))?;
            Some(out)
        }
        None => None,
    };
    let base = Arc::clone(journal.base());
    if base.index > 0 {
        let path = journal.folder().join(base::NAME);
        let file = fs::read(&path).map_err(io_at(&path))?;
        write(&folder.join(base::NAME), &file)?;
        write(&base::copy_path(&folder), &file)?;
    }
    let node = journal.node();
    let mut copy = JournalCopy { folder, node, base, keys, files: None, entries: 0, list: None };
    // Copy whole commits, because one signature covers each.
    while checkpoint.is_none() || copy.entries < logged {
        match journal.read()? {
            Next::Broken { index, what, .. } => {
                return Err(AuditError::Broken { folder: data.to_owned(), index, what });
            }
            Next::End => break,
            next => copy.add(&next)?,
        }
    }
    if checkpoint.is_some() && copy.keys.is_some() {
        copy.add_erasures(&mut journal)?;
    }
    // Damage after the checkpoint only ends the count.
    while let Ok(Next::Commit(_) | Next::FileEnd) = journal.read() {}
    let JournalCopy { keys, mut files, entries, list, base, .. } = copy;
    if let Some(files) = files.take() {
        files.finish()?;
    }
    if let Some(keys) = keys {
        keys.finish()?;
    }
    if let (Some(log), Some(checkpoint)) = (&log, &checkpoint) {
        let folder = archive.join(LOG).join(log.number().to_string());
        copy_log(log, &folder, base.log_start..logged)?;
        write(&folder.join(CHECKPOINT), checkpoint.note().as_bytes())?;
    }
    let list = list.ok_or_else(|| AuditError::NoKeyList { path: data.to_owned() })?;
    // Write this last, because its presence marks the directory as an archive.
    write(&archive.join(KEY_LIST), &list)?;
    sync(archive)?;
    Ok(Exported { entries, logged, omitted: journal.next_index().saturating_sub(entries) })
}

/// The part of the journal that has been copied.
struct JournalCopy {
    folder: PathBuf,
    node: PublicKey,
    base: Arc<Base>,
    keys: Option<OutputFile>,
    files: Option<JournalWriter>,
    entries: u64,
    /// The latest key list.
    list: Option<Vec<u8>>,
}

impl JournalCopy {
    fn add(&mut self, next: &Next) -> Result<(), AuditError> {
        match next {
            Next::Commit(commit) => {
                let files = match &mut self.files {
                    Some(files) => files,
                    None => self.files.insert(JournalWriter::create(
                        &self.folder,
                        &self.node,
                        self.base.segment_from(commit.first).map_or(commit.first, files::id_of),
                    )?),
                };
                files.add(commit, self.keys.as_mut())?;
                self.entries = commit.first + commit.pieces.len() as u64;
                self.list = key_list(commit).or(self.list.take());
            }
            Next::FileEnd => {
                if let Some(files) = self.files.take() {
                    files.finish()?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// [AUD-30] Continues up to the journal's last erasure, which may have destroyed a key that was copied.
    fn add_erasures(&mut self, journal: &mut Journal) -> Result<(), AuditError> {
        let mut pending = Vec::new();
        let mut bytes = 0;
        loop {
            let next = journal.read()?;
            let mut is_needed = false;
            match &next {
                // Damage after the checkpoint is not part of the archive.
                Next::End | Next::Broken { .. } => return Ok(()),
                Next::Commit(commit) => {
                    bytes += commit.size();
                    is_needed =
                        commit.pieces.iter().any(|it| ERASURES.contains(&it.entry.entry_type));
                }
                _ => {}
            }
            pending.push(next);
            if is_needed || bytes > PENDING_MAX {
                pending.drain(..).try_for_each(|next| self.add(&next))?;
                bytes = 0;
            }
        }
    }
}

/// Returns the bytes of the key list in a commit.
fn key_list(commit: &Commit) -> Option<Vec<u8>> {
    let record = commit.pieces.iter().rev().find(|it| it.entry.entry_type == EntryType::KEYS)?;
    let content = record.hidden.content(&record.entry.seal)?;
    KeyList::from_bytes(content.clone()).ok()?;
    Some(content.to_vec())
}

fn copy_log(log: &LogReader, to: &Path, leaves: Range<u64>) -> Result<(), AuditError> {
    for tile in Tile::covering(leaves) {
        if let Some(found) = log.tile(tile)? {
            write(
                &to.join(tile.path()),
                found.iter().map(|hash| hash.0).collect::<Vec<_>>().as_flattened(),
            )?;
        }
        if tile.level == 0
            && let Some(bundle) = log.bundle(tile)?
        {
            write(&to.join(tile.bundle_path()), &bundle)?;
        }
    }
    Ok(())
}

/// Writers for the records and entries of one journal file.
struct JournalWriter {
    records: OutputFile,
    entries: OutputFile,
    record: Vec<u8>,
}

impl JournalWriter {
    fn create(folder: &Path, node: &PublicKey, first: u64) -> Result<Self, AuditError> {
        let path = |extension: &str| files::path(folder, first, extension);
        let mut records = OutputFile::create(&path(RECORDS))?;
        records.write(&header(node, first))?;
        Ok(Self { records, entries: OutputFile::create(&path(ENTRIES))?, record: Vec::new() })
    }

    fn add(
        &mut self,
        commit: &Commit,
        mut keys: Option<&mut OutputFile>,
    ) -> Result<(), AuditError> {
        commit.encode_record(&mut self.record);
        self.records.write(&self.record)?;
        for piece in &commit.pieces {
            self.entries.write(&piece.entry.to_bytes())?;
            if let Some(keys) = &mut keys {
                keys.write(&piece.hidden.keys.0)?;
            }
        }
        Ok(())
    }

    fn finish(self) -> Result<(), AuditError> {
        self.records.finish()?;
        self.entries.finish()
    }
}

/// A new file that only its owner can access.
struct OutputFile {
    path: PathBuf,
    file: BufWriter<File>,
}

impl OutputFile {
    fn create(path: &Path) -> Result<Self, AuditError> {
        let mut options = OpenOptions::new();
        options.create_new(true).write(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.open(path).map_err(io_at(path))?;
        Ok(Self { path: path.to_owned(), file: BufWriter::with_capacity(BUFFER, file) })
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), AuditError> {
        self.file.write_all(bytes).map_err(io_at(&self.path))
    }

    fn finish(mut self) -> Result<(), AuditError> {
        let synced = self.file.flush().and_then(|()| self.file.get_ref().sync_all());
        synced.map_err(io_at(&self.path))?;
        sync(cmtp_base::files::directory_of(&self.path))
    }
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), AuditError> {
    if let Some(folder) = path.parent().filter(|folder| !folder.is_dir()) {
        fs::create_dir_all(folder).map_err(io_at(folder))?;
    }
    let mut out = OutputFile::create(path)?;
    out.write(bytes)?;
    out.finish()
}

fn create_directory(folder: &Path) -> Result<(), AuditError> {
    fs::create_dir(folder).map_err(io_at(folder))
}

fn sync(folder: &Path) -> Result<(), AuditError> {
    cmtp_base::files::sync_directory(folder).map_err(io_at(folder))
}

fn io_at(path: &Path) -> impl FnOnce(io::Error) -> AuditError {
    let path = path.to_owned();
    move |source| AuditError::Io { path, source }
}

const BUFFER: usize = 1 << 20;
/// Beyond these bytes, commits are copied whether or not an erasure follows.
const PENDING_MAX: usize = 64 << 20;
const ERASURES: [EntryType; 3] = [EntryType::REDACTED, EntryType::FORGOTTEN, EntryType::EXPIRED];
