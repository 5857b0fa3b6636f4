//! An identity provider's token: `cmtp-spec/spec/24-issuers.md`.

use cmtp_spec::limits;
use data_encoding::BASE64URL_NOPAD;
use memchr::memchr3_iter;
use serde_json::{Map, Value};

use super::json::json_object;

/// The parts of an identity provider's token, before verification.
#[derive(Debug)]
pub struct OutsideToken<'a> {
    /// The header's `alg`.
    pub algorithm: String,
    /// The header's `kid`.
    pub kid: Option<String>,
    /// The claims by name.
    pub claims: Map<String, Value>,
    /// Header and claims as they were signed.
    pub signed: &'a str,
    /// The signature, in base64url.
    pub signature: &'a str,
}

impl<'a> OutsideToken<'a> {
    /// Reads a token with its claims.
    ///
    /// # Errors
    /// See [`OutsideTokenError`].
    pub fn read(token: &'a str) -> Result<Self, OutsideTokenError> {
        let (token, claims) = Self::read_without_claims(token)?;
        token.with_claims(&claims)
    }

    /// Reads a token, but returns its claims as JSON text for [`Self::with_claims`]. Parsing them may
    /// cost far more than verifying the signature.
    ///
    /// # Errors
    /// See [`OutsideTokenError`].
    pub fn read_without_claims(token: &'a str) -> Result<(Self, Vec<u8>), OutsideTokenError> {
        // [ISS-2] A node MUST reject a token longer than `outside-token-max`.
        if token.len() as u64 > limits::OUTSIDE_TOKEN_MAX {
            let length = token.len();
            let max = limits::OUTSIDE_TOKEN_MAX;
            return Err(OutsideTokenError::TooLong(format!(
                "{length} bytes, but the limit is {max}"
            )));
        }
        let parts: Vec<&str> = token.split('.').collect();
        let ([header, claims, signature], Some((signed, _))) =
            (parts.as_slice(), token.rsplit_once('.'))
        else {
            return Err(OutsideTokenError::Encoding(format!(
                "expected 3 parts, found {}",
                parts.len()
            )));
        };
        let header = decode("header", header)?;
        let claims = decode("claims", claims)?;
        decode("signature", signature)?;
        // [ISS-3] A node MAY reject a header with more than 128 of these.
        if memchr3_iter(b'{', b'[', b',', &header).nth(HEADER_VALUES_MAX).is_some() {
            return Err(OutsideTokenError::Header("too many members".to_owned()));
        }
        let header = object("header", &header)?;
        check_header(&header)?;
        let text = |name: &'static str| match header.get(name) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(other) => Err(OutsideTokenError::Header(format!("{name} is {other}"))),
        };
        let algorithm =
            text("alg")?.ok_or_else(|| OutsideTokenError::Header("alg is missing".to_owned()))?;
        let kid = text("kid")?;
        Ok((Self { algorithm, kid, claims: Map::new(), signed, signature }, claims))
    }

    /// Adds the claims that [`Self::read_without_claims`] returned.
    ///
    /// # Errors
    /// See [`OutsideTokenError`].
    pub fn with_claims(self, json: &[u8]) -> Result<Self, OutsideTokenError> {
        Ok(Self { claims: object("claims", json)?, ..self })
    }

    /// [ISS-4] Returns whether the `iss` claim equals `iss` byte for byte.
    pub fn is_issued_by(&self, iss: &str) -> bool {
        self.claims.get("iss").and_then(Value::as_str) == Some(iss)
    }
}

/// The reason that an [`OutsideToken`] is malformed, with a detail that may quote the token.
///
/// Exhaustive, because a node counts each reason under its own label.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutsideTokenError {
    /// The token is longer than `outside-token-max`.
    #[error("too long: {0}")]
    TooLong(String),
    /// The token is not three parts of canonical base64url.
    #[error("invalid encoding: {0}")]
    Encoding(String),
    /// The header or claims are not a JSON object, or have a duplicate member.
    #[error("invalid JSON: {0}")]
    Json(String),
    /// A member of the header is missing, forbidden or of the wrong type.
    #[error("invalid header: {0}")]
    Header(String),
    /// `typ` names another kind of JWT.
    #[error("unexpected typ: {0}")]
    Type(String),
}

fn decode(name: &str, part: &str) -> Result<Vec<u8>, OutsideTokenError> {
    // [ISS-2] Canonical base64url without padding. This decoder rejects stray bits.
    let decoded = BASE64URL_NOPAD.decode(part.as_bytes());
    decoded.map_err(|error| OutsideTokenError::Encoding(format!("{name}: {error}")))
}

fn object(name: &str, bytes: &[u8]) -> Result<Map<String, Value>, OutsideTokenError> {
    json_object(bytes).map_err(|error| OutsideTokenError::Json(format!("{name}: {error}")))
}

fn check_header(header: &Map<String, Value>) -> Result<(), OutsideTokenError> {
    // [ISS-3] A node MUST reject a header with any of these members.
    if let Some(member) = FORBIDDEN_MEMBERS.iter().find(|member| header.contains_key(**member)) {
        return Err(OutsideTokenError::Header((*member).to_owned()));
    }
    let Some(typ) = header.get("typ") else { return Ok(()) };
    // [ISS-3] `typ`, if present, must be `JWT` or `at+jwt`.
    let name = typ.as_str().unwrap_or_default().to_ascii_lowercase();
    if TYPES.contains(&name.strip_prefix("application/").unwrap_or(&name)) {
        Ok(())
    } else {
        Err(OutsideTokenError::Type(typ.to_string()))
    }
}

/// Forbidden header members. Unknown members are ignored, as are `jku`, `x5u` and `x5c`, which some
/// issuers add.
const FORBIDDEN_MEMBERS: [&str; 3] = ["jwk", "crit", "b64"];
const HEADER_VALUES_MAX: usize = 128;
const TYPES: [&str; 2] = ["jwt", "at+jwt"];
