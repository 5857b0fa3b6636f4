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
    places: HashMap<u64, Place>,
    hasher: RandomState,
    /// Commitments whose consents have been erased since the node started.
    erased: HashMap<PublicKey, Random>,
}

/// The location of a persona's first commitment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Committed {
    /// In the consent at this journal index.
    At(u64),
    /// Only in memory, because the consent was erased.
    To(Random),
}

/// A journal index, with the lowest bit set if the persona was revoked by its recovery key.
#[derive(Clone, Copy, Debug)]
struct Place(u64);

impl Place {
    /// The index for a persona whose consent is unknown.
    const NOWHERE: u64 = u64::MAX >> 1;

    const fn index(self) -> u64 {
        self.0 >> 1
    }

    const fn is_stolen(self) -> bool {
        self.0 & 1 == 1
    }

    const fn at(self, index: u64) -> Self {
        Self(index << 1 | self.0 & 1)
    }
}

impl Commitments {
    pub(crate) fn len(&self) -> u64 {
        self.places.len() as u64
    }

    pub(crate) fn has(&self, persona: &PublicKey) -> bool {
        self.places.contains_key(&self.hash(persona))
    }

    pub(crate) fn find(&self, persona: &PublicKey) -> Option<Committed> {
        if let Some(recovery) = self.erased.get(persona) {
            return Some(Committed::To(*recovery));
        }
        let index = self.places.get(&self.hash(persona))?.index();
        (index != Place::NOWHERE).then_some(Committed::At(index))
    }

    /// Records the commitment in the consent at `index`.
    pub(crate) fn take(&mut self, persona: &PublicKey, index: u64) {
        let place = self.place(persona);
        // [SES-18] A later commitment of a persona MUST NOT replace its first one.
        *place = place.at(index.min(place.index()));
    }

    /// Preserves the commitment in the consent at `index`, which is about to be erased.
    pub(crate) fn keep(&mut self, persona: &PublicKey, index: u64, recovery: Random) {
        if self.find(persona) == Some(Committed::At(index)) {
            self.erased.insert(*persona, recovery);
        }
    }

    pub(crate) fn is_stolen(&self, persona: &PublicKey) -> bool {
        self.places.get(&self.hash(persona)).is_some_and(|place| place.is_stolen())
    }

    pub(crate) fn revoke(&mut self, persona: &PublicKey) {
        self.place(persona).0 |= 1;
    }

    fn place(&mut self, persona: &PublicKey) -> &mut Place {
        let hash = self.hash(persona);
        self.places.entry(hash).or_insert(Place(Place::NOWHERE << 1))
    }

    fn hash(&self, persona: &PublicKey) -> u64 {
        self.hasher.hash_one(persona.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_commitment_is_found_whatever_becomes_of_its_consent() {
        // [SES-18]
        let mut all = Commitments::default();
        let (one, other) = (PublicKey([1; 32]), PublicKey([2; 32]));
        all.take(&one, 7);
        // Journal order decides, not the order of application.
        all.take(&one, 5);
        all.take(&one, 9);
        assert_eq!((all.find(&one), all.find(&other)), (Some(Committed::At(5)), None));
        all.keep(&one, 7, Random([7; 32]));
        assert_eq!(all.find(&one), Some(Committed::At(5)));
        all.keep(&one, 5, Random([5; 32]));
        all.take(&one, 11);
        assert_eq!(all.find(&one), Some(Committed::To(Random([5; 32]))));
        all.revoke(&one);
        all.revoke(&other);
        assert!(all.is_stolen(&one) && all.is_stolen(&other));
        // If the consent was erased before the node started, only the revocation is known.
        assert_eq!((all.find(&other), all.len()), (None, 2));
    }
}
