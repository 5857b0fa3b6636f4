//! Reads a journal in batches of commits, which all cores can then decode.

use std::path::Path;

use cmtp_codec::PublicKey;
use cmtp_codec::journal::Sealers;
use cmtp_codec::log::log_origin;
use cmtp_journal::{Item, KeySource, ReadError, Reader};

use crate::journal::inspect::Scope;
use crate::journal::inspect::assembly::Decoded;

/// A reader that follows the node's keys and logs.
pub(super) struct Batches<'a> {
    pub(super) reader: Reader,
    node: PublicKey,
    known_sealers: &'a [PublicKey],
    sealers: Sealers,
    log_origin: String,
    /// The error that follows the batch that was returned last.
    error: Option<ReadError>,
}

/// A commit or a gap, with the keys and the log for its signature.
pub(super) struct Signed {
    pub(super) item: Item,
    pub(super) sealers: Vec<PublicKey>,
    log_origin: String,
}

impl<'a> Batches<'a> {
    pub(super) fn new(dir: &Path, node: PublicKey, scope: &Scope<'a>) -> Self {
        let mut reader = Reader::new(dir, node, KeySource::Segment);
        reader.skip_until(scope.since);
        Self {
            reader,
            node,
            known_sealers: scope.known_sealers,
            sealers: Sealers::new(node),
            log_origin: log_origin(&node, 0),
            error: None,
        }
    }

    /// Returns the next batch, or `None` at the end of the journal.
    pub(super) fn next(&mut self) -> Result<Option<Vec<Signed>>, ReadError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while self.error.is_none() && bytes < BATCH_BYTES && batch.len() < BATCH_ITEMS {
            let item = self.reader.next_item().unwrap_or_else(|error| {
                self.error = Some(error);
                None
            });
            let Some(item) = item else { break };
            let mut sealers = Vec::new();
            if let Item::Commit(commit) = &item {
                bytes += commit.size();
                if let Some(number) = commit.opened_log() {
                    self.log_origin = log_origin(&self.node, number);
                }
                self.sealers.take(commit);
                sealers = [&self.sealers.at(commit.time), self.known_sealers].concat();
            }
            batch.push(Signed { item, sealers, log_origin: self.log_origin.clone() });
        }
        match self.error.take_if(|_| batch.is_empty()) {
            Some(error) => Err(error),
            None => Ok((!batch.is_empty()).then_some(batch)),
        }
    }
}

impl Signed {
    /// Decodes the records of a commit in the period of `scope`.
    pub(super) fn decode(&self, scope: &Scope<'_>) -> Vec<Decoded> {
        match &self.item {
            Item::Commit(commit) if commit.time >= scope.since => {
                Decoded::all(commit, &self.sealers, &self.log_origin, scope.layers)
            }
            _ => Vec::new(),
        }
    }
}

/// Its decoded layers still fit in a core's cache.
const BATCH_BYTES: usize = 2 << 20;
const BATCH_ITEMS: usize = 1024;
