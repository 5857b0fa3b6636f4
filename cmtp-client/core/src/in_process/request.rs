//! A request that a front end passes to the node in the same process.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use cmtp_codec::http::{DoorUser, Secrets};
use cmtp_codec::{Chain, Field, Fqmn, Layer};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::in_process::response::SealedPart;
use crate::message::input::InputReceiver;
use crate::message::request::PreparedRequest;
use crate::message::trace_parent::TraceParent;

/// A request whose body has not been read.
#[derive(Clone, Copy, Debug)]
pub struct LocalHead<'a> {
    /// The user.
    pub user: &'a DoorUser,
    /// The target of the request's path.
    pub target: &'a Fqmn,
    /// The method, the path, the query and the headers that are not secret.
    pub fields: &'a [Field],
    /// The bytes of the body, if the client has announced them.
    pub length: Option<u64>,
}

/// A request that was made in this process.
#[derive(Debug)]
pub struct LocalRequest {
    /// Layer 0.
    pub origin: Arc<Layer>,
    /// The hash chain over `origin`.
    pub chain: Chain,
    /// The secret headers.
    pub secrets: Option<Arc<Secrets>>,
    /// Set for a duplex call.
    pub input: Option<Arc<InputReceiver>>,
    /// The party that the request is charged to.
    pub sender: Sender,
    /// Takes the response, each time up to a seal. It closes once the client has left.
    pub parts: mpsc::Sender<SealedPart>,
    /// Cancelled in place of a STOP frame.
    pub stop: CancellationToken,
    /// The reason for `stop`, or for closing `parts`.
    pub cut_cause: CutCause,
}

impl LocalRequest {
    /// Creates a request that shares its origin, secrets and input with `prepared`.
    pub fn new(
        prepared: &PreparedRequest,
        sender: Sender,
        parts: mpsc::Sender<SealedPart>,
        stop: CancellationToken,
        cut_cause: CutCause,
    ) -> Self {
        Self {
            origin: Arc::clone(&prepared.origin),
            chain: prepared.chain,
            secrets: prepared.secrets.clone(),
            input: prepared.input.clone(),
            sender,
            parts,
            stop,
            cut_cause,
        }
    }
}

/// The user of a request, and their address.
#[derive(Clone, Debug)]
pub struct Sender {
    /// The user.
    pub user: Arc<DoorUser>,
    /// The address of the HTTP client.
    pub address: IpAddr,
    /// Empty unless the API checks its own credentials.
    pub unchecked: UncheckedCaller,
    /// The listener's span, if it makes spans.
    pub span: Option<TraceParent>,
    /// Whether the user gets the response's frames.
    pub wants_frames: bool,
}

/// The caller of an API that checks its own credentials.
#[derive(Clone, Debug, Default)]
pub struct UncheckedCaller {
    /// [DOR-33] The fingerprint of the request's credential.
    pub fingerprint: Option<String>,
    /// [DOR-37] The user that the API has recently named for the same credentials.
    pub last_user: Option<String>,
}

/// A slot that gets a call's first message id, even if no response follows.
#[derive(Clone, Debug, Default)]
pub struct SentId(pub Arc<OnceLock<Uuid>>);

/// The reason that the listener has ended a call whose client did not ask for that. The proof states
/// it.
#[derive(Clone, Debug, Default)]
pub struct CutCause(Arc<OnceLock<&'static str>>);

impl CutCause {
    /// Sets the reason, unless there is one.
    pub fn set(&self, reason: &'static str) {
        self.0.get_or_init(|| reason);
    }

    /// Returns the reason, if there is one.
    pub fn get(&self) -> Option<&'static str> {
        self.0.get().copied()
    }
}
