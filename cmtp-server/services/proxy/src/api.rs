//! Mapping of a CMTP request to HTTP, as an API route does it.

use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::http::{grpc, is_loopback_host, is_safe_method, is_supported_method};
use cmtp_codec::input::is_duplex;
use cmtp_codec::{Fqmn, Layer};
use cmtp_policy::Readings;
use cmtp_server_core::config::{ANY_HOST, ApiSettings, HttpRoute, HttpServer};
use cmtp_server_core::service::plan::BodyCheck;
use cmtp_server_core::upstream::api::Api;
use cmtp_server_core::upstream::fields::{bad, literal};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Status, binding, remedies};
use hyper::Method;
use hyper::header::{HOST, HeaderMap, HeaderName, HeaderValue};
use hyper::http::uri::{Authority, InvalidUri, Scheme};

use crate::grpc::GrpcCall;
use crate::mcp::{self, McpCheck};
use crate::metrics::UpstreamMetrics;
use crate::overrides::{BodySearch, check_overrides, check_query};
use crate::request::RequestLine;
use crate::services::Services;

/// Maps the requests of one API route to HTTP.
pub(super) struct ApiMapper {
    pub(super) api: Arc<Api>,
    /// The path in the route's URL, without a final `/`.
    pub(super) base_path: String,
    /// The accepted methods, or none if all are accepted.
    methods: Vec<String>,
    /// Whether all upstreams are on this machine.
    is_local: bool,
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
    /// The index of the path's prefix, if the route lists one.
    pub(super) prefix: Option<usize>,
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
    pub(super) fn new(settings: &ApiSettings, http: &HttpRoute, metrics: &UpstreamMetrics) -> Self {
        let is_local = http.servers().all(HttpServer::is_local);
        let base_path = http.path().trim_end_matches('/').to_owned();
        let mut api = Api::new(settings, &metrics.skipped_values);
        api.takes_opaque_paths = settings.checks_credentials
            && base_path.is_empty()
            && settings.listed.is_empty()
            && !settings.withheld.at_any_path().is_any()
            && settings.prefixes.is_empty()
            && settings.mcp.is_none();
        Self { api: Arc::new(api), base_path, methods: http.methods.clone(), is_local }
    }

    /// [MCP-6] [MCP-21] Replaces the path and the query of an MCP call with the endpoint's.
    pub(super) fn restore_endpoint(&self, line: &mut RequestLine) -> Result<(), Refusal> {
        let ApiSettings { mcp: Some(endpoint), mcp_query, .. } = &self.api.settings else {
            return Ok(());
        };
        line.path = endpoint.server_path(&line.path).to_owned();
        let query = match mcp_query {
            Some(query) if line.path == endpoint.as_str() => Some(query),
            _ => None,
        };
        line.query = query.cloned().unwrap_or_default();
        let url = query.map(|query| format!("{}?{query}", line.path));
        line.uri = url.as_ref().unwrap_or(&line.path).parse().map_err(invalid_url)?;
        Ok(())
    }

    /// [HTP-40] Puts the route's base path before the paths that were authorized.
    pub(super) fn add_base_path(
        &self,
        line: &mut RequestLine,
        headers: &mut HeaderMap,
    ) -> Result<(), Refusal> {
        let base = &self.base_path;
        if base.is_empty() {
            return Ok(());
        }
        line.path.insert_str(0, base);
        line.uri = format!("{base}{}", line.uri).parse().map_err(invalid_url)?;
        for (_, value) in headers.iter_mut().filter(|(name, _)| *name == "destination") {
            if let Some(below) = below_base(value.as_bytes(), base) {
                *value = below;
            }
        }
        Ok(())
    }

    /// Reverses [`Self::add_base_path`].
    pub(super) fn without_base_path<'a>(&self, path: &'a str) -> &'a str {
        path.strip_prefix(&self.base_path).unwrap_or_default()
    }

    /// Checks a request for `path`, and rewrites the caller's `host` in `headers`.
    pub(super) fn map(
        &self,
        ApiCall { target, origin, body }: ApiCall<'_>,
        path: &str,
        headers: &mut HeaderMap,
        services: &Services,
    ) -> Result<Mapped, Refusal> {
        let is_write = target.is_write();
        let parsed = self.api.check(target, origin, path, headers)?;
        let grpc = GrpcCall::of(headers)?;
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
        let settings = &self.api.settings;
        let prefix = services.choose(&settings.prefixes, &parsed.path, settings.mcp.is_some())?;
        let mcp = if prefix.is_none() { settings.mcp.as_ref() } else { None };
        if settings.mcp.is_some() && mcp.is_none() {
            mcp::check_no_session(headers)?;
        }
        // On an MCP route, the body decides on the form of a `POST`.
        let is_listed =
            is_standard_read || mcp.is_some() || parsed.path.is_listed_read(&settings.reads);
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
            let query = settings.mcp_query.as_deref();
            let check = McpCheck::of(endpoint, query, &line, headers, is_write)?;
            body_rule = Some(BodyRule::Mcp(Box::new(check)));
        } else if is_method_fixed && line.method == Method::POST {
            check_query(&line.query)?;
            let has_body = length > 0 || is_streamed;
            let search = has_body.then(|| BodySearch::of(headers, is_streamed)).transpose()?;
            body_rule = search.map(BodyRule::Search);
        }
        self.api.check_length(length)?;
        // The readings cost the most, and so come last.
        let readings = self.api.readings(target, origin, &parsed)?;
        self.filter_host(headers, literal(origin, binding::HTTP_SCHEME)? == Some("https"));
        let grpc = if line.method == Method::POST { grpc } else { None };
        Ok(Mapped { line, readings, grpc, body_rule, prefix })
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
            let rejected = wrong_method(format!("this API accepts only {listed}, not {method}"));
            return rejected.map_err(|refusal| Refusal { allow: Some(listed), ..refusal });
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
        let public = self.api.settings.public.iter().filter(|it| *it != ANY_HOST);
        if is_plain && (is_local || self.api.settings.hosts.iter().chain(public).any(is_listed)) {
            headers
                .insert(if self.api.settings.has_own_host { FORWARDED_HOST } else { HOST }, value);
            let scheme = if is_https { "https" } else { "http" };
            headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
        }
    }
}

fn invalid_url(error: InvalidUri) -> Refusal {
    bad(format!("the path and query do not form a valid URL: {error}"))
}

/// [HTP-32] Rejects a URL in which parsers disagree on the start of the path.
fn check_destination(headers: &HeaderMap) -> Result<(), Refusal> {
    let is_clear = |value: &HeaderValue| {
        let url = String::from_utf8_lossy(value.as_bytes());
        let url = url.trim().split(['?', '#']).next().unwrap_or_default();
        let Some((scheme, rest)) = url.split_once("://") else { return true };
        if url.starts_with('/') {
            return true;
        }
        let host = rest.split('/').next().unwrap_or_default();
        scheme.starts_with(|it: char| it.is_ascii_alphabetic())
            && scheme.parse::<Scheme>().is_ok()
            && host.parse::<Authority>().is_ok()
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

const DESTINATION: HeaderName = HeaderName::from_static("destination");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(super) const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
