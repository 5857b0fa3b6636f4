//! The API `console`, whose only effect is the journal entry of a look. `gateway/console` serves the results.

use cmtp_codec::http::{ApiDescription, ApiName, ConsoleRequest, RouteDescription};
use cmtp_server_core::config::Config;
use cmtp_server_core::service::Reply;
use cmtp_server_core::service::plan::{
    Context, Handling, Plan, PlanRequest, Planner, Running, Work,
};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{BusAuth, Status, binding};

use crate::look_rule::LookRule;

/// Responds with 204 to a look that the policies permit.
pub struct Looks(LookRule);

/// The work for a permitted look.
struct NoContent;

impl Looks {
    pub fn new(config: &Config) -> Self {
        Self(LookRule::of(config))
    }

    /// Returns the route as the node's HTTPS listener needs it.
    pub fn describe(api: &ApiName, timeout_ms: u64) -> RouteDescription {
        RouteDescription {
            target: api.below().to_string(),
            http: true,
            plain_nats: false,
            headers: Vec::new(),
            timeout_ms,
            api: Some(ApiDescription { name: api.to_string(), ..ApiDescription::default() }),
            door: false,
        }
    }
}

impl Planner for Looks {
    fn plan(&self, request: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        let origin = request.call.origin;
        // [LOK-2] A node MUST reject every other caller.
        let look = ConsoleRequest::of(origin).filter(|_| request.is_in_node);
        let decided = request.user_decision.zip(look);
        let Some(((decision, look), path)) = decided.zip(origin.literal(binding::HTTP_PATH)) else {
            return Err(Refusal::forbidden("only the node's console may call this target"));
        };
        self.0.check(request.policies, decision, &look.viewer, request.call.target)?;
        let subject = format!("0xS:{}:** GET {path}", binding::CONSOLE_API);
        let handling =
            Handling { dispatch: Some((subject, BusAuth::LOCAL)), ..Handling::default() };
        Ok(Plan::new(NoContent, handling))
    }
}

impl Work for NoContent {
    fn run<'a>(self: Box<Self>, _context: Context<'a, '_>) -> Running<'a>
    where
        Self: 'a,
    {
        Box::pin(async { Ok(Ok(Reply::empty(NO_CONTENT)).into()) })
    }
}

const NO_CONTENT: Status = Status(204);
