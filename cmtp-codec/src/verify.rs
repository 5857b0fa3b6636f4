//! Incremental message verification (`cmtp-spec/spec/12-stored.md`,
//! `cmtp-spec/spec/13-receipts.md`).

mod forward;
#[cfg(not(target_arch = "wasm32"))]
mod journalled;
mod log;
mod message;
mod process;

use std::sync::Arc;

use bytes::BytesMut;
use cmtp_spec::{FieldIndex, KeyUse, Opcode, Status, Step};

use crate::chain::{Chain, Link};
use crate::hash::Digest;
use crate::input::{InputChain, InputError, InputLength};
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::layer::Layer;
use crate::log::Policy;
use crate::mesh::ForwardedTarget;
use crate::message::{
    Fault, Invalid, LogInclusion, Message, Place, ProcessVerdict, Replay, Verdict, target_opcode,
};
use crate::process::StepTaken;
use crate::receipt::KnownStatements;
use crate::seal::Seal;
use crate::session::SessionTarget;
use crate::stored::encode_layers;
use crate::trust::Verified;
use crate::verify::forward::ForwardState;
pub use crate::verify::message::verify_partial;
use crate::verify::process::{Clock, Resolutions};

/// An incremental verifier for one message. Pass it each layer and seal once, in order.
///
/// Once an interim seal is accepted, the sealing node has attested all layers before it, even
/// though the message continues.
///
/// Layers are stored only if [`Verifier::keeping`] is set. Otherwise the verifier retains only a
/// [`StepTaken`] of a few bytes per layer.
///
/// ```
/// use std::sync::Arc;
///
/// use cmtp_codec::{KeyList, Message, PublicKey, Unverified, Verified, Verifier};
///
/// /// Like `Unverified<Message>::verify`, except for `heads` and the location of errors.
/// fn verify(
///     message: Message,
///     root: PublicKey,
///     keys: Arc<Verified<KeyList>>,
/// ) -> Result<bool, cmtp_codec::Invalid> {
///     let mut verifier = Verifier::new(Some(root), Some(keys));
///     for link in message.links {
///         verifier.link(link)?;
///     }
///     let judgement = verifier.seal(message.seal)?;
///     Ok(judgement.verdict == cmtp_codec::Verdict::Authentic)
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Verifier {
    root: Option<PublicKey>,
    keys: Option<Arc<Verified<KeyList>>>,
    chain: Chain,
    /// [PRC-4] The running status. Searching for it at each seal would be quadratic in the stream's
    /// length.
    status: Status,
    request: Option<OriginFields>,
    steps: Vec<StepTaken>,
    forward: Option<Box<ForwardState>>,
    /// Set if the origin begins a duplex call, or is withheld.
    input: Option<Box<InputChain>>,
    clocks: Vec<Clock>,
    resolutions: Resolutions,
    known: Arc<KnownStatements>,
    policy: Option<Arc<Policy>>,
    retained: Option<Retained>,
}

/// The fields of the origin that seals are checked against.
#[derive(Clone, Copy, Debug)]
struct OriginFields {
    opcode: Opcode,
    message_id: Option<[u8; 16]>,
    audience: Option<PublicKey>,
    session: Option<SessionTarget>,
    /// The server and the inner opcode of a forwarded target.
    served: Option<(PublicKey, Opcode)>,
}

#[derive(Clone, Debug, Default)]
struct Retained {
    links: Vec<Link>,
    heads: Vec<Digest>,
    interims: Vec<(u32, Seal)>,
}

/// The result of verifying a complete message.
#[derive(Debug)]
pub struct Judgement {
    /// The number of layers.
    pub layers: u32,
    /// The status of the message.
    pub status: Status,
    /// The verdict on the message's authenticity.
    pub verdict: Verdict,
    /// The evidence that the message's entry is in the log.
    pub standing: LogInclusion,
    /// Whether the steps follow the opcode's process.
    pub process: ProcessVerdict,
    /// The final seal.
    pub seal: Seal,
    retained: Option<Retained>,
}

impl Verifier {
    /// Creates a verifier. `root` is the node's trusted root key, and `keys` is its key list.
    ///
    /// Without `root`, the best possible verdict is [`Verdict::Consistent`].
    pub fn new(root: Option<PublicKey>, keys: Option<Arc<Verified<KeyList>>>) -> Self {
        let verifier = Self {
            root,
            keys: None,
            chain: Chain::default(),
            status: Status::NONE,
            request: None,
            steps: Vec::new(),
            forward: None,
            input: None,
            clocks: Vec::new(),
            resolutions: Resolutions::default(),
            known: Arc::default(),
            policy: None,
            retained: None,
        };
        match keys {
            Some(keys) => verifier.with_keys(keys),
            None => verifier,
        }
    }

    fn with_keys(mut self, keys: Arc<Verified<KeyList>>) -> Self {
        self.renew(keys);
        self
    }

    /// Switches to a new key list, after the node has replaced its list.
    pub fn renew(&mut self, keys: Arc<Verified<KeyList>>) {
        // [RCP-8] Only layer keys can seal, so only their clocks are tracked.
        for listed in keys.keys.iter().filter(|listed| listed.key_use == KeyUse::LAYER) {
            self.watch(listed.key);
        }
        self.keys = Some(keys);
    }

    /// Also evaluates inclusion proofs against the logs and witnesses of `policy`. Call this before
    /// the first layer.
    #[must_use]
    pub fn under(mut self, policy: Arc<Policy>) -> Self {
        self.policy = Some(policy);
        self
    }

    /// Stores all layers and seals, so that the result can become a [`Replay`]. Call this before
    /// the first layer.
    #[must_use]
    pub fn keeping(mut self) -> Self {
        self.retained = Some(Retained::default());
        self
    }

    /// Discards the stored layers and stops storing new ones.
    pub fn forget(&mut self) {
        self.retained = None;
    }

    /// Appends the stored layers and interim seals to `out` as frames, and returns the layers' hashes.
    pub fn encode_kept(&self, out: &mut BytesMut) -> &[Digest] {
        let Some(Retained { links, heads, interims }) = &self.retained else { return &[] };
        encode_layers(links, 0, interims, out);
        heads
    }

    /// Uses `known` as the cache of verified statements. Call this before the first layer.
    #[must_use]
    pub fn knowing(mut self, known: Arc<KnownStatements>) -> Self {
        self.known = known;
        self
    }

    /// Tracks the clock of a sealing key that may not be in a key list.
    pub(crate) fn sealed_by(mut self, key: PublicKey) -> Self {
        self.watch(key);
        self
    }

    fn watch(&mut self, key: PublicKey) {
        if !self.clocks.iter().any(|clock| clock.key == key) {
            self.clocks.push(Clock::new(key));
        }
    }

    /// Returns the number of layers so far.
    pub const fn layers(&self) -> u32 {
        self.chain.length()
    }

    /// Verifies the next layer's signature or core, and returns its hash.
    ///
    /// # Errors
    /// Returns [`Invalid`] if the message is invalid, regardless of what follows.
    pub fn link(&mut self, link: Link) -> Result<Digest, Invalid> {
        let hash = self.check_link(&link)?;
        if let Some(retained) = &mut self.retained {
            retained.links.push(link);
            retained.heads.push(hash);
        }
        Ok(hash)
    }

    /// Starts a new verifier from a locally built origin, without hashing it again.
    ///
    /// `chain` must contain only `origin`. Otherwise no seal will verify.
    #[must_use]
    pub fn after_own(mut self, origin: Layer, chain: &Chain) -> Self {
        let link = Link::Layer(origin);
        self.chain = *chain;
        self.track(0, &link);
        if let Some(retained) = &mut self.retained {
            retained.links.push(link);
            retained.heads.push(chain.head());
        }
        self
    }

    /// Verifies an interim seal over the layers so far.
    ///
    /// # Errors
    /// Returns [`Invalid`] if the message is invalid, regardless of what follows.
    pub fn interim(&mut self, seal: Seal) -> Result<(), Invalid> {
        self.check_interim(&seal)?;
        if let Some(retained) = &mut self.retained {
            retained.interims.push((self.chain.length(), seal));
        }
        Ok(())
    }

    /// Verifies the final seal and returns the result.
    ///
    /// # Errors
    /// Returns [`Invalid`] if the message is invalid.
    pub fn seal(self, seal: Seal) -> Result<Verified<Judgement>, Invalid> {
        let verdict = self.check_seal(&seal)?;
        let standing = self.check_inclusion(&seal)?;
        Ok(Verified::new(Judgement {
            layers: self.chain.length(),
            status: self.status,
            verdict,
            standing,
            process: self.process(&seal),
            seal,
            retained: self.retained,
        }))
    }

    pub(crate) fn check_link(&mut self, link: &Link) -> Result<Digest, Invalid> {
        let number = self.chain.length();
        let hash = self
            .chain
            .push(link)
            .map_err(|error| Invalid { place: Place::Layer(number), fault: Fault::Link(error) })?;
        self.track(number, link);
        if link.step() == Step::INPUT {
            let input = self.input.as_mut().zip(self.chain.core());
            let pushed =
                input.map_or(Err(InputError::Unexpected), |(it, core)| it.push(link, core));
            pushed
                .map_err(|it| Invalid { place: Place::Layer(number), fault: Fault::Input(it) })?;
        }
        if link.step() == Step::CHECK {
            self.check_peer_seal(link).map_err(|error| Invalid {
                place: Place::Layer(number),
                fault: Fault::PeerSeal(error),
            })?;
        }
        Ok(hash)
    }

    /// Records the properties of a layer that the seal checks need.
    fn track(&mut self, number: u32, link: &Link) {
        let (step, status, position) = (link.step(), link.status(), self.steps.len());
        if status != Status::NONE {
            self.status = status;
        }
        self.steps.push(StepTaken::from(link));
        self.track_forward(link);
        if number == 0 {
            self.request = link.layer().map(OriginFields::read);
            let length = link.layer().map_or(Some(InputLength(None)), InputLength::of);
            self.input =
                length.map(|it| Box::new(InputChain::new(link.actor(), self.chain.head(), it)));
        } else if let Some(clock) = self.clocks.iter_mut().find(|clock| clock.key == link.actor()) {
            clock.tick(position, link.time());
        }
        if let (Step::RESOLVE, Some(layer)) = (step, link.layer()) {
            self.resolutions.push(position, layer);
        }
    }

    pub(crate) fn check_interim(&self, seal: &Seal) -> Result<(), Invalid> {
        let layers = self.chain.length();
        let at = |fault| Invalid { place: Place::Interim(layers), fault };
        // [HSH-5] A receiver MUST compute the hash of every interim seal.
        if self.chain.interim_seal(&seal.key) != seal.hash {
            return Err(at(Fault::OtherSeal));
        }
        self.check_receipt(seal, true).map_err(at)?;
        match (&self.root, &self.keys) {
            (Some(root), Some(keys)) => check_key(root, keys, seal).map_err(at),
            // Without a key list, the final seal decides.
            _ => Ok(()),
        }
    }

    /// Verifies the final seal and returns the verdict.
    pub(crate) fn check_seal(&self, seal: &Seal) -> Result<Verdict, Invalid> {
        let at = |fault| Invalid { place: Place::Seal, fault };
        // [HSH-5] A receiver MUST compute F and MUST treat a difference as a broken chain.
        if self.chain.seal(&seal.key) != seal.hash {
            return Err(at(Fault::OtherSeal));
        }
        self.check_receipt(seal, false).map_err(at)?;
        let last = self.steps.last().ok_or(at(Fault::Empty))?;
        let rejected_with =
            |statuses: &[Status]| last.step == Step::ADMIT && statuses.contains(&last.status);
        // [RCP-10] `unlogged` is allowed if admit rejected with 401 or 511, and for handshake
        // requests without effect. It cannot be checked if the origin is withheld.
        let is_rejected = last.step == Step::ADMIT && last.status >= Status::BAD_REQUEST;
        let session_target = self.request.and_then(|request| request.session);
        let may_be_unlogged = rejected_with(&[Status::TOKEN_INVALID, Status::IDENTITY_REQUIRED])
            || session_target.is_some_and(|target| is_rejected || !target.has_effect())
            || self.request.is_none();
        if seal.unlogged && !may_be_unlogged {
            return Err(at(Fault::Unlogged));
        }
        // [RCP-7] A verifier MUST NOT call a message authentic without a trusted root key.
        let Some(root) = &self.root else { return Ok(Verdict::Consistent) };
        // [RCP-8] Invalid if the list has another root or lacks the SEAL's key, or R0 has no list.
        match &self.keys {
            Some(keys) => check_key(root, keys, seal).map_err(at)?,
            None if seal.unlogged => return Ok(Verdict::Consistent),
            None => return Err(at(Fault::NoKeyList)),
        }
        // [MSH-26] A served message MUST be sealed by the server that its target names.
        let is_served = seal.receipt.as_ref().is_some_and(|it| self.is_served(it.opcode));
        let addressee = |request: OriginFields| match is_served {
            true => request.served.map(|(server, _)| server),
            false => request.audience,
        };
        // [RCP-9] Another audience is invalid, unless the request was rejected for it.
        let is_exempt = self.forward.is_none() && rejected_with(&[Status::WRONG_AUDIENCE]);
        // The forward layer names the server even if the origin is withheld.
        let is_other_server = is_served
            && self.forward.as_ref().is_some_and(|it| it.peer.is_some_and(|peer| peer != *root));
        if is_other_server
            || self.request.is_some_and(|request| addressee(request) != Some(*root)) && !is_exempt
        {
            return Err(Invalid { place: Place::Layer(0), fault: Fault::OtherAudience });
        }
        // [RCP-16] A seal by a marked key is authentic only with a proof under a mark.
        let is_trusted =
            self.keys.as_ref().is_some_and(|keys| keys.trusts_seal(&seal.key, seal.proof.as_ref()));
        // [RCP-7] An `unlogged` seal is never authentic.
        Ok(if seal.unlogged || !is_trusted { Verdict::Consistent } else { Verdict::Authentic })
    }

    /// Verifies the R0 of a seal over the layers so far.
    fn check_receipt(&self, seal: &Seal, interim: bool) -> Result<(), Fault> {
        let Some(receipt) = &seal.receipt else { return Ok(()) };
        // [RCP-14] The entry type MUST be `segment` for an INTERIM, and MUST NOT be for a SEAL.
        if receipt.is_for_interim() != interim {
            return Err(Fault::EntryType);
        }
        self.check_request(receipt.opcode, receipt.message_id)?;
        let entry = receipt.entry(self.status, self.chain.length(), seal.hash);
        receipt.verify_knowing(&seal.key, &entry, &self.known).map_err(Fault::Receipt)
    }

    /// [RCP-4] Checks that opcode and message ID match the origin, unless it is withheld.
    fn check_request(&self, opcode: Opcode, message_id: [u8; 16]) -> Result<(), Fault> {
        let is_other = |request: OriginFields| {
            // [MSH-15] The server's entries have the opcode of the inner target.
            let inner = request.served.filter(|_| self.is_served(opcode)).map(|(_, inner)| inner);
            let is_other_opcode = match inner {
                Some(inner) => inner != opcode,
                None => request.opcode != opcode || self.is_served(opcode),
            };
            is_other_opcode || request.message_id != Some(message_id)
        };
        if self.request.is_some_and(is_other) { Err(Fault::OtherRequest) } else { Ok(()) }
    }
}

impl Verified<Judgement> {
    /// Returns the complete message, if [`Verifier::keeping`] was set.
    pub fn into_replay(self) -> Option<Verified<Replay>> {
        let Judgement { verdict, standing, process, seal, retained, .. } = self.into_inner();
        let Retained { links, heads, interims } = retained?;
        let message = Message { links, interims, seal };
        Some(Verified::new(Replay { message, heads, verdict, standing, process }))
    }
}

impl OriginFields {
    fn read(origin: &Layer) -> Self {
        Self {
            opcode: target_opcode(origin),
            message_id: origin.fixed(FieldIndex::MESSAGE_ID),
            audience: origin.key(FieldIndex::AUDIENCE),
            session: origin.text(FieldIndex::TARGET).and_then(SessionTarget::of),
            served: ForwardedTarget::of(origin).map(|it| (it.peer, it.inner.opcode())),
        }
    }
}

/// Checks that the seal's key is a layer key of the trusted node.
fn check_key(root: &PublicKey, keys: &Verified<KeyList>, seal: &Seal) -> Result<(), Fault> {
    if keys.root != *root {
        return Err(Fault::OtherNode);
    }
    if keys.allows_seal(seal) { Ok(()) } else { Err(Fault::ForeignKey) }
}
