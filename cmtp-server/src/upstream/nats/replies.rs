//! Matching of replies to pending requests.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use async_nats::{Message, Subject};
use cmtp_spec::limits;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::upstream::nats::BusMetrics;

/// The table of pending replies, with one slot per request.
///
/// One inbox receives all replies. A slot is reused, with a new generation, only after all
/// other free slots. Until then, a reply to it can be identified as late or duplicate. Such replies
/// are never delivered.
#[derive(Debug)]
pub(super) struct Replies {
    /// Prefix of the reply subjects, including the trailing dot.
    prefix: String,
    slots: Mutex<Slots>,
    metrics: BusMetrics,
}

#[derive(Debug)]
struct Slots {
    all: Box<[Slot]>,
    /// Free slots, least recently used first.
    free: VecDeque<u32>,
    /// Number of requests started so far.
    started: u64,
    /// JetStream streams that capture requests and send acknowledgements to the reply subject.
    streams: BTreeSet<String>,
}

#[derive(Debug)]
struct Slot {
    generation: u32,
    state: SlotState,
    /// The request, until it gets a reply or is denied. An abandoned one can still be denied.
    unanswered: Option<Published>,
}

#[derive(Debug)]
enum SlotState {
    Pending(oneshot::Sender<Result<Message, Forbidden>>),
    /// The reply arrived on this connection.
    Replied(ConnectionId),
    /// The request was dropped before a reply arrived.
    Abandoned,
}

/// The facts by which a server's error is matched to a request.
#[derive(Debug)]
struct Published {
    subject: Subject,
    /// Sequence number; later requests have higher ones.
    number: u64,
    connection: ConnectionId,
}

/// The number of a connection among those of its link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ConnectionId(pub(super) u64);

/// The server denied permission to publish, so the request reached no service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Forbidden;

/// A slot and its generation, encoded as the last token of the reply subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReplyToken {
    slot: u32,
    generation: u32,
}

impl Replies {
    /// Creates an empty table. `prefix` names the inbox, which no other client may use.
    pub(super) fn new(prefix: &str, metrics: BusMetrics) -> Self {
        let slot = |_| Slot { generation: 0, state: SlotState::Abandoned, unanswered: None };
        Self {
            prefix: format!("{prefix}."),
            slots: Mutex::new(Slots {
                all: (0..SLOTS).map(slot).collect(),
                free: (0..SLOTS).collect(),
                started: 0,
                streams: BTreeSet::new(),
            }),
            metrics,
        }
    }

    /// Returns the wildcard subject to subscribe to.
    pub(super) fn subject(&self) -> String {
        format!("{}*", self.prefix)
    }

    /// Returns whether `subject` belongs to this inbox.
    pub(super) fn is_inbox(&self, subject: &str) -> bool {
        subject.starts_with(&self.prefix)
    }

    /// Reserves a slot for a request on `subject`. Returns `None` if `in-flight-max` replies are
    /// pending.
    pub(super) fn register(
        self: &Arc<Self>,
        subject: &str,
        connection: ConnectionId,
    ) -> Option<PendingReply> {
        let (sender, reply) = oneshot::channel();
        let mut slots = self.slots.lock();
        let slot = slots.free.pop_front()?;
        slots.started += 1;
        let request = Published { subject: subject.into(), number: slots.started, connection };
        let free = slots.all.get_mut(slot as usize)?;
        free.generation = free.generation.wrapping_add(1);
        free.state = SlotState::Pending(sender);
        free.unanswered = Some(request);
        let token = ReplyToken { slot, generation: free.generation };
        drop(slots);
        Some(PendingReply { replies: Arc::clone(self), token, reply })
    }

    /// [NAT-17] Delivers a reply to its request. Late and duplicate replies are counted and
    /// dropped.
    pub(super) fn deliver(&self, message: Message, connection: ConnectionId) {
        let token = message.subject.strip_prefix(self.prefix.as_str()).and_then(ReplyToken::parse);
        let mut slots = self.slots.lock();
        if !slots.streams.is_empty()
            && acknowledging_stream(&message).is_some_and(|stream| slots.streams.contains(&stream))
        {
            self.metrics.acknowledgements.inc();
            return;
        }
        let slot = token.and_then(|token| {
            let slot = slots.all.get_mut(token.slot as usize)?;
            (slot.generation == token.generation).then_some(slot)
        });
        let Some(slot) = slot else {
            self.metrics.late.inc();
            return;
        };
        slot.unanswered = None;
        match std::mem::replace(&mut slot.state, SlotState::Replied(connection)) {
            SlotState::Pending(sender) => {
                drop(slots);
                if sender.send(Ok(message)).is_err() {
                    self.metrics.late.inc();
                }
            }
            SlotState::Replied(first) => {
                slot.state = SlotState::Replied(first);
                // While two connections overlap, each gets a copy of every reply.
                if first == connection {
                    self.metrics.duplicate.inc();
                }
            }
            SlotState::Abandoned => {
                slot.state = SlotState::Abandoned;
                self.metrics.late.inc();
            }
        }
    }

    /// Fails the request that the server denied.
    ///
    /// The server's error names only the subject. It arrives promptly, so it is attributed to the
    /// newest request on that subject and connection. An older request may have reached a service.
    pub(super) fn deny(&self, subject: &str, connection: ConnectionId) {
        let mut slots = self.slots.lock();
        let requests = slots.all.iter_mut().filter_map(|slot| match &slot.unanswered {
            Some(request)
                if request.subject.as_str() == subject && request.connection == connection =>
            {
                Some((request.number, slot))
            }
            _ => None,
        });
        let Some((_, slot)) = requests.max_by_key(|(number, _)| *number) else { return };
        slot.unanswered = None;
        if let SlotState::Pending(sender) = std::mem::replace(&mut slot.state, SlotState::Abandoned)
        {
            // The request may already have been dropped.
            let _gone = sender.send(Err(Forbidden));
        }
    }

    /// Sets the streams whose acknowledgements are ignored.
    pub(super) fn set_ignored_streams(&self, streams: BTreeSet<String>) {
        self.slots.lock().streams = streams;
    }

    /// Adds a stream whose acknowledgements are ignored.
    pub(super) fn ignore_stream(&self, stream: String) {
        self.slots.lock().streams.insert(stream);
    }

    /// Fails all pending requests, because no reply can arrive.
    pub(super) fn fail_all(&self) {
        let mut slots = self.slots.lock();
        for slot in &mut slots.all {
            if matches!(slot.state, SlotState::Pending(_)) {
                slot.state = SlotState::Abandoned;
            }
        }
    }

    fn release(&self, token: ReplyToken) {
        let mut slots = self.slots.lock();
        if let Some(slot) = slots.all.get_mut(token.slot as usize) {
            if matches!(slot.state, SlotState::Pending(_)) {
                slot.state = SlotState::Abandoned;
            }
            slots.free.push_back(token.slot);
        }
    }
}

/// A handle to a pending reply. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct PendingReply {
    replies: Arc<Replies>,
    token: ReplyToken,
    /// Closes without a value if no reply can arrive.
    pub(super) reply: oneshot::Receiver<Result<Message, Forbidden>>,
}

impl PendingReply {
    /// Returns the reply subject.
    pub(super) fn subject(&self) -> Subject {
        let prefix = &self.replies.prefix;
        let mut subject = String::with_capacity(prefix.len() + ReplyToken::LENGTH);
        subject.push_str(prefix);
        self.token.push_to(&mut subject);
        subject.into()
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        self.replies.release(self.token);
    }
}

impl ReplyToken {
    /// Number of hexadecimal digits for both fields.
    const LENGTH: usize = 16;

    fn push_to(self, text: &mut String) {
        let value = u64::from(self.slot) << 32 | u64::from(self.generation);
        let digit = |shift: u32| DIGITS[(value >> shift) as usize & 0xf] as char;
        text.extend((0..64).step_by(4).rev().map(digit));
    }

    fn parse(text: &str) -> Option<Self> {
        if text.len() != Self::LENGTH {
            return None;
        }
        let value = u64::from_str_radix(text, 16).ok()?;
        Some(Self { slot: (value >> 32) as u32, generation: value as u32 })
    }
}

/// Returns the stream name if `message` looks like a JetStream acknowledgement. A service's
/// response may look the same.
pub(super) fn acknowledging_stream(message: &Message) -> Option<String> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "lists the other fields that an acknowledgement may have")]
    struct Acknowledgement {
        stream: String,
        seq: u64,
        domain: Option<String>,
        duplicate: Option<bool>,
        val: Option<String>,
        batch: Option<String>,
        count: Option<u64>,
        error: Option<serde_json::Value>,
    }
    if message.headers.is_some() || message.payload.first() != Some(&b'{') {
        return None;
    }
    let read = serde_json::from_slice::<Acknowledgement>(
        message.payload.get(..ACKNOWLEDGEMENT_MAX.min(message.payload.len()))?,
    );
    read.ok().map(|it| it.stream)
}

const DIGITS: &[u8; 16] = b"0123456789abcdef";
/// Maximum size of an acknowledgement in bytes. Stream and domain names have at most 255 each.
const ACKNOWLEDGEMENT_MAX: usize = 1024;
/// One slot per request in flight.
const SLOTS: u32 = limits::IN_FLIGHT_MAX as u32;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    const FIRST: ConnectionId = ConnectionId(0);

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

    fn counts(replies: &Replies) -> (u64, u64) {
        (replies.metrics.late.get(), replies.metrics.duplicate.get())
    }

    #[test]
    fn delivers_a_reply_only_to_its_request() {
        let replies = Arc::new(Replies::new("_INBOX.x", BusMetrics::default()));
        let mut first = replies.register("svc", FIRST).unwrap();
        let mut second = replies.register("svc", FIRST).unwrap();
        assert!(first.subject().starts_with("_INBOX.x."));
        assert_ne!(first.subject(), second.subject());
        replies.deliver(reply_to(&second.subject()), FIRST);
        assert!(first.reply.try_recv().is_err());
        assert_eq!(second.reply.try_recv().unwrap().unwrap().subject, second.subject());
        assert_eq!(counts(&replies), (0, 0));
        // [NAT-17] A duplicate is recognized both before and after the slot is freed.
        let subject = second.subject();
        replies.deliver(reply_to(&subject), FIRST);
        drop(second);
        replies.deliver(reply_to(&subject), FIRST);
        assert_eq!(counts(&replies), (0, 2));
        // Late.
        let subject = first.subject();
        drop(first);
        replies.deliver(reply_to(&subject), FIRST);
        replies.deliver(reply_to(&"_INBOX.x.zz".into()), FIRST);
        assert_eq!(counts(&replies), (2, 2));
    }

    #[test]
    fn reused_slot_has_a_new_subject() {
        let replies = Arc::new(Replies::new("_INBOX.x", BusMetrics::default()));
        let old = replies.register("svc", FIRST).unwrap().subject();
        let mut all: Vec<_> = (0..SLOTS).map(|_| replies.register("svc", FIRST).unwrap()).collect();
        assert!(replies.register("svc", FIRST).is_none(), "all slots are in use");
        replies.deliver(reply_to(&old), FIRST);
        assert_eq!(counts(&replies), (1, 0));
        assert!(all.iter_mut().all(|pending| pending.reply.try_recv().is_err()));
        all.pop();
        assert!(replies.register("svc", FIRST).is_some());
    }

    #[test]
    fn a_denied_inbox_fails_pending_requests() {
        let replies = Arc::new(Replies::new("_INBOX.x", BusMetrics::default()));
        let mut pending = replies.register("svc", FIRST).unwrap();
        replies.fail_all();
        let ended = pending.reply.try_recv();
        assert_eq!(ended.unwrap_err(), oneshot::error::TryRecvError::Closed);
        replies.deliver(reply_to(&pending.subject()), FIRST);
        assert_eq!(counts(&replies), (1, 0));
    }

    #[test]
    fn permission_error_fails_only_the_newest_request() {
        let replies = Arc::new(Replies::new("_INBOX.x", BusMetrics::default()));
        let [mut before, mut denied] = [(); 2].map(|()| replies.register("svc", FIRST).unwrap());
        let mut other = replies.register("other", FIRST).unwrap();
        replies.deny("svc", FIRST);
        assert_eq!(denied.reply.try_recv().unwrap().unwrap_err(), Forbidden);
        for pending in [&mut before, &mut other] {
            assert_eq!(pending.reply.try_recv().unwrap_err(), oneshot::error::TryRecvError::Empty);
        }
        replies.deny("svc", FIRST);
        replies.deny("svc", FIRST);
        assert!(before.reply.try_recv().unwrap().is_err());
    }

    #[test]
    fn permission_error_spares_a_request_that_may_have_run() {
        let replies = Arc::new(Replies::new("_INBOX.x", BusMetrics::default()));
        let mut running = replies.register("svc", FIRST).unwrap();
        replies.deny("svc", ConnectionId(1));
        drop(replies.register("svc", FIRST));
        replies.deny("svc", FIRST);
        assert_eq!(running.reply.try_recv().unwrap_err(), oneshot::error::TryRecvError::Empty);
    }

    #[test]
    fn ignores_stream_acknowledgements() {
        let replies = Arc::new(Replies::new("_INBOX.x", BusMetrics::default()));
        let mut pending = replies.register("svc", FIRST).unwrap();
        let subject = pending.subject();
        let with =
            |payload: &'static str| Message { payload: payload.into(), ..reply_to(&subject) };
        let acknowledgements = [
            r#"{"stream":"REC", "seq":2}"#,
            r#"{"stream":"REC","domain":"hub","seq":2,"duplicate":true}"#,
            r#"{"error":{"code":400,"err_code":10077,"description":"full"},"stream":"REC","seq":0}"#,
        ];
        for payload in acknowledgements {
            assert_eq!(acknowledging_stream(&with(payload)).unwrap(), "REC");
        }
        for payload in ["", "{}", r#"{"stream":"REC"}"#, r#"{"stream":"REC","seq":2,"paid":1}"#] {
            assert_eq!(acknowledging_stream(&with(payload)), None, "{payload}");
        }
        replies.ignore_stream("REC".to_owned());
        replies.deliver(with(acknowledgements[0]), FIRST);
        assert!(pending.reply.try_recv().is_err());
        // Another stream's acknowledgement is the service's response.
        let relayed = with(r#"{"stream":"ORDERS","seq":2}"#);
        replies.deliver(relayed.clone(), FIRST);
        assert_eq!(pending.reply.try_recv().unwrap().unwrap().payload, relayed.payload);
        assert_eq!((replies.metrics.acknowledgements.get(), counts(&replies)), (1, (0, 0)));
    }
}
