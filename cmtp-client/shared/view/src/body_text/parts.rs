//! The parts of a multipart body, and the messages of a gRPC body.

use std::borrow::Cow;

use memchr::memmem;

use crate::body_text::BodyFormat;

/// One part of a multipart body (RFC 2046 section 5.1.1), or the text before or after its parts.
#[derive(Clone, Debug)]
pub struct BodyPart<'a> {
    /// Its header lines.
    pub head: Cow<'a, str>,
    /// The bytes after them.
    pub content: &'a [u8],
}

impl<'a> BodyPart<'a> {
    /// Splits a body without a content coding. Returns `None` unless `format` is that of a multipart body.
    pub fn all(
        bytes: &'a [u8],
        format: BodyFormat<'_>,
    ) -> Option<impl Iterator<Item = Self> + use<'a>> {
        let delimiter = format!("--{}", format.boundary()?);
        let length = delimiter.len();
        let starts_line = move |at: &usize| bytes[..*at].last().is_none_or(|byte| *byte == b'\n');
        let ends = memmem::find_iter(bytes, &delimiter).into_owned().filter(starts_line);
        let parts = ends.chain([bytes.len()]).scan(0, move |start, end| {
            Some(&bytes[std::mem::replace(start, end + length).min(end)..end])
        });
        Some(parts.filter(|it| !matches!(it.trim_ascii(), b"" | b"--")).map(Self::read))
    }

    fn read(part: &'a [u8]) -> Self {
        let (head, content) = match memmem::find(part, HEADERS_END) {
            Some(at) => (&part[..at], &part[at + HEADERS_END.len()..]),
            None => (&[][..], part),
        };
        let content = content.strip_suffix(b"\r\n").unwrap_or(content);
        Self { head: String::from_utf8_lossy(head), content }
    }

    /// Returns its headers as names and values.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        let lines = self.head.lines().filter(|line| !line.trim().is_empty());
        lines.map(|line| {
            line.split_once(':').map_or(("", line), |(name, value)| (name, value.trim()))
        })
    }

    /// Returns the format of its content.
    pub fn format(&self) -> BodyFormat<'_> {
        let stated = self.headers().find(|(name, _)| name.eq_ignore_ascii_case("content-type"));
        let content_type = Some(stated.map_or("text/plain", |(_, value)| value));
        BodyFormat { content_type, content_encoding: None }
    }
}

/// Splits a body of gRPC, gRPC-Web or Connect. Each message follows a byte of flags and its length, and is
/// returned after whether it is compressed. The last one may be cut.
pub(crate) fn messages(mut rest: &[u8]) -> impl Iterator<Item = (bool, &[u8])> {
    std::iter::from_fn(move || {
        let ([flags, length @ ..], after) = rest.split_first_chunk::<5>()?;
        let message;
        (message, rest) = after.split_at(after.len().min(u32::from_be_bytes(*length) as usize));
        Some((flags & 1 == 1, message))
    })
}

pub(crate) const HEADERS_END: &[u8] = b"\r\n\r\n";
