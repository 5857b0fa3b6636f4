//! [FLT-8] Erasure and retention in the archive of a node that no longer runs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, Part, PartKind, PartReader};
use cmtp_codec::fleet::{ErasedEntries, NodeState, RosterNode};
use cmtp_codec::journal::{Commit, Hidden, Record};
use cmtp_codec::{Digest, PublicKey};
use cmtp_server_node::fleet::{Found, Order, OrderSearch, Pace, ReportObject, Selected, Selection};
use cmtp_server_node::upload::{Destruction, check_key_storage};
use serde::{Deserialize, Serialize};

use crate::fleet::commit_check::CommitCheck;
use crate::fleet::listed_tree::ListedTree;
use crate::fleet::note_check::{Interrupted, NoteCheck};
use crate::fleet::signers::{Signers, log_of};
use crate::fleet::{Fleet, FleetError, FleetKey};

/// The archive of a retired, lost or revoked node.
pub(super) struct RetiredNode<'a> {
    fleet: &'a Fleet,
    archive: NodeArchive,
    listed: &'a RosterNode,
    key: &'a FleetKey,
    progress: Progress,
}

/// The job's state for one node, between runs.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// Whether the node's own last erasures are applied.
    has_last_notes: bool,
    /// The comparison that they may need until then.
    #[serde(default)]
    tree: ListedTree,
    /// The entries of the last merged part that the statements were applied to.
    last_merge: Option<Range<u64>>,
    /// The open orders that are done, each with the number of messages.
    pub(super) erased: BTreeMap<String, u64>,
    /// For orders with filters, the messages that could not be searched, and that the preview did not have.
    #[serde(default)]
    pub(super) unsearched: BTreeMap<String, BTreeSet<u64>>,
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
    /// The entry that an earlier run had reached before it went back to `next`.
    #[serde(default)]
    reached: u64,
    /// The entries of the selected messages that have not ended, by their first.
    open: BTreeMap<u64, Vec<u64>>,
    /// The entries that had no keys.
    skipped: Vec<Range<u64>>,
    #[serde(default)]
    selection: Selection,
    #[serde(default)]
    check: CommitCheck,
}

/// The reason why a pass returned.
#[derive(PartialEq, Eq)]
enum Stop {
    End,
    /// It has reached a later commit, and should return for this time.
    TooNew(u64),
    /// It has collected enough, or its time is up.
    Paused,
    /// An object of this part exists, and the part cannot be read or is not the node's.
    Unreadable(Part),
}

impl Progress {
    pub(super) fn name(did: &PublicKey) -> String {
        format!("fleet/progress/{}", did.multibase())
    }
}

impl<'a> RetiredNode<'a> {
    pub(super) fn open(
        fleet: &'a Fleet,
        listed: &'a RosterNode,
        key: &'a FleetKey,
    ) -> Result<Self, FleetError> {
        let archive = fleet.archive.node(listed.did);
        let mut progress: Progress = fleet.read_state(&Progress::name(&listed.did))?;
        // An older release has not stored the logs that a pass has seen, and a restored node has several.
        if log_of(listed.checkpoint.as_ref()) > 0 {
            for pass in [&mut progress.erasure, &mut progress.retention] {
                if pass.check.is_empty() {
                    *pass = Pass::default();
                }
            }
        }
        Ok(Self { fleet, archive, listed, key, progress })
    }

    /// [FLT-8] Returns whether the node may still start uploads at the storage's time `now`, and keeps it from
    /// renewing its lease. Only a revocation does not wait for its silence.
    pub(super) fn may_upload(&self, now: u64, pace: Pace) -> Result<bool, ArchiveError> {
        if self.listed.state != NodeState::Revoked || self.progress.has_last_notes {
            return Ok(false);
        }
        let object = ReportObject::read_to_replace(&self.archive)?;
        if object.report().is_some_and(|it| it.report.stopped_at.is_some()) {
            return Ok(false);
        }
        match object.is_countersigned(&self.fleet.id) {
            true => Ok(object.age(now) < object.silence(pace)),
            false => object.countersign(self.key.signer()).map(|_or_next_run| true),
        }
    }

    /// Executes the open `orders`, and expires the messages that ended by the time `expired`.
    pub(super) fn maintain(
        mut self,
        orders: &[Digest],
        expired: Option<u64>,
        deadline: Instant,
    ) -> Result<(), FleetError> {
        if !self.progress.has_last_notes {
            // Its orders may name a user.
            self.fleet.delete_offer(&self.archive.did)?;
            self.apply_last_notes(deadline)?;
            if !self.progress.has_last_notes {
                return Ok(());
            }
        }
        if self.listed.state != NodeState::Retired {
            self.erase_late_merge()?;
        }
        if let Some(interrupted) = self.fleet.archive.keys.get(&self.statement_name())? {
            let statement = ErasedEntries::verify(&interrupted.bytes, &self.key.signer().public());
            if let Some(statement) = statement.ok().filter(|it| it.node == self.archive.did) {
                self.execute(statement.into_inner())?;
            }
        }
        let mut erased = Ok(true);
        while Instant::now() < deadline && matches!(erased, Ok(true)) {
            erased = self.erase(orders, deadline);
        }
        while let Some(until) =
            expired.filter(|it| *it >= self.progress.next_time && Instant::now() < deadline)
        {
            let mut pass = std::mem::take(&mut self.progress.retention);
            let select =
                |_: &mut Selection, index, record: &Record| (record.begin == index).then(Vec::new);
            let stop = self.run(&mut pass, until, deadline, select)?;
            self.progress.next_time = match stop {
                Stop::End => u64::MAX,
                Stop::TooNew(time) => time,
                Stop::Paused | Stop::Unreadable(_) => 0,
            };
            self.progress.retention = pass;
            self.save(&stop)?;
        }
        erased.map(drop)
    }

    /// Finishes the erasures of the node's last upload, which may have been interrupted. [FLT-23] The pass over the
    /// keys reports the notes that fail.
    fn apply_last_notes(&mut self, deadline: Instant) -> Result<(), FleetError> {
        self.archive.uncover();
        let (mut parts, mut next) = (PartReader::new(self.archive.clone()), self.listed.size());
        let mut check =
            NoteCheck::new(&self.archive, self.listed, &mut self.progress.tree, deadline)?;
        let mut pending = Destruction::default();
        while let commits @ [.., last] = &read_intact(&mut parts, next)?[..] {
            next = last.first + last.pieces.len() as u64;
            if check.is_disputed(commits)? {
                continue;
            }
            for commit in commits {
                match check.notes(commit) {
                    Ok(notes) => pending.add(&notes.destroyed),
                    Err(Interrupted::Paused) => return self.save(&Stop::Paused),
                    Err(Interrupted::Storage(error)) => return Err(error.into()),
                }
            }
        }
        pending.apply(&self.archive)?;
        self.progress.has_last_notes = true;
        self.progress.tree = ListedTree::default();
        self.save(&Stop::End)
    }

    /// [FLT-8] Applies the statements to a merged part that is new. A frozen node's last request can bring
    /// one, with keys that are already destroyed in the recent parts.
    fn erase_late_merge(&mut self) -> Result<(), FleetError> {
        let merged =
            self.archive.parts(PartKind::Keys, false, self.listed.size().saturating_sub(1))?;
        let last = merged.last().map(|part| part.first..part.end);
        let Some(last) = last.filter(|it| Some(it) != self.progress.last_merge.as_ref()) else {
            return Ok(());
        };
        let mut destruction = Destruction::default();
        self.archive.clone().listed_as(self.listed, true)?.each_statement(|statement| {
            let pieces = statement.pieces.iter().filter(|it| *it.end() >= last.start);
            destruction.add_expired(pieces.cloned());
        })?;
        destruction.apply(&self.archive)?;
        self.progress.last_merge = Some(last);
        self.save(&Stop::End)
    }

    /// Continues the erasure in progress, or starts the next. Returns `false` if there is none.
    fn erase(&mut self, open: &[Digest], deadline: Instant) -> Result<bool, FleetError> {
        let Progress { erased, unsearched, erasing, erasure, .. } = &mut self.progress;
        let find = |id: &str| open.iter().find(|it| it.to_string() == id);
        erased.retain(|id, _| find(id).is_some());
        unsearched.retain(|id, _| find(id).is_some());
        let mut waiting = Vec::new();
        for id in open.iter().filter(|id| !erased.contains_key(&id.to_string())) {
            // The status names a missing order, which must not hold up the others.
            if Order::text(&self.fleet.archive, id)?.is_some() {
                waiting.push(id.to_string());
            }
        }
        // The pass refers to its orders by their positions.
        if erasing.is_empty() || erasing.iter().any(|(id, _)| !waiting.contains(id)) {
            let count = |id: &String| erasing.iter().find(|it| it.0 == *id).map_or(0, |it| it.1);
            *erasing = waiting.iter().map(|id| (id.clone(), count(id))).collect();
            *erasure = Pass::default();
        }
        let (mut erasing, mut pass) = (std::mem::take(erasing), std::mem::take(erasure));
        if erasing.is_empty() {
            return Ok(false);
        }
        let orders = erasing
            .iter()
            .filter_map(|(id, _)| find(id))
            .map(|id| Order::read(&self.fleet.archive, id));
        let orders = orders.collect::<Result<Vec<_>, _>>()?;
        // An order with filters has a pass of its own.
        if let Some(at) = orders.iter().position(|it| it.filter.is_some()) {
            return self
                .erase_matches(&orders[at], erasing.swap_remove(at), pass, deadline)
                .map(|()| true);
        }
        let select = |selection: &mut Selection, index, record: &_| {
            let Selected { order, earlier } = selection.push(&orders, index, record)?;
            erasing.get_mut(order)?.1 += 1;
            Some(earlier)
        };
        let stop = self.run(&mut pass, u64::MAX, deadline, select)?;
        match stop {
            Stop::End => self.progress.erased.extend(erasing),
            _ => (self.progress.erasing, self.progress.erasure) = (erasing, pass),
        }
        self.save(&stop).map(|()| true)
    }

    /// Continues an order with filters. `erasing` has its digest, and the number of messages so far.
    fn erase_matches(
        &mut self,
        order: &Order,
        mut erasing: (String, u64),
        mut pass: Pass,
        deadline: Instant,
    ) -> Result<(), FleetError> {
        let filter = order.filter_at(&self.listed.did);
        let mut search = OrderSearch::new(order, &filter, self.listed.did);
        let mut unsearched = BTreeSet::new();
        // Returns the entries of the selected messages, without `current`.
        let mut take = |found: Vec<Found>, current: Option<u64>| {
            let mut entries: Option<Vec<u64>> = None;
            for Found { request, earlier, is_unsearched, .. } in found {
                if is_unsearched {
                    unsearched.insert(request.index);
                    continue;
                }
                unsearched.remove(&request.index);
                erasing.1 += 1;
                let last = current.filter(|it| *it != request.index).map(|_| request.index);
                entries.get_or_insert_default().extend(earlier.into_iter().chain(last));
            }
            entries
        };
        let select = |_: &mut Selection, index, record: &Record| {
            take(search.push(index, record), Some(index))
        };
        let stop = self.run(&mut pass, u64::MAX, deadline, select)?;
        if stop == Stop::End {
            self.destroy(take(search.finish(), None).unwrap_or_default())?;
        } else {
            // A search can't be stored, so the next one reads again what this one still needs.
            let needs_names = !filter.member.is_empty() || filter.peer.is_some();
            pass.reached = pass.reached.max(pass.next);
            pass.next = if needs_names { 0 } else { search.first_open().unwrap_or(pass.next) };
        }
        unsearched.retain(|entry| !order.has_searched(&self.listed.did, *entry));
        self.progress.unsearched.entry(erasing.0.clone()).or_default().extend(unsearched);
        match stop {
            Stop::End => self.progress.erased.extend([erasing]),
            _ => (self.progress.erasing, self.progress.erasure) = (vec![erasing], pass),
        }
        self.save(&stop)
    }

    /// Destroys the keys of some of the messages that ended by `until`, and that `select` accepts. That gets
    /// each record, and returns the earlier entries of its message.
    fn run(
        &self,
        pass: &mut Pass,
        until: u64,
        mut deadline: Instant,
        mut select: impl FnMut(&mut Selection, u64, &Record) -> Option<Vec<u64>>,
    ) -> Result<Stop, FleetError> {
        for kind in [PartKind::Records, PartKind::Keys] {
            self.archive.uncover_parts(kind)?;
        }
        let (mut parts, mut pieces) = (PartReader::new(self.archive.clone()), Vec::new());
        let mut signers = Signers::read(&self.archive, self.listed)?;
        let stop = 'parts: loop {
            let commits = read_intact(&mut parts, pass.next)?;
            if commits.is_empty() {
                let keys = next_part(&self.archive, PartKind::Keys, pass.next)?;
                let end = keys.map_or(u64::MAX, |it| it.first).max(pass.next + 1);
                // Missing keys may return, so only entries without any object need no erasure.
                let records = next_part(&self.archive, PartKind::Records, pass.next)?;
                if let Some(part) = records.filter(|it| it.first < end) {
                    break Stop::Unreadable(part);
                }
                match keys {
                    Some(part) if part.first > pass.next => {
                        pass.skipped.push(pass.next..part.first);
                        pass.next = part.first;
                    }
                    // [ARC-2] These keys must not outlast an erasure. Their object stays, because its
                    // records may still be on their way.
                    Some(part) if pass.next >= self.listed.size() => {
                        let end = records.map_or(part.end, |it| it.first.min(part.end));
                        self.fleet.add_leftover(
                            self.key,
                            &self.archive.did,
                            pass.next..=end - 1,
                        )?;
                        let mut destruction = Destruction::default();
                        destruction.add_expired([pass.next..=end - 1]);
                        destruction.apply(&self.archive)?;
                        pass.skipped.push(pass.next..end);
                        pass.next = end;
                    }
                    Some(part) => break Stop::Unreadable(part),
                    None => {
                        pieces.extend(std::mem::take(&mut pass.open).into_values().flatten());
                        pieces.extend(
                            std::mem::take(&mut pass.selection).finish().flat_map(|it| it.earlier),
                        );
                        break Stop::End;
                    }
                }
            }
            for commit in &commits {
                if commit.time > until {
                    // Like a node, the job expires once an hour.
                    break 'parts Stop::TooNew(commit.time.max(until.saturating_add(HOUR)));
                }
                if !pass.check.accepts(commit, &mut signers) {
                    break 'parts Stop::Unreadable(self.rejected_part(&commits, &signers)?);
                }
                pass.read(commit, &mut select, &mut pieces);
            }
            if pass.next <= pass.reached {
                deadline = deadline.max(Instant::now() + PROGRESS_TIME);
            } else if pieces.len() >= STATEMENT_PIECES || Instant::now() >= deadline {
                break Stop::Paused;
            }
        };
        self.destroy(pieces).map(|()| stop)
    }

    /// Returns the part with `commits`, one of which has failed its check.
    fn rejected_part(&self, commits: &[Commit], signers: &Signers) -> Result<Part, ArchiveError> {
        let records = &self.archive.records;
        if !signers.has_list() {
            let what = "missing or damaged, so erasure and retention wait; put it back";
            return Err(records.damaged(NodeArchive::KEY_LIST, what));
        }
        let first = commits.first().map_or(0, |it| it.first);
        let end = commits.last().map_or(0, |it| it.first + it.pieces.len() as u64);
        // The reader takes the first part in this order.
        for is_recent in [false, true] {
            let parts = self.archive.parts(PartKind::Records, is_recent, first)?;
            if let Some(part) = parts.into_iter().find(|it| it.contains(first) && it.end == end) {
                return Ok(part);
            }
        }
        Err(records.damaged("", "a part that the node has not signed was deleted meanwhile"))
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
        // Half-erased messages can't be selected again.
        self.fleet.archive.keys.put(&self.statement_name(), statement.sign(self.key.signer()))?;
        self.execute(statement)
    }

    fn execute(&self, statement: ErasedEntries) -> Result<(), FleetError> {
        let _or_audits_report_it = self.archive.statements.uncover("");
        // [FLT-8] The statement MUST be stored before a key is destroyed.
        let text = statement.sign(self.key.signer());
        self.archive.statements.put(&Digest::of(text.as_bytes()).to_string(), text)?;
        let mut destruction = Destruction::default();
        destruction.add_expired(statement.pieces);
        destruction.apply(&self.archive)?;
        Ok(self.fleet.archive.keys.delete([self.statement_name()])?)
    }

    /// Returns the name of the object with the statement in progress.
    fn statement_name(&self) -> String {
        format!("{}.statement", Progress::name(&self.archive.did))
    }

    /// Stores the progress, and fails if the pass can't continue.
    fn save(&self, stop: &Stop) -> Result<(), FleetError> {
        self.fleet.write_state(self.key, &Progress::name(&self.archive.did), &self.progress)?;
        let Stop::Unreadable(part) = stop else { return Ok(()) };
        let keys = self.archive.keys.below(&part.name(PartKind::Keys));
        let what = format!(
            "this object or its keys are missing or damaged, so erasure and retention wait; put it back, or give its calls up by deleting it and {}",
            keys.url()
        );
        Err(self.archive.records.damaged(&part.name(PartKind::Records), what).into())
    }
}

/// Returns the first part of `kind` with entry `index` or a later one.
pub(super) fn next_part(
    archive: &NodeArchive,
    kind: PartKind,
    index: u64,
) -> Result<Option<Part>, ArchiveError> {
    let parts = |is_recent| archive.parts(kind, is_recent, index);
    Ok([parts(true)?, parts(false)?].concat().into_iter().min_by_key(|part| part.first))
}

/// Returns no commits if their part is missing or damaged.
pub(super) fn read_intact(parts: &mut PartReader, index: u64) -> Result<Vec<Commit>, ArchiveError> {
    match parts.read_from(index) {
        Err(ArchiveError::Damaged { .. }) => Ok(Vec::new()),
        commits => commits,
    }
}

impl Pass {
    /// Adds the entries of each selected message that ends in `commit` to `pieces`.
    fn read(
        &mut self,
        commit: &Commit,
        select: &mut impl FnMut(&mut Selection, u64, &Record) -> Option<Vec<u64>>,
        pieces: &mut Vec<u64>,
    ) {
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            if !record.entry.is_of_message() {
                // It may name a member or a peer.
                select(&mut self.selection, index, record);
                continue;
            }
            let has_keys = record.hidden.keys != Hidden::EMPTIED.keys;
            // Only its first entry says whose a message is.
            if has_keys && self.skipped.iter().any(|it| it.contains(&record.begin)) {
                pieces.push(index);
            }
            if has_keys && let Some(earlier) = select(&mut self.selection, index, record) {
                self.open.insert(record.begin, earlier);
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
/// The time that a run has after it has read again what the last one had.
const PROGRESS_TIME: Duration = Duration::from_secs(10);
/// In microseconds.
const HOUR: u64 = 3_600_000_000;
