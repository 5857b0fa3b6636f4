//! Responses that the load generator reads without verifying.

use std::pin::pin;

use bytes::Bytes;
use cmtp_codec::{Layer, Part};
use cmtp_spec::Status;

use crate::connection::Connection;
use crate::connection::channel::{Channel, ChannelError};
use crate::message::error::CallError;
use crate::message::request::{PreparedRequest, Request};
use crate::message::response::{Answer, is_success};
use crate::quic::response_reader::with_response_timeout;

/// The claimed status and the size of an unverified response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnverifiedResponse {
    pub(crate) status: Status,
    /// Total size of the bodies, in bytes.
    pub(crate) received: usize,
}

impl Connection {
    /// Sends a request and reads the whole response without verifying it. Returns `None` if this
    /// connection has not had a response yet.
    ///
    /// Only for the load generator, which verifies a sample of the other responses.
    pub(crate) async fn read_unverified(
        &self,
        request: &PreparedRequest,
    ) -> Result<Option<UnverifiedResponse>, CallError> {
        let authentication = self.authenticator.current();
        if !authentication.is_token_known() {
            return Ok(None);
        }
        let reading = pin!(async {
            let mut exchange = self.wire().exchange(request, &authentication, false).await?;
            let mut seen = UnverifiedResponse { status: Status::NONE, received: 0 };
            loop {
                match exchange.next().await? {
                    Part::Link(link) => {
                        // [PRC-4] The status of a message is that of its last layer whose status is
                        // not 0.
                        if link.status() != Status::NONE {
                            seen.status = link.status();
                        }
                        seen.received += link.layer().and_then(Layer::data).map_or(0, Bytes::len);
                    }
                    Part::Seal(_) => return Ok(Some(seen)),
                    _ => {}
                }
            }
        });
        with_response_timeout(request, reading).await
    }
}

impl Channel {
    /// Like [`Channel::call`], but does not verify a successful response.
    ///
    /// In any other case it falls back to a normal call, and returns that result in `Err`.
    pub(crate) async fn call_unverified(
        &self,
        request: Request,
    ) -> Result<UnverifiedResponse, Result<Answer, ChannelError>> {
        let request = self.prepare(request).await.map_err(Err)?;
        let seen = match self.at_node(request.audience()).connect().await {
            Ok(connection) => connection.read_unverified(&request).await,
            Err(_) => Ok(None),
        };
        match seen {
            Ok(Some(seen)) if is_success(seen.status) => Ok(seen),
            // [IDM-6] Resend the same origin bytes.
            _ => Err(Box::pin(self.send(&request)).await),
        }
    }
}
