//! The requests and responses of the team's targets.

use std::collections::BTreeSet;

use cmtp_spec::{limits, uses};
use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

use crate::key::{PublicKey, Signature};
use crate::session::{Message, did};
use crate::team::MemberState;

/// A request to add a member, or to replace its name and groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Add {
    /// The member's persona.
    #[serde(with = "did")]
    pub persona: PublicKey,
    /// The member's name.
    pub name: String,
    /// The member's groups.
    pub groups: BTreeSet<String>,
    /// Whether the persona must be an active member already.
    pub update: bool,
}

/// A request to create an invitation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Invite {
    /// The invitation's public key.
    #[serde(with = "did")]
    pub invitation: PublicKey,
    /// The future member's name.
    pub name: String,
    /// The future member's groups.
    pub groups: BTreeSet<String>,
    /// The invitation's lifetime.
    pub seconds: u64,
}

/// A request to block a persona, or to cancel an invitation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Remove {
    /// The persona, or the invitation's public key.
    #[serde(with = "did")]
    pub persona: PublicKey,
}

/// A request to use an invitation. See [`Invitation::accept`](super::Invitation::accept).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// The invitation's public key.
    #[serde(with = "did")]
    pub invitation: PublicKey,
    /// The invitation's signature over node and caller, in base64url.
    pub signature: String,
}

/// The response to a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Changed {
    /// The index of the `team` entry.
    pub entry: u64,
    /// The groups after the change.
    pub groups: BTreeSet<String>,
}

/// One page of a team.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The members, removed personas and invitations, ordered by key.
    pub members: Vec<ListedMember>,
    /// The argument that requests the next page, or `None` on the last page.
    pub next: Option<String>,
}

/// A member, a removed persona or an invitation, as listed for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMember {
    /// The persona, or the invitation's public key.
    #[serde(with = "did")]
    pub did: PublicKey,
    /// The name, unless it was erased or never given.
    pub name: Option<String>,
    /// The groups.
    pub groups: BTreeSet<String>,
    /// The state.
    pub state: MemberState,
    /// Time of the last change, in seconds since 1970.
    pub since: u64,
    /// The first second in which an invitation is expired.
    pub ends: Option<u64>,
}

impl Message for Add {
    fn check(&self) -> Result<(), &'static str> {
        check_member(&self.name, &self.groups)
    }
}

impl Message for Invite {
    fn check(&self) -> Result<(), &'static str> {
        if !(1..=limits::INVITATION_LIFETIME_MAX).contains(&self.seconds) {
            return Err("an invitation lasts between 1 second and 90 days");
        }
        check_member(&self.name, &self.groups)
    }
}

impl Message for Remove {}
impl Message for Join {}
impl Message for Changed {}

impl Join {
    /// Returns whether the invitation signed this request for `persona` at `node` (`[TEM-3]`).
    pub fn is_signed_for(&self, node: &PublicKey, persona: &PublicKey) -> bool {
        let bytes = BASE64URL_NOPAD.decode(self.signature.as_bytes()).unwrap_or_default();
        bytes.try_into().is_ok_and(|bytes| {
            let payload = Self::payload(node, persona);
            self.invitation.verify(uses::INVITATION, &payload, &Signature(bytes)).is_ok()
        })
    }

    pub(super) fn payload(node: &PublicKey, persona: &PublicKey) -> Vec<u8> {
        [node.0, persona.0].concat()
    }
}

/// Checks a member's name (`[TEM-2]`).
///
/// # Errors
/// The rule that names must follow.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    let is_allowed = |it: char| match it.is_ascii() {
        true => it.is_ascii_alphanumeric() || "._-@+'".contains(it),
        false => !it.is_whitespace() && !it.is_control(),
    };
    let rule = "a name is one word of at most 128 bytes, with letters, digits and . _ - @ + ', \
                such as ada.lovelace";
    is_word(name, is_allowed).then_some(()).ok_or(rule)
}

/// Checks the name of a member's group (`[TEM-2]`).
///
/// # Errors
/// The rule that groups must follow.
pub fn check_group(group: &str) -> Result<(), &'static str> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    let rule = "a group is one word of at most 128 characters from A-Z, a-z, 0-9 and . _ -, such as \
                editors; groups with a / come from identity providers";
    is_word(group, is_allowed).then_some(()).ok_or(rule)
}

fn is_word(text: &str, is_allowed: impl Fn(char) -> bool) -> bool {
    (1..=limits::TEAM_NAME_MAX).contains(&(text.len() as u64))
        && !text.starts_with('-')
        && text.chars().all(is_allowed)
}

fn check_member(name: &str, groups: &BTreeSet<String>) -> Result<(), &'static str> {
    if groups.len() as u64 > limits::TEAM_GROUPS_MAX {
        return Err("a member can have at most 64 groups");
    }
    check_name(name).and_then(|()| groups.iter().try_for_each(|group| check_group(group)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_groups_are_single_words() {
        // [TEM-2]
        for name in ["ada", "o'neil", "a+b@example.org", "Zoe\u{308}", "李", &"a".repeat(128)] {
            assert_eq!(check_name(name), Ok(()), "{name}");
        }
        for name in ["", "a b", "a\u{a0}b", "a\n", "-a", "did:key:z", "=1", &"a".repeat(129)] {
            assert!(check_name(name).is_err(), "{name}");
        }
        assert_eq!(check_group("Editors-2.x_y"), Ok(()));
        for group in ["", "corp/editors", "a,b", "é", "-a"] {
            assert!(check_group(group).is_err(), "{group}");
        }
    }
}
