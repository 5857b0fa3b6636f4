//! Lists the targets that a caller may call, and suggests one for a misspelled target.
//!
//! See `cmtp-spec/spec/22-sessions.md`.

use std::borrow::Cow;
use std::sync::Arc;

use cmtp_codec::http::RouteDescription;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Digest, Fqmn, Pattern};
use cmtp_policy::Readings;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, Status, Step, binding, limits};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use crate::access::Iam;
use crate::access::peers::Peer;
use crate::access::rule::Access;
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
#[derive(Clone)]
struct Candidate<'a> {
    pattern: Cow<'a, Pattern>,
    is_write: bool,
    /// Whether it means the targets below it, unless it is served itself.
    is_prefix: bool,
    /// The target that the candidate resolves to, if it is a name.
    resolves_to: Option<&'a Fqmn>,
}

/// Responds with the list of targets that the caller may call.
pub(super) async fn list_callables(
    &Targets { iam, credentials, admitted, .. }: &Targets<'_>,
    live: Arc<LiveConfig>,
    response: &mut ResponseBuilder<'_>,
) -> Result<(), Fault> {
    let args = arguments(response.origin.text(FieldIndex::ARGS)).unwrap_or_default();
    if let [word, known] = &args[..]
        && word == "removed"
    {
        return list_removed(iam, admitted, known, response).await;
    }
    let service = response.origin.literal(binding::LISTED_SERVICE).map(str::to_owned);
    let config = Arc::clone(&live);
    let token = Arc::clone(&admitted.token);
    let policy_caller = admitted.policy_caller.clone();
    // The work grows with the configuration, and this thread serves other callers.
    let turn = LISTINGS.acquire().await.map_err(|_closed| Fault::Internal)?;
    let listing = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        let access = Access { token: &token, policy_caller: &policy_caller };
        let found = permitted(&config, access, candidates(&config, access, service.as_deref()));
        (describe(&found), gateway_routes(&found, |target| policy_caller.is_door(target)))
    });
    let (mut callables, routes) = listing.await.map_err(|_panicked| Fault::Internal)?;
    // A gateway needs only the routes, and its calls wait for them.
    if args != ["http"] {
        add_discovered(&mut callables, &live, admitted).await;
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
async fn add_discovered(list: &mut Vec<Callable>, live: &LiveConfig, by: &Admitted) {
    let Some(survey) = &live.routes.survey else { return };
    let announced = survey().await;
    let access = by.access();
    for service in live.routes.apis() {
        for Discovered { pattern, is_write, about } in service.planner.discover(&announced) {
            let candidate = Candidate::new(Cow::Owned(pattern), is_write);
            let Some(route) = route_for(live, access, &candidate) else { continue };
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
    access: Access<'_>,
    candidates: impl IntoIterator<Item = Candidate<'a>>,
) -> Vec<(Candidate<'a>, &'a Route)> {
    // [SES-21] A node MUST list the targets that are in scope, permitted, and routed or named.
    let mut found: Vec<(Candidate<'_>, &Route)> = Vec::new();
    for candidate in candidates.into_iter().filter_map(|it| it.widened(live)) {
        let Some(route) = route_for(live, access, &candidate) else { continue };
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

/// Returns the names, the routes, and the patterns that the scope and the caller's policies mention.
///
/// The last two matter if a route is wider than they are. Wide patterns precede those they include.
fn candidates<'a>(
    live: &'a LiveConfig,
    access: Access<'a>,
    service: Option<&str>,
) -> Vec<Candidate<'a>> {
    // [SES-24] A node MAY omit the targets of other services.
    let is_wanted = |text: &str| {
        let pair = service.zip(text.split(':').nth(1));
        pair.is_none_or(|(service, own)| own == service || own.starts_with('*'))
    };
    let names = live.names.configured().iter().filter_map(|(name, resolves_to)| {
        Some(Candidate {
            resolves_to: Some(resolves_to),
            ..Candidate::prefix(&format!("0xR:{name}"))?
        })
    });
    let reads = access.token.scope().read().iter().map(|it| (it, false));
    let writes = access.token.scope().write().iter().map(|it| (it, true));
    let patterns = live.routes.patterns().chain(reads).chain(writes);
    let patterns = patterns.map(|(it, is_write)| Candidate::new(Cow::Borrowed(it), is_write));
    let caller = access.policy_caller;
    let named = caller.policies.policies().resources_for(&caller.principal, &caller.subject);
    let named = named.into_iter().filter(|it| is_wanted(it));
    let named = named.take(limits::TARGETS_LISTED_MAX as usize).filter_map(Candidate::prefix);
    let named = named.flat_map(|it| [it.clone(), Candidate { is_write: true, ..it }]);
    names.chain(patterns).filter(|it| is_wanted(it.pattern.as_str())).chain(named).collect()
}

/// Returns the route that would serve `candidate`, if the caller may call it.
fn route_for<'a>(
    live: &'a LiveConfig,
    access: Access<'_>,
    candidate: &Candidate<'_>,
) -> Option<&'a Route> {
    let mut targets = vec![candidate.example()?];
    let mut seen = Vec::new();
    while let Some(resolved) = live.names.resolve(targets.last()?, &mut seen).ok()? {
        targets.push(resolved);
    }
    // The search for a route takes longer than this check.
    if !access.admits(&targets) {
        return None;
    }
    let route = live.routes.find(targets.last()?)?;
    // A pattern wider than the route covers unserved targets. The route is a candidate of its own.
    (candidate.resolves_to.is_some() || route.serves_all(&candidate.pattern)).then_some(route)
}

impl<'a> Candidate<'a> {
    const fn new(pattern: Cow<'a, Pattern>, is_write: bool) -> Self {
        Self { pattern, is_write, is_prefix: false, resolves_to: None }
    }

    /// Returns the candidate for reads of a name or a policy's resource, which may be only an opcode.
    fn prefix(text: &str) -> Option<Self> {
        let is_prefix = text.contains(':');
        let pattern = Pattern::parse(&format!("{text}{}", if is_prefix { "" } else { TAIL }));
        Some(Self { is_prefix, ..Self::new(Cow::Owned(pattern.ok()?), false) })
    }

    /// Replaces a prefix that is not served with the targets below it.
    fn widened(mut self, live: &LiveConfig) -> Option<Self> {
        if self.is_prefix {
            let own = Fqmn::parse_target(self.pattern.as_str()).ok();
            if self.resolves_to.or(own.as_ref()).is_none_or(|it| missing(live, it).is_some()) {
                self.pattern = Cow::Owned(Pattern::parse(&format!("{}{TAIL}", self.pattern)).ok()?);
            }
        }
        Some(self)
    }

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
    let policy_caller = iam.policy_caller(token, &iam.policies.get());
    let access = Access { token, policy_caller: &policy_caller };
    let all = candidates(live, access, None);
    // Whether a candidate is listed depends only on those that can include it.
    let is_listed = |near: &&Candidate<'_>| {
        let wider = all.iter().filter(|it| {
            it.pattern.includes(&near.pattern)
                || it.is_prefix && near.pattern.as_str().starts_with(it.pattern.as_str())
        });
        let listed = describe(&permitted(live, access, wider.cloned()));
        listed.iter().any(|it| it.target == near.spelled())
    };
    if let Some(nearest) = similar(&all, target).into_iter().find(is_listed) {
        refusal.detail += &format!("; {} {}?", binding::DETAIL_SUGGESTION, nearest.spelled());
    }
    refusal
}

/// Returns the closest candidates with the same action, in that order. The opcode is ignored, as users
/// often omit it.
fn similar<'a, 'c>(all: &'a [Candidate<'c>], target: &Fqmn) -> Vec<&'a Candidate<'c>> {
    let distance = distance_to(target);
    let alike = all.iter().filter(|it| it.is_write == target.is_write());
    let mut near =
        Vec::from_iter(alike.filter_map(|it| Some((distance(it.pattern.as_str())?, it))));
    near.sort_by_key(|&(distance, it)| (distance, it.pattern.as_str()));
    near.dedup_by_key(|&mut (_, it)| it.pattern.as_str());
    let does = target.opcode().action();
    let near = near.into_iter().map(|(_, it)| it);
    let near = near.filter(|it| it.example().is_some_and(|it| it.opcode().action() == does));
    near.take(SUGGESTIONS_TRIED).collect()
}

/// Returns a function that gives the edit distance from `target` to another target.
///
/// The function returns `None` for a pattern, or if the distance is too large.
fn distance_to(target: &Fqmn) -> impl Fn(&str) -> Option<usize> {
    let resource = |text: &str| text.split_once(':').map(|(_, rest)| rest.to_lowercase());
    let wanted = resource(target.target()).unwrap_or_default();
    let letters = wanted.chars().count();
    move |other| {
        let other = resource(Some(other).filter(|it| !it.contains('*'))?)?;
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
/// Bounds the evaluations for one suggestion, which any caller can trigger often.
const SUGGESTIONS_TRIED: usize = 16;
/// Bounds the threads that make lists.
static LISTINGS: Semaphore = Semaphore::const_new(2);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn candidate(pattern: &str, is_write: bool) -> Candidate<'static> {
        Candidate::new(Cow::Owned(Pattern::parse(pattern).unwrap()), is_write)
    }

    #[test]
    fn a_suggestion_tries_few_of_many_similar_targets() {
        let all =
            Vec::from_iter((0..1_000).map(|it| candidate(&format!("0xS:service{it}"), false)));
        let tried = similar(&all, &Fqmn::parse_target("0xS:servce517").unwrap());
        assert_eq!(tried.len(), SUGGESTIONS_TRIED);
        assert_eq!(tried[0].spelled(), "0xS:service517");
    }

    #[test]
    fn a_suggestion_has_a_similar_spelling_and_the_same_action() {
        let all = [
            candidate("0xR:greeter.mcom", false),
            candidate("0xS:echo", false),
            candidate("0xS:0x001:**", false),
            candidate("0xS:orders:create", false),
            candidate("0xS:orders:delete", true),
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
            let nearest = similar(&all, &requested).first().map(|it| it.spelled());
            assert_eq!(nearest.as_deref(), expected, "{}", requested.target());
        }
    }
}
