//! A body as text. Views, search and erasure all read bodies through [`BodyText`].

mod base64;
mod coding;
mod embedded;
mod escapes;
mod events;
mod parts;
mod shapes;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::fmt;

use cmtp_codec::Layer;
use cmtp_codec::http::media_type;
use encoding_rs::{Encoding, REPLACEMENT, UTF_8, UTF_16BE, UTF_16LE};

pub(crate) use crate::body_text::base64::{CUT, has_base64_file, is_binary};
#[cfg(not(target_arch = "wasm32"))]
pub(crate) use crate::body_text::coding::pieces::PieceDecoder;
pub(crate) use crate::body_text::embedded::{
    any_embedded, has_unread_layer, without_escapes, without_markup,
};
#[cfg(not(target_arch = "wasm32"))]
pub(crate) use crate::body_text::escapes::json_escape;
pub(crate) use crate::body_text::escapes::{Plus, any_reading, unescaped};
pub(crate) use crate::body_text::events::{EVENT_MAX, Joiner};
use crate::body_text::events::{Events, Guess};
pub use crate::body_text::parts::BodyPart;
pub(crate) use crate::body_text::parts::{Envelope, HEADERS_END, has_transfer_encoding, messages};
pub use crate::body_text::shapes::{JoinedEvents, JoinedText};
use crate::value::printable;

/// The headers that say how to read a body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BodyFormat<'a> {
    /// The value of `content-type`.
    pub content_type: Option<&'a str>,
    /// The values of `content-encoding`, joined with commas.
    pub content_encoding: Option<&'a str>,
}

/// The [`BodyFormat`] that the fields of a layer state.
#[derive(Clone, Debug, Default)]
pub(crate) struct LayerFormat {
    pub(crate) content_type: Option<String>,
    pub(crate) content_encoding: Option<String>,
}

/// A body without its content coding, in its charset, and with its server-sent events joined.
///
/// It has at most [`BodyText::MAX`] bytes of the body, and [`BodyText::gap`] says what is missing.
///
/// ```
/// use cmtp_view::{BodyFormat, BodyText};
///
/// let format = BodyFormat { content_type: Some("text/plain; charset=latin1"), ..Default::default() };
/// let body = BodyText::new(b"M\xfcller", format);
/// assert_eq!(body.text(), Some("Müller"));
/// assert_eq!(body.gap(), None);
/// ```
#[derive(Clone, Debug)]
pub struct BodyText {
    decoded: Vec<u8>,
    coding: Option<String>,
    /// The text, if its charset is not UTF-8.
    converted: Option<Converted>,
    /// Whether `decoded` has no content coding left.
    is_plain: bool,
    /// The charset of a form's percent-encoded bytes, if it is not UTF-8.
    form_charset: Option<&'static Encoding>,
    events: Events,
    gap: Option<TextGap>,
}

#[derive(Clone, Debug)]
struct Converted {
    text: String,
    /// Whether a replacement character stands for invalid bytes.
    is_lossy: bool,
}

/// The reason why a [`BodyText`] is not the whole body. It is displayed as a clause about the body,
/// safe for a terminal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TextGap {
    /// The body exceeds [`BodyText::MAX`].
    TooLarge,
    /// The window of its compression exceeds [`BodyText::MAX`].
    LargeWindow,
    /// It has more than two content codings, or the inner one has far more data than the body.
    Nested,
    /// This content coding is not supported.
    UnknownCoding(String),
    /// The data of this content coding is invalid, or ends early.
    Damaged(String),
    /// This charset is not supported.
    UnknownCharset(String),
    /// Some server-sent events were not joined.
    Unjoined,
}

impl BodyText {
    /// The most bytes that are read of a body, before and after decompression.
    pub const MAX: usize = 16 << 20;

    /// Decodes a body as far as possible.
    pub fn new(bytes: &[u8], format: BodyFormat<'_>) -> Self {
        let coding::Decoded { bytes: decoded, removed, is_plain, gap } =
            coding::decode(bytes, format.content_encoding.unwrap_or_default());
        let mut body = Self {
            decoded,
            coding: Some(removed.join(", ")).filter(|names| !names.is_empty()),
            converted: None,
            is_plain,
            form_charset: None,
            events: Events::default(),
            gap,
        };
        if is_plain {
            body.convert(format);
            body.join_events(format);
        }
        body
    }

    /// Returns the bytes without their content coding, as far as that worked. If nothing could be
    /// decoded, they are the original bytes.
    pub fn decoded(&self) -> &[u8] {
        &self.decoded
    }

    /// Returns the content codings that were removed, such as `gzip`.
    pub fn coding(&self) -> Option<&str> {
        self.coding.as_deref()
    }

    /// Returns the decoded bytes as text, if they are valid in their charset and have no NUL. The
    /// text is not escaped for a terminal.
    pub fn text(&self) -> Option<&str> {
        let text = match &self.converted {
            Some(converted) => Some(converted.text.as_str()).filter(|_| !converted.is_lossy),
            None => self.utf8(),
        };
        text.filter(|text| self.is_plain && !text.contains('\0'))
    }

    /// Returns the texts that are spread over the body's server-sent events, if those are of a known API.
    pub fn joined(&self) -> Option<&JoinedEvents> {
        Some(&self.events.joined).filter(|joined| !joined.texts.is_empty())
    }

    /// Returns the texts that the events of any stream may add up to.
    pub(crate) fn guessed(&self) -> impl Iterator<Item = &str> {
        self.events.guessed.iter().filter_map(Guess::continued)
    }

    /// Returns why this is not the whole body.
    pub const fn gap(&self) -> Option<&TextGap> {
        self.gap.as_ref()
    }

    /// Returns whether `matches` accepts any reading of the body: its bytes, its text or the strings
    /// that its events may add up to, each with and without JSON escapes and percent-encoding.
    pub fn any_reading(&self, matches: impl FnMut(&[u8]) -> bool) -> bool {
        self.any_reading_with(Plus::Space, None, matches)
    }

    /// With `is_partial`, it also reads the layers of [`any_embedded`], which is too slow for every call.
    pub(crate) fn any_reading_with(
        &self,
        plus: Plus,
        mut is_partial: Option<&mut bool>,
        mut matches: impl FnMut(&[u8]) -> bool,
    ) -> bool {
        let converted = self.converted.iter().map(|converted| &converted.text);
        let joined = self.events.joined.texts.iter().map(|joined| &joined.text);
        let guessed = self.events.guessed.iter().map(|guess| &guess.text);
        let texts = converted.chain(joined).chain(guessed).map(String::as_bytes);
        let mut readings = [self.decoded()].into_iter().chain(texts);
        let mut matches = |bytes: &[u8]| {
            let converted = self.form_charset.map(|it| it.decode_without_bom_handling(bytes).0);
            matches(bytes) || converted.is_some_and(|text| matches(text.as_bytes()))
        };
        readings.any(|bytes| {
            any_reading(bytes, plus, &mut matches)
                || is_partial
                    .as_deref_mut()
                    .is_some_and(|it| any_embedded(bytes, plus, it, &mut matches))
        })
    }

    /// A body with a gap may end within a character.
    fn utf8(&self) -> Option<&str> {
        match str::from_utf8(&self.decoded) {
            Err(error) if self.gap.is_some() && error.error_len().is_none() => {
                str::from_utf8(&self.decoded[..error.valid_up_to()]).ok()
            }
            result => result.ok(),
        }
    }

    /// As in a browser, a byte order mark overrides the declared charset.
    fn convert(&mut self, format: BodyFormat<'_>) {
        let charset = format.charset();
        let marked = Encoding::for_bom(&self.decoded).map(|(encoding, _)| encoding);
        let declared = charset.and_then(|label| Encoding::for_label(label.as_bytes()));
        // The label `utf-16` has no byte order, and most texts begin with ASCII.
        let is_big_endian =
            declared == Some(UTF_16LE) && matches!(self.decoded[..], [0, 1..=127, ..]);
        let declared = if is_big_endian { Some(UTF_16BE) } else { declared };
        match (marked.or(declared).filter(|it| *it != REPLACEMENT), charset) {
            (Some(encoding), _) if encoding != UTF_8 => {
                self.form_charset = format.is_form().then_some(encoding);
                let (text, is_lossy) = encoding.decode_with_bom_removal(&self.decoded);
                if let Cow::Owned(text) = text {
                    self.converted = Some(Converted { text, is_lossy });
                }
            }
            (None, Some(label)) if label != NO_CHARSET && !self.decoded.is_empty() => {
                self.gap.get_or_insert(TextGap::UnknownCharset(shortened(label)));
            }
            _ => {}
        }
    }

    fn join_events(&mut self, format: BodyFormat<'_>) {
        let parse = match format.is(EVENT_STREAM) {
            true => Events::of,
            false if Events::is_sequence(&self.decoded) => Events::of_sequence,
            false => return,
        };
        self.events = match &self.converted {
            Some(converted) => parse(&converted.text),
            None => parse(&String::from_utf8_lossy(&self.decoded)),
        };
        if self.events.is_partial {
            self.gap.get_or_insert(TextGap::Unjoined);
        }
    }
}

impl<'a> BodyFormat<'a> {
    /// Returns whether a body that begins with `start` has only escapes, so that any slice of it can
    /// be decoded alone.
    pub(crate) fn is_plain(self, start: &[u8]) -> bool {
        let is_utf8 = |label: &str| Encoding::for_label(label.as_bytes()) == Some(UTF_8);
        self.content_encoding.is_none_or(|coding| coding.eq_ignore_ascii_case("identity"))
            && self.charset().is_none_or(|label| is_utf8(label) || label == NO_CHARSET)
            && Encoding::for_bom(start).is_none_or(|(encoding, _)| encoding == UTF_8)
            && !self.is(EVENT_STREAM)
            && !Events::is_sequence(start)
    }

    /// Returns whether the body is compressed, or a stream of server-sent events.
    pub(crate) fn is_coded_or_events(self) -> bool {
        self.content_encoding.is_some() || self.is(EVENT_STREAM)
    }

    /// Returns the content type in lower case, without its parameters.
    pub(crate) fn media_type(self) -> String {
        media_type(self.content_type.unwrap_or_default()).to_ascii_lowercase()
    }

    /// Returns a parameter of the content type.
    pub(crate) fn parameter(self, name: &str) -> Option<&'a str> {
        let mut parameters = self.content_type?.split(';').filter_map(|it| it.split_once('='));
        let (_, value) = parameters.find(|(own, _)| own.trim().eq_ignore_ascii_case(name))?;
        Some(value.trim().trim_matches('"')).filter(|value| !value.is_empty())
    }

    /// Returns the boundary of a multipart body.
    pub(crate) fn boundary(self) -> Option<&'a str> {
        self.parameter("boundary").filter(|_| self.media_type().starts_with("multipart/"))
    }

    /// Returns whether the body consists of the [`messages`] of gRPC-Web or Connect.
    pub(crate) fn is_enveloped(self) -> bool {
        let kind = self.media_type();
        matches!(kind.split('+').next(), Some("application/grpc-web" | "application/connect"))
    }

    pub(crate) fn is_form(self) -> bool {
        self.is(FORM)
    }

    fn is(self, media_type: &str) -> bool {
        self.media_type() == media_type
    }

    fn charset(self) -> Option<&'a str> {
        self.parameter("charset")
    }
}

/// Returns the start of `body` without its content codings, unless none could be removed.
#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn without_coding(body: &[u8], codings: &str) -> Option<Vec<u8>> {
    let decoded = coding::decode(body, codings);
    (!decoded.removed.is_empty()).then_some(decoded.bytes)
}

impl LayerFormat {
    pub(crate) fn of(layer: &Layer) -> Self {
        let values = |name: &'static str| {
            let fields = layer.fields().filter(move |field| field.name.as_str() == name);
            fields.map(|field| String::from_utf8_lossy(&field.value).into_owned())
        };
        Self {
            content_type: values("content-type").next(),
            content_encoding: values("content-encoding").reduce(|all, next| all + ", " + &next),
        }
    }

    /// Returns the coding of the compressed messages in the body of `layer`.
    pub(crate) fn message_coding(layer: &Layer) -> Option<String> {
        let coding = layer.literal("grpc-encoding").or(layer.literal("connect-content-encoding"));
        coding.map(str::to_owned)
    }

    pub(crate) fn get(&self) -> BodyFormat<'_> {
        BodyFormat {
            content_type: self.content_type.as_deref(),
            content_encoding: self.content_encoding.as_deref(),
        }
    }
}

impl fmt::Display for TextGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge => write!(f, "it is larger than {} MiB", BodyText::MAX >> 20),
            Self::LargeWindow => {
                write!(f, "its compression needs more than {} MiB of memory", BodyText::MAX >> 20)
            }
            Self::Nested => f.write_str("its nested compression would take too long to remove"),
            Self::UnknownCoding(name) => {
                write!(f, "its content coding {} is not supported", printable(name))
            }
            Self::Damaged(name) => write!(f, "its {} data is damaged or cut", printable(name)),
            Self::UnknownCharset(name) => {
                write!(f, "its charset {} is not supported", printable(name))
            }
            Self::Unjoined => f.write_str("its events are too large or too varied to join"),
        }
    }
}

/// Returns the start of a name that the sender of the body chose.
fn shortened(name: &str) -> String {
    name.chars().take(40).collect()
}

const EVENT_STREAM: &str = "text/event-stream";
const FORM: &str = "application/x-www-form-urlencoded";
/// `file --mime` gives this charset to everything that is not text.
const NO_CHARSET: &str = "binary";
