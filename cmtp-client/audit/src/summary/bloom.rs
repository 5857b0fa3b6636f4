//! [LOK-20] Bloom filters of the calls in a range of entries. They only rule calls out, and a search decides on the rest.
//!
//! The range is cut into 16 groups of entries. A term selects one page of the filter and five rows in it, and
//! each group has one bit of each row. So one page says which groups may have a term.
//!
//! A [`BloomBuilder`] makes the file, and a [`BloomQuery`] probes it as a [`BloomFile`].

mod builder;
mod check;
mod file;
mod query;

use std::collections::BTreeMap;
use std::ops::Range;

use cmtp_codec::http::fold_case;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;

use crate::search::user_name;
pub use crate::summary::bloom::builder::BloomBuilder;
pub use crate::summary::bloom::check::wrong_filters;
pub use crate::summary::bloom::file::{BloomFile, BloomKey};
pub use crate::summary::bloom::query::BloomQuery;
use crate::summary::{self, CallRow, Rows};

/// The facts about a range that every search needs.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BloomHeader {
    /// The calls that the filter can't rule out, and the progress of all earlier ones.
    pub rows: Rows,
    /// The first entries of the calls that have an unreadable part, such as a PDF file, grouped by the reason. The filter
    /// has the terms of their other parts.
    gaps: BTreeMap<String, Vec<u64>>,
    /// The entries that a reader of the whole journal needs. The others belong to calls that the filter can rule out, or
    /// to earlier ones.
    pub(crate) needed: Vec<Range<u64>>,
    /// The time of the range's last entry, in microseconds since 1970.
    pub time: u64,
    /// Whether calls were open at the journal's end, which a later filter may cover.
    pub is_provisional: bool,
    /// The calls that are erased or have expired, if there are any.
    pub erased: Option<ErasedCalls>,
    /// The index and the bytes of the last entry that was read. A restore may have replaced it.
    pub last: (u64, Vec<u8>),
    pages: u32,
}

/// The totals of the calls that have only their entries left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ErasedCalls {
    /// Their number.
    pub all: u64,
    /// The number of those whose opcode can lead to an API.
    pub for_apis: u64,
    /// The time of the first, in microseconds since 1970.
    pub first_time: u64,
    /// The time of the last.
    pub last_time: u64,
}

/// A set of a range's groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Groups(u16);

/// A fact about a call that is matched as a whole.
#[derive(Clone, Copy, Debug)]
pub enum Fact<'a> {
    /// One of its users, or else its caller's DID. A user's source and case are ignored, so that a search meets similar users.
    Sender(&'a str),
    /// An element of one of its targets, in any case.
    Element(&'a str),
    /// Its trace.
    Trace(&'a [u8; 16]),
    /// The first or the last [`Fact::ID_DIGITS`] hexadecimal digits of its message ID.
    IdDigits(&'a str),
}

/// The place of a term in a filter of any size.
#[derive(Clone, Copy, Debug)]
struct Slot {
    page: u64,
    rows: [u16; ROWS_PER_TERM],
}

impl BloomHeader {
    /// Returns the calls that have an unreadable part and are outside the `groups` that a query has matched. A search
    /// can report them as unsearched without reading them. Each has its first entry and the reason.
    pub fn unsearched(
        &self,
        range: &Range<u64>,
        groups: Groups,
    ) -> impl Iterator<Item = (u64, &str)> {
        let all = self.gaps.iter().flat_map(|(reason, all)| all.iter().map(|it| (*it, &**reason)));
        all.filter(move |(begin, _)| groups.0 & Groups::of(*begin, range).0 == 0)
    }

    /// Returns whether a search must decide on `row` of `range`, if its terms are only in `groups`.
    pub fn must_decide(&self, row: &CallRow, range: &Range<u64>, groups: Groups) -> bool {
        row.start.is_none()
            || groups.0 & Groups::of(row.begin, range).0 != 0
            || self.rows.calls.binary_search_by_key(&row.begin, |it| it.begin).is_ok()
    }
}

impl Groups {
    const ALL: Self = Self(u16::MAX);

    /// Returns whether it has no group.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the group of the call that begins at the entry `begin`.
    fn of(begin: u64, range: &Range<u64>) -> Self {
        let position = begin.saturating_sub(range.start) * GROUPS / (range.end - range.start);
        Self(1 << position.min(GROUPS - 1))
    }
}

impl<'a> Fact<'a> {
    /// The number of digits in [`Self::IdDigits`].
    pub const ID_DIGITS: usize = 8;

    /// Returns the facts of which a call has one, if its ID starts or ends with `digits`. Too few digits have none.
    pub fn of_id(digits: &'a str) -> Vec<Self> {
        let last = digits.len().checked_sub(Self::ID_DIGITS).and_then(|start| digits.get(start..));
        digits.get(..Self::ID_DIGITS).into_iter().chain(last).map(Self::IdDigits).collect()
    }

    /// One term alone would leave a group in every third filter.
    fn terms(self) -> [u64; 3] {
        let terms = |kind: u64, value: &[u8]| {
            [0, 1, 2].map(|number| XxHash64::oneshot(kind << 8 | number, value))
        };
        match self {
            Self::Sender(user) => terms(1, user_name(user).to_ascii_lowercase().as_bytes()),
            Self::Trace(id) => terms(2, id),
            Self::IdDigits(digits) => terms(3, digits.as_bytes()),
            Self::Element(it) if it.is_ascii() => terms(4, it.to_ascii_lowercase().as_bytes()),
            Self::Element(it) => terms(4, fold_case(it).as_bytes()),
        }
    }
}

impl Slot {
    fn of(term: u64) -> Self {
        let [page, rows] = [0, 1].map(|seed| XxHash64::oneshot(seed, &term.to_be_bytes()));
        let row = |number: usize| (((rows >> (12 * number) & 0xfff) * ROWS as u64) >> 12) as u16;
        Self { page, rows: std::array::from_fn(row) }
    }
}

/// Returns the name of the filter for a range of entries.
pub fn file_name(range: &Range<u64>) -> String {
    summary::file_name(range) + SUFFIX
}

/// The entries of one call that the console searches. A filter covers no longer call, which the console must report.
pub const SEARCHED_ENTRIES_MAX: usize = 16_384;
const SUFFIX: &str = ".filter";
const GROUPS: u64 = u16::BITS as u64;
/// With its tag, a page has 4 KiB.
const ROWS: usize = 2040;
/// With eight bits for each term, five leave 2.2% of the groups that lack a term.
const ROWS_PER_TERM: usize = 5;
