//! The fields that have the content of a call.

use cmtp_codec::{Field, Layer};
use cmtp_spec::{FieldIndex, Step, binding};

use crate::call::INTERNAL_FIELDS;
use crate::http::HttpRequest;

/// Returns the part of a field that a caller or a service wrote, or that explains an error.
///
/// The names of the user and of the API are in every one of their calls, so they are no content.
pub(super) fn content<'a>(layer: &Layer, field: &'a Field) -> Option<&'a [u8]> {
    let value = &field.value[..];
    match (field.name.index(), layer.step) {
        (Some(FieldIndex::TARGET), _) => HttpRequest::of_origin(layer).is_none().then_some(value),
        (Some(FieldIndex::DETAIL), _) => Some(value),
        // [RCP-19] The route and the method precede the path.
        (Some(FieldIndex::SUBJECT), Step::DISPATCH) => value.splitn(3, |it| *it == b' ').nth(2),
        // [INR-36] That includes `cmtp-for`.
        (_, Step::ADMIT | Step::DISPATCH) => None,
        _ => {
            // A client's address is personal data that no other filter selects.
            let name = field.name.as_str();
            (name == binding::HTTP_CLIENT || !INTERNAL_FIELDS.contains(&name)).then_some(value)
        }
    }
}

/// Returns whether the field ends with the call's own path or target.
pub(super) fn is_path(field: &Field) -> bool {
    matches!(field.name.index(), Some(FieldIndex::TARGET | FieldIndex::SUBJECT))
        || field.name.as_str() == binding::HTTP_PATH
}
