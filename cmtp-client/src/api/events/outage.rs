//! Retries while a node accepts connections but no requests yet.

use std::time::Duration;

use cmtp_spec::{Status, Step};
use tokio::time::Instant;

use crate::message::ending::Ending;

/// A series of 503 rejections, as from a node that has just restarted or can't reach its peer.
#[derive(Debug)]
pub(crate) struct Outage {
    /// The times of the first and the latest rejection.
    span: Option<(Instant, Instant)>,
}

impl Outage {
    pub(crate) const fn new() -> Self {
        Self { span: None }
    }

    /// Returns whether to retry a rejected subscription. An outage has the same timeout as an
    /// unreachable node.
    pub(crate) fn may_retry(&mut self, ending: &Ending) -> bool {
        let is_outage = matches!(
            (ending.refused_at(), ending.status()),
            // [MSH-8] [MSH-19] The node has no link to the peer, or has just lost it.
            (Some(Step::ADMIT | Step::FORWARD), Status::UNAVAILABLE)
                | (Some(Step::CHECK), Status::BAD_SERVICE_ANSWER | Status::DEADLINE_EXCEEDED)
        );
        if !is_outage {
            return false;
        }
        let now = Instant::now();
        let ongoing = self.span.filter(|(_, latest)| now - *latest < OUTAGE_TIMEOUT / 3);
        let first = ongoing.map_or(now, |(first, _)| first);
        self.span = Some((first, now));
        now - first < OUTAGE_TIMEOUT
    }
}

const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);
