//! A client for CMTP, the Cumulus Mesh Transport Protocol, in which responses carry their own audit trail.
//!
//! Call a server (a *node*) with the identity, sessions and known nodes that the `cmtp` command has stored:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! # #[cfg(feature = "keyring")] {
//! let caller = cmtp_client::Client::from_home()?;
//! let answer = caller.call("cmtp://127.0.0.1:4433/0xS:echo", "hi").await?;
//! std::fs::write("response.cmtp", answer.to_saved().to_stored())?;
//! # }
//! # Ok(())
//! # }
//! ```
//!
//! # Where to start
//!
//! - `Caller` calls nodes by URL. `Client::from_home` returns one, and both need the feature `keyring`.
//! - [`Request`] builds a request to a target ([`Fqmn`]), such as `0xS:echo`. Send it on a [`Channel`],
//!   which `Caller::channel` opens. Without the keyring, open the channel with a [`Client`].
//! - [`Answer`] is a verified response. Save it, and [`Unverified`] verifies it offline later.
//!
//! The client connects over QUIC, authenticates the node, and logs in for a JWT. It never reports data as
//! authentic unless the node's key has signed it. It never turns a failed request into a new one: a retry
//! sends identical bytes, so that the node does not execute a write twice. Network calls require a Tokio
//! runtime.
//!
//! This crate re-exports the public items of `cmtp-client-core`, `cmtp-client-audit` and
//! `cmtp-client-door`, and uses no crate of the server. Depend only on this crate.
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

#[cfg(feature = "audit")]
pub mod audit;
#[cfg(feature = "bus")]
pub mod bus;
#[cfg(feature = "door")]
pub mod door;
#[cfg(feature = "https")]
pub mod https;
#[cfg(feature = "policy")]
pub mod policy;
pub mod session;

pub use cmtp_base::files::{Existing, write_whole};
#[cfg(feature = "manual")]
pub use cmtp_base::manual;
#[cfg(feature = "program")]
pub use cmtp_base::program;
pub use cmtp_base::{
    StreamTypeError, entropy, hold_records, outside_nonce, read_stream_type, text, without_password,
};
#[cfg(feature = "contracts")]
pub use cmtp_client_core::contracts;
#[cfg(feature = "evidence")]
pub use cmtp_client_core::evidence;
#[cfg(feature = "load")]
pub use cmtp_client_core::load;
#[cfg(feature = "bus")]
pub use cmtp_client_core::service;
pub use cmtp_client_core::{
    Answer, BadAnswer, Beginning, CallError, CallTarget, CallTargetError, Change, Channel,
    ChannelError, Chunk, ChunkVerdict, Client, ClientConfig, ConnectError, Connection,
    ControlError, Delivery, Ending, Event, Events, EventsError, Group, Home, HomeError, Identity,
    IdentityError, Kept, KeptRow, KnownDomains, KnownDomainsError, KnownFleets, KnownKeys,
    KnownLogs, KnownLogsError, KnownNode, KnownNodes, KnownNodesError, KnownPeers, KnownPeersError,
    Lines, LinkConfig, LinkError, LinkResponse, ListedPeer, LogBroken, LogSeen, Member, NodeUrl,
    PeerLink, PeerLookupError, PeerRef, PeerRefError, Pending, PendingError, PrepareError,
    PreparedRequest, PublishError, RemovalCause, Request, RestoreError, Settings, State,
    StateError, Streaming, TlsError, Token, TokenError, Trust, TunnelFault, Untrusted,
    UntrustedLog, Update, UrlError, Watch, Watched, WriteObserver, WriteProgress, salvage,
};
#[cfg(feature = "keyring")]
pub use cmtp_client_core::{
    CallUrlError, Caller, CallerOptions, ConfirmNode, FromHomeError, Keyring, KeyringError,
    LoadIdentity, Passphrase, Persona, PersonaKeys, PersonaName, PersonaNameError,
};
#[cfg(feature = "view")]
pub use cmtp_client_core::{MessageJson, json};
#[cfg(feature = "names")]
pub use cmtp_client_core::{NameAction, NameError};
pub use cmtp_codec::display::{PrintableJson, printable};
pub use cmtp_codec::{Fqmn, ProcessVerdict, PublicKey, Unverified, Verdict};
pub use cmtp_spec::Status;
#[cfg(feature = "view")]
pub use cmtp_view::{
    Expectations, Paint, ProofVerdict, Report, SavedFile, Style, evaluate, fit, page, tree,
    untrusted_tree, walk,
};
