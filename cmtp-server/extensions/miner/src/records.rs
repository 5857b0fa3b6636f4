//! Splits lines into records, handling headers, blank lines, multi-line fields and an unfinished
//! last line.

use std::collections::VecDeque;
use std::io::{self, Read, Seek};
use std::mem;

use cmtp_base::text::{Line, LineFault, LineReader};

use crate::parse::{Command, Invalid, Layout, is_blank};
use crate::source::QueuePosition;

/// One entry of a queue. Each gets one outcome.
pub(super) struct Record {
    pub(super) position: QueuePosition,
    pub(super) text: String,
    /// The request, or the reason why the record is invalid.
    pub(super) command: Result<Command, String>,
}

/// The treatment of a last line that has no line ending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// More may come: leave the line.
    Open,
    /// The line is whole.
    Complete,
    /// Nothing more comes, and the line may be cut off: never send it as a write.
    Cut,
}

/// The result of [`Records::next`].
pub(super) enum Next {
    Record(Record),
    /// A blank line or a header.
    Skipped,
    /// The unfinished record that starts on this line, with [`End::Open`].
    Unfinished(u64),
    End,
}

/// Reads the records of a file or a pipe.
pub(super) struct Records<R> {
    lines: LineReader<R>,
    /// Lines that were read in search of a closing quote, each with the offset of its end.
    ahead: VecDeque<(Line, u64)>,
    /// `None` until the header or the first request.
    layout: Option<Layout>,
    /// The header in use. Until the layout is settled, that of the previous file.
    header: Option<String>,
    end: End,
    /// The end of the last record.
    position: QueuePosition,
    /// Whether the next line is the rest of one that has an outcome.
    is_inside_line: bool,
}

impl Record {
    /// Parses an event of a channel as a record.
    pub(super) fn of_event(position: QueuePosition, data: &[u8]) -> Self {
        let command = match str::from_utf8(data) {
            _ if data.len() > LINE_MAX => Err(LineFault::TooLong { max: LINE_MAX }.to_string()),
            Ok(text) => {
                let text = text.trim_start_matches('\u{feff}');
                Layout::Plain.parse(text).map_err(Invalid::into_reason)
            }
            Err(_not_utf8) => Err("not UTF-8".to_owned()),
        };
        let text = String::from_utf8_lossy(&data[..data.len().min(LINE_MAX)]).into_owned();
        Self { position, text, command }
    }
}

impl<R: Read> Records<R> {
    pub(super) fn new(input: R, end: End) -> Self {
        let (lines, position) = (LineReader::new(input, LINE_MAX), QueuePosition::default());
        Self {
            lines,
            ahead: VecDeque::new(),
            layout: None,
            header: None,
            end,
            position,
            is_inside_line: false,
        }
    }

    /// The end of the last record.
    pub(super) const fn position(&self) -> QueuePosition {
        self.position
    }

    /// The header to pass on to the next file.
    pub(super) fn header(&self) -> Option<String> {
        self.header.clone()
    }

    /// Returns whether the next line has arrived.
    pub(super) fn has_line(&self) -> bool {
        !self.ahead.is_empty() || self.lines.has_line()
    }

    pub(super) fn next(&mut self) -> io::Result<Next> {
        if !self.look_ahead(0)? {
            return Ok(Next::End);
        }
        let line = self.ahead[0].0.clone();
        let mut text = line.lossy().to_owned();
        // Lines inside an archive or a document may look like requests. Leading NULs are a hole in a truncated file.
        if let Err(fault @ (LineFault::Nul | LineFault::Rtf)) = line.text()
            && line.number == 1
            && !text.starts_with('\0')
        {
            return Err(io::Error::other(format!("line 1: {fault}")));
        }
        let is_rest = mem::take(&mut self.is_inside_line);
        if line.text().is_ok_and(is_blank) || !is_rest && self.take_header(&line) {
            self.ahead.pop_front();
            return Ok(Next::Skipped);
        }
        let mut command =
            if is_rest { Err(Invalid::Other(REST.to_owned())) } else { self.parse(&text) };
        let mut count = 1;
        if command == Err(Invalid::OpenQuote) && line.is_terminated {
            match self.join(&text)? {
                Joined::Closed { lines, text: joined } => match self.parse(&joined) {
                    Err(Invalid::OpenQuote | Invalid::StrayQuote) => {}
                    parsed => (count, text, command) = (lines, joined, parsed),
                },
                Joined::AtEnd if self.end == End::Open => return Ok(Next::Unfinished(line.number)),
                Joined::AtEnd | Joined::Never => {}
            }
        }
        let fault = self.ahead.range(..count).find_map(|(line, _)| line.text().err());
        if let Some(fault) = fault {
            command = Err(Invalid::Other(fault.to_string()));
        }
        let (last, end) = &self.ahead[count - 1];
        // A producer that ends its lines with CR never finishes one. In UTF-16, half of an LF may
        // follow the CR.
        let is_endless = last.lossy().trim_end_matches(['\r', '\u{fffd}']).contains('\r');
        if !last.is_terminated && !is_endless {
            let is_write = command.as_ref().is_ok_and(|command| command.target.is_write());
            match self.end {
                End::Open => return Ok(Next::Unfinished(line.number)),
                End::Cut if is_write => command = Err(Invalid::Other(CUT.to_owned())),
                End::Cut | End::Complete => {}
            }
        }
        let file = self.position.file;
        self.position = QueuePosition { file, at: *end, line: last.number };
        self.ahead.drain(..count);
        let position = QueuePosition { file, at: line.offset, line: line.number - 1 };
        Ok(Next::Record(Record { position, text, command: command.map_err(Invalid::into_reason) }))
    }

    fn parse(&self, text: &str) -> Result<Command, Invalid> {
        self.layout.as_ref().unwrap_or(&Layout::Plain).parse(text)
    }

    /// Settles the layout if `line` is the header or the first request. Returns whether the line
    /// only describes the file.
    fn take_header(&mut self, line: &Line) -> bool {
        if self.layout.is_some() {
            return false;
        }
        // The name of an unknown column may be in any encoding.
        let text = line.lossy();
        // After a rotation, the producer continues with the same columns and no header.
        let inherited = self.header.as_deref().and_then(Layout::of_header);
        if let Some(layout) = inherited.filter(|layout| layout.is_table_of(text)) {
            self.layout = Some(layout);
            return false;
        }
        if line.number > HEADER_WITHIN || Layout::Plain.parse(text).is_ok() {
            (self.layout, self.header) = (Some(Layout::Plain), None);
            return false;
        }
        // Such a header would swallow the requests that follow its CR.
        if text.trim().contains('\r') {
            return false;
        }
        self.layout = Layout::of_header(text);
        if self.layout.is_some() {
            self.header = Some(text.to_owned());
        }
        let is_excel_hint = line.number == 1 && text.len() == 5 && text.starts_with("sep=");
        self.layout.is_some() || is_excel_hint
    }

    /// Appends lines to `first` until its open quote is closed.
    fn join(&mut self, first: &str) -> io::Result<Joined> {
        let (mut text, mut lines) = (first.to_owned(), 1);
        while self.look_ahead(lines)? {
            let (line, _) = &self.ahead[lines];
            let next = line.lossy();
            if text.len() + next.len() >= LINE_MAX {
                return Ok(Joined::Never);
            }
            text.extend(["\n", next]);
            lines += 1;
            if next.matches('"').count() % 2 == 1 {
                // Half of an escaped quote looks like a closing one.
                let is_open = !line.is_terminated && self.end == End::Open;
                return Ok(if is_open { Joined::AtEnd } else { Joined::Closed { lines, text } });
            }
        }
        Ok(Joined::AtEnd)
    }

    /// Returns whether `ahead` has a line at `index`, which is at most its length.
    fn look_ahead(&mut self, index: usize) -> io::Result<bool> {
        if index == self.ahead.len() {
            let Some(mut line) = self.lines.read_line()? else { return Ok(false) };
            line.is_terminated |= self.lines.finish_line()?;
            self.ahead.push_back((line, self.lines.offset()));
        }
        Ok(true)
    }
}

impl<R: Read + Seek> Records<R> {
    /// Reads the header, if there is one, and then continues at `position`. `header` is that of the
    /// previous file.
    pub(super) fn resume(
        input: R,
        end: End,
        position: QueuePosition,
        header: Option<String>,
    ) -> io::Result<Self> {
        let mut records = Self { position, header, ..Self::new(input, end) };
        while records.layout.is_none()
            && records.lines.offset() < position.at
            && let Some(line) = records.lines.read_line()?
        {
            records.take_header(&line);
        }
        records.is_inside_line = records.lines.resume(position.at, position.line)?;
        Ok(records)
    }
}

enum Joined {
    Closed { lines: usize, text: String },
    AtEnd,
    Never,
}

/// Maximum bytes of a record: the longest target with the longest arguments, and an ID.
const LINE_MAX: usize = 64 * 1024;
/// Number of lines to search for a header. Exports have titles and other details above it.
const HEADER_WITHIN: u64 = 32;
const CUT: &str = "the input ends inside this line, so the write was not sent; end the line with a newline, or pass --complete";
const REST: &str =
    "text was appended to a line that already has an outcome; add the request again on a new line";
