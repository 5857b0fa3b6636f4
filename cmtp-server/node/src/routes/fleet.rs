//! The targets that a fleet's node serves differently from a single node. See `cmtp-spec/spec/37-fleet.md`.

use std::sync::{Arc, OnceLock};

use cmtp_server_builtin::evidence::log::LogService;
use cmtp_server_core::service::plan::{Endpoint, Handling, Plan, PlanRequest, Planner, Role};
use cmtp_server_core::service::{Call, Reply, Service};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Status;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::fleet::Membership;

/// [FLT-24] Replaces a service whose data would differ from node to node. It holds the service's name.
pub(super) struct NotInFleet(&'static str);

impl NotInFleet {
    pub(super) fn endpoint(what: &'static str, role: Role) -> Arc<Endpoint> {
        Endpoint::of(Self(what), role, "not available in a fleet")
    }

    /// Returns the replacement for the built-in service `name`, if a fleet lacks it.
    pub(super) fn in_place_of(name: &str) -> Option<Arc<Endpoint>> {
        Some(match name {
            "state" => Self::endpoint("State", Role::State),
            "registrar" => Self::endpoint("registered names", Role::Stored),
            "channels" => Self::endpoint("events", Role::Stored),
            "assembly" => Self::endpoint("contracts", Role::Stored),
            _ => return None,
        })
    }
}

impl Planner for NotInFleet {
    fn plan(&self, _request: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        let detail = format!(
            "a fleet has no {}, because each of its nodes would have its own; use a single node or a cluster",
            self.0
        );
        Err(Refusal::new(Status::NOT_IMPLEMENTED, detail).without_effect())
    }
}

/// [FLT-26] `0xI:log:checkpoint`, which also returns the roster.
pub(super) struct Checkpoints {
    pub(super) log: Arc<LogService>,
    /// Empty until the node has opened its archive.
    pub(super) membership: Arc<OnceLock<Arc<Membership>>>,
}

impl Planner for Checkpoints {
    fn plan(&self, request: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        match known_revocations(request.call) {
            Some(_) => Ok(Plan::new(self as &dyn Service, Handling::default())),
            None => self.log.plan(request),
        }
    }
}

impl Service for Checkpoints {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        let known = known_revocations(call).unwrap_or_default();
        let has_news =
            |it: &&Arc<Membership>| it.roster().is_some_and(|it| it.revoked().count() > known);
        let roster = self.membership.get().filter(has_news).and_then(|it| it.revoking_roster());
        let reply = match roster {
            Some(text) => Reply::ok("text/plain; charset=utf-8", text),
            None => Reply::empty(Status::OK),
        };
        async { Ok(reply) }.boxed()
    }
}

/// Returns N if the arguments are `["roster",N]`.
fn known_revocations(call: &Call<'_>) -> Option<usize> {
    let (word, known): (&str, usize) = serde_json::from_str(call.args()?).ok()?;
    (word == "roster").then_some(known)
}
