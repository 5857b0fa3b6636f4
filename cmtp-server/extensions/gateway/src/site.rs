//! One API and its users. A request passes the origin check and authentication, and then becomes a call.

mod call;
mod entry;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::Response;
use cmtp_client_door::{CallResponse, Gateway, InlineProof, Problem, check_headers};
use cmtp_codec::inline;
use cmtp_server_core::access::issuers::Issuers;
use cmtp_server_core::config::{WebOrigin, WithheldPaths};
use cmtp_server_core::telemetry::AccessRecord;
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;

use crate::access_log;
use crate::proofs::ProofSource;
pub use crate::site::entry::SiteEntry;
use crate::users::api_credential::{HeaderLists, RecentUsers};
use crate::users::cors::Cors;
use crate::users::credentials::{Authenticator, KeySource, UserIdentity, has_bearer, unauthorized};
use crate::users::forwarded::ClientInfo;
use crate::users::limits::{Limiter, Plans};
use crate::users::metadata::Resource;
use crate::users::password::{
    Realm, check_password, confirmation_page, is_marked, mark_browser, remove_proof_realm,
};
use crate::users::proof_request::{is_followed_link, requested_proof};
use crate::users::queue::Backlog;
use crate::users::rejections::Rejections;
use crate::users::strangers::Stranger;
use crate::users::websocket;

/// The gateway to one API, with the credentials and the limits of its users.
#[derive(Debug)]
pub struct Site {
    pub gateway: Arc<Gateway>,
    pub authenticator: Authenticator,
    limiter: Limiter,
    proofs: Arc<dyn ProofSource>,
    origins: RwLock<Vec<WebOrigin>>,
    /// Whether the route had `cors` when the node was last checked. A stranger must not wait for that.
    leaves_cors: AtomicBool,
    /// Only the access record needs them here. The node itself withholds the content.
    withheld: RwLock<WithheldPaths>,
    header_lists: RwLock<HeaderLists>,
    recent_users: RecentUsers,
}

/// The settings of a [`Site`], which may change while it serves.
pub struct SiteSettings {
    pub keys: KeySource,
    pub issuers: Arc<Issuers>,
    pub allows_anonymous: bool,
    /// Whether the API checks its own credentials and origins.
    pub leaves_auth: bool,
    pub limits: Plans,
    pub origins: Vec<WebOrigin>,
}

/// The facts about a request that are not in it.
pub struct Visit<'a> {
    pub client: ClientInfo,
    pub stranger: Stranger<'a>,
    pub(super) rejections: &'a Rejections,
    pub(super) backlog: &'a Backlog,
    /// Cancelled when the listener stops.
    pub stop: &'a CancellationToken,
    pub(super) is_grpc: bool,
    pub line: &'a mut AccessRecord,
    pub auth_state: AuthState,
    /// Set if the client has asked for the proof as the response.
    pub(super) inline_proof: Option<InlineProof>,
    /// The realm in which a 401 offers to take a password.
    pub(super) realm: Option<Realm>,
    /// The URL whose metadata a 401 names.
    pub(super) resource: Option<Resource>,
}

/// The result of a request's authentication.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AuthState {
    /// It has failed, or was not reached.
    Unknown,
    /// It has failed, but a valid client would send a password or a new token next.
    Challenged,
    User,
}

impl Site {
    /// Creates a site that admits nobody until [`Self::configure`].
    pub fn new(gateway: Arc<Gateway>, proofs: impl ProofSource + 'static) -> Self {
        Self {
            authenticator: Authenticator::default(),
            limiter: Limiter::new(Arc::clone(&gateway)),
            proofs: Arc::new(proofs),
            origins: RwLock::default(),
            leaves_cors: AtomicBool::new(false),
            withheld: RwLock::default(),
            header_lists: RwLock::default(),
            recent_users: RecentUsers::default(),
            gateway,
        }
    }

    /// Makes it the site of the console.
    pub fn for_console(self) -> Self {
        Self { authenticator: Authenticator::for_console(), ..self }
    }

    /// Applies `settings`. The streams of users who are no longer admitted end.
    pub fn configure(&self, settings: SiteSettings) {
        self.authenticator.configure(settings.keys, settings.issuers, settings.allows_anonymous);
        self.authenticator.leave_to_api(settings.leaves_auth);
        self.limiter.set_limits(settings.limits);
        *self.origins.write() = settings.origins;
    }

    pub fn leave_cors_to_api(&self, leaves_cors: bool) {
        self.leaves_cors.store(leaves_cors, Ordering::Relaxed);
    }

    pub fn set_withheld(&self, paths: WithheldPaths) {
        *self.withheld.write() = paths;
    }

    pub fn set_header_lists(&self, lists: HeaderLists) {
        *self.header_lists.write() = lists;
    }

    /// Applies a change of the API keys to open streams, and frees idle accounts.
    pub(super) fn maintain(&self) {
        self.authenticator.maintain_keys();
        self.limiter.forget_idle();
    }

    pub(super) fn cors(&self, request: &Request, client: ClientInfo) -> Cors {
        if self.authenticator.leaves_to_api() && requested_proof(request).is_none() {
            return Cors::Unchecked;
        }
        let origins = self.origins.read();
        let cors = Cors::of(request.headers(), client.is_https, &origins);
        if cors.is_cross_origin() && origins.is_empty() && self.leaves_cors.load(Ordering::Relaxed)
        {
            return Cors::left_to_api(request, self.authenticator.allows_anonymous());
        }
        cors
    }

    pub(super) async fn respond(
        &self,
        mut request: Request,
        cors: &Cors,
        visit: &mut Visit<'_>,
    ) -> Result<Response, Problem> {
        let is_for_proof = requested_proof(&request).is_some();
        match self.proofs.as_journal() {
            Some(journal) if request.uri().path() == inline::DOCUMENT_PATH => {
                return journal.document(&request);
            }
            Some(journal) if !is_for_proof => {
                visit.inline_proof = journal.take_inline_request(&mut request)?;
            }
            _ => {}
        }
        check_headers(request.headers())?;
        if matches!(cors, Cors::Unchecked) || is_for_proof && self.authenticator.leaves_to_api() {
            match Authenticator::unchecked(&request, visit.stranger) {
                Some(identity) => {
                    visit.auth_state = AuthState::User;
                    let mut response = self.call(request, identity, visit).await?;
                    access_log::set_call(visit.line, &response);
                    remove_proof_realm(response.http.headers_mut());
                    return Ok(response.http);
                }
                // [DOR-24] A key still opens the proofs of its earlier calls.
                None if is_for_proof => {}
                None => return Err(unauthorized(NEEDS_NO_KEY)),
            }
        }
        let has_password = match check_password(&request, cors) {
            Ok(has_password) => has_password,
            Err(problem) => return confirmation_page(&request).ok_or(problem),
        };
        let needs_mark = has_password && !is_marked(request.headers());
        if let Some(preflight) = cors.check(&request)? {
            return Ok(preflight);
        }
        // A proxy in front may have removed the other headers of a handshake.
        let protocol = websocket::take_credential(request.headers_mut())?;
        let issuers = self.authenticator.issuers();
        if issuers.has_bearers() {
            visit.resource = Resource::of(&request, visit.client.is_https);
        }
        let result = match self.authenticate(&mut request, visit).await {
            Ok(identity) => self.call(request, identity, visit).await,
            Err(problem) => Err(problem),
        };
        // [DOR-31] The API's own metadata takes precedence.
        let metadata = match &visit.resource {
            Some(resource) if lacks_json(&result) => {
                let audiences = self.authenticator.audiences();
                resource.metadata(&issuers.urls(), audiences.configured.as_deref())
            }
            _ => None,
        };
        let mut response = match metadata {
            Some(metadata) => metadata,
            None => {
                let response = result?;
                access_log::set_call(visit.line, &response);
                response.http
            }
        };
        if needs_mark {
            mark_browser(response.headers_mut());
        }
        protocol.add_to(&mut response);
        cors.remove_from(response.headers_mut());
        remove_proof_realm(response.headers_mut());
        Ok(response)
    }

    /// [DOR-10] Identifies the user before the body is read.
    async fn authenticate(
        &self,
        request: &mut Request,
        visit: &mut Visit<'_>,
    ) -> Result<UserIdentity, Problem> {
        visit.realm = Realm::of(request);
        let awaits_challenge = visit.realm.is_some() && waits_for_challenge(request);
        let has_inline_proof = visit.inline_proof.is_some();
        let identity = self
            .authenticator
            .authenticate(request, has_inline_proof, visit.stranger, visit.line)
            .await;
        visit.auth_state = match &identity {
            Ok(_) => AuthState::User,
            Err(_) if awaits_challenge || has_bearer(request.headers()) => AuthState::Challenged,
            Err(_) => AuthState::Unknown,
        };
        identity
    }
}

/// Returns whether the client sends a password only after a 401, as git and browsers do.
fn waits_for_challenge(request: &Request) -> bool {
    let agent = request.headers().get(header::USER_AGENT);
    let is_git = agent.is_some_and(|it| it.as_bytes().starts_with(b"git/"));
    (is_git || is_followed_link(request)) && !request.headers().contains_key(header::AUTHORIZATION)
}

/// Returns whether the API has no JSON document at a path, or the caller may not get it.
fn lacks_json(result: &Result<CallResponse, Problem>) -> bool {
    let result = result.as_ref().map(|it| &it.http);
    match result.map_or_else(Problem::status, Response::status) {
        // Many sites respond to every path with a page.
        StatusCode::OK => {
            let kind = result.ok().and_then(|it| it.headers().get(header::CONTENT_TYPE));
            !kind.and_then(|it| it.to_str().ok()).is_some_and(|it| it.contains("json"))
        }
        StatusCode::NOT_MODIFIED | StatusCode::TOO_MANY_REQUESTS => false,
        status => !status.is_server_error(),
    }
}

const NEEDS_NO_KEY: &str =
    "this API checks its own credentials; send those, and no API key of the node";
