//! How far a group is: up to which event all were given, which of them are not finished, and which are dead letters.

use std::collections::{BTreeMap, BTreeSet};

use cmtp_codec::journal::Record;
use cmtp_codec::{Digest, Fqmn};
use cmtp_spec::{Opcode, Status};
use serde::{Deserialize, Serialize};

use crate::refusal::Refusal;
use crate::services::events::beginning::Beginning;
use crate::services::events::channels::Channels;
use crate::services::events::groups::OUT;
use crate::services::fields::{number, text};
use crate::services::order::{Command, Decision, View, behind, done, key, unreadable};
use crate::services::service::{Call, Reply};
use crate::services::state::Rows;
use crate::storage::index::{Index, Row};

/// A group of a channel.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Place {
    pub(crate) channel: String,
    pub(crate) group: String,
    /// What its rows stand under, half of it by the channel: how far a group is outlasts the erasure of both names.
    pub(super) hash: Digest,
}

/// An event that is to be given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Waiting {
    pub(crate) sequence: u64,
    /// How often it was handed back.
    pub(crate) tries: u32,
    /// Microseconds since 1970.
    pub(crate) not_before: u64,
}

/// An event that nobody is to be given any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dead {
    pub(crate) sequence: u64,
    pub(crate) tries: u32,
    /// The entry that has the reason.
    pub(crate) entry: u64,
}

/// What a member says of events, or where the group is to go on.
pub(crate) struct Change {
    channels: Channels,
    place: Place,
    said: Said,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Said {
    /// They are done.
    Ack(Vec<u64>),
    /// They are to be given again, after so many seconds.
    Nack(Vec<u64>, u64),
    /// Nobody can do them.
    Bury(Vec<u64>),
    /// The event with this number comes next.
    Seek(u64),
}

/// What a write makes of a group: its answer, from which the index can be made anew.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Made {
    /// All events up to this one were given.
    position: u64,
    /// Those that are neither to be given nor dead any more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    finished: Vec<u64>,
    /// Those that are to be given, with how often they were handed back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    waiting: BTreeMap<u64, u32>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    dead: BTreeMap<u64, u32>,
}

impl Place {
    pub(crate) fn new(rows: &Rows, channel: &str, group: &str) -> Self {
        let mut hash = rows.hash(&format!("{channel}\0\0\0"));
        hash.0[HALF..].copy_from_slice(&rows.hash(&format!("{channel}\0{group}")).0[HALF..]);
        Self { channel: channel.to_owned(), group: group.to_owned(), hash }
    }

    /// A group of which a write was erased, and its names with it.
    pub(super) const fn nameless(hash: Digest) -> Self {
        Self { channel: String::new(), group: String::new(), hash }
    }

    /// The group that stands behind `0xEW:CHANNEL:GROUP`.
    pub(super) fn of(rows: &Rows, target: &Fqmn) -> Option<Self> {
        key(target).rsplit_once(':').map(|(channel, group)| Self::new(rows, channel, group))
    }

    /// The groups of a channel, by their names.
    pub(crate) fn all(rows: &Rows, channel: &str) -> Result<Vec<Self>, Refusal> {
        let from = Self::new(rows, channel, "").name_row()[..=HALF].to_vec();
        let names = rows.index().range(&from..&behind(from.clone()), usize::MAX);
        let names = names.map_err(|it| unreadable(&it))?.into_iter().map(|(_, kept)| kept.value);
        let names = names.collect::<BTreeSet<_>>().into_iter();
        Ok(names.map(|name| Self::new(rows, channel, &String::from_utf8_lossy(&name))).collect())
    }

    /// Up to which event all were given, in a channel of which so many expired.
    pub(crate) fn position(&self, view: &View<'_>, expired: u64) -> Result<u64, Refusal> {
        let position = view.get(&self.rows(&[POSITION]))?.and_then(|it| it.try_into().ok());
        Ok(position.map_or(0, u64::from_be_bytes).max(expired))
    }

    /// What is to be given, in the order of the channel, `max` at most: first what was given before and is not finished.
    pub(crate) fn unfinished(
        &self,
        index: &Index,
        (expired, last): (u64, u64),
        max: usize,
    ) -> Result<Vec<Waiting>, Refusal> {
        let position = self.position(&View::durable(index), expired)?;
        let mut found = self.waiting(index, max)?;
        // A write may have come between the two looks: each event stands once, in its order.
        found.retain(|it| it.sequence <= position);
        let new =
            (position + 1..=last).map(|sequence| Waiting { sequence, tries: 0, not_before: 0 });
        let room = max - found.len();
        found.extend(new.take(room));
        Ok(found)
    }

    /// Those that were given before, and are not finished.
    pub(crate) fn waiting(&self, index: &Index, max: usize) -> Result<Vec<Waiting>, Refusal> {
        let rows = self.rows(&[WAITING]);
        let found = index.range(&rows..&behind(rows.clone()), max).map_err(|it| unreadable(&it))?;
        Ok(found.iter().filter_map(|(row, kept)| Waiting::read(row, &kept.value)).collect())
    }

    /// The dead letters from a number on.
    pub(crate) fn dead(&self, index: &Index, from: u64, max: usize) -> Result<Vec<Dead>, Refusal> {
        let rows = self.rows(&[DEAD]);
        let from = [&rows[..], &from.to_be_bytes()].concat();
        let found = index.range(&from..&behind(rows), max).map_err(|it| unreadable(&it))?;
        let dead = found.iter().filter_map(|(row, kept)| {
            let tries = u32::from_be_bytes(*kept.value.first_chunk()?);
            Some(Dead { sequence: sequence_of(row)?, tries, entry: kept.entry })
        });
        Ok(dead.collect())
    }

    /// What a write made changes in the index.
    pub(super) fn changed(&self, made: &Made, not_before: u64) -> Vec<Row> {
        let event =
            |kind, sequence: u64| self.rows(&[&[kind][..], &sequence.to_be_bytes()].concat());
        let removed = |kind, sequence| Row { key: event(kind, sequence), value: None };
        let position = made.position.to_be_bytes().to_vec();
        let mut rows = vec![Row { key: self.rows(&[POSITION]), value: Some(position) }];
        let name = Row { key: self.name_row(), value: Some(self.group.clone().into()) };
        rows.extend((!self.group.is_empty()).then_some(name));
        rows.extend(
            made.finished.iter().flat_map(|it| [removed(WAITING, *it), removed(DEAD, *it)]),
        );
        for (sequence, tries) in &made.waiting {
            // What nobody handed back can be given at once.
            let not_before = if *tries == 0 { 0 } else { not_before };
            let value = [&tries.to_be_bytes()[..], &not_before.to_be_bytes()].concat();
            rows.push(removed(DEAD, *sequence));
            rows.push(Row { key: event(WAITING, *sequence), value: Some(value) });
        }
        for (sequence, tries) in &made.dead {
            rows.push(removed(WAITING, *sequence));
            rows.push(Row {
                key: event(DEAD, *sequence),
                value: Some(tries.to_be_bytes().to_vec()),
            });
        }
        rows
    }

    pub(super) fn rows(&self, rest: &[u8]) -> Vec<u8> {
        [&[GROUPS], &self.hash.0[..], rest].concat()
    }

    pub(super) fn name_row(&self) -> Vec<u8> {
        [&[NAMES], &self.hash.0[..]].concat()
    }
}

impl Waiting {
    fn read(row: &[u8], value: &[u8]) -> Option<Self> {
        let (tries, not_before) = value.split_first_chunk()?;
        let not_before = u64::from_be_bytes(not_before.try_into().ok()?);
        let tries = u32::from_be_bytes(*tries);
        Some(Self { sequence: sequence_of(row)?, tries, not_before })
    }
}

/// The event that a row of a group is about.
pub(crate) fn sequence_of(row: &[u8]) -> Option<u64> {
    row.last_chunk().map(|sequence| u64::from_be_bytes(*sequence))
}

impl Change {
    /// Reads a write with the field `verb`.
    pub(crate) fn read(channels: &Channels, call: &Call<'_>, verb: &str) -> Result<Self, Refusal> {
        let bad = |detail: &str| Refusal::new(Status::BAD_REQUEST, detail.to_owned());
        let place = Place::of(channels.rows(), call.target)
            .ok_or_else(|| bad("a group stands behind its channel: 0xEW:CHANNEL:GROUP"))?;
        let events = || {
            let events = text(call.origin, EVENTS)?.and_then(numbers);
            events.ok_or_else(|| {
                bad("events are numbers and ranges, such as 3,5-9: at least one and at most 1000")
            })
        };
        let said = match verb {
            "ack" => Said::Ack(events()?),
            "nack" => Said::Nack(events()?, number(call.origin, DELAY)?.unwrap_or_default()),
            "bury" => Said::Bury(events()?),
            "seek" => {
                let to = Beginning::read(call.origin, TO)?.filter(|to| *to != Beginning::Number(0));
                let to =
                    to.ok_or_else(|| bad("to says which event comes next: its number, or a time"))?;
                let last =
                    channels.last(&View::durable(channels.rows().index()), &place.channel)?;
                Said::Seek(channels.begin(&place.channel, last, to)?)
            }
            _ => return Err(bad("a group knows the verbs ack, nack, bury and seek")),
        };
        Ok(Self { channels: channels.clone(), place, said })
    }
}

impl Said {
    /// What comes of it for a group of a channel whose events are those behind `expired`, up to `last`.
    fn make(
        &self,
        place: &Place,
        view: &View<'_>,
        (expired, last): (u64, u64),
    ) -> Result<Made, Refusal> {
        let before = place.position(view, expired)?;
        let bad = |detail: String| Refusal::new(Status::BAD_REQUEST, detail);
        let events = match self {
            Self::Seek(to) if *to > last + 1 => {
                return Err(bad(format!("the channel has {last} events")));
            }
            Self::Seek(to) => {
                let rows = place.rows(&[WAITING]);
                let (mut from, end) = (rows.clone(), behind(rows));
                let mut made = Made { position: to - 1, ..Made::default() };
                while let Some((row, ..)) = view.first(&from..&end)? {
                    made.finished.extend(sequence_of(&row));
                    from = behind(row);
                }
                return Ok(made);
            }
            Self::Ack(events) | Self::Nack(events, _) | Self::Bury(events) => events,
        };
        if let Some(unborn) = events.iter().find(|it| **it > last) {
            return Err(bad(format!("event {unborn} is not published yet")));
        }
        // [GRP-2] What was given before the group was set back to here is given anew.
        let given = before + OUT as u64;
        let events: Vec<u64> = events.iter().copied().filter(|it| *it <= given).collect();
        let newest = events.iter().max().copied().unwrap_or_default();
        let mut made = Made { position: before.max(newest), ..Made::default() };
        // Those between were given, too, and nobody has said yet what became of them.
        made.waiting.extend((before + 1..=newest).map(|sequence| (sequence, 0)));
        for sequence in events {
            let is_new = made.waiting.remove(&sequence).is_some();
            let kept = |kind: u8| {
                let row = [&[kind][..], &sequence.to_be_bytes()].concat();
                view.get(&place.rows(&row))
            };
            let waiting = if is_new { None } else { kept(WAITING)? };
            let is_dead = !is_new && waiting.is_none() && kept(DEAD)?.is_some();
            // Somebody said before that it is finished.
            if !is_new && !is_dead && waiting.is_none() {
                continue;
            }
            let tries = waiting.and_then(|it| Some(u32::from_be_bytes(*it.first_chunk()?)));
            let tries = tries.unwrap_or_default().saturating_add(1);
            match self {
                // A dead letter begins anew.
                Self::Nack(..) => made.waiting.insert(sequence, if is_dead { 0 } else { tries }),
                Self::Bury(_) => made.dead.insert(sequence, tries),
                _ if is_new => None,
                _ => {
                    made.finished.push(sequence);
                    None
                }
            };
        }
        Ok(made)
    }
}

impl Command for Change {
    fn decide(&self, view: &View<'_>, now: u64) -> Result<Decision, Refusal> {
        let last = self.channels.last(view, &self.place.channel)?;
        let expired = self.channels.expired(view, &self.place.channel)?;
        let made = self.said.make(&self.place, view, (expired, last))?;
        let delay = if let Said::Nack(_, delay) = self.said { delay } else { 0 };
        let rows = self.place.changed(&made, not_before(now, delay));
        let body = serde_json::to_string(&made).unwrap_or_default();
        Ok(Decision { reply: Reply::ok("application/json", body), rows })
    }

    fn recorded(&self, _entry: u64) {
        self.channels.settled(
            &self.place,
            match &self.said {
                Said::Ack(events) | Said::Nack(events, _) | Said::Bury(events) => Some(events),
                Said::Seek(_) => None,
            },
        );
    }
}

/// Why an event was buried.
pub(crate) fn reason(piece: &Record) -> Option<String> {
    let (origin, _) = done(piece, Opcode::EW)?;
    text(&origin, REASON).ok().flatten().map(str::to_owned)
}

pub(super) const fn not_before(now: u64, delay: u64) -> u64 {
    now.saturating_add(delay.saturating_mul(1_000_000))
}

/// Reads `3,5-9`: ascending, without doubles.
fn numbers(text: &str) -> Option<Vec<u64>> {
    let mut found = Vec::new();
    for part in text.split(',') {
        let (from, to) = part.split_once('-').unwrap_or((part, part));
        let (from, to) = (from.trim().parse::<u64>().ok()?, to.trim().parse::<u64>().ok()?);
        if from == 0 || from > to || to - from >= (OUT - found.len()) as u64 {
            return None;
        }
        found.extend(from..=to);
    }
    found.sort_unstable();
    found.dedup();
    Some(found)
}

/// Bytes of a group's hash that are its channel's.
const HALF: usize = 16;
/// First bytes of the rows in the index, and what follows the hash of the group.
pub(super) const GROUPS: u8 = b'p';
const NAMES: u8 = b'm';
pub(super) const POSITION: u8 = b'p';
const WAITING: u8 = b'w';
const DEAD: u8 = b'x';
/// Literal fields of an origin.
const EVENTS: &str = "events";
pub(super) const DELAY: &str = "delay";
const TO: &str = "to";
const REASON: &str = "reason";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_group_knows_what_is_left_to_do() {
        // [GRP-2]
        let (index, last) = (Index::default(), 5_000);
        let place = Place::nameless(Digest::ZERO);
        let say = |said: Said| {
            let made = said.make(&place, &View::durable(&index), (0, last)).unwrap();
            let rows = place.changed(&made, 7);
            index.merge(rows.into_iter().map(|row| (0, row)), 1);
            let left = place.unfinished(&index, (0, last), 4).unwrap();
            left.iter().map(|it| (it.sequence, it.tries)).collect::<Vec<_>>()
        };
        assert_eq!(say(Said::Ack(vec![1, 3])), [(2, 0), (4, 0), (5, 0), (6, 0)]);
        assert_eq!(say(Said::Nack(vec![2, 4], 0)), [(2, 1), (4, 1), (5, 0), (6, 0)]);
        assert_eq!(say(Said::Bury(vec![2])), [(4, 1), (5, 0), (6, 0), (7, 0)]);
        // What is done stays done, whatever comes late.
        assert_eq!(say(Said::Nack(vec![1], 0)), [(4, 1), (5, 0), (6, 0), (7, 0)]);
        assert_eq!(place.dead(&index, 0, 9).unwrap().len(), 1);
        assert_eq!(say(Said::Nack(vec![2], 0)), [(2, 0), (4, 1), (5, 0), (6, 0)]);
        assert_eq!(say(Said::Seek(3_000)), [(3_000, 0), (3_001, 0), (3_002, 0), (3_003, 0)]);
        // Whoever was at work when the group was set back says what became of that, too.
        assert_eq!(say(Said::Seek(1)), [(1, 0), (2, 0), (3, 0), (4, 0)]);
        assert_eq!(say(Said::Ack(vec![1, 3_000])), [(2, 0), (3, 0), (4, 0), (5, 0)]);
        let unborn = Said::Ack(vec![5_001]).make(&place, &View::durable(&index), (0, last));
        assert!(unborn.unwrap_err().detail.contains("not published yet"));
    }
}
