//! The text and JSON of one message.

use cmtp_client::audit::search::Content;
use cmtp_codec::{Layer, Link, PublicKey, Replay, Verdict};
use cmtp_spec::{Status, Step};
use cmtp_view::{Call, Conversation, Cut, Exchange, Input, Postdated, value};
use serde_json::{Value, json};

use crate::commands::audit::show::find::Found;
use crate::commands::audit::show::part::Part;
use crate::commands::verify::display;
use crate::terminal::printable;

/// A message, and the result of verifying it if it has a seal.
pub(super) struct View<'a> {
    pub(super) found: &'a Found,
    pub(super) exchange: Option<&'a Exchange>,
}

impl View<'_> {
    fn replay(&self) -> Option<&Replay> {
        self.exchange.map(|exchange| &*exchange.replay)
    }

    fn call(&self) -> Call<'_> {
        Call::of(&self.found.links)
    }

    pub(super) fn request_part(&self) -> Part<'_> {
        let links = &self.found.links;
        let origin = links.first().and_then(Link::layer);
        let pieces = links.iter().filter_map(Link::layer).filter(|it| it.step == Step::INPUT);
        let bodies: Vec<_> = origin.into_iter().chain(pieces).collect();
        let call = self.call();
        let headers = call.request.map(|_| call.request_headers());
        Part { input: Input::of(links), headers, ..Part::new(origin, &bodies, call.request_body()) }
    }

    pub(super) fn response_part(&self) -> Part<'_> {
        let links = &self.found.links;
        let has_body =
            |it: &&Layer| matches!(it.step, Step::SERVE | Step::ASSEMBLE | Step::SEGMENT);
        let bodies: Vec<_> = links.iter().filter_map(Link::layer).filter(has_body).collect();
        let deciding = links.iter().rfind(|link| link.status() != Status::NONE);
        let call = self.call();
        let headers = call.request.map(|_| call.response_headers());
        Part { headers, ..Part::new(deciding.and_then(Link::layer), &bodies, call.response_body()) }
    }

    pub(super) fn json(&self) -> Value {
        let mut view = self.found.request.json();
        view["verdict"] = json!(self.replay().map(|replay| match replay.verdict {
            Verdict::Authentic => "authentic",
            Verdict::Consistent => "consistent",
        }));
        view["api_status"] = json!(self.call().api_status.map(|status| status.0));
        view["upstream"] = json!(self.call().upstream());
        view["replaced_headers"] =
            json!(self.call().replaced_headers().map(|it| Vec::from_iter(it.split(','))));
        view["withheld"] = json!(self.withheld());
        view["masked"] = json!(self.found.is_masked);
        view["has_clear_secret"] = json!(self.found.has_clear_secret);
        view["caveats"] = json!(self.caveats());
        view["peer_evidence"] = json!(self.attestation().map(|it| it.evidence().as_str()));
        self.exchange.inspect(|exchange| display::add_addresses(exchange, &mut view));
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
        let postdated = self.replay().and_then(|it| Postdated::of(&it.message));
        let by_clock = postdated.map_or(String::new(), |it| {
            format!(", but {} by the node's clock", value::time(it.layer_time))
        });
        let masked = if self.found.has_clear_secret { MASKED_HERE } else { MASKED };
        vec![
            ("entry", Some(request.index.to_string())),
            ("time", Some(value::time(request.time) + &by_clock)),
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
            ("upstream", self.call().upstream().map(str::to_owned)),
            ("replaced", self.call().replaced_headers().map(str::to_owned)),
            ("status", self.status()),
            (
                "cut",
                Cut::of(&self.found.links)
                    .map(|it| it.cause.unwrap_or("no stated cause").to_owned()),
            ),
            ("outcome", request.outcome().map(str::to_owned)),
            ("content", content.map(str::to_owned)),
            ("withheld", Some(self.withheld().join("; ")).filter(|it| !it.is_empty())),
            ("masked", self.found.is_masked.then(|| masked.to_owned())),
            (
                "omitted",
                self.call().is_body_omitted().then(|| "the body of the API's error".to_owned()),
            ),
            ("verdict", Some(self.verdict())),
            ("signer", self.exchange.and_then(display::known_node)),
            ("peer", self.attestation().map(|it| it.peer_text())),
        ]
    }

    /// Returns the parts that the journal has only as hashes. After an erasure, `content` covers them.
    fn withheld(&self) -> Vec<&'static str> {
        if self.found.request.origin().is_some() { self.call().withheld() } else { Vec::new() }
    }

    fn caveats(&self) -> Vec<String> {
        if self.found.request.origin().is_some() { self.call().full_caveats() } else { Vec::new() }
    }

    fn status(&self) -> Option<String> {
        let status = self.found.request.entry.status;
        let named = self.replay().map(|_| self.call().status.to_string());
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

fn named(name: Option<&str>, did: PublicKey) -> String {
    name.map_or_else(|| did.to_string(), |name| format!("{name} ({did})"))
}

const UNTRUSTED: &str = "consistent, not authentic: pass the node's DID with --pin; its operator prints it with `cmtpd did`";
const MARKED: &str = "consistent, not authentic: its key was replaced as possibly compromised; \
    save it, and get a proof from the node: cmtp prove FILE URL";

const MASKED_HERE: &str = "* replaces each byte of a password or a token, but only here; the journal and a saved proof have it in clear";
pub(super) const MASKED: &str = "* replaces each byte of a password or a token; the operator gets the whole proof with `cmtpd unmask`";
