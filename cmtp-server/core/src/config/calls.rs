//! The key `calls` of an API on NATS: `cmtp-spec/spec/43-inner-calls.md`.

use cmtp_codec::http::{ApiName, ApiPath, path_is_within};
use cmtp_spec::binding;

use super::api::{ApiSettings, api_of};
use super::route::RouteEntry;
use super::{Config, ConfigError, Destination, HttpRouteError, NatsRoute, RouteConfig};

/// A path of an API that a service may call, with all paths below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CalledPath {
    pub(crate) api: ApiName,
    /// It is empty for the whole API.
    path: String,
}

impl CalledPath {
    pub(super) fn all_of(entry: &RouteEntry) -> Result<Vec<Self>, HttpRouteError> {
        let parse = |item: &String| {
            let (api, path) = item.split_at(item.find('/').unwrap_or(item.len()));
            let called = Self { api: api.parse().ok()?, path: path.to_owned() };
            called.target().filter(|_| item.split('/').all(NatsRoute::is_token)).map(|_| called)
        };
        let all: Option<_> = entry.calls.iter().flatten().map(parse).collect();
        all.ok_or(HttpRouteError::ApiKey { key: "calls", expected: EXPECTED_PATHS })
    }

    /// Returns the value of `calls` that has `all`.
    pub(super) fn list(all: &[Self]) -> Option<Vec<String>> {
        (!all.is_empty()).then(|| all.iter().map(|it| format!("{}{}", it.api, it.path)).collect())
    }

    /// Returns the target of a read of the path.
    pub(crate) fn target(&self) -> Option<String> {
        let path = ApiPath::parse(if self.path.is_empty() { "/" } else { &self.path }).ok()?;
        Some(path.target(&self.api, false).target().to_owned())
    }
}

impl Config {
    /// Returns each item of `calls`, with the API that lists it.
    pub(crate) fn called_paths(&self) -> impl Iterator<Item = (&ApiName, &CalledPath)> {
        let apis = self.routes.iter().filter_map(api_of);
        apis.flat_map(|api| api.calls.iter().map(move |called| (&api.name, called)))
    }
}

/// Returns whether any route has `calls`.
pub fn has_inner_calls(config: &Config) -> bool {
    config.called_paths().next().is_some()
}

/// [INR-13] Returns the API named `api`, if the route of `parent` lists this path of it.
pub fn called_api<'a>(
    config: &'a Config,
    parent: &str,
    api: &str,
    path: &str,
) -> Option<&'a ApiName> {
    let own = config.called_paths().filter(|(name, _)| name.as_str() == parent);
    let mut listed = own.map(|(_, called)| called);
    listed.find(|it| it.api.as_str() == api && path_is_within(path, &it.path)).map(|it| &it.api)
}

/// [INR-10] Checks each route's `calls` against the other routes.
pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    for route in &config.routes {
        if let Some(expected) = api_of(route).and_then(|api| fault(config, route, api)) {
            let error = HttpRouteError::ApiKey { key: "calls", expected };
            return Err(ConfigError::Http { target: route.target.to_string(), error });
        }
    }
    Ok(())
}

fn fault(config: &Config, route: &RouteConfig, api: &ApiSettings) -> Option<&'static str> {
    api.calls.iter().find_map(|called| {
        let child = config.routes.iter().find(|it| it.api() == Some(&called.api));
        Some(match child {
            _ if !matches!(route.service(), Destination::PlainNats(_)) => {
                "only a service on NATS can make inner calls; remove the key"
            }
            _ if !NatsRoute::is_token(api.name.as_str()) => {
                "the API's name becomes a token of a subject; rename the API without a dot"
            }
            _ if config.issuers.iter().any(|it| it.name == binding::SERVICE_SOURCE) => {
                "the users of inner calls are service/API; rename the [[issuer]] named service"
            }
            _ if api.checks_credentials => {
                "with auth = \"api\", the node does not know whom an inner call is for, so no erasure \
                 could find it; remove one of the two keys"
            }
            None => "an item names an API that has no route; add a route with that `api`",
            Some(child) if api_of(child).is_some_and(|it| it.checks_credentials) => {
                "an item names an API with auth = \"api\", whose credentials the node does not have"
            }
            Some(child) if config.is_within_other_api(child) => {
                "an item names an API whose subjects lie within the prefix of another API, as shop.stock \
                 lies within shop; give each a prefix of its own"
            }
            Some(_) => return None,
        })
    })
}

const EXPECTED_PATHS: &str = "expected an API and a path, such as \"stock/reserve\", or \"stock\" for the whole \
    API, with only letters, digits, - and _ between the slashes";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_policy::derived;

    use super::*;

    fn config(shop: &str, stock: &str) -> Result<Config, ConfigError> {
        let config = Config::from_toml(&format!("[[route]]\n{shop}\n[[route]]\n{stock}"))?;
        config.check().map(|()| config)
    }

    const SHOP: &str = "api = 'shop'\nto = 'nats:shop'\ncalls = ['stock/a/b', 'shop']";
    const STOCK: &str = "api = 'stock'\nto = 'nats:shopstock'";

    #[test]
    fn calls_survive_serialization_and_give_permits_that_an_audit_recognizes() {
        let config = config(SHOP, STOCK).unwrap();
        assert_eq!(Config::from_toml(&config.to_toml()).unwrap().routes[0].to, config.routes[0].to);
        let targets = Vec::from_iter(config.called_paths().filter_map(|(_, it)| it.target()));
        assert_eq!(targets, ["0xS:stock:a:b", "0xS:shop"]);
        for target in targets {
            let permit = derived::inner_calls(&"shop".parse().unwrap(), &target);
            assert!(derived::is_derived(derived::LISTENER_FILE, permit.as_bytes()));
            let of_user = permit.replace("service/", "api_key/");
            assert!(!derived::is_derived(derived::LISTENER_FILE, of_user.as_bytes()));
        }
    }

    #[test]
    fn invalid_calls_report_their_cause() {
        // [INR-10]
        let items = ["", "/a", "stock/", "stock//a", "stock/*", "stock.a", "stock/a.b", "stock/.."];
        let items =
            items.map(|it| (SHOP.replace("stock/a/b", it), STOCK.to_owned(), "expected an API"));
        let shop = |from, to, expected| (SHOP.replace(from, to), STOCK.to_owned(), expected);
        let stock = |from, to, expected| (SHOP.to_owned(), STOCK.replace(from, to), expected);
        let issuer = "'\n[[issuer]]\nname = 'service'\niss = 'https://a.example'\naudience = 'a'\n\
                      algorithms = ['RS256']\njwks = 'https://a.example/keys'";
        let with_issuer = STOCK.trim_end_matches('\'').to_owned() + issuer;
        for (shop, stock, expected) in items.into_iter().chain([
            shop("stock/a/b", "other", "has no route"),
            shop("nats:shop", "http://127.0.0.1:1", "only a service on NATS"),
            shop("api = 'shop'", "target = '0xS:shop'", "only a route with `api`"),
            shop("api = 'shop'", "api = 'shop.v1'", "without a dot"),
            stock("'\nto", "'\nauth = 'api'\nto", "auth = \"api\""),
            shop("'\nto", "'\nauth = 'api'\nto", "no erasure"),
            stock("shopstock", "shop", "within the prefix"),
            stock("shopstock", "shop.stock", "within the prefix"),
            stock("to = 'nats:shopstock'", "paths = { '/a' = 'nats:shop.a' }", "within the prefix"),
            (SHOP.to_owned(), with_issuer, "named service"),
            // [NAT-60]
            stock("shopstock", "_stock", "begin with _"),
            shop(
                "nats:shop'\ncalls = ['stock/a/b', 'shop']",
                "nats:_a'\nstreams = ['/a']",
                "begin with _",
            ),
        ]) {
            let message = config(&shop, &stock).map(drop).unwrap_err().to_string();
            assert!(message.contains(expected), "{shop} {stock}: {message}");
        }
    }
}
