//! The text of a service's own error.

use cmtp_spec::{FieldIndex, Step, binding};

use crate::display::{printable, reason_phrase};
use crate::http::is_service_error;
use crate::layer::Layer;

/// Describes a service's own error with its code and text, safe for a terminal.
///
/// An example is `500 Internal Server Error (from the service): CARD_DECLINED: no funds`. Returns `None` if
/// `layer` has no such error. `is_from_peer` is whether the service is behind a peer of the called node.
pub fn service_error_text(layer: &Layer, is_from_peer: bool) -> Option<String> {
    // [NAT-4]
    let values = [binding::SERVICE_ERROR_CODE, binding::SERVICE_ERROR_TEXT]
        .iter()
        .filter_map(|name| layer.fields().find(|it| it.name.is(name) && !it.value.is_empty()));
    let mut parts = Vec::from_iter(values.map(|it| String::from_utf8_lossy(&it.value)));
    // [NAT-64] The last segment of a stream may have a micro error too.
    let is_of_service =
        layer.step == Step::SERVE || layer.step == Step::SEGMENT && !parts.is_empty();
    if !is_of_service || !layer.refuses() || parts.is_empty() && !is_service_error(layer) {
        return None;
    }
    // [HTP-10] The detail has the error in the service's terms, and then says whether the body is omitted.
    let detail = layer.text(FieldIndex::DETAIL).unwrap_or_default();
    let omission_at = detail.rfind(binding::DETAIL_OMISSION_START).unwrap_or(detail.len());
    let (stated, omission) = detail.split_at(omission_at);
    let number = layer.status.0.to_string();
    if parts.is_empty() {
        let stated = stated.strip_prefix(binding::HTTP_SERVICE_ERROR);
        parts.extend(stated.filter(|it| !it.starts_with(&number)).map(Into::into));
    }
    let service = if is_from_peer { "the peer's service" } else { "the service" };
    let mut text = match reason_phrase(layer.status) {
        Some(phrase) => format!("{number} {phrase} (from {service})"),
        None => format!("{number} (from {service})"),
    };
    for part in parts.iter().filter(|it| **it != number) {
        text += &format!(": {}", printable(part));
    }
    Some(text + &printable(omission))
}
