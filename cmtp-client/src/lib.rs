//! A client for CMTP, the Cumulus Mesh Transport Protocol, in which responses carry their own audit trail.
//!
//! The client connects to a server (a *node*) over QUIC, authenticates it, and logs in for a JWT. It sends
//! requests to targets (FQMNs), and verifies each response's chain of layers against the node's key. A
//! response can be saved to a file and verified offline later.
//!
//! The client never reports data as authentic unless the node's key has signed it. It never turns a
//! failed request into a new one: a retry sends identical bytes, so that the node does not execute
//! a write twice.
//!
//! Callers of a node's HTTPS listener need this crate only to verify their proofs. The node uses its
//! module `door` to convert their requests, and uses the crates in the directory `shared`.
//!
//! # Example
//!
//! Call a node with the identity, sessions and known nodes that the `cmtp` command has stored:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! # #[cfg(feature = "keyring")] {
//! let client = cmtp_client::Client::from_home()?;
//! let response = client.call("cmtp://127.0.0.1:4433/0xS:echo", "hi").await?;
//! std::fs::write("response.cmtp", response.to_saved().to_stored())?;
//! # }
//! # Ok(())
//! # }
//! ```
//!
//! # Where to start
//!
//! - [`Client`] holds the caller's [`Identity`] and token, and opens connections.
//! - [`Channel`] sends requests to one node, and reconnects and retries when that is safe. A plain
//!   [`Connection`] does neither.
//! - [`Request`] builds a request to a target ([`Fqmn`]), such as `0xS:echo`.
//! - [`Answer`] is a verified response. [`Streaming`] reads a response as it arrives.
//! - [`State`], [`Events`] and [`Group`] are typed clients for a node's key-value store, event
//!   channels and consumer groups.
//! - [`Unverified`] verifies a saved response offline. With the feature `view`, `tree` and `json`
//!   display the result, including the signer of each part.
//!
//! Network calls require a Tokio runtime.
//!
//! # Features
//!
//! The types above are always available. The default features are `cedar` and `cli`, which together
//! enable everything. To use only the library, set `default-features = false` and choose from this
//! list:
//!
//! - `view`: `evaluate`, which gives the verdict on a saved response, and `tree`, `page` and `json`,
//!   which display it. `keyring`, `https`, `evidence`, `audit` and `door` enable it.
//! - `keyring`: personas (the identities of one user) stored on disk, with an optional passphrase.
//!   Adds `Keyring` and `Client::from_home`.
//! - `https`: the `https` module, which calls a node's HTTPS listener and verifies each proof.
//! - `evidence`: the `evidence` module, for timestamps, inclusion proofs and exports.
//! - `bus`: the `service` and `bus` modules, for services that receive a node's requests over NATS.
//! - `audit`: the `audit` module, which verifies a node's journal and log.
//! - `door`: the `door` module, the local HTTP proxy of `cmtp door`.
//! - `names`: `NameAction`, the requests that register and look up names.
//! - `contracts`: the `contracts` module, the requests that deploy and call contracts.
//! - `load`: the `load` module, a load generator.
//! - `policy`: the `policy` module, which decides access as a node does. `audit` and `cedar` enable it.
//! - `cedar`: Cedar policies in `policy`. Without it, only a token's scope decides access.
//! - `manual`: help texts, manual pages and shell completions for command-line programs.
//! - `program`: stop signals, progress bars and tables for command-line programs.
//! - `cli`: the `cmtp` binary. Enables all of the above except `cedar`.

mod api;
#[cfg(feature = "audit")]
#[doc(hidden)]
pub mod archive;
#[cfg(feature = "audit")]
pub mod audit;
mod connection;
#[cfg(feature = "door")]
pub mod door;
#[cfg(feature = "evidence")]
pub mod evidence;
mod home;
#[cfg(feature = "https")]
pub mod https;
mod identity;
#[doc(hidden)]
pub mod in_process;
#[cfg(feature = "load")]
pub mod load;
mod message;
mod quic;
#[cfg(feature = "bus")]
pub mod service;
pub mod session;
#[cfg(test)]
mod testing;
mod trust;
mod url;

pub use cmtp_base::files::{Existing, write_whole};
#[cfg(feature = "manual")]
pub use cmtp_base::manual;
#[cfg(feature = "program")]
pub use cmtp_base::program;
pub use cmtp_base::{
    StreamTypeError, entropy, hold_records, outside_nonce, read_stream_type, text, without_password,
};
#[cfg(feature = "bus")]
#[doc(inline)]
pub use cmtp_bus as bus;
pub use cmtp_codec::display::{PrintableJson, printable};
pub use cmtp_codec::{Fqmn, ProcessVerdict, PublicKey, Unverified, Verdict};
#[cfg(feature = "policy")]
#[doc(inline)]
pub use cmtp_policy as policy;
pub use cmtp_spec::Status;
#[cfg(feature = "view")]
pub use cmtp_view::{
    Expectations, Paint, ProofVerdict, Report, SavedFile, Style, evaluate, fit, page, tree,
    untrusted_tree, walk,
};

#[cfg(feature = "keyring")]
pub use crate::api::caller::{
    CallUrlError, Caller, CallerOptions, ConfirmNode, FromHomeError, LoadIdentity,
};
#[cfg(feature = "contracts")]
pub use crate::api::contracts;
pub use crate::api::events::{Beginning, Event, Events, EventsError};
pub use crate::api::group::{Delivery, Group, Member};
#[cfg(feature = "names")]
pub use crate::api::names::{NameAction, NameError};
pub use crate::api::peers::{ListedPeer, PeerLookupError};
pub use crate::api::state::{Change, Kept, KeptRow, State, StateError};
pub use crate::api::watch::{RemovalCause, Update, Watch, Watched};
pub use crate::connection::Connection;
pub use crate::connection::channel::{Channel, ChannelError};
pub use crate::connection::client::{Client, ClientConfig};
pub use crate::connection::lines::Lines;
pub use crate::connection::link::{LinkConfig, LinkError, LinkResponse, PeerLink};
pub use crate::connection::streaming::Streaming;
pub use crate::home::{Home, HomeError};
#[cfg(feature = "keyring")]
#[doc(hidden)]
pub use crate::identity::keyring::sealed;
#[cfg(feature = "keyring")]
pub use crate::identity::keyring::{
    Keyring, KeyringError, Passphrase, Persona, PersonaKeys, PersonaName, PersonaNameError,
};
pub use crate::identity::token::{Token, TokenError};
pub use crate::identity::{Identity, IdentityError};
pub use crate::message::ending::Ending;
pub use crate::message::error::CallError;
#[cfg(feature = "view")]
pub use crate::message::json::json;
pub use crate::message::pending::{Pending, PendingError, RestoreError};
pub use crate::message::progress::{WriteObserver, WriteProgress};
pub use crate::message::request::{PrepareError, PreparedRequest, Request};
pub use crate::message::response::{Answer, BadAnswer};
pub use crate::message::salvage::salvage;
pub use crate::message::target::{CallTarget, CallTargetError};
pub use crate::message::verifier::{Chunk, ChunkVerdict};
pub use crate::quic::control::{ControlError, Settings};
pub use crate::quic::error::ConnectError;
pub use crate::quic::tls::TlsError;
pub use crate::trust::known_domains::{KnownDomains, KnownDomainsError};
pub use crate::trust::known_keys::KnownKeys;
pub use crate::trust::known_logs::{KnownLogs, KnownLogsError, LogBroken, LogSeen, UntrustedLog};
pub use crate::trust::known_nodes::{KnownNodes, KnownNodesError};
pub use crate::trust::known_peers::{KnownPeers, KnownPeersError};
pub use crate::trust::{KnownNode, Trust, Untrusted};
pub use crate::url::peer::{PeerRef, PeerRefError};
pub use crate::url::{NodeUrl, UrlError};
