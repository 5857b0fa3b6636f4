//! The places at which the bodies of a call have the words of a search, also if the page omits those places.

use cmtp_codec::Link;
use maud::{Markup, html};

use crate::body_text::{BodyFormat, BodyText, Plus};
use crate::call::Call;
use crate::conversation::{Conversation, file_coding, folded};
use crate::page::text;
use crate::value::printable;

/// One word, and the places that have been found for it.
struct Word {
    folded: String,
    places: Vec<Markup>,
}

/// Renders an excerpt around the first matches of each word, in upper or lower case.
pub fn matches_html(links: &[Link], words: &[String]) -> String {
    let word = |typed: &String| Word { folded: fold(typed), places: Vec::new() };
    let mut words = Vec::from_iter(words.iter().map(word));
    let mut number = 0;
    let mut decoded = 0;
    let conversation = Conversation::each_message(links, BodyText::MAX, |message| {
        number += 1;
        let may_decode = decoded <= BodyText::MAX && number <= MESSAGES_MAX;
        let content_encoding = file_coding(&message.content).filter(|_| may_decode);
        let body =
            BodyText::new(&message.content, BodyFormat { content_type: None, content_encoding });
        decoded += body.decoded().len();
        let place =
            || format!("Message {number} · {} · {}", message.side, text::time(message.time));
        search(&body, None, &place, &mut words);
    });
    if conversation.is_none() {
        let call = Call::of(links);
        for (side, body) in [("request", call.request_body()), ("response", call.response_body())] {
            let place = || format!("Body of the {side}");
            // A further run repeats a request as it was sent, or follows a withheld part.
            let Some(run) = body.runs().next() else { continue };
            let (messages, _) = run.messages(MESSAGES_MAX);
            if messages.is_empty() {
                search(&run.text, Some(side), &place, &mut words);
            }
            messages.iter().for_each(|it| search(&it.text, Some(side), &place, &mut words));
        }
    }
    let places = Vec::from_iter(words.into_iter().flat_map(|word| word.places));
    let markup = html! {
        @if !places.is_empty() {
            section.card.matches { h2 { "Matches in the content" } @for place in places { (place) } }
        }
    };
    markup.into_string()
}

/// Adds one excerpt of `body` to each word that it has. A message of a conversation has no `side`.
fn search(body: &BodyText, side: Option<&str>, place: &dyn Fn() -> String, words: &mut [Word]) {
    let mut left = Vec::from_iter(words.iter_mut().filter(|it| it.places.len() < PLACES_MAX));
    if left.is_empty() {
        return;
    }
    body.any_reading_with(Plus::Space, Some(&mut false), |reading| {
        let text = String::from_utf8_lossy(reading);
        let folded = fold(&text);
        left.retain_mut(|word| {
            let Some(at) = folded.find(&word.folded) else { return true };
            let start = unfolded_length(&text, at);
            let end = start + unfolded_length(&text[start..], word.folded.len());
            word.places
                .push(html! { div.message data-body=[side] { small { (place()) } (excerpt(&text, start, end)) } });
            false
        });
        left.is_empty()
    });
}

fn excerpt(text: &str, start: usize, end: usize) -> Markup {
    let from = text.floor_char_boundary(start.saturating_sub(CONTEXT));
    let to = text.floor_char_boundary(end + CONTEXT);
    html! {
        code {
            @if from > 0 { "…" }
            (printable(&text[from..start])) mark { (printable(&text[start..end])) } (printable(&text[end..to]))
            @if to < text.len() { "…" }
        }
    }
}

/// Returns the length of the start of `text` that has `length` bytes after [`fold`].
fn unfolded_length(text: &str, length: usize) -> usize {
    let mut passed = 0;
    for (at, character) in text.char_indices() {
        if passed >= length {
            return at;
        }
        passed +=
            if character.is_ascii() { 1 } else { fold(character.encode_utf8(&mut [0; 4])).len() };
    }
    text.len()
}

fn fold(text: &str) -> String {
    String::from_utf8(folded(text.as_bytes())).unwrap_or_default()
}

const MESSAGES_MAX: usize = 10_000;
const PLACES_MAX: usize = 3;
/// Bytes that are shown on each side of a match.
const CONTEXT: usize = 120;
