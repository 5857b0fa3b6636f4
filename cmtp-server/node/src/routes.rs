//! The opening of the services that routes lead to, and the order of the route table.

mod discovery;
mod fleet;
pub(crate) mod local;

use std::sync::Arc;
use std::time::Duration;

use cmtp_server_builtin::evidence::proofs::Proofs;
use cmtp_server_builtin::looks::Looks;
use cmtp_server_core::config::{
    Bus, Config, Destination, HttpRouteError, RouteConfig, api_of, nats_subject, spelled,
};
use cmtp_server_core::routes::{Route, Routes};
use cmtp_server_core::service::adapter::Adapter;
use cmtp_server_core::service::plan::{Endpoint, Plan, PlanRequest, Planner, Role};
use cmtp_server_core::service::{Services, service_names};
use cmtp_server_core::upstream::nats;
use cmtp_server_proxy::{HttpService, UpstreamMetrics};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{JournalMode, binding, limits};

use crate::routes::discovery::Discovery;
use crate::routes::fleet::{Checkpoints, NotInFleet};
use crate::routes::local::{BuiltIns, Local};

/// The services that were opened for one route table. A reload replaces them.
pub struct RouteServices {
    upstreams: Vec<Arc<HttpService>>,
    plain_services: Vec<Arc<nats::Plain>>,
    pub proofs: Arc<Proofs>,
    pub(super) metrics: UpstreamMetrics,
    /// One for each route that a cluster member cannot open.
    warnings: Vec<String>,
}

impl RouteServices {
    /// Opens the services of `config`, and builds their table.
    pub(super) fn open(
        config: &Config,
        local: &Local,
        bus: Option<&nats::Bus>,
        keys: &Arc<NodeKeys>,
    ) -> Result<(Self, Routes), RouteError> {
        let mut all = Self {
            upstreams: Vec::new(),
            plain_services: Vec::new(),
            proofs: Arc::new(Proofs::new(&local.shared.log, config)),
            metrics: UpstreamMetrics::default(),
            warnings: Vec::new(),
        };
        let mut table = own_routes(config, local, &all.proofs)?;
        for route in &config.routes {
            let service = match all.open_route(route, bus, config, local, keys) {
                // [CLU-25] The route comes from the journal, and must not keep a member from leading.
                Err(error) if local.shared.consensus.is_some() => {
                    let warning = format!(
                        "this member rejects the requests of a route: {}; fix that, and move the \
                         leadership with `cmtpd cluster transfer`",
                        error.describe()
                    );
                    tracing::error!("{warning}");
                    all.warnings.push(warning);
                    Endpoint::of(Unopened, role_of(route), "")
                }
                opened => opened?,
            };
            table.extend(Route::configured(route, config, service));
        }
        for route in config.routes.iter().filter(|it| starves_subscribers(it, config)) {
            tracing::warn!(
                route = %route.target,
                "events go only to this route's service, so the channel's subscribers get none"
            );
        }
        for (target, service) in local.targets() {
            table.push(built_in(target, service.clone(), config.journal.mode, config, local)?);
        }
        let state = local.shared.state.clone();
        let mut routes = Routes::new(table, config, move |target| state.holds(target));
        if let Some(bus) = bus
            && all.plain_services.iter().any(|it| it.is_api())
        {
            let discovery = Discovery::new(bus);
            routes.survey = Some(Box::new(move || Box::pin(discovery.announced())));
        }
        Ok((all, routes))
    }

    /// Whether all upstreams of some HTTP route have failed recently.
    pub fn has_unusable_service(&self) -> bool {
        self.upstreams.iter().any(|it| it.is_unusable())
    }

    /// Returns a warning for each route that could not be opened, and for each API whose service is down.
    pub(super) fn warnings(&self) -> Vec<String> {
        let on_http = self.upstreams.iter().flat_map(|it| it.warnings());
        let on_nats = self.plain_services.iter().flat_map(|it| it.warnings());
        self.warnings.iter().cloned().chain(on_http).chain(on_nats).collect()
    }

    /// Takes the addresses and failures of the same upstreams in the table that a reload replaces.
    pub(super) fn inherit(&self, old: &Self) {
        self.metrics.inherit(&old.metrics);
        for service in &self.plain_services {
            old.plain_services.iter().for_each(|it| service.inherit(it));
        }
    }

    fn open_route(
        &mut self,
        route: &RouteConfig,
        bus: Option<&nats::Bus>,
        config: &Config,
        local: &Local,
        keys: &Arc<NodeKeys>,
    ) -> Result<Arc<Endpoint>, RouteError> {
        let service = match route.service() {
            Destination::Local(name) => {
                local.find(name).ok_or_else(|| RouteError::no_service(name, &local.own))?
            }
            Destination::Nats(_) | Destination::PlainNats(_) => {
                let bus =
                    bus.ok_or_else(|| RouteError::NoBus { target: route.target.to_string() })?;
                if route.actors.is_empty() {
                    let service = Arc::new(nats::Plain::new(
                        bus,
                        route,
                        config,
                        &self.metrics.skipped_values,
                        |api, upstream| self.metrics.calls(api, upstream),
                    ));
                    self.plain_services.push(Arc::clone(&service));
                    let has_no_reads = api_of(route).is_some_and(|api| api.reads.is_empty());
                    let about = if has_no_reads { "on NATS; takes only writes" } else { "" };
                    Endpoint::of(service, role_of(route), about)
                } else {
                    let service = Arc::new(nats::Layered::new(bus, route, config.body_max, keys));
                    let subject = nats_subject(route).map(str::to_owned);
                    Endpoint::of(Adapter { service, subject }, Role::Layered, "")
                }
            }
            Destination::Http(http) => {
                let invalid = |error| RouteError::Http { target: route.target.to_string(), error };
                let service = HttpService::open(route, http, config, keys, &self.metrics);
                let service = Arc::new(service.map_err(invalid)?);
                service.start_checks();
                self.upstreams.push(Arc::clone(&service));
                Endpoint::of(service, role_of(route), "")
            }
            // `service` never returns `ForPeers`.
            _ => Endpoint::of(Unopened, Role::Plain, ""),
        };
        Ok(service)
    }
}

/// Returns whether `route` takes a channel's events away, and no route does the same for its subscribers.
fn starves_subscribers(route: &RouteConfig, config: &Config) -> bool {
    route.serves_writes
        && route.target.to_string().starts_with("0xE:")
        && !matches!(route.service(), Destination::Local(name) if name == "channels")
        && !config.routes.iter().any(|it| !it.serves_writes && it.target == route.target)
}

/// Checks that this machine has what the configured routes need, without connecting to anything.
pub(super) fn check_routes(
    config: &Config,
    own: &Services,
    keys: &Arc<NodeKeys>,
) -> Result<(), RouteError> {
    for route in &config.routes {
        let target = route.target.to_string();
        match route.service() {
            Destination::Local(name) if !own.has(name) => {
                return Err(RouteError::no_service(name, own));
            }
            Destination::Nats(_) | Destination::PlainNats(_) if config.bus == Bus::Local => {
                return Err(RouteError::NoBus { target });
            }
            Destination::Http(http) => {
                let opened =
                    HttpService::open(route, http, config, keys, &UpstreamMetrics::default());
                opened.map_err(|error| RouteError::Http { target, error })?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the routes of the node's own targets.
fn own_routes(
    config: &Config,
    local: &Local,
    proofs: &Arc<Proofs>,
) -> Result<Vec<Route>, RouteError> {
    let mode = config.journal.mode;
    let BuiltIns { team, sessions, operator, eraser, log, consensus, .. } = &local.shared;
    let team = |role| Adapter::of(team.clone(), role);
    let sessions = Adapter::of(sessions.clone(), Role::Repeatable);
    let operator = Adapter::of(operator.clone(), Role::Operator);
    let is_in_fleet = config.fleet.is_some();
    let log = match is_in_fleet {
        true => {
            let membership = Arc::clone(&local.membership);
            Endpoint::of(Checkpoints { log: log.clone(), membership }, Role::Plain, "")
        }
        false => Endpoint::of(log.clone(), Role::Plain, ""),
    };
    let invitations = |role| match is_in_fleet {
        true => NotInFleet::endpoint("invitations", role),
        false => team(role),
    };
    // These come first so that no configured route can redirect them. Most of them skip the
    // scope and policy checks, which is safe only for the node's own services.
    let mut own = vec![
        // [TEM-1] A node MUST serve these itself.
        (binding::TEAM_LIST, team(Role::Operator), mode),
        (binding::TEAM_ADD, team(Role::Repeatable), JournalMode::WAL),
        (binding::TEAM_INVITE, invitations(Role::Repeatable), JournalMode::WAL),
        (binding::TEAM_REMOVE, team(Role::Repeatable), JournalMode::WAL),
        // [LOG-19] A restore revives used invitations, so a join waits like any other write.
        (binding::SESSION_JOIN, invitations(Role::Plain), JournalMode::WAL),
        (binding::SESSION_PATTERN, sessions.clone(), JournalMode::WAL),
        (SESSION_WRITES, sessions, JournalMode::WAL),
        (binding::LOG_CHECKPOINT, log, mode),
        (binding::LOG_PROOF, Endpoint::of(Arc::clone(proofs), Role::Plain, ""), mode),
        (ERASE, Adapter::of(eraser.clone(), Role::Repeatable), JournalMode::WAL),
        (binding::NODE_STATUS, operator.clone(), mode),
        (binding::NODE_SESSIONS, operator, mode),
    ];
    if let Some(consensus) = consensus {
        for target in [binding::CLUSTER_STATUS, binding::CLUSTER_WITNESSES] {
            own.push((target, Adapter::of(consensus.clone(), Role::Plain), mode));
        }
    }
    let mut routes = own
        .into_iter()
        .map(|(target, service, journal)| built_in(target, service, journal, config, local))
        .collect::<Result<Vec<_>, _>>()?;
    if let Some(api) = config.console_api() {
        let looks =
            Endpoint::of(Looks::new(config), Role::Api, "records the requests to the console");
        let gateway = Arc::new(Looks::describe(api, limits::SERVICE_DEADLINE * 1000));
        for pattern in [api.root(), api.below()]
            .into_iter()
            .flat_map(|it| [spelled(it, false), spelled(it, true)])
        {
            let mut route =
                built_in(&pattern, Arc::clone(&looks), JournalMode::WAL, config, local)?;
            route.gateway = Some(Arc::clone(&gateway));
            routes.push(route);
        }
    }
    Ok(routes)
}

fn built_in(
    target: &str,
    service: Arc<Endpoint>,
    journal: JournalMode,
    config: &Config,
    local: &Local,
) -> Result<Route, RouteError> {
    let route = Route::built_in(target, service, journal, config);
    let mut route = route.ok_or_else(|| RouteError::no_service(target, &local.own))?;
    if target == ERASE {
        // Searching a large journal is slow, so only the caller's `not-after` limits an erasure.
        route.timeout = Duration::from_secs(limits::NOT_AFTER_MAX);
    }
    Ok(route)
}

fn role_of(route: &RouteConfig) -> Role {
    if route.api().is_some() { Role::Api } else { Role::Plain }
}

/// [CLU-25] Replaces the service of a route that a cluster member cannot open.
struct Unopened;

impl Planner for Unopened {
    fn plan(&self, _request: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        let detail = "the cluster's leader cannot open this route; its log has the cause";
        Err(Refusal::unavailable(detail).without_effect())
    }
}

/// An error in opening a route.
#[derive(Debug)]
pub(crate) enum RouteError {
    /// The route for `target` needs NATS, which is not configured.
    NoBus { target: String },
    /// No local service is called `name`. `known` lists the valid names.
    NoService { name: String, known: String },
    /// The files of an HTTP route cannot be read.
    Http { target: String, error: HttpRouteError },
}

impl RouteError {
    fn describe(&self) -> String {
        match self {
            Self::NoBus { target } => format!("{target} needs NATS"),
            Self::NoService { name, .. } => format!("there is no local service {name}"),
            Self::Http { target, error } => format!("{target}: {error}"),
        }
    }

    pub(crate) fn no_service(name: &str, services: &Services) -> Self {
        Self::NoService { name: name.to_owned(), known: service_names(services) }
    }
}

/// The target that the operator calls to erase a message.
const ERASE: &str = "0xIW:erase";
/// The write form of [`binding::SESSION_PATTERN`].
const SESSION_WRITES: &str = "0xIW:session:*";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn finds_a_route_that_leaves_subscribers_without_events() {
        let service = "http://127.0.0.1:1";
        for (targets, to, expected) in [
            ("0xEW:alarms", service, true),
            ("0xEW:alarms 0xE:news", service, true),
            ("0xEW:alarms 0xE:alarms", service, false),
            ("0xEW:alarms", "local:channels", false),
            ("0xSW:alarms", service, false),
        ] {
            let route = |target| format!("[[route]]\ntarget = '{target}'\nto = '{to}'\n");
            let text = Vec::from_iter(targets.split(' ').map(route)).concat();
            let config = Config::from_toml(&text).unwrap();
            let is_found = config.routes.iter().any(|it| starves_subscribers(it, &config));
            assert_eq!(is_found, expected, "{text}");
        }
    }
}
