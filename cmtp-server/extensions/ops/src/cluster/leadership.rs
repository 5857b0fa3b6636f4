//! A member's time as the leader: opening a node for each epoch, and handing over.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::Digest;
use cmtp_server_node::Node;
use cmtp_server_node::epoch::{keep_leading, note_members, retire_from_epoch};
use cmtp_server_node::listeners::quic::Entrance;
use cmtp_server_store::cluster::{BetterLeader, Epoch, MemberId, MemberRole, Peer, Role};
use cmtp_spec::limits;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::cluster::cosign::Followers;
use crate::cluster::error::ClusterError;
use crate::cluster::invitation::Invitations;
use crate::cluster::member::MemberState;

/// The state that exists only on the leader, and only for one epoch.
pub(super) struct Leadership {
    pub(super) epoch: Epoch,
    pub(super) node: Arc<Node>,
    pub(super) entrance: Entrance,
    pub(super) invitations: Mutex<Invitations>,
    /// The member that an operator wants to lead next.
    pub(super) successor: watch::Sender<Option<Peer>>,
}

impl Leadership {
    /// [CLU-20] Removes a member, and cancels all invitations, because it may have issued some.
    pub(super) async fn remove(&self, id: MemberId) -> io::Result<()> {
        let removed = self.epoch.remove(id).await;
        *self.invitations.lock() = Invitations::default();
        removed.map_err(io::Error::other)
    }
}

impl MemberState {
    /// Serves each epoch of this member, until the member is asked to stop.
    pub(super) async fn keep_leading(&self) {
        while let Some(epoch) = self.stopping.run_until_cancelled(self.consensus.lead()).await {
            if let Some(better) = epoch.required_successor() {
                self.hand_over(&epoch, &announce(better)).await;
                continue;
            }
            let (successor, pause) = match self.open_epoch(&epoch).await {
                Ok(leadership) => (self.serve(&leadership).await, Duration::ZERO),
                Err(_interrupted) if epoch.has_ended() => continue,
                Err(error) => {
                    tracing::error!(%error, "this member was elected, but cannot serve");
                    self.report_lead_error(&error);
                    (epoch.successor(0), RETRY_DELAY)
                }
            };
            epoch.end();
            if let Some(successor) = successor {
                self.hand_over(&epoch, &successor).await;
            }
            self.stopping.run_until_cancelled(sleep(pause)).await;
        }
    }

    /// Rejects clients with `error` while this member leads without serving.
    pub(super) fn report_lead_error(&self, error: &ClusterError) {
        *self.lead_error.lock() = Some(format!("this member leads, but cannot serve: {error}"));
        self.leadership.send_replace(None);
    }

    async fn open_epoch(&self, epoch: &Epoch) -> Result<Arc<Leadership>, ClusterError> {
        let node = Arc::new(self.standby.lead(epoch, Followers::new(self)).await?);
        self.check_archive(epoch, &node).await.inspect_err(|_| retire_from_epoch(&node))?;
        let entrance = Entrance::new(&node).inspect_err(|_| retire_from_epoch(&node))?;
        let (epoch, invitations, successor) =
            (epoch.clone(), Mutex::default(), watch::Sender::new(None));
        self.lead_error.lock().take();
        Ok(Arc::new(Leadership { epoch, node, entrance, invitations, successor }))
    }

    /// Serves until the epoch ends, or should end. Returns the member that is to lead next, if any.
    async fn serve(&self, leadership: &Arc<Leadership>) -> Option<Peer> {
        let Leadership { epoch, node, successor, .. } = &**leadership;
        self.leadership.send_replace(Some(Arc::clone(leadership)));
        let mut requested = successor.subscribe();
        let successor = tokio::select! {
            () = epoch.ended() => None,
            () = keep_leading(node) => None,
            () = self.find_superseded(epoch, node) => None,
            _ended = epoch.keep_roster() => None,
            () = self.keep_roster_noted(epoch, node) => None,
            better = find_better_leader(epoch) => Some(announce(better)),
            better = self.find_better_connected(epoch, node) => Some(announce(better)),
            better = self.find_better_certified(epoch, node) => Some(announce(better)),
            Ok(successor) = requested.wait_for(Option::is_some) => successor.clone(),
            () = self.stopping.cancelled() => epoch.successor(self.standby.room()).or_else(|| epoch.successor(0)),
        };
        // Nobody is served while the node drains, so a leader with a successor does not wait long.
        let patience = if successor.is_some() {
            HAND_OVER_DRAIN
        } else {
            Duration::from_secs(limits::DRAIN_TIMEOUT)
        };
        let finish = async {
            let left = node.pipeline().traffic.drain(patience).await;
            if left > 0 {
                tracing::warn!(left, "some requests did not finish in time and were cancelled");
            }
            node.summarize().await;
        };
        tokio::select! {
            biased;
            () = epoch.ended() => {}
            () = finish => {}
        }
        epoch.end();
        self.leadership.send_replace(None);
        retire_from_epoch(node);
        node.pipeline().traffic.cut();
        successor
    }

    async fn hand_over(&self, epoch: &Epoch, successor: &Peer) {
        tracing::info!(member = successor.id, "handing the leadership over");
        if let Err(error) = epoch.hand_over(successor).await {
            return tracing::warn!(%error, member = successor.id, "cannot hand the leadership over");
        }
        // The successor may need this member's vote.
        let mut role = self.consensus.role();
        let _elapsed =
            timeout(ELECTION_WAIT, role.wait_for(|it| matches!(it, Role::Follower(_)))).await;
    }

    /// [CLU-29] Journals each new roster and format level. Never returns.
    async fn keep_roster_noted(&self, epoch: &Epoch, node: &Node) {
        loop {
            // [CLU-22] A lower level masks no passwords, so this must not wait for an operator.
            let _or_next_time = epoch.upgrade().await;
            let roster = self.roster_note();
            if self.standby.noted_members() != Some(Digest::of(&roster))
                && let Err(error) = note_members(node, &roster).await
            {
                tracing::debug!(%error, "cannot journal the members");
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns the content of a `members` entry for the current roster.
    pub(super) fn roster_note(&self) -> Vec<u8> {
        let status = self.consensus.status();
        let members = status.members.iter().map(|it| {
            json!({ "address": it.address, "id": it.id, "key": it.key, "voter": it.role != MemberRole::Learner })
        });
        json!({ "level": status.level, "members": members.collect::<Vec<_>>() }).to_string().into()
    }
}

async fn find_better_leader(epoch: &Epoch) -> BetterLeader {
    loop {
        sleep(CHECK_INTERVAL).await;
        if let Some(better) = epoch.better_leader() {
            return better;
        }
    }
}

/// Logs why this member hands over, and returns its successor.
fn announce(BetterLeader { peer, reason }: BetterLeader) -> Peer {
    tracing::warn!("this member stops leading, because it {reason}");
    peer
}

pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const HAND_OVER_DRAIN: Duration = Duration::from_secs(2);
const ELECTION_WAIT: Duration = Duration::from_secs(3);
/// Delay before a member that could not serve tries again.
const RETRY_DELAY: Duration = Duration::from_secs(2);
