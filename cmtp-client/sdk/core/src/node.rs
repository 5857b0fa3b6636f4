//! The connection to a node.

use std::fmt::Display;
use std::sync::Arc;

use cmtp_base::runtime::spawn;
use cmtp_client::{
    Answer, Channel, ChannelError, KnownLogs, KnownPeers, NodeUrl, PeerRef, Request,
};
use cmtp_codec::Fqmn;
use cmtp_codec::fleet::Pin;
use cmtp_spec::Status;
use cmtp_view::printable;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, ErrorKind};
use crate::log::LogGuard;
use crate::platform::{Local, Transport};
use crate::response::Response;

/// A connection to a node or a cluster, which reconnects by itself. Clones share it.
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) transport: Transport,
    pub(crate) shared: Arc<Shared>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pin: Pin,
    peers: KnownPeers,
    pub(crate) closed: CancellationToken,
    pub(crate) log: LogGuard,
    pub(crate) local: Local,
}

impl Node {
    /// Checks the log of the node that `channel` has reached, and follows it from then on.
    pub(crate) async fn over(
        channel: Channel,
        logs: &KnownLogs,
        local: Local,
    ) -> Result<Self, Error> {
        let pin = channel.pin().ok_or_else(Error::closed)?;
        let log = LogGuard::new(logs);
        channel.check_log().await.map_err(|error| Error::of_channel(&error, false))?;
        let shared = Shared::new(pin, log, local);
        shared.close_if_log_breaks();
        Ok(Self { transport: channel.into(), shared })
    }

    /// Returns the DID of the node that is connected, or the ID of its fleet. It signs the proofs, also those of a peer.
    pub fn did(&self) -> String {
        self.shared.pin.to_string()
    }

    /// Returns the caller's DID. It is empty over HTTPS, where the caller has no identity.
    pub fn caller(&self) -> String {
        self.shared.local.did().map(|did| did.to_string()).unwrap_or_default()
    }

    /// Returns the channel, which everything but an API needs.
    pub(crate) fn channel(&self) -> Result<&Channel, Error> {
        self.transport.channel()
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
        self.shared.local.store_proofs().await;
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
            transport: self.channel()?.forwarding_to(key).into(),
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
            && let Some((status, detail)) = self.shared.local.login_rejection()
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
    pub(crate) fn new(pin: Pin, log: LogGuard, local: Local) -> Arc<Self> {
        let peers = KnownPeers::in_home(&local.home);
        Arc::new(Self { pin, peers, closed: CancellationToken::new(), log, local })
    }

    /// [QUI-28] Otherwise calls and subscriptions would continue on a new connection.
    fn close_if_log_breaks(self: &Arc<Self>) {
        let (log, shared) = (self.log.clone(), Arc::downgrade(self));
        spawn(async move {
            if log.wait_until_broken().await
                && let Some(shared) = shared.upgrade()
            {
                shared.closed.cancel();
                shared.local.disconnect().await;
            }
        });
    }
}

/// Parses `name`, such as a channel or a contract, as a target with `opcode`.
pub(crate) fn target(opcode: &str, name: &str) -> Result<Fqmn, Error> {
    let target = Fqmn::parse_target(&format!("{opcode}:{name}"));
    target.map_err(|error| Error::usage(format!("invalid name {name:?}: {error}")))
}

/// Parses the URL of a node, without a target.
pub(crate) fn node_url(text: &str) -> Result<NodeUrl, Error> {
    let invalid = |cause: &dyn Display| {
        Error::usage(format!("invalid URL {text:?}: {cause}; expected cmtp://[DID@]HOST[:PORT]"))
    };
    let url = NodeUrl::of_node(text).map_err(|error| invalid(&error))?;
    if url.path.is_empty() { Ok(url) } else { Err(invalid(&"it must not have a target")) }
}
