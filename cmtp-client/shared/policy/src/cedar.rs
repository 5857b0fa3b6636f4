//! Evaluation of policies with Cedar.

mod set;
mod statement;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::str::FromStr;
use std::sync::Arc;

use cedar_policy::{
    AuthorizationError, Authorizer, Context, Entities, Entity, EntityId, EntityTypeName, EntityUid,
    Request, Response, RestrictedExpression,
};
use cmtp_codec::{PolicyFiles, PolicyName, PublicKey};
use cmtp_spec::Opcode;

use crate::cased::CasedResource;
use crate::cedar::set::Set;
use crate::cedar::statement::Statement;
use crate::door::DoorPolicy;
use crate::error::{Misspelling, PolicyError};
use crate::index::Subset;
use crate::question::{Action, Decision, Input};
use crate::subject::Subject;

/// A validated policy set, with the entity names that every evaluation needs.
#[derive(Clone, Debug)]
pub(crate) struct Evaluator {
    inner: Arc<EvaluatorInner>,
}

#[derive(Debug)]
struct EvaluatorInner {
    set: Set,
    authorizer: Authorizer,
    persona: EntityTypeName,
    group: EntityTypeName,
    fqmn: EntityTypeName,
    actions: BTreeMap<&'static str, EntityUid>,
}

impl Evaluator {
    /// Parses and validates a policy set, except for the policies that an `earlier` one has.
    pub(crate) fn of(files: &PolicyFiles, earlier: &[&Self]) -> Result<Option<Self>, PolicyError> {
        let set = Set::of(files, &Vec::from_iter(earlier.iter().map(|it| &it.inner.set)))?;
        let name = |text| EntityTypeName::from_str(text).map_err(library);
        let action = name("Action")?;
        let actions = Opcode::ALL.iter().filter_map(|opcode| opcode.action());
        let inner = EvaluatorInner {
            set,
            authorizer: Authorizer::new(),
            persona: name("Persona")?,
            group: name("Group")?,
            fqmn: name("Fqmn")?,
            actions: actions.map(|word| (word, uid(&action, word))).collect(),
        };
        Ok(Some(Self { inner: Arc::new(inner) }))
    }

    pub(crate) fn decide(&self, input: &Input<'_>) -> Decision {
        // Deny a request that can't be expressed in Cedar.
        let Some(mut decision) = self.inner.authorize(input, self.inner.applicable(input)) else {
            return Decision { is_allowed: false, policies: Vec::new() };
        };
        if decision.is_forbidden() || !input.subject.has_uncertain_groups() {
            return decision;
        }
        let mut forbids = Vec::new();
        for alone in &self.inner.set.group_policies {
            let (id, statement) = &self.inner.set.policies[alone.positions[0]];
            if statement.is_forbid {
                forbids.extend(self.inner.may_deny(statement, alone, input).then(|| id.clone()));
            } else if let Ok(index) = decision.policies.binary_search(id)
                && self.inner.may_deny(statement, alone, input)
            {
                decision.policies.remove(index);
            }
        }
        if !forbids.is_empty() {
            forbids.sort();
            return Decision { is_allowed: false, policies: forbids };
        }
        decision.is_allowed &= !decision.policies.is_empty();
        decision
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &str> {
        self.inner.set.by_id.keys().map(String::as_str)
    }

    pub(crate) fn resources(&self) -> impl Iterator<Item = &str> {
        self.inner.set.resources.iter().map(String::as_str)
    }

    pub(crate) fn resources_for(&self, principal: &str, subject: &Subject) -> BTreeSet<&str> {
        let positions = self.inner.set.index.of_principal(principal, subject).into_iter();
        let resources = positions.flat_map(|it| &self.inner.set.policies[it].1.resources);
        resources.map(String::as_str).collect()
    }

    pub(crate) fn resources_of(&self, id: &str) -> &[String] {
        self.inner.set.by_id.get(id).map_or(&[], |it| it.resources.as_slice())
    }

    pub(crate) fn cased_resources(&self) -> &[CasedResource] {
        &self.inner.set.cased_resources
    }

    pub(crate) fn action_warnings(&self) -> &[String] {
        &self.inner.set.action_warnings
    }

    pub(crate) fn exact_resources(&self) -> impl Iterator<Item = (&str, &str)> {
        self.inner.set.exact_resources.iter().map(|(id, resource)| (id.as_str(), resource.as_str()))
    }

    pub(crate) fn is_named(&self, resource: &str) -> bool {
        self.inner.set.resources.contains(resource)
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &str> {
        self.inner.set.groups.iter().map(String::as_str)
    }

    pub(crate) fn groups_of(&self, id: &str) -> Option<&BTreeSet<String>> {
        Some(&self.inner.set.by_id.get(id)?.groups)
    }

    pub(crate) fn has_permit_for(&self, persona: &PublicKey) -> bool {
        self.inner.set.permitted.contains(persona)
    }

    pub(crate) fn has_forbid(&self) -> bool {
        self.inner.set.has_forbid
    }

    pub(crate) fn doors(&self) -> &[DoorPolicy] {
        &self.inner.set.doors
    }

    pub(crate) fn misspelled(&self) -> &[Misspelling] {
        &self.inner.set.misspelled
    }
}

impl EvaluatorInner {
    /// Returns the policies whose scope can match.
    fn applicable(&self, input: &Input<'_>) -> Vec<&Subset> {
        self.set.index.of_request(input.principal, input.subject, &PolicyName::of(input.target))
    }

    /// Evaluates `subsets` as one set.
    fn authorize(&self, input: &Input<'_>, subsets: Vec<&Subset>) -> Option<Decision> {
        let principal = self.persona(input.principal, input.subject)?;
        let resource = self.resource(&PolicyName::of(input.target))?;
        let action = self.actions.get(Action::of(input.target).name())?.clone();
        let granted = RestrictedExpression::new_string(input.granted.name().to_owned());
        let context = Context::from_pairs([("granted".to_owned(), granted)]).ok()?;
        let request = Request::new(principal.uid(), action, resource.uid(), context, None).ok()?;
        let entities = Entities::from_entities([principal, resource], None).ok()?;
        let mut permits = BTreeSet::new();
        let mut forbids = BTreeSet::new();
        for subset in subsets {
            let policies = subset.built(|position| self.set.policy_at(position))?;
            let part = self.decision(&self.authorizer.is_authorized(&request, policies, &entities));
            let ids = if part.is_allowed { &mut permits } else { &mut forbids };
            ids.extend(part.policies);
        }
        let is_allowed = forbids.is_empty() && !permits.is_empty();
        let ids = if is_allowed { permits } else { forbids };
        Some(Decision { is_allowed, policies: ids.into_iter().collect() })
    }

    /// [POL-21] Returns whether some of the subject's uncertain groups would satisfy a `forbid`, or keep a
    /// `permit` from being satisfied.
    fn may_deny(&self, policy: &Statement, alone: &Subset, input: &Input<'_>) -> bool {
        let uncertain =
            Vec::from_iter(policy.groups.iter().filter(|it| input.subject.is_uncertain(it)));
        if uncertain.len() > UNCERTAIN_MAX {
            return true;
        }
        // Each bit selects a group. Adding all at once would satisfy an `unless` too.
        (1..1_u32 << uncertain.len()).any(|selection| {
            let mut subject = input.subject.clone();
            let selected =
                uncertain.iter().enumerate().filter(|(bit, _)| selection & (1 << bit) != 0);
            subject.groups.extend(selected.map(|(_, group)| (*group).clone()));
            let input = Input { subject: &subject, ..*input };
            let decision = self.authorize(&input, vec![alone]);
            decision.is_none_or(|it| it.policies.is_empty() != policy.is_forbid)
        })
    }

    fn persona(&self, id: &str, subject: &Subject) -> Option<Entity> {
        let groups = subject.groups.iter().map(|group| uid(&self.group, group));
        let tags = subject.attributes.iter();
        let tags = tags.map(|(name, value)| (name.clone(), text(value)));
        Entity::new_with_tags(uid(&self.persona, id), [], groups, tags).ok()
    }

    fn resource(&self, name: &PolicyName) -> Option<Entity> {
        let parents = name.beginnings().map(|prefix| uid(&self.fqmn, prefix)).collect();
        let opcode = HashMap::from([("opcode".to_owned(), text(name.opcode()))]);
        Entity::new(uid(&self.fqmn, name.as_str()), opcode, parents).ok()
    }

    fn decision(&self, response: &Response) -> Decision {
        let diagnostics = response.diagnostics();
        // [POL-3] A `forbid` whose evaluation fails MUST count as satisfied.
        let failed = diagnostics
            .errors()
            .map(|AuthorizationError::PolicyEvaluationError(error)| error.policy_id());
        let is_forbid = |id: &str| self.set.by_id.get(id).is_some_and(|it| it.is_forbid);
        let failed: Vec<_> = failed.filter(|id| is_forbid(AsRef::<str>::as_ref(*id))).collect();
        let is_allowed = response.decision() == cedar_policy::Decision::Allow;
        let ids: BTreeSet<&str> = match (is_allowed, failed.is_empty()) {
            (true, false) => failed.into_iter().map(AsRef::as_ref).collect(),
            _ => diagnostics.reason().chain(failed).map(AsRef::as_ref).collect(),
        };
        let is_allowed = is_allowed && !ids.iter().any(|id| is_forbid(id));
        Decision { is_allowed, policies: ids.into_iter().map(str::to_owned).collect() }
    }
}

fn uid(name: &EntityTypeName, id: &str) -> EntityUid {
    EntityUid::from_type_name_and_id(name.clone(), EntityId::new(id))
}

fn text(value: &str) -> RestrictedExpression {
    RestrictedExpression::new_string(value.to_owned())
}

fn library(error: impl ToString) -> PolicyError {
    PolicyError::Library { message: error.to_string() }
}

/// Maximum number of uncertain groups whose combinations are tried for one policy, in 255 evaluations.
const UNCERTAIN_MAX: usize = 8;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;
