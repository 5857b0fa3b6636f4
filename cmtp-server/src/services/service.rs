//! The interface that all services share.

use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::{BusAnswer, Chain, Digest, Field, Fqmn, Layer, PublicKey, Verified};
pub use cmtp_spec::BusAuth;
use cmtp_spec::{FieldIndex, Status, Step};
pub use futures::future::BoxFuture;
use futures::stream::BoxStream;

pub use crate::refusal::Refusal;

/// Answers requests that were admitted.
///
/// A service is asked only after the caller was authenticated and the target authorised. It may be asked for several
/// requests at a time. It has to answer by the call's deadline, and is dropped (its future, at an await point) when the
/// deadline passes or the caller goes away; what it began outside by then is its own to finish.
///
/// What it returns becomes the serve layer as it is, so it must not promise what did not happen.
pub trait Service: Send + Sync {
    /// Answers one request, or refuses it.
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>>;

    /// How it is reached where that is outside of the node's process; the node then appends a dispatch layer.
    fn bus_auth(&self) -> BusAuth;

    /// A sentence for who asks the node what there is to call: what it answers, and with which arguments.
    fn about(&self) -> &str {
        ""
    }
}

/// An admitted request.
#[derive(Debug)]
pub struct Call<'a> {
    /// Who asks, by the key that the token names.
    pub caller: PublicKey,
    /// The `jti` of that token.
    pub token_id: &'a str,
    /// The target that the request's own became, without arguments.
    pub target: &'a Fqmn,
    /// The caller's layer: fields, arguments and body.
    pub origin: &'a Layer,
    /// The hash of that layer.
    pub origin_hash: Digest,
    /// Where a bus takes the request; empty for a service in the process.
    pub subject: &'a str,
    /// Time left to answer.
    pub time_left: Duration,
    /// What a layered service gets; nothing for others.
    pub dispatched: Option<&'a Dispatched>,
}

/// A request up to its dispatch layer.
#[derive(Debug)]
pub struct Dispatched {
    /// The frames of all layers.
    pub frames: Bytes,
    /// Their chain, which the service's layer continues.
    pub chain: Chain,
}

impl Call<'_> {
    /// The arguments as JSON text.
    pub fn args(&self) -> Option<&str> {
        self.origin.text(FieldIndex::ARGS)
    }
}

/// An answer.
pub struct Reply {
    /// 200 to 399.
    pub status: Status,
    /// Fields, each for the list that its class names.
    pub fields: Vec<Field>,
    /// The body.
    pub body: Option<Bytes>,
    /// What is to be done once the journal holds the answer to a write.
    pub effect: Option<Effect>,
    /// What follows the body, as it comes: the answer is streamed then.
    pub segments: Option<Segments>,
    /// The service's own layer, in place of all of these.
    pub served: Option<Box<Served>>,
}

/// The layer of a layered service: it continues its request, and comes from an actor that the route pins.
#[derive(Debug)]
pub struct Served {
    pub(crate) answer: Verified<BusAnswer>,
    /// With the layer.
    pub(crate) chain: Chain,
}

/// Bytes of a streamed answer as they come; an error breaks the stream off. Dropping it tells the service.
pub type Segments = BoxStream<'static, Result<Bytes, Refusal>>;

/// The effect of a write on the node itself, held back until the write is durable.
///
/// Dropped without being applied, it never happened.
pub struct Effect(Box<dyn FnOnce() + Send>);

impl Effect {
    /// An effect that `apply` brings about; it must not fail.
    pub fn new(apply: impl FnOnce() + Send + 'static) -> Self {
        Self(Box::new(apply))
    }

    pub(crate) fn apply(self) {
        (self.0)();
    }
}

impl Reply {
    /// No field and no body.
    pub const fn empty(status: Status) -> Self {
        Self { status, fields: Vec::new(), body: None, effect: None, segments: None, served: None }
    }

    /// A stream of text.
    pub(crate) fn lines(segments: Segments) -> Self {
        Self {
            fields: vec![Field::bytes(FieldIndex::CONTENT_TYPE, "text/plain")],
            segments: Some(segments),
            ..Self::empty(Status::OK)
        }
    }

    /// The layer of a layered service; its status, fields and body are in it.
    pub(crate) fn served(answer: Verified<BusAnswer>, chain: Chain) -> Self {
        let served = Served { answer, chain };
        Self { served: Some(Box::new(served)), ..Self::empty(Status::NONE) }
    }

    /// What of it can't stand in a serve layer that the node makes.
    pub(crate) fn fault(&self) -> Option<Refusal> {
        if self.served.is_some() {
            return None;
        }
        let status = self.status;
        let detail = if status < Status::OK || status >= Status::BAD_REQUEST {
            format!("the service answers with status {}, which is no answer", status.0)
        } else {
            let field = self.fields.iter().find(|field| !is_for_service(field))?;
            format!("the service sets the field {}, which is the node's", field.name)
        };
        Some(Refusal::new(Status::BAD_SERVICE_ANSWER, detail))
    }

    /// Where a service refuses by its own layer: whether that says that a write had no effect.
    pub(crate) fn refused(&self) -> Option<bool> {
        let layer = self.served.as_ref()?.answer.layer();
        layer.refuses().then(|| layer.value(FieldIndex::NO_EFFECT).is_some())
    }

    /// The body, whoever made the layer.
    pub(crate) fn data(&self) -> Option<&Bytes> {
        let served = self.served.as_ref().and_then(|served| served.answer.layer().data());
        served.or(self.body.as_ref())
    }

    /// Bytes of the body.
    pub(crate) fn size(&self) -> usize {
        self.data().map_or(0, Bytes::len)
    }

    /// Status 200 with a body of this type.
    pub fn ok(content_type: &'static str, body: impl Into<Bytes>) -> Self {
        Self {
            fields: vec![Field::bytes(FieldIndex::CONTENT_TYPE, content_type)],
            body: Some(body.into()),
            ..Self::empty(Status::OK)
        }
    }
}

/// Whether a service may have the node say this field for it.
pub(crate) fn is_for_service(field: &Field) -> bool {
    // [NAT-3] What came of a write the node says.
    let effect = [FieldIndex::OUTCOME_UNKNOWN, FieldIndex::NO_EFFECT].map(Some);
    field.counts_in(Step::SERVE) && !effect.contains(&field.name.index())
}

/// The arguments, none where there is no text.
pub(crate) fn arguments(text: Option<&str>) -> Result<Vec<serde_json::Value>, Refusal> {
    let bad = |error| Refusal::new(Status::BAD_REQUEST, format!("arguments: {error}"));
    text.map(serde_json::from_str).transpose().map(Option::unwrap_or_default).map_err(bad)
}

/// The argument at a place, a number or the text of one; `None` where there are fewer.
pub(crate) fn number(args: &[serde_json::Value], at: usize) -> Result<Option<u64>, Refusal> {
    let Some(value) = args.get(at) else { return Ok(None) };
    let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    let bad = || format!("argument {}: expected a number", at + 1);
    number.map(Some).ok_or_else(|| Refusal::new(Status::BAD_REQUEST, bad()))
}
