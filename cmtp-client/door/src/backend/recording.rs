//! The door's copy of an exchange that arrives in parts.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cmtp_client_core::https::{HttpsUrl, ProvedResponse};
use cmtp_codec::{KeyList, Verified};
use tokio::task::spawn_blocking;
use uuid::Uuid;

use crate::proofs::{Amender, Attachment, PartialProof};
use crate::recent::EXCHANGE_MAX;

/// The stored form of one exchange, up to its latest seal.
#[derive(Default)]
pub(crate) struct Recording {
    proof: Option<PartialProof>,
    /// The exchange for the list of recent ones, while it is small enough.
    recent: Option<BytesMut>,
    extras: Option<Box<Extras>>,
}

/// The files to store beside a proof that gets no final seal. The link leads to the rest.
struct Extras {
    store: Amender,
    id: Uuid,
    keys: Option<Arc<Verified<KeyList>>>,
    link: Option<HttpsUrl>,
}

/// A complete exchange that the door has tried to store.
pub(crate) struct Recorded {
    pub(crate) has_proof: bool,
    pub(crate) recent: Option<Bytes>,
}

impl Recording {
    pub(crate) fn new(proof: Option<PartialProof>, is_for_recent: bool) -> Self {
        Self { proof, recent: is_for_recent.then(BytesMut::new), extras: None }
    }

    /// Keeps the key list and the link of `response`, for the case that its proof stays partial.
    pub(crate) fn with_extras(mut self, store: Amender, response: &ProvedResponse) -> Self {
        let extras =
            Extras { store, id: response.id(), keys: None, link: response.link().cloned() };
        self.extras = self.has_proof().then(|| Box::new(extras));
        self.update_keys(response);
        self
    }

    /// Follows a key rotation in that response.
    pub(crate) fn update_keys(&mut self, response: &ProvedResponse) {
        if let Some((extras, keys)) = self.extras.as_mut().zip(response.keys())
            && !extras.keys.as_ref().is_some_and(|it| Arc::ptr_eq(it, keys))
        {
            extras.keys = Some(Arc::clone(keys));
            self.proof.iter_mut().for_each(|proof| proof.set_keys(keys));
        }
    }

    pub(crate) const fn has_proof(&self) -> bool {
        self.proof.is_some()
    }

    /// Adds bytes that end with a seal.
    pub(crate) async fn append(&mut self, bytes: Bytes) {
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
    pub(crate) async fn finish(self) -> Recorded {
        let has_proof = match self.proof {
            Some(proof) => proof.finish().await,
            None => false,
        };
        if let Some(extras) = self.extras.filter(|_| !has_proof) {
            extras.store().await;
        }
        Recorded { has_proof, recent: self.recent.map(BytesMut::freeze) }
    }

    /// Makes an exchange durable that gets no final seal.
    pub(crate) async fn abandon(self) {
        // The export needs the link once the proof is closed.
        if let Some(extras) = self.extras {
            extras.store().await;
        }
        if let Some(proof) = self.proof {
            proof.abandon().await;
        }
    }
}

impl Extras {
    async fn store(self) {
        let Self { store, id, keys, link } = self;
        let files = [
            keys.map(|it| (Attachment::KeyList, it.to_bytes())),
            link.map(|it| (Attachment::Link, format!("{it}\n").into_bytes())),
        ];
        let write = move || {
            for (kind, content) in files.into_iter().flatten() {
                if let Err(error) = store.attach(kind, [(id, content)].into_iter()) {
                    store.warn(format!(
                        "can't store a file beside the partial proof of {id}: {error}"
                    ));
                }
            }
        };
        let _or_stopping = spawn_blocking(write).await;
    }
}
