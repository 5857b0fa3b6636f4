//! The bodies and headers of the request and the response.

use cmtp_codec::{Body, Layer, Link, Private, Replay};
use cmtp_spec::{LayerFlags, Step};
use maud::{Markup, html};

use crate::conversation::Conversation;
use crate::cut::Cut;
use crate::http::HttpRequest;
use crate::input::Input;
use crate::page::body::body;
use crate::page::text::sentence;
use crate::value::{self, printable};

pub(super) fn request(replay: &Replay, conversation: Option<&Conversation>) -> Markup {
    let origin: Vec<_> = replay.message.links.iter().take(1).collect();
    let http = HttpRequest::of(&replay.message);
    let omitted: &[&str] = if http.is_some() { &REQUEST_LINE_FIELDS } else { &[] };
    html! {
        section.card.request {
            h2 { "Request" }
            @if http.is_some_and(|it| it.may_hide_query) {
                p.note.open { "A field is withheld. It could be a query." }
            }
            @if let Some(input) = Input::of(&replay.message.links) {
                @if origin.iter().any(|it| it.flags().0 & LayerFlags::BODY.0 != 0) { (bodies(&origin)) }
                (input_body(&input, conversation.is_some()))
            } @else {
                (bodies(&origin))
            }
            (headers(&origin, omitted))
        }
    }
}

pub(super) fn response(replay: &Replay, conversation: Option<&Conversation>) -> Markup {
    let message = &replay.message;
    // [MSH-19] The body of a check layer is an unusable response.
    let is_response = |link: &&Link| !matches!(link.step(), Step::CHECK | Step::INPUT);
    let later: Vec<_> = message.links.iter().skip(1).filter(is_response).collect();
    // The reason for a rejection is in the layer that set the status.
    let deciding: Vec<_> = message.answer().into_iter().collect();
    html! {
        section.card.response {
            h2 { "Response" }
            @if let Some(cut) = Cut::of(&message.links) { p.note.open { (sentence(&cut.to_string())) } }
            @if conversation.is_some_and(|it| it.has_response) {
                p.absent { (IN_CONVERSATION) }
            } @else {
                (bodies(&later))
            }
            (headers(&deciding, &[]))
        }
    }
}

/// Renders the input of a duplex call, up to its first withheld piece.
fn input_body(input: &Input<'_>, is_conversation: bool) -> Markup {
    let start: Vec<&[u8]> = input.start().map(|part| &part[..]).collect();
    html! {
        @if is_conversation {
            p.absent { (IN_CONVERSATION) }
        } @else if !start.is_empty() {
            (body(&start))
        }
        p.hint { "Input: " (input.to_string()) }
        @for caveat in input.caveats() { p.note.open { (sentence(caveat)) } }
    }
}

/// Renders each body of `links`. The segments of a stream form one body.
fn bodies(links: &[&Link]) -> Markup {
    let mut bodies: Vec<Vec<&[u8]>> = Vec::new();
    for layer in links.iter().filter_map(|link| link.layer()) {
        let Some(data) = layer.data() else { continue };
        match bodies.last_mut() {
            Some(parts) if layer.step == Step::SEGMENT => parts.push(data),
            _ => bodies.push(vec![data]),
        }
    }
    let is_withheld = links.iter().any(|link| match link.layer() {
        Some(layer) => matches!(layer.body, Body::Withheld(_)),
        None => link.flags().0 & LayerFlags::BODY.0 != 0,
    });
    html! {
        @for parts in &bodies { (body(parts)) }
        @match (is_withheld, bodies.is_empty()) {
            (true, true) => { p.absent.open { "Body withheld" } }
            (true, false) => { p.absent.open { "Parts of the body are withheld" } }
            (false, true) => { p.absent { "No body" } }
            (false, false) => {}
        }
    }
}

fn headers(links: &[&Link], omitted: &[&str]) -> Markup {
    let layers = || links.iter().filter_map(|link| link.layer());
    let is_shown = |name: &str| !PROTOCOL_FIELDS.contains(&name) && !omitted.contains(&name);
    // [FLD-7] A field that belongs to another step has no effect in this layer.
    let fields = layers().flat_map(|layer| layer.fields().filter(|it| it.counts_in(layer.step)));
    let fields: Vec<_> = fields.filter(|field| is_shown(field.name.as_str())).collect();
    let private = layers().flat_map(|layer: &Layer| &layer.private);
    let withheld = private.filter(|it| matches!(it, Private::Withheld(_))).count() as u64;
    html! {
        @if !fields.is_empty() {
            dl.fields {
                @for field in fields {
                    div { dt { (printable(field.name.as_str())) } dd { (value::text(field)) } }
                }
            }
        }
        @if links.iter().any(|link| link.layer().is_none()) {
            p.note.open { "All fields are withheld." }
        } @else if withheld > 0 {
            p.note.open { (value::count(withheld, "field is", "fields are")) " withheld." }
        }
    }
}

const IN_CONVERSATION: &str = "The messages are under Conversation.";
/// Fields that say nothing about the content. The timeline has them.
const PROTOCOL_FIELDS: [&str; 9] = [
    "message-id",
    "audience",
    "target",
    "not-after",
    "http-secrets",
    "connection-kind",
    "exporter-digest",
    "token-digest",
    "policy-digest",
];
/// Fields that the headline shows.
const REQUEST_LINE_FIELDS: [&str; 3] = ["http-method", "http-path", "http-query"];
