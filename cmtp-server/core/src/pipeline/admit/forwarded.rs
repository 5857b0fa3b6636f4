//! Admission of a request that a peer forwarded: `cmtp-spec/spec/34-mesh.md`.

use std::sync::Arc;

use cmtp_codec::{Digest, Fqmn, Layer};
use cmtp_policy::{Decider, Subject};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{KeyUse, binding};

use crate::access::Iam;
use crate::access::peers::Peer;
use crate::access::rule::not_covered;
use crate::access::token::Token;
use crate::pipeline::admit::{
    Admission, NotAdmitted, Presentation, check_fields, check_supported, check_times, decide,
    with_clock_skew,
};
use crate::pipeline::admitted::Admitted;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::derived::Derived;

/// A well-formed request on a link, whose signatures are verified.
#[derive(Clone, Copy)]
pub(crate) struct ForwardedRequest<'a> {
    pub(crate) origin: &'a Layer,
    pub(crate) admit: &'a Layer,
    pub(crate) forward: &'a Layer,
    /// The inner target.
    pub(crate) target: &'a Fqmn,
}

impl Admission {
    /// Evaluates a request that arrived on a link. `rejection` is the result of earlier checks.
    pub(crate) fn of_forwarded(
        iam: &Iam,
        credentials: &Credentials,
        request: ForwardedRequest<'_>,
        rejection: Option<Refusal>,
        now: u64,
    ) -> Self {
        let policies = iam.policies.get();
        let peer = credentials.peer.and_then(|did| iam.peers.get(&did));
        let peer_policy = peer.as_ref().map_or(Digest::ZERO, |it| it.policies.policies().digest());
        let admitted = match (rejection, peer) {
            (Some(refusal), _) => Err((refusal, None)),
            (None, None) => Err((forbidden("your node is no longer a peer of this one"), None)),
            (None, Some(peer)) => admit(iam, credentials, peer, &policies, request, now),
        };
        let (outcome, denied) = match admitted {
            Ok(admitted) => (Ok(Arc::new(admitted)), None),
            Err((refusal, denied)) => (Err(with_clock_skew(refusal, request.origin, now)), denied),
        };
        Self {
            outcome,
            token_accepted: true,
            is_limited: false,
            token_digest: Digest::ZERO,
            policies,
            denied,
            was_door: false,
            derived: Derived::default(),
            peer_policy: Some(peer_policy),
        }
    }
}

fn admit(
    iam: &Iam,
    credentials: &Credentials,
    peer: Arc<Peer>,
    policies: &Arc<Decider>,
    ForwardedRequest { origin, admit, forward, target }: ForwardedRequest<'_>,
    now: u64,
) -> Result<Admitted, NotAdmitted> {
    let plain = |refusal| (refusal, None);
    // [MSH-10] Both of the peer's layers MUST be by a key that is valid now in its newest list.
    let is_current = iam.peers.keys(&peer.settings.did).is_some_and(|keys| {
        let is_valid = |layer: &Layer| keys.allows(KeyUse::LAYER, &layer.actor, now);
        is_valid(admit) && is_valid(forward) && !keys.is_marked(&forward.actor)
    });
    if !is_current {
        return Err(plain(forbidden("the forwarding node used a key that is not valid now")));
    }
    let token = Arc::new(Token::forwarded(origin.actor, peer, vouched(forward).map_err(plain)?));
    if iam.sessions.is_revoked(&token) {
        return Err(plain(forbidden("this node has revoked the caller's persona")));
    }
    check_times(origin, now).map_err(plain)?;
    check_fields(origin).map_err(plain)?;
    // [MSH-11] The peer's scope MUST cover the inner target.
    let pattern = token.covering(target).ok_or_else(|| plain(not_covered(&token, target)))?;
    let presented = Presentation { credentials, token_digest: Digest::ZERO };
    let policy_caller = iam.policy_caller(&token, policies);
    let admitted = decide(presented, &token, policy_caller, target.clone(), pattern.to_string())?;
    check_supported(target, origin).map_err(plain)?;
    Ok(admitted)
}

/// Reads the groups and attributes that the peer attests.
fn vouched(forward: &Layer) -> Result<Subject, Refusal> {
    let bad = |cause: String| Refusal::bad_request(format!("vouched: {cause}"));
    let Some(text) = forward.literal(binding::VOUCHED) else { return Ok(Subject::default()) };
    let subject: Subject = serde_json::from_str(text).map_err(|error| bad(error.to_string()))?;
    subject.check().map_err(|error| bad(error.to_string()))?;
    Ok(subject)
}

fn forbidden(detail: &str) -> Refusal {
    Refusal::forbidden(detail)
}
