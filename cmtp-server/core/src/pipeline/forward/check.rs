//! The check step, which ends a forwarded message.

use cmtp_base::entropy;
use cmtp_codec::mesh::PeerSeal;
use cmtp_codec::{Field, Layer};
use cmtp_server_store::refusal::{Refusal, mark_cut_write, mark_dispatched};
use cmtp_server_store::writes::Claimed;
use cmtp_spec::{EntryFlags, EntryType, FieldIndex, LayerFlags, Status, Step};

use crate::config::Withheld;
use crate::pipeline::fault::Fault;
use crate::pipeline::forward::peer_response::{Failure, SealedLayers};
use crate::pipeline::response::ResponseBuilder;
use crate::pipeline::withhold::is_no_secret_header;

/// The effect of a forwarded write, as far as the forwarder knows.
#[derive(Clone, Copy)]
pub(super) enum WriteEffect {
    /// The peer's response is the only outcome.
    Final,
    Unknown,
    /// The write had no effect, and the caller may send it again.
    None,
}

/// Appends the peer's last layers and a check layer, and seals the message.
pub(super) async fn close_answered(
    response: &mut ResponseBuilder<'_>,
    SealedLayers { layers, seal, .. }: SealedLayers,
    write: Option<(Claimed, WriteEffect)>,
) -> Result<(), Fault> {
    let is_streamed = layers.iter().any(|layer| layer.step == Step::SEGMENT);
    let is_cut = layers.iter().any(|layer| layer.has(LayerFlags::CUT));
    append_peer_layers(response, layers).await?;
    // [MSH-18] The check layer has status 0, so the peer's status stands.
    let mut check = seal.add_to(response.layer(Step::CHECK)?);
    match write.as_ref().map(|(_, effect)| effect) {
        Some(WriteEffect::Unknown) => check.public.push(Field::flag(FieldIndex::OUTCOME_UNKNOWN)),
        Some(WriteEffect::None) => check.public.push(Field::flag(FieldIndex::NO_EFFECT)),
        Some(WriteEffect::Final) | None => {}
    }
    let ending = Ending { is_streamed, is_cut };
    finish_checked(response, &check, ending, write.map(|(claimed, _)| claimed)).await
}

/// Appends verified layers of the peer.
pub(super) async fn append_peer_layers(
    response: &mut ResponseBuilder<'_>,
    layers: Vec<Layer>,
) -> Result<(), Fault> {
    // [MSH-29] The journal's copy MUST withhold the secret headers of a service's response.
    let is_dispatched = layers.iter().any(|layer| layer.step == Step::DISPATCH);
    let serve = layers.iter().find(|layer| layer.step == Step::SERVE);
    let secrets = is_dispatched && serve.is_some_and(|it| !it.fields().all(is_no_secret_header));
    response.withhold(Withheld { secrets, ..Withheld::default() });
    for layer in layers {
        response.append_large(layer).await?;
    }
    Ok(())
}

/// [MSH-19] Seals a message that has no layer of the peer.
pub(super) async fn close_unanswered(
    response: &mut ResponseBuilder<'_>,
    failure: Failure,
    claimed: Option<Claimed>,
) -> Result<(), Fault> {
    let refusal = failure.refusal();
    response.reject(Step::ADMIT, &refusal)?;
    let check = response.layer(Step::CHECK)?;
    let mut check = match claimed {
        Some(_) => mark_dispatched(check, &refusal),
        None => refusal.mark(check),
    };
    if let Failure::Unusable { received, .. } = failure {
        check = check.with_body(entropy::salt()?, received);
    }
    finish_checked(response, &check, Ending { is_streamed: false, is_cut: false }, claimed).await
}

/// [MSH-20] Seals a stream that ends after `seal`, the peer's last interim seal.
pub(super) async fn close_cut(
    response: &mut ResponseBuilder<'_>,
    seal: &PeerSeal,
    why: &str,
    claimed: Option<Claimed>,
) -> Result<(), Fault> {
    let segment = response.layer(Step::SEGMENT)?;
    let mut check = seal.add_to(response.layer(Step::CHECK)?);
    let segment = if claimed.is_some() {
        check.public.push(Field::flag(FieldIndex::OUTCOME_UNKNOWN));
        mark_cut_write(segment, why).0
    } else {
        let why = Field::bytes(FieldIndex::DETAIL, why.to_owned());
        segment.with_flag(LayerFlags::CUT).with_public(why)
    };
    response.append(segment)?;
    finish_checked(response, &check, Ending { is_streamed: true, is_cut: true }, claimed).await
}

async fn finish_checked(
    response: &mut ResponseBuilder<'_>,
    check: &Layer,
    Ending { is_streamed, is_cut }: Ending,
    claimed: Option<Claimed>,
) -> Result<(), Fault> {
    response.append(check.clone())?;
    let flags = [
        (is_cut, EntryFlags::CUT),
        (check.value(FieldIndex::OUTCOME_UNKNOWN).is_some(), EntryFlags::OUTCOME_UNKNOWN),
        (check.value(FieldIndex::NO_EFFECT).is_some(), EntryFlags::NO_EFFECT),
    ];
    let flags = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag.0).sum();
    let entry_type = match claimed {
        Some(_) => EntryType::OUTCOME,
        None if is_streamed || response.status() < Status::BAD_REQUEST => EntryType::EXCHANGE,
        None => EntryType::REFUSAL,
    };
    response.finish(entry_type, EntryFlags(flags)).await?;
    if let Some(claimed) = claimed {
        claimed.settled();
    }
    response.flush().await
}

/// The way that a response ends.
struct Ending {
    is_streamed: bool,
    is_cut: bool,
}

impl Failure {
    /// Returns the error that replaces the peer's response.
    pub(super) fn refusal(&self) -> Refusal {
        match self {
            Self::Lost => {
                Refusal::bad_response("the link to the peer was lost before it responded")
            }
            Self::TimedOut => {
                Refusal::new(Status::DEADLINE_EXCEEDED, "the peer did not respond in time")
            }
            Self::Rejected(status) => Refusal::bad_response(format!(
                "the peer responded with {}, which does not tell whether it has executed this write",
                status.0
            )),
            Self::Removed => Refusal::bad_response("the peer was removed before it responded"),
            Self::Ended(refusal) => refusal.clone(),
            Self::Unusable { cause, .. } => {
                Refusal::bad_response(format!("the peer's response is unusable: {cause}"))
            }
        }
    }
}
