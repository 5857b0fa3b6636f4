//! `cmtpd journal`.

use std::io::{self, BufWriter, Write};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use cmtp_server::{
    Degree, IndexCheck, JournalEntry, LOG, check_index, check_journal, marked_proof,
};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use crate::data::Data;
use crate::terminal::{Stream, say, unless_gone, write_out};

/// Look into a node's journal; nothing in it is changed, and the node may run meanwhile.
///
///   cmtpd journal check            every commit, receipt and record, and the index
///   cmtpd journal list             a line for each entry
///   cmtpd journal list --json      the same for scripts, an object a line
///   cmtpd journal export 17 > message.cmtp
///
/// Exit codes: 0; 1 where something does not hold, or there is no journal; 2 for usage.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Journal {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Check every commit, receipt and record, and the index.
    ///
    /// Exit code 1 where something does not hold; each such entry is named. `open` counts writes and
    /// streams that have not ended yet, or that a crash cut and the next start will close. `erased` counts
    /// messages of which `cmtpd erase` destroyed the keys; a destroyed key that no entry tells of does not hold.
    ///
    /// A damaged index exits 1 too. It loses no data: the next start rebuilds it from the journal.
    ///
    ///   cmtpd journal check
    ///   cmtpd journal check --index-only
    ///   cmtpd journal check --json | jq .entries
    #[command(verbatim_doc_comment)]
    Check {
        #[command(flatten)]
        data: Data,
        /// Check only the index, which takes seconds.
        #[arg(long)]
        index_only: bool,
        /// Print the result as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Print a line for each entry: index, time, type, status, opcode, message id, seal, what was erased.
    ///
    ///   cmtpd journal list | tail
    ///   cmtpd journal list --json | jq 'select(.status >= 400)'
    #[command(verbatim_doc_comment)]
    List {
        #[command(flatten)]
        data: Data,
        /// Print an object a line.
        #[arg(long)]
        json: bool,
    },
    /// Write the message that an entry ends to standard output, as `cmtp inspect` and `cmtp verify` read it.
    ///
    ///   cmtpd journal export 17 > message.cmtp
    ///   cmtpd journal export 17 | cmtp inspect
    #[command(verbatim_doc_comment)]
    Export {
        /// The entry's index, as R0 and `list` name it.
        index: u64,
        #[command(flatten)]
        data: Data,
    },
}

impl Journal {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self.command {
            Command::Check { data, index_only: false, json } => check(&data, json),
            Command::Check { data, index_only: true, json } => check_index_only(&data, json),
            Command::List { data, json } => list(&data, json),
            Command::Export { index, data } => export(&data, index),
        }
    }
}

fn check(data: &Data, json: bool) -> anyhow::Result<()> {
    let (folder, keys) = data.journal()?;
    let mut writes = 0;
    let check = check_journal(&folder, &keys.public(), |entry| {
        writes += u64::from(entry.is_executed_write())
    })?;
    let (report, index) = (&check.report, IndexReport::new(data)?);
    if json {
        let faults: Vec<_> = check.faults.iter().map(ToString::to_string).collect();
        say(format_args!(
            "{}",
            json!({
                "entries": report.entries, "commits": report.commits, "messages": check.messages,
                "writes": writes, "open": check.open, "erased": check.erased,
                "pending": check.pending, "torn": report.torn, "faults": faults,
                "index": index.json,
            })
        ))?;
    } else {
        say(format_args!(
            "{} entries in {} commits; {} messages read back; {writes} executed writes; {} open",
            report.entries, report.commits, check.messages, check.open
        ))?;
        say(&index.line)?;
        if check.erased > 0 {
            say(format_args!("{} messages were erased, as the journal says", check.erased))?;
        }
        if check.pending > 0 {
            say(format_args!(
                "{} messages are noted as erased and their keys stand; the node destroys them when it starts",
                check.pending
            ))?;
        }
        if report.torn {
            say("the end of the log is torn; nothing in it was acknowledged")?;
        }
        check.faults.iter().try_for_each(say)?;
    }
    ensure!(check.faults.is_empty(), "{} entries do not hold", check.faults.len());
    index.result()
}

fn check_index_only(data: &Data, json: bool) -> anyhow::Result<()> {
    // A wrong folder must not pass for a node without an index.
    data.journal()?;
    let index = IndexReport::new(data)?;
    match json {
        true => say(json!({ "index": index.json }))?,
        false => say(&index.line)?,
    }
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
        let folder = data.folder()?;
        let check = check_index(&folder)
            .with_context(|| format!("can't read the index in {}", folder.display()))?;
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

fn list(data: &Data, json: bool) -> anyhow::Result<()> {
    let mut out = BufWriter::new(Stream::Out);
    let mut written = Ok(());
    let (folder, keys) = data.journal()?;
    check_journal(&folder, &keys.public(), |entry| {
        if written.is_ok() {
            written = write_entry(&mut out, entry, json);
        }
    })?;
    // `cmtpd journal list | head` has seen enough.
    unless_gone(written.and_then(|()| out.flush())).context("standard output")
}

fn write_entry(out: &mut impl Write, shown: &JournalEntry, json: bool) -> io::Result<()> {
    let JournalEntry { index, entry, begin, erased, .. } = shown;
    let erased = erased.map(|it: Degree| it.entry_type().name().unwrap_or_default());
    let (id, seal) = (HEXLOWER.encode(&entry.message_id), HEXLOWER.encode(&entry.seal.0));
    let entry_type = entry.entry_type.name().unwrap_or("unknown");
    let opcode = entry.opcode.name().unwrap_or("-");
    if json {
        let line = json!({
            "index": index, "begin": begin, "type": entry_type, "flags": entry.flags.0,
            "status": entry.status.0, "opcode": opcode, "layers": entry.layers,
            "message_id": id, "time": entry.time, "seal": seal,
            "executed_write": shown.is_executed_write(), "erased": erased,
        });
        return writeln!(out, "{line}");
    }
    let time =
        i64::try_from(entry.time).ok().and_then(|it| jiff::Timestamp::from_microsecond(it).ok());
    let time = time.map(|time| format!("{time:.6}")).unwrap_or_default();
    let status = entry.status.0;
    let erased = erased.map(|it| format!("  {it}")).unwrap_or_default();
    writeln!(
        out,
        "{index:>8}  {time}  {entry_type:<10} {status:>3}  {opcode:<5} {id}  {seal}{erased}"
    )
}

fn export(data: &Data, index: u64) -> anyhow::Result<()> {
    let mut found = None;
    let (folder, keys) = data.journal()?;
    check_journal(&folder, &keys.public(), |entry| {
        if entry.index == index {
            found.clone_from(&entry.message);
        }
    })?;
    let Some(mut message) = found else {
        anyhow::bail!(
            "entry {index} ends no message that can be read back; see: cmtpd journal list"
        );
    };
    // [STO-5] Who stores an answer SHOULD add the node's key list.
    message.seal.keys = Some(keys.key_list());
    // [RCP-16] A key that may have been in other hands proves nothing by itself.
    if keys.list().is_marked(&message.seal.key) {
        let logs = data.folder()?.join(LOG);
        let proof = marked_proof(&logs, &keys, index)?;
        message.seal.proof = proof.map(|proof| proof.to_string().into());
    }
    write_out(&message.to_stored())
}
