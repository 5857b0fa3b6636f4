//! [MSH-5] The copying of peers' checkpoints and conflicts between members, so that a new leader has them.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use cmtp_codec::PublicKey;
use cmtp_codec::mesh::PeerList;
use cmtp_server_core::upstream::peer::logs::{PeerLogState, PeerLogs};
use cmtp_server_node::replica::Replica;
use cmtp_server_store::cluster::Peer;
use cmtp_spec::EntryType;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::cluster::control::Control;
use crate::cluster::member::MemberState;

/// A member's knowledge of each peer's log, by DID.
type States = BTreeMap<String, PeerLogState>;

impl MemberState {
    /// Copies what the other members know, while the cluster calls any peer. Never returns.
    pub(super) async fn keep_peer_logs(&self) {
        loop {
            let peers = self.standby.replica.blocking(called_peers).await.unwrap_or_default();
            let mut members = self.consensus.members();
            members.retain(|member| member.id != self.own.id && !peers.is_empty());
            let copying = members.iter().map(|member| async move {
                // A member may be down or older, and the next round continues.
                if let Ok(Err(error)) = timeout(ROUND, self.copy_peer_logs(member)).await {
                    tracing::debug!(%error, member = member.id, "cannot copy the peers' checkpoints");
                }
            });
            join_all(copying).await;
            sleep(INTERVAL).await;
        }
    }

    async fn copy_peer_logs(&self, member: &Peer) -> io::Result<()> {
        let theirs: States = Control::PeerLogs.send(&self.port, member).await?;
        let logs = PeerLogs::new(&self.standby.local.data);
        let merging = self.standby.replica.blocking(move |replica| {
            for peer in called_peers(replica)? {
                if let Some(state) = theirs.get(&peer.to_string()) {
                    logs.merge(&peer, state)?;
                }
            }
            Ok(())
        });
        merging.await
    }

    pub(super) async fn peer_logs(&self) -> io::Result<States> {
        let logs = PeerLogs::new(&self.standby.local.data);
        let reading = self.standby.replica.blocking(move |replica| {
            let mut states = States::new();
            for peer in called_peers(replica)? {
                states.insert(peer.to_string(), logs.state(&peer)?);
            }
            Ok(states)
        });
        reading.await
    }
}

fn called_peers(replica: &Replica) -> io::Result<Vec<PublicKey>> {
    let Some(note) = replica.note(EntryType::PEERS)? else { return Ok(Vec::new()) };
    let list = PeerList::from_note(&note).map_err(io::Error::other)?;
    Ok(list.peers().iter().filter(|it| it.address.is_some()).map(|it| it.did).collect())
}

const INTERVAL: Duration = Duration::from_secs(1);
/// The time for one member in a round, so that a silent one delays the others little.
const ROUND: Duration = Duration::from_secs(3);
