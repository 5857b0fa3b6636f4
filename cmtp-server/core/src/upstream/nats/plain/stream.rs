//! A reply of several messages, on a path that the route lists under `streams`.

use std::time::Duration;

use async_nats::Message;
use bytes::{Bytes, BytesMut};
use cmtp_codec::Layer;
use cmtp_server_store::clock::in_time;
use cmtp_server_store::refusal::{CallEnd, Refusal};
use cmtp_server_store::share::pool::Portion;
use cmtp_spec::binding;
use futures::{StreamExt, stream};
use hyper::header::{ACCEPT, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use hyper::header::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::service::plan::Extras;
use crate::service::{Call, Reply};
use crate::upstream::nats::failure::RequestFailure;
use crate::upstream::nats::link::{Chunk, SentRequest, StreamRequest};
use crate::upstream::nats::plain::{NatsRequest, ReplyError, too_large};
use crate::upstream::nats::troubles::{TroubleKind, Troubles};

/// Reads the chunks of one stream. Dropping it frees the reply slot.
struct ChunkReader {
    sent: SentRequest,
    subject: String,
    /// The name of the route's subjects.
    route: String,
    troubles: Troubles,
    is_write: bool,
    gap_max: Duration,
    /// The bytes of the stated `Content-Length` that have not arrived.
    missing: Option<u64>,
    /// Whether each chunk becomes a server-sent event.
    makes_events: bool,
    /// The charge for the chunk that was returned last.
    charge: Option<Portion<'static>>,
}

impl NatsRequest<'_> {
    /// Makes the link queue all replies to this request, at the cost of `budget`'s address.
    pub(super) fn expect_stream(&mut self, budget: &Portion<'_>) {
        self.stream = Some(Box::new(StreamRequest {
            buffer_max: self.service.body_max,
            memory: budget.sibling(),
            accepts_acks: self.upstream.requester.accepts_acks,
            sent: Mutex::default(),
        }));
    }

    /// [NAT-62] Returns the replies that begin with `first`, as one stream or one body.
    pub(super) async fn read_stream(
        &mut self,
        first: Message,
        call: &Call<'_>,
        budget: &mut Portion<'_>,
        extras: &mut Extras,
    ) -> Result<Reply, Refusal> {
        let service = self.service;
        let requester = &self.upstream.requester;
        let sent = self.stream.take().and_then(|it| it.sent.into_inner());
        let Some(sent) = sent.filter(|_| ReplyError::of(&first).is_none()) else {
            return self.convert(first, call, extras);
        };
        let received = first.headers.unwrap_or_default();
        let mut headers = service.headers.of_service(&received, &self.headers);
        let is_write = call.target.is_write();
        let reader = ChunkReader {
            sent,
            subject: self.subject.clone(),
            route: requester.name().to_owned(),
            troubles: requester.bus.links.metrics.troubles.clone(),
            is_write,
            gap_max: service.timeout,
            missing: stated_length(&headers),
            makes_events: makes_events(&self.headers, &headers),
            charge: None,
        };
        if reader.makes_events {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
            headers.remove(CONTENT_LENGTH);
        }
        if is_collected(is_write, call.origin) {
            let body = reader.collect(service.body_max, budget).await?;
            return self.success(&headers, Some(body), call, extras);
        }
        let segments = stream::try_unfold(reader, |mut reader| async move {
            Ok::<_, Refusal>(reader.next().await?.map(|chunk| (chunk, reader)))
        });
        Ok(Reply {
            segments: Some(segments.boxed()),
            ..self.success(&headers, None, call, extras)?
        })
    }
}

impl ChunkReader {
    /// Returns the bytes of the next chunk, or `None` at the end of a stream that is whole.
    async fn next(&mut self) -> Result<Option<Bytes>, Refusal> {
        self.charge = None;
        let gap_max = self.gap_max;
        let ends = move || Instant::now() + gap_max;
        // [NAT-63] Silence is never the end.
        let chunk =
            in_time(ends, || self.sent.next_chunk()).await.map_err(|_elapsed| self.stall())?;
        let Chunk { payload, error, answer, mut charge, room } =
            chunk.map_err(|failure| self.refusal(failure))?;
        drop(room);
        if let Some(error) = error {
            answer.accept().await;
            let mut fields = Vec::new();
            // [NAT-64] The service has sent data, so no guarantee of `refusals` covers the error.
            return Err(error.record(true, &mut fields).refusal(fields, None)?);
        }
        if let Some(missing) = self.missing {
            self.missing = missing.checked_sub(payload.len() as u64);
            if self.missing.is_none() || payload.is_empty() && missing > 0 {
                let cause = "the length of the service's reply differs from its Content-Length";
                return Err(CallEnd::Unusable.refusal(cause, self.is_write));
            }
        }
        if payload.is_empty() {
            if let Some(failure) = self.sent.failure_after_end() {
                return Err(self.refusal(failure));
            }
            answer.accept().await;
            return Ok(None);
        }
        let bytes = if self.makes_events { event_of(&payload) } else { payload };
        // [LIM-10] A service with flow control waits for the caller's memory.
        let charged = in_time(ends, || charge.reserve(bytes.len())).await;
        charged.map_err(|_elapsed| self.refusal(RequestFailure::Overflow))?;
        self.charge = Some(charge);
        answer.accept().await;
        Ok(Some(bytes))
    }

    /// Joins all chunks, up to `body_max` bytes.
    async fn collect(mut self, body_max: u64, budget: &mut Portion<'_>) -> Result<Bytes, Refusal> {
        let mut body = BytesMut::new();
        while let Some(chunk) = self.next().await? {
            let length = body.len() + chunk.len();
            if length as u64 > body_max {
                return Err(too_large());
            }
            budget.reserve(length).await;
            body.extend_from_slice(&chunk);
        }
        Ok(body.freeze())
    }

    fn refusal(&self, failure: RequestFailure) -> Refusal {
        failure.refusal(&self.subject, self.is_write)
    }

    fn stall(&self) -> Refusal {
        let text = format!(
            "a stream on {} was cut after timeout-ms without a message: the service has stopped, it \
             sends no empty message at the end, allow_responses in its NATS permissions lets it reply \
             only once, or the node may not publish to its inbox",
            self.subject
        );
        self.troubles.warn(TroubleKind::Gap, &self.route, text);
        let cause = "the service sent no further message within the route's timeout-ms";
        CallEnd::Late.refusal(cause, self.is_write)
    }
}

/// [HTP-22] A node MUST stream the response to a write only if the origin has `http-path`.
fn is_collected(is_write: bool, origin: &Layer) -> bool {
    is_write && origin.literal(binding::HTTP_PATH).is_none()
}

/// Returns the `Content-Length` of a reply, if that is a number.
pub(super) fn stated_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.trim().parse().ok()
}

/// [NAT-66] Returns whether the caller accepts events, and the service does not format them itself.
fn makes_events(request: &HeaderMap, reply: &HeaderMap) -> bool {
    let names_events = |value: &HeaderValue| {
        let types = value.to_str().unwrap_or_default().split(',');
        types
            .filter_map(|it| it.split(';').next())
            .any(|it| it.trim().eq_ignore_ascii_case(EVENT_STREAM))
    };
    request.get_all(ACCEPT).iter().any(names_events)
        && !reply.get(CONTENT_TYPE).is_some_and(names_events)
        && !reply.contains_key(CONTENT_ENCODING)
}

/// Returns one event whose data is `payload`. No line of it can start a field or another event.
fn event_of(payload: &[u8]) -> Bytes {
    let mut event = BytesMut::with_capacity(payload.len() + b"data: \n\n".len());
    let mut lines = payload.split(|byte| *byte == b'\n').peekable();
    while let Some(line) = lines.next() {
        // CR LF is one line break, and so is a single CR.
        let line = line.strip_suffix(b"\r").filter(|_| lines.peek().is_some()).unwrap_or(line);
        for line in line.split(|byte| *byte == b'\r') {
            event.extend_from_slice(b"data: ");
            event.extend_from_slice(line);
            event.extend_from_slice(b"\n");
        }
    }
    event.extend_from_slice(b"\n");
    event.freeze()
}

const EVENT_STREAM: &str = "text/event-stream";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_is_the_data_of_one_event() {
        // [NAT-66]
        for (payload, event) in [
            ("a", "data: a\n\n"),
            (" a\n", "data:  a\ndata: \n\n"),
            ("a\r\nb\rc\r", "data: a\ndata: b\ndata: c\ndata: \n\n"),
            ("a\n\nevent: b", "data: a\ndata: \ndata: event: b\n\n"),
        ] {
            assert_eq!(event_of(payload.as_bytes()), event);
        }
    }
}
