//! The body of a request or a response, which may span layers and have withheld parts.

use bytes::Bytes;
use cmtp_codec::http::grpc;
use cmtp_codec::{Layer, Link};
use cmtp_spec::{FieldIndex, LayerFlags, Step};

use crate::body_text::{BodyFormat, BodyPart, BodyText, Envelope, LayerFormat, messages};

/// The parts of a body, in order.
#[derive(Clone, Debug)]
pub struct CallBody<'a> {
    /// A withheld part is `None`.
    parts: Vec<Option<&'a Bytes>>,
    /// The layer with the headers.
    head: Option<&'a Layer>,
    is_request: bool,
}

/// Adjacent parts of a body.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BodyRun {
    /// Their size in bytes, as they were signed.
    pub size: usize,
    /// Whether a withheld part precedes them.
    pub follows_gap: bool,
    /// Their content.
    pub text: BodyText,
    /// Whether a withheld part follows them, so that they may end anywhere.
    precedes_gap: bool,
    remark: Option<&'static str>,
    /// The format of `text`, if that is the start of the body.
    pub(crate) format: LayerFormat,
    message_coding: Option<String>,
}

impl<'a> CallBody<'a> {
    pub(super) fn of_request(links: &'a [Link]) -> Self {
        let input = links.iter().filter(|link| link.step() == Step::INPUT);
        let has_body = |link: &&Link| {
            link.flags().0 & (LayerFlags::BODY.0 | LayerFlags::BODY_UNREAD.0) == LayerFlags::BODY.0
        };
        let parts =
            links.first().into_iter().chain(input).filter(has_body).filter_map(Link::body_part);
        Self { parts: parts.collect(), head: links.first().and_then(Link::layer), is_request: true }
    }

    pub(crate) fn of_response(links: &'a [Link]) -> Self {
        let links = || links.iter().skip(1).filter(|link| link.is_of_response());
        let head = links().rfind(|link| link.step() != Step::SEGMENT);
        Self {
            parts: links().filter_map(Link::body_part).collect(),
            head: head.and_then(Link::layer),
            is_request: false,
        }
    }

    /// Returns the body. It is `None` if there is none, or if any part is withheld.
    pub fn whole(&self) -> Option<Bytes> {
        match self.parts.as_slice() {
            [] => None,
            [only] => only.cloned(),
            parts => {
                let parts = parts.iter().map(|part| part.map(|it| &it[..]));
                Some(parts.collect::<Option<Vec<_>>>()?.concat().into())
            }
        }
    }

    /// Like [`CallBody::whole`], but does not join the parts.
    pub fn parts(&self) -> Option<Vec<&'a Bytes>> {
        self.parts.iter().copied().collect::<Option<Vec<_>>>().filter(|parts| !parts.is_empty())
    }

    /// Returns whether the message has no body, not even an empty or a withheld one.
    pub(crate) const fn is_absent(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns whether any part is withheld.
    pub fn is_withheld(&self) -> bool {
        self.parts.contains(&None)
    }

    /// Returns whether the message has no byte of the body.
    pub fn is_empty(&self) -> bool {
        self.parts.iter().flatten().all(|part| part.is_empty())
    }

    /// Returns the value of `content-type`.
    pub fn content_type(&self) -> Option<&'a str> {
        self.head?.text(FieldIndex::CONTENT_TYPE)
    }

    /// Returns the values of `content-encoding`, joined by commas.
    pub fn content_encoding(&self) -> Option<String> {
        LayerFormat::of(self.head?).content_encoding
    }

    /// Returns the parts between the withheld ones as text, for display. A request that is decoded also
    /// has its bytes as they were sent.
    pub fn runs(&self) -> impl Iterator<Item = BodyRun> + '_ {
        let gaps = self.parts.iter().filter(|part| part.is_none()).count();
        // [STO-13] A verifier MUST NOT join the parts of a body across a withheld one.
        let runs = self.parts.split(Option::is_none).enumerate();
        let has_bytes = |parts: &[Option<&Bytes>]| parts.iter().flatten().any(|it| !it.is_empty());
        let runs =
            runs.filter(move |(_, parts)| has_bytes(parts) || gaps == 0 && !parts.is_empty());
        runs.take(RUNS_MAX).flat_map(move |(number, parts)| {
            let size: usize = parts.iter().flatten().map(|part| part.len()).sum();
            // One more byte tells `BodyText` that the body is too large.
            let mut start = Vec::with_capacity(size.min(BodyText::MAX + 1));
            for part in parts.iter().flatten() {
                start.extend_from_slice(&part[..part.len().min(BodyText::MAX + 1 - start.len())]);
            }
            let encoding = self.content_encoding();
            // Only the start of a body can be decompressed.
            let content_encoding = encoding.as_deref().filter(|_| number == 0);
            let format = BodyFormat { content_type: self.content_type(), content_encoding };
            let text = BodyText::new(&start, format);
            // A caller can make a body that reads as one order with its headers, and as another without them.
            let is_converted = text.coding().is_some()
                || text.text().is_some_and(|it| !start.starts_with(it.as_bytes()));
            let sent = (self.is_request && is_converted).then(|| BodyRun::escaped(&start, size));
            let remark = sent.as_ref().map(|_| DECODED);
            let run = BodyRun {
                size,
                follows_gap: number > 0,
                text,
                precedes_gap: number < gaps,
                remark,
                format: self.head.filter(|_| number == 0).map(LayerFormat::of).unwrap_or_default(),
                message_coding: self.head.and_then(LayerFormat::message_coding),
            };
            [run].into_iter().chain(sent)
        })
    }
}

impl BodyRun {
    /// Reads a whole body that has no headers.
    pub(crate) fn plain(body: &[u8]) -> Self {
        Self::whole(BodyText::new(body, BodyFormat::default()), body.len())
    }

    /// Wraps the `text` of a body, a part or a message that has `size` bytes.
    fn whole(text: BodyText, size: usize) -> Self {
        Self {
            size,
            follows_gap: false,
            text,
            precedes_gap: false,
            remark: None,
            format: LayerFormat::default(),
            message_coding: None,
        }
    }

    /// Shows the start of any bytes as text. `size` is that of all of them.
    fn escaped(start: &[u8], size: usize) -> Self {
        let text = start[..start.len().min(ESCAPED_MAX)].escape_ascii().to_string();
        let remark = Some(if size > ESCAPED_MAX { START_AS_SENT } else { AS_SENT });
        Self { size, remark, ..Self::plain(text.as_bytes()) }
    }

    /// Reads one part of a multipart body.
    pub(crate) fn part(part: &BodyPart<'_>) -> Self {
        let text = BodyText::new(part.content, part.format());
        let is_converted = text.text().is_some_and(|it| it.as_bytes() != part.content);
        Self { remark: is_converted.then_some(CONVERTED), ..Self::whole(text, part.content.len()) }
    }

    /// Returns up to `max` messages of gRPC, gRPC-Web or Connect, until they have [`BodyText::MAX`] decoded
    /// bytes, and whether more bytes follow. Any other body has none.
    pub(crate) fn messages(&self, max: usize) -> (Vec<Self>, bool) {
        let format = self.format.get();
        let is_grpc = format.content_type.is_some_and(|it| grpc::is_content_type(it.as_bytes()));
        let body = if is_grpc || format.is_enveloped() { self.text.decoded() } else { &[] };
        let mut runs = Vec::new();
        let mut read = 0;
        let mut decoded = 0;
        for Envelope { is_compressed, is_cut, bytes } in messages(body).take(max) {
            if decoded > BodyText::MAX {
                break;
            }
            let content_encoding = self.message_coding.as_deref().filter(|_| is_compressed);
            let text = BodyText::new(bytes, BodyFormat { content_type: None, content_encoding });
            read += Envelope::HEADER + bytes.len();
            decoded += text.decoded().len();
            runs.push(Self { remark: is_cut.then_some(CUT), ..Self::whole(text, bytes.len()) });
        }
        (runs, read < body.len())
    }

    /// Returns whether [`BodyRun::text`] has the whole body.
    pub const fn is_whole(&self) -> bool {
        !self.follows_gap && !self.precedes_gap && self.text.gap().is_none()
    }

    /// Returns a clause if the text is not simply that of all these bytes. It is safe for a terminal.
    pub fn note(&self) -> Option<String> {
        let gap = self.text.gap().filter(|_| !self.precedes_gap);
        let gap = gap.map(|gap| format!("the body is not fully decoded, because {gap}"));
        let clauses = Vec::from_iter(gap.as_deref().into_iter().chain(self.remark));
        (!clauses.is_empty()).then(|| clauses.join("; "))
    }
}

/// Runs that a view shows. A copy may withhold every second segment of a long stream.
const RUNS_MAX: usize = 20;
/// A view shows 8,000 bytes, and an escape has 4.
const ESCAPED_MAX: usize = 2_000;
const DECODED: &str = "this is decoded as the caller's headers say; the API may have read the bytes as they were sent";
const CONVERTED: &str =
    "this is converted from the part's charset; the API may have read the bytes as they were sent";
const CUT: &str = "this message ends before the length that it states";
const AS_SENT: &str = "these are the bytes as they were sent, with escapes";
const START_AS_SENT: &str = "this is only the start of the bytes as they were sent, with escapes";
