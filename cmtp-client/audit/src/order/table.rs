//! The auditor's view of one service's rows, which may have gaps.

use std::collections::HashMap;

use cmtp_codec::Digest;

/// Rows by the digest of their names.
#[derive(Clone, Debug, Default)]
pub(super) struct Table<T> {
    /// `None` is a row whose value is unknown.
    rows: HashMap<Digest, Option<T>>,
    /// Whether a write could not be read. If so, a name without a row is unknown rather than
    /// unused.
    has_gap: bool,
}

impl<T: Clone + Default> Table<T> {
    /// Returns `None` if the value is unknown.
    pub(super) fn get(&self, name: &str) -> Option<T> {
        let row = self.rows.get(&Digest::of(name.as_bytes())).cloned();
        row.unwrap_or_else(|| (!self.has_gap).then(T::default))
    }

    pub(super) fn set(&mut self, name: &str, row: T) {
        self.rows.insert(Digest::of(name.as_bytes()), Some(row));
    }

    pub(super) fn forget(&mut self, name: &str) {
        self.rows.insert(Digest::of(name.as_bytes()), None);
    }

    pub(super) fn forget_all(&mut self) {
        *self = Self { rows: HashMap::new(), has_gap: true };
    }
}
