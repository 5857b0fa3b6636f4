//! Warnings about policies that do not cover the calls of an MCP route as their author may think.

use cmtp_client::policy::Policies;
use cmtp_codec::Fqmn;
use cmtp_codec::http::{ApiUrl, McpEndpoint};
use cmtp_server::Config;
use cmtp_server_core::config::lists_path;

/// A path of an API that has `mcp`.
pub(super) struct McpPath<'a> {
    api: &'a str,
    endpoint: &'a McpEndpoint,
    path: String,
    /// Whether the path has ordinary requests too.
    is_listed: bool,
}

impl<'a> McpPath<'a> {
    /// Returns `None` unless `target` belongs to an MCP route.
    pub(super) fn of(config: &'a Config, target: &Fqmn) -> Option<Self> {
        let text = ApiUrl::text_of(target)?;
        let (name, path) = text.split_at(text.find('/')?);
        let (api, endpoint) =
            config.mcp_endpoints().into_iter().find(|it| it.0.as_str() == name)?;
        Some(Self {
            api: api.as_str(),
            endpoint,
            path: path.to_owned(),
            is_listed: lists_path(config, api, path),
        })
    }

    /// Returns whether all calls to this path and below it are writes.
    pub(super) fn has_only_writes(&self) -> bool {
        self.endpoint.has_writes_within(&self.path) && !self.has_reads()
    }

    fn has_reads(&self) -> bool {
        self.is_listed || self.endpoint.has_reads_within(&self.path)
    }

    /// Returns a warning if a permit for this path allows no call.
    pub(super) fn permit_warning(&self, allows_writes: bool) -> Option<String> {
        if self.has_only_writes() {
            let warning =
                "this policy allows no call, because these MCP calls are writes; pass --write";
            return (!allows_writes).then(|| warning.to_owned());
        }
        (!self.has_reads()).then(|| self.unused())
    }

    /// Returns a warning if no call has exactly this path, in this form.
    pub(super) fn request_warning(&self, is_write: bool) -> Option<String> {
        let is_used = self.is_listed || self.has_only_writes() || !is_write && self.has_reads();
        (!is_used).then(|| self.unused())
    }

    fn unused(&self) -> String {
        format!("no MCP call is this request; that of a tool has the path {}/NAME", self.tools())
    }

    /// Returns the parent of the tools' paths, after the API's name.
    fn tools(&self) -> String {
        format!("{}{}/tools/call", self.api, self.endpoint.as_str().trim_end_matches('/'))
    }

    /// Returns whether this is the endpoint, or lies between it and the tools.
    fn is_above_tools(&self) -> bool {
        let own = format!("{}{}", self.api, self.path.trim_end_matches('/'));
        matches!(self.tools().strip_prefix(&own), Some("" | "/call" | "/tools/call"))
    }
}

/// Returns a warning for each policy that names an endpoint, but not the tools below it.
pub(crate) fn mcp_warnings(config: &Config, policies: &Policies) -> Vec<String> {
    let warning = |(id, resource): (&str, &str)| {
        let target = Fqmn::parse_target(resource).ok()?;
        let path = McpPath::of(config, &target).filter(McpPath::is_above_tools)?;
        Some(format!(
            "policy {id} does not apply to tool calls, which have the paths {}/NAME; in place of \
             `==`, write: resource in Fqmn::{resource:?}",
            path.tools()
        ))
    };
    policies.exact_resources().filter_map(warning).collect()
}
