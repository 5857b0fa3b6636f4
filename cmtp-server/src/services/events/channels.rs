//! Channels: `0xEW:CHANNEL` publishes, `0xE:CHANNEL` follows. `cmtp-spec/spec/29-events.md`.

use std::collections::VecDeque;

use bytes::Bytes;
use cmtp_codec::journal::Record;
use cmtp_codec::{Digest, Field, Fqmn, Layer};
use cmtp_spec::{BusAuth, FieldIndex, Opcode, Status};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use serde_json::Value;
use tokio::sync::watch;

use crate::refusal::Refusal;
use crate::services::events::beginning::{self, Beginning};
use crate::services::events::groups::{self, Change, Groups};
use crate::services::events::line;
use crate::services::fields::{VERB, text};
use crate::services::order::{Command, Decision, View, behind, done, key, unreadable};
use crate::services::service::{Call, Reply, Service};
use crate::services::state::Rows;
use crate::storage::index::Row;
use crate::storage::journal::Follower;

/// The channels of a node: each event has the next number of its channel.
#[derive(Clone)]
pub(crate) struct Channels {
    /// They know the numbers of what was erased, too.
    rows: Rows,
    journal: Follower,
    /// Changes with each event that is durable, and with what a group says of one.
    published: watch::Sender<()>,
    groups: Groups,
}

/// An event that is to be published.
struct Publish {
    channels: Channels,
    channel: String,
}

/// An event as those who follow see it.
pub(crate) struct Event {
    pub(crate) sequence: u64,
    pub(crate) line: Value,
    /// What those have in common that are to be done one after the other.
    pub(crate) key: Option<String>,
}

/// Where a follower is.
struct Tail {
    channels: Channels,
    channel: String,
    next: u64,
    published: watch::Receiver<()>,
}

impl Channels {
    pub(crate) fn new(rows: Rows, journal: Follower) -> Self {
        Self { rows, journal, published: watch::Sender::new(()), groups: Groups::default() }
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

    /// Wakes all who follow.
    pub(crate) fn changed(&self) {
        self.published.send_replace(());
    }

    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.published.subscribe()
    }

    /// What a write is to the order of all.
    pub(crate) fn command(&self, call: &Call<'_>) -> Result<Box<dyn Command>, Refusal> {
        if call.args().is_some() {
            let detail = "an event is the body of its request; send it with --data";
            return Err(Refusal::new(Status::BAD_REQUEST, detail));
        }
        if let Some(verb) = text(call.origin, VERB)? {
            return Ok(Box::new(Change::read(self, call, verb)?));
        }
        Ok(Box::new(Publish { channels: self.clone(), channel: key(call.target) }))
    }

    fn follow(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        let channel = key(call.target);
        let last = self.last(&View::durable(self.rows.index()), &channel)?;
        let from = Beginning::read(call.origin, FROM)?;
        let from = from.map_or(Ok(last + 1), |from| self.begin(&channel, last, from))?;
        let tail =
            Tail { channels: self.clone(), channel, next: from.max(1), published: self.watch() };
        Ok(Reply::lines(futures::stream::unfold(tail, Tail::lines).boxed()))
    }

    /// The number of the newest event; 0 where there is none.
    pub(crate) fn last(&self, view: &View<'_>, channel: &str) -> Result<u64, Refusal> {
        let last = view.get(&newest(channel))?.and_then(|last| last.try_into().ok());
        let erased = self.rows.erased(view, &erased_in(channel))?.unwrap_or_default();
        if let Some(last) = last {
            return Ok(u64::from_be_bytes(last).max(erased));
        }
        let (mut last, rows) = (erased.max(self.expired(view, channel)?), events(channel));
        // Events that were published while the last one went lost their row `newest` with it.
        while view.get(&[&rows[..], &(last + 1).to_be_bytes()].concat())?.is_some() {
            last += 1;
        }
        Ok(last)
    }

    /// [RET-4] The number up to which all events expired.
    pub(crate) fn expired(&self, view: &View<'_>, channel: &str) -> Result<u64, Refusal> {
        Ok(self.rows.erased(view, &expired_in(channel))?.unwrap_or_default())
    }

    /// The number of the event that somebody wants to begin with, of a channel whose last is `last`.
    pub(crate) fn begin(&self, channel: &str, last: u64, from: Beginning) -> Result<u64, Refusal> {
        let (view, rows) = (View::durable(self.rows.index()), events(channel));
        from.number((1, last + 1), |sequence| {
            // What was erased has the time of what came behind it.
            let from = [&rows[..], &sequence.to_be_bytes()].concat();
            let found = view.first(&from..&behind(rows.clone()))?;
            let entry = found.and_then(|(_, entry, _)| entry);
            entry.map_or(Ok(u64::MAX), |entry| beginning::time_of(&self.journal, entry))
        })
    }

    /// The event with a number that was given already. Where `ahead` lacks it, so many are read from it on, and the others left there.
    pub(crate) async fn read(
        &self,
        channel: &str,
        sequence: u64,
        (ahead, count): (&mut VecDeque<Event>, usize),
    ) -> Result<Event, Refusal> {
        ahead.drain(..ahead.partition_point(|it| it.sequence < sequence));
        if ahead.front().is_none_or(|it| it.sequence != sequence) {
            *ahead = self.events(channel, sequence, count).await?.into();
        }
        // Its keys were destroyed, and nothing tells when.
        let gone = || Event { sequence, line: line::erased(sequence, 0), key: None };
        Ok(ahead.pop_front_if(|it| it.sequence == sequence).unwrap_or_else(gone))
    }

    /// The next event from `next` on, and those that follow it without a gap, `max` in all at most.
    async fn events(&self, channel: &str, next: u64, max: usize) -> Result<Vec<Event>, Refusal> {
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
        // [EVT-1] What was erased has its number.
        let end = match found.first() {
            Some(&(sequence, _)) => sequence,
            None => self.rows.erased(&view, &erased_in(channel))?.map_or(0, |erased| erased + 1),
        };
        let first = if next < end { next.max(self.expired(&view, channel)? + 1) } else { next };
        for sequence in first..end {
            if let Some(entry) = self.rows.erasure(&view, &erased_in(channel), sequence)? {
                let piece =
                    self.journal.read_piece(entry).await.map_err(|error| unreadable(&error))?;
                let line = line::erased(sequence, piece.entry.time);
                return Ok(vec![Event { sequence, line, key: None }]);
            }
        }
        let Some(run) = found.chunk_by(|before, next| before.0 + 1 == next.0).next() else {
            return Ok(Vec::new());
        };
        let pieces = self
            .journal
            .read_pieces(run.iter().map(|(_, entry)| *entry).collect(), PAGE_BYTES)
            .await;
        let pieces = pieces.map_err(|error| unreadable(&error))?;
        Ok((end..).zip(&pieces).map(|(sequence, piece)| Event::of(sequence, piece)).collect())
    }
}

impl Event {
    fn of(sequence: u64, piece: &Record) -> Self {
        let (line, key) = match published(piece) {
            Some((_, _, origin)) => {
                // One that is no text is none: it must not hold up all who follow.
                let key = text(&origin, KEY).ok().flatten().map(str::to_owned);
                (line::event(sequence, piece.entry.time, &origin, key.as_deref()), key)
            }
            // Its keys were destroyed just now.
            None => (line::erased(sequence, piece.entry.time), None),
        };
        Self { sequence, line, key }
    }
}

impl Tail {
    /// [EVT-2] The next lines, once there are some: rows are of what is durable.
    async fn lines(mut self) -> Option<(Result<Bytes, Refusal>, Self)> {
        loop {
            self.published.mark_unchanged();
            match self.channels.events(&self.channel, self.next, PAGE).await {
                Ok(events) if events.is_empty() => self.published.changed().await.ok()?,
                Ok(events) => {
                    self.next = events.last()?.sequence + 1;
                    let lines: Vec<_> = events.iter().map(|it| line::ended(&it.line)).collect();
                    return Some((Ok(lines.concat().into()), self));
                }
                Err(refusal) => return Some((Err(refusal), self)),
            }
        }
    }
}

impl Service for Channels {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        let reply = match text(call.origin, VERB) {
            Ok(None) => self.follow(call),
            Ok(Some("groups")) => self.list_groups(call),
            Ok(Some(other)) => {
                let detail =
                    format!("a channel is read with the verb groups, or none, not {other:?}");
                Err(Refusal::new(Status::BAD_REQUEST, detail))
            }
            Err(refusal) => Err(refusal),
        };
        async { reply }.boxed()
    }

    fn bus_auth(&self) -> BusAuth {
        BusAuth::LOCAL
    }

    fn about(&self) -> &str {
        "a channel of events"
    }
}

impl Command for Publish {
    fn decide(&self, view: &View<'_>, _now: u64) -> Result<Decision, Refusal> {
        // [EVT-1] Each has the next number.
        let sequence = self.channels.last(view, &self.channel)? + 1;
        let fields = vec![Field::number(FieldIndex::SEQUENCE, sequence)];
        let reply = Reply { fields, ..Reply::empty(Status::CREATED) };
        Ok(Decision { reply, rows: rows(&self.channel, sequence) })
    }

    fn recorded(&self, _entry: u64) {
        self.channels.changed();
    }
}

/// What an entry makes of the index when the journal is opened.
pub(crate) fn replay(kept: &Rows, piece: &Record) -> Vec<Row> {
    let event = published(piece).map(|(channel, sequence, _)| rows(&channel, sequence));
    event.unwrap_or_else(|| groups::replay(kept, piece))
}

/// Channel, number and origin of the event that is this piece.
fn published(piece: &Record) -> Option<(String, u64, Layer)> {
    let (origin, serve) = done(piece, Opcode::EW)?;
    let sequence = serve.number(FieldIndex::SEQUENCE)?;
    let target = Fqmn::parse_target(origin.text(FieldIndex::TARGET)?).ok()?;
    Some((key(&target), sequence, origin))
}

/// An event, and that it is the channel's last.
fn rows(channel: &str, sequence: u64) -> Vec<Row> {
    let number = sequence.to_be_bytes();
    let event = Row { key: [&events(channel)[..], &number].concat(), value: Some(Vec::new()) };
    vec![event, Row { key: newest(channel), value: Some(number.to_vec()) }]
}

/// What is left of an event that is erased: a hash of its channel, with its number.
pub(crate) fn erase(rows: &Rows, piece: &Record) -> Option<((Digest, u64), Vec<Row>)> {
    let (channel, sequence, _) = published(piece)?;
    Some(((rows.hash(&erased_in(&channel)), sequence), removed(rows, &channel, sequence)))
}

/// The same of one that expires.
pub(crate) fn expire(rows: &Rows, piece: &Record) -> Option<((Digest, u64), Vec<Row>)> {
    let (channel, sequence, _) = published(piece)?;
    Some(((rows.hash(&expired_in(&channel)), sequence), removed(rows, &channel, sequence)))
}

/// Takes an event out of the index.
fn removed(rows: &Rows, channel: &str, sequence: u64) -> Vec<Row> {
    let is_last = rows
        .index()
        .get(&newest(channel))
        .is_ok_and(|last| last.is_some_and(|last| last.value == sequence.to_be_bytes()));
    let removed = [&events(channel)[..], &sequence.to_be_bytes()].concat();
    let removed = [Some(removed), is_last.then(|| newest(channel))].into_iter().flatten();
    removed.map(|key| Row { key, value: None }).collect()
}

/// As what State knows the erased events of a channel: no key of a value has the byte 0.
fn erased_in(channel: &str) -> String {
    format!("{channel}\0")
}

/// The same for those that expired.
fn expired_in(channel: &str) -> String {
    format!("{channel}\0\0")
}

fn events(channel: &str) -> Vec<u8> {
    [&[EVENTS], channel.as_bytes(), &[0]].concat()
}

fn newest(channel: &str) -> Vec<u8> {
    [&[LAST], channel.as_bytes()].concat()
}

/// Events that are read at a time: each read waits for a turn of a runtime that may be busy.
const PAGE: usize = 256;
const PAGE_BYTES: usize = 512 << 10;
/// First bytes of the rows in the index.
const EVENTS: u8 = b'v';
const LAST: u8 = b'w';
/// The field of an origin that says which number comes first.
pub(crate) const FROM: &str = "from";
/// The field that says what events have in common which are to be done one after the other.
const KEY: &str = "key";
