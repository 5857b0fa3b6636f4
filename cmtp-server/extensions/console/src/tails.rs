//! The readers of all nodes that may get new calls. Everything here blocks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_client_door::Problem;
use cmtp_codec::fleet::{NodeState, RosterNode};
use cmtp_server_node::upload::in_parallel;
use cmtp_server_store::clock;
use cmtp_server_store::journal::Follower;

use crate::cursor::Cursor;
use crate::fleet::Fleet;
use crate::lookup::CallLookup;
use crate::missing::{Absence, MissingNode};
use crate::selection::Found;
use crate::source::{ReadError, Source};
use crate::tail::Tail;

/// The readers for one stream.
pub(super) struct Tails {
    journal: Follower,
    fleet: Option<Fleet>,
    own: Tail,
    others: Vec<Tail>,
    /// The nodes whose new calls may have been missed.
    pub(super) missing: Vec<MissingNode>,
    /// The nodes that have stopped, and so need no polling.
    stopped: BTreeSet<u32>,
    /// The time of the fleet's cursors. A node without a reader has been followed until then.
    time: u64,
    /// The time at which it has last asked the archives for new entries.
    polled: Instant,
    /// The time at which it has last read the nodes' reports.
    checked: Option<Instant>,
    /// The journal's count of erasures before anything was read.
    erasures: u64,
}

/// The place at which the readers of a fleet start: after `entries`, or else at `time`, or else now.
#[derive(Default)]
struct Start {
    time: Option<u64>,
    entries: Vec<(u32, u64)>,
}

impl Tails {
    /// Starts after `cursor`, or else now.
    pub(super) fn open(lookup: &CallLookup, cursor: Option<Cursor>) -> Result<Self, Problem> {
        let journal = lookup.summaries.journal.clone();
        let start = match (&lookup.fleet, &cursor) {
            (Some(_), Some(Cursor::Node { .. })) => return Err(Cursor::foreign()),
            (Some(_), Some(Cursor::Fleet { time, entries })) => {
                Start { time: Some(*time), entries: entries.clone() }
            }
            _ => Start::default(),
        };
        let tail =
            |source: Source, next: u64| Tail::new(source, Arc::clone(&lookup.selection), next);
        let time = clock::now();
        let next = match cursor.filter(|_| lookup.fleet.is_none()) {
            Some(cursor) => cursor.entries_in(&journal)?,
            None => start.entry_of(&lookup.own_source())?,
        };
        let mut tails = Self {
            erasures: journal.erasures(),
            journal,
            fleet: lookup.fleet.clone(),
            own: tail(lookup.own_source(), next),
            others: Vec::new(),
            missing: Vec::new(),
            stopped: BTreeSet::new(),
            time,
            polled: Instant::now(),
            checked: None,
        };
        let Some(fleet) = &lookup.fleet else { return Ok(tails) };
        let open = |node: &RosterNode| {
            let Some(source) = start.has_calls_of(fleet, node)?.then(|| fleet.source(node)) else {
                return Ok(None);
            };
            source.grow()?;
            start.entry_of(&source).map(|next| Some(tail(source, next)))
        };
        for (node, opened) in fleet.others().zip(in_parallel(fleet.others(), open)) {
            let opened = tails.unless_damaged(node.certificate.number, opened)?;
            tails.others.extend(opened.flatten());
        }
        Ok(tails)
    }

    /// Returns whether a new stream from [`Self::cursor`] would miss no call.
    pub(super) fn can_resume(&self) -> bool {
        self.own.can_resume() && self.others.iter().all(Tail::can_resume)
    }

    /// Returns the number of the own node's entries, if no reader has anything left to read.
    pub(super) fn own_end(&self) -> Option<u64> {
        (self.own.is_at_end() && self.others.iter().all(Tail::is_at_end)).then_some(self.own.next)
    }

    pub(super) fn cursor(&self) -> Result<Cursor, Problem> {
        if self.fleet.is_none() {
            return Cursor::at(&self.journal, self.own.next);
        }
        let tails = [&self.own].into_iter().chain(&self.others);
        let entries = tails.filter_map(|it| Some((it.source.node?, it.next))).collect();
        Ok(Cursor::Fleet { time: self.time, entries })
    }

    /// Takes one step with each reader.
    pub(super) fn step(&mut self) -> Result<Found, ReadError> {
        let mut found = self.step_others()?;
        let before = self.own.again();
        let own = self.own.step()?;
        // [LOK-11] A node MUST NOT send a row that it has read before an erasure.
        let erasures = self.journal.erasures();
        if std::mem::replace(&mut self.erasures, erasures) == erasures {
            found.add(own);
        } else {
            self.own = before;
        }
        Ok(found)
    }

    fn step_others(&mut self) -> Result<Found, ReadError> {
        let should_check = self.checked.is_none_or(|it| it.elapsed() >= CHECK_INTERVAL);
        let should_poll = should_check || self.polled.elapsed() >= POLL_INTERVAL;
        if should_check {
            self.check_reports()?;
        }
        let is_polled = |tail: &Tail| {
            should_check
                || should_poll && tail.source.node.is_some_and(|it| !self.stopped.contains(&it))
        };
        let due = self.others.iter_mut().filter(|it| is_polled(it) || !it.is_at_end());
        let steps = in_parallel(due, |tail| {
            let grown = if is_polled(tail) { tail.source.grow() } else { Ok(()) };
            (tail.source.node.unwrap_or_default(), grown.and_then(|()| tail.step()))
        });
        if should_poll {
            self.polled = Instant::now();
        }
        let mut found = Found::default();
        for (node, step) in steps {
            match self.unless_damaged(node, step)? {
                Some(step) => found.add(step),
                None => self.others.retain(|it| it.source.node != Some(node)),
            }
        }
        Ok(found)
    }

    fn check_reports(&mut self) -> Result<(), ReadError> {
        if let Some(fleet) = &self.fleet {
            let active = || fleet.others().filter(|it| it.state == NodeState::Active);
            self.stopped.clear();
            // The reader of a node that has recovered catches up.
            self.missing.retain(|it| it.reason == Absence::Damaged);
            for (node, condition) in active().zip(in_parallel(active(), fleet.conditions()?)) {
                let number = node.certificate.number;
                let condition = condition?;
                self.stopped.extend(condition.stopped_at.map(|_| number));
                if let Some(absence) = condition.absence {
                    fleet.missing(number, absence).add_to(&mut self.missing);
                }
            }
        }
        self.checked = Some(Instant::now());
        Ok(())
    }

    /// Adds `node` to the missing ones if its archive is damaged.
    fn unless_damaged<T>(
        &mut self,
        node: u32,
        result: Result<T, ReadError>,
    ) -> Result<Option<T>, ReadError> {
        match (result, &self.fleet) {
            (Err(error), Some(fleet)) if error.is_damage() => {
                fleet.missing(node, Absence::Damaged).add_to(&mut self.missing);
                Ok(None)
            }
            (result, _) => result.map(Some),
        }
    }
}

impl Start {
    fn entries_of(&self, node: u32) -> Option<u64> {
        self.entries.iter().find(|it| it.0 == node).map(|it| it.1)
    }

    /// Returns whether `node` may have later calls. It may have come and gone since the cursor.
    fn has_calls_of(&self, fleet: &Fleet, node: &RosterNode) -> Result<bool, ReadError> {
        let Some(time) = self.time.filter(|_| node.state != NodeState::Active) else {
            return Ok(node.state == NodeState::Active);
        };
        let archived = fleet.past(node)?.archived.unwrap_or_default();
        let known = self.entries_of(node.certificate.number);
        Ok(archived.last > time || known.is_some_and(|it| it < archived.entries))
    }

    fn entry_of(&self, source: &Source) -> Result<u64, ReadError> {
        match (source.node.and_then(|it| self.entries_of(it)), self.time) {
            (Some(entries), _) => Ok(entries),
            (None, Some(time)) => source.entries_before_block(time),
            (None, None) => Ok(source.entries()),
        }
    }
}

/// Each open page sends a request for each running node this often.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Nodes report this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);
