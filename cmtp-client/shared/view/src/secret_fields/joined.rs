//! [WHD-6] A text that arrives in parts, and the places of those in the body.

use std::ops::Range;

use memchr::memmem;

use crate::secret_fields::notation::Value;
use crate::secret_fields::{Scanner, Source, TAIL_MIN};

/// The search through one such text.
#[derive(Clone, Debug)]
pub(super) struct Joined {
    scanner: Scanner,
    /// The parts of the current piece that have not been searched.
    waiting: Part,
    /// The bytes that the open value has covered since its first search.
    covered: usize,
    has_space: bool,
}

/// Decoded bytes with their places in the current piece.
#[derive(Clone, Debug, Default)]
pub(super) struct Part {
    bytes: Vec<u8>,
    runs: Vec<Run>,
}

/// Bytes that were sent as they are, or one escape or group of Base64.
#[derive(Clone, Debug)]
struct Run {
    /// Their end in [`Part::bytes`].
    end: usize,
    source: Range<usize>,
    is_encoded: bool,
}

/// The input and the result of the searches in one piece.
pub(super) struct Findings<'a> {
    pub(super) echoes: &'a [Vec<u8>],
    pub(super) places: &'a mut Vec<Range<usize>>,
}

impl Joined {
    pub(super) fn new(source: Source) -> Self {
        let scanner = Scanner::new(source);
        Self { scanner, waiting: Part::default(), covered: 0, has_space: false }
    }

    pub(super) fn add(&mut self, part: &Part, found: &mut Findings<'_>) {
        self.waiting.append(part);
        // Each search reads the tail again.
        if self.waiting.bytes.len() >= self.scanner.tail.len().max(TAIL_MIN) {
            self.search(found);
        }
    }

    /// Searches the parts that wait.
    pub(super) fn search(&mut self, found: &mut Findings<'_>) {
        let part = std::mem::take(&mut self.waiting);
        let length = part.bytes.len();
        if length == 0 {
            return;
        }
        let places = self.scanner.push(&part.bytes, found.echoes, true);
        let is_covered = places.contains(&(0..length));
        let echo = found.echoes.iter().filter_map(|it| begun_echo(&self.scanner.tail, it)).max();
        for place in places.into_iter().chain(echo.map(|it| length.saturating_sub(it)..length)) {
            found.places.extend(part.sources(place));
        }
        self.covered = if is_covered { self.covered + length } else { 0 };
        self.has_space = is_covered && (self.has_space || part.bytes.contains(&b' '));
        // The events may be whole messages, and then nothing ever closes the value.
        let is_phrase = self.scanner.open.as_ref().is_some_and(|it| {
            matches!(it.value, Value::Line | Value::Flow | Value::Phrase | Value::CutText)
        });
        if self.covered >= if is_phrase && self.has_space { PHRASE_MAX } else { VALUE_MAX } {
            *self = Self::new(self.scanner.source);
        }
    }

    /// Returns whether the text ends within a secret.
    pub(super) fn is_open(&self) -> bool {
        self.scanner.open.is_some()
    }

    /// Returns about how many bytes it holds between two pieces.
    pub(super) fn buffered(&self) -> usize {
        size_of::<Self>() + self.scanner.tail.len()
    }
}

impl Default for Joined {
    fn default() -> Self {
        Self::new(Source::Joined)
    }
}

impl Part {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Adds the `bytes` that the piece has at `source`.
    pub(super) fn push(&mut self, bytes: &[u8], source: Range<usize>) {
        self.bytes.extend_from_slice(bytes);
        self.runs.push(Run { end: self.bytes.len(), source, is_encoded: false });
    }

    /// Adds the `bytes` whose encoding is at `source`, and is masked as a whole.
    pub(super) fn push_encoded(&mut self, bytes: &[u8], source: Range<usize>) {
        self.bytes.extend_from_slice(bytes);
        self.runs.push(Run { end: self.bytes.len(), source, is_encoded: true });
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.runs.clear();
    }

    /// Adds a line break that belongs to the framing, and so is never masked.
    pub(super) fn push_break(&mut self) {
        self.push_encoded(b"\n", 0..0);
    }

    fn append(&mut self, other: &Self) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&other.bytes);
        self.runs.extend(other.runs.iter().map(|it| Run { end: start + it.end, ..it.clone() }));
    }

    /// Returns the places in the piece of the bytes at `place`.
    fn sources(&self, place: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let first = self.runs.partition_point(|it| it.end <= place.start);
        let mut start = self.runs[..first].last().map_or(0, |it| it.end);
        let sources =
            self.runs[first..].iter().map_while(move |Run { end, source, is_encoded }| {
                let run = std::mem::replace(&mut start, *end)..*end;
                (run.start < place.end).then(|| match is_encoded {
                    false => {
                        let start = source.start + place.start.saturating_sub(run.start);
                        start..source.end - run.end.saturating_sub(place.end)
                    }
                    true => source.clone(),
                })
            });
        sources.filter(|it| !it.is_empty())
    }
}

/// Returns the length of the start of `echo` that `text` ends with. The journal cannot wait for its rest.
fn begun_echo(text: &[u8], echo: &[u8]) -> Option<usize> {
    let text = &text[text.len().saturating_sub(echo.len())..];
    let starts = memmem::find_iter(text, echo.get(..ECHO_BEGUN_MIN)?).take(ECHO_STARTS_MAX);
    starts.map(|at| &text[at..]).find(|it| echo.starts_with(it)).map(<[u8]>::len)
}

/// Bytes of a value that has spaces, and may have no closing punctuation.
const PHRASE_MAX: usize = 256;
/// Bytes of any other value. A private key of 16,384 bits has fewer.
const VALUE_MAX: usize = 16 << 10;
/// Bytes of an echo. Many words end with fewer by chance, and their stars would give those away.
const ECHO_BEGUN_MIN: usize = 4;
/// The limit keeps the search linear for an echo that repeats itself.
const ECHO_STARTS_MAX: usize = 4;
