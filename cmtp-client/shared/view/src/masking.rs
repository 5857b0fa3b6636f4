//! [WHD-6] [WHD-7] The texts of the bodies and fields that have a password or a token.

use std::ops::Range;

use bytes::Bytes;
use cmtp_codec::journal::{Masked, MaskedPart};
use cmtp_codec::{Layer, Link};
use cmtp_spec::{FieldIndex, Status, Step, binding};

use crate::body_text::{BodyText, LayerFormat, without_coding};
use crate::conversation::{Payloads, Side};
use crate::secret_fields::Scanner;

/// A search for secrets in the layers of one message, in their order.
#[derive(Clone, Debug, Default)]
pub struct Masker {
    request: Direction,
    response: Direction,
    /// The secrets of the request, which the response may repeat.
    echoes: Vec<Vec<u8>>,
}

/// The parts that a reader masks, in the order of their cost. Exhaustive, because a layer has no others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaskDepth {
    /// Only fields.
    Fields,
    /// Also bodies that are not compressed.
    Plain,
    /// All bodies.
    Decoded,
}

/// The state between the pieces of one body.
#[derive(Clone, Debug, Default)]
struct Direction {
    scanner: Scanner,
    coded: Option<Coded>,
    websocket: Option<Payloads>,
    has_secret: bool,
}

/// A body with a content coding.
#[derive(Clone, Debug)]
struct Coded {
    coding: String,
    pieces: Vec<Bytes>,
    /// The bytes that were decoded so far. Each piece is decoded together with the earlier ones.
    work: usize,
}

/// The secrets in a piece of a body.
enum Found {
    Nothing,
    Text(Vec<u8>),
    /// The text has no content coding.
    Decoded(Vec<u8>),
    /// A piece of a compressed stream has no text of its own.
    NoText,
}

impl Masker {
    /// Adds a secret of the request, unless it is short enough to occur in a response by chance.
    pub fn add_echo(&mut self, secret: &[u8]) {
        let is_new = !self.echoes.iter().any(|it| it == secret);
        if ECHO_LENGTHS.contains(&secret.len()) && self.echoes.len() < ECHOES_MAX && is_new {
            self.echoes.push(secret.to_vec());
        }
    }

    /// Returns the parts of the next layer that must be masked. Its body is read only if `has_body`.
    pub fn parts(&mut self, layer: &Layer, has_body: bool) -> Vec<MaskedPart> {
        let is_request = matches!(layer.step, Step::ORIGIN | Step::INPUT);
        if !is_request && !matches!(layer.step, Step::SERVE | Step::SEGMENT) {
            return Vec::new();
        }
        self.begin(layer);
        let (side, echoes) = match is_request {
            true => (&mut self.request, &[][..]),
            false => (&mut self.response, &self.echoes[..]),
        };
        let is_piece = matches!(layer.step, Step::INPUT | Step::SEGMENT);
        let mut values = Vec::new();
        let found = match layer.data().filter(|it| has_body && !it.is_empty()) {
            Some(data) => side.push(data, is_piece, echoes, &mut values),
            None => Found::Nothing,
        };
        let is_decoded = matches!(found, Found::Decoded(_));
        let body = |text| MaskedPart { place: 0, name: String::new(), text, is_decoded };
        let mut parts = match found {
            Found::Nothing => Vec::new(),
            Found::Text(text) | Found::Decoded(text) => vec![body(Some(text.into()))],
            Found::NoText => vec![body(None)],
        };
        side.has_secret |= !parts.is_empty();
        for (place, private) in (1..).zip(&layer.private) {
            let Some(field) = private.field() else { continue };
            let name = field.name.as_str();
            let text = if side.has_secret && Masked::is_digest(name) {
                (name != binding::INPUT_TOTAL).then(|| vec![b'*'; field.value.len()])
            } else {
                let places = Scanner::whole(&field.value, echoes);
                if places.is_empty() || !Masked::may_cover(field) {
                    continue;
                }
                Some(with_stars(&field.value, places, &mut values))
            };
            parts.push(MaskedPart {
                place,
                name: name.to_owned(),
                text: text.map(Bytes::from),
                is_decoded: false,
            });
        }
        values.iter().filter(|_| is_request).for_each(|it| self.add_echo(it));
        parts
    }

    /// [WHD-12] Returns whether the texts in `parts` differ from the next layer only by `*`. That layer is whole.
    pub fn is_faithful(&mut self, layer: &Layer, parts: &[MaskedPart]) -> bool {
        self.begin(layer);
        let side = match layer.step {
            Step::ORIGIN | Step::INPUT => &mut self.request,
            _ => &mut self.response,
        };
        let before = side.websocket.clone();
        let payloads = side.websocket.as_mut().zip(layer.data()).map(|(it, data)| it.push(data).0);
        let agrees = |text: &[u8], original: &[u8]| {
            text.len() == original.len()
                && text.iter().zip(original).all(|(shown, byte)| shown == byte || *shown == b'*')
        };
        parts.iter().all(|part| {
            let Some(text) = &part.text else { return true };
            let Some((_, original)) = part.disclosed_in(layer) else { return false };
            match (part.place, before.clone().zip(payloads.as_ref()), &side.coded) {
                (1.., ..) => agrees(text, original),
                (0, Some((mut frames, payloads)), _) => agrees(&frames.push(text).0, payloads),
                (0, None, Some(coded)) if part.is_decoded => {
                    without_coding(original, &coded.coding).is_some_and(|it| agrees(text, &it))
                }
                (0, None, _) => agrees(text, original),
            }
        })
    }

    /// Reads the framing of a direction from its first layer.
    fn begin(&mut self, layer: &Layer) {
        let side = match layer.step {
            Step::ORIGIN => &mut self.request,
            Step::SERVE if layer.status == SWITCHING => {
                self.request.websocket = Some(Payloads::new(Side::Caller));
                self.response.websocket = Some(Payloads::new(Side::Service));
                return;
            }
            Step::SERVE => &mut self.response,
            _ => return,
        };
        let coding = is_coded(layer).then(|| LayerFormat::of(layer).content_encoding).flatten();
        side.coded = coding.map(|coding| Coded { coding, pieces: Vec::new(), work: 0 });
    }
}

impl Direction {
    /// Searches the next piece, and adds some of its secrets to `values`.
    fn push(
        &mut self,
        data: &Bytes,
        is_piece: bool,
        echoes: &[Vec<u8>],
        values: &mut Vec<Vec<u8>>,
    ) -> Found {
        if let Some(frames) = &mut self.websocket {
            let (plain, payloads) = frames.push(data);
            let mut places = Vec::new();
            for payload in payloads {
                let start = payload.place.start;
                let found = self.scanner.push(&plain[payload.place], echoes, !payload.is_last);
                places.extend(found.into_iter().map(|it| it.start + start..it.end + start));
                if payload.is_last {
                    self.scanner = Scanner::default();
                }
            }
            if places.is_empty() {
                return Found::Nothing;
            }
            // The text keeps each frame's masking key.
            let mut text = with_stars(&plain, places, values);
            for ((shown, plain), sent) in text.iter_mut().zip(&plain).zip(data) {
                *shown ^= plain ^ sent;
            }
            return Found::Text(text);
        }
        // A later piece of a compressed body may refer to the bytes of the secret.
        if self.coded.is_some() && self.has_secret {
            return Found::NoText;
        }
        if let Some(decoded) = self.coded.as_mut().and_then(|it| it.push(data)) {
            return match Scanner::default().push(&decoded, echoes, is_piece) {
                places if places.is_empty() => Found::Nothing,
                _ if is_piece => Found::NoText,
                places => Found::Decoded(with_stars(&decoded, places, values)),
            };
        }
        let found = match is_piece {
            true => self.scanner.push(data, echoes, true),
            false => self.scanner.begin(data, echoes),
        };
        match found {
            places if places.is_empty() => Found::Nothing,
            _ if is_piece && self.coded.is_some() => Found::NoText,
            places => Found::Text(with_stars(data, places, values)),
        }
    }
}

impl Coded {
    /// Returns the body so far without its coding, unless that fails or has cost too much.
    fn push(&mut self, data: &Bytes) -> Option<Vec<u8>> {
        if self.work >= BodyText::MAX {
            self.pieces = Vec::new();
            return None;
        }
        self.pieces.push(data.clone());
        let body = self.pieces.concat();
        let decoded = without_coding(&body, &self.coding);
        self.work += body.len() + decoded.as_ref().map_or(0, Vec::len);
        decoded
    }
}

/// [WHD-11] Masks the secrets that `links` have in clear, for a display or a search. Returns whether any part is
/// masked.
pub fn mask_secrets(links: &mut [Link], depth: MaskDepth) -> bool {
    let mut masker = Masker::default();
    let mut has_any = false;
    for link in links {
        let Link::Layer(layer) = link else { continue };
        let has_body = match depth {
            MaskDepth::Fields => false,
            MaskDepth::Plain => !is_coded(layer),
            MaskDepth::Decoded => true,
        };
        let parts = masker.parts(layer, has_body);
        if !parts.is_empty() {
            let frame = Masked { layer: 0, parts, boxed: Bytes::new() };
            frame.withhold(layer);
            Masked::show(&[frame], std::slice::from_mut(link), 0);
            has_any = true;
        }
    }
    has_any
}

/// [DOR-36] Returns whether a field of `layer`, or its body unless that is compressed, has a secret.
pub fn has_secret(layer: &Layer) -> bool {
    !Masker::default().parts(layer, !is_coded(layer)).is_empty()
}

fn is_coded(layer: &Layer) -> bool {
    let coding = Some(FieldIndex::CONTENT_ENCODING);
    layer.fields().any(|it| it.name.index() == coding && it.value != "identity")
}

fn with_stars(bytes: &[u8], places: Vec<Range<usize>>, values: &mut Vec<Vec<u8>>) -> Vec<u8> {
    let mut text = bytes.to_vec();
    for place in places {
        if values.len() < ECHOES_MAX && ECHO_LENGTHS.contains(&place.len()) {
            values.push(bytes[place.clone()].to_vec());
        }
        text[place].fill(b'*');
    }
    text
}

const SWITCHING: Status = Status(101);
/// Each costs a pass over the response.
const ECHOES_MAX: usize = 8;
const ECHO_LENGTHS: Range<usize> = 8..8192;
