//! Tracking of requests in progress, for startup and graceful shutdown.

use std::future::pending;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// The requests of all listeners.
#[derive(Debug)]
pub struct Traffic {
    /// The length of the stop delay, once that has begun.
    delay: watch::Sender<Option<Duration>>,
    /// Cancelled when a stop begins, after its delay.
    stopping: CancellationToken,
    /// Cancelled when the node stops accepting requests.
    drain: CancellationToken,
    /// Cancelled just before the node closes its connections.
    last_moment: CancellationToken,
    /// Cancelled when the journal takes no more entries.
    cut: CancellationToken,
    /// The calls to HTTP services that a stop waits for before it stops accepting reads.
    http_calls: TaskTracker,
    stop_began: OnceLock<Instant>,
    /// The requests in progress.
    pub exchanges: TaskTracker,
    /// False while only IAM is available.
    serves: AtomicBool,
    /// [FLT-14] True while only the operator is served, because the node's fleet could retire it.
    pub awaits_fleet: AtomicBool,
    /// [QUI-32] True once the stop has given up on a silent client, which may still be alive.
    pub has_dropped_peer: AtomicBool,
}

impl Default for Traffic {
    fn default() -> Self {
        Self {
            delay: watch::Sender::new(None),
            stopping: CancellationToken::new(),
            drain: CancellationToken::new(),
            last_moment: CancellationToken::new(),
            cut: CancellationToken::new(),
            http_calls: TaskTracker::new(),
            stop_began: OnceLock::new(),
            exchanges: TaskTracker::new(),
            serves: AtomicBool::new(true),
            awaits_fleet: AtomicBool::new(false),
            has_dropped_peer: AtomicBool::new(false),
        }
    }
}

impl Traffic {
    /// Enables or disables the services other than IAM.
    pub fn serve(&self, serves: bool) {
        self.serves.store(serves, Ordering::Release);
    }

    /// Whether the services other than IAM are enabled.
    pub(crate) fn serves(&self) -> bool {
        self.serves.load(Ordering::Acquire)
    }

    /// Waits a moment for the services. A caller that retries across a restart may arrive just before them.
    pub(crate) async fn await_services(&self) {
        let deadline = Instant::now() + START_GRACE;
        while !self.serves() && Instant::now() < deadline {
            sleep(START_GRACE / 100).await;
        }
    }

    /// Fails the health checks, and serves as before for `delay`, so that a load balancer notices in time.
    pub async fn delay_stop(&self, delay: Duration) {
        if !delay.is_zero() {
            tracing::info!(
                ?delay,
                "the health checks fail, but calls are served during the stop delay"
            );
            self.delay.send_replace(Some(delay));
            sleep(delay).await;
        }
    }

    /// Returns a future that waits until a stop delay begins, and gives its length.
    pub fn stop_delay(&self) -> impl Future<Output = Duration> + use<> {
        let mut delay = self.delay.subscribe();
        async move {
            let begun = delay.wait_for(Option::is_some).await.ok().and_then(|it| *it);
            match begun {
                Some(delay) => delay,
                None => pending().await,
            }
        }
    }

    /// Whether a stop or its delay has begun.
    pub fn is_leaving(&self) -> bool {
        self.is_draining() || self.delay.borrow().is_some()
    }

    /// Stops accepting requests, and waits up to `timeout` for those in progress.
    ///
    /// Returns the number that did not finish.
    pub async fn drain(&self, timeout: Duration) -> usize {
        let start = Instant::now();
        self.stop_began.get_or_init(|| start);
        // [QUI-31] A long call must not make all reads wait for the next start.
        self.http_calls.close();
        self.stopping.cancel();
        let _elapsed = timeout_at(start + timeout / 6 * 5, self.http_calls.wait()).await;
        self.drain.cancel();
        self.exchanges.close();
        // The HTTPS listener may begin an exchange after this function has returned.
        let last_moment = self.last_moment.clone();
        tokio::spawn(async move {
            sleep_until(start + timeout / 30 * 29).await;
            last_moment.cancel();
        });
        // Requests that outlast the timeout are counted, and cut off by the shutdown.
        let _elapsed = timeout_at(start + timeout, self.exchanges.wait()).await;
        self.exchanges.len()
    }

    /// Ends the calls and streams in progress at once, because the journal takes no more entries.
    pub fn cut(&self) {
        [&self.stopping, &self.drain, &self.last_moment, &self.cut]
            .into_iter()
            .for_each(|it| it.cancel());
    }

    /// Waits for [`Self::cut`].
    pub async fn being_cut(&self) {
        self.cut.cancelled().await;
    }

    /// Whether the node has begun to stop. It then accepts no writes.
    pub(crate) fn is_draining(&self) -> bool {
        self.stopping.is_cancelled()
    }

    /// Whether a write whose head arrives now has most of the stop's time to finish.
    pub(crate) fn has_time_for_write(&self) -> bool {
        self.stop_began.get().is_none_or(|began| began.elapsed() < WRITE_GRACE)
    }

    /// Whether a write whose body has arrived now has enough of the stop's time to finish.
    pub(crate) fn has_time_after_upload(&self) -> bool {
        self.stop_began.get().is_none_or(|began| began.elapsed() < UPLOAD_GRACE)
    }

    /// Registers a call to an HTTP service, unless the node has begun to stop.
    pub(crate) fn http_call(&self) -> Option<TaskTrackerToken> {
        (!self.is_draining()).then(|| self.http_calls.token())
    }

    /// Waits until a read that can be repeated must not delay the stop any longer.
    pub(crate) async fn ending_long_reads(&self) {
        self.draining().await;
        sleep(READ_GRACE).await;
    }

    /// Whether the node has stopped accepting connections and requests.
    pub fn is_closed(&self) -> bool {
        self.drain.is_cancelled()
    }

    /// Waits until a stream must be cut. A download may finish first.
    pub(crate) async fn ending_streams(&self, is_open_ended: bool) {
        if is_open_ended { &self.drain } else { &self.last_moment }.cancelled().await;
    }

    /// Waits until a stop begins.
    pub(crate) async fn stopping(&self) {
        self.stopping.cancelled().await;
    }

    /// Waits until the node stops accepting requests.
    pub async fn draining(&self) {
        self.drain.cancelled().await;
    }
}

/// The services usually start some milliseconds after the listener.
const START_GRACE: Duration = Duration::from_secs(1);
const READ_GRACE: Duration = Duration::from_secs(3);
/// Covers the usual stop, in which no long call is in flight.
const WRITE_GRACE: Duration = Duration::from_secs(3);
/// Leaves the API a third of `drain-timeout`.
const UPLOAD_GRACE: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_the_services_but_only_briefly() {
        let traffic = Traffic::default();
        traffic.serve(false);
        let begun = Instant::now();
        traffic.await_services().await;
        assert_eq!(begun.elapsed(), START_GRACE);
        let start = async {
            sleep(START_GRACE / 2).await;
            traffic.serve(true);
        };
        let wait = async {
            traffic.await_services().await;
            assert!(traffic.serves());
        };
        tokio::join!(start, wait);
        assert!(begun.elapsed() < START_GRACE * 2);
    }
}
