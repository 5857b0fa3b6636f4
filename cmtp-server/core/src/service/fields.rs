//! Literal fields of a request's origin, which carry options for the service.

use cmtp_codec::{Field, Fqmn, Layer};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::binding;

use crate::service::Call;

/// Returns the value of a field as text.
pub fn text<'a>(origin: &'a Layer, name: &str) -> Result<Option<&'a str>, Refusal> {
    let Some(field) = origin.fields().find(|field| field.name.as_str() == name) else {
        return Ok(None);
    };
    let Field { value, .. } = field;
    let detail = || format!("the field {name} is not text");
    std::str::from_utf8(value).map(Some).map_err(|_binary| Refusal::bad_request(detail()))
}

/// Returns the value of a field as a number.
pub fn number(origin: &Layer, name: &str) -> Result<Option<u64>, Refusal> {
    let bad = |_| Refusal::bad_request(format!("the field {name} is not a number"));
    text(origin, name)?.map(|text| text.parse().map_err(bad)).transpose()
}

/// [STT-13] A node MUST reject a request to State or to a channel that repeats one of their literal
/// fields.
pub fn check_unique(origin: &Layer) -> Result<(), Refusal> {
    let mut seen = [false; UNIQUE.len()];
    for field in origin.fields() {
        let known = UNIQUE.iter().zip(&mut seen).find(|(name, _)| **name == field.name.as_str());
        if known.is_some_and(|(_, is_seen)| std::mem::replace(is_seen, true)) {
            let detail = format!("the field {} is repeated; send it once", field.name);
            return Err(Refusal::bad_request(detail));
        }
    }
    Ok(())
}

/// Rejects a request with fields that only State or an HTTP service would use.
pub fn check_plain(call: &Call<'_>) -> Result<(), Refusal> {
    check_not_expected(call.target, call.origin)?;
    reject_http_fields(call.origin)
}

/// Whether a request has `cmtp-expect: state`.
pub(crate) fn expects_state(origin: &Layer) -> bool {
    values(origin, binding::EXPECTED_SERVICE).any(|value| value == b"state")
}

/// Whether a request to State addresses the keys below its target: a listing or a batch.
pub fn is_below(target: &Fqmn, origin: &Layer) -> bool {
    let wanted = if target.is_write() { BATCH } else { LIST };
    text(origin, VERB).is_ok_and(|verb| verb == Some(wanted))
}

/// [STT-11] A node MUST reject a request with `cmtp-expect: state` whose target leads to another
/// service.
pub fn check_not_expected(target: &Fqmn, origin: &Layer) -> Result<(), Refusal> {
    if !expects_state(origin) {
        return Ok(());
    }
    let detail = format!(
        "{} is routed to a service, not to State; nothing was sent to it. Use `cmtp call` to call the service",
        target.target()
    );
    Err(Refusal::bad_request(detail))
}

/// [HTP-4] Rejects a request with fields that only an HTTP service would use.
pub fn reject_http_fields(origin: &Layer) -> Result<(), Refusal> {
    reject_url_fields(origin)?;
    if values(origin, binding::HTTP_SECRETS).next().is_some() {
        return Err(Refusal::bad_request(
            "the request has secret headers, but its target is not routed to an HTTP service or a plain NATS service",
        ));
    }
    Ok(())
}

/// [HTP-4] Rejects a request with a path or a query.
pub(crate) fn reject_url_fields(origin: &Layer) -> Result<(), Refusal> {
    let detail = origin.fields().find_map(|field| match field.name.as_str() {
        binding::HTTP_QUERY => {
            Some("the text after ? is a query, but this target is not routed to an HTTP service")
        }
        binding::HTTP_PATH => Some(NOT_AN_API),
        _ => None,
    });
    match detail {
        Some(detail) => Err(Refusal::bad_request(detail)),
        None => Ok(()),
    }
}

pub fn values<'a>(origin: &'a Layer, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let fields = origin.fields().filter(move |field| field.name.as_str() == name);
    fields.map(|field| field.value.trim_ascii())
}

pub const NOT_AN_API: &str = "the request has http-path, but its target is not routed to an API";
/// The literal fields of chapters 27 and 29.
const UNIQUE: [&str; 18] = [
    AFTER,
    VERB,
    binding::EXPECTED_SERVICE,
    "at-once",
    "delay",
    "events",
    "from",
    "group",
    "include",
    "key",
    "limit",
    "member",
    "notify",
    "previous",
    "reason",
    "to",
    "ttl",
    "version",
];
/// Field that selects an operation other than the default for the target.
pub const VERB: &str = "verb";
/// Value of the `verb` field for a batch.
pub const BATCH: &str = "batch";
/// Value of the `verb` field for a listing of keys.
pub const LIST: &str = "list";
/// Field that names a consumer group.
pub const GROUP: &str = "group";
/// The field that carries the `next` of a listing's previous page.
pub const AFTER: &str = "after";
