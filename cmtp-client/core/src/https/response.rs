//! A response that is read from its proof.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::clock;
use cmtp_codec::http::Secrets;
use cmtp_codec::inline::{self, BadProof, InlineVerifier, SealedLayers};
use cmtp_codec::{KeyList, Layer, Link, Seal, Verified};
use cmtp_spec::{FieldIndex, SECOND, Status, Step, limits};
use cmtp_view::value;
use uuid::Uuid;

use crate::https::call::{HttpsRequest, within};
use crate::https::compare::{Comparison, compare, expected_path};
use crate::https::error::HttpsError;
use crate::https::node::{HttpsNode, OUTDATED};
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
    clock_warning: Option<String>,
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
    /// The next bytes of the proof's file. Empty without [`HttpsRequest::is_recorded`].
    pub stored: Bytes,
}

#[derive(Debug)]
struct PartReader {
    node: HttpsNode,
    response: reqwest::Response,
    verifier: InlineVerifier,
    is_recorded: bool,
    recorder: Option<Recorder>,
    has_first_seal: bool,
    /// The objection of another key list to the first seal.
    conflict: Option<BadProof>,
}

impl ProvedResponse {
    pub(super) async fn start(
        node: HttpsNode,
        response: reqwest::Response,
        verifier: InlineVerifier,
        request: &HttpsRequest,
        token: &[u8; 16],
        sent_at: u64,
    ) -> Result<Self, HttpsError> {
        let mut reader = PartReader {
            node,
            response,
            verifier,
            is_recorded: request.is_recorded,
            recorder: None,
            has_first_seal: false,
            conflict: None,
        };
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
        let sealed = first.seal.receipt.as_ref().map(|it| it.statement.time);
        let clock_warning =
            [origin.time].into_iter().chain(sealed).find_map(|it| date_warning(it, sent_at));
        Ok(Self {
            reader,
            first: Some(first),
            id,
            origin,
            head,
            secrets,
            link,
            comparison,
            clock_warning,
        })
    }

    /// Returns the reason that the response must not reach the program.
    pub(super) fn objection(&self) -> Option<String> {
        let mismatch =
            self.mismatch().map(|cause| format!("the node has got another request: {cause}"));
        let conflict = self.reader.conflict.as_ref();
        mismatch.or(conflict.map(|cause| match cause {
            BadProof::RevokedNode => format!("the response is rejected, because {cause}"),
            _ => format!("the response is rejected, because {cause}: {OUTDATED}"),
        }))
    }

    /// [INL-12] Returns a warning if the proof's date is not that of the call, by this machine's clock.
    pub fn clock_warning(&self) -> Option<&str> {
        self.clock_warning.as_deref()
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

    /// [INL-5] Returns the first way in which the recorded request differs from the one that was sent. Only the
    /// response in [`HttpsError::Unusable`] has one.
    pub(crate) fn mismatch(&self) -> Option<&str> {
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
                self.check_other_lists(&sealed.seal)?;
                return Ok(Some(self.record(sealed)));
            }
            let chunk = within(patience, self.response.chunk()).await??;
            self.verifier
                .push(chunk.ok_or_else(|| HttpsError::Lost("it has no final seal".to_owned()))?);
        }
        Ok(None)
    }

    /// An objection to the first seal leaves the proof readable, because the API has acted by then.
    fn check_other_lists(&mut self, seal: &Seal) -> Result<(), BadProof> {
        let lists = &self.node.0.key_lists;
        let own = self.verifier.keys();
        let objection = own.and_then(|own| lists.objection(seal, own));
        if std::mem::replace(&mut self.has_first_seal, true) {
            return objection.filter(|_| self.conflict.is_none()).map_or(Ok(()), Err);
        }
        if objection.is_some() || lists.outdated.read().is_some() {
            *lists.outdated.write() = own.filter(|_| objection.is_some()).cloned();
        }
        self.conflict = objection;
        Ok(())
    }

    fn record(&mut self, SealedLayers { links, seal, is_final, .. }: SealedLayers) -> ProvedPart {
        if let (None, Some((Link::Layer(origin), _))) = (&self.recorder, links.first())
            && self.is_recorded
        {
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

/// Returns a warning unless `time` lies between `sent_at` and now. The nonce shows that the proof is new.
fn date_warning(time: u64, sent_at: u64) -> Option<String> {
    let skew = limits::CLOCK_SKEW_MAX * SECOND;
    let now = clock::now();
    (time.saturating_add(skew) < sent_at || time > now + skew).then(|| {
        format!(
            "the proof is dated {}, but this machine's time is {}; if that is right, ask the node's operator to \
             correct its clock",
            value::time(time),
            value::time(now)
        )
    })
}
