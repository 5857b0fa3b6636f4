//! The bytes of a streamed response, cut into segments.

use std::convert::Infallible;
use std::{future, mem};

use bytes::{Bytes, BytesMut};
use cmtp_server_store::clock::in_time;
use cmtp_spec::limits;
use futures::{FutureExt, StreamExt, stream};
use tokio::time::Instant;

use crate::pipeline::stream::{BULK_MIN, StreamEnd};
use crate::service::Segments;

/// A service's bytes, cut into segments.
///
/// The service may hold locks that other streams need until it yields a chunk. So it is polled
/// until it does, even while the caller is not reading.
pub(crate) struct SegmentSource {
    segments: Segments,
    /// The start of the next segment, if that spans several chunks.
    started: BytesMut,
    /// The unsent part of the last chunk. It is not copied, so the chunk's memory stays charged to
    /// its owner.
    rest: Bytes,
    /// The end, which follows those bytes.
    end: Option<StreamEnd>,
    /// Whether an empty chunk ends a segment.
    pub(super) marks_pauses: bool,
    is_paused: bool,
}

impl SegmentSource {
    pub(crate) fn new(segments: Segments) -> Self {
        Self {
            segments,
            started: BytesMut::new(),
            rest: Bytes::new(),
            end: None,
            marks_pauses: false,
            is_paused: false,
        }
    }

    /// Returns whether all bytes that have arrived were taken.
    pub(crate) fn is_drained(&self) -> bool {
        self.started.is_empty() && self.rest.is_empty()
    }

    /// Takes up to one segment of the bytes that have arrived.
    pub(crate) fn take_ready(&mut self) -> Bytes {
        self.whole_segment().now_or_never().unwrap_or_else(|| self.take_started())
    }

    /// Waits until there are bytes to send, or the end.
    pub(crate) async fn fill(&mut self) {
        if self.started.is_empty() {
            self.next_chunk().await;
        }
    }

    /// Waits until `rest` has bytes, or a pause or the end has arrived.
    async fn next_chunk(&mut self) {
        while self.rest.is_empty() && self.end.is_none() && !self.is_paused {
            match self.segments.next().await {
                Some(Ok(chunk)) if chunk.is_empty() => {
                    self.is_paused = self.marks_pauses && !self.started.is_empty();
                }
                Some(Ok(chunk)) => self.rest = chunk,
                Some(Err(refusal)) if refusal.service_response.is_some() => {
                    self.end = Some(StreamEnd::Rejected(refusal));
                }
                Some(Err(refusal)) => self.end = Some(StreamEnd::Failed(refusal)),
                None => self.end = Some(StreamEnd::Complete),
            }
        }
    }

    /// Joins small chunks for the next segment, lets the service finish one more, and never returns.
    pub(crate) async fn read_ahead(&mut self) -> Infallible {
        self.next_chunk().await;
        while !self.rest.is_empty() && self.started.len() + self.rest.len() < BULK_MIN {
            self.started.extend_from_slice(&mem::take(&mut self.rest));
            self.next_chunk().await;
        }
        future::pending().await
    }

    /// Takes up to one segment of the bytes that arrive by `until`. Cancel safe.
    pub(crate) async fn gather(&mut self, until: Instant) -> Bytes {
        // A timer would wait for its next tick, which takes up to a millisecond.
        if until <= Instant::now() {
            return self.take_ready();
        }
        match in_time(|| until, || self.whole_segment()).await {
            Ok(body) => body,
            Err(_elapsed) => self.take_started(),
        }
    }

    /// Waits for a full segment. Only the last one before a pause or the end is shorter. Cancel safe.
    pub(crate) async fn whole_segment(&mut self) -> Bytes {
        loop {
            self.next_chunk().await;
            if self.started.is_empty() && self.rest.len() >= SEGMENT {
                return self.rest.split_to(SEGMENT);
            }
            let more = self.rest.split_to(self.rest.len().min(SEGMENT - self.started.len()));
            // Growing step by step would copy a large segment several times.
            if self.started.len() + more.len() >= SEGMENT / 16 {
                self.started.reserve(SEGMENT - self.started.len());
            }
            self.started.extend_from_slice(&more);
            if self.started.len() == SEGMENT || self.end.is_some() || self.is_paused {
                return self.take_started();
            }
        }
    }

    fn take_started(&mut self) -> Bytes {
        match mem::take(&mut self.started) {
            // The caller's buffers count only its length.
            short if short.len() < short.capacity() / 2 => Bytes::copy_from_slice(&short),
            body => body.freeze(),
        }
    }

    /// Returns whether a pause followed the segment that was just taken.
    pub(super) fn take_pause(&mut self) -> bool {
        mem::take(&mut self.is_paused)
    }

    /// Returns the end, once all bytes before it were taken.
    pub(crate) fn take_end(&mut self) -> Option<StreamEnd> {
        let is_drained = self.is_drained();
        self.end.take_if(|_| is_drained)
    }

    /// Drops the service's stream and its unsent bytes.
    pub(crate) fn close(&mut self, end: StreamEnd) {
        *self = Self { end: Some(end), ..Self::new(stream::empty().boxed()) };
    }
}

/// Maximum bytes in a segment's body, which bounds the data that is not sealed yet.
pub(crate) const SEGMENT: usize = limits::SEGMENT_BYTES_MAX as usize;

#[cfg(test)]
mod tests {
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn chunks_that_arrive_in_turn_during_a_commit_share_a_segment() {
        let chunks = stream::repeat(()).then(|()| yield_now()).map(|()| Ok(Bytes::from("abcd")));
        let mut source = SegmentSource::new(chunks.boxed());
        tokio::select! {
            never = source.read_ahead() => match never {},
            () = stream::iter(0..BULK_MIN).for_each(|_| yield_now()) => {}
        }
        assert_eq!(source.take_ready().len(), BULK_MIN);
    }
}
