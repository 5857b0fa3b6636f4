//! Classes of targets that the policies cannot tell apart.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};
use std::iter;

use cmtp_codec::{Fqmn, Pattern, PolicyName};

use crate::Policies;

impl Policies {
    /// Appends bytes that are equal for two targets only if these policies decide alike on them.
    ///
    /// A policy sees the opcode, and whether the target equals or is below a resource that it names.
    pub(crate) fn encode_class(&self, target: &Fqmn, out: &mut Vec<u8>) {
        NAME.with_borrow_mut(|name| {
            name.clear();
            name.extend(PolicyName::parts_of(target));
            // `resources` lacks the misspelled names that an older set may have.
            let evaluator = self.evaluator.as_ref().filter(|it| it.misspelled().is_empty());
            let is_named = |resource: &&str| evaluator.is_none_or(|it| it.is_named(resource));
            let nearest =
                iter::once(&name[..]).chain(PolicyName::beginnings_of(name)).find(is_named);
            let nearest = nearest.unwrap_or_default();
            out.extend(target.opcode().0.to_be_bytes());
            out.push(u8::from(nearest.len() == name.len()));
            out.extend((nearest.len() as u64).to_be_bytes());
            out.extend(nearest.as_bytes());
        });
    }

    /// Returns a few targets under `pattern`. These policies allow all of the pattern if they allow
    /// each of them.
    ///
    /// A policy can only test whether a target equals, or is below, a resource that it names. So
    /// one target for each named resource, one below it, and one below none of them cover every
    /// possible decision.
    pub fn representatives(&self, pattern: &Pattern) -> Vec<Fqmn> {
        let text = pattern.as_str();
        // Any other resource has all of the pattern below it, or nothing.
        let fixed = text.split('*').next().unwrap_or_default();
        let resources = Vec::from_iter(self.resources().filter(|it| it.starts_with(fixed)));
        let named: HashSet<&str> = resources.iter().flat_map(|it| it.split(':')).collect();
        let mut numbers = (0..=named.len()).map(|number| number.to_string());
        let unnamed = numbers.find(|it| !named.contains(it.as_str())).unwrap_or_default();
        let filled: Vec<&str> = text
            .split(':')
            .map(|it| if matches!(it, "*" | "**") { &unnamed } else { it })
            .collect();
        let mut candidates = BTreeSet::from([filled.join(":")]);
        for resource in resources {
            // A resource that is as long as the pattern has something below it only through `**`.
            let rest = filled.get(resource.split(':').count()..).filter(|rest| !rest.is_empty());
            let rest = rest.map_or_else(|| unnamed.clone(), |rest| rest.join(":"));
            candidates.extend([resource.to_owned(), format!("{resource}:{rest}")]);
        }
        let targets = candidates.iter().filter_map(|it| Fqmn::parse_target(it).ok());
        targets.filter(|target| pattern.covers(target)).collect()
    }
}

thread_local! {
    /// The last policy name, whose buffer the next one uses again.
    static NAME: RefCell<String> = const { RefCell::new(String::new()) };
}
