//! The consensus check: members cosign their leader's checkpoints, as witnesses do.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::log::{NoteSigner, SignedCheckpoint};
use cmtp_server_core::config::LOG;
use cmtp_server_store::clock;
use cmtp_server_store::cluster::{Consensus, Differs, MemberId, Peer, REPLACE};
use cmtp_server_store::log::{LogError, MemberCosigners};
use data_encoding::HEXLOWER;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout, timeout_at};

use crate::cluster::control::Control;
use crate::cluster::member::MemberState;
use crate::quic::member::MemberPort;

/// The leader's client for the cosignatures of all members, including its own.
pub(super) struct Followers {
    consensus: Arc<Consensus>,
    port: MemberPort,
    own: Arc<NoteSigner>,
    runtime: Handle,
    /// The size of the last tree that each member has cosigned.
    signed: BTreeMap<MemberId, u64>,
}

impl Followers {
    pub(super) fn new(member: &MemberState) -> Self {
        let (consensus, own) = (Arc::clone(&member.consensus), Arc::clone(&member.cosigner));
        let (port, runtime) = (member.port.clone(), member.raft_runtime.clone());
        Self { consensus, port, own, runtime, signed: BTreeMap::new() }
    }

    fn missing(&self, size: u64) -> Vec<Peer> {
        let mut members = self.consensus.members();
        members.retain(|peer| self.signed.get(&peer.id) != Some(&size));
        members
    }

    async fn gather(&mut self, tree: &SignedCheckpoint) -> String {
        let (size, request) = (tree.untrusted().size, Control::Cosign(tree.note().to_owned()));
        let (missing, port, own, own_id) =
            (self.missing(size), &self.port, &self.own, self.consensus.id());
        let ask = async |peer: &Peer| match peer.id == own_id {
            true => Some((peer.id, cosign(own, tree))),
            false => Some((peer.id, request.send::<Option<String>>(port, peer).await.ok()??)),
        };
        let mut responses: FuturesUnordered<_> = missing.iter().map(&ask).collect();
        let voters: Vec<MemberId> =
            self.consensus.status().voters().map(|voter| voter.id).collect();
        let (mut lines, mut deadline) = (String::new(), Instant::now() + MAJORITY_WAIT);
        loop {
            if 2 * voters.iter().filter(|id| self.signed.get(id) == Some(&size)).count()
                > voters.len()
            {
                deadline = deadline.min(Instant::now() + MINORITY_WAIT);
            }
            let Ok(Some(response)) = timeout_at(deadline, responses.next()).await else { break };
            let Some((id, line)) = response else { continue };
            self.signed.insert(id, size);
            lines += &line;
        }
        lines
    }
}

impl MemberCosigners for Followers {
    fn any_missing(&self, size: u64) -> bool {
        !self.missing(size).is_empty()
    }

    fn request(&mut self, tree: &SignedCheckpoint) -> String {
        self.runtime.clone().block_on(self.gather(tree))
    }
}

impl MemberState {
    /// [CLU-27] Stores the leader's checkpoint and cosigns it, if this member computes the same root.
    /// Returns `None` if it cannot tell yet.
    pub(super) async fn cosign(&self, note: String) -> io::Result<Option<String>> {
        let (replica, tree) =
            (&self.standby.replica, SignedCheckpoint::parse(&note).map_err(io::Error::other)?);
        let (mut journal, last) =
            (replica.journal().follow(), tree.untrusted().size.saturating_sub(1));
        let Ok(Some(_entries)) = timeout(MAJORITY_WAIT, journal.beyond(last)).await else {
            return Ok(None);
        };
        let log = replica.blocking(|replica| replica.log().map_err(io::Error::other)).await?;
        match log.adopt(note).await {
            Ok(is_adopted) => Ok(is_adopted.then(|| cosign(&self.cosigner, &tree))),
            Err(LogError::Other { size }) => {
                self.investigate(&tree).await?;
                Err(io::Error::other(Differs { entries: size }))
            }
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// [CLU-14] Finds out why this member's log has another root than the leader's `tree`.
    async fn investigate(&self, tree: &SignedCheckpoint) -> io::Result<()> {
        if self.consensus.disputed().is_some() {
            return Ok(());
        }
        let (size, root) = (tree.untrusted().size, HEXLOWER.encode(&tree.untrusted().root.0));
        if self.consensus.root(size).await? == root {
            let log = self.standby.local.data.join(LOG);
            let reason =
                format!("the files in {} do not match the journal; {REPLACE}", log.display());
            self.failure.send_replace(Some(reason));
        } else {
            self.consensus.dispute(size);
        }
        Ok(())
    }
}

fn cosign(signer: &NoteSigner, tree: &SignedCheckpoint) -> String {
    signer.cosign(tree, clock::now_seconds())
}

/// Time for a majority to cosign. After that, the checkpoint is published without them.
const MAJORITY_WAIT: Duration = Duration::from_secs(5);
/// Further time for the others.
const MINORITY_WAIT: Duration = Duration::from_millis(100);
