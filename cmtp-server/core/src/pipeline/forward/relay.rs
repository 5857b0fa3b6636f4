//! Passes a peer's streamed response on, under this node's interim seals.

use std::future;

use cmtp_server_store::clock;
use cmtp_server_store::writes::Claimed;
use cmtp_spec::{Step, limits};

use crate::pipeline::fault::Fault;
use crate::pipeline::forward::check::{self, WriteEffect};
use crate::pipeline::forward::delivery::{Caller, Delivery, Forwarder};
use crate::pipeline::forward::peer_response::{PeerResponse, SealedLayers};
use crate::pipeline::stream::{
    GONE, OVER_QUOTA, STOPPED, STOPPING, TOO_LONG, WRITE_TOO_LONG, cut_reason,
};

impl Forwarder<'_, '_, '_> {
    /// [MSH-20] Relays a stream whose first layers are `sealed`, and seals the message.
    pub(super) async fn relay(
        &mut self,
        delivery: &Delivery<'_>,
        mut peer: PeerResponse<'_>,
        mut sealed: SealedLayers,
        claimed: Option<Claimed>,
    ) -> Result<(), Fault> {
        let (caller, stop) = (delivery.caller.as_ref(), self.response.outlet.stop_signal());
        // A write has happened, so without a waiting slot it keeps the one that it has.
        let no_slot =
            self.response.outlet.start_waiting(self.share).err().filter(|_| claimed.is_none());
        let segments_in = |it: &SealedLayers| {
            it.layers.iter().filter(|it| it.step == Step::SEGMENT).count() as u64
        };
        let mut segments = segments_in(&sealed);
        let why = loop {
            check::append_peer_layers(self.response, std::mem::take(&mut sealed.layers)).await?;
            match self.response.finish_segment().await {
                // The journal has the sealed part, so it must also record the end.
                Err(Fault::Gone | Fault::Timeout) => break GONE.to_owned(),
                sent => sent?,
            }
            self.share.response.clear();
            if let Some(refusal) = no_slot.as_ref() {
                break refusal.detail.clone();
            }
            if self.response.over_quota().is_some() {
                break OVER_QUOTA.to_owned();
            }
            let next = tokio::select! {
                // A peer that always has more to send must not delay the end.
                biased;
                () = self.response.outlet.stopped() => break GONE.to_owned(),
                () = stop.received() => break STOPPED.to_owned(),
                () = clock::sleep_until(delivery.write_deadline()), if claimed.is_some() => {
                    break WRITE_TOO_LONG.to_owned();
                }
                why = lapsed(caller) => break why.to_owned(),
                () = self.pipeline.traffic.draining() => break STOPPING.to_owned(),
                next = peer.next(&mut self.share.response) => next,
            };
            let next = match next {
                Ok(next) => next,
                Err(failure) => break failure.refusal().detail,
            };
            if caller.is_some_and(|caller| !self.is_still_listed(caller)) {
                break NOT_LISTED.to_owned();
            }
            if !next.seal.is_interim() {
                let is_known = next.is_final() && !next.is_unknown();
                let effect = if is_known { WriteEffect::Final } else { WriteEffect::Unknown };
                return check::close_answered(self.response, next, claimed.map(|it| (it, effect)))
                    .await;
            }
            segments += segments_in(&next);
            // The last of the `segments-max` segments is reserved for the end of the stream.
            if segments >= limits::SEGMENTS_MAX {
                break TOO_LONG.to_owned();
            }
            sealed = next;
        };
        drop(peer);
        check::close_cut(self.response, &sealed.seal, &why, claimed).await
    }

    /// [MSH-6] Whether the caller is still in a group that may call the peer.
    fn is_still_listed(&self, Caller { admitted, peer, .. }: &Caller<'_>) -> bool {
        let iam = &self.pipeline.iam;
        let current = admitted.policy_caller.updated(&iam.sessions, &iam.policies.get());
        let vouched = peer.vouched(&admitted.policy_caller.subject);
        // The peer decided on the groups that the forward layer attests.
        peer.is_open_to(&admitted.caller, &current.subject)
            && vouched.groups.is_subset(&current.subject.groups)
    }
}

/// Waits until the caller may no longer read the stream, and returns the reason.
async fn lapsed(caller: Option<&Caller<'_>>) -> &'static str {
    let Some(Caller { rights, peer, .. }) = caller else { return future::pending().await };
    tokio::select! {
        why = rights.lapsed() => cut_reason(why),
        () = peer.replaced.cancelled() => "the peer was removed, or its settings have changed",
    }
}

const NOT_LISTED: &str = "you are no longer in the groups that this stream was forwarded for";
