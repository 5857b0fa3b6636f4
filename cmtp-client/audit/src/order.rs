//! Recomputation of writes to State, names and channels: `cmtp-spec/spec/20-audit.md`.
//!
//! The auditor shares the batch parser with the node, so that both read the same request. It shares
//! none of the decision logic, because it would then repeat the same bugs.

mod names;
mod state;
mod table;

use cmtp_codec::audit::{Auditor, Finding, UncheckedReason, What};
use cmtp_codec::journal::{Commit, Record, read_links};
use cmtp_codec::mesh::served_target;
use cmtp_codec::{Fqmn, Layer, Link};
use cmtp_spec::{EntryType, FieldIndex, Opcode, Status, Step};

use crate::order::names::RegistrarModel;
use crate::order::state::StateModel;
pub(crate) use crate::order::state::is_batch;
use crate::order::table::Table;

/// The state after the writes checked so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteChecker {
    keys: StateModel,
    names: RegistrarModel,
    channels: Table<u64>,
    /// [LOG-33] The floor of the last restore.
    floor: u64,
    /// The index after the last commit.
    next: u64,
}

/// A write that was served in the node's own process.
struct Write<'a> {
    target: Fqmn,
    origin: &'a Layer,
    serve: &'a Layer,
}

/// Descriptions of the node's result and the auditor's.
#[derive(Debug, PartialEq, Eq)]
struct Comparison {
    recorded: String,
    decided: String,
}

impl WriteChecker {
    /// Checks a commit that the auditor has processed.
    pub(crate) fn check(&mut self, commit: &Commit, auditor: &mut Auditor) {
        // [AUD-31] The pruned entries may have been any writes.
        if commit.first > self.next {
            self.keys.forget_all();
            self.channels.forget_all();
        }
        self.next = commit.first.saturating_add(commit.pieces.len() as u64);
        let mut is_contract_call = false;
        for (index, piece) in (commit.first..).zip(&commit.pieces) {
            let entry = &piece.entry;
            if let Some(floor) = entry.floor() {
                self.floor = floor;
                self.keys.floor = floor;
            }
            let is_done =
                entry.entry_type == EntryType::OUTCOME && entry.status < Status::BAD_REQUEST;
            let is_rejected = matches!(entry.status, Status::NOT_FOUND | Status::VERSION_CONFLICT);
            let is_modelled = matches!(entry.opcode, Opcode::SW | Opcode::RW | Opcode::EW);
            // A write with an earlier piece was dispatched to another service.
            if (is_done || is_rejected) && is_modelled && piece.begin == index && !is_contract_call
            {
                self.write(index, piece, auditor);
            }
            is_contract_call = entry.entry_type == EntryType::CHANGES;
        }
    }

    fn write(&mut self, index: u64, piece: &Record, auditor: &mut Auditor) {
        let entry = &piece.entry;
        let is_done = entry.status < Status::BAD_REQUEST;
        let content = piece.hidden.content(&entry.seal).filter(|_| !auditor.blames(index));
        let links = content.and_then(|content| read_links(content, 0).ok());
        let serve = links.as_ref().map(|it| it.iter().position(|link| link.step() == Step::SERVE));
        if !is_done && serve == Some(None) {
            // The write was rejected before it reached a service.
            return;
        }
        let compared = match links.as_deref().and_then(Write::of) {
            Some(write) if entry.opcode == Opcode::SW => self.keys.decide(&write),
            Some(write) if entry.opcode == Opcode::RW => self.names.decide(&write),
            Some(write) => self.event(&write),
            None => {
                // [AUD-14] A completed write that can't be read may have changed any key.
                match entry.opcode {
                    _ if !is_done => {}
                    Opcode::SW => self.keys.forget_all(),
                    Opcode::RW => self.names.forget_all(),
                    _ => self.channels.forget_all(),
                }
                Err(UncheckedReason::Unreadable)
            }
        };
        match compared {
            Ok(Comparison { recorded, decided }) => {
                auditor.decided(1, 0);
                if recorded != decided {
                    let layer = serve.flatten().and_then(|it| it.try_into().ok());
                    let what = What::OtherWrite { recorded, decided };
                    auditor.find(Finding { index: Some(index), layer, what });
                }
            }
            Err(reason) => {
                auditor.decided(0, 1);
                if is_done {
                    auditor.skip(index, reason);
                }
            }
        }
    }

    fn event(&mut self, write: &Write<'_>) -> Result<Comparison, UncheckedReason> {
        let Some(sequence) = write.serve.number(FieldIndex::SEQUENCE) else {
            if write.origin.literal(VERB).is_some() {
                return Err(UncheckedReason::Group);
            }
            if !write.serve.refuses() {
                self.channels.forget(key(&write.target));
            }
            return Err(UncheckedReason::NotUnderstood);
        };
        let last = self.channels.get(key(&write.target));
        self.channels.set(key(&write.target), sequence);
        let next = last.ok_or(UncheckedReason::AfterGap)?.max(self.floor).saturating_add(1);
        Ok(Comparison { recorded: format!("event {sequence}"), decided: format!("event {next}") })
    }
}

impl<'a> Write<'a> {
    /// Returns `None` if a part is withheld: a withheld body would pass for a delete, and a
    /// withheld condition for none.
    fn of(links: &'a [Link]) -> Option<Self> {
        let complete = |link: &'a Link| link.layer().filter(|layer| layer.is_complete());
        let origin = complete(links.first()?)?;
        let serve = complete(links.iter().find(|link| link.step() == Step::SERVE)?)?;
        // [MSH-16] A served write is recomputed with its inner target.
        let target = Fqmn::parse_target(&served_target(origin)?).ok()?;
        Some(Self { target, origin, serve })
    }
}

/// The part of a target after its opcode.
fn key(target: &Fqmn) -> &str {
    target.target().split_once(':').map_or("", |(_, key)| key)
}

const VERB: &str = "verb";
const REFUSED: &str = "refused";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{Field, PublicKey, Salt, SigningKey};
    use cmtp_spec::SECOND;
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;

    fn caller(seed: u8) -> PublicKey {
        SigningKey::from_seed(&[seed; 32]).unwrap().public()
    }

    fn layers(seed: u8, seconds: u64) -> [Layer; 2] {
        [Step::ORIGIN, Step::SERVE]
            .map(|step| Layer::new(step, caller(seed), seconds * SECOND, Salt([0; 16])))
    }

    fn write<'a>(target: &str, origin: &'a Layer, serve: &'a Layer) -> Write<'a> {
        Write { target: Fqmn::parse(target).unwrap(), origin, serve }
    }

    #[test]
    fn a_key_is_decided_by_its_condition_and_its_time() {
        // [AUD-14]
        let mut order = WriteChecker::default();
        let ttl = || Field::new("ttl", "10").unwrap();
        // The time, the condition, the version that the node claims, and the correct result.
        for (seconds, condition, made, expected) in [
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
                .with_public(Field::number(FieldIndex::IF_STATE_VERSION, condition))
                .with_public(ttl());
            let serve = &match made {
                Some(made) => serve
                    .with_public(Field::number(FieldIndex::STATE_VERSION, made))
                    .with_public(ttl()),
                None => serve.with_status(Status::VERSION_CONFLICT),
            };
            let compared = order.keys.decide(&write("0xSW:0x001:key", origin, serve)).unwrap();
            assert_eq!(compared.decided, expected, "at {seconds}");
        }
    }

    #[test]
    fn a_clock_setback_excuses_only_an_expired_ttl() {
        // [AUD-14] [STT-4]
        let put = |order: &mut WriteChecker, version, fields: &[(&str, &str)]| {
            let [origin, serve] = layers(1, 100 - version);
            let origin = origin.with_body(Salt([0; 16]), "x");
            let origin = origin.with_public(Field::number(FieldIndex::IF_STATE_VERSION, 0));
            let serve = serve.with_public(Field::number(FieldIndex::STATE_VERSION, version));
            let [origin, serve] = &[origin, serve].map(|layer| {
                let fields = fields.iter().map(|(name, value)| Field::new(name, value.to_string()));
                fields.map(Result::unwrap).fold(layer, Layer::with_public)
            });
            order.keys.decide(&write("0xSW:0x001:key", origin, serve)).map(|it| it.decided)
        };
        let (order, ttl, set_back) =
            (&mut WriteChecker::default(), ("ttl", "60"), ("clock-set-back", "true"));
        assert_eq!(put(order, 1, &[ttl]).unwrap(), "version 1");
        assert_eq!(put(order, 2, &[ttl]).unwrap(), REFUSED);
        assert_eq!(put(order, 3, &[set_back]), Err(UncheckedReason::ClockSetBack));
        assert_eq!(put(order, 4, &[set_back]).unwrap(), REFUSED, "version 3 has no ttl");
    }

    #[test]
    fn a_clock_setback_excuses_only_the_rejected_delete_of_a_value_with_a_ttl() {
        // [AUD-14] [STT-4]
        let allowed = || Ok("version 2".to_owned());
        for (has_ttl, deletes, expected) in [
            (true, true, Err(UncheckedReason::ClockSetBack)),
            (true, false, allowed()),
            (false, true, allowed()),
            (false, false, allowed()),
        ] {
            let mut order = WriteChecker::default();
            let [origin, serve] = layers(1, 1);
            let origin = origin.with_body(Salt([0; 16]), "x");
            let serve = serve.with_public(Field::number(FieldIndex::STATE_VERSION, 1));
            let ttl = has_ttl.then(|| Field::new("ttl", "60").unwrap());
            let [origin, serve] =
                &[origin, serve].map(|layer| ttl.iter().cloned().fold(layer, Layer::with_public));
            order.keys.decide(&write("0xSW:0x001:key", origin, serve)).unwrap();

            let [origin, serve] = layers(1, 2);
            let origin = &if deletes { origin } else { origin.with_body(Salt([0; 16]), "y") };
            let serve = &serve
                .with_status(Status::NOT_FOUND)
                .with_public(Field::new("clock-set-back", "true").unwrap());
            let compared = order.keys.decide(&write("0xSW:0x001:key", origin, serve));
            assert_eq!(compared.map(|it| it.decided), expected, "ttl {has_ttl}, delete {deletes}");
        }
    }

    #[test]
    fn names_and_sequence_numbers_are_not_reassigned() {
        // [AUD-14]
        let mut order = WriteChecker::default();
        for (seed, days, is_valid) in [(1, 0, true), (1, 1, true), (2, 395, false), (3, 790, true)]
        {
            let [origin, serve] = &layers(seed, days * 86_400);
            let until = Timestamp::from_second((days as i64 + 365) * 86_400).unwrap().to_string();
            let owner = caller(seed).to_string();
            let record =
                json!({"name": "a.mcom", "owner": owner, "target": "0xS:echo", "until": until});
            let serve = &serve.clone().with_body(Salt([0; 16]), record.to_string());
            let register = write("0xRW:register:a.mcom:0xS:echo", origin, serve);
            let Comparison { recorded, decided } = order.names.decide(&register).unwrap();
            assert_eq!(recorded == decided, is_valid, "day {days}");
        }
        for (sequence, is_valid) in [(1, true), (1, false), (2, true), (4, false)] {
            let [origin, serve] = &layers(1, 0);
            let serve = &serve.clone().with_public(Field::number(FieldIndex::SEQUENCE, sequence));
            let Comparison { recorded, decided } =
                order.event(&write("0xEW:news", origin, serve)).unwrap();
            assert_eq!(recorded == decided, is_valid, "event {sequence}");
        }
    }
}
