//! The two things that an erasure needs from its program: access to the node, and a place for notices.

use std::error::Error;
use std::fmt;
use std::path::Path;

use cmtp_client_core::{Answer, Request};
use futures::future::LocalBoxFuture;

use crate::erasure::error::{RequestError, WaitError};

/// The program that runs an erasure.
pub trait Program {
    /// Connects to the running node with its root key.
    ///
    /// An erasure calls this only once it is confirmed, and again for each kind of request. It does
    /// not for a stopped node, which needs no root key.
    fn connect(&self) -> LocalBoxFuture<'_, Result<Box<dyn NodeConnection>, ConnectionError>>;

    /// Passes a notice on to the operator.
    fn notify(&self, notice: Notice<'_>);

    /// Is told each entry that a selection reads, and `None` once it has finished.
    fn reads(&self, _entry: Option<u64>) {}
}

/// A connection from [`Program::connect`].
pub trait NodeConnection {
    /// Sends a request. A response that is not a success is an error, with the node's detail as its text.
    fn exchange(&self, request: Request) -> LocalBoxFuture<'_, Result<Answer, ConnectionError>>;

    /// Returns the largest body that the node accepts, in bytes.
    fn body_max(&self) -> u64;

    /// Closes the connection.
    fn close(self: Box<Self>) -> LocalBoxFuture<'static, ()>;
}

/// The program's own error in reaching the node. An erasure only displays it.
pub type ConnectionError = Box<dyn Error + Send + Sync>;

/// A warning or a report of progress, which does not stop the erasure.
#[derive(Debug)]
#[non_exhaustive]
pub enum Notice<'a> {
    /// This directory has data from before a restore.
    ReplacedData(&'a Path),
    /// The warning about an archive that the node no longer uses.
    FormerArchive(&'a str),
    /// The filters do not cover reads that are in flight.
    ReadsInFlight,
    /// The API has not yet named the users of the calls that are in flight.
    NotNamedYet,
    /// No contract was asked to forget the person, because the node is stopped.
    ContractsNotAsked,
    /// The contract of this name has accepted the request to forget.
    ContractAccepted(&'a str),
    /// The contract of this name has not accepted that request.
    ContractDeclined(&'a str, &'a RequestError),
    /// No message matches this subject, so the earlier erasures are confirmed instead.
    NoMatch(&'a str),
    /// Every member of the cluster has completed the earlier erasures.
    MembersCompleted,
    /// The archive has completed the earlier erasures.
    ArchiveCompleted,
    /// An erasure that is incomplete is not confirmed either.
    Unconfirmed(&'a WaitError),
}

impl fmt::Display for Notice<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ReplacedData(path) => write!(
                f,
                "warning: {} has data from before a restore, which is not erased; delete it",
                path.display()
            ),
            Self::FormerArchive(warning) => write!(f, "warning: {warning}"),
            Self::ReadsInFlight => f.write_str(
                "a read that is still in flight has no entry yet, and is not covered; add --user to wait for \
                 that user's calls, or search again afterwards",
            ),
            Self::NotNamedYet => f.write_str(
                "a call that is still in flight has no user yet, and is not covered; block the user at the \
                 API first, and search again afterwards",
            ),
            Self::ContractsNotAsked => f.write_str(
                "contracts keep their rows: they can remove them only while the node is running",
            ),
            Self::ContractAccepted(name) => {
                write!(f, "the contract {name} accepted the request to forget")
            }
            Self::ContractDeclined(name, error) => {
                write!(f, "the contract {name} keeps its rows: {:?}", error.to_string())
            }
            Self::NoMatch(subject) => write!(
                f,
                "no message matches {subject}: its messages are already erased, or it never had any"
            ),
            Self::MembersCompleted => f.write_str("every member has completed the earlier erasures"),
            Self::ArchiveCompleted => f.write_str("the archive has completed the earlier erasures"),
            Self::Unconfirmed(error) => write!(f, "{error}"),
        }
    }
}
