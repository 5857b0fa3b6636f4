//! What there is to call: for who asks for a list, and for who asked for what is not there.
//! `cmtp-spec/spec/22-sessions.md`, "What there is to call".

use cmtp_codec::{Fqmn, Pattern};
use cmtp_spec::{Status, limits};
use serde::Serialize;
use serde_json::json;

use crate::config::spelled;
use crate::pipeline::admit::Admitted;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::pipeline::live::LiveConfig;
use crate::refusal::Refusal;
use crate::services::iam::Iam;
use crate::services::iam::token::Token;
use crate::services::routes::Route;
use crate::services::service::Reply;

/// What a caller may call.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Callable {
    /// A target, or a pattern of some.
    target: String,
    does: &'static str,
    about: String,
}

/// What may be callable, and is if a request for it would be answered.
struct Candidate<'a> {
    pattern: Pattern,
    is_write: bool,
    /// What it stands for, where it is a name.
    resolves_to: Option<&'a Fqmn>,
}

impl Exchange<'_, '_> {
    /// Answers who asks what there is to call.
    pub(super) async fn list_callables(&mut self, admitted: &Admitted) -> Result<(), Fault> {
        let callables = callables(self.live, &self.pipeline.iam, &admitted.token);
        let list = json!({ "targets": callables }).to_string();
        self.answer.append_reply(Reply::ok("application/json", list)).await?;
        self.answer.finish_read().await
    }
}

/// What the holder of a token may call, names first.
fn callables(live: &LiveConfig, iam: &Iam, token: &Token) -> Vec<Callable> {
    permitted(live, iam, token, candidates(live, iam, token))
}

/// Those candidates that would be answered, but for what a wider one before them includes.
fn permitted<'a>(
    live: &'a LiveConfig,
    iam: &Iam,
    token: &Token,
    candidates: impl IntoIterator<Item = Candidate<'a>>,
) -> Vec<Callable> {
    // [SES-21] A node MUST list what the scope covers, its policies permit and it has a route or a name for.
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
    found.into_iter().map(|(candidate, route)| candidate.describe(route)).collect()
}

/// Names, routes, and what scope and policies name behind a route that is wider. Wide ones come before what they include.
fn candidates<'a>(
    live: &'a LiveConfig,
    iam: &Iam,
    token: &Token,
) -> impl Iterator<Item = Candidate<'a>> + use<'a> {
    let names = live.names.configured().map(|(name, resolves_to)| {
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

/// Whether something answers at a target itself, and not only behind it.
fn serves(live: &LiveConfig, target: &Fqmn) -> bool {
    missing(live, target).is_none()
}

/// The route that would answer the caller.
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
    // A wider one than the route stands for targets that nobody serves; the route's own is there, too.
    if candidate.resolves_to.is_none() && !route.serves_all(&candidate.pattern) {
        return None;
    }
    iam.admits(token, &targets).then_some(route)
}

impl Candidate<'_> {
    /// One of the targets that it covers.
    fn example(&self) -> Option<Fqmn> {
        let text = self.spelled();
        let elements = text.split(':').map(|it| if it.starts_with('*') { "~" } else { it });
        Fqmn::parse_target(&elements.collect::<Vec<_>>().join(":")).ok()
    }

    /// With the opcode that it is called with.
    fn spelled(&self) -> String {
        spelled(&self.pattern, self.is_write)
    }

    fn describe(&self, route: &Route) -> Callable {
        let does = self.example().and_then(|it| it.opcode().action()).unwrap_or_default();
        let resolves_to = self.resolves_to.map(|it| format!("stands for {}", it.target()));
        let about = Some(route.about()).filter(|it| !it.is_empty()).map(str::to_owned);
        let about: Vec<_> = resolves_to.into_iter().chain(about).collect();
        Callable { target: self.spelled(), does, about: about.join("; ") }
    }
}

/// The refusal for a target that leads nowhere; `None` where there is something.
pub(crate) fn missing(live: &LiveConfig, target: &Fqmn) -> Option<Refusal> {
    match live.names.resolve(target, &mut Vec::new()) {
        Err(refusal) => Some(refusal).filter(|it| it.status == Status::NOT_FOUND),
        Ok(None) if live.routes.find(target).is_none() => Some(no_route(target)),
        Ok(_) => None,
    }
}

/// The refusal for a target that no route covers.
pub(crate) fn no_route(target: &Fqmn) -> Refusal {
    let detail = format!("this node has no route for {}", target.target());
    Refusal::new(Status::NOT_FOUND, detail)
}

/// Whether a target leads to State, and not by an address: a service may be meant, whose name is spelled otherwise.
pub(crate) fn is_named_state_key(live: &LiveConfig, target: &Fqmn) -> bool {
    let is_of_state = live.routes.find(target).is_some_and(|it| it.service.is_state());
    is_of_state && !target.target().split(':').nth(1).is_some_and(|it| it.starts_with("0x"))
}

/// Adds to a refusal what its caller may have meant, of what it may call.
pub(crate) fn with_suggestion(
    mut refusal: Refusal,
    live: &LiveConfig,
    iam: &Iam,
    token: &Token,
    target: &Fqmn,
) -> Refusal {
    let (mut all, distance) = (Vec::from_iter(candidates(live, iam, token)), distance_to(target));
    // To compare costs less than to judge, and whoever misspells much makes the node do it often.
    let near = all.iter().filter(|it| distance(&it.spelled()).is_some());
    let near: Vec<_> = near.map(|it| it.pattern.clone()).collect();
    all.retain(|it| near.iter().any(|near| it.pattern.includes(near)));
    if let Some(nearest) = nearest(&permitted(live, iam, token, all), target) {
        refusal.detail += &format!("; did you mean {nearest}?");
    }
    refusal
}

/// What is spelled almost so; the opcode is what people leave out.
fn nearest<'a>(callables: &'a [Callable], target: &Fqmn) -> Option<&'a str> {
    let (does, distance) = (target.opcode().action(), distance_to(target));
    let alike = callables.iter().filter(|it| Some(it.does) == does);
    let distances = alike.filter_map(|it| Some((distance(&it.target)?, &*it.target)));
    distances.min().map(|(_, nearest)| nearest)
}

/// How many slips lie between a target and another one; `None` where they are too many, or it is a pattern.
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

/// All behind a target.
const TAIL: &str = ":**";
/// One slip of the finger in so many letters.
const LETTERS_PER_EDIT: usize = 4;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn what_is_meant_is_spelled_almost_so_and_does_the_same() {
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
