//! The upstreams of one URL in a route: one for each server of its host name.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use crate::check::Check;
use crate::metrics::Meters;
use crate::pool::Upstream;
use crate::server::Server;
use crate::socket::Endpoint;

/// The upstreams of one URL. They follow DNS, and share their metrics.
pub(crate) struct Group {
    server: Server,
    /// The route's pattern.
    route: String,
    meters: Meters,
    check: Option<Check>,
    /// Never empty. Without known addresses, there is one without an endpoint, which looks up the name
    /// for each connection.
    upstreams: RwLock<Vec<Arc<Upstream>>>,
    /// The first failed lookup since the last successful one.
    unresolved_since: Mutex<Option<Instant>>,
    lookups: Arc<Lookups>,
}

/// The link between requests and the one task that looks up a name.
#[derive(Default)]
struct Lookups {
    wanted: Notify,
    /// The start of the last lookup that has finished.
    finished: watch::Sender<Option<Instant>>,
}

impl Group {
    pub(super) fn new(server: Server, route: &str, meters: Meters, check: Option<Check>) -> Self {
        let first = Arc::new(Upstream::new(server.clone(), route, meters.clone()));
        let upstreams = RwLock::new(vec![first]);
        Self {
            server,
            route: route.to_owned(),
            meters,
            check,
            upstreams,
            unresolved_since: Mutex::default(),
            lookups: Arc::default(),
        }
    }

    /// Starts the health checks and the lookups. They end with the group.
    pub(super) fn start(self: &Arc<Self>) {
        self.upstreams.read().iter().for_each(|upstream| self.start_check(upstream));
        if let Some((host, port)) = self.server.host_name() {
            tokio::spawn(follow_name(Arc::downgrade(self), host.to_owned(), port));
        }
    }

    /// Appends the current upstreams to `all`.
    pub(super) fn list(&self, all: &mut Vec<Arc<Upstream>>) {
        all.extend_from_slice(&self.upstreams.read());
    }

    /// Waits for a new lookup, which concurrent requests share.
    pub(super) async fn look_up(&self) {
        if self.server.host_name().is_some() {
            let now = Some(Instant::now());
            let mut finished = self.lookups.finished.subscribe();
            self.lookups.wanted.notify_one();
            let _sender_outlives_this = finished.wait_for(|started| *started >= now).await;
        }
    }

    /// Whether all upstreams have failed, and none has responded since.
    pub(crate) fn is_failing(&self) -> bool {
        are_failing(&self.upstreams.read())
    }

    /// Whether all upstreams have failed, and none is due for another attempt.
    pub(super) fn is_unusable(&self) -> bool {
        self.upstreams.read().iter().all(|it| it.health().is_unusable(Instant::now()))
    }

    /// Takes the addresses and the failures of the group that a reload replaces.
    pub(crate) fn inherit(&self, old: &Self) {
        let unresolved_since = *old.unresolved_since.lock();
        let old = old.upstreams.read().clone();
        let mut own = self.upstreams.write();
        if own.iter().all(|it| it.server.endpoint.is_none()) {
            self.replace(&mut own, old.iter().map(|it| it.server.endpoint.clone()));
            *self.unresolved_since.lock() = unresolved_since;
        }
        for upstream in &*own {
            let same = old.iter().find(|it| it.server.endpoint == upstream.server.endpoint);
            if are_failing(&old) || same.is_some_and(|it| it.health().is_failing()) {
                upstream.health().assume_failing();
            }
        }
    }

    fn set_endpoints(&self, endpoints: Vec<Endpoint>) {
        self.replace(&mut self.upstreams.write(), endpoints.into_iter().map(Some));
        *self.unresolved_since.lock() = None;
    }

    /// Records a failed lookup, and drops the addresses once they are too old: another server may get
    /// one of them, and with it the callers' credentials. Returns whether it has dropped any.
    fn expire_endpoints(&self, error: &io::Error) -> bool {
        let mut own = self.upstreams.write();
        let since = *self.unresolved_since.lock().get_or_insert_with(Instant::now);
        let limit = if is_unknown_name(error) { UNKNOWN_NAME_GRACE } else { FAILED_LOOKUP_GRACE };
        if since.elapsed() < limit || own.iter().all(|it| it.server.endpoint.is_none()) {
            return false;
        }
        self.replace(&mut own, [None].into_iter());
        own.iter().for_each(|upstream| upstream.health().assume_failing());
        true
    }

    /// Keeps the upstreams of `endpoints` with their connections and health, and retires the others.
    fn replace(
        &self,
        own: &mut Vec<Arc<Upstream>>,
        endpoints: impl Iterator<Item = Option<Endpoint>>,
    ) {
        let was_failing = are_failing(own);
        let mut old = std::mem::take(own);
        for endpoint in endpoints {
            if let Some(index) = old.iter().position(|it| it.server.endpoint == endpoint) {
                own.push(old.swap_remove(index));
                continue;
            }
            let upstream =
                Upstream::new(self.server.at(endpoint), &self.route, self.meters.clone());
            let upstream = Arc::new(upstream);
            // A new address does not show that the service has recovered. Many servers do not listen
            // on a fallback's IP version, which needs no warning.
            if was_failing || upstream.is_fallback() {
                upstream.health().assume_failing();
            }
            self.start_check(&upstream);
            tracing::debug!(
                route = self.route,
                upstream = self.server.name,
                address = upstream.address,
                "added an address"
            );
            own.push(upstream);
        }
        old.iter().for_each(|upstream| upstream.retire());
    }

    fn start_check(&self, upstream: &Arc<Upstream>) {
        let Some(check) = self.check.clone() else { return };
        upstream.health().await_first_check(Instant::now());
        tokio::spawn(check.repeat(Arc::downgrade(upstream)));
    }
}

/// Looks up the name of `group` for as long as that exists.
async fn follow_name(group: Weak<Group>, host: String, port: u16) {
    let mut has_failed = false;
    while group.strong_count() > 0 {
        let started = Instant::now();
        let found = Endpoint::all_of(&host, port).await;
        let Some(group) = group.upgrade() else { return };
        let route = &group.route;
        match (&found, std::mem::replace(&mut has_failed, found.is_err())) {
            (Err(error), false) => {
                tracing::warn!(route, host, %error, "can't look up the service's name; any earlier addresses stay in use for a limited time");
            }
            (Ok(_), true) => tracing::info!(route, host, "the service's name resolves again"),
            _ => {}
        }
        match found {
            Ok(endpoints) => group.set_endpoints(endpoints),
            Err(error) => {
                if group.expire_endpoints(&error) {
                    tracing::warn!(route, host, %error, "dropped the addresses of the service's name, which still does not resolve");
                }
            }
        }
        let lookups = Arc::clone(&group.lookups);
        drop(group);
        lookups.finished.send_replace(Some(started));
        let _or_due = timeout(LOOKUP_INTERVAL, lookups.wanted.notified()).await;
    }
}

/// Whether the resolver has responded that the name has no address. The standard library reveals only
/// the text of the C library's error: those of glibc, musl and macOS.
fn is_unknown_name(error: &io::Error) -> bool {
    let text = error.to_string();
    ["not known", "No address associated", "Name does not resolve", "no usable address"]
        .iter()
        .any(|it| text.contains(it))
}

fn are_failing(upstreams: &[Arc<Upstream>]) -> bool {
    upstreams.iter().all(|upstream| upstream.health().is_failing())
}

/// The system's resolver reveals no time to live. Those of containers' names can be this short.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// Outlasts one or two wrong responses, such as from a name server that is starting.
const UNKNOWN_NAME_GRACE: Duration = Duration::from_secs(10);
/// Outlasts a restart of the name server.
const FAILED_LOOKUP_GRACE: Duration = Duration::from_secs(300);
