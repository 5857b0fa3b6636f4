//! The result of a successful admission.

use std::sync::Arc;

use cmtp_codec::{Field, Fqmn, PublicKey};

use crate::access::policies::PolicyCaller;
use crate::access::rule::Access;
use crate::access::token::Token;

/// An admitted request.
///
/// Requests with the same token and target can share this value until the policies or the team
/// change.
pub(crate) struct Admitted {
    pub(crate) caller: PublicKey,
    pub(crate) target: Fqmn,
    pub(crate) token: Arc<Token>,
    /// The principal, for authorizing the targets that names resolve to.
    pub(crate) policy_caller: PolicyCaller,
    /// Whether the caller is admitted as a shared door.
    pub(super) is_door: bool,
    /// [JRN-27] Whether the caller is a guest, and the target is open to every caller by default.
    pub(super) is_limited: bool,
    /// The pattern that covers the target.
    pub(super) pattern: String,
    /// The fields of the admit layer.
    pub(super) fields: Vec<Field>,
}

impl Admitted {
    /// The token and the policies of the admission, for authorizing further targets.
    pub(crate) fn access(&self) -> Access<'_> {
        Access { token: &self.token, policy_caller: &self.policy_caller }
    }

    /// Whether this admission was made for the given token and target.
    pub(crate) fn matches(&self, token: &Arc<Token>, target: &str) -> bool {
        Arc::ptr_eq(&self.token, token) && self.target.target() == target
    }
}
