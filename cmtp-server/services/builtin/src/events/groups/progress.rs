//! A group's progress in the index: its position, its unfinished events and its dead letters.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use cmtp_codec::{Digest, Fqmn};
use cmtp_server_core::service::order::{View, key, prefix_end, unreadable};
use cmtp_server_store::index::{Index, Row};
use cmtp_server_store::refusal::Refusal;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::events::gaps::Gaps;
use crate::state::Rows;

/// A group of a channel.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct GroupId {
    pub(crate) channel: String,
    pub(crate) name: String,
    /// The prefix of its rows, half of which is derived from the channel. Using a hash lets
    /// progress survive the erasure of both names.
    pub(super) hash: Digest,
}

/// An event that the group has yet to finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnfinishedEvent {
    pub(crate) sequence: u64,
    /// Number of times that it was handed back.
    pub(crate) tries: u32,
    /// Earliest delivery time, in microseconds since 1970. In a queue, it is measured by
    /// [`clock::monotonic`](cmtp_server_store::clock::monotonic).
    pub(crate) not_before: u64,
}

/// An event that is no longer delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeadLetter {
    pub(crate) sequence: u64,
    pub(crate) tries: u32,
    /// The journal entry that contains the reason.
    pub(crate) entry: u64,
}

/// The progress of a group.
pub(super) struct Progress {
    /// No event after this one has been settled or has expired.
    pub(super) position: u64,
    /// The position that the last write stored. A new group has none.
    pub(super) stored: Option<u64>,
    /// `None` if the group's last write has no counts.
    pub(super) counts: Option<Counts>,
}

/// The numbers of a group's unfinished events up to its position, and of its dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counts {
    pub(super) waiting: u64,
    pub(super) dead: u64,
    /// Events that expired unfinished since the last seek.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) expired: u64,
}

/// Events that expired unfinished: `count` of those from `first` to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Expired {
    pub(super) count: u64,
    pub(super) first: u64,
    pub(super) last: u64,
}

/// The effect of a write on a group. It is the write's response, from which the index can be
/// rebuilt.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GroupEffect {
    /// The highest event that was settled or has expired since the last seek.
    pub(super) position: u64,
    /// Events that are no longer unfinished or dead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) finished: Vec<u64>,
    /// Events to be delivered, with the number of times that each was handed back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) waiting: BTreeMap<u64, u32>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) dead: BTreeMap<u64, u32>,
    /// Runs of unsettled events that the position passed. Maps the last event of a run to its
    /// first, or to `None` if the run is removed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) skipped: BTreeMap<u64, Option<u64>>,
    /// The totals after the write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) counts: Option<Counts>,
    /// The events that expired since the previous write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) expired: Option<Expired>,
    /// Whether the group is gone.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) removed: bool,
}

impl GroupId {
    pub(crate) fn new(rows: &Rows, channel: &str, group: &str) -> Self {
        let mut hash = rows.hash(&format!("{channel}\0\0\0"));
        hash.0[HALF..].copy_from_slice(&rows.hash(&format!("{channel}\0{group}")).0[HALF..]);
        Self { channel: channel.to_owned(), name: group.to_owned(), hash }
    }

    /// Returns a group known only by its hash, because the write with its names was erased.
    pub(super) const fn nameless(hash: Digest) -> Self {
        Self { channel: String::new(), name: String::new(), hash }
    }

    /// Returns the group that `0xEW:CHANNEL:GROUP` refers to.
    pub(super) fn of(rows: &Rows, target: &Fqmn) -> Option<Self> {
        key(target).rsplit_once(':').map(|(channel, group)| Self::new(rows, channel, group))
    }

    /// Returns up to `max` groups of a channel, ordered by hash. `after` is a [`GroupId::cursor`].
    pub(super) fn page(
        rows: &Rows,
        channel: &str,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<Self>, Refusal> {
        let all = Self::new(rows, channel, "").name_row()[..=HALF].to_vec();
        let after = HEXLOWER.decode(after.unwrap_or_default().as_bytes()).map_err(|_not_hex| {
            Refusal::bad_request("the field after is not a cursor of this list")
        })?;
        let from = [&all[..], &after, &[0]].concat();
        let found =
            rows.index().range(&from..&prefix_end(all), max).map_err(|it| unreadable(&it))?;
        let groups = found.into_iter().filter_map(|(row, stored)| {
            let name = String::from_utf8_lossy(&stored.value).into_owned();
            Some(Self { channel: channel.to_owned(), name, hash: Digest(*row.last_chunk()?) })
        });
        Ok(groups.collect())
    }

    /// Returns the range of hashes of all groups in this group's channel.
    pub(super) fn channel_hashes(&self) -> RangeInclusive<Digest> {
        let (mut first, mut last) = (self.hash, self.hash);
        first.0[HALF..].fill(0);
        last.0[HALF..].fill(u8::MAX);
        first..=last
    }

    /// Returns the position after this group in a listing. It is a keyed hash, and reveals no name.
    pub(super) fn cursor(&self) -> String {
        HEXLOWER.encode(&self.hash.0[HALF..])
    }

    /// Returns the group's progress in a channel whose events have expired up to `expired`.
    pub(super) fn progress(&self, view: &View<'_>, expired: u64) -> Result<Progress, Refusal> {
        let Some(row) = view.get(&self.rows(&[POSITION]))? else {
            return Ok(Progress {
                position: expired,
                stored: None,
                counts: Some(Counts::default()),
            });
        };
        let mut numbers = row.as_chunks().0.iter().map(|number| u64::from_be_bytes(*number));
        let stored = numbers.next().unwrap_or_default();
        let counts = numbers.next().zip(numbers.next()).map(|(waiting, dead)| Counts {
            waiting,
            dead,
            expired: numbers.next().unwrap_or_default(),
        });
        Ok(Progress { position: stored.max(expired), stored: Some(stored), counts })
    }

    /// Counts row by row, for a group whose [`Progress`] has no counts.
    pub(super) fn count(&self, view: &View<'_>) -> Result<Counts, Refusal> {
        let mut counts = Counts::default();
        self.each(view, WAITING, ALL, |_, _| counts.waiting += 1)?;
        self.each(view, DEAD, ALL, |_, _| counts.dead += 1)?;
        self.each(view, SKIPPED, ALL, |last, value| {
            counts.waiting += last + 1 - run_start(value, last)
        })?;
        Ok(counts)
    }

    /// Calls `visit` with the event number and the value of each row of one kind among `events`.
    pub(super) fn each(
        &self,
        view: &View<'_>,
        kind: u8,
        events: RangeInclusive<u64>,
        mut visit: impl FnMut(u64, &[u8]),
    ) -> Result<(), Refusal> {
        let (mut from, end) =
            (self.row(kind, *events.start()), prefix_end(self.row(kind, *events.end())));
        while let Some((row, _, value)) = view.first(&from..&end)? {
            visit(sequence_of(&row).unwrap_or_default(), &value);
            from = prefix_end(row);
        }
        Ok(())
    }

    /// Returns the first dead letter at or after `from`.
    pub(super) fn next_dead(&self, view: &View<'_>, from: u64) -> Result<Option<u64>, Refusal> {
        let found = view.first(&self.row(DEAD, from)..&prefix_end(self.rows(&[DEAD])))?;
        Ok(found.and_then(|(row, ..)| sequence_of(&row)))
    }

    /// Returns the first and last event of the skipped run that contains `sequence`.
    pub(super) fn run_of(
        &self,
        view: &View<'_>,
        sequence: u64,
    ) -> Result<Option<(u64, u64)>, Refusal> {
        let found = view.first(&self.row(SKIPPED, sequence)..&prefix_end(self.rows(&[SKIPPED])))?;
        let run = found.and_then(|(row, _, value)| {
            sequence_of(&row).map(|last| (run_start(&value, last), last))
        });
        Ok(run.filter(|(first, _)| *first <= sequence))
    }

    /// Returns the first `max` unfinished events in `events`, which must end at the channel's last
    /// event.
    pub(crate) fn unfinished(
        &self,
        index: &Index,
        events: RangeInclusive<u64>,
        gaps: &Gaps,
        max: usize,
    ) -> Result<Vec<UnfinishedEvent>, Refusal> {
        let (first, last) = events.into_inner();
        let position = self.progress(&View::durable(index), first - 1)?.position;
        let untried = |sequence| UnfinishedEvent { sequence, tries: 0, not_before: 0 };
        if position < first {
            return Ok(gaps.skip(first..=last).take(max).map(untried).collect());
        }
        let rows = |kind| {
            let (from, end) = (self.row(kind, first), prefix_end(self.rows(&[kind])));
            index.range(&from..&end, max).map_err(|error| unreadable(&error))
        };
        // An event only moves from a run to a row of its own, so a write between these reads can't
        // hide one.
        let runs = rows(SKIPPED)?;
        let handed_back = rows(WAITING)?;
        let runs = runs.iter().filter_map(|(row, stored)| {
            sequence_of(row).map(|last| run_start(&stored.value, last).max(first)..=last)
        });
        let handed_back =
            handed_back.iter().filter_map(|(row, it)| UnfinishedEvent::read(row, &it.value));
        let mut found: Vec<_> = handed_back.chain(runs.flatten().take(max).map(untried)).collect();
        // That write may have moved the position, too. Each event appears once, in order.
        found.retain(|it| it.sequence <= position);
        found.sort_by_key(|it| it.sequence);
        found.dedup_by_key(|it| it.sequence);
        found.extend(gaps.skip(position + 1..=last).take(max).map(untried));
        found.truncate(max);
        Ok(found)
    }

    /// Returns up to `max` dead letters, starting at `from`.
    pub(crate) fn dead(
        &self,
        index: &Index,
        from: u64,
        max: usize,
    ) -> Result<Vec<DeadLetter>, Refusal> {
        let rows = self.rows(&[DEAD]);
        let from = [&rows[..], &from.to_be_bytes()].concat();
        let found = index.range(&from..&prefix_end(rows), max).map_err(|it| unreadable(&it))?;
        let dead = found.iter().filter_map(|(row, stored)| {
            let tries = u32::from_be_bytes(*stored.value.first_chunk()?);
            Some(DeadLetter { sequence: sequence_of(row)?, tries, entry: stored.entry })
        });
        Ok(dead.collect())
    }

    /// Returns the rows that a write changes.
    pub(super) fn changed(&self, effect: &GroupEffect, not_before: u64) -> Vec<Row> {
        let set = |kind, sequence, value| Row { key: self.row(kind, sequence), value };
        let counts = effect.counts.iter().flat_map(|it| [it.waiting, it.dead]);
        let expired = effect.counts.map(|it| it.expired).filter(|expired| *expired > 0);
        let numbers = [effect.position].into_iter().chain(counts).chain(expired);
        let position = (!effect.removed).then(|| numbers.flat_map(u64::to_be_bytes).collect());
        let mut rows = vec![Row { key: self.rows(&[POSITION]), value: position }];
        if effect.removed || !self.name.is_empty() {
            let name = (!effect.removed).then(|| self.name.clone().into());
            rows.push(Row { key: self.name_row(), value: name });
        }
        for &sequence in &effect.finished {
            rows.extend([set(WAITING, sequence, None), set(DEAD, sequence, None)]);
        }
        for (&last, first) in &effect.skipped {
            rows.push(set(SKIPPED, last, first.map(|first| first.to_be_bytes().into())));
        }
        for (&sequence, tries) in effect.waiting.iter().filter(|(it, _)| !effect.is_skipped(**it)) {
            // An event that was never handed back can be delivered immediately.
            let not_before = if *tries == 0 { 0 } else { not_before };
            let value = [&tries.to_be_bytes()[..], &not_before.to_be_bytes()].concat();
            rows.extend([set(DEAD, sequence, None), set(WAITING, sequence, Some(value))]);
        }
        for (&sequence, tries) in &effect.dead {
            let tries = Some(tries.to_be_bytes().into());
            rows.extend([set(WAITING, sequence, None), set(DEAD, sequence, tries)]);
        }
        rows
    }

    /// Returns the key of the row of one kind for one event.
    pub(super) fn row(&self, kind: u8, sequence: u64) -> Vec<u8> {
        self.rows(&[&[kind][..], &sequence.to_be_bytes()].concat())
    }

    pub(super) fn rows(&self, rest: &[u8]) -> Vec<u8> {
        [&[GROUPS], &self.hash.0[..], rest].concat()
    }

    pub(super) fn name_row(&self) -> Vec<u8> {
        [&[NAMES], &self.hash.0[..]].concat()
    }
}

impl GroupEffect {
    /// Whether an event is in a run that this write stores.
    fn is_skipped(&self, sequence: u64) -> bool {
        let next = self.skipped.range(sequence..).find_map(|(_, first)| *first);
        next.is_some_and(|first| first <= sequence)
    }
}

impl UnfinishedEvent {
    fn read(row: &[u8], value: &[u8]) -> Option<Self> {
        let (tries, not_before) = value.split_first_chunk()?;
        let not_before = u64::from_be_bytes(not_before.try_into().ok()?);
        let tries = u32::from_be_bytes(*tries);
        Some(Self { sequence: sequence_of(row)?, tries, not_before })
    }
}

/// Extracts the event number from the key of a group's row.
pub(crate) fn sequence_of(row: &[u8]) -> Option<u64> {
    row.last_chunk().map(|sequence| u64::from_be_bytes(*sequence))
}

/// Decodes the first event of the run that ends at `last` from the value of its row.
pub(super) fn run_start(value: &[u8], last: u64) -> u64 {
    value.first_chunk().map_or(last, |first| u64::from_be_bytes(*first))
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Every event number.
pub(super) const ALL: RangeInclusive<u64> = 0..=u64::MAX;
/// Number of leading bytes of a group's hash that are derived from its channel.
const HALF: usize = 16;
/// Key prefixes of the group rows in the index, then the row kinds that follow a group's hash.
pub(super) const GROUPS: u8 = b'p';
const NAMES: u8 = b'm';
pub(super) const POSITION: u8 = b'p';
pub(super) const SKIPPED: u8 = b's';
pub(super) const WAITING: u8 = b'w';
pub(super) const DEAD: u8 = b'x';
