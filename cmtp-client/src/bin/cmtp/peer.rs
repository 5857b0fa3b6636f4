//! Targets at a peer of the called node: `@bank/0xS:rates`. See `cmtp-spec/spec/34-mesh.md`.

use anyhow::{Context, anyhow};
use cmtp_client::{Caller, Channel, KnownPeers, PeerLookupError, PeerRef, PeerRefError};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Fqmn, PublicKey};
use cmtp_spec::{Opcode, binding};

use crate::exit::{Exit, Failure, Outcome};
use crate::rejection::{Rejection, failed};
use crate::terminal::say;

/// Splits a path into its peer, if it has one, and the target at that peer.
///
/// The peer is either `@peer/` or the key in a valid `0xP` target. The node rejects an invalid one.
pub(crate) fn split(path: &str) -> Result<(Option<PeerRef>, String), PeerRefError> {
    if let Some((key, inner)) = split_forwarded(path) {
        return Ok((Some(PeerRef::Key(key)), inner));
    }
    PeerRef::split(path).map(|(peer, target)| (peer, target.to_owned()))
}

fn split_forwarded(path: &str) -> Option<(PublicKey, String)> {
    let (target, args) = path.split_at(path.find(":[").unwrap_or(path.len()));
    // A query may contain characters that are reserved in a target.
    let (target, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    if !ForwardedTarget::is_opcode(Opcode::of_target(target)) {
        return None;
    }
    let ForwardedTarget { peer, inner } = ForwardedTarget::parse(target).ok()?;
    Some((peer, format!("{inner}{query}{args}")))
}

/// Returns the peers that are pinned in the caller's home directory.
pub(crate) fn known(caller: &Caller) -> KnownPeers {
    caller.storage().map(KnownPeers::in_home).unwrap_or_default()
}

/// Returns the key of `peer`. A name that is new is looked up, shown and pinned.
pub(crate) async fn resolve(
    caller: &Caller,
    channel: &Channel,
    peer: Option<&PeerRef>,
) -> Outcome<Option<PublicKey>> {
    let Some(peer) = peer else { return Ok(None) };
    match known(caller).resolve(channel, peer, |message| say!("cmtp: {message}")).await {
        Ok(key) => Ok(Some(key)),
        Err(PeerLookupError::Channel(error)) => {
            Err(failed(error).about(format!("can't look up the peer {peer}")))
        }
        Err(PeerLookupError::Rejected(response)) => {
            if let Some(rejection) = Rejection::of(&response) {
                let target = Fqmn::parse(binding::SESSION_TARGETS).context("the registry")?;
                rejection.without_grant().show(caller, &target, channel.node().await);
            }
            let error =
                anyhow!("the request was not sent, because the node did not list its peers");
            Err(Failure::new(Exit::Rejected, error))
        }
        Err(error @ PeerLookupError::NotListed { .. }) => Err(Failure::new(Exit::Rejected, error)),
        Err(error) => Err(Failure::no_node(error)),
    }
}

/// Returns the target to send for `target` at `peer`, or `target` itself without a peer.
pub(crate) fn target_at(peer: Option<PublicKey>, target: &Fqmn) -> anyhow::Result<Fqmn> {
    let Some(peer) = peer else { return Ok(target.clone()) };
    let forwarded = ForwardedTarget { peer, inner: target.clone() }.to_fqmn();
    forwarded.with_context(|| format!("can't call {} at a peer", target.target()))
}
