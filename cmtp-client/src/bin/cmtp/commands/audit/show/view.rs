//! The text and JSON of one message.

use cmtp_codec::{Body, Field, Layer, Link, PublicKey, Replay, Verdict};
use cmtp_spec::{FieldIndex, LayerFlags, Status, Step};
use cmtp_view::{Conversation, Cut, Exchange, Input, StatusText, value};
use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::commands::audit::request::Content;
use crate::commands::audit::show::find::Found;
use crate::terminal::{count, printable};

/// A message, and the result of verifying it if it has a seal.
pub(super) struct View<'a> {
    pub(super) found: &'a Found,
    pub(super) exchange: Option<&'a Exchange>,
}

/// The request or the response.
pub(super) struct Part<'a> {
    /// The layer with the fields, if it is readable.
    pub(super) layer: Option<&'a Layer>,
    pub(super) body: Option<Vec<u8>>,
    /// The reason that the journal lacks a body that was sent.
    pub(super) missing: Option<&'static str>,
    /// The input of a duplex call, which is the request's body.
    pub(super) input: Option<Input<'a>>,
}

impl View<'_> {
    fn replay(&self) -> Option<&Replay> {
        self.exchange.map(|exchange| &*exchange.replay)
    }

    pub(super) fn request_part(&self) -> Part<'_> {
        let links = &self.found.links;
        let origin = links.first().and_then(Link::layer);
        let pieces = links.iter().filter_map(Link::layer).filter(|it| it.step == Step::INPUT);
        let bodies: Vec<_> = origin.into_iter().chain(pieces).collect();
        Part { input: Input::of(links), ..Part::new(origin, &bodies) }
    }

    pub(super) fn response_part(&self) -> Part<'_> {
        let links = &self.found.links;
        let has_body =
            |it: &&Layer| matches!(it.step, Step::SERVE | Step::ASSEMBLE | Step::SEGMENT);
        let bodies: Vec<_> = links.iter().filter_map(Link::layer).filter(has_body).collect();
        let deciding = links.iter().rfind(|link| link.status() != Status::NONE);
        Part::new(deciding.and_then(Link::layer), &bodies)
    }

    pub(super) fn json(&self) -> Value {
        let mut view = self.found.request.json();
        view["verdict"] = json!(self.replay().map(|replay| match replay.verdict {
            Verdict::Authentic => "authentic",
            Verdict::Consistent => "consistent",
        }));
        view["peer_evidence"] = json!(self.attestation().map(|it| it.evidence().as_str()));
        view["request"] = self.request_part().json();
        view["response"] = self.response_part().json();
        if let Some(conversation) = self.conversation() {
            view["conversation"] = conversation.json();
        }
        view
    }

    /// Formats the message. Its own text is escaped and indented, so it can't pass for a heading.
    pub(super) fn text(&self) -> String {
        let items = self.items().into_iter();
        let lines =
            items.filter_map(|(name, text)| Some(format!("{name:9}{}\n", printable(&text?))));
        let summary: String = lines.collect();
        let conversation = self.conversation();
        let has_messages = conversation.as_ref().is_some_and(|it| it.has_response);
        let request = self.request_part().text("request", false);
        let response = self.response_part().text("response", has_messages);
        let messages = conversation.map(|it| format!("\n{}\n", it.lines().join("\n")));
        summary + &request + &response + &messages.unwrap_or_default()
    }

    fn conversation(&self) -> Option<Conversation> {
        Conversation::of(&self.found.links).filter(|_| self.found.request.origin().is_some())
    }

    fn items(&self) -> Vec<(&'static str, Option<String>)> {
        let request = &self.found.request;
        let peer = request.direction.map(|direction| {
            let peer = request.peer.map(|did| named(request.peer_name.as_deref(), did));
            format!("{} {}", direction.as_str(), peer.as_deref().unwrap_or("an unknown peer"))
        });
        let opcode = request.entry.opcode.name().map(str::to_owned);
        let content = match request.content {
            Content::Redacted => Some("redacted: the target, fields and bodies were erased"),
            Content::Forgotten => Some("forgotten: everything but the log entries was erased"),
            Content::Expired => Some("expired: retention removed everything but the log entries"),
            _ => None,
        };
        vec![
            ("entry", Some(request.index.to_string())),
            ("time", Some(value::time(request.time))),
            ("id", Some(value::message_id(request.entry.message_id))),
            ("caller", request.caller().map(|did| named(request.name.as_deref(), did))),
            (
                "user",
                request
                    .user()
                    .map(|user| format!("{user}, according to {}", request.user_source())),
            ),
            ("forward", peer),
            ("method", request.method().map(str::to_owned)),
            ("opcode", opcode.filter(|_| request.target.is_none())),
            ("target", request.target.clone()),
            ("resolved", request.resolved().last().map(str::to_owned)),
            ("path", request.path()),
            ("status", self.status()),
            (
                "cut",
                Cut::of(&self.found.links)
                    .map(|it| it.cause.unwrap_or("no stated cause").to_owned()),
            ),
            ("outcome", request.outcome().map(str::to_owned)),
            ("content", content.map(str::to_owned)),
            ("verdict", Some(self.verdict())),
            ("peer", self.attestation().map(|it| it.peer_text())),
        ]
    }

    fn status(&self) -> Option<String> {
        let status = self.found.request.entry.status;
        let named = self.replay().map(|replay| StatusText::headline(&replay.message).to_string());
        named.or_else(|| (status != Status::NONE).then(|| status.0.to_string()))
    }

    fn verdict(&self) -> String {
        let Some(replay) = self.replay() else {
            let has_ended = self.found.request.entry.ends_message();
            let cause = if has_ended { "no layers remain" } else { "the message has no seal yet" };
            return format!("not verified: {cause}");
        };
        let seal = &replay.message.seal;
        let keys = seal.keys.clone().and_then(|keys| keys.verify().ok());
        match (replay.verdict, keys) {
            (Verdict::Authentic, Some(keys)) => format!("authentic: signed by {}", keys.root),
            (_, Some(keys)) if keys.is_marked(&seal.key) => MARKED.to_owned(),
            _ => UNTRUSTED.to_owned(),
        }
    }

    fn attestation(&self) -> Option<cmtp_view::Attestation<'_>> {
        self.exchange?.attestation()
    }
}

impl<'a> Part<'a> {
    /// Joins the bodies of `layers`.
    fn new(layer: Option<&'a Layer>, layers: &[&Layer]) -> Self {
        let parts: Vec<&[u8]> = layers.iter().filter_map(|it| Some(it.data()?.as_ref())).collect();
        let is_withheld = layers.iter().any(|it| matches!(it.body, Body::Withheld(_)));
        let is_unread = layers.iter().any(|it| it.has(LayerFlags::BODY_UNREAD));
        let missing = match (is_withheld, is_unread) {
            (true, _) => Some("the node recorded only its hash"),
            (_, true) => Some("the node rejected the request without reading it"),
            _ => None,
        };
        let body = (!parts.is_empty() && missing.is_none()).then(|| parts.concat());
        Self { layer, body, missing, input: None }
    }

    fn fields(&self) -> impl Iterator<Item = &Field> {
        let is_shown = |field: &&Field| field.name.index().is_none_or(|it| !ROUTING.contains(&it));
        self.layer.into_iter().flat_map(Layer::fields).filter(is_shown)
    }

    fn json(&self) -> Value {
        if self.layer.is_none() {
            return Value::Null;
        }
        let field = |it: &Field| json!({ "name": it.name.as_str(), "value": value::json(it) });
        let fields: Vec<_> = self.fields().map(field).collect();
        let mut view = json!({ "fields": fields, "body": null, "body_missing": self.missing });
        if let Some(input) = &self.input {
            view["input"] = input.json();
        }
        if let Some(body) = &self.body {
            match str::from_utf8(body) {
                Ok(text) => view["body"] = json!(text),
                Err(_binary) => view["body_base64"] = json!(BASE64.encode(body)),
            }
        }
        view
    }

    /// `has_messages` is whether the conversation shows the body.
    fn text(&self, side: &str, has_messages: bool) -> String {
        if self.layer.is_none() {
            return String::new();
        }
        let field = |field: &Field| match value::json(field) {
            Value::String(text) => format!("{}: {text}", field.name),
            other => format!("{}: {other}", field.name),
        };
        let fields: String = self.fields().map(|it| indented(&field(it))).collect();
        let fields = if fields.is_empty() { fields } else { format!("{side} fields\n{fields}") };
        let body = match &self.input {
            Some(input) => {
                let caveats: String = input.caveats().into_iter().map(indented).collect();
                format!("input of {input}\n{caveats}")
            }
            None if has_messages => "see the conversation\n".to_owned(),
            None => self.body_text(side),
        };
        format!("\n{fields}{side} body: {body}")
    }

    fn body_text(&self, side: &str) -> String {
        match self.body.as_deref().map(|body| (body.len(), str::from_utf8(body))) {
            None => match self.missing {
                Some(cause) => format!("not in the journal, because {cause}\n"),
                None => "none\n".to_owned(),
            },
            Some((length, Ok(text))) => {
                let lines: String = text.lines().map(indented).collect();
                format!("{}\n{lines}", count(length, "byte"))
            }
            Some((length, Err(_binary))) => {
                let size = count(length, "byte");
                let encoding = self.fields().find(|it| it.name.as_str() == "content-encoding");
                match encoding.map(value::json).as_ref().and_then(Value::as_str) {
                    Some("gzip") => {
                        format!("{size}, gzip-encoded; read it with --body {side} | gunzip\n")
                    }
                    Some(other) => format!(
                        "{size}, encoded as {}; write it out with --body {side}\n",
                        printable(other)
                    ),
                    None => format!("{size} of binary data; write it out with --body {side}\n"),
                }
            }
        }
    }
}

fn indented(line: &str) -> String {
    format!("  {}\n", printable(line))
}

fn named(name: Option<&str>, did: PublicKey) -> String {
    name.map_or_else(|| did.to_string(), |name| format!("{name} ({did})"))
}

/// The fields that every request has. `cmtp inspect` shows them.
const ROUTING: [FieldIndex; 4] =
    [FieldIndex::MESSAGE_ID, FieldIndex::AUDIENCE, FieldIndex::TARGET, FieldIndex::NOT_AFTER];
const UNTRUSTED: &str = "consistent, not authentic: pass the node's DID with --pin; its operator prints it with `cmtpd did`";
const MARKED: &str = "consistent, not authentic: its key was replaced as possibly compromised; \
    save it, and get a proof from the node: cmtp prove FILE URL";
