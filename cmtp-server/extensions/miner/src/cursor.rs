//! A position in a file, with fingerprints by which the file is recognized under any name.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

use aws_lc_rs::digest::{Context, SHA256};
use cmtp_codec::Digest;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::records::{End, Next, Record, Records};
use crate::source::QueuePosition;

/// Hashes of the bytes before a position.
#[derive(Clone, Debug, Default)]
pub(super) struct Fingerprint {
    pub(super) at: u64,
    /// The hash of the last 4 KiB, which is cheap enough to check before each read.
    pub(super) tail: String,
    /// The hash of all bytes. Older saved positions lack it.
    pub(super) whole: Option<String>,
}

/// The result of comparing a file with a [`Fingerprint`].
pub(super) enum Match {
    /// The bytes match. Contains the running hash up to the position.
    Same(Box<Context>),
    /// The tail matches, but earlier bytes differ.
    Edited,
    Other,
}

/// Hashes of the first and the latest records that were read from a file. They survive most edits
/// and any change of encoding.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Samples(Vec<u64>);

/// The first `length` bytes of a file, which may be growing.
pub(super) struct Prefix<'a> {
    file: &'a File,
    offset: u64,
    length: u64,
}

impl Fingerprint {
    pub(super) fn has_tail(&self, file: &File) -> io::Result<bool> {
        Ok(tail_hash(file, self.at)?.is_some_and(|hash| hash == self.tail))
    }

    /// Reads all of `file` up to the position, unless its tail differs.
    pub(super) fn compare(&self, file: &File) -> io::Result<Match> {
        if !self.has_tail(file)? {
            return Ok(Match::Other);
        }
        let mut digest = new_digest();
        extend(&mut digest, file, 0, self.at)?;
        Ok(match &self.whole {
            Some(whole) if *whole == hex(&digest) => Match::Same(digest),
            None => Match::Same(digest),
            Some(_) if self.has_tail(file)? => Match::Edited,
            // The file was truncated meanwhile.
            Some(_) => Match::Other,
        })
    }
}

impl Samples {
    pub(super) fn add(&mut self, records: &[Record]) {
        let first = records.len().min(SAMPLES);
        let latest = records.len().saturating_sub(SAMPLES).max(first);
        self.0.extend(records[..first].iter().chain(&records[latest..]).map(sample));
        if self.0.len() > 2 * SAMPLES {
            self.0.drain(SAMPLES..self.0.len() - SAMPLES);
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Counts the sampled records that are in `file`.
    pub(super) fn count_in(&self, file: &File) -> io::Result<usize> {
        let mut missing = self.0.clone();
        each_record(file, file.metadata()?.len(), |record| {
            let hash = sample(&record);
            missing.retain(|other| *other != hash);
            !missing.is_empty()
        })?;
        Ok(self.0.len() - missing.len())
    }

    /// Returns whether `file` starts with the first sampled record.
    pub(super) fn start(&self, file: &File) -> io::Result<bool> {
        let mut is_same = false;
        each_record(file, file.metadata()?.len(), |record| {
            is_same = self.0.first() == Some(&sample(&record));
            false
        })?;
        Ok(is_same)
    }

    /// Returns whether `file` has records, and begins like the sampled file.
    pub(super) fn continue_from(&self, file: &File) -> io::Result<bool> {
        let mut first = Self::of(file, file.metadata()?.len())?.0;
        first.truncate(SAMPLES);
        Ok(!first.is_empty() && self.0.starts_with(&first))
    }

    /// Samples the first `length` bytes of a file.
    pub(super) fn of(file: &File, length: u64) -> io::Result<Self> {
        let mut samples = Self::default();
        each_record(file, length, |record| {
            samples.add(&[record]);
            true
        })?;
        Ok(samples)
    }
}

impl<'a> Prefix<'a> {
    pub(super) const fn new(file: &'a File, length: u64) -> Self {
        Self { file, offset: 0, length }
    }
}

impl Read for Prefix<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = self.length.saturating_sub(self.offset).min(buffer.len() as u64);
        let read = self.file.read_at(&mut buffer[..wanted as usize], self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

impl Seek for Prefix<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let offset = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(by) => self.offset.checked_add_signed(by),
            SeekFrom::End(by) => self.length.checked_add_signed(by),
        };
        self.offset = offset.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}

/// Calls `visit` until it returns false.
fn each_record(file: &File, length: u64, mut visit: impl FnMut(Record) -> bool) -> io::Result<()> {
    let mut records =
        Records::resume(Prefix::new(file, length), End::Complete, QueuePosition::default(), None)?;
    loop {
        let wants_more = match records.next()? {
            Next::Record(record) => visit(record),
            Next::Skipped => true,
            Next::Unfinished(_) | Next::End => false,
        };
        if !wants_more {
            return Ok(());
        }
    }
}

fn sample(record: &Record) -> u64 {
    let digest = Digest::of(record.text.trim().as_bytes()).0;
    u64::from_be_bytes(digest.first_chunk().copied().unwrap_or_default())
}

/// The hash of the last bytes before `at`, or `None` if the file is shorter.
pub(super) fn tail_hash(file: &File, at: u64) -> io::Result<Option<String>> {
    let from = at.saturating_sub(TAIL);
    let bytes = read_range(file, from, at)?;
    Ok((bytes.len() as u64 == at - from).then(|| HEXLOWER.encode(&Digest::of(&bytes).0)))
}

/// The bytes of a range, or fewer if the file ends before.
pub(super) fn read_range(file: &File, from: u64, to: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    Prefix { file, offset: from, length: to }.read_to_end(&mut bytes)?;
    Ok(bytes)
}

pub(super) fn new_digest() -> Box<Context> {
    Box::new(Context::new(&SHA256))
}

/// Adds a range of a file to a running hash.
pub(super) fn extend(digest: &mut Context, file: &File, from: u64, to: u64) -> io::Result<()> {
    let (mut input, mut block) = (Prefix { file, offset: from, length: to }, vec![0; 64 * 1024]);
    loop {
        match input.read(&mut block)? {
            0 => return Ok(()),
            length => digest.update(&block[..length]),
        }
    }
}

pub(super) fn hex(digest: &Context) -> String {
    HEXLOWER.encode(digest.clone().finish().as_ref())
}

/// Saved positions depend on this value.
pub(super) const TAIL: u64 = 4096;
/// Records sampled at each end.
const SAMPLES: usize = 16;
