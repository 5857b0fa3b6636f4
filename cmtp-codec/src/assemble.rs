//! Assembly of frames into layers and seals, with checks on frame order.
//!
//! See `cmtp-spec/spec/02-frames.md`, `cmtp-spec/spec/09-quic.md` and
//! `cmtp-spec/spec/12-stored.md`.

use bytes::{Bytes, BytesMut};

use cmtp_spec::{FieldIndex, LayerFlags, Step, limits};

use crate::body::{BODY_CHUNK, Body, End};
use crate::chain::Link;
use crate::core::{RedactedLayer, check_flags, check_position};
use crate::error::DecodeErrorKind as Kind;
use crate::field::Private;
use crate::frame::{Auth, Frame};
use crate::http::Secrets;
use crate::input::{Piece, is_duplex};
use crate::layer::Layer;
use crate::mesh::FORWARDED_LAYERS;
use crate::seal::Seal;

/// The source of a frame sequence, which determines the frames allowed in it.
///
/// Exhaustive, because the protocol defines exactly these three.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The client's side of a request stream: an optional AUTH, the origin, and optional SECRETS.
    Request,
    /// The node's side of a request stream: the layers after the origin, then SEAL.
    Answer,
    /// A stored file: the whole exchange.
    Stored,
}

/// A complete part of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// An AUTH frame.
    Auth(Auth),
    /// A layer, with its body.
    Link(Box<Link>),
    /// An interim seal over the layers so far.
    Interim(Box<Seal>),
    /// The final seal.
    Seal(Box<Seal>),
    /// A SECRETS frame.
    Secrets(Secrets),
    /// An INPUT frame.
    Input(Box<Piece>),
    /// A CREDIT frame.
    Credit(u64),
}

/// Assembles one message, frame by frame.
#[derive(Debug)]
pub struct Assembler {
    source: Source,
    /// Whether the request comes from a forwarding node.
    is_link: bool,
    body_max: u64,
    open: Option<OpenLayer>,
    authenticated: bool,
    has_secrets: bool,
    is_first_attempt: bool,
    /// Whether the request is a duplex call whose last piece has not arrived.
    takes_input: bool,
    /// Whether a piece has arrived.
    has_input: bool,
    has_serve: bool,
    /// Whether the last frame was an INTERIM after an input layer.
    follows_input: bool,
    last_step: Step,
    unread: bool,
    sealed: bool,
    number: u32,
    layers: u64,
    segments: u64,
}

#[derive(Debug)]
struct OpenLayer {
    layer: Box<Layer>,
    data: Chunks,
}

/// A body buffer that avoids copying if the body arrives in a single chunk.
#[derive(Debug, Default)]
struct Chunks {
    first: Bytes,
    joined: BytesMut,
    last_is_full: bool,
}

impl Assembler {
    /// Creates an assembler that accepts bodies of up to `body_max` bytes each.
    pub const fn new(source: Source, body_max: u64) -> Self {
        Self {
            source,
            is_link: false,
            body_max,
            open: None,
            authenticated: false,
            has_secrets: false,
            is_first_attempt: false,
            takes_input: false,
            has_input: false,
            has_serve: false,
            follows_input: false,
            last_step: Step::ORIGIN,
            unread: false,
            sealed: false,
            // The response does not repeat the origin.
            number: match source {
                Source::Request | Source::Stored => 0,
                Source::Answer => 1,
            },
            layers: 0,
            segments: 0,
        }
    }

    /// Resumes a message after its first `number` layers.
    #[must_use]
    pub const fn after(mut self, number: u32) -> Self {
        self.number = number;
        self
    }

    /// Expects a request on a link between nodes: three layers, without AUTH or SECRETS.
    #[must_use]
    pub const fn on_link(mut self) -> Self {
        self.is_link = true;
        self
    }

    /// Processes the next frame and returns the part that it completes, if any.
    ///
    /// # Errors
    /// Returns the violated rule if the frame is invalid or out of order.
    pub fn take(&mut self, frame: Frame) -> Result<Option<Part>, Kind> {
        // [QUI-19] [STO-1] A frame after SEAL, or after the origin's end, MUST be treated as an
        // error.
        if self.sealed {
            return Err(Kind::AfterSeal);
        }
        match frame {
            Frame::Auth(auth) => self.on_auth(auth).map(Some),
            Frame::Layer(layer) => self.on_layer(layer),
            Frame::Body(data) => self.on_body(data).map(|()| None),
            Frame::End(end) => self.on_end(end).map(Some),
            Frame::Core(core) => self.on_core(*core).map(Some),
            Frame::Interim(seal) => self.on_interim(seal).map(Some),
            Frame::Seal(seal) => self.on_seal(seal).map(Some),
            Frame::Secrets(secrets) => self.on_secrets(secrets).map(Some),
            Frame::First => self.on_first().map(|()| None),
            Frame::Input(piece) => self.on_input(piece).map(Some),
            // [DUP-3] CREDIT MAY appear anywhere in a response, except within a layer.
            Frame::Credit(size) if self.source == Source::Answer && self.open.is_none() => {
                Ok(Some(Part::Credit(size)))
            }
            // [FRM-5] A known frame on a stream where its row does not list it is an error.
            Frame::Settings(_)
            | Frame::Goaway(_)
            | Frame::Keys(_)
            | Frame::Checkpoint(_)
            | Frame::Credit(_)
            | Frame::Stop(_) => Err(Kind::Unexpected),
        }
    }

    /// Returns the layer whose body is still being received.
    pub fn open_layer(&self) -> Option<&Layer> {
        self.open.as_ref().map(|open| open.layer.as_ref())
    }

    /// Returns the number of the layer being read, or of the next layer.
    pub const fn number(&self) -> u32 {
        self.number
    }

    /// Checks that the message is complete. Call this at the end of the input.
    ///
    /// # Errors
    /// Returns [`Kind::EndsEarly`] if the message is incomplete.
    pub const fn finish(&self) -> Result<(), Kind> {
        let complete = match self.source {
            Source::Request => self.number >= self.request_layers() && self.open.is_none(),
            Source::Answer | Source::Stored => self.sealed,
        };
        // [QUI-18] [STO-1] A truncated stream or file MUST be treated as malformed.
        if complete { Ok(()) } else { Err(Kind::EndsEarly) }
    }

    /// Returns whether the request had a FIRST frame.
    pub const fn is_first_attempt(&self) -> bool {
        self.is_first_attempt
    }

    const fn request_layers(&self) -> u32 {
        if self.is_link { FORWARDED_LAYERS as u32 } else { 1 }
    }

    fn on_auth(&mut self, auth: Auth) -> Result<Part, Kind> {
        let started =
            self.authenticated || self.is_first_attempt || self.number > 0 || self.open.is_some();
        // [QUI-9] AUTH MUST be the first frame of a request stream and appear only once.
        if self.source != Source::Request || started || self.is_link {
            return Err(Kind::Unexpected);
        }
        self.authenticated = true;
        Ok(Part::Auth(auth))
    }

    fn on_first(&mut self) -> Result<(), Kind> {
        // [FRM-23] FIRST MAY appear once in a request, before its first layer.
        let has_layer = self.number > 0 || self.open.is_some();
        if self.source != Source::Request || has_layer || self.is_first_attempt {
            return Err(Kind::Unexpected);
        }
        self.is_first_attempt = true;
        Ok(())
    }

    fn on_secrets(&mut self, secrets: Secrets) -> Result<Part, Kind> {
        // [FRM-22] SECRETS MAY appear once, between layer 0 and layer 1, and MUST NOT be stored.
        let follows_origin = self.number == 1 && self.open.is_none() && !self.has_input;
        // [DUP-3] In a response, it MAY also follow an input layer before the serve layer.
        let is_in_place = follows_origin || self.follows_input && !self.has_serve;
        if self.source == Source::Stored || !is_in_place || self.has_secrets || self.is_link {
            return Err(Kind::Unexpected);
        }
        self.has_secrets = true;
        Ok(Part::Secrets(secrets))
    }

    fn on_input(&mut self, piece: Box<Piece>) -> Result<Part, Kind> {
        // [DUP-2] INPUT follows only the origin of a duplex call, up to the last piece.
        if !self.takes_input || self.open.is_some() {
            return Err(Kind::Unexpected);
        }
        self.has_input = true;
        self.takes_input = piece.total.is_none();
        Ok(Part::Input(piece))
    }

    fn on_layer(&mut self, layer: Box<Layer>) -> Result<Option<Part>, Kind> {
        self.admit_link(layer.step)?;
        check_flags(layer.flags, layer.step, self.number)?;
        check_position(layer.step, layer.status, self.number)?;
        if self.source != Source::Stored {
            // [FRM-6] Form 1 MUST NOT appear on a request stream.
            if layer.private.iter().any(|field| matches!(field, Private::Withheld(_))) {
                return Err(Kind::WithheldOnStream);
            }
            // [LAY-2] `body-unread` MUST NOT be sent in a LAYER on a request stream.
            if layer.has(LayerFlags::BODY_UNREAD) {
                return Err(Kind::FlagsDisagree);
            }
        }
        if layer.step == Step::ORIGIN {
            check_origin(&layer)?;
            self.takes_input = self.source == Source::Request && !self.is_link && is_duplex(&layer);
            self.unread = layer.has(LayerFlags::BODY_UNREAD);
        }
        if layer.has(LayerFlags::BODY) {
            self.open = Some(OpenLayer { layer, data: Chunks::default() });
            return Ok(None);
        }
        Ok(Some(self.complete(Link::Layer(*layer))))
    }

    fn on_body(&mut self, data: Bytes) -> Result<(), Kind> {
        // [FRM-8] BODY and END MUST NOT come when no layer with a body is open.
        let open = self.open.as_mut().ok_or(Kind::Unexpected)?;
        let length = open.data.len() as u64 + data.len() as u64;
        // [LIM-1] Limits are checked before allocating.
        if length > self.body_max {
            return Err(Kind::LimitExceeded);
        }
        // [STO-3] Every BODY frame except the last has `body-frame-max` bytes.
        if self.source == Source::Stored && !open.data.is_empty() && !open.data.last_is_full {
            return Err(Kind::BodyCuts);
        }
        open.data.push(data);
        Ok(())
    }

    fn on_end(&mut self, end: End) -> Result<Part, Kind> {
        let OpenLayer { mut layer, data } = self.open.take().ok_or(Kind::Unexpected)?;
        let is_returned_input = self.source == Source::Answer && layer.step == Step::INPUT;
        layer.body = match end.body {
            Body::Present { salt, .. } => Body::Present { salt, data: data.into_bytes() },
            // [FRM-9] Form 1 MUST NOT appear on a request stream and MUST NOT follow a BODY frame.
            // [DUP-11] The exception is an input layer in a response.
            Body::Withheld(_) if self.source != Source::Stored && !is_returned_input => {
                return Err(Kind::WithheldOnStream);
            }
            Body::Withheld(_) if !data.is_empty() => return Err(Kind::Unexpected),
            withheld => withheld,
        };
        layer.signature = end.signature;
        match (layer.has(LayerFlags::SIGNED), layer.signature.is_some()) {
            (true, false) => Err(Kind::PayloadTooShort),
            (false, true) => Err(Kind::PayloadTooLong),
            _ => Ok(self.complete(Link::Layer(*layer))),
        }
    }

    fn on_core(&mut self, redacted: RedactedLayer) -> Result<Part, Kind> {
        if self.source != Source::Stored {
            return Err(Kind::Unexpected);
        }
        let core = &redacted.core;
        // [FRM-11] `Chain` validates the core, and reports a broken chain at this layer.
        self.admit_link(core.step)?;
        if self.number == 0 {
            self.unread = core.flags.0 & LayerFlags::BODY_UNREAD.0 != 0;
        }
        Ok(self.complete(Link::Core(redacted)))
    }

    fn on_interim(&mut self, seal: Box<Seal>) -> Result<Part, Kind> {
        self.check_seal_position(&seal)?;
        self.follows_input = self.last_step == Step::INPUT;
        Ok(Part::Interim(seal))
    }

    fn on_seal(&mut self, seal: Box<Seal>) -> Result<Part, Kind> {
        self.check_seal_position(&seal)?;
        // [FRM-16] `heads` and `keys` MUST NOT appear in a SEAL on a request stream.
        if self.source == Source::Answer && (seal.heads.is_some() || seal.keys.is_some()) {
            return Err(Kind::ItemPlace);
        }
        // [FRM-15] `heads` MUST contain one hash per layer.
        if seal.heads.as_ref().is_some_and(|heads| heads.len() as u64 != u64::from(self.number)) {
            return Err(Kind::ItemPayload);
        }
        // [FRM-17] A SEAL MUST carry `body-unread` if, and only if, layer 0 has the flag of that
        // name.
        if self.source == Source::Stored && seal.body_unread != self.unread {
            return Err(Kind::BodyUnread);
        }
        self.sealed = true;
        Ok(Part::Seal(seal))
    }

    fn check_seal_position(&self, seal: &Seal) -> Result<(), Kind> {
        // [FRM-7] A SEAL or INTERIM frame MUST NOT come while a layer with a body is open.
        if self.source == Source::Request || self.open.is_some() || self.number == 0 {
            return Err(Kind::Unexpected);
        }
        // [STO-2] A stored message MUST NOT contain unknown SEAL items.
        if self.source == Source::Stored && seal.skipped {
            return Err(Kind::ItemPlace);
        }
        Ok(())
    }

    /// Applies the checks that LAYER and CORE frames share, and counts the layer.
    fn admit_link(&mut self, step: Step) -> Result<(), Kind> {
        // [FRM-7] A LAYER or CORE frame MUST NOT come while a layer with a body is open.
        // [QUI-15] A client MUST NOT send a layer other than the origin.
        let is_extra = self.source == Source::Request && self.number >= self.request_layers();
        if self.open.is_some() || is_extra {
            return Err(Kind::Unexpected);
        }
        let (count, limit) = match step {
            Step::SEGMENT | Step::INPUT => (&mut self.segments, limits::SEGMENTS_MAX),
            _ => (&mut self.layers, limits::LAYERS_MAX),
        };
        // [LAY-7] At most `segments-max` segments and input layers, and `layers-max` other layers.
        if *count >= limit {
            return Err(Kind::LimitExceeded);
        }
        *count += 1;
        self.last_step = step;
        self.follows_input = false;
        self.has_serve |= step == Step::SERVE;
        Ok(())
    }

    fn complete(&mut self, link: Link) -> Part {
        // Bounded by `layers-max` and `segments-max`.
        self.number = self.number.saturating_add(1);
        Part::Link(Box::new(link))
    }
}

impl Chunks {
    fn len(&self) -> usize {
        if self.joined.is_empty() { self.first.len() } else { self.joined.len() }
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn push(&mut self, data: Bytes) {
        self.last_is_full = data.len().is_multiple_of(BODY_CHUNK);
        if self.is_empty() {
            self.first = data;
            return;
        }
        if self.joined.is_empty() {
            self.joined.extend_from_slice(&self.first);
        }
        self.joined.extend_from_slice(&data);
    }

    fn into_bytes(self) -> Bytes {
        if self.joined.is_empty() { self.first } else { self.joined.freeze() }
    }
}

fn check_origin(layer: &Layer) -> Result<(), Kind> {
    let needed =
        [FieldIndex::MESSAGE_ID, FieldIndex::AUDIENCE, FieldIndex::TARGET, FieldIndex::NOT_AFTER];
    // [LAY-8] The origin MUST carry each of these.
    if needed.iter().all(|&index| layer.value(index).is_some()) {
        Ok(())
    } else {
        Err(Kind::OriginFields)
    }
}
