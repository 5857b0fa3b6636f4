//! Verifies the signatures of a busy connection on worker threads.
//!
//! A connection stays on one thread, and signatures are the largest part of a write's cost. Waking a
//! worker costs a fraction of a verification, so the requests of one turn travel in small batches.

use std::future::poll_fn;
use std::mem;
use std::task::Poll;

use cmtp_codec::{Digest, Layer, LinkError, PublicKey, Signature, SignatureError};
use cmtp_server_store::pool::{Pool, SPARE_CORES};
use cmtp_spec::uses;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::pipeline::fault::Fault;

/// The signatures of one connection that wait for their batch.
#[derive(Default)]
pub(crate) struct SignatureQueue(Mutex<Vec<(SignedHash, ResultSender)>>);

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

type ResultSender = oneshot::Sender<Result<(), SignatureError>>;

impl SignatureQueue {
    /// Verifies the signature of a signed layer whose hash is `hash`.
    ///
    /// The future may be verifying a batch for other requests, which fail if it is dropped.
    pub(crate) async fn verify(&self, layer: &Layer, hash: Digest) -> Result<(), Fault> {
        let signature = layer.signature.ok_or(Fault::BadChain(LinkError::Unsigned))?;
        let (sender, result) = oneshot::channel();
        let waiting = {
            let mut queue = self.0.lock();
            queue.push((SignedHash { actor: layer.actor, hash, signature }, sender));
            queue.len()
        };
        if waiting == 1 {
            after_ready_requests().await;
        }
        if waiting == 1 || waiting == BATCH {
            self.flush().await;
        }
        // [LAY-9] A bad signature gets no response: the stream is reset with `bad-chain`.
        let verified = result.await.map_err(|_batch_failed| Fault::Internal)?;
        verified.map_err(|error| Fault::BadChain(error.into()))
    }

    /// Verifies the waiting signatures, and sends each request its result.
    async fn flush(&self) {
        let (batch, senders): (Vec<_>, Vec<_>) = mem::take(&mut *self.0.lock()).into_iter().unzip();
        let verify = move || batch.iter().map(SignedHash::verify).collect::<Vec<_>>();
        let results = match senders.len() {
            ..=IN_PLACE_MAX => verify(),
            _ => WORKERS.run(verify).await.unwrap_or_else(|error| {
                tracing::error!(%error, "cannot verify signatures");
                Vec::new()
            }),
        };
        for (sender, result) in senders.into_iter().zip(results) {
            let _gone = sender.send(result);
        }
    }
}

impl SignedHash {
    fn verify(&self) -> Result<(), SignatureError> {
        self.actor.verify(uses::LAYER, &self.hash.0, &self.signature)
    }
}

/// Lets the connection's other requests run, as far as they are ready.
///
/// Unlike Tokio's `yield_now`, this polls no sockets, which would delay a single call.
async fn after_ready_requests() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Separate from the workers for large bodies, whose jobs take up to a hundred times as long.
static WORKERS: Pool =
    Pool::new(|it| it.max_blocking_threads(*SPARE_CORES).thread_name("signatures"));

/// Signatures in a full batch: about a quarter of a millisecond of work.
const BATCH: usize = 8;
/// This many signatures take less time than the way to a worker and back.
const IN_PLACE_MAX: usize = 2;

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
        for requests in 1..=3 * BATCH + 1 {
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
