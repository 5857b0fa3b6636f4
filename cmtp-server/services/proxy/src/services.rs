//! The services behind one route, and the choice among them by a request's path.

use std::sync::Arc;

use cmtp_codec::http::ApiPath;
use cmtp_server_core::config::{HttpRoute, HttpRouteError, Prefix};
use cmtp_server_core::upstream::fields::bad;
use cmtp_server_store::refusal::Refusal;

use crate::connections::Connections;
use crate::metrics::UpstreamMetrics;

/// The connections of `to`, and those of each prefix. Equal lists of upstreams share theirs.
pub(super) struct Services {
    main: Arc<Connections>,
    of_prefixes: Vec<Arc<Connections>>,
}

impl Services {
    /// Reads the route's certificates. `pattern` is its target.
    pub(super) fn open(
        route: &HttpRoute,
        pattern: &str,
        metrics: &UpstreamMetrics,
    ) -> Result<Self, HttpRouteError> {
        let mut all = Vec::new();
        for servers in route.services() {
            let same = route.services().iter().zip(&all).find(|(earlier, _)| *earlier == servers);
            all.push(match same {
                Some((_, connections)) => Arc::clone(connections),
                None => Arc::new(Connections::open(route, servers, pattern, metrics)?),
            });
        }
        Ok(Self { main: all.remove(0), of_prefixes: all })
    }

    /// Returns the connections of the prefix with this index, or else those of `to`.
    pub(super) fn of(&self, prefix: Option<usize>) -> &Connections {
        prefix.map_or(&self.main, |it| &self.of_prefixes[it])
    }

    /// Returns each service once, with the index of its first prefix unless it is that of `to`.
    pub(super) fn distinct(&self) -> impl Iterator<Item = (Option<usize>, &Connections)> {
        let all = || [None].into_iter().chain((0..self.of_prefixes.len()).map(Some));
        let is_first =
            move |own: &Option<usize>| all().find(|it| self.are_same(*it, *own)) == Some(*own);
        all().filter(is_first).map(|it| (it, self.of(it)))
    }

    /// [HTP-53] Returns the index of the longest of `prefixes` that contains `path`.
    pub(super) fn choose(
        &self,
        prefixes: &[Prefix],
        path: &ApiPath<'_>,
        is_mcp: bool,
    ) -> Result<Option<usize>, Refusal> {
        let mut choices = path.first_prefixes(prefixes.iter().map(|it| it.path.as_str()));
        let own = choices.next().flatten();
        // [MCP-20] On an MCP route, only a listed path takes an ordinary request.
        let is_alike = |other: Option<usize>| {
            self.are_same(own, other) && (!is_mcp || own.is_some() == other.is_some())
        };
        if choices.all(is_alike) { Ok(own) } else { Err(bad(AMBIGUOUS)) }
    }

    fn are_same(&self, left: Option<usize>, right: Option<usize>) -> bool {
        std::ptr::eq(self.of(left), self.of(right))
    }
}

const AMBIGUOUS: &str = "servers read this path in several ways, which lead to different upstreams; \
                         remove the `//`, `;`, `\\` or percent-encoding from its first segments";
