//! The authorization rule for every target after admission: the token's scope covers it, and the policies permit it.
//!
//! For a user of the gateway, the policies must permit that user too.

use std::iter;
use std::sync::Arc;

use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Fqmn, Pattern};
use cmtp_policy::{Decision, Readings, User, for_every_caller};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::binding;

use crate::access::policies::{PolicyCaller, denied, denied_to_user};
use crate::access::sessions::Sessions;
use crate::access::token::{Token, TokenKind};

/// One token under one set of policies.
#[derive(Clone, Copy)]
pub(crate) struct Access<'a> {
    pub(crate) token: &'a Token,
    pub(crate) policy_caller: &'a PolicyCaller,
}

impl Access<'_> {
    /// Authorizes a target as if the caller had requested it.
    pub(crate) fn check(self, target: &Fqmn) -> Result<(), Refusal> {
        self.token.covering(target).ok_or_else(|| not_covered(self.token, target))?;
        self.check_policies(target)
    }

    /// [POL-1] Evaluates only the policies, ignoring the scope.
    pub(crate) fn check_policies(self, target: &Fqmn) -> Result<(), Refusal> {
        let decision = self.policy_caller.decide(target);
        if decision.is_allowed { Ok(()) } else { Err(denied(target, &decision)) }
    }

    /// Like [`Self::covers`], and the policies must permit each target too.
    pub(crate) fn admits(self, targets: &[Fqmn]) -> bool {
        self.covers(targets) && targets.iter().all(|it| self.policy_caller.decide(it).is_allowed)
    }

    /// Whether a `forbid` policy matches the target.
    pub(crate) fn is_forbidden(self, target: &Fqmn) -> bool {
        self.policy_caller.decide(target).is_forbidden()
    }

    /// Whether the caller may read every target that `pattern` covers.
    pub(crate) fn may_read_all(self, pattern: &Pattern) -> bool {
        let PolicyCaller { policies, peer, .. } = self.policy_caller;
        let sets = iter::once(&**policies).chain(peer.as_ref().map(|it| &it.policies));
        let mut targets = sets.flat_map(|set| set.policies().representatives(pattern));
        self.token.scope().read().iter().any(|granted| granted.includes(pattern))
            && targets.all(|it| self.policy_caller.decide(&it).is_allowed)
    }

    /// [HTP-17] Authorizes the other readings of a request to `target`.
    pub(crate) fn check_readings(self, target: &Fqmn, readings: &Readings) -> Result<(), Refusal> {
        // [DOR-40] A node MUST reject an opaque path that might mean a forbidden target.
        if let Some(cause) = readings.opacity()
            && self.policy_caller.policies.policies().has_forbid()
        {
            return Err(Refusal::bad_request(cause.to_string()));
        }
        // [MSH-28] No scope or policy can name such a target.
        if readings.has_overlong_target {
            return Err(Refusal::bad_request("a key is too long for a target at a peer"));
        }
        // [MSH-30] A forwarder cannot filter a signed response.
        if let Some(all) = readings.revealed.as_ref().filter(|it| !self.may_read_all(it)) {
            let detail = format!("a peer's list or feed needs permission to read all of {all}");
            return Err(Refusal::forbidden(detail + "; name a narrower target, or get access"));
        }
        // [MSH-31] A forwarder MUST reject a request that it cannot resolve if an exclusion could apply.
        let policies = self.policy_caller.policies.policies();
        if let Some(decision) =
            readings.denied_unresolved(target, policies, |it| self.policy_caller.decide(it))
        {
            return Err(Refusal::forbidden(format!(
                "only the peer can resolve this request, and policies of this node deny you some of its \
                 targets: {}; call the target itself, without an alias or an overlong path",
                decision.named().join(" ")
            )));
        }
        let outside = readings.required.iter().find(|it| self.token.covering(it).is_none());
        let outside = outside.map(|reading| (reading.clone(), not_covered(self.token, reading)));
        let ruled_out = || {
            let own = self
                .policy_caller
                .peer
                .as_ref()
                .map_or(&*self.policy_caller.policies, |it| &it.policies);
            let (reading, decision) =
                readings.denied(target, own.policies(), |it| self.policy_caller.decide(it))?;
            let refusal = denied(&reading, &decision);
            Some((reading, refusal))
        };
        match outside.or_else(ruled_out) {
            Some((reading, refusal)) => Err(as_reading(&reading, &refusal.detail)),
            None => Ok(()),
        }
    }

    /// [DOR-5] Evaluates the policies for a door's user, for `target` and its readings. `known` is the
    /// decision of these policies for `target`, if it has been made.
    pub(crate) fn check_user(
        self,
        user: &User,
        target: &Fqmn,
        known: Option<&Arc<Decision>>,
        readings: &Readings,
    ) -> Result<(), Refusal> {
        let decider = &self.policy_caller.policies;
        let decide = |reading: &Fqmn| match known {
            Some(known) if reading == target => Arc::clone(known),
            _ => decider.decide_user(user, reading),
        };
        let own = Some(decide(target)).filter(|it| !it.is_allowed).map(|it| (target.clone(), it));
        let denied = own.or_else(|| readings.denied(target, decider.policies(), decide));
        let Some((reading, decision)) = denied else { return Ok(()) };
        let mut refusal = denied_to_user(&reading, &decision);
        if reading != *target {
            refusal.detail += ", and a server may read the path in that way";
        }
        if user.attribute(binding::GROUPS_MISSING).is_some() {
            refusal.detail += "; the token does not list its groups, so each policy that excludes one of them applies";
        }
        Err(Refusal { detail: format!("user {}: {}", user.id(), refusal.detail), ..refusal })
    }

    /// Whether the scope covers a requested target, which comes first, and those that follow from it.
    pub(crate) fn covers(self, targets: &[Fqmn]) -> bool {
        targets.iter().enumerate().all(|(number, target)| {
            // A name gives no authority, so a public target is public only under its own name.
            self.token.covering(target).is_some()
                || number == 0 && for_every_caller(target).is_some()
        })
    }
}

/// [TEM-9] Rejects a door's user whom the operator has removed.
pub fn check_not_removed(sessions: &Sessions, user: &str) -> Result<(), Refusal> {
    match sessions.has_removed(user) {
        true => Err(Refusal::forbidden(format!("the node's operator has removed the user {user}"))),
        false => Ok(()),
    }
}

/// Returns the error for a request that a service may take for `reading`.
pub(crate) fn as_reading(reading: &Fqmn, cause: &str) -> Refusal {
    let detail = format!("a server may read this path as {}, and {cause}", reading.target());
    Refusal::forbidden(detail)
}

/// Returns the error for a target that the token does not cover.
pub(crate) fn not_covered(token: &Token, target: &Fqmn) -> Refusal {
    let is_forwarded = ForwardedTarget::is_opcode(target.opcode());
    let target = target.target();
    let detail = match token.kind() {
        TokenKind::Peer => {
            format!("the scope that this node grants to yours does not cover {target}")
        }
        TokenKind::Session(_) if is_forwarded => {
            let advice = binding::DETAIL_OLD_SESSION;
            format!("the token does not cover {target}; if the peer is new, {advice}")
        }
        _ => format!("the token does not cover {target}"),
    };
    Refusal::forbidden(detail)
}
