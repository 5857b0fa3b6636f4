//! A member's side of joining with the join secret.

use std::io;

use bytes::Bytes;
use cmtp_server_node::listeners::monitoring::Pages;
use cmtp_server_store::cluster::message::decode;
use cmtp_server_store::cluster::{Epoch, LEVEL, Role};
use serde_json::{Value, json};

use crate::cluster::identity::MemberAddress;
use crate::cluster::invitation::Welcome;
use crate::cluster::join_secret::{Applicant, MachineState, SecretRequest};
use crate::cluster::leadership::Leadership;
use crate::cluster::member::MemberState;

impl MemberState {
    /// Responds to a stranger with `key`, who proves either the join secret or an invitation.
    pub(super) async fn on_join(
        &self,
        key: String,
        exporter: &[u8],
        message: Bytes,
    ) -> io::Result<Value> {
        let Ok((request, _)) = decode::<SecretRequest>(message.clone()) else {
            return self.welcome(key, exporter, decode(message)?.0).await;
        };
        let list = self.config.as_ref().and_then(|config| config.list.as_ref());
        let list = list.ok_or_else(|| io::Error::other(NO_SECRET))?;
        let state = async {
            Ok(match (&request.join, self.leading()) {
                (Some(applicant), Some(leadership)) => {
                    MachineState::Added(self.admit(&leadership, applicant).await?)
                }
                _ => MachineState::Member {
                    node: self.keys().public().to_string(),
                    leader: self.leader_address(),
                },
            })
        };
        Ok(json!(list.respond(&self.own.address, exporter, &request, state).await?))
    }

    /// [CLU-22] Fails unless a release that supports format `level` can join.
    pub(super) async fn check_joiner_level(&self, epoch: &Epoch, level: u32) -> io::Result<()> {
        // A cluster starts at the level of its first member's release.
        if self.consensus.members().len() == 1 {
            epoch.upgrade().await.map_err(io::Error::other)?;
        }
        if level < LEVEL {
            return Err(io::Error::other(
                "this release is too old for the cluster; install the one that the members run",
            ));
        }
        Ok(())
    }

    fn leader_address(&self) -> Option<String> {
        match &*self.consensus.role().borrow() {
            Role::Leader => Some(self.own.address.clone()),
            Role::Follower(leader) => Some(leader.address.clone()),
            Role::Leaderless(_) => None,
        }
    }

    /// [CLU-42] Adds `applicant` as a learner, in place of the member that had its address.
    async fn admit(&self, leadership: &Leadership, applicant: &Applicant) -> io::Result<Welcome> {
        let epoch = &leadership.epoch;
        let Applicant { address, key, level } = applicant;
        let address = MemberAddress::new(address, None).map_err(io::Error::other)?.public;
        self.check_joiner_level(epoch, *level).await?;
        // A machine with a wrong address must not displace a member that is only restarting.
        let found = self.port.key_at(&address).await.map_err(|error| {
            io::Error::other(format!(
                "the leader cannot reach {address}: {error}; check --member-address and the firewall"
            ))
        })?;
        let previous = self.consensus.members().into_iter().find(|peer| peer.address == address);
        if found != *key || previous.as_ref().is_some_and(|peer| epoch.responds(peer.id)) {
            return Err(io::Error::other(format!(
                "another process still responds at {address}; stop it, or correct --member-address"
            )));
        }
        let keys = || self.keys().secret_text().to_owned();
        if let Some(previous) = previous {
            if previous.key == *key {
                // The applicant did not receive the first response.
                return Ok(Welcome { id: previous.id, origin: epoch.origin(), keys: keys() });
            }
            leadership.remove(previous.id).await?;
            tracing::warn!(
                member = previous.id,
                address,
                "removed a member, because an empty machine has its address"
            );
        }
        let added = epoch.add(address.clone(), key.clone()).await;
        let (id, origin) = added.map_err(io::Error::other)?;
        tracing::info!(member = id, address, "added a member");
        Ok(Welcome { id, origin, keys: keys() })
    }
}

const NO_SECRET: &str = "this member has no join secret; restart it with --members and the secret";
