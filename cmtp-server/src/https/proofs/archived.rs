//! [FLT-10] The records of a message that another node of the fleet has archived.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client::archive::{ArchiveError, PartReader};
use cmtp_codec::Receipt;
use cmtp_codec::fleet::NodeState;
use cmtp_codec::journal::{Commit, Record};
use cmtp_codec::log::log_origin;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::https::proofs::pieces::{Missing, Pieces, Query, Source};
use crate::node::archive::on_own_thread;
use crate::node::fleet::Membership;

/// A reader of some entries of an archive. It blocks.
pub(super) struct ArchivedRecords {
    parts: PartReader,
    /// The commits that were read last.
    commits: Vec<Commit>,
    origin: String,
    /// The entries of the message that have not been read.
    found: VecDeque<u64>,
}

/// Opens the message of node `number`, and waits for its upload if need be.
pub(super) async fn open(
    fleet: &Arc<Membership>,
    number: u32,
    query: Query,
) -> Result<Pieces, Missing> {
    let (query, deadline) = (Arc::new(query), Instant::now() + UPLOAD_WAIT);
    loop {
        let (fleet, asked) = (Arc::clone(fleet), Arc::clone(&query));
        match on_reader(move || open_now(&fleet, number, &asked)).await {
            // The end of a stream may not be uploaded yet either.
            Err(Missing::NotArchived | Missing::Open) if Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await
            }
            opened => return opened,
        }
    }
}

/// Runs `read` on one of a few threads, which the journal's own readers do not need.
pub(super) async fn on_reader<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, Missing> + Send + 'static,
) -> Result<T, Missing> {
    static READERS: Semaphore = Semaphore::const_new(8);
    let reading = async {
        let reader = READERS.acquire().await;
        on_own_thread(move || (read(), reader).0).await
    };
    timeout(READ_TIME, reading).await.unwrap_or(Err(Missing::NotArchived))
}

fn open_now(fleet: &Membership, number: u32, query: &Query) -> Result<Pieces, Missing> {
    let listed =
        fleet.roster().and_then(|it| it.node(number).cloned()).ok_or(Missing::NotArchived)?;
    if listed.state == NodeState::Revoked && query.link.index >= listed.size() {
        return Err(Missing::LostWithNode);
    }
    let mut records = ArchivedRecords {
        parts: PartReader::new(fleet.archive.node(listed.did)),
        commits: Vec::new(),
        origin: log_origin(&listed.did, query.link.log),
        found: VecDeque::new(),
    };
    let is_final = listed.state != NodeState::Active;
    let absent = if is_final { Missing::LostWithNode } else { Missing::NotArchived };
    let first = records.record(query.link.index)?.ok_or(absent)?.clone();
    if !first.entry.is_of_message() || first.entry.message_id != query.link.id {
        return Err(Missing::Lost);
    }
    let is_open = !records.find_pieces(query.link.index, &first)?;
    if is_open && !query.allows_partial {
        return Err(Missing::Open);
    }
    let keys = records.parts.archive.key_list()?.ok_or(Missing::NotArchived)?;
    Ok(Pieces::new(Source::Archive(Box::new(records)), keys, &query.user, is_open))
}

impl ArchivedRecords {
    /// Reads the message's next entry.
    pub(super) fn next_record(&mut self) -> Result<Option<(u64, Record, Receipt)>, Missing> {
        let Some(index) = self.found.pop_front() else { return Ok(None) };
        let origin = self.origin.clone();
        let (commit, offset) = self.commit(index)?.ok_or(Missing::NotArchived)?;
        Ok(commit
            .receipt(&origin, offset)
            .map(|receipt| (index, commit.pieces[offset].clone(), receipt)))
    }

    /// Lists the entries of the message whose first seal is in entry `index`. Returns whether it has ended.
    fn find_pieces(&mut self, index: u64, first: &Record) -> Result<bool, ArchiveError> {
        self.found.extend(Some(first.begin).filter(|begin| *begin != index));
        for index in index.. {
            let Some(record) = self.record(index)? else { break };
            let is_last = record.entry.ends_message();
            if record.begin == first.begin && record.entry.is_of_message() {
                self.found.push_back(index);
                if is_last {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn record(&mut self, index: u64) -> Result<Option<&Record>, ArchiveError> {
        Ok(self.commit(index)?.map(|(commit, offset)| &commit.pieces[offset]))
    }

    /// Returns the commit of entry `index`, and the entry's position in it.
    fn commit(&mut self, index: u64) -> Result<Option<(&Commit, usize)>, ArchiveError> {
        let find = |commits: &[Commit]| {
            let at = commits.partition_point(|commit| commit.first <= index).checked_sub(1)?;
            let offset = usize::try_from(index - commits[at].first).ok()?;
            (offset < commits[at].pieces.len()).then_some((at, offset))
        };
        if find(&self.commits).is_none() {
            self.commits = self.parts.read_from(index)?;
        }
        Ok(find(&self.commits).map(|(at, offset)| (&self.commits[at], offset)))
    }
}

impl From<ArchiveError> for Missing {
    fn from(error: ArchiveError) -> Self {
        match error {
            ArchiveError::Damaged { .. } => Self::Unreadable(io::Error::other(error)),
            // The uploads fail too, and the node's health says why.
            _ => Self::NoStorage,
        }
    }
}

/// Twice the longest interval between uploads.
const UPLOAD_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const READ_TIME: Duration = Duration::from_secs(30);
