//! [DOR-51] A shared door's copy of the node's list of removed users.

use std::collections::HashSet;
use std::time::Duration;

use axum::http::StatusCode;
use cmtp_client_core::Channel;
use cmtp_codec::team::user_key;
use serde::Deserialize;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use crate::backend::routes::list;
use crate::problem::Problem;

/// The node's latest list. It stays in use while the node does not respond.
#[derive(Debug, Default)]
pub(super) struct RemovedUsers(Mutex<Cached>);

#[derive(Debug, Default)]
struct Cached {
    /// The end of the last request, even if it has failed.
    requested: Option<Instant>,
    /// Whether that request has failed.
    is_stale: bool,
    digest: String,
    /// The users' keys as DIDs, once the node has responded.
    keys: Option<HashSet<String>>,
}

#[derive(Deserialize)]
struct Body {
    #[serde(default)]
    digest: String,
    /// Absent if the list has not changed.
    removed: Option<HashSet<String>>,
}

impl RemovedUsers {
    /// Rejects the user `id` if the operator has removed them.
    pub(super) async fn check(&self, channel: &Channel, id: &str) -> Result<(), Problem> {
        let key = user_key(id).to_string();
        let cached = self.newer_than(channel, AGE_IN_USE).await;
        match cached.keys.as_ref().map(|keys| keys.contains(&key)) {
            Some(false) => Ok(()),
            Some(true) => {
                let detail = format!("the node's operator has removed the user {id}");
                Err(Problem::new(StatusCode::FORBIDDEN, detail))
            }
            None => Err(Problem::unavailable("the door has not reached its node yet; try again")),
        }
    }

    /// Returns `false` only if the list is known to be empty. Only such a list needs to be recent.
    pub(super) async fn may_have_any(&self, channel: &Channel) -> bool {
        for age in [AGE_MAX, Duration::ZERO] {
            let cached = self.newer_than(channel, age).await;
            if cached.is_stale || !cached.keys.as_ref().is_some_and(HashSet::is_empty) {
                return true;
            }
        }
        false
    }

    /// Keeps the list recent, in case the node goes down.
    pub(super) async fn maintain(&self, channel: &Channel) {
        drop(self.newer_than(channel, AGE_MAX).await);
    }

    /// Updates the list if it is older than `age`. Concurrent callers share one request.
    async fn newer_than(&self, channel: &Channel, age: Duration) -> MutexGuard<'_, Cached> {
        let mut cached = self.0.lock().await;
        if cached.requested.is_some_and(|it| it.elapsed() < age) {
            return cached;
        }
        let words = ["removed", cached.digest.as_str()];
        let result = timeout(TIMEOUT, Box::pin(list::<Body>(channel, &words))).await;
        cached.is_stale = !matches!(result, Ok(Ok(_)));
        if let Ok(Ok(Body { digest, removed })) = result {
            cached.keys = Some(removed.or_else(|| cached.keys.take()).unwrap_or_default());
            cached.digest = digest;
        }
        cached.requested = Some(Instant::now());
        cached
    }
}

const AGE_MAX: Duration = Duration::from_secs(60);
/// Each request has an entry in the node's journal, so users must not cause more.
const AGE_IN_USE: Duration = Duration::from_secs(1);
/// An outage of the node delays a download by no more than this.
const TIMEOUT: Duration = Duration::from_secs(2);
