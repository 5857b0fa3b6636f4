//! The parts that need an operating system: the home directory, APIs and contracts.
//!
//! `browser.rs` is its twin.

mod api;
mod connect;
mod connections;
mod contracts;
mod methods;
mod stored_proof;

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{io, mem};

pub use cmtp_client::contracts::ContractAction;
use cmtp_client::https::HttpsNode;
use cmtp_client::{CallUrlError, Caller, Channel, Existing, Home, write_whole};
use cmtp_codec::PublicKey;
use cmtp_spec::Status;

pub use self::api::{Api, ApiOptions, HttpBody, HttpRequest, HttpResponse};
pub use self::connect::ConnectOptions;
pub use self::connections::Connections;
use self::connections::drain;
pub(crate) use self::methods::invoke;
pub use self::stored_proof::StoredProof;
use crate::error::{Error, ErrorKind};

/// The way to the node.
#[derive(Clone, Debug)]
pub(crate) enum Transport {
    Quic(Channel),
    /// It reaches only one API.
    Https(HttpsNode),
}

/// The caller's side of a connection.
#[derive(Debug)]
pub(crate) struct Local {
    pub(crate) home: Home,
    /// `None` over HTTPS.
    caller: Option<Arc<Caller>>,
    /// By name and directory of proofs.
    apis: Mutex<HashMap<(String, ApiOptions), Api>>,
    connections: Connections,
}

impl Transport {
    pub(crate) fn channel(&self) -> Result<&Channel, Error> {
        match self {
            Self::Quic(channel) => Ok(channel),
            Self::Https(_) => Err(Error::usage(
                "an https:// URL reaches only its API; for anything else, connect to a cmtp:// URL",
            )),
        }
    }
}

impl Local {
    fn new(home: Home, caller: Option<Arc<Caller>>, connections: Connections) -> Self {
        Self { home, caller, apis: Mutex::default(), connections }
    }

    pub(crate) fn did(&self) -> Option<PublicKey> {
        self.caller.as_ref().map(|caller| caller.identity().did())
    }

    pub(crate) fn login_rejection(&self) -> Option<(Status, String)> {
        self.caller.as_deref().and_then(Caller::login_rejection)
    }

    /// Closes the APIs, and waits for the proofs of their responses.
    pub(crate) async fn store_proofs(&self) {
        // They stay listed meanwhile, so that a second `close` waits too.
        let gateways = self.apis().values().filter_map(Api::gateway).collect();
        drain(gateways).await;
        let apis = mem::take(&mut *self.apis());
        drop(apis);
    }

    pub(crate) async fn disconnect(&self) {
        if let Some(caller) = &self.caller {
            caller.close().await;
        }
    }

    fn apis(&self) -> MutexGuard<'_, HashMap<(String, ApiOptions), Api>> {
        self.apis.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl From<Channel> for Transport {
    fn from(channel: Channel) -> Self {
        Self::Quic(channel)
    }
}

impl From<CallUrlError> for Error {
    fn from(error: CallUrlError) -> Self {
        match error {
            CallUrlError::Channel(error) => Self::of_channel(&error, false),
            CallUrlError::Unknown { .. } | CallUrlError::UnknownFleet { .. } => {
                Self::new(ErrorKind::Untrusted, error)
            }
            error => Self::usage(error),
        }
    }
}

/// Writes a proof to `path` atomically, and replaces any existing file.
///
/// # Errors
/// Those of the file system.
pub fn save(path: &Path, proof: &[u8]) -> io::Result<()> {
    write_whole(path, proof, Existing::Replace)
}

pub(crate) const LOGIN_ADVICE: &str =
    "to open a session, run `cmtp login URL` or connect with the option `login`";
