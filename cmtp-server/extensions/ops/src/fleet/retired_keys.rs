//! [FLT-23] The job's passes over the keys of a node that no longer runs.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use cmtp_client_audit::archive::{ArchiveError, NodeArchive};
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::{ErasedEntries, RosterNode};
use cmtp_server_node::upload::{DestroyedKeys, Destruction, Sweep, UploadError, check_key_storage};
use cmtp_server_store::clock::micros;
use serde::{Deserialize, Serialize};

use crate::fleet::retired_notes::Reading;
use crate::fleet::{Fleet, FleetError, FleetKey};

/// The job's state for one node, between runs. An older version of it is still correct.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct RetiredKeys {
    sweep: Sweep,
    /// The statements that the sweep has taken into account.
    statements: BTreeSet<String>,
    #[serde(default)]
    reading: Reading,
    /// Whether a statement or some of the node's entries were missing or invalid when the sweep last needed them.
    lacks_erasures: bool,
    /// Whether the operator was told so.
    has_warned: bool,
    /// The storage's time of the last step, in microseconds since 1970.
    time: u64,
}

/// The limits of one run.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    /// The storage's time, in microseconds since 1970.
    pub(super) now: u64,
    pub(super) deadline: Instant,
    /// The number of nodes that no longer run.
    pub(super) nodes: usize,
}

/// The statements and the notes of one node. They are read only if an object has changed.
struct Source<'a> {
    fleet: &'a Fleet,
    key: &'a FleetKey,
    listed: &'a RosterNode,
    archive: &'a NodeArchive,
    statements: &'a BTreeSet<String>,
    reading: &'a mut Reading,
    /// All destroyed keys, and whether any may be missing.
    loaded: Option<(Destruction, bool)>,
    /// The keys of the notes that no earlier step had.
    new: Destruction,
    is_storage_checked: bool,
}

impl RetiredKeys {
    pub(super) fn name(did: &PublicKey) -> String {
        format!("fleet/checked/{}", did.multibase())
    }

    /// Like [`Sweep::checked`], unless the job has left the node's turn for longer than `delay` at the storage's
    /// time `now`. `nodes` no longer run.
    pub(super) fn checked_at(&self, now: u64, nodes: usize, delay: Duration) -> Option<u64> {
        let age_max = pause(nodes).saturating_add(micros(delay));
        self.checked().filter(|_| now.saturating_sub(self.time) <= age_max)
    }

    fn checked(&self) -> Option<u64> {
        self.sweep.checked().filter(|_| !self.lacks_erasures || self.has_warned)
    }

    /// Reads the statements that are new, and starts a pass for their entries.
    fn add_statements(
        &mut self,
        archive: &NodeArchive,
        fleet: &PublicKey,
    ) -> Result<(), ArchiveError> {
        let _or_audits_report_it = archive.statements.uncover("");
        for name in archive.statements.digests("")? {
            if !self.statements.contains(&name)
                && let Some(destroyed) = read_statement(archive, fleet, &name)?
            {
                self.sweep.forget(&destroyed);
                self.sweep.hurry();
                self.statements.insert(name);
            }
        }
        Ok(())
    }
}

impl Fleet {
    /// Destroys the keys again that have come back in the archive of a node. Returns the number of changed objects.
    /// If the archive `is_damaged`, the operator has been told to put objects back, and need not repeat erasures yet.
    pub(super) fn sweep_retired(
        &self,
        key: &FleetKey,
        listed: &RosterNode,
        turn: Turn,
        is_damaged: bool,
    ) -> Result<usize, FleetError> {
        let name = RetiredKeys::name(&listed.did);
        let mut state: RetiredKeys = self.read_state(&name)?;
        let waits = match state.checked() {
            Some(_) => turn.now.abs_diff(state.time) < pause(turn.nodes),
            // Each run that continues a first pass reads its notes again, so the nodes go one after another.
            None => Instant::now() >= turn.deadline,
        };
        if waits {
            return Ok(0);
        }
        state.time = turn.now;
        let swept = self.sweep(key, listed, &mut state, turn.deadline);
        if swept.is_err() {
            state.sweep.hurry();
        }
        if state.lacks_erasures && !state.has_warned && !is_damaged {
            self.add_missed(key, BTreeSet::from([listed.did.to_string()]))?;
            state.has_warned = true;
        }
        self.write_state(key, &name, &state)?;
        match swept? {
            _ if state.sweep.has_found() => {
                let what = "erased keys have come back, and the next run destroys the rest of them";
                Err(self.archive.node(listed.did).keys.damaged("", what).into())
            }
            objects => Ok(objects),
        }
    }

    /// Takes one step, or those of an urgent pass until `deadline`.
    fn sweep(
        &self,
        key: &FleetKey,
        listed: &RosterNode,
        state: &mut RetiredKeys,
        deadline: Instant,
    ) -> Result<usize, FleetError> {
        let archive = &self.archive.node(listed.did);
        state.add_statements(archive, &self.id)?;
        let RetiredKeys { sweep, statements, reading, lacks_erasures, has_warned, .. } = state;
        let new = Destruction::default();
        let mut source = Source {
            fleet: self,
            key,
            listed,
            archive,
            statements,
            reading,
            loaded: None,
            new,
            is_storage_checked: false,
        };
        let mut objects = 0;
        loop {
            let found = sweep.step(archive, &mut source, deadline);
            let new = std::mem::take(&mut source.new);
            if !new.is_empty() {
                sweep.forget(&new);
                sweep.hurry();
            }
            if let Some((_, is_incomplete)) = source.loaded {
                *lacks_erasures = is_incomplete;
                *has_warned &= is_incomplete;
            }
            objects += found?;
            if sweep.checked().is_some() || Instant::now() >= deadline {
                return Ok(objects);
            }
        }
    }
}

impl Source<'_> {
    fn load(&mut self, deadline: Instant) -> Result<Option<(Destruction, bool)>, ArchiveError> {
        let notes = self.fleet.read_notes(self.key, self.listed, self.reading, deadline)?;
        self.new.add(&notes.new);
        let Some(end) = notes.end else { return Ok(None) };
        let mut destroyed = notes.known;
        destroyed.add(&notes.new);
        let mut is_incomplete = end < self.listed.size() || notes.has_gap;
        for name in self.statements {
            match read_statement(self.archive, &self.fleet.id, name)? {
                Some(statement) => destroyed.add(&statement),
                None => is_incomplete = true,
            }
        }
        Ok(Some((destroyed, is_incomplete)))
    }
}

impl DestroyedKeys for Source<'_> {
    fn of(
        &mut self,
        entries: &Range<u64>,
        deadline: Instant,
    ) -> Result<Option<Destruction>, UploadError> {
        if self.loaded.is_none() {
            self.loaded = self.load(deadline)?;
        }
        Ok(self.loaded.as_ref().map(|(destroyed, _)| destroyed.within(entries)))
    }

    fn check_write(&mut self) -> Result<(), UploadError> {
        // In a versioned bucket, the next pass would find no key although an earlier version has it.
        if !self.is_storage_checked {
            check_key_storage(&self.archive.keys)?;
            self.is_storage_checked = true;
        }
        Ok(())
    }
}

/// Returns the time between two steps for one of so many `nodes`, in microseconds.
fn pause(nodes: usize) -> u64 {
    micros(RUN_INTERVAL).saturating_mul((nodes / NODES_PER_RUN) as u64)
}

/// Returns the keys that a statement names, if it exists and is valid.
fn read_statement(
    archive: &NodeArchive,
    fleet: &PublicKey,
    name: &str,
) -> Result<Option<Destruction>, ArchiveError> {
    let object = match archive.statements.get(name) {
        Err(ArchiveError::Damaged { .. }) => None,
        read => read?,
    };
    let statement = object.and_then(|it| ErasedEntries::verify(&it.bytes, fleet).ok());
    let Some(statement) = statement.filter(|it| it.node == archive.did) else { return Ok(None) };
    let mut destroyed = Destruction::default();
    destroyed.add_expired(statement.into_inner().pieces);
    Ok(Some(destroyed))
}

const RUN_INTERVAL: Duration = Duration::from_secs(60);
/// A step has three listings. With more nodes, they take turns.
const NODES_PER_RUN: usize = 10;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_check_counts_only_while_the_job_repeats_it() {
        // [FLT-23]
        let mut sweep = serde_json::to_value(Sweep::default()).unwrap();
        sweep["checked"] = json!(7);
        let time = micros(Duration::from_secs(1000));
        let sweep = serde_json::from_value(sweep).unwrap();
        let mut keys = RetiredKeys { sweep, time, ..RetiredKeys::default() };
        let delay = Duration::from_secs(300);
        for (nodes, seconds, checked) in [
            (1, 0, Some(7)),
            (1, 300, Some(7)),
            (1, 301, None),
            (25, 420, Some(7)),
            (25, 421, None),
        ] {
            let now = time + micros(Duration::from_secs(seconds));
            assert_eq!(keys.checked_at(now, nodes, delay), checked, "{nodes} nodes, {seconds} s");
        }
        keys.lacks_erasures = true;
        assert_eq!(keys.checked_at(time, 1, delay), None);
    }
}
