//! Conversion of HTTP requests for a target to CMTP requests.

use axum::http::{HeaderMap, HeaderName, Method, StatusCode, header, request};
use bytes::Bytes;
use cmtp_client_core::Request;
use cmtp_codec::http::{Headers, is_reserved, is_secret, media_type};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::{FieldIndex, binding, remedies};
use uuid::{Uuid, Variant, Version};

use crate::backend::routes::{Route, VALIDITY_MAX};
use crate::mapping::headers::{end_to_end, is_for_this_hop, query_field};
use crate::problem::Problem;
use crate::server::guard::single;

/// A parsed HTTP request.
#[derive(Debug)]
pub(super) struct HttpRequest {
    pub(super) request: Request,
    pub(super) is_write: bool,
    pub(super) method: Method,
    /// Whether the client wants the stored exchange instead of the response body.
    pub(super) wants_exchange: bool,
    /// The entity tags that the client has cached.
    pub(super) if_none_match: Option<String>,
}

impl HttpRequest {
    /// Parses the method, query and headers. `route` is the target's route, if the node lists one.
    pub(super) fn read(
        target: Fqmn,
        head: &request::Parts,
        route: Option<&Route>,
    ) -> Result<Self, Problem> {
        let request::Parts { method, uri, headers, .. } = head;
        let is_write = target.is_write();
        check_method(&target, method)?;
        // RFC 9110 section 14.5: the part would be stored as the whole value.
        if is_write && headers.contains_key(header::CONTENT_RANGE) && !is_http(route) {
            return Err(Problem::bad_request(
                "partial writes are not supported; send the whole body, without Content-Range",
            ));
        }
        let id = single(headers, &IDEMPOTENCY_KEY)?.map(message_id).transpose()?;
        let mut passed = Headers::default();
        // Chapter 26: GET and HEAD are reads, and other methods are writes. A read with a body has
        // no HTTP method.
        if is_write || method != Method::POST {
            passed.fields.push(field(binding::HTTP_METHOD, method.as_str())?);
        }
        passed.fields.extend(query_field(uri)?);
        for name in COPIED_HEADERS {
            if let Some(value) = single(headers, &name)? {
                passed.fields.push(field(name.as_str(), value)?);
            }
        }
        for name in PRECONDITIONS {
            if let Some(value) = single(headers, &name)? {
                passed.fields.push(precondition(&name, value, is_write, route)?);
            }
        }
        let (wants_exchange, accepted) = split_accept(headers);
        // A retry must produce the same request, but may spell its preferences differently. They
        // matter only to an HTTP service.
        let has_preferences = id.is_none() || is_http(route);
        let accepted = accepted.filter(|_| has_preferences);
        passed.fields.extend(accepted.map(|types| field("accept", &types)).transpose()?);
        let others =
            end_to_end(headers).filter(|(name, _)| !is_converted(name) && passes(name, route));
        let is_per_attempt = |name: &str| {
            id.is_some() && PER_ATTEMPT.contains(&name)
                || name == "accept-language" && !has_preferences
        };
        let mut others: Vec<_> = others.filter(|(name, _)| !is_per_attempt(name)).collect();
        others.sort_by_key(|(name, _)| *name);
        for (name, value) in others {
            match is_route_secret(name, route) {
                true => passed.push_secret(name, value)?,
                false => passed.push(name, value)?,
            }
        }
        let mut request = passed.fields.into_iter().fold(Request::new(target), Request::field);
        // [HTP-13] Even an empty list keeps the response's secret headers out of the journal.
        let lists_secrets =
            |it: &Route| it.takes_secrets() && it.headers.iter().any(|name| is_secret(name, &[]));
        if !passed.secrets.is_empty() || route.is_some_and(lists_secrets) {
            request = request.secrets(passed.secrets);
        }
        let length = single(headers, &header::CONTENT_LENGTH)?.and_then(|it| it.parse().ok());
        let request = match (id, route) {
            (Some(id), _) => request.repeatable(id).valid_for(VALIDITY_MAX),
            (None, Some(route)) => request.valid_for(route.validity(length.unwrap_or_default())),
            (None, None) => request,
        };
        let if_none_match = single(headers, &header::IF_NONE_MATCH)?.map(str::to_owned);
        Ok(Self { request, is_write, method: method.clone(), wants_exchange, if_none_match })
    }

    /// Adds the body, if the method has one.
    pub(super) fn set_body(&mut self, body: Bytes) -> Result<(), Problem> {
        let method = &self.method;
        let may_have_body = ![Method::GET, Method::HEAD, Method::DELETE].contains(method);
        if !may_have_body && !body.is_empty() {
            return Err(Problem::bad_request(format!(
                "a {method} request can't have a body; use POST or PUT"
            )));
        }
        // An empty body is a value. Only DELETE removes one.
        if may_have_body && (self.is_write || !body.is_empty()) {
            self.request = self.request.clone().body(body);
        }
        Ok(())
    }
}

/// Returns the headers that will not reach the service, apart from those that clients add by
/// themselves.
pub(super) fn dropped_headers(headers: &HeaderMap, route: Option<&Route>) -> Vec<String> {
    let is_expected = |name: &str| {
        !is_for_this_hop(name) && !AUTOMATIC.contains(&name) && !name.starts_with("sec-")
    };
    let names = end_to_end(headers).map(|(name, _)| name);
    let dropped =
        names.filter(|name| !is_converted(name) && !passes(name, route) && is_expected(name));
    let mut dropped: Vec<_> = dropped.map(str::to_owned).collect();
    dropped.dedup();
    dropped
}

/// Whether the door handles a header separately, whatever the route.
fn is_converted(name: &str) -> bool {
    let others = [header::ACCEPT, IDEMPOTENCY_KEY];
    COPIED_HEADERS.iter().chain(&PRECONDITIONS).chain(&others).any(|it| it == name)
}

/// Whether any other header is forwarded to `route`.
fn passes(name: &str, route: Option<&Route>) -> bool {
    let Some(route) = route.filter(|_| name != "accept-language") else {
        return name == "accept-language";
    };
    let is_listed = route.headers.iter().any(|listed| listed == name);
    // Without a prefix, such a name would be taken for one of CMTP's own fields.
    let is_own =
        FieldIndex::from_name(name).and_then(FieldIndex::field).is_some_and(|it| it.is_own());
    match (&route.api, route.takes_secrets()) {
        _ if is_reserved(name) => false,
        (Some(_), _) => true,
        _ if is_own || name.starts_with("http-") => false,
        (None, true) => is_listed || name.starts_with("content-") || HTTP_DEFAULTS.contains(&name),
        // The node would journal the credential, because the route takes no secrets.
        (None, false) => is_listed && !is_secret(name, &[]),
    }
}

fn is_http(route: Option<&Route>) -> bool {
    route.is_some_and(|route| route.http)
}

fn is_route_secret(name: &str, route: Option<&Route>) -> bool {
    match route {
        Some(route) => route.is_secret(name),
        None => is_secret(name, &[]),
    }
}

/// Returns the `Allow` header for a target.
pub(super) fn allowed(target: &Fqmn) -> &'static str {
    if target.is_write() { "POST, PUT, PATCH, DELETE, OPTIONS" } else { "GET, HEAD, POST, OPTIONS" }
}

fn check_method(target: &Fqmn, method: &Method) -> Result<(), Problem> {
    if allowed(target).split(", ").any(|it| it == method.as_str()) {
        return Ok(());
    }
    let name = target.target();
    let (opcode, resource) = name.split_once(':').unwrap_or((name, ""));
    let writes = [Method::PUT, Method::PATCH, Method::DELETE].contains(method);
    let (detail, remedy) = match target.is_write() {
        false if writes => (
            format!("{opcode} only reads; to write: {method} /{opcode}W:{resource}"),
            remedies::USE_WRITE_FORM,
        ),
        true if [Method::GET, Method::HEAD].contains(method) => {
            let read = opcode.trim_end_matches('W');
            (
                format!("{opcode} writes; to read: {method} /{read}:{resource}"),
                remedies::FIX_REQUEST,
            )
        }
        _ => (format!("the door does not support {method}"), remedies::FIX_REQUEST),
    };
    let problem = Problem::new(StatusCode::METHOD_NOT_ALLOWED, detail).with_remedy(remedy);
    Err(problem.allowing(allowed(target)))
}

/// Returns whether `Accept` asks for `application/cmtp`, and its other types, if they say anything.
fn split_accept(headers: &HeaderMap) -> (bool, Option<String>) {
    let lines = headers.get_all(header::ACCEPT).iter().filter_map(|it| it.to_str().ok());
    let lines: Vec<_> = lines.collect();
    let is_exchange = |range: &&str| media_type(range).eq_ignore_ascii_case(EXCHANGE);
    let line = lines.join(", ");
    let (exchange, others): (Vec<_>, Vec<_>) = line.split(',').partition(is_exchange);
    // RFC 9110 section 12.4.2: a weight of 0 means "not acceptable".
    let is_zero = |parameter: &str| {
        let weight = parameter.trim().to_ascii_lowercase();
        weight.strip_prefix("q=").and_then(|it| it.parse::<f32>().ok()) == Some(0.0)
    };
    let wants_exchange = exchange.iter().any(|range| !range.split(';').any(is_zero));
    let others = others.join(",").trim().to_owned();
    (wants_exchange, Some(others).filter(|it| !["", "*/*"].contains(&it.as_str())))
}

/// Parses an `Idempotency-Key` as a message id, so that retries take effect only once.
fn message_id(key: &str) -> Result<Uuid, Problem> {
    let quoted = key.strip_prefix('"').and_then(|key| key.strip_suffix('"'));
    let id = quoted.unwrap_or(key);
    let id = Uuid::try_parse(id).ok().filter(|_| id.len() == UUID_LENGTH);
    let is_good = |id: &Uuid| {
        id.get_version() == Some(Version::SortRand) && id.get_variant() == Variant::RFC4122
    };
    id.filter(is_good).ok_or_else(|| Problem::bad_request(NO_ID))
}

fn precondition(
    name: &HeaderName,
    value: &str,
    is_write: bool,
    route: Option<&Route>,
) -> Result<Field, Problem> {
    if *name != header::IF_MATCH || is_http(route) {
        return field(name.as_str(), value);
    }
    if !is_write {
        return Err(Problem::bad_request("If-Match applies only to writes; remove it"));
    }
    let version = value.strip_prefix(STATE_TAG).and_then(|it| it.strip_suffix('"'));
    match version.map(str::parse) {
        Some(Ok(version)) => Ok(Field::number(FieldIndex::IF_STATE_VERSION, version)),
        // A service may have its own tags. State rejects any that is not one of its versions.
        _ => field(name.as_str(), value),
    }
}

fn field(name: &str, value: &str) -> Result<Field, Problem> {
    let field = Field::new(name, value.to_owned());
    field.map_err(|error| Problem::bad_request(format!("invalid field {name}: {error}")))
}

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const NO_ID: &str = "the Idempotency-Key must be a UUIDv7 such as \
                     019b4240-5c00-7abc-8def-0123456789ab; generate one per request and reuse it \
                     for retries: uuid.uuid7() in Python 3.14, v7() of npm's uuid, uuid.NewV7() \
                     in Go";
const UUID_LENGTH: usize = 36;

const COPIED_HEADERS: [HeaderName; 4] = [
    header::CONTENT_TYPE,
    header::CONTENT_ENCODING,
    header::CONTENT_LANGUAGE,
    // [STT-12] A client of the door says with this header that it means State.
    HeaderName::from_static(binding::EXPECTED_SERVICE),
];
const PRECONDITIONS: [HeaderName; 4] = [
    header::IF_MATCH,
    header::IF_NONE_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_UNMODIFIED_SINCE,
];
/// [HTP-5] Further headers that every HTTP route passes.
const HTTP_DEFAULTS: [&str; 4] = ["if-range", "last-event-id", "traceparent", "tracestate"];
/// Headers that differ between the attempts of one request.
const PER_ATTEMPT: [&str; 3] = ["traceparent", "tracestate", "x-request-id"];
/// Headers that HTTP libraries add to every request.
const AUTOMATIC: [&str; 5] = ["accept-encoding", "host", "traceparent", "tracestate", "user-agent"];

/// The media type of a stored exchange.
pub(super) const EXCHANGE: &str = "application/cmtp";
/// Prefix of the entity tag for a State version. It distinguishes these from a service's numeric
/// tags.
pub(super) const STATE_TAG: &str = "\"state-";
