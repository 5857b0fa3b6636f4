//! The parts of a forwarded message that each node attests.

use std::ops::Range;

use cmtp_spec::{FieldIndex, Step};

use crate::chain::Link;
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::mesh::{FORWARDED_LAYERS, ForwardedTarget, PeerSeal, is_served};
use crate::message::{Message, Replay};
use crate::seal::Seal;
use crate::trust::Verified;

/// The two nodes of a forwarded message, and the server's evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Forwarding {
    /// The forwarder's root key, unless the origin is withheld.
    pub forwarder: Option<PublicKey>,
    /// The server's root key, unless the layers that name it are withheld.
    pub server: Option<PublicKey>,
    /// Whether this is the server's own copy, which has no check layer.
    pub is_served: bool,
    /// The server's verified seal, from the check layer.
    pub seal: Option<PeerSeal>,
    /// The layers after the forward layer that this seal proves. Empty if it proves none.
    pub vouched: Range<usize>,
}

impl Forwarding {
    /// [RCP-17] Returns whether the seal is still trusted under `latest`, a key list of the server.
    pub fn holds_under(&self, latest: &Verified<KeyList>) -> bool {
        let Some(seal) = self.seal.as_ref().filter(|_| !self.vouched.is_empty()) else {
            return false;
        };
        latest.root == seal.keys.root && latest.status_of(&seal.to_seal(), &seal.keys).is_trusted()
    }
}

impl PeerSeal {
    /// Returns a seal with the key, the hash and the receipt.
    pub fn to_seal(&self) -> Seal {
        Seal { receipt: Some(self.receipt.clone()), ..Seal::new(self.key, self.hash) }
    }
}

impl Message {
    /// Returns whether this is the server's copy of a forwarded message.
    pub fn is_served(&self) -> bool {
        let steps = self.links.iter().map(Link::step);
        self.seal.receipt.as_ref().is_some_and(|it| is_served(it.opcode, steps))
    }
}

impl Replay {
    /// Returns the nodes and the server's evidence, if the message has a forward layer.
    pub fn forwarding(&self) -> Option<Forwarding> {
        let (links, origin) = (&self.message.links, self.message.origin());
        let forward = links.get(FORWARDED_LAYERS - 1).filter(|it| it.step() == Step::FORWARD)?;
        let named = origin.and_then(ForwardedTarget::of).map(|target| target.peer);
        let server = named.or_else(|| forward.layer()?.key(FieldIndex::PEER));
        let check = links.last()?.layer().filter(|layer| layer.step == Step::CHECK);
        let seal = check.and_then(|check| PeerSeal::read(check).ok()?);
        let end = match &seal {
            // The verifier has checked this list. [RCP-16] A marked key proves nothing by itself.
            Some(seal) if !Verified::new(seal.keys.clone()).is_marked(&seal.key) => {
                links.len() - 1 - usize::from(seal.is_interim())
            }
            _ => FORWARDED_LAYERS,
        };
        Some(Forwarding {
            forwarder: origin.and_then(|origin| origin.key(FieldIndex::AUDIENCE)),
            server: server.or(seal.as_ref().map(|seal| seal.keys.root)),
            is_served: self.message.is_served(),
            seal,
            vouched: FORWARDED_LAYERS..end,
        })
    }
}
