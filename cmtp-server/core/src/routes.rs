//! The route table, which maps each target to an upstream or to a service in the node.
//!
//! The node opens the services, and the table only holds them.

mod misrouted;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cmtp_codec::http::{
    ApiDescription, ApiName, RouteDescription, header_name, is_secret, with_hyphens,
};
use cmtp_codec::{Fqmn, Layer, Pattern, VARINT_MAX};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{JournalMode, Opcode, Status, limits};

use crate::access::issuers::Issuers;
use crate::config::{
    ClientAddress, Config, Destination, RouteConfig, StoreMax, WithheldPaths, api_of,
    nats_prefixes, read_spelling, spelled,
};
use crate::routes::misrouted::NewKeys;
use crate::service::BoxFuture;
use crate::service::fields::is_below;
use crate::service::input::DuplexKind;
use crate::service::plan::{Announced, Endpoint, Role};
use crate::upstream::external::check_no_token;

/// The route table. The first route that matches a target wins.
pub struct Routes {
    table: Vec<Route>,
    /// Differs from that of every other table in this process.
    version: u64,
    /// The APIs that have withheld paths.
    withheld: Vec<(ApiName, WithheldPaths)>,
    has_value: Box<dyn Fn(&Fqmn) -> bool + Send + Sync>,
    /// Set if an API is on NATS.
    pub survey: Option<Box<Survey>>,
}

/// Asks the NATS services for their endpoints.
pub type Survey = dyn Fn() -> BoxFuture<'static, Arc<Announced>> + Send + Sync;

/// A target pattern and the service that handles it.
#[derive(Clone)]
pub struct Route {
    /// The name in warnings. All rows of an API have the same one, and so one share of the node.
    pub(crate) name: String,
    pattern: Pattern,
    /// Whether the route serves writes. The pattern uses read opcodes in either case.
    serves_writes: bool,
    /// The headers that an API route lists as secret.
    secrets: Vec<String>,
    /// Whether the API belongs to another party.
    is_external: bool,
    pub(crate) service: Arc<Endpoint>,
    pub timeout: Duration,
    pub(crate) journal: JournalMode,
    about: Option<String>,
    /// Applies only to a route to State.
    new_keys: NewKeys,
    /// Whether the route serves requests that a peer forwarded.
    accepts_peers: bool,
    /// Whether this is the root of an API on NATS that has a service only at its `paths`.
    pub(crate) is_vacant: bool,
    /// The kinds of duplex call that continue if they are open.
    pub(crate) duplex: Vec<DuplexKind>,
    /// Set if the service is outside the node.
    pub gateway: Option<Arc<RouteDescription>>,
}

/// The place of a route in one [`Routes`].
#[derive(Clone, Copy)]
pub(crate) struct RouteNumber {
    version: u64,
    position: usize,
}

impl Routes {
    /// Creates the table. `has_value` returns whether State has a value for a target.
    pub fn new(
        table: Vec<Route>,
        config: &Config,
        has_value: impl Fn(&Fqmn) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            table,
            version: OPENED.fetch_add(1, Ordering::Relaxed),
            withheld: config.routes.iter().filter_map(api_withheld).collect(),
            has_value: Box::new(has_value),
            survey: None,
        }
    }

    /// Returns each route's pattern and whether it serves writes, except for the protocol's own
    /// `0xI` routes.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = (&Pattern, bool)> {
        let patterns = self.table.iter().map(|route| (&route.pattern, route.serves_writes));
        patterns.filter(|(pattern, _)| pattern.opcode() != Opcode::I)
    }

    /// Returns the service of each API.
    pub(crate) fn apis(&self) -> Vec<&Arc<Endpoint>> {
        let rows = self.table.iter().filter(|it| it.has_role(Role::Api));
        let mut services = Vec::from_iter(rows.map(|it| &it.service));
        services.dedup_by(|one, other| Arc::ptr_eq(one, other));
        services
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
    pub fn find(&self, target: &Fqmn) -> Option<&Route> {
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
        if number.version == self.version { self.table.get(number.position) } else { None }
    }
}

impl Route {
    /// Creates the route to a built-in service. Returns `None` if `target` is no pattern.
    pub fn built_in(
        target: &str,
        service: Arc<Endpoint>,
        journal: JournalMode,
        config: &Config,
    ) -> Option<Self> {
        let (pattern, serves_writes) = read_spelling(target);
        Some(Self {
            name: format!("the route {target}"),
            pattern: Pattern::parse(&pattern).ok()?,
            serves_writes,
            secrets: Vec::new(),
            is_external: false,
            service,
            timeout: Duration::from_secs(limits::SERVICE_DEADLINE),
            journal,
            about: None,
            new_keys: config.state.prefixes.clone().map_or(NewKeys::Marked, NewKeys::Listed),
            accepts_peers: true,
            is_vacant: false,
            duplex: Vec::new(),
            gateway: None,
        })
    }

    /// Creates the rows of a configured route. An API has four: reads and writes, at and below its root.
    pub fn configured(route: &RouteConfig, config: &Config, service: Arc<Endpoint>) -> Vec<Self> {
        let opened = Self::new(route, config, service);
        let Some(api) = route.api() else { return vec![opened] };
        let mut rows = Vec::new();
        let has_only_paths = nats_prefixes(route).last().is_some_and(|it| !it.path.is_empty());
        for serves_writes in [false, true] {
            for (pattern, is_vacant) in [(api.root(), has_only_paths), (api.below(), false)] {
                rows.push(Self {
                    pattern: pattern.clone(),
                    serves_writes,
                    is_vacant,
                    ..opened.clone()
                });
            }
        }
        rows
    }

    fn new(route: &RouteConfig, config: &Config, service: Arc<Endpoint>) -> Self {
        let api = api_of(route);
        Self {
            name: match route.api() {
                Some(api) => format!("the API {api}"),
                None => format!("the route {}", spelled(&route.target, route.serves_writes)),
            },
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
            is_vacant: false,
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
            mcp_paths: if api.mcp.is_some() {
                api.prefixes.iter().map(|it| it.path.clone()).collect()
            } else {
                Vec::new()
            },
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

/// The number of tables that this process has opened.
static OPENED: AtomicU64 = AtomicU64::new(0);
