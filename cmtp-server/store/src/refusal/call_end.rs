//! [NAT-37] The end of a failed call to a service, and all that the node states about it.

use cmtp_spec::Status;

use crate::refusal::Refusal;

/// The node's evidence of how a call failed, on any transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallEnd {
    /// No service got the request, and one may get it in a moment.
    Undelivered,
    /// No service got the request, and none will until an operator grants a permission.
    Denied,
    /// No service got the request, because it exceeds a limit of the transport.
    TooLarge,
    /// The transport says that no service got the request, but that report may be forged, or be about another one.
    ReportedUndelivered,
    /// The connection was lost after the request may have been sent.
    Lost,
    /// The response cannot be used.
    Unusable,
    /// No response arrived by the deadline.
    Late,
    /// The journal cannot store the response, and rejects requests with this status.
    Unrecorded(Status),
    /// The service has responded with an error.
    ServiceError {
        status: Status,
        /// The seconds in its header `retry-after`.
        retry_after: Option<u64>,
        /// Whether the operator guarantees that a status below 500 has no effect.
        is_harmless: bool,
    },
}

impl CallEnd {
    /// Returns the error for the caller. `cause` must say nothing about the effect or a retry.
    pub fn refusal(self, cause: impl Into<String>, is_write: bool) -> Refusal {
        let no_effect = match self {
            Self::Undelivered | Self::Denied | Self::TooLarge => true,
            Self::ServiceError { status, is_harmless, .. } => {
                is_write && is_harmless && status < Status::INTERNAL_ERROR
            }
            _ => false,
        };
        let (status, retry_after) = match self {
            Self::Undelivered | Self::ReportedUndelivered => {
                (Status::UNAVAILABLE, Some(RETRY_AFTER))
            }
            Self::Denied => (Status::UNAVAILABLE, Some(OPERATOR_RETRY_AFTER)),
            Self::TooLarge => (Status::BODY_TOO_LARGE, None),
            Self::Lost if !is_write => (Status::UNAVAILABLE, Some(RETRY_AFTER)),
            Self::Lost | Self::Unusable => (Status::BAD_SERVICE_ANSWER, None),
            Self::Late => (Status::DEADLINE_EXCEEDED, None),
            Self::Unrecorded(status) if !is_write => (status, Some(RETRY_AFTER)),
            Self::Unrecorded(_) => (Status::INTERNAL_ERROR, None),
            Self::ServiceError { status, retry_after, .. } => (status, retry_after),
        };
        let mut detail = cause.into();
        if let Self::Unrecorded(_) = self {
            detail += if is_write {
                "; the service may have executed this write, but its response cannot be recorded"
            } else {
                "; the service has received this read, but its response is withheld"
            };
        }
        let retry_after = if no_effect || !is_write { retry_after } else { None };
        Refusal { retry_after, no_effect, ..Refusal::new(status, detail) }
    }
}

/// Retry delay in seconds: about the time that a service takes to restart.
const RETRY_AFTER: u64 = 1;
/// Retry delay in seconds for errors that an operator has to fix.
const OPERATOR_RETRY_AFTER: u64 = 60;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_end_has_the_status_effect_and_retry_of_the_specification() {
        // [NAT-37]
        let error = |status, is_harmless| CallEnd::ServiceError {
            status: Status(status),
            retry_after: Some(7),
            is_harmless,
        };
        let table = [
            (CallEnd::Undelivered, "503 after 1", "503 no-effect after 1"),
            (CallEnd::Denied, "503 after 60", "503 no-effect after 60"),
            (CallEnd::TooLarge, "413", "413 no-effect"),
            (CallEnd::ReportedUndelivered, "503 after 1", "503"),
            (CallEnd::Lost, "503 after 1", "502"),
            (CallEnd::Unusable, "502", "502"),
            (CallEnd::Late, "504", "504"),
            (CallEnd::Unrecorded(Status::STORAGE_FULL), "507 after 1", "500"),
            (error(429, false), "429 after 7", "429"),
            (error(429, true), "429 after 7", "429 no-effect after 7"),
            (error(503, true), "503 after 7", "503"),
        ];
        for (end, read, write) in table {
            let describe = |is_write| {
                let Refusal { status, no_effect, retry_after, .. } = end.refusal("", is_write);
                let effect = if is_write && no_effect { " no-effect" } else { "" };
                let after = retry_after.map(|it| format!(" after {it}")).unwrap_or_default();
                format!("{}{effect}{after}", status.0)
            };
            assert_eq!([describe(false), describe(true)], [read, write], "{end:?}");
        }
    }
}
