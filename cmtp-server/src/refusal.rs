//! What a peer sees of anything that goes wrong: `cmtp-spec/spec/08-statuses.md`.

use bytes::Bytes;
use cmtp_codec::{Field, Layer, Salt, refusal_fields};
use cmtp_spec::{FieldClass, FieldIndex, Remedy, Status, limits, remedies};

/// A status of 400 or more, what to do about it, and a sentence for a person. Nothing else of a failure leaves the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The status.
    pub status: Status,
    /// What a program does next.
    pub remedy: Option<Remedy>,
    /// A sentence for a person.
    pub detail: String,
    /// Seconds to wait before the same bytes may be sent again.
    pub retry_after: Option<u64>,
    /// A write certainly had no effect; said where a dispatch layer stands.
    pub no_effect: bool,
    /// What the service says with it.
    pub(crate) said: Option<Box<Said>>,
}

/// Headers and body of a service's refusal, each with the salt that it is hashed with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Said {
    pub(crate) fields: Vec<(Salt, Field)>,
    pub(crate) body: Option<(Salt, Bytes)>,
}

impl Refusal {
    /// A refusal with the status's own remedy.
    pub fn new(status: Status, detail: impl Into<String>) -> Self {
        Self {
            status,
            remedy: status.remedy(),
            detail: detail.into(),
            retry_after: None,
            no_effect: false,
            said: None,
        }
    }

    /// Replaces the remedy.
    #[must_use]
    pub const fn with_remedy(mut self, remedy: Remedy) -> Self {
        self.remedy = Some(remedy);
        self
    }

    /// Says that a write certainly had no effect.
    #[must_use]
    pub const fn without_effect(mut self) -> Self {
        self.no_effect = true;
        self
    }

    /// Says how long to wait.
    #[must_use]
    pub const fn after(mut self, seconds: u64) -> Self {
        self.retry_after = Some(seconds);
        self
    }

    /// Makes `layer` the refusing step's own layer.
    pub fn mark(&self, layer: Layer) -> Layer {
        let fields = refusal_fields(self.remedy, shortened(&self.detail), self.retry_after);
        let layer = fields.fold(layer.with_status(self.status), Layer::with_public);
        match &self.said {
            Some(said) => said.add_to(layer),
            None => layer,
        }
    }
}

impl Said {
    fn add_to(&self, layer: Layer) -> Layer {
        let layer = self.fields.iter().cloned().fold(layer, |layer, (salt, field)| {
            match field.name.default_class() {
                FieldClass::Public => layer.with_public(field),
                FieldClass::Private => layer.with_private(salt, field),
            }
        });
        match &self.body {
            Some((salt, body)) => layer.with_body(*salt, body.clone()),
            None => layer,
        }
    }
}

/// Makes `layer` the end of a write that stopped at its dispatch or later, and was not committed.
pub(crate) fn mark_dispatched(layer: Layer, refusal: &Refusal) -> Layer {
    if refusal.no_effect {
        return refusal.mark(layer).with_public(Field::flag(FieldIndex::NO_EFFECT));
    }
    let refusal = refusal.clone().with_remedy(remedies::LOOK_BEFORE_RETRY);
    refusal.mark(layer).with_public(Field::flag(FieldIndex::OUTCOME_UNKNOWN))
}

/// [ADM-11] Cuts the middle out of a detail that is too long for its field. A detail may quote the caller, and ends with the cause.
fn shortened(detail: &str) -> String {
    if detail.len() as u64 <= limits::FIELD_VALUE_MAX {
        return detail.to_owned();
    }
    let head = &detail[..detail.floor_char_boundary(DETAIL_END_BYTES)];
    let tail = &detail[detail.ceil_char_boundary(detail.len() - DETAIL_END_BYTES)..];
    format!("{head}…{tail}")
}

/// Bytes that are kept at each end of a shortened detail.
const DETAIL_END_BYTES: usize = 200;
