//! Change feeds: `0xE:0xS:ADDRESS…` and `0xE:0xR:NAME`. `cmtp-spec/spec/29-events.md`.

mod change;
mod router;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_server_core::access::recheck::CallerRights;
use cmtp_server_core::service::fields::text;
use cmtp_server_core::service::{Call, Reply};
use cmtp_server_store::clock;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Portion;
use futures::{StreamExt, stream};

use crate::events::changes::change::{Recipient, Write};
use crate::events::changes::router::{Next, Router, Subscription, writes};
use crate::events::gaps::Gaps;
use crate::events::lines::SEGMENT;
use crate::events::position::{EventHistory, ResumePosition};
use crate::events::recent::Recent;
use crate::events::start_point::{FROM, StartPoint, time_of};
use crate::floors::Floors;
use crate::names;
use crate::state::{Rows, includes_values};

/// The change feeds of a node.
pub(super) struct Feeds {
    recent: Arc<Recent<Write>>,
    router: Arc<Router>,
    rows: Rows,
}

/// A follower's position in the journal.
struct Feed {
    recent: Arc<Recent<Write>>,
    subscription: Subscription,
    /// The feed reports changes to this target and to all targets below it.
    target: String,
    wants_erasures: bool,
    /// Set if the follower wants values. They tell whether a value is gone.
    rows: Option<Rows>,
    numbers: FeedNumbers,
    caller_rights: CallerRights,
    budget: Portion<'static>,
    /// Unsent writes that may concern the feed.
    due: VecDeque<u64>,
    /// The first entry after those.
    next: u64,
}

/// [LOG-33] The numbers of changes: the index of the entry, plus the floor that was in force.
struct FeedNumbers(Floors);

/// A line, and the charge for its memory.
struct Charged {
    line: Bytes,
    _charge: Portion<'static>,
}

impl Feeds {
    pub(super) fn new(journal: Follower, rows: Rows) -> Self {
        let recent = Arc::new(Recent::new(journal));
        Self { router: Arc::new(Router::new(Arc::clone(&recent))), recent, rows }
    }

    /// Streams the changes to the target after `0xE:`, and to all targets below it.
    pub(super) fn follow(
        &self,
        call: &Call<'_>,
        caller_rights: CallerRights,
        budget: &Portion<'_>,
    ) -> Result<Reply, Refusal> {
        let (target, journal) = (names::followed(call.target), self.recent.journal());
        let (from, durable) = (StartPoint::read(call.origin, FROM)?, journal.durable());
        let numbers = FeedNumbers(Floors::read(self.rows.index())?);
        let mut first = match from {
            Some(StartPoint::Number(number)) => number,
            Some(time) => numbers.of(time.number(0..durable, |entry| time_of(journal, entry))?),
            None => numbers.of(durable),
        };
        let times = |number| match numbers.entry(number) {
            entry if journal.base().is_pruned(entry) => Ok(None),
            entry => Ok(Some(time_of(journal, entry)?)),
        };
        // [EVT-6] A receipt has the index of an entry, which its time tells from a lost number.
        let mut previous = ResumePosition::read(call.origin)?;
        if let Some(ResumePosition { sequence, time: time @ Some(_) }) = &mut previous
            && *sequence < durable
            && *sequence + 1 == first
            && *time == times(numbers.of(*sequence))?
        {
            *sequence = numbers.of(*sequence);
            first = *sequence + 1;
        }
        let last = numbers.of(durable.saturating_sub(1));
        let history = EventHistory { journal, last, gaps: numbers.gaps(), times: &times };
        let start = history.start(call.origin, previous, first)?;
        let next = numbers.entry(first);
        let wants_erasures = match text(call.origin, NOTIFY)? {
            None => false,
            Some("erasures") => true,
            Some(other) => {
                let detail = format!("the field {NOTIFY} is {other:?}; expected erasures");
                return Err(Refusal::bad_request(detail));
            }
        };
        let feed = Feed {
            wants_erasures,
            rows: includes_values(call)?.then(|| self.rows.clone()),
            numbers,
            recent: Arc::clone(&self.recent),
            subscription: self.router.subscribe(&target),
            target,
            caller_rights,
            budget: budget.sibling(),
            due: VecDeque::new(),
            next,
        };
        let lines = stream::try_unfold(feed, Feed::line).boxed();
        Ok(start.reply(lines))
    }
}

impl Feed {
    /// Waits for the next line.
    async fn line(mut self) -> Result<Option<(Bytes, Self)>, Refusal> {
        let mut charge = self.budget.sibling();
        loop {
            if self.due.is_empty() {
                charge.clear();
                self.find_writes().await?;
                continue;
            }
            let Some(line) = self.first_visible().await? else { continue };
            // [LIM-10] The line of a batch may be longer than a segment.
            let line = match line.len() <= SEGMENT {
                true => line,
                false => match charge.keep(line.len(), line).await {
                    Some(line) => Bytes::from_owner(Charged { line, _charge: charge }),
                    None => continue,
                },
            };
            self.due.pop_front();
            return Ok(Some((line, self)));
        }
    }

    /// Waits for entries that may concern the feed.
    async fn find_writes(&mut self) -> Result<(), Refusal> {
        match self.subscription.next(self.next).await {
            Next::Routed(entries) => {
                self.next = entries.back().map_or(self.next, |last| last + 1);
                self.due = entries;
            }
            Next::Unrouted { end } => {
                let _turn = self.budget.account().read_turn.lock().await;
                let (entries, next) = writes(self.recent.journal(), self.next..end).await?;
                (self.due, self.next) = (entries.into(), next);
            }
        }
        Ok(())
    }

    /// Skips due writes that are invisible to the follower, and returns the line of the first
    /// visible one.
    async fn first_visible(&mut self) -> Result<Option<Bytes>, Refusal> {
        let due = self.due.make_contiguous();
        let writes =
            self.recent.read_for(&due[..due.len().min(PAGE)], self.budget.account()).await?;
        // [EVT-3] Each change is authorized when it is sent.
        let Ok(rights) = self.caller_rights.stream_rights(clock::now()) else {
            // Skip nothing. The pipeline ends the stream, unless a new token arrives first.
            tokio::time::sleep(RETRY).await;
            return Ok(None);
        };
        let recipient =
            Recipient { followed: &self.target, rights: &rights, rows: self.rows.as_ref() };
        for (index, write) in writes.iter().enumerate() {
            let Some(&entry) = self.due.front() else { break };
            let number = self.numbers.of(entry);
            // [EVT-8] One notice covers a run of erasures.
            let ends_run = write.is_erased && writes.get(index + 1).is_none_or(|it| !it.is_erased);
            if self.wants_erasures && ends_run {
                return Ok(Some(write.notice(number)));
            }
            if let Some(line) = write.line(number, &recipient) {
                return Ok(Some(line));
            }
            self.due.pop_front();
        }
        // A long run of hidden changes must not monopolize the thread.
        tokio::task::yield_now().await;
        Ok(None)
    }
}

impl FeedNumbers {
    fn of(&self, entry: u64) -> u64 {
        entry + self.0.at(entry)
    }

    /// Returns the first entry that has this number, or a higher one.
    fn entry(&self, number: u64) -> u64 {
        let mut end = u64::MAX;
        for floor in self.0.iter() {
            if number >= floor.number + floor.entry {
                return end.min(number - floor.number);
            }
            end = floor.entry;
        }
        end.min(number)
    }

    fn gaps(&self) -> Gaps {
        let mut gaps = Gaps::default();
        for entry in self.0.iter().map(|floor| floor.entry) {
            gaps.prepend(self.of(entry.saturating_sub(1)) + 1..=self.of(entry) - 1);
        }
        gaps
    }
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.line
    }
}

/// Origin field that requests erasure notices.
const NOTIFY: &str = "notify";
/// Maximum number of writes per lookup.
const PAGE: usize = 64;
const RETRY: Duration = Duration::from_millis(50);
