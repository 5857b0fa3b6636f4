//! The node and the store of proofs, as the mappings use them.

mod frames;
pub(super) mod https_stream;
pub(super) mod input;
pub(super) mod lapse;
pub(super) mod link_token;
pub(super) mod local;
pub(super) mod received;
pub(super) mod recording;
pub(super) mod relay;
pub(super) mod remote;
mod removed;
pub(super) mod routes;

use std::sync::Arc;

use axum::http::StatusCode;
use cmtp_client_core::in_process::{LocalHead, Sender};
use cmtp_client_core::{Identity, PreparedRequest, Request};
use cmtp_codec::http::{ApiName, DoorUser};
use uuid::Uuid;

use crate::backend::link_token::LinkToken;
use crate::backend::local::LocalNode;
use crate::backend::received::{Proof, Received};
use crate::backend::recording::Recorded;
use crate::backend::relay::Relay;
use crate::backend::remote::RemoteNode;
use crate::backend::routes::Route;
use crate::problem::Problem;
use crate::proofs::Owner;
use crate::recent::Recent;
use crate::user::User;
use crate::warnings::Warnings;

/// The node behind a gateway.
#[derive(Debug)]
pub(super) enum Backend {
    /// Its responses are verified, and the door stores them.
    Remote(Box<RemoteNode>),
    /// The gateway runs in the node, whose journal has the proofs.
    Local(Arc<dyn LocalNode>),
    /// The node's listener maps each call itself, so the gateway passes them to `mapping::https` instead.
    Https,
}

impl Backend {
    pub(super) fn remote(&self) -> Option<&RemoteNode> {
        match self {
            Self::Remote(node) => Some(node),
            Self::Local(_) | Self::Https => None,
        }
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
            Self::Https => Err(not_over_https()),
        }
    }

    /// Returns the node's limit for a request body in bytes, once the node is reachable.
    pub(super) async fn body_max(&self) -> Result<u64, Problem> {
        match self {
            Self::Remote(node) => Box::pin(node.body_max()).await,
            Self::Local(node) => node.body_max(),
            Self::Https => Err(not_over_https()),
        }
    }

    /// Rejects a request before its body is read, if the policies and the route are at hand.
    pub(super) fn screen(&self, head: LocalHead<'_>) -> Result<(), Problem> {
        match self {
            Self::Remote(_) | Self::Https => Ok(()),
            Self::Local(node) => node.screen(head),
        }
    }

    /// Returns a new token for an anonymous call, if its proof will be in the journal.
    pub(super) fn link_token(&self, user: Option<&User>) -> Result<Option<LinkToken>, Problem> {
        let is_anonymous = user.is_some_and(|user| user.identity.id == DoorUser::ANONYMOUS);
        let token = (is_anonymous && self.remote().is_none()).then(LinkToken::generate);
        token.transpose().map_err(|error| Problem::unavailable(error.to_string()))
    }

    /// Builds the origin of a request whose body has `bytes`, and returns it with its actor's identity.
    pub(super) async fn prepare(
        &self,
        request: Request,
        bytes: usize,
    ) -> Result<(PreparedRequest, Arc<Identity>), Problem> {
        match self {
            Self::Remote(node) => Ok((Box::pin(node.prepare(request)).await?, node.signer())),
            Self::Local(node) => local::prepare(&**node, request, bytes).await,
            Self::Https => Err(not_over_https()),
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
            Self::Https => Err(not_over_https()),
        }
    }

    /// Stores a proof durably, unless that is done.
    pub(super) async fn store(&self, id: Uuid, owner: Owner, proof: Proof) -> Recorded {
        match (proof, self.remote()) {
            (Proof::Written(recorded), _) => recorded,
            (Proof::Whole(proof), Some(node)) => {
                let has_proof = Box::pin(node.store_proof(id, owner, proof.clone())).await;
                Recorded { has_proof, recent: Some(proof) }
            }
            // The journal has it.
            (Proof::Whole(_), None) => Recorded { has_proof: true, recent: None },
        }
    }
}

fn not_over_https() -> Problem {
    Problem::new(StatusCode::NOT_IMPLEMENTED, "this needs a door to a cmtp:// URL")
}
