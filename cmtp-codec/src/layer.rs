//! Layers, the elements of a message's hash chain (`cmtp-spec/spec/03-layers.md`).

use bytes::{BufMut, Bytes, BytesMut};

use cmtp_spec::{FieldClass, FieldIndex, FrameType, LayerFlags, Status, Step, limits};

use crate::body::{BODY_CHUNK, Body, End};
use crate::core::{Core, check_flags, check_known, check_position};
use crate::cursor::Cursor;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::field::{Field, OwnFields, Private};
use crate::framing;
use crate::hash::{self, Digest, Salt, count16};
use crate::key::{PublicKey, Signature};
use crate::varint;

/// Replaces the hash of a masked part without a text. No content is known to have this hash.
pub(crate) const NO_TEXT: Digest = Digest([b'*'; 32]);

/// The fields and body that one processing step adds to a message.
///
/// ```
/// use cmtp_codec::{Chain, Field, Layer, PublicKey, Salt};
/// use cmtp_spec::{FieldIndex, Step};
///
/// let actor = PublicKey([7; 32]);
/// let layer = Layer::new(Step::RESOLVE, actor, 1_790_000_000_000_000, Salt([1; 16]))
///     .with_public(Field::bytes(FieldIndex::RESOLVED, "0xS:0x001:hello_world"))
///     .with_body(Salt([2; 16]), "why");
/// assert_eq!(layer.text(FieldIndex::RESOLVED), Some("0xS:0x001:hello_world"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layer {
    /// The step that added the layer.
    pub step: Step,
    /// The flags. `signed` and `body` must agree with `signature` and `body`.
    pub flags: LayerFlags,
    /// The status, or 0 if the layer sets none.
    pub status: Status,
    /// The key of the party that added the layer.
    pub actor: PublicKey,
    /// The actor's timestamp, in microseconds since 1970.
    pub time: u64,
    /// The salt that blinds the public fields if the whole layer is withheld.
    pub public_salt: Salt,
    /// Fields that are hashed together.
    pub public: Vec<Field>,
    /// Fields that can be withheld one by one.
    pub private: Vec<Private>,
    /// The body.
    pub body: Body,
    /// The actor's signature over the layer hash.
    pub signature: Option<Signature>,
}

impl Layer {
    /// Creates a layer without fields, body, status or signature.
    pub const fn new(step: Step, actor: PublicKey, time: u64, public_salt: Salt) -> Self {
        Self {
            step,
            flags: LayerFlags(0),
            status: Status::NONE,
            actor,
            time,
            public_salt,
            public: Vec::new(),
            private: Vec::new(),
            body: Body::Absent,
            signature: None,
        }
    }

    /// Sets the status.
    #[must_use]
    pub const fn with_status(mut self, status: Status) -> Self {
        self.status = status;
        self
    }

    /// Adds a flag other than `signed` and `body`.
    #[must_use]
    pub const fn with_flag(mut self, flag: LayerFlags) -> Self {
        self.flags.0 |= flag.0;
        self
    }

    /// Adds a public field.
    #[must_use]
    pub fn with_public(mut self, field: Field) -> Self {
        self.public.push(field);
        self
    }

    /// Adds a private field.
    #[must_use]
    pub fn with_private(mut self, salt: Salt, field: Field) -> Self {
        self.private.push(Private::Disclosed { salt, field });
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(mut self, salt: Salt, data: impl Into<Bytes>) -> Self {
        self.flags.0 |= LayerFlags::BODY.0;
        self.body = Body::Present { salt, data: data.into() };
        self
    }

    /// Returns whether `flag` is set.
    pub const fn has(&self, flag: LayerFlags) -> bool {
        self.flags.0 & flag.0 != 0
    }

    /// Returns whether the layer rejects the request, that is, has a status of 400 or more.
    pub const fn refuses(&self) -> bool {
        self.status.0 >= Status::BAD_REQUEST.0
    }

    /// Returns the body's bytes, unless the body is absent or withheld.
    pub const fn data(&self) -> Option<&Bytes> {
        match &self.body {
            Body::Present { data, .. } => Some(data),
            Body::Absent | Body::Withheld(_) => None,
        }
    }

    /// Returns all disclosed fields, public ones first.
    pub fn fields(&self) -> impl Iterator<Item = &Field> {
        self.public.iter().chain(self.private.iter().filter_map(Private::field))
    }

    /// Returns the value of the first field with this index, if that field applies in this layer's
    /// step.
    ///
    /// [`Layer::fields`] also yields fields that do not apply. Those have no meaning.
    pub fn value(&self, index: FieldIndex) -> Option<&Bytes> {
        let is_it = |field: &&Field| field.name.index() == Some(index);
        let private = || self.private.iter().filter_map(Private::field).find(is_it);
        let field = self.public.iter().find(is_it).or_else(private)?;
        // [FLD-7] In any other layer, a reader MUST treat the field as absent.
        field.counts_in(self.step).then_some(&field.value)
    }

    /// Returns the text of the first field with this literal name.
    pub fn literal(&self, name: &str) -> Option<&str> {
        std::str::from_utf8(&self.fields().find(|field| field.name.is(name))?.value).ok()
    }

    /// Returns whether any field is withheld.
    pub fn withholds_field(&self) -> bool {
        self.private.iter().any(|it| it.field().is_none())
    }

    /// [WHD-11] Returns whether a layer for a display has a masked part of which only the box has the content.
    pub fn lacks_masked_text(&self) -> bool {
        self.body == Body::Withheld(NO_TEXT) || self.private.contains(&Private::Withheld(NO_TEXT))
    }

    /// Returns whether neither the body nor any field is withheld.
    pub fn is_complete(&self) -> bool {
        !matches!(self.body, Body::Withheld(_)) && !self.withholds_field()
    }

    /// Returns the first of CMTP's own fields that does not apply in this layer's step.
    pub fn misplaced(&self) -> Option<&Field> {
        self.fields().find(|field| !field.counts_in(self.step))
    }

    /// Returns the value of a field of kind `text` or `json`.
    pub fn text(&self, index: FieldIndex) -> Option<&str> {
        std::str::from_utf8(self.value(index)?).ok()
    }

    /// Returns the value of a field of kind `digest`.
    pub fn digest(&self, index: FieldIndex) -> Option<Digest> {
        self.fixed(index).map(Digest)
    }

    /// Returns the value of a field of kind `key`.
    pub fn key(&self, index: FieldIndex) -> Option<PublicKey> {
        self.fixed(index).map(PublicKey)
    }

    /// Returns the value of a field of kind `number` or `time`.
    pub fn number(&self, index: FieldIndex) -> Option<u64> {
        self.fixed(index).map(u64::from_be_bytes)
    }

    /// Returns the value of a field of kind `mode`, `kind` or `scheme`.
    pub fn octet(&self, index: FieldIndex) -> Option<u8> {
        self.fixed::<1>(index).map(|[octet]| octet)
    }

    /// Returns the value of a field that is `N` bytes long.
    pub fn fixed<const N: usize>(&self, index: FieldIndex) -> Option<[u8; N]> {
        self.value(index)?.as_ref().try_into().ok()
    }

    /// Marks the origin of a request that the node rejected without reading its body (`[QUI-17]`).
    pub fn close_unread(&mut self) {
        // [QUI-17] Clear `signed` and `body`, and set `body-unread`.
        self.flags.0 &= !(LayerFlags::SIGNED.0 | LayerFlags::BODY.0);
        self.flags.0 |= LayerFlags::BODY_UNREAD.0;
        self.body = Body::Absent;
        self.signature = None;
    }

    /// Computes the layer's core for position `number`, after the layer with hash `prev`.
    pub fn core(&self, number: u32, prev: Digest) -> Core {
        let public = hash::public_leaf(&self.public_salt, &self.public);
        Core {
            step: self.step,
            flags: self.flags,
            status: self.status,
            number,
            public_count: count16(self.public.len()),
            private_count: count16(self.private.len()),
            time: self.time,
            actor: self.actor,
            fields_root: hash::fields_root(public, self.private.iter().map(Private::leaf)),
            body: match &self.body {
                // [HSH-4] B MUST be zero if there is no body.
                Body::Absent => Digest::ZERO,
                Body::Present { salt, data } => hash::body(salt, data),
                // [HSH-2] A withheld body MUST enter the core as its transmitted hash.
                Body::Withheld(hash) => *hash,
            },
            prev,
        }
    }

    /// Applies the decoder's checks to a locally built layer at position `number`.
    ///
    /// # Errors
    /// Returns the error that a decoder would report.
    pub fn check(&self, number: u32) -> Result<(), Kind> {
        check_flags(self.flags, self.step, number)?;
        check_position(self.step, self.status, number)?;
        if self.has(LayerFlags::BODY) == matches!(self.body, Body::Absent) {
            return Err(Kind::FlagsDisagree);
        }
        if self.has(LayerFlags::SIGNED) != self.signature.is_some() {
            return Err(Kind::FlagsDisagree);
        }
        if self.time > varint::MAX {
            return Err(Kind::TimeTooLarge);
        }
        if (self.public.len() + self.private.len()) as u64 > limits::FIELDS_MAX {
            return Err(Kind::LimitExceeded);
        }
        let mut own = OwnFields::default();
        for field in &self.public {
            field.check()?;
            own.admit(field, FieldClass::Public)?;
        }
        for field in self.private.iter().filter_map(Private::field) {
            field.check()?;
            own.admit(field, FieldClass::Private)?;
        }
        if self.payload_length() as u64 > limits::LAYER_FRAME_MAX {
            return Err(Kind::LimitExceeded);
        }
        Ok(())
    }

    /// Decodes the payload of a LAYER frame. The body, if any, follows in separate frames.
    pub(crate) fn decode(payload: &Bytes, base: u64) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(payload, base);
        // [LAY-10] A step MUST be below 2^16.
        let step = decode_u16(&mut cursor, Kind::StepTooLarge)?;
        let flags = LayerFlags(decode_u16(&mut cursor, Kind::UnknownFlags)?);
        check_known(flags).map_err(|kind| cursor.error(kind))?;
        let status = Status(decode_u16(&mut cursor, Kind::StatusTooLarge)?);
        let actor = PublicKey(cursor.array()?);
        let time = cursor.varint()?;
        let mut layer = Self { flags, status, ..Self::new(Step(step), actor, time, Salt([0; 16])) };
        let mut own = OwnFields::default();

        // [FLD-3] Field order is part of the message, so it is preserved.
        let count = cursor.bounded(limits::FIELDS_MAX)?;
        layer.public_salt = Salt(cursor.array()?);
        layer.public.reserve_exact(count);
        for _ in 0..count {
            let put = |field| layer.public.push(field);
            Field::decode(&mut cursor, &mut own, FieldClass::Public, put)?;
        }
        let count = cursor.bounded(limits::FIELDS_MAX - count as u64)?;
        layer.private.reserve_exact(count);
        for _ in 0..count {
            Private::decode(&mut cursor, &mut own, |private| layer.private.push(private))?;
        }
        if layer.has(LayerFlags::SIGNED) && !layer.has(LayerFlags::BODY) {
            layer.signature = Some(Signature(cursor.array()?));
        }
        cursor.finish()?;
        Ok(layer)
    }

    /// Writes the LAYER frame and, if there is a body, maximally filled BODY frames and END.
    pub fn encode(&self, out: &mut BytesMut) {
        self.encode_head(out);
        if self.has(LayerFlags::BODY) {
            self.encode_body(out);
            End::write(&self.body, self.signature.as_ref(), out);
        }
    }

    /// Writes only the LAYER frame, for a sender that streams the body afterwards.
    pub fn encode_head(&self, out: &mut BytesMut) {
        let length = self.payload_length();
        framing::write_measured(FrameType::LAYER, length, out, |out| self.encode_payload(out));
    }

    /// [CNV-5] Writes the LAYER payload. This MUST be the exact inverse of [`Layer::decode`].
    fn encode_payload(&self, out: &mut impl BufMut) {
        varint::write(u64::from(self.step.0), out);
        varint::write(u64::from(self.flags.0), out);
        varint::write(u64::from(self.status.0), out);
        out.put_slice(&self.actor.0);
        varint::write(self.time, out);
        varint::write(self.public.len() as u64, out);
        out.put_slice(&self.public_salt.0);
        for field in &self.public {
            field.encode(out);
        }
        varint::write(self.private.len() as u64, out);
        for private in &self.private {
            private.encode(out);
        }
        if let Some(signature) = self.inline_signature() {
            out.put_slice(&signature.0);
        }
    }

    /// Returns the number of bytes that `encode_payload` writes.
    fn payload_length(&self) -> usize {
        let numbers = [
            u64::from(self.step.0),
            u64::from(self.flags.0),
            u64::from(self.status.0),
            self.time,
            self.public.len() as u64,
            self.private.len() as u64,
        ];
        numbers.into_iter().map(varint::length_of).sum::<usize>()
            + self.actor.0.len()
            + self.public_salt.0.len()
            + self.public.iter().map(Field::encoded_length).sum::<usize>()
            + self.private.iter().map(Private::encoded_length).sum::<usize>()
            + self.inline_signature().map_or(0, |signature| signature.0.len())
    }

    /// Returns the signature if the LAYER frame carries it. If the layer has a body, END does.
    const fn inline_signature(&self) -> Option<&Signature> {
        if self.has(LayerFlags::BODY) { None } else { self.signature.as_ref() }
    }

    fn encode_body(&self, out: &mut BytesMut) {
        for chunk in self.data().map(Bytes::as_ref).unwrap_or_default().chunks(BODY_CHUNK) {
            let length = chunk.len();
            framing::write_measured(FrameType::BODY, length, out, |out| out.put_slice(chunk));
        }
    }
}

fn decode_u16(cursor: &mut Cursor<'_>, too_large: Kind) -> Result<u16, DecodeError> {
    let error = cursor.error(too_large);
    u16::try_from(cursor.varint()?).map_err(|_above_u16| error)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::frame::{Frame, FrameReader};

    /// Builds a layer with every kind of part and a payload of exactly `length` bytes.
    fn layer_of(length: usize) -> Layer {
        let mut layer =
            Layer::new(Step(0x4000), PublicKey([1; 32]), 1_790_000_000_000_000, Salt([2; 16]))
                .with_status(Status(999))
                .with_public(Field::bytes(FieldIndex::DETAIL, "why"))
                .with_private(Salt([3; 16]), Field::new("x-tenant", "a").unwrap());
        layer.private.push(Private::Withheld(Digest([4; 32])));
        layer.flags = LayerFlags::SIGNED;
        layer.signature = Some(Signature([5; 64]));
        let filler = |length| Field::new("x", vec![6; length]).unwrap();
        for _ in 0..length / LONG {
            layer = layer.with_private(Salt([7; 16]), filler(LONG));
        }
        // Overhead: form, salt, literal marker, name length, name, two-byte value length.
        let left = length - layer.payload_length() - (1 + 16 + 1 + 1 + 1 + 2);
        layer = layer.with_private(Salt([8; 16]), filler(left));
        layer
    }

    #[test]
    fn payload_length_matches_the_encoding() {
        // [LIM-2]
        let limit = limits::LAYER_FRAME_MAX as usize;
        for length in [1_000, limit - 1, limit, limit + 1] {
            let layer = layer_of(length);
            assert_eq!(layer.payload_length(), length);
            let mut payload = Vec::new();
            layer.encode_payload(&mut payload);
            assert_eq!(payload.len(), length);
            let fits = length <= limit;
            assert_eq!(layer.check(1), if fits { Ok(()) } else { Err(Kind::LimitExceeded) });
            let mut out = BytesMut::new();
            layer.encode(&mut out);
            let mut reader = FrameReader::new(0);
            reader.push(&out);
            match reader.next_frame() {
                Ok(Some(Frame::Layer(read))) => assert!(fits && *read == layer),
                other => assert!(!fits && other.is_err(), "{other:?}"),
            }
        }
    }

    /// A value size such that four such fields and their overhead leave space for one more.
    const LONG: usize = limits::FIELD_VALUE_MAX as usize - 400;
}
