//! The types, charsets and codings that a body may have if its route fixes the method, and its search.

use std::io::Read;

use bytes::Bytes;
use cmtp_codec::http::BodyFormat;
use cmtp_server_core::service::plan::BodyCheck;
use cmtp_server_core::upstream::fields::bad;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Status, limits};
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap};

use super::found;
use super::multipart::Delimiter;
use super::parameter::{is_in_form, is_in_json};

/// [HTP-19] The search of one request's body for the parameter `_method`.
pub(crate) struct BodySearch {
    /// The formats that `content-type` names.
    formats: Vec<BodyFormat>,
    /// Whether the media type itself is `multipart`. Its parameters may name the JSON of one part.
    is_multipart: bool,
    delimiter: Option<Delimiter>,
    coding: Coding,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Coding {
    Identity,
    Gzip,
    Deflate,
}

impl BodySearch {
    /// Checks the headers of a request that has a body, which `is_streamed` or whole.
    pub(crate) fn of(headers: &HeaderMap, is_streamed: bool) -> Result<Self, Refusal> {
        let kind = headers.get(CONTENT_TYPE).map_or(&[][..], |it| it.as_bytes());
        let as_sent = String::from_utf8_lossy(kind);
        let kind = as_sent.to_ascii_lowercase();
        if !kind.is_empty() && !is_media_type(&kind) {
            return Err(unsearchable("send one media type, such as application/json"));
        }
        let formats: Vec<_> = BodyFormat::all_of(kind.as_bytes()).collect();
        let is_multipart = kind.starts_with("multipart/");
        if formats.is_empty() {
            return Ok(Self { formats, is_multipart, delimiter: None, coding: Coding::Identity });
        }
        // [DUP-16] A node MUST reject input that it would have to search.
        if is_streamed {
            let detail = "this route searches forms and JSON for the parameter _method, so it needs them whole and within body-max";
            return Err(Refusal::new(Status::BODY_TOO_LARGE, detail));
        }
        if !kind.split("charset").skip(1).all(is_listed_charset) {
            return Err(unsearchable(USE_UTF8));
        }
        let coding = Coding::of(headers);
        let coding = coding.ok_or_else(|| unsearchable("send it uncompressed, or with gzip"))?;
        let delimiter = Delimiter::of(&as_sent);
        if formats.contains(&BodyFormat::Multipart) && delimiter.is_none() {
            return Err(unsearchable("give content-type one plain boundary=… parameter"));
        }
        Ok(Self { formats, is_multipart, delimiter, coding })
    }

    /// Returns the work of searching `body`.
    pub(crate) fn into_check(self, body: Bytes) -> BodyCheck {
        let bytes = match self.coding {
            Coding::Identity => body.len(),
            Coding::Gzip | Coding::Deflate => body.len() + decoded_max(&body),
        };
        BodyCheck { bytes, run: Box::new(move || self.search(&body)) }
    }

    fn search(&self, body: &[u8]) -> Result<(), Refusal> {
        let decoder: Box<dyn Read> = match self.coding {
            Coding::Identity => return self.search_decoded(body),
            Coding::Gzip => Box::new(MultiGzDecoder::new(body)),
            Coding::Deflate => Box::new(ZlibDecoder::new(body)),
        };
        // Rack and PHP ignore the coding, and would find a form in a comment of the gzip format.
        if self.is_in_forms(body)? {
            return Err(found());
        }
        let mut decoded = Vec::new();
        let max = decoded_max(body);
        match decoder.take(max as u64 + 1).read_to_end(&mut decoded) {
            Ok(length) if length <= max => self.search_decoded(&decoded),
            _damaged_or_too_large => Err(unsearchable("send it uncompressed")),
        }
    }

    fn search_decoded(&self, mut body: &[u8]) -> Result<(), Refusal> {
        while let Some(rest) = body.strip_prefix("\u{feff}".as_bytes()) {
            body = rest;
        }
        // Some parsers detect UTF-16 and UTF-32 by themselves.
        if !self.formats.is_empty() && WIDE_MARKS.iter().any(|mark| body.starts_with(mark)) {
            return Err(unsearchable(USE_UTF8));
        }
        if self.has(BodyFormat::Json) && is_framed(body) {
            // Only a parser that skips control characters reads the first message.
            let message = &body[body.iter().take_while(|it| **it <= b' ').count()..];
            let is_found = self.is_in_forms(body)? || is_in_json(message) == Some(true);
            return if is_found { Err(found()) } else { Ok(()) };
        }
        let members = body.trim_ascii_start().strip_prefix(b"{");
        let is_object = members.is_some_and(|it| it.trim_ascii_start().starts_with(b"\""));
        // No JSON object begins like a delimiter or a preamble.
        let is_text = |byte: &u8| *byte == b'-' || byte.is_ascii_alphabetic();
        let has_parts = self.is_multipart && body.trim_ascii_start().first().is_some_and(is_text);
        let is_json = self.has(BodyFormat::Json) && !has_parts;
        // JSON has a zero byte only in UTF-16 or UTF-32.
        if is_json && body.contains(&0) {
            return Err(unsearchable(USE_UTF8));
        }
        // Services often parse other types too, such as `text/plain`. Such a body counts only if it is
        // a form or begins like an object, so that no document is rejected for mentioning the name.
        let is_found = self.is_in_forms(body)?
            || (is_json || is_object) && is_in_json(body).unwrap_or(true)
            || self.formats.is_empty() && is_exactly_form(body) && is_in_form(body);
        if is_found { Err(found()) } else { Ok(()) }
    }

    fn is_in_forms(&self, body: &[u8]) -> Result<bool, Refusal> {
        let is_in_parts = match &self.delimiter {
            Some(delimiter) => delimiter.search(body).ok_or_else(|| unsearchable(USE_HEADERS))?,
            None => false,
        };
        Ok(is_in_parts || self.has(BodyFormat::Form) && is_in_form(body))
    }

    fn has(&self, format: BodyFormat) -> bool {
        self.formats.contains(&format)
    }
}

impl Coding {
    fn of(headers: &HeaderMap) -> Option<Self> {
        let mut lines = headers.get_all(CONTENT_ENCODING).iter();
        let Some(line) = lines.next() else { return Some(Self::Identity) };
        let listed = CODINGS.iter().find(|(name, _)| line.as_bytes().eq_ignore_ascii_case(name));
        listed.filter(|_| lines.next().is_none()).map(|(_, coding)| *coding)
    }
}

/// Returns whether a value in lower case is a type, a subtype and optional parameters (RFC 9110 section
/// 8.3.1). Servers repair anything else in different ways.
fn is_media_type(kind: &str) -> bool {
    let is_name = |name: &str| {
        !name.is_empty()
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"!#$&*+-.^_".contains(&it))
    };
    let media = kind.split(';').next().unwrap_or_default().trim_end_matches([' ', '\t']);
    media.split_once('/').is_some_and(|(main, sub)| is_name(main) && is_name(sub))
}

/// Returns whether the text after a mention of `charset` gives it a listed value.
fn is_listed_charset(rest: &str) -> bool {
    let value = rest.split(';').next().unwrap_or_default().trim().strip_prefix('=');
    value.is_some_and(|it| CHARSETS.contains(&it.trim_start().trim_matches('"')))
}

/// Returns whether a body without a byte order mark begins with the flag and the length of a gRPC or
/// Connect message. No JSON text begins like that, in any encoding.
fn is_framed(body: &[u8]) -> bool {
    matches!(body, [1, ..] | [0, 0, 0, 0, ..] | [0, 0, _, _, _, 1..=0xff, ..])
}

fn is_exactly_form(body: &[u8]) -> bool {
    body.trim_ascii().iter().all(|it| it.is_ascii_graphic() && !b"\"<>{}".contains(it))
}

/// The work stays in proportion to the bytes that the caller sent.
fn decoded_max(body: &[u8]) -> usize {
    body.len().saturating_mul(RATIO_MAX).min(limits::BODY_MAX as usize)
}

fn unsearchable(fix: &str) -> Refusal {
    bad(format!("this route can't search the body for the parameter _method; {fix}"))
}

/// In each of these, a byte below 128 is always ASCII, and ASCII has no other form.
const CHARSETS: [&str; 8] =
    ["utf-8", "utf8", "us-ascii", "ascii", "iso-8859-1", "latin1", "iso-8859-15", "windows-1252"];
const CODINGS: [(&[u8], Coding); 3] =
    [(b"identity", Coding::Identity), (b"gzip", Coding::Gzip), (b"deflate", Coding::Deflate)];
/// The byte order marks of UTF-16 and UTF-32. That of UTF-32LE begins with the first.
const WIDE_MARKS: [&[u8]; 3] = [b"\xff\xfe", b"\xfe\xff", b"\0\0\xfe\xff"];
const USE_HEADERS: &str = "begin each part with headers, each on one line that ends with CRLF";
const USE_UTF8: &str = "send it as UTF-8";
/// Maximum ratio of a body's decoded size to its compressed size.
const RATIO_MAX: usize = 100;
