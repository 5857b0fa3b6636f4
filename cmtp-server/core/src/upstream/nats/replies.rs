//! Matching of replies to pending requests.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use async_nats::{Message, StatusCode, Subject};
use cmtp_spec::limits;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::upstream::nats::BusMetrics;
use crate::upstream::nats::acknowledgement::Acknowledgement;
use crate::upstream::nats::failure::RequestFailure;
use crate::upstream::nats::isolation::Subjects;
use crate::upstream::nats::link::{Chunks, Inflow, may_answer};
use crate::upstream::nats::troubles::TroubleKind;

/// The table of pending replies, with one slot per request.
///
/// One inbox receives all replies. A slot is reused, with a new generation, only after all
/// other free slots. Until then, a reply to it can be identified as late or duplicate. Such replies
/// are never delivered.
#[derive(Debug)]
pub(super) struct Replies {
    /// Prefix of all inboxes, including the trailing dot.
    prefix: String,
    slots: Mutex<Slots>,
    metrics: BusMetrics,
}

#[derive(Debug)]
struct Slots {
    all: Box<[Slot]>,
    /// Free slots, least recently used first.
    free: VecDeque<u32>,
    /// Number of inboxes that were abandoned.
    abandoned: u64,
    /// Prefix of the reply subjects, including the trailing dot.
    inbox: String,
}

#[derive(Debug, Default)]
struct Slot {
    generation: u32,
    state: SlotState,
    /// The request, until it gets a reply or is denied. It stays after its caller has left.
    unanswered: Option<Published>,
    /// The request, once it has a reply.
    answered: Option<Published>,
    /// The queue for the replies, if they form a stream that is still read.
    inflow: Option<Box<Inflow>>,
    /// Whether the replies formed a stream that has ended without an error.
    is_whole_stream: bool,
    /// Whether a stream may have acknowledged the request, which then had a subscriber.
    has_acknowledgement: bool,
}

#[derive(Debug, Default)]
enum SlotState {
    Pending(oneshot::Sender<Delivery>),
    /// The reply arrived on this connection.
    Replied(ConnectionId),
    /// The replies formed a stream, which has not reached its end.
    Cut,
    /// The request ended before a reply arrived.
    #[default]
    Abandoned,
}

/// The facts by which a server's error or a lost connection is matched to a request.
#[derive(Debug)]
pub(super) struct Published {
    pub(super) subject: Subject,
    pub(super) route: Arc<Subjects>,
    pub(super) connection: ConnectionId,
    pub(super) is_write: bool,
    pub(super) time: Instant,
}

/// The number of a connection among those of its link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ConnectionId(pub(super) u64);

/// A message on the reply subject of a request.
#[derive(Debug)]
pub(super) enum Received {
    Reply(Message),
    /// A message that a stream may have sent, so that the service's reply may still follow.
    Acknowledgement(Message, Box<Acknowledgement>),
}

#[derive(Debug)]
struct Delivery {
    result: Result<Received, RequestFailure>,
    /// Set after an acknowledgement.
    next: Option<oneshot::Receiver<Self>>,
}

/// A handle to a pending reply. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct PendingReply {
    replies: Arc<Replies>,
    token: ReplyToken,
    receiver: oneshot::Receiver<Delivery>,
    /// Set if the replies form a stream.
    pub(super) chunks: Option<Chunks>,
}

/// A slot and its generation, encoded as the last token of the reply subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReplyToken {
    slot: u32,
    generation: u32,
}

impl Replies {
    /// Creates an empty table. No other client may use the subjects below `prefix`.
    pub(super) fn new(prefix: &str, metrics: BusMetrics) -> Self {
        Self {
            prefix: format!("{prefix}."),
            slots: Mutex::new(Slots {
                all: (0..SLOTS).map(|_| Slot::default()).collect(),
                free: (0..SLOTS).collect(),
                abandoned: 0,
                inbox: format!("{prefix}."),
            }),
            metrics,
        }
    }

    /// Returns the wildcard subject to subscribe to.
    pub(super) fn subject(&self) -> String {
        format!("{}*", self.slots.lock().inbox)
    }

    /// Returns whether `subject` belongs to an inbox of this table.
    pub(super) fn is_inbox(&self, subject: &str) -> bool {
        subject.starts_with(&self.prefix)
    }

    /// Reserves a slot, and returns it with its reply subject. Returns `None` if all slots
    /// are in use.
    pub(super) fn register(
        self: &Arc<Self>,
        request: Published,
    ) -> Option<(PendingReply, Subject)> {
        let (sender, receiver) = oneshot::channel();
        let mut slots = self.slots.lock();
        let slot = slots.free.pop_front()?;
        let free = slots.all.get_mut(slot as usize)?;
        let token = ReplyToken { slot, generation: free.generation.wrapping_add(1) };
        *free = Slot {
            generation: token.generation,
            state: SlotState::Pending(sender),
            unanswered: Some(request),
            answered: None,
            inflow: None,
            is_whole_stream: false,
            has_acknowledgement: false,
        };
        let subject = token.subject(&slots.inbox);
        drop(slots);
        Some((PendingReply { replies: Arc::clone(self), token, receiver, chunks: None }, subject))
    }

    /// [NAT-17] Delivers a reply to its request. Late and duplicate replies are counted and
    /// dropped. Returns the reply subject of a chunk that no stream takes.
    pub(super) fn deliver(&self, message: Message, connection: ConnectionId) -> Option<Subject> {
        let token = message.subject.rsplit('.').next().and_then(ReplyToken::parse);
        let mut acknowledgement = Acknowledgement::parse(&message);
        let mut slots = self.slots.lock();
        let slot = token.and_then(|token| {
            let slot = slots.all.get_mut(token.slot as usize)?;
            let is_cut = matches!(slot.state, SlotState::Cut);
            (slot.generation == token.generation && !is_cut).then_some(slot)
        });
        let Some(slot) = slot else {
            self.metrics.late.inc();
            return message.reply;
        };
        let is_stream = slot.inflow.is_some();
        if let Some(inflow) = &mut slot.inflow {
            // [NAT-63] Only the request's own connection is known to have had all messages.
            if inflow.connection() != connection {
                return None;
            }
            if let Err(failure) = inflow.push(&message, acknowledgement.take().is_some()) {
                if matches!(failure, RequestFailure::Mixed | RequestFailure::Miscounted) {
                    self.warn_of_dropped_reply(slot);
                }
                slot.fail(failure);
                return message.reply;
            }
            if !matches!(slot.state, SlotState::Pending(_)) {
                return None;
            }
        }
        if let Some(acknowledgement) = acknowledgement {
            self.metrics.acknowledgements.inc();
            slot.acknowledge(Received::Acknowledgement(message, Box::new(acknowledgement)));
            return None;
        }
        if let Some(request) = slot.unanswered.take() {
            if slot.has_acknowledgement {
                request.route.is_recorded.store(true, Ordering::Relaxed);
            }
            slot.answered = Some(request);
        }
        match std::mem::replace(&mut slot.state, SlotState::Replied(connection)) {
            SlotState::Pending(sender) => {
                // A service with flow control sends no second chunk that could raise the warning.
                let reply = message.reply.clone().filter(|it| !is_stream && may_answer(it));
                if reply.is_some() && !message.payload.is_empty() {
                    self.warn_of_dropped_reply(slot);
                }
                let result = if is_no_responders(&message) && !slot.has_acknowledgement {
                    Err(RequestFailure::NoResponders)
                } else {
                    Ok(Received::Reply(message))
                };
                drop(slots);
                if sender.send(Delivery { result, next: None }).is_err() {
                    self.metrics.late.inc();
                }
                reply
            }
            SlotState::Replied(first) => {
                slot.state = SlotState::Replied(first);
                // While two connections overlap, each gets a copy of every reply.
                if first != connection {
                    return None;
                }
                self.metrics.duplicate.inc();
                if !message.payload.is_empty() || slot.is_whole_stream {
                    self.warn_of_dropped_reply(slot);
                }
                message.reply
            }
            ended @ (SlotState::Abandoned | SlotState::Cut) => {
                slot.state = ended;
                self.metrics.late.inc();
                message.reply
            }
        }
    }

    /// [NAT-61] Reports that a caller may have got only a part of a reply.
    fn warn_of_dropped_reply(&self, slot: &Slot) {
        let Some(Published { subject, route, .. }) = &slot.answered else { return };
        let text = format!(
            "a request on {subject} has further replies, so its response may be wrong: the service \
             replies in chunks (list the path under `streams` of an API, and end with one empty message \
             that has their number in cmtp-chunks), or its instances are not in a queue group"
        );
        self.metrics.troubles.warn(TroubleKind::DroppedReply, &route.name, text);
    }

    /// Fails the newest unanswered request on a subject that the server has denied.
    ///
    /// [NAT-38] A denial names only a subject, after any mapping, and permissions can change between two
    /// requests. So it is certain only if no other request can have caused it.
    pub(super) fn deny(&self, subject: &str, connection: ConnectionId) {
        let mut slots = self.slots.lock();
        let mut causes = Vec::new();
        for slot in &mut slots.all {
            let is_pending = matches!(slot.state, SlotState::Pending(_));
            if let Some(request) = &slot.unanswered
                && request.connection == connection
                && (is_pending || request.time.elapsed() < DENIAL_DELAY_MAX)
            {
                causes.push((request.subject.as_str() == subject, request.time, slot));
            }
        }
        let failure = match causes.len() {
            1 => RequestFailure::Forbidden,
            _ => RequestFailure::MaybeForbidden,
        };
        let on_subject = causes.into_iter().filter(|(is_on_subject, ..)| *is_on_subject);
        if let Some((.., slot)) = on_subject.max_by_key(|(_, time, _)| *time) {
            slot.unanswered = None;
            slot.fail(failure);
        }
    }

    /// Fails all pending requests, because the server has denied the inbox.
    pub(super) fn fail_inbox(&self) {
        for slot in &mut self.slots.lock().all {
            slot.fail(RequestFailure::InboxLost);
        }
    }

    /// [NAT-27] Fails the reads of a lost connection, which can be repeated. Writes keep waiting.
    pub(super) fn fail_reads(&self, connection: ConnectionId) {
        for slot in &mut self.slots.lock().all {
            if slot
                .unanswered
                .as_ref()
                .is_some_and(|it| it.connection == connection && !it.is_write)
            {
                slot.fail(RequestFailure::ConnectionLost);
            }
        }
    }

    /// [NAT-63] Cuts the streams of a connection that may have lost a message.
    pub(super) fn cut_streams(&self, connection: ConnectionId, failure: RequestFailure) {
        for slot in &mut self.slots.lock().all {
            if slot.inflow.as_ref().is_some_and(|it| it.connection() == connection && !it.has_ended)
            {
                // [NAT-41] One of its chunks may have broken the connection.
                if failure == RequestFailure::ConnectionLost && slot.answered.is_some() {
                    slot.unanswered = slot.answered.take();
                }
                slot.fail(failure);
            }
        }
    }

    /// Returns the routes with unanswered requests, in the order of their names. A request that has
    /// ended counts only once.
    pub(super) fn take_suspects(&self) -> Vec<Arc<Subjects>> {
        let mut suspects = Vec::new();
        for slot in &mut self.slots.lock().all {
            suspects.extend(slot.unanswered.as_ref().map(|it| Arc::clone(&it.route)));
            if !matches!(slot.state, SlotState::Pending(_)) {
                slot.unanswered = None;
            }
        }
        suspects.sort_by(|one, other| one.name.cmp(&other.name));
        suspects.dedup_by(|one, other| Arc::ptr_eq(one, other));
        suspects
    }

    /// [NAT-41] Fails all pending requests, and changes the inbox. Further malformed replies to those
    /// requests then cannot break the connection again.
    pub(super) fn abandon_inbox(&self) {
        let mut slots = self.slots.lock();
        slots.abandoned += 1;
        slots.inbox = format!("{}{}.", self.prefix, slots.abandoned);
        for slot in &mut slots.all {
            slot.unanswered = None;
            slot.fail(RequestFailure::ConnectionLost);
        }
    }
}

impl Slot {
    fn acknowledge(&mut self, received: Received) {
        self.has_acknowledgement = true;
        if let SlotState::Pending(waiting) = &mut self.state {
            let (sender, next) = oneshot::channel();
            let delivery = Delivery { result: Ok(received), next: Some(next) };
            // The request may just have been dropped.
            let _gone = std::mem::replace(waiting, sender).send(delivery);
        }
    }

    /// Ends the request, if it is pending or its stream is unfinished.
    fn fail(&mut self, failure: RequestFailure) {
        match std::mem::take(&mut self.state) {
            SlotState::Pending(sender) => {
                let _gone = sender.send(Delivery { result: Err(failure), next: None });
            }
            ended => self.state = ended,
        }
        if let Some(inflow) =
            self.inflow.take_if(|it| !it.has_ended || failure == RequestFailure::Mixed)
        {
            inflow.cut(failure);
            self.state = SlotState::Cut;
        }
    }
}

impl PendingReply {
    /// Waits for the next message. Only an acknowledgement is followed by another.
    pub(super) async fn next(&mut self) -> Result<Received, RequestFailure> {
        let delivery = (&mut self.receiver).await;
        let Delivery { result, next } =
            delivery.map_err(|_ended| RequestFailure::ConnectionLost)?;
        if let Some(next) = next {
            self.receiver = next;
        }
        result
    }

    /// Makes the replies a stream. The request must not have been published yet.
    pub(super) fn stream_to(&mut self, (inflow, chunks): (Inflow, Chunks)) {
        self.chunks = Some(chunks);
        if let Some(slot) = self.replies.slots.lock().all.get_mut(self.token.slot as usize) {
            slot.inflow = Some(Box::new(inflow));
        }
    }

    /// Frees the slot of a request that was not published.
    pub(super) fn withdraw(self) {
        if let Some(slot) = self.replies.slots.lock().all.get_mut(self.token.slot as usize) {
            slot.unanswered = None;
        }
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        let mut slots = self.replies.slots.lock();
        if let Some(slot) = slots.all.get_mut(self.token.slot as usize) {
            if matches!(slot.state, SlotState::Pending(_)) {
                slot.state = SlotState::Abandoned;
            }
            if let Some(inflow) = slot.inflow.take()
                && slot.answered.is_some()
            {
                slot.is_whole_stream = inflow.has_ended && !inflow.has_error;
                if !slot.is_whole_stream {
                    slot.state = SlotState::Cut;
                }
            }
            slots.free.push_back(self.token.slot);
        }
    }
}

impl ReplyToken {
    /// Number of hexadecimal digits for both fields.
    const LENGTH: usize = 16;

    fn subject(self, inbox: &str) -> Subject {
        let value = u64::from(self.slot) << 32 | u64::from(self.generation);
        let digit = |shift: u32| DIGITS[(value >> shift) as usize & 0xf] as char;
        let mut subject = String::with_capacity(inbox.len() + Self::LENGTH);
        subject.push_str(inbox);
        subject.extend((0..64).step_by(4).rev().map(digit));
        subject.into()
    }

    fn parse(text: &str) -> Option<Self> {
        if text.len() != Self::LENGTH {
            return None;
        }
        let value = u64::from_str_radix(text, 16).ok()?;
        Some(Self { slot: (value >> 32) as u32, generation: value as u32 })
    }
}

/// [NAT-38] Returns whether `message` has the form of the server's notice that nobody subscribes.
fn is_no_responders(message: &Message) -> bool {
    let mut names = message.headers.iter().flat_map(|it| it.iter()).map(|(name, _)| name.as_ref());
    message.status == Some(StatusCode::NO_RESPONDERS)
        && message.description.is_none()
        && message.payload.is_empty()
        && names.all(|name: &str| name == "Nats-Subject")
}

/// A server that needs longer to deny a request has missed its pings, and lost the connection.
const DENIAL_DELAY_MAX: Duration = Duration::from_secs(30);
const DIGITS: &[u8; 16] = b"0123456789abcdef";
/// One slot per request in flight, and per stream, which counts as waiting.
const SLOTS: u32 = (limits::IN_FLIGHT_MAX + limits::WAITING_MAX) as u32;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use futures::FutureExt;

    use super::*;

    const FIRST: ConnectionId = ConnectionId(0);

    fn table() -> Arc<Replies> {
        Arc::new(Replies::new("_INBOX.x", BusMetrics::default()))
    }

    fn write(replies: &Arc<Replies>, subject: &str) -> Option<(PendingReply, Subject)> {
        let route = Arc::new(Subjects::new(subject.to_owned()));
        replies.register(Published {
            subject: subject.into(),
            route,
            connection: FIRST,
            is_write: true,
            time: Instant::now(),
        })
    }

    fn reply_to(subject: &Subject) -> Message {
        Message {
            subject: subject.clone(),
            reply: None,
            payload: bytes::Bytes::new(),
            headers: None,
            status: None,
            description: None,
            length: 0,
        }
    }

    /// Describes what the request has got since the last call.
    fn got(pending: &mut PendingReply) -> String {
        match pending.next().now_or_never() {
            None => "nothing".to_owned(),
            Some(Ok(Received::Reply(_))) => "reply".to_owned(),
            Some(Ok(Received::Acknowledgement(_, it))) => it.stream,
            Some(Err(failure)) => format!("{failure:?}"),
        }
    }

    fn counts(replies: &Replies) -> (u64, u64) {
        (replies.metrics.late.get(), replies.metrics.duplicate.get())
    }

    #[test]
    fn delivers_a_reply_only_to_its_request() {
        let replies = table();
        let (mut first, unanswered) = write(&replies, "svc").unwrap();
        let (mut second, subject) = write(&replies, "svc").unwrap();
        assert!(subject.starts_with("_INBOX.x."));
        replies.deliver(reply_to(&subject), FIRST);
        assert_eq!([got(&mut first), got(&mut second)], ["nothing", "reply"]);
        assert_eq!(counts(&replies), (0, 0));
        // [NAT-17] A duplicate is recognized both before and after the slot is freed.
        replies.deliver(reply_to(&subject), FIRST);
        drop(second);
        replies.deliver(reply_to(&subject), FIRST);
        assert_eq!(counts(&replies), (0, 2));
        // Late.
        drop(first);
        replies.deliver(reply_to(&unanswered), FIRST);
        replies.deliver(reply_to(&"_INBOX.x.zz".into()), FIRST);
        assert_eq!(counts(&replies), (2, 2));
    }

    #[test]
    fn reused_slot_has_a_new_subject() {
        let replies = table();
        let old = write(&replies, "svc").unwrap().1;
        let mut all: Vec<_> = (0..SLOTS).map(|_| write(&replies, "svc").unwrap().0).collect();
        assert!(write(&replies, "svc").is_none(), "all slots are in use");
        replies.deliver(reply_to(&old), FIRST);
        assert_eq!(counts(&replies), (1, 0));
        assert!(all.iter_mut().all(|pending| got(pending) == "nothing"));
        all.pop();
        assert!(write(&replies, "svc").is_some());
    }

    #[test]
    fn a_denied_inbox_fails_pending_requests() {
        let replies = table();
        let (mut pending, subject) = write(&replies, "svc").unwrap();
        replies.fail_inbox();
        assert_eq!(got(&mut pending), "InboxLost");
        replies.deliver(reply_to(&subject), FIRST);
        assert_eq!(counts(&replies), (1, 0));
    }

    #[test]
    fn a_denial_is_certain_only_for_the_last_unanswered_request() {
        // [NAT-38]
        let replies = table();
        let [mut first, mut second, mut other] =
            ["svc", "svc", "other"].map(|it| write(&replies, it).unwrap().0);
        replies.deny("svc", ConnectionId(1));
        // A permission may have changed between the first two.
        replies.deny("svc", FIRST);
        assert_eq!([got(&mut first), got(&mut second)], ["nothing", "MaybeForbidden"]);
        // The server may have mapped the other subject to this one.
        replies.deny("svc", FIRST);
        assert_eq!([got(&mut first), got(&mut other)], ["MaybeForbidden", "nothing"]);
        replies.deny("other", FIRST);
        assert_eq!(got(&mut other), "Forbidden");
    }

    #[test]
    fn a_denial_may_be_for_a_request_that_has_ended() {
        let replies = table();
        let (mut running, _) = write(&replies, "svc").unwrap();
        drop(write(&replies, "svc"));
        replies.deny("svc", FIRST);
        assert_eq!(got(&mut running), "nothing");
    }

    #[test]
    fn an_acknowledgement_does_not_end_the_request() {
        // [NAT-39]
        let replies = table();
        let (mut pending, subject) = write(&replies, "svc").unwrap();
        let payload = r#"{"stream":"REC","seq":2}"#.into();
        let acknowledgement = Message { payload, ..reply_to(&subject) };
        replies.deliver(acknowledgement.clone(), FIRST);
        // [NAT-38] The stream was a subscriber, so this is not the server's notice.
        let status = Some(StatusCode::NO_RESPONDERS);
        replies.deliver(Message { status, ..reply_to(&subject) }, FIRST);
        replies.deliver(acknowledgement, FIRST);
        assert_eq!([got(&mut pending), got(&mut pending)], ["REC", "reply"]);
        assert_eq!((replies.metrics.acknowledgements.get(), counts(&replies)), (2, (0, 0)));
    }
}
