//! The limits of each user: requests a second, requests in flight and bytes a day.

mod delays;
mod meter;
mod plans;
mod slots;

use std::collections::HashMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use axum::body::HttpBody;
use axum::http::{StatusCode, header};
use axum::response::Response;
use cmtp_client_core::in_process::ErrorWord;
use cmtp_client_door::{Gateway, Problem, Share};
use cmtp_codec::http::DoorUser;
use cmtp_server_core::config::RequestRate;
use cmtp_server_store::clock::monotonic;
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit};
use tokio::time::{sleep, timeout};

use crate::users::limits::delays::{DelayLog, Limit};
use crate::users::limits::meter::Meter;
pub use crate::users::limits::plans::Plans;
pub use crate::users::limits::plans::UserLimits;
pub(crate) use crate::users::limits::plans::request_rate;
use crate::users::limits::slots::Slots;
use crate::users::queue::{Backlog, Full, Queue, RequestSize};

/// Whom a request is charged to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Party {
    User(String),
    Anonymous(IpAddr),
}

/// The accounts of all parties that are active or not fully refilled.
#[derive(Debug)]
pub(crate) struct Limiter {
    gateway: Arc<Gateway>,
    accounts: Mutex<Accounts>,
    delays: Arc<DelayLog>,
}

#[derive(Debug, Default)]
struct Accounts {
    plans: Plans,
    by_party: HashMap<Party, Holder>,
}

#[derive(Debug)]
struct Holder {
    account: Arc<Account>,
    /// The user of the party's last request, whose groups select the account's limits.
    user: Arc<DoorUser>,
}

#[derive(Debug)]
pub struct Account {
    usage: Mutex<Usage>,
    slots: Slots,
    /// [DOR-46] The places of event streams and WebSockets, which may be idle for hours.
    stream_slots: Slots,
    delays: Arc<DelayLog>,
    /// Held while a part of a proof is read, whose size is not known before.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// Held by a request of which a party may have only one.
    exclusive: Arc<tokio::sync::Mutex<()>>,
    pub share: Share,
    queue: Queue,
    /// Held by the request that waits for the rate. It takes nothing in advance, so that a cancelled
    /// request delays no other.
    pace: tokio::sync::Mutex<()>,
    /// The responses in `slots` whose length is unknown, and which may never end.
    streams: AtomicU32,
    /// The bytes of all bodies, and [`PROGRESS_MIN`] for each admitted request. It wraps around.
    progress: AtomicU64,
}

/// A party's limits, and how much of them it has used.
#[derive(Debug)]
struct Usage {
    limits: UserLimits,
    requests: Meter,
    /// Can go into debt, because the size of a response is known only afterwards.
    bytes: Meter,
}

/// One of a party's requests in flight.
#[derive(Debug)]
pub(crate) struct Permit {
    pub(crate) account: Arc<Account>,
    is_stream: AtomicBool,
    is_websocket: bool,
    slot: Mutex<OwnedSemaphorePermit>,
}

impl Limiter {
    pub(crate) fn new(gateway: Arc<Gateway>) -> Self {
        let delays = Arc::new(DelayLog::new(gateway.api_name()));
        Self { gateway, accounts: Mutex::default(), delays }
    }

    /// Changes the limits. The requests and bytes that each party has used still count.
    pub(crate) fn set_limits(&self, plans: Plans) {
        let mut accounts = self.accounts.lock();
        if accounts.plans == plans {
            return;
        }
        for (party, Holder { account, user }) in &accounts.by_party {
            account.set_limits(plans.limits_of(party, &user.groups));
        }
        accounts.plans = plans;
        self.delays.reset();
    }

    /// Returns the account of `party`, with the limits for the groups of `user`.
    pub(crate) fn account(&self, party: Party, user: &Arc<DoorUser>) -> Arc<Account> {
        let mut accounts = self.accounts.lock();
        let Accounts { plans, by_party } = &mut *accounts;
        if let Some(holder) = by_party.get_mut(&party) {
            if !Arc::ptr_eq(&holder.user, user) {
                if holder.user.groups != user.groups {
                    holder.account.set_limits(plans.limits_of(&party, &user.groups));
                }
                holder.user = Arc::clone(user);
            }
            return Arc::clone(&holder.account);
        }
        let limits = plans.limits_of(&party, &user.groups);
        let share = self.gateway.share(&party);
        let account = Arc::new(Account::new(limits, share, Arc::clone(&self.delays)));
        by_party.insert(party, Holder { account: Arc::clone(&account), user: Arc::clone(user) });
        account
    }

    /// Drops the accounts that are the same as new ones.
    pub(crate) fn forget_idle(&self) {
        let now = monotonic();
        self.accounts.lock().by_party.retain(|_, Holder { account, .. }| {
            let mut usage = account.usage.lock();
            // Reading the meters also ends an excess, so it comes first.
            let used = usage.requests.used(now).max(usage.bytes.used(now));
            used > 0 || Arc::strong_count(account) > 1 || account.share.is_in_use()
        });
    }
}

impl Account {
    fn new(limits: UserLimits, share: Share, delays: Arc<DelayLog>) -> Self {
        let requests = Meter::new(limits.request_rate());
        Self {
            usage: Mutex::new(Usage { limits, requests, bytes: Meter::new(limits.byte_rate()) }),
            slots: Slots::new(limits.in_flight),
            stream_slots: Slots::new(limits.in_flight),
            delays,
            turn: Arc::default(),
            exclusive: Arc::default(),
            share,
            queue: Queue::default(),
            pace: tokio::sync::Mutex::default(),
            streams: AtomicU32::new(0),
            progress: AtomicU64::new(0),
        }
    }

    fn limits(&self) -> UserLimits {
        self.usage.lock().limits
    }

    /// [DOR-42] What the party has used MUST still count.
    fn set_limits(&self, new: UserLimits) {
        let mut usage = self.usage.lock();
        let old = std::mem::replace(&mut usage.limits, new);
        let now = monotonic();
        if old.period == new.period {
            usage.requests.set_limit(new.request_rate(), now);
        } else {
            // A meter has one period. A whole day's count would also block a shorter period for hours.
            let used = usage.requests.used(now).min(new.request_rate().burst);
            usage.requests = Meter::new(new.request_rate());
            usage.requests.charge(used, now);
        }
        usage.bytes.set_limit(new.byte_rate(), now);
        self.slots.resize(old.in_flight, new.in_flight);
        self.stream_slots.resize(old.in_flight, new.in_flight);
    }

    /// Admits a request. If it exceeds the rate or the concurrency, it waits for its turn, because a browser
    /// does not repeat a request.
    pub(crate) async fn enter(
        self: Arc<Self>,
        size: RequestSize,
        backlog: &Backlog,
    ) -> Result<Permit, Problem> {
        let limits = self.limits();
        // [DOR-45] A client that gives up after a long wait cannot tell that its write has not run.
        if limits.period.is_some() {
            self.take_request(size.head, Duration::ZERO)?;
        }
        let entering = async {
            let place = self.queue.join(backlog, size, limits.rate.get(), limits.in_flight.get());
            let _place = place.map_err(|full| match full {
                Full::Queue => self.overloaded(),
                Full::Listener => too_many(CROWDED.to_owned(), Duration::ZERO),
            })?;
            let slot = match size.is_websocket {
                true => self.wait_for_stream_slot().await?,
                false => self.wait_for_slot().await?,
            };
            if limits.period.is_none() {
                self.wait_for_rate(size.head).await?;
            }
            Ok(slot)
        };
        let mut entering = pin!(entering);
        let mut entered = timeout(NOTICED_WAIT, &mut entering).await;
        if entered.is_err() {
            match self.awaited_limit() {
                Limit::Rate => self.delays.report(Limit::Rate, limits.rate.get()),
                Limit::Concurrency => {
                    self.delays.report(Limit::Concurrency, limits.in_flight.get())
                }
            }
            entered = timeout(WAIT_MAX - NOTICED_WAIT, entering).await;
        }
        let slot = entered.unwrap_or_else(|_elapsed| Err(self.overloaded()))?;
        self.progress.fetch_add(PROGRESS_MIN, Ordering::Relaxed);
        Ok(Permit {
            account: Arc::clone(&self),
            is_stream: AtomicBool::new(false),
            is_websocket: size.is_websocket,
            slot: Mutex::new(slot),
        })
    }

    /// [DOR-42] Returns the error for a request that can't wait. It MUST name the limit that the others wait for.
    fn overloaded(&self) -> Problem {
        match self.awaited_limit() {
            Limit::Rate => too_fast(self.limits().whole_rate(), Duration::ZERO),
            Limit::Concurrency => too_many_at_once(self.limits()),
        }
    }

    fn awaited_limit(&self) -> Limit {
        let mut usage = self.usage.lock();
        let limits = usage.limits;
        // Requests that wait for the rate take all slots too. One of them has the turn, unless it has just
        // ended. Only they use up more than half of a burst.
        let is_paced = self.pace.try_lock().is_err();
        match is_paced || usage.requests.used(monotonic()) > u64::from(limits.rate.get()) {
            true => Limit::Rate,
            false => Limit::Concurrency,
        }
    }

    /// Waits briefly for one of `stream_slots`. A page that reloads frees its earlier one.
    async fn wait_for_stream_slot(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let place = timeout(STREAM_SLOT_WAIT, self.stream_slots.acquire()).await;
        place.ok().and_then(Result::ok).ok_or_else(|| too_many_streams(self.limits()))
    }

    /// Fails if all slots belong to streams that make too little progress to be downloads.
    async fn wait_for_slot(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let mut acquiring = pin!(self.slots.acquire());
        loop {
            let before = self.progress.load(Ordering::Relaxed);
            if let Ok(slot) = timeout(STALL_WAIT, &mut acquiring).await {
                return slot.map_err(|_never_closed| too_many_at_once(self.limits()));
            }
            let limits = self.limits();
            if self.streams.load(Ordering::Relaxed) >= limits.in_flight.get()
                && self.progress.load(Ordering::Relaxed).wrapping_sub(before) < PROGRESS_MIN
            {
                return Err(too_many_at_once(limits));
            }
        }
    }

    /// Charges one request whose head costs `bytes`, once the rate allows it.
    async fn wait_for_rate(&self, bytes: usize) -> Result<(), Problem> {
        let _turn = self.pace.lock().await;
        let available = self.usage.lock().requests.check(1, monotonic());
        // The plan may have got a period while the request waited for its turn.
        if let (Err(wait), None) = (available, self.limits().period) {
            sleep(wait).await;
        }
        // A gRPC reflection call may have taken the token meanwhile. The next request waits for the debt.
        self.take_request(bytes, RATE_WAIT).map(drop)
    }

    /// Waits until the party may have one more part of a proof in memory.
    pub async fn take_turn(&self) -> Result<OwnedMutexGuard<()>, Problem> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        self.share.wait_for_room().await.map(|()| turn)
    }

    /// Returns the party's one place for a request that takes much memory, unless that is in use.
    pub fn take_exclusive(&self) -> Option<OwnedMutexGuard<()>> {
        Arc::clone(&self.exclusive).try_lock_owned().ok()
    }

    /// Charges one request whose head costs `bytes`. Returns the delay that keeps the rate, and
    /// fails if that exceeds `delay_max`.
    pub(crate) fn take_request(
        &self,
        bytes: usize,
        delay_max: Duration,
    ) -> Result<Duration, Problem> {
        let mut usage = self.usage.lock();
        // Read under the lock, or a concurrent charge would seem to be in the future.
        let now = monotonic();
        let limits = usage.limits;
        usage.bytes.check(bytes as u64, now).map_err(|wait| no_bytes(limits, wait))?;
        let delay = usage.requests.take_within(now, delay_max);
        let delay = delay.map_err(|wait| too_fast(limits.whole_rate(), wait))?;
        usage.bytes.charge(bytes as u64, now);
        Ok(delay)
    }

    /// Charges a part of a body. Fails if the party had no bytes left before it.
    pub fn take_bytes(&self, bytes: usize) -> Result<(), Problem> {
        self.progress.fetch_add(bytes as u64, Ordering::Relaxed);
        let mut usage = self.usage.lock();
        let now = monotonic();
        let limits = usage.limits;
        let had_some = usage.bytes.check(0, now);
        usage.bytes.charge(bytes as u64, now);
        had_some.map_err(|wait| no_bytes(limits, wait))
    }
}

impl Permit {
    /// [DOR-46] Moves a read whose response is an event stream to a slot for streams, and frees its first slot.
    pub(crate) async fn move_to_stream_slot(&self) -> Result<(), Problem> {
        let place = self.account.wait_for_stream_slot().await?;
        *self.slot.lock() = place;
        Ok(())
    }

    /// Notes the head of any other response.
    pub(crate) fn note_response(&self, response: &Response) {
        if !has_length(response)
            && !self.is_websocket
            && !self.is_stream.swap(true, Ordering::Relaxed)
        {
            self.account.streams.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if *self.is_stream.get_mut() {
            self.account.streams.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

pub(crate) fn has_length(response: &Response) -> bool {
    response.headers().contains_key(header::CONTENT_LENGTH)
        || response.body().size_hint().exact().is_some()
}

pub(crate) fn too_fast(rate: RequestRate, wait: Duration) -> Problem {
    too_many(format!("you exceed the limit of {rate} (rate)"), wait).with_word(ErrorWord::Rate)
}

fn too_many_at_once(limits: UserLimits) -> Problem {
    let max = limits.in_flight;
    too_many(
        format!("you have {max} requests and streams in flight, which is the limit (concurrency)"),
        Duration::ZERO,
    )
    .with_word(ErrorWord::Concurrency)
}

fn too_many_streams(limits: UserLimits) -> Problem {
    let max = limits.in_flight;
    too_many(
        format!(
            "you have {max} event streams and WebSockets open, which is the limit (concurrency)"
        ),
        Duration::ZERO,
    )
    .with_word(ErrorWord::Concurrency)
}

fn no_bytes(limits: UserLimits, wait: Duration) -> Problem {
    too_many(format!("you have used your {} bytes a day (daily-bytes)", limits.daily_bytes), wait)
        .with_word(ErrorWord::DailyBytes)
}

fn too_many(detail: String, wait: Duration) -> Problem {
    Problem::new(StatusCode::TOO_MANY_REQUESTS, detail).after(wait.as_secs().saturating_add(1))
}

const CROWDED: &str = "you exceed your limits, and too many other requests wait already";
/// Longest time for which a request waits for its turn.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// Time after which a wait is worth a warning.
const NOTICED_WAIT: Duration = Duration::from_secs(1);
/// An event stream has a request's slot for this time, so it must be short.
const STREAM_SLOT_WAIT: Duration = Duration::from_secs(2);
/// Time in which streams must move [`PROGRESS_MIN`] bytes, for a request to keep waiting for their end.
const STALL_WAIT: Duration = Duration::from_secs(10);
const PROGRESS_MIN: u64 = 256 << 10;
/// Time for which a rate may be in debt.
pub(crate) const RATE_WAIT: Duration = Duration::from_secs(2);
