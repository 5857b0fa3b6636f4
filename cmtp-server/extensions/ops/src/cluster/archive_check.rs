//! [ARC-16] The check that keeps an older copy of a whole cluster from serving.
//!
//! Only the archive can show that, but a failover must not depend on the storage. So a member that knows its
//! journal to be current passes that on to the others. The knowledge is never stored, because a copy of the disk
//! would have it too.

use std::io;
use std::time::Duration;

use cmtp_codec::Digest;
use cmtp_server_node::Node;
use cmtp_server_node::archive::compare_epoch_with_archive;
use cmtp_server_store::cluster::{Epoch, Peer};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::cluster::control::Control;
use crate::cluster::error::ClusterError;
use crate::cluster::leadership::CHECK_INTERVAL;
use crate::cluster::member::MemberState;

/// A process's knowledge of whether its journal is an older copy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Currency {
    Unknown,
    Current,
    /// The archive has shown it, so only the archive can show the opposite.
    Outdated,
}

/// The last entry of a journal that is known to be current.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LastEntry {
    index: u64,
    digest: String,
}

impl MemberState {
    /// Waits until a new leader may serve with `node`.
    pub(super) async fn check_archive(
        &self,
        epoch: &Epoch,
        node: &Node,
    ) -> Result<(), ClusterError> {
        // A member without an archive has checked nothing, so it confirms no other.
        if self.standby.local.archive.is_none() {
            return Ok(());
        }
        let confirmed = async {
            sleep(FAILOVER_WAIT).await;
            if !self.is_current() {
                self.report_lead_error(&ClusterError::ArchiveUnchecked);
            }
            self.currency.subscribe().wait_for(|it| *it == Currency::Current).await.is_ok()
        };
        tokio::select! {
            compared = compare_epoch_with_archive(node) => {
                compared.inspect_err(|_| self.note_outdated(epoch))?;
                self.currency.send_replace(Currency::Current);
                return Ok(());
            }
            true = confirmed => return Ok(()),
            () = epoch.ended() => {}
            () = self.stopping.cancelled() => {}
            // Another member may reach the storage.
            () = sleep(STORAGE_WAIT) => {}
        }
        Err(ClusterError::ArchiveUnchecked)
    }

    /// Waits until the archive shows that the leader's `node` must stop.
    pub(super) async fn find_superseded(&self, epoch: &Epoch, node: &Node) {
        let _logged = node.superseded().await;
        self.note_outdated(epoch);
    }

    fn note_outdated(&self, epoch: &Epoch) {
        // A leader that was replaced finds the later entries of its successor.
        if epoch.has_lease() {
            self.currency.send_replace(Currency::Outdated);
        }
    }

    /// Returns a warning if this member would need the storage to lead.
    pub(super) fn archive_warning(&self) -> Option<String> {
        (self.standby.local.archive.is_some() && !self.is_current()).then(|| UNCONFIRMED.to_owned())
    }

    /// Queries the other members until one shows that this member's journal is current. Never returns.
    pub(super) async fn keep_checking_journal(&self) {
        let is_unknown = || *self.currency.borrow() == Currency::Unknown;
        while self.standby.local.archive.is_some() && is_unknown() {
            let mut peers = self.consensus.members();
            peers.retain(|peer| peer.id != self.own.id);
            let responses: FuturesUnordered<_> =
                peers.iter().map(|peer| timeout(ROUND, self.has_last_entry_of(peer))).collect();
            // A member may be down.
            if responses.any(|it| std::future::ready(matches!(it, Ok(Ok(true))))).await
                && is_unknown()
            {
                self.currency.send_replace(Currency::Current);
                self.lead_error.lock().take();
                tracing::info!("another member has confirmed that this data directory is current");
            }
            sleep(CHECK_INTERVAL).await;
        }
        std::future::pending().await
    }

    /// Returns whether `peer` knows that its journal is current, and this member has all of that.
    async fn has_last_entry_of(&self, peer: &Peer) -> io::Result<bool> {
        let theirs: Option<LastEntry> = Control::LastEntry.send(&self.port, peer).await?;
        let Some(theirs) = theirs else { return Ok(false) };
        self.standby.replica.journal().follow().beyond(theirs.index).await;
        Ok(self.entry(theirs.index).await? == Some(theirs))
    }

    /// Returns the journal's last entry, if this member knows that the journal is current.
    pub(super) async fn last_current_entry(&self) -> io::Result<Option<LastEntry>> {
        if !self.is_current() {
            return Ok(None);
        }
        self.entry(self.standby.replica.journal().entries().saturating_sub(1)).await
    }

    async fn entry(&self, index: u64) -> io::Result<Option<LastEntry>> {
        let replica = &self.standby.replica;
        let read = replica.blocking(move |it| it.journal().follow().entries(index, 1)).await?;
        Ok(read.first().map(|entry| LastEntry { index, digest: Digest::of(entry).to_string() }))
    }

    fn is_current(&self) -> bool {
        *self.currency.borrow() == Currency::Current
    }
}

const UNCONFIRMED: &str = "no member has confirmed that this data directory is current, so this member can lead only while it can read the archive";
/// The most that a storage can add to a failover.
const FAILOVER_WAIT: Duration = Duration::from_secs(2);
/// The time for one member's response, and for catching up with it.
const ROUND: Duration = Duration::from_secs(3);
/// The time after which a leader that cannot read the archive hands over.
const STORAGE_WAIT: Duration = Duration::from_secs(30);
