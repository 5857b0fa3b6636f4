//! A node in another process, and the door's own store of proofs.

use std::sync::{Arc, OnceLock};

use axum::http::StatusCode;
use bytes::Bytes;
use cmtp_client_core::connection::channel::{after_attempt, signer_of};
use cmtp_client_core::message::ending::into_outline;
use cmtp_client_core::{
    CallError, Channel, ChannelError, Identity, KnownPeers, LogBroken, PeerRef, PreparedRequest,
    Request, Streaming,
};
use cmtp_codec::http::ApiName;
use cmtp_codec::{Fqmn, PublicKey};
use uuid::Uuid;

use crate::backend::received::{Chunks, Complete, Received, ReceivedProof, announced_length};
use crate::backend::recording::Recording;
use crate::backend::relay::{CONNECT_TIMEOUT, NodeResponse, Relay};
use crate::backend::removed::RemovedUsers;
use crate::backend::routes::{Route, RouteCache, RoutesError};
use crate::problem::Problem;
use crate::proofs::{Owner, ProofStore};
use crate::recent::Recent;
use crate::warnings::Warnings;

/// A node at the other end of a [`Channel`].
#[derive(Debug)]
pub(crate) struct RemoteNode {
    channel: Channel,
    routes: RouteCache,
    removed: RemovedUsers,
    peers: KnownPeers,
    /// `None` unless the door is for an API.
    proofs: Option<Arc<ProofStore>>,
    /// The first inconsistency seen in the node's log.
    broken: OnceLock<Arc<LogBroken>>,
}

impl RemoteNode {
    pub(crate) fn new(
        channel: Channel,
        peers: KnownPeers,
        proofs: Option<Arc<ProofStore>>,
    ) -> Self {
        Self {
            channel,
            routes: RouteCache::default(),
            removed: RemovedUsers::default(),
            peers,
            proofs,
            broken: OnceLock::new(),
        }
    }

    /// Returns the route of an API. With `as_door`, the node must admit this door as a shared one.
    pub(crate) async fn api_route(
        &self,
        name: &ApiName,
        as_door: bool,
    ) -> Result<Arc<Route>, RoutesError> {
        self.routes.api(&self.channel, name, as_door).await
    }

    /// Returns the route of a target, from a newer list if the cached one is not sufficient.
    pub(crate) async fn route(
        &self,
        target: &Fqmn,
        is_sufficient: impl Fn(Option<&Route>) -> bool,
    ) -> Option<Arc<Route>> {
        self.routes.of_target(&self.channel, target, is_sufficient).await
    }

    pub(crate) async fn forget(&self, outdated: &Arc<Route>) {
        self.routes.forget(outdated).await;
    }

    pub(crate) async fn forget_unless_new(&self, route: &Arc<Route>) {
        self.routes.forget_unless_new(route).await;
    }

    /// Rejects a shared door's user whom the operator has removed.
    pub(crate) async fn check_user(&self, id: &str) -> Result<(), Problem> {
        self.removed.check(&self.channel, id).await
    }

    pub(crate) async fn may_have_removals(&self) -> bool {
        self.removed.may_have_any(&self.channel).await
    }

    pub(crate) async fn maintain_removed_users(&self) {
        self.removed.maintain(&self.channel).await;
    }

    /// Returns the key of one of the node's peers. `notify` learns of a newly pinned one.
    pub(crate) async fn peer(
        &self,
        peer: &PeerRef,
        notify: impl FnOnce(&str),
    ) -> Result<PublicKey, Problem> {
        Ok(self.peers.resolve(&self.channel, peer, notify).await?)
    }

    /// Connects if necessary, and returns the node's limit for a request body in bytes.
    pub(crate) async fn body_max(&self) -> Result<u64, Problem> {
        self.check_log()?;
        let connection = self.channel.connect_within(CONNECT_TIMEOUT).await;
        Ok(connection.map_err(|error| Problem::from_error(&error, false))?.settings().body_max)
    }

    /// Signs a request.
    pub(crate) async fn prepare(&self, request: Request) -> Result<PreparedRequest, Problem> {
        self.channel.prepare(request).await.map_err(|error| Problem::from_error(&error, false))
    }

    /// Sends a request and waits for the head of its response. Call [`Self::check_log_after`]
    /// before the response leaves.
    pub(crate) async fn call(
        &self,
        relay: &Relay,
        warnings: &Warnings,
    ) -> Result<NodeResponse, Problem> {
        let received = relay.send(&self.channel).await?;
        if let NodeResponse::Complete { answer, .. } = &received {
            warnings.check_token(answer);
        }
        Ok(received)
    }

    /// Checks that the proof of a request with a body of `bytes` could be stored.
    pub(crate) fn check_space(&self, bytes: usize) -> Result<(), Problem> {
        match &self.proofs {
            Some(proofs) => proofs.check_space(bytes),
            None => Ok(()),
        }
    }

    /// Stores a proof durably, and returns whether that succeeded.
    pub(crate) async fn store_proof(&self, id: Uuid, owner: Owner, proof: Bytes) -> bool {
        let Some(proofs) = &self.proofs else { return false };
        proofs.store(id, owner, proof).await
    }

    /// Like [`Self::call`], for an API. The proof of a stream or of a duplex call is written as it
    /// arrives, for `owner`.
    pub(crate) async fn call_api(
        &self,
        relay: &Relay,
        owner: Owner,
        warnings: &Warnings,
        recent: &Recent,
    ) -> Result<Received, Problem> {
        let mut streaming = match self.call(relay, warnings).await? {
            NodeResponse::Streamed(streaming) => streaming,
            complete => return Ok(complete.into()),
        };
        let length = streaming.deciding().and_then(announced_length);
        let proof = match &self.proofs {
            Some(proofs) => proofs.begin(relay.id(), owner, length).await,
            None => None,
        };
        let mut recording = Recording::new(proof, recent.is_enabled());
        if let Some((_, stored)) = &relay.input {
            let room = self.proofs.as_ref().map_or(0, |proofs| proofs.input_max());
            streaming.limit_recorded_input(room.min(*stored));
        }
        let failed = |error: CallError| {
            Problem::from_error(&after_attempt(ChannelError::from(error), true), relay.is_write)
        };
        if let Err(error) = record_input(&mut streaming, relay, &mut recording).await {
            recording.append(streaming.take_recorded()).await;
            recording.abandon().await;
            return Err(failed(error));
        }
        if !streaming.is_over() {
            return Ok(Received::Streamed(Chunks::Remote(streaming), recording));
        }
        recording.append(streaming.take_recorded()).await;
        let recorded = recording.finish().await;
        // In a fleet, it may have been signed for another node than `relay.request`.
        let origin = streaming.request().origin().clone();
        let ending = streaming.finish().await.map_err(failed)?;
        let outline = into_outline(ending, origin);
        let outline = outline.ok_or_else(|| failed(CallError::Lost))?;
        Ok(Received::Complete(
            Complete::Outline(Box::new(outline), None),
            ReceivedProof::Written(recorded),
        ))
    }

    /// Returns the identity that signs requests.
    pub(crate) fn signer(&self) -> Arc<Identity> {
        signer_of(&self.channel)
    }

    /// Checks that the node is reachable.
    pub(crate) async fn check_connection(&self) -> Result<(), RoutesError> {
        self.channel
            .connect()
            .await
            .map(drop)
            .map_err(|error| RoutesError::Call(Arc::new(error.into())))
    }

    /// Fails if the node's log was found to be inconsistent while `relay` was in flight.
    pub(crate) fn check_log_after(&self, relay: &Relay) -> Result<(), Problem> {
        // A write may have been executed, which a 502 would deny.
        self.check_log().map_err(|problem| problem.with_unknown_outcome(relay.is_write))
    }

    pub(crate) fn broken_log(&self) -> Option<&LogBroken> {
        // The log is checked concurrently with responses. Do not wait for the result.
        if let Some(broken) = self.channel.broken_log() {
            self.mark_log_broken(broken);
        }
        self.broken.get().map(|broken| &**broken)
    }

    fn mark_log_broken(&self, broken: Arc<LogBroken>) {
        // Only the first inconsistency is stored.
        let _known = self.broken.set(broken);
    }

    fn check_log(&self) -> Result<(), Problem> {
        let Some(broken) = self.broken_log() else { return Ok(()) };
        let detail = format!("do not rely on this node: its log is inconsistent: {broken}");
        Err(Problem::new(StatusCode::BAD_GATEWAY, detail))
    }
}

/// Records a duplex call until its response has a head.
async fn record_input(
    streaming: &mut Streaming,
    relay: &Relay,
    recording: &mut Recording,
) -> Result<(), CallError> {
    let mut has_stopped = false;
    while !streaming.is_over() && !streaming.has_streamed_head() {
        recording.append(streaming.take_recorded()).await;
        tokio::select! {
            biased;
            // [HTP-37] A node that has sent CREDIT knows the call, so one STOP is enough.
            () = relay.departed(), if !has_stopped => {
                streaming.stop();
                has_stopped = true;
            }
            waited = streaming.wait_for_recorded() => waited?,
        }
    }
    Ok(())
}
