//! Stub for builds without Cedar. It evaluates nothing and rejects any policy file.

use std::collections::BTreeSet;

use cmtp_codec::{PolicyFiles, PublicKey};

use crate::cased::CasedResource;
use crate::door::DoorPolicy;
use crate::error::{Misspelling, PolicyError};
use crate::question::{Decision, Input};
use crate::subject::Subject;

/// An evaluator that can't be constructed.
#[derive(Clone, Debug)]
pub(crate) enum Evaluator {}

impl Evaluator {
    pub(crate) fn of(files: &PolicyFiles, _earlier: &[&Self]) -> Result<Option<Self>, PolicyError> {
        if files.is_empty() { Ok(None) } else { Err(PolicyError::NotBuilt) }
    }

    pub(crate) fn decide(&self, _input: &Input<'_>) -> Decision {
        match *self {}
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &str> {
        std::iter::empty()
    }

    pub(crate) fn resources(&self) -> impl Iterator<Item = &str> {
        std::iter::empty()
    }

    pub(crate) fn resources_for(&self, _principal: &str, _subject: &Subject) -> BTreeSet<&str> {
        match *self {}
    }

    pub(crate) fn resources_of(&self, _id: &str) -> &[String] {
        match *self {}
    }

    pub(crate) fn cased_resources(&self) -> &[CasedResource] {
        match *self {}
    }

    pub(crate) fn action_warnings(&self) -> &[String] {
        &[]
    }

    pub(crate) fn exact_resources(&self) -> impl Iterator<Item = (&str, &str)> {
        std::iter::empty()
    }

    pub(crate) fn is_named(&self, _resource: &str) -> bool {
        match *self {}
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &str> {
        std::iter::empty()
    }

    pub(crate) fn groups_of(&self, _id: &str) -> Option<&BTreeSet<String>> {
        match *self {}
    }

    pub(crate) fn has_permit_for(&self, _persona: &PublicKey) -> bool {
        match *self {}
    }

    pub(crate) fn has_forbid(&self) -> bool {
        match *self {}
    }

    pub(crate) fn doors(&self) -> &[DoorPolicy] {
        match *self {}
    }

    pub(crate) fn misspelled(&self) -> &[Misspelling] {
        match *self {}
    }
}
