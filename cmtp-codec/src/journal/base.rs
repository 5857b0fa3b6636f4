//! The base of a journal: the index from which it is complete, and the commits that it has kept before that
//! (`cmtp-spec/spec/17-journal.md`, section Pruning).

use std::fmt::Write;
use std::ops::Range;
use std::sync::Arc;

use cmtp_spec::uses;
use data_encoding::{BASE64, HEXLOWER};

use crate::journal::{Hidden, Record};
use crate::log::{Levels, Tile};
use crate::{Digest, PublicKey, Signature, SigningKey};

/// The content of the file `base`. The default is that of a complete journal, which has no such file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Base {
    /// The journal has every entry from this index on.
    pub index: u64,
    /// The log has its tiles from this leaf on. It is a multiple of [`Tile::FULL`].
    pub log_start: u64,
    /// The tree of the first [`Base::edge_size`] entries.
    pub edge: Levels,
    /// The first entry of each commit that has opened a log, and that log's number.
    pub logs: Vec<(u64, u32)>,
    /// Earlier bases, at most one a day, and this one. Each has its index, and the time of the entry before that.
    pub times: Vec<(u64, u64)>,
    /// The segments of kept commits, in the order of their entries.
    pub segments: Vec<KeptSegment>,
    /// The node's root key and the layer key that has signed, if this was read from a file.
    pub signed_by: Option<(PublicKey, PublicKey)>,
}

/// A segment whose commits are not consecutive. Its entries and keys are stored without gaps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptSegment {
    /// The number in the names of its files.
    pub number: u64,
    /// Each run of entries, with the position of its first one in the files. There is at least one.
    runs: Arc<[(Range<u64>, u64)]>,
}

impl Base {
    /// The first line of the file.
    pub const FIRST_LINE: &str = "cmtp journal base v0";

    /// Returns the size of the edge for the base `index`. All entries from there on are stored.
    pub const fn edge_size(index: u64) -> u64 {
        index.saturating_sub(1) / Tile::FULL as u64 * Tile::FULL as u64
    }

    /// Returns the time of the last entry before the base, in microseconds since 1970, or 0 if there is none.
    pub fn time(&self) -> u64 {
        self.times.last().map_or(0, |(_, time)| *time)
    }

    /// Returns the first segment that has an entry from `index` on.
    pub fn segment_from(&self, index: u64) -> Option<&KeptSegment> {
        self.segments.get(self.segments.partition_point(|it| it.span().end <= index))
    }

    /// Returns the first consecutive entries from `index` on that the journal has. Beyond the base, they have no end.
    pub fn stored_from(&self, index: u64) -> Range<u64> {
        let kept = self.segment_from(index).and_then(|it| it.run_from(index));
        kept.map_or(index.max(self.index)..u64::MAX, |(run, _)| run)
    }

    /// Returns those of `entries` that the journal has, in ascending runs.
    pub fn stored(&self, entries: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let runs = std::iter::successors(Some(self.stored_from(entries.start)), |run| {
            (run.end < u64::MAX).then(|| self.stored_from(run.end))
        });
        runs.map(move |it| it.start..it.end.min(entries.end)).take_while(|it| !it.is_empty())
    }

    /// Returns the last consecutive entries before `end` that the journal has. `end` is at most the base.
    pub fn stored_before(&self, end: u64) -> Option<Range<u64>> {
        let segments = &self.segments[..self.segments.partition_point(|it| it.span().start < end)];
        let runs = &segments.last()?.runs;
        let (run, _) = runs[..runs.partition_point(|(it, _)| it.start < end)].last()?;
        Some(run.start..run.end.min(end))
    }

    /// Returns whether the entry `index` has left the journal.
    pub fn is_pruned(&self, index: u64) -> bool {
        index < self.index && self.stored_from(index).start != index
    }

    /// [PRU-4] Returns whether `record` is left over from a message whose other entries may be pruned.
    pub fn is_remnant(&self, record: &Record) -> bool {
        record.begin < self.index
            && record.entry.is_of_message()
            && record.hidden.keys == Hidden::EMPTIED.keys
    }

    /// Returns the number of stored entries before `index`.
    pub fn position(&self, index: u64) -> u64 {
        let before = self.segments.iter().map(|it| match it.run_from(index) {
            Some((_, position)) => position,
            None => it.entries(),
        });
        before.sum::<u64>() + index.saturating_sub(self.index)
    }

    /// [PRU-1] Returns the file for the node with the root key `node`.
    pub fn sign(&self, node: &PublicKey, key: &SigningKey) -> String {
        let Self { index, log_start, .. } = self;
        let mut text = format!("{}\nnode {node}\nindex {index}\n", Self::FIRST_LINE);
        // Writing to a string does not fail.
        let _infallible = writeln!(text, "log-start {log_start}");
        for (tile, hashes) in self.edge.partial() {
            let hashes = Vec::from_iter(hashes.iter().flat_map(|it| it.0));
            let _infallible = writeln!(text, "edge {} {}", tile.level, BASE64.encode(&hashes));
        }
        for (first, number) in &self.logs {
            let _infallible = writeln!(text, "log {first} {number}");
        }
        for (index, time) in &self.times {
            let _infallible = writeln!(text, "time {index} {time}");
        }
        for segment in &self.segments {
            let _infallible = write!(text, "kept {}", segment.number);
            for run in segment.runs() {
                let _infallible = write!(text, " {}-{}", run.start, run.end - 1);
            }
            text.push('\n');
        }
        let signature = key.sign(uses::BASE, &Digest::of(text.as_bytes()).0);
        text + &format!("{SIGNATURE}{} {}\n", key.public(), HEXLOWER.encode(&signature.0))
    }

    /// Parses a file. Returns `None` if it is malformed, or not signed by the key that it names. The caller must
    /// check [`Base::signed_by`].
    pub fn read(file: &[u8]) -> Option<Self> {
        let file = str::from_utf8(file).ok()?.strip_suffix('\n')?;
        let (text, last) = file.split_at(file.rfind('\n')? + 1);
        let (signer, signature) = last.strip_prefix(SIGNATURE)?.split_once(' ')?;
        let signer: PublicKey = signer.parse().ok()?;
        let signature = Signature(HEXLOWER.decode(signature.as_bytes()).ok()?.try_into().ok()?);
        signer.verify(uses::BASE, &Digest::of(text.as_bytes()).0, &signature).ok()?;
        let mut lines = text.strip_prefix(Self::FIRST_LINE)?.strip_prefix('\n')?.lines();
        let mut field = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
        let mut base = Self {
            signed_by: Some((field("node")?.parse().ok()?, signer)),
            index: field("index")?.parse().ok()?,
            log_start: field("log-start")?.parse().ok()?,
            ..Self::default()
        };
        let mut levels = Vec::new();
        for line in lines {
            base.read_line(line, &mut levels)?;
        }
        base.edge = Levels::restore(Self::edge_size(base.index), levels)?;
        base.is_well_formed().then_some(base)
    }

    fn read_line(&mut self, line: &str, levels: &mut Vec<Vec<Digest>>) -> Option<()> {
        let (name, rest) = line.split_once(' ')?;
        let (number, rest) = rest.split_once(' ')?;
        match name {
            "edge" => {
                let level = usize::from(number.parse::<u8>().ok()?);
                let bytes = BASE64.decode(rest.as_bytes()).ok()?;
                levels.resize(level, Vec::new());
                levels.push(bytes.as_chunks().0.iter().copied().map(Digest).collect());
            }
            "log" => self.logs.push((number.parse().ok()?, rest.parse().ok()?)),
            "time" => self.times.push((number.parse().ok()?, rest.parse().ok()?)),
            "kept" => {
                let run = |text: &str| {
                    let (first, last) = text.split_once('-')?;
                    Some(first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?)
                };
                let runs = rest.split(' ').map(run).collect::<Option<Vec<_>>>()?;
                self.segments.push(KeptSegment::new(number.parse().ok()?, runs)?);
            }
            _ => return None,
        }
        Some(())
    }

    /// [PRU-1] The segments are in order, and have every entry from the edge to the base.
    fn is_well_formed(&self) -> bool {
        let last = self.edge.size()..self.index;
        self.segments.is_sorted_by(|one, next| one.span().end <= next.span().start)
            && self.segments.last().is_some_and(|it| it.span().end == self.index)
            && self.segments.iter().all(|it| it.number < KeptSegment::NUMBER_END)
            && self.stored(last.clone()).map(|it| it.end - it.start).sum::<u64>()
                == last.end - last.start
            && self.log_start <= last.start
            && self.log_start.is_multiple_of(Tile::FULL as u64)
            && self.times.last().is_some_and(|(index, _)| *index == self.index)
    }
}

impl KeptSegment {
    /// The bound of [`Self::number`], and of the index of an entry.
    pub const NUMBER_END: u64 = 1 << 63;

    /// Creates a segment of these entries. Returns `None` if there are none, or if they are out of order.
    pub fn new(number: u64, entries: impl IntoIterator<Item = Range<u64>>) -> Option<Self> {
        let mut runs: Vec<(Range<u64>, u64)> = Vec::new();
        for next in entries {
            match runs.last_mut() {
                _ if next.is_empty() || next.end > Self::NUMBER_END => return None,
                Some((last, _)) if next.start < last.end => return None,
                Some((last, _)) if next.start == last.end => last.end = next.end,
                Some(&mut (Range { start, end }, position)) => {
                    runs.push((next, position + end - start));
                }
                None => runs.push((next, 0)),
            }
        }
        (!runs.is_empty()).then(|| Self { number, runs: runs.into() })
    }

    /// Returns the range from its first entry to its last.
    pub fn span(&self) -> Range<u64> {
        let ends = self.runs.first().zip(self.runs.last());
        ends.map_or(0..0, |((first, _), (last, _))| first.start..last.end)
    }

    /// Returns its runs of consecutive entries.
    pub fn runs(&self) -> impl Iterator<Item = Range<u64>> {
        self.runs.iter().map(|(run, _)| run.clone())
    }

    /// Returns the number of its entries.
    pub fn entries(&self) -> u64 {
        self.runs.last().map_or(0, |(run, position)| position + run.end - run.start)
    }

    /// Returns its first consecutive entries from `index` on, and the position at which they start in the files.
    pub fn run_from(&self, index: u64) -> Option<(Range<u64>, u64)> {
        let (run, position) = self.runs.get(self.runs.partition_point(|it| it.0.end <= index))?;
        let start = run.start.max(index);
        Some((start..run.end, position + start - run.start))
    }
}

const SIGNATURE: &str = "signature ";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn sample() -> Base {
        let mut edge = Levels::default();
        (0..512_u32).for_each(|it| edge.push(Digest::of(&it.to_be_bytes()), |_, _| {}));
        let segments = [(7, vec![0..2, 2..3, 40..45]), (3, vec![100..101, 510..520])];
        Base {
            index: 520,
            log_start: 256,
            edge,
            logs: vec![(0, 0), (40, 9)],
            times: vec![(300, 5), (520, 8)],
            segments: segments.map(|(number, runs)| KeptSegment::new(number, runs).unwrap()).into(),
            signed_by: None,
        }
    }

    #[test]
    fn lookups_agree_with_a_list_of_the_stored_entries() {
        let base = sample();
        let all = Vec::from_iter([0..3, 40..45, 100..101, 510..530].into_iter().flatten());
        for index in 0..530 {
            let before = all.partition_point(|it| *it < index);
            assert_eq!(base.is_pruned(index), !all.contains(&index));
            assert_eq!(base.position(index), before as u64);
            assert_eq!(Vec::from_iter(base.stored(index..530).flatten()), all[before..]);
            let last = base.stored_before(index.min(520)).map(|it| it.end - 1);
            assert_eq!(last, all[..before].iter().copied().rfind(|it| *it < 520));
        }
    }

    #[test]
    fn only_an_unchanged_and_well_formed_file_is_read() {
        // [PRU-1]
        let node = SigningKey::from_seed(&[1; 32]).unwrap().public();
        let key = SigningKey::from_seed(&[2; 32]).unwrap();
        let file = sample().sign(&node, &key).into_bytes();
        assert_eq!(
            Base::read(&file),
            Some(Base { signed_by: Some((node, key.public())), ..sample() })
        );
        for at in 0..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert_eq!(Base::read(&changed), None, "{at}");
            assert_eq!(Base::read(&file[..at]), None, "{at}");
        }
        let changes: [fn(&mut Base); 6] = [
            |it| it.segments.reverse(),
            |it| it.segments[1] = KeptSegment::new(3, [100..101, 513..520]).unwrap(),
            |it| it.segments.truncate(1),
            |it| it.log_start = 768,
            |it| it.times.truncate(1),
            |it| it.edge = Levels::default(),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let mut base = sample();
            change(&mut base);
            assert_eq!(Base::read(base.sign(&node, &key).as_bytes()), None, "{number}");
        }
    }
}
