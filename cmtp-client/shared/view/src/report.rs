//! The result of verifying a saved exchange.

use std::fmt;
use std::sync::Arc;

use cmtp_codec::fleet::Certificate;
use cmtp_codec::values::{Carrier, Value};
use cmtp_codec::{KeyList, LogInclusion, PublicKey, Replay, Verified};
use cmtp_spec::{SECOND, limits};

use crate::attestation::Attestation;
use crate::call::Call;
use crate::cut::Cut;
use crate::expected::Mismatch;
use crate::postdated::Postdated;
use crate::theft::Theft;
use crate::timestamps::{TimestampCheck, short_time};
use crate::value::printable;

/// The result of [`evaluate`](crate::evaluate).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The verdict. See [`ProofVerdict::is_success`].
    pub verdict: ProofVerdict,
    /// The content, if all hashes and signatures are valid. The steps may still be wrong or unknown.
    pub exchange: Option<Box<Exchange>>,
}

impl Report {
    /// Returns the content, unless the file is invalid or partial, or needs a newer version.
    pub fn valid(&self) -> Option<&Exchange> {
        let is_rejected = matches!(
            self.verdict,
            ProofVerdict::Invalid { .. } | ProofVerdict::NeedsNewerVersion(_)
        );
        self.exchange.as_deref().filter(|it| !is_rejected && !it.is_partial)
    }

    /// [STO-12] Returns the content of a partial file. The seal of its message is the last interim seal, so
    /// that message must not be stored again.
    pub fn partial(&self) -> Option<&Exchange> {
        self.exchange.as_deref().filter(|it| it.is_partial)
    }
}

/// The verdict on a saved exchange. It is displayed as its name and its cause.
///
/// The enum is exhaustive, so that no verifier can miss a case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProofVerdict {
    /// A trusted node signed the exchange, and it meets all expectations.
    Authentic,
    /// It is authentic, but the expected witnesses did not cosign its entry.
    NotWitnessed,
    /// It is authentic, but has no timestamp by a trusted authority.
    NotStamped,
    /// No trusted key attests it, but the verifier accepts an earlier timestamp, or the signer of its export.
    Accepted(Unproved),
    /// It is authentic, but lacks the seal of the expected peer for this reason.
    PeerMissing(String),
    /// All checks pass, but no trusted key attests it.
    Consistent(Unproved),
    /// It is the response to another request.
    Mismatch(Mismatch),
    /// The file has a part that only a newer version can verify.
    NeedsNewerVersion(String),
    /// The file is changed or damaged, or is from another node.
    Invalid {
        /// The category.
        cause: InvalidCause,
        /// The failed check.
        fault: String,
    },
}

impl ProofVerdict {
    /// Returns whether the exchange meets all expectations.
    pub const fn is_success(&self) -> bool {
        matches!(self, Self::Authentic | Self::Accepted(_))
    }

    /// Returns the words that start the verdict.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Authentic => "authentic",
            Self::NotWitnessed => "authentic, not witnessed",
            Self::NotStamped => "authentic, not timestamped",
            Self::Accepted(_) => "accepted",
            Self::PeerMissing(_) => "authentic, but not signed by the peer",
            Self::Consistent(Unproved::Incomplete) => "incomplete",
            Self::Consistent(_) => "consistent",
            Self::Mismatch(it) if it.is_withheld() => "not compared with this request",
            Self::Mismatch(_) => "not the response to this request",
            Self::NeedsNewerVersion(_) => "needs a newer version",
            Self::Invalid { .. } => "invalid",
        }
    }

    /// Returns the reason that the verdict is not [`ProofVerdict::Authentic`], or an empty text.
    pub fn cause(&self) -> String {
        match self {
            Self::Authentic => String::new(),
            Self::NotWitnessed => {
                "the policy's witnesses did not sign a checkpoint with it, or the policy does not list its log".to_owned()
            }
            Self::NotStamped => "it has no valid timestamp by a trusted authority".to_owned(),
            Self::Consistent(unproved) | Self::Accepted(unproved) => unproved.to_string(),
            Self::Mismatch(mismatch) => mismatch.to_string(),
            Self::PeerMissing(cause)
            | Self::NeedsNewerVersion(cause)
            | Self::Invalid { fault: cause, .. } => cause.clone(),
        }
    }
}

impl fmt::Display for ProofVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Authentic => f.write_str(self.name()),
            _ => write!(f, "{}: {}", self.name(), self.cause()),
        }
    }
}

/// The category of an invalid file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum InvalidCause {
    /// The file has another format.
    NotAProof,
    /// A hash or a signature is wrong.
    Damaged,
    /// Not used: such a file is unchanged, and has [`Unproved::ProcessViolation`].
    Process,
    /// The file is intact, but another node signed it. The expected DID may be mistyped.
    OtherNode,
    /// The expected node is the file's peer, and this forwarder signed the file.
    Peer(PublicKey),
}

impl InvalidCause {
    /// Returns the name for JSON output.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotAProof => "not-a-proof",
            Self::Damaged => "damaged",
            Self::Process => "process",
            Self::OtherNode | Self::Peer(_) => "other-node",
        }
    }
}

/// The reason that a valid exchange is not authentic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unproved {
    /// The seal has no receipt.
    #[error("the request was rejected before a token was accepted, so it has no receipt")]
    NoReceipt,
    /// The file is partial. [`Exchange::unproved`] says whether a trusted node has signed its layers.
    #[error("it is the start of a stream, and has no final seal")]
    Incomplete,
    /// Only the trusted signer of an export attests it. [`Exchange::unproved`] says why the node does not.
    #[error(
        "the trusted signer of its export attests it, but no trusted key of the node does; check the signer's name"
    )]
    Exported,
    /// The file names no node.
    #[error("it has no key list to tie the seal to a node")]
    NoKeyList,
    /// The verifier does not trust this node.
    #[error("its key list names {0}, which is not a known node")]
    UnknownNode(PublicKey),
    /// The verifier knows this node and others, and has pinned none. See [`Exchange::known_at`].
    #[error("its key list names {0}, which is one of several known nodes")]
    UnpinnedNode(PublicKey),
    /// The node's key lists conflict.
    #[error(
        "the node's key lists conflict: a newer one ends the sealing key before the time of this \
         seal, so another copy of the node or a thief of its key made it"
    )]
    ExpiredKey,
    /// The node has declared a theft.
    #[error(
        "the key that sealed it was replaced as possibly compromised, and nothing proves that the \
         seal is older"
    )]
    CompromisedKey,
    /// The steps break the process of the opcode. [`Replay::process`] has the deviation.
    #[error("its steps break the protocol's rules, so it may not show what happened")]
    ProcessViolation,
    /// The fleet has revoked the node.
    #[error(
        "its fleet has revoked the node that sealed it, and nothing proves that the seal is older"
    )]
    RevokedNode,
    /// The node has declared a theft, and a trusted timestamp is from before that.
    #[error(
        "it existed by {}, before the key that sealed it was declared stolen at {}",
        short_time(*stamped),
        short_time(*declared)
    )]
    StampedBeforeTheft {
        /// The time of the earliest trusted timestamp, in microseconds since 1970.
        stamped: u64,
        /// The time of the declaration.
        declared: u64,
    },
    /// A key list disowns the key, and a trusted timestamp is from before the verifier's own cutoff.
    #[error(
        "it existed by {}, before the time that you gave, {}; a newer key list disowns the key that sealed it",
        short_time(*stamped),
        short_time(*cutoff)
    )]
    StampedBeforeCutoff {
        /// The time of the earliest trusted timestamp, in microseconds since 1970.
        stamped: u64,
        /// [`TimestampOptions::cutoff`](crate::TimestampOptions::cutoff).
        cutoff: u64,
    },
    /// The expected peer disowns the key of its seal, and a trusted timestamp is from before that.
    #[error(
        "it existed by {}, and the peer's seal is disowned only from {}",
        short_time(*stamped),
        short_time(*before)
    )]
    StampedBeforePeerTheft {
        /// The time of the earliest trusted timestamp, in microseconds since 1970.
        stamped: u64,
        /// The verifier's cutoff, or else the time of the peer's declaration.
        before: u64,
    },
}

/// An exchange with valid hashes and signatures, and each objection to it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Exchange {
    /// The message.
    pub replay: Verified<Replay>,
    /// The node that the file names.
    pub node: Option<PublicKey>,
    /// The addresses of that node in [`Expectations::known_nodes`](crate::Expectations::known_nodes).
    pub known_at: Vec<String>,
    /// The node's certificate, if a fleet was expected.
    pub certificate: Option<Certificate>,
    /// The reason that it is not authentic.
    pub unproved: Option<Unproved>,
    /// The reason that it does not prove a response of the expected peer.
    pub peer_missing: Option<String>,
    /// The difference from the expected request.
    pub mismatch: Option<Mismatch>,
    /// The result for each timestamp.
    pub timestamps: Vec<TimestampCheck>,
    /// The time at which the node declared the sealing key stolen, if that applies to this seal.
    pub declared_stolen: Option<u64>,
    /// The witnesses and logs of the verifier's policy whose line in the checkpoint does not verify.
    pub false_signers: Vec<String>,
    pub(crate) peer_theft: Theft,
    /// The reason that a verifier may accept the exchange in spite of `peer_missing`.
    pub(crate) peer_finding: Option<Unproved>,
    pub(crate) has_lost_key: bool,
    pub(crate) is_partial: bool,
    /// Whether the verifier expects a peer, and that has signed.
    pub(crate) is_peer_confirmed: bool,
    pub(crate) peer_lists: Vec<Arc<Verified<KeyList>>>,
}

impl Exchange {
    /// [RCP-17] Returns the parts of a forwarded message, under all known key lists of the peer.
    pub fn attestation(&self) -> Option<Attestation<'_>> {
        let attestation = Attestation::of(&self.replay)?;
        Some(self.peer_lists.iter().fold(attestation, |attestation, list| attestation.under(list)))
    }

    /// [CLM-3] Returns the single values that a copy without the response's body discloses.
    pub fn values(&self) -> Vec<Value> {
        let links = &self.replay.message.links;
        // A body is the evidence, even if the node has signed another value beside it.
        let lacks_body =
            |it: &Carrier<'_>| links[it.number].layer().is_some_and(|it| it.data().is_none());
        Carrier::of(links).filter(lacks_body).into_iter().flat_map(Carrier::values).collect()
    }

    /// Returns the description of the call.
    pub fn call(&self) -> Call<'_> {
        Call::of(&self.replay.message.links)
    }

    /// Returns whether the response is a stream that ended early.
    pub fn is_cut(&self) -> bool {
        Cut::of(&self.replay.message.links).is_some()
    }

    /// Returns whether the request had a body that the node did not read.
    pub fn is_body_unread(&self) -> bool {
        self.call().is_body_unread()
    }

    /// Returns the facts that limit what the exchange shows, each as a clause. They include the withheld parts.
    pub fn caveats(&self) -> Vec<&'static str> {
        let is_peer_sealed = self.attestation().is_some_and(|it| it.is_sealed_by_peer());
        let mut caveats = self.call().caveats_with(is_peer_sealed);
        caveats.extend(
            self.is_partial
                .then_some("the file lacks the end of the call, and so its final status"),
        );
        caveats.extend(self.has_lost_key.then_some(
            "the node has signed another key list that lacks the sealing key, as after a restore from a backup",
        ));
        caveats.extend(Postdated::caveat(&self.replay.message));
        caveats
    }

    /// Like [`Exchange::caveats`], with the node's stated cause of a cut. The clauses are safe for a terminal.
    pub fn full_caveats(&self) -> Vec<String> {
        self.call().with_causes(self.caveats())
    }

    /// Returns the time at which the peer declared the key of its seal stolen.
    pub const fn peer_declared_stolen(&self) -> Option<u64> {
        self.peer_theft.declared
    }

    /// Returns the time of the earliest trusted timestamp, in microseconds since 1970.
    pub fn existed_by(&self) -> Option<u64> {
        self.timestamps.iter().filter_map(TimestampCheck::trusted).map(|it| it.time).min()
    }

    /// Returns sentences with the times that others than the node attest. They are safe for a terminal.
    pub fn time_notes(&self) -> Vec<String> {
        let mut notes: Vec<_> = self.timestamps.iter().map(ToString::to_string).collect();
        let sealed = self.replay.message.entry().map_or(0, |entry| entry.time);
        // [TSP-6]
        if self.existed_by().is_some_and(|time| sealed > time + limits::CLOCK_SKEW_MAX * SECOND) {
            let sealed = short_time(sealed);
            notes.push(format!(
                "the node's clock was wrong: its receipt has the later time {sealed}"
            ));
        }
        // [LOG-31]
        notes.extend(self.false_signers.iter().map(|name| {
            format!(
                "the checkpoint has a false signature in the name of {}, which does not count",
                printable(name)
            )
        }));
        let thefts = [("node", self.declared_stolen), ("peer", self.peer_theft.declared)];
        if let LogInclusion::Witnessed { witnesses, .. } = &self.replay.standing
            && thefts.iter().any(|(_, declared)| declared.is_some())
        {
            notes.extend(witnesses.iter().map(|(name, seconds)| {
                let time = short_time(seconds.saturating_add(1).saturating_mul(SECOND));
                format!("logged by {time}, says the witness {}", printable(name))
            }));
        }
        notes.extend(thefts.into_iter().filter_map(|(party, declared)| {
            let time = short_time(declared?);
            Some(format!(
                "the {party} declared the key stolen at {time}; only its operator attests that time"
            ))
        }));
        notes
    }

    pub(crate) fn missing_peer(&self, peer: PublicKey) -> Option<String> {
        Attestation::missing_peer(self.attestation().as_ref(), peer)
    }
}
