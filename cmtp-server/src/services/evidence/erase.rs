//! Erasure of messages: noted first, then the keys are destroyed. `cmtp-spec/spec/17-journal.md`, section Erasure.

use std::io;
use std::sync::Arc;

use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Degree, Erasure, Record};
use cmtp_spec::{BusAuth, EntryFlags, EntryType, Opcode, Status};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::clock;
use crate::node_keys::NodeKeysError;
use crate::refusal::Refusal;
use crate::services::events::{channels, groups};
use crate::services::iam::sessions::Sessions;
use crate::services::order::View;
use crate::services::registrar;
use crate::services::service::{Call, Reply, Service};
use crate::services::state::{Rows, State, Written, written};
use crate::storage::journal::{
    DestroyError, Draft, FindError, Found, Journal, JournalError, JournalOpenError, Named, Pending,
    caller_and_origin,
};
use crate::storage::ledger::RebuildError;
use crate::storage::writes::{self, Writes};

/// Erases messages of a journal, and what of them the node keeps in memory.
///
/// It is the service `0xIW:erase:[DEGREE,WHAT]` of a node that runs.
pub(crate) struct Eraser {
    shared: Arc<Shared>,
}

struct Shared {
    node: PublicKey,
    journal: Arc<Journal>,
    writes: Arc<Writes>,
    state: State,
    /// `None` where no node runs.
    sessions: Option<Arc<Sessions>>,
    /// Held by whoever erases, so that nothing is noted twice.
    turn: Mutex<()>,
}

/// What was erased.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Erased {
    /// F of the message, in hexadecimal.
    pub seal: String,
    /// `redacted` or `forgotten`.
    pub erased: String,
    /// The message's entries.
    pub entries: Vec<u64>,
    /// The entry that tells of it.
    pub noted: u64,
    /// Whether it was erased before, and nothing was left to do.
    pub again: bool,
}

impl Eraser {
    pub(crate) fn new(
        node: PublicKey,
        (journal, writes, state): (Arc<Journal>, Arc<Writes>, State),
        sessions: Option<Arc<Sessions>>,
    ) -> Self {
        let turn = Mutex::default();
        Self { shared: Arc::new(Shared { node, journal, writes, state, sessions, turn }) }
    }

    /// Erases the message that is named so.
    pub(crate) async fn erase(&self, named: Named, degree: Degree) -> Result<Erased, EraseError> {
        Arc::clone(&self.shared).erase(named, degree).await
    }

    /// [ERA-2] Destroys what is noted as erased: a crash may have come before it was.
    pub(crate) async fn erase_again(&self, erased: &[Pending]) {
        for Pending { noted, pieces, degree } in erased {
            self.shared.forget(pieces);
            match self.shared.destroy(pieces, *degree).await {
                Ok(was_cut) => {
                    if was_cut {
                        tracing::warn!(?pieces, "an erasure was finished that a crash cut");
                    }
                    Pending::done(self.shared.state.rows().index(), [*noted]);
                }
                Err(error) => {
                    tracing::error!(%error, ?pieces, "what was erased is still there");
                    // What is left would wait for the same log.
                    return;
                }
            }
        }
    }
}

impl Shared {
    async fn erase(self: Arc<Self>, named: Named, degree: Degree) -> Result<Erased, EraseError> {
        let _turn = self.turn.lock().await;
        let finding = tokio::task::spawn_blocking({
            let shared = Arc::clone(&self);
            move || shared.journal.find_message(named)
        });
        // A search that panicked found nothing.
        let found =
            finding.await.map_err(|_panicked| EraseError::Journal(JournalError::Failed))??;
        let noted = found.noted.iter().find(|(_, noted)| *noted >= degree);
        let (noted, is_new) = match noted {
            Some((index, _)) => (*index, false),
            None => (self.note(&found, degree).await?, true),
        };
        // [ERA-1] The entry is durable before a key is destroyed.
        let destroyed = self.destroy(&found.pieces, degree).await?;
        let before = found.noted.iter().filter(|(_, noted)| *noted <= degree);
        let done = before.map(|(index, _)| *index).chain(is_new.then_some(noted));
        Pending::done(self.state.rows().index(), done);
        let degree =
            found.noted.iter().map(|(_, degree)| *degree).max().unwrap_or(degree).max(degree);
        Ok(Erased {
            seal: found.last.seal.to_string(),
            erased: degree.entry_type().name().unwrap_or_default().to_owned(),
            entries: found.pieces,
            noted,
            again: !is_new && !destroyed,
        })
    }

    /// Destroys the keys of a message that the index has forgotten.
    async fn destroy(&self, pieces: &[u64], degree: Degree) -> Result<bool, DestroyError> {
        // From then on nobody can say any more which rows it made: a start after a crash would find them.
        let index = Arc::clone(self.state.rows().index());
        // One that panicked said so, and has written nothing.
        let _panicked = tokio::task::spawn_blocking(move || {
            index.scrub();
            index.keep();
        })
        .await;
        self.journal.destroy(pieces, degree).await
    }

    /// [NAM-5] Refuses to erase what a name rests on.
    fn check_name(&self, piece: &Record) -> Result<(), EraseError> {
        let Some(written) = registrar::name_write(piece) else { return Ok(()) };
        let view = View::durable(self.state.rows().index());
        let rests = match registrar::Record::read(&view, &written.name) {
            Ok(kept) => written.target.is_some() && kept.as_ref() == Some(&written),
            Err(_unreadable) => true,
        };
        if rests { Err(EraseError::Name(written.name)) } else { Ok(()) }
    }

    /// Removes from the index what an erased write made whose content is still there.
    fn forget(&self, pieces: &[u64]) {
        let first = pieces.first().copied().unwrap_or_default();
        let Ok(piece) = self.journal.piece(first) else { return };
        let written = written(&piece);
        let event = channels::erase(self.state.rows(), &piece).map(|(_, rows)| rows);
        let rows = written.iter().map(Rows::erase).chain(event.unwrap_or_default());
        self.state.rows().index().change(rows);
    }

    /// Notes that the message is erased, and forgets what is kept of it in memory; the entry's index is given back.
    async fn note(&self, found: &Found, degree: Degree) -> Result<u64, EraseError> {
        let first = found.pieces.first().copied().unwrap_or_default();
        let piece = self.journal.piece(first).map_err(FindError::Io)?;
        if let Some(sessions) = &self.sessions {
            sessions.keep_commitment(first, &piece);
        }
        self.check_name(&piece)?;
        let mut erasure = Erasure { pieces: found.pieces.clone(), ..Erasure::default() };
        if let Some(written) = registrar::name_write(&piece) {
            let journal = Arc::clone(&self.journal);
            let earlier =
                tokio::task::spawn_blocking(move || writes_to(&journal, &written.name, first));
            erasure.void =
                earlier.await.map_err(io::Error::other).flatten().map_err(FindError::Io)?;
        }
        let id = found.last.message_id;
        if let Some((caller, origin)) = known_write(found, &piece) {
            erasure.write = Some(self.writes.hashes(&caller, &id, &origin));
        }
        let (rows, written) = (self.state.rows(), written(&piece));
        // [ERA-6] Of each key that it wrote.
        erasure.state = written.iter().map(|it| (rows.hash(&it.key), it.version)).collect();
        let event = channels::erase(rows, &piece);
        let (taken, removed) = event.map_or_else(Default::default, |(it, rows)| (Some(it), rows));
        erasure.state.extend(taken);
        erasure.group = groups::remains(rows, &piece);
        let draft = Draft::erasure(degree, &found.last, erasure.to_text().as_bytes());
        let mut draft = draft.map_err(|_crypto| EraseError::Journal(JournalError::Failed))?;
        draft.rows.extend(Rows::replay_erasure(&erasure));
        draft.rows.extend(written.iter().map(Rows::erase));
        draft.rows.extend(removed);
        let recorded = self.journal.record(draft).await.map_err(EraseError::Journal)?;
        for Written { key, .. } in written {
            self.state.forget(first, key);
        }
        Ok(recorded.index)
    }
}

/// The entries before `end` that are writes to a name, and can be read. Reads all entries, so it takes its time.
fn writes_to(journal: &Journal, name: &str, end: u64) -> io::Result<Vec<u64>> {
    let (mut all, mut found) = (Vec::new(), Vec::new());
    journal.each_entry(|at, entry| {
        all.extend((at < end && entry.opcode == Opcode::RW).then_some(at))
    })?;
    for at in all {
        found.extend(
            registrar::name_write(&journal.piece(at)?).filter(|it| it.name == name).map(|_| at),
        );
    }
    Ok(found)
}

/// Caller and L_0 of a write that claims its id, while that may be sent again.
fn known_write(found: &Found, first: &Record) -> Option<(PublicKey, cmtp_codec::Digest)> {
    let is_free = found.last.flags.0 & EntryFlags::NO_EFFECT.0 != 0;
    let claims = found.last.entry_type == EntryType::OUTCOME && !is_free;
    let may_be_sent = writes::expiry(&found.last.message_id) >= clock::now();
    (claims && may_be_sent).then(|| caller_and_origin(first))?
}

impl Service for Eraser {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        async {
            // [ERA-7] Only the node's own root key may ask for it.
            if call.caller != self.shared.node {
                let detail = "only the operator of this node erases: cmtpd erase";
                return Err(Refusal::new(Status::FORBIDDEN, detail));
            }
            let (degree, named) = arguments(call.args())?;
            // In a task of its own: what was noted is to be done, whoever still waits.
            let erasing = tokio::spawn(Arc::clone(&self.shared).erase(named, degree));
            let erased = erasing.await.unwrap_or(Err(EraseError::Journal(JournalError::Failed)));
            let erased = erased.map_err(|error| error.refusal())?;
            let body = serde_json::to_string(&erased).unwrap_or_default();
            Ok(Reply::ok("application/json", body))
        }
        .boxed()
    }

    fn bus_auth(&self) -> BusAuth {
        BusAuth::LOCAL
    }
}

fn arguments(args: Option<&str>) -> Result<(Degree, Named), Refusal> {
    let words: Vec<String> = serde_json::from_str(args.unwrap_or("[]")).unwrap_or_default();
    let wanted = match words.as_slice() {
        [degree, named] => degree_of(degree).zip(Named::parse(named)),
        _ => None,
    };
    let detail = "expected two arguments: redact or forget; and a seal, an entry or a message id";
    wanted.ok_or_else(|| Refusal::new(Status::BAD_REQUEST, detail))
}

/// What a word stands for: `redact` or `forget`.
pub(crate) fn degree_of(word: &str) -> Option<Degree> {
    match word {
        "redact" => Some(Degree::Redact),
        "forget" => Some(Degree::Forget),
        _ => None,
    }
}

/// Why a message was not erased.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EraseError {
    /// What is named is no message.
    #[error(
        "{0}: expected a seal (64 hexadecimal digits), a message id (32), or the index of an entry"
    )]
    Named(String),
    /// There is no such message, or more than one, or it can't be erased.
    #[error(transparent)]
    #[expect(private_interfaces, reason = "it is shown, not taken apart")]
    Find(#[from] FindError),
    /// A name would be lost with it.
    #[error(
        "the name {0} rests on this message; its owner has to release it first: cmtp name release"
    )]
    Name(String),
    /// It was noted, and some of its keys stand.
    #[error(
        "it is noted as erased, and its keys are not destroyed yet: {0}; say it again, or start the node again"
    )]
    #[expect(private_interfaces, reason = "it is shown, not taken apart")]
    Destroy(#[from] DestroyError),
    /// It can't be noted.
    #[error("{0}")]
    #[expect(private_interfaces, reason = "it is shown, not taken apart")]
    Journal(JournalError),
    /// The journal can't be opened.
    #[error(transparent)]
    Open(#[from] JournalOpenError),
    /// Nothing can be noted.
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    /// There is no key.
    #[error(transparent)]
    Key(#[from] NodeKeysError),
}

impl EraseError {
    /// Whether a node runs on the journal, which is to be asked instead.
    pub const fn is_in_use(&self) -> bool {
        matches!(self, Self::Open(JournalOpenError::InUse { .. }))
    }

    fn refusal(&self) -> Refusal {
        let status = match self {
            Self::Find(FindError::Missing(_)) => Status::NOT_FOUND,
            Self::Find(FindError::Open(_) | FindError::Ambiguous { .. } | FindError::Note(_))
            | Self::Named(_)
            | Self::Name(_) => Status::BAD_REQUEST,
            Self::Destroy(_) | Self::Journal(JournalError::Full) => Status::STORAGE_FULL,
            Self::Journal(JournalError::NoDescriptor) => Status::UNAVAILABLE,
            _ => Status::INTERNAL_ERROR,
        };
        Refusal::new(status, self.to_string())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::fs;
    use std::path::Path;

    use cmtp_codec::Digest;

    use super::*;
    use crate::node::rebuilt::{Known, learn};
    use crate::node_keys::NodeKeys;
    use crate::storage::index::Index;
    use crate::storage::journal::{FoundJournal, JournalConfig, JournalMetrics, hide};

    struct Opened {
        eraser: Eraser,
        erased: Vec<Pending>,
    }

    fn open(data: &Path) -> Opened {
        let key = Arc::new(NodeKeys::from_seed(&[7; 32]).unwrap());
        let index = Arc::new(Index::default());
        let config = JournalConfig {
            folder: data.to_owned(),
            segment_bytes: 64 << 10,
            merge_delay: 60,
            metrics: JournalMetrics::default(),
            index: Arc::clone(&index),
            learn,
        };
        let found = FoundJournal::look(data, config.segment_bytes, &key.public()).unwrap();
        let rows = Rows::new(Arc::clone(&index), &[7; 32]);
        let Known { erased, .. } = Known::read(&found, &rows, 0).unwrap();
        let journal = Arc::new(Journal::start(&config, Arc::clone(&key), found).unwrap());
        let writes = Arc::new(Writes::open(Arc::clone(&index), &[7; 32], 1).unwrap());
        let state = State::new(rows, journal.follow());
        let eraser = Eraser::new(key.public(), (journal, writes, state), None);
        Opened { eraser, erased }
    }

    #[tokio::test]
    async fn what_was_noted_is_destroyed_at_the_next_start_though_its_keys_stand_in_a_log() {
        // [ERA-1] [ERA-2] [ERA-3]
        let folder = tempfile::tempdir().unwrap();
        let Opened { eraser, .. } = open(folder.path());
        let shared = &eraser.shared;
        let seal = Digest([9; 32]);
        let note = Draft::note(EntryType::EXCHANGE, &[]).unwrap();
        let hidden = hide(b"cores", b"content", &seal).unwrap();
        let keys = hidden.keys.0;
        let draft = Draft { seal, hidden, opcode: Opcode::S, message_id: [3; 16], ..note };
        shared.journal.record(draft).await.unwrap();
        let found = shared.journal.find_message(Named::Id([3; 16])).unwrap();
        // Here the node dies: it is noted, and no key is destroyed.
        assert_eq!(shared.note(&found, Degree::Redact).await.unwrap(), 1);
        shared.journal.close();
        let is_there = |part: &[u8]| {
            let files = fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().path());
            let has = |bytes: Vec<u8>| bytes.windows(part.len()).any(|window| window == part);
            files.map(|path| fs::read(path).unwrap()).any(has)
        };
        assert!(is_there(&keys[..32]));
        let Opened { eraser, erased } = open(folder.path());
        assert_eq!(erased, [Pending { noted: 1, pieces: vec![0], degree: Degree::Redact }]);
        eraser.erase_again(&erased).await;
        assert!(!is_there(&keys[..32]) && is_there(&keys[32..]));
        let piece = eraser.shared.journal.piece(0).unwrap();
        assert_eq!(piece.hidden.content(&seal), None);
        assert_eq!(piece.hidden.cores(&seal).unwrap(), "cores");
        // Nothing is left to do, and no log is ended for it.
        assert!(!eraser.shared.journal.destroy(&[0], Degree::Redact).await.unwrap());
        assert_eq!(Pending::all(eraser.shared.state.rows().index()).unwrap(), []);
        let found = eraser.shared.journal.find_message(Named::Seal(seal)).unwrap();
        assert_eq!(found.noted, [(1, Degree::Redact)]);
    }
}
