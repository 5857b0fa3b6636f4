//! The path of a response to its caller: `cmtp-spec/spec/15-limits.md`.

use std::mem;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cmtp_client_core::in_process::{LocalRequest, SealedPart};
use cmtp_codec::Frame;
use cmtp_server_store::clock::in_time;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{CloseCode, limits};
use quinn::{SendStream, VarInt};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::pipeline::budget::RequestBudget;
use crate::pipeline::fault::{Fault, code};
use crate::pipeline::stops::{StopSignal, Stops};
use crate::pipeline::windows::Windows;

/// The sending side of a request stream.
pub(crate) struct Outlet<'a> {
    pub(crate) caller: Recipient<'a>,
    /// Time for the caller to read each [`PIECE`] of a response.
    pub(crate) answer_timeout: Duration,
    /// Tells the listener that the request has started waiting.
    pub(crate) on_wait: &'a (dyn Fn() + Send + Sync),
}

/// The receiver of a response.
pub(crate) enum Recipient<'a> {
    /// A request stream, and the STOP frames and windows of its connection.
    Quic(&'a mut SendStream, &'a Stops, &'a Windows),
    /// The HTTPS listener.
    InNode(&'a LocalRequest),
    /// The HTTPS listener, which has missed a part and so must get no later one.
    Stalled(&'a LocalRequest),
    /// The request has no caller any more.
    Absent,
}

impl<'a> Outlet<'a> {
    /// Returns an outlet that accepts any response, and is never stopped.
    pub(crate) fn discarding() -> Self {
        Self { caller: Recipient::Absent, answer_timeout: Duration::ZERO, on_wait: &|| () }
    }

    /// Starts to accept a STOP frame for this stream.
    pub(crate) fn stop_signal(&self) -> StopSignal<'a> {
        match &self.caller {
            Recipient::Quic(stream, stops, _) => {
                stops.watch(VarInt::from(stream.id()).into_inner())
            }
            Recipient::InNode(request) | Recipient::Stalled(request) => {
                StopSignal::new(request.stop.clone())
            }
            Recipient::Absent => StopSignal::new(CancellationToken::new()),
        }
    }

    /// Sends layers and their seal. The HTTPS listener gets them as they are.
    ///
    /// # Errors
    /// As in [`Self::write`].
    pub(crate) async fn send(&mut self, part: SealedPart) -> Result<(), Fault> {
        let Recipient::InNode(request) = self.caller else { return self.write(encode(part)).await };
        let sent =
            in_time(|| Instant::now() + self.answer_timeout, || request.parts.send(part)).await;
        sent.map_err(|_elapsed| self.give_up())?.map_err(|_closed| Fault::Gone)
    }

    /// Sends nothing more to the HTTPS listener, whose client then gets a body that is cut.
    pub(crate) const fn give_up(&mut self) -> Fault {
        if let Recipient::InNode(request) = self.caller {
            self.caller = Recipient::Stalled(request);
        }
        Fault::Timeout
    }

    /// Writes the frames of a response, or of one piece of a streamed response.
    ///
    /// # Errors
    /// [`Fault::Timeout`] if the caller is too slow, which resets the stream. [`Fault::Gone`] if
    /// the caller has left.
    pub(crate) async fn write(&mut self, mut bytes: Bytes) -> Result<(), Fault> {
        let ends = || Instant::now() + self.answer_timeout;
        let (stream, windows) = match &mut self.caller {
            Recipient::Quic(stream, _, windows) => (stream, windows),
            // [IDM-12] It never sends an id twice, and so gets no recorded response.
            Recipient::InNode(_) => return Err(Fault::Internal),
            Recipient::Stalled(_) => return Err(Fault::Timeout),
            Recipient::Absent => return Ok(()),
        };
        while !bytes.is_empty() {
            let piece =
                if bytes.len() < 2 * PIECE { mem::take(&mut bytes) } else { bytes.split_to(PIECE) };
            let length = piece.len();
            match in_time(ends, || stream.write_chunk(piece)).await {
                Ok(Ok(())) => windows.sent(length),
                Ok(Err(_stopped_or_lost)) => return Err(Fault::Gone),
                Err(_elapsed) => return Err(reset_on_timeout(stream)),
            }
        }
        Ok(())
    }

    /// Waits until the caller stops the stream.
    pub(crate) fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        let (stopped, parts) = match &self.caller {
            Recipient::Quic(stream, ..) => (Some(stream.stopped()), None),
            Recipient::InNode(request) | Recipient::Stalled(request) => {
                (None, Some(request.parts.clone()))
            }
            Recipient::Absent => (None, None),
        };
        async {
            match (stopped, parts) {
                // A lost connection counts as a stop.
                (Some(stopped), _) => drop(stopped.await),
                (_, Some(parts)) => parts.closed().await,
                _ => std::future::pending().await,
            }
        }
    }

    /// Returns the request, if its caller is the HTTPS listener.
    pub(crate) const fn in_node(&self) -> Option<&'a LocalRequest> {
        match self.caller {
            Recipient::InNode(request) | Recipient::Stalled(request) => Some(request),
            _ => None,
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

fn encode(SealedPart { links, secrets, seal, is_final }: SealedPart) -> Bytes {
    let bodies: usize = links.iter().filter_map(|link| Some(link.layer()?.data()?.len())).sum();
    let mut frames = BytesMut::with_capacity(bodies + FRAMING);
    // [FRM-22] SECRETS comes first in a response.
    if !secrets.is_empty() {
        Frame::Secrets(secrets).encode(&mut frames);
    }
    links.iter().for_each(|link| link.encode(&mut frames));
    if is_final { Frame::Seal(seal) } else { Frame::Interim(seal) }.encode(&mut frames);
    frames.freeze()
}

/// [LIM-5] Resets the stream of a response that the client did not read within `answer-timeout`.
pub(crate) fn reset_on_timeout(stream: &mut SendStream) -> Fault {
    // The client may have closed the stream already.
    let _closed = stream.reset(VarInt::from(code(CloseCode::TIMEOUT)));
    Fault::Timeout
}

/// The number of bytes that a caller must read within each `answer-timeout`.
const PIECE: usize = limits::SEGMENT_BYTES_MAX as usize;
/// The bytes of a segment's frames and its seal, without the body.
const FRAMING: usize = 1024;
