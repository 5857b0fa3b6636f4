//! Serves a request that a peer forwarded: `cmtp-spec/spec/34-mesh.md`.

use std::time::Instant;

use cmtp_codec::http::Secrets;
use cmtp_codec::mesh::{FORWARDED_LAYERS, ForwardedTarget};
use cmtp_codec::{DecodeErrorKind, Fqmn, Layer};
use cmtp_server_store::clock;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, LayerFlags, Status, Step};

use crate::pipeline::Pipeline;
use crate::pipeline::admit::forwarded::ForwardedRequest;
use crate::pipeline::admit::{self, Admission};
use crate::pipeline::budget::RequestBudget;
use crate::pipeline::claim::{IdClaim, erased};
use crate::pipeline::credentials::Credentials;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::outlet::Outlet;
use crate::pipeline::record;
use crate::pipeline::response::ResponseBuilder;
use crate::pipeline::screen::exposed_token;
use crate::pipeline::signatures::SignatureCheck;
use crate::telemetry::AccessRecord;

impl Pipeline {
    /// Responds to the three layers that arrived on a link.
    pub(crate) async fn respond_to_peer<'a>(
        &'a self,
        live: &'a LiveConfig,
        credentials: &'a Credentials,
        share: &'a mut RequestBudget<'_>,
        layers: &'a [Layer; FORWARDED_LAYERS],
        is_first_attempt: bool,
        outlet: Outlet<'a>,
    ) -> Result<(), Fault> {
        let target = self.iam.keys.with(|keys| inner_target(keys, layers));
        let target = target.ok_or(DecodeErrorKind::Unexpected)?;
        let [origin, admit, forward] = layers;
        let mut response = ResponseBuilder::new(&self.ledger, live, outlet, credentials, origin);
        response.begin(SignatureCheck::Queued).await?;
        response.begin_served([admit, forward], target.opcode())?;
        let (secrets, started) = (&Secrets::default(), Instant::now());
        let mut exchange = Exchange {
            pipeline: self,
            live,
            credentials,
            share,
            secrets,
            is_first_attempt,
            input: None,
            listener_client: None,
            started,
            has_dispatched: false,
            record: AccessRecord::default(),
            response,
        };
        record::start(&mut exchange);
        serve_peer(&mut exchange, ForwardedRequest { origin, admit, forward, target: &target })
            .await
    }
}

async fn serve_peer(
    exchange: &mut Exchange<'_, '_>,
    request: ForwardedRequest<'_>,
) -> Result<(), Fault> {
    let Pipeline { iam, ledger, traffic, .. } = exchange.pipeline;
    let (mut claim, mut rejection, mut is_erased) = (None, None, false);
    // [MSH-10] Only the node that the caller addressed may forward the request.
    if request.origin.key(FieldIndex::AUDIENCE) != exchange.credentials.peer {
        let detail = "the caller addressed this request to a node other than yours";
        rejection = Some(Refusal::new(Status::WRONG_AUDIENCE, detail));
    } else if request.target.is_write() {
        // Dropped records may be restored during the lookup, so this is checked on both sides.
        let was_known = exchange.claims().check_lost();
        // [MSH-22] The lookup MUST come before any other check.
        match exchange.claims().claim(request.origin.actor, false).await {
            IdClaim::Recorded(pieces) => {
                if exchange.response.send_recorded(&pieces, &mut exchange.share.response).await? {
                    record::finish(exchange, None, None);
                    return Ok(());
                }
                is_erased = true;
            }
            IdClaim::Erased => is_erased = true,
            IdClaim::Rejected(refusal) => rejection = Some(refusal),
            IdClaim::Claimed(claimed) => {
                let is_known = admit::check_id_time(request.origin, clock::now());
                rejection =
                    is_known.and(was_known).and_then(|()| exchange.claims().check_lost()).err();
                claim = rejection.is_none().then_some(claimed);
            }
            IdClaim::NoWrite => {}
        }
    }
    let now = clock::now();
    let mut admission = Admission::of_forwarded(iam, exchange.credentials, request, rejection, now);
    // [MSH-13] The payer of a link is the peer.
    let peer = exchange.credentials.peer.and_then(|did| iam.peers.get(&did));
    exchange.credentials.payer.set_daily_max(peer.and_then(|peer| peer.settings.journal_max));
    let live = exchange.live;
    let route = live.issuers.has_bearers().then(|| live.routes.find(request.target)).flatten();
    // A request that is rejected anyway keeps its reason.
    let exposed = exposed_token(live, route, &admission, request.origin)
        .map(|refusal| admission.outcome.as_ref().err().cloned().unwrap_or(refusal));
    // [ERA-5] Erased content must not enter the journal again.
    let unrecorded = is_erased.then(erased).or(exposed);
    if let Some(refusal) = unrecorded.or_else(|| exchange.response.over_quota()) {
        return exchange.respond(&mut admission, Some(refusal)).await;
    }
    admission.acquire_slot(traffic, iam, exchange.share);
    let Some(mut claimed) = claim else { return exchange.execute(&mut admission, None).await };

    // [MSH-23] A rejection claims the id too, so the id must be held until that is journalled.
    // The steps would release it earlier, and get a claim that holds nothing.
    exchange.response.claim_id_on_rejection();
    let result = exchange.execute(&mut admission, Some(ledger.writes.unrecorded())).await;
    if let Some(intent) = exchange.response.open_intent() {
        claimed.dispatched(vec![intent]);
    }
    result
}

/// [MSH-9] Returns the inner target, if `layers` are a forwarded request for the node with `keys`.
fn inner_target(keys: &NodeKeys, layers: &[Layer; FORWARDED_LAYERS]) -> Option<Fqmn> {
    let [origin, admit, forward] = layers;
    let (target, own) = (ForwardedTarget::of(origin)?, keys.public());
    let is_valid = (admit.step, forward.step) == (Step::ADMIT, Step::FORWARD)
        && layers.iter().all(|layer| layer.status == Status::NONE)
        && origin.has(LayerFlags::SIGNED)
        && forward.has(LayerFlags::SIGNED)
        // The peer's admit layer is unsigned. In this node's name, it would spoil this node's audit.
        && !keys.has(&admit.actor)
        && target.peer == own
        && forward.key(FieldIndex::PEER) == Some(own);
    is_valid.then_some(target.inner)
}
