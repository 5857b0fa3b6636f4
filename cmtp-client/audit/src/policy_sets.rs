//! The policy sets that an audit knows, and the time for which each was in force.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use cmtp_codec::audit::What;
use cmtp_codec::journal::{Record, SettingReader};
use cmtp_codec::{Digest, PolicyFiles};
use cmtp_policy::{Decider, Policies};
use cmtp_spec::{SECOND, limits};

/// The sets in the journal, and those that the auditor supplies.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolicySets {
    given: BTreeMap<Digest, Arc<Decider>>,
    /// The journal's most recent sets, oldest first. Older ones are evicted, so memory does not grow
    /// with the log.
    journalled: VecDeque<JournalledSet>,
    reader: SettingReader,
}

#[derive(Clone, Debug)]
struct JournalledSet {
    digest: Digest,
    /// The time of its entry.
    since: u64,
    /// `None` if the set is unreadable or invalid.
    decider: Option<Arc<Decider>>,
}

impl PolicySets {
    /// Adds a set that the auditor supplies.
    pub(crate) fn give(&mut self, policies: Policies) {
        self.given.insert(policies.digest(), Arc::new(Decider::new(policies)));
    }

    /// Returns the files of each set that the auditor has supplied.
    pub(crate) fn given_files(&self) -> Vec<PolicyFiles> {
        let listings = self.given.values().map(|it| it.policies().note());
        listings.map(|it| PolicyFiles::from_listing(it).unwrap_or_default()).collect()
    }

    /// Records a set of the journal. An unreadable or invalid set is reported when a message names it.
    pub(crate) fn learn(&mut self, piece: &Record) {
        let digest = piece.setting_digest();
        let content = self.reader.read(piece).and_then(|it| it.content);
        let last = self.journalled.back().and_then(|it| it.decider.as_deref());
        let earlier = Vec::from_iter(last.map(Decider::policies));
        let policies = content.and_then(|it| Policies::from_note_reusing(&it, &earlier).ok());
        let decider = policies.filter(|it| it.digest() == digest).map(Decider::new).map(Arc::new);
        self.journalled.push_back(JournalledSet { digest, since: piece.entry.time, decider });
        if self.journalled.len() > JOURNALLED_MAX {
            self.journalled.pop_front();
        }
    }

    /// Returns the set with this digest, for a request that was admitted at `time`.
    pub(crate) fn at(&self, digest: Digest, time: u64) -> Result<Arc<Decider>, What> {
        let none = Policies::none();
        if digest == none.digest() {
            // [POL-14] After an entry that records a set, the scope alone decides nothing.
            let is_none = self.journalled.back().is_none_or(|last| last.digest == digest);
            return if is_none { Ok(Arc::new(Decider::new(none))) } else { Err(What::NoPolicies) };
        }
        let position = self.journalled.iter().rposition(|set| set.digest == digest);
        let journalled = position.and_then(|at| self.journalled[at].decider.as_ref());
        let decider =
            journalled.or(self.given.get(&digest)).ok_or(What::UnknownPolicies(digest))?;
        // [POL-17] A set takes effect only after its entry is durable.
        let successor = self.journalled.get(position.map_or(0, |at| at + 1));
        let delay = limits::TEAM_CHANGE_DELAY * SECOND;
        match successor.is_some_and(|set| set.since.saturating_add(delay) < time) {
            true => Err(What::ReplacedPolicies(digest)),
            false => Ok(Arc::clone(decider)),
        }
    }
}

/// Number of journal sets to cache. A request completes long before this many newer sets appear.
const JOURNALLED_MAX: usize = 16;
