//! One policy, with all that follows from its text alone. Sets share it, so a reload parses only new text.

use std::collections::BTreeSet;
use std::ops::Range;

use cedar_policy::{Effect, Policy, PrincipalConstraint, ResourceConstraint};
use cmtp_codec::PublicKey;
use cmtp_codec::http::ApiName;

use crate::actions::action_warnings;
use crate::cedar::library;
use crate::error::PolicyError;
use crate::exact::exact_resources;
use crate::spelling;

/// A policy that has passed validation.
#[derive(Debug)]
pub(super) struct Statement {
    /// Its id is from the set that first had it.
    pub(super) policy: Policy,
    pub(super) is_forbid: bool,
    /// The targets and target prefixes that it names.
    pub(super) resources: Vec<String>,
    pub(super) exact_resources: Vec<String>,
    /// The groups that it names, including misspelled ones.
    pub(super) groups: BTreeSet<String>,
    /// Each continues a sentence about the policy.
    pub(super) action_warnings: Vec<String>,
    /// The principal, if this is a `permit` for one DID.
    pub(super) permitted: Option<PublicKey>,
    /// The API of which that DID is a door.
    pub(super) door_of: Option<ApiName>,
    /// The literals that no request can match, each with its fix.
    pub(super) misspelled: Vec<(String, String)>,
}

impl Statement {
    pub(super) fn new(policy: Policy) -> Result<Self, PolicyError> {
        let mut exact = Vec::new();
        if let ResourceConstraint::Eq(uid) = policy.resource_constraint() {
            exact.push(uid.id().unescaped().to_owned());
        }
        let mut misspelled = Vec::new();
        // Cedar parses the text again for its JSON form, which only conditions need.
        if policy.has_non_scope_constraint() {
            let json = policy.to_json().map_err(library)?;
            exact.extend(exact_resources(&json));
            misspelled = spelling::unmatchable_strings(&json);
        }
        let mut resources = Vec::new();
        let mut groups = BTreeSet::new();
        for uid in policy.entity_literals() {
            let kind = uid.type_name().basename();
            let id = uid.id().unescaped();
            if let Some(cure) = spelling::entity_fix(kind, id) {
                misspelled.push((format!("{kind}::{id:?}"), cure));
            } else if kind == "Fqmn" {
                resources.push(id.to_owned());
            }
            if kind == "Group" {
                groups.insert(id.to_owned());
            }
        }
        let permitted = permitted_did(&policy);
        // [DOR-2] `@door` MUST name an API, and be on a `permit` for one DID.
        let door = annotation(&policy, "door");
        let door_of = permitted.and(door).and_then(|api| api.parse::<ApiName>().ok());
        if door.is_some() && door_of.is_none() {
            misspelled.push(("@door".to_owned(), DOOR_FIX.to_owned()));
        }
        misspelled.sort();
        misspelled.dedup();
        Ok(Self {
            is_forbid: policy.effect() == Effect::Forbid,
            resources,
            exact_resources: exact,
            groups,
            action_warnings: action_warnings(&policy),
            permitted,
            door_of,
            misspelled,
            policy,
        })
    }
}

/// Returns the place of each statement in a file, from its first token to its semicolon.
pub(super) fn split(text: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut start = None;
    let mut bytes = text.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        if text.as_bytes()[at..].starts_with(b"//") {
            bytes.find(|(_, it)| matches!(it, b'\n' | b'\r'));
        } else if byte == b';' {
            found.push(start.take().unwrap_or(at)..at + 1);
        } else if !byte.is_ascii_whitespace() {
            start = start.or(Some(at));
            if byte == b'"' {
                // A backslash escapes the next byte.
                while let Some((_, b'\\')) = bytes.find(|(_, it)| matches!(it, b'"' | b'\\')) {
                    bytes.next();
                }
            }
        }
    }
    found
}

/// Like [`Policy::annotation`], which runs Cedar's parser on `name`.
pub(super) fn annotation<'a>(policy: &'a Policy, name: &str) -> Option<&'a str> {
    policy.annotations().find(|(own, _)| *own == name).map(|(_, value)| value)
}

/// Returns the principal of a `permit` for one DID.
fn permitted_did(policy: &Policy) -> Option<PublicKey> {
    let PrincipalConstraint::Eq(principal) = policy.principal_constraint() else { return None };
    principal.id().unescaped().parse().ok().filter(|_| policy.effect() == Effect::Permit)
}

const DOOR_FIX: &str = "write @door(\"API\") permit (principal == Persona::\"DID\", …), as printed \
                        by `cmtpd door policy`";
