//! Shared doors and their users: `cmtp-spec/spec/33-shared-door.md`.

use std::collections::BTreeSet;

use cmtp_codec::PolicyName;
use cmtp_codec::http::{ApiName, Attribution, DoorUser};
use cmtp_codec::{Fqmn, PublicKey};
use cmtp_spec::{Opcode, binding};

use crate::Policies;
use crate::question::Decision;
use crate::subject::{Subject, SubjectTooLarge};

/// A `permit` with the annotation `@door`, which lets one persona call an API on behalf of users.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DoorPolicy {
    /// The policy's id.
    pub id: String,
    /// The door's key.
    pub door: PublicKey,
    /// The API.
    pub api: ApiName,
}

/// A door's user as a principal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    id: String,
    subject: Subject,
}

impl User {
    /// Converts the user that a door names.
    ///
    /// # Errors
    /// If it has too many or too long groups or attributes.
    pub fn new(DoorUser { id, groups, attributes, .. }: DoorUser) -> Result<Self, SubjectTooLarge> {
        let mut subject = Subject { groups, attributes };
        subject.check()?;
        subject.attributes.insert(binding::DOOR_USER.to_owned(), id.clone());
        Ok(Self { id, subject })
    }

    /// Returns the id, such as `corp/ada`.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the names of the groups.
    pub const fn groups(&self) -> &BTreeSet<String> {
        &self.subject.groups
    }

    /// Returns the value of an attribute.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        self.subject.attributes.get(name).map(String::as_str)
    }

    /// Returns whether this stands for all callers of an API that checks its own credentials.
    pub fn is_unchecked(&self) -> bool {
        Attribution::is_unchecked(&self.id, self.attribute(binding::AUTH_ATTRIBUTE))
    }

    pub(crate) const fn subject(&self) -> &Subject {
        &self.subject
    }
}

impl Policies {
    /// Returns whether `decision` allows `target` by a permit that names the target's API, or a path on the way
    /// to the target. A permit that names only other paths, as exceptions do, does not count.
    pub fn allows_by_name(&self, decision: &Decision, target: &Fqmn) -> bool {
        self.allows_at_depth(decision, target, 1)
    }

    /// Like [`Self::allows_by_name`], but a permit for the whole API does not count.
    pub fn allows_by_path(&self, decision: &Decision, target: &Fqmn) -> bool {
        self.allows_at_depth(decision, target, 2)
    }

    /// `depth` is the number of elements after the opcode that a permit must name.
    fn allows_at_depth(&self, decision: &Decision, target: &Fqmn, depth: usize) -> bool {
        let name = PolicyName::of(target);
        let names_target = |resource: &String| {
            resource.matches(':').count() >= depth
                && (resource == name.as_str() || name.beginnings().any(|it| it == resource))
        };
        decision.is_allowed
            && decision.policies.iter().any(|id| self.resources_of(id).iter().any(names_target))
    }

    /// Returns whether `decision` admits its caller to `target` as a door (`[DOR-3]`).
    pub fn admits_door(&self, decision: &Decision, target: &Fqmn) -> bool {
        let is_satisfied = |door: &&DoorPolicy| decision.policies.binary_search(&door.id).is_ok();
        let covers = |door: &DoorPolicy| {
            matches!(target.opcode(), Opcode::S | Opcode::SW)
                && ApiName::in_target(target.target()) == Some(door.api.as_str())
        };
        decision.is_allowed && self.doors().iter().filter(is_satisfied).any(covers)
    }
}
