//! The authentication state of a connection: `cmtp-spec/spec/09-quic.md`.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use cmtp_base::LocalMark;
use cmtp_codec::http::DoorUser;
use cmtp_codec::{Auth, Digest, Layer, PublicKey, Signature};
use cmtp_policy::{Decider, User};
use cmtp_server_store::quota::Payer;
use cmtp_server_store::share::pool::Account;
use cmtp_spec::uses;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::access::Iam;
use crate::access::presented::PresentedTokens;
use crate::access::token::Token;
use crate::pipeline::admitted::Admitted;
use crate::pipeline::parents::Child;
use crate::pipeline::signatures::SignatureQueue;
use crate::pipeline::unauthenticated::Unauthenticated;
use crate::pipeline::unauthenticated::refusals::Reason;
use crate::transport::Transport;

/// The tokens that one connection presented, and the TLS exporters that bind them to it.
///
/// [QUI-12] AUTH is connection state. It stays here, and is never hashed, stored or forwarded.
pub(crate) struct Credentials {
    /// The value that AUTH's proofs are bound to.
    pub(crate) exporter: [u8; 32],
    /// The digest of `exporter`, which the node's layers record.
    pub(crate) exporter_digest: Digest,
    /// E_s, the exporter for the session handshake. `None` if the connection provides none.
    pub(crate) session_exporter: Option<[u8; 32]>,
    /// The peer's address as validated by the handshake.
    pub(crate) address: IpAddr,
    /// `None` for a caller without a connection.
    pub(crate) transport: Option<Transport>,
    /// The node at the other end, if the connection is a link.
    pub(crate) peer: Option<PublicKey>,
    /// Whether the caller is the node's own HTTPS listener. `address` then stands for one of its users.
    pub(crate) is_in_node: bool,
    /// Set for an inner call, which has credentials of its own.
    pub(super) child: Option<Child>,
    /// The account that the peer's journal entries are charged to.
    pub(crate) payer: Payer,
    /// [JRN-27] Replaces `payer` for the limited requests of guests.
    guest_payer: Payer,
    /// The address's usage of the shared pools.
    pub(crate) account: Arc<Account>,
    /// Maximum number of bad tokens and proofs to verify.
    bad_max: u64,
    bad: AtomicU64,
    pub(crate) tokens: PresentedTokens,
    pub(super) signatures: SignatureQueue,
    /// The last admission, cached because most callers request the same target again.
    admitted: Mutex<Option<Arc<Admitted>>>,
    /// The last field `door-user` and its user. The HTTPS listener has credentials for each user.
    user: Mutex<Option<(Vec<u8>, Arc<User>)>>,
    /// The shared door that has called on this connection, and the policies that enrol it.
    door: OnceLock<(PublicKey, watch::Receiver<Arc<Decider>>)>,
}

/// The values that a connection's [`Credentials`] start with.
pub(crate) struct CredentialsConfig {
    pub(crate) exporter: [u8; 32],
    pub(crate) session_exporter: Option<[u8; 32]>,
    pub(crate) address: IpAddr,
    pub(crate) account: Arc<Account>,
    pub(crate) bad_max: u64,
}

impl Credentials {
    /// Creates the state of a connection that has proved only its address.
    pub(crate) fn new(config: CredentialsConfig) -> Self {
        let CredentialsConfig { exporter, session_exporter, address, account, bad_max } = config;
        Self {
            exporter,
            exporter_digest: Digest::of(&exporter),
            session_exporter,
            address,
            transport: None,
            peer: None,
            is_in_node: false,
            child: None,
            payer: Payer::new(address),
            guest_payer: Payer::of_guest(address),
            account,
            bad_max,
            bad: AtomicU64::new(0),
            tokens: PresentedTokens::default(),
            signatures: SignatureQueue::default(),
            admitted: Mutex::default(),
            user: Mutex::default(),
            door: OnceLock::new(),
        }
    }

    /// Creates the state of a caller that has no QUIC connection, and so no TLS exporters.
    pub(super) fn without_connection(address: IpAddr, account: Arc<Account>) -> Self {
        Self::new(CredentialsConfig {
            exporter: [0; 32],
            session_exporter: None,
            address,
            account,
            bad_max: 0,
        })
    }

    /// [DOR-21] Creates the state for one user of the HTTPS listener. All users share `tokens`.
    pub(super) fn in_node(address: IpAddr, account: Arc<Account>, tokens: PresentedTokens) -> Self {
        Self {
            exporter_digest: Digest::ZERO,
            is_in_node: true,
            tokens,
            ..Self::without_connection(address, account)
        }
    }

    /// [MSH-13] Returns the address under which the limits and quotas of a peer are counted.
    ///
    /// No packet comes from a multicast address, so no caller shares its networks.
    pub(crate) fn address_of(peer: &PublicKey) -> IpAddr {
        let mut address = [0xff; 16];
        address[1..].copy_from_slice(&Digest::of(&peer.0).0[..15]);
        address.into()
    }

    /// [POL-19] [TUN-12] Whether the caller has shown that it runs on the node's machine.
    pub(super) fn is_local(&self) -> bool {
        self.transport == Some(Transport::Udp) && LocalMark::is_set(&self.exporter_digest)
    }

    /// Whether the connection carries the requests of many callers: those of a peer or a shared door.
    pub(crate) fn is_shared(&self) -> bool {
        self.peer.is_some() || self.is_door()
    }

    /// Records that the connection belongs to the shared door `key`.
    pub(crate) fn mark_door(&self, key: PublicKey, iam: &Iam) {
        self.door.get_or_init(|| (key, iam.policies.watch()));
    }

    /// [DOR-8] Whether the connection belongs to a shared door that is still enrolled.
    fn is_door(&self) -> bool {
        self.door.get().is_some_and(|(key, policies)| {
            policies.borrow().policies().doors().iter().any(|it| it.door == *key)
        })
    }

    /// [JRN-27] Returns the account for a request, to which the limits for guests may apply.
    pub(super) const fn payer_of(&self, is_limited: bool) -> &Payer {
        if is_limited { &self.guest_payer } else { &self.payer }
    }

    /// Returns the cached admission.
    pub(crate) fn last_admitted(&self) -> Option<Arc<Admitted>> {
        self.admitted.lock().clone()
    }

    /// Caches an admission for the next request.
    pub(crate) fn set_last_admitted(&self, admitted: &Arc<Admitted>) {
        *self.admitted.lock() = Some(Arc::clone(admitted));
    }

    /// Returns the user that `origin` names, if it has a valid one.
    pub(super) fn door_user(&self, origin: &Layer) -> Option<Arc<User>> {
        let named = DoorUser::field_in(origin).ok()??;
        if let Some((_, user)) = self.user.lock().as_ref().filter(|(it, _)| *it == named.value) {
            return Some(Arc::clone(user));
        }
        let user = Arc::new(User::new(DoorUser::read(origin).ok()??).ok()?);
        *self.user.lock() = Some((named.value.to_vec(), Arc::clone(&user)));
        Some(user)
    }

    /// Whether the connection presented more bad tokens and proofs than allowed.
    pub(crate) fn has_too_many_bad_tokens(&self) -> bool {
        self.bad.load(Ordering::Relaxed) > self.bad_max
    }

    /// Returns the token that AUTH carries or refers to, if it is valid at `now`.
    pub(crate) fn token(
        &self,
        iam: &Iam,
        unauthenticated: &Unauthenticated,
        auth: Option<&Auth>,
        now: u64,
    ) -> Result<Arc<Token>, Reason> {
        let token = match auth.ok_or(Reason::NoToken)? {
            // [QUI-11] The digest must be known on this connection.
            Auth::Known(digest) => self.tokens.get(digest).ok_or(Reason::UnknownDigest)?,
            Auth::Shown { proof, token } => {
                self.check(iam, unauthenticated, token, proof, now).inspect_err(|&reason| {
                    self.bad.fetch_add(1, Ordering::Relaxed);
                    if reason != Reason::Exhausted {
                        unauthenticated.addresses.note_bad_token(self.address, now);
                    }
                })?
            }
        };
        iam.check_token(&token, now)?;
        Ok(token)
    }

    /// [QUI-13] Verifies a token and its proof once for each connection.
    fn check(
        &self,
        iam: &Iam,
        unauthenticated: &Unauthenticated,
        encoded: &[u8],
        proof: &Signature,
        now: u64,
    ) -> Result<Arc<Token>, Reason> {
        let digest = Digest::of(encoded);
        if let Some(token) = self.tokens.get(&digest) {
            return Ok(token);
        }
        // [QUI-14] Past the limit no token is verified, even on streams that were already open.
        // [QUI-29] Past the address's `bad-tokens-burst`, respond with 401 without verifying.
        if self.has_too_many_bad_tokens()
            || !unauthenticated.addresses.allows_bad_tokens(self.address, 1, now)
        {
            return Err(Reason::Exhausted);
        }
        let token = iam.verify(encoded, now)?;
        let mut payload = [0; 96];
        payload[..32].copy_from_slice(&self.exporter);
        payload[32..64].copy_from_slice(&iam.keys.did().0);
        payload[64..].copy_from_slice(&digest.0);
        token
            .holder
            .verify(uses::AUTH, &payload, proof)
            // The counters do not distinguish between kinds of bad signature.
            .map_err(|_wrong| Reason::Proof)?;
        let token = Arc::new(token);
        self.tokens.insert(digest, Arc::clone(&token));
        Ok(token)
    }
}
