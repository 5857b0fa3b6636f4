//! Which node attests which layers of a forwarded message. See `cmtp-spec/spec/34-mesh.md`.

use std::ops::Range;

use cmtp_codec::mesh::{FORWARDED_LAYERS, Forwarding};
use cmtp_codec::{KeyList, PublicKey, Replay, Verified};
use cmtp_spec::Status;

/// The two nodes of a forwarded message, and the layers that each attests.
#[derive(Clone, Debug)]
pub struct Attestation<'a> {
    replay: &'a Replay,
    forwarding: Forwarding,
    evidence: PeerEvidence,
}

/// The evidence that a forwarded message has of the peer's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerEvidence {
    /// The check layer has the peer's valid seal.
    Sealed,
    /// The check layer has a seal by a key that the peer has revoked.
    Revoked,
    /// The check layer has no seal, because the forwarder got no usable response.
    NoResponse,
    /// The check layer is withheld.
    Withheld,
    /// The forward layer rejected the request.
    NotSent,
    /// This is the peer's own copy of the message, so the final seal is the peer's.
    Served,
}

impl<'a> Attestation<'a> {
    /// Returns `None` unless the message has a forward layer.
    pub fn of(replay: &'a Replay) -> Option<Self> {
        let (forwarding, links) = (replay.forwarding()?, &replay.message.links);
        let evidence = match &forwarding.seal {
            _ if forwarding.is_served => PeerEvidence::Served,
            Some(_) if forwarding.vouched.is_empty() => PeerEvidence::Revoked,
            Some(_) => PeerEvidence::Sealed,
            None if links.get(FORWARDED_LAYERS - 1)?.status() >= Status::BAD_REQUEST => {
                PeerEvidence::NotSent
            }
            None if links.last()?.layer().is_none() => PeerEvidence::Withheld,
            None => PeerEvidence::NoResponse,
        };
        Some(Self { replay, forwarding, evidence })
    }

    /// [RCP-17] Also requires the peer's seal to be valid under `latest`, a key list of the peer.
    #[must_use]
    pub fn under(mut self, latest: &Verified<KeyList>) -> Self {
        if self.evidence == PeerEvidence::Sealed && !self.forwarding.holds_under(latest) {
            self.evidence = PeerEvidence::Revoked;
        }
        self
    }

    /// Returns the nodes and the peer's seal.
    pub const fn forwarding(&self) -> &Forwarding {
        &self.forwarding
    }

    /// Returns the evidence of the peer's response.
    pub const fn evidence(&self) -> PeerEvidence {
        self.evidence
    }

    /// Returns whether the peer attests the layers after the forward layer.
    pub(crate) const fn is_sealed_by_peer(&self) -> bool {
        matches!(self.evidence, PeerEvidence::Sealed | PeerEvidence::Served)
    }

    /// Returns the layers that the seal in the check layer proves to be the peer's.
    pub fn vouched(&self) -> Range<usize> {
        match self.evidence {
            PeerEvidence::Sealed => self.forwarding.vouched.clone(),
            _ => FORWARDED_LAYERS..FORWARDED_LAYERS,
        }
    }

    /// Like [`Replay::grade_label`], but takes [`Attestation::under`] into account.
    pub fn grade_label(&self, number: usize) -> &'static str {
        match self.evidence == PeerEvidence::Revoked && number >= FORWARDED_LAYERS {
            true => self.replay.grade(number).as_str(),
            false => self.replay.grade_label(number),
        }
    }

    /// Returns the reason that an authentic message does not prove a response of the peer
    /// `expected`. `attestation` is `None` for a message that was not forwarded.
    pub(crate) fn missing_peer(attestation: Option<&Self>, expected: PublicKey) -> Option<String> {
        let Some(attestation) = attestation else {
            return Some("the request was not forwarded".to_owned());
        };
        let sealer = attestation.replay.message.seal.keys.as_ref().map(|keys| keys.root);
        match (attestation.forwarding.server, attestation.evidence) {
            (Some(server), _) if server != expected => {
                Some(format!("the request was for the peer {server}, not {expected}"))
            }
            (_, PeerEvidence::Sealed) => None,
            (_, PeerEvidence::Served) if sealer == Some(expected) => None,
            (_, PeerEvidence::Served) => Some(format!("{expected} did not seal this copy")),
            _ => Some(attestation.peer_text()),
        }
    }

    /// Describes the forwarder's part in one line.
    pub fn forwarder_text(&self) -> String {
        let (node, count) = (name(self.forwarding.forwarder), self.replay.message.links.len());
        let vouched = self.vouched();
        match self.evidence {
            PeerEvidence::Served => {
                format!("{node} sent layers 1 and 2, according to the peer")
            }
            PeerEvidence::Sealed => {
                format!("{node} vouches for layers 1 and 2, and {}", layers(vouched.end..count))
            }
            _ => format!("{node} vouches for {}", layers(1..count)),
        }
    }

    /// Describes the peer's part in one line.
    pub fn peer_text(&self) -> String {
        let (node, count) = (name(self.forwarding.server), self.replay.message.links.len());
        let later = layers(FORWARDED_LAYERS..count);
        let claim = format!("only the forwarder claims {later}");
        match self.evidence {
            PeerEvidence::Served => format!("{node} vouches for {later}; this is its own copy"),
            PeerEvidence::Sealed => {
                let vouched = self.vouched();
                let mut own = self.replay.message.links.iter().skip(vouched.end);
                let note = match own.any(|link| link.status() != Status::NONE) {
                    true => "; the final status is the forwarder's",
                    false => "",
                };
                format!("{node} vouches for {}{note}", layers(vouched))
            }
            PeerEvidence::Revoked => format!("{node} has revoked the key of its seal; {claim}"),
            PeerEvidence::NoResponse => format!("no response from {node}; {claim}"),
            PeerEvidence::Withheld => format!("the seal of {node} is withheld; {claim}"),
            PeerEvidence::NotSent => {
                format!("no response from {node}; the forwarder says that it sent no request")
            }
        }
    }
}

impl PeerEvidence {
    /// Returns the name for JSON output.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sealed => "sealed",
            Self::Revoked => "revoked",
            Self::NoResponse => "no response",
            Self::Withheld => "withheld",
            Self::NotSent => "not sent",
            Self::Served => "served",
        }
    }
}

fn name(node: Option<PublicKey>) -> String {
    node.map_or_else(|| "(DID withheld)".to_owned(), |node| node.to_string())
}

fn layers(Range { start, end }: Range<usize>) -> String {
    match end.saturating_sub(start) {
        0 => "no layer".to_owned(),
        1 => format!("layer {start}"),
        2 => format!("layers {start} and {}", end - 1),
        _ => format!("layers {start} to {}", end - 1),
    }
}
