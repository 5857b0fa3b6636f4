//! The seal step, which makes the proof: `cmtp-spec/spec/07-processes.md`.
//!
//! It appends the outcome, and has `response.rs` seal, journal and send it.

use cmtp_codec::{DecodeErrorKind, Fqmn, Layer};
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::writes::Claimed;
use cmtp_spec::{EntryFlags, EntryType, FieldIndex, JournalMode, Opcode, Step, binding, limits};

use crate::pipeline::authorize::Targets;
use crate::pipeline::dispatch::Job;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::pipeline::screen::SMALL_BODY_MAX;
use crate::pipeline::stream::{Stream, StreamedWrite, is_open_ended};
use crate::pipeline::{record, withhold};
use crate::service::Reply;
use crate::service::plan::{Bodies, Outcome, Role};

impl Exchange<'_, '_> {
    /// Responds with the outcome of `job`. `claimed` is set for a write.
    ///
    /// The batch of a decided write waits until its response is sealed, so nothing here may wait
    /// for another party then.
    pub(super) async fn seal(
        &mut self,
        targets: &Targets<'_>,
        job: &Job<'_>,
        Outcome { mut reply, extras }: Outcome,
        claimed: Option<Claimed>,
    ) -> Result<(), Fault> {
        record::set_reply(&mut self.record, &reply, job.handling.dispatch.is_some());
        let step = job.handling.step.unwrap_or(Step::SERVE);
        let is_decided = extras.decided.is_some();
        self.response.set_outcome(extras.secrets, extras.decided);
        if matches!(&reply, Ok(Reply { segments: Some(_), .. })) {
            reply = self.start_stream(job, claimed.is_some()).and(reply);
        }
        let is_open_ended = reply.as_ref().is_ok_and(is_open_ended);
        if let Some(segments) = reply.as_mut().ok().and_then(|reply| reply.segments.take()) {
            let write = claimed.map(|claimed| StreamedWrite::new(claimed, job.time));
            if let Ok(reply) = reply {
                self.response.append_reply(step, reply).await?;
            }
            let has_events = targets.last().opcode() == Opcode::E;
            let stream = Stream {
                caller_rights: targets.rights(),
                segments,
                trailers: extras.trailers,
                seals_head: job.handling.seals_head || has_events,
                marks_pauses: job.handling.marks_pauses,
                has_events,
                is_open_ended,
                budget: &mut self.share.response,
                group_budget: job.handling.reads_ahead.then_some(&self.pipeline.budget),
            };
            return Box::pin(stream.send(&mut self.response, &self.pipeline.traffic, write)).await;
        }
        if let Some(parent) = &self.response.parent {
            Box::pin(parent.end()).await;
            // [INR-18] Whatever the service or NATS has said, a retry would repeat the inner writes.
            if let Err(refusal) = &mut reply {
                refusal.no_effect &= !parent.may_have_effect();
            }
        }
        // [LIM-10] A small response never waits for memory.
        let bytes = reply.as_ref().map_or_else(size_of_error, Reply::size);
        if bytes as u64 > limits::SEGMENT_BYTES_MAX && !is_decided {
            match self.share.charge(bytes, claimed.is_some()) {
                Ok(memory) => self.response.charge_to(memory),
                Err(refusal) => reply = Err(refusal),
            }
        }
        match claimed {
            Some(claimed) => Box::pin(self.finish_write(job, step, claimed, reply)).await,
            None => self.finish_read(job, step, reply).await,
        }
    }

    /// Rejects a request in its dispatch layer.
    pub(super) async fn reject_undispatched(
        &mut self,
        targets: &Targets<'_>,
        refusal: Refusal,
        claimed: Option<Claimed>,
    ) -> Result<(), Fault> {
        // [IDM-5] A rejected request MUST NOT claim an id.
        drop(claimed);
        self.withhold_undispatched_body();
        let layer = self.rejecting_layer(targets)?;
        self.response.finish_undispatched(layer, refusal, targets.admitted.target.is_write()).await
    }

    /// [DOR-16] Like [`Self::reject_undispatched`], for a denial. The denial of a door's user is journalled
    /// only within that user's allowance.
    pub(super) async fn reject_unauthorized(
        &mut self,
        targets: &Targets<'_>,
        refusal: Refusal,
        claimed: Option<Claimed>,
    ) -> Result<(), Fault> {
        let may_record =
            |user| self.pipeline.denials.may_record(self.credentials, self.response.origin, user);
        if targets.user().is_none_or(may_record) {
            return self.reject_undispatched(targets, refusal, claimed).await;
        }
        drop(claimed);
        let layer = self.rejecting_layer(targets)?;
        let flags = self.response.append_undispatched(
            layer,
            refusal,
            targets.admitted.target.is_write(),
        )?;
        self.response.finish_unrecorded(EntryType::REFUSAL, flags).await
    }

    fn rejecting_layer(&mut self, targets: &Targets<'_>) -> Result<Layer, Fault> {
        let layer = self.response.layer(Step::DISPATCH)?;
        Ok(targets.user_policies().into_iter().fold(layer, Layer::with_public))
    }

    /// Keeps the content of a failed request out of the journal, if it has no route.
    fn withhold_unrouted(&mut self) {
        let is_served = self.credentials.peer.is_some();
        self.response.withhold(withhold::of_failed(self.live, self.response.origin, is_served));
    }

    /// [HTP-44] Journals only the hash of a large body that an API does not get, or of one without a route.
    pub(super) fn withhold_undispatched_body(&mut self) {
        self.response.mark_rejected();
        self.withhold_unrouted();
        let origin = self.response.origin;
        let has_api_route = || {
            let target = Fqmn::parse_target(origin.text(FieldIndex::TARGET)?).ok()?;
            Some(self.live.routes.find(&target)?.has_role(Role::Api))
        };
        if origin.data().is_some_and(|body| body.len() as u64 > SMALL_BODY_MAX)
            && (origin.literal(binding::HTTP_PATH).is_some() || has_api_route() == Some(true))
        {
            self.response.keep_bodies(Bodies::AllHashes);
        }
    }

    /// Moves a request whose reply is a stream to the waiting pool.
    fn start_stream(&mut self, job: &Job<'_>, is_write: bool) -> Result<(), Refusal> {
        if is_write && !job.handling.streams_writes {
            let detail = "the service's response to a write cannot be a stream";
            return Err(Refusal::bad_response(detail));
        }
        let waiting = self.response.outlet.start_waiting(self.share);
        // A write has already run and cannot be rejected. If the waiting pool is full, it keeps its
        // in-flight slot.
        if is_write { Ok(()) } else { waiting }
    }

    async fn finish_read(
        &mut self,
        job: &Job<'_>,
        step: Step,
        reply: Result<Reply, Refusal>,
    ) -> Result<(), Fault> {
        // [NKY-15] The operator's status MUST NOT wait for the journal. Rejections are journalled.
        // [LOG-27] Nor does a checkpoint, if the caller asks for no entry.
        let origin = self.response.origin;
        let is_probe = || {
            origin.octet(FieldIndex::JOURNAL) == Some(JournalMode::NONE.0)
                && origin.text(FieldIndex::TARGET) == Some(binding::LOG_CHECKPOINT)
        };
        let skips_journal = (job.route.has_role(Role::Operator) || is_probe()) && reply.is_ok();
        if reply.is_err() && job.route.has_role(Role::State) {
            self.withhold_unrouted();
        }
        match reply {
            Ok(reply) => match self.response.append_reply(step, reply).await {
                Err(Fault::Malformed(kind)) => self.response.reject(step, &unusable(kind))?,
                appended => appended?,
            },
            Err(refusal) => self.response.reject(step, &refusal)?,
        }
        match skips_journal {
            true => self.response.finish_unrecorded(EntryType::EXCHANGE, EntryFlags(0)).await,
            false => self.response.finish_read().await,
        }
    }

    /// Appends and journals a write's outcome.
    async fn finish_write(
        &mut self,
        job: &Job<'_>,
        step: Step,
        claimed: Claimed,
        reply: Result<Reply, Refusal>,
    ) -> Result<(), Fault> {
        let refusal = match reply {
            Ok(reply) => {
                if job.route.has_role(Role::Repeatable) {
                    self.response.mark_urgent();
                }
                let rejected = reply.refused();
                match (self.response.append_reply(step, reply).await, rejected) {
                    // [NAT-16] A layered service's rejection gives the outcome, so no layer follows it.
                    (Ok(()), Some(no_effect)) => {
                        return self.record_rejection(claimed, no_effect).await;
                    }
                    (Ok(()), None) => return self.commit(claimed).await,
                    (Err(Fault::Malformed(kind)), _) => unusable(kind),
                    (Err(fault), _) => return Err(fault),
                }
            }
            Err(refusal) => refusal,
        };
        if job.handling.dispatch.is_some() {
            self.response.reject_dispatched(&refusal)?;
            return self.record_rejection(claimed, refusal.no_effect).await;
        }
        self.response.reject(step, &refusal)?;
        // [IDM-5] A rejection MUST NOT claim an id.
        drop(claimed);
        self.response.finish_rejected(true).await
    }

    /// Journals a write that was rejected after dispatch.
    async fn record_rejection(&mut self, claimed: Claimed, no_effect: bool) -> Result<(), Fault> {
        let flags = if no_effect { EntryFlags::NO_EFFECT } else { EntryFlags::OUTCOME_UNKNOWN };
        self.response.finish(EntryType::OUTCOME, flags).await?;
        claimed.settled();
        self.response.flush().await
    }

    async fn commit(&mut self, claimed: Claimed) -> Result<(), Fault> {
        self.response.append_step(Step::COMMIT)?;
        self.response.finish(EntryType::OUTCOME, EntryFlags(0)).await?;
        claimed.settled();
        self.response.flush().await
    }
}

fn size_of_error(refusal: &Refusal) -> usize {
    let body = refusal.service_response.as_ref().and_then(|it| it.body.as_ref());
    body.map_or(0, |(_salt, body)| body.len())
}

/// [NAT-5] Returns the error that replaces an unusable reply.
fn unusable(kind: DecodeErrorKind) -> Refusal {
    let detail = format!("the service's response cannot be encoded as a layer: {kind}");
    Refusal::bad_response(detail)
}
