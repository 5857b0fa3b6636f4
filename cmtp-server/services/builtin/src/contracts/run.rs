//! A completed contract run, and its submission to the sequencer.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_base::entropy;
use cmtp_codec::Field;
use cmtp_contract::{Allowance, Context, EDITION, Outcome, Stop, rows};
use cmtp_server_core::service::Reply;
use cmtp_server_core::service::order::{Command, Decided, Decision, Order, Undecided, View};
use cmtp_server_store::clock;
use cmtp_server_store::journal::Draft;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{EntryType, FieldIndex, Status, binding, remedies};
use serde::de::IgnoredAny;
use tokio::runtime::Handle;

use crate::contracts::snapshot::{ReadSet, Snapshot};
use crate::contracts::store::{PendingChanges, stamp};
use crate::contracts::{Assembly, Invocation};

/// The outcome of a contract call. It is valid as long as its inputs are unchanged.
pub(super) struct Run {
    assembly: Arc<Assembly>,
    time: u64,
    reads: ReadSet,
    response: Result<(Vec<Field>, Bytes), Refusal>,
    changed: Changed,
}

impl Run {
    /// Runs the call on the current thread.
    pub(super) fn new(
        assembly: Arc<Assembly>,
        invocation: &Arc<Invocation>,
        pending: Vec<Arc<PendingChanges>>,
        node: Handle,
    ) -> Self {
        let (time, Invocation { caller, message_id, .. }) =
            (clock::now().max(invocation.time), &**invocation);
        let context =
            Context { node: assembly.node, caller: *caller, message_id: *message_id, time };
        let world = Rc::new(Snapshot {
            assembly: Arc::clone(&assembly),
            invocation: Arc::clone(invocation),
            pending,
            node,
            time,
            reads: Default::default(),
        });
        let outcome =
            cmtp_contract::run(world.clone(), &invocation.request, context, Allowance::NODE);
        let (response, changed) = match outcome.map_err(refusal).and_then(with_entry) {
            Ok((outcome, changed)) => {
                let fields = fields(&outcome, time, changed.as_ref().map(|(_, entry)| entry));
                (Ok((fields, outcome.body)), changed)
            }
            Err(refusal) => (Err(refusal), None),
        };
        Self { assembly, time, reads: world.reads.take(), response, changed }
    }

    /// Returns the addresses of the contracts that the call read.
    pub(super) fn contracts(&self) -> impl Iterator<Item = String> {
        self.reads.rows.keys().filter_map(|key| rows::of_record(key)).map(str::to_owned)
    }

    /// Whether everything that the call read is unchanged in `view`, overlaid with `pending`.
    pub(super) fn is_valid(&self, pending: &[Arc<PendingChanges>], view: &View<'_>) -> bool {
        let (ReadSet { rows, state, .. }, state_rows) = (&self.reads, self.assembly.state.rows());
        rows.iter().all(|(key, seen)| stamp(pending, view, key) == Ok(*seen))
            && state
                .iter()
                .all(|(key, seen)| state_rows.key_state(view, key, self.time) == Ok(*seen))
    }

    pub(super) fn reply(&self) -> Result<Reply, Refusal> {
        let (fields, body) = self.response.clone()?;
        Ok(Reply { fields, body: (!body.is_empty()).then_some(body), ..Reply::empty(Status::OK) })
    }

    /// Queues the run for the sequencer, and makes its changes visible to later calls.
    ///
    /// Returns `None` if the run is already stale. Queuing it would make every later call stale in
    /// turn, indefinitely.
    pub(super) fn submit(
        self,
        invocation: &Invocation,
        order: &Order,
    ) -> Option<impl Future<Output = Result<Decided, Undecided>> + use<>> {
        let assembly = Arc::clone(&self.assembly);
        let _in_order = assembly.submit_lock.lock();
        let view = View::durable(assembly.state.rows().index());
        let is_valid = self.is_valid(&assembly.pending.borrow(), &view);
        if !is_valid {
            return None;
        }
        if let Some((pending, _)) = &self.changed {
            assembly.pending.send_modify(|all| all.push(Arc::clone(pending)));
        }
        let caller_rights = invocation.caller_rights.clone().with(&self.reads.targets);
        let response = self.response.as_ref().map_or(0, |(_, body)| body.len());
        let size = invocation.request.body.len() + response + self.note().map_or(0, Draft::size);
        let time = self.time;
        Some(order.decide(
            Box::new(self),
            Box::new(move |now| caller_rights.check(now)),
            size,
            time,
        ))
    }
}

impl Command for Run {
    fn is_stale(&self, view: &View<'_>) -> bool {
        !self.is_valid(&[], view)
    }

    fn decide(&self, _view: &View<'_>, _now: u64) -> Result<Decision, Refusal> {
        let rows = self.changed.as_ref().map(|(pending, _)| pending.rows()).unwrap_or_default();
        Ok(Decision { reply: self.reply()?, rows })
    }

    fn note(&self) -> Option<&Draft> {
        self.changed.as_ref().map(|(_, entry)| entry)
    }

    fn recorded(&self, _entry: u64) {
        self.changed.iter().for_each(|(pending, _)| self.assembly.store.cache(pending, |_| true));
    }
}

impl Drop for Run {
    /// Removes the changes from the pending list. By now they are in the index, or were discarded.
    fn drop(&mut self) {
        if let Some((pending, _)) = &self.changed {
            self.assembly.pending.send_modify(|all| all.retain(|it| !Arc::ptr_eq(it, pending)));
        }
    }
}

/// The changes of a call, and their journal entry.
type Changed = Option<(Arc<PendingChanges>, Draft)>;

/// [CON-13] Drafts a separate, salted entry for the changes of a call.
fn with_entry(mut outcome: Outcome) -> Result<(Outcome, Changed), Refusal> {
    let mut changes = std::mem::take(&mut outcome.changes);
    if changes.written.is_empty() {
        return Ok((outcome, None));
    }
    let salted = entropy::fill(&mut changes.salt).ok();
    let entry = salted.and_then(|()| Draft::note(EntryType::CHANGES, &changes.encode()).ok());
    let entry = entry.ok_or_else(|| Refusal::internal("cannot generate random numbers"))?;
    let pending = Arc::new(PendingChanges::new(&entry.seal, changes));
    Ok((outcome, Some((pending, Draft { is_urgent: false, ..entry }))))
}

/// Returns the fields of the assemble layer.
fn fields(outcome: &Outcome, time: u64, entry: Option<&Draft>) -> Vec<Field> {
    let mut fields = vec![Field::number(FieldIndex::FUEL, outcome.fuel)];
    fields.extend(outcome.code.map(|it| Field::digest(FieldIndex::CODE_DIGEST, it)));
    fields.extend(content_type(&outcome.body).map(|it| Field::bytes(FieldIndex::CONTENT_TYPE, it)));
    let literals = [
        // [CON-19] The assemble layer MUST name the edition that the call ran under.
        (binding::CONTRACT_EDITION, Some(EDITION.to_owned())),
        (binding::CONTRACT_TIME, Some(time.to_string())),
        (binding::CONTRACT_CHANGES, entry.map(|it| it.seal.to_string())),
        (binding::CONTRACT_EVENTS, outcome.events.clone()),
        (binding::CONTRACT_STATE, outcome.state.clone()),
    ];
    // The host has already limited each value to `field-value-max`.
    fields.extend(literals.into_iter().filter_map(|(name, value)| Field::new(name, value?).ok()));
    fields
}

fn content_type(body: &[u8]) -> Option<&'static str> {
    let text = str::from_utf8(body).ok().filter(|it| !it.is_empty())?;
    let is_json = serde_json::from_str::<IgnoredAny>(text).is_ok();
    Some(if is_json { "application/json" } else { "text/plain; charset=utf-8" })
}

pub(super) fn refusal(Stop { status, detail }: Stop) -> Refusal {
    let refusal = Refusal::new(status, detail);
    match status {
        // [CON-9] The contract needs a chain, which the operator cannot provide.
        Status::NOT_IMPLEMENTED => refusal.with_remedy(remedies::FIX_REQUEST),
        _ => refusal,
    }
}
