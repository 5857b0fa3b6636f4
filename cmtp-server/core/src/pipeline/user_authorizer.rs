//! Authorizes the user of the HTTPS gateway or a shared door, for each reading of the path.
//!
//! It runs before or after the body is read.

use std::sync::Arc;

use cmtp_codec::{Fqmn, Layer};
use cmtp_policy::{Decision, Readings, User};
use cmtp_server_store::refusal::Refusal;

use crate::access::Iam;
use crate::access::rule::{Access, as_reading, check_not_removed};
use crate::pipeline::admitted::Admitted;
use crate::pipeline::live::LiveConfig;
use crate::routes::Route;
use crate::service::plan::Head;

/// An admitted caller, the user on whose behalf it calls, and their target.
#[derive(Clone, Copy)]
pub(super) struct UserAuthorizer<'a> {
    pub(super) iam: &'a Iam,
    pub(super) live: &'a LiveConfig,
    pub(super) access: Access<'a>,
    pub(super) user: Option<&'a User>,
    pub(super) target: &'a Fqmn,
    /// The decision on the user for `target`, if it is known.
    pub(super) decision: Option<&'a Arc<Decision>>,
}

impl<'a> UserAuthorizer<'a> {
    /// Takes the caller and the target from a request's admission.
    pub(super) fn of(
        iam: &'a Iam,
        live: &'a LiveConfig,
        admitted: &'a Admitted,
        user: Option<&'a User>,
    ) -> Self {
        Self {
            iam,
            live,
            access: admitted.access(),
            user,
            target: &admitted.target,
            decision: None,
        }
    }

    /// [DOR-5] Evaluates the user for the target alone. This is cheap, and so comes before all else.
    pub(super) fn check_user(self) -> Result<(), Refusal> {
        let Some(user) = self.user else { return Ok(()) };
        check_not_removed(&self.iam.sessions, user.id())?;
        self.live.issuers.check_naming(user)?;
        self.access.check_user(user, self.target, self.decision, &Readings::default())
    }

    /// [HTP-17] [DOR-5] Authorizes every target that the service of `route` might take the request for.
    pub(super) fn check_readings(self, route: &Route, readings: &Readings) -> Result<(), Refusal> {
        // [DOR-40] Only this user is known to have the whole API.
        if let Some(cause) = readings.opacity()
            && !(self.user.is_some_and(User::is_unchecked)
                && self.live.config.serves_whole_api(self.target))
        {
            return Err(Refusal::bad_request(cause.to_string()));
        }
        // Check the user before the door, because the user is more likely to be denied.
        if let Some(user) = self.user {
            self.access.check_user(user, self.target, self.decision, readings)?;
        }
        self.access.check_readings(self.target, readings)?;
        let is_elsewhere = |reading: &&Fqmn| {
            !self
                .live
                .routes
                .find(reading)
                .is_some_and(|it| Arc::ptr_eq(&it.service, &route.service))
        };
        match readings.required.iter().find(is_elsewhere) {
            Some(reading) => Err(as_reading(reading, "that target has another route")),
            None => Ok(()),
        }
    }

    /// [HTP-44] Makes the route's checks of a request whose body has at least `length` bytes, and is not read
    /// yet. Returns the route's limit for the body.
    pub(super) fn check_head(self, origin: &Layer, length: u64) -> Result<Option<u64>, Refusal> {
        let Some(route) = self.live.routes.find(self.target) else { return Ok(None) };
        let checked =
            route.service.planner.check_head(&Head { target: self.target, origin, length })?;
        if let Some(readings) = &checked.readings {
            self.check_readings(route, readings)?;
        }
        Ok(checked.upload_max)
    }
}
