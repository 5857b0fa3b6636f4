//! `cmtpd status`.

mod snapshot;
mod samples;
mod screen;

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use cmtp_codec::Fqmn;
use cmtp_server::NodeStatus;
use cmtp_spec::binding;

use crate::data::Data;
use crate::operator::{self, Operator, TURN};
use crate::status::snapshot::Reading;
use crate::status::samples::Samples;
use crate::terminal::{note, say};

/// Say how the node is that runs on this data directory: health, load, journal, disk, log, keys and bus.
///
/// It is asked as `cmtpd hangup` asks it, and needs no --http. Its answer takes a second, in which requests are
/// counted.
///
///   cmtpd status
///   cmtpd status --json | jq .disk
///   cmtpd status >/dev/null || systemctl status cmtpd
///
/// Exit codes: 0 where requests are served, whatever it warns of; 1 where they are refused, or the node does not
/// answer, the message says why; 2 for usage; 3 where no node runs on the directory.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Status {
    #[command(flatten)]
    data: Data,
    /// Print it as JSON: times in seconds since 1970, sizes in bytes.
    #[arg(long)]
    json: bool,
}

impl Status {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        let folder = self.data.folder()?;
        let reading = operator::look(&folder, async |operator| read(&folder, operator).await)?;
        let Some(reading) = reading else { return Ok(ExitCode::from(operator::NO_NODE)) };
        if self.json {
            say(serde_json::to_string(&reading)?)?;
        } else {
            say(screen::text(&reading))?;
        }
        let Some(trouble) = &reading.trouble else { return Ok(ExitCode::SUCCESS) };
        note(format_args!("the node refuses requests: {trouble}"));
        Ok(ExitCode::FAILURE)
    }
}

/// Asks the node twice: what it counted in between is what it does now.
async fn read(data: &Path, operator: &Operator) -> anyhow::Result<Reading> {
    let (before, asked) = (ask(operator).await?, Instant::now());
    tokio::time::sleep(COUNTED).await;
    let (status, took) = (ask(operator).await?, asked.elapsed());
    Reading::new(data, status, (&Samples::read(&before.metrics), took))
}

async fn ask(operator: &Operator) -> anyhow::Result<NodeStatus> {
    let answer = operator.call(Fqmn::parse(binding::NODE_STATUS)?, TURN).await?;
    Ok(serde_json::from_slice(&answer)?)
}

const COUNTED: Duration = Duration::from_secs(1);
