//! The node's routes to services, as a gateway needs to know them (`[SES-22]`).

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client_core::connection::channel::send_until_answered;
use cmtp_client_core::session::targets_request_with;
use cmtp_client_core::{Channel, ChannelError};
use cmtp_codec::http::{ApiDescription, ApiName, RouteDescription};
use cmtp_codec::{Fqmn, Pattern};
use cmtp_spec::{Status, limits};
use cmtp_view::printable;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// A route to a service outside the node, with the rules that a gateway derives from it.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub struct Route(RouteDescription);

/// The kind of a duplex call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InputKind {
    Upload,
    Grpc,
    WebSocket,
}

impl Route {
    /// Returns the settings to assume for an API of a peer, which lists its routes to nobody.
    pub(crate) fn at_peer(name: &ApiName) -> Self {
        let api = ApiDescription { name: name.to_string(), ..ApiDescription::default() };
        Self(RouteDescription {
            http: true,
            timeout_ms: limits::API_DEADLINE * 1000,
            api: Some(api),
            ..RouteDescription::default()
        })
    }

    /// [DUP-1] Returns the reason that the route takes no duplex call of this kind, if it takes none.
    pub(crate) fn lacks(&self, kind: InputKind, is_searched: bool) -> Option<&'static str> {
        let api = self.api.as_ref().filter(|api| api.duplex);
        Some(match api {
            None => "the API's route has duplex = false, or is at a peer",
            Some(_) if kind == InputKind::WebSocket => return None,
            // [DUP-16]
            Some(api) if !api.signatures => {
                "the API's route signs requests, so it needs whole bodies"
            }
            Some(_) if is_searched => {
                "the API's route searches forms and JSON for the parameter _method, so it needs them whole"
            }
            Some(api) if kind == InputKind::Upload && !api.uploads => {
                "the API is on a Unix socket, so it needs whole bodies unless its route has duplex = true"
            }
            Some(_) => return None,
        })
    }

    /// Returns the bytes of input that the journal stores for a call of this kind.
    pub(crate) fn stored_input(&self, kind: InputKind) -> u64 {
        let api = self.api.as_ref().filter(|_| kind == InputKind::Upload);
        api.map_or(u64::MAX, |api| api.store_max)
    }

    /// Returns how long a request must stay valid, so that the route's timeout is the one that
    /// applies even if the clocks differ, the node restarts or a body of `bytes` is slow to send.
    pub(crate) fn validity(&self, bytes: usize) -> Duration {
        let upload = Duration::from_secs(bytes as u64 / limits::BODY_RATE_MIN);
        (Duration::from_millis(self.timeout_ms) + MARGIN + upload).min(VALIDITY_MAX)
    }
}

impl From<RouteDescription> for Route {
    fn from(description: RouteDescription) -> Self {
        Self(description)
    }
}

impl Deref for Route {
    type Target = RouteDescription;

    fn deref(&self) -> &RouteDescription {
        &self.0
    }
}

/// The node's latest list of routes.
#[derive(Debug, Default)]
pub(crate) struct RouteCache(Mutex<Option<Arc<Listing>>>);

#[derive(Debug)]
struct Listing {
    time: Instant,
    /// The value of [`Channel::reconnects`]. A new connection may reach a reconfigured node.
    connection: u64,
    routes: Result<Vec<ListedRoute>, RoutesError>,
}

#[derive(Debug)]
struct ListedRoute {
    pattern: Pattern,
    is_write: bool,
    route: Arc<Route>,
}

impl RouteCache {
    /// Returns the API route called `name`. With `as_door`, the node must admit this gateway to it as
    /// a shared door.
    pub(crate) async fn api(
        &self,
        channel: &Channel,
        name: &ApiName,
        as_door: bool,
    ) -> Result<Arc<Route>, RoutesError> {
        let find = |listing: Arc<Listing>| {
            let routes = listing.routes.as_ref().map_err(Clone::clone)?;
            let apis =
                || routes.iter().filter_map(|it| Some((&it.route, &it.route.api.as_ref()?.name)));
            let named = || apis().filter(|(_, listed)| *listed == name.as_str());
            if let Some((route, _)) = named().find(|(route, _)| route.door || !as_door) {
                return Ok(Arc::clone(route));
            }
            if named().next().is_some() {
                return Err(RoutesError::NoDoor { name: name.to_string() });
            }
            let mut offered: Vec<_> = apis().map(|(_, name)| printable(name)).collect();
            offered.sort_unstable();
            offered.dedup();
            Err(RoutesError::NotListed { name: name.to_string(), offered })
        };
        match find(self.listing(channel, AGE_MAX).await) {
            Err(_stale) => find(self.listing(channel, AGE_IF_MISSING).await),
            found => found,
        }
    }

    /// Drops the listing, unless it has replaced the one that `outdated` is from.
    pub(crate) async fn forget(&self, outdated: &Arc<Route>) {
        let has_route = |it: &mut Arc<Listing>| {
            it.routes.iter().flatten().any(|it| Arc::ptr_eq(&it.route, outdated))
        };
        self.0.lock().await.take_if(has_route);
    }

    /// Like [`Self::forget`], unless the listing is so new that no other would be better.
    pub(crate) async fn forget_unless_new(&self, route: &Arc<Route>) {
        let is_old =
            self.0.lock().await.as_ref().is_some_and(|it| it.time.elapsed() >= AGE_IF_MISSING);
        if is_old {
            self.forget(route).await;
        }
    }

    /// Returns the route for `target`, if the node lists one. The list is refreshed sooner if the
    /// route is not `is_sufficient`.
    pub(crate) async fn of_target(
        &self,
        channel: &Channel,
        target: &Fqmn,
        is_sufficient: impl Fn(Option<&Route>) -> bool,
    ) -> Option<Arc<Route>> {
        let find = |listing: Arc<Listing>| {
            let covers =
                |it: &&ListedRoute| it.is_write == target.is_write() && it.pattern.covers(target);
            listing.routes.iter().flatten().find(covers).map(|listed| Arc::clone(&listed.route))
        };
        let found = find(self.listing(channel, AGE_MAX).await);
        if is_sufficient(found.as_deref()) {
            found
        } else {
            find(self.listing(channel, AGE_IF_MISSING).await)
        }
    }

    /// Returns a listing that is at most `age_max` old. Concurrent callers share one request.
    async fn listing(&self, channel: &Channel, age_max: Duration) -> Arc<Listing> {
        let mut cached = self.0.lock().await;
        let is_fresh = |listing: &&Arc<Listing>| {
            let has_failed =
                matches!(listing.routes, Err(RoutesError::Call(_) | RoutesError::Rejected { .. }));
            let age_max = if has_failed { AGE_IF_MISSING } else { age_max };
            listing.connection == channel.reconnects() && listing.time.elapsed() < age_max
        };
        if let Some(listing) = cached.as_ref().filter(is_fresh) {
            return Arc::clone(listing);
        }
        let routes = Box::pin(fetch(channel)).await;
        let listing = Listing { time: Instant::now(), connection: channel.reconnects(), routes };
        Arc::clone(cached.insert(Arc::new(listing)))
    }
}

/// The reason that a gateway cannot use an API.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RoutesError {
    /// The node did not respond.
    #[error("can't list the node's routes: {0}")]
    Call(Arc<ChannelError>),
    /// The node rejected the request for its routes.
    #[error("the node does not list its routes: {} {status}: {detail}", status.0)]
    Rejected {
        /// The status of the rejection.
        status: Status,
        /// The node's message.
        detail: String,
    },
    /// The response has no valid list of routes.
    #[error("the node has sent no valid list of routes; check its address")]
    Unsupported,
    /// The node has no such API, or the caller may not use it.
    #[error(
        "the node offers you no API {name}{}; its operator must serve it (cmtpd serve --api \
         {name}=URL) and permit you 0xS:{name} in a policy",
        if offered.is_empty() { String::new() } else { format!(", only {}", offered.join(", ")) }
    )]
    NotListed {
        /// The requested API.
        name: String,
        /// The APIs that the caller may use.
        offered: Vec<String>,
    },
    /// The node offers the API, but does not admit the caller as a shared door.
    #[error(
        "the node does not accept this door for {name}; its operator must add the door's policy \
         (cmtpd door policy --for {name})"
    )]
    NoDoor {
        /// The requested API.
        name: String,
    },
}

async fn fetch(channel: &Channel) -> Result<Vec<ListedRoute>, RoutesError> {
    #[derive(Deserialize)]
    struct Body {
        routes: Vec<Route>,
    }
    let body: Body = list(channel, &["http"]).await?;
    let listed = body.routes.into_iter().filter_map(|route| {
        let (pattern, is_write) = route.pattern()?;
        Some(ListedRoute { pattern, is_write, route: Arc::new(route) })
    });
    Ok(listed.collect())
}

/// Reads the node's list of targets with these arguments.
pub(super) async fn list<T: DeserializeOwned>(
    channel: &Channel,
    words: &[&str],
) -> Result<T, RoutesError> {
    let call = async {
        let request = channel.prepare(targets_request_with(words)?).await?;
        send_until_answered(channel, &request, TIMEOUT).await
    };
    let answer = call.await.map_err(|error: ChannelError| RoutesError::Call(error.into()))?;
    if !answer.is_success() {
        let detail = printable(answer.detail().unwrap_or_default());
        return Err(RoutesError::Rejected { status: answer.status(), detail });
    }
    serde_json::from_slice(&answer.body().unwrap_or_default())
        .map_err(|_no_list| RoutesError::Unsupported)
}

const AGE_MAX: Duration = Duration::from_secs(60);
/// Maximum age of a list that lacks what a request needs.
const AGE_IF_MISSING: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(limits::SERVICE_DEADLINE);
/// Thirty seconds for the clocks, after a wait for a node that stops.
const MARGIN: Duration = Duration::from_secs(30 + limits::DRAIN_TIMEOUT);
/// Maximum validity of a request. It is below the node's limit to allow for clock skew.
pub(crate) const VALIDITY_MAX: Duration = Duration::from_secs(limits::NOT_AFTER_MAX - 600);
