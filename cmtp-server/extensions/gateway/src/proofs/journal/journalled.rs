//! The records of a message in the node's own journal. Everything here blocks on the disk.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use cmtp_codec::journal::Record;
use cmtp_codec::{Entry, Receipt};
use cmtp_server_core::pipeline::Pipeline;
use cmtp_server_store::journal::{Journal, unfinished};
use cmtp_spec::EntryType;

use crate::link::ProofLink;
use crate::proofs::journal::pieces::{Missing, Pieces, ProofQuery, Source};

/// A reader of one message's entries.
pub(super) struct JournalRecords {
    journal: Arc<Journal>,
    id: [u8; 16],
    /// The message's first entry.
    begin: u64,
    /// Entries that have the message's id, and have not been read.
    found: VecDeque<u64>,
    /// The message's further records in the commit that was read last.
    pub(super) read: VecDeque<(u64, Record, Receipt)>,
    /// The first entry that has not been searched.
    pub(super) searched: u64,
}

pub(super) fn open(pipeline: &Pipeline, query: &ProofQuery) -> Result<Pieces, Missing> {
    let journal = &pipeline.ledger.journal;
    let ProofLink { id, index, .. } = query.link;
    if index >= journal.entries() {
        return Err(Missing::Lost);
    }
    // [JRN-24] A damaged entry must not pass for that of another message.
    let commit = journal.follow().commit(index)?;
    let piece = commit.pieces.get((index - commit.first) as usize);
    // [DOR-24] After a restore, the index may be that of another message.
    let piece = piece.filter(|it| it.entry.is_of_message() && it.entry.message_id == id);
    let &Record { entry, begin, .. } = piece.ok_or(Missing::Lost)?;
    if entry.time > query.until {
        return Err(Missing::Forged);
    }
    piece.into_iter().try_for_each(|it| journal.follow().check_key(index, it))?;
    let mut found = VecDeque::from([begin]);
    let segments = match entry.entry_type {
        EntryType::SEGMENT | EntryType::INTENT => {
            unfinished::segments(pipeline.ledger.writes.index(), begin)?
        }
        _ => Vec::new(),
    };
    let is_open = !segments.is_empty();
    if is_open && !query.allows_partial {
        return Err(Missing::Open);
    }
    found
        .extend(if is_open { segments } else { vec![index] }.into_iter().filter(|it| *it != begin));
    let records = JournalRecords {
        journal: Arc::clone(journal),
        id,
        begin,
        found,
        read: VecDeque::new(),
        searched: index + 1,
    };
    let keys = pipeline.iam.keys.get().list().clone();
    Ok(Pieces::new(Source::Journal(records), keys, query, is_open))
}

impl JournalRecords {
    /// Reads the message's next entry. Those of a stream are found among the later entries by their id,
    /// up to the index `until`.
    pub(super) fn next_record(&mut self, until: u64) -> io::Result<Option<(u64, Record, Receipt)>> {
        loop {
            while self.read.is_empty() && !self.found.is_empty() {
                let pieces = self.journal.pieces_with_receipts(self.found.make_contiguous())?;
                let read = self.found.drain(..pieces.len()).zip(pieces);
                // Any caller can use the same id.
                let own = read.filter(|(_, (record, _))| record.begin == self.begin);
                self.read.extend(own.map(|(index, (record, receipt))| (index, record, receipt)));
            }
            if let Some((index, record, receipt)) = self.read.pop_front() {
                // Any other key is checked by its use.
                if !record.hidden.keys.has_content() || !record.hidden.keys.has_cores() {
                    self.journal.follow().check_key(index, &record)?;
                }
                return Ok(Some((index, record, receipt)));
            }
            if self.searched >= until {
                return Ok(None);
            }
            let entries;
            (self.searched, entries) =
                self.journal.follow().stored_entries(self.searched, SEARCHED_AT_ONCE)?;
            if entries.is_empty() {
                return Ok(None);
            }
            let is_own = |bytes| {
                Entry::from_bytes(bytes)
                    .is_some_and(|it| it.message_id == self.id && it.is_of_message())
            };
            self.found = (self.searched..)
                .zip(&entries)
                .filter(|(_, it)| is_own(it))
                .map(|(index, _)| index)
                .collect();
            self.searched += entries.len() as u64;
        }
    }
}

/// About 300 kB of entries.
const SEARCHED_AT_ONCE: usize = 4096;
