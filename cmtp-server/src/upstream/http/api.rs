//! Mapping of a CMTP request to HTTP, as an API route does it.

use std::net::IpAddr;

use bytes::Bytes;
use cmtp_codec::http::{
    ApiPath, check_repeats, grpc, is_loopback_host, is_safe_method, is_supported_method,
};
use cmtp_codec::input::is_duplex;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Digest, Fqmn, Layer};
use cmtp_policy::Readings;
use cmtp_spec::{Status, binding, remedies};
use hyper::Method;
use hyper::header::{HOST, HeaderMap, HeaderName, HeaderValue};
use hyper::http::uri::{Authority, InvalidUri, Scheme};

use crate::config::{ANY_HOST, ApiSettings, HttpRoute, HttpServer};
use crate::refusal::{Refusal, upload_too_large};
use crate::service::plan::{BodyCheck, Request};
use crate::upstream::http::grpc::GrpcCall;
use crate::upstream::http::mcp::McpCheck;
use crate::upstream::http::overrides::{BodySearch, check_overrides, check_query};
use crate::upstream::http::request::{RequestLine, bad, literal};

/// Maps the requests of one API route to HTTP.
pub(super) struct ApiMapper {
    pub(super) settings: ApiSettings,
    /// The path in the route's URL, without a final `/`.
    base_path: String,
    /// The accepted methods, or none if all are accepted.
    methods: Vec<String>,
    /// Whether all upstreams are on this machine.
    is_local: bool,
    /// [DOR-40] Whether no setting of the route depends on the meaning of a path.
    takes_opaque_paths: bool,
}

/// A request to an API, as far as it has been read.
#[derive(Clone, Copy)]
pub(super) struct ApiCall<'a> {
    pub(super) target: &'a Fqmn,
    pub(super) origin: &'a Layer,
    pub(super) body: CallBody<'a>,
}

#[derive(Clone, Copy)]
pub(super) enum CallBody<'a> {
    /// Empty in a duplex call.
    Whole(&'a [u8]),
    /// It has at least `length` bytes.
    Unread { length: u64 },
}

/// A request in HTTP terms, and the checks that it still needs.
pub(super) struct Mapped {
    pub(super) line: RequestLine,
    pub(super) readings: Readings,
    pub(super) grpc: Option<GrpcCall>,
    pub(super) body_rule: Option<BodyRule>,
}

/// The condition that a request's body must meet.
pub(super) enum BodyRule {
    Search(BodySearch),
    Mcp(Box<McpCheck>),
}

impl BodyRule {
    pub(super) fn into_check(self, body: Option<&Bytes>) -> Option<BodyCheck> {
        match self {
            Self::Search(search) => Some(search.into_check(body?.clone())),
            Self::Mcp(check) => Some(check.into_check(body.cloned().unwrap_or_default())),
        }
    }
}

impl ApiMapper {
    pub(super) fn new(settings: &ApiSettings, http: &HttpRoute) -> Self {
        let is_local = http.servers.iter().all(HttpServer::is_local);
        let base_path = http.path.trim_end_matches('/').to_owned();
        let takes_opaque_paths = settings.checks_credentials
            && base_path.is_empty()
            && settings.listed.is_empty()
            && settings.withheld.is_empty()
            && settings.mcp.is_none();
        let methods = http.methods.clone();
        Self { settings: settings.clone(), base_path, methods, is_local, takes_opaque_paths }
    }

    /// [HTP-39] Tells the service the client's address, if the route asks for it.
    pub(super) fn pass_address(&self, headers: &mut HeaderMap, address: Option<IpAddr>) {
        if !self.settings.passes_address {
            return;
        }
        for name in ["x-forwarded-for", "x-real-ip"] {
            match address.and_then(|it| HeaderValue::try_from(it.to_string()).ok()) {
                Some(address) => headers.insert(name, address),
                None => headers.remove(name),
            };
        }
    }

    /// [HTP-40] Puts the route's base path before the paths that were authorized, and [MCP-6] replaces the
    /// path of an MCP call with the endpoint.
    pub(super) fn add_base_path(
        &self,
        line: &mut RequestLine,
        headers: &mut HeaderMap,
    ) -> Result<(), Refusal> {
        let base = &self.base_path;
        let invalid =
            |error: InvalidUri| bad(format!("the path and query do not form a valid URL: {error}"));
        if let Some(endpoint) = &self.settings.mcp {
            line.path = endpoint.server_path(&line.path).to_owned();
            line.uri = line.path.parse().map_err(invalid)?;
        }
        if base.is_empty() {
            return Ok(());
        }
        line.path.insert_str(0, base);
        line.uri = format!("{base}{}", line.uri).parse().map_err(invalid)?;
        for (_, value) in headers.iter_mut().filter(|(name, _)| *name == "destination") {
            if let Some(below) = below_base(value.as_bytes(), base) {
                *value = below;
            }
        }
        Ok(())
    }

    /// Reverses the first part of [`Self::add_base_path`].
    pub(super) fn without_base_path<'a>(&self, path: &'a str) -> &'a str {
        path.strip_prefix(&self.base_path).unwrap_or_default()
    }

    /// Checks a request for `path`, and rewrites the caller's `host` in `headers`.
    pub(super) fn map(
        &self,
        ApiCall { target, origin, body }: ApiCall<'_>,
        path: &str,
        headers: &mut HeaderMap,
    ) -> Result<Mapped, Refusal> {
        let (api, is_write) = (&self.settings.name, target.is_write());
        let names = headers.iter().map(|(name, _)| name.as_str());
        check_repeats(names).map_err(|error| bad(error.to_string()))?;
        let grpc = GrpcCall::of(headers)?;
        // [HTP-15] An older forwarder has not checked the readings of a path with a dot.
        let is_forwarded = ForwardedTarget::of(origin).is_some();
        let parsed = match self.takes_opaque_paths {
            true => ApiPath::parse_maybe_opaque(path),
            false => ApiPath::parse(path),
        };
        let parsed = parsed
            .and_then(|it| if is_forwarded { it.without_dots() } else { Ok(it) })
            .map_err(|error| Refusal::new(error.status(), error.to_string()).without_effect())?;
        let own = parsed.target(api, is_write);
        // [HTP-16] A node MUST reject a request whose target is not that of its `http-path`.
        let is_own = own.target() == target.target();
        if !is_own && origin.literal(binding::HTTP_PATH).is_some() {
            let (own, target) = (own.target(), target.target());
            return Err(bad(format!("the target of this http-path is {own}, not {target}")));
        }
        check_destination(headers)?;
        let (length, is_streamed, may_be_one_message) = match body {
            CallBody::Whole(bytes) => {
                (bytes.len() as u64, is_duplex(origin), grpc::is_one_message(bytes))
            }
            CallBody::Unread { length } => (length, false, true),
        };
        // [HTP-25] Health checks and reflection are reads. A service that ignores the path must not
        // find another request in one.
        let is_standard_read = grpc.is_some()
            && grpc::is_standard_read(path)
            && origin.literal(binding::HTTP_QUERY).is_none()
            && may_be_one_message;
        let mcp = self.settings.mcp.as_ref();
        // On an MCP route, the body decides on the form of a `POST`.
        let is_listed =
            is_standard_read || mcp.is_some() || parsed.is_listed_read(&self.settings.reads);
        let method = self.method(is_write, literal(origin, binding::HTTP_METHOD)?, is_listed)?;
        // [DUP-17] A route that lists this method must not pass it to a service that ignores methods.
        if method == binding::WEBSOCKET_METHOD && matches!(body, CallBody::Whole(_)) && !is_streamed
        {
            return Err(bad(
                "the method WEBSOCKET stands for a WebSocket handshake, and needs one",
            ));
        }
        let line = RequestLine::new(method, path.to_owned(), target, origin)?;
        let is_method_fixed = !is_write || !self.methods.is_empty() || mcp.is_some();
        check_overrides(headers, is_method_fixed)?;
        let mut body_rule = None;
        if let Some(endpoint) = mcp {
            body_rule =
                Some(BodyRule::Mcp(Box::new(McpCheck::of(endpoint, &line, headers, is_write)?)));
        } else if is_method_fixed && line.method == Method::POST {
            check_query(&line.query)?;
            let has_body = length > 0 || is_streamed;
            let search = has_body.then(|| BodySearch::of(headers, is_streamed)).transpose()?;
            body_rule = search.map(BodyRule::Search);
        }
        if let Some(max) = self.settings.upload_max.filter(|max| length > *max) {
            return Err(upload_too_large(max));
        }
        // The readings cost the most, and so come last.
        let of_path = if is_own { Readings::of_own } else { Readings::of };
        let mut readings = of_path(target, api, &parsed);
        readings
            .add_destination(api, origin)
            .map_err(|error| bad(format!("destination: {error}")))?;
        readings.add_handshake(api, &parsed, origin);
        self.filter_host(headers, literal(origin, binding::HTTP_SCHEME)? == Some("https"));
        let grpc = grpc.filter(|_| line.method == Method::POST);
        Ok(Mapped { line, readings, grpc, body_rule })
    }

    /// [DOR-7] Names a door's user, and makes the caller's `idempotency-key` their own unless the
    /// route passes it.
    pub(super) fn identify(
        &self,
        headers: &mut HeaderMap,
        request: &Request<'_>,
    ) -> Result<(), Refusal> {
        let caller = request.call.origin.actor;
        let user = request.door_user;
        let value = |text: &str| text.parse().map_err(|_not_ascii| bad("invalid header value"));
        if let Some(user) = user {
            headers.insert(USER, value(user)?);
        }
        if !self.settings.idempotency_key.passes(request.is_in_node)
            && let Some(key) = headers.get(IDEMPOTENCY_KEY)
        {
            let owner =
                user.map_or_else(|| caller.0.to_vec(), |it| [&[0; 32], it.as_bytes()].concat());
            headers.insert(IDEMPOTENCY_KEY, value(&idempotency_key(&owner, key.as_bytes()))?);
        }
        Ok(())
    }

    pub(super) fn accepts(&self, method: &str) -> bool {
        self.methods.is_empty() || self.methods.iter().any(|listed| listed == method)
    }

    /// [HTP-18] Returns the method, if it matches the target's form and the route accepts it.
    fn method(
        &self,
        is_write: bool,
        requested: Option<&str>,
        is_listed_read: bool,
    ) -> Result<Method, Refusal> {
        let method = requested.unwrap_or(if is_write { "POST" } else { "GET" });
        let reject = |status, detail: String| Err(Refusal::new(status, detail).without_effect());
        if !is_supported_method(method) {
            return reject(
                Status::NOT_IMPLEMENTED,
                format!("the method {method:?} is not supported"),
            );
        }
        let wrong_method = |detail| {
            let refusal = Refusal::new(Status::WRITE_FORM_REQUIRED, detail);
            Err(refusal.without_effect().with_remedy(remedies::FIX_REQUEST))
        };
        if !self.accepts(method) {
            let listed = self.methods.join(", ");
            return wrong_method(format!("this API accepts only {listed}, not {method}"));
        }
        match (is_write, is_safe_method(method)) {
            (true, true) => wrong_method(format!("{method} is a read; call the 0xS form")),
            (false, false) if method != "POST" || !is_listed_read => reject(
                Status::WRITE_FORM_REQUIRED,
                format!("{method} to this path is a write; call the 0xSW form"),
            ),
            _ => method.parse().map_err(|_no_method| bad("http-method is not a method")),
        }
    }

    /// [HTP-45] Removes the caller's `host` unless the service may get it. A service that gets its
    /// own authority finds the caller's in `x-forwarded-host`.
    fn filter_host(&self, headers: &mut HeaderMap, is_https: bool) {
        let Some(value) = headers.remove(HOST) else { return };
        let Ok(host) = Authority::try_from(value.as_bytes()) else { return };
        let is_listed = |listed: &String| {
            [host.as_str(), host.host(), host.host().trim_end_matches('.')]
                .iter()
                .any(|it| it.eq_ignore_ascii_case(listed))
        };
        // A parser may read `localhost:x` or `a@localhost` as another host.
        let is_port = |text: &str| {
            text == "0" || !text.starts_with(['0', '+']) && text.parse::<u16>().is_ok()
        };
        let rest = host.as_str().strip_prefix(host.host());
        let is_plain =
            rest.is_some_and(|it| it.is_empty() || it.strip_prefix(':').is_some_and(is_port));
        let is_local = self.is_local && is_loopback_host(host.host());
        let public = self.settings.public.iter().filter(|it| *it != ANY_HOST);
        if is_plain && (is_local || self.settings.hosts.iter().chain(public).any(is_listed)) {
            headers.insert(if self.settings.has_own_host { FORWARDED_HOST } else { HOST }, value);
            let scheme = if is_https { "https" } else { "http" };
            headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
        }
    }
}

/// [HTP-39] Returns the client's address: the one that a shared door names, or that of any other
/// caller's connection.
pub(super) fn client_address(request: &Request<'_>) -> Result<Option<IpAddr>, Refusal> {
    match (literal(request.call.origin, binding::HTTP_CLIENT)?, request.door_user) {
        (Some(named), Some(_)) => {
            named.parse().map(Some).map_err(|_syntax| bad("http-client is not an IP address"))
        }
        (Some(_), None) => Err(bad("only a shared door may send http-client")),
        (None, Some(_)) => Ok(None),
        (None, None) => Ok(request.address.map(|it| it.to_canonical())),
    }
}

/// [HTP-32] Rejects a URL in which parsers disagree on the start of the path.
fn check_destination(headers: &HeaderMap) -> Result<(), Refusal> {
    let is_clear = |value: &HeaderValue| {
        let url = String::from_utf8_lossy(value.as_bytes());
        let url = url.trim().split(['?', '#']).next().unwrap_or_default();
        url.split_once("://").filter(|_| !url.starts_with('/')).is_none_or(|(scheme, rest)| {
            let host = rest.split('/').next().unwrap_or_default();
            scheme.starts_with(|it: char| it.is_ascii_alphabetic())
                && scheme.parse::<Scheme>().is_ok()
                && host.parse::<Authority>().is_ok()
        })
    };
    match headers.get_all(DESTINATION).iter().all(is_clear) {
        true => Ok(()),
        false => Err(bad("destination: expected a path, or a URL with a scheme and a host")),
    }
}

/// Returns the value of `destination` with `base` before its path, if it has one (HTP-32).
fn below_base(destination: &[u8], base: &str) -> Option<HeaderValue> {
    let url = String::from_utf8_lossy(destination);
    let url = url.trim();
    let before_query = url.split(['?', '#']).next().unwrap_or_default();
    let start = match url.starts_with('/') {
        true => 0,
        false => {
            let (_, rest) = before_query.split_once("://")?;
            before_query.len() - rest.find('/').map_or(0, |at| rest.len() - at)
        }
    };
    HeaderValue::try_from(format!("{}{base}{}", &url[..start], &url[start..])).ok()
}

/// [HTP-21] Returns a UUID that depends on a key and on its owner.
pub(super) fn idempotency_key(owner: &[u8], key: &[u8]) -> String {
    let digest = Digest::of(&[owner, &[0], key].concat());
    let random = digest.0.first_chunk().copied().unwrap_or_default();
    let uuid = uuid::Builder::from_random_bytes(random).into_uuid();
    if matches!(key, [b'"', .., b'"']) { format!("\"{uuid}\"") } else { uuid.to_string() }
}

const DESTINATION: HeaderName = HeaderName::from_static("destination");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const USER: HeaderName = HeaderName::from_static(binding::USER_HEADER);
pub(super) const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use data_encoding::HEXLOWER;
    use serde_json::Value;

    use super::*;

    #[test]
    fn idempotency_key_vectors() {
        // [HTP-21]
        let file =
            concat!(env!("CARGO_MANIFEST_DIR"), "/../cmtp-spec/vectors/idempotency-key.json");
        let file: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let tests = file["testGroups"][0]["tests"].as_array().unwrap();
        assert_eq!(file["numberOfTests"], tests.len());
        for test in tests {
            let bytes = |key: &str| HEXLOWER.decode(test[key].as_str().unwrap().as_bytes());
            let caller = bytes("caller").unwrap();
            assert_eq!(test["key"], idempotency_key(&caller, &bytes("value").unwrap()));
        }
    }
}
