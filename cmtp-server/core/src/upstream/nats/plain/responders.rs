//! Detection of an API's missing service.

use std::collections::HashSet;

/// The subjects below a prefix that have had responders.
///
/// NATS reports a mistyped subject in the same way as a service that is down, so only earlier replies tell
/// the two apart.
#[derive(Clone, Default)]
pub(super) struct Responders {
    answered: HashSet<String>,
    /// The calls without responders since the last reply.
    misses: u32,
    /// Whether one of those calls was to a subject in `answered`.
    is_lost: bool,
}

impl Responders {
    pub(super) fn are_missing(&self) -> bool {
        self.is_lost || self.answered.is_empty() && self.misses >= FIRST_MISSES
    }

    /// Records a reply.
    pub(super) fn found(&mut self, subject: &str) {
        self.misses = 0;
        self.is_lost = false;
        if !self.answered.contains(subject) {
            if self.answered.len() == SUBJECTS_MAX {
                self.answered.clear();
            }
            self.answered.insert(subject.to_owned());
        }
    }

    /// Records a call without responders.
    pub(super) fn missed(&mut self, subject: &str) {
        self.misses = self.misses.saturating_add(1);
        self.is_lost |= self.answered.contains(subject);
    }
}

/// The calls without responders after which a service that has never replied counts as missing.
const FIRST_MISSES: u32 = 3;
/// A subject may contain an ID, so their number has no other limit.
const SUBJECTS_MAX: usize = 1024;
