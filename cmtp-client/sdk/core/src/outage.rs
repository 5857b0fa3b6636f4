//! The errors that a subscription or a watch waits out once it has started.

use std::time::Duration;

use cmtp_client::{CallError, ChannelError, EventsError, StateError};
use cmtp_spec::{Status, Step};

/// Returns whether to read again after `error`, and pauses first if so.
///
/// The client reports an outage after 30 seconds, but keeps its position.
pub(crate) async fn should_retry(error: &EventsError) -> bool {
    let is_outage = match error {
        EventsError::Channel(ChannelError::Call { source: CallError::TooLate, .. })
        | EventsError::State(StateError::Channel(ChannelError::Call {
            source: CallError::TooLate,
            ..
        })) => true,
        // The subscription would keep the stream that timed out.
        EventsError::Channel(ChannelError::Call { source: CallError::TimedOut, .. }) => false,
        EventsError::Channel(error) | EventsError::State(StateError::Channel(error)) => {
            error.is_retryable()
        }
        EventsError::Refused(ending) => is_unavailable(ending.refused_at(), ending.status()),
        EventsError::State(StateError::Refused(answer)) => {
            is_unavailable(answer.refused_at(), answer.status())
        }
        _ => false,
    };
    if is_outage {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    is_outage
}

/// Returns whether a rejection is from a node that is starting, or that has no link to its peer.
const fn is_unavailable(step: Option<Step>, status: Status) -> bool {
    matches!(
        (step, status),
        (Some(Step::ADMIT | Step::FORWARD), Status::UNAVAILABLE)
            | (Some(Step::CHECK), Status::BAD_SERVICE_ANSWER | Status::DEADLINE_EXCEEDED)
    )
}

/// Each rejected attempt costs the node a journal entry.
const RETRY_DELAY: Duration = Duration::from_secs(1);
