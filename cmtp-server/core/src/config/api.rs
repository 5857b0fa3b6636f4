//! API routes, which serve a whole HTTP or NATS service under one name.

use std::time::Duration;

use cmtp_codec::Fqmn;
use cmtp_codec::http::{ApiName, ApiPath, McpEndpoint, is_always_secret, is_secret, with_hyphens};
use cmtp_spec::{binding, limits};
use hyper::http::uri::Authority;
use serde::{Deserialize, Serialize};

use super::calls::CalledPath;
use super::https::{EXPECTED_HOST, public_host};
use super::limit_rule::LimitRule;
use super::nats_route::NatsPrefix;
use super::prefixes::Prefix;
use super::route::{RouteEntry, is_passable};
use super::upstream::To;
use super::upstream_tls::TlsSettings;
use super::values::ListedValues;
use super::withhold::WithheldPaths;
use super::{Config, ConfigError, Destination, HttpRoute, HttpRouteError, RouteConfig, mcp};

/// The settings that only an API route has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiSettings {
    pub name: ApiName,
    /// The paths with upstreams of their own. On an MCP route, they take ordinary requests.
    pub prefixes: Vec<Prefix>,
    /// Paths at which a `POST` is a read. One that ends in `*` is a prefix.
    pub reads: Vec<String>,
    /// The paths to which the service may make inner calls.
    pub(crate) calls: Vec<CalledPath>,
    /// [NAT-62] Paths at which a service on NATS replies with several messages, in the same form.
    pub(crate) streams: Vec<String>,
    /// Set for an MCP route.
    pub mcp: Option<McpEndpoint>,
    /// The query that the MCP endpoint gets.
    pub mcp_query: Option<String>,
    /// Whether an MCP server gets the header with which a client resumes a stream. By default it does not.
    pub resumes_mcp: Option<bool>,
    /// Secret headers besides those that are secret by their name.
    pub secrets: Vec<String>,
    /// Headers that are not secret, although their names look so.
    pub not_secret: Vec<String>,
    /// Values of a caller's `host` header that the service may get.
    pub hosts: Vec<String>,
    /// Whether the service always gets its own authority as `host`.
    pub has_own_host: bool,
    /// Whether the service belongs to another party, which must not learn who called.
    pub is_external: bool,
    /// Whether the HTTPS listener leaves credentials and origins to the service.
    pub checks_credentials: bool,
    /// The audience of the tokens that the HTTPS listener accepts, in place of that of their issuer.
    pub audience: Option<String>,
    /// The host names under which the HTTPS listener serves the API. The service gets them too.
    pub public: Vec<String>,
    /// The limits of some of the HTTPS listener's users. The first rule that matches applies.
    pub limits: Vec<LimitRule>,
    pub(crate) client_address: ClientAddress,
    /// Whether doors leave requests from other sites' pages to the service.
    pub handles_cors: bool,
    /// Whether a write continues after its client has left.
    pub(crate) finishes_writes: bool,
    pub(crate) idempotency_key: IdempotencyKey,
    /// Maximum bytes of the response to a read that the journal stores. It has hashes of the rest.
    pub(crate) journal_body_max: Option<u64>,
    pub withheld: WithheldPaths,
    pub listed: ListedValues,
    pub(super) duplex: Option<bool>,
    pub store_max: Option<StoreMax>,
    /// Maximum bytes of a request body.
    pub upload_max: Option<u64>,
    idle_ms: Option<u64>,
    /// Whether the route comes from [`Config::add_api`] and not from a file.
    pub(super) is_added: bool,
}

/// The bytes of a streamed upload that the journal stores. It has hashes of the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase", expecting = "expected a number of bytes, or \"all\"")]
pub enum StoreMax {
    All,
    #[serde(untagged)]
    Bytes(u64),
}

/// The party that checks the credentials of the HTTPS listener's callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Authenticator {
    Node,
    Api,
}

/// The callers whose address the service gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientAddress {
    Hidden,
    /// Those of the HTTPS listener, outside the layers.
    OfListener,
    /// All. A door's user has the address in the origin.
    Journalled,
}

impl ClientAddress {
    fn of(entry: &RouteEntry) -> Self {
        let guards_itself = entry.auth == Some(Authenticator::Api) && entry.external != Some(true);
        match entry.client_address {
            Some(true) => Self::Journalled,
            None if guards_itself => Self::OfListener,
            _ => Self::Hidden,
        }
    }
}

/// The handling of the header `idempotency-key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase", expecting = "expected true, false or \"pass\"")]
pub(crate) enum IdempotencyKey {
    /// The header passes unchanged, in both directions.
    Pass,
    /// It passes for the HTTPS listener's callers, whom the API tells apart, and is rewritten for others.
    #[serde(skip)]
    PassForListener,
    /// A request with the header is rejected until the operator chooses one of the other settings.
    #[serde(skip)]
    Unchosen,
    /// The node makes a caller's key their own. With `true`, a write without a key gets one.
    #[serde(untagged)]
    Rewrite(bool),
}

impl IdempotencyKey {
    /// Returns the handling for an entry without this setting. A change between passing and rewriting would
    /// let a retry across an upgrade run twice.
    fn default_of(entry: &RouteEntry) -> Self {
        match (entry.external, entry.auth) {
            (Some(true), _) => Self::Unchosen,
            (_, Some(Authenticator::Api)) => Self::PassForListener,
            _ => Self::Rewrite(false),
        }
    }

    /// Returns whether the header passes unchanged, for a caller who `is_listener` or not.
    pub(crate) fn passes(self, is_listener: bool) -> bool {
        self == Self::Pass || self == Self::PassForListener && is_listener
    }
}

impl HttpRoute {
    /// Returns whether the route takes WebSockets, if the node takes duplex calls.
    pub(crate) fn takes_websockets(&self) -> bool {
        let is_listed = self.methods.iter().any(|it| it == binding::WEBSOCKET_METHOD);
        self.api.as_ref().is_some_and(ApiSettings::takes_duplex)
            && (self.methods.is_empty() || is_listed)
    }
}

impl StoreMax {
    /// Returns the limit of a route on a node whose limit for a whole body is `body_max`.
    pub const fn bytes(configured: Option<Self>, body_max: u64) -> u64 {
        match configured {
            None => body_max,
            Some(Self::All) => u64::MAX,
            Some(Self::Bytes(bytes)) => bytes,
        }
    }
}

impl ApiSettings {
    /// Returns the time without a byte after which a duplex call is cut.
    pub fn idle(&self) -> Duration {
        self.idle_ms.map_or(IDLE, Duration::from_millis)
    }

    /// Returns `None` for a target route.
    pub(super) fn from_entry(entry: &RouteEntry) -> Result<Option<Self>, HttpRouteError> {
        let invalid = |key, expected| Err(HttpRouteError::ApiKey { key, expected });
        let Some(name) = &entry.api else {
            let expected = "only a route with `api` in place of `target` has this key";
            return first_api_key(entry).map_or(Ok(None), |key| invalid(key, expected));
        };
        let [reads, secrets, hosts] = [&entry.reads, &entry.secrets, &entry.hosts]
            .map(|list| list.clone().unwrap_or_default());
        if !reads.iter().all(|path| is_read_path(path)) {
            let expected =
                "expected paths such as \"/v1/search\", or prefixes such as \"/v1/search/*\"";
            return invalid("reads", expected);
        }
        let streams = entry.streams.clone().unwrap_or_default();
        if !streams.iter().all(|path| is_read_path(path)) {
            return invalid(
                "streams",
                "expected paths such as \"/invoice\", or prefixes such as \"/files/*\"",
            );
        }
        let secrets: Vec<_> = secrets.iter().map(|name| name.to_ascii_lowercase()).collect();
        if !secrets.iter().all(|name| is_passable(name)) {
            return invalid("secrets", "expected header names such as \"x-pin\"");
        }
        if !hosts.iter().all(|host| host.parse::<Authority>().is_ok() && !host.contains('@')) {
            return invalid("hosts", "expected hosts such as \"localhost\" or \"127.0.0.1:9000\"");
        }
        let not_secret = not_secret(entry, &secrets)?;
        let checks_credentials = entry.auth == Some(Authenticator::Api);
        if checks_credentials && let Some(key) = credential_key(entry, &secrets) {
            let expected = "with auth = \"api\", every stranger would call with this credential; remove one of the two keys";
            return invalid(key, expected);
        }
        if entry.audience.as_ref().is_some_and(|it| it.trim().is_empty() || checks_credentials) {
            return invalid(
                "audience",
                "expected the `aud` of this API's tokens, on a route without auth = \"api\"",
            );
        }
        let is_external = entry.external.unwrap_or(false);
        if is_external && let Some(key) = first_internal_key(entry) {
            return invalid(key, "an external API must not learn who called; remove this key");
        }
        if entry.idle_ms.is_some_and(|it| !(1..=limits::DUPLEX_IDLE_MAX * 1000).contains(&it)) {
            return invalid("idle-ms", "expected 1 to 1800000, which is 30 minutes");
        }
        let public = entry.public.iter().flatten().map(|host| public_host(host));
        let Some(public) = public.collect() else { return invalid("public", EXPECTED_HOST) };
        let prefixes = Prefix::all_of(entry)?;
        let mcp = mcp::endpoint(entry, &prefixes)?;
        Ok(Some(Self {
            name: name.parse()?,
            withheld: WithheldPaths::from_entry(entry, mcp.clone(), &prefixes)?,
            prefixes,
            reads,
            calls: CalledPath::all_of(entry)?,
            streams,
            mcp,
            mcp_query: mcp::query(entry)?,
            resumes_mcp: entry.mcp_resume,
            secrets,
            not_secret,
            has_own_host: is_external || entry.hosts.as_ref().is_some_and(Vec::is_empty),
            hosts,
            is_external,
            checks_credentials,
            audience: entry.audience.as_ref().map(|it| it.trim().to_owned()),
            public,
            limits: entry.limit.iter().flatten().map(LimitRule::normalized).collect(),
            client_address: ClientAddress::of(entry),
            handles_cors: entry.cors.unwrap_or(false),
            finishes_writes: entry.finish_writes.unwrap_or(false),
            idempotency_key: entry
                .idempotency_key
                .unwrap_or_else(|| IdempotencyKey::default_of(entry)),
            journal_body_max: entry.journal_body_max,
            listed: ListedValues::from_entry(entry)?,
            duplex: entry.duplex.or(entry.mcp.is_some().then_some(false)),
            store_max: entry.store_max,
            upload_max: entry.upload_max,
            idle_ms: entry.idle_ms,
            is_added: false,
        }))
    }

    /// Applies the limits of NATS, which has no duplex calls and cannot cancel a request.
    pub(super) fn on_nats(self, prefixes: &[NatsPrefix]) -> Self {
        Self {
            duplex: Some(false),
            finishes_writes: true,
            // Any subscriber or stream on the subject would get the address.
            client_address: match self.client_address {
                ClientAddress::OfListener => ClientAddress::Hidden,
                chosen => chosen,
            },
            withheld: self.withheld.on_nats(prefixes),
            ..self
        }
    }

    /// Returns whether the route takes duplex calls, if the node does.
    pub fn takes_duplex(&self) -> bool {
        self.duplex.unwrap_or(true)
    }

    pub(super) fn fill(&self, entry: &mut RouteEntry) {
        let list = |list: &Vec<String>| (!list.is_empty()).then(|| list.clone());
        (entry.api, entry.target) = (Some(self.name.to_string()), String::new());
        (entry.reads, entry.secrets) = (list(&self.reads), list(&self.secrets));
        entry.streams = list(&self.streams);
        entry.paths = Prefix::table(&self.prefixes);
        entry.mcp = self.mcp.as_ref().map(|endpoint| match &self.mcp_query {
            Some(query) => format!("{endpoint}?{query}"),
            None => endpoint.to_string(),
        });
        entry.calls = CalledPath::list(&self.calls);
        entry.mcp_resume = self.resumes_mcp;
        entry.not_secret = list(&self.not_secret);
        entry.external = match self.client_address {
            // This tells a cluster's entry from one of a release that hid addresses by default.
            ClientAddress::OfListener => Some(false),
            _ => self.is_external.then_some(true),
        };
        entry.auth = self.checks_credentials.then_some(Authenticator::Api);
        entry.hosts = list(&self.hosts).or((self.has_own_host && !self.is_external).then(Vec::new));
        entry.audience.clone_from(&self.audience);
        entry.public = list(&self.public);
        entry.limit = (!self.limits.is_empty()).then(|| self.limits.clone());
        entry.client_address = match self.client_address {
            ClientAddress::Journalled => Some(true),
            ClientAddress::Hidden if self.checks_credentials && !self.is_external => Some(false),
            ClientAddress::Hidden | ClientAddress::OfListener => None,
        };
        entry.cors = self.handles_cors.then_some(true);
        entry.finish_writes = self.finishes_writes.then_some(true);
        entry.idempotency_key =
            Some(self.idempotency_key).filter(|it| *it != IdempotencyKey::default_of(entry));
        entry.journal_body_max = self.journal_body_max;
        self.withheld.fill(entry);
        self.listed.fill(entry);
        entry.duplex = self.duplex;
        entry.store_max = self.store_max;
        entry.upload_max = self.upload_max;
        entry.idle_ms = self.idle_ms;
    }
}

/// Returns the first key of `entry` that applies only to an API route.
pub(super) fn first_api_key(entry: &RouteEntry) -> Option<&'static str> {
    // A target route to an HTTP service can add a key, but passes none.
    let is_http = ["http", "unix:"].iter().any(|it| entry.to.first.starts_with(it));
    let needs_api = |setting: IdempotencyKey| !is_http || setting == IdempotencyKey::Pass;
    let keys = [
        ("paths", entry.paths.is_some()),
        ("reads", entry.reads.is_some()),
        ("calls", entry.calls.is_some()),
        ("streams", entry.streams.is_some()),
        ("mcp", entry.mcp.is_some()),
        ("mcp-resume", entry.mcp_resume.is_some()),
        ("secrets", entry.secrets.is_some()),
        ("not-secret", entry.not_secret.is_some()),
        ("external", entry.external.is_some()),
        ("auth", entry.auth.is_some()),
        ("audience", entry.audience.is_some()),
        ("hosts", entry.hosts.is_some()),
        ("public", entry.public.is_some()),
        ("limit", entry.limit.is_some()),
        ("client-address", entry.client_address.is_some()),
        ("cors", entry.cors.is_some()),
        ("finish-writes", entry.finish_writes.is_some()),
        ("idempotency-key", entry.idempotency_key.is_some_and(needs_api)),
        ("journal-body-max", entry.journal_body_max.is_some()),
        ("withhold-request", entry.withhold_request.is_some()),
        ("withhold-response", entry.withhold_response.is_some()),
        ("keep-secrets", entry.keep_secrets.is_some()),
        ("values", entry.values.is_some()),
        ("amounts", entry.amounts.is_some()),
        ("decimals", entry.decimals.is_some()),
        ("duplex", entry.duplex.is_some()),
        ("store-max", entry.store_max.is_some()),
        ("upload-max", entry.upload_max.is_some()),
        ("idle-ms", entry.idle_ms.is_some()),
    ];
    keys.into_iter().find_map(|(key, is_set)| is_set.then_some(key))
}

/// Returns the first key of `entry` that tells a service about its callers.
fn first_internal_key(entry: &RouteEntry) -> Option<&'static str> {
    let keys = [
        ("sign", entry.sign == Some(true)),
        ("secret", entry.secret.is_some()),
        ("client-address", entry.client_address == Some(true)),
        ("hosts", entry.hosts.as_ref().is_some_and(|hosts| !hosts.is_empty())),
    ];
    keys.into_iter().find_map(|(key, is_set)| is_set.then_some(key))
}

/// Returns the key with a credential of the node that the service may take for the caller's.
fn credential_key(entry: &RouteEntry, secrets: &[String]) -> Option<&'static str> {
    // A provider knows only its customer, however that is identified.
    let is_external = entry.external == Some(true);
    let is_credential =
        |name: &String| is_external || is_secret(&name.to_ascii_lowercase(), secrets);
    let has_certificate = entry.tls.as_ref().is_some_and(TlsSettings::has_client_certificate);
    let keys = [
        ("send", entry.send.iter().flatten().any(|(name, _)| is_credential(name))),
        ("tls.cert", is_external && has_certificate),
    ];
    keys.into_iter().find_map(|(key, is_set)| is_set.then_some(key))
}

/// Returns the names under `not-secret`, in lower case.
fn not_secret(entry: &RouteEntry, secrets: &[String]) -> Result<Vec<String>, HttpRouteError> {
    let check = |name: &String| {
        let name = name.to_ascii_lowercase();
        let expected = if !is_passable(&name) || !is_secret(&name, secrets) {
            "expected names of headers that look secret, such as \"x-total-tokens\""
        } else if is_always_secret(&name) {
            "authorization, x-api-key and cookies are always secret; remove them from the list"
        } else if secrets.iter().any(|it| with_hyphens(it) == with_hyphens(&name)) {
            "a header is also listed under `secrets`; remove it from one list"
        } else {
            return Ok(name);
        };
        Err(HttpRouteError::ApiKey { key: "not-secret", expected })
    };
    entry.not_secret.iter().flatten().map(check).collect()
}

impl Config {
    /// Adds an API route with default settings before the existing routes, as `cmtpd serve --api`
    /// does. Adding a name again adds an upstream.
    ///
    /// If the node and the upstreams are on loopback addresses, the node permits every caller to
    /// use the API until one of the operator's policies names it.
    ///
    /// # Errors
    /// [`ConfigError`] if the URL is invalid, or another route serves a part of the API.
    pub fn add_api(&mut self, name: &ApiName, url: &str) -> Result<(), ConfigError> {
        let is_same = |route: &RouteConfig| {
            api_of(route).is_some_and(|api| api.is_added && api.name == *name)
        };
        let earlier = self.routes.iter().position(is_same);
        let mut entry = RouteEntry::new(To::from(url.to_owned()));
        entry.api = Some(name.to_string());
        if let Some(earlier) = earlier.and_then(|at| self.routes.get(at)) {
            entry = earlier.to_entry();
            entry.to.others.push(url.to_owned());
        }
        let mut route = RouteConfig::from_entry(entry)?;
        if let Some(api) = route.to.api_mut() {
            api.is_added = true;
        }
        // The permit goes by name, so no other service may be reachable under that name.
        let is_inside = |other: &&RouteConfig| {
            other.target == *name.root() || name.below().includes(&other.target)
        };
        if let Some(other) = self.routes.iter().filter(|it| !is_same(it)).find(is_inside) {
            let expected = match api_of(other) {
                Some(_) => "the configuration already has this API; remove the flag",
                None => "this route serves a part of the API; make the API a route after it",
            };
            let error = HttpRouteError::ApiKey { key: "--api", expected };
            return Err(ConfigError::Http { target: other.target.to_string(), error });
        }
        self.routes.retain(|route| !is_same(route));
        self.routes.insert(0, route);
        Ok(())
    }

    /// Lets the APIs from [`Config::add_api`] check their own credentials, as `cmtpd serve --auth api`
    /// does.
    pub fn leave_auth_to_added_apis(&mut self) {
        for route in &mut self.routes {
            let is_http = matches!(route.to, Destination::Http(_));
            let Some(api) = route.to.api_mut().filter(|api| api.is_added) else { continue };
            if is_http {
                api.client_address = ClientAddress::OfListener;
            }
            api.checks_credentials = true;
            api.idempotency_key = IdempotencyKey::PassForListener;
        }
    }

    /// Returns the APIs of the HTTPS listener that check their own credentials.
    pub fn apis_with_own_credentials(&self) -> Vec<&ApiName> {
        self.public_apis().filter(|api| api.checks_credentials).map(|api| &api.name).collect()
    }

    /// Returns whether the API of `target` has a route that only other APIs precede, so that no part of
    /// it can have another route.
    pub(crate) fn serves_whole_api(&self, target: &Fqmn) -> bool {
        let name = ApiName::in_target(target.target());
        self.routes.iter().map_while(api_of).any(|api| Some(api.name.as_str()) == name)
    }

    /// Rejects a `[[route.limit]]` table that no user can match.
    pub(super) fn check_limit_rules(&self) -> Result<(), ConfigError> {
        let is_issuer = |name: &str| self.issuers.iter().any(|it| it.name == name);
        for api in self.routes.iter().filter_map(api_of) {
            if let Some(cause) =
                LimitRule::find_unused(&api.limits, api.checks_credentials, is_issuer)
            {
                return Err(ConfigError::Toml {
                    message: format!("the API {}: {cause}", api.name),
                });
            }
        }
        Ok(())
    }

    /// Appends a route, unless it repeats the name of an API and so could never be used.
    pub(super) fn push_route(&mut self, route: RouteConfig) -> Result<(), ConfigError> {
        if let Some(api) = api_of(&route)
            && self.routes.iter().filter_map(api_of).any(|other| other.name == api.name)
        {
            let expected = "another route has this name; list all upstreams in its `to`";
            let error = HttpRouteError::ApiKey { key: "api", expected };
            return Err(ConfigError::Http { target: route.target.to_string(), error });
        }
        self.routes.push(route);
        Ok(())
    }
}

/// Withholds the requests and the responses at `paths` of the APIs from [`Config::add_api`], as
/// `cmtpd serve --withhold` does.
///
/// # Errors
/// [`ConfigError`] if a path is invalid.
pub fn withhold_at_added_apis(config: &mut Config, paths: &[String]) -> Result<(), ConfigError> {
    for route in config.routes.iter_mut().filter(|it| api_of(it).is_some_and(|api| api.is_added)) {
        let mut entry = route.to_entry();
        (entry.withhold_request, entry.withhold_response) =
            (Some(paths.to_vec()), Some(paths.to_vec()));
        *route = RouteConfig::from_entry(entry)?;
        route.to.api_mut().into_iter().for_each(|api| api.is_added = true);
    }
    Ok(())
}

pub fn api_of(route: &RouteConfig) -> Option<&ApiSettings> {
    match route.service() {
        Destination::Http(http) => http.api.as_ref(),
        Destination::PlainNats(nats) => nats.api.as_ref(),
        _ => None,
    }
}

/// Like [`api_of`], for an API whose service speaks HTTP.
pub(super) fn http_api_of(route: &RouteConfig) -> Option<(&HttpRoute, &ApiSettings)> {
    let Destination::Http(http) = route.service() else { return None };
    Some((http, http.api.as_ref()?))
}

/// Whether an entry of `reads` can match a request.
fn is_read_path(listed: &str) -> bool {
    let path = listed.strip_suffix('*').unwrap_or(listed);
    let matches = |path: ApiPath<'_>| path.is_listed_read(&[listed.to_owned()]);
    !path.contains('*') && ApiPath::parse(path).is_ok_and(matches)
}

const IDLE: Duration = Duration::from_secs(600);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    const SHOP: &str = "[[route]]\napi = \"shop\"\nto = \"http://127.0.0.1:8080\"\n";

    #[test]
    fn an_api_route_survives_serialization() {
        let text = "[[route]]\napi = \"shop\"\nto = [\"http://127.0.0.1:1\", \"unix:/run/b\"]\n\
                    reads = [\"/search*\"]\nsecrets = [\"X-Pin\"]\nhosts = [\"localhost:9000\"]\n\
                    client-address = true\ncors = true\nfinish-writes = true\nidempotency-key = true\n\
                    withhold-request = [\"/A*\"]\nwithhold-response = [\"/b\"]\n\
                    journal-body-max = 9\nvalues = [\"/a\"]\namounts = [\"/b\"]\ndecimals = 2\nduplex = false\nstore-max = \"all\"\nupload-max = 7\nidle-ms = 8\nhealth = \"/up\"\nhttp2 = true\nkeepalive = false\ndrop-trailers = true\nsticky = true";
        let config = Config::from_toml(text).unwrap();
        let again = Config::from_toml(&config.to_toml()).unwrap();
        assert_eq!(again.routes[0].to, config.routes[0].to);
        let (http, api) = http_api_of(&again.routes[0]).unwrap();
        assert_eq!((http.servers().count(), &api.secrets[..]), (2, &["x-pin".to_owned()][..]));
    }

    #[test]
    fn the_choice_of_addresses_survives_serialization() {
        for auth in ["", "auth = 'api'", "auth = 'api'\nexternal = true"] {
            for key in ["", "client-address = false"] {
                let config = Config::from_toml(&format!("{SHOP}{auth}\n{key}")).unwrap();
                let again = Config::from_toml(&config.to_toml()).unwrap();
                assert_eq!(again.routes[0].to, config.routes[0].to, "{auth} {key}");
            }
        }
    }

    #[test]
    fn an_invalid_api_route_reports_its_cause() {
        let with = |from, to| SHOP.replace(from, to);
        for (text, expected) in [
            (with("8080", "8080/v1/../a"), "base path"),
            (format!("{SHOP}idle-ms = 1800001"), "30 minutes"),
            (format!("{SHOP}store-max = \"1G\""), "or \"all\""),
            (format!("{SHOP}health = \"up\""), "expected a path"),
            (format!("{SHOP}mcp-resume = false"), "only a route with `mcp`"),
            (format!("{SHOP}tls = {{ ca = \"a\" }}"), "only for https"),
            (with("http:", "https:") + "tls = { cert = \"a\" }", "both cert and key"),
            (with("http:", "https:") + "tls = { server-name = \"a b\" }", "expected a host name"),
            (with("api = \"", "cors = true\ntarget = \"0xS:"), "only a route with `api`"),
            (with("shop", "0xS:shop"), "expected the name of an API"),
            (with("api = \"shop\"", ""), "needs either `target` or `api`"),
            (with("http://127.0.0.1:8080", "local:echo"), "api is for an HTTP service"),
            (with("\"http://127.0.0.1:8080\"", "[]"), "at least one URL"),
            (with("\"http://127.0.0.1:8080\"", "[\"http://[::1]\", \"https://a\"]"), "all https"),
            (with("api = \"", "reads = []\ntarget = \"0xS:"), "only a route with `api`"),
            (format!("{SHOP}target = \"0xS:a\""), "needs either `target` or `api`"),
            (format!("{SHOP}headers = [\"x-a\"]"), "passes all headers"),
            (format!("{SHOP}reads = [\"search\"]"), "expected paths"),
            (format!("{SHOP}streams = [\"/a\"]"), "only an API on NATS"),
            (format!("{SHOP}reads = [\"/*/search\"]"), "expected paths"),
            (format!("{SHOP}withhold-request = [\"login\"]"), "expected paths"),
            (format!("{SHOP}withhold-response = [\"/{{id}}/pin\"]"), "expected paths"),
            (format!("{SHOP}methods = [\"TRACE\"]"), "other than CONNECT and TRACE"),
            (format!("{SHOP}hosts = [\"http://a\"]"), "expected hosts"),
            (format!("{SHOP}{SHOP}"), "another route has this name"),
        ] {
            let message = Config::from_toml(&text).map(drop).unwrap_err().to_string();
            assert!(message.contains(expected), "{text}: {message}");
        }
    }

    #[test]
    fn only_added_apis_on_loopback_are_local() {
        let mut config = Config::from_toml(SHOP).unwrap();
        for (name, url) in [
            ("a", "http://127.0.0.1:1"),
            ("a", "http://localhost:2"),
            ("b", "https://b.example"),
            ("c", "http://127.0.0.1:3"),
            ("c", "unix:/run/c"),
        ] {
            config.add_api(&name.parse().unwrap(), url).unwrap();
        }
        assert_eq!(config.routes.len(), 4);
        assert_eq!(config.local_apis(), ["a".parse().unwrap()]);
        config.add_api(&"shop".parse().unwrap(), "http://127.0.0.1:4").unwrap_err();
        let inside = "[[route]]\ntarget = \"0xSW:a:billing:*\"\nto = \"local:echo\"";
        let mut other = Config::from_toml(inside).unwrap();
        other.add_api(&"a".parse().unwrap(), "http://127.0.0.1:4").unwrap_err();
        other.add_api(&"b".parse().unwrap(), "http://127.0.0.1:4").unwrap();
        assert!(api_of(&other.routes[0]).is_some());
        config.listen = "0.0.0.0:4433".parse().unwrap();
        assert_eq!(config.local_apis(), []);
    }
}
