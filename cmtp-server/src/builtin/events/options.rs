//! Validation of the fields of a read, which would otherwise be silently ignored.

use crate::builtin::events::implied::is_feed;
use crate::builtin::events::position::PREVIOUS;
use crate::builtin::events::start_point::FROM;
use crate::refusal::Refusal;
use crate::service::Call;
use crate::service::fields::{GROUP, VERB, text};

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
