//! Layered services, which handle a node's requests over NATS and add their own layer to the
//! message: `cmtp-spec/spec/11-nats.md`.
//!
//! Start from [`Service`]. A handler receives a [`Call`], whose caller, target and node are
//! verified, and returns a [`Reply`] or a [`Refusal`]. The result becomes a layer that is
//! authenticated to the node, and signed if the route requires evidence.
//!
//! An instance never handles an unverified request, never runs a request twice, and never holds one
//! past its deadline.

mod admission;
mod call;
mod counters;
mod instance;
mod keyring;
mod rejection;
mod replay;
mod responder;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_nats::service::ServiceExt;
pub use call::{Call, Refusal, Reply};
use cmtp_codec::{PublicKey, SubjectError, check_subject};
use cmtp_spec::{BusAuth, binding, limits};
pub use counters::Counts;
use futures::FutureExt;
use futures::future::BoxFuture;
use instance::Instance;
pub use rejection::Rejection;
use tokio_util::sync::DropGuard;
use tokio_util::task::TaskTracker;

use crate::identity::Identity;

/// A builder for a layered service.
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// use cmtp_client::service::{Call, Reply, Service};
/// use cmtp_client::{Home, Identity};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let identity = Identity::load(&Home::from_env()?)?.ok_or("no identity; run `cmtp id new`")?;
/// let node = "did:key:z6MkhaXgBZDvotDkL5257faiztiGiC2QtKLGpbnnEGta2doK".parse()?;
/// let running = Service::new("hello", "0.1.0", identity)
///     .for_node(node)
///     .endpoint("demo.hello", |call: Call| async move {
///         let names: Vec<String> = serde_json::from_str(call.args().unwrap_or("[]")).unwrap_or_default();
///         Ok(Reply::text(format!("Hello, {}!", names.join(" and "))))
///     })
///     .start("nats://127.0.0.1:4222")
///     .await?;
/// running.run_until(async { tokio::signal::ctrl_c().await.unwrap_or_default() }).await?;
/// # Ok(())
/// # }
/// ```
pub struct Service {
    name: String,
    version: String,
    description: Option<String>,
    queue_group: Option<String>,
    identity: Arc<Identity>,
    nodes: Vec<PublicKey>,
    endpoints: Vec<(String, Handler)>,
    in_flight: usize,
    body_max: u64,
    signed: bool,
    insecure: bool,
}

/// The request handler of an endpoint.
pub(crate) type Handler =
    Arc<dyn Fn(Call) -> BoxFuture<'static, Result<Reply, Refusal>> + Send + Sync>;

impl Service {
    /// Creates a service with a name (letters, digits, `-` and `_`) and a version such as 1.0.3.
    ///
    /// `identity` is the actor of its layers, which routes pin.
    pub fn new(name: impl Into<String>, version: impl Into<String>, identity: Identity) -> Self {
        Self {
            name: name.into(),
            version: version.into(),
            description: None,
            queue_group: None,
            identity: Arc::new(identity),
            nodes: Vec::new(),
            endpoints: Vec::new(),
            in_flight: IN_FLIGHT,
            body_max: limits::BODY_MAX,
            signed: false,
            insecure: false,
        }
    }

    /// Adds a node to serve, by its root key (DID). Requests from other nodes are rejected.
    #[must_use]
    pub fn for_node(mut self, root: PublicKey) -> Self {
        self.nodes.push(root);
        self
    }

    /// Handles the requests on `subject`, as named in a route.
    ///
    /// The handler's future is dropped at the request's deadline, or when the request is cancelled.
    #[must_use]
    pub fn endpoint<H, F>(mut self, subject: impl Into<String>, handler: H) -> Self
    where
        H: Fn(Call) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Reply, Refusal>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |call| handler(call).boxed());
        self.endpoints.push((subject.into(), handler));
        self
    }

    /// Sets a one-sentence description for service discovery.
    #[must_use]
    pub fn description(mut self, text: impl Into<String>) -> Self {
        self.description = Some(text.into());
        self
    }

    /// Sets the queue group, whose instances share the requests. Default: the service's name.
    #[must_use]
    pub fn queue_group(mut self, group: impl Into<String>) -> Self {
        self.queue_group = Some(group.into());
        self
    }

    /// Sets the maximum number of requests in flight, at least 1. Default: 256.
    ///
    /// Further requests are rejected with 503, which tells the caller to retry.
    #[must_use]
    pub const fn in_flight(mut self, requests: usize) -> Self {
        self.in_flight = if requests > 0 { requests } else { 1 };
        self
    }

    /// Sets the maximum body size, in bytes. Default: 16 MiB.
    #[must_use]
    pub const fn body_max(mut self, bytes: u64) -> Self {
        self.body_max = bytes;
        self
    }

    /// Signs every layer, even if the route requires only a MAC. Responses are then graded *signed
    /// by service*.
    #[must_use]
    pub const fn signed(mut self) -> Self {
        self.signed = true;
        self
    }

    /// Accepts unauthenticated requests. Any NATS client can then impersonate any caller, so use
    /// this only for experiments.
    #[must_use]
    pub const fn insecure_bus(mut self) -> Self {
        // [NAT-9] Scheme `none` MUST be rejected unless the operator enabled it.
        self.insecure = true;
        self
    }

    /// Connects to NATS and starts the service. `url` may include `user:password@` or `token@`.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(self, url: &str) -> Result<Running, StartError> {
        let connected = cmtp_bus::connect(url, &self.name).await;
        let client = connected.map_err(|source| StartError::Connect {
            url: cmtp_bus::without_credentials(url),
            source,
        })?;
        self.start_on(client).await
    }

    /// Starts the service on an existing connection.
    ///
    /// # Errors
    /// [`StartError`].
    pub(crate) async fn start_on(self, client: async_nats::Client) -> Result<Running, StartError> {
        if self.nodes.is_empty() {
            return Err(StartError::NoNode);
        }
        for (subject, _) in &self.endpoints {
            check_subject(subject)
                .map_err(|source| StartError::Subject { subject: subject.clone(), source })?;
        }
        let metadata = self.metadata();
        let group = self.queue_group.clone().unwrap_or_else(|| self.name.clone());
        let builder = client.service_builder().metadata(metadata).queue_group(group);
        let builder = match &self.description {
            Some(text) => builder.description(text),
            None => builder,
        };
        let service =
            builder.start(&self.name, &self.version).await.map_err(StartError::Service)?;
        let instance = Arc::new(Instance::new(client.clone(), &self)?);
        let tasks = TaskTracker::new();
        instance.listen_for_cancels(&tasks).await?;
        for (subject, handler) in self.endpoints {
            let endpoint = service.endpoint(&subject).await.map_err(StartError::Service)?;
            tasks.spawn(instance.clone().serve(endpoint, handler, tasks.clone()));
        }
        // Wait until the server has the subscriptions, so that no later request is missed.
        settle(&client).await;
        let stop = instance.stop_on_drop();
        Ok(Running { service, instance, tasks, client, _stop: stop })
    }

    fn metadata(&self) -> HashMap<String, String> {
        let schemes = [BusAuth::MAC, BusAuth::SIGNATURE].into_iter();
        let schemes = schemes.chain(self.insecure.then_some(BusAuth::NONE));
        let schemes: Vec<_> = schemes.map(|scheme| scheme.to_string()).collect();
        HashMap::from([
            (binding::SERVICE_KIND.to_owned(), binding::SERVICE_LAYERED.to_owned()),
            (binding::SERVICE_ACTOR.to_owned(), self.identity.did().to_string()),
            (binding::SERVICE_SCHEMES.to_owned(), schemes.join(" ")),
        ])
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A running service. Stop it with [`Running::drain`].
///
/// Dropping it stops the service immediately, and requests in flight get no response.
#[derive(Debug)]
pub struct Running {
    service: async_nats::service::Service,
    instance: Arc<Instance>,
    tasks: TaskTracker,
    client: async_nats::Client,
    _stop: DropGuard,
}

impl Running {
    /// Returns the current request counts.
    pub fn counts(&self) -> Counts {
        self.instance.counts()
    }

    /// Returns a function that reads the counts, for a reporting task. It does not keep the service
    /// running.
    pub fn counter(&self) -> impl Fn() -> Counts + Send + Sync + use<> {
        let instance = self.instance.clone();
        move || instance.counts()
    }

    /// Runs until `stop` completes, then drains.
    ///
    /// # Errors
    /// As [`Running::drain`].
    pub async fn run_until(self, stop: impl Future<Output = ()>) -> Result<(), DrainError> {
        stop.await;
        self.drain().await
    }

    /// Stops accepting requests, and waits up to 30 seconds for those in flight to complete.
    ///
    /// A request that the server sends just as the service unsubscribes may be lost. Its caller
    /// gets a 504.
    ///
    /// # Errors
    /// [`DrainError`] if requests are still in flight after that time, or unsubscribing fails.
    pub async fn drain(self) -> Result<(), DrainError> {
        self.service.stop().await.map_err(DrainError::Bus)?;
        self.instance.start_draining();
        self.tasks.close();
        let finished = tokio::time::timeout(DRAIN_TIMEOUT, self.tasks.wait()).await;
        if finished.is_err() {
            let unfinished = self.instance.counts().in_progress;
            self.instance.stop();
            self.tasks.wait().await;
            settle(&self.client).await;
            return Err(DrainError::Unfinished { requests: unfinished });
        }
        // Wait until the server has received the responses and the unsubscription.
        settle(&self.client).await;
        Ok(())
    }
}

/// Waits until the server has processed everything sent so far.
///
/// The server processes a connection's messages in order, and immediately reports "no responders"
/// for a request to a new inbox.
///
/// If permissions forbid publishing to that inbox, no reply arrives and this waits for
/// `SETTLE_TIMEOUT`.
async fn settle(client: &async_nats::Client) {
    let request = async_nats::Request::new().timeout(Some(SETTLE_TIMEOUT));
    let _no_responders = client.send_request(client.new_inbox(), request).await;
}

/// An error starting a service.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The NATS server is unreachable or rejected the credentials.
    #[error("can't connect to NATS at {url}: {source}")]
    Connect {
        /// The URL, without credentials.
        url: String,
        /// The cause.
        source: async_nats::ConnectError,
    },
    /// [`Service::for_node`] was not called.
    #[error("a service needs the DID of the node that it serves: call for_node")]
    NoNode,
    /// An endpoint's subject is invalid.
    #[error("subject {subject:?}: {source}")]
    Subject {
        /// The subject.
        subject: String,
        /// The cause.
        source: SubjectError,
    },
    /// The name or version is invalid, or subscribing failed.
    #[error("can't set up the service: {0}")]
    Service(async_nats::Error),
    /// The random number generator failed.
    #[error("the system has no randomness for an instance id")]
    Randomness,
}

impl StartError {
    /// Whether a later attempt may succeed, which is the case for connection errors.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Connect { .. })
    }
}

/// An error draining a service.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DrainError {
    /// Some requests did not complete in time.
    #[error(
        "cancelled {} still in flight after 30 seconds",
        cmtp_codec::display::count(requests, "request", "requests")
    )]
    Unfinished {
        /// The number of cancelled requests.
        requests: u64,
    },
    /// A NATS error.
    #[error("can't unsubscribe from NATS: {0}")]
    Bus(async_nats::Error),
}

const IN_FLIGHT: usize = limits::SERVICE_IN_FLIGHT as usize;
/// Equal to the node's service deadline, so that every accepted request can complete.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(limits::DRAIN_TIMEOUT);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);
