//! A response that is read from its proof.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::http::Secrets;
use cmtp_codec::inline::{self, BadProof, InlineVerifier, SealedLayers};
use cmtp_codec::{KeyList, Layer, Link, Seal, Verified};
use cmtp_spec::{FieldIndex, Status, Step};
use uuid::Uuid;

use crate::https::call::{HttpsRequest, within};
use crate::https::compare::{Comparison, compare, expected_path};
use crate::https::error::HttpsError;
use crate::https::node::HttpsNode;
use crate::https::url::HttpsUrl;
use crate::message::recorder::Recorder;

/// A response whose status and headers the node has signed. Dropping it ends a stream.
#[derive(Debug)]
pub struct ProvedResponse {
    reader: PartReader,
    /// The first part, until it is read.
    first: Option<ProvedPart>,
    id: Uuid,
    origin: Layer,
    head: Layer,
    secrets: Secrets,
    link: Option<HttpsUrl>,
    comparison: Comparison,
}

/// The layers that one seal adds.
#[derive(Debug)]
#[non_exhaustive]
pub struct ProvedPart {
    /// The layers. The first part begins with the request.
    pub links: Vec<Link>,
    /// The seal.
    pub seal: Seal,
    /// Whether it is the last part.
    pub is_final: bool,
    /// The next bytes of the proof's file.
    pub stored: Bytes,
}

#[derive(Debug)]
struct PartReader {
    node: HttpsNode,
    response: reqwest::Response,
    verifier: InlineVerifier,
    recorder: Option<Recorder>,
}

impl ProvedResponse {
    pub(super) async fn start(
        node: HttpsNode,
        response: reqwest::Response,
        verifier: InlineVerifier,
        request: &HttpsRequest,
        token: &[u8; 16],
    ) -> Result<Self, HttpsError> {
        let mut reader = PartReader { node, response, verifier, recorder: None };
        let first = reader.next(request.patience).await?.ok_or(BadProof::Process)?;
        let layers = || first.links.iter().filter_map(Link::layer);
        let origin = layers().next().ok_or(BadProof::Process)?.clone();
        let serve = layers().find(|it| it.step == Step::SERVE);
        let deciding = layers().rfind(|it| it.status != Status::NONE).filter(|_| first.is_final);
        let head = serve.or(deciding).ok_or(BadProof::Process)?.clone();
        let headers = reader.response.headers();
        // [INL-4] A client passes on only the HTTP headers that the proof names as secret.
        let mut secrets = Secrets::default();
        for name in Secrets::named_by(&head) {
            for value in headers.get_all(name) {
                secrets
                    .push(name, Bytes::copy_from_slice(value.as_bytes()))
                    .map_err(BadProof::from)?;
            }
        }
        let link = headers.get(inline::PROOF_HEADER).and_then(|it| it.to_str().ok());
        let link =
            link.filter(|it| it.starts_with("/.cmtp/")).map(|it| request.url.with_path(it, None));
        let path = expected_path(request, &reader.node, &origin).await;
        let comparison = compare(request, reader.node.api(), path, &origin);
        let recorded = origin.fixed(FieldIndex::MESSAGE_ID).unwrap_or_default();
        let id = Uuid::from_bytes(inline::message_id(token, recorded));
        Ok(Self { reader, first: Some(first), id, origin, head, secrets, link, comparison })
    }

    /// [INL-2] Returns the message ID that the node had to use. No other call has it, so it can name the proof.
    pub const fn id(&self) -> Uuid {
        self.id
    }

    /// Returns the request as the node has recorded it.
    pub const fn origin(&self) -> &Layer {
        &self.origin
    }

    /// Returns the layer with the API's status and headers, or else the one with the node's rejection.
    pub const fn head(&self) -> &Layer {
        &self.head
    }

    /// Returns the response's secret headers. Only TLS protects their values.
    pub const fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// Returns the link to the node's copy of the proof. Nothing signs it.
    pub const fn link(&self) -> Option<&HttpsUrl> {
        self.link.as_ref()
    }

    /// Returns the node's key list.
    pub fn keys(&self) -> Option<&Arc<Verified<KeyList>>> {
        self.reader.verifier.keys()
    }

    /// Returns whether it had its final seal at the start.
    pub fn is_complete(&self) -> bool {
        self.first.as_ref().is_some_and(|it| it.is_final)
    }

    /// [INL-5] Returns the first way in which the recorded request differs from the one that was sent. The response
    /// is then for another request, and must not reach the program. Its proof is still evidence.
    pub fn mismatch(&self) -> Option<&str> {
        self.comparison.mismatch.as_deref()
    }

    /// Returns the names of the request headers that a proxy has added.
    pub fn added_headers(&self) -> &[String] {
        &self.comparison.added
    }

    /// Returns the next part, or `None` after the last. Cancel safe.
    ///
    /// # Errors
    /// [`HttpsError::Lost`] or [`HttpsError::Bad`]. It must not be read afterwards.
    pub async fn next(&mut self) -> Result<Option<ProvedPart>, HttpsError> {
        match self.first.take() {
            Some(first) => Ok(Some(first)),
            None => self.reader.next(None).await,
        }
    }
}

impl ProvedPart {
    /// Returns the pieces of the response's body, none of which is empty.
    pub fn bodies(&self) -> impl Iterator<Item = &Bytes> {
        let layers = self.links.iter().filter_map(Link::layer);
        let of_response = layers.filter(|it| matches!(it.step, Step::SERVE | Step::SEGMENT));
        of_response.filter_map(Layer::data).filter(|data| !data.is_empty())
    }
}

impl PartReader {
    async fn next(&mut self, patience: Option<Duration>) -> Result<Option<ProvedPart>, HttpsError> {
        while !self.verifier.is_over() {
            if let Some(sealed) = self.verifier.next(&self.node.0.key_lists)? {
                return Ok(Some(self.record(sealed)));
            }
            let chunk = within(patience, self.response.chunk()).await??;
            self.verifier
                .push(chunk.ok_or_else(|| HttpsError::Lost("it has no final seal".to_owned()))?);
        }
        Ok(None)
    }

    fn record(&mut self, SealedLayers { links, seal, is_final, .. }: SealedLayers) -> ProvedPart {
        if let (None, Some((Link::Layer(origin), _))) = (&self.recorder, links.first()) {
            self.recorder = Some(Recorder::new(origin));
        }
        let stored = self.recorder.as_mut().map(|recorder| {
            for (link, hash) in &links {
                recorder.link(link);
                recorder.head(*hash);
            }
            if is_final {
                recorder.seal(seal.clone())
            } else {
                recorder.interim(seal.clone())
            }
            recorder.take()
        });
        let links = links.into_iter().map(|it| it.0).collect();
        ProvedPart { links, seal, is_final, stored: stored.unwrap_or_default() }
    }
}
