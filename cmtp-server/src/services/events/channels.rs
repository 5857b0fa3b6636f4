//! Event channels: `0xEW:CHANNEL` publishes, `0xE:CHANNEL` follows. See
//! `cmtp-spec/spec/29-events.md`.

use std::sync::Arc;

use cmtp_codec::journal::{Erasure, Record};
use cmtp_codec::{Digest, Field, Fqmn, Layer};
use cmtp_spec::{FieldIndex, Opcode, Status};
use futures::stream;
use tokio::sync::watch;

use crate::refusal::Refusal;
use crate::services::events::beginning::{self, Beginning, FROM};
use crate::services::events::changes::Feeds;
use crate::services::events::groups::{self, Change, GROUP, Groups};
use crate::services::events::implied::is_feed;
use crate::services::events::lines::{Event, Lines};
use crate::services::events::options;
use crate::services::events::position::{History, Times};
use crate::services::fields::{VERB, text};
use crate::services::iam::standing::Standing;
use crate::services::order::{Command, Decision, View, behind, done, key, unreadable};
use crate::services::service::{Call, Reply};
use crate::services::state::Rows;
use crate::share::pot::{Account, Portion};
use crate::storage::index::Row;
use crate::storage::journal::Follower;
use crate::weak_map::WeakMap;

/// The channel service. Each event gets the next sequence number of its channel.
#[derive(Clone)]
pub(crate) struct Channels {
    /// Also tracks the sequence numbers of erased events.
    rows: Rows,
    journal: Follower,
    lines: Arc<Lines>,
    feeds: Arc<Feeds>,
    /// One signal for each channel that has followers, so that a write wakes only those.
    signals: Arc<WeakMap<String, watch::Sender<()>>>,
    groups: Groups,
}

/// A write that publishes one event.
struct Publish {
    channels: Channels,
    channel: String,
}

/// Tells a follower that its channel has a new event, or that a group's events were settled.
pub(super) struct Signal {
    pub(super) changes: watch::Receiver<()>,
    _sender: Arc<watch::Sender<()>>,
}

/// A follower's position in a channel.
struct Tail {
    channels: Channels,
    channel: String,
    next: u64,
    signal: Signal,
    account: Arc<Account>,
}

impl Channels {
    pub(crate) fn new(rows: Rows, journal: Follower) -> Self {
        let lines = Arc::new(Lines::new(journal.clone()));
        let feeds = Arc::new(Feeds::new(journal.clone()));
        Self { rows, journal, lines, feeds, signals: Arc::default(), groups: Groups::default() }
    }

    pub(super) const fn lines(&self) -> &Arc<Lines> {
        &self.lines
    }

    pub(crate) const fn journal(&self) -> &Follower {
        &self.journal
    }

    pub(crate) const fn rows(&self) -> &Rows {
        &self.rows
    }

    pub(crate) const fn groups(&self) -> &Groups {
        &self.groups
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

    /// Parses a write into a command for the sequencer.
    pub(crate) fn command(&self, call: &Call<'_>) -> Result<Box<dyn Command>, Refusal> {
        if call.args().is_some() {
            let detail = "an event is the body of its request; send it with --data";
            return Err(Refusal::new(Status::BAD_REQUEST, detail));
        }
        if let Some(verb) = text(call.origin, VERB)? {
            return Ok(Box::new(Change::read(self, call, verb)?));
        }
        let channel = key(call.target);
        // [EVT-9] The event would be unreadable.
        if channel == AUDIT {
            let detail = "the channel audit is the node's own; publish on another channel";
            return Err(Refusal::new(Status::BAD_REQUEST, detail));
        }
        Ok(Box::new(Publish { channels: self.clone(), channel }))
    }

    /// Serves a read. A stream charges its memory to the address of `budget`.
    pub(crate) fn read(
        &self,
        call: &Call<'_>,
        standing: &Standing,
        room: &Portion<'_>,
    ) -> Result<Reply, Refusal> {
        options::check(call)?;
        if is_feed(call.target) {
            return self.feeds.follow(call, standing.clone(), room);
        }
        if let Some(group) = text(call.origin, GROUP)? {
            return self.group(call, group, room);
        }
        match text(call.origin, VERB)? {
            None => self.follow(call, room),
            Some("groups") => self.list_groups(call, standing),
            Some(other) => {
                let detail =
                    format!("a channel is read with the verb groups, or none, not {other:?}");
                Err(Refusal::new(Status::BAD_REQUEST, detail))
            }
        }
    }

    fn follow(&self, call: &Call<'_>, room: &Portion<'_>) -> Result<Reply, Refusal> {
        let channel = key(call.target);
        let last = self.last(&View::durable(self.rows.index()), &channel)?;
        let from = Beginning::read(call.origin, FROM)?;
        let next = from.map_or(Ok(last + 1), |from| self.begin(&channel, last, from))?.max(1);
        let times = |sequence| self.times(&channel, sequence);
        let history = History { journal: &self.journal, last, times: &times };
        let start = history.start(call.origin, next)?;
        let (signal, account) = (self.watch(&channel), Arc::clone(room.account()));
        let tail = Tail { channels: self.clone(), channel, next, signal, account };
        let lines = self.lines.send(stream::try_unfold(tail, Tail::events), room);
        Ok(start.reply(lines))
    }

    /// Returns the sequence number of the newest event, or 0 if there is none.
    pub(crate) fn last(&self, view: &View<'_>, channel: &str) -> Result<u64, Refusal> {
        let last = view.get(&newest(channel))?.and_then(|last| last.try_into().ok());
        let erased = self.rows.erased(view, &erased_in(channel))?.unwrap_or_default();
        if let Some(last) = last {
            return Ok(u64::from_be_bytes(last).max(erased));
        }
        let (mut last, rows) = (erased.max(self.expired(view, channel)?), events(channel));
        // An event that was published while the last one was being removed lost its `newest` row in
        // that removal.
        while view.get(&[&rows[..], &(last + 1).to_be_bytes()].concat())?.is_some() {
            last += 1;
        }
        Ok(last)
    }

    /// [RET-4] Returns the sequence number up to which all events have expired.
    pub(crate) fn expired(&self, view: &View<'_>, channel: &str) -> Result<u64, Refusal> {
        Ok(self.rows.erased(view, &expired_in(channel))?.unwrap_or_default())
    }

    /// Resolves `from` to a sequence number, in a channel whose newest event is `last`.
    pub(crate) fn begin(&self, channel: &str, last: u64, from: Beginning) -> Result<u64, Refusal> {
        let (view, rows) = (View::durable(self.rows.index()), events(channel));
        from.number((self.expired(&view, channel)? + 1, last + 1), |sequence| {
            if let Some(times) = self.times(channel, sequence)? {
                return Ok(times.published);
            }
            // An event that left no trace counts with the time of the next one.
            let from = [&rows[..], &sequence.to_be_bytes()].concat();
            let found = view.first(&from..&behind(rows.clone()))?;
            let entry = found.and_then(|(_, entry, _)| entry);
            entry.map_or(Ok(u64::MAX), |entry| beginning::time_of(&self.journal, entry))
        })
    }

    /// Returns the times of an event, or `None` if it has expired or does not exist.
    fn times(&self, channel: &str, sequence: u64) -> Result<Option<Times>, Refusal> {
        let view = View::durable(self.rows.index());
        let time_of = |entry| beginning::time_of(&self.journal, entry);
        let row = view.first_of(&[&events(channel)[..], &sequence.to_be_bytes()].concat())?;
        if let Some((_, Some(entry), _)) = row {
            return Ok(Some(Times { published: time_of(entry)?, erased: None }));
        }
        let Some(note) = self.rows.erasure(&view, &erased_in(channel), sequence)? else {
            return Ok(None);
        };
        let note = self.journal.piece(note).map_err(|error| unreadable(&error))?;
        Ok(Some(Times {
            published: published_at(&self.journal, &note)?,
            erased: Some(note.entry.time),
        }))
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
            .range(&from..&behind(rows), max.min(PAGE))
            .map_err(|error| unreadable(&error))?;
        let numbered = found
            .iter()
            .filter_map(|(row, kept)| Some((u64::from_be_bytes(*row.last_chunk()?), kept.entry)));
        let found: Vec<_> = numbered.collect();
        // [EVT-1] An erased event still occupies its sequence number.
        let end = match found.first() {
            Some(&(sequence, _)) => sequence,
            None => self.rows.erased(&view, &erased_in(channel))?.map_or(0, |erased| erased + 1),
        };
        let first = if next < end { next.max(self.expired(&view, channel)? + 1) } else { next };
        for sequence in first..end {
            if let Some(entry) = self.rows.erasure(&view, &erased_in(channel), sequence)? {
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

impl Tail {
    /// [EVT-2] Waits for the next events. The index contains only durable ones.
    async fn events(mut self) -> Result<Option<(Vec<Event>, Self)>, Refusal> {
        loop {
            self.signal.changes.mark_unchanged();
            let events =
                self.channels.events(&self.channel, self.next, PAGE, &self.account).await?;
            if let Some(last) = events.last() {
                self.next = last.sequence + 1;
                return Ok(Some((events, self)));
            }
            // The signal owns its sender.
            let _never_closed = self.signal.changes.changed().await;
        }
    }
}

impl Command for Publish {
    fn decide(&self, view: &View<'_>, _now: u64) -> Result<Decision, Refusal> {
        // [EVT-1] Each event gets the next sequence number.
        let sequence = self.channels.last(view, &self.channel)? + 1;
        let fields = vec![Field::number(FieldIndex::SEQUENCE, sequence)];
        let reply = Reply { fields, ..Reply::empty(Status::CREATED) };
        Ok(Decision { reply, rows: rows(&self.channel, sequence) })
    }

    fn recorded(&self, _entry: u64) {
        self.channels.changed(&self.channel);
    }
}

/// Returns the index rows of a publication or group write during journal replay.
pub(crate) fn replay(kept: &Rows, piece: &Record) -> Vec<Row> {
    let event = published(piece).map(|(channel, sequence, _)| rows(&channel, sequence));
    event.unwrap_or_else(|| groups::replay(kept, piece))
}

/// Returns the channel, sequence number and origin layer if `piece` published an event.
pub(super) fn published(piece: &Record) -> Option<(String, u64, Layer)> {
    let (origin, serve) = done(piece, Opcode::EW)?;
    let sequence = serve.number(FieldIndex::SEQUENCE)?;
    let target = Fqmn::parse_target(origin.text(FieldIndex::TARGET)?).ok()?;
    Some((key(&target), sequence, origin))
}

/// [EVT-1] Returns the publication time of the event that an erasure note names.
fn published_at(journal: &Follower, note: &Record) -> Result<u64, Refusal> {
    let entry = Erasure::read(note).and_then(|erasure| erasure.pieces.first().copied());
    entry.map_or(Ok(note.entry.time), |entry| beginning::time_of(journal, entry))
}

/// Returns the rows that index an event and mark it as the newest of its channel.
fn rows(channel: &str, sequence: u64) -> Vec<Row> {
    let number = sequence.to_be_bytes();
    let event = Row { key: [&events(channel)[..], &number].concat(), value: Some(Vec::new()) };
    vec![event, Row { key: newest(channel), value: Some(number.to_vec()) }]
}

/// Returns the tombstone of an erased event (channel hash and sequence number) and the changes that
/// remove it from the index.
pub(crate) fn erase(rows: &Rows, piece: &Record) -> Option<((Digest, u64), Vec<Row>)> {
    let (channel, sequence, _) = published(piece)?;
    Some(((rows.hash(&erased_in(&channel)), sequence), removed(rows, &channel, sequence)))
}

/// Like [`erase`], for an expired event.
pub(crate) fn expire(rows: &Rows, piece: &Record) -> Option<((Digest, u64), Vec<Row>)> {
    let (channel, sequence, _) = published(piece)?;
    Some(((rows.hash(&expired_in(&channel)), sequence), removed(rows, &channel, sequence)))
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
fn erased_in(channel: &str) -> String {
    format!("{channel}\0")
}

/// Like [`erased_key`], for expired events.
fn expired_in(channel: &str) -> String {
    format!("{channel}\0\0")
}

fn events(channel: &str) -> Vec<u8> {
    [&[EVENTS], channel.as_bytes(), &[0]].concat()
}

fn newest(channel: &str) -> Vec<u8> {
    [&[LAST], channel.as_bytes()].concat()
}

/// Maximum number of events per read. Each read waits for a runtime that may be busy.
const PAGE: usize = 256;
/// Reserved name of the channel on which the node streams its journal.
const AUDIT: &str = "audit";
/// Key prefixes of the event rows in the index.
const EVENTS: u8 = b'v';
const LAST: u8 = b'w';
