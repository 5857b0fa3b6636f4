//! The sending of a request body as the input of a duplex call. See `cmtp-spec/spec/35-duplex.md`.

use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cmtp_base::entropy;
use cmtp_client_core::in_process::{InputSender, attach_input};
use cmtp_client_core::{Identity, PreparedRequest, signing_key};
use cmtp_codec::input::{InputChain, InputLength};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::backend::routes::InputKind;
use crate::problem::Problem;
use crate::server::body::BodyReader;

/// A request body that has not ended.
pub(crate) struct Input {
    pub(crate) kind: InputKind,
    pub(crate) length: InputLength,
    /// Taken at the first credit. Until then, a new request can have them.
    parts: Mutex<Option<BoxStream<'static, Result<Bytes, Problem>>>>,
    /// The reason that the door has aborted the input.
    failure: OnceLock<Problem>,
}

/// Cuts a body into pieces.
struct Pieces {
    parts: BoxStream<'static, Result<Bytes, Problem>>,
    /// The bytes of the last part that did not fit.
    rest: Bytes,
    /// The bytes of an announced length that are in no piece yet.
    remaining: Option<u64>,
    /// Time for which a piece waits for more bytes.
    gather: Duration,
}

impl Input {
    pub(crate) fn new(kind: InputKind, body: BodyReader) -> Arc<Self> {
        let length = InputLength(body.length().filter(|_| kind != InputKind::WebSocket));
        let parts = Mutex::new(Some(body.into_parts()));
        Arc::new(Self { kind, length, parts, failure: OnceLock::new() })
    }

    /// Starts to send the input of `request`, which `signer` has signed. It is aborted once `invalidation`
    /// ends, and a conversation also once `stopping` is cancelled.
    pub(crate) fn start(
        self: &Arc<Self>,
        request: &mut PreparedRequest,
        signer: Arc<Identity>,
        stopping: CancellationToken,
        invalidation: impl Future<Output = (&'static str, Problem)> + Send + 'static,
    ) {
        let mut sender = attach_input(request);
        let chain = InputChain::new(signer.did(), request.head(), self.length);
        let input = Arc::clone(self);
        tokio::spawn(async move {
            let result = tokio::select! {
                result = input.send(&mut sender, chain, &signer) => result,
                // The body is not polled while the service gives no credit.
                (_, problem) = invalidation => Err(problem),
                () = stopping.cancelled(), if input.kind != InputKind::Upload => {
                    Err(Problem::unavailable("the server is stopping"))
                }
            };
            if let Err(problem) = result {
                sender.abort(input.failure.get_or_init(|| problem).to_string());
            }
        });
    }

    /// Returns the reason that the door has aborted the input, if it has.
    pub(crate) fn failure(&self) -> Option<Problem> {
        self.failure.get().cloned()
    }

    /// Sends a piece for each credit, until the body or the call ends.
    async fn send(
        &self,
        sender: &mut InputSender,
        mut chain: InputChain,
        signer: &Identity,
    ) -> Result<(), Problem> {
        let key = signing_key(signer).ok_or_else(|| Problem::unavailable("the key is external"))?;
        let mut credit = sender.credit().await;
        let Some(parts) = credit.and_then(|_| self.parts.lock().take()) else { return Ok(()) };
        let gather = if self.kind == InputKind::Upload { UPLOAD_GATHER } else { Duration::ZERO };
        let mut pieces = Pieces { parts, rest: Bytes::new(), remaining: self.length.0, gather };
        while let Some(size) = credit {
            let (data, is_last) = tokio::select! {
                piece = pieces.next(size as usize) => piece?,
                () = sender.closed() => break,
            };
            let salt = || entropy::salt().map_err(|error| Problem::unavailable(error.to_string()));
            sender.send(chain.sign(key, salt()?, data, is_last.then(salt).transpose()?));
            if is_last {
                break;
            }
            credit = sender.credit().await;
        }
        Ok(())
    }
}

impl Pieces {
    /// Returns up to `size` bytes, and whether the body ends with them.
    async fn next(&mut self, size: usize) -> Result<(Bytes, bool), Problem> {
        let mut piece = BytesMut::new();
        let mut until = None;
        loop {
            if !self.rest.is_empty() {
                let taken = self.rest.split_to(self.rest.len().min(size - piece.len()));
                self.remaining = self.remaining.map(|it| it.saturating_sub(taken.len() as u64));
                if until.is_none() && !self.gather.is_zero() {
                    piece.reserve(size);
                }
                piece.extend_from_slice(&taken);
                until.get_or_insert_with(|| Instant::now() + self.gather);
            }
            // [DUP-6] Only the last piece may reach the announced length.
            let must_end = self.remaining == Some(0);
            if !self.rest.is_empty() || piece.len() == size && !must_end {
                return Ok((piece.freeze(), false));
            }
            let part = match until.filter(|_| !must_end) {
                Some(_) if self.gather.is_zero() => {
                    self.parts.next().now_or_never().map_or(Poll::Pending, Poll::Ready)
                }
                Some(until) => {
                    timeout_at(until, self.parts.next()).await.map_or(Poll::Pending, Poll::Ready)
                }
                None => Poll::Ready(self.parts.next().await),
            };
            match part {
                Poll::Ready(Some(part)) => self.rest = part?,
                Poll::Ready(None) => return Ok((piece.freeze(), true)),
                Poll::Pending => return Ok((piece.freeze(), false)),
            }
        }
    }
}

/// Each piece costs a signature and a layer, so a slow upload does not make one of each packet.
const UPLOAD_GATHER: Duration = Duration::from_millis(250);
