//! State: values by address and key. `0xS:ADDRESS:KEY` reads, `0xSW:ADDRESS:KEY` writes. `cmtp-spec/spec/27-state.md`.
//!
//! The journal has the values, each once; the index says which entry has which version of which key.

mod batch;
mod list;
mod rows;
mod values;
mod write;
mod written;

use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::{Field, Fqmn, Layer};
use cmtp_spec::{BusAuth, FieldIndex, Status};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::clock;
use crate::refusal::Refusal;
use crate::services::fields::number;
use crate::services::iam::standing::Standing;
use crate::services::order::{Command, View, key};
use crate::services::service::{Call, Reply, Service};
use crate::services::state::batch::{Batch, is_batch};
use crate::services::state::list::Verb;
use crate::services::state::rows::Version;
pub(crate) use crate::services::state::rows::{Held, Rows};
use crate::services::state::values::Values;
use crate::services::state::write::Put;
pub(crate) use crate::services::state::written::{Writes, Written, written};
use crate::storage::journal::Follower;

/// The values that a node keeps.
#[derive(Clone)]
pub(crate) struct State {
    rows: Rows,
    values: Arc<Values>,
}

impl State {
    pub(crate) fn new(rows: Rows, journal: Follower) -> Self {
        Self { rows, values: Arc::new(Values::new(journal)) }
    }

    pub(crate) const fn rows(&self) -> &Rows {
        &self.rows
    }

    /// Whether there is a value.
    pub(crate) fn holds(&self, target: &Fqmn) -> bool {
        let held = self.rows.held(&View::durable(self.rows.index()), &key(target), clock::now());
        matches!(held, Ok(Held::Value(_)))
    }

    /// The bytes of what a key was found to hold.
    pub(crate) async fn data(&self, key: &str, held: Held) -> Result<Option<Bytes>, Refusal> {
        let value = match held {
            Held::Value(version) => self.values.read(version.entry, key.to_owned()).await?,
            Held::Erased(_) => None,
            Held::Nothing | Held::Removed(_) => return Ok(None),
        };
        value.map(|it| Some(it.data)).ok_or_else(|| erased(&format!("0xS:{key}")))
    }

    /// Forgets a value that was erased.
    pub(crate) fn forget(&self, entry: u64, key: String) {
        self.values.forget(entry, key);
    }

    /// What a write is to the order of all.
    pub(crate) fn command(&self, call: &Call<'_>) -> Result<Box<dyn Command>, Refusal> {
        match is_batch(call.origin)? {
            true => Ok(Box::new(Batch::read(self, call)?)),
            false => Ok(Box::new(Put::read(self, call)?)),
        }
    }

    /// Answers a read that asks for more than a value; `None` where it asks for one.
    pub(crate) fn list(
        &self,
        call: &Call<'_>,
        standing: impl FnOnce() -> Standing,
    ) -> Option<Result<Reply, Refusal>> {
        let verb = Verb::of(call.origin).transpose()?;
        Some(verb.and_then(|verb| verb.answer(&self.rows, call, &standing())))
    }

    async fn read(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        let (target, now) = (call.target, clock::now());
        let view = View::durable(self.rows.index());
        if let Some(version) = number(call.origin, VERSION)? {
            return self.read_version(target, version).await;
        }
        let version = match self.rows.held(&view, &key(target), now)? {
            Held::Value(version) => version,
            Held::Erased(_) => return Err(erased(target.target())),
            Held::Nothing | Held::Removed(_) => {
                let detail = format!("nothing is kept at {}", target.target());
                return Err(Refusal::new(Status::NOT_FOUND, detail));
            }
        };
        self.value(target, version).await
    }

    /// Answers with what a version of a key was.
    async fn read_version(&self, target: &Fqmn, version: u64) -> Result<Reply, Refusal> {
        let view = View::durable(self.rows.index());
        let before = version.checked_add(1);
        let found = self.rows.versions(&view, &key(target), before, 1)?.pop();
        let found = found.filter(|it| it.version == version && it.made.size.is_some());
        let missing = || {
            let detail = format!("no version {version} of {} is kept", target.target());
            Refusal::new(Status::NOT_FOUND, detail)
        };
        self.value(target, found.ok_or_else(missing)?).await
    }

    async fn value(&self, target: &Fqmn, version: Version) -> Result<Reply, Refusal> {
        // [ERA-6] Its keys may be destroyed just now.
        let value = self.values.read(version.entry, key(target)).await?;
        let value = value.ok_or_else(|| erased(target.target()))?;
        let mut fields = vec![Field::number(FieldIndex::STATE_VERSION, version.version)];
        fields.extend(value.content_type.map(|it| Field::bytes(FieldIndex::CONTENT_TYPE, it)));
        Ok(Reply { fields, body: Some(value.data), ..Reply::empty(Status::OK) })
    }
}

/// Whether a request is about what is kept below its target: a list, or a batch.
pub(crate) fn is_below(target: &Fqmn, origin: &Layer) -> bool {
    match target.is_write() {
        true => matches!(is_batch(origin), Ok(true)),
        false => matches!(Verb::of(origin), Ok(Some(Verb::List))),
    }
}

/// [ERA-6] A read of what an erased write made MUST be refused with 410.
fn erased(target: &str) -> Refusal {
    Refusal::new(Status::ERASED, format!("what was kept at {target} was erased"))
}

impl Service for State {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        self.read(call).boxed()
    }

    fn bus_auth(&self) -> BusAuth {
        BusAuth::LOCAL
    }

    fn about(&self) -> &str {
        "keeps a value under each key"
    }
}

/// The field of an origin that says which version is to be read.
const VERSION: &str = "version";
