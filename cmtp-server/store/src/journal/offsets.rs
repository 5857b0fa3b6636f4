//! The commit offsets of a segment.
//!
//! They are stored in a small `.places` file next to the segment and searched on disk, so neither
//! startup time nor memory grows with the number of commits.

use std::fs::File;
use std::io;

use cmtp_codec::Digest;
use cmtp_codec::journal::Commit;
use cmtp_journal::Gap;
use cmtp_journal::offsets::{HEAD, ROW, words};

/// The offsets of a file's commits, and the metadata needed before they are read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommitOffsets {
    /// First entry index and byte offset of each commit, in ascending order.
    pub(crate) commits: Vec<(u64, u64)>,
    /// First entry index of each commit that opened a transparency log, and that log's number.
    pub(crate) opened: Vec<(u64, u32)>,
    /// Index after the last entry, or 0 if there are no entries.
    pub(crate) next: u64,
    /// Time of the last commit, in microseconds since 1970.
    pub(crate) time: u64,
}

/// The segment metadata needed at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SegmentSummary {
    /// The number of commits.
    pub(crate) commits: u64,
    /// See [`CommitOffsets::opened`].
    pub(crate) opened: Vec<(u64, u32)>,
    /// See [`CommitOffsets::next`].
    pub(crate) next: u64,
    /// See [`CommitOffsets::time`].
    pub(crate) time: u64,
}

impl SegmentSummary {
    /// Reads the summary from the header of an offsets file.
    ///
    /// Returns `None` if the header does not match the records file's `size` and the segment's
    /// `next` and `time`, or if a transparency log was opened in the segment. The whole file must
    /// then be read.
    pub(crate) fn read(file: &File, size: u64, next: u64, time: u64) -> io::Result<Option<Self>> {
        let head = words::<4>(file, 0)?;
        let commits = head[3];
        let length = commits.checked_mul(ROW).and_then(|rows| rows.checked_add(HEAD + DIGEST));
        let is_all = Some(file.metadata()?.len()) == length && head[..3] == [size, next, time];
        Ok(is_all.then(|| Self { commits, opened: Vec::new(), next, time }))
    }
}

impl CommitOffsets {
    /// Returns the first entry and the byte offset of the commit that holds entry `index`, if any.
    pub(crate) fn find(&self, index: u64) -> Option<(u64, u64)> {
        let after = self.commits.partition_point(|(first, _)| *first <= index);
        self.commits[..after].last().copied()
    }

    pub(crate) fn summary(self) -> SegmentSummary {
        let Self { commits, opened, next, time } = self;
        SegmentSummary { commits: commits.len() as u64, opened, next, time }
    }

    /// Adds the next commit, which starts at byte `at`.
    pub(crate) fn push(&mut self, commit: &Commit, at: u64) {
        self.commits.push((commit.first, at));
        self.opened.extend(commit.opened_log().map(|number| (commit.first, number)));
        self.next = commit.first + commit.pieces.len() as u64;
        self.time = commit.time;
    }

    /// Adds damaged commits, which start at byte `at`, as one.
    pub(crate) fn push_gap(&mut self, gap: &Gap, at: u64) {
        let Some(commit) = gap.stand_in() else { return };
        self.commits.push((commit.first, at));
        self.opened.extend(commit.opened_log().map(|number| (commit.first, number)));
        self.next = gap.damage.entries.end;
        self.time = commit.pieces.iter().map(|it| it.entry.time).fold(self.time, u64::max);
    }

    /// Encodes the offsets file for a records file of `size` bytes.
    pub(crate) fn encode(&self, size: u64) -> Vec<u8> {
        let head = [size, self.next, self.time, self.commits.len() as u64];
        let commits = self.commits.iter().flat_map(|&(first, at)| [first, at]);
        let opened = self.opened.iter().flat_map(|&(first, number)| [first, number.into()]);
        let words = head.into_iter().chain(commits).chain(opened);
        let mut bytes: Vec<u8> = words.flat_map(u64::to_be_bytes).collect();
        bytes.extend(Digest::of(&bytes).0);
        bytes
    }

    /// Decodes an offsets file. Returns `None` if it is corrupt or belongs to other records.
    pub(crate) fn decode(bytes: &[u8], size: u64) -> Option<Self> {
        let (bytes, digest) = bytes.split_last_chunk()?;
        if Digest::of(bytes) != Digest(*digest) {
            return None;
        }
        let words: Vec<u64> = bytes.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect();
        let (&[of, next, time, count], words) = words.split_first_chunk()?;
        let (commits, opened) =
            words.split_at_checked(usize::try_from(count).ok()?.checked_mul(2)?)?;
        let commits = commits.as_chunks().0.iter().map(|&[first, at]| (first, at)).collect();
        let opened = opened.as_chunks().0.iter();
        let opened = opened.map(|&[first, number]| Some((first, u32::try_from(number).ok()?)));
        let opened = opened.collect::<Option<_>>()?;
        (of == size).then_some(Self { commits, opened, next, time })
    }
}

/// The size of the digest at the file's end, in bytes.
const DIGEST: u64 = 32;
