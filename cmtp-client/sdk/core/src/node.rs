//! The connection to a node.

use std::collections::HashMap;
use std::io::{self, Write};
use std::mem;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cmtp_client::https::{HttpsError, HttpsNode, HttpsOptions, HttpsUrl};
use cmtp_client::{
    Answer, Caller, CallerOptions, Channel, ChannelError, FromHomeError, Home, KnownPeers, NodeUrl,
    PeerRef, Request, text,
};
use cmtp_codec::Fqmn;
use cmtp_codec::fleet::Pin;
use cmtp_spec::Status;
use cmtp_view::printable;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::api::{Api, ApiOptions};
use crate::connections::{Connections, drain};
use crate::error::{Error, ErrorKind};
use crate::log::LogGuard;
use crate::response::Response;

/// A connection to a node or a cluster, which reconnects by itself. Clones share it.
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) transport: Transport,
    pub(crate) shared: Arc<Shared>,
}

/// The way to the node.
#[derive(Clone, Debug)]
pub(crate) enum Transport {
    Quic(Channel),
    /// It reaches only one API.
    Https(HttpsNode),
}

/// The settings of [`Node::connect`].
#[derive(Default)]
pub struct ConnectOptions {
    /// The node, as `cmtp://[DID@]HOST[:PORT]` or `https://[DID@]HOST[:PORT]`. Default: `CMTP_URL`, which takes only the first.
    pub url: Option<String>,
    /// The directory with the identity, sessions and known nodes. Default: `CMTP_HOME`.
    pub home: Option<PathBuf>,
    /// The persona to act as. Default: `CMTP_PERSONA`, or else the default persona.
    pub persona: Option<String>,
    /// A token to send instead of the session's, or `@FILE`. Default: `CMTP_TOKEN`. Over HTTPS, it is an
    /// API key or a JWT, and has no default.
    pub token: Option<String>,
    /// Whether to open a session if the node requires one. `CMTP_IDENTITY` implies it.
    pub login: bool,
    /// The set that the connection joins.
    pub connections: Connections,
}

#[derive(Debug)]
pub(crate) struct Shared {
    /// `None` over HTTPS.
    pub(crate) caller: Option<Caller>,
    pub(crate) home: Home,
    pin: Pin,
    peers: KnownPeers,
    /// By name and directory of proofs.
    apis: Mutex<HashMap<(String, ApiOptions), Api>>,
    pub(crate) closed: CancellationToken,
    pub(crate) log: LogGuard,
    pub(crate) connections: Connections,
}

impl Node {
    /// Loads the identity, and connects. The node is trusted as in [`Caller::call`].
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] without an identity, [`ErrorKind::Unreachable`] or
    /// [`ErrorKind::Untrusted`].
    pub async fn connect(options: ConnectOptions) -> Result<Self, Error> {
        if options.url.as_deref().is_some_and(HttpsUrl::has_scheme) {
            return Self::connect_https(options).await;
        }
        let url = node_url(options.url)?;
        let mut settings = CallerOptions::default();
        settings.home = options.home.map(Home::new);
        settings.persona = or_variable(options.persona, "CMTP_PERSONA")?;
        let has_token = options.token.is_some();
        settings.token = options.token;
        settings.login = options.login;
        // A package has no `tracing` subscriber, and this is where both languages print warnings.
        settings.notify = Some(|notice| drop(writeln!(io::stderr(), "cmtp: {notice}")));
        settings.idle_timeout = Some(IDLE_TIMEOUT);
        // A passphrase takes about a second.
        let caller = spawn_blocking(move || {
            Caller::new(settings).map_err(|error| match error {
                // Their own messages name `CMTP_TOKEN`.
                FromHomeError::TokenFile(it) if has_token => Error::usage(format!("token: {it}")),
                FromHomeError::Token(it) if has_token => Error::usage(format!("token: {it}")),
                error => Error::usage(error),
            })
        });
        let caller = caller.await.map_err(Error::usage)??;
        let channel = caller.channel(&url).await?;
        let pin = channel.pin().ok_or_else(Error::closed)?;
        let log = LogGuard::new(caller.logs());
        channel.check_log().await.map_err(|error| Error::of_channel(&error, false))?;
        let shared =
            Shared::new(caller.home().clone(), Some(caller), pin, log, options.connections);
        shared.close_if_log_breaks();
        Ok(Self { transport: Transport::Quic(channel), shared })
    }

    async fn connect_https(options: ConnectOptions) -> Result<Self, Error> {
        if options.persona.is_some() {
            return Err(Error::usage(
                "a persona needs a cmtp:// URL; over HTTPS, pass an API key as the token",
            ));
        }
        let text = options.url.unwrap_or_default();
        let (url, pin) = split_pin(&text)?;
        let home = options
            .home
            .map_or_else(Home::from_env, |it| Ok(Home::new(it)))
            .map_err(Error::usage)?;
        let mut settings = HttpsOptions::default();
        settings.token = options.token;
        settings.pin = pin;
        settings.home = Some(home.clone());
        settings.notify = Some(|notice| drop(writeln!(io::stderr(), "cmtp: {notice}")));
        let node = HttpsNode::open(&url, settings).await.map_err(|error| match error {
            HttpsError::Usage(_) => Error::usage(error),
            HttpsError::Unreachable(_) => Error::new(ErrorKind::Unreachable, error),
            _ => Error::new(ErrorKind::Untrusted, error),
        })?;
        let shared = Shared::new(home, None, node.pin(), LogGuard::default(), options.connections);
        Ok(Self { transport: Transport::Https(node), shared })
    }

    /// Returns the DID of the node that is connected, or the ID of its fleet. It signs the proofs, also those of a peer.
    pub fn did(&self) -> String {
        self.shared.pin.to_string()
    }

    /// Returns the caller's DID. It is empty over HTTPS, where the caller has no identity.
    pub fn caller(&self) -> String {
        self.shared.caller.as_ref().map(|it| it.identity().did().to_string()).unwrap_or_default()
    }

    /// Returns the channel, which everything but an API needs.
    pub(crate) fn channel(&self) -> Result<&Channel, Error> {
        match &self.transport {
            Transport::Quic(channel) => Ok(channel),
            Transport::Https(_) => Err(Error::usage(
                "an https:// URL reaches only its API; for anything else, connect to a cmtp:// URL",
            )),
        }
    }

    /// Returns a handle whose requests the node forwards to `peer`, a name or a DID.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if the node offers no such peer, or those of a read.
    pub async fn at_peer(&self, peer: &str) -> Result<Self, Error> {
        self.forwarding(&peer.trim_start_matches('@').parse().map_err(Error::usage)?).await
    }

    /// Ends subscriptions, stores the proofs of responses in flight, and disconnects.
    pub async fn close(&self) {
        self.shared.closed.cancel();
        // They stay listed meanwhile, so that a second `close` waits too.
        let gateways = self.shared.apis().values().filter_map(Api::gateway).collect();
        drain(gateways).await;
        let apis = mem::take(&mut *self.shared.apis());
        drop(apis);
        if let Ok(channel) = self.channel() {
            channel.close().await;
        }
    }

    pub(crate) async fn forwarding(&self, peer: &PeerRef) -> Result<Self, Error> {
        self.check_open()?;
        // [MSH-1] A request takes one hop.
        if self.channel()?.peer().is_some() {
            return Err(Error::usage("a request can be forwarded only once; name one peer"));
        }
        let notify = |message: &str| tracing::info!("{message}");
        let key = self.shared.peers.resolve(self.channel()?, peer, notify).await?;
        Ok(Self {
            transport: Transport::Quic(self.channel()?.forwarding_to(key)),
            shared: Arc::clone(&self.shared),
        })
    }

    /// Sends the request that `build` makes of a plain one to `target`.
    pub(crate) async fn send(
        &self,
        target: Fqmn,
        build: impl FnOnce(Request) -> Request,
    ) -> Result<Response, Error> {
        let is_write = target.is_write();
        self.check_open()?;
        self.checked(self.channel()?.call(build(Request::new(target))).await, is_write)
    }

    /// Returns the response, unless it is an error or incomplete.
    pub(crate) fn checked(
        &self,
        result: Result<Answer, ChannelError>,
        is_write: bool,
    ) -> Result<Response, Error> {
        Err(self.explained(match result {
            Ok(answer) if answer.is_success() && !answer.is_cut() => return Ok(Response(answer)),
            Ok(answer) => Error::of_answer(answer, is_write),
            Err(error) => Error::of_channel(&error, is_write),
        }))
    }

    /// Adds the cause that only the connection knows: an inconsistent log, a failed login, or that it
    /// was closed.
    pub(crate) fn explained(&self, mut error: Error) -> Error {
        if let (Err(untrusted), None) = (self.shared.log.check(), error.status) {
            return untrusted.with_unknown_outcome(error.kind == ErrorKind::OutcomeUnknown);
        }
        if error.kind == ErrorKind::Unreachable && self.shared.closed.is_cancelled() {
            return Error::closed();
        }
        let needs_session = [Status::IDENTITY_REQUIRED, Status::TOKEN_INVALID].map(|it| Some(it.0));
        if needs_session.contains(&error.status)
            && let Some((status, detail)) =
                self.shared.caller.as_ref().and_then(Caller::login_rejection)
        {
            error.message +=
                &format!("; the login failed with {}: {}", status.0, printable(&detail));
        }
        error
    }

    /// Returns the next item of a stream. An end that an inconsistent log has caused is an error.
    pub(crate) fn checked_end<T>(&self, item: Option<T>) -> Result<Option<T>, Error> {
        if item.is_none() {
            self.shared.log.check()?;
        }
        Ok(item)
    }

    pub(crate) fn check_open(&self) -> Result<(), Error> {
        self.shared.log.check()?;
        if self.shared.closed.is_cancelled() { Err(Error::closed()) } else { Ok(()) }
    }
}

impl Shared {
    fn new(
        home: Home,
        caller: Option<Caller>,
        pin: Pin,
        log: LogGuard,
        connections: Connections,
    ) -> Arc<Self> {
        let shared = Arc::new(Self {
            peers: KnownPeers::in_home(&home),
            apis: Mutex::default(),
            closed: CancellationToken::new(),
            caller,
            home,
            pin,
            log,
            connections,
        });
        shared.connections.nodes.add(&shared);
        shared
    }

    pub(crate) async fn disconnect(&self) {
        if let Some(caller) = &self.caller {
            caller.close().await;
        }
    }

    /// [QUI-28] Otherwise calls and subscriptions would continue on a new connection.
    fn close_if_log_breaks(self: &Arc<Self>) {
        let (log, shared) = (self.log.clone(), Arc::downgrade(self));
        tokio::spawn(async move {
            if log.wait_until_broken().await
                && let Some(shared) = shared.upgrade()
            {
                shared.closed.cancel();
                shared.disconnect().await;
            }
        });
    }

    pub(crate) fn apis(&self) -> MutexGuard<'_, HashMap<(String, ApiOptions), Api>> {
        self.apis.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Parses `name`, such as a channel or a contract, as a target with `opcode`.
pub(crate) fn target(opcode: &str, name: &str) -> Result<Fqmn, Error> {
    let target = Fqmn::parse_target(&format!("{opcode}:{name}"));
    target.map_err(|error| Error::usage(format!("invalid name {name:?}: {error}")))
}

fn node_url(url: Option<String>) -> Result<NodeUrl, Error> {
    let missing = "no node given; pass its URL, such as cmtp://127.0.0.1:4433, or set CMTP_URL";
    let text = or_variable(url, "CMTP_URL")?.ok_or_else(|| Error::usage(missing))?;
    let invalid = |cause: &dyn std::fmt::Display| {
        Error::usage(format!("invalid URL {text:?}: {cause}; expected cmtp://[DID@]HOST[:PORT]"))
    };
    let url = NodeUrl::of_node(&text).map_err(|error| invalid(&error))?;
    if url.path.is_empty() { Ok(url) } else { Err(invalid(&"it must not have a target")) }
}

/// Splits `https://[DID@]HOST`.
fn split_pin(text: &str) -> Result<(HttpsUrl, Option<Pin>), Error> {
    let invalid = |cause: &dyn std::fmt::Display| Error::usage(format!("invalid URL: {cause}"));
    let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
    let (pin, host) = rest.split_once('@').map_or((None, rest), |(pin, host)| (Some(pin), host));
    let url: HttpsUrl = format!("{scheme}://{host}").parse().map_err(|it| invalid(&it))?;
    if url.path() != "/" || url.query().is_some() {
        return Err(invalid(&"it must not have a path"));
    }
    Ok((url, pin.map(str::parse).transpose().map_err(|it| invalid(&it))?))
}

fn or_variable(value: Option<String>, name: &'static str) -> Result<Option<String>, Error> {
    match value {
        Some(value) => Ok(Some(value)),
        None => text::variable(name).map_err(Error::usage),
    }
}

/// A killed node sends nothing. After this silence, two thirds of a request's 30 seconds are left
/// to reach another member.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
