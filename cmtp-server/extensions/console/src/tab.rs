//! The division of calls into the lists that a permit can name.

use std::fmt;

use cmtp_client_audit::summary::{CallRow, Start};
use cmtp_codec::http::ApiName;
use cmtp_server_core::config::{Destination, RouteConfig};
use cmtp_server_gateway::in_process::Current;
use cmtp_server_store::api_keys::ApiKeyFile;
use cmtp_spec::binding;

/// [LOK-15] One list of calls. No readable call is in two.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Tab {
    /// The calls to an API, or the looks.
    Api(ApiName),
    /// The calls to an API that the configuration no longer has, as after it was renamed.
    Removed(ApiName),
    /// The calls to all targets except those of these APIs.
    Other {
        apis: Vec<ApiName>,
        removed: Vec<ApiName>,
        /// The first element of each target route to an HTTP service.
        http_routes: Vec<String>,
    },
}

impl Tab {
    /// Returns the tabs in the page's order.
    pub(super) fn all(current: &Current) -> Vec<Self> {
        let config = &current.live.config;
        let apis = || config.api_names().cloned();
        let looks = config.console_api().cloned();
        let routes = config.routes.iter().filter(|it| matches!(it.service(), Destination::Http(_)));
        let first =
            |it: &RouteConfig| ApiName::in_target(&it.target.to_string()).map(str::to_owned);
        let http_routes = Vec::from_iter(routes.filter_map(first));
        let in_use = Vec::from_iter(apis().chain(looks.clone()));
        let mut removed = known_apis(current);
        removed.retain(|api| {
            !in_use.contains(api) && !http_routes.iter().any(|it| it == api.as_str())
        });
        let tabs = apis().map(Self::Api).chain(removed.clone().into_iter().map(Self::Removed));
        let other = Self::Other { apis: in_use, removed, http_routes };
        tabs.chain([other]).chain(looks.map(Self::Api)).collect()
    }

    pub(super) fn name(&self) -> &str {
        self.api().map_or(binding::CONSOLE_OTHER, ApiName::as_str)
    }

    pub(super) const fn api(&self) -> Option<&ApiName> {
        match self {
            Self::Api(name) | Self::Removed(name) => Some(name),
            Self::Other { .. } => None,
        }
    }

    /// [LOK-17] Returns whether only the owner may see a call of this tab. A removed API had permits of its own.
    pub(super) fn needs_owner(&self, start: &Start) -> bool {
        let Self::Other { http_routes, .. } = self else { return false };
        start.has_credential || start.is_http && !http_routes.contains(&start.api)
    }

    /// Returns whether `row` is in this tab, or may have been before it became unreadable.
    pub(super) fn has(&self, row: &CallRow) -> bool {
        match (self, &row.start) {
            (Self::Api(name), Some(start)) => start.api == name.as_str(),
            (Self::Removed(name), Some(start)) => start.is_http && start.api == name.as_str(),
            (Self::Api(_) | Self::Removed(_), None) => row.may_reach_api,
            (Self::Other { apis, removed, .. }, Some(start)) => {
                let is_called = |it: &ApiName| start.api == it.as_str();
                !(apis.iter().any(is_called) || start.is_http && removed.iter().any(is_called))
            }
            (Self::Other { .. }, None) => true,
        }
    }
}

impl fmt::Display for Tab {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// [LOK-15] Returns the APIs that this node has served over HTTPS, and those whose tabs a policy names.
fn known_apis(current: &Current) -> Vec<ApiName> {
    let decider = current.node.pipeline().iam.policies.get();
    let tab = |resource: &str| {
        let path = resource.strip_prefix("0xS:")?.strip_prefix(binding::CONSOLE_API)?;
        path.strip_prefix(':')?.split(':').next()?.parse().ok()
    };
    let mut apis = ApiKeyFile::apis_in_node(&current.live.config.data);
    apis.extend(decider.policies().resources().filter_map(tab));
    apis.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
    apis.dedup();
    apis
}
