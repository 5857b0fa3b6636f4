//! State recovery at startup: brings the index up to the end of the journal, then reads from it.

use std::collections::{HashMap, HashSet};
use std::io;

use cmtp_codec::Digest;
use cmtp_codec::journal::{Commit, Degree, Erasure, Expiry, Record};
use cmtp_codec::log::log_origin;
use cmtp_journal::{Item, OpenMessages};
use cmtp_server_builtin::events::{channels, groups};
use cmtp_server_builtin::floors::Floors;
use cmtp_server_builtin::{contracts, names, state};
use cmtp_server_core::access::peers;
use cmtp_server_core::access::sessions::{self, Grants, Unreadable};
use cmtp_server_store::index::{Index, Row};
use cmtp_server_store::journal::{
    Draft, History, JournalOpenError, Pending, RecoveredJournal, unfinished, unless_pruned,
};
use cmtp_server_store::ledger::RebuildError;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::settings::Version;
use cmtp_server_store::{task_creators, writes};
use cmtp_spec::{EntryType, Opcode};

use crate::key_history;
use crate::lost_entries::{FailOn, LostEntries};
use crate::stream_ends;

/// Returns the index rows that follow from an entry, apart from those that its service supplies.
///
/// Each subsystem that stores facts in the index contributes here.
pub(crate) fn derive_rows(index: &Index, at: u64, piece: &Record) -> io::Result<Vec<Row>> {
    let mut rows = writes::rows(index, at, piece)?;
    rows.extend(unfinished::rows(index, at, piece)?);
    rows.extend(stream_ends::rows(index, at, piece)?);
    rows.extend(sessions::rows(at, piece));
    rows.extend(NodeNotes::row(piece));
    rows.extend(Floors::row(piece));
    rows.extend(key_history::rows(piece));
    rows.extend(task_creators::row(piece));
    rows.extend(peers::rows::rows(index, piece)?);
    if let Some(degree) = Degree::of(piece.entry.entry_type)
        && let Some(erasure) = Erasure::read(piece)
    {
        rows.push(Pending::row(at, &erasure, degree));
        rows.extend(groups::erase(index, &erasure)?);
        if piece.entry.opcode == Opcode::RW {
            rows.extend(names::erase(index, &erasure)?);
        }
    }
    Ok(rows)
}

/// Recomputes the index rows that services supplied with a journalled entry.
fn service_rows(state_rows: &state::Rows, at: u64, piece: &Record) -> Vec<Row> {
    let mut rows = Vec::new();
    // An entry that follows an intent was dispatched to an external service.
    if piece.begin == at {
        rows.extend(state::Rows::replay(piece));
        rows.extend(names::name_write(piece).map(|it| it.rows()).unwrap_or_default());
        rows.extend(channels::replay(state_rows, piece));
        rows.extend(contracts::replay(piece));
    }
    if Degree::of(piece.entry.entry_type).is_some() {
        rows.extend(Erasure::read(piece).iter().flat_map(state::Rows::replay_erasure));
    }
    rows
}

/// The state that a node recovers at startup.
#[derive(Debug)]
pub(crate) struct RecoveredState {
    pub(crate) notes: NodeNotes,
    pub(crate) grants: Grants,
    /// Recorded erasures whose keys may not be destroyed yet.
    pub(crate) erased: Vec<Pending>,
    /// The entries of each message that a crash left without a final seal.
    pub(crate) unfinished: Vec<Vec<u64>>,
}

impl RecoveredState {
    /// Applies the journal's remaining entries to the index, and reads the state from it.
    ///
    /// # Errors
    /// Returns [`RebuildError::Index`] if the index is damaged. Other errors concern the journal.
    pub(crate) fn read(
        found: &RecoveredJournal,
        state_rows: &state::Rows,
        now: u64,
        fail_on: FailOn,
    ) -> Result<Self, RebuildError> {
        let history = found.history();
        replay(&history, state_rows, now, fail_on, |_, _| Ok(Vec::new()))?;
        Self::load(&history, state_rows.index(), now)
    }

    /// Reads the state from an index that covers the whole journal.
    pub(crate) fn load(history: &History, index: &Index, now: u64) -> Result<Self, RebuildError> {
        // [SES-17] Revocations survive a restart.
        let grants = Grants::load(index, |at| history.piece(at), now)?;
        let grants = grants.map_err(|Unreadable(seal)| RebuildError::Revocation(seal))?;
        Ok(Self {
            notes: NodeNotes::read(index)?,
            grants,
            erased: Pending::all(index)?,
            unfinished: unfinished_messages(index)?,
        })
    }
}

/// Returns the entries of each message that has no final seal.
fn unfinished_messages(index: &Index) -> io::Result<Vec<Vec<u64>>> {
    let mut unfinished = unfinished::unfinished(index)?;
    // A streamed write is in both lists.
    let streams: HashSet<_> = unfinished.iter().map(|pieces| pieces.first().copied()).collect();
    let writes = writes::unfinished(index)?.into_iter();
    unfinished.extend(writes.filter(|intent| !streams.contains(&intent.first().copied())));
    Ok(unfinished)
}

/// Applies the entries of `history` that the index lacks. `more_rows` adds to each entry's rows.
pub(crate) fn replay(
    history: &History,
    state_rows: &state::Rows,
    now: u64,
    fail_on: FailOn,
    more_rows: impl Fn(u64, &Record) -> io::Result<Vec<Row>>,
) -> Result<(), RebuildError> {
    let index = &**state_rows.index();
    groups::migrate_named_rows(state_rows)?;
    names::index_lookalikes(index)?;
    let mut erased = ErasedProgress { found: history, notes: None, start: index.next() };
    let lost = LostEntries::new(history, fail_on, now);
    let mut open = OpenMessages::default();
    for &begin in unfinished_messages(index)?.iter().filter_map(|it| it.first()) {
        if let Ok(Some(entry)) = history.entry(begin) {
            open.add(begin, &entry);
        }
    }
    let mut was_far_behind = false;
    history.read(index.next(), |mut item| {
        open.follow(&mut item);
        let entries = item.entries();
        was_far_behind |= index.lacks(history.entries().saturating_sub(entries.start));
        let commit = match item {
            Item::Commit(commit) => {
                let mut pieces = (commit.first..).zip(&commit.pieces);
                pieces.try_for_each(|(at, piece)| lost.check(at, piece))?;
                Some(commit)
            }
            Item::Gap(gap) => lost.skip(*gap)?,
        };
        match commit {
            Some(commit) => apply_commit(state_rows, &commit, &mut erased, now, &more_rows)?,
            None => index.merge([], entries.end),
        }
        Ok::<_, RebuildError>(())
    })?;
    names::drop_hints(index)?;
    if was_far_behind {
        // Persist now, or a crash would leave more to replay than normal traffic ever does.
        index.keep();
    }
    Ok(())
}

/// Like [`replay`], for the last commit of `history`.
pub(crate) fn replay_last(
    history: &History,
    commit: &Commit,
    state_rows: &state::Rows,
    now: u64,
    more_rows: impl Fn(u64, &Record) -> io::Result<Vec<Row>>,
) -> Result<(), RebuildError> {
    let mut erased = ErasedProgress { found: history, notes: None, start: commit.first };
    apply_commit(state_rows, commit, &mut erased, now, &more_rows)
}

/// Applies the journal's next commit to the index.
fn apply_commit(
    state_rows: &state::Rows,
    commit: &Commit,
    erased: &mut ErasedProgress<'_>,
    now: u64,
    more_rows: &impl Fn(u64, &Record) -> io::Result<Vec<Row>>,
) -> Result<(), RebuildError> {
    let index = state_rows.index();
    let base = erased.found.base();
    let (mut rows, mut forgotten) = (Vec::new(), 0);
    for (at, piece) in (commit.first..).zip(&commit.pieces) {
        // This node commits each piece of a message separately, but another writer may combine
        // them.
        if (commit.first..at).contains(&piece.begin) {
            index.merge(std::mem::take(&mut rows), index.next());
        }
        // [PRU-4] The end of its message may be pruned, and would then never remove its rows.
        if base.is_remnant(piece) && !piece.entry.ends_message() {
            continue;
        }
        erased.hint_names(index, piece)?;
        let mut derived = derive_rows(index, at, piece)?;
        derived.retain(|row| match writes::id_of(&row.key) {
            // The id has expired.
            Some(id) if row.value.is_some() && writes::expiry(id) < now => {
                forgotten = writes::id_time(id).max(forgotten);
                false
            }
            _ => true,
        });
        if let Some(expiry) = Expiry::read(at, piece) {
            forgotten = expiry.ids.unwrap_or_default().max(forgotten);
            derived.extend(state::Rows::replay_expiry(&expiry));
            derived.extend(groups::replay_expiry(index, &expiry)?);
        }
        derived.extend(erased.rows(at, piece)?);
        derived.extend(more_rows(at, piece)?);
        rows.extend(
            derived.into_iter().chain(service_rows(state_rows, at, piece)).map(|row| (at, row)),
        );
    }
    if forgotten > 0 && writes::forgotten(index)? < forgotten {
        rows.push((commit.first, writes::forgotten_row(forgotten)));
    }
    index.merge(rows, commit.first + commit.pieces.len() as u64);
    Ok(())
}

/// Erased writes of consumer groups.
///
/// Each is replayed at its own position, but its erasure note comes later. So the notes are
/// collected in one scan ahead.
struct ErasedProgress<'a> {
    found: &'a History,
    /// Erasure notes, by the index of the erased write.
    notes: Option<HashMap<u64, Erasure>>,
    /// The first entry that this start replays.
    start: u64,
}

impl ErasedProgress<'_> {
    /// If `piece` notes the erasure of a write to a name, finds the rows that it may remove. This
    /// saves a scan of all names.
    fn hint_names(&self, index: &Index, piece: &Record) -> io::Result<()> {
        if piece.entry.opcode != Opcode::RW || Degree::of(piece.entry.entry_type).is_none() {
            return Ok(());
        }
        let Some(erasure) = Erasure::read(piece) else { return Ok(()) };
        let Some(&first) = erasure.pieces.first() else { return Ok(()) };
        let mut keys = Vec::new();
        for &at in erasure.pieces.iter().chain(&erasure.void) {
            match unless_pruned(self.found.piece(at))?.as_ref().and_then(names::name_write) {
                Some(record) => keys.extend(record.rows().into_iter().map(|row| row.key)),
                // It may have been readable when it was written to the index file.
                None if at < self.start => return Ok(()),
                None => {}
            }
        }
        names::hint(index, first, &keys);
        Ok(())
    }

    fn rows(&mut self, at: u64, piece: &Record) -> Result<Vec<Row>, RebuildError> {
        if piece.entry.opcode != Opcode::EW || piece.hidden.keys.has_content() {
            return Ok(Vec::new());
        }
        if self.notes.is_none() {
            let notes = self.notes.insert(HashMap::new());
            // The replay meets any damage later.
            self.found.read(at, |item| {
                let pieces = item.into_commit().map(|it| it.pieces).unwrap_or_default();
                let all = pieces.iter().filter(|it| Degree::of(it.entry.entry_type).is_some());
                let all = all.filter_map(Erasure::read).filter(|it| it.group.is_some());
                notes.extend(all.filter_map(|it| Some((*it.pieces.first()?, it))));
                Ok::<_, JournalOpenError>(())
            })?;
        }
        let note = self.notes.as_mut().and_then(|notes| notes.remove(&at));
        Ok(note.as_ref().and_then(groups::replay_erased).unwrap_or_default())
    }
}

/// The latest of each kind of note that the node journals about itself.
#[derive(Debug, Default)]
pub struct NodeNotes {
    pub(crate) opened: bool,
    /// The time at which a successor log was opened, in microseconds since 1970.
    pub(crate) followed: Option<u64>,
    pub(crate) keys: Option<Digest>,
    pub config: Option<Digest>,
    pub policy: Option<Digest>,
    pub(crate) members: Option<Digest>,
    pub peers: Option<Digest>,
}

impl NodeNotes {
    /// Returns the index row for `piece`, if it is one of the node's notes.
    fn row(piece: &Record) -> Option<Row> {
        let entry = &piece.entry;
        let kind = entry.setting().unwrap_or(entry.entry_type);
        let value = match kind {
            // The number of the log, and when it was opened.
            EntryType::OPENED => {
                [&entry.layers.to_be_bytes()[..], &entry.time.to_be_bytes()].concat()
            }
            EntryType::KEYS | EntryType::MEMBERS | EntryType::PEERS => entry.seal.0.to_vec(),
            EntryType::CONFIG | EntryType::POLICY => piece.setting_digest().0.to_vec(),
            _ => return None,
        };
        Some(Row { key: note(kind), value: Some(value) })
    }

    pub fn read(index: &Index) -> io::Result<Self> {
        let value = |kind| Ok::<_, io::Error>(index.get(&note(kind))?.map(|stored| stored.value));
        let seal =
            |kind| Ok::<_, io::Error>(value(kind)?.and_then(|it| it.try_into().ok()).map(Digest));
        let opened = value(EntryType::OPENED)?;
        let followed = opened.as_deref().and_then(|value| {
            let (log, time) = value.split_first_chunk()?;
            (u32::from_be_bytes(*log) > 0).then_some(u64::from_be_bytes(time.try_into().ok()?))
        });
        Ok(Self {
            opened: opened.is_some(),
            followed,
            keys: seal(EntryType::KEYS)?,
            config: seal(EntryType::CONFIG)?,
            policy: seal(EntryType::POLICY)?,
            members: seal(EntryType::MEMBERS)?,
            peers: seal(EntryType::PEERS)?,
        })
    }

    /// Reads the latest note of `kind`, if there is one. `known` is an earlier result.
    pub(crate) fn latest(
        history: &History,
        index: &Index,
        kind: EntryType,
        known: Option<&Version>,
    ) -> io::Result<Option<Version>> {
        let Some(stored) = index.get(&note(kind))? else { return Ok(None) };
        Version::read(history, stored.entry, known).map(Some)
    }

    /// [NKY-5] Returns the notes that the journal still needs before `keys` may sign: its opening,
    /// and the key list.
    pub(crate) fn missing(&self, keys: &NodeKeys) -> Result<Vec<Draft>, RebuildError> {
        let mut missing = Vec::new();
        if !self.opened {
            let origin = log_origin(&keys.public(), 0);
            missing.push(Draft::opened(0, origin.as_bytes())?);
        }
        let list = keys.key_list().to_bytes();
        if self.keys != Some(Digest::of(&list)) {
            missing.push(Draft::note(EntryType::KEYS, &list)?);
        }
        Ok(missing)
    }
}

/// Returns the index key of the latest note of `kind`.
fn note(kind: EntryType) -> Vec<u8> {
    [&[NOTES][..], &kind.0.to_be_bytes()].concat()
}

/// Key prefix of these rows in the index.
const NOTES: u8 = b'k';
