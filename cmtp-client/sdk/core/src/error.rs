//! The one error type, from which each language makes its error classes.

use cmtp_client::{
    Answer, CallError, ChannelError, ConnectError, Ending, EventsError, PeerLookupError, StateError,
};
use cmtp_spec::{Status, Step, remedies};
use cmtp_view::{StatusText, printable};

use crate::platform::LOGIN_ADVICE;
use crate::response::Response;

/// The failure of any operation.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The category.
    pub kind: ErrorKind,
    /// The cause, safe for a terminal.
    pub message: String,
    /// The status, if the node responded.
    pub status: Option<u16>,
    /// The keyword that tells a program what to do next.
    pub remedy: Option<String>,
    /// The seconds to wait before a retry.
    pub retry_after: Option<u64>,
    /// The verified response, which has the proof. A rejected subscription has none.
    pub response: Option<Box<Response>>,
    /// For [`Node::publish_all`](crate::Node::publish_all): how many events were published before the error.
    pub published: Option<u64>,
}

/// The category of an [`Error`]. It is exhaustive, because each has a class in each language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// An argument or the local setup is invalid.
    Usage,
    /// The connection failed. A write had no effect.
    Unreachable,
    /// The node is not the expected one, or its log is inconsistent.
    Untrusted,
    /// No response arrived in time. A write had no effect.
    Timeout,
    /// The status is 400 or more.
    Rejected,
    /// A write may or may not have taken effect.
    OutcomeUnknown,
    /// The response failed verification.
    Invalid,
    /// The node was closed before the operation started.
    Closed,
}

impl Error {
    /// Creates an error for an invalid argument.
    pub fn usage(cause: impl ToString) -> Self {
        Self::new(ErrorKind::Usage, cause)
    }

    /// Creates an error without a response.
    pub fn new(kind: ErrorKind, cause: impl ToString) -> Self {
        let message = printable(&cause.to_string());
        Self {
            kind,
            message,
            status: None,
            remedy: None,
            retry_after: None,
            response: None,
            published: None,
        }
    }

    pub(crate) fn closed() -> Self {
        Self::new(ErrorKind::Closed, "the connection to the node was closed; connect again")
    }

    pub(crate) fn malformed(cause: impl std::fmt::Display) -> Self {
        Self::new(ErrorKind::Invalid, format!("malformed response: {cause}"))
    }

    /// If `is_unknown`, reports that a write may have taken effect.
    pub(crate) fn with_unknown_outcome(self, is_unknown: bool) -> Self {
        if !is_unknown {
            return self;
        }
        let message = format!(
            "the write may or may not have taken effect; check before you repeat it ({})",
            self.message
        );
        // [IDM-10] A program that follows any other remedy, or `retry-after`, makes a second write.
        let remedy = self.status.map(|_| remedies::LOOK_BEFORE_RETRY.0.to_owned());
        Self { kind: ErrorKind::OutcomeUnknown, message, remedy, retry_after: None, ..self }
    }

    /// Converts an error response, or a stream that was cut.
    pub(crate) fn of_answer(answer: Answer, is_write: bool) -> Self {
        let error = match answer.refused_at() {
            Some(step) => {
                let status = StatusText::of(&answer.replay().message);
                let source = if answer.is_from_peer() { " (from the peer)" } else { "" };
                let cause = cause(answer.status(), step, answer.is_from_peer(), answer.detail());
                let message =
                    answer.service_error().unwrap_or_else(|| format!("{status}{source}{cause}"));
                Self::new(ErrorKind::Rejected, message)
            }
            None => {
                let cause = answer.cut_because().unwrap_or("the stream was cut");
                Self::new(ErrorKind::Unreachable, format!("the response ended early: {cause}"))
            }
        };
        let is_unknown = is_write && (answer.is_outcome_unknown() || answer.is_success());
        let error = Self {
            status: Some(answer.status().0),
            remedy: answer.remedy().map(str::to_owned),
            retry_after: answer.retry_after(),
            response: Some(Box::new(Response(answer))),
            ..error
        };
        error.with_unknown_outcome(is_unknown)
    }

    pub(crate) fn of_channel(error: &ChannelError, is_write: bool) -> Self {
        let kind = match error {
            _ if error.untrusted_log().is_some() => ErrorKind::Untrusted,
            ChannelError::Prepare(_) => ErrorKind::Usage,
            ChannelError::Connect { source: ConnectError::Untrusted(_), .. } => {
                ErrorKind::Untrusted
            }
            ChannelError::Call { source, .. } => match source {
                CallError::Prepare(_) | CallError::TooLarge { .. } => ErrorKind::Usage,
                CallError::Bad(_) | CallError::Malformed { .. } => ErrorKind::Invalid,
                CallError::TimedOut | CallError::TooLate => ErrorKind::Timeout,
                _ => ErrorKind::Unreachable,
            },
            _ => ErrorKind::Unreachable,
        };
        Self::new(kind, error).with_unknown_outcome(is_write && error.is_outcome_unknown())
    }

    pub(crate) fn of_state(error: StateError, is_write: bool) -> Self {
        match error {
            StateError::Channel(error) => Self::of_channel(&error, is_write),
            StateError::Refused(answer) => Self::of_answer(*answer, is_write),
            StateError::Malformed(cause) => Self::malformed(cause).with_unknown_outcome(is_write),
            error => Self::usage(error),
        }
    }

    fn of_ending(ending: &Ending) -> Self {
        let status = StatusText::cmtp(ending.status(), ending.remedy());
        let step = ending.refused_at().unwrap_or(Step::SERVE);
        let cause = cause(ending.status(), step, ending.is_from_peer(), ending.detail());
        let message = ending.service_error().unwrap_or_else(|| format!("{status}{cause}"));
        Self {
            status: Some(ending.status().0),
            remedy: ending.remedy().map(str::to_owned),
            retry_after: ending.retry_after(),
            ..Self::new(ErrorKind::Rejected, message)
        }
    }
}

impl From<EventsError> for Error {
    fn from(error: EventsError) -> Self {
        match error {
            EventsError::Channel(error) => Self::of_channel(&error, false),
            EventsError::Refused(end) | EventsError::Diverged(end) => Self::of_ending(&end),
            EventsError::State(error) => Self::of_state(error, false),
            EventsError::Malformed(cause) => Self::malformed(cause),
            error => Self::usage(error),
        }
    }
}

impl From<PeerLookupError> for Error {
    fn from(error: PeerLookupError) -> Self {
        match error {
            PeerLookupError::Channel(error) => Self::of_channel(&error, false),
            PeerLookupError::Rejected(answer) => Self::of_answer(*answer, false),
            error => Self::usage(error),
        }
    }
}

impl ErrorKind {
    /// Returns the name by which a package selects the error's class.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Usage => "usage",
            Self::Unreachable => "unreachable",
            Self::Untrusted => "untrusted",
            Self::Timeout => "timeout",
            Self::Rejected => "rejected",
            Self::OutcomeUnknown => "outcome-unknown",
            Self::Invalid => "invalid",
            Self::Closed => "closed",
        }
    }
}

/// Returns the end of a rejection's message, with the fix if that is a session.
fn cause(status: Status, step: Step, is_from_peer: bool, detail: Option<&str>) -> String {
    let detail = detail.map(|it| format!(": {it}")).unwrap_or_default();
    match (status, step, is_from_peer) {
        // The node's text has the same advice, but only for the command.
        (Status::IDENTITY_REQUIRED, Step::ADMIT, false) => format!(": no session; {LOGIN_ADVICE}"),
        (Status::TOKEN_INVALID, Step::ADMIT, false) => format!("{detail}; {LOGIN_ADVICE}"),
        _ => detail,
    }
}
