//! Automatic session handling for a connection.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use cmtp_base::clock;
use cmtp_base::runtime;
use cmtp_codec::Digest;
use cmtp_spec::{SECOND, Status, binding};
use futures::future::BoxFuture;
use tokio::sync::Mutex;

use crate::identity::Identity;
use crate::identity::token::Token;
use crate::identity::token_source::TokenSource;
use crate::message::ending::Ending;
use crate::message::progress::WriteObserver;
use crate::message::request::{PrepareError, PreparedRequest, Request};
use crate::message::verifier::Expected;
use crate::quic::authentication::Authentication;
use crate::quic::error::ConnectError;
use crate::quic::wire::Wire;
use crate::session::log_gate::LogGate;
use crate::session::{Handshake, Login, LoginError, Session, Sessions, SessionsError, sharing};
use crate::trust::known_fleets::KnownFleets;

/// Supplies the token for the requests of one connection.
///
/// The token is either configured explicitly or comes from a session. A token file is read again
/// every second. A session is renewed when due, and opened automatically if the user allowed that.
#[derive(Debug)]
pub(crate) struct Authenticator {
    handshake: Handshake,
    exporter: [u8; 32],
    /// The authentication for new requests.
    current: RwLock<Arc<Authentication>>,
    login: Option<Login>,
    /// Whether a token was configured explicitly. A session never replaces it.
    has_token: bool,
    token_file: Option<TokenSource>,
    /// Time of the next renewal in microseconds since 1970, or `u64::MAX` if there is neither a
    /// session nor a token file.
    renew_at: AtomicU64,
    /// Held during a login or renewal, so that concurrent calls wait for its result.
    session_lock: Mutex<()>,
    pub(super) log_gate: LogGate,
    pub(crate) write_observer: Option<WriteObserver>,
    pub(crate) fleets: Arc<KnownFleets>,
}

impl Authenticator {
    pub(crate) fn new(
        wire: Wire,
        identity: &Arc<Identity>,
        tokens: &TokenSource,
        sessions: &Arc<Sessions>,
        login: Option<Login>,
    ) -> Result<Self, ConnectError> {
        let exporter = wire.exporter(binding::EXPORTER_LABEL_AUTH)?;
        let expected = Expected {
            root: wire.node,
            exporter: Digest::of(&exporter),
            token: Digest::ZERO,
            known: Arc::default(),
        };
        let no_token = Arc::new(Authentication::without_token(expected));
        let current = RwLock::new(Arc::clone(&no_token));
        let (wire, identity, sessions) =
            (Arc::new(wire), Arc::clone(identity), Arc::clone(sessions));
        let token = tokens.current();
        let authenticator = Self {
            handshake: Handshake { wire, identity, sessions, no_token },
            exporter,
            current,
            login,
            has_token: token.is_some() || tokens.has_file(),
            token_file: tokens.has_file().then(|| tokens.clone()),
            renew_at: AtomicU64::new(if tokens.has_file() { next_reload() } else { u64::MAX }),
            session_lock: Mutex::default(),
            log_gate: LogGate::default(),
            write_observer: None,
            fleets: Arc::default(),
        };
        if let Some(token) = &token {
            authenticator.show(token);
        }
        Ok(authenticator)
    }

    pub(crate) const fn handshake(&self) -> &Handshake {
        &self.handshake
    }

    pub(crate) const fn wire(&self) -> &Arc<Wire> {
        &self.handshake.wire
    }

    pub(crate) const fn identity(&self) -> &Arc<Identity> {
        &self.handshake.identity
    }

    /// Builds the origin layer of a request to the node.
    pub(crate) async fn prepare(&self, request: Request) -> Result<PreparedRequest, PrepareError> {
        self.handshake.prepare(request).await
    }

    /// Uses `token` for new requests. Requests in flight are not affected.
    pub(crate) fn show(&self, token: &Token) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = self.with_token(token);
    }

    fn with_token(&self, token: &Token) -> Arc<Authentication> {
        Arc::new(self.handshake.no_token.with_token(token, self.identity(), &self.exporter))
    }

    /// Returns the authentication for a new request.
    pub(crate) fn current(&self) -> Arc<Authentication> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Uses this identity's stored session at the node, if any, and renews it if due.
    pub(crate) async fn resume_session(&self) {
        if !self.has_token && self.use_newer_session() {
            self.renew_if_due().await;
        }
    }

    /// Renews the current session once half of its token's lifetime has passed, or reads the token
    /// file again.
    pub(crate) async fn renew_if_due(&self) {
        if !self.is_due() {
            return;
        }
        if let Some(file) = &self.token_file {
            return self.reload(file);
        }
        let _guard = self.session_lock.lock().await;
        if !self.is_due() {
            return;
        }
        let renewed = self.renew_session(false).await;
        let renewed =
            renewed.inspect_err(|error| tracing::debug!(%error, "failed to renew the session"));
        if !matches!(renewed, Ok(true)) {
            // The token may still be valid, so back off instead of retrying on every call.
            let later = clock::now().saturating_add(RENEW_RETRY_DELAY);
            self.renew_at.store(later, Ordering::Relaxed);
        }
    }

    fn reload(&self, file: &TokenSource) {
        self.renew_at.store(next_reload(), Ordering::Relaxed);
        if let Some(token) = file.current().filter(|it| it.digest() != self.current().token()) {
            self.show(&token);
        }
    }

    /// Returns whether the current token has successors, from a session or a token file.
    pub(crate) fn is_renewable(&self) -> bool {
        self.renew_at.load(Ordering::Relaxed) != u64::MAX
    }

    /// Waits until the session is due for renewal.
    pub(crate) async fn session_due(&self) {
        while !self.is_due() {
            runtime::sleep(self.time_left()).await;
        }
    }

    fn is_due(&self) -> bool {
        let renew_at = self.renew_at.load(Ordering::Relaxed);
        renew_at != u64::MAX && clock::now() >= renew_at
    }

    /// Returns the time until the renewal, capped because the wall clock can jump.
    pub(crate) fn time_left(&self) -> Duration {
        let left = self.renew_at.load(Ordering::Relaxed).saturating_sub(clock::now());
        Duration::from_micros(left).min(SLEEP_MAX)
    }

    /// Renews or opens a session after the node rejected the token `before`. Returns whether there
    /// is a new token.
    #[inline(never)]
    pub(crate) fn recover_from<'a>(
        &'a self,
        rejection: &'a Ending,
        before: Digest,
    ) -> BoxFuture<'a, bool> {
        Box::pin(self.replace_token(rejection, before))
    }

    async fn replace_token(&self, rejection: &Ending, before: Digest) -> bool {
        if let Some(file) = &self.token_file {
            self.reload(file);
            return self.current().token() != before;
        }
        if self.has_token {
            return false;
        }
        let _guard = self.session_lock.lock().await;
        if self.current().token() != before {
            // Another call on this connection has already replaced the token.
            return true;
        }
        // Try a renewal first: the grant may outlast the token, or the clocks may differ.
        let is_rejected = rejection.status() == Status::TOKEN_INVALID;
        let is_renewed = is_rejected && matches!(self.renew_session(true).await, Ok(true));
        is_renewed || self.open_session().await || (!is_rejected && self.use_newer_session())
    }

    /// Uses a session that another connection or process has stored, and returns whether there is one.
    fn use_newer_session(&self) -> bool {
        let found = self.sessions().find(&self.wire().node);
        let found = found.inspect_err(|error| tracing::warn!(%error, "failed to load the session"));
        let Ok(Some(session)) = found else { return false };
        let is_newer = !session.is_over() && session.token.digest() != self.current().token();
        if is_newer {
            self.use_session(&session);
        }
        is_newer
    }

    /// Renews the stored session and returns whether there is a new token.
    #[inline(never)]
    fn renew_session(&self, is_rejected: bool) -> BoxFuture<'_, Result<bool, LoginError>> {
        Box::pin(self.request_renewal(is_rejected))
    }

    async fn request_renewal(&self, is_rejected: bool) -> Result<bool, LoginError> {
        let node = self.wire().node;
        let session = self.sessions().find(&node).ok().flatten();
        let Some(session) = session else { return Ok(false) };
        // Another process may have renewed it.
        let is_current = session.token.digest() == self.current().token();
        if !session.is_due() && (!is_rejected || !is_current) {
            self.use_session(&session);
            return Ok(true);
        }
        let renewed = self.handshake.renew(&session).await;
        // A grant that has ended is routine, but a removed persona can't log in again either.
        if let Err(error @ LoginError::Refused { status: Status::FORBIDDEN, .. }) = &renewed {
            self.sessions().note_login(Some(error));
        }
        let renewed = renewed?;
        self.use_session(&renewed);
        let stored = self.sessions().keep_renewed(&node, renewed.clone());
        self.check_stored(stored, Session { again: session.again, ..renewed });
        Ok(true)
    }

    /// [SES-19] Opens a session if the user allowed that.
    async fn open_session(&self) -> bool {
        let node = self.wire().node;
        let approved = self.sessions().approved(&node, self.wire().fleet);
        let login = match (&self.login, &approved) {
            (Some(login), _) => login.clone(),
            (None, Some(approved)) => {
                let scope = approved.scope.clone();
                Login { scope, recovery: self.identity().recovery(), outside: Vec::new() }
            }
            (None, None) => return false,
        };
        let opened = match self.handshake.begin(&login).await {
            Ok(offered) => offered.consent().await,
            Err(error) => Err(error),
        };
        match opened {
            Ok(mut session) => {
                if self.sessions().is_shared() {
                    let authentication = self.with_token(&session.token);
                    let older = sharing::trade(&self.handshake, &session, &authentication).await;
                    session = older.unwrap_or(session);
                }
                self.use_session(&session);
                if let Some(approved) = approved {
                    session.again = approved.again;
                    // A login that the user has allowed just now is an approval of its own.
                    let earlier = approved.fleet.filter(|_| self.login.is_none());
                    session.fleet = earlier.or(session.fleet);
                }
                self.check_stored(self.sessions().keep(&node, session.clone()), session);
                true
            }
            Err(error) => {
                tracing::warn!(%error, "failed to open a session");
                self.sessions().note_login(Some(&error));
                false
            }
        }
    }

    /// Warns if `session` was not stored. From a read-only home, it lasts as long as the process.
    fn check_stored(&self, stored: Result<(), SessionsError>, session: Session) {
        if let Err(error) = stored
            && !self.sessions().hold_if_read_only(&self.wire().node, session)
        {
            tracing::warn!(%error, "failed to store the session");
        }
    }

    fn use_session(&self, session: &Session) {
        self.show(&session.token);
        self.sessions().note_login(None);
        self.sessions().note_clock(&self.wire().node, session.clock_ahead());
        self.renew_at.store(session.renew_at, Ordering::Relaxed);
    }

    fn sessions(&self) -> &Sessions {
        &self.handshake.sessions
    }
}

fn next_reload() -> u64 {
    clock::now().saturating_add(RELOAD_INTERVAL)
}

/// Maximum sleep before the clock is read again. The clock can be set, and the machine can suspend.
const SLEEP_MAX: Duration = Duration::from_secs(30);
/// Time between two readings of a token file, in microseconds.
const RELOAD_INTERVAL: u64 = SECOND;
/// Delay after a failed renewal, in microseconds.
const RENEW_RETRY_DELAY: u64 = 10_000_000;
