//! Writes that come to State although a service was meant.

use cmtp_codec::{Element, Fqmn};
use cmtp_spec::{Status, limits};

use crate::config::read_spelling;
use crate::refusal::Refusal;
use crate::services::handler::Handler;
use crate::services::routes::{Route, Routes};

/// Why State does not take a write that `route` gives it: it would stand where nobody reads it, or the target is a service's but
/// for its spelling.
///
/// State's own way, `0xSW:ADDRESS:KEY`, has no spelling that could be meant otherwise. Neither has a word that a route of the
/// configuration gives to State, nor a key that holds something already. Nobody is told of a service that is not for them:
/// `may` says what is.
pub(crate) fn stray(
    routes: &Routes,
    route: &Route,
    target: &Fqmn,
    is_permitted: impl Fn(&Fqmn) -> bool,
) -> Option<Refusal> {
    let Handler::State(state) = &route.service else { return None };
    let (opcode, resource) = target.target().split_once(':')?;
    let refusal = |detail| (!state.holds(target)).then(|| Refusal::new(Status::NOT_FOUND, detail));
    let read = Fqmn::parse_target(&read_spelling(target.target()).0).ok()?;
    if serves(routes, &read) {
        let detail = format!(
            "this node has no route for {}; the service at {} takes no writes",
            target.target(),
            read.target()
        );
        return refusal(detail);
    }
    let Some(Element::Segment(word)) = target.elements().nth(1) else { return None };
    let rest = &resource[word.len()..];
    let with = |word: &str| Fqmn::parse_target(&format!("{opcode}:{word}{rest}")).ok();
    if word.starts_with("0x") {
        return None;
    }
    if let Some(prefixes) = &route.prefixes {
        if prefixes.iter().any(|prefix| prefix == word) {
            return None;
        }
        // [STT-12] A node that confines State MUST reject a write to a new key outside its addresses and prefixes.
        let hint = intended_service(routes, target, word, &is_permitted)
            .map(|intended| format!("; did you mean {}?", intended.target()));
        let hint = hint.unwrap_or_else(|| {
            format!(". To store it in State, use an address such as {opcode}:0x001:{resource}, or have {word:?} added to state.prefixes")
        });
        return refusal(format!("this node has no route for {}{hint}", target.target()));
    }
    let intended = intended_service(routes, target, word, &is_permitted)?;
    // A route for this word alone takes no other one.
    let is_meant = with(&format!("{word}~")).and_then(|other| routes.find(&other));
    if !is_meant.is_some_and(|other| std::ptr::eq(other, route)) {
        return None;
    }
    refusal(format!(
        "this node has no route for {}; did you mean {}? What it is to keep itself has an address, such as {opcode}:0x001{rest}",
        target.target(),
        intended.target()
    ))
}

/// A service's target that is spelled almost like `target`, whose first element is `word`, and that the caller may call.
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

/// Whether a service other than State answers there.
fn serves(routes: &Routes, target: &Fqmn) -> bool {
    routes.find(target).is_some_and(|route| !matches!(route.service, Handler::State(_)))
}

/// The targets that this one would be below of: what a service takes has no more behind it.
fn ancestors(target: &Fqmn) -> impl Iterator<Item = Fqmn> {
    let text = target.target();
    let ends = text.rmatch_indices(':').map(|(end, _)| &text[..end]);
    ends.filter_map(|ancestors| Fqmn::parse_target(ancestors).ok())
}

/// What is easily written for a word: one for many, capitals, another dash.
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
    fn a_word_has_few_others_that_are_meant_by_it() {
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
