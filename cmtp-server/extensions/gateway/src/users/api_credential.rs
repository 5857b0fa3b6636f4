//! The callers of an API that checks its own credentials: `cmtp-spec/spec/33-shared-door.md`.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, Method, header};
use cmtp_client_door::{CallResponse, end_to_end};
use cmtp_codec::Digest;
use cmtp_codec::http::{is_dropped, is_listed_not_secret, is_reserved, is_secret};
use quick_cache::sync::Cache;

use crate::users::caching::{might_be_shared, might_be_shared_if_authorized};
use crate::users::key_headers::{is_csrf, is_key_header};

/// The hash of the header with a request's credential. It never leaves the process, because it would
/// confirm a guessed password.
#[derive(Clone, Copy)]
pub struct ApiCredential(Digest);

/// Everything by which an API may recognize the sender of a request.
#[derive(Clone, Copy)]
pub(crate) struct Presented {
    pub(crate) credential: Option<ApiCredential>,
    has_authorization: bool,
    /// Whether it has a cookie or another secret header by which the API may know the sender.
    may_identify: bool,
    /// Whether it has a cookie or another secret header besides the credential.
    has_other_secrets: bool,
    /// The hash of all secret headers, if there are any.
    secrets: Option<Digest>,
    address: IpAddr,
}

/// A route's exceptions to the usual handling of headers.
#[derive(Debug, Default)]
pub struct HeaderLists {
    pub secrets: Vec<String>,
    pub not_secret: Vec<String>,
    /// The key `headers`.
    pub trusted: Vec<String>,
}

/// [DOR-37] The users that an API has recently named, by their secret headers and their address.
///
/// Anyone can invent credentials, so only a response adds to it.
#[derive(Debug)]
pub(crate) struct RecentUsers(Cache<(Digest, IpAddr), (String, Instant)>);

impl ApiCredential {
    pub(crate) const fn digest(&self) -> Digest {
        self.0
    }
}

impl Presented {
    pub(crate) fn of(headers: &HeaderMap, address: IpAddr, lists: &HeaderLists) -> Self {
        let secret = end_to_end(headers).filter(|(name, value)| {
            !value.is_empty()
                && *name != header::SEC_WEBSOCKET_KEY
                && is_secret(name, &lists.secrets)
                && !is_listed_not_secret(name, &lists.not_secret)
        });
        let mut names = Vec::from_iter(secret.map(|(name, _)| name));
        names.sort_unstable();
        names.dedup();
        let credential = credential_among(&names, lists);
        Self {
            credential: credential.map(|name| ApiCredential(digest_of(headers, &[name]))),
            has_authorization: credential == Some("authorization"),
            may_identify: names.iter().any(|name| !is_csrf(name)),
            has_other_secrets: names.iter().any(|name| Some(*name) != credential),
            secrets: (!names.is_empty()).then(|| digest_of(headers, &names)),
            address,
        }
    }

    /// [DOR-36] Returns whether a response may have a link.
    pub(crate) fn allows_link(
        &self,
        method: &Method,
        has_query: bool,
        response: &CallResponse,
    ) -> bool {
        let headers = response.http.headers();
        let is_shared = || match self.has_authorization {
            true => might_be_shared_if_authorized(method, headers),
            false => might_be_shared(method, headers),
        };
        if self.credential.is_some() {
            // The credential may be public, such as the key of a web application.
            return !(self.has_other_secrets && is_shared());
        }
        // Anyone who sees this link gets the proof. A query may have the API's key under any name.
        let is_personal = self.may_identify
            || has_query
            || headers.contains_key(header::SET_COOKIE)
            || response.identified_user.is_some();
        !is_personal && !is_shared()
    }
}

impl Default for RecentUsers {
    fn default() -> Self {
        Self(Cache::new(USERS_MAX))
    }
}

impl RecentUsers {
    pub(crate) fn find(&self, presented: &Presented) -> Option<String> {
        let (user, named) = self.0.get(&(presented.secrets?, presented.address))?;
        (named.elapsed() < LIFETIME).then_some(user)
    }

    pub(crate) fn add(&self, presented: &Presented, user: &str) {
        if let Some(secrets) = presented.secrets {
            self.0.insert((secrets, presented.address), (user.to_owned(), Instant::now()));
        }
    }
}

/// [DOR-33] Returns the header with the credential, given the sorted names of the secret headers.
fn credential_among<'a>(names: &[&'a str], lists: &HeaderLists) -> Option<&'a str> {
    let is_other =
        |name: &str| is_key_header(name) && !is_reserved(name) && !is_dropped(name, &lists.trusted);
    let find = |is_it: &dyn Fn(&str) -> bool| names.iter().copied().find(|name| is_it(name));
    find(&|it| it == "authorization")
        .or_else(|| find(&|it| it == "x-api-key"))
        .or_else(|| find(&is_other))
}

fn digest_of(headers: &HeaderMap, names: &[&str]) -> Digest {
    let mut lines = Vec::new();
    for name in names {
        for value in headers.get_all(*name) {
            // No value has a line feed.
            for part in [name.as_bytes(), b": ", value.as_bytes(), b"\n"] {
                lines.extend_from_slice(part);
            }
        }
    }
    Digest::of(&lines)
}

const LIFETIME: Duration = Duration::from_secs(60);
const USERS_MAX: usize = 65_536;
