//! Collects the terms of the calls that begin in a range of entries.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::Entry;
use cmtp_codec::journal::Record;
use cmtp_spec::EntryType;
use cmtp_view::{SearchBudget, SearchGap, Terms, TextSearch};
use foldhash::fast::RandomState;
use uuid::Uuid;

use crate::search::{Content, Filter, Request, Scan, compared_targets};
use crate::summary::bloom::file::{self, Pages};
use crate::summary::bloom::{
    BloomHeader, ErasedCalls, Fact, GROUPS, Groups, ROWS, SEARCHED_ENTRIES_MAX, Slot,
};
use crate::summary::call::is_listed;
use crate::summary::{CallRow, Rows, Sender, Start};

/// One pass over the records of a range, and over later ones until its calls have ended.
///
/// The filter covers a call only if it has all terms that any search would meet in it. All others are in the header.
/// The same records always give the same header and pages, so that an auditor can check them.
pub struct BloomBuilder {
    range: Range<u64>,
    /// The keys of the range's records, even if they are destroyed.
    keys: Vec<u8>,
    /// The calls that have not ended, by their first entry.
    open: HashMap<u64, OpenCall>,
    open_bytes: usize,
    /// The calls that the filter covers, by their first entry, each with the reason that it can't be fully searched.
    covered: HashMap<u64, Option<String>>,
    /// The groups that have each term.
    terms: HashMap<u64, u16, RandomState>,
    last: Option<(u64, Entry)>,
    /// The time of the range's last entry.
    time: u64,
    has_restore: bool,
    /// The size of the records after the range.
    followed_bytes: usize,
}

#[derive(Default)]
struct OpenCall {
    records: Vec<(u64, Record)>,
    bytes: usize,
}

impl BloomBuilder {
    /// Starts at the first entry of `range`, which must not be empty.
    pub fn new(range: Range<u64>) -> Self {
        Self {
            range,
            keys: Vec::new(),
            open: HashMap::new(),
            open_bytes: 0,
            covered: HashMap::new(),
            terms: HashMap::default(),
            last: None,
            time: 0,
            has_restore: false,
            followed_bytes: 0,
        }
    }

    /// Returns whether it has a use for the record at `index`, which is the next one.
    pub fn wants(&self, index: u64) -> bool {
        let Some(followed) = index.checked_sub(self.range.end) else { return true };
        followed < FOLLOWED_ENTRIES && self.followed_bytes < FOLLOWED_BYTES && !self.open.is_empty()
    }

    /// Reads the record at `index`.
    pub fn push(&mut self, index: u64, record: &Record) {
        let Record { entry, begin, hidden } = record;
        self.last = Some((index, *entry));
        if index < self.range.end {
            self.keys.extend(hidden.keys.0);
            self.time = entry.time;
            self.has_restore |= entry.entry_type == EntryType::OPENED && index > 0;
            // [AUD-26] A restore's own notes begin with a key list, and may end in a later range.
            self.has_restore |= entry.entry_type == EntryType::KEYS && index > 1;
        } else {
            self.followed_bytes += hidden.size();
        }
        if !entry.is_of_message() || !is_listed(entry.opcode) || !self.range.contains(begin) {
            return;
        }
        let new = (*begin == index && hidden.keys.has_content()).then(OpenCall::default);
        let Some(mut call) = new.or_else(|| self.open.remove(begin)) else { return };
        self.open_bytes -= call.bytes;
        call.bytes += hidden.size();
        // Large calls leave half of the room to the others.
        let terms_max = if call.bytes > LARGE_BYTES { TERMS_MAX / 2 } else { TERMS_MAX };
        if call.bytes > STORED_MAX
            || call.records.len() == SEARCHED_ENTRIES_MAX
            || self.terms.len() > terms_max
        {
            return;
        }
        let mut record = record.clone();
        if entry.ends_message() {
            call.records.push((index, record));
            self.add_call(*begin, &call);
        } else if self.open_bytes + call.bytes <= HELD_MAX {
            // A slice would keep its whole commit in memory.
            record.hidden.content = Bytes::copy_from_slice(&hidden.content);
            record.hidden.cores = Bytes::copy_from_slice(&hidden.cores);
            call.records.push((index, record));
            self.open_bytes += call.bytes;
            self.open.insert(*begin, call);
        }
    }

    /// Returns the file, unless a call is damaged. The `rows` must be made from the very records that were pushed.
    pub fn finish(mut self, rows: Rows, is_provisional: bool) -> Option<Vec<u8>> {
        let (header, pages) = self.contents(rows, is_provisional)?;
        file::encrypt(self.range.start, &self.keys, &header, &pages)
    }

    pub(super) fn contents(
        &mut self,
        rows: Rows,
        is_provisional: bool,
    ) -> Option<(BloomHeader, Pages)> {
        let (index, entry) = self.last.filter(|_| !rows.calls.iter().any(|row| row.is_damaged))?;
        let last = (index, entry.to_bytes().to_vec());
        let mut header =
            BloomHeader { last, time: self.time, is_provisional, ..BloomHeader::default() };
        let mut skipped = BTreeSet::<u64>::new();
        skipped.extend(rows.continued.values().flat_map(|it| &it.entries));
        header.rows.continued = rows.continued;
        for row in rows.calls {
            if row.start.is_none() {
                let first = ErasedCalls { first_time: row.time, ..ErasedCalls::default() };
                let erased = header.erased.get_or_insert(first);
                erased.all += 1;
                erased.for_apis += u64::from(row.may_reach_api);
                erased.last_time = row.time;
                continue;
            }
            self.add_row(&row);
            match self.covered.remove(&row.begin).filter(|_| !row.is_download_look()) {
                Some(None) => skipped.extend(row.progress.entries),
                Some(Some(reason)) => {
                    header.gaps.entry(reason).or_default().push(row.begin);
                    header.rows.calls.push(row);
                }
                None => header.rows.calls.push(row),
            }
        }
        // The warning of a restore needs the time of the entry before it.
        for index in self.range.clone().filter(|it| self.has_restore || !skipped.contains(it)) {
            match header.needed.last_mut().filter(|last| last.end == index) {
                Some(last) => last.end += 1,
                None => header.needed.push(index..index + 1),
            }
        }
        let pages = self.pages();
        header.pages = pages.len().try_into().ok()?;
        Some((header, pages))
    }

    fn add_call(&mut self, begin: u64, call: &OpenCall) {
        let Some((request, terms)) = read_call(call) else { return };
        self.covered.insert(begin, request.gap.is_some().then(|| request.unsearched()));
        self.add_terms(begin, terms);
        // An API may name the user in a later range.
        for user in request.user().iter().flat_map(|all| all.split(' ')) {
            self.add_terms(begin, Fact::Sender(user).terms());
        }
        // A text may name the sender too.
        for name in request.user().into_iter().chain(request.caller().map(|it| it.to_string())) {
            self.add_terms(begin, Terms::of(name.as_bytes()));
            self.add_terms(begin, Terms::of(Start::plain(&name).as_bytes()));
        }
        for element in compared_targets(&request).iter().flat_map(|it| it.split(':').skip(1)) {
            self.add_terms(begin, Fact::Element(element).terms());
        }
    }

    /// Adds what a list shows of a call, beyond its content.
    fn add_row(&mut self, row: &CallRow) {
        let Some(start) = row.start.as_ref().filter(|_| self.covered.contains_key(&row.begin))
        else {
            return;
        };
        let (Sender::OfListener(name)
        | Sender::Unnamed(name)
        | Sender::Other(name)
        | Sender::Key(name)) = &start.sender;
        let id = Uuid::from_bytes(row.id).simple().to_string();
        let names = name.split(' ').chain(name.contains(' ').then_some(name.as_str()));
        let facts = names.map(Fact::Sender).chain(Fact::of_id(&id));
        for fact in facts.chain(start.trace.iter().map(Fact::Trace)) {
            self.add_terms(row.begin, fact.terms());
        }
        for text in start.searched_texts() {
            self.add_terms(row.begin, Terms::of(text.as_bytes()));
        }
    }

    fn add_terms(&mut self, begin: u64, terms: impl IntoIterator<Item = u64>) {
        let Groups(group) = Groups::of(begin, &self.range);
        for term in terms {
            *self.terms.entry(term).or_default() |= group;
        }
    }

    fn pages(&self) -> Pages {
        let mut counts = [0_usize; GROUPS as usize];
        for groups in self.terms.values() {
            (0..)
                .zip(&mut counts)
                .for_each(|(group, count)| *count += usize::from(groups >> group & 1));
        }
        let largest = counts.iter().copied().max().unwrap_or(0);
        // A group that has most of the terms is read in vain more often, instead of enlarging all others.
        let terms = largest.min(counts.iter().sum::<usize>().div_ceil(counts.len() / 2));
        let mut pages = vec![[0; ROWS]; (terms * BITS_PER_TERM).div_ceil(ROWS)];
        let count = pages.len() as u64;
        for (term, groups) in &self.terms {
            let Slot { page, rows } = Slot::of(*term);
            let page = &mut pages[(page % count) as usize];
            rows.into_iter().for_each(|row| page[usize::from(row)] |= groups);
        }
        pages
    }
}

/// Searches a call as the console does. Returns the terms of all that this compares, unless a search may read more.
fn read_call(call: &OpenCall) -> Option<(Request, Vec<u64>)> {
    let filter = Filter { text: Some("any".to_owned()), ..Filter::default() };
    let budget = SearchBudget::new(DECODED_MAX, Arc::default());
    budget.add_for_stored(call.bytes);
    let terms = Terms::default();
    let mut search = Some(TextSearch::collecting(terms.clone()));
    let mut scan =
        Scan::new(&filter, true).with_header_names().within(budget.clone()).reusing(&mut search);
    let request = call.records.iter().find_map(|(index, it)| scan.push(*index, it, || false))?;
    let is_readable = request.content == Content::Readable
        && call.records.iter().all(|(_, it)| it.hidden.keys.has_content())
        && request.gap != Some(SearchGap::Unreadable);
    let is_covered = is_readable && !budget.is_spent() && !request.has_opaque_path();
    is_covered.then_some(request).zip(terms.take())
}

/// A long conversation with a model has less.
const STORED_MAX: usize = 4 << 20;
const LARGE_BYTES: usize = 32 << 10;
/// The console's limit for one call is enough for 33 texts that each need this much.
const DECODED_MAX: usize = 1 << 20;
/// The different terms after which no further call is covered. Their table then has about 35 MB.
const TERMS_MAX: usize = 800_000;
const BITS_PER_TERM: usize = 8;
/// Enough for 64 concurrent streams of 500 events.
const FOLLOWED_ENTRIES: u64 = 32_768;
const FOLLOWED_BYTES: usize = 64 << 20;
/// The bytes of open calls that are kept.
const HELD_MAX: usize = 32 << 20;
