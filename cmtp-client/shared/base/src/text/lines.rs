//! Incremental reading of lines, with their byte offsets.

use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use crate::text::encoding::{LineFault, convert, encoding_of};

/// Reads lines from a file or a pipe, with a limit on their length.
///
/// It accepts the same input as [`decode`](crate::text::decode). A bad line does not affect the
/// next one.
///
/// ```
/// use cmtp_base::text::LineReader;
///
/// let mut lines = LineReader::new(&b"\xff\xfeh\0i\0\r\0\n\0"[..], 1024);
/// assert_eq!(lines.read_line()?.ok_or("no line")?.text()?, "hi");
/// assert!(lines.read_line()?.is_none());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct LineReader<R> {
    input: BufReader<R>,
    max: usize,
    /// Known once the start of the input was read.
    encoding: &'static Encoding,
    offset: u64,
    lines: u64,
    next: Next,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Line,
    /// The rest of an overlong line.
    Rest,
    /// The end of the input. A terminal reports it only once.
    End,
}

/// A line, without its line ending.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Line {
    /// The line number, starting at 1.
    pub number: u64,
    /// Byte offset of the line in the input.
    pub offset: u64,
    /// Whether a line ending was read. Without one, the writer may not have finished the line.
    pub is_terminated: bool,
    text: String,
    fault: Option<LineFault>,
}

impl<R: Read> LineReader<R> {
    /// Reads `input` from its start. A line may have `max` bytes as UTF-8.
    pub fn new(input: R, max: usize) -> Self {
        let input = BufReader::with_capacity(BLOCK, input);
        Self { input, max, encoding: UTF_8, offset: 0, lines: 0, next: Next::Line }
    }

    /// Returns the next line, or `None` at the end of the input.
    ///
    /// An overlong line is returned without waiting for its end. The next call skips the rest of it.
    ///
    /// # Errors
    /// The input can't be read.
    pub fn read_line(&mut self) -> io::Result<Option<Line>> {
        self.finish_line()?;
        let offset = self.offset;
        let bytes = self.read_piece()?;
        if bytes.is_empty() {
            return Ok(None);
        }
        let (text, error) = convert(&bytes, self.encoding);
        let text = text.strip_suffix('\n').unwrap_or(&text);
        let fault = match error.map(|error| error.fault) {
            // A file with the wrong line endings is one long line.
            Some(fault @ (LineFault::Nul | LineFault::LoneCr)) => Some(fault),
            _ if self.next == Next::Rest || text.len() > self.max => {
                Some(LineFault::TooLong { max: self.max })
            }
            fault => fault,
        };
        self.lines += 1;
        Ok(Some(Line {
            number: self.lines,
            offset,
            is_terminated: self.next == Next::Line,
            text: text[..text.floor_char_boundary(self.max)].to_owned(),
            fault,
        }))
    }

    /// Skips the rest of an overlong line, if there is one. Returns whether it found a line ending
    /// there.
    ///
    /// # Errors
    /// The input can't be read.
    pub fn finish_line(&mut self) -> io::Result<bool> {
        let has_rest = self.next == Next::Rest;
        while self.next == Next::Rest {
            self.read_piece()?;
        }
        Ok(has_rest && self.next == Next::Line)
    }

    /// The number of input bytes up to the end of the last line that was read.
    pub const fn offset(&self) -> u64 {
        self.offset
    }

    /// Whether the next line is buffered, so that [`read_line`](Self::read_line) does not block.
    pub fn has_line(&self) -> bool {
        let ending = self.line_feed();
        self.next == Next::Line && self.input.buffer().chunks(ending.len()).any(|it| it == ending)
    }

    /// Reads through the next line ending, or until the line is certainly too long.
    fn read_piece(&mut self) -> io::Result<Vec<u8>> {
        // UTF-16 has at most twice the bytes of UTF-8. The margin is for a mark and CRLF.
        let limit = self.max.saturating_add(4).saturating_mul(2);
        let mut bytes = Vec::new();
        if self.next == Next::End {
            return Ok(bytes);
        }
        self.next = loop {
            let room = limit.saturating_sub(bytes.len());
            let length = self.input.by_ref().take(room as u64).read_until(b'\n', &mut bytes)?;
            // No mark has the byte of LF, so all of it was read.
            if self.offset == 0 {
                self.encoding = encoding_of(&bytes);
            }
            if length < room && !bytes[bytes.len() - length..].ends_with(b"\n") {
                break Next::End;
            }
            // In UTF-16, that byte is half of a code unit, and also occurs in other characters.
            let ending = self.line_feed();
            let missing = (self.offset + bytes.len() as u64) % ending.len() as u64;
            if self.input.by_ref().take(missing).read_to_end(&mut bytes)? < missing as usize {
                break Next::End;
            }
            if bytes.ends_with(ending) {
                break Next::Line;
            }
            if bytes.len() >= limit {
                break Next::Rest;
            }
        };
        self.offset += bytes.len() as u64;
        Ok(bytes)
    }

    fn line_feed(&self) -> &'static [u8] {
        match self.encoding {
            it if it == UTF_16LE => b"\n\0",
            it if it == UTF_16BE => b"\0\n",
            _ => b"\n",
        }
    }
}

impl<R: Read + Seek> LineReader<R> {
    /// Continues at an [`offset`](Self::offset) that an earlier reader had reached after `lines`
    /// lines.
    ///
    /// Returns whether the offset is inside a line, because that line had no ending then. Its rest
    /// is read next, with the same number.
    ///
    /// # Errors
    /// The input can't be read, or is shorter than `offset`.
    pub fn resume(&mut self, offset: u64, lines: u64) -> io::Result<bool> {
        self.input.rewind()?;
        self.encoding = encoding_of(self.input.fill_buf()?);
        let ending = self.line_feed();
        let start = offset.saturating_sub(ending.len() as u64);
        let mut last = vec![0; (offset - start) as usize];
        self.input.seek(SeekFrom::Start(start))?;
        self.input.read_exact(&mut last)?;
        let is_inside = offset > 0 && last != ending;
        self.offset = offset;
        self.lines = lines.saturating_sub(is_inside.into());
        self.next = Next::Line;
        Ok(is_inside)
    }
}

impl Line {
    /// The line as text.
    ///
    /// # Errors
    /// The line is too long or is not text.
    pub fn text(&self) -> Result<&str, LineFault> {
        match self.fault {
            Some(fault) => Err(fault),
            None => Ok(&self.text),
        }
    }

    /// The line with U+FFFD for invalid bytes. For an overlong line, only its start.
    pub fn lossy(&self) -> &str {
        &self.text
    }
}

const BLOCK: usize = 64 * 1024;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    /// Returns one byte for each call.
    struct Trickle<'a>(&'a [u8]);

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    fn all(mut reader: LineReader<impl Read>) -> Vec<Line> {
        std::iter::from_fn(|| reader.read_line().unwrap()).collect()
    }

    fn encodings(text: &str) -> [Vec<u8>; 4] {
        let marked = format!("\u{feff}{text}");
        let little = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        [text.into(), marked.into(), little, big]
    }

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_lines() {
        // In UTF-16, the last five characters have the bytes of LF and CR.
        let expected = ["ab \t", "", "Müller 😀 Ā\u{a0d}Ā上č"];
        for ending in ["\n", "\r\n"] {
            for bytes in encodings(&(expected.join(ending) + ending)) {
                let lines = all(LineReader::new(&bytes[..], 100));
                let texts: Vec<_> = lines.iter().map(|line| line.text().unwrap()).collect();
                assert_eq!(texts, expected, "{bytes:?}");
                assert!(lines.iter().all(|line| line.is_terminated));
                assert_eq!(all(LineReader::new(Trickle(&bytes), 100)), lines);
                let mut resumed = LineReader::new(io::Cursor::new(&bytes), 100);
                assert!(!resumed.resume(lines[2].offset, 2).unwrap());
                assert_eq!(all(resumed), lines[2..]);
            }
        }
    }

    #[test]
    fn a_lone_cr_is_a_fault_except_at_the_end_of_the_input() {
        let lines = all(LineReader::new(&b"a\rb\nc\r"[..], 100));
        assert_eq!((lines[0].text(), lines[0].is_terminated), (Err(LineFault::LoneCr), true));
        assert_eq!((lines[1].text(), lines[1].is_terminated), (Ok("c"), false));
        let lines = all(LineReader::new("a\r".repeat(200).as_bytes(), 100));
        assert_eq!(Vec::from_iter(lines.iter().map(Line::text)), [Err(LineFault::LoneCr)]);
    }

    #[test]
    fn a_bad_line_does_not_affect_the_next() {
        for length in (5..20).chain([BLOCK]) {
            for bytes in encodings(&format!("1234\r\n{}\r\nend", "x".repeat(length))) {
                let lines = all(LineReader::new(&bytes[..], 4));
                let texts: Vec<_> = lines.iter().map(Line::text).collect();
                assert_eq!(texts, [Ok("1234"), Err(LineFault::TooLong { max: 4 }), Ok("end")]);
            }
        }
        let lines = all(LineReader::new(&b"M\xfcller\nok\n"[..], 100));
        assert_eq!((lines[0].text(), lines[1].text()), (Err(LineFault::NotUtf8), Ok("ok")));
        let lines = all(LineReader::new(&b"\xff\xfe\0\xd8\n\0"[..], 100));
        assert_eq!(lines[0].text(), Err(LineFault::NotUtf16));
    }

    #[test]
    fn an_endless_line_fails_at_once() {
        let line = LineReader::new(io::repeat(b'x'), 100).read_line().unwrap().unwrap();
        assert_eq!(line.text(), Err(LineFault::TooLong { max: 100 }));
    }

    #[test]
    fn the_rest_of_an_unterminated_line_keeps_its_number() {
        let mut reader = LineReader::new(io::Cursor::new("a\nbc\nd\n"), 100);
        assert!(reader.resume(3, 2).unwrap());
        let lines = all(reader);
        assert_eq!((lines[0].number, lines[0].text(), lines[1].number), (2, Ok("c"), 3));
    }
}
