//! The answer to one request: its layers, what of them is journalled, and the seal.

mod buffer;

use std::time::Duration;

use bytes::Bytes;
use cmtp_client::entropy;
use cmtp_codec::journal::{Hidden, RecordError};
use cmtp_codec::{Chain, Digest, Field, Fqmn, Frame, Layer, Name, PublicKey, Receipt, Seal};
use cmtp_spec::{
    BusAuth, EntryFlags, EntryType, FieldClass, FieldIndex, JournalMode, LayerFlags, Opcode,
    Status, Step,
};

use crate::clock;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::fault::Fault;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::outlet::Outlet;
use crate::pipeline::receipt::UnrecordedEntry;
use crate::pipeline::response::buffer::MessageBuffer;
use crate::refusal::{Refusal, mark_dispatched};
use crate::services::order::Place;
use crate::services::service::{Dispatched, Reply};
use crate::share::offload::Offload;
use crate::share::pool::Portion;
use crate::storage::journal::{Draft, JournalError, ReadError, Recorded};
use crate::storage::ledger::Ledger;
use crate::storage::quota::Payer;

/// The answer to one request, on its way to the journal and to the caller.
pub(crate) struct ResponseBuilder<'a> {
    ledger: &'a Ledger,
    pub(crate) outlet: Outlet<'a>,
    pub(crate) origin: &'a Layer,
    origin_hash: Digest,
    opcode: Opcode,
    message_id: [u8; 16],
    message: MessageBuffer,
    /// Whether the caller may have something of the answer already, which can't be taken back.
    pub(crate) has_sent: bool,
    /// To whom what is journalled is charged.
    payer: &'a Payer,
    offload: &'a Offload,
    mode: JournalMode,
    is_urgent: bool,
    /// Of the node's own layers: the layer key under which the exchange, or what came after the last seal, began.
    pub(crate) actor: PublicKey,
    /// The entries of the message so far.
    pieces: Vec<u64>,
    /// In a commit with others, where it is a write that was decided in their order.
    place: Option<Place>,
    /// The step whose layer has what the service says.
    pub(crate) work: Step,
    time: u64,
}

impl<'a> ResponseBuilder<'a> {
    /// An answer that has no layer before [`ResponseBuilder::begin`].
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
            outlet,
            origin_hash: Digest::ZERO,
            opcode: Opcode::of_target(origin.text(FieldIndex::TARGET).unwrap_or_default()),
            message_id: origin.fixed(FieldIndex::MESSAGE_ID).unwrap_or_default(),
            message: MessageBuffer::new(origin),
            has_sent: false,
            payer: &credentials.payer,
            offload: &credentials.account.offload,
            mode: live.journal_mode.max(requested_mode(origin)),
            is_urgent: false,
            actor: live.keys.layer_key().public(),
            pieces: Vec::new(),
            place: None,
            work: Step::SERVE,
            time: 0,
            origin,
        }
    }

    /// Takes the origin as layer 0, and says whether it had to wait for that; one that is refused for its rate is not verified.
    pub(crate) async fn begin(&mut self, is_verified: bool) -> Result<bool, Fault> {
        let bytes = self.origin.data().map_or(0, Bytes::len);
        let is_large = Offload::is_for(bytes);
        self.origin_hash = if is_large {
            let origin = self.origin.clone();
            self.message
                .offload(self.offload, bytes, move |message| message.begin(&origin, is_verified))
                .await?
        } else {
            self.message.begin(self.origin, is_verified)?
        };
        Ok(is_large)
    }

    /// L_0.
    pub(crate) const fn origin_hash(&self) -> Digest {
        self.origin_hash
    }

    pub(crate) const fn message_id(&self) -> [u8; 16] {
        self.message_id
    }

    pub(crate) const fn opcode(&self) -> Opcode {
        self.opcode
    }

    /// What it came to so far.
    pub(crate) const fn status(&self) -> Status {
        self.message.status
    }

    /// [JRN-21] The refusal of what its caller's network would add to the journal, where it added as much as it may.
    pub(crate) fn over_quota(&self) -> Option<Refusal> {
        self.ledger.over_quota(self.payer, clock::now())
    }

    /// [JRN-3] Journals in a route's mode; the caller may have asked for more, never for less.
    pub(crate) fn set_journal_mode(&mut self, route: JournalMode) {
        self.mode = route.max(requested_mode(self.origin));
    }

    /// [STT-9] The bodies of this answer are journalled as their hashes.
    pub(crate) fn withhold_bodies(&mut self) {
        self.message.withhold_bodies();
    }

    /// [JRN-20] It may take the room that is kept on the disk for what must not wait.
    pub(crate) const fn mark_urgent(&mut self) {
        self.is_urgent = true;
    }

    /// It was decided at `time`, and is journalled under this place.
    pub(crate) fn take_place(&mut self, place: Place, time: u64) {
        (self.place, self.time) = (Some(place), time);
    }

    /// [PRC-7] The node's clock, which does not go back within a message; that of its decision, once a write was decided.
    pub(crate) fn now(&mut self) -> u64 {
        if self.place.is_none() {
            self.time = self.time.max(clock::now());
        }
        self.time
    }

    pub(crate) fn layer(&mut self, step: Step) -> Result<Layer, Fault> {
        let time = self.now();
        Ok(Layer::new(step, self.actor, time, entropy::salt()?))
    }

    pub(crate) fn append(&mut self, layer: &Layer) -> Result<(), Fault> {
        self.message.append(layer)
    }

    pub(crate) fn append_step(&mut self, step: Step) -> Result<(), Fault> {
        let layer = self.layer(step)?;
        self.append(&layer)
    }

    pub(crate) fn append_resolved(&mut self, resolved: &Fqmn) -> Result<(), Fault> {
        let field = Field::bytes(FieldIndex::RESOLVED, resolved.target().to_owned());
        let layer = self.layer(Step::RESOLVE)?.with_public(field);
        self.append(&layer)
    }

    /// [NAT-1] A dispatch layer with `subject`, `deadline`, `head` and `bus-auth`.
    pub(crate) fn append_dispatch(
        &mut self,
        subject: &str,
        now: u64,
        time_left: Duration,
        bus_auth: BusAuth,
    ) -> Result<(), Fault> {
        let time_left = u64::try_from(time_left.as_micros()).unwrap_or(u64::MAX);
        let deadline = now.saturating_add(time_left);
        let layer = Layer::new(Step::DISPATCH, self.actor, now, entropy::salt()?)
            .with_public(Field::bytes(FieldIndex::SUBJECT, subject.to_owned()))
            .with_public(Field::number(FieldIndex::DEADLINE, deadline))
            .with_public(Field::digest(FieldIndex::HEAD, self.message.chain.head()))
            .with_public(Field::octet(FieldIndex::BUS_AUTH, bus_auth.0));
        self.append(&layer)
    }

    /// What a layered service gets; to be taken after the dispatch layer was appended, and before it is journalled.
    pub(crate) fn dispatched(&self) -> Dispatched {
        self.message.dispatched()
    }

    /// The service's answer; one that can't be a layer leaves the chain as it was.
    pub(crate) async fn append_reply(&mut self, reply: Reply) -> Result<(), Fault> {
        if let Some(served) = reply.served {
            return self.message.append_served(*served);
        }
        let bytes = reply.body.as_ref().map_or(0, Bytes::len);
        if self.offloads(bytes) {
            let layer = self.layer_of(reply)?;
            return self
                .message
                .offload(self.offload, bytes, move |message| message.append(&layer))
                .await;
        }
        let layer = self.layer_of(reply)?;
        self.append(&layer)
    }

    fn layer_of(&mut self, reply: Reply) -> Result<Layer, Fault> {
        let mut layer = self.layer(self.work)?.with_status(reply.status);
        for field in reply.fields {
            layer = match Name::default_class(&field.name) {
                FieldClass::Public => layer.with_public(field),
                FieldClass::Private => layer.with_private(entropy::salt()?, field),
            };
        }
        if let Some(body) = reply.body {
            layer = layer.with_body(entropy::salt()?, body);
        }
        Ok(layer)
    }

    /// Whether work on so many bytes is done on another thread. A write that was decided queues for none: others wait for it.
    const fn offloads(&self, bytes: usize) -> bool {
        Offload::is_for(bytes) && self.place.is_none()
    }

    pub(crate) fn reject(&mut self, step: Step, refusal: &Refusal) -> Result<(), Fault> {
        let layer = self.layer(step)?;
        self.append(&refusal.mark(layer))
    }

    /// [PRC-6] A write that stopped at or after its dispatch says whether it may have had its effect.
    pub(crate) fn reject_dispatched(&mut self, refusal: &Refusal) -> Result<(), Fault> {
        let layer = self.layer(Step::SERVE)?;
        self.append(&mark_dispatched(layer, refusal))
    }

    /// Forgets what came after the dispatch layer of a journalled intent; `false` where there is none.
    pub(crate) fn rewind_to_dispatch(&mut self) -> bool {
        self.message.rewind_to_dispatch()
    }

    /// Forgets all that the node appended.
    pub(crate) fn rewind_to_origin(&mut self) {
        self.message.rewind_to_origin(self.origin);
    }

    /// Journals that the request is about to be dispatched; the entry's index is given back.
    pub(crate) async fn record_intent(&mut self) -> Result<u64, Fault> {
        let head = self.message.chain.head();
        self.record(EntryType::INTENT, EntryFlags(0), head, None).await?;
        self.message.intent_recorded();
        self.pieces.last().copied().ok_or(Fault::Internal)
    }

    /// Journals the layers since the last seal, and sends them with an interim seal.
    pub(crate) async fn finish_segment(&mut self) -> Result<(), Fault> {
        let seal = self.sealed(EntryType::SEGMENT, EntryFlags(0), Chain::interim_seal).await?;
        // [NKY-6] The layers keep the actor that they began with until a seal is over them.
        self.actor = seal.key;
        self.message.append_frame(&Frame::Interim(seal));
        self.flush().await
    }

    /// Seals a refusal that came before any effect, and sends it.
    pub(crate) async fn finish_rejected(&mut self, token_accepted: bool) -> Result<(), Fault> {
        if token_accepted {
            self.finish(EntryType::REFUSAL, EntryFlags(0)).await?;
        } else {
            // [ADM-11] Refusals before a token was accepted carry the SEAL item `unlogged` and no R0.
            let key = self.ledger.journal.signing().layer_key().public();
            let hash = self.message.chain.seal(&key);
            self.append_seal(Box::new(Seal { unlogged: true, ..Seal::new(key, hash) }));
        }
        self.flush().await
    }

    /// Seals what a read came to, and sends it.
    pub(crate) async fn finish_read(&mut self) -> Result<(), Fault> {
        let is_rejected = self.status() >= Status::BAD_REQUEST;
        let entry_type = if is_rejected { EntryType::REFUSAL } else { EntryType::EXCHANGE };
        self.finish(entry_type, EntryFlags(0)).await?;
        self.flush().await
    }

    /// Seals and journals; the entries of the message are given back, and the seal is sent with the next flush.
    pub(crate) async fn finish(
        &mut self,
        entry_type: EntryType,
        flags: EntryFlags,
    ) -> Result<Vec<u64>, Fault> {
        let seal = self.sealed(entry_type, flags, Chain::seal).await?;
        self.append_seal(seal);
        Ok(std::mem::take(&mut self.pieces))
    }

    /// [NKY-6] Journals the layers since the last seal under a seal by the key that signs now.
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
                // The node's keys were replaced just now.
                Err(Fault::Journal(JournalError::OtherKey)) => {}
                receipt => {
                    return Ok(Box::new(Seal { receipt: Some(receipt?), ..Seal::new(key, hash) }));
                }
            }
        }
    }

    /// Seals without the journal, and sends: the receipt is a signature and no more.
    pub(crate) async fn finish_unrecorded(
        &mut self,
        entry_type: EntryType,
        flags: EntryFlags,
    ) -> Result<(), Fault> {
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
        self.append_seal(Box::new(Seal { receipt, ..Seal::new(key, hash) }));
        self.flush().await
    }

    /// Sends the recorded answer that these entries hold; `false` where it was erased.
    pub(crate) async fn send_recorded(
        &mut self,
        pieces: &[u64],
        budget: &mut Portion<'_>,
    ) -> Result<bool, Fault> {
        let frames = loop {
            let frames = match self.ledger.journal.read(pieces) {
                Ok(message) => message.answer_frames().ok_or(Fault::Internal)?,
                Err(ReadError::Record(RecordError::Erased)) => return Ok(false),
                Err(error) => {
                    tracing::error!(%error, ?pieces, "a recorded answer can't be read");
                    return Err(Fault::Internal);
                }
            };
            // [LIM-10] A short request can fetch a large recorded response any number of times.
            if let Some(frames) = budget.keep(frames.len(), frames).await {
                break frames;
            }
        };
        self.message.replace_unsent(&frames);
        drop(frames);
        self.flush().await?;
        Ok(true)
    }

    /// Sends what is ready.
    pub(crate) async fn flush(&mut self) -> Result<(), Fault> {
        self.has_sent = true;
        // Where the caller stopped taking the answer, what was promised stands in the journal.
        self.outlet.write(self.message.take_unsent()).await
    }

    /// What the journal gets of the layers that no entry covers yet.
    fn draft(
        &self,
        entry_type: EntryType,
        flags: EntryFlags,
        seal: Digest,
        sealed_by: Option<PublicKey>,
        hidden: Hidden,
    ) -> Draft {
        let MessageBuffer { chain, status, .. } = &self.message;
        // [JRN-2] An intent that was lost could not keep a write from being executed again.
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
        let hidden = if self.offloads(bytes) {
            self.message.offload(self.offload, bytes, move |message| message.hide(&seal)).await?
        } else {
            self.message.hide(&seal)?
        };
        // What came in one piece and had no effect is looked up by nobody.
        let is_single_entry = self.pieces.is_empty()
            && matches!(entry_type, EntryType::EXCHANGE | EntryType::REFUSAL);
        let receipt = if is_single_entry && self.place.is_none() {
            let recording = self
                .ledger
                .receipt(self.payer, self.draft(entry_type, flags, seal, sealed_by, hidden));
            recording.await?
        } else {
            let recording =
                Box::pin(self.record_piece(self.draft(entry_type, flags, seal, sealed_by, hidden)));
            let Recorded { receipt, index } = recording.await?;
            self.pieces.push(index);
            receipt
        };
        self.message.recorded();
        Ok(receipt)
    }

    /// Journals a piece: with others, where it was decided in their order.
    async fn record_piece(&mut self, draft: Draft) -> Result<Recorded, JournalError> {
        let Some(place) = &self.place else { return self.ledger.record(self.payer, draft).await };
        let (size, recording) = (draft.size() + place.extra_bytes, place.record(draft));
        let recorded = self.ledger.charge(self.payer, size, recording).await;
        if !matches!(recorded, Err(JournalError::OtherKey)) {
            self.place = None;
        }
        recorded
    }

    fn append_seal(&mut self, mut seal: Box<Seal>) {
        // [FRM-17] A SEAL MUST carry `body-unread` if layer 0 gets the flag by it.
        seal.body_unread = self.origin.has(LayerFlags::BODY_UNREAD);
        self.message.append_frame(&Frame::Seal(seal));
    }
}

/// The journal mode that the caller asks for. One that this node does not have is refused, and the refusal journalled in the
/// highest that it has.
fn requested_mode(origin: &Layer) -> JournalMode {
    let requested = origin.octet(FieldIndex::JOURNAL).map_or(JournalMode::NONE, JournalMode);
    requested.min(JournalMode::WAL)
}
