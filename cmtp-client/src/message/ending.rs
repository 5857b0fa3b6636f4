//! How an answer ended.

use cmtp_codec::{Field, Judgement, Layer, Receipt, Verdict, Verified};
use cmtp_spec::{FieldIndex, Retry, Status, Step};

use crate::message::answer::{Answer, StatusDetails, is_success};

/// The end of a streamed answer, verified as an [`Answer`] is. It holds the layer that decided the status and the seal;
/// all layers only where they were kept.
#[derive(Debug)]
pub struct Ending {
    judgement: Verified<Judgement>,
    deciding: Option<Layer>,
    /// The layer that says that the stream was cut.
    cut: Option<Layer>,
}

impl Ending {
    pub(crate) const fn new(judgement: Verified<Judgement>, deciding: Option<Layer>) -> Self {
        Self { judgement, deciding, cut: None }
    }

    /// Notes the layer of the answer that cut it, where there was one.
    pub(crate) fn with_cut(self, cut: Option<Layer>) -> Self {
        Self { cut, ..self }
    }

    /// The status of the message.
    pub fn status(&self) -> Status {
        self.judgement.status
    }

    /// Whether the status is below 400.
    pub fn is_success(&self) -> bool {
        is_success(self.status())
    }

    /// Whether the stream ended before the service had said all: its token ran out, its node stopped, the service broke off.
    /// What came until then is the node's word all the same, and the status is the one that it began with.
    pub const fn is_cut(&self) -> bool {
        self.cut.is_some()
    }

    /// Why it was cut, a sentence for a person; `None` where it was not, or the node does not say.
    pub fn cut_because(&self) -> Option<&str> {
        self.cut.as_ref()?.text(FieldIndex::DETAIL)
    }

    /// The step that refused; `None` where the answer is no refusal: as [`Answer::refused_at`].
    pub fn refused_at(&self) -> Option<Step> {
        self.status_details().refused_at()
    }

    /// Whether the node did not accept the token, or misses one.
    pub(crate) fn is_about_token(&self) -> bool {
        // [QUI-11] Only the node's own admit layer, which is layer 1, speaks of tokens.
        self.refused_at() == Some(Step::ADMIT)
            && self.layers() == 2
            && [Status::IDENTITY_REQUIRED, Status::TOKEN_INVALID].contains(&self.status())
    }

    /// The fields of the layer that decided the status.
    pub fn fields(&self) -> impl Iterator<Item = &Field> {
        self.status_details().fields()
    }

    /// The word that tells a program what to do next: that of the refusal, or the status's own.
    pub fn remedy(&self) -> Option<&str> {
        self.status_details().remedy()
    }

    /// A refusal's sentence for a person.
    pub fn detail(&self) -> Option<&str> {
        self.status_details().detail()
    }

    /// Seconds after which to try again, where the node said so.
    pub fn retry_after(&self) -> Option<u64> {
        self.status_details().retry_after()
    }

    /// Whether and how the request may be sent again.
    pub fn retry(&self) -> Retry {
        if self.judgement.seal.recorded { Retry::Never } else { self.status_details().retry() }
    }

    /// Whether a write may have had its effect although this is a refusal: the node says that it can't know.
    pub fn is_outcome_unknown(&self) -> bool {
        self.status_details().is_outcome_unknown()
    }

    /// What the message proves: only a refusal before a token was accepted is not authentic.
    pub fn verdict(&self) -> Verdict {
        self.judgement.verdict
    }

    /// The number of layers, the origin counted.
    pub fn layers(&self) -> u32 {
        self.judgement.layers
    }

    /// The node's promise over the whole message; none with a refusal before a token was accepted.
    pub fn receipt(&self) -> Option<&Receipt> {
        self.judgement.seal.receipt.as_ref()
    }

    /// The whole answer, where it was kept: [`crate::Streaming::keeping`].
    pub fn into_answer(self) -> Option<Answer> {
        self.judgement.into_replay().map(Answer::new)
    }

    /// The layer with the status and the fields of the response.
    pub(crate) const fn deciding(&self) -> Option<&Layer> {
        self.deciding.as_ref()
    }

    fn status_details(&self) -> StatusDetails<'_> {
        StatusDetails { status: self.status(), layer: self.deciding.as_ref() }
    }
}
