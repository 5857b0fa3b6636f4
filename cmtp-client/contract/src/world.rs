//! All that a request sees beside itself.

use std::ops::Range;

use bytes::Bytes;
use cmtp_codec::{Digest, Fqmn, Pattern};
use cmtp_spec::Status;

use crate::engine::Program;
use crate::stop::Stop;

/// The rows of all contracts ([`crate::rows`]), State, and what the caller may.
///
/// It has to stay as it is while a request runs, or the outcome is to be thrown away. Each change of a contract's storage
/// changes its record, too, which is read first: so it is enough to look again at the rows that are no storage. An error ends
/// the request; a row that can't be read is never "nothing".
pub trait World {
    /// The value of a row.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Stop>;

    /// The first key of `keys`, which are not empty, in this direction. It may be one of a row that was removed.
    fn first(&self, keys: Range<&[u8]>, direction: Direction) -> Result<Option<Vec<u8>>, Stop>;

    /// What State holds under a key: all that stands behind `0xS:`.
    fn state(&self, key: &str) -> Result<Option<Bytes>, Stop>;

    /// Refuses what the caller could not have asked for by itself.
    fn admit(&self, target: &Fqmn) -> Result<(), Stop>;

    /// Rejects the canonical form of an admitted target if policies deny it. The default is [`World::admit`].
    fn admit_alias(&self, target: &Fqmn) -> Result<(), Stop> {
        self.admit(target)
    }

    /// Rejects a pattern unless the caller may read every target that it covers. The default rejects all patterns.
    fn admit_all(&self, pattern: &Pattern) -> Result<(), Stop> {
        Err(Stop::new(Status::FORBIDDEN, format!("this host does not authorize {pattern}")))
    }

    /// The program with this digest. Where it is not at hand, `code` gives its module.
    fn program(
        &self,
        digest: Digest,
        code: &dyn Fn() -> Result<Bytes, Stop>,
    ) -> Result<Program, Stop>;

    /// Takes what a contract prints for its author.
    fn debug(&self, _text: &str) {}
}

/// The order of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the least key on.
    Ascending,
    /// From the greatest key on.
    Descending,
}

impl Direction {
    /// The first of items that ascend.
    pub fn first<T>(self, mut items: impl DoubleEndedIterator<Item = T>) -> Option<T> {
        match self {
            Self::Ascending => items.next(),
            Self::Descending => items.next_back(),
        }
    }

    /// The first of items that have no order.
    pub fn earliest<T: Ord>(self, items: impl Iterator<Item = T>) -> Option<T> {
        match self {
            Self::Ascending => items.min(),
            Self::Descending => items.max(),
        }
    }

    /// Leaves of `keys` those that come behind `key`.
    pub fn pass(self, keys: &mut Range<Vec<u8>>, key: &[u8]) {
        match self {
            Self::Ascending => keys.start = [key, &[0]].concat(),
            Self::Descending => keys.end = key.to_vec(),
        }
    }
}
