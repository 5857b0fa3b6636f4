//! [FLT-9] The audit of every node in a fleet's roster.

use std::time::Duration;

use anyhow::anyhow;
use clap::ColorChoice;
use cmtp_base::clock::{self, Micros};
use cmtp_client::Paint;
use cmtp_client::audit::{AuditOptions, AuditReport, AuditVerdict};
use cmtp_client::text::format_duration;
use cmtp_client_audit::archive::{Contents, StoredRoster};
use cmtp_client_audit::{keep_roster, kept_roster, roster_file};
use cmtp_codec::fleet::{NodeState, Pin, Roster, RosterNode};
use cmtp_codec::{PublicKey, Replay};
use cmtp_view::value::count;
use serde_json::{Value, json};

use crate::commands::audit::verdict;
use crate::commands::audit::verify::text::{TextFormat, skipped_checks};
use crate::commands::audit::verify::{Verify, failure, unread};
use crate::exit::{Failure, Outcome};
use crate::terminal::printable;

/// The result for a whole fleet.
struct FleetReport<'a> {
    roster: &'a Roster,
    /// The findings that concern no single journal.
    findings: Vec<String>,
    nodes: Vec<(&'a RosterNode, AuditReport)>,
    is_pinned: bool,
}

/// Audits all nodes of `contents`, which has a roster.
pub(super) fn audit(
    verify: &Verify,
    contents: Contents,
    options: AuditOptions,
    color: ColorChoice,
) -> Outcome {
    if verify.report.is_some() || options.key_list.is_some() || options.log_key.is_some() {
        return Err(anyhow!("--report, --key-list and --vkey are for one node; add --node").into());
    }
    let StoredRoster { roster, object } = pinned_roster(verify.pin, &contents)?;
    let is_pinned = verify.pin.is_some();
    let mut report = FleetReport { roster, findings: Vec::new(), nodes: Vec::new(), is_pinned };
    report.findings.extend(change(roster, &options)?);
    let is_unlisted = |replay: &Replay| signer(replay).is_none_or(|it| roster.find(&it).is_none());
    for (name, _) in options.receipts.iter().filter(|(_, replay)| is_unlisted(replay)) {
        report
            .findings
            .push(format!("{name}: the node that signed this proof is not in the roster"));
    }
    let is_active = |node: &RosterNode| node.state == NodeState::Active;
    if options.max_age.is_some() && !roster.nodes.iter().any(is_active) {
        report.findings.push("no node is active, so none meets --max-age".to_owned());
    }
    let mut first_failure = None;
    for (listed, archive) in roster.nodes.iter().zip(&contents.nodes) {
        let mut options = options.clone();
        options.pin = is_pinned.then_some(listed.did);
        options.max_age = options.max_age.filter(|_| is_active(listed));
        options.receipts.retain(|(_, replay)| signer(replay) == Some(listed.did));
        let about = |failure: Failure| failure.about(name(listed));
        let result = verify.examine(Some(archive), &options).map_err(about)?;
        let outcome = verify.conclude(&result, &options).map_err(about)?;
        if result.verdict() == AuditVerdict::Invalid {
            first_failure = first_failure.or(outcome.map_err(about).err());
        }
        report.nodes.push((listed, result));
    }
    if let Some(home) = options.home.as_ref().filter(|_| is_pinned && report.findings.is_empty()) {
        super::check_stored(home, "roster", keep_roster(home, &roster.fleet, &object.bytes))?;
    }
    verify.format.print(&report.text(TextFormat::new(color, verify.verbose)), &report.json())?;
    let unread = report.nodes.iter().map(|(_, it)| unread(it)).sum();
    verify.warn_of_unread(unread, contents.nodes.iter().find(|it| !it.reads_keys()));
    if let Some(finding) = report.findings.first() {
        return Err(Failure::invalid(anyhow!("{}: {finding}", verify.source)));
    }
    match first_failure {
        Some(failure) => Err(failure),
        None => verify.outcome(report.verdict()),
    }
}

/// If `pin` is a fleet, trusts the first node of `contents`, which that fleet must have listed.
pub(super) fn pin_node(
    pin: Option<Pin>,
    contents: &Contents,
    options: &mut AuditOptions,
) -> Outcome<()> {
    if pin.and_then(Pin::fleet).is_none() {
        return Ok(());
    }
    if let Some(change) = change(&pinned_roster(pin, contents)?.roster, options)? {
        return Err(Failure::invalid(anyhow!(change)));
    }
    options.pin = contents.nodes.first().map(|node| node.did);
    Ok(())
}

fn pinned_roster(pin: Option<Pin>, contents: &Contents) -> Outcome<&StoredRoster> {
    let missing = || {
        Failure::invalid(anyhow!(
            "the archive has no roster; it was deleted, or the URL is not the fleet's"
        ))
    };
    let stored = contents.roster.as_ref().ok_or_else(missing)?;
    let found = Pin::Fleet(stored.roster.fleet);
    match pin.filter(|pin| *pin != found) {
        Some(pin) => {
            Err(Failure::invalid(anyhow!("the roster belongs to {found}, expected {pin}")))
        }
        None => Ok(stored),
    }
}

/// [FLT-5] Returns the finding if `roster` may not follow that of the last audit.
fn change(roster: &Roster, options: &AuditOptions) -> Outcome<Option<String>> {
    let Some(home) = &options.home else { return Ok(None) };
    let kept = kept_roster(home, &roster.fleet).map_err(failure)?;
    let change = kept.and_then(|kept| roster.check_follows(&kept).err());
    Ok(change.map(|change| {
        let kept = roster_file(home, &roster.fleet);
        format!("since your last audit, {change}; to accept that, move {} away", kept.display())
    }))
}

impl FleetReport<'_> {
    fn verdict(&self) -> AuditVerdict {
        let mut parts = Vec::from_iter(self.nodes.iter().map(|(_, it)| it.verdict()));
        parts.extend((!self.findings.is_empty()).then_some(AuditVerdict::Invalid));
        match AuditVerdict::worst(&parts) {
            AuditVerdict::Sound if !self.is_pinned => AuditVerdict::Consistent,
            verdict => verdict,
        }
    }

    fn text(&self, format: TextFormat) -> String {
        let style = format.style;
        let verdict = self.verdict();
        let Roster { fleet, number, time, .. } = *self.roster;
        let gaps = self.nodes.iter().filter(|(_, it)| !it.exceptions().is_empty()).count();
        let gaps = match gaps > 0 && verdict.has_passed() {
            true => format!(", except for the gaps of {}", count(gaps, "node", "nodes")),
            false => String::new(),
        };
        let painted = verdict::painted(verdict, style);
        let mut lines = vec![format!("{painted}: {}{gaps}", Pin::Fleet(fleet))];
        if verdict == AuditVerdict::Consistent && !self.is_pinned {
            lines.push("nothing ties it to a fleet that you trust; get its ID from its operator and pass it with --pin".to_owned());
        }
        lines.extend(self.findings.iter().map(|it| style.paint(Paint::Red, &printable(it))));
        let age = Duration::from_secs(Micros(clock::now()).since(time).as_secs());
        lines.push(format!("roster {number}, signed {} ago", format_duration(age)));
        for (listed, report) in &self.nodes {
            let RosterNode { did, state, .. } = listed;
            let entries = report.summary.entries;
            let verdict = verdict::painted(report.verdict(), style);
            let gaps = report.exceptions();
            lines.push(format!(
                "{}: {verdict}, {entries} entries, {state}, {did}{gaps}",
                name(listed)
            ));
            let details = format.details(report).into_iter().chain(format.counts(report));
            lines.extend(details.map(|it| format!("  {it}")));
        }
        if self.is_pinned
            && verdict.has_passed()
            && self.nodes.iter().any(|(_, it)| !it.is_witnessed)
        {
            lines.push("no witness was checked: the data agrees with itself and with your earlier audits, but its operator could have rewritten the rest".to_owned());
        }
        let summaries = self.nodes.iter().map(|(_, it)| &it.summary).filter(|it| it.entries > 0);
        lines.extend(skipped_checks(&Vec::from_iter(summaries)));
        lines.push("completeness not checked: only a proof (--receipt) reveals a node that the roster omits".to_owned());
        lines.join("\n  ")
    }

    fn json(&self) -> Value {
        let node = |(listed, report): &(&RosterNode, AuditReport)| {
            let mut json = report.json();
            json["number"] = json!(listed.certificate.number);
            json["name"] = json!(listed.name);
            json["state"] = json!(listed.state.as_str());
            json
        };
        json!({
            "verdict": self.verdict().name(),
            "fleet": Pin::Fleet(self.roster.fleet).to_string(),
            "roster": { "number": self.roster.number, "time": self.roster.time },
            "findings": self.findings,
            "nodes": self.nodes.iter().map(node).collect::<Value>(),
            "completeness": "not checked",
        })
    }
}

fn name(node: &RosterNode) -> String {
    format!("node {} ({})", node.certificate.number, node.name)
}

fn signer(replay: &Replay) -> Option<PublicKey> {
    replay.message.seal.keys.as_ref().map(|keys| keys.root)
}
