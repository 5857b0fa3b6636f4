//! `DATA/cluster/member`: a member's id, address and key.

use std::fs::{self, DirBuilder};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use cmtp_base::entropy;
use cmtp_base::files::{Existing, sync_directory, write_whole};
use cmtp_codec::SigningKey;
use cmtp_server_core::config::CLUSTER;
use cmtp_server_store::cluster::{MemberId, Origin, Peer};
use cmtp_spec::binding;
use serde::{Deserialize, Serialize};

use crate::cluster::error::{ClusterError, at};
use crate::cluster::setup::check_free;
use crate::quic::member::MemberTls;

/// The content of the file.
#[derive(Serialize, Deserialize)]
pub(super) struct MemberFile {
    pub(super) id: MemberId,
    pub(super) address: MemberAddress,
    pub(super) key: MemberKey,
    pub(super) origin: Origin,
}

/// The seed of a member key. It authenticates the member to the others, and cosigns checkpoints.
#[derive(Serialize, Deserialize)]
pub(super) struct MemberKey([u8; 32]);

/// The address of a member port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberAddress {
    /// `HOST:PORT`, as the other members reach it.
    pub(super) public: String,
    pub(super) listen: SocketAddr,
}

/// Returns whether the data directory `data` belongs to a cluster member.
pub fn is_member(data: &Path) -> bool {
    data.join(CLUSTER).exists()
}

/// Returns whether the member in `data` has ever run. After `cluster init`, a running node stays a
/// single one until it restarts.
pub(crate) fn has_started(data: &Path) -> bool {
    started_flag(data).exists()
}

impl MemberAddress {
    /// Parses `HOST[:PORT]`. Without `listen`, the member listens on that address, or on all IPv4
    /// addresses if the host is a name.
    ///
    /// # Errors
    /// [`ClusterError::Address`] if others could not connect to it.
    pub fn new(text: &str, listen: Option<SocketAddr>) -> Result<Self, ClusterError> {
        // The scheme is not special, so the host is not rewritten and no port is implied.
        let url = url::Url::parse(&format!("cmtp://{}", cmtp_base::text::value(text)));
        let url = url.ok().filter(|url| url.path().is_empty() && url.username().is_empty());
        let url = url.ok_or(ClusterError::Address)?;
        let host = url.host_str().filter(|host| (1..=HOST_MAX).contains(&host.len()));
        let port = url.port().unwrap_or(binding::MEMBER_PORT);
        let public = format!("{}:{port}", host.ok_or(ClusterError::Address)?.to_ascii_lowercase());
        let literal = public.parse::<SocketAddr>().ok();
        if port == 0 || literal.is_some_and(|address| address.ip().is_unspecified()) {
            return Err(ClusterError::Address);
        }
        Ok(Self {
            public,
            listen: listen.or(literal).unwrap_or((Ipv4Addr::UNSPECIFIED, port).into()),
        })
    }
}

impl MemberKey {
    pub(super) fn random() -> io::Result<Self> {
        let mut seed = [0; 32];
        entropy::fill(&mut seed).map_err(io::Error::other)?;
        Ok(Self(seed))
    }

    pub(super) fn signing(&self) -> io::Result<SigningKey> {
        SigningKey::from_seed(&self.0).map_err(io::Error::other)
    }

    pub(super) fn tls(&self) -> io::Result<MemberTls> {
        MemberTls::new(&self.0)
    }
}

impl MemberFile {
    pub(super) fn load(data: &Path) -> Result<Self, ClusterError> {
        if !is_member(data) {
            return Err(ClusterError::NotMember(data.to_owned()));
        }
        let read = fs::read(path(data)).and_then(|text| Ok(serde_json::from_slice(&text)?));
        read.map_err(at(&path(data)))
    }

    /// Creates the directory `cluster` with the file in it, atomically.
    pub(super) fn create(&self, data: &Path) -> Result<(), ClusterError> {
        let staging = data.join(STAGING);
        let create = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&staging)?;
            write_whole(&staging.join(FILE), &serde_json::to_vec(self)?, Existing::Replace)?;
            fs::rename(&staging, data.join(CLUSTER))?;
            sync_directory(data)
        };
        create().map_err(at(&path(data)))
    }

    /// Replaces the stored address with `address`, if that differs and can be bound.
    pub(super) fn save_address(
        &mut self,
        data: &Path,
        address: &MemberAddress,
    ) -> Result<(), ClusterError> {
        if self.address == *address {
            return Ok(());
        }
        check_free(address)?;
        self.address = address.clone();
        let save = || write_whole(&path(data), &serde_json::to_vec(self)?, Existing::Replace);
        save().map_err(at(&path(data)))
    }

    pub(super) fn peer(&self) -> io::Result<Peer> {
        let key = self.key.signing()?.public().to_string();
        Ok(Peer { id: self.id, address: self.address.public.clone(), key })
    }
}

pub(super) fn path(data: &Path) -> PathBuf {
    data.join(CLUSTER).join(FILE)
}

/// Returns the directory of a member's Raft files.
pub(super) fn raft_directory(data: &Path) -> PathBuf {
    data.join(CLUSTER).join("raft")
}

/// Returns the file that exists once a member has created its Raft files.
pub(super) fn started_flag(data: &Path) -> PathBuf {
    data.join(CLUSTER).join("started")
}

const FILE: &str = "member";
/// A backup leaves out names with this prefix.
const STAGING: &str = ".cmtp-cluster";
/// Maximum length of a DNS name.
const HOST_MAX: usize = 253;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn an_address_must_be_one_that_others_can_reach() {
        for (text, public, listen) in [
            ("10.0.0.1", "10.0.0.1:4434", "10.0.0.1:4434"),
            (" Node-A.example:80 ", "node-a.example:80", "0.0.0.0:80"),
            ("[::1]:5", "[::1]:5", "[::1]:5"),
        ] {
            let address = MemberAddress::new(text, None).unwrap();
            assert_eq!((&*address.public, address.listen), (public, listen.parse().unwrap()));
        }
        for invalid in
            ["", ":1", "a:0", "0.0.0.0:1", "[::]", "::1", "a/b", "u@a", "cmtp://a", "a:x"]
        {
            assert!(MemberAddress::new(invalid, None).is_err(), "{invalid}");
        }
    }
}
