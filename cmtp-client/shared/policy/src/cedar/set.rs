//! Parsing and validation of a policy set.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;

use cedar_policy::{Policy, PolicyId, PolicySet, Schema, ValidationMode, Validator};
use cmtp_codec::{Digest, PolicyFiles, PublicKey};
use cmtp_spec::limits;
use miette::Diagnostic;

use crate::cased::CasedResource;
use crate::cedar::library;
use crate::cedar::statement::{Statement, annotation, split};
use crate::door::DoorPolicy;
use crate::error::{Misspelling, PolicyError};
use crate::index::{Index, Subset};
use crate::spelling;

/// The policies of a set, and the tables that are derived from them.
#[derive(Debug, Default)]
pub(super) struct Set {
    /// The ids and the statements, in the order of the files.
    pub(super) policies: Vec<(String, Arc<Statement>)>,
    pub(super) by_id: BTreeMap<String, Arc<Statement>>,
    by_text: HashMap<String, Arc<Statement>>,
    pub(super) index: Index,
    /// Each policy that names groups, alone.
    pub(super) group_policies: Vec<Subset>,
    /// Targets and target prefixes that the policies name.
    pub(super) resources: BTreeSet<String>,
    pub(super) cased_resources: Vec<CasedResource>,
    pub(super) exact_resources: BTreeSet<(String, String)>,
    pub(super) action_warnings: Vec<String>,
    pub(super) groups: BTreeSet<String>,
    /// The DIDs that are the principal of a `permit`.
    pub(super) permitted: HashSet<PublicKey>,
    pub(super) doors: Vec<DoorPolicy>,
    pub(super) misspelled: Vec<Misspelling>,
    pub(super) has_forbid: bool,
}

/// A file that is being added to a set.
struct File<'a> {
    name: &'a str,
    text: &'a str,
    /// The place of each policy in `text`.
    places: Vec<Range<usize>>,
    validator: &'a Validator,
}

impl Set {
    /// Parses and validates the policies in `files`, except for those whose text an `earlier` set has.
    pub(super) fn of(files: &PolicyFiles, earlier: &[&Self]) -> Result<Self, PolicyError> {
        let validator = &Validator::new(Schema::from_str(SCHEMA).map_err(library)?);
        let mut set = Self::default();
        for (name, bytes) in files.iter() {
            let text = str::from_utf8(bytes)
                .map_err(|_not_utf8| PolicyError::NotUtf8 { file: name.to_owned() })?;
            let file = File { name, text, places: split(text), validator };
            let mut next = 0;
            for (number, place) in file.places.iter().enumerate() {
                let source = &text[place.clone()];
                let Some(known) = earlier.iter().find_map(|it| it.by_text.get(source)) else {
                    continue;
                };
                if next < number {
                    set.add_new(&file, next..number)?;
                }
                set.add(&file, number, Arc::clone(known))?;
                next = number + 1;
            }
            // Also without a further policy, because the file may end in an incomplete one.
            set.add_new(&file, next..file.places.len())?;
        }
        Ok(set)
    }

    /// Returns the id and the policy at `position`.
    pub(super) fn policy_at(&self, position: usize) -> (&str, &Policy) {
        let (id, statement) = &self.policies[position];
        (id, &statement.policy)
    }

    /// Parses, validates and adds the policies with these numbers, with the text around them.
    fn add_new(&mut self, file: &File<'_>, numbers: Range<usize>) -> Result<(), PolicyError> {
        let start = numbers.start.checked_sub(1).map_or(0, |before| file.places[before].end);
        let end = file.places.get(numbers.end).map_or(file.text.len(), |after| after.start);
        let parsed = PolicySet::from_str(&file.text[start..end]).map_err(|errors| {
            let (line, shown) = locate(&errors, file.text, start);
            let message = message(&errors);
            PolicyError::Syntax { file: file.name.to_owned(), line, shown, message }
        })?;
        // [POL-6] A node MUST reject a set that contains a template.
        if parsed.templates().next().is_some() {
            return Err(PolicyError::Template { file: file.name.to_owned() });
        }
        if parsed.num_of_policies() != numbers.len() {
            return Err(library("a policy has no semicolon"));
        }
        let mut named = PolicySet::new();
        for (count, number) in numbers.enumerate() {
            // The parser assigns these ids in source order.
            let Some(policy) = parsed.policy(&PolicyId::new(format!("policy{count}"))) else {
                return Err(library("a policy has no number"));
            };
            let policy = policy.new_id(PolicyId::new(file.id_of(number, policy)));
            self.add(file, number, Arc::new(Statement::new(policy.clone())?))?;
            named.add(policy).map_err(library)?;
        }
        // [POL-4] A node MUST reject a set that does not pass strict validation.
        let result = file.validator.validate(&named, ValidationMode::Strict);
        match result.validation_errors().min_by_key(|error| offset(*error)) {
            Some(error) => Err(PolicyError::Invalid {
                file: file.name.to_owned(),
                line: locate(error, file.text, start).0,
                id: error.policy_id().to_string(),
                message: message(error),
            }),
            None => Ok(()),
        }
    }

    fn add(
        &mut self,
        file: &File<'_>,
        number: usize,
        statement: Arc<Statement>,
    ) -> Result<(), PolicyError> {
        let id = file.id_of(number, &statement.policy);
        // [POL-6] A node MUST reject a set with a duplicate or invalid id, or with too many
        // policies.
        if !is_id(&id) {
            return Err(PolicyError::Id { file: file.name.to_owned(), id });
        }
        if self.policies.len() as u64 >= limits::POLICIES_MAX {
            return Err(PolicyError::TooMany { file: file.name.to_owned() });
        }
        if self.by_id.insert(id.clone(), Arc::clone(&statement)).is_some() {
            return Err(PolicyError::SameId { file: file.name.to_owned(), id });
        }
        let place = &file.places[number];
        let source = &file.text[place.clone()];
        for (wrong, cure) in &statement.misspelled {
            let before = &file.text[..place.start + source.find(wrong).unwrap_or_default()];
            self.misspelled.push(Misspelling {
                file: file.name.to_owned(),
                line: 1 + before.matches('\n').count(),
                id: id.clone(),
                text: wrong.clone(),
                cure: cure.clone(),
                policy: Digest::of(source.as_bytes()),
            });
        }
        self.by_text.insert(source.to_owned(), Arc::clone(&statement));
        self.add_to_tables(&id, &statement);
        self.policies.push((id, statement));
        Ok(())
    }

    fn add_to_tables(&mut self, id: &str, statement: &Statement) {
        let position = self.policies.len();
        self.index.add(position, &statement.policy);
        if !statement.groups.is_empty() {
            self.group_policies.push(Subset::of_one(position));
        }
        let groups = statement.groups.iter();
        self.groups
            .extend(groups.filter(|it| spelling::entity_fix("Group", it).is_none()).cloned());
        for resource in &statement.resources {
            self.resources.insert(resource.clone());
            // `Readings` compares a permit's names in ASCII without this list.
            if statement.is_forbid || !resource.is_ascii() {
                self.cased_resources.extend(CasedResource::new(id, resource));
            }
        }
        let exact = statement.exact_resources.iter();
        self.exact_resources.extend(exact.map(|it| (id.to_owned(), it.clone())));
        let warnings = statement.action_warnings.iter();
        self.action_warnings.extend(warnings.map(|it| format!("the policy {id} {it}")));
        self.permitted.extend(statement.permitted);
        if let Some((door, api)) = statement.permitted.zip(statement.door_of.clone()) {
            self.doors.push(DoorPolicy { id: id.to_owned(), door, api });
        }
        self.has_forbid |= statement.is_forbid;
    }
}

impl File<'_> {
    /// Returns the `@id` annotation, or `FILE#NUMBER`.
    fn id_of(&self, number: usize, policy: &Policy) -> String {
        let stem = self.name.strip_suffix(".cedar").unwrap_or(self.name);
        annotation(policy, "id").map_or_else(|| format!("{stem}#{number}"), str::to_owned)
    }
}

fn is_id(id: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._#-".contains(&byte);
    (1..=limits::POLICY_ID_MAX).contains(&(id.len() as u64)) && id.bytes().all(is_plain)
}

/// Returns the byte that an error points to.
fn offset(error: &dyn Diagnostic) -> Option<usize> {
    Some(error.labels()?.next()?.offset())
}

/// Returns the number and the text of the line that an error points to, or of the first line if it
/// has no location. Cedar has read `text` from the byte `start` on.
fn locate(error: &dyn Diagnostic, text: &str, start: usize) -> (usize, String) {
    let before = offset(error).and_then(|offset| text.get(..start + offset)).unwrap_or_default();
    let number = before.matches('\n').count();
    let shown = text.lines().nth(number).unwrap_or_default().trim();
    (number + 1, shown.chars().take(EXCERPT_MAX).collect())
}

/// Formats an error and its help text on one line.
fn message(error: &dyn Diagnostic) -> String {
    let help = error.help().map(|help| format!("; {help}")).unwrap_or_default();
    format!("{error}{help}").replace('\n', ", ")
}

/// The Cedar schema. Chapter 23 of the specification has the same text.
const SCHEMA: &str = include_str!("../schema.cedarschema");
/// Maximum number of characters of a source line in an error.
const EXCERPT_MAX: usize = 80;
