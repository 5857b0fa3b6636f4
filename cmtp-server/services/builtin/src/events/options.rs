//! Validation of the fields of a read, which would otherwise be silently ignored.

use cmtp_server_core::service::Call;
use cmtp_server_core::service::fields::{GROUP, VERB, text};
use cmtp_server_store::refusal::Refusal;

use crate::events::implied::is_feed;
use crate::events::position::PREVIOUS;
use crate::events::start_point::FROM;

/// [EVT-9] Checks that the fields of a read fit its target and each other.
pub(super) fn check(call: &Call<'_>) -> Result<(), Refusal> {
    let has = |name| text(call.origin, name).map(|value| value.is_some());
    let bad = |detail: &str| Err(Refusal::bad_request(detail));
    if is_feed(call.target) && (has(GROUP)? || has(VERB)?) {
        return bad("a change feed has no groups and no verbs; follow it without group and verb");
    }
    if !has(GROUP)? || has(VERB)? {
        return Ok(());
    }
    if has(PREVIOUS)? || has(FROM)? {
        return bad(
            "a member can't choose where its group starts; leave out from and previous, or move the group with the verb seek",
        );
    }
    Ok(())
}
