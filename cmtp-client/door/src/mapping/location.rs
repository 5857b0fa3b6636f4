//! Rewriting of URLs in headers from an HTTP service's paths to the door's targets.

use axum::http::{HeaderMap, HeaderValue, header};
use cmtp_client_core::Answer;
use cmtp_codec::Link;
use cmtp_codec::http::strip_base;
use cmtp_codec::mesh::{ForwardedTarget, served_target};
use cmtp_spec::{FieldIndex, Step};

use crate::mapping::headers::rewrite_urls;
use crate::mapping::target;

/// Changes the URLs in `headers` to paths of the door. A location that no target maps to is
/// removed, and such a link stays as it is.
pub(super) fn map_urls(answer: &Answer, headers: &mut HeaderMap) {
    let layer = answer.status_details().layer;
    let forwarded = answer.replay().message.origin().and_then(ForwardedTarget::of);
    let map = |url: &str| {
        let path =
            map_location(layer.and_then(|layer| strip_base(url, layer)).unwrap_or(url), answer)?;
        // A peer's path names a target at that peer.
        Some(
            match forwarded.as_ref().filter(|_| path.starts_with('/') && !path.starts_with("//")) {
                Some(forwarded) => format!("/@{}{path}", forwarded.peer.multibase()),
                None => path,
            },
        )
    };
    for name in [header::LOCATION, header::CONTENT_LOCATION] {
        let mapped =
            headers.remove(&name).and_then(|url| map(std::str::from_utf8(url.as_bytes()).ok()?));
        headers.extend(
            mapped.and_then(|path| HeaderValue::try_from(path).ok()).map(|path| (name, path)),
        );
    }
    rewrite_urls(headers, &header::LINK, |url| map(url).filter(|_| !url.starts_with(['?', '#'])));
}

fn map_location(location: &str, answer: &Answer) -> Option<String> {
    let message = &answer.replay().message;
    let layers = || message.links.iter().filter_map(Link::layer);
    let text = |step, field| layers().rfind(|layer| layer.step == step)?.text(field);
    let Some(dispatch) = text(Step::DISPATCH, FieldIndex::SUBJECT).and_then(HttpDispatch::read)
    else {
        // A CMTP-aware service already returns a door path.
        return Some(location.to_owned());
    };
    let requested = message.origin().and_then(served_target);
    let target = text(Step::RESOLVE, FieldIndex::RESOLVED).or(requested.as_deref())?;
    // RFC 9110 section 15.4: these two redirects preserve the method.
    dispatch.target(location, target, [307, 308].contains(&answer.status().0))
}

/// The node's request to an HTTP service, as recorded in the dispatch layer (chapter 26).
struct HttpDispatch<'a> {
    route: &'a str,
    path: &'a str,
}

impl<'a> HttpDispatch<'a> {
    /// Returns `None` if the service is not an HTTP service.
    fn read(subject: &'a str) -> Option<Self> {
        let mut words = subject.split(' ');
        let (route, _method, path) = (words.next()?, words.next()?, words.next()?);
        path.starts_with('/').then_some(Self { route, path })
    }

    /// Inverts [HTP-3]: each path segment after the route's base path becomes a target element
    /// after the pattern's fixed ones.
    fn target(&self, location: &str, requested: &str, keeps_method: bool) -> Option<String> {
        let is_fixed = |element: &&str| !["*", "**"].contains(element);
        let fixed: Vec<_> = self.route.split(':').take_while(is_fixed).collect();
        let open = requested.split(':').count().checked_sub(fixed.len())?;
        let own = self.path.rsplitn(open + 1, '/').last()?.trim_end_matches('/');
        let rest = location.strip_prefix(own)?;
        let (path, more) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
        let opcode = if keeps_method { requested.split(':').next()? } else { fixed[0] };
        let mut mapped = format!("/{}", [&[opcode], &fixed[1..]].concat().join(":"));
        for segment in path.strip_prefix('/').into_iter().flat_map(|path| path.split('/')) {
            mapped.push(':');
            mapped.push_str(&segment.replace(':', "%3A"));
        }
        let is_valid = (path.is_empty() || path.starts_with('/'))
            && target::read(&mapped).is_ok_and(|target| target.args().is_none());
        is_valid.then(|| mapped + more)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_of_the_service_is_a_target_of_the_door() {
        let all = ("0xS:shop:** GET /v1/orders/7", "0xS:shop:orders:7");
        let root = ("0xS:shop:** GET /orders", "0xS:shop:orders");
        let one = ("0xS:orders POST /v1/orders", "0xSW:orders");
        for ((subject, target), location, keeps_method, mapped) in [
            (all, "/v1/orders/8?a=b#c", false, Some("/0xS:shop:orders:8?a=b#c")),
            (all, "/v1/a%20b:c", false, Some("/0xS:shop:a%20b%3Ac")),
            (root, "/", false, None),
            (root, "/orders/", false, None),
            // Passed through unchanged, this path would be a write to the node.
            (root, "/0xSW:0x001:color", true, None),
            (one, "/v1/orders/8", false, Some("/0xS:orders:8")),
            (one, "/v1/orders", true, Some("/0xSW:orders")),
            (one, "/v1/orders2", false, None),
            (one, "/v1/orders/%5B1%5D", false, None),
            (one, "/v1/orders/a%2Fb", false, None),
        ] {
            let found = HttpDispatch::read(subject)
                .and_then(|it| it.target(location, target, keeps_method));
            assert_eq!(found.as_deref(), mapped, "{location} by {subject}");
        }
        assert!(HttpDispatch::read("orders.new").is_none());
    }
}
