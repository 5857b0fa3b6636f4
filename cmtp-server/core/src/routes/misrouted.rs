//! Detection of writes that fall through to State but were meant for a service.

use cmtp_codec::{Element, Fqmn, Layer};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{binding, limits};

use crate::config::read_spelling;
use crate::routes::{Route, Routes};
use crate::service::fields::{expects_state, is_below};
use crate::service::plan::Role;

impl Routes {
    /// Rejects a write to one key of State that is probably a mistake.
    pub(crate) fn check_misrouted(
        &self,
        route: &Route,
        target: &Fqmn,
        origin: &Layer,
        is_permitted: impl Fn(&Fqmn) -> bool,
    ) -> Result<(), Refusal> {
        if !target.is_write() || !route.has_role(Role::State) || is_below(target, origin) {
            return Ok(());
        }
        match misrouted(self, route, target, origin, is_permitted) {
            Some(refusal) => Err(refusal),
            None => Ok(()),
        }
    }

    /// Rejects a key of a batch that does not lead to State, or is probably a mistake.
    pub(crate) fn check_key(
        &self,
        key: &Fqmn,
        origin: &Layer,
        is_permitted: impl Fn(&Fqmn) -> bool,
    ) -> Result<(), Refusal> {
        let Some(route) = self.find(key).filter(|it| it.has_role(Role::State)) else {
            let detail =
                format!("{} is routed to a service; a batch can write only to State", key.target());
            return Err(Refusal::bad_request(detail));
        };
        match misrouted(self, route, key, origin, is_permitted) {
            Some(refusal) => Err(refusal),
            None => Ok(()),
        }
    }

    /// Whether the request `origin` may give a value to `key` if it has none.
    pub(crate) fn may_create(&self, key: &Fqmn, origin: &Layer) -> bool {
        word_of(key).is_none_or(|word| self.find(key).is_some_and(|it| it.takes(word, origin)))
    }
}

/// The new keys that a route to State accepts, besides those that start with an address.
#[derive(Clone)]
pub(super) enum NewKeys {
    /// All keys of a configured route.
    All,
    /// The keys of requests with `cmtp-expect: state`.
    Marked,
    /// The keys that start with one of these words.
    Listed(Vec<String>),
}

impl Route {
    /// [STT-12] Whether a new key that starts with `word` is meant for State.
    fn takes(&self, word: &str, origin: &Layer) -> bool {
        match &self.new_keys {
            NewKeys::All => true,
            NewKeys::Marked => expects_state(origin),
            NewKeys::Listed(words) => words.iter().any(|it| it == word),
        }
    }
}

/// Returns a rejection if a write to `route`, which leads to State, would create a key by mistake.
///
/// That is the case if a service handles reads of the target, so that the value could never be
/// read, or if nothing shows that the write is meant for State. Only targets that pass
/// `is_permitted` are suggested.
fn misrouted(
    routes: &Routes,
    route: &Route,
    target: &Fqmn,
    origin: &Layer,
    is_permitted: impl Fn(&Fqmn) -> bool,
) -> Option<Refusal> {
    let read = Fqmn::parse_target(&read_spelling(target.target()).0).ok()?;
    let is_unreadable = serves(routes, &read);
    let unmeant = word_of(target).filter(|word| !route.takes(word, origin));
    if !is_unreadable && unmeant.is_none() || (routes.has_value)(target) {
        return None;
    }
    let hint = match unmeant.filter(|_| !is_unreadable) {
        Some(word) => match intended_service(routes, target, word, is_permitted) {
            Some(intended) => format!("; {} {}?", binding::DETAIL_SUGGESTION, intended.target()),
            None if origin.literal(binding::HTTP_PATH).is_some() => {
                format!(", because it has no API named {word:?}; `cmtp ls` lists its APIs")
            }
            None => storing_hint(route, word),
        },
        None => format!("; the service at {} accepts no writes", read.target()),
    };
    Some(Refusal::not_found(format!("this node has no route for {}{hint}", target.target())))
}

/// Returns the ways to create a key that starts with `word`.
fn storing_hint(route: &Route, word: &str) -> String {
    let other_way = match route.new_keys {
        NewKeys::Listed(_) => format!("have {word:?} added to state.prefixes"),
        _ => format!("send the header `{}: state`, as `cmtp put` does", binding::EXPECTED_SERVICE),
    };
    format!(". To store it in State, start the key with an address such as 0x001, or {other_way}")
}

/// Returns the first element of a key, unless it starts with `0x`.
fn word_of(key: &Fqmn) -> Option<&str> {
    match key.elements().nth(1)? {
        Element::Segment(word) if !word.starts_with("0x") => Some(word),
        _ => None,
    }
}

/// Returns a permitted service target that resembles `target`, whose first element is `word`.
fn intended_service(
    routes: &Routes,
    target: &Fqmn,
    word: &str,
    is_permitted: impl Fn(&Fqmn) -> bool,
) -> Option<Fqmn> {
    let (opcode, resource) = target.target().split_once(':')?;
    let rest = &resource[word.len()..];
    let with = |word: String| Fqmn::parse_target(&format!("{opcode}:{word}{rest}")).ok();
    let mut others = misspellings(word).into_iter().filter_map(with).chain(ancestors(target));
    others.find(|it| serves(routes, it) && is_permitted(it))
}

/// Whether a service other than State serves `target`.
fn serves(routes: &Routes, target: &Fqmn) -> bool {
    routes.find(target).is_some_and(|route| !route.has_role(Role::State))
}

/// Returns the prefixes of `target`, longest first. The caller may have appended to a service's
/// target.
fn ancestors(target: &Fqmn) -> impl Iterator<Item = Fqmn> {
    let text = target.target();
    let ends = text.rmatch_indices(':').map(|(end, _)| &text[..end]);
    ends.filter_map(|ancestors| Fqmn::parse_target(ancestors).ok())
}

/// Returns common variants of `word`: singular or plural, lower case, `-` or `_`.
fn misspellings(word: &str) -> Vec<String> {
    if word.len() as u64 >= limits::TARGET_MAX {
        return Vec::new();
    }
    let lowercase = word.to_ascii_lowercase();
    let bases = [lowercase.replace('_', "-"), lowercase.replace('-', "_"), lowercase];
    let singular_and_plural = |base: String| match base.strip_suffix('s') {
        Some(one) => [one.to_owned(), base],
        None => [format!("{base}s"), base],
    };
    bases
        .into_iter()
        .flat_map(singular_and_plural)
        .filter(|it| it != word && !it.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspellings_cover_number_case_and_dashes() {
        let table = [
            ("order", vec!["orders"]),
            ("orders", vec!["order"]),
            ("Orders", vec!["order", "orders"]),
            ("line-item", vec!["line-items", "line_items", "line_item"]),
            ("s", vec![]),
        ];
        for (word, others) in table {
            let mut found = misspellings(word);
            found.sort_unstable();
            found.dedup();
            let mut others: Vec<_> = others.into_iter().map(str::to_owned).collect();
            others.sort_unstable();
            assert_eq!(found, others, "{word}");
        }
    }
}
