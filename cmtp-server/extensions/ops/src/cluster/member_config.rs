//! The settings that make a machine a member. They are its own, and are never journalled.

use std::collections::BTreeSet;

use cmtp_server_store::cluster::MEMBERS_MAX;

use crate::cluster::error::ClusterError;
use crate::cluster::identity::MemberAddress;
use crate::cluster::join_secret::JoinSecret;

/// A machine's address as a member, and optionally the means to join its cluster.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    pub(super) address: MemberAddress,
    pub(super) list: Option<MemberList>,
}

/// The addresses of a cluster's machines, and the secret that they share.
#[derive(Clone, Debug)]
pub(super) struct MemberList {
    /// `HOST:PORT` of each member port. Only the first machine may found the cluster.
    pub(super) addresses: Vec<String>,
    pub(super) secret: JoinSecret,
}

impl MemberConfig {
    /// Configures a member that listens at `address`, and has its cluster commit that address.
    pub const fn new(address: MemberAddress) -> Self {
        Self { address, list: None }
    }

    /// Lets the machine join `members`, and admit other machines that have `secret`.
    ///
    /// # Errors
    /// [`ClusterError::MemberList`] or [`ClusterError::NotListed`] if the list is not valid.
    pub fn with_members(
        self,
        members: Vec<MemberAddress>,
        secret: JoinSecret,
    ) -> Result<Self, ClusterError> {
        let addresses: Vec<_> = members.into_iter().map(|it| it.public).collect();
        let distinct: BTreeSet<_> = addresses.iter().collect();
        // [CLU-41] A machine that is listed alone would found a new cluster after losing its disk.
        if distinct.len() != addresses.len() || !(2..=MEMBERS_MAX).contains(&addresses.len()) {
            return Err(ClusterError::MemberList);
        }
        if !distinct.contains(&self.address.public) {
            return Err(ClusterError::NotListed(self.address.public));
        }
        Ok(Self { list: Some(MemberList { addresses, secret }), ..self })
    }
}
