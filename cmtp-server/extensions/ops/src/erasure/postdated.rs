//! [ERA-14] The calls that may or may not be in an erasure's period, because a clock has been ahead.
//!
//! A clock that was corrected leaves the same journal as one that was wrongly set back. A postdated call
//! therefore has only a range of times, which ends at its date. If a period has all of that range or none of
//! it, the date selects correctly.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use cmtp_client_audit::search::{ErasureMatch, Filter, Request, Scan};
use cmtp_client_audit::{AuditError, Journal, Next};
use cmtp_codec::Link;
use cmtp_codec::display::count;
use cmtp_codec::http::ApiName;
use cmtp_codec::journal::{Commit, Record, read_links};
use cmtp_server_store::clock;
use cmtp_spec::{SECOND, limits};

/// A search for the calls that match a filter, and whose range of times is only partly in its period.
pub(crate) struct PostdatedCalls<'a> {
    filter: &'a Filter,
    api: Option<&'a ApiName>,
    credentials: &'a BTreeSet<String>,
    /// Each call's message ID, and the times at which it may have been made.
    calls: Vec<([u8; 16], RangeInclusive<u64>)>,
}

/// The times of a message's first record. A filter selects by that record.
#[derive(Clone, Copy)]
struct Times {
    index: u64,
    date: u64,
    /// The time by the node's clock. It is `date` unless it is much earlier.
    clock: u64,
}

/// The evidence of a wrong clock in one journal.
struct ClockHistory {
    /// Each entry at which the clock went back, with its new time. This program's own time counts as the last.
    setbacks: Vec<(u64, u64)>,
    /// The clock of the last message.
    last_clock: u64,
    /// The latest date that may be too late.
    last_wrong_date: Option<u64>,
    /// The latest time of the second pass that no later time contradicts.
    trusted: u64,
}

impl<'a> PostdatedCalls<'a> {
    /// Prepares a search at `api`, or at all APIs. `credentials` are those of the filter's user.
    pub(crate) const fn new(
        filter: &'a Filter,
        api: Option<&'a ApiName>,
        credentials: &'a BTreeSet<String>,
    ) -> Self {
        Self { filter, api, credentials, calls: Vec::new() }
    }

    /// Searches one journal, if the filter has a period. It reads the journal again if the clock was wrong.
    pub(crate) fn search(
        &mut self,
        open: impl Fn() -> Result<Journal, AuditError>,
    ) -> Result<(), AuditError> {
        let Some(first_bound) = self.filter.since.or(self.filter.until) else { return Ok(()) };
        let mut history = ClockHistory::new(clock::now());
        let mut journal = open()?;
        // A range that ends before the first bound is outside the period, or wholly in it.
        journal.skip_until(first_bound);
        while let Some(commit) = next_commit(&mut journal)? {
            let records = (commit.first..).zip(&commit.pieces);
            for times in records.filter_map(|(index, record)| Times::of(index, record)) {
                history.push(times);
            }
        }
        drop(journal);
        match history.last_wrong_date.filter(|date| *date >= first_bound) {
            Some(date) => self.find(open()?, history, first_bound..=date),
            None => Ok(()),
        }
    }

    /// Returns the text of an error, if there are such calls.
    pub(crate) fn error(&self) -> Option<String> {
        let text = |time| clock::text_of(time).unwrap_or_default();
        let from = text(self.calls.iter().map(|(_, range)| *range.start()).min()?);
        let to = text(self.calls.iter().map(|(_, range)| *range.end()).max()?);
        let shown = self.calls.iter().take(CALLS_SHOWN);
        let ids = Vec::from_iter(shown.map(|(id, _)| format!("{:032x}", u128::from_be_bytes(*id))));
        let ids = ids.join(", ");
        let more = if self.calls.len() > CALLS_SHOWN { ", …" } else { "" };
        let calls = count(self.calls.len(), "matching call", "matching calls");
        Some(format!(
            "the clock has been ahead, so {calls} may or may not be in the period: {ids}{more}; nothing was \
             erased. Run this again with no --since or --until from {from} to {to}, or with --id in their \
             place to erase one call"
        ))
    }

    /// Adds the calls that are dated within `dates`.
    fn find(
        &mut self,
        mut journal: Journal,
        mut history: ClockHistory,
        dates: RangeInclusive<u64>,
    ) -> Result<(), AuditError> {
        let mut widened = self.filter.clone();
        widened.since = Some(*dates.start());
        widened.until = dates.end().checked_add(1);
        let mut scan = Scan::new(&widened, journal.has_keys()).with_secrets();
        // The ranges of the undecided messages that have not ended, by their first entry.
        let mut open = BTreeMap::new();
        while let Some(commit) = next_commit(&mut journal)? {
            if scan.is_past(commit.time) {
                break;
            }
            for (index, record) in (commit.first..).zip(&commit.pieces) {
                let range = Times::of(index, record).map(|times| history.range_of(times));
                open.extend(range.filter(|it| splits(self.filter, it)).map(|it| (index, it)));
                if let Some(request) = scan.push(index, record, || false) {
                    self.add(&request, open.remove(&request.begin));
                }
            }
        }
        for request in scan.finish() {
            self.add(&request, open.remove(&request.begin));
        }
        Ok(())
    }

    fn add(&mut self, request: &Request, range: Option<RangeInclusive<u64>>) {
        let Some(range) = range else { return };
        let api = self.api.map(ApiName::as_str);
        let result = ErasureMatch::of(request, self.filter, api, self.credentials);
        if matches!(result, ErasureMatch::Selected | ErasureMatch::Unsearched) {
            self.calls.push((request.entry.message_id, range));
        }
    }
}

impl Times {
    /// Returns `None` for any other record, and for a message that is forgotten.
    fn of(index: u64, record: &Record) -> Option<Self> {
        let entry = &record.entry;
        if record.begin != index || !entry.is_of_message() {
            return None;
        }
        // The cores have the times, and no body to decrypt.
        let links = read_links(record.hidden.cores(&entry.seal)?, 0).ok()?;
        // The origin has the caller's time. A service may add its layers long after the node's last one.
        let latest = links.iter().skip(1).map(Link::time).max()?;
        let clock = if is_much_later(entry.time, latest) { latest } else { entry.time };
        Some(Self { index, date: entry.time, clock })
    }
}

impl ClockHistory {
    fn new(now: u64) -> Self {
        Self { setbacks: vec![(u64::MAX, now)], last_clock: 0, last_wrong_date: None, trusted: 0 }
    }

    /// Reads the next message of the first pass.
    fn push(&mut self, times: Times) {
        if is_much_later(self.last_clock, times.clock) {
            self.setbacks.push((times.index, times.clock));
        }
        self.last_clock = times.clock;
        if times.clock < times.date || self.is_contradicted(times) {
            self.last_wrong_date = Some(times.date);
        }
    }

    /// Reads the next message of the second pass. Returns the times at which it may have been made.
    fn range_of(&mut self, times: Times) -> RangeInclusive<u64> {
        if !self.is_contradicted(times) {
            self.trusted = times.clock;
        }
        self.trusted..=times.date
    }

    /// Returns whether a clock has shown a much earlier time after the message.
    fn is_contradicted(&self, times: Times) -> bool {
        let mut setbacks = self.setbacks.iter();
        setbacks.any(|&(index, time)| index > times.index && is_much_later(times.clock, time))
    }
}

/// Returns whether the filter's period has some times of `range`, but not all.
fn splits(filter: &Filter, range: &RangeInclusive<u64>) -> bool {
    let mut bounds = filter.since.into_iter().chain(filter.until);
    bounds.any(|bound| *range.start() < bound && bound <= *range.end())
}

const fn is_much_later(time: u64, other: u64) -> bool {
    time.saturating_sub(other) > limits::CLOCK_SKEW_MAX * SECOND
}

/// Returns `None` at the end, and at damage, which the search for the messages to erase reports.
fn next_commit(journal: &mut Journal) -> Result<Option<Box<Commit>>, AuditError> {
    loop {
        match journal.read()? {
            Next::Commit(commit) => return Ok(Some(commit)),
            Next::End | Next::Broken { .. } => return Ok(None),
            _ => {}
        }
    }
}

const CALLS_SHOWN: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600 * SECOND;

    #[test]
    fn a_period_must_have_all_possible_times_of_a_call_or_none() {
        // [ERA-14] Each message's date and clock, in hours.
        let right = [(1, 1), (9, 9), (10, 10)];
        let uncorrected = [(1, 1), (9, 9)];
        let corrected = [(1, 1), (9, 9), (9, 3), (9, 5), (10, 10)];
        for (journal, now, since, until, undecided) in [
            (&right[..], 11, Some(2), Some(10), &[][..]),
            (&uncorrected[..], 3, None, Some(3), &[1][..]),
            (&uncorrected[..], 3, Some(1), None, &[][..]),
            (&corrected[..], 11, None, None, &[][..]),
            (&corrected[..], 11, None, Some(1), &[][..]),
            (&corrected[..], 11, None, Some(2), &[1][..]),
            (&corrected[..], 11, None, Some(4), &[1, 2][..]),
            (&corrected[..], 11, None, Some(9), &[1, 2, 3][..]),
            (&corrected[..], 11, Some(1), Some(10), &[][..]),
            (&corrected[..], 11, Some(4), None, &[1, 2][..]),
            (&corrected[..], 11, Some(10), None, &[][..]),
        ] {
            let mut filter = Filter::default();
            filter.since = since.map(|hours: u64| hours * HOUR);
            filter.until = until.map(|hours: u64| hours * HOUR);
            let mut history = ClockHistory::new(now * HOUR);
            let mut messages = Vec::new();
            for (index, &(date, clock)) in (0..).zip(journal) {
                let times = Times { index, date: date * HOUR, clock: clock * HOUR };
                history.push(times);
                messages.push(times);
            }
            messages.retain(|it| splits(&filter, &history.range_of(*it)));
            let found = Vec::from_iter(messages.iter().map(|it| it.index));
            assert_eq!(found, undecided, "{journal:?} from {since:?} until {until:?}");
            assert!(messages.iter().all(|it| Some(it.date) <= history.last_wrong_date));
        }
    }
}
