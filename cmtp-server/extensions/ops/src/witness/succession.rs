//! The witness's rules for the new log of a restored node. See `cmtp-spec/spec/18-log.md`.

use std::sync::atomic::Ordering;

use cmtp_codec::log::{Checkpoint, Growth, VerifierKey, parse_log_origin};

use crate::witness::{Refused, WatchedLog, Witness};

impl Witness {
    /// [LOG-28] Returns the tree of an earlier log that the first checkpoint of `origin` must extend.
    ///
    /// There is none for a log that the policy names: the witness's operator has accepted it.
    pub(super) fn predecessor(&self, origin: &str) -> Result<Option<Checkpoint>, Refused> {
        let Some((node, number)) = parse_log_origin(origin) else { return Ok(None) };
        let logs = self.logs.read();
        let of_node = logs.values().filter_map(|log| {
            let (_, other) = parse_log_origin(log.store.origin()).filter(|it| it.0 == node)?;
            Some((other, log.store.checkpoint().filter(|it| it.size > 0)?))
        });
        match of_node.max_by_key(|(other, _)| *other) {
            // The earlier log could gain entries that the later one lacks.
            Some((other, later)) if other > number => Err(Refused::Superseded(later.origin)),
            Some((other, before)) if other < number => {
                Ok(self.keys.iter().all(|key| key.name() != origin).then_some(before))
            }
            _ => Ok(None),
        }
    }
}

impl WatchedLog {
    /// [LOG-28] Checks that the first checkpoint of this log extends `before`.
    pub(super) fn check_successor(
        &self,
        growth: &Growth,
        key: &VerifierKey,
        before: Checkpoint,
    ) -> Result<(), Refused> {
        let claimed = growth.checkpoint.untrusted();
        // [LOG-23] A node asks with the empty tree whether it has used this log's number before.
        if claimed.size == 0 {
            let known = self.store.offered_size()?;
            return Err(
                known.map_or(Refused::LostEntries(before), |known| Refused::OtherSize { known })
            );
        }
        self.store.record_offer(&growth.checkpoint)?;
        if claimed.size >= before.size && growth.old != before.size {
            return Err(Refused::OtherSize { known: before.size });
        }
        let renamed = Checkpoint { origin: claimed.origin.clone(), ..before.clone() };
        if growth.verify(Some(&renamed), key).is_ok() {
            return Ok(());
        }
        let error = Refused::LostEntries(before);
        if !self.is_loss_reported.swap(true, Ordering::Relaxed) {
            tracing::error!(
                log = claimed.origin,
                "a restored node has lost entries: {error}. To accept the loss, add this line to the policy and restart the witness: log {key}"
            );
        }
        Err(error)
    }
}
