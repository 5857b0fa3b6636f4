//! [HTP-10] [NAT-4] A service's own error, which is recorded in the same way for every transport.

use bytes::Bytes;
use cmtp_base::entropy;
use cmtp_codec::Field;
use cmtp_server_store::refusal::{CallEnd, Refusal, ServiceResponse};
use cmtp_spec::{Remedy, Status, binding, remedies};
use hyper::header::{HeaderMap, RETRY_AFTER};

/// An error status of the service itself.
pub struct ServiceError {
    pub status: Status,
    /// The status in the service's own terms.
    pub(super) text: String,
    /// [NAT-4] The field that marks the error as the service's, in place of the start of `detail`. Older
    /// doors then take the error for the node's, and send no status after which a client repeats a write.
    pub(super) public_code: Option<Field>,
}

/// The complete response that has an error status.
pub struct ErrorResponse<'a> {
    pub headers: &'a HeaderMap,
    /// The headers that pass.
    pub fields: Vec<Field>,
    /// The body, or the reason that it is omitted, such as "was truncated".
    pub body: Result<Bytes, String>,
    pub is_write: bool,
    /// Whether a status below 500 means that a write had no effect.
    pub is_harmless: bool,
}

impl ServiceError {
    pub const fn new(status: Status, text: String) -> Self {
        Self { status, text, public_code: None }
    }

    /// Returns the rejection for a complete response. Its status passes even if its body cannot.
    pub fn with_response(
        mut self,
        ErrorResponse { headers, mut fields, body, is_write, is_harmless }: ErrorResponse<'_>,
    ) -> Result<Refusal, Refusal> {
        if let Err(cause) = &body {
            self.text.extend([
                binding::DETAIL_OMISSION_START,
                cause.as_str(),
                binding::DETAIL_OMISSION_END,
            ]);
            fields.retain(|field| !field.name.as_str().starts_with("content-"));
        }
        let retry_after = headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
        let end = CallEnd::ServiceError { status: self.status, retry_after, is_harmless };
        let Refusal { detail, remedy, service_response, .. } =
            self.refusal(fields, body.ok().filter(|body| !body.is_empty()))?;
        Ok(Refusal { remedy, service_response, ..end.refusal(detail, is_write) })
    }

    /// Returns the rejection that carries the service's fields and body.
    pub fn refusal(self, fields: Vec<Field>, body: Option<Bytes>) -> Result<Refusal, Refusal> {
        let salt = || {
            let none = |_no_entropy| Refusal::internal("cannot generate random numbers");
            entropy::salt().map_err(none)
        };
        let fields = fields.into_iter().map(|field| Ok((salt()?, field)));
        let fields = fields.collect::<Result<_, Refusal>>()?;
        let body = body.map(|body| Ok::<_, Refusal>((salt()?, body))).transpose()?;
        let start = if self.public_code.is_some() { "" } else { binding::HTTP_SERVICE_ERROR };
        let detail = format!("{start}{}", self.text);
        Ok(Refusal {
            service_response: Some(Box::new(ServiceResponse {
                public_code: self.public_code,
                fields,
                body,
            })),
            ..Refusal::new(self.status, detail).with_remedy(remedy(self.status.0))
        })
    }
}

/// Returns the remedy for a service's status, which differs from that of the node's own status with
/// the same code.
const fn remedy(status: u16) -> Remedy {
    match status {
        401 | 403 | 407 => remedies::ASK_ACCESS,
        408 | 425 | 429 | 503 => remedies::WAIT,
        400..500 => remedies::FIX_REQUEST,
        _ => remedies::ASK_OPERATOR,
    }
}
