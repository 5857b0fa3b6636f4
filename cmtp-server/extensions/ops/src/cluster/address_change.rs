//! The change of a member's address: its request, and the leader's checks.

use std::io;
use std::time::Duration;

use cmtp_server_store::cluster::{ClusterStatus, Epoch, MemberId, MembershipError, Peer, Role};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::cluster::control::{Control, LeaderCommand};
use crate::cluster::identity::MemberAddress;
use crate::cluster::member::MemberState;

/// A member's request to be reached at another address.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct AddressChange {
    id: MemberId,
    address: String,
    /// The instance of the process that asks.
    instance: u64,
}

impl MemberState {
    /// [CLU-43] Has the cluster commit this member's configured address. Never returns.
    pub(super) async fn keep_address(&self) {
        if self.config.is_none() {
            return std::future::pending().await;
        }
        let mut reported = None;
        loop {
            let problem = self.request_address().await.err().map(|error| error.to_string());
            if let Some(error) = problem.as_ref().filter(|_| problem != reported) {
                let address = &self.own.address;
                tracing::warn!(address, "cannot change this member's address yet: {error}");
            }
            reported = problem;
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Asks the leader for the change, if the roster has another address.
    async fn request_address(&self) -> io::Result<()> {
        let is_outdated = |status: &ClusterStatus| {
            status.members.iter().any(|it| it.id == self.own.id && it.address != self.own.address)
        };
        let own = self.consensus.status();
        // The roster of a member that no leader reaches may be old.
        let is_leaderless = matches!(*self.consensus.role().borrow(), Role::Leaderless(_));
        let others = if is_leaderless { self.status_from_others().await } else { None };
        let status = others.unwrap_or(own);
        if !is_outdated(&status) {
            return Ok(());
        }
        let change = AddressChange {
            id: self.own.id,
            address: self.own.address.clone(),
            instance: self.consensus.instance(),
        };
        let leader = status.members.into_iter().find(|it| Some(it.id) == status.leader);
        let leader = leader.ok_or_else(|| io::Error::other(NO_LEADER))?;
        if leader.id == self.own.id {
            let Some(leadership) = self.leading() else { return Ok(()) };
            return self.change_address(&leadership.epoch, change).await;
        }
        let leader = Peer { id: leader.id, address: leader.address, key: leader.key };
        let request = Control::Leader(LeaderCommand::ChangeAddress(change));
        self.ask::<Option<bool>>(&leader, &request, CHANGE_TIMEOUT).await.map(drop)
    }

    /// Returns the status of the first other member that names a leader.
    async fn status_from_others(&self) -> Option<ClusterStatus> {
        let members = self.consensus.members();
        let others = members.iter().filter(|peer| peer.id != self.own.id);
        let mut responses: FuturesUnordered<_> = others
            .map(|peer| self.ask::<ClusterStatus>(peer, &Control::Status, RESPONSE_TIMEOUT))
            .collect();
        while let Some(response) = responses.next().await {
            if let Some(status) = response.ok().filter(|status| status.leader.is_some()) {
                return Some(status);
            }
        }
        None
    }

    /// [CLU-44] Commits `change` as the leader, unless a copy of the member runs at the old address.
    pub(super) async fn change_address(
        &self,
        epoch: &Epoch,
        AddressChange { id, address, instance }: AddressChange,
    ) -> io::Result<()> {
        let address = MemberAddress::new(&address, None).map_err(io::Error::other)?.public;
        let old = self.consensus.members().into_iter().find(|peer| peer.id == id);
        let old = old.ok_or_else(|| io::Error::other(MembershipError::Unknown(id)))?;
        if old.address == address {
            return Ok(());
        }
        let is_requester =
            async |peer: &Peer| self.consensus.instance_at(peer).await == Some(instance);
        let is_own = id == self.own.id;
        let is_running = match is_own {
            true => instance != self.consensus.instance(),
            false => epoch.responds(id),
        };
        let is_occupied =
            is_running || self.port.key_at(&old.address).await.is_ok_and(|key| key == old.key);
        // Both addresses may lead to one process, as when a name replaces an IP address.
        if is_occupied && !is_requester(&old).await {
            return Err(io::Error::other(format!(
                "member {id} still responds at {}; if this data directory is a copy of that \
                 member's, stop this process",
                old.address
            )));
        }
        epoch.check_address_free(&address).map_err(io::Error::other)?;
        // A machine's public address may not lead back to it from inside.
        if !is_own && !is_requester(&Peer { address: address.clone(), ..old.clone() }).await {
            return Err(io::Error::other(format!(
                "the leader cannot reach member {id} at {address}; check --member-address and the firewall"
            )));
        }
        epoch.change_address(&old, address.clone()).await.map_err(io::Error::other)?;
        tracing::info!(member = id, from = old.address, to = address, "changed a member's address");
        Ok(())
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        peer: &Peer,
        request: &Control,
        patience: Duration,
    ) -> io::Result<T> {
        timeout(patience, request.send(&self.port, peer)).await?
    }
}

const NO_LEADER: &str = "no leader is known; change one address at a time, while the other voters \
                         are a majority";
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Longer than an attempt to connect.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Enough for the leader's three requests and its commit.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
