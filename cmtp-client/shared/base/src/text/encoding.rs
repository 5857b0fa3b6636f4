//! The conversion of a user's bytes to text.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// Decodes UTF-8, or UTF-16 with a byte-order mark. Removes such marks, and converts CRLF to LF.
///
/// ```
/// use cmtp_base::text::{LineFault, NotText, decode};
///
/// assert_eq!(decode(b"\xef\xbb\xbfone\r\ntwo")?, "one\ntwo");
/// assert_eq!(decode(b"\xff\xfeo\0n\0e\0")?, "one");
/// assert_eq!(decode(b"one\ncaf\xe9"), Err(NotText { line: 2, fault: LineFault::NotUtf8 }));
/// # Ok::<(), NotText>(())
/// ```
///
/// # Errors
/// [`NotText`] for any other encoding, a NUL, a CR inside a line, or RTF.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    match convert(bytes, encoding_of(bytes)) {
        (_, Some(error)) => Err(error),
        (text, None) => Ok(text),
    }
}

/// Returns the encoding of the input that begins with `start`.
pub(super) fn encoding_of(start: &[u8]) -> &'static Encoding {
    Encoding::for_bom(start).map_or(UTF_8, |(encoding, _)| encoding)
}

/// Returns the text, with U+FFFD for invalid bytes, and the reason if it must not be used.
pub(super) fn convert<'a>(
    bytes: &'a [u8],
    encoding: &'static Encoding,
) -> (Cow<'a, str>, Option<NotText>) {
    let (mut text, is_malformed) = encoding.decode_with_bom_removal(bytes);
    if text.contains(['\r', '\u{feff}']) {
        // A final CR is a CRLF that lost its LF, as in a shell's `$(…)`.
        let whole = text.strip_suffix('\r').unwrap_or(&text);
        // Concatenated files have a mark at the start of each part.
        text = whole.replace("\r\n", "\n").replace("\n\u{feff}", "\n").into();
    }
    let find = |character: char, fault| {
        let (before, _) = text.split_once(character)?;
        Some(NotText { line: 1 + before.matches('\n').count(), fault })
    };
    let malformed = if encoding == UTF_8 { LineFault::NotUtf8 } else { LineFault::NotUtf16 };
    let error = find('\0', LineFault::Nul)
        .or_else(|| {
            text.starts_with("{\\rtf").then_some(NotText { line: 1, fault: LineFault::Rtf })
        })
        .or_else(|| find('\r', LineFault::LoneCr))
        .or_else(|| is_malformed.then(|| find(char::REPLACEMENT_CHARACTER, malformed))?);
    (text, error)
}

/// Bytes that are not usable as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {fault}")]
pub struct NotText {
    /// The line number, starting at 1.
    pub line: usize,
    /// The cause.
    pub fault: LineFault,
}

/// The reason that a line is not usable as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LineFault {
    /// The line is longer than the reader's limit.
    #[error("longer than {max} bytes")]
    TooLong {
        /// The limit.
        max: usize,
    },
    /// The line is in an 8-bit encoding, or is binary.
    #[error("not UTF-8; if the file is in Windows-1252 or Latin-1, save it as UTF-8")]
    NotUtf8,
    /// The line has an unpaired surrogate or half a code unit.
    #[error("not valid UTF-16; save the file as UTF-8")]
    NotUtf16,
    /// The line has the character U+0000.
    #[error(
        "has a NUL byte, as in binary data, UTF-32, or UTF-16 without a byte-order mark; \
         save the file as plain text in UTF-8"
    )]
    Nul,
    /// The line has a CR that is not part of its ending.
    #[error("has a carriage return (CR) without a line feed; end the lines with LF or CRLF")]
    LoneCr,
    /// The line starts a document in Rich Text Format, which TextEdit and WordPad save by default.
    #[error("is rich text (RTF); save the file as plain text")]
    Rtf,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_give_their_text_or_the_line_and_the_cause() {
        let table: [(&[u8], Result<&str, _>); 15] = [
            (b"", Ok("")),
            (b"\xef\xbb\xbfa\r\nb\r\n", Ok("a\nb\n")),
            (b"\xef\xbb\xbfa\r\n\xef\xbb\xbfb", Ok("a\nb")),
            (b"a\xef\xbb\xbfb\xef\xbf\xbd", Ok("a\u{feff}b\u{fffd}")),
            (b"a\r\nb\r", Ok("a\nb")),
            (b"\xff\xfe\xe9\0\r\0\n\0", Ok("é\n")),
            (b"\xfe\xff\0\xe9\0\n", Ok("é\n")),
            (b"a\nb\rc\n", Err((2, LineFault::LoneCr))),
            (b"{\\rtf1\na\\\nb}", Err((1, LineFault::Rtf))),
            (b"a\r\r\n", Err((1, LineFault::LoneCr))),
            (b"a\nb\0\n", Err((2, LineFault::Nul))),
            (b"\xe9\0\n\0", Err((1, LineFault::Nul))),
            (b"\xff\xfe\0\0a\0\0\0", Err((1, LineFault::Nul))),
            (b"a\nb\ncaf\xe9", Err((3, LineFault::NotUtf8))),
            (b"\xff\xfea\0\n\0b", Err((2, LineFault::NotUtf16))),
        ];
        for (bytes, expected) in table {
            let expected = expected.map(Cow::from).map_err(|(line, fault)| NotText { line, fault });
            assert_eq!(decode(bytes), expected, "{bytes:?}");
        }
    }
}
