//! The send side of a request stream: AUTH, the origin and SECRETS. See `cmtp-spec/spec/09-quic.md`.

use std::mem;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cmtp_base::runtime;
use cmtp_codec::http::Secrets;
use cmtp_codec::{Body, End, Frame};
use cmtp_spec::{CloseCode, limits};
use quinn::{SendStream, WriteError};

use crate::message::error::CallError;
use crate::message::input::InputReceiver;
use crate::message::request::PreparedRequest;
use crate::quic;
use crate::quic::pieces::PieceWriter;

/// An outgoing request, encoded incrementally.
#[derive(Debug)]
pub(crate) struct Outgoing {
    /// `None` once `pieces` has it.
    stream: Option<SendStream>,
    id: u64,
    input: Option<Arc<InputReceiver>>,
    pieces: Option<PieceWriter>,
    /// Encoded bytes that QUIC has not accepted yet.
    ready: Bytes,
    /// Body bytes that are not encoded yet.
    rest: Bytes,
    /// The END frame that follows the body.
    end: Option<End>,
    secrets: Option<Arc<Secrets>>,
    started: bool,
    done: bool,
}

impl Outgoing {
    pub(crate) fn new(
        stream: SendStream,
        auth: Option<Bytes>,
        is_first: bool,
        request: &PreparedRequest,
    ) -> Self {
        let origin = request.origin();
        let secrets = request.secrets.clone();
        // [QUI-9] AUTH, if it is sent, MUST be the first frame. A client without a token sends
        // none.
        let auth = auth.unwrap_or_default();
        let mut ready = BytesMut::with_capacity(
            auth.len() + HEAD + origin.data().map_or(0, Bytes::len).min(WRITE_SIZE),
        );
        ready.extend_from_slice(&auth);
        if is_first {
            Frame::First.encode(&mut ready);
        }
        origin.encode_head(&mut ready);
        let (rest, end) = match &origin.body {
            Body::Present { salt, data } => {
                let body = Body::Present { salt: *salt, data: Bytes::new() };
                (data.clone(), Some(End { body, signature: origin.signature }))
            }
            _ => (Bytes::new(), None),
        };
        let mut outgoing = Self {
            id: quinn::VarInt::from(stream.id()).into_inner(),
            stream: Some(stream),
            input: request.input.clone(),
            pieces: None,
            ready: Bytes::new(),
            rest,
            end,
            secrets,
            started: false,
            done: false,
        };
        outgoing.encode(ready);
        outgoing
    }

    /// Returns the stream id, as GOAWAY uses it.
    pub(crate) const fn id(&self) -> u64 {
        self.id
    }

    /// Returns the body of the oldest piece of input whose layer has not come back.
    pub(crate) fn take_sent(&mut self) -> Option<Body> {
        self.pieces.as_mut()?.take_sent()
    }

    /// Returns whether a write has been attempted.
    pub(crate) const fn has_started(&self) -> bool {
        self.started
    }

    /// Returns whether everything but the input was sent, or the stream was stopped.
    pub(crate) const fn is_done(&self) -> bool {
        self.done
    }

    /// Writes as much as QUIC accepts. Cancel safe.
    pub(crate) async fn advance(&mut self) -> Result<(), CallError> {
        self.started = true;
        let stream = self.stream.as_mut().ok_or(CallError::Lost)?;
        match stream.write_chunks(std::slice::from_mut(&mut self.ready)).await {
            Ok(_) => {}
            // [QUI-17] The node stopped the stream. Its response gives the reason.
            Err(WriteError::Stopped(_)) => {
                self.done = true;
                return Ok(());
            }
            Err(WriteError::ConnectionLost(error)) => return Err(CallError::Connection(error)),
            Err(WriteError::ClosedStream | WriteError::ZeroRttRejected) => {
                return Err(CallError::Lost);
            }
        }
        if !self.ready.is_empty() {
            return Ok(());
        }
        if self.end.is_some() {
            self.encode(BytesMut::new());
            // One stream could take all of the connection's credit, and starve the other requests.
            runtime::yield_now().await;
            return Ok(());
        }
        match self.input.take() {
            Some(input) => self.pieces = self.stream.take().map(|it| PieceWriter::start(it, input)),
            // This fails harmlessly if the node has stopped the stream.
            None => _ = stream.finish(),
        }
        self.done = true;
        Ok(())
    }

    pub(crate) fn reset(&mut self, code: CloseCode) {
        self.done = true;
        // This fails harmlessly if the stream is already closed.
        let _over = self.stream.as_mut().map(|stream| stream.reset(quic::varint(code)));
        self.pieces = None;
    }

    /// Appends the next frames to `out` and queues the result for sending.
    fn encode(&mut self, mut out: BytesMut) {
        while !self.rest.is_empty() && out.len() < WRITE_SIZE {
            let frame = self.rest.split_to(self.rest.len().min(BODY_FRAME));
            Frame::Body(frame).encode(&mut out);
        }
        if self.rest.is_empty()
            && let Some(end) = mem::take(&mut self.end)
        {
            Frame::End(end).encode(&mut out);
        }
        // [FRM-22] SECRETS comes last in a request.
        if let Some(secrets) = self.secrets.take_if(|_| self.end.is_none()) {
            Frame::Secrets(Arc::unwrap_or_clone(secrets)).encode(&mut out);
        }
        self.ready = out.freeze();
    }
}

/// Typical size of an origin without its body, in bytes.
const HEAD: usize = 320;
/// Maximum payload of a BODY frame, in bytes.
const BODY_FRAME: usize = limits::BODY_FRAME_MAX as usize;
/// Write size. Four BODY frames fill packets and use little memory.
const WRITE_SIZE: usize = 4 * BODY_FRAME;
