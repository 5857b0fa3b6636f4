//! Segments of one stream that share a commit: `cmtp-spec/spec/17-journal.md`.

use std::mem;

use bytes::Bytes;
use cmtp_base::entropy;
use cmtp_client_core::in_process::SealedPart;
use cmtp_codec::http::Secrets;
use cmtp_codec::{Digest, Layer, PublicKey, Seal};
use cmtp_server_store::journal::{Draft, JournalError, Recorded};
use cmtp_spec::{EntryFlags, EntryType, Step};

use crate::pipeline::fault::Fault;
use crate::pipeline::response::ResponseBuilder;
use crate::pipeline::response::buffer::MessageBuffer;

/// Segments that are hashed and encrypted, but not journalled. Each has an entry and an interim seal.
///
/// A group changes its response only once it is durable, so dropping it leaves no trace.
pub(crate) struct SegmentGroup {
    message: MessageBuffer,
    /// The actor of the next layer.
    actor: PublicKey,
    /// The key in the seals.
    key: PublicKey,
    seals: Vec<Digest>,
    drafts: Vec<Draft>,
}

impl SegmentGroup {
    pub(crate) const fn len(&self) -> usize {
        self.seals.len()
    }
}

impl<'a> ResponseBuilder<'a> {
    /// Starts a group after `earlier`, or else after the last seal, which must have been sent.
    pub(crate) fn start_group(&self, earlier: Option<&SegmentGroup>) -> SegmentGroup {
        SegmentGroup {
            message: earlier.map_or(&self.message, |it| &it.message).continuation(),
            actor: earlier.map_or(self.actor, |it| it.actor),
            key: self.ledger.journal.signing().layer_key().public(),
            seals: Vec::new(),
            drafts: Vec::new(),
        }
    }

    /// Hashes and encrypts the next segment of `group`.
    pub(crate) fn add_segment(
        &mut self,
        group: &mut SegmentGroup,
        body: Bytes,
    ) -> Result<(), Fault> {
        let layer = Layer::new(Step::SEGMENT, group.actor, self.now(), entropy::salt()?);
        group.message.append(layer.with_body(entropy::salt()?, body))?;
        let seal = group.message.chain.interim_seal(&group.key);
        let hidden = group.message.take_hidden(&seal)?;
        let draft = self.draft(EntryType::SEGMENT, EntryFlags(0), seal, Some(group.key), hidden);
        group.drafts.push(Draft { layers: group.message.chain.length(), ..draft });
        group.seals.push(seal);
        // [NKY-6] The actor changes only after a seal covers the layers so far.
        group.actor = group.key;
        Ok(())
    }

    /// [NKY-6] Builds `group` again with the current keys, at the place that [`Self::start_group`] gives.
    pub(crate) fn rebuild_group(
        &mut self,
        group: &mut SegmentGroup,
        earlier: Option<&SegmentGroup>,
    ) -> Result<(), Fault> {
        let links = mem::replace(group, self.start_group(earlier)).message.take_links();
        let mut bodies = links.iter().filter_map(|link| link.layer()?.data().cloned());
        bodies.try_for_each(|body| self.add_segment(group, body))
    }

    /// Passes all entries of `group` to the journal now, for one commit. All earlier groups must have
    /// been accepted.
    pub(crate) fn submit_group(
        &self,
        group: &mut SegmentGroup,
    ) -> impl Future<Output = Result<Vec<Recorded>, JournalError>> + Send + use<'a> {
        let drafts = mem::take(&mut group.drafts);
        let bytes = drafts.iter().map(Draft::size).sum();
        self.ledger.charge(self.payer, bytes, self.ledger.journal.record_together(drafts))
    }

    /// [JRN-1] Makes a journalled group part of the response, and returns its segments for sending.
    pub(crate) fn accept_group(
        &mut self,
        mut group: SegmentGroup,
        recorded: Vec<Recorded>,
    ) -> Vec<SealedPart> {
        self.message.skip_to(&group.message);
        self.actor = group.actor;
        self.pieces.extend(recorded.iter().map(|it| it.index));
        let seals =
            group.seals.into_iter().zip(recorded).map(|(hash, Recorded { receipt, .. })| {
                Box::new(Seal { receipt: Some(receipt), ..Seal::new(group.key, hash) })
            });
        let part = |(link, seal)| SealedPart {
            links: vec![link],
            secrets: Secrets::default(),
            seal,
            is_final: false,
        };
        group.message.take_links().into_iter().zip(seals).map(part).collect()
    }
}
