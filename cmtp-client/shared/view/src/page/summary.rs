//! The headline of an exchange.

use std::fmt;

use cmtp_codec::http::Door;
use cmtp_codec::{Body, Fqmn, Layer, Link, Message, Replay};
use cmtp_spec::{FieldIndex, Step};

use crate::http::HttpRequest;
use crate::page::{target, target_text, text};
use crate::postdated::Postdated;
use crate::status::StatusText;
use crate::value::printable;

/// An exchange on one line, displayed as `DELETE /v1/orders/8 → 204 No Content`.
///
/// Control characters are escaped, but HTML is not.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The HTTP method, or else `READ`, `WRITE` or `DELETE`. It is `None` if the target is withheld.
    pub method: Option<String>,
    /// The HTTP path with its query, or else the target.
    pub path: String,
    /// The status of the response.
    pub status: StatusText,
    /// Microseconds from the request's arrival at the node to the seal.
    pub duration: u64,
}

impl Summary {
    /// Summarizes a verified message.
    pub fn of(replay: &Replay) -> Self {
        let (method, path) = match HttpRequest::of(&replay.message) {
            Some(request) => (
                Some(request.method),
                printable(&format!("{}{}", request.api, request.path_and_query())),
            ),
            None => (method(replay), target_text(replay)),
        };
        Self {
            method: method.map(printable),
            path,
            status: StatusText::headline(&replay.message),
            duration: duration(&replay.message),
        }
    }

    /// Formats the duration, such as `19.4 ms`.
    pub fn duration_text(&self) -> String {
        text::duration(self.duration)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(method) = &self.method {
            write!(f, "{method} ")?;
        }
        write!(f, "{} → {}", self.path, self.status)
    }
}

/// Measures with the node's clock alone, as the console's list does. The caller's clock may be wrong.
fn duration(message: &Message) -> u64 {
    let links = &message.links;
    let arrived = links.get(usize::from(!Door::is_in_node(links))).map(Link::time);
    let sealed = message.entry().filter(|_| Postdated::of(message).is_none()).map(|it| it.time);
    let ended = sealed.or_else(|| links.last().map(Link::time));
    ended.zip(arrived).map_or(0, |(ended, arrived)| ended.saturating_sub(arrived))
}

/// Returns the method of a request to another kind of service. The caller's `http-method` is not used,
/// because only an HTTP route honors it.
fn method(replay: &Replay) -> Option<&str> {
    let links = &replay.message.links;
    if !Fqmn::parse_target(target(replay)?).is_ok_and(|it| it.is_write()) {
        return Some("READ");
    }
    // Chapter 27: a write to State without a body removes the value.
    let is_from_state = |layer: &Layer| {
        layer.step == Step::SERVE && layer.value(FieldIndex::STATE_VERSION).is_some()
    };
    let is_removal = matches!(replay.message.origin()?.body, Body::Absent)
        && links.iter().filter_map(Link::layer).any(is_from_state);
    Some(if is_removal { "DELETE" } else { "WRITE" })
}
