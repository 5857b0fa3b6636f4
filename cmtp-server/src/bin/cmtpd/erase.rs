//! `cmtpd erase`.

use std::cell::RefCell;
use std::path::Path;

use anyhow::ensure;
use clap::{Arg, ArgGroup, Args};
use cmtp_client::audit::search::Filter;
use cmtp_client::program::Progress;
use cmtp_client::{Answer, Request, text};
use cmtp_codec::http::ApiName;
use cmtp_codec::journal::Degree;
use cmtp_codec::mesh::PeerList;
use cmtp_server_builtin::evidence::erase::Erased;
use cmtp_server_node::peer_files::read_peers;
use cmtp_server_ops::erasure::{
    CheckedSelection, ConnectionError, Erasure, NodeConnection, Notice, Options, Preview, Program,
    Subject,
};
use cmtp_view::Extent;
use futures::future::LocalBoxFuture;

use crate::amounts::count;
use crate::data::Data;
use crate::operator::Operator;
use crate::output::Output;
use crate::root::Root;
use crate::terminal::{confirm, note, print_line};

/// Permanently erase messages from the node's journal.
///
/// Erasing a message destroys its encryption keys, so it can never be read again. All entries,
/// receipts and checkpoints stay valid, and a new entry records the erasure. There are two degrees:
///
///   --redact   destroys fields, bodies and the recorded response. Each layer's
///              author, time and hashes remain, and can still be verified.
///   --forget   also destroys that metadata. Only the entry remains: type, status,
///              time, message ID and seal.
///
/// Identify each message by its seal, by the index of one of its entries, or by its ID, as shown by
/// `cmtp audit search --json` and `cmtp inspect`. If several messages share the ID, the command fails and
/// lists them.
///
///   cmtpd erase --redact 17 23
///   cmtpd erase --forget 0199c1d2-7a52-7b31-9d0e-5a4f6f7c2b11 --yes
///   cmtpd erase --redact "$(cmtp inspect response.cmtp --json | jq -r .seal.hash)" --yes --json
///
/// The filters of `cmtp audit search` erase the requests that this search lists. However, --text
/// selects only whole words, so ann@example.com does not select joann@example.com. If a message has the
/// text only within a longer word, or can't be fully searched, the command lists it, erases the others and
/// exits 1. --mentions also lists the messages that it can't search. The node's own records, such as logins
/// and earlier erasures, are erased only if --text, --target or --id selects them.
///
///   cmtpd erase --forget --text zoe@example.com --ignore-case --dry-run
///   cmtpd erase --forget --text zoe@example.com --ignore-case --reason 'ticket 4711'
///   cmtpd erase --redact --target 'orders/v1/cards/**' --method POST --until 2026-03-01
///
/// --text and --mentions do not search masked passwords and tokens, although a mask may cover other text
/// too. A warning counts the kept calls with a mask, and does not change the exit code. Read such a call
/// with `cmtpd unmask`, and erase it by its index.
///
/// --of erases the messages of a person, or of a target and everything below it: writes, reads and
/// rejected requests, by any caller. It first shows what it will destroy. A batch (cmtp batch) is
/// one message, so erasing one key erases the whole batch. Messages that only contain the same text
/// are listed but not erased, unless you add --mentions. A running node asks contracts to remove a
/// user's rows. They may decline, and the rows' earlier values stay until retention expires them.
///
///   cmtpd erase --forget --of 0xS:0x001:color --dry-run
///   cmtpd erase --forget --of 0xS:0x001:color --yes
///   cmtpd erase --forget --of did:key:z6Mk… --mentions
///
/// An open WebSocket, upload or gRPC call can't be erased. If one is selected, the command erases
/// the rest and exits 1. It names the caller and the command that ends the call. End the call, and then
/// repeat the erasure.
///
/// --user erases the calls of one user of the gateway or of a shared door. It ends their open
/// streams and duplex calls, but does not remove their API key or erase the access log. For a door's
/// own files, also run `cmtpd door erase`. A removed user's name in `cmtpd member list` is erased
/// too, and the user stays blocked. With further filters, it erases only the calls that match them.
///
///   cmtpd erase --forget --user api_key/billing --for orders
///
/// --name erases the requests that gave a name to a member or an invitation. The member keeps its
/// groups, or stays removed. --of erases a person's name too.
///
///   cmtpd erase --redact --name ada
///
/// A retry of an erased request gets status 410 and is not executed again. Erasing a write to State
/// also removes its value, unless the key has been overwritten since. Copies that callers saved
/// must be erased separately. The keys also survive in backups, and on file systems that retain old
/// versions (snapshots, copy-on-write).
///
/// A forwarded message is erased only on this node. The command names the peer that has a copy, and
/// the message ID to ask its operator for. To select the messages that this node forwarded, use
/// their full target, as in --of 0xP:z6Mk…:0xS:0x001:color.
///
/// A running node performs the erasure itself and keeps serving. That needs the root key, so pass
/// --root if it was exported.
///
/// In a cluster, the command names the members that have not finished, and exits 1. Repeat it on the
/// same member until it names none.
///
/// The journal keeps each configuration and policy forever. If one of them names the person, the command
/// erases the calls, lists those entries and exits 1.
///
/// A node with an archive in S3 erases there too, and the command waits for that. For a fleet, use
/// `cmtpd fleet erase`. On one of its nodes, --of, --name and the filters need --this-node.
///
/// Data that a restore has replaced is not erased. The command names its directory, and exits 1 until
/// you delete that.
///
/// --json prints one object per erased message, or one for the plan of --dry-run.
///
/// Exit codes: 0 on success; 1 if a message was not erased or is listed as not fully searched, a member or the archive has not confirmed, or the node's own entries name the person; 2 for a usage error.
#[derive(Args)]
#[command(
    verbatim_doc_comment,
    group = ArgGroup::new("degree").required(true),
    mut_args(with_exact_filters),
)]
pub(crate) struct Erase {
    /// Destroy the content: fields, bodies, salts.
    #[arg(long, group = "degree")]
    redact: bool,
    /// Destroy the content, and also each layer's author, time and hashes.
    #[arg(long, group = "degree")]
    forget: bool,
    /// Messages to erase, each as a seal (64 hex digits), an entry index, or a message ID (32 hex
    /// digits, hyphens optional).
    #[arg(value_name = "SEAL|INDEX|ID", required_unless_present_any = ["of", "name", FILTERS], conflicts_with = FILTERS)]
    message: Vec<String>,
    /// Erase all messages of a person (did:key:z6Mk…) or of a target (0xS:0x001:color).
    #[arg(long, value_name = "DID|TARGET", conflicts_with_all = ["message", FILTERS])]
    of: Option<Subject>,
    /// Erase a name that was given with `cmtpd member`.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["message", "of", FILTERS])]
    name: Option<String>,
    #[command(flatten)]
    filter: Filter,
    /// Let --text also match within a longer word, which may be another person's.
    #[arg(long, requires = "text")]
    within_words: bool,
    /// With --user, erase only the calls to this API. Required if several APIs have a key of that name.
    #[arg(long = "for", value_name = "API", requires = "user")]
    api: Option<ApiName>,
    /// With --of, also erase other messages that contain the DID, the target without its opcode, or
    /// its HTTP path. The last segment must be whole.
    #[arg(long, conflicts_with_all = ["message", "text"])]
    mentions: bool,
    /// With --of, --name or filters, print what would be erased and change nothing.
    #[arg(long, conflicts_with = "message")]
    dry_run: bool,
    /// Record this reason, such as a ticket number, of up to 200 characters. Don't name the person. The
    /// node must be running.
    #[arg(long, value_name = "TEXT", value_parser = short_reason)]
    reason: Option<String>,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    root: Root,
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    output: Output,
}

/// The erasure's access to the running node and to the terminal.
struct Command<'a> {
    data: &'a Path,
    root: &'a Root,
    spinner: RefCell<Option<Progress>>,
}

impl Erase {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let options = self.options().check()?;
        // Fails if there is no journal, instead of creating one.
        let (_, keys) = self.data.journal()?;
        let directory = self.data.directory()?;
        let command = Command { data: &directory, root: &self.root, spinner: RefCell::default() };
        let erasure = Erasure::new(options, &directory, keys.public(), &command);
        if self.dry_run {
            return self.print_preview(erasure.preview()?);
        }
        let selection = erasure.select()?;
        if let Some(plan) = selection.plan() {
            note(plan.text(TARGETS_SHOWN));
        }
        let selection = selection.check()?;
        self.confirm(&selection)?;
        let outcome = selection.erase()?;
        // The names are a convenience, and the erasure is done by now.
        let peers = read_peers(&directory).unwrap_or_default();
        for erased in outcome.erased() {
            self.output.print(erased, describe(erased) + &describe_copy(erased, &peers))?;
        }
        Ok(outcome.wait()?)
    }

    fn options(&self) -> Options {
        let mut filter = self.filter.clone();
        filter.extent = self.within_words.then_some(Extent::Anywhere);
        Options {
            degree: if self.forget { Degree::Forget } else { Degree::Redact },
            messages: self.message.clone(),
            of: self.of.clone(),
            name: self.name.clone(),
            filter,
            api: self.api.clone(),
            with_mentions: self.mentions,
            reason: self.reason.clone(),
        }
    }

    fn print_preview(&self, preview: Preview<'_>) -> anyhow::Result<()> {
        if let Some(plan) = preview.plan {
            print_line(if self.output.is_json() { plan.json() } else { plan.text(usize::MAX) })?;
        }
        match preview.gap {
            Some(gap) => Err(gap.into()),
            None => Ok(()),
        }
    }

    fn confirm(&self, selection: &CheckedSelection<'_>) -> anyhow::Result<()> {
        if self.yes || selection.is_idle() {
            return Ok(());
        }
        let word = if self.forget { "forget" } else { "redact" };
        let description = match self.message.is_empty() {
            true => count(selection.messages().len(), "message", "messages"),
            false => self.message.join(", "),
        };
        ensure!(confirm(&format!("permanently {word} {description}"))?, "nothing was erased");
        Ok(())
    }
}

impl Program for Command<'_> {
    fn connect(&self) -> LocalBoxFuture<'_, Result<Box<dyn NodeConnection>, ConnectionError>> {
        Box::pin(async {
            let operator = Operator::root(self.data, self.root, usize::MAX).await?;
            Ok(Box::new(operator) as Box<dyn NodeConnection>)
        })
    }

    fn notify(&self, notice: Notice<'_>) {
        note(notice);
    }

    fn reads(&self, entry: Option<u64>) {
        let mut spinner = self.spinner.borrow_mut();
        match entry {
            None => *spinner = None,
            Some(entry) if (entry + 1).is_multiple_of(ENTRIES_PER_UPDATE) => {
                let spinner = spinner.get_or_insert_with(|| Progress::new(None));
                spinner.update(entry, || format!("reading entry {entry}"));
            }
            Some(_) => {}
        }
    }
}

impl NodeConnection for Operator {
    fn exchange(&self, request: Request) -> LocalBoxFuture<'_, Result<Answer, ConnectionError>> {
        Box::pin(async { Ok(Self::exchange(self, request).await?) })
    }

    fn body_max(&self) -> u64 {
        Self::body_max(self)
    }

    fn close(self: Box<Self>) -> LocalBoxFuture<'static, ()> {
        Box::pin(Self::close(*self))
    }
}

fn describe(Erased { seal, erased, entries, noted, again, inner_calls, .. }: &Erased) -> String {
    let entries = match &entries[..] {
        [first, .., last] if entries.len() > ENTRIES_SHOWN => {
            format!("{first} to {last} ({} of them)", entries.len())
        }
        _ => entries.iter().map(u64::to_string).collect::<Vec<_>>().join(", "),
    };
    let before = if *again { " before" } else { "" };
    let inner = match inner_calls.len() {
        0 => String::new(),
        1 => ", and its inner call".to_owned(),
        count => format!(", and its {count} inner calls"),
    };
    format!("{erased}{before}: {seal}, entries {entries}{inner}; recorded in entry {noted}")
}

/// [ERA-11] Returns a further line for a forwarded message, and nothing for any other.
fn describe_copy(erased: &Erased, peers: &PeerList) -> String {
    let (Some(did), Some(id)) = (&erased.peer, &erased.message_id) else { return String::new() };
    let known = peers.peers().iter().find(|peer| peer.did.to_string() == *did);
    let peer = known.map_or_else(|| did.clone(), |peer| format!("{} ({did})", peer.name));
    format!("\n  the peer {peer} has its own copy; ask its operator to erase message ID {id}")
}

/// Restricts an option of [`Filter`]. A part of a DID or of an ID is enough for a search, but could select
/// anything.
pub(crate) fn with_exact_filters(option: Arg) -> Arg {
    match option.get_id().as_str() {
        "caller" => option.value_parser(whole_did).help("Only requests from this caller"),
        "text" => option.value_parser(visible_text).help(
            "Only requests with this text as whole words in a path, query, header, body or WebSocket message of either side",
        ),
        "id" => option
            .value_parser(whole_id)
            .help("Only the message with this ID or link from cmtp-proof"),
        _ => option,
    }
}

fn short_reason(typed: &str) -> Result<String, String> {
    let reason = typed.trim();
    let is_valid = (1..=REASON_MAX).contains(&reason.chars().count());
    is_valid
        .then(|| reason.to_owned())
        .ok_or_else(|| format!("expected 1 to {REASON_MAX} characters"))
}

fn visible_text(typed: &str) -> Result<String, &'static str> {
    let is_blank = typed.trim().is_empty();
    (!is_blank).then(|| typed.to_owned()).ok_or("expected text other than white space")
}

fn whole_did(typed: &str) -> Result<String, text::BadDid> {
    Ok(text::did(typed)?.to_string())
}

fn whole_id(typed: &str) -> Result<String, &'static str> {
    let digits = text::id_digits(typed).ok().filter(|digits| digits.len() == 32);
    digits.ok_or("expected a whole message ID, or a link from cmtp-proof")
}

/// The group that clap makes of the options of [`Filter`].
pub(crate) const FILTERS: &str = "Filter";
/// Characters of a reason.
const REASON_MAX: usize = 200;
/// Maximum number of entries that are listed for one message. `--json` has all.
const ENTRIES_SHOWN: usize = 20;
/// Maximum lines in each list above the prompt. `--dry-run` shows all.
pub(crate) const TARGETS_SHOWN: usize = 10;
/// A journal with fewer entries is read without a spinner.
const ENTRIES_PER_UPDATE: u64 = 256;
