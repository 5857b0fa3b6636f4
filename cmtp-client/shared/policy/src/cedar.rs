//! Parsing, validation and evaluation of policies with Cedar.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::str::FromStr;
use std::sync::Arc;

use cedar_policy::{
    AuthorizationError, Authorizer, Context, Effect, Entities, Entity, EntityId, EntityTypeName,
    EntityUid, Policy, PolicyId, PolicySet, PrincipalConstraint, Request, Response,
    RestrictedExpression, Schema, ValidationMode, Validator,
};
use cmtp_codec::{Digest, PolicyFiles, PolicyName, PublicKey};
use cmtp_spec::{Opcode, limits};
use miette::Diagnostic;

use crate::actions::action_warnings;
use crate::cased::CasedResource;
use crate::door::DoorPolicy;
use crate::error::{Misspelling, PolicyError};
use crate::exact::exact_resources;
use crate::index::{Index, Subset};
use crate::question::{Action, Decision, Input};
use crate::spelling;
use crate::subject::Subject;

/// A validated policy set, with the entity names that every evaluation needs.
#[derive(Clone, Debug)]
pub(crate) struct Evaluator {
    inner: Arc<EvaluatorInner>,
}

#[derive(Debug)]
struct EvaluatorInner {
    policies: Vec<Policy>,
    index: Index,
    ids: BTreeSet<String>,
    resources: BTreeSet<String>,
    resources_by_id: HashMap<String, Vec<String>>,
    cased_resources: Vec<CasedResource>,
    exact_resources: BTreeSet<(String, String)>,
    action_warnings: Vec<String>,
    groups: BTreeSet<String>,
    permitted: HashSet<PublicKey>,
    doors: Vec<DoorPolicy>,
    misspelled: Vec<Misspelling>,
    forbids: HashSet<PolicyId>,
    group_policies: Vec<GroupPolicy>,
    authorizer: Authorizer,
    persona: EntityTypeName,
    group: EntityTypeName,
    fqmn: EntityTypeName,
    actions: BTreeMap<&'static str, EntityUid>,
}

/// A policy that names groups.
#[derive(Debug)]
struct GroupPolicy {
    alone: Subset,
    id: String,
    is_forbid: bool,
    groups: BTreeSet<String>,
}

impl Evaluator {
    /// Parses and validates a policy set.
    pub(crate) fn of(files: &PolicyFiles) -> Result<Option<Self>, PolicyError> {
        let schema = Schema::from_str(SCHEMA).map_err(library)?;
        let validator = Validator::new(schema);
        let mut builder = SetBuilder::default();
        for (file, bytes) in files.iter() {
            let text = str::from_utf8(bytes)
                .map_err(|_not_utf8| PolicyError::NotUtf8 { file: file.to_owned() })?;
            builder.add_file(file, text, &validator)?;
        }
        let name = |text| EntityTypeName::from_str(text).map_err(library);
        let action = name("Action")?;
        let actions = Opcode::ALL.iter().filter_map(|opcode| opcode.action());
        let inner = EvaluatorInner {
            policies: builder.policies,
            index: builder.index,
            ids: builder.ids,
            resources: builder.resources,
            resources_by_id: builder.resources_by_id,
            cased_resources: builder.cased_resources,
            exact_resources: builder.exact_resources,
            action_warnings: builder.action_warnings,
            groups: builder.groups,
            permitted: builder.permitted,
            doors: builder.doors,
            misspelled: builder.misspelled,
            forbids: builder.forbids,
            group_policies: builder.group_policies,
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
        for policy in &self.inner.group_policies {
            if policy.is_forbid {
                forbids.extend(self.inner.may_deny(policy, input).then(|| policy.id.clone()));
            } else if let Ok(index) = decision.policies.binary_search(&policy.id)
                && self.inner.may_deny(policy, input)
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
        self.inner.ids.iter().map(String::as_str)
    }

    pub(crate) fn resources(&self) -> impl Iterator<Item = &str> {
        self.inner.resources.iter().map(String::as_str)
    }

    pub(crate) fn resources_for(&self, principal: &str, subject: &Subject) -> BTreeSet<&str> {
        let positions = self.inner.index.of_principal(principal, subject).into_iter();
        let resources = positions.flat_map(|it| self.resources_of(self.inner.policy_at(it).0));
        resources.map(String::as_str).collect()
    }

    pub(crate) fn resources_of(&self, id: &str) -> &[String] {
        self.inner.resources_by_id.get(id).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn cased_resources(&self) -> &[CasedResource] {
        &self.inner.cased_resources
    }

    pub(crate) fn action_warnings(&self) -> &[String] {
        &self.inner.action_warnings
    }

    pub(crate) fn exact_resources(&self) -> impl Iterator<Item = (&str, &str)> {
        self.inner.exact_resources.iter().map(|(id, resource)| (id.as_str(), resource.as_str()))
    }

    pub(crate) fn is_named(&self, resource: &str) -> bool {
        self.inner.resources.contains(resource)
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &str> {
        self.inner.groups.iter().map(String::as_str)
    }

    pub(crate) fn has_permit_for(&self, persona: &PublicKey) -> bool {
        self.inner.permitted.contains(persona)
    }

    pub(crate) fn has_forbid(&self) -> bool {
        !self.inner.forbids.is_empty()
    }

    pub(crate) fn doors(&self) -> &[DoorPolicy] {
        &self.inner.doors
    }

    pub(crate) fn misspelled(&self) -> &[Misspelling] {
        &self.inner.misspelled
    }
}

impl EvaluatorInner {
    /// Returns the policies whose scope can match.
    fn applicable(&self, input: &Input<'_>) -> Vec<&Subset> {
        self.index.of_request(input.principal, input.subject, &PolicyName::of(input.target))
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
            let policies = subset.built(|position| self.policy_at(position))?;
            let part = self.decision(&self.authorizer.is_authorized(&request, policies, &entities));
            let ids = if part.is_allowed { &mut permits } else { &mut forbids };
            ids.extend(part.policies);
        }
        let is_allowed = forbids.is_empty() && !permits.is_empty();
        let ids = if is_allowed { permits } else { forbids };
        Some(Decision { is_allowed, policies: ids.into_iter().collect() })
    }

    fn policy_at(&self, position: usize) -> (&str, &Policy) {
        let policy = &self.policies[position];
        (policy.id().as_ref(), policy)
    }

    /// [POL-21] Returns whether some of the subject's uncertain groups would satisfy a `forbid`, or keep a
    /// `permit` from being satisfied.
    fn may_deny(&self, policy: &GroupPolicy, input: &Input<'_>) -> bool {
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
            let decision = self.authorize(&input, vec![&policy.alone]);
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
        let failed: Vec<_> = failed.filter(|id| self.forbids.contains(id)).collect();
        let is_allowed = response.decision() == cedar_policy::Decision::Allow;
        let ids: BTreeSet<&str> = match (is_allowed, failed.is_empty()) {
            (true, false) => failed.into_iter().map(AsRef::as_ref).collect(),
            _ => diagnostics.reason().chain(failed).map(AsRef::as_ref).collect(),
        };
        let is_allowed =
            is_allowed && ids.iter().all(|id| !self.forbids.contains(&PolicyId::new(id)));
        Decision { is_allowed, policies: ids.into_iter().map(str::to_owned).collect() }
    }
}

/// A policy set under construction.
#[derive(Default)]
struct SetBuilder {
    policies: Vec<Policy>,
    index: Index,
    ids: BTreeSet<String>,
    /// Targets and target prefixes that the policies name.
    resources: BTreeSet<String>,
    resources_by_id: HashMap<String, Vec<String>>,
    cased_resources: Vec<CasedResource>,
    exact_resources: BTreeSet<(String, String)>,
    action_warnings: Vec<String>,
    groups: BTreeSet<String>,
    /// The DIDs that are the principal of a `permit`.
    permitted: HashSet<PublicKey>,
    doors: Vec<DoorPolicy>,
    misspelled: Vec<Misspelling>,
    forbids: HashSet<PolicyId>,
    group_policies: Vec<GroupPolicy>,
}

impl SetBuilder {
    fn add_file(
        &mut self,
        file: &str,
        text: &str,
        validator: &Validator,
    ) -> Result<(), PolicyError> {
        let parsed = PolicySet::from_str(text).map_err(|errors| {
            let (line, shown) = locate(&errors, text);
            let message = message(&errors);
            PolicyError::Syntax { file: file.to_owned(), line, shown, message }
        })?;
        // [POL-6] A node MUST reject a set that contains a template.
        if parsed.templates().next().is_some() {
            return Err(PolicyError::Template { file: file.to_owned() });
        }
        let mut named = PolicySet::new();
        for index in 0..parsed.num_of_policies() {
            // The parser assigns these ids in source order.
            let Some(policy) = parsed.policy(&PolicyId::new(format!("policy{index}"))) else {
                return Err(library("a policy has no number"));
            };
            let policy = self.assign_id(file, index, policy)?;
            named.add(policy).map_err(library)?;
        }
        // [POL-4] A node MUST reject a set that does not pass strict validation.
        let result = validator.validate(&named, ValidationMode::Strict);
        if let Some(error) = result.validation_errors().min_by_key(|error| locate(*error, text).0) {
            return Err(PolicyError::Invalid {
                file: file.to_owned(),
                line: locate(error, text).0,
                id: error.policy_id().to_string(),
                message: message(error),
            });
        }
        let mut policies: Vec<_> = named.policies().map(|it| (position(it, text), it)).collect();
        policies.sort_by_key(|(position, _)| *position);
        for (position, policy) in policies {
            self.check_spelling(file, policy, text, position)?;
            self.action_warnings.extend(action_warnings(policy));
            self.group_policies.extend(group_policy(policy, self.policies.len()));
            self.permitted.extend(permitted_did(policy));
            self.index.add(self.policies.len(), policy);
            self.policies.push(policy.clone());
        }
        Ok(())
    }

    /// Records the literals in a policy that no request can match. The policy starts at byte
    /// `position` of `text`.
    fn check_spelling(
        &mut self,
        file: &str,
        policy: &Policy,
        text: &str,
        position: usize,
    ) -> Result<(), PolicyError> {
        let source = policy.to_cedar().unwrap_or_default();
        let json = policy.to_json().map_err(library)?;
        let own: &str = policy.id().as_ref();
        self.exact_resources
            .extend(exact_resources(&json).into_iter().map(|it| (own.to_owned(), it)));
        let mut found = spelling::unmatchable_strings(&json);
        for uid in policy.entity_literals() {
            let (kind, id) = (uid.type_name().basename(), uid.id().unescaped());
            if let Some(cure) = spelling::entity_fix(kind, id) {
                found.push((format!("{kind}::{id:?}"), cure));
            } else if kind == "Fqmn" {
                self.resources.insert(id.to_owned());
                self.resources_by_id.entry(own.to_owned()).or_default().push(id.to_owned());
                // `Readings` compares a permit's names in ASCII without this list.
                if policy.effect() == Effect::Forbid || !id.is_ascii() {
                    self.cased_resources.extend(CasedResource::new(own, id));
                }
            } else if kind == "Group" {
                self.groups.insert(id.to_owned());
            }
        }
        if let Some(api) = policy.annotation("door") {
            match door_policy(policy, api) {
                Some(door) => self.doors.push(door),
                None => found.push(("@door".to_owned(), DOOR_FIX.to_owned())),
            }
        }
        found.sort();
        found.dedup();
        for (wrong, cure) in found {
            let offset = position + source.find(&wrong).unwrap_or_default();
            let before = text.get(..offset).unwrap_or_default();
            self.misspelled.push(Misspelling {
                file: file.to_owned(),
                line: 1 + before.matches('\n').count(),
                id: policy.id().to_string(),
                text: wrong,
                cure,
                policy: Digest::of(source.as_bytes()),
            });
        }
        Ok(())
    }

    /// Returns the policy with its final id: the `@id` annotation, or `FILE#INDEX`.
    fn assign_id(
        &mut self,
        file: &str,
        index: usize,
        policy: &Policy,
    ) -> Result<Policy, PolicyError> {
        let stem = file.strip_suffix(".cedar").unwrap_or(file);
        let id = policy.annotation("id").map_or_else(|| format!("{stem}#{index}"), str::to_owned);
        let file = file.to_owned();
        // [POL-6] A node MUST reject a set with a duplicate or invalid id, or with too many
        // policies.
        if !is_id(&id) {
            return Err(PolicyError::Id { file, id });
        }
        if self.ids.len() as u64 >= limits::POLICIES_MAX {
            return Err(PolicyError::TooMany { file });
        }
        if !self.ids.insert(id.clone()) {
            return Err(PolicyError::SameId { file, id });
        }
        let id = PolicyId::new(id);
        if policy.effect() == Effect::Forbid {
            self.forbids.insert(id.clone());
        }
        Ok(policy.new_id(id))
    }
}

fn group_policy(policy: &Policy, position: usize) -> Option<GroupPolicy> {
    let literals = policy.entity_literals();
    let groups = literals.iter().filter(|uid| uid.type_name().basename() == "Group");
    let groups = BTreeSet::from_iter(groups.map(|uid| uid.id().unescaped().to_owned()));
    if groups.is_empty() {
        return None;
    }
    let alone = Subset::of_one(position);
    let id = AsRef::<str>::as_ref(policy.id()).to_owned();
    Some(GroupPolicy { alone, id, is_forbid: policy.effect() == Effect::Forbid, groups })
}

/// [DOR-2] `@door` MUST name an API, and be on a `permit` for one DID.
fn door_policy(policy: &Policy, api: &str) -> Option<DoorPolicy> {
    let id = AsRef::<str>::as_ref(policy.id()).to_owned();
    Some(DoorPolicy { id, door: permitted_did(policy)?, api: api.parse().ok()? })
}

/// Returns the principal of a `permit` for one DID.
fn permitted_did(policy: &Policy) -> Option<PublicKey> {
    let PrincipalConstraint::Eq(principal) = policy.principal_constraint() else { return None };
    principal.id().unescaped().parse().ok().filter(|_| policy.effect() == Effect::Permit)
}

fn is_id(id: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._#-".contains(&byte);
    (1..=limits::POLICY_ID_MAX).contains(&(id.len() as u64)) && id.bytes().all(is_plain)
}

fn uid(name: &EntityTypeName, id: &str) -> EntityUid {
    EntityUid::from_type_name_and_id(name.clone(), EntityId::new(id))
}

fn text(value: &str) -> RestrictedExpression {
    RestrictedExpression::new_string(value.to_owned())
}

/// Returns the byte offset of a policy in `text`.
fn position(policy: &Policy, text: &str) -> usize {
    policy.to_cedar().and_then(|source| text.find(&source)).unwrap_or_default()
}

/// Returns the number and the text of the line that an error points to, or of the first line if it
/// has no location.
fn locate(error: &dyn Diagnostic, text: &str) -> (usize, String) {
    let label = error.labels().and_then(|mut labels| labels.next());
    let before = label.and_then(|label| text.get(..label.offset())).unwrap_or_default();
    let number = before.matches('\n').count();
    let shown = text.lines().nth(number).unwrap_or_default().trim();
    (number + 1, shown.chars().take(EXCERPT_MAX).collect())
}

/// Formats an error and its help text on one line.
fn message(error: &dyn Diagnostic) -> String {
    let help = error.help().map(|help| format!("; {help}")).unwrap_or_default();
    format!("{error}{help}").replace('\n', ", ")
}

fn library(error: impl ToString) -> PolicyError {
    PolicyError::Library { message: error.to_string() }
}

/// The Cedar schema. Chapter 23 of the specification has the same text.
const SCHEMA: &str = include_str!("schema.cedarschema");
const DOOR_FIX: &str = "write @door(\"API\") permit (principal == Persona::\"DID\", …), as printed \
                        by `cmtpd door policy`";
/// Maximum number of uncertain groups whose combinations are tried for one policy, in 255 evaluations.
const UNCERTAIN_MAX: usize = 8;
/// Maximum number of characters of a source line in an error.
const EXCERPT_MAX: usize = 80;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;
