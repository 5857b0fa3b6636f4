//! An operator's erasure on a node or a cluster, as `cmtpd erase` performs it.
//!
//! It selects messages from the journal, and has the node erase them. The keys are destroyed in
//! `builtin/evidence`, and a fleet's erasure is in `fleet`. Nothing here prints or prompts.
//!
//! Each step returns the value that the next one needs, so no check can be skipped:
//!
//! 1. [`Options::check`] checks the options, before anything is read.
//! 2. [`Erasure::select`] reads the [`Plan`]. [`Erasure::preview`] does that for a dry run.
//! 3. [`Selection::check`] rejects a plan that is not safe. The operator then confirms it.
//! 4. [`CheckedSelection::erase`] erases the messages.
//! 5. [`Outcome::wait`] waits for the cluster's members and the archive, and reports what is left.
//!
//! The steps block, and must be called outside a runtime.

mod archive;
mod contracts;
mod error;
mod execute;
mod masked;
mod matches;
mod names;
mod node;
mod open;
mod options;
mod permanent;
mod plan;
mod postdated;
mod program;
mod reason;
mod select;
mod subject;
mod targets;
mod wait;

use std::path::{Path, PathBuf};

use cmtp_codec::PublicKey;
use cmtp_server_core::config::JOURNAL;

use crate::cluster;
pub use crate::erasure::error::{
    ExecuteError, Failure, Gap, OptionsError, RequestError, SelectError, WaitError,
};
pub use crate::erasure::execute::CheckedSelection;
pub(crate) use crate::erasure::masked::masked_warning;
pub use crate::erasure::options::{CheckedOptions, Options};
pub(crate) use crate::erasure::permanent::PersonName;
pub use crate::erasure::plan::Plan;
pub(crate) use crate::erasure::postdated::PostdatedCalls;
pub use crate::erasure::program::{ConnectionError, NodeConnection, Notice, Program};
pub use crate::erasure::select::{Preview, Selection};
pub use crate::erasure::subject::Subject;
pub use crate::erasure::wait::Outcome;

/// An erasure in one node's data directory. The node may be running or stopped.
pub struct Erasure<'a> {
    options: CheckedOptions,
    data: &'a Path,
    journal: PathBuf,
    node: PublicKey,
    /// Whether the node is a member of a cluster.
    is_member: bool,
    program: &'a dyn Program,
}

impl<'a> Erasure<'a> {
    /// Prepares an erasure in `data`, which must have the journal of `node`.
    pub fn new(
        options: CheckedOptions,
        data: &'a Path,
        node: PublicKey,
        program: &'a dyn Program,
    ) -> Self {
        let journal = data.join(JOURNAL);
        let is_member = cluster::has_started(data);
        Self { options, data, journal, node, is_member, program }
    }
}
