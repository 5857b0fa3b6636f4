//! Detection of entries that a replay needs but cannot read.
//!
//! A replay that skipped such an entry would build an index without it. The node would then sign an older value as
//! the current one, or admit a caller who was removed.

use std::io;

use cmtp_codec::journal::{Commit, Record};
use cmtp_journal::{Gap, Remains};
use cmtp_server_store::journal::{History, REPAIR_ADVICE};
use cmtp_server_store::ledger::RebuildError;
use cmtp_server_store::writes;
use cmtp_spec::EntryType;

/// The lost entries at which a replay fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FailOn {
    /// Entries of an unknown type. The operator has declared a loss, but the node's own log can repair these.
    DamagedEntries,
    /// Also entries with a damaged record.
    DamagedRecords,
    /// Also entries with a damaged key. A cluster member may import a destroyed key before its note.
    DamagedKeys,
    /// Also entries whose key is all zeros, although no later entry erases them.
    MissingKeys,
}

/// The check of one replay.
pub(super) struct LostEntries<'a> {
    history: &'a History,
    fail_on: FailOn,
    now: u64,
}

impl<'a> LostEntries<'a> {
    pub(super) const fn new(history: &'a History, fail_on: FailOn, now: u64) -> Self {
        Self { history, fail_on, now }
    }

    /// [JRN-22] Fails if the index needs entry `at`, and its key is lost.
    pub(super) fn check(&self, at: u64, piece: &Record) -> Result<(), RebuildError> {
        let is_damaged = self.history.check_decryption(at, piece).is_err();
        let is_lost = self.is_lost(at, piece, is_damaged)?;
        if is_damaged || is_lost {
            tracing::error!("{}; {REPAIR_ADVICE}", self.history.damaged_key(at));
        }
        if is_lost { Err(RebuildError::LostKey(at)) } else { Ok(()) }
    }

    /// [JRN-22] Fails if the index may need an entry of `gap`. Returns the commit to apply in its place, if any.
    pub(super) fn skip(&self, gap: Gap) -> Result<Option<Commit>, RebuildError> {
        let Gap { damage, remains, .. } = gap;
        let commit = match remains {
            Remains::Entries(commit) => Some(commit),
            Remains::Records(_) | Remains::Nothing(_) => None,
        };
        let mut is_lost = commit.is_none();
        for (at, piece) in commit.iter().flat_map(|it| (it.first..).zip(&it.pieces)) {
            is_lost |= match piece.hidden.keys.has_content() {
                true => self.fail_on >= FailOn::DamagedRecords && self.is_needed(at, piece),
                false => self.is_lost(at, piece, false)?,
            };
        }
        if is_lost {
            return Err(self.history.error(damage).into());
        }
        tracing::error!("{damage}; {REPAIR_ADVICE}");
        Ok(commit)
    }

    fn is_lost(&self, at: u64, piece: &Record, is_damaged: bool) -> io::Result<bool> {
        if is_damaged {
            return Ok(self.fail_on >= FailOn::DamagedKeys && self.is_needed(at, piece));
        }
        if piece.hidden.keys.has_content() || self.fail_on < FailOn::DamagedKeys {
            return Ok(false);
        }
        if piece.entry.is_of_message()
            || piece.entry.is_key_name()
            || piece.entry.entry_type == EntryType::CHANGES
        {
            let is_state = is_local_write(at, piece) || !piece.entry.is_of_message();
            return Ok(self.fail_on == FailOn::MissingKeys
                && is_state
                && !self.history.is_erased(at)?);
        }
        // [ERA-4] No other entry of the node's own is ever erased.
        Ok(self.is_needed(at, piece))
    }

    /// Returns whether an entry's content affects later responses.
    fn is_needed(&self, at: u64, piece: &Record) -> bool {
        match piece.entry.entry_type {
            EntryType::EXCHANGE
            | EntryType::SEGMENT
            | EntryType::SUMMARY
            | EntryType::API_KEYS
            | EntryType::TASK
            | EntryType::MCP_REQUEST => false,
            EntryType::OUTCOME if is_local_write(at, piece) => true,
            // These only prevent a second execution, until their id expires.
            EntryType::INTENT | EntryType::OUTCOME | EntryType::REFUSAL => {
                writes::expiry(&piece.entry.message_id) >= self.now
            }
            _ => true,
        }
    }
}

/// Returns whether a piece is a write that the node executed itself.
fn is_local_write(at: u64, piece: &Record) -> bool {
    piece.entry.entry_type == EntryType::OUTCOME && piece.begin == at
}
