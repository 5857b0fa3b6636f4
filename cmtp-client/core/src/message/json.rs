//! The JSON form of a message, shared by live responses, saved files and `cmtp inspect`.

mod body;

use cmtp_base::clock::Micros;
use cmtp_codec::{
    Body, Field, KeyList, Layer, Link, LogInclusion, Private, ProcessVerdict, Receipt, Replay,
    Seal, Verdict,
};
use cmtp_spec::{FieldIndex, LayerFlags, Status, binding};
use cmtp_view::{
    Attestation, Call, Conversation, HttpRequest, Input, LayerGrades, SecretNames, StatusText,
    value,
};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

use crate::message::json::body::{WithBodies, reserve_body};
use crate::message::response::deciding_layer;

/// Converts a message to JSON.
///
/// `headers` and `body` have the shape of a CMesh message. `verdict`, `process`, `layers` and
/// `seal` hold the evidence. A body that is not UTF-8 is in `body_base64`. `withheld` has a clause for
/// each kind of withheld part. If any part of the body is one, `body` and `transferred` are null. `caveats` has a
/// clause for each fact that limits what the message shows, such as a cut.
///
/// `status_name` is the name that the source of the status gives it, such as `id-reused` for a
/// node's 422 and `Unprocessable Entity` for an HTTP service's. A name that both share is spelled as
/// in CMTP, such as `not-found`. `status_text` is the text to show to people, such as
/// `404 Not Found`. `http_request` is null unless the exchange is with an HTTP service, and `api_status`
/// is the status that this service sent. The response of an external API has `upstream`, the origin
/// that the node attests.
/// `secret_headers` names the headers whose values are not part of the evidence.
///
/// A forwarded message has `forwarding`: the DIDs of `forwarder` and `peer`, the `evidence` of the
/// peer's response, the numbers of the layers that are `vouched_by_peer`, and the peer's `seal`.
///
/// A duplex call has `input`, as in [`Input::json`]. Its bytes are in the layers with the step `input`,
/// and never in `body`. A WebSocket or a gRPC call also has `conversation`, as in
/// [`Conversation::json`].
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// # fn example(response: &cmtp_client::Answer) {
/// let view = cmtp_client::json(response.replay());
/// println!("{} {}", view["headers"]["status"], view["verdict"]);
/// # }
/// ```
pub fn json(replay: &Replay) -> Value {
    json!(MessageJson::of(replay))
}

/// The result of [`json()`], for a large message. Serializing it writes the bodies without a copy in memory.
#[derive(Clone, Debug)]
pub struct MessageJson<'a> {
    /// The members, which may be changed. Each body is null here.
    pub members: Value,
    links: &'a [Link],
}

impl<'a> MessageJson<'a> {
    /// Describes a message.
    pub fn of(replay: &'a Replay) -> Self {
        Self { members: members(replay), links: &replay.message.links }
    }
}

impl From<Value> for MessageJson<'_> {
    /// Wraps members that describe no message.
    fn from(members: Value) -> Self {
        Self { members, links: &[] }
    }
}

impl Serialize for MessageJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let body = Call::of(self.links).response_body().parts();
        WithBodies { members: &self.members, body, links: self.links }.serialize(serializer)
    }
}

fn members(replay: &Replay) -> Value {
    let message = &replay.message;
    let call = Call::of(&message.links);
    let content = call.response_body();
    let body = content.parts();
    let length: usize = body.iter().flatten().map(|part| part.len()).sum();
    let origin = message.origin();
    let mut view = Map::new();
    view.insert(
        "headers".to_owned(),
        json!({
            "status": message.status().0,
            "version": format!("CMTP/{}", binding::VERSION),
            "transferred": (!content.is_withheld()).then_some(length),
            "request": origin.map_or(Value::Null, by_name),
            "response": deciding_layer(message).map_or(Value::Null, by_name),
        }),
    );
    reserve_body(&mut view, &body.unwrap_or_default());
    let text = StatusText::of(message);
    view.insert("status_name".to_owned(), json!(status_name(message.status(), text)));
    view.insert("status_text".to_owned(), json!(text.to_string()));
    view.insert("http_request".to_owned(), json!(call.request.map(http_request)));
    view.insert("api_status".to_owned(), json!(call.api_status.map(|it| it.0)));
    if let Some(origin) = call.upstream() {
        view.insert("upstream".to_owned(), json!(origin));
    }
    if let Some(names) = call.replaced_headers() {
        view.insert("replaced_headers".to_owned(), json!(Vec::from_iter(names.split(','))));
    }
    view.insert("withheld".to_owned(), json!(call.withheld()));
    view.insert("caveats".to_owned(), json!(call.full_caveats()));
    let SecretNames { request, response, .. } = SecretNames::of(message);
    view.insert("secret_headers".to_owned(), json!({ "request": request, "response": response }));
    view.insert(
        "target".to_owned(),
        json!(origin.and_then(|layer| layer.text(FieldIndex::TARGET))),
    );
    if let Some(door) = replay.door() {
        let mut json = json!({ "did": door.key.to_string(), "user": door.user });
        if door.is_in_node {
            json["in_node"] = json!(true);
        }
        if let Some(attribution) = &door.attribution {
            json["identified"] = json!(attribution.identified);
            json["credential"] = json!(attribution.credential);
            json["may_be_withheld"] = json!(attribution.may_be_withheld);
        }
        view.insert("door".to_owned(), json);
    }
    if let Some(attestation) = Attestation::of(replay) {
        view.insert("forwarding".to_owned(), forwarding(&attestation));
    }
    if let Some(input) = Input::of(&message.links) {
        view.insert("input".to_owned(), input.json());
    }
    if let Some(conversation) = Conversation::of(&message.links) {
        view.insert("conversation".to_owned(), conversation.json());
    }
    view.insert("verdict".to_owned(), json!(verdict(replay.overall_verdict())));
    view.insert("standing".to_owned(), standing(&replay.standing));
    view.insert("process".to_owned(), process(&replay.process));
    let grades = LayerGrades::of(replay);
    let links = message.links.iter().enumerate();
    let layers = links.map(|(number, link)| layer(replay, grades, number, link));
    view.insert("layers".to_owned(), layers.collect());
    view.insert("seal".to_owned(), seal(&message.seal));
    Value::Object(view)
}

/// Returns the name of a verdict.
pub(crate) const fn verdict(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Consistent => "consistent",
        Verdict::Authentic => "authentic",
    }
}

fn status_name(status: Status, text: StatusText) -> String {
    let Some(name) = text.name() else { return status.0.to_string() };
    let shared = status.name().filter(|own| own.eq_ignore_ascii_case(&name.replace(' ', "-")));
    shared.unwrap_or(name).to_owned()
}

fn forwarding(attestation: &Attestation<'_>) -> Value {
    let forwarding = attestation.forwarding();
    let seal = forwarding.seal.as_ref().map(|seal| {
        json!({
            "key": seal.key.to_string(),
            "hash": seal.hash.to_string(),
            "r0": receipt(&seal.receipt),
            "keys": key_list(&seal.keys),
        })
    });
    json!({
        "forwarder": forwarding.forwarder.map(|key| key.to_string()),
        "peer": forwarding.server.map(|key| key.to_string()),
        "evidence": attestation.evidence().as_str(),
        "vouched_by_peer": attestation.vouched().collect::<Vec<_>>(),
        "seal": seal,
    })
}

fn http_request(request: HttpRequest<'_>) -> Value {
    let HttpRequest { api, method, path, query, may_hide_query, is_dispatched, .. } = request;
    json!({
        "api": api, "method": method, "path": path, "query": query,
        "may_hide_query": may_hide_query, "is_dispatched": is_dispatched,
    })
}

fn standing(standing: &LogInclusion) -> Value {
    let logged =
        |name: &str, index: &u64, size: &u64| json!({ "is": name, "index": index, "size": size });
    match standing {
        LogInclusion::Unlogged => json!({ "is": "unlogged" }),
        LogInclusion::Promised => json!({ "is": "promised" }),
        LogInclusion::NotChecked => json!({ "is": "not checked" }),
        LogInclusion::Logged { index, size } => logged("logged", index, size),
        LogInclusion::Witnessed { index, size, witnesses } => {
            let mut view = logged("witnessed", index, size);
            let time = |seconds: u64| value::time(Micros::from_seconds(seconds).0);
            let witness =
                |(name, seconds): &(String, u64)| json!({ "name": name, "time": time(*seconds) });
            view["witnesses"] = witnesses.iter().map(witness).collect();
            view
        }
        other => json!({ "is": format!("{other:?}") }),
    }
}

fn process(process: &ProcessVerdict) -> Value {
    match process {
        ProcessVerdict::Follows => json!("follows"),
        ProcessVerdict::NotChecked => json!("not checked"),
        ProcessVerdict::Breaks(deviation) => json!({ "breaks": deviation.to_string() }),
    }
}

fn layer(replay: &Replay, grades: LayerGrades<'_>, number: usize, link: &Link) -> Value {
    let mut view = Map::new();
    let flags = LayerFlags::ALL.iter().filter(|flag| link.flags().0 & flag.0 != 0);
    for (name, value) in [
        ("number", json!(number)),
        ("step", json!(link.step().to_string())),
        ("status", json!(link.status().0)),
        ("flags", flags.map(ToString::to_string).collect()),
        ("actor", json!(link.actor().to_string())),
        ("time", json!(value::time(link.time()))),
        ("hash", json!(replay.heads.get(number).map(ToString::to_string))),
        ("grade", json!(grades.label(number))),
        ("withheld", json!(link.layer().is_none())),
    ] {
        view.insert(name.to_owned(), value);
    }
    if let Some(layer) = link.layer() {
        view.insert("public".to_owned(), layer.public.iter().map(field).collect());
        view.insert("private".to_owned(), layer.private.iter().map(private).collect());
        match &layer.body {
            Body::Absent => {}
            Body::Present { data, .. } => reserve_body(&mut view, &[data]),
            Body::Withheld(hash) => {
                view.insert("body_withheld".to_owned(), json!(hash.to_string()));
            }
        }
    }
    Value::Object(view)
}

fn seal(seal: &Seal) -> Value {
    json!({
        "key": seal.key.to_string(),
        "hash": seal.hash.to_string(),
        "unlogged": seal.unlogged,
        "recorded": seal.recorded,
        "body_unread": seal.body_unread,
        "r0": seal.receipt.as_ref().map(receipt),
        "keys": seal.keys.as_ref().map(key_list),
    })
}

fn receipt(receipt: &Receipt) -> Value {
    let statement = &receipt.statement;
    json!({
        "log_origin": statement.log_origin,
        "index": receipt.index(),
        "count": statement.count,
        "offset": receipt.offset,
        "root": statement.root.to_string(),
        "mode": statement.mode.to_string(),
        "time": value::time(statement.time),
        "merge_delay": statement.merge_delay,
        "entry_type": receipt.entry_type.to_string(),
        "opcode": receipt.opcode.to_string(),
        "message_id": value::message_id(receipt.message_id),
    })
}

fn key_list(keys: &KeyList) -> Value {
    let listed = keys.keys.iter().map(|listed| {
        json!({
            "use": listed.key_use.to_string(),
            "key": listed.key.to_string(),
            "not_before": value::time(listed.not_before),
            "not_after": (listed.not_after != KeyList::NO_END).then(|| value::time(listed.not_after)),
        })
    });
    json!({ "root": keys.root.to_string(), "number": keys.number, "keys": listed.collect::<Value>() })
}

/// Maps a layer's fields by name. A repeated field becomes an array.
fn by_name(layer: &Layer) -> Value {
    let mut fields = Map::new();
    for field in layer.fields() {
        let value = value::json(field);
        match fields.get_mut(field.name.as_str()) {
            None => {
                fields.insert(field.name.to_string(), value);
            }
            Some(Value::Array(values)) => values.push(value),
            Some(first) => *first = json!([first.take(), value]),
        }
    }
    Value::Object(fields)
}

fn field(field: &Field) -> Value {
    json!({ "name": field.name.as_str(), "value": value::json(field) })
}

fn private(private: &Private) -> Value {
    match private {
        Private::Disclosed { field: disclosed, .. } => field(disclosed),
        Private::Withheld(leaf) => json!({ "withheld": leaf.to_string() }),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{Unverified, Withheld};

    use super::*;
    use crate::testing::{NODE, Sample, signing_key};

    #[test]
    fn response_has_the_shape_of_a_mesh_message() {
        let view = json(&Sample::answer().replay());
        assert_eq!(view["headers"]["status"], 200);
        assert_eq!(view["headers"]["version"], "CMTP/0");
        assert_eq!(view["headers"]["transferred"], 5);
        assert_eq!(view["headers"]["request"]["target"], "0xS:echo");
        assert_eq!(view["headers"]["request"]["args"], r#"["Dexter"]"#);
        assert_eq!(view["headers"]["request"]["x-tag"], json!(["a", "b"]));
        assert_eq!(view["headers"]["response"]["content-type"], "text/plain");
        assert_eq!(view["body"], "hello");
        assert_eq!(view["verdict"], "authentic");
        assert_eq!(view["process"], "follows");
        let grades: Vec<_> =
            view["layers"].as_array().unwrap().iter().map(|l| &l["grade"]).collect();
        assert_eq!(grades, ["signed by caller", "vouched by node", "vouched by node"]);
        assert_eq!(view["seal"]["r0"]["mode"], "none");
        assert_eq!(view["seal"]["keys"]["root"], signing_key(NODE).public().to_string());
    }

    #[test]
    fn withheld_parts_are_marked() {
        let withheld = Sample::answer().replay().withhold(&[
            Withheld::Field { layer: 0, field: 0 },
            Withheld::Body(2),
            Withheld::Layer(1),
        ]);
        let root = signing_key(NODE).public();
        let replay = Unverified::new(withheld.into_untrusted()).verify(Some(&root)).unwrap();
        let view = json(&replay);
        assert!(view["layers"][0]["private"][0]["withheld"].is_string());
        assert_eq!(view["layers"][1]["withheld"], true);
        assert!(view["layers"][2]["body_withheld"].is_string());
        assert_eq!(view["body"], Value::Null);
        assert_eq!(view["verdict"], "authentic");
    }

    #[test]
    fn binary_body_is_base64() {
        let view = json(&Sample { body: vec![0xff, 0], ..Sample::answer() }.replay());
        assert_eq!(view["body_base64"], "/wA=");
        assert_eq!(view.get("body"), None);
        assert_eq!(view["layers"][2]["body_base64"], "/wA=");
    }
}
