//! A persona's groups and attributes, as recorded in its grant.

use std::collections::{BTreeMap, BTreeSet};

use cmtp_codec::PublicKey;
use cmtp_codec::mesh::PeerSettings;
use cmtp_spec::{binding, limits};
use serde::{Deserialize, Serialize};

/// The groups and attributes of a persona. Policies see these in addition to its DID.
///
/// ```
/// use cmtp_policy::Subject;
///
/// let mut subject = Subject::default();
/// subject.groups.insert("editors".to_owned());
/// subject.attributes.insert("country".to_owned(), "ch".to_owned());
/// assert!(subject.check().is_ok());
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    /// Names of groups.
    pub groups: BTreeSet<String>,
    /// Attributes by name.
    pub attributes: BTreeMap<String, String>,
}

impl Subject {
    /// Checks the size limits.
    ///
    /// # Errors
    /// [`SubjectTooLarge`] names the exceeded limit.
    pub fn check(&self) -> Result<(), SubjectTooLarge> {
        // [POL-5] A subject MUST NOT have too many groups or attributes, or empty or overlong ones.
        if self.groups.len() as u64 > limits::GROUPS_MAX {
            return Err(SubjectTooLarge::Groups { count: self.groups.len() });
        }
        if self.attributes.len() as u64 > limits::ATTRIBUTES_MAX {
            return Err(SubjectTooLarge::Attributes { count: self.attributes.len() });
        }
        let attributes = self.attributes.iter().flat_map(|(name, value)| [name, value]);
        for text in self.groups.iter().chain(attributes) {
            if text.is_empty() || text.len() as u64 > limits::ATTRIBUTE_MAX {
                return Err(SubjectTooLarge::Length { text: text.clone() });
            }
        }
        Ok(())
    }

    /// [MSH-6] Returns whether `caller`, who has this subject, may call `peer` through the node.
    pub fn may_call_peer(&self, caller: &PublicKey, peer: &PeerSettings) -> bool {
        // An identity provider could name a group after a listed DID.
        let is_listed = |group: &String| !group.starts_with("did:") && peer.callers.contains(group);
        peer.address.is_some()
            && (self.groups.iter().any(is_listed) || peer.callers.contains(&caller.to_string()))
    }

    /// [MSH-7] Returns the part of this subject that the node attests to `peer`.
    #[must_use]
    pub fn vouched_to(&self, peer: &PeerSettings) -> Self {
        let mut vouched = self.clone();
        vouched.groups.retain(|group| peer.vouch.contains(group));
        vouched.attributes.retain(|name, _| peer.vouch_attributes.contains(name));
        vouched
    }

    /// [ISS-30] Returns whether a provider may use `character` to join several groups in one string.
    pub const fn is_separator(character: char) -> bool {
        character.is_whitespace() || matches!(character, ',' | ';' | '|')
    }

    /// Returns whether [`Self::is_uncertain`] can hold for any group.
    #[cfg(feature = "cedar")]
    pub(crate) fn has_uncertain_groups(&self) -> bool {
        [binding::GROUPS_MISSING, binding::GROUPS_JOINED]
            .iter()
            .any(|it| self.attributes.contains_key(*it))
    }

    /// [ISS-29] [ISS-30] Returns whether a provider's token has left it open whether the subject is in `group`.
    #[cfg_attr(not(feature = "cedar"), expect(dead_code, reason = "only Cedar reads it"))]
    pub(crate) fn is_uncertain(&self, group: &str) -> bool {
        let Some((provider, name)) = group.split_once('/') else { return false };
        let lists_provider = |attribute: &str| {
            self.attributes
                .get(attribute)
                .is_some_and(|all| all.split(' ').any(|it| it == provider))
        };
        // With a space for each separator and at both ends, only whole words match.
        let words = |text: &str| format!(" {} ", text.replace(Self::is_separator, " "));
        let has_name = |own: &String| {
            own.split_once('/')
                .is_some_and(|(of, text)| of == provider && words(text).contains(&words(name)))
        };
        lists_provider(binding::GROUPS_MISSING)
            || lists_provider(binding::GROUPS_JOINED) && self.groups.iter().any(has_name)
    }

    /// Appends an unambiguous, length-prefixed encoding to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |text: &str| {
            out.extend((text.len() as u64).to_be_bytes());
            out.extend(text.as_bytes());
        };
        for group in &self.groups {
            put("group");
            put(group);
        }
        for (name, value) in &self.attributes {
            put("attribute");
            put(name);
            put(value);
        }
    }
}

/// A subject exceeds a size limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubjectTooLarge {
    /// Too many groups.
    #[error("{count} groups; a subject has {} at most", limits::GROUPS_MAX)]
    Groups {
        /// The number of groups.
        count: usize,
    },
    /// Too many attributes.
    #[error("{count} attributes; a subject has {} at most", limits::ATTRIBUTES_MAX)]
    Attributes {
        /// The number of attributes.
        count: usize,
    },
    /// An empty or overlong name or value.
    #[error(
        "{text:?}: a group, and an attribute's name and value, have 1 to {} bytes",
        limits::ATTRIBUTE_MAX
    )]
    Length {
        /// The name or value.
        text: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(names: impl IntoIterator<Item = String>) -> Subject {
        Subject { groups: names.into_iter().collect(), ..Subject::default() }
    }

    #[test]
    fn a_subject_is_bounded() {
        // [POL-5]
        let longest = "n".repeat(256);
        assert_eq!(groups((0..256).map(|number| number.to_string())).check(), Ok(()));
        assert_eq!(
            groups((0..257).map(|number| number.to_string())).check(),
            Err(SubjectTooLarge::Groups { count: 257 })
        );
        assert_eq!(groups([longest.clone()]).check(), Ok(()));
        let too_long = longest.clone() + "n";
        for text in [too_long, String::new()] {
            let error = Err(SubjectTooLarge::Length { text: text.clone() });
            assert_eq!(groups([text.clone()]).check(), error);
            let named = |name: &str, value: &str| Subject {
                attributes: BTreeMap::from([(name.to_owned(), value.to_owned())]),
                ..Subject::default()
            };
            assert_eq!(named(&text, "v").check(), error);
            assert_eq!(named("n", &text).check(), error);
            assert_eq!(named("n", &longest).check(), Ok(()));
        }
        let attributes = (0..65).map(|number| (number.to_string(), "v".to_owned())).collect();
        let subject = Subject { attributes, ..Subject::default() };
        assert_eq!(subject.check(), Err(SubjectTooLarge::Attributes { count: 65 }));
    }

    #[test]
    fn the_encoding_is_unambiguous() {
        let encode = |subject: &Subject| {
            let mut out = Vec::new();
            subject.encode(&mut out);
            out
        };
        let (two, one) =
            (groups(["a".into(), "b".into()]), groups(["a\0\0\0\0\0\0\0\u{1}b".into()]));
        assert_ne!(encode(&two), encode(&one));
        let attributes = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
        assert_ne!(encode(&two), encode(&Subject { attributes, ..Subject::default() }));
        assert!(encode(&Subject::default()).is_empty());
    }
}
