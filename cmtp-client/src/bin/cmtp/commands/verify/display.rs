//! The text and the JSON of a verdict.

use cmtp_client::{MessageJson, Paint, Style};
use cmtp_codec::fleet::{Certificate, Pin};
use cmtp_codec::input::Total;
use cmtp_codec::{DecodeErrorKind, Grade, LogInclusion, ProcessVerdict};
use cmtp_spec::{FieldIndex, binding};
use cmtp_view::{
    Cut, Exchange, Input, InvalidCause, LayerGrades, Listed, PeerEvidence, Postdated, ProofVerdict,
    Report, ResponseDigest, SecretNames, StatusText, TimestampCheck, Unproved, listed_layers,
    omitted_text, printable, value,
};
use serde_json::{Value, json};

use crate::commands::verify::expected_request::with_advice;
use crate::commands::verify::partial;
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
        // Without a key list, the start of a stream has the same bytes as a truncated proof.
        ProofVerdict::Invalid { cause: InvalidCause::Damaged, fault }
            if fault.ends_with(&DecodeErrorKind::EndsEarly.to_string()) =>
        {
            format!(
                "{fault}; get a whole copy, or name it NAME.cmtp.part if it is the start of a stream"
            )
        }
        ProofVerdict::Invalid { cause: InvalidCause::Damaged, fault } if !fault.ends_with('?') => {
            format!("{fault}; the file was changed or damaged")
        }
        verdict => verdict.cause(),
    }
}

pub(crate) fn missing(unproved: Unproved) -> String {
    let advice = match unproved {
        Unproved::UnknownNode(_) => "; get the node's DID from its operator and pass it with --pin",
        Unproved::Incomplete => "; `cmtp collect` gets the ended call",
        Unproved::CompromisedKey => "; get a proof from the node: cmtp prove FILE URL",
        Unproved::RevokedNode => "; ask its operator for a new copy from `cmtp audit show --save`",
        Unproved::StampedBeforeTheft { .. } => {
            "; --accept-stamped accepts that, if the file meets all other options"
        }
        _ => "",
    };
    format!("{unproved}{advice}")
}

/// [RCP-22] Says where the user knows the signer. If that alone does not make it trusted, it adds the pin.
pub(crate) fn known_node(exchange: &Exchange) -> Option<String> {
    let addresses = Some(exchange.known_at.join(", ")).filter(|it| !it.is_empty())?;
    let advice = match exchange.unproved {
        Some(Unproved::UnpinnedNode(node)) => {
            format!("; if you expect that node, pass --pin {node}")
        }
        _ => String::new(),
    };
    Some(format!("the node is known at {}{advice}", printable(&addresses)))
}

/// Adds the addresses of [`known_node`] to JSON.
pub(crate) fn add_addresses(exchange: &Exchange, view: &mut Value) {
    if !exchange.known_at.is_empty() {
        view["known_at"] = json!(exchange.known_at);
    }
}

/// The lines under the verdict.
pub(super) struct Facts<'a> {
    pub(super) verdict: &'a ProofVerdict,
    pub(super) exchange: &'a Exchange,
    /// The results of the checks that the user asked for.
    pub(super) checked: Vec<String>,
    /// Whether to leave out what only a protocol engineer needs.
    pub(super) is_brief: bool,
    pub(super) style: Style,
}

/// Returns the text of `cmtp verify` for an exchange with no further checks.
pub(crate) fn text(verdict: &ProofVerdict, exchange: &Exchange) -> String {
    let style = Style::Plain;
    let facts = Facts { verdict, exchange, checked: Vec::new(), is_brief: true, style };
    format!("{}\n  {}", headline(verdict, exchange, style), facts.lines().join("\n  "))
}

impl Facts<'_> {
    pub(super) fn lines(self) -> Vec<String> {
        let Self { exchange, style, .. } = self;
        let message = &exchange.replay.message;
        let mut lines = self.parties();
        let target = message.origin().and_then(|origin| origin.text(FieldIndex::TARGET));
        if !self.is_brief {
            lines.push(format!(
                "target {}",
                target.map_or_else(|| "withheld".to_owned(), printable)
            ));
        }
        lines.extend(Input::of(&message.links).map(|input| format!("input of {input}")));
        let response = ResponseDigest::of(message).filter(|it| it.signed.length > 0);
        lines.extend(response.map(|digest| format!("response of {digest}")));
        let values = exchange.values().into_iter();
        lines.extend(values.map(|it| printable(&format!("value {} is {}", it.pointer, it.json))));
        lines.extend(self.checked.iter().cloned());
        let cut = Cut::of(&message.links).map(|it| it.to_string());
        for caveat in exchange.full_caveats() {
            // A cut changes the meaning of the status, so it comes first.
            let at = if cut.as_ref() == Some(&caveat) { self.is_brief.into() } else { lines.len() };
            lines.insert(at, style.paint(Paint::Yellow, &caveat));
        }
        let secrets = SecretNames::of(message).text().filter(|_| !self.is_brief);
        lines.extend(secrets.map(|names| format!("sent, but not part of the evidence: {names}")));
        lines.extend(self.log_and_times());
        if !self.is_brief && *self.verdict != partial::VERDICT {
            lines.extend(self.layers());
        }
        known_node(exchange).into_iter().chain(lines).collect()
    }

    /// Says who sent which request, and when.
    fn parties(&self) -> Vec<String> {
        let (replay, attestation) = (&self.exchange.replay, self.exchange.attestation());
        let message = &replay.message;
        let call = self.exchange.call();
        let mut lines = Vec::new();
        if self.is_brief {
            let api = call.request.map(|it| format!(" (API {})", printable(it.api)));
            lines.push(format!("{call}{}", api.unwrap_or_default()));
        }
        if let ProcessVerdict::Breaks(deviation) = &replay.process {
            lines.push(self.style.paint(Paint::Yellow, &format!("process violation: {deviation}")));
        }
        lines.extend(self.exchange.certificate.map(|Certificate { fleet, number, .. }| {
            format!("the signer is node {number} of {}", Pin::Fleet(fleet))
        }));
        if let Some(attestation) = &attestation {
            lines.push(format!("forwarder: {}", attestation.forwarder_text()));
            lines.push(format!("peer: {}", attestation.peer_text()));
        }
        lines.extend(call.request.filter(|_| !self.is_brief).map(|request| request.to_string()));
        lines.extend(replay.door().map(|door| door.to_string()));
        let user = message.links.get(1).and_then(|it| it.layer()?.literal(binding::LOGIN_USER));
        let user = user.filter(|_| attestation.is_none());
        lines.extend(
            user.map(|it| format!("the node says that the caller logged in as {}", printable(it))),
        );
        lines.extend(call.upstream_note());
        lines.extend(call.replaced_note());
        lines.extend(message.entry().map(|entry| {
            // The time is only as good as the key that signed it.
            let claim = if *self.verdict == ProofVerdict::Authentic { "" } else { "claims to be " };
            let signer = if attestation.is_some() { "forwarder" } else { "node" };
            let sealed =
                |time| format!("{claim}sealed at {} by the {signer}'s clock", value::time(time));
            match Postdated::of(message) {
                Some(it) => format!(
                    "{}, but at {} by its journal",
                    sealed(it.layer_time),
                    value::time(entry.time)
                ),
                None => sealed(entry.time),
            }
        }));
        lines
    }

    fn log_and_times(&self) -> Vec<String> {
        let Self { verdict, exchange, .. } = *self;
        let receipt = exchange.replay.message.seal.receipt.as_ref();
        // Chapter 13: the merge delay is 0 if there is no log.
        let has_log = receipt.is_none_or(|it| it.statement.merge_delay > 0);
        let mut lines = vec![match &exchange.replay.standing {
            LogInclusion::Promised if !has_log => "promised by a node that has no log".to_owned(),
            // The level of the receipt, such as (R1), ends the line.
            standing if self.is_brief => {
                let line = inclusion::describe(standing);
                line.rsplit_once(" (R").map_or(&*line, |(start, _)| start).to_owned()
            }
            standing => inclusion::describe(standing),
        }];
        lines.extend(exchange.time_notes());
        if exchange.timestamps.contains(&TimestampCheck::NotChecked) {
            lines.push(
                "to check a timestamp, pass its authority's root certificate with --tsa-roots"
                    .to_owned(),
            );
        }
        if *verdict == ProofVerdict::NotStamped && exchange.timestamps.is_empty() {
            lines.push(
                "there is no .stamp file beside this one; ask its sender for that".to_owned(),
            );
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
        lines
    }

    /// Returns the grade of each layer.
    fn layers(&self) -> Vec<String> {
        let (replay, attestation) = (&self.exchange.replay, self.exchange.attestation());
        let grades = LayerGrades::of(replay);
        let line = |listed| {
            let (number, link) = match listed {
                Listed::Layer(number, link) => (number, link),
                Listed::Omitted(run) => return omitted_text(&run),
            };
            let label = attestation
                .as_ref()
                .map_or_else(|| grades.label(number), |it| it.grade_label(number));
            let label = match self.verdict {
                _ if label != Grade::Unproved.as_str() => label,
                ProofVerdict::Accepted(Unproved::Exported) => "attested by the export",
                ProofVerdict::Accepted(_) => "sealed with the disowned key",
                _ => label,
            };
            format!(
                "{number} {}: {}",
                link.step(),
                self.style.paint(Paint::of(grades.grade(number)), label)
            )
        };
        listed_layers(&replay.message.links).into_iter().map(line).collect()
    }
}

/// Returns the first line: the verdict and its cause.
pub(super) fn headline(verdict: &ProofVerdict, exchange: &Exchange, style: Style) -> String {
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
        ProofVerdict::Consistent(Unproved::Incomplete) => return partial::headline(exchange),
        ProofVerdict::Consistent(_) => "consistent, not authentic",
        verdict => verdict.name(),
    };
    format!("{}: {}", style.paint(Paint::Yellow, name), cause(verdict, None))
}

/// Returns the JSON of `cmtp verify`.
pub(crate) fn json(report: &Report, pin: Option<Pin>) -> MessageJson<'_> {
    let Some(exchange) = report.valid().or(report.partial()) else {
        let mut view =
            json!({ "verdict": report.verdict.name(), "fault": cause(&report.verdict, pin) });
        if let ProofVerdict::Invalid { cause, .. } = report.verdict {
            view["cause"] = json!(cause.as_str());
        }
        return view.into();
    };
    let mut message = exchange_json(exchange, &report.verdict);
    let view = &mut message.members;
    if !report.verdict.is_success() {
        view["fault"] = json!(cause(&report.verdict, pin));
    }
    let total = |it: Total| json!({ "length": it.length, "sha256": it.digest.to_string() });
    view["response"] = json!(ResponseDigest::of(&exchange.replay.message).map(|digest| {
        let mut response = total(digest.signed);
        response["decompressed"] = json!(digest.decoded.map(total));
        response
    }));
    view["false_signers"] = json!(exchange.false_signers);
    view["missing"] = json!(exchange.unproved.map(missing));
    if let values @ [_, ..] = &exchange.values()[..] {
        view["values"] = values.iter().map(|it| (it.pointer.as_str(), it.json.as_str())).collect();
    }
    view["timestamps"] = exchange.timestamps.iter().map(TimestampCheck::json).collect();
    view["declared_stolen"] = json!(exchange.declared_stolen.map(value::time));
    view["peer_declared_stolen"] = json!(exchange.peer_declared_stolen().map(value::time));
    if let Some(exchange) = report.partial() {
        partial::describe(exchange, view);
    }
    message
}

/// Like [`cmtp_client::json`], which knows only the key lists in the message, and none of the user's checks.
pub(crate) fn exchange_json<'a>(exchange: &'a Exchange, verdict: &ProofVerdict) -> MessageJson<'a> {
    let mut message = MessageJson::of(&exchange.replay);
    let view = &mut message.members;
    view["verdict"] = json!(verdict.name());
    view["caveats"] = json!(exchange.full_caveats());
    add_addresses(exchange, view);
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
    message
}
