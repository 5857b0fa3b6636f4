//! Errors in setting up, running and managing a cluster.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cmtp_server_node::NodeError;
use cmtp_server_node::listeners::quic::ListenError;
use cmtp_server_store::cluster::MEMBERS_MAX;
use cmtp_server_store::node_keys::{NodeKeysError, RotateError};

use crate::cluster::join_secret::SECRET_MIN;

/// An error in setting up, running or managing a cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// A file cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The data directory does not belong to a member.
    #[error("{} is not a cluster member; run `cmtpd cluster init` or `cmtpd cluster join` first, or pass another --data", .0.display())]
    NotMember(PathBuf),
    /// The data directory already belongs to a member.
    #[error("{} is already a cluster member", .0.display())]
    AlreadyMember(PathBuf),
    /// The data directory of a new member already has a node.
    #[error("{} already has a node; a new member needs an empty data directory", .0.display())]
    NotEmpty(PathBuf),
    /// The data directory is a backup, or was restored or recovered and has not started its new log yet.
    #[error("{} is a backup, or was restored or recovered. Pass a backup to `cmtpd restore`, and repeat an interrupted `cmtpd cluster recover`. Then start the node once as a single node, without the flags and variables of a member", .0.display())]
    Restored(PathBuf),
    /// The data directory is the rehearsal of a restore.
    #[error("{} comes from `cmtpd restore --test`, so it can't start a cluster, whose other members would write to the real node's archive", .0.display())]
    Test(PathBuf),
    /// The member has not finished copying the journal.
    #[error("this member was still catching up with its cluster; use another member")]
    CatchingUp,
    /// The address of a member is not valid.
    #[error(
        "expected the host name or IP address at which the other members reach this one, such as 10.0.0.1:4434"
    )]
    Address,
    /// The list of members is too short or too long, or repeats an address.
    #[error("--members needs 2 to {MEMBERS_MAX} different addresses")]
    MemberList,
    /// The list of members lacks the machine's own address.
    #[error("--members lacks this machine's address {0}; spell it as in --member-address")]
    NotListed(String),
    /// The join secret has only this many characters.
    #[error(
        "the join secret has {0} characters, but needs at least {SECRET_MIN}; create one with `openssl rand -hex 32`"
    )]
    ShortSecret(usize),
    /// The machine has an address as a member, but no means to become one.
    #[error("{} is not a cluster member; to join a cluster, also pass --members and a join secret", .0.display())]
    NoMemberList(PathBuf),
    /// A single node is configured as a member other than the first.
    #[error("{} has a single node, which cannot join a cluster; to build the cluster from it, list this machine first in --members, or else use an empty data directory", .0.display())]
    NotFirst(PathBuf),
    /// The data directory has a part of a node's or a member's files.
    #[error("{} has data, but lacks the node's keys or the directory `cluster`; to join the cluster again, use an empty data directory", .0.display())]
    Incomplete(PathBuf),
    /// A process on the data directory is waiting to become a member.
    #[error("the cmtpd on {} is still waiting to join its cluster; its log and /healthz give the reason", .0.display())]
    Joining(PathBuf),
    /// The text is not an invitation.
    #[error("invalid invitation; pass the whole line that `cmtpd cluster invite` prints")]
    Invitation,
    /// The member port cannot be bound.
    #[error("can't listen for members on {listen}: {source}")]
    Bind {
        /// The address.
        listen: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// The local member does not respond.
    #[error(
        "{0}; start this member with `cmtpd serve` (after `cluster init`, restart it), or run the command on another member"
    )]
    NotRunning(#[source] io::Error),
    /// A member is unreachable, or has rejected a request.
    #[error(transparent)]
    Request(io::Error),
    /// The cluster has no leader that serves.
    #[error(
        "the cluster has no leader; a majority of its voters must be running (see `cmtpd cluster status`)"
    )]
    NoLeader,
    /// A member cannot use the new settings.
    #[error("member {id} cannot use these settings, so nothing was changed: {source}")]
    Rejected {
        /// The member.
        id: u64,
        /// The cause.
        source: io::Error,
    },
    /// Another command changed the same thing in the meantime.
    #[error(
        "the cluster's {0} changed in the meantime, so nothing was done; run the command again"
    )]
    Conflict(&'static str),
    /// This machine's files may lack the last change of this part of the settings.
    #[error(
        "this machine's files may lack the last change of the cluster's {0}, so nothing was changed; run the command on the member that made that change, or check the difference and pass --force"
    )]
    Outdated(&'static str),
    /// The leadership did not move.
    #[error(
        "the leader has not changed as requested; see `cmtpd cluster status` and the members' logs"
    )]
    NotTransferred,
    /// The node cannot be opened.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The node's keys cannot be loaded or stored.
    #[error(transparent)]
    Keys(#[from] NodeKeysError),
    /// The node's keys cannot be rotated.
    #[error(transparent)]
    Rotate(#[from] RotateError),
    /// The port for clients cannot be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// No running member knows that the cluster is not an older copy of itself.
    #[error(
        "it waits for the archive, to check that the cluster's data is current; to serve regardless, restart a member with --skip-archive-check"
    )]
    ArchiveUnchecked,
}

/// Returns a conversion that names the file of an error.
pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> ClusterError + use<> {
    let path = path.to_owned();
    move |source| ClusterError::Io { path, source }
}
