//! `cmtpd journal`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use cmtp_server_node::repair::repair_journal;
use cmtp_server_store::index::{IndexCheck, check_index};
use cmtp_server_store::journal::{REPAIR_ADVICE, check_journal};
use serde_json::{Value, json};

use crate::amounts::count;
use crate::data::Data;
use crate::output::Output;
use crate::owner;
use crate::terminal::note;

/// Check the node's journal and its index for damage.
///
/// Without --repair, this changes nothing, and the node may be running. To read the journal, use `cmtp audit`.
///
///   cmtpd journal check
///
/// Exit codes: 0 on success; 1 if a check fails or there is no journal; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Journal {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Verify every commit, receipt and record, and the index.
    ///
    /// Exits 1 and lists the invalid entries if there are any. `open` counts writes and streams
    /// that are in flight, or that a crash interrupted and the next start will close. `erased`
    /// counts messages whose keys `cmtpd erase` destroyed. A destroyed key is a fault unless an
    /// entry records its erasure.
    ///
    /// A damaged index also exits 1. No data is lost: the next start rebuilds it from the journal.
    ///
    ///   cmtpd journal check
    ///   cmtpd journal check --index-only
    ///   cmtpd journal check --repair /mnt/backup/2026-12-18
    ///   cmtpd journal check --json | jq .entries
    #[command(verbatim_doc_comment)]
    Check {
        #[command(flatten)]
        data: Data,
        /// Check only the index, which takes seconds.
        #[arg(long)]
        index_only: bool,
        /// First repair the damaged or missing files of a stopped node. COPY is a backup, another member's
        /// data directory, or s3://BUCKET/PREFIX. A damaged .entries file needs no copy. Erased calls stay erased.
        #[arg(long, value_name = "COPY", conflicts_with = "index_only")]
        #[expect(clippy::option_option, reason = "an option whose value is optional")]
        repair: Option<Option<PathBuf>>,
        #[command(flatten)]
        output: Output,
    },
}

impl Journal {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self.command {
            Command::Check { data, index_only: true, output, .. } => {
                check_index_only(&data, output)
            }
            Command::Check { data, repair: None, output, .. } => check(&data, output),
            Command::Check { data, repair: Some(copy), output, .. } => {
                repair(&data, copy.as_deref())?;
                check(&data, output)
            }
        }
    }
}

fn repair(data: &Data, copy: Option<&Path>) -> anyhow::Result<()> {
    let (_, keys) = data.journal()?;
    let copy = copy.map(owner::reach);
    let rewritten = repair_journal(&data.directory()?, &keys, copy.as_deref())?;
    rewritten.iter().for_each(|files| note(format_args!("repaired journal/{files}")));
    if rewritten.is_empty() {
        note(format_args!("nothing was repaired; if the check finds damage, try another copy"));
    }
    Ok(())
}

fn check(data: &Data, output: Output) -> anyhow::Result<()> {
    let (directory, keys) = data.journal()?;
    let mut writes = 0;
    let check = check_journal(&directory, &keys.public(), |entry| {
        writes += u64::from(entry.is_executed_write())
    })?;
    let (report, index) = (&check.report, IndexReport::new(data)?);
    let faults: Vec<_> = check.faults.iter().map(ToString::to_string).collect();
    let json = json!({
        "entries": report.entries, "commits": report.commits, "messages": check.messages,
        "writes": writes, "open": check.open, "erased": check.erased,
        "pending": check.pending, "torn": report.torn, "flipped_bits": report.flipped_bits,
        "faults": faults, "index": index.json,
    });
    let mut lines = vec![format!(
        "{} entries in {} commits; {} messages read back; {writes} executed writes; {} open\n{}",
        report.entries, report.commits, check.messages, check.open, index.line
    )];
    if check.erased > 0 {
        let erased = count(check.erased, "message was", "messages were");
        lines.push(format!("{erased} erased, as recorded in the journal"));
    }
    if check.pending > 0 {
        lines.push(format!(
            "{} recorded as erased but still readable; the node destroys the keys at its next start",
            count(check.pending, "message is", "messages are")
        ));
    }
    if report.flipped_bits > 0 {
        lines.push(format!(
            "{} a flipped bit, which the node repairs; check the disk and the memory",
            count(report.flipped_bits, "commit has", "commits have")
        ));
    }
    if report.torn {
        lines.push("the end of the log is torn, as after a crash; the node discards that commit at its next start".into());
    }
    output.print(&json, [lines, faults].concat().join("\n"))?;
    let files = BTreeSet::from_iter(check.faults.iter().map(|it| it.files.as_str()));
    ensure!(
        check.faults.is_empty(),
        "{} invalid, in {}; {REPAIR_ADVICE}",
        count(check.faults.len(), "entry is", "entries are"),
        Vec::from_iter(files).join(", ")
    );
    index.result()
}

fn check_index_only(data: &Data, output: Output) -> anyhow::Result<()> {
    // Otherwise a wrong directory would be reported as a missing index.
    data.journal()?;
    let index = IndexReport::new(data)?;
    output.print(&json!({ "index": index.json }), &index.line)?;
    index.result()
}

/// The result of the index check, in both output formats.
struct IndexReport {
    line: String,
    json: Value,
    is_damaged: bool,
}

impl IndexReport {
    fn new(data: &Data) -> anyhow::Result<Self> {
        let directory = data.directory()?;
        let check = check_index(&directory)
            .with_context(|| format!("can't read the index in {}", directory.display()))?;
        let (text, json) = match &check {
            IndexCheck::Sound { bytes, took } => {
                let (megabytes, seconds) = (*bytes as f64 / 1e6, took.as_secs_f64());
                let text = format!("sound; {megabytes:.1} MB checked in {seconds:.2} s");
                (text, json!({ "state": "sound", "bytes": bytes, "seconds": seconds }))
            }
            IndexCheck::Damaged { reason } => {
                (format!("damaged: {reason}"), json!({ "state": "damaged", "reason": reason }))
            }
            IndexCheck::Missing => {
                ("missing; the next start builds it".to_owned(), json!({ "state": "missing" }))
            }
            _ => {
                let text = "not checked, because the node keeps changing it; the node verifies each page that it reads";
                (text.to_owned(), json!({ "state": "busy" }))
            }
        };
        let is_damaged = matches!(check, IndexCheck::Damaged { .. });
        Ok(Self { line: format!("index: {text}"), json, is_damaged })
    }

    fn result(&self) -> anyhow::Result<()> {
        ensure!(
            !self.is_damaged,
            "the index is damaged; restart the node to rebuild it from the journal"
        );
        Ok(())
    }
}
