//! Finds the damaged files of a journal, for a backup and for a repair. It is much quicker than
//! [`super::check_journal`], because it does not verify the messages.

use std::path::Path;

use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Degree, Erasure, Expired, Expiry, Record};
use cmtp_journal::{Cause, DamagedFile, ErasedEntries, Gap, Item, KeySource, Reader, Remains};

use crate::journal::signers::SignatureCheck;
use crate::journal::{JournalOpenError, read_error};

/// The damage in a journal, and the erasures that it records.
#[derive(Default)]
pub struct Survey {
    pub damaged: Vec<DamagedFile>,
    /// The number of entries.
    pub entries: u64,
    /// Whether the damage may hide an erasure or an expiry.
    pub has_lost_notes: bool,
    /// The content keys that are destroyed, and those that may be.
    contents: Expired,
    /// The same for the keys of the cores.
    cores: Expired,
}

impl Survey {
    /// Reads the journal in `dir`. Without `signatures`, it misses most damage to entries.
    pub fn read(
        dir: &Path,
        node: PublicKey,
        mut signatures: Option<&mut SignatureCheck>,
    ) -> Result<Self, JournalOpenError> {
        let mut survey = Self::default();
        let mut reader = Reader::new(dir, node, KeySource::Segment);
        let mut files = Vec::new();
        while let Some(item) = reader.next_item().map_err(read_error)? {
            let first = reader.file();
            if files.last().is_none_or(|(_, last)| *last != first) {
                files.push((item.entries().start, first));
            }
            match item {
                Item::Commit(it) if signatures.as_mut().is_some_and(|all| !all.is_signed(&it)) => {
                    survey.add_gap(&Gap::of_entries(first, it));
                }
                Item::Commit(commit) => {
                    for (index, piece) in (commit.first..).zip(&commit.pieces) {
                        survey.add_piece(first, index, piece);
                    }
                }
                Item::Gap(gap) => survey.add_gap(&gap),
            }
        }
        survey.entries = reader.next_index();
        survey.add_destroyed_keys(&files);
        Ok(survey)
    }

    /// Returns whether an entry of the journal erases the entry `index` to at least `degree`.
    pub fn is_erased(&self, index: u64, degree: Degree) -> bool {
        match degree {
            Degree::Redact => self.contents.is_noted(index),
            Degree::Forget => self.cores.is_noted(index),
        }
    }

    fn add_gap(&mut self, gap: &Gap) {
        gap.damage.add_to(&mut self.damaged);
        self.has_lost_notes |= match &gap.remains {
            Remains::Entries(commit) => {
                commit.pieces.iter().any(|it| ErasedEntries::is_note(&it.entry))
            }
            // The end of a write-ahead log does not say how many entries it had.
            Remains::Records(_) | Remains::Nothing(_) => {
                !matches!(gap.damage.cause, Cause::Header | Cause::Base)
            }
        };
    }

    fn add_piece(&mut self, first: u64, index: u64, piece: &Record) {
        let keys = &piece.hidden.keys;
        let is_lost_note = ErasedEntries::is_note(&piece.entry) && !piece.is_readable();
        self.has_lost_notes |= is_lost_note;
        if is_lost_note || piece.has_damaged_key() {
            damaged_key(first, index).add_to(&mut self.damaged);
        }
        if !keys.has_content() {
            self.contents.emptied(index);
        }
        if !keys.has_cores() {
            self.cores.emptied(index);
        }
        if let Some(expiry) = Expiry::read(index, piece) {
            self.contents.note(expiry.clone());
            self.cores.note(expiry);
        } else if let Some(degree) = Degree::of(piece.entry.entry_type) {
            let erased = Erasure::read(piece).unwrap_or_default().pieces;
            let pieces = erased.into_iter().filter(|it| *it < index).map(|it| it..=it);
            let erased = Expiry { pieces: pieces.collect(), ..Expiry::default() };
            if degree == Degree::Forget {
                self.cores.note(erased.clone());
            }
            self.contents.note(erased);
        }
    }

    /// [ERA-8] Adds the keys that are zeros without an erasure. `files` has the first entry and the ID of each file.
    fn add_destroyed_keys(&mut self, files: &[(u64, u64)]) {
        if self.has_lost_notes {
            return;
        }
        let mut found = Vec::new();
        for index in self.contents.unnoted().chain(self.cores.unnoted()) {
            let before = &files[..files.partition_point(|(first, _)| *first <= index)];
            damaged_key(before.last().map_or(0, |(_, id)| *id), index).add_to(&mut found);
        }
        found.append(&mut self.damaged);
        found.sort_by_key(|it| it.first);
        found.iter().for_each(|it| it.add_to(&mut self.damaged));
    }
}

pub(super) const fn damaged_key(first: u64, index: u64) -> DamagedFile {
    DamagedFile { first, entries: index..index + 1, cause: Cause::Key }
}
