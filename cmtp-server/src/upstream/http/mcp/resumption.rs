//! [MCP-18] The setting `mcp-resume`, and the notice for an operator who has not chosen a value.

use std::sync::Once;

use cmtp_codec::http::ApiName;
use hyper::header::HeaderMap;

use super::is_last_event;
use crate::config::ApiSettings;

/// The handling of the header with which a client resumes a stream.
pub(in crate::upstream::http) enum Resumption {
    Passed,
    PassedWithNotice(ApiName, Once),
    /// The request opens a new stream.
    Removed,
}

impl Resumption {
    pub(in crate::upstream::http) fn of(api: Option<&ApiSettings>) -> Self {
        match api.map(|it| (&it.name, it.resumes_mcp)) {
            Some((name, None)) => Self::PassedWithNotice(name.clone(), Once::new()),
            Some((_, Some(false))) => Self::Removed,
            Some((_, Some(true))) | None => Self::Passed,
        }
    }

    pub(in crate::upstream::http) fn apply(&self, headers: &mut HeaderMap) {
        for name in Vec::from_iter(headers.keys().filter(|it| is_last_event(it)).cloned()) {
            match self {
                Self::Passed => {}
                Self::PassedWithNotice(api, once) => once.call_once(|| {
                    tracing::warn!(
                        "a client of the MCP API {api} resumes a stream, and some servers then replay other users' \
                         results; set mcp-resume = false in the route, or true if each session has its own event store"
                    );
                }),
                Self::Removed => drop(headers.remove(name)),
            }
        }
    }
}
