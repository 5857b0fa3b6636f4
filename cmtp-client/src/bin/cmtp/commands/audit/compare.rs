//! `cmtp audit compare`.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use clap::{Args, ColorChoice};
use cmtp_client::audit::{
    Audit, AuditError, AuditOptions, AuditVerdict, Comparison, Difference, LostCall, UnknownWrite,
    compare, open_journal,
};
use cmtp_client::program::Progress;
use cmtp_client::{Paint, Style};
use cmtp_codec::PublicKey;
use cmtp_view::value;
use serde_json::{Value, json};

use crate::commands::audit::verdict;
use crate::commands::audit::verify::{PRINTED_FINDINGS_MAX, failure, is_known};
use crate::commands::verify;
use crate::exit::{Failure, Outcome};
use crate::output::Format;
use crate::{did_web, terminal};

/// Compare the journals of two peers, and name the forwarded calls on which they differ.
///
/// Audits both journals, and matches the calls that each node forwarded to the other by the serving
/// node's seal. It reports:
///
///   - a call that the server signed a receipt for, but that its journal lacks
///   - a write that the server executed, but that the forwarder's journal lacks
///   - a write that the server executed, but that the forwarder recorded as rejected
///   - a write that the server executed twice
///
/// For each write that the forwarder closed as outcome-unknown, it shows what the server did. The
/// journals may end at different times: calls after the end of one count as pending.
///
/// The verdict is one of:
///
///   sound       (exit 0)  the journals agree, and you trust both nodes
///   consistent  (exit 5)  they agree, but nothing ties one of them to a trusted node
///   invalid     (exit 4)  they differ, or one fails its audit; the output names the entry
///   empty       (exit 2)  no call between the nodes could be compared
///
/// Examples:
///
///   cmtp audit compare shop bank --keys shop.keys --keys bank.keys --pin DID --pin DID
///   cmtp audit compare ~/.local/share/cmtpd bank --keys bank.keys --pin DID --pin DID --json
///
/// Exits 2 if a journal is unreadable, or an archive's keys are missing.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Compare {
    /// One node's archive or data directory.
    #[arg(value_name = "ARCHIVE")]
    first: PathBuf,
    /// The other node's archive or data directory.
    #[arg(value_name = "OTHER-ARCHIVE")]
    second: PathBuf,
    /// DID of a node to trust, once for each node, in any order [default: the known node, if there
    /// is only one]
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin)]
    pin: Vec<PublicKey>,
    /// File with the keys of an archive's records, once for each archive, in any order.
    #[arg(long, value_name = "FILE")]
    keys: Vec<PathBuf>,
    #[command(flatten)]
    format: Format,
}

impl Compare {
    pub(crate) fn run(self, color: ColorChoice) -> Outcome {
        verify::check_known_nodes(self.pin.get(1))?;
        let (first, second) = (self.open(&self.first)?, self.open(&self.second)?);
        let nodes = [first.node(), second.node()];
        if let Some(pin) = self.pin.iter().find(|pin| !nodes.contains(pin)) {
            let [a, b] = nodes;
            return Err(Failure::invalid(anyhow!(
                "the journals belong to {a} and {b}, expected {pin}"
            )));
        }
        let progress = Progress::new(None);
        let compared = compare(first, second, |entries| {
            progress.update(entries, || format!("{entries} entries"));
        });
        drop(progress);
        let directions = compared.map_err(failure)?;
        let untrusted = nodes.into_iter().filter(|it| !self.pin.contains(it) && !is_known(it));
        let report = Report { directions, untrusted: untrusted.collect() };
        let text = report.text(terminal::style(&io::stdout(), color));
        self.format.print(text.trim_end(), &report.json())?;
        match report.directions.iter().find_map(|it| Some((it, it.differences.first()?))) {
            Some((Comparison { forwarder, server, .. }, first)) => {
                Err(Failure::invalid(anyhow!("calls from {forwarder} to {server}: {first}")))
            }
            // [AUD-24] An auditor MUST NOT report an empty comparison as a success.
            None if report.verdict() == AuditVerdict::Empty => Err(Failure::usage(anyhow!(
                "no call between these nodes could be compared; check that they are peers, and that \
                 both journals cover the same time"
            ))),
            None => Ok(verdict::exit(report.verdict())),
        }
    }

    /// Opens a journal with the key file whose header names its node, if there is one.
    fn open(&self, folder: &Path) -> Outcome<Audit> {
        let mut options = AuditOptions::default();
        for keys in &self.keys {
            match open_journal(folder, Some(keys.clone())) {
                Ok(_) => options.keys = Some(keys.clone()),
                Err(AuditError::NoKeys { .. }) => {}
                Err(error) => return Err(failure(error)),
            }
        }
        Audit::open(folder, &options).map_err(failure)
    }
}

struct Report {
    directions: [Comparison; 2],
    untrusted: Vec<PublicKey>,
}

impl Report {
    fn verdict(&self) -> AuditVerdict {
        if self.directions.iter().any(|it| it.findings > 0) {
            AuditVerdict::Invalid
        } else if self.directions.iter().all(Comparison::is_empty) {
            AuditVerdict::Empty
        } else if self.untrusted.is_empty() {
            AuditVerdict::Sound
        } else {
            AuditVerdict::Consistent
        }
    }

    fn text(&self, style: Style) -> String {
        let [Comparison { forwarder, server, .. }, _] = &self.directions;
        let mut out =
            format!("{}: {forwarder} and {server}\n", verdict::painted(self.verdict(), style));
        for node in &self.untrusted {
            out += &format!(
                "  nothing ties {node} to a node that you trust; get the node's DID from its \
                 operator and pass it with --pin\n"
            );
        }
        for direction in &self.directions {
            out += &direction_text(direction, style);
        }
        out
    }

    fn json(&self) -> Value {
        let mut totals = serde_json::Map::new();
        let [there, back] = self.directions.each_ref().map(Comparison::all_counts);
        for ((name, there), (_, back)) in there.zip(back) {
            totals.insert(name.to_owned(), json!(there + back));
        }
        json!({
            "verdict": self.verdict().name(),
            "counts": totals,
            "directions": self.directions.each_ref().map(direction_json),
        })
    }
}

fn direction_text(direction: &Comparison, style: Style) -> String {
    let Comparison { forwarder, server, differences, unknown, .. } = direction;
    let mut out = format!("calls from {forwarder} to {server}\n");
    if direction.all_counts().all(|(_, count)| count == 0) {
        return out + "  none\n";
    }
    for difference in differences.iter().take(PRINTED_FINDINGS_MAX) {
        let lost = lost_call(direction, difference).map_or_else(String::new, |it| {
            let target = value::printable(it.target.as_deref().unwrap_or("erased"));
            format!(", {}, {target}", value::time(it.time))
        });
        let id = difference.message_id.map(value::message_id);
        let id = id.map(|id| format!(" (message {id}{lost})"));
        let line = format!("{difference}{}", id.unwrap_or_default());
        out += &format!("  {}\n", style.paint(Paint::Red, &line));
    }
    let more = direction.findings.saturating_sub(PRINTED_FINDINGS_MAX as u64);
    if more > 0 {
        out += &format!("  and {more} more\n");
    }
    if let Some(time) = direction.server_restored.filter(|_| !direction.lost.is_empty()) {
        out += &format!("  the server was restored from a backup at {}\n", value::time(time));
    }
    for write in unknown.iter().take(PRINTED_FINDINGS_MAX) {
        let UnknownWrite { message_id, forwarder_index, result, server_entry, .. } = write;
        let entry =
            server_entry.map(|(index, status)| format!(" (entry {index}, status {status})"));
        let line = format!(
            "message {}: unknown at the forwarder (entry {forwarder_index}), {} at the server{}",
            value::message_id(*message_id),
            result.name().replace('-', " "),
            entry.unwrap_or_default()
        );
        out += &format!("  {}\n", style.paint(Paint::Yellow, &line));
    }
    if unknown.len() > PRINTED_FINDINGS_MAX {
        out += &format!("  and {} more; --json lists all\n", unknown.len() - PRINTED_FINDINGS_MAX);
    }
    for caveat in caveats(direction) {
        out += &format!("  {}\n", style.paint(Paint::Yellow, &caveat));
    }
    for (name, count) in direction.all_counts() {
        out += &format!("  {name} {count}\n");
    }
    out
}

/// [AUD-24] Returns a line for each kind of call that was not compared, and one for doubtful times.
fn caveats(direction: &Comparison) -> Vec<String> {
    let kinds = [
        (direction.pending, "call", "still open, or later than the end of the other journal"),
        (direction.erased, "call", "erased or expired at the forwarder"),
        (
            direction.erased_at_server,
            "write",
            "erased or expired at the server, possibly forwarded",
        ),
    ];
    let kinds = kinds.into_iter().filter(|(count, ..)| *count > 0);
    let line = |(count, noun, why): (u64, &str, &str)| {
        format!("not compared: {}: {why}", value::count(count, noun, &format!("{noun}s")))
    };
    let times = Some(direction.doubtful_times).filter(|it| *it > 0).map(|count| {
        format!("messages with a doubtful time in either journal: {count}; `cmtp audit verify` names the first")
    });
    kinds.map(line).chain(times).collect()
}

fn lost_call<'a>(direction: &'a Comparison, difference: &Difference) -> Option<&'a LostCall> {
    direction.lost.get(&difference.forwarder_index?)
}

fn direction_json(direction: &Comparison) -> Value {
    let finding = |it: &Difference| {
        json!({
            "kind": it.kind.name(),
            "forwarder_index": it.forwarder_index,
            "server_index": it.server_index,
            "message_id": it.message_id.map(value::message_id),
            "time": lost_call(direction, it).map(|it| value::time(it.time)),
            "target": lost_call(direction, it).and_then(|it| it.target.as_deref()),
            "text": it.kind.to_string(),
        })
    };
    let unknown = |it: &UnknownWrite| {
        json!({
            "message_id": value::message_id(it.message_id),
            "result": it.result.name(),
            "forwarder_index": it.forwarder_index,
            "server_index": it.server_entry.map(|(index, _)| index),
            "server_status": it.server_entry.map(|(_, status)| status),
        })
    };
    let counts = direction.all_counts().map(|(name, count)| (name.to_owned(), json!(count)));
    json!({
        "forwarder": direction.forwarder.to_string(),
        "server": direction.server.to_string(),
        "server_restored": direction.server_restored.map(value::time),
        "counts": counts.collect::<serde_json::Map<_, _>>(),
        "findings": direction.differences.iter().map(finding).collect::<Value>(),
        "caveats": caveats(direction),
        "unknown": direction.unknown.iter().map(unknown).collect::<Value>(),
    })
}
