//! The fields of an error response (`cmtp-spec/spec/08-statuses.md`).

use cmtp_spec::{FieldIndex, Remedy};

use crate::field::Field;

/// Returns the public fields of a layer that rejects a request: a machine-readable remedy, a
/// human-readable detail, and a retry delay in seconds.
pub fn refusal_fields(
    remedy: Option<Remedy>,
    detail: String,
    retry_after: Option<u64>,
) -> impl Iterator<Item = Field> {
    // [STA-1] A layer with a status of 400 or more that a node adds MUST carry `remedy`.
    let remedy = remedy.map(|Remedy(word)| Field::bytes(FieldIndex::REMEDY, word));
    let detail = (!detail.is_empty()).then(|| Field::bytes(FieldIndex::DETAIL, detail));
    let wait = retry_after.map(|seconds| Field::number(FieldIndex::RETRY_AFTER, seconds));
    [remedy, detail, wait].into_iter().flatten()
}
