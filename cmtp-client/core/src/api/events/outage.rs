//! Retries while a node accepts connections but no requests yet.

use std::time::Duration;

use cmtp_base::runtime::Instant;
use cmtp_spec::{Status, Step};

use crate::api::events::EventsError;
use crate::api::state::StateError;
use crate::connection::channel::ChannelError;
use crate::message::ending::Ending;
use crate::message::error::CallError;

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
        if !is_unavailable(ending.refused_at(), ending.status()) {
            return false;
        }
        let now = Instant::now();
        let ongoing = self.span.filter(|(_, latest)| now - *latest < OUTAGE_TIMEOUT / 3);
        let first = ongoing.map_or(now, |(first, _)| first);
        self.span = Some((first, now));
        now - first < OUTAGE_TIMEOUT
    }
}

impl EventsError {
    /// Returns whether the node is unreachable or is starting. The subscription or watch keeps its
    /// position, and can be read again.
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Channel(ChannelError::Call { source: CallError::TooLate, .. })
            | Self::State(StateError::Channel(ChannelError::Call {
                source: CallError::TooLate,
                ..
            })) => true,
            // The subscription would keep the stream that timed out.
            Self::Channel(ChannelError::Call { source: CallError::TimedOut, .. }) => false,
            Self::Channel(error) | Self::State(StateError::Channel(error)) => error.is_retryable(),
            Self::Refused(ending) => is_unavailable(ending.refused_at(), ending.status()),
            Self::State(StateError::Refused(answer)) => {
                is_unavailable(answer.refused_at(), answer.status())
            }
            _ => false,
        }
    }
}

/// Returns whether a rejection is from a node that is starting, or that has no link to its peer.
const fn is_unavailable(step: Option<Step>, status: Status) -> bool {
    matches!(
        (step, status),
        // [MSH-8] [MSH-19] The node has no link to the peer, or has just lost it.
        (Some(Step::ADMIT | Step::FORWARD), Status::UNAVAILABLE)
            | (Some(Step::CHECK), Status::BAD_SERVICE_ANSWER | Status::DEADLINE_EXCEEDED)
    )
}

const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);
