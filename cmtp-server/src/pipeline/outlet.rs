//! The path of a response to its caller: `cmtp-spec/spec/15-limits.md`.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use cmtp_spec::{CloseCode, limits};
use quinn::{SendStream, VarInt};
use tokio::time::Instant;

use crate::clock::in_time;
use crate::pipeline::budget::RequestBudget;
use crate::pipeline::fault::{Fault, code};
use crate::pipeline::stops::{StopSignal, Stops};
use crate::refusal::Refusal;

/// The sending side of a request stream.
pub(crate) struct Outlet<'a> {
    /// `None` if the request has no caller any more.
    pub(crate) stream: Option<&'a mut SendStream>,
    /// Time for the caller to read each [`PIECE`] of a response.
    pub(crate) answer_timeout: Duration,
    /// Tells the listener that the request has started waiting.
    pub(crate) on_wait: &'a (dyn Fn() + Send + Sync),
    pub(crate) stops: &'a Stops,
}

impl<'a> Outlet<'a> {
    /// Returns an outlet that accepts any response, and is never stopped.
    pub(crate) fn discarding(stops: &'a Stops) -> Self {
        Self { stream: None, answer_timeout: Duration::ZERO, on_wait: &|| (), stops }
    }

    /// Starts to accept a STOP frame for this stream.
    pub(crate) fn stop_signal(&self) -> StopSignal<'a> {
        self.stops.watch(self.stream.as_ref().map_or(0, |it| VarInt::from(it.id()).into_inner()))
    }

    /// Writes a response, or one piece of a streamed response.
    ///
    /// # Errors
    /// [`Fault::Timeout`] if the caller is too slow, which resets the stream. [`Fault::Gone`] if
    /// the caller has left.
    pub(crate) async fn write(&mut self, mut bytes: Bytes) -> Result<(), Fault> {
        let Some(stream) = self.stream.as_deref_mut() else { return Ok(()) };
        let ends = || Instant::now() + self.answer_timeout;
        while !bytes.is_empty() {
            let piece =
                if bytes.len() < 2 * PIECE { mem::take(&mut bytes) } else { bytes.split_to(PIECE) };
            match in_time(ends, stream.write_chunk(piece)).await {
                Ok(Ok(())) => {}
                Ok(Err(_stopped_or_lost)) => return Err(Fault::Gone),
                Err(_elapsed) => return Err(reset_on_timeout(stream)),
            }
        }
        Ok(())
    }

    /// Waits until the caller stops the stream.
    pub(crate) fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let stopped = self.stream.as_ref().map(|stream| stream.stopped());
        async {
            let Some(stopped) = stopped else { return std::future::pending().await };
            // A lost connection counts as a stop.
            let _why = stopped.await;
        }
    }

    /// Moves the request from the in-flight pool to the waiting pool, while it waits for a future
    /// event.
    pub(crate) fn start_waiting(&self, share: &mut RequestBudget<'_>) -> Result<(), Refusal> {
        if !share.is_waiting {
            share.start_waiting()?;
            (self.on_wait)();
        }
        Ok(())
    }
}

/// [LIM-5] Resets the stream of a response that the client did not read within `answer-timeout`.
pub(crate) fn reset_on_timeout(stream: &mut SendStream) -> Fault {
    // The client may have closed the stream already.
    let _closed = stream.reset(VarInt::from(code(CloseCode::TIMEOUT)));
    Fault::Timeout
}

/// The bytes that count as progress.
const PIECE: usize = limits::SEGMENT_BYTES_MAX as usize;
