//! The messages of a WebSocket or of a full-duplex gRPC call.

use maud::{Markup, html};

use crate::conversation::{Conversation, DuplexMessage, MessageKind};
use crate::page::{protobuf, text};

pub(super) fn conversation(conversation: &Conversation) -> Markup {
    html! {
        section.card.conversation {
            h2 { "Conversation " small { (conversation.count_text()) } }
            @for message in &conversation.first { (row(message)) }
            @if let Some(omitted) = conversation.omitted_text() { p.absent { (omitted) } }
            @for message in &conversation.last { (row(message)) }
            @for note in &conversation.notes { p.note.open { (text::sentence(note)) } }
        }
    }
}

fn row(message: &DuplexMessage) -> Markup {
    let is_binary = message.kind == MessageKind::Grpc && str::from_utf8(&message.content).is_err();
    let is_whole = message.content.len() as u64 == message.length;
    let fields = (is_binary && is_whole).then(|| protobuf::fields(&message.content)).flatten();
    html! {
        div class={ "message from-" (message.side) } {
            small { (message.side) " · " (message.label()) " · " (text::time(message.time)) }
            code { (fields.unwrap_or_else(|| message.preview())) }
        }
    }
}
