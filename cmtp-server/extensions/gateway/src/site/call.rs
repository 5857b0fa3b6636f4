//! The call of an admitted user: limits, the API or a proof, and the link to the proof.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use cmtp_client_core::in_process::{CutCause, UncheckedCaller};
use cmtp_client_door::{
    CallDetails, CallResponse, ClientAddress, CredentialWatch, Problem, User, allow_wide_window,
    is_websocket,
};
use cmtp_codec::http::{Attribution, DoorUser};
use cmtp_codec::inline;
use cmtp_server_core::telemetry::AccessRecord;

use crate::proofs::{self, ProofOwner};
use crate::site::{Site, Visit, waits_for_challenge};
use crate::users::api_credential::Presented;
use crate::users::caching::{is_for_shared_caches, make_private, might_be_shared, vary_by_user};
use crate::users::credentials::{UserIdentity, X_API_KEY, invalidation_problem, unauthorized};
use crate::users::forwarded::ClientInfo;
use crate::users::key_headers::KeyHeader;
use crate::users::limits::{Party, Permit, has_length};
use crate::users::metered::{Metered, Role};
use crate::users::proof_request::requested_proof;
use crate::users::queue::RequestSize;

impl Site {
    pub(super) async fn call(
        &self,
        mut request: Request,
        identity: UserIdentity,
        visit: &mut Visit<'_>,
    ) -> Result<CallResponse, Problem> {
        let Visit { client, is_grpc, .. } = *visit;
        visit.line.set_user(&identity.user.id, identity.key_id());
        if visit.line.facts().is_some() {
            visit.line.withhold(self.withheld.read().at(request.uri().path()));
        }
        let is_anonymous = identity.user.id == DoorUser::ANONYMOUS;
        let presented = identity
            .is_unchecked()
            .then(|| Presented::of(request.headers(), client.address, &self.header_lists.read()));
        let unchecked = match &presented {
            Some(presented) => Some(self.unchecked_caller(presented, visit.line)?),
            None => None,
        };
        let party = match unchecked.as_ref().and_then(|it| it.last_user.clone()) {
            Some(user) => Party::User(user),
            None if is_anonymous => Party::Anonymous(client.address),
            None => Party::User(identity.user.id.clone()),
        };
        let head = head_size(&request, &identity.user);
        let is_websocket = is_websocket(request.extensions());
        let has_messages = is_grpc || is_websocket;
        let body = request.body();
        let body = if body.is_end_stream() { Some(0) } else { body.size_hint().upper() };
        let size = RequestSize {
            head,
            headers: request.headers().len(),
            body,
            counts_by_address: matches!(party, Party::Anonymous(_)),
            is_websocket,
        };
        let user = Arc::clone(&identity.user);
        let watch =
            CredentialWatch::new(self.authenticator.invalidated(identity), invalidation_problem);
        let permit = self.wait_for_permit(party, &user, size, &watch, visit).await?;
        if !size.counts_by_address {
            allow_wide_window(request.extensions(), client.address);
        }
        let credential = presented.and_then(|it| it.credential);
        let owner = ProofOwner { user: user.id.clone(), credential, address: Some(client.address) };
        let may_log_in = is_anonymous && presented.is_none() && may_log_in(&request);
        let method = request.method().clone();
        let has_query = request.uri().query().is_some();
        let wants_events = is_events(request.headers().get(header::ACCEPT));
        let key_header = request.extensions_mut().remove::<KeyHeader>();
        let uri = is_anonymous.then(|| request.uri().clone());
        let journal = self.proofs.as_journal();
        let result = match (requested_proof(&request).map(str::to_owned), journal) {
            (Some(_), Some(journal)) if request.uri().path() == inline::EVIDENCE_PATH => {
                Box::pin(journal.evidence(request, &owner, &permit.account))
                    .await
                    .map(CallResponse::from)
            }
            (Some(name), _) => {
                let (head, _) = request.into_parts();
                Box::pin(proofs::serve(&self.proofs, name, &head, &owner, &permit.account))
                    .await
                    .map(CallResponse::from)
            }
            (None, _) => {
                let request = request.map(|body| {
                    Self::metered(body, &watch, &permit, Role::Request, has_messages, None)
                });
                let details = CallDetails {
                    user: Some(Self::user(user, watch.clone(), &permit, client, head)),
                    address: Some(ClientAddress(client.ip)),
                    credential_watch: Some(watch.clone()),
                    unchecked,
                    inline_proof: visit.inline_proof,
                    span: visit.line.span(),
                    sent_id: visit.line.facts().map(|facts| facts.sent.clone()),
                };
                self.gateway.call_with(details, request).await
            }
        };
        let mut response = match result {
            result if may_log_in && is_denied(&result) => {
                return Err(unauthorized(NEEDS_KEY));
            }
            result => result?,
        };
        // An inline proof hides the type of its response.
        let has_events =
            wants_events || is_events(response.http.headers().get(header::CONTENT_TYPE));
        match has_events && method == Method::GET && !is_websocket && !has_length(&response.http) {
            true => Box::pin(permit.move_to_stream_slot()).await?,
            false => permit.note_response(&response.http),
        }
        // [DOR-36] Anyone who sees such a link gets the proof.
        let has_secret = uri.is_some_and(|uri| self.stores_secret(uri.path(), &response));
        match &presented {
            Some(presented) => {
                if let Some(user) = &response.identified_user {
                    self.recent_users.add(presented, user);
                    visit.line.set_user(user, None);
                }
                if !has_secret && presented.allows_link(&method, has_query, &response) {
                    proofs::add_link(&*self.proofs, &mut response, &owner);
                }
            }
            None => self.add_private_link(&mut response, &method, &owner, is_grpc, has_secret),
        }
        if let Some(KeyHeader(name)) = key_header {
            response.http.headers_mut().append(header::VARY, name.into());
        }
        // [INL-3] A shared cache must not give a plain response to a caller who asks for a proof.
        if is_anonymous && journal.is_some() && might_be_shared(&method, response.http.headers()) {
            response
                .http
                .headers_mut()
                .append(header::VARY, HeaderValue::from_static(inline::PROOF_HEADER));
        }
        let role = if is_grpc { Role::GrpcResponse } else { Role::Response };
        let cut_cause = response.cut_cause.take();
        response.http = response
            .http
            .map(|body| Self::metered(body, &watch, &permit, role, has_messages, cut_cause));
        Ok(response)
    }

    /// Returns whether the proof of a call without a credential has a password or a token.
    fn stores_secret(&self, path: &str, response: &CallResponse) -> bool {
        let sides = response.secret_sides.filter(|it| it.request || it.response);
        sides.is_some_and(|sides| {
            let withheld = self.withheld.read().at(path);
            sides.request && !withheld.request
                || sides.response && !withheld.has_response(response.http.status().as_u16())
        })
    }

    /// Returns the facts about a caller whose credentials only the API checks.
    fn unchecked_caller(
        &self,
        presented: &Presented,
        line: &mut AccessRecord,
    ) -> Result<UncheckedCaller, Problem> {
        let fingerprint = match &presented.credential {
            Some(credential) => self.proofs.fingerprint(credential)?,
            None => None,
        };
        if let Some(fingerprint) = &fingerprint {
            line.set_user(&DoorUser::of(Attribution::CREDENTIAL, fingerprint).id, None);
        }
        Ok(UncheckedCaller { fingerprint, last_user: self.recent_users.find(presented) })
    }

    /// Adds the link to the proof, and keeps shared caches from giving the response to other users.
    fn add_private_link(
        &self,
        response: &mut CallResponse,
        method: &Method,
        owner: &ProofOwner,
        is_grpc: bool,
        has_secret: bool,
    ) {
        // [DOR-13] A shared cache would give one anonymous caller's link to all others.
        let is_shared = owner.user == DoorUser::ANONYMOUS
            && is_for_shared_caches(method, response.http.headers());
        if !is_shared && !has_secret {
            proofs::add_link(&*self.proofs, response, owner);
        }
        if !is_grpc {
            vary_by_user(response.http.headers_mut());
        }
        if !is_shared && !is_grpc {
            make_private(response.http.headers_mut());
        }
    }

    pub(super) fn user(
        identity: Arc<DoorUser>,
        watch: CredentialWatch,
        permit: &Arc<Permit>,
        client: ClientInfo,
        head: usize,
    ) -> User {
        let share = permit.account.share.clone();
        let permit = Arc::clone(permit);
        let admit = Arc::new(move || {
            watch.check()?;
            permit.account.take_request(head, Duration::ZERO).map(drop)
        });
        User { identity, share, is_https: client.is_https, admit }
    }

    pub(super) fn metered(
        body: Body,
        watch: &CredentialWatch,
        permit: &Arc<Permit>,
        role: Role,
        has_messages: bool,
        cut_cause: Option<CutCause>,
    ) -> Body {
        if body.is_end_stream() && role == Role::Request {
            return body;
        }
        Body::new(Metered {
            body: Some(body),
            permit: Arc::clone(permit),
            invalidated: watch.reason(),
            role,
            has_messages,
            cut_cause,
            frames: 0,
        })
    }
}

/// [DOR-31] Returns whether an anonymous caller who is denied may come back with credentials.
fn may_log_in(request: &Request) -> bool {
    let has = |name| request.headers().contains_key(name);
    let is_call = requested_proof(request).is_none();
    is_call && !has(header::AUTHORIZATION) && !has(X_API_KEY) || waits_for_challenge(request)
}

/// Returns whether the policies have denied a call, or a proof is another user's.
fn is_denied(result: &Result<CallResponse, Problem>) -> bool {
    match result {
        Ok(CallResponse { http, .. }) => {
            http.status() == StatusCode::FORBIDDEN && Problem::is_in(http)
        }
        Err(problem) => [StatusCode::FORBIDDEN, StatusCode::NOT_FOUND].contains(&problem.status()),
    }
}

/// Returns whether a header begins with the media type of server-sent events.
fn is_events(value: Option<&HeaderValue>) -> bool {
    let start = value.and_then(|it| it.as_bytes().get(..EVENTS.len()));
    start.is_some_and(|it| it.eq_ignore_ascii_case(EVENTS))
}

/// Returns about the bytes that a request adds to the node's journal, besides its bodies.
fn head_size(request: &Request, user: &DoorUser) -> usize {
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    let subject = user.groups.iter().chain(user.attributes.values()).map(String::len);
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    // The path is also in the target and in the dispatch layer.
    LAYERS_SIZE + 2 * request.uri().path().len() + target + headers.chain(subject).sum::<usize>()
}

const EVENTS: &[u8] = b"text/event-stream";
const NEEDS_KEY: &str = "anonymous callers may not do this; send an API key or a token";
/// About the bytes of the layers of an exchange without headers and bodies.
pub(super) const LAYERS_SIZE: usize = 2048;
