//! A body that has parts: a form, a multipart body, or the messages of gRPC.

use maud::{Markup, html};
use percent_encoding::percent_decode_str;

use crate::body_text::{BodyPart, BodyText};
use crate::call::BodyRun;
use crate::page::body::{EXPANDED_MAX, figure, is_json, lines, note};
use crate::page::protobuf;
use crate::value::{count, printable};

/// Renders the parts of a body. Returns `None` if it has none.
pub(super) fn of(run: &BodyRun) -> Option<Markup> {
    form(run).or_else(|| multipart(run)).or_else(|| messages(run)).or_else(|| {
        let kind = run.format.get().media_type();
        let is_protobuf =
            run.is_whole() && (kind.ends_with("protobuf") || kind.ends_with("/proto"));
        is_protobuf.then(|| protobuf_figure(&run.text))?
    })
}

fn form(run: &BodyRun) -> Option<Markup> {
    let text = run.text.text().filter(|_| run.is_whole() && run.format.get().is_form())?;
    // curl sends any text as a form.
    if text.len() > EXPANDED_MAX || !text.contains('=') || is_json(text) {
        return None;
    }
    let fields = Vec::from_iter(text.split('&').map(|it| it.split_once('=').unwrap_or((it, ""))));
    let decoded = |text: &str| match percent_decode_str(&text.replace('+', " ")).decode_utf8() {
        Ok(decoded) => lines(&decoded),
        Err(_other_charset) => lines(text),
    };
    (fields.len() <= FIELDS_MAX).then(|| {
        html! {
            figure.body {
                figcaption { "Form · " (count(fields.len() as u64, "field", "fields")) }
                dl.fields tabindex="0" {
                    @for (name, value) in &fields { div { dt { (decoded(name)) } dd { (decoded(value)) } } }
                }
            }
        }
    })
}

fn multipart(run: &BodyRun) -> Option<Markup> {
    let all = BodyPart::all(run.text.decoded(), run.format.get()).filter(|_| run.is_whole())?;
    let expanded_max = EXPANDED_MAX.checked_div(all.len().min(PARTS_MAX))?;
    Some(html! {
        @for (number, part) in all.iter().take(PARTS_MAX).enumerate() {
            div.part data-part=(number) {
                dl.fields {
                    @for (name, value) in part.headers().take(HEADERS_MAX) {
                        div { dt { (shortened(name)) } dd { (shortened(value)) } }
                    }
                }
                (omitted(part.headers().nth(HEADERS_MAX).is_some(), "headers"))
                @let content = BodyRun::part(part);
                (figure(&content, expanded_max))
                (note(&content))
            }
        }
        (omitted(all.len() > PARTS_MAX, "parts"))
    })
}

fn messages(run: &BodyRun) -> Option<Markup> {
    let (shown, has_more) = run.messages(PARTS_MAX);
    let expanded_max = EXPANDED_MAX.checked_div(shown.len())?;
    let is_json = run.format.get().media_type().ends_with("json");
    Some(html! {
        @for message in shown {
            @let fields = (!is_json).then(|| protobuf_figure(&message.text)).flatten();
            (fields.unwrap_or_else(|| figure(&message, expanded_max)))
            (note(&message))
        }
        (omitted(has_more, "messages"))
    })
}

fn protobuf_figure(message: &BodyText) -> Option<Markup> {
    let fields = protobuf::fields(message.decoded()).filter(|_| message.gap().is_none())?;
    Some(html! {
        figure.body {
            figcaption {
                "Protobuf · " (count(message.decoded().len() as u64, "byte", "bytes"))
                ", read without its schema. A search finds only its strings"
            }
            pre tabindex="0" { code { (fields) } }
        }
    })
}

fn omitted(has_more: bool, noun: &str) -> Markup {
    html! { @if has_more { p.absent { "Further " (noun) " are not shown." } } }
}

fn shortened(text: &str) -> String {
    let start = &text[..text.floor_char_boundary(HEADER_MAX)];
    printable(start) + if start.len() < text.len() { "…" } else { "" }
}

const FIELDS_MAX: usize = 500;
const PARTS_MAX: usize = 50;
const HEADERS_MAX: usize = 10;
/// Bytes that are shown of a part's header.
const HEADER_MAX: usize = 500;
