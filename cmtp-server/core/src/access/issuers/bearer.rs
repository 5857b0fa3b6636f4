//! Bearer tokens of the users of a shared door: `cmtp-spec/spec/33-shared-door.md`.

use std::borrow::Cow;

use cmtp_codec::http::DoorUser;
use cmtp_codec::token::{OutsideToken, issuer_in};
use cmtp_policy::User;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{binding, limits};
use cmtp_view::basic_credentials;
use percent_encoding::percent_decode;
use serde::Serialize;
use serde_json::{Map, Value};

use super::error::{IssuerError, IssuerRefusal};
use super::purpose::SUBJECT;
use super::{Issuer, Issuers, claims};
use crate::config::IssuerSettings;

/// A verified bearer token.
#[derive(Debug)]
pub struct Bearer {
    pub user: DoorUser,
    /// The first second since 1970 at which the token is rejected.
    pub expires: u64,
    /// Whether it was issued to the console, which is then the only one that may accept it.
    pub is_for_console: bool,
    /// [ISS-27] The name of its provider, with a hash of `iss`.
    pub provider: String,
}

/// [DOR-10] The audiences of the tokens that a route accepts. By default, that is the audience of their issuer.
#[derive(Debug, Default)]
pub struct Audiences {
    /// The route's `audience`.
    pub configured: Option<String>,
    /// The audiences that replace the issuer's. A token needs one of them.
    pub own: Vec<String>,
    /// The audiences of the MCP routes, which no other route inherits from an issuer.
    pub reserved: Vec<String>,
    /// Whether this is an MCP route, and another route has the issuer's audience.
    pub needs_own: bool,
}

/// A provider at which users of the console can log in.
#[derive(Debug, Serialize)]
pub struct ConsoleProvider {
    name: String,
    pub issuer: String,
    client: String,
    scope: String,
}

/// The reason that a bearer token names no user.
#[derive(Debug)]
pub enum BearerError {
    /// It is not a token of a configured provider.
    Foreign,
    /// The provider's keys have not been loaded.
    NoKeys,
    /// The text says which check failed.
    Invalid(String),
}

#[doc(hidden)]
impl Issuers {
    /// Returns whether there is a provider whose tokens a door accepts.
    pub fn has_bearers(&self) -> bool {
        !self.oidc.is_empty()
    }

    /// Returns the `iss` of each identity provider, once.
    pub fn urls(&self) -> Vec<&str> {
        let mut urls = Vec::new();
        for url in self.oidc.iter().map(|it| it.settings.iss.as_str()) {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        urls
    }

    /// Returns the providers that have a client for the console.
    pub fn console_providers(&self) -> Vec<ConsoleProvider> {
        let provider = |Issuer { settings, options, .. }: &Issuer| {
            Some(ConsoleProvider {
                name: settings.name.clone(),
                issuer: settings.iss.clone(),
                client: options.console_client.clone()?,
                scope: options.console_scopes.join(" "),
            })
        };
        self.oidc.iter().filter_map(provider).collect()
    }

    /// Returns whether a token claims to be from one of the providers.
    pub fn is_claimed_by(&self, token: &str) -> bool {
        claimed_issuer(token).is_some_and(|iss| self.has_issuer(&iss))
    }

    /// [DOR-18] [HTP-47] Returns whether `text` contains a token that claims to be from one of the providers,
    /// also if it is percent-encoded.
    pub(crate) fn has_token_in(&self, text: &[u8]) -> bool {
        if !self.has_bearers() {
            return false;
        }
        let mut text = Cow::Borrowed(text);
        for _ in 0..ENCODINGS_MAX {
            let Cow::Owned(decoded) = Cow::from(percent_decode(&text)) else { break };
            text = Cow::Owned(decoded);
        }
        // The claims follow a dot, whatever comes before and after the token.
        let is_base64 = |it: &u8| it.is_ascii_alphanumeric() || matches!(it, b'-' | b'_');
        let parts = text.split(|it| *it == b'.').skip(1);
        let claims = parts.filter_map(|part| part.split(|it| !is_base64(it)).next());
        claims
            .filter(|it| it.len() >= CLAIMS_MIN)
            .filter_map(issuer_in)
            .any(|iss| self.has_issuer(&iss))
    }

    /// Like `Self::has_token_in`, but also searches the credentials of `Basic` authentication.
    pub fn has_token_in_header(&self, value: &[u8]) -> bool {
        self.has_token_in(value)
            || basic_credentials(value).is_some_and(|it| self.has_token_in(&it))
    }

    fn has_issuer(&self, iss: &str) -> bool {
        self.oidc.iter().any(|it| it.settings.iss == iss)
    }

    /// Returns whether the provider `name` has the same settings in `other`.
    pub fn is_unchanged_in(&self, other: &Self, name: &str) -> bool {
        let rules = |issuers: &Self| {
            let issuer = issuers.oidc.iter().find(|it| it.settings.name == name)?;
            Some((issuer.settings.clone(), issuer.options.clone(), issuer.device.is_some()))
        };
        rules(self) == rules(other)
    }

    /// [DOR-19] Checks that a door names a provider's user as a login would.
    pub(crate) fn check_naming(&self, user: &User) -> Result<(), Refusal> {
        let name = user.id().split('/').next();
        if let Some(stated) = user.attribute(binding::LOGIN_ISSUER)
            && let Some((_, hash)) = stated.split_once('/')
            && let Some(same) = self.oidc.iter().find(|it| it.fingerprint().ends_with(hash))
            && Some(&*same.settings.name) != name
        {
            let own = &same.settings.name;
            return Err(Refusal::forbidden(format!(
                "the door and the node have different names for one provider; its operator \
                 must set name = {own:?} in the door's [[issuer]]"
            )));
        }
        let Some(issuer) = self.oidc.iter().find(|it| Some(&*it.settings.name) == name) else {
            return Ok(());
        };
        let (name, purpose) = (&issuer.settings.name, issuer.purpose());
        let own = purpose.user_claim();
        if user.attribute(binding::USER_CLAIM).unwrap_or(SUBJECT) == own {
            return Ok(());
        }
        let detail = format!(
            "the door and the node name the users of {name} by different claims; its operator \
             must set user = {own:?} in the door's [[issuer]]"
        );
        Err(Refusal::forbidden(detail))
    }

    /// [DOR-10] Verifies a token like that of a login, but without a nonce. `now` is in seconds
    /// since 1970.
    pub fn verify_bearer(
        &self,
        token: &str,
        audiences: &Audiences,
        now: u64,
    ) -> Result<Bearer, BearerError> {
        let iss = claimed_issuer(token).ok_or(BearerError::Foreign)?;
        let issuer = self.oidc.iter().find(|issuer| issuer.settings.iss == iss);
        let issuer = issuer.ok_or(BearerError::Foreign)?;
        let purpose = issuer.purpose();
        let settings = issuer.purpose().at_door();
        let verify = || {
            let (token, json) = OutsideToken::read_without_claims(token)?;
            issuer.with_keys(|keys| claims::verify_signature(&token, &settings, keys))?;
            let token = token.with_claims(&json)?;
            if let Some(client) = purpose.console_client(&token.claims) {
                let settings = IssuerSettings { audience: client.to_owned(), ..settings.clone() };
                let subject = claims::check(&token, &settings, None, now)?;
                purpose.check_groups(&token.claims)?;
                return Ok((token, subject));
            }
            let audience = audiences.expected(&token.claims, &settings)?.to_owned();
            let settings = IssuerSettings { audience, ..settings.clone() };
            let subject = claims::check(&token, &settings, None, now)?;
            purpose.check_door(&token.claims, issuer.device.is_some())?;
            Ok((token, subject))
        };
        let (token, mut subject) =
            verify().map_err(|refusal: IssuerRefusal| match refusal.error {
                IssuerError::NoKeys => BearerError::NoKeys,
                _ => BearerError::Invalid(refusal.to_string()),
            })?;
        purpose.mark_uncertain(&token.claims, &mut subject);
        let no_user = || {
            BearerError::Invalid(format!(
                "{} is missing, too long or not a string",
                purpose.user_claim()
            ))
        };
        let mut user = purpose.user(&token.claims).ok_or_else(no_user)?;
        (user.groups, user.attributes) = (subject.groups, subject.attributes);
        user.attributes.remove(binding::USER_CLAIM);
        user.attributes.remove(binding::LOGIN_ISSUER);
        // [DOR-19] The node compares the claim with its own.
        if purpose.user_claim() != SUBJECT {
            user.attributes.insert(binding::USER_CLAIM.to_owned(), purpose.user_claim().to_owned());
        }
        let time = |name| token.claims.get(name).and_then(|it| claims::seconds(it, f64::floor));
        let too_old = time("iat").map(|iat| iat.saturating_add(settings.max_age).saturating_add(1));
        let end = time("exp").min(too_old).unwrap_or_default();
        let is_for_console = purpose.console_client(&token.claims).is_some();
        let expires = end.saturating_add(limits::OUTSIDE_LEEWAY);
        Ok(Bearer { user, expires, is_for_console, provider: issuer.fingerprint() })
    }
}

impl Audiences {
    /// Returns the audience that a token with these claims must have.
    fn expected<'a>(
        &'a self,
        token: &Map<String, Value>,
        settings: &'a IssuerSettings,
    ) -> Result<&'a str, IssuerRefusal> {
        let of_issuer = settings.audience.as_str();
        let named = self.own.iter().find(|it| claims::check_audience(token, settings, it).is_ok());
        if let Some(own) = named.or(self.own.first()) {
            return Ok(own.as_str());
        }
        if self.reserved.iter().any(|it| it == of_issuer) {
            return Err(IssuerError::Audience.with_detail(format_args!(
                "the issuer's audience {of_issuer:?} is that of an MCP route; the operator must give this route an `audience`"
            )));
        }
        if self.needs_own {
            return Err(IssuerError::Audience.with_detail(format_args!(
                "the issuer's audience {of_issuer:?} is that of other APIs; the operator must give this MCP route an `audience`"
            )));
        }
        Ok(of_issuer)
    }
}

/// Returns `iss` even of a token that breaks other rules, which must not pass as anonymous.
fn claimed_issuer(token: &str) -> Option<String> {
    issuer_in(token.split('.').nth(1)?.as_bytes())
}

/// The layers of percent-encoding that a search removes. A URL in a URL has two.
const ENCODINGS_MAX: usize = 3;
/// The length of `{"iss":"a"}` in Base64.
const CLAIMS_MIN: usize = 15;
