//! The authorization rule for every target after admission: the token's scope covers it, and the policies permit it.

use cmtp_codec::Fqmn;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_policy::{User, for_every_caller};
use cmtp_spec::Status;

use crate::refusal::Refusal;
use crate::services::iam::policies::{PolicyCaller, denied};
use crate::services::iam::token::{Token, TokenKind};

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

    /// Whether a `forbid` policy matches the target.
    pub(crate) fn is_forbidden(self, target: &Fqmn) -> bool {
        self.policy_caller.decide(target).is_forbidden()
    }

    /// [DOR-5] Evaluates the policies for a door's user. They must permit each of `required`, and
    /// forbid none of `unforbidden`.
    pub(crate) fn check_user<'t>(
        self,
        user: &User,
        required: impl IntoIterator<Item = &'t Fqmn>,
        unforbidden: &'t [Fqmn],
    ) -> Result<(), Refusal> {
        let required = required.into_iter().map(|target| (target, true));
        for (target, needs_permit) in required.chain(unforbidden.iter().map(|it| (it, false))) {
            let decision = self.policy_caller.policies.decide_user(user, target);
            if decision.is_forbidden() || needs_permit && !decision.is_allowed {
                let refusal = denied(target, &decision);
                let detail = format!("user {}: {}", user.id(), refusal.detail);
                return Err(Refusal { detail, ..refusal });
            }
        }
        Ok(())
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

/// Returns the error for a target that the token does not cover.
pub(crate) fn not_covered(token: &Token, target: &Fqmn) -> Refusal {
    let (is_forwarded, target) = (ForwardedTarget::is_opcode(target.opcode()), target.target());
    let detail = match token.kind() {
        TokenKind::Peer => {
            format!("the scope that this node grants to yours does not cover {target}")
        }
        TokenKind::Session(_) if is_forwarded => {
            format!("the token does not cover {target}; if the peer is new, log in again")
        }
        _ => format!("the token does not cover {target}"),
    };
    Refusal::new(Status::FORBIDDEN, detail)
}
