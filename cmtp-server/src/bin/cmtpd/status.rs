//! `cmtpd status`.

mod samples;
mod screen;
mod snapshot;
mod usage;

use std::process::ExitCode;

use clap::Args;
use cmtp_codec::Fqmn;
use cmtp_server_builtin::operator::NodeStatus;
use cmtp_spec::binding;

use crate::data::Data;
use crate::operator::{self, Operator, QUERY_TIMEOUT};
use crate::output::Output;
use crate::status::snapshot::Snapshot;
use crate::terminal::note;

/// Show the status of a running node.
///
/// Reports health, load, journal, disk, transparency log, keys, NATS and peers. It queries the
/// node over QUIC with the keys in the data directory, so the node needs no --http.
///
///   cmtpd status
///   cmtpd status --json | jq .disk
///   cmtpd status >/dev/null || systemctl status cmtpd
///
/// With --json, times are in seconds since 1970 and sizes are in bytes.
///
/// Exit codes: 0 if the node is serving requests, even with warnings; 1 if it rejects requests or
/// does not respond; 2 for a usage error; 3 if no node is running on the data directory.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Status {
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Status {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        let directory = self.data.directory()?;
        let status = operator::query(&directory, fetch)?;
        let Some(status) = status else { return Ok(ExitCode::from(operator::NO_NODE)) };
        let snapshot = Snapshot::new(&directory, status)?;
        self.output.print(&snapshot, screen::text(&snapshot))?;
        let Some(trouble) = &snapshot.trouble else { return Ok(ExitCode::SUCCESS) };
        note(format_args!("the node is rejecting requests: {trouble}"));
        Ok(ExitCode::FAILURE)
    }
}

pub(crate) async fn fetch(operator: &Operator) -> anyhow::Result<NodeStatus> {
    let response = operator.call(Fqmn::parse(binding::NODE_STATUS)?, QUERY_TIMEOUT).await?;
    Ok(serde_json::from_slice(&response)?)
}
