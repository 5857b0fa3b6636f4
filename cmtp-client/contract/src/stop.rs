//! How a request ends that changes nothing.

use cmtp_spec::{Status, limits};

/// Why a request came to no answer. The words are the same on each engine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} {}: {detail}", status.0, status.name().unwrap_or_default())]
pub struct Stop {
    /// 400 or more.
    pub status: Status,
    /// A sentence for a person. A contract may have written it.
    pub detail: String,
}

impl Stop {
    /// A long `detail` is cut.
    pub fn new(status: Status, detail: impl Into<String>) -> Self {
        let mut detail = detail.into();
        detail.truncate(detail.floor_char_boundary(DETAIL));
        Self { status, detail }
    }

    /// Whether a limit ended it, which one engine may meet where another does not.
    pub const fn is_limit(&self) -> bool {
        matches!(self.status, Status::OUT_OF_FUEL | Status::TOO_DEEP | Status::OUT_OF_TIME)
    }

    /// [CON-7] Whether a contract that called another learns of it, and goes on.
    pub(crate) const fn is_catchable(&self) -> bool {
        matches!(self.status, Status::BAD_REQUEST | Status::NOT_FOUND | Status::PAUSED)
    }

    pub(crate) fn failed(detail: impl Into<String>) -> Self {
        Self::new(Status::BAD_REQUEST, detail)
    }

    pub(crate) fn trapped() -> Self {
        Self::failed("the contract trapped, as on a division by zero or a bad address")
    }

    pub(crate) fn out_of_fuel() -> Self {
        Self::new(Status::OUT_OF_FUEL, "the call used up its fuel; do less at a time")
    }

    pub(crate) fn out_of_memory() -> Self {
        let detail =
            format!("a contract has {} MiB of memory at most", limits::CONTRACT_MEMORY_MAX >> 20);
        Self::new(Status::OUT_OF_MEMORY, detail)
    }

    pub(crate) fn too_deep() -> Self {
        Self::new(Status::TOO_DEEP, "functions or contracts call each other too deeply")
    }

    pub(crate) fn out_of_time() -> Self {
        Self::new(Status::OUT_OF_TIME, "the call ran for too long; do less at a time")
    }

    /// [CON-9] What needs a chain is refused by name.
    pub(crate) fn not_offered(what: &str) -> Self {
        let detail = format!("the contract needs {what}, which no node supports; tell its author");
        Self::new(Status::NOT_IMPLEMENTED, detail)
    }

    /// Stops a call that has more than `max` of something.
    pub(crate) fn within(count: usize, max: u64, what: &str) -> Result<(), Self> {
        if count as u64 <= max {
            return Ok(());
        }
        Err(Self::new(Status::OVER_BUDGET, format!("more than {max} {what}")))
    }
}

/// Bytes.
const DETAIL: usize = 1024;
