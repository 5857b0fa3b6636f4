//! [ERA-12] The calls in flight of the users of doors, which an erasure must wait for.

use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cmtp_codec::Digest;
use cmtp_policy::User;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// The calls of all users.
#[derive(Default)]
pub(crate) struct UserCalls {
    calls: Mutex<Vec<Weak<CallUser>>>,
    /// The digests of the users whose streams are being cut.
    endings: Mutex<Vec<Weak<Digest>>>,
}

/// The user of one call, which is in flight for as long as this exists.
pub(crate) struct CallUser(Arc<User>);

/// The calls that one user had at some moment. Their streams are cut until it is dropped.
pub(crate) struct Ending {
    _user: Arc<Digest>,
    calls: Vec<Weak<CallUser>>,
}

impl UserCalls {
    /// Registers a call of `user`.
    pub(crate) fn add(&self, user: Arc<User>) -> Arc<CallUser> {
        let user = Arc::new(CallUser(user));
        // [DOR-38] An erasure of `anonymous` must not end the calls of an API's own users.
        if user.is_unchecked() {
            return user;
        }
        let mut calls = self.calls.lock();
        if calls.len() == calls.capacity() {
            calls.retain(is_alive);
            // At least as many pushes follow as the next pass has calls to check.
            let alive = calls.len();
            calls.reserve(alive);
        }
        calls.push(Arc::downgrade(&user));
        user
    }

    pub(crate) fn begin_ending(&self, user: Digest) -> Ending {
        let user = Arc::new(user);
        let mut endings = self.endings.lock();
        endings.retain(is_alive);
        endings.push(Arc::downgrade(&user));
        drop(endings);
        let mut calls = self.calls.lock().clone();
        calls.retain(|call| call.upgrade().is_some_and(|it| digest(it.id()) == *user));
        Ending { _user: user, calls }
    }

    /// Returns whether the streams of the user `id` are being cut.
    pub(crate) fn is_ending(&self, id: &str) -> bool {
        self.endings.lock().iter().filter_map(Weak::upgrade).any(|it| *it == digest(id))
    }
}

impl Deref for CallUser {
    type Target = User;

    fn deref(&self) -> &User {
        &self.0
    }
}

impl Ending {
    /// Waits up to `timeout` for the calls to end, and returns the number that have not.
    pub(crate) async fn wait(mut self, timeout: Duration) -> usize {
        let deadline = Instant::now() + timeout;
        while !self.calls.is_empty() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            self.calls.retain(is_alive);
        }
        self.calls.len()
    }
}

fn is_alive<T>(reference: &Weak<T>) -> bool {
    reference.strong_count() > 0
}

fn digest(id: &str) -> Digest {
    Digest::of(id.as_bytes())
}

const POLL_INTERVAL: Duration = Duration::from_millis(20);
