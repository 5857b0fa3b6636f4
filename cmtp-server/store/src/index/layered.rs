//! A merged view of layers of rows.

use std::cmp::Ordering;
use std::io;

use crate::index::StoredRow;

/// A key with its value, or with `None` if the row was removed.
pub(super) type Change = (Vec<u8>, Option<StoredRow>);

/// Merges two ascending sequences. A row in `over` hides the row with the same key in `under`.
pub(super) fn layered(
    over: impl Iterator<Item = Change>,
    under: impl Iterator<Item = io::Result<Change>>,
) -> impl Iterator<Item = io::Result<Change>> {
    let (mut over, mut under) = (over.peekable(), under.peekable());
    std::iter::from_fn(move || {
        let order = match (over.peek(), under.peek()) {
            (Some((key, _)), Some(Ok((hidden, _)))) => key.cmp(hidden),
            (Some(_), None) => Ordering::Less,
            (None, _) | (_, Some(Err(_))) => Ordering::Greater,
        };
        if order.is_gt() {
            return under.next();
        }
        if order.is_eq() {
            under.next();
        }
        over.next().map(Ok)
    })
}
