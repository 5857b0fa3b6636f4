//! Upstream HTTP services. See `cmtp-spec/spec/26-http.md`.

mod connections;
mod failure;
mod headers;
mod request;
mod response;
mod server;
mod signature;

use std::sync::Arc;

use aws_lc_rs::hmac;
use bytes::Bytes;
use cmtp_codec::{Digest, Fqmn, Layer, PublicKey};
use cmtp_spec::{BusAuth, FieldIndex, http_headers};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use http_body_util::Full;
use hyper::header::{
    ACCEPT_ENCODING, CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue, VIA,
};
use hyper::{Method, Request};

pub(crate) use self::request::reject_query;
use crate::clock;
use crate::config::{HttpRoute, HttpRouteError, RouteConfig};
use crate::node_keys::NodeKeys;
use crate::refusal::Refusal;
use crate::services::service::{Call, Reply};
use crate::services::upstream::caller::{CallerHeaders, ascii};
use crate::services::upstream::http::connections::Connections;
use crate::services::upstream::http::headers::HeaderFilter;
use crate::services::upstream::http::request::{RequestLine, RequestMapper};
use crate::services::upstream::http::response::{RequestInfo, ResponseReader};
use crate::services::upstream::http::server::Server;
use crate::services::upstream::http::signature::Signer;
use crate::share::pool::Portion;

/// The handler of a route to an HTTP service.
pub(crate) struct HttpService {
    /// The route's pattern, which lets a service check that a request is meant for it.
    name: String,
    node: PublicKey,
    mapper: RequestMapper,
    filter: HeaderFilter,
    connections: Arc<Connections>,
    /// Headers with the service's own credentials.
    credentials: Vec<(HeaderName, HeaderValue)>,
    signer: Option<Signer>,
    responses: ResponseReader,
    pub(crate) bus_auth: BusAuth,
}

impl HttpService {
    /// Reads the files that the route names. Does not connect yet.
    pub(crate) fn open(
        route: &RouteConfig,
        http: &HttpRoute,
        body_max: u64,
        keys: &NodeKeys,
    ) -> Result<Self, HttpRouteError> {
        let node = keys.public();
        let secrets = http.secrets()?;
        let credentials = secrets.send.into_iter().filter_map(|(name, value)| {
            // Name and value were validated when they were read.
            let mut value = HeaderValue::from_str(&value).ok()?;
            value.set_sensitive(true);
            Some((HeaderName::from_bytes(name.as_bytes()).ok()?, value))
        });
        let by_secret = |secret: String| {
            Signer::Secret(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), node)
        };
        let signer = match secrets.secret {
            None if route.signs => Some(Signer::Key(keys.http_key()?)),
            secret => secret.map(by_secret),
        };
        let name = ascii(&route.target.to_string());
        let server = Server::new(&http.server)?;
        Ok(Self {
            node,
            mapper: RequestMapper::new(&route.target, http),
            filter: HeaderFilter::new(&route.headers),
            credentials: credentials.collect(),
            signer,
            responses: ResponseReader {
                path: http.path.clone(),
                authority: server.authority.clone(),
                body_max,
                refusals_have_no_effect: http.refusals_have_no_effect,
            },
            bus_auth: http.bus_auth(),
            connections: Arc::new(Connections::new(server, name.clone())),
            name,
        })
    }

    /// Returns the subject for the dispatch layer: the route, method and path.
    pub(crate) fn subject(&self, target: &Fqmn, origin: &Layer) -> Result<String, Refusal> {
        let line = self.mapper.map(target, origin)?;
        self.filter.request(origin)?;
        Ok(format!("{} {} {}", self.name, line.method, line.path))
    }

    /// Sends the request, and charges its connection and response to the account of `budget`.
    pub(crate) async fn call(
        &self,
        call: &Call<'_>,
        budget: &mut Portion<'_>,
    ) -> Result<Reply, Refusal> {
        let line = self.mapper.map(call.target, call.origin)?;
        let body = call.origin.data().cloned().unwrap_or_default();
        let headers = self.headers(call, &line, &body)?;
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = line.method.clone();
        *request.uri_mut() = line.uri.clone();
        *request.headers_mut() = headers;
        let is_write = call.target.is_write();
        let exchange = self.connections.send(request, call, budget.account()).await;
        let exchange = exchange.map_err(|failure| failure.refusal(is_write))?;
        let info = RequestInfo { path: &line.path, is_head: line.method == Method::HEAD, is_write };
        self.responses.read(exchange, &self.filter, info, budget).await
    }

    fn headers(
        &self,
        call: &Call<'_>,
        line: &RequestLine,
        body: &Bytes,
    ) -> Result<HeaderMap, Refusal> {
        let mut headers = self.filter.request(call.origin)?;
        // [HTP-6] A node MUST set each of these headers once.
        let caller = CallerHeaders::new(self.node, call);
        let own = [
            (http_headers::SERVICE, self.name.clone()),
            (http_headers::ORIGIN, HEXLOWER.encode(&call.origin_hash.0)),
        ];
        for (name, value) in caller.headers().into_iter().chain(own) {
            // The values are DIDs, digits and printable ASCII, so this succeeds.
            if let Ok(value) = HeaderValue::from_str(&value) {
                headers.insert(name, value);
            }
        }
        if caller.is_write
            && let Ok(key) = HeaderValue::from_str(&idempotency_key(call))
        {
            headers.insert("idempotency-key", key);
        }
        // RFC 9110 section 7.6.3. A caller's `via` is signed, so it is extended first.
        if headers.contains_key(VIA) {
            headers.append(VIA, VIA_NODE);
        }
        if let Some(signer) = &self.signer {
            signer.sign(&mut headers, line, body, clock::now()..caller.deadline);
        }
        headers.extend(self.credentials.iter().cloned());
        headers.entry(VIA).or_insert(VIA_NODE);
        // The authority was parsed from a URL or is `localhost`, so this succeeds.
        if let Ok(host) = HeaderValue::from_str(&self.connections.server.authority) {
            headers.insert(HOST, host);
        }
        // Unless the caller requested an encoding, it may be unable to decode one.
        headers.entry(ACCEPT_ENCODING).or_insert(HeaderValue::from_static("identity"));
        if body.is_empty() && [Method::POST, Method::PUT, Method::PATCH].contains(&line.method) {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        Ok(headers)
    }
}

/// Returns the key by which a service recognizes a retried write. It includes the caller, so two
/// callers with the same message id get different keys.
fn idempotency_key(call: &Call<'_>) -> String {
    let id = call.origin.fixed::<16>(FieldIndex::MESSAGE_ID).unwrap_or_default();
    BASE64URL_NOPAD.encode(&Digest::of(&[&call.caller.0[..], &id].concat()).0)
}

/// The node's entry in the header `via`.
const VIA_NODE: HeaderValue = HeaderValue::from_static("CMTP/0 cmtpd");
