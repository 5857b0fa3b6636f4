//! The JSON messages of the session handshake.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use cmtp_spec::limits;
use data_encoding::BASE64URL_NOPAD;
use serde::de::{DeserializeOwned, Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::hash::Digest;
use crate::key::PublicKey;
use crate::object::{Object, non_null, non_null_object, object};
use crate::pattern::{Pattern, PatternError, Scope, TooManyPatterns};
use crate::session::Transcript;

/// A message of the handshake.
pub trait Message: Serialize + DeserializeOwned {
    /// Encodes the message.
    fn to_bytes(&self) -> Vec<u8> {
        // Serializing strings and numbers cannot fail.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Decodes a message: an object without unknown, duplicate or missing members (`[SES-6]`).
    ///
    /// # Errors
    /// See [`MessageError`].
    fn from_bytes(bytes: &[u8]) -> Result<Self, MessageError> {
        if bytes.len() as u64 > limits::SESSION_MESSAGE_MAX {
            return Err(MessageError::TooLong { length: bytes.len() });
        }
        let Object(message) = serde_json::from_slice::<Object<Self>>(bytes)?;
        message.check().map_err(MessageError::Bounds)?;
        Ok(message)
    }

    /// Checks the constraints that the members' types do not express.
    ///
    /// # Errors
    /// The constraint that the message violates.
    fn check(&self) -> Result<(), &'static str> {
        Ok(())
    }
}

/// An error from decoding a handshake message.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MessageError {
    /// The message exceeds `session-message-max`.
    #[error("the message has {length} bytes, but the limit is {}", limits::SESSION_MESSAGE_MAX)]
    TooLong {
        /// The message's size in bytes.
        length: usize,
    },
    /// The message is not the expected JSON object.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// A list is too long, empty or out of order, or a value is out of range.
    #[error("{0}")]
    Bounds(&'static str),
}

/// 32 bytes, serialized as base64url without padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Random(pub [u8; 32]);

/// The `hello` message, with which a client starts the handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hello {
    /// The versions that the client supports, ascending.
    pub versions: Vec<u64>,
    /// The persona that requests the session.
    #[serde(with = "did")]
    pub persona: PublicKey,
    /// The client's nonce.
    pub nonce: Random,
}

/// The `answer` message, with the persona's credentials and requested scope.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Answer {
    /// The widest scope wanted. If absent, the client accepts all that the node offers.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "non_null_object"
    )]
    pub scope: Option<ScopeTexts>,
    /// The commitment to a recovery key.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "non_null")]
    pub recovery: Option<Random>,
    /// Tokens from identity providers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outside: Vec<String>,
}

/// The `confirm` message, with the node's offer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Confirm {
    /// The scope of the grant's tokens.
    #[serde(deserialize_with = "object")]
    pub scope: ScopeTexts,
    /// The groups that policies see.
    pub groups: Vec<String>,
    /// The attributes that policies see.
    #[serde(deserialize_with = "unique_keys")]
    pub attributes: BTreeMap<String, String>,
    /// The lifetime of the grant.
    pub grant_seconds: u64,
    /// The lifetime of each token.
    pub token_seconds: u64,
}

/// A grant created by a consent, as the node stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Granted {
    /// The persona that owns the grant.
    #[serde(with = "did")]
    pub persona: PublicKey,
    /// The scope of the grant's tokens.
    #[serde(deserialize_with = "object")]
    pub scope: ScopeTexts,
    /// The groups that policies see.
    pub groups: Vec<String>,
    /// The attributes that policies see.
    #[serde(deserialize_with = "unique_keys")]
    pub attributes: BTreeMap<String, String>,
    /// The commitment to a recovery key.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "non_null")]
    pub recovery: Option<Random>,
    /// Start of the grant, inclusive, in seconds since 1970.
    pub begun: u64,
    /// End of the grant, exclusive, in seconds since 1970.
    pub ends: u64,
    /// The lifetime of each token.
    pub token_seconds: u64,
}

/// The `consent` message, with which the persona accepts the offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Consent {
    /// Always true.
    pub consents: bool,
}

/// A token issued under a grant.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Issued {
    /// The token.
    pub token: String,
    /// The grant that the token belongs to.
    pub grant: GrantName,
    /// End of the grant, exclusive, in seconds since 1970.
    pub ends: u64,
}

/// The `renew` message, which requests another token under a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Renew {
    /// The grant to use.
    pub grant: GrantName,
}

/// A [`Scope`] whose patterns are not parsed yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScopeTexts {
    /// The patterns for reads.
    pub read: Vec<String>,
    /// The patterns for writes.
    pub write: Vec<String>,
}

/// The name of a grant: 16 bytes, displayed as 22 base64url characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GrantName(pub [u8; 16]);

impl Message for Hello {
    fn check(&self) -> Result<(), &'static str> {
        let ascends = self.versions.windows(2).all(|pair| pair[0] < pair[1]);
        match self.versions.len() {
            1..=VERSIONS_MAX if ascends => check_safe_integers(&self.versions),
            _ => Err("versions: expected 1 to 16 numbers, ascending"),
        }
    }
}

impl Message for Answer {
    fn check(&self) -> Result<(), &'static str> {
        match self.outside.len() as u64 {
            0..=limits::OUTSIDE_TOKENS_MAX => Ok(()),
            _ => Err("outside: too many tokens"),
        }
    }
}

impl Message for Consent {
    fn check(&self) -> Result<(), &'static str> {
        if self.consents { Ok(()) } else { Err("consents: expected true") }
    }
}

impl Message for Confirm {
    fn check(&self) -> Result<(), &'static str> {
        check_safe_integers(&[self.grant_seconds, self.token_seconds])
    }
}

impl Message for Granted {
    fn check(&self) -> Result<(), &'static str> {
        check_safe_integers(&[self.begun, self.ends, self.token_seconds])
    }
}

impl Message for Issued {
    fn check(&self) -> Result<(), &'static str> {
        check_safe_integers(&[self.ends])
    }
}

impl Message for Renew {}

impl Consent {
    /// The only valid consent.
    pub const GIVEN: Self = Self { consents: true };
}

impl ScopeTexts {
    /// Parses the patterns.
    ///
    /// # Errors
    /// See [`ScopeError`].
    pub fn parse(&self) -> Result<Scope, ScopeError> {
        let parse = |texts: &[String]| texts.iter().map(|text| Pattern::parse(text)).collect();
        let read: Result<Vec<_>, _> = parse(&self.read);
        Ok(Scope::new(read?, parse(&self.write)?)?)
    }
}

impl From<&Scope> for ScopeTexts {
    fn from(scope: &Scope) -> Self {
        let to_strings = |patterns: &[Pattern]| patterns.iter().map(Pattern::to_string).collect();
        Self { read: to_strings(scope.read()), write: to_strings(scope.write()) }
    }
}

/// An error from parsing [`ScopeTexts`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScopeError {
    /// A pattern is invalid.
    #[error(transparent)]
    Pattern(#[from] PatternError),
    /// There are too many patterns.
    #[error(transparent)]
    TooMany(#[from] TooManyPatterns),
}

impl GrantName {
    /// Derives the name from the first 16 bytes of th_5 (`[SES-11]`).
    pub fn of(consent: Transcript) -> Self {
        let mut name = [0; 16];
        name.copy_from_slice(&consent.hash().0[..16]);
        Self(name)
    }

    /// Extracts the grant from a session token's `jti`, which is `G` or `G.N`.
    pub fn of_jti(jti: &str) -> Option<Self> {
        let (name, number) = jti.split_once('.').map_or((jti, None), |(name, n)| (name, Some(n)));
        let is_number = |n: &str| n.parse::<u64>().is_ok_and(|parsed| parsed.to_string() == n);
        number.is_none_or(is_number).then(|| name.parse().ok())?
    }
}

impl fmt::Display for GrantName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64URL_NOPAD.encode(&self.0))
    }
}

impl FromStr for GrantName {
    type Err = NotAGrant;

    fn from_str(text: &str) -> Result<Self, NotAGrant> {
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).map_err(|_base64| NotAGrant)?;
        bytes.try_into().map(Self).map_err(|_length| NotAGrant)
    }
}

/// The error for an invalid [`GrantName`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a grant's name has 22 letters, digits, - and _")]
pub struct NotAGrant;

impl From<Digest> for Random {
    fn from(digest: Digest) -> Self {
        Self(digest.0)
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").field("grant", &self.grant).field("ends", &self.ends).finish()
    }
}

impl Serialize for Random {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64URL_NOPAD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Random {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).ok();
        let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| D::Error::custom("expected 32 bytes as base64url"))
    }
}

impl Serialize for GrantName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for GrantName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

pub(crate) mod did {
    use super::{Deserialize, Deserializer, Error, PublicKey, Serializer};

    pub(crate) fn serialize<S: Serializer>(key: &PublicKey, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(key)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<PublicKey, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

/// [SES-6] Deserializes a map, rejecting duplicate keys.
fn unique_keys<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    struct UniqueKeys;

    impl<'de> Visitor<'de> for UniqueKeys {
        type Value = BTreeMap<String, String>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object of texts")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut read = BTreeMap::new();
            while let Some((name, value)) = map.next_entry()? {
                if read.insert(name, value).is_some() {
                    return Err(A::Error::custom("duplicate name"));
                }
            }
            Ok(read)
        }
    }

    from.deserialize_map(UniqueKeys)
}

/// Checks that every JSON parser can represent the numbers exactly.
pub(super) fn check_safe_integers(numbers: &[u64]) -> Result<(), &'static str> {
    let is_exact = numbers.iter().all(|&number| number < NUMBER_END);
    if is_exact { Ok(()) } else { Err("expected numbers below 2^53") }
}

const VERSIONS_MAX: usize = 16;
const NUMBER_END: u64 = 1 << 53;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::key::SigningKey;

    fn persona() -> PublicKey {
        SigningKey::from_seed(&[7; 32]).unwrap().public()
    }

    #[test]
    fn messages_round_trip() {
        let hello = Hello { versions: vec![0], persona: persona(), nonce: Random([1; 32]) };
        assert_eq!(Hello::from_bytes(&hello.to_bytes()).unwrap(), hello);
        assert_eq!(Answer::from_bytes(b"{}").unwrap(), Answer::default());
        assert_eq!(Consent::from_bytes(&Consent::GIVEN.to_bytes()).unwrap(), Consent::GIVEN);
    }

    #[test]
    fn malformed_messages_are_rejected() {
        // [SES-6]
        let did = persona();
        let nonce = "A".repeat(43);
        let good = format!(r#"{{"versions":[0],"persona":"{did}","nonce":"{nonce}"}}"#);
        assert!(Hello::from_bytes(good.as_bytes()).is_ok());
        let bad = [
            good.replace(r#","nonce""#, r#","more":1,"nonce""#),
            good.replace(r#""versions":[0],"#, r#""versions":[0],"versions":[0],"#),
            good.replace(r#""versions":[0],"#, ""),
            good.replace("[0]", "[]"),
            good.replace("[0]", "[1,0]"),
            good.replace("[0]", "[0,0]"),
            good.replace("[0]", "[-1]"),
            good.replace("[0]", "[0.0]"),
            good.replace("[0]", "[0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16]"),
            good.replace(&nonce, &"A".repeat(42)),
            good.replace(&nonce, &format!("{nonce}=")),
            good.replace(&nonce, &format!("{}B", &nonce[1..])),
            good.replace("did:key:", "did:web:"),
            format!("{good} x"),
            format!("[{good}]"),
            " ".repeat(32_769),
            String::new(),
        ];
        for bad in bad {
            assert!(Hello::from_bytes(bad.as_bytes()).is_err(), "{bad}");
        }
        let confirm = r#"{"scope":{"read":[],"write":[]},"groups":[],"attributes":{"a":"1","a":"2"},"grant-seconds":1,"token-seconds":1}"#;
        assert!(Confirm::from_bytes(confirm.as_bytes()).is_err());
        assert!(Confirm::from_bytes(confirm.replace(r#","a":"2""#, "").as_bytes()).is_ok());
        assert!(Consent::from_bytes(br#"{"consents":false}"#).is_err());
    }

    #[test]
    fn a_jti_names_its_grant() {
        // [SES-11]
        let name = GrantName([5; 16]);
        assert_eq!(GrantName::of_jti(&name.to_string()), Some(name));
        assert_eq!(GrantName::of_jti(&format!("{name}.17")), Some(name));
        for other in
            ["op.x", "", "x", &format!("{name}.017"), &format!("{name}.x"), &format!("{name}.1.2")]
        {
            assert_eq!(GrantName::of_jti(other), None, "{other}");
        }
    }
}
