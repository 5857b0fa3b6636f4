//! Verifies the signatures of a busy connection on worker threads.
//!
//! A connection stays on one thread, and signatures are the largest part of a write's cost.

use cmtp_codec::{Digest, Layer, LinkError, PublicKey, Signature, SignatureError};
use cmtp_server_store::pool::{Batches, Pool, SPARE_CORES};
use cmtp_spec::uses;

use crate::pipeline::fault::Fault;

/// The signatures of one connection that wait for their batch.
pub(crate) struct SignatureQueue(Batches<SignedHash, Result<(), SignatureError>>);

/// The place where the signature of a request is verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SignatureCheck {
    /// Nowhere, because the request is rate-limited.
    Skip,
    /// On the connection's thread, so that rejected requests cannot occupy the other cores.
    InPlace,
    /// In the connection's [`SignatureQueue`].
    Queued,
}

struct SignedHash {
    actor: PublicKey,
    hash: Digest,
    signature: Signature,
}

impl SignatureQueue {
    /// Verifies the signature of a signed layer whose hash is `hash`.
    pub(crate) async fn verify(&self, layer: &Layer, hash: Digest) -> Result<(), Fault> {
        let signature = layer.signature.ok_or(Fault::BadChain(LinkError::Unsigned))?;
        let verified = self.0.run(SignedHash { actor: layer.actor, hash, signature }).await;
        // [LAY-9] A bad signature gets no response: the stream is reset with `bad-chain`.
        verified.ok_or(Fault::Internal)?.map_err(|error| Fault::BadChain(error.into()))
    }
}

impl Default for SignatureQueue {
    fn default() -> Self {
        Self(Batches::new(&WORKERS, |it: SignedHash| {
            it.actor.verify(uses::LAYER, &it.hash.0, &it.signature)
        }))
    }
}

/// Separate from the workers for large bodies, whose jobs take up to a hundred times as long.
static WORKERS: Pool =
    Pool::new(|it| it.max_blocking_threads(*SPARE_CORES).thread_name("signatures"));

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{Salt, SigningKey};
    use cmtp_spec::Step;
    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn each_request_gets_the_result_of_its_own_signature() {
        // [LAY-9] [ADM-9]
        let (queue, key) = (SignatureQueue::default(), SigningKey::from_seed(&[7; 32]).unwrap());
        for requests in 1..=25 {
            for forged in 0..requests {
                let verify = async |number: usize| {
                    let hash = Digest::of(&number.to_be_bytes());
                    let signed = if number == forged { Digest::ZERO } else { hash };
                    let mut layer = Layer::new(Step::ORIGIN, key.public(), 0, Salt([0; 16]));
                    layer.signature = Some(key.sign(uses::LAYER, &signed.0));
                    queue.verify(&layer, hash).await
                };
                for (number, result) in join_all((0..requests).map(verify)).await.iter().enumerate()
                {
                    match number == forged {
                        true => assert!(matches!(result, Err(Fault::BadChain(_))), "{result:?}"),
                        false => assert!(result.is_ok(), "{number} of {requests}: {result:?}"),
                    }
                }
            }
        }
    }
}
