//! The `[[issuer]]` tables: the identity providers that the node trusts.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use cmtp_base::without_password;
use cmtp_spec::limits;
use jsonwebtoken::Algorithm;
use serde::{Deserialize, Serialize};
use ureq::http::Uri;

use super::{Config, ConfigError, IrmaSettings};

/// A trusted OpenID Connect provider: `cmtp-spec/spec/24-issuers.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerSettings {
    /// The prefix of its groups in policies: `NAME/group`.
    pub name: String,
    /// The required `iss` claim.
    pub iss: String,
    /// The value that the `aud` claim must equal or contain.
    pub audience: String,
    /// The accepted signature algorithms. Never empty.
    pub algorithms: Vec<IssuerAlgorithm>,
    /// The location of its key set.
    pub jwks: KeySource,
    /// The claim that lists groups, as a path such as `realm_access.roles`.
    pub groups: Option<String>,
    /// The grant's attributes, each with the claim that supplies it.
    pub attributes: BTreeMap<String, String>,
    /// The binding between a token and a persona.
    pub bind: Binding,
    /// Maximum age of a token, in seconds since its `iat`.
    pub max_age: u64,
}

/// The location of an identity provider's key set.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeySource {
    /// A file.
    File(PathBuf),
    /// A URL: `https://`, or `http://` to a loopback address.
    Url(String),
}

/// The binding between an identity provider's token and a persona.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Binding {
    /// The token's `nonce` is derived from the persona's key.
    Nonce,
    /// No binding: any holder of the token may present it.
    None,
}

/// A signature algorithm for an identity provider's tokens. Shared-secret algorithms are excluded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IssuerAlgorithm(Algorithm);

impl IssuerAlgorithm {
    pub(crate) const fn jws(self) -> Algorithm {
        self.0
    }
}

impl FromStr for IssuerAlgorithm {
    type Err = IssuerSettingsError;

    fn from_str(text: &str) -> Result<Self, IssuerSettingsError> {
        // [ISS-5] `none` and shared-secret algorithms MUST NOT be accepted.
        let known = ALGORITHMS.into_iter().find(|known| Self(*known).to_string() == text);
        known.map(Self).ok_or_else(|| IssuerSettingsError::Algorithm { algorithm: text.to_owned() })
    }
}

impl fmt::Display for IssuerAlgorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The library's names are those of RFC 7518 and RFC 8037.
        write!(f, "{:?}", self.0)
    }
}

/// An `[[issuer]]` table of either kind.
#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct IssuerTable {
    pub(super) name: String,
    pub(super) kind: Option<String>,
    pub(super) iss: String,
    pub(super) audience: Option<String>,
    pub(super) algorithms: Option<Vec<String>>,
    pub(super) jwks: Option<String>,
    pub(super) url: Option<String>,
    pub(super) key: Option<PathBuf>,
    pub(super) requestor: Option<String>,
    pub(super) secret_file: Option<PathBuf>,
    pub(super) grant_seconds: Option<u64>,
    pub(super) groups: Option<Groups>,
    pub(super) bind: Option<String>,
    pub(super) max_age: Option<u64>,
    pub(super) device_flow: Option<bool>,
    pub(super) scopes: Option<Vec<String>>,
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
            Self {
                name: settings.name.clone(),
                iss: settings.iss.clone(),
                audience: Some(settings.audience.clone()),
                algorithms: Some(settings.algorithms.iter().map(ToString::to_string).collect()),
                jwks: Some(settings.jwks.to_string()),
                groups: settings.groups.clone().map(Groups::Claim),
                bind: Some(settings.bind.to_string()),
                max_age: Some(settings.max_age),
                device_flow: scopes.is_some().then_some(true),
                scopes,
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
        match &mut config.issuers.push_mut(self.oidc_settings()?).jwks {
            KeySource::File(path) => Ok(vec![("jwks", path)]),
            KeySource::Url(_) => Ok(Vec::new()),
        }
    }

    /// Rejects the keys of the other kind.
    fn check_keys(&self, is_irma: bool) -> Result<(), IssuerSettingsError> {
        let of_oidc = [
            ("audience", self.audience.is_some()),
            ("algorithms", self.algorithms.is_some()),
            ("jwks", self.jwks.is_some()),
            ("bind", self.bind.is_some()),
            ("max-age", self.max_age.is_some()),
            ("device-flow", self.device_flow.is_some()),
            ("scopes", self.scopes.is_some()),
        ];
        let of_irma = [
            ("url", self.url.is_some()),
            ("key", self.key.is_some()),
            ("requestor", self.requestor.is_some()),
            ("secret-file", self.secret_file.is_some()),
            ("grant-seconds", self.grant_seconds.is_some()),
        ];
        let (foreign, kind) = if is_irma { (&of_oidc[..], "oidc") } else { (&of_irma[..], "irma") };
        let found = foreign.iter().find(|(_, is_set)| *is_set);
        found.map_or(Ok(()), |(key, _)| Err(IssuerSettingsError::OtherKind { key, kind }))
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
        let invalid = |expected| Err(IssuerSettingsError::Value { key: "scopes", expected });
        if self.device_flow != Some(true) {
            return if self.scopes.is_some() { invalid("device-flow = true") } else { Ok(None) };
        }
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
        Ok(Some(scopes))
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
        self.attributes.values().chain(&groups).try_for_each(|claim| check_claim(claim))?;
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
            groups,
            attributes: self.attributes,
            max_age,
        })
    }
}

impl FromStr for KeySource {
    type Err = IssuerSettingsError;

    fn from_str(text: &str) -> Result<Self, IssuerSettingsError> {
        let bad = || IssuerSettingsError::Jwks { jwks: without_password(text) };
        if text.is_empty() {
            return Err(bad());
        }
        if !text.contains("://") {
            return Ok(Self::File(PathBuf::from(text)));
        }
        // [ISS-9] A key set by URL MUST come over TLS … unless the URL names a loopback address.
        if is_secure_url(text) { Ok(Self::Url(text.to_owned())) } else { Err(bad()) }
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Url(url) => f.write_str(url),
        }
    }
}

impl FromStr for Binding {
    type Err = IssuerSettingsError;

    fn from_str(text: &str) -> Result<Self, IssuerSettingsError> {
        match text {
            "nonce" => Ok(Self::Nonce),
            "none" => Ok(Self::None),
            _ => Err(IssuerSettingsError::Bind { bind: text.to_owned() }),
        }
    }
}

impl fmt::Display for Binding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Nonce => "nonce",
            Self::None => "none",
        })
    }
}

/// An error in an identity provider's settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IssuerSettingsError {
    /// Too many identity providers.
    #[error("too many issuers: at most {ISSUERS_MAX} are allowed")]
    TooMany,
    /// The name is not valid as a prefix for groups.
    #[error(
        "name must have 1 to {NAME_MAX} characters from a-z, 0-9 and -, such as \"corp\"; its groups become corp/GROUP"
    )]
    Name,
    /// Two providers have the same `name` or `iss`.
    #[error("another issuer has the same {key}; each must be unique")]
    Twice {
        /// The duplicated key.
        key: &'static str,
    },
    /// A value is empty or too long.
    #[error("{key} must have 1 to {TEXT_MAX} bytes, and match the value in the issuer's tokens")]
    Text {
        /// The key.
        key: &'static str,
    },
    /// `algorithms` is empty.
    #[error("algorithms is empty; list the issuer's signature algorithms, such as [\"RS256\"]")]
    NoAlgorithms,
    /// An unsupported algorithm.
    #[error(
        "algorithm {algorithm:?}: expected RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA; \"none\" would let \
         anyone forge tokens, and shared-secret algorithms such as HS256 would let any verifier forge them"
    )]
    Algorithm {
        /// The configured value.
        algorithm: String,
    },
    /// The key set's location is invalid or insecure.
    #[error(
        "jwks {jwks:?}: expected a file, or https://HOST/PATH without a password; use http:// to a loopback address only"
    )]
    Jwks {
        /// The configured value, without any password.
        jwks: String,
    },
    /// A claim name is empty or too long.
    #[error(
        "a claim name must have 1 to {TEXT_MAX} bytes, such as \"groups\" or \"realm_access.roles\""
    )]
    Claim,
    /// An attribute name that policies could not refer to.
    #[error(
        "attribute {attribute:?}: expected 1 to {NAME_MAX} characters from a-z, 0-9, - and _, such as department"
    )]
    Attribute {
        /// The configured name.
        attribute: String,
    },
    /// More attributes than a grant may have.
    #[error("too many attributes: at most {} are allowed", limits::ATTRIBUTES_MAX)]
    Attributes,
    /// An unknown binding.
    #[error(
        "bind {bind:?}: expected \"nonce\" (a token is bound to one persona) or \"none\" (any holder can use it)"
    )]
    Bind {
        /// The configured value.
        bind: String,
    },
    /// `max-age` is out of range.
    #[error("max-age {max_age}: choose 1 to {AGE_MAX} seconds")]
    MaxAge {
        /// The configured value.
        max_age: u64,
    },
    /// A required key is missing.
    #[error("missing field `{key}`")]
    Missing {
        /// The key.
        key: &'static str,
    },
    /// A key belongs to the other kind of provider.
    #[error("{key} applies only to kind = \"{kind}\"")]
    OtherKind {
        /// The key.
        key: &'static str,
        /// The kind that has this key.
        kind: &'static str,
    },
    /// A value is invalid.
    #[error("{key}: expected {expected}")]
    Value {
        /// The key.
        key: &'static str,
        /// The valid values.
        expected: &'static str,
    },
    /// A URL that clients must contact is invalid or insecure.
    #[error(
        "{key}: expected https://HOST/PATH without a password; use http:// to a loopback address only"
    )]
    Url {
        /// The key.
        key: &'static str,
    },
    /// Too many IRMA providers.
    #[error("too many issuers of kind \"irma\": at most {IRMA_MAX} are allowed")]
    TooManyIrma,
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

/// Returns whether a URL uses TLS or a loopback address. The configuration is journalled, so the
/// URL must also have no password.
pub(super) fn is_secure_url(text: &str) -> bool {
    let Ok(url) = text.parse::<Uri>() else { return false };
    let is_plain = url.authority().is_some_and(|authority| !authority.as_str().contains('@'));
    let host = url.host().unwrap_or_default();
    match url.scheme_str() {
        Some("https") => is_plain && !host.is_empty(),
        Some("http") => is_plain && is_loopback(host),
        _ => false,
    }
}

fn is_name(text: &str, max: usize, others: &[u8]) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    (1..=max).contains(&text.len()) && text.bytes().all(|it| is_plain(it) || others.contains(&it))
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || address.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn check_claim(claim: &str) -> Result<(), IssuerSettingsError> {
    if claim.is_empty() || claim.len() > TEXT_MAX {
        Err(IssuerSettingsError::Claim)
    } else {
        Ok(())
    }
}

const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];
/// Each provider with a key URL needs a thread.
const ISSUERS_MAX: usize = 16;
/// The handshake's `call` must fit the signed request of each.
const IRMA_MAX: usize = 4;
const SCOPES_MAX: usize = 256;
/// Maximum characters in a name: chapter 24.
const NAME_MAX: usize = 32;
/// Far longer than any real issuer URL.
const TEXT_MAX: usize = 1024;
/// One day, because group memberships change.
const AGE_MAX: u64 = 86_400;
