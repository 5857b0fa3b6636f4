//! Streamed responses: segments, each under an interim seal. `cmtp-spec/spec/09-quic.md`.

mod cuts;
mod end;
mod groups;
mod source;

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::entropy;
use cmtp_server_store::share::pool::Portion;
use cmtp_spec::{Step, limits};
use tokio::time::{Instant, sleep};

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
        let Self { caller_rights, segments, seals_head, budget, mut group_budget, .. } = self;
        let cuts = Cuts {
            caller_rights: &caller_rights,
            stop: response.outlet.stop_signal(),
            traffic,
            ends,
            is_open_ended: self.is_open_ended,
        };
        let mut source = SegmentSource::new(segments);
        let mut was_full = false;
        // The first bytes are sent without delay.
        let mut sealed = Instant::now().checked_sub(GATHER_INTERVAL).unwrap_or_else(Instant::now);
        // The last of the `segments-max` segments is reserved for the end of the stream.
        let mut left = limits::SEGMENTS_MAX - 1;
        while left > 0 {
            let is_first = left == limits::SEGMENTS_MAX - 1;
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
                end = cuts.first(response.outlet.stopped(), lapsed.as_mut()) => return Ok(end),
                () = source.ready_at(sealed + pause) => {}
                () = sleep(GATHER_INTERVAL), if seals_head && is_first => {}
            }
            if let Some(end) = source.take_end() {
                return Ok(end);
            }
            let body = source.gather(sealed + GATHER_INTERVAL).await;
            // [GRP-14] The stop may just have freed these events, while their member still runs them.
            if self.has_events && traffic.is_closed() {
                return Ok(StreamEnd::Cut(STOPPING));
            }
            was_full = body.len() == SEGMENT;
            // The first segment has a commit of its own, because the later entries name its index.
            if let Some(memory) = group_budget
                && was_full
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
/// Time between two seals of a stream. Users notice no delay, and it costs at most 20 syncs a
/// second.
const GATHER_INTERVAL: Duration = Duration::from_millis(50);
/// Number of streams from one address that can be sealed at that rate.
const STREAMS_PER_INTERVAL: u64 = 32;
