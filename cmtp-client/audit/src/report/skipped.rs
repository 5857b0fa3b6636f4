//! The writes that an audit could not check, for display.

use std::collections::BTreeMap;

use cmtp_codec::audit::{Unchecked, UncheckedReason};
use serde_json::{Value, json};

/// A total for each reason, and the first writes one by one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Skipped {
    listed: Vec<Unchecked>,
    totals: BTreeMap<UncheckedReason, Total>,
}

#[derive(Clone, Debug)]
struct Total {
    count: u64,
    first: u64,
}

impl Skipped {
    pub(super) fn add(&mut self, write: Unchecked) {
        let total = Total { count: 0, first: write.index };
        self.totals.entry(write.reason).or_insert(total).count += 1;
        if self.listed.len() < LISTED_MAX {
            self.listed.push(write);
        }
    }

    /// Returns one line for each reason.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        self.totals.iter().map(|(reason, Total { count, first })| match count {
            1 => format!("not checked: the write at entry {first}: {reason}"),
            _ => format!("not checked: {count} writes, the first at entry {first}: {reason}"),
        })
    }

    pub(super) fn json(&self) -> Value {
        let write = |it: &Unchecked| json!({ "index": it.index, "kind": it.reason.kind() });
        self.listed.iter().map(write).collect()
    }
}

/// Retention can make most writes of a journal unreadable.
const LISTED_MAX: usize = 1000;
