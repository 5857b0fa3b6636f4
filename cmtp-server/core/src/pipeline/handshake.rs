//! One exchange of the session handshake, which needs no token. `cmtp-spec/spec/22-sessions.md`.

use cmtp_base::entropy;
use cmtp_codec::session::{SessionTarget, cookie_of, signature_of};
use cmtp_codec::{Digest, Layer};
use cmtp_policy::Subject;
use cmtp_server_store::clock;
use cmtp_server_store::journal::JournalError;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{
    EntryFlags, EntryType, FieldIndex, JournalMode, LayerFlags, Status, Step, binding,
};

use crate::access::issuers::{fetch_count, wait_for_fetches_since};
use crate::access::sessions::{
    Handshake, HandshakeMessage, HandshakeOutcome, HandshakeReply, SessionFault,
};
use crate::pipeline::Pipeline;
use crate::pipeline::admit::{
    RequestHead, admit_fields, check_audience, check_fields, check_times,
};
use crate::pipeline::claim::{IdClaim, erased};
use crate::pipeline::credentials::Credentials;
use crate::pipeline::exchange::{Exchange, unrecorded};
use crate::pipeline::fault::Fault;
use crate::pipeline::guests;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::unauthenticated::refusals::Reason;
use crate::service::Reply;

/// A rejected handshake message, and the reason under which it is counted.
pub(crate) struct HandshakeRejection {
    fault: SessionFault,
    refusal: Refusal,
}

impl HandshakeRejection {
    /// [SES-4] Whether the request exceeded a rate limit, in which case it is not verified.
    pub(crate) fn is_rate_limited(&self) -> bool {
        self.fault == SessionFault::Rate
    }
}

impl From<SessionFault> for HandshakeRejection {
    fn from(fault: SessionFault) -> Self {
        Self { fault, refusal: fault.refusal() }
    }
}

impl From<HandshakeReply> for Reply {
    fn from(HandshakeReply { fields, body }: HandshakeReply) -> Self {
        Self { fields, body: Some(body), ..Self::empty(Status::OK) }
    }
}

impl From<Refusal> for HandshakeRejection {
    /// Wraps a failure of the general origin checks, or a lack of capacity in the node.
    fn from(refusal: Refusal) -> Self {
        Self { fault: SessionFault::Origin, refusal }
    }
}

/// Returns the session target of `origin`, if it has one. Such requests need no token.
pub(crate) fn target_of(origin: &Layer) -> Option<SessionTarget> {
    SessionTarget::of(origin.text(FieldIndex::TARGET)?)
}

/// [SES-1] Runs the checks of chapter 10 that apply without a token, on the head alone.
pub(crate) fn check(
    pipeline: &Pipeline,
    live: &LiveConfig,
    credentials: &Credentials,
    RequestHead { auth, origin }: RequestHead<'_>,
    target: SessionTarget,
) -> Result<(), HandshakeRejection> {
    let (now, address) = (clock::now(), credentials.address);
    let addresses = &pipeline.unauthenticated.addresses;
    if !live.session.is_open {
        return Err(SessionFault::Closed.into());
    }
    if auth.is_some() {
        return Err(SessionFault::Auth.into());
    }
    // [SES-4] The node MUST NOT examine the body or signature of a rate-limited request.
    if !addresses.take_request(address, now) {
        return Err(SessionFault::Rate.into());
    }
    check_audience(pipeline.iam.keys.did(), origin)?;
    check_times(origin, now)?;
    check_fields(origin)?;
    if target.has_effect() && !origin.has(LayerFlags::SIGNED) {
        return Err(SessionFault::Malformed.into());
    }
    let payer = || credentials.payer_of(pipeline.iam.is_guest(&origin.actor));
    // [SES-4] Consents and statements cost an entry each, so `grant-burst` limits both, separately.
    let is_within_rate = match target {
        SessionTarget::Consent => addresses.take_consent(address, now),
        SessionTarget::Revoke => addresses.take_statement(address, now),
        // [JRN-21] Over the quota, a renewal counts as a consent.
        SessionTarget::Renew if pipeline.ledger.over_quota(payer(), now).is_some() => {
            addresses.take_consent(address, now)
        }
        _ => true,
    };
    if is_within_rate { Ok(()) } else { Err(SessionFault::Rate.into()) }
}

/// Responds to a handshake message whose head has been checked.
pub(crate) async fn respond(
    exchange: &mut Exchange<'_, '_>,
    target: SessionTarget,
    checked: Result<(), HandshakeRejection>,
) -> Result<(), Fault> {
    let issuers = &exchange.live.issuers;
    let fetches = fetch_count(issuers);
    let mut outcome = checked.and_then(|()| process(exchange, target));
    // [ISS-16] Retry after a key refresh, so that the first token under a new key is accepted too.
    let is_outside =
        |rejection: &HandshakeRejection| matches!(rejection.fault, SessionFault::Outside(_));
    if outcome.as_ref().is_err_and(is_outside) && wait_for_fetches_since(issuers, fetches).await {
        outcome = process(exchange, target);
    }
    match outcome {
        Err(rejection) => reject(exchange, &rejection).await,
        Ok(outcome) if target.has_effect() => commit(exchange, target, outcome).await,
        Ok(outcome) => {
            admit(exchange, Ok(binding::SESSION_PATTERN))?;
            exchange.response.append_reply(Step::SERVE, outcome.reply.into()).await?;
            // [SES-3] A message without an effect is not journalled.
            exchange.response.finish_rejected(false).await
        }
    }
}

fn process(
    exchange: &Exchange<'_, '_>,
    target: SessionTarget,
) -> Result<HandshakeOutcome, HandshakeRejection> {
    let Exchange { pipeline, live, credentials, response, .. } = exchange;
    let now = clock::now();
    check_times(response.origin, now)?;
    let exporter = credentials.session_exporter.ok_or(SessionFault::Cookie)?;
    let message = HandshakeMessage {
        body: response.origin.data().map_or(&[], |body| body.as_ref()),
        signature: signature_of(response.origin),
        cookie: cookie_of(response.origin),
        actor: response.origin.actor,
    };
    let forwards = pipeline.iam.peers.all().iter().any(|peer| peer.settings.address.is_some());
    let with_peers = forwards.then(|| live.session.with_peers());
    let settings = with_peers.as_ref().unwrap_or(&live.session);
    let (sessions, issuers) = (&pipeline.iam.sessions, &live.issuers);
    let (keys, address) = (&pipeline.iam.keys.get(), credentials.address);
    let handshake = Handshake { sessions, settings, issuers, keys, exporter, address, now };
    Ok(handshake.take(target, message)?)
}

/// Journals a message that has an effect and then responds, as for a write.
async fn commit(
    exchange: &mut Exchange<'_, '_>,
    target: SessionTarget,
    outcome: HandshakeOutcome,
) -> Result<(), Fault> {
    let caller = exchange.response.origin.actor;
    let taken = match target {
        // [IDM-7] A renewal has no record. Sent again, it counts as a new one.
        SessionTarget::Renew => IdClaim::NoWrite,
        _ => exchange.claims().claim(caller, true).await,
    };
    let claimed = match taken {
        IdClaim::Claimed(claimed) => Some(claimed),
        IdClaim::NoWrite => None,
        IdClaim::Recorded(pieces)
            if exchange.response.send_recorded(&pieces, &mut exchange.share.response).await? =>
        {
            return Ok(());
        }
        IdClaim::Rejected(refusal) => return reject(exchange, &refusal.into()).await,
        IdClaim::Recorded(_) | IdClaim::Erased => {
            return reject(exchange, &erased().into()).await;
        }
    };
    let has_subject =
        outcome.grant.as_ref().is_some_and(|((_, grant), _)| *grant.subject != Subject::default());
    if !has_subject && exchange.pipeline.iam.is_guest(&caller) {
        exchange.response.set_payer(exchange.credentials.payer_of(true));
        // [JRN-27] Beyond the quota, only a small message that has an effect is journalled.
        let is_repeated = target == SessionTarget::Revoke && outcome.revoked.is_none();
        if (is_repeated || !guests::is_small(exchange.response.origin, outcome.reply.body.len()))
            && let Some(refusal) = exchange.response.over_quota()
        {
            return reject(exchange, &HandshakeRejection { fault: SessionFault::Rate, refusal })
                .await;
        }
    }
    if target == SessionTarget::Revoke {
        exchange.response.mark_urgent();
    }
    if let Some(revoked) = outcome.revoked {
        // [SES-17] The revocation is durable before the response is sent.
        match exchange.pipeline.iam.sessions.revoke(revoked).await {
            Err(error @ (JournalError::Full | JournalError::NoDescriptor)) => {
                return reject(exchange, &unrecorded(error).into()).await;
            }
            revoked => revoked?,
        }
    }
    admit(exchange, Ok(binding::SESSION_PATTERN))?;
    exchange.response.append_reply(Step::SERVE, outcome.reply.into()).await?;
    exchange.response.append_step(Step::COMMIT)?;
    // [SES-3] Journal in mode `wal` before responding, regardless of the requested mode.
    exchange.response.set_journal_mode(JournalMode::WAL);
    let recorded = match exchange.response.finish(EntryType::OUTCOME, EntryFlags(0)).await {
        Err(Fault::Journal(error @ (JournalError::Full | JournalError::NoDescriptor))) => {
            exchange.response.rewind_to_origin()?;
            return reject(exchange, &unrecorded(error).into()).await;
        }
        recorded => recorded?,
    };
    if let Some(((name, grant), offered)) = outcome.grant {
        let index = recorded.last().copied().unwrap_or_default();
        let address = exchange.credentials.address;
        let sessions = &exchange.pipeline.iam.sessions;
        sessions.activate(name, grant.clone(), offered, address, index).await?;
        // [ISS-27] A reload may have removed its provider while the consent was being journalled.
        let live = exchange.pipeline.live();
        if !grant.is_supported_by(&live.issuers) {
            sessions.revoke_all(&sessions.end_unsupported(&live.issuers)).await?;
        }
    }
    tracing::debug!(?target, persona = %caller, "session");
    if let Some(claimed) = claimed {
        claimed.settled();
    }
    exchange.response.flush().await
}

async fn reject(
    exchange: &mut Exchange<'_, '_>,
    rejection: &HandshakeRejection,
) -> Result<(), Fault> {
    tracing::debug!(reason = %rejection.fault, "session handshake rejected");
    exchange.pipeline.unauthenticated.refusals.count(Reason::Session(rejection.fault));
    admit(exchange, Err(&rejection.refusal))?;
    exchange.response.finish_rejected(false).await
}

fn admit(exchange: &mut Exchange<'_, '_>, outcome: Result<&str, &Refusal>) -> Result<(), Fault> {
    let (actor, time) = (exchange.response.actor, exchange.response.now());
    let Exchange { pipeline, credentials, .. } = exchange;
    // [SES-5] Policies do not apply here, but the layer still names the set in force.
    let policy = pipeline.iam.policies.get().policies().digest();
    let public = admit_fields(credentials, false, Digest::ZERO, policy, outcome.ok());
    let layer = Layer { public, ..Layer::new(Step::ADMIT, actor, time, entropy::salt()?) };
    let layer = match outcome {
        Ok(_) => layer,
        Err(refusal) => refusal.mark(layer),
    };
    exchange.response.append(layer)
}
