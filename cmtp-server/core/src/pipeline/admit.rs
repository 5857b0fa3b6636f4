//! The admit step, which authenticates and authorizes a request: `cmtp-spec/spec/10-admission.md`.
//!
//! For HTTPS, the caller is the gateway. `user_authorizer.rs` checks its user.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cmtp_codec::http::DoorUser;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Auth, Digest, Field, Fqmn, Layer, PublicKey, Salt};
use cmtp_policy::{Decider, for_every_caller};
use cmtp_server_store::clock::on_calendar;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::writes;
use cmtp_spec::{
    ConnectionKind, FieldIndex, JournalMode, LayerFlags, Opcode, SECOND, Status, Step, binding,
    limits, remedies,
};

use crate::access::Iam;
use crate::access::policies::{PolicyCaller, denied};
use crate::access::rule::not_covered;
use crate::access::token::Token;
use crate::pipeline::admitted::Admitted;
use crate::pipeline::budget::RequestBudget;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::derived::Derived;
use crate::pipeline::directory::{is_named_state_key, missing, with_suggestion};
use crate::pipeline::live::LiveConfig;
use crate::pipeline::traffic::Traffic;
use crate::pipeline::unauthenticated::Unauthenticated;
use crate::pipeline::unauthenticated::refusals::Reason;

pub(crate) mod forwarded;

/// The head of a request: AUTH, if any, and the origin, whose body may not have arrived yet.
#[derive(Clone, Copy)]
pub(crate) struct RequestHead<'a> {
    pub(crate) auth: Option<&'a Auth>,
    pub(crate) origin: &'a Layer,
}

/// The admit step's decision on a request.
pub(crate) struct Admission {
    /// The admitted caller and target, or the rejection.
    pub(crate) outcome: Result<Arc<Admitted>, Refusal>,
    /// Whether a token was accepted. Without one, nothing is logged and no R0 is issued.
    pub(crate) token_accepted: bool,
    /// [JRN-27] Whether the limits for guests apply.
    pub(super) is_limited: bool,
    pub(super) derived: Derived,
    token_digest: Digest,
    policies: Arc<Decider>,
    denied: Option<Box<PolicyDenial>>,
    /// Whether the caller was admitted as a door before another check rejected the request.
    was_door: bool,
    /// For a forwarded request: the digest of its peer's policies.
    peer_policy: Option<Digest>,
}

/// The digest of a token, and the connection that presented it.
#[derive(Clone, Copy)]
struct Presentation<'a> {
    credentials: &'a Credentials,
    token_digest: Digest,
}

/// A request that the policies denied.
struct PolicyDenial {
    target: Fqmn,
    token: Arc<Token>,
    /// The covering pattern and the ids of the forbidding policies.
    decided: String,
    /// Whether a policy forbids the request, as opposed to none permitting it.
    is_forbidden: bool,
    /// The account with which the caller logged in.
    user: Option<String>,
}

impl Admission {
    /// Evaluates a request by its head.
    pub(crate) fn evaluate(
        iam: &Iam,
        unauthenticated: &Unauthenticated,
        credentials: &Credentials,
        RequestHead { auth, origin }: RequestHead<'_>,
        now: u64,
    ) -> Self {
        let policies = iam.policies.get();
        let token_digest = match auth {
            None => Digest::ZERO,
            Some(Auth::Known(digest)) => *digest,
            Some(Auth::Shown { token, .. }) => Digest::of(token),
        };
        let token = credentials.token(iam, unauthenticated, auth, now).and_then(|token| {
            // [ADM-10] The actor must be the `cnf` key, even if that key signed the origin.
            if origin.actor == token.holder { Ok(token) } else { Err(Reason::Actor) }
        });
        let mut admission = match token {
            Err(reason) => Self {
                outcome: Err(reject_token(unauthenticated, reason)),
                token_accepted: false,
                is_limited: false,
                token_digest,
                policies,
                denied: None,
                was_door: false,
                derived: Derived::default(),
                peer_policy: None,
            },
            Ok(token) => {
                let presented = Presentation { credentials, token_digest };
                let (outcome, denied) = match admit(iam, presented, &token, &policies, origin, now)
                {
                    Ok(admitted) => (Ok(admitted), None),
                    Err((refusal, denied)) => (Err(refusal), denied),
                };
                let is_limited = match &outcome {
                    Ok(admitted) => admitted.is_limited,
                    Err(_) => iam.policy_caller(&token, &policies).is_guest(),
                };
                Self {
                    outcome,
                    token_accepted: true,
                    is_limited,
                    token_digest,
                    policies,
                    denied,
                    was_door: false,
                    derived: Derived::default(),
                    peer_policy: None,
                }
            }
        };
        admission.outcome =
            admission.outcome.map_err(|refusal| with_clock_skew(refusal, origin, now));
        admission
    }

    /// Rechecks the token, the clock and the policies, which may have changed while the body
    /// arrived.
    pub(crate) fn reevaluate(
        &mut self,
        iam: &Iam,
        unauthenticated: &Unauthenticated,
        credentials: &Credentials,
        origin: &Layer,
        now: u64,
    ) {
        let Ok(admitted) = &self.outcome else { return };
        let refusal = if let Err(invalid) = iam.check_token(&admitted.token, now) {
            // [ADM-11] A 401 always counts as a rejection without a token, however late it comes.
            self.token_accepted = false;
            reject_token(unauthenticated, invalid.into())
        } else if let Err(refusal) = check_times_at_admission(origin, now) {
            refusal
        } else {
            return self.reevaluate_policies(credentials, iam);
        };
        self.reject(with_clock_skew(refusal, origin, now));
    }

    /// [POL-8] Evaluates the policies again if they or the team changed before the request was
    /// complete.
    fn reevaluate_policies(&mut self, credentials: &Credentials, iam: &Iam) {
        let Ok(admitted) = &self.outcome else { return };
        let policies = iam.policies.get();
        if admitted.policy_caller.is_current(&policies, iam.sessions.team_version()) {
            return;
        }
        let policy_caller = admitted.policy_caller.updated(&iam.sessions, &policies);
        let target = admitted.target.clone();
        let pattern = admitted.pattern.clone();
        let presented = Presentation { credentials, token_digest: self.token_digest };
        let decided = decide(presented, &admitted.token, policy_caller, target, pattern);
        self.policies = policies;
        self.derived.decision = None;
        match decided {
            Ok(admitted) => self.outcome = Ok(Arc::new(admitted)),
            Err((refusal, denied)) => (self.outcome, self.denied) = (Err(refusal), denied),
        }
    }

    /// [POL-1] Turns a default denial into 404 if the target does not exist, and suggests a similar
    /// target.
    pub(crate) fn refine_denial(&mut self, live: &LiveConfig, iam: &Iam, origin: &Layer) {
        let Some(denied) = self.denied.as_deref().filter(|it| !it.is_forbidden) else { return };
        let token = &denied.token;
        let target = &denied.target;
        let routes = &live.routes;
        if routes.find(target).is_none() && routes.find_for(target, origin).is_some() {
            // The request concerns the targets below this one, and a service handles those.
            return;
        }
        if let Some(refusal) = missing(live, target) {
            self.reject(with_suggestion(refusal, live, iam, token, target));
        } else if is_named_state_key(live, target)
            && let Err(refusal) = &self.outcome
        {
            self.outcome = Err(with_suggestion(refusal.clone(), live, iam, token, target));
        }
    }

    /// Acquires an in-flight slot for an admitted request, or rejects the request.
    pub(crate) fn acquire_slot(
        &mut self,
        traffic: &Traffic,
        iam: &Iam,
        share: &mut RequestBudget<'_>,
    ) {
        if self.outcome.is_ok() && !traffic.serves() {
            let detail = "this node is still starting its services";
            self.reject(Refusal::unavailable(detail).after(RETRY_AFTER));
        }
        if traffic.awaits_fleet.load(Ordering::Acquire)
            && self.outcome.as_ref().is_ok_and(|it| !iam.keys.is_operator(&it.caller))
        {
            self.reject(Refusal::unavailable("this node waits for its fleet").after(RETRY_AFTER));
        }
        if self.outcome.is_ok()
            && let Err(refusal) = share.acquire_slot()
        {
            self.reject(refusal);
        }
    }

    /// Rejects the request for a reason found later, such as an oversized body.
    pub(crate) fn reject(&mut self, refusal: Refusal) {
        self.was_door |= self.outcome.as_ref().is_ok_and(|admitted| admitted.is_door);
        self.outcome = Err(refusal);
        // [POL-8] An admit layer that rejects for any other reason does not carry `policies`.
        self.denied = None;
    }

    /// [JRN-27] Returns whether a guest was admitted to a checkpoint or a proof of the log.
    pub(super) fn is_guest_at_log(&self) -> bool {
        let is_log = |target: &Fqmn| for_every_caller(target) == Some(binding::LOG_PATTERN);
        self.is_limited && self.outcome.as_ref().is_ok_and(|it| is_log(&it.target))
    }

    /// Returns whether the caller was admitted as a door, or is one that was rejected.
    pub(crate) fn is_from_door(&self, origin: &Layer) -> bool {
        let is_enrolled =
            || self.policies.policies().doors().iter().any(|it| it.door == origin.actor);
        self.outcome.as_ref().map_or_else(|_| self.token_accepted && is_enrolled(), |it| it.is_door)
    }

    /// Returns the user that a door has signed for, or else the account with which the caller logged in.
    pub(crate) fn user(&self, origin: &Layer) -> Option<String> {
        let is_door = self.was_door || self.outcome.as_ref().is_ok_and(|it| it.is_door);
        if is_door && origin.has(LayerFlags::SIGNED) {
            return Some(DoorUser::read(origin).ok()??.id);
        }
        self.login_user().map(str::to_owned)
    }

    /// Returns the account with which the caller logged in, if the policies were evaluated.
    pub(crate) fn login_user(&self) -> Option<&str> {
        match &self.outcome {
            Ok(admitted) => admitted.policy_caller.user(),
            Err(_) => self.denied.as_ref()?.user.as_deref(),
        }
    }

    /// Builds the admit layer.
    pub(crate) fn layer(
        &self,
        credentials: &Credentials,
        actor: PublicKey,
        time: u64,
        salt: Salt,
    ) -> Layer {
        // [MSH-12] The admit layer of a forwarded request MUST name the peer's policies too.
        let peer_policy = self
            .peer_policy
            .and_then(|it| Field::new(binding::PEER_POLICY_DIGEST, it.0.to_vec()).ok());
        let refusal = match &self.outcome {
            Ok(admitted) => {
                let public = admitted.fields.iter().cloned().chain(peer_policy).collect();
                return Layer { public, ..Layer::new(Step::ADMIT, actor, time, salt) };
            }
            Err(refusal) => refusal,
        };
        let policy = self.policies.policies().digest();
        let decided = self.denied.as_ref().map(|it| &*it.decided);
        let mut public =
            admit_fields(credentials, self.was_door, self.token_digest, policy, decided);
        public.extend(peer_policy);
        refusal.mark(Layer { public, ..Layer::new(Step::ADMIT, actor, time, salt) })
    }
}

/// Returns the fields of an admit layer, given the digests of the token and of the policy set.
pub(crate) fn admit_fields(
    credentials: &Credentials,
    is_door: bool,
    token: Digest,
    policy: Digest,
    decided: Option<&str>,
) -> Vec<Field> {
    // [ADM-8] An admit layer MUST carry these fields. One that admits also carries `policies`.
    // [POL-8] `policy-digest` MUST be that of the set in force when the request arrived.
    let kind = match (credentials.peer, is_door) {
        (Some(_), _) => ConnectionKind::FORWARDED,
        (None, true) => ConnectionKind::DOOR,
        (None, false) => ConnectionKind::DIRECT,
    };
    let always = [
        Field::octet(FieldIndex::CONNECTION_KIND, kind.0),
        Field::digest(FieldIndex::EXPORTER_DIGEST, credentials.exporter_digest),
        Field::digest(FieldIndex::TOKEN_DIGEST, token),
        Field::digest(FieldIndex::POLICY_DIGEST, policy),
    ];
    let decided = decided.map(|it| Field::bytes(FieldIndex::POLICIES, it.to_owned()));
    // [DOR-21]
    let in_node =
        credentials.is_in_node.then(|| Field::new(binding::DOOR_IN_NODE, "true").ok()).flatten();
    always.into_iter().chain(decided).chain(in_node).collect()
}

/// A rejection and, if the policies caused it, their decision.
type NotAdmitted = (Refusal, Option<Box<PolicyDenial>>);

/// Runs the checks of chapter 10 that follow the token check, in order: `[ADM-9]`.
fn admit(
    iam: &Iam,
    presented: Presentation<'_>,
    token: &Arc<Token>,
    policies: &Arc<Decider>,
    origin: &Layer,
    now: u64,
) -> Result<Arc<Admitted>, NotAdmitted> {
    let plain = |refusal| (refusal, None);
    check_audience(iam.keys.did(), origin).map_err(plain)?;
    check_times_at_admission(origin, now).map_err(plain)?;
    check_fields(origin).map_err(plain)?;
    let text = origin.text(FieldIndex::TARGET).unwrap_or_default();
    let last = presented.credentials.last_admitted();
    let last = last.filter(|it| it.policy_caller.is_current(policies, iam.sessions.team_version()));
    let admitted = match last.filter(|last| last.matches(token, text)) {
        Some(last) => {
            check_signed(&last.target, origin).map_err(plain)?;
            last
        }
        None => {
            let target = target(text).map_err(plain)?;
            check_signed(&target, origin).map_err(plain)?;
            // [ADM-7] A target that no pattern covers MUST be rejected with status 403.
            let pattern =
                covering(token, &target).ok_or_else(|| plain(not_covered(token, &target)))?;
            let policy_caller = iam.policy_caller(token, policies);
            // [POL-1] A node MUST evaluate the policies in force for each target in the scope.
            let admitted = Arc::new(decide(presented, token, policy_caller, target, pattern)?);
            presented.credentials.set_last_admitted(&admitted);
            admitted
        }
    };
    check_supported(&admitted.target, origin).map_err(plain)?;
    Ok(admitted)
}

/// Evaluates the policies for `target`, and records the decision for the admit layer.
fn decide(
    Presentation { credentials, token_digest }: Presentation<'_>,
    token: &Arc<Token>,
    policy_caller: PolicyCaller,
    target: Fqmn,
    pattern: String,
) -> Result<Admitted, NotAdmitted> {
    let decision = policy_caller.decide(&target);
    // [POL-8] `policies` is the covering pattern, followed by the ids of the policies that decided.
    let named = decision.named().iter();
    let decided = named.fold(pattern.clone(), |decided, id| decided + " " + id);
    if !decision.is_allowed {
        let refusal = denied(&target, &decision);
        let token = Arc::clone(token);
        let is_forbidden = !decision.policies.is_empty();
        let user = policy_caller.user().map(str::to_owned);
        let denied = PolicyDenial { target, token, decided, is_forbidden, user };
        return Err((refusal, Some(Box::new(denied))));
    }
    let policy = policy_caller.policies.policies().digest();
    // [DOR-3] The admit layer of a door MUST have the kind `door`.
    let is_door = policy_caller.is_door(&target);
    let fields = admit_fields(credentials, is_door, token_digest, policy, Some(&decided));
    let is_open = decision.policies == [EVERYBODY] || for_every_caller(&target).is_some();
    let is_limited = is_open && policy_caller.is_guest();
    let caller = token.holder;
    let token = Arc::clone(token);
    Ok(Admitted { caller, target, token, policy_caller, is_door, is_limited, pattern, fields })
}

/// Rejects an unsigned request that requires a signature.
fn check_signed(target: &Fqmn, origin: &Layer) -> Result<(), Refusal> {
    let needs_signature = target.is_write() || target.opcode() == Opcode::P;
    if needs_signature && !origin.has(LayerFlags::SIGNED) {
        let detail = "writes and forwarded requests must be signed by their caller";
        return Err(Refusal::bad_request(detail));
    }
    Ok(())
}

/// Rejects a request that needs a journal mode or a form of forwarding that this node lacks.
fn check_supported(target: &Fqmn, origin: &Layer) -> Result<(), Refusal> {
    let wanted = origin.octet(FieldIndex::JOURNAL).unwrap_or(JournalMode::NONE.0);
    if wanted > JournalMode::WAL.0 {
        let detail = format!("this node has no journal mode {wanted}");
        return Err(Refusal::new(Status::NOT_IMPLEMENTED, detail));
    }
    if ForwardedTarget::is_opcode(target.opcode()) {
        // [MSH-1] A forwarded target MUST have one spelling and one hop.
        ForwardedTarget::parse(target.target())
            .map_err(|error| Refusal::bad_request(format!("target: {error}")))?;
    }
    Ok(())
}

pub(crate) fn check_audience(did: PublicKey, origin: &Layer) -> Result<(), Refusal> {
    if origin.key(FieldIndex::AUDIENCE) == Some(did) {
        return Ok(());
    }
    Err(Refusal::new(Status::WRONG_AUDIENCE, format!("this node is {did}")))
}

fn covering(token: &Token, target: &Fqmn) -> Option<String> {
    let scope = token.covering(target).map(ToString::to_string);
    // [LOG-10] [SES-5] Every caller may access the log's proofs and their own sessions.
    scope.or_else(|| for_every_caller(target).map(str::to_owned))
}

/// Appends both clocks' times to a rejection if they differ by more than a minute.
///
/// The cause may be clock skew, or an old request that was sent again.
fn with_clock_skew(mut refusal: Refusal, origin: &Layer, now: u64) -> Refusal {
    if origin.time.abs_diff(now) > 60 * SECOND
        && let (Some(request_time), Some(node_time)) = (on_calendar(origin.time), on_calendar(now))
    {
        refusal.detail += &format!(
            "; the request's time is {request_time:.0}, and this node's clock says {node_time:.0}"
        );
    }
    refusal
}

/// [MSH-25] Like [`check_times`], but leaves an expired `0xPW` request to the lookup of its id.
fn check_times_at_admission(origin: &Layer, now: u64) -> Result<(), Refusal> {
    let is_forwarded_write =
        || Opcode::of_target(origin.text(FieldIndex::TARGET).unwrap_or_default()) == Opcode::PW;
    match check_times(origin, now) {
        Err(refusal) if refusal.status == Status::TOO_LATE && is_forwarded_write() => Ok(()),
        checked => checked,
    }
}

pub(crate) fn check_id_time(origin: &Layer, now: u64) -> Result<(), Refusal> {
    let id: [u8; 16] = origin.fixed(FieldIndex::MESSAGE_ID).unwrap_or_default();
    let id_time = writes::id_time(&id);
    // [IDM-3] A node MUST reject an id whose time is further than `id-window` from its clock.
    if id_time.abs_diff(now) > limits::ID_WINDOW * SECOND {
        let detail = "the time in the message id is too far from this node's clock";
        return Err(Refusal::new(Status::ID_OUTSIDE_WINDOW, detail));
    }
    Ok(())
}

pub(crate) fn check_times(origin: &Layer, now: u64) -> Result<(), Refusal> {
    check_id_time(origin, now)?;
    if until_not_after(origin, now)? > limits::NOT_AFTER_MAX * SECOND {
        let detail = format!("not-after is more than {} seconds ahead", limits::NOT_AFTER_MAX);
        return Err(Refusal::bad_request(detail));
    }
    Ok(())
}

/// Returns the time that an admitted request has left at dispatch. The clock may have been set
/// since admission.
pub(crate) fn time_left(origin: &Layer, now: u64) -> Result<Duration, Refusal> {
    let left =
        until_not_after(origin, now).map_err(|refusal| with_clock_skew(refusal, origin, now))?;
    Ok(Duration::from_micros(left))
}

/// Returns the microseconds until `not-after`, or a rejection if it has passed.
fn until_not_after(origin: &Layer, now: u64) -> Result<u64, Refusal> {
    let not_after = origin.number(FieldIndex::NOT_AFTER).unwrap_or_default();
    let left = not_after.checked_sub(now).filter(|left| *left > 0);
    left.ok_or_else(|| Refusal::new(Status::TOO_LATE, "the request's not-after has passed"))
}

/// Rejects an origin with a field that belongs in another layer.
pub(crate) fn check_fields(origin: &Layer) -> Result<(), Refusal> {
    // [FLD-8] A node MUST reject an origin with a CMTP field that is not valid there.
    match origin.misplaced() {
        Some(field) => {
            Err(Refusal::bad_request(format!("a caller cannot set the field {}", field.name)))
        }
        None => Ok(()),
    }
}

fn target(text: &str) -> Result<Fqmn, Refusal> {
    // [FQN-8] [FQN-9] On the wire, `target` is in normal form, without arguments or sugar.
    // [PRC-3] An unknown opcode is rejected with 400.
    Fqmn::parse_target(text)
        .map_err(|error| Refusal::new(error.status(), format!("target: {error}")))
}

/// [STA-3] Counts the reason for rejecting a token. The response MUST NOT reveal it.
fn reject_token(unauthenticated: &Unauthenticated, reason: Reason) -> Refusal {
    tracing::debug!(%reason, "token not accepted");
    unauthenticated.refusals.count(reason);
    match reason {
        // [STA-2] A request without a token MUST get 511 and the remedy `create-identity`.
        Reason::NoToken => Refusal::new(Status::IDENTITY_REQUIRED, NO_SESSION),
        // [QUI-11] 401 and `resend-token`.
        Reason::UnknownDigest => {
            Refusal::new(Status::TOKEN_INVALID, "that token was not sent on this connection")
                .with_remedy(remedies::RESEND_TOKEN)
        }
        _ => Refusal::new(Status::TOKEN_INVALID, "the token is not accepted; get a new one"),
    }
}

/// The id of the default policy that admits every caller.
const EVERYBODY: &str = "everybody";
const NO_SESSION: &str =
    "no session: log in (cmtp login URL); if you have no identity, create one first (cmtp id new)";
/// Seconds to wait before retrying a request to a node that is starting.
const RETRY_AFTER: u64 = 1;
