//! Warnings and next steps after `cmtpd peer add`.

use cmtp_codec::mesh::{PeerList, PeerSettings};
use cmtp_codec::{Fqmn, Pattern, Scope};
use cmtp_policy::IS_BUILT_IN;
use cmtp_server::{RouteConfig, SessionSettings};
use cmtp_spec::Opcode;

use crate::peer::apply::LocalNode;

/// Returns the reasons why calls to or from `peer` would fail.
pub(super) fn warnings(peer: &PeerSettings, node: &LocalNode) -> Vec<String> {
    let (name, scope) = (&peer.name, peer.scope().unwrap_or_default());
    let is_served = scope != Scope::default();
    let mut warnings = Vec::new();
    if peer.address.is_some() && peer.callers.is_empty() {
        warnings.push(format!("nobody may call {name}; add it again with --replace and --callers"));
    }
    if peer.address.is_none() && !is_served {
        warnings.push(format!(
            "{name} has no rights here; add it again with --replace, and --read or --write"
        ));
    }
    if is_served && !IS_BUILT_IN {
        warnings.push("this cmtpd was built without policies, so it serves no peer".to_owned());
    }
    if peer.address.is_some() && !sessions_reach(peer, &node.config.session) {
        warnings.push(format!(
            "no session can call {name}; add \"0xP:**\" to `read` and `write` in the [session] table"
        ));
    }
    if Fqmn::parse_target(AUDIT_STREAM).is_ok_and(|audit| scope.admit(&audit).is_ok()) {
        warnings
            .push(format!("--read includes {AUDIT_STREAM}, the stream of this node's log entries"));
    }
    for (patterns, is_write) in [(scope.read(), false), (scope.write(), true)] {
        for pattern in patterns {
            let closed = closed_routes(&node.config.routes, pattern, is_write);
            warnings.extend(closed.map(|route| route_warning(route, pattern, is_write)));
        }
    }
    warnings
}

/// Returns the consequence of adding `peer` to the peers `before`.
pub(super) fn note(peer: &PeerSettings, before: &PeerList) -> Option<&'static str> {
    let is_called = |peer: &PeerSettings| peer.address.is_some();
    (is_called(peer) && !before.peers().iter().any(is_called)).then_some(
        "existing sessions have no 0xP in their scope; to call a peer, their users must log in again",
    )
}

/// Whether the scope of a session can cover any target at `peer`.
fn sessions_reach(peer: &PeerSettings, session: &SessionSettings) -> bool {
    // The node adds 0xP to the default scope.
    if !session.is_open || (IS_BUILT_IN && session.scope == SessionSettings::default().scope) {
        return true;
    }
    let all = format!("{}:{}:**", Opcode::P, peer.did.multibase());
    session.scope.read.iter().chain(&session.scope.write).any(|pattern| overlaps(pattern, &all))
}

/// Returns the routes that get some targets of `pattern` and reject forwarded requests.
fn closed_routes<'a>(
    routes: &'a [RouteConfig],
    pattern: &Pattern,
    is_write: bool,
) -> impl Iterator<Item = &'a RouteConfig> {
    let (text, mut reached) = (pattern.to_string(), Vec::new());
    for route in routes.iter().filter(|it| api(it).is_some() || it.serves_writes == is_write) {
        let target = route.target.to_string();
        // An API route also serves the root of its pattern.
        let root = api(route).and(target.strip_suffix(":**"));
        if overlaps(&target, &text) || root.is_some_and(|root| overlaps(root, &text)) {
            reached.push(route);
        }
        // The first matching route wins, so later ones get none of the targets.
        if route.target.includes(pattern) {
            break;
        }
    }
    reached.into_iter().filter(|route| !route.accepts_peers())
}

fn route_warning(route: &RouteConfig, pattern: &Pattern, is_write: bool) -> String {
    let (flag, target) = match is_write {
        true => ("--write", route.target.to_string().replacen(':', "W:", 1)),
        false => ("--read", route.target.to_string()),
    };
    let route_name = api(route).map_or(target, |name| format!("of the API {name}"));
    let fix = match route.actors.is_empty() {
        true => "set peers = true on it, and reload the configuration",
        false => "a layered NATS service can't serve peers",
    };
    format!("{flag} {pattern} leads to the route {route_name}, which rejects peers; {fix}")
}

fn api(route: &RouteConfig) -> Option<String> {
    route.api().map(ToString::to_string)
}

/// Whether some target matches both patterns.
fn overlaps(first: &str, second: &str) -> bool {
    let (mut first, mut second) = (first.split(':'), second.split(':'));
    loop {
        match (first.next(), second.next()) {
            (None, None) | (Some("**"), Some(_)) | (Some(_), Some("**")) => return true,
            (Some(a), Some(b)) if a == b || a == "*" || b == "*" => {}
            _ => return false,
        }
    }
}

const AUDIT_STREAM: &str = "0xE:audit";
