//! Admission and verification of requests: `[NAT-7]` and `[NAT-9]`.

use bytes::Bytes;
use cmtp_codec::{BusRequest, Envelope, Proof, PublicKey, Unverified, Verified};
use cmtp_spec::{BusAuth, KeyUse, SECOND, limits};

use super::keyring::RouteKeys;
use super::rejection::Rejection;

/// The admission settings of a service.
#[derive(Debug)]
pub(crate) struct Admission {
    /// Root keys of the nodes that it serves.
    pub(crate) nodes: Vec<PublicKey>,
    /// Whether the operator enabled scheme `none`.
    pub(crate) insecure: bool,
    pub(crate) body_max: u64,
}

/// A decoded request that is not verified yet.
#[derive(Debug)]
pub(crate) struct DecodedRequest {
    pub(crate) request: Unverified<BusRequest>,
    pub(crate) node: PublicKey,
    pub(crate) scheme: BusAuth,
}

impl Admission {
    /// Decodes a request and checks its audience and scheme.
    pub(crate) fn read(&self, payload: Bytes) -> Result<DecodedRequest, Rejection> {
        let decoded = Envelope::decode(payload, self.body_max)
            .and_then(|envelope| BusRequest::decode(envelope, self.body_max));
        let Ok(request) = decoded else { return Err(Rejection::Malformed) };
        // [NAT-7] … unless the audience of its origin is a node that it serves, …
        let audience = request.untrusted().audience();
        let node = audience.filter(|node| self.nodes.contains(node)).ok_or(Rejection::OtherNode)?;
        let scheme = request.untrusted().envelope().scheme();
        // [NAT-9] Scheme `none` MUST be rejected unless the operator enabled it.
        if scheme == BusAuth::NONE && !self.insecure {
            return Err(Rejection::NotAuthenticated);
        }
        Ok(DecodedRequest { request, node, scheme })
    }
}

impl DecodedRequest {
    /// Verifies a request that arrived on `subject` at `now`. `keys` are the keys for its key id.
    pub(crate) fn verify(
        self,
        keys: Option<&RouteKeys>,
        subject: &str,
        now: u64,
    ) -> Result<Verified<BusRequest>, Rejection> {
        let request = self.request.untrusted();
        // [NAT-7] … the dispatch layer's time is at most `clock-skew-max` from its clock, …
        if now.abs_diff(request.dispatch().time) > CLOCK_SKEW_MAX {
            return Err(Rejection::Clock);
        }
        let proof = match (self.scheme, keys) {
            (BusAuth::NONE, _) => Proof::NoneWanted,
            (_, None) => return Err(Rejection::NoKeys),
            (scheme, Some(keys)) => {
                // [NAT-7] … the sender is a layer key by that node's key list at that time, …
                let sender = request.envelope().sender;
                if !keys.list.allows(KeyUse::LAYER, &sender, request.dispatch().time) {
                    return Err(Rejection::OtherSender);
                }
                if scheme == BusAuth::MAC {
                    Proof::Mac(&keys.request_key)
                } else {
                    Proof::Signature
                }
            }
        };
        // [NAT-7] … the tag is correct, the origin's signature is valid if it has one, …
        let Ok(request) = self.request.verify(proof) else { return Err(Rejection::BadTag) };
        // [NAT-7] … `subject` is the subject that the request arrived on, and `deadline` has not
        // passed.
        if request.subject() != subject {
            return Err(Rejection::OtherSubject);
        }
        if request.deadline() <= now {
            return Err(Rejection::Late);
        }
        Ok(request)
    }
}

/// Microseconds.
const CLOCK_SKEW_MAX: u64 = limits::CLOCK_SKEW_MAX * SECOND;
