//! What a connection has proved. `cmtp-spec/spec/09-quic.md`.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use cmtp_codec::{Auth, Digest, Signature};
use cmtp_spec::uses;

use crate::pipeline::admit::Admitted;
use crate::pipeline::unauthenticated::Unauthenticated;
use crate::pipeline::unauthenticated::refusals::Reason;
use crate::services::iam::Iam;
use crate::services::iam::shown::ShownTokens;
use crate::services::iam::token::Token;
use crate::share::pool::Account;
use crate::storage::lock;
use crate::storage::quota::Payer;

/// The tokens that one connection showed, and what they were proved by.
///
/// [QUI-12] AUTH is state of the connection: it is kept here, and never hashed, stored or passed on.
pub(crate) struct Credentials {
    /// The value that AUTH's proofs are bound to.
    pub(crate) exporter: [u8; 32],
    /// What the node's layers say of it.
    pub(crate) exporter_digest: Digest,
    /// E_s: the same for the session handshake; `None` where the connection gives none.
    pub(crate) session_exporter: Option<[u8; 32]>,
    /// Where the peer was when the connection proved it.
    pub(crate) address: IpAddr,
    /// To whom it is charged what the peer has journalled.
    pub(crate) payer: Payer,
    /// What its address holds of the room that all share.
    pub(crate) account: Arc<Account>,
    /// How many bad tokens and proofs may be verified.
    bad_max: u64,
    bad: AtomicU64,
    pub(crate) tokens: ShownTokens,
    /// What the last request that was admitted was admitted by: most callers ask for the same again.
    admitted: Mutex<Option<Arc<Admitted>>>,
}

impl Credentials {
    /// Nothing is proved yet but where the peer is.
    pub(crate) fn new(
        exporter: [u8; 32],
        session_exporter: Option<[u8; 32]>,
        address: IpAddr,
        account: Arc<Account>,
        bad_max: u64,
    ) -> Self {
        Self {
            exporter,
            exporter_digest: Digest::of(&exporter),
            session_exporter,
            address,
            payer: Payer::new(address),
            account,
            bad_max,
            bad: AtomicU64::new(0),
            tokens: ShownTokens::default(),
            admitted: Mutex::default(),
        }
    }

    /// What the last request was admitted by.
    pub(crate) fn last_admitted(&self) -> Option<Arc<Admitted>> {
        lock(&self.admitted).clone()
    }

    /// A request was admitted by this.
    pub(crate) fn set_last_admitted(&self, admitted: &Arc<Admitted>) {
        *lock(&self.admitted) = Some(Arc::clone(admitted));
    }

    /// Whether it showed more bad tokens and proofs than it may.
    pub(crate) fn has_too_many_bad_tokens(&self) -> bool {
        self.bad.load(Ordering::Relaxed) > self.bad_max
    }

    /// The token that AUTH shows or names, where it holds now.
    pub(crate) fn token(
        &self,
        iam: &Iam,
        unauthenticated: &Unauthenticated,
        auth: Option<&Auth>,
        now: u64,
    ) -> Result<Arc<Token>, Reason> {
        let token = match auth.ok_or(Reason::NoToken)? {
            // [QUI-11] A digest that it does not know on this connection.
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
        iam.holds(&token, now)?;
        Ok(token)
    }

    /// [QUI-13] Verifies a token and its proof once for each connection.
    fn check(
        &self,
        iam: &Iam,
        unauthenticated: &Unauthenticated,
        shown: &[u8],
        proof: &Signature,
        now: u64,
    ) -> Result<Arc<Token>, Reason> {
        let digest = Digest::of(shown);
        if let Some(token) = self.tokens.get(&digest) {
            return Ok(token);
        }
        // [QUI-14] Nor verify a token after that many: streams that came at once don't buy more.
        // [QUI-29] Beyond `bad-tokens-burst` of its address it answers 401 without verifying.
        if self.has_too_many_bad_tokens()
            || !unauthenticated.addresses.allows_bad_tokens(self.address, 1, now)
        {
            return Err(Reason::Exhausted);
        }
        let token = iam.verify(shown, now)?;
        let mut payload = [0; 96];
        payload[..32].copy_from_slice(&self.exporter);
        payload[32..64].copy_from_slice(&iam.keys.did().0);
        payload[64..].copy_from_slice(&digest.0);
        token
            .holder
            .verify(uses::AUTH, &payload, proof)
            // Which way a signature is wrong is of no use to whoever counts.
            .map_err(|_wrong| Reason::Proof)?;
        let token = Arc::new(token);
        self.tokens.insert(digest, Arc::clone(&token));
        Ok(token)
    }
}
