//! Verified responses. See `cmtp-spec/spec/08-statuses.md` and `cmtp-spec/spec/09-quic.md`.

use bytes::Bytes;
use cmtp_codec::display::service_error_text;
use cmtp_codec::http::Secrets;
use cmtp_codec::mesh::PeerSeal;
use cmtp_codec::{
    Deviation, Field, Fqmn, Invalid, Layer, Link, Message, Replay, Verdict, Verified,
};
use cmtp_spec::{FieldIndex, LayerFlags, Opcode, Retry, Status, Step, remedies};

/// A verified response.
///
/// Its hash chain is valid, the called node sealed it, and it belongs to this request and this
/// connection.
///
/// A response can have an error status, so check [`Answer::is_success`].
#[derive(Clone, Debug)]
pub struct Answer {
    replay: Verified<Replay>,
    secrets: Secrets,
    /// Whether an earlier attempt of the same request may have taken effect.
    has_unknown_attempt: bool,
}

impl Answer {
    pub(crate) const fn new(replay: Verified<Replay>, secrets: Secrets) -> Self {
        Self { replay, secrets, has_unknown_attempt: false }
    }

    /// Returns the status.
    pub fn status(&self) -> Status {
        self.view().status()
    }

    /// Returns whether the status is below 400.
    pub fn is_success(&self) -> bool {
        self.view().is_success()
    }

    /// Returns the body: that of the serving layer, followed by those of its segments.
    pub fn body(&self) -> Option<Bytes> {
        self.view().body()
    }

    /// Returns whether this is a stream that ended early. See [`crate::Ending::is_cut`].
    pub fn is_cut(&self) -> bool {
        self.view().is_cut()
    }

    /// Returns the reason that the stream ended early. See [`crate::Ending::cut_because`].
    pub fn cut_because(&self) -> Option<&str> {
        self.view().cut_because()
    }

    /// Returns the step that rejected the request, or `None` on success.
    ///
    /// The node's own errors about tokens, access and names come from [`Step::ADMIT`],
    /// [`Step::RESOLVE`] and [`Step::DISPATCH`]. At other steps, such an error is only a service's
    /// claim. For a forwarded request, the step may be the peer's: see [`Answer::is_from_peer`].
    pub fn refused_at(&self) -> Option<Step> {
        self.view().refused_at()
    }

    /// Returns whether the request was forwarded, and the status is from the peer instead of the
    /// called node. The caller's session and token have no bearing on such a status.
    pub fn is_from_peer(&self) -> bool {
        self.view().is_from_peer()
    }

    /// [MSH-25] Returns whether this is the 409 for a forwarded write that has no outcome yet. Send
    /// the same request again later to fetch the outcome.
    pub fn is_still_open(&self) -> bool {
        self.view().is_still_open()
    }

    /// Returns the fields of the layer that set the status.
    pub fn fields(&self) -> impl Iterator<Item = &Field> {
        self.status_details().fields()
    }

    /// Returns the secret headers of an HTTP service's response, such as `set-cookie`.
    ///
    /// They came on the node's connection, but only their names are signed and stored.
    pub fn secrets(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        self.view().secrets()
    }

    /// Returns the value of a numeric field, such as `state-version`.
    pub fn number(&self, index: FieldIndex) -> Option<u64> {
        let field = self.fields().find(|field| field.name.index() == Some(index))?;
        field.value.as_ref().try_into().ok().map(u64::from_be_bytes)
    }

    /// Returns the remedy, a keyword that tells a program what to do next. Defaults to the remedy
    /// of the status.
    pub fn remedy(&self) -> Option<&str> {
        self.view().remedy()
    }

    /// Returns the human-readable error message.
    pub fn detail(&self) -> Option<&str> {
        self.view().detail()
    }

    /// Describes a service's own error with its code and text, or returns `None` for any other response.
    ///
    /// An example is `500 Internal Server Error (from the service): CARD_DECLINED: no funds`.
    pub fn service_error(&self) -> Option<String> {
        self.status_details().service_error()
    }

    /// Returns the seconds to wait before a retry, if the node specified them.
    pub fn retry_after(&self) -> Option<u64> {
        self.view().retry_after()
    }

    /// Returns whether and how the request may be retried.
    pub fn retry(&self) -> Retry {
        // [IDM-2] A retry would only get the same recorded response.
        match self.status_details().retry() {
            _ if self.is_recorded() => Retry::Never,
            // [IDM-10] A new request could execute the write twice.
            Retry::New if self.view().hides_earlier_attempt() => Retry::Never,
            retry => retry,
        }
    }

    /// Returns whether the request is settled, so that resending it could not change the result.
    ///
    /// A rejection that follows an attempt with an unknown outcome is not final.
    pub fn is_final(&self) -> bool {
        matches!(self.retry(), Retry::Never | Retry::New) && !self.view().follows_unknown()
    }

    /// Returns whether the node replayed the response that it recorded for an earlier attempt.
    pub fn is_recorded(&self) -> bool {
        self.view().is_recorded()
    }

    /// Returns whether a write may have taken effect despite the error status.
    ///
    /// This happens if the node can't tell, if an earlier attempt ended without a response, or if
    /// the write [is still open](Answer::is_still_open).
    pub fn is_outcome_unknown(&self) -> bool {
        self.view().is_outcome_unknown()
    }

    /// Returns the verdict. Every response is authentic, except a rejection before the node
    /// accepted a token.
    pub fn verdict(&self) -> Verdict {
        self.replay.verdict
    }

    /// Returns the whole verified message: layers, hashes and seal.
    pub const fn replay(&self) -> &Verified<Replay> {
        &self.replay
    }

    /// Returns the message for storage, with its key list and layer hashes. [`Message::to_stored`]
    /// encodes it as a file.
    pub fn to_saved(&self) -> Message {
        self.replay.to_saved()
    }

    /// Returns whether the error is from a service outside the node, from the attempt to reach it, or from
    /// a cut of its stream.
    pub(crate) fn has_failed_after_dispatch(&self) -> bool {
        matches!(self.refused_at(), Some(Step::SERVE | Step::SEGMENT))
            && self.replay.message.links.iter().any(|link| link.step() == Step::DISPATCH)
    }
}

#[doc(hidden)]
impl Answer {
    /// Records that an earlier attempt of the request has an unknown outcome.
    pub const fn with_unknown_attempt(mut self, unknown: bool) -> Self {
        self.has_unknown_attempt |= unknown;
        self
    }

    pub fn status_details(&self) -> StatusDetails<'_> {
        self.view().status_details()
    }

    pub fn view(&self) -> ResponseView<'_> {
        let Self { replay, secrets, has_unknown_attempt } = self;
        ResponseView {
            message: &replay.message,
            secrets,
            has_unknown_attempt: *has_unknown_attempt,
        }
    }
}

/// The meaning of a complete response, whoever has verified or built it. [`Answer`] documents the methods.
#[derive(Clone, Copy, Debug)]
pub struct ResponseView<'a> {
    pub message: &'a Message,
    pub secrets: &'a Secrets,
    pub has_unknown_attempt: bool,
}

impl<'a> ResponseView<'a> {
    pub fn status(self) -> Status {
        self.message.status()
    }

    pub fn is_success(self) -> bool {
        is_success(self.status())
    }

    pub fn body(self) -> Option<Bytes> {
        self.message.response_body()
    }

    pub fn is_cut(self) -> bool {
        self.last_before_check().is_some_and(|last| last.flags().0 & LayerFlags::CUT.0 != 0)
    }

    pub fn cut_because(self) -> Option<&'a str> {
        let last = self.last_before_check()?;
        if !self.is_cut() {
            return None;
        }
        last.layer()?.text(FieldIndex::DETAIL)
    }

    pub fn refused_at(self) -> Option<Step> {
        self.status_details().refused_at()
    }

    pub fn is_from_peer(self) -> bool {
        self.status_details().is_from_peer()
    }

    pub(crate) fn is_still_open(self) -> bool {
        let message = self.message;
        self.status() == Status::RUNNING
            && message.opcode() == Some(Opcode::PW)
            && check_layer(message).is_none()
    }

    pub fn secrets(self) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
        self.serve_layer().into_iter().flat_map(move |layer| self.secrets.of_layer(layer))
    }

    pub fn remedy(self) -> Option<&'a str> {
        // [IDM-10] A rejection says nothing about an earlier attempt, whatever its remedy.
        self.status_details().remedy().map(|remedy| {
            let is_unsafe = remedy == remedies::NEW_ID.0 && self.hides_earlier_attempt();
            if is_unsafe { remedies::LOOK_BEFORE_RETRY.0 } else { remedy }
        })
    }

    pub fn detail(self) -> Option<&'a str> {
        self.status_details().detail()
    }

    pub fn retry_after(self) -> Option<u64> {
        self.status_details().retry_after()
    }

    pub(crate) fn is_recorded(self) -> bool {
        self.message.seal.recorded
    }

    pub fn is_outcome_unknown(self) -> bool {
        self.follows_unknown() && self.is_write()
            || self.is_still_open()
            || self.status_details().is_outcome_unknown()
    }

    pub fn status_details(self) -> StatusDetails<'a> {
        let message = self.message;
        StatusDetails {
            status: self.status(),
            layer: deciding_layer(message),
            check: check_layer(message),
        }
    }

    /// Returns the layer with the service's headers. A later segment may override its status.
    pub fn serve_layer(self) -> Option<&'a Layer> {
        let mut layers = self.message.links.iter().rev().filter_map(Link::layer);
        layers.find(|layer| layer.step == Step::SERVE)
    }

    /// [MSH-20] A check layer follows the last segment of a forwarded stream.
    fn last_before_check(self) -> Option<&'a Link> {
        self.message.links.iter().rfind(|link| link.step() != Step::CHECK)
    }

    /// Returns whether a resent write was rejected at admission, which says nothing about the
    /// earlier attempt.
    pub(crate) fn hides_earlier_attempt(self) -> bool {
        self.follows_unknown() && self.refused_at() == Some(Step::ADMIT) && self.is_write()
    }

    fn is_write(self) -> bool {
        let origin = self.message.links.first().and_then(Link::layer);
        let target = origin.and_then(|origin| origin.text(FieldIndex::TARGET));
        target.is_some_and(|it| Fqmn::parse_target(it).is_ok_and(|it| it.is_write()))
    }

    pub(crate) fn follows_unknown(self) -> bool {
        self.has_unknown_attempt && !self.is_success() && !self.is_recorded()
    }
}

/// A status and the layer that set it.
#[derive(Clone, Copy, Debug)]
pub struct StatusDetails<'a> {
    pub(crate) status: Status,
    pub layer: Option<&'a Layer>,
    /// The last layer of a forwarded request, which reports the effect of a write.
    pub(crate) check: Option<&'a Layer>,
}

impl<'a> StatusDetails<'a> {
    pub(crate) fn fields(self) -> impl Iterator<Item = &'a Field> {
        self.layer.into_iter().flat_map(Layer::fields)
    }

    pub(crate) fn refused_at(self) -> Option<Step> {
        // A withheld layer can't be attributed to the node's own steps.
        let step = || self.layer.map_or(Step::SERVE, |layer| layer.step);
        (!is_success(self.status)).then(step)
    }

    pub(crate) fn is_from_peer(self) -> bool {
        let (Some(layer), Some(check)) = (self.layer, self.check) else { return false };
        // [MSH-17] No layer of the server has a key of the forwarder as its actor.
        let Ok(Some(seal)) = PeerSeal::read(check) else { return false };
        // An interim seal does not cover the segment that cuts the stream.
        layer.actor != check.actor && !(seal.is_interim() && layer.has(LayerFlags::CUT))
    }

    pub(crate) fn remedy(self) -> Option<&'a str> {
        let own = || self.status.remedy().map(|remedy| remedy.0);
        self.layer.and_then(|layer| layer.text(FieldIndex::REMEDY)).or_else(own)
    }

    pub(crate) fn detail(self) -> Option<&'a str> {
        self.layer?.text(FieldIndex::DETAIL)
    }

    pub(crate) fn service_error(self) -> Option<String> {
        service_error_text(self.layer?, self.is_from_peer())
    }

    pub(crate) fn retry_after(self) -> Option<u64> {
        self.layer?.number(FieldIndex::RETRY_AFTER)
    }

    pub(crate) fn is_outcome_unknown(self) -> bool {
        // [IDM-9] At admission, the remedy is the node's only way to say so.
        let is_late_retry = self.refused_at() == Some(Step::ADMIT)
            && self.remedy() == Some(remedies::LOOK_BEFORE_RETRY.0);
        // [MSH-24] The check layer knows of all attempts, and the peer's layer of only one.
        let mut layers = self.layer.into_iter().chain(self.check);
        is_late_retry || layers.any(|layer| layer.value(FieldIndex::OUTCOME_UNKNOWN).is_some())
    }

    pub(crate) fn retry(self) -> Retry {
        // [IDM-2] If the node can't tell the outcome, a retry gets the same response.
        if self.is_outcome_unknown() {
            return Retry::Never;
        }
        known(self.status).retry()
    }
}

/// Returns whether a status is below 400.
pub(crate) fn is_success(status: Status) -> bool {
    // [STA-4] A client MUST treat a status that it does not know as the x00 status of its class.
    known(status) < Status::BAD_REQUEST
}

/// Maps an unknown status to a registered one.
fn known(status: Status) -> Status {
    match status.name() {
        Some(_) => status,
        // [STA-4] A client MUST treat a status that it does not know as the x00 status of its
        // class.
        None => Status(status.0 / 100 * 100),
    }
}

/// Returns the layer that set the status.
pub(crate) fn deciding_layer(message: &Message) -> Option<&Layer> {
    message.answer().and_then(Link::layer)
}

fn check_layer(message: &Message) -> Option<&Layer> {
    message.links.last()?.layer().filter(|layer| layer.step == Step::CHECK)
}

/// The reason that a well-formed response failed verification.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadAnswer {
    /// A hash, a signature, the seal or its receipt is invalid.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The layers do not match the process of the target's opcode.
    #[error("process violation: {0}")]
    Process(Deviation),
    /// The layer after the origin is not an admit layer.
    #[error("layer 1 is not an admit layer")]
    NoAdmit,
    /// The admit layer lacks a required field.
    #[error("layer 1: the admit layer lacks the field {0}")]
    AdmitLacks(FieldIndex),
    /// The request was admitted on another connection.
    #[error("layer 1: the request was admitted on a different connection")]
    OtherConnection,
    /// The request was admitted with another token.
    #[error("layer 1: the request was admitted with a different token than the one sent")]
    OtherToken,
    /// The seal marks the request body as unread, but there was no body or the node had to read it.
    #[error(
        "seal: the request body is marked as unread, but there was no body or the node had to read it"
    )]
    NothingUnread,
}
