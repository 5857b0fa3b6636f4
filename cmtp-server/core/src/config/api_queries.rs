//! The questions that the node's other crates ask about the APIs of a configuration.

use cmtp_codec::http::ApiName;
use cmtp_server_store::api_keys::ApiKeyFile;
use cmtp_spec::binding;

use super::api::{ApiSettings, api_of, http_api_of};
use super::{Bus, Config, ConsoleSettings, Destination, HttpServer, RouteConfig};

#[doc(hidden)]
impl Config {
    /// Returns the APIs that have a host name.
    pub fn public_apis(&self) -> impl Iterator<Item = &ApiSettings> {
        self.routes.iter().filter_map(api_of).filter(|api| !api.public.is_empty())
    }

    /// Returns the host names of all APIs, of tunnels and of the console.
    pub fn public_hosts(&self) -> impl Iterator<Item = &str> {
        let of_apis = || self.public_apis().flat_map(|api| &api.public);
        let of_tunnels = self.https.iter().flat_map(|https| &https.tunnel_hosts);
        // A cluster's configuration may give an API the name that a member has for its tunnels.
        let of_tunnels = of_tunnels.filter(move |host| !of_apis().any(|it| it == *host));
        let names = of_apis().chain(of_tunnels).map(String::as_str);
        names.chain(self.console.as_ref().and_then(ConsoleSettings::host))
    }

    /// Returns the API whose calls are the console's looks, if there is a console.
    pub fn console_api(&self) -> Option<&ApiName> {
        self.console.as_ref().map(|it| &it.api)
    }

    /// Returns the APIs that have API keys: those with a host name, and the console.
    pub fn listener_apis(&self) -> impl Iterator<Item = &ApiName> {
        self.public_apis().map(|api| &api.name).chain(self.console_api())
    }

    /// Returns the names of all APIs.
    pub fn api_names(&self) -> impl Iterator<Item = &ApiName> {
        self.routes.iter().filter_map(api_of).map(|api| &api.name)
    }

    /// [LOK-14] Returns the tabs that a permit for the whole console covers.
    pub fn general_tabs(&self) -> Vec<String> {
        if self.https.is_none() {
            return Vec::new();
        }
        let apis = self.routes.iter().filter_map(http_api_of).map(|(_, api)| api);
        let public = apis.filter(|api| !api.public.is_empty()).map(|api| api.name.as_str());
        public.chain([binding::CONSOLE_API]).map(str::to_owned).collect()
    }

    /// Returns the key `headers` of an API's route.
    pub fn trusted_headers(&self, name: &ApiName) -> Vec<String> {
        let route = self.routes.iter().find(|it| it.api() == Some(name));
        route.map(RouteConfig::lower_case_headers).unwrap_or_default()
    }

    /// Returns the APIs whose writers may open WebSockets.
    pub fn websocket_apis(&self) -> Vec<ApiName> {
        let apis = self.routes.iter().filter_map(http_api_of);
        apis.filter(|(http, _)| http.takes_websockets()).map(|(_, api)| api.name.clone()).collect()
    }

    /// Returns the APIs from [`Config::add_api`] that every caller on this machine can also reach
    /// directly.
    pub fn local_apis(&self) -> Vec<ApiName> {
        // A Unix socket has its own permissions.
        let is_open = |it: &HttpServer| matches!(it, HttpServer::Tcp { .. }) && it.is_local();
        // The permit would cover every user of the HTTPS listener too.
        let is_local = self.listen.ip().to_canonical().is_loopback() && self.https.is_none();
        let is_reachable = |route: &&RouteConfig| match route.service() {
            Destination::Http(http) => http.servers().all(is_open),
            _ => matches!(&self.bus, Bus::Nats(url) if cmtp_bus::is_open_to_local_users(url)),
        };
        let apis = self.routes.iter().filter(is_reachable).filter_map(api_of);
        apis.filter(|api| is_local && api.is_added).map(|api| api.name.clone()).collect()
    }

    /// Returns the file with the keys of `api`, on a node that is no member of a cluster.
    pub fn api_key_file(&self, api: &ApiName) -> ApiKeyFile {
        match self.fleet.as_ref().and_then(|fleet| fleet.api_keys.as_ref()) {
            Some(directory) => ApiKeyFile::new(directory.join(format!("{api}.json"))),
            None => ApiKeyFile::in_node(&self.data, api),
        }
    }
}
