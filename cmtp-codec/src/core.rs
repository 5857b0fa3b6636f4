//! The fixed-size struct that is hashed for each layer (`cmtp-spec/spec/04-hashing.md`).

use bytes::{BufMut, Bytes};

use cmtp_spec::{LayerFlags, Status, Step, binding, limits, tags};

use crate::cursor::Cursor;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::hash::Digest;
use crate::key::{PublicKey, Signature};
use crate::varint;

/// The hashed form of a layer. It is sent in place of a layer that is withheld entirely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Core {
    /// The layer's step.
    pub step: Step,
    /// The layer's flags.
    pub flags: LayerFlags,
    /// The layer's status.
    pub status: Status,
    /// The layer's position in the chain.
    pub number: u32,
    /// Number of public fields.
    pub public_count: u16,
    /// Number of private fields.
    pub private_count: u16,
    /// The actor's timestamp, in microseconds since 1970.
    pub time: u64,
    /// The key of the party that added the layer.
    pub actor: PublicKey,
    /// R, the root hash of the fields.
    pub fields_root: Digest,
    /// B, the hash of the body.
    pub body: Digest,
    /// The hash of the previous layer.
    pub prev: Digest,
}

impl Core {
    /// Encoded size in bytes.
    pub const LENGTH: usize = 152;

    /// Validates the core, except for its link to the chain.
    pub(crate) fn check(&self) -> Result<(), Kind> {
        // [FRM-11] Step, flags, status and time must be valid according to chapter 3.
        check_flags(self.flags, self.step, self.number)?;
        check_position(self.step, self.status, self.number)?;
        if self.time > varint::MAX {
            return Err(Kind::TimeTooLarge);
        }
        // [FRM-11] B must be zero if the `body` flag is not set.
        if self.flags.0 & LayerFlags::BODY.0 == 0 && self.body != Digest::ZERO {
            return Err(Kind::FlagsDisagree);
        }
        Ok(())
    }

    /// Encodes the core.
    pub fn to_bytes(&self) -> [u8; Self::LENGTH] {
        let mut bytes = [0; Self::LENGTH];
        self.put(&mut bytes.as_mut_slice());
        bytes
    }

    /// Returns the layer hash L.
    pub fn hash(&self) -> Digest {
        let mut image = [0; 8 + Self::LENGTH];
        let mut out = image.as_mut_slice();
        out.put_slice(&tags::LAYER);
        self.put(&mut out);
        Digest::of(&image)
    }

    #[inline(always)]
    fn put(&self, out: &mut impl BufMut) {
        out.put_u16(binding::VERSION);
        out.put_u16(self.step.0);
        out.put_u16(self.flags.0);
        out.put_u16(self.status.0);
        out.put_u32(self.number);
        out.put_u16(self.public_count);
        out.put_u16(self.private_count);
        out.put_u64(self.time);
        for part in [&self.actor.0, &self.fields_root.0, &self.body.0, &self.prev.0] {
            out.put_slice(part);
        }
    }
}

/// The payload of a CORE frame: a layer redacted to its core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RedactedLayer {
    /// The layer's core.
    pub core: Core,
    /// The actor's signature over the layer hash.
    pub signature: Option<Signature>,
}

impl RedactedLayer {
    pub(crate) fn decode(payload: &Bytes, base: u64) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(payload, base);
        // [FRM-11] A CORE MUST have version 0.
        if cursor.u16()? != binding::VERSION {
            return Err(Kind::UnknownVersion.at(base));
        }
        let core = Core {
            step: Step(cursor.u16()?),
            flags: LayerFlags(cursor.u16()?),
            status: Status(cursor.u16()?),
            number: cursor.u32()?,
            public_count: cursor.u16()?,
            private_count: cursor.u16()?,
            time: cursor.u64()?,
            actor: PublicKey(cursor.array()?),
            fields_root: Digest(cursor.array()?),
            body: Digest(cursor.array()?),
            prev: Digest(cursor.array()?),
        };
        let signed = core.flags.0 & LayerFlags::SIGNED.0 != 0;
        let signature = if signed { Some(Signature(cursor.array()?)) } else { None };
        cursor.finish()?;
        Ok(Self { core, signature })
    }

    /// Returns the number of bytes that [`RedactedLayer::encode`] writes.
    pub(crate) fn encoded_length(&self) -> usize {
        Core::LENGTH + self.signature.map_or(0, |signature| signature.0.len())
    }

    pub(crate) fn encode(&self, out: &mut impl BufMut) {
        out.put_slice(&self.core.to_bytes());
        if let Some(signature) = &self.signature {
            out.put_slice(&signature.0);
        }
    }
}

/// Rejects flag bits that version 0 does not define.
pub(crate) fn check_known(flags: LayerFlags) -> Result<(), Kind> {
    let known = LayerFlags::ALL.iter().fold(0, |bits, flag| bits | flag.0);
    // [LAY-1] Flag bits that are not listed MUST be zero.
    if flags.0 & !known == 0 { Ok(()) } else { Err(Kind::UnknownFlags) }
}

/// Rejects flags that conflict with each other or with the layer's step or position.
pub(crate) fn check_flags(flags: LayerFlags, step: Step, number: u32) -> Result<(), Kind> {
    check_known(flags)?;
    let has = |flag: LayerFlags| flags.0 & flag.0 != 0;
    // [LAY-2] `body-unread` MUST appear only on layer 0, and never with `body` or `signed`.
    let unread = has(LayerFlags::BODY_UNREAD)
        && (number > 0 || has(LayerFlags::BODY) || has(LayerFlags::SIGNED));
    // [LAY-3] `cut` MUST appear only on segments, `complete` also on input, and never both.
    let (complete, cut) = (has(LayerFlags::COMPLETE), has(LayerFlags::CUT));
    let ends = complete && cut || (cut || complete && step != Step::INPUT) && step != Step::SEGMENT;
    if unread || ends { Err(Kind::FlagsDisagree) } else { Ok(()) }
}

/// Rejects an out-of-range status, and a step or status that is invalid at position `number`.
pub(crate) fn check_position(step: Step, status: Status, number: u32) -> Result<(), Kind> {
    // [LAY-5] A status MUST be at most `status-max`.
    if u64::from(status.0) > limits::STATUS_MAX {
        return Err(Kind::StatusTooLarge);
    }
    // [LAY-4] Layer 0 MUST have step `origin` and status 0; no other layer has step `origin`.
    let is_origin = step == Step::ORIGIN;
    if is_origin != (number == 0) || is_origin && status != Status::NONE {
        return Err(Kind::OriginPlace);
    }
    Ok(())
}
