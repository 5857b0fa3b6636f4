//! The errors of an erasure's steps.

use std::error::Error;
use std::num::TryFromIntError;
use std::path::PathBuf;
use std::{io, iter};

use cmtp_client_audit::AuditError;
use cmtp_client_audit::archive::ArchiveError;
use cmtp_client_audit::search::BadFilter;
use cmtp_codec::audit::What;
use cmtp_codec::{DecodeErrorKind, FqmnError};
use cmtp_server_builtin::evidence::erase::EraseError;
use cmtp_server_node::lag::LagError;
use cmtp_server_store::journal::{JournalFault, JournalOpenError};
use cmtp_server_store::node_keys::NodeKeysError;
use cmtp_view::value::count;

use crate::cluster::ClusterError;
use crate::erasure::permanent::describe_permanent;

/// An error in the options of an erasure.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OptionsError {
    /// The filters are invalid.
    #[error(transparent)]
    Filter(#[from] BadFilter),
    /// The reason has the text that is to be erased.
    #[error(
        "--reason repeats the text to erase, and would stay in the journal; give a ticket number instead"
    )]
    ReasonRepeatsText,
    /// Filters have no subject that a message could mention.
    #[error("--mentions does not apply to filters; use --text instead")]
    MentionsWithFilters,
}

/// An error in selecting the messages, or in checking the selection.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SelectError {
    /// The data directory can't be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A stopped node journals no request that could have the reason.
    #[error("only a running node records --reason; start the node, or omit the reason")]
    ReasonNeedsNode,
    /// This member's journal may lack some of the cluster's messages.
    #[error("{0}; nothing was erased, so use another member")]
    Lagging(LagError),
    /// The journal can't be opened.
    #[error(transparent)]
    Open(#[from] JournalOpenError),
    /// The journal can't be searched.
    #[error(transparent)]
    Search(#[from] AuditError),
    /// The journal is damaged, so the search can't continue.
    #[error("entry {index}: {what}")]
    Broken {
        /// The first entry that can't be read.
        index: u64,
        /// The damage.
        what: What,
    },
    /// Each of these APIs names a user like the selected one.
    #[error("several APIs have a user of this name; choose one with --for: {}", .0.join(", "))]
    SeveralUsers(Vec<String>),
    /// Each of these APIs has a key of the selected name.
    #[error("several APIs have a key of this name; choose one with --for: {}", .0.join(", "))]
    SeveralKeys(Vec<String>),
    /// Only the selected calls tie an open call to its user.
    #[error(
        "a call with this user's credential has no response yet, so nothing was erased; run this again \
         once it has ended, or after a restart of the node"
    )]
    UnnamedCall,
    /// [ERA-14] It is unknown whether some calls are in the period. The text names them.
    #[error("{0}")]
    Postdated(String),
    /// There is nothing to erase, but a message that is kept may match.
    #[error(transparent)]
    Gap(#[from] Gap),
}

/// The reason that a plan may leave some of the subject's messages. The others can still be erased.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Gap {
    /// A message can't be read.
    #[error(
        "a damaged message may also match ({0}); repair journal/{files} and run this again, or in a cluster run this command on another member",
        files = .0.files
    )]
    Damaged(Box<JournalFault>),
    /// This many messages were not fully searched.
    #[error(
        "{} could not be fully searched, or matched only in part; check the listed entries with `cmtp audit show`, and erase \
         them by number if they match",
        count(*.0, "message", "messages")
    )]
    Unsearched(usize),
    /// A stopped node has messages without a final entry.
    #[error(
        "the node stopped in the middle of calls, which may also match; start it so that it closes them, \
         and run this again"
    )]
    Unfinished,
    /// The plan selects calls that have not ended.
    #[error(
        "{} still open (the first starts at entry {entry}, and is from {caller}); {advice}, or restart the \
         node, and run this again",
        count(*calls, &format!("{kind} is"), &format!("{kind}s are"))
    )]
    Open {
        /// The number of calls.
        calls: usize,
        /// Their noun, in the singular.
        kind: &'static str,
        /// The entry at which the first call starts.
        entry: u64,
        /// That call's user or caller.
        caller: String,
        /// The way to end that call.
        advice: String,
    },
}

/// An error in erasing the selected messages.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExecuteError {
    /// The runtime can't be started, or the data directory can't be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The selection failed when it was repeated.
    #[error(transparent)]
    Select(#[from] SelectError),
    /// This member has not caught up with the calls that were ended.
    #[error(transparent)]
    Lagging(#[from] LagError),
    /// The erasure in a stopped node's journal failed.
    #[error(transparent)]
    Offline(#[from] EraseError),
    /// A request to the running node failed.
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// An error in a request to the running node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The node can't be reached, or has rejected the request.
    #[error(transparent)]
    Connection(#[from] Box<dyn Error + Send + Sync>),
    /// The request's target is invalid.
    #[error(transparent)]
    Target(#[from] FqmnError),
    /// The reason does not fit a field.
    #[error(transparent)]
    Field(#[from] DecodeErrorKind),
    /// The node's body limit does not fit this machine's integers.
    #[error(transparent)]
    BodyLimit(#[from] TryFromIntError),
    /// A body is not the expected JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The error for one message of a list.
    #[error("{0}")]
    Listed(String),
}

/// A part of an erasure that was not done. It does not stop the other parts.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// The plan may have left messages.
    #[error(transparent)]
    Gap(Gap),
    /// The contracts could not be asked to forget the person.
    #[error("contract rows: {}", with_causes(.0))]
    Contracts(ExecuteError),
    /// This many calls of the user have not ended.
    #[error("{} still in flight; run this again later", count(*.0, "call", "calls"))]
    InFlight(usize),
    /// This message was not erased.
    #[error("{}: {}", .0, with_causes(.1))]
    Message(String, ExecuteError),
    /// This directory has data from before a restore.
    #[error(
        "{} has data from before a restore, which is not erased; save the proofs that you need from it, and delete it",
        .0.display()
    )]
    ReplacedData(PathBuf),
    /// An earlier archive, or another node in this one, may have copies. The text names it.
    #[error("{0}")]
    FormerArchive(String),
    /// Another member of the cluster has such data, or may have it.
    #[error("member {0}: {1}")]
    Member(u64, String),
}

/// The reason that an erasure is not known to be complete.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WaitError {
    /// This subject has no messages, and there is no earlier erasure to confirm.
    #[error("no message matches {0}")]
    NoMatch(String),
    /// These parts were not done.
    #[error("the erasure is incomplete:\n{}", joined(.0, "\n"))]
    Incomplete(Vec<Failure>),
    /// All messages are erased, but these entries of the node name the person.
    #[error(
        "no call is left to erase, but {}; `cmtp audit show` prints them",
        describe_permanent(.0, ENTRIES_SHOWN)
    )]
    Permanent(Vec<u64>),
    /// These members of the cluster have not completed the erasure.
    #[error(
        "not confirmed by member {}; a member erases when it returns, so run this again then, or remove it and \
         destroy its disk",
        joined(.0, ", ")
    )]
    Members(Vec<u64>),
    /// The cluster's status is unknown.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The node has not applied the erasure to its archive.
    #[error(
        "the archive still has the keys; the node erases them once it runs and reaches the storage, so run this again then. In a fleet, use `cmtpd fleet erase`"
    )]
    ArchiveHasKeys,
    /// The archive's checkpoint can't be read.
    #[error(
        "can't confirm that the archive has done the erasure; set the AWS_ variables, and run this again"
    )]
    Archive(#[source] ArchiveError),
    /// The node's keys can't be loaded.
    #[error(transparent)]
    Keys(#[from] NodeKeysError),
    /// The data directory can't be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Formats an error and all its causes on one line.
pub(super) fn with_causes(error: &(dyn Error + 'static)) -> String {
    joined(&Vec::from_iter(iter::successors(Some(error), |&it| it.source())), ": ")
}

fn joined(items: &[impl ToString], separator: &str) -> String {
    Vec::from_iter(items.iter().map(ToString::to_string)).join(separator)
}

const ENTRIES_SHOWN: usize = 10;
