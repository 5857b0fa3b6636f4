//! The last layers of a streamed response.

use std::time::Duration;

use cmtp_base::entropy;
use cmtp_codec::{Field, Layer};
use cmtp_server_store::node_keys::CurrentKeys;
use cmtp_server_store::refusal::{Refusal, mark_cut_write, mark_dispatched};
use cmtp_server_store::writes::Claimed;
use cmtp_spec::{EntryFlags, EntryType, FieldIndex, LayerFlags, SECOND, Step, limits};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::access::recheck::Unauthorized;
use crate::pipeline::fault::Fault;
use crate::pipeline::response::ResponseBuilder;
use crate::pipeline::stream::{GONE, NO_TOKEN, STOPPED, cut_reason};

/// The reason why a stream ends.
pub(crate) enum StreamEnd {
    /// The service finished.
    Complete,
    /// [HTP-27] The service finished, with an error status of its own.
    Rejected(Refusal),
    /// The service failed.
    Failed(Refusal),
    /// The node or the caller stopped it, for this reason.
    Cut(&'static str),
}

pub(crate) type Trailers = Option<oneshot::Receiver<Vec<Field>>>;

impl StreamEnd {
    /// Returns the end as the proof states it, once the journal can seal it.
    pub(crate) async fn stated(
        self,
        keys: &CurrentKeys,
        response: &mut ResponseBuilder<'_>,
    ) -> Self {
        // [NKY-12] New keys cut streams a moment before the journal uses them. The old ones may be marked.
        let announced = keys.with(|keys| keys.list().number);
        let deadline = Instant::now() + NEW_KEYS_TIMEOUT;
        while response.key_list() < announced && Instant::now() < deadline {
            sleep(NEW_KEYS_INTERVAL).await;
        }
        match (self, response.outlet.in_node()) {
            // The caller is the listener, and a proof must not blame its user.
            (Self::Cut(NO_TOKEN), Some(_)) => Self::Cut(LISTENER_REPLACED),
            (Self::Cut(why @ (STOPPED | GONE)), Some(request)) => {
                Self::Cut(request.cut_cause.get().unwrap_or(why))
            }
            // The listener's cut also breaks off a call's input, which may be noticed first.
            (end @ Self::Failed(_), Some(request)) => {
                request.cut_cause.get().map_or(end, Self::Cut)
            }
            (end, _) => end,
        }
    }

    /// Appends the last layers, and journals and sends them.
    pub(crate) async fn finish(
        self,
        trailers: Trailers,
        write: Option<StreamedWrite>,
        response: &mut ResponseBuilder<'_>,
    ) -> Result<(), Fault> {
        if let Some(write) = write {
            return write.finish(self, trailers, response).await;
        }
        let (layer, flags) = match self {
            Self::Complete => (last_segment(response, trailers)?, EntryFlags(0)),
            Self::Rejected(refusal) => {
                (refusal.mark(last_segment(response, trailers)?), EntryFlags(0))
            }
            Self::Cut(why) => {
                // [QUI-26] It says why in `detail`.
                let why = Field::bytes(FieldIndex::DETAIL, why);
                let layer = response.layer(Step::SEGMENT)?;
                (layer.with_flag(LayerFlags::CUT).with_public(why), EntryFlags::CUT)
            }
            Self::Failed(refusal) => {
                let layer = response.layer(Step::SEGMENT)?;
                (refusal.mark(layer.with_flag(LayerFlags::CUT)), EntryFlags::CUT)
            }
        };
        response.append(layer)?;
        response.finish(EntryType::EXCHANGE, flags).await?;
        response.flush().await
    }
}

impl From<Unauthorized> for StreamEnd {
    fn from(why: Unauthorized) -> Self {
        Self::Cut(cut_reason(why))
    }
}

/// A write whose response is streamed.
pub(crate) struct StreamedWrite {
    claimed: Claimed,
    /// The time at which the stream is cut, in microseconds since 1970.
    pub(super) ends: u64,
}

impl StreamedWrite {
    /// `dispatched` is in microseconds since 1970.
    pub(crate) const fn new(claimed: Claimed, dispatched: u64) -> Self {
        Self { claimed, ends: dispatched.saturating_add(limits::WRITE_STREAM_MAX * SECOND) }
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
            // [NAT-64]
            StreamEnd::Failed(refusal) if refusal.service_response.is_some() => (
                mark_dispatched(response.layer(Step::SEGMENT)?.with_flag(LayerFlags::CUT), refusal),
                EntryFlags(EntryFlags::CUT.0 | EntryFlags::OUTCOME_UNKNOWN.0),
            ),
            StreamEnd::Failed(refusal) => {
                mark_cut_write(response.layer(Step::SEGMENT)?, &refusal.detail)
            }
        };
        response.append(layer)?;
        if matches!(end, StreamEnd::Complete) {
            // [HTP-22] The layers are `dispatch serve segment* commit`.
            response.append_step(Step::COMMIT)?;
        }
        response.finish(EntryType::OUTCOME, flags).await?;
        self.claimed.settled();
        response.flush().await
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

const LISTENER_REPLACED: &str = "the node has replaced or revoked the key of its gateway";
/// Time within which the journal seals with keys that the node has announced.
const NEW_KEYS_TIMEOUT: Duration = Duration::from_secs(2);
const NEW_KEYS_INTERVAL: Duration = Duration::from_millis(50);
