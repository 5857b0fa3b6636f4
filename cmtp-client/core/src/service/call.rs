//! The input and the result of a handler.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::clock::Micros;
use cmtp_codec::{
    BusRequest, Field, Fqmn, FqmnError, Layer, Name, PublicKey, Verified, refusal_fields,
};
use cmtp_spec::{FieldIndex, LayerFlags, Remedy, Status};
use tokio_util::sync::CancellationToken;

/// A request that the node admitted and the service verified.
#[derive(Debug)]
pub struct Call {
    request: Arc<Verified<BusRequest>>,
    target: Fqmn,
    is_write: bool,
    cancelled: CancellationToken,
}

impl Call {
    pub(crate) fn new(
        request: Arc<Verified<BusRequest>>,
        cancelled: CancellationToken,
    ) -> Result<Self, FqmnError> {
        let target = Fqmn::parse_target(request.target())?;
        let is_write = is_write(&request);
        Ok(Self { request, target, is_write, cancelled })
    }

    /// The caller's public key, as admitted by the node.
    pub fn caller(&self) -> PublicKey {
        self.origin().actor
    }

    /// Whether the caller signed the request. If not, only the node attests to the caller. Writes
    /// are always signed.
    pub fn is_signed(&self) -> bool {
        self.origin().has(LayerFlags::SIGNED)
    }

    /// The message id. Together with [`Call::caller`], it is the idempotency key for effects that
    /// must happen only once.
    pub fn message_id(&self) -> [u8; 16] {
        self.origin().fixed(FieldIndex::MESSAGE_ID).unwrap_or_default()
    }

    /// Whether the request may have an effect, by its opcode.
    pub const fn is_write(&self) -> bool {
        self.is_write
    }

    /// The target, without arguments. If the caller used a name, this is the resolved target.
    pub const fn target(&self) -> &Fqmn {
        &self.target
    }

    /// The arguments, as a JSON array.
    pub fn args(&self) -> Option<&str> {
        self.origin().text(FieldIndex::ARGS)
    }

    /// The body. An absent body is distinct from an empty one.
    pub fn body(&self) -> Option<&Bytes> {
        self.origin().data()
    }

    /// The value of the first field of this name.
    pub fn field(&self, name: &str) -> Option<&Bytes> {
        let mut fields = self.origin().fields();
        fields.find(|field| field.name.as_str() == name).map(|field| &field.value)
    }

    /// The caller's layer, with all fields, the time and the signature.
    pub fn origin(&self) -> &Layer {
        self.request.origin()
    }

    /// The complete request, including the node's layers. It can be stored as evidence.
    pub fn request(&self) -> &Verified<BusRequest> {
        &self.request
    }

    /// The time until the deadline, at which the handler's future is dropped.
    pub fn time_left(&self) -> Duration {
        Micros(self.request.deadline()).time_left()
    }

    /// Returns a future that completes when the request is cancelled or times out.
    ///
    /// The handler's own future is dropped at that point. Use this to stop work that it spawned.
    pub fn cancelled(&self) -> impl Future<Output = ()> + Send + use<> {
        self.cancelled.clone().cancelled_owned()
    }
}

/// A successful response.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The status, from 200 to 399.
    pub status: Status,
    /// The fields. Each is public or private according to its default class.
    pub fields: Vec<Field>,
    /// The body.
    pub body: Option<Bytes>,
}

impl Reply {
    /// Creates a 200 response without fields or a body.
    pub const fn empty() -> Self {
        Self { status: Status::OK, fields: Vec::new(), body: None }
    }

    /// Creates a 200 response with a body and its content type.
    pub fn new(content_type: impl Into<Bytes>, body: impl Into<Bytes>) -> Self {
        let content_type = Field::bytes(FieldIndex::CONTENT_TYPE, content_type);
        Self { fields: vec![content_type], body: Some(body.into()), ..Self::empty() }
    }

    /// Creates a 200 response with a plain-text body.
    pub fn text(text: impl Into<String>) -> Self {
        Self::new("text/plain", text.into())
    }

    /// Creates a 200 response with a JSON body.
    pub fn json(value: &serde_json::Value) -> Self {
        Self::new("application/json", value.to_string())
    }

    /// Sets the status, which must be below 400.
    #[must_use]
    pub const fn with_status(mut self, status: Status) -> Self {
        self.status = status;
        self
    }

    /// Adds a field.
    #[must_use]
    pub fn with_field(mut self, field: Field) -> Self {
        self.fields.push(field);
        self
    }
}

/// An error response from a handler.
///
/// ```
/// # use cmtp_client_core as cmtp_client;
/// use cmtp_client::service::Refusal;
/// use cmtp_spec::Status;
///
/// let refusal = Refusal::new(Status::FORBIDDEN, "this is not your order").without_effect();
/// ```
#[derive(Clone, Debug)]
pub struct Refusal {
    /// The status, from 400 to 599.
    pub status: Status,
    /// A machine-readable next step for the caller.
    pub remedy: Option<Remedy>,
    /// A human-readable message.
    pub detail: String,
    /// Seconds to wait before the same request may be sent again.
    pub retry_after: Option<u64>,
    /// Whether a write is known to have had no effect. If not, the caller is told that the outcome
    /// is unknown.
    pub no_effect: bool,
    /// Additional fields.
    pub fields: Vec<Field>,
}

impl Refusal {
    /// Creates an error with the status's default remedy.
    ///
    /// `detail` should tell the caller what to do, without revealing the service's internals.
    pub fn new(status: Status, detail: impl Into<String>) -> Self {
        Self {
            status,
            remedy: status.remedy(),
            detail: detail.into(),
            retry_after: None,
            no_effect: false,
            fields: Vec::new(),
        }
    }

    /// Marks a write as having had no effect, so that it is safe to retry.
    #[must_use]
    pub const fn without_effect(mut self) -> Self {
        self.no_effect = true;
        self
    }

    /// Sets the delay before a retry, in seconds.
    #[must_use]
    pub const fn after(mut self, seconds: u64) -> Self {
        self.retry_after = Some(seconds);
        self
    }

    /// Converts the error to the fields of its layer.
    pub(crate) fn into_fields(self, is_write: bool) -> Vec<Field> {
        let mut fields = self.fields;
        // Only `no_effect` determines these two fields.
        let effect = [FieldIndex::OUTCOME_UNKNOWN, FieldIndex::NO_EFFECT];
        fields.retain(|field| !effect.map(Name::from).contains(&field.name));
        fields.extend(refusal_fields(self.remedy, self.detail, self.retry_after));
        // [NAT-14] `no-effect` if the write certainly had none, otherwise `outcome-unknown`.
        match (is_write, self.no_effect) {
            (false, _) => {}
            (true, true) => fields.push(Field::flag(FieldIndex::NO_EFFECT)),
            (true, false) => fields.push(Field::flag(FieldIndex::OUTCOME_UNKNOWN)),
        }
        fields
    }
}

/// Whether the request may have an effect, by the opcode that the caller named.
pub(crate) fn is_write(request: &BusRequest) -> bool {
    let target = request.origin().text(FieldIndex::TARGET).unwrap_or_default();
    Fqmn::parse_target(target).is_ok_and(|target| target.is_write())
}
