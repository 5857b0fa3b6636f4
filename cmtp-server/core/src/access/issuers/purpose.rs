//! The purpose of a provider's token, and its user. A token serves either a login or a shared door.

use cmtp_codec::http::DoorUser;
use cmtp_policy::Subject;
use cmtp_spec::binding;
use serde_json::{Map, Value};

use super::claims::{SCOPES, find};
use super::error::{IssuerError, IssuerRefusal};
use crate::config::{Binding, IssuerOptions, IssuerSettings};

/// The rules of one provider.
#[derive(Clone, Copy)]
pub(super) struct Purpose<'a> {
    pub(super) settings: &'a IssuerSettings,
    pub(super) options: &'a IssuerOptions,
}

impl Purpose<'_> {
    /// [ISS-25] Checks that a verified token is one for a login.
    pub(super) fn check_login(self, claims: &Map<String, Value>) -> Result<(), IssuerRefusal> {
        if self.options.is_for_door {
            return Err(IssuerError::Purpose
                .with_detail("the issuer has door = true, so it is not for logins"));
        }
        self.check_client(claims)?;
        if self.options.user_claim.is_some() {
            self.check_user(claims)?;
        }
        self.check_groups(claims)
    }

    /// [DOR-17] Checks that a verified token is one for a shared door.
    pub(super) fn check_door(
        self,
        claims: &Map<String, Value>,
        has_device_flow: bool,
    ) -> Result<(), IssuerRefusal> {
        // Without a nonce, every token of the client opens a session.
        let is_for_login =
            has_device_flow || self.settings.bind == Binding::None || is_id_token(claims);
        if self.options.is_for_door {
            if !self.options.clients.is_empty() {
                self.check_client(claims)?;
            }
        } else if self.check_client(claims).is_ok() && is_for_login {
            return Err(IssuerError::Purpose.with_detail(
                "this is a token for a login; send an access token, or ask the operator for an [[issuer]] with door = true",
            ));
        }
        self.check_groups(claims)
    }

    /// Returns the settings for a shared door, where a token lasts until its `exp` by default.
    pub(super) fn at_door(self) -> IssuerSettings {
        let max_age = if self.options.has_max_age { self.settings.max_age } else { u64::MAX };
        IssuerSettings { max_age, ..self.settings.clone() }
    }

    /// Returns the user, such as `corp/ada`, or `None` if the token names none.
    pub(super) fn user(self, claims: &Map<String, Value>) -> Option<DoorUser> {
        let name = find(claims, self.user_claim())?.as_str()?;
        Some(DoorUser::of(&self.settings.name, name)).filter(|user| DoorUser::is_id(&user.id))
    }

    /// [ISS-26] Checks that a token names a user.
    pub(super) fn check_user(self, claims: &Map<String, Value>) -> Result<(), IssuerRefusal> {
        if self.user(claims).is_some() {
            return Ok(());
        }
        let claim = self.user_claim();
        let cause = match find(claims, claim) {
            None => "is missing",
            Some(Value::String(_)) => "is empty or too long",
            Some(_) => "is not a string",
        };
        Err(IssuerError::User.with_detail(format_args!(
            "{claim} {cause}; set `user` in [[issuer]] to a claim that names the user"
        )))
    }

    pub(super) fn user_claim(&self) -> &str {
        self.options.user_claim.as_deref().unwrap_or(SUBJECT)
    }

    /// [LOK-5] Returns the console's client, if a token was issued to it. Being among the audiences is not
    /// enough, because an API may get a token that has several.
    pub(super) fn console_client(&self, claims: &Map<String, Value>) -> Option<&str> {
        let named = CLIENT_CLAIMS.iter().find_map(|name| claims.get(*name));
        let only_audience = || match claims.get("aud")? {
            Value::Array(all) => all.first().filter(|_| all.len() == 1),
            one => Some(one),
        };
        let client = named.or_else(only_audience)?.as_str();
        self.options.console_client.as_deref().filter(|own| client == Some(own))
    }

    fn check_client(self, claims: &Map<String, Value>) -> Result<(), IssuerRefusal> {
        let is_ours = |client: &str| {
            client == self.settings.audience || self.options.clients.iter().any(|it| it == client)
        };
        match CLIENT_CLAIMS.iter().find_map(|name| Some((name, claims.get(*name)?))) {
            Some((name, client)) if !client.as_str().is_some_and(is_ours) => {
                Err(IssuerError::Client.with_detail(format_args!(
                    "{name} is {client}; to accept it, list it under clients"
                )))
            }
            _ => Ok(()),
        }
    }

    /// [ISS-29] [ISS-30] Records in `subject` that its token leaves groups uncertain, so that it evades no `forbid`.
    pub(super) fn mark_uncertain(self, claims: &Map<String, Value>, subject: &mut Subject) {
        let Some(path) = &self.settings.groups else { return };
        let attribute = match find(claims, path) {
            None | Some(Value::Null) if self.options.requires_groups.is_none() => {
                binding::GROUPS_MISSING
            }
            Some(Value::String(text))
                if text.contains(Subject::is_separator) && !SCOPES.contains(&path.as_str()) =>
            {
                binding::GROUPS_JOINED
            }
            _ => return,
        };
        subject.attributes.insert(attribute.to_owned(), self.settings.name.clone());
    }

    /// Rejects a token without its groups, if the operator requires them.
    pub(super) fn check_groups(self, claims: &Map<String, Value>) -> Result<(), IssuerRefusal> {
        let required =
            self.settings.groups.as_ref().filter(|_| self.options.requires_groups == Some(true));
        match required.filter(|path| find(claims, path).is_none_or(Value::is_null)) {
            Some(path) => Err(IssuerError::Groups
                .with_detail(format_args!("{path} is missing, and require-groups is set"))),
            None => Ok(()),
        }
    }
}

/// No claim marks every ID token, so this knows those of OpenID Connect, Keycloak and Cognito.
fn is_id_token(claims: &Map<String, Value>) -> bool {
    let has = |name: &str, value: &str| claims.get(name).is_some_and(|it| it == value);
    ["nonce", "at_hash", "c_hash"].iter().any(|name| claims.contains_key(*name))
        || has("typ", "ID")
        || has("token_use", "id")
}

/// The claim that names a user by default.
pub(super) const SUBJECT: &str = "sub";
/// The client's claim in OpenID Connect, RFC 9068, Entra ID's version 1 and Okta.
const CLIENT_CLAIMS: [&str; 4] = ["azp", "client_id", "appid", "cid"];
