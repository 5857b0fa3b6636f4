//! The node that evidence is requested from, over QUIC or HTTPS.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::fleet::Certificate;
use cmtp_codec::inline::BadProof;
use cmtp_codec::{KeyList, PublicKey, Seal, Verified};

use crate::connection::channel::{Channel, ChannelError};
use crate::evidence::request::{ProofRequest, ProofRequestError};
use crate::https::{HttpsError, HttpsNode};

/// A node that adds evidence to stored proofs. Each method takes the final seal of one, with its key list.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum EvidenceSource {
    /// A node or a fleet at the other end of a channel.
    Quic(Channel),
    /// A node or a fleet behind its listener.
    Https(HttpsNode),
}

impl EvidenceSource {
    /// Returns the current key list of the node that has made `seal`.
    ///
    /// # Errors
    /// See [`ProofRequestError`].
    pub async fn key_list(&self, seal: &Seal) -> Result<Arc<Verified<KeyList>>, ProofRequestError> {
        match self {
            Self::Quic(channel) if channel.fleet().is_some() => {
                Ok(at_signer(channel, seal).connect_within(SEARCH_TIMEOUT).await?.keys())
            }
            Self::Quic(channel) => Ok(channel.connect().await.map_err(ChannelError::from)?.keys()),
            Self::Https(node) => {
                let root = signer(seal)?;
                let list =
                    KeyList::from_bytes(ProofRequest::key_list().post(node, &root).await?).ok();
                let list = list.filter(|it| it.root == root).and_then(|it| node.newest_keys(it));
                Ok(list.ok_or(HttpsError::Bad(BadProof::KeyList))?)
            }
        }
    }

    /// Returns the size of the largest proof that it exports, in bytes.
    ///
    /// # Errors
    /// See [`ProofRequestError`].
    pub async fn body_max(&self) -> Result<u64, ProofRequestError> {
        Ok(match self {
            Self::Quic(channel) => {
                channel.connect().await.map_err(ChannelError::from)?.settings().body_max
            }
            Self::Https(node) => node.body_max(),
        })
    }

    /// Sends a request about the message with `seal`, and returns the body of the response.
    ///
    /// # Errors
    /// See [`ProofRequestError`].
    pub async fn send(
        &self,
        request: ProofRequest,
        seal: &Seal,
    ) -> Result<Bytes, ProofRequestError> {
        match self {
            Self::Quic(channel) => request.send(&at_signer(channel, seal)).await,
            Self::Https(node) => request.post(node, &signer(seal)?).await,
        }
    }

    /// Like [`ProofRequest::prove`].
    ///
    /// # Errors
    /// See [`ProofRequestError`].
    pub async fn prove(
        &self,
        seal: &Seal,
        keys: &Verified<KeyList>,
    ) -> Result<Bytes, ProofRequestError> {
        ProofRequest::prove_with(seal, keys, |request| self.send(request, seal)).await
    }
}

/// Returns whether `source` may have made `seal`.
pub async fn may_have_signed(source: &EvidenceSource, seal: &Seal) -> bool {
    match source {
        EvidenceSource::Quic(channel) if channel.fleet().is_some() => {
            seal.keys.as_ref().and_then(Certificate::of).map(|it| it.fleet) == channel.fleet()
        }
        EvidenceSource::Quic(channel) => {
            channel.node().await.is_none_or(|it| Some(it) == signer(seal).ok())
        }
        EvidenceSource::Https(node) => seal.keys.as_ref().is_some_and(|it| node.is_signer(it)),
    }
}

/// Returns the channel to the node that has made `seal`, because no other node of a fleet has its log.
fn at_signer(channel: &Channel, seal: &Seal) -> Channel {
    seal.keys.as_ref().map_or_else(|| channel.clone(), |it| channel.at_node(it.root))
}

fn signer(seal: &Seal) -> Result<PublicKey, HttpsError> {
    let root = seal.keys.as_ref().map(|it| it.root);
    root.ok_or_else(|| HttpsError::Usage("the proof has no key list".to_owned()))
}

/// Time to reach one node of a fleet.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
