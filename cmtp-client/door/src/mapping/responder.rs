//! The first and the last step of every request, which depend on the client's protocol.

use axum::body::HttpBody;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, Uri, Version, header};
use axum::response::{IntoResponse, Response};
use cmtp_client_core::in_process::ErrorLog;

use crate::cause::log_response;
use crate::mapping::grpc;
use crate::mapping::headers;
use crate::mapping::inline::Framed;
use crate::mapping::mcp;
use crate::problem::Problem;

/// The facts about a request that determine the form of its errors.
#[derive(Debug)]
pub struct Responder {
    method: Method,
    uri: Uri,
    /// Whether an unread body would make the connection unusable.
    has_http1_body: bool,
    is_grpc: bool,
}

impl Responder {
    /// Starts to process a request. An HTTP/2 request gets the headers `Host` and `Cookie` that it
    /// would have in HTTP/1.1.
    pub fn begin(request: &mut Request) -> Self {
        headers::normalize(request);
        let is_http2 = request.version() == Version::HTTP_2;
        Self {
            method: request.method().clone(),
            uri: request.uri().clone(),
            has_http1_body: !is_http2 && !request.body().is_end_stream(),
            is_grpc: is_http2 && grpc::is_call(request),
        }
    }

    /// Returns whether the request is a gRPC call.
    pub const fn is_grpc(&self) -> bool {
        self.is_grpc
    }
}

/// Logs an error of the door or the node, and returns the response to send.
pub fn respond(
    responder: &Responder,
    errors: &ErrorLog,
    result: Result<Response, Problem>,
) -> Response {
    let response = result.unwrap_or_else(|problem| {
        let mut response = problem.into_response();
        if responder.has_http1_body {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        response
    });
    log_response(errors, &responder.method, responder.uri.path(), &response);
    if responder.is_grpc {
        grpc::convert_error(response)
    } else {
        Framed::finish(mcp::finish(response))
    }
}
