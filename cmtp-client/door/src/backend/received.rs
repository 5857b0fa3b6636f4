//! A node's response in the form that the HTTP mapping needs, from either kind of node.

use bytes::Bytes;
use cmtp_client_core::in_process::{CutCause, JournalIndex};
use cmtp_client_core::message::ending;
use cmtp_client_core::message::response::ResponseView;
use cmtp_client_core::{Answer, Streaming};
use cmtp_codec::http::{Attribution, Secrets};
use cmtp_codec::{Layer, Message};
use cmtp_spec::{FieldIndex, LayerFlags};
use cmtp_view::has_secret;

use crate::backend::https_stream::HttpsStream;
use crate::backend::local::{LocalResponse, LocalStream, SecretSides};
use crate::backend::recording::{Recorded, Recording};
use crate::backend::relay::NodeResponse;
use crate::problem::Problem;

/// A response whose head may be forwarded.
pub(crate) enum Received {
    Complete(Complete, ReceivedProof),
    Streamed(Chunks, Recording),
}

/// A response with its final seal.
pub(crate) enum Complete {
    Remote(Box<Answer>),
    /// It has only the layers that the HTTP response needs. The index is that of a local node's journal.
    Outline(Box<(Message, Secrets)>, Option<JournalIndex>),
}

/// The proof of a complete response.
pub(crate) enum ReceivedProof {
    /// The exchange in stored form, if the gateway stores exchanges. In the node, it is the frames for the user.
    Whole(Bytes),
    /// The proof of a duplex call, which was written as it arrived.
    Written(Recorded),
}

/// A streamed response. Dropping it cancels the request.
pub(crate) enum Chunks {
    Remote(Box<Streaming>),
    Local(Box<LocalStream>),
    Https(Box<HttpsStream>),
}

/// The end of a stream that has its final seal.
pub(crate) struct StreamEnd {
    pub(crate) last_segment: Option<Layer>,
}

impl Received {
    pub(crate) fn journal_index(&self) -> Option<JournalIndex> {
        match self {
            Self::Complete(Complete::Outline(_, index), _) => *index,
            Self::Streamed(Chunks::Local(stream), _) => stream.index,
            _ => None,
        }
    }

    pub(crate) fn secret_sides(&self, origin: &Layer) -> SecretSides {
        let serve = match self {
            Self::Complete(complete, _) => complete.view().serve_layer(),
            Self::Streamed(chunks, _) => chunks.head().ok(),
        };
        SecretSides { request: has_secret(origin), response: serve.is_some_and(has_secret) }
    }

    /// [DOR-34] Returns the user that the API has named to a node in this process.
    pub(crate) fn identified_user(&self) -> Option<String> {
        let serve = match self {
            Self::Complete(complete @ Complete::Outline(..), _) => complete.view().serve_layer(),
            Self::Streamed(Chunks::Local(stream), _) => stream.head.as_ref(),
            _ => None,
        };
        Attribution::identified_in(serve?)
    }
}

impl From<NodeResponse> for Received {
    fn from(response: NodeResponse) -> Self {
        match response {
            NodeResponse::Complete { answer, stored } => {
                Self::Complete(Complete::Remote(answer), ReceivedProof::Whole(stored))
            }
            NodeResponse::Streamed(streaming) => {
                Self::Streamed(Chunks::Remote(streaming), Recording::default())
            }
        }
    }
}

impl From<LocalResponse> for Received {
    fn from(response: LocalResponse) -> Self {
        match response {
            LocalResponse::Complete(outline, index, frames) => {
                Self::Complete(Complete::Outline(outline, index), ReceivedProof::Whole(frames))
            }
            LocalResponse::Streamed(stream) => {
                Self::Streamed(Chunks::Local(stream), Recording::default())
            }
        }
    }
}

impl Complete {
    pub(crate) fn view(&self) -> ResponseView<'_> {
        match self {
            Self::Remote(answer) => answer.view(),
            Self::Outline(outline, _) => ResponseView {
                message: &outline.0,
                secrets: &outline.1,
                has_unknown_attempt: false,
            },
        }
    }
}

impl Chunks {
    /// Returns the layer with the status and the headers.
    pub(crate) fn head(&self) -> Result<&Layer, Problem> {
        let head = match self {
            Self::Remote(streaming) => streaming.deciding(),
            Self::Local(stream) => stream.head.as_ref(),
            Self::Https(stream) => Some(stream.response.head()),
        };
        head.ok_or_else(|| Problem::bad_gateway("the node streams a response without a status"))
    }

    pub(crate) fn secrets(&self) -> Vec<(&str, &Bytes)> {
        match self {
            Self::Remote(streaming) => streaming.secrets().collect(),
            Self::Local(stream) => {
                stream.head.iter().flat_map(|head| stream.secrets.of_layer(head)).collect()
            }
            Self::Https(stream) => stream.response.secrets().iter().collect(),
        }
    }

    /// Returns the length that the service announced for the body.
    pub(crate) fn announced_length(&self) -> Option<u64> {
        if self.is_framed() {
            return None;
        }
        announced_length(self.head().ok()?)
    }

    /// Returns whether its bytes are frames, which say themselves that a stream was cut.
    pub(crate) fn is_framed(&self) -> bool {
        matches!(self, Self::Local(stream) if stream.is_framed())
    }

    /// Returns the next sealed bytes, which may be empty, or `None` after the final seal. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, String> {
        match self {
            Self::Remote(streaming) => streaming.next_sealed().await.map_err(|it| it.to_string()),
            Self::Local(stream) => stream.next().await.map_err(|error| error.to_string()),
            Self::Https(stream) => stream.next().await,
        }
    }

    /// Returns the place for the reason of a stop, if the node can take one.
    pub(crate) fn cut_cause(&self) -> Option<&CutCause> {
        match self {
            Self::Remote(_) | Self::Https(_) => None,
            Self::Local(stream) => Some(&stream.cut_cause),
        }
    }

    /// Asks the node to end the stream with a final seal.
    pub(crate) fn stop(&self) {
        match self {
            Self::Remote(streaming) => streaming.stop(),
            Self::Local(stream) => stream.stop.cancel(),
            Self::Https(stream) => stream.stop.cancel(),
        }
    }

    /// Returns the next bytes of the stored form, if the gateway stores the exchange.
    pub(crate) fn take_recorded(&mut self) -> Bytes {
        match self {
            Self::Remote(streaming) => streaming.take_recorded(),
            Self::Local(_) => Bytes::new(),
            Self::Https(stream) => stream.take_recorded(),
        }
    }

    /// Returns the end of a stream that has been read.
    pub(crate) async fn finish(self) -> Option<StreamEnd> {
        let last_segment = match self {
            Self::Remote(streaming) => {
                ending::last_segment(&streaming.finish().await.ok()?).cloned()
            }
            Self::Local(stream) => stream.last_segment,
            Self::Https(stream) => stream.last_segment,
        };
        Some(StreamEnd { last_segment })
    }
}

impl StreamEnd {
    pub(crate) fn is_cut(&self) -> bool {
        self.last_segment.as_ref().is_some_and(|layer| layer.has(LayerFlags::CUT))
    }

    pub(crate) fn cut_because(&self) -> Option<&str> {
        if !self.is_cut() {
            return None;
        }
        self.last_segment.as_ref()?.text(FieldIndex::DETAIL)
    }
}

/// Returns the length that a service has announced in the serve layer of a stream.
pub(crate) fn announced_length(head: &Layer) -> Option<u64> {
    head.literal("http-content-length")?.parse().ok()
}
