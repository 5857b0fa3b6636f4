//! Sends the request of a line, with the lines' token and a deadline.

use std::time::Duration;

use cmtp_client::{ChannelError, Request};
use cmtp_spec::{Retry, Status};
use tokio::time::{sleep, timeout};

use crate::mine::outcome::KNOWN;
use crate::operator::{Access, Refused};

/// The connection that lines are sent on.
pub(super) struct Sender {
    access: Access,
    timeout: Duration,
}

/// The parts of a response that go into an outcome.
pub(super) struct Response {
    pub(super) status: Status,
    pub(super) detail: Option<String>,
    pub(super) is_outcome_unknown: bool,
    /// Whether the response was a stream that the miner closed before its end.
    pub(super) is_stream: bool,
}

impl Sender {
    pub(super) const fn new(access: Access, timeout: Duration) -> Self {
        Self { access, timeout }
    }

    /// Sends a request, and retries it if that is safe. Returns `None` after the timeout.
    ///
    /// The timeout starts again if the connection was lost, so that a restart of the node fails no line.
    pub(super) async fn send(
        &self,
        request: Request,
        is_write: bool,
    ) -> Result<Option<Response>, ChannelError> {
        loop {
            let connection = self.access.channel().connect_within(KNOWN).await?;
            let response = async {
                if is_write { self.write(&request).await } else { self.read(&request).await }
            };
            match timeout(self.timeout, response).await {
                Ok(response) => return response.map(Some),
                Err(_elapsed) if connection.is_open() => return Ok(None),
                Err(_elapsed) => {}
            }
        }
    }

    pub(super) async fn close(&self) {
        self.access.channel().close().await;
    }

    async fn write(&self, request: &Request) -> Result<Response, ChannelError> {
        let answer = self.access.call(request.clone()).await?;
        Ok(Response {
            status: answer.status(),
            detail: answer.detail().map(str::to_owned),
            is_outcome_unknown: answer.is_outcome_unknown(),
            is_stream: false,
        })
    }

    async fn read(&self, request: &Request) -> Result<Response, ChannelError> {
        let (mut refused, mut backoff) = (Refused::default(), FIRST_PAUSE);
        loop {
            let wait = match self.read_once(request).await {
                Ok((response, _)) if refused.again(&self.access, response.status).await => continue,
                Ok((response, None)) => return Ok(response),
                Ok((_, Some(wait))) => wait,
                Err(error) if error.is_retryable() => Duration::ZERO,
                Err(error) => return Err(error),
            };
            sleep(wait.max(backoff)).await;
            backoff = (2 * backoff).min(LONGEST_PAUSE);
        }
    }

    /// Reads a response up to its first seal. If its status asks for a retry, also returns the time to wait.
    async fn read_once(
        &self,
        request: &Request,
    ) -> Result<(Response, Option<Duration>), ChannelError> {
        let mut streaming = self.access.channel().open(request.clone()).await?.begins_within(KNOWN);
        while let Some(chunk) = streaming.next().await? {
            if chunk.is_sealed() && !streaming.is_over() {
                let status = streaming.deciding().map_or(Status::OK, |layer| layer.status);
                let response =
                    Response { status, detail: None, is_outcome_unknown: false, is_stream: true };
                return Ok((response, None));
            }
        }
        let ending = streaming.finish().await?;
        let wait = Duration::from_secs(ending.retry_after().unwrap_or_default());
        let response = Response {
            status: ending.status(),
            detail: ending.detail().map(str::to_owned),
            is_outcome_unknown: false,
            is_stream: false,
        };
        Ok((response, matches!(ending.retry(), Retry::Same | Retry::Later).then_some(wait)))
    }
}

/// The backoff between retries of a read, as in `cmtp_client::Channel`.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
