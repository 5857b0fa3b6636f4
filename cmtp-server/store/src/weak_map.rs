//! A map whose values live only as long as someone uses them.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Shares one value among all users of a key.
#[derive(Debug)]
pub struct WeakMap<K, V>(Mutex<HashMap<K, Weak<V>>>);

impl<K: Eq + Hash, V> WeakMap<K, V> {
    /// The value, if it is in use.
    pub fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<Arc<V>>
    where
        K: Borrow<Q>,
    {
        self.0.lock().get(key).and_then(Weak::upgrade)
    }

    /// The value that is in use, or a new one.
    pub fn get_or_insert_with(&self, key: K, new: impl FnOnce() -> V) -> Arc<V> {
        let mut map = self.0.lock();
        if let Some(value) = map.get(&key).and_then(Weak::upgrade) {
            return value;
        }
        // Dead keys are dropped only when the table would grow, which spreads the cost over the
        // insertions.
        if map.len() == map.capacity() {
            map.retain(|_, value| value.strong_count() > 0);
            let live = map.len();
            map.reserve(live);
        }
        let value = Arc::new(new());
        map.insert(key, Arc::downgrade(&value));
        value
    }

    /// All values that are in use.
    pub fn values(&self) -> Vec<Arc<V>> {
        self.0.lock().values().filter_map(Weak::upgrade).collect()
    }
}

impl<K, V> Default for WeakMap<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_shared_until_its_last_user_drops_it() {
        let map = WeakMap::default();
        let first = map.get_or_insert_with(0, || "first");
        for key in 1..10_000 {
            map.get_or_insert_with(key, || "unused");
        }
        assert!(map.0.lock().len() < 100);
        assert_eq!(*map.get_or_insert_with(0, || "second"), "first");
        drop(first);
        assert_eq!((map.get(&0), map.values()), (None, Vec::new()));
    }
}
