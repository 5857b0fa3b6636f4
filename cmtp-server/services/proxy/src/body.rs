//! Reading of an HTTP response's body, whole or as a stream.

use bytes::{Bytes, BytesMut};
use cmtp_server_core::service::Segments;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Portion;
use cmtp_spec::limits;
use futures::stream::{self, StreamExt};
use hyper::HeaderMap;
use hyper::body::{Body, Frame, Incoming};
use tokio::time::{Instant, timeout_at};

use crate::buffers::Buffers;
use crate::connections::Lease;
use crate::failure::HttpFailure;
use crate::gate;

/// A response body, either complete or streamed.
pub(super) enum ResponseBody {
    Complete {
        data: Bytes,
        trailers: HeaderMap,
    },
    /// The chunks that were received so far, and the reader of the rest.
    Stream(Vec<Bytes>, Box<BodyReader>),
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
    /// The time from which the body is read even without memory, so that the outcome of a write is not lost.
    pub(super) read_by: Option<Instant>,
    /// The trailers, once they have arrived.
    pub(super) trailers: HeaderMap,
}

impl BodyReader {
    /// Reads the body to its end, or until it turns out to be a stream.
    pub(super) async fn read(
        mut self,
        budget: &mut Portion<'_>,
    ) -> Result<ResponseBody, HttpFailure> {
        // Over HTTP/2, the hint of a 304 is the length of the body that it leaves out.
        let hint = self.body.size_hint().exact().filter(|_| !self.body.is_end_stream());
        let length = hint.unwrap_or_default();
        if length > self.max_len {
            return self.too_large([]);
        }
        // [LIM-10] Memory is reserved before the body is read into it.
        let length = usize::try_from(length).unwrap_or_default();
        reserve(budget, length, self.read_by).await;
        let mut read = BytesMut::with_capacity(length);
        loop {
            let gate = self.lease.gate();
            let frame = match self.stream_at {
                Some(time) => timeout_at(time, gate::frame(gate, &mut self.body)).await,
                None => Ok(gate::frame(gate, &mut self.body).await),
            };
            let Ok(frame) = frame else { return Ok(self.stream([read.freeze()])) };
            let Some(frame) = frame else { break };
            let data = self.data_of(frame)?;
            if (read.len() + data.len()) as u64 > self.max_len {
                return self.too_large([read.freeze(), data]);
            }
            // Bodies that grow in small steps would use up the memory, and then wait for each other.
            let wanted = match read.len() + data.len() {
                bytes if length > 0 || bytes as u64 <= limits::SEGMENT_BYTES_MAX => bytes,
                bytes => bytes.max(limits::DOWNLOAD_MEMORY as usize),
            };
            reserve(budget, wanted, self.read_by).await;
            read.extend_from_slice(&data);
        }
        budget.shrink_to(read.len() as u64);
        self.lease.release(self.body).await?;
        Ok(ResponseBody::Complete { data: read.freeze(), trailers: self.trailers })
    }

    /// Leaves the rest of the body to be streamed.
    pub(super) fn stream(self, received: impl IntoIterator<Item = Bytes>) -> ResponseBody {
        ResponseBody::Stream(received.into_iter().collect(), Box::new(self))
    }

    /// Streams `received` and the rest of the body. `end` gets the trailers, and may end the stream
    /// with an error. `memory` is the charge for `received`.
    pub(super) fn into_segments(
        self,
        received: Vec<Bytes>,
        memory: Portion<'static>,
        end: impl FnOnce(&HeaderMap) -> Result<(), Refusal> + Send + 'static,
    ) -> Segments {
        let state = (self, Buffers::new(memory, &received), end);
        let rest = stream::try_unfold(state, |(mut reader, mut buffers, end)| async move {
            let gate = reader.lease.gate();
            let Some(frame) = buffers.next_frame(gate, &mut reader.body).await else {
                let released = reader.lease.release(reader.body).await;
                released.map_err(|failure| failure.refusal(false))?;
                return end(&reader.trailers).map(|()| None);
            };
            let data = reader.data_of(frame).map_err(|failure| failure.refusal(false))?;
            Ok(Some((data, (reader, buffers, end))))
        });
        stream::iter(received).map(Ok).chain(rest).boxed()
    }

    /// Returns the bytes of a frame, and stores its trailers.
    fn data_of(&mut self, frame: hyper::Result<Frame<Bytes>>) -> Result<Bytes, HttpFailure> {
        let frame = frame.map_err(|_error| HttpFailure::Truncated)?;
        Ok(frame.into_data().unwrap_or_else(|frame| {
            self.trailers = frame.into_trailers().unwrap_or_default();
            Bytes::new()
        }))
    }

    fn too_large(
        self,
        received: impl IntoIterator<Item = Bytes>,
    ) -> Result<ResponseBody, HttpFailure> {
        if self.may_stream { Ok(self.stream(received)) } else { Err(HttpFailure::TooLarge) }
    }
}

/// Reserves memory for a body that is longer than a segment, or waits `until` that time. The wait counts
/// against the deadline.
async fn reserve(budget: &mut Portion<'_>, bytes: usize, until: Option<Instant>) {
    if bytes as u64 <= limits::SEGMENT_BYTES_MAX {
        return;
    }
    match until {
        // [LIM-17] The pipeline then treats it like a NATS reply without room.
        Some(time) => timeout_at(time, budget.reserve(bytes)).await.unwrap_or_default(),
        None => budget.reserve(bytes).await,
    }
}
