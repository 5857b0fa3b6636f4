//! A load generator that makes concurrent calls, and verifies, counts and times them.
//!
//! Configure a [`Load`], start it to get a [`Running`], and read the results from its [`Report`].

mod report;
mod unverified;

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use bytes::Bytes;
use cmtp_codec::Fqmn;
use cmtp_spec::limits;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::connection::channel::Channel;
pub use crate::load::report::Report;
use crate::message::request::Request;
use crate::message::response::Answer;

/// The configuration of a load test. Each of its concurrent slots makes one call at a time.
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// # async fn example(channel: cmtp_client::Channel) -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// use cmtp_client::load::Load;
/// use cmtp_codec::Fqmn;
///
/// let load = Load::new(vec![Fqmn::parse("0xS:echo")?; 64]).size(256).lasts(Duration::from_secs(5));
/// let mut running = load.start(vec![channel])?;
/// running.ended().await?;
/// println!("{}", running.finish().await);
/// # Ok(())
/// # }
/// ```
pub struct Load {
    slots: usize,
    targets: Vec<Fqmn>,
    body: Bytes,
    span: Duration,
    signed: bool,
    verified: u64,
    keep: Option<ResponseCallback>,
}

/// A callback for each response. An error stops the slot that called it.
type ResponseCallback = Box<dyn Fn(&Answer, &Fqmn) -> io::Result<()> + Send + Sync>;

impl Load {
    /// Maximum duration of a load, in seconds.
    ///
    /// The first requests stay valid until the end plus the grace period, which nodes limit to
    /// `not-after-max`. One minute is reserved for clock skew.
    pub const SECONDS_MAX: u64 = limits::NOT_AFTER_MAX - 90;

    /// Creates a load with one slot per target.
    ///
    /// By default it runs for 5 seconds, sends empty bodies, does not sign reads, and verifies
    /// every response.
    pub const fn new(targets: Vec<Fqmn>) -> Self {
        Self {
            slots: targets.len(),
            targets,
            body: Bytes::new(),
            span: DEFAULT_DURATION,
            signed: false,
            verified: 1,
            keep: None,
        }
    }

    /// Sets the number of slots. The slots use the targets in rotation.
    #[must_use]
    pub const fn slots(mut self, slots: usize) -> Self {
        self.slots = slots;
        self
    }

    /// Sets the size of each request body, in bytes.
    #[must_use]
    pub fn size(mut self, bytes: usize) -> Self {
        self.body = vec![FILLER; bytes].into();
        self
    }

    /// Sets how long new calls are started, at most [`Load::SECONDS_MAX`].
    ///
    /// A call that is in flight at the end is retried for up to 30 more seconds if its connection
    /// is lost.
    #[must_use]
    pub const fn lasts(mut self, span: Duration) -> Self {
        self.span = span;
        self
    }

    /// Signs reads too. A signature costs the caller and the node more than the rest of a request.
    #[must_use]
    pub const fn signed(mut self) -> Self {
        self.signed = true;
        self
    }

    /// Verifies only one in `every` responses of each slot. 0 is treated as 1.
    ///
    /// The other responses are read to the end, and only their status is checked. Verifying a
    /// response costs about as much as making the request. With [`Load::keep`], every response is
    /// verified.
    #[must_use]
    pub const fn verify(mut self, every: u64) -> Self {
        self.verified = if every == 0 { 1 } else { every };
        self
    }

    /// Sets a callback that receives each response and its target. [`Running::ended`] returns its
    /// first error.
    #[must_use]
    pub fn keep(
        mut self,
        keep: impl Fn(&Answer, &Fqmn) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        self.keep = Some(Box::new(keep));
        self
    }

    /// Starts all slots on the current runtime, assigning the channels round-robin. With no
    /// channels, no calls are made.
    ///
    /// # Errors
    /// [`LoadError::Length`].
    pub fn start(self, channels: Vec<Channel>) -> Result<Running, LoadError> {
        let Self { slots: count, targets, body, span, signed, verified, keep } = self;
        if span > Duration::from_secs(Self::SECONDS_MAX) {
            return Err(LoadError::Length);
        }
        let started = Instant::now();
        let until = started + span;
        let report = Mutex::new(Report::new());
        let verified = if keep.is_some() { 1 } else { verified };
        let state = Arc::new(LoadState { targets, body, signed, verified, keep, until, report });
        let mut slots = JoinSet::new();
        for (slot, channel) in (0..count).zip(channels.iter().cycle()) {
            let (state, channel) = (Arc::clone(&state), channel.clone());
            slots.spawn(async move { state.slot(&channel, slot, count).await });
        }
        Ok(Running { state, channels, started, slots })
    }
}

impl fmt::Debug for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { slots, targets, body, span, signed, verified, keep } = self;
        f.debug_struct("Load")
            .field("slots", slots)
            .field("targets", &targets.len())
            .field("size", &body.len())
            .field("span", span)
            .field("signed", signed)
            .field("verified", verified)
            .field("keeps", &keep.is_some())
            .finish()
    }
}

/// A running load. Dropping it cancels its calls.
#[derive(Debug)]
pub struct Running {
    state: Arc<LoadState>,
    channels: Vec<Channel>,
    started: Instant,
    slots: JoinSet<io::Result<()>>,
}

impl Running {
    /// Waits until all slots have finished. Cancel safe.
    ///
    /// # Errors
    /// [`LoadError`] if a slot failed. The other slots continue.
    pub async fn ended(&mut self) -> Result<(), LoadError> {
        while let Some(slot) = self.slots.join_next().await {
            slot.map_err(|_panicked| LoadError::Slot)?.map_err(LoadError::Keep)?;
        }
        Ok(())
    }

    /// Returns the results so far.
    pub fn report(&self) -> Report {
        let reconnects = self.channels.iter().map(Channel::reconnects).sum();
        let resent = self.channels.iter().map(Channel::resent).sum();
        self.state.report.lock().clone().at(self.started.elapsed(), reconnects, resent)
    }

    /// Cancels all calls, closes the channels and returns the results.
    pub async fn finish(mut self) -> Report {
        let report = self.report();
        self.slots.shutdown().await;
        futures::future::join_all(self.channels.iter().map(Channel::close)).await;
        report
    }
}

/// State shared by all slots.
struct LoadState {
    targets: Vec<Fqmn>,
    body: Bytes,
    signed: bool,
    verified: u64,
    keep: Option<ResponseCallback>,
    /// The deadline for starting new requests.
    until: Instant,
    report: Mutex<Report>,
}

impl LoadState {
    /// Runs one slot, which makes requests sequentially.
    async fn slot(&self, channel: &Channel, slot: usize, slots: usize) -> io::Result<()> {
        let targets = (slot..)
            .step_by(slots)
            .map_while(|turn| self.targets.get(turn.checked_rem(self.targets.len())?));
        for (number, target) in (0..).zip(targets) {
            let started = Instant::now();
            if started >= self.until {
                break;
            }
            let request = self.request(target, started);
            let answer = if number % self.verified == 0 {
                channel.call(request).await
            } else {
                match channel.call_unverified(request).await {
                    Ok(seen) => {
                        self.report
                            .lock()
                            .record_unverified(started.elapsed(), self.body.len() + seen.received);
                        continue;
                    }
                    Err(answer) => answer,
                }
            };
            self.report.lock().record(started.elapsed(), self.body.len(), &answer);
            match (&answer, &self.keep) {
                (Ok(answer), Some(keep)) => keep(answer, target)?,
                // A retry would fail in the same way, in a busy loop.
                (Err(error), _) if !error.is_retryable() => break,
                _ => {}
            }
        }
        Ok(())
    }

    fn request(&self, target: &Fqmn, now: Instant) -> Request {
        // The same bytes may be resent until the end of the grace period.
        let valid_for = self.until.saturating_duration_since(now) + GRACE;
        let request = Request::new(target.clone()).body(self.body.clone()).valid_for(valid_for);
        if self.signed { request } else { request.unsigned() }
    }
}

impl fmt::Debug for LoadState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoadState").field("until", &self.until).finish_non_exhaustive()
    }
}

/// An error that prevents a load from completing.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// The duration exceeds [`Load::SECONDS_MAX`].
    #[error("the duration exceeds the maximum of {} seconds", Load::SECONDS_MAX)]
    Length,
    /// The callback from [`Load::keep`] failed.
    #[error("can't save a response: {0}")]
    Keep(#[source] io::Error),
    /// A slot panicked, which is a bug.
    #[error("a load task panicked; please report this bug")]
    Slot,
}

/// The byte that fills request bodies.
const FILLER: u8 = b'x';
const DEFAULT_DURATION: Duration = Duration::from_secs(5);
/// Time after the end of the load during which in-flight requests are still retried.
const GRACE: Duration = Duration::from_secs(30);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use cmtp_codec::Digest;
    use cmtp_spec::binding;
    use serde_json::json;

    use super::*;
    use crate::connection::client::{Client, ClientConfig};
    use crate::identity::Identity;
    use crate::testing::{FakeNode, NODE, Sample};
    use crate::trust::Trust;

    fn channel(node: &FakeNode) -> Channel {
        let identity = Arc::new(Identity::from_seed(&[2; 32]).unwrap());
        let client = Client::new(ClientConfig::new(identity)).unwrap();
        Channel::new(client, "127.0.0.1", node.address().port(), Trust::FirstUse)
    }

    fn load(slots: usize) -> Load {
        Load::new(vec![Fqmn::parse("0xS:echo").unwrap(); slots]).size(5)
    }

    #[tokio::test]
    async fn slots_use_all_channels_and_every_response_reaches_the_callback() {
        let nodes = [FakeNode::listen(NODE, binding::ALPN), FakeNode::listen(NODE, binding::ALPN)];
        let saved = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&saved);
        // The callback fails on the third response, which stops the load.
        let load = load(4).keep(move |_answer, target| {
            assert_eq!(target.target(), "0xS:echo");
            match counter.fetch_add(1, Ordering::SeqCst) {
                0 | 1 => Ok(()),
                _ => Err(io::ErrorKind::StorageFull.into()),
            }
        });
        let mut running = load.start(nodes.iter().map(channel).collect()).unwrap();
        let script = async |node: &FakeNode| {
            let (peer, control) = node.greet().await;
            let sample = peer.answer();
            for _ in 0..2 {
                peer.request().await.answer(&sample).await;
            }
            (peer, control)
        };
        let scripts = async { tokio::join!(script(&nodes[0]), script(&nodes[1])) };
        let (ended, _open) = tokio::join!(running.ended(), scripts);
        assert!(matches!(ended, Err(LoadError::Keep(_))), "{ended:?}");
        assert!(saved.load(Ordering::SeqCst) >= 3);
        let report = running.finish().await;
        assert!(report.is_clean(), "{report}");
        let json = report.to_json();
        assert!(json["requests"].as_u64().unwrap() >= 3, "{json}");
        assert_eq!(json["reconnects"], 0);
    }

    #[tokio::test]
    async fn unverified_responses_count_by_status() {
        let node = FakeNode::listen(NODE, binding::ALPN);
        let mut running = load(1).verify(2).start(vec![channel(&node)]).unwrap();
        let script = async {
            let (peer, control) = node.greet().await;
            let good = peer.answer();
            // A response for another connection, which fails verification.
            let foreign = Sample { exporter: Digest([1; 32]), ..good.clone() };
            for sample in [&good, &foreign, &good, &foreign, &foreign] {
                peer.request().await.answer(sample).await;
            }
            (peer, control)
        };
        let (ended, _open) = tokio::join!(running.ended(), script);
        ended.unwrap();
        let json = running.finish().await.to_json();
        assert_eq!((&json["requests"], &json["errors"]), (&5.into(), &json!({ "invalid": 1 })));
    }

    #[tokio::test]
    async fn an_overlong_load_is_rejected() {
        let load = load(1).lasts(Duration::from_secs(Load::SECONDS_MAX + 1));
        assert!(matches!(load.start(Vec::new()), Err(LoadError::Length)));
    }
}
