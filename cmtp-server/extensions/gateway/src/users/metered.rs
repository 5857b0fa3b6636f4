//! Bodies that are charged to their user, and that end with the user's credential.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use cmtp_client_core::in_process::CutCause;
use cmtp_client_door::{Invalidation, Problem};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use hyper::body::{Frame, SizeHint};

use crate::users::credentials::{invalid_credential, invalidation_problem};
use crate::users::limits::Permit;

/// A request or response body of a user.
pub(crate) struct Metered {
    /// `None` once the body was ended early.
    pub(crate) body: Option<Body>,
    pub(crate) permit: Arc<Permit>,
    /// Ends once the user's credential is no longer valid, and gives the reason.
    pub(crate) invalidated: Shared<BoxFuture<'static, Invalidation>>,
    pub(crate) role: Role,
    /// Whether each frame may become a layer of its own.
    pub(crate) has_messages: bool,
    pub(crate) cut_cause: Option<CutCause>,
    /// The number of frames that have passed.
    pub(crate) frames: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Request,
    Response,
    /// It ends with trailers instead of an error.
    GrpcResponse,
}

impl Metered {
    /// Drops the inner body, which stops its exchange.
    fn end(&mut self, problem: Problem, reason: &'static str) -> Result<Frame<Bytes>, axum::Error> {
        self.cut_cause.iter().for_each(|cause| cause.set(reason));
        self.body = None;
        match self.role {
            Role::GrpcResponse => Ok(Frame::trailers(problem.grpc_trailers())),
            Role::Request | Role::Response => Err(axum::Error::new(problem)),
        }
    }
}

impl HttpBody for Metered {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        let polled = Pin::new(body).poll_frame(context);
        // A complete response is its data and its trailers. Cutting it would hide a write's result.
        let is_stream = polled.is_pending() || this.frames >= 2;
        // [DOR-12] A stream MUST end once its credential is no longer valid.
        if is_stream
            && !matches!(polled, Poll::Ready(None))
            && let Poll::Ready(reason) = this.invalidated.poll_unpin(context)
        {
            // A gRPC client might repeat a call that ends as unavailable.
            let problem = if this.role == Role::Request {
                invalidation_problem(reason)
            } else {
                invalid_credential(reason)
            };
            return Poll::Ready(Some(this.end(problem, reason.text())));
        }
        let frame = ready!(polled);
        this.frames += 1;
        let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        let overhead = if this.has_messages && this.frames > 2 { LAYER_SIZE } else { 0 };
        let size = data.map(|data| data.len() + overhead);
        if let Some(Err(problem)) = size.map(|size| this.permit.account.take_bytes(size))
            && is_stream
        {
            return Poll::Ready(Some(
                this.end(problem.with_unknown_outcome(this.role != Role::Request), NO_BYTES),
            ));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(HttpBody::size_hint).unwrap_or_default()
    }
}

/// About the bytes that a message adds to a proof, besides its own.
const LAYER_SIZE: usize = 256;
const NO_BYTES: &str = "the user has reached the limit of bytes a day";
