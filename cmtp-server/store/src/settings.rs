//! Versions of the configuration and the policies. Their entries are never pruned, so a small change of a large
//! version is journalled as a difference.

use std::io;

use bytes::Bytes;
use cmtp_codec::journal::Difference;
use cmtp_spec::EntryType;

use crate::journal::{Draft, History, Journal};
use crate::ledger::RebuildError;

/// A durable version of a setting, or the content of another note.
#[derive(Clone, Debug)]
pub struct Version {
    index: u64,
    /// The whole content.
    pub content: Bytes,
    /// The number of differences since the last whole version.
    differences: usize,
}

impl Version {
    /// [JRN-28] Reads the note `index`, and the entries that it depends on, back to `known` at most. Blocks on the
    /// disk.
    pub fn read(history: &History, index: u64, known: Option<&Self>) -> io::Result<Self> {
        let mut later = Vec::new();
        let mut at = index;
        let mut version = loop {
            if let Some(known) = known.filter(|it| it.index == at) {
                break known.clone();
            }
            let piece = history.piece(at)?;
            let unreadable = || io::Error::other(format!("cannot decrypt entry {at}"));
            let content = piece.hidden.content(&piece.entry.seal).ok_or_else(unreadable)?;
            if !piece.entry.is_difference() {
                break Self { index: at, content, differences: 0 };
            }
            let difference = Difference::parse(&content).filter(|it| it.previous < at);
            let difference = difference.ok_or_else(|| misfit(at))?;
            let previous = difference.previous;
            later.push((at, difference));
            at = previous;
        };
        for (index, difference) in later.into_iter().rev() {
            let content = difference.apply(&version.content).ok_or_else(|| misfit(index))?;
            version = Self { index, content, differences: version.differences + 1 };
        }
        Ok(version)
    }

    /// Returns whether its entry is a difference.
    pub const fn is_difference(&self) -> bool {
        self.differences > 0
    }

    /// Returns the note of `kind` with `content`, as a difference from `last` if that saves much.
    pub fn draft(
        kind: EntryType,
        content: &[u8],
        last: Option<&Self>,
    ) -> Result<Draft, RebuildError> {
        Ok(Note::new(kind, content, last)?.draft)
    }

    /// Journals a set of policies. `last` is the newest set, if it is known, and is then replaced.
    pub async fn record_policies(
        journal: &Journal,
        listing: &[u8],
        last: &mut Option<Self>,
    ) -> Result<(), RebuildError> {
        // [JRN-29] After a failure, the newest set is unknown.
        let before = last.take();
        let Note { draft, differences } = Note::new(EntryType::POLICY, listing, before.as_ref())?;
        let index = journal.record(draft).await?.index;
        *last = Some(Self { index, content: Bytes::copy_from_slice(listing), differences });
        Ok(())
    }

    fn difference(&self, new: &[u8]) -> Option<Vec<u8>> {
        if new.len() < WHOLE_BELOW || self.differences >= DIFFERENCES_MAX {
            return None;
        }
        Difference::encode(self.index, &self.content, new).filter(|it| it.len() < new.len() / 2)
    }
}

/// A version that is not journalled yet.
struct Note {
    draft: Draft,
    differences: usize,
}

impl Note {
    fn new(kind: EntryType, content: &[u8], last: Option<&Version>) -> Result<Self, RebuildError> {
        let difference_type = match kind {
            EntryType::CONFIG => Some(EntryType::CONFIG_DIFFERENCE),
            EntryType::POLICY => Some(EntryType::POLICY_DIFFERENCE),
            _ => None,
        };
        if let Some(entry_type) = difference_type
            && let Some(last) = last
            && let Some(difference) = last.difference(content)
        {
            let draft = Draft::note(entry_type, &difference)?;
            return Ok(Self { draft, differences: last.differences + 1 });
        }
        Ok(Self { draft: Draft::note(kind, content)?, differences: 0 })
    }
}

fn misfit(index: u64) -> io::Error {
    io::Error::other(format!("entry {index} is a difference that can't be applied"))
}

/// A smaller version stays whole, so that it depends on no other entry. This is about 64 policies.
const WHOLE_BELOW: usize = 8 << 10;
/// Bounds the entries that a new leader reads, and that a damaged one affects. With 5,000 policies, the whole
/// versions add 2.5 kB to each change on average.
const DIFFERENCES_MAX: usize = 256;
