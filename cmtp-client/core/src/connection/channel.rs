//! A connection that reconnects and retries. See `cmtp-spec/spec/09-quic.md` and
//! `cmtp-spec/spec/14-idempotency.md`.

mod fleet;
#[cfg(test)]
mod fleet_tests;
mod sending;

use std::error::Error;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use cmtp_base::clock::{self, Instant, Micros};
use cmtp_base::runtime::{self, AbortOnDropHandle};
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::Pin;
use cmtp_spec::limits;
use quinn::ConnectionError;
use tokio::sync::Mutex;

use crate::connection::Connection;
use crate::connection::channel::fleet::FleetNodes;
pub use crate::connection::channel::sending::Sending;
use crate::connection::client::Client;
use crate::connection::dial::{Address, Dialed, Dialer};
use crate::connection::failover::Failover;
use crate::connection::retry::RetryBackoff;
use crate::connection::streaming::Streaming;
use crate::identity::Identity;
use crate::message::error::CallError;
use crate::message::request::{PrepareError, PreparedRequest, Request};
use crate::message::response::Answer;
use crate::quic::error::ConnectError;
use crate::trust::known_logs::{LogBroken, LogSeen, UntrustedLog};
use crate::trust::{Trust, TrustedBy, Untrusted};

/// A connection to one node or fleet that reconnects and retries automatically.
///
/// All calls and all clones share one [`Connection`]. The channel replaces it when it is lost or
/// when the node stops accepting requests on it. If the node has several addresses, as a cluster
/// does, the channel also replaces a connection that has been silent for over a second while
/// another address works.
///
/// A call is retried only when that is safe, and never after the request's deadline (`not-after`).
/// A retry sends identical bytes, so a write is not executed twice. The first connection pins the
/// node, and any other node is rejected afterwards.
///
/// In a fleet, the channel uses any node. A read moves to another one if that node fails, and so does a write of
/// [`Channel::call`] that was certainly not executed. Any other write waits for its own node until its deadline.
///
/// If a checkpoint of the node's log is [stored](crate::KnownLogs), no request is sent on a
/// connection until the node has proved that its log only grew. After an inconsistency, every call
/// fails. See [`ChannelError::untrusted_log`].
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
///
/// use cmtp_client::{Channel, Client, ClientConfig, Identity, Request, Trust};
/// use cmtp_codec::Fqmn;
///
/// let client = Client::new(ClientConfig::new(Arc::new(Identity::ephemeral()?)))?;
/// let channel = Channel::new(client, "localhost", 4433, Trust::FirstUse);
/// let response = channel.call(Request::new(Fqmn::parse("0xS:echo")?).body("hi")).await?;
/// println!("{}", response.status());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Channel {
    inner: Arc<ChannelInner>,
    peer: Option<PublicKey>,
    /// The node of [`Channel::at_node`].
    only: Option<PublicKey>,
}

#[derive(Debug)]
struct ChannelInner {
    client: Arc<Client>,
    host: String,
    port: u16,
    /// The pinned node or fleet, or the first one that the channel connected to.
    pin: OnceLock<Pin>,
    /// Empty unless that is a fleet.
    nodes: FleetNodes,
    created: Instant,
    /// Locked while connecting, so that concurrent callers share the new connection.
    state: Mutex<ChannelState>,
    connections: AtomicU64,
    resent: AtomicU64,
}

#[derive(Debug)]
struct ChannelState {
    trust: Trust,
    current: Option<Current>,
    /// The last address that stopped responding.
    silent: Option<Address>,
    /// Paces the dials that reach other nodes of a fleet than the wanted one, however many calls wait.
    misses: RetryBackoff,
    next_dial: Option<Instant>,
}

/// A channel's connection.
#[derive(Debug)]
struct Current {
    connection: Connection,
    address: Address,
    /// The task that replaces the connection if its address fails.
    _failover: Option<AbortOnDropHandle<()>>,
}

impl Channel {
    /// Creates a channel to `host`. It connects on first use, and resolves the name for each
    /// connection.
    pub fn new(
        client: impl Into<Arc<Client>>,
        host: impl Into<String>,
        port: u16,
        trust: Trust,
    ) -> Self {
        let inner = Arc::new(ChannelInner::new(client.into(), host.into(), port, trust));
        Self { inner, peer: None, only: None }
    }

    /// Returns a channel on the same connection whose requests the node forwards to its peer with
    /// the root key `peer`.
    ///
    /// Give it to [`State`](crate::State) or [`Events`](crate::Events) to use them at the peer.
    /// Requests that are prepared already, or sent on a [`Connection`], are not affected.
    #[must_use]
    pub fn forwarding_to(&self, peer: PublicKey) -> Self {
        Self { peer: Some(peer), ..self.clone() }
    }

    /// Returns the peer of [`Channel::forwarding_to`].
    pub const fn peer(&self) -> Option<PublicKey> {
        self.peer
    }

    /// Returns a channel on the same connection that does not forward.
    pub(crate) fn direct(&self) -> Self {
        Self { peer: None, ..self.clone() }
    }

    /// Addresses a request to the channel's peer, if it has one.
    pub(crate) fn address(&self, request: Request) -> Result<Request, PrepareError> {
        match self.peer {
            Some(peer) => request.forwarded_to(peer),
            None => Ok(request),
        }
    }

    /// Returns the current connection, or makes one attempt to connect.
    ///
    /// # Errors
    /// [`ConnectError`].
    pub async fn connect(&self) -> Result<Connection, ConnectError> {
        match (self.open_connection(), self.fleet().zip(self.only)) {
            (Some(connection), _) => Ok(connection),
            (None, Some((fleet, node))) => self.dedicated(fleet, node).connect().await,
            (None, None) => self.inner.connect().await,
        }
    }

    /// Returns the node or the fleet, or `None` if it is not pinned and the channel has not connected yet.
    pub fn pin(&self) -> Option<Pin> {
        self.inner.pin.get().copied()
    }

    /// Returns the node's root key, or `None` if it is not pinned and the channel has not connected
    /// yet. In a fleet, that is the node of the latest connection.
    pub async fn node(&self) -> Option<PublicKey> {
        // Wait for a connection attempt that is in progress.
        let _state = self.inner.state.lock().await;
        self.pin()?.node().or(self.only).or_else(|| self.inner.nodes.latest())
    }

    /// Returns the inconsistency of the node's log, if the client has found one since this channel
    /// was created. Unlike [`Channel::log_seen`], this does not wait for a checkpoint.
    pub fn broken_log(&self) -> Option<Arc<LogBroken>> {
        self.inner.broken_log()
    }

    /// Calls [`Connection::log_seen`] on the current connection. Returns `None` if there is no
    /// connection. An inconsistency that an earlier connection found takes precedence.
    pub async fn log_seen(&self) -> Option<LogSeen> {
        let connection = self.holder().state.lock().await.connection().cloned();
        if let Some(broken) = self.broken_log() {
            return Some(LogSeen::Broken(broken));
        }
        connection?.log_seen().await
    }

    /// Connects, and compares the node's log with the stored checkpoint now instead of before the
    /// first request. A missing session is left for that request to report.
    ///
    /// # Errors
    /// [`ChannelError`].
    pub async fn check_log(&self) -> Result<(), ChannelError> {
        Ok(self.connect().await?.authenticator.check_log().await?)
    }

    /// Stores the node's newest checkpoint, so that a later connection detects the loss of any entry
    /// under it. [`Channel::broken_log`] reports a conflict. Other failures are ignored.
    pub async fn store_checkpoint(&self) {
        let connection = self.holder().state.lock().await.open();
        if let Some(connection) = connection {
            connection.authenticator.store_first_checkpoint().await;
            connection.authenticator.store_newest_checkpoint().await;
        }
    }

    /// Like [`Channel::connect`], but retries for up to `timeout`.
    ///
    /// # Errors
    /// [`ChannelError`] of the last attempt.
    pub async fn connect_within(&self, timeout: Duration) -> Result<Connection, ChannelError> {
        self.connect_by(clock::now().saturating_add(clock::micros(timeout))).await
    }

    /// Sends a request, retries it when that is safe, and returns the verified response.
    ///
    /// A service that fails or is absent gets three attempts, because the node journals each, and a
    /// misspelled subject looks the same. To retry until the deadline, use [`Channel::send`].
    ///
    /// # Errors
    /// As [`Channel::send`].
    pub async fn call(&self, request: Request) -> Result<Answer, ChannelError> {
        let request = self.prepare(request).await?;
        let mut failures = 0;
        let after_response = |backoff: &mut RetryBackoff, response: &Answer| {
            failures += u32::from(response.has_failed_after_dispatch());
            backoff.after_response(response).filter(|_| failures < SERVICE_ATTEMPTS)
        };
        let sending = Sending::exclusive(self, &request);
        self.send_with_retries(sending, retry_deadline(&request), after_response).await
    }

    /// Builds the origin layer of a request to this node, which fixes the request's bytes.
    ///
    /// Connects first if the node's root key is not known yet. In a fleet, the request is for the node of the current
    /// connection.
    ///
    /// # Errors
    /// [`ChannelError`]. The request was not sent.
    pub async fn prepare(&self, request: Request) -> Result<PreparedRequest, ChannelError> {
        let request = self.address(request)?;
        let node = match self.pin().and_then(Pin::node).or(self.only) {
            Some(node) => node,
            None => Box::pin(self.connect_by(deadline(&request))).await?.node(),
        };
        self.prepare_for(request, node).await
    }

    async fn prepare_for(
        &self,
        request: Request,
        node: PublicKey,
    ) -> Result<PreparedRequest, ChannelError> {
        let source = self.fleet().map(|_| Arc::new(request.clone()));
        if source.is_some() {
            request.check_for_fleet()?;
        }
        let (client, now) = (&self.inner.client, clock::now());
        let node_now = client.sessions().node_time(&node, now);
        let prepared =
            request.draft(client.identity(), node, now, node_now)?.sign(client.identity()).await?;
        Ok(PreparedRequest { source, ..prepared })
    }

    /// Sends a prepared request, and retries it if the status allows that or no response arrived.
    ///
    /// Retries stop at the request's deadline, and the last result is returned. A
    /// [forwarded write](PreparedRequest::is_forwarded_write) whose deadline has passed gets another
    /// ten seconds to fetch its outcome. In a fleet, a write goes only to the node that it was prepared for.
    ///
    /// # Errors
    /// [`ChannelError`]. If [`ChannelError::is_outcome_unknown`], a write may have taken effect.
    pub async fn send(&self, request: &PreparedRequest) -> Result<Answer, ChannelError> {
        let sending = Sending::shared(self, request);
        self.send_with_retries(sending, retry_deadline(request), RetryBackoff::after_response).await
    }

    async fn send_with_retries(
        &self,
        mut sending: Sending<'_>,
        until: u64,
        mut after_response: impl FnMut(&mut RetryBackoff, &Answer) -> Option<Duration>,
    ) -> Result<Answer, ChannelError> {
        let mut backoff = RetryBackoff::default();
        let mut unknown = sending.request().may_have_been_sent();
        loop {
            let connection = match sending.connect_by(until).await {
                Ok(connection) => connection,
                Err(error) => return Err(error.of(sending.request(), unknown)),
            };
            let tried = connection.send(sending.request()).await;
            let wait = match &tried {
                Ok(response) if sending.has_lost_login(&connection, response) => backoff.next(),
                Ok(response) => after_response(&mut backoff, response)
                    .inspect(|_| sending.note_response(response)),
                Err(error) => {
                    sending.note_error(&connection, error);
                    unknown |= error.is_outcome_unknown();
                    backoff.after_error(error)
                }
            };
            drop(connection);
            let request = sending.request();
            let last = || match tried {
                Ok(response) => Ok(response.with_unknown_attempt(unknown)),
                Err(error) => Err(ChannelError::from(error).of(request, unknown)),
            };
            // No node dispatches a request after its not-after, so stop retrying then.
            let Some(wait) = wait.filter(|&wait| fits(wait, until)) else {
                return last();
            };
            runtime::sleep(wait).await;
            // [IDM-6] A retry sends the same origin bytes, on any connection.
            self.inner.resent.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Sends a prepared request without retrying.
    ///
    /// # Errors
    /// As [`Channel::send`].
    pub async fn send_once(&self, request: &PreparedRequest) -> Result<Answer, ChannelError> {
        let sent_before = request.may_have_been_sent();
        let mut sending = Sending::shared(self, request);
        let connection = match self.fleet() {
            // It can take many dials to reach one node.
            Some(_) => sending.connect_by(retry_deadline(request)).await,
            None => self.connect().await.map_err(ChannelError::from),
        };
        let connection = connection.map_err(|error| error.of(request, sent_before))?;
        let sent = connection.send(sending.request()).await.map_err(ChannelError::from);
        sent.map_err(|error| error.of(request, sent_before))
    }

    /// Sends a request and returns its response as a stream. A broken stream is not retried or
    /// resumed.
    ///
    /// # Errors
    /// [`ChannelError`].
    pub async fn open(&self, request: Request) -> Result<Streaming, ChannelError> {
        let request = self.address(request)?;
        let connection = self.connect_by(deadline(&request)).await?;
        Ok(connection.open(request).await?)
    }

    /// Returns the number of connections made after the first.
    pub fn reconnects(&self) -> u64 {
        self.inner.connections.load(Ordering::Relaxed).saturating_sub(1)
    }

    /// Returns the number of retries.
    pub fn resent(&self) -> u64 {
        self.inner.resent.load(Ordering::Relaxed)
    }

    /// Closes all connections of the channel's [`Client`] and waits until the close frames are
    /// sent. Calls in flight fail.
    pub async fn close(&self) {
        self.store_first_checkpoint().await;
        let connection = self.inner.state.lock().await.current.take();
        self.inner.client.close().await;
        drop(connection);
    }

    /// Waits briefly for a checkpoint that the node is about to send.
    pub(crate) async fn store_first_checkpoint(&self) {
        if let Some(connection) = self.inner.state.try_lock().ok().and_then(|state| state.open()) {
            connection.authenticator.store_first_checkpoint().await;
        }
    }

    /// Connects, with retries until `deadline` (microseconds since 1970).
    async fn connect_by(&self, deadline: u64) -> Result<Connection, ChannelError> {
        let mut backoff = RetryBackoff::default();
        let mut last: Option<ConnectError> = None;
        loop {
            let left = Micros(deadline).time_left();
            if left.is_zero() {
                return Err(last.map_or_else(|| CallError::TooLate.into(), ChannelError::from));
            }
            if let Some(connection) = self.open_connection() {
                return Ok(connection);
            }
            let connected = runtime::timeout(left, self.connect()).await;
            let error = match connected {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(error)) => error,
                Err(_elapsed) => {
                    let ChannelInner { host, port, .. } = &*self.inner;
                    let unanswered = ConnectError::Unanswered { host: host.clone(), port: *port };
                    return Err(last.unwrap_or(unanswered).into());
                }
            };
            // The next attempt to connect waits by itself after a miss.
            let is_miss = matches!(error, ConnectError::NodeMissed { .. });
            let wait = if is_miss { Some(Duration::ZERO) } else { backoff.next() };
            let wait = wait.filter(|&wait| error.is_retryable() && fits(wait, deadline));
            let Some(wait) = wait else { return Err(error.into()) };
            last = Some(error);
            runtime::sleep(wait).await;
        }
    }
}

/// Returns the identity that signs the requests on `channel`.
pub fn signer_of(channel: &Channel) -> Arc<Identity> {
    channel.inner.client.shared_identity()
}

/// Like [`Channel::call`], but retries a service that fails until the request's deadline.
///
/// # Errors
/// As [`Channel::send`].
pub async fn call_until_deadline(
    channel: &Channel,
    request: Request,
) -> Result<Answer, ChannelError> {
    let request = channel.prepare(request).await?;
    let sending = Sending::exclusive(channel, &request);
    channel.send_with_retries(sending, retry_deadline(&request), RetryBackoff::after_response).await
}

/// Sends a prepared request, and retries it for up to `timeout` only if no response arrived.
///
/// The first response is returned whatever its status. This suits a proxy, whose own client
/// decides whether to retry.
///
/// # Errors
/// As [`Channel::send`].
pub async fn send_until_answered(
    channel: &Channel,
    request: &PreparedRequest,
    timeout: Duration,
) -> Result<Answer, ChannelError> {
    let until = clock::now().saturating_add(clock::micros(timeout)).min(retry_deadline(request));
    let sent = channel.send_with_retries(Sending::shared(channel, request), until, |_, _| None);
    let sent = runtime::timeout(timeout.saturating_add(RESPONSE_GRACE), sent).await;
    // An attempt before the timeout may have taken effect.
    sent.unwrap_or_else(|_elapsed| Err(ChannelError::from(CallError::TimedOut).of(request, false)))
}

impl ChannelInner {
    fn new(client: Arc<Client>, host: String, port: u16, trust: Trust) -> Self {
        let pin = trust.root().map(Pin::Node).or(trust.fleet().map(Pin::Fleet));
        let misses = RetryBackoff::default();
        Self {
            client,
            host,
            port,
            pin: pin.map_or_else(OnceLock::new, OnceLock::from),
            nodes: FleetNodes::default(),
            created: Instant::now(),
            state: Mutex::new(ChannelState {
                trust,
                current: None,
                silent: None,
                misses,
                next_dial: None,
            }),
            connections: AtomicU64::new(0),
            resent: AtomicU64::new(0),
        }
    }

    async fn connect(self: &Arc<Self>) -> Result<Connection, ConnectError> {
        let mut state = self.state.lock().await;
        if let Some(connection) = state.open() {
            return Ok(connection);
        }
        // [QUI-28] A client MUST NOT continue with a node whose log shrank or forked.
        if let Some(broken) = self.broken_log() {
            return Err(UntrustedLog::Inconsistent { node: broken.node, broken }.into());
        }
        // [QUI-22] Requests below the GOAWAY id MUST be able to finish. They hold the old
        // connection open.
        if let Some(lost) = state.current.take().filter(Current::has_timed_out) {
            state.silent = Some(lost.address);
        }
        if let Some(next_dial) = state.next_dial {
            runtime::sleep(next_dial.saturating_duration_since(Instant::now())).await;
        }
        let dialer = self.dialer(&state);
        let dialed = dialer.dial().await;
        state.next_dial = match &dialed {
            Err(ConnectError::NodeMissed { .. }) => {
                state.misses.next().map(|wait| Instant::now() + wait / DIALS_PER_BACKOFF)
            }
            _ => None,
        };
        let dialed = dialed?;
        state.misses = RetryBackoff::default();
        let connection = dialed.connection.clone();
        self.adopt(&mut state, dialed)?;
        Ok(connection)
    }

    fn broken_log(&self) -> Option<Arc<LogBroken>> {
        let of = |node: &PublicKey| self.client.logs().broken_since(node, self.created);
        match self.pin.get()? {
            Pin::Node(node) => of(node),
            Pin::Fleet(_) => self.nodes.find_used(of),
        }
    }

    fn dialer(&self, state: &ChannelState) -> Dialer {
        Dialer {
            client: Arc::clone(&self.client),
            host: self.host.clone(),
            port: self.port,
            trust: state.trust,
            silent: state.silent.clone(),
        }
    }

    /// Makes `dialed` the channel's connection, and returns the previous one.
    fn adopt(
        self: &Arc<Self>,
        state: &mut ChannelState,
        dialed: Dialed,
    ) -> Result<Option<Current>, ConnectError> {
        if let Pin::Fleet(_) = state.pin(&self.pin, &dialed.connection)? {
            self.nodes.note(&dialed.connection);
        }
        let failover = dialed.address.has_alternatives.then(|| {
            let failover = Failover::new(&dialed, self.dialer(state));
            AbortOnDropHandle::new(runtime::spawn(fail_over(Arc::downgrade(self), failover)))
        });
        self.connections.fetch_add(1, Ordering::Relaxed);
        let Dialed { connection, address } = dialed;
        Ok(state.current.replace(Current { connection, address, _failover: failover }))
    }
}

impl Current {
    fn has_timed_out(&self) -> bool {
        matches!(self.connection.wire().quic.close_reason(), Some(ConnectionError::TimedOut))
    }
}

impl ChannelState {
    fn connection(&self) -> Option<&Connection> {
        self.current.as_ref().map(|current| &current.connection)
    }

    fn open(&self) -> Option<Connection> {
        self.connection().filter(|open| open.is_open()).cloned()
    }

    /// Pins the node of `connection` or its fleet, or fails if another one is pinned.
    fn pin(&mut self, pin: &OnceLock<Pin>, connection: &Connection) -> Result<Pin, ConnectError> {
        let shown = connection.node();
        let pin = *pin.get_or_init(|| connection.fleet().map_or(Pin::Node(shown), Pin::Fleet));
        let trust = match pin {
            Pin::Node(expected) if expected != shown => {
                return Err(Untrusted::OtherNode { expected, shown }.into());
            }
            Pin::Fleet(fleet) if connection.fleet() != Some(fleet) => {
                return Err(Untrusted::NotInFleet { fleet, shown }.into());
            }
            Pin::Fleet(fleet) => Trust::Fleet(fleet),
            Pin::Node(_) if self.trust.fleet().is_some() => self.trust,
            Pin::Node(root) => Trust::Known { root, number: connection.keys().number },
        };
        // A CA check must run on every connection, because the certificate's key need not be in the
        // node's key list.
        if connection.trusted_by() != TrustedBy::Authorities {
            self.trust = trust;
        }
        Ok(pin)
    }
}

/// An error from a [`Channel`].
#[derive(Debug)]
#[non_exhaustive]
pub enum ChannelError {
    /// The request could not be built.
    Prepare(PrepareError),
    /// The channel could not connect.
    Connect {
        /// The error of the last attempt.
        source: ConnectError,
        /// Whether a write may have taken effect because the request was sent earlier.
        outcome_unknown: bool,
    },
    /// No verified response arrived.
    Call {
        /// The error of the last attempt.
        source: CallError,
        /// Whether a write may have taken effect, in this attempt or an earlier one.
        outcome_unknown: bool,
    },
}

impl ChannelError {
    /// Returns whether the same prepared request may be sent again. If so, the channel only ran out
    /// of time or attempts.
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Prepare(error) => error.is_retryable(),
            Self::Connect { source, .. } => source.is_retryable(),
            Self::Call { source, .. } => source.is_retryable(),
        }
    }

    /// Returns whether a write may have taken effect although no response arrived. A read that the
    /// channel sent has no effect, so this is `false` for it.
    pub const fn is_outcome_unknown(&self) -> bool {
        match self {
            Self::Prepare(_) => false,
            Self::Connect { outcome_unknown, .. } | Self::Call { outcome_unknown, .. } => {
                *outcome_unknown
            }
        }
    }

    /// Returns the cause if the call failed because of the node's log.
    pub const fn untrusted_log(&self) -> Option<&UntrustedLog> {
        match self {
            Self::Connect { source: ConnectError::Log(source), .. }
            | Self::Call { source: CallError::Log { source, .. }, .. } => Some(source),
            _ => None,
        }
    }

    /// Like [`after_attempt`], but leaves the outcome of a read known.
    fn of(self, request: &PreparedRequest, unknown: bool) -> Self {
        match self {
            error if request.is_write() => after_attempt(error, unknown),
            Self::Prepare(error) => Self::Prepare(error),
            Self::Connect { source, .. } => Self::Connect { source, outcome_unknown: false },
            Self::Call { source, .. } => Self::Call { source, outcome_unknown: false },
        }
    }
}

/// Records in `error` whether an earlier attempt has an unknown outcome.
pub fn after_attempt(mut error: ChannelError, unknown: bool) -> ChannelError {
    match &mut error {
        ChannelError::Prepare(_) => {}
        ChannelError::Connect { outcome_unknown, .. }
        | ChannelError::Call { outcome_unknown, .. } => {
            *outcome_unknown |= unknown;
        }
    }
    error
}

/// Transparent: the message and the source are those of the inner error.
impl Error for ChannelError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Prepare(error) => error.source(),
            Self::Connect { source, .. } => source.source(),
            Self::Call { source, .. } => source.source(),
        }
    }
}

impl fmt::Display for ChannelError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prepare(error) => error.fmt(f),
            Self::Connect { source, .. } => source.fmt(f),
            Self::Call { source, .. } => source.fmt(f),
        }
    }
}

impl From<PrepareError> for ChannelError {
    fn from(error: PrepareError) -> Self {
        Self::Prepare(error)
    }
}

impl From<ConnectError> for ChannelError {
    fn from(source: ConnectError) -> Self {
        Self::Connect { source, outcome_unknown: false }
    }
}

impl From<CallError> for ChannelError {
    fn from(source: CallError) -> Self {
        let outcome_unknown = source.is_outcome_unknown();
        Self::Call { source, outcome_unknown }
    }
}

/// Replaces the connection that `failover` monitors, once its address has failed.
async fn fail_over(channel: Weak<ChannelInner>, failover: Failover) {
    while let Some(other) = failover.replacement().await {
        let Some(channel) = channel.upgrade() else { return };
        let mut state = channel.state.lock().await;
        // This task may not have noticed yet that it was aborted.
        if !state.connection().is_some_and(|it| failover.monitors(it)) {
            return;
        }
        let to = other.address.socket;
        // [CLU-46] The silent connection stays unless the other one leads to the same node or fleet.
        let Ok(Some(old)) = channel.adopt(&mut state, other) else { continue };
        tracing::info!(from = %old.address.socket, %to, "left an address that does not respond");
        // Requests in flight fail as on any lost connection, and are resent if that is safe.
        old.connection.close();
        state.silent = Some(old.address);
        return;
    }
}

fn deadline(request: &Request) -> u64 {
    clock::now().saturating_add(clock::micros(request.span()))
}

/// Returns the time at which retries of `request` stop, in microseconds since 1970.
fn retry_deadline(request: &PreparedRequest) -> u64 {
    // [MSH-25] A forwarder looks up the id of a write even after `not-after`.
    match request.is_over() && request.is_forwarded_write() {
        true => clock::now().saturating_add(clock::micros(FETCH_TIMEOUT)),
        false => request.not_after(),
    }
}

/// With a `retry-after` of one second, a restarting service has two seconds to return.
const SERVICE_ATTEMPTS: u32 = 3;
/// About 80 dials then fit into a request's 30 seconds. They all miss one of 20 random nodes with a chance of 2%.
const DIALS_PER_BACKOFF: u32 = 4;
/// Time to fetch the outcome of a forwarded write. It is the grace period of one attempt.
const FETCH_TIMEOUT: Duration = Duration::from_secs(limits::HEADER_TIMEOUT);
/// Extra time for the node's own timeout response to arrive.
const RESPONSE_GRACE: Duration = Duration::from_millis(500);

fn fits(wait: Duration, deadline: u64) -> bool {
    clock::now().saturating_add(clock::micros(wait)) < deadline
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{Fqmn, Frame, KeyList, Layer};
    use cmtp_spec::{CloseCode, Status, binding};

    use super::*;
    use crate::connection::client::ClientConfig;
    use crate::quic;
    use crate::testing::{FakeNode, FakeRequest, NODE, Sample, send, settings, signing_key};

    fn channel(node: &FakeNode) -> Channel {
        let identity = Arc::new(Identity::from_seed(&[2; 32]).unwrap());
        let client = Client::new(ClientConfig::new(identity)).unwrap();
        Channel::new(client, "127.0.0.1", node.address().port(), Trust::FirstUse)
    }

    fn listen() -> FakeNode {
        FakeNode::listen(NODE, binding::ALPN)
    }

    fn read() -> Request {
        Request::new(Fqmn::parse("0xS:echo").unwrap()).body("hello")
    }

    fn write() -> Request {
        Request::new(Fqmn::parse("0xSW:echo").unwrap()).body("hello")
    }

    /// Resets the request's stream without a response.
    fn lose(mut request: FakeRequest) -> Layer {
        request.send.reset(quic::varint(CloseCode::INTERNAL)).unwrap();
        request.origin
    }

    #[tokio::test]
    async fn calls_share_one_connection() {
        let node = listen();
        let channel = channel(&node);
        let script = async {
            let (peer, control) = node.greet().await;
            let sample = peer.answer();
            for _ in 0..3 {
                peer.request().await.answer(&sample).await;
            }
            // Return the connection, because dropping it would discard unsent data.
            (peer, control)
        };
        let calls = async {
            let (one, other) = tokio::join!(channel.call(read()), channel.call(read()));
            (one.unwrap(), other.unwrap(), channel.call(read()).await.unwrap())
        };
        let (responses, _open) = tokio::join!(calls, script);
        assert!(responses.0.is_success() && responses.1.is_success() && responses.2.is_success());
        assert_eq!((channel.reconnects(), channel.resent()), (0, 0));
    }

    #[tokio::test]
    async fn goaway_moves_only_unprocessed_requests_to_a_new_connection() {
        // [QUI-22]
        let node = listen();
        let channel = channel(&node);
        let script = async {
            let (old, mut control) = node.greet().await;
            let below = old.request().await;
            let above = old.request().await;
            // Request streams have the ids 0, 4, …
            assert_eq!((below.id(), above.id()), (0, 4));
            send(&mut control, &[Frame::Goaway(above.id())]).await;
            // The request at the GOAWAY id is resent on a new connection while the earlier one is
            // in flight.
            let (new, new_control) = node.greet().await;
            let moved = new.request().await;
            assert_eq!(moved.origin, above.origin);
            moved.answer(&new.answer()).await;
            assert!(old.quic.close_reason().is_none());
            below.answer(&old.answer()).await;
            // The last call has finished, so the client closes only the old connection.
            assert_eq!(old.close_code().await, CloseCode::NO_ERROR);
            assert!(new.quic.close_reason().is_none());
            new.request().await.answer(&new.answer()).await;
            (new, new_control)
        };
        let calls = async {
            let (below, above) = tokio::join!(channel.call(read()), channel.call(read()));
            assert!(below.unwrap().is_success() && above.unwrap().is_success());
            channel.call(read()).await.unwrap()
        };
        let (third, _open) = tokio::join!(calls, script);
        assert!(third.is_success());
        assert_eq!((channel.reconnects(), channel.resent()), (1, 1));
    }

    #[tokio::test]
    async fn lost_response_is_retried_with_the_same_bytes_on_a_new_connection() {
        // [IDM-6] [QUI-21] [QUI-23]
        let node = listen();
        let channel = channel(&node);
        let script = async {
            let (old, _control) = node.greet().await;
            let first = old.request().await.origin;
            old.quic.close(quic::varint(CloseCode::NO_ERROR), b"");
            let (new, control) = node.greet().await;
            let again = new.request().await;
            assert_eq!(again.origin, first);
            // Recorded on the old connection, which its admit layer names.
            let recorded = Sample { recorded: true, ..old.answer() };
            again.answer(&recorded).await;
            (new, control)
        };
        let (response, _open) = tokio::join!(channel.call(read()), script);
        let response = response.unwrap();
        assert!(response.is_success() && response.is_recorded() && !response.is_outcome_unknown());
    }

    #[tokio::test]
    async fn status_determines_whether_to_retry() {
        // [IDM-6]
        let again = [Status::INTERNAL_ERROR, Status::UNAVAILABLE, Status(599)];
        let final_statuses = [Status::FORBIDDEN, Status::TOO_LATE, Status(499)];
        let node = listen();
        let channel = channel(&node);
        let script = async {
            let (peer, control) = node.greet().await;
            let good = peer.answer();
            for status in again {
                let first = peer.request().await;
                let origin = first.origin.clone();
                first.answer(&Sample { status, refused: true, ..good.clone() }).await;
                let second = peer.request().await;
                assert_eq!(second.origin, origin, "{status}");
                second.answer(&good).await;
            }
            for status in final_statuses {
                let rejection = Sample { status, refused: true, ..good.clone() };
                peer.request().await.answer(&rejection).await;
            }
            // A recorded response never changes, so it is not retried.
            let status = Status::INTERNAL_ERROR;
            let recorded = Sample { status, refused: true, recorded: true, ..good };
            peer.request().await.answer(&recorded).await;
            (peer, control)
        };
        let calls = async {
            for _ in again {
                assert!(channel.call(read()).await.unwrap().is_success());
            }
            for status in final_statuses {
                assert_eq!(channel.call(read()).await.unwrap().status(), status);
            }
            let recorded = channel.call(read()).await.unwrap();
            assert_eq!(recorded.status(), Status::INTERNAL_ERROR);
        };
        let ((), _open) = tokio::join!(calls, script);
        assert_eq!(channel.resent(), 3);
    }

    #[tokio::test]
    async fn no_retry_after_the_deadline() {
        let node = listen();
        let channel = channel(&node);
        let script = async {
            let (peer, control) = node.greet().await;
            // `retry-after` exceeds the not-after, so the caller gets the error response.
            let wait = Sample { retry_after: Some(60), ..Sample::rejection(Status::UNAVAILABLE) };
            let Sample { exporter, token, .. } = peer.answer();
            peer.request().await.answer(&Sample { exporter, token, ..wait.clone() }).await;
            // The first attempt is lost and the second is rejected, so the outcome of the first is
            // unknown.
            let first = lose(peer.request().await);
            let second = peer.request().await;
            assert_eq!(second.origin, first);
            let status = Status::FORBIDDEN;
            second.answer(&Sample { exporter, token, status, ..wait }).await;
            (peer, control)
        };
        let calls = async {
            let refused = channel.call(write()).await.unwrap();
            assert_eq!((refused.status(), refused.retry_after()), (Status::UNAVAILABLE, Some(60)));
            assert!(!refused.is_outcome_unknown());
            let refused = channel.call(write()).await.unwrap();
            assert!(refused.is_outcome_unknown());
        };
        let ((), _open) = tokio::join!(calls, script);
        let late = channel.call(write().valid_for(Duration::ZERO)).await.unwrap_err();
        let too_late = matches!(late, ChannelError::Call { source: CallError::TooLate, .. });
        assert!(too_late && !late.is_outcome_unknown(), "{late:?}");
    }

    #[tokio::test]
    async fn lost_request_has_unknown_outcome_at_its_deadline() {
        // [QUI-23]
        let node = listen();
        let channel = channel(&node);
        let script = async {
            let (peer, _control) = node.greet().await;
            let mut origins = Vec::new();
            // Run until the client gives up and closes its connection.
            loop {
                tokio::select! {
                    biased;
                    _ = peer.quic.closed() => return origins,
                    request = peer.request() => origins.push(lose(request)),
                }
            }
        };
        let call = async {
            let request = write().valid_for(Duration::from_secs(3));
            let error = channel.call(request).await.unwrap_err();
            channel.close().await;
            error
        };
        let (error, origins) = tokio::join!(call, script);
        assert!(error.is_outcome_unknown(), "{error:?}");
        assert!(origins.len() > 1 && origins.iter().all(|origin| *origin == origins[0]));
    }

    #[tokio::test]
    async fn lost_read_has_no_unknown_outcome() {
        let node = listen();
        let channel = channel(&node);
        let script = async {
            let (peer, control) = node.greet().await;
            lose(peer.request().await);
            lose(peer.request().await);
            let rejection = Sample { status: Status::FORBIDDEN, refused: true, ..peer.answer() };
            peer.request().await.answer(&rejection).await;
            (peer, control)
        };
        let calls = async {
            let request = channel.prepare(read()).await.unwrap();
            assert!(!channel.send_once(&request).await.unwrap_err().is_outcome_unknown());
            assert!(!channel.send(&request).await.unwrap().is_outcome_unknown());
        };
        let ((), _open) = tokio::join!(calls, script);
    }

    #[tokio::test]
    async fn first_connection_pins_the_node() {
        let node = listen();
        let mut channel = channel(&node);
        let (first, (peer, _control)) = tokio::join!(channel.connect(), node.greet());
        drop(first.unwrap());
        peer.quic.close(quic::varint(CloseCode::NO_ERROR), b"");
        peer.quic.closed().await;
        // Replace the node with another one.
        let other = FakeNode::listen(9, binding::ALPN);
        Arc::get_mut(&mut channel.inner).unwrap().port = other.address().port();
        let script = async {
            let peer = other.accept().await;
            let keys = Frame::Keys(KeyList::sign_single(&signing_key(9)));
            let _control = peer.control(&[settings(), keys]).await;
            peer.close_code().await
        };
        let connected = async {
            // The channel may not have noticed yet that the connection is closed.
            loop {
                match channel.connect().await {
                    Ok(connection) => connection.going_away().await,
                    Err(error) => return error,
                }
            }
        };
        let (error, close_code) = tokio::join!(connected, script);
        assert_eq!(close_code, CloseCode::UNTRUSTED);
        assert!(matches!(error, ConnectError::Untrusted(Untrusted::OtherNode { .. })), "{error}");
    }
}
