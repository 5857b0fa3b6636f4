//! Reads and verifies a peer's response to a forwarded request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_client_core::{LinkResponse, PeerLink};
use cmtp_codec::mesh::PeerSeal;
use cmtp_codec::{
    EffectFields, Fqmn, KeyList, Layer, Link, Part, ProcessVerdict, Seal, StepTaken, Verified,
    Verifier, check_process, check_resolved, check_served_process,
};
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Portion;
use cmtp_spec::{FieldIndex, JournalMode, KeyUse, LayerFlags, Opcode, Status, Step, limits};
use tokio::time::timeout;

use crate::pipeline::Pipeline;
use crate::pipeline::forward::delivery::Delivery;

/// The response to one attempt. Dropping it cancels the request.
pub(super) struct PeerResponse<'a> {
    pipeline: &'a Pipeline,
    link: Arc<PeerLink>,
    stream: LinkResponse,
    /// `None` after the final seal.
    verifier: Option<Box<Verifier>>,
    inner: Opcode,
    /// All steps so far. `None` after the first seal, because only segments can follow.
    steps: Option<Vec<StepTaken>>,
    status: Status,
    /// The first bytes since the last seal, as evidence of an unusable response.
    received: Vec<u8>,
}

/// Verified layers of the peer, and the seal or interim seal that follows them.
pub(super) struct SealedLayers {
    pub(super) layers: Vec<Layer>,
    pub(super) seal: PeerSeal,
    /// The status of the message so far.
    pub(super) status: Status,
}

/// The reason why an attempt has not settled a request.
pub(super) enum Failure {
    /// There is no link, or it broke.
    Lost,
    TimedOut,
    /// The peer rejected a write with this status, but another copy may have been executed.
    Rejected(Status),
    /// The peer is no longer one that this node calls.
    Removed,
    /// This node has ended a read.
    Ended(Refusal),
    /// The response violates the protocol.
    Unusable {
        cause: String,
        received: Bytes,
    },
}

impl<'a> PeerResponse<'a> {
    /// Sends the request of `delivery`.
    pub(super) async fn request(
        pipeline: &'a Pipeline,
        link: Arc<PeerLink>,
        delivery: &Delivery<'_>,
        is_first_write: bool,
    ) -> Result<Self, Failure> {
        let Delivery { request, layers, inner, server, .. } = delivery;
        let frames = request.frames.clone();
        let sent =
            if is_first_write { link.send_first(frames).await } else { link.send(frames).await };
        let stream = sent.map_err(|_lost| Failure::Lost)?;
        let verifier = Verifier::new(Some(*server), Some(link.keys()))
            .knowing(Arc::clone(&pipeline.peer_statements))
            .after_forward(*layers, &request.chain);
        let steps = layers.iter().map(|layer| step(layer.step, Status::NONE, layer.flags));
        Ok(Self {
            pipeline,
            link,
            stream,
            verifier: Some(Box::new(verifier)),
            inner: *inner,
            steps: Some(steps.collect()),
            status: Status::NONE,
            received: Vec::new(),
        })
    }

    /// [MSH-17] Returns the layers up to the next seal, once all of them are verified. Their
    /// memory is charged to `budget`.
    pub(super) async fn next(&mut self, budget: &mut Portion<'_>) -> Result<SealedLayers, Failure> {
        let (mut layers, mut length) = (Vec::new(), 0);
        self.received.clear();
        loop {
            let (seal, is_interim) =
                match self.stream.next_part().map_err(|it| self.unusable(it))? {
                    // Decoded layers take more memory than the bytes that are charged for them.
                    Some(Part::Link(_)) if layers.len() >= UNSEALED_LAYERS_MAX => {
                        return Err(self.unusable("too many layers have no seal"));
                    }
                    Some(Part::Link(link)) => {
                        layers.push(self.take_layer(*link).map_err(|it| self.unusable(it))?);
                        continue;
                    }
                    Some(Part::Interim(seal)) => (*seal, true),
                    Some(Part::Seal(seal)) => (*seal, false),
                    Some(_) => return Err(self.unusable("unexpected frame")),
                    None if length > UNSEALED_MAX => return Err(self.unusable("it is too large")),
                    None => {
                        let received = &mut self.received;
                        let keep = |bytes: &[u8]| {
                            length += bytes.len();
                            received
                                .extend(&bytes[..bytes.len().min(EVIDENCE_MAX - received.len())]);
                        };
                        self.stream.receive(keep).await.map_err(|_lost| Failure::Lost)?;
                        // [LIM-10] While this waits, flow control blocks the peer.
                        budget.reserve(length).await;
                        continue;
                    }
                };
            let keys = self.keys_for(&seal).await?;
            let seal = self.take_seal(seal, is_interim, &layers, keys);
            let seal = seal.map_err(|cause| self.unusable(cause))?;
            return Ok(SealedLayers { layers, seal, status: self.status });
        }
    }

    fn take_layer(&mut self, link: Link) -> Result<Layer, String> {
        let layer = link.layer().ok_or("a layer is withheld")?.clone();

        if self.pipeline.iam.keys.with(|keys| keys.has(&layer.actor)) {
            return Err("a layer claims to be this node's".into());
        }
        let misleads = [Status::TOKEN_INVALID, Status::WRONG_AUDIENCE, Status::IDENTITY_REQUIRED];
        if layer.step == Step::ADMIT && misleads.contains(&layer.status) {
            return Err(format!("the peer did not accept this node (status {})", layer.status.0));
        }
        // [PRC-8] The verifier checks this only at the final seal, which a stream may never have.
        if layer.step == Step::RESOLVE && !layer.refuses() {
            let resolved =
                layer.text(FieldIndex::RESOLVED).and_then(|it| Fqmn::parse_target(it).ok());
            let resolved = resolved.ok_or("a resolve layer has no valid target")?;
            check_resolved(self.inner, &resolved).map_err(|error| error.to_string())?;
        }
        if let Some(steps) = &mut self.steps {
            steps.push(StepTaken::from(&link));
        }
        if layer.status != Status::NONE {
            self.status = layer.status;
        }
        let verifier = self.verifier.as_mut().ok_or("a layer follows the seal")?;
        verifier.link(link).map_err(|invalid| invalid.to_string())?;
        Ok(layer)
    }

    /// Returns the peer's newest key list, after waiting briefly for one with the key of `seal`.
    async fn keys_for(&self, seal: &Seal) -> Result<Arc<Verified<KeyList>>, Failure> {
        let mut keys = self.link.keys();
        // [NKY-9] KEYS travels on another stream, and may arrive after the seal.
        if !keys.lists(KeyUse::LAYER, &seal.key) {
            let newer = timeout(KEYS_WAIT, self.link.newer_keys(keys.number)).await;
            keys = match newer {
                Ok(newer) => newer,
                Err(_elapsed) if self.link.is_open() => keys,
                Err(_elapsed) => return Err(Failure::Lost),
            };
        }
        let Pipeline { iam, ledger, .. } = self.pipeline;
        let newest =
            iam.peers.learn(ledger, Arc::clone(&keys)).await.map_err(|_full| Failure::Lost)?;
        // Whoever holds this link may have stolen keys that the newer list has replaced.
        if newest.number > self.link.keys().number { Err(Failure::Lost) } else { Ok(newest) }
    }

    fn take_seal(
        &mut self,
        seal: Seal,
        is_interim: bool,
        layers: &[Layer],
        keys: Arc<Verified<KeyList>>,
    ) -> Result<PeerSeal, String> {
        let receipt = seal.receipt.clone().ok_or("it has no receipt")?;
        if receipt.statement.mode != JournalMode::WAL && self.status < Status::BAD_REQUEST {
            return Err("the peer has not journalled it".into());
        }
        if receipt.opcode != self.inner {
            return Err("its receipt has another opcode than the inner target".into());
        }
        let sealed =
            PeerSeal { key: seal.key, hash: seal.hash, receipt, keys: KeyList::clone(&keys) };
        self.check_steps(layers, is_interim)?;
        let mut verifier = self.verifier.take().ok_or("it has two seals")?;
        verifier.renew(keys);
        if is_interim {
            verifier.interim(seal).map_err(|invalid| invalid.to_string())?;
            self.verifier = Some(verifier);
            return Ok(sealed);
        }
        // A recorded response may be sealed by a key that is marked now. The link shows that the
        // peer stands by it, so the verdict need not be `Authentic`.
        match &verifier.seal(seal).map_err(|invalid| invalid.to_string())?.process {
            ProcessVerdict::Breaks(deviation) => Err(deviation.to_string()),
            _ => Ok(sealed),
        }
    }

    /// Checks that this node's own message follows its process, however it ends after `layers`.
    fn check_steps(&mut self, layers: &[Layer], is_interim: bool) -> Result<(), String> {
        let Some(mut steps) = self.steps.take() else {
            let continues = |layer: &Layer| {
                let ends = layer.has(LayerFlags::COMPLETE) || layer.has(LayerFlags::CUT);
                layer.step == Step::SEGMENT
                    && layer.status == Status::NONE
                    && !ends
                    && EffectFields::of(layer) == EffectFields::NONE
            };
            let is_valid = !is_interim || !layers.is_empty() && layers.iter().all(continues);
            return if is_valid {
                Ok(())
            } else {
                Err("an interim seal follows no open segment".into())
            };
        };
        if is_interim {
            steps.push(step(Step::SEGMENT, Status::BAD_SERVICE_ANSWER, LayerFlags::CUT));
            check_served_process(self.inner, &steps).map_err(|error| error.to_string())?;
        }
        steps.push(step(Step::CHECK, Status::NONE, LayerFlags(0)));
        if steps.iter().filter(|it| it.step != Step::SEGMENT).count() as u64 > limits::LAYERS_MAX {
            return Err("it has too many layers".into());
        }
        // The grammar of `0xP` allows more hops than a peer may add.
        if layers.iter().any(|layer| matches!(layer.step, Step::FORWARD | Step::CHECK)) {
            return Err("the peer forwarded the request".into());
        }
        check_process(Opcode::PW, &steps).map_err(|error| error.to_string())
    }

    fn unusable(&self, cause: impl ToString) -> Failure {
        Failure::Unusable {
            cause: cause.to_string(),
            received: Bytes::copy_from_slice(&self.received),
        }
    }
}

impl SealedLayers {
    /// Whether the peer has recorded this response as the only outcome of a write.
    pub(super) fn is_final(&self) -> bool {
        let PeerSeal { receipt, hash, .. } = &self.seal;
        // The number of layers does not affect the result.
        receipt.statement.mode == JournalMode::WAL
            && receipt.entry(self.status, 0, *hash).claims_id()
    }

    /// Whether the peer does not know the outcome of a write.
    pub(super) fn is_unknown(&self) -> bool {
        self.layers.last().is_some_and(|last| last.value(FieldIndex::OUTCOME_UNKNOWN).is_some())
    }
}

impl Failure {
    /// [MSH-24] Whether another attempt may settle a write.
    pub(super) const fn is_transient(&self) -> bool {
        match self {
            Self::Lost | Self::TimedOut => true,
            Self::Rejected(status) => !matches!(*status, Status::ERASED | Status::ID_REUSED),
            Self::Removed | Self::Ended(_) | Self::Unusable { .. } => false,
        }
    }
}

const fn step(step: Step, status: Status, flags: LayerFlags) -> StepTaken {
    StepTaken { step, status, flags, effect: None }
}

/// Maximum bytes between two seals: the largest body, and room for the layers around it.
const UNSEALED_MAX: usize = limits::BODY_MAX as usize + (1 << 20);
/// Maximum layers between two seals: all other layers, and as many segments.
const UNSEALED_LAYERS_MAX: usize = 2 * limits::LAYERS_MAX as usize;
/// [MSH-19] Bytes of an unusable response that the check layer keeps.
const EVIDENCE_MAX: usize = 64 * 1024;
const KEYS_WAIT: Duration = Duration::from_secs(limits::KEYS_WAIT);
