//! The health and metrics of a node's peers.

use cmtp_server_core::upstream::peer::{LinkStatus, PeerStatus};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The cardinality is low, because the operator configures the peers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    peer: String,
}

/// Returns a warning if this node can't forward to `peer`.
pub(super) fn warning(peer: &PeerStatus) -> Option<String> {
    let (name, cause) = (&peer.name, peer.trouble.as_ref()?);
    Some(match peer.link {
        LinkStatus::Forked => format!("the log of peer {name} has forked: {cause}"),
        _ => format!("peer {name} is down: {cause}"),
    })
}

/// Registers the metrics, if there are any peers.
pub(super) fn register(registry: &mut Registry, peers: &[PeerStatus]) {
    if peers.is_empty() {
        return;
    }
    let mut add = |name: &str, help: &str, value: fn(&PeerStatus) -> Option<u64>| {
        let family = Family::<Labels, Gauge>::default();
        for (peer, value) in peers.iter().filter_map(|peer| Some((peer, value(peer)?))) {
            let labels = Labels { peer: peer.name.clone() };
            family.get_or_create(&labels).set(i64::try_from(value).unwrap_or(i64::MAX));
        }
        registry.register(name, help, family);
    };
    add("peer_up", "Whether the link to a peer that this node calls is usable", |peer| {
        is_called(peer).then_some((peer.link == LinkStatus::Up).into())
    });
    add("peer_forked", "Whether a peer's log contradicts its earlier checkpoint", |peer| {
        is_called(peer).then_some((peer.link == LinkStatus::Forked).into())
    });
    add("peer_key_list", "Number of a peer's newest known key list, or 0", |peer| {
        Some(peer.key_list.unwrap_or_default())
    });
    add("peer_open_forwards", "Number of writes to a peer that have no outcome yet", |peer| {
        is_called(peer).then_some(peer.open_forwards)
    });
}

fn is_called(peer: &PeerStatus) -> bool {
    peer.link != LinkStatus::None
}
