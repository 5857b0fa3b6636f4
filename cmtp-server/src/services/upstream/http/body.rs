//! Reading of an HTTP response's body, whole or as a stream.

use bytes::{Bytes, BytesMut};
use cmtp_spec::limits;
use futures::stream::{self, StreamExt};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use tokio::time::{Instant, timeout_at};

use crate::services::service::Segments;
use crate::services::upstream::http::connections::Lease;
use crate::services::upstream::http::failure::HttpFailure;
use crate::share::pool::Portion;

/// A response body, either complete or streamed.
pub(super) enum ResponseBody {
    Complete(Bytes),
    Stream(Segments),
}

/// A response body that is being received.
pub(super) struct BodyReader {
    pub(super) body: Incoming,
    pub(super) lease: Lease,
    /// Maximum size of a complete body, in bytes.
    pub(super) max_len: u64,
    /// Whether a larger body becomes a stream instead of an error.
    pub(super) may_stream: bool,
    /// The time at which an incomplete body becomes a stream.
    pub(super) stream_at: Option<Instant>,
}

impl BodyReader {
    /// Reads the body to its end, or until it turns out to be a stream.
    pub(super) async fn read(
        mut self,
        budget: &mut Portion<'_>,
    ) -> Result<ResponseBody, HttpFailure> {
        let length = self.body.size_hint().exact().unwrap_or_default();
        if length > self.max_len {
            return self.too_large([]);
        }
        // [LIM-10] Memory is reserved before the body is read into it.
        let length = usize::try_from(length).unwrap_or_default();
        reserve(budget, length).await;
        let mut read = BytesMut::with_capacity(length);
        loop {
            let frame = match self.stream_at {
                Some(time) => timeout_at(time, self.body.frame()).await,
                None => Ok(self.body.frame().await),
            };
            let Ok(frame) = frame else { return Ok(self.stream([read.freeze()])) };
            let Some(frame) = frame else { break };
            let data = frame.map_err(|_error| HttpFailure::Truncated)?.into_data();
            // Trailers are dropped.
            let data = data.unwrap_or_default();
            if (read.len() + data.len()) as u64 > self.max_len {
                return self.too_large([read.freeze(), data]);
            }
            reserve(budget, read.len() + data.len()).await;
            read.extend_from_slice(&data);
        }
        self.lease.release().await;
        Ok(ResponseBody::Complete(read.freeze()))
    }

    /// Streams the chunks already received, followed by the rest of the body.
    pub(super) fn stream(self, received: impl IntoIterator<Item = Bytes>) -> ResponseBody {
        let next = |reader: Option<Self>| async {
            let mut reader = reader?;
            match reader.body.frame().await {
                Some(Ok(frame)) => Some((Ok(frame.into_data().unwrap_or_default()), Some(reader))),
                Some(Err(_error)) => Some((Err(HttpFailure::Truncated.refusal(false)), None)),
                None => {
                    reader.lease.release().await;
                    None
                }
            }
        };
        let received: Vec<_> = received.into_iter().map(Ok).collect();
        ResponseBody::Stream(stream::iter(received).chain(stream::unfold(Some(self), next)).boxed())
    }

    fn too_large(
        self,
        received: impl IntoIterator<Item = Bytes>,
    ) -> Result<ResponseBody, HttpFailure> {
        if self.may_stream { Ok(self.stream(received)) } else { Err(HttpFailure::TooLarge) }
    }
}

/// Reserves memory for a body that is longer than a segment.
///
/// The wait counts against the deadline. A short body is charged after it was read, so that the outcome of a write is not lost.
async fn reserve(budget: &mut Portion<'_>, bytes: usize) {
    if bytes as u64 > limits::SEGMENT_BYTES_MAX {
        budget.reserve(bytes).await;
    }
}
