//! [WHD-6] The search through a body, in each way that its receiver may read it.

use std::ops::Range;

use bytes::Bytes;

use crate::secret_fields::events::{Events, Framing};
use crate::secret_fields::utf16::Utf16;
use crate::secret_fields::{Scanner, Source};

/// A search through the pieces of one body, or the messages of one direction of a WebSocket.
#[derive(Clone, Debug, Default)]
pub(crate) struct BodyScanner {
    source: Source,
    /// The framing that the headers state.
    framing: Option<Framing>,
    has_begun: bool,
    scanner: Scanner,
    utf16: Option<Box<Utf16>>,
    events: Option<Box<Events>>,
}

impl BodyScanner {
    /// Creates the search for a response. A request's events are never joined, so that no order hides the next one.
    pub(crate) fn for_response(is_error: bool, content_type: &[u8]) -> Self {
        let source = if is_error { Source::Error } else { Source::Response };
        Self::new(source, Framing::of_type(content_type))
    }

    /// Creates the search for the messages of a service on a WebSocket.
    pub(crate) fn for_messages() -> Self {
        Self::new(Source::Response, Some(Framing::Messages))
    }

    fn new(source: Source, framing: Option<Framing>) -> Self {
        Self { source, framing, scanner: Scanner::new(source), ..Self::default() }
    }

    /// Returns a search of the same kind that has read nothing.
    pub(crate) fn fresh(&self) -> Self {
        Self::new(self.source, self.framing)
    }

    /// Returns the places of the secrets and of the `echoes` in a body that pieces may follow.
    pub(crate) fn begin(&mut self, body: &Bytes, echoes: &[Vec<u8>]) -> Vec<Range<usize>> {
        self.detect(body, false);
        let mut found = self.scanner.begin(body, echoes);
        self.find_in_readings(body, echoes, false, &mut found);
        found
    }

    /// Like [`Self::begin`], for the next piece. If it `may_be_cut`, a value that is too short to tell counts as a
    /// secret.
    pub(crate) fn push(
        &mut self,
        piece: &[u8],
        echoes: &[Vec<u8>],
        may_be_cut: bool,
    ) -> Vec<Range<usize>> {
        self.detect(piece, true);
        let mut found = self.scanner.push(piece, echoes, may_be_cut);
        self.find_in_readings(piece, echoes, may_be_cut, &mut found);
        found
    }

    /// Like [`Self::push`], for a piece of a WebSocket's message.
    pub(crate) fn push_message(
        &mut self,
        piece: &[u8],
        echoes: &[Vec<u8>],
        is_last: bool,
    ) -> Vec<Range<usize>> {
        self.detect(piece, true);
        let mut found = self.scanner.push(piece, echoes, !is_last);
        if let Some(events) = &mut self.events {
            events.push(piece, is_last, echoes, &mut found);
        }
        if is_last {
            self.scanner = Scanner::new(self.source);
        }
        found
    }

    /// Returns about how many bytes it holds of a stream's events.
    pub(crate) fn buffered(&self) -> usize {
        self.events.as_ref().map_or(0, |it| it.buffered())
    }

    /// Frees those bytes, and reads on as from the start of a stream.
    pub(crate) fn release(&mut self) {
        self.events.iter_mut().for_each(|it| it.release());
    }

    fn detect(&mut self, start: &[u8], is_piece: bool) {
        if self.has_begun || start.is_empty() {
            return;
        }
        self.has_begun = true;
        self.utf16 = Utf16::of(start, self.source).map(Box::new);
        if self.source != Source::Request {
            let framing = self.framing.or_else(|| Framing::of_start(start, is_piece));
            self.events = framing.map(|it| Box::new(Events::new(it)));
        }
    }

    fn find_in_readings(
        &mut self,
        piece: &[u8],
        echoes: &[Vec<u8>],
        may_be_cut: bool,
        found: &mut Vec<Range<usize>>,
    ) {
        if let Some(text) = &mut self.utf16 {
            text.push(piece, echoes, may_be_cut, found);
        } else if let Some(events) = &mut self.events {
            events.push(piece, false, echoes, found);
        }
    }
}
