//! Retry delays on the monotonic clock, so that they are unaffected when the wall clock is set
//! back.

use std::time::Duration;

use cmtp_server_core::service::fields::number;
use cmtp_server_core::service::order::{successful_write, unreadable};
use cmtp_server_store::clock::{self, micros};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Opcode;

use crate::events::groups::change::DELAY;
use crate::events::groups::progress::{GroupId, UnfinishedEvent, WAITING};
use crate::events::start_point::time_of;
use crate::events::store::EventStore;

/// Converts the due times of events from the wall clock to that of [`clock::monotonic`].
pub(super) fn convert(
    store: &EventStore,
    group: &GroupId,
    events: &mut [UnfinishedEvent],
) -> Result<(), Refusal> {
    let (wall, now) = (clock::now(), clock::monotonic());
    // The events of one write are usually neighbours.
    let mut last = None;
    for event in events {
        let mut left = event.not_before.saturating_sub(wall);
        if left > 0
            && let Some(row) = (store.rows().index())
                .get(&group.row(WAITING, event.sequence))
                .map_err(|error| unreadable(&error))?
        {
            let limit = match last {
                Some((entry, limit)) if entry == row.entry => limit,
                _ => longest_wait(store, row.entry, event.not_before, wall)?,
            };
            last = Some((row.entry, limit));
            left = left.min(limit);
        }
        event.not_before = if left > 0 { now.saturating_add(left) } else { 0 };
    }
    Ok(())
}

/// [GRP-13] Returns an upper bound on the remaining part of the delay that the write `entry` set.
fn longest_wait(
    store: &EventStore,
    entry: u64,
    not_before: u64,
    wall: u64,
) -> Result<u64, Refusal> {
    let recorded = time_of(store.journal(), entry)?;
    if recorded <= wall {
        return Ok(u64::MAX);
    }
    // Entry times never decrease, so after a setback they are later than their writes. Use them
    // only if the request was erased.
    let requested = || {
        let (origin, _) = successful_write(&store.journal().piece(entry).ok()?, Opcode::EW)?;
        Some(micros(Duration::from_secs(number(&origin, DELAY).ok()??)))
    };
    let delay = requested().unwrap_or_else(|| not_before.saturating_sub(recorded));
    Ok(delay.saturating_sub(micros(store.rows().setbacks().age(entry))))
}
