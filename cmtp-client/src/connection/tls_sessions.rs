//! TLS session resumption and QUIC address tokens, isolated per persona. See
//! `cmtp-spec/spec/21-identities.md`.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use quinn::crypto::rustls::QuicClientConfig;
use quinn::{TokenMemoryCache, TransportConfig};
use rustls::NamedGroup;
use rustls::client::{
    ClientSessionMemoryCache, ClientSessionStore, Resumption, Tls12ClientSessionValue,
    Tls13ClientSessionValue, WebPkiServerVerifier,
};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::ServerName;

use crate::quic::tls::{self, NodeVerifier, TlsError};

/// The TLS sessions and address tokens of one client, and therefore of one persona.
///
/// Sessions are also partitioned by [`CaCheck`], so a session that started without a CA check is
/// never resumed for a connection that needs one.
pub(crate) struct TlsSessions {
    provider: Arc<CryptoProvider>,
    authorities: OnceLock<Option<Arc<WebPkiServerVerifier>>>,
    ways: Mutex<[Option<Arc<Way>>; 3]>,
    address_tokens: Arc<TokenMemoryCache>,
}

/// The role of certificate authorities in a TLS handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Judges {
    /// No CA check. The node's key list authenticates the certificate later.
    Nobody,
    /// Try the CAs, and fall back to the key list.
    Authorities,
    /// The CAs must accept the certificate.
    AuthoritiesAlone,
}

/// The TLS configuration and session cache for one [`CaCheck`].
pub(crate) struct Way {
    pub(crate) verifier: Arc<NodeVerifier>,
    crypto: Arc<QuicClientConfig>,
    tickets: Arc<Tickets>,
    address_tokens: Arc<TokenMemoryCache>,
}

impl TlsSessions {
    pub(crate) fn new() -> Self {
        Self {
            provider: Arc::new(aws_lc_rs::default_provider()),
            authorities: OnceLock::new(),
            ways: Mutex::default(),
            // [IDY-7] A client MUST NOT send one persona's ticket or address token on a connection
            // of another.
            address_tokens: Arc::new(TokenMemoryCache::new(NODES, TOKENS)),
        }
    }

    /// Returns the profile for `ca_check`, and creates it on first use.
    pub(crate) fn way(&self, judges: Judges) -> Result<Arc<Way>, TlsError> {
        let system = || tls::system_authorities(self.provider.clone());
        // Loading the system's CAs is slow, so it is done lazily.
        let authorities = match judges {
            Judges::Nobody => None,
            _ => self.authorities.get_or_init(system).clone(),
        };
        let mut ways = self.ways();
        let slot = &mut ways[judges as usize];
        if let Some(way) = slot {
            return Ok(Arc::clone(way));
        }
        let required = judges == Judges::AuthoritiesAlone;
        let verifier = Arc::new(NodeVerifier::new(&self.provider, authorities, required));
        let tickets = Arc::new(Tickets::new());
        // [IDY-9] A session MUST NOT be resumed under another certificate check, so each profile
        // has its own tickets.
        let resumption = Resumption::store(Arc::clone(&tickets) as Arc<dyn ClientSessionStore>);
        let crypto = tls::quic_config(self.provider.clone(), verifier.clone(), resumption)?;
        let address_tokens = Arc::clone(&self.address_tokens);
        let way = Way { verifier, crypto: Arc::new(crypto), tickets, address_tokens };
        Ok(Arc::clone(slot.insert(Arc::new(way))))
    }

    /// Discards the sessions of `profile` and returns whether one of them may have been resumed.
    pub(crate) fn forget(&self, way: &Arc<Way>) -> bool {
        for slot in self.ways().iter_mut() {
            if slot.as_ref().is_some_and(|kept| Arc::ptr_eq(kept, way)) {
                *slot = None;
            }
        }
        way.tickets.were_shown()
    }

    fn ways(&self) -> MutexGuard<'_, [Option<Arc<Way>>; 3]> {
        // Each slot is updated in one step, so a poisoned lock is safe to use.
        self.ways.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for TlsSessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsSessions")
    }
}

impl Way {
    /// Builds the QUIC client configuration.
    pub(crate) fn config(&self, transport: TransportConfig) -> quinn::ClientConfig {
        let mut config = quinn::ClientConfig::new(self.crypto.clone());
        config.token_store(self.address_tokens.clone());
        config.transport_config(Arc::new(transport));
        config
    }
}

/// A TLS session cache that records whether it has ever handed out a ticket.
#[derive(Debug)]
struct Tickets {
    kept: ClientSessionMemoryCache,
    shown: AtomicBool,
}

impl Tickets {
    fn new() -> Self {
        Self { kept: ClientSessionMemoryCache::new(SESSIONS), shown: AtomicBool::new(false) }
    }

    fn were_shown(&self) -> bool {
        self.shown.load(Ordering::Relaxed)
    }
}

impl ClientSessionStore for Tickets {
    fn set_kx_hint(&self, node: ServerName<'static>, group: NamedGroup) {
        self.kept.set_kx_hint(node, group);
    }

    fn kx_hint(&self, node: &ServerName<'_>) -> Option<NamedGroup> {
        self.kept.kx_hint(node)
    }

    // CMTP uses only TLS 1.3.
    fn set_tls12_session(&self, _: ServerName<'static>, _: Tls12ClientSessionValue) {}

    fn tls12_session(&self, _: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        None
    }

    fn remove_tls12_session(&self, _: &ServerName<'static>) {}

    fn insert_tls13_ticket(&self, node: ServerName<'static>, ticket: Tls13ClientSessionValue) {
        self.kept.insert_tls13_ticket(node, ticket);
    }

    fn take_tls13_ticket(&self, node: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        let taken = self.kept.take_tls13_ticket(node);
        self.shown.fetch_or(taken.is_some(), Ordering::Relaxed);
        taken
    }
}

/// Maximum number of server names with cached address tokens. The least recently used is evicted.
const NODES: u32 = 32;
/// Address tokens per node, enough for two concurrent connections.
const TOKENS: usize = 2;
/// Session cache size: 8 tickets for each of 32 nodes.
const SESSIONS: usize = 256;
