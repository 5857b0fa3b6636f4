//! A node's own token: `cmtp-spec/spec/10-admission.md`.

use cmtp_spec::{binding, limits};
use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

use crate::key::PublicKey;
use crate::object::{Object, object};
use crate::pattern::Scope;
use crate::session::{GrantName, ScopeTexts};

/// The parts of a node's token, before verification.
#[derive(Debug)]
pub struct NodeToken<'a> {
    /// The header's `kid`, which should be the multibase name of a token key of the node.
    pub kid: String,
    /// Header and claims as they were signed.
    pub signed: &'a str,
    /// The signature, in base64url.
    pub signature: &'a str,
    payload: Vec<u8>,
}

impl<'a> NodeToken<'a> {
    /// Reads a token and its header. The claims can wait until the signature is verified.
    ///
    /// # Errors
    /// See [`NodeTokenError`].
    pub fn read(token: &'a [u8]) -> Result<Self, NodeTokenError> {
        // [ADM-5] The token is at most `token-max` bytes.
        if token.len() as u64 > limits::TOKEN_MAX {
            return Err(NodeTokenError::TooLong);
        }
        let text = std::str::from_utf8(token).map_err(|_not_utf8| NodeTokenError::Encoding)?;
        let (signed, signature) = text.rsplit_once('.').ok_or(NodeTokenError::Encoding)?;
        // A fourth part leaves a dot in `payload`, which then fails to decode.
        let (header, payload) = signed.split_once('.').ok_or(NodeTokenError::Encoding)?;
        let header = decode_part(header)?;
        let payload = decode_part(payload)?;
        decode_part(signature)?;
        // [ADM-1] A node MUST reject a token whose header has other members or other values.
        let Object(header): Object<Header> =
            serde_json::from_slice(&header).map_err(|_foreign_member| NodeTokenError::Header)?;
        if header.alg != binding::TOKEN_ALGORITHM || header.typ != binding::TOKEN_TYPE {
            return Err(NodeTokenError::Header);
        }
        Ok(Self { kid: header.kid, signed, signature, payload })
    }

    /// Parses the claims, which must name the node with the root key `node`.
    ///
    /// # Errors
    /// See [`NodeTokenError`].
    pub fn claims(&self, node: &PublicKey) -> Result<Claims, NodeTokenError> {
        let Object(payload): Object<Payload> = serde_json::from_slice(&self.payload)
            .map_err(|_foreign_claims| NodeTokenError::Claims)?;
        payload.check(node)?.into_claims()
    }
}

/// The claims of a [`NodeToken`]. Times are in seconds since 1970.
#[derive(Clone, Debug)]
pub struct Claims {
    /// The key that may use the token: `sub` and `cnf`.
    pub holder: PublicKey,
    /// The token's id: `jti`.
    pub id: String,
    /// The targets that the token covers.
    pub scope: Scope,
    /// The time of issue: `iat`.
    pub issued: u64,
    /// The start of validity: `nbf`.
    pub not_before: u64,
    /// The expiry: `exp`.
    pub expires: u64,
}

impl Claims {
    /// Maximum length of an id, in characters.
    pub const ID_MAX: usize = 64;

    /// Returns the JWT payload that the node with the root key `node` signs.
    pub fn payload(&self, node: &PublicKey) -> impl Serialize + use<> {
        let node = node.to_string();
        Payload {
            iss: node.clone(),
            aud: node,
            sub: self.holder.to_string(),
            iat: self.issued,
            nbf: self.not_before,
            exp: self.expires,
            jti: self.id.clone(),
            scope: ScopeTexts::from(&self.scope),
            cnf: Confirmation { jwk: Jwk::of(&self.holder) },
        }
    }
}

/// The reason that a [`NodeToken`] is malformed.
///
/// Exhaustive, because a node counts each reason under its own label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeTokenError {
    /// The token is longer than `token-max`.
    #[error("too long")]
    TooLong,
    /// The token is not three parts of canonical base64url.
    #[error("invalid encoding")]
    Encoding,
    /// The header has an unexpected member or value.
    #[error("invalid header")]
    Header,
    /// A claim is missing, unknown or of the wrong type.
    #[error("invalid claims")]
    Claims,
    /// `iss` or `aud` is not this node.
    #[error("issued by, or for, another node")]
    OtherNode,
    /// `cnf` and `sub` disagree.
    #[error("cnf is not the key of sub")]
    Confirmation,
    /// `iat`, `nbf` and `exp` are inconsistent, or the lifetime is too long.
    #[error("invalid times")]
    Times,
    /// `scope` has a malformed pattern or too many patterns.
    #[error("invalid scope")]
    Scope,
}

/// [ADM-1] The JWT header, which has exactly these members.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    alg: String,
    typ: String,
    kid: String,
}

/// [ADM-1] The JWT payload, which has exactly these claims.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Payload {
    iss: String,
    aud: String,
    sub: String,
    iat: u64,
    nbf: u64,
    exp: u64,
    jti: String,
    #[serde(deserialize_with = "object")]
    scope: ScopeTexts,
    #[serde(deserialize_with = "object")]
    cnf: Confirmation,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Confirmation {
    #[serde(deserialize_with = "object")]
    jwk: Jwk,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Jwk {
    kty: String,
    crv: String,
    x: String,
}

impl Jwk {
    fn of(key: &PublicKey) -> Self {
        Self { kty: KEY_TYPE.into(), crv: CURVE.into(), x: BASE64URL_NOPAD.encode(&key.0) }
    }

    fn key(&self) -> Option<PublicKey> {
        let bytes = BASE64URL_NOPAD.decode(self.x.as_bytes()).ok()?;
        (self.kty == KEY_TYPE && self.crv == CURVE)
            .then_some(PublicKey(bytes.try_into().ok()?))
            .filter(|key| key.check().is_ok())
    }
}

impl Payload {
    fn check(self, node: &PublicKey) -> Result<Self, NodeTokenError> {
        let node = node.to_string();
        // [ADM-2] `iss` and `aud` MUST both be the node's DID, and `aud` a single string.
        if self.iss != node || self.aud != node {
            return Err(NodeTokenError::OtherNode);
        }
        // [ADM-4] exp − iat MUST be at most `token-lifetime-max`, and iat ≤ nbf.
        let lifetime = self.exp.checked_sub(self.iat).ok_or(NodeTokenError::Times)?;
        if lifetime > limits::TOKEN_LIFETIME_MAX || self.iat > self.nbf {
            return Err(NodeTokenError::Times);
        }
        if self.jti.is_empty() || self.jti.chars().count() > Claims::ID_MAX {
            return Err(NodeTokenError::Claims);
        }
        Ok(self)
    }

    fn into_claims(self) -> Result<Claims, NodeTokenError> {
        let holder = self.cnf.jwk.key().ok_or(NodeTokenError::Confirmation)?;
        // [ADM-3] The key of `cnf` MUST be the key of `sub`.
        if self.sub.parse() != Ok(holder) {
            return Err(NodeTokenError::Confirmation);
        }
        // [ADM-6] A token MUST NOT have more than `scope-patterns-max` patterns.
        let scope = self.scope.parse().map_err(|_malformed| NodeTokenError::Scope)?;
        // Chapter 10: the `jti` identifies either a session token or an operator token.
        if GrantName::of_jti(&self.jti).is_none() && !self.jti.starts_with(binding::OPERATOR_TOKEN)
        {
            return Err(NodeTokenError::Claims);
        }
        Ok(Claims {
            holder,
            id: self.jti,
            scope,
            issued: self.iat,
            not_before: self.nbf,
            expires: self.exp,
        })
    }
}

fn decode_part(part: &str) -> Result<Vec<u8>, NodeTokenError> {
    // [ADM-5] All three parts MUST be canonical base64url without padding. This decoder rejects
    // stray bits.
    BASE64URL_NOPAD.decode(part.as_bytes()).map_err(|_malformed| NodeTokenError::Encoding)
}

const KEY_TYPE: &str = "OKP";
const CURVE: &str = "Ed25519";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use serde_json::Value;

    use super::{Header, Payload};

    #[test]
    fn rejects_duplicate_members() {
        // [ADM-1] Derived deserializers reject duplicates at every depth, whereas a map takes the last
        // value.
        let twice = r#"{"alg":"none","typ":"cmtp+jwt","kid":"k","alg":"EdDSA"}"#;
        let message = |error: serde_json::Error| error.to_string();
        let error = serde_json::from_str::<Header>(twice).map(|_header| ()).map_err(message);
        assert!(error.unwrap_err().starts_with("duplicate field `alg`"));
        let last: Value = serde_json::from_str(twice).unwrap();
        assert_eq!(last["alg"], "EdDSA");
        let claims = r#"{"cnf":{"jwk":{"kty":"OKP","crv":"Ed25519","x":"a","x":"b"}}}"#;
        let error = serde_json::from_str::<Payload>(claims).map(|_claims| ()).map_err(message);
        assert!(error.unwrap_err().starts_with("duplicate field `x`"));
    }
}
