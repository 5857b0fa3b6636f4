//! The parties of an exchange, what its file proves, and how to verify that.

use cmtp_codec::{Grade, LogInclusion, PublicKey, Replay, Verdict};
use cmtp_spec::Step;
use maud::{Markup, html};

use crate::attestation::{Attestation, PeerEvidence};
use crate::layers::LayerGrades;
use crate::page::text::id;
use crate::page::{SavedFile, target_text};
use crate::{limits, value};

/// Renders the parties, the target and the state of the evidence.
pub(super) fn facts(replay: &Replay) -> Markup {
    let verdict = match replay.overall_verdict() {
        Verdict::Authentic => "Authentic",
        Verdict::Consistent => "Consistent, but not authentic",
    };
    html! {
        section.card {
            h2 { "Details" }
            dl.facts {
                div {
                    dt { "Caller" }
                    dd {
                        @if let Some(door) = replay.door() {
                            (value::printable(&door.to_string()))
                        } @else if replay.message.withholds_admission() {
                            "Withheld"
                        } @else if let Some(origin) = replay.message.links.first() {
                            (id(&origin.actor().to_string()))
                        }
                    }
                }
                div {
                    dt { "Node" }
                    dd { @if let Some(node) = node(replay) { (id(&node)) } @else { "Not in this file" } }
                }
                @if let Some(attestation) = Attestation::of(replay) {
                    div { dt { "Forwarder" } dd { (attestation.forwarder_text()) } }
                    div { dt { "Peer" } dd { (attestation.peer_text()) } }
                }
                div { dt { "Target" } dd { code { (target_text(replay)) } } }
                div { dt { "In the node's log" } dd { (log_status(&replay.standing)) } }
                div { dt { "Verdict of cmtp" } dd { (verdict) } }
            }
        }
    }
}

pub(super) fn proved(replay: &Replay) -> Markup {
    html! {
        section.card {
            h2 { "What the file proves" }
            ul { @for claim in proved_claims(replay) { li { (claim) } } }
        }
    }
}

pub(super) fn not_proved(replay: &Replay) -> Markup {
    html! {
        section.card {
            h2 { "What it does not prove" }
            ul { @for claim in limits::of(replay, None) { li { (claim) } } }
        }
    }
}

/// Renders the instructions for independent verification.
pub(super) fn instructions(replay: &Replay, file: Option<&SavedFile>) -> Markup {
    let name = value::printable(file.map_or("FILE", |file| &file.name));
    html! {
        section.card id="check" {
            h2 { "Verify the file" }
            p {
                "Open it in " code { "verify.html" } " from a source that you trust ("
                code { "cmtp verify --page" } " writes that page), or run:"
            }
            pre.command {
                "cmtp verify " (name) " --pin " (node(replay).as_deref().unwrap_or("DID"))
                @if let Some(peer) = sealing_peer(replay) { " --peer " (peer.to_string()) }
            }
            p {
                "Get the node's DID from its operator, not from this page."
                @if let Some(file) = file { " The file's SHA-256 is " (id(&file.digest.to_string())) "." }
            }
        }
    }
}

/// Describes whether a checkpoint of the node's log covers the exchange.
fn log_status(inclusion: &LogInclusion) -> String {
    match inclusion {
        LogInclusion::Unlogged => "No: the node did not log it.".to_owned(),
        LogInclusion::Promised => {
            "The node committed to logging it; this file has no proof.".to_owned()
        }
        LogInclusion::Logged { index, size } => {
            let entries = value::count(*size, "entry", "entries");
            format!("Yes: entry {index}, under a checkpoint of {entries}.")
        }
        LogInclusion::Witnessed { index, size, witnesses } => {
            let entries = value::count(*size, "entry", "entries");
            let witnesses = value::count(witnesses.len() as u64, "witness", "witnesses");
            format!("Yes: entry {index}, under a checkpoint of {entries}, with {witnesses}.")
        }
        _ => "The file has a proof, but no key to verify it.".to_owned(),
    }
}

fn proved_claims(replay: &Replay) -> Vec<Markup> {
    let mut proved =
        vec![html! { "Nothing in this exchange was changed since the node sealed it." }];
    if replay.verdict == Verdict::Authentic {
        proved.push(html! { "The node signed this response." });
    }
    // A service may sign every segment of a stream.
    let links = replay.message.links.iter().enumerate();
    for (number, link) in links.filter(|(_, link)| link.step() != Step::SEGMENT) {
        let key = || id(&link.actor().to_string());
        match replay.grade(number) {
            // [DOR-30] The key may be that of the node's own listener.
            Grade::SignedByCaller if replay.message.withholds_admission() => {}
            Grade::SignedByCaller | Grade::VouchedByNode
                if number == 0 && replay.door().is_some_and(|door| door.is_in_node) =>
            {
                proved.push(html! { "The node recorded exactly this request." });
            }
            Grade::SignedByCaller if replay.door().is_some() => {
                proved.push(
                    html! { "The door with the key " (key()) " signed exactly this request." },
                );
            }
            Grade::SignedByCaller => {
                proved.push(
                    html! { "The holder of the key " (key()) " signed exactly this request." },
                );
            }
            Grade::SignedByService if link.step() == Step::FORWARD => {
                proved.push(html! { "The forwarder's key " (key()) " signed step " (number) "." });
            }
            Grade::SignedByService => {
                proved.push(
                    html! { "The service with the key " (key()) " signed step " (number) "." },
                );
            }
            Grade::VouchedByNode | Grade::Unproved => {}
        }
    }
    let last_signed = LayerGrades::of(replay).last_signed_input();
    if let Some(last) = last_signed.filter(|_| replay.grade(0) == Grade::SignedByCaller) {
        proved.push(html! {
            "The input up to step " (last) " was " (replay.grade_label(0))
            ", and the node passed on at most the recorded input."
        });
    }
    if let Some(peer) = sealing_peer(replay) {
        proved.push(
            html! { "The peer " (id(&peer.to_string())) " signed its part of the response." },
        );
    }
    match &replay.standing {
        LogInclusion::Logged { index, .. } => {
            proved.push(html! { "It is entry " (index) " of the node's public log." });
        }
        LogInclusion::Witnessed { index, witnesses, .. } => {
            let names: Vec<_> = witnesses.iter().map(|(name, _)| value::printable(name)).collect();
            let names = names.join(", ");
            proved.push(html! { "It is entry " (index) " of the node's public log, witnessed by " (names) "." });
        }
        // There is no inclusion proof.
        _ => {}
    }
    proved
}

/// Returns the node's DID, if the file includes its key list.
fn node(replay: &Replay) -> Option<String> {
    replay.message.seal.keys.as_ref().map(|keys| keys.root.to_string())
}

/// Returns the peer's DID, if the check layer has its valid seal.
fn sealing_peer(replay: &Replay) -> Option<PublicKey> {
    Attestation::of(replay).filter(|it| it.evidence() == PeerEvidence::Sealed)?.forwarding().server
}
