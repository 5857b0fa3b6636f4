//! Conversion of HTTP requests to CMTP requests.

use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, header, request};
use bytes::{Bytes, BytesMut};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::{FieldIndex, binding, limits, remedies};
use futures::StreamExt;
use tokio::time::timeout;
use uuid::{Uuid, Variant, Version};

use crate::door::guard::single;
use crate::door::problem::Problem;
use crate::message::request::Request;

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
    /// Parses the method, query and headers, and reads a body of at most `body_max` bytes.
    pub(super) async fn read(
        target: Fqmn,
        head: request::Parts,
        body: Body,
        body_max: u64,
    ) -> Result<Self, Problem> {
        let request::Parts { method, uri, headers, .. } = head;
        let is_write = target.is_write();
        check_method(&target, &method)?;
        // RFC 9110 section 14.5: the part would be stored as the whole value.
        if is_write && headers.contains_key(header::CONTENT_RANGE) {
            return Err(Problem::bad_request(
                "partial writes are not supported; send the whole body, without Content-Range",
            ));
        }
        let wants_exchange = accepts_exchange(&headers);
        let id = single(&headers, &IDEMPOTENCY_KEY)?.map(message_id).transpose()?;
        let mut request = Request::new(target);
        // Chapter 26: GET and HEAD are reads, and other methods are writes. A read with a body has
        // no HTTP method.
        if is_write || method != Method::POST {
            request = request.field(field(binding::HTTP_METHOD, method.as_str())?);
        }
        if let Some(query) = uri.query() {
            if !query.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(Problem::bad_request("the query is not ASCII; percent-encode it"));
            }
            request = request.field(field(binding::HTTP_QUERY, query)?);
        }
        for name in CONTENT_HEADERS {
            if let Some(value) = single(&headers, &name)? {
                request = request.field(field(name.as_str(), value)?);
            }
        }
        for name in PRECONDITIONS {
            if let Some(value) = single(&headers, &name)? {
                request = request.field(precondition(&name, value, is_write)?);
            }
        }
        // A retry must produce the same request, but may spell these headers differently.
        if id.is_none() && !wants_exchange {
            for name in PREFERENCES {
                let value = single(&headers, &name)?.filter(|value| *value != "*/*");
                if let Some(value) = value {
                    request = request.field(field(name.as_str(), value)?);
                }
            }
        }
        let body = read_body(body, body_max).await?;
        let may_have_body = ![Method::GET, Method::HEAD, Method::DELETE].contains(&method);
        if !may_have_body && !body.is_empty() {
            return Err(Problem::bad_request(format!(
                "a {method} request can't have a body; use POST or PUT"
            )));
        }
        // An empty body is a value. Only DELETE removes one.
        if may_have_body && (is_write || !body.is_empty()) {
            request = request.body(body);
        }
        let request = match id {
            Some(id) => request.repeatable(id).valid_for(REPEATABLE),
            None => request,
        };
        let if_none_match = single(&headers, &header::IF_NONE_MATCH)?.map(str::to_owned);
        Ok(Self { request, is_write, method, wants_exchange, if_none_match })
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

/// Whether `Accept` lists `application/cmtp`.
fn accepts_exchange(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|it| it.to_str().ok());
    let types = accepted.flat_map(|it| it.split(',')).filter_map(|it| it.split(';').next());
    types.into_iter().any(|it| it.trim().eq_ignore_ascii_case(EXCHANGE))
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

fn precondition(name: &HeaderName, value: &str, is_write: bool) -> Result<Field, Problem> {
    if *name != header::IF_MATCH {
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

async fn read_body(body: Body, max: u64) -> Result<Bytes, Problem> {
    let too_large = || {
        let detail = format!("the body exceeds the node's limit of {max} bytes");
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
    };
    if body.size_hint().lower() > max {
        return Err(too_large());
    }
    let mut parts = body.into_data_stream();
    let read = async {
        let mut body = BytesMut::new();
        while let Some(part) = parts.next().await {
            let part = part
                .map_err(|error| Problem::bad_request(format!("can't read the body: {error}")))?;
            if (body.len() + part.len()) as u64 > max {
                return Err(too_large());
            }
            body.extend_from_slice(&part);
        }
        Ok(body.freeze())
    };
    timeout(BODY_TIMEOUT, read).await.unwrap_or_else(|_elapsed| {
        let detail = format!("the body did not arrive within {} s", BODY_TIMEOUT.as_secs());
        Err(Problem::new(StatusCode::REQUEST_TIMEOUT, detail))
    })
}

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const NO_ID: &str = "the Idempotency-Key must be a UUIDv7 such as \
                     019b4240-5c00-7abc-8def-0123456789ab; generate one per request and reuse it \
                     for retries: uuid.uuid7() in Python 3.14, v7() of npm's uuid, uuid.NewV7() \
                     in Go";
const UUID_LENGTH: usize = 36;

const CONTENT_HEADERS: [HeaderName; 3] =
    [header::CONTENT_TYPE, header::CONTENT_ENCODING, header::CONTENT_LANGUAGE];
const PRECONDITIONS: [HeaderName; 4] = [
    header::IF_MATCH,
    header::IF_NONE_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_UNMODIFIED_SINCE,
];
const PREFERENCES: [HeaderName; 2] = [header::ACCEPT, header::ACCEPT_LANGUAGE];

/// Validity of a repeatable request, from the time in its id. It is below the node's limit to allow
/// for clock skew.
const REPEATABLE: Duration = Duration::from_secs(limits::NOT_AFTER_MAX - 600);
/// Equal to the node's own timeout for a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(limits::BODY_TIMEOUT);
/// The media type of a stored exchange.
pub(super) const EXCHANGE: &str = "application/cmtp";
/// Prefix of the entity tag for a State version. It distinguishes these from a service's numeric
/// tags.
pub(super) const STATE_TAG: &str = "\"state-";
