//! Reads a whole journal in order, across its segments and write-ahead logs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use std::{fs, io, vec};

use cmtp_codec::journal::{Base, KeptSegment};
use cmtp_codec::{Entry, PublicKey};

use crate::EntryBytes;
use crate::base::{self, StoredBase};
use crate::damage::{Cause, DamagedFile};
use crate::erased::ErasedEntries;
use crate::files::{self, ENTRIES, FileKind};
use crate::gap::{Gap, Item, Remains};
use crate::input::Input;
use crate::open_messages::OpenMessages;
use crate::outline::Outline;
use crate::period::PeriodStart;
use crate::segment::{KeySource, SegmentReader, read_up_to};
use crate::wal::WalFile;

/// A reader of a journal's directory.
///
/// It ends with the write-ahead log that is the newest when it gets there. A clone continues with the next file,
/// so clone only between files.
#[derive(Clone, Debug)]
pub struct Reader {
    dir: PathBuf,
    node: PublicKey,
    keys: KeySource,
    /// Whether only checksums make a gap. An auditor makes all other checks itself.
    pub is_verbatim: bool,
    /// Whether segments are read as [`Step::Entries`].
    pub skips_records: bool,
    /// Whether segments that record no erasure and no expiry are left out.
    pub wants_only_notes: bool,
    period: Option<PeriodStart>,
    /// `None` until it is needed.
    base: Option<Arc<Base>>,
    base_time: Option<SystemTime>,
    /// Whether the damage of that file is still to be returned.
    is_base_damaged: bool,
    next: u64,
    /// The next file that is opened starts at this entry or later.
    skipped_to: u64,
    /// The time of the last commit.
    time: u64,
    /// The first entry of the file that was opened last. It may have none, and must not be opened again.
    opened: Option<u64>,
    /// Whether that file is the newest write-ahead log. A running node may append to it and then start
    /// another, which would not continue from the point that was read.
    is_last: bool,
    current: Current,
    open_messages: OpenMessages,
    is_torn: bool,
    flipped_bits: u64,
}

/// The result of [`Reader::read`].
#[derive(Debug)]
pub enum Step {
    /// A commit or a gap.
    Item(Item),
    /// Entries without their records.
    Entries(Vec<EntryBytes>),
    /// The end of one file. More files may follow.
    FileEnd,
    /// The end of the journal.
    End,
}

/// A file that can't be read, for another reason than damage.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct ReadError {
    /// The file or the directory.
    pub path: PathBuf,
    /// The system's error.
    pub source: io::Error,
}

/// The open file.
#[derive(Debug)]
enum Current {
    None,
    Wal(vec::IntoIter<Item>),
    Segment(Box<SegmentReader>),
    Kept(Box<SegmentReader>),
    Entries(Input),
}

impl Reader {
    /// Starts at the first entry of `node`'s journal in `dir`. It opens nothing yet.
    pub fn new(dir: &Path, node: PublicKey, keys: KeySource) -> Self {
        Self {
            dir: dir.to_owned(),
            node,
            keys,
            is_verbatim: false,
            skips_records: false,
            wants_only_notes: false,
            period: None,
            base: None,
            base_time: None,
            is_base_damaged: false,
            next: 0,
            skipped_to: 0,
            time: 0,
            opened: None,
            is_last: false,
            current: Current::None,
            open_messages: OpenMessages::default(),
            is_torn: false,
            flipped_bits: 0,
        }
    }

    /// Returns the journal's base. Before it, the reader returns only the kept commits.
    ///
    /// # Errors
    /// If its file can't be read.
    pub fn base(&mut self) -> Result<Arc<Base>, ReadError> {
        if let Some(base) = &self.base {
            return Ok(Arc::clone(base));
        }
        self.base_time = base::modified(&self.dir);
        let StoredBase { base, is_damaged } = base::read(&self.dir)?;
        self.is_base_damaged = is_damaged;
        Ok(Arc::clone(self.base.insert(Arc::new(base))))
    }

    /// Reads the base again, after the node could prune the journal. It zeroes the keys in the files that it removes.
    ///
    /// # Errors
    /// If the file can't be read.
    pub fn renew_base(&mut self) -> Result<Arc<Base>, ReadError> {
        if self.base_time == base::modified(&self.dir) {
            return self.base();
        }
        let old = self.base.take();
        let base = self.base()?;
        if self.next < base.index && old.is_none_or(|old| old.segments != base.segments) {
            self.current = Current::None;
            self.is_last = false;
        }
        Ok(base)
    }

    /// Leaves out most segments that end before `time`. It keeps those with keys, names and erasures.
    pub fn skip_until(&mut self, time: u64) {
        self.period = (time > 0).then(|| PeriodStart::new(&self.dir, time));
    }

    /// Leaves out the next segments, which end at the entry `index`. The current file must have no entries left.
    pub const fn skip_to(&mut self, index: u64) {
        self.skipped_to = index;
    }

    /// Starts again, with the file that has the entry `index`.
    ///
    /// # Errors
    /// If the directory can't be read.
    pub fn seek(&mut self, index: u64) -> Result<(), ReadError> {
        let files = files::list(&self.dir).map_err(ReadError::at(&self.dir))?;
        let base = self.base()?;
        self.next = match base.segment_from(index) {
            Some(kept) => kept.span().start,
            None => files.range(..=index).next_back().map_or(0, |(it, _)| *it).max(base.index),
        };
        self.skipped_to = 0;
        self.opened = None;
        self.is_last = false;
        self.current = Current::None;
        self.open_messages = OpenMessages::default();
        Ok(())
    }

    /// Returns the index of the next entry.
    pub const fn next_index(&self) -> u64 {
        self.next
    }

    /// Returns the first entry of the file that is being read, or [`files::id_of`] its kept commits.
    pub fn file(&self) -> u64 {
        self.opened.unwrap_or(self.next)
    }

    /// Returns whether a write-ahead log has ended in an incomplete commit, which was left out.
    pub const fn is_torn(&self) -> bool {
        self.is_torn
    }

    /// Returns the number of commits in which one flipped bit was corrected.
    pub const fn flipped_bits(&self) -> u64 {
        self.flipped_bits
    }

    /// Reads the next commit or gap. Returns `None` at the end of the journal.
    ///
    /// # Errors
    /// If a file can't be read.
    pub fn next_item(&mut self) -> Result<Option<Item>, ReadError> {
        loop {
            match self.read()? {
                Step::Item(item) => return Ok(Some(item)),
                Step::Entries(_) | Step::FileEnd => {}
                Step::End => return Ok(None),
            }
        }
    }

    /// [JRN-24] Reads the next step. After a gap, that is the next intact commit.
    ///
    /// # Errors
    /// If a file can't be read.
    pub fn read(&mut self) -> Result<Step, ReadError> {
        let first = self.file();
        let failed = |source| ReadError { path: files::path(&self.dir, first, "*"), source };
        let item = match &mut self.current {
            Current::None => return self.open_next_file(),
            Current::Wal(items) => items.next(),
            Current::Segment(segment) => segment.read().map_err(failed)?,
            Current::Kept(segment) => loop {
                match segment.read().map_err(failed)? {
                    // A new segment has commits that were read from the one that it has replaced.
                    Some(item) if item.entries().start < self.next => {}
                    Some(item) => {
                        self.next = item.entries().start;
                        break Some(item);
                    }
                    None => break None,
                }
            },
            Current::Entries(file) => {
                let offset = (self.next - first) * Entry::LENGTH as u64;
                let bytes = read_up_to(file, offset, ENTRIES_PER_READ * Entry::LENGTH);
                match bytes.map_err(failed)?.as_chunks::<{ Entry::LENGTH }>() {
                    ([], []) => None,
                    ([], _) => {
                        self.current = Current::None;
                        Some(self.gap(first, self.next, Cause::CutEntry))
                    }
                    (entries, _) => {
                        self.next += entries.len() as u64;
                        return Ok(Step::Entries(entries.to_vec()));
                    }
                }
            }
        };
        let Some(item) = item else {
            self.current = Current::None;
            return Ok(Step::FileEnd);
        };
        Ok(self.pass(item))
    }

    fn pass(&mut self, mut item: Item) -> Step {
        let entries = item.entries();
        self.next = self.next.saturating_add(entries.end - entries.start);
        match &mut item {
            Item::Commit(commit) => self.time = commit.time,
            Item::Gap(gap) => {
                if let Remains::Nothing(time) = &mut gap.remains {
                    *time = self.time.max(*time);
                }
            }
        }
        if !self.is_verbatim {
            self.open_messages.follow(&mut item);
        }
        Step::Item(item)
    }

    /// Passes the next segments, as long as they are not wanted. Any error is met again afterwards.
    fn skip_segments(&mut self) {
        self.next = self.next.max(self.skipped_to);
        while !self.is_last
            && let Some(count) = self.unwanted_entries()
        {
            self.next = self.next.saturating_add(count);
        }
    }

    /// Returns the number of entries of the next segment, if it can be left out.
    fn unwanted_entries(&mut self) -> Option<u64> {
        let early = self.period.as_mut().and_then(|it| it.skip(&self.dir, self.next));
        if early.is_some() || !self.wants_only_notes {
            return early;
        }
        let file = fs::read(files::path(&self.dir, self.next, ENTRIES)).ok()?;
        let mut entries = file.as_chunks().0.iter().filter_map(Entry::from_bytes);
        let has_note = entries.any(|it| ErasedEntries::is_note(&it));
        Outline::of(&file).filter(|_| !has_note).map(|it| it.entries)
    }

    fn open_next_file(&mut self) -> Result<Step, ReadError> {
        let base = self.base()?;
        if std::mem::take(&mut self.is_base_damaged) {
            return Ok(self.pass(self.gap(0, self.next, Cause::Base)));
        }
        if let Some(kept) = base.segment_from(self.next.max(self.skipped_to)) {
            return self.open_kept(&base, kept);
        }
        self.skip_segments();
        let mut attempts = 1;
        loop {
            let Some(NextFile { first, kind, is_newest }) = self.next_file()? else {
                return Ok(Step::End);
            };
            let opened = match first == self.next {
                true => self.open(first, kind),
                false => Ok(Some(Cause::Missing(kind))),
            };
            match opened {
                // A running node has moved the file, or a listing has missed it for that reason.
                Ok(Some(Cause::Missing(_))) if attempts < ATTEMPTS => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound && attempts < ATTEMPTS => {}
                Err(source) => {
                    let extension = if kind == FileKind::Wal { files::WAL } else { "*" };
                    return Err(ReadError {
                        path: files::path(&self.dir, first, extension),
                        source,
                    });
                }
                Ok(Some(cause)) => return Ok(self.pass(self.gap(first, first, cause))),
                Ok(None) => {
                    self.is_last = is_newest && kind == FileKind::Wal;
                    return self.read();
                }
            }
            attempts += 1;
        }
    }

    fn open_kept(&mut self, base: &Base, kept: &KeptSegment) -> Result<Step, ReadError> {
        let id = files::id_of(kept);
        self.opened = Some(id);
        self.next = base.stored_from(self.next).start;
        let open = || {
            let read_ahead = SegmentReader::SEQUENTIAL;
            let mut segment = SegmentReader::open_kept(&self.dir, kept, &self.keys, read_ahead)?;
            io::Result::Ok((segment.has_header(&self.node)?, segment))
        };
        let (has_header, mut segment) = match open() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(self.pass(self.gap(id, kept.span().end, Cause::FewEntries)));
            }
            opened => opened.map_err(ReadError::at(&files::path(&self.dir, id, "*")))?,
        };
        self.prepare(&mut segment, base.position(kept.span().start));
        self.current = Current::Kept(Box::new(segment));
        match has_header {
            true => self.read(),
            false => Ok(self.pass(self.gap(id, self.next, Cause::Header))),
        }
    }

    /// Applies the options to a segment that follows `position` stored entries.
    const fn prepare(&self, segment: &mut SegmentReader, position: u64) {
        segment.is_verbatim = self.is_verbatim;
        if matches!(self.keys, KeySource::Exported(_)) {
            segment.pass_exported_keys(position);
        }
    }

    /// Lists the directory only if no segment follows, because a listing for each would take quadratic time.
    fn next_file(&self) -> Result<Option<NextFile>, ReadError> {
        if self.is_last {
            return Ok(None);
        }
        if self.opened != Some(self.next) && files::path(&self.dir, self.next, ENTRIES).exists() {
            let kind = FileKind::Segment { wal_remains: false };
            return Ok(Some(NextFile { first: self.next, kind, is_newest: false }));
        }
        let files = files::list(&self.dir).map_err(ReadError::at(&self.dir))?;
        let mut later = files.range(self.next..).filter(|(first, _)| Some(**first) != self.opened);
        let Some((&first, &kind)) = later.next() else { return Ok(None) };
        Ok(Some(NextFile { first, kind, is_newest: later.next().is_none() }))
    }

    /// Returns the damage of the file's header, if it has any.
    fn open(&mut self, first: u64, kind: FileKind) -> io::Result<Option<Cause>> {
        let mut has_header = true;
        self.current = if kind == FileKind::Wal {
            let file = WalFile::read(&self.dir, &self.node, first)?;
            self.is_torn |= file.scanned.as_ref().is_ok_and(|it| it.torn);
            self.flipped_bits += file.corrected.len() as u64;
            Current::Wal(file.into_items().into_iter())
        } else if self.skips_records {
            Current::Entries(Input::open(&files::path(&self.dir, first, ENTRIES), 0)?)
        } else {
            let mut segment =
                SegmentReader::open(&self.dir, first, &self.keys, SegmentReader::SEQUENTIAL)?;
            let position = self.base()?.position(first);
            self.prepare(&mut segment, position);
            has_header = segment.has_header(&self.node)?;
            Current::Segment(Box::new(segment))
        };
        self.opened = Some(first);
        Ok((!has_header).then_some(Cause::Header))
    }

    /// Returns a gap up to the entry `end`, in the file that starts at `first`.
    fn gap(&self, first: u64, end: u64, cause: Cause) -> Item {
        let damage = DamagedFile { first, entries: self.next..end, cause };
        Gap::new(damage, Remains::Nothing(self.time)).into()
    }
}

impl ReadError {
    pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self { path: path.to_owned(), source }
    }
}

impl From<ReadError> for io::Error {
    fn from(error: ReadError) -> Self {
        Self::new(error.source.kind(), error)
    }
}

impl Clone for Current {
    fn clone(&self) -> Self {
        Self::None
    }
}

struct NextFile {
    first: u64,
    kind: FileKind,
    is_newest: bool,
}

const ENTRIES_PER_READ: usize = 4096;
/// A node moves each log only once, so a retry finds it.
const ATTEMPTS: usize = 3;
