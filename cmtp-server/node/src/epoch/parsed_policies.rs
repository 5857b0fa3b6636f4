//! The policy set that a member parsed last, which the next one starts from.

use cmtp_policy::{Policies, PolicyError};
use parking_lot::Mutex;

/// The last valid set, whether or not it came into force.
pub struct ParsedPolicies(Mutex<Policies>);

impl ParsedPolicies {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Policies::none()))
    }

    /// Like [`Policies::from_note`], but parses only the policies that the last set lacks.
    pub fn parse(&self, note: &[u8]) -> Result<Policies, PolicyError> {
        let last = self.0.lock().clone();
        if last.note() == note {
            return Ok(last);
        }
        let policies = Policies::from_note_reusing(note, &[&last])?;
        self.0.lock().clone_from(&policies);
        Ok(policies)
    }
}

#[cfg(all(test, feature = "cedar"))]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::collections::BTreeSet;

    use cmtp_codec::{PolicyFiles, SigningKey};
    use cmtp_policy::Subject;

    use super::*;

    fn note(count: usize, end: &str) -> Vec<u8> {
        let permit =
            |n| format!("permit (principal, action, resource in Fqmn::\"0xS:shop:{n}\");\n");
        let mut files = PolicyFiles::default();
        files.insert("a.cedar", (0..count).map(permit).collect::<String>() + end).unwrap();
        files.listing()
    }

    /// Returns an address inside each parsed policy.
    fn addresses(policies: &Policies) -> BTreeSet<*const u8> {
        let anyone = SigningKey::from_seed(&[7; 32]).unwrap().public();
        policies.resources_for(&anyone, &Subject::default()).into_iter().map(str::as_ptr).collect()
    }

    #[test]
    fn only_a_new_policy_is_parsed() {
        let parsed = ParsedPolicies::new();
        let first = parsed.parse(&note(20, "")).unwrap();
        assert!(parsed.parse(&note(20, "permit (")).is_err());
        for (count, new) in [(20, 0), (21, 1)] {
            let next = parsed.parse(&note(count, "")).unwrap();
            assert_eq!(next.note(), note(count, ""));
            assert_eq!(addresses(&next).difference(&addresses(&first)).count(), new);
        }
    }
}
