//! The differences between versions of a setting.

use bytes::Bytes;
use serde_json::json;

use super::{Case, Outcome, Stop, hex};
use crate::hash::Digest;
use crate::journal::Difference;

pub(super) fn difference(case: &Case) -> Outcome {
    let content = Bytes::from(case.bytes("input"));
    let earlier = case.bytes("earlier").repeat(case.number("repeat"));
    let difference = Difference::parse(&content).ok_or_else(|| Stop::invalid("truncated"))?;
    let result = difference.apply(&earlier).ok_or_else(|| Stop::invalid("does not fit"))?;
    Ok(json!({
        "previous": difference.previous,
        "length": result.len(),
        "digest": hex(Digest::of(&result).0),
    }))
}
