//! The node and the store of proofs, as the mappings use them.

pub(super) mod credential_watch;
mod frames;
pub(super) mod https_stream;
pub(super) mod input;
pub(super) mod link_token;
pub(super) mod local;
pub(super) mod received;
pub(super) mod recording;
pub(super) mod relay;
pub(super) mod remote;
mod removed;
pub(super) mod routes;

use std::sync::Arc;

use cmtp_client_core::in_process::{LocalHead, Sender};
use cmtp_client_core::{Identity, LogBroken, PreparedRequest, Request};
use cmtp_codec::http::{ApiName, DoorUser};
use uuid::Uuid;

use crate::backend::link_token::LinkToken;
use crate::backend::local::LocalNode;
use crate::backend::received::{Received, ReceivedProof};
use crate::backend::recording::Recorded;
use crate::backend::relay::Relay;
use crate::backend::remote::RemoteNode;
use crate::backend::routes::{Route, RoutesError};
use crate::problem::Problem;
use crate::proofs::Owner;
use crate::recent::Recent;
use crate::user::User;
use crate::warnings::Warnings;

/// The node behind an API. Its methods are all the steps that depend on where the gateway runs.
///
/// It is an enum, because a trait object would allocate a future for each step of each call. The large futures for a
/// remote node are boxed, so that they do not enlarge those of the node's own listener.
#[derive(Debug)]
pub(super) enum Backend {
    /// Its responses are verified, and the door stores them.
    Remote(Box<RemoteNode>),
    /// The gateway runs in the node, whose journal has the proofs.
    Local(Arc<dyn LocalNode>),
}

impl Backend {
    /// Checks that the node offers the API `name` to this caller.
    pub(super) async fn check_api(&self, name: &ApiName) -> Result<(), RoutesError> {
        match self {
            Self::Remote(node) => node.api_route(name, false).await.map(drop),
            Self::Local(_) => Ok(()),
        }
    }

    /// Checks that the node is reachable, and accepts this gateway as a shared door of the API `name`.
    pub(super) async fn check_door(&self, name: &ApiName) -> Result<(), RoutesError> {
        match self {
            Self::Remote(node) => {
                node.check_connection().await?;
                node.api_route(name, true).await?;
                node.maintain_removed_users().await;
                Ok(())
            }
            Self::Local(_) => Ok(()),
        }
    }

    /// Rejects a shared door's user whom the operator has removed. A local node checks that itself.
    pub(super) async fn check_user(&self, id: &str) -> Result<(), Problem> {
        match self {
            Self::Remote(node) => node.check_user(id).await,
            Self::Local(_) => Ok(()),
        }
    }

    /// Returns `false` only if a remote node reports that its operator has removed nobody.
    pub(super) async fn may_have_removals(&self) -> bool {
        match self {
            Self::Remote(node) => node.may_have_removals().await,
            Self::Local(_) => true,
        }
    }

    /// Returns whether the door must check targets against its scope. The node's own listener has the whole API
    /// in its scope.
    pub(super) const fn needs_scope_check(&self) -> bool {
        matches!(self, Self::Remote(_))
    }

    /// Returns the route of an API. With `as_door`, the node must admit this door as a shared one.
    pub(super) async fn api_route(
        &self,
        name: &ApiName,
        as_door: bool,
    ) -> Result<Arc<Route>, Problem> {
        match self {
            Self::Remote(node) => Ok(Box::pin(node.api_route(name, as_door)).await?),
            Self::Local(node) => node.route(name),
        }
    }

    /// Removes an outdated route from the cache, if there is one.
    pub(super) async fn forget_route(&self, route: &Arc<Route>) {
        match self {
            Self::Remote(node) => node.forget(route).await,
            Self::Local(_) => {}
        }
    }

    /// Like [`Self::forget_route`], unless `route` is new. Returns `false` if routes are not cached.
    pub(super) async fn expire_route(&self, route: &Arc<Route>) -> bool {
        match self {
            Self::Remote(node) => {
                node.forget_unless_new(route).await;
                true
            }
            Self::Local(_) => false,
        }
    }

    /// Returns the node's limit for a request body in bytes, once the node is reachable.
    pub(super) async fn body_max(&self) -> Result<u64, Problem> {
        match self {
            Self::Remote(node) => Box::pin(node.body_max()).await,
            Self::Local(node) => node.body_max(),
        }
    }

    /// Rejects a request before its body is read, if the policies and the route are at hand.
    pub(super) fn screen(&self, head: LocalHead<'_>) -> Result<(), Problem> {
        match self {
            Self::Remote(_) => Ok(()),
            Self::Local(node) => node.screen(head),
        }
    }

    /// Checks that the door could store the proof of a request whose body has `bytes`.
    pub(super) fn check_space(&self, bytes: usize) -> Result<(), Problem> {
        match self {
            Self::Remote(node) => node.check_space(bytes),
            Self::Local(_) => Ok(()),
        }
    }

    /// Returns a new token for an anonymous call, if its proof will be in the journal.
    pub(super) fn link_token(&self, user: Option<&User>) -> Result<Option<LinkToken>, Problem> {
        let is_anonymous = user.is_some_and(|user| user.identity.id == DoorUser::ANONYMOUS);
        match self {
            Self::Local(_) if is_anonymous => LinkToken::generate()
                .map(Some)
                .map_err(|error| Problem::unavailable(error.to_string())),
            Self::Local(_) | Self::Remote(_) => Ok(None),
        }
    }

    /// Builds the origin of a request whose body has `bytes`, and returns it with its actor's identity.
    /// For a local node, a read is signed only with `must_sign`.
    pub(super) async fn prepare(
        &self,
        request: Request,
        bytes: usize,
        must_sign: bool,
    ) -> Result<(PreparedRequest, Arc<Identity>), Problem> {
        match self {
            Self::Remote(node) => Ok((Box::pin(node.prepare(request)).await?, node.signer())),
            Self::Local(node) => {
                let request = if must_sign { request } else { request.unsigned() };
                local::prepare(&**node, request, bytes).await
            }
        }
    }

    /// Sends a request and waits for the head of its response.
    pub(super) async fn call(
        &self,
        relay: &Relay,
        sender: Option<Sender>,
        owner: Owner,
        warnings: &Warnings,
        recent: &Recent,
    ) -> Result<Received, Problem> {
        match self {
            Self::Remote(node) => Box::pin(node.call_api(relay, owner, warnings, recent)).await,
            Self::Local(node) => {
                let sender =
                    sender.ok_or_else(|| Problem::bad_gateway("the request has no user"))?;
                local::call(node, relay, sender).await.map(Received::from)
            }
        }
    }

    /// Stores a proof durably, unless that is done.
    pub(super) async fn store(&self, id: Uuid, owner: Owner, proof: ReceivedProof) -> Recorded {
        match (proof, self) {
            (ReceivedProof::Written(recorded), _) => recorded,
            (ReceivedProof::Whole(proof), Self::Remote(node)) => {
                let has_proof = Box::pin(node.store_proof(id, owner, proof.clone())).await;
                Recorded { has_proof, recent: Some(proof) }
            }
            // The journal has it.
            (ReceivedProof::Whole(_), Self::Local(_)) => Recorded { has_proof: true, recent: None },
        }
    }

    /// Fails if a remote node's log was found to be inconsistent while `relay` was in flight.
    pub(super) fn check_log_after(&self, relay: &Relay) -> Result<(), Problem> {
        match self {
            Self::Remote(node) => node.check_log_after(relay),
            Self::Local(_) => Ok(()),
        }
    }

    /// Returns the first inconsistency found in a remote node's log.
    pub(super) fn broken_log(&self) -> Option<&LogBroken> {
        match self {
            Self::Remote(node) => node.broken_log(),
            Self::Local(_) => None,
        }
    }
}
