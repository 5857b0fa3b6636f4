//! The bodies and headers of the request and the response.

use cmtp_codec::Link;
use cmtp_spec::Status;
use maud::{Markup, html};

use crate::call::{Call, CallBody, CallHeader};
use crate::conversation::Conversation;
use crate::input::Input;
use crate::page::text::sentence;
use crate::page::{body, conversation};
use crate::value::printable;

pub(super) fn both_sides(links: &[Link]) -> Markup {
    let messages = Conversation::of(links);
    let messages = messages.as_ref();
    let has_response = links.iter().any(|link| link.status() != Status::NONE);
    html! {
        div.columns {
            (request(links, messages))
            @if has_response { (response(links, messages)) }
        }
        @if let Some(messages) = messages { (conversation::conversation(messages)) }
    }
}

fn request(links: &[Link], conversation: Option<&Conversation>) -> Markup {
    let call = Call::of(links);
    let input = Input::of(links);
    html! {
        section.card.request {
            h2 { "Request" }
            @if conversation.is_some() {
                p.absent { (IN_CONVERSATION) }
            } @else if call.is_body_unread() {
                p.absent { "The node did not read the body" }
            } @else if input.is_none() || !call.request_body().is_absent() {
                (content(&call.request_body()))
            }
            @if let Some(input) = input { p.hint { "Input: " (input.to_string()) } }
            (headers(&call.request_headers()))
        }
    }
}

fn response(links: &[Link], conversation: Option<&Conversation>) -> Markup {
    let call = Call::of(links);
    html! {
        section.card.response {
            h2 { "Response" }
            @if let Some(note) = call.upstream_note() { p.hint { (sentence(&note)) } }
            @if let Some(note) = call.replaced_note() { p.note.open { (sentence(&note)) } }
            @if let Some(error) = call.node_error() { p.note.open { "The node's error: " (printable(error)) } }
            @if conversation.is_some_and(|it| it.has_response) {
                p.absent { (IN_CONVERSATION) }
            } @else if call.is_body_omitted() {
                p.absent { "The node omitted the body" }
            } @else {
                (content(&call.response_body()))
            }
            (headers(&call.response_headers()))
        }
    }
}

fn content(content: &CallBody<'_>) -> Markup {
    html! {
        @for run in content.runs() {
            @if run.follows_gap { p.absent.open { "A withheld part comes before this one" } }
            (body::run(&run))
        }
        @match (content.is_withheld(), content.is_empty()) {
            (true, true) => { p.absent.open { "Body withheld" } }
            (true, false) => { p.absent.open { "Parts of the body are withheld" } }
            (false, _) => { @if content.is_absent() { p.absent { "No body" } } }
        }
    }
}

fn headers(headers: &[CallHeader]) -> Markup {
    html! {
        @if !headers.is_empty() {
            dl.fields {
                @for header in headers {
                    div { dt { (printable(&header.label())) } dd { (printable(&header.value)) } }
                }
            }
        }
    }
}

const IN_CONVERSATION: &str = "The messages are under Conversation.";
