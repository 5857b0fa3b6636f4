//! Recomputation of writes to State: `cmtp-spec/spec/27-state.md`.

use cmtp_base::clock::Micros;
use cmtp_codec::audit::UncheckedReason;
use cmtp_codec::{Layer, batch};
use cmtp_spec::{FieldIndex, Status};
use serde_json::Value;

use crate::order::table::Table;
use crate::order::{Comparison, REFUSED, VERB, Write, key};

/// The version and lifetime of each key.
#[derive(Clone, Debug, Default)]
pub(super) struct StateModel {
    table: Table<Key>,
    /// Whether the node has honoured a `ttl`. The first release ignored that field.
    knows_ttl: bool,
    /// [LOG-33] The floor of the last restore.
    pub(super) floor: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Key {
    version: u64,
    /// The interval in which the key has a value, in microseconds since 1970.
    since: u64,
    until: u64,
}

/// The requested change of one key.
struct Change {
    key: String,
    delete: bool,
    ttl: Option<u64>,
    if_state_version: Option<u64>,
}

impl StateModel {
    pub(super) fn forget_all(&mut self) {
        self.table.forget_all();
    }

    pub(super) fn decide(&mut self, write: &Write<'_>) -> Result<Comparison, UncheckedReason> {
        let is_batch = is_batch(write.origin, write.serve);
        let changes =
            if is_batch { batch_changes(write) } else { Some(vec![single_change(write)]) };
        let was_set_back = write.serve.literal("clock-set-back").is_some();
        if write.serve.refuses() {
            let changes = changes.ok_or(UncheckedReason::NotUnderstood)?;
            let compared = self.check_rejection(&changes, write.serve.time)?;
            // [AUD-14] An expired `ttl` explains a rejection only if the write deletes that value.
            let deletes_ttl_value = |change: &Change| {
                change.delete && self.table.get(&change.key).is_some_and(|it| it.until != u64::MAX)
            };
            if was_set_back && compared.decided != REFUSED && changes.iter().any(deletes_ttl_value)
            {
                return Err(UncheckedReason::ClockSetBack);
            }
            // [AUD-14] The routes decide whether a write may create a key outside an address.
            let is_new_word = |change: &Change| {
                !change.key.starts_with("0x")
                    && self.table.get(&change.key).is_some_and(|it| it.until <= write.serve.time)
            };
            if compared.decided != REFUSED
                && write.serve.status == Status::NOT_FOUND
                && changes.iter().any(is_new_word)
            {
                return Err(UncheckedReason::NotUnderstood);
            }
            return Ok(compared);
        }
        let made = match is_batch {
            true => batch_versions(write.serve),
            false => write.serve.number(FieldIndex::STATE_VERSION).map(|version| vec![version]),
        };
        let (mut changes, made) = match (changes, made) {
            (Some(changes), Some(made)) if changes.len() == made.len() => (changes, made),
            // [AUD-14] A completed write that is not understood is a gap in all keys that it may
            // have changed.
            _ => {
                match is_batch {
                    true => self.table.forget_all(),
                    false => self.table.forget(key(&write.target)),
                }
                return Err(UncheckedReason::NotUnderstood);
            }
        };
        // The response to a batch does not repeat the lifetimes.
        let other_ttl = changes.first_mut().filter(|_| !is_batch).and_then(|change| {
            let served = ttl(write.serve);
            self.knows_ttl |= served.is_some();
            // Later writes are decided by the lifetime that the node used, so that one fault is
            // reported once.
            let requested = std::mem::replace(&mut change.ttl, served);
            (requested != served)
                .then(|| Comparison { recorded: lifetime(served), decided: lifetime(requested) })
        });
        let now = write.serve.time;
        let mut before = self.before(&changes);
        if was_set_back {
            // [AUD-14] The node is trusted only about the expiry of a `ttl`.
            for (change, key) in changes.iter().zip(before.iter_mut().flatten()) {
                if key.until != u64::MAX && !change.delete {
                    key.until = 0;
                }
            }
        }
        let decided = before.map(|before| next_versions(&changes, &before, now, self.floor));
        for (change, &version) in changes.iter().zip(&made) {
            let lasts = Micros::from_seconds(change.ttl.unwrap_or(u64::MAX)).0;
            let until = if change.delete { 0 } else { now.saturating_add(lasts) };
            self.table.set(&change.key, Key { version, since: now, until });
        }
        let recorded = versions(&made);
        match (decided, other_ttl) {
            (Some(decided), _) if decided != recorded => Ok(Comparison { recorded, decided }),
            // [AUD-14] The lifetime MUST be the one that the origin requested.
            (_, Some(other_ttl)) if self.knows_ttl => Ok(other_ttl),
            (_, Some(_)) => Err(UncheckedReason::NotUnderstood),
            (Some(_), None) if was_set_back => Err(UncheckedReason::ClockSetBack),
            (Some(decided), None) => Ok(Comparison { recorded, decided }),
            (None, None) => Err(UncheckedReason::AfterGap),
        }
    }

    fn check_rejection(&self, changes: &[Change], now: u64) -> Result<Comparison, UncheckedReason> {
        let before = self.before(changes).ok_or(UncheckedReason::AfterGap)?;
        // Other services in the node's process use these statuses, too, and early nodes journalled
        // rejections out of order.
        if !before.iter().any(|key| (key.since..key.until).contains(&now)) {
            return Err(UncheckedReason::NotUnderstood);
        }
        Ok(Comparison {
            recorded: REFUSED.to_owned(),
            decided: next_versions(changes, &before, now, self.floor),
        })
    }

    fn before(&self, changes: &[Change]) -> Option<Vec<Key>> {
        changes.iter().map(|change| self.table.get(&change.key)).collect()
    }
}

impl Change {
    /// [STT-2] Returns the version that it creates, or `None` if it must be rejected.
    fn next(&self, key: Key, now: u64, floor: u64) -> Option<u64> {
        let has_value = now < key.until;
        let is_met =
            self.if_state_version.is_none_or(|it| it == key.version || it == 0 && !has_value);
        (is_met && (has_value || !self.delete)).then_some(key.version.max(floor).saturating_add(1))
    }
}

/// [STT-8] Whether a write to State is a batch. If it completed, its serve layer says so.
pub(crate) fn is_batch(origin: &Layer, serve: &Layer) -> bool {
    (if serve.refuses() { origin } else { serve }).literal(VERB) == Some("batch")
}

fn single_change(write: &Write<'_>) -> Change {
    Change {
        key: key(&write.target).to_owned(),
        delete: write.origin.data().is_none(),
        ttl: ttl(write.origin),
        if_state_version: write.origin.number(FieldIndex::IF_STATE_VERSION),
    }
}

fn batch_changes(write: &Write<'_>) -> Option<Vec<Change>> {
    let writes = batch::parse_recorded(&write.target, write.origin.data()?).ok()?;
    let changes = writes.into_iter().map(|write| Change {
        key: key(&write.target).to_owned(),
        delete: write.value.is_none(),
        ttl: write.ttl,
        if_state_version: write.if_state_version,
    });
    Some(changes.collect())
}

fn batch_versions(serve: &Layer) -> Option<Vec<u64>> {
    let done: Value = serde_json::from_slice(serve.data()?).ok()?;
    done["keys"].as_array()?.iter().map(|key| key["version"].as_u64()).collect()
}

fn next_versions(changes: &[Change], before: &[Key], now: u64, floor: u64) -> String {
    let next = changes.iter().zip(before).map(|(change, key)| change.next(*key, now, floor));
    next.collect::<Option<Vec<_>>>().map_or_else(|| REFUSED.to_owned(), |next| versions(&next))
}

fn versions(made: &[u64]) -> String {
    format!("version {}", made.iter().map(u64::to_string).collect::<Vec<_>>().join(", "))
}

fn ttl(layer: &Layer) -> Option<u64> {
    layer.literal("ttl")?.parse().ok()
}

fn lifetime(ttl: Option<u64>) -> String {
    ttl.map_or_else(|| "no ttl".to_owned(), |seconds| format!("ttl {seconds}"))
}
