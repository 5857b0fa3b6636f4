//! Warnings about policies that stop a shared door.

use std::collections::BTreeSet;

use cmtp_client::policy::{GrantedBy, Policies, Question, Subject, User};
use cmtp_codec::http::{ApiName, DoorUser};
use cmtp_codec::{Fqmn, PublicKey};

/// Returns a warning for each `forbid` that matches a door but spares some user. The node evaluates
/// the door first, so that user would be rejected too. `public` has the APIs of the gateway,
/// which is a door without a file.
pub(super) fn door_warnings(policies: &Policies, public: &[ApiName]) -> BTreeSet<String> {
    let member_of = |group: &str| {
        let mut user = DoorUser::with_id(DoorUser::ANONYMOUS.to_owned());
        user.groups.insert(group.to_owned());
        User::new(user).ok()
    };
    let mut warnings = BTreeSet::new();
    if !policies.has_forbid() {
        return warnings;
    }
    let doors = policies.doors().iter().map(|it| (&it.api, Some(it.door)));
    for (api, door) in doors.chain(public.iter().map(|api| (api, None))) {
        for target in targets(policies, api) {
            let (subject, granted) = (&Subject::default(), GrantedBy::Session);
            let decision = policies.decide(&Question {
                // No policy of the operator names the listener's key.
                principal: door.unwrap_or(PublicKey([0; 32])),
                subject,
                granted,
                target: &target,
            });
            let is_spared = |id: &&String| {
                // A policy treats all groups alike that it does not name.
                let named = Vec::from_iter(policies.groups_of(id));
                let other = policies.groups().find(|it| !named.contains(it));
                let mut users = named.into_iter().chain(other).filter_map(member_of);
                users.any(|user| !policies.decide_user(&user, &target).policies.contains(id))
            };
            let forbids = decision.policies.iter().filter(|_| !decision.is_allowed);
            warnings.extend(forbids.filter(is_spared).map(|id| warning(id, api, door)));
        }
    }
    warnings
}

/// Returns the API's root and the targets below it that the policies name, as reads and writes.
fn targets(policies: &Policies, api: &ApiName) -> Vec<Fqmn> {
    let root = api.root().to_string();
    let below = format!("{root}:");
    let named = policies.resources().filter(|name| name.starts_with(&below)).chain([root.as_str()]);
    let forms = named.flat_map(|name| [name.to_owned(), name.replacen("0xS:", "0xSW:", 1)]);
    forms.filter_map(|name| Fqmn::parse_target(&name).ok()).collect()
}

fn warning(id: &str, api: &ApiName, door: Option<PublicKey>) -> String {
    let Some(door) = door else {
        return format!(
            "policy {id} also forbids the gateway of {api}, and so all of its users; add this \
             to the policy: when {{ principal.hasTag(\"door-user\") }}"
        );
    };
    format!(
        "policy {id} also forbids the door of {api}, and so all of its users; add this to the \
         policy: unless {{ principal == Persona::\"{door}\" }}"
    )
}
