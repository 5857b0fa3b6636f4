//! Decoding of State writes from the journal.

use cmtp_codec::batch::{self, BatchWrite};
use cmtp_codec::journal::Record;
use cmtp_codec::{Fqmn, Layer};
use cmtp_server_core::service::fields::{BATCH, VERB, number, text};
use cmtp_server_core::service::order::{key, successful_write, written_target};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, Opcode};
use serde::{Deserialize, Serialize};

use crate::state::version::{TTL, Value, VersionInfo};

/// The result of a write to one key.
pub struct Written {
    /// The target without its opcode.
    pub(crate) key: String,
    pub(crate) version: u64,
    /// `None` for a removal.
    pub(crate) value: Option<Value>,
    pub(crate) info: VersionInfo,
}

/// The keys that one journal entry wrote.
pub(crate) enum RecordedWrite {
    One(Written),
    Batch(Vec<Written>),
}

/// The response body of a batch.
#[derive(Deserialize, Serialize)]
pub(super) struct BatchResponse {
    pub(super) keys: Vec<KeyVersion>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct KeyVersion {
    pub(super) target: String,
    pub(super) version: u64,
}

impl RecordedWrite {
    /// Decodes a State write. Returns `None` if `piece` is anything else, or was erased.
    pub(crate) fn read(piece: &Record) -> Option<Self> {
        let (origin, serve) = successful_write(piece, Opcode::SW)?;
        let target = written_target(&origin)?;
        // [STT-8] Check the serve layer, because older nodes ignored the origin's `verb`.
        match is_batch(&serve) {
            Ok(true) => read_batch(&target, &origin, &serve).map(Self::Batch),
            _ => read_one(&target, &origin, &serve).map(Self::One),
        }
    }
}

/// Returns the keys that `piece` wrote: none if it is not a State write, or was erased.
pub fn written(piece: &Record) -> Vec<Written> {
    match RecordedWrite::read(piece) {
        Some(RecordedWrite::One(written)) => vec![written],
        Some(RecordedWrite::Batch(written)) => written,
        None => Vec::new(),
    }
}

impl Written {
    pub(crate) fn new(
        key: String,
        version: u64,
        value: Option<Value>,
        ttl: Option<u64>,
        time: u64,
    ) -> Self {
        let size = value.as_ref().map(|value| value.data.len() as u64);
        Self { key, version, value, info: VersionInfo::new(size, ttl, time) }
    }
}

/// Whether an origin or serve layer belongs to a batch.
pub(crate) fn is_batch(layer: &Layer) -> Result<bool, Refusal> {
    match text(layer, VERB)? {
        None => Ok(false),
        Some(BATCH) => Ok(true),
        Some(other) => {
            // Ignoring a misspelled verb would overwrite a value with the batch's body.
            let detail =
                format!("unknown verb {other:?} for writing State; expected {BATCH} or no verb");
            Err(Refusal::bad_request(detail))
        }
    }
}

fn read_one(target: &Fqmn, origin: &Layer, serve: &Layer) -> Option<Written> {
    let version = serve.number(FieldIndex::STATE_VERSION)?;
    // [STT-4] Read the serve layer, because older nodes ignored the origin's `ttl`.
    let ttl = number(serve, TTL).unwrap_or_default();
    Some(Written::new(key(target), version, Value::of(origin), ttl, serve.time))
}

/// Returns the keys that a successful batch wrote.
fn read_batch(target: &Fqmn, origin: &Layer, serve: &Layer) -> Option<Vec<Written>> {
    let writes = batch::parse_recorded(target, origin.data()?).ok()?;
    let BatchResponse { keys } = serde_json::from_slice(serve.data()?).ok()?;
    let written = writes.into_iter().zip(keys).map(|(write, KeyVersion { version, .. })| {
        let BatchWrite { target, value, content_type, ttl, .. } = write;
        let value = value.map(|data| Value { data, content_type });
        Written::new(key(&target), version, value, ttl, serve.time)
    });
    Some(written.collect())
}
