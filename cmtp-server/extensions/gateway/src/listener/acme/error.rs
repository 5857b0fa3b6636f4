//! The reasons that no certificate was issued, and what follows from each.

use std::path::PathBuf;
use std::time::Duration;

use axum::http::StatusCode;
use instant_acme::Problem;

use crate::listener::acme::client::HttpError;
use crate::listener::chain::{Defect, OutsideValidity};
use crate::listener::error::HttpsError;

/// The reason that an attempt has brought no certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AcmeError {
    #[error(transparent)]
    Protocol(#[from] instant_acme::Error),
    #[error("{problem}; {}", hints.join("; "))]
    Registration { problem: Problem, hints: Vec<&'static str> },
    #[error("{problem}; if the account is closed, remove {} to register again", file.display())]
    Account { problem: Problem, file: PathBuf },
    #[error("the authority does not offer TLS-ALPN-01")]
    NoChallenge,
    #[error("{0}; the name must lead to this gateway on port 443, with no TLS proxy in between")]
    Validation(String),
    #[error("the authority has not issued the certificate: {0}")]
    NotIssued(String),
    #[error("the authority is still working on the order")]
    Unfinished { retry_after: Option<Duration> },
    #[error("the new certificate is unusable: {0}")]
    Unusable(rustls::Error),
    #[error("the new certificate {0}")]
    Defect(Defect),
    #[error("the new certificate is already due for renewal; check this machine's clock")]
    Due,
    #[error(transparent)]
    Local(#[from] HttpsError),
}

impl AcmeError {
    /// Adds the likely fixes to the error of a registration.
    pub(super) fn of_registration(error: instant_acme::Error, has_binding: bool) -> Self {
        let error = Self::from(error);
        let Self::Protocol(instant_acme::Error::Api(problem)) = &error else { return error };
        let mut hints = Vec::new();
        // No type means a missing contact, so only the detail tells.
        if problem.to_string().to_lowercase().contains("contact") {
            hints.push("set acme-email to an address that the authority accepts");
        }
        if has_binding {
            hints.push(
                "if the key in eab-key-file is for a single use, it may be spent, so get a new one",
            );
        } else if error.problem("externalAccountRequired").is_some() {
            hints.push("set eab-key-id and eab-key-file to the values from the authority");
        }
        if hints.is_empty() || error.is_race() {
            return error;
        }
        Self::Registration { problem: problem.clone(), hints }
    }

    /// Returns whether the order can no longer bring a certificate. After any other error, the next
    /// attempt resumes it, because authorities issue only a few certificates a week for one name.
    pub(super) fn ends_order(&self) -> bool {
        matches!(
            self,
            Self::NoChallenge
                | Self::Validation(_)
                | Self::NotIssued(_)
                | Self::Defect(Defect::Time(OutsideValidity::After(_)))
        ) || self.problem("badCSR").is_some()
    }

    /// Returns whether the fault may be this order's alone, so that another order could succeed.
    pub(super) fn may_be_of_order(&self) -> bool {
        let is_general =
            ["serverInternal", "rateLimited"].iter().any(|it| self.problem(it).is_some());
        matches!(self, Self::Unusable(_)) || self.is_rejection() && !is_general
    }

    /// Returns whether the authority has rejected a request, and would reject it again.
    pub(super) fn is_rejection(&self) -> bool {
        match self {
            Self::Protocol(instant_acme::Error::Api(_)) => !self.is_race(),
            _ => self
                .response()
                .is_some_and(|it| [StatusCode::NOT_FOUND, StatusCode::GONE].contains(&it.status)),
        }
    }

    /// Returns whether the next attempt counts against none of the authority's limits.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Protocol(instant_acme::Error::Api(_)) => self.is_race(),
            Self::Protocol(_) => {
                self.response().is_none_or(|it| it.status != StatusCode::TOO_MANY_REQUESTS)
            }
            Self::Unfinished { .. } | Self::Unusable(_) | Self::Defect(_) => !self.ends_order(),
            _ => false,
        }
    }

    /// RFC 8555 section 6.6: the time for which the authority wants no further attempt.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Unfinished { retry_after } => *retry_after,
            _ => self.response()?.retry_after,
        }
    }

    /// Returns the authority's problem document, if it has this type (RFC 8555 section 6.7).
    pub(super) fn problem(&self, kind: &str) -> Option<&Problem> {
        let Self::Protocol(instant_acme::Error::Api(problem)) = self else { return None };
        let own = problem.r#type.as_deref()?.strip_prefix("urn:ietf:params:acme:error:")?;
        (own == kind).then_some(problem)
    }

    /// Returns whether the authority has forgotten or deactivated the account.
    pub(super) fn ends_account(&self) -> bool {
        // The type alone may be about one name, and a binding may be valid for only one account.
        let detail = self.problem("unauthorized").and_then(|it| it.detail.as_deref());
        self.problem("accountDoesNotExist").is_some()
            || detail.is_some_and(|it| it.contains("deactivated"))
    }

    /// Returns whether the request only crossed with another, such as one that has timed out.
    fn is_race(&self) -> bool {
        self.problem("badNonce").or_else(|| self.problem("orderNotReady")).is_some()
    }

    fn response(&self) -> Option<&HttpError> {
        let Self::Protocol(instant_acme::Error::Other(error)) = self else { return None };
        error.downcast_ref()
    }
}
