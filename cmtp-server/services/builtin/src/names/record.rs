//! Name records, as stored in the index and returned in the response to a write.

use cmtp_codec::{Fqmn, PublicKey, journal};
use cmtp_server_core::service::Reply;
use cmtp_server_core::service::order::{View, successful_write};
use cmtp_server_store::clock::on_calendar;
use cmtp_server_store::index::Row;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Opcode, Status};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::names::skeleton;

/// The owner and target of a registered name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub(crate) name: String,
    pub(crate) owner: PublicKey,
    /// `None` once the name was released.
    pub(crate) target: Option<Fqmn>,
    /// Time at which the current owner acquired the name, in microseconds since 1970.
    pub(crate) since: u64,
    /// Id of the message by which the current owner acquired the name.
    pub(crate) by: Uuid,
    /// Time at which the name stops resolving, in microseconds since 1970.
    pub(crate) until: u64,
}

/// The JSON form of a [`Record`].
#[derive(Deserialize, Serialize)]
struct RecordJson {
    name: String,
    owner: String,
    target: Option<String>,
    since: String,
    by: String,
    until: String,
}

impl Record {
    /// Reads the latest record of `name`, even if it has expired or was released.
    pub(crate) fn read(view: &View<'_>, name: &str) -> Result<Option<Self>, Refusal> {
        Ok(view.get(&row(name))?.as_deref().and_then(Self::parse))
    }

    pub(crate) fn parse(value: &[u8]) -> Option<Self> {
        let RecordJson { name, owner, target, since, by, until } =
            serde_json::from_slice(value).ok()?;
        let micros =
            |text: String| u64::try_from(text.parse::<Timestamp>().ok()?.as_microsecond()).ok();
        Some(Self {
            name,
            owner: owner.parse().ok()?,
            target: target.map(|it| Fqmn::parse_target(&it)).transpose().ok()?,
            since: micros(since)?,
            by: by.parse().ok()?,
            until: micros(until)?,
        })
    }

    /// Whether the name resolves.
    pub(crate) const fn is_active(&self, now: u64) -> bool {
        self.target.is_some() && now < self.until
    }

    /// [NAM-3] Whether the name is still reserved for its owner: active, or in its grace period.
    pub(crate) const fn is_taken(&self, now: u64) -> bool {
        self.target.is_some() && now < self.until.saturating_add(GRACE)
    }

    pub(crate) fn json(&self) -> Value {
        let time = |at: u64| on_calendar(at).unwrap_or(Timestamp::MAX).to_string();
        json!(RecordJson {
            name: self.name.clone(),
            owner: self.owner.to_string(),
            target: self.target.as_ref().map(|it| it.target().to_owned()),
            since: time(self.since),
            by: self.by.to_string(),
            until: time(self.until),
        })
    }

    pub(crate) fn reply(&self, status: Status) -> Reply {
        Reply { status, ..Reply::ok("application/json", self.json().to_string()) }
    }

    /// Returns the name's own row, its row in the owner's list, and its skeleton row. The rows of
    /// former owners are not removed.
    pub fn rows(&self) -> Vec<Row> {
        let name = Row { key: row(&self.name), value: Some(self.value()) };
        let key = [&owner_prefix(&self.owner)[..], self.name.as_bytes()].concat();
        vec![name, Row { key, value: Some(Vec::new()) }, self.skeleton_row()]
    }

    /// Returns the row that lists the name under its skeleton, or removes it once the name is
    /// released.
    pub(super) fn skeleton_row(&self) -> Row {
        Row { key: skeleton::key(&self.name), value: self.target.is_some().then(Vec::new) }
    }

    /// Encodes the value of the name's row.
    pub(crate) fn value(&self) -> Vec<u8> {
        self.json().to_string().into_bytes()
    }
}

/// Decodes the record that a journaled Registrar write produced. The response contains all of it.
pub fn name_write(piece: &journal::Record) -> Option<Record> {
    let (_, serve) = successful_write(piece, Opcode::RW)?;
    Record::parse(serve.data()?)
}

/// Returns the key of a name's row.
pub(crate) fn row(name: &str) -> Vec<u8> {
    [&[NAMES], name.as_bytes()].concat()
}

/// Returns the prefix of the rows that list an owner's names.
pub(crate) fn owner_prefix(owner: &PublicKey) -> Vec<u8> {
    [&[OWNERS], &owner.0[..]].concat()
}

/// Key prefixes of the Registrar's rows in the index.
pub(super) const NAMES: u8 = b'n';
pub(super) const OWNERS: u8 = b'o';
/// A registration lasts 365 days. During a grace period of 30 more, only the owner may register the
/// name again.
pub(super) const PERIOD: u64 = 365 * DAY;
pub(super) const GRACE: u64 = 30 * DAY;
const DAY: u64 = 86_400_000_000;
