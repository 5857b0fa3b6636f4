//! A member's part in the consensus: its start, its background work and the requests of others.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::contacts::Contacts;
use crate::cluster::election::Election;
use crate::cluster::entry::LogRecord;
use crate::cluster::history::{Dispute, REPLACE};
use crate::cluster::mark::Mark;
use crate::cluster::message::{self, Append, Appended, Request, encode_response};
use crate::cluster::platform::Platform;
use crate::cluster::raft::{Raft, RaftStorage};
use crate::cluster::roster::{MemberId, Peer};

/// A running member.
pub struct Consensus {
    pub(super) settings: Settings,
    pub(super) raft: Raft,
    pub(super) election: Election,
    pub(super) contacts: Contacts,
    pub(super) dispute: Dispute,
    /// Serializes changes of the roster.
    pub(super) changing: tokio::sync::Mutex<()>,
    pub(super) stopping: CancellationToken,
}

/// The identity and the parameters of a member.
#[derive(Clone, Debug)]
pub struct Settings {
    pub own: Peer,
    pub origin: Origin,
    /// The highest format level that the member supports.
    pub level: u32,
    /// Size of a file of the Raft log, in bytes. The log is purged when it fills eight.
    pub file_bytes: u64,
    /// Free disk space in bytes below which the member counts as full.
    pub reserve: u64,
    /// A random number, which identifies the process and seeds its election timeouts.
    pub seed: u64,
}

/// How a member came into its cluster.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// It founded the cluster, with the journal that it had as a single node.
    First,
    /// The Raft entry `index` added it to these members.
    Joined { index: u64, members: Vec<Peer> },
}

impl Consensus {
    /// Opens the Raft files, and starts taking part on the current runtime.
    pub async fn start(settings: Settings, platform: Platform) -> io::Result<Arc<Self>> {
        let is_first = settings.origin == Origin::First;
        let Settings { level, file_bytes, .. } = settings;
        let next = if is_first { platform.journal.health().entries } else { 0 };
        let (initial, opened) = (Mark { next, level: 1, ..Mark::default() }, platform.clone());
        let storage =
            platform.blocking(move || RaftStorage::open(opened, file_bytes, level, initial));
        let storage = Arc::new(storage.await?);
        let is_new = is_first && storage.log.last().is_none();
        if is_new && storage.applied(|mark| mark.applied.is_some()) {
            return Err(lost_files());
        }
        let raft = Raft::start(settings.own.id, storage).await?;
        if is_new {
            raft.found(settings.own.clone()).await?;
        }
        let election = Election::new(settings.seed);
        let contacts = Contacts::new(&settings);
        let (dispute, changing, stopping) = Default::default();
        let consensus =
            Arc::new(Self { settings, raft, election, contacts, dispute, changing, stopping });
        let running = Arc::clone(&consensus);
        tokio::spawn(async move {
            let work = async {
                tokio::join!(
                    running.keep_role(),
                    running.keep_probing(),
                    running.keep_settling(),
                    running.keep_log()
                )
            };
            running.stopping.run_until_cancelled(work).await;
        });
        Ok(consensus)
    }

    pub const fn id(&self) -> MemberId {
        self.settings.own.id
    }

    pub(super) fn platform(&self) -> &Platform {
        &self.raft.storage().platform
    }

    /// Responds to a request that the transport has authenticated as that of the member `from`.
    pub async fn respond(&self, from: MemberId, request: Bytes) -> Bytes {
        let (request, body) = match message::decode(request) {
            Ok(decoded) => decoded,
            Err(error) => return encode_response::<()>(Err(error)),
        };
        if self.raft.storage().has_failed() {
            return encode_response::<()>(Err("the member has failed; see its log"));
        }
        // [CLU-20] With an older copy of another member, it could form the majority of an old roster.
        if self.contacts.is_removed() {
            return encode_response::<()>(Err("the member no longer takes part"));
        }
        match request {
            Request::Append(append) => encode_response(self.on_append(append, body).await),
            Request::Vote { vote, last } => encode_response(self.on_vote(vote, last).await),
            Request::PreVote(candidate) => ok(self.on_pre_vote(from, candidate)),
            Request::Ping { vote, is_probe, sender } => {
                encode_response(self.on_ping(vote, is_probe, sender))
            }
            Request::TakeOver { vote, successor } => ok(self.on_take_over(vote, successor)),
            Request::Import => encode_response(self.on_import(from, body).await),
            Request::Install { vote, mark } => {
                encode_response(self.on_install(from, vote, *mark, body).await)
            }
            Request::Compare { entries, root } => {
                encode_response(self.on_compare(entries, &root).await)
            }
        }
    }

    async fn on_append(&self, append: Append, body: Bytes) -> io::Result<Appended> {
        let records = LogRecord::split(body.clone())?;
        // Raft rejects an older vote itself, and tells the sender.
        if append.vote >= self.raft.view().vote {
            // [CLU-35] openraft assumes that its committed entries are the leader's, and compares none.
            let mut positions =
                append.previous.into_iter().chain(records.iter().map(|it| it.position));
            if self.raft.storage().applied(|mark| positions.any(|it| mark.excludes(it))) {
                return Err(self.reject_history(append.vote, append.committed).await);
            }
            if self.is_outdated_leader(append.vote) {
                return Err(io::Error::other("the leader lacks a committed change of the members"));
            }
            self.check_not_deposed(append.vote)?;
        }
        self.raft.append(append, records, body.len() as u64).await
    }

    /// [CLU-17] Overwrites the Raft entries that hold the first `entries` entries of the journal.
    pub async fn purge_through(&self, entries: u64) -> io::Result<()> {
        // An import may have taken the journal beyond entries that have yet to arrive.
        while self.raft.storage().applied(|mark| mark.next) < entries {
            sleep(CATCH_UP_POLL).await;
        }
        self.raft.purge().await
    }

    /// Bounds the size of the log, and the part of it that a restart applies again.
    async fn keep_log(&self) {
        let storage = self.raft.storage();
        loop {
            sleep(MARK_INTERVAL).await;
            let applied = storage.applied(|mark| mark.applied.map_or(0, |it| it.index));
            let result = if storage.log.bytes(0..applied + 1) >= 8 * self.settings.file_bytes {
                self.raft.purge().await
            } else if storage.log.has_garbage() {
                storage.blocking(|storage| storage.log.scrub()).await
            } else {
                self.raft.save_mark().await
            };
            if let Err(error) = result {
                tracing::warn!(%error, "cannot compact the Raft log; will retry");
            }
        }
    }

    /// Waits until the member can no longer take part, and returns the reason.
    pub async fn failed(&self) -> String {
        self.raft.stopped().await
    }

    /// Ends the current epoch, and stops taking part.
    pub async fn stop(&self) {
        self.stopping.cancel();
        self.raft.stop().await;
    }
}

fn ok(head: impl serde::Serialize) -> Bytes {
    encode_response(Ok::<_, io::Error>(head))
}

/// [CLU-16] Returns the error for a member without its Raft files. It could vote twice, or found a
/// second cluster under the same DID.
pub fn lost_files() -> io::Error {
    io::Error::other(format!("this member's Raft files are missing; {REPLACE}"))
}

/// Interval at which the journal is synced and the mark is saved.
const MARK_INTERVAL: Duration = Duration::from_secs(1);
const CATCH_UP_POLL: Duration = Duration::from_millis(50);
