//! The places of the messages in the bytes of a WebSocket.

use std::ops::Range;

use crate::conversation::decoder::{Protocol, Side};
use crate::conversation::frames::{Event, FrameParser, UNMASKED_MAX};

/// The data frames of one direction of a WebSocket, with their places.
#[derive(Clone, Debug)]
pub(crate) struct Payloads(FrameParser);

/// A part of a message.
pub(crate) struct Payload {
    pub(crate) place: Range<usize>,
    pub(crate) is_last: bool,
}

impl Payloads {
    pub(crate) fn new(side: Side) -> Self {
        Self(FrameParser::new(Protocol::WebSocket, side))
    }

    /// Returns the next `bytes` without the masking of their frames, and the places of the messages in them.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> (Vec<u8>, Vec<Payload>) {
        let mut plain = bytes.to_vec();
        let mut payloads: Vec<Payload> = Vec::new();
        let mut at = 0;
        while at < bytes.len() {
            let step = self.0.frame.map_or(1, |it| it.remaining.min(UNMASKED_MAX as u64) as usize);
            let end = bytes.len().min(at + step);
            self.0.parse(&bytes[at..end], &mut |event| match event {
                Event::Content(kind, content) => {
                    plain[at..end].copy_from_slice(content);
                    let payload = Payload { place: at..end, is_last: false };
                    payloads.extend((!kind.is_control()).then_some(payload));
                }
                Event::End(kind) if !kind.is_control() => {
                    match payloads.last_mut().filter(|it| it.place.end == end) {
                        Some(last) => last.is_last = true,
                        None => payloads.push(Payload { place: end..end, is_last: true }),
                    }
                }
                _ => {}
            });
            at = end;
        }
        (plain, payloads)
    }
}
