//! One route's requests: the wait for a connection, and the choice of the reply that counts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_nats::Message;
use async_nats::header::HeaderMap;
use bytes::Bytes;
use cmtp_server_store::clock::in_time;
use cmtp_view::printable;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use crate::config::{Destination, RouteConfig, nats_subject};
use crate::upstream::nats::Bus;
use crate::upstream::nats::acknowledgement::{Acknowledgement, StoredMessage, is_stored_during};
use crate::upstream::nats::failure::RequestFailure;
use crate::upstream::nats::isolation::Subjects;
use crate::upstream::nats::link::{Outgoing, SentRequest};
use crate::upstream::nats::replies::Received;
use crate::upstream::nats::troubles::TroubleKind;

/// Sends the requests of one route, or of one prefix of an API.
pub(super) struct Requester {
    pub(super) bus: Bus,
    subjects: Arc<Subjects>,
    /// Whether the service replies with envelopes, and so never with an acknowledgement.
    is_layered: bool,
    /// Whether the operator says that an acknowledgement is the reply.
    pub(super) accepts_acks: bool,
    /// The requests that have timed out or were denied since the last reply.
    misses: AtomicU32,
}

/// The acknowledgements of one request that were not taken for its reply.
#[derive(Default)]
struct Skipped {
    /// The stream of the latest one.
    stream: Option<String>,
    /// Whether a stream has sent one for certain. Otherwise its name may be part of a withheld response.
    is_of_stream: bool,
}

/// The facts by which a stored message is compared with a request.
struct Original {
    payload: Bytes,
    started: Instant,
    deadline: Instant,
}

/// The sender of an acknowledgement.
enum Author {
    Service,
    Stream,
}

impl Requester {
    pub(super) fn new(bus: &Bus, route: &RouteConfig, prefix: Option<&str>) -> Self {
        let is_layered = !route.actors.is_empty();
        if is_layered {
            bus.links.endpoint.require_keys();
        }
        let name = match (prefix, nats_subject(route)) {
            (Some(prefix), _) => format!("{prefix}.>"),
            (None, Some(subject)) => subject.to_owned(),
            (None, None) => route.target.to_string(),
        };
        Self {
            bus: bus.clone(),
            subjects: bus.links.subjects(name),
            is_layered,
            accepts_acks: matches!(route.service(), Destination::PlainNats(it) if it.accepts_acks),
            misses: AtomicU32::new(0),
        }
    }

    /// Returns the name of the route's subjects.
    pub(super) fn name(&self) -> &str {
        &self.subjects.name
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
        let original = Original { payload: request.payload.clone(), started, deadline };
        let stream = request.stream;
        let sent = in_time(|| send_by, || self.send(request, send_by)).await;
        let mut sent = sent.map_err(|_elapsed| RequestFailure::Stalled)??;
        let mut skipped = Skipped::default();
        let ends = || started + time_left.saturating_sub(DEADLINE_LEAD);
        let reply = in_time(ends, || self.reply(&mut sent, &original, &mut skipped)).await;
        self.warn_of(&skipped);
        match reply {
            Ok(Ok(reply)) => {
                self.count_reply();
                if let Some(stream) = stream {
                    *stream.sent.lock() = Some(sent);
                }
                Ok(reply)
            }
            Ok(Err(failure @ (RequestFailure::Forbidden | RequestFailure::MaybeForbidden))) => {
                self.count_denial();
                Err(failure)
            }
            Ok(Err(failure)) => Err(failure),
            Err(_elapsed) if skipped.stream.is_some() => Err(RequestFailure::OnlyAcknowledged),
            Err(_elapsed) => {
                if time_left >= SILENCE_MIN {
                    self.count_timeout();
                }
                Err(RequestFailure::NoReply)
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

    /// [NAT-39] Returns the first reply that is the service's.
    async fn reply(
        &self,
        sent: &mut SentRequest,
        original: &Original,
        skipped: &mut Skipped,
    ) -> Result<Message, RequestFailure> {
        let mut received = sent.next().await?;
        // Most requests get no acknowledgement, and need no room for lookups.
        if let Received::Reply(message) = received {
            return Ok(message);
        }
        let mut lookups = FuturesUnordered::new();
        loop {
            match received {
                Received::Reply(message) => {
                    skipped.is_of_stream = true;
                    return Ok(message);
                }
                Received::Acknowledgement(message, it) if self.accepts_acks && it.is_success() => {
                    return Ok(message);
                }
                Received::Acknowledgement(message, it) => {
                    skipped.stream = Some(printable(&it.stream));
                    if !self.is_layered && lookups.len() < LOOKUPS_MAX {
                        lookups.push(Box::pin(async move {
                            (self.author_of(&it, original).await, message)
                        }));
                    }
                }
            }
            received = loop {
                let (author, message) = tokio::select! {
                    biased;
                    next = sent.next() => break next?,
                    Some(result) = lookups.next() => result,
                };
                match author {
                    Some(Author::Service) => {
                        *skipped = Skipped::default();
                        return Ok(message);
                    }
                    Some(Author::Stream) => skipped.is_of_stream = true,
                    None => {}
                }
            };
        }
    }

    /// Asks JetStream whose message an acknowledgement is for. Returns `None` if in doubt.
    async fn author_of(
        &self,
        acknowledgement: &Acknowledgement,
        original: &Original,
    ) -> Option<Author> {
        // The service's reply usually follows, and a lookup for each call would load JetStream.
        if self.subjects.is_recorded.load(Ordering::Relaxed) {
            sleep(LOOKUP_DELAY).await;
        }
        let query = async |operation: &'static str, payload: Bytes| {
            let subject = &acknowledgement.subject_of(operation)?;
            let request = Outgoing {
                subject,
                headers: HeaderMap::new(),
                payload,
                is_write: false,
                stream: None,
            };
            match self.send(request, original.deadline).await.ok()?.next().await.ok()? {
                Received::Reply(response) => Some(response.payload),
                Received::Acknowledgement(..) => None,
            }
        };
        let response = query("MSG.GET", acknowledgement.selector()).await?;
        match StoredMessage::read(&response, &original.payload)? {
            StoredMessage::Request => Some(Author::Stream),
            StoredMessage::Payload => None,
            StoredMessage::Other(stored) => {
                let info = query("INFO", Bytes::new()).await?;
                is_stored_during(stored, &info, original.started.elapsed())
                    .then_some(Author::Service)
            }
        }
    }

    fn warn_of(&self, skipped: &Skipped) {
        let Some(stream) = &skipped.stream else { return };
        let name = &self.subjects.name;
        let text = if skipped.is_of_stream {
            format!(
                "the JetStream stream {stream} acknowledges requests on {name} as if it were the \
                 service: set no_ack on the stream"
            )
        } else {
            format!(
                "a reply on {name} has the form of a JetStream acknowledgment: set no_ack on the stream \
                 that records the requests, or accept-acks = true on the route if that is the intended reply"
            )
        };
        self.bus.links.metrics.troubles.warn(TroubleKind::Stream, name, text);
    }

    fn count_denial(&self) {
        self.misses.fetch_add(1, Ordering::Relaxed);
        let name = &self.subjects.name;
        let text =
            format!("NATS has denied requests on {name}: check the permissions of the node's user");
        self.bus.links.metrics.troubles.warn(TroubleKind::Publish, name, text);
    }

    fn count_timeout(&self) {
        if self.misses.fetch_add(1, Ordering::Relaxed) >= TIMEOUTS_MAX {
            let name = &self.subjects.name;
            let text = format!(
                "requests on {name} time out: the service is stuck, or it is down and another NATS \
                 client or a stream subscribes to its subject"
            );
            self.bus.links.metrics.troubles.warn(TroubleKind::Silence, name, text);
        }
    }

    fn count_reply(&self) {
        if self.misses.load(Ordering::Relaxed) > 0 {
            self.misses.store(0, Ordering::Relaxed);
            for kind in [TroubleKind::Silence, TroubleKind::Publish] {
                self.bus.links.metrics.troubles.clear(kind, &self.subjects.name);
            }
        }
    }
}

/// The wait ends this long before the pipeline's own, whose error could not name an acknowledgement.
const DEADLINE_LEAD: Duration = Duration::from_millis(5);
/// Maximum lookups in flight for one request: one for the service, and some for streams.
const LOOKUPS_MAX: usize = 4;
/// Time for the service's reply before a lookup, on a route whose requests a stream records.
const LOOKUP_DELAY: Duration = Duration::from_millis(250);
/// The shortest wait that says anything about the service.
const SILENCE_MIN: Duration = Duration::from_millis(500);
/// Timeouts in a row that cause no warning yet.
const TIMEOUTS_MAX: u32 = 2;
