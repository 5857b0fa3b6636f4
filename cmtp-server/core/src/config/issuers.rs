//! The settings of the OpenID Connect providers that the node trusts, and the errors of any provider's.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use cmtp_base::without_password;
use cmtp_codec::http::is_loopback_host;
use cmtp_spec::limits;
use hyper::Uri;
use jsonwebtoken::Algorithm;

/// A trusted OpenID Connect provider: `cmtp-spec/spec/24-issuers.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerSettings {
    /// The prefix of its groups in policies: `NAME/group`.
    pub name: String,
    /// The required `iss` claim.
    pub iss: String,
    /// The value that the `aud` claim must equal or contain.
    pub audience: String,
    /// The claim that has the audience in a token without `aud`.
    pub audience_claim: Option<String>,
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

/// The settings of an OpenID Connect provider that say whose tokens count, and for what.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IssuerOptions {
    /// Whether the tokens are only for a shared door, which then accepts ID tokens too.
    pub is_for_door: bool,
    /// The clients, besides the audience, to which a token may have been issued.
    pub clients: Vec<String>,
    /// The claim that names the user. Default: `sub`.
    pub user_claim: Option<String>,
    /// The `NAME/CLAIM` for whose IDs the operator has repeated the removals of users.
    pub removals_cover: Option<String>,
    /// Whether a token without the claim for groups is rejected, or has no groups. By default it is accepted,
    /// and each `forbid` for one of the provider's groups applies to it.
    pub requires_groups: Option<bool>,
    /// Whether `max-age` is set. Only then does it apply at a shared door.
    pub has_max_age: bool,
    /// The public client as which the console logs users in.
    pub console_client: Option<String>,
    /// The OAuth scopes that the console requests.
    pub console_scopes: Vec<String>,
    /// Maximum lifetime of a session that the provider's token has opened, in seconds. Default: one day.
    pub grant_seconds: Option<u64>,
}

impl IssuerOptions {
    pub(crate) fn grant_seconds_or_default(&self) -> u64 {
        self.grant_seconds.unwrap_or(GRANT_SECONDS)
    }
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
        // [ISS-5] `Ed25519` is another name of `EdDSA`.
        if text == "Ed25519" {
            return Ok(Self(Algorithm::EdDSA));
        }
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
    /// A new provider, or a change of `name`, `iss` or `user`, could lift the removals of users.
    #[error(
        "this table is new, or has another `name`, `iss` or `user`, so removed users could return with new IDs. Pass \
         each one's new ID to `cmtpd member remove` or `cmtpd fleet block`, and then add to the table: \
         removals-cover = {ids:?}"
    )]
    NewUserIds {
        /// The new `NAME/CLAIM`.
        ids: String,
    },
    /// Too many IRMA providers.
    #[error("too many issuers of kind \"irma\": at most {IRMA_MAX} are allowed")]
    TooManyIrma,
}

/// Returns whether a URL uses TLS or a loopback address. The configuration is journalled, so the
/// URL must also have no password.
pub(super) fn is_secure_url(text: &str) -> bool {
    let Ok(url) = text.parse::<Uri>() else { return false };
    let is_plain = url.authority().is_some_and(|authority| !authority.as_str().contains('@'));
    let host = url.host().unwrap_or_default();
    match url.scheme_str() {
        Some("https") => is_plain && !host.is_empty(),
        Some("http") => is_plain && is_loopback_host(host),
        _ => false,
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
pub(super) const ISSUERS_MAX: usize = 16;
/// The handshake's `call` must fit the signed request of each.
pub(super) const IRMA_MAX: usize = 4;
/// Maximum characters in a name: chapter 24.
pub(super) const NAME_MAX: usize = 32;
/// Far longer than any real issuer URL.
pub(super) const TEXT_MAX: usize = 1024;
/// One day, because group memberships change.
pub(super) const AGE_MAX: u64 = 86_400;
/// One day, because the node does not learn when a provider disables a user, or a credential expires.
pub(super) const GRANT_SECONDS: u64 = 86_400;
