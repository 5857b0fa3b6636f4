//! Checks on the fields of a request, before it is dispatched.

use cmtp_codec::{Fqmn, Layer};
use cmtp_spec::{Status, binding};

use crate::refusal::Refusal;

/// [STT-11] A node MUST reject a request with `cmtp-expect: state` whose target leads to another
/// service.
pub(crate) fn check_not_expected(target: &Fqmn, origin: &Layer) -> Result<(), Refusal> {
    if !values(origin, binding::EXPECTED_SERVICE).any(|value| value == b"state") {
        return Ok(());
    }
    let detail = format!(
        "{} is routed to a service, not to State; nothing was sent to it. Use `cmtp call` to call the service",
        target.target()
    );
    Err(Refusal::new(Status::BAD_REQUEST, detail))
}

/// [STT-14] A node MUST reject a write with `content-range`, or with a `content-encoding` other
/// than `identity`.
pub(crate) fn check_whole(target: &Fqmn, origin: &Layer) -> Result<(), Refusal> {
    if !target.is_write() {
        return Ok(());
    }
    if values(origin, "content-range").next().is_some() {
        let detail = "State stores whole values; send all of the value, without content-range";
        return Err(Refusal::new(Status::BAD_REQUEST, detail));
    }
    let is_patch =
        |kind: &[u8]| PATCHES.iter().any(|it| kind.to_ascii_lowercase().starts_with(it.as_bytes()));
    if values(origin, binding::HTTP_METHOD).any(|it| it == b"PATCH")
        && values(origin, "content-type").any(is_patch)
    {
        let detail =
            "State stores whole values and applies no patch; send all of the value with PUT";
        return Err(Refusal::new(Status::UNSUPPORTED_MEDIA_TYPE, detail));
    }
    let is_plain = |coding: &[u8]| coding.is_empty() || coding.eq_ignore_ascii_case(b"identity");
    if !values(origin, "content-encoding").all(is_plain) {
        let detail = "State does not store a content-encoding; decode the value, or name its format in content-type";
        return Err(Refusal::new(Status::UNSUPPORTED_MEDIA_TYPE, detail));
    }
    Ok(())
}

fn values<'a>(origin: &'a Layer, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let fields = origin.fields().filter(move |field| field.name.as_str() == name);
    fields.map(|field| field.value.trim_ascii())
}

const PATCHES: [&str; 2] = ["application/merge-patch+json", "application/json-patch+json"];
