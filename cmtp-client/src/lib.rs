//! CMTP client: calls nodes, and proves to itself what they answered.
//!
//! It connects to a node over QUIC, decides whether it is the node that was meant, sends requests and verifies every
//! answer, whole or part by part, before it hands anything of it out as verified. It never executes anything, never makes
//! a new request of one that failed (what is sent again is sent byte for byte), and never calls authentic what the node's
//! key does not vouch for.
//!
//! One call is one line, as the person whose personas, sessions and known nodes are in the usual folder:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! # #[cfg(feature = "keyring")] {
//! let answer = cmtp_client::Client::from_home()?.call("cmtp://127.0.0.1:4433/0xS:echo", "hi").await?;
//! std::fs::write("answer.cmtp", answer.to_saved().to_stored())?;
//! # }
//! # Ok(())
//! # }
//! ```
//!
//! Its parts are [`Client`] (which has an [`Identity`], one persona of a person, and a token), [`Channel`] (which connects, and
//! again) and [`Request`]; an [`Answer`] comes back, or a [`Streaming`] one. A [`Connection`] by itself sends each request once.
//!
//! Without default features this is all that the crate has; `Cargo.toml` lists the others.
//!
//! The other side of a node: `service` answers what a node sends over a bus.
//!
//! What is kept can be judged later and offline: [`tree`] and [`json`] show a message, whoever stands for which part of it.

mod api;
#[cfg(feature = "audit")]
pub mod audit;
mod clock;
mod connection;
#[cfg(feature = "door")]
pub mod door;
mod home;
mod identity;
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
#[cfg(feature = "audit")]
pub use cmtp_base::system_tls;
pub use cmtp_base::{
    StreamTypeError, entropy, hold_records, outside_nonce, read_stream_type, text, without_password,
};
#[cfg(feature = "bus")]
#[doc(inline)]
pub use cmtp_bus as bus;
pub use cmtp_codec::{Fqmn, ProcessVerdict, PublicKey, Unverified, Verdict};
#[doc(inline)]
pub use cmtp_policy as policy;
pub use cmtp_spec::Status;
pub use cmtp_view::{
    Paint, PrintableJson, SavedFile, Style, fit, page, printable, tree, untrusted_tree, walk,
};

#[cfg(feature = "keyring")]
pub use crate::api::caller::{CallUrlError, Caller, FromHomeError};
pub use crate::api::events::{Beginning, Event, Events, EventsError};
pub use crate::api::group::{Delivery, Group, Member};
pub use crate::api::state::{Change, Kept, KeptRow, State, StateError};
pub use crate::api::unrouted::unrouted_warning;
pub use crate::api::watch::{RemovalCause, Update, Watch, Watched};
pub use crate::connection::Connection;
pub use crate::connection::channel::{Channel, ChannelError};
pub use crate::connection::client::{Client, ClientConfig};
pub use crate::connection::lines::Lines;
pub use crate::connection::streaming::Streaming;
pub use crate::home::{Home, HomeError};
#[cfg(feature = "keyring")]
pub use crate::identity::keyring::{
    Keyring, KeyringError, Passphrase, Persona, PersonaKeys, PersonaName, PersonaNameError,
};
pub use crate::identity::token::{Token, TokenError};
pub use crate::identity::{Identity, IdentityError};
pub use crate::message::answer::{Answer, BadAnswer};
pub use crate::message::ending::Ending;
pub use crate::message::error::CallError;
pub use crate::message::json::json;
pub use crate::message::pending::{Pending, PendingError, RestoreError};
pub use crate::message::request::{PrepareError, PreparedRequest, Request};
pub use crate::message::salvage::salvage;
pub use crate::message::verifier::{Chunk, ChunkVerdict};
pub use crate::quic::control::{ControlError, Settings};
pub use crate::quic::error::ConnectError;
pub use crate::quic::tls::TlsError;
pub use crate::trust::known_keys::KnownKeys;
pub use crate::trust::known_logs::{KnownLogs, KnownLogsError, LogBroken, LogSeen};
pub use crate::trust::known_nodes::{KnownNodes, KnownNodesError};
pub use crate::trust::{KnownNode, Trust, TrustedBy, Untrusted};
pub use crate::url::{NodeUrl, UrlError};

/// What [`page`] was called before, without the file.
#[deprecated(note = "it is called `page`")]
pub fn walk_html(replay: &cmtp_codec::Replay) -> String {
    page(replay, None)
}

/// What [`Chunk`] was called before.
#[deprecated(note = "it is called `Chunk`")]
pub type Piece = Chunk;

// No type alias: variants can't be imported through one.
/// What [`ChunkVerdict`] was called before.
#[deprecated(note = "it is called `ChunkVerdict`")]
pub use crate::message::verifier::ChunkVerdict as Standing;
