//! The route table, which maps targets to services.

pub(crate) mod misrouted;

use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::{Fqmn, Layer, Pattern, subject};
use cmtp_spec::{BusAuth, JournalMode, Opcode, Status, binding, limits};
use serde::Serialize;
use serde_json::json;

use crate::config::{
    Bus, Config, Destination, HttpRouteError, RouteConfig, read_spelling, spelled,
};
use crate::node_keys::NodeKeys;
use crate::refusal::Refusal;
use crate::services::fields::reject_http_fields;
use crate::services::handler::Handler;
use crate::services::service::{BoxFuture, Call, Reply, Service};
use crate::services::upstream::http::{HttpService, UpstreamMetrics};
use crate::services::upstream::nats;
use crate::services::{Local, Services};

/// The route table. The first route that matches a target wins.
pub(crate) struct Routes {
    table: Vec<Route>,
    pub(crate) metrics: UpstreamMetrics,
    /// One for each route that a cluster member cannot open.
    pub(crate) warnings: Vec<String>,
}

/// The destination that the dispatch layer records.
#[derive(Clone)]
enum Subject {
    /// An in-process service, which usually has no dispatch layer, or an HTTP service, which builds
    /// its own subject.
    Local,
    /// The subject that the target maps to.
    OfTarget,
    /// A subject that the route specifies.
    Named(String),
}

/// A target pattern and the service that handles it.
#[derive(Clone)]
pub(crate) struct Route {
    pattern: Pattern,
    /// Whether the route serves writes. The pattern uses read opcodes in either case.
    serves_writes: bool,
    subject: Subject,
    pub(crate) service: Handler,
    pub(crate) timeout: Duration,
    pub(crate) journal: JournalMode,
    about: Option<String>,
    /// For the default route to State: the allowed first elements of new keys, besides addresses.
    /// `None` allows any.
    pub(crate) prefixes: Option<Vec<String>>,
    /// Whether the route serves requests that a peer forwarded.
    pub(crate) accepts_peers: bool,
    /// Set if the service is outside the node.
    pub(crate) gateway: Option<Arc<GatewaySettings>>,
    is_unopened: bool,
}

/// [SES-22] The settings of a route that an HTTP gateway needs.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct GatewaySettings {
    http: bool,
    headers: Vec<String>,
    timeout_ms: u128,
    #[serde(skip_serializing_if = "Option::is_none")]
    api: Option<serde_json::Value>,
}

impl GatewaySettings {
    fn of(route: &RouteConfig) -> Option<Self> {
        let (http, api) = match route.service() {
            Destination::Nats(_) => (false, None),
            Destination::Http(http) => (true, http.api.as_ref().map(|api| (http, api))),
            _ => return None,
        };
        let api = api.map(|(http, api)| {
            json!({
                "name": api.name.as_str(),
                "reads": api.reads,
                "secrets": api.secrets,
                "grpc": true,
                "address": api.passes_address || http.upstreams.is_sticky,
                "cancel": !api.finishes_writes,
                "cors": api.handles_cors,
                "signatures": !route.signs && http.secret.is_none(),
            })
        });
        let timeout_ms = route.timeout.as_millis();
        Some(Self { http, headers: route.headers.clone(), timeout_ms, api })
    }
}

impl Routes {
    /// Builds the table.
    pub(crate) fn open(
        config: &Config,
        local: &Local,
        bus: Option<&nats::Bus>,
        keys: &Arc<NodeKeys>,
    ) -> Result<Self, RouteError> {
        let built_in = |(pattern, serves_writes): (&str, bool), service, timeout, journal| {
            let pattern = Pattern::parse(pattern)
                .map_err(|_built_in| RouteError::no_service(pattern, &local.own))?;
            let (subject, about) = (Subject::Local, None);
            let prefixes = config.state.prefixes.clone().filter(|_| Handler::is_state(&service));
            Ok(Route {
                pattern,
                serves_writes,
                subject,
                service,
                timeout,
                journal,
                about,
                prefixes,
                accepts_peers: true,
                gateway: None,
                is_unopened: false,
            })
        };
        let (default_timeout, mode) =
            (Duration::from_secs(limits::SERVICE_DEADLINE), config.journal.mode);
        let sessions = || Handler::Repeatable(local.shared.sessions.clone());
        let log = || Handler::Log(Arc::clone(&local.shared.log));
        let operator = || Handler::Operator(local.shared.operator.clone());
        let eraser = Handler::Repeatable(local.shared.eraser.clone());
        // Searching a large journal is slow, so only the caller's `not-after` limits an erasure.
        let erase_timeout = Duration::from_secs(limits::NOT_AFTER_MAX);
        // These come first so that no configured route can redirect them. Most of them skip the
        // scope and policy checks, which is safe only for the node's own services.
        let team_list = Handler::Operator(local.shared.team.clone());
        let join = Handler::Generic(local.shared.team.clone());
        let team_change = |target: &str| {
            let service = Handler::Repeatable(local.shared.team.clone());
            built_in((&read_spelling(target).0, true), service, default_timeout, JournalMode::WAL)
        };
        let mut routes = vec![
            // [TEM-1] A node MUST serve these itself.
            built_in((binding::TEAM_LIST, false), team_list, default_timeout, mode)?,
            team_change(binding::TEAM_ADD)?,
            team_change(binding::TEAM_INVITE)?,
            team_change(binding::TEAM_REMOVE)?,
            // [LOG-19] A restore revives used invitations, so a join waits like any other write.
            built_in(
                (&read_spelling(binding::SESSION_JOIN).0, true),
                join,
                default_timeout,
                JournalMode::WAL,
            )?,
            built_in(
                (binding::SESSION_PATTERN, false),
                sessions(),
                default_timeout,
                JournalMode::WAL,
            )?,
            built_in(
                (binding::SESSION_PATTERN, true),
                sessions(),
                default_timeout,
                JournalMode::WAL,
            )?,
            built_in((binding::LOG_CHECKPOINT, false), log(), default_timeout, mode)?,
            built_in((binding::LOG_PROOF, false), log(), default_timeout, mode)?,
            built_in((ERASE, true), eraser, erase_timeout, JournalMode::WAL)?,
            built_in((binding::NODE_STATUS, false), operator(), default_timeout, mode)?,
            built_in((binding::NODE_SESSIONS, false), operator(), default_timeout, mode)?,
        ];
        if let Some(consensus) = &local.shared.consensus {
            for target in [binding::CLUSTER_STATUS, binding::CLUSTER_WITNESSES] {
                let service = Handler::Generic(consensus.clone());
                routes.push(built_in((target, false), service, default_timeout, mode)?);
            }
        }
        let mut warnings = Vec::new();
        let metrics = UpstreamMetrics::default();
        for route in &config.routes {
            let opened = match Route::open(route, bus, config, local, keys, &metrics) {
                // [CLU-25] The route comes from the journal, and must not keep a member from leading.
                Err(error) if local.shared.consensus.is_some() => {
                    let warning = format!(
                        "this member rejects the requests of a route: {}; fix that, and move the \
                         leadership with `cmtpd cluster transfer`",
                        error.describe()
                    );
                    tracing::error!("{warning}");
                    warnings.push(warning);
                    Route {
                        is_unopened: true,
                        ..Route::new(route, config, Handler::generic(Unopened), Subject::Local)
                    }
                }
                opened => opened?,
            };
            if let Handler::Http(http) = &opened.service {
                http.start_checks();
            }
            let api = if let Destination::Http(http) = route.service() { http.api() } else { None };
            let Some(api) = api else {
                routes.push(opened);
                continue;
            };
            for serves_writes in [false, true] {
                for pattern in [api.root().clone(), api.below().clone()] {
                    routes.push(Route { pattern, serves_writes, ..opened.clone() });
                }
            }
        }
        for (target, service) in local.targets() {
            let (pattern, serves_writes) = read_spelling(target);
            let target = (pattern.as_str(), serves_writes);
            routes.push(built_in(target, service.clone(), default_timeout, mode)?);
        }
        Ok(Self { table: routes, metrics, warnings })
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
                Destination::Nats(_) if config.bus == Bus::Local => {
                    return Err(RouteError::NoBus { target });
                }
                Destination::Http(http) => {
                    let opened = HttpService::open(
                        route,
                        http,
                        config.body_max,
                        keys,
                        &UpstreamMetrics::default(),
                    );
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
    pub(crate) fn has_failing_service(&self) -> bool {
        self.table
            .iter()
            .any(|route| matches!(&route.service, Handler::Http(http) if http.is_failing()))
    }

    /// Returns the route for a request. If `target` has none, a listing or batch uses the route of
    /// the keys below it.
    pub(crate) fn find_for(&self, target: &Fqmn, origin: &Layer) -> Option<&Route> {
        let below = || {
            let below = Fqmn::parse_target(&format!("{}:~", target.target())).ok()?;
            self.find(&below).filter(|it| it.service.addresses_children(target, origin))
        };
        self.find(target).or_else(below)
    }

    /// Returns the route for `target`.
    pub(crate) fn find(&self, target: &Fqmn) -> Option<&Route> {
        let serves = |route: &&Route| route.serves_writes == target.is_write();
        self.table.iter().filter(serves).find(|route| route.pattern.covers(target))
    }
}

impl Route {
    fn open(
        route: &RouteConfig,
        bus: Option<&nats::Bus>,
        config: &Config,
        local: &Local,
        keys: &Arc<NodeKeys>,
        metrics: &UpstreamMetrics,
    ) -> Result<Self, RouteError> {
        let (service, subject) = match route.service() {
            Destination::Local(name) => {
                let missing = || RouteError::no_service(name, &local.own);
                (local.find(name).ok_or_else(missing)?, Subject::Local)
            }
            Destination::Nats(subject) => {
                let bus =
                    bus.ok_or_else(|| RouteError::NoBus { target: route.target.to_string() })?;
                let (bus, body_max) = (bus.for_route(route), config.body_max);
                let handler = if route.actors.is_empty() {
                    Handler::generic(nats::Plain::new(bus, route, body_max))
                } else {
                    Handler::Layered(Arc::new(nats::Layered::new(bus, route, body_max, keys)))
                };
                (handler, subject.clone().map_or(Subject::OfTarget, Subject::Named))
            }
            Destination::Http(http) => {
                let invalid = |error| RouteError::Http { target: route.target.to_string(), error };
                let service = HttpService::open(route, http, config.body_max, keys, metrics)
                    .map_err(invalid)?;
                (Handler::Http(Arc::new(service)), Subject::Local)
            }
            // `service` never returns this.
            Destination::ForPeers(_) => (Handler::generic(Unopened), Subject::Local),
        };
        Ok(Self::new(route, config, service, subject))
    }

    fn new(route: &RouteConfig, config: &Config, service: Handler, subject: Subject) -> Self {
        Self {
            pattern: route.target.clone(),
            serves_writes: route.serves_writes,
            subject,
            service,
            timeout: route.timeout,
            journal: route.journal.unwrap_or(config.journal.mode),
            about: route.about.clone(),
            prefixes: None,
            accepts_peers: route.accepts_peers(),
            gateway: GatewaySettings::of(route).map(Arc::new),
            is_unopened: false,
        }
    }

    /// [CLU-25] Rejects any request if this member cannot open the route.
    pub(crate) fn check_open(&self) -> Result<(), Refusal> {
        if self.is_unopened { Err(Unopened::refusal()) } else { Ok(()) }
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
        self.about.as_deref().unwrap_or_else(|| self.service.about())
    }

    /// Checks the request's fields and returns its destination, or `None` for an in-process
    /// service. Not for HTTP services.
    pub(crate) fn subject(&self, target: &Fqmn, origin: &Layer) -> Result<Option<String>, Refusal> {
        self.service.check_fields(target, origin)?;
        reject_http_fields(origin)?;
        match &self.subject {
            Subject::Named(subject) => Ok(Some(subject.clone())),
            Subject::Local if self.service.bus_auth() == BusAuth::LOCAL => Ok(None),
            // [FQN-11] A subject longer than `subject-max` bytes MUST be rejected with status 414.
            Subject::Local | Subject::OfTarget => subject(target)
                .map(Some)
                .map_err(|error| Refusal::new(Status::TARGET_TOO_LONG, error.to_string())),
        }
    }
}

/// Stands in for the service of a route that a cluster member cannot open.
struct Unopened;

impl Unopened {
    fn refusal() -> Refusal {
        let detail = "the cluster's leader cannot open this route; its log has the cause";
        Refusal::new(Status::UNAVAILABLE, detail).without_effect()
    }
}

impl Service for Unopened {
    fn call<'a>(&'a self, _call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        Box::pin(async move { Err(Self::refusal()) })
    }

    fn bus_auth(&self) -> BusAuth {
        BusAuth::LOCAL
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

/// The target that the operator calls to erase a message.
const ERASE: &str = "0xI:erase";
