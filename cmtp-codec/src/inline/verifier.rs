//! The verification of a response's frames. It trusts neither the connection nor the recorded request.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_spec::{FieldIndex, JournalMode, KeyUse, Step, limits};

use crate::assemble::{Assembler, Part, Source};
use crate::body::Body;
use crate::chain::Link;
use crate::error::DecodeErrorKind;
use crate::fleet::{Certificate, Pin};
use crate::frame::{Frame, FrameReader};
use crate::hash::{Digest, Salt};
use crate::http::has_in_node_field;
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::layer::Layer;
use crate::message::{Invalid, ProcessVerdict, Verdict};
use crate::seal::Seal;
use crate::trust::Verified;
use crate::verify::Verifier;

/// The values that a response must match.
#[derive(Clone, Debug)]
pub struct ExpectedCall {
    /// The node or the fleet that must have signed it.
    pub pin: Pin,
    /// The [salt](super::link_salt) of the call's token.
    pub salt: Salt,
    /// The body that the client has sent.
    pub body: Bytes,
    /// The largest body of a layer, in bytes.
    pub body_max: u64,
}

/// The key lists that a client has seen.
pub trait KeyLists {
    /// Verifies a list that has arrived, and returns the newest list of its node, or `None` if it is invalid.
    fn newest(&self, received: KeyList) -> Option<Arc<Verified<KeyList>>>;

    /// Returns whether any list of the node `root` declares `key` stolen.
    fn is_marked(&self, root: &PublicKey, key: &PublicKey) -> bool;
}

/// An incremental verifier for one response. It releases layers only once a seal covers them.
#[derive(Debug)]
pub struct InlineVerifier {
    expected: ExpectedCall,
    frames: FrameReader,
    assembler: Assembler,
    keys: Option<Arc<Verified<KeyList>>>,
    /// `None` before the key list, and after the final seal.
    verifier: Option<Verifier>,
    unsealed: Vec<(Link, Digest)>,
    /// The earliest and the latest time at which each key has sealed.
    seal_times: HashMap<PublicKey, [u64; 2]>,
    /// The number of layers so far, without segments.
    layers: u64,
    /// The offset after the last seal.
    sealed_until: u64,
    may_get_keys: bool,
    is_over: bool,
}

/// The layers since the previous seal, and the seal that covers them.
#[derive(Debug)]
#[non_exhaustive]
pub struct SealedLayers {
    /// The layers with their hashes. The first part begins with the origin.
    pub links: Vec<(Link, Digest)>,
    /// The seal, without any item that the node has not signed. The final one has the key list.
    pub seal: Seal,
    /// Whether `seal` ends the message.
    pub is_final: bool,
}

/// The reason that a response is no proof of a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadProof {
    /// The frames can't be decoded, or are out of order.
    #[error("it is malformed: {0}")]
    Malformed(#[from] DecodeErrorKind),
    /// The key list has no valid signature, or would make the stored proof invalid.
    #[error("its key list is invalid")]
    KeyList,
    /// It is from this node, which the client does not trust.
    #[error("it is from another node, {0}")]
    OtherNode(PublicKey),
    /// The salt is not that of the call's token.
    #[error("it is for another request, or a proxy has changed the credentials")]
    OtherRequest,
    /// A hash or a signature is wrong, as after a change of the request's body.
    #[error("the request's body or the response was changed: {0}")]
    Invalid(#[from] Invalid),
    /// The node's listener has not recorded the request.
    #[error("the request did not reach the node through its gateway")]
    NotInNode,
    /// The receipt does not say that the entry is durable.
    #[error("the node has not journalled the call")]
    NotDurable,
    /// The node has declared the sealing key stolen.
    #[error("it is signed with a key that the node has declared stolen")]
    StolenKey,
    /// The steps are not those of a call.
    #[error("its steps break the protocol's rules")]
    Process,
    /// A newer key list of the node does not allow the sealing key.
    #[error("it is signed with a key that the node has replaced")]
    ReplacedKey,
    /// The fleet's roster lists the signer as revoked.
    #[error("it is from a node that its fleet has revoked")]
    RevokedNode,
}

impl InlineVerifier {
    /// Creates a verifier.
    pub fn new(expected: ExpectedCall) -> Self {
        Self {
            assembler: Assembler::new(Source::Request, 0),
            expected,
            frames: FrameReader::new(0),
            keys: None,
            verifier: None,
            unsealed: Vec::new(),
            seal_times: HashMap::new(),
            layers: 0,
            sealed_until: 0,
            may_get_keys: true,
            is_over: false,
        }
    }

    /// Appends bytes of the response's body.
    pub fn push(&mut self, bytes: Bytes) {
        self.frames.push_bytes(bytes);
    }

    /// Returns whether it has released the final seal. It ignores any later bytes.
    pub const fn is_over(&self) -> bool {
        self.is_over
    }

    /// Returns the key list that it verifies with.
    pub const fn keys(&self) -> Option<&Arc<Verified<KeyList>>> {
        self.keys.as_ref()
    }

    /// Returns the next sealed layers, or `None` if it needs more bytes or is over.
    ///
    /// # Errors
    /// See [`BadProof`]. It must not be used afterwards.
    pub fn next(&mut self, lists: &dyn KeyLists) -> Result<Option<SealedLayers>, BadProof> {
        while !self.is_over {
            let Some(frame) = self.frames.next_frame().map_err(|error| error.kind)? else { break };
            // [INL-7] A client MUST bound the bytes that no seal covers.
            if self.frames.offset() - self.sealed_until
                > UNSEALED_BODIES_MAX * self.expected.body_max
            {
                return Err(DecodeErrorKind::LimitExceeded.into());
            }
            let may_get_keys = std::mem::take(&mut self.may_get_keys);
            let part = match frame {
                Frame::Keys(list) if may_get_keys => self.take_keys(list, lists).map(|()| None)?,
                Frame::Layer(_)
                | Frame::Body(_)
                | Frame::End(_)
                | Frame::Interim(_)
                | Frame::Seal(_) => self.assembler.take(frame)?,
                _ => return Err(DecodeErrorKind::Unexpected.into()),
            };
            match part {
                Some(Part::Link(link)) => self.take_link(*link)?,
                Some(Part::Interim(seal)) => return self.take_seal(*seal, false, lists).map(Some),
                Some(Part::Seal(seal)) => return self.take_seal(*seal, true, lists).map(Some),
                _ => {}
            }
        }
        Ok(None)
    }

    fn take_keys(&mut self, list: KeyList, lists: &dyn KeyLists) -> Result<(), BadProof> {
        let root = list.root;
        // [FLT-2] The certificate is signed by the fleet, so it counts before the list is verified.
        let is_trusted = match (&self.keys, self.expected.pin) {
            (Some(earlier), _) => earlier.root == root,
            (None, Pin::Node(node)) => node == root,
            (None, Pin::Fleet(fleet)) => Certificate::of(&list).is_some_and(|it| it.fleet == fleet),
        };
        if !is_trusted {
            return Err(BadProof::OtherNode(root));
        }
        let keys = lists.newest(list).ok_or(BadProof::KeyList)?;
        // [INL-6] The stored proof has only the last list, which must therefore vouch for all of it.
        let fleet = self.expected.pin.fleet();
        let is_certified = fleet.is_none_or(|_| Certificate::of(&keys).map(|it| it.fleet) == fleet);
        let has_earlier_keys =
            self.seal_times.iter().all(|(key, times)| allows_throughout(&keys, key, *times));
        if !is_certified || !has_earlier_keys {
            return Err(BadProof::KeyList);
        }
        match &mut self.verifier {
            Some(verifier) => verifier.renew(Arc::clone(&keys)),
            None => self.verifier = Some(Verifier::new(Some(root), Some(Arc::clone(&keys)))),
        }
        self.keys = Some(keys);
        Ok(())
    }

    fn take_link(&mut self, mut link: Link) -> Result<(), BadProof> {
        let number = self.verifier.as_ref().ok_or(DecodeErrorKind::Unexpected)?.layers();
        // [LAY-7] The response's assembler does not count the origin.
        self.layers += u64::from(link.step() != Step::SEGMENT);
        if self.layers > limits::LAYERS_MAX {
            return Err(DecodeErrorKind::LimitExceeded.into());
        }
        match (number, &mut link) {
            (0, Link::Layer(origin)) => self.complete_origin(origin)?,
            // [INL-6] A caller over QUIC can choose any salt.
            (1, Link::Layer(admit)) if admit.step == Step::ADMIT && has_in_node_field(admit) => {}
            (1, _) => return Err(BadProof::NotInNode),
            (_, link) if link.step() == Step::INPUT => return Err(BadProof::Process),
            _ => {}
        }
        let verifier = self.verifier.as_mut().ok_or(DecodeErrorKind::Unexpected)?;
        let hash = verifier.link(link.clone())?;
        self.unsealed.push((link, hash));
        Ok(())
    }

    /// [INL-5] Checks the recorded request, and inserts the client's own body.
    fn complete_origin(&mut self, origin: &mut Layer) -> Result<(), BadProof> {
        if origin.public_salt != self.expected.salt {
            return Err(BadProof::OtherRequest);
        }
        // An interim seal does not check the audience.
        let root = self.keys.as_ref().map(|it| it.root);
        if origin.signature.is_none() || origin.key(FieldIndex::AUDIENCE) != root {
            return Err(BadProof::NotInNode);
        }
        if let Body::Present { data, .. } = &mut origin.body {
            *data = self.expected.body.clone();
        }
        self.assembler = Assembler::new(Source::Answer, self.expected.body_max);
        Ok(())
    }

    fn take_seal(
        &mut self,
        seal: Seal,
        is_final: bool,
        lists: &dyn KeyLists,
    ) -> Result<SealedLayers, BadProof> {
        let (Some(mut verifier), Some(keys)) = (self.verifier.take(), &self.keys) else {
            return Err(DecodeErrorKind::Unexpected.into());
        };
        // [INL-6] A client MUST reject a seal without a durable entry, and one by a marked key.
        let mode = seal.receipt.as_ref().map(|it| it.statement.mode);
        if seal.unlogged || mode != Some(JournalMode::WAL) {
            return Err(BadProof::NotDurable);
        }
        if keys.is_marked(&seal.key) || lists.is_marked(&keys.root, &seal.key) {
            return Err(BadProof::StolenKey);
        }
        if verifier.layers() < 2 {
            return Err(BadProof::NotInNode);
        }
        // A proxy could add any other item.
        let mut seal = Seal { receipt: seal.receipt, ..Seal::new(seal.key, seal.hash) };
        if is_final {
            seal.keys = Some(KeyList::clone(keys));
            let judgement = verifier.seal(seal.clone())?;
            if judgement.verdict != Verdict::Authentic
                || judgement.process != ProcessVerdict::Follows
            {
                return Err(BadProof::Process);
            }
        } else {
            verifier.interim(seal.clone())?;
            self.verifier = Some(verifier);
            let time = seal.receipt.as_ref().map_or(0, |it| it.statement.time);
            let times = self.seal_times.entry(seal.key).or_insert([time; 2]);
            *times = [times[0].min(time), times[1].max(time)];
        }
        self.is_over = is_final;
        self.may_get_keys = true;
        self.sealed_until = self.frames.offset();
        Ok(SealedLayers { links: std::mem::take(&mut self.unsealed), seal, is_final })
    }
}

/// Returns whether one row lets `key` seal at both times, and thus between them.
fn allows_throughout(keys: &KeyList, key: &PublicKey, times: [u64; 2]) -> bool {
    let mut rows = keys.keys.iter().filter(|it| it.key_use == KeyUse::LAYER && it.key == *key);
    rows.any(|row| times.iter().all(|time| (row.not_before..row.not_after).contains(time)))
}

/// A node seals a group of segments before it has this many times its largest body.
const UNSEALED_BODIES_MAX: u64 = 4;
