//! The `[[issuer]]` tables of the configuration file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use cmtp_spec::limits;
use serde::{Deserialize, Serialize};

use super::issuers::{AGE_MAX, IRMA_MAX, ISSUERS_MAX, NAME_MAX, TEXT_MAX, is_secure_url};
use super::{
    Binding, Config, ConfigError, IrmaSettings, IssuerOptions, IssuerSettings, IssuerSettingsError,
    KeySource,
};

/// An `[[issuer]]` table of either kind.
#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct IssuerTable {
    pub(super) name: String,
    pub(super) kind: Option<String>,
    pub(super) iss: String,
    pub(super) audience: Option<String>,
    pub(super) audience_claim: Option<String>,
    pub(super) algorithms: Option<Vec<String>>,
    pub(super) jwks: Option<String>,
    pub(super) url: Option<String>,
    pub(super) key: Option<PathBuf>,
    pub(super) requestor: Option<String>,
    pub(super) secret_file: Option<PathBuf>,
    pub(super) irrevocable: Option<Vec<String>>,
    pub(super) grant_seconds: Option<u64>,
    pub(super) groups: Option<Groups>,
    pub(super) bind: Option<String>,
    pub(super) max_age: Option<u64>,
    pub(super) device_flow: Option<bool>,
    pub(super) scopes: Option<Vec<String>>,
    pub(super) door: Option<bool>,
    pub(super) clients: Option<Vec<String>>,
    pub(super) console_client: Option<String>,
    pub(super) user: Option<String>,
    pub(super) removals_cover: Option<String>,
    pub(super) require_groups: Option<bool>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) attributes: BTreeMap<String, String>,
}

/// The value of `groups`.
#[derive(Deserialize, Serialize)]
#[serde(untagged, expecting = "expected a claim's name or, for IRMA, a table of strings")]
pub(super) enum Groups {
    Claim(String),
    Irma(BTreeMap<String, String>),
}

/// The paths in a provider's settings, each with its key.
type Files<'a> = Vec<(&'static str, &'a mut PathBuf)>;

impl IssuerTable {
    /// Returns the tables of all providers in `config`.
    pub(super) fn all_of(config: &Config) -> impl Iterator<Item = Self> {
        let oidc = config.issuers.iter().map(|settings| {
            let scopes = config.device_flows.get(&settings.name).cloned();
            let options = config.issuer_options.get(&settings.name).cloned().unwrap_or_default();
            Self {
                name: settings.name.clone(),
                iss: settings.iss.clone(),
                audience: Some(settings.audience.clone()),
                audience_claim: settings.audience_claim.clone(),
                algorithms: Some(settings.algorithms.iter().map(ToString::to_string).collect()),
                jwks: Some(settings.jwks.to_string()),
                groups: settings.groups.clone().map(Groups::Claim),
                bind: Some(settings.bind.to_string()),
                max_age: Some(settings.max_age),
                device_flow: scopes.is_some().then_some(true),
                scopes: scopes.or(options.console_client.as_ref().map(|_| options.console_scopes)),
                console_client: options.console_client,
                door: options.is_for_door.then_some(true),
                clients: Some(options.clients).filter(|it| !it.is_empty()),
                user: options.user_claim,
                removals_cover: options.removals_cover,
                grant_seconds: options.grant_seconds,
                require_groups: options.requires_groups,
                attributes: settings.attributes.clone(),
                ..Self::default()
            }
        });
        oidc.chain(config.irma.iter().map(IrmaSettings::to_table))
    }

    /// Validates the table, adds the provider to `config`, and returns its files.
    pub(super) fn add_to(self, config: &mut Config) -> Result<Files<'_>, ConfigError> {
        let name = self.name.clone();
        self.add(config).map_err(|error| ConfigError::Issuer { name, error })
    }

    fn add(self, config: &mut Config) -> Result<Files<'_>, IssuerSettingsError> {
        let is_irma = match self.kind.as_deref() {
            None | Some("oidc") => false,
            Some("irma") => true,
            Some(_) => {
                return Err(IssuerSettingsError::Value {
                    key: "kind",
                    expected: "\"oidc\" or \"irma\"",
                });
            }
        };
        self.check_keys(is_irma)?;
        self.check_shared(config, is_irma)?;
        if is_irma {
            let irma = config.irma.push_mut(IrmaSettings::of_table(self)?);
            return Ok(vec![("key", &mut irma.key), ("secret-file", &mut irma.secret_file)]);
        }
        config.device_flows.extend(self.device_scopes()?.map(|it| (self.name.clone(), it)));
        if self.console_client.is_some() && self.user.is_none() {
            config.remarks.push(format!(
                "the issuer {} has console-client but no `user`, so a blocked person may keep the console; set a claim that \
                 is the same for all clients: \"oid\" for Entra ID, a custom one for Okta, or \"sub\" for Keycloak",
                self.name
            ));
        }
        config.issuer_options.insert(self.name.clone(), self.options()?);
        match &mut config.issuers.push_mut(self.oidc_settings()?).jwks {
            KeySource::File(path) => Ok(vec![("jwks", path)]),
            KeySource::Url(_) => Ok(Vec::new()),
        }
    }

    /// Rejects the keys of the other kind.
    fn check_keys(&self, is_irma: bool) -> Result<(), IssuerSettingsError> {
        let of_oidc = [
            ("audience", self.audience.is_some()),
            ("audience-claim", self.audience_claim.is_some()),
            ("algorithms", self.algorithms.is_some()),
            ("jwks", self.jwks.is_some()),
            ("bind", self.bind.is_some()),
            ("max-age", self.max_age.is_some()),
            ("device-flow", self.device_flow.is_some()),
            ("scopes", self.scopes.is_some()),
            ("door", self.door.is_some()),
            ("clients", self.clients.is_some()),
            ("console-client", self.console_client.is_some()),
            ("user", self.user.is_some()),
            ("removals-cover", self.removals_cover.is_some()),
            ("require-groups", self.require_groups.is_some()),
        ];
        let of_irma = [
            ("url", self.url.is_some()),
            ("key", self.key.is_some()),
            ("requestor", self.requestor.is_some()),
            ("secret-file", self.secret_file.is_some()),
            ("irrevocable", self.irrevocable.is_some()),
        ];
        let (foreign, kind) = if is_irma { (&of_oidc[..], "oidc") } else { (&of_irma[..], "irma") };
        let found = foreign.iter().find(|(_, is_set)| *is_set);
        match found {
            Some((key, _)) => Err(IssuerSettingsError::OtherKind { key, kind }),
            None => Ok(()),
        }
    }

    /// Validates the keys of both kinds, given the providers that precede this one in the file.
    fn check_shared(&self, config: &Config, is_irma: bool) -> Result<(), IssuerSettingsError> {
        if config.issuers.len() + config.irma.len() >= ISSUERS_MAX {
            return Err(IssuerSettingsError::TooMany);
        }
        if is_irma && config.irma.len() >= IRMA_MAX {
            return Err(IssuerSettingsError::TooManyIrma);
        }
        if !is_name(&self.name, NAME_MAX, b"-") {
            return Err(IssuerSettingsError::Name);
        }
        if Self::all_of(config).any(|other| other.name == self.name) {
            return Err(IssuerSettingsError::Twice { key: "name" });
        }
        // [ISS-22] Only IRMA providers may share `iss`.
        if config.issuers.iter().any(|other| other.iss == self.iss)
            || !is_irma && config.irma.iter().any(|other| other.iss == self.iss)
        {
            return Err(IssuerSettingsError::Twice { key: "iss" });
        }
        check_text("iss", &self.iss)?;
        if self.attributes.len() as u64 > limits::ATTRIBUTES_MAX {
            return Err(IssuerSettingsError::Attributes);
        }
        match self.attributes.keys().find(|it| !is_name(it, NAME_MAX, b"-_")) {
            Some(attribute) => Err(IssuerSettingsError::Attribute { attribute: attribute.clone() }),
            None => Ok(()),
        }
    }

    /// Returns the OAuth scopes of the device flow, if it is enabled.
    fn device_scopes(&self) -> Result<Option<Vec<String>>, IssuerSettingsError> {
        if self.device_flow == Some(true) {
            return self.login_scopes().map(Some);
        }
        if self.scopes.is_some() && self.console_client.is_none() {
            let expected = "device-flow = true, or console-client";
            return Err(IssuerSettingsError::Value { key: "scopes", expected });
        }
        Ok(None)
    }

    /// Returns the OAuth scopes for a login at the provider.
    fn login_scopes(&self) -> Result<Vec<String>, IssuerSettingsError> {
        let invalid = |expected| Err(IssuerSettingsError::Value { key: "scopes", expected });
        if !is_secure_url(&self.iss) {
            return Err(IssuerSettingsError::Url { key: "iss" });
        }
        let mut scopes = self.scopes.clone().unwrap_or_default();
        let is_word = |it: &String| !it.is_empty() && it.bytes().all(|it| it.is_ascii_graphic());
        if !scopes.iter().all(is_word) || scopes.concat().len() > SCOPES_MAX {
            return invalid("single words of at most 256 bytes in total, such as [\"groups\"]");
        }
        if !scopes.iter().any(|it| it == "openid") {
            scopes.insert(0, "openid".to_owned());
        }
        Ok(scopes)
    }

    fn options(&self) -> Result<IssuerOptions, IssuerSettingsError> {
        let invalid = |key, expected| Err(IssuerSettingsError::Value { key, expected });
        if self.door == Some(true) && self.device_flow == Some(true) {
            return invalid(
                "door",
                "a table without device-flow, because login tokens must not work at a door",
            );
        }
        if self.require_groups == Some(true) && self.groups.is_none() {
            return invalid("require-groups", "a table that names the claim under groups");
        }
        if self.grant_seconds == Some(0) {
            return invalid("grant-seconds", "1 or more");
        }
        let clients = self.clients.clone().unwrap_or_default();
        clients.iter().try_for_each(|client| check_text("clients", client).map(drop))?;
        let mut console_scopes = Vec::new();
        if let Some(client) = &self.console_client {
            // [LOK-5] An API must never get a token of this client.
            if self.audience.as_ref() == Some(check_text("console-client", client)?)
                || clients.contains(client)
            {
                return invalid(
                    "console-client",
                    "a client of its own, which is neither the audience nor in clients",
                );
            }
            console_scopes = self.login_scopes()?;
        }
        Ok(IssuerOptions {
            console_client: self.console_client.clone(),
            console_scopes,
            is_for_door: self.door == Some(true),
            clients,
            user_claim: self.user.clone().map(|claim| check_text("user", claim)).transpose()?,
            removals_cover: self.removals_cover.clone(),
            requires_groups: self.require_groups,
            has_max_age: self.max_age.is_some(),
            grant_seconds: self.grant_seconds,
        })
    }

    fn oidc_settings(self) -> Result<IssuerSettings, IssuerSettingsError> {
        let audience = check_text("audience", required("audience", self.audience)?)?;
        let algorithms = required("algorithms", self.algorithms)?;
        if algorithms.is_empty() {
            return Err(IssuerSettingsError::NoAlgorithms);
        }
        let groups = match self.groups {
            None => None,
            Some(Groups::Claim(claim)) => Some(claim),
            Some(Groups::Irma(_)) => return Err(IssuerSettingsError::Claim),
        };
        self.attributes
            .values()
            .chain(&groups)
            .chain(&self.audience_claim)
            .try_for_each(|claim| check_claim(claim))?;
        let max_age = self.max_age.unwrap_or(limits::OUTSIDE_AGE);
        if !(1..=AGE_MAX).contains(&max_age) {
            return Err(IssuerSettingsError::MaxAge { max_age });
        }
        Ok(IssuerSettings {
            algorithms: algorithms.iter().map(|it| it.parse()).collect::<Result<_, _>>()?,
            jwks: required("jwks", self.jwks)?.parse()?,
            bind: self.bind.as_deref().map_or(Ok(Binding::Nonce), str::parse)?,
            name: self.name,
            iss: self.iss,
            audience,
            audience_claim: self.audience_claim,
            groups,
            attributes: self.attributes,
            max_age,
        })
    }
}

pub(super) fn required<T>(key: &'static str, value: Option<T>) -> Result<T, IssuerSettingsError> {
    value.ok_or(IssuerSettingsError::Missing { key })
}

pub(super) fn check_text<T: AsRef<str>>(
    key: &'static str,
    text: T,
) -> Result<T, IssuerSettingsError> {
    let is_valid = (1..=TEXT_MAX).contains(&text.as_ref().len());
    is_valid.then_some(text).ok_or(IssuerSettingsError::Text { key })
}

fn is_name(text: &str, max: usize, others: &[u8]) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    (1..=max).contains(&text.len()) && text.bytes().all(|it| is_plain(it) || others.contains(&it))
}

fn check_claim(claim: &str) -> Result<(), IssuerSettingsError> {
    if claim.is_empty() || claim.len() > TEXT_MAX {
        Err(IssuerSettingsError::Claim)
    } else {
        Ok(())
    }
}

const SCOPES_MAX: usize = 256;
