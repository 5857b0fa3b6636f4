//! The client's core: QUIC and HTTPS connections, sessions, trust in nodes, and the verification of responses.
//!
//! It may use the codec and the crates in `shared`, and knows neither audits nor the door. Programs depend on
//! `cmtp-client`, which re-exports the stable part of this crate. Start from [`Channel`], [`Request`] and [`Answer`].
//!
//! Without its features, it also runs in a browser. There, a file `NAME_browser.rs` replaces `NAME.rs`.

#![expect(missing_docs, reason = "many items are public only for the other inner crates")]

mod api;
pub mod connection;
#[cfg(feature = "evidence")]
pub mod evidence;
mod home;
#[cfg(feature = "https")]
pub mod https;
mod identity;
pub mod in_process;
#[cfg(feature = "load")]
pub mod load;
pub mod message;
mod quic;
#[cfg(feature = "bus")]
pub mod service;
pub mod session;
#[cfg_attr(target_arch = "wasm32", path = "system_browser.rs")]
mod system;
#[cfg(test)]
mod testing;
pub mod trust;
mod url;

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
pub use crate::api::publish::PublishError;
pub use crate::api::state::{Change, Kept, KeptRow, State, StateError};
pub use crate::api::watch::{RemovalCause, Update, Watch, Watched};
pub use crate::connection::Connection;
pub use crate::connection::channel::{Channel, ChannelError};
pub use crate::connection::client::{Client, ClientConfig};
pub use crate::connection::lines::Lines;
pub use crate::connection::link::{LinkConfig, LinkError, LinkResponse, PeerLink};
pub use crate::connection::streaming::Streaming;
#[cfg(feature = "evidence")]
pub use crate::evidence::source::may_have_signed;
pub use crate::home::{Home, HomeError, create_in_home};
#[cfg(feature = "keyring")]
pub use crate::identity::keyring::sealed;
#[cfg(feature = "keyring")]
pub use crate::identity::keyring::{
    Keyring, KeyringError, Passphrase, Persona, PersonaKeys, PersonaName, PersonaNameError,
};
pub use crate::identity::token::{Token, TokenError};
pub use crate::identity::{Identity, IdentityError, external_identity, signing_key};
pub use crate::message::ending::Ending;
pub use crate::message::error::CallError;
#[cfg(feature = "view")]
pub use crate::message::json::{MessageJson, json};
pub use crate::message::pending::{Pending, PendingError, RestoreError};
pub use crate::message::progress::{WriteObserver, WriteProgress};
pub use crate::message::request::{PrepareError, PreparedRequest, Request};
pub use crate::message::response::{Answer, BadAnswer};
pub use crate::message::salvage::salvage;
pub use crate::message::target::{CallTarget, CallTargetError};
pub use crate::message::verifier::{Chunk, ChunkVerdict};
pub use crate::quic::control::{ControlError, Settings};
pub use crate::quic::error::{ConnectError, TunnelFault};
pub use crate::quic::tls::TlsError;
pub use crate::trust::known_domains::{KnownDomains, KnownDomainsError};
pub use crate::trust::known_fleets::KnownFleets;
pub use crate::trust::known_keys::KnownKeys;
pub use crate::trust::known_logs::{KnownLogs, KnownLogsError, LogBroken, LogSeen, UntrustedLog};
pub use crate::trust::known_nodes::{KnownNodes, KnownNodesError};
pub use crate::trust::known_peers::{KnownPeers, KnownPeersError};
pub use crate::trust::{KnownNode, Trust, Untrusted};
pub use crate::url::peer::{PeerRef, PeerRefError};
pub use crate::url::{NodeUrl, UrlError};
