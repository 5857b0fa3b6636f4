//! The key `paths` of an API route, which gives some paths other upstreams than those in `to`.

use std::collections::BTreeMap;

use cmtp_codec::http::{ApiPath, path_is_within};

use super::route::RouteEntry;
use super::upstream::To;
use super::{HttpRouteError, NatsRoute};

/// A path prefix, and the URLs of its upstreams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prefix {
    /// It has no final `/`, and all servers read it alike.
    pub path: String,
    pub(super) to: To,
}

impl Prefix {
    /// Returns the prefixes of a route. Each precedes those that it begins with.
    pub(super) fn all_of(entry: &RouteEntry) -> Result<Vec<Self>, HttpRouteError> {
        let invalid = |expected| Err(HttpRouteError::ApiKey { key: "paths", expected });
        let mut all = BTreeMap::new();
        for (text, to) in entry.paths.iter().flatten() {
            let path = text.strip_suffix('/').unwrap_or(text);
            if !is_prefix(path) {
                return invalid(EXPECTED_PREFIX);
            }
            if entry.to.is_missing() || entry.to.first.starts_with("nats") {
                if !to.first.starts_with("nats:") || !to.others.is_empty() {
                    return invalid(EXPECTED_NATS);
                }
                if !path.split('/').skip(1).all(NatsRoute::is_token) {
                    return invalid(EXPECTED_TOKENS);
                }
            } else if !to
                .urls()
                .all(|it| matches!(it.split_once(':'), Some(("http" | "https" | "unix", _))))
            {
                return invalid(
                    "expected URLs of HTTP services, such as \"http://127.0.0.1:8081\"",
                );
            }
            if all.insert(path.to_owned(), to.clone()).is_some() {
                return invalid("a prefix is listed with and without a final /; remove one");
            }
        }
        Ok(all.into_iter().rev().map(|(path, to)| Self { path, to }).collect())
    }

    /// Returns the value of `paths` that has `all`.
    pub(super) fn table(all: &[Self]) -> Option<BTreeMap<String, To>> {
        (!all.is_empty()).then(|| all.iter().map(|it| (it.path.clone(), it.to.clone())).collect())
    }

    /// Returns whether `path`, as it is written, is this prefix or lies below it.
    pub(crate) fn has(&self, path: &str) -> bool {
        path_is_within(path, &self.path)
    }
}

fn is_prefix(path: &str) -> bool {
    let is_segment = |text: &str| {
        !text.is_empty() && text.bytes().all(|it| it.is_ascii_alphanumeric() || PLAIN.contains(&it))
    };
    ApiPath::parse(path).is_ok() && path.split('/').skip(1).all(is_segment)
}

/// The punctuation that no server takes for a separator or an escape, and no operator for a wildcard.
const PLAIN: &[u8] = b"-._~@";
const EXPECTED_PREFIX: &str = "expected prefixes such as \"/api\", with only letters, digits, `-`, `.`, `_`, `~` and `@` between their slashes; `to` serves all other paths";
const EXPECTED_NATS: &str = "expected one prefix for each path, such as \"nats:orders\"; HTTP services need an API whose `to` is an HTTP URL";
const EXPECTED_TOKENS: &str =
    "a path of an API on NATS has only letters, digits, `-` and `_` between its slashes";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use crate::config::Config;

    const SHOP: &str = "[[route]]\napi = \"shop\"\nto = \"http://127.0.0.1:1\"\n";

    #[test]
    fn prefixes_survive_serialization() {
        let paths = "paths = { '/a/' = 'unix:/a', '/a/b' = ['http://[::1]:2', 'http://[::1]:3'] }";
        let config = Config::from_toml(&format!("{SHOP}{paths}")).unwrap();
        assert_eq!(Config::from_toml(&config.to_toml()).unwrap().routes[0].to, config.routes[0].to);
    }

    #[test]
    fn an_invalid_prefix_reports_its_cause() {
        let with = |path: &str| format!("{SHOP}paths = {{ '{path}' = 'unix:/a' }}");
        let invalid = ["", "/", "a", "/a/*", "/a//b", "/a%2Fb", "/a/../b", "/a;b", "/a/:id", "//a"];
        let invalid = invalid.map(|path| (with(path), "paths: expected prefixes"));
        let of_mcp = ["/v1", "/v1/mcp", "/V1/Mcp/tools"]
            .map(|path| (with(path) + "\nmcp = '/v1/mcp'", "paths: with mcp"));
        for (text, expected) in invalid.into_iter().chain(of_mcp).chain([
            (with("/a") + "\nmcp = '/'", "paths: with mcp"),
            (with("/a' = 'unix:/b', '/a/"), "with and without a final /"),
            (with("/a").replace("unix:/a", "unix:/a:/v1"), "must have the same path"),
            (with("/a").replace("unix:/a", "http://a.example"), "must have the same path"),
            (with("/a").replace("unix:/a", "nats:a"), "paths: expected URLs"),
            (with("/a").replace("http://127.0.0.1:1", "nats:a"), "paths: expected one prefix"),
            (with("/a").replace("api = \"", "target = \"0xS:"), "only a route with `api`"),
        ]) {
            let message = Config::from_toml(&text).map(drop).unwrap_err().to_string();
            assert!(message.contains(expected), "{text}: {message}");
        }
    }
}
