//! One route's requests: the wait for a connection, and the choice of the reply that counts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use async_nats::Message;
use async_nats::header::HeaderMap;
use cmtp_view::printable;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use crate::clock::{self, in_time};
use crate::config::RouteConfig;
use crate::upstream::nats::Bus;
use crate::upstream::nats::acknowledgement::{Acknowledgement, is_message_of_service};
use crate::upstream::nats::failure::RequestFailure;
use crate::upstream::nats::isolation::Subjects;
use crate::upstream::nats::link::{Outgoing, SentRequest};
use crate::upstream::nats::replies::Received;
use crate::upstream::nats::troubles::TroubleKind;

/// Sends the requests of one route.
pub(super) struct Requester {
    pub(super) bus: Bus,
    subjects: Arc<Subjects>,
    /// Whether the service replies with envelopes, and so never with an acknowledgement.
    is_layered: bool,
    /// Whether a stream has acknowledged a request before the service replied to it.
    is_recorded: AtomicBool,
    /// The requests that have timed out since the last reply.
    timeouts: AtomicU32,
}

impl Requester {
    pub(super) fn new(bus: &Bus, route: &RouteConfig) -> Self {
        let is_layered = !route.actors.is_empty();
        if is_layered {
            bus.links.endpoint.require_keys();
        }
        let name = match route.subject() {
            Some(prefix) if route.api().is_some() => format!("{prefix}.>"),
            Some(subject) => subject.to_owned(),
            None => route.target.to_string(),
        };
        Self {
            bus: bus.clone(),
            subjects: bus.links.subjects(name),
            is_layered,
            is_recorded: AtomicBool::new(false),
            timeouts: AtomicU32::new(0),
        }
    }

    /// [NAT-27] Publishes a request once, and waits for the service's reply until `deadline`.
    ///
    /// Dropping the future frees the reply slot. A reply that arrives later is counted and dropped.
    pub(super) async fn request(
        &self,
        request: Outgoing<'_>,
        deadline: Instant,
    ) -> Result<Message, RequestFailure> {
        let started = Instant::now();
        let time_left = deadline.saturating_duration_since(started);
        // [NAT-40] As with HTTP, giving up after half of the time lets the caller learn that nothing
        // was sent.
        let send_by = started + time_left / 2;
        let sending = in_time(|| send_by, self.send(request, send_by));
        let mut sent = sending.await.map_err(|_elapsed| RequestFailure::Stalled)??;
        let mut stream = None;
        let ends = || started + time_left.saturating_sub(DEADLINE_LEAD);
        let reply = in_time(ends, self.reply(&mut sent, &mut stream)).await;
        if let Some(stream) = &stream {
            self.warn_of_stream(stream);
        }
        match reply {
            Ok(reply) => reply.inspect(|_| self.count_reply()),
            Err(_elapsed) => {
                if stream.is_none() && time_left >= SILENCE_MIN {
                    self.count_timeout();
                }
                Err(RequestFailure::NoReply { stream })
            }
        }
    }

    /// Waits until a connection has room for the request, and publishes it there.
    async fn send(
        &self,
        request: Outgoing<'_>,
        send_by: Instant,
    ) -> Result<SentRequest, RequestFailure> {
        let links = &self.bus.links;
        loop {
            let link = links.link_of(&self.subjects);
            let room = link.reserve(request.payload.len()).await;
            // [NAT-40] A timer can fire late, for example after the process was paused.
            if Instant::now() >= send_by {
                return Err(RequestFailure::Stalled);
            }
            // The route may have been moved during the wait, or its connection lost.
            if Arc::ptr_eq(&link, &links.link_of(&self.subjects)) {
                let room = room?;
                if link.is_current(&room) {
                    return link.publish_request(room, request, &self.subjects).await;
                }
            }
        }
    }

    /// [NAT-39] Returns the first reply that is the service's. Meanwhile, `stream` names the stream of an
    /// acknowledgement that is not known to be the service's.
    async fn reply(
        &self,
        sent: &mut SentRequest,
        stream: &mut Option<String>,
    ) -> Result<Message, RequestFailure> {
        let time = clock::now();
        let mut received = sent.next().await?;
        // Most requests get no acknowledgement, and need no room for lookups.
        if let Received::Reply(message) = received {
            return Ok(message);
        }
        let mut lookups = FuturesUnordered::new();
        loop {
            match received {
                Received::Reply(message) => {
                    self.is_recorded.store(true, Ordering::Relaxed);
                    return Ok(message);
                }
                Received::Acknowledgement(message, acknowledgement) => {
                    *stream = Some(printable(&acknowledgement.stream));
                    if !self.is_layered && lookups.len() < LOOKUPS_MAX {
                        lookups.push(Box::pin(async move {
                            self.is_passed_on(&acknowledgement, time).await.then_some(message)
                        }));
                    }
                }
            }
            received = loop {
                tokio::select! {
                    next = sent.next() => break next?,
                    Some(checked) = lookups.next() => {
                        if let Some(message) = checked {
                            *stream = None;
                            return Ok(message);
                        }
                    }
                }
            };
        }
    }

    /// Returns whether the service has passed on the acknowledgement of a message of its own, during a
    /// request that was sent at `time`.
    async fn is_passed_on(&self, acknowledgement: &Acknowledgement, time: u64) -> bool {
        let Some((subject, payload)) = acknowledgement.lookup() else { return false };
        // The service's reply usually follows, and a lookup for each call would load JetStream.
        if self.is_recorded.load(Ordering::Relaxed) {
            sleep(LOOKUP_DELAY).await;
        }
        let request =
            Outgoing { subject: &subject, headers: HeaderMap::new(), payload, is_write: false };
        let sent = self.send(request, Instant::now() + LOOKUP_WAIT).await;
        let Ok(mut sent) = sent else { return false };
        let Ok(Received::Reply(response)) = sent.next().await else { return false };
        is_message_of_service(&response.payload, time)
    }

    fn warn_of_stream(&self, stream: &str) {
        let name = &self.subjects.name;
        let text = format!(
            "the JetStream stream {stream} seems to acknowledge requests on {name}: set no_ack on the \
             stream. If the service passes on that acknowledgment, let the node publish to \
             $JS.API.STREAM.MSG.GET.{stream}"
        );
        self.bus.links.metrics.troubles.warn(TroubleKind::Stream, name, text);
    }

    fn count_timeout(&self) {
        if self.timeouts.fetch_add(1, Ordering::Relaxed) >= TIMEOUTS_MAX {
            let name = &self.subjects.name;
            let text = format!(
                "requests on {name} time out: the service is stuck, or it is down and another NATS \
                 client or a stream subscribes to its subject"
            );
            self.bus.links.metrics.troubles.warn(TroubleKind::Silence, name, text);
        }
    }

    fn count_reply(&self) {
        if self.timeouts.load(Ordering::Relaxed) > 0 {
            self.timeouts.store(0, Ordering::Relaxed);
            self.bus.links.metrics.troubles.clear(TroubleKind::Silence, &self.subjects.name);
        }
    }
}

/// The wait ends this long before the pipeline's own, whose error could not name a stream.
const DEADLINE_LEAD: Duration = Duration::from_millis(5);
/// Maximum lookups in flight for one request: one for the service, and some for streams.
const LOOKUPS_MAX: usize = 4;
/// Time for the service's reply before a lookup, on a route whose requests a stream records.
const LOOKUP_DELAY: Duration = Duration::from_millis(250);
/// Maximum wait for a connection to take a lookup.
const LOOKUP_WAIT: Duration = Duration::from_secs(5);
/// The shortest wait that says anything about the service.
const SILENCE_MIN: Duration = Duration::from_millis(500);
/// Timeouts in a row that cause no warning yet.
const TIMEOUTS_MAX: u32 = 2;
