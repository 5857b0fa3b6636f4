//! [AUD-33] The calls of the period that an audit could not read whole.
//!
//! The period is known only at the end, so each such call is marked with a bit at its first entry.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use cmtp_spec::{EntryType, Opcode, SECOND};

use crate::audit::calls::CallFacts;
use crate::audit::period::Timeline;
use crate::audit::withholding::{Withholding, Withholdings};
use crate::audit::{Auditor, Check};
use crate::hash::Digest;
use crate::journal::{BitSet, Expiry, IndexRanges, Record};
use crate::receipt::Entry;

/// The reason why a call was not read whole. A call has the first kind that applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum GapKind {
    /// Its entries have left the journal. This kind counts entries, some of which may be older than the period.
    Pruned,
    /// It is a write to State that has expired under `retention.versions`, before `retention.age`.
    OldVersion,
    /// It has expired.
    Expired,
    /// The operator has erased it. Without record keys, the entries are those that record the erasures.
    Erased,
    /// The journal lacks a part, and no rule or recorded setting explains that.
    Unexplained,
    /// The journal lacks a part, as a rule or a recorded setting says.
    Withheld,
    /// The journal has a password or a token of it only in a box.
    Masked,
    /// The audit has read no records. This kind counts every call.
    Unread,
    /// A check that the user requested has skipped it.
    Unchecked,
}

impl GapKind {
    /// Returns a stable, machine-readable name.
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Pruned => "pruned",
            Self::OldVersion => "old-version",
            Self::Expired => "expired",
            Self::Erased => "erased",
            Self::Unexplained => "unexplained",
            Self::Withheld => "withheld",
            Self::Masked => "masked",
            Self::Unread => "unread",
            Self::Unchecked => "unchecked",
        }
    }
}

/// Some calls of the period.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Calls {
    /// Their number.
    pub count: u64,
    /// The first entry of each, ascending. Unless they were erased, it has at most 1,000 ranges.
    pub entries: Vec<RangeInclusive<u64>>,
}

impl Calls {
    fn add(&mut self, entries: RangeInclusive<u64>, ranges_max: usize) {
        self.count += entries.end() - entries.start() + 1;
        let has_room = self.entries.len() < ranges_max;
        match self.entries.last_mut() {
            Some(last) if last.end() + 1 == *entries.start() => {
                *last = *last.start()..=*entries.end();
            }
            _ if has_room => self.entries.push(entries),
            _ => {}
        }
    }
}

/// The settings of a `config` entry that decide which gaps a journal may have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordedSettings {
    /// The value of `retention.age`.
    pub age: Option<Duration>,
    /// Whether `retention.versions` is set.
    pub limits_versions: bool,
    /// The settings that withhold content.
    pub withholding: Vec<Withholding>,
}

/// A set of entries that grows by ranges of any length.
#[derive(Clone, Debug, Default)]
struct EntrySet {
    short: BitSet,
    long: IndexRanges,
}

impl EntrySet {
    fn insert(&mut self, range: RangeInclusive<u64>) {
        match range.end().saturating_sub(*range.start()) < LONG_RANGE {
            true => range.for_each(|it| self.short.insert(it)),
            false => self.long.insert(range),
        }
    }

    fn contains(&self, index: u64) -> bool {
        self.short.contains(index) || self.long.contains(index)
    }
}

/// The marks of all calls so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gaps {
    timeline: Timeline,
    withholdings: Withholdings,
    /// The `retention.age` in force.
    age: Option<Duration>,
    limits_versions: bool,
    /// Each call with a gap.
    marked: BitSet,
    /// The calls that lack a key.
    destroyed: BitSet,
    /// Those among them that are writes to State. Those have no intent.
    own_writes: BitSet,
    unexplained: BitSet,
    withheld: BitSet,
    masked: BitSet,
    /// The entries that an `expired` entry names.
    expired: EntrySet,
    /// Those among them that only `retention.versions` can have removed, because they were too young.
    superseded: EntrySet,
    /// The index of each `expired` entry that no later one undercuts, and the age of its youngest call.
    ages: Vec<(u64, u64)>,
    /// The time of the newest entry that a fleet has removed.
    removed: u64,
    granted: BitSet,
    /// The tokens of recent logins and renewals, each with its time.
    tokens: BTreeMap<Digest, u64>,
    tokens_swept: u64,
}

impl Gaps {
    /// Takes the facts of the first record of a call.
    pub(crate) fn begin(&mut self, index: u64, time: u64, call: &CallFacts) {
        if call.token.is_some_and(|it| !self.tokens.contains_key(&it)) {
            self.granted.insert(index);
        }
        self.tokens.extend(call.issued.map(|it| (it, time)));
        if time.saturating_sub(self.tokens_swept) > TOKEN_TIME {
            self.tokens.retain(|_, issued| time.saturating_sub(*issued) < TOKEN_TIME);
            self.tokens_swept = time;
        }
    }

    /// Takes the last record of a verified call.
    pub(crate) fn end(&mut self, last: &Record, call: &CallFacts) {
        match self.withholdings.gap(call, &last.entry) {
            Some(GapKind::Unexplained) => self.unexplained.insert(last.begin),
            Some(GapKind::Masked) => self.masked.insert(last.begin),
            Some(_) => self.withheld.insert(last.begin),
            None => return,
        }
        self.marked.insert(last.begin);
    }

    /// Takes a record that lacks a key.
    pub(crate) fn add_destroyed(&mut self, index: u64, record: &Record) {
        self.add_erased(record.begin);
        let Entry { entry_type, opcode, .. } = record.entry;
        if record.begin == index && entry_type == EntryType::OUTCOME && opcode == Opcode::SW {
            self.own_writes.insert(index);
        }
    }

    pub(crate) fn add_erased(&mut self, index: u64) {
        self.marked.insert(index);
        self.destroyed.insert(index);
    }

    pub(crate) fn add_unchecked(&mut self, index: u64) {
        self.marked.insert(index);
    }

    /// [FLT-8] Takes the last entry that a fleet's statement names.
    pub(crate) fn add_removed(&mut self, index: u64) {
        self.removed = self.removed.max(self.timeline.time_of(index));
    }

    /// [AUD-38] Lets the period be the whole journal, unless the user has named one.
    pub(crate) fn distrust_retention(&mut self) {
        self.timeline.add_retention(None);
    }

    fn kind(&self, index: u64) -> GapKind {
        if self.destroyed.contains(index) {
            match self.expired.contains(index) {
                true if self.superseded.contains(index) && self.own_writes.contains(index) => {
                    GapKind::OldVersion
                }
                true => GapKind::Expired,
                false => GapKind::Erased,
            }
        } else if self.unexplained.contains(index) {
            GapKind::Unexplained
        } else if self.withheld.contains(index) {
            GapKind::Withheld
        } else if self.masked.contains(index) {
            GapKind::Masked
        } else {
            GapKind::Unchecked
        }
    }
}

impl Auditor {
    /// [AUD-32] Sets the start of the period, in microseconds since 1970. Call this before the first commit.
    pub const fn expect_retained_since(&mut self, time: u64) {
        self.gaps.timeline.since = Some(time);
    }

    /// [AUD-39] Takes the longest retention that earlier audits have seen, with `Duration::MAX` for none.
    pub const fn expect_retention(&mut self, age: Duration) {
        self.gaps.timeline.known = age;
    }

    /// Takes the settings of a `config` entry with this `time`, before its commit.
    ///
    /// The caller parses the entry, because this crate does not know the node's configuration.
    pub fn configure(&mut self, time: u64, settings: &RecordedSettings) {
        self.gaps.timeline.add_retention(settings.age);
        self.gaps.withholdings.set(time, &settings.withholding);
        self.gaps.age = settings.age;
        self.gaps.limits_versions = settings.limits_versions;
    }

    pub(super) fn follow_period(&mut self, index: u64, entry: &Entry) {
        let ends_call = entry.is_of_message() && entry.ends_message();
        self.gaps.timeline.push(index, self.last_time, ends_call);
    }

    /// [RET-5] Accepts the destroyed keys of the `expired` entry at `index`.
    pub(super) fn accept_expiry(&mut self, index: u64, expiry: Expiry) {
        let gaps = &mut self.gaps;
        let age = gaps.age.and_then(|it| u64::try_from(it.as_micros()).ok()).unwrap_or(u64::MAX);
        let young = gaps.timeline.first_from(self.last_time.saturating_sub(age) + 1);
        for range in expiry.pieces.iter().cloned() {
            if gaps.limits_versions {
                gaps.superseded.insert(young.max(*range.start())..=*range.end());
            }
            gaps.expired.insert(range);
        }
        let youngest = expiry.pieces.last().map(|it| *it.end());
        if let Some(youngest) = youngest.filter(|it| !self.base.is_pruned(*it)) {
            let age = self.last_time.saturating_sub(gaps.timeline.time_of(youngest));
            while gaps.ages.pop_if(|(_, earlier)| *earlier >= age).is_some() {}
            gaps.ages.push((index, age));
        }
        self.erased.add_expiry(expiry);
    }

    /// [AUD-32] Returns the period, if the audit ended here. `now` is in microseconds since 1970.
    pub fn period(&self, now: u64) -> super::Period {
        let pruned = self.summary.pruned.map_or(0, |it| it.time);
        self.gaps.timeline.period(self.last_time, self.gaps.removed.max(pruned), now)
    }

    /// Puts the period and its gaps into the summary.
    pub(super) fn count_gaps(&mut self, now: u64) {
        let period = self.period(now);
        let Self { gaps, summary, base, .. } = self;
        let first = gaps.timeline.first_from(period.start);
        summary.period = period;
        for index in gaps.marked.iter_from(first) {
            let kind = gaps.kind(index);
            let ranges_max = if kind == GapKind::Erased { usize::MAX } else { RANGES_MAX };
            summary.gaps.entry(kind).or_default().add(index..=index, ranges_max);
        }
        gaps.granted.iter_from(first).for_each(|it| summary.granted.add(it..=it, RANGES_MAX));
        let age = gaps.ages.iter().find(|(index, _)| *index >= first);
        summary.shortest_expiry = age.map(|(_, age)| Duration::from_secs(age / SECOND / 60 * 60));
        if !summary.checks.contains(&Check::Messages) && period.calls > 0 {
            summary.gaps.remove(&GapKind::Unchecked);
            let entries = vec![first..=self.next - 1];
            summary.gaps.insert(GapKind::Unread, Calls { count: period.calls, entries });
        }
        // [AUD-31] A pruned entry is no older than the audited ones before it.
        if summary.pruned.is_some_and(|it| it.time >= period.start) {
            let mut next = gaps.timeline.entry_before(period.start);
            while next < base.index {
                let stored = base.stored_from(next);
                if stored.start > next {
                    let pruned = summary.gaps.entry(GapKind::Pruned).or_default();
                    pruned.add(next..=stored.start - 1, RANGES_MAX);
                }
                next = stored.end;
            }
        }
    }
}

/// Retention or withholding can affect nearly every call.
const RANGES_MAX: usize = 1000;
/// The length from which a range takes less memory than its bits.
const LONG_RANGE: u64 = 1024;
/// The time for which a token is remembered, in microseconds. It exceeds a token's life and any call's first record.
const TOKEN_TIME: u64 = 24 * 3600 * SECOND;
