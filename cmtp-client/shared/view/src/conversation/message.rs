//! One message of a conversation.

use std::fmt;

use cmtp_codec::Link;
use data_encoding::{BASE64, HEXLOWER};
use serde_json::{Value, json};

use crate::conversation::Side;
use crate::value::{self, count, printable};

/// A WebSocket message or control frame, or a gRPC message. It is displayed as one line that is safe
/// for a terminal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DuplexMessage {
    /// The sender.
    pub side: Side,
    /// The type.
    pub kind: MessageKind,
    /// The number of the layer with its last byte.
    pub layer: usize,
    /// The node's time of that layer, in microseconds since 1970.
    pub time: u64,
    /// The length of the content in bytes, as far as it was parsed.
    pub length: u64,
    /// The start of the content, unmasked.
    pub content: Vec<u8>,
    /// Whether its end was parsed.
    pub is_complete: bool,
    /// The first reason that an endpoint has to reject or ignore it under RFC 6455.
    pub fault: Option<&'static str>,
}

/// The type of a [`DuplexMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MessageKind {
    /// A WebSocket text message.
    Text,
    /// A WebSocket binary message.
    Binary,
    /// A WebSocket Ping frame.
    Ping,
    /// A WebSocket Pong frame.
    Pong,
    /// A WebSocket Close frame.
    Close,
    /// A WebSocket continuation frame that continues no message.
    Fragment,
    /// A WebSocket frame with a reserved opcode.
    Unknown,
    /// A gRPC message.
    Grpc,
    /// A gRPC message that is compressed with the call's `grpc-encoding`.
    CompressedGrpc,
}

impl DuplexMessage {
    pub(super) const fn new(side: Side, kind: MessageKind, layer: usize, link: &Link) -> Self {
        let time = link.time();
        Self {
            side,
            kind,
            layer,
            time,
            length: 0,
            content: Vec::new(),
            is_complete: false,
            fault: None,
        }
    }

    pub(super) fn extend(&mut self, bytes: &[u8], content_max: usize, layer: usize, link: &Link) {
        let room = content_max.saturating_sub(self.content.len());
        self.content.extend_from_slice(bytes.get(..room).unwrap_or(bytes));
        self.length += bytes.len() as u64;
        self.layer = layer;
        self.time = link.time();
    }

    pub(super) fn ended(self, layer: usize, link: &Link) -> Self {
        Self { layer, time: link.time(), is_complete: true, ..self }
    }

    /// Returns the status code of a Close frame, if it has one (RFC 6455 section 5.5.1).
    pub(crate) fn close_code(&self) -> Option<u16> {
        let code = self.content.first_chunk().filter(|_| self.kind == MessageKind::Close)?;
        Some(u16::from_be_bytes(*code))
    }

    /// Describes the type and the size, such as `text, 5 bytes` or `close 1000`.
    pub fn label(&self) -> String {
        let unfinished = if self.is_complete { "" } else { ", incomplete" };
        let fault = self.fault.map(|fault| format!(", invalid ({fault})")).unwrap_or_default();
        match self.close_code() {
            Some(code) => format!("close {code}{unfinished}{fault}"),
            None => {
                let size = count(self.length, "byte", "bytes");
                format!("{}, {size}{unfinished}{fault}", self.kind.as_str())
            }
        }
    }

    /// Returns the content as escaped text in quotes, or else in hexadecimal. `…` marks a truncation.
    pub fn preview(&self) -> String {
        let more = if self.is_truncated() { "…" } else { "" };
        match self.text() {
            Some("") => more.to_owned(),
            Some(text) => format!("\"{}\"{more}", printable(text)),
            None => format!("{}{more}", HEXLOWER.encode(self.payload())),
        }
    }

    /// Returns an object with `from`, `kind`, `layer`, `time`, `length`, `is_complete`,
    /// `is_truncated`, `close_code`, `fault`, and either `text` or `base64`. Text is not escaped.
    pub fn json(&self) -> Value {
        let mut view = json!({
            "from": self.side.to_string(),
            "kind": self.kind.as_str(),
            "layer": self.layer,
            "time": value::time(self.time),
            "length": self.length,
            "is_complete": self.is_complete,
            "is_truncated": self.is_truncated(),
            "close_code": self.close_code(),
            "fault": self.fault,
        });
        match self.text() {
            Some(text) => view["text"] = json!(text),
            None => view["base64"] = json!(BASE64.encode(self.payload())),
        }
        view
    }

    /// Returns the content without a close code.
    fn payload(&self) -> &[u8] {
        let start = if self.close_code().is_some() { size_of::<u16>() } else { 0 };
        self.content.get(start..).unwrap_or_default()
    }

    /// Returns `None` unless the payload is UTF-8. A truncated one may end within a character.
    fn text(&self) -> Option<&str> {
        let payload = self.payload();
        match str::from_utf8(payload) {
            Err(error) if self.is_truncated() && error.error_len().is_none() => {
                str::from_utf8(payload.get(..error.valid_up_to())?).ok()
            }
            result => result.ok(),
        }
    }

    const fn is_truncated(&self) -> bool {
        (self.content.len() as u64) < self.length
    }
}

impl fmt::Display for DuplexMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = value::time(self.time);
        let line = format!("{time}  {:7}  {}  {}", self.side, self.label(), self.preview());
        f.write_str(line.trim_end())
    }
}

impl MessageKind {
    /// Returns the name for text and JSON output.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Binary => "binary",
            Self::Ping => "ping",
            Self::Pong => "pong",
            Self::Close => "close",
            Self::Fragment => "fragment",
            Self::Unknown => "unknown",
            Self::Grpc => "grpc",
            Self::CompressedGrpc => "compressed grpc",
        }
    }

    /// Whether it is a single frame, which may interrupt a fragmented message.
    pub(super) const fn is_control(self) -> bool {
        matches!(self, Self::Ping | Self::Pong | Self::Close | Self::Unknown)
    }
}
