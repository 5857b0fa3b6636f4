//! Checks on the fields of a request, before it is dispatched.

use cmtp_codec::{Fqmn, Layer};
use cmtp_server_core::service::fields::values;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Status, binding};

/// [STT-14] A node MUST reject a write with `content-range`, with the method `PATCH`, with the method
/// `DELETE` and a body, or with a `content-encoding` other than `identity`.
pub(crate) fn check_whole(target: &Fqmn, origin: &Layer) -> Result<(), Refusal> {
    if !target.is_write() {
        return Ok(());
    }
    if values(origin, "content-range").next().is_some() {
        let detail = "State stores whole values; send all of the value, without content-range";
        return Err(Refusal::bad_request(detail));
    }
    if values(origin, binding::HTTP_METHOD).any(|it| it == b"DELETE") && origin.data().is_some() {
        let detail = "a DELETE with a body would store that body; send it without one";
        return Err(Refusal::bad_request(detail));
    }
    if values(origin, binding::HTTP_METHOD).any(|it| it == b"PATCH") {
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
