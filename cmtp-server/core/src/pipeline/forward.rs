//! The forward step, which passes a request to a peer: `cmtp-spec/spec/34-mesh.md`.

use std::sync::Arc;
use std::time::Duration;

use cmtp_base::entropy;
use cmtp_client_core::PeerLink;
use cmtp_codec::http::DoorUser;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Field, Fqmn, Layer};
use cmtp_policy::{Readings, Subject};
use cmtp_server_store::clock;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::writes::Claimed;
use cmtp_spec::{FieldIndex, JournalMode, Opcode, Status, Step, binding, limits};

use crate::access::Iam;
use crate::access::peers::Peer;
use crate::pipeline::admit;
use crate::pipeline::admitted::Admitted;
use crate::pipeline::authorize::Targets;
use crate::pipeline::exchange::{Exchange, RETRY_AFTER};
use crate::pipeline::fault::Fault;
use crate::pipeline::forward::delivery::{Caller, Delivery, Forwarder};
use crate::pipeline::record;
use crate::telemetry::ClientSpan;

mod check;
mod delivery;
mod peer_response;
mod relay;
mod resume;

/// The peer of a request that may be forwarded now.
struct Destination {
    peer: Arc<Peer>,
    link: Arc<PeerLink>,
    vouched: Option<Field>,
}

/// Forwards a request whose admit layer is `admit`, and responds with the peer's layers.
pub(super) async fn forward(
    exchange: &mut Exchange<'_, '_>,
    mut targets: Targets<'_>,
    admit: &Layer,
    claimed: Option<Claimed>,
) -> Result<(), Fault> {
    let origin = exchange.response.origin;
    let target = ForwardedTarget::of(origin).ok_or(Fault::Internal)?;
    let destination = destination(exchange, &mut targets, &target).await;
    let destination =
        destination.and_then(|it| exchange.share.enter_route(&it.peer.route_name()).map(|()| it));
    if destination.is_err() {
        exchange.withhold_undispatched_body();
    } else if claimed.is_none() {
        exchange.begin_read()?;
    }
    let server_span = record::span(exchange);
    let start_span = || ClientSpan::start(server_span, "forward", origin, None);
    let Exchange { pipeline, live, .. } = *exchange;
    let response = &mut exchange.response;
    // [MSH-7] The forward layer MUST carry `peer`.
    let named = Field::key(FieldIndex::PEER, target.peer);
    let mut forward = response.layer(Step::FORWARD)?.with_public(named);
    let Destination { peer, link, vouched } = match destination {
        Ok(destination) => destination,
        Err(refusal) => {
            let is_write = claimed.is_some();
            drop(claimed);
            return response.finish_undispatched(forward, refusal, is_write).await;
        }
    };
    if let Some(vouched) = vouched {
        forward = forward.with_private(entropy::salt()?, vouched);
    }
    response.start_masking_if_for_api().await?;
    response.append_signed(&mut forward, live.keys.layer_key())?;
    let slot = pipeline.links.slot(&target.peer);
    let delivery = Delivery {
        request: response.dispatched(),
        layers: [origin, admit, &forward],
        inner: target.inner.opcode(),
        server: target.peer,
        caller: Some(Caller { admitted: targets.admitted, rights: targets.rights(), peer }),
    };
    let mut forwarder = Forwarder { pipeline, live, share: exchange.share, response };
    let Some(mut claimed) = claimed else {
        let span = start_span();
        forwarder.deliver_read(&delivery, link).await?;
        span.end_with(forwarder.response.status(), None);
        return Ok(());
    };
    let _open = slot.open_write();
    forwarder.response.set_journal_mode(JournalMode::WAL);
    // [MSH-21] The three layers MUST be journalled as the write's intent.
    forwarder.response.record_intent(&mut claimed).await?;
    // From here on, an error must leave the write open instead of rejecting it.
    forwarder.response.has_sent = true;
    let span = start_span();
    forwarder.deliver_write(&delivery, Some(link), claimed).await?;
    span.end_with(forwarder.response.status(), None);
    Ok(())
}

/// [HTP-44] Makes the checks that need no body and cost little. Returns the peer.
pub(super) fn check_head(
    iam: &Iam,
    admitted: &Admitted,
    target: &ForwardedTarget,
    origin: &Layer,
) -> Result<Arc<Peer>, Refusal> {
    // [MSH-6] Only the callers that the peer's settings list may speak in this node's name.
    let is_open =
        |peer: &Arc<Peer>| peer.is_open_to(&admitted.caller, &admitted.policy_caller.subject);
    let peer = iam.peers.get(&target.peer).filter(is_open).ok_or_else(|| {
        let detail = format!("{} is not a peer that you may call through this node", target.peer);
        Refusal::forbidden(detail)
    })?;
    Readings::check_destination(origin)
        .map_err(|error| Refusal::bad_request(format!("destination: {error}")))?;
    Ok(peer)
}

/// Checks that the caller may use the peer, and that the request can be sent to it now.
async fn destination(
    exchange: &Exchange<'_, '_>,
    targets: &mut Targets<'_>,
    target: &ForwardedTarget,
) -> Result<Destination, Refusal> {
    let admitted = targets.admitted;
    let (origin, subject) = (exchange.response.origin, &admitted.policy_caller.subject);
    let peer = check_head(targets.iam, admitted, target, origin)?;
    if let Some((name, _)) = exchange.secrets.iter().next() {
        let detail = format!("a request with secret headers cannot be forwarded; remove {name}");
        return Err(Refusal::bad_request(detail));
    }
    if admitted.is_door || !matches!(DoorUser::read(origin), Ok(None)) {
        return Err(Refusal::bad_request("a request with a door's user cannot be forwarded"));
    }
    // [MSH-28] A forwarder MUST authorize each target that the request reaches at the peer.
    let readings = Readings::at_peer(target, Some(origin), methods(target, origin));
    admitted.access().check_readings(&admitted.target, &readings)?;
    targets.needs.readings = Some(readings);
    let vouched = vouched_field(&peer.vouched(subject))?;

    // [MSH-8] Without a link or with too many open writes, the forward layer rejects.
    let name = &peer.settings.name;
    let unavailable = |detail| Refusal::unavailable(detail).after(RETRY_AFTER);
    let slot = exchange.pipeline.links.slot(&target.peer);
    let wait = admit::time_left(origin, clock::now())?.min(LINK_WAIT);
    let link = slot.link(exchange.live.keys.list().number, wait).await;
    let link = link.filter(|_| !peer.replaced.is_cancelled());
    let link =
        link.ok_or_else(|| unavailable(format!("this node has no link to the peer {name}")))?;
    if target.inner.is_write() && slot.open_writes() >= limits::FORWARDS_MAX {
        return Err(unavailable(format!("too many writes to the peer {name} are open")));
    }
    let body_max = link.settings().body_max;
    if origin.data().is_some_and(|body| body.len() as u64 > body_max) {
        let detail = format!("the peer {name} accepts bodies of up to {body_max} bytes");
        return Err(Refusal::new(Status::BODY_TOO_LARGE, detail));
    }
    // The caller's rights may have ended during the wait.
    targets.rights().check(clock::now())?;
    Ok(Destination { peer, link, vouched })
}

/// Returns the targets of the methods that a request calls, if it is for a contract.
fn methods(target: &ForwardedTarget, origin: &Layer) -> Vec<Fqmn> {
    let call = || {
        let request = cmtp_contract::Request::read(
            &target.inner,
            origin.text(FieldIndex::ARGS),
            origin.data(),
        )
        .ok()?;
        request.authorized_as(&request.contract).ok()
    };
    matches!(target.inner.opcode(), Opcode::A | Opcode::AW).then(call).flatten().unwrap_or_default()
}

/// [MSH-7] Returns the field that attests `subject`, unless that is empty.
fn vouched_field(subject: &Subject) -> Result<Option<Field>, Refusal> {
    if *subject == Subject::default() {
        return Ok(None);
    }
    let field =
        serde_json::to_vec(subject).ok().and_then(|it| Field::new(binding::VOUCHED, it).ok());
    let detail = "the groups and attributes to attest are too long";
    field.map(Some).ok_or_else(|| Refusal::new(Status::FIELDS_TOO_LARGE, detail))
}

/// Maximum time that a request waits while the node connects: as long as one attempt can take.
const LINK_WAIT: Duration = Duration::from_secs(6);
