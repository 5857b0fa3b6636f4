//! Reads a request up to its end or an early rejection: `cmtp-spec/spec/09-quic.md`.

use cmtp_codec::http::Secrets;
use cmtp_codec::input::is_duplex;
use cmtp_codec::mesh::FORWARDED_LAYERS;
use cmtp_codec::{Assembler, Auth, DecodeErrorKind, Frame, FrameReader, Layer, Link, Part, Source};
use cmtp_server_store::clock::in_time;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::connection::MemoryPermit;
use cmtp_spec::{FrameType, Status, binding};
use quinn::RecvStream;
use tokio::time::Instant;

use crate::limits::Limits;
use crate::pipeline::admit::RequestHead;
use crate::pipeline::budget::RequestBudget;
use crate::pipeline::fault::Fault;
use crate::quic::deadline::ReadDeadline;
use crate::quic::state::ConnectionState;

/// A reader for one request.
pub(crate) struct Incoming<'a, 'n> {
    recv: &'a mut RecvStream,
    limits: &'n Limits,
    state: &'a ConnectionState,
    head_memory: MemoryPermit<'a>,
    pub(super) share: &'a mut RequestBudget<'n>,
    reader: FrameReader,
    assembler: Assembler,
    auth: Option<Auth>,
    origin: Option<Box<Link>>,
    /// The layers after the origin, which only a link carries.
    forwarded: Vec<Link>,
    secrets: Secrets,
    body_max: u64,
    body_length: u64,
    deadline: ReadDeadline,
    has_waited: bool,
}

impl<'a, 'n> Incoming<'a, 'n> {
    /// Creates a reader for `recv`. The body's memory stays charged to `share` after reading.
    pub(crate) fn new(
        recv: &'a mut RecvStream,
        limits: &'n Limits,
        body_max: u64,
        state: &'a ConnectionState,
        share: &'a mut RequestBudget<'n>,
    ) -> Self {
        let assembler = Assembler::new(Source::Request, body_max);
        Self {
            recv,
            limits,
            state,
            head_memory: state.heads.hold(),
            share,
            reader: FrameReader::default(),
            assembler: if state.credentials.peer.is_some() {
                assembler.on_link()
            } else {
                assembler
            },
            auth: None,
            origin: None,
            forwarded: Vec::new(),
            secrets: Secrets::default(),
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

    /// Whether the reader has waited for data or memory since the head was read.
    pub(crate) const fn has_waited(&self) -> bool {
        self.has_waited
    }

    /// Returns the request's head.
    pub(crate) fn head(&self) -> Result<RequestHead<'_>, Fault> {
        let origin =
            self.origin.as_deref().and_then(Link::layer).or_else(|| self.assembler.open_layer());
        Ok(RequestHead { auth: self.auth.as_ref(), origin: origin.ok_or(Fault::Internal)? })
    }

    /// Reads until the body has ended or exceeds `bytes`, and returns whether it does.
    pub(crate) async fn has_body_above(&mut self, bytes: u64) -> Result<bool, Fault> {
        while self.assembler.open_layer().is_some() && self.body_length <= bytes.min(self.body_max)
        {
            if !self.take_frame()? && !self.read().await? {
                return Err(Fault::Malformed(DecodeErrorKind::EndsEarly));
            }
        }
        Ok(self.body_length > bytes)
    }

    /// Lowers the body limit for this request.
    pub(crate) fn limit_body(&mut self, body_max: u64) {
        self.body_max = self.body_max.min(body_max);
    }

    /// Reads the rest of the request, and returns the origin and any new rejection.
    ///
    /// The body of a rejected request is not awaited.
    pub(crate) async fn read_rest(
        &mut self,
        is_rejected: bool,
    ) -> Result<(Box<Link>, Option<Refusal>), Fault> {
        loop {
            if let Some(open) = self.assembler.open_layer() {
                let too_large = self.body_length > self.body_max;
                // [QUI-17] A node MAY reject an origin with a body before END arrives.
                if is_rejected || too_large {
                    let mut origin = open.clone();
                    origin.close_unread();
                    // [LIM-2] A body above the node's limit MAY be rejected with status 413.
                    let refusal = too_large.then(|| body_too_large(self.body_max));
                    return Ok((Box::new(origin.into()), refusal));
                }
            }
            // [DUP-2] A node MUST NOT wait for FIN after the origin of a duplex call.
            if self.has_duplex_head() || !self.take_frame()? && !self.read().await? {
                break;
            }
        }
        // [QUI-16] A node MUST NOT act on an origin before all of its layer arrived, and FIN.
        self.assembler.finish()?;
        Ok((self.origin.take().ok_or(Fault::Internal)?, None))
    }

    /// Returns whether the origin of a duplex call has arrived, with its secret headers.
    fn has_duplex_head(&self) -> bool {
        let origin = self.origin.as_deref().and_then(Link::layer).filter(|it| is_duplex(it));
        origin.is_some_and(|origin| {
            !self.secrets.is_empty()
                || origin.literal(binding::HTTP_SECRETS).is_none_or(str::is_empty)
        })
    }

    /// Returns the reader for the frames that follow the origin of a duplex call.
    pub(crate) fn take_frames(&mut self) -> FrameReader {
        std::mem::take(&mut self.reader).with_input()
    }

    /// [MSH-9] Reads the rest of a request on a link.
    /// Also returns [`Self::is_first_attempt`].
    pub(crate) async fn read_forwarded(
        mut self,
    ) -> Result<([Layer; FORWARDED_LAYERS], bool), Fault> {
        while self.body_length <= self.body_max && (self.take_frame()? || self.read().await?) {}
        // A forwarder knows the limit from SETTINGS.
        if self.body_length > self.body_max {
            return Err(DecodeErrorKind::LimitExceeded.into());
        }
        self.assembler.finish()?;
        let layer = |link| match link {
            Link::Layer(layer) => Some(layer),
            Link::Core(_) => None,
        };
        let is_first_attempt = self.is_first_attempt();
        let links = self.origin.map(|origin| *origin).into_iter().chain(self.forwarded);
        let layers: Vec<_> = links.filter_map(layer).collect();
        Ok((layers.try_into().map_err(|_incomplete| Fault::Internal)?, is_first_attempt))
    }

    /// Returns the secret headers of a request that has been read.
    pub(crate) fn take_secrets(&mut self) -> Secrets {
        std::mem::take(&mut self.secrets)
    }

    /// Returns whether the request had a FIRST frame.
    pub(crate) const fn is_first_attempt(&self) -> bool {
        self.assembler.is_first_attempt()
    }

    /// Processes the next frame. Returns `false` if it is incomplete.
    fn take_frame(&mut self) -> Result<bool, Fault> {
        let frame = match self.reader.next_frame() {
            Ok(Some(frame)) => frame,
            Ok(None) => return Ok(false),
            Err(error) => return Err(Fault::Malformed(error.kind)),
        };
        if let Frame::Body(data) = &frame {
            self.body_length += data.len() as u64;
            if self.body_length > self.body_max && self.assembler.open_layer().is_some() {
                // Bypass the assembler, which would reset the stream instead of sending a 413.
                return Ok(true);
            }
        }
        match self.assembler.take(frame)? {
            Some(Part::Auth(auth)) => self.auth = Some(auth),
            Some(Part::Link(link)) if self.origin.is_some() => self.forwarded.push(*link),
            Some(Part::Link(origin)) => self.origin = Some(origin),
            Some(Part::Secrets(secrets)) => self.secrets = secrets,
            _ => {}
        }
        Ok(true)
    }

    /// Waits for more bytes. Returns `false` at the end of the stream.
    async fn read(&mut self) -> Result<bool, Fault> {
        self.reserve_memory().await?;
        let ends = || {
            self.has_waited = true;
            self.deadline.expires_at(self.assembler.open_layer().is_some())
        };
        match in_time(ends, || self.recv.read_chunk(READ_MAX, true)).await {
            Ok(Ok(Some(chunk))) => {
                self.deadline.received(chunk.bytes.len(), Instant::now, self.limits);
                self.state.windows.received(chunk.bytes.len());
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

    /// [LIM-10] Reserves memory for the data so far and for the incomplete frame.
    ///
    /// While this waits, the stream is not read and QUIC flow control blocks the sender.
    async fn reserve_memory(&mut self) -> Result<(), Fault> {
        let frame = self.reader.next_length().unwrap_or_default();
        if frame == 0 && self.body_length == 0 {
            return Ok(());
        }
        let mut wait_start = None;
        let mut pause = None;
        let state = self.state;
        let ends = || {
            wait_start = Some(Instant::now());
            pause = state.windows.pause(self.limits.stream_window);
            self.deadline.expires_at(false)
        };
        let reserved = if self.origin.is_some() || self.assembler.open_layer().is_some() {
            let body = usize::try_from(self.body_length).unwrap_or(usize::MAX);
            // A complete body must not wait for memory just to read its END.
            let more = if self.reader.next_type() == Some(FrameType::END) { 0 } else { frame };
            in_time(ends, || self.share.reserve_body(body.saturating_add(more))).await
        } else {
            // Reserve the whole frame, so that two half-read heads cannot deadlock.
            in_time(ends, || self.head_memory.reserve(frame)).await
        };
        drop(pause);
        if let Some(wait_start) = wait_start {
            self.has_waited = true;
            self.deadline.paused(wait_start.elapsed());
        }
        reserved.map_err(|_elapsed| Fault::Timeout)
    }
}

fn body_too_large(body_max: u64) -> Refusal {
    let detail = format!("the body exceeds this node's limit of {body_max} bytes");
    Refusal::new(Status::BODY_TOO_LARGE, detail)
}

/// Maximum bytes read from a stream at a time, so that one stream does not stall the others. It
/// also bounds what a stream holds beyond its reservation.
const READ_MAX: usize = 64 * 1024;
