//! A cache of tables for the keys that sign most often.

use std::sync::{Arc, Mutex, MutexGuard};

use crate::key::{PrecomputedKey, PublicKey};

/// A fixed number of slots, each with the table of at most one key.
///
/// Anyone can make keys, so a key must earn its table. That takes [`THRESHOLD`] more valid signatures
/// than the other keys of its slot have made meanwhile. Building tables therefore adds at most 2 % to
/// the time spent on verification, whatever keys are used.
pub(super) struct KeyCache([Mutex<Slot>; SLOTS]);

struct Slot {
    table: Option<Arc<PrecomputedKey>>,
    /// The key that would get the slot next.
    candidate: PublicKey,
    /// The candidate's signatures minus those of the other keys.
    lead: u32,
}

impl KeyCache {
    pub(super) const fn new() -> Self {
        Self(
            [const { Mutex::new(Slot { table: None, candidate: PublicKey([0; 32]), lead: 0 }) };
                SLOTS],
        )
    }

    /// Returns the table of `key`, if it has one.
    pub(super) fn table(&self, key: &PublicKey) -> Option<Arc<PrecomputedKey>> {
        let mut slot = self.slot(key)?;
        let table = Arc::clone(slot.table.as_ref().filter(|table| table.public() == *key)?);
        slot.lead = slot.lead.saturating_sub(1);
        Some(table)
    }

    /// Counts a valid signature of a key without a table, and builds the table once it is earned.
    pub(super) fn count(&self, key: &PublicKey) {
        let is_earned = self.slot(key).is_some_and(|mut slot| slot.count(key));
        if is_earned
            && let Ok(table) = PrecomputedKey::new(*key)
            && let Some(mut slot) = self.slot(key)
        {
            slot.table = Some(Arc::new(table));
        }
    }

    /// Returns the slot of `key`, unless it is in use. A forked process may never see it released.
    fn slot(&self, key: &PublicKey) -> Option<MutexGuard<'_, Slot>> {
        self.0[usize::from(key.0[0]) % SLOTS].try_lock().ok()
    }
}

impl Slot {
    /// Counts a signature, and returns whether its key has earned the slot.
    fn count(&mut self, key: &PublicKey) -> bool {
        if self.lead == 0 {
            self.candidate = *key;
        }
        self.lead = if self.candidate == *key { self.lead + 1 } else { self.lead - 1 };
        self.lead %= THRESHOLD;
        self.lead == 0 && self.candidate == *key
    }
}

/// With 128 KiB for each table, the cache holds at most 8 MiB.
const SLOTS: usize = 64;
/// A table costs as much as five verifications, which is 2 % of this number.
const THRESHOLD: u32 = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::SigningKey;

    #[test]
    fn a_key_earns_its_table_and_loses_it_only_to_a_busier_one() {
        let cache = KeyCache::new();
        let mut same_slot = keys().filter(|key| usize::from(key.0[0]) % SLOTS == 0);
        let [first, second] = [(); 2].map(|()| same_slot.next().unwrap_or(PublicKey([0; 32])));
        let has_table = |key| cache.table(key).is_some_and(|table| table.public() == *key);

        (1..THRESHOLD).for_each(|_| cache.count(&first));
        assert!(!has_table(&first));
        cache.count(&first);
        assert!(has_table(&first) && !has_table(&second));

        for _ in 0..2 * THRESHOLD {
            cache.count(&second);
            assert!(has_table(&first));
        }
        (0..THRESHOLD).for_each(|_| cache.count(&second));
        assert!(has_table(&second) && !has_table(&first));
    }

    #[test]
    fn many_keys_get_a_bounded_number_of_tables() {
        let cache = KeyCache::new();
        let keys: Vec<_> = keys().take(4 * SLOTS).collect();
        let tables = || keys.iter().filter(|key| cache.table(key).is_some()).count();

        (1..THRESHOLD).for_each(|_| keys.iter().for_each(|key| cache.count(key)));
        assert_eq!(tables(), 0);
        keys.iter().for_each(|key| (0..2 * THRESHOLD).for_each(|_| cache.count(key)));
        assert!((SLOTS / 2..=SLOTS).contains(&tables()), "{}", tables());
    }

    fn keys() -> impl Iterator<Item = PublicKey> {
        let seed = |number: u32| crate::Digest::of(&number.to_be_bytes()).0;
        (0..).filter_map(move |number| Some(SigningKey::from_seed(&seed(number)).ok()?.public()))
    }
}
