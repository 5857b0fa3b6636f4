//! gRPC reflection, the one full-duplex method that passes: each message is an exchange of its own.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, Version, header, request};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use cmtp_codec::http::grpc::{self as protocol, Code};
use cmtp_spec::{Status, limits};
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::Frame;
use tokio::time::timeout;

use crate::call::CallDetails;
use crate::mapping::api::ApiProxy;
use crate::mapping::grpc;
use crate::mapping::responder::{Responder, respond};
use crate::problem::{Problem, grpc_status};

/// One call of the reflection method.
struct Reflection {
    api: Arc<ApiProxy>,
    details: CallDetails,
    head: request::Parts,
    responder: Responder,
    body: BodyDataStream,
    /// The bytes of the request that have not been sent yet.
    buffer: BytesMut,
}

/// Returns whether a request is a call of gRPC's reflection method.
pub(crate) fn is_reflection(request: &Request) -> bool {
    request.version() == Version::HTTP_2
        && grpc::is_call(request)
        && protocol::is_reflection(request.uri().path())
}

/// [HTP-31] Responds to each message of a reflection call as it arrives.
pub(crate) fn reflect(api: Arc<ApiProxy>, details: CallDetails, mut request: Request) -> Response {
    let responder = Responder::begin(&mut request);
    let (head, body) = request.into_parts();
    let (body, buffer) = (body.into_data_stream(), BytesMut::new());
    let call = Reflection { api, details, head, responder, body, buffer };
    let frames = stream::unfold(Some(call), |call| async move {
        let mut call = call?;
        Some(match call.next_response().await {
            Ok(data) => (Ok::<_, Infallible>(Frame::data(data)), Some(call)),
            Err(trailers) => (Ok(Frame::trailers(trailers)), None),
        })
    });
    let content_type = [(header::CONTENT_TYPE, protocol::CONTENT_TYPE)];
    (content_type, Body::new(StreamBody::new(frames))).into_response()
}

impl Reflection {
    /// Returns the response to the next message, or the trailers that end the call.
    async fn next_response(&mut self) -> Result<Bytes, HeaderMap> {
        let result = match timeout(IDLE_TIMEOUT, self.next_message()).await {
            Ok(Ok(Some(message))) => self.exchange(message).await,
            Ok(Err(problem)) => Err(problem),
            // Clients open another call when they need it.
            Ok(Ok(None)) | Err(_) => return Err(grpc_status(Code::OK, "")),
        };
        let (head, body) = respond(&self.responder, &self.api.context.errors, result).into_parts();
        let body = Limited::new(body, limits::BODY_MAX as usize).collect().await;
        let body = body.map_err(|error| grpc::cut(&error.to_string(), false))?;
        let last = body.trailers().unwrap_or(&head.headers);
        let Some(code) = last.get(protocol::STATUS) else {
            let code = Code::of_rejection(Status(head.status.as_u16()), false);
            return Err(grpc_status(code, &format!("the service responds with {}", head.status)));
        };
        if Code::parse(code.as_bytes()) == Code::OK {
            return Ok(body.to_bytes());
        }
        let status = last.iter().filter(|(name, _)| name.as_str().starts_with("grpc-"));
        Err(status.map(|(name, value)| (name.clone(), value.clone())).collect())
    }

    async fn exchange(&mut self, message: Bytes) -> Result<Response, Problem> {
        self.details.user.iter().try_for_each(|user| (user.admit)())?;
        let mut request = Request::from_parts(self.head.clone(), Body::from(message));
        // The head of the joint response names no encoding.
        request.headers_mut().remove("grpc-accept-encoding");
        Ok(self.api.forward(self.details.clone(), request).await?.http)
    }

    /// Reads one message with its prefix: a flag and a length of four bytes.
    async fn next_message(&mut self) -> Result<Option<Bytes>, Problem> {
        loop {
            if let Some([_, length @ ..]) = self.buffer.first_chunk::<PREFIX>() {
                let length = u32::from_be_bytes(*length) as usize;
                if length > MESSAGE_MAX {
                    let detail = format!("a reflection request may have {MESSAGE_MAX} bytes");
                    return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
                }
                if self.buffer.len() >= PREFIX + length {
                    return Ok(Some(self.buffer.split_to(PREFIX + length).freeze()));
                }
            }
            match self.body.next().await {
                Some(Ok(data)) => self.buffer.extend_from_slice(&data),
                None if self.buffer.is_empty() => return Ok(None),
                _ => return Err(Problem::bad_request("the request ends within a message")),
            }
        }
    }
}

const PREFIX: usize = 5;
/// A request holds one file or symbol name.
const MESSAGE_MAX: usize = 16 << 10;
const IDLE_TIMEOUT: Duration = Duration::from_secs(limits::BODY_TIMEOUT);
