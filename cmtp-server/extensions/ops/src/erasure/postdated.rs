//! [ERA-14] The calls that may or may not be in an erasure's period, because a clock has been ahead.
//!
//! A clock that was corrected leaves the same journal as one that was wrongly set back. A postdated call
//! therefore has only a range of times, which ends at its date. If a period has all of that range or none of
//! it, the date selects correctly.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::RangeInclusive;

use cmtp_client_audit::search::{Content, ErasureMatch, Filter, Request, Scan};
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
    history: ClockHistory,
    /// Each call's message ID, and the times at which it may have been made.
    calls: Vec<([u8; 16], RangeInclusive<u64>)>,
}

/// The times of a message's first record. A filter selects by that record.
#[derive(Clone, Copy, Default)]
struct Times {
    index: u64,
    date: u64,
    /// The time by the node's clock. It is `date` unless it is much earlier.
    clock: u64,
}

/// The evidence of a wrong clock in one journal.
#[derive(Default)]
struct ClockHistory {
    /// Each entry at which the clock went back, with its new time. The present counts as the last.
    setbacks: Vec<(u64, u64)>,
    /// The time of the last commit.
    reached: u64,
    /// The last message.
    last: Times,
    /// The first message from each bound of the period on.
    firsts: Vec<Times>,
    /// Whether a bound is between a message's clock and its date.
    has_bound_within: bool,
    /// The latest time of the second pass that no later time contradicts.
    trusted: u64,
}

impl<'a> PostdatedCalls<'a> {
    /// Prepares a search at `api`, or at all APIs. `credentials` are those of the filter's user.
    pub(crate) fn new(
        filter: &'a Filter,
        api: Option<&'a ApiName>,
        credentials: &'a BTreeSet<String>,
    ) -> Self {
        Self { filter, api, credentials, history: ClockHistory::default(), calls: Vec::new() }
    }

    /// Searches a directory's journal from the period's first bound on.
    pub(super) fn search(
        &mut self,
        open: impl Fn() -> Result<Journal, AuditError>,
    ) -> Result<(), AuditError> {
        let Some(bound) = first_bound(self.filter) else { return Ok(()) };
        let mut journal = open()?;
        // A range that ends before the first bound is outside the period, or wholly in it.
        journal.skip_until(bound);
        while let Some(commit) = next_commit(&mut journal)? {
            self.push(&commit);
        }
        drop(journal);
        self.end_journal(clock::now, open)
    }

    /// Reads the next commit of a journal.
    pub(crate) fn push(&mut self, commit: &Commit) {
        if first_bound(self.filter).is_none() {
            return;
        }
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            if let Some(times) = Times::of(index, record, self.history.reached) {
                self.history.push(self.filter, times);
            }
        }
        self.history.reached = commit.time;
    }

    /// Ends a journal, and reads it again only if a bound splits the range of a message.
    ///
    /// It calls `now` only at this point, because a running node adds commits meanwhile.
    pub(crate) fn end_journal(
        &mut self,
        now: impl FnOnce() -> u64,
        open: impl FnOnce() -> Result<Journal, AuditError>,
    ) -> Result<(), AuditError> {
        let mut history = take(&mut self.history);
        if history.firsts.is_empty() {
            return Ok(());
        }
        history.end(now());
        if history.has_split() { self.find(open()?, history) } else { Ok(()) }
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

    /// Adds the matching calls whose range a bound splits.
    fn find(&mut self, mut journal: Journal, mut history: ClockHistory) -> Result<(), AuditError> {
        let mut widened = self.filter.clone();
        widened.since = first_bound(self.filter);
        widened.until = history.last.date.checked_add(1);
        let mut scan = Scan::new(&widened, journal.has_keys()).with_secrets();
        // The ranges of the undecided messages that have not ended, by their first entry.
        let mut open = BTreeMap::new();
        let mut reached = 0;
        while let Some(commit) = next_commit(&mut journal)? {
            if scan.is_past(commit.time) {
                break;
            }
            for (index, record) in (commit.first..).zip(&commit.pieces) {
                let range = Times::of(index, record, reached).map(|times| history.range_of(times));
                open.extend(range.filter(|it| splits(self.filter, it)).map(|it| (index, it)));
                if let Some(request) = scan.push(index, record, || false) {
                    self.add(&request, open.remove(&request.begin));
                }
            }
            reached = commit.time;
        }
        for request in scan.finish() {
            self.add(&request, open.remove(&request.begin));
        }
        Ok(())
    }

    fn add(&mut self, request: &Request, range: Option<RangeInclusive<u64>>) {
        let Some(range) = range.filter(|_| request.content != Content::Forgotten) else { return };
        let api = self.api.map(ApiName::as_str);
        let result = ErasureMatch::of(request, self.filter, api, self.credentials);
        if matches!(result, ErasureMatch::Selected | ErasureMatch::Unsearched) {
            self.calls.push((request.entry.message_id, range));
        }
    }
}

impl Times {
    /// `reached` is the time of the preceding commit. Returns `None` for any other record, and for a message
    /// that may be postdated but is forgotten.
    fn of(index: u64, record: &Record, reached: u64) -> Option<Self> {
        let entry = &record.entry;
        if record.begin != index || !entry.is_of_message() {
            return None;
        }
        // [JRN-8] Only the node's clock advances the journal's time. Earlier layers then only show a slow call, or
        // the clock of a peer or a service.
        if entry.time > reached {
            return Some(Self { index, date: entry.time, clock: entry.time });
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
    /// Reads the next message of the first pass.
    fn push(&mut self, filter: &Filter, times: Times) {
        if is_much_later(self.last.clock, times.clock) {
            self.setbacks.push((times.index, times.clock));
        }
        if splits(filter, &(self.last.date..=times.date)) {
            self.firsts.push(times);
        }
        self.has_bound_within |= splits(filter, &(times.clock..=times.date));
        self.last = times;
    }

    /// Ends the first pass.
    fn end(&mut self, now: u64) {
        self.setbacks.push((u64::MAX, now));
    }

    /// Returns whether a bound splits any range. Such a range starts at a message that is dated from the bound
    /// on, or else all messages from the bound up to its own are contradicted.
    fn has_split(&self) -> bool {
        self.has_bound_within || self.firsts.iter().any(|it| self.is_contradicted(*it))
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

fn first_bound(filter: &Filter) -> Option<u64> {
    filter.since.or(filter.until)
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
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use bytes::BytesMut;
    use cmtp_codec::journal::{EncryptionKeys, Hidden};
    use cmtp_codec::{Digest, Entry, Field, Layer, PublicKey, Salt};
    use cmtp_spec::{EntryFlags, EntryType, FieldIndex, Opcode, Status, Step};

    use super::*;

    const ID: [u8; 16] = 0x01a0_c435_f000_7000_8000_0000_0000_0001_u128.to_be_bytes();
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
            let mut history = ClockHistory::default();
            let mut messages = Vec::new();
            for (index, &(date, clock)) in (0..).zip(journal) {
                let times = Times { index, date: date * HOUR, clock: clock * HOUR };
                history.push(&filter, times);
                messages.push(times);
            }
            history.end(now * HOUR);
            messages.retain(|it| splits(&filter, &history.range_of(*it)));
            let found = Vec::from_iter(messages.iter().map(|it| it.index));
            assert_eq!(found, undecided, "{journal:?} from {since:?} until {until:?}");
            assert_eq!(history.has_split(), !found.is_empty(), "a second pass is only for those");
        }
    }

    #[test]
    fn only_a_journal_whose_time_stands_still_postdates_a_call() {
        // [ERA-14]
        let key = PublicKey([7; 32]);
        let layer = |step| Layer::new(step, key, HOUR, Salt([1; 16]));
        let origin = layer(Step::ORIGIN)
            .with_public(Field::bytes(FieldIndex::MESSAGE_ID, ID.to_vec()))
            .with_public(Field::key(FieldIndex::AUDIENCE, key))
            .with_public(Field::bytes(FieldIndex::TARGET, "0xS:shop:list".to_owned()))
            .with_public(Field::number(FieldIndex::NOT_AFTER, 2 * HOUR));
        let mut frames = BytesMut::new();
        Link::from(origin).encode(&mut frames);
        Link::from(layer(Step::ADMIT)).encode(&mut frames);
        let entry = Entry {
            entry_type: EntryType::SEGMENT,
            opcode: Opcode::S,
            flags: EntryFlags(0),
            status: Status::OK,
            layers: 2,
            time: 9 * HOUR,
            message_id: ID,
            seal: Digest::ZERO,
        };
        let keys = EncryptionKeys([1; EncryptionKeys::LENGTH]);
        let hidden = Hidden::hide(keys, &frames, &frames, &entry.seal).unwrap();
        let record = Record { entry, begin: 0, hidden };
        for (reached, clock) in [(9 * HOUR - 1, 9 * HOUR), (9 * HOUR, HOUR)] {
            assert_eq!(Times::of(0, &record, reached).unwrap().clock, clock);
        }
    }
}
