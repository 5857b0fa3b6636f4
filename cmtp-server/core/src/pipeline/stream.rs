//! Streamed responses: segments, each under an interim seal. `cmtp-spec/spec/09-quic.md`.

mod cuts;
mod end;
mod groups;
mod source;

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::entropy;
use cmtp_server_store::clock;
use cmtp_server_store::share::pool::Portion;
use cmtp_server_store::share::seals::SealPace;
use cmtp_spec::{Step, limits};
use tokio::time::{Instant, timeout};

pub(super) use self::end::{StreamEnd, StreamedWrite, Trailers};
pub(super) use self::source::{SEGMENT, SegmentSource};
use crate::access::recheck::{CallerRights, Unauthorized};
use crate::pipeline::budget::Budget;
use crate::pipeline::fault::Fault;
use crate::pipeline::response::ResponseBuilder;
use crate::pipeline::stream::cuts::Cuts;
use crate::pipeline::stream::groups::{GROUP_MEMORY, GroupSender, Groups};
use crate::pipeline::traffic::Traffic;
use crate::service::{Reply, Segments};

/// A streamed response whose serve layer has been appended.
pub(super) struct Stream<'a, 'p> {
    pub(super) caller_rights: CallerRights,
    pub(super) segments: Segments,
    pub(super) trailers: Trailers,
    /// [EVT-4] Whether to seal the serve layer with an empty segment if the service has nothing to
    /// send yet.
    pub(super) seals_head: bool,
    pub(super) marks_pauses: bool,
    pub(super) has_events: bool,
    pub(super) is_open_ended: bool,
    /// The charge for the bytes that the service had read before it returned the stream.
    pub(super) budget: &'a mut Portion<'p>,
    /// Set if segments may share commits.
    pub(super) group_budget: Option<&'a Budget>,
}

impl Stream<'_, '_> {
    /// Sends the stream. Each segment is journalled and sealed before it is sent.
    pub(super) async fn send(
        mut self,
        response: &mut ResponseBuilder<'_>,
        traffic: &Traffic,
        write: Option<StreamedWrite>,
    ) -> Result<(), Fault> {
        let trailers = self.trailers.take();
        let keys = self.caller_rights.keys().clone();
        let has_events = self.has_events;
        let end = match self
            .send_segments(response, traffic, write.as_ref().map(|it| it.ends))
            .await?
        {
            // [GRP-14] The node may have closed the connection itself, unnoticed by a group's member.
            StreamEnd::Cut(GONE) if has_events && traffic.is_leaving() => StreamEnd::Cut(STOPPING),
            // [NAT-64] Without trailers, an HTTP client would take a complete body for a success.
            StreamEnd::Rejected(refusal) if trailers.is_none() => StreamEnd::Failed(refusal),
            end => end,
        };
        if let Some(parent) = &response.parent {
            Box::pin(parent.end()).await;
        }
        end.stated(&keys, response).await.finish(trailers, write, response).await
    }

    /// Sends segments until the stream ends, or until the time `ends`.
    async fn send_segments(
        self,
        response: &mut ResponseBuilder<'_>,
        traffic: &Traffic,
        ends: Option<u64>,
    ) -> Result<StreamEnd, Fault> {
        let Self { seals_head, has_events, is_open_ended, .. } = self;
        let Self { caller_rights, segments, budget, mut group_budget, .. } = self;
        let cuts = Cuts {
            caller_rights: &caller_rights,
            stop: response.outlet.stop_signal(),
            traffic,
            ends,
            is_open_ended,
        };
        let mut source = SegmentSource::new(segments);
        source.marks_pauses = self.marks_pauses;
        let mut pace = SealPace::of_address(budget.account(), caller_rights.is_door());
        let mut is_bulk = false;
        let mut sealed = Instant::now();
        // The last of the `segments-max` segments is reserved for the end of the stream.
        let mut left = limits::SEGMENTS_MAX - 1;
        while left > 0 {
            let is_first = left == limits::SEGMENTS_MAX - 1;
            let gathering = async {
                if !is_first {
                    source.fill().await;
                    let due = Instant::now() + pace.delay(clock::monotonic());
                    let until = if is_bulk { due.max(sealed + GATHER_INTERVAL) } else { due };
                    return source.gather(until).await;
                }
                // [EVT-4] A stream of events is confirmed at once.
                if !has_events {
                    let patience = if seals_head { GATHER_INTERVAL } else { Duration::MAX };
                    let _silent = timeout(patience, source.fill()).await;
                }
                source.take_ready()
            };
            let mut lapsed = pin!(caller_rights.lapsed());
            let body = tokio::select! {
                // A service that always has more to send must not delay the end.
                biased;
                end = cuts.first(response.outlet.stopped(), lapsed.as_mut()) => return Ok(end),
                body = gathering => body,
            };
            if body.is_empty()
                && let Some(end) = source.take_end()
            {
                return Ok(end);
            }
            // [GRP-14] The stop may just have freed these events, while their member still runs them.
            if has_events && traffic.is_closed() {
                return Ok(StreamEnd::Cut(STOPPING));
            }
            is_bulk = !is_open_ended || (!has_events && body.len() >= BULK_MIN);
            let is_full = body.len() == SEGMENT;
            // Each pause takes a write to end, which bounds these seals.
            if !source.take_pause() && !is_first && !is_full {
                pace.charge(clock::monotonic());
                // Only the node's channels mark pauses, and each of their lines has cost a write.
                if source.marks_pauses {
                    pace.note_lines(&body);
                }
            }
            // The first segment has a commit of its own, because the later entries name its index.
            if let Some(memory) = group_budget
                && is_full
                && !is_first
                && let Some(_memory) = memory.group_memory(budget.account(), GROUP_MEMORY)
            {
                let sender = GroupSender::new(response, &mut source, &cuts, &mut left);
                match Box::pin(sender.send(body, sealed)).await? {
                    Groups::End(end) => return Ok(end),
                    Groups::SlowService => {}
                    Groups::SlowCaller => group_budget = None,
                }
                if source.is_drained() {
                    budget.clear();
                }
                sealed = Instant::now();
                continue;
            }
            sealed = Instant::now();
            left -= 1;
            let is_drained = source.is_drained();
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

pub(super) fn append_segment(response: &mut ResponseBuilder<'_>, body: Bytes) -> Result<(), Fault> {
    let layer = response.layer(Step::SEGMENT)?;
    response.append(if body.is_empty() { layer } else { layer.with_body(entropy::salt()?, body) })
}

/// [STA-3] The message does not reveal why the token is invalid.
pub(super) const NO_TOKEN: &str = "you have no valid token on this connection any more";
pub const STOPPING: &str = "the node is stopping";
pub(super) const DENIED: &str = "this node's policies no longer permit the stream";
pub(super) const TOO_LONG: &str = "the stream has reached its limit of segments";
pub(super) const OVER_QUOTA: &str = "your network has reached its journal quota on this node";
pub(super) const STOPPED: &str = "the caller stopped the stream";
pub(super) const WRITE_TOO_LONG: &str =
    "the response to a write may be streamed for at most 50 minutes";
pub(super) const GONE: &str = "the caller disconnected";
/// Time for which a download waits for a full segment, and a head for the first bytes.
const GATHER_INTERVAL: Duration = Duration::from_millis(50);
/// Bytes in a segment from which a stream of unknown length is taken for a download.
const BULK_MIN: usize = 4 << 10;
