//! Errors as a peer sees them: `cmtp-spec/spec/08-statuses.md`.

mod call_end;

use bytes::Bytes;
use cmtp_codec::{Field, Layer, Salt, refusal_fields};
use cmtp_spec::{EntryFlags, FieldClass, FieldIndex, LayerFlags, Remedy, Status, limits, remedies};

pub use self::call_end::CallEnd;

/// An error response: a status of 400 or above, a remedy and a message.
///
/// No other information about a failure leaves the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The status.
    pub status: Status,
    /// The action that a client program should take next.
    pub remedy: Option<Remedy>,
    /// A human-readable message.
    pub detail: String,
    /// Seconds to wait before the same bytes may be sent again.
    pub retry_after: Option<u64>,
    /// Whether a write certainly had no effect. Reported if the message has a dispatch layer.
    pub no_effect: bool,
    /// [HTP-18] With a 405, the methods that the path accepts, as in the header `Allow`.
    pub allow: Option<String>,
    /// The service's own error response, if any.
    #[doc(hidden)]
    pub service_response: Option<Box<ServiceResponse>>,
}

/// The headers and body of a service's error response, each with its hash salt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceResponse {
    /// [NAT-4] The code of a micro error on a target route.
    pub public_code: Option<Field>,
    pub fields: Vec<(Salt, Field)>,
    pub body: Option<(Salt, Bytes)>,
}

impl Refusal {
    /// Creates an error with the default remedy of `status`.
    pub fn new(status: Status, detail: impl Into<String>) -> Self {
        Self {
            status,
            remedy: status.remedy(),
            detail: detail.into(),
            retry_after: None,
            no_effect: false,
            allow: None,
            service_response: None,
        }
    }

    /// Marks a write as certainly having had no effect.
    #[must_use]
    pub const fn without_effect(mut self) -> Self {
        self.no_effect = true;
        self
    }

    /// Sets the number of seconds to wait before a retry.
    #[must_use]
    pub const fn after(mut self, seconds: u64) -> Self {
        self.retry_after = Some(seconds);
        self
    }

    /// Adds this error to `layer`, the layer of the step that rejects the request.
    pub fn mark(&self, layer: Layer) -> Layer {
        let fields = refusal_fields(self.remedy, shortened(&self.detail), self.retry_after);
        let allow = self.allow.clone().and_then(|it| Field::new("allow", it).ok());
        let layer = fields.chain(allow).fold(layer.with_status(self.status), Layer::with_public);
        match &self.service_response {
            Some(service_response) => service_response.add_to(layer),
            None => layer,
        }
    }
}

#[doc(hidden)]
impl Refusal {
    pub fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(Status::BAD_REQUEST, detail)
    }

    pub fn forbidden(detail: impl Into<String>) -> Self {
        Self::new(Status::FORBIDDEN, detail)
    }

    pub fn not_found(detail: impl Into<String>) -> Self {
        Self::new(Status::NOT_FOUND, detail)
    }

    pub fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(Status::UNAVAILABLE, detail)
    }

    pub fn bad_response(detail: impl Into<String>) -> Self {
        Self::new(Status::BAD_SERVICE_ANSWER, detail)
    }

    pub fn internal(detail: impl Into<String>) -> Self {
        Self::new(Status::INTERNAL_ERROR, detail)
    }

    /// Replaces the remedy.
    #[must_use]
    pub const fn with_remedy(mut self, remedy: Remedy) -> Self {
        self.remedy = Some(remedy);
        self
    }
}

impl ServiceResponse {
    fn add_to(&self, layer: Layer) -> Layer {
        let layer = self.public_code.iter().cloned().fold(layer, Layer::with_public);
        let layer = self.fields.iter().cloned().fold(layer, |layer, (salt, field)| {
            match field.name.default_class() {
                FieldClass::Public => layer.with_public(field),
                FieldClass::Private => layer.with_private(salt, field),
            }
        });
        match &self.body {
            Some((salt, body)) => layer.with_body(*salt, body.clone()),
            None => layer,
        }
    }
}

/// [NAT-5] Returns the error for a service that has not responded by the deadline.
pub fn deadline_exceeded() -> Refusal {
    CallEnd::Late.refusal(DEADLINE_EXCEEDED, false)
}

/// Returns the error for a response whose headers do not fit in a layer.
pub fn headers_too_large() -> Refusal {
    Refusal::bad_response(
        "the response's headers exceed the size of a layer: about 110 headers, or 60 KiB",
    )
}

/// Returns the error for a request body above its route's limit of `max` bytes.
pub fn upload_too_large(max: u64) -> Refusal {
    let detail =
        format!("the body exceeds {max} bytes; the route's upload-max can raise this limit");
    Refusal::new(Status::BODY_TOO_LARGE, detail)
}

/// Marks `layer` as the last of a write that failed at or after dispatch and was not committed.
pub fn mark_dispatched(layer: Layer, refusal: &Refusal) -> Layer {
    if refusal.no_effect {
        return refusal.mark(layer).with_public(Field::flag(FieldIndex::NO_EFFECT));
    }
    // [NAT-37] Nothing may invite a retry of a write that may have run.
    let refusal = Refusal { retry_after: None, ..refusal.clone() };
    let refusal = refusal.with_remedy(remedies::LOOK_BEFORE_RETRY);
    refusal.mark(layer).with_public(Field::flag(FieldIndex::OUTCOME_UNKNOWN))
}

/// [HTP-23] Marks a segment as the last layer of a write whose streamed response ended early.
/// Returns it with the flags for its entry.
pub fn mark_cut_write(segment: Layer, cause: &str) -> (Layer, EntryFlags) {
    let refusal = Refusal::new(Status::BAD_SERVICE_ANSWER, cause);
    let flags = EntryFlags(EntryFlags::CUT.0 | EntryFlags::OUTCOME_UNKNOWN.0);
    (mark_dispatched(segment.with_flag(LayerFlags::CUT), &refusal), flags)
}

/// [ADM-11] Removes the middle of a detail that is too long for its field.
///
/// A detail may quote the caller, and its last words give the cause.
pub fn shortened(detail: &str) -> String {
    if detail.len() as u64 <= limits::FIELD_VALUE_MAX {
        return detail.to_owned();
    }
    let head = &detail[..detail.floor_char_boundary(DETAIL_END_BYTES)];
    let tail = &detail[detail.ceil_char_boundary(detail.len() - DETAIL_END_BYTES)..];
    format!("{head}…{tail}")
}

pub const DEADLINE_EXCEEDED: &str = "the service did not respond in time";
/// Bytes that are kept at each end of a shortened detail.
const DETAIL_END_BYTES: usize = 200;
