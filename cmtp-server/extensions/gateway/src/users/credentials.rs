//! Authentication of a request by an API key or a bearer token.

mod key_file;

use std::cell::OnceCell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use cmtp_client_core::in_process::ErrorWord;
use cmtp_client_door::{Invalidation, Problem};
use cmtp_codec::Digest;
use cmtp_codec::http::{Attribution, DoorUser};
use cmtp_server_core::access::issuers::{
    Audiences, Bearer, BearerError, IssuerOpenError, Issuers, fetch_count, reopen_issuers,
    wait_for_fetches_since,
};
use cmtp_server_core::config::Config;
use cmtp_server_core::telemetry::AccessRecord;
use cmtp_server_node::key_history::KeyHistory;
use cmtp_server_store::api_keys::{ApiKey, ApiKeyFile};
use cmtp_server_store::clock::{self, Micros};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use tokio::sync::watch;

use crate::users::credentials::key_file::KeyFile;
use crate::users::headers::remove_values;
use crate::users::key_headers::take_provider_keys;
use crate::users::misplaced::{check_no_key, check_no_token};
use crate::users::password::basic_key;
use crate::users::strangers::Stranger;

/// The credentials that a site accepts.
#[derive(Debug)]
pub struct Authenticator {
    file: Mutex<Option<KeyFile>>,
    /// The API keys, by their hash. [DOR-41] Expired ones stay, so that they never reach an API.
    keys: watch::Sender<HashMap<String, KnownKey>>,
    /// Whether `keys` were ever set.
    has_keys: AtomicBool,
    issuers: watch::Sender<Arc<Issuers>>,
    audiences: Mutex<Arc<Audiences>>,
    tokens: Cache<Digest, KnownToken>,
    allows_anonymous: watch::Sender<bool>,
    /// Whether the API checks its own credentials.
    leaves_auth: watch::Sender<bool>,
    /// Whether the site is the console.
    is_console: bool,
    /// Whether the site is a shared door, whose providers may differ from the node's.
    pub(crate) is_separate: AtomicBool,
}

/// The place of a site's API keys.
pub enum KeySource {
    /// A file, whose changes apply from the next request on. A node also journals them.
    File(ApiKeyFile, Option<KeyHistory>),
    Fixed(Vec<ApiKey>),
}

/// The facts about an API key that its calls depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KnownKey {
    user: Arc<DoorUser>,
    /// Seconds since 1970.
    expires: Option<u64>,
    /// The time at which the key's name was added, in microseconds since 1970.
    since: u64,
}

/// A token that has been verified.
#[derive(Clone, Debug)]
struct KnownToken {
    identity: UserIdentity,
    /// The second at which it must be verified again.
    until: u64,
    /// The number of fetches of key sets before it was verified.
    fetches: u64,
}

impl Default for Authenticator {
    fn default() -> Self {
        let (file, keys, issuers, allows_anonymous, leaves_auth) = Default::default();
        let tokens = Cache::new(TOKENS_MAX);
        Self {
            file,
            keys,
            has_keys: AtomicBool::new(false),
            issuers,
            audiences: Mutex::default(),
            tokens,
            allows_anonymous,
            leaves_auth,
            is_console: false,
            is_separate: AtomicBool::new(false),
        }
    }
}

/// An authenticated user, and the credential that their request depends on.
#[derive(Clone, Debug)]
pub struct UserIdentity {
    pub user: Arc<DoorUser>,
    credential: Credential,
}

#[derive(Clone, Debug)]
enum Credential {
    None,
    /// Only the API checks it.
    Unchecked,
    Key {
        hash: String,
        expires: Option<u64>,
        since: u64,
    },
    /// `expires` is in seconds since 1970. `issuers` have verified the token.
    Token {
        expires: u64,
        issuers: Arc<Issuers>,
        is_for_console: bool,
    },
}

impl UserIdentity {
    /// Returns the ID of the API key, if that is the credential.
    pub fn key_id(&self) -> Option<&str> {
        match &self.credential {
            Credential::Key { hash, .. } => Some(ApiKey::id_of(hash)),
            Credential::None | Credential::Unchecked | Credential::Token { .. } => None,
        }
    }

    /// [LOK-5] Returns the time from which the user's name has been theirs, in microseconds since 1970.
    /// It is 0 unless the credential is an API key.
    pub const fn since(&self) -> u64 {
        match self.credential {
            Credential::Key { since, .. } => since,
            Credential::None | Credential::Unchecked | Credential::Token { .. } => 0,
        }
    }

    /// Returns whether the credential is a token that was issued to the console.
    pub const fn is_for_console(&self) -> bool {
        matches!(self.credential, Credential::Token { is_for_console: true, .. })
    }

    /// Returns whether the request's credentials are left to the API.
    pub(crate) const fn is_unchecked(&self) -> bool {
        matches!(self.credential, Credential::Unchecked)
    }
}

impl Authenticator {
    /// Creates the one authenticator that accepts the tokens of the console's client.
    pub(crate) fn for_console() -> Self {
        Self { is_console: true, ..Self::default() }
    }

    pub(crate) fn configure(&self, keys: KeySource, issuers: Arc<Issuers>, allows_anonymous: bool) {
        let mut current = self.file.lock();
        *current = match keys {
            KeySource::File(file, history) => Some(KeyFile::new(file, history, current.take())),
            KeySource::Fixed(keys) => {
                self.set_keys(&keys);
                None
            }
        };
        drop(current);
        self.issuers.send_replace(issuers);
        self.allows_anonymous.send_replace(allows_anonymous);
    }

    /// Call this before `Self::configure`, whose new issuers end the reuse of verified tokens.
    pub fn set_audiences(&self, audiences: Audiences) {
        *self.audiences.lock() = Arc::new(audiences);
    }

    pub(crate) fn audiences(&self) -> Arc<Audiences> {
        Arc::clone(&self.audiences.lock())
    }

    pub(crate) fn allows_anonymous(&self) -> bool {
        *self.allows_anonymous.borrow()
    }

    pub(crate) fn leave_to_api(&self, leaves_auth: bool) {
        self.leaves_auth.send_replace(leaves_auth);
    }

    pub(crate) fn leaves_to_api(&self) -> bool {
        *self.leaves_auth.borrow()
    }

    pub fn issuers(&self) -> Arc<Issuers> {
        Arc::clone(&self.issuers.borrow())
    }

    /// [DOR-32] Returns the user of a request whose credentials the API checks, unless it has an API key
    /// of the node.
    pub(crate) fn unchecked(request: &Request, stranger: Stranger<'_>) -> Option<UserIdentity> {
        static USER: LazyLock<Arc<DoorUser>> =
            LazyLock::new(|| Attribution::unchecked_user().into());
        check_no_known_key(request, stranger).ok()?;
        Some(UserIdentity { user: Arc::clone(&USER), credential: Credential::Unchecked })
    }

    /// Returns the reason that all API keys are rejected, if there is one.
    pub(crate) fn trouble(&self) -> Option<String> {
        if self.leaves_to_api() {
            return None;
        }
        self.file.lock().iter_mut().for_each(KeyFile::forget_check);
        self.reload_keys();
        Some(format!("all API keys are rejected: {}", self.file.lock().as_ref()?.error()?))
    }

    /// Returns a warning if some API keys are rejected, or the journal lacks a change of them.
    pub(crate) fn warning(&self) -> Option<String> {
        self.file.lock().as_ref()?.warning()
    }

    /// Returns the user of a request, and removes the door's own credentials from its headers.
    pub(crate) async fn authenticate(
        &self,
        request: &mut Request,
        has_inline_proof: bool,
        stranger: Stranger<'_>,
        record: &mut AccessRecord,
    ) -> Result<UserIdentity, Problem> {
        self.reload_keys();
        let mut keys = take_keys(request.headers_mut());
        // An unknown key may be the API's own. Taking it helps only to explain a 401.
        let needs_key =
            keys.is_empty() && !has_bearer(request.headers()) && !self.allows_anonymous();
        let is_known = |key: &[u8]| self.keys.borrow().contains_key(&ApiKey::hash(key));
        // An inline proof binds only the usual headers, so a proxy could change the user with another.
        if !has_inline_proof {
            keys.extend(take_provider_keys(request, |key| needs_key || is_known(key)));
        }
        keys.dedup();
        let headers = request.headers();
        let identity = match &keys[..] {
            [key] => self.key(key).inspect_err(|_| self.name_holder(key, record)),
            [_, _, ..] => Err(unauthorized("the request has several API keys; send one")),
            [] => match self.chosen_token(headers)? {
                Some(token) => self.token(token, stranger).await,
                None if headers.contains_key(X_API_KEY) => self.anonymous(FOREIGN_KEY),
                None => self.anonymous(NO_CREDENTIALS),
            },
        };
        if let Ok(UserIdentity { credential: Credential::None, .. }) = &identity {
            check_no_token(headers, &self.issuers.borrow())?;
        }
        check_no_known_key(request, stranger).and(identity)
    }

    /// Names the user of an expired key, so that the operator sees who is locked out.
    fn name_holder(&self, key: &[u8], record: &mut AccessRecord) {
        let hash = ApiKey::hash(key);
        if let Some(known) = self.keys.borrow().get(&hash) {
            record.set_user(&known.user.id, Some(ApiKey::id_of(&hash)));
        }
    }

    pub fn has_key(&self, hash: &str) -> bool {
        self.reload_keys();
        self.keys.borrow().contains_key(hash)
    }

    /// Returns the first bearer token of a configured provider, or else the first of any kind.
    fn chosen_token<'a>(&self, headers: &'a HeaderMap) -> Result<Option<&'a str>, Problem> {
        let [first, second] = &[header::PROXY_AUTHORIZATION, header::AUTHORIZATION];
        match only_bearer(headers, first)? {
            Some(token)
                if !headers.contains_key(second) || self.issuers.borrow().is_claimed_by(token) =>
            {
                Ok(Some(token))
            }
            other => Ok(only_bearer(headers, second)?.or(other)),
        }
    }

    /// Returns a future that ends once the credential of `identity` is no longer valid.
    pub fn invalidated(
        &self,
        identity: UserIdentity,
    ) -> impl Future<Output = Invalidation> + use<> {
        let mut keys = self.keys.subscribe();
        let mut current = self.issuers.subscribe();
        let mut allows_anonymous = self.allows_anonymous.subscribe();
        let mut leaves_auth = self.leaves_auth.subscribe();
        async move {
            match identity.credential {
                Credential::None => {
                    let _or_stopped = allows_anonymous.wait_for(|it| !it).await;
                    Invalidation::AnonymousClosed
                }
                Credential::Unchecked => {
                    let _or_stopped = leaves_auth.wait_for(|it| !it).await;
                    Invalidation::NowChecked
                }
                Credential::Key { hash, expires, since } => {
                    let own = KnownKey { user: identity.user, expires, since };
                    let changed = async {
                        match keys.wait_for(|it| it.get(&hash) != Some(&own)).await {
                            Ok(keys) if keys.contains_key(&hash) => Invalidation::KeyChanged,
                            _ => Invalidation::KeyRemoved,
                        }
                    };
                    let Some(expires) = expires else { return changed.await };
                    tokio::select! {
                        biased;
                        () = clock::sleep_until(Micros::from_seconds(expires).0) => Invalidation::KeyExpired,
                        reason = changed => reason,
                    }
                }
                Credential::Token { expires, issuers, .. } => {
                    let name = identity.user.id.split('/').next().unwrap_or_default();
                    let is_changed = |it: &Arc<Issuers>| {
                        !Arc::ptr_eq(it, &issuers) && !issuers.is_unchanged_in(it, name)
                    };
                    let changed = async { drop(current.wait_for(is_changed).await) };
                    tokio::select! {
                        () = clock::sleep_until(Micros::from_seconds(expires).0) => Invalidation::TokenExpired,
                        () = changed => Invalidation::IssuerChanged,
                    }
                }
            }
        }
    }

    /// Replaces the identity providers with those of `config`.
    pub(crate) fn reload_issuers(&self, config: &Config) -> Result<(), IssuerOpenError> {
        let old = Arc::clone(&self.issuers.borrow());
        let issuers = reopen_issuers(&old, config)?;
        self.issuers.send_replace(Arc::new(issuers));
        Ok(())
    }

    /// Reads the file of API keys if it has changed.
    pub fn reload_keys(&self) {
        // The lock keeps a request from seeing the old keys after another has read the new file.
        let mut file = self.file.lock();
        if let Some(keys) = file.as_mut().and_then(KeyFile::read_if_changed) {
            self.set_keys(&keys);
        }
    }

    /// Like [`Self::reload_keys`], and journals the changes again that the journal has rejected.
    pub(crate) fn maintain_keys(&self) {
        self.reload_keys();
        self.file.lock().iter_mut().for_each(KeyFile::retry_history);
    }

    fn set_keys(&self, keys: &[ApiKey]) {
        let known = |key: &ApiKey| KnownKey {
            user: key.user().into(),
            expires: key.expires(),
            since: key.since(),
        };
        let new: HashMap<_, _> =
            keys.iter().map(|key| (key.secret_hash().to_owned(), known(key))).collect();
        let old = self.keys.send_replace(new.clone());
        for (hash, key) in
            old.iter().filter(|(hash, _)| !new.contains_key(*hash)).take(ApiKey::LOGGED_MAX)
        {
            tracing::info!(
                user = key.user.id,
                key = ApiKey::id_of(hash),
                "an API key is no longer accepted"
            );
        }
        // Only the history knows which of the first keys are new.
        if self.has_keys.swap(true, Ordering::Relaxed) {
            let is_new = |key: &&ApiKey| old.get(key.secret_hash()) != new.get(key.secret_hash());
            ApiKey::log_changes(keys.iter().filter(is_new));
        }
    }

    pub fn key(&self, key: &[u8]) -> Result<UserIdentity, Problem> {
        let malformed =
            || unknown_key(format!("{UNKNOWN_KEY}, which is malformed; send the whole key"));
        let hash = ApiKey::has_form(key).then(|| ApiKey::hash(key)).ok_or_else(malformed)?;
        let known = self.keys.borrow().get(&hash).cloned();
        let Some(KnownKey { user, expires, since }) = known else {
            // A 401 would tell the client to discard a key that may be valid.
            if self.file.lock().as_ref().is_some_and(|file| file.error().is_some()) {
                return Err(Problem::unavailable("the server can't read its API keys"));
            }
            let id = ApiKey::id_of(&hash);
            return Err(unknown_key(format!("{UNKNOWN_KEY} with the ID {id} for this API")));
        };
        // [DOR-41] An expired key MUST be rejected.
        if expires.is_some_and(|expires| expires <= clock::now_seconds()) {
            return Err(invalid_token(format!(
                "{}; ask the operator to replace the key with the ID {}",
                Invalidation::KeyExpired.text(),
                ApiKey::id_of(&hash)
            ))
            .with_word(ErrorWord::KeyExpired));
        }
        Ok(UserIdentity { user, credential: Credential::Key { hash, expires, since } })
    }

    pub async fn token(
        &self,
        token: &str,
        stranger: Stranger<'_>,
    ) -> Result<UserIdentity, Problem> {
        let digest = Digest::of(token.as_bytes());
        let now = clock::now_seconds;
        let issuers = Arc::clone(&self.issuers.borrow());
        let is_current = |known: &KnownToken| {
            now() < known.until
                // [ISS-28] A fetch may have withdrawn the token's key.
                && known.fetches == fetch_count(&issuers)
                && matches!(&known.identity.credential, Credential::Token { issuers: own, .. } if Arc::ptr_eq(own, &issuers))
        };
        let known = self.tokens.get(&digest);
        if let Some(known) = known.as_ref().filter(|it| is_current(it)) {
            return Ok(known.identity.clone());
        }
        // [DOR-28] A token that was valid before needs no turn, and neither does one that is not verified.
        let is_new = known.is_none()
            && token.len() as u64 <= cmtp_spec::limits::OUTSIDE_TOKEN_MAX
            && issuers.is_claimed_by(token);
        if is_new {
            stranger.wait_to_verify().await?;
        }
        let now = now();
        let fetches = fetch_count(&issuers);
        let audiences = self.audiences();
        let mut verified = issuers.verify_bearer(token, &audiences, now);
        // The provider may have replaced its keys.
        if matches!(verified, Err(BearerError::NoKeys | BearerError::Invalid(_)))
            && wait_for_fetches_since(&issuers, fetches).await
        {
            verified = issuers.verify_bearer(token, &audiences, now);
        }
        if is_new {
            stranger.verified(!matches!(verified, Err(BearerError::Invalid(_))));
        } else if verified.is_err() {
            self.tokens.remove(&digest);
        }
        match verified {
            // [LOK-5] An API's host MUST reject it, or the API could replay it.
            Ok(bearer) if bearer.is_for_console && !self.is_console => {
                Err(invalid_token("invalid token: it was issued to the console"))
            }
            Ok(mut bearer) => {
                // [DOR-19] The node compares the provider's name with its own.
                if self.is_separate.load(Ordering::Relaxed) {
                    let name = cmtp_spec::binding::LOGIN_ISSUER.to_owned();
                    bearer.user.attributes.insert(name, bearer.provider.clone());
                }
                let Bearer { expires, is_for_console, .. } = bearer;
                let credential = Credential::Token { expires, issuers, is_for_console };
                let identity = UserIdentity { user: Arc::new(bearer.user), credential };
                let until = bearer.expires.min(now + CACHE_SECONDS);
                self.tokens
                    .insert(digest, KnownToken { identity: identity.clone(), until, fetches });
                Ok(identity)
            }
            Err(BearerError::Foreign) => self.anonymous(FOREIGN_TOKEN),
            Err(BearerError::NoKeys) => {
                Err(Problem::unavailable("the server can't load the keys of the token's issuer"))
            }
            Err(BearerError::Invalid(cause)) => {
                Err(invalid_token(format!("invalid token: {cause}")))
            }
        }
    }

    fn anonymous(&self, otherwise: &str) -> Result<UserIdentity, Problem> {
        if !self.allows_anonymous() {
            return Err(unauthorized(otherwise));
        }
        let user = Arc::new(DoorUser::with_id(DoorUser::ANONYMOUS.to_owned()));
        Ok(UserIdentity { user, credential: Credential::None })
    }
}

/// [DOR-11] Rejects a request with a key of any API of the listener, which would reach this one.
pub fn check_no_known_key(request: &Request, stranger: Stranger<'_>) -> Result<(), Problem> {
    let check = OnceCell::new();
    check_no_key(request, |hash: &str| check.get_or_init(|| stranger.apis.key_check())(hash))
}

/// [DOR-11] Removes the door's API keys from the usual headers. They must not reach the service.
fn take_keys(headers: &mut HeaderMap) -> Vec<Vec<u8>> {
    let key_in = |value: &HeaderValue| {
        let key = bearer(value).map_or(value.as_bytes(), str::as_bytes);
        key.starts_with(ApiKey::PREFIX.as_bytes())
            .then(|| key.to_vec())
            .or_else(|| basic_key(value))
    };
    let mut keys = Vec::new();
    for name in [header::PROXY_AUTHORIZATION, header::AUTHORIZATION, X_API_KEY] {
        remove_values(headers, &name, |value| key_in(value).map(|key| keys.push(key)).is_some());
    }
    keys
}

/// Returns the bearer token in the header `name`. With two values, door and service might each
/// read another.
pub fn only_bearer<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'a str>, Problem> {
    match headers.get_all(name).iter().count() {
        0 | 1 => Ok(headers.get(name).and_then(bearer)),
        _ => Err(unauthorized(format!("duplicate {name} header; send only one"))),
    }
}

/// Returns whether a request has a bearer token. After authentication, that is no API key.
pub(crate) fn has_bearer(headers: &HeaderMap) -> bool {
    let names = [header::PROXY_AUTHORIZATION, header::AUTHORIZATION];
    names.iter().any(|name| headers.get(name).and_then(bearer).is_some())
}

fn bearer(value: &HeaderValue) -> Option<&str> {
    let (scheme, token) = value.to_str().ok()?.split_once([' ', '\t'])?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

pub fn unauthorized(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::UNAUTHORIZED, detail)
        .with_header(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))
}

/// Returns the error for a request that ends for a `reason` from [`Authenticator::invalidated`].
pub(crate) fn invalidation_problem(reason: Invalidation) -> Problem {
    match reason {
        // A 401 would tell the client to discard a key that is valid.
        Invalidation::KeyChanged => Problem::unavailable(reason.text()),
        _ => invalid_credential(reason),
    }
}

/// Like `invalidation_problem`, but always 401, which no client repeats by itself.
pub fn invalid_credential(reason: Invalidation) -> Problem {
    match reason {
        Invalidation::KeyExpired => unauthorized(reason.text()).with_word(ErrorWord::KeyExpired),
        _ => unauthorized(reason.text()),
    }
}

/// Returns the error for a credential that was sent, but is not valid (RFC 6750 section 3.1).
fn invalid_token(detail: impl Into<String>) -> Problem {
    let challenge = HeaderValue::from_static("Bearer error=\"invalid_token\"");
    unauthorized(detail)
        .with_header(header::WWW_AUTHENTICATE, challenge)
        .with_word(ErrorWord::TokenInvalid)
}

fn unknown_key(detail: String) -> Problem {
    invalid_token(detail).with_word(ErrorWord::KeyUnknown)
}

pub(crate) const X_API_KEY: HeaderName = HeaderName::from_static("x-api-key");
const NO_CREDENTIALS: &str = "no credentials; send an API key or a token as `Authorization: Bearer …`. If the API has its own login, the operator can pass --auth api";
const UNKNOWN_KEY: &str = "this server does not know the API key";
const FOREIGN_KEY: &str = "X-Api-Key is not a key of this server; send the whole key, which starts with cmtp_. If the API checks its own keys, the operator can pass --auth api";
const FOREIGN_TOKEN: &str = "the bearer token is neither an API key nor a JWT of an identity provider that this server trusts. If the API checks its own tokens, the operator can pass --auth api";
/// Time for which a verified token is not verified again, so also the delay after a key has been
/// removed from a file.
const CACHE_SECONDS: u64 = 60;
const TOKENS_MAX: usize = 16_384;
