//! The check of the node's log, which precedes the writes and responses of a connection. See
//! `cmtp-spec/spec/09-quic.md`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cmtp_base::runtime::{self, sleep, timeout};
use cmtp_codec::Fqmn;
use cmtp_codec::log::Growth;
use cmtp_spec::{JournalMode, Opcode, Status, binding, limits};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{Mutex, OnceCell};

use crate::message::error::CallError;
use crate::message::request::{PreparedRequest, Request};
use crate::message::response::Answer;
use crate::quic::control::take;
use crate::quic::response_reader::ResponseReader;
use crate::session::Authenticator;
use crate::trust::known_logs::{LogSeen, UntrustedLog};

/// The progress of the check on one connection.
#[derive(Debug, Default)]
pub(crate) struct LogGate {
    /// Whether the node's checkpoint has arrived, and does not conflict with the stored one.
    has_passed: AtomicBool,
    /// Whether the node has accepted a token, and so will send its checkpoint.
    is_due: AtomicBool,
    is_refresh_scheduled: AtomicBool,
    /// Held while the checkpoint is requested, so that concurrent calls wait for the result.
    probing: Mutex<()>,
    /// Set once a fleet's node has responded to the first request for its roster.
    roster: OnceCell<()>,
}

impl Authenticator {
    /// Returns whether requests and responses need not wait for the node's checkpoint.
    pub(crate) fn is_log_checked(&self) -> bool {
        !self.wire().knows_log || self.log_gate.has_passed.load(Ordering::Relaxed)
    }

    /// [QUI-28] Has the node accept the token, and waits until its checkpoint is verified.
    ///
    /// Also succeeds if the node rejects the token. The caller's own request then gets that
    /// rejection, and [`Self::await_log`] guards any other response.
    #[inline(never)]
    pub(crate) fn check_log(&self) -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(self.probe_log())
    }

    async fn probe_log(&self) -> Result<(), CallError> {
        let _turn = self.log_gate.probing.lock().await;
        // Without a token, the node rejects the request before it reads the log.
        if self.is_log_checked() || !self.current().has_token() {
            return Ok(());
        }
        if self.wire().log_seen().now_or_never().is_none() {
            match self.request_checkpoint(0).await {
                Ok(answer) if answer.is_success() => {}
                Ok(answer)
                    if [Status::TOKEN_INVALID, Status::IDENTITY_REQUIRED]
                        .contains(&answer.status()) =>
                {
                    return Ok(());
                }
                // An overloaded node may reject the request before or after it accepts the token.
                Ok(_) if timeout(REJECTED_TIMEOUT, self.wire().log_seen()).await.is_err() => {
                    return Ok(());
                }
                Ok(_) => {}
                Err(error @ (CallError::Bad(_) | CallError::Malformed { .. })) => {
                    return Err(error);
                }
                // The caller's request has not been sent, and can use a new connection.
                Err(_lost) => self.wire().distrust(),
            }
        }
        self.await_log(false).await
    }

    /// [QUI-28] Waits for the checkpoint of a node that has accepted the token. `was_sent` is
    /// whether the caller's request has left.
    pub(crate) async fn await_log(&self, was_sent: bool) -> Result<(), CallError> {
        let wire = self.wire();
        let source = match timeout(CHECKPOINT_TIMEOUT, wire.log_seen()).await {
            Ok(Some(LogSeen::Broken(broken))) => {
                UntrustedLog::Inconsistent { node: wire.node, broken }
            }
            Ok(Some(_)) => {
                self.log_gate.has_passed.store(true, Ordering::Relaxed);
                return Ok(());
            }
            Ok(None) if was_sent => return Err(CallError::Lost),
            Ok(None) => {
                return Err(wire
                    .quic
                    .close_reason()
                    .map_or(CallError::GoingAway, CallError::NotSent));
            }
            Err(_elapsed) => UntrustedLog::Withheld,
        };
        wire.distrust();
        Err(CallError::Log { source, was_sent })
    }

    /// Returns the failed check of the log, which has closed the connection, or else `error`.
    pub(crate) fn explain(&self, error: CallError) -> CallError {
        let wire = self.wire();
        let Some(Some(LogSeen::Broken(broken))) = wire.log_seen().now_or_never() else {
            return error;
        };
        let source = UntrustedLog::Inconsistent { node: wire.node, broken };
        CallError::Log { source, was_sent: true }
    }

    /// Notes that the node has admitted a request, whose entry a later checkpoint will cover.
    pub(crate) fn note_admission(self: &Arc<Self>) {
        let LogGate { is_due, is_refresh_scheduled, .. } = &self.log_gate;
        // This runs for every response, and a load is cheaper than a swap.
        if !is_refresh_scheduled.load(Ordering::Relaxed)
            && !is_refresh_scheduled.swap(true, Ordering::Relaxed)
        {
            is_due.store(true, Ordering::Relaxed);
            runtime::spawn(refresh(Arc::downgrade(self)));
        }
    }

    /// Waits briefly for a checkpoint that is due, so that even a short connection stores one.
    pub(crate) async fn store_first_checkpoint(&self) {
        if self.log_gate.is_due.load(Ordering::Relaxed) {
            let _elapsed = timeout(FIRST_CHECKPOINT_TIMEOUT, self.wire().log_seen()).await;
            let _elapsed = timeout(FIRST_CHECKPOINT_TIMEOUT, self.learn_first_revocations()).await;
        }
    }

    /// Requests the roster of the node's fleet, once for each connection.
    async fn learn_first_revocations(&self) {
        self.log_gate.roster.get_or_init(|| self.learn_revocations().map(drop)).await;
    }

    /// Requests the node's checkpoint, and stores it if the log only grew.
    pub(crate) async fn store_newest_checkpoint(&self) -> Option<()> {
        let wire = self.wire();
        wire.log_seen().now_or_never()??;
        let known = wire.logs.last(&wire.node).ok()??;
        let answer = self.request_checkpoint(known.untrusted().size).await.ok()?;
        let body = answer.body().filter(|_| answer.is_success())?;
        let shown = Growth::parse(str::from_utf8(&body).ok()?).ok()?;
        if let LogSeen::Broken(_) = take(&wire.logs, wire.keys(), Some(known), shown).await {
            wire.distrust();
        }
        Some(())
    }

    /// [LOG-27] Requests the node's checkpoint, without an entry in its journal.
    async fn request_checkpoint(&self, known: u64) -> Result<Answer, CallError> {
        let target = Fqmn::parse(&format!("{}:[{known}]", binding::LOG_CHECKPOINT));
        let request =
            Request::new(target.map_err(|_never| CallError::Lost)?).journal(JournalMode::NONE);
        self.probe(request).await
    }

    /// Sends a request with the current token. It neither waits for the log nor starts a login.
    pub(super) async fn probe(&self, request: Request) -> Result<Answer, CallError> {
        let request = self.prepare(request).await?;
        ResponseReader::call(self.wire(), &request, &self.current()).await
    }
}

/// [QUI-28] Returns whether `request` is a read that may be sent before the node's log is checked. Its token then
/// makes the node send the checkpoint.
pub(crate) fn may_precede_log_check(request: &PreparedRequest) -> bool {
    [Opcode::S, Opcode::E, Opcode::A, Opcode::R, Opcode::P]
        .contains(&Opcode::of_target(request.target()))
        && request.secrets.is_none()
        && request.input.is_none()
}

/// Stores a newer checkpoint after a delay. The node sends one only at the start of a connection, so
/// a client that stays connected could otherwise miss the loss of everything since.
async fn refresh(authenticator: Weak<Authenticator>) -> Option<()> {
    if let Some(of_fleet) = authenticator.upgrade().filter(|it| it.wire().fleet.is_some()) {
        of_fleet.learn_first_revocations().await;
    }
    sleep(Duration::from_secs(limits::CHECKPOINT_REFRESH)).await;
    let authenticator = authenticator.upgrade()?;
    authenticator.log_gate.is_refresh_scheduled.store(false, Ordering::Relaxed);
    authenticator.leave_if_revoked();
    authenticator.learn_revocations().await;
    authenticator.store_newest_checkpoint().await
}

/// A node sends its checkpoint at once. The comparison includes a synced write to the home directory.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(limits::HEADER_TIMEOUT);
/// Time for a checkpoint to follow a rejection that may have preceded the token check.
const REJECTED_TIMEOUT: Duration = Duration::from_secs(1);
/// Short, because a first checkpoint has nothing to be compared with and must not delay the exit.
const FIRST_CHECKPOINT_TIMEOUT: Duration = Duration::from_millis(200);
