//! Warnings about policies that stop a shared door.

use std::collections::BTreeSet;

use cmtp_client::policy::{DoorPolicy, GrantedBy, Policies, Question, Subject, User};
use cmtp_codec::Fqmn;
use cmtp_codec::http::DoorUser;

/// Returns a warning for each `forbid` that matches a door but spares some user. The node evaluates
/// the door first, so that user would be rejected too.
pub(super) fn door_warnings(policies: &Policies) -> BTreeSet<String> {
    let member_of = |group: &str| {
        let mut user = DoorUser::with_id(DoorUser::ANONYMOUS.to_owned());
        user.groups.insert(group.to_owned());
        User::new(user).ok()
    };
    let users: Vec<_> = policies.groups().filter_map(member_of).collect();
    let mut warnings = BTreeSet::new();
    for door in policies.doors() {
        for target in targets(policies, door) {
            let (subject, granted) = (&Subject::default(), GrantedBy::Session);
            let decision = policies.decide(&Question {
                principal: door.door,
                subject,
                granted,
                target: &target,
            });
            let is_spared = |id: &&String| {
                users.iter().any(|user| !policies.decide_user(user, &target).policies.contains(id))
            };
            let forbids = decision.policies.iter().filter(|_| !decision.is_allowed);
            warnings.extend(forbids.filter(is_spared).map(|id| warning(id, door)));
        }
    }
    warnings
}

/// Returns the API's root and the targets below it that the policies name, as reads and writes.
fn targets(policies: &Policies, door: &DoorPolicy) -> Vec<Fqmn> {
    let root = door.api.root().to_string();
    let below = format!("{root}:");
    let named = policies.resources().filter(|name| name.starts_with(&below)).chain([root.as_str()]);
    let forms = named.flat_map(|name| [name.to_owned(), name.replacen("0xS:", "0xSW:", 1)]);
    forms.filter_map(|name| Fqmn::parse_target(&name).ok()).collect()
}

fn warning(id: &str, DoorPolicy { door, api, .. }: &DoorPolicy) -> String {
    format!(
        "policy {id} also forbids the door of {api}, and so all of its users; add this to the \
         policy: unless {{ principal == Persona::\"{door}\" }}"
    )
}
