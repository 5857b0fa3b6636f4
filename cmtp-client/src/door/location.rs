//! Where an answer leads: a service that speaks HTTP names a path of its own, and who asks the door needs a target.

use axum::http::{HeaderValue, header::LOCATION};
use cmtp_codec::Link;
use cmtp_spec::{FieldIndex, Step};

use crate::door::target;
use crate::message::answer::Answer;

/// The field `location` of an answer as a path of the door; `None` where no target leads there.
pub(super) fn at_door(answer: &Answer) -> Option<HeaderValue> {
    let location = answer.fields().find(|field| field.name.as_str() == LOCATION.as_str())?;
    place(std::str::from_utf8(&location.value).ok()?, answer)?.try_into().ok()
}

fn place(location: &str, answer: &Answer) -> Option<String> {
    let message = &answer.replay().message;
    let layers = || message.links.iter().filter_map(Link::layer);
    let text = |step, field| layers().rfind(|layer| layer.step == step)?.text(field);
    let Some(asked) = text(Step::DISPATCH, FieldIndex::SUBJECT).and_then(Asked::read) else {
        // Who knows of CMTP names a place that is one here.
        return Some(location.to_owned());
    };
    let target = text(Step::RESOLVE, FieldIndex::RESOLVED);
    let target = target.or_else(|| message.origin()?.text(FieldIndex::TARGET))?;
    // RFC 9110 section 15.4: after these two the same method is used again.
    asked.target(location, target, [307, 308].contains(&answer.status().0))
}

/// What a node asked of a service, as its dispatch layer says: chapter 26.
struct Asked<'a> {
    route: &'a str,
    path: &'a str,
}

impl<'a> Asked<'a> {
    /// `None` where the service does not speak HTTP.
    fn read(subject: &'a str) -> Option<Self> {
        let mut words = subject.split(' ');
        let (route, _method, path) = (words.next()?, words.next()?, words.next()?);
        path.starts_with('/').then_some(Self { route, path })
    }

    /// [HTP-3] turned round: each segment behind the route's own path is an element behind those that its pattern fixes.
    fn target(&self, location: &str, asked: &str, repeats: bool) -> Option<String> {
        let is_fixed = |element: &&str| !["*", "**"].contains(element);
        let fixed: Vec<_> = self.route.split(':').take_while(is_fixed).collect();
        let open = asked.split(':').count().checked_sub(fixed.len())?;
        let own = self.path.rsplitn(open + 1, '/').last()?.trim_end_matches('/');
        let rest = location.strip_prefix(own)?;
        let (path, more) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
        let opcode = if repeats { asked.split(':').next()? } else { fixed[0] };
        let mut place = format!("/{}", [&[opcode], &fixed[1..]].concat().join(":"));
        for segment in path.strip_prefix('/').into_iter().flat_map(|path| path.split('/')) {
            place.push(':');
            place.push_str(&segment.replace(':', "%3A"));
        }
        let leads = (path.is_empty() || path.starts_with('/'))
            && target::read(&place).is_ok_and(|target| target.args().is_none());
        leads.then(|| place + more)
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
        for ((subject, target), location, repeats, place) in [
            (all, "/v1/orders/8?a=b#c", false, Some("/0xS:shop:orders:8?a=b#c")),
            (all, "/v1/a%20b:c", false, Some("/0xS:shop:a%20b%3Ac")),
            (root, "/", false, None),
            (root, "/orders/", false, None),
            // Not what it would be here: a write to the node.
            (root, "/0xSW:0x001:color", true, None),
            (one, "/v1/orders/8", false, Some("/0xS:orders:8")),
            (one, "/v1/orders", true, Some("/0xSW:orders")),
            (one, "/v1/orders2", false, None),
            (one, "/v1/orders/%5B1%5D", false, None),
            (one, "/v1/orders/a%2Fb", false, None),
        ] {
            let found = Asked::read(subject).and_then(|it| it.target(location, target, repeats));
            assert_eq!(found.as_deref(), place, "{location} by {subject}");
        }
        assert!(Asked::read("orders.new").is_none());
    }
}
