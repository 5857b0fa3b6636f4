//! The route table, which maps each target to an upstream or to a service in the node.
//!
//! [`local`] lists the built-in services and their default targets.

pub(crate) mod local;
mod misrouted;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cmtp_codec::http::{
    ApiDescription, ApiName, RouteDescription, header_name, is_secret, with_hyphens,
};
use cmtp_codec::{Fqmn, Layer, Pattern, VARINT_MAX};
use cmtp_spec::{JournalMode, Opcode, Status, binding, limits};

use crate::access::issuers::Issuers;
use crate::builtin::evidence::proofs::Proofs;
use crate::builtin::looks::Looks;
use crate::builtin::state::State;
use crate::config::{
    Bus, ClientAddress, Config, ConsoleSettings, Destination, HttpRouteError, RouteConfig,
    StoreMax, WithheldPaths, api_of, read_spelling, spelled,
};
use crate::node_keys::NodeKeys;
use crate::refusal::Refusal;
use crate::routes::local::{BuiltIns, Local};
use crate::routes::misrouted::NewKeys;
use crate::service::Services;
use crate::service::adapter::Adapter;
use crate::service::fields::is_below;
use crate::service::input::DuplexKind;
use crate::service::plan::{Endpoint, Plan, Planner, Request, Role};
use crate::upstream::external::check_no_token;
use crate::upstream::http::{HttpService, UpstreamMetrics};
use crate::upstream::nats;

/// The route table. The first route that matches a target wins.
pub(crate) struct Routes {
    table: Vec<Route>,
    /// Differs from that of every other table in this process.
    version: u64,
    upstreams: Vec<Arc<HttpService>>,
    plain_services: Vec<Arc<nats::Plain>>,
    /// The APIs that have withheld paths.
    withheld: Vec<(ApiName, WithheldPaths)>,
    state: State,
    pub(crate) proofs: Arc<Proofs>,
    pub(crate) metrics: UpstreamMetrics,
    /// One for each route that a cluster member cannot open.
    warnings: Vec<String>,
}

/// A target pattern and the service that handles it.
#[derive(Clone)]
pub(crate) struct Route {
    pattern: Pattern,
    /// Whether the route serves writes. The pattern uses read opcodes in either case.
    serves_writes: bool,
    /// The headers that an API route lists as secret.
    secrets: Vec<String>,
    /// Whether the API belongs to another party.
    is_external: bool,
    pub(crate) service: Arc<Endpoint>,
    pub(crate) timeout: Duration,
    pub(crate) journal: JournalMode,
    about: Option<String>,
    /// Applies only to a route to State.
    new_keys: NewKeys,
    /// Whether the route serves requests that a peer forwarded.
    accepts_peers: bool,
    /// The kinds of duplex call that continue if they are open.
    pub(crate) duplex: Vec<DuplexKind>,
    /// Set if the service is outside the node.
    pub(crate) gateway: Option<Arc<RouteDescription>>,
}

/// The place of a route in one [`Routes`].
#[derive(Clone, Copy)]
pub(crate) struct RouteNumber {
    version: u64,
    position: usize,
}

impl Routes {
    /// Builds the table.
    pub(crate) fn open(
        config: &Config,
        local: &Local,
        bus: Option<&nats::Bus>,
        keys: &Arc<NodeKeys>,
    ) -> Result<Self, RouteError> {
        let built_in = |(target, service, journal): (&str, Arc<Endpoint>, _)| {
            let (pattern, serves_writes) = read_spelling(target);
            let pattern = Pattern::parse(&pattern)
                .map_err(|_built_in| RouteError::no_service(target, &local.own))?;
            // Searching a large journal is slow, so only the caller's `not-after` limits an erasure.
            let timeout =
                if target == ERASE { limits::NOT_AFTER_MAX } else { limits::SERVICE_DEADLINE };
            let new_keys = config.state.prefixes.clone().map_or(NewKeys::Marked, NewKeys::Listed);
            Ok(Route {
                pattern,
                serves_writes,
                secrets: Vec::new(),
                is_external: false,
                service,
                timeout: Duration::from_secs(timeout),
                journal,
                about: None,
                new_keys,
                accepts_peers: true,
                duplex: Vec::new(),
                gateway: None,
            })
        };
        let mode = config.journal.mode;
        let BuiltIns { team, sessions, operator, eraser, log, consensus, .. } = &local.shared;
        let team = |role| Adapter::of(team.clone(), role);
        let sessions = Adapter::of(sessions.clone(), Role::Repeatable);
        let operator = Adapter::of(operator.clone(), Role::Operator);
        let proofs = Arc::new(Proofs::new(log, config));
        let log = Endpoint::of(log.clone(), Role::Plain, "");
        // These come first so that no configured route can redirect them. Most of them skip the
        // scope and policy checks, which is safe only for the node's own services.
        let mut own = vec![
            // [TEM-1] A node MUST serve these itself.
            (binding::TEAM_LIST, team(Role::Operator), mode),
            (binding::TEAM_ADD, team(Role::Repeatable), JournalMode::WAL),
            (binding::TEAM_INVITE, team(Role::Repeatable), JournalMode::WAL),
            (binding::TEAM_REMOVE, team(Role::Repeatable), JournalMode::WAL),
            // [LOG-19] A restore revives used invitations, so a join waits like any other write.
            (binding::SESSION_JOIN, team(Role::Plain), JournalMode::WAL),
            (binding::SESSION_PATTERN, sessions.clone(), JournalMode::WAL),
            (SESSION_WRITES, sessions, JournalMode::WAL),
            (binding::LOG_CHECKPOINT, log, mode),
            (binding::LOG_PROOF, Endpoint::of(Arc::clone(&proofs), Role::Plain, ""), mode),
            (ERASE, Adapter::of(eraser.clone(), Role::Repeatable), JournalMode::WAL),
            (binding::NODE_STATUS, operator.clone(), mode),
            (binding::NODE_SESSIONS, operator, mode),
        ];
        if let Some(consensus) = consensus {
            for target in [binding::CLUSTER_STATUS, binding::CLUSTER_WITNESSES] {
                own.push((target, Adapter::of(consensus.clone(), Role::Plain), mode));
            }
        }
        let mut routes = own.into_iter().map(built_in).collect::<Result<Vec<_>, _>>()?;
        if let Some(ConsoleSettings { api, .. }) = &config.console {
            let looks =
                Endpoint::of(Looks::new(config), Role::Api, "records the requests to the console");
            let gateway = Arc::new(Looks::describe(api, limits::SERVICE_DEADLINE * 1000));
            for pattern in [api.root(), api.below()]
                .into_iter()
                .flat_map(|it| [spelled(it, false), spelled(it, true)])
            {
                let route = built_in((&pattern, Arc::clone(&looks), JournalMode::WAL))?;
                routes.push(Route { gateway: Some(Arc::clone(&gateway)), ..route });
            }
        }
        let (table, upstreams, metrics, warnings) = Default::default();
        let version = OPENED.fetch_add(1, Ordering::Relaxed);
        let mut all = Self {
            table,
            version,
            upstreams,
            plain_services: Vec::new(),
            withheld: Vec::new(),
            state: local.shared.state.clone(),
            proofs,
            metrics,
            warnings,
        };
        for route in &config.routes {
            let opened = match all.open_route(route, bus, config, local, keys) {
                // [CLU-25] The route comes from the journal, and must not keep a member from leading.
                Err(error) if local.shared.consensus.is_some() => {
                    let warning = format!(
                        "this member rejects the requests of a route: {}; fix that, and move the \
                         leadership with `cmtpd cluster transfer`",
                        error.describe()
                    );
                    tracing::error!("{warning}");
                    all.warnings.push(warning);
                    Route::new(route, config, Endpoint::of(Unopened, role_of(route), ""))
                }
                opened => opened?,
            };
            let Some(api) = route.api() else {
                routes.push(opened);
                continue;
            };
            all.withheld.extend(api_withheld(route));
            for serves_writes in [false, true] {
                for pattern in [api.root().clone(), api.below().clone()] {
                    routes.push(Route { pattern, serves_writes, ..opened.clone() });
                }
            }
        }
        for (target, service) in local.targets() {
            routes.push(built_in((target, service.clone(), mode))?);
        }
        Ok(Self { table: routes, ..all })
    }

    /// Checks that this machine has what the configured routes need, without connecting to anything.
    pub(crate) fn check(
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

    /// Returns each route's pattern and whether it serves writes, except for the protocol's own
    /// `0xI` routes.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = (&Pattern, bool)> {
        let patterns = self.table.iter().map(|route| (&route.pattern, route.serves_writes));
        patterns.filter(|(pattern, _)| pattern.opcode() != Opcode::I)
    }

    /// Whether all upstreams of some HTTP route have failed recently.
    pub(crate) fn has_unusable_service(&self) -> bool {
        self.upstreams.iter().any(|it| it.is_unusable())
    }

    /// Returns a warning for each route that could not be opened, and for each API whose service is down.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let on_http = self.upstreams.iter().flat_map(|it| it.warnings());
        let on_nats = self.plain_services.iter().filter_map(|it| it.failing_api());
        let on_nats = on_nats.map(|api| format!("no upstream of the API {} responds", api.name));
        self.warnings.iter().cloned().chain(on_http).chain(on_nats).collect()
    }

    /// Takes the addresses and failures of the same upstreams in the table that a reload replaces.
    pub(crate) fn inherit(&self, old: &Self) {
        self.metrics.inherit(&old.metrics);
        for service in &self.plain_services {
            old.plain_services.iter().for_each(|it| service.inherit(it));
        }
    }

    pub(crate) const fn withholds(&self) -> bool {
        !self.withheld.is_empty()
    }

    /// Returns the withheld paths of the API `name`, if it has any.
    pub(crate) fn withheld_by(&self, name: &str) -> Option<&WithheldPaths> {
        self.withheld.iter().find(|(api, _)| api.as_str() == name).map(|(_, paths)| paths)
    }

    /// Returns the route for a request. If `target` has none, a listing or batch uses the route of
    /// the keys below it.
    pub(crate) fn find_for(&self, target: &Fqmn, origin: &Layer) -> Option<&Route> {
        let below = || {
            let below = Fqmn::parse_target(&format!("{}:~", target.target())).ok()?;
            self.find(&below).filter(|it| it.has_role(Role::State) && is_below(target, origin))
        };
        self.find(target).or_else(below)
    }

    /// Returns the route for `target`.
    pub(crate) fn find(&self, target: &Fqmn) -> Option<&Route> {
        self.numbered(self.number_of(target)?)
    }

    /// Like [`Self::find`], for a later [`Self::numbered`].
    pub(crate) fn number_of(&self, target: &Fqmn) -> Option<RouteNumber> {
        let serves = |route: &Route| {
            route.serves_writes == target.is_write() && route.pattern.covers(target)
        };
        self.table
            .iter()
            .position(serves)
            .map(|position| RouteNumber { version: self.version, position })
    }

    /// Returns `None` for a number from before a reload.
    pub(crate) fn numbered(&self, number: RouteNumber) -> Option<&Route> {
        self.table.get(number.position).filter(|_| number.version == self.version)
    }

    fn open_route(
        &mut self,
        route: &RouteConfig,
        bus: Option<&nats::Bus>,
        config: &Config,
        local: &Local,
        keys: &Arc<NodeKeys>,
    ) -> Result<Route, RouteError> {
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
                    ));
                    self.plain_services.push(Arc::clone(&service));
                    let has_no_reads = api_of(route).is_some_and(|api| api.reads.is_empty());
                    let about = if has_no_reads { "on NATS; takes only writes" } else { "" };
                    Endpoint::of(service, role_of(route), about)
                } else {
                    let service = Arc::new(nats::Layered::new(bus, route, config.body_max, keys));
                    let subject = route.subject().map(str::to_owned);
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
            // `service` never returns this.
            Destination::ForPeers(_) => Endpoint::of(Unopened, Role::Plain, ""),
        };
        Ok(Route::new(route, config, service))
    }
}

impl Route {
    fn new(route: &RouteConfig, config: &Config, service: Arc<Endpoint>) -> Self {
        let api = api_of(route);
        Self {
            pattern: route.target.clone(),
            serves_writes: route.serves_writes,
            secrets: api.map(|api| api.secrets.clone()).unwrap_or_default(),
            is_external: api.is_some_and(|api| api.is_external),
            service,
            timeout: route.timeout,
            journal: route.journal.unwrap_or(config.journal.mode),
            about: route.about.clone(),
            new_keys: NewKeys::All,
            accepts_peers: route.accepts_peers(),
            gateway: describe(route, config).map(Arc::new),
            duplex: DuplexKind::of(route),
        }
    }

    /// Returns the pattern with the opcode that callers use.
    pub(crate) fn spelled(&self) -> String {
        spelled(&self.pattern, self.serves_writes)
    }

    /// Whether the route matches every target that `pattern` matches.
    pub(crate) fn serves_all(&self, pattern: &Pattern) -> bool {
        self.pattern.includes(pattern)
    }

    /// Returns a one-sentence description for the list of targets.
    pub(crate) fn about(&self) -> &str {
        self.about.as_deref().unwrap_or(&self.service.about)
    }

    /// [HTP-33] Returns a header that the route lists as secret, and that `origin` has as a field.
    pub(crate) fn exposed_secret<'a>(&self, origin: &'a Layer) -> Option<&'a str> {
        let listed = Some(&self.secrets).filter(|it| !it.is_empty())?;
        let is_listed = |name: &&str| {
            listed.iter().any(|it| with_hyphens(it) == with_hyphens(name))
                && is_secret(name, listed)
        };
        origin.fields().filter_map(header_name).find(is_listed)
    }

    /// [HTP-47] Rejects a request to another party's API that has a token outside its secret headers.
    pub(crate) fn check_no_token(&self, origin: &Layer, issuers: &Issuers) -> Result<(), Refusal> {
        if self.is_external { check_no_token(origin, issuers) } else { Ok(()) }
    }

    /// [MSH-14] Rejects a forwarded request that the route does not serve.
    pub(crate) fn check_forwarded(&self) -> Result<(), Refusal> {
        let (status, detail) = match self.service.role {
            Role::Layered => {
                (Status::NOT_IMPLEMENTED, "a layered NATS service cannot accept forwarded requests")
            }
            // Their data is also reached through batches, lists and feeds on other routes, so only
            // the caller's rights can protect it.
            Role::State | Role::Stored => return Ok(()),
            _ if self.accepts_peers => return Ok(()),
            _ => (
                Status::FORBIDDEN,
                "this route accepts no forwarded requests; its operator can set peers = true",
            ),
        };
        Err(Refusal::new(status, detail))
    }

    pub(crate) fn has_role(&self, role: Role) -> bool {
        self.service.role == role
    }
}

fn role_of(route: &RouteConfig) -> Role {
    if route.api().is_some() { Role::Api } else { Role::Plain }
}

/// Returns the name of an API route and its withheld paths, if it has any.
fn api_withheld(route: &RouteConfig) -> Option<(ApiName, WithheldPaths)> {
    let api = api_of(route).filter(|api| !api.withheld.is_empty())?;
    Some((api.name.clone(), api.withheld.clone()))
}

/// [SES-22] Returns the settings that an HTTP gateway needs, if the service is outside the node.
fn describe(route: &RouteConfig, config: &Config) -> Option<RouteDescription> {
    let http = match route.service() {
        Destination::Nats(_) | Destination::PlainNats(_) => None,
        Destination::Http(http) => Some(http),
        _ => return None,
    };
    let api = api_of(route).map(|api| {
        let is_signed = http.is_some_and(|it| route.signs || it.secret.is_some());
        let duplex = api.takes_duplex();
        ApiDescription {
            name: api.name.as_str().to_owned(),
            reads: api.reads.clone(),
            mcp: api.mcp.clone(),
            mcp_paths: api
                .prefixes
                .iter()
                .filter(|_| api.mcp.is_some())
                .map(|it| it.path.clone())
                .collect(),
            mcp_query: api.mcp_query.is_some(),
            secrets: api.secrets.clone(),
            not_secret: api.not_secret.clone(),
            grpc: http.is_some(),
            address: api.client_address == ClientAddress::Journalled
                || http.is_some_and(|it| it.upstreams.is_sticky),
            cancel: Some(!api.finishes_writes),
            cors: api.handles_cors,
            signatures: !is_signed,
            duplex,
            uploads: duplex && !is_signed && http.is_some_and(|it| it.takes_uploads()),
            searches: http.is_some_and(|it| !it.methods.is_empty()),
            store_max: StoreMax::bytes(api.store_max, config.body_max).min(VARINT_MAX),
        }
    });
    Some(RouteDescription {
        target: spelled(&route.target, route.serves_writes),
        // [NAT-34] Gateways call every API in the same way.
        http: http.is_some() || api.is_some(),
        plain_nats: http.is_none() && route.actors.is_empty(),
        headers: route.lower_case_headers(),
        timeout_ms: u64::try_from(route.timeout.as_millis()).unwrap_or(u64::MAX),
        api,
        door: false,
    })
}

/// [CLU-25] Replaces the service of a route that a cluster member cannot open.
struct Unopened;

impl Planner for Unopened {
    fn plan(&self, _request: &Request<'_>) -> Result<Plan<'_>, Refusal> {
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
        Self::NoService { name: name.to_owned(), known: services.names() }
    }
}

/// The number of tables that this process has opened.
static OPENED: AtomicU64 = AtomicU64::new(0);
/// The target that the operator calls to erase a message.
const ERASE: &str = "0xIW:erase";
/// The write form of [`binding::SESSION_PATTERN`].
const SESSION_WRITES: &str = "0xIW:session:*";
