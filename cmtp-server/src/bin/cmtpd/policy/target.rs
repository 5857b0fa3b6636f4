//! A target as it is typed for the policy commands.

use anyhow::{Context, anyhow};
use cmtp_client::PeerRef;
use cmtp_codec::Fqmn;
use cmtp_codec::http::ApiUrl;
use cmtp_codec::mesh::{ForwardedTarget, PeerList, PeerSettings};

/// An API's path, an FQMN or a name with a dot, on this node or after `@PEER/`.
#[derive(Clone)]
pub(super) struct TargetOption {
    pub(super) peer: Option<PeerRef>,
    pub(super) target: Fqmn,
}

impl TargetOption {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let (peer, text) = PeerRef::split(text)?;
        let is_name = text.split([':', '/']).next().is_some_and(|first| first.contains('.'));
        let target = match ApiUrl::parse(text)? {
            Some(url) => Ok(url.target(false).clone()),
            // Policies do not see arguments, so this rejects them.
            None if is_name => Fqmn::parse_target(&format!("0xR:{text}")),
            None => Fqmn::parse_target(text),
        };
        Ok(Self { peer, target: target.map_err(|error| anyhow!("{error}; {EXPECTED}"))? })
    }

    /// Returns the target as this node's policies see it.
    pub(super) fn into_fqmn(
        self,
        peers: impl FnOnce() -> anyhow::Result<PeerList>,
    ) -> anyhow::Result<Fqmn> {
        let peer = match self.peer {
            None => return Ok(self.target),
            Some(PeerRef::Key(key)) => key,
            Some(PeerRef::Name(name)) => peer_named(&peers()?, &name)?.did,
        };
        Ok(ForwardedTarget { peer, inner: self.target }.to_fqmn()?)
    }
}

pub(super) fn peer_named<'a>(peers: &'a PeerList, name: &str) -> anyhow::Result<&'a PeerSettings> {
    let peer = peers.peers().iter().find(|peer| peer.name == name);
    peer.with_context(|| format!("there is no peer {name}; see `cmtpd peer list`"))
}

const EXPECTED: &str =
    "expected an API's name and a path, such as orders/v1/orders/7, or a target such as 0xS:echo";
