//! Decides writes to State, names and channels again. `cmtp-spec/spec/20-audit.md`.
//!
//! It follows chapters 27 to 29 and shares no code with the node, whose faults it would share then.

use std::collections::HashMap;

use cmtp_codec::audit::{Auditor, Finding, What};
use cmtp_codec::journal::{Commit, Record, read_links};
use cmtp_codec::{Digest, Layer, Link, PublicKey};
use cmtp_spec::{EntryType, FieldIndex, Opcode, Status, Step};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

/// What the writes so far left.
#[derive(Clone, Debug, Default)]
pub(crate) struct Order {
    keys: Table<Key>,
    names: Table<Option<Name>>,
    channels: Table<u64>,
}

/// What one service keeps, by the digests of names.
#[derive(Clone, Debug, Default)]
struct Table<T> {
    rows: HashMap<Digest, T>,
    /// Whether a write could not be read: then nothing is known of what has no row.
    has_gap: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Key {
    version: u64,
    /// From when until when it holds a value, microseconds since 1970.
    since: u64,
    until: u64,
}

#[derive(Clone, Copy, Debug)]
struct Name {
    owner: PublicKey,
    /// With the time of grace, microseconds since 1970.
    taken_until: u64,
}

/// What is to become of a key.
#[derive(Deserialize)]
struct Change {
    key: String,
    #[serde(default)]
    delete: bool,
    ttl: Option<u64>,
    if_state_version: Option<u64>,
}

/// A write that the node decided itself.
struct Write<'a> {
    /// Behind the opcode.
    target: &'a str,
    origin: &'a Layer,
    serve: &'a Layer,
}

/// What the node said, and what follows from the writes before where that is known.
type Compared = (String, Option<String>);

impl Order {
    /// Takes a commit that the auditor took.
    pub(crate) fn take(&mut self, commit: &Commit, auditor: &mut Auditor) {
        for (index, piece) in (commit.first..).zip(&commit.pieces) {
            let entry = &piece.entry;
            let is_done =
                entry.entry_type == EntryType::OUTCOME && entry.status < Status::BAD_REQUEST;
            let is_refused = matches!(entry.status, Status::NOT_FOUND | Status::VERSION_CONFLICT);
            let is_kept = matches!(entry.opcode, Opcode::SW | Opcode::RW | Opcode::EW);
            // What has a piece before it was dispatched to another service.
            if (is_done || is_refused) && is_kept && piece.begin == index {
                self.write(index, piece, auditor);
            }
        }
    }

    fn write(&mut self, index: u64, piece: &Record, auditor: &mut Auditor) {
        let entry = &piece.entry;
        let content = piece.hidden.content(&entry.seal).filter(|_| !auditor.blames(index));
        let Some(links) = content.and_then(|content| read_links(content, 0).ok()) else {
            // [AUD-14] A write that can't be read may have been of any key.
            match entry.opcode {
                _ if entry.status >= Status::BAD_REQUEST => {}
                Opcode::SW => self.keys = Table::behind_gap(),
                Opcode::RW => self.names = Table::behind_gap(),
                _ => self.channels = Table::behind_gap(),
            }
            return auditor.decided(0, 1);
        };
        let Some((layer, write)) = Write::of(&links) else { return };
        let compared = match entry.opcode {
            Opcode::SW => self.state(&write),
            Opcode::RW => self.name(&write),
            _ => self.event(&write),
        };
        let Some((recorded, Some(decided))) = compared else { return auditor.decided(0, 1) };
        auditor.decided(1, 0);
        if recorded != decided {
            let what = What::OtherWrite { recorded, decided };
            auditor.find(Finding { index: Some(index), layer: Some(layer), what });
        }
    }

    fn state(&mut self, write: &Write<'_>) -> Option<Compared> {
        let (changes, now) = (write.changes()?, write.serve.time);
        let before: Option<Vec<Key>> = changes.iter().map(|it| self.keys.get(&it.key)).collect();
        let decide = |before: Vec<Key>| {
            let next = changes.iter().zip(before).map(|(change, key)| change.next(key, now));
            versions(next.collect::<Option<Vec<_>>>().as_deref())
        };
        if write.serve.refuses() {
            // Other services in the node's process refuse so, too, and early nodes journalled refusals out of their order.
            let is_kept = |key: &Key| (key.since..key.until).contains(&now);
            return Some((versions(None), before.filter(|it| it.iter().any(is_kept)).map(decide)));
        }
        let made = write.versions()?;
        for (change, &version) in changes.iter().zip(&made) {
            let lasts = change.ttl.unwrap_or(u64::MAX).saturating_mul(SECOND);
            let until = if change.delete { 0 } else { now.saturating_add(lasts) };
            self.keys.set(&change.key, Key { version, since: now, until });
        }
        Some((versions(Some(&made)), before.map(decide)))
    }

    fn name(&mut self, write: &Write<'_>) -> Option<Compared> {
        let mut parts = write.target.splitn(3, ':');
        let (verb, name, caller) = (parts.next()?, parts.next()?, write.origin.actor);
        let taken = |name: &Name| write.serve.time < name.taken_until;
        let owner = self.names.get(name).map(|name| name.filter(taken).map(|name| name.owner));
        let decided = owner.map(|owner| match verb {
            "register" if owner.is_none() => format!("owner {caller}"),
            _ if owner != Some(caller) => REFUSED.to_owned(),
            "release" => RELEASED.to_owned(),
            "transfer" => format!(
                "owner did:key:{}",
                parts.next().unwrap_or_default().trim_start_matches("did:key:")
            ),
            _ => format!("owner {caller}"),
        });
        if write.serve.refuses() {
            // [NAM-4] The configuration may have the name.
            return Some((REFUSED.to_owned(), decided.filter(|it| it == REFUSED)));
        }
        let record: Value = serde_json::from_slice(write.serve.data()?).ok()?;
        let owner: PublicKey = record["owner"].as_str()?.parse().ok()?;
        let until: Timestamp = record["until"].as_str()?.parse().ok()?;
        let taken_until = u64::try_from(until.as_microsecond()).ok()? + GRACE;
        let after = (!record["target"].is_null()).then_some(Name { owner, taken_until });
        self.names.set(name, after);
        Some((after.map_or_else(|| RELEASED.to_owned(), |_| format!("owner {owner}")), decided))
    }

    fn event(&mut self, write: &Write<'_>) -> Option<Compared> {
        let sequence = write.serve.number(FieldIndex::SEQUENCE)?;
        let last = self.channels.get(write.target);
        self.channels.set(write.target, sequence);
        Some((
            format!("event {sequence}"),
            last.map(|last| format!("event {}", last.saturating_add(1))),
        ))
    }
}

impl<T: Copy + Default> Table<T> {
    fn behind_gap() -> Self {
        Self { rows: HashMap::new(), has_gap: true }
    }

    /// `None` where it is not known.
    fn get(&self, name: &str) -> Option<T> {
        let row = self.rows.get(&Digest::of(name.as_bytes())).copied();
        row.or_else(|| (!self.has_gap).then(T::default))
    }

    fn set(&mut self, name: &str, row: T) {
        self.rows.insert(Digest::of(name.as_bytes()), row);
    }
}

impl Change {
    /// [STT-2] The version that it makes; `None` where it is refused.
    fn next(&self, key: Key, now: u64) -> Option<u64> {
        let holds = now < key.until;
        let is_met = self.if_state_version.is_none_or(|it| it == key.version || it == 0 && !holds);
        (is_met && (holds || !self.delete)).then_some(key.version.saturating_add(1))
    }
}

impl<'a> Write<'a> {
    /// With the number of its serve layer.
    fn of(links: &'a [Link]) -> Option<(u32, Self)> {
        let origin = links.first()?.layer()?;
        let (_, target) = origin.text(FieldIndex::TARGET)?.split_once(':')?;
        let (layer, serve) = (0..).zip(links).find(|(_, link)| link.step() == Step::SERVE)?;
        Some((layer, Self { target, origin, serve: serve.layer()? }))
    }

    /// [STT-8] Of what was done the serve layer says it.
    fn is_batch(&self) -> bool {
        literal(if self.serve.refuses() { self.origin } else { self.serve }, "verb")
            == Some("batch")
    }

    fn changes(&self) -> Option<Vec<Change>> {
        if self.is_batch() {
            let changes: Vec<Change> = serde_json::from_slice(self.origin.data()?).ok()?;
            let below = |it: Change| Change { key: format!("{}:{}", self.target, it.key), ..it };
            return Some(changes.into_iter().map(below).collect());
        }
        Some(vec![Change {
            key: self.target.to_owned(),
            delete: self.origin.data().is_none(),
            // [STT-4] A value goes by the `ttl` of the serve layer.
            ttl: literal(self.serve, "ttl").and_then(|it| it.parse().ok()),
            if_state_version: self.origin.number(FieldIndex::IF_STATE_VERSION),
        }])
    }

    fn versions(&self) -> Option<Vec<u64>> {
        if !self.is_batch() {
            return Some(vec![self.serve.number(FieldIndex::STATE_VERSION)?]);
        }
        let done: Value = serde_json::from_slice(self.serve.data()?).ok()?;
        done["keys"].as_array()?.iter().map(|key| key["version"].as_u64()).collect()
    }
}

fn literal<'a>(layer: &'a Layer, name: &str) -> Option<&'a str> {
    std::str::from_utf8(&layer.fields().find(|field| field.name.as_str() == name)?.value).ok()
}

fn versions(made: Option<&[u64]>) -> String {
    let Some(made) = made else { return REFUSED.to_owned() };
    format!("version {}", made.iter().map(u64::to_string).collect::<Vec<_>>().join(", "))
}

const REFUSED: &str = "refused";
const RELEASED: &str = "released";
const SECOND: u64 = 1_000_000;
/// [NAM-3] 30 days.
const GRACE: u64 = 30 * 86_400 * SECOND;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{Field, Salt, SigningKey};
    use serde_json::json;

    use super::*;

    fn caller(seed: u8) -> PublicKey {
        SigningKey::from_seed(&[seed; 32]).unwrap().public()
    }

    fn layers(seed: u8, seconds: u64) -> [Layer; 2] {
        [Step::ORIGIN, Step::SERVE]
            .map(|step| Layer::new(step, caller(seed), seconds * SECOND, Salt([0; 16])))
    }

    #[test]
    fn a_key_is_decided_by_its_condition_and_its_time() {
        // [AUD-14]
        let mut order = Order::default();
        // When, on which condition, the version that the node says it made, and what follows. Values last for 10 seconds.
        for (seconds, condition, made, follows) in [
            (1, 0, Some(1), "version 1"),
            (2, 0, None, REFUSED),
            (3, 1, None, "version 2"),
            (4, 7, Some(2), REFUSED),
            (5, 2, Some(9), "version 3"),
            (15, 0, Some(10), "version 10"),
        ] {
            let [origin, serve] = layers(1, seconds);
            let origin = &origin
                .with_body(Salt([0; 16]), "x")
                .with_public(Field::number(FieldIndex::IF_STATE_VERSION, condition));
            let serve = &match made {
                Some(made) => serve
                    .with_public(Field::number(FieldIndex::STATE_VERSION, made))
                    .with_public(Field::new("ttl", "10").unwrap()),
                None => serve.with_status(Status::VERSION_CONFLICT),
            };
            let (_, decided) = order.state(&Write { target: "0x001:key", origin, serve }).unwrap();
            assert_eq!(decided.as_deref(), Some(follows), "at {seconds}");
        }
    }

    #[test]
    fn a_name_that_is_taken_and_a_number_that_was_given_are_not_given_again() {
        // [AUD-14]
        let mut order = Order::default();
        for (seed, days, holds) in [(1, 0, true), (1, 1, true), (2, 30, false), (3, 31, true)] {
            let [origin, serve] = &layers(seed, days * 86_400);
            let record = json!({"owner": caller(seed).to_string(), "target": "0xS:echo", "until": "1970-01-02T00:00:00Z"});
            let serve = &serve.clone().with_body(Salt([0; 16]), record.to_string());
            let (recorded, decided) =
                order.name(&Write { target: "register:a.mcom:0xS:echo", origin, serve }).unwrap();
            assert_eq!(recorded == decided.unwrap(), holds, "day {days}");
        }
        for (sequence, holds) in [(1, true), (1, false), (2, true), (4, false)] {
            let [origin, serve] = &layers(1, 0);
            let serve = &serve.clone().with_public(Field::number(FieldIndex::SEQUENCE, sequence));
            let (recorded, decided) =
                order.event(&Write { target: "news", origin, serve }).unwrap();
            assert_eq!(recorded == decided.unwrap(), holds, "event {sequence}");
        }
    }
}
