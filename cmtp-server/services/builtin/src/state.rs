//! State, the key-value store: `0xS:ADDRESS:KEY` reads, `0xSW:ADDRESS:KEY` writes. See
//! `cmtp-spec/spec/27-state.md`.
//!
//! Each value is stored once, in the journal. The index maps each version of a key to its entry.

mod batch;
mod checks;
mod cursor;
mod inline;
mod list;
mod preconditions;
mod rows;
mod values;
mod version;
mod write;
mod written;

use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::{Field, Fqmn};
use cmtp_server_core::service::fields::{self, is_below, number};
use cmtp_server_core::service::order::{Command, View, key};
use cmtp_server_core::service::plan::{Context, Plan, PlanRequest, Planner, Reader};
use cmtp_server_core::service::{Call, Reply};
use cmtp_server_store::clock;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Portion;
use cmtp_spec::{FieldIndex, Status};

use crate::state::batch::Batch;
use crate::state::checks::check_whole;
pub(crate) use crate::state::inline::{FeedValue, includes_values};
use crate::state::list::Verb;
pub(crate) use crate::state::rows::KeyState;
pub use crate::state::rows::Rows;
use crate::state::rows::Version;
use crate::state::values::Values;
use crate::state::write::Put;
use crate::state::written::is_batch;
pub use crate::state::written::written;
pub(crate) use crate::state::written::{RecordedWrite, Written};

/// The node's key-value store.
#[derive(Clone)]
pub struct State {
    rows: Rows,
    values: Arc<Values>,
}

impl State {
    pub fn new(rows: Rows, journal: Follower) -> Self {
        Self { rows, values: Arc::new(Values::new(journal)) }
    }

    pub const fn rows(&self) -> &Rows {
        &self.rows
    }

    /// Whether `target` currently has a value.
    pub fn holds(&self, target: &Fqmn) -> bool {
        let state =
            self.rows.key_state(&View::durable(self.rows.index()), &key(target), clock::now());
        matches!(state, Ok(KeyState::Value(_)))
    }

    /// Reads the value that `state` refers to. Fails if the value was erased.
    pub(crate) async fn data(&self, key: &str, state: KeyState) -> Result<Option<Bytes>, Refusal> {
        let value = match state {
            KeyState::Value(version) => {
                self.values.read(version.entry, key.to_owned(), None).await?
            }
            KeyState::Erased(_) => None,
            KeyState::Absent | KeyState::Removed(_) => return Ok(None),
        };
        value.map(|it| Some(it.data)).ok_or_else(|| erased(&format!("0xS:{key}")))
    }

    /// Evicts an erased value from the cache.
    pub(crate) fn forget(&self, entry: u64, key: String) {
        self.values.forget(entry, key);
    }

    fn command(&self, request: &PlanRequest<'_>) -> Result<Box<dyn Command>, Refusal> {
        match is_batch(request.call.origin)? {
            true => Ok(Box::new(Batch::read(self, request)?)),
            false => Ok(Box::new(Put::read(self, request)?)),
        }
    }

    /// Reads the value or the history of one key, and charges a value to `budget`.
    async fn read_key(&self, call: &Call<'_>, budget: &mut Portion<'_>) -> Result<Reply, Refusal> {
        if Verb::of(call.origin)? == Some(Verb::History) {
            return list::history(&self.rows, call);
        }
        let target = call.target;
        let version = match number(call.origin, VERSION)? {
            Some(version) => self.version(target, version)?,
            None => self.newest(target)?,
        };
        // [LIM-10] Memory is reserved before the value is read into it.
        budget.reserve(usize::try_from(version.info.size.unwrap_or(0)).unwrap_or(usize::MAX)).await;
        // [ERA-6] A concurrent erasure may have destroyed the entry's keys.
        let value = self.values.read(version.entry, key(target), Some(budget.account())).await?;
        let value = value.ok_or_else(|| erased(target.target()))?;
        let mut fields = vec![Field::number(FieldIndex::STATE_VERSION, version.version)];
        fields.extend(value.content_type.map(|it| Field::bytes(FieldIndex::CONTENT_TYPE, it)));
        Ok(Reply { fields, body: Some(value.data), ..Reply::empty(Status::OK) })
    }

    fn newest(&self, target: &Fqmn) -> Result<Version, Refusal> {
        match self.rows.key_state(&View::durable(self.rows.index()), &key(target), clock::now())? {
            KeyState::Value(version) => Ok(version),
            KeyState::Erased(_) => Err(erased(target.target())),
            KeyState::Absent | KeyState::Removed(_) => {
                Err(Refusal::not_found(format!("key {} not found", target.target())))
            }
        }
    }

    fn version(&self, target: &Fqmn, version: u64) -> Result<Version, Refusal> {
        self.rows.live_version(&key(target), version, clock::now())?.ok_or_else(|| {
            Refusal::not_found(format!("version {version} of {} not found", target.target()))
        })
    }
}

impl Planner for State {
    fn plan(&self, request: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        let call = request.call;
        fields::check_unique(call.origin)?;
        check_whole(call.target, call.origin)?;
        fields::reject_http_fields(call.origin)?;
        Ok(match call.target.is_write() {
            true => Plan::sequenced(self.command(request)),
            false => Plan::stored(self),
        })
    }
}

impl Reader for State {
    async fn read(&self, context: &mut Context<'_, '_>) -> Result<Reply, Refusal> {
        let call = context.call;
        if !is_below(call.target, call.origin) {
            return self.read_key(call, context.budget).await;
        }
        let mut page = list::keys(&self.rows, call, (context.rights)(), context.budget).await?;
        inline::add_values(&mut page.keys, &self.values, call, context.budget).await?;
        Ok(page.reply())
    }
}

/// [ERA-6] A read of an erased value MUST be rejected with 410.
fn erased(target: &str) -> Refusal {
    Refusal::new(Status::ERASED, format!("the value of {target} was erased"))
}

/// Origin field that selects the version to read.
const VERSION: &str = "version";
