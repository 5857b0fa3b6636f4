//! [WHD-6] The events of a response, whose data may be the parts of one text.
//!
//! The journal has each piece before the next one arrives, so nothing here waits for the end of an event.

use std::ops::Range;

use memchr::memchr2;

use crate::secret_fields::deltas::Deltas;
use crate::secret_fields::joined::{Findings, Joined, Part};

/// The way in which a body separates its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// Server-sent events, as in section 9.2.6 of the HTML standard.
    ServerSent,
    /// Objects of JSON, with any bytes between them.
    Objects,
    /// The messages of a WebSocket.
    Messages,
}

/// A search through the texts that the events of a stream add up to.
#[derive(Clone, Debug)]
pub(super) struct Events {
    framing: Framing,
    line: Line,
    /// Whether the last byte was a carriage return.
    is_after_return: bool,
    /// Whether a `data:` had no space after it. Spring writes none, so there a space belongs to the data.
    keeps_spaces: bool,
    event: Event,
    deltas: Deltas,
    /// Whether an event has counted as no JSON.
    has_plain: bool,
    /// The data that is no JSON, with nothing between two events.
    tokens: Joined,
    /// That data, with each event on a new line.
    lines: Joined,
}

/// A place in a line of a server-sent event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Line {
    /// After so many bytes of [`DATA`].
    Name(usize),
    Data,
    Other,
}

/// The event that has not ended.
#[derive(Clone, Debug, Default)]
struct Event {
    /// Its data in the current piece.
    data: Part,
    has_data: bool,
    /// Whether it is no JSON, once a cut has forced that decision.
    is_plain: Option<bool>,
}

impl Framing {
    pub(super) fn of_type(content_type: &[u8]) -> Option<Self> {
        if content_type.starts_with(b"application/json;") || content_type == b"application/json" {
            return None;
        }
        let media_type = content_type.split(|it| *it == b';').next()?.trim_ascii_end();
        let has_end = |end: &str| {
            let start = media_type.len().saturating_sub(end.len());
            media_type[start..].eq_ignore_ascii_case(end.as_bytes())
        };
        TYPES.into_iter().find(|it| has_end(it.0)).map(|it| it.1)
    }

    /// Guesses it from the start of a body, because many streams are labeled as plain text or JSON.
    pub(super) fn of_start(start: &[u8], is_piece: bool) -> Option<Self> {
        match start {
            [b'{', ..] if is_piece && start.trim_ascii_end().ends_with(b"}") => Some(Self::Objects),
            [b'{', ..] => {
                let end = memchr::memchr(b'\n', &start[..start.len().min(FIRST_LINE_MAX)])?;
                let has_more = start[end..].starts_with(b"\n{");
                (has_more && start[..end].trim_ascii_end().ends_with(b"}")).then_some(Self::Objects)
            }
            [b'[', ..] => {
                let visible = start.iter().take(64).filter(|it| !it.is_ascii_whitespace());
                visible.take(GEMINI.len()).eq(GEMINI).then_some(Self::Objects)
            }
            _ => STARTS.into_iter().find(|it| start.starts_with(it.0.as_bytes())).map(|it| it.1),
        }
    }
}

impl Events {
    pub(super) fn new(framing: Framing) -> Self {
        Self {
            framing,
            line: Line::Name(0),
            is_after_return: false,
            keeps_spaces: false,
            event: Event::default(),
            deltas: Deltas::default(),
            has_plain: false,
            tokens: Joined::default(),
            lines: Joined::default(),
        }
    }

    /// Adds the places of the secrets in the next piece to `places`. That piece may end a message.
    pub(super) fn push(
        &mut self,
        piece: &[u8],
        ends_message: bool,
        echoes: &[Vec<u8>],
        places: &mut Vec<Range<usize>>,
    ) {
        let found = &mut Findings { echoes, places };
        for start in (0..piece.len()).step_by(STEP) {
            if start > 0 {
                self.cut(found);
            }
            let step = start..piece.len().min(start + STEP);
            match self.framing {
                Framing::ServerSent => self.read_lines(piece, step, found),
                Framing::Objects => self.deltas.read(piece, step, found),
                Framing::Messages => self.read_data(piece, step, found),
            }
        }
        if ends_message {
            self.end_event(found);
        }
        self.cut(found);
    }

    /// Returns about how many bytes it holds.
    pub(super) fn buffered(&self) -> usize {
        self.deltas.buffered() + self.tokens.buffered() + self.lines.buffered()
    }

    pub(super) fn release(&mut self) {
        *self = Self::new(self.framing);
    }

    fn read_lines(&mut self, piece: &[u8], step: Range<usize>, found: &mut Findings<'_>) {
        let mut at = step.start;
        while at < step.end {
            let byte = piece[at];
            let is_after_return = std::mem::replace(&mut self.is_after_return, byte == b'\r');
            let mut length = 1;
            match (self.line, byte) {
                (_, b'\n') if is_after_return => {}
                (Line::Name(0), b'\r' | b'\n') => self.end_event(found),
                (_, b'\r' | b'\n') => self.line = Line::Name(0),
                (Line::Name(read), _) if read == DATA.len() => {
                    self.keeps_spaces |= byte != b' ';
                    length = usize::from(!self.keeps_spaces);
                    self.line = Line::Data;
                }
                (Line::Name(read), _) if byte == DATA[read] => {
                    self.line = Line::Name(read + 1);
                    if read + 1 == DATA.len() && std::mem::replace(&mut self.event.has_data, true) {
                        self.event.data.push_break();
                    }
                }
                // The byte order mark.
                (Line::Name(0), 0xef | 0xbb | 0xbf) => {}
                (Line::Name(_), _) => self.line = Line::Other,
                (Line::Data | Line::Other, _) => {
                    length = memchr2(b'\r', b'\n', &piece[at..step.end]).unwrap_or(step.end - at);
                    if self.line == Line::Data {
                        self.read_data(piece, at..at + length, found);
                    }
                }
            }
            at += length;
        }
    }

    fn read_data(&mut self, piece: &[u8], data: Range<usize>, found: &mut Findings<'_>) {
        self.deltas.read(piece, data.clone(), found);
        if self.event.is_plain != Some(false) {
            self.event.has_data = true;
            self.event.data.push(&piece[data.clone()], data);
        }
    }

    fn end_event(&mut self, found: &mut Findings<'_>) {
        self.deltas.end_event(found);
        let Event { mut data, has_data, is_plain } = std::mem::take(&mut self.event);
        let is_json = match data.bytes() {
            b"[DONE]" => true,
            // A token may be `{a}` or `": "`.
            bytes @ ([b'{', .., b'}'] | [b'[', b'{', .., b']'] | [b'"', .., b'"']) => {
                !self.has_plain || bytes.len() > TOKEN_MAX
            }
            _ => false,
        };
        if has_data && is_plain.unwrap_or(!is_json) {
            self.has_plain = true;
            self.tokens.add(&data, found);
            data.push_break();
            self.add_lines(&data, found);
        }
    }

    /// Searches all that has arrived.
    fn cut(&mut self, found: &mut Findings<'_>) {
        let data = std::mem::take(&mut self.event.data);
        let bytes = data.bytes();
        let is_json = bytes.starts_with(b"{\"") && bytes.len() > TOKEN_MAX;
        if !bytes.is_empty() && *self.event.is_plain.get_or_insert(!is_json) {
            self.has_plain = true;
            self.tokens.add(&data, found);
            self.add_lines(&data, found);
        }
        self.deltas.cut(found);
        self.tokens.search(found);
        self.lines.search(found);
    }

    fn add_lines(&mut self, data: &Part, found: &mut Findings<'_>) {
        // A message has no `data:` before its lines, and is searched as it is.
        if self.framing == Framing::ServerSent {
            self.lines.add(data, found);
        }
    }
}

const DATA: &[u8] = b"data:";
/// The ends of media types. `eventstream` is Amazon's.
const TYPES: [(&str, Framing); 7] = [
    ("/event-stream", Framing::ServerSent),
    ("ndjson", Framing::Objects),
    ("jsonl", Framing::Objects),
    ("jsonlines", Framing::Objects),
    ("json-seq", Framing::Objects),
    ("stream+json", Framing::Objects),
    ("eventstream", Framing::Objects),
];
/// The last two begin the data stream of Vercel's AI SDK.
const STARTS: [(&str, Framing); 4] = [
    ("data:", Framing::ServerSent),
    ("event:", Framing::ServerSent),
    ("0:\"", Framing::Objects),
    ("f:{\"", Framing::Objects),
];
/// The start of Gemini's array of events.
const GEMINI: &[u8] = br#"[{"candidates":"#;
/// Bytes of the first of several lines of JSON. Every response in JSON pays for this search.
const FIRST_LINE_MAX: usize = 1024;
/// Bytes. Longer data that begins like an object is one.
const TOKEN_MAX: usize = 64;
/// Bytes that are read at once. The places of their escapes can take twenty times their size.
const STEP: usize = 64 << 10;
