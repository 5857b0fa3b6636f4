//! The events that end a stream before its service does.

use cmtp_server_store::clock;

use crate::access::recheck::{CallerRights, Unauthorized};
use crate::pipeline::stops::StopSignal;
use crate::pipeline::stream::{GONE, STOPPED, STOPPING, StreamEnd, WRITE_TOO_LONG};
use crate::pipeline::traffic::Traffic;

/// The sources of one stream's cuts.
pub(super) struct Cuts<'a> {
    pub(super) caller_rights: &'a CallerRights,
    pub(super) stop: StopSignal<'a>,
    pub(super) traffic: &'a Traffic,
    /// The time at which a write is cut, in microseconds since 1970.
    pub(super) ends: Option<u64>,
    pub(super) is_open_ended: bool,
}

impl Cuts<'_> {
    /// Waits for the first cut. `gone` ends when the caller leaves, and `lapsed` when it loses its rights.
    pub(super) async fn first(
        &self,
        gone: impl Future<Output = ()>,
        lapsed: impl Future<Output = Unauthorized>,
    ) -> StreamEnd {
        tokio::select! {
            biased;
            () = gone => StreamEnd::Cut(GONE),
            // [QUI-30] After STOP, a node MUST end the response with `cut` and send the SEAL.
            () = self.stop.received() => StreamEnd::Cut(STOPPED),
            // [HTP-23] A streamed write MUST end by `write-stream-max`.
            () = clock::sleep_until(self.ends.unwrap_or_default()), if self.ends.is_some() => {
                StreamEnd::Cut(WRITE_TOO_LONG)
            }
            // [POL-12] [QUI-26] The stream MUST be cut if it loses authorization or the node stops.
            why = lapsed => why.into(),
            () = self.traffic.ending_streams(self.is_open_ended) => StreamEnd::Cut(STOPPING),
        }
    }
}
