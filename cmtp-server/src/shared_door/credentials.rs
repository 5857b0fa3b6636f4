//! Authentication of a request by an API key or a bearer token.

use std::collections::HashMap;
use std::future::pending;
use std::sync::{Arc, Mutex};

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use cmtp_client::door::Problem;
use cmtp_codec::Digest;
use cmtp_codec::http::DoorUser;
use data_encoding::BASE64;
use memchr::memmem;
use quick_cache::sync::Cache;
use tokio::sync::watch;

use crate::clock;
use crate::services::iam::issuers::{BearerError, Issuers};
use crate::shared_door::api_keys::{ApiKey, ApiKeyFile, Stamp};
use crate::storage::lock;

/// The credentials that a door accepts.
#[derive(Debug)]
pub(super) struct Authenticator {
    file: ApiKeyFile,
    /// The stamp of the file when it was last read.
    loaded: Mutex<Option<Stamp>>,
    /// The users of the API keys, by the key's hash.
    keys: watch::Sender<HashMap<String, Arc<DoorUser>>>,
    issuers: Issuers,
    /// Verified tokens, each with the second at which it must be verified again.
    tokens: Cache<Digest, (Identity, u64)>,
    allows_anonymous: bool,
}

/// An authenticated user, and the credential that their request depends on.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) user: Arc<DoorUser>,
    credential: Credential,
}

#[derive(Clone, Debug)]
enum Credential {
    None,
    Key {
        hash: String,
    },
    /// `expires` is in seconds since 1970.
    Token {
        expires: u64,
    },
}

impl Authenticator {
    pub(super) fn new(file: ApiKeyFile, issuers: Issuers, allows_anonymous: bool) -> Self {
        let (loaded, keys) = Default::default();
        Self { file, loaded, keys, issuers, tokens: Cache::new(TOKENS_MAX), allows_anonymous }
    }

    /// Returns the user of a request, and removes the door's own credentials from its headers.
    ///
    /// `may_verify` is called before a signature is checked.
    pub(super) async fn authenticate(
        &self,
        request: &mut Request,
        may_verify: impl FnOnce() -> Result<(), Problem>,
    ) -> Result<Identity, Problem> {
        self.reload_keys();
        let mut keys = take_keys(request.headers_mut());
        keys.dedup();
        self.check_misplaced_keys(request)?;
        let headers = request.headers();
        let mut tokens = [header::PROXY_AUTHORIZATION, header::AUTHORIZATION]
            .into_iter()
            .filter(|name| headers.contains_key(name));
        let token = tokens.next().map(|name| only_bearer(headers, &name)).transpose()?.flatten();
        match (&keys[..], token) {
            ([key], _) => self.key(key),
            ([_, _, ..], _) => Err(unauthorized("the request has several API keys; send one")),
            ([], Some(token)) => self.token(token, may_verify).await,
            ([], None) => self.anonymous(NO_CREDENTIALS),
        }
    }

    /// Returns a future that ends once the credential of `identity` is no longer valid.
    pub(super) fn lapsed(&self, identity: Identity) -> impl Future<Output = &'static str> + use<> {
        let mut keys = self.keys.subscribe();
        async move {
            match identity.credential {
                Credential::None => pending().await,
                Credential::Key { hash } => {
                    let _or_stopped =
                        keys.wait_for(|it| it.get(&hash) != Some(&identity.user)).await;
                    "the API key was removed"
                }
                Credential::Token { expires } => {
                    clock::sleep_until(expires.saturating_mul(1_000_000)).await;
                    "the token has expired"
                }
            }
        }
    }

    /// Reads the file of API keys if it has changed.
    pub(super) fn reload_keys(&self) {
        let mut loaded = lock(&self.loaded);
        let stamp = self.file.stamp();
        if *loaded == Some(stamp) {
            return;
        }
        // Keeping the old keys could keep one that was removed.
        let keys = self.file.list().inspect_err(|error| {
            if loaded.is_some() {
                tracing::error!("all API keys are rejected: {error}");
            }
        });
        // A lack of file descriptors passes, so a failed read is repeated.
        *loaded = keys.is_ok().then_some(stamp);
        let users = keys.into_iter().flatten().map(|key| (key.sha256.clone(), key.user().into()));
        self.keys.send_replace(users.collect());
    }

    /// [DOR-11] Rejects a request that has one of the door's keys in another place, from where it
    /// would reach the journal or the service.
    fn check_misplaced_keys(&self, request: &Request) -> Result<(), Problem> {
        let has_key = |text: &[u8]| {
            let starts = memmem::find_iter(text, ApiKey::PREFIX);
            let mut candidates = starts.filter_map(|start| text.get(start..start + ApiKey::LENGTH));
            candidates.any(|key| self.keys.borrow().contains_key(&ApiKey::hash(key)))
        };
        let basic = request.headers().get_all(header::AUTHORIZATION).iter();
        let mut basic =
            basic.filter_map(|it| BASE64.decode(it.as_bytes().get("Basic ".len()..)?).ok());
        let target = request.uri().path_and_query().map(|target| target.as_str().as_bytes());
        let mut texts = request.headers().values().map(HeaderValue::as_bytes).chain(target);
        match texts.any(has_key) || basic.any(|text| has_key(&text)) {
            true => Err(unauthorized(MISPLACED_KEY)),
            false => Ok(()),
        }
    }

    fn key(&self, key: &[u8]) -> Result<Identity, Problem> {
        let hash = ApiKey::hash(key);
        let user = self.keys.borrow().get(&hash).cloned();
        let user = user.ok_or_else(|| unauthorized("this door does not know the API key"))?;
        Ok(Identity { user, credential: Credential::Key { hash } })
    }

    async fn token(
        &self,
        token: &str,
        may_verify: impl FnOnce() -> Result<(), Problem>,
    ) -> Result<Identity, Problem> {
        let (digest, now) = (Digest::of(token.as_bytes()), clock::now() / 1_000_000);
        if let Some((identity, _)) = self.tokens.get(&digest).filter(|(_, until)| now < *until) {
            return Ok(identity);
        }
        may_verify()?;
        let fetches = self.issuers.fetch_count();
        let mut verified = self.issuers.verify_bearer(token, now);
        // The provider may have replaced its keys.
        if matches!(verified, Err(BearerError::NoKeys | BearerError::Invalid(_)))
            && self.issuers.wait_for_fetches_since(fetches).await
        {
            verified = self.issuers.verify_bearer(token, now);
        }
        match verified {
            Ok(bearer) => {
                let credential = Credential::Token { expires: bearer.expires };
                let identity = Identity { user: Arc::new(bearer.user), credential };
                let until = bearer.expires.min(now + CACHE_SECONDS);
                self.tokens.insert(digest, (identity.clone(), until));
                Ok(identity)
            }
            Err(BearerError::Foreign) => self.anonymous(FOREIGN_TOKEN),
            Err(BearerError::NoKeys) => {
                Err(Problem::unavailable("the door can't load the keys of the token's issuer"))
            }
            Err(BearerError::Invalid(cause)) => {
                Err(unauthorized(format!("invalid token: {cause}")))
            }
        }
    }

    fn anonymous(&self, otherwise: &str) -> Result<Identity, Problem> {
        if !self.allows_anonymous {
            return Err(unauthorized(otherwise));
        }
        let user = Arc::new(DoorUser::with_id(DoorUser::ANONYMOUS.to_owned()));
        Ok(Identity { user, credential: Credential::None })
    }
}

/// [DOR-11] Removes the door's API keys from `headers`, which must not reach the service.
fn take_keys(headers: &mut HeaderMap) -> Vec<Vec<u8>> {
    let key_in = |value: &HeaderValue| {
        let key = bearer(value).map_or(value.as_bytes(), str::as_bytes);
        key.starts_with(ApiKey::PREFIX.as_bytes()).then(|| key.to_vec())
    };
    let mut keys = Vec::new();
    for name in [header::PROXY_AUTHORIZATION, header::AUTHORIZATION, X_API_KEY] {
        let before = keys.len();
        keys.extend(headers.get_all(&name).iter().filter_map(key_in));
        if keys.len() > before {
            let others = headers.get_all(&name).iter().filter(|it| key_in(it).is_none()).cloned();
            let others: Vec<_> = others.collect();
            headers.remove(&name);
            for value in others {
                headers.append(&name, value);
            }
        }
    }
    keys
}

/// Returns the bearer token in the header `name`. With two values, door and service might each
/// read another.
fn only_bearer<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, Problem> {
    match headers.get_all(name).iter().count() {
        0 | 1 => Ok(headers.get(name).and_then(bearer)),
        _ => Err(unauthorized(format!("duplicate {name} header; send only one"))),
    }
}

fn bearer(value: &HeaderValue) -> Option<&str> {
    let (scheme, token) = value.to_str().ok()?.split_once([' ', '\t'])?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

pub(super) fn unauthorized(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::UNAUTHORIZED, detail)
        .with_header(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))
}

const X_API_KEY: HeaderName = HeaderName::from_static("x-api-key");
const NO_CREDENTIALS: &str =
    "no credentials; send an API key or a token as `Authorization: Bearer …`";
const MISPLACED_KEY: &str = "send the API key only as `Authorization: Bearer …` or `X-Api-Key: …`";
const FOREIGN_TOKEN: &str = "the bearer token is neither an API key nor a JWT of an identity provider that this door trusts";
/// Time for which a verified token is not verified again, so also the delay after a provider has
/// withdrawn a key.
const CACHE_SECONDS: u64 = 60;
const TOKENS_MAX: usize = 16_384;
