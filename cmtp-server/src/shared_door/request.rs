//! One HTTP request: origin check, authentication, limits, and then the API or a proof.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use cmtp_client::door::{ClientAddress, Problem, Responder, User};
use cmtp_codec::http::DoorUser;
use futures::FutureExt;

use crate::shared_door::browser::{
    Cors, is_cross_site, is_for_shared_caches, make_private, vary_by_user,
};
use crate::shared_door::credentials::{Identity, check_no_password, offer_basic, unauthorized};
use crate::shared_door::forwarded::Client;
use crate::shared_door::limits::{Party, Permit};
use crate::shared_door::metered::{Metered, Role};
use crate::shared_door::rejections::Rejections;
use crate::shared_door::{SharedDoor, proofs};

impl SharedDoor {
    /// Responds to a request on a connection from `peer`.
    pub(super) async fn respond(
        self: Arc<Self>,
        peer: IpAddr,
        rejections: Rejections,
        mut request: Request,
    ) -> Response {
        if request.uri().path() == HEALTH {
            return rejections.limit(self.health_response(false));
        }
        let (started, responder) = (Instant::now(), Responder::begin(&mut request));
        let has_tls = self.certificate.is_some();
        let client = Client::of(peer, has_tls, request.headers_mut(), &self.proxies);
        request.extensions_mut().insert(ClientAddress(client.ip));
        let mut cors = Cors::of(request.headers(), client.is_https, &self.origins);
        if cors.is_cross_origin()
            && self.origins.is_empty()
            && self.leaves_cors.load(Ordering::Relaxed)
        {
            cors = Cors::left_to_api(&request, self.authenticator.allows_anonymous);
        }
        let checked = if cors.is_cross_origin() || is_cross_site(request.headers()) {
            check_no_password(request.headers())
        } else {
            Ok(())
        };
        let result = match checked.and_then(|()| cors.check(&request)).transpose() {
            Some(result) => result,
            None => self.call(client, &rejections, request, responder.is_grpc()).await.map(
                |mut response| {
                    cors.remove_from(response.headers_mut());
                    response
                },
            ),
        };
        let status = result.as_ref().map_or_else(Problem::status, Response::status);
        self.metrics.record(status, started.elapsed());
        let is_rejected = result.is_err();
        let mut response = responder.finish(&self.gateway, result);
        if is_rejected && response.status() == StatusCode::UNAUTHORIZED {
            offer_basic(response.headers_mut());
        }
        cors.add_to(response.headers_mut());
        if is_rejected { rejections.limit(response) } else { response }
    }

    async fn call(
        &self,
        client: Client,
        rejections: &Rejections,
        mut request: Request,
        is_grpc: bool,
    ) -> Result<Response, Problem> {
        let identity = self.authenticate(client, &mut request).await?;
        let is_anonymous = identity.user.id == DoorUser::ANONYMOUS;
        let party = match is_anonymous {
            true => Party::Anonymous(client.address),
            false => Party::User(identity.user.id.clone()),
        };
        let head = head_size(&request, &identity.user);
        let permit = tokio::select! {
            biased;
            permit = self.limiter.account(party).enter(head) => Arc::new(permit?),
            reason = async { self.authenticator.lapsed(identity.clone()).await } => return Err(unauthorized(reason)),
        };
        rejections.accept();
        let user = &identity.user.id;
        let mut response = match proofs::requested(&request).map(str::to_owned) {
            Some(name) => {
                let (head, _) = request.into_parts();
                self.proofs
                    .serve(&name, user, &head.method, head.uri.query() == Some("partial"))
                    .await?
            }
            None => {
                let request =
                    request.map(|body| self.metered(body, &identity, &permit, Role::Request));
                self.gateway.call_for(self.user(&identity, &permit, client, head), request).await?
            }
        };
        // [DOR-13] A shared cache would give one anonymous caller's link to all others.
        let is_shared = is_anonymous && is_for_shared_caches(response.headers());
        if !is_shared {
            self.proofs.add_link(response.headers_mut(), user);
        }
        if !is_grpc {
            vary_by_user(response.headers_mut());
        }
        if !is_shared && !is_grpc {
            make_private(response.headers_mut());
        }
        let role = if is_grpc { Role::GrpcResponse } else { Role::Response };
        Ok(response.map(|body| self.metered(body, &identity, &permit, role)))
    }

    /// [DOR-10] Identifies the user before the body is read. Failures are limited by address.
    async fn authenticate(
        &self,
        client: Client,
        request: &mut Request,
    ) -> Result<Identity, Problem> {
        let rejected = || self.limiter.account(Party::Rejected(client.address));
        let may_verify = || rejected().check_rate();
        match self.authenticator.authenticate(request, may_verify).await {
            Err(problem) if problem.status() == StatusCode::UNAUTHORIZED => {
                rejected().take_rejection().and(Err(problem))
            }
            result => result,
        }
    }

    fn user(&self, identity: &Identity, permit: &Arc<Permit>, client: Client, head: usize) -> User {
        let lapsed = self.authenticator.lapsed(identity.clone()).boxed().shared();
        let (share, permit) = (permit.account.share.clone(), Arc::clone(permit));
        let admit = Arc::new(move || match lapsed.clone().now_or_never() {
            Some(reason) => Err(unauthorized(reason)),
            None => permit.account.take_request(head, Duration::ZERO).map(drop),
        });
        User { identity: Arc::clone(&identity.user), share, is_https: client.is_https, admit }
    }

    fn metered(&self, body: Body, identity: &Identity, permit: &Arc<Permit>, role: Role) -> Body {
        Body::new(Metered {
            body: Some(body),
            permit: Arc::clone(permit),
            lapsed: self.authenticator.lapsed(identity.clone()).boxed(),
            role,
            frames: 0,
        })
    }
}

/// Returns about the bytes that a request adds to the node's journal, besides its bodies.
fn head_size(request: &Request, user: &DoorUser) -> usize {
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    let subject = user.groups.iter().chain(user.attributes.values()).map(String::len);
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    // The path is also in the target and in the dispatch layer.
    LAYERS_SIZE + 2 * request.uri().path().len() + target + headers.chain(subject).sum::<usize>()
}

/// About the bytes of the layers of an exchange without headers and bodies.
const LAYERS_SIZE: usize = 2048;
/// The health check for a load balancer, which needs no credentials.
const HEALTH: &str = "/.cmtp/healthz";
