//! The steps of every request, from HTTPS or QUIC. The proof is made here.
//!
//! The pipeline evaluates a request's head, and responds once the request is complete. `exchange.rs`
//! lists the steps, which append layers to the request's hash chain. `admit.rs` checks the caller, which
//! for HTTPS is the gateway. `user_authorizer.rs` checks the gateway's user against the policies in `access`.
//! `dispatch.rs` runs the route's service, such as an API in `upstream`. `seal.rs` appends the outcome, and
//! `response.rs` seals the chain and sends it with the journal's signed receipt.

pub(crate) mod admit;
mod admitted;
mod authorize;
pub(crate) mod budget;
pub(crate) mod claim;
pub(crate) mod credentials;
mod derived;
pub(crate) mod directory;
mod dispatch;
mod door_user;
mod duplex;
pub mod exchange;
pub mod fault;
mod forward;
mod guests;
pub(crate) mod handshake;
pub mod in_node;
pub mod live;
mod mask;
pub mod metrics;
pub(crate) mod outlet;
pub mod parents;
pub(crate) mod receipt;
mod record;
mod resolve;
pub(crate) mod response;
pub(crate) mod screen;
mod seal;
mod served;
mod signatures;
pub(crate) mod stops;
pub mod stream;
pub(crate) mod traffic;
pub mod unauthenticated;
mod user_authorizer;
pub(crate) mod windows;
mod withhold;

use std::sync::Arc;
use std::time::Instant;

use cmtp_client_core::in_process::InputReceiver;
use cmtp_codec::http::Secrets;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::session::SessionTarget;
use cmtp_codec::{Chain, KnownStatements, Layer};
use cmtp_server_store::clock;
use cmtp_server_store::ledger::Ledger;
use cmtp_server_store::log::TransparencyLog;
use cmtp_server_store::quota::Payer;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::task_creators::TaskCreators;
use tokio::sync::watch;

use crate::access::Iam;
use crate::access::sessions::SessionFault;
use crate::limits::Limits;
use crate::pipeline::admit::{Admission, RequestHead};
use crate::pipeline::budget::{Budget, RequestBudget};
use crate::pipeline::credentials::Credentials;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::pipeline::guests::{AcceptedCallers, UncheckedCall};
use crate::pipeline::handshake::HandshakeRejection;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::metrics::RequestMetrics;
use crate::pipeline::outlet::Outlet;
use crate::pipeline::parents::Parents;
use crate::pipeline::response::ResponseBuilder;
use crate::pipeline::screen::{Denials, Screened};
use crate::pipeline::signatures::SignatureCheck;
use crate::pipeline::traffic::Traffic;
use crate::pipeline::unauthenticated::Unauthenticated;
use crate::service::order::Order;
use crate::service::plan::Role;
use crate::telemetry::AccessRecord;
use crate::upstream::peer::Links;

/// The state that requests from all listeners share.
pub struct Pipeline {
    pub iam: Iam,
    pub ledger: Ledger,
    pub(crate) order: Order,
    pub tasks: Arc<TaskCreators>,
    pub unauthenticated: Unauthenticated,
    pub traffic: Traffic,
    pub parents: Parents,
    pub(crate) budget: Budget,
    pub limits: Limits,
    pub metrics: RequestMetrics,
    /// The transparency log, whose checkpoint is sent to connecting clients.
    pub log: Arc<TransparencyLog>,
    pub links: Links,
    /// The receipts of peers that were verified last.
    peer_statements: Arc<KnownStatements>,
    denials: Denials,
    accepted_callers: AcceptedCallers,
    live: watch::Sender<Arc<LiveConfig>>,
}

/// The subsystems that a [`Pipeline`] is built from.
pub struct Subsystems {
    pub iam: Iam,
    pub ledger: Ledger,
    pub order: Order,
    pub tasks: Arc<TaskCreators>,
    pub log: Arc<TransparencyLog>,
    pub links: Links,
}

/// The result of evaluating a request's head.
#[expect(clippy::large_enum_variant, reason = "nearly all verdicts are the large one")]
pub(crate) enum HeadVerdict {
    /// A session handshake message, which needs no token.
    Handshake {
        target: SessionTarget,
        checked: Result<(), HandshakeRejection>,
    },
    Request {
        admission: Admission,
        screened: Screened,
    },
}

/// A request that was read completely, or up to an early rejection.
pub(crate) struct ReceivedRequest<'a> {
    pub(crate) verdict: HeadVerdict,
    pub(crate) origin: &'a Layer,
    pub(crate) secrets: &'a Secrets,
    /// A rejection that arose after the head was evaluated.
    pub(crate) late_refusal: Option<Refusal>,
    /// Whether reading had to wait after the head was evaluated.
    pub(crate) has_waited: bool,
    /// Whether the request had a FIRST frame.
    pub(crate) is_first_attempt: bool,
    /// The chain over `origin`, if the node itself has signed that.
    pub(crate) own_chain: Option<&'a Chain>,
    /// Set for a duplex call.
    pub(crate) input: Option<&'a InputReceiver>,
}

impl HeadVerdict {
    /// Whether the request is already rejected, so that its body need not be read.
    pub(crate) const fn is_rejected(&self) -> bool {
        match self {
            Self::Handshake { checked, .. } => checked.is_err(),
            Self::Request { admission, screened } => {
                admission.outcome.is_err() || screened.unrecorded.is_some()
            }
        }
    }

    /// Returns a limit for the body that is below the node's, if there is one.
    pub(crate) const fn body_max(&self) -> Option<u64> {
        match self {
            Self::Handshake { .. } => Some(cmtp_spec::limits::SESSION_MESSAGE_MAX),
            Self::Request { screened: Screened { body_limit: Some(limit), .. }, .. } => {
                Some(limit.max)
            }
            Self::Request { .. } => None,
        }
    }

    /// Whether the request is an admitted write.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Self::Request { admission: Admission { outcome: Ok(it), .. }, .. } if it.target.is_write())
    }

    /// Whether the request's token was accepted.
    pub(crate) const fn has_token(&self) -> bool {
        matches!(self, Self::Request { admission: Admission { token_accepted: true, .. }, .. })
    }
}

impl Pipeline {
    pub fn new(subsystems: Subsystems, limits: Limits, live: LiveConfig) -> Self {
        let Subsystems { iam, ledger, order, tasks, log, links } = subsystems;
        Self {
            iam,
            ledger,
            order,
            tasks,
            log,
            links,
            peer_statements: Arc::default(),
            denials: Denials::default(),
            accepted_callers: AcceptedCallers::default(),
            unauthenticated: Unauthenticated::default(),
            traffic: Traffic::default(),
            parents: Parents::default(),
            budget: Budget::new(&limits),
            limits,
            metrics: RequestMetrics::default(),
            live: watch::Sender::new(Arc::new(live)),
        }
    }

    /// Returns the current configuration.
    pub fn live(&self) -> Arc<LiveConfig> {
        Arc::clone(&self.live.borrow())
    }

    /// Replaces the configuration for new requests.
    pub fn set_live(&self, live: LiveConfig) {
        self.live.send_replace(Arc::new(live));
    }

    /// [LIM-16] Returns a warning for each route that has used its share of the slots or the memory.
    pub fn crowded_routes(&self) -> Vec<String> {
        self.budget.routes.warnings()
    }

    /// Evaluates a request's head.
    pub(crate) fn evaluate(
        &self,
        live: &LiveConfig,
        credentials: &Credentials,
        head: RequestHead<'_>,
    ) -> HeadVerdict {
        if let Some(target) = handshake::target_of(head.origin) {
            let checked = handshake::check(self, live, credentials, head, target);
            let checked = checked.and_then(|()| Ok(live.check_gives_evidence()?));
            return HeadVerdict::Handshake { target, checked };
        }
        let now = clock::now();
        let mut admission =
            Admission::evaluate(&self.iam, &self.unauthenticated, credentials, head, now);
        let mut screened =
            self.denials.screen(live, &self.iam, credentials, &mut admission, head.origin);
        // [ARC-17] Each response over QUIC is a proof. The operator has the keys anyway.
        if let Err(refusal) = live.check_gives_evidence()
            && !credentials.is_in_node
            && !admission.outcome.as_ref().is_ok_and(|it| self.iam.keys.is_operator(&it.caller))
        {
            screened.unrecorded = Some(refusal);
        }
        let payer = screened.payer.as_deref().unwrap_or(credentials.payer_of(admission.is_limited));
        screened.unrecorded =
            screened.unrecorded.or_else(|| self.over_quota(live, payer, &admission, now));
        HeadVerdict::Request { admission, screened }
    }

    /// Continues the evaluation of a head whose body has turned out not to be small.
    pub(crate) fn evaluate_large(
        &self,
        live: &LiveConfig,
        credentials: &Credentials,
        origin: &Layer,
        verdict: &mut HeadVerdict,
    ) {
        let HeadVerdict::Request { admission, screened } = verdict else { return };
        let large = self.denials.screen_large(live, &self.iam, credentials, admission, origin);
        *screened = Screened { payer: screened.payer.take(), ..large };
        // The node's own limit has another message.
        screened.body_limit.take_if(|limit| limit.max >= live.body_max);
    }

    /// [LIM-16] Returns the name of the peer, or of the route to an outside service, that `origin` is for.
    pub(crate) fn outside_route(
        &self,
        live: &LiveConfig,
        credentials: &Credentials,
        origin: &Layer,
    ) -> Option<String> {
        let is_served = credentials.peer.is_some();
        if !is_served && let Some(target) = ForwardedTarget::of(origin) {
            return Some(self.iam.peers.get(&target.peer)?.route_name());
        }
        let route = live.routes.find(&withhold::resolved_target(live, origin, is_served)?)?;
        route.gateway.is_some().then(|| route.name.clone())
    }

    /// Responds to an evaluated request, once it is complete or rejected.
    pub(crate) async fn respond<'a, 'n>(
        &'a self,
        live: &'a LiveConfig,
        credentials: &'a Credentials,
        share: &'a mut RequestBudget<'n>,
        ReceivedRequest {
            mut verdict,
            origin,
            secrets,
            late_refusal,
            has_waited,
            is_first_attempt,
            own_chain,
            input,
        }: ReceivedRequest<'a>,
        outlet: Outlet<'a>,
    ) -> Result<(), Fault> {
        let (user_payer, is_limited) = match &mut verdict {
            HeadVerdict::Request { admission, screened } => {
                (screened.payer.take(), admission.is_limited)
            }
            HeadVerdict::Handshake { .. } => (None, false),
        };
        let unchecked = outlet.in_node().and_then(|it| UncheckedCall::of(self, credentials, it));
        let payer = user_payer.as_deref().or(unchecked.as_deref().map(UncheckedCall::payer));
        let mut exchange = Exchange {
            pipeline: self,
            live,
            credentials,
            share,
            secrets,
            is_first_attempt,
            input,
            listener_client: outlet.in_node().map(|it| it.sender.address),
            started: Instant::now(),
            has_dispatched: false,
            record: AccessRecord::default(),
            response: ResponseBuilder::new(&self.ledger, live, outlet, credentials, origin),
        };
        exchange.response.set_payer(payer.unwrap_or(credentials.payer_of(is_limited)));
        match verdict {
            HeadVerdict::Handshake { target, checked } => {
                // [SES-6] An oversized message is rejected with 400.
                let checked = match late_refusal {
                    Some(_too_large) => checked.and(Err(SessionFault::Malformed.into())),
                    None => checked,
                };
                let is_rate_limited =
                    checked.as_ref().is_err_and(HandshakeRejection::is_rate_limited);
                let check =
                    if is_rate_limited { SignatureCheck::Skip } else { SignatureCheck::InPlace };
                exchange.response.begin(check).await?;
                // Boxed, so that this rare path does not enlarge every request's future.
                Box::pin(handshake::respond(&mut exchange, target, checked)).await
            }
            HeadVerdict::Request {
                mut admission,
                screened: Screened { mut unrecorded, body_limit, .. },
            } => {
                // [JRN-27] Other guests must not be able to stop a mirror, or the proof of a permitted call.
                if admission.is_guest_at_log()
                    && let Some(refusal) = exchange.response.over_quota()
                    && !exchange.response.try_skip_journal()
                {
                    unrecorded.get_or_insert(refusal);
                }
                // [JRN-27] A revocation passes the quota, and only now is its size known.
                if is_limited && !admission.is_guest_at_log() && !guests::is_small(origin, 0) {
                    unrecorded = unrecorded.or_else(|| exchange.response.over_quota());
                }
                unrecorded = unrecorded.or_else(|| unchecked.as_ref()?.check());
                if let Some(too_large) = late_refusal {
                    admission.reject(body_limit.map_or(too_large, |it| it.refusal));
                }
                let check = match (&admission.outcome, &unrecorded) {
                    (Ok(_), None) => SignatureCheck::Queued,
                    _ => SignatureCheck::InPlace,
                };
                let was_offloaded = match own_chain {
                    Some(chain) => {
                        exchange.response.begin_own(chain);
                        false
                    }
                    None => exchange.response.begin(check).await?,
                };
                record::start(&mut exchange);
                exchange.response.withhold_embedded_message();
                if has_waited || was_offloaded {
                    // Time has passed since the head was evaluated, so the result may have changed.
                    admission.reevaluate(
                        &self.iam,
                        &self.unauthenticated,
                        credentials,
                        origin,
                        clock::now(),
                    );
                }
                // [POL-1] A stranger must not learn which targets exist.
                if admission.outcome.is_err() && (!admission.is_limited || credentials.is_local()) {
                    admission.refine_denial(live, &self.iam, origin);
                }
                admission.acquire_slot(&self.traffic, &self.iam, exchange.share);
                let result = exchange.respond(&mut admission, unrecorded).await;
                if let Some(call) = &unchecked {
                    call.finish(&exchange.response);
                }
                result
            }
        }
    }

    /// [JRN-21] Returns a rejection if the caller's network has used up its journal quota.
    ///
    /// Urgent requests are exempt, and so are those that would not be journalled. A guest's request to the
    /// log is checked once it is complete.
    fn over_quota(
        &self,
        live: &LiveConfig,
        payer: &Payer,
        admission: &Admission,
        now: u64,
    ) -> Option<Refusal> {
        if admission.is_guest_at_log() {
            return None;
        }
        let refusal = self.ledger.over_quota(payer, now)?;
        let is_exempt = admission.outcome.as_ref().is_ok_and(|admitted| {
            let Some(route) = live.routes.find(&admitted.target) else { return false };
            if admitted.target.is_write() {
                // [JRN-27] A guest's revocation counts as a statement, or it could be repeated without end.
                return route.has_role(Role::Repeatable)
                    && (!admission.is_limited
                        || self.unauthenticated.addresses.take_statement(payer.address(), now));
            }
            // [NKY-15] The operator can always read the node's status.
            route.has_role(Role::Operator) && self.iam.keys.is_operator(&admitted.caller)
        });
        (admission.token_accepted && !is_exempt).then_some(refusal)
    }
}
