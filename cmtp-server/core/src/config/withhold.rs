//! The paths whose requests or responses the journal has only as hashes.

use std::collections::BTreeSet;
use std::ops::BitOr;

use cmtp_codec::http::{ApiPath, McpEndpoint, PathList};
use percent_encoding::percent_decode_str;

use super::nats_route::{NatsPrefix, below};
use super::prefixes::Prefix;
use super::route::RouteEntry;
use super::{Config, HttpRouteError, NatsRoute, RouteConfig, api_of};

/// The keys `withhold-request`, `withhold-response` and `keep-secrets` of an API route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WithheldPaths {
    request: PathList,
    response: PathList,
    keep_secrets: PathList,
    mcp: Option<McpEndpoint>,
    /// The prefixes of an API on NATS, with their subjects written as paths.
    nats_prefixes: Vec<NatsPrefix>,
}

/// The parts of one call that are withheld.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Withheld {
    pub request: bool,
    pub(crate) response: bool,
    /// [HTP-52] The secret headers among the response's fields.
    pub(crate) secrets: bool,
    /// [WHD-3] The request's `Referer`.
    pub(crate) referer: bool,
    /// [WHD-6] Whether nothing is masked in the other parts.
    pub(crate) keeps_secrets: bool,
}

impl WithheldPaths {
    pub(super) fn from_entry(
        entry: &RouteEntry,
        mcp: Option<McpEndpoint>,
        prefixes: &[Prefix],
    ) -> Result<Self, HttpRouteError> {
        let is_ordinary = |item: &str| prefixes.iter().any(|it| it.has(item.trim_end_matches('*')));
        let list = |key, items: &Option<Vec<String>>| {
            let invalid = |expected| HttpRouteError::ApiKey { key, expected };
            let items = items.as_deref().unwrap_or_default();
            let list = PathList::new(items).ok_or(invalid(EXPECTED_PATHS))?;
            match &mcp {
                Some(mcp) if !items.iter().all(|it| mcp.is_matched_by(it) || is_ordinary(it)) => {
                    Err(invalid(EXPECTED_CALLS))
                }
                None if items.iter().any(|it| it.contains("/tools/call/")) => {
                    Err(invalid(EXPECTED_MCP))
                }
                _ => Ok(list),
            }
        };
        Ok(Self {
            request: list("withhold-request", &entry.withhold_request)?,
            response: list("withhold-response", &entry.withhold_response)?,
            keep_secrets: list("keep-secrets", &entry.keep_secrets)?,
            mcp,
            nats_prefixes: Vec::new(),
        })
    }

    pub(super) fn on_nats(self, prefixes: &[NatsPrefix]) -> Self {
        let as_paths = |NatsPrefix { path, subject }: &NatsPrefix| NatsPrefix {
            path: path.clone(),
            subject: format!("/{}", subject.replace('.', "/")),
        };
        Self { nats_prefixes: prefixes.iter().map(as_paths).collect(), ..self }
    }

    /// Adds the paths that `other` withholds.
    fn include(&mut self, other: &Self) {
        for (list, more) in
            [(&mut self.request, &other.request), (&mut self.response, &other.response)]
        {
            let mut items = Vec::from_iter(list.items());
            for item in more.items() {
                if !items.contains(&item) {
                    items.push(item);
                }
            }
            if let Some(both) = PathList::new(&items) {
                *list = both;
            }
        }
    }

    pub(super) fn fill(&self, entry: &mut RouteEntry) {
        let items =
            |list: &PathList| (!list.is_empty()).then(|| list.items().map(str::to_owned).collect());
        entry.withhold_request = items(&self.request);
        entry.withhold_response = items(&self.response);
        entry.keep_secrets = items(&self.keep_secrets);
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.request.is_empty() && self.response.is_empty() && self.keep_secrets.is_empty()
    }

    /// Returns what is withheld of a call to `path`.
    pub fn at(&self, path: &str) -> Withheld {
        if !self.nats_prefixes.is_empty() {
            return self.listed_on_nats(path);
        }
        let Some(endpoint) = &self.mcp else { return self.listed(path) };
        // [WHD-1]
        let listed = match endpoint.may_continue_call(path) {
            true => self.at_any_path(),
            false => self.listed(path) | self.listed(endpoint.server_path(path)),
        };
        // [WHD-3] A tool's error has the status 200, and may quote the arguments.
        Withheld { response: listed.is_any(), ..listed }
    }

    /// [WHD-1] Callers and operators think in subjects, so they type dots, or include the prefix. Neither
    /// mistake may store a password.
    fn listed_on_nats(&self, path: &str) -> Withheld {
        let path = percent_decode_str(path).decode_utf8_lossy();
        let has_tokens = path.split('/').all(|it| it.is_empty() || NatsRoute::is_token(it));
        let served = self.nats_prefixes.iter().find_map(|it| Some((it, below(&path, &it.path)?)));
        let (true, Some((own, rest))) = (has_tokens, served) else { return self.at_any_path() };
        let exact = self.listed(&path);
        let mut all = exact | self.listed(&format!("{}{rest}", own.subject));
        for prefix in &self.nats_prefixes {
            for typed in [Some(&*path), below(&path, &prefix.path)].into_iter().flatten() {
                let meant = below(typed, &prefix.subject).map(|it| format!("{}{it}", prefix.path));
                if let Some(meant) = meant.filter(|it| !it.is_empty()) {
                    all = all | self.listed(&meant);
                }
            }
        }
        // A guess must not turn masking off.
        Withheld { keeps_secrets: exact.keeps_secrets, ..all }
    }

    fn listed(&self, path: &str) -> Withheld {
        let path = (!self.is_empty()).then(|| ApiPath::parse(path).ok()).flatten();
        let Some(path) = path else { return self.at_any_path() };
        let sides = Withheld::sides(self.request.may_have(&path), self.response.may_have(&path));
        Withheld { keeps_secrets: self.keep_secrets.must_have(&path), ..sides }
    }

    /// [WHD-1] Returns what is withheld of a call whose path is invalid, and so may mean any.
    pub const fn at_any_path(&self) -> Withheld {
        Withheld::sides(!self.request.is_empty(), !self.response.is_empty())
    }
}

impl Config {
    /// Adds the paths that `other` withholds at an API of the same name.
    pub(super) fn withhold_like(&mut self, other: &Self) {
        for route in &mut self.routes {
            let mut wider = route.clone();
            let Some(api) = wider.to.api_mut() else { continue };
            let mut others = other.routes.iter().filter_map(api_of);
            let Some(same) = others.find(|it| it.name == api.name) else { continue };
            let before = api.withheld.clone();
            api.withheld.include(&same.withheld);
            // The path of a tool is valid only with the route's other keys, such as `mcp`.
            if api.withheld != before && RouteConfig::from_entry(wider.to_entry()).is_ok() {
                *route = wider;
            }
        }
    }
}

/// Returns a line for each item of each API's lists, to compare two configurations.
pub fn withheld_items(config: &Config) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for api in config.routes.iter().filter_map(api_of) {
        let WithheldPaths { request, response, mcp, .. } = &api.withheld;
        let mcp = mcp.as_ref().map_or("", McpEndpoint::as_str);
        for (key, list) in [("request", request), ("response", response)] {
            lines.extend(list.items().map(|item| format!("{} {key} {item} {mcp}", api.name)));
        }
    }
    lines
}

impl Withheld {
    pub(crate) const fn sides(request: bool, response: bool) -> Self {
        Self { request, response, secrets: false, referer: false, keeps_secrets: false }
    }

    pub const fn is_any(self) -> bool {
        self.request || self.response || self.secrets || self.referer
    }

    /// [WHD-3] Returns whether a response with `status` is withheld. Errors and redirects quote their
    /// requests.
    pub const fn has_response(self, status: u16) -> bool {
        self.response || self.request && status >= 300
    }
}

impl BitOr for Withheld {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self {
            request: self.request || other.request,
            response: self.response || other.response,
            secrets: self.secrets || other.secrets,
            referer: self.referer || other.referer,
            keeps_secrets: self.keeps_secrets || other.keeps_secrets,
        }
    }
}

const EXPECTED_PATHS: &str = "expected paths such as \"/login\", \"/users/*/cards\" with * for any one segment, or prefixes such as \"/v1/cards*\"";
const EXPECTED_CALLS: &str = "an item matches no MCP call; with mcp = \"/mcp\", expected \"/mcp\", \"/mcp/tools/call/*\" or a tool such as \"/mcp/tools/call/pay\"";
const EXPECTED_MCP: &str =
    "tools have their own paths only if the route has the key mcp; add it, or list the endpoint";
