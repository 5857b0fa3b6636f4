//! `cmtp audit entries`.

use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::path::PathBuf;

use anyhow::anyhow;
use clap::Args;
use cmtp_client::audit::search::{Unsearched, micros};
use cmtp_client::audit::{Filter, Row, open_journal, search_rows};
use cmtp_client::program::Progress;
use cmtp_spec::{EntryType, Opcode};
use cmtp_view::value::count;

use crate::commands::audit::commits::pruned_note;
use crate::commands::audit::commits::{check_unpacked, explain_keys};
use crate::commands::audit::progress::ticking;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal;

/// List the entries of a journal, including changes of keys, API keys, policies and configuration.
///
/// For one line per request, use `cmtp audit search`. Here, each line has index, time, type, status,
/// caller and target. Caller and target appear only if the records are readable: in a data
/// directory, or in an archive with --keys. A member of the node's team appears by name, and --json
/// has both name and DID. A user follows in parentheses. A request from a peer shows CALLER@PEER.
///
/// A policy entry names the files that changed, and a config entry the changes of retention and
/// withholding. `cmtp audit show` prints them whole. An erasure or expiry names the entries it destroys.
///
/// An entry must match all filters. Text that spans entries matches the one in which it ends, and
/// encoded text may match a later one.
///
///   cmtp audit entries ~/.local/share/cmtpd -n 20
///   cmtp audit entries ~/.local/share/cmtpd --type config --since 2026-11-01
///   cmtp audit entries archive --keys archive.keys --text dexter --json
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Entries {
    /// Only this many of the last entries, 1 to 1000000.
    #[arg(short = 'n', long = "lines", value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    count: Option<u32>,
    #[command(flatten)]
    selection: Selection,
    /// Only messages with this text in a field, a body or a WebSocket message.
    #[arg(long)]
    text: Option<String>,
}

/// The journal to read, and the filters.
#[derive(Args)]
struct Selection {
    /// A node's data directory, or an archive [default: that of cmtpd]
    #[arg(value_name = "DATA-DIR|ARCHIVE", env = "CMTPD_DATA", default_value_os_t = super::default_node_data(), hide_default_value = true)]
    source: PathBuf,
    /// File with the keys of an archive's records.
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// Only entries from this time on: 2026-11-24 (UTC), 2026-11-24T18:00+01:00, or 2h (ago).
    #[arg(long, value_name = "TIME", value_parser = micros)]
    since: Option<u64>,
    /// Only entries before this time.
    #[arg(long, value_name = "TIME", value_parser = micros)]
    until: Option<u64>,
    /// Only this status, a class such as 5xx, or a range such as 400-599.
    #[arg(long, value_name = "STATUS", value_parser = cmtp_client::text::status_range)]
    status: Option<(u16, u16)>,
    /// Only this opcode, such as 0xSW.
    #[arg(long, value_parser = opcode)]
    opcode: Option<Opcode>,
    /// Only this entry type, such as exchange, intent, outcome, refusal, config, api-keys or redacted.
    #[arg(long = "type", value_name = "TYPE", value_parser = entry_type)]
    entry_type: Option<EntryType>,
    /// Only readable messages whose target contains this text.
    #[arg(long, value_name = "TEXT")]
    target: Option<String>,
    /// Only readable messages from this caller: a whole DID, or the part that a line shows.
    #[arg(long, value_name = "DID")]
    caller: Option<String>,
    /// Only readable messages from the team member with this name.
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
    /// Only readable messages of this user, such as api_key/billing or corp/ada.
    #[arg(long, value_name = "ID", value_parser = super::searched_user)]
    user: Option<String>,
    /// Only readable messages forwarded to or from this peer: its name on this node, or its DID.
    #[arg(long, value_name = "NAME|DID")]
    peer: Option<String>,
    /// Print one JSON object per entry.
    #[arg(long)]
    json: bool,
}

impl Entries {
    fn print_last(self, count: u32) -> Outcome {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let mut last = VecDeque::new();
        self.selection.each(self.text.clone(), |row, _progress| {
            if last.len() == count {
                last.pop_front();
            }
            last.push_back(row);
            Ok(())
        })?;
        for row in &last {
            self.selection.print(row)?;
        }
        Ok(Exit::Success)
    }

    pub(crate) fn run(self) -> Outcome {
        if let Some(count) = self.count {
            return self.print_last(count);
        }
        let (mut printed, is_terminal) = (Ok(()), io::stdout().is_terminal());
        self.selection.each(self.text.clone(), |row, progress| {
            if printed.is_ok() {
                let print = || self.selection.print(&row);
                printed = if is_terminal { progress.suspend(print) } else { print() };
            }
            Ok(())
        })?;
        printed?;
        Ok(Exit::Success)
    }
}

impl Selection {
    fn each(
        &self,
        text: Option<String>,
        mut show: impl FnMut(Row, &Progress) -> Result<(), cmtp_client::audit::AuditError>,
    ) -> Result<(), Failure> {
        let mut filter = Filter::default();
        (filter.since, filter.until, filter.status) = (self.since, self.until, self.status);
        (filter.opcode, filter.entry_type) = (self.opcode, self.entry_type);
        filter.target.clone_from(&self.target);
        filter.caller.clone_from(&self.caller);
        filter.member = self.member.as_deref().map(cmtp_client::text::name);
        filter.user.clone_from(&self.user);
        filter.peer.clone_from(&self.peer);
        let has_text = text.is_some();
        filter.text = text;
        check_unpacked(&self.source)?;
        let journal = open_journal(&self.source, self.keys.clone()).map_err(Failure::usage)?;
        if filter.needs_records() && !journal.has_keys() {
            let source = self.source.display();
            return Err(Failure::usage(anyhow!(
                "{source}: --text, --target, --caller, --member, --user and --peer search messages, which can't be read \
                 without their keys; pass --keys FILE"
            )));
        }
        let pruned = pruned_note(&journal, self.since.unwrap_or(0));
        let mut is_found = false;
        let progress = Progress::new(None);
        let tick = || progress.update(0, || "reading the journal".to_owned());
        let searched = ticking(tick, || {
            search_rows(journal, &filter, |row| {
                is_found = true;
                show(row, &progress)
            })
        });
        drop(progress);
        if let Some(name) = filter.member.filter(|_| !is_found && searched.is_ok()) {
            let name = terminal::printable(&name);
            terminal::say!(
                "cmtp: nothing matches a member named {name}; names are case-sensitive, and may have been erased"
            );
        }
        let unsearched =
            searched.map_err(|error| explain_keys(Failure::usage(error), self.keys.as_deref()))?;
        if unsearched > 0 {
            terminal::say!(
                "cmtp: warning: {} could not be fully searched; for the reasons, use `cmtp audit search --text`",
                count(unsearched, "message", "messages")
            );
        }
        if has_text {
            terminal::say!("cmtp: note: {}", Unsearched::MASKED_NOTE);
        }
        if let Some(note) = pruned {
            terminal::say!("cmtp: note: {note}");
        }
        Ok(())
    }

    fn print(&self, row: &Row) -> anyhow::Result<()> {
        Format { json: self.json }.print_item(&row.line(), &row.json())
    }
}

fn opcode(text: &str) -> anyhow::Result<Opcode> {
    Opcode::from_name(text).ok_or_else(|| anyhow!("expected an opcode such as 0xS or 0xSW"))
}

fn entry_type(text: &str) -> anyhow::Result<EntryType> {
    let known = EntryType::ALL.iter().find(|it| it.to_string() == text);
    known.copied().ok_or_else(|| {
        let all: Vec<_> = EntryType::ALL.iter().map(ToString::to_string).collect();
        anyhow!("expected one of: {}", all.join(", "))
    })
}
