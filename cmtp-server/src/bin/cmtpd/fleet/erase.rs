//! `cmtpd fleet erase`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{ArgGroup, Args};
use cmtp_client::audit::search::{Filter, TargetPattern, UserCredentials};
use cmtp_client::text;
use cmtp_codec::Fqmn;
use cmtp_codec::http::ApiName;
use cmtp_server_ops::fleet::{ErasurePlan, FleetKey, PlannedMessage};
use cmtp_view::Extent;
use serde_json::json;

use crate::amounts::count;
use crate::erase::{FILTERS, TARGETS_SHOWN, with_exact_filters};
use crate::fleet::Settings;
use crate::output::Output;
use crate::terminal::{confirm, note};

/// Permanently erase calls on every node and in the archive, also those of retired nodes.
///
/// It takes the filters of `cmtpd erase`. Like `cmtpd erase --forget`, it leaves only the entries. It first
/// reads the whole archive, and shows what it will erase. Each node also erases the matching calls that it
/// has not uploaded yet, and may erase those of the next minute. A read that is still in flight is not covered.
///
///   cmtpd fleet erase --of orders/v1/users/ada --dry-run --config cmtpd.toml
///   cmtpd fleet erase --text zoe@example.com --ignore-case --config cmtpd.toml --key fleet.key
///   cmtpd fleet erase --user api_key/acme --config cmtpd.toml --key fleet.key
///
/// With only --user, remove the user's API key first, because a node postpones the erasure while it
/// still has that key.
///
/// The command does not wait for the nodes, and `cmtpd fleet status` exits 1 until the erasure is done. If a
/// message can't be fully searched, or has --text only within a longer word, the command lists it, requests
/// the erasure of the other messages and exits 1. It also lists each configuration or policy that names the
/// person, which stays in the journal, and exits 1.
///
/// --text does not search masked passwords and tokens. A warning counts the archived calls that have a mask
/// and are kept, and does not change the exit code.
#[derive(Args)]
#[command(
    verbatim_doc_comment,
    group = ArgGroup::new("selection").required(true).multiple(true).args(SELECTORS),
    mut_args(with_exact_filters),
)]
pub(super) struct Erase {
    /// Erase the calls to a path or a target, and to everything below it.
    #[arg(long, value_name = "TARGET", value_parser = subtree, conflicts_with = FILTERS)]
    of: Option<TargetPattern>,
    #[command(flatten)]
    filter: Filter,
    /// Let --text also match within a longer word, which may be another person's.
    #[arg(long, requires = "text")]
    within_words: bool,
    /// With --user, erase only the calls to this API. Required if several APIs have a key or a user of this name.
    #[arg(long = "for", value_name = "API", requires = "user")]
    api: Option<ApiName>,
    /// Print what would be erased and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    settings: Settings,
    /// File from `cmtpd fleet init`.
    #[arg(long, value_name = "FILE", required_unless_present = "dry_run")]
    key: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

impl Erase {
    pub(super) fn run(mut self) -> anyhow::Result<()> {
        self.filter.check()?;
        self.filter.extent = self.within_words.then_some(Extent::Anywhere);
        if let Some(target) = self.of {
            self.filter.target.push(target);
            let below = self.filter.below().unwrap_or_default();
            self.filter.target.extend(below.target);
        }
        let fleet = self.settings.open()?;
        let key = match self.key.filter(|_| !self.dry_run) {
            Some(path) => Some(FleetKey::load(&text::path(&path)?)?),
            None => None,
        };
        let plan = fleet.plan_erasure(&self.filter, self.api.as_ref())?;
        plan.warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
        let Some(key) = key else {
            self.output.print(&plan, describe(&plan, usize::MAX))?;
            return ensure_searched(&plan);
        };
        note(describe(&plan, TARGETS_SHOWN));
        let messages = count(plan.messages.len(), "message", "messages");
        ensure!(
            self.yes
                || confirm(&format!("permanently erase {messages}, and any newer that match"))?,
            "nothing was erased"
        );
        let id = fleet.order_erasure(&key, &plan)?.to_string();
        let text = format!("ordered erasure {id:.8}; `cmtpd fleet status` exits 0 once it is done");
        self.output.print(&json!({ "erasure": id }), text)?;
        ensure_searched(&plan)
    }
}

/// [ERA-10] Fails if a message that is kept may match, or a permanent entry does.
fn ensure_searched(plan: &ErasurePlan) -> anyhow::Result<()> {
    ensure!(
        plan.unsearched.is_empty(),
        "{} could not be fully searched, or matched only in part; check the listed entries with `cmtp audit show`, and erase \
         them with --id if they match",
        count(plan.unsearched.len(), "message", "messages")
    );
    // [DOR-38]
    ensure!(
        plan.rekeyed_credentials.is_empty(),
        "a fingerprint changes when a node joins, so these may be the same user; check each with `cmtp audit search --user`: {}",
        Vec::from_iter(plan.rekeyed_credentials.iter().map(String::as_str)).join(", ")
    );
    // [ERA-10]
    ensure!(
        plan.permanent.is_empty(),
        "the name stays forever in the nodes' settings or policies, at NODE/ENTRY {}",
        plan.permanent.join(", ")
    );
    Ok(())
}

/// Formats the plan, with at most `max` lines in each list.
fn describe(plan: &ErasurePlan, max: usize) -> String {
    let entry = |it: &PlannedMessage| format!("{}/{}", it.node, it.entry);
    let mut targets: BTreeMap<&str, usize> = BTreeMap::new();
    let mut senders: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for message in &plan.messages {
        let target = if message.target.is_empty() { "(redacted)" } else { &message.target };
        *targets.entry(target).or_default() += 1;
        senders.entry(&message.sender).or_default().push(entry(message));
    }
    let sender = |(sender, entries): (&&str, &Vec<String>)| {
        let shown = entries[..entries.len().min(max)].join(", ");
        let more = if entries.len() > max { ", …" } else { "" };
        format!("{:>8}  {sender}: {shown}{more}", entries.len())
    };
    let unsearched = |it: &PlannedMessage| {
        format!("  {}  {}: {}", entry(it), it.target, it.reason.as_deref().unwrap_or_default())
    };
    let mut lines = vec![format!("archived messages to erase: {}", plan.messages.len())];
    lines.extend(limited(targets.iter().map(|(it, count)| format!("{count:>8}  {it}")), max));
    if !senders.is_empty() {
        lines.push(format!("senders, with NODE/ENTRY of their messages: {}", senders.len()));
        lines.extend(limited(senders.iter().map(sender), max));
    }
    let (in_word, unread): (Vec<_>, Vec<_>) = plan.unsearched.iter().partition(|it| it.is_in_word);
    if !unread.is_empty() {
        lines.push(format!("messages that were not fully searched, kept: {}", unread.len()));
        lines.extend(limited(unread.into_iter().map(unsearched), max));
    }
    if !in_word.is_empty() {
        lines.push(format!(
            "messages with the text only within a longer word, kept without --within-words: {}",
            in_word.len()
        ));
        lines.extend(limited(
            in_word.iter().map(|it| format!("  {}  {}", entry(it), it.target)),
            max,
        ));
    }
    if !plan.credentials.is_empty() {
        lines.push(format!(
            "included without a name, because no archived call shows another user of the credential: {}",
            UserCredentials::listed(&plan.credentials)
        ));
    }
    lines.join("\n")
}

fn limited(lines: impl ExactSizeIterator<Item = String>, max: usize) -> Vec<String> {
    let rest = lines.len().saturating_sub(max);
    let more = (rest > 0).then(|| format!("  and {rest} more; --dry-run lists all"));
    lines.take(max).chain(more).collect()
}

/// Parses a target as `cmtpd erase --of` does.
fn subtree(typed: &str) -> anyhow::Result<TargetPattern> {
    const EXPECTED: &str = "expected a target such as orders/v1/users/ada; for a person, use --user, --caller or --text";
    // With one slash, it is more likely a user, for whom nothing would match.
    let path = if typed.matches('/').count() > 1 { text::subtree(typed)? } else { None };
    let target = match path {
        Some(target) => target,
        None => Fqmn::parse_target(typed).context(EXPECTED)?,
    };
    // A write opcode would leave the reads.
    let (opcode, resource) = target.target().split_once(':').context(EXPECTED)?;
    Ok(TargetPattern::parse(&format!("{}:{resource}", opcode.trim_end_matches('W')))?)
}

const SELECTORS: [&str; 13] = [
    "of", "since", "until", "target", "method", "writes", "status", "member", "caller", "user",
    "peer", "id", "text",
];
