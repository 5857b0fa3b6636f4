//! The request pipeline's interface to storage: the journal, the table of known writes, and
//! callers' quotas.

use std::io;
use std::net::Ipv6Addr;
use std::sync::Arc;

use bytes::BytesMut;
use cmtp_base::entropy;
use cmtp_codec::journal::{Masked, MaskedDigest, Record, RecordError, read_links};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Chain, Core, Digest, Entry, Layer, Link, PublicKey, Receipt, RedactedLayer};
use cmtp_spec::{EntryFlags, EntryType, JournalMode, LayerFlags, Opcode, Status, Step};

use crate::clock;
use crate::journal::{
    Draft, Journal, JournalError, JournalOpenError, ReadError, Recorded, caller_and_origin, hide,
    unfinished,
};
use crate::quota::{Payer, Quota};
use crate::refusal::{Refusal, mark_cut_write, mark_dispatched};
use crate::writes::{self, Claim, Claimed, Writes};

/// The journal, together with write deduplication and quotas.
pub struct Ledger {
    pub journal: Arc<Journal>,
    pub writes: Arc<Writes>,
    pub quota: Quota,
    /// Set if this log follows another. Until this time, in microseconds since 1970, a write may
    /// arrive that was already executed but whose record was lost.
    no_writes_until: Option<u64>,
    /// Whether that time applies to first attempts too.
    is_paused: bool,
}

/// The reason that one entry does not have the whole response to a write.
#[derive(Clone, Copy)]
pub enum Incomplete {
    Streamed,
    Withheld,
}

impl Ledger {
    /// Creates a ledger. `no_writes_until`, in microseconds since 1970, is for a log that follows
    /// another whose last entries may be lost.
    pub const fn new(
        journal: Arc<Journal>,
        writes: Arc<Writes>,
        quota: Quota,
        no_writes_until: Option<u64>,
    ) -> Self {
        Self { journal, writes, quota, no_writes_until, is_paused: false }
    }

    /// Sets whether first attempts of writes wait after a restore, like retried ones.
    pub const fn pausing(mut self, is_paused: bool) -> Self {
        self.is_paused = is_paused;
        self
    }

    /// Returns whether all writes are rejected at `now`.
    pub fn is_paused(&self, now: u64) -> bool {
        self.is_paused && self.no_writes_until.is_some_and(|until| now < until)
    }

    /// Journals a piece of a caller's message, and charges it to the caller's networks.
    pub fn record(
        &self,
        payer: &Payer,
        draft: Draft,
    ) -> impl Future<Output = Result<Recorded, JournalError>> {
        self.charge(payer, draft.size(), self.journal.record(draft))
    }

    /// Like [`Self::record`], for a single-piece message whose index is not needed.
    pub fn receipt(
        &self,
        payer: &Payer,
        draft: Draft,
    ) -> impl Future<Output = Result<Receipt, JournalError>> {
        self.charge(payer, draft.size(), self.journal.receipt(draft))
    }

    /// [JRN-21] Charges `bytes` to the payer's quota once `recording` has succeeded.
    pub async fn charge<T>(
        &self,
        payer: &Payer,
        bytes: usize,
        recording: impl Future<Output = Result<T, JournalError>>,
    ) -> Result<T, JournalError> {
        let recorded = recording.await?;
        self.quota.count(payer, bytes, clock::now());
        Ok(recorded)
    }

    /// Journals one of the node's own notes.
    pub async fn note(&self, entry_type: EntryType, content: &[u8]) -> Result<(), RebuildError> {
        self.journal.record(Draft::note(entry_type, content)?).await?;
        Ok(())
    }

    /// Journals a summary of rejected requests. Uses mode `async`, because nothing depends on it.
    pub async fn note_refusals(&self, text: &str) -> Result<(), RebuildError> {
        let note = Draft::note(EntryType::SUMMARY, text.as_bytes())?;
        self.journal.record(Draft { mode: JournalMode::ASYNC, is_urgent: false, ..note }).await?;
        Ok(())
    }

    /// Returns the seconds that a write must wait if its id may already have been executed. The
    /// record of that execution may have been lost in a restore, or dropped while the clock was
    /// ahead.
    pub fn writes_after(&self, message_id: &[u8; 16], now: u64) -> Option<u64> {
        let wait = |until| writes::wait(until, writes::id_time(message_id), now);
        // Dropped ids are about to be read again, so the client should retry and not give up.
        let for_dropped = wait(self.writes.forgotten())
            .map(|seconds| if self.writes.is_recall_due(now) { 1 } else { seconds });
        wait(self.no_writes_until.unwrap_or(0)).max(for_dropped)
    }

    /// Returns a warning for the operator while writes are rejected.
    pub fn wait(&self, now: u64) -> Option<String> {
        if let Some(seconds) = writes::wait(self.writes.forgotten(), now, now) {
            return Some(format!(
                "retried writes are rejected for {}, because the node dropped write ids while the \
                 clock was ahead; if the clock is correct now and this persists, stop the node, \
                 delete the file `index` in its data directory, and restart it",
                more_minutes(seconds)
            ));
        }
        let remaining = more_minutes(writes::wait(self.no_writes_until?, now, now)?);
        let effect = match self.is_paused {
            true => format!("all writes are rejected for {remaining}"),
            false => {
                format!("retried writes are rejected for {remaining}, except those of HTTP clients")
            }
        };
        Some(format!("the data was restored from a backup: {effect}"))
    }

    /// [JRN-21] Returns the error for this payer if one of its networks has used up its journal
    /// quota.
    pub fn over_quota(&self, payer: &Payer, now: u64) -> Option<Refusal> {
        self.quota.check(payer, now)?;
        // Measure again: space may have been freed since the last WAL rotation, and none happens
        // while all requests are rejected.
        self.journal.reserve().measure();
        self.quota.check(payer, now)
    }

    /// Returns a warning for the operator if a caller recently exceeded its quota.
    pub fn trouble(&self) -> Option<String> {
        self.quota.warning()
    }

    /// Closes a message that has no final seal because of a crash or a full disk. Returns all of
    /// its entries.
    pub async fn close_message(&self, pieces: &[u64]) -> Result<Vec<u64>, RebuildError> {
        // The record of a write lists only its intent, even if segments followed.
        let mut pieces = pieces.to_vec();
        if let [begin] = pieces[..] {
            let segments = unfinished::segments(self.writes.index(), begin)?;
            pieces.extend(segments.into_iter().filter(|at| *at != begin));
        }
        let recorded = loop {
            match self.try_close(&pieces).await {
                // The node's keys were replaced in the meantime, so retry.
                Err(RebuildError::Journal(JournalError::OtherKey)) => {}
                closed => break closed?,
            }
        };
        pieces.push(recorded);
        Ok(pieces)
    }

    /// Returns why the recorded response to a write cannot be sent again. `pieces` ends with its outcome.
    ///
    /// Returns `None` if the entry is erased or unreadable, which the caller finds out next.
    pub fn incomplete(&self, pieces: &[u64]) -> Option<Incomplete> {
        let [_intent, .., outcome] = *pieces else { return None };
        let piece = self.journal.piece(outcome).ok()?;
        let mut links = read_links(piece.hidden.content(&piece.entry.seal)?, 1).ok()?;
        super::withheld_secrets::restore(&mut links);
        if links.iter().any(|link| link.step() == Step::SEGMENT) {
            return Some(Incomplete::Streamed);
        }
        let mut layers = links.iter().filter_map(Link::layer);
        layers.any(|it| !it.is_complete()).then_some(Incomplete::Withheld)
    }

    /// [IDM-2] Closes the writes whose outcome could not be journalled, once the journal accepts
    /// entries again. Returns the forwarded ones with their intents, which must be resumed instead.
    pub async fn close_unclosed(&self) -> Vec<(Claimed, u64)> {
        let mut forwards = Vec::new();
        if self.journal.condition().shortage().is_some() {
            return forwards;
        }
        for (claimed, pieces) in self.writes.take_unclosed() {
            if let Some((intent, _)) = self.open_forward(&pieces) {
                forwards.push((claimed, intent));
                continue;
            }
            // Dropping the remaining claims requeues them for the next call.
            if self.close_write(claimed, &pieces).await.is_err() {
                break;
            }
        }
        forwards
    }

    /// Returns the intent of a forwarded write that can be sent again, if `pieces` are one.
    pub fn open_forward(&self, pieces: &[u64]) -> Option<(u64, Record)> {
        let [intent] = *pieces else { return None };
        let piece = self.journal.piece(intent).ok()?;
        // [MSH-21] The lost part of a restored journal may have closed the write as `no-effect`.
        let id_time = writes::id_time(&piece.entry.message_id);
        let is_restored = self.no_writes_until.is_some_and(|until| id_time <= until);
        let is_open = (piece.entry.entry_type, piece.entry.opcode)
            == (EntryType::INTENT, Opcode::PW)
            && !is_restored
            && has_whole_request(&piece)
            && unfinished::segments(self.writes.index(), intent).ok()?.is_empty();
        is_open.then_some((intent, piece))
    }

    /// [MSH-21] Queues an interrupted message for [`Self::close_unclosed`] if it is a forwarded
    /// write that can be sent again, and returns whether it is.
    pub fn reopen_forward(&self, pieces: &[u64]) -> bool {
        self.open_forward(pieces).is_some() && self.reopen_write(pieces)
    }

    /// [JRN-6] Like [`Self::reopen_forward`], for any write that has an intent and no outcome.
    pub fn reopen_write(&self, pieces: &[u64]) -> bool {
        let claim = || {
            let piece = self.journal.piece(*pieces.first()?).ok();
            let piece = piece.filter(|it| it.entry.entry_type == EntryType::INTENT)?;
            let (caller, origin) = caller_and_origin(&piece)?;
            self.writes
                .claim(caller, Ipv6Addr::UNSPECIFIED.into(), piece.entry.message_id, origin)
                .ok()
        };
        // Dropping the claim queues the write.
        matches!(claim(), Some(Claim::Unknown(..)))
    }

    /// [IDM-3] Drops the records of writes whose ids have expired, and restores those that a wrong
    /// clock dropped.
    pub async fn forget_writes(&self) {
        let writes = Arc::clone(&self.writes);
        let journal = Arc::clone(&self.journal);
        let dropping = tokio::task::spawn_blocking(move || {
            writes.recall(&journal, clock::now())?;
            writes.drop_expired(clock::now())
        });
        if let Ok(Err(error)) = dropping.await {
            tracing::warn!(%error, "cannot drop or restore the records of old writes");
        }
    }

    /// [IDM-2] Closes a write that was dispatched, as `pieces` record, but has no outcome. The
    /// closed message becomes the write's record.
    pub async fn close_write(
        &self,
        claimed: Claimed,
        pieces: &[u64],
    ) -> Result<Vec<u64>, JournalError> {
        let closed = self.close_message(pieces).await;
        let warn = |error: &_| tracing::warn!(%error, "cannot close a write of unknown outcome");
        match closed.inspect_err(warn) {
            Ok(closed) => {
                claimed.settled();
                Ok(closed)
            }
            Err(RebuildError::Journal(error)) => Err(error),
            Err(_unreadable) => {
                claimed.settled();
                Err(JournalError::Full)
            }
        }
    }

    /// Appends the closing entry. Reads only the last piece, which has everything needed, because a
    /// message may have many.
    async fn try_close(&self, pieces: &[u64]) -> Result<u64, RebuildError> {
        let missing = || ReadError::Io(io::ErrorKind::NotFound.into());
        let (begin, last) = pieces.first().copied().zip(pieces.last()).ok_or_else(missing)?;
        let piece = self.journal.piece(*last).map_err(ReadError::from)?;
        let core = last_core(&piece, begin == *last).map_err(ReadError::from)?;
        let key = self.journal.signing().layer_key().public();
        // [PRC-7] [JRN-8] The new layers follow the node's own, which are no later than their entry.
        // They ignore a later time from a peer's clock, because it would postdate the journal.
        let earliest = if core.actor == key { core.time } else { core.time.min(piece.entry.time) };
        let time = earliest.max(clock::now());
        let layer = |step| Ok::<_, RebuildError>(Layer::new(step, key, time, entropy::salt()?));
        let detail = "the node was interrupted before it knew the outcome of this request";
        let is_stream = piece.entry.entry_type == EntryType::SEGMENT;
        let is_write = piece.entry.opcode.name().is_some_and(|name| name.ends_with('W'));
        let is_forwarded = ForwardedTarget::is_opcode(piece.entry.opcode);
        let unchecked = Refusal::bad_response(detail);
        // [JRN-6] A duplex call may have input, and no response yet.
        let has_response =
            is_stream && (core.step != Step::INPUT || piece.entry.status != Status::NONE);
        let (last, entry_type, flags) = if is_stream && !has_response && !is_write {
            (
                Refusal::internal(detail).mark(layer(Step::SERVE)?),
                EntryType::EXCHANGE,
                EntryFlags(0),
            )
        } else if has_response && is_write {
            let (layer, flags) = mark_cut_write(layer(Step::SEGMENT)?, detail);
            (layer, EntryType::OUTCOME, flags)
        } else if has_response {
            let layer = layer(Step::SEGMENT)?.with_flag(LayerFlags::CUT);
            (layer, EntryType::EXCHANGE, EntryFlags::CUT)
        } else if is_forwarded {
            (unchecked.mark(layer(Step::ADMIT)?), EntryType::OUTCOME, EntryFlags::OUTCOME_UNKNOWN)
        } else {
            // [IDM-2] A crash between intent and outcome: `outcome-unknown`.
            let refusal = Refusal::internal(detail);
            let layer = mark_dispatched(layer(Step::SERVE)?, &refusal);
            (layer, EntryType::OUTCOME, EntryFlags::OUTCOME_UNKNOWN)
        };
        let mut layers = vec![last];
        if is_forwarded {
            // [MSH-19] [MSH-20] The check layer has no seal of the peer.
            let check = layer(Step::CHECK)?;
            layers.push(if is_write {
                mark_dispatched(check, &unchecked)
            } else {
                unchecked.mark(check)
            });
        }
        let unnamed = self.unnamed_masked(pieces, is_forwarded).take_field();
        if let Some(last) = layers.last_mut() {
            last.public.extend(unnamed);
        }
        let message = UnclosedMessage { begin, last: &piece.entry, core };
        let draft = closing(message, key, &layers, entry_type, flags)?;
        Ok(self.journal.record(draft).await?.index)
    }

    /// [WHD-9] Returns the digest of the MASKED frames after the last layer in `pieces` that could name them.
    fn unnamed_masked(&self, pieces: &[u64], is_forwarded: bool) -> MaskedDigest {
        let mut unnamed = Vec::new();
        for index in pieces.iter().rev() {
            let read = || {
                let piece = self.journal.piece(*index).ok()?;
                let (masked, frames) =
                    Masked::split(piece.hidden.content(&piece.entry.seal)?).ok()?;
                let links = read_links(frames, u32::from(piece.begin != *index)).ok()?;
                Some((masked, (0..piece.entry.layers).rev().zip(links.into_iter().rev())))
            };
            let Some((masked, mut links)) = read() else { break };
            let naming = links.find(|(number, link)| {
                MaskedDigest::is_named_in(is_forwarded, *number, link.step())
            });
            let is_later =
                |it: &Masked| naming.as_ref().is_none_or(|(number, _)| it.layer > *number);
            unnamed.extend(masked.into_iter().rev().filter(is_later));
            if naming.is_some() {
                break;
            }
        }
        let mut digest = MaskedDigest::default();
        unnamed.iter().rev().for_each(|frame| digest.push(frame));
        digest
    }
}

/// [WHD-13] Returns whether an intent has all of its request, which a masked one does not.
fn has_whole_request(intent: &Record) -> bool {
    let content = intent.hidden.content(&intent.entry.seal);
    content.is_some_and(|it| Masked::split(it).is_ok_and(|(masked, _)| masked.is_empty()))
}

/// Returns the core of a piece's last layer. `is_first` is whether the piece starts its message.
fn last_core(piece: &Record, is_first: bool) -> Result<Core, RecordError> {
    let cores = piece.hidden.cores(&piece.entry.seal).ok_or(RecordError::Erased)?;
    match read_links(cores, u32::from(!is_first))?.pop() {
        Some(Link::Core(last)) if last.core.number + 1 == piece.entry.layers => Ok(last.core),
        _ => Err(RecordError::OtherSeal),
    }
}

/// A message that has no final seal.
struct UnclosedMessage<'a> {
    /// Index of its first entry.
    begin: u64,
    /// Its last entry so far.
    last: &'a Entry,
    /// The core of its last layer.
    core: Core,
}

/// Builds the draft that closes a message with its final layers, sealed by `key`.
fn closing(
    UnclosedMessage { begin, last, core }: UnclosedMessage<'_>,
    key: PublicKey,
    layers: &[Layer],
    entry_type: EntryType,
    flags: EntryFlags,
) -> Result<Draft, RebuildError> {
    let mut chain = Chain::ending_with(core);
    let mut content = BytesMut::new();
    let mut cores = BytesMut::new();
    for layer in layers {
        chain.append(layer).map_err(RecordError::from).map_err(ReadError::from)?;
        layer.encode(&mut content);
        if let Some(core) = chain.core() {
            Link::Core(RedactedLayer { core: *core, signature: None }).encode(&mut cores);
        }
    }
    let seal = chain.seal(&key);
    Ok(Draft {
        mode: JournalMode::WAL,
        is_urgent: false,
        entry_type,
        opcode: last.opcode,
        flags,
        // [PRC-4] The status of the last layer whose status is not 0.
        status: layers
            .iter()
            .map(|it| it.status)
            .rfind(|it| *it != Status::NONE)
            .unwrap_or(last.status),
        layers: chain.length(),
        message_id: last.message_id,
        seal,
        sealed_by: Some(key),
        begin: Some(begin),
        hidden: hide(&cores, &content, &seal)?,
        not_before: layers.iter().map(|it| it.time).max().unwrap_or(0),
        rows: Vec::new(),
    })
}

/// An error rebuilding the node's state from the journal.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RebuildError {
    /// The journal cannot be read.
    #[error(transparent)]
    Open(#[from] JournalOpenError),
    /// The index cannot be read.
    #[error("index: {0}")]
    Index(#[from] io::Error),
    /// A message cannot be read.
    #[error("invalid message in the journal: {0}")]
    Read(#[from] ReadError),
    /// An entry cannot be written.
    #[error("{0}{advice}", advice = match .0 {
        JournalError::NotLeader | JournalError::Unknown => "",
        _ => "; free some space in the data directory",
    })]
    Journal(#[from] JournalError),
    /// The key of an entry that the index needs is damaged.
    #[error(
        "the key of journal entry {0} is damaged, so the node would serve outdated data; run \
         `cmtpd journal check --repair` with a backup, or accept the loss: start once with --follow-log"
    )]
    LostKey(u64),
    /// A revocation cannot be read.
    #[error(
        "cannot read revocation {0} in the journal, so the revoked credentials would be accepted; run `cmtpd journal check --repair` with a backup"
    )]
    Revocation(Digest),
    /// The system provides no random numbers.
    #[error(transparent)]
    Randomness(#[from] entropy::NoEntropy),
    /// Encryption failed.
    #[error("the crypto library failed to encrypt")]
    Encryption(#[from] aws_lc_rs::error::Unspecified),
}

/// Formats a remaining time, rounded up to whole minutes.
fn more_minutes(seconds: u64) -> String {
    match seconds.div_ceil(60) {
        1 => "1 more minute".to_owned(),
        minutes => format!("{minutes} more minutes"),
    }
}
