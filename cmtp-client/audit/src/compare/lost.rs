//! The details of the calls that a server's journal lacks.

use std::collections::HashMap;

use cmtp_codec::mesh::ForwardedTarget;

use crate::compare::{Comparison, DifferenceKind, LostCall, layers, read};
use crate::{Audit, AuditError};

/// Reads the forwarder's journal again, because the comparison stores too little of each call.
pub(super) fn describe(
    result: &mut Comparison,
    forwarder: Audit,
    advance: &mut impl FnMut(u64),
) -> Result<(), AuditError> {
    let lacking = result.differences.iter_mut().filter(|it| it.kind == DifferenceKind::ServerLacks);
    let mut lacking: HashMap<_, _> = lacking.map(|it| (it.forwarder_index, it)).collect();
    if lacking.is_empty() {
        return Ok(());
    }
    // The targets of the messages that have not ended, by the index of their first entry.
    let mut targets = HashMap::new();
    read(forwarder, advance, |index, record| {
        let entry = &record.entry;
        if !entry.is_of_message() || !ForwardedTarget::is_opcode(entry.opcode) {
            return;
        }
        if record.begin == index {
            let target = layers(index, record).first().and_then(ForwardedTarget::of);
            targets.extend(target.map(|it| (index, it.inner.to_string())));
        }
        let target = entry.ends_message().then(|| targets.remove(&record.begin)).flatten();
        if let Some(difference) = lacking.remove(&Some(index)) {
            difference.message_id = Some(entry.message_id);
            result.lost.insert(index, LostCall { time: entry.time, target });
        }
    })?;
    Ok(())
}
