//! The verdict on a saved exchange. Every verifier displays the result of [`evaluate`].

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::fleet::{Certificate, Pin, Roster};
use cmtp_codec::log::Policy;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{
    DecodeErrorKind, Fault, KeyList, KeyStatus, Link, LogInclusion, Message, Place, ProcessVerdict,
    PublicKey, Replay, Unverified, Verdict, Verified, read_partial, without_unknown_parts,
};
use cmtp_spec::{FieldIndex, binding};

use crate::expected::Mismatch;
use crate::partial;
use crate::report::{Exchange, InvalidCause, ProofVerdict, Report, Unproved};
use crate::theft::{Theft, weigh_timestamps};
use crate::timestamps::TimestampOptions;

/// The keys that a verifier trusts, and the properties that it expects of an exchange.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Expectations<'a> {
    /// The node that must have signed the exchange.
    pub node: Option<PublicKey>,
    /// The fleet that must have certified the signing node, in place of `node`.
    pub fleet: Option<PublicKey>,
    /// Rosters of trusted fleets. They name the revoked nodes.
    pub rosters: Vec<Arc<Verified<Roster>>>,
    /// The known nodes, each with its addresses. Without a pin, see [`Expectations::knows_only`].
    pub known_nodes: BTreeMap<PublicKey, Vec<String>>,
    /// Key lists of any nodes. Those of the exchange's node and peer apply, beside the file's own.
    pub key_lists: Vec<Arc<Verified<KeyList>>>,
    /// The witnesses that must have cosigned.
    pub witnesses: Option<Arc<Policy>>,
    /// The exchange's timestamps, and the authorities to trust.
    pub timestamps: TimestampOptions,
    /// The peer that must have served the request.
    pub peer: Option<PublicKey>,
    /// The comparison with the expected request, such as [`ExpectedRequest::check`].
    ///
    /// [`ExpectedRequest::check`]: crate::ExpectedRequest::check
    pub request: Option<RequestCheck<'a>>,
    /// Whether the file's name ends in `.cmtp.part`. Otherwise it counts as partial only if it begins with a key list.
    pub may_be_partial: bool,
    /// [EXP-9] Whether the file comes from an intact export whose signer the verifier trusts.
    pub is_exported: bool,
}

/// A comparison of an exchange with the request that a user expects.
pub type RequestCheck<'a> = &'a dyn Fn(&Replay) -> Result<(), Mismatch>;

impl Expectations<'_> {
    /// Expects an exchange that `node` has signed.
    pub fn of_node(node: PublicKey) -> Self {
        Self::of(Pin::Node(node))
    }

    /// Expects an exchange that this node has signed, or a node of this fleet.
    pub fn of(pin: Pin) -> Self {
        Self { node: pin.node(), fleet: pin.fleet(), ..Self::default() }
    }

    /// [RCP-22] Returns whether `node` is the only known node, and so is trusted without a pin.
    ///
    /// Any node can serve an API under any name, so one of several could pass for another.
    pub fn knows_only(&self, node: &PublicKey) -> bool {
        self.known_nodes.keys().eq([node])
    }

    /// Adds a key list of the expected node, its peer or a node of the fleet, or the fleet's roster.
    /// Returns `false` if `file` is none of them.
    pub fn add_key_list(&mut self, file: Bytes) -> bool {
        if let Some(roster) = Roster::verify(&file).ok().filter(|it| Some(it.fleet) == self.fleet) {
            self.rosters.push(Arc::new(roster));
            return true;
        }
        let list = KeyList::from_bytes(file).ok().and_then(|list| list.verify().ok());
        let is_expected = |list: &Verified<KeyList>| {
            [self.node, self.peer].contains(&Some(list.root)) || self.certificate(list).is_some()
        };
        list.filter(is_expected).map(|list| self.key_lists.push(Arc::new(list))).is_some()
    }

    /// Returns the position of the one of `all` whose fleet the stored message in `file` names, or else its
    /// node. It verifies nothing.
    pub fn select(all: &[Self], file: &Bytes) -> Option<usize> {
        let message = decode(file);
        let list = message.as_ref().and_then(|it| it.seal.keys.as_ref());
        let by_fleet =
            list.and_then(|list| all.iter().position(|it| it.certificate(list).is_some()));
        let is_nodes = |it: &Self| match it.node {
            Some(node) => list.is_some_and(|list| list.root == node),
            None => it.fleet.is_none(),
        };
        by_fleet.or_else(|| all.iter().position(is_nodes))
    }

    /// Like [`Expectations::select`], but always chooses one. The order of `all` does not change the verdict.
    pub fn choose(all: &[Self], file: &Bytes) -> usize {
        // Without a key list, the origin names the node.
        let by_audience = || {
            let audience = decode(file)?.origin()?.key(FieldIndex::AUDIENCE)?;
            all.iter().position(|it| it.node == Some(audience))
        };
        let any_fleet = || all.iter().position(|it| it.fleet.is_some());
        match all.len() {
            0 | 1 => 0,
            _ => Self::select(all, file).or_else(by_audience).or_else(any_fleet).unwrap_or(0),
        }
    }

    /// [FLT-6] Returns a copy with the rosters of `all`. A revocation also counts if the node itself is pinned.
    #[must_use]
    pub fn with_rosters_of(&self, all: &[Self]) -> Self {
        let rosters = all.iter().flat_map(|it| it.rosters.iter().cloned()).collect();
        Self { rosters, ..self.clone() }
    }

    /// Returns whether `node`, whose key list is `list`, is pinned, or else is the only known node.
    fn trusts(&self, node: &PublicKey, list: Option<&KeyList>) -> bool {
        match (self.node, self.fleet) {
            (None, None) => self.knows_only(node),
            _ => self.node == Some(*node) || list.is_some_and(|it| self.certificate(it).is_some()),
        }
    }

    fn disowns(&self, node: &PublicKey, replay: &Verified<Replay>) -> bool {
        self.rosters.iter().any(|roster| roster.disowns(node, replay))
    }

    /// Returns the certificate in `list`, if it is from the expected fleet.
    fn certificate(&self, list: &KeyList) -> Option<Certificate> {
        let fleet = self.fleet?;
        Certificate::of(list).filter(|certificate| certificate.fleet == fleet)
    }
}

impl std::fmt::Debug for Expectations<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { node, peer, .. } = self;
        f.debug_struct("Expectations")
            .field("node", node)
            .field("peer", peer)
            .finish_non_exhaustive()
    }
}

/// Verifies a saved exchange.
pub fn evaluate(file: impl Into<Bytes>, expected: &Expectations<'_>) -> Report {
    let file = file.into();
    let known_parts = without_unknown_parts(&file);
    let has_unknown_parts = known_parts.is_some();
    let file = known_parts.unwrap_or(file);
    let partial = partial::verify(&file, expected).map_err(|it| invalid(InvalidCause::Damaged, it));
    let is_partial = matches!(partial, Ok(Some(_)));
    match partial.transpose().unwrap_or_else(|| verify(read(file)?, expected)) {
        Err(verdict) => Report { verdict, exchange: None },
        // [STO-11] The unknown parts could restrict the rest, so none of it is shown.
        Ok(_) if has_unknown_parts => {
            Report { verdict: newer("a frame or an item"), exchange: None }
        }
        Ok(replay) => report(replay, is_partial, expected),
    }
}

/// Like [`evaluate`] for the stored form of `message`, but without a copy of its bodies.
pub fn evaluate_message(message: &Message, expected: &Expectations<'_>) -> Report {
    let message = message.reread().map_err(|error| invalid(InvalidCause::Damaged, error));
    match message.and_then(|message| verify(message, expected)) {
        Err(verdict) => Report { verdict, exchange: None },
        Ok(replay) => report(replay, false, expected),
    }
}

fn report(replay: Verified<Replay>, is_partial: bool, expected: &Expectations<'_>) -> Report {
    let exchange = examine(replay, is_partial, expected);
    Report { verdict: decide(&exchange, expected), exchange: Some(Box::new(exchange)) }
}

/// Decodes a stored message without verifying it.
fn decode(file: &Bytes) -> Option<Message> {
    let known_parts = without_unknown_parts(file).unwrap_or_else(|| file.clone());
    let partial = || read_partial(known_parts.clone()).ok().flatten();
    Unverified::from_stored(known_parts.clone())
        .ok()
        .or_else(partial)
        .map(Unverified::into_untrusted)
}

/// Decodes a whole stored message.
fn read(file: Bytes) -> Result<Unverified<Message>, ProofVerdict> {
    if !file.starts_with(&binding::STORED_MAGIC) {
        let fault = "it lacks the magic bytes of a proof; download the .cmtp file again with \
                     `curl -f -o FILE`, or ask for it as an unchanged attachment";
        return Err(invalid(InvalidCause::NotAProof, fault));
    }
    Unverified::from_stored(file).map_err(|error| match error.error.kind {
        DecodeErrorKind::UnknownVersion if error.place.is_none() => newer("a version number"),
        _ => invalid(InvalidCause::Damaged, error),
    })
}

/// Checks hashes, signatures and keys.
fn verify(
    message: Unverified<Message>,
    expected: &Expectations<'_>,
) -> Result<Verified<Replay>, ProofVerdict> {
    let claimed = message.untrusted().seal.keys.as_ref().map(|keys| keys.root);
    let root = expected.node.or(claimed.filter(|root| expected.known_nodes.contains_key(root)));
    let forwarder = root.and_then(|root| forwarder_to(message.untrusted(), &root));
    // Only a file that is otherwise valid suggests that the verifier has the wrong DID.
    let (root, is_other_node) = match root.zip(claimed) {
        Some((root, claimed)) if root != claimed => (Some(claimed), true),
        _ => (root, false),
    };
    // [FLT-2] The root key of a certified list counts as trusted.
    let list = message.untrusted().seal.keys.as_ref().filter(|_| expected.fleet.is_some());
    let is_outsider = list.is_some_and(|list| expected.certificate(list).is_none());
    let root = if expected.fleet.is_some() { claimed } else { root };
    let verify = |message: Unverified<Message>, root: Option<&PublicKey>| {
        let replay =
            message.verify_with_lists(root, expected.witnesses.clone(), &expected.key_lists);
        replay.map_err(|error| invalid(InvalidCause::Damaged, error))
    };
    let replay = verify(message, root.as_ref())?;
    if is_outsider {
        return Err(invalid(InvalidCause::OtherNode, "the fleet has not certified its node"));
    }
    if is_other_node {
        let error = cmtp_codec::Invalid { place: Place::Seal, fault: Fault::OtherNode };
        return Err(invalid(forwarder.map_or(InvalidCause::OtherNode, InvalidCause::Peer), error));
    }
    let list = replay.message.seal.keys.as_ref();
    if root.is_some_and(|root| !expected.trusts(&root, list) || expected.disowns(&root, &replay)) {
        // The grades of its layers must not rest on that node either.
        return verify(Unverified::new(replay.into_inner().message), None);
    }
    Ok(replay)
}

/// Returns the node that claims to have forwarded `message`, if it is that node's copy of a call to
/// `server`.
fn forwarder_to(message: &Message, server: &PublicKey) -> Option<PublicKey> {
    let origin = message.origin().filter(|_| !message.is_served())?;
    ForwardedTarget::of(origin).filter(|target| target.peer == *server)?;
    origin.key(FieldIndex::AUDIENCE).filter(|forwarder| forwarder != server)
}

/// Compares a valid exchange with the expectations.
fn examine(replay: Verified<Replay>, is_partial: bool, expected: &Expectations<'_>) -> Exchange {
    let seal = &replay.message.seal;
    let own = seal.keys.clone().and_then(|keys| keys.verify().ok());
    let node = own.as_ref().map(|own| own.root).or(expected.node);
    let certificate = own.as_ref().and_then(|own| expected.certificate(own));
    let is_trusted = node.is_some_and(|node| expected.trusts(&node, own.as_deref()));
    let known_at = node.and_then(|node| expected.known_nodes.get(&node));
    let lists_of = |node| expected.key_lists.iter().filter(move |list| Some(list.root) == node);
    let statuses = own.iter().flat_map(|own| lists_of(node).map(|list| list.status_of(seal, own)));
    let status = statuses.max().unwrap_or(KeyStatus::Valid);
    let is_signed = match own.as_ref().filter(|_| is_partial) {
        Some(own) => {
            is_trusted
                && !expected.disowns(&own.root, &replay)
                && partial::is_signed(&replay, own, expected)
        }
        None => replay.verdict == Verdict::Authentic,
    };
    let unproved = (!is_signed).then(|| match node.filter(|_| own.is_some() || !is_partial) {
        // [RCP-7] A verifier MUST NOT call a message authentic with `unlogged`.
        _ if seal.unlogged => Unproved::NoReceipt,
        None => Unproved::NoKeyList,
        Some(node) if !is_trusted && known_at.is_some() => Unproved::UnpinnedNode(node),
        Some(node) if !is_trusted => Unproved::UnknownNode(node),
        Some(node) if expected.disowns(&node, &replay) => Unproved::RevokedNode,
        Some(_) if status == KeyStatus::Expired => Unproved::ExpiredKey,
        Some(_) => Unproved::CompromisedKey,
    });
    // [RCP-21]
    let is_violation = matches!(replay.process, ProcessVerdict::Breaks(_));
    let unproved = if is_violation { Some(Unproved::ProcessViolation) } else { unproved };
    let checkpoint = replay.message.inclusion_proof().map(|proof| proof.checkpoint);
    let false_signers = expected.witnesses.as_ref().zip(checkpoint);
    let theft = own
        .as_ref()
        .map(|own| Theft::of(seal, own, lists_of(node).map(|it| &**it).chain([own])))
        .unwrap_or_default();
    let (server, peer_seal) =
        replay.forwarding().map(|it| (it.server, it.seal)).unwrap_or_default();
    let peer_theft = peer_seal
        .map(|it| Theft::of(&it.to_seal(), &it.keys, lists_of(server).map(|list| &**list)));
    let mut exchange = Exchange {
        node,
        known_at: known_at.cloned().unwrap_or_default(),
        certificate,
        unproved,
        timestamps: expected.timestamps.check(&replay),
        declared_stolen: theft.declared,
        false_signers: false_signers
            .map(|(policy, it)| policy.false_signers(&it))
            .unwrap_or_default(),
        peer_theft: peer_theft.unwrap_or_default(),
        peer_finding: None,
        has_lost_key: status == KeyStatus::Lost,
        is_partial,
        is_peer_confirmed: false,
        peer_missing: None,
        mismatch: expected.request.and_then(|check| check(&replay).err()),
        peer_lists: lists_of(server).cloned().collect(),
        replay,
    };
    exchange.peer_missing = expected.peer.and_then(|peer| exchange.missing_peer(peer));
    exchange.is_peer_confirmed = expected.peer.is_some() && exchange.peer_missing.is_none();
    // [TSP-7] A timestamp MUST NOT make the message authentic.
    weigh_timestamps(&mut exchange, theft, expected);
    exchange
}

/// Returns the most serious objection to an exchange.
fn decide(exchange: &Exchange, expected: &Expectations<'_>) -> ProofVerdict {
    let replay = &exchange.replay;
    // [STO-11] The seal covers the step, so nobody has added it since.
    if let ProcessVerdict::Breaks(_) = &replay.process
        && let Some(step) =
            replay.message.links.iter().map(Link::step).find(|it| it.name().is_none())
    {
        return newer(&format!("step {}", step.0));
    }
    let needs_witnesses = expected.witnesses.as_ref().is_some_and(|it| it.asks_for_witnesses());
    let is_witnessed =
        !needs_witnesses || matches!(replay.standing, LogInclusion::Witnessed { .. });
    let is_weakened = |it: Unproved| {
        matches!(it, Unproved::StampedBeforeTheft { .. } | Unproved::StampedBeforeCutoff { .. })
    };
    let is_accepted = expected.timestamps.accepts_earlier
        && exchange.unproved.is_none_or(is_weakened)
        && (exchange.peer_missing.is_none() || exchange.peer_finding.is_some())
        && is_witnessed;
    let lacks_stamp = expected.timestamps.roots.is_some() && exchange.existed_by().is_none();
    // [EXP-9] A reader who knows the time of a theft has asked for a timestamp from before it.
    let is_attested = expected.is_exported
        && expected.timestamps.cutoff.is_none()
        && exchange.unproved.is_some_and(|it| is_outweighed_by_export(it, expected))
        && exchange.peer_missing.is_none()
        && is_witnessed
        && !lacks_stamp;
    if let Some(mismatch) = &exchange.mismatch {
        ProofVerdict::Mismatch(mismatch.clone())
    } else if exchange.is_partial {
        ProofVerdict::Consistent(Unproved::Incomplete)
    } else if let Some(finding) =
        exchange.unproved.or(exchange.peer_finding).filter(|_| is_accepted)
    {
        ProofVerdict::Accepted(finding)
    } else if is_attested {
        ProofVerdict::Accepted(Unproved::Exported)
    } else if let Some(unproved) = exchange.unproved {
        ProofVerdict::Consistent(unproved)
    } else if let Some(cause) = &exchange.peer_missing {
        ProofVerdict::PeerMissing(cause.clone())
    } else if !is_witnessed {
        ProofVerdict::NotWitnessed
    } else if lacks_stamp {
        ProofVerdict::NotStamped
    } else {
        ProofVerdict::Authentic
    }
}

/// Returns whether the word of an export's signer settles this doubt. The thief of a revoked node has its export key.
fn is_outweighed_by_export(unproved: Unproved, expected: &Expectations<'_>) -> bool {
    match unproved {
        // An issuer certifies many signers, so a reader's own list of nodes is the stricter check.
        Unproved::UnknownNode(_) => expected.known_nodes.is_empty(),
        Unproved::CompromisedKey | Unproved::ExpiredKey | Unproved::StampedBeforeTheft { .. } => {
            true
        }
        _ => false,
    }
}

fn invalid(cause: InvalidCause, fault: impl ToString) -> ProofVerdict {
    ProofVerdict::Invalid { cause, fault: fault.to_string() }
}

fn newer(part: &str) -> ProofVerdict {
    ProofVerdict::NeedsNewerVersion(format!(
        "the file has {part} that this verifier does not know; upgrade it, and verify again"
    ))
}
