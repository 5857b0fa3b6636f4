//! A single task that reads new writes and wakes only the affected feeds.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};

use cmtp_codec::Entry;
use cmtp_server_core::service::order::unreadable;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::weak_map::WeakMap;
use cmtp_spec::{EntryType, Opcode, Status};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::events::changes::change::{Write, is_erasure};
use crate::events::recent::Recent;

/// Routes each write to the feeds of its targets. Its task runs only while there is a feed.
pub(super) struct Router {
    recent: Arc<Recent<Write>>,
    running: Mutex<Weak<Running>>,
}

/// The task, and the inboxes that it fills.
struct Running {
    /// Keyed by followed target.
    inboxes: Arc<Inboxes>,
    _task: AbortOnDropHandle<()>,
}

type Inboxes = WeakMap<String, watch::Sender<Inbox>>;

/// The latest writes to one followed target.
struct Inbox {
    /// `entries` contains every routed entry from this one on.
    since: u64,
    entries: VecDeque<u64>,
}

/// A feed's view of its inbox.
pub(super) struct Subscription {
    inbox: watch::Receiver<Inbox>,
    _sender: Arc<watch::Sender<Inbox>>,
    _running: Arc<Running>,
}

/// The entries that a feed examines next.
pub(super) enum Next {
    /// Routed entries, in ascending order. No other entry up to the last of them concerns the feed.
    Routed(VecDeque<u64>),
    /// All entries before `end`, which are older than the inbox.
    Unrouted { end: u64 },
}

impl Router {
    pub(super) fn new(recent: Arc<Recent<Write>>) -> Self {
        Self { recent, running: Mutex::default() }
    }

    pub(super) fn subscribe(&self, target: &str) -> Subscription {
        let journal = self.recent.journal();
        let mut current = self.running.lock();
        let running = current.upgrade().unwrap_or_else(|| {
            let inboxes = Arc::<Inboxes>::default();
            let task = run(Arc::clone(&self.recent), Arc::clone(&inboxes), journal.durable());
            Arc::new(Running { inboxes, _task: AbortOnDropHandle::new(tokio::spawn(task)) })
        });
        *current = Arc::downgrade(&running);
        // The task routes only durable entries, so it has not passed this one.
        let new =
            || watch::Sender::new(Inbox { since: journal.durable(), entries: VecDeque::new() });
        let sender = running.inboxes.get_or_insert_with(target.to_owned(), new);
        Subscription { inbox: sender.subscribe(), _sender: sender, _running: running }
    }
}

impl Subscription {
    /// Waits until there are entries to examine at or after `from`.
    pub(super) async fn next(&mut self, from: u64) -> Next {
        loop {
            if let Some(next) = self.inbox.borrow_and_update().next(from) {
                return next;
            }
            // The subscription owns its sender.
            let _never_closed = self.inbox.changed().await;
        }
    }
}

impl Inbox {
    fn next(&self, from: u64) -> Option<Next> {
        if from < self.since {
            return Some(Next::Unrouted { end: self.since });
        }
        let due = self.entries.range(self.entries.partition_point(|entry| *entry < from)..);
        (due.len() > 0).then(|| Next::Routed(due.copied().collect()))
    }

    /// Adds an entry unless it is there already, as for a second key of a batch.
    fn push(&mut self, entry: u64) -> bool {
        if entry < self.since || self.entries.back().is_some_and(|last| *last >= entry) {
            return false;
        }
        if self.entries.len() == INBOX {
            self.since = self.entries.pop_front().map_or(self.since, |dropped| dropped + 1);
        }
        self.entries.push_back(entry);
        true
    }
}

/// Routes the entries from `next` on, until the journal closes.
async fn run(recent: Arc<Recent<Write>>, inboxes: Arc<Inboxes>, mut next: u64) {
    let mut journal = recent.journal().clone();
    while let Some(end) = journal.beyond(next).await {
        next = route(&recent, &inboxes, next..end).await.unwrap_or_else(|_logged| {
            // Each feed reads these entries itself, and reports the error to its caller.
            for inbox in inboxes.values() {
                inbox
                    .send_modify(|it| *it = Inbox { since: end.max(it.since), entries: [].into() });
            }
            end
        });
    }
}

/// Routes the first part of `all`, and returns the first entry that remains.
async fn route(recent: &Recent<Write>, inboxes: &Inboxes, all: Range<u64>) -> Result<u64, Refusal> {
    let (entries, next) = writes(recent.journal(), all).await?;
    let mut rest = &entries[..];
    while !rest.is_empty() {
        let writes = recent.read(rest).await?;
        for (&entry, write) in rest.iter().zip(&writes) {
            // The note of an erasure has only hashes of its keys, so it may concern any feed.
            let all = write.is_erased.then(|| inboxes.values()).into_iter().flatten();
            let named = write.targets().flat_map(prefixes).filter_map(|it| inboxes.get(it));
            for inbox in named.chain(all) {
                inbox.send_if_modified(|inbox| inbox.push(entry));
            }
        }
        rest = &rest[writes.len()..];
    }
    Ok(next)
}

/// Scans the first part of the durable range `all`. Returns the successful State and name writes
/// and the State erasures in it, and the first entry that remains.
pub(super) async fn writes(
    journal: &Follower,
    all: Range<u64>,
) -> Result<(Vec<u64>, u64), Refusal> {
    let all = journal.base().stored_from(all.start).start.min(all.end)..all.end;
    if all.is_empty() {
        return Ok((Vec::new(), all.end));
    }
    let count = usize::try_from(all.end - all.start).map_or(ENTRIES, |count| count.min(ENTRIES));
    let entries = journal.read(all.start, count).await.map_err(|error| unreadable(&error))?;
    let is_write = |entry: Entry| {
        entry.entry_type == EntryType::OUTCOME
            && [Opcode::SW, Opcode::RW].contains(&entry.opcode)
            && entry.status < Status::BAD_REQUEST
            || is_erasure(&entry)
    };
    let numbered = (all.start..).zip(&entries);
    let writes = numbered.filter(|(_, entry)| Entry::from_bytes(entry).is_some_and(is_write));
    Ok((writes.map(|(index, _)| index).collect(), all.start + entries.len() as u64))
}

/// Returns the ancestors of a target, then the target itself.
fn prefixes(target: &str) -> impl Iterator<Item = &str> {
    target.match_indices(':').map(|(end, _)| &target[..end]).chain([target])
}

/// Maximum number of entries per read.
const ENTRIES: usize = 1024;
/// Capacity of an inbox, in writes. A feed that lags by more scans the journal.
const INBOX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feed_that_falls_behind_its_inbox_scans_the_journal() {
        // [EVT-2]
        let mut inbox = Inbox { since: 10, entries: VecDeque::new() };
        assert_eq!([9, 10, 10].map(|entry| inbox.push(entry)), [false, true, false]);
        assert!(matches!(inbox.next(3), Some(Next::Unrouted { end: 10 })));
        assert!(matches!(inbox.next(10), Some(Next::Routed(entries)) if entries == [10]));
        assert!(inbox.next(11).is_none());
        (0..INBOX as u64).for_each(|number| assert!(inbox.push(20 + number)));
        assert!(matches!(inbox.next(10), Some(Next::Unrouted { end: 11 })));
        assert!(matches!(inbox.next(11), Some(Next::Routed(entries)) if entries.len() == INBOX));
    }
}
