//! The interface between the node and a service, without any service of its own.

pub mod adapter;
pub mod configured_names;
mod custom;
pub mod fields;
pub mod input;
pub mod order;
pub mod plan;

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::{BusAnswer, Chain, Digest, Field, Fqmn, Layer, PublicKey, Verified};
pub use cmtp_server_store::refusal::Refusal;
pub use cmtp_spec::BusAuth;
use cmtp_spec::{FieldIndex, Status, Step};
pub use futures::future::BoxFuture;
use futures::stream::BoxStream;

use crate::access::token::PEER_TOKEN;
pub use crate::service::custom::{BUILT_IN_SERVICES, Services, custom_service, service_names};

/// A handler for admitted requests.
///
/// The node calls a service only after it has authenticated the caller and authorized the target.
/// Calls may run concurrently. The service must respond within [`Call::time_left`]. If the deadline
/// passes or the caller disconnects, the node drops the future at an await point, and the service
/// is responsible for finishing any external work that it has started.
///
/// The reply becomes the serve layer unchanged, so it must not report anything that did not happen.
pub trait Service: Send + Sync {
    /// Handles one request, and returns a reply or an error.
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>>;

    /// Returns how the service is reached. If it is outside the node's process, the node appends a
    /// dispatch layer. Default: inside the process.
    fn bus_auth(&self) -> BusAuth {
        BusAuth::LOCAL
    }

    /// Returns a one-sentence description for the node's list of targets: what the service returns,
    /// and which arguments it accepts.
    fn about(&self) -> &str {
        ""
    }
}

/// An admitted request.
#[derive(Debug)]
pub struct Call<'a> {
    /// The caller's public key, as named in the token.
    pub caller: PublicKey,
    /// The `jti` of that token. For a forwarded request, `peer.` and the key of the [peer](Call::peer).
    pub token_id: &'a str,
    /// The resolved target, without arguments.
    pub target: &'a Fqmn,
    /// The caller's layer: fields, arguments and body.
    pub origin: &'a Layer,
    /// The hash of that layer.
    pub origin_hash: Digest,
    /// The subject that the request is dispatched to, or empty for an in-process service.
    pub subject: &'a str,
    /// Time left until the response is due.
    pub time_left: Duration,
    /// The request's layers for a layered service, or `None` for other services.
    pub dispatched: Option<&'a Dispatched>,
}

/// A request up to its dispatch layer.
#[derive(Debug)]
pub struct Dispatched {
    /// The frames of all layers.
    pub frames: Bytes,
    /// The chain of those layers, which the service's layer continues.
    pub chain: Chain,
}

impl Call<'_> {
    /// Returns the DID of the node that forwarded the request, if one did. The caller then has no
    /// session with this node.
    pub fn peer(&self) -> Option<PublicKey> {
        PublicKey::from_multibase(self.token_id.strip_prefix(PEER_TOKEN)?).ok()
    }

    /// Returns the arguments as JSON text.
    pub fn args(&self) -> Option<&str> {
        self.origin.text(FieldIndex::ARGS)
    }
}

/// A service's response to a request.
pub struct Reply {
    /// The status, from 200 to 399.
    pub status: Status,
    /// Response fields. Each goes into the field list that its class specifies.
    pub fields: Vec<Field>,
    /// The body.
    pub body: Option<Bytes>,
    /// A stream that follows the body. Setting it makes this a streamed response.
    pub segments: Option<Segments>,
    /// The layer of a layered service, which replaces all of the fields above.
    pub served: Option<Box<Served>>,
}

/// The layer of a layered service. It continues the request's chain and comes from an actor that
/// the route pins.
#[derive(Debug)]
pub struct Served {
    pub(crate) answer: Verified<BusAnswer>,
    /// The chain, including this layer.
    pub(crate) chain: Chain,
}

/// The bytes of a streamed response. An error aborts the stream. Dropping the stream signals
/// cancellation to the service.
pub type Segments = BoxStream<'static, Result<Bytes, Refusal>>;

impl Reply {
    /// Creates a reply without fields or body.
    pub const fn empty(status: Status) -> Self {
        Self { status, fields: Vec::new(), body: None, segments: None, served: None }
    }

    /// Wraps the layer of a layered service, which contains its own status, fields and body.
    pub(crate) fn served(answer: Verified<BusAnswer>, chain: Chain) -> Self {
        let served = Served { answer, chain };
        Self { served: Some(Box::new(served)), ..Self::empty(Status::NONE) }
    }

    /// If a layered service rejected the request, returns whether its layer says that the write had
    /// no effect. Otherwise returns `None`.
    pub(crate) fn refused(&self) -> Option<bool> {
        let layer = self.served.as_ref()?.answer.layer();
        layer.refuses().then(|| layer.value(FieldIndex::NO_EFFECT).is_some())
    }

    /// Returns the body, from the service's own layer if there is one.
    pub(crate) fn data(&self) -> Option<&Bytes> {
        let served = self.served.as_ref().and_then(|served| served.answer.layer().data());
        served.or(self.body.as_ref())
    }

    /// Returns the size of the body in bytes.
    pub(crate) fn size(&self) -> usize {
        self.data().map_or(0, Bytes::len)
    }

    /// Creates a reply with status 200 and a body of the given content type.
    pub fn ok(content_type: &'static str, body: impl Into<Bytes>) -> Self {
        Self {
            fields: vec![Field::bytes(FieldIndex::CONTENT_TYPE, content_type)],
            body: Some(body.into()),
            ..Self::empty(Status::OK)
        }
    }
}

/// Boxes the future that `make` returns. `Box::pin` would build it on the stack, and then copy all of its states.
pub fn boxed<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}

/// Creates a streamed `text/plain` reply.
pub fn lines_reply(segments: Segments) -> Reply {
    Reply {
        fields: vec![Field::bytes(FieldIndex::CONTENT_TYPE, "text/plain")],
        segments: Some(segments),
        ..Reply::empty(Status::OK)
    }
}

/// Returns an error if the status or a field is not allowed in a serve layer that the node
/// builds.
pub fn check_reply(reply: Reply) -> Result<Reply, Refusal> {
    if reply.served.is_some() {
        return Ok(reply);
    }
    let status = reply.status;
    let detail = if status < Status::OK || status >= Status::BAD_REQUEST {
        format!("the service responded with the invalid status {}", status.0)
    } else {
        let Some(field) = reply.fields.iter().find(|field| !is_for_service(field)) else {
            return Ok(reply);
        };
        format!("the service set the field {}, which is reserved for the node", field.name)
    };
    Err(Refusal::bad_response(detail))
}

/// Whether a service may set this field in a serve layer that the node builds.
pub(crate) fn is_for_service(field: &Field) -> bool {
    // [NAT-3] Only the node reports whether a write had an effect.
    let effect = [FieldIndex::OUTCOME_UNKNOWN, FieldIndex::NO_EFFECT].map(Some);
    field.counts_in(Step::SERVE) && !effect.contains(&field.name.index())
}

/// Parses the arguments as a JSON array. Missing arguments give an empty list.
pub fn arguments(text: Option<&str>) -> Result<Vec<serde_json::Value>, Refusal> {
    let bad = |error| Refusal::bad_request(format!("arguments: {error}"));
    text.map(serde_json::from_str).transpose().map(Option::unwrap_or_default).map_err(bad)
}

/// Parses the argument at index `at` as a number or a numeric string. Returns `None` if there is no
/// such argument.
pub fn number(args: &[serde_json::Value], at: usize) -> Result<Option<u64>, Refusal> {
    let Some(value) = args.get(at) else { return Ok(None) };
    let number = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    let bad = || format!("argument {}: expected a number", at + 1);
    number.map(Some).ok_or_else(|| Refusal::bad_request(bad()))
}
