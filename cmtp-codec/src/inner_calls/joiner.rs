//! Joins inner calls with their ancestors in one pass over a journal.

use std::collections::{BTreeMap, BTreeSet};

use cmtp_spec::{SECOND, limits};

use crate::hash::Digest;
use crate::inner_calls::Parents;
use crate::receipt::Entry;

/// Holds a value for each inner call that has ended, until an ancestor takes it or its outer call ends.
///
/// An ancestor may have no entry at all, as after a crash. So it also drops a value once no ancestor is open,
/// and none can still begin.
#[derive(Clone, Debug)]
pub struct Joiner<T> {
    /// By the message ID of the outer call. Callers choose IDs, so a list may have several trees.
    held: BTreeMap<[u8; 16], Vec<Held<T>>>,
    /// The ID and the first entry of each message that has not ended.
    open: BTreeSet<([u8; 16], u64)>,
    /// The dispatch hashes of the calls that an erasure has selected.
    selected: BTreeSet<Digest>,
    /// The time of the latest entry.
    time: u64,
    /// The time at which old values were last dropped.
    swept: u64,
    /// The last entry of the newest call that was dropped for its age.
    dropped: Option<u64>,
}

/// A message that has ended, with its place in a tree.
#[derive(Clone, Debug)]
pub struct EndedCall {
    /// The index of its first entry.
    pub begin: u64,
    /// The index of its last entry.
    pub index: u64,
    /// Its message ID.
    pub message_id: [u8; 16],
    /// Its ancestors, if it is an inner call.
    pub parents: Option<Parents>,
}

#[derive(Clone, Debug)]
pub(crate) struct Held<T> {
    begin: u64,
    index: u64,
    time: u64,
    pub(crate) parents: Parents,
    pub(crate) value: T,
}

impl<T> Joiner<T> {
    /// Takes the next entry, whose message begins at `begin`. Call this first, and for every entry.
    pub fn push(&mut self, begin: u64, entry: &Entry) {
        self.time = entry.time;
        // The entry's own message must still count as open.
        if self.swept.saturating_add(SWEEP_INTERVAL) <= self.time {
            self.sweep();
        }
        if entry.is_of_message() && entry.ends_message() {
            self.open.remove(&(entry.message_id, begin));
        } else if entry.is_of_message() {
            self.open.insert((entry.message_id, begin));
        }
    }

    /// [INR-34] Returns the values of the calls that an erasure must add because `call` has ended.
    ///
    /// Those are its descendants if it `is_selected`. They include `call` itself if an ancestor that has already
    /// ended was selected. `dispatch` returns the hash of its dispatch layer.
    pub fn erase(
        &mut self,
        call: EndedCall,
        is_selected: bool,
        dispatch: impl FnOnce() -> Option<Digest>,
        value: impl FnOnce() -> T,
    ) -> Vec<T> {
        let mut ancestors = call.parents.iter().flat_map(|it| &it.0);
        // After a crash, a node may close a parent before its inner calls.
        let is_late = !is_selected && ancestors.any(|it| self.selected.contains(&it.dispatch));
        if is_selected || is_late {
            let dispatch = dispatch();
            self.selected.extend(dispatch);
            let taken = dispatch.map(|it| self.take(&call, it)).unwrap_or_default();
            return taken.into_iter().map(|it| it.value).chain(is_late.then(value)).collect();
        }
        if call.parents.is_some() {
            self.hold(call, value());
        } else if self.held.contains_key(&call.message_id)
            && let Some(dispatch) = dispatch()
        {
            self.take(&call, dispatch);
        }
        Vec::new()
    }

    /// Returns the first entry of the oldest call that it holds.
    pub fn first_held(&self) -> Option<u64> {
        self.held.values().flatten().map(|it| it.begin).min()
    }

    pub(crate) fn hold(&mut self, call: EndedCall, value: T) {
        let EndedCall { begin, index, parents, .. } = call;
        let Some(parents) = parents else { return };
        let Some(outer) = parents.0.first().map(|it| it.message_id) else { return };
        let held = Held { begin, index, time: self.time, parents, value };
        self.held.entry(outer).or_default().push(held);
    }

    /// Removes the descendants of `call`, whose dispatch layer has the hash `dispatch`.
    pub(crate) fn take(&mut self, call: &EndedCall, dispatch: Digest) -> Vec<Held<T>> {
        let outer = call.parents.as_ref().and_then(|it| it.0.first());
        let outer = outer.map_or(call.message_id, |it| it.message_id);
        let Some(held) = self.held.remove(&outer) else { return Vec::new() };
        let (taken, rest): (Vec<_>, Vec<_>) =
            held.into_iter().partition(|it| it.parents.has(dispatch));
        if !rest.is_empty() {
            self.held.insert(outer, rest);
        }
        taken
    }

    pub(crate) fn is_open(&self, id: [u8; 16]) -> bool {
        has_id(&self.open, id)
    }

    /// Returns whether it may have dropped the call that ends at `index`.
    pub(crate) fn may_have_dropped(&self, index: u64) -> bool {
        self.dropped.is_some_and(|dropped| index <= dropped)
    }

    fn sweep(&mut self) {
        self.swept = self.time;
        let Self { held, open, time, dropped, .. } = self;
        held.retain(|_, calls| {
            calls.retain(|call| {
                let is_kept = *time <= call.time.saturating_add(WAIT_MAX)
                    || call.parents.0.iter().any(|it| has_id(open, it.message_id));
                if !is_kept {
                    *dropped = Some(call.index).max(*dropped);
                }
                is_kept
            });
            !calls.is_empty()
        });
    }
}

impl<T> Default for Joiner<T> {
    fn default() -> Self {
        Self {
            held: BTreeMap::new(),
            open: BTreeSet::new(),
            selected: BTreeSet::new(),
            time: 0,
            swept: 0,
            dropped: None,
        }
    }
}

fn has_id(open: &BTreeSet<([u8; 16], u64)>, id: [u8; 16]) -> bool {
    open.range((id, 0)..=(id, u64::MAX)).next().is_some()
}

/// The longest time from an inner call to the first entry of a read above it, in microseconds.
pub(crate) const WAIT_MAX: u64 = (limits::NOT_AFTER_MAX + limits::CLOCK_SKEW_MAX) * SECOND;
const SWEEP_INTERVAL: u64 = 60 * SECOND;

#[cfg(test)]
mod tests {
    use cmtp_spec::{EntryFlags, EntryType, Opcode, Status};

    use super::*;
    use crate::inner_calls::Parent;

    /// Every call has the same ID, and the first byte of its name as its dispatch hash.
    const ID: [u8; 16] = [9; 16];

    fn entry(entry_type: EntryType, message_id: [u8; 16], time: u64) -> Entry {
        let seal = Digest::ZERO;
        let flags = EntryFlags(0);
        let status = Status::OK;
        Entry { entry_type, opcode: Opcode::S, flags, status, layers: 4, time, message_id, seal }
    }

    /// Ends a call such as `cba`, which is `c` below `b` below `a`.
    fn end(joiner: &mut Joiner<&'static str>, name: &'static str, is_selected: bool) -> String {
        let hash = |byte: u8| Digest([byte; 32]);
        let parent = |byte| Parent { api: "a".to_owned(), message_id: ID, dispatch: hash(byte) };
        let parents = Vec::from_iter(name.bytes().skip(1).rev().map(parent));
        let parents = (!parents.is_empty()).then_some(Parents(parents));
        let call = EndedCall { begin: 5, index: 5, message_id: ID, parents };
        joiner.erase(call, is_selected, || name.bytes().next().map(hash), || name).join(" ")
    }

    /// [INR-34]
    #[test]
    fn an_erasure_adds_exactly_the_descendants_even_if_ids_are_equal() {
        let table = [
            (&["cba", "ba", "yx", "da", "a", "x"][..], "a", "cba ba da"),
            (&["cba", "ba", "yx", "da", "a", "x"], "ba", "cba"),
            (&["cba", "ba", "yx", "da", "a", "x"], "cba", ""),
            (&["cba", "yx", "x", "a"], "a", "cba"),
            (&["a", "ba", "yx", "cba", "x"], "a", "ba cba"),
        ];
        for (calls, selected, added) in table {
            let mut joiner = Joiner::default();
            let mut all =
                Vec::from_iter(calls.iter().map(|it| end(&mut joiner, it, *it == selected)));
            all.retain(|it| !it.is_empty());
            assert_eq!(all.join(" "), added, "{calls:?} {selected}");
            assert_eq!(joiner.first_held(), None, "{calls:?} {selected}");
        }
    }

    #[test]
    fn an_orphan_is_dropped_unless_an_ancestor_is_open() {
        for is_open in [false, true] {
            let mut joiner = Joiner::default();
            let first = if is_open { EntryType::SEGMENT } else { EntryType::EXCHANGE };
            joiner.push(4, &entry(first, ID, 0));
            end(&mut joiner, "ba", false);
            joiner.push(6, &entry(EntryType::EXCHANGE, [1; 16], WAIT_MAX));
            assert_eq!(joiner.first_held(), Some(5));
            joiner.push(7, &entry(EntryType::EXCHANGE, [1; 16], 2 * WAIT_MAX));
            assert_eq!(joiner.first_held().is_some(), is_open);
            assert_eq!(joiner.may_have_dropped(5), !is_open);
        }
    }
}
