//! The literal fields with which a request describes itself to an upstream.

use cmtp_codec::{Field, Layer};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldClass, binding};

/// Returns the request's query, if it is valid.
pub fn query(origin: &Layer) -> Result<Option<&str>, Refusal> {
    let query = literal(origin, binding::HTTP_QUERY)?;
    if !query.unwrap_or_default().bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
        return Err(bad(
            "http-query must be printable ASCII without a space or #; percent-encode other characters",
        ));
    }
    Ok(query)
}

/// [HTP-1] Returns the value of a literal field, which must appear at most once and in its default
/// class (public or private).
pub fn literal<'a>(origin: &'a Layer, name: &str) -> Result<Option<&'a str>, Refusal> {
    let has_name = |field: &&Field| field.name.is(name);
    let mut fields = origin.fields().filter(has_name);
    let Some(field) = fields.next() else { return Ok(None) };
    let is_public = origin.public.iter().any(|field| has_name(&field));
    if fields.next().is_some() || is_public != (field.name.default_class() == FieldClass::Public) {
        return Err(bad(format!(
            "{name} must appear only once, http-method among the public fields and the others \
             among the private ones"
        )));
    }
    std::str::from_utf8(&field.value).map(Some).map_err(|_bytes| bad(format!("{name} is not text")))
}

/// Returns the error for a request that is not sent.
pub fn bad(detail: impl Into<String>) -> Refusal {
    Refusal::bad_request(detail).without_effect()
}
