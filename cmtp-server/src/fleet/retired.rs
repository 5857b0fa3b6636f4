//! [FLT-8] Erasure and retention in the archive of a node that no longer runs.

use std::collections::BTreeMap;
use std::time::Instant;

use cmtp_client::archive::{Archive, ArchiveError, NodeArchive, PartReader};
use cmtp_codec::fleet::ErasedEntries;
use cmtp_codec::journal::{Commit, Hidden, Record};
use cmtp_codec::{Digest, PublicKey};
use serde::{Deserialize, Serialize};

use crate::fleet::{FleetError, FleetKey};
use crate::node::fleet::Order;
use crate::storage::archive::{Destruction, Tail, check_key_storage};

/// The archive of a retired, lost or revoked node.
pub(super) struct RetiredNode<'a> {
    fleet: &'a Archive,
    archive: NodeArchive,
    key: &'a FleetKey,
    progress: Progress,
}

/// The job's state for one node, between runs.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// Whether the node's own last erasures are applied.
    is_tidy: bool,
    /// The open orders that are done, each with the number of messages.
    pub(super) erased: BTreeMap<String, u64>,
    /// The orders that are in progress, each with the number of messages so far.
    erasing: Vec<(String, u64)>,
    erasure: Pass,
    retention: Pass,
    /// The time up to which messages must have expired before retention continues, in microseconds since 1970.
    next_time: u64,
}

/// A position in the archive.
#[derive(Default, Serialize, Deserialize)]
struct Pass {
    next: u64,
    /// The entries of the selected messages that have not ended, by their first.
    open: BTreeMap<u64, Vec<u64>>,
}

/// The reason why a pass returned.
#[derive(PartialEq, Eq)]
enum Stop {
    End,
    /// It has reached a later commit, and should return for this time.
    TooNew(u64),
    /// It has collected enough, or its time is up.
    Paused,
}

impl Progress {
    pub(super) fn read(archive: &Archive, did: &PublicKey) -> Result<Self, ArchiveError> {
        let object = archive.keys.get(&Self::name(did))?;
        Ok(object.and_then(|it| serde_json::from_slice(&it.bytes).ok()).unwrap_or_default())
    }

    fn name(did: &PublicKey) -> String {
        format!("fleet/progress/{}", did.multibase())
    }
}

impl<'a> RetiredNode<'a> {
    pub(super) fn open(
        fleet: &'a Archive,
        did: PublicKey,
        key: &'a FleetKey,
    ) -> Result<Self, FleetError> {
        Ok(Self { fleet, archive: fleet.node(did), key, progress: Progress::read(fleet, &did)? })
    }

    /// Executes the open `orders`, and expires the messages that ended by the time `expired`.
    pub(super) fn maintain(
        mut self,
        orders: &[Digest],
        expired: Option<u64>,
        deadline: Instant,
    ) -> Result<(), FleetError> {
        if !self.progress.is_tidy {
            self.tidy()?;
        }
        while Instant::now() < deadline && self.erase(orders, deadline)? {}
        while let Some(until) =
            expired.filter(|it| *it >= self.progress.next_time && Instant::now() < deadline)
        {
            let mut pass = std::mem::take(&mut self.progress.retention);
            self.progress.next_time = match self.run(&mut pass, until, deadline, |_, _| true)? {
                Stop::End => u64::MAX,
                Stop::TooNew(time) => time,
                Stop::Paused => 0,
            };
            self.progress.retention = pass;
            self.save()?;
        }
        Ok(())
    }

    /// Finishes the node's last upload, which may have been interrupted.
    fn tidy(&mut self) -> Result<(), FleetError> {
        if self.archive.has_key_objects()? {
            let size = match self.archive.checkpoint() {
                Err(ArchiveError::Damaged { .. }) => 0,
                read => read?.map_or(0, |it| it.checkpoint.untrusted().size),
            };
            let (mut parts, mut next) = (PartReader::new(self.archive.clone()), size);
            let mut pending = Destruction::default();
            while let commits @ [.., last] = &parts.read_from(next)?[..] {
                let records = commits.iter().flat_map(|it| (it.first..).zip(&it.pieces));
                records.for_each(|(index, record)| pending.add_note(index, record));
                next = last.first + last.pieces.len() as u64;
            }
            pending.apply(&self.archive)?;
            Tail::find(&self.archive, size)?.tidy(&self.archive, size)?;
        }
        self.progress.is_tidy = true;
        self.save()
    }

    /// Continues the erasure in progress, or starts the next. Returns `false` if there is none.
    fn erase(&mut self, open: &[Digest], deadline: Instant) -> Result<bool, FleetError> {
        let Progress { erased, erasing, erasure, .. } = &mut self.progress;
        let find = |id: &str| open.iter().find(|it| it.to_string() == id);
        erased.retain(|id, _| find(id).is_some());
        erasing.retain(|(id, _)| find(id).is_some());
        if erasing.is_empty() {
            let ids = open.iter().map(ToString::to_string).filter(|id| !erased.contains_key(id));
            (*erasing, *erasure) = (ids.map(|id| (id, 0)).collect(), Pass::default());
        }
        let (mut erasing, mut pass) = (std::mem::take(erasing), std::mem::take(erasure));
        if erasing.is_empty() {
            return Ok(false);
        }
        let orders =
            erasing.iter().filter_map(|(id, _)| find(id)).map(|id| Order::read(self.fleet, id));
        let orders = orders.collect::<Result<Vec<_>, _>>()?;
        let select = |index, record: &_| {
            Order::selecting(&orders, index, record).map(|it| erasing[it].1 += 1).is_some()
        };
        match self.run(&mut pass, u64::MAX, deadline, select)? {
            Stop::End => self.progress.erased.extend(erasing),
            _ => (self.progress.erasing, self.progress.erasure) = (erasing, pass),
        }
        self.save().map(|()| true)
    }

    /// Destroys the keys of some of the messages that ended by `until`, and whose first record `select` accepts.
    fn run(
        &self,
        pass: &mut Pass,
        until: u64,
        deadline: Instant,
        mut select: impl FnMut(u64, &Record) -> bool,
    ) -> Result<Stop, FleetError> {
        if !self.archive.has_key_objects()? {
            return Ok(Stop::End);
        }
        let (mut parts, mut pieces) = (PartReader::new(self.archive.clone()), Vec::new());
        let stop = 'parts: loop {
            let commits = parts.read_from(pass.next)?;
            if commits.is_empty() {
                pieces.extend(std::mem::take(&mut pass.open).into_values().flatten());
                break Stop::End;
            }
            for commit in &commits {
                if commit.time > until {
                    // Like a node, the job expires once an hour.
                    break 'parts Stop::TooNew(commit.time.max(until.saturating_add(HOUR)));
                }
                pass.read(commit, &mut select, &mut pieces);
            }
            if pieces.len() >= STATEMENT_PIECES || Instant::now() >= deadline {
                break Stop::Paused;
            }
        };
        self.destroy(pieces).map(|()| stop)
    }

    fn destroy(&self, mut pieces: Vec<u64>) -> Result<(), FleetError> {
        if pieces.is_empty() {
            return Ok(());
        }
        check_key_storage(&self.archive.keys)?;
        pieces.sort_unstable();
        let runs = pieces.chunk_by(|before, next| before + 1 == *next);
        let pieces = runs.filter_map(|run| Some(*run.first()?..=*run.last()?)).collect();
        let statement = ErasedEntries { node: self.archive.did, pieces };
        // [FLT-8] The statement MUST be stored before a key is destroyed.
        let text = statement.sign(self.key.signer());
        self.archive.statements.put(&Digest::of(text.as_bytes()).to_string(), text)?;
        let mut destruction = Destruction::default();
        destruction.add_expired(statement.pieces);
        Ok(destruction.apply(&self.archive)?)
    }

    fn save(&self) -> Result<(), FleetError> {
        let json = serde_json::to_vec(&self.progress).unwrap_or_default();
        self.fleet.keys.put(&Progress::name(&self.archive.did), json)?;
        Ok(())
    }
}

impl Pass {
    /// Adds the entries of each selected message that ends in `commit` to `pieces`.
    fn read(
        &mut self,
        commit: &Commit,
        select: &mut impl FnMut(u64, &Record) -> bool,
        pieces: &mut Vec<u64>,
    ) {
        for (index, record) in
            (commit.first..).zip(&commit.pieces).filter(|(_, it)| it.entry.is_of_message())
        {
            // An interrupted run may have destroyed the first key of a message, and not yet the others.
            let is_gone = record.hidden.keys == Hidden::EMPTIED.keys;
            let is_whole = record.begin == index && record.entry.ends_message();
            if record.begin == index && if is_gone { !is_whole } else { select(index, record) } {
                self.open.insert(index, Vec::new());
            }
            let Some(own) = self.open.get_mut(&record.begin) else { continue };
            own.push(index);
            if record.entry.ends_message() {
                pieces.extend(self.open.remove(&record.begin).unwrap_or_default());
            }
        }
        self.next = commit.first + commit.pieces.len() as u64;
    }
}

/// A statement then has at most a few megabytes.
const STATEMENT_PIECES: usize = 100_000;
/// In microseconds.
const HOUR: u64 = 3_600_000_000;
