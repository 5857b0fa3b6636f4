//! The parts of a multipart body, and the messages of a gRPC body.

use std::borrow::Cow;

use memchr::memmem;

use crate::body_text::BodyFormat;

/// One part of a multipart body (RFC 2046 section 5.1.1).
#[derive(Clone, Debug)]
pub struct BodyPart<'a> {
    /// Its header lines.
    pub head: Cow<'a, str>,
    /// The bytes after them.
    pub content: &'a [u8],
}

impl<'a> BodyPart<'a> {
    /// Splits a body without a content coding. Returns `None` unless it is a whole multipart body that
    /// every parser splits alike, with nothing before or after its parts.
    pub fn all(bytes: &'a [u8], format: BodyFormat<'_>) -> Option<Vec<Self>> {
        let delimiter = format!("--{}", format.boundary()?);
        let inner = bytes.trim_ascii().strip_prefix(delimiter.as_bytes())?;
        let mut rest = inner.strip_suffix(b"--")?;
        let finder = memmem::Finder::new(&delimiter);
        let mut parts = Vec::new();
        while !rest.is_empty() {
            let starts_line = |at: &usize| matches!(rest[..*at].last(), Some(b'\r' | b'\n'));
            let end =
                finder.find_iter(rest).find(starts_line).filter(|_| parts.len() < PARTS_MAX)?;
            let part = &rest[..end];
            let head =
                memmem::find(part.strip_suffix(b"\r\n")?, HEADERS_END).map(|at| &part[..at])?;
            let has_bare_line_feed =
                memchr::memchr_iter(b'\n', head).any(|at| !head[..at].ends_with(b"\r"));
            if !part.starts_with(b"\r\n") || has_bare_line_feed {
                return None;
            }
            parts.push(Self::read(part));
            rest = &rest[end + delimiter.len()..];
        }
        Some(parts)
    }

    /// Like [`Self::all`], but accepts any framing, because a search must miss nothing.
    pub(crate) fn loosely(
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
    pub(crate) fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        let lines = self.head.lines().filter(|line| !line.trim().is_empty());
        lines.map(|line| {
            line.split_once(':').map_or(("", line), |(name, value)| (name, value.trim()))
        })
    }

    /// Returns the format of its content. That is text if it has a transfer encoding such as Base64.
    pub fn format(&self) -> BodyFormat<'_> {
        let header = |wanted| self.headers().find(|(name, _)| name.eq_ignore_ascii_case(wanted));
        let stated =
            header("content-type").filter(|_| !has_transfer_encoding(self.head.as_bytes()));
        let content_type = Some(stated.map_or("text/plain", |(_, value)| value));
        BodyFormat { content_type, content_encoding: None }
    }
}

/// One message of gRPC, gRPC-Web or Connect.
pub(crate) struct Envelope<'a> {
    pub(crate) is_compressed: bool,
    /// Whether the body ends before the length that the message states.
    pub(crate) is_cut: bool,
    pub(crate) bytes: &'a [u8],
}

impl Envelope<'_> {
    /// A byte of flags, and the length.
    pub(crate) const HEADER: usize = 5;
}

/// Splits a body of gRPC, gRPC-Web or Connect.
pub(crate) fn messages(mut rest: &[u8]) -> impl Iterator<Item = Envelope<'_>> {
    std::iter::from_fn(move || {
        let ([flags, length @ ..], after) = rest.split_first_chunk::<{ Envelope::HEADER }>()?;
        let length = u32::from_be_bytes(*length) as usize;
        let bytes;
        (bytes, rest) = after.split_at(after.len().min(length));
        Some(Envelope { is_compressed: flags & 1 == 1, is_cut: bytes.len() < length, bytes })
    })
}

/// Returns whether the bytes have a MIME header that announces encoded text.
pub(crate) fn has_transfer_encoding(bytes: &[u8]) -> bool {
    const NAME: &[u8] = b"content-transfer-encoding";
    memchr::memchr_iter(b':', bytes).any(|colon| {
        let name = &bytes[colon.saturating_sub(NAME.len())..colon];
        // Quoted-printable or Base64, but not `binary` or `8bit`.
        let is_encoded = |it: &[u8; 2]| matches!(&it.map(|it| it | 0x20), b"qu" | b"ba");
        name.eq_ignore_ascii_case(NAME)
            && bytes[colon + 1..].trim_ascii_start().first_chunk().is_some_and(is_encoded)
    })
}

pub(crate) const HEADERS_END: &[u8] = b"\r\n\r\n";
const PARTS_MAX: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_body_with_one_reading_has_parts() {
        let content_type = Some("multipart/form-data; boundary=B");
        let format = BodyFormat { content_type, content_encoding: None };
        for (body, expected) in [
            ("--B|a: 1||one|--B||two||three|--B--|", Some(vec!["one", "two||three"])),
            ("--B|a: 1|||--B|not--B|--B--", None),
            ("--B|a: 1|||--B||not--B|--B--", Some(vec!["", "not--B"])),
            ("a: 1||before|--B|a: 1||one|--B--|", None),
            ("--B|a: 1||one|--B--|a: 1||after", None),
            ("--B|a: 1||one|--B--|a: 1||after|--B--", None),
            ("--B|a: 1||hi\n--Bxyz|a: 2||forged|--B--|", None),
            ("--B\na: 1\n\none||two\n--B--\n", None),
            ("--B|a: 1\n\none||two|--B--|", None),
            ("--B|a: 1||cut", None),
        ] {
            let body = body.replace('|', "\r\n");
            let text = |it: &BodyPart<'_>| String::from_utf8_lossy(it.content).replace("\r\n", "|");
            let parts = BodyPart::all(body.as_bytes(), format)
                .map(|it| Vec::from_iter(it.iter().map(text)));
            assert_eq!(
                parts,
                expected.map(|it| Vec::from_iter(it.into_iter().map(str::to_owned))),
                "{body:?}"
            );
        }
    }
}
