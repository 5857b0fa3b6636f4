//! Plans the requests of any [`Service`].

use std::sync::Arc;

use cmtp_codec::{Fqmn, subject};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{BusAuth, Status};

use crate::service::plan::{
    Context, Endpoint, Handling, Plan, PlanRequest, Planner, Role, Running, Work,
};
use crate::service::{Service, check_reply, fields};
use crate::telemetry::ClientSpan;

/// A [`Service`] as a [`Planner`].
pub struct Adapter {
    pub service: Arc<dyn Service>,
    /// The subject that the route specifies, instead of the one that the target maps to.
    pub subject: Option<String>,
}

impl Adapter {
    pub fn of(service: Arc<dyn Service>, role: Role) -> Arc<Endpoint> {
        Endpoint::of(Self { service: Arc::clone(&service), subject: None }, role, service.about())
    }

    pub fn plain(service: impl Service + 'static) -> Arc<Endpoint> {
        Self::of(Arc::new(service), Role::Plain)
    }
}

impl Planner for Adapter {
    fn plan(&self, &PlanRequest { call, .. }: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        fields::check_plain(call)?;
        let dispatch = match self.service.bus_auth() {
            BusAuth::LOCAL => None,
            bus_auth => Some((subject_of(self.subject.as_deref(), call.target)?, bus_auth)),
        };
        Ok(Plan::new(&*self.service, Handling { dispatch, ..Handling::default() }))
    }
}

impl Work for &dyn Service {
    fn run<'a>(self: Box<Self>, Context { call, span, .. }: Context<'a, '_>) -> Running<'a>
    where
        Self: 'a,
    {
        let service = *self;
        // An in-process service has no subject, and gets no client span.
        let parent = if call.subject.is_empty() { None } else { span };
        let span = ClientSpan::start(parent, "dispatch", call.origin, Some(call.time_left));
        Box::pin(async move {
            let reply = service.call(call).await.and_then(check_reply);
            span.end(reply.as_ref().err());
            Ok(reply.into())
        })
    }
}

/// Returns the subject that a route has `named`, or else the one that `target` maps to.
pub(crate) fn subject_of(named: Option<&str>, target: &Fqmn) -> Result<String, Refusal> {
    match named {
        Some(named) => Ok(named.to_owned()),
        // [FQN-11] A subject longer than `subject-max` bytes MUST be rejected with status 414.
        None => subject(target)
            .map_err(|error| Refusal::new(Status::TARGET_TOO_LONG, error.to_string())),
    }
}
