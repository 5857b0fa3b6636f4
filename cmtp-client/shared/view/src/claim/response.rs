//! [CLM-11] The facts that a claim shows about one response.

use cmtp_codec::fleet::Pin;
use cmtp_codec::http::{Attribution, Door, DoorUser};
use cmtp_codec::values::{Carrier, Pointer, Value};
use cmtp_codec::{Body, Layer, Link, PublicKey};
use cmtp_spec::Step;
use serde_json::json;

use crate::http::SecretNames;
use crate::report::{Exchange, Unproved};
use crate::value;

/// One response of a claim. Text is not escaped.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClaimedResponse {
    /// The node that signed it, or its fleet. It is `None` unless the verifier trusts that one.
    pub signer: Option<Pin>,
    /// The addresses at which the verifier knows the signing node.
    pub known_at: Vec<String>,
    /// The key that sent the request.
    pub caller: PublicKey,
    /// The door that has this key, if it is one.
    pub door: Option<Door>,
    /// The method, the API, the path and the query.
    pub request: String,
    /// The request's headers as `name: value`. Any of them may select the response.
    pub headers: Vec<String>,
    /// The names of the request's secret headers, whose values no proof has.
    pub secret_headers: Vec<String>,
    /// The time of the response by the node's clock, in microseconds since 1970.
    pub time: u64,
    /// The amounts that count.
    pub amounts: Vec<Pointer>,
    /// The disclosed values.
    pub values: Vec<Value>,
    /// The API, if it names its own users. Two such APIs may give one name to different people.
    pub(super) users_api: Option<String>,
    pub(super) withholds_field: bool,
    pub(super) withholds_body: bool,
}

impl ClaimedResponse {
    pub(super) fn of(exchange: &Exchange) -> Self {
        let message = &exchange.replay.message;
        let origin = message.origin();
        let carrier = Carrier::of(&message.links);
        let commitments = carrier.and_then(Carrier::commitments).unwrap_or_default();
        let signer =
            exchange.certificate.map(|it| Pin::Fleet(it.fleet)).or(exchange.node.map(Pin::Node));
        let call = exchange.call();
        let request =
            call.request.map(|it| format!("{} {}{}", it.method, it.api, it.path_and_query()));
        let is_untrusted =
            matches!(exchange.unproved, Some(Unproved::UnknownNode(_) | Unproved::UnpinnedNode(_)));
        Self {
            signer: signer.filter(|_| !is_untrusted),
            known_at: exchange.known_at.clone(),
            caller: message.links.first().map_or(PublicKey([0; 32]), Link::actor),
            door: exchange.replay.door(),
            request: request.unwrap_or_default(),
            headers: call.request_headers().iter().map(ToString::to_string).collect(),
            secret_headers: SecretNames::of(message)
                .request
                .into_iter()
                .map(str::to_owned)
                .collect(),
            time: carrier.map_or(0, |it| message.links[it.number].time()),
            amounts: commitments.into_iter().map(|it| it.pointer).collect(),
            values: carrier.into_iter().flat_map(Carrier::values).collect(),
            users_api: Attribution::of(&message.links)
                .and(call.request)
                .map(|it| it.api.to_owned()),
            withholds_field: origin.is_none_or(Layer::withholds_field),
            withholds_body: origin.is_none_or(|it| it.body != Body::Absent)
                || message.links.iter().any(|it| it.step() == Step::INPUT),
        }
    }

    /// Returns the user that its door names.
    pub(crate) fn user(&self) -> Option<&str> {
        self.door.as_ref()?.user_id()
    }

    /// Returns the facts besides the request, each with its label.
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        let signer = self
            .signer
            .map_or_else(|| "a node whose DID you have not given".to_owned(), |it| it.to_string());
        let amounts = Vec::from_iter(self.amounts.iter().map(Pointer::as_str)).join(", ");
        let caller = self.door.as_ref().map_or_else(|| self.caller.to_string(), Door::to_string);
        let mut rows = vec![("signed by", signer)];
        rows.extend((!self.known_at.is_empty()).then(|| ("known at", self.known_at.join(", "))));
        rows.extend([("caller", caller), ("time", value::time(self.time)), ("counts", amounts)]);
        rows.extend(
            self.values.iter().map(|it| ("value", format!("{} is {}", it.pointer, it.json))),
        );
        rows.extend(self.headers.iter().map(|it| ("header", it.clone())));
        if !self.secret_headers.is_empty() {
            rows.push((
                "secret",
                format!("{} (sent, but not part of the evidence)", self.secret_headers.join(", ")),
            ));
        }
        if let Some(DoorUser { groups, attributes, .. }) =
            self.door.as_ref().filter(|it| it.attribution.is_none()).and_then(|it| it.user.as_ref())
        {
            let facts = groups
                .iter()
                .map(|it| format!("in {it}"))
                .chain(attributes.iter().map(|(name, value)| format!("{name} is {value}")));
            rows.extend(facts.map(|it| ("user", it)));
        }
        rows
    }

    pub(super) fn json(&self) -> serde_json::Value {
        let values = self.values.iter().map(|it| (it.pointer.as_str(), it.json.as_str()));
        let mut json = json!({
            "signer": self.signer.map(|it| it.to_string()),
            "caller": self.caller.to_string(),
            "user": self.user(),
            "request": self.request,
            "headers": self.headers,
            "secret_headers": self.secret_headers,
            "time": value::time(self.time),
            "amounts": Vec::from_iter(self.amounts.iter().map(Pointer::as_str)),
            "values": serde_json::Value::from_iter(values),
        });
        if !self.known_at.is_empty() {
            json["known_at"] = json!(self.known_at);
        }
        json
    }
}
