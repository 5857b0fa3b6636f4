//! The facts about nodes that never run again. A fleet that scales automatically has thousands, so each is read once.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, Seeker};
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::{NodeState, RosterNode};
use cmtp_server_node::fleet::ReportObject;
use cmtp_server_node::summaries::archived_entries;
use parking_lot::Mutex;

/// The facts about one such node.
#[derive(Clone, Copy)]
pub(super) struct Past {
    /// `None` if the end of its archive is damaged.
    pub(super) archived: Option<Archived>,
    /// The time by which the fleet had given it up.
    pub(super) closed: u64,
    state: NodeState,
    read_at: Instant,
}

/// The extent of its archive.
#[derive(Clone, Copy, Default)]
pub(super) struct Archived {
    pub(super) entries: u64,
    /// A time that no entry precedes.
    pub(super) first: u64,
    /// The time of the last entry.
    pub(super) last: u64,
}

impl Past {
    /// Returns the facts about `node`, which a roster from `roster_time` lists. Blocks.
    pub(super) fn of(
        node: &RosterNode,
        archive: &NodeArchive,
        roster_time: u64,
    ) -> Result<Self, ArchiveError> {
        static KNOWN: LazyLock<Mutex<HashMap<PublicKey, Past>>> = LazyLock::new(Mutex::default);
        let known = KNOWN.lock().get(&node.did).copied().filter(|it| it.state == node.state);
        if let Some(past) =
            known.filter(|it| it.archived.is_some() || it.read_at.elapsed() < RETRY_AFTER)
        {
            return Ok(past);
        }
        let closed = match known {
            Some(past) => past.closed,
            None => ReportObject::read(archive)?
                .closed_at(&node.certificate.fleet)
                .unwrap_or(roster_time),
        };
        let archived = match Archived::read(archive) {
            Err(error) if error.is_unreadable() => None,
            read => read?,
        };
        let past = Self { archived, closed, state: node.state, read_at: Instant::now() };
        KNOWN.lock().insert(node.did, past);
        Ok(past)
    }
}

impl Archived {
    fn read(archive: &NodeArchive) -> Result<Option<Self>, ArchiveError> {
        let entries = archived_entries(archive)?;
        let Some(last) = entries.checked_sub(1) else { return Ok(Some(Self::default())) };
        let mut seeker = Seeker::new(archive.clone().without_keys());
        let mut time_of = |index: u64| {
            let commit = seeker.commit(index)?;
            Ok(commit.and_then(|it| Some(it.pieces.get((index - it.first) as usize)?.entry.time)))
        };
        let first = time_of(0).or_else(|error: ArchiveError| match error.is_unreadable() {
            true => Ok(None),
            false => Err(error),
        })?;
        Ok(time_of(last)?.map(|last| Self { entries, first: first.unwrap_or(0), last }))
    }
}

const RETRY_AFTER: Duration = Duration::from_secs(60);
