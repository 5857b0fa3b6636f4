//! Decoding of State writes from the journal.

use cmtp_codec::journal::Record;
use cmtp_codec::{Fqmn, Layer};
use cmtp_spec::{FieldIndex, Opcode};

use crate::services::fields::number;
use crate::services::order::{done, key};
use crate::services::state::batch;
use crate::services::state::rows::{Made, TTL};
use crate::services::state::values::Value;

/// The result of a write to one key.
pub(crate) struct Written {
    /// The target without its opcode.
    pub(crate) key: String,
    pub(crate) version: u64,
    /// `None` for a removal.
    pub(crate) value: Option<Value>,
    pub(crate) made: Made,
}

/// The keys that one journal entry wrote.
pub(crate) enum Writes {
    One(Written),
    Batch(Vec<Written>),
}

impl Writes {
    /// Decodes a State write. Returns `None` if `piece` is anything else, or was erased.
    pub(crate) fn read(piece: &Record) -> Option<Self> {
        let (origin, serve) = done(piece, Opcode::SW)?;
        let target = Fqmn::parse_target(origin.text(FieldIndex::TARGET)?).ok()?;
        // [STT-8] Check the serve layer, because older nodes ignored the origin's `verb`.
        match batch::is_batch(&serve) {
            Ok(true) => batch::written(&target, &origin, &serve).map(Self::Batch),
            _ => one(&target, &origin, &serve).map(Self::One),
        }
    }
}

/// Returns the keys that `piece` wrote: none if it is not a State write, or was erased.
pub(crate) fn written(piece: &Record) -> Vec<Written> {
    match Writes::read(piece) {
        Some(Writes::One(written)) => vec![written],
        Some(Writes::Batch(written)) => written,
        None => Vec::new(),
    }
}

impl Written {
    pub(crate) fn new(
        (key, version): (String, u64),
        value: Option<Value>,
        (ttl, time): (Option<u64>, u64),
    ) -> Self {
        let size = value.as_ref().map(|value| value.data.len() as u64);
        Self { key, version, value, made: Made::new(size, ttl, time) }
    }
}

fn one(target: &Fqmn, origin: &Layer, serve: &Layer) -> Option<Written> {
    let version = serve.number(FieldIndex::STATE_VERSION)?;
    // [STT-4] Read the serve layer, because older nodes ignored the origin's `ttl`.
    let ttl = number(serve, TTL).unwrap_or_default();
    Some(Written::new((key(target), version), Value::of(origin), (ttl, serve.time)))
}
