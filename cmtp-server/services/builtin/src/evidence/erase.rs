//! Erasure of messages: writes a note, then destroys the keys. See `cmtp-spec/spec/17-journal.md`,
//! section Erasure.

mod inner_calls;
mod peer;
mod request;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Degree, Erasure, Record};
use cmtp_server_core::access::sessions::Sessions;
use cmtp_server_core::service::order::View;
use cmtp_server_store::clock;
use cmtp_server_store::cluster::Consensus;
use cmtp_server_store::journal::{
    DestroyError, Draft, FindError, FoundMessage, Journal, JournalError, JournalOpenError, Named,
    Pending, caller_and_origin,
};
use cmtp_server_store::ledger::RebuildError;
use cmtp_server_store::node_keys::NodeKeysError;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::writes::{self, Writes};
use cmtp_spec::{Opcode, Status};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use crate::events::{groups, store};
use crate::evidence::destroy::{blocking, move_and_destroy};
use crate::names::{self, NameWrites};
use crate::state::{Rows, State, Written, written};

/// Erases messages from a journal and from the node's memory.
///
/// On a running node, this is the service `0xIW:erase`.
pub struct Eraser {
    inner: Arc<EraserInner>,
    cluster: Option<Arc<Consensus>>,
}

struct EraserInner {
    node: PublicKey,
    journal: Arc<Journal>,
    writes: Arc<Writes>,
    state: State,
    /// `None` if the node is not running.
    sessions: Option<Arc<Sessions>>,
    /// Serializes erasures, so that no message gets a duplicate note.
    lock: Mutex<()>,
}

/// The result of erasing one message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Erased {
    /// The seal F of the message, in hexadecimal.
    pub seal: String,
    /// `redacted` or `forgotten`.
    pub erased: String,
    /// The message's entries.
    pub entries: Vec<u64>,
    /// The entry of the erasure note.
    pub noted: u64,
    /// Whether the message was already erased, so that nothing was left to do.
    pub again: bool,
    /// The members of a cluster that have not confirmed the erasure. They erase when they return.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<u64>,
    /// The DID of the peer that has its own copy of a forwarded message. Only that peer's operator can
    /// erase the copy. `None` also if an earlier erasure has destroyed the content that names the peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// The message id in hexadecimal, which identifies that copy. Present only with `peer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_id: Option<String>,
    /// The first entries of its inner calls, which were erased before it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inner_calls: Vec<u64>,
}

impl Eraser {
    pub fn new(
        node: PublicKey,
        journal: Arc<Journal>,
        writes: Arc<Writes>,
        state: State,
        sessions: Option<Arc<Sessions>>,
    ) -> Self {
        let lock = Mutex::default();
        let inner = Arc::new(EraserInner { node, journal, writes, state, sessions, lock });
        Self { inner, cluster: None }
    }

    /// Makes the service wait for the members of `cluster` to confirm each erasure.
    pub fn in_cluster(self, cluster: Option<Arc<Consensus>>) -> Self {
        Self { cluster, ..self }
    }

    /// Erases messages and their inner calls, with one result for each name. Fails as a whole if the
    /// journal or the index fails.
    pub async fn erase(
        &self,
        names: Vec<Named>,
        degree: Degree,
    ) -> Result<Vec<Result<Erased, EraseError>>, EraseError> {
        Arc::clone(&self.inner).erase(names, degree).await
    }

    /// [ERA-2] Finishes erasures that a crash interrupted after their notes were written. Returns
    /// whether they have to wait for disk space.
    pub async fn finish_interrupted(&self, erased: &[Pending]) -> bool {
        for degree in [Degree::Redact, Degree::Forget] {
            let pending: Vec<_> = erased.iter().filter(|it| it.degree == degree).collect();
            pending.iter().for_each(|it| self.inner.forget(&it.pieces));
            match self.inner.destroy(pending.iter().flat_map(|it| &it.pieces), degree).await {
                Ok(pieces) => {
                    if !pieces.is_empty() {
                        tracing::warn!(?pieces, "finished an erasure that a crash interrupted");
                    }
                    let notes = pending.iter().map(|it| it.noted);
                    Pending::done(self.inner.state.rows().index(), notes);
                }
                Err(error) => {
                    tracing::error!(%error, messages = pending.len(), "cannot finish an interrupted erasure; the data is still on disk");
                    // The other degree would wait for the same log.
                    return matches!(error, DestroyError::NotMoved);
                }
            }
        }
        false
    }
}

/// A message whose erasure note is durable.
struct NotedMessage {
    message: FoundMessage,
    /// The entry of the note.
    note: u64,
    /// Whether this request wrote the note.
    is_new: bool,
    /// The other node of a forwarded message.
    peer: Option<PublicKey>,
    /// The first entries of its descendants.
    inner_calls: Vec<u64>,
}

/// An erasure note that was just written.
#[derive(Clone, Copy)]
struct NewNote {
    entry: u64,
    peer: Option<PublicKey>,
}

/// The reason why a message has no erasure note.
enum NoteError {
    /// This registered name depends on the message.
    Name(String),
    /// The inner call that begins at this entry has none.
    InnerCall(u64),
    Journal(JournalError),
}

impl EraserInner {
    async fn erase(
        self: Arc<Self>,
        names: Vec<Named>,
        degree: Degree,
    ) -> Result<Vec<Result<Erased, EraseError>>, EraseError> {
        let _guard = self.lock.lock().await;
        let inner = Arc::clone(&self);
        let count = names.len();
        let noting = blocking(&self.journal, move |_| inner.note_all(&names, degree));
        let noted = noting.await.map_err(FindError::Io)??;
        // [ERA-1] The entry is durable before a key is destroyed.
        let pieces = noted.iter().flatten().flat_map(|it| &it.message.pieces);
        let destroyed = self.destroy(pieces, degree).await?;
        let finish = |NotedMessage { message, note, is_new, peer, inner_calls }| {
            let FoundMessage { pieces, last, noted } = message;
            let done = noted.iter().filter(|(_, noted)| *noted <= degree).map(|(index, _)| *index);
            Pending::done(self.state.rows().index(), done.chain(is_new.then_some(note)));
            let degree = noted.iter().map(|(_, noted)| *noted).fold(degree, Ord::max);
            let had_keys = pieces.iter().any(|piece| destroyed.binary_search(piece).is_ok());
            Erased {
                seal: last.seal.to_string(),
                erased: degree.entry_type().name().unwrap_or_default().to_owned(),
                entries: pieces,
                noted: note,
                again: !is_new && !had_keys,
                unconfirmed: Vec::new(),
                peer: peer.map(|peer| peer.to_string()),
                message_id: peer.map(|_| HEXLOWER.encode(&last.message_id)),
                inner_calls,
            }
        };
        let mut results = Vec::from_iter(noted.into_iter().map(|it| it.map(finish)));
        results.truncate(count);
        Ok(results)
    }

    /// Destroys the keys of entries whose rows are removed. Returns those that had one, in
    /// ascending order.
    async fn destroy(
        &self,
        pieces: impl Iterator<Item = &u64>,
        degree: Degree,
    ) -> Result<Vec<u64>, DestroyError> {
        let mut pieces: Vec<u64> = pieces.copied().collect();
        if pieces.is_empty() {
            return Ok(pieces);
        }
        pieces.sort_unstable();
        pieces.dedup();
        move_and_destroy(&self.journal, self.state.rows().index(), pieces, degree).await
    }

    /// Finds the named messages and writes the notes that they lack. Blocks on the disk.
    ///
    /// The results for `names` precede those for their other descendants.
    fn note_all(
        &self,
        names: &[Named],
        degree: Degree,
    ) -> Result<Vec<Result<NotedMessage, EraseError>>, EraseError> {
        let mut found = self.journal.find_messages(names).map_err(FindError::Io)?;
        let descendants =
            inner_calls::find(&self.journal, found.iter().flatten()).map_err(FindError::Io)?;
        let mut others = BTreeSet::from_iter(descendants.values().flatten().copied());
        found.iter().flatten().for_each(|it| _ = others.remove(&it.first()));
        if !others.is_empty() {
            let others = Vec::from_iter(others.into_iter().map(Named::Entry));
            found.extend(self.journal.find_messages(&others).map_err(FindError::Io)?);
        }
        let messages = BTreeMap::from_iter(found.iter().flatten().map(|it| (it.first(), it)));
        let notes = self.note_descendants_first(&messages, &descendants, degree);
        names::drop_hints(self.state.rows().index()).map_err(FindError::Io)?;
        let notes = notes?;
        let noted = found.into_iter().map(|found| {
            let message = found?;
            let inner_calls = descendants.get(&message.first()).cloned().unwrap_or_default();
            match (old_note(&message, degree), notes.get(&message.first())) {
                (Some(note), _) => {
                    Ok(NotedMessage { message, note, is_new: false, peer: None, inner_calls })
                }
                (None, Some(&Ok(NewNote { entry, peer }))) => {
                    Ok(NotedMessage { message, note: entry, is_new: true, peer, inner_calls })
                }
                (None, Some(Err(NoteError::Name(name)))) => Err(EraseError::Name(name.clone())),
                (None, Some(Err(NoteError::InnerCall(entry)))) => {
                    Err(EraseError::InnerCall(*entry))
                }
                (None, Some(Err(NoteError::Journal(error)))) => Err(EraseError::Journal(*error)),
                (None, None) => Err(EraseError::Journal(JournalError::Failed)),
            }
        });
        Ok(noted.collect())
    }

    /// [INR-34] Writes the notes that `messages` lack. A call gets none before all of its descendants have
    /// theirs, because only its content leads to them.
    fn note_descendants_first(
        &self,
        messages: &BTreeMap<u64, &FoundMessage>,
        descendants: &BTreeMap<u64, Vec<u64>>,
        degree: Degree,
    ) -> Result<HashMap<u64, Result<NewNote, NoteError>>, EraseError> {
        let below = BTreeSet::from_iter(descendants.values().flatten().copied());
        let new = messages.iter().filter(|(_, it)| old_note(it, degree).is_none());
        let (inner, mut outer): (BTreeMap<_, _>, BTreeMap<_, _>) =
            new.map(|(first, it)| (*first, *it)).partition(|(first, _)| below.contains(first));
        let mut notes = self.note(&inner, degree)?;
        for (parent, calls) in descendants {
            let has_note = |first: &u64| match notes.get(first) {
                Some(note) => note.is_ok(),
                None => messages.contains_key(first) && !inner.contains_key(first),
            };
            let left = calls.iter().copied().find(|first| !has_note(first));
            if let Some(left) = left
                && outer.remove(parent).is_some()
            {
                notes.insert(*parent, Err(NoteError::InnerCall(left)));
            }
        }
        notes.extend(self.note(&outer, degree)?);
        Ok(notes)
    }

    /// Writes an erasure note for each message, and drops its values from memory. Blocks on the
    /// disk.
    ///
    /// Both maps are keyed by a message's first entry. A note that fails does not stop the others,
    /// whose keys must be destroyed.
    fn note(
        &self,
        messages: &BTreeMap<u64, &FoundMessage>,
        degree: Degree,
    ) -> Result<HashMap<u64, Result<NewNote, NoteError>>, EraseError> {
        let has_names = messages.values().any(|it| it.last.opcode == Opcode::RW);
        let names = has_names.then(|| NameWrites::read(&self.journal)).transpose();
        let mut names = names.map_err(FindError::Io)?.unwrap_or_default();
        let (firsts, mut notes) = (Vec::from_iter(messages.keys().copied()), HashMap::new());
        for firsts in firsts.chunks(NOTES_PER_COMMIT) {
            let (mut drafts, mut peers) = (Vec::new(), HashMap::new());
            let read = self.journal.each_piece(firsts, |first, piece| {
                if let Some(name) = self.dependent_name(&piece) {
                    notes.insert(first, Err(NoteError::Name(name)));
                } else if let Some(found) = messages.get(&first) {
                    drafts.push((first, self.draft(found, &piece, &mut names, degree)));
                    peers.extend(peer::with_copy(&piece).map(|peer| (first, peer)));
                }
            });
            read.map_err(FindError::Io)?;
            // All are submitted before the first is awaited, so they share a sync.
            let submit = |(first, draft): (u64, Result<(Draft, Vec<String>), JournalError>)| {
                (first, draft.map(|(draft, keys)| (keys, self.journal.record(draft))))
            };
            for (first, submitted) in drafts.into_iter().map(submit).collect::<Vec<_>>() {
                let note = submitted.and_then(|(keys, recorded)| {
                    let recorded = Handle::current().block_on(recorded)?;
                    keys.into_iter().for_each(|key| self.state.forget(first, key));
                    Ok(NewNote { entry: recorded.index, peer: peers.get(&first).copied() })
                });
                notes.insert(first, note.map_err(NoteError::Journal));
            }
        }
        Ok(notes)
    }

    /// [NAM-5] Returns the name that its owner would lose if this message were erased.
    fn dependent_name(&self, piece: &Record) -> Option<String> {
        let written = names::name_write(piece)?;
        let view = View::durable(self.state.rows().index());
        let depends = match names::Record::read(&view, &written.name) {
            Ok(stored) => written.is_taken(clock::now()) && stored.as_ref() == Some(&written),
            Err(_unreadable) => true,
        };
        depends.then_some(written.name)
    }

    /// Removes the index rows of an erased write whose content is still readable.
    fn forget(&self, pieces: &[u64]) {
        let first = pieces.first().copied().unwrap_or_default();
        let Ok(piece) = self.journal.piece(first) else { return };
        let written = written(&piece);
        let event = store::erase(self.state.rows(), &piece).map(|(_, rows)| rows);
        let rows = written.iter().map(Rows::erase).chain(event.unwrap_or_default());
        self.state.rows().index().change(rows);
    }

    /// Drafts the erasure note of a message from its first piece. Also returns the State keys that
    /// the message wrote.
    fn draft(
        &self,
        found: &FoundMessage,
        piece: &Record,
        names: &mut NameWrites,
        degree: Degree,
    ) -> Result<(Draft, Vec<String>), JournalError> {
        if let Some(sessions) = &self.sessions {
            sessions.prepare_erasure(found.first(), piece);
        }
        let (rows, written) = (self.state.rows(), written(piece));
        let mut erasure = Erasure { pieces: found.pieces.clone(), ..Erasure::default() };
        erasure.void = names.prepare_erasure(rows.index(), found.first(), piece);
        let id = found.last.message_id;
        if let Some((caller, origin)) = claimed_write(found, piece) {
            erasure.write = Some(self.writes.hashes(&caller, &id, &origin));
        }
        // [ERA-6] One tombstone for each key that the message wrote.
        erasure.state = written.iter().map(|it| (rows.hash(&it.key), it.version)).collect();
        let event = store::erase(rows, piece);
        let (taken, removed) = event.map_or_else(Default::default, |(it, rows)| (Some(it), rows));
        erasure.state.extend(taken);
        erasure.group = groups::erasure_summary(rows, piece);
        let draft = Draft::erasure(degree, &found.last, erasure.to_text().as_bytes());
        let mut draft = draft.map_err(|_crypto| JournalError::Failed)?;
        draft.rows.extend(Rows::replay_erasure(&erasure));
        draft.rows.extend(written.iter().map(Rows::erase));
        draft.rows.extend(removed);
        Ok((draft, written.into_iter().map(|Written { key, .. }| key).collect()))
    }
}

/// Returns the entry of an earlier note that erases the message to at least `degree`.
fn old_note(found: &FoundMessage, degree: Degree) -> Option<u64> {
    found.noted.iter().find(|(_, noted)| *noted >= degree).map(|it| it.0)
}

/// Returns the caller and L_0 of a write that claims its id, as long as that id can be retried.
fn claimed_write(found: &FoundMessage, first: &Record) -> Option<(PublicKey, cmtp_codec::Digest)> {
    let may_be_sent = writes::expiry(&found.last.message_id) >= clock::now();
    // [ERA-5] [MSH-23] This includes the final rejection of a forwarded write.
    (found.last.claims_id() && may_be_sent).then(|| caller_and_origin(first))?
}

/// Parses `redact` or `forget`.
pub fn degree_of(word: &str) -> Option<Degree> {
    match word {
        "redact" => Some(Degree::Redact),
        "forget" => Some(Degree::Forget),
        _ => None,
    }
}

/// An error in erasing a message.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EraseError {
    /// The argument is not a seal, a message id or an entry index.
    #[error(
        "{0}: expected a seal (64 hexadecimal digits), a message id (32), or the index of an entry"
    )]
    Named(String),
    /// The message does not exist, is ambiguous, or cannot be erased.
    #[error(transparent)]
    Find(#[from] FindError),
    /// Erasing the message would remove a registered name.
    #[error(
        "the name {0} rests on this message; its owner has to release it first: cmtp name release"
    )]
    Name(String),
    /// The inner call that begins at this entry has not ended, or its note can't be written.
    #[error(
        "its inner call at entry {0} must be erased first, and can't be yet; repeat the command"
    )]
    InnerCall(u64),
    /// The note was written, but some keys are not destroyed yet.
    #[error(
        "the erasure is recorded, but its keys are not destroyed yet: {0}; repeat the command, or restart the node"
    )]
    Destroy(#[from] DestroyError),
    /// The note cannot be written.
    #[error("{0}")]
    Journal(JournalError),
    /// The journal can't be opened.
    #[error(transparent)]
    Open(#[from] JournalOpenError),
    /// The node's state cannot be rebuilt from the journal, so no note can be written.
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    /// The node's keys cannot be loaded.
    #[error(transparent)]
    Key(#[from] NodeKeysError),
    /// The data directory belongs to a cluster member that is not running.
    #[error(
        "this is a cluster member, which erases only through its leader; start it, or use another member"
    )]
    Member,
    /// The degree is neither `redact` nor `forget`.
    #[error("invalid degree {0:?}; expected redact or forget")]
    Degree(String),
}

impl EraseError {
    /// Whether a running node holds the journal. If so, send the request to that node instead.
    pub const fn is_in_use(&self) -> bool {
        matches!(self, Self::Open(JournalOpenError::InUse { .. }))
    }

    fn refusal(&self) -> Refusal {
        let status = match self {
            Self::Find(FindError::Missing(_)) => Status::NOT_FOUND,
            Self::Find(FindError::Open(_) | FindError::Ambiguous { .. } | FindError::Note(_))
            | Self::Named(_)
            | Self::Degree(_)
            | Self::Name(_) => Status::BAD_REQUEST,
            Self::Destroy(_) | Self::Journal(JournalError::Full) => Status::STORAGE_FULL,
            Self::Journal(JournalError::NoDescriptor) | Self::InnerCall(_) => Status::UNAVAILABLE,
            _ => Status::INTERNAL_ERROR,
        };
        Refusal::new(status, self.to_string())
    }
}

/// Keeps a commit small: the index takes a commit's rows at once, and reading one entry reads its
/// whole commit.
const NOTES_PER_COMMIT: usize = 128;
