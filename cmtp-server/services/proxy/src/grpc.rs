//! gRPC on an API route: the caller's deadline, and the outcome that `grpc-status` reports.

use std::time::Duration;

use cmtp_codec::Field;
use cmtp_codec::http::Headers;
use cmtp_codec::http::grpc::{self, Code};
use cmtp_server_core::upstream::fields::bad;
use cmtp_server_core::upstream::headers::HeaderFilter;
use cmtp_server_core::upstream::service_error::ServiceError;
use cmtp_server_store::refusal::{Refusal, deadline_exceeded, headers_too_large};
use cmtp_spec::Status;
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The gRPC part of a request.
#[derive(Clone, Copy)]
pub(super) struct GrpcCall {
    /// The end of the caller's `grpc-timeout`.
    deadline: Option<Instant>,
}

impl GrpcCall {
    /// Returns `None` if the headers are not those of a gRPC call.
    pub(super) fn of(headers: &HeaderMap) -> Result<Option<Self>, Refusal> {
        if !headers.get(CONTENT_TYPE).is_some_and(|it| grpc::is_content_type(it.as_bytes())) {
            return Ok(None);
        }
        let timeout = headers.get(grpc::TIMEOUT).map(|timeout| {
            grpc::parse_timeout(timeout.as_bytes())
                .ok_or_else(|| bad("grpc-timeout must be up to 8 digits and a unit, such as 500m"))
        });
        let deadline = timeout.transpose()?.and_then(|it| Instant::now().checked_add(it));
        Ok(Some(Self { deadline }))
    }

    pub(super) fn time_left(self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// Reports a call that broke off after its deadline as late. Servers reset such a call.
    pub(super) fn explain(self, refusal: Refusal) -> Refusal {
        let is_broken =
            refusal.status == Status::BAD_SERVICE_ANSWER && refusal.service_response.is_none();
        let is_late = self.time_left().is_some_and(|left| left.is_zero());
        if is_broken && is_late { deadline_exceeded() } else { refusal }
    }

    /// [HTP-28] The service MUST get the time that is left.
    pub(super) fn update_timeout(self, headers: &mut HeaderMap) {
        let timeout = self.time_left().map(grpc::format_timeout);
        if let Some(timeout) = timeout.and_then(|it| HeaderValue::try_from(it).ok()) {
            headers.insert(grpc::TIMEOUT, timeout);
        }
    }
}

/// [HTP-27] Returns the error that the block of headers at the end of a response reports, if any.
pub(super) fn error_in(last: &HeaderMap) -> Option<ServiceError> {
    let mut codes = last.get_all(grpc::STATUS).iter().map(|it| Code::parse(it.as_bytes()));
    let Some(first) = codes.next() else {
        let text = "without grpc-status".to_owned();
        return Some(ServiceError::new(Status::INTERNAL_ERROR, text));
    };
    // Clients disagree on which of several values counts.
    let code = codes.chain([first]).find(|code| *code != Code::OK)?;
    Some(ServiceError::new(code.status(), format!("gRPC status {code}")))
}

/// Concludes a streamed response. The trailers of a success go to `success`, and those of an error
/// into the error.
pub(super) fn end_stream(
    filter: &HeaderFilter,
    trailers: &HeaderMap,
    success: oneshot::Sender<Vec<Field>>,
) -> Result<(), Refusal> {
    let mut passed = Headers::default();
    filter.trailers(trailers, &mut passed).map_err(|_header| headers_too_large())?;
    match error_in(trailers) {
        Some(error) => Err(error.refusal(passed.fields, None)?),
        None => {
            // The stream may have been cut.
            let _cut = success.send(passed.fields);
            Ok(())
        }
    }
}
