//! An index of policies by the principal and the resource in their scope.
//!
//! Cedar tests a policy's scope first, and that test cannot fail. So a policy whose scope does not match is neither
//! satisfied nor an error, and leaving it out changes no decision. The index may return more policies than match.

use std::collections::HashMap;
use std::sync::OnceLock;

use cedar_policy::{Policy, PolicyId, PolicySet, PrincipalConstraint, ResourceConstraint};
use cmtp_codec::PolicyName;

use crate::subject::Subject;

/// Policies by the id of their principal, and then of their resource. Entity types are ignored.
#[derive(Debug, Default)]
pub(crate) struct Index(HashMap<String, HashMap<String, Subset>>);

/// Some policies of a set.
#[derive(Debug, Default)]
pub(crate) struct Subset {
    /// Their positions in the set.
    pub(crate) positions: Vec<usize>,
    /// Built at the first evaluation, so that a reload does not copy every policy.
    built: OnceLock<Option<PolicySet>>,
}

impl Index {
    pub(crate) fn add(&mut self, position: usize, policy: &Policy) {
        let principal = match policy.principal_constraint() {
            PrincipalConstraint::Any | PrincipalConstraint::Is(_) => ANY.to_owned(),
            PrincipalConstraint::Eq(uid)
            | PrincipalConstraint::In(uid)
            | PrincipalConstraint::IsIn(_, uid) => uid.id().unescaped().to_owned(),
        };
        let resource = match policy.resource_constraint() {
            ResourceConstraint::Any | ResourceConstraint::Is(_) => ANY.to_owned(),
            ResourceConstraint::Eq(uid)
            | ResourceConstraint::In(uid)
            | ResourceConstraint::IsIn(_, uid) => uid.id().unescaped().to_owned(),
        };
        self.0.entry(principal).or_default().entry(resource).or_default().positions.push(position);
    }

    /// Returns the policies that can apply to a request. A subset may be repeated.
    pub(crate) fn of_request(
        &self,
        principal: &str,
        subject: &Subject,
        resource: &PolicyName,
    ) -> Vec<&Subset> {
        let mut found = Vec::new();
        for by_resource in self.tables(principal, subject) {
            let names = [ANY, resource.as_str()].into_iter().chain(resource.beginnings());
            found.extend(names.filter_map(|name| by_resource.get(name)));
        }
        found
    }

    /// Returns the positions of the policies that can apply to any request of a principal.
    pub(crate) fn of_principal(&self, principal: &str, subject: &Subject) -> Vec<usize> {
        let subsets = self.tables(principal, subject).into_iter().flat_map(HashMap::values);
        subsets.flat_map(|it| it.positions.iter().copied()).collect()
    }

    fn tables(&self, principal: &str, subject: &Subject) -> Vec<&HashMap<String, Subset>> {
        let ids = [ANY, principal].into_iter().chain(subject.groups.iter().map(String::as_str));
        ids.filter_map(|id| self.0.get(id)).collect()
    }
}

impl Subset {
    pub(crate) fn of_one(position: usize) -> Self {
        Self { positions: vec![position], built: OnceLock::new() }
    }

    /// Returns these policies in Cedar's form. `policy_at` gives the id and the policy at a position.
    pub(crate) fn built<'a>(
        &self,
        policy_at: impl Fn(usize) -> (&'a str, &'a Policy),
    ) -> Option<&PolicySet> {
        let build = || {
            let policies = self.positions.iter().map(|position| policy_at(*position));
            PolicySet::from_policies(policies.map(|(id, it)| it.new_id(PolicyId::new(id)))).ok()
        };
        self.built.get_or_init(build).as_ref()
    }
}

/// The key of a scope that names no entity.
const ANY: &str = "";
