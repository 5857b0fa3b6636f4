//! The targets that a message names, read from its structure.
//!
//! Every target is given in its read form: `0xS:…` for `0xSW:…`. A message that a peer forwarded
//! names targets of this node. One that this node forwarded names only targets below `0xP:PEER`.

use std::collections::HashMap;

use cmtp_codec::mesh::{ForwardedTarget, served_target};
use cmtp_codec::{Body, Layer, Link, Message, PublicKey, encode_segment, session};
use cmtp_server_builtin::names::registered_form;
use cmtp_spec::{FieldIndex, Opcode, Step, binding};
use serde_json::Value;

/// A view of a message for selecting it for erasure.
pub(super) struct RecordedExchange<'a> {
    pub(super) message: &'a Message,
    /// The request's target. Empty if the request is already redacted.
    pub(super) target: String,
    /// The target at the node that executed the request.
    inner: String,
    /// That node, if this one forwarded the request.
    server: Option<PublicKey>,
    /// Whether the request used a write opcode.
    pub(super) is_write: bool,
}

/// The data that a successful write stored.
pub(super) enum Stored {
    /// Keys of State, each with whether it got a value or was removed.
    Keys(Vec<(String, bool)>),
    /// An event on the channel that is the request's target.
    Event,
}

/// The names of the contracts seen so far, by address.
#[derive(Default)]
pub(super) struct Contracts(HashMap<String, String>);

impl<'a> RecordedExchange<'a> {
    pub(super) fn new(message: &'a Message) -> Self {
        let origin = message.origin();
        // [MSH-16] A served message counts under its inner target.
        let inner = origin.and_then(served_target).unwrap_or_default();
        let forwarded = origin.and_then(ForwardedTarget::of).filter(|_| !message.is_served());
        let server = forwarded.map(|forwarded| forwarded.peer);
        let is_write = inner.split(':').next().is_some_and(|opcode| opcode.ends_with('W'));
        let inner = read_form(&inner);
        Self { message, target: at_server(server, inner.clone()), inner, server, is_write }
    }

    /// Returns the name of the API, if the target is on an API route.
    pub(super) fn api(&self) -> Option<&str> {
        self.target.strip_prefix("0xS:")?.split(':').next()
    }

    /// The layers that are not erased.
    pub(super) fn layers(&self) -> impl Iterator<Item = &'a Layer> + use<'a> {
        self.message.links.iter().filter_map(Link::layer)
    }

    /// The target that was served: the request's, or the last one that a name resolved to.
    pub(super) fn served(&self) -> String {
        self.resolved().last().unwrap_or_else(|| self.inner.clone())
    }

    /// Returns whether a node served the request itself, so that the specification defines the
    /// response.
    pub(super) fn is_local(&self) -> bool {
        self.message.links.iter().all(|link| link.step() != Step::DISPATCH)
    }

    /// The JSON values of the response's body: one, or one per line of a stream.
    pub(super) fn response(&self) -> Vec<Value> {
        let is_response = |layer: &&Layer| !matches!(layer.step, Step::ORIGIN | Step::INPUT);
        let parts = self.layers().filter(is_response).filter_map(Layer::data);
        let body = parts.map(|part| &part[..]).collect::<Vec<_>>().concat();
        serde_json::Deserializer::from_slice(&body).into_iter().map_while(Result::ok).collect()
    }

    /// [ERA-10] All targets that the message names.
    pub(super) fn targets(&self, contracts: &Contracts) -> Vec<String> {
        // A peer's contracts have addresses of their own.
        let unknown = Contracts::default();
        let contracts = if self.server.is_some() { &unknown } else { contracts };
        let mut targets = Vec::new();
        for target in self.resolved().chain([self.inner.clone()]) {
            targets.extend(implied(&target, contracts));
            targets.push(target);
        }
        let served = self.served();
        targets.extend(self.batch().into_iter().flatten().map(|(key, _)| key));
        for layer in self.layers().filter(|layer| layer.step == Step::ASSEMBLE) {
            let read = layer.literal(binding::CONTRACT_STATE).map(serde_json::from_str);
            if let Some(Ok(Value::Object(read))) = read {
                targets.extend(read.keys().map(|key| format!("0xS:{key}")));
            }
        }
        if let Some(origin) = self.message.origin().filter(|_| self.is_local() && !self.is_write) {
            let group = origin.literal("group").filter(|_| served.starts_with("0xE:"));
            targets.extend(group.map(|group| format!("{served}:{group}")));
            let verb = origin.literal("verb");
            if verb == Some("list") {
                targets.extend(origin.literal("after").map(str::to_owned));
            }
            let is_listing = matches!(verb, Some("list" | "groups"))
                || LISTINGS.iter().any(|listing| is_within(&served, listing));
            if is_listing {
                targets.extend(self.response().iter().flat_map(|page| listed(page, &served)));
            }
        }
        targets.into_iter().map(|target| at_server(self.server, target)).collect()
    }

    /// Returns the data that the message stored, if it is a successful write to State or a channel.
    pub(super) fn stored(&self) -> Option<Stored> {
        let is_stored_here = self.is_write && self.is_local() && self.server.is_none();
        let serve = self.serve().filter(|_| is_stored_here)?;
        if self.target.starts_with("0xE:") {
            return serve.number(FieldIndex::SEQUENCE).map(|_| Stored::Event);
        }
        let single = || {
            serve.number(FieldIndex::STATE_VERSION)?;
            Some(vec![(self.target.clone(), self.message.origin()?.body != Body::Absent)])
        };
        self.batch().or_else(single).map(Stored::Keys)
    }

    /// Returns the body of a successful request to `target`.
    pub(super) fn accepted<M: session::Message>(&self, target: &str) -> Option<M> {
        let is_accepted = self.target == read_form(target)
            && self.is_write
            && self.serve().is_some_and(|serve| !serve.refuses());
        is_accepted.then(|| M::from_bytes(self.message.origin()?.data()?).ok())?
    }

    fn resolved(&self) -> impl Iterator<Item = String> {
        self.layers().filter_map(|layer| layer.text(FieldIndex::RESOLVED)).map(read_form)
    }

    /// The serve layer of a successful exchange.
    fn serve(&self) -> Option<&'a Layer> {
        let serve = self.layers().find(|layer| layer.step == Step::SERVE);
        serve.filter(|_| !self.layers().any(Layer::refuses))
    }

    /// Returns the keys of an executed or rejected batch, each with whether it gets a value.
    ///
    /// This accepts more than the node does, because a batch that was rejected for one invalid item
    /// still contains the others.
    fn batch(&self) -> Option<Vec<(String, bool)>> {
        let origin = self.message.origin()?;
        // [STT-8] If a write was executed, its serve layer says whether it was a batch.
        let is_batch = self.serve().unwrap_or(origin).literal("verb") == Some("batch");
        if !is_batch || !self.is_write || Opcode::of_target(&self.inner) != Opcode::S {
            return None;
        }
        // A truncated body still names the keys before the cut.
        let mut rest = origin.data()?.trim_ascii_start().strip_prefix(b"[")?;
        let mut keys = Vec::new();
        loop {
            let mut items = serde_json::Deserializer::from_slice(rest).into_iter::<Value>();
            let Some(Ok(item)) = items.next() else { break };
            // Older nodes also accepted an item as an array of its members.
            let member = |name, index| item.get(name).or_else(|| item.get::<usize>(index));
            if let Some(key) = member("key", 0).and_then(Value::as_str) {
                let is_removal = member("delete", 3) == Some(&Value::Bool(true));
                keys.push((format!("{}:{key}", self.inner), !is_removal));
            }
            let after = rest[items.byte_offset()..].trim_ascii_start();
            let Some(next) = after.strip_prefix(b",") else { break };
            rest = next;
        }
        Some(keys)
    }
}

impl Contracts {
    /// Learns a contract's address from a response that contains its record.
    pub(super) fn learn(&mut self, exchange: &RecordedExchange<'_>) {
        if !exchange.target.starts_with("0xA:code:") {
            return;
        }
        for record in exchange.response() {
            if let (Some(address), Some(name)) =
                (record["address"].as_str(), record["name"].as_str())
            {
                self.0.insert(address.to_owned(), name.to_owned());
            }
        }
    }

    /// The target `0xA:NAME:REST` of a contract that is given by name or address.
    fn target(&self, contract: &str, rest: &[&str]) -> String {
        let name = self.0.get(contract).map_or(contract, String::as_str);
        [&["0xA", name], rest].concat().join(":")
    }
}

/// The target by which this node addresses a target of `server`, or of its own if that is `None`.
fn at_server(server: Option<PublicKey>, target: String) -> String {
    match server {
        Some(server) => format!("{}:{}:{target}", Opcode::P, server.multibase()),
        None => target,
    }
}

/// Returns whether `target` is `above` or below it, element by element.
pub(super) fn is_within(target: &str, above: &str) -> bool {
    target.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
}

/// The target with its first opcode in the read form.
pub(super) fn read_form(target: &str) -> String {
    match target.split_once(':') {
        Some((opcode, rest)) => format!("{}:{rest}", opcode.trim_end_matches('W')),
        None => target.to_owned(),
    }
}

/// [NAM-8] The form that all spellings of a name have in common.
pub(super) fn name_form(name: &str) -> String {
    registered_form(name).to_ascii_lowercase()
}

/// The key, name or contract that a target addresses under another spelling.
fn implied(target: &str, contracts: &Contracts) -> Option<String> {
    let elements: Vec<&str> = target.split(':').collect();
    let name = |name: &str, rest: &[&str]| [&["0xR", &name_form(name)], rest].concat().join(":");
    Some(match elements.as_slice() {
        ["0xE", "0xR", it, rest @ ..] => name(it, rest),
        ["0xE", nested @ ("0xS" | "0xR"), rest @ ..] => [&[*nested], rest].concat().join(":"),
        ["0xR", "whois" | "register" | "transfer" | "renew" | "release", it, ..] => name(it, &[]),
        ["0xR", it, rest @ ..] => name(it, rest),
        ["0xA", "code", _verb, contract, ..] => contracts.target(contract, &[]),
        ["0xA", version, contract, rest @ ..] if version.starts_with(['~', '^', '=']) => {
            contracts.target(contract, rest)
        }
        ["0xA", contract, rest @ ..] => contracts.target(contract, rest),
        _ => return None,
    })
}

/// The targets in a page of a listing, or in a line of a change feed.
fn listed(page: &Value, served: &str) -> Vec<String> {
    let each = |list: &str, member: &'static str| {
        page[list].as_array().into_iter().flatten().filter_map(move |item| item[member].as_str())
    };
    let whole = each("keys", "target").chain(each("changes", "changed"));
    let whole = whole.chain(page["next"].as_str()).chain(page["changed"].as_str());
    let contracts = page.as_array().into_iter().flatten().filter_map(Value::as_str);
    whole
        .map(str::to_owned)
        .chain(each("names", "name").map(|name| format!("0xR:{name}")))
        .chain(each("groups", "group").map(|group| format!("{served}:{}", encode_segment(group))))
        .chain(contracts.map(|name| format!("0xA:{name}")))
        .collect()
}

/// Targets whose responses list other targets without a `verb`.
const LISTINGS: [&str; 4] = ["0xE:0xS", "0xE:0xR", "0xR:list", "0xA:code:list"];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{Digest, Field, Salt, Seal};

    use super::*;

    /// Returns the targets of a read whose response is one layer.
    fn targets_of(request: &[(&str, &str)], response: Layer) -> Vec<String> {
        let origin = request.iter().fold(layer(Step::ORIGIN), |origin, (name, value)| {
            origin.with_public(Field::new(name, (*value).to_owned()).unwrap())
        });
        let links = vec![Link::Layer(origin), Link::Layer(response)];
        let seal = Seal::new(PublicKey([0; 32]), Digest::ZERO);
        RecordedExchange::new(&Message { links, interims: Vec::new(), seal })
            .targets(&Contracts::default())
    }

    fn layer(step: Step) -> Layer {
        Layer::new(step, PublicKey([0; 32]), 0, Salt([0; 16]))
    }

    #[test]
    fn a_contract_call_names_the_keys_that_it_read() {
        // [ERA-10]
        let read = Field::new(binding::CONTRACT_STATE, r#"{"0x001:ada":"0x001:bob"}"#).unwrap();
        let targets =
            targets_of(&[("target", "0xA:bank")], layer(Step::ASSEMBLE).with_public(read));
        assert_eq!(targets, ["0xA:bank", "0xA:bank", "0xS:0x001:ada"]);
    }

    #[test]
    fn a_list_names_its_keys_and_a_value_that_looks_like_one_does_not() {
        // [ERA-10] Journals from before STT-9 have the bodies of both.
        let page = r#"{"keys":[{"target":"0xS:0x001:ada"}]}"#;
        let response = || layer(Step::SERVE).with_body(Salt([0; 16]), page);
        let list = [("target", "0xS:0x001"), ("verb", "list")];
        assert_eq!(targets_of(&list, response()), ["0xS:0x001", "0xS:0x001:ada"]);
        assert_eq!(targets_of(&list[..1], response()), ["0xS:0x001"]);
    }

    #[test]
    fn other_spellings_lead_to_the_same_target() {
        // [ERA-10]
        let contracts = Contracts([("0xabc".to_owned(), "bank".to_owned())].into());
        for (target, expected) in [
            ("0xE:0xS:0x001:ada", Some("0xS:0x001:ada")),
            ("0xR:Shop.mcom:Cart", Some("0xR:shop.mcom:Cart")),
            ("0xR:register:shop.mcom:0xS:0x001", Some("0xR:shop.mcom")),
            ("0xA:^1:bank:pay", Some("0xA:bank:pay")),
            ("0xA:0xabc:pay", Some("0xA:bank:pay")),
            ("0xA:code:pause:bank", Some("0xA:bank")),
            ("0xE:eu:0xS:0x001", None),
            ("0xS:whois:shop.mcom", None),
        ] {
            assert_eq!(implied(target, &contracts).as_deref(), expected, "{target}");
        }
    }
}
