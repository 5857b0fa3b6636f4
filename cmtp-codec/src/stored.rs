//! The `.cmtp` file format for stored messages (`cmtp-spec/spec/12-stored.md`).

mod large;
mod newer;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use cmtp_spec::{FrameType, Step, binding, limits};

use crate::assemble::{Assembler, Part, Source};
use crate::chain::Link;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::frame::{Frame, FrameReader};
use crate::framing;
use crate::input::is_duplex;
use crate::layer::Layer;
use crate::message::{Message, Place, Replay};
use crate::seal::Seal;
pub use crate::stored::newer::without_unknown_parts;
use crate::trust::{Unverified, Verified};
use crate::varint;

impl Unverified<Message> {
    /// Decodes a stored message. It reuses the memory of `file`, unless a clone shares that.
    ///
    /// # Errors
    /// Returns [`StoredError`] with the byte offset and layer at which decoding failed.
    pub fn from_stored(file: impl Into<Bytes>) -> Result<Self, StoredError> {
        Self::read(file.into(), false).map(|(message, _)| message)
    }

    /// Returns the message, and whether it has its final seal.
    fn read(mut file: Bytes, may_be_partial: bool) -> Result<(Self, bool), StoredError> {
        let in_header = |error| StoredError { error, place: None };
        // [STO-4] A file above `stored-max` bytes MUST be rejected.
        if file.len() as u64 > limits::STORED_MAX {
            return Err(in_header(Kind::LimitExceeded.at(0)));
        }
        let header = StoredHeader::read(&file).map_err(in_header)?;
        // A slice would share the buffer, and the reader would then copy it.
        file.advance(StoredHeader::LENGTH);
        let (message, is_sealed) = read_frames(file, may_be_partial)?;
        // [DUP-12] Input needs version 1, which only a duplex call may have.
        let may_be_duplex = message.origin().is_none_or(is_duplex) || has_input(&message.links);
        let is_right = if header.is_duplex { may_be_duplex } else { !has_input(&message.links) };
        if !is_right {
            return Err(in_header(Kind::WrongVersion.at(binding::STORED_MAGIC.len() as u64)));
        }
        Ok((Self::new(message), is_sealed))
    }
}

/// [STO-12] Decodes a partial file, or returns `None` if it has a final seal.
///
/// The message's seal is the last interim seal, with the file's key list.
///
/// # Errors
/// As [`Unverified::from_stored`].
pub fn read_partial(file: Bytes) -> Result<Option<Unverified<Message>>, StoredError> {
    let (message, is_sealed) = Unverified::<Message>::read(file, true)?;
    Ok((!is_sealed).then_some(message))
}

/// The start of a stored message: the magic bytes and the version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredHeader {
    is_duplex: bool,
}

impl StoredHeader {
    /// The size in bytes. A version below 64 is a varint of one byte.
    pub const LENGTH: usize = binding::STORED_MAGIC.len() + 1;

    /// Returns the header for a message that begins with `origin`.
    pub fn for_origin(origin: &Layer) -> Self {
        Self { is_duplex: is_duplex(origin) }
    }

    /// Returns the header for a message that begins with `links`. If its origin is withheld, they must be all of them.
    pub(crate) fn of(links: &[Link]) -> Self {
        let origin = links.first().and_then(Link::layer);
        Self { is_duplex: origin.is_some_and(is_duplex) || has_input(links) }
    }

    /// Reads the start of a file.
    ///
    /// # Errors
    /// The file is no stored message, or has an unknown version.
    pub fn read(file: &[u8]) -> Result<Self, DecodeError> {
        let magic = binding::STORED_MAGIC;
        // [STO-10] A file that does not start with the magic bytes MUST be rejected.
        let rest = file.strip_prefix(&magic).ok_or(Kind::BadMagic.at(0))?;
        let kind = match varint::read(rest) {
            varint::Read::Value(version @ (0 | 1), _) => {
                return Ok(Self { is_duplex: version == 1 });
            }
            // [STO-6] Another version MUST be rejected with an error that names it.
            varint::Read::Value(..) => Kind::UnknownVersion,
            varint::Read::Incomplete => Kind::EndsEarly,
            varint::Read::NotMinimal => Kind::NotMinimal,
        };
        Err(kind.at(magic.len() as u64))
    }

    /// Writes the header.
    pub fn encode(self, out: &mut BytesMut) {
        out.put_slice(&binding::STORED_MAGIC);
        out.put_u8(self.is_duplex.into());
    }
}

fn has_input(links: &[Link]) -> bool {
    links.iter().any(|link| link.step() == Step::INPUT)
}

/// Writes `links`, which follow `before` other layers, with the interim seals between them.
pub(crate) fn encode_layers(
    links: &[Link],
    before: u32,
    interims: &[(u32, Seal)],
    out: &mut BytesMut,
) {
    let mut interims = interims.iter().peekable();
    for (number, link) in (before + 1..).zip(links) {
        link.encode(out);
        while let Some((_, seal)) = interims.next_if(|(covered, _)| *covered == number) {
            framing::write(FrameType::INTERIM, out, |out| seal.encode(out));
        }
    }
}

impl Message {
    /// Encodes the message in stored form.
    pub fn to_stored(&self) -> Bytes {
        let mut out = BytesMut::new();
        StoredHeader::of(&self.links).encode(&mut out);
        encode_layers(&self.links, 0, &self.interims, &mut out);
        framing::write(FrameType::SEAL, &mut out, |out| self.seal.encode(out));
        out.freeze()
    }
}

impl Verified<Replay> {
    /// Returns the message prepared for saving. It includes `heads`, so that a verifier can
    /// identify an altered layer.
    pub fn to_saved(&self) -> Message {
        let mut message = self.message.clone();
        // [STO-5] A stored response SHOULD include `heads`, for up to `heads-max` layers.
        if self.heads.len() as u64 <= limits::HEADS_MAX {
            message.seal.heads = Some(self.heads.clone());
        }
        message.seal.skipped = false;
        message
    }
}

/// An error from decoding a stored message, and its location.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{error}", PlacePrefix(*place))]
pub struct StoredError {
    /// The error and its byte offset in the file.
    pub error: DecodeError,
    /// The part of the message being decoded, or `None` for the file's header.
    pub place: Option<Place>,
}

struct PlacePrefix(Option<Place>);

impl std::fmt::Display for PlacePrefix {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Some(place) => write!(f, "{place}: "),
            None => f.write_str("header: "),
        }
    }
}

fn read_frames(frames: Bytes, may_be_partial: bool) -> Result<(Message, bool), StoredError> {
    let base = StoredHeader::LENGTH as u64;
    let mut assembler = Assembler::new(Source::Stored, limits::STORED_MAX);
    let mut reader = FrameReader::new(base);
    let end = base + frames.len() as u64;
    reader.push_bytes(frames);
    let (mut links, mut interims, mut sealed) = (Vec::new(), Vec::new(), None);
    let mut keys = None;
    loop {
        let start = reader.offset();
        let place = match reader.next_type() {
            Some(FrameType::SEAL) => Place::Seal,
            Some(FrameType::INTERIM) => Place::Interim(assembler.number()),
            _ => Place::Layer(assembler.number()),
        };
        let place = Some(place);
        let frame = reader.next_joined().map_err(|error| StoredError { error, place })?;
        let here = |kind: Kind| StoredError { error: kind.at(start), place };
        // [STO-2] A stored message MUST NOT contain unknown frames.
        if reader.skipped() > 0 {
            return Err(here(Kind::UnknownInFile));
        }
        let frame = match frame {
            Some(Frame::Keys(list)) if may_be_partial && start == base => {
                keys = Some(list);
                continue;
            }
            Some(frame) => frame,
            None => break,
        };
        match assembler.take(frame).map_err(here)? {
            Some(Part::Link(link)) => links.push(*link),
            Some(Part::Interim(seal)) => interims.push((assembler.number(), *seal)),
            Some(Part::Seal(seal)) => sealed = Some(*seal),
            // The assembler has already rejected these in a stored message.
            Some(Part::Auth(_) | Part::Secrets(_) | Part::Input(_) | Part::Credit(_)) | None => {}
        }
    }
    let at_end = |kind: Kind| StoredError {
        error: kind.at(end),
        place: Some(Place::Layer(assembler.number())),
    };
    match sealed {
        // [STO-1] Nothing follows the SEAL.
        Some(_) if reader.is_within_frame() => Err(at_end(Kind::AfterSeal)),
        Some(seal) => Ok((Message { links, interims, seal }, true)),
        None => {
            let is_whole = !reader.is_within_frame() && assembler.open_layer().is_none();
            let last = interims.pop().filter(|(covered, _)| *covered == assembler.number());
            let (_, seal) =
                last.filter(|_| may_be_partial && is_whole).ok_or(at_end(Kind::EndsEarly))?;
            Ok((Message { links, interims, seal: Seal { keys, ..seal } }, false))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_file_is_rejected_before_parsing() {
        // [STO-4]
        let length = usize::try_from(limits::STORED_MAX + 1).unwrap_or(usize::MAX);
        let file = Unverified::<Message>::from_stored(vec![0; length]);
        assert_eq!(file.map_err(|error| error.error.kind), Err(Kind::LimitExceeded));
    }
}
