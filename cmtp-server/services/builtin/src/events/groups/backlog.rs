//! The events that retention keeps, because a group still needs them.

use std::collections::{BTreeMap, HashMap};

use cmtp_codec::journal::Record;
use cmtp_server_core::service::order::View;
use cmtp_server_store::refusal::Refusal;

use crate::events::groups::progress::GroupId;
use crate::events::publication::published;
use crate::events::store::{gaps, last_expired};
use crate::state::Rows;

/// The backlogs of the channels that one sweep has met.
///
/// A channel expires in order, so one needed event also keeps all later ones.
#[derive(Default)]
pub(crate) struct Backlogs {
    /// The backlog of each channel, or `None` if the channel has no group.
    channels: HashMap<String, Option<Backlog>>,
    /// The backlogs that have kept an event, by channel.
    overdue: BTreeMap<String, Backlog>,
}

/// The oldest event that a group of a channel still needs.
#[derive(Clone)]
struct Backlog {
    first: u64,
    group: String,
}

impl Backlogs {
    /// [RET-3] Returns whether `piece` published an event that must not expire yet.
    pub(crate) fn keeps(&mut self, rows: &Rows, piece: &Record) -> Result<bool, Refusal> {
        let Some((channel, sequence, _)) = published(piece) else { return Ok(false) };
        if !self.channels.contains_key(&channel) {
            self.channels.insert(channel.clone(), Backlog::of(rows, &channel)?);
        }
        match self.channels.get(&channel) {
            Some(Some(backlog)) if sequence >= backlog.first => {
                self.overdue.entry(channel).or_insert_with(|| backlog.clone());
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Returns a warning if events were kept beyond their age.
    pub(crate) fn warning(&self) -> Option<String> {
        let (channel, Backlog { first, group }) = self.overdue.first_key_value()?;
        let others = match self.overdue.len() - 1 {
            0 => String::new(),
            count => format!(" (other such channels: {count})"),
        };
        Some(format!(
            "old events of {channel:?} do not expire, because the group {group:?} has not processed event \
             {first}{others}; run its members, retry or drop its dead letters, or run `cmtp group remove`"
        ))
    }
}

impl Backlog {
    /// Only listed groups count. Nobody could find and remove a group whose name was erased.
    fn of(rows: &Rows, channel: &str) -> Result<Option<Self>, Refusal> {
        let index = rows.index();
        let view = View::durable(index);
        let from = last_expired(rows, &view, channel)? + 1;
        let gaps = gaps(rows, channel)?;
        let mut backlogs = Vec::new();
        for group in GroupId::page(rows, channel, None, usize::MAX)? {
            // An event may be retried or buried between two reads, so read the dead letters twice.
            let dead_before = group.next_dead(&view, from)?;
            let unfinished =
                group.unfinished(index, from..=u64::MAX, &gaps, 1)?.pop().map(|it| it.sequence);
            let dead_after = group.next_dead(&view, from)?;
            if let Some(first) = [dead_before, unfinished, dead_after].into_iter().flatten().min() {
                backlogs.push(Self { first, group: group.name });
            }
        }
        Ok(backlogs.into_iter().min_by_key(|it| it.first))
    }
}
