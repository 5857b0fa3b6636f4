//! Reassembly of a message from its journal records.

use std::mem::take;

use bytes::{Bytes, BytesMut};
use cmtp_spec::{EntryType, LayerFlags, limits};

use crate::assemble::{Assembler, Part, Source};
use crate::chain::{Chain, Link, LinkError};
use crate::core::RedactedLayer;
use crate::error::{DecodeError, DecodeErrorKind};
use crate::frame::{Frame, FrameReader};
use crate::hash::Digest;
use crate::journal::masked::{Masked, MaskedCheck};
use crate::journal::record::Record;
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::mesh::FORWARDED_LAYERS;
use crate::message::Message;
use crate::receipt::Receipt;
use crate::seal::Seal;
use crate::stored::{StoredHeader, encode_layers};

/// Reassembles a message from its records, and checks it against the recorded seal hashes.
#[derive(Debug)]
pub struct MessageReader {
    sealers: Vec<PublicKey>,
    chain: Chain,
    links: Vec<Link>,
    interims: Vec<(u32, Seal)>,
    seal: Option<Seal>,
    /// The layer hashes, or `None` once there are too many to store.
    heads: Option<Vec<Digest>>,
    is_body_unread: bool,
    /// The number of layers that [`Self::write_proof`] has taken.
    written: u32,
    /// Whether a record had neither content nor cores, so that the chain cannot be followed.
    lost: bool,
    /// The MASKED frames of `links`.
    masked: Vec<Masked>,
    masked_check: MaskedCheck,
}

impl MessageReader {
    /// Creates a reader. `sealers` are the keys that may have sealed the message.
    pub fn new(sealers: Vec<PublicKey>) -> Self {
        Self {
            sealers,
            chain: Chain::EMPTY,
            links: Vec::new(),
            interims: Vec::new(),
            seal: None,
            heads: Some(Vec::new()),
            is_body_unread: false,
            written: 0,
            lost: false,
            masked: Vec::new(),
            masked_check: MaskedCheck::default(),
        }
    }

    /// Adds the message's next record.
    ///
    /// # Errors
    /// Returns [`RecordError`] if the record is erased or does not match its entry.
    pub fn push(&mut self, record: &Record, receipt: Receipt) -> Result<(), RecordError> {
        let keys = &record.hidden.keys;
        if !keys.has_content() || !keys.has_cores() {
            return Err(RecordError::Erased);
        }
        self.push_left(record, receipt)
    }

    /// Adds the next record of a message that may be erased, and checks what remains of it.
    ///
    /// If the content is erased, the cores are checked. If both are erased, the rest of the chain
    /// is not checked.
    ///
    /// # Errors
    /// Returns [`RecordError`] if the remaining data does not match its entry.
    pub fn push_left(&mut self, record: &Record, receipt: Receipt) -> Result<(), RecordError> {
        let (entry, keys) = (&record.entry, &record.hidden.keys);
        let (content, cores) =
            (record.hidden.content(&entry.seal), record.hidden.cores(&entry.seal));
        if content.is_some() != keys.has_content() || cores.is_some() != keys.has_cores() {
            return Err(RecordError::OtherKey);
        }
        let Some(frames) = content.or_else(|| cores.clone()).filter(|_| !self.lost) else {
            self.lost = true;
            return Ok(());
        };
        let (before, mut expected_cores) = (self.links.len(), BytesMut::new());
        let (masked, frames) = Masked::split(frames)?;
        let first = self.chain.length();
        for link in read_links(frames, first)? {
            let head = self.chain.push(&link)?;
            self.heads.take_if(|heads| heads.len() as u64 >= limits::HEADS_MAX);
            if let Some(heads) = &mut self.heads {
                heads.push(head);
            }
            if self.chain.length() == 1 {
                self.is_body_unread = link.flags().0 & LayerFlags::BODY_UNREAD.0 != 0;
            }
            redacted(&self.chain, &link).encode(&mut expected_cores);
            self.links.push(link);
        }
        let length = self.chain.length();
        let is_sealer = |key: &&PublicKey| match entry.entry_type {
            EntryType::SEGMENT => self.chain.interim_seal(key) == entry.seal,
            _ => self.chain.seal(key) == entry.seal,
        };
        let is_intent = entry.entry_type == EntryType::INTENT;
        let sealer = if is_intent { None } else { self.sealers.iter().find(is_sealer).copied() };
        let is_sealed = sealer.is_some() || is_intent && self.chain.head() == entry.seal;
        let has_other_cores = cores.is_some_and(|cores| cores != expected_cores);
        let is_whole = self.links.len() > before && !has_other_cores;
        if !is_sealed || length != entry.layers || !is_whole {
            return Err(RecordError::OtherSeal);
        }
        let readable = keys.has_content().then_some(&masked[..]);
        self.masked_check.push(entry, first, &self.links[before..], readable)?;
        self.masked.extend(masked);
        let Some(sealer) = sealer else { return Ok(()) };
        let seal = Seal { receipt: Some(receipt), ..Seal::new(sealer, entry.seal) };
        match entry.entry_type {
            EntryType::SEGMENT => self.interims.push((length, seal)),
            // [FRM-17] A SEAL MUST carry `body-unread` if, and only if, layer 0 has the flag of that
            // name.
            _ => self.seal = Some(Seal { body_unread: self.is_body_unread, ..seal }),
        }
        Ok(())
    }

    /// Moves the layers that were read since the last call to `out`, as the next part of the message's proof.
    ///
    /// After the last record, it returns the seal, which must end the file as a [`Frame::Seal`]. The caller may
    /// first add an inclusion proof. Call this after each record to hold only that one in memory.
    pub fn write_proof(&mut self, keys: Option<&KeyList>, out: &mut BytesMut) -> Option<Seal> {
        let links = take(&mut self.links);
        self.masked.clear();
        if self.written == 0 && !links.is_empty() {
            StoredHeader::of(&links).encode(out);
        }
        encode_layers(&links, self.written, &take(&mut self.interims), out);
        self.written = self.chain.length();
        // [STO-5] A stored response SHOULD have the key list and `heads`.
        let seal = self.seal.take()?;
        Some(Seal { keys: keys.cloned(), heads: self.heads.take(), ..seal })
    }

    /// Replaces the keys that may have sealed the following records.
    pub fn sealed_by(&mut self, sealers: Vec<PublicKey>) {
        self.sealers = sealers;
    }

    /// Returns the chain so far.
    pub const fn chain(&self) -> Chain {
        self.chain
    }

    /// Returns the layers so far, except those that [`Self::write_proof`] has taken.
    pub fn links(&self) -> &[Link] {
        &self.links
    }

    /// Returns the MASKED frames of [`Self::links`].
    pub fn masked(&self) -> &[Masked] {
        &self.masked
    }

    /// Puts the masked texts into [`Self::links`]. These then make no valid proof.
    pub fn show_masked(&mut self) {
        Masked::show(&self.masked, &mut self.links, self.written);
    }

    /// Returns [`Self::links`] for a caller that withholds parts, or puts them back.
    pub fn links_mut(&mut self) -> &mut [Link] {
        &mut self.links
    }

    /// Returns the frames of the recorded response, ending with a SEAL that has the `recorded`
    /// item.
    pub fn answer_frames(self) -> Option<Bytes> {
        let message = self.into_message()?;
        // [MSH-15] The response on a link omits the three layers of the request.
        let requested = if message.is_served() { FORWARDED_LAYERS as u32 } else { 1 };
        let Message { links, interims, mut seal } = message;
        seal.recorded = true;
        let mut out = BytesMut::new();
        let mut interims = interims.into_iter().peekable();
        for (number, link) in (1..).zip(&links) {
            if number > requested {
                link.encode(&mut out);
            }
            while let Some((_, seal)) = interims.next_if(|(covered, _)| *covered == number) {
                Frame::Interim(Box::new(seal)).encode(&mut out);
            }
        }
        Frame::Seal(Box::new(seal)).encode(&mut out);
        Some(out.freeze())
    }

    /// Returns the complete message, if its final seal was read.
    pub fn into_message(self) -> Option<Message> {
        Some(Message { links: self.links, interims: self.interims, seal: self.seal? })
    }
}

/// Returns the redacted form of `link`, which must be the last link of `chain`.
pub fn redacted(chain: &Chain, link: &Link) -> Link {
    match (link, chain.core()) {
        (Link::Layer(layer), Some(core)) => {
            Link::Core(RedactedLayer { core: *core, signature: layer.signature })
        }
        _ => link.clone(),
    }
}

/// Decodes `frames` into links, in which masked parts are withheld. `number` is the position of the first one.
///
/// # Errors
/// Returns [`RecordError`] if a frame is malformed or out of order.
pub fn read_links(frames: Bytes, number: u32) -> Result<Vec<Link>, RecordError> {
    let mut assembler = Assembler::new(Source::Stored, limits::STORED_MAX).after(number);
    let mut reader = FrameReader::new(0);
    reader.push_bytes(Masked::split(frames)?.1);
    let mut links = Vec::new();
    while let Some(frame) = reader.next_frame()? {
        if let Some(Part::Link(link)) = assembler.take(frame)? {
            links.push(*link);
        }
    }
    Ok(links)
}

/// Like [`read_links`], with the texts of masked parts. The links then have other hashes.
///
/// `end` is the record's [`Entry::layers`](crate::Entry::layers). It places the texts, so `number` may be 1 for any
/// record but a message's first.
///
/// # Errors
/// Returns [`RecordError`] if a frame is malformed or out of order.
pub fn read_shown(frames: Bytes, number: u32, end: u32) -> Result<Vec<Link>, RecordError> {
    let (masked, frames) = Masked::split(frames)?;
    let mut links = read_links(frames, number)?;
    let first = end.saturating_sub(links.len() as u32);
    Masked::show(&masked, &mut links, first);
    for frame in &masked {
        let link = frame.layer.checked_sub(first).and_then(|at| links.get_mut(at as usize));
        if let Some(Link::Layer(layer)) = link {
            frame.mark_without_text(layer);
        }
    }
    Ok(links)
}

/// An error from reading a message back from the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// A key is destroyed.
    #[error("the content was erased")]
    Erased,
    /// A key or its ciphertext was altered.
    #[error("a key does not decrypt its data")]
    OtherKey,
    /// A frame is malformed.
    #[error("the recorded frames: {0}")]
    Frame(#[from] DecodeError),
    /// A frame is out of order.
    #[error("the recorded frames: {0}")]
    Place(#[from] DecodeErrorKind),
    /// A layer does not continue the chain.
    #[error("the recorded layers: {0}")]
    Link(#[from] LinkError),
    /// The layers, their cores or their count do not match the entry.
    #[error("the recorded layers do not match the seal")]
    OtherSeal,
    /// A MASKED frame was changed, added or removed.
    #[error("the masked text or its box does not match the layers")]
    OtherMask,
}
