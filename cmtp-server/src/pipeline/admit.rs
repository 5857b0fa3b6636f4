//! Admission: who may call what. `cmtp-spec/spec/10-admission.md`.

use std::sync::Arc;
use std::time::Duration;

use cmtp_client::policy::{Decider, for_every_caller};
use cmtp_codec::{Auth, Digest, Field, Fqmn, Layer, PublicKey, Salt};
use cmtp_spec::{
    ConnectionKind, FieldIndex, JournalMode, LayerFlags, Opcode, Status, Step, limits, remedies,
};

use crate::clock::on_calendar;
use crate::pipeline::budget::RequestBudget;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::directory::{is_named_state_key, missing, with_suggestion};
use crate::pipeline::live::LiveConfig;
use crate::pipeline::traffic::Traffic;
use crate::pipeline::unauthenticated::Unauthenticated;
use crate::pipeline::unauthenticated::refusals::Reason;
use crate::refusal::Refusal;
use crate::services::iam::Iam;
use crate::services::iam::access::{Access, not_covered};
use crate::services::iam::policies::{Asker, denied};
use crate::services::iam::token::Token;
use crate::storage::writes;

/// The head of a request: AUTH, if any, and the origin, whose body may not have arrived yet.
#[derive(Clone, Copy)]
pub(crate) struct RequestHead<'a> {
    pub(crate) auth: Option<&'a Auth>,
    pub(crate) origin: &'a Layer,
}

/// The admit step's decision on a request.
pub(crate) struct Admission {
    /// Target and caller, or the refusal.
    pub(crate) outcome: Result<Arc<Admitted>, Refusal>,
    /// Whether a token was accepted; until then nothing is logged and no R0 is made.
    pub(crate) token_accepted: bool,
    token_digest: Digest,
    policies: Arc<Decider>,
    denied: Option<Box<PolicyDenial>>,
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
    /// The pattern and the policies that forbid it.
    decided: String,
    /// Whether one forbids it; else none permits it.
    is_forbidden: bool,
}

/// A request that may go on: what is the same for all that show this token for this target, while the policies are the same.
pub(crate) struct Admitted {
    pub(crate) caller: PublicKey,
    pub(crate) target: Fqmn,
    pub(crate) token: Arc<Token>,
    /// Who asks, for what resolution gives.
    pub(crate) asker: Asker,
    /// The pattern that covers the target.
    pattern: String,
    /// The admit layer's.
    fields: Vec<Field>,
}

impl Admitted {
    /// The token and the policies of the admission, for authorizing further targets.
    pub(crate) fn access(&self) -> Access<'_> {
        Access { token: &self.token, asker: &self.asker }
    }

    /// Whether it is of this token, these policies and this target.
    pub(crate) fn matches(
        &self,
        token: &Arc<Token>,
        policies: &Arc<Decider>,
        target: &str,
    ) -> bool {
        Arc::ptr_eq(&self.token, token)
            && Arc::ptr_eq(&self.asker.policies, policies)
            && self.target.target() == target
    }
}

impl Admission {
    /// Judges a request by its origin, whose body need not be there yet.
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
            // [ADM-10] An origin whose actor is not the key of `cnf` is refused, though that key signed it.
            if origin.actor == token.holder { Ok(token) } else { Err(Reason::Actor) }
        });
        let mut admission = match token {
            Err(reason) => Self {
                outcome: Err(reject_token(unauthenticated, reason)),
                token_accepted: false,
                token_digest,
                policies,
                denied: None,
            },
            Ok(token) => {
                let presented = Presentation { credentials, token_digest };
                let (outcome, denied) = match admit(iam, presented, token, &policies, origin, now) {
                    Ok(admitted) => (Ok(admitted), None),
                    Err((refusal, denied)) => (Err(refusal), denied),
                };
                Self { outcome, token_accepted: true, token_digest, policies, denied }
            }
        };
        admission.outcome =
            admission.outcome.map_err(|refusal| with_clock_skew(refusal, origin, now));
        admission
    }

    /// Judges again by what may have changed while the body came: token, clock and policies.
    pub(crate) fn reevaluate(
        &mut self,
        iam: &Iam,
        unauthenticated: &Unauthenticated,
        credentials: &Credentials,
        origin: &Layer,
        now: u64,
    ) {
        let Ok(admitted) = &self.outcome else { return };
        let refusal = if let Err(lapse) = iam.holds(&admitted.token, now) {
            // [ADM-11] A 401 is a refusal without a token, whenever it comes.
            self.token_accepted = false;
            reject_token(unauthenticated, lapse.into())
        } else if let Err(refusal) = check_times(origin, now) {
            refusal
        } else {
            return self.reevaluate_policies(credentials, iam.policies.get());
        };
        self.reject(with_clock_skew(refusal, origin, now));
    }

    /// [POL-8] Judges by the policies that are in force when the request is whole, where they are others.
    fn reevaluate_policies(&mut self, credentials: &Credentials, policies: Arc<Decider>) {
        let Ok(admitted) = &self.outcome else { return };
        if Arc::ptr_eq(&policies, &self.policies) {
            return;
        }
        let asker = Asker { policies: Arc::clone(&policies), ..admitted.asker.clone() };
        let (target, pattern) = (admitted.target.clone(), admitted.pattern.clone());
        let presented = Presentation { credentials, token_digest: self.token_digest };
        let decided = decide(presented, &admitted.token, asker, target, pattern);
        self.policies = policies;
        match decided {
            Ok(admitted) => self.outcome = Ok(Arc::new(admitted)),
            Err((refusal, denied)) => (self.outcome, self.denied) = (Err(refusal), denied),
        }
    }

    /// [POL-1] Refuses with 404 what no policy permits where there is nothing to permit; and names what was meant, perhaps.
    pub(crate) fn refine_denial(&mut self, live: &LiveConfig, iam: &Iam, origin: &Layer) {
        let Some(denied) = self.denied.as_deref().filter(|it| !it.is_forbidden) else { return };
        let (token, target) = (&denied.token, &denied.target);
        let routes = &live.routes;
        if routes.find(target).is_none() && routes.find_for(target, origin).is_some() {
            // It is about what is below the target, and there is a service for that.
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

    /// Takes a place among the requests in flight for one that may go on, or refuses it.
    pub(crate) fn acquire_slot(&mut self, traffic: &Traffic, share: &mut RequestBudget<'_>) {
        if self.outcome.is_ok() && !traffic.serves() {
            let detail = "this node is about to start its services";
            self.reject(Refusal::new(Status::UNAVAILABLE, detail).after(RETRY_AFTER));
        }
        if self.outcome.is_ok()
            && let Err(refusal) = share.acquire_slot()
        {
            self.reject(refusal);
        }
    }

    /// Refuses for a reason that showed later, such as a body above the limit.
    pub(crate) fn reject(&mut self, refusal: Refusal) {
        self.outcome = Err(refusal);
        // [POL-8] An admit layer that refuses for another reason than policies does not carry them.
        self.denied = None;
    }

    /// The admit layer.
    pub(crate) fn layer(
        &self,
        credentials: &Credentials,
        actor: PublicKey,
        time: u64,
        salt: Salt,
    ) -> Layer {
        let refusal = match &self.outcome {
            Ok(admitted) => {
                let public = admitted.fields.clone();
                return Layer { public, ..Layer::new(Step::ADMIT, actor, time, salt) };
            }
            Err(refusal) => refusal,
        };
        let policy = self.policies.policies().digest();
        let decided = self.denied.as_ref().map(|it| &*it.decided);
        let public = admit_fields(credentials, self.token_digest, policy, decided);
        refusal.mark(Layer { public, ..Layer::new(Step::ADMIT, actor, time, salt) })
    }
}

/// Returns the fields of an admit layer, given the digests of the token and of the policy set.
pub(crate) fn admit_fields(
    credentials: &Credentials,
    token: Digest,
    policy: Digest,
    decided: Option<&str>,
) -> Vec<Field> {
    // [ADM-8] An admit layer MUST carry these; one that passes carries `policies`.
    // [POL-8] `policy-digest` MUST be that of the set that was in force when the request came.
    let always = [
        Field::octet(FieldIndex::CONNECTION_KIND, ConnectionKind::DIRECT.0),
        Field::digest(FieldIndex::EXPORTER_DIGEST, credentials.exporter_digest),
        Field::digest(FieldIndex::TOKEN_DIGEST, token),
        Field::digest(FieldIndex::POLICY_DIGEST, policy),
    ];
    let decided = decided.map(|it| Field::bytes(FieldIndex::POLICIES, it.to_owned()));
    always.into_iter().chain(decided).collect()
}

/// A refusal, and what decided where that were policies.
type NotAdmitted = (Refusal, Option<Box<PolicyDenial>>);

/// The checks of chapter 10 that follow the token's, in their order, and what decided: `[ADM-9]`.
fn admit(
    iam: &Iam,
    presented: Presentation<'_>,
    token: Arc<Token>,
    policies: &Arc<Decider>,
    origin: &Layer,
    now: u64,
) -> Result<Arc<Admitted>, NotAdmitted> {
    let plain = |refusal| (refusal, None);
    check_audience(iam.keys.did(), origin).map_err(plain)?;
    check_times(origin, now).map_err(plain)?;
    check_fields(origin).map_err(plain)?;
    let text = origin.text(FieldIndex::TARGET).unwrap_or_default();
    let last = presented.credentials.last_admitted();
    let admitted = match last.filter(|last| last.matches(&token, policies, text)) {
        Some(last) => {
            check_signed(&last.target, origin).map_err(plain)?;
            last
        }
        None => {
            let target = target(text).map_err(plain)?;
            check_signed(&target, origin).map_err(plain)?;
            // [ADM-7] A target that no pattern covers MUST be refused with status 403.
            let pattern = covering(&token, &target).ok_or_else(|| plain(not_covered(&target)))?;
            let asker = iam.asker(&token, policies);
            // [POL-1] A node MUST judge each target that the scope covers by the policies in force.
            let admitted = Arc::new(decide(presented, &token, asker, target, pattern)?);
            presented.credentials.set_last_admitted(&admitted);
            admitted
        }
    };
    check_supported(&admitted.target, origin).map_err(plain)?;
    Ok(admitted)
}

/// What policies say of a target, as an admit layer records it, and the refusal where they deny it.
fn decide(
    Presentation { credentials, token_digest }: Presentation<'_>,
    token: &Arc<Token>,
    asker: Asker,
    target: Fqmn,
    pattern: String,
) -> Result<Admitted, NotAdmitted> {
    let decision = asker.decide(&target);
    // [POL-8] `policies` is the covering pattern, followed by the ids of the policies that decided.
    let named = decision.named().iter();
    let decided = named.fold(pattern.clone(), |decided, id| decided + " " + id);
    if !decision.is_allowed {
        let (refusal, token) = (denied(&target, &decision), Arc::clone(token));
        let is_forbidden = !decision.policies.is_empty();
        let denied = PolicyDenial { target, token, decided, is_forbidden };
        return Err((refusal, Some(Box::new(denied))));
    }
    let policy = asker.policies.policies().digest();
    let fields = admit_fields(credentials, token_digest, policy, Some(&decided));
    let (caller, token) = (token.holder, Arc::clone(token));
    Ok(Admitted { caller, target, token, asker, pattern, fields })
}

/// Refuses what has to be signed and is not.
fn check_signed(target: &Fqmn, origin: &Layer) -> Result<(), Refusal> {
    let needs_signature = target.is_write() || target.opcode() == Opcode::P;
    if needs_signature && !origin.has(LayerFlags::SIGNED) {
        let detail = "writes and forwarded requests must be signed by their caller";
        return Err(Refusal::new(Status::BAD_REQUEST, detail));
    }
    Ok(())
}

/// Whether the node has what the request needs.
fn check_supported(target: &Fqmn, origin: &Layer) -> Result<(), Refusal> {
    let wanted = origin.octet(FieldIndex::JOURNAL).unwrap_or(JournalMode::NONE.0);
    if wanted > JournalMode::WAL.0 {
        let detail = format!("this node has no journal mode {wanted}");
        return Err(Refusal::new(Status::NOT_IMPLEMENTED, detail));
    }
    if matches!(target.opcode(), Opcode::P | Opcode::PW) {
        return Err(Refusal::new(Status::NOT_IMPLEMENTED, "this node does not forward requests"));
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
    // [LOG-10] [SES-5] What the log proves, and one's own sessions, are for every caller.
    scope.or_else(|| for_every_caller(target).map(str::to_owned))
}

/// A refusal that says what the clocks of the caller and of the node say, where they differ: it may be for that, or the request an
/// old one that is sent again.
fn with_clock_skew(mut refusal: Refusal, origin: &Layer, now: u64) -> Refusal {
    if origin.time.abs_diff(now) > 60 * MICROSECONDS
        && let (Some(request_time), Some(node_time)) = (on_calendar(origin.time), on_calendar(now))
    {
        refusal.detail += &format!(
            "; by your clock the request is of {request_time:.0}, and this node's clock says {node_time:.0}"
        );
    }
    refusal
}

pub(crate) fn check_times(origin: &Layer, now: u64) -> Result<(), Refusal> {
    let id: [u8; 16] = origin.fixed(FieldIndex::MESSAGE_ID).unwrap_or_default();
    let id_time = writes::id_time(&id);
    // [IDM-3] A node MUST refuse an id whose time is further than `id-window` from its clock.
    if id_time.abs_diff(now) > limits::ID_WINDOW * MICROSECONDS {
        let detail = "the time in the message id is too far from this node's clock";
        return Err(Refusal::new(Status::ID_OUTSIDE_WINDOW, detail));
    }
    if until_not_after(origin, now)? > limits::NOT_AFTER_MAX * MICROSECONDS {
        let detail = format!("not-after is more than {} seconds ahead", limits::NOT_AFTER_MAX);
        return Err(Refusal::new(Status::BAD_REQUEST, detail));
    }
    Ok(())
}

/// What is left at its dispatch of an admitted request's time: the clock may have been set since.
pub(crate) fn time_left(origin: &Layer, now: u64) -> Result<Duration, Refusal> {
    let left =
        until_not_after(origin, now).map_err(|refusal| with_clock_skew(refusal, origin, now))?;
    Ok(Duration::from_micros(left))
}

/// Microseconds; none is left of a request that is not to be dispatched any more.
fn until_not_after(origin: &Layer, now: u64) -> Result<u64, Refusal> {
    let not_after = origin.number(FieldIndex::NOT_AFTER).unwrap_or_default();
    let left = not_after.checked_sub(now).filter(|left| *left > 0);
    left.ok_or_else(|| Refusal::new(Status::TOO_LATE, "the request's not-after has passed"))
}

/// Refuses what a caller says in the place of who adds another layer.
pub(crate) fn check_fields(origin: &Layer) -> Result<(), Refusal> {
    // [FLD-8] A node MUST refuse an origin with one of CMTP's own fields that does not count there.
    origin.misplaced().map_or(Ok(()), |field| {
        let detail = format!("the field {} is not for a caller to set", field.name);
        Err(Refusal::new(Status::BAD_REQUEST, detail))
    })
}

fn target(text: &str) -> Result<Fqmn, Refusal> {
    // [FQN-8] [FQN-9] On the wire `target` is the normal form without arguments, and no sugar.
    // [PRC-3] An opcode that is not in the table is refused with 400.
    Fqmn::parse_target(text)
        .map_err(|error| Refusal::new(error.status(), format!("target: {error}")))
}

/// [STA-3] A refusal MUST NOT say on the wire why a token was not accepted; the node counts it.
fn reject_token(unauthenticated: &Unauthenticated, reason: Reason) -> Refusal {
    tracing::debug!(%reason, "token not accepted");
    unauthenticated.refusals.count(reason);
    match reason {
        // [STA-2] A node MUST answer a request without a token with 511 and the remedy `create-identity`.
        Reason::NoToken => Refusal::new(Status::IDENTITY_REQUIRED, NO_SESSION),
        // [QUI-11] 401 and `resend-token`.
        Reason::UnknownDigest => {
            Refusal::new(Status::TOKEN_INVALID, "this connection has not shown that token")
                .with_remedy(remedies::RESEND_TOKEN)
        }
        _ => Refusal::new(Status::TOKEN_INVALID, "the token is not accepted; get a new one"),
    }
}

const NO_SESSION: &str = "no session: open one (cmtp login URL), with an identity of yours (cmtp id new makes the first)";
/// Seconds after which a node that starts is asked again.
const RETRY_AFTER: u64 = 1;
const MICROSECONDS: u64 = 1_000_000;
