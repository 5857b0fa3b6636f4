//! The choice of a fleet's node for each attempt of a request. See `cmtp-spec/spec/37-fleet.md`.

use std::borrow::Cow;
use std::time::Duration;

use cmtp_base::clock::{self, Micros};
use cmtp_spec::{CloseCode, FieldIndex, Status, Step};

use crate::connection::Connection;
use crate::connection::channel::{Channel, ChannelError};
use crate::message::error::CallError;
use crate::message::request::PreparedRequest;
use crate::message::response::Answer;

/// The attempts of one request on a channel.
///
/// [FLT-27] The nodes of a fleet do not know each other's writes. So a write is signed for another node only while no
/// attempt can have had an effect, and only if nobody else can send the earlier bytes.
#[derive(Debug)]
pub struct Sending<'a> {
    channel: &'a Channel,
    request: Cow<'a, PreparedRequest>,
    /// Whether the request may be signed for another node of the fleet.
    may_move: bool,
}

impl<'a> Sending<'a> {
    /// Starts to send a request that may have been stored or sent before, or may be again. A write stays with its node.
    pub(super) fn shared(channel: &'a Channel, request: &'a PreparedRequest) -> Self {
        let sending = Self::exclusive(channel, request);
        Self { may_move: sending.may_move && !request.is_write(), ..sending }
    }

    /// Starts to send a new request from [`Channel::prepare`]. The caller must neither store it nor send it otherwise.
    pub fn exclusive(channel: &'a Channel, request: &'a PreparedRequest) -> Self {
        // The input of a duplex call is signed for one origin.
        let may_move =
            request.source.is_some() && request.input.is_none() && channel.only.is_none();
        Self { channel, request: Cow::Borrowed(request), may_move }
    }

    /// Returns the request for the last connection. Its message id and its deadline never change.
    pub fn request(&self) -> &PreparedRequest {
        &self.request
    }

    /// Returns the connection for the next attempt, and retries for up to `timeout`.
    ///
    /// # Errors
    /// [`ChannelError`]. This attempt was not sent.
    pub async fn connect_within(&mut self, timeout: Duration) -> Result<Connection, ChannelError> {
        self.connect_by(clock::now().saturating_add(clock::micros(timeout))).await
    }

    pub(super) async fn connect_by(&mut self, deadline: u64) -> Result<Connection, ChannelError> {
        if self.channel.fleet().is_none() {
            return self.channel.connect_by(deadline).await;
        }
        Box::pin(self.connect_to_fleet(deadline)).await
    }

    async fn connect_to_fleet(&mut self, deadline: u64) -> Result<Connection, ChannelError> {
        let audience = self.request.audience();
        if !self.may_move {
            return self.channel.at_node(audience).connect_by(deadline).await;
        }
        let connection = self.channel.connect_by(deadline).await?;
        if connection.node() != audience
            && let Some(source) = self.request.source.clone()
        {
            let left = Micros(self.request.not_after()).time_left();
            if left.is_zero() {
                return Err(CallError::TooLate.into());
            }
            let request = source.like(&self.request);
            self.request = Cow::Owned(self.channel.prepare_for(request, connection.node()).await?);
        }
        Ok(connection)
    }

    /// Records an attempt on `connection` that ended without a response.
    pub fn note_error(&mut self, connection: &Connection, error: &CallError) {
        if error.is_outcome_unknown() {
            self.stay();
        }
        // [QUI-31] A stopping node declines new writes long before its GOAWAY.
        if self.may_move && matches!(error, CallError::Reset(CloseCode::NOT_PROCESSED)) {
            self.channel.leave(connection);
        }
    }

    /// Records a response, after which the request may be sent again.
    pub(super) fn note_response(&mut self, response: &Answer) {
        if self.may_move && !had_no_effect(response) {
            self.stay();
        }
    }

    /// Returns whether `response` requires a login that the loss of `connection` has cut short. Another node may
    /// accept that login.
    pub(super) fn has_lost_login(&self, connection: &Connection, response: &Answer) -> bool {
        self.channel.fleet().is_some()
            && response.refused_at() == Some(Step::ADMIT)
            && [Status::IDENTITY_REQUIRED, Status::TOKEN_INVALID].contains(&response.status())
            && !connection.is_open()
    }

    fn stay(&mut self) {
        self.may_move = self.may_move && !self.request.is_write();
    }
}

/// [IDM-5] Returns whether the node says that this attempt has neither run nor claimed its id.
fn had_no_effect(response: &Answer) -> bool {
    let is_marked = || {
        let layer = response.status_details().layer;
        layer.is_some_and(|it| it.value(FieldIndex::NO_EFFECT).is_some())
    };
    !response.is_recorded()
        && !response.is_outcome_unknown()
        && (response.refused_at() == Some(Step::ADMIT) || is_marked())
}
