//! Compares each list of inner calls with the calls that name its parent.

use std::collections::BTreeMap;

use cmtp_spec::{EntryFlags, EntryType, Step};

use crate::audit::finding::{Finding, What};
use crate::chain::Link;
use crate::hash::Digest;
use crate::inner_calls::{
    Child, Children, EndedCall, Joiner, Malformed, Parent, Parents, WAIT_MAX, is_interrupted,
};
use crate::mesh::ForwardedTarget;
use crate::receipt::Entry;

/// A fault in a tree of calls. An `entry` is the latest one of an inner call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TreeFault {
    /// A field is malformed.
    #[error(transparent)]
    Field(#[from] Malformed),
    /// A listed entry is missing, has another F, or belongs to a message with other ancestors.
    #[error("the call lists entry {0} as an inner call, but that is missing or another message")]
    Missing(u64),
    /// An inner call is not in the list of its parent.
    #[error("entry {0} is an inner call of this call, which does not list it")]
    Unlisted(u64),
    /// A parent has `no-effect`, and one of its inner writes does not.
    #[error(
        "the call states that it had no effect, but its inner write at entry {0} may have had one"
    )]
    Effect(u64),
    /// An inner write began while its parent had no open intent.
    #[error("the entry begins an inner write, but its parent has ended or has no intent")]
    NoParent,
}

/// The facts that the layers of one message state about its tree.
#[derive(Clone, Debug, Default)]
pub(crate) struct TreeFacts {
    parents: Option<Result<Parents, Malformed>>,
    /// The hash of its dispatch layer, if that is an API's.
    dispatch: Option<Digest>,
    children: Option<Result<Children, Malformed>>,
}

/// The inner calls whose parent has not ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trees {
    ended: Joiner<Latest>,
    /// By their first entry.
    open: BTreeMap<u64, (Parents, Latest)>,
    /// The last entry but one of each unreadable message that is open or was interrupted, by its first entry.
    unread: BTreeMap<u64, Child>,
}

/// One entry of a message.
#[derive(Clone, Copy)]
pub(crate) struct TreeEntry<'a> {
    pub(crate) index: u64,
    pub(crate) begin: u64,
    pub(crate) entry: &'a Entry,
    /// `None` if the message can't be read.
    pub(crate) facts: Option<&'a TreeFacts>,
    /// The time until which the journal is pruned, if it is.
    pub(crate) pruned_until: Option<u64>,
}

/// The latest entry of an inner call.
#[derive(Clone, Copy, Debug)]
struct Latest {
    child: Child,
    /// The entry before it, if the call was interrupted. The node may close it after its parent has listed it.
    before: Option<Child>,
    may_have_effect: bool,
}

impl Latest {
    fn is(&self, listed: &Child) -> bool {
        self.child == *listed || self.before == Some(*listed)
    }
}

impl TreeFacts {
    /// Reads the layers of a message's first record.
    pub(crate) fn begin(&mut self, links: &[Link]) {
        self.parents = Parents::of(links);
    }

    pub(crate) fn ancestors(&self) -> &[Parent] {
        match &self.parents {
            Some(Ok(parents)) => &parents.0,
            _ => &[],
        }
    }

    /// Reads the next layer, which has the hash `head`.
    pub(crate) fn push(&mut self, link: &Link, head: Digest) {
        if link.step() == Step::DISPATCH && self.dispatch.is_none() {
            self.dispatch = link.http_subject().map(|_| head);
        } else if self.dispatch.is_some()
            && let Some(children) = Children::in_last_layer(link)
        {
            self.children = Some(children);
        }
    }
}

impl Trees {
    /// Checks the next entry of a message. `is_gone` says whether a listed call is erased, expired or pruned.
    pub(crate) fn push(
        &mut self,
        next: TreeEntry<'_>,
        is_gone: impl Fn(&Child) -> bool,
    ) -> Vec<Finding> {
        let TreeEntry { index, begin, entry, facts, pruned_until } = next;
        self.ended.push(begin, entry);
        let child = Child { index, seal: entry.seal };
        let before = self.open.remove(&begin).map(|(_, latest)| latest.child);
        if facts.is_none() && !entry.ends_message() {
            self.unread.insert(begin, child);
        } else if !is_interrupted(entry) {
            self.unread.remove(&begin);
        }
        // A forwarder's copy has the list of the peer's journal.
        let Some(facts) = facts.filter(|_| !ForwardedTarget::is_opcode(entry.opcode)) else {
            return Vec::new();
        };
        let mut faults = Vec::new();
        let parents = facts.parents.clone().transpose().unwrap_or_else(|malformed| {
            faults.extend((begin == index).then_some(TreeFault::Field(malformed)));
            None
        });
        let is_intent = entry.entry_type == EntryType::INTENT;
        // [INR-32] The parent's intent may be pruned.
        if let Some(parent) = parents.as_ref().and_then(|it| it.0.last()).filter(|_| is_intent)
            && pruned_until.is_none_or(|time| time.saturating_add(WAIT_MAX) < entry.time)
            && !self.ended.is_open(parent.message_id)
        {
            faults.push(TreeFault::NoParent);
        }
        let before = before.filter(|_| is_interrupted(entry));
        let latest = Latest { child, before, may_have_effect: is_intent || entry.claims_id() };
        if entry.ends_message() {
            let call = EndedCall { begin, index, message_id: entry.message_id, parents };
            faults.extend(self.compare(&call, entry, facts, is_gone));
            self.ended.hold(call, latest);
        } else if let Some(parents) = parents {
            self.open.insert(begin, (parents, latest));
        }
        faults.into_iter().map(|fault| Finding::at(index, What::Tree(fault))).collect()
    }

    /// Compares the list of a call that has ended with the calls that name it.
    fn compare(
        &mut self,
        call: &EndedCall,
        entry: &Entry,
        facts: &TreeFacts,
        is_gone: impl Fn(&Child) -> bool,
    ) -> Vec<TreeFault> {
        let Some(dispatch) = facts.dispatch else { return Vec::new() };
        let ended = self.ended.take(call, dispatch);
        let listed = match &facts.children {
            Some(Ok(children)) => &children.0[..],
            Some(Err(malformed)) => return vec![TreeFault::Field(*malformed)],
            // [INR-31] A crash leaves no list.
            None if ended.is_empty() || is_interrupted(entry) => return Vec::new(),
            None => &[],
        };
        let above = call.parents.as_ref().map_or(&[][..], |it| &it.0[..]);
        let is_child = |parents: &Parents| {
            parents.0.split_last().is_some_and(|(last, rest)| {
                last.dispatch == dispatch && last.message_id == call.message_id && rest == above
            })
        };
        let open = self.open.values().map(|(parents, latest)| (parents, *latest));
        let all = ended.iter().map(|it| (&it.parents, it.value)).chain(open);
        let named = Vec::from_iter(all.filter(|it| is_child(it.0)).map(|it| it.1));
        // [INR-30] An auditor MUST compare both directions.
        let is_missing = |child: &&Child| {
            !named.iter().any(|it| it.is(child))
                && !is_gone(child)
                && !self.unread.values().any(|it| it == *child)
                && !self.ended.may_have_dropped(child.index)
        };
        let missing = listed.iter().filter(is_missing).map(|it| TreeFault::Missing(it.index));
        let unlisted = named.iter().filter(|it| !listed.iter().any(|child| it.is(child)));
        let unlisted = unlisted.map(|it| TreeFault::Unlisted(it.child.index));
        // [INR-32]
        let denies_effect = entry.flags.0 & EntryFlags::NO_EFFECT.0 != 0;
        let effects = named.iter().filter(|it| denies_effect && it.may_have_effect);
        missing.chain(unlisted).chain(effects.map(|it| TreeFault::Effect(it.child.index))).collect()
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use cmtp_spec::{Opcode, Status};

    use super::*;

    /// Audits entries such as `intent:ba` or `outcome:a=1,2`, and returns the findings.
    ///
    /// `ba` is the call `b` below `a`, and its list follows `=`. A listed `7!` has another F. A kind that ends
    /// with `*` can't be read, `?` adds `outcome-unknown`, and `-` adds `no-effect`.
    fn audit(entries: &str) -> Vec<(u64, TreeFault)> {
        let seal = |index: u64| Digest::of(&index.to_be_bytes());
        let mut trees = Trees::default();
        let mut begins = BTreeMap::new();
        let mut gone = Vec::new();
        let mut findings = Vec::new();
        for (index, word) in (0..).zip(entries.split(' ')) {
            let (kind, call) = word.split_once(':').unwrap();
            let (name, list) = call.split_once('=').map_or((call, None), |it| (it.0, Some(it.1)));
            let parent = |it: u8| Parent {
                api: "a".to_owned(),
                message_id: [it; 16],
                dispatch: Digest([it; 32]),
            };
            let own = parent(name.as_bytes()[0]);
            let parents = Vec::from_iter(name.bytes().skip(1).rev().map(parent));
            let child = |it: &str| {
                let index = it.trim_end_matches('!').parse().unwrap();
                Child { index, seal: if it.ends_with('!') { Digest::ZERO } else { seal(index) } }
            };
            let facts = TreeFacts {
                parents: (!parents.is_empty()).then_some(Ok(Parents(parents))),
                dispatch: Some(own.dispatch),
                children: list
                    .map(|it| Ok(Children(it.split_terminator(',').map(child).collect()))),
            };
            let flags = match kind.trim_end_matches('*').as_bytes().last() {
                Some(b'?') => EntryFlags::OUTCOME_UNKNOWN,
                Some(b'-') => EntryFlags::NO_EFFECT,
                _ => EntryFlags(0),
            };
            let entry = Entry {
                entry_type: EntryType::from_name(kind.trim_end_matches(['*', '?', '-'])).unwrap(),
                opcode: Opcode::SW,
                flags,
                status: Status::OK,
                layers: 4,
                time: index,
                message_id: own.message_id,
                seal: seal(index),
            };
            let facts = Some(&facts).filter(|_| !kind.ends_with('*'));
            gone.extend(
                (facts.is_none() && entry.ends_message())
                    .then_some(Child { index, seal: entry.seal }),
            );
            let begin = *begins.entry(name).or_insert(index);
            let next = TreeEntry { index, begin, entry: &entry, facts, pruned_until: None };
            findings.extend(trees.push(next, |child| gone.contains(child)));
        }
        let fault = |it: Finding| match it.what {
            What::Tree(fault) => Some((it.index?, fault)),
            _ => None,
        };
        findings.into_iter().filter_map(fault).collect()
    }

    /// [INR-30] [INR-31] [INR-32]
    #[test]
    fn a_list_must_have_exactly_the_calls_that_name_its_parent() {
        use TreeFault::{Effect, Missing, NoParent, Unlisted};
        let table: [(&str, &[(u64, TreeFault)]); 21] = [
            ("exchange:a=", &[]),
            ("exchange:cba exchange:ba=0 exchange:da exchange:a=1,2", &[]),
            ("intent:a intent:ba outcome:ba intent:ca outcome:ca outcome:a=2,4", &[]),
            ("exchange:ba exchange:yx exchange:a=0 exchange:x=1", &[]),
            ("exchange*:ba exchange:a=0", &[]),
            ("exchange:ba exchange*:a", &[]),
            // A crash.
            ("intent:a intent:ba outcome:ba intent:ca outcome?:a outcome?:ca", &[]),
            ("exchange:ba exchange:x", &[]),
            // A full disk.
            ("intent:a intent:ba outcome?:ba outcome:a=1", &[]),
            ("intent:a intent*:ba outcome?*:ba outcome:a=1", &[]),
            ("intent:a intent:ba outcome:ba outcome:a=1", &[(3, Missing(1)), (3, Unlisted(2))]),
            ("exchange:ba exchange:a=0,7", &[(1, Missing(7))]),
            ("exchange:ba exchange:a=0!", &[(1, Missing(0)), (1, Unlisted(0))]),
            ("exchange*:ba exchange:a=0!", &[(1, Missing(0))]),
            ("exchange:ba exchange:yx exchange:a=1", &[(2, Missing(1)), (2, Unlisted(0))]),
            ("exchange:cba exchange:a=0", &[(1, Missing(0))]),
            ("exchange:ba exchange:a", &[(1, Unlisted(0))]),
            ("intent:a intent:ba outcome:a=", &[(2, Unlisted(1))]),
            ("intent:a outcome:a= intent:ba outcome:ba", &[(2, NoParent)]),
            ("intent:a intent:ba outcome:ba outcome-:a=2", &[(3, Effect(2))]),
            ("intent:a intent:ba outcome-:ba outcome-:a=2", &[]),
        ];
        for (entries, findings) in table {
            assert_eq!(audit(entries), findings, "{entries}");
        }
    }
}
