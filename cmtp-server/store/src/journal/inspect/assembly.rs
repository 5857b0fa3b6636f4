//! Puts a message together from its records, with or without verifying its layers.

use cmtp_codec::journal::{Commit, MessageReader, Record, RecordError, read_shown};
use cmtp_codec::{KnownStatements, Link, Message, PublicKey, Receipt, Seal};

use crate::journal::JournalFaultKind;

/// The checks of a message's layers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Layers {
    /// Their hashes, signatures and seals are verified.
    #[default]
    Verified,
    /// They are only decrypted. That finds any damage, because the encryption covers them and their entry's seal.
    Decrypted,
}

/// The result of the work on one record that needs no other commit.
pub(super) struct Decoded {
    /// The reason that its receipt is invalid.
    pub(super) fault: Option<JournalFaultKind>,
    receipt: Receipt,
    /// With [`Layers::Decrypted`], the layers that are left of a piece of a message.
    links: Result<Option<Vec<Link>>, RecordError>,
}

/// A message so far.
#[expect(clippy::large_enum_variant, reason = "one pass uses only one variant")]
pub(super) enum Assembly {
    Verified(MessageReader),
    /// Its layers, unless one of its records is wholly erased, and the seal of its latest record.
    Decrypted(Option<Vec<Link>>, Option<Seal>),
}

impl Decoded {
    /// Decodes each record of `commit`, which one of the `sealers` must have signed for the log `log_origin`.
    pub(super) fn all(
        commit: &Commit,
        sealers: &[PublicKey],
        log_origin: &str,
        layers: Layers,
    ) -> Vec<Self> {
        let known = KnownStatements::default();
        let decode = |((index, piece), receipt): ((u64, &Record), Receipt)| {
            let mut fault = Some(JournalFaultKind::NoKey);
            for key in sealers {
                fault = receipt.verify_knowing(key, &piece.entry, &known).err().map(Into::into);
                if fault.is_none() {
                    break;
                }
            }
            let is_wanted = layers == Layers::Decrypted && piece.entry.is_of_message();
            Self { fault, receipt, links: if is_wanted { decrypt(index, piece) } else { Ok(None) } }
        };
        (commit.first..).zip(&commit.pieces).zip(commit.receipts(log_origin)).map(decode).collect()
    }
}

impl Assembly {
    pub(super) fn new(layers: Layers) -> Self {
        match layers {
            Layers::Verified => Self::Verified(MessageReader::new(Vec::new())),
            Layers::Decrypted => Self::Decrypted(Some(Vec::new()), None),
        }
    }

    /// Adds the message's next record, which may be erased.
    pub(super) fn push(
        &mut self,
        piece: &Record,
        decoded: Decoded,
        sealers: &[PublicKey],
    ) -> Result<(), RecordError> {
        match self {
            Self::Verified(reader) => {
                reader.sealed_by(sealers.to_vec());
                reader.push_left(piece, decoded.receipt)
            }
            Self::Decrypted(links, seal) => {
                match (links.as_mut(), decoded.links?) {
                    (Some(links), Some(more)) if links.is_empty() => *links = more,
                    (Some(links), Some(more)) => links.extend(more),
                    _ => *links = None,
                }
                let mut actors = links.iter().flatten().rev().map(Link::actor);
                let sealer = actors.find(|it| sealers.contains(it)).or(sealers.first().copied());
                // Without a key, the receipt is a fault already.
                let sealer = sealer.unwrap_or(PublicKey([0; 32]));
                seal.insert(Seal::new(sealer, piece.entry.seal)).receipt = Some(decoded.receipt);
                Ok(())
            }
        }
    }

    /// Returns the message after its last record, unless one of them is wholly erased.
    pub(super) fn into_message(self) -> Option<Message> {
        match self {
            Self::Verified(reader) => reader.into_message(),
            Self::Decrypted(links, seal) => {
                Some(Message { links: links?, interims: Vec::new(), seal: seal? })
            }
        }
    }
}

/// Returns the layers of the record at `index` with the texts of masked parts, or their cores if it is redacted.
fn decrypt(
    index: u64,
    Record { entry, begin, hidden }: &Record,
) -> Result<Option<Vec<Link>>, RecordError> {
    let frames = match (hidden.keys.has_content(), hidden.keys.has_cores()) {
        (true, _) => hidden.content(&entry.seal),
        (false, true) => hidden.cores(&entry.seal),
        (false, false) => return Ok(None),
    };
    read_shown(frames.ok_or(RecordError::OtherKey)?, u32::from(*begin != index), entry.layers)
        .map(Some)
}
