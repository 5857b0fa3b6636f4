//! Builds, journals, seals and sends the response to one request.

mod buffer;
mod group;
mod large;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cmtp_base::entropy;
use cmtp_client_core::in_process::{JournalIndex, SealedPart, TraceParent};
use cmtp_codec::http::{ApiName, Secrets};
use cmtp_codec::inner_calls;
use cmtp_codec::input::SignedPiece;
use cmtp_codec::journal::{Hidden, RecordError};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{
    Chain, Digest, Field, Fqmn, Frame, Layer, Link, Name, PublicKey, Receipt, Seal, SigningKey,
    values,
};
use cmtp_server_store::clock;
use cmtp_server_store::journal::{Draft, JournalError, ReadError, Recorded};
use cmtp_server_store::ledger::Ledger;
use cmtp_server_store::quota::Payer;
use cmtp_server_store::refusal::{Refusal, mark_dispatched};
use cmtp_server_store::share::offload::Offload;
use cmtp_server_store::share::pool::Portion;
use cmtp_server_store::writes::Claimed;
use cmtp_spec::{
    BusAuth, EntryFlags, EntryType, FieldClass, FieldIndex, JournalMode, LayerFlags, Opcode, Retry,
    Status, Step, binding,
};
use cmtp_view::{BodyText, Masker};

pub(super) use self::group::SegmentGroup;
use crate::config::Withheld;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::fault::Fault;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::mask::Masking;
use crate::pipeline::outlet::Outlet;
use crate::pipeline::parents::{Child, OpenParent, ParentCall, Parents};
use crate::pipeline::receipt::UnrecordedEntry;
use crate::pipeline::response::buffer::{MessageBuffer, Unsent};
use crate::pipeline::response::large::LargeResponse;
use crate::pipeline::signatures::{SignatureCheck, SignatureQueue};
use crate::service::order::BatchSlot;
use crate::service::plan::Bodies;
use crate::service::{Dispatched, Reply};

/// A response under construction, and its progress to the journal and to the caller.
pub(crate) struct ResponseBuilder<'a> {
    ledger: &'a Ledger,
    pub(crate) outlet: Outlet<'a>,
    pub(crate) origin: &'a Layer,
    origin_hash: Digest,
    /// Set if a peer forwarded the request.
    served: Option<PeerLayers<'a>>,
    opcode: Opcode,
    message_id: [u8; 16],
    message: MessageBuffer,
    /// They precede the first layer on the stream, and are never journalled.
    secrets: Secrets,
    /// The key that opens the boxes of masked parts.
    box_owner: PublicKey,
    /// The secret headers of a request that will be journalled.
    request_secrets: Option<&'a Secrets>,
    /// Whether part of the response may have reached the caller, and so cannot be withdrawn.
    pub(crate) has_sent: bool,
    /// Whether the request has got a dispatch layer.
    pub(super) is_dispatched: bool,
    /// The account that journal entries are charged to.
    payer: &'a Payer,
    offload: &'a Offload,
    signatures: &'a SignatureQueue,
    mode: JournalMode,
    is_urgent: bool,
    /// Whether the response gets no entry, whatever `mode` says.
    skips_journal: bool,
    /// The actor of the node's layers: the layer key at the start of the exchange, or of the last
    /// seal.
    pub(crate) actor: PublicKey,
    /// The indexes of the message's journal entries so far.
    pieces: Vec<u64>,
    /// A journal entry of the message, once it has one.
    pub(super) entry: Option<JournalIndex>,
    /// The slot in a shared commit, for an ordered write that has been decided.
    place: Option<BatchSlot>,
    time: u64,
    /// Set for an inner call.
    child: Option<&'a Child>,
    /// Set once the service may make inner calls.
    pub(super) parent: Option<Box<OpenParent>>,
    large: Option<Box<LargeResponse>>,
}

/// The peer's part of a forwarded request.
struct PeerLayers<'a> {
    /// The admit and forward layers.
    layers: [&'a Layer; 2],
    /// The hash of the forward layer.
    head: Digest,
    /// Whether a rejection claims the id.
    holds_id: bool,
}

impl<'a> ResponseBuilder<'a> {
    /// Creates an empty response. Call [`ResponseBuilder::begin`] next.
    #[inline]
    pub(crate) fn new(
        ledger: &'a Ledger,
        live: &LiveConfig,
        outlet: Outlet<'a>,
        credentials: &'a Credentials,
        origin: &'a Layer,
    ) -> Self {
        Self {
            ledger,
            message: MessageBuffer::new(origin, outlet.in_node().is_some()),
            outlet,
            origin_hash: Digest::ZERO,
            served: None,
            opcode: Opcode::of_target(origin.text(FieldIndex::TARGET).unwrap_or_default()),
            message_id: origin.fixed(FieldIndex::MESSAGE_ID).unwrap_or_default(),
            secrets: Secrets::default(),
            box_owner: live.config.fleet.as_ref().map_or_else(|| live.keys.public(), |it| it.id),
            request_secrets: None,
            has_sent: false,
            is_dispatched: false,
            payer: &credentials.payer,
            offload: &credentials.account.offload,
            signatures: &credentials.signatures,
            mode: live.journal_mode.max(requested_mode(origin)),
            is_urgent: false,
            skips_journal: false,
            actor: live.keys.layer_key().public(),
            pieces: Vec::new(),
            entry: None,
            place: None,
            time: 0,
            child: credentials.child.as_ref(),
            parent: None,
            large: None,
            origin,
        }
    }

    /// Charges the entries to `payer` instead of the connection.
    pub(super) const fn set_payer(&mut self, payer: &'a Payer) {
        self.payer = payer;
    }

    /// Adds the origin as layer 0 and verifies its signature. Returns whether that may have waited
    /// for another thread.
    pub(super) async fn begin(&mut self, check: SignatureCheck) -> Result<bool, Fault> {
        let bytes = self.origin.data().map_or(0, Bytes::len);
        let is_verified = check != SignatureCheck::Skip;
        if Offload::is_for(bytes) {
            let origin = self.origin.clone();
            let begin = move |message: &mut MessageBuffer| message.begin(&origin, is_verified);
            self.origin_hash = self.message.offload(self.offload, bytes, begin).await?;
            return Ok(true);
        }
        let is_queued = check == SignatureCheck::Queued && self.origin.has(LayerFlags::SIGNED);
        self.origin_hash = self.message.begin(self.origin, is_verified && !is_queued)?;
        if is_queued {
            // [ADM-9] Nothing acts on the request until this returns.
            self.signatures.verify(self.origin, self.origin_hash).await?;
        }
        Ok(is_queued)
    }

    /// Adds an origin that the node itself has made. `chain` holds only that layer.
    pub(super) fn begin_own(&mut self, chain: &Chain) {
        debug_assert_eq!(Chain::default().push_layer(self.origin), Ok(chain.head()));
        self.message.begin_own(self.origin, chain);
        self.origin_hash = chain.head();
    }

    /// Adds the admit and forward layers of a peer after [`ResponseBuilder::begin`].
    ///
    /// [MSH-15] The entries MUST have the opcode `inner`, and be journalled in mode `wal`.
    pub(crate) fn begin_served(
        &mut self,
        layers: [&'a Layer; 2],
        inner: Opcode,
    ) -> Result<(), Fault> {
        for layer in layers {
            self.message.begin(layer, true)?;
        }
        self.served = Some(PeerLayers { layers, head: self.message.chain.head(), holds_id: false });
        (self.opcode, self.mode) = (inner, JournalMode::WAL);
        Ok(())
    }

    /// Continues a forwarded write whose layers, `chain`, are journalled as entry `intent`.
    pub(crate) fn resume(&mut self, chain: Chain, intent: u64) {
        self.time = chain.core().map_or(0, |core| core.time);
        self.actor = self.ledger.journal.signing().layer_key().public();
        (self.message.chain, self.pieces, self.mode) = (chain, vec![intent], JournalMode::WAL);
        self.message.first_unrecorded = chain.length();
        // The intent has the whole request, so only the response is masked.
        let is_for_api =
            ForwardedTarget::of(self.origin).is_some_and(|it| it.inner.opcode() == Opcode::SW);
        let masks = is_for_api && self.ledger.journal.takes_masked();
        self.message.masking =
            masks.then(|| Box::new(Masking::new(self.box_owner, true, Masker::default())));
    }

    /// [MSH-23] Makes a rejection of this forwarded write final, unless a retry may succeed later.
    pub(crate) fn claim_id_on_rejection(&mut self) {
        self.served.iter_mut().for_each(|served| served.holds_id = true);
    }

    /// Returns the entry of the write's intent, if that has no outcome in the journal.
    pub(crate) fn open_intent(&self) -> Option<u64> {
        self.pieces.first().copied()
    }

    /// Returns the hash that tells a retry from another request: L_0, or that of a peer's forward layer.
    pub(crate) fn request_hash(&self) -> Digest {
        self.served.as_ref().map_or(self.origin_hash, |served| served.head)
    }

    /// Returns L_0, the hash of the origin.
    pub(crate) const fn origin_hash(&self) -> Digest {
        self.origin_hash
    }

    pub(crate) const fn message_id(&self) -> [u8; 16] {
        self.message_id
    }

    pub(crate) const fn opcode(&self) -> Opcode {
        self.opcode
    }

    /// Returns the status so far.
    pub(crate) const fn status(&self) -> Status {
        self.message.status
    }

    /// [JRN-21] Returns a rejection if the caller's network has used up its journal quota.
    pub(crate) fn over_quota(&self) -> Option<Refusal> {
        self.ledger.over_quota(self.payer, clock::now())
    }

    /// [JRN-27] Keeps a request to the log out of the journal. Returns `false` if the caller asks for an
    /// entry, or sends a message for the node to sign.
    pub(super) fn try_skip_journal(&mut self) -> bool {
        self.skips_journal = requested_mode(self.origin) == JournalMode::NONE
            && self.origin.data().is_none_or(Bytes::is_empty);
        self.skips_journal
    }

    /// Returns the reason that the journal could not accept this exchange now, if there is one.
    pub(crate) fn shortage(&self) -> Option<JournalError> {
        let shortage = self.ledger.journal.condition().shortage();
        if self.mode == JournalMode::NONE { None } else { shortage }
    }

    /// [JRN-3] Sets the route's journal mode. The caller can raise the mode but not lower it.
    pub(crate) fn set_journal_mode(&mut self, route: JournalMode) {
        if self.served.is_none() {
            self.mode = route.max(requested_mode(self.origin));
        }
    }

    /// Sets what the journal keeps of the bodies from now on.
    pub(crate) fn keep_bodies(&mut self, bodies: Bodies) {
        match bodies {
            Bodies::Whole => {}
            Bodies::Hashes => self.message.withhold_bodies(),
            // A forwarder has journalled the body already.
            Bodies::AllHashes if self.served.is_some() => self.message.withhold_bodies(),
            Bodies::AllHashes => self.message.withhold_all_bodies(self.origin),
            Bodies::HashesAbove(bytes) => self.message.allowance = Some(bytes),
        }
    }

    /// [WHD-2] Keeps `sides` out of the journal too. None of their layers may be journalled yet.
    pub(super) fn withhold(&mut self, sides: Withheld) {
        self.message.withheld = self.message.withheld | sides;
    }

    /// Notes that no service or peer gets the request. Call this before [`Self::start_masking`].
    pub(super) const fn mark_rejected(&mut self) {
        self.message.is_rejected = true;
    }

    /// Sets the request's secret headers, which its response may repeat.
    pub(super) const fn set_request_secrets(&mut self, secrets: &'a Secrets) {
        self.request_secrets = Some(secrets);
    }

    /// [WHD-6] Masks the request and all later layers. Call this just before the layer that dispatches, forwards or
    /// rejects the request, when the journal's share of its body is decided.
    pub(crate) async fn start_masking(&mut self) -> Result<(), Fault> {
        if self.message.withheld.keeps_secrets || !self.ledger.journal.takes_masked() {
            return Ok(());
        }
        let is_forwarder = ForwardedTarget::is_opcode(self.opcode);
        let masker = match self.child {
            Some(child) => child.parents_masker().for_inner_call(self.request_secrets),
            None => Masker::new(self.request_secrets),
        };
        let masking = Box::new(Masking::new(self.box_owner, is_forwarder, masker));
        let bytes = masking_cost(self.origin);
        if !self.offloads(bytes) {
            return self.message.start_masking(masking, self.origin);
        }
        let origin = self.origin.clone();
        let start = move |message: &mut MessageBuffer| message.start_masking(masking, &origin);
        self.message.offload(self.offload, bytes, start).await
    }

    /// Like [`Self::start_masking`], for a request that may be for a service in the node. Audits need the bodies
    /// of contract calls, and of the node's other families.
    pub(crate) async fn start_masking_if_for_api(&mut self) -> Result<(), Fault> {
        let forwarded = ForwardedTarget::of(self.origin).map(|it| it.inner.opcode());
        match forwarded.unwrap_or(self.opcode) {
            Opcode::S | Opcode::SW => self.start_masking().await,
            _ => Ok(()),
        }
    }

    /// [EXP-3] Keeps the stored message in a request for an export out of the journal, also if it is rejected.
    pub(super) fn withhold_embedded_message(&mut self) {
        if self.origin.data().is_some()
            && self.origin.text(FieldIndex::TARGET) == Some(binding::LOG_PROOF)
        {
            self.keep_bodies(Bodies::AllHashes);
        }
    }

    /// Takes the secret headers of an outcome, and the commit slot and time of a decided write.
    pub(crate) fn set_outcome(&mut self, secrets: Secrets, decided: Option<(BatchSlot, u64)>) {
        // A link carries no SECRETS.
        if self.served.is_none() {
            self.secrets = secrets;
        }
        if let Some((place, time)) = decided {
            (self.place, self.time) = (Some(place), time);
        }
    }

    /// [JRN-20] Lets the response use the disk space that is reserved for urgent entries.
    pub(crate) const fn mark_urgent(&mut self) {
        self.is_urgent = true;
    }

    /// [PRC-7] Returns the time for the next layer, which never decreases within a message.
    ///
    /// Once a write is decided, this is the time of the decision.
    pub(crate) fn now(&mut self) -> u64 {
        if self.place.is_none() {
            self.time = self.time.max(clock::now());
        }
        self.time
    }

    pub(crate) fn layer(&mut self, step: Step) -> Result<Layer, Fault> {
        let layer = Layer::new(step, self.actor, self.now(), entropy::salt()?);
        // [INR-17] Only the last serve layer or segment is made after the inner calls have ended.
        if let Some(parent) = &self.parent
            && matches!(step, Step::SERVE | Step::SEGMENT)
            && let Some(list) = parent.list()
        {
            return Ok(layer.with_public(list));
        }
        Ok(layer)
    }

    /// Lets the service of `target` make inner calls. The dispatch layer must be the last one.
    pub(super) fn open_parent(
        &mut self,
        parents: &Parents,
        target: &Fqmn,
        caller: String,
        deadline: u64,
        span: Option<TraceParent>,
    ) -> Result<(), Fault> {
        let api = ApiName::in_target(target.target()).ok_or(Fault::Internal)?.to_owned();
        let dispatch = self.message.chain.head();
        // A path in `keep-secrets` has no masker, but passes on the secrets of its ancestors.
        let masker = self.message.masking.as_ref().map(|it| &it.masker);
        let masker = masker.or(self.child.map(Child::parents_masker));
        self.parent = Some(parents.open(ParentCall {
            masker: masker.map(|it| it.for_inner_call(None)).unwrap_or_default(),
            name: inner_calls::Parent { api, message_id: self.message_id, dispatch },
            child: self.child,
            caller,
            payer: self.payer,
            is_write: target.is_write(),
            withholds: self.message.withheld.request || self.message.withheld.response,
            deadline,
            span,
        })?);
        Ok(())
    }

    pub(crate) fn append(&mut self, layer: Layer) -> Result<(), Fault> {
        self.message.append(layer)
    }

    /// Signs and appends one of the node's own layers.
    pub(crate) fn append_signed(
        &mut self,
        layer: &mut Layer,
        key: &SigningKey,
    ) -> Result<(), Fault> {
        self.message.append_signed(layer, key)
    }

    /// Appends a layer that needs no verification, on another thread if its body is large.
    pub(crate) async fn append_large(&mut self, layer: Layer) -> Result<(), Fault> {
        let bytes = masking_cost(&layer);
        if !self.offloads(bytes) {
            return self.append(layer);
        }
        self.message.offload(self.offload, bytes, move |message| message.append(layer)).await
    }

    pub(crate) fn append_step(&mut self, step: Step) -> Result<(), Fault> {
        let layer = self.layer(step)?;
        self.append(layer)
    }

    pub(crate) fn append_resolved(&mut self, resolved: &Fqmn) -> Result<(), Fault> {
        let field = Field::bytes(FieldIndex::RESOLVED, resolved.target().to_owned());
        let layer = self.layer(Step::RESOLVE)?.with_public(field);
        self.append(layer)
    }

    /// [NAT-1] Appends a dispatch layer with `subject`, `deadline`, `head` and `bus-auth`.
    pub(crate) fn append_dispatch(
        &mut self,
        subject: &str,
        now: u64,
        time_left: Duration,
        bus_auth: BusAuth,
        literals: impl Iterator<Item = Field>,
    ) -> Result<(), Fault> {
        self.is_dispatched = true;
        let deadline = now.saturating_add(clock::micros(time_left));
        let mut layer = Layer::new(Step::DISPATCH, self.actor, now, entropy::salt()?);
        let own = [
            Field::bytes(FieldIndex::SUBJECT, subject.to_owned()),
            Field::number(FieldIndex::DEADLINE, deadline),
            Field::digest(FieldIndex::HEAD, self.message.chain.head()),
            Field::octet(FieldIndex::BUS_AUTH, bus_auth.0),
        ];
        layer.public = literals.chain(own).collect();
        self.append(layer)
    }

    /// Returns the message for a layered service.
    ///
    /// Call this after the dispatch layer is appended and before it is journalled.
    pub(crate) fn dispatched(&self) -> Dispatched {
        self.message.dispatched()
    }

    /// Appends the service's reply. A reply that is not a valid layer leaves the chain unchanged.
    pub(crate) async fn append_reply(&mut self, step: Step, reply: Reply) -> Result<(), Fault> {
        if let Some(served) = reply.served {
            return self.message.append_served(*served);
        }
        let layer = self.layer_of(step, reply)?;
        self.append_large(layer).await
    }

    fn layer_of(&mut self, step: Step, reply: Reply) -> Result<Layer, Fault> {
        let mut layer = self.layer(step)?.with_status(reply.status);
        layer.private.reserve(reply.fields.len());
        let has_values = reply.fields.iter().any(values::is_value_field);
        for field in reply.fields {
            layer = match Name::default_class(&field.name) {
                FieldClass::Public if !(has_values && values::may_reveal_body(&field)) => {
                    layer.with_public(field)
                }
                _ => layer.with_private(entropy::salt()?, field),
            };
        }
        if let Some(body) = reply.body {
            layer = layer.with_body(entropy::salt()?, body);
        }
        Ok(layer)
    }

    /// Whether to process `bytes` bytes on another thread.
    ///
    /// A decided write never queues for one, because other writes are waiting for it.
    const fn offloads(&self, bytes: usize) -> bool {
        Offload::is_for(bytes) && self.place.is_none()
    }

    pub(crate) fn reject(&mut self, step: Step, refusal: &Refusal) -> Result<(), Fault> {
        let layer = self.layer(step)?;
        self.append(refusal.mark(layer))
    }

    /// [PRC-6] Rejects a write at or after dispatch, and reports whether it may have had an effect.
    pub(crate) fn reject_dispatched(&mut self, refusal: &Refusal) -> Result<(), Fault> {
        let layer = self.layer(Step::SERVE)?;
        self.append(mark_dispatched(layer, refusal))
    }

    /// Discards the layers after the dispatch layer. Returns `false` if no intent was journalled.
    pub(crate) fn rewind_to_dispatch(&mut self) -> bool {
        self.secrets = Secrets::default();
        self.message.rewind_to_dispatch()
    }

    /// Discards all layers that the node appended.
    pub(crate) fn rewind_to_origin(&mut self) -> Result<(), Fault> {
        self.message.rewind_to_origin(self.origin);
        for layer in self.served.iter().flat_map(|served| served.layers) {
            self.message.begin(layer, false)?;
        }
        Ok(())
    }

    /// Journals the intent to dispatch a write.
    pub(crate) async fn record_intent(&mut self, write: &mut Claimed) -> Result<(), Fault> {
        let head = self.message.chain.head();
        self.record(EntryType::INTENT, EntryFlags(0), head, None).await?;
        self.message.intent_recorded();
        write.dispatched(vec![*self.pieces.last().ok_or(Fault::Internal)?]);
        Ok(())
    }

    /// Appends the layer of a piece. The journal gets its bytes only if `is_stored`.
    pub(crate) fn append_input(
        &mut self,
        piece: &SignedPiece,
        is_stored: bool,
    ) -> Result<(), Fault> {
        let layer = piece.layer(self.actor, self.now(), entropy::salt()?);
        self.message.append_input(layer, is_stored.then(|| piece.body()))
    }

    /// Journals the layers since the last seal, and sends them with an interim seal.
    pub(crate) async fn finish_segment(&mut self) -> Result<(), Fault> {
        self.seal_segment().await?;
        self.flush().await
    }

    /// Journals the layers since the last seal. The next flush sends their interim seal.
    pub(crate) async fn seal_segment(&mut self) -> Result<(), Fault> {
        let seal = self.sealed(EntryType::SEGMENT, EntryFlags(0), Chain::interim_seal).await?;
        // [NKY-6] The actor changes only after a seal covers the layers so far.
        self.actor = seal.key;
        self.message.append_seal(seal, false);
        Ok(())
    }

    /// Seals and sends a rejection that occurred before any effect.
    pub(crate) async fn finish_rejected(&mut self, token_accepted: bool) -> Result<(), Fault> {
        if token_accepted {
            self.finish(EntryType::REFUSAL, EntryFlags(0)).await?;
        } else {
            // [ADM-11] A rejection without an accepted token has the SEAL item `unlogged` and no
            // R0.
            let key = self.ledger.journal.signing().layer_key().public();
            let hash = self.message.chain.seal(&key);
            self.append_seal(Box::new(Seal { unlogged: true, ..Seal::new(key, hash) }));
        }
        self.flush().await
    }

    /// Seals and sends a rejection in `layer`, before anything was sent to a service or a peer.
    pub(crate) async fn finish_undispatched(
        &mut self,
        layer: Layer,
        refusal: Refusal,
        is_write: bool,
    ) -> Result<(), Fault> {
        self.start_masking_if_for_api().await?;
        let flags = self.append_undispatched(layer, refusal, is_write)?;
        self.finish(EntryType::REFUSAL, flags).await?;
        self.flush().await
    }

    /// Appends the rejection of [`Self::finish_undispatched`], and returns the flags for its entry.
    pub(crate) fn append_undispatched(
        &mut self,
        layer: Layer,
        refusal: Refusal,
        is_write: bool,
    ) -> Result<EntryFlags, Fault> {
        let (layer, flags) = match is_write {
            // [PRC-6] The write was not dispatched, so it certainly had no effect.
            true => (mark_dispatched(layer, &refusal.without_effect()), EntryFlags::NO_EFFECT),
            false => (refusal.mark(layer), EntryFlags(0)),
        };
        self.append(layer).map(|()| flags)
    }

    /// Seals and sends the result of a read.
    pub(crate) async fn finish_read(&mut self) -> Result<(), Fault> {
        // A read that has taken input is a stream.
        let is_rejected = self.status() >= Status::BAD_REQUEST && self.pieces.is_empty();
        let entry_type = if is_rejected { EntryType::REFUSAL } else { EntryType::EXCHANGE };
        self.finish(entry_type, EntryFlags(0)).await?;
        self.flush().await
    }

    /// Seals and journals the message, and returns its entries. The next flush sends the seal.
    pub(crate) async fn finish(
        &mut self,
        entry_type: EntryType,
        mut flags: EntryFlags,
    ) -> Result<Vec<u64>, Fault> {
        let frees_id = entry_type == EntryType::REFUSAL || flags.0 & EntryFlags::NO_EFFECT.0 != 0;
        let holds_id = self.served.as_ref().is_some_and(|served| served.holds_id);
        if frees_id && holds_id && self.status().retry() != Retry::Later {
            flags.0 |= EntryFlags::CLAIMS_ID.0;
        }
        let seal = match self.skips_journal {
            true => self.unrecorded_seal(entry_type, flags),
            false => self.sealed(entry_type, flags, Chain::seal).await?,
        };
        self.append_seal(seal);
        self.large.iter_mut().for_each(|large| large.pieces.clone_from(&self.pieces));
        Ok(std::mem::take(&mut self.pieces))
    }

    /// Returns the number of the key list that the journal seals with.
    pub(crate) fn key_list(&self) -> u64 {
        self.ledger.journal.signing().list().number
    }

    /// [NKY-6] Journals the layers since the last seal, sealed with the current signing key.
    async fn sealed(
        &mut self,
        entry_type: EntryType,
        flags: EntryFlags,
        hash: fn(&Chain, &PublicKey) -> Digest,
    ) -> Result<Box<Seal>, Fault> {
        loop {
            let key = self.ledger.journal.signing().layer_key().public();
            let hash = hash(&self.message.chain, &key);
            match self.record(entry_type, flags, hash, Some(key)).await {
                // The keys were just rotated. Retry with the new one.
                Err(Fault::Journal(JournalError::OtherKey)) => {}
                receipt => {
                    let seal = Box::new(Seal { receipt: Some(receipt?), ..Seal::new(key, hash) });
                    self.entry = self.entry.or_else(|| JournalIndex::of(&seal));
                    return Ok(seal);
                }
            }
        }
    }

    /// Seals and sends the response without journalling it. The receipt is only a signature.
    pub(crate) async fn finish_unrecorded(
        &mut self,
        entry_type: EntryType,
        flags: EntryFlags,
    ) -> Result<(), Fault> {
        // An error has replaced a large response, or the operator asks for the status.
        self.large = None;
        let seal = self.unrecorded_seal(entry_type, flags);
        self.append_seal(seal);
        self.flush().await
    }

    /// Returns the final seal, with a receipt in mode `none`.
    fn unrecorded_seal(&mut self, entry_type: EntryType, flags: EntryFlags) -> Box<Seal> {
        let keys = self.ledger.journal.signing();
        let key = keys.layer_key().public();
        let hash = self.message.chain.seal(&key);
        let entry = UnrecordedEntry {
            entry_type,
            flags,
            opcode: self.opcode(),
            message_id: self.message_id(),
            status: self.status(),
            layers: self.message.chain.length(),
            seal: hash,
            time: self.now(),
        };
        let receipt = Some(entry.receipt(&keys, self.ledger.journal.log_number()));
        Box::new(Seal { receipt, ..Seal::new(key, hash) })
    }

    /// Sends the response recorded in the entries `pieces`. Returns `false` if it was erased.
    pub(crate) async fn send_recorded(
        &mut self,
        pieces: &[u64],
        budget: &mut Portion<'_>,
    ) -> Result<bool, Fault> {
        let frames = loop {
            let frames = match self.ledger.journal.read(pieces) {
                Ok(mut message) => {
                    cmtp_server_store::withheld_secrets::restore(message.links_mut());
                    let mut statuses = message.links().iter().map(Link::status);
                    self.message.status =
                        statuses.rfind(|it| *it != Status::NONE).unwrap_or(Status::NONE);
                    message.answer_frames().ok_or(Fault::Internal)?
                }
                Err(ReadError::Record(RecordError::Erased)) => return Ok(false),
                Err(error) => {
                    tracing::error!(%error, ?pieces, "cannot read a recorded response");
                    return Err(Fault::Internal);
                }
            };
            // [LIM-10] A short request can fetch a large recorded response any number of times.
            if let Some(frames) = budget.keep(frames.len(), frames).await {
                break frames;
            }
        };
        self.entry = pieces.last().copied().map(JournalIndex);
        self.message.replace_unsent(&frames);
        drop(frames);
        self.flush().await?;
        Ok(true)
    }

    /// Sends the layers up to the last seal. If the caller has stopped reading, the journal still has
    /// everything that was attested.
    pub(crate) async fn flush(&mut self) -> Result<(), Fault> {
        self.has_sent = true;
        let secrets = std::mem::take(&mut self.secrets);
        let unsent = match self.large.is_some() {
            true => Box::pin(self.take_large()).await?,
            false => self.message.take_unsent(),
        };
        let frames = match unsent {
            Unsent::Layers(part) => return self.outlet.send(SealedPart { secrets, ..part }).await,
            Unsent::Frames(frames) => frames,
        };
        if !secrets.is_empty() {
            // [FRM-22] SECRETS comes first in a response.
            let mut frame = BytesMut::new();
            Frame::Secrets(secrets).encode(&mut frame);
            self.outlet.write(frame.freeze()).await?;
        }
        self.outlet.write(frames).await
    }

    /// Builds the journal entry for the layers that are not journalled yet.
    fn draft(
        &self,
        entry_type: EntryType,
        flags: EntryFlags,
        seal: Digest,
        sealed_by: Option<PublicKey>,
        hidden: Hidden,
    ) -> Draft {
        let MessageBuffer { chain, status, .. } = &self.message;
        // [JRN-2] A lost intent could not prevent a write from being executed twice.
        let mode = if entry_type == EntryType::INTENT { JournalMode::WAL } else { self.mode };
        Draft {
            mode,
            is_urgent: self.is_urgent,
            entry_type,
            opcode: self.opcode(),
            flags,
            status: *status,
            layers: chain.length(),
            message_id: self.message_id(),
            seal,
            sealed_by,
            begin: self.pieces.first().copied(),
            hidden,
            not_before: self.time,
            rows: Vec::new(),
        }
    }

    async fn record(
        &mut self,
        entry_type: EntryType,
        flags: EntryFlags,
        seal: Digest,
        sealed_by: Option<PublicKey>,
    ) -> Result<Receipt, Fault> {
        let bytes = self.message.unrecorded().len();
        let hide = move |message: &mut MessageBuffer| match entry_type {
            EntryType::INTENT => message.hide_intent(&seal),
            _ => message.hide(&seal),
        };
        let hidden = match self.offloads(bytes) {
            true => self.message.offload(self.offload, bytes, hide).await?,
            false => hide(&mut self.message)?,
        };
        // A single-entry message without an effect is never looked up, so its index is not needed.
        let is_single_entry = self.pieces.is_empty()
            && flags.0 & EntryFlags::CLAIMS_ID.0 == 0
            && matches!(entry_type, EntryType::EXCHANGE | EntryType::REFUSAL);
        let receipt = if is_single_entry && self.place.is_none() {
            let recording = self
                .ledger
                .receipt(self.payer, self.draft(entry_type, flags, seal, sealed_by, hidden));
            recording.await?
        } else {
            let draft = self.draft(entry_type, flags, seal, sealed_by, hidden);
            let Recorded { receipt, index } = match self.place {
                Some(_) => Box::pin(self.record_in_batch(draft)).await?,
                None => self.ledger.record(self.payer, draft).await?,
            };
            self.pieces.push(index);
            receipt
        };
        self.message.recorded();
        if let Some(child) = self.child {
            // An inner call has the mode `wal`, so its receipt has an index.
            let index = receipt.statement.first_index.ok_or(Fault::Internal)?;
            let index = index + u64::from(receipt.offset);
            child.note(inner_calls::Child { index, seal }, entry_type, flags);
        }
        Ok(receipt)
    }

    /// Journals an ordered write in its shared commit.
    async fn record_in_batch(&mut self, draft: Draft) -> Result<Recorded, JournalError> {
        let Some(place) = &self.place else { return Err(JournalError::GivenUp) };
        let size = draft.size() + place.extra_bytes;
        let recording = place.record(draft);
        let recorded = self.ledger.charge(self.payer, size, recording).await;
        if !matches!(recorded, Err(JournalError::OtherKey)) {
            self.place = None;
        }
        recorded
    }

    fn append_seal(&mut self, mut seal: Box<Seal>) {
        // [FRM-17] A SEAL MUST carry `body-unread` if layer 0 gets the flag by it.
        seal.body_unread = self.origin.has(LayerFlags::BODY_UNREAD);
        self.message.append_seal(seal, true);
    }
}

/// Returns the journal mode that the caller requested, capped at the highest supported one.
///
/// A request for an unsupported mode is rejected, and the rejection is journalled in that mode.
fn requested_mode(origin: &Layer) -> JournalMode {
    let requested = origin.octet(FieldIndex::JOURNAL).map_or(JournalMode::NONE, JournalMode);
    requested.min(JournalMode::WAL)
}

/// Returns the bytes that masking `layer` may read. Deflate expands its input up to a thousand times, and other
/// codings have no such limit.
fn masking_cost(layer: &Layer) -> usize {
    let bytes = layer.data().map_or(0, Bytes::len);
    match layer.value(FieldIndex::CONTENT_ENCODING) {
        Some(coding) if matches!(&coding[..], b"gzip" | b"deflate") => {
            bytes.max(bytes.saturating_mul(1000).min(BodyText::MAX))
        }
        Some(_) if bytes > 0 => bytes.max(BodyText::MAX),
        _ => bytes,
    }
}
