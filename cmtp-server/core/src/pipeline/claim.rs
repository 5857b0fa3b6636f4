//! Claims a write's message id, so that it executes at most once:
//! `cmtp-spec/spec/14-idempotency.md`.

use std::time::Duration;

use cmtp_codec::input::is_duplex;
use cmtp_codec::{Fqmn, PublicKey};
use cmtp_server_store::clock;
use cmtp_server_store::journal::JournalError;
use cmtp_server_store::ledger::Incomplete;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::writes::{Claim, Claimed};
use cmtp_spec::{FieldIndex, Opcode, Status, binding, limits, remedies};

use crate::pipeline::Pipeline;
use crate::pipeline::admit::{self, Admission};
use crate::pipeline::admitted::Admitted;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::exchange::{RETRY_AFTER, unrecorded, unrecorded_response};
use crate::pipeline::live::LiveConfig;
use crate::pipeline::response::ResponseBuilder;
use crate::service::order::unreadable;
use crate::service::plan::Role;

/// The result of claiming a write's message id.
pub(crate) enum IdClaim {
    NoWrite,
    Claimed(Claimed),
    Recorded(Vec<u64>),
    Erased,
    Rejected(Refusal),
}

/// The lookup of one request's message id.
pub(super) struct IdClaims<'a> {
    pub(super) pipeline: &'a Pipeline,
    pub(super) live: &'a LiveConfig,
    pub(super) credentials: &'a Credentials,
    pub(super) response: &'a ResponseBuilder<'a>,
    pub(super) is_first_attempt: bool,
}

impl IdClaims<'_> {
    /// Claims the message id if the request is an admitted write.
    pub(super) async fn claim_id(&self, admission: &Admission) -> IdClaim {
        let admitted = match &admission.outcome {
            Ok(admitted) => admitted,
            Err(refusal) => {
                return self.amend_remedy(refusal).map_or(IdClaim::NoWrite, IdClaim::Rejected);
            }
        };
        let Admitted { target, caller, .. } = &**admitted;
        if !target.is_write() {
            return IdClaim::NoWrite;
        }
        let route = self.live.routes.find(target);
        let is_repeatable = route.is_some_and(|route| route.has_role(Role::Repeatable));
        // [LOG-19] A write that is safe to repeat, such as a revocation, need not wait.
        let check_lost = || if is_repeatable { Ok(()) } else { self.check_lost() };
        if is_repeatable && let Err(refusal) = self.check_reserve(*caller) {
            return IdClaim::Rejected(refusal);
        }
        // Dropped records may be restored during the lookup, so this is checked on both sides.
        let was_known = check_lost();
        let claim = Box::pin(self.claim(*caller, is_repeatable)).await;
        if matches!(claim, IdClaim::Claimed(_))
            && let Err(refusal) = was_known.and_then(|()| check_lost())
        {
            return IdClaim::Rejected(refusal);
        }
        // [MSH-25] Only a new forwarded write is rejected after `not-after`.
        if target.opcode() == Opcode::PW
            && matches!(claim, IdClaim::Claimed(_))
            && let Err(refusal) = admit::time_left(self.response.origin, clock::now())
        {
            return IdClaim::Rejected(refusal);
        }
        claim
    }

    /// [IDM-9] Replaces the remedy `new-id` in the rejection of a write that an earlier attempt may
    /// have executed.
    fn amend_remedy(&self, refusal: &Refusal) -> Option<Refusal> {
        let target = self.response.origin.text(FieldIndex::TARGET).unwrap_or_default();
        let is_write = || Fqmn::parse_target(target).is_ok_and(|target| target.is_write());
        if refusal.remedy != Some(remedies::NEW_ID) || !is_write() {
            return None;
        }
        let caller = self.response.origin.actor;
        let address = self.credentials.address;
        let id = self.response.message_id();
        let origin = self.response.origin_hash();
        let was_known = self.check_lost().is_ok();
        // A rejected request's body may be unread, so a record with another hash counts too.
        let claim = self.pipeline.ledger.writes.claim(caller, address, id, origin);
        // Records may be dropped or restored during the lookup, so this is checked on both sides of
        // it.
        let is_known = was_known && self.check_lost().is_ok();
        if is_known && matches!(claim, Ok(Claim::Fresh(_) | Claim::Full)) {
            return None;
        }
        let detail =
            format!("{}; an earlier attempt of this write may have succeeded", refusal.detail);
        Some(Refusal { detail, ..refusal.clone() }.with_remedy(remedies::LOOK_BEFORE_RETRY))
    }

    /// Rejects a write that may have been executed in a lost part of the journal.
    pub(super) fn check_lost(&self) -> Result<(), Refusal> {
        // [IDM-12] A restore brings back used invitations, which the operator needs time to remove.
        let is_join =
            || self.response.origin.text(FieldIndex::TARGET) == Some(binding::SESSION_JOIN);
        if self.is_first_attempt && !is_join() && !self.pipeline.ledger.is_paused(clock::now()) {
            return Ok(());
        }
        match self.pipeline.ledger.writes_after(&self.response.message_id(), clock::now()) {
            None => Ok(()),
            Some(seconds) => {
                let detail = format!(
                    "the node was restored from a backup, or its clock was ahead: this write may have been executed \
                     already, so check before you repeat it. The node rejects such writes for {} minutes more",
                    seconds.div_ceil(60)
                );
                Err(Refusal::unavailable(detail).after(seconds))
            }
        }
    }

    /// [JRN-20] Protects the reserved space of a full disk from callers other than the node.
    ///
    /// Each write counts against the address's rate limit for recovery statements.
    fn check_reserve(&self, caller: PublicKey) -> Result<(), Refusal> {
        let Pipeline { iam, ledger, unauthenticated, .. } = self.pipeline;
        let is_full = matches!(ledger.journal.condition().shortage(), Some(JournalError::Full));
        let may_use = !is_full
            || caller == iam.keys.did()
            || unauthenticated.addresses.take_statement(self.credentials.address, clock::now());
        if may_use { Ok(()) } else { Err(unrecorded(JournalError::Full)) }
    }

    /// [IDM-11] [WHD-4] Returns the recorded response in `pieces`, or a rejection if it was streamed or
    /// withheld.
    fn recorded(&self, pieces: Vec<u64>) -> IdClaim {
        // [DUP-13] The origin of a duplex call does not cover its input.
        let incomplete = is_duplex(self.response.origin).then_some(Incomplete::Streamed);
        let detail = match incomplete.or_else(|| self.pipeline.ledger.incomplete(&pieces)) {
            None => return IdClaim::Recorded(pieces),
            Some(Incomplete::Streamed) => {
                "this write was already sent to the API, and only that attempt got its streamed response"
            }
            Some(Incomplete::Withheld) => {
                "this write was already sent to the API, and the node has stored only hashes of its response"
            }
        };
        let refusal = Refusal::new(Status::ID_REUSED, detail);
        IdClaim::Rejected(refusal.with_remedy(remedies::LOOK_BEFORE_RETRY))
    }

    /// Claims the id of an admitted write. A repeatable write goes without a record if the table is
    /// full.
    pub(super) async fn claim(&self, caller: PublicKey, is_repeatable: bool) -> IdClaim {
        let id = self.response.message_id();
        let address = self.credentials.address;
        // An expired request is either rejected at dispatch or already has a recorded response.
        let time_left = admit::time_left(self.response.origin, clock::now()).unwrap_or_default();
        let deadline = tokio::time::Instant::now() + RUNNING_WAIT.min(time_left);
        loop {
            let origin = self.response.request_hash();
            // [IDM-2] A write with a known id and the same L_0 MUST NOT be executed again.
            let claim = match self.pipeline.ledger.writes.claim(caller, address, id, origin) {
                Ok(claim) => claim,
                Err(error) => return IdClaim::Rejected(unreadable(&error)),
            };
            match claim {
                Claim::Fresh(claimed) => return IdClaim::Claimed(claimed),
                Claim::Recorded(pieces) => return self.recorded(pieces),
                Claim::Erased => return IdClaim::Erased,
                Claim::Other => {
                    let detail = "you already used this message id for another request";
                    return IdClaim::Rejected(Refusal::new(Status::ID_REUSED, detail));
                }
                // [IDM-2] If it is running, the node waits or responds with 409.
                Claim::Running(mut running) => {
                    // A closed channel also means that the write has finished.
                    if tokio::time::timeout_at(deadline, running.changed()).await.is_err() {
                        return IdClaim::Rejected(still_running());
                    }
                }
                // [MSH-25] Dropping the claim leaves a forwarded write to be resumed.
                Claim::Unknown(_, pieces)
                    if self.pipeline.ledger.open_forward(&pieces).is_some() =>
                {
                    return IdClaim::Rejected(still_running());
                }
                // [IDM-2] A dispatched write without an outcome is closed as `outcome-unknown`.
                Claim::Unknown(claimed, pieces) => {
                    return match self.pipeline.ledger.close_write(claimed, &pieces).await {
                        Ok(closed) => self.recorded(closed),
                        Err(short) => IdClaim::Rejected(
                            unrecorded_response(short, true)
                                .with_remedy(remedies::LOOK_BEFORE_RETRY),
                        ),
                    };
                }
                // [IDM-7] A repeatable write MUST NOT be rejected for lack of a record.
                Claim::Full if is_repeatable => {
                    return IdClaim::Claimed(self.pipeline.ledger.writes.unrecorded());
                }
                // [IDM-4] Beyond the limit, writes are rejected with 503.
                Claim::Full => {
                    let refusal = Refusal::unavailable(FULL).after(FULL_RETRY_AFTER);
                    return IdClaim::Rejected(refusal);
                }
            }
        }
    }
}

fn still_running() -> Refusal {
    Refusal::new(Status::RUNNING, "the same request is still being executed").after(RETRY_AFTER)
}

pub(crate) fn erased() -> Refusal {
    Refusal::new(Status::ERASED, "the recorded response was erased")
}

const FULL: &str =
    "too many writes in flight from you, your network or all callers (writes-max under [limits])";
/// Seconds. Writes leave the table as soon as their services reply.
const FULL_RETRY_AFTER: u64 = 1;
/// Maximum time that a duplicate write waits for the first, so that most callers need not retry.
const RUNNING_WAIT: Duration = Duration::from_secs(limits::SERVICE_DEADLINE / 3);
