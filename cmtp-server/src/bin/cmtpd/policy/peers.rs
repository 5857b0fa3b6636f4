//! Warnings about policies that a name at a peer evades.

use std::collections::BTreeSet;

use cmtp_client::policy::{GrantedBy, Policies, Question, Subject};
use cmtp_codec::Fqmn;
use cmtp_codec::mesh::ForwardedTarget;

/// [MSH-28] Returns a warning for each `forbid` of a peer's service, unless a policy also names that
/// peer's registered names.
pub(super) fn name_warnings(policies: &Policies) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    for resource in policies.resources().filter(|_| policies.has_forbid()) {
        let Ok(forwarded) = ForwardedTarget::parse(resource) else { continue };
        let names = format!("0xP:{}:0xR", forwarded.peer.multibase());
        if policies.resources().any(|it| it.starts_with(&names)) {
            continue;
        }
        for form in [resource.to_owned(), resource.replacen("0xP:", "0xPW:", 1)] {
            let Ok(target) = &Fqmn::parse_target(&form) else { continue };
            let (subject, granted) = (&Subject::default(), GrantedBy::Session);
            let decision =
                policies.decide(&Question { principal: forwarded.peer, subject, granted, target });
            warnings.extend(decision.policies.iter().filter(|_| !decision.is_allowed).map(|id| {
                format!(
                    "policy {id} does not apply to a name that the peer resolves to {resource}; \
                     also forbid: resource in Fqmn::\"{names}\""
                )
            }));
        }
    }
    warnings
}
