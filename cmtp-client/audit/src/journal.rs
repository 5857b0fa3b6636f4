//! Sequential reading of a node's or an archive's journal: `cmtp-spec/spec/17-journal.md`.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cmtp_base::hold_records;
use cmtp_codec::audit::What;
use cmtp_codec::journal::{Base, Commit, header};
use cmtp_codec::{Entry, PublicKey};
use cmtp_journal::{Cause, DamagedFile, Item, KeySource, Reader, Step, files, removals};

use crate::archive::NodeArchive;
use crate::archived::ArchivedCommits;
use crate::error::{AuditError, unreadable};
use crate::log::LogReader;

/// A sequential reader of a journal's files.
///
/// A clone continues with the next file, so clone only between files.
#[derive(Clone, Debug)]
pub struct Journal {
    folder: PathBuf,
    node: PublicKey,
    keys: RecordKeys,
    next: u64,
    source: Source,
    damage: Vec<DamagedFile>,
    base: Arc<Base>,
    /// The lock that blocks retention while the journal is read.
    retention_lock: Option<Arc<File>>,
}

#[derive(Clone, Debug)]
enum Source {
    Folder(Box<Reader>),
    Archive(Box<ArchivedCommits>),
}

/// The location of the record keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordKeys {
    /// Next to the records, as in a data directory.
    Beside,
    /// In a separate file, as exported with an archive.
    In(PathBuf),
    /// Not available.
    Nowhere,
}

/// An item from [`Journal::read`].
#[derive(Debug)]
#[non_exhaustive]
pub enum Next {
    /// A commit.
    Commit(Box<Commit>),
    /// Entries without their records, after [`Journal::entries_only`].
    Entries(Vec<[u8; Entry::LENGTH]>),
    /// The journal is damaged. Do not read further.
    Broken {
        /// Index of the first affected entry.
        index: u64,
        /// The damage.
        what: What,
        /// The intact entries of the damaged commit. One of them may be the one that was modified.
        entries: Vec<[u8; Entry::LENGTH]>,
    },
    /// The end of one file. More files may follow.
    FileEnd,
    /// The end of the journal.
    End,
}

impl Journal {
    /// Opens the journal in `folder`, whichever node it belongs to.
    ///
    /// # Errors
    /// [`AuditError`] if there is no journal. [`AuditError::ErasuresWait`] if the keys could decrypt a message that
    /// was erased before a restore.
    pub fn open(folder: &Path, keys: RecordKeys) -> Result<Self, AuditError> {
        let journal = Self::open_with_erased(folder, keys)?;
        // [LOG-30]
        if let Some(data) = folder.parent().filter(|_| journal.has_keys()) {
            let path = data.join(removals::NAME);
            if removals::has_erasures(data).map_err(|source| AuditError::Io { path, source })? {
                return Err(AuditError::ErasuresWait { data: data.to_owned() });
            }
        }
        Ok(journal)
    }

    /// Like [`Self::open`], even if erasures wait. It is for a restore, which shows no message.
    #[doc(hidden)]
    pub fn open_with_erased(folder: &Path, keys: RecordKeys) -> Result<Self, AuditError> {
        let retention_lock = hold_records(folder).map(Arc::new);
        let node = files::node_of(folder).map_err(unreadable)?;
        let node = node.ok_or_else(|| AuditError::NoJournal { folder: folder.to_owned() })?;
        let key_source = match &keys {
            RecordKeys::Beside => KeySource::Segment,
            RecordKeys::In(path) => {
                check_keys(path, &node)?;
                KeySource::Exported(path.clone())
            }
            RecordKeys::Nowhere => KeySource::None,
        };
        let mut reader = Reader::new(folder, node, key_source);
        reader.is_verbatim = true;
        Ok(Self {
            folder: folder.to_owned(),
            node,
            keys,
            next: 0,
            base: reader.base().map_err(unreadable)?,
            source: Source::Folder(Box::new(reader)),
            damage: Vec::new(),
            retention_lock,
        })
    }

    /// The number of entries in the checkpoint, or 0 without one. A running node may be ahead of this reader, so its
    /// directory has 0 too.
    pub(super) fn checkpoint_size(&self) -> u64 {
        if let Source::Archive(commits) = &self.source {
            return commits.expected_entries();
        }
        let data = self.folder.parent().filter(|it| !super::is_locked_by_node(it));
        let checkpoint = data.and_then(LogReader::in_folder).and_then(|it| it.checkpoint().ok()?);
        checkpoint.map_or(0, |it| it.untrusted().size)
    }

    /// Skips the records from now on.
    #[must_use]
    pub const fn entries_only(mut self) -> Self {
        if let Source::Folder(reader) = &mut self.source {
            reader.skips_records = true;
        }
        self
    }

    /// Leaves out the segments of a directory from the next entry up to `index`.
    pub(super) const fn skip_to(&mut self, index: u64) {
        if let Source::Folder(reader) = &mut self.source {
            reader.skip_to(index);
            self.next = index;
        }
    }

    /// The root key of the node that the journal claims to belong to.
    pub const fn node(&self) -> PublicKey {
        self.node
    }

    /// The journal's directory.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Whether the record keys are available.
    pub fn has_keys(&self) -> bool {
        self.keys != RecordKeys::Nowhere
    }

    /// The index of the next entry.
    pub const fn next_index(&self) -> u64 {
        self.next
    }

    /// Reads the next commit. If the node has pruned its journal, entries may be missing before it.
    ///
    /// # Errors
    /// [`AuditError`] if a file can't be read. Damaged content is reported as [`Next::Broken`], not
    /// as an error.
    pub fn read(&mut self) -> Result<Next, AuditError> {
        let reader = match &mut self.source {
            Source::Folder(reader) => reader,
            Source::Archive(commits) => {
                let next = commits.read(self.next)?;
                if let Next::Commit(commit) = &next {
                    self.next = commit.first + commit.pieces.len() as u64;
                    self.base = Arc::clone(&commits.base);
                }
                return Ok(next);
            }
        };
        let next = loop {
            let gap = match reader.read().map_err(unreadable)? {
                Step::Item(Item::Commit(commit)) => break Next::Commit(Box::new(commit)),
                Step::Item(Item::Gap(gap)) => gap,
                Step::Entries(entries) => break Next::Entries(entries),
                Step::FileEnd => break Next::FileEnd,
                Step::End => break Next::End,
            };
            let cause = gap.damage.cause;
            // No later record has its keys in that file either.
            let is_export_short = cause == Cause::FewKeys && self.keys != RecordKeys::Beside;
            if !is_export_short {
                gap.damage.add_to(&mut self.damage);
            }
            if reader.is_verbatim || is_export_short {
                let what = match cause {
                    Cause::NoEntry => What::NoEntry,
                    Cause::FewKeys => What::FewKeys,
                    _ => What::Files(cause.as_str()),
                };
                return Ok(Next::Broken { index: gap.blamed, what, entries: gap.decoded });
            }
            if let Some(commit) = gap.stand_in() {
                break Next::Commit(Box::new(commit));
            }
        };
        self.next = reader.next_index();
        Ok(next)
    }
}

#[doc(hidden)]
impl Journal {
    /// Opens an archive in S3 at the commit that starts with entry `next`.
    pub fn of_archive(archive: NodeArchive, next: u64) -> Self {
        Self {
            folder: archive.records.url().to_string().into(),
            node: archive.did,
            keys: if archive.reads_keys() { RecordKeys::Beside } else { RecordKeys::Nowhere },
            next,
            source: Source::Archive(Box::new(ArchivedCommits::new(archive))),
            base: Arc::default(),
            damage: Vec::new(),
            retention_lock: None,
        }
    }

    /// Reads only those commits of an archive in S3 that the node has at `base`.
    pub fn use_base(&mut self, base: Arc<Base>) {
        if let Source::Archive(commits) = &mut self.source {
            commits.base = Arc::clone(&base);
            self.base = base;
        }
    }

    /// The base. Before its index, [`Self::read`] returns only the commits that the node has kept.
    pub const fn base(&self) -> &Arc<Base> {
        &self.base
    }

    /// The archive in S3 that it reads, if any.
    pub fn archive(&self) -> Option<&NodeArchive> {
        match &self.source {
            Source::Archive(commits) => Some(commits.archive()),
            Source::Folder(_) => None,
        }
    }

    /// [JRN-24] Continues after damage in a directory, for a search. In place of a damaged commit,
    /// [`Self::read`] then returns an unsigned one whose records can't be decrypted.
    #[must_use]
    pub const fn past_damage(mut self) -> Self {
        if let Source::Folder(reader) = &mut self.source {
            reader.is_verbatim = false;
        }
        self
    }

    /// Leaves out most commits of a directory that are before `time`, but none that a search needs for later ones.
    pub fn skip_until(&mut self, time: u64) {
        if let Source::Folder(reader) = &mut self.source {
            reader.skip_until(time);
        }
    }

    /// Leaves out most commits of a directory that record no erasure and no expiry.
    #[must_use]
    pub const fn only_notes(mut self) -> Self {
        if let Source::Folder(reader) = &mut self.source {
            reader.wants_only_notes = true;
        }
        self
    }

    /// The damage that was met so far in a directory.
    pub fn damage(&self) -> &[DamagedFile] {
        &self.damage
    }

    /// Adds damage that the reader of a record has found.
    pub fn add_damage(&mut self, damage: &DamagedFile) {
        damage.add_to(&mut self.damage);
    }

    /// Lets retention run while `wait` does.
    pub fn unlocked<T>(&self, wait: impl FnOnce() -> T) -> T {
        let unlocked = self.retention_lock.as_ref().filter(|lock| lock.unlock().is_ok());
        let result = wait();
        // Without the lock, a call that expires meanwhile only reads as erased.
        let _optional = unlocked.map(|lock| lock.lock_shared());
        result
    }

    /// Continues in the files that retention has left during [`Self::unlocked`].
    pub fn renew_base(&mut self) -> Result<(), AuditError> {
        if let Source::Folder(reader) = &mut self.source {
            self.base = reader.renew_base().map_err(unreadable)?;
        }
        Ok(())
    }

    /// Goes back to the start of the file with the next entry, to read what a node has added since.
    pub fn reopen(&mut self) -> Result<(), AuditError> {
        if let Source::Folder(reader) = &mut self.source {
            reader.seek(self.next).map_err(unreadable)?;
            self.next = reader.next_index();
        }
        Ok(())
    }
}

/// Checks that a file of record keys belongs to this node.
fn check_keys(path: &Path, node: &PublicKey) -> Result<(), AuditError> {
    // Each segment opens the file again, and seeks in it.
    if path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir()) {
        let cause = "the keys can't be read from a pipe; pass a regular file";
        let source = io::Error::new(io::ErrorKind::NotSeekable, cause);
        return Err(AuditError::Io { path: path.to_owned(), source });
    }
    match files::read_header(path) {
        Ok(head) if head == header(node, 0) => Ok(()),
        Err(source) if source.kind() != io::ErrorKind::UnexpectedEof => {
            Err(AuditError::Io { path: path.to_owned(), source })
        }
        _ => Err(AuditError::NoKeys { path: path.to_owned() }),
    }
}
