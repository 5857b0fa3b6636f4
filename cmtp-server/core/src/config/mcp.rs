//! The key `mcp` of an API route. See `cmtp-spec/spec/41-mcp.md`.

use cmtp_codec::http::{ApiName, McpEndpoint, path_is_within};
use hyper::http::uri::PathAndQuery;

use super::api::http_api_of;
use super::prefixes::Prefix;
use super::route::RouteEntry;
use super::upstream::HttpServer;
use super::{ANY_HOST, ApiSettings, Config, Destination, HttpRoute, HttpRouteError};

/// Returns the endpoint of an MCP route.
pub(super) fn endpoint(
    entry: &RouteEntry,
    prefixes: &[Prefix],
) -> Result<Option<McpEndpoint>, HttpRouteError> {
    let invalid = |key, expected| Err(HttpRouteError::ApiKey { key, expected });
    if entry.mcp.is_none() && entry.mcp_resume.is_some() {
        return invalid("mcp-resume", "only a route with `mcp` has this key");
    }
    let Some(text) = &entry.mcp else { return Ok(None) };
    // [MCP-1] An MCP route MUST NOT list `reads`, or take duplex calls.
    if entry.reads.is_some() {
        return invalid(
            "reads",
            "with mcp, each message says whether it is a read; remove this key",
        );
    }
    if entry.duplex == Some(true) {
        return invalid("duplex", "with mcp, the node needs each whole message; remove this key");
    }
    let path = text.split('?').next().unwrap_or_default();
    let Ok(endpoint) = path.parse() else {
        return invalid(
            "mcp",
            "expected the endpoint's path, such as \"/mcp\", with only letters, digits, `_`, `.` and `-` between its slashes",
        );
    };
    // [MCP-20] No ordinary path may lead to the endpoint, or look like that of a call.
    let own = path.to_ascii_lowercase();
    let overlaps = |other: String| path_is_within(&own, &other) || path_is_within(&other, &own);
    if prefixes.iter().map(|it| it.path.to_ascii_lowercase()).any(overlaps) {
        return invalid(
            "paths",
            "with mcp, no prefix may contain the endpoint or lie below it; list only other paths, such as \"/token\"",
        );
    }
    Ok(Some(endpoint))
}

/// [MCP-21] Returns the query in the key `mcp`.
pub(super) fn query(entry: &RouteEntry) -> Result<Option<String>, HttpRouteError> {
    let Some(text) = &entry.mcp else { return Ok(None) };
    let Some((_, query)) = text.split_once('?') else { return Ok(None) };
    let is_valid = !query.is_empty()
        && query.is_ascii()
        && text.parse::<PathAndQuery>().is_ok_and(|it| it.query() == Some(query));
    if !is_valid {
        let expected = "expected a percent-encoded query after the ?, as in \"/mcp?project=7\"";
        return Err(HttpRouteError::ApiKey { key: "mcp", expected });
    }
    Ok(Some(query.to_owned()))
}

/// The endpoint of an MCP route, at a server that another route has too.
pub struct SharedEndpoint {
    /// The MCP route.
    pub api: ApiName,
    /// The path at the server, in lower case and without a final `/`.
    pub path: String,
    /// The other route's prefix that leads to the server, or `None` for its `to`.
    pub prefix: Option<usize>,
}

impl Config {
    /// Returns the name and the endpoint of each API that has `mcp`.
    pub fn mcp_endpoints(&self) -> Vec<(&ApiName, &McpEndpoint)> {
        let apis = self.routes.iter().filter_map(http_api_of);
        apis.filter_map(|(_, api)| Some((&api.name, api.mcp.as_ref()?))).collect()
    }

    /// Returns a remark for each route by which callers reach the server of an MCP route, and for each
    /// MCP route that lacks an audience.
    pub(super) fn mcp_remarks(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        for (http, api) in self.routes.iter().filter_map(http_api_of) {
            let Some(endpoint) = full_endpoint(http) else { continue };
            for route in &self.routes {
                let Destination::Http(other) = route.service() else { continue };
                let is_shared = |it: &HttpServer| other.servers().any(|own| is_same(it, own));
                // A route to another endpoint passes no other path, unless it lists some.
                let may_reach = full_endpoint(other).is_none_or(|it| it == endpoint)
                    || other.services.len() > 1;
                if other.api() != Some(&api.name)
                    && may_reach
                    && http.services[0].iter().any(is_shared)
                {
                    remarks.push(format!(
                        "the route {} has the same upstream as the MCP API {}, and passes all paths but its endpoint; \
                         check that the server runs no tools at another path",
                        route.target, api.name
                    ));
                }
            }
        }
        let has_tokens = self.https.as_ref().is_some_and(|it| !it.issuers.is_empty());
        for api in self.public_apis().filter(|it| has_tokens && it.needs_audience(self)) {
            remarks.push(format!(
                "the MCP API {} accepts no token, because other APIs have the issuer's audience; give its route a host name or an `audience`",
                api.name
            ));
        }
        remarks
    }
}

impl SharedEndpoint {
    /// [MCP-24] Returns the endpoints of the other MCP routes at the servers of `own`.
    pub fn all_behind(config: &Config, own: &HttpRoute) -> Vec<Self> {
        let mut all = Vec::new();
        for (http, api) in config.routes.iter().filter_map(http_api_of) {
            let Some(path) = full_endpoint(http).filter(|_| own.api() != Some(&api.name)) else {
                continue;
            };
            let path = path.trim_end_matches('/').to_ascii_lowercase();
            let is_shared = |it: &HttpServer| http.services[0].iter().any(|its| is_same(it, its));
            for (index, servers) in own.services.iter().enumerate() {
                if servers.iter().any(is_shared) {
                    let prefix = index.checked_sub(1);
                    all.push(Self { api: api.name.clone(), path: path.clone(), prefix });
                }
            }
        }
        all
    }
}

impl ApiSettings {
    /// [DOR-10] Returns whether this is an MCP route that would share the issuer's audience with another route.
    pub fn needs_audience(&self, config: &Config) -> bool {
        let inherits = |api: &Self| {
            let has_url = api.mcp.is_some() && api.public.iter().any(|it| it != ANY_HOST);
            api.audience.is_none() && !has_url && !api.checks_credentials
        };
        self.mcp.is_some()
            && inherits(self)
            && config.public_apis().any(|other| other.name != self.name && inherits(other))
    }
}

/// Returns whether the route of `api` lists `path`, or a path below it, under `paths`.
pub fn lists_path(config: &Config, api: &ApiName, path: &str) -> bool {
    let apis = config.routes.iter().filter_map(http_api_of).map(|(_, it)| it);
    let mut prefixes = apis.filter(|it| it.name == *api).flat_map(|it| &it.prefixes);
    prefixes.any(|it| it.has(path) || path_is_within(&it.path, path))
}

/// Returns the path of a route's endpoint at its upstream.
fn full_endpoint(http: &HttpRoute) -> Option<String> {
    let endpoint = http.api.as_ref()?.mcp.as_ref()?;
    Some(format!("{}{endpoint}", http.path.trim_end_matches('/')))
}

/// Returns whether two addresses are likely those of one server.
fn is_same(left: &HttpServer, right: &HttpServer) -> bool {
    match (left, right) {
        (
            HttpServer::Tcp { host, port, .. },
            HttpServer::Tcp { host: other, port: other_port, .. },
        ) => {
            port == other_port
                && (host.eq_ignore_ascii_case(other) || left.is_local() && right.is_local())
        }
        _ => left == right,
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    const TOOLS: &str =
        "[[route]]\napi = \"tools\"\nto = \"http://127.0.0.1:8080\"\nmcp = \"/mcp\"\n";

    #[test]
    fn an_mcp_route_survives_serialization_and_takes_no_duplex_call() {
        // [MCP-1]
        let config = Config::from_toml(&Config::from_toml(TOOLS).unwrap().to_toml()).unwrap();
        assert_eq!(
            config.mcp_endpoints(),
            [(&"tools".parse::<ApiName>().unwrap(), &"/mcp".parse::<McpEndpoint>().unwrap())]
        );
        let (http, api) = http_api_of(&config.routes[0]).unwrap();
        assert!(!api.takes_duplex() && !http.takes_uploads() && !http.takes_websockets());
    }

    #[test]
    fn an_invalid_mcp_route_reports_its_cause() {
        // [MCP-1]
        for (text, expected) in [
            (format!("{TOOLS}reads = [\"/mcp*\"]"), "reads: with mcp"),
            (format!("{TOOLS}duplex = true"), "duplex: with mcp"),
            (TOOLS.replace("/mcp", "mcp"), "mcp: expected the endpoint's path"),
            (TOOLS.replace("/mcp", "/mcp?a=1#b"), "mcp: expected a percent-encoded query"),
            (TOOLS.replace("/mcp", "/mcp?"), "mcp: expected a percent-encoded query"),
            (TOOLS.replace("api = \"", "target = \"0xS:"), "mcp: only a route with `api`"),
        ] {
            let message = Config::from_toml(&text).map(drop).unwrap_err().to_string();
            assert!(message.contains(expected), "{text}: {message}");
        }
    }

    #[test]
    fn another_way_to_the_tools_gets_a_remark() {
        for (other, remarks) in [
            ("api = \"b\"\nto = \"http://localhost:8080/v1\"", 1),
            ("api = \"b\"\nto = [\"http://127.0.0.1:1\", \"http://[::1]:8080\"]", 1),
            ("target = \"0xSW:b\"\nto = \"http://127.0.0.1:8080/mcp\"\npeers = true", 1),
            ("api = \"b\"\nto = \"http://127.0.0.1:8080\"\nmcp = \"/mcp\"", 2),
            ("api = \"b\"\nto = \"http://127.0.0.1:8080\"\nmcp = \"/other\"", 0),
            ("api = \"b\"\nto = \"http://127.0.0.1:8081\"", 0),
            ("api = \"b\"\nto = \"https://b.example:8080\"", 0),
        ] {
            let config = Config::from_toml(&format!("{TOOLS}[[route]]\n{other}")).unwrap();
            assert_eq!(config.remarks.len(), remarks, "{other}: {:?}", config.remarks);
        }
    }
}
