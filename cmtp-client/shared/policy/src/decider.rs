//! A cache of policy decisions. A caller's requests usually repeat the same input.

use std::cell::RefCell;
use std::sync::Arc;

use cmtp_codec::Fqmn;
use cmtp_spec::limits;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::question::{GrantedBy, is_judged};
use crate::{Decision, Policies, Question, Subject, User};

/// Evaluates one policy set and caches the decisions.
///
/// Each set has its own decider, so a decision never outlives its policies.
#[derive(Debug)]
pub struct Decider {
    policies: Policies,
    cache: Cache<Vec<u8>, Arc<Decision>, BySize>,
}

impl Decider {
    /// Creates a decider with an empty cache.
    pub fn new(policies: Policies) -> Self {
        Self::with_capacity(policies, limits::POLICY_DECISIONS_MAX)
    }

    /// Creates a decider that caches at most `capacity` decisions.
    pub(crate) fn with_capacity(policies: Policies, capacity: u64) -> Self {
        // The cache must be bounded, because anyone can make unlimited identities.
        let cache = Cache::with_weighter(capacity as usize, capacity, BySize);
        Self { policies, cache }
    }

    /// The policies.
    pub const fn policies(&self) -> &Policies {
        &self.policies
    }

    /// Returns the decision for a request, from the cache if possible.
    pub fn decide(&self, question: &Question<'_>) -> Arc<Decision> {
        if !self.policies.is_enabled() || !is_judged(question.target) {
            return Arc::new(self.policies.decide(question));
        }
        let Question { principal, subject, granted, target } = *question;
        let key = Key { kind: granted as u8, principal: &principal.0, subject, target };
        self.cached_or(key, || self.policies.decide(question))
    }

    /// Returns the decision for the user of a shared door, from the cache if possible.
    pub fn decide_user(&self, user: &User, target: &Fqmn) -> Arc<Decision> {
        let key =
            Key { kind: u8::MAX, principal: user.id().as_bytes(), subject: user.subject(), target };
        self.cached_or(key, || self.policies.decide_user(user, target))
    }

    /// [MSH-11] Returns the decision for a request that a peer forwarded. `peer` is that peer's
    /// policy set, and `question` has the subject that the peer vouches for.
    ///
    /// This set can only forbid. Without Cedar, or with an empty set, the peer's set permits nothing.
    pub fn decide_forwarded(&self, peer: &Self, question: &Question<'_>) -> Arc<Decision> {
        let question = Question { granted: GrantedBy::Session, ..*question };
        let own = self.decide(&Question { subject: &Subject::default(), ..question });
        if !own.is_allowed && !own.policies.is_empty() {
            return own;
        }
        if !peer.policies.is_enabled() || !is_judged(question.target) {
            return Arc::new(Decision { is_allowed: false, policies: Vec::new() });
        }
        peer.decide(&question)
    }

    fn cached_or(&self, key: Key<'_>, decide: impl FnOnce() -> Decision) -> Arc<Decision> {
        let cached = ENCODED.with_borrow_mut(|encoded| {
            key.encode(&self.policies, encoded);
            self.cache.get(&encoded[..]).ok_or_else(|| encoded.clone())
        });
        cached.unwrap_or_else(|encoded| {
            let decision = Arc::new(decide());
            self.cache.insert(encoded, Arc::clone(&decision));
            decision
        })
    }

    /// Number of cached decisions.
    #[cfg(all(test, feature = "cedar"))]
    pub(crate) fn cached(&self) -> usize {
        self.cache.len()
    }
}

/// Every input of a decision except the policies.
struct Key<'a> {
    kind: u8,
    principal: &'a [u8],
    subject: &'a Subject,
    target: &'a Fqmn,
}

impl Key<'_> {
    /// Replaces `out` with an unambiguous encoding. Targets that the policies cannot tell apart share
    /// one, so the first write to a new State key needs no evaluation.
    fn encode(&self, policies: &Policies, out: &mut Vec<u8>) {
        out.clear();
        out.push(self.kind);
        out.extend((self.principal.len() as u64).to_be_bytes());
        out.extend(self.principal);
        policies.encode_class(self.target, out);
        self.subject.encode(out);
    }
}

/// Charges one extra cache slot per 16 policies that a decision names, and per KiB of its key. Then
/// 65,536 slots use at most 170 MiB, and usually a tenth of that.
#[derive(Clone, Debug)]
struct BySize;

impl Weighter<Vec<u8>, Arc<Decision>> for BySize {
    fn weight(&self, key: &Vec<u8>, decision: &Arc<Decision>) -> u64 {
        1 + decision.policies.len() as u64 / 16 + key.len() as u64 / 1024
    }
}

thread_local! {
    /// The last key, whose buffer the next lookup uses again.
    static ENCODED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}
