//! One request and its response on a QUIC stream. See `cmtp-spec/spec/09-quic.md`.

use bytes::Bytes;
use cmtp_codec::{Assembler, Body, DecodeError, DecodeErrorKind, FrameReader, Part, Seal, Source};
use cmtp_spec::CloseCode;
use futures::FutureExt;
use quinn::{ReadError, RecvStream};

use crate::message::error::CallError;
use crate::quic;
use crate::quic::outgoing::Outgoing;

/// Memory limits for a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseLimits {
    /// Maximum size of one body, in bytes.
    pub(crate) body_max: u64,
    /// Maximum size of a whole response, or of the unsealed part of a stream, in bytes.
    pub(crate) answer_max: u64,
}

/// A request stream. Dropping it before the exchange is complete cancels the request.
#[derive(Debug)]
pub(crate) struct Exchange {
    outgoing: Outgoing,
    incoming: Incoming,
    over: bool,
}

impl Exchange {
    pub(crate) fn new(outgoing: Outgoing, recv: RecvStream, limits: ResponseLimits) -> Self {
        Self { outgoing, incoming: Incoming::new(recv, limits), over: false }
    }

    /// Returns the stream id, as GOAWAY uses it.
    pub(crate) const fn id(&self) -> u64 {
        self.outgoing.id()
    }

    /// Returns whether QUIC has the whole request, or the node wants no more of it.
    pub(crate) const fn is_sent(&self) -> bool {
        self.outgoing.is_done()
    }

    /// Returns the body of the oldest piece of input whose layer has not come back.
    pub(crate) fn take_sent(&mut self) -> Option<Body> {
        self.outgoing.take_sent()
    }

    /// Continues sending while it waits for the next part of the response. The seal is returned
    /// only after the stream has ended cleanly.
    ///
    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Part, CallError> {
        let part = loop {
            // No response can precede the first write, which usually sends the whole request.
            if !self.outgoing.has_started()
                && let Some(Err(error)) = self.outgoing.advance().now_or_never()
            {
                break Err(error);
            }
            if self.outgoing.is_done() {
                break self.incoming.next().await;
            }
            tokio::select! {
                biased;
                // [QUI-17] The client MUST accept an early response, whether or not it has sent
                // everything.
                part = self.incoming.next() => break part,
                sent = self.outgoing.advance() => {
                    if let Err(error) = sent {
                        break Err(error);
                    }
                }
            }
        };
        match &part {
            Ok(Part::Seal(_)) => self.over = self.outgoing.is_done(),
            Ok(_) => {}
            Err(error) => self.reset(error.close_code()),
        }
        part
    }

    /// Restores the full byte budget, after the data so far was sealed and dropped.
    pub(crate) const fn reset_budget(&mut self) {
        self.incoming.budget = self.incoming.answer_max;
    }

    /// Resets the stream in both directions.
    pub(crate) fn reset(&mut self, code: CloseCode) {
        self.over = true;
        // [QUI-8] An error on a request stream ends that stream, in both directions, with the code
        // that names it.
        self.outgoing.reset(code);
        // This fails harmlessly if the stream is already closed.
        let _over = self.incoming.stream.stop(quic::varint(code));
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if !self.over {
            self.reset(CloseCode::CANCELLED);
        }
    }
}

/// The receive side of a request stream.
#[derive(Debug)]
struct Incoming {
    stream: RecvStream,
    reader: FrameReader,
    assembler: Assembler,
    answer_max: u64,
    budget: u64,
    sealed: Option<Box<Seal>>,
}

impl Incoming {
    fn new(stream: RecvStream, limits: ResponseLimits) -> Self {
        Self {
            stream,
            reader: FrameReader::new(0),
            assembler: Assembler::new(Source::Answer, limits.body_max),
            answer_max: limits.answer_max,
            budget: limits.answer_max,
            sealed: None,
        }
    }

    async fn next(&mut self) -> Result<Part, CallError> {
        loop {
            let layer = self.assembler.number();
            let malformed = |error| CallError::Malformed { layer, error };
            let start = self.reader.offset();
            let here = |kind: DecodeErrorKind| malformed(DecodeError { kind, offset: start });
            if let Some(frame) = self.reader.next_frame().map_err(malformed)? {
                match self.assembler.take(frame).map_err(here)? {
                    Some(Part::Seal(seal)) => self.sealed = Some(seal),
                    Some(part) => return Ok(part),
                    None => {}
                }
                continue;
            }
            let Some(chunk) = read(&mut self.stream).await? else { return self.end() };
            // [LIM-1] A receiver MUST check each limit before it allocates memory for an announced
            // length.
            self.budget = self
                .budget
                .checked_sub(chunk.len() as u64)
                .ok_or(CallError::TooLarge { max: self.answer_max })?;
            self.reader.push_bytes(chunk);
        }
    }

    fn end(&mut self) -> Result<Part, CallError> {
        match self.sealed.take() {
            // [QUI-19] A frame after SEAL MUST be treated as an error.
            Some(_) if self.reader.is_within_frame() => Err(CallError::Malformed {
                layer: self.assembler.number(),
                error: DecodeError {
                    kind: DecodeErrorKind::AfterSeal,
                    offset: self.reader.offset(),
                },
            }),
            Some(seal) => Ok(Part::Seal(seal)),
            // [QUI-18] A response that ends before SEAL MUST be treated as lost.
            None => Err(CallError::Lost),
        }
    }
}

async fn read(stream: &mut RecvStream) -> Result<Option<Bytes>, CallError> {
    match stream.read_chunk(READ_SIZE, true).await {
        Ok(chunk) => Ok(chunk.map(|chunk| chunk.bytes)),
        Err(ReadError::Reset(code)) => Err(CallError::Reset(quic::received(code))),
        Err(ReadError::ConnectionLost(error)) => Err(CallError::Connection(error)),
        Err(_) => Err(CallError::Lost),
    }
}

/// Read size in bytes. The reader buffers at most this much plus one frame.
const READ_SIZE: usize = 65_536;
