//! The environment that a request runs in.

use std::ops::Range;

use bytes::Bytes;
use cmtp_codec::{Digest, Fqmn, Pattern};
use cmtp_spec::Status;

use crate::engine::Program;
use crate::stop::Stop;

/// Read access to the rows of all contracts ([`crate::rows`]), to State, and to the caller's
/// permissions.
///
/// The data must not change while a request runs. If it does, discard the outcome. To detect that,
/// it is enough to recheck the rows other than storage: every change to a contract's storage also
/// changes its record, which is read first.
///
/// An error aborts the request. Never report an unreadable row as absent.
pub trait World {
    /// Returns the value of a row.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Stop>;

    /// Returns the first key of the non-empty range `keys` in `direction`. It may be the key of a
    /// removed row.
    fn first(&self, keys: Range<&[u8]>, direction: Direction) -> Result<Option<Vec<u8>>, Stop>;

    /// Returns the State value for `key`, the part of a target after `0xS:`.
    fn state(&self, key: &str) -> Result<Option<Bytes>, Stop>;

    /// Rejects a target that the caller could not request directly.
    fn admit(&self, target: &Fqmn) -> Result<(), Stop>;

    /// Rejects the canonical form of an admitted target if policies deny it. The default is
    /// [`World::admit`].
    fn admit_alias(&self, target: &Fqmn) -> Result<(), Stop> {
        self.admit(target)
    }

    /// Rejects a pattern unless the caller may read every target that it covers. The default
    /// rejects all patterns.
    fn admit_all(&self, pattern: &Pattern) -> Result<(), Stop> {
        Err(Stop::new(Status::FORBIDDEN, format!("this host does not authorize {pattern}")))
    }

    /// Returns the program with this digest. If it is not cached, `code` supplies its module.
    fn program(
        &self,
        digest: Digest,
        code: &dyn Fn() -> Result<Bytes, Stop>,
    ) -> Result<Program, Stop>;

    /// Receives a contract's debug output.
    fn debug(&self, _text: &str) {}
}

/// The order of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Smallest key first.
    Ascending,
    /// Largest key first.
    Descending,
}

impl Direction {
    /// Returns the first item in this direction. `items` must be in ascending order.
    pub fn first<T>(self, mut items: impl DoubleEndedIterator<Item = T>) -> Option<T> {
        match self {
            Self::Ascending => items.next(),
            Self::Descending => items.next_back(),
        }
    }

    /// Returns the first item in this direction. `items` may be in any order.
    pub fn earliest<T: Ord>(self, items: impl Iterator<Item = T>) -> Option<T> {
        match self {
            Self::Ascending => items.min(),
            Self::Descending => items.max(),
        }
    }

    /// Narrows `keys` to those that follow `key` in this direction.
    pub(crate) fn pass(self, keys: &mut Range<Vec<u8>>, key: &[u8]) {
        match self {
            Self::Ascending => keys.start = [key, &[0]].concat(),
            Self::Descending => keys.end = key.to_vec(),
        }
    }
}
