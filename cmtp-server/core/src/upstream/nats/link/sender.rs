//! The hand-over of requests to async-nats, which cannot take one back.

use std::sync::Arc;

use async_nats::connection::State;
use async_nats::header::HeaderMap;
use async_nats::{Client, PublishErrorKind, Subject};
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::upstream::nats::failure::RequestFailure;
use crate::upstream::nats::link::StreamRequest;
use crate::upstream::nats::replies::ConnectionId;

/// A request that is ready to be published.
pub(in crate::upstream::nats) struct Outgoing<'a> {
    pub(in crate::upstream::nats) subject: &'a str,
    pub(in crate::upstream::nats) headers: HeaderMap,
    pub(in crate::upstream::nats) payload: Bytes,
    pub(in crate::upstream::nats) is_write: bool,
    /// Set if the reply is a stream.
    pub(in crate::upstream::nats) stream: Option<&'a StreamRequest>,
}

/// The sending side of a connection. Each request holds a reference until it ends.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) id: ConnectionId,
    pub(super) client: Client,
    /// [NAT-40] The bytes that the client may still queue. Further requests wait in the node.
    window: Arc<Semaphore>,
}

/// Room for one request in a client's queue.
pub(in crate::upstream::nats) struct Room {
    pub(super) sender: Arc<Sender>,
    permit: OwnedSemaphorePermit,
}

/// A payload that frees its room when the client drops it: after writing it to the socket, or after
/// copying it to its write buffer of 64 KiB.
struct Queued {
    payload: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl Sender {
    pub(super) fn new(id: ConnectionId, client: Client) -> Self {
        Self { id, client, window: Arc::new(Semaphore::new(WINDOW as usize)) }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.client.connection_state() == State::Connected
    }

    /// Waits for room for a payload of `length` bytes. A larger one than the window takes all of it.
    pub(super) async fn reserve(self: Arc<Self>, length: usize) -> Result<Room, RequestFailure> {
        let bytes = u32::try_from(length + HEADER_BYTES).unwrap_or(WINDOW).min(WINDOW);
        let permit = Arc::clone(&self.window).acquire_many_owned(bytes).await;
        Ok(Room { permit: permit.map_err(|_never_closed| RequestFailure::Down)?, sender: self })
    }
}

impl Room {
    /// Queues the request in the client. After an error or a cancellation, nothing is sent.
    pub(super) async fn publish(
        self,
        Outgoing { subject, headers, payload, .. }: Outgoing<'_>,
        reply: Subject,
    ) -> Result<(), RequestFailure> {
        let client = &self.sender.client;
        let payload = Bytes::from_owner(Queued { payload, _permit: self.permit });
        let published =
            client.publish_with_reply_and_headers(subject.to_owned(), reply, headers, payload);
        published.await.map_err(|error| match error.kind() {
            PublishErrorKind::MaxPayloadExceeded => RequestFailure::TooLarge(client.max_payload()),
            // [NAT-2] The subject is valid, so the client has closed and is being replaced.
            PublishErrorKind::Send | PublishErrorKind::InvalidSubject => RequestFailure::Down,
        })
    }
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

/// Maximum bytes in a client's queue: about 500 small requests, so that one write takes a whole batch.
const WINDOW: u32 = 512 << 10;
/// The usual size of a request's subjects and headers.
const HEADER_BYTES: usize = 1024;
