//! Resources whose spelling in a policy no folded reading of a path has.

use cmtp_codec::Fqmn;
use cmtp_codec::http::fold_case;

/// A resource that a policy names with a capital letter, or with a letter such as `ß`.
#[derive(Debug)]
pub(crate) struct CasedResource {
    /// The policy's id.
    pub(crate) policy: String,
    /// The resource without its opcode.
    spelled: String,
    folded: String,
}

impl CasedResource {
    /// Returns `None` if the resource `name` is in lower case.
    #[cfg(feature = "cedar")]
    pub(crate) fn new(policy: &str, name: &str) -> Option<Self> {
        let (_, spelled) = name.split_once(':')?;
        let is_cased = fold_case(spelled) != spelled;
        is_cased.then(|| Self {
            policy: policy.to_owned(),
            spelled: spelled.to_owned(),
            folded: fold(name),
        })
    }

    /// Returns `reading` in this spelling, if it is at or below the resource when case is ignored.
    /// `folded` is the [`fold`] of its policy name.
    pub(crate) fn respell(&self, reading: &Fqmn, folded: &str) -> Option<Fqmn> {
        folded.strip_prefix(&self.folded).filter(|it| it.is_empty() || it.starts_with(':'))?;
        let mut elements = Vec::from_iter(reading.target().split(':'));
        elements.splice(1..=self.spelled.split(':').count(), [self.spelled.as_str()]);
        Fqmn::parse_target(&elements.join(":")).ok()
    }
}

/// Returns one form for all spellings of a policy name. `0xAB` has the escape `~`, and `0xab` has none.
pub(crate) fn fold(name: &str) -> String {
    let elements = name.split(':').map(|it| fold_case(it.strip_prefix('~').unwrap_or(it)));
    Vec::from_iter(elements).join(":")
}
