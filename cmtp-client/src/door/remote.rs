//! A node in another process, and the door's own store of proofs.

use std::sync::{Arc, OnceLock};

use axum::http::StatusCode;
use bytes::Bytes;
use cmtp_codec::http::ApiName;
use cmtp_codec::{Fqmn, PublicKey};
use uuid::Uuid;

use crate::connection::channel::Channel;
use crate::door::problem::Problem;
use crate::door::proofs::{Owner, PartialProof, ProofStore};
use crate::door::relay::{CONNECT_TIMEOUT, NodeResponse, Relay};
use crate::door::routes::{Route, RouteCache, RoutesError};
use crate::door::warnings::Warnings;
use crate::message::request::{PreparedRequest, Request};
use crate::trust::known_logs::LogBroken;
use crate::trust::known_peers::KnownPeers;
use crate::url::peer::PeerRef;

/// A node at the other end of a [`Channel`].
#[derive(Debug)]
pub(super) struct RemoteNode {
    channel: Channel,
    routes: RouteCache,
    peers: KnownPeers,
    /// `None` unless the door is for an API.
    proofs: Option<Arc<ProofStore>>,
    /// The first inconsistency seen in the node's log.
    broken: OnceLock<Arc<LogBroken>>,
}

impl RemoteNode {
    pub(super) fn new(
        channel: Channel,
        peers: KnownPeers,
        proofs: Option<Arc<ProofStore>>,
    ) -> Self {
        Self { channel, routes: RouteCache::default(), peers, proofs, broken: OnceLock::new() }
    }

    /// Returns the route of an API. With `as_door`, the node must admit this door as a shared one.
    pub(super) async fn api_route(
        &self,
        name: &ApiName,
        as_door: bool,
    ) -> Result<Arc<Route>, RoutesError> {
        self.routes.api(&self.channel, name, as_door).await
    }

    /// Returns the route of a target, from a newer list if the cached one is not sufficient.
    pub(super) async fn route(
        &self,
        target: &Fqmn,
        is_sufficient: impl Fn(Option<&Route>) -> bool,
    ) -> Option<Arc<Route>> {
        self.routes.of_target(&self.channel, target, is_sufficient).await
    }

    pub(super) async fn forget(&self, outdated: &Arc<Route>) {
        self.routes.forget(outdated).await;
    }

    /// Returns the key of one of the node's peers. `notify` learns of a newly pinned one.
    pub(super) async fn peer(
        &self,
        peer: &PeerRef,
        notify: impl FnOnce(&str),
    ) -> Result<PublicKey, Problem> {
        Ok(self.peers.resolve(&self.channel, peer, notify).await?)
    }

    /// Connects if necessary, and returns the node's limit for a request body in bytes.
    pub(super) async fn body_max(&self) -> Result<u64, Problem> {
        self.check_log()?;
        let connection = self.channel.connect_within(CONNECT_TIMEOUT).await;
        Ok(connection.map_err(|error| Problem::from_error(&error, false))?.settings().body_max)
    }

    /// Signs a request.
    pub(super) async fn prepare(&self, request: Request) -> Result<PreparedRequest, Problem> {
        self.channel.prepare(request).await.map_err(|error| Problem::from_error(&error, false))
    }

    /// Sends a request and waits for the head of its response. Call [`Self::check_log_after`]
    /// before the response leaves.
    pub(super) async fn call(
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
    pub(super) fn check_space(&self, bytes: usize) -> Result<(), Problem> {
        self.proofs.as_ref().map_or(Ok(()), |proofs| proofs.check_space(bytes))
    }

    /// Stores a proof durably, and returns whether that succeeded.
    pub(super) async fn store_proof(&self, id: Uuid, owner: Owner, proof: Bytes) -> bool {
        let Some(proofs) = &self.proofs else { return false };
        proofs.store(id, owner, proof).await
    }

    /// Starts the proof of a stream. `length` is its minimum size, if known.
    pub(super) async fn begin_proof(
        &self,
        id: Uuid,
        owner: Owner,
        length: Option<u64>,
    ) -> Option<PartialProof> {
        self.proofs.as_ref()?.begin(id, owner, length).await
    }

    /// Checks that the node is reachable.
    pub(super) async fn check_connection(&self) -> Result<(), RoutesError> {
        self.channel
            .connect()
            .await
            .map(drop)
            .map_err(|error| RoutesError::Call(Arc::new(error.into())))
    }

    /// Fails if the node's log was found to be inconsistent while `relay` was in flight.
    pub(super) fn check_log_after(&self, relay: &Relay) -> Result<(), Problem> {
        // A write may have been executed, which a 502 would deny.
        self.check_log().map_err(|problem| problem.with_unknown_outcome(relay.is_write))
    }

    pub(super) fn broken_log(&self) -> Option<&LogBroken> {
        // The log is checked concurrently with responses. Do not wait for the result.
        if let Some(broken) = self.channel.broken_log() {
            self.mark_log_broken(broken);
        }
        self.broken.get().map(|broken| &**broken)
    }

    pub(super) fn mark_log_broken(&self, broken: Arc<LogBroken>) {
        // Only the first inconsistency is stored.
        let _known = self.broken.set(broken);
    }

    fn check_log(&self) -> Result<(), Problem> {
        let Some(broken) = self.broken_log() else { return Ok(()) };
        let detail = format!("do not rely on this node: its log is inconsistent: {broken}");
        Err(Problem::new(StatusCode::BAD_GATEWAY, detail))
    }
}
