//! Sends a forwarded request until the peer's response settles it.

use std::sync::Arc;
use std::time::Duration;

use cmtp_client_core::PeerLink;
use cmtp_codec::mesh::FORWARDED_LAYERS;
use cmtp_codec::{Layer, PublicKey};
use cmtp_server_store::clock::{self, Micros};
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::writes::Claimed;
use cmtp_spec::{FieldIndex, Opcode, SECOND, Status, limits};
use futures::FutureExt;
use tokio::time::{sleep, timeout};

use crate::access::peers::Peer;
use crate::access::recheck::{CallerRights, peer_changed};
use crate::pipeline::Pipeline;
use crate::pipeline::admitted::Admitted;
use crate::pipeline::budget::RequestBudget;
use crate::pipeline::dispatch::{RECHECK_AFTER, cancelled, stopping};
use crate::pipeline::fault::Fault;
use crate::pipeline::forward::LINK_WAIT;
use crate::pipeline::forward::check::{self, WriteEffect};
use crate::pipeline::forward::peer_response::{Failure, PeerResponse, SealedLayers};
use crate::pipeline::live::LiveConfig;
use crate::pipeline::response::ResponseBuilder;
use crate::service::Dispatched;
use crate::service::plan::Bodies;

/// A request with its forward layer.
pub(super) struct Delivery<'a> {
    /// [MSH-21] The only bytes that are ever sent for this request.
    pub(super) request: Dispatched,
    pub(super) layers: [&'a Layer; FORWARDED_LAYERS],
    /// The opcode of the inner target.
    pub(super) inner: Opcode,
    /// The peer's root key.
    pub(super) server: PublicKey,
    /// `None` for a write that is resumed without its caller.
    pub(super) caller: Option<Caller<'a>>,
}

/// The caller who waits for a forwarded request.
pub(super) struct Caller<'a> {
    pub(super) admitted: &'a Admitted,
    pub(super) rights: CallerRights,
    /// The settings under which the request was forwarded.
    pub(super) peer: Arc<Peer>,
}

impl Caller<'_> {
    /// [POL-12] Waits until a read that has no response yet must end, and returns its error.
    async fn withdrawn(&self) -> Refusal {
        sleep(RECHECK_AFTER).await;
        tokio::select! {
            biased;
            refusal = Box::pin(self.rights.withdrawn()) => refusal,
            () = self.peer.replaced.cancelled() => peer_changed(),
        }
    }
}

impl Delivery<'_> {
    fn not_after(&self) -> u64 {
        self.layers[0].number(FieldIndex::NOT_AFTER).unwrap_or_default()
    }

    /// Returns the time by which a write must have an outcome, so that no auditor reports it.
    pub(super) fn write_deadline(&self) -> u64 {
        self.layers[FORWARDED_LAYERS - 1].time.saturating_add(limits::WRITE_STREAM_MAX * SECOND)
    }
}

/// Sends a forwarded request, and builds the response from the peer's.
pub(super) struct Forwarder<'x, 'a, 'n> {
    pub(super) pipeline: &'a Pipeline,
    pub(super) live: &'a LiveConfig,
    pub(super) share: &'x mut RequestBudget<'n>,
    pub(super) response: &'x mut ResponseBuilder<'a>,
}

impl<'a> Forwarder<'_, 'a, '_> {
    /// Sends a read once, and responds.
    pub(super) async fn deliver_read(
        &mut self,
        delivery: &Delivery<'_>,
        link: Arc<PeerLink>,
    ) -> Result<(), Fault> {
        let stopped = self.response.outlet.stopped();
        let traffic = &self.pipeline.traffic;
        // [JRN-23] The read gets an entry, however it ends. Dropping the attempt cancels it at the peer.
        let attempt = tokio::select! {
            biased;
            attempt = self.attempt(delivery, link, READ_GRACE, false) => attempt,
            () = stopped => Err(Failure::Ended(cancelled())),
            () = traffic.ending_streams(false) => {
                Err(Failure::Ended(stopping()))
            }
            Some(refusal) = async { Some(delivery.caller.as_ref()?.withdrawn().await) } => {
                Err(Failure::Ended(refusal))
            }
        };
        let (peer, first) = match attempt {
            Ok(attempt) => attempt,
            Err(failure) => return check::close_unanswered(self.response, failure, None).await,
        };
        // [STT-9] The peer's journal has the bodies.
        self.response.keep_bodies(Bodies::Hashes);
        match first.seal.is_interim() {
            true => Box::pin(self.relay(delivery, peer, first, None)).await,
            false => check::close_answered(self.response, first, None).await,
        }
    }

    /// [MSH-24] Sends a write until it is settled. `first` is the link for the first attempt ever.
    ///
    /// An error leaves the write open. Dropping its claim passes it to [`Pipeline::resume`].
    pub(super) async fn deliver_write(
        &mut self,
        delivery: &Delivery<'_>,
        mut first: Option<Arc<PeerLink>>,
        claimed: Claimed,
    ) -> Result<(), Fault> {
        let grace = delivery.not_after().saturating_add(limits::FORWARD_GRACE * SECOND);
        let deadline = grace.min(delivery.write_deadline());
        loop {
            let is_sole_attempt = first.is_some();
            let link = match first.take() {
                Some(link) => Ok(link),
                None => self.link_for_retry(delivery).await,
            };
            let attempt = match link {
                Ok(link) => self.attempt(delivery, link, WRITE_GRACE, is_sole_attempt).await,
                Err(failure) => Err(failure),
            };
            let failure = match attempt {
                Ok((peer, sealed)) if sealed.seal.is_interim() => {
                    return Box::pin(self.relay(delivery, peer, sealed, Some(claimed))).await;
                }
                Ok((_, sealed)) => match settled_effect(&sealed, is_sole_attempt) {
                    Some(effect) => {
                        return check::close_answered(
                            self.response,
                            sealed,
                            Some((claimed, effect)),
                        )
                        .await;
                    }
                    None => Failure::Rejected(sealed.status),
                },
                Err(failure) => failure,
            };
            if !failure.is_transient() || clock::now() >= deadline {
                return check::close_unanswered(self.response, failure, Some(claimed)).await;
            }
            let has_caller_left = || {
                clock::now() >= delivery.not_after()
                    || self.pipeline.traffic.is_draining()
                    || self.response.outlet.stopped().now_or_never().is_some()
            };
            if delivery.caller.is_some() && has_caller_left() {
                return Err(Fault::Timeout);
            }
            // Without a waiting slot, the write keeps the slot that it has.
            let _in_flight = self.response.outlet.start_waiting(self.share);
            self.share.response.clear();
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn link_for_retry(&self, delivery: &Delivery<'_>) -> Result<Arc<PeerLink>, Failure> {
        let peer = self.pipeline.iam.peers.get(&delivery.server);
        peer.filter(|peer| peer.settings.address.is_some()).ok_or(Failure::Removed)?;
        let slot = self.pipeline.links.slot(&delivery.server);
        slot.link(self.live.keys.list().number, LINK_WAIT).await.ok_or(Failure::Lost)
    }

    /// Sends the request, and waits for the first sealed layers until `grace` after `not-after`.
    async fn attempt(
        &mut self,
        delivery: &Delivery<'_>,
        link: Arc<PeerLink>,
        grace: Duration,
        is_first_write: bool,
    ) -> Result<(PeerResponse<'a>, SealedLayers), Failure> {
        let left = Micros(delivery.not_after()).time_left();
        let (pipeline, budget) = (self.pipeline, &mut self.share.response);
        let attempt = async {
            let mut response =
                PeerResponse::request(pipeline, link, delivery, is_first_write).await?;
            let first = response.next(budget).await?;
            Ok((response, first))
        };
        timeout(left + grace, attempt).await.unwrap_or(Err(Failure::TimedOut))
    }
}

/// [MSH-24] Returns the effect of a write, if the peer's complete response settles it.
fn settled_effect(sealed: &SealedLayers, is_sole_attempt: bool) -> Option<WriteEffect> {
    if sealed.is_final() {
        return Some(if sealed.is_unknown() { WriteEffect::Unknown } else { WriteEffect::Final });
    }
    // After 410 and 422, the peer has seen this id before.
    let is_rejected = sealed.status >= Status::BAD_REQUEST
        && !matches!(sealed.status, Status::ERASED | Status::ID_REUSED);
    (is_sole_attempt && is_rejected && !sealed.is_unknown()).then_some(WriteEffect::None)
}

/// Time for the peer's own 504 to arrive. A client waits longer than this after `not-after`.
const READ_GRACE: Duration = Duration::from_secs(2);
/// Time for the peer to find a recorded response, or to wait for a copy that is still running.
const WRITE_GRACE: Duration = Duration::from_secs(15);
/// The same as the peer's `retry-after` for most rejections.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
