//! The users of a shared door (`cmtp-spec/spec/33-shared-door.md`).

use std::collections::{BTreeMap, BTreeSet};

use cmtp_spec::{ConnectionKind, FieldIndex, Step, binding, limits};
use serde::{Deserialize, Serialize};

use crate::chain::Link;
use crate::field::Field;
use crate::http::attribution::Attribution;
use crate::key::PublicKey;
use crate::layer::Layer;
use crate::mesh::FORWARDED_LAYERS;

/// The user on whose behalf a shared door calls. It is the door's word: the user signs nothing.
///
/// ```
/// use cmtp_codec::http::DoorUser;
///
/// let mut user = DoorUser::of("corp", "ada lovelace");
/// user.groups.insert("corp/staff".to_owned());
/// let json = r#"{"attributes":{},"groups":["corp/staff"],"id":"corp/ada%20lovelace"}"#;
/// assert_eq!(user.field()?.value, json);
/// # Ok::<(), cmtp_codec::http::DoorUserError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DoorUser {
    /// The attributes, which policies see as tags.
    pub attributes: BTreeMap<String, String>,
    /// The groups.
    pub groups: BTreeSet<String>,
    /// `SOURCE/NAME`, or `anonymous`.
    pub id: String,
}

impl DoorUser {
    /// The id of a caller without credentials.
    pub const ANONYMOUS: &'static str = "anonymous";
    /// The source of the users and groups of API keys.
    pub const API_KEY: &'static str = "api_key";

    /// Returns the user `name` of an identity provider, or of [`DoorUser::API_KEY`].
    pub fn of(source: &str, name: &str) -> Self {
        let escape = |byte: u8| match byte.is_ascii_graphic() && byte != b'%' {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        };
        Self::with_id(format!("{source}/{}", name.bytes().map(escape).collect::<String>()))
    }

    /// Returns a user without groups or attributes.
    pub const fn with_id(id: String) -> Self {
        Self { attributes: BTreeMap::new(), groups: BTreeSet::new(), id }
    }

    /// Returns whether `id` can name a user. A DID cannot.
    pub fn is_id(id: &str) -> bool {
        let is_named = id.split_once('/').is_some_and(|(source, name)| {
            is_source(source) && !name.is_empty() && is_printable(name)
        });
        id == Self::ANONYMOUS || is_named && id.len() as u64 <= limits::DOOR_USER_MAX
    }

    /// Parses a typed user, and returns the id as doors write it.
    ///
    /// A name with a space or a character outside printable ASCII is escaped as by [`DoorUser::of`].
    /// Any other name counts as escaped already, so an id can be pasted from a log, and `%25` is a
    /// literal `%`. The case of the escapes and surrounding white space do not matter.
    ///
    /// ```
    /// use cmtp_codec::http::DoorUser;
    ///
    /// assert_eq!(DoorUser::parse_id("corp/josé b")?, "corp/jos%C3%A9%20b");
    /// assert_eq!(DoorUser::parse_id("corp/jos%C3%A9%20b")?, "corp/jos%C3%A9%20b");
    /// # Ok::<(), cmtp_codec::http::UserIdError>(())
    /// ```
    ///
    /// # Errors
    /// If no user can have this id.
    pub fn parse_id(text: &str) -> Result<String, UserIdError> {
        let text = text.trim();
        if text == Self::ANONYMOUS {
            return Ok(text.to_owned());
        }
        let (source, name) = match text.split_once('/') {
            Some(parts) => parts,
            None if text.is_empty() => return Err(UserIdError::NoName { user: String::new() }),
            None => return Err(UserIdError::NoSource { user: text.to_owned() }),
        };
        if !is_source(source) {
            return Err(UserIdError::InvalidSource { user: text.to_owned() });
        }
        if name.is_empty() {
            return Err(UserIdError::NoName { user: text.to_owned() });
        }
        let id = if is_printable(name) {
            // The specification prescribes no escaping, so another door's id may have any `%`.
            let escaped = unescape(name).map(|plain| Self::of(source, &plain).id);
            escaped.filter(|id| id.eq_ignore_ascii_case(text)).unwrap_or_else(|| text.to_owned())
        } else {
            Self::of(source, name).id
        };
        if id.len() as u64 > limits::DOOR_USER_MAX {
            return Err(UserIdError::TooLong { id });
        }
        Ok(id)
    }

    /// Returns the field `door-user`.
    ///
    /// # Errors
    /// If the id is invalid, or the user does not fit in a field.
    pub fn field(&self) -> Result<Field, DoorUserError> {
        let json = serde_json::to_vec(self).ok().filter(|_| Self::is_id(&self.id));
        json.and_then(|json| Field::new(binding::DOOR_USER, json).ok()).ok_or(DoorUserError)
    }

    /// Reads the user of an origin, if it discloses one.
    ///
    /// # Errors
    /// If the field is public, repeated or not in its one valid encoding (`[DOR-1]`).
    pub fn read(origin: &Layer) -> Result<Option<Self>, DoorUserError> {
        let Some(field) = Self::field_in(origin)? else { return Ok(None) };
        // Comparing the encodings rejects repeated and unknown members, which readers disagree on.
        let user = serde_json::from_slice::<Self>(&field.value).ok();
        let is_same = |user: &Self| user.field().is_ok_and(|own| own.value == field.value);
        user.filter(is_same).map(Some).ok_or(DoorUserError)
    }

    /// Returns the field `door-user` of an origin, without parsing its value.
    ///
    /// # Errors
    /// If the field is public or repeated (`[DOR-1]`).
    pub fn field_in(origin: &Layer) -> Result<Option<&Field>, DoorUserError> {
        let is_user = |field: &&Field| field.name.is(binding::DOOR_USER);
        let mut fields = origin.fields().filter(is_user);
        let field = fields.next();
        if fields.next().is_some() || origin.public.iter().any(|field| is_user(&field)) {
            return Err(DoorUserError);
        }
        Ok(field)
    }
}

/// An invalid [`DoorUser`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "door-user must be one private field of at most {} bytes, such as \
     {{\"attributes\":{{}},\"groups\":[],\"id\":\"corp/ada\"}}, with an id of at most {} bytes",
    limits::FIELD_VALUE_MAX,
    limits::DOOR_USER_MAX
)]
pub struct DoorUserError;

/// An error from [`DoorUser::parse_id`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UserIdError {
    /// The text has no slash.
    #[error(
        "the user {user:?} has no source; add one, such as api_key/{name} or corp/{name}",
        name = user.escape_debug()
    )]
    NoSource {
        /// The text.
        user: String,
    },
    /// The part before the slash is empty, or has an invalid character.
    #[error(
        "the user {user:?} has an invalid source; start with api_key/ or the name of an identity \
         provider, which consists of a-z, 0-9, - and _"
    )]
    InvalidSource {
        /// The text.
        user: String,
    },
    /// The name is empty.
    #[error("the user {user:?} has no name; write SOURCE/NAME, such as corp/ada")]
    NoName {
        /// The text.
        user: String,
    },
    /// The id exceeds `door-user-max`.
    #[error(
        "the user {id:.32}… has {length} bytes, and the limit is {max}; copy the user from \
         `cmtp audit search`",
        length = id.len(),
        max = limits::DOOR_USER_MAX
    )]
    TooLong {
        /// The id, with its escapes.
        id: String,
    },
}

/// The shared door that sent a message, according to the node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Door {
    /// The door's key.
    pub key: PublicKey,
    /// The user that the door names, unless that field is withheld or invalid.
    pub user: Option<DoorUser>,
    /// Whether it is the node's own HTTPS listener, so that the request is only the node's word.
    pub is_in_node: bool,
    /// The caller according to an API that checks its own credentials. `user` is then `anonymous`.
    pub attribution: Option<Attribution>,
}

impl Door {
    /// Returns the door of the message that begins with `links`, if a reader may name its user.
    pub fn of(links: &[Link]) -> Option<Self> {
        let origin = links.first().filter(|_| Self::is_sender(links))?;
        Some(Self {
            key: origin.actor(),
            user: origin.layer().and_then(|origin| DoorUser::read(origin).ok()?),
            is_in_node: Self::is_in_node(links),
            attribution: Attribution::of(links),
        })
    }

    /// Returns the user to whom the call is attributed, unless that is withheld.
    pub fn user_id(&self) -> Option<&str> {
        match &self.attribution {
            Some(attribution) => attribution.user(),
            None => Some(&self.user.as_ref()?.id),
        }
    }

    /// [DOR-21] Returns whether the node's own HTTPS listener wrote the origin of the message that
    /// begins with `links`.
    pub fn is_in_node(links: &[Link]) -> bool {
        own_admit(links).is_some_and(has_in_node_field)
    }

    /// [DOR-3] Returns whether the node admitted the caller as a door. It may still have rejected
    /// an unsigned origin.
    pub fn is_admitted(links: &[Link]) -> bool {
        let kind = own_admit(links).and_then(|admit| admit.octet(FieldIndex::CONNECTION_KIND));
        kind == Some(ConnectionKind::DOOR.0)
    }

    /// Returns whether [`Self::of`] finds a door, without parsing the user.
    pub(crate) fn is_sender(links: &[Link]) -> bool {
        // [DOR-9] [DOR-22] A reader MUST NOT attribute a request to a user without the kind `door`,
        // nor an unsigned one without `door-in-node`.
        Self::is_admitted(links) && (links[0].is_signed() || Self::is_in_node(links))
    }
}

/// `signed by door DID; the door says that USER asked`, or `recorded by the node, which says that USER asked`.
impl std::fmt::Display for Door {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let says = "recorded by the node, which says that";
        match &self.attribution {
            Some(Attribution { identified: Some(user), .. }) => {
                return write!(f, "{says} the API identified {user}");
            }
            Some(Attribution { credential: Some(credential), .. }) => {
                return write!(f, "{says} the request had {credential}, which it did not check");
            }
            _ => {}
        }
        match (self.user_id(), self.is_in_node) {
            (Some(user), true) => return write!(f, "{says} {user} asked"),
            (None, true) => {
                return f.write_str("recorded by the node; this file does not name the user");
            }
            (_, false) => {}
        }
        write!(f, "signed by door {}; ", self.key)?;
        match &self.user {
            Some(user) => write!(f, "the door says that {} asked", user.id),
            None => f.write_str("this file does not name the user"),
        }
    }
}

/// Returns the admit layer, unless it is withheld or may be a peer's.
fn own_admit(links: &[Link]) -> Option<&Layer> {
    // [DOR-9] A peer writes the first three layers of a served message.
    let is_forwarded = links.get(FORWARDED_LAYERS - 1).is_some_and(|it| it.step() == Step::FORWARD);
    links.get(1)?.layer().filter(|admit| admit.step == Step::ADMIT && !is_forwarded)
}

/// Returns whether an admit layer has `door-in-node`, whoever wrote it.
pub(crate) fn has_in_node_field(admit: &Layer) -> bool {
    admit.literal(binding::DOOR_IN_NODE) == Some("true")
}

fn is_source(source: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    !source.is_empty() && source.bytes().all(is_allowed)
}

fn is_printable(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Decodes each `%XX`. Returns `None` for any other `%`, or if the result is not UTF-8.
pub(super) fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::hash::Salt;

    #[test]
    fn a_user_is_one_private_field() {
        // [DOR-1]
        let (salt, user) = (Salt([0; 16]), DoorUser::of("c", "ada"));
        let (origin, field) =
            (Layer::new(Step::ORIGIN, PublicKey([7; 32]), 0, salt), user.field().unwrap());
        assert_eq!(DoorUser::read(&origin), Ok(None));
        let once = origin.clone().with_private(salt, field.clone());
        assert_eq!(DoorUser::read(&once), Ok(Some(user)));
        assert_eq!(DoorUser::read(&once.with_private(salt, field.clone())), Err(DoorUserError));
        assert_eq!(DoorUser::read(&origin.with_public(field)), Err(DoorUserError));
    }

    #[test]
    fn different_names_get_different_ids() {
        let ids = ["é", "%C3%A9", "a\n"].map(|name| DoorUser::of("c", name).id);
        assert_eq!(ids, ["c/%C3%A9", "c/%25C3%25A9", "c/a%0A"]);
    }

    #[test]
    fn each_spelling_of_a_user_gives_its_id() {
        let longest = format!("c/{}", "a".repeat(1022));
        for (typed, id) in [
            ("anonymous", "anonymous"),
            (" anonymous\n", "anonymous"),
            ("corp/anonymous", "corp/anonymous"),
            ("api_key/billing", "api_key/billing"),
            ("\tcorp/Ada\u{a0}\r\n", "corp/Ada"),
            ("corp/https://login.example/7", "corp/https://login.example/7"),
            ("corp/josé b", "corp/jos%C3%A9%20b"),
            ("corp/jos%C3%A9%20b", "corp/jos%C3%A9%20b"),
            ("corp/jos%c3%a9%20b", "corp/jos%C3%A9%20b"),
            // A provider compares names byte by byte, so they are not normalized.
            ("corp/jose\u{301}", "corp/jose%CC%81"),
            ("corp/ ada", "corp/%20ada"),
            ("corp/a\0b", "corp/a%00b"),
            ("corp/100%25", "corp/100%25"),
            ("corp/50% off", "corp/50%25%20off"),
            ("corp/é%20b", "corp/%C3%A9%2520b"),
            // Only another implementation of a door writes these.
            ("corp/100%", "corp/100%"),
            ("corp/a%2fb", "corp/a%2fb"),
            ("corp/%ff", "corp/%ff"),
            ("corp/%+a", "corp/%+a"),
            (longest.as_str(), longest.as_str()),
        ] {
            assert_eq!(DoorUser::parse_id(typed).unwrap(), id, "{typed:?}");
            assert_eq!(DoorUser::parse_id(id).unwrap(), id);
            assert!(DoorUser::is_id(id), "{id}");
        }
    }

    #[test]
    fn an_impossible_user_is_rejected_with_the_cause() {
        let long = format!("c/{}", "a".repeat(1023));
        let long_if_escaped = format!("c/{}", "é".repeat(171));
        for (typed, message) in [
            ("", r#""" has no name"#),
            ("corp/ ", r#""corp/" has no name"#),
            ("ada", "such as api_key/ada or corp/ada"),
            ("a\u{1b}b", r"such as api_key/a\u{1b}b or"),
            ("Anonymous", "has no source"),
            ("did:key:z6Mk", "has no source"),
            ("/ada", "has an invalid source"),
            ("Corp/ada", r#""Corp/ada" has an invalid source"#),
            ("corp /ada", "has an invalid source"),
            (long.as_str(), "has 1025 bytes, and the limit is 1024"),
            (long_if_escaped.as_str(), "has 1028 bytes"),
        ] {
            let error = DoorUser::parse_id(typed).unwrap_err().to_string();
            assert!(error.contains(message), "{typed:?}: {error}");
        }
    }
}
