//! The text and the JSON of a verdict.

use cmtp_client::{Paint, Style};
use cmtp_codec::fleet::{Certificate, Pin};
use cmtp_codec::{Grade, LogInclusion};
use cmtp_spec::{FieldIndex, binding};
use cmtp_view::{
    Cut, Exchange, HttpRequest, Input, InvalidCause, LayerGrades, Listed, PeerEvidence,
    ProofVerdict, Report, SecretNames, StatusText, TimestampCheck, Unproved, listed_layers,
    omitted_text, printable, value,
};
use serde_json::{Value, json};

use crate::commands::verify::expected_request::with_advice;
use crate::{did_web, inclusion};

/// Returns the cause of a verdict, with the options or the command that resolve it.
pub(crate) fn cause(verdict: &ProofVerdict, pin: Option<Pin>) -> String {
    match verdict {
        ProofVerdict::Consistent(unproved) => missing(*unproved),
        ProofVerdict::Mismatch(mismatch) => with_advice(mismatch),
        ProofVerdict::Invalid { cause: InvalidCause::NotAProof, fault } => {
            format!("not a file from `cmtp call --save` or a proof link: {fault}")
        }
        ProofVerdict::Invalid { cause: InvalidCause::Peer(forwarder), fault } => format!(
            "the pinned node is this file's peer; pass it as --peer, and the forwarder as --pin \
             (the file names {forwarder}): {fault}"
        ),
        ProofVerdict::Invalid { cause: InvalidCause::OtherNode, fault } => {
            match pin.and_then(Pin::node).as_ref().and_then(did_web::explain_pin) {
                Some(pinned) => format!(
                    "{fault}; a proof from before a change of key needs the old did:key as --pin. \
                     {pinned}"
                ),
                None => format!(
                    "check the DID in --pin, because the file is intact but another node signed it ({fault})"
                ),
            }
        }
        ProofVerdict::Invalid { cause: InvalidCause::Damaged, fault } => {
            format!("{fault}; the file was changed or damaged")
        }
        verdict => verdict.cause(),
    }
}

pub(crate) fn missing(unproved: Unproved) -> String {
    let advice = match unproved {
        Unproved::UnknownNode(_) => "; get the node's DID from its operator and pass it with --pin",
        Unproved::CompromisedKey => "; get a proof from the node: cmtp prove FILE URL",
        Unproved::RevokedNode => "; ask its operator for a new copy from `cmtp audit show --save`",
        Unproved::StampedBeforeTheft { .. } => {
            "; --accept-stamped accepts that, if the file meets all other options"
        }
        _ => "",
    };
    format!("{unproved}{advice}")
}

/// Returns the verdict, and a line for each fact and each layer. `matched` confirms `--body`.
pub(super) fn text(
    verdict: &ProofVerdict,
    exchange: &Exchange,
    matched: Option<String>,
    style: Style,
) -> String {
    let (replay, attestation) = (&exchange.replay, exchange.attestation());
    let message = &replay.message;
    let mut lines = vec![headline(verdict, exchange, style)];
    lines.extend(Cut::of(&message.links).map(|cut| style.paint(Paint::Yellow, &cut.to_string())));
    lines.extend(exchange.certificate.map(|Certificate { fleet, number, .. }| {
        format!("the signer is node {number} of {}", Pin::Fleet(fleet))
    }));
    if let Some(attestation) = &attestation {
        lines.push(format!("forwarder: {}", attestation.forwarder_text()));
        lines.push(format!("peer: {}", attestation.peer_text()));
    }
    lines.extend(HttpRequest::of(message).map(|request| request.to_string()));
    lines.extend(replay.door().map(|door| door.to_string()));
    let user = message.links.get(1).and_then(|it| it.layer()?.literal(binding::LOGIN_USER));
    let user = user.filter(|_| attestation.is_none());
    lines.extend(
        user.map(|it| format!("the node says that the caller logged in as {}", printable(it))),
    );
    lines.extend(message.entry().map(|entry| {
        // The time is only as good as the key that signed it.
        let claim = if *verdict == ProofVerdict::Authentic { "" } else { "claims to be " };
        let signer = if attestation.is_some() { "forwarder" } else { "node" };
        format!("{claim}sealed at {} by the {signer}'s clock", value::time(entry.time))
    }));
    let target = message.origin().and_then(|origin| origin.text(FieldIndex::TARGET));
    lines.push(format!("target {}", target.map_or_else(|| "withheld".to_owned(), printable)));
    lines.extend(Input::of(&message.links).map(|input| format!("input of {input}")));
    lines.extend(
        exchange
            .values()
            .iter()
            .map(|it| printable(&format!("value {} is {}", it.pointer, it.json))),
    );
    lines.extend(matched);
    lines.extend(exchange.caveats().into_iter().map(|it| style.paint(Paint::Yellow, it)));
    let secrets = SecretNames::of(message).text();
    lines.extend(secrets.map(|names| format!("sent, but not part of the evidence: {names}")));
    // Chapter 13: the merge delay is 0 if there is no log.
    let has_log = message.seal.receipt.as_ref().is_none_or(|it| it.statement.merge_delay > 0);
    lines.push(match &replay.standing {
        LogInclusion::Promised if !has_log => "promised by a node that has no log".to_owned(),
        standing => inclusion::describe(standing),
    });
    lines.extend(exchange.time_notes());
    if exchange.timestamps.contains(&TimestampCheck::NotChecked) {
        lines.push(
            "to check a timestamp, pass its authority's root certificate with --tsa-roots"
                .to_owned(),
        );
    }
    if *verdict == ProofVerdict::NotStamped && exchange.timestamps.is_empty() {
        lines.push("there is no .stamp file beside this one; ask its sender for that".to_owned());
    }
    if exchange.existed_by().is_some()
        && matches!(
            verdict,
            ProofVerdict::Consistent(
                Unproved::CompromisedKey | Unproved::ExpiredKey | Unproved::RevokedNode
            )
        )
    {
        lines.push("a thief may have made this file; if you know that the key was declared stolen only after that timestamp, pass that time: --accept-stamped=TIME".to_owned());
    }
    let grades = LayerGrades::of(replay);
    for listed in listed_layers(&message.links) {
        let (number, link) = match listed {
            Listed::Layer(number, link) => (number, link),
            Listed::Omitted(run) => {
                lines.push(omitted_text(&run));
                continue;
            }
        };
        let label =
            attestation.as_ref().map_or_else(|| grades.label(number), |it| it.grade_label(number));
        let is_accepted =
            matches!(verdict, ProofVerdict::Accepted(_)) && label == Grade::Unproved.as_str();
        let label = if is_accepted { "sealed with the disowned key" } else { label };
        let grade = style.paint(Paint::of(grades.grade(number)), label);
        lines.push(format!("{number} {}: {grade}", link.step()));
    }
    lines.join("\n  ")
}

fn headline(verdict: &ProofVerdict, exchange: &Exchange, style: Style) -> String {
    let name = match verdict {
        ProofVerdict::Authentic => {
            let node = exchange.node.map(|node| node.to_string()).unwrap_or_default();
            let status = StatusText::headline(&exchange.replay.message);
            let cut =
                if exchange.is_cut() { ", and the stream was cut before its end" } else { "" };
            let authentic = style.paint(Paint::Green, verdict.name());
            return format!("{authentic}: signed by {node}; status {status}{cut}");
        }
        ProofVerdict::Accepted(unproved) => {
            let status = StatusText::headline(&exchange.replay.message);
            return format!(
                "{}: {unproved}; status {status}",
                style.paint(Paint::Yellow, verdict.name())
            );
        }
        ProofVerdict::Consistent(_) => "consistent, not authentic",
        verdict => verdict.name(),
    };
    format!("{}: {}", style.paint(Paint::Yellow, name), cause(verdict, None))
}

/// Returns the JSON of `cmtp verify`.
pub(crate) fn json(report: &Report, pin: Option<Pin>) -> Value {
    let Some(exchange) = report.valid() else {
        return json!({ "verdict": report.verdict.name(), "fault": cause(&report.verdict, pin) });
    };
    let mut view = exchange_json(exchange);
    view["missing"] = json!(exchange.unproved.map(missing));
    view["caveats"] = json!(exchange.caveats());
    if let values @ [_, ..] = &exchange.values()[..] {
        view["values"] = values.iter().map(|it| (it.pointer.as_str(), it.json.as_str())).collect();
    }
    view["timestamps"] = exchange.timestamps.iter().map(TimestampCheck::json).collect();
    view["declared_stolen"] = json!(exchange.declared_stolen.map(value::time));
    view["peer_declared_stolen"] = json!(exchange.peer_declared_stolen().map(value::time));
    if matches!(report.verdict, ProofVerdict::Accepted(_) | ProofVerdict::NotStamped) {
        view["verdict"] = json!(report.verdict.name());
    }
    view
}

/// Like [`cmtp_client::json`], which knows only the key lists in the message.
pub(crate) fn exchange_json(exchange: &Exchange) -> Value {
    let mut view = cmtp_client::json(&exchange.replay);
    if let Some(Certificate { fleet, number, .. }) = exchange.certificate {
        view["fleet"] = json!({ "id": Pin::Fleet(fleet).to_string(), "node": number });
    }
    if let Some(revoked) =
        exchange.attestation().filter(|it| it.evidence() == PeerEvidence::Revoked)
    {
        view["forwarding"]["evidence"] = json!(revoked.evidence().as_str());
        view["forwarding"]["vouched_by_peer"] = json!([]);
        for (number, layer) in view["layers"].as_array_mut().into_iter().flatten().enumerate() {
            layer["grade"] = json!(revoked.grade_label(number));
        }
    }
    view
}
