//! Current problems with NATS, for `/healthz`, `/metrics` and the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

/// The current problems of each link and route. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Troubles(Arc<Mutex<BTreeMap<TroubleKey, Trouble>>>);

/// The kind of a problem, and the name of its link or of its route's subjects.
type TroubleKey = (TroubleKind, String);

#[derive(Debug)]
struct Trouble {
    text: String,
    /// Set if the node cannot see the end of the cause.
    expires: Option<Instant>,
}

/// A kind of problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TroubleKind {
    /// The connection is down.
    Connection,
    /// The server is about to shut down.
    Shutdown,
    /// The server denied a subscription.
    Subscription,
    /// A connection broke although NATS was up.
    Break,
    /// The server has no connection left for an isolated route.
    ConnectionLimit,
    /// The server denies the requests of a route.
    Publish,
    /// A JetStream stream acknowledges a route's requests.
    Stream,
    /// A route's requests are delivered, and get no reply.
    Silence,
    /// A route's requests get further replies, which are dropped.
    DroppedReply,
    /// A route's streams stop before their end.
    Gap,
}

impl Troubles {
    /// Records a problem and returns whether to log it. A problem that several links share is logged
    /// once.
    pub(super) fn insert(&self, kind: TroubleKind, name: &str, text: &str) -> bool {
        let mut all = self.current();
        let is_known = all.iter().any(|((other, _), it)| *other == kind && it.text == text);
        all.insert((kind, name.to_owned()), Trouble { text: text.to_owned(), expires: None });
        !is_known
    }

    /// Records a problem that expires unless it recurs, and logs its start.
    pub(super) fn warn(&self, kind: TroubleKind, name: &str, text: String) {
        let mut all = self.current();
        let key = (kind, name.to_owned());
        if !all.contains_key(&key) {
            tracing::warn!("{text}");
        }
        all.insert(key, Trouble { text, expires: Some(Instant::now() + WARNING_LIFETIME) });
    }

    /// Clears a problem, and returns whether it was the last one of its kind.
    pub(super) fn clear(&self, kind: TroubleKind, name: &str) -> bool {
        let mut all = self.current();
        let existed = all.remove(&(kind, name.to_owned())).is_some();
        existed && !all.keys().any(|(other, _)| *other == kind)
    }

    /// Returns whether there is a problem of this kind.
    pub(crate) fn has(&self, kind: TroubleKind) -> bool {
        self.current().keys().any(|(other, _)| *other == kind)
    }

    /// Returns one line per problem.
    pub fn lines(&self) -> Vec<String> {
        let mut lines: Vec<_> = self.current().values().map(|it| it.text.clone()).collect();
        lines.dedup();
        lines
    }

    fn current(&self) -> MutexGuard<'_, BTreeMap<TroubleKey, Trouble>> {
        let mut all = self.0.lock();
        let now = Instant::now();
        all.retain(|_, trouble| trouble.expires.is_none_or(|expires| now < expires));
        all
    }
}

/// Long enough for an alert with a usual delay of five minutes.
const WARNING_LIFETIME: Duration = Duration::from_secs(10 * 60);
