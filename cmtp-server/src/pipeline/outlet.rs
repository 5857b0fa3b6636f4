//! The way of an answer to its caller. `cmtp-spec/spec/15-limits.md`.

use std::time::Duration;

use bytes::Bytes;
use cmtp_spec::CloseCode;
use quinn::{SendStream, VarInt};
use tokio::time::Instant;

use crate::clock::in_time;
use crate::pipeline::budget::RequestBudget;
use crate::pipeline::fault::{Fault, code};
use crate::refusal::Refusal;

/// Where a request came from, as its answer sees it.
pub(crate) struct Outlet<'a> {
    pub(crate) stream: &'a mut SendStream,
    /// For the caller to take an answer, or a piece of a streamed one.
    pub(crate) answer_timeout: Duration,
    /// Tells the door that the request only waits from now on.
    pub(crate) on_wait: &'a (dyn Fn() + Send + Sync),
}

impl Outlet<'_> {
    /// Writes an answer, or a piece of a streamed one.
    ///
    /// # Errors
    /// [`Fault::Timeout`] after the stream was reset; [`Fault::Gone`].
    pub(crate) async fn write(&mut self, bytes: Bytes) -> Result<(), Fault> {
        let ends = || Instant::now() + self.answer_timeout;
        match in_time(ends, self.stream.write_chunk(bytes)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_stopped_or_lost)) => Err(Fault::Gone),
            Err(_elapsed) => Err(reset_on_timeout(self.stream)),
        }
    }

    /// Waits until the caller wants no more of the answer.
    pub(crate) fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let stopped = self.stream.stopped();
        async {
            // That the connection is gone says the same.
            let _why = stopped.await;
        }
    }

    /// From now on the request waits for something that is yet to be, and takes no place from others.
    pub(crate) fn start_waiting(&self, share: &mut RequestBudget<'_>) -> Result<(), Refusal> {
        if !share.is_waiting {
            share.start_waiting()?;
            (self.on_wait)();
        }
        Ok(())
    }
}

/// [LIM-5] A node MUST reset the stream of an answer that its client does not take within `answer-timeout`.
pub(crate) fn reset_on_timeout(stream: &mut SendStream) -> Fault {
    // If the client closed it meanwhile there is nobody to tell.
    let _closed = stream.reset(VarInt::from(code(CloseCode::TIMEOUT)));
    Fault::Timeout
}
