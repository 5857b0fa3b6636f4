//! Detection of policies that name `read` or `write` for a resource whose requests have other actions.

use cedar_policy::{ActionConstraint, Policy, ResourceConstraint};

use crate::question::Action;

/// Returns a warning for each such action in the scope of `policy`, unless it also has the right one. The
/// warning lacks its subject, the policy.
pub(crate) fn action_warnings(policy: &Policy) -> Vec<String> {
    let actions = match policy.action_constraint() {
        ActionConstraint::Any => return Vec::new(),
        ActionConstraint::Eq(action) => vec![action],
        ActionConstraint::In(actions) => actions,
    };
    let resource = match policy.resource_constraint() {
        ResourceConstraint::Any | ResourceConstraint::Is(_) => return Vec::new(),
        ResourceConstraint::Eq(uid)
        | ResourceConstraint::In(uid)
        | ResourceConstraint::IsIn(_, uid) => uid,
    };
    let resource = resource.id().unescaped();
    let has = |name: &str| actions.iter().any(|it| it.id().unescaped() == name);
    let pairs = ["read", "write"].into_iter().zip(Action::of_resource(resource));
    let warning = |(wrong, right)| {
        format!(
            "names Action::\"{wrong}\", which no request for {resource} has; use Action::\"{right}\""
        )
    };
    pairs.filter(|(wrong, right)| has(wrong) && !has(right.name())).map(warning).collect()
}
