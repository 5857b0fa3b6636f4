//! The text and JSON of a request or a response.

use cmtp_codec::http::header_name;
use cmtp_codec::{Body, Field, Layer};
use cmtp_spec::{FieldIndex, LayerFlags, binding};
use cmtp_view::value::count;
use cmtp_view::{BodyFormat, BodyRun, BodyText, CallBody, CallHeader, Input, TextGap, value};
use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::terminal::printable;

/// The request or the response.
pub(super) struct Part<'a> {
    /// The layer with the fields, if it is readable.
    pub(super) layer: Option<&'a Layer>,
    pub(super) body: Option<Vec<u8>>,
    /// The reason that the journal lacks a body that was sent.
    pub(super) missing: Option<&'static str>,
    /// The input of a duplex call, which is the request's body.
    pub(super) input: Option<Input<'a>>,
    /// The headers, if it is an HTTP message.
    pub(super) headers: Option<Vec<CallHeader>>,
    /// The body, for decoding.
    pub(super) content: CallBody<'a>,
}

impl<'a> Part<'a> {
    /// Joins the bodies of `layers`.
    pub(super) fn new(layer: Option<&'a Layer>, layers: &[&Layer], content: CallBody<'a>) -> Self {
        let parts: Vec<&[u8]> = layers.iter().filter_map(|it| Some(it.data()?.as_ref())).collect();
        let is_withheld = layers.iter().any(|it| matches!(it.body, Body::Withheld(_)));
        let is_unread = layers.iter().any(|it| it.has(LayerFlags::BODY_UNREAD));
        let missing = match (is_withheld, is_unread) {
            (true, _) => Some("the node recorded only its hash"),
            (_, true) => Some("the node rejected the request without reading it"),
            _ => None,
        };
        let body = (!parts.is_empty() && missing.is_none()).then(|| parts.concat());
        Self { layer, body, missing, input: None, headers: None, content }
    }

    pub(super) fn json(&self) -> Value {
        if self.layer.is_none() {
            return Value::Null;
        }
        let field = |it: &Field| json!({ "name": it.name.as_str(), "value": value::json(it) });
        let fields: Vec<_> = self.fields().map(field).collect();
        let mut view = json!({ "fields": fields, "body": null, "body_missing": self.missing });
        if let Some(headers) = &self.headers {
            let header =
                |it: &CallHeader| json!({ "name": it.name, "value": it.value, "note": it.note });
            view["headers"] = headers.iter().map(header).collect();
        }
        if let Some(input) = &self.input {
            view["input"] = input.json();
        }
        let Some(body) = &self.body else { return view };
        match str::from_utf8(body) {
            Ok(text) => view["body"] = json!(text),
            Err(_binary) => view["body_base64"] = json!(BASE64.encode(body)),
        }
        let decoded = self.decode();
        if let Some(text) = decoded.text().filter(|text| !body.starts_with(text.as_bytes())) {
            view["body_text"] = json!(text);
            view["body_text_note"] = json!(self.content.runs().next().and_then(|run| run.note()));
        }
        if let Some(joined) = decoded.joined() {
            let texts = joined.texts.iter().map(|it| json!({ "label": it.label, "text": it.text }));
            view["joined"] = json!({ "events": joined.events, "texts": Value::from_iter(texts) });
        }
        if let Some(gap) = decoded.gap() {
            view["body_text_gap"] = json!(gap.to_string());
        }
        view
    }

    /// `has_messages` is whether the conversation shows the body.
    pub(super) fn text(&self, side: &str, has_messages: bool) -> String {
        if self.layer.is_none() {
            return String::new();
        }
        let headers = self.headers.iter().flatten().map(|it| indented(&it.to_string())).collect();
        let fields = self.fields().filter(|it| !self.is_header(it)).map(field_line).collect();
        let own =
            if self.headers.is_some() { "fields of CMTP, not HTTP headers" } else { "fields" };
        let section = |title: &str, lines: String| {
            if lines.is_empty() { lines } else { format!("{side} {title}\n{lines}") }
        };
        let body = match &self.input {
            Some(input) => {
                let caveats: String = input.caveats().into_iter().map(indented).collect();
                format!("input of {input}\n{caveats}")
            }
            None if has_messages => "see the conversation\n".to_owned(),
            None => self.body_text(side) + &self.as_sent(),
        };
        format!("\n{}{}{side} body: {body}", section("headers", headers), section(own, fields))
    }

    fn fields(&self) -> impl Iterator<Item = &Field> {
        let is_shown = |field: &&Field| field.name.index().is_none_or(|it| !ROUTING.contains(&it));
        self.layer.into_iter().flat_map(Layer::fields).filter(is_shown)
    }

    /// Returns whether [`Self::headers`] shows the field.
    fn is_header(&self, field: &Field) -> bool {
        let has_header =
            header_name(field).is_some() || field.name.as_str() == binding::HTTP_TRAILER;
        has_header
            && self.headers.is_some()
            && self.layer.is_some_and(|it| field.counts_in(it.step))
    }

    /// Decodes [`Self::body`]. It has no withheld part, so it is one run.
    fn decode(&self) -> BodyText {
        match self.content.runs().next() {
            Some(run) => run.text,
            None => BodyText::new(&[], BodyFormat::default()),
        }
    }

    /// Returns the lines with the bytes of a request that was decoded, which are its second run.
    fn as_sent(&self) -> String {
        let runs = Vec::from_iter(self.content.runs().take(2));
        let ([decoded, sent], Some(_)) = (&runs[..], &self.body) else { return String::new() };
        let note = |run: &BodyRun| run.note().unwrap_or_default();
        let bytes = indented_lines(sent.text.text().unwrap_or_default());
        format!("{}\n{}:\n{bytes}", note(decoded), note(sent))
    }

    fn body_text(&self, side: &str) -> String {
        let Some(body) = &self.body else {
            return match self.missing {
                Some(cause) => format!("not in the journal, because {cause}\n"),
                None => "none\n".to_owned(),
            };
        };
        let decoded = self.decode();
        let mut heading = count(body.len(), "byte", "bytes");
        if let Some(coding) = decoded.coding() {
            heading += &format!(
                " of {coding}, decoded to {}",
                count(decoded.decoded().len(), "byte", "bytes")
            );
        }
        // A body that needs no decoding is shown whole, and its control characters are escaped.
        let is_same = |own: &&str| decoded.text().is_none_or(|text| own.starts_with(text));
        let whole =
            str::from_utf8(body).ok().filter(is_same).filter(|_| decoded.coding().is_none());
        let text = whole.or(decoded.text());
        let advice = format!("write it out with --body {side}");
        match decoded.gap().filter(|gap| whole.is_none() || **gap != TextGap::TooLarge) {
            Some(gap) => heading += &format!("; not fully decoded, because {gap}; {advice}"),
            None if text.is_none() => heading += &format!(" of binary data; {advice}"),
            None => {}
        }
        let lines = indented_lines(text.unwrap_or_default());
        let Some(joined) = decoded.joined() else { return format!("{heading}\n{lines}") };
        let events = count(joined.events, "event", "events");
        let texts = indented_lines(&joined.labelled());
        format!("{heading}\n{side} text, joined from {events}\n{texts}{side} events\n{lines}")
    }
}

fn field_line(field: &Field) -> String {
    let name = &field.name;
    match value::json(field) {
        Value::String(text) => indented(&format!("{name}: {text}")),
        other => indented(&format!("{name}: {other}")),
    }
}

fn indented_lines(text: &str) -> String {
    text.lines().map(indented).collect()
}

fn indented(line: &str) -> String {
    format!("  {}\n", printable(line))
}

/// The fields that every request has. `cmtp inspect` shows them.
const ROUTING: [FieldIndex; 4] =
    [FieldIndex::MESSAGE_ID, FieldIndex::AUDIENCE, FieldIndex::TARGET, FieldIndex::NOT_AFTER];
