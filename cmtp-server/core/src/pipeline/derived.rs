//! The facts that follow from a request's signed origin, which later steps would otherwise derive again.

use std::sync::Arc;

use cmtp_policy::{Decision, User};

use crate::routes::RouteNumber;

/// The facts about the requested target. One that is `None` has not been derived.
#[derive(Clone, Default)]
pub(crate) struct Derived {
    /// The route in the request's configuration.
    pub(super) route: Option<RouteNumber>,
    /// The valid user that a door names.
    pub(super) user: Option<Arc<User>>,
    /// The decision on that user, by the policies that have admitted the door.
    pub(super) decision: Option<Arc<Decision>>,
}
