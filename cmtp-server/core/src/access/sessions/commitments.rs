//! An index of recovery commitments in the journal.
//!
//! Personas are free to create, so each must cost the node very little memory.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use cmtp_codec::PublicKey;
use cmtp_codec::session::Random;

/// Maps each persona to the consent with its first recovery commitment, and tracks which personas a
/// recovery key has revoked.
#[derive(Debug, Default)]
pub(crate) struct Commitments {
    /// Keyed by a hash with a per-process secret, so that an attacker can't construct a collision.
    entries: HashMap<u64, CommitmentEntry>,
    hasher: RandomState,
    /// Commitments whose consents have been erased since the node started.
    erased: HashMap<PublicKey, Random>,
}

/// The location of a persona's first commitment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitmentLocation {
    /// In the consent at this journal index.
    Journal(u64),
    /// Only in memory, because the consent was erased.
    Memory(Random),
}

/// A journal index, with the lowest bit set if the persona was revoked by its recovery key.
#[derive(Clone, Copy, Debug)]
struct CommitmentEntry(u64);

impl CommitmentEntry {
    /// The index for a persona whose consent is unknown.
    const NO_INDEX: u64 = u64::MAX >> 1;

    const fn index(self) -> u64 {
        self.0 >> 1
    }

    const fn is_stolen(self) -> bool {
        self.0 & 1 == 1
    }

    const fn with_index(self, index: u64) -> Self {
        Self(index << 1 | self.0 & 1)
    }
}

impl Commitments {
    pub(crate) fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(crate) fn has(&self, persona: &PublicKey) -> bool {
        self.entries.contains_key(&self.hash(persona))
    }

    pub(crate) fn find(&self, persona: &PublicKey) -> Option<CommitmentLocation> {
        if let Some(recovery) = self.erased.get(persona) {
            return Some(CommitmentLocation::Memory(*recovery));
        }
        let index = self.entries.get(&self.hash(persona))?.index();
        (index != CommitmentEntry::NO_INDEX).then_some(CommitmentLocation::Journal(index))
    }

    /// Records the commitment in the consent at `index`.
    pub(crate) fn insert(&mut self, persona: &PublicKey, index: u64) {
        let entry = self.entry(persona);
        // [SES-18] A later commitment of a persona MUST NOT replace its first one.
        *entry = entry.with_index(index.min(entry.index()));
    }

    /// Preserves the commitment in the consent at `index`, which is about to be erased.
    pub(crate) fn preserve(&mut self, persona: &PublicKey, index: u64, recovery: Random) {
        if self.find(persona) == Some(CommitmentLocation::Journal(index)) {
            self.erased.insert(*persona, recovery);
        }
    }

    pub(crate) fn is_stolen(&self, persona: &PublicKey) -> bool {
        self.entries.get(&self.hash(persona)).is_some_and(|entry| entry.is_stolen())
    }

    pub(crate) fn revoke(&mut self, persona: &PublicKey) {
        self.entry(persona).0 |= 1;
    }

    fn entry(&mut self, persona: &PublicKey) -> &mut CommitmentEntry {
        let hash = self.hash(persona);
        self.entries.entry(hash).or_insert(CommitmentEntry(CommitmentEntry::NO_INDEX << 1))
    }

    fn hash(&self, persona: &PublicKey) -> u64 {
        self.hasher.hash_one(persona.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_commitment_survives_later_ones_and_erasure() {
        // [SES-18]
        let mut all = Commitments::default();
        let (one, other) = (PublicKey([1; 32]), PublicKey([2; 32]));
        all.insert(&one, 7);
        // Journal order decides, not the order of application.
        all.insert(&one, 5);
        all.insert(&one, 9);
        assert_eq!(
            (all.find(&one), all.find(&other)),
            (Some(CommitmentLocation::Journal(5)), None)
        );
        all.preserve(&one, 7, Random([7; 32]));
        assert_eq!(all.find(&one), Some(CommitmentLocation::Journal(5)));
        all.preserve(&one, 5, Random([5; 32]));
        all.insert(&one, 11);
        assert_eq!(all.find(&one), Some(CommitmentLocation::Memory(Random([5; 32]))));
        all.revoke(&one);
        all.revoke(&other);
        assert!(all.is_stolen(&one) && all.is_stolen(&other));
        // If the consent was erased before the node started, only the revocation is known.
        assert_eq!((all.find(&other), all.len()), (None, 2));
    }
}
