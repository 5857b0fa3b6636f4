//! One exchange, from a complete request to the sealed response: `cmtp-spec/spec/07-processes.md`.

use std::net::IpAddr;
use std::time::Instant;

use cmtp_base::entropy;
use cmtp_client_core::in_process::InputReceiver;
use cmtp_codec::http::Secrets;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Field, Layer};
use cmtp_server_store::journal::JournalError;
use cmtp_server_store::refusal::{CallEnd, Refusal};
use cmtp_server_store::writes::Claimed;
use cmtp_spec::{EntryFlags, EntryType, Status, Step, binding, remedies};
use uuid::Uuid;

use crate::config::Withheld;
use crate::pipeline::Pipeline;
use crate::pipeline::admit::Admission;
use crate::pipeline::authorize::Targets;
use crate::pipeline::budget::RequestBudget;
use crate::pipeline::claim::{IdClaim, IdClaims, erased};
use crate::pipeline::credentials::Credentials;
use crate::pipeline::directory::list_callables;
use crate::pipeline::duplex::run_duplex;
use crate::pipeline::fault::Fault;
use crate::pipeline::forward::forward;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::parents::Child;
use crate::pipeline::resolve::resolve;
use crate::pipeline::response::ResponseBuilder;
use crate::pipeline::{record, withhold};
use crate::service::plan::Needs;
use crate::telemetry::AccessRecord;

/// A request in progress.
pub(crate) struct Exchange<'a, 'n> {
    pub(super) pipeline: &'a Pipeline,
    pub(super) live: &'a LiveConfig,
    pub(super) credentials: &'a Credentials,
    pub(super) share: &'a mut RequestBudget<'n>,
    /// The request's secret headers, which only an HTTP service gets.
    pub(super) secrets: &'a Secrets,
    /// Whether the caller states that no earlier attempt of this write can have taken effect.
    pub(super) is_first_attempt: bool,
    /// Set for a duplex call.
    pub(super) input: Option<&'a InputReceiver>,
    /// Set for a call of the HTTPS listener.
    pub(super) listener_client: Option<IpAddr>,
    pub(super) response: ResponseBuilder<'a>,
    /// The time at which the request was complete.
    pub(super) started: Instant,
    /// Whether a service outside the node may have received the request.
    pub(super) has_dispatched: bool,
    /// The access record. It is empty for a call to the HTTPS listener, which writes its own.
    pub(super) record: AccessRecord,
}

impl Exchange<'_, '_> {
    /// Takes a request through its steps, up to the first rejection.
    async fn steps(
        &mut self,
        admission: &Admission,
        mut claimed: Option<Claimed>,
    ) -> Result<(), Fault> {
        let live = self.live;
        let iam = &self.pipeline.iam;
        let credentials = self.credentials;
        let origin = self.response.origin;
        // A request without a token is not journalled, so skip the costly readings of its path.
        if admission.token_accepted {
            self.response.withhold(withhold::of_request(live, origin, credentials.peer.is_some()));
            self.response.set_request_secrets(self.secrets);
        }

        // [INR-16] A service passes parts of its request on, and builds its response from its children's.
        if credentials.child.as_ref().is_some_and(Child::withholds) {
            self.response.withhold(Withheld::sides(true, true));
        }

        // Admit. The decision was made on the request's head.
        let admit = self.admit_layer(admission)?;
        let Ok(admitted) = &admission.outcome else {
            self.withhold_undispatched_body();
            if admission.token_accepted {
                Box::pin(self.response.start_masking_if_for_api()).await?;
            }
            self.response.append(admit)?;
            return self.response.finish_rejected(admission.token_accepted).await;
        };
        let mut targets = Targets {
            iam,
            live,
            credentials,
            admitted,
            resolved: Vec::new(),
            user: None,
            decision: None,
            needs: Needs::default(),
        };
        if ForwardedTarget::is_opcode(admitted.target.opcode()) {
            self.response.append(admit.clone())?;
            return Box::pin(forward(self, targets, &admit, claimed)).await;
        }
        self.response.append(admit)?;

        // Resolve.
        let (resolved, refusal) = resolve(live, iam, admitted);
        for target in &resolved {
            // The name may have changed a moment ago.
            self.response.withhold(withhold::of_target(live, origin, target));
            self.response.append_resolved(target)?;
        }
        if let Some(refusal) = refusal {
            self.withhold_undispatched_body();
            Box::pin(self.response.start_masking_if_for_api()).await?;
            self.response.reject(Step::RESOLVE, &refusal)?;
            return self.response.finish_rejected(true).await;
        }
        targets.resolved = resolved;
        if targets.last().target() == binding::SESSION_TARGETS {
            return Box::pin(list_callables(&targets, self.pipeline.live(), &mut self.response))
                .await;
        }

        // Plan and authorize. Each check costs more than the one before it.
        let (route, mut plan) = match self.plan(&mut targets, &admission.derived) {
            Ok(planned) => planned,
            Err(refusal) => {
                return Box::pin(self.reject_undispatched(&targets, refusal, claimed)).await;
            }
        };
        targets.needs = plan.needs;
        if let Err(refusal) = targets.authorize(route, self.response.origin) {
            return Box::pin(self.reject_unauthorized(&targets, refusal, claimed)).await;
        }
        // Unlike the other errors, a denied second target is reported in the serve layer.
        let work = targets.authorize_implied().and(plan.work);
        let checked = match plan.handling.body_check.take() {
            Some(check) => self.check_body(check).await,
            None => Ok(()),
        };
        let mut job = match checked.and_then(|()| self.job(route, plan.handling)) {
            Ok(job) => job,
            Err(refusal) => {
                return Box::pin(self.reject_undispatched(&targets, refusal, claimed)).await;
            }
        };

        // Dispatch, run and seal.
        self.dispatch(&targets, &mut job, claimed.as_mut()).await?;
        if let Some((settings, inlet)) = job.handling.duplex.zip(self.input) {
            return Box::pin(run_duplex(self, &targets, job, work, claimed, settings, inlet)).await;
        }
        let outcome = self.run(&targets, &mut job, work).await?;
        self.seal(&targets, &job, outcome, claimed).await
    }

    /// Processes a request after admission. If `unrecorded` is set, rejects it without journalling.
    pub(super) async fn respond(
        &mut self,
        admission: &mut Admission,
        unrecorded: Option<Refusal>,
    ) -> Result<(), Fault> {
        if let Some(refusal) = unrecorded {
            return Box::pin(self.reject_without_journal(admission, refusal)).await;
        }
        let claimed = match self.claims().claim_id(admission).await {
            IdClaim::Claimed(claimed) => Some(claimed),
            IdClaim::NoWrite => None,
            IdClaim::Recorded(pieces)
                if Box::pin(self.response.send_recorded(&pieces, &mut self.share.response))
                    .await? =>
            {
                record::finish(self, Some(&*admission), None);
                return Ok(());
            }
            IdClaim::Recorded(_) | IdClaim::Erased => {
                // [ERA-5] Erased content must not enter the journal again.
                return Box::pin(self.reject_without_journal(admission, erased())).await;
            }
            IdClaim::Rejected(refusal) => {
                admission.reject(refusal);
                None
            }
        };
        self.execute(admission, claimed).await
    }

    /// Runs and reports a request whose id, if it is a write, has been looked up.
    pub(super) async fn execute(
        &mut self,
        admission: &mut Admission,
        claimed: Option<Claimed>,
    ) -> Result<(), Fault> {
        let result = self.steps(admission, claimed).await;
        // [INR-17] A fault may have skipped the seal step.
        if let Some(parent) = &self.response.parent {
            Box::pin(parent.end()).await;
        }
        // [JRN-23] The log is the only trace of a dispatched read that has no entry.
        if let Err(Fault::Journal(error)) = &result
            && self.has_dispatched
            && !self.response.has_sent
        {
            let id = Uuid::from_bytes(self.response.message_id());
            tracing::warn!(%id, %error, "a service has received a read that the journal cannot accept");
        }
        let result = match result {
            Err(Fault::Journal(
                error @ (JournalError::Full | JournalError::NoDescriptor | JournalError::GivenUp),
            )) => Box::pin(self.reject_on_journal_error(admission, error)).await,
            other => other,
        };
        self.report(admission, result.as_ref().err());
        result
    }

    /// Returns the lookup of this request's message id.
    pub(super) const fn claims(&self) -> IdClaims<'_> {
        let Self { pipeline, live, credentials, is_first_attempt, .. } = *self;
        IdClaims { pipeline, live, credentials, is_first_attempt, response: &self.response }
    }

    /// Updates the metrics, and writes the access record.
    fn report(&mut self, admission: &Admission, fault: Option<&Fault>) {
        let status = self.response.status();
        let took = self.started.elapsed();
        self.pipeline.metrics.record_response(self.response.opcode(), status, took);
        record::finish(self, Some(admission), fault);
    }

    /// [JRN-4] Reports that the journal cannot accept the exchange. The receipt is only a
    /// signature.
    async fn reject_on_journal_error(
        &mut self,
        admission: &mut Admission,
        error: JournalError,
    ) -> Result<(), Fault> {
        // A stream that has started cannot be rejected. The journal closes it at the next start.
        if self.response.has_sent {
            return Err(Fault::Journal(error));
        }
        if self.response.rewind_to_dispatch() {
            self.response.reject_dispatched(&unrecorded_response(error, true))?;
            return self
                .response
                .finish_unrecorded(EntryType::OUTCOME, EntryFlags::OUTCOME_UNKNOWN)
                .await;
        }
        self.response.rewind_to_origin()?;
        if self.has_dispatched {
            admission.reject(unrecorded_response(error, false));
        } else if !admission.outcome.as_ref().is_err_and(reports_earlier_attempt) {
            admission.reject(unrecorded(error));
        }
        self.append_admit(admission)?;
        self.response.finish_unrecorded(EntryType::REFUSAL, EntryFlags(0)).await
    }

    /// Rejects the request with an R0 in mode `none`, bypassing the journal.
    async fn reject_without_journal(
        &mut self,
        admission: &mut Admission,
        refusal: Refusal,
    ) -> Result<(), Fault> {
        admission.reject(refusal);
        self.append_admit(admission)?;
        let result = self.response.finish_unrecorded(EntryType::REFUSAL, EntryFlags(0)).await;
        self.report(admission, result.as_ref().err());
        result
    }

    fn append_admit(&mut self, admission: &Admission) -> Result<(), Fault> {
        let layer = self.admit_layer(admission)?;
        self.response.append(layer)
    }

    fn admit_layer(&mut self, admission: &Admission) -> Result<Layer, Fault> {
        let actor = self.response.actor;
        let time = self.response.now();
        let mut layer = admission.layer(self.credentials, actor, time, entropy::salt()?);
        // [ISS-26] A peer would see this layer, and gets only what the node vouches for.
        if let Some(user) = admission.login_user()
            && !ForwardedTarget::is_opcode(self.response.opcode())
            && let Ok(user) = Field::new(binding::LOGIN_USER, user.to_owned())
        {
            layer = layer.with_private(entropy::salt()?, user);
        }
        // [DOR-33]
        let fingerprint = self.response.outlet.in_node().and_then(|request| {
            Field::new(binding::DOOR_CREDENTIAL, request.sender.unchecked.fingerprint.clone()?).ok()
        });
        if let Some(fingerprint) = fingerprint {
            layer = layer.with_private(entropy::salt()?, fingerprint);
        }
        if let Some(child) = &self.credentials.child {
            for field in child.fields() {
                layer = layer.with_private(entropy::salt()?, field);
            }
        }
        Ok(layer)
    }
}

/// Returns the error for a request that the journal temporarily cannot accept, before it has run.
///
/// An earlier attempt with the same id may have run, unless the id was looked up.
pub fn unrecorded(error: JournalError) -> Refusal {
    let (status, cause) = shortage(error);
    Refusal::new(status, format!("{cause}; this attempt was not executed")).after(RETRY_AFTER)
}

/// Returns the error for a request that a service has received, but whose end the journal cannot accept.
pub(super) fn unrecorded_response(error: JournalError, is_write: bool) -> Refusal {
    let (status, cause) = shortage(error);
    CallEnd::Unrecorded(status).refusal(cause, is_write)
}

const fn shortage(error: JournalError) -> (Status, &'static str) {
    match error {
        JournalError::GivenUp => (Status::UNAVAILABLE, "a write in the same commit was abandoned"),
        JournalError::NoDescriptor => (Status::UNAVAILABLE, "the journal cannot open a file"),
        _ => (Status::STORAGE_FULL, "the journal is full"),
    }
}

/// [JRN-4] Returns whether a rejection says that an earlier attempt may have run, which a 507 would hide.
fn reports_earlier_attempt(refusal: &Refusal) -> bool {
    refusal.status == Status::RUNNING || refusal.remedy == Some(remedies::LOOK_BEFORE_RETRY)
}

/// Seconds before a retry, if a write is still running or the journal is short of a resource.
pub(super) const RETRY_AFTER: u64 = 1;
