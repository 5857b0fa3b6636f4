//! The charge for the buffers of a download, on its way from the service to the caller.

use std::time::Duration;

use bytes::Bytes;
use cmtp_server_store::share::pool::Portion;
use cmtp_spec::limits;
use hyper::body::{Body, Frame, Incoming};
use tokio::time::{Instant, timeout};

use crate::gate::{self, Gate};

/// [LIM-10] Reads a streamed body, but reads a fast one only with a reservation of `download-memory`.
///
/// Buffers fill only if the service is faster than the caller, so an event stream needs no reservation.
pub(super) struct Buffers {
    memory: Portion<'static>,
    /// The bytes that have arrived faster than [`SLOW_RATE`], up to `download-memory`.
    backlog: u64,
}

impl Buffers {
    /// Takes over the `memory` of the bytes that were `received` so far.
    pub(super) fn new(memory: Portion<'static>, received: &[Bytes]) -> Self {
        Self { memory, backlog: received.iter().map(|it| it.len() as u64).sum() }
    }

    /// Returns the next frame, once there is memory for it.
    pub(super) async fn next_frame(
        &mut self,
        gate: Option<&Gate>,
        body: &mut Incoming,
    ) -> Option<hyper::Result<Frame<Bytes>>> {
        let left = body.size_hint().exact();
        let bytes = match left {
            // The first bytes pass, because the caller gets the head only with them.
            Some(_) if self.backlog == 0 => 0,
            Some(left) => self.backlog.saturating_add(left).min(limits::DOWNLOAD_MEMORY),
            None if self.backlog > limits::SEGMENT_BYTES_MAX => limits::DOWNLOAD_MEMORY,
            None => 0,
        };
        let is_download = bytes > limits::SEGMENT_BYTES_MAX;
        self.memory.shrink_to(if is_download { bytes } else { 0 });
        if is_download {
            self.memory.reserve(bytes as usize).await;
        }
        let began = Instant::now();
        let frame = if is_download && left.is_none() {
            match timeout(PAUSE, gate::frame(gate, body)).await {
                Ok(frame) => frame,
                Err(_elapsed) => {
                    self.memory.clear();
                    gate::frame(gate, body).await
                }
            }
        } else {
            gate::frame(gate, body).await
        };
        if left.is_none() {
            let micros = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.backlog = self.backlog.saturating_sub(micros / (1_000_000 / SLOW_RATE));
        }
        if let Some(Ok(frame)) = &frame {
            let bytes = frame.data_ref().map_or(0, Bytes::len) as u64;
            self.backlog = (self.backlog + bytes).min(limits::DOWNLOAD_MEMORY);
        }
        frame
    }
}

/// Bytes per second, and several times the rate of a language model's events.
const SLOW_RATE: u64 = 250_000;
/// The time in which [`SLOW_RATE`] clears the largest backlog.
const PAUSE: Duration = Duration::from_secs(2);
