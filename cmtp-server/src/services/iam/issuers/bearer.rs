//! Bearer tokens of the users of a shared door: `cmtp-spec/spec/33-shared-door.md`.

use cmtp_codec::http::DoorUser;
use cmtp_spec::limits;
use data_encoding::BASE64URL_NOPAD;
use serde_json::Value;

use super::error::IssuerError;
use super::token::OutsideToken;
use super::{Issuers, claims};

/// A verified bearer token.
#[derive(Debug)]
pub(crate) struct Bearer {
    pub(crate) user: DoorUser,
    /// The first second since 1970 at which the token is rejected.
    pub(crate) expires: u64,
}

/// The reason that a bearer token names no user.
#[derive(Debug)]
pub(crate) enum BearerError {
    /// It is not a token of a configured provider.
    Foreign,
    /// The provider's keys have not been loaded.
    NoKeys,
    /// The text says which check failed.
    Invalid(String),
}

impl Issuers {
    /// [DOR-10] Verifies a token like that of a login, but without a nonce. `now` is in seconds
    /// since 1970.
    pub(crate) fn verify_bearer(&self, token: &str, now: u64) -> Result<Bearer, BearerError> {
        let iss = claimed_issuer(token).ok_or(BearerError::Foreign)?;
        let issuer = self.oidc.iter().find(|issuer| issuer.settings.iss == iss);
        let issuer = issuer.ok_or(BearerError::Foreign)?;
        let token = OutsideToken::read(token).map_err(|it| BearerError::Invalid(it.to_string()))?;
        if !token.is_issued_by(&iss) {
            return Err(BearerError::Foreign);
        }
        let subject = issuer.subject(&token, None, now).map_err(|refusal| match refusal.error {
            IssuerError::NoKeys => BearerError::NoKeys,
            _ => BearerError::Invalid(refusal.to_string()),
        })?;
        let name = token.claims.get("sub").and_then(Value::as_str).unwrap_or_default();
        let mut user = DoorUser::of(&issuer.settings.name, name);
        if !DoorUser::is_id(&user.id) {
            return Err(BearerError::Invalid("sub is missing or too long".to_owned()));
        }
        (user.groups, user.attributes) = (subject.groups, subject.attributes);
        let time = |name| token.claims.get(name).and_then(|it| claims::seconds(it, f64::floor));
        let too_old = time("iat").map(|iat| iat.saturating_add(issuer.settings.max_age + 1));
        let end = time("exp").min(too_old).unwrap_or_default();
        Ok(Bearer { user, expires: end.saturating_add(limits::OUTSIDE_LEEWAY) })
    }
}

/// Returns `iss` even of a token that breaks other rules, which must not pass as anonymous.
fn claimed_issuer(token: &str) -> Option<String> {
    let claims = BASE64URL_NOPAD.decode(token.split('.').nth(1)?.as_bytes()).ok()?;
    Some(serde_json::from_slice::<Value>(&claims).ok()?.get("iss")?.as_str()?.to_owned())
}
