//! The MASKED frame, which only a journal has (`cmtp-spec/spec/42-withheld.md`).

use bytes::{BufMut, Bytes, BytesMut};
use cmtp_spec::{FieldIndex, FrameType, Step, binding, limits};

use crate::body::Body;
use crate::chain::Link;
use crate::cursor::Cursor;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::field::{Field, Private};
use crate::hash::{self, Digest, Salt};
use crate::http::header_name;
use crate::journal::message::RecordError;
use crate::layer::{Layer, NO_TEXT};
use crate::mesh::{FORWARDED_LAYERS, ForwardedTarget, is_served};
use crate::receipt::Entry;
use crate::{framing, varint};

/// The parts of one layer that the journal withholds because of a password or a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Masked {
    /// The number of the layer.
    pub layer: u32,
    /// The parts, in the order of their places.
    pub parts: Vec<MaskedPart>,
    /// The encrypted [`Self::originals`].
    pub boxed: Bytes,
}

/// A body or a private field, as readers get it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaskedPart {
    /// 0 for the body, and n for the n-th private field.
    pub place: usize,
    /// The name of the field. It is empty for the body.
    pub name: String,
    /// The value with `*` for each byte of a secret, unless only the box has the value.
    pub text: Option<Bytes>,
    /// Whether the text is a body without the content coding of its layer.
    pub is_decoded: bool,
}

/// [WHD-9] The digest of the frames that no layer names yet.
#[derive(Clone, Copy, Debug, Default)]
pub struct MaskedDigest(Option<Digest>);

/// [WHD-10] The comparison of a message's MASKED frames with its layers.
#[derive(Clone, Debug, Default)]
pub(crate) struct MaskedCheck {
    unnamed: MaskedDigest,
    /// Whether a later layer must name one of those frames.
    needs_name: bool,
    is_served: bool,
    /// Whether an erased record may have had frames that the next digest covers.
    is_lost: bool,
}

impl Masked {
    /// [WHD-8] Splits a record's content into its MASKED frames and the frames of its layers.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if a MASKED frame is malformed.
    pub fn split(mut content: Bytes) -> Result<(Vec<Self>, Bytes), DecodeError> {
        let mut frames: Vec<Self> = Vec::new();
        while content.first().is_some_and(|it| u64::from(*it) == FrameType::MASKED.0) {
            let mut cursor = Cursor::new(&content, 0);
            cursor.u8()?;
            let frame = Self::decode(&sized(&mut cursor)?)?;
            if frames.last().is_some_and(|last| last.layer >= frame.layer) {
                return Err(cursor.error(Kind::Unexpected));
            }
            frames.push(frame);
            content = cursor.rest();
        }
        Ok((frames, content))
    }

    fn decode(payload: &Bytes) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(payload, 0);
        let layer = cursor.bounded(u32::MAX.into())? as u32;
        let mut parts: Vec<MaskedPart> = Vec::new();
        for _ in 0..cursor.bounded(limits::FIELDS_MAX + 1)? {
            let place = cursor.bounded(limits::FIELDS_MAX)?;
            let name = String::from_utf8(sized(&mut cursor)?.into()).ok();
            let name = name.filter(|name| name.is_empty() == (place == 0));
            let name = name.filter(|_| parts.last().is_none_or(|last| last.place < place));
            let name = name.ok_or_else(|| cursor.error(Kind::Unexpected))?;
            let form = cursor.u8()?;
            let text = match (form, place) {
                (0, _) => None,
                (1, _) | (2, 0) => Some(sized(&mut cursor)?),
                _ => return Err(cursor.error(Kind::UnknownForm)),
            };
            parts.push(MaskedPart { place, name, text, is_decoded: form == 2 });
        }
        Ok(Self { layer, parts, boxed: cursor.rest() })
    }

    /// Encodes the frame.
    pub fn encode(&self, out: &mut BytesMut) {
        framing::write(FrameType::MASKED, out, |out| {
            varint::write(self.layer.into(), out);
            varint::write(self.parts.len() as u64, out);
            for MaskedPart { place, name, text, is_decoded } in &self.parts {
                varint::write(*place as u64, out);
                put_sized(name.as_bytes(), out);
                out.put_u8(u8::from(text.is_some()) + u8::from(*is_decoded));
                text.iter().for_each(|text| put_sized(text, out));
            }
            out.put_slice(&self.boxed);
        });
    }

    /// [WHD-6] Returns whether a field may be masked. Audits and erasures need the others.
    pub fn may_cover(field: &Field) -> bool {
        let name = field.name.as_str();
        name == binding::HTTP_QUERY
            || header_name(field).is_some_and(|it| it != "destination")
            || Self::is_digest(name)
    }

    /// Returns whether a field with this name would confirm a guess of its layer's body.
    pub fn is_digest(name: &str) -> bool {
        let name = name.strip_prefix("http-").unwrap_or(name);
        matches!(name, "etag" | "digest" | "content-digest" | "repr-digest" | "content-md5")
            || name == binding::INPUT_TOTAL
    }

    /// Returns the content of the box: the salt and the value of each part in `layer`.
    pub fn originals(&self, layer: &Layer) -> BytesMut {
        let mut plain = BytesMut::new();
        for (salt, value) in self.parts.iter().filter_map(|it| it.disclosed_in(layer)) {
            plain.put_slice(&salt.0);
            put_sized(value, &mut plain);
        }
        plain
    }

    /// Replaces the parts in `layer` by their hashes.
    pub fn withhold(&self, layer: &mut Layer) {
        for part in &self.parts {
            match (part.place.checked_sub(1), &layer.body) {
                (Some(at), _) => {
                    if let Some(private) = layer.private.get_mut(at) {
                        *private = Private::Withheld(private.leaf());
                    }
                }
                (None, Body::Present { salt, data }) => {
                    layer.body = Body::Withheld(hash::body(salt, data));
                }
                (None, _) => {}
            }
        }
    }

    /// [WHD-11] Puts the texts of `frames` into `links`, whose first has the number `first`. The result is only
    /// for reading, because it has other hashes.
    pub fn show(frames: &[Self], links: &mut [Link], first: u32) {
        for frame in frames {
            let link = frame.layer.checked_sub(first).and_then(|at| links.get_mut(at as usize));
            let Some(Link::Layer(layer)) = link else { continue };
            for part in &frame.parts {
                if let Some(text) = &part.text {
                    part.fill(layer, Salt([0; 16]), text.clone());
                }
            }
            if frame.parts.iter().any(|it| it.is_decoded) {
                let stays = |it: &Field| it.name.index() != Some(FieldIndex::CONTENT_ENCODING);
                layer.public.retain(stays);
                layer.private.retain(|it| it.field().is_none_or(stays));
            }
        }
    }

    /// Marks the parts that `layer` still withholds after [`Self::show`]. A digest has no content to search.
    pub(super) fn mark_without_text(&self, layer: &mut Layer) {
        for part in self.parts.iter().filter(|it| !Self::is_digest(&it.name)) {
            match part.place.checked_sub(1).map(|at| layer.private.get_mut(at)) {
                Some(Some(Private::Withheld(hash))) => *hash = NO_TEXT,
                None if matches!(layer.body, Body::Withheld(_)) => {
                    layer.body = Body::Withheld(NO_TEXT);
                }
                _ => {}
            }
        }
    }

    /// Returns `layer` with the `originals` from the box, unless they have other hashes.
    pub fn restore(&self, layer: &Layer, originals: &Bytes) -> Option<Layer> {
        let mut whole = layer.clone();
        let mut cursor = Cursor::new(originals, 0);
        for part in &self.parts {
            let salt = Salt(cursor.array().ok()?);
            part.fill(&mut whole, salt, sized(&mut cursor).ok()?)?;
        }
        cursor.finish().ok()?;
        (whole.core(0, Digest::ZERO) == layer.core(0, Digest::ZERO)).then_some(whole)
    }

    pub(crate) fn covers(&self, place: usize) -> bool {
        self.parts.iter().any(|it| it.place == place)
    }
}

impl MaskedPart {
    /// Returns the salt and the value of this part, unless `layer` lacks them.
    pub fn disclosed_in<'a>(&self, layer: &'a Layer) -> Option<(Salt, &'a Bytes)> {
        match (self.place.checked_sub(1), &layer.body) {
            (Some(at), _) => match layer.private.get(at)? {
                Private::Disclosed { salt, field } => Some((*salt, &field.value)),
                Private::Withheld(_) => None,
            },
            (None, Body::Present { salt, data }) => Some((*salt, data)),
            (None, _) => None,
        }
    }

    /// Sets the value, if `layer` withholds this part.
    fn fill(&self, layer: &mut Layer, salt: Salt, value: Bytes) -> Option<()> {
        let Some(at) = self.place.checked_sub(1) else {
            let is_withheld = matches!(layer.body, Body::Withheld(_));
            return is_withheld.then(|| layer.body = Body::Present { salt, data: value });
        };
        let field = Field::new(&self.name, value).ok().filter(Masked::may_cover)?;
        let private = layer.private.get_mut(at).filter(|it| it.field().is_none())?;
        *private = Private::Disclosed { salt, field };
        Some(())
    }
}

impl MaskedDigest {
    /// Adds the next frame.
    pub fn push(&mut self, frame: &Masked) {
        let mut bytes = BytesMut::from(&self.0.unwrap_or(Digest::ZERO).0[..]);
        frame.encode(&mut bytes);
        self.0 = Some(Digest::of(&bytes));
    }

    /// Returns the field `cmtp-masked` for the node's next layer, if there are frames, and starts again.
    pub fn take_field(&mut self) -> Option<Field> {
        Field::new(binding::MASKED_FIELD, self.0.take()?.to_string()).ok()
    }

    /// Returns the field `cmtp-masked` of `layer`.
    pub fn field_in(layer: &Layer) -> Option<&Field> {
        layer.public.iter().find(|it| it.name.as_str() == binding::MASKED_FIELD)
    }

    /// [WHD-9] Returns whether one of `links` names a frame, so that their message has a masked part.
    pub fn is_in(links: &[Link]) -> bool {
        links.iter().filter_map(Link::layer).any(|layer| Self::field_in(layer).is_some())
    }

    /// Returns whether the layer `number` after the request may have that field. An input layer has a fixed form,
    /// and a peer's layer names the peer's frames.
    pub fn is_named_in(is_forwarder: bool, number: u32, step: Step) -> bool {
        match is_forwarder {
            true => (number as usize) < FORWARDED_LAYERS || step == Step::CHECK,
            false => step != Step::INPUT,
        }
    }
}

impl MaskedCheck {
    /// Takes the next record, whose first layer has the number `first`. `frames` is `None` if its content is erased.
    pub(crate) fn push(
        &mut self,
        entry: &Entry,
        first: u32,
        links: &[Link],
        frames: Option<&[Masked]>,
    ) -> Result<(), RecordError> {
        if first == 0 {
            self.is_served = is_served(entry.opcode, links.iter().map(Link::step));
        }
        let Some(frames) = frames else {
            // Erasing a request must not free the operator to give its response another text.
            let names_all = |it: &Link| matches!(it.step(), Step::DISPATCH | Step::FORWARD);
            self.is_lost = !links.last().is_some_and(names_all);
            self.needs_name = false;
            self.unnamed = MaskedDigest::default();
            return Ok(());
        };
        let mut frames = frames.iter().peekable();
        for (number, link) in (first..).zip(links) {
            if let Some(frame) = frames.next_if(|it| it.layer == number) {
                let has_text = frame.parts.iter().any(|it| it.text.is_some());
                self.needs_name |= has_text || link.step() != Step::SERVE;
                self.unnamed.push(frame);
            }
            let Some(field) = link.layer().and_then(MaskedDigest::field_in) else { continue };
            let requested = if self.is_served { FORWARDED_LAYERS as u32 } else { 1 };
            let is_forwarder = ForwardedTarget::is_opcode(entry.opcode);
            if number >= requested && MaskedDigest::is_named_in(is_forwarder, number, link.step()) {
                self.needs_name = false;
                let is_lost = std::mem::take(&mut self.is_lost);
                if self.unnamed.take_field().as_ref() != Some(field) && !is_lost {
                    return Err(RecordError::OtherMask);
                }
            }
        }
        match frames.next().is_some() || entry.ends_message() && self.needs_name {
            true => Err(RecordError::OtherMask),
            false => Ok(()),
        }
    }

    /// Returns whether a frame so far is in no layer's digest.
    pub(crate) const fn has_unnamed(&self) -> bool {
        self.unnamed.0.is_some() && !self.is_lost
    }
}

fn sized(cursor: &mut Cursor<'_>) -> Result<Bytes, DecodeError> {
    let length = cursor.bounded(u32::MAX.into())?;
    cursor.take(length)
}

fn put_sized(bytes: &[u8], out: &mut BytesMut) {
    varint::write(bytes.len() as u64, out);
    out.put_slice(bytes);
}
