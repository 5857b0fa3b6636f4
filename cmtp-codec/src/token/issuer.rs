//! A quick search for the issuer that a token names.

use std::fmt;

use data_encoding::BASE64URL_NOPAD;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// Returns `iss` of a token's claims in base64url, even if the token breaks other rules.
pub fn issuer_in(claims: &[u8]) -> Option<String> {
    let claims = BASE64URL_NOPAD.decode(claims).ok()?;
    serde_json::Deserializer::from_slice(&claims).deserialize_map(IssuerFinder).ok()?
}

/// Finds the last `iss`, and allocates nothing for the other claims.
struct IssuerFinder;

#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "lowercase")]
enum ClaimName {
    Iss,
    #[serde(other)]
    Other,
}

impl<'de> Visitor<'de> for IssuerFinder {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut claims: A) -> Result<Self::Value, A::Error> {
        let mut iss = None;
        while let Some(name) = claims.next_key()? {
            match name {
                ClaimName::Iss => iss = Some(claims.next_value()?),
                ClaimName::Other => _ = claims.next_value::<IgnoredAny>()?,
            }
        }
        Ok(iss)
    }
}
