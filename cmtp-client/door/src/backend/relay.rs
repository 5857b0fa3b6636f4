//! One exchange with the node, up to the head of its response.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderName, HeaderValue, Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use cmtp_client_core::connection::channel::{Sending, after_attempt};
use cmtp_client_core::connection::retry::RetryBackoff;
use cmtp_client_core::in_process::{CutCause, has_started_input};
use cmtp_client_core::{Answer, CallError, Channel, ChannelError, PreparedRequest, Streaming};
use cmtp_codec::Link;
use cmtp_spec::{FieldIndex, limits};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::backend::input::Input;
use crate::problem::Problem;

/// A request to relay to the node.
pub(crate) struct Relay {
    pub(crate) request: PreparedRequest,
    pub(crate) method: Method,
    pub(crate) is_write: bool,
    pub(crate) is_grpc: bool,
    /// Whether it is a `POST` to an API, which is not sent twice even as a read.
    pub(crate) is_api_post: bool,
    /// Whether the response comes with the exchange in stored form.
    pub(crate) is_recorded: bool,
    /// Whether a streamed response is collected, and returned as a complete one.
    pub(crate) is_buffered: bool,
    /// Set for a write that ends with its client. It is cancelled once that client has left.
    pub(crate) departure: Option<CancellationToken>,
    /// The reason that the listener has ended the exchange, for a node in the same process.
    pub(crate) cut_cause: CutCause,
    /// Whether the response is read to its end even if the client has left.
    pub(crate) must_finish: bool,
    /// Set for a duplex call, with the bytes of it that the journal stores.
    pub(crate) input: Option<(Arc<Input>, u64)>,
}

/// A complete response, a streamed one whose head is verified, or a duplex call that has credit.
pub(crate) enum NodeResponse {
    Complete {
        answer: Box<Answer>,
        /// The exchange in stored form, if the gateway stores exchanges.
        stored: Bytes,
    },
    Streamed(Box<Streaming>),
}

impl NodeResponse {
    /// The targets that the request's name resolved to, as the node signed them.
    pub(crate) fn resolved(&self) -> Vec<&str> {
        match self {
            Self::Complete { answer, .. } => {
                let layers = answer.replay().message.links.iter().filter_map(Link::layer);
                layers.filter_map(|layer| layer.text(FieldIndex::RESOLVED)).collect()
            }
            Self::Streamed(streaming) => streaming.resolved().iter().map(String::as_str).collect(),
        }
    }
}

impl Relay {
    pub(crate) const fn id(&self) -> Uuid {
        Uuid::from_bytes(self.request.message_id())
    }

    /// Waits until the client of a write has left.
    pub(crate) async fn departed(&self) {
        match &self.departure {
            Some(departure) => departure.cancelled().await,
            None => pending().await,
        }
    }

    /// Adds the header by which the exchange can be found.
    pub(crate) fn identify(&self, mut response: Response) -> Response {
        if let Ok(id) =
            HeaderValue::from_str(self.id().hyphenated().encode_lower(&mut Uuid::encode_buffer()))
        {
            response.headers_mut().insert(MESSAGE_ID, id);
        }
        response
    }

    /// Sends the same bytes again if no response arrived, for as long as that is safe.
    pub(crate) async fn send(&self, channel: &Channel) -> Result<NodeResponse, Problem> {
        let (mut backoff, mut is_unknown) = (RetryBackoff::default(), false);
        let mut retry_until = None;
        let mut sending = Sending::exclusive(channel, &self.request);
        let failed = |error: ChannelError, is_unknown| {
            Problem::from_error(&after_attempt(error, is_unknown), self.is_write)
        };
        loop {
            let left = retry_until.map_or(CONNECT_TIMEOUT, |until| until - Instant::now());
            let opening = async {
                let connection = sending.connect_within(left).await;
                let connection = connection.map_err(|error| failed(error, is_unknown))?;
                let opened =
                    timeout(OPEN_TIMEOUT, connection.open_prepared(sending.request())).await;
                Ok::<_, Problem>((connection, opened))
            };
            let (connection, opened) = tokio::select! {
                biased;
                // After an attempt that may have arrived, only the node knows the outcome.
                () = self.departed(), if !is_unknown => return Err(unsent()),
                opened = opening => opened?,
            };
            let Ok(opened) = opened else {
                let detail =
                    "the node accepts no more concurrent requests and streams from this door";
                return Err(
                    Problem::unavailable(detail).with_unknown_outcome(self.is_write && is_unknown)
                );
            };
            let error = match async { self.read_head(opened?, is_unknown).await }.await {
                Ok(received) => return received.ok_or_else(unsent),
                Err(error) => error,
            };
            sending.note_error(&connection, &error);
            drop(connection);
            // [IDM-2] The node recognizes a repeated write. [HTP-14] It would send a read again.
            let may_repeat = self.is_write || !self.is_api_post && !is_unknown;
            // [DUP-13] A client MUST NOT send the origin again once it has received a CREDIT.
            let has_input = has_started_input(&self.request);
            let is_safe = (may_repeat || !error.is_outcome_unknown()) && !has_input;
            is_unknown |= error.is_outcome_unknown() || has_input;
            let until = *retry_until.get_or_insert_with(|| Instant::now() + CONNECT_TIMEOUT);
            let is_in_time =
                |wait: &Duration| Instant::now() + *wait < until && !self.request.is_over();
            match backoff.after_error(&error).filter(is_in_time).filter(|_| is_safe) {
                Some(wait) => sleep(wait).await,
                None => return Err(failed(error.into(), is_unknown)),
            }
        }
    }

    /// Reads until the response is over, or turns out to be a stream. `is_unknown` is whether an
    /// earlier attempt has an unknown outcome. Returns `None` if the client left before the request was
    /// sent.
    async fn read_head(
        &self,
        streaming: Streaming,
        is_unknown: bool,
    ) -> Result<Option<NodeResponse>, CallError> {
        let mut streaming = streaming.keeping();
        if self.is_recorded {
            streaming = streaming.recording();
        }
        tokio::select! {
            biased;
            head = streaming.wait_for_credit() => head?,
            () = self.departed() => match streaming.is_sent() || is_unknown {
                true => Box::pin(cancel(&mut streaming)).await?,
                false => return Ok(None),
            },
        }
        if !streaming.is_over() && !self.is_buffered {
            streaming.forget();
            return Ok(Some(NodeResponse::Streamed(Box::new(streaming))));
        }
        let mut bytes = 0;
        while let Some(chunk) = streaming.next().await? {
            bytes += if chunk.is_sealed() { chunk.data.len() as u64 } else { 0 };
            if bytes > BUFFERED_MAX && !streaming.is_over() {
                return Err(CallError::TooLarge { max: BUFFERED_MAX });
            }
        }
        let stored = streaming.take_recorded();
        let answer = streaming.finish().await?.into_answer().ok_or(CallError::Lost)?;
        let answer = Box::new(answer.with_unknown_attempt(is_unknown));
        Ok(Some(NodeResponse::Complete { answer, stored }))
    }
}

/// [HTP-37] Cancels a write, and waits for the head of its response, which has the outcome.
async fn cancel(streaming: &mut Streaming) -> Result<(), CallError> {
    loop {
        // STOP may overtake the request, and the node then ignores it.
        streaming.stop();
        if let Ok(head) = timeout(STOP_INTERVAL, streaming.wait_for_head()).await {
            return head;
        }
    }
}

/// Returns the error for a client that has left, which only the log sees.
pub(crate) fn unsent() -> Problem {
    Problem::new(StatusCode::REQUEST_TIMEOUT, "the client left before the request was sent")
}

/// The header with the message id, for finding the exchange in the node's journal or with
/// `cmtp proofs`.
pub(crate) const MESSAGE_ID: HeaderName = HeaderName::from_static("cmtp-message-id");
/// Time to reach the node, both at first and after a connection was lost: its longest stop, and
/// a start.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(limits::DRAIN_TIMEOUT + 20);
const STOP_INTERVAL: Duration = Duration::from_millis(250);
/// Time to wait for one of the connection's request streams.
const OPEN_TIMEOUT: Duration = Duration::from_secs(limits::SERVICE_DEADLINE / 2);
/// Maximum size of a stream that is buffered to be returned as one exchange, in bytes.
const BUFFERED_MAX: u64 = 2 * limits::BODY_MAX;
