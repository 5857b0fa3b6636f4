//! The statement that a fleet has erased messages of a node that no longer runs.

use std::fmt::Write;
use std::ops::RangeInclusive;

use cmtp_spec::uses;

use crate::fleet::signed::{FleetError, Kind};
use crate::key::{PublicKey, SigningKey};
use crate::log::read_number;
use crate::trust::Verified;

/// Entries whose keys were destroyed in a node's archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasedEntries {
    /// The node's root key.
    pub node: PublicKey,
    /// The entries, ascending.
    pub pieces: Vec<RangeInclusive<u64>>,
}

impl ErasedEntries {
    /// Returns the signed statement.
    pub fn sign(&self, fleet: &SigningKey) -> String {
        let mut lines = format!("node {}\n", self.node);
        for range in &self.pieces {
            let _infallible = writeln!(lines, "{}-{}", range.start(), range.end());
        }
        KIND.sign(fleet, &lines)
    }

    /// Reads a statement that `fleet` must have signed.
    ///
    /// # Errors
    /// See [`FleetError`].
    pub fn verify(file: &[u8], fleet: &PublicKey) -> Result<Verified<Self>, FleetError> {
        let (signer, lines) = KIND.open(file)?;
        if signer != *fleet {
            return Err(FleetError::Signature);
        }
        Self::parse(lines).map(Verified::new).ok_or(FleetError::Malformed)
    }

    fn parse<'a>(mut lines: impl Iterator<Item = &'a str>) -> Option<Self> {
        let node = lines.next()?.strip_prefix("node ")?.parse().ok()?;
        let mut pieces: Vec<RangeInclusive<u64>> = Vec::new();
        for line in lines {
            let (first, last) = line.split_once('-')?;
            let range = read_number(first)?..=read_number(last)?;
            if range.is_empty() || pieces.last().is_some_and(|it| it.end() >= range.start()) {
                return None;
            }
            pieces.push(range);
        }
        Some(Self { node, pieces })
    }
}

const KIND: Kind = Kind { header: "cmtp-erased/0", usage: uses::FLEET_ERASED };
