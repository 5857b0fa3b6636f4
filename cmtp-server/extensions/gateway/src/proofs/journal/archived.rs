//! [FLT-10] The records of a message that another node of the fleet has archived.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, Seeker};
use cmtp_codec::fleet::NodeState;
use cmtp_codec::journal::{Commit, Record};
use cmtp_codec::log::{log_origin, parse_log_origin};
use cmtp_codec::{KeyList, Receipt, Verified};
use cmtp_server_node::fleet::Membership;
use cmtp_server_node::own_thread::on_own_thread;
use cmtp_spec::KeyUse;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::link::ProofLink;
use crate::proofs::journal::pieces::{Missing, Pieces, ProofQuery, Source};

/// The objects of one archive that have been read. The proofs in one download can share them.
#[derive(Debug)]
pub struct ArchiveReader {
    seeker: Mutex<Seeker>,
    keys: OnceLock<Verified<KeyList>>,
    /// The number of the log of the last commit that needed one. Each restore starts another log.
    log: AtomicU32,
}

/// A reader of some entries of an archive. It blocks.
pub(super) struct ArchivedRecords {
    reader: Arc<ArchiveReader>,
    /// The origin of the message's log, if a link has named that.
    origin: Option<String>,
    /// The entries of the message that have not been read.
    found: VecDeque<u64>,
}

/// A search for the entries of one message.
struct Search {
    records: ArchivedRecords,
    link: ProofLink,
    /// The message's first entry, once it is known.
    begin: Option<u64>,
    /// Whether the linked entry was found with its key.
    has_content: bool,
    /// The first entry that has not been searched.
    next: u64,
}

/// The reason why a search has paused.
enum EndOf {
    Message,
    Download,
    Archive,
}

/// Opens the message of node `number`, and waits for its upload if need be.
pub(super) async fn open(
    fleet: &Membership,
    number: u32,
    query: ProofQuery,
) -> Result<Pieces, Missing> {
    let deadline = Instant::now() + UPLOAD_WAIT;
    // The link's MAC shows that the node exists, so this one has yet to read the newest roster.
    let listed = loop {
        match fleet.roster().and_then(|it| it.node(number).cloned()) {
            Some(listed) => break listed,
            None if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            None => return Err(Missing::NoStorage),
        }
    };
    if listed.state == NodeState::Revoked && query.link.index >= listed.size() {
        return Err(Missing::LostWithNode);
    }
    let archive = fleet.archive.node(listed.did).listed_as(&listed, true)?;
    let reader = query.reader.clone().unwrap_or_else(|| ArchiveReader::new(archive));
    let records = ArchivedRecords {
        reader: Arc::clone(&reader),
        origin: query.reader.is_none().then(|| log_origin(&listed.did, query.link.log)),
        found: VecDeque::new(),
    };
    let mut search = Search {
        records,
        link: query.link,
        begin: None,
        has_content: false,
        next: query.link.index,
    };
    let is_final = listed.state != NodeState::Active;
    let is_open = loop {
        // One download at a time, so that others get their turn, and a client that leaves ends the search.
        let reached;
        (reached, search) = on_reader(move || Ok((search.step()?, search))).await?;
        let has_begun = search.begin.is_some();
        match reached {
            EndOf::Message => break false,
            EndOf::Download => {}
            EndOf::Archive if has_begun && query.allows_partial => break true,
            EndOf::Archive if is_final => return Err(Missing::LostWithNode),
            EndOf::Archive if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            EndOf::Archive if has_begun => return Err(Missing::Open),
            EndOf::Archive => return Err(Missing::NotArchived),
        }
    };
    let keys = on_reader(move || reader.key_list().cloned()).await?;
    Ok(Pieces::new(Source::Archive(Box::new(search.records)), keys, &query, is_open))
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
    timeout(READ_TIME, reading).await.unwrap_or(Err(Missing::NoStorage))
}

impl ArchiveReader {
    pub fn new(archive: NodeArchive) -> Arc<Self> {
        Arc::new(Self {
            seeker: Mutex::new(Seeker::new(archive)),
            keys: OnceLock::new(),
            log: AtomicU32::new(0),
        })
    }

    fn key_list(&self) -> Result<&Verified<KeyList>, Missing> {
        if let Some(keys) = self.keys.get() {
            return Ok(keys);
        }
        let keys = self.seeker.lock().archive().key_list()?.ok_or(Missing::NotArchived)?;
        Ok(self.keys.get_or_init(|| keys))
    }

    /// Returns the origin of the log for which the node has signed `commit`.
    fn origin_of(&self, commit: &Commit) -> Result<String, Missing> {
        let keys = self.key_list()?;
        let signed_origin = |log: u32| {
            let (statement, _) = commit.statement(&log_origin(&keys.root, log));
            let mut signers = keys.keys.iter().rev().filter(|it| it.key_use == KeyUse::LAYER);
            signers.find(|it| statement.verify(&it.key, &commit.signature).is_ok())?;
            self.log.store(log, Ordering::Relaxed);
            Some(statement.log_origin)
        };
        if let Some(origin) = signed_origin(self.log.load(Ordering::Relaxed)) {
            return Ok(origin);
        }
        let mut seeker = self.seeker.lock();
        let checkpoint = seeker.archive().checkpoint()?;
        let last = checkpoint.and_then(|it| parse_log_origin(&it.checkpoint.untrusted().origin));
        if let Some(origin) = last.and_then(|it| signed_origin(it.1)) {
            return Ok(origin);
        }
        let unsigned = || io::Error::other("the node has not signed an archived commit").into();
        signed_origin(log_at(&mut seeker, commit.first)?).ok_or_else(unsigned)
    }
}

/// Returns the number of the last log that was opened up to the commit with entry `index`.
fn log_at(seeker: &mut Seeker, index: u64) -> Result<u32, Missing> {
    let start = seeker.start_at(index)?;
    let mut log = start.notes.iter().rev().find_map(|it| it.opened_log());
    let mut next = start.index;
    while next <= index {
        let commit = seeker.commit_from(next)?.ok_or(Missing::NotArchived)?;
        log = commit.opened_log().or(log);
        next = commit.first + commit.pieces.len() as u64;
    }
    Ok(log.unwrap_or(0))
}

impl Search {
    /// Searches one head, or the rest of one commit or part.
    fn step(&mut self) -> Result<EndOf, Missing> {
        let mut seeker = self.records.reader.seeker.lock();
        if let Some(begin) = self.begin {
            let index = self.next;
            self.next = seeker.skip(begin, index)?;
            if self.next > index {
                return Ok(EndOf::Download);
            }
        }
        loop {
            let index = self.next;
            // [FLT-6] A thief may have written the rest.
            let is_trusted = seeker.archive().revoked().is_none_or(|it| index < it.size());
            let Some(commit) = is_trusted.then(|| seeker.commit_from(index)).transpose()?.flatten()
            else {
                return Ok(EndOf::Archive);
            };
            if commit.first > index {
                // [PRU-6] A message that has not expired has all its entries.
                self.next = commit.first;
                return if self.has_content { Ok(EndOf::Download) } else { Err(Missing::Erased) };
            }
            let Record { entry, begin, ref hidden, .. } =
                commit.pieces[(index - commit.first) as usize];
            if self.begin.is_none() {
                if !entry.is_of_message() || entry.message_id != self.link.id {
                    return Err(Missing::Lost);
                }
                self.begin = Some(begin);
                self.has_content = hidden.keys.has_content();
                self.records.found.extend((begin != index).then_some(begin));
            }
            self.next += 1;
            if Some(begin) == self.begin && entry.is_of_message() {
                self.records.found.push_back(index);
                if entry.ends_message() {
                    return Ok(EndOf::Message);
                }
            }
            if !seeker.has(self.next) {
                return Ok(EndOf::Download);
            }
        }
    }
}

impl ArchivedRecords {
    /// Reads the message's next entry.
    pub(super) fn next_record(&mut self) -> Result<Option<(u64, Record, Receipt)>, Missing> {
        let Some(index) = self.found.pop_front() else { return Ok(None) };
        let commit = self.reader.seeker.lock().commit(index)?.ok_or(Missing::NotArchived)?;
        let offset = (index - commit.first) as usize;
        let origin = self.origin.clone().map_or_else(|| self.reader.origin_of(&commit), Ok)?;
        Ok(commit
            .receipt(&origin, offset)
            .map(|receipt| (index, commit.pieces[offset].clone(), receipt)))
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
/// Less than the 30 s after which many clients give up.
const READ_TIME: Duration = Duration::from_secs(15);
