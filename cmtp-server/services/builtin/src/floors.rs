//! The floors of restores. Versions and event numbers continue above the newest floor, so that no
//! lost number is used again. See `cmtp-spec/spec/18-log.md`.

use std::io;

use cmtp_codec::journal::Record;
use cmtp_server_core::service::order::unreadable;
use cmtp_server_store::clock;
use cmtp_server_store::index::{Index, Row};
use cmtp_server_store::refusal::Refusal;

/// The floors of all restores, newest first.
pub struct Floors(Vec<Floor>);

#[derive(Clone, Copy)]
pub(crate) struct Floor {
    /// The index of the restore's entry `opened`.
    pub(crate) entry: u64,
    pub(crate) number: u64,
}

impl Floors {
    pub(crate) fn read(index: &Index) -> Result<Self, Refusal> {
        Self::load(index).map_err(|error| unreadable(&error))
    }

    fn load(index: &Index) -> io::Result<Self> {
        let rows = index.range(&[FLOORS][..]..&[FLOORS + 1][..], usize::MAX)?;
        let floors = rows.iter().rev().filter_map(|(key, row)| {
            Some(Floor { entry: row.entry, number: u64::from_be_bytes(*key.last_chunk()?) })
        });
        Ok(Self(floors.collect()))
    }

    /// [LOG-33] Returns the message ID of the entry `opened` for a restore that happens now.
    pub fn next_id(index: &Index) -> io::Result<[u8; 16]> {
        // No key and no channel gets a write each microsecond, so the clock is above all lost numbers.
        let floor = clock::now().min(CLOCK_MAX).max(Self::load(index)?.newest() + 1);
        Ok(u128::from(floor).to_be_bytes())
    }

    /// Returns the index row for `piece`, if it is a restore with a floor.
    pub fn row(piece: &Record) -> Option<Row> {
        let key = [&[FLOORS][..], &piece.entry.floor()?.to_be_bytes()].concat();
        Some(Row { key, value: Some(Vec::new()) })
    }

    /// Returns the floor in force, which is 0 on a node that was never restored.
    pub(crate) fn newest(&self) -> u64 {
        self.at(u64::MAX)
    }

    /// Returns the floor that was in force at an entry.
    pub(crate) fn at(&self, entry: u64) -> u64 {
        self.iter().find(|floor| floor.entry <= entry).map_or(0, |floor| floor.number)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Floor> {
        self.0.iter().copied()
    }
}

/// Key prefix of these rows in the index.
const FLOORS: u8 = b'F';
/// The year 2112. Numbers stay exact in JavaScript, even if the clock is far ahead.
const CLOCK_MAX: u64 = 1 << 52;
