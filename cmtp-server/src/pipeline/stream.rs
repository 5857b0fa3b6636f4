//! Streamed responses: segments, each under an interim seal. `cmtp-spec/spec/09-quic.md`.

use std::convert::Infallible;
use std::future;
use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cmtp_base::entropy;
use cmtp_codec::{Field, Layer};
use cmtp_spec::{EntryFlags, EntryType, FieldIndex, LayerFlags, Step, limits};
use futures::{StreamExt, stream};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

use crate::clock::{self, in_time};
use crate::pipeline::fault::Fault;
use crate::pipeline::response::ResponseBuilder;
use crate::pipeline::traffic::Traffic;
use crate::refusal::{Refusal, mark_cut_write, mark_dispatched};
use crate::services::iam::recheck::{CallerRights, Unauthorized};
use crate::services::service::{Reply, Segments};
use crate::share::pool::Portion;
use crate::storage::writes::Claimed;

/// A streamed response whose serve layer has been appended.
pub(super) struct Stream<'a, 'p> {
    pub(super) caller_rights: CallerRights,
    pub(super) segments: Segments,
    pub(super) trailers: Trailers,
    /// [EVT-4] Whether to seal the serve layer with an empty segment if the service has nothing to
    /// send yet.
    pub(super) seals_head: bool,
    pub(super) is_open_ended: bool,
    /// The charge for the bytes that the service had read before it returned the stream.
    pub(super) budget: &'a mut Portion<'p>,
}

type Trailers = Option<oneshot::Receiver<Vec<Field>>>;

/// A write whose response is streamed.
pub(super) struct StreamedWrite {
    claimed: Claimed,
    /// The time at which the stream is cut, in microseconds since 1970.
    ends: u64,
}

impl StreamedWrite {
    /// `dispatched` is in microseconds since 1970.
    pub(super) const fn new(claimed: Claimed, dispatched: u64) -> Self {
        Self { claimed, ends: dispatched.saturating_add(limits::WRITE_STREAM_MAX * 1_000_000) }
    }

    /// Appends the last layers, and journals the outcome.
    async fn finish(
        self,
        end: StreamEnd,
        trailers: Trailers,
        response: &mut ResponseBuilder<'_>,
    ) -> Result<(), Fault> {
        let (layer, flags) = match &end {
            StreamEnd::Complete => (last_segment(response, trailers)?, EntryFlags(0)),
            StreamEnd::Rejected(refusal) => (
                mark_dispatched(last_segment(response, trailers)?, refusal),
                EntryFlags::OUTCOME_UNKNOWN,
            ),
            StreamEnd::Cut(why) => mark_cut_write(response.layer(Step::SEGMENT)?, why),
            StreamEnd::Failed(refusal) => {
                mark_cut_write(response.layer(Step::SEGMENT)?, &refusal.detail)
            }
        };
        response.append(&layer)?;
        if matches!(end, StreamEnd::Complete) {
            // [HTP-22] The layers are `dispatch serve segment* commit`.
            response.append_step(Step::COMMIT)?;
        }
        response.finish(EntryType::OUTCOME, flags).await?;
        self.claimed.settled();
        response.flush().await
    }
}

/// A service's bytes, cut into segments.
///
/// The service may hold locks that other streams need until it yields a chunk. So it is polled
/// until it does, even while the caller is not reading.
struct SegmentSource {
    segments: Segments,
    /// The unsent part of the last chunk. It is not copied, so the chunk's memory stays charged to
    /// its owner.
    rest: Bytes,
    /// The end, which follows those bytes.
    end: Option<StreamEnd>,
}

/// The reason why a stream ends.
enum StreamEnd {
    /// The service finished.
    Complete,
    /// [HTP-27] The service finished, with an error status of its own.
    Rejected(Refusal),
    /// The service failed.
    Failed(Refusal),
    /// The node or the caller stopped it, for this reason.
    Cut(&'static str),
}

impl Stream<'_, '_> {
    /// Sends the stream. Each segment is journalled and sealed before the next is read.
    pub(super) async fn send(
        mut self,
        response: &mut ResponseBuilder<'_>,
        traffic: &Traffic,
        write: Option<StreamedWrite>,
    ) -> Result<(), Fault> {
        let trailers = self.trailers.take();
        let keys = self.caller_rights.keys().clone();
        let end = self.send_segments(response, traffic, write.as_ref().map(|it| it.ends)).await?;
        let end = match (end, response.outlet.in_node()) {
            // The caller is the listener, and a proof must not blame its user.
            (StreamEnd::Cut(NO_TOKEN), Some(_)) => StreamEnd::Cut(LISTENER_REPLACED),
            (StreamEnd::Cut(why @ (STOPPED | GONE)), Some(request)) => {
                StreamEnd::Cut(request.cut_cause.get().unwrap_or(why))
            }
            (end, _) => end,
        };
        // [NKY-12] New keys end streams a moment before they seal. The old ones may be marked.
        let announced = keys.with(|keys| keys.list().number);
        let deadline = Instant::now() + NEW_KEYS_TIMEOUT;
        while response.key_list() < announced && Instant::now() < deadline {
            sleep(GATHER_INTERVAL).await;
        }
        if let Some(write) = write {
            return write.finish(end, trailers, response).await;
        }
        let (layer, flags) = match end {
            StreamEnd::Complete => (last_segment(response, trailers)?, EntryFlags(0)),
            StreamEnd::Rejected(refusal) => {
                (refusal.mark(last_segment(response, trailers)?), EntryFlags(0))
            }
            StreamEnd::Cut(why) => {
                // [QUI-26] It says why in `detail`.
                let why = Field::bytes(FieldIndex::DETAIL, why);
                let layer = response.layer(Step::SEGMENT)?;
                (layer.with_flag(LayerFlags::CUT).with_public(why), EntryFlags::CUT)
            }
            StreamEnd::Failed(refusal) => {
                let layer = response.layer(Step::SEGMENT)?;
                (refusal.mark(layer.with_flag(LayerFlags::CUT)), EntryFlags::CUT)
            }
        };
        response.append(&layer)?;
        response.finish(EntryType::EXCHANGE, flags).await?;
        response.flush().await
    }

    /// Sends segments until the stream ends, or until the time `ends`.
    async fn send_segments(
        self,
        response: &mut ResponseBuilder<'_>,
        traffic: &Traffic,
        ends: Option<u64>,
    ) -> Result<StreamEnd, Fault> {
        let stop = response.outlet.stop_signal();
        let Self { caller_rights, segments, seals_head, is_open_ended, budget, .. } = self;
        let mut source = SegmentSource { segments, rest: Bytes::new(), end: None };
        let mut was_full = false;
        // The first bytes are sent without delay.
        let mut sealed = Instant::now().checked_sub(GATHER_INTERVAL).unwrap_or_else(Instant::now);
        // The last of the `segments-max` segments is reserved for the end of the stream.
        for count in 1..limits::SEGMENTS_MAX {
            // An address with many streams gets no more segments in total than one with a few.
            let crowd = u32::try_from(budget.account().waiting() / STREAMS_PER_INTERVAL)
                .unwrap_or(u32::MAX);
            // [DOR-8] A door's streams belong to many users.
            let pause = if was_full || caller_rights.is_door() {
                Duration::ZERO
            } else {
                GATHER_INTERVAL * crowd
            };
            let mut lapsed = pin!(caller_rights.lapsed());
            tokio::select! {
                // A service that always has more to send must not delay the end.
                biased;
                _stopped = response.outlet.stopped() => return Ok(StreamEnd::Cut(GONE)),
                // [QUI-30] After STOP, a node MUST end the response with `cut` and send the SEAL.
                () = stop.received() => return Ok(StreamEnd::Cut(STOPPED)),
                // [HTP-23] A streamed write MUST end by `write-stream-max`.
                () = clock::sleep_until(ends.unwrap_or_default()), if ends.is_some() => {
                    return Ok(StreamEnd::Cut(WRITE_TOO_LONG));
                }
                // [POL-12] [QUI-26] The stream MUST be cut if it loses authorization or the node
                // stops.
                why = &mut lapsed => return Ok(why.into()),
                () = traffic.ending_streams(is_open_ended) => return Ok(StreamEnd::Cut(STOPPING)),
                () = source.ready_at(sealed + pause) => {}
                () = sleep(GATHER_INTERVAL), if seals_head && count == 1 => {}
            }
            if let Some(end) = source.take_end() {
                return Ok(end);
            }
            let body = source.gather(sealed + GATHER_INTERVAL).await;
            (sealed, was_full) = (Instant::now(), body.len() == SEGMENT);
            let is_drained = source.rest.is_empty();
            append_segment(response, body)?;
            let sent = {
                // [QUI-25] At most `segment-bytes-max` bytes of segments without an INTERIM.
                let mut sending = pin!(response.finish_segment());
                tokio::select! {
                    biased;
                    sent = &mut sending => sent,
                    // A caller that has stopped reading must not keep a group's events after it
                    // lost the right to them.
                    why = lapsed => {
                        source.close(why.into());
                        sending.await
                    }
                    never = source.read_ahead() => match never {},
                }
            };
            match sent {
                // The journal has the sealed part, so it must also record the end.
                Err(Fault::Gone | Fault::Timeout) => return Ok(StreamEnd::Cut(GONE)),
                sent => sent?,
            }
            if is_drained {
                budget.clear();
            }
            // [JRN-21] The quota also applies to a stream that has started.
            if let Some(end) = response
                .over_quota()
                .map(|_| StreamEnd::Cut(OVER_QUOTA))
                .or_else(|| source.take_end())
            {
                return Ok(end);
            }
        }
        Ok(StreamEnd::Cut(TOO_LONG))
    }
}

impl SegmentSource {
    /// Waits until there are bytes to send, or the end.
    async fn fill(&mut self) {
        while self.rest.is_empty() && self.end.is_none() {
            match self.segments.next().await {
                Some(Ok(chunk)) => self.rest = chunk,
                Some(Err(refusal)) if refusal.service_response.is_some() => {
                    self.end = Some(StreamEnd::Rejected(refusal));
                }
                Some(Err(refusal)) => self.end = Some(StreamEnd::Failed(refusal)),
                None => self.end = Some(StreamEnd::Complete),
            }
        }
    }

    /// Waits until there are bytes to send, or the end, and then until `from`.
    async fn ready_at(&mut self, from: Instant) {
        self.fill().await;
        if from > Instant::now() {
            sleep_until(from).await;
        }
    }

    /// Lets the service finish its next chunk, and never returns.
    async fn read_ahead(&mut self) -> Infallible {
        self.fill().await;
        future::pending().await
    }

    /// Takes up to one segment of the bytes that arrive by `until`.
    async fn gather(&mut self, until: Instant) -> Bytes {
        if self.rest.len() >= SEGMENT {
            return self.rest.split_to(SEGMENT);
        }
        let mut body = BytesMut::new();
        loop {
            body.extend_from_slice(&self.rest.split_to(self.rest.len().min(SEGMENT - body.len())));
            let is_done = body.len() == SEGMENT || self.end.is_some();
            if is_done || in_time(|| until, self.fill()).await.is_err() {
                return body.freeze();
            }
        }
    }

    /// Returns the end, once all bytes before it were taken.
    fn take_end(&mut self) -> Option<StreamEnd> {
        self.end.take_if(|_| self.rest.is_empty())
    }

    /// Drops the service's stream and its unsent bytes.
    fn close(&mut self, end: StreamEnd) {
        *self = Self { segments: stream::empty().boxed(), rest: Bytes::new(), end: Some(end) };
    }
}

impl From<Unauthorized> for StreamEnd {
    fn from(why: Unauthorized) -> Self {
        Self::Cut(cut_reason(why))
    }
}

/// Whether a reply is a stream without an announced length, which may never end.
pub(super) fn is_open_ended(reply: &Reply) -> bool {
    reply.segments.is_some()
        && !reply.fields.iter().any(|it| it.name.as_str() == "http-content-length")
}

/// Returns the detail for a stream that has lost its authorization.
pub(super) const fn cut_reason(why: Unauthorized) -> &'static str {
    match why {
        Unauthorized::NoToken => NO_TOKEN,
        Unauthorized::Denied => DENIED,
    }
}

/// [HTP-26] Returns the last segment of a stream that the service has completed.
fn last_segment(response: &mut ResponseBuilder<'_>, trailers: Trailers) -> Result<Layer, Fault> {
    let mut layer = response.layer(Step::SEGMENT)?.with_flag(LayerFlags::COMPLETE);
    for field in trailers.and_then(|mut it| it.try_recv().ok()).into_iter().flatten() {
        layer = layer.with_private(entropy::salt()?, field);
    }
    Ok(layer)
}

fn append_segment(response: &mut ResponseBuilder<'_>, body: Bytes) -> Result<(), Fault> {
    let layer = response.layer(Step::SEGMENT)?;
    response.append(&if body.is_empty() { layer } else { layer.with_body(entropy::salt()?, body) })
}

/// [STA-3] The message does not reveal why the token is invalid.
const NO_TOKEN: &str = "you have no valid token on this connection any more";
const LISTENER_REPLACED: &str = "the node has replaced or revoked the key of its HTTPS listener";
pub(super) const STOPPING: &str = "the node is stopping";
const DENIED: &str = "this node's policies no longer permit the stream";
pub(super) const TOO_LONG: &str = "the stream has reached its limit of segments";
pub(super) const OVER_QUOTA: &str = "your network has reached its journal quota on this node";
pub(super) const STOPPED: &str = "the caller stopped the stream";
pub(super) const WRITE_TOO_LONG: &str =
    "the response to a write may be streamed for at most 50 minutes";
pub(super) const GONE: &str = "the caller disconnected";
/// Time between two seals of a stream. Users notice no delay, and it costs at most 20 syncs a
/// second.
const GATHER_INTERVAL: Duration = Duration::from_millis(50);
/// Time within which the journal seals with keys that the node has announced.
const NEW_KEYS_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of streams from one address that can be sealed at that rate.
const STREAMS_PER_INTERVAL: u64 = 32;
/// Maximum bytes in a segment's body, which bounds the data that is not sealed yet.
const SEGMENT: usize = limits::SEGMENT_BYTES_MAX as usize;
