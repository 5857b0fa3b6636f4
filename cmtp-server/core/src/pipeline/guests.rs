//! The requests of strangers that the quota for guests cannot simply reject: logins, and calls whose
//! credentials only the API can check. `[JRN-27]` `[DOR-50]`

use std::hash::{BuildHasher, Hash, Hasher, RandomState};

use bytes::Bytes;
use cmtp_client_core::in_process::LocalRequest;
use cmtp_codec::Layer;
use cmtp_codec::http::{ApiName, Attribution};
use cmtp_server_store::clock;
use cmtp_server_store::quota::Payer;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Status, binding, limits};
use quick_cache::sync::Cache;

use crate::pipeline::Pipeline;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::dispatch::CLIENT_CLOSED_REQUEST;
use crate::pipeline::response::ResponseBuilder;

/// The callers whom an API has accepted and not rejected since, each as a hash of the API, the address and the
/// secret headers.
pub(super) struct AcceptedCallers {
    hasher: RandomState,
    hashes: Cache<u64, ()>,
}

/// A call of the HTTPS listener to an API that checks its own credentials.
pub(super) struct UncheckedCall<'a> {
    pipeline: &'a Pipeline,
    request: &'a LocalRequest,
    /// The caller's key in [`AcceptedCallers`].
    caller: u64,
    payer: Payer,
}

impl Default for AcceptedCallers {
    fn default() -> Self {
        let hashes = Cache::new(limits::SESSION_ADDRESSES_MAX as usize);
        Self { hasher: RandomState::new(), hashes }
    }
}

impl<'a> UncheckedCall<'a> {
    /// Returns `None` if the node has checked the credentials of `request`.
    pub(super) fn of(
        pipeline: &'a Pipeline,
        credentials: &Credentials,
        request: &'a LocalRequest,
    ) -> Option<Box<Self>> {
        let user = &request.sender.user;
        let auth = user.attributes.get(binding::AUTH_ATTRIBUTE).map(String::as_str);
        if !Attribution::is_unchecked(&user.id, auth) {
            return None;
        }
        let mut hasher = pipeline.accepted_callers.hasher.build_hasher();
        (ApiName::in_origin(&request.origin), request.sender.address).hash(&mut hasher);
        let headers = request.secrets.iter().flat_map(|it| it.iter());
        for header in headers.filter(|(name, _)| *name != "sec-websocket-key") {
            header.hash(&mut hasher);
        }
        let payer = credentials.payer.for_request();
        Some(Box::new(Self { pipeline, request, caller: hasher.finish(), payer }))
    }

    pub(super) const fn payer(&self) -> &Payer {
        &self.payer
    }

    /// Returns a rejection if the caller may be a stranger, and strangers have used up their quota.
    pub(super) fn check(&self) -> Option<Refusal> {
        let Pipeline { accepted_callers, ledger, unauthenticated, .. } = self.pipeline;
        if accepted_callers.hashes.get(&self.caller).is_some() {
            return None;
        }
        let address = self.request.sender.address;
        let now = clock::now();
        ledger.over_quota(&Payer::of_guest(address), now)?;
        // A customer with a new token must still get in.
        let may_try = self.request.input.is_none()
            && is_small(&self.request.origin, 0)
            && unauthenticated.addresses.take_unchecked_call(address, now);
        let rejection =
            || Refusal::new(Status::TOO_MANY_REQUESTS, OVER_QUOTA).after(limits::GRANT_INTERVAL);
        (!may_try).then(rejection)
    }

    /// Remembers the API's decision on the caller, and counts the call as a guest's unless the caller is accepted.
    pub(super) fn finish(&self, response: &ResponseBuilder<'_>) {
        let LocalRequest { secrets, sender, .. } = self.request;
        let status = response.status();
        // A caller who leaves early must not escape the API's decision.
        let is_rejected = !response.is_dispatched
            || matches!(status, Status::TOKEN_INVALID | Status::FORBIDDEN | CLIENT_CLOSED_REQUEST)
            || status >= Status::BAD_REQUEST && secrets.iter().all(|it| it.is_empty());
        // An API may send a redirect or any other error before it looks at the credentials.
        let is_accepted = status.0 < 300
            || status == Status::NOT_MODIFIED
            || sender.unchecked.last_user.is_some();
        let hashes = &self.pipeline.accepted_callers.hashes;
        if is_rejected {
            hashes.remove(&self.caller);
        } else if is_accepted {
            return hashes.insert(self.caller, ());
        } else if hashes.get(&self.caller).is_some() {
            return;
        }
        self.pipeline.ledger.quota.count_as_guest(&self.payer, sender.address, clock::now());
    }
}

/// Returns whether a request, with a response body of `reply` bytes, is small enough to pass the quota.
pub(super) fn is_small(origin: &Layer, reply: usize) -> bool {
    let fields: usize = origin.fields().map(|it| it.name.as_str().len() + it.value.len()).sum();
    fields + origin.data().map_or(0, Bytes::len) + reply <= SMALL_MAX
}

/// An ordinary login has about half as many bytes, and so has the head of a browser's request.
const SMALL_MAX: usize = 4096;
const OVER_QUOTA: &str = "rejected calls from this network have reached their daily journal quota; \
     first send a request of under 4 KiB with the same credentials, for which the API must report success";
