//! URLs in a response's `location`, `content-location` and `link`.

use cmtp_codec::http::{link_references, strip_origin};
use hyper::Uri;
use hyper::header::{CONTENT_LOCATION, HeaderMap, HeaderValue, LINK, LOCATION};
use url::{Position, Url};

/// The request that a target route sent, against which a response's URLs are resolved.
pub(super) struct RouteBase<'a> {
    /// The upstream's scheme and authority.
    pub(super) origin: &'a str,
    /// The route's base path.
    pub(super) path: &'a str,
    pub(super) request: &'a Uri,
}

impl RouteBase<'_> {
    /// [HTP-8] Reduces `location` and `content-location` to paths, and removes those that lead
    /// outside the route. Returns whether `location` did.
    pub(super) fn confine(&self, headers: &mut HeaderMap) -> bool {
        let [is_foreign, _] = [LOCATION, CONTENT_LOCATION].map(|name| {
            let Some(value) = headers.remove(&name) else { return false };
            let path = value.to_str().ok().and_then(|url| self.resolve(url));
            let path = path.and_then(|path| HeaderValue::try_from(path).ok());
            let is_foreign = path.is_none();
            headers.extend(path.map(|path| (name, path)));
            is_foreign
        });
        is_foreign
    }

    /// Returns `reference` without scheme and host, if it is under the route's base path.
    fn resolve(&self, reference: &str) -> Option<String> {
        let base = Url::parse(&format!("{}{}", self.origin, self.request)).ok()?;
        // This parser reads backslashes, tabs and encoded dots as browsers do.
        let url = base.join(reference).ok().filter(|url| url.origin() == base.origin())?;
        let rest = url.path().strip_prefix(self.path.trim_end_matches('/'))?;
        let is_below = rest.is_empty() || rest.starts_with('/');
        (is_below && !url.path().starts_with("//")).then(|| url[Position::BeforePath..].to_owned())
    }
}

/// Returns the distinct starts of the URLs in `headers` that lead to the upstream, below `base_path`.
/// `host` is the caller's, if the upstream got it. A provider may have a URL in any header.
pub(super) fn linked_bases(
    headers: &HeaderMap,
    origin: &str,
    base_path: &str,
    host: Option<&str>,
    is_external: bool,
) -> Vec<String> {
    let default_port = if origin.starts_with("https:") { ":443" } else { ":80" };
    let mut origins: Vec<_> =
        [origin].into_iter().chain(origin.strip_suffix(default_port)).map(str::to_owned).collect();
    if !base_path.is_empty() {
        origins.push(String::new());
        origins.extend(
            host.into_iter().flat_map(|it| [format!("http://{it}"), format!("https://{it}")]),
        );
    }
    let bases: Vec<_> = origins.into_iter().map(|origin| origin + base_path).collect();
    let text = |name| headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    let links =
        text(LINK).flat_map(|value| link_references(value).into_iter().map(|url| &value[url]));
    let mut linked = Vec::new();
    let others = if is_external { Some(headers.values()) } else { None };
    let others = others.into_iter().flatten().filter_map(|value| value.to_str().ok());
    let others = others.filter(|it| it.starts_with("http"));
    for url in text(LOCATION).chain(text(CONTENT_LOCATION)).chain(links).chain(others) {
        let base = bases.iter().find(|base| strip_origin(url, base).is_some());
        linked.extend(base.filter(|base| !linked.contains(*base)).cloned());
    }
    linked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwards_only_locations_under_the_route() {
        // [HTP-8]
        let table = [
            ("/v1/orders", "/v1/orders/8?a=b", Some("/v1/orders/8?a=b")),
            ("/v1/orders", "http://Orders:80/v1/orders/8", Some("/v1/orders/8")),
            ("/v1/orders", "/v1/orders", Some("/v1/orders")),
            ("/v1/orders/", "8", Some("/v1/orders/8")),
            ("/", "/login?next=http://a/", Some("/login?next=http://a/")),
            ("/v1/orders", "/v1/orders2", None),
            ("/v1/orders", "/admin", None),
            ("/v1/orders", "/v1/orders/../admin", None),
            ("/v1/orders", "/v1/orders/%2E%2e/admin", None),
            ("/", "http://elsewhere/", None),
            ("/", "//elsewhere/", None),
            ("/", "http://orders:80//elsewhere/", None),
            ("/", "/\\elsewhere/", None),
            ("/", "/\t/elsewhere/", None),
            ("/v1/orders", "/v1/orders/..\\admin", None),
            ("/", "/search?path=a\\b//c", Some("/search?path=a\\b//c")),
            ("/", "http://orders:80@elsewhere/", None),
            ("/v1", "?page=2", Some("/v1/orders/7?page=2")),
            ("/v1", "./8", Some("/v1/orders/8")),
            ("/v1", "../users/8", Some("/v1/users/8")),
            ("/v1", "urn:uuid:1", None),
            ("/v1", "https://orders:80/v1/orders/7", None),
        ];
        let request = Uri::from_static("/v1/orders/7?a=b");
        for (path, location, resolved) in table {
            let base = RouteBase { origin: "http://orders:80", path, request: &request };
            assert_eq!(base.resolve(location).as_deref(), resolved, "{location} below {path}");
        }
    }
}
