//! The door's copy of an exchange that arrives in parts.

use bytes::{Bytes, BytesMut};

use crate::door::proofs::PartialProof;
use crate::door::recent::EXCHANGE_MAX;

/// The stored form of one exchange, up to its latest seal.
#[derive(Default)]
pub(super) struct Recording {
    proof: Option<PartialProof>,
    /// The exchange for the list of recent ones, while it is small enough.
    recent: Option<BytesMut>,
}

/// A complete exchange that the door has tried to store.
pub(super) struct Recorded {
    pub(super) has_proof: bool,
    pub(super) recent: Option<Bytes>,
}

impl Recording {
    pub(super) fn new(proof: Option<PartialProof>, is_for_recent: bool) -> Self {
        Self { proof, recent: is_for_recent.then(BytesMut::new) }
    }

    pub(super) const fn has_proof(&self) -> bool {
        self.proof.is_some()
    }

    /// Adds bytes that end with a seal.
    pub(super) async fn append(&mut self, bytes: Bytes) {
        if bytes.is_empty() {
            return;
        }
        self.recent.take_if(|recent| recent.len() + bytes.len() > EXCHANGE_MAX);
        if let Some(recent) = &mut self.recent {
            recent.extend_from_slice(&bytes);
        }
        if let Some(proof) = self.proof.take() {
            self.proof = proof.append(bytes).await;
        }
    }

    /// Makes an exchange durable that has its final seal.
    pub(super) async fn finish(self) -> Recorded {
        let has_proof = match self.proof {
            Some(proof) => proof.finish().await,
            None => false,
        };
        Recorded { has_proof, recent: self.recent.map(BytesMut::freeze) }
    }

    /// Makes an exchange durable that gets no final seal.
    pub(super) async fn abandon(self) {
        if let Some(proof) = self.proof {
            proof.abandon().await;
        }
    }
}
