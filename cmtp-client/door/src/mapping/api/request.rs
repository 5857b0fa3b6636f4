//! Conversion of the head of an HTTP request for an API.

use std::borrow::Cow;

use axum::http::{Method, StatusCode, header, request};
use cmtp_codec::http::grpc::is_standard_read;
use cmtp_codec::http::{
    ApiName, ApiPath, BodyFormat, Headers, McpCall, McpHead, is_dropped, is_reserved,
    is_safe_method, is_signature, is_supported_method, link_secrets,
};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::binding;
use percent_encoding::{CONTROLS, utf8_percent_encode};

use crate::backend::routes::Route;
use crate::call::CallDetails;
use crate::mapping::headers;
use crate::mapping::mcp;
use crate::problem::{Problem, http_status};
use crate::scope::Scope;
use crate::server::websocket;

/// An HTTP request without its body, in CMTP terms.
pub(crate) struct ApiRequest {
    pub(crate) target: Fqmn,
    pub(crate) headers: Headers,
    /// The reserved headers that the client may have expected to pass.
    pub(crate) dropped: Vec<String>,
    /// Whether the node searches the body for another method (HTP-19).
    pub(crate) is_searched: bool,
    /// Set on an MCP route. Until [`Self::for_mcp_call`], the request has the endpoint's path.
    pub(crate) mcp: Option<Box<McpHead>>,
}

impl ApiRequest {
    /// Converts `head`. With `scope`, every target that a server might take the path for must be in it.
    pub(crate) fn read(
        head: &request::Parts,
        details: &CallDetails,
        api: &ApiName,
        listed: &Route,
        is_grpc: bool,
        scope: Option<&Scope>,
    ) -> Result<Self, Problem> {
        let route = listed.api.as_ref().ok_or_else(|| Problem::bad_gateway("not an API route"))?;
        if is_grpc && !route.grpc {
            let detail = "gRPC does not pass to a peer or to an API on NATS";
            return Err(Problem::new(StatusCode::NOT_IMPLEMENTED, detail));
        }
        let is_websocket = websocket::is_websocket(&head.extensions);
        let method = if is_websocket { binding::WEBSOCKET_METHOD } else { head.method.as_str() };
        if !is_supported_method(method) {
            let detail = format!("the method {method} cannot pass through the door");
            return Err(Problem::new(StatusCode::NOT_IMPLEMENTED, detail));
        }
        let mcp = route
            .mcp_at(head.uri.path())
            .map(|it| mcp::read_head(it, head, method, route.mcp_query).map(Box::new))
            .transpose()?;
        // Some clients send bytes outside ASCII as they are.
        let text = Cow::from(utf8_percent_encode(head.uri.path(), CONTROLS));
        // [DOR-40] The node decides whether an opaque path passes.
        let is_unchecked = details.unchecked.is_some();
        let path =
            if is_unchecked { ApiPath::parse_maybe_opaque(&text) } else { ApiPath::parse(&text) };
        let path = path
            .map_err(|error| Problem::new(http_status(error.status(), false), error.to_string()))?;
        // [HTP-18] [HTP-25] [MCP-8]
        let is_listed_read = || {
            head.method == Method::POST && (mcp.is_some() || path.is_listed_read(&route.reads))
                || is_grpc && is_standard_read(&text) && head.uri.query().is_none()
        };
        let is_write = !is_safe_method(method) && !is_listed_read();
        let target = path.target(api, is_write);
        let kind = head.headers.get(header::CONTENT_TYPE).map_or(&[][..], |it| it.as_bytes());
        let is_searched = head.method == Method::POST
            && (!is_write || route.searches)
            && BodyFormat::of(kind).is_some();
        let mut headers = Headers::default();
        let mut dropped = Vec::new();
        for (name, value) in [(binding::HTTP_METHOD, method), (binding::HTTP_PATH, &text)] {
            let field = Field::new(name, headers.copy_of(value.as_bytes()));
            headers.fields.push(field.map_err(|error| Problem::bad_request(error.to_string()))?);
        }
        headers.fields.extend(headers::query_field(&head.uri)?);
        // [HTP-20] Every header passes, unless it is reserved.
        for (name, value) in headers::end_to_end(&head.headers) {
            let is_own_signature = route.signatures && is_signature(name);
            let is_blocked =
                is_reserved(name) && !is_own_signature || is_dropped(name, &listed.headers);
            if is_blocked && !["host", "idempotency-key"].contains(&name) {
                dropped.extend((!headers::is_for_this_hop(name)).then(|| name.to_owned()));
            } else if is_websocket && header::SEC_WEBSOCKET_EXTENSIONS == name {
                // [DUP-18] The node would drop it, so the proof must not suggest that it passed.
            } else if header::REFERER == name && link_secrets(value).next().is_some() {
                // [DOR-26] A browser that has opened a link sends it when it fetches the site's icon.
            } else if route.is_secret(name)
                || (is_websocket || route.duplex) && header::SEC_WEBSOCKET_PROTOCOL == name
            {
                headers.push_secret(name, value)?;
            } else {
                headers.push(name, value)?;
            }
        }
        dropped.dedup();
        if let Some(scope) = scope
            && mcp.is_none()
        {
            let mut readings = path.readings(api, is_write);
            if is_websocket {
                readings.extend(path.readings(api, false));
            }
            readings.iter().try_for_each(|reading| scope.check_path(api, reading))?;
        }
        Ok(Self { target, headers, dropped, is_searched, mcp })
    }

    /// [MCP-5] Gives the request the path and the form of `call`. With `scope`, its target must be in it.
    pub(crate) fn for_mcp_call(
        mut self,
        call: &McpCall,
        api: &ApiName,
        scope: Option<&Scope>,
    ) -> Result<Self, Problem> {
        self.target = mcp::target(call, api)?;
        if let Some(scope) = scope {
            scope.check_path(api, &self.target)?;
        }
        let path = Field::new(binding::HTTP_PATH, call.path().to_owned());
        let path = path.map_err(|error| Problem::bad_request(error.to_string()))?;
        let mut fields = self.headers.fields.iter_mut();
        if let Some(field) = fields.find(|it| it.name.as_str() == binding::HTTP_PATH) {
            *field = path;
        }
        Ok(self)
    }
}
