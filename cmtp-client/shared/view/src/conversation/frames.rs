//! An incremental parser for one direction of a call: WebSocket frames (RFC 6455 section 5), or gRPC's
//! length-prefixed messages.

#[cfg(not(target_arch = "wasm32"))]
pub(super) mod payloads;

use crate::conversation::decoder::{Protocol, Side};
use crate::conversation::message::MessageKind;
use crate::conversation::rules::{NOT_MINIMAL, Rules};

/// A step in the bytes of one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event<'a> {
    Begin(MessageKind),
    /// A message breaks this rule. Its content is still reported.
    Invalid(MessageKind, &'static str),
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
    /// Whether this is the side whose frames must have a mask.
    is_caller: bool,
    rules: Rules,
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
    fault: Option<&'static str>,
}

/// A frame, `None` for an incomplete header, or the reason that the frame's end is unknown.
type Parsed = Result<Option<Frame>, &'static str>;

impl FrameParser {
    pub(super) fn new(protocol: Protocol, side: Side) -> Self {
        Self { protocol, is_caller: side == Side::Caller, ..Self::default() }
    }

    pub(super) fn push(&mut self, bytes: &[u8], emit: &mut impl FnMut(Event<'_>)) {
        if self.protocol != Protocol::WebSocket {
            return self.parse(bytes, emit);
        }
        let mut rules = std::mem::take(&mut self.rules);
        self.parse(bytes, &mut |event| rules.pass(event, emit));
        self.rules = rules;
    }

    fn parse(&mut self, mut bytes: &[u8], emit: &mut impl FnMut(Event<'_>)) {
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
            _ => Ok(Frame::websocket(&self.header, self.fragmented, self.is_caller)),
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
                if let Some(fault) = frame.fault {
                    emit(Event::Invalid(frame.kind, fault));
                }
                self.header.clear();
                self.frame = Some(frame);
            }
            Err(cause) => self.lose(cause, emit),
        }
    }
}

impl Frame {
    /// Returns `None` for an incomplete header. Even an invalid frame has a length and a mask, so it
    /// hides no later one.
    fn websocket(header: &[u8], fragmented: Option<MessageKind>, is_caller: bool) -> Option<Self> {
        let (&[first, second], rest) = header.split_first_chunk()?;
        let (kind, fault) = match (first & OPCODE, fragmented) {
            (0x0, Some(kind)) => (kind, None),
            (0x0, None) => (MessageKind::Fragment, Some("continues no message")),
            (0x1, _) => (MessageKind::Text, fragmented.and(Some(NESTED))),
            (0x2, _) => (MessageKind::Binary, fragmented.and(Some(NESTED))),
            (0x8, _) => (MessageKind::Close, None),
            (0x9, _) => (MessageKind::Ping, None),
            (0xa, _) => (MessageKind::Pong, None),
            _ => (MessageKind::Unknown, Some("reserved opcode")),
        };
        let length = match second & !MASKED {
            126 => {
                rest.split_first_chunk().map(|(it, rest)| (u16::from_be_bytes(*it).into(), rest))
            }
            127 => rest.split_first_chunk().map(|(it, rest)| (u64::from_be_bytes(*it), rest)),
            short => Some((short.into(), rest)),
        };
        let (remaining, rest) = length?;
        let mask = if second & MASKED == 0 { None } else { Some(*rest.first_chunk()?) };
        let has_fin = first & FIN != 0;
        let is_bad_control = kind.is_control() && (!has_fin || remaining > CONTROL_MAX);
        let is_minimal = match second & !MASKED {
            126 => remaining >= 126,
            127 => (1 << 16..1 << 63).contains(&remaining),
            _ => true,
        };
        let mask_fault = if is_caller { "not masked" } else { "masked" };
        // [DUP-18] [DUP-24] No extension is in use.
        let fault = fault
            .or((first & RESERVED != 0).then_some(RESERVED_BIT))
            .or(is_bad_control.then_some("fragmented or too long"))
            .or((mask.is_some() != is_caller).then_some(mask_fault))
            .or((!is_minimal).then_some(NOT_MINIMAL));
        let is_first = first & OPCODE != 0 || fragmented.is_none();
        let is_last = has_fin || kind.is_control();
        Some(Self { kind, is_first, is_last, remaining, mask, fault })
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
            Self { kind, is_first: true, is_last: true, remaining, mask: None, fault: None }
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

/// The fault of a frame that an extension, such as compression, has changed.
pub(super) const RESERVED_BIT: &str = "reserved bit";
const NESTED: &str = "begins within another message";
const FIN: u8 = 0x80;
const RESERVED: u8 = 0x70;
const OPCODE: u8 = 0x0f;
const MASKED: u8 = 0x80;
const CONTROL_MAX: u64 = 125;
/// Bytes that are unmasked at once.
const UNMASKED_MAX: usize = 1 << 16;
