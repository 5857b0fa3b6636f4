//! The names in the node's configuration, which no caller may register or imitate.

use std::collections::BTreeMap;

use cmtp_codec::Fqmn;
use unicode_security::confusable_detection;

/// The operator's names and their targets.
pub struct ConfiguredNames {
    targets: BTreeMap<String, Fqmn>,
    /// The names by their skeletons.
    skeletons: BTreeMap<String, String>,
}

impl ConfiguredNames {
    pub fn new(targets: BTreeMap<String, Fqmn>) -> Self {
        let skeletons = targets.keys().map(|name| (skeleton(name), name.clone())).collect();
        Self { targets, skeletons }
    }

    pub fn get(&self, name: &str) -> Option<&Fqmn> {
        self.targets.get(name)
    }

    pub fn contains(&self, name: &str) -> bool {
        self.targets.contains_key(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Fqmn)> {
        self.targets.iter().map(|(name, maps_to)| (name.as_str(), maps_to))
    }

    /// Returns a name that looks like `name`.
    pub fn lookalike(&self, name: &str) -> Option<&str> {
        self.skeletons.get(&skeleton(name)).map(String::as_str)
    }
}

/// Returns the skeleton that a name shares with its look-alikes (UTS 39, section 4).
pub fn skeleton(name: &str) -> String {
    // Early releases registered invalid A-labels. They convert with replacement characters.
    let (text, _validity) = idna::domain_to_unicode(name);
    // Names resolve in any letter case, and the prototype of 0 is a capital O.
    confusable_detection::skeleton(&text).map(|letter| letter.to_ascii_lowercase()).collect()
}
