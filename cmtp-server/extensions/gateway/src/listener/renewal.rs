//! The schedule on which a host name gets its certificates by ACME.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::listener::acme::{AcmeError, Authority};
use crate::listener::certificate::Certificate;

/// The certificate of one host name, and the time of the next attempt to replace it.
pub(super) struct Renewal {
    host: String,
    pub(super) certificate: Option<Arc<Certificate>>,
    /// Whether the certificate is from another source, or its key may be stolen.
    is_outdated: bool,
    failure: Option<Failure>,
}

struct Failure {
    cause: String,
    delay: Duration,
    retry: Instant,
    /// The end of the authority's `Retry-After`.
    earliest: Instant,
}

impl Renewal {
    /// Starts with the stored certificate. `in_use` stays until there is one that is as good.
    pub(super) fn new(host: &str, authority: &Authority, in_use: Option<&Certificate>) -> Self {
        let hosts = vec![host.to_owned()];
        let in_use = in_use.filter(|it| it.current().covers(host));
        let is_as_good =
            |new: &Certificate| in_use.is_none_or(|it| new.may_replace(it, &hosts).is_ok());
        let stored = authority.load(host).ok().filter(is_as_good);
        Self {
            host: host.to_owned(),
            is_outdated: stored.is_none() || !authority.has_issued(host),
            certificate: stored.or_else(|| Some(in_use?.for_hosts(hosts))).map(Arc::new),
            failure: None,
        }
    }

    /// Returns whether it is time for an attempt.
    pub(super) fn is_due(&self) -> bool {
        self.needs_certificate()
            && self.failure.as_ref().is_none_or(|it| it.retry <= Instant::now())
    }

    /// Returns the error of the last attempt, if it failed.
    pub(super) fn error(&self) -> Option<&str> {
        Some(&self.failure.as_ref()?.cause)
    }

    /// Ends the delay after a failure, unless the authority has asked for it.
    pub(super) fn hurry(&mut self) {
        if let Some(failure) = &mut self.failure {
            failure.retry = failure.earliest;
        }
    }

    /// Records the result of an attempt.
    pub(super) fn update(&mut self, result: Result<Certificate, AcmeError>) {
        let certificate = match result {
            Ok(certificate) => certificate,
            Err(error) => return self.fail(&error),
        };
        tracing::info!(host = self.host, "obtained a certificate");
        self.certificate = Some(Arc::new(certificate));
        self.is_outdated = false;
        if self.needs_certificate() {
            // Ordering again at once would use up the authority's limits.
            self.fail(&AcmeError::Due);
        } else {
            self.failure = None;
        }
    }

    fn needs_certificate(&self) -> bool {
        let chain = self.certificate.as_ref().map(|it| it.current());
        self.is_outdated || chain.is_none_or(|it| it.is_due() || !it.covers(&self.host))
    }

    fn fail(&mut self, error: &AcmeError) {
        // Let's Encrypt allows five failed validations an hour.
        let max = if error.is_transient() { TRANSIENT_DELAY_MAX } else { DELAY_MAX };
        let delay = self.failure.as_ref().map_or(FIRST_DELAY, |it| (it.delay * 6).min(max));
        let requested = error.retry_after().unwrap_or_default().min(RETRY_AFTER_MAX);
        let wait = delay.max(requested);
        tracing::warn!(host = self.host, %error, "can't get a certificate; trying again in {} s", wait.as_secs());
        let now = Instant::now();
        let cause = error.to_string();
        self.failure = Some(Failure { cause, delay, retry: now + wait, earliest: now + requested });
    }
}

const FIRST_DELAY: Duration = Duration::from_secs(2);
const DELAY_MAX: Duration = Duration::from_secs(3600);
const TRANSIENT_DELAY_MAX: Duration = Duration::from_secs(60);
/// A wrong `Retry-After` must not outlast the certificate.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(86_400);
