//! The limit on the bodies that the door holds in memory.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::door::problem::Problem;

/// The bytes of all bodies in memory.
///
/// A response has arrived before its size is known, so it is always charged. While the limit is
/// exceeded, new requests wait.
#[derive(Debug, Default)]
pub(super) struct Memory {
    used: AtomicUsize,
    released: Notify,
}

/// A part of [`Memory`], released on drop.
#[derive(Debug)]
pub(super) struct Charge {
    memory: Arc<Memory>,
    bytes: usize,
}

impl Memory {
    /// Waits until `bytes` more fit, and charges them.
    pub(super) async fn reserve(self: &Arc<Self>, bytes: usize) -> Result<Charge, Problem> {
        let mut charge = Charge { memory: Arc::clone(self), bytes: 0 };
        let waiting = async {
            loop {
                let released = pin!(self.released.notified());
                if charge.grow(bytes).is_ok() {
                    return;
                }
                released.await;
            }
        };
        timeout(WAIT, waiting).await.map_err(|_elapsed| exhausted())?;
        Ok(charge)
    }

    /// Charges a response's body until its last copy is dropped.
    pub(super) fn charge(self: &Arc<Self>, body: Bytes) -> Bytes {
        if body.len() < UNCHARGED {
            return body;
        }
        self.used.fetch_add(body.len(), Ordering::AcqRel);
        let _charge = Charge { memory: Arc::clone(self), bytes: body.len() };
        Bytes::from_owner(ChargedBody { body, _charge })
    }
}

impl Charge {
    /// Grows the charge to `bytes` in total. It does not wait, because two growing bodies could
    /// wait for each other.
    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), Problem> {
        let more = bytes.saturating_sub(self.bytes);
        let add = |used: usize| used.checked_add(more).filter(|total| *total <= BYTES_MAX);
        let added = self.memory.used.fetch_update(Ordering::AcqRel, Ordering::Acquire, add);
        added.map_err(|_used| exhausted())?;
        self.bytes += more;
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.memory.used.fetch_sub(self.bytes, Ordering::AcqRel);
            self.memory.released.notify_waiters();
        }
    }
}

struct ChargedBody {
    body: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

fn exhausted() -> Problem {
    Problem::unavailable(format!(
        "the door already holds its limit of {} MiB of bodies; send fewer large requests at a time",
        BYTES_MAX >> 20
    ))
}

/// Two bodies of the largest size that a node can accept.
const BYTES_MAX: usize = 2 * cmtp_spec::limits::BODY_CEILING as usize;
/// Smaller responses are bounded by the number of connections.
const UNCHARGED: usize = 64 << 10;
const WAIT: Duration = Duration::from_secs(30);
