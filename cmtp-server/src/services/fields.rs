//! Literal fields of a request's origin, by which services are told more than a target says.

use cmtp_codec::{Field, Layer};
use cmtp_spec::Status;

use crate::refusal::Refusal;

/// What a field of an origin says in words.
pub(crate) fn text<'a>(origin: &'a Layer, name: &str) -> Result<Option<&'a str>, Refusal> {
    let Some(field) = origin.fields().find(|field| field.name.as_str() == name) else {
        return Ok(None);
    };
    let Field { value, .. } = field;
    let detail = || format!("the field {name} is no text");
    std::str::from_utf8(value)
        .map(Some)
        .map_err(|_binary| Refusal::new(Status::BAD_REQUEST, detail()))
}

/// The number in a field of an origin.
pub(crate) fn number(origin: &Layer, name: &str) -> Result<Option<u64>, Refusal> {
    let bad = |_| Refusal::new(Status::BAD_REQUEST, format!("the field {name} is no number"));
    text(origin, name)?.map(|text| text.parse().map_err(bad)).transpose()
}

/// The field that says what a request is about, where that is more than its target.
pub(crate) const VERB: &str = "verb";
/// The field that carries the `next` of a listing's previous page.
pub(crate) const AFTER: &str = "after";
