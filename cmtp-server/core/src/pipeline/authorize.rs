//! The authorize step, for the further targets of a plan, such as a batch's keys and other readings of a path.

use std::sync::Arc;
use std::{iter, slice};

use cmtp_codec::{Field, Fqmn, Layer};
use cmtp_policy::{Decision, User};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::binding;

use crate::access::Iam;
use crate::access::recheck::CallerRights;
use crate::access::user_calls::CallUser;
use crate::pipeline::admitted::Admitted;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::user_authorizer::UserAuthorizer;
use crate::routes::Route;
use crate::service::plan::Needs;

/// Everything that a request is authorized for.
pub(super) struct Targets<'a> {
    pub(super) iam: &'a Iam,
    pub(super) live: &'a LiveConfig,
    pub(super) credentials: &'a Credentials,
    pub(super) admitted: &'a Admitted,
    /// The result of each resolution.
    pub(super) resolved: Vec<Fqmn>,
    /// The user on whose behalf a shared door calls.
    pub(super) user: Option<Arc<CallUser>>,
    /// The decision on that user for the target that is dispatched.
    pub(super) decision: Option<Arc<Decision>>,
    pub(super) needs: Needs,
}

impl Targets<'_> {
    /// Returns the target that is dispatched.
    pub(super) fn last(&self) -> &Fqmn {
        self.resolved.last().unwrap_or(&self.admitted.target)
    }

    pub(super) fn user(&self) -> Option<&User> {
        Some(self.user.as_ref()?)
    }

    /// Whether the caller would be admitted to `target`.
    pub(super) fn permits(&self, target: &Fqmn) -> bool {
        self.iam.admits(&self.admitted.token, slice::from_ref(target))
    }

    /// Authorizes the keys, the readings and the user of a request to `route`.
    pub(super) fn authorize(&self, route: &Route, origin: &Layer) -> Result<(), Refusal> {
        let access = self.admitted.access();
        let routes = &self.live.routes;
        // [STT-7] Each key of a batch MUST be authorized as if it were the target.
        for key in &self.needs.keys {
            access.check(key)?;
            routes.check_key(key, origin, |other| self.permits(other))?;
        }
        let Some(readings) = &self.needs.readings else { return Ok(()) };
        self.authorizer().check_readings(route, readings)
    }

    /// Returns the caller and the user for the target that is dispatched.
    pub(super) fn authorizer(&self) -> UserAuthorizer<'_> {
        let Self { iam, live, admitted, .. } = self;
        let authorizer = UserAuthorizer::of(iam, live, admitted, self.user());
        UserAuthorizer { target: self.last(), decision: self.decision.as_ref(), ..authorizer }
    }

    /// Authorizes the second target that the request needs, if it has one.
    pub(super) fn authorize_implied(&self) -> Result<(), Refusal> {
        let Some((target, purpose)) = &self.needs.implied else { return Ok(()) };
        self.admitted.access().check(target).map_err(|refusal| Refusal {
            detail: format!(
                "{purpose}{}{}: {}",
                binding::DETAIL_SECOND_TARGET,
                target.target(),
                refusal.detail
            ),
            ..refusal
        })
    }

    /// [DOR-5] Returns the field of the dispatch layer that records the decision on a door's user.
    pub(super) fn user_policies(&self) -> Option<Field> {
        // [POL-8] limits the ids so that they fit in a field.
        Field::new(binding::USER_POLICIES, self.decision.as_ref()?.named().join(" ")).ok()
    }

    /// Captures the caller's authorization for these targets, so that it can be rechecked later.
    pub(super) fn rights(&self) -> CallerRights {
        let Admitted { token, policy_caller, target, .. } = self.admitted;
        let Needs { readings, keys, implied } = &self.needs;
        let all = iter::once(target).chain(&self.resolved);
        CallerRights::new(self.iam, token, policy_caller, self.credentials.tokens.clone(), target)
            .for_user(self.user.as_ref())
            .with(&self.resolved)
            .with(implied.as_ref().map(|(target, _)| slice::from_ref(target)).unwrap_or_default())
            .with(keys)
            .with_readings(self.last(), readings.as_ref())
            .with_aliases(all.filter_map(|target| self.live.names.canonical(target)))
    }
}
