//! The MASKED frames of a record.

use bytes::Bytes;
use serde_json::json;

use super::{Case, Outcome, Stop, hex, or_null};
use crate::journal::{Masked, MaskedDigest, MaskedPart};

pub(super) fn frames(case: &Case) -> Outcome {
    let content = Bytes::copy_from_slice(&case.bytes("input"));
    let (frames, rest) = Masked::split(content).map_err(|it| Stop::invalid(&it.to_string()))?;
    let mut digest = MaskedDigest::default();
    frames.iter().for_each(|frame| digest.push(frame));
    let part = |it: &MaskedPart| {
        json!({
            "place": it.place, "name": it.name, "text": or_null(it.text.as_ref(), hex), "isDecoded": it.is_decoded,
        })
    };
    let frame = |it: &Masked| json!({ "layer": it.layer, "parts": Vec::from_iter(it.parts.iter().map(part)), "box": hex(&it.boxed) });
    Ok(json!({
        "frames": Vec::from_iter(frames.iter().map(frame)),
        "digest": or_null(digest.take_field(), |it| String::from_utf8_lossy(&it.value).into()),
        "rest": hex(rest),
    }))
}
