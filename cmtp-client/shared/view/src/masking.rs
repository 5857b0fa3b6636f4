//! [WHD-6] [WHD-7] The texts of the bodies and fields that have a password or a token.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use cmtp_codec::http::Secrets;
use cmtp_codec::journal::{Masked, MaskedPart};
use cmtp_codec::{Layer, Link};
use cmtp_spec::{FieldIndex, Status, Step, binding};

use crate::body_text::{BodyText, LayerFormat, PieceDecoder, unescaped, without_coding};
use crate::conversation::{Payloads, SearchGap, Side};
use crate::credential_text::credential_texts;
use crate::secret_fields::{BodyScanner, Scanner, Source};

/// A search for secrets in the layers of one message, in their order.
#[derive(Clone, Debug, Default)]
pub struct Masker {
    request: Direction,
    response: Direction,
    /// The secrets of the request, which the response may repeat.
    echoes: Vec<Vec<u8>>,
    /// The number of first `echoes` that come from ancestors, and that the request may repeat too.
    inherited: usize,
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
    scanner: BodyScanner,
    coded: Option<Coded>,
    websocket: Option<Payloads>,
    has_secret: bool,
}

/// A body with a content coding.
#[derive(Clone, Debug)]
struct Coded {
    coding: String,
    /// The body of the first layer, until a piece follows it.
    head: Bytes,
    /// The bytes of the pieces so far.
    length: u64,
    /// A decoder cannot be copied. Clones of a [`Masker`] share it, so they must get the same pieces.
    stream: Option<Arc<Mutex<CodedStream>>>,
}

/// The search through the decoded pieces of a stream.
#[derive(Debug)]
struct CodedStream {
    /// `None` after a piece that may have a secret.
    decoder: Option<PieceDecoder>,
    scanner: BodyScanner,
    /// The bytes of the pieces that have no secret.
    clean: u64,
    /// The bytes that those pieces decode to.
    decoded: usize,
    /// The bytes that the decoder may still process.
    allowance: usize,
}

/// The secrets in a piece of a body.
enum Found {
    Nothing,
    Text(Vec<u8>),
    /// The text has no content coding.
    Decoded(Vec<u8>),
    /// A piece of a compressed stream has no text of its own, and nor has a body that was not fully decoded.
    NoText,
}

impl Masker {
    /// Creates the search for a call with these secret headers, whose credentials the response may repeat.
    pub fn new(secrets: Option<&Secrets>) -> Self {
        Self::default().with_headers(secrets)
    }

    /// [INR-16] Creates the search for an inner call of this call, whose service may pass on the secrets of
    /// its request under any name.
    #[must_use]
    pub fn for_inner_call(&self, secrets: Option<&Secrets>) -> Self {
        let echoes = self.echoes.clone();
        Self { inherited: echoes.len(), echoes, ..Self::default() }.with_headers(secrets)
    }

    fn with_headers(mut self, secrets: Option<&Secrets>) -> Self {
        // Pages repeat the others by design.
        let is_credential = |name: &str| name != "cookie" && !name.contains("srf");
        for (_, value) in
            secrets.into_iter().flat_map(Secrets::iter).filter(|it| is_credential(it.0))
        {
            credential_texts(value).for_each(|it| self.add_echo(&it));
        }
        self
    }

    /// Adds a secret of the request, unless it is short enough to occur in a response by chance.
    fn add_echo(&mut self, secret: &[u8]) {
        let is_new = !self.echoes.iter().any(|it| it == secret);
        if ECHO_LENGTHS.contains(&secret.len())
            && self.echoes.len() < self.inherited + ECHOES_MAX
            && is_new
        {
            self.echoes.push(secret.to_vec());
        }
    }

    /// Adds a value of the request as it was sent, and as a response may escape it.
    fn add_value(&mut self, value: &[u8]) {
        self.add_echo(value);
        let Ok(text) = String::from_utf8(unescaped(value).into_owned()) else { return };
        if text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it)) {
            return;
        }
        let json = serde_json::Value::from(text.as_str()).to_string();
        let json = &json[1..json.len() - 1];
        let python = with_unicode_escapes(json, |it| !it.is_ascii());
        let go = with_unicode_escapes(json, |it| "&<>".contains(it));
        let html = maud::html! { (text) }.into_string();
        for form in [text.as_str(), json, &python, &go, &html] {
            self.add_echo(form.as_bytes());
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
            true => (&mut self.request, &self.echoes[..self.inherited]),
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
                let places = Scanner::new(Source::Field).whole(&field.value, echoes);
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
        values.iter().filter(|_| is_request).for_each(|it| self.add_value(it));
        parts
    }

    /// Like [`mask_secrets`], for the next layers. A body that gets no text is noted in `gap`.
    pub fn mask(
        &mut self,
        links: &mut [Link],
        depth: MaskDepth,
        gap: &mut Option<SearchGap>,
    ) -> bool {
        let mut has_any = false;
        for link in links {
            let Link::Layer(layer) = link else { continue };
            let has_body = match depth {
                MaskDepth::Fields => false,
                MaskDepth::Plain => !is_coded(layer),
                MaskDepth::Decoded => true,
            };
            let parts = self.parts(layer, has_body);
            if parts.iter().any(|it| it.place == 0 && it.text.is_none()) {
                SearchGap::Unmaskable.note(gap);
            }
            if !parts.is_empty() {
                let frame = Masked { layer: 0, parts, boxed: Bytes::new() };
                frame.withhold(layer);
                Masked::show(&[frame], std::slice::from_mut(link), 0);
                has_any = true;
            }
        }
        has_any
    }

    /// Returns about how many bytes it holds to read the next pieces of streams.
    pub fn buffered(&self) -> usize {
        let coded = [&self.request.coded, &self.response.coded];
        coded.into_iter().flatten().map(Coded::buffered).sum::<usize>()
            + self.response.scanner.buffered()
    }

    /// Frees those bytes. Later pieces of a compressed stream then count as secrets.
    pub fn release(&mut self) {
        self.response.scanner.release();
        for side in [&mut self.request, &mut self.response] {
            if let Some(coded) = &mut side.coded {
                coded.head = Bytes::new();
                coded.stream = None;
                side.has_secret = true;
            }
        }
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
                self.response.scanner = BodyScanner::for_messages();
                return;
            }
            Step::SERVE => {
                let name = Some(FieldIndex::CONTENT_TYPE);
                let content_type = layer.fields().find(|it| it.name.index() == name);
                let content_type = content_type.map_or(&[][..], |it| &it.value);
                self.response.scanner =
                    BodyScanner::for_response(layer.status.0 >= 400, content_type);
                &mut self.response
            }
            _ => return,
        };
        let coding = is_coded(layer).then(|| LayerFormat::of(layer).content_encoding).flatten();
        side.coded =
            coding.map(|coding| Coded { coding, head: Bytes::new(), length: 0, stream: None });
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
                let found =
                    self.scanner.push_message(&plain[payload.place], echoes, payload.is_last);
                places.extend(found.into_iter().map(|it| it.start + start..it.end + start));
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
        if let Some(coded) = &mut self.coded {
            let found = match is_piece {
                true => coded.push(data, &self.scanner, echoes),
                false => coded.begin(data, &self.scanner, echoes, values),
            };
            if let Some(found) = found {
                return found;
            }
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
    /// A decoder's window has at most the bytes that it has produced.
    fn buffered(&self) -> usize {
        let stream = self.stream.as_ref().and_then(|it| it.lock().ok());
        let held = stream.map_or(0, |it| it.decoded.min(BodyText::MAX) + it.scanner.buffered());
        self.head.len() + held
    }

    /// Searches the body of the first layer. Returns `None` if nothing of it could be decoded.
    fn begin(
        &mut self,
        body: &Bytes,
        scanner: &BodyScanner,
        echoes: &[Vec<u8>],
        values: &mut Vec<Vec<u8>>,
    ) -> Option<Found> {
        self.head = body.clone();
        let decoded = Bytes::from(without_coding(body, &self.coding)?);
        // [WHD-6] The rest may have a secret.
        if decoded.len() >= BodyText::MAX {
            return Some(Found::NoText);
        }
        Some(match scanner.fresh().begin(&decoded, echoes) {
            places if places.is_empty() => Found::Nothing,
            places => Found::Decoded(with_stars(&decoded, places, values)),
        })
    }

    /// Like [`Self::begin`], for a later piece. [WHD-6] One that costs too much to search counts as a secret.
    fn push(&mut self, piece: &[u8], scanner: &BodyScanner, echoes: &[Vec<u8>]) -> Option<Found> {
        let head = std::mem::take(&mut self.head);
        let start = self.length;
        self.length += piece.len() as u64;
        let joined = (!head.is_empty()).then(|| [&head[..], piece].concat());
        let bytes = joined.as_deref().unwrap_or(piece);
        let shared = self.stream.get_or_insert_with(|| {
            Arc::new(Mutex::new(CodedStream {
                decoder: Some(PieceDecoder::new(&self.coding, bytes)),
                scanner: scanner.fresh(),
                clean: 0,
                decoded: 0,
                allowance: BodyText::MAX,
            }))
        });
        let Ok(mut stream) = shared.lock() else { return Some(Found::NoText) };
        // A clone has searched this piece.
        if self.length <= stream.clean {
            return None;
        }
        let decoder = stream.decoder.take().filter(|_| start == stream.clean);
        let Some(mut decoder) = decoder else { return Some(Found::NoText) };
        stream.allowance = stream.allowance.min(BodyText::MAX) + bytes.len() * WORK_PER_BYTE;
        let Some(decoded) = decoder.push(bytes, &mut stream.allowance) else {
            return Some(Found::NoText);
        };
        if !stream.scanner.push(&decoded, echoes, true).is_empty() {
            return Some(Found::NoText);
        }
        stream.decoder = Some(decoder);
        stream.clean = self.length;
        stream.decoded += decoded.len();
        (!decoded.is_empty()).then_some(Found::Nothing)
    }
}

/// [WHD-11] Masks the secrets that `links` have in clear, for a display or a search. Returns whether any part is
/// masked.
pub fn mask_secrets(links: &mut [Link], depth: MaskDepth) -> bool {
    Masker::default().mask(links, depth, &mut None)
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

fn with_unicode_escapes(json: &str, is_escaped: fn(char) -> bool) -> String {
    let escape = |character: char| match is_escaped(character) {
        true => {
            character.encode_utf16(&mut [0; 2]).iter().map(|it| format!("\\u{it:04x}")).collect()
        }
        false => vec![character.to_string()],
    };
    json.chars().flat_map(escape).collect()
}

const SWITCHING: Status = Status(101);
/// Each costs a pass over the response.
const ECHOES_MAX: usize = 24;
/// A shorter text occurs by chance, and its stars in a known sentence would give it away.
const ECHO_LENGTHS: Range<usize> = 6..8192;
/// The decoded bytes that each byte of a stream pays for. Text shrinks about tenfold.
const WORK_PER_BYTE: usize = 64;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::io::Write;

    use cmtp_codec::{Field, PublicKey, Salt};
    use flate2::Compression;
    use flate2::write::{DeflateEncoder, GzEncoder, ZlibEncoder};

    use super::*;

    const EVENT: &str = "data: {\"text\": \"an event that has nothing to hide from anyone\"}\n\n";
    const SECRET: [&str; 3] = ["data: {\"pass", "word\": \"hunter2\"}\n\n", EVENT];

    fn layer(step: Step, body: &[u8]) -> Layer {
        Layer::new(step, PublicKey([0; 32]), 1, Salt([1; 16]))
            .with_body(Salt([2; 16]), body.to_vec())
    }

    /// Returns the place of the first masked piece. The first piece is the body of the serve layer.
    fn first_masked(coding: &'static str, pieces: &[Vec<u8>]) -> Option<usize> {
        let mut masker = Masker::default();
        let coding = Field::new("content-encoding", coding).unwrap();
        let mut masked = masker.parts(&layer(Step::SERVE, &pieces[0]).with_public(coding), true);
        assert!(masked.is_empty());
        let mut first = None;
        for (at, piece) in pieces.iter().enumerate().skip(1) {
            let piece = layer(Step::SEGMENT, piece);
            // A node builds a segment again after its keys change.
            let discarded = masker.clone().parts(&piece, true);
            masked = masker.parts(&piece, true);
            assert_eq!(masked, discarded);
            assert!(masked.iter().all(|it| it.text.is_none()));
            assert!(first.is_none() || !masked.is_empty());
            first = first.or((!masked.is_empty()).then_some(at));
        }
        first
    }

    fn flushed<W: Write>(
        mut encoder: W,
        output: fn(&mut W) -> &mut Vec<u8>,
        texts: &[&str],
    ) -> Vec<Vec<u8>> {
        Vec::from_iter(texts.iter().map(|text| {
            encoder.write_all(text.as_bytes()).and_then(|()| encoder.flush()).unwrap();
            std::mem::take(output(&mut encoder))
        }))
    }

    fn gzip(texts: &[&str]) -> Vec<Vec<u8>> {
        flushed(GzEncoder::new(Vec::new(), Compression::default()), GzEncoder::get_mut, texts)
    }

    /// Returns uncompressed blocks, each with the three bytes of `header` for its place and length.
    fn blocks(texts: &[&str], header: fn(usize, usize) -> usize) -> Vec<Vec<u8>> {
        let block = |(at, text): (usize, &&str)| {
            [&header(at, text.len()).to_le_bytes()[..3], text.as_bytes()].concat()
        };
        texts.iter().enumerate().map(block).collect()
    }

    #[test]
    fn an_escaped_repetition_is_masked() {
        // [WHD-6]
        for (request, repeated) in [
            (r#"{"password":"pässwort1"}"#, r"p\u00e4sswort1"),
            (r#"{"password":"p\u00e4sswort1"}"#, "pässwort1"),
            (r#"{"password":"this&that"}"#, r"this\u0026that"),
            ("password=this%26that", "this&amp;that"),
            ("password=s3cr3t", "s3cr3t"),
            ("password=say%22this", r#"say\"this"#),
        ] {
            let mut masker = Masker::default();
            masker.parts(&layer(Step::ORIGIN, request.as_bytes()), true);
            let response = layer(Step::SERVE, format!("bad: {repeated}!").as_bytes());
            let text = masker.parts(&response, true).pop().and_then(|it| it.text);
            assert_eq!(text.unwrap(), format!("bad: {}!", "*".repeat(repeated.len())), "{request}");
        }
    }

    #[test]
    fn only_an_error_lists_complaints_under_the_name_of_a_secret() {
        // [WHD-6]
        let body = br#"{"password":["a few words"]}"#;
        for (step, status, is_masked) in
            [(Step::ORIGIN, 0, true), (Step::SERVE, 200, true), (Step::SERVE, 422, false)]
        {
            let mut layer = layer(step, body);
            layer.status = Status(status);
            assert_eq!(has_secret(&layer), is_masked, "{status}");
        }
    }

    #[test]
    fn a_late_secret_in_a_compressed_stream_is_found() {
        // [WHD-6]
        let texts = [&[EVENT; 3000][..], &SECRET[..]].concat();
        let level = Compression::default();
        let member = |text: &&str| {
            let mut encoder = GzEncoder::new(Vec::new(), level);
            encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish()).unwrap()
        };
        for (coding, pieces) in [
            ("gzip", gzip(&texts)),
            ("gzip", texts.iter().map(member).collect()),
            ("deflate", flushed(ZlibEncoder::new(Vec::new(), level), ZlibEncoder::get_mut, &texts)),
            (
                "deflate",
                flushed(DeflateEncoder::new(Vec::new(), level), DeflateEncoder::get_mut, &texts),
            ),
            // RFC 7932 section 9: the first bit of the stream is its window size.
            (
                "br",
                blocks(&texts, |at, length| {
                    (((length - 1) << 3) | (1 << 19)) << usize::from(at == 0)
                }),
            ),
            ("unknown", texts.iter().map(|it| it.as_bytes().to_vec()).collect()),
        ] {
            assert_eq!(first_masked(coding, &pieces), Some(3001), "{coding}");
        }
    }

    #[test]
    fn the_deltas_of_a_compressed_stream_and_of_a_websocket_are_joined() {
        // [WHD-6]
        let deltas = [r#"{"delta":"pw"}"#, r#"{"delta":"d="}"#, r#"{"delta":"a"}"#];
        let events = deltas.map(|it| format!("data: {it}\n\n"));
        let texts = ["data: {}\n\n", "data: {}\n\n", &events[0], &events[1], &events[2]];
        assert_eq!(first_masked("gzip", &gzip(&texts)), Some(4));

        let mut masker = Masker::default();
        masker.parts(&layer(Step::SERVE, b"").with_status(SWITCHING), true);
        let counts = deltas.map(|it| {
            let frame = [&[0x81, it.len() as u8][..], it.as_bytes()].concat();
            masker.parts(&layer(Step::SEGMENT, &frame), true).len()
        });
        assert_eq!(counts, [0, 0, 1]);
    }

    #[test]
    fn a_stream_that_costs_too_much_to_search_is_masked() {
        // [WHD-6]
        let zstd = |texts: &[&str]| {
            let mut pieces = blocks(texts, |_, length| length << 3);
            pieces[0] = [&b"\x28\xb5\x2f\xfd\x00\x38"[..], &pieces[0][..]].concat();
            pieces
        };
        assert_eq!(first_masked("zstd", &zstd(&[&[EVENT; 9][..], &SECRET[..]].concat())), Some(10));
        let long = EVENT.repeat(1000);
        assert!(first_masked("zstd", &zstd(&[long.as_str(); 100])).is_some_and(|it| it > 9));
        let bomb = " ".repeat(BodyText::MAX + BodyText::MAX / 2);
        assert_eq!(first_masked("gzip", &gzip(&[EVENT, EVENT, bomb.as_str(), EVENT])), Some(2));
    }
}
