//! The search through a whole body, or a slice of a plain one.
//!
//! A body counts as searched only if it is valid text, or has a format that is listed here. Any other
//! may hide the text, and is a gap.

use memchr::memmem;

use crate::body_text::{
    BodyFormat, BodyPart, BodyText, Envelope, HEADERS_END, TextGap, has_base64_file,
    has_transfer_encoding, messages,
};
use crate::conversation::search::extent::Extent;
use crate::conversation::search::gap::SearchGap;
use crate::conversation::search::pattern::{Hit, Pattern};

/// The facts about a body, other than its [`BodyFormat`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Context<'a> {
    /// Whether its protocol has binary data with strings in plain UTF-8, as gRPC has.
    pub(super) has_plain_strings: bool,
    /// The coding of its compressed messages.
    pub(super) message_coding: Option<&'a str>,
    /// Whether it is a slice after the first.
    pub(super) is_continued: bool,
    /// Whether it is within another body. Its own parts are not decoded, which bounds the work.
    pub(super) is_nested: bool,
}

/// A search for a pattern, which notes the first gap.
pub(super) struct ContentSearch<'a> {
    pub(super) pattern: &'a Pattern,
    pub(super) gap: &'a mut Option<SearchGap>,
}

impl ContentSearch<'_> {
    /// Returns whether the body has the text.
    pub(super) fn body(&mut self, bytes: &[u8], format: BodyFormat<'_>, at: Context<'_>) -> bool {
        !self.pattern.is_spent() && self.decoded(&BodyText::new(bytes, format), format, at)
    }

    fn decoded(&mut self, body: &BodyText, format: BodyFormat<'_>, at: Context<'_>) -> bool {
        if let Some(own) = body.gap() {
            SearchGap::Body(own.clone()).note(self.gap);
        }
        let mut is_partial = false;
        match self.find(body, &mut is_partial) {
            Hit::Match => return true,
            Hit::Unclear => SearchGap::UnclearWord.note(self.gap),
            Hit::InWord if self.pattern.extent == Extent::DelimitedWord => {
                SearchGap::InWord.note(self.gap)
            }
            Hit::InWord | Hit::Absent => {}
        }
        let is_found = match BodyPart::loosely(body.decoded(), format).filter(|_| !at.is_nested) {
            Some(parts) => {
                let pattern = self.pattern;
                parts.take_while(|_| pattern.spend(PART_COST)).any(|part| self.part(&part))
            }
            None if format.is_enveloped() && !at.is_nested => self.envelopes(body.decoded(), at),
            None => {
                self.hidden_text(body, format, at).into_iter().for_each(|it| it.note(self.gap));
                false
            }
        };
        if is_partial {
            SearchGap::Layers.note(self.gap);
        }
        is_found
    }

    fn find(&self, body: &BodyText, is_partial: &mut bool) -> Hit {
        let pattern = self.pattern;
        let mut hit = Hit::Absent;
        // Each further reading would be made in vain.
        body.any_reading_with(pattern.plus(), Some(is_partial), |reading| {
            hit = hit.max(pattern.find(reading));
            pattern.is_final(hit) || pattern.is_spent()
        });
        let needs_boundary = hit == Hit::Match && pattern.extent != Extent::Anywhere;
        if needs_boundary && self.may_span_events(body) { Hit::Unclear } else { hit }
    }

    /// Returns whether the previous or the next event of a stream may continue the word.
    fn may_span_events(&self, body: &BodyText) -> bool {
        let find = |text: &str| self.pattern.find_unescaped(text.as_bytes());
        let known = body.joined().into_iter().flat_map(|it| &it.texts);
        match known.map(|it| find(&it.text)).max().unwrap_or(Hit::Absent) {
            Hit::Match => false,
            Hit::InWord | Hit::Unclear => true,
            Hit::Absent => body.guessed().any(|text| match find(text) {
                Hit::Match => false,
                Hit::InWord | Hit::Unclear => true,
                Hit::Absent => self.pattern.is_spent(),
            }),
        }
    }

    /// Searches one part of a multipart body by its own headers.
    fn part(&mut self, part: &BodyPart<'_>) -> bool {
        if has_transfer_encoding(part.head.as_bytes()) {
            SearchGap::TransferEncoding.note(self.gap);
        }
        self.body(part.content, part.format(), Context { is_nested: true, ..Context::default() })
    }

    /// Searches the messages of gRPC-Web or Connect.
    fn envelopes(&mut self, bytes: &[u8], outer: Context<'_>) -> bool {
        let mut total = 0;
        for Envelope { is_compressed, bytes: message, .. } in messages(bytes) {
            if !self.pattern.spend(if is_compressed { DECODER_COST } else { PART_COST }) {
                break;
            }
            if is_compressed && outer.message_coding.is_none() {
                SearchGap::CompressedMessage.note(self.gap);
            }
            let content_encoding = outer.message_coding.filter(|_| is_compressed);
            let format = BodyFormat { content_type: None, content_encoding };
            let body = BodyText::new(message, format);
            let at = Context { has_plain_strings: true, is_nested: true, ..Context::default() };
            if self.decoded(&body, format, at) {
                return true;
            }
            total += body.decoded().len();
            if total > BodyText::MAX {
                SearchGap::Body(TextGap::TooLarge).note(self.gap);
                break;
            }
        }
        false
    }

    /// Returns why the body may have text in a form that was not read.
    fn hidden_text(
        &self,
        body: &BodyText,
        format: BodyFormat<'_>,
        at: Context<'_>,
    ) -> Option<SearchGap> {
        let bytes = body.decoded();
        let kind = format.media_type();
        if has_packed_file(bytes, at.is_continued) {
            return Some(SearchGap::PackedFile);
        }
        if kind.starts_with("application/grpc-web-text") || has_transfer_encoding(bytes) {
            return Some(SearchGap::TransferEncoding);
        }
        let is_media = MEDIA.iter().any(|it| kind.starts_with(it)) && !kind.ends_with("+xml");
        if is_media && !bytes.is_empty() {
            return Some(SearchGap::Media);
        }
        let has_plain_strings =
            at.has_plain_strings || PLAIN_STRINGS.iter().any(|it| kind.ends_with(it));
        if kind.starts_with("font/") {
            return None;
        }
        let has_file = || EMBEDDED_FILES.iter().any(|it| memmem::find(bytes, it).is_some());
        if has_base64_file(bytes) || has_plain_strings && has_file() {
            return Some(SearchGap::EmbeddedFile);
        }
        if has_plain_strings || body.text().is_some() {
            return None;
        }
        if bytes.contains(&0) {
            return Some(SearchGap::Binary);
        }
        // A slice may begin and end within a character.
        let rest_of_character = bytes.iter().take(3).take_while(|it| *it & 0xc0 == 0x80).count();
        let inner = &bytes[if at.is_continued { rest_of_character } else { 0 }..];
        let is_text = kind.starts_with("text/") || TEXTS.iter().any(|it| kind.ends_with(it));
        match str::from_utf8(inner) {
            Err(error) if error.error_len().is_some() && !is_text => Some(SearchGap::Binary),
            // The charsets without NUL agree on ASCII.
            Err(error) if error.error_len().is_some() && !self.pattern.is_ascii() => {
                Some(SearchGap::UnstatedCharset)
            }
            _ => None,
        }
    }
}

/// Returns whether the body consists of parts or messages, so that it can't be searched in slices.
pub(super) fn has_parts(format: BodyFormat<'_>) -> bool {
    format.boundary().is_some() || format.is_enveloped()
}

/// Returns the coding of a compressed file that begins with `start`.
pub(crate) fn file_coding(start: &[u8]) -> Option<&'static str> {
    CODED_FILES.iter().find(|(magic, _)| start.starts_with(magic)).map(|(_, coding)| *coding)
}

/// Returns whether the body, or what follows any headers in it, is a file with compressed content.
fn has_packed_file(bytes: &[u8], is_continued: bool) -> bool {
    let is_packed = |start: &[u8]| {
        file_coding(start).is_some() || PACKED_FILES.iter().any(|magic| start.starts_with(magic))
    };
    let parts = memmem::find_iter(bytes, HEADERS_END).map(|at| &bytes[at + HEADERS_END.len()..]);
    (!is_continued).then_some(bytes).into_iter().chain(parts).any(is_packed)
}

/// The bytes whose search takes about as long as the start of a part, and of a decompression.
const PART_COST: usize = 256;
const DECODER_COST: usize = 4096;
const CODED_FILES: [(&[u8], &str); 2] = [(b"\x1f\x8b\x08", "gzip"), (b"\x28\xb5\x2f\xfd", "zstd")];
/// PDF, ZIP with the office formats, xz and 7-Zip.
const PACKED_FILES: [&[u8]; 4] = [b"%PDF-", b"PK\x03\x04", b"\xfd7zXZ", b"7z\xbc\xaf"];
/// The signatures that random bytes rarely have: PDF, ZIP, gzip, PNG, JPEG, GIF, WebP, WAV, Ogg and MP4.
const EMBEDDED_FILES: [&[u8]; 14] = [
    b"%PDF-",
    b"PK\x03\x04",
    b"\x1f\x8b\x08\0",
    b"\x1f\x8b\x08\x08",
    b"\x89PNG",
    b"\xff\xd8\xff\xe0",
    b"\xff\xd8\xff\xe1",
    b"\xff\xd8\xff\xdb",
    b"GIF89a",
    b"WEBPVP8",
    b"WAVEfmt ",
    b"OggS\0",
    b"\0\x18ftyp",
    b"\0\x20ftyp",
];
/// The starts of the media types that may show or speak a text without containing its bytes.
const MEDIA: [&str; 3] = ["image/", "audio/", "video/"];
/// The ends of the binary media types whose strings are plain UTF-8.
const PLAIN_STRINGS: [&str; 5] = ["protobuf", "/proto", "msgpack", "cbor", "/wasm"];
/// The ends of the media types that are text, other than `text/*`.
const TEXTS: [&str; 3] = ["json", "xml", "x-www-form-urlencoded"];
