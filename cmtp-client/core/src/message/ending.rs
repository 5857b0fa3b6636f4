//! The outcome of a streamed response.

use cmtp_codec::http::Secrets;
use cmtp_codec::{Field, Judgement, Layer, Link, Message, Receipt, Verdict, Verified};
use cmtp_spec::{FieldIndex, LayerFlags, Retry, Status, Step};

use crate::message::response::{Answer, StatusDetails, is_success};

/// The outcome of a streamed response, verified like an [`Answer`].
///
/// It holds the seal and the layer that set the status. The other layers are included only if they
/// were retained.
#[derive(Debug)]
pub struct Ending {
    judgement: Verified<Judgement>,
    deciding: Option<Layer>,
    check: Option<Box<Layer>>,
    last_segment: Option<Layer>,
    is_cut: bool,
    secrets: Secrets,
}

impl Ending {
    pub(crate) fn new(judgement: Verified<Judgement>, deciding: Option<Layer>) -> Self {
        Self {
            judgement,
            deciding,
            check: None,
            last_segment: None,
            is_cut: false,
            secrets: Secrets::default(),
        }
    }

    pub(crate) fn with_check(self, check: Option<Box<Layer>>) -> Self {
        Self { check, ..self }
    }

    pub(crate) fn with_last_segment(self, last_segment: Option<Layer>) -> Self {
        let is_cut = last_segment.as_ref().is_some_and(|layer| layer.has(LayerFlags::CUT));
        Self { last_segment, is_cut, ..self }
    }

    pub(crate) fn with_secrets(self, secrets: Secrets) -> Self {
        Self { secrets, ..self }
    }

    /// Returns the status.
    pub fn status(&self) -> Status {
        self.judgement.status
    }

    /// Returns whether the status is below 400.
    pub fn is_success(&self) -> bool {
        is_success(self.status())
    }

    /// Returns whether the stream ended early, for example because the token expired, the node
    /// stopped or the service aborted.
    ///
    /// The data received until then is still signed by the node. The status is the one that the
    /// stream started with.
    pub const fn is_cut(&self) -> bool {
        self.is_cut
    }

    /// Returns the human-readable reason that the stream was cut, if it was and the node gave one.
    pub fn cut_because(&self) -> Option<&str> {
        if self.is_cut { self.last_segment.as_ref()?.text(FieldIndex::DETAIL) } else { None }
    }

    /// Returns the step that rejected the request, or `None` on success. See
    /// [`Answer::refused_at`].
    pub fn refused_at(&self) -> Option<Step> {
        self.status_details().refused_at()
    }

    /// Returns whether the status is from a peer of the node. See [`Answer::is_from_peer`].
    pub fn is_from_peer(&self) -> bool {
        self.status_details().is_from_peer()
    }

    /// Returns whether the node rejected the token at admission, or requires one.
    pub(crate) fn is_token_rejection(&self) -> bool {
        // [QUI-11] The node's own admit layer is layer 1.
        self.refused_at() == Some(Step::ADMIT)
            && self.layers() == 2
            && [Status::IDENTITY_REQUIRED, Status::TOKEN_INVALID].contains(&self.status())
    }

    /// Returns the fields of the layer that set the status.
    pub fn fields(&self) -> impl Iterator<Item = &Field> {
        self.status_details().fields()
    }

    /// Returns the remedy, a keyword that tells a program what to do next. Defaults to the remedy
    /// of the status.
    pub fn remedy(&self) -> Option<&str> {
        self.status_details().remedy()
    }

    /// Returns the human-readable error message.
    pub fn detail(&self) -> Option<&str> {
        self.status_details().detail()
    }

    /// Describes a service's own error. See [`Answer::service_error`].
    pub fn service_error(&self) -> Option<String> {
        self.status_details().service_error()
    }

    /// Returns the seconds to wait before a retry, if the node specified them.
    pub fn retry_after(&self) -> Option<u64> {
        self.status_details().retry_after()
    }

    /// Returns whether and how the request may be retried.
    pub fn retry(&self) -> Retry {
        if self.judgement.seal.recorded { Retry::Never } else { self.status_details().retry() }
    }

    /// Returns whether the node reports that a write may have taken effect despite the error
    /// status.
    pub fn is_outcome_unknown(&self) -> bool {
        self.status_details().is_outcome_unknown()
    }

    /// Returns the verdict. Every response is authentic, except a rejection before the node
    /// accepted a token.
    pub fn verdict(&self) -> Verdict {
        self.judgement.verdict
    }

    /// Returns the number of layers, including the origin.
    pub fn layers(&self) -> u32 {
        self.judgement.layers
    }

    /// Returns the node's signed receipt for the whole message. A rejection before the node
    /// accepted a token has none.
    pub fn receipt(&self) -> Option<&Receipt> {
        self.judgement.seal.receipt.as_ref()
    }

    /// Returns the whole response if it was retained with [`crate::Streaming::keeping`].
    pub fn into_answer(self) -> Option<Answer> {
        self.judgement.into_replay().map(|replay| Answer::new(replay, self.secrets))
    }

    /// Returns the layer with the status and the fields of the response.
    pub(crate) const fn deciding(&self) -> Option<&Layer> {
        self.deciding.as_ref()
    }

    fn status_details(&self) -> StatusDetails<'_> {
        StatusDetails {
            status: self.status(),
            layer: self.deciding.as_ref(),
            check: self.check.as_deref(),
        }
    }
}

/// Returns the last segment of a stream, which has the trailers of a gRPC response.
pub const fn last_segment(ending: &Ending) -> Option<&Layer> {
    ending.last_segment.as_ref()
}

/// Returns the message without the layers between `origin` and the one with the status, and the
/// response's secret headers. Returns `None` for a stream.
pub fn into_outline(ending: Ending, origin: Layer) -> Option<(Message, Secrets)> {
    if ending.last_segment.is_some() {
        return None;
    }
    let layers = [origin, ending.deciding?];
    let links = layers.map(Link::Layer).into();
    Some((
        Message { links, interims: Vec::new(), seal: ending.judgement.seal.clone() },
        ending.secrets,
    ))
}
