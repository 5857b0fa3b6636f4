//! Verification of forwarded messages (`cmtp-spec/spec/34-mesh.md`).

use cmtp_spec::{FieldIndex, KeyUse, LayerFlags, Opcode, Status, Step};

use crate::chain::{Chain, Link};
use crate::key::PublicKey;
use crate::layer::Layer;
use crate::mesh::{FORWARDED_LAYERS, PeerSeal, PeerSealError, is_served};
use crate::verify::Verifier;

/// The state that a check layer is verified against.
#[derive(Clone, Debug)]
pub(super) struct ForwardState {
    /// The server that the forward layer names.
    pub(super) peer: Option<PublicKey>,
    /// The chain and the status before the latest layer, and before the one that precedes it.
    earlier: [(Chain, Status); 2],
    /// The chain and the status after the latest layer.
    latest: (Chain, Status),
}

impl Verifier {
    /// Starts a new verifier from the three layers that a forwarder sent, without hashing them
    /// again. The server's layers follow.
    ///
    /// `chain` must contain exactly `layers`. Otherwise no seal will verify.
    #[must_use]
    pub fn after_forward(mut self, layers: [&Layer; FORWARDED_LAYERS], chain: &Chain) -> Self {
        self.chain = *chain;
        for (number, layer) in (0..).zip(layers) {
            self.track(number, &Link::Layer(layer.clone()));
        }
        self
    }

    /// Records the chain after `link`, once the message has a forward layer.
    pub(super) fn track_forward(&mut self, link: &Link) {
        let latest = (self.chain, self.status);
        match &mut self.forward {
            Some(state) => {
                (state.earlier, state.latest) = ([state.latest, state.earlier[0]], latest)
            }
            None if link.step() == Step::FORWARD => {
                let peer = link.layer().and_then(|layer| layer.key(FieldIndex::PEER));
                self.forward = Some(Box::new(ForwardState { peer, earlier: [latest; 2], latest }));
            }
            None => {}
        }
    }

    /// Returns whether an entry with `opcode` makes this the server's copy of a forwarded message.
    pub(super) fn is_served(&self, opcode: Opcode) -> bool {
        is_served(opcode, self.steps.iter().map(|it| it.step))
    }

    /// [MSH-27] Verifies the check layer that was just added.
    pub(super) fn check_peer_seal(&self, check: &Link) -> Result<(), PeerSealError> {
        // Without a forward layer, the process check reports this layer.
        let Some(state) = &self.forward else { return Ok(()) };
        let passes = check.status() == Status::NONE;
        if !passes && check.status() < Status::BAD_REQUEST {
            return Err(PeerSealError::Status);
        }
        let Some(check) = check.layer() else { return Ok(()) };
        let Some(seal) = PeerSeal::read(check)? else {
            return if passes { Err(PeerSealError::Missing) } else { Ok(()) };
        };
        let (chain, status) = state.earlier[usize::from(seal.is_interim())];
        let matches = if seal.is_interim() {
            let last = self.steps.iter().rev().nth(1);
            // The forwarder's segment must add nothing to the server's response.
            last.is_some_and(|last| {
                let flags = last.flags.0 & (LayerFlags::CUT.0 | LayerFlags::BODY.0);
                flags == LayerFlags::CUT.0
                    && (last.status == Status::NONE || last.status >= Status::BAD_REQUEST)
            }) && chain.interim_seal(&seal.key) == seal.hash
        } else {
            chain.seal(&seal.key) == seal.hash
        };
        if !matches || chain.length() as usize <= FORWARDED_LAYERS {
            return Err(PeerSealError::OtherLayers);
        }
        self.check_peer_key(&seal, state.peer)?;
        let PeerSeal { key, hash, receipt, .. } = &seal;
        let entry = receipt.entry(status, chain.length(), *hash);
        let is_valid = self.is_served(receipt.opcode)
            && self.check_request(receipt.opcode, receipt.message_id).is_ok()
            && receipt.verify_knowing(key, &entry, &self.known).is_ok();
        if is_valid { Ok(()) } else { Err(PeerSealError::Receipt) }
    }

    /// Checks that the sealing key belongs to the server that the target and `peer` name.
    fn check_peer_key(
        &self,
        seal: &PeerSeal,
        peer: Option<PublicKey>,
    ) -> Result<(), PeerSealError> {
        let root = seal.keys.root;
        let is_named = peer.is_none_or(|peer| peer == root)
            && self.request.is_none_or(|it| it.served.is_some_and(|(server, _)| server == root));
        let keys = self.known.verify_list(&seal.keys).filter(|_| is_named);
        let time = seal.receipt.statement.time;
        let is_listed = keys.is_some_and(|keys| keys.allows(KeyUse::LAYER, &seal.key, time));
        if is_listed { Ok(()) } else { Err(PeerSealError::ForeignKey) }
    }
}
