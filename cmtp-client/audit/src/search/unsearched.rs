//! The count of the requests that might match.

use std::collections::BTreeMap;

use crate::search::request::{Content, Request};

/// The requests of which too little is readable to apply the filters.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Unsearched {
    /// The requests that still have content, by their reason.
    pub groups: BTreeMap<String, UnsearchedGroup>,
    /// The number of erased and expired requests.
    pub erased: usize,
}

/// The requests that have the same reason.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct UnsearchedGroup {
    /// Their number.
    pub count: usize,
    /// The first ten, each as its node's number in a fleet and its entry.
    pub first_entries: Vec<(Option<u32>, u64)>,
}

impl Unsearched {
    /// [WHD-11] The clause for each search for text. It has no count, because Bloom filters skip most calls unread.
    #[doc(hidden)]
    pub const MASKED_NOTE: &'static str =
        "masked passwords and tokens were not searched, nor any other text under a mask";

    pub(super) fn add(&mut self, request: &Request, node: Option<u32>) {
        if matches!(request.content, Content::Redacted | Content::Forgotten | Content::Expired) {
            self.erased += 1;
            return;
        }
        let mut reason = request.unsearched();
        // A reason may name a coding or a charset, and callers choose those.
        if self.groups.len() >= REASONS_MAX && !self.groups.contains_key(&reason) {
            "other reasons".clone_into(&mut reason);
        }
        let group = self.groups.entry(reason).or_default();
        group.count += 1;
        if group.first_entries.len() < ENTRIES_KEPT {
            group.first_entries.push((node, request.index));
        }
    }

    /// Returns whether the filters could be applied to every request.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.erased == 0
    }
}

const REASONS_MAX: usize = 16;
const ENTRIES_KEPT: usize = 10;
