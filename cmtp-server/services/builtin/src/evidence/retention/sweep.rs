//! One pass over the journal, oldest file first, to find the messages that expire.
//!
//! Invariant: rebuilding the index from the remaining entries and the notes must reproduce the
//! node's current index.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;
use std::{io, mem};

use cmtp_codec::Digest;
use cmtp_codec::journal::{Commit, Expiry, Hidden, Record};
use cmtp_journal::{DamagedFile, Gap, Item, OpenMessages, Remains};
use cmtp_server_core::config::{RETENTION_AGE_MIN, RetentionSettings};
use cmtp_server_core::service::order::View;
use cmtp_server_store::clock::micros;
use cmtp_server_store::index::Row;
use cmtp_server_store::journal::{History, Journal};
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::writes;
use cmtp_spec::{EntryType, Opcode};

use crate::contracts;
use crate::events::{groups, store};
use crate::evidence::retention::RetentionError;
use crate::evidence::retention::kept::is_permanent;
use crate::evidence::retention::space::{Space, ciphertext_size};
use crate::state::{KeyState, Rows, State, Written, written};

/// A sweep in progress.
pub(super) struct Sweep {
    state: State,
    settings: RetentionSettings,
    /// Whether the renewals of sessions' tokens expire too.
    is_pruning: bool,
    now: u64,
    /// Entries and sizes of the messages whose end has not been read yet, keyed by first entry.
    open: HashMap<u64, Vec<(u64, usize)>>,
    /// Superseded rows of retained group and contract writes, with the entries of those writes.
    outdated: HashMap<Vec<u8>, Vec<u64>>,
    pieces: Vec<u64>,
    /// Size of the last pieces of the expiring messages, in bytes.
    bytes: usize,
    last: BTreeMap<Digest, u64>,
    due: Due,
    pub(super) space: Space,
    damage: Damage,
    pub(super) backlogs: groups::Backlogs,
}

/// [RET-7] The messages that damage keeps from expiring.
#[derive(Default)]
struct Damage {
    open: OpenMessages,
    /// The first entries of the messages that have a damaged entry.
    held: HashSet<u64>,
    /// Any message that is open at this entry may have a piece of which nothing is known.
    held_before: u64,
    /// The first unreadable entry that may have written to the index. A later write may replace its rows, and
    /// must still do so after a repair.
    lost_write: Option<DamagedFile>,
}

/// The work that one expiry note covers.
#[derive(Default)]
pub(super) struct Due {
    pub(super) expiry: Expiry,
    /// Changes that remove rows from the index.
    pub(super) rows: Vec<Row>,
    /// Files that are worth compacting.
    pub(super) files: Vec<u64>,
}

impl Sweep {
    pub(super) fn new(
        state: State,
        settings: RetentionSettings,
        is_pruning: bool,
        now: u64,
    ) -> Self {
        let (open, outdated, pieces, last, due, space) = Default::default();
        let damage = Damage::default();
        Self {
            state,
            settings,
            is_pruning,
            now,
            open,
            outdated,
            pieces,
            bytes: 0,
            last,
            due,
            space,
            damage,
            backlogs: groups::Backlogs::default(),
        }
    }

    /// Returns the time of the newest entry that may expire.
    pub(super) fn until(&self) -> u64 {
        let age = self.settings.age.filter(|_| self.settings.versions.is_none());
        self.before(age.unwrap_or_default().max(RETENTION_AGE_MIN))
    }

    /// Reads the next file.
    pub(super) fn read(&mut self, journal: &Journal, first: u64) -> Result<(), RetentionError> {
        self.space.begin(first);
        let unreadable = |source| RetentionError::Unreadable { first, source };
        let history = journal.history();
        for item in journal.items_of(first).map_err(unreadable)? {
            let mut item = item.map_err(unreadable)?;
            self.damage.open.follow(&mut item);
            match item {
                Item::Commit(commit) => {
                    if self.damage.lost_write.is_none()
                        && let Some(at) = lost_write(&history, &commit).map_err(unreadable)?
                    {
                        self.damage.lost_write = Some(history.damaged_key(at));
                        // [RET-7] Every sweep must meet this write again.
                        self.space.set_damaged(first);
                    }
                    self.commit(&commit)?;
                }
                Item::Gap(gap) => {
                    self.space.set_damaged(first);
                    self.gap(&gap)?;
                }
            }
        }
        Ok(())
    }

    fn gap(&mut self, gap: &Gap) -> Result<(), RetentionError> {
        match &gap.remains {
            Remains::Entries(commit) => {
                let has_key = |(_, piece): (u64, &Record)| piece.hidden.keys.has_content();
                if local_writes(commit).any(has_key) {
                    self.damage.lost_write.get_or_insert_with(|| gap.damage.clone());
                }
                return self.commit(commit);
            }
            Remains::Records(it) => self.damage.held.extend(it.pieces.iter().map(|it| it.begin)),
            Remains::Nothing(_) => self.damage.held_before = gap.damage.entries.end,
        }
        self.damage.lost_write.get_or_insert_with(|| gap.damage.clone());
        Ok(())
    }

    fn commit(&mut self, commit: &Commit) -> Result<(), RetentionError> {
        let pieces = (commit.first..).zip(&commit.pieces);
        // [RET-3] No state depends on a renewal, and an active session has one every few minutes.
        let is_pruning = self.is_pruning;
        let may_expire =
            |it: &Record| !is_permanent(&it.entry) || is_pruning && writes::is_renewal(it);
        for (at, piece) in pieces.filter(|(_, piece)| may_expire(piece)) {
            // The note of an erased group write is permanent, so every sweep must revisit this file.
            if self.erased_progress(at, piece)? {
                self.space.add(at, 1);
            }
            self.space.add(at, ciphertext_size(piece));
            // A repair can give the earlier pieces of an expired message their keys again.
            let ends_keyed = piece.entry.ends_message() && self.open.contains_key(&piece.begin);
            let is_done = piece.hidden.keys == Hidden::EMPTIED.keys && !ends_keyed;
            if is_done || self.piece(at, piece)? {
                self.space.free(at, ciphertext_size(piece));
            }
        }
        Ok(())
    }

    /// Returns the damage after which no write to State, a channel or a contract has expired.
    pub(super) const fn lost_write(&self) -> Option<&DamagedFile> {
        self.damage.lost_write.as_ref()
    }

    /// Whether enough is due for a note.
    pub(super) fn is_note_full(&self) -> bool {
        self.pieces.len() >= NOTE_PIECES
            || self.due.rows.len() >= NOTE_ROWS
            || self.bytes >= NOTE_BYTES
    }

    /// Takes the work that became due since the last call.
    pub(super) fn take(&mut self) -> Due {
        let (mut due, mut pieces) = (mem::take(&mut self.due), mem::take(&mut self.pieces));
        self.bytes = 0;
        due.files = self.space.take_compactable();
        pieces.sort_unstable();
        let runs = pieces.chunk_by(|before, next| before + 1 == *next);
        due.expiry.pieces = runs.filter_map(|run| Some(*run.first()?..=*run.last()?)).collect();
        due.expiry.last = mem::take(&mut self.last).into_iter().collect();
        due
    }

    /// Processes a piece, and returns whether its message expires with it.
    fn piece(&mut self, at: u64, piece: &Record) -> Result<bool, RetentionError> {
        let entry = &piece.entry;
        if self.damage.lost_write.is_some() && is_local_write(at, piece) {
            return Ok(false);
        }
        if entry.entry_type == EntryType::CHANGES {
            return Ok(self.changes_expire(at, piece)?);
        }
        // [RET-1] Only complete messages expire.
        if !entry.ends_message() {
            self.open.entry(piece.begin).or_default().push((at, ciphertext_size(piece)));
            return Ok(false);
        }
        let before = self.open.remove(&piece.begin).unwrap_or_default();
        if piece.begin < self.damage.held_before || self.damage.held.contains(&piece.begin) {
            return Ok(false);
        }
        // [MSH-23] The rejection of a forwarded write may have claimed its id, too.
        let is_write = entry.entry_type == EntryType::OUTCOME || entry.claims_id();
        // [RET-2] A message must be two `id-window` old. By then, IDM-3 rejects its id.
        if entry.time > self.until() || !self.expires(at, piece)? {
            return Ok(false);
        }
        for (earlier, bytes) in before {
            self.pieces.push(earlier);
            self.space.free(earlier, bytes);
        }
        self.pieces.push(at);
        self.bytes += piece.hidden.content.len();
        let id = is_write.then(|| writes::id_time(&entry.message_id));
        self.due.expiry.ids = self.due.expiry.ids.max(id);
        Ok(true)
    }

    /// Returns whether the message that ends with `piece` expires. If so, queues the removal of its
    /// index rows.
    fn expires(&mut self, at: u64, piece: &Record) -> Result<bool, RetentionError> {
        let is_old = self.is_old(piece);
        // A message with an earlier piece was a stream, or was dispatched to another service.
        if piece.begin != at {
            return Ok(is_old);
        }
        let written = written(piece);
        if !written.is_empty() {
            return self.versions_expire(at, written, is_old).map_err(RetentionError::Index);
        }
        if !is_old {
            return Ok(false);
        }
        if let Some(((channel, sequence), rows)) = store::expire(self.state.rows(), piece) {
            if self.backlogs.keeps(self.state.rows(), piece).map_err(RetentionError::Index)? {
                return Ok(false);
            }
            self.last.insert(channel, sequence);
            self.due.rows.extend(rows);
            return Ok(true);
        }
        Ok(self.progress_expires(at, groups::replay(self.state.rows(), piece))?)
    }

    /// Expires a State write if all versions that it created can expire.
    fn versions_expire(
        &mut self,
        at: u64,
        written: Vec<Written>,
        is_old: bool,
    ) -> Result<bool, Refusal> {
        let (rows, mut last) = (self.state.rows(), Vec::new());
        for Written { key, version, .. } in &written {
            let newest = match rows.key_state(&View::durable(rows.index()), key, self.now)? {
                KeyState::Value(current) if current.version > *version => current.version,
                KeyState::Removed(newest) | KeyState::Erased(newest) if newest >= *version => {
                    newest
                }
                // [RET-3] The write of a key's current value never expires.
                _ => return Ok(false),
            };
            if !is_old && !self.is_surplus(key, *version, newest)? {
                return Ok(false);
            }
            last.extend((newest == *version).then(|| (rows.hash(key), newest)));
        }
        self.last.extend(last);
        self.due.rows.extend(written.iter().map(Rows::erase));
        written.into_iter().for_each(|it| self.state.forget(at, it.key));
        Ok(true)
    }

    /// Returns whether a key has as many newer versions as retention keeps.
    fn is_surplus(&self, key: &str, version: u64, newest: u64) -> Result<bool, Refusal> {
        let Some(max) = self.settings.versions.filter(|max| newest - version >= *max) else {
            return Ok(false);
        };
        let rows = self.state.rows();
        // [LOG-33] A restore skips numbers, so the versions after an earlier one must be counted.
        Ok(version > rows.floors()?.newest() || rows.has_newer(key, version, max)?)
    }

    /// [RET-3] Expires a group write once none of its rows is current. Other messages have no rows
    /// here, and so always expire.
    fn progress_expires(&mut self, at: u64, rows: Vec<Row>) -> io::Result<bool> {
        let (mut is_needed, mut outdated, mut settled) = (false, Vec::new(), Vec::new());
        for Row { key, value } in rows {
            if value.is_none() {
                let writes = self.outdated.remove(&key).unwrap_or_default();
                settled.extend(
                    writes.into_iter().filter_map(|at| Some((at, groups::sequence_of(&key)?))),
                );
                continue;
            }
            match self.state.rows().index().get(&key)? {
                Some(stored) if stored.entry == at => is_needed = true,
                _ => outdated.push(key),
            }
        }
        if is_needed {
            outdated.into_iter().for_each(|key| self.outdated.entry(key).or_default().push(at));
        } else {
            self.due.expiry.settled.extend(settled);
        }
        Ok(!is_needed)
    }

    /// Returns whether `piece` is an erased group write. If so, records its rows for the later
    /// write that removes them.
    fn erased_progress(&mut self, at: u64, piece: &Record) -> io::Result<bool> {
        if piece.entry.opcode != Opcode::EW || piece.hidden.keys.has_content() {
            return Ok(false);
        }
        let index = self.state.rows().index();
        let Some(rows) = groups::erased(index, at)? else { return Ok(false) };
        for Row { key, .. } in rows.into_iter().filter(|row| row.value.is_some()) {
            self.outdated.entry(key).or_default().push(at);
        }
        Ok(true)
    }

    /// [CON-15] Expires a call's changes once none of their rows is current, unless they remove a
    /// row that a retained entry wrote.
    fn changes_expire(&mut self, at: u64, piece: &Record) -> io::Result<bool> {
        if piece.entry.time > self.until() || !self.is_old(piece) {
            return Ok(false);
        }
        let (mut is_needed, mut superseded) = (false, Vec::new());
        for Row { key, value } in contracts::replay(piece) {
            let is_current = self.state.rows().index().get(&key)?.is_some_and(|it| it.entry == at);
            is_needed |= is_current || value.is_none() && self.outdated.remove(&key).is_some();
            superseded.extend((value.is_some() && !is_current).then_some(key));
        }
        match is_needed {
            true => self.outdated.extend(superseded.into_iter().map(|key| (key, vec![at]))),
            false => self.pieces.push(at),
        }
        Ok(!is_needed)
    }

    fn is_old(&self, piece: &Record) -> bool {
        self.settings.age.is_some_and(|age| piece.entry.time <= self.before(age))
    }

    fn before(&self, age: Duration) -> u64 {
        self.now.saturating_sub(micros(age))
    }
}

/// Returns the first write in `commit` whose key is lost.
fn lost_write(history: &History, commit: &Commit) -> io::Result<Option<u64>> {
    for (at, piece) in local_writes(commit) {
        // The note of an expiry has a value's last version, but not the rows of a contract or a group.
        let has_rows =
            piece.entry.entry_type == EntryType::CHANGES || piece.entry.opcode == Opcode::EW;
        let is_zeroed = has_rows && !piece.hidden.keys.has_content() && !history.is_erased(at)?;
        if is_zeroed || history.check_decryption(at, piece).is_err() {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// Returns whether the piece of entry `at` may have changed State, a channel or a contract.
fn is_local_write(at: u64, Record { entry, begin, .. }: &Record) -> bool {
    let is_local = entry.entry_type == EntryType::OUTCOME && *begin == at;
    is_local && !is_permanent(entry) || entry.entry_type == EntryType::CHANGES
}

fn local_writes(commit: &Commit) -> impl Iterator<Item = (u64, &Record)> {
    (commit.first..).zip(&commit.pieces).filter(|(at, piece)| is_local_write(*at, piece))
}

/// Number of entries at which a note is full. The last file of a note may exceed this.
const NOTE_PIECES: usize = 200_000;
/// Number of rows at which a note is full. The index applies this many without delaying writes.
const NOTE_ROWS: usize = 10_000;
/// The members of a cluster read these messages again, and commit nothing meanwhile.
const NOTE_BYTES: usize = 32 << 20;
