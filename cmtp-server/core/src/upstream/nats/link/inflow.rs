//! The queue between a link and the reader of one streamed reply. The link never waits for that reader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_nats::{HeaderMap, Message, Subject};
use bytes::Bytes;
use cmtp_server_store::share::pool::Portion;
use cmtp_spec::binding;
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::coop::unconstrained;

use crate::upstream::nats::failure::RequestFailure;
use crate::upstream::nats::link::sender::Sender;
use crate::upstream::nats::link::{SentRequest, may_answer};
use crate::upstream::nats::plain::ReplyError;
use crate::upstream::nats::replies::ConnectionId;
use crate::upstream::nats::{ERROR_CODE, ERROR_TEXT};

/// The limits of the queue for a request whose reply is a stream.
pub(in crate::upstream::nats) struct StreamRequest {
    pub(in crate::upstream::nats) buffer_max: u64,
    /// An empty portion of the caller's memory.
    pub(in crate::upstream::nats) memory: Portion<'static>,
    pub(in crate::upstream::nats) accepts_acks: bool,
    /// Set once the first reply has arrived.
    pub(in crate::upstream::nats) sent: Mutex<Option<SentRequest>>,
}

/// The link's end of the queue.
#[derive(Debug)]
pub(in crate::upstream::nats) struct Inflow {
    chunks: mpsc::UnboundedSender<Result<Chunk, RequestFailure>>,
    /// The bytes that the queue may still take, of `room_max`.
    room: Arc<Semaphore>,
    room_max: u32,
    memory: Portion<'static>,
    accepts_acks: bool,
    sender: Arc<Sender>,
    /// The number of times that the client had connected when the request was sent.
    connects: u64,
    pub(in crate::upstream::nats) has_ended: bool,
    pub(in crate::upstream::nats) has_error: bool,
    /// The number of chunks that have arrived.
    count: u64,
    /// The reply subject of the first chunk with flow control. It reveals another instance before the end.
    first_reply: Option<Subject>,
}

/// The reader's end of the queue. A failure follows the chunks that arrived before it.
pub(in crate::upstream::nats) type Chunks = mpsc::UnboundedReceiver<Result<Chunk, RequestFailure>>;

/// One message of a stream. An error, or an empty payload, is the last.
#[derive(Debug)]
pub(in crate::upstream::nats) struct Chunk {
    pub(in crate::upstream::nats) payload: Bytes,
    pub(in crate::upstream::nats) error: Option<Box<ReplyError>>,
    pub(in crate::upstream::nats) answer: Answer,
    /// The reader completes the charge, if the caller had no memory left.
    pub(in crate::upstream::nats) charge: Portion<'static>,
    pub(in crate::upstream::nats) room: Option<OwnedSemaphorePermit>,
}

/// [NAT-65] The answer to a chunk that the service has sent as a request. Dropping it sends 410.
#[derive(Debug)]
pub(in crate::upstream::nats) struct Answer(Option<(Arc<Sender>, Subject)>);

impl StreamRequest {
    /// Returns both ends of a queue for the messages that arrive on the connection of `sender`.
    pub(super) fn open(&self, sender: &Arc<Sender>) -> (Inflow, Chunks) {
        let (chunks, receiver) = mpsc::unbounded_channel();
        let room_max = u32::try_from(self.buffer_max).unwrap_or(u32::MAX).max(1);
        let inflow = Inflow {
            chunks,
            room: Arc::new(Semaphore::new(room_max as usize)),
            room_max,
            memory: self.memory.sibling(),
            accepts_acks: self.accepts_acks,
            sender: Arc::clone(sender),
            connects: connects_of(sender),
            has_ended: false,
            has_error: false,
            count: 0,
            first_reply: None,
        };
        (inflow, receiver)
    }
}

impl Inflow {
    pub(in crate::upstream::nats) fn connection(&self) -> ConnectionId {
        self.sender.id
    }

    /// [NAT-63] Queues a message. After an error, the stream is not whole.
    pub(in crate::upstream::nats) fn push(
        &mut self,
        message: &Message,
        may_be_acknowledgement: bool,
    ) -> Result<(), RequestFailure> {
        let error = ReplyError::of(message).map(Box::new);
        let is_empty = message.payload.is_empty();
        if self.has_ended {
            // A service may send its usual end after an error.
            return if self.has_error { Ok(()) } else { Err(RequestFailure::Mixed) };
        }
        if let Some(reply) = &message.reply {
            let first = self.first_reply.get_or_insert_with(|| reply.clone());
            if inbox_of(first) != inbox_of(reply) {
                return Err(RequestFailure::Mixed);
            }
        }
        // The client's event may follow the messages of its next connection.
        if connects_of(&self.sender) != self.connects {
            return Err(RequestFailure::ConnectionLost);
        }
        // To skip it could lose a chunk. JetStream sends no reply subject.
        if may_be_acknowledgement && !self.accepts_acks && message.reply.is_none() {
            return Err(RequestFailure::AcknowledgedStream);
        }
        let mut charge = self.memory.sibling();
        let mut room = None;
        let mut payload = Bytes::new();
        if is_empty || error.is_some() {
            // [NAT-67] An instance's chunks precede its end, so those of any other instance are a surplus.
            if error.is_none() && stated_count(message) != Some(self.count) {
                return Err(RequestFailure::Miscounted);
            }
            self.has_ended = true;
            self.has_error = error.is_some();
        } else {
            let bytes = message.payload.len() + CHUNK_OVERHEAD;
            let wanted = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.room_max);
            // An empty queue takes any chunk, so that flow control never overflows.
            let is_only = self.room.available_permits() == self.room_max as usize;
            room = Arc::clone(&self.room).try_acquire_many_owned(wanted).ok();
            if room.is_none() || charge.take(bytes as u64).is_err() && !is_only {
                return Err(RequestFailure::Overflow);
            }
            // The payload shares the client's read buffer, which is not charged.
            payload = Bytes::copy_from_slice(&message.payload);
            self.count += 1;
        }
        let answer = Answer::new(&self.sender, message.reply.clone());
        // The reader may just have left.
        let _gone = self.chunks.send(Ok(Chunk { payload, error, answer, charge, room }));
        Ok(())
    }

    /// Ends the stream after the chunks that are queued.
    pub(in crate::upstream::nats) fn cut(self, failure: RequestFailure) {
        let _gone = self.chunks.send(Err(failure));
    }
}

impl Answer {
    pub(super) fn new(sender: &Arc<Sender>, reply: Option<Subject>) -> Self {
        Self(reply.filter(|it| may_answer(it)).map(|reply| (Arc::clone(sender), reply)))
    }

    /// Lets the service send its next chunk.
    pub(in crate::upstream::nats) async fn accept(mut self) {
        if let Some((sender, reply)) = self.0.take() {
            // If the answer is lost, the stream is cut at its timeout.
            let _published = sender.client.publish(reply, Bytes::new()).await;
        }
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        let Some((sender, reply)) = self.0.take() else { return };
        let mut headers = HeaderMap::new();
        headers.insert(ERROR_CODE, "410");
        headers.insert(ERROR_TEXT, "the node takes no further chunk of this reply");
        let publishing = sender.client.publish_with_headers(reply, headers, Bytes::new());
        // If the client's queue is full, the service's own timeout ends its wait.
        let _published = unconstrained(publishing).now_or_never();
    }
}

/// Returns the number of chunks that an end states. Without the header, that is none.
fn stated_count(end: &Message) -> Option<u64> {
    let mut headers = end.headers.iter().flat_map(HeaderMap::iter);
    let is_count = |name: &str| name.eq_ignore_ascii_case(binding::CHUNKS_HEADER);
    match headers.find(|(name, _)| is_count(name.as_ref())).map(|(_, values)| &values[..]) {
        None => Some(0),
        Some([count]) => count.as_str().trim().parse().ok(),
        Some(_) => None,
    }
}

fn inbox_of(reply: &str) -> Option<&str> {
    Some(reply.rsplit_once('.')?.0)
}

fn connects_of(sender: &Sender) -> u64 {
    sender.client.statistics().connects.load(Ordering::Relaxed)
}

/// The bytes that a chunk takes in the queue besides its payload.
const CHUNK_OVERHEAD: usize = 256;
