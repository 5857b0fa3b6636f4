//! Preparation of a data directory as the first or as a further member.

use std::fs::DirBuilder;
use std::io;
use std::net::UdpSocket;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use cmtp_codec::PublicKey;
use cmtp_server_core::config::JOURNAL;
use cmtp_server_node::NodeError;
use cmtp_server_node::archive::ArchiveState;
use cmtp_server_node::backup::is_copy;
use cmtp_server_store::api_keys::ApiKeyFile;
use cmtp_server_store::cluster::message::{decode_response, encode};
use cmtp_server_store::cluster::{LEVEL, Origin};
use cmtp_server_store::node_keys::NodeKeys;

use crate::cluster::error::{ClusterError, at};
use crate::cluster::identity::{MemberAddress, MemberFile, MemberKey, is_member};
use crate::cluster::invitation::{Invitation, JoinRequest, Welcome};
use crate::quic::member::MemberPort;

/// A data directory that has become a member's.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Enrolled {
    /// The DID of the node, which all members share.
    pub node: PublicKey,
    /// The member's id.
    pub id: u64,
    /// The address at which the other members reach it.
    pub address: String,
}

/// Makes the node in `data` the first member of a new cluster, from its next start on. Creates the
/// node's keys if there are none.
///
/// # Errors
/// [`ClusterError`] names the cause.
pub fn init(data: &Path, address: MemberAddress) -> Result<Enrolled, ClusterError> {
    if is_member(data) {
        return Err(ClusterError::AlreadyMember(data.to_owned()));
    }
    // [ARC-17] A member that joins would not know that it is part of a rehearsal.
    if ArchiveState::of(data).is_test() {
        return Err(ClusterError::Test(data.to_owned()));
    }
    // [LOG-30] Only a single node repeats the lost removals, and its first start may have been interrupted.
    if is_copy(data) || data.join(cmtp_journal::removals::NAME).exists() {
        return Err(ClusterError::Restored(data.to_owned()));
    }
    check_free(&address)?;
    let keys = NodeKeys::load_or_create(data)?;
    if keys.is_member() {
        // Its cluster would go on under the same DID.
        return Err(ClusterError::AlreadyMember(data.to_owned()));
    }
    // [DOR-25] The cluster starts with these keys.
    ApiKeyFile::all_in_node(data).map_err(NodeError::from)?;
    let key = MemberKey::random().map_err(at(data))?;
    enroll(data, MemberFile { id: 1, address, key, origin: Origin::First }, &keys)
}

/// Makes the empty data directory `data` a member of the cluster that issued `invitation`. The member
/// copies the journal once it is started.
///
/// # Errors
/// [`ClusterError`] names the cause.
pub async fn join(
    data: &Path,
    invitation: &str,
    address: MemberAddress,
) -> Result<Enrolled, ClusterError> {
    let invitation = Invitation::parse(invitation)?;
    if NodeKeys::is_in(data) || is_member(data) || data.join(JOURNAL).exists() {
        return Err(ClusterError::NotEmpty(data.to_owned()));
    }
    // Find local problems before the invitation is used up.
    check_free(&address)?;
    let created = DirBuilder::new().recursive(true).mode(0o700).create(data);
    created.and_then(|()| tempfile::tempfile_in(data)).map_err(at(data))?;
    let key = MemberKey::random().map_err(at(data))?;
    let (Welcome { id, origin, .. }, keys) =
        request_welcome(&invitation, &key, &address).await.map_err(ClusterError::Request)?;
    enroll(data, MemberFile { id, address, key, origin }, &keys)
}

async fn request_welcome(
    invitation: &Invitation,
    key: &MemberKey,
    address: &MemberAddress,
) -> io::Result<(Welcome, NodeKeys)> {
    let port = MemberPort::client(&key.tls()?)?;
    let request = |exporter: &[u8]| {
        encode(
            &JoinRequest {
                address: address.public.clone(),
                proof: invitation.prove(exporter),
                level: LEVEL,
            },
            &[],
        )
    };
    let response = port.join(&invitation.leader(), request).await;
    port.close().await;
    let welcome: Welcome = decode_response(response?)?;
    let keys = NodeKeys::from_secret_text(welcome.keys.as_bytes())?;
    Ok((welcome, keys))
}

pub(super) fn check_free(address: &MemberAddress) -> Result<(), ClusterError> {
    let listen = address.listen;
    UdpSocket::bind(listen).map(drop).map_err(|source| ClusterError::Bind { listen, source })
}

pub(super) fn enroll(
    data: &Path,
    file: MemberFile,
    keys: &NodeKeys,
) -> Result<Enrolled, ClusterError> {
    file.create(data)?;
    keys.save(data, true)?;
    Ok(Enrolled { node: keys.public(), id: file.id, address: file.address.public })
}
