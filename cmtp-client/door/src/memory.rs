//! The limit on the bodies that the door holds in memory.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio::time::timeout;

use crate::problem::Problem;

/// The bytes of all bodies in memory.
///
/// A response has arrived before its size is known, so it is always charged. While the limit is
/// exceeded, new requests wait.
///
/// Each user of a shared door has a child with a lower limit, whose charges count for the parent too.
/// In a node, the large uploads to each API also count for a memory of half the size.
#[derive(Debug, Default)]
pub(super) struct Memory {
    used: AtomicUsize,
    /// The part of `used` that is in responses.
    unread: AtomicUsize,
    /// Only the root's is used. Each body that waits for the door's memory holds a reference.
    waiters: Arc<()>,
    /// Only the root's is used.
    released: Notify,
    /// Its holder may exceed the limit, or partial bodies could block each other.
    overdraft: Arc<Mutex<()>>,
    parent: Option<Arc<Self>>,
    /// The memory of a user's API, if several may share the parent.
    api: Option<Arc<Self>>,
    is_api: bool,
}

/// A part of [`Memory`], released on drop.
#[derive(Debug)]
pub(super) struct Charge {
    memory: Arc<Memory>,
    bytes: usize,
    /// The part of `bytes` that does not count for the parent.
    excess: usize,
    is_response: bool,
    overdraft: Option<OwnedMutexGuard<()>>,
    parents_overdraft: Option<OwnedMutexGuard<()>>,
    of_api: Option<Box<Self>>,
}

impl Memory {
    /// [LIM-16] Creates the share of one API.
    pub(super) fn of_api() -> Arc<Self> {
        Arc::new(Self { is_api: true, ..Self::default() })
    }

    pub(super) fn child(self: &Arc<Self>, api: Option<Arc<Self>>) -> Arc<Self> {
        Arc::new(Self { parent: Some(Arc::clone(self)), api, ..Self::default() })
    }

    fn root(&self) -> &Self {
        self.parent.as_deref().unwrap_or(self)
    }

    /// Adds `bytes` if `fits` accepts the total, and returns that total.
    fn try_add(&self, bytes: usize, fits: impl Fn(usize) -> bool) -> Option<usize> {
        let add = |used: usize| used.checked_add(bytes).filter(|total| fits(*total));
        let before = self.used.fetch_update(Ordering::AcqRel, Ordering::Acquire, add);
        before.ok().map(|before| before + bytes)
    }

    /// Waits until `bytes` more fit, and charges them. A user's charge counts for the door only as
    /// the bytes [arrive](Charge::arrived).
    pub(super) async fn reserve(self: &Arc<Self>, bytes: usize) -> Result<Charge, Problem> {
        let mut charge = Charge::new(self);
        let waiting = async {
            loop {
                let released = pin!(self.root().released.notified());
                if charge.grow(bytes).is_ok() {
                    return;
                }
                released.await;
            }
        };
        if timeout(WAIT, waiting).await.is_err() {
            charge.grow(bytes)?;
        }
        Ok(charge)
    }

    /// Returns whether bodies are waiting for the memory of a shared door.
    pub(super) fn is_scarce(&self) -> bool {
        Arc::strong_count(&self.root().waiters) > 1
            || self.api.as_ref().is_some_and(|api| api.is_scarce())
    }

    /// Fails if a user has too many unread responses to be sent another of `bytes`.
    pub(super) fn check_share(&self, bytes: usize) -> Result<(), Problem> {
        if self.is_unread_full() && bytes >= UNCHARGED { Err(user_exhausted()) } else { Ok(()) }
    }

    fn is_unread_full(&self) -> bool {
        self.parent.is_some() && self.unread.load(Ordering::Acquire) > USER_MAX
    }

    /// Charges a response's body until its last copy is dropped.
    pub(super) fn charge(self: &Arc<Self>, body: Bytes) -> Bytes {
        let bytes = body.len();
        if bytes < UNCHARGED && self.parent.is_none() {
            return body;
        }
        let own = self.used.fetch_add(bytes, Ordering::AcqRel) + bytes;
        // One user's unread responses must not stop the requests of others.
        let excess = own.saturating_sub(USER_MAX).min(bytes);
        if let Some(parent) = &self.parent {
            parent.used.fetch_add(bytes - excess, Ordering::AcqRel);
        }
        self.unread.fetch_add(bytes, Ordering::AcqRel);
        let mut charge = Charge::new(self);
        charge.bytes = bytes;
        charge.excess = excess;
        charge.is_response = true;
        charge.attach(body)
    }
}

impl Charge {
    fn new(memory: &Arc<Memory>) -> Self {
        let memory = Arc::clone(memory);
        Self {
            memory,
            bytes: 0,
            excess: 0,
            is_response: false,
            overdraft: None,
            parents_overdraft: None,
            of_api: None,
        }
    }

    /// Keeps the charge until the last copy of `body` is dropped.
    pub(super) fn attach(self, body: Bytes) -> Bytes {
        Bytes::from_owner(ChargedBody { body, _charge: self })
    }

    /// Grows the charge to `bytes` in total, if they fit.
    fn grow(&mut self, bytes: usize) -> Result<(), Problem> {
        let more = bytes.saturating_sub(self.bytes);
        let memory = &self.memory;
        // The holder of the API's or the parent's overdraft must not wait for a body that waits for it.
        let is_exempt = self.overdraft.is_some()
            || self.parents_overdraft.is_some()
            || self.of_api.as_ref().is_some_and(|it| it.overdraft.is_some());
        if memory.parent.is_none() {
            let max = if memory.is_api { BYTES_MAX / 2 } else { BYTES_MAX };
            memory
                .try_add(more, |total| total <= max || is_exempt)
                .ok_or_else(|| exhausted(max))?;
            self.bytes += more;
            return Ok(());
        }
        // A small request does not wait for its user's uploads, and their only body may exceed the share.
        let is_exempt = is_exempt || bytes < UNCHARGED && !memory.is_unread_full();
        memory
            .try_add(more, |total| total <= USER_MAX.max(bytes) || is_exempt)
            .ok_or_else(user_exhausted)?;
        self.bytes += more;
        self.excess += more;
        Ok(())
    }

    /// Waits until a body of unknown length may have `bytes`.
    async fn extend(&mut self, bytes: usize) -> Result<(), Problem> {
        let memory = Arc::clone(&self.memory);
        let waiting = async {
            loop {
                let released = pin!(memory.root().released.notified());
                if self.grow(bytes).is_ok() {
                    return;
                }
                tokio::select! {
                    () = released => {}
                    turn = Arc::clone(&memory.overdraft).lock_owned() => self.overdraft = Some(turn),
                }
            }
        };
        timeout(WAIT, waiting).await.or_else(|_elapsed| self.grow(bytes))
    }

    /// Waits until the user and the door have room for the first `bytes` of a body.
    pub(super) async fn arrived(&mut self, bytes: usize) -> Result<(), Problem> {
        if bytes > self.bytes {
            self.extend(bytes).await?;
        }
        let Some(parent) = self.memory.parent.clone() else { return Ok(()) };
        let more = bytes.saturating_sub(self.bytes - self.excess);
        // The large bodies of others do not delay a light user.
        let is_light = self.memory.used.load(Ordering::Acquire) < LIGHT_MAX;
        if !is_light
            && self.parents_overdraft.is_none()
            && let Some(api) = &self.memory.api
        {
            let of_api = self.of_api.get_or_insert_with(|| Box::new(Self::new(api)));
            if of_api.grow(bytes).is_err() {
                let _waiting = Arc::clone(&api.waiters);
                Box::pin(of_api.extend(bytes)).await?;
            }
        }
        let waiting = async {
            loop {
                let released = pin!(parent.released.notified());
                let is_exempt = is_light || self.parents_overdraft.is_some();
                if parent.try_add(more, |total| total <= BYTES_MAX || is_exempt).is_some() {
                    self.excess -= more;
                    return;
                }
                let _waiting = Arc::clone(&parent.waiters);
                tokio::select! {
                    () = released => {}
                    turn = Arc::clone(&parent.overdraft).lock_owned() => self.parents_overdraft = Some(turn),
                }
            }
        };
        timeout(WAIT, waiting).await.map_err(|_elapsed| exhausted(BYTES_MAX))
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if self.is_response {
            self.memory.unread.fetch_sub(self.bytes, Ordering::AcqRel);
        }
        if self.bytes > 0 {
            self.memory.used.fetch_sub(self.bytes, Ordering::AcqRel);
            if let Some(parent) = &self.memory.parent {
                parent.used.fetch_sub(self.bytes - self.excess, Ordering::AcqRel);
            }
            self.memory.root().released.notify_waiters();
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

fn exhausted(max: usize) -> Problem {
    Problem::unavailable(format!(
        "the door already holds its limit of {} MiB of bodies; send fewer large requests at a time",
        max >> 20
    ))
}

fn user_exhausted() -> Problem {
    let detail = format!(
        "your requests and unread responses already use your {} MiB of the door's memory",
        USER_MAX >> 20
    );
    Problem::new(StatusCode::TOO_MANY_REQUESTS, detail).after(1)
}

/// Two bodies of the largest size that a node can accept.
const BYTES_MAX: usize = 2 * cmtp_spec::limits::BODY_CEILING as usize;
/// The share of one user of a shared door.
const USER_MAX: usize = BYTES_MAX / 8;
/// Smaller responses are bounded by the number of connections, and charged only to users.
const UNCHARGED: usize = 64 << 10;
/// The use below which a user's upload never waits for other users.
const LIGHT_MAX: usize = 256 << 10;
/// Time to wait for memory. At 1 Mbit/s, it frees a user's share.
const WAIT: Duration = Duration::from_secs(300);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn unread_responses_stop_only_their_own_user() {
        let door = Arc::<Memory>::default();
        let (eve, ada) = (door.child(None), door.child(None));
        let small = Bytes::from(vec![0; 60_000]);
        let unread: Vec<_> = (0..10_000).map(|_| eve.charge(small.clone())).collect();
        assert!(eve.reserve(0).now_or_never().is_none() && eve.check_share(UNCHARGED).is_err());
        // A single body may exceed the share.
        let upload = ada.reserve(2 * USER_MAX).now_or_never().unwrap().unwrap();
        assert!(ada.reserve(UNCHARGED).now_or_never().is_none());
        assert!(ada.reserve(1).now_or_never().is_some() && ada.check_share(UNCHARGED).is_ok());
        drop((unread, upload));
        assert!([door, eve, ada].iter().all(|memory| memory.used.load(Ordering::Acquire) == 0));
    }

    #[tokio::test]
    async fn bodies_of_unknown_length_take_turns() {
        let door = Arc::<Memory>::default();
        for (memory, max) in [(door.child(None), USER_MAX), (door, BYTES_MAX)] {
            let mut parts = [(); 3].map(|()| memory.reserve(0).now_or_never().unwrap().unwrap());
            let mut grow =
                |bytes| parts.each_mut().map(|it| it.arrived(bytes).now_or_never().is_some());
            assert_eq!(grow(max / 3), [true; 3]);
            assert_eq!(grow(max / 2), [true, false, false]);
            let [first, mut second, _third] = parts;
            drop(first);
            second.arrived(max).now_or_never().unwrap().unwrap();
        }
    }

    #[tokio::test]
    async fn a_stalled_api_leaves_memory_to_another() {
        // [LIM-16]
        let door = Arc::<Memory>::default();
        let upload = |api: &Arc<Memory>| {
            let user = door.child(Some(Arc::clone(api)));
            let mut charge = user.reserve(USER_MAX).now_or_never().unwrap().unwrap();
            let has_room = charge.arrived(USER_MAX).now_or_never().is_some();
            has_room.then_some(charge)
        };
        let shop = Memory::of_api();
        let stalled: Vec<_> = (0..20).filter_map(|_| upload(&shop)).collect();
        assert_eq!(stalled.len(), BYTES_MAX / 2 / USER_MAX + 1);
        assert!(upload(&Memory::of_api()).is_some());
        drop(stalled);
        assert!([door, shop].iter().all(|memory| memory.used.load(Ordering::Acquire) == 0));
    }

    #[tokio::test]
    async fn only_bytes_that_have_arrived_count_for_the_door() {
        let door = Arc::<Memory>::default();
        let reserve = || door.child(None).reserve(USER_MAX).now_or_never().unwrap().unwrap();
        let mut uploads: Vec<_> = (0..100).map(|_| reserve()).collect();
        assert_eq!(door.used.load(Ordering::Acquire), 0);
        // One more than fit may finish, so that full memory is no deadlock.
        let finish = |upload: &mut Charge| upload.arrived(USER_MAX).now_or_never().is_some();
        assert_eq!(
            uploads.iter_mut().map(finish).filter(|it| *it).count(),
            BYTES_MAX / USER_MAX + 1
        );
        drop(uploads);
        assert_eq!(door.used.load(Ordering::Acquire), 0);
    }
}
