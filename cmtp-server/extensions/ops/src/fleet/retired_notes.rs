//! [FLT-23] The keys that a node destroyed while it ran, from the notes in its archive.
//!
//! The job verifies them once, and stores the result among the records. The notes themselves need keys, which an
//! older copy of the keys' bucket lacks.

use std::ops::{Range, RangeInclusive};
use std::time::Instant;

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, PartKind, PartReader};
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::RosterNode;
use cmtp_codec::journal::Base;
use cmtp_server_node::upload::Destruction;
use serde::{Deserialize, Serialize};

use crate::fleet::listed_tree::ListedTree;
use crate::fleet::note_check::{Interrupted, NoteCheck};
use crate::fleet::retired::{next_part, read_intact};
use crate::fleet::state::write_state_in;
use crate::fleet::{Fleet, FleetKey};

/// The result of [`Fleet::read_notes`].
#[derive(Default)]
pub(super) struct RetiredNotes {
    /// The notes that were stored before.
    pub(super) known: Destruction,
    /// The notes that this call has read from the parts.
    pub(super) new: Destruction,
    /// The end of the last entries whose notes it has. `None` if its time was up.
    pub(super) end: Option<u64>,
    /// Whether it could not read some of the entries that the roster lists, or could not verify a note.
    pub(super) has_gap: bool,
}

/// The state of [`Fleet::read_notes`] while it is unfinished. The next reading tries the failed entries again.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Reading {
    tree: ListedTree,
    failed: Vec<Range<u64>>,
}

/// One object, with all notes among some entries. It may also have verified ones from later entries.
#[derive(Default, Serialize, Deserialize)]
struct Stretch {
    entries: Range<u64>,
    destroyed: Destruction,
}

/// The reason why a stretch ends.
enum Stop {
    /// The next part is missing or damaged, or the stretch has reached its limit.
    End,
    /// Its time is up.
    Paused,
    /// Some notes before this entry have failed.
    Failed(u64),
}

impl Fleet {
    /// Reads the stored notes of a node, and those of its other parts until `deadline`.
    pub(super) fn read_notes(
        &self,
        key: &FleetKey,
        listed: &RosterNode,
        reading: &mut Reading,
        deadline: Instant,
    ) -> Result<RetiredNotes, ArchiveError> {
        let archive = self.archive.node(listed.did);
        let records = &self.archive.records;
        let directory = directory_of(&listed.did);
        let mut notes = RetiredNotes::default();
        let mut stored = reading.failed.clone();
        let _or_read_again = records.uncover(&directory);
        for name in records.list(&directory, "", usize::MAX)? {
            let stretch: Stretch = self.read_state_in(records, &format!("{directory}/{name}"))?;
            notes.known.add(&stretch.destroyed);
            stored.push(stretch.entries);
        }
        let mut parts = PartReader::new(archive.clone());
        let mut check = NoteCheck::new(&archive, listed, &mut reading.tree, deadline)?;
        let mut next = 0;
        let mut end = 0;
        loop {
            if let Some(entries) = stored.iter().find(|it| it.contains(&next)) {
                next = entries.end;
                end = next;
                continue;
            }
            let later = stored.iter().map(|it| it.start).filter(|it| *it > next).min();
            let mut stretch = Stretch { entries: next..next, ..Stretch::default() };
            let stop = stretch.read(&mut parts, &mut check, later.unwrap_or(u64::MAX), deadline)?;
            if stretch.entries.is_empty() && matches!(stop, Stop::End) {
                let Some(found) = after_gap(&archive, next)?.into_iter().chain(later).min() else {
                    notes.has_gap |= !std::mem::take(reading).failed.is_empty();
                    return Ok(RetiredNotes { end: Some(end), ..notes });
                };
                // [PRU-2] No note is ever pruned.
                let is_pruned = |base: Base| base.stored_from(next).start >= found;
                notes.has_gap |=
                    next < listed.size() && !archive.base_after_gap()?.is_some_and(is_pruned);
                next = found;
                continue;
            }
            notes.new.add(&stretch.destroyed);
            if !stretch.entries.is_empty() || !stretch.destroyed.is_empty() {
                let name = format!("{directory}/{next:020}");
                // An earlier reading may have verified notes that have lost their keys since.
                stretch.destroyed.add(&self.read_state_in::<Stretch>(records, &name)?.destroyed);
                write_state_in(records, key, &name, &stretch)?;
            }
            if let Stop::Failed(until) = stop {
                let entries = stretch.entries.end..until;
                match reading.failed.last_mut().filter(|it| it.end == entries.start) {
                    Some(last) => last.end = until,
                    None => reading.failed.push(entries.clone()),
                }
                stored.push(entries);
            }
            if Instant::now() >= deadline {
                return Ok(notes);
            }
            stored.push(stretch.entries);
        }
    }

    /// [ARC-2] Records that the job destroys the keys of `entries`, which have no records and so get no statement.
    pub(super) fn add_leftover(
        &self,
        key: &FleetKey,
        node: &PublicKey,
        entries: RangeInclusive<u64>,
    ) -> Result<(), ArchiveError> {
        let name = format!("{}/{:020}-leftover", directory_of(node), entries.start());
        let mut stretch = Stretch::default();
        stretch.destroyed.add_expired([entries]);
        write_state_in(&self.archive.records, key, &name, &stretch)
    }
}

impl Stretch {
    /// Adds the following commits, up to one that has failed or starts at `limit`.
    fn read(
        &mut self,
        parts: &mut PartReader,
        check: &mut NoteCheck<'_>,
        limit: u64,
        deadline: Instant,
    ) -> Result<Stop, ArchiveError> {
        while let commits @ [.., last] = &read_intact(parts, self.entries.end)?[..] {
            let failed = Stop::Failed(limit.min(last.first + last.pieces.len() as u64));
            if check.is_disputed(commits)? {
                return Ok(failed);
            }
            let mut has_failed = false;
            for commit in commits.iter().take_while(|it| it.first < limit) {
                let notes = match check.notes(commit) {
                    Ok(notes) => notes,
                    Err(Interrupted::Paused) => return Ok(Stop::Paused),
                    Err(Interrupted::Storage(error)) => return Err(error),
                };
                self.destroyed.add(&notes.destroyed);
                has_failed |= notes.has_failed;
                if has_failed {
                    continue;
                }
                self.entries.end = commit.first + commit.pieces.len() as u64;
                if Instant::now() >= deadline {
                    return Ok(Stop::Paused);
                }
            }
            if has_failed {
                return Ok(failed);
            }
            if self.entries.end >= limit || self.destroyed.len() >= RUNS_MAX {
                break;
            }
        }
        Ok(Stop::End)
    }
}

fn directory_of(node: &PublicKey) -> String {
    format!("fleet/notes/{}", node.multibase())
}

/// Returns the next entry that may be readable, after one that is not.
fn after_gap(archive: &NodeArchive, index: u64) -> Result<Option<u64>, ArchiveError> {
    let records = next_part(archive, PartKind::Records, index)?;
    let keys = next_part(archive, PartKind::Keys, index)?;
    let Some((records, keys)) = records.zip(keys) else { return Ok(None) };
    let both = records.first.max(keys.first);
    Ok(Some(if both > index { both } else { records.end }))
}

/// An object then has a few megabytes.
const RUNS_MAX: usize = 50_000;
