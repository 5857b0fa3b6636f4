//! An incremental parser for one direction of a call: WebSocket frames (RFC 6455 section 5), or gRPC's
//! length-prefixed messages.

use crate::conversation::decoder::Protocol;
use crate::conversation::message::MessageKind;

/// A step in the bytes of one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event<'a> {
    Begin(MessageKind),
    /// The next bytes of a message, unmasked.
    Content(MessageKind, &'a [u8]),
    End(MessageKind),
    /// No more messages can be parsed, for this reason.
    Lost(&'static str),
    /// Bytes of a plain body, or after [`Event::Lost`].
    Unparsed(&'a [u8]),
}

/// The state of one direction. It stores no content.
#[derive(Clone, Debug, Default)]
pub(super) struct FrameParser {
    protocol: Protocol,
    header: Vec<u8>,
    frame: Option<Frame>,
    /// The kind of the message that a continuation frame would continue.
    fragmented: Option<MessageKind>,
}

/// A frame whose header is parsed.
#[derive(Clone, Copy, Debug)]
struct Frame {
    kind: MessageKind,
    is_first: bool,
    is_last: bool,
    remaining: u64,
    /// The masking key, rotated so that it starts at the next byte.
    mask: Option<[u8; 4]>,
}

/// A frame, `None` for an incomplete header, or the reason that the header is invalid.
type Parsed = Result<Option<Frame>, &'static str>;

impl FrameParser {
    pub(super) fn new(protocol: Protocol) -> Self {
        Self { protocol, ..Self::default() }
    }

    pub(super) fn push(&mut self, mut bytes: &[u8], emit: &mut impl FnMut(Event<'_>)) {
        while let Some((&byte, rest)) = bytes.split_first() {
            if self.protocol == Protocol::Body {
                return emit(Event::Unparsed(bytes));
            }
            match &mut self.frame {
                Some(frame) => bytes = frame.read(bytes, emit),
                None => {
                    self.push_header(byte, emit);
                    bytes = rest;
                }
            }
            if let Some(frame) = self.frame.take_if(|frame| frame.remaining == 0)
                && frame.is_last
            {
                emit(Event::End(frame.kind));
            }
        }
    }

    /// Stops parsing, because nothing marks the start of a later frame.
    pub(super) fn lose(&mut self, cause: &'static str, emit: &mut impl FnMut(Event<'_>)) {
        if self.protocol != Protocol::Body {
            emit(Event::Lost(cause));
            emit(Event::Unparsed(&self.header));
            *self = Self::default();
        }
    }

    pub(super) const fn is_in_header(&self) -> bool {
        !self.header.is_empty()
    }

    fn push_header(&mut self, byte: u8, emit: &mut impl FnMut(Event<'_>)) {
        self.header.push(byte);
        let parsed = match self.protocol {
            Protocol::Grpc => Frame::grpc(&self.header),
            _ => Frame::websocket(&self.header, self.fragmented),
        };
        match parsed {
            Ok(None) => {}
            Ok(Some(frame)) => {
                if !frame.kind.is_control() {
                    self.fragmented = (!frame.is_last).then_some(frame.kind);
                }
                if frame.is_first {
                    emit(Event::Begin(frame.kind));
                }
                self.header.clear();
                self.frame = Some(frame);
            }
            Err(cause) => self.lose(cause, emit),
        }
    }
}

impl Frame {
    fn websocket(header: &[u8], fragmented: Option<MessageKind>) -> Parsed {
        let Some((&[first, second], rest)) = header.split_first_chunk() else { return Ok(None) };
        // [DUP-18] No extension is in use.
        if first & RESERVED != 0 {
            return Err("a frame has a reserved bit");
        }
        let (kind, is_first) = match (first & OPCODE, fragmented) {
            (0x0, Some(kind)) => (kind, false),
            (0x0, None) => return Err("a fragment continues no message"),
            (0x1 | 0x2, Some(_)) => return Err("a message begins within another"),
            (0x1, None) => (MessageKind::Text, true),
            (0x2, None) => (MessageKind::Binary, true),
            (0x8, _) => (MessageKind::Close, true),
            (0x9, _) => (MessageKind::Ping, true),
            (0xa, _) => (MessageKind::Pong, true),
            _ => return Err("a frame has an unknown opcode"),
        };
        let is_last = first & FIN != 0;
        let length = match second & !MASKED {
            126 => {
                rest.split_first_chunk().map(|(it, rest)| (u16::from_be_bytes(*it).into(), rest))
            }
            127 => rest.split_first_chunk().map(|(it, rest)| (u64::from_be_bytes(*it), rest)),
            short => Some((short.into(), rest)),
        };
        let Some((remaining, rest)) = length else { return Ok(None) };
        if kind.is_control() && (!is_last || remaining > CONTROL_MAX) {
            return Err("a control frame is fragmented or too long");
        }
        let mask = rest.first_chunk().copied();
        let is_whole = mask.is_some() || second & MASKED == 0;
        Ok(is_whole.then_some(Self { kind, is_first, is_last, remaining, mask }))
    }

    fn grpc(header: &[u8]) -> Parsed {
        let Some((flag, length)) = header.split_first() else { return Ok(None) };
        let kind = match flag {
            0 => MessageKind::Grpc,
            1 => MessageKind::CompressedGrpc,
            _ => return Err("a message has an invalid prefix"),
        };
        Ok(length.first_chunk().map(|length| {
            let remaining = u32::from_be_bytes(*length).into();
            Self { kind, is_first: true, is_last: true, remaining, mask: None }
        }))
    }

    /// Emits the start of `bytes` as content, and returns the rest.
    fn read<'b>(&mut self, bytes: &'b [u8], emit: &mut impl FnMut(Event<'_>)) -> &'b [u8] {
        let remaining = usize::try_from(self.remaining).unwrap_or(usize::MAX);
        let (content, rest) = bytes.split_at(bytes.len().min(remaining).min(UNMASKED_MAX));
        self.remaining -= content.len() as u64;
        let Some(mask) = &mut self.mask else {
            emit(Event::Content(self.kind, content));
            return rest;
        };
        let mut plain = content.to_vec();
        plain.iter_mut().enumerate().for_each(|(at, byte)| *byte ^= mask[at % 4]);
        mask.rotate_left(content.len() % 4);
        emit(Event::Content(self.kind, &plain));
        rest
    }
}

const FIN: u8 = 0x80;
const RESERVED: u8 = 0x70;
const OPCODE: u8 = 0x0f;
const MASKED: u8 = 0x80;
const CONTROL_MAX: u64 = 125;
/// Bytes that are unmasked at once.
const UNMASKED_MAX: usize = 1 << 16;
