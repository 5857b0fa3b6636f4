//! Segments: the long-term form of a WAL file, with one file each for entries, records and keys.
//! See `cmtp-spec/spec/17-journal.md`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use cmtp_base::files::sync_parent;
use cmtp_base::platform;
use cmtp_codec::journal::{Commit, Degree, EncryptionKeys, HEADER, Hidden, KeptSegment, header};
use cmtp_codec::{Entry, PublicKey};
use cmtp_journal::files::{self, ENTRIES, KEYS, RECORDS};
use cmtp_journal::offsets::{self, OFFSETS};
use cmtp_journal::{Cause, DamagedFile, Item, KeySource, SegmentReader};
use cmtp_spec::EntryType;

use crate::files::private;
use crate::journal::direct::DirectWriter;
use crate::journal::offsets::{CommitOffsets, SegmentSummary};
use crate::journal::store::EntryBytes;
use crate::journal::wal;

/// Writes the commits of a finished WAL file to a segment, and returns the offsets of their
/// records. The WAL file may be removed afterwards.
///
/// The entries file gets its final name last, so if it exists, all three files are complete.
/// Repeating the call is harmless.
pub(crate) fn write(
    dir: &Path,
    node: &PublicKey,
    first: u64,
    commits: impl Iterator<Item = io::Result<Commit>>,
) -> io::Result<CommitOffsets> {
    let mut records = RecordsWriter::create(dir, node, first)?;
    let mut keys = TempFile::create(dir, first, KEYS)?;
    let mut entries = TempFile::create(dir, first, ENTRIES)?;
    for commit in commits {
        let commit = commit?;
        records.push(&commit)?;
        for piece in &commit.pieces {
            keys.out.write_all(&piece.hidden.keys.0)?;
            entries.out.write_all(&piece.entry.to_bytes())?;
        }
    }
    let offsets = records.finish()?;
    keys.finish()?;
    entries.finish()?;
    Ok(offsets)
}

/// A records file that is being written.
pub(crate) struct RecordsWriter {
    segment: Segment,
    part: TempFile,
    /// Only auditors read most records. Caching them would evict the index and the values.
    out: DirectWriter<File>,
    offsets: CommitOffsets,
    /// Bytes written so far. The first `synced` of them are durable.
    size: u64,
    synced: u64,
    record: Vec<u8>,
}

impl RecordsWriter {
    fn create(dir: &Path, node: &PublicKey, first: u64) -> io::Result<Self> {
        let part = TempFile::create(dir, first, RECORDS)?;
        let mut out = DirectWriter::new(part.file());
        out.write(part.file(), &header(node, first))?;
        Ok(Self {
            segment: Segment::new(dir, first),
            part,
            out,
            offsets: CommitOffsets::default(),
            size: HEADER as u64,
            synced: 0,
            record: Vec::new(),
        })
    }

    fn push(&mut self, commit: &Commit) -> io::Result<()> {
        let parts = commit.encode_record_vectored(&mut self.record);
        let size: usize = parts.iter().map(|part| part.len()).sum();
        self.offsets.push(commit, self.size);
        self.size += size as u64;
        if commit.pieces.iter().any(|it| it.entry.entry_type == EntryType::OUTCOME) {
            // A write's value may be read soon.
            self.out.cached_until = self.size;
        }
        let file = self.part.file();
        parts.iter().try_for_each(|part| self.out.write(file, part))?;
        let written = self.out.written();
        if written - self.synced >= wal::background_step(size as u64) {
            file.sync_data()?;
            if self.out.cached_until <= self.synced {
                // The file system may have no direct I/O.
                platform::uncache(file, self.synced..written);
            }
            self.synced = written;
        }
        Ok(())
    }

    /// Gives the file its final name, and returns the offsets of its commits.
    pub(crate) fn finish(mut self) -> io::Result<CommitOffsets> {
        self.out.flush(self.part.file())?;
        self.part.finish()?;
        write_offsets(&self.segment.dir, self.segment.first, &self.offsets, self.size)?;
        Ok(self.offsets)
    }
}

fn write_offsets(dir: &Path, first: u64, offsets: &CommitOffsets, size: u64) -> io::Result<()> {
    let mut part = TempFile::create(dir, first, OFFSETS)?;
    part.out.write_all(&offsets.encode(size))?;
    part.finish()
}

/// A segment file under a temporary name. It is removed if dropped before it is finished.
struct TempFile {
    path: PathBuf,
    unfinished: PathBuf,
    out: io::BufWriter<File>,
    is_finished: bool,
}

impl TempFile {
    fn create(dir: &Path, first: u64, extension: &str) -> io::Result<Self> {
        let path = files::path(dir, first, extension);
        // Not plain `.unfinished`: the WAL's temporary file has that extension and may exist at the
        // same time.
        let unfinished = path.with_extension(format!("{extension}-{}", wal::UNFINISHED));
        let file = private(OpenOptions::new().create(true).truncate(true).write(true))
            .open(&unfinished)?;
        let out = io::BufWriter::with_capacity(BUFFER, file);
        Ok(Self { path, unfinished, out, is_finished: false })
    }

    fn file(&self) -> &File {
        self.out.get_ref()
    }

    /// Makes the file durable, and gives it its final name.
    fn finish(mut self) -> io::Result<()> {
        self.out.flush()?;
        self.file().sync_all()?;
        fs::rename(&self.unfinished, &self.path)?;
        self.is_finished = true;
        sync_parent(&self.path)
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        if !self.is_finished {
            // An incomplete file only wastes space, which may be scarce.
            let _gone = fs::remove_file(&self.unfinished);
        }
    }
}

/// A handle to a segment's three files. They are opened for each read, because a journal can have
/// more files than a process may hold open.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    dir: PathBuf,
    /// The number in the names of its files: its first entry, or [`files::id_of`] `kept`.
    first: u64,
    kept: Option<KeptSegment>,
}

impl Segment {
    /// Returns the handle of the segment that starts at entry `first`.
    pub(crate) fn new(dir: &Path, first: u64) -> Self {
        Self { dir: dir.to_owned(), first, kept: None }
    }

    pub(crate) fn of_kept(dir: &Path, kept: &KeptSegment) -> Self {
        Self { dir: dir.to_owned(), first: files::id_of(kept), kept: Some(kept.clone()) }
    }

    /// Returns whether it has kept commits, and entry `index` is not among them.
    pub(crate) fn lacks(&self, index: u64) -> bool {
        self.kept.is_some() && self.run_from(index).is_err()
    }

    /// Returns the position of entry `index` in the files, and the end of the consecutive entries that follow.
    fn run_from(&self, index: u64) -> io::Result<(u64, u64)> {
        let found = match &self.kept {
            Some(kept) => {
                let run = kept.run_from(index).filter(|(run, _)| run.start == index);
                run.map(|(run, position)| (position, run.end))
            }
            None => index.checked_sub(self.first).map(|position| (position, u64::MAX)),
        };
        found.ok_or_else(|| damaged("order"))
    }

    /// Fails with [`io::ErrorKind::InvalidData`] unless the records have the header of `node`'s journal.
    pub(crate) fn check_header(&self, node: &PublicKey) -> io::Result<()> {
        if self.reader_from(self.first(), 0)?.has_header(node)? {
            return Ok(());
        }
        let first = self.first;
        Err(DamagedFile { first, entries: first..first, cause: Cause::Header }.into())
    }

    /// Returns a reader at the commit that holds entry `index`, or at an earlier one.
    pub(crate) fn reader_from(&self, index: u64, read_ahead: usize) -> io::Result<SegmentReader> {
        let mut reader = match &self.kept {
            Some(kept) => {
                SegmentReader::open_kept(&self.dir, kept, &KeySource::Segment, read_ahead)
            }
            None => SegmentReader::open(&self.dir, self.first, &KeySource::Segment, read_ahead),
        }?;
        if index > self.first()
            && let Some((first, at)) = self.offsets()?.find(index)
        {
            reader.seek(first, at);
        }
        Ok(reader)
    }

    /// Like [`Self::reader_from`], but quicker. If the offsets file is damaged, the reader may be anywhere.
    pub(crate) fn reader_near(&self, index: u64, read_ahead: usize) -> io::Result<SegmentReader> {
        let [first, at] = offsets::find(&self.file(OFFSETS)?, index)?;
        let mut reader = self.reader_from(self.first(), read_ahead)?;
        reader.seek(first, at);
        Ok(reader)
    }

    /// Reads the commit or the gap that holds entry `index`, unless the segment ends before it.
    pub(crate) fn item_of(&self, index: u64) -> io::Result<Option<Item>> {
        if let Ok(Some(item @ Item::Commit(_))) =
            self.reader_near(index, 0).and_then(|mut it| it.read())
            && item.entries().contains(&index)
        {
            return Ok(Some(item));
        }
        // The offsets file may be missing or damaged. This rebuilds it if so.
        let found = self.offsets()?.find(index);
        let mut reader = self.reader_from(self.first(), 0)?;
        if let Some((first, at)) = found {
            reader.seek(first, at);
        }
        loop {
            match reader.read()? {
                Some(item) if item.entries().end <= index => {}
                item => return Ok(item),
            }
        }
    }

    /// Returns the metadata needed at startup. The cost does not grow with the number of commits.
    pub(crate) fn summary(&self) -> io::Result<SegmentSummary> {
        let size = self.size()?;
        let (next, time) = self.last()?;
        let stored =
            self.file(OFFSETS).and_then(|stored| SegmentSummary::read(&stored, size, next, time));
        match stored {
            Ok(Some(summary)) => Ok(summary),
            _ => self.offsets().map(CommitOffsets::summary),
        }
    }

    /// Returns the index after the last entry and that entry's time, or zeros if there are no
    /// entries.
    pub(crate) fn last(&self) -> io::Result<(u64, u64)> {
        let entries = self.file(ENTRIES)?.metadata()?.len() / Entry::LENGTH as u64;
        let Some(last) = entries.checked_sub(1) else { return Ok((0, 0)) };
        let last = self.entries_from(self.first + last, 1)?;
        let time = last.first().and_then(Entry::from_bytes).map_or(0, |entry| entry.time);
        Ok((self.first + entries, time))
    }

    /// Returns the commit offsets. Rebuilds the offsets file if it is missing, as in older
    /// journals, or belongs to other records.
    pub(crate) fn offsets(&self) -> io::Result<CommitOffsets> {
        let size = self.size()?;
        let stored = fs::read(files::path(&self.dir, self.first, OFFSETS)).ok();
        if let Some(offsets) = stored.and_then(|bytes| CommitOffsets::decode(&bytes, size)) {
            return Ok(offsets);
        }
        let offsets = self.scan_offsets()?;
        if let Err(error) = write_offsets(&self.dir, self.first, &offsets, size) {
            tracing::debug!(%error, "cannot store a segment's commit offsets; the next start will scan for them again");
        }
        Ok(offsets)
    }

    fn scan_offsets(&self) -> io::Result<CommitOffsets> {
        let mut reader = self.reader_from(self.first(), SegmentReader::SEQUENTIAL)?;
        let mut offsets = CommitOffsets::default();
        loop {
            let at = reader.offset();
            match reader.read()? {
                Some(Item::Commit(commit)) => offsets.push(&commit, at),
                Some(Item::Gap(gap)) => offsets.push_gap(&gap, at),
                None => return Ok(offsets),
            }
        }
    }

    /// Reads the keys of these entries, including those that are destroyed.
    pub(crate) fn keys(&self, entries: Range<u64>) -> io::Result<Vec<u8>> {
        let length = EncryptionKeys::LENGTH as u64;
        let (position, _) = self.run_from(entries.start)?;
        let mut keys = vec![0; ((entries.end - entries.start) * length) as usize];
        self.file(KEYS)?.read_exact_at(&mut keys, position * length).map(|()| keys)
    }

    /// Overwrites the keys of these entries with zeros, and returns once that is durable.
    pub(crate) fn destroy(&self, entries: &[u64], degree: Degree) -> io::Result<()> {
        let path = files::path(&self.dir, self.first, KEYS);
        let file = OpenOptions::new().write(true).open(path)?;
        let zeros = match degree {
            Degree::Redact => &[0; EncryptionKeys::LENGTH][EncryptionKeys::LENGTH / 2..],
            Degree::Forget => &[0; EncryptionKeys::LENGTH][..],
        };
        for index in entries {
            let (position, _) = self.run_from(*index)?;
            file.write_all_at(zeros, position.saturating_mul(EncryptionKeys::LENGTH as u64))?;
        }
        file.sync_data()
    }

    /// Writes a new copy of the records in which pieces without keys are emptied.
    pub(crate) fn emptied(
        &self,
        node: &PublicKey,
        items: impl Iterator<Item = io::Result<Item>>,
    ) -> io::Result<RecordsWriter> {
        let mut records = RecordsWriter::create(&self.dir, node, self.first)?;
        for item in items {
            let mut commit = item?.into_commit()?;
            let keyless =
                commit.pieces.iter_mut().filter(|it| it.hidden.keys == Hidden::EMPTIED.keys);
            keyless.for_each(|piece| piece.hidden = Hidden::EMPTIED);
            records.push(&commit)?;
        }
        Ok(records)
    }

    /// Index of the first entry.
    pub(crate) fn first(&self) -> u64 {
        self.kept.as_ref().map_or(self.first, |it| it.span().start)
    }

    /// Returns the number in the names of its files.
    pub(crate) const fn id(&self) -> u64 {
        self.first
    }

    /// Returns the size of the records file in bytes.
    pub(crate) fn size(&self) -> io::Result<u64> {
        Ok(self.file(RECORDS)?.metadata()?.len())
    }

    /// Reads up to `max` entries starting at `index`, without reading their records. The result is
    /// empty if the file ends before `index`.
    pub(crate) fn entries_from(&self, index: u64, max: usize) -> io::Result<Vec<EntryBytes>> {
        let file = self.file(ENTRIES)?;
        let (skip, end) = self.run_from(index)?;
        let stored = file.metadata()?.len() / Entry::LENGTH as u64;
        let left =
            usize::try_from(stored.saturating_sub(skip).min(end - index)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(max).saturating_mul(Entry::LENGTH)];
        file.read_exact_at(&mut bytes, skip.saturating_mul(Entry::LENGTH as u64))?;
        Ok(bytes.as_chunks().0.to_vec())
    }

    fn file(&self, extension: &str) -> io::Result<File> {
        File::open(files::path(&self.dir, self.first, extension))
    }
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the journal's records are damaged: {what}"))
}

/// Size of the write buffer for entries and for keys.
const BUFFER: usize = 32 << 10;
