//! Forwarding of a streamed response, and the recording of its proof.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderMap;
use bytes::Bytes;
use cmtp_spec::limits;
use futures::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::backend::received::Chunks;
use crate::backend::recording::Recording;
use crate::backend::relay::Relay;
use crate::context::Context;
use crate::mapping::grpc;
use crate::recent::Exchange;

/// A streamed response whose head is verified.
pub(super) struct ResponseStream {
    context: Arc<Context>,
    chunks: Chunks,
    exchange: Exchange,
    is_write: bool,
    is_grpc: bool,
    must_finish: bool,
    /// The number of bytes that the HTTP client still expects, if the service announced a length.
    remaining: Option<u64>,
    recording: Recording,
}

/// A message to the HTTP body. A channel that closes after `Data` has been cut too.
enum Part {
    Data(Bytes),
    End,
    Cut(String),
    Trailers(HeaderMap),
}

/// The facts about a request that decide how its stream ends.
pub(super) struct StreamedCall {
    /// Its status is set later.
    pub(super) exchange: Exchange,
    pub(super) is_write: bool,
    pub(super) is_grpc: bool,
    pub(super) must_finish: bool,
}

impl From<&Relay> for StreamedCall {
    fn from(relay: &Relay) -> Self {
        let Relay { is_write, is_grpc, must_finish, .. } = *relay;
        let exchange = Exchange::new(relay.request.origin(), relay.method.as_str(), 0);
        Self { exchange, is_write, is_grpc, must_finish }
    }
}

impl ResponseStream {
    pub(super) fn new(
        context: &Arc<Context>,
        chunks: Chunks,
        recording: Recording,
        call: impl Into<StreamedCall>,
    ) -> Self {
        let StreamedCall { mut exchange, is_write, is_grpc, must_finish } = call.into();
        exchange.status = chunks.head().map_or(0, |layer| layer.status.0);
        Self {
            context: Arc::clone(context),
            exchange,
            is_write,
            is_grpc,
            must_finish,
            remaining: chunks.announced_length(),
            chunks,
            recording,
        }
    }

    /// Returns a body with each chunk that the node has signed. If the stream is cut, the body is
    /// aborted, or ends with a gRPC error.
    pub(super) fn into_body(self) -> Body {
        let (sender, receiver) = mpsc::channel(1);
        let context = Arc::clone(&self.context);
        let is_write = self.is_write;
        let is_grpc = self.is_grpc;
        tokio::spawn(context.track(self.run(sender)));
        let next = move |receiver: Option<mpsc::Receiver<Part>>| async move {
            let mut receiver = receiver?;
            let last = match receiver.recv().await {
                Some(Part::Data(data)) => return Some((Ok(Frame::data(data)), Some(receiver))),
                Some(Part::End) => return None,
                Some(Part::Cut(cause)) => Err(io::Error::other(cause)),
                Some(Part::Trailers(trailers)) => Ok(Frame::trailers(trailers)),
                None if is_grpc => Ok(Frame::trailers(grpc::cut(CUT, is_write))),
                None => Err(io::Error::other(CUT)),
            };
            Some((last, None))
        };
        Body::new(StreamBody::new(stream::unfold(Some(receiver), next)))
    }

    async fn run(mut self, client: mpsc::Sender<Part>) {
        let forwarded = self.forward(&client).await;
        let (client, mut last) = match forwarded {
            Ok(Some(last)) => (Some(client), last),
            Ok(None) => {
                if let Some(cause) = self.chunks.cut_cause()
                    && !client.is_closed()
                {
                    cause.set(if self.context.closing.is_cancelled() { STOPPING } else { UNREAD });
                }
                drop(client);
                let has_proof =
                    self.recording.has_proof() || matches!(self.chunks, Chunks::Local(_));
                if !has_proof && !self.must_finish || !self.await_seal().await {
                    return self.abandon().await;
                }
                (None, Bytes::new())
            }
            Err(cause) => {
                self.chunks.cut_cause().iter().for_each(|cause| cause.set(UNUSABLE));
                self.context.errors.log(|| ended_early(&self.exchange, &cause));
                return self.abandon().await;
            }
        };
        self.record().await;
        let Self { context, chunks, exchange, recording, is_write, is_grpc, .. } = self;
        let recent = recording.finish().await.recent;
        let is_framed = chunks.is_framed();
        let Some(ending) = chunks.finish().await else { return };
        if let (Some(cause), Some(_)) = (ending.cut_because(), &client) {
            context.errors.log(|| ended_early(&exchange, cause));
        }
        context.recent.add(|| exchange.clone().with(recent));
        let end = match (is_grpc, ending.is_cut() && !is_framed) {
            (true, true) => {
                Part::Trailers(grpc::cut(ending.cut_because().unwrap_or(CUT), is_write))
            }
            (true, false) => Part::Trailers(grpc::trailers(ending.last_segment.as_ref())),
            (false, true) => {
                // The last bytes of a known length would make the response look complete.
                last.clear();
                Part::Cut(ending.cut_because().unwrap_or(CUT).to_owned())
            }
            (false, false) => Part::End,
        };
        if let Some(client) = client
            && (last.is_empty() || send(&client, Part::Data(last), &context, &exchange).await)
        {
            send(&client, end, &context, &exchange).await;
        }
    }

    /// Forwards chunks until the response is over. Returns `None` if the client or the door quits
    /// first.
    ///
    /// The last chunk of a known length is returned instead, so that the proof is stored before the
    /// client has the whole response.
    async fn forward(&mut self, client: &mpsc::Sender<Part>) -> Result<Option<Bytes>, String> {
        let mut last = Bytes::new();
        loop {
            self.record().await;
            let chunk = tokio::select! {
                biased;
                () = self.context.closing.cancelled() => return Ok(None),
                () = client.closed() => return Ok(None),
                chunk = self.chunks.next() => chunk?,
            };
            let Some(chunk) = chunk else { return Ok(Some(last)) };
            if chunk.is_empty() {
                continue;
            }
            if let Some(remaining) = &mut self.remaining {
                let left = remaining.checked_sub(chunk.len() as u64);
                *remaining = left.ok_or("the body exceeds its announced length")?;
            }
            if self.remaining == Some(0) {
                last = chunk;
                continue;
            }
            let is_sent = tokio::select! {
                is_sent = send(client, Part::Data(chunk), &self.context, &self.exchange) => is_sent,
                () = self.context.closing.cancelled() => false,
            };
            if !is_sent {
                return Ok(None);
            }
        }
    }

    /// Ends a response that nobody reads any more, and returns whether its final seal arrived.
    async fn await_seal(&mut self) -> bool {
        // Some clients leave after their API's own end marker, just before the stream ends. Cutting
        // a write there would make its outcome unknown.
        if self.is_write && self.record_until(sleep(WRITE_GRACE)).await {
            return true;
        }
        let closing = self.context.closing.clone().cancelled_owned();
        if self.must_finish && self.record_until(closing).await {
            return true;
        }
        self.chunks.stop();
        self.record_until(sleep(SEAL_TIMEOUT)).await
    }

    /// Records without forwarding, and returns whether the response was over before `end`.
    async fn record_until(&mut self, end: impl Future<Output = ()>) -> bool {
        let mut end = pin!(end);
        loop {
            self.record().await;
            tokio::select! {
                biased;
                () = &mut end => return false,
                chunk = self.chunks.next() => match chunk {
                    Ok(Some(_)) => {}
                    end => return end.is_ok(),
                },
            }
        }
    }

    /// Stores the part of the exchange that has been verified since the last call.
    async fn record(&mut self) {
        if let Chunks::Https(stream) = &self.chunks {
            self.recording.update_keys(&stream.response);
        }
        self.recording.append(self.chunks.take_recorded()).await;
    }

    /// Stores what has been verified of a response that gets no final seal.
    async fn abandon(mut self) {
        self.record().await;
        self.recording.abandon().await;
    }
}

/// Passes a part to the HTTP client. Returns `false` if the client has left or stopped reading.
async fn send(
    client: &mpsc::Sender<Part>,
    part: Part,
    context: &Context,
    exchange: &Exchange,
) -> bool {
    let Ok(sent) = timeout(READ_TIMEOUT, client.send(part)).await else {
        let cause = format!("the client read nothing for {} s", READ_TIMEOUT.as_secs());
        context.errors.log(|| ended_early(exchange, &cause));
        return false;
    };
    sent.is_ok()
}

fn ended_early(Exchange { method, target, id, .. }: &Exchange, cause: &str) -> String {
    format!("the response to {method} {target} ({id}) ended early: {cause}")
}

const CUT: &str = "the stream was cut";
const STOPPING: &str = "the node is stopping";
const UNREAD: &str = "the client stopped reading";
const UNUSABLE: &str = "the node could not pass the response on";
/// Time for a client to read a chunk. It is below the node's limit, after which no seal would come.
const READ_TIMEOUT: Duration = Duration::from_secs(limits::ANSWER_TIMEOUT - 10);
const WRITE_GRACE: Duration = Duration::from_secs(1);
const SEAL_TIMEOUT: Duration = Duration::from_secs(limits::SERVICE_DEADLINE);
