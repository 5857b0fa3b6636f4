//! Encoding of responses: a serve layer that extends the request's chain, in an envelope.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cmtp_base::clock;
use cmtp_base::entropy::{self, NoEntropy};
use cmtp_codec::{
    BusRequest, DecodeErrorKind, Envelope, Field, KeyId, Layer, SigningKey, Verified,
};
use cmtp_spec::{BusAuth, BusKind, FieldClass, Status, Step};

use super::call::{Refusal, Reply, is_write};
use super::keyring::RouteKeys;

/// Builds the responses of one instance.
#[derive(Debug)]
pub(crate) struct Responder {
    pub(crate) key: Arc<SigningKey>,
    pub(crate) instance: KeyId,
    /// Whether to sign every layer, even if the route does not require it.
    pub(crate) signed: bool,
}

/// An error building a response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResponseError {
    #[error("it can't be a layer: {0}")]
    Layer(#[from] DecodeErrorKind),
    #[error(transparent)]
    Randomness(#[from] NoEntropy),
}

impl Responder {
    /// Returns the status and an envelope of at most `max` bytes. A result that is too large or
    /// invalid is replaced by a 500 error.
    pub(crate) fn build(
        &self,
        request: &Verified<BusRequest>,
        scheme: BusAuth,
        keys: Option<&RouteKeys>,
        result: Result<Reply, Refusal>,
        max: usize,
    ) -> Result<(Status, Bytes), ResponseError> {
        let wrap = |(status, layer)| (status, self.wrap(request, scheme, keys, layer));
        let failed = |detail: String| Err(Refusal::new(Status::INTERNAL_ERROR, detail));
        let detail = match self.layer(request, scheme, result).map(wrap) {
            Ok((status, bytes)) if bytes.len() <= max => return Ok((status, bytes)),
            Ok(_) => "the service's answer is larger than the bus takes".to_owned(),
            Err(error) => format!("the service's answer: {error}"),
        };
        self.layer(request, scheme, failed(detail)).map(wrap)
    }

    /// Builds the serve layer. Returns its status and its frames.
    fn layer(
        &self,
        request: &Verified<BusRequest>,
        scheme: BusAuth,
        result: Result<Reply, Refusal>,
    ) -> Result<(Status, Bytes), ResponseError> {
        let result = match result {
            Ok(reply) if !SUCCESSES.contains(&reply.status.0) => {
                let detail = "the service answered with a status that is no success";
                Err(Refusal::new(Status::INTERNAL_ERROR, detail))
            }
            result => result,
        };
        let (status, fields, body) = match result {
            Ok(reply) => (reply.status, reply.fields, reply.body),
            Err(refusal) => (refusal.status, refusal.into_fields(is_write(request)), None),
        };
        let mut layer = Layer::new(Step::SERVE, self.key.public(), clock::now(), entropy::salt()?);
        layer.status = status;
        for field in fields {
            layer = with_field(layer, field)?;
        }
        if let Some(body) = body {
            layer = layer.with_body(entropy::salt()?, body);
        }
        // [NAT-12] The layer's `prev` is the dispatch layer's hash. A signature covers the
        // resulting hash.
        let mut chain = request.chain();
        if self.signed || scheme == BusAuth::SIGNATURE {
            chain.append_signed(&mut layer, &self.key)?;
        } else {
            chain.append(&layer)?;
        }
        let mut frames = BytesMut::new();
        layer.encode(&mut frames);
        Ok((status, frames.freeze()))
    }

    fn wrap(
        &self,
        request: &Verified<BusRequest>,
        scheme: BusAuth,
        keys: Option<&RouteKeys>,
        payload: Bytes,
    ) -> Bytes {
        let (kind, head, actor) = (BusKind::ANSWER, request.head(), self.key.public());
        let envelope = match (scheme, keys) {
            (BusAuth::MAC, Some(keys)) => {
                Envelope::mac(kind, self.instance, actor, head, payload, &keys.answer_key)
            }
            (BusAuth::NONE, _) => Envelope::open(kind, actor, payload),
            _ => Envelope::sign(kind, KeyId::ZERO, head, payload, &self.key),
        };
        envelope.to_bytes()
    }
}

fn with_field(layer: Layer, field: Field) -> Result<Layer, ResponseError> {
    Ok(match field.name.default_class() {
        FieldClass::Public => layer.with_public(field),
        FieldClass::Private => layer.with_private(entropy::salt()?, field),
    })
}

const SUCCESSES: std::ops::Range<u16> = Status::OK.0..Status::BAD_REQUEST.0;
