//! The conditions that a search puts to a Bloom filter.

use std::io::{Read, Seek};

use cmtp_view::Terms;

use crate::search::{Filter, TargetPattern};
use crate::summary::bloom::{BloomFile, Fact, Groups, Slot};

/// Conditions that must all hold. Each has alternatives, and an alternative is a list of terms that a call must have.
#[derive(Clone, Debug, Default)]
pub struct BloomQuery {
    conditions: Vec<Vec<Vec<Slot>>>,
}

impl BloomQuery {
    /// The reason that a search for a text is slow, if its query is empty.
    pub const SCAN_REASON: &str = "this search reads every call; a text in ASCII with six or more consecutive letters or digits is quicker";

    /// Returns the conditions of `filter`.
    pub fn of(filter: &Filter) -> Self {
        let mut query = Self::default();
        query.require(filter.text.as_deref().as_slice(), &[]);
        query.require(&[], &Fact::of_id(filter.id.as_deref().unwrap_or_default()));
        query.require(&[], filter.user.as_deref().map(Fact::Sender).as_slice());
        let of_target = |it: &TargetPattern| {
            // The last elements are the rarest.
            Vec::from_iter(it.names().rev().flat_map(|name| Fact::Element(name).terms()))
        };
        query.require_any(filter.target.iter().map(of_target).collect());
        query
    }

    /// Requires one of `texts`, in any case, or one of `facts`. It does nothing if a text is too short, too long or
    /// not ASCII, because only a scan finds that.
    pub fn require(&mut self, texts: &[&str], facts: &[Fact<'_>]) {
        let of_text = |text: &&str| {
            let has_terms = text.is_ascii() && text.len() <= Terms::TEXT_MAX;
            let mut terms = Vec::from_iter(Terms::of(text.as_bytes()).filter(|_| has_terms));
            terms.sort_unstable();
            terms.dedup();
            terms
        };
        let of_facts = facts.iter().map(|fact| fact.terms().to_vec());
        self.require_any(texts.iter().map(of_text).chain(of_facts).collect());
    }

    fn require_any(&mut self, mut all: Vec<Vec<u64>>) {
        all.dedup();
        if !all.is_empty() && all.iter().all(|terms| !terms.is_empty()) {
            let slots = |terms: Vec<u64>| terms.into_iter().take(TERMS_MAX).map(Slot::of).collect();
            self.conditions.push(all.into_iter().map(slots).collect());
        }
    }

    /// Returns whether it rules out no call.
    pub const fn is_empty(&self) -> bool {
        self.conditions.is_empty()
    }

    /// Returns the groups in which a call may meet all conditions, or `None` if `file` is damaged.
    ///
    /// The term that rules out a file is tried first in the next one, because calls resemble each other.
    pub fn probe(&mut self, file: &mut BloomFile<impl Read + Seek>) -> Option<Groups> {
        let mut groups = Groups::ALL;
        for position in 0..self.conditions.len() {
            let mut any = Groups::default();
            for terms in &mut self.conditions[position] {
                any.0 |= narrow(groups, terms, file)?.0;
            }
            groups = any;
            if groups.is_empty() {
                self.conditions[..=position].rotate_right(1);
                break;
            }
        }
        Some(groups)
    }
}

/// Returns those of `groups` that may have all `terms`.
fn narrow(
    mut groups: Groups,
    terms: &mut [Slot],
    file: &mut BloomFile<impl Read + Seek>,
) -> Option<Groups> {
    for position in 0..terms.len() {
        groups.0 &= file.groups_with(&terms[position])?.0;
        if groups.is_empty() {
            terms[..=position].rotate_right(1);
            break;
        }
    }
    Some(groups)
}

/// Each term of a text that is present costs a page.
const TERMS_MAX: usize = 64;
