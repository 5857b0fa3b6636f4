//! The input and the result of a policy evaluation.

use std::fmt;

use cmtp_codec::session::SessionTarget;
use cmtp_codec::{Fqmn, PolicyName, PublicKey};
use cmtp_spec::{binding, limits};

use crate::subject::Subject;

/// An authorization request: the input of a policy evaluation.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    /// The caller.
    pub principal: PublicKey,
    /// The caller's groups and attributes.
    pub subject: &'a Subject,
    /// The source of the caller's token.
    pub granted: GrantedBy,
    /// The requested target.
    pub target: &'a Fqmn,
}

/// A [`Question`] whose principal is a DID or the id of a door's user.
#[cfg_attr(not(feature = "cedar"), expect(dead_code, reason = "only Cedar reads it"))]
pub(crate) struct Input<'a> {
    pub(crate) principal: &'a str,
    pub(crate) subject: &'a Subject,
    pub(crate) granted: GrantedBy,
    pub(crate) target: &'a Fqmn,
}

impl Question<'_> {
    /// Returns the Cedar action.
    pub fn action(&self) -> Action {
        Action::of(self.target)
    }

    /// Returns the name of the target as a Cedar resource.
    pub fn resource(&self) -> PolicyName {
        PolicyName::of(self.target)
    }
}

/// The source of a token. Exhaustive, because there are no other ways to grant one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum GrantedBy {
    /// The operator granted it manually.
    Operator,
    /// A session granted it, with its persona's consent.
    Session,
}

impl GrantedBy {
    /// Returns the value of `context.granted` in policies.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Session => "session",
        }
    }
}

impl fmt::Display for GrantedBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl std::str::FromStr for GrantedBy {
    type Err = UnknownGrant;

    fn from_str(text: &str) -> Result<Self, UnknownGrant> {
        [Self::Operator, Self::Session]
            .into_iter()
            .find(|granted| granted.name() == text)
            .ok_or_else(|| UnknownGrant { text: text.to_owned() })
    }
}

/// An error parsing a [`GrantedBy`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?}: expected operator or session")]
pub struct UnknownGrant {
    text: String,
}

/// The Cedar action of a request, derived from its target's opcode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Action(&'static str);

impl Action {
    /// Returns the action of a request for `target`.
    pub fn of(target: &Fqmn) -> Self {
        // Every registered opcode has an action. Policies deny an unknown action.
        Self(target.opcode().action().unwrap_or("none"))
    }

    /// Returns the actions of a read and of a write of the resource with this name, such as `0xE:news`.
    pub fn of_resource(name: &str) -> [Self; 2] {
        let opcode = name.split(':').next().unwrap_or_default();
        ["", "W"].map(|form| {
            let opcode = cmtp_spec::Opcode::from_name(&format!("{opcode}{form}"));
            Self(opcode.and_then(cmtp_spec::Opcode::action).unwrap_or("none"))
        })
    }

    /// Returns the name of the action in policies.
    pub const fn name(self) -> &'static str {
        self.0
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// The result of a policy evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Whether the request is allowed.
    pub is_allowed: bool,
    /// Ids of the permitting or forbidding policies, in ascending order. Empty if no policy
    /// applies.
    pub policies: Vec<String>,
}

impl Decision {
    /// Returns the ids to list in an admit layer.
    pub fn named(&self) -> &[String] {
        // [POL-8] `policies-named-max` at most.
        let count = self.policies.len().min(limits::POLICIES_NAMED_MAX as usize);
        &self.policies[..count]
    }
}

/// `allowed: ID …` or `denied: ID …`.
impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_allowed { "allowed" } else { "denied" })?;
        if self.policies.is_empty() { Ok(()) } else { write!(f, ": {}", self.named().join(" ")) }
    }
}

/// Whether policies apply to a target.
pub fn is_judged(target: &Fqmn) -> bool {
    // [POL-2] Policies MUST NOT be evaluated for these targets, and MUST be for every other.
    for_every_caller(target).is_none()
}

/// Returns the admit layer's pattern for a target that needs neither scope nor policies:
/// `[LOG-10]`, `[SES-5]`.
///
/// Targets are matched by exact name. Any other target that an operator serves under the same
/// prefix is not exempt.
pub fn for_every_caller(target: &Fqmn) -> Option<&'static str> {
    match target.target() {
        binding::LOG_CHECKPOINT | binding::LOG_PROOF => Some(binding::LOG_PATTERN),
        binding::SESSION_LIST
        | binding::SESSION_HANGUP
        | binding::SESSION_JOIN
        | binding::SESSION_TARGETS => Some(binding::SESSION_PATTERN),
        other => SessionTarget::of(other).map(|_| binding::SESSION_PATTERN),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn log_and_session_targets_are_exempt() {
        // [POL-2]
        let table = [
            ("0xI:log:proof", false),
            ("0xI:session:hello", false),
            ("0xIW:session:consent", false),
            ("0xIW:session:hangup", false),
            ("0xI:session:targets", false),
            ("0xIW:session:targets", true),
            ("0xI:log:users", true),
            ("0xI:session:users", true),
            ("0xI:session:admin:users", true),
            ("0xIW:log:proof", true),
            ("0xI:log", true),
            ("0xI:log:a:b", true),
            ("0xIW:erase", true),
            ("0xS:session:hello", true),
            ("0xI:sessions:hello", true),
        ];
        for (target, expected) in table {
            assert_eq!(is_judged(&Fqmn::parse(target).unwrap()), expected, "{target}");
        }
    }

    #[test]
    fn listed_policy_ids_fit_in_a_field() {
        // [POL-8]
        let policies = (0..300).map(|number| format!("{number:064}")).collect();
        let decision = Decision { is_allowed: true, policies };
        assert_eq!(decision.named().len(), 200);
        assert!(decision.to_string().len() < 14_000);
    }
}
