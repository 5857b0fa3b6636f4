//! `cmtpd mine`.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use cmtp_codec::Scope;
use cmtp_server_core::config::{MINED, MINED_LOST};
use cmtp_server_miner::{Counts, Ending, Options, Queue, Summary};
use serde_json::json;

use crate::data::Data;
use crate::grant::patterns;
use crate::operator::{self, NO_NODE};
use crate::output::{Output, print_json};
use crate::terminal::note;

/// Send the requests in a file, pipe or channel, and publish the outcome of each.
///
/// A request is a line ID;TARGET or ID;TARGET;BODY, such as 17;0xS:hello:["Ada"]. It may also be a
/// row of a CSV file with the columns id, target and body, or a JSON object with these members.
/// Each request and each invalid line gets one outcome, an event on a channel:
/// {"id":"17","status":200,…}. Blank lines and headers get none. Requests to one target stay in
/// order if one of them is a write. Requests to different targets are not ordered.
///
/// For a file or a channel, the miner saves its position. After a stop or a crash it resumes there,
/// and no write is executed twice. It warns if lines may be lost, and stops if lines that it has
/// read were edited, or if the file was emptied or replaced without a rotation. A pipe has no saved
/// position.
///
///   cmtpd mine requests.txt
///   cmtpd mine requests.csv --write '0xS:orders:**'   allow writes to these targets
///   producer | cmtpd mine -
///   cmtpd mine /var/spool/requests --follow           follow a file as it grows and is rotated
///   cmtpd mine 0xE:requests                           send each event of a channel as a request
///   cmtp sub cmtp://127.0.0.1/mined --from 1 --json   read the outcomes
///
/// The miner runs on the node's data directory, and sends requests as the node's own persona.
/// Requests have only the rights that --read and --write give them, and can never publish an
/// outcome. A streamed response is closed after its first sealed part.
///
/// The final counts go to standard error, or with --json to standard output.
///
/// Exit codes: 0 at the end of the queue, regardless of the outcomes; 1 if an error stopped it; 2
/// for a usage error; 3 if no node is running on the data directory; 4 after a warning, with
/// --strict; 130 for Ctrl-C and 143 for SIGTERM, after the requests in flight have finished.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Mine {
    /// Queue to read: a file (UTF-8, or UTF-16 with a BOM), a named pipe, - for standard input, or a channel.
    #[arg(value_name = "QUEUE")]
    queue: String,
    /// Allow reads of targets that match this pattern; may be repeated [default: 0xS:** and 0xR:**]
    #[arg(long = "read", value_name = "PATTERN")]
    scope: Vec<String>,
    /// Allow writes to targets that match this pattern; may be repeated [default: no writes]
    #[arg(long, value_name = "PATTERN")]
    write: Vec<String>,
    /// Let a write without a body delete its key from the key-value store.
    #[arg(long)]
    deletes: bool,
    /// Channel to publish the outcomes on.
    #[arg(long, value_name = "CHANNEL", default_value = "mined")]
    outcomes: String,
    /// Maximum number of requests in flight, 1 to 1024.
    #[arg(long, value_name = "NUMBER", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1024))]
    concurrency: u16,
    /// Seconds to wait for the response to a read, 1 to 3000. After that the line's outcome is a
    /// timeout.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3000))]
    timeout: u64,
    /// Wait for more input at the end of a file or named pipe.
    #[arg(long)]
    follow: bool,
    /// Start at this line or event, counted from 1, instead of the saved position.
    #[arg(long, value_name = "LINE", value_parser = clap::value_parser!(u64).range(1..))]
    from: Option<u64>,
    /// Treat the input as complete, and send its last line even without a final newline.
    #[arg(long, conflicts_with = "follow")]
    complete: bool,
    /// Also send requests to the same target concurrently. This is faster, but an earlier write may
    /// overwrite a later one.
    #[arg(long)]
    unordered: bool,
    /// Copy up to 16 KiB of each response body into its outcome. Every reader of the outcomes can
    /// then read it.
    #[arg(long)]
    bodies: bool,
    /// Exit 4 after a warning: a line was invalid, ambiguous or unfinished, or lines may be lost.
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Mine {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        let queue = Queue::find(&self.queue, &self.outcomes)?;
        let default_scope = ["0xS:**", "0xR:**"].map(str::to_owned);
        let read = if self.scope.is_empty() { &default_scope[..] } else { &self.scope };
        let lines_scope = Scope::new(patterns("--read", read)?, patterns("--write", &self.write)?)?;
        let own_scope = Scope::new(
            patterns("--read", &queue.read_targets())?,
            patterns("--write", &[queue.write_target()])?,
        )?;
        let data = self.data.directory()?;
        if !operator::is_running(&data)? {
            return Ok(ExitCode::from(NO_NODE));
        }
        let options = Options {
            positions: data.join(MINED),
            lost_marker: data.join(MINED).join(MINED_LOST),
            data,
            connect: operator::channel,
            lines_scope,
            own_scope,
            allows_deletes: self.deletes,
            concurrency: self.concurrency.into(),
            timeout: Duration::from_secs(self.timeout),
            follow: self.follow,
            from: self.from,
            is_complete: self.complete,
            is_ordered: !self.unordered,
            keeps_bodies: self.bodies,
            note: |text| note(text),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mining = queue.mine(options, |summary| print_summary(summary, self.output));
        Ok(match runtime.block_on(mining)? {
            Ending::Stopped(signal) => {
                note(format_args!("stopped by {signal}"));
                ExitCode::from(signal.exit_code())
            }
            Ending::Finished(summary) if self.strict && summary.has_warned => {
                ExitCode::from(INCOMPLETE)
            }
            Ending::Finished(_) => ExitCode::SUCCESS,
        })
    }
}

/// Prints the totals on standard error, or with `--json` on standard output.
fn print_summary(summary: Summary, output: Output) -> anyhow::Result<()> {
    if !output.is_json() {
        note(summary.counts);
        return Ok(());
    }
    let Counts { succeeded, failed, invalid, already_done } = summary.counts;
    print_json(&json!({
        "succeeded": succeeded, "failed": failed, "invalid": invalid,
        "already_done": already_done, "warned": summary.has_warned,
    }))
}

/// The exit code of `--strict`.
const INCOMPLETE: u8 = 4;
