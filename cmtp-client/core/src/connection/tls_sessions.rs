//! TLS session resumption and QUIC address tokens, isolated per persona. See
//! `cmtp-spec/spec/21-identities.md`.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use cmtp_spec::binding;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{TokenMemoryCache, TransportConfig};
use rustls::NamedGroup;
use rustls::client::{
    ClientSessionMemoryCache, ClientSessionStore, Resumption, Tls12ClientSessionValue,
    Tls13ClientSessionValue, WebPkiServerVerifier,
};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;

use crate::quic::tls::{self, NodeVerifier, TlsError};
use crate::system;

/// The TLS sessions and address tokens of one client, and therefore of one persona.
///
/// Sessions are also partitioned by [`CaCheck`], so a session that started without a CA check is
/// never resumed for a connection that needs one.
pub(crate) struct TlsSessions {
    provider: Arc<CryptoProvider>,
    authorities: OnceLock<Option<Arc<WebPkiServerVerifier>>>,
    profiles: Mutex<[Option<Arc<TlsProfile>>; 3]>,
    address_tokens: Arc<TokenMemoryCache>,
}

/// The role of certificate authorities in a TLS handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CaCheck {
    /// No CA check. The node's key list authenticates the certificate later.
    Skip,
    /// Try the CAs, and fall back to the key list.
    Optional,
    /// The CAs must accept the certificate.
    Required,
}

/// The TLS configuration and session cache for one [`CaCheck`].
pub(crate) struct TlsProfile {
    pub(crate) verifier: Arc<NodeVerifier>,
    crypto: Arc<QuicClientConfig>,
    tickets: Arc<TicketCache>,
    address_tokens: Arc<TokenMemoryCache>,
}

impl TlsSessions {
    pub(crate) fn new() -> Self {
        Self {
            provider: system::tls_provider(),
            authorities: OnceLock::new(),
            profiles: Mutex::default(),
            // [IDY-7] A client MUST NOT send one persona's ticket or address token on a connection
            // of another.
            address_tokens: Arc::new(TokenMemoryCache::new(NODES, TOKENS)),
        }
    }

    /// Returns the profile for `ca_check`, and creates it on first use.
    pub(crate) fn profile(&self, ca_check: CaCheck) -> Result<Arc<TlsProfile>, TlsError> {
        let load = || system::authorities(self.provider.clone());
        // Loading the system's CAs is slow, so it is done lazily.
        let authorities = match ca_check {
            CaCheck::Skip => None,
            _ => self.authorities.get_or_init(load).clone(),
        };
        let mut profiles = self.profiles();
        let slot = &mut profiles[ca_check as usize];
        if let Some(profile) = slot {
            return Ok(Arc::clone(profile));
        }
        let required = ca_check == CaCheck::Required;
        let verifier = Arc::new(NodeVerifier::new(&self.provider, authorities, required));
        let tickets = Arc::new(TicketCache::new());
        // [IDY-9] A session MUST NOT be resumed under another certificate check, so each profile
        // has its own tickets.
        let resumption = Resumption::store(Arc::clone(&tickets) as Arc<dyn ClientSessionStore>);
        let crypto =
            tls::quic_config(self.provider.clone(), verifier.clone(), resumption, binding::ALPN)?;
        let address_tokens = Arc::clone(&self.address_tokens);
        let profile = TlsProfile { verifier, crypto: Arc::new(crypto), tickets, address_tokens };
        Ok(Arc::clone(slot.insert(Arc::new(profile))))
    }

    /// Discards the sessions of `profile` and returns whether one of them may have been resumed.
    pub(crate) fn forget(&self, profile: &Arc<TlsProfile>) -> bool {
        for slot in self.profiles().iter_mut() {
            if slot.as_ref().is_some_and(|cache| Arc::ptr_eq(cache, profile)) {
                *slot = None;
            }
        }
        profile.tickets.were_used()
    }

    fn profiles(&self) -> MutexGuard<'_, [Option<Arc<TlsProfile>>; 3]> {
        // Each slot is updated in one step, so a poisoned lock is safe to use.
        self.profiles.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for TlsSessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsSessions")
    }
}

impl TlsProfile {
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
struct TicketCache {
    cache: ClientSessionMemoryCache,
    used: AtomicBool,
}

impl TicketCache {
    fn new() -> Self {
        Self { cache: ClientSessionMemoryCache::new(SESSIONS), used: AtomicBool::new(false) }
    }

    fn were_used(&self) -> bool {
        self.used.load(Ordering::Relaxed)
    }
}

impl ClientSessionStore for TicketCache {
    fn set_kx_hint(&self, node: ServerName<'static>, group: NamedGroup) {
        self.cache.set_kx_hint(node, group);
    }

    fn kx_hint(&self, node: &ServerName<'_>) -> Option<NamedGroup> {
        self.cache.kx_hint(node)
    }

    // CMTP uses only TLS 1.3.
    fn set_tls12_session(&self, _: ServerName<'static>, _: Tls12ClientSessionValue) {}

    fn tls12_session(&self, _: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        None
    }

    fn remove_tls12_session(&self, _: &ServerName<'static>) {}

    fn insert_tls13_ticket(&self, node: ServerName<'static>, ticket: Tls13ClientSessionValue) {
        self.cache.insert_tls13_ticket(node, ticket);
    }

    fn take_tls13_ticket(&self, node: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        let taken = self.cache.take_tls13_ticket(node);
        self.used.fetch_or(taken.is_some(), Ordering::Relaxed);
        taken
    }
}

/// Maximum number of server names with cached address tokens. The least recently used is evicted.
const NODES: u32 = 32;
/// Address tokens per node, enough for two concurrent connections.
const TOKENS: usize = 2;
/// Session cache size: 8 tickets for each of 32 nodes.
const SESSIONS: usize = 256;
