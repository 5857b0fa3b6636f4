//! Cedar policies, which restrict what a token's scope allows: `cmtp-spec/spec/23-policies.md`.
//!
//! A node evaluates them for each request, and an auditor repeats the evaluation with the same
//! code. The same policies and input always give the same decision. This crate has no knowledge of
//! tokens, connections or time.
//!
//! Start from [`Policies`] and [`Question`]. [`Decider`] adds a cache.

#[cfg(feature = "cedar")]
mod actions;
mod cased;
#[cfg(feature = "cedar")]
mod cedar;
#[cfg(not(feature = "cedar"))]
#[path = "cedar_disabled.rs"]
mod cedar;
mod decider;
pub mod derived;
mod directory;
mod door;
mod error;
#[cfg(feature = "cedar")]
mod exact;
#[cfg(feature = "cedar")]
mod index;
mod question;
mod readings;
mod representatives;
#[cfg(feature = "cedar")]
mod spelling;
#[cfg(unix)]
mod stamps;
mod subject;
#[cfg(all(test, feature = "cedar"))]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;

use std::collections::BTreeSet;
use std::path::Path;

use cmtp_codec::{Digest, Fqmn, PolicyFiles, PublicKey};

use crate::cased::CasedResource;
use crate::cedar::Evaluator;
pub use crate::decider::Decider;
pub use crate::directory::{is_policy_file, passed_over, read_policy_folder};
pub use crate::door::{DoorPolicy, User};
pub use crate::error::{Misspelling, PolicyError};
use crate::question::Input;
pub use crate::question::{
    Action, Decision, GrantedBy, Question, UnknownGrant, for_every_caller, is_judged,
};
pub use crate::readings::Readings;
#[cfg(unix)]
pub use crate::stamps::Stamps;
pub use crate::subject::{Subject, SubjectTooLarge};

/// A validated policy set, or [no policies](Self::none).
///
/// ```
/// use cmtp_policy::{GrantedBy, Policies, Question, Subject};
/// use cmtp_codec::{Fqmn, PolicyFiles, SigningKey};
///
/// let mut files = PolicyFiles::default();
/// files.insert("a.cedar", r#"permit (principal, action, resource in Fqmn::"0xS:0x001");"#)?;
/// # if cfg!(feature = "cedar") {
/// let policies = Policies::of(&files)?;
/// let (subject, target) = (Subject::default(), Fqmn::parse("0xSW:0x001:color")?);
/// let principal = SigningKey::from_seed(&[7; 32])?.public();
/// let granted = GrantedBy::Session;
/// let decision = policies.decide(&Question { principal, subject: &subject, granted, target: &target });
/// assert!(decision.is_allowed && decision.policies == ["a#0"]);
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Policies {
    evaluator: Option<Evaluator>,
    listing: Vec<u8>,
    digest: Digest,
}

impl Policies {
    /// Returns the absence of policies: a token's scope alone decides.
    pub fn none() -> Self {
        Self { evaluator: None, listing: Vec::new(), digest: Digest::of(&[]) }
    }

    /// Parses and validates a policy set.
    ///
    /// # Errors
    /// [`PolicyError`] gives the file, line, cause and fix.
    pub fn of(files: &PolicyFiles) -> Result<Self, PolicyError> {
        Self::reusing(files, &[])
    }

    /// Like [`Self::of`], but parses only the policies whose text no `earlier` set has.
    ///
    /// # Errors
    /// [`PolicyError`] gives the file, line, cause and fix.
    pub fn reusing(files: &PolicyFiles, earlier: &[&Self]) -> Result<Self, PolicyError> {
        let earlier = Vec::from_iter(earlier.iter().filter_map(|it| it.evaluator.as_ref()));
        let Some(evaluator) = Evaluator::of(files, &earlier)? else { return Ok(Self::none()) };
        let listing = files.listing();
        // [POL-7] The digest of a set MUST be SHA-256 of its listing.
        let digest = Digest::of(&listing);
        Ok(Self { evaluator: Some(evaluator), listing, digest })
    }

    /// Loads the policy set in a directory. Call [`Policies::check`] before activating it.
    ///
    /// # Errors
    /// [`PolicyError`] gives the directory, file, line, cause and fix.
    pub fn load(folder: &Path) -> Result<Self, PolicyError> {
        Self::of(&read_policy_folder(folder)?).map_err(|error| error.in_folder(folder))
    }

    /// Parses the content of a journal's `policy` entry.
    ///
    /// # Errors
    /// [`PolicyError`] if the content is not a listing, or the set is invalid in this build.
    pub fn from_note(content: &[u8]) -> Result<Self, PolicyError> {
        Self::from_note_reusing(content, &[])
    }

    /// Like [`Self::from_note`], but parses only the policies whose text no `earlier` set has.
    ///
    /// # Errors
    /// [`PolicyError`] if the content is not a listing, or the set is invalid in this build.
    pub fn from_note_reusing(content: &[u8], earlier: &[&Self]) -> Result<Self, PolicyError> {
        if content.is_empty() {
            return Ok(Self::none());
        }
        Self::reusing(&PolicyFiles::from_listing(content)?, earlier)
    }

    /// Returns the content for a `policy` entry: the listing, which is empty if there are no
    /// policies.
    pub fn note(&self) -> &[u8] {
        &self.listing
    }

    /// Returns the digest that identifies this set in admit layers.
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Ids of all policies, in ascending order.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.evaluator.iter().flat_map(Evaluator::ids)
    }

    /// Targets and target prefixes that the policies name, in ascending order.
    pub fn resources(&self) -> impl Iterator<Item = &str> {
        self.evaluator.iter().flat_map(Evaluator::resources)
    }

    /// Like [`Self::resources`], but without the policies whose scope names another principal or group.
    pub fn resources_for(&self, persona: &PublicKey, subject: &Subject) -> BTreeSet<&str> {
        let resources =
            self.evaluator.as_ref().map(|it| it.resources_for(&persona.to_string(), subject));
        resources.unwrap_or_default()
    }

    /// The targets that a policy names without those below them, as with `==`, each after that policy's id.
    pub fn exact_resources(&self) -> impl Iterator<Item = (&str, &str)> {
        self.evaluator.iter().flat_map(Evaluator::exact_resources)
    }

    /// Warnings about policies that name `read` or `write` for a resource whose requests have other actions.
    pub fn action_warnings(&self) -> &[String] {
        self.evaluator.as_ref().map_or(&[], Evaluator::action_warnings)
    }

    /// Returns the targets and target prefixes that the policy `id` names.
    fn resources_of(&self, id: &str) -> &[String] {
        self.evaluator.as_ref().map_or(&[], |it| it.resources_of(id))
    }

    /// Returns the resources that a request must be tried as, if it differs from them only in case.
    fn cased_resources(&self) -> &[CasedResource] {
        self.evaluator.as_ref().map_or(&[], Evaluator::cased_resources)
    }

    /// Groups that the policies name, in ascending order.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.evaluator.iter().flat_map(Evaluator::groups)
    }

    /// Returns the groups that the policy `id` names.
    pub fn groups_of(&self, id: &str) -> impl Iterator<Item = &str> + use<'_> {
        let groups = self.evaluator.as_ref().and_then(|it| it.groups_of(id));
        groups.into_iter().flatten().map(String::as_str)
    }

    /// Returns whether any `permit` has `principal ==` this persona.
    pub fn has_permit_for(&self, persona: &PublicKey) -> bool {
        self.evaluator.as_ref().is_some_and(|it| it.has_permit_for(persona))
    }

    /// Returns whether any policy is a `forbid`.
    pub fn has_forbid(&self) -> bool {
        self.evaluator.as_ref().is_some_and(Evaluator::has_forbid)
    }

    /// The policies that enrol shared doors.
    pub fn doors(&self) -> &[DoorPolicy] {
        self.evaluator.as_ref().map_or(&[], Evaluator::doors)
    }

    /// Literals in the policies that no request can match.
    pub fn misspelled(&self) -> &[Misspelling] {
        self.evaluator.as_ref().map_or(&[], Evaluator::misspelled)
    }

    /// Checks that this set may replace the active one. An auditor skips this check for a set that
    /// was once active.
    ///
    /// # Errors
    /// [`PolicyError::Misspelled`] for the first literal that no request can match, unless the same
    /// policy is already active. Older versions accepted such policies, and they must not block
    /// changes to the others.
    pub fn check(&self, in_force: &Self) -> Result<(), PolicyError> {
        // [POL-15] A node MUST reject a set with such a policy, unless the same policy is in force.
        let is_active = |new: &&Misspelling| {
            in_force
                .misspelled()
                .iter()
                .any(|old| (old.policy, &old.text) == (new.policy, &new.text))
        };
        match self.misspelled().iter().find(|new| !is_active(new)) {
            Some(new) => Err(Box::new(new.clone()).into()),
            None => Ok(()),
        }
    }

    /// Whether there is a policy set to evaluate. An empty set counts, and denies everything.
    pub const fn is_enabled(&self) -> bool {
        self.evaluator.is_some()
    }

    /// Evaluates the policies for a request.
    pub fn decide(&self, question: &Question<'_>) -> Decision {
        // [POL-1] Policies apply to each target that the scope covers, [POL-2] except for the log
        // and session targets.
        match &self.evaluator {
            Some(evaluator) if is_judged(question.target) => {
                let Question { principal, subject, granted, target } = *question;
                evaluator.decide(&Input {
                    principal: &principal.to_string(),
                    subject,
                    granted,
                    target,
                })
            }
            _ => Decision { is_allowed: true, policies: Vec::new() },
        }
    }

    /// Evaluates the policies for the user of a shared door. Without policies there are no doors, so
    /// the user is denied.
    pub fn decide_user(&self, user: &User, target: &Fqmn) -> Decision {
        // [DOR-5] `context.granted` is "session", whatever token the door has.
        let (principal, subject, granted) = (user.id(), user.subject(), GrantedBy::Session);
        match &self.evaluator {
            Some(evaluator) => evaluator.decide(&Input { principal, subject, granted, target }),
            None => Decision { is_allowed: false, policies: Vec::new() },
        }
    }
}

/// Whether this build can evaluate policies.
pub const IS_BUILT_IN: bool = cfg!(feature = "cedar");
/// The policies that a node writes to its policy directory when it first starts.
pub const DEFAULT_POLICIES: &str = include_str!("default.cedar");
