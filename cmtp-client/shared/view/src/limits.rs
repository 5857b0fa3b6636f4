//! The things that an exchange does not prove, for every page that shows one.

use cmtp_codec::{Grade, Link, LogInclusion, Replay, Verdict};
use cmtp_spec::Step;

use crate::attestation::{Attestation, PeerEvidence};
use crate::http::SecretNames;
use crate::input::Input;
use crate::report::Exchange;
use crate::timestamps::TimestampCheck;

impl Exchange {
    /// Returns a sentence for each thing that the exchange does not prove.
    pub fn limits(&self) -> Vec<String> {
        of(&self.replay, Some(self))
    }
}

/// Returns a sentence for each thing that `replay` does not prove. `checked` is the result of a reader's own checks.
pub(crate) fn of(replay: &Replay, checked: Option<&Exchange>) -> Vec<String> {
    let mut open = Vec::new();
    let seal = &replay.message.seal;
    let keys = seal.keys.clone().and_then(|keys| keys.verify().ok());
    if replay.verdict == Verdict::Consistent && keys.is_some_and(|it| it.is_marked(&seal.key)) {
        open.push("That the node signed it: the key was replaced as possibly compromised.");
    }
    if replay.verdict == Verdict::Consistent {
        open.push(
            "That this is the node you expect: compare its DID with the one from its operator.",
        );
    }
    let grades = || (0..replay.message.links.len()).map(|number| replay.grade(number));
    if let Some(door) = replay.door() {
        open.push(match door.is_in_node {
            true => "That the user sent this request: the user signed nothing, so only the node attests it.",
            false => "That the user sent this request: the user signed nothing, so only the door attests it.",
        });
    } else if replay.grade(0) != Grade::SignedByCaller {
        open.push(
            "That the caller sent this request: it is unsigned, so only the node attests it.",
        );
    }
    let is_dispatched = replay.message.links.iter().any(|link| link.step() == Step::DISPATCH);
    let is_by_service = |(link, grade): (&Link, Grade)| {
        grade == Grade::SignedByService && link.step() != Step::FORWARD
    };
    if is_dispatched && !replay.message.links.iter().zip(grades()).any(is_by_service) {
        open.push(
            "That the service sent this response: it is unsigned, so only the node attests it.",
        );
    }
    match Attestation::of(replay).map(|it| it.evidence()) {
        None | Some(PeerEvidence::Served) => {}
        Some(PeerEvidence::Sealed) if checked.is_some_and(|it| it.is_peer_confirmed) => {}
        Some(PeerEvidence::Sealed) => open.push(
            "That this is the peer you expect: compare its DID with the one from its operator.",
        ),
        Some(_) => open.push(
            "That the peer received the request or responded: this is only the forwarder's claim.",
        ),
    }
    if Input::of(&replay.message.links).is_some() {
        open.push("That the caller had seen a response before it sent a piece of input.");
    }
    let stamps = checked.into_iter().flat_map(|it| &it.timestamps);
    let stamps = Vec::from_iter(stamps.filter_map(TimestampCheck::trusted));
    match replay.standing {
        LogInclusion::Witnessed { .. } => {}
        LogInclusion::Logged { .. } => open.push("That witnesses saw the same log."),
        _ if stamps.iter().any(|it| it.is_logged) => {}
        _ => open.push("That it is in the node's public log: no inclusion proof shows that."),
    }
    open.push("That no signing key was revoked later: only the node's latest key list shows that.");
    if !stamps.is_empty() {
        open.push("That no certificate of the timestamp authority was revoked.");
    }
    open.push("That the clocks were right: the caller and the node reported the times.");
    open.push("That the content is true, or which person holds a key.");
    let secrets = SecretNames::of(&replay.message).text().map(|names| {
        format!("The values of the secret headers, which were sent but not stored: {names}.")
    });
    open.into_iter().map(str::to_owned).chain(secrets).collect()
}
