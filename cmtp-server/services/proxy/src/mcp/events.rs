//! The framing of server-sent events, in a response that arrives in parts.

use std::mem;

/// A reader that finds the end of each event.
#[derive(Default)]
pub(super) struct EventEnds {
    /// Whether the current line has any text.
    is_in_line: bool,
    /// Set after a carriage return, to whether that has ended an event. A line feed may still belong to it.
    after_return: Option<bool>,
}

impl EventEnds {
    /// Splits the next bytes after each line end. Returns each part, and whether it ends an event.
    pub(super) fn split<'a>(&mut self, bytes: &'a [u8]) -> impl Iterator<Item = (&'a [u8], bool)> {
        bytes.split_inclusive(is_line_end).map(|part| {
            if let (Some(has_ended), b"\n") = (self.after_return.take(), part) {
                return (part, has_ended);
            }
            self.is_in_line |= !part.iter().all(is_line_end);
            let ends_event =
                part.last().is_some_and(is_line_end) && !mem::take(&mut self.is_in_line);
            self.after_return = part.ends_with(b"\r").then_some(ends_event);
            (part, ends_event)
        })
    }
}

/// Returns the joined `data` lines of an event.
pub(super) fn message(event: &[u8]) -> Vec<u8> {
    let data = event.split(is_line_end).filter_map(|it| it.strip_prefix(b"data:"));
    Vec::from_iter(data).concat()
}

fn is_line_end(byte: &u8) -> bool {
    b"\r\n".contains(byte)
}
