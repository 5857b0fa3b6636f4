//! A service as the pipeline sees it.

use std::sync::Arc;

use cmtp_codec::{Element, Fqmn, Layer};
use cmtp_spec::Status;

use crate::refusal::Refusal;
use crate::services::assembly::Assembly;
use crate::services::events::changes;
use crate::services::events::channels::Channels;
use crate::services::events::groups::GROUP;
use crate::services::evidence::log::LogService;
use crate::services::fields::text;
use crate::services::iam::standing::Standing;
use crate::services::order::Command;
use crate::services::registrar::{Names, Registrar};
use crate::services::service::{Call, Reply, Service};
use crate::services::state::{self, State};

/// A service, by what has to be known of it beside its answers.
#[derive(Clone)]
pub(crate) enum Handler {
    /// Of which no more has to be known.
    Usual(Arc<dyn Service>),
    /// Its writes may be done twice without harm: hangups and erasures.
    Repeatable(Arc<dyn Service>),
    /// It tells the node's operator what may be wrong with the journal, and does not wait for it.
    Operator(Arc<dyn Service>),
    /// It gets all layers, and answers with one of its own.
    Layered(Arc<dyn Service>),
    /// It takes whatever it is given.
    State(State),
    /// Its writes are decided in the order of all, as State's are.
    Registrar(Registrar),
    /// Its writes are decided in the order of all, as State's are.
    Channels(Channels),
    /// Its requests run on workers, and its writes then take their place in the order of all.
    Assembly(Arc<Assembly>),
    /// Some of its calls only wait.
    Log(Arc<LogService>),
}

impl Handler {
    pub(crate) fn usual(service: impl Service + 'static) -> Self {
        Self::Usual(Arc::new(service))
    }

    pub(crate) const fn is_state(&self) -> bool {
        matches!(self, Self::State(_))
    }

    /// Whether what it answers to a read stands in the journal already.
    pub(crate) const fn reads_journal(&self) -> bool {
        matches!(self, Self::State(_) | Self::Channels(_) | Self::Assembly(_))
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

    /// Whether all that a call does is to wait until time has passed.
    pub(crate) fn only_waits(&self, call: &Call<'_>) -> bool {
        matches!(self, Self::Log(log) if log.only_waits(call))
    }

    /// Whether a request is about what the service keeps below its target.
    pub(crate) fn is_asked_below(&self, target: &Fqmn, origin: &Layer) -> bool {
        self.is_state() && state::is_below(target, origin)
    }

    /// What the service says to a read that asks for more than what stands at its target.
    pub(crate) fn list(
        &self,
        call: &Call<'_>,
        standing: impl FnOnce() -> Standing,
    ) -> Option<Result<Reply, Refusal>> {
        match self {
            Self::State(state) if !call.target.is_write() => state.list(call, standing),
            Self::Channels(channels) if follows_changes(call.target) => {
                Some(changes::follow(channels.journal(), call, standing()))
            }
            Self::Channels(channels) if !call.target.is_write() => {
                let group = text(call.origin, GROUP).transpose()?;
                Some(group.and_then(|group| channels.group(call, group, &standing())))
            }
            _ => None,
        }
    }

    /// What a write is to the order of all, where the service keeps something in the journal.
    pub(crate) fn command(
        &self,
        call: &Call<'_>,
        names: &Names,
    ) -> Option<Result<Box<dyn Command>, Refusal>> {
        match self {
            Self::State(state) => Some(state.command(call)),
            // What a service keeps tells of itself.
            Self::Channels(_) if follows_changes(call.target) => {
                let detail = "these events come from what changes there, and from nobody else";
                Some(Err(Refusal::new(Status::BAD_REQUEST, detail)))
            }
            Self::Channels(channels) => Some(channels.command(call)),
            Self::Registrar(_) => {
                Some(names.check_write(call.target).and_then(|()| Registrar::command(call)))
            }
            _ => None,
        }
    }

    pub(crate) fn service(&self) -> &dyn Service {
        match self {
            Self::Usual(service)
            | Self::Repeatable(service)
            | Self::Operator(service)
            | Self::Layered(service) => service.as_ref(),
            Self::State(state) => state,
            Self::Channels(channels) => channels,
            Self::Registrar(registrar) => registrar,
            Self::Assembly(assembly) => assembly.as_ref(),
            Self::Log(log) => log.as_ref(),
        }
    }
}

/// Whether a target of the Events is about what another service keeps: `0xE:0xS:…`.
fn follows_changes(target: &Fqmn) -> bool {
    matches!(target.elements().nth(1), Some(Element::Opcode(_)))
}
