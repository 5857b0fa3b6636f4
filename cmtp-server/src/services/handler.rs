//! The pipeline's interface to services.

use std::sync::Arc;

use cmtp_codec::{Fqmn, Layer};
use cmtp_spec::{BusAuth, Status};

use crate::refusal::Refusal;
use crate::services::assembly::Assembly;
use crate::services::events::channels::Channels;
use crate::services::events::implied::{self, Implied};
use crate::services::evidence::log::LogService;
use crate::services::fields;
use crate::services::iam::recheck::CallerRights;
use crate::services::order::Command;
use crate::services::registrar::{Names, Registrar};
use crate::services::service::{Call, Reply, Service};
use crate::services::state::{self, State};
use crate::services::upstream::http::HttpService;
use crate::share::pool::Portion;

/// A service, tagged with the special handling that it needs from the pipeline.
#[derive(Clone)]
pub(crate) enum Handler {
    /// Needs no special handling.
    Generic(Arc<dyn Service>),
    /// Has idempotent writes: revocations, erasures and the operator's changes to the team.
    Repeatable(Arc<dyn Service>),
    /// Reports to the operator, including journal failures, and so does not wait for the journal.
    Operator(Arc<dyn Service>),
    /// Receives all layers and responds with its own.
    Layered(Arc<dyn Service>),
    /// Needs a request's secrets, and the authorization of each reading of its path.
    Http(Arc<HttpService>),
    /// Accepts any key. Its writes go through the sequencer.
    State(State),
    /// Manages names. Its writes go through the sequencer.
    Registrar(Registrar),
    /// Serves events. Its writes go through the sequencer.
    Channels(Channels),
    /// Runs requests on workers, then submits the writes to the sequencer.
    Assembly(Arc<Assembly>),
    /// Serves proofs. Some calls only wait for a checkpoint.
    Log(Arc<LogService>),
}

impl Handler {
    pub(crate) fn generic(service: impl Service + 'static) -> Self {
        Self::Generic(Arc::new(service))
    }

    pub(crate) const fn is_state(&self) -> bool {
        matches!(self, Self::State(_))
    }

    /// Whether its responses to reads contain data that is already in the journal.
    pub(crate) const fn reads_journal(&self) -> bool {
        matches!(self, Self::State(_) | Self::Channels(_) | Self::Assembly(_))
    }

    /// Whether it is State, names, events or contracts. Their data is also reached through batches,
    /// lists and feeds on other routes, so only the caller's rights can protect it.
    pub(crate) const fn is_sequenced(&self) -> bool {
        self.reads_journal() || matches!(self, Self::Registrar(_))
    }

    pub(crate) const fn is_layered(&self) -> bool {
        matches!(self, Self::Layered(_))
    }

    pub(crate) const fn is_repeatable(&self) -> bool {
        matches!(self, Self::Repeatable(_))
    }

    pub(crate) const fn is_for_operator(&self) -> bool {
        matches!(self, Self::Operator(_))
    }

    /// Whether a request reads or writes as a member of a consumer group.
    pub(crate) fn is_for_group(&self, origin: &Layer) -> bool {
        let is_named = |name| origin.fields().any(|field| field.name.as_str() == name);
        matches!(self, Self::Channels(_)) && (is_named(fields::GROUP) || is_named(fields::VERB))
    }

    /// Whether a call does nothing but wait for time to pass.
    pub(crate) fn only_waits(&self, call: &Call<'_>) -> bool {
        matches!(self, Self::Log(log) if log.only_waits(call))
    }

    /// Whether a request addresses the keys below its target.
    pub(crate) fn addresses_children(&self, target: &Fqmn, origin: &Layer) -> bool {
        self.is_state() && state::is_below(target, origin)
    }

    /// Rejects a request with fields that this service would ignore or misread.
    pub(crate) fn check_fields(&self, target: &Fqmn, origin: &Layer) -> Result<(), Refusal> {
        match self {
            Self::State(_) => {
                fields::check_unique(origin).and_then(|()| state::check_whole(target, origin))
            }
            Self::Channels(_) => fields::check_unique(origin)
                .and_then(|()| fields::check_not_expected(target, origin)),
            _ => fields::check_not_expected(target, origin),
        }
    }

    /// Returns the second target that the caller must be authorized for, if any.
    pub(crate) fn implied_target(&self, call: &Call<'_>) -> Result<Option<Implied>, Refusal> {
        if matches!(self, Self::Channels(_)) { implied::target(call) } else { Ok(None) }
    }

    /// Whether the response depends on which other targets the caller may read.
    pub(crate) fn needs_standing(&self, call: &Call<'_>) -> bool {
        matches!(self, Self::Channels(_)) || self.addresses_children(call.target, call.origin)
    }

    /// Calls the service and charges the response to `budget`. Pass `standing` if the service
    /// [needs it](Self::needs_standing).
    pub(crate) async fn call(
        &self,
        call: &Call<'_>,
        caller_rights: Option<&CallerRights>,
        budget: &mut Portion<'_>,
    ) -> Result<Reply, Refusal> {
        loop {
            let reply = match (self, caller_rights) {
                (
                    Self::Generic(service)
                    | Self::Repeatable(service)
                    | Self::Operator(service)
                    | Self::Layered(service),
                    _,
                ) => return service.call(call).await,
                (Self::Log(log), _) => return log.call(call).await,
                (Self::State(state), None) => Box::pin(state.read(call, budget)).await?,
                (Self::State(state), Some(caller_rights)) => {
                    Box::pin(state.list(call, caller_rights, budget)).await?
                }
                (Self::Channels(channels), Some(caller_rights)) => {
                    channels.read(call, caller_rights, budget)?
                }
                (Self::Registrar(registrar), _) => registrar.read(call)?,
                (Self::Channels(_) | Self::Assembly(_) | Self::Http(_), _) => {
                    let detail = "the request reached its service without a caller";
                    return Err(Refusal::new(Status::INTERNAL_ERROR, detail));
                }
            };
            // [LIM-10] These reads have no side effects, so one that had to wait for memory is
            // repeated.
            if let Some(reply) = budget.keep(reply.size(), reply).await {
                return Ok(reply);
            }
        }
    }

    /// Parses a write into a command, if the service's writes go directly to the sequencer.
    pub(crate) fn command(
        &self,
        call: &Call<'_>,
        names: &Names,
    ) -> Option<Result<Box<dyn Command>, Refusal>> {
        match self {
            Self::State(state) => Some(state.command(call)),
            Self::Channels(channels) => Some(channels.command(call)),
            Self::Registrar(_) => Some(names.command(call)),
            _ => None,
        }
    }

    /// Returns how the service is reached.
    pub(crate) fn bus_auth(&self) -> BusAuth {
        match self {
            Self::Http(http) => http.bus_auth,
            _ => self.service().map_or(BusAuth::LOCAL, Service::bus_auth),
        }
    }

    /// Returns a one-sentence description for the list of targets.
    pub(crate) fn about(&self) -> &str {
        match self {
            Self::State(_) => "keeps a value under each key",
            Self::Channels(_) => "a channel of events",
            Self::Registrar(_) => "names that callers registered",
            Self::Assembly(_) => "runs contracts; 0xA:code:list names them",
            _ => self.service().map_or("", Service::about),
        }
    }

    fn service(&self) -> Option<&dyn Service> {
        match self {
            Self::Generic(service)
            | Self::Repeatable(service)
            | Self::Operator(service)
            | Self::Layered(service) => Some(service.as_ref()),
            Self::Log(log) => Some(log.as_ref()),
            _ => None,
        }
    }
}
