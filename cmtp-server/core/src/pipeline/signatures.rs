//! Verifies the signatures of a busy connection on worker threads.
//!
//! A connection stays on one thread, and signatures are the largest part of a write's cost. Waking a worker
//! costs a good part of one signature, so the requests that are ready together share a wake-up.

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
pub(crate) struct SignatureQueue(Mutex<Vec<SignedHash>>);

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
    reply: oneshot::Sender<Result<(), SignatureError>>,
}

/// Starts the waiting signatures on drop, so that a cancelled request leaves none of them behind.
struct Flush<'a>(&'a SignatureQueue);

impl SignatureQueue {
    /// Verifies the signature of a signed layer whose hash is `hash`.
    pub(crate) async fn verify(&self, layer: &Layer, hash: Digest) -> Result<(), Fault> {
        let signature = layer.signature.ok_or(Fault::BadChain(LinkError::Unsigned))?;
        let (reply, result) = oneshot::channel();
        let count = {
            let mut waiting = self.0.lock();
            waiting.push(SignedHash { actor: layer.actor, hash, signature, reply });
            waiting.len()
        };
        if count == 1 {
            let _flush = Flush(self);
            after_ready_requests().await;
        } else if count == BATCH {
            self.flush();
        }
        let verified = result.await.map_err(|_pool_failed| Fault::Internal)?;
        // [LAY-9] A bad signature gets no response: the stream is reset with `bad-chain`.
        verified.map_err(|error| Fault::BadChain(error.into()))
    }

    /// Starts the waiting signatures: in the pool if there are several, and on this thread otherwise.
    fn flush(&self) {
        let batch = mem::take(&mut *self.0.lock());
        let is_small = batch.len() <= IN_PLACE_MAX;
        let run = move || {
            let verify = |it: &SignedHash| it.actor.verify(uses::LAYER, &it.hash.0, &it.signature);
            // The results are sent together, so that they wake their thread once.
            let results = Vec::from_iter(batch.iter().map(verify));
            for (it, result) in batch.into_iter().zip(results) {
                let _gone = it.reply.send(result);
            }
        };
        if is_small {
            run();
        } else if let Err(error) = WORKERS.spawn(run) {
            tracing::error!(%error, "cannot start a pool of threads");
        }
    }
}

impl Drop for Flush<'_> {
    fn drop(&mut self) {
        self.0.flush();
    }
}

/// Lets the thread's other requests run, as far as they are ready.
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

/// Signatures in a full batch: about a quarter of a millisecond of work.
const BATCH: usize = 8;
/// This many signatures take less time than the way to a worker and back.
const IN_PLACE_MAX: usize = 2;

/// Separate from the workers for large bodies, whose jobs take up to a hundred times as long.
static WORKERS: Pool =
    Pool::new(|it| it.max_blocking_threads(*SPARE_CORES).thread_name("signatures"));

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::task::{Context, Wake, Waker};
    use std::thread::{self, ThreadId};

    use cmtp_codec::{Salt, SigningKey};
    use cmtp_spec::Step;
    use futures::FutureExt;
    use futures::future::join_all;

    use super::*;

    /// A waker that reports the thread that calls it.
    struct ThreadWaker(mpsc::Sender<ThreadId>);

    impl Wake for ThreadWaker {
        fn wake(self: Arc<Self>) {
            let _gone = self.0.send(thread::current().id());
        }
    }

    #[test]
    fn only_several_signatures_leave_their_thread_and_the_first_may_be_cancelled() {
        let key = SigningKey::from_seed(&[7; 32]).unwrap();
        let mut layer = Layer::new(Step::ORIGIN, key.public(), 0, Salt([0; 16]));
        layer.signature = Some(key.sign(uses::LAYER, &Digest::ZERO.0));
        for (count, is_in_place) in [(2, true), (3, false), (BATCH, false), (BATCH + 1, false)] {
            let queue = SignatureQueue::default();
            let mut requests =
                Vec::from_iter((0..count).map(|_| Box::pin(queue.verify(&layer, Digest::ZERO))));
            let (sender, threads) = mpsc::channel();
            let of_second = Waker::from(Arc::new(ThreadWaker(sender)));
            for (number, request) in requests.iter_mut().enumerate() {
                let waker = if number == 1 { &of_second } else { Waker::noop() };
                let _queued = request.as_mut().poll(&mut Context::from_waker(waker));
            }
            drop(requests.remove(0));
            assert_eq!(threads.recv().unwrap() == thread::current().id(), is_in_place, "{count}");
            assert!(matches!(requests.remove(0).now_or_never(), Some(Ok(()))), "{count}");
        }
    }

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
