//! How a node reads the roster, and what it does with it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use cmtp_client_audit::archive::{Archive, ArchiveError, StoredRoster};
use cmtp_codec::fleet::{Certificate, NodeState, RosterNode};
use cmtp_codec::team::Change;
use cmtp_codec::{Digest, Verified};
use cmtp_server_core::config::{Config, user_ids};
use cmtp_server_store::log::{SignedTree, TransparencyLog};
use cmtp_server_store::node_keys::{RootKey, join_fleet};

use crate::Node;
use crate::fleet::known_roster::{KnownRoster, RosterFile};
use crate::fleet::{Done, Membership, Order, ReportObject, StandingOrder};
use crate::own_thread::on_own_thread;
use crate::upload::UploadError;

/// The parts of a node that a roster is compared with.
struct Volume {
    data: PathBuf,
    entries: u64,
    /// The log, until the node serves.
    unchecked_log: Option<Arc<TransparencyLog>>,
}

impl Node {
    /// Reads the roster, and takes the node's certificate and the blocked users from it. Returns whether
    /// the node is listed.
    pub(crate) async fn follow_roster(&self, fleet: &Arc<Membership>) -> Result<bool, UploadError> {
        let own = Arc::clone(fleet);
        let is_new = !self.is_certified();
        let certificate = Certificate::of(self.pipeline.iam.keys.get().list());
        let volume = Volume {
            data: self.data.clone(),
            entries: self.pipeline.ledger.journal.entries(),
            unchecked_log: self.is_waiting_for_fleet().then(|| Arc::clone(&self.pipeline.log)),
        };
        let follow = move || match own.read_roster(&volume)? {
            None if is_new => Ok(false),
            None => {
                Err(own.archive.records.damaged(Archive::ROSTER, "it has dropped this node").into())
            }
            Some(listed) if listed.state != NodeState::Active => {
                Err(UploadError::Retired(listed.state.as_str()))
            }
            // [FLT-22] After a loss, the roster may give the node another number.
            Some(listed) if is_new || certificate.as_ref() != Some(&listed.certificate) => {
                let root = RootKey::in_data(&volume.data).map_err(io::Error::other)?;
                join_fleet(&volume.data, &root, &listed.certificate, own.link_secret()?)
                    .map_err(io::Error::other)?;
                tracing::info!(
                    number = listed.certificate.number,
                    "the fleet has certified this node"
                );
                Ok(true)
            }
            Some(_) => Ok(false),
        };
        let followed = match on_own_thread(follow).await {
            Ok(true) => self.renew_keys().await.map_err(|error| io::Error::other(error).into()),
            followed => followed,
        };
        if followed.is_err() && !self.is_waiting_for_fleet() {
            // The roster may have been accepted, and only its new certificate has failed.
            let _or_next_time = self.apply_blocks(fleet).await;
        }
        followed?;
        if !self.is_certified() {
            return Ok(false);
        }
        if self.is_waiting_for_fleet() {
            let own = Arc::clone(fleet);
            let live = self.pipeline.live();
            on_own_thread(move || own.check_user_ids(&live.config)).await?;
        }
        match self.apply_blocks(fleet).await {
            // [FLT-17] A node MUST apply the standing order before it serves.
            Err(error) if self.is_waiting_for_fleet() => return Err(error.into()),
            // A full disk must not stop the uploads.
            Err(error) => tracing::warn!(%error, "can't record the fleet's blocked users"),
            Ok(()) => {}
        }
        Ok(true)
    }

    /// [FLT-17] Journals each block that the team lacks, and the end of each that it still has.
    async fn apply_blocks(&self, fleet: &Membership) -> io::Result<()> {
        let Some(known) = fleet.known() else { return Ok(()) };
        let sessions = &self.pipeline.iam.sessions;
        for &(key, is_blocked) in &known.blocks {
            if sessions.with_team(|team| team.is_removed(&key)) != is_blocked {
                let change = if is_blocked {
                    Change::Remove
                } else {
                    Change::Add { groups: BTreeSet::new() }
                };
                sessions.change_team(key, change).await.map_err(io::Error::other)?;
            }
        }
        fleet.state.lock().blocks = known.standing.digest_of_users();
        Ok(())
    }
}

/// Everything here blocks.
impl Membership {
    /// [ISS-33] Fails if `config` could lift a block. The fleet's newest report stands for the previous
    /// configuration, which a new node lacks.
    fn check_user_ids(&self, config: &Config) -> Result<(), UploadError> {
        let Some(known) = self.known() else { return Ok(()) };
        if config.issuers.is_empty() || !known.blocks.iter().any(|(_, is_blocked)| *is_blocked) {
            return Ok(());
        }
        for state in [NodeState::Active, NodeState::Retired] {
            let mut stated = Vec::new();
            for listed in known.roster.nodes.iter().filter(|it| it.state == state) {
                let stored = ReportObject::read(&self.archive.node(listed.did))?.report();
                stated.extend(stored.and_then(|it| Some((it.time, it.report.user_ids?))));
            }
            if let Some((_, previous)) = stated.iter().max() {
                let checked = user_ids::check(config, previous);
                return checked.map_err(|error| UploadError::UserIds(Box::new(error)));
            }
        }
        Ok(())
    }

    /// Reads the roster, and returns this node's line.
    fn read_roster(&self, volume: &Volume) -> Result<Option<RosterNode>, UploadError> {
        if !self.state.lock().is_resumed {
            self.resume(volume)?;
        }
        let damaged = |what: &str| self.archive.records.damaged(Archive::ROSTER, what);
        let missing = || damaged("missing; run `cmtpd fleet maintain`");
        let stored = self.archive.roster().and_then(|it| it.ok_or_else(missing));
        let mut listed = None;
        if let Ok(StoredRoster { roster, .. }) = &stored {
            if roster.fleet != self.id {
                return Err(
                    damaged("it is of another fleet; check fleet.id and archive.url").into()
                );
            }
            listed = roster.find(&self.own.did).cloned();
        }
        match &listed {
            Some(line) if line.state != NodeState::Active => return Ok(listed),
            Some(line) => self.check_journal(line, volume)?,
            None => {}
        }
        let accepted = stored.and_then(|stored| self.accept(&stored, volume));
        if let (Err(ArchiveError::Damaged { .. }), Some(known)) = (&accepted, self.known()) {
            // [FLT-18] The maintenance job continues from the copies.
            known.offer(&self.own)?;
            if !std::mem::replace(&mut self.state.lock().has_offered, true) {
                tracing::warn!(
                    number = known.roster.number,
                    "offered this node's roster to the maintenance job"
                );
            }
        }
        accepted?;
        if std::mem::take(&mut self.state.lock().has_offered) {
            tracing::info!(
                "the fleet has a roster again; uploading the objects that the archive lacks"
            );
        }
        self.repair_orders()?;
        Ok(listed)
    }

    /// Reads the roster and the report of the previous run.
    fn resume(&self, volume: &Volume) -> Result<(), UploadError> {
        let object = ReportObject::read(&self.own)?;
        let stored = object.report();
        let known = RosterFile::load(&volume.data)?.and_then(|it| KnownRoster::new(it, &self.id));
        let known = known.map(Arc::new);
        object.mark_start()?;
        let mut state = self.state.lock();
        state.known = state.known.take().or(known);
        if let Some(mut report) = stored.map(|it| it.report) {
            for (id, messages) in report.erased {
                let unsearched = report.unsearched.remove(&id).unwrap_or_default();
                state.erased.insert(id, Done { messages, unsearched, entries: 0 });
            }
        }
        state.is_resumed = true;
        Ok(())
    }

    /// [FLT-18] Fails if the journal lacks the tree in the roster. An emptied archive can't show that.
    fn check_journal(&self, listed: &RosterNode, volume: &Volume) -> Result<(), UploadError> {
        let (Some(log), Some(checkpoint)) = (&volume.unchecked_log, &listed.checkpoint) else {
            return Ok(());
        };
        let size = listed.size();
        let mut earlier = SignedTree::nothing();
        earlier.size = size;
        earlier.root.0 = checkpoint.untrusted().root.0;
        let tree = log.checkpoint();
        // A new log has no checkpoint in its first moments.
        if size <= volume.entries && (tree.size < size || log.extends(&tree, &earlier)?) {
            return Ok(());
        }
        let url = self.archive.records.below(Archive::ROSTER).url().to_string();
        Err(UploadError::Diverged { url, size })
    }

    /// [FLT-18] Makes `stored` the known roster, unless it has lost a fact of the last one.
    fn accept(&self, stored: &StoredRoster, volume: &Volume) -> Result<(), ArchiveError> {
        let StoredRoster { roster, object } = stored;
        let orders = self.read_orders(&roster.erasures)?;
        // A read that has timed out may still be running.
        let mut saved = self.saved.lock();
        let mut state = self.state.lock();
        let file =
            RosterFile { roster: String::from_utf8_lossy(&object.bytes).into_owned(), orders };
        let is_listed = |known: &KnownRoster| known.roster.find(&self.own.did).is_some();
        let known = match state.known.clone() {
            Some(known) if known.file == file => known,
            last => {
                let next = KnownRoster::new(file, &self.id).ok_or_else(|| {
                    let id = StandingOrder::id_in(roster).unwrap_or(Digest::ZERO);
                    StandingOrder::unreadable(&self.archive, &id)
                })?;
                let loss = last.filter(|it| is_listed(it)).and_then(|it| it.loss_in(&next));
                if let Some(loss) = loss {
                    return Err(self.archive.records.damaged(Archive::ROSTER, loss));
                }
                *saved = false;
                Arc::clone(state.known.insert(Arc::new(next)))
            }
        };
        drop(state);
        if !*saved && is_listed(&known) {
            *saved = save(&known, &volume.data);
        }
        self.roster.send_replace(Some(Arc::new(Verified::clone(roster))));
        Ok(())
    }

    /// Returns the text of each of these orders that the node or the archive has.
    fn read_orders(&self, ids: &[Digest]) -> Result<BTreeMap<String, String>, ArchiveError> {
        let known = self.known();
        let mut orders = BTreeMap::new();
        for id in BTreeSet::from_iter(ids) {
            let text = match known.as_ref().and_then(|it| it.file.orders.get(&id.to_string())) {
                Some(text) => Some(text.clone()),
                None => Order::text(&self.archive, id)?,
            };
            orders.extend(text.map(|text| (id.to_string(), text)));
        }
        Ok(orders)
    }

    /// [FLT-18] Offers the orders if one was missing twice in a row. The job may just have closed one.
    fn repair_orders(&self) -> Result<(), ArchiveError> {
        let (known, check) = {
            let state = self.state.lock();
            (state.known.clone(), state.order_check)
        };
        let Some(known) = known else { return Ok(()) };
        let interval = known.standing.silence.interval();
        if check.is_some_and(|it| !it.has_missed && it.time.elapsed() < interval) {
            return Ok(());
        }
        let has_missed = known.has_missing_order(&self.archive)?;
        if has_missed && check.is_some_and(|it| it.has_missed) {
            known.offer(&self.own)?;
        }
        self.state.lock().order_check = Some(OrderCheck { time: Instant::now(), has_missed });
        Ok(())
    }

    fn link_secret(&self) -> Result<[u8; 32], UploadError> {
        let secret =
            self.archive.keys.get(Self::LINK_SECRET)?.and_then(|it| it.bytes[..].try_into().ok());
        Ok(secret.ok_or_else(|| {
            self.archive.keys.damaged(Self::LINK_SECRET, "missing; check archive.keys")
        })?)
    }
}

/// The last search for missing orders.
#[derive(Clone, Copy)]
pub(super) struct OrderCheck {
    time: Instant,
    has_missed: bool,
}

/// Returns whether it has succeeded. A full disk must not stop the uploads.
fn save(known: &KnownRoster, data: &Path) -> bool {
    let warn = |error: &io::Error| tracing::warn!(%error, "can't store the fleet's roster");
    known.file.save(data).inspect_err(warn).is_ok()
}
