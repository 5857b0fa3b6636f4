//! A request as it comes in, up to its end or an early refusal. `cmtp-spec/spec/09-quic.md`.

use cmtp_codec::{Assembler, Auth, DecodeErrorKind, Frame, FrameReader, Link, Part, Source};
use cmtp_spec::{FrameType, Status};
use quinn::RecvStream;
use tokio::time::Instant;

use crate::clock::in_time;
use crate::doors::quic::deadline::ReadDeadline;
use crate::doors::quic::state::ConnectionState;
use crate::limits::Limits;
use crate::pipeline::admit::RequestHead;
use crate::pipeline::budget::{MemoryPermit, RequestBudget};
use crate::pipeline::fault::Fault;
use crate::refusal::Refusal;
use crate::share::pool::Portion;

/// The request as it comes in.
pub(crate) struct Incoming<'a, 'n> {
    recv: &'a mut RecvStream,
    limits: &'n Limits,
    state: &'a ConnectionState,
    head_memory: MemoryPermit<'a>,
    body_memory: &'a mut Portion<'n>,
    reader: FrameReader,
    assembler: Assembler,
    auth: Option<Auth>,
    origin: Option<Box<Link>>,
    body_max: u64,
    body_length: u64,
    deadline: ReadDeadline,
    has_waited: bool,
}

impl<'a, 'n> Incoming<'a, 'n> {
    /// Begins to read `recv`; what the body takes of the node's memory stays in `share` when the request is read.
    pub(crate) fn new(
        recv: &'a mut RecvStream,
        limits: &'n Limits,
        body_max: u64,
        state: &'a ConnectionState,
        share: &'a mut RequestBudget<'n>,
    ) -> Self {
        Self {
            recv,
            limits,
            state,
            head_memory: state.heads.hold(),
            body_memory: &mut share.body,
            reader: FrameReader::default(),
            assembler: Assembler::new(Source::Request, body_max),
            auth: None,
            origin: None,
            body_max,
            body_length: 0,
            deadline: ReadDeadline::new(Instant::now(), limits),
            has_waited: false,
        }
    }

    /// Reads up to the origin's LAYER frame.
    pub(crate) async fn read_head(&mut self) -> Result<(), Fault> {
        while self.origin.is_none() && self.assembler.open_layer().is_none() {
            if !self.take_frame()? && !self.read().await? {
                // [QUI-18] A stream that ends before an origin is malformed.
                return Err(Fault::Malformed(DecodeErrorKind::EndsEarly));
            }
        }
        let length = self.head_memory.bytes();
        self.head_memory.clear();
        self.state.take_turn(length).await;
        self.deadline.head_received(Instant::now(), self.limits);
        self.has_waited = false;
        Ok(())
    }

    /// Whether bytes or room were waited for since the head was read.
    pub(crate) const fn has_waited(&self) -> bool {
        self.has_waited
    }

    /// AUTH, if it came, and the origin, perhaps without its body yet.
    pub(crate) fn head(&self) -> Result<RequestHead<'_>, Fault> {
        let origin =
            self.origin.as_deref().and_then(Link::layer).or_else(|| self.assembler.open_layer());
        Ok(RequestHead { auth: self.auth.as_ref(), origin: origin.ok_or(Fault::Internal)? })
    }

    /// Takes a smaller body than the node's limit.
    pub(crate) fn limit_body(&mut self, body_max: u64) {
        self.body_max = self.body_max.min(body_max);
    }

    /// Reads the rest of the request, unless it is refused and its body is still to come: the origin, and a refusal that came up.
    pub(crate) async fn read_rest(
        &mut self,
        is_rejected: bool,
    ) -> Result<(Box<Link>, Option<Refusal>), Fault> {
        loop {
            if let Some(open) = self.assembler.open_layer() {
                let too_large = self.body_length > self.body_max;
                // [QUI-17] A node MAY refuse an origin with a body before END came.
                if is_rejected || too_large {
                    let mut origin = open.clone();
                    origin.close_unread();
                    // [LIM-2] A body above the node's limit MAY be refused with status 413 instead.
                    let refusal = too_large.then(|| body_too_large(self.body_max));
                    return Ok((Box::new(origin.into()), refusal));
                }
            }
            if !self.take_frame()? && !self.read().await? {
                break;
            }
        }
        // [QUI-16] A node MUST NOT act on an origin before all of its layer arrived, and FIN.
        self.assembler.finish()?;
        Ok((self.origin.take().ok_or(Fault::Internal)?, None))
    }

    /// Takes the next frame; `false` where it is not whole yet.
    fn take_frame(&mut self) -> Result<bool, Fault> {
        let frame = match self.reader.next_frame() {
            Ok(Some(frame)) => frame,
            Ok(None) => return Ok(false),
            Err(error) => return Err(Fault::Malformed(error.kind)),
        };
        if let Frame::Body(data) = &frame {
            self.body_length += data.len() as u64;
            if self.body_length > self.body_max && self.assembler.open_layer().is_some() {
                // It gets a refusal, where the assembler would end its stream.
                return Ok(true);
            }
        }
        match self.assembler.take(frame)? {
            Some(Part::Auth(auth)) => self.auth = Some(auth),
            Some(Part::Link(origin)) => self.origin = Some(origin),
            _ => {}
        }
        Ok(true)
    }

    /// Waits for more bytes; `false` at the end of the stream.
    async fn read(&mut self) -> Result<bool, Fault> {
        self.reserve_memory().await?;
        let ends = || {
            self.has_waited = true;
            self.deadline.expires_at(self.assembler.open_layer().is_some())
        };
        match in_time(ends, self.recv.read_chunk(READ_MAX, true)).await {
            Ok(Ok(Some(chunk))) => {
                self.deadline.received(chunk.bytes.len(), self.limits);
                self.reader.push_bytes(chunk.bytes);
                Ok(true)
            }
            Ok(Ok(None)) if self.reader.is_within_frame() => {
                Err(Fault::Malformed(DecodeErrorKind::EndsEarly))
            }
            Ok(Ok(None)) => Ok(false),
            Ok(Err(_reset_or_lost)) => Err(Fault::Gone),
            Err(_elapsed) => Err(Fault::Timeout),
        }
    }

    /// [LIM-10] Waits until there is room for what is kept, and for the frame that is not whole yet; meanwhile the
    /// stream is not read on, and QUIC's flow control holds its sender.
    async fn reserve_memory(&mut self) -> Result<(), Fault> {
        let frame = self.reader.next_length().unwrap_or_default();
        if frame == 0 && self.body_length == 0 {
            return Ok(());
        }
        let mut wait_start = None;
        let ends = || {
            wait_start = Some(Instant::now());
            self.deadline.expires_at(false)
        };
        let reserved = if self.origin.is_some() || self.assembler.open_layer().is_some() {
            let body = usize::try_from(self.body_length).unwrap_or(usize::MAX);
            // A body that is there waits for nobody to have its END read.
            let more = if self.reader.next_type() == Some(FrameType::END) { 0 } else { frame };
            in_time(ends, self.body_memory.reserve(body.saturating_add(more))).await
        } else {
            // By the whole frame, so that no two heads wait for each other with a half of their own in hand.
            in_time(ends, self.head_memory.reserve(frame)).await
        };
        if let Some(wait_start) = wait_start {
            self.has_waited = true;
            self.deadline.paused(wait_start.elapsed());
        }
        reserved.map_err(|_elapsed| Fault::Timeout)
    }
}

fn body_too_large(body_max: u64) -> Refusal {
    let detail = format!("this node takes bodies of up to {body_max} bytes");
    Refusal::new(Status::BODY_TOO_LARGE, detail)
}

/// Bytes taken from a stream at a time: a few datagrams' worth, so that one stream does not hold up the others. Beyond
/// what it has room for a stream holds no more than this.
const READ_MAX: usize = 64 * 1024;
