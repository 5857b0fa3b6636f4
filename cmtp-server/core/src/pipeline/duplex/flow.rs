//! The two directions of a duplex call, which share their seals.

use std::future::pending;
use std::pin::pin;

use bytes::{Bytes, BytesMut};
use cmtp_base::text::format_duration;
use cmtp_client_core::in_process::InputReceiver;
use cmtp_codec::Frame;
use cmtp_codec::input::SignedPiece;
use cmtp_server_store::clock;
use cmtp_server_store::refusal::{Refusal, upload_too_large};
use cmtp_server_store::share::seals::SealPace;
use cmtp_spec::{Status, limits};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::pipeline::duplex::credit::Credits;
use crate::pipeline::fault::Fault;
use crate::pipeline::response::ResponseBuilder;
use crate::pipeline::stream::{
    GONE, OVER_QUOTA, SEGMENT, SegmentSource, StreamEnd, TOO_LONG, append_segment,
};
use crate::service::input::{DuplexKind, DuplexSettings, InputFeed};

/// The progress of a call.
pub(super) struct Flow<'a> {
    settings: DuplexSettings,
    inlet: &'a InputReceiver,
    /// `None` once the input is complete or aborted.
    feed: Option<mpsc::UnboundedSender<(Bytes, bool)>>,
    /// `None` once the service has asked for input.
    wanted: Option<oneshot::Receiver<()>>,
    credits: Credits<'a>,
    /// A piece, or the reason that none will come, which [`Self::ready`] has received.
    next: Option<Result<SignedPiece, String>>,
    received: u64,
    is_complete: bool,
    inputs: u64,
    segments: u64,
    last_byte: Instant,
    pace: SealPace,
    /// Whether the last seal covered a full piece or segment.
    was_full: bool,
}

impl<'a> Flow<'a> {
    pub(super) fn new(
        settings: DuplexSettings,
        inlet: &'a InputReceiver,
        feed: InputFeed,
        credits: Credits<'a>,
    ) -> Self {
        Self {
            settings,
            inlet,
            feed: Some(feed.pieces),
            wanted: Some(feed.wanted),
            credits,
            next: None,
            received: 0,
            is_complete: false,
            inputs: 0,
            segments: 0,
            last_byte: Instant::now(),
            pace: SealPace::default(),
            was_full: false,
        }
    }

    pub(super) const fn kind(&self) -> DuplexKind {
        self.settings.kind
    }

    pub(super) const fn has_input(&self) -> bool {
        self.inputs > 0
    }

    pub(super) const fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Fails if the input has broken off before the call is sent.
    pub(super) fn check_unsent(&self) -> Result<(), Refusal> {
        match self.inlet.next().now_or_never() {
            None => Ok(()),
            Some(piece) => Err(Refusal::bad_request(piece.err().unwrap_or(NO_CREDIT.to_owned()))),
        }
    }

    /// Waits until [`Self::pass`] has something to do for the input. Cancel safe.
    pub(super) async fn ready(&mut self) {
        let idle = sleep_until(self.last_byte + self.settings.idle);
        let (may_grant, is_open) = (self.may_grant(), self.feed.is_some());
        let wanted = async {
            let Some(wanted) = &mut self.wanted else { return pending().await };
            // A service that has dropped its input gets no credit, because its feed is closed.
            let _or_dropped = wanted.await;
            self.wanted = None;
        };
        tokio::select! {
            biased;
            piece = self.inlet.next(), if is_open => self.next = Some(piece),
            () = wanted => {}
            () = self.credits.wait(), if may_grant => {}
            () = idle => {}
        }
    }

    /// Waits until the service has taken the rest of a complete input, or for the idle time.
    pub(super) async fn delivered(&mut self) {
        let _idle = timeout(self.settings.idle, self.credits.returned()).await;
    }

    fn may_grant(&self) -> bool {
        self.wanted.is_none() && self.feed.as_ref().is_some_and(|feed| !feed.is_closed())
    }

    /// Journals the pieces and the bytes of `source` that have arrived, passes them on, and grants
    /// credit. Returns the end of the call, if this is it.
    pub(super) async fn pass(
        &mut self,
        response: &mut ResponseBuilder<'_>,
        mut source: Option<&mut SegmentSource>,
        cut: &mut BoxFuture<'_, StreamEnd>,
    ) -> Result<Option<StreamEnd>, Fault> {
        let has_bytes = self.next.is_some() || source.as_ref().is_some_and(|it| !it.is_drained());
        let delay = self.pace.delay(clock::monotonic());
        if has_bytes && !self.was_full && !delay.is_zero() {
            sleep(delay).await;
        }
        let layers = self.inputs + self.segments;
        let mut pieces = Vec::new();
        self.was_full = false;
        let mut end = self.append_pieces(response, &mut pieces)?.err().map(StreamEnd::Failed);
        if let Some(source) = &mut source {
            let body = source.take_ready();
            self.was_full |= body.len() == SEGMENT;
            // An empty first segment seals the serve layer.
            if !body.is_empty() || self.segments == 0 {
                self.segments += 1;
                append_segment(response, body)?;
            }
        }
        let has_layers = self.inputs + self.segments > layers;
        if has_layers {
            // [DUP-7] A node MUST NOT pass on a byte before an entry covers its layer.
            response.seal_segment().await?;
            self.last_byte = Instant::now();
            if !self.was_full {
                self.pace.charge(clock::monotonic());
            }
            self.feed(pieces);
        }
        end = end.or_else(|| source.as_mut()?.take_end()).or_else(|| self.limit(response));
        let credits = if end.is_none() { self.grant(response) } else { Bytes::new() };
        let mut sending = pin!(async {
            if has_layers {
                response.flush().await?;
            }
            if credits.is_empty() { Ok(()) } else { response.outlet.write(credits).await }
        });
        let sent = tokio::select! {
            biased;
            sent = &mut sending => sent,
            // A caller that has stopped reading must not keep the service's connection.
            why = cut, if !self.is_complete || source.is_some() => {
                self.feed = None;
                source.iter_mut().for_each(|source| source.close(StreamEnd::Cut(GONE)));
                end = end.or(Some(why));
                sending.await
            }
        };
        match sent {
            // The journal has the sealed part, so it must also record the end.
            Err(Fault::Gone | Fault::Timeout) => Ok(end.or(Some(StreamEnd::Cut(GONE)))),
            sent => sent.map(|()| end),
        }
    }

    /// Appends the layers of the pieces that have arrived, and adds their bytes to `pieces`. The inner
    /// error cuts the call.
    fn append_pieces(
        &mut self,
        response: &mut ResponseBuilder<'_>,
        pieces: &mut Vec<Bytes>,
    ) -> Result<Result<(), Refusal>, Fault> {
        while self.feed.is_some() && !self.is_complete {
            let piece = match self.next.take().or_else(|| self.inlet.next().now_or_never()) {
                Some(Ok(piece)) => piece,
                Some(Err(cause)) => return Ok(Err(Refusal::bad_request(cause))),
                None => break,
            };
            let data = piece.piece().data.clone();
            let Some(credit) = self.credits.spend(data.len() as u64) else {
                return Ok(Err(Refusal::bad_request(NO_CREDIT)));
            };
            self.received += data.len() as u64;
            if let Some(max) = self.settings.input_max.filter(|max| self.received > *max) {
                return Ok(Err(upload_too_large(max)));
            }
            response.append_input(&piece, self.received <= self.settings.store_max)?;
            self.inputs += 1;
            self.is_complete = piece.is_last();
            // Small pieces are full quickly, and must not buy more seals than short ones.
            self.was_full |= data.len() >= SEGMENT;
            pieces.push(credit.attach(data));
        }
        Ok(Ok(()))
    }

    /// Passes journalled bytes to the service.
    fn feed(&mut self, pieces: Vec<Bytes>) {
        let count = pieces.len();
        for (number, piece) in (1..).zip(pieces) {
            let is_last = self.is_complete && number == count;
            // A service that takes no more input still ends the call by its response.
            let _closed = self.feed.as_ref().map(|feed| feed.send((piece, is_last)));
        }
        self.feed.take_if(|_| self.is_complete);
    }

    /// Returns the limit that the call has reached, if any.
    fn limit(&self, response: &ResponseBuilder<'_>) -> Option<StreamEnd> {
        if self.last_byte.elapsed() >= self.settings.idle {
            let idle = format_duration(self.settings.idle);
            let detail = format!("no byte has passed for {idle}, which is the route's idle-ms");
            return Some(StreamEnd::Failed(Refusal::new(Status(408), detail)));
        }
        // A whole request gets its response.
        if self.is_complete && self.segments == 0 {
            return None;
        }
        // [LAY-7] The remaining layers are for the pieces that have credit, and for the end.
        if self.inputs + self.segments + limits::CREDITS_MAX >= limits::SEGMENTS_MAX {
            return Some(StreamEnd::Cut(TOO_LONG));
        }
        // [JRN-21] The quota also applies to a call that has started.
        response.over_quota().map(|_| StreamEnd::Cut(OVER_QUOTA))
    }

    /// Grants all credit that has a place, and returns the CREDIT frames to send.
    fn grant(&mut self, response: &ResponseBuilder<'_>) -> Bytes {
        self.wanted.take_if(|wanted| wanted.try_recv() != Err(oneshot::error::TryRecvError::Empty));
        let mut frames = BytesMut::new();
        while let Some(size) = self.may_grant().then(|| self.credits.grant()).flatten() {
            self.inlet.grant(size);
            // The HTTPS listener has the other end of `inlet`.
            if response.outlet.in_node().is_none() {
                Frame::Credit(size).encode(&mut frames);
            }
        }
        frames.freeze()
    }
}

const NO_CREDIT: &str = "a piece of input exceeds its credit";
