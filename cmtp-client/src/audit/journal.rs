//! Sequential reading of a node's or an archive's journal: `cmtp-spec/spec/17-journal.md`.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use cmtp_base::hold_records;
use cmtp_codec::audit::What;
use cmtp_codec::journal::{
    ALIGN, Commit, EncryptionKeys, HEADER, PREFIX, body_length, framed, header, is_unwritten,
    repair_from, scan,
};
use cmtp_codec::{Entry, PublicKey};
use cmtp_spec::binding;

use crate::archive::NodeArchive;
use crate::audit::archived::ArchivedCommits;
use crate::audit::error::AuditError;

/// A sequential reader of a journal's files.
#[derive(Debug)]
pub struct Journal {
    folder: PathBuf,
    node: PublicKey,
    keys: RecordKeys,
    /// Whether to skip the records.
    entries_only: bool,
    next: u64,
    /// First index of the most recently opened file. Prevents reopening a file that has no entries.
    opened: Option<u64>,
    /// Whether that file is the newest write-ahead log. Reading stops after it: a running node may
    /// append to it and then start another, which would not continue from the point that we read.
    is_last: bool,
    current: Option<OpenFile>,
    /// The lock that blocks retention while the journal is read.
    retention_lock: Option<Arc<File>>,
    /// The source in place of the directory, for an archive in S3.
    archived: Option<Box<ArchivedCommits>>,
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
    /// The journal is damaged, and reading can't continue.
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

#[derive(Debug)]
enum OpenFile {
    Wal { bytes: Bytes, at: usize },
    MovedFiles(Box<MovedFiles>),
    Entries(BufReader<File>),
}

/// The records, entries and keys that were moved out of a write-ahead log, read in step.
#[derive(Debug)]
struct MovedFiles {
    records: BufReader<File>,
    remaining: u64,
    entries: BufReader<File>,
    keys: Option<BufReader<File>>,
}

impl Clone for Journal {
    /// The clone continues with the next file, so clone only between files.
    fn clone(&self) -> Self {
        let (folder, keys) = (self.folder.clone(), self.keys.clone());
        let Self { node, entries_only, next, opened, is_last, .. } = *self;
        Self {
            folder,
            node,
            keys,
            entries_only,
            next,
            opened,
            is_last,
            current: None,
            retention_lock: self.retention_lock.clone(),
            archived: self.archived.clone(),
        }
    }
}

impl Journal {
    /// Opens the journal in `folder`, whichever node it belongs to.
    ///
    /// # Errors
    /// [`AuditError`] if there is no journal.
    pub fn open(folder: &Path, keys: RecordKeys) -> Result<Self, AuditError> {
        let retention_lock = hold_records(folder).map(Arc::new);
        let first = files(folder)?.into_iter().next();
        let (_, path) = first.ok_or_else(|| AuditError::NoJournal { folder: folder.to_owned() })?;
        let path = if path.extension().is_some_and(|extension| extension == ENTRIES) {
            path.with_extension(RECORDS)
        } else {
            path
        };
        let mut head = [0; HEADER];
        let mut read =
            |path: &Path| File::open(path)?.read_exact(&mut head).and_then(|()| fs::metadata(path));
        // A running node may have moved its write-ahead log in the meantime.
        let read = read(&path).or_else(|error| read(&path.with_extension(RECORDS)).or(Err(error)));
        read.map_err(|source| AuditError::Io { path: path.clone(), source })?;
        let node = head[NODE].try_into().map(PublicKey).unwrap_or(PublicKey([0; 32]));
        if !head.starts_with(&binding::JOURNAL_MAGIC) {
            return Err(AuditError::NoJournal { folder: folder.to_owned() });
        }
        if let RecordKeys::In(path) = &keys {
            check_keys(path, &node)?;
        }
        let folder = folder.to_owned();
        Ok(Self {
            folder,
            node,
            keys,
            entries_only: false,
            next: 0,
            opened: None,
            is_last: false,
            current: None,
            retention_lock,
            archived: None,
        })
    }

    /// Opens an archive in S3 at the commit that starts with entry `next`.
    #[doc(hidden)]
    pub fn of_archive(archive: NodeArchive, next: u64) -> Self {
        Self {
            folder: archive.records.url().to_string().into(),
            node: archive.did,
            keys: if archive.reads_keys() { RecordKeys::Beside } else { RecordKeys::Nowhere },
            entries_only: false,
            next,
            opened: None,
            is_last: false,
            current: None,
            retention_lock: None,
            archived: Some(Box::new(ArchivedCommits::new(archive))),
        }
    }

    /// The archive in S3 that it reads, if any.
    #[doc(hidden)]
    pub fn archive(&self) -> Option<&NodeArchive> {
        self.archived.as_deref().map(ArchivedCommits::archive)
    }

    /// Skips the records from now on.
    #[must_use]
    pub const fn entries_only(mut self) -> Self {
        self.entries_only = true;
        self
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

    /// Reads the next commit.
    ///
    /// # Errors
    /// [`AuditError`] if a file can't be read. Damaged content is reported as [`Next::Broken`], not
    /// as an error.
    pub fn read(&mut self) -> Result<Next, AuditError> {
        if let Some(archived) = &mut self.archived {
            let next = archived.read(self.next)?;
            if let Next::Commit(commit) = &next {
                self.next += commit.pieces.len() as u64;
            }
            return Ok(next);
        }
        let Some(current) = &mut self.current else { return self.open_next_file() };
        let path = self.folder.join(format!("{:020}", self.next));
        let next = match current {
            OpenFile::Wal { bytes, at } => {
                let log = self.folder.join(format!("{:020}.{WAL}", self.opened.unwrap_or(0)));
                let start = *at;
                Ok(match next_of_live_wal(bytes, at, &log, self.next, &self.node) {
                    // [JRN-7] A flipped bit looks like a torn end or like damage, so try a repair first.
                    Next::FileEnd | Next::Broken { .. }
                        if !repair_from(bytes, start as u64).is_empty() =>
                    {
                        *at = start;
                        next_of_wal(bytes, at, self.next, &self.node)
                    }
                    // The node moved the log before we reread it. It can't move a log that is beyond repair.
                    Next::Broken { .. } if self.is_last && log.with_extension(ENTRIES).exists() => {
                        Next::FileEnd
                    }
                    next => next,
                })
            }
            OpenFile::MovedFiles(moved) => moved.next(self.next),
            OpenFile::Entries(file) => next_entries(file, self.next),
        };
        let next = next.map_err(|source| AuditError::Io { path, source })?;
        match &next {
            Next::Commit(commit) => self.next += commit.pieces.len() as u64,
            Next::Entries(entries) => self.next += entries.len() as u64,
            Next::FileEnd => self.current = None,
            Next::Broken { .. } | Next::End => {}
        }
        Ok(next)
    }

    fn open_next_file(&mut self) -> Result<Next, AuditError> {
        if self.is_last {
            return Ok(Next::End);
        }
        for _ in 0..ATTEMPTS {
            let files = self.further_files()?;
            let newest = files.last().map(|(first, _)| *first);
            let is_next = |first: u64| first >= self.next && Some(first) != self.opened;
            let Some((first, path)) = files.into_iter().find(|(first, _)| is_next(*first)) else {
                return Ok(Next::End);
            };
            if first != self.next {
                return Ok(broken(self.next, "entries are missing before the next file"));
            }
            let opened = if path.extension().is_some_and(|extension| extension == ENTRIES) {
                self.open_moved(&path)
            } else {
                self.open_wal(&path)
            };
            match opened {
                // A running node moved the file in the meantime.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(source) => return Err(AuditError::Io { path, source }),
                Ok(false) => {
                    return Ok(broken(
                        self.next,
                        "a file header does not match this node's journal",
                    ));
                }
                Ok(true) => {
                    self.opened = Some(first);
                    self.is_last =
                        newest == self.opened && matches!(self.current, Some(OpenFile::Wal { .. }));
                    return self.read();
                }
            }
        }
        let source = io::Error::from(io::ErrorKind::NotFound);
        Err(AuditError::Io { path: self.folder.clone(), source })
    }

    /// Returns the next segment, or else lists all files. A listing for each segment would take quadratic time.
    fn further_files(&self) -> Result<Vec<(u64, PathBuf)>, AuditError> {
        let segment = self.folder.join(format!("{:020}.{ENTRIES}", self.next));
        if self.opened != Some(self.next) && segment.exists() {
            return Ok(vec![(self.next, segment)]);
        }
        files(&self.folder)
    }

    fn open_wal(&mut self, path: &Path) -> io::Result<bool> {
        let bytes = Bytes::from(fs::read(path)?);
        // A moved log is renamed before it is reused. If the path still exists, the read was
        // consistent.
        fs::metadata(path)?;
        let is_ours = bytes.get(..HEADER) == Some(&header(&self.node, self.next));
        self.current = Some(OpenFile::Wal { bytes, at: HEADER });
        Ok(is_ours)
    }

    fn open_moved(&mut self, path: &Path) -> io::Result<bool> {
        if self.entries_only {
            let file = BufReader::with_capacity(BUFFER, File::open(path)?);
            self.current = Some(OpenFile::Entries(file));
            return Ok(true);
        }
        let records = File::open(path.with_extension(RECORDS))?;
        let remaining = records.metadata()?.len().saturating_sub(HEADER as u64);
        let mut records = BufReader::with_capacity(BUFFER, records);
        let mut head = [0; HEADER];
        let is_ours = match records.read_exact(&mut head) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => false,
            read => read.map(|()| head == header(&self.node, self.next))?,
        };
        let keys = match &self.keys {
            RecordKeys::Beside => Some(File::open(path.with_extension(KEYS))?),
            RecordKeys::In(path) => {
                let mut file = File::open(path)?;
                let at = self.next.saturating_mul(EncryptionKeys::LENGTH as u64);
                file.seek(SeekFrom::Start(at.saturating_add(HEADER as u64)))?;
                Some(file)
            }
            RecordKeys::Nowhere => None,
        };
        let keys = keys.map(|keys| BufReader::with_capacity(BUFFER, keys));
        let entries = BufReader::with_capacity(BUFFER, File::open(path)?);
        self.current =
            Some(OpenFile::MovedFiles(Box::new(MovedFiles { records, remaining, entries, keys })));
        Ok(is_ours)
    }
}

/// Reads the next commit of a write-ahead log that a node may be appending to.
///
/// A read that races with writes can see one commit in part and the next in full, which looks like
/// data loss. Rereading the file finds both.
fn next_of_live_wal(
    bytes: &mut Bytes,
    at: &mut usize,
    log: &Path,
    next: u64,
    node: &PublicKey,
) -> Next {
    for _ in 0..ATTEMPTS {
        let found = next_of_wal(bytes, at, next, node);
        if !matches!(found, Next::Broken { .. }) {
            return found;
        }
        let Ok(mut again) = fs::read(log).map(Bytes::from) else { return found };
        // `bytes` may have been repaired, so compare it with a repaired copy.
        repair_from(&mut again, HEADER as u64);
        if again == *bytes || again.get(..*at) != bytes.get(..*at) {
            return found;
        }
        *bytes = again;
    }
    next_of_wal(bytes, at, next, node)
}

fn next_of_wal(bytes: &Bytes, at: &mut usize, next: u64, node: &PublicKey) -> Next {
    if let Some(body) = framed(bytes, *at) {
        *at = body.end.next_multiple_of(ALIGN);
        return match Commit::decode(bytes.slice(body)) {
            Some(commit) => Next::Commit(Box::new(commit)),
            None => broken(next, NO_COMMIT),
        };
    }
    let rest = bytes.get(*at..).unwrap_or_default();
    // [JRN-7] A torn tail is not damage, unless a later commit shows that it was durable.
    let first = bytes.get(FIRST).and_then(|first| first.try_into().ok()).map(u64::from_be_bytes);
    let is_damaged =
        !is_unwritten(rest) && first.is_some_and(|first| scan(bytes, node, first).is_err());
    if is_damaged { broken(next, "a durable commit is damaged") } else { Next::FileEnd }
}

fn next_entries(file: &mut impl Read, next: u64) -> io::Result<Next> {
    let mut entries = vec![0; ENTRIES_PER_READ * Entry::LENGTH];
    let length = read_up_to(file, &mut entries)?;
    let (chunks, rest) = entries[..length].as_chunks::<{ Entry::LENGTH }>();
    Ok(match (chunks, rest) {
        ([], []) => Next::FileEnd,
        ([], _) => broken(next, "an entry is truncated"),
        (entries, _) => Next::Entries(entries.to_vec()),
    })
}

impl MovedFiles {
    fn next(&mut self, next: u64) -> io::Result<Next> {
        if self.remaining == 0 {
            let mut more = [0];
            return match self.entries.read(&mut more)? {
                0 => Ok(Next::FileEnd),
                _ => Ok(broken(next, "an entry has no record")),
            };
        }
        let mut record = vec![0; PREFIX];
        if self.remaining < PREFIX as u64 || !read_all(&mut self.records, &mut record)? {
            return Ok(broken(next, NO_COMMIT));
        }
        let length = u64::from(body_length(&record).unwrap_or(0));
        let size = PREFIX as u64 + length;
        // Do not allocate for a length that exceeds the file.
        if size > self.remaining {
            return Ok(broken(next, NO_COMMIT));
        }
        let padded = size.next_multiple_of(ALIGN as u64).min(self.remaining);
        record.resize(usize::try_from(padded).unwrap_or(PREFIX), 0);
        if !read_all(&mut self.records, &mut record[PREFIX..])? {
            return Ok(broken(next, NO_COMMIT));
        }
        self.remaining -= padded;
        let Some(body) = framed(&record, 0) else { return Ok(broken(next, NO_COMMIT)) };
        let body = Bytes::from(record).slice(body);
        let Some((_, count)) = Commit::decode_bare(body.clone()) else {
            return Ok(broken(next, NO_COMMIT));
        };
        // Each entry has a row in the record, so the record's size bounds the allocation.
        if count > body.len() {
            return Ok(broken(next, NO_COMMIT));
        }
        let mut entries = vec![0; count * Entry::LENGTH];
        let whole = read_up_to(&mut self.entries, &mut entries)? / Entry::LENGTH;
        let (chunks, _) = entries.as_chunks::<{ Entry::LENGTH }>();
        let chunks = &chunks[..whole];
        let is_none = |bytes: &[u8; Entry::LENGTH]| Entry::from_bytes(bytes).is_none();
        if let Some(offset) = chunks.iter().position(is_none) {
            let (index, entries) = (next + offset as u64, chunks[..offset].to_vec());
            return Ok(Next::Broken { index, what: What::NoEntry, entries });
        }
        let cut = |whole: usize, what| {
            let (index, entries) = (next + whole as u64, chunks.to_vec());
            Ok(Next::Broken { index, what: What::Files(what), entries })
        };
        if whole < count {
            return cut(whole, "the entries end before the records");
        }
        let mut keys = vec![0; count * EncryptionKeys::LENGTH];
        if let Some(file) = &mut self.keys {
            let whole = read_up_to(file, &mut keys)? / EncryptionKeys::LENGTH;
            if whole < count {
                return cut(whole, "the keys end before the records");
            }
        }
        match Commit::decode_record(body, &entries, &keys) {
            Some(commit) => Ok(Next::Commit(Box::new(commit))),
            None => cut(0, NO_COMMIT),
        }
    }
}

/// Reports damage at a point where no entries are readable.
const fn broken(index: u64, what: &'static str) -> Next {
    Next::Broken { index, what: What::Files(what), entries: Vec::new() }
}

/// Fills `buffer`. Returns `false` if the file ends first.
fn read_all(file: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    Ok(read_up_to(file, buffer)? == buffer.len())
}

/// Reads until `buffer` is full or the file ends. Returns the number of bytes read.
pub(crate) fn read_up_to(file: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut length = 0;
    while length < buffer.len() {
        match file.read(&mut buffer[length..]) {
            Ok(0) => break,
            Ok(more) => length += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(length)
}

/// Lists the files that contain entries, in order. A moved file takes precedence over its
/// write-ahead log.
pub(crate) fn files(folder: &Path) -> Result<Vec<(u64, PathBuf)>, AuditError> {
    let io = |source: io::Error| match source.kind() {
        io::ErrorKind::NotFound => AuditError::NoJournal { folder: folder.to_owned() },
        _ => AuditError::Io { path: folder.to_owned(), source },
    };
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).map_err(io)? {
        let path = entry.map_err(io)?.path();
        let extension = path.extension().and_then(|extension| extension.to_str());
        let first = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
        if let (Some(ENTRIES | WAL), Some(first)) = (extension, first) {
            found.push((first, path));
        }
    }
    // `entries` sorts before `wal`.
    found.sort();
    found.dedup_by_key(|(first, _)| *first);
    Ok(found)
}

/// Checks that a file of record keys belongs to this node.
fn check_keys(path: &Path, node: &PublicKey) -> Result<(), AuditError> {
    let mut head = [0; HEADER];
    let read = File::open(path).and_then(|mut file| read_up_to(&mut file, &mut head));
    read.map_err(|source| AuditError::Io { path: path.to_owned(), source })?;
    if head == header(node, 0) { Ok(()) } else { Err(AuditError::NoKeys { path: path.to_owned() }) }
}

/// Position of the first entry's index in a file header.
const FIRST: std::ops::Range<usize> = 8..16;
/// Position of the node's root key in a file header.
const NODE: std::ops::Range<usize> = 16..48;
pub(crate) const ENTRIES: &str = "entries";
pub(crate) const RECORDS: &str = "records";
const KEYS: &str = "keys";
const WAL: &str = "wal";
const NO_COMMIT: &str = "a record is not a complete commit";
const BUFFER: usize = 1 << 20;
const ENTRIES_PER_READ: usize = 4096;
/// Maximum number of reads. A node moves each log only once, so a retry finds it.
const ATTEMPTS: usize = 3;
