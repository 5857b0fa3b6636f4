//! The wait of a large response for memory: `cmtp-spec/spec/15-limits.md`.

use cmtp_client_core::in_process::{JournalIndex, SealedPart};
use cmtp_codec::http::Secrets;
use cmtp_codec::mesh::FORWARDED_LAYERS;
use cmtp_server_store::share::response::ResponseMemory;
use cmtp_spec::JournalMode;

use crate::pipeline::fault::Fault;
use crate::pipeline::response::ResponseBuilder;
use crate::pipeline::response::buffer::Unsent;

/// A complete response whose body is longer than a segment.
pub(super) struct LargeResponse {
    memory: ResponseMemory,
    /// Its journal entries, if there are several.
    pub(super) pieces: Vec<u64>,
}

impl ResponseBuilder<'_> {
    /// Charges the response to `memory`, until its caller has it.
    pub(crate) fn charge_to(&mut self, mut memory: ResponseMemory) {
        if memory.has_room() {
            memory.release_spare();
        } else if self.mode == JournalMode::ASYNC {
            // [LIM-17] Only a durable entry can be read.
            self.mode = JournalMode::WAL;
        }
        self.large = Some(Box::new(LargeResponse { memory, pieces: Vec::new() }));
    }

    /// [LIM-17] Returns the sealed response once it has room. Until then only the journal has it, if possible.
    pub(super) async fn take_large(&mut self) -> Result<Unsent, Fault> {
        let mut large = self.large.take().ok_or(Fault::Internal)?;
        let mut unsent = Some(self.message.take_unsent());
        // The masker holds the body, or a copy, in case a further piece follows.
        self.message.masking = None;
        let is_stored = self.mode == JournalMode::WAL && self.message.stores_whole_response();
        if !large.memory.has_room() && is_stored && self.entry.is_some() {
            unsent = None;
            large.memory.release_spare();
        }
        tokio::select! {
            biased;
            () = large.memory.wait_for_room() => {}
            () = self.outlet.stopped() => return Err(Fault::Gone),
        }
        let mut unsent = match unsent {
            Some(unsent) => unsent,
            None => Unsent::Layers(self.read_again(&large).await?),
        };
        match &mut unsent {
            // The listener holds the body until its client has read it.
            Unsent::Layers(part) if self.outlet.in_node().is_some() => {
                large.memory.attach(&mut part.links);
            }
            _ => self.large = Some(large),
        }
        Ok(unsent)
    }

    async fn read_again(&self, large: &LargeResponse) -> Result<SealedPart, Fault> {
        let pieces = match (&large.pieces[..], self.entry) {
            ([], Some(JournalIndex(index))) => vec![index],
            (pieces, _) => pieces.to_vec(),
        };
        let read = self.ledger.journal.read_for(pieces, large.memory.account()).await;
        let mut message = read.map_err(|error| {
            tracing::error!(%error, "cannot read a response that has waited in the journal");
            Fault::Internal
        })?;
        let requested = if self.served.is_some() { FORWARDED_LAYERS } else { 1 };
        let links = message.links.split_off(requested);
        let seal = Box::new(message.seal);
        Ok(SealedPart { links, secrets: Secrets::default(), seal, is_final: true })
    }
}
