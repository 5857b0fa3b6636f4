//! [AUD-39] The longest retention that the audits of each node have seen.
//!
//! The operator chooses and signs what a pruned journal keeps, and so could leave out a longer retention.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use cmtp_base::files::{Existing, write_whole};
use cmtp_client_core::{Home, create_in_home};
use cmtp_codec::PublicKey;

use crate::{AuditError, AuditReport};

/// Stores the longest retention that an audit has read, unless an earlier audit has read a longer one.
pub(crate) fn keep(home: &Home, report: &AuditReport) -> Result<(), AuditError> {
    let stored = load(home, &report.node)?;
    let Some(age) = report.context.retention.filter(|it| Some(*it) > stored) else { return Ok(()) };
    let text = if age == Duration::MAX { UNLIMITED.to_owned() } else { age.as_secs().to_string() };
    let path = path(home, &report.node);
    create_in_home(home, DIRECTORY)
        .and_then(|()| write_whole(&path, text.as_bytes(), Existing::Replace))
        .map_err(|source| AuditError::Io { path, source })
}

/// Returns the stored retention. It is `Duration::MAX` if the node has run without one.
pub(crate) fn load(home: &Home, node: &PublicKey) -> Result<Option<Duration>, AuditError> {
    let path = path(home, node);
    let age = fs::read_to_string(&path).and_then(|text| match text.trim() {
        UNLIMITED => Ok(Duration::MAX),
        seconds => seconds.parse().map(Duration::from_secs).map_err(io::Error::other),
    });
    match age {
        Ok(age) => Ok(Some(age)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(AuditError::Io { path, source }),
    }
}

fn path(home: &Home, node: &PublicKey) -> PathBuf {
    home.file(DIRECTORY).join(node.multibase())
}

/// The directory with a file for each node, which has a number of seconds or [`UNLIMITED`].
const DIRECTORY: &str = "audited-retention";
const UNLIMITED: &str = "unlimited";
