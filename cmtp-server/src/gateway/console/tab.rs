//! The division of calls into the lists that a permit can name.

use std::fmt;

use cmtp_client::audit::summary::{CallRow, Start};
use cmtp_codec::http::ApiName;
use cmtp_spec::binding;

use crate::config::{Config, Destination, RouteConfig};

/// [LOK-15] One list of calls. No readable call is in two.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Tab {
    /// The calls to an API, or the looks.
    Api(ApiName),
    /// The calls to all targets except those of these APIs.
    Other {
        apis: Vec<ApiName>,
        /// The first element of each target route to an HTTP service.
        http_routes: Vec<String>,
    },
}

impl Tab {
    /// Returns the tabs in the page's order.
    pub(super) fn all(config: &Config) -> Vec<Self> {
        let apis = || config.api_names().cloned();
        let looks = config.console.as_ref().map(|it| it.api.clone());
        let routes = config.routes.iter().filter(|it| matches!(it.service(), Destination::Http(_)));
        let first =
            |it: &RouteConfig| ApiName::in_target(&it.target.to_string()).map(str::to_owned);
        let http_routes = routes.filter_map(first).collect();
        let other = Self::Other { apis: apis().chain(looks.clone()).collect(), http_routes };
        apis().map(Self::Api).chain([other]).chain(looks.map(Self::Api)).collect()
    }

    pub(super) fn name(&self) -> &str {
        self.api().map_or(binding::CONSOLE_OTHER, ApiName::as_str)
    }

    pub(super) const fn api(&self) -> Option<&ApiName> {
        match self {
            Self::Api(name) => Some(name),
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
            (Self::Api(_), None) => row.may_reach_api,
            (Self::Other { apis, .. }, Some(start)) => {
                apis.iter().all(|it| start.api != it.as_str())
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
