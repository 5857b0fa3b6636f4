//! Stored events: their index rows, lookup by sequence number, and signals for followers.

use std::sync::Arc;

use cmtp_codec::Digest;
use cmtp_codec::journal::{Erasure, Record};
use cmtp_server_core::service::order::{View, prefix_end, unreadable};
use cmtp_server_store::index::Row;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Account;
use cmtp_server_store::weak_map::WeakMap;
use tokio::sync::watch;

use crate::events::gaps::Gaps;
use crate::events::lines::{Event, Lines};
use crate::events::publication::published;
use crate::events::start_point::{self, StartPoint};
use crate::state::Rows;

/// The events of all channels. Clones share the same state.
#[derive(Clone)]
pub(super) struct EventStore {
    /// Also tracks the sequence numbers of erased events.
    rows: Rows,
    journal: Follower,
    lines: Arc<Lines>,
    /// One signal for each channel that has followers, so that a write wakes only those.
    signals: Arc<WeakMap<String, watch::Sender<()>>>,
}

/// Tells a follower that its channel has a new event, or that a group's events were settled.
pub(super) struct Signal {
    pub(super) changes: watch::Receiver<()>,
    _sender: Arc<watch::Sender<()>>,
}

impl EventStore {
    pub(super) fn new(rows: Rows, journal: Follower) -> Self {
        let lines = Arc::new(Lines::new(journal.clone()));
        Self { rows, journal, lines, signals: Arc::default() }
    }

    pub(super) const fn lines(&self) -> &Arc<Lines> {
        &self.lines
    }

    pub(super) const fn journal(&self) -> &Follower {
        &self.journal
    }

    pub(super) const fn rows(&self) -> &Rows {
        &self.rows
    }

    /// Wakes the followers of a channel.
    pub(super) fn changed(&self, channel: &str) {
        if let Some(sender) = self.signals.get(channel) {
            sender.send_replace(());
        }
    }

    pub(super) fn watch(&self, channel: &str) -> Signal {
        let sender = self.signals.get_or_insert_with(channel.to_owned(), Default::default);
        Signal { changes: sender.subscribe(), _sender: sender }
    }

    /// Returns the sequence number of the newest event, or 0 if there is none.
    pub(super) fn last(&self, view: &View<'_>, channel: &str) -> Result<u64, Refusal> {
        let last = view.get(&newest(channel))?.and_then(|last| last.try_into().ok());
        let erased = self.rows.erased(view, &erased_key(channel))?.unwrap_or_default();
        if let Some(last) = last {
            return Ok(u64::from_be_bytes(last).max(erased));
        }
        let (mut last, rows) = (erased.max(self.expired(view, channel)?), events(channel));
        // An event that was published while the last one was being removed lost its `newest` row in
        // that removal.
        let after = |last: u64| [&rows[..], &(last + 1).to_be_bytes()].concat();
        while let Some((row, ..)) = view.first(&after(last)..&prefix_end(rows.clone()))?
            && let Some(number) = row.last_chunk()
        {
            last = u64::from_be_bytes(*number);
        }
        Ok(last)
    }

    /// [RET-4] Returns the sequence number up to which all events have expired.
    pub(super) fn expired(&self, view: &View<'_>, channel: &str) -> Result<u64, Refusal> {
        last_expired(&self.rows, view, channel)
    }

    /// Resolves `from` to a sequence number, in a channel whose newest event is `last`.
    pub(super) fn resolve_start(
        &self,
        channel: &str,
        last: u64,
        from: StartPoint,
    ) -> Result<u64, Refusal> {
        let (view, rows) = (View::durable(self.rows.index()), events(channel));
        from.number(self.expired(&view, channel)? + 1..last + 1, |sequence| {
            if let Some(time) = self.time(channel, sequence)? {
                return Ok(time);
            }
            // An event that left no trace counts with the time of the next one.
            let from = [&rows[..], &sequence.to_be_bytes()].concat();
            let found = view.first(&from..&prefix_end(rows.clone()))?;
            let entry = found.and_then(|(_, entry, _)| entry);
            entry.map_or(Ok(u64::MAX), |entry| start_point::time_of(&self.journal, entry))
        })
    }

    /// Returns the time of an event's publication, or `None` if it has expired or does not exist.
    pub(super) fn time(&self, channel: &str, sequence: u64) -> Result<Option<u64>, Refusal> {
        let view = View::durable(self.rows.index());
        let row =
            view.first_with_prefix(&[&events(channel)[..], &sequence.to_be_bytes()].concat())?;
        if let Some((_, Some(entry), _)) = row {
            return Ok(Some(start_point::time_of(&self.journal, entry)?));
        }
        let Some(note) = self.rows.erasure(&view, &erased_key(channel), sequence)? else {
            return Ok(None);
        };
        let note = self.journal.piece(note).map_err(|error| unreadable(&error))?;
        let first = Erasure::read(&note).and_then(|it| it.pieces.first().copied());
        if first.is_some_and(|it| self.journal.base().is_pruned(it)) {
            return Ok(None);
        }
        Ok(Some(published_at(&self.journal, &note)?))
    }

    /// Returns up to `max` consecutive events, starting with the first one at or after `next`.
    pub(super) async fn events(
        &self,
        channel: &str,
        next: u64,
        max: usize,
        account: &Arc<Account>,
    ) -> Result<Vec<Event>, Refusal> {
        let view = View::durable(self.rows.index());
        let rows = events(channel);
        let from = [&rows[..], &next.to_be_bytes()].concat();
        let found = self
            .rows
            .index()
            .range(&from..&prefix_end(rows), max.min(PAGE))
            .map_err(|error| unreadable(&error))?;
        let numbered = found.iter().filter_map(|(row, stored)| {
            Some((u64::from_be_bytes(*row.last_chunk()?), stored.entry))
        });
        let found: Vec<_> = numbered.collect();
        // [EVT-1] An erased event still occupies its sequence number.
        let end = match found.first() {
            Some(&(sequence, _)) => sequence,
            None => self.rows.erased(&view, &erased_key(channel))?.map_or(0, |erased| erased + 1),
        };
        let mut missing = Vec::new();
        if next < end {
            let first = next.max(self.expired(&view, channel)? + 1);
            missing = gaps(&self.rows, channel)?.runs(first..=end - 1);
        }
        for sequence in missing.into_iter().flatten() {
            if let Some(entry) = self.rows.erasure(&view, &erased_key(channel), sequence)? {
                let journal = self.journal.clone();
                let time = move |note: &Record| published_at(&journal, note);
                let time = self.journal.decode(entry, Some(account), time).await;
                let time = time.map_err(|error| unreadable(&error))??;
                return Ok(vec![Event::erased(sequence, time)]);
            }
        }
        let Some(run) = found.chunk_by(|before, next| before.0 + 1 == next.0).next() else {
            return Ok(Vec::new());
        };
        let entries: Vec<u64> = run.iter().map(|(_, entry)| *entry).collect();
        self.lines.events(end, &entries, account).await
    }
}

/// [EVT-1] Returns the publication time of the event that an erasure note names.
fn published_at(journal: &Follower, note: &Record) -> Result<u64, Refusal> {
    let entry = Erasure::read(note).and_then(|erasure| erasure.pieces.first().copied());
    entry.map_or(Ok(note.entry.time), |entry| start_point::time_of(journal, entry))
}

/// Returns the rows that index an event and mark it as the newest of its channel.
pub(super) fn rows(channel: &str, sequence: u64) -> Vec<Row> {
    let number = sequence.to_be_bytes();
    let event = Row { key: [&events(channel)[..], &number].concat(), value: Some(Vec::new()) };
    vec![event, Row { key: newest(channel), value: Some(number.to_vec()) }]
}

/// Returns the tombstone of an erased event (channel hash and sequence number) and the changes that
/// remove it from the index.
pub fn erase(rows: &Rows, piece: &Record) -> Option<((Digest, u64), Vec<Row>)> {
    let (channel, sequence, _) = published(piece)?;
    Some(((rows.hash(&erased_key(&channel)), sequence), removed(rows, &channel, sequence)))
}

/// Like [`erase`], for an expired event.
pub(crate) fn expire(rows: &Rows, piece: &Record) -> Option<((Digest, u64), Vec<Row>)> {
    let (channel, sequence, _) = published(piece)?;
    Some(((rows.hash(&expired_key(&channel)), sequence), removed(rows, &channel, sequence)))
}

/// Returns the sequence number of the newest expired event, or 0 if there is none.
pub(super) fn last_expired(rows: &Rows, view: &View<'_>, channel: &str) -> Result<u64, Refusal> {
    Ok(rows.erased(view, &expired_key(channel))?.unwrap_or_default())
}

/// [LOG-33] Returns the numbers that a channel skips, between its last event before a restore and the floor.
pub(super) fn gaps(rows: &Rows, channel: &str) -> Result<Gaps, Refusal> {
    let mut gaps = Gaps::default();
    let mut last = u64::MAX;
    for floor in rows.floors()?.iter().map(|floor| floor.number) {
        // Restores with no event between them make one gap.
        if floor >= last {
            continue;
        }
        let end = [&events(channel)[..], &(floor + 1).to_be_bytes()].concat();
        let row = rows.index().last(&events(channel)..&end).map_err(|error| unreadable(&error))?;
        let stored = row.and_then(|row| row.last_chunk().copied()).map_or(0, u64::from_be_bytes);
        let erased = rows.erased_up_to(&erased_key(channel), floor)?;
        last = stored.max(erased).max(rows.erased_up_to(&expired_key(channel), floor)?);
        gaps.prepend(last + 1..=floor);
    }
    Ok(gaps)
}

/// Returns the changes that remove an event from the index.
fn removed(rows: &Rows, channel: &str, sequence: u64) -> Vec<Row> {
    let is_last = rows
        .index()
        .get(&newest(channel))
        .is_ok_and(|last| last.is_some_and(|last| last.value == sequence.to_be_bytes()));
    let removed = [&events(channel)[..], &sequence.to_be_bytes()].concat();
    let removed = [Some(removed), is_last.then(|| newest(channel))].into_iter().flatten();
    removed.map(|key| Row { key, value: None }).collect()
}

/// Returns the State key that tracks a channel's erased events. No key of a value contains a zero
/// byte, so the two cannot collide.
fn erased_key(channel: &str) -> String {
    format!("{channel}\0")
}

/// Like [`erased_key`], for expired events.
fn expired_key(channel: &str) -> String {
    format!("{channel}\0\0")
}

fn events(channel: &str) -> Vec<u8> {
    [&[EVENTS], channel.as_bytes(), &[0]].concat()
}

fn newest(channel: &str) -> Vec<u8> {
    [&[LAST], channel.as_bytes()].concat()
}

/// Maximum number of events per read. Each read waits for a runtime that may be busy.
pub(super) const PAGE: usize = 256;
/// Key prefixes of the event rows in the index.
const EVENTS: u8 = b'v';
const LAST: u8 = b'w';
