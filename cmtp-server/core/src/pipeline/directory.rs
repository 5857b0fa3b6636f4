//! Lists the targets that a caller may call, and suggests one for a misspelled target.
//!
//! See `cmtp-spec/spec/22-sessions.md`.

use std::sync::Arc;

use cmtp_codec::http::RouteDescription;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Digest, Fqmn, Pattern};
use cmtp_policy::Readings;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, Status, Step, binding, limits};
use serde::Serialize;
use serde_json::{Value, json};

use crate::access::Iam;
use crate::access::peers::Peer;
use crate::access::token::Token;
use crate::config::spelled;
use crate::pipeline::admitted::Admitted;
use crate::pipeline::authorize::Targets;
use crate::pipeline::fault::Fault;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::response::ResponseBuilder;
use crate::routes::Route;
use crate::service::plan::{Discovered, Role};
use crate::service::{Reply, arguments};

/// An entry in the list of callable targets.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Callable {
    /// A target or a pattern.
    target: String,
    does: &'static str,
    about: String,
}

/// A pattern that is listed if a request for it would be admitted and routed.
struct Candidate<'a> {
    pattern: Pattern,
    is_write: bool,
    /// The target that the candidate resolves to, if it is a name.
    resolves_to: Option<&'a Fqmn>,
}

/// Responds with the list of targets that the caller may call.
pub(super) async fn list_callables(
    &Targets { live, iam, credentials, admitted, .. }: &Targets<'_>,
    response: &mut ResponseBuilder<'_>,
) -> Result<(), Fault> {
    let args = arguments(response.origin.text(FieldIndex::ARGS)).unwrap_or_default();
    if let [word, known] = &args[..]
        && word == "removed"
    {
        return list_removed(iam, admitted, known, response).await;
    }
    let token = &admitted.token;
    let found = permitted(live, iam, token, candidates(live, iam, token));
    let mut callables = describe(&found);
    // A gateway needs only the routes, and its calls wait for them.
    if args != ["http"] {
        add_discovered(&mut callables, live, iam, admitted).await;
    }
    let mut list = json!({ "targets": callables });
    let is_open =
        |peer: &Arc<Peer>| peer.is_open_to(&admitted.caller, &admitted.policy_caller.subject);
    let describe = |peer: Arc<Peer>| json!({ "name": peer.settings.name, "did": peer.settings.did.to_string() });
    let peers: Vec<_> = iam.peers.all().into_iter().filter(is_open).map(describe).collect();
    if !peers.is_empty() {
        list["peers"] = json!(peers);
    }
    // [SES-22] If the arguments are `["http"]`, a node MUST add the member `routes`.
    if args == ["http"] {
        let routes = gateway_routes(&found, |target| admitted.policy_caller.is_door(target));
        if routes.iter().any(|route| route.door) {
            credentials.mark_door(admitted.caller, iam);
        }
        list["routes"] = json!(routes);
    }
    response.append_reply(Step::SERVE, Reply::ok("application/json", list.to_string())).await?;
    response.finish_read().await
}

/// [NAT-75] Appends the targets that services announce and the caller may call, even if a listed pattern
/// includes them. They come last, so that no service can displace another target.
async fn add_discovered(list: &mut Vec<Callable>, live: &LiveConfig, iam: &Iam, by: &Admitted) {
    let Some(survey) = &live.routes.survey else { return };
    let announced = survey().await;
    let access = by.access();
    for service in live.routes.apis() {
        for Discovered { pattern, is_write, about } in service.planner.discover(&announced) {
            let candidate = Candidate { pattern, is_write, resolves_to: None };
            let Some(route) = route_for(live, iam, &by.token, &candidate) else { continue };
            let is_forbidden = candidate.example().is_some_and(|it| {
                Readings::of_target(&it)
                    .is_some_and(|all| access.check_readings(&it, &all).is_err())
            });
            let callable = Callable { about, ..candidate.describe(route) };
            // An earlier route may take some of an API's targets.
            let is_of_other = !Arc::ptr_eq(&route.service, service);
            // The route's own line keeps the operator's description.
            if is_forbidden || is_of_other || callable.target == route.spelled() {
                continue;
            }
            if let Some(same) = list.iter_mut().find(|it| it.target == callable.target) {
                *same = callable;
            } else if (list.len() as u64) < limits::TARGETS_LISTED_MAX {
                list.push(callable);
            }
        }
    }
}

/// [DOR-51] Responds to a door with the keys of removed users, unless their digest is `known`.
async fn list_removed(
    iam: &Iam,
    admitted: &Admitted,
    known: &Value,
    response: &mut ResponseBuilder<'_>,
) -> Result<(), Fault> {
    let doors = admitted.policy_caller.policies.policies().doors();
    if !doors.iter().any(|it| it.door == admitted.caller) {
        response.reject(Step::SERVE, &Refusal::forbidden("only a door may list removed users"))?;
        return response.finish_rejected(true).await;
    }
    let keys = iam.sessions.removed_keys();
    let digest = Digest::of(&Vec::from_iter(keys.iter().flat_map(|it| it.0)));
    let mut list = json!({ "digest": digest.to_string() });
    if list["digest"] != *known {
        list["removed"] = keys.iter().map(ToString::to_string).collect();
    }
    response.append_reply(Step::SERVE, Reply::ok("application/json", list.to_string())).await?;
    response.finish_read().await
}

fn describe(found: &[(Candidate<'_>, &Route)]) -> Vec<Callable> {
    let served = found.iter().filter(|(_, route)| !route.is_vacant);
    served.map(|(candidate, route)| candidate.describe(route)).collect()
}

/// Returns the routes of `found` that lead outside the node.
fn gateway_routes(
    found: &[(Candidate<'_>, &Route)],
    is_door: impl Fn(&Fqmn) -> bool,
) -> Vec<RouteDescription> {
    let mut routes: Vec<RouteDescription> = Vec::new();
    for (candidate, route) in found {
        let is_name = candidate.resolves_to.is_some();
        let target = if is_name { candidate.spelled() } else { route.spelled() };
        if let Some(description) = route.gateway.as_deref()
            && !routes.iter().any(|listed| listed.target == target)
        {
            let door = candidate.example().is_some_and(|example| is_door(&example));
            routes.push(RouteDescription { target, door, ..description.clone() });
        }
    }
    routes
}

/// Returns the callable candidates, except those that an earlier, wider one includes.
fn permitted<'a>(
    live: &'a LiveConfig,
    iam: &Iam,
    token: &Token,
    candidates: impl IntoIterator<Item = Candidate<'a>>,
) -> Vec<(Candidate<'a>, &'a Route)> {
    // [SES-21] A node MUST list the targets that are in scope, permitted, and routed or named.
    let mut found: Vec<(Candidate<'_>, &Route)> = Vec::new();
    for candidate in candidates {
        let Some(route) = route_for(live, iam, token, &candidate) else { continue };
        let is_known = found.iter().any(|(other, of)| {
            std::ptr::eq(*of, route)
                && other.is_write == candidate.is_write
                && other.pattern.includes(&candidate.pattern)
        });
        if !is_known {
            found.push((candidate, route));
        }
        if found.len() as u64 >= limits::TARGETS_LISTED_MAX {
            break;
        }
    }
    found
}

/// Returns the names, the routes, and the patterns that the scope and the policies mention.
///
/// The last two matter if a route is wider than they are. Wide patterns precede those they include.
fn candidates<'a>(
    live: &'a LiveConfig,
    iam: &Iam,
    token: &Token,
) -> impl Iterator<Item = Candidate<'a>> + use<'a> {
    let names = live.names.configured().iter().map(|(name, resolves_to)| {
        let name = format!("0xR:{name}");
        (if serves(live, resolves_to) { name } else { name + TAIL }, false, Some(resolves_to))
    });
    let routes = live.routes.patterns().map(|(it, is_write)| (it.to_string(), is_write, None));
    let scope = |patterns: &[Pattern], is_write| {
        let patterns = patterns.iter().map(move |it| (it.to_string(), is_write, None));
        patterns.collect::<Vec<_>>()
    };
    let scopes = [scope(token.scope().read(), false), scope(token.scope().write(), true)];
    let policies = iam.policies.get();
    let named = policies.policies().resources().flat_map(|name| {
        let is_served = Fqmn::parse_target(name).is_ok_and(|it| serves(live, &it));
        let text = if is_served { name.to_owned() } else { name.to_owned() + TAIL };
        [false, true].map(|is_write| (text.clone(), is_write, None))
    });
    let named: Vec<_> = named.take(2 * limits::TARGETS_LISTED_MAX as usize).collect();
    let all = names.chain(routes).chain(scopes.into_iter().flatten()).chain(named);
    all.filter_map(|(text, is_write, resolves_to)| {
        let pattern = Pattern::parse(&text).ok()?;
        Some(Candidate { pattern, is_write, resolves_to })
    })
}

/// Whether `target` itself is served, as opposed to only the targets below it.
fn serves(live: &LiveConfig, target: &Fqmn) -> bool {
    missing(live, target).is_none()
}

/// Returns the route that would serve `candidate`, if the caller may call it.
fn route_for<'a>(
    live: &'a LiveConfig,
    iam: &Iam,
    token: &Token,
    candidate: &Candidate<'_>,
) -> Option<&'a Route> {
    let mut targets = vec![candidate.example()?];
    let mut seen = Vec::new();
    while let Some(resolved) = live.names.resolve(targets.last()?, &mut seen).ok()? {
        targets.push(resolved);
    }
    let route = live.routes.find(targets.last()?)?;
    // A pattern wider than the route covers unserved targets. The route is a candidate of its own.
    if candidate.resolves_to.is_none() && !route.serves_all(&candidate.pattern) {
        return None;
    }
    iam.admits(token, &targets).then_some(route)
}

impl Candidate<'_> {
    /// Returns one target that the pattern covers.
    fn example(&self) -> Option<Fqmn> {
        let text = self.spelled();
        let elements = text.split(':').map(|it| if it.starts_with('*') { "~" } else { it });
        Fqmn::parse_target(&elements.collect::<Vec<_>>().join(":")).ok()
    }

    /// Formats the pattern with the opcode that callers use.
    fn spelled(&self) -> String {
        spelled(&self.pattern, self.is_write)
    }

    fn describe(&self, route: &Route) -> Callable {
        let does = self.example().and_then(|it| it.opcode().action()).unwrap_or_default();
        let resolves_to =
            self.resolves_to.map(|it| format!("{}{}", binding::ABOUT_NAME, it.target()));
        let about = Some(route.about()).filter(|it| !it.is_empty()).map(str::to_owned);
        let about: Vec<_> = resolves_to.into_iter().chain(about).collect();
        Callable { target: self.spelled(), does, about: about.join("; ") }
    }
}

/// Returns a 404 error if `target` has neither a name nor a route.
pub(crate) fn missing(live: &LiveConfig, target: &Fqmn) -> Option<Refusal> {
    match live.names.resolve(target, &mut Vec::new()) {
        Err(refusal) => Some(refusal).filter(|it| it.status == Status::NOT_FOUND),
        Ok(None) if ForwardedTarget::is_opcode(target.opcode()) => None,
        Ok(None) if live.routes.find(target).is_none() => Some(no_route(target)),
        Ok(_) => None,
    }
}

/// Returns the error for a target that no route covers.
pub(crate) fn no_route(target: &Fqmn) -> Refusal {
    let detail = format!("this node has no route for {}", target.target());
    Refusal::not_found(detail)
}

/// Whether `target` is routed to State and starts with a word instead of a `0x…` address.
///
/// Such a target may be a misspelled service.
pub(crate) fn is_named_state_key(live: &LiveConfig, target: &Fqmn) -> bool {
    let is_of_state = live.routes.find(target).is_some_and(|it| it.has_role(Role::State));
    is_of_state && !target.target().split(':').nth(1).is_some_and(|it| it.starts_with("0x"))
}

/// Appends the most similar target that the caller may call to an error's detail.
pub(crate) fn with_suggestion(
    mut refusal: Refusal,
    live: &LiveConfig,
    iam: &Iam,
    token: &Token,
    target: &Fqmn,
) -> Refusal {
    let (mut all, distance) = (Vec::from_iter(candidates(live, iam, token)), distance_to(target));
    // Filter by spelling first. That is cheaper than evaluating policies, and callers can trigger
    // this often.
    let near = all.iter().filter(|it| distance(&it.spelled()).is_some());
    let near: Vec<_> = near.map(|it| it.pattern.clone()).collect();
    all.retain(|it| near.iter().any(|near| it.pattern.includes(near)));
    if let Some(nearest) = nearest(&describe(&permitted(live, iam, token, all)), target) {
        refusal.detail += &format!("; {} {nearest}?", binding::DETAIL_SUGGESTION);
    }
    refusal
}

/// Returns the closest callable with the same action. The opcode is ignored, as users often omit
/// it.
fn nearest<'a>(callables: &'a [Callable], target: &Fqmn) -> Option<&'a str> {
    let (does, distance) = (target.opcode().action(), distance_to(target));
    let alike = callables.iter().filter(|it| Some(it.does) == does);
    let distances = alike.filter_map(|it| Some((distance(&it.target)?, &*it.target)));
    distances.min().map(|(_, nearest)| nearest)
}

/// Returns a function that gives the edit distance from `target` to another target.
///
/// The function returns `None` for a pattern, or if the distance is too large.
fn distance_to(target: &Fqmn) -> impl Fn(&str) -> Option<usize> {
    let resource = |text: &str| text.split_once(':').map(|(_, rest)| rest.to_lowercase());
    let wanted = resource(target.target()).unwrap_or_default();
    let letters = wanted.chars().count();
    move |other| {
        let other = resource(other).filter(|it| !it.contains('*'))?;
        let max_distance = letters / LETTERS_PER_EDIT;
        let is_as_long = other.chars().count().abs_diff(letters) <= max_distance;
        let distance = is_as_long.then(|| strsim::osa_distance(&other, &wanted))?;
        (distance <= max_distance).then_some(distance)
    }
}

/// The pattern suffix for everything below a target.
const TAIL: &str = ":**";
/// One typo is tolerated per this many letters.
const LETTERS_PER_EDIT: usize = 4;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_suggestion_has_a_similar_spelling_and_the_same_action() {
        let callable =
            |target: &str, does| Callable { target: target.to_owned(), does, about: String::new() };
        let callables = [
            callable("0xR:greeter.mcom", "read"),
            callable("0xS:echo", "read"),
            callable("0xS:0x001:**", "read"),
            callable("0xS:orders:create", "read"),
            callable("0xSW:orders:delete", "write"),
        ];
        for (requested, expected) in [
            ("0xR:echo", Some("0xS:echo")),
            ("0xS:ehco", Some("0xS:echo")),
            ("0xS:Orders:creat", Some("0xS:orders:create")),
            ("0xR:greter.mcom", Some("0xR:greeter.mcom")),
            ("0xSW:orders:delet", Some("0xSW:orders:delete")),
            ("0xSW:echo", None),
            ("0xS:time", None),
            ("0xS:x", None),
        ] {
            let requested = Fqmn::parse_target(requested).unwrap();
            assert_eq!(nearest(&callables, &requested), expected, "{}", requested.target());
        }
    }
}
