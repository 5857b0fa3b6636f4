//! The checks of a duplex call to an API, and its request body. See `cmtp-spec/spec/35-duplex.md`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use cmtp_codec::input::{InputLength, is_websocket};
use cmtp_codec::{Fqmn, Layer};
use cmtp_server_core::config::{ApiSettings, StoreMax};
use cmtp_server_core::service::input::{DuplexKind, DuplexSettings};
use cmtp_server_core::upstream::fields::bad;
use cmtp_server_store::refusal::{Refusal, upload_too_large};
use cmtp_spec::{LayerFlags, Status};
use futures::StreamExt;
use hyper::body::{Body, Frame, SizeHint};

use crate::upload::StreamedBody;

/// The duplex calls that a route takes.
pub(super) struct DuplexRoute {
    pub(super) is_signed: bool,
    pub(super) takes_uploads: bool,
    pub(super) body_max: u64,
}

/// The body of a request to a service.
pub(super) enum RequestBody {
    /// Empty once it has been sent.
    Whole(Bytes),
    Streamed(StreamedBody),
}

impl DuplexRoute {
    /// [DUP-1] Checks the origin of a duplex call.
    pub(super) fn check(
        &self,
        api: &ApiSettings,
        target: &Fqmn,
        origin: &Layer,
        is_grpc: bool,
    ) -> Result<DuplexSettings, Refusal> {
        let reject = |status, detail: &str| Err(Refusal::new(status, detail).without_effect());
        if !api.takes_duplex() {
            return reject(Status::NOT_IMPLEMENTED, "the API's route has duplex = false");
        }
        let length = InputLength::of(origin)
            .filter(|_| origin.has(LayerFlags::SIGNED) && !origin.has(LayerFlags::BODY));
        let InputLength(length) = length.ok_or_else(|| {
            bad("http-input must be empty or a length, in a signed origin without a body")
        })?;
        let whole = DuplexSettings {
            kind: DuplexKind::WebSocket,
            idle: api.idle(),
            store_max: u64::MAX,
            input_max: None,
        };
        if is_websocket(origin) {
            return length.map_or(Ok(whole), |_| Err(bad("a WebSocket has no length")));
        }
        // [DUP-16] A signature covers the whole body.
        if self.is_signed {
            let detail = "the API's route signs requests, so it needs whole bodies within body-max";
            return reject(Status::BODY_TOO_LARGE, detail);
        }
        if !is_grpc && !self.takes_uploads {
            let detail = "the API is on a Unix socket, so a body must be within body-max unless its route has duplex = true";
            return reject(Status::BODY_TOO_LARGE, detail);
        }
        // Whoever may only read must not be able to send the service more than before.
        let input_max =
            api.upload_max.or((!is_grpc && !target.is_write()).then_some(self.body_max));
        if let Some(max) = input_max.filter(|max| length > Some(*max)) {
            return Err(upload_too_large(max));
        }
        let (kind, store_max) = match is_grpc {
            true => (DuplexKind::Grpc, u64::MAX),
            false => (DuplexKind::Upload, StoreMax::bytes(api.store_max, self.body_max)),
        };
        Ok(DuplexSettings { kind, store_max, input_max, ..whole })
    }
}

impl RequestBody {
    /// Returns a copy, unless the body is streamed.
    pub(super) fn try_clone(&self) -> Option<Self> {
        match self {
            Self::Whole(bytes) => Some(Self::Whole(bytes.clone())),
            Self::Streamed(_) => None,
        }
    }
}

impl Default for RequestBody {
    fn default() -> Self {
        Self::Whole(Bytes::new())
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Self::Streamed(body) => body.poll_next_unpin(context).map_ok(Frame::data),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Whole(bytes) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            // With a length of 0, the request would be whole before its last piece was verified.
            Self::Streamed(body) => {
                body.length.filter(|it| *it > 0).map(SizeHint::with_exact).unwrap_or_default()
            }
        }
    }
}
