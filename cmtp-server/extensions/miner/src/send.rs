//! Sends the request of a line, with the lines' token and a deadline.

use std::time::Duration;

use bytes::Bytes;
use cmtp_client_core::{ChannelError, Request};
use cmtp_spec::{Retry, Status};
use tokio::time::{Instant, sleep, timeout};

use crate::access::{Access, TokenRetry};
use crate::outcome::REPLAY_WINDOW;

/// The connection that lines are sent on.
pub(super) struct Sender {
    pub(super) access: Access,
    pub(super) timeout: Duration,
    pub(super) keeps_bodies: bool,
    pub(super) allows_deletes: bool,
}

/// The parts of a response that go into an outcome.
pub(super) struct Response {
    pub(super) status: Status,
    pub(super) detail: Option<String>,
    pub(super) is_outcome_unknown: bool,
    /// Whether the response was a stream that the miner closed before its end.
    pub(super) is_stream: bool,
    /// The body, if `--bodies` is set.
    pub(super) body: Option<Bytes>,
}

impl Sender {
    /// Sends a request, and retries it while that is safe. Returns `None` if a read gets no
    /// response in time.
    ///
    /// A write needs no timeout: its response can't be a stream, so the node ends it by its route's
    /// deadline.
    pub(super) async fn send(
        &self,
        request: Request,
        is_write: bool,
    ) -> Result<Option<Response>, ChannelError> {
        if is_write { self.write(request).await.map(Some) } else { self.read(&request).await }
    }

    pub(super) async fn close(&self) {
        self.access.channel().close().await;
    }

    async fn write(&self, request: Request) -> Result<Response, ChannelError> {
        let response = self.access.call(request).await?;
        Ok(Response {
            status: response.status(),
            detail: response.detail().map(str::to_owned),
            is_outcome_unknown: response.is_outcome_unknown(),
            is_stream: false,
            body: self.keeps_bodies.then(|| response.body()).flatten(),
        })
    }

    /// The timeout applies to each attempt, so that a restart of the node or of a service fails no
    /// line.
    async fn read(&self, request: &Request) -> Result<Option<Response>, ChannelError> {
        let (mut token_retry, mut backoff) = (TokenRetry::default(), FIRST_PAUSE);
        let until = Instant::now() + REPLAY_WINDOW;
        loop {
            let connection = self.access.channel().connect_within(REPLAY_WINDOW).await?;
            let read = match timeout(self.timeout, self.read_once(request)).await {
                Ok(read) => read,
                Err(_elapsed) if connection.is_open() => return Ok(None),
                Err(_elapsed) => continue,
            };
            let may_retry = Instant::now() < until;
            let wait = match read {
                Ok((response, _))
                    if token_retry.should_retry(&self.access, response.status).await =>
                {
                    continue;
                }
                Ok((_, Some(wait))) if may_retry => wait,
                Ok((response, _)) => return Ok(Some(response)),
                Err(error) if may_retry && error.is_retryable() => Duration::ZERO,
                Err(error) => return Err(error),
            };
            sleep(wait.max(backoff)).await;
            backoff = (2 * backoff).min(LONGEST_PAUSE);
        }
    }

    /// Reads a response up to its first seal. If its status asks for a retry, also returns the time
    /// to wait.
    async fn read_once(
        &self,
        request: &Request,
    ) -> Result<(Response, Option<Duration>), ChannelError> {
        let mut streaming =
            self.access.channel().open(request.clone()).await?.begins_within(REPLAY_WINDOW);
        if self.keeps_bodies {
            streaming = streaming.keeping();
        }
        while let Some(chunk) = streaming.next().await? {
            if chunk.is_sealed() && !streaming.is_over() {
                let status = streaming.deciding().map_or(Status::OK, |layer| layer.status);
                let response = Response {
                    status,
                    detail: None,
                    is_outcome_unknown: false,
                    is_stream: true,
                    body: self.keeps_bodies.then_some(chunk.data),
                };
                return Ok((response, None));
            }
        }
        let ending = streaming.finish().await?;
        let wait = Duration::from_secs(ending.retry_after().unwrap_or_default());
        let wait = matches!(ending.retry(), Retry::Same | Retry::Later).then_some(wait);
        let response = Response {
            status: ending.status(),
            detail: ending.detail().map(str::to_owned),
            is_outcome_unknown: false,
            is_stream: false,
            body: ending.into_answer().filter(|_| self.keeps_bodies).and_then(|it| it.body()),
        };
        Ok((response, wait))
    }
}

/// The backoff between retries of a read, as in `cmtp_client_core::Channel`.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
