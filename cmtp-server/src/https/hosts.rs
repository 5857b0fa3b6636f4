//! The APIs of the listener, by host name. They follow the node's configuration.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;
use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cmtp_client::door::{Gateway, Problem};
use cmtp_codec::Fqmn;
use cmtp_codec::http::{ApiName, DoorUser};
use cmtp_policy::User;
use cmtp_server_console::{Console, ShownApi};
use cmtp_server_core::access::issuers::{Audiences, Issuers, reopen_issuers};
use cmtp_server_core::config::{ANY_HOST, ApiSettings, Config, HttpsSettings, has_tunnel};
use cmtp_server_core::pipeline::live::LiveConfig;
use cmtp_server_gateway::in_process::{Current, InProcess};
use cmtp_server_gateway::listener::frontend::{Host, Sites};
use cmtp_server_gateway::listener::tunnel::no_tunnel;
use cmtp_server_gateway::proofs::journal::JournalProofs;
use cmtp_server_gateway::site::{Site, SiteSettings};
use cmtp_server_gateway::users::api_credential::HeaderLists;
use cmtp_server_gateway::users::credentials::KeySource;
use cmtp_server_gateway::users::forwarded::Balancers;
use cmtp_server_gateway::users::limits::{Plans, UserLimits};
use cmtp_server_node::key_history::KeyHistory;
use cmtp_server_store::api_keys::ApiKey;
use cmtp_spec::binding;
use futures::future::{BoxFuture, FutureExt};
use parking_lot::RwLock;

/// The sites for the configuration that is in force.
pub(super) struct Hosts {
    pub(super) node: Arc<InProcess>,
    table: RwLock<Table>,
}

#[derive(Default)]
struct Table {
    /// The configuration that the rest follows from.
    live: Weak<LiveConfig>,
    /// They stay in force if a reload removes the table, because only a restart closes the port.
    settings: HttpsSettings,
    balancers: Arc<Balancers>,
    issuers: Arc<Issuers>,
    issuer_error: Option<String>,
    /// A site outlives reloads, and so do the streams and the limits of its users.
    by_api: HashMap<ApiName, Arc<Site>>,
    by_host: HashMap<String, Host>,
    console: Option<Arc<Console>>,
    /// The port of the HTTPS listener, once it serves.
    port: Option<u16>,
}

impl Hosts {
    pub(super) fn new(node: InProcess, config: &Config) -> Self {
        let settings = config.https.clone().unwrap_or_default();
        let table = Table { balancers: balancers(&settings), settings, ..Table::default() };
        Self { node: Arc::new(node), table: RwLock::new(table) }
    }

    /// Returns the reason that the identity providers of the configuration are not in force.
    pub(super) fn issuer_error(&self) -> Option<String> {
        self.refresh().ok()?;
        self.table.read().issuer_error.clone()
    }

    pub(super) fn console(&self) -> Result<Arc<Console>, Problem> {
        self.refresh()?;
        let console = self.table.read().console.clone();
        console.ok_or_else(|| {
            Problem::unavailable("the configuration that is in force has no console")
        })
    }

    /// Tells the console the port for the URLs that it shows.
    pub(super) fn set_port(&self, port: u16) {
        let mut table = self.table.write();
        table.port = Some(port);
        table.live = Weak::new();
    }

    /// Returns the warnings about the APIs, one sentence each.
    pub(super) fn warnings(&self) -> Vec<String> {
        if self.table.read().port.is_none() {
            return Vec::new();
        }
        let Ok(current) = self.refresh() else { return Vec::new() };
        let (config, policies) = (&current.live.config, current.node.pipeline().iam.policies.get());
        let mut all = Vec::new();
        if !config.has_public_api() && !has_tunnel(config) {
            all.push("the gateway serves no API; add `public` to a route".to_owned());
        }
        // No key has this name, so only a permit for every principal applies to it.
        let stranger = User::new(DoorUser::of(DoorUser::API_KEY, "*")).ok();
        let is_open = |api: &&ApiSettings| {
            let root = Fqmn::parse_target(&api.name.root().to_string()).ok();
            stranger
                .as_ref()
                .zip(root)
                .is_some_and(|(user, root)| policies.decide_user(user, &root).is_allowed)
        };
        all.extend(config.public_apis().filter(is_open).map(|api| {
            format!(
                "a policy permits every principal the API {}, and so every user of the gateway",
                api.name
            )
        }));
        all
    }

    /// Applies the node's configuration if it has changed.
    fn refresh(&self) -> Result<Arc<Current>, Problem> {
        let is_current =
            |table: &Table, current: &Current| table.live.as_ptr() == Arc::as_ptr(&current.live);
        let current = self.node.current()?;
        if is_current(&self.table.read(), &current) {
            return Ok(current);
        }
        let mut table = self.table.write();
        // Another request may have applied a newer one meanwhile, which must not be undone.
        let current = self.node.current()?;
        if !is_current(&table, &current) {
            table.apply(&self.node, &current);
        }
        Ok(current)
    }
}

impl Table {
    fn apply(&mut self, node: &Arc<InProcess>, current: &Current) {
        let live = &current.live;
        let config = &live.config;
        self.live = Arc::downgrade(live);
        self.settings = config.https.clone().unwrap_or_else(|| self.settings.clone());
        self.balancers = balancers(&self.settings);
        self.apply_issuers(config);
        self.by_host.clear();
        // An API named like the console must not inherit the site that accepts its tokens, or the reverse.
        if self.console.is_some() != config.console.is_some() {
            self.by_api.retain(|name, _| name.as_str() != binding::CONSOLE_API);
        }
        let of_mcp = config.public_apis().filter(|api| api.mcp.is_some());
        let reserved = Vec::from_iter(of_mcp.flat_map(|api| self.own_audiences(api)));
        let mut shown = Vec::new();
        for api in config.public_apis() {
            let site = self.site(node, &api.name, |site| site);
            let mut settings = self.settings_of(current, &api.name);
            if api.checks_credentials {
                settings.limits.default = self.limits(UserLimits::for_addresses());
            }
            settings.limits.rules.clone_from(&api.limits);
            site.authenticator.set_audiences(Audiences {
                configured: api.audience.clone(),
                own: self.own_audiences(api),
                reserved: reserved.clone(),
                needs_own: api.needs_audience(config),
            });
            site.configure(SiteSettings { leaves_auth: api.checks_credentials, ..settings });
            site.leave_cors_to_api(api.handles_cors);
            site.set_withheld(api.withheld.clone());
            let trusted = config.trusted_headers(&api.name);
            site.set_header_lists(HeaderLists {
                secrets: api.secrets.clone(),
                not_secret: api.not_secret.clone(),
                trusted,
            });
            let hosts = api.public.iter().map(|host| (host.clone(), Host::Api(Arc::clone(&site))));
            self.by_host.extend(hosts);
            let host = api.public.iter().find(|host| *host != ANY_HOST);
            let url = host.zip(self.port).map(|(host, port)| url(host, port, self.settings.plain));
            shown.push(ShownApi { name: api.name.clone(), site, url });
        }
        self.console = config.console_api().map(|api| {
            let site = self.site(node, api, Site::for_console);
            site.configure(SiteSettings {
                issuers: Arc::clone(&live.issuers),
                allows_anonymous: false,
                origins: Vec::new(),
                ..self.settings_of(current, api)
            });
            Arc::new(Console { node: Arc::clone(node), site, apis: shown, owner: None })
        });
        let host = config.console.as_ref().and_then(|it| it.host()).map(str::to_owned);
        if let (Some(host), Some(console)) = (host, self.console.clone()) {
            self.by_host.insert(host, Host::Console(console));
        }
        self.by_api.retain(|name, _| config.listener_apis().any(|api| api == name));
    }

    /// [DOR-10] Returns the audiences that replace the issuer's for `api`. Those of an MCP route are the URLs
    /// that its metadata announces. They never come from `Host`, in which a client could name any server.
    fn own_audiences(&self, api: &ApiSettings) -> Vec<String> {
        if let Some(audience) = &api.audience {
            return vec![audience.clone()];
        }
        let Some(endpoint) = &api.mcp else { return Vec::new() };
        let is_plain = self.settings.plain;
        let mut all = Vec::new();
        for host in api.public.iter().filter(|host| *host != ANY_HOST) {
            // A load balancer may have the usual port.
            let mut origins = vec![url(host, 443, false)];
            origins.extend(is_plain.then(|| url(host, 80, true)));
            origins.extend(self.port.map(|port| url(host, port, is_plain)));
            for origin in origins {
                all.extend([endpoint.as_str(), "/", ""].map(|path| format!("{origin}{path}")));
            }
        }
        all
    }

    /// Returns the site of `api`. `adapt` gets a new one first.
    fn site(&mut self, node: &Arc<InProcess>, api: &ApiName, adapt: fn(Site) -> Site) -> Arc<Site> {
        let site = self.by_api.get(api).cloned().unwrap_or_else(|| {
            let sibling = self.by_api.values().next().map(|site| &*site.gateway);
            let gateway = Gateway::in_node(node.clone(), api.clone(), sibling);
            Arc::new(adapt(Site::new(gateway, JournalProofs::new(Arc::clone(node), api.clone()))))
        });
        self.by_api.insert(api.clone(), Arc::clone(&site));
        site
    }

    fn apply_issuers(&mut self, config: &Config) {
        let mut listed = config.clone();
        listed.issuers.retain(|issuer| self.settings.issuers.contains(&issuer.name));
        listed.irma.clear();
        let issuers = reopen_issuers(&self.issuers, &listed);
        // Keeping the old ones could keep one that was removed.
        self.issuer_error =
            issuers.as_ref().err().map(|error| format!("all tokens are rejected: {error}"));
        self.issuers = Arc::new(issuers.unwrap_or_default());
    }

    fn limits(&self, defaults: UserLimits) -> UserLimits {
        let HttpsSettings { rate, concurrency, daily_bytes, .. } = self.settings;
        defaults.replaced(rate.map(Into::into), concurrency, daily_bytes)
    }

    fn settings_of(&self, current: &Current, api: &ApiName) -> SiteSettings {
        let config = &current.live.config;
        SiteSettings {
            leaves_auth: false,
            keys: match &config.api_keys {
                Some(all) => {
                    let keys = all.get(api.as_str()).cloned().unwrap_or_default();
                    KeySource::Fixed(ApiKey::valid(
                        keys,
                        format!("the cluster's API keys for {api}"),
                    ))
                }
                None => {
                    let history = KeyHistory::new(&current.node.pipeline().ledger, api);
                    KeySource::File(config.api_key_file(api), Some(history))
                }
            },
            issuers: Arc::clone(&self.issuers),
            allows_anonymous: self.settings.anonymous,
            limits: Plans { default: self.limits(UserLimits::default()), rules: Vec::new() },
            origins: self.settings.cors.clone(),
        }
    }
}

impl Sites for Hosts {
    fn find(&self, host: Option<&str>) -> Result<Host, Problem> {
        self.refresh()?;
        let table = self.table.read();
        let named = host.and_then(|host| table.by_host.get(&*host_name(host)));
        let site = named.or_else(|| table.by_host.get(ANY_HOST)).cloned();
        site.ok_or_else(|| {
            let host = host.unwrap_or_default();
            let host = &host[..host.floor_char_boundary(HOST_MAX)];
            Problem::misdirected(format!("no API is served under this host name: {host:?}"))
        })
    }

    fn find_node(&self, host: Option<&str>) -> Result<Arc<Current>, Problem> {
        // [TUN-17] A follower responds with 503.
        let current = self.refresh()?;
        // [TUN-10] Any other name is accepted, because a forwarded port has none of the node's.
        match host.and_then(|host| self.table.read().by_host.get(&*host_name(host)).cloned()) {
            Some(Host::Console(_)) => Err(no_tunnel()),
            _ => Ok(current),
        }
    }

    fn has_tunnel(&self) -> bool {
        let _or_follows = self.refresh();
        self.table.read().settings.tunnel
    }

    fn all(&self) -> Vec<Arc<Site>> {
        // A member that does not lead keeps its sites.
        let _or_follows = self.refresh();
        self.table.read().by_api.values().cloned().collect()
    }

    fn balancers(&self) -> Arc<Balancers> {
        Arc::clone(&self.table.read().balancers)
    }

    fn stop_delay(&self) -> BoxFuture<'static, Duration> {
        match self.node.current() {
            Ok(current) => current.node.pipeline().traffic.stop_delay().boxed(),
            // A cluster member has no stop delay.
            Err(_follows) => pending().boxed(),
        }
    }

    fn limits(&self) -> UserLimits {
        self.table.read().limits(UserLimits::default())
    }

    fn trouble(&self) -> Option<String> {
        let current = match self.refresh() {
            Ok(current) => current,
            Err(problem) => return Some(problem.to_string()),
        };
        let is_missing =
            |api: &&ApiSettings| !current.session.is_enrolled(current.node.pipeline(), &api.name);
        let missing = || current.live.config.public_apis().find(is_missing);
        let missing = || {
            missing().map(|api| format!("the gateway's policy for {} is not in force", api.name))
        };
        current.node.monitor().trouble().or_else(missing)
    }
}

impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosts").finish_non_exhaustive()
    }
}

fn balancers(settings: &HttpsSettings) -> Arc<Balancers> {
    Arc::new(Balancers {
        proxies: settings.proxies.clone(),
        use_proxy_protocol: settings.proxy_protocol,
        idle_timeout: settings.idle_timeout_ms.map(Duration::from_millis),
    })
}

/// Returns the URL of the listener under the name `host`.
pub(super) fn url(host: &str, port: u16, is_plain: bool) -> String {
    let (scheme, usual) = if is_plain { ("http", 80) } else { ("https", 443) };
    let port = if port == usual { String::new() } else { format!(":{port}") };
    match host.contains(':') {
        _ if host == ANY_HOST => format!("{scheme}://ANY-HOST{port}"),
        true => format!("{scheme}://[{host}]{port}"),
        false => format!("{scheme}://{host}{port}"),
    }
}

/// Returns the value of `Host` in the form of a route's `public`.
pub(super) fn host_name(host: &str) -> Cow<'_, str> {
    let name = match host.strip_prefix('[') {
        Some(address) => address.split(']').next(),
        None => host.split(':').next(),
    };
    let name = name.unwrap_or_default();
    let name = name.strip_suffix('.').unwrap_or(name);
    match name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => Cow::Owned(name.to_ascii_lowercase()),
        false => Cow::Borrowed(name),
    }
}

/// The bytes of the longest host name with a port.
const HOST_MAX: usize = 260;
