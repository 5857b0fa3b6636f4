//! The table of built-in services, and the lookup of a route's `local:NAME`.

use std::sync::{Arc, OnceLock};

use cmtp_server_builtin::consensus::ConsensusService;
use cmtp_server_builtin::contracts::{Assembly, AssemblyService};
use cmtp_server_builtin::events::audit::Audit;
use cmtp_server_builtin::events::channels::Channels;
use cmtp_server_builtin::evidence::erase::Eraser;
use cmtp_server_builtin::evidence::log::LogService;
use cmtp_server_builtin::names::Registrar;
use cmtp_server_builtin::operator::OperatorService;
use cmtp_server_builtin::samples;
use cmtp_server_builtin::sessions::SessionService;
use cmtp_server_builtin::state::State;
use cmtp_server_builtin::team::TeamService;
use cmtp_server_core::config::Config;
use cmtp_server_core::service::adapter::Adapter;
use cmtp_server_core::service::plan::{Endpoint, Role};
use cmtp_server_core::service::{Services, custom_service};
use cmtp_server_store::journal::Follower;

use crate::fleet::Membership;
use crate::routes::fleet::NotInFleet;

/// A built-in service: its name in configured routes (`to = "local:NAME"`), its default targets,
/// and its constructor.
///
/// A target with a write opcode matches writes. If two targets overlap, the first one wins.
type BuiltIn = (&'static str, &'static [&'static str], fn(&BuiltIns) -> Arc<Endpoint>);

const TABLE: &[BuiltIn] = &[
    ("echo", &["0xS:echo"], |_| Adapter::plain(samples::ECHO)),
    ("time", &["0xS:time"], |_| Adapter::plain(samples::TIME)),
    ("ticks", &["0xS:time:ticks"], |_| Adapter::plain(samples::TICKS)),
    ("hello", &[], |_| Adapter::plain(samples::HELLO)),
    ("whoami", &["0xS:whoami"], |_| Adapter::plain(samples::WHOAMI)),
    ("state", &["0xS:*:**", "0xSW:*:**"], |it| {
        Endpoint::of(it.state.clone(), Role::State, "key-value store")
    }),
    ("registrar", REGISTRAR, |it| {
        Endpoint::of(it.registrar.clone(), Role::Stored, "registered names")
    }),
    ("log", &["0xI:log:*"], |it| Endpoint::of(it.log.clone(), Role::Plain, "")),
    ("audit", &["0xE:audit"], |it| Adapter::plain(Audit::new(it.journal.clone()))),
    ("channels", &["0xE:**", "0xEW:**"], |it| {
        Endpoint::of(it.channels.clone(), Role::Stored, "a channel of events")
    }),
    ("assembly", &["0xA:**", "0xAW:**"], |it| {
        let service = AssemblyService(it.assembly.clone());
        Endpoint::of(service, Role::Stored, "runs contracts; 0xA:code:list lists them")
    }),
];

const REGISTRAR: &[&str] = &["0xR:list", "0xR:whois:*", "0xRW:*:**"];

/// The components of the built-in services. The eraser, session, team, operator and consensus
/// services have no name, so no configured route can reach them.
pub(crate) struct BuiltIns {
    pub(crate) state: State,
    pub(crate) registrar: Registrar,
    pub(crate) channels: Channels,
    pub(crate) assembly: Arc<Assembly>,
    pub(crate) eraser: Arc<Eraser>,
    pub(crate) log: Arc<LogService>,
    pub(crate) sessions: Arc<SessionService>,
    pub(crate) team: Arc<TeamService>,
    pub(crate) operator: Arc<OperatorService>,
    /// `None` on a single node.
    pub(crate) consensus: Option<Arc<ConsensusService>>,
    pub(crate) journal: Follower,
}

/// All in-process services, each opened once.
pub(crate) struct Local {
    pub(crate) shared: BuiltIns,
    built_in: Vec<Arc<Endpoint>>,
    pub(crate) own: Services,
    /// Set once a fleet's node has opened its archive.
    pub(crate) membership: Arc<OnceLock<Arc<Membership>>>,
}

impl Local {
    pub(crate) fn open(shared: BuiltIns, own: Services, config: &Config) -> Self {
        let open = |(name, _, open): &BuiltIn| {
            let replacement = config.fleet.as_ref().and_then(|_| NotInFleet::in_place_of(name));
            replacement.unwrap_or_else(|| open(&shared))
        };
        let built_in = TABLE.iter().map(open).collect();
        Self { shared, built_in, own, membership: Arc::default() }
    }

    /// Looks up a service by its name in a route. Custom services take precedence.
    pub(crate) fn find(&self, name: &str) -> Option<Arc<Endpoint>> {
        let own = custom_service(&self.own, name).map(|it| Adapter::of(it, Role::Plain));
        let mut built_in = TABLE.iter().zip(&self.built_in);
        own.or_else(|| {
            built_in.find(|((built_in, ..), _)| *built_in == name).map(|(_, it)| it.clone())
        })
    }

    /// Returns the default routes, which apply to targets that no configured route matches.
    pub(crate) fn targets(&self) -> impl Iterator<Item = (&'static str, &Arc<Endpoint>)> {
        let built_in = TABLE.iter().zip(&self.built_in);
        built_in.flat_map(|((_, targets, _), it)| targets.iter().map(move |target| (*target, it)))
    }
}

#[cfg(test)]
mod tests {
    use cmtp_server_core::service::BUILT_IN_SERVICES;

    use super::*;

    #[test]
    fn the_table_has_every_built_in_name() {
        assert_eq!(Vec::from_iter(TABLE.iter().map(|(name, ..)| *name)), BUILT_IN_SERVICES);
    }
}
