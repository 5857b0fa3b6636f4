//! The errors that a subscription or a watch waits out once it has started.

use std::time::Duration;

use cmtp_base::runtime::sleep;
use cmtp_client::EventsError;

/// Returns whether to read again after `error`, and pauses first if so.
///
/// The client reports an outage after 30 seconds, but keeps its position.
pub(crate) async fn should_retry(error: &EventsError) -> bool {
    let is_outage = error.is_outage();
    if is_outage {
        sleep(RETRY_DELAY).await;
    }
    is_outage
}

/// Each rejected attempt costs the node a journal entry.
const RETRY_DELAY: Duration = Duration::from_secs(1);
