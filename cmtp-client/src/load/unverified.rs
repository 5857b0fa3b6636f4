//! Answers that load has to read and others judge in their stead.

use std::pin::pin;

use bytes::Bytes;
use cmtp_codec::{Layer, Part};
use cmtp_spec::Status;

use crate::connection::Connection;
use crate::connection::channel::{Channel, ChannelError};
use crate::message::answer::{Answer, is_success};
use crate::message::error::CallError;
use crate::message::request::{PreparedRequest, Request};
use crate::quic::reading::in_time;

/// What an answer says, whether or not it is true.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unjudged {
    pub(crate) status: Status,
    /// Bytes of bodies.
    pub(crate) received: usize,
}

impl Connection {
    /// Sends a request and reads its answer to the end without judging it; `None` where the node has not answered on this
    /// connection yet.
    ///
    /// For load alone, which has other answers judged in this one's stead.
    pub(crate) async fn read_unjudged(
        &self,
        request: &PreparedRequest,
    ) -> Result<Option<Unjudged>, CallError> {
        let authentication = self.authenticator.current();
        if !authentication.was_answered() {
            return Ok(None);
        }
        let reading = pin!(async {
            let mut exchange = self.wire().exchange(request, &authentication, false).await?;
            let mut seen = Unjudged { status: Status::NONE, received: 0 };
            loop {
                match exchange.next().await? {
                    Part::Link(link) => {
                        // [PRC-4] The status of a message is that of its last layer whose status is not 0.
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
        in_time(request, reading).await
    }
}

impl Channel {
    /// As [`Channel::call`], but where all goes well its answer is read and not judged; `Err` is an answer or an error of
    /// [`Channel::call`].
    pub(crate) async fn call_unjudged(
        &self,
        request: Request,
    ) -> Result<Unjudged, Result<Answer, ChannelError>> {
        let request = self.prepare(request).await.map_err(Err)?;
        let seen = match self.connect().await {
            Ok(connection) => connection.read_unjudged(&request).await,
            Err(_) => Ok(None),
        };
        match seen {
            Ok(Some(seen)) if is_success(seen.status) => Ok(seen),
            // [IDM-6] The same origin bytes.
            _ => Err(Box::pin(self.send(&request)).await),
        }
    }
}
