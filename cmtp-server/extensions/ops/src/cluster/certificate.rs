//! Hand-over from a leader whose HTTPS certificate clients reject.

use std::collections::BTreeSet;

use cmtp_server_node::Node;
use cmtp_server_store::cluster::{BetterLeader, Epoch, Peer};
use futures::future::join_all;
use tokio::time::sleep;

use crate::cluster::control::Control;
use crate::cluster::leadership::CHECK_INTERVAL;
use crate::cluster::member::MemberState;
use crate::cluster::upstreams::RETRY_DELAY;

/// A function that returns why clients of the given host names reject this member's certificate, as
/// the rest of a sentence about it.
pub(super) type CertificateCheck = Box<dyn Fn(&[String]) -> Option<String> + Send + Sync>;

impl MemberState {
    /// [CLU-37] Waits until clients reject this member's certificate, and would accept another voter's.
    pub(super) async fn find_better_certified(&self, epoch: &Epoch, node: &Node) -> BetterLeader {
        loop {
            sleep(CHECK_INTERVAL).await;
            let live = node.pipeline().live();
            let hosts: Vec<_> = live.config.public_hosts().map(str::to_owned).collect();
            let check = self.certificate_check.get().filter(|_| !hosts.is_empty());
            let Some(defect) = check.and_then(|check| check(&hosts)) else { continue };
            if let Some(peer) = self.better_certified(epoch, hosts).await {
                let reason = format!("has a certificate that {defect}");
                return BetterLeader { peer, reason };
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn better_certified(&self, epoch: &Epoch, hosts: Vec<String>) -> Option<Peer> {
        let request = Control::ServesHosts(hosts);
        let ask = async |peer| {
            request.send::<bool>(&self.port, &peer).await.ok().filter(|serves| *serves)?;
            let routes =
                Control::UnreachableRoutes.send::<BTreeSet<String>>(&self.port, &peer).await;
            Some((peer, routes.ok()?))
        };
        let others = join_all(epoch.lasting_successors().into_iter().map(ask)).await;
        others.iter().flatten().next()?;
        // A member that reaches fewer services would hand the leadership back.
        let own = self.unreachable_routes().await.ok()?;
        others
            .into_iter()
            .flatten()
            .find_map(|(peer, theirs)| theirs.is_subset(&own).then_some(peer))
    }

    /// Returns whether this member has an HTTPS listener that clients of all `hosts` would accept.
    pub(super) fn serves_hosts(&self, hosts: &[String]) -> bool {
        self.certificate_check.get().is_some_and(|check| check(hosts).is_none())
    }
}
