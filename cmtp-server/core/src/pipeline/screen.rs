//! The checks of an admitted head that limit what its request may cost: its body, and its place in
//! the journal. See `cmtp-spec/spec/33-shared-door.md`.

use std::sync::Arc;

use cmtp_codec::http::link_secrets;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Digest, Fqmn, Layer};
use cmtp_policy::User;
use cmtp_server_store::clock;
use cmtp_server_store::quota::Payer;
use cmtp_server_store::refusal::{Refusal, upload_too_large};
use cmtp_spec::{FieldIndex, Opcode, Status, binding, limits};
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use crate::access::Iam;
use crate::pipeline::admit::Admission;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::derived::Derived;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::resolve::final_target;
use crate::pipeline::user_authorizer::UserAuthorizer;
use crate::pipeline::{forward, withhold};
use crate::routes::Route;
use crate::upstream::external::has_token;

/// The result of the checks.
#[derive(Default)]
pub(crate) struct Screened {
    /// A rejection that is not journalled.
    pub(crate) unrecorded: Option<Refusal>,
    /// A limit for the body that is below the node's.
    pub(crate) body_limit: Option<Box<BodyLimit>>,
    /// The account of a door's user, which replaces that of the connection.
    pub(crate) payer: Option<Box<Payer>>,
}

/// The maximum size of a body, and the rejection for a larger body.
pub(crate) struct BodyLimit {
    pub(crate) max: u64,
    pub(crate) refusal: Refusal,
}

/// The hour in which each user of a door was last denied, and the bytes journalled for that.
pub(super) struct Denials(Cache<Digest, Arc<Mutex<(u64, u64)>>>);

impl Default for Denials {
    fn default() -> Self {
        Self(Cache::new(limits::SESSION_ADDRESSES_MAX as usize))
    }
}

impl Denials {
    /// Checks the head of a request, and adds the facts that it has derived to `admission`.
    pub(super) fn screen(
        &self,
        live: &LiveConfig,
        iam: &Iam,
        credentials: &Credentials,
        admission: &mut Admission,
        origin: &Layer,
    ) -> Screened {
        admission.derived = derive(live, credentials, admission, origin);
        let Derived { route, user, decision } = &admission.derived;
        let route = route.and_then(|it| live.routes.numbered(it));
        let outdated =
            route.and_then(|it| exposed_secret(it, origin).or_else(|| plain_mcp_call(it, origin)));
        let unrecorded = outdated.or_else(|| exposed_link(origin));
        let unrecorded = unrecorded.or_else(|| exposed_token(live, route, admission, origin));
        let unrecorded = unrecorded.or_else(|| exposed_to_peer(live, admission, origin));
        let is_remote = admission.token_accepted && !credentials.is_in_node;
        let unrecorded = unrecorded.or_else(|| is_remote.then(|| exposed_to_door(live, origin))?);
        let Some(user) = user else {
            return Screened { unrecorded, body_limit: guest_limit(live, admission), payer: None };
        };
        // [DOR-15] A door's requests count against the quota of their user.
        let payer = (!credentials.is_in_node)
            .then(|| Box::new(Payer::of_user(&account(credentials, origin, user), user.id())));
        let denied = match &admission.outcome {
            Ok(admitted) => {
                let authorizer = UserAuthorizer::of(iam, live, admitted, Some(user));
                UserAuthorizer { decision: decision.as_ref(), ..authorizer }.check_user().err()
            }
            // A `forbid` for every principal denies the door itself.
            Err(refusal) => Some(refusal.clone()),
        };
        let unrecorded = match unrecorded {
            None if denied.is_some() && !self.may_record(credentials, origin, user) => {
                denied.clone()
            }
            other => other,
        };
        let denied = if admission.outcome.is_ok() { denied } else { None };
        let body_limit = denied.map(|refusal| Box::new(BodyLimit { max: SMALL_BODY_MAX, refusal }));
        Screened { unrecorded, body_limit, payer }
    }

    /// [HTP-44] Makes the route's checks of a head whose body has turned out not to be small.
    pub(super) fn screen_large(
        &self,
        live: &LiveConfig,
        iam: &Iam,
        credentials: &Credentials,
        admission: &Admission,
        origin: &Layer,
    ) -> Screened {
        let Ok(admitted) = &admission.outcome else { return Screened::default() };
        let user = admission.derived.user.as_deref();
        let authorizer = UserAuthorizer::of(iam, live, admitted, user);
        let checked = match ForwardedTarget::of(origin) {
            Some(target) => forward::check_head(iam, admitted, &target, origin).map(|_| None),
            None => authorizer.check_head(origin, SMALL_BODY_MAX + 1),
        };
        let limit = match checked {
            Ok(max) => max.map(|max| BodyLimit { max, refusal: upload_too_large(max) }),
            Err(refusal) => Some(BodyLimit { max: SMALL_BODY_MAX, refusal }),
        };
        let denied =
            limit.as_ref().map(|it| &it.refusal).filter(|it| it.status == Status::FORBIDDEN);
        let is_over =
            |_: &&Refusal| user.is_some_and(|it| !self.may_record(credentials, origin, it));
        let unrecorded = denied.filter(is_over).cloned();
        Screened { unrecorded, body_limit: limit.map(Box::new), payer: None }
    }

    /// [DOR-16] Charges a denied request to its user, unless their allowance is used up.
    pub(super) fn may_record(
        &self,
        credentials: &Credentials,
        origin: &Layer,
        user: &User,
    ) -> bool {
        let account = account(credentials, origin, user);
        let new = || Ok::<_, ()>(Arc::default());
        let Ok(used) = self.0.get_or_insert_with(&account, new) else { return false };
        let mut used = used.lock();
        let hour = clock::now() / HOUR;
        if used.0 != hour {
            *used = (hour, 0);
        }
        let fields = origin.fields().map(|it| it.name.as_str().len() + it.value.len());
        used.1 = used.1.saturating_add(SMALL_BODY_MAX + fields.sum::<usize>() as u64);
        used.1 <= limits::DOOR_DENIALS_MAX
    }
}

/// [JRN-27] Returns the limit for the body of a guest's request, if that is below the node's.
fn guest_limit(live: &LiveConfig, admission: &Admission) -> Option<Box<BodyLimit>> {
    let admitted = admission.outcome.as_ref().ok()?;
    let max = limits::GUEST_BODY_MAX;
    if !admitted.is_limited
        || admitted.target.target() == binding::LOG_PROOF
        || max >= live.body_max
    {
        return None;
    }
    let detail = format!(
        "the body exceeds the limit of {max} bytes for callers without a permit; ask the operator \
         for one (cmtpd policy allow) or for a token (cmtpd grant)"
    );
    Some(Box::new(BodyLimit { max, refusal: Refusal::new(Status::BODY_TOO_LARGE, detail) }))
}

/// [DOR-23] The HTTPS listener has credentials for each user, and for each anonymous address.
fn account(credentials: &Credentials, origin: &Layer, user: &User) -> Digest {
    match credentials.is_in_node {
        true => Digest::of(credentials.address.to_string().as_bytes()),
        false => Digest::of(&[&origin.actor.0, user.id().as_bytes()].concat()),
    }
}

fn derive(
    live: &LiveConfig,
    credentials: &Credentials,
    admission: &Admission,
    origin: &Layer,
) -> Derived {
    let requested = || Fqmn::parse_target(origin.text(FieldIndex::TARGET)?).ok();
    let route = match &admission.outcome {
        Ok(admitted) => live.routes.number_of(&admitted.target),
        Err(_) if admission.token_accepted => requested().and_then(|it| live.routes.number_of(&it)),
        Err(_) => None,
    };
    let user = admission.is_from_door(origin).then(|| credentials.door_user(origin)).flatten();
    let decision = admission.outcome.as_ref().ok().zip(user.as_ref()).map(|(admitted, user)| {
        admitted.policy_caller.policies.decide_user(user, &admitted.target)
    });
    Derived { route, user, decision }
}

/// [HTP-33] Rejects a request with a field that its route lists as secret.
fn exposed_secret(route: &Route, origin: &Layer) -> Option<Refusal> {
    let name = route.exposed_secret(origin)?;
    let detail = format!(
        "the header {name} is secret on this route; send it through a door, which does not store it"
    );
    Some(Refusal::bad_request(detail))
}

/// [HTP-47] Rejects a misplaced token on the way to another party's API. `route` is that of the target as the
/// caller wrote it.
pub(super) fn exposed_token(
    live: &LiveConfig,
    route: Option<&Route>,
    admission: &Admission,
    origin: &Layer,
) -> Option<Refusal> {
    if !live.issuers.has_bearers() {
        return None;
    }
    let named = admission.outcome.as_ref().ok().and_then(|it| final_target(live, &it.target));
    let route = named.map_or(route, |target| live.routes.find(&target))?;
    route.check_no_token(origin, &live.issuers).err()
}

/// [MSH-6] Rejects a token on the way to a peer. Only the peer knows whether its route is external.
fn exposed_to_peer(live: &LiveConfig, admission: &Admission, origin: &Layer) -> Option<Refusal> {
    let is_exposed = live.issuers.has_bearers()
        && admission.token_accepted
        && ForwardedTarget::of(origin).is_some()
        && has_token(origin, &live.issuers, |_| true);
    let detail = "the peer would get your token; remove it from the URL and the headers";
    is_exposed.then(|| Refusal::bad_request(detail))
}

/// [WHD-5] Rejects a call to a withheld path through a separate shared door, which would store all of it.
/// The policies need not admit it as a door.
fn exposed_to_door(live: &LiveConfig, origin: &Layer) -> Option<Refusal> {
    let detail = "the node withholds the content of calls to this path, but a shared door would store it; \
                  call the node's own gateway";
    (withhold::names_user(origin) && withhold::of_request(live, origin, false).is_any())
        .then(|| Refusal::bad_request(detail))
}

/// [MCP-7] Rejects a call whose gateway does not know that the route has an MCP endpoint.
fn plain_mcp_call(route: &Route, origin: &Layer) -> Option<Refusal> {
    let endpoint = route.gateway.as_ref()?.api.as_ref()?.mcp.as_ref()?;
    let is_write =
        || Opcode::of_target(origin.text(FieldIndex::TARGET).unwrap_or_default()) == Opcode::SW;
    let is_call = match origin.literal(binding::HTTP_METHOD) {
        Some(method) => matches!(method, "POST" | "DELETE"),
        None => is_write(),
    };
    let detail = "each call to this MCP endpoint has a path of its own; send it through the gateway or a door";
    (is_call && origin.literal(binding::HTTP_PATH) == Some(endpoint.as_str()))
        .then(|| Refusal::bad_request(detail))
}

/// [DOR-26] Rejects a request whose path, or else whose target, has a link to a proof.
fn exposed_link(origin: &Layer) -> Option<Refusal> {
    let path = origin.literal(binding::HTTP_PATH).or_else(|| origin.text(FieldIndex::TARGET))?;
    let detail = "the path has a link to a proof; request that link at the root of the host that gave it, as /.cmtp/NAME";
    link_secrets(path.as_bytes()).next().map(|_| Refusal::bad_request(detail))
}

/// Maximum size of a body that is read and journalled although its request is rejected, so that the
/// proof has the caller's signature. The other layers have about this size too.
pub(crate) const SMALL_BODY_MAX: u64 = 2048;
const HOUR: u64 = 3_600_000_000;
