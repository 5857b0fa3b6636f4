//! Verification of every commit and record of a journal, from outside the node.

mod assembly;
mod batches;

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_base::{hold_records, parallel};
use cmtp_codec::journal::{
    Base, Commit, Degree, EncryptionKeys, Erasure, Expired, Expiry, Hidden, Record, RecordError,
};
use cmtp_codec::{Digest, Entry, Message, PublicKey, ReceiptError};
use cmtp_journal::{DamagedFile, Gap, Item, KeySource, Reader, files};
use cmtp_spec::{EntryFlags, EntryType, Opcode, Status};

pub use crate::journal::inspect::assembly::Layers;
use crate::journal::inspect::assembly::{Assembly, Decoded};
use crate::journal::inspect::batches::{Batches, Signed};
use crate::journal::{JournalOpenError, JournalReport, damage_error, read_error};

/// One entry, as reported by [`check_journal`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JournalEntry {
    /// The entry's index.
    pub index: u64,
    /// The entry.
    pub entry: Entry,
    /// Index of the first entry of its message.
    pub begin: u64,
    /// The message, if this is its last entry. Erased parts are withheld.
    pub message: Option<Message>,
    /// The degree to which the message was erased.
    pub erased: Option<Degree>,
    /// The result of [`Self::settings_of`], or the content of a `key-name` entry.
    pub settings: Option<Bytes>,
    /// Whether its commit is damaged, so that it may not be the real entry.
    is_lost: bool,
}

/// A verification failure in a journal.
#[derive(Debug, thiserror::Error)]
#[error("entry {index}: {what}")]
#[non_exhaustive]
pub struct JournalFault {
    /// The entry's index.
    pub index: u64,
    /// The kind of failure.
    pub what: JournalFaultKind,
    /// A pattern for the names of the files that have the entry.
    pub files: String,
}

impl JournalFault {
    pub(crate) const fn new(index: u64, what: JournalFaultKind) -> Self {
        Self { index, what, files: String::new() }
    }
}

/// The reason that an entry failed verification.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JournalFaultKind {
    /// The receipt R0 is invalid.
    #[error(transparent)]
    Receipt(#[from] ReceiptError),
    /// The node's key list has no layer key for the entry's time.
    #[error("the node had no valid layer key at the entry's time")]
    NoKey,
    /// The record is invalid.
    #[error("{0}")]
    Record(#[from] RecordError),
    /// Keys were destroyed without an erasure note.
    #[error("the entry's keys are destroyed, but no erasure is recorded")]
    Destroyed,
    /// An erasure note refers to a message that does not exist.
    #[error("the erasure note refers to a message that does not exist")]
    NoMessage,
    /// One of the node's own notes is unreadable.
    #[error("the node's note is unreadable")]
    Note,
    /// The first entry of the message is missing.
    #[error("the entry refers to a first entry at which no message starts")]
    NoBeginning,
    /// The entry's commit can't be read.
    #[error("{0}")]
    Damaged(&'static str),
}

/// The result of [`check_journal`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct JournalCheck {
    /// The number of entries and commits, and whether the last commit is torn.
    pub report: JournalReport,
    /// Number of messages that were read back from their records and match their entry's seal.
    pub messages: u64,
    /// Number of unfinished messages. The node closes them at startup.
    pub open: u64,
    /// Number of erased or expired messages.
    pub erased: u64,
    /// Number of messages with an erasure note whose keys still exist. The node destroys the keys
    /// at startup.
    pub pending: u64,
    /// Verification failures, in the order found.
    pub faults: Vec<JournalFault>,
    /// The files with commits that can't be read.
    pub(crate) damaged: Vec<DamagedFile>,
}

/// Verifies the whole journal of `node` in `dir`, and calls `visit` for each entry. Changes
/// nothing.
///
/// # Errors
/// [`JournalOpenError`] if a file cannot be read or has lost durable data. In the latter case, all other
/// entries have been visited.
pub fn check_journal(
    dir: &Path,
    node: &PublicKey,
    mut visit: impl FnMut(&JournalEntry),
) -> Result<JournalCheck, JournalOpenError> {
    let check = inspect(
        dir,
        node,
        &Scope::default(),
        |_| (),
        |entry, ()| {
            if !entry.is_lost {
                visit(entry);
            }
        },
    )?;
    match check.damaged.first() {
        Some(damage) => Err(damage_error(dir, damage.clone())),
        None => Ok(check),
    }
}

/// The options of [`inspect`].
#[derive(Default)]
pub struct Scope<'a> {
    /// Keys that are accepted besides those of the journal's key lists, which may be damaged.
    pub known_sealers: &'a [PublicKey],
    /// Messages that begin before this time are not read, and most of their entries are not visited.
    pub since: u64,
    pub layers: Layers,
}

/// Like [`check_journal`], but damage is no error, and a damaged entry is visited without its message.
///
/// `prepare` runs on all cores. `visit` gets its results in the order of the entries.
pub fn inspect<T: Send>(
    dir: &Path,
    node: &PublicKey,
    scope: &Scope<'_>,
    prepare: impl Fn(&JournalEntry) -> T + Sync,
    mut visit: impl FnMut(&JournalEntry, T),
) -> Result<JournalCheck, JournalOpenError> {
    let _held = hold_records(dir);
    let mut check = JournalCheck::default();
    let mut batches = Batches::new(dir, *node, scope);
    let base = batches.reader.base().map_err(read_error)?;
    let mut state = CheckState { layers: scope.layers, base, ..CheckState::default() };
    while let Some(batch) = batches.next().map_err(read_error)? {
        let decoded = parallel::map(&batch, |it| it.decode(scope));
        for (Signed { item, sealers, .. }, decoded) in batch.into_iter().zip(decoded) {
            match item {
                Item::Gap(gap) => check.gap(&gap, &mut state),
                Item::Commit(commit) if commit.time < scope.since => {
                    let pieces = (commit.first..).zip(&commit.pieces);
                    state.entries.extend(pieces.map(|(index, it)| JournalEntry::unread(index, it)));
                }
                Item::Commit(commit) => {
                    state.first.get_or_insert(if scope.since == 0 { 0 } else { commit.first });
                    check.commit(&commit, &sealers, decoded, &mut state);
                    check.report.commits += 1;
                }
            }
        }
        let prepared = parallel::map(&state.entries, &prepare);
        state.entries.drain(..).zip(prepared).for_each(|(entry, it)| visit(&entry, it));
    }
    let reader = batches.reader;
    check.report.entries = reader.next_index();
    check.report.torn = reader.is_torn();
    check.report.flipped_bits = reader.flipped_bits();
    check.open = state.unfinished.len() as u64;
    let left = check.erasures(state);
    // Otherwise the notes may be those of earlier messages.
    if !left.is_empty() && scope.since == 0 {
        check.pending(left, Reader::new(dir, *node, KeySource::Segment))?;
    }
    if !check.faults.is_empty() {
        let pattern = files::patterns(dir);
        for fault in &mut check.faults {
            fault.files = pattern(fault.index).unwrap_or_default();
        }
    }
    Ok(check)
}

/// State carried from earlier entries to later ones.
#[derive(Default)]
struct CheckState {
    layers: Layers,
    base: Arc<Base>,
    /// The entries that have not been visited yet.
    entries: Vec<JournalEntry>,
    /// The first entry that was verified.
    first: Option<u64>,
    unfinished: BTreeMap<u64, UnfinishedMessage>,
    /// The last entry and erasure degree of each message whose keys are destroyed, by seal hash F.
    erased: HashMap<Digest, (u64, Degree)>,
    /// The newest erasure note and the highest noted degree of each message, by seal hash F.
    noted: HashMap<Digest, (u64, Degree)>,
    expired: Expired,
}

struct UnfinishedMessage {
    assembly: Assembly,
    /// The newest of its entries whose keys are destroyed, and the degree of erasure.
    erased: Option<(u64, Degree)>,
}

impl JournalCheck {
    /// Gives up on the messages that have a piece in `gap`.
    fn gap(&mut self, gap: &Gap, state: &mut CheckState) {
        gap.damage.add_to(&mut self.damaged);
        let Some(commit) = gap.stand_in() else { return };
        let what = JournalFaultKind::Damaged(gap.damage.cause.as_str());
        self.faults.push(JournalFault::new(commit.first, what));
        for (index, piece) in (commit.first..).zip(&commit.pieces) {
            state.unfinished.remove(&piece.begin);
            state
                .entries
                .push(JournalEntry { is_lost: true, ..JournalEntry::unread(index, piece) });
        }
    }

    fn commit(
        &mut self,
        commit: &Commit,
        sealers: &[PublicKey],
        decoded: Vec<Decoded>,
        state: &mut CheckState,
    ) {
        for ((index, piece), mut decoded) in (commit.first..).zip(&commit.pieces).zip(decoded) {
            let (entry, begin) = (piece.entry, piece.begin);
            let mut fault = |what| self.faults.push(JournalFault::new(index, what));
            let mut reported = JournalEntry::unread(index, piece);
            reported.settings = JournalEntry::settings_of(piece)
                .or_else(|| entry.is_key_name().then(|| piece.hidden.content(&entry.seal))?);
            decoded.fault.take().into_iter().for_each(&mut fault);
            if entry.is_of_message() && Some(begin) < state.first {
                // It began before the period.
            } else if state.base.is_remnant(piece) && !state.unfinished.contains_key(&begin) {
                // [PRU-4]
                state.expired.emptied(index);
                reported.erased = Some(Degree::Forget);
                self.erased += u64::from(entry.ends_message());
                if !entry.ends_message() {
                    continue;
                }
            } else if entry.is_of_message() {
                reported.erased = destroyed(&piece.hidden.keys);
                let message = match state.unfinished.remove(&begin) {
                    Some(message) => Some(message),
                    None if begin == index => Some(UnfinishedMessage {
                        assembly: Assembly::new(state.layers),
                        erased: None,
                    }),
                    None => None,
                };
                match message {
                    None => fault(JournalFaultKind::NoBeginning),
                    Some(mut message) => {
                        let newest = reported.erased.map(|degree| (index, degree));
                        message.erased = greater(message.erased, newest);
                        match message.assembly.push(piece, decoded, sealers) {
                            Err(error) => fault(error.into()),
                            Ok(()) if entry.ends_message() => {
                                if piece.hidden == Hidden::EMPTIED {
                                    state.expired.emptied(index);
                                    self.erased += 1;
                                } else if let Some((_, degree)) = message.erased {
                                    state.erased.insert(entry.seal, (index, degree));
                                }
                                reported.message = message.assembly.into_message();
                                self.messages += u64::from(reported.message.is_some());
                            }
                            Ok(()) => {
                                state.unfinished.insert(begin, message);
                            }
                        }
                    }
                }
            } else if let Some(expiry) = Expiry::read(index, piece) {
                state.expired.note(expiry);
            } else if entry.entry_type == EntryType::CHANGES && !piece.hidden.keys.has_content() {
                state.expired.emptied(index);
            } else if let Some(degree) =
                destroyed(&piece.hidden.keys).filter(|_| entry.is_key_name())
            {
                // [CLU-51]
                if piece.hidden == Hidden::EMPTIED {
                    state.expired.emptied(index);
                    self.erased += 1;
                } else {
                    state.erased.insert(entry.seal, (index, degree));
                }
            } else if !is_readable(piece) {
                fault(JournalFaultKind::Note);
            } else if let Some(degree) = Degree::of(entry.entry_type)
                && !state.expired.note_pruned_erasure(piece, &state.base)
                && !state.expired.note_erasure(piece)
            {
                let noted = state.noted.entry(entry.seal).or_insert((index, degree));
                *noted = (index, degree.max(noted.1));
            }
            state.entries.push(reported);
        }
    }

    /// [ERA-8] Reports keys that were destroyed without an erasure note. Returns the notes whose
    /// keys still exist.
    fn erasures(&mut self, mut state: CheckState) -> HashMap<Digest, (u64, Degree)> {
        let mut destroyed: Vec<u64> = state.expired.unnoted().collect();
        for (seal, (index, degree)) in &state.erased {
            match state.noted.get(seal) {
                Some((_, noted)) if noted >= degree => {}
                _ if state.expired.is_noted(*index) => {}
                _ => destroyed.push(*index),
            }
        }
        // No part of an unfinished message may be erased.
        let open = state.unfinished.into_values().filter_map(|message| message.erased);
        destroyed.extend(open.map(|(index, _)| index));
        destroyed.sort_unstable();
        let fault = |index| JournalFault::new(index, JournalFaultKind::Destroyed);
        self.faults.extend(destroyed.into_iter().map(fault));
        self.erased += state.erased.len() as u64;
        state.noted.retain(|seal, (_, noted)| {
            state.erased.get(seal).is_none_or(|(_, done)| *done < *noted)
        });
        state.noted
    }

    /// Counts the messages whose erasure is noted but not yet carried out.
    fn pending(
        &mut self,
        mut left: HashMap<Digest, (u64, Degree)>,
        mut reader: Reader,
    ) -> Result<(), JournalOpenError> {
        while let Some(item) = reader.next_item().map_err(read_error)? {
            for piece in item.into_commit().iter().flat_map(|it| &it.pieces) {
                let ends = piece.entry.is_of_message() && piece.entry.ends_message();
                if (ends || piece.entry.is_key_name()) && left.remove(&piece.entry.seal).is_some() {
                    self.pending += 1;
                }
            }
        }
        let mut indexes: Vec<u64> = left.into_values().map(|(index, _)| index).collect();
        indexes.sort_unstable();
        let fault = |index| JournalFault::new(index, JournalFaultKind::NoMessage);
        self.faults.extend(indexes.into_iter().map(fault));
        Ok(())
    }
}

/// Returns the erasure with the higher degree, or `after` if they are equal.
fn greater(before: Option<(u64, Degree)>, after: Option<(u64, Degree)>) -> Option<(u64, Degree)> {
    match (before, after) {
        (Some(before), Some(after)) if after.1 < before.1 => Some(before),
        (before, after) => after.or(before),
    }
}

fn destroyed(keys: &EncryptionKeys) -> Option<Degree> {
    match (keys.has_content(), keys.has_cores()) {
        (true, true) => None,
        (false, true) => Some(Degree::Redact),
        (_, false) => Some(Degree::Forget),
    }
}

/// Returns whether one of the node's own notes can be read.
fn is_readable(piece: &Record) -> bool {
    let content = piece.hidden.content(&piece.entry.seal);
    match (Degree::of(piece.entry.entry_type), content) {
        (_, None) => false,
        (Some(_), Some(_)) => Erasure::read(piece).is_some(),
        (None, Some(_)) => true,
    }
}

impl JournalEntry {
    const fn unread(index: u64, &Record { entry, begin, .. }: &Record) -> Self {
        Self { index, entry, begin, message: None, erased: None, settings: None, is_lost: false }
    }

    /// Returns the content of a configuration, a set of policies or a list of peers. A difference has
    /// only the new lines.
    pub fn settings_of(Record { entry, hidden, .. }: &Record) -> Option<Bytes> {
        let is_wanted = entry.setting().is_some() || entry.entry_type == EntryType::PEERS;
        if is_wanted { hidden.content(&entry.seal) } else { None }
    }

    /// Returns whether this is the last entry of a write that was executed.
    pub fn is_executed_write(&self) -> bool {
        let has = |flag: EntryFlags| self.entry.flags.0 & flag.0 != 0;
        // A peer's final rejection is an outcome without either flag.
        let is_rejected =
            self.entry.opcode == Opcode::PW && self.entry.status >= Status::BAD_REQUEST;
        self.entry.entry_type == EntryType::OUTCOME
            && !has(EntryFlags::NO_EFFECT)
            && !is_rejected
            && !has(EntryFlags::OUTCOME_UNKNOWN)
    }
}
