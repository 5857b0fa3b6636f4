//! Assembly, the contract service: `0xA:CONTRACT:METHOD` queries, `0xAW:…` executes. See
//! `cmtp-spec/spec/30-contracts.md`.
//!
//! Contracts never run on the sequencer. A call waits in its contract's queue, then runs on a
//! worker and sees the changes of earlier calls. The sequencer only checks that the data the call
//! read is unchanged.

mod programs;
mod queues;
mod run;
mod snapshot;
mod store;
mod workers;

use std::collections::BTreeSet;
use std::sync::Arc;

use cmtp_codec::PublicKey;
use cmtp_contract::{Request, rows};
use cmtp_server_core::access::recheck::CallerRights;
use cmtp_server_core::service::Reply;
use cmtp_server_core::service::fields::check_plain;
use cmtp_server_core::service::order::{Decided, Undecided, View};
use cmtp_server_core::service::plan::{
    Context, Handling, Outcome, Plan, PlanRequest, Planner, Reader, Running, Work,
};
use cmtp_server_store::journal::{Follower, JournalError};
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Account;
use cmtp_spec::{FieldIndex, Status, Step};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::contracts::programs::Programs;
use crate::contracts::queues::{Permits, Queues};
use crate::contracts::run::{Run, refusal};
pub use crate::contracts::store::replay;
use crate::contracts::store::{PendingChanges, Store};
use crate::state::State;

/// The contracts of a node.
pub struct Assembly {
    node: PublicKey,
    state: State,
    store: Store,
    programs: Programs,
    queues: Queues,
    /// Changes of calls that are not journaled yet, oldest first.
    pending: watch::Sender<Vec<Arc<PendingChanges>>>,
    /// Ensures that `pending` has the order in which the sequencer receives the calls.
    submit_lock: Mutex<()>,
}

/// An admitted contract call.
pub(crate) struct Invocation {
    request: Request,
    caller: PublicKey,
    message_id: [u8; 16],
    caller_rights: CallerRights,
    /// Time of the request's last layer, in microseconds since 1970.
    time: u64,
}

impl Invocation {
    fn read(&Context { call, rights, time, .. }: &Context<'_, '_>) -> Result<Arc<Self>, Refusal> {
        let caller_rights = rights();
        let request =
            Request::read(call.target, call.args(), call.origin.data()).map_err(refusal)?;
        // [CON-1] Code MUST be managed only under a pattern that names `code`.
        if request.manages_code() && !caller_rights.may_manage(call.target) {
            return Err(Refusal::forbidden("deploying requires the scope --write '0xA:code:**'"));
        }
        let message_id = call.origin.fixed(FieldIndex::MESSAGE_ID).unwrap_or_default();
        Ok(Arc::new(Self { request, caller: call.caller, message_id, caller_rights, time }))
    }
}

impl Assembly {
    /// Creates the service. See [`cmtp_server_core::config::Config`] for `compiler`.
    pub fn new(
        node: PublicKey,
        state: State,
        journal: Follower,
        compiler: Option<&'static str>,
    ) -> Self {
        let store = Store::new(Arc::clone(state.rows().index()), journal);
        let (queues, pending, submit_lock) = Default::default();
        Self { node, state, store, programs: Programs::new(compiler), queues, pending, submit_lock }
    }

    /// [CON-12] Runs a query on a consistent snapshot of durable state.
    async fn query(
        self: &Arc<Self>,
        invocation: &Arc<Invocation>,
        account: &Arc<Account>,
    ) -> Result<Reply, Refusal> {
        let mut locked = BTreeSet::new();
        let address = self.store.address(&invocation.request.contract)?;
        for _ in 0..MAX_RUNS {
            let permits = self.queues.enter(Some(&address), &locked, account).await;
            let changes =
                |it: &Arc<PendingChanges>| locked.iter().any(|of| it.has(&rows::record(of)));
            let mut pending = self.pending.subscribe();
            // `self` owns the sender, so the channel cannot close.
            drop(pending.wait_for(|all| !all.iter().any(changes)).await);
            let (run, _permits) = self.run(invocation, Vec::new(), permits).await?;
            if run.is_valid(&[], &View::durable(self.state.rows().index())) {
                return run.reply();
            }
            // A write interfered. Lock these contracts against writes for the next attempt.
            locked.extend(run.contracts());
        }
        Err(conflict())
    }

    /// [CON-12] Runs a write and submits it to the sequencer. The outer error is a rejection that
    /// has no slot in a batch.
    async fn write(
        self: &Arc<Self>,
        context: Context<'_, '_>,
    ) -> Result<Result<Decided, JournalError>, Refusal> {
        let invocation = Invocation::read(&context)?;
        let mut locked = BTreeSet::from([self.store.address(&invocation.request.contract)?]);
        for _ in 0..MAX_RUNS {
            let permits = self.queues.enter(None, &locked, context.budget.account()).await;
            let pending = self.pending.borrow().clone();
            let (run, permits) = self.run(&invocation, pending, permits).await?;
            locked.extend(run.contracts());
            let Some(deciding) = run.submit(&invocation, context.order) else { continue };
            drop(permits);
            match deciding.await {
                Ok(decided) => return Ok(Ok(decided)),
                Err(Undecided::JournalClosed) => return Ok(Err(JournalError::Failed)),
                Err(Undecided::Stale) => {}
            }
        }
        Err(conflict())
    }

    /// Runs a call on a worker. The worker owns the permits, so they are held until it finishes
    /// even if the caller cancels.
    async fn run(
        self: &Arc<Self>,
        invocation: &Arc<Invocation>,
        pending: Vec<Arc<PendingChanges>>,
        permits: Permits,
    ) -> Result<(Run, Permits), Refusal> {
        let (assembly, invocation, node) =
            (Arc::clone(self), Arc::clone(invocation), Handle::current());
        workers::work(move || (Run::new(assembly, &invocation, pending, node), permits)).await
    }
}

/// The service of an [`Assembly`], which shares it with the workers.
pub struct AssemblyService(pub Arc<Assembly>);

impl Planner for AssemblyService {
    fn plan(&self, &PlanRequest { call, .. }: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        check_plain(call)?;
        let mut plan = match call.target.is_write() {
            true => Plan::new(Execution(&self.0), Handling::default()),
            false => Plan::stored(self),
        };
        // A worker cannot be stopped, so its time must count against the caller's journal quota.
        plan.handling.outlives_caller = true;
        plan.handling.step = Some(Step::ASSEMBLE);
        plan.handling.if_late =
            Some("the contract is being compiled, or has too many queued calls");
        Ok(plan)
    }
}

impl Reader for AssemblyService {
    async fn read(&self, context: &mut Context<'_, '_>) -> Result<Reply, Refusal> {
        self.0.query(&Invocation::read(context)?, context.budget.account()).await
    }
}

/// The work of a write.
struct Execution<'a>(&'a Arc<Assembly>);

impl Work for Execution<'_> {
    fn run<'a>(self: Box<Self>, context: Context<'a, '_>) -> Running<'a>
    where
        Self: 'a,
    {
        Box::pin(async move {
            match self.0.write(context).await {
                Ok(decided) => decided.map(Outcome::from),
                Err(refusal) => Ok(Err(refusal).into()),
            }
        })
    }
}

fn conflict() -> Refusal {
    Refusal::new(Status::RUNNING, "the contract's inputs changed during every attempt to run it")
        .after(1)
}

/// Maximum number of runs per call: one attempt and three retries.
const MAX_RUNS: usize = 4;
