//! Places in the journal that the API gives out. They are public in the nodes' logs, and grant nothing.

use std::fmt;
use std::str::FromStr;

use axum::http::StatusCode;
use cmtp_client_audit::summary::CallRow;
use cmtp_client_door::Problem;
use cmtp_codec::Entry;
use cmtp_server_store::journal::{Follower, unless_pruned};
use uuid::Uuid;

use crate::missing::{Absence, MissingNode};
use crate::source::unreadable;

/// The place at which a list or a stream continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cursor {
    /// The place between two entries, in one history of one node.
    Node {
        log: u32,
        /// The number of entries before it.
        entries: u64,
        /// The start of the seal of the last of them.
        seal: u64,
    },
    /// A time, and the number of entries for some nodes. Every node of the fleet can continue from it.
    Fleet { time: u64, entries: Vec<(u32, u64)> },
}

/// The position of a call among those of all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) time: u64,
    node: u32,
    pub(super) begin: u64,
}

/// The name of a call's proof: its message ID, its first entry, and in a fleet its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CallName {
    pub(super) id: Uuid,
    pub(super) begin: u64,
    pub(super) node: Option<u32>,
}

impl Cursor {
    /// Returns the place after so many `entries`. Blocks.
    pub(super) fn at(journal: &Follower, entries: u64) -> Result<Self, Problem> {
        let last = match entries.checked_sub(1) {
            Some(last) => unless_pruned(journal.entries(last, 1))
                .map_err(unreadable)?
                .and_then(|mut it| it.pop()),
            None => None,
        };
        let seal = last
            .as_ref()
            .and_then(Entry::from_bytes)
            .and_then(|it| it.seal.0.first_chunk().copied());
        Ok(Self::Node { log: journal.log(), entries, seal: seal.map_or(0, u64::from_be_bytes) })
    }

    /// Returns the cursor for a fleet's calls before `place`. It has some `missing` nodes, so that the last page
    /// is not complete either.
    pub(super) fn before(Place { time, node, begin }: Place, missing: &[MissingNode]) -> Self {
        let missing = missing.iter().take(MISSING_MAX).map(|it| (it.number, it.reason as u64));
        Self::Fleet { time, entries: [(node, begin)].into_iter().chain(missing).collect() }
    }

    /// Returns the number of entries before it, unless it is from before a restore or from another node. Blocks.
    pub(super) fn entries_in(&self, journal: &Follower) -> Result<u64, Problem> {
        match *self {
            Self::Node { entries, .. }
                if entries <= journal.durable() && Self::at(journal, entries)? == *self =>
            {
                Ok(entries)
            }
            _ => Err(Self::foreign()),
        }
    }

    /// Undoes [`Self::before`].
    pub(super) fn page(&self) -> Result<(Place, Vec<(u32, Absence)>), Problem> {
        let Self::Fleet { time, entries } = self else { return Err(Self::foreign()) };
        let (&(node, begin), missing) = entries.split_first().ok_or_else(Self::foreign)?;
        let missing = missing.iter().filter_map(|it| Some((it.0, Absence::from_number(it.1)?)));
        Ok((Place { time: *time, node, begin }, missing.collect()))
    }

    pub(super) fn foreign() -> Problem {
        let detail =
            "the cursor is from before a restore, or from another node; start again without it";
        Problem::new(StatusCode::GONE, detail)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { log, entries, seal } => write!(f, "{log}.{entries}.{seal:x}"),
            Self::Fleet { time, entries } => {
                write!(f, "{time}")?;
                entries.iter().try_for_each(|(node, entries)| write!(f, "_{node}-{entries}"))
            }
        }
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let of_node = || {
            let (log, rest) = text.split_once('.')?;
            let (entries, seal) = rest.split_once('.')?;
            let seal = u64::from_str_radix(seal, 16).ok()?;
            Some(Self::Node { log: log.parse().ok()?, entries: entries.parse().ok()?, seal })
        };
        let of_fleet = || {
            let (time, rest) = text.split_once('_')?;
            let pair = |text: &str| {
                let (node, entries) = text.split_once('-')?;
                Some((node.parse().ok()?, entries.parse().ok()?))
            };
            let entries = rest.split('_').map(pair).collect::<Option<_>>()?;
            Some(Self::Fleet { time: time.parse().ok()?, entries })
        };
        of_node().or_else(of_fleet).ok_or("expected the cursor from an earlier response")
    }
}

impl Place {
    pub(super) fn of(call: &CallRow, node: Option<u32>) -> Self {
        Self { time: call.time, node: node.unwrap_or(0), begin: call.begin }
    }

    /// Returns a place that no call at `time` precedes.
    pub(super) const fn before(time: u64) -> Self {
        Self { time, node: 0, begin: 0 }
    }

    /// Returns a place that all calls at `time` precede.
    pub(super) const fn after(time: u64) -> Self {
        Self { time, node: u32::MAX, begin: u64::MAX }
    }
}

impl CallName {
    pub(super) const fn of(call: &CallRow, node: Option<u32>) -> Self {
        Self { id: Uuid::from_bytes(call.id), begin: call.begin, node }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, '.');
        Some(Self {
            id: Uuid::try_parse(parts.next()?).ok()?,
            begin: parts.next()?.parse().ok()?,
            node: parts.next().map(str::parse).transpose().ok()?,
        })
    }
}

impl fmt::Display for CallName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.id, self.begin)?;
        self.node.iter().try_for_each(|node| write!(f, ".{node}"))
    }
}

const MISSING_MAX: usize = 32;
