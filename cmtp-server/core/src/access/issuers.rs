//! Identity providers (issuers), which attest a persona's groups and attributes. See
//! `cmtp-spec/spec/24-issuers.md`.
//!
//! A provider's token grants no access by itself. It is verified once, during the handshake, and is
//! not stored. The node uses [`Issuers`]. [`IssuerCheck`] runs the same checks for an operator and
//! reports the details.

mod bearer;
mod claims;
mod error;
mod irma;
mod keys;
mod purpose;
mod source;

use std::sync::Arc;

use cmtp_codec::session::{Ask, DeviceFlow, LoginText};
use cmtp_codec::token::OutsideToken;
use cmtp_codec::{Digest, PublicKey};
use cmtp_policy::Subject;
use cmtp_server_store::clock::Micros;
use cmtp_spec::{binding, limits};

pub use crate::access::issuers::bearer::Audiences;
pub use crate::access::issuers::bearer::Bearer;
pub use crate::access::issuers::bearer::BearerError;
pub use crate::access::issuers::bearer::ConsoleProvider;
pub use crate::access::issuers::error::{IssuerError, IssuerRefusal};
use crate::access::issuers::irma::Irma;
pub use crate::access::issuers::irma::{ExpectedLogin, IrmaCheck, IrmaServerError};
use crate::access::issuers::keys::KeySet;
pub use crate::access::issuers::keys::{KeySetError, KeyTrouble, ListedJwk};
use crate::access::issuers::purpose::Purpose;
use crate::access::issuers::source::{FetchSchedule, Source};
use crate::config::{Binding, Config, IssuerOptions, IssuerSettings};

/// The identity providers that a node trusts, and their keys.
#[derive(Debug, Default)]
pub struct Issuers {
    oidc: Vec<Issuer>,
    irma: Vec<Irma>,
}

#[derive(Debug)]
struct Issuer {
    settings: IssuerSettings,
    options: IssuerOptions,
    source: Arc<Source>,
    device: Option<DeviceFlow>,
}

/// The result of verifying the tokens of a login.
#[derive(Debug, Default)]
pub(crate) struct Attested {
    pub(crate) subject: Subject,
    /// The providers' limit on the grant's lifetime.
    pub(crate) grant_seconds: Option<u64>,
    /// The names of the providers.
    providers: Vec<String>,
    /// The user at each OpenID Connect provider.
    users: Vec<String>,
    /// The fingerprint of each OpenID Connect provider.
    fingerprints: Vec<String>,
}

impl Issuers {
    /// Loads the configured issuers. Key files are read now; URLs are fetched in the background.
    ///
    /// # Errors
    /// [`IssuerOpenError`] names the issuer and the unusable file.
    pub fn open(config: &Config) -> Result<Self, IssuerOpenError> {
        reopen_issuers(&Self::default(), config)
    }

    /// Returns the names of the OpenID Connect providers, in configuration order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.oidc.iter().map(|issuer| issuer.settings.name.as_str())
    }

    /// Returns an ask for each provider. `login` is `None` in version 0 of the handshake.
    pub(crate) fn asks(&self, login: Option<&LoginText>, now: u64) -> Vec<Ask> {
        let ask = |name: &str| Ask::new(format!("issuer:{name}"), false);
        let oidc = self.oidc.iter().filter(|it| !it.options.is_for_door).map(|issuer| Ask {
            device: login.and_then(|_| issuer.device.clone()),
            ..ask(&issuer.settings.name)
        });
        let irma = self.irma.iter().filter_map(|irma| {
            let session = irma.session(login?, Micros(now).seconds())?;
            Some(Ask { irma: Some(session), ..ask(&irma.settings.name) })
        });
        oidc.chain(irma).collect()
    }

    /// Verifies an OpenID Connect token at `now` (microseconds since 1970) and returns the persona's
    /// groups and attributes.
    ///
    /// Never waits for the network. A token with an unknown key is rejected and triggers a
    /// background fetch of the key set.
    ///
    /// # Errors
    /// [`IssuerError`], which is not disclosed to the peer.
    pub fn verify(
        &self,
        token: &str,
        persona: &PublicKey,
        now: u64,
    ) -> Result<Subject, IssuerError> {
        // [ISS-1] A provider's token MUST NOT admit a caller: it only supplies groups and
        // attributes.
        self.verify_all([token], persona, now)
    }

    /// Verifies several OpenID Connect tokens and merges their groups and attributes.
    ///
    /// # Errors
    /// [`IssuerError`] for the first rejected token, or if the tokens can't be merged.
    pub(crate) fn verify_all<'a>(
        &self,
        tokens: impl IntoIterator<Item = &'a str>,
        persona: &PublicKey,
        now: u64,
    ) -> Result<Subject, IssuerError> {
        Ok(self.verify_tokens(tokens, persona, None, now)?.subject)
    }

    /// Verifies the tokens and IRMA results of a login.
    pub(crate) fn verify_login<'a>(
        &self,
        tokens: impl IntoIterator<Item = &'a str>,
        login: LoginText,
        now: u64,
    ) -> Result<Attested, IssuerError> {
        let persona = login.persona;
        let mut attested = self.verify_tokens(tokens, &persona, Some(&login.into()), now)?;
        let attributes = &mut attested.subject.attributes;
        attributes.remove(binding::LOGIN_USER);
        // [ISS-26] A grant MUST name the accounts with which its persona logged in.
        if !attested.users.is_empty() {
            attributes.insert(binding::LOGIN_USER.to_owned(), attested.users.join(" "));
        }
        attributes.remove(binding::LOGIN_ISSUER);
        if !attested.fingerprints.is_empty() {
            attributes.insert(binding::LOGIN_ISSUER.to_owned(), attested.fingerprints.join(" "));
        }
        attested.subject.check().map_err(|error| {
            tracing::warn!(%error, "rejected a login whose user does not fit in the grant; map fewer attributes, or a shorter claim under user");
            IssuerError::Excess
        })?;
        Ok(attested)
    }

    /// [ISS-27] Returns whether these providers could have attested `subject` for a grant of `seconds`.
    pub(crate) fn could_attest(&self, subject: &Subject, seconds: u64) -> bool {
        let oidc = || {
            self.oidc.iter().filter(|it| {
                !it.options.is_for_door && seconds <= it.options.grant_seconds_or_default()
            })
        };
        let irma = || self.irma.iter().filter(|it| seconds <= it.settings.grant_seconds);
        let has_provider = |id: &str| {
            let name = id.split('/').next().unwrap_or_default();
            oidc().any(|it| it.settings.name == name) || irma().any(|it| it.settings.name == name)
        };
        subject.groups.iter().all(|group| has_provider(group))
            && subject.attributes.iter().all(|(name, value)| {
                if name == binding::LOGIN_ISSUER {
                    return value.split(' ').all(|own| oidc().any(|it| it.fingerprint() == own));
                }
                if name == binding::LOGIN_USER || PROVIDER_LISTS.contains(&name.as_str()) {
                    return value.split(' ').all(has_provider);
                }
                oidc().any(|it| it.settings.attributes.contains_key(name))
                    || irma().any(|it| it.settings.attributes.contains_key(name))
            })
    }

    /// Without `login`, no IRMA result is accepted.
    fn verify_tokens<'a>(
        &self,
        tokens: impl IntoIterator<Item = &'a str>,
        persona: &PublicKey,
        login: Option<&ExpectedLogin>,
        now: u64,
    ) -> Result<Attested, IssuerError> {
        let (mut issuers, mut merged) = (Vec::new(), Attested::default());
        let verified = tokens.into_iter().try_for_each(|token| {
            let token = OutsideToken::read(token)?;
            let oidc = self.oidc.iter().find(|issuer| token.is_issued_by(&issuer.settings.iss));
            let attested = match (oidc, login) {
                (Some(issuer), _) => issuer.verify(&token, persona, Micros(now).seconds())?,
                (None, Some(login)) => {
                    irma::verify(self.irma.iter(), &token, login, Micros(now).seconds())?
                }
                // [ISS-4] A node MUST reject tokens from any other issuer.
                (None, None) => return Err(claims::wrong_issuer(&token, "a trusted issuer")),
            };
            // [ISS-14] At most one token per issuer.
            if issuers.contains(&attested.providers) {
                return Err(IssuerError::Repeated.into());
            }
            issuers.push(attested.providers.clone());
            merged.merge(attested)
        });
        verified.map(|()| merged).map_err(|refusal| {
            // [ISS-15] The peer MUST NOT learn which check failed; the operator may.
            match refusal.error {
                // The provider has signed the token, so the cause is probably a setting.
                IssuerError::Audience
                | IssuerError::Client
                | IssuerError::Purpose
                | IssuerError::User
                | IssuerError::TooOld
                | IssuerError::Groups => {
                    tracing::info!(%refusal, "rejected an identity provider token");
                }
                _ => tracing::debug!(%refusal, "rejected an identity provider token"),
            }
            refusal.error
        })
    }
}

/// Loads the issuers of a new configuration. One whose name and key source are as in `old` keeps its
/// keys until they have been fetched again.
///
/// # Errors
/// As [`Issuers::open`].
pub fn reopen_issuers(old: &Issuers, config: &Config) -> Result<Issuers, IssuerOpenError> {
    let open = |settings: &IssuerSettings| {
        let is_same = |previous: &&Issuer| {
            previous.settings.jwks == settings.jwks && previous.settings.name == settings.name
        };
        let source = match old.oidc.iter().find(is_same) {
            Some(previous) => {
                previous.source.fetch_now();
                Arc::clone(&previous.source)
            }
            None => Arc::new(
                Source::open(&settings.name, &settings.jwks, FetchSchedule::default())
                    .map_err(|source| IssuerOpenError { name: settings.name.clone(), source })?,
            ),
        };
        let device = config.device_flows.get(&settings.name).map(|scopes| DeviceFlow {
            iss: settings.iss.clone(),
            client: settings.audience.clone(),
            scope: scopes.join(" "),
            bound: settings.bind == Binding::Nonce,
        });
        let options = config.issuer_options.get(&settings.name).cloned().unwrap_or_default();
        Ok(Issuer { settings: settings.clone(), options, source, device })
    };
    let irma = config.irma.iter().map(|settings| {
        Irma::open(settings)
            .map_err(|source| IssuerOpenError { name: settings.name.clone(), source })
    });
    Ok(Issuers {
        irma: irma.collect::<Result<_, _>>()?,
        oidc: config.issuers.iter().map(open).collect::<Result<_, _>>()?,
    })
}

/// Returns an operator warning for each issuer whose keys currently can't be loaded.
pub fn key_set_warnings(issuers: &Issuers) -> Vec<String> {
    let trouble = |issuer: &Issuer| {
        let (name, trouble) = (&issuer.settings.name, issuer.source.trouble()?);
        let consequence = match issuer.source.keys() {
            Some(_keys) => "the previous keys stay in use",
            None => "logins with its tokens will fail",
        };
        Some(format!("issuer {name:?}: {trouble}; {consequence}"))
    };
    issuers.oidc.iter().filter_map(trouble).collect()
}

/// Returns the number of completed key set fetches, across all issuers.
pub fn fetch_count(issuers: &Issuers) -> u64 {
    issuers.oidc.iter().map(|issuer| issuer.source.fetch_count()).sum()
}

/// Waits for the fetches that rejected tokens triggered.
///
/// Returns whether any fetch has completed since the count was `since`. If so, a rejected token
/// is worth verifying again.
pub async fn wait_for_fetches_since(issuers: &Issuers, since: u64) -> bool {
    futures::future::join_all(issuers.oidc.iter().map(|issuer| issuer.source.wait_for_fetch()))
        .await;
    fetch_count(issuers) > since
}

impl Issuer {
    /// Verifies a token at `now`, in seconds since 1970.
    fn verify(
        &self,
        token: &OutsideToken<'_>,
        persona: &PublicKey,
        now: u64,
    ) -> Result<Attested, IssuerRefusal> {
        let mut subject = self.subject(token, &self.settings, Some(persona), now)?;
        self.purpose().check_login(&token.claims)?;
        self.purpose().mark_uncertain(&token.claims, &mut subject);
        let user = self.purpose().user(&token.claims).map(|user| user.id);
        let providers = vec![self.settings.name.clone()];
        let grant_seconds = Some(self.options.grant_seconds_or_default());
        Ok(Attested {
            subject,
            grant_seconds,
            providers,
            users: Vec::from_iter(user),
            fingerprints: vec![self.fingerprint()],
        })
    }

    /// [ISS-27] Returns the text that tells this provider from an earlier one with the same name. `iss` itself
    /// may be too long for an attribute.
    fn fingerprint(&self) -> String {
        let [a, b, c, d, ..] = Digest::of(self.settings.iss.as_bytes()).0;
        format!("{}/{:08x}", self.settings.name, u32::from_be_bytes([a, b, c, d]))
    }

    const fn purpose(&self) -> Purpose<'_> {
        Purpose { settings: &self.settings, options: &self.options }
    }

    /// Verifies a token and returns its groups and attributes. The nonce is checked only if
    /// `persona` is given.
    fn subject(
        &self,
        token: &OutsideToken<'_>,
        settings: &IssuerSettings,
        persona: Option<&PublicKey>,
        now: u64,
    ) -> Result<Subject, IssuerRefusal> {
        self.with_keys(|keys| claims::verify(token, settings, keys, persona, now))
    }

    /// Runs a verification with the provider's current keys.
    fn with_keys<T>(
        &self,
        verify: impl FnOnce(&KeySet) -> Result<T, IssuerRefusal>,
    ) -> Result<T, IssuerRefusal> {
        let keys = self.source.keys().ok_or(IssuerError::NoKeys.into());
        let verified = keys.and_then(|keys| verify(&keys));
        // [ISS-16] After a rotation, the new key may reuse the old `kid` or have none.
        if verified.as_ref().is_err_and(|refusal| refusal.error.depends_on_keys()) {
            self.source.request_fetch();
        }
        verified
    }
}

impl Attested {
    /// [ISS-14] Adds another provider's result. Fails if the two disagree on an attribute, or
    /// together exceed the limits for one token.
    fn merge(&mut self, other: Self) -> Result<(), IssuerRefusal> {
        self.grant_seconds = self.grant_seconds.into_iter().chain(other.grant_seconds).min();
        self.providers.extend(other.providers);
        self.users.extend(other.users);
        self.fingerprints.extend(other.fingerprints);
        self.subject.groups.extend(other.subject.groups);
        for (attribute, value) in other.subject.attributes {
            if PROVIDER_LISTS.contains(&attribute.as_str())
                && let Some(list) = self.subject.attributes.get_mut(&attribute)
            {
                *list = format!("{list} {value}");
                continue;
            }
            match self.subject.attributes.insert(attribute, value.clone()) {
                Some(previous) if previous != value => return Err(IssuerError::Conflict.into()),
                _ => {}
            }
        }
        if self.subject.attributes.len() as u64 > limits::ATTRIBUTES_MAX {
            return Err(IssuerError::Excess.into());
        }
        claims::check_size(&self.subject)
    }
}

/// A diagnostic view of one issuer, for listing its current keys and testing tokens against them.
#[derive(Debug)]
pub struct IssuerCheck {
    settings: IssuerSettings,
    options: IssuerOptions,
    keys: KeySet,
}

impl IssuerCheck {
    /// Loads the issuer's keys, blocking until done.
    ///
    /// # Errors
    /// [`KeySetError`] if the key set can't be loaded.
    pub fn new(settings: &IssuerSettings) -> Result<Self, KeySetError> {
        let keys = source::load(&settings.jwks)?.for_algorithms(&settings.algorithms);
        Ok(Self { settings: settings.clone(), options: IssuerOptions::default(), keys })
    }

    /// Applies the issuer's further settings.
    #[must_use]
    pub fn with_options(self, options: IssuerOptions) -> Self {
        Self { options, ..self }
    }

    /// Returns the `issuer` in the provider's discovery document, if one near the key set names that
    /// set. Blocks on the network.
    pub fn discovered_issuer(&self) -> Option<String> {
        source::discovered_issuer(&self.settings.jwks, &self.settings.iss)
    }

    /// Returns all keys in key set order, including ignored ones.
    pub fn keys(&self) -> &[ListedJwk] {
        self.keys.listed()
    }

    /// Verifies a token as the node would at `now` (microseconds since 1970).
    ///
    /// The nonce is checked only if `persona` is given.
    ///
    /// # Errors
    /// [`IssuerRefusal`] names the failed check and the values involved.
    pub fn judge(
        &self,
        token: &str,
        persona: Option<&PublicKey>,
        now: u64,
    ) -> Result<Subject, IssuerRefusal> {
        let token = OutsideToken::read(token)?;
        if !token.is_issued_by(&self.settings.iss) {
            return Err(claims::wrong_issuer(&token, &self.settings.iss));
        }
        let purpose = Purpose { settings: &self.settings, options: &self.options };
        let settings = if self.options.is_for_door { &purpose.at_door() } else { &self.settings };
        let mut subject =
            claims::verify(&token, settings, &self.keys, persona, Micros(now).seconds())?;
        match self.options.is_for_door {
            true => purpose.check_door(&token.claims, false).and(purpose.check_user(&token.claims)),
            false => purpose.check_login(&token.claims),
        }?;
        purpose.mark_uncertain(&token.claims, &mut subject);
        Ok(subject)
    }

    /// Returns the user that `token` names, such as `corp/ada`. The token is not verified.
    pub fn user(&self, token: &str) -> Option<String> {
        let purpose = Purpose { settings: &self.settings, options: &self.options };
        Some(purpose.user(&OutsideToken::read(token).ok()?.claims)?.id)
    }

    /// Checks that `token` names a user, as the HTTPS listener and shared doors require. The token is not verified.
    ///
    /// # Errors
    /// [`IssuerRefusal`] names the claim and its fault.
    pub fn check_user(&self, token: &str) -> Result<(), IssuerRefusal> {
        let purpose = Purpose { settings: &self.settings, options: &self.options };
        purpose.check_user(&OutsideToken::read(token)?.claims)
    }

    /// Returns whether a shared door with these settings accepts `token` at `now`.
    pub fn is_for_door(&self, token: &str, has_device_flow: bool, now: u64) -> bool {
        let Ok(token) = OutsideToken::read(token) else { return false };
        let purpose = Purpose { settings: &self.settings, options: &self.options };
        token.is_issued_by(&self.settings.iss)
            && claims::verify(&token, &purpose.at_door(), &self.keys, None, Micros(now).seconds())
                .is_ok()
            && purpose.check_door(&token.claims, has_device_flow).is_ok()
            && purpose.user(&token.claims).is_some()
    }
}

/// An error loading an issuer's keys.
#[derive(Debug, thiserror::Error)]
#[error("issuer {name:?}: {source}")]
pub struct IssuerOpenError {
    /// The issuer's name.
    pub name: String,
    /// The underlying error.
    pub source: KeySetError,
}

/// The attributes that list providers, separated by spaces.
const PROVIDER_LISTS: &[&str] = &[binding::GROUPS_JOINED, binding::GROUPS_MISSING];

#[cfg(test)]
mod tests;
