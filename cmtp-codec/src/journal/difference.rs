//! A version of the configuration or the policies, as its difference from an earlier one
//! (`cmtp-spec/spec/17-journal.md`, section Differences).

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use bytes::{BufMut, Bytes};
use cmtp_spec::EntryType;

use crate::hash::Digest;
use crate::journal::Record;

/// The content of a `config-difference` or `policy-difference` entry.
#[derive(Clone, Debug)]
pub struct Difference {
    /// The entry of the earlier version.
    pub previous: u64,
    digest: Digest,
    steps: Bytes,
}

/// Reconstructs each version of the configuration and the policies from a journal's entries, in their order.
#[derive(Clone, Debug, Default)]
pub struct SettingReader {
    /// The last readable versions, newest first.
    configs: VecDeque<Bytes>,
    policies: VecDeque<Bytes>,
}

/// One version of the configuration or the policies.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RecordedSetting {
    /// `config` or `policy`, also if the entry is a difference.
    pub kind: EntryType,
    /// The whole content, if it can be read.
    pub content: Option<Bytes>,
}

impl Difference {
    /// Encodes the difference of `new` from `old`, which is the version in the entry `previous`. Returns `None`
    /// if either is too large for a reader.
    pub fn encode(previous: u64, old: &[u8], new: &[u8]) -> Option<Vec<u8>> {
        if old.len().max(new.len()) > RESULT_MAX {
            return None;
        }
        let mut offsets = HashMap::new();
        let mut offset = 0;
        for line in lines(old) {
            offsets.entry(line).or_insert(offset);
            offset += line.len();
        }
        let mut out = Vec::new();
        out.put_u64(previous);
        out.put_slice(&Digest::of(new).0);
        let mut copied = 0..0;
        let mut own = Vec::new();
        // [JRN-29] The bytes of a step MUST be whole lines of the result.
        for line in lines(new) {
            if own.is_empty() && old[copied.end..].starts_with(line) {
                copied.end += line.len();
            } else if let Some(&start) = offsets.get(line) {
                put_step(&mut out, copied, &std::mem::take(&mut own));
                copied = start..start + line.len();
            } else {
                own.extend_from_slice(line);
            }
        }
        put_step(&mut out, copied, &own);
        Some(out)
    }

    /// Decodes the content of an entry. [`Self::apply`] checks the steps.
    pub fn parse(content: &Bytes) -> Option<Self> {
        let (previous, rest) = content.split_first_chunk::<8>()?;
        let (digest, steps) = rest.split_first_chunk::<32>()?;
        let steps = content.slice(content.len() - steps.len()..);
        Some(Self { previous: u64::from_be_bytes(*previous), digest: Digest(*digest), steps })
    }

    /// [JRN-28] Returns the new version, unless the difference is malformed or `old` is another version.
    pub fn apply(&self, old: &[u8]) -> Option<Bytes> {
        let mut new = Vec::new();
        let mut left = &self.steps[..];
        while !left.is_empty() {
            let offset = take_number(&mut left)?;
            let copied = old.get(offset..)?.get(..take_number(&mut left)?)?;
            let count = take_number(&mut left)?;
            let (own, rest) = left.split_at_checked(count)?;
            left = rest;
            if new.len() + copied.len() + own.len() > RESULT_MAX {
                return None;
            }
            new.extend_from_slice(copied);
            new.extend_from_slice(own);
        }
        (Digest::of(&new) == self.digest).then(|| new.into())
    }
}

impl SettingReader {
    /// Reads the next record. Returns `None` unless it is a version of the configuration or the policies.
    pub fn read(&mut self, record: &Record) -> Option<RecordedSetting> {
        let entry = &record.entry;
        let kind = entry.setting()?;
        let content = record.hidden.content(&entry.seal).filter(|it| Digest::of(it) == entry.seal);
        let content = content.and_then(|content| self.expand(entry.entry_type, content));
        Some(RecordedSetting { kind, content })
    }

    /// Like [`Self::read`], for the decrypted `content` of such an entry. Returns the whole content.
    pub fn expand(&mut self, entry_type: EntryType, content: Bytes) -> Option<Bytes> {
        let last = match entry_type {
            EntryType::CONFIG | EntryType::CONFIG_DIFFERENCE => &mut self.configs,
            _ => &mut self.policies,
        };
        let whole = match entry_type {
            EntryType::CONFIG | EntryType::POLICY => content,
            _ => {
                let difference = Difference::parse(&content)?;
                last.iter().find_map(|old| difference.apply(old))?
            }
        };
        last.push_front(whole.clone());
        last.truncate(VERSIONS_TRIED);
        Some(whole)
    }
}

impl Record {
    /// [JRN-28] Returns the digest of the whole version that a readable difference states, and otherwise F.
    pub fn setting_digest(&self) -> Digest {
        let seal = self.entry.seal;
        let content = self.entry.is_difference().then(|| self.hidden.content(&seal)).flatten();
        content.as_ref().and_then(Difference::parse).map_or(seal, |it| it.digest)
    }
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split_inclusive(|byte| *byte == b'\n')
}

fn put_step(out: &mut Vec<u8>, copied: Range<usize>, own: &[u8]) {
    // `RESULT_MAX` bounds each number.
    for number in [copied.start, copied.len(), own.len()] {
        out.put_u32(number as u32);
    }
    out.put_slice(own);
}

fn take_number(left: &mut &[u8]) -> Option<usize> {
    let (number, rest) = left.split_first_chunk::<4>()?;
    *left = rest;
    usize::try_from(u32::from_be_bytes(*number)).ok()
}

/// Twice `policy-bytes-max`, which leaves room for the names of the files.
const RESULT_MAX: usize = 16 << 20;
/// [JRN-29] A node may not have known of the last versions, which were in flight.
const VERSIONS_TRIED: usize = 4;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn difference(old: &[u8], new: &[u8]) -> Bytes {
        Difference::encode(7, old, new).unwrap().into()
    }

    #[test]
    fn a_difference_has_its_steps_in_order() {
        // [JRN-28] [JRN-29]
        let new = b"b\nnew\na\n";
        let steps: [&[u8]; 3] =
            [&[0; 12], b"\0\0\0\x02\0\0\0\x02\0\0\0\x04new\n", b"\0\0\0\0\0\0\0\x02\0\0\0\0"];
        let expected =
            [&7_u64.to_be_bytes()[..], &Digest::of(new).0[..], &steps.concat()[..]].concat();
        assert_eq!(difference(b"a\nb\n", new), expected);
    }

    #[test]
    fn any_version_is_reconstructed_and_no_damaged_one() {
        // [JRN-28]
        let text = |seed: u8| {
            let random = Digest::of(&[seed]).0;
            let bytes = random.iter().map(|it| b"ab\n\n"[usize::from(it % 4)]);
            Vec::from_iter(bytes.take(usize::from(seed % 33)))
        };
        for seed in 0..200 {
            let old = text(seed);
            let new = text(seed / 3);
            let encoded = difference(&old, &new);
            assert_eq!(Difference::parse(&encoded).unwrap().apply(&old).unwrap(), new);
            for at in 0..encoded.len() {
                let mut changed = encoded.to_vec();
                changed[at] ^= 0x81;
                for damaged in [Bytes::from(changed), encoded.slice(..at)] {
                    let result = Difference::parse(&damaged).and_then(|it| it.apply(&old));
                    assert!(result.is_none_or(|it| it == new), "{seed} {at}");
                }
            }
        }
    }

    #[test]
    fn the_size_follows_the_change_and_not_the_setting() {
        let size = |count: usize| {
            let lines = Vec::from_iter((0..count).map(|it| format!("[[key]]\nname = {it}\n")));
            let new =
                [&lines[..3], &lines[4..], &["[[key]]\nname = new\n".to_owned()][..]].concat();
            difference(lines.concat().as_bytes(), new.concat().as_bytes()).len()
        };
        assert_eq!(size(10), size(5_000));
    }

    #[test]
    fn a_reader_finds_the_earlier_version_behind_one_that_was_in_flight() {
        // [JRN-29]
        let mut reader = SettingReader::default();
        reader.expand(EntryType::POLICY, Bytes::from_static(b"a\n"));
        reader.expand(EntryType::POLICY, Bytes::from_static(b"b\n"));
        let next = difference(b"a\n", b"a\nc\n");
        assert_eq!(reader.expand(EntryType::CONFIG_DIFFERENCE, next.clone()), None);
        assert_eq!(reader.expand(EntryType::POLICY_DIFFERENCE, next).unwrap(), "a\nc\n");
    }
}
