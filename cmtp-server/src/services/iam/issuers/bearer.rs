//! Bearer tokens of the users of a shared door: `cmtp-spec/spec/33-shared-door.md`.

use cmtp_codec::http::DoorUser;
use cmtp_spec::limits;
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
        // Such a token names no user, whoever issued it.
        let token = OutsideToken::read(token).map_err(|_unreadable| BearerError::Foreign)?;
        let issuer = self.oidc.iter().find(|issuer| token.is_issued_by(&issuer.settings.iss));
        let issuer = issuer.ok_or(BearerError::Foreign)?;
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
