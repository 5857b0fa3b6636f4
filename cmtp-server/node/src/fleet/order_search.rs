//! [FLT-11] The messages that one order selects in one journal, for its preview and its execution.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use cmtp_client_audit::search::{Content, ErasureMatch, Filter, Request, Scan};
use cmtp_codec::journal::Record;

use crate::fleet::{Order, Selection};

/// One pass over the records.
pub struct OrderSearch<'a> {
    order: &'a Order,
    filter: &'a Filter,
    scan: Scan<'a>,
    /// For an order without filters.
    selection: Selection,
    /// The first entries of the open messages that `selection` has selected.
    selected: BTreeSet<u64>,
    /// The entries of the messages that have not ended, by their first.
    open: BTreeMap<u64, Vec<u64>>,
    returns_masked: bool,
}

/// A message that the order selects, or may select.
pub struct Found {
    pub request: Request,
    /// Its entries, without the one that has ended it.
    pub earlier: Vec<u64>,
    /// [ERA-10] Whether it is kept, although bytes that were not searched may match.
    pub is_unsearched: bool,
    /// [WHD-11] Whether those bytes are only the ones under a mask.
    pub is_masked: bool,
}

impl<'a> OrderSearch<'a> {
    /// `filter` is that of [`Order::filter_at`], or for a preview that of [`Order::filter`].
    pub fn new(order: &'a Order, filter: &'a Filter) -> Self {
        Self {
            order,
            filter,
            // [WHD-11]
            scan: Scan::new(filter, true).with_secrets(),
            selection: Selection::default(),
            selected: BTreeSet::new(),
            open: BTreeMap::new(),
            returns_masked: false,
        }
    }

    /// Also returns the messages that can match only under a mask, for a preview.
    #[must_use]
    pub fn with_masked(self) -> Self {
        Self { returns_masked: true, ..self }
    }

    /// Reads the next record, and returns the message that it ends.
    pub fn push(&mut self, index: u64, record: &Record) -> Option<Found> {
        if self.order.filter.is_none()
            && self.selection.push(slice::from_ref(self.order), index, record).is_some()
        {
            self.selected.insert(record.begin);
        }
        let request = self.scan.push(index, record, || false);
        if !record.entry.is_of_message() {
            return None;
        }
        if !record.entry.ends_message() {
            self.open.entry(record.begin).or_default().push(index);
            return None;
        }
        let earlier = self.open.remove(&record.begin).unwrap_or_default();
        self.decide(request?, earlier)
    }

    /// Returns the first entry of the oldest message that has not ended.
    pub fn first_open(&self) -> Option<u64> {
        self.open.keys().next().copied()
    }

    /// Returns the messages that have not ended.
    pub fn finish(mut self) -> Vec<Found> {
        let undecided = std::mem::take(&mut self.selection).finish();
        self.selected.extend(undecided.filter_map(|it| it.earlier.first().copied()));
        let requests = std::mem::replace(&mut self.scan, Scan::new(self.filter, true)).finish();
        let decide = |request: Request| {
            let earlier = self.open.remove(&request.begin).unwrap_or_default();
            self.decide(request, earlier)
        };
        requests.into_iter().filter_map(decide).collect()
    }

    fn decide(&mut self, request: Request, earlier: Vec<u64>) -> Option<Found> {
        let Order { filter, api, credentials, .. } = self.order;
        let result = match filter {
            None => self.selected.remove(&request.begin).then_some(ErasureMatch::Selected)?,
            Some(_) if request.content == Content::Forgotten => return None,
            Some(_) => ErasureMatch::of(&request, self.filter, api.as_deref(), credentials),
        };
        let is_unsearched = match result {
            ErasureMatch::Selected => false,
            ErasureMatch::Unsearched => true,
            ErasureMatch::Masked if self.returns_masked => true,
            ErasureMatch::Masked | ErasureMatch::OwnRecord | ErasureMatch::Other => return None,
        };
        Some(Found { request, earlier, is_unsearched, is_masked: result == ErasureMatch::Masked })
    }
}
