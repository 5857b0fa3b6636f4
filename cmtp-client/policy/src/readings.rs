//! The other targets that an API might take a path for. See `cmtp-spec/spec/26-http.md`.

use std::sync::Arc;

use cmtp_codec::Fqmn;
use cmtp_codec::http::{ApiName, ApiPath};

use crate::question::Decision;

/// The other targets that a service might take a request's path for.
#[derive(Debug, Default)]
pub struct Readings {
    /// Targets that the caller must be permitted to call.
    pub required: Vec<Fqmn>,
    /// Targets in lower case, which no `forbid` may match.
    pub folded: Vec<Fqmn>,
}

impl Readings {
    /// Returns the readings of a request to `target` with this path.
    pub fn of(target: &Fqmn, api: &ApiName, path: &ApiPath<'_>) -> Self {
        let mut required = path.readings(api, target.is_write());
        required.retain(|reading| reading.target() != target.target());
        Self { required, folded: path.folded_readings(api, target.is_write()) }
    }

    /// [HTP-17] Returns the first reading that `decide` rules out, and its decision.
    pub fn denied(
        &self,
        decide: impl Fn(&Fqmn) -> Arc<Decision>,
    ) -> Option<(&Fqmn, Arc<Decision>)> {
        let decided = |reading| (reading, decide(reading));
        let denied = self.required.iter().map(decided).find(|(_, it)| !it.is_allowed);
        denied.or_else(|| self.folded.iter().map(decided).find(|(_, it)| it.is_forbidden()))
    }
}

impl Decision {
    /// Returns whether a `forbid` applies, as opposed to no policy.
    pub const fn is_forbidden(&self) -> bool {
        !self.is_allowed && !self.policies.is_empty()
    }
}
