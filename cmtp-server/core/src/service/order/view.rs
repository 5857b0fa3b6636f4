//! The state that a write is decided on: the index, overlaid with the changes of earlier writes in
//! the batch.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, Range};
use std::sync::atomic::{AtomicBool, Ordering};

use cmtp_server_store::index::Index;
use cmtp_server_store::refusal::Refusal;

/// Rows that a batch is about to change; `None` removes one.
pub(crate) type PendingRows = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// The rows as the next write sees them.
pub struct View<'a> {
    index: &'a Index,
    pending: &'a PendingRows,
    was_set_back: AtomicBool,
}

/// A row's key, the entry that wrote it (`None` until durable), and its value.
pub(crate) type FoundRow = (Vec<u8>, Option<u64>, Vec<u8>);

impl<'a> View<'a> {
    pub(crate) const fn new(index: &'a Index, pending: &'a PendingRows) -> Self {
        Self { index, pending, was_set_back: AtomicBool::new(false) }
    }

    /// Returns a view of the durable rows only.
    pub const fn durable(index: &'a Index) -> Self {
        Self::new(index, const { &PendingRows::new() })
    }

    /// Records that a value was treated as expired because the clock was set back after its write.
    pub fn note_setback(&self) {
        self.was_set_back.store(true, Ordering::Relaxed);
    }

    /// Whether [`Self::note_setback`] was called.
    pub(super) fn was_set_back(&self) -> bool {
        self.was_set_back.load(Ordering::Relaxed)
    }

    /// Returns the value of the row `key`.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        if let Some(changed) = self.pending.get(key) {
            return Ok(changed.clone());
        }
        let stored = self.index.get(key).map_err(|error| unreadable(&error))?;
        Ok(stored.map(|stored| stored.value))
    }

    /// Returns the first row whose key starts with `prefix`.
    pub fn first_with_prefix(&self, prefix: &[u8]) -> Result<Option<FoundRow>, Refusal> {
        self.first(prefix..&prefix_end(prefix.to_vec()))
    }

    /// Returns the first row whose key is in `keys`.
    pub fn first(&self, keys: Range<&[u8]>) -> Result<Option<FoundRow>, Refusal> {
        if keys.is_empty() {
            return Ok(None);
        }
        let mut from = keys.start.to_vec();
        loop {
            let stored =
                self.index.range(&from..keys.end, 1).map_err(|error| unreadable(&error))?;
            let stored = stored
                .into_iter()
                .next()
                .map(|(key, stored)| (key, Some(stored.entry), stored.value));
            let mut pending = self
                .pending
                .range::<[u8], _>((Bound::Included(&from[..]), Bound::Excluded(keys.end)));
            match (stored, pending.next()) {
                (stored, None) => return Ok(stored),
                (Some(stored), Some((changed, _))) if stored.0 < *changed => {
                    return Ok(Some(stored));
                }
                (_, Some((changed, Some(value)))) => {
                    return Ok(Some((changed.clone(), None, value.clone())));
                }
                (_, Some((removed, None))) => {
                    from.clone_from(removed);
                    from.push(0);
                }
            }
        }
    }
}

/// Returns the exclusive upper bound of all keys that start with `prefix`.
pub fn prefix_end(mut prefix: Vec<u8>) -> Vec<u8> {
    while let Some(last) = prefix.pop() {
        if last < u8::MAX {
            prefix.push(last + 1);
            break;
        }
    }
    prefix
}

/// Logs a storage error, and returns an internal error that does not reveal it to the caller.
pub fn unreadable(error: &io::Error) -> Refusal {
    tracing::error!(%error, "cannot read stored data");
    Refusal::internal("cannot read stored data")
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_server_store::index::Row;

    use super::*;

    #[test]
    fn pending_rows_shadow_durable_rows() {
        let index = Index::default();
        let row = |key: &[u8]| (7, Row { key: key.to_vec(), value: Some(b"old".to_vec()) });
        index.merge([row(b"a"), row(b"c"), row(b"d")], 8);
        let pending =
            PendingRows::from([(b"a".to_vec(), None), (b"c".to_vec(), Some(b"new".to_vec()))]);
        let view = View::new(&index, &pending);
        let first = |from: &[u8], to: &[u8]| view.first(from..to).unwrap();
        assert_eq!(first(b"a", b"z"), Some((b"c".to_vec(), None, b"new".to_vec())));
        assert_eq!((first(b"a", b"b"), first(b"z", b"a")), (None, None));
        let get = |key: &[u8]| view.get(key).unwrap();
        assert_eq!(get(b"a"), None);
        assert_eq!((get(b"c"), get(b"d")), (Some(b"new".to_vec()), Some(b"old".to_vec())));
        assert_eq!(first(b"d", b"z"), Some((b"d".to_vec(), Some(7), b"old".to_vec())));
        let durable = View::durable(&index).first(b"a"..b"z").unwrap();
        assert_eq!(durable, Some((b"a".to_vec(), Some(7), b"old".to_vec())));
    }
}
