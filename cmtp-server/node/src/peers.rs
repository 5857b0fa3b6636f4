//! Changes to a running node's peers: `cmtp-spec/spec/34-mesh.md`.

use std::time::Duration;

use cmtp_codec::Digest;
use cmtp_codec::mesh::PeerList;
use cmtp_server_core::access::peers;
use cmtp_server_core::pipeline::Pipeline;
use cmtp_server_store::ledger::RebuildError;
use cmtp_spec::{EntryType, limits};
use tokio::time::MissedTickBehavior;

use crate::peer_files::{PeersError, read_peers};
use crate::recovery::NodeNotes;
use crate::warnings::WarningSubject;
use crate::{Node, NodeError};

impl Node {
    /// Maintains the links to peers, and applies changes to the directory `peers`. Never returns.
    ///
    /// Without this task, the node forwards nothing.
    pub async fn keep_peers(&self) {
        tokio::join!(self.keep_links(), self.poll_peers());
    }

    /// Maintains the links to peers. Never returns.
    pub(super) async fn keep_links(&self) {
        let Pipeline { iam, ledger, links, .. } = &*self.pipeline;
        links.keep(iam, ledger).await;
    }

    async fn poll_peers(&self) {
        let mut every = tokio::time::interval(Duration::from_millis(limits::POLICY_INTERVAL_MS));
        every.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut last, mut applied) = (None, None);
        loop {
            every.tick().await;
            let data = self.data.clone();
            // If the task panicked, nothing was read.
            let Ok(read) = tokio::task::spawn_blocking(move || read_peers(&data)).await else {
                continue;
            };
            let read = Some(read.map_err(|error| error.to_string()));
            // Wait until two polls agree, so that a partly copied directory is not applied.
            if std::mem::replace(&mut last, read.clone()) != read || read == applied {
                continue;
            }
            let Some(list) = read.clone() else { continue };
            let (result, is_final) = match list {
                Ok(list) => {
                    let result = self.apply_peers(list).await;
                    let is_final = matches!(result, Ok(()) | Err(NodeError::Peers(_)));
                    (result.map_err(|error| error.to_string()), is_final)
                }
                Err(error) => (Err(error), true),
            };
            applied = read.filter(|_| is_final);
            let warning =
                |error| format!("the old peers stay in force, and a restart would fail: {error}");
            self.set_warning(WarningSubject::Peers, result.err().map(warning));
        }
    }

    /// Validates `list`, journals it if it has changed, and activates it. Calls must not overlap.
    pub(crate) async fn apply_peers(&self, list: PeerList) -> Result<(), NodeError> {
        let Pipeline { iam, ledger, .. } = &*self.pipeline;
        let prepared = peers::check(&list, &self.did()).map_err(PeersError::from)?;
        let noted = NodeNotes::read(ledger.writes.index()).map_err(RebuildError::from)?.peers;
        let note = list.to_note();
        // [MSH-3] A node MUST journal a list of peers before it takes effect.
        if noted.map_or(!list.peers().is_empty(), |noted| noted != Digest::of(&note)) {
            ledger.note(EntryType::PEERS, &note).await?;
            tracing::info!(count = list.peers().len(), "peers activated");
        }
        for peer in list.peers() {
            if let Some(keys) = peer.key_list().map_err(PeersError::from)? {
                iam.peers.import(ledger, keys).await?;
            }
        }
        iam.peers.replace(prepared);
        Ok(())
    }
}
