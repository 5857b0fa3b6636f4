//! The result that `verify.html` displays. `report.js` of that page documents the JSON.

use cmtp_codec::{
    Body, Digest, Fault, Field, Layer, Link, LogInclusion, Private, ProcessVerdict, PublicKey,
    Replay, Unverified, Verdict, Verified,
};
use cmtp_spec::{LayerFlags, Step, binding};
use cmtp_view::{Attestation, HttpRequest, SecretNames, StatusText, value};
use serde_json::{Value, json};

/// The verdict on a file, and its content if it is valid. Text is not escaped.
pub(crate) struct Report {
    pub(crate) json: Value,
    /// The bodies of all layers. The JSON has the range of each.
    pub(crate) bodies: Vec<u8>,
}

impl Report {
    /// Verifies `file` like `cmtp verify --pin NODE --peer PEER`. `peer` may be empty.
    pub(crate) fn of(node: &[u8], peer: &[u8], file: Vec<u8>) -> Self {
        let (digest, mut bodies) = (Digest::of(&file), Vec::new());
        let mut json = check(node, peer, file, &mut bodies).unwrap_or_else(
            |Failure { cause, fault }| json!({ "verdict": "invalid", "cause": cause, "fault": fault }),
        );
        json["sha256"] = json!(digest.to_string());
        Self { json, bodies }
    }
}

/// The reason that a file is invalid, or can't be checked.
struct Failure {
    /// Selects the page's advice.
    cause: &'static str,
    fault: String,
}

impl Failure {
    fn new(cause: &'static str, fault: impl ToString) -> Self {
        Self { cause, fault: fault.to_string() }
    }
}

fn check(node: &[u8], peer: &[u8], file: Vec<u8>, bodies: &mut Vec<u8>) -> Result<Value, Failure> {
    let node = did(node, "node-did")?;
    let peer = (!peer.is_empty()).then(|| did(peer, "peer-did")).transpose()?;
    let replay = replay(file, &node)?;
    let mut view = content(&replay, bodies);
    let missing = |peer| Attestation::missing_peer(Attestation::of(&replay).as_ref(), peer);
    view["peer_missing"] = json!(peer.and_then(missing));
    Ok(view)
}

fn did(text: &[u8], cause: &'static str) -> Result<PublicKey, Failure> {
    String::from_utf8_lossy(text).parse::<PublicKey>().map_err(|error| Failure::new(cause, error))
}

fn replay(file: Vec<u8>, node: &PublicKey) -> Result<Verified<Replay>, Failure> {
    let cause = if file.starts_with(&binding::STORED_MAGIC) { "damaged" } else { "not-a-proof" };
    let message = Unverified::from_stored(file).map_err(|error| Failure::new(cause, error))?;
    let replay = message.verify(Some(node)).map_err(|error| {
        let cause = if error.fault == Fault::OtherNode { "other-node" } else { "damaged" };
        Failure::new(cause, error)
    })?;
    if let ProcessVerdict::Breaks(deviation) = &replay.process {
        return Err(Failure::new("process", format!("process violation: {deviation}")));
    }
    Ok(replay)
}

fn content(replay: &Replay, bodies: &mut Vec<u8>) -> Value {
    let message = &replay.message;
    let verdict = match replay.verdict {
        Verdict::Authentic => "authentic",
        Verdict::Consistent => "consistent",
    };
    let http_request = HttpRequest::of(message).map(|it| {
        json!({ "method": it.method, "path": it.path, "query": it.query, "may_hide_query": it.may_hide_query })
    });
    let door = replay.door().map(|door| json!({ "user": door.user.map(|user| user.id) }));
    let forwarding = Attestation::of(replay).map(|it| {
        json!({
            "forwarder": it.forwarding().forwarder.map(|key| key.to_string()),
            "peer": it.forwarding().server.map(|key| key.to_string()),
            "evidence": it.evidence().as_str(),
            "vouched_end": it.vouched().end,
        })
    });
    let SecretNames { request, response, .. } = SecretNames::of(message);
    let last = message.links.iter().rfind(|it| it.step() != Step::CHECK);
    let is_cut = last.is_some_and(|it| it.flags().0 & LayerFlags::CUT.0 != 0);
    let links = message.links.iter().enumerate();
    let layers: Value = links.map(|(number, link)| layer(replay, number, link, bodies)).collect();
    json!({
        "verdict": verdict,
        "unlogged": message.seal.unlogged,
        "status": message.status().0,
        "status_text": StatusText::of(message).to_string(),
        "is_cut": is_cut,
        "http_request": http_request,
        "secret_headers": { "request": request, "response": response },
        "door": door,
        "forwarding": forwarding,
        "standing": standing(replay),
        "layers": layers,
    })
}

fn standing(replay: &Replay) -> Value {
    // Chapter 13: the merge delay is 0 if there is no log.
    let has_log =
        replay.message.seal.receipt.as_ref().is_some_and(|it| it.statement.merge_delay > 0);
    match &replay.standing {
        // As text, because JavaScript rounds large numbers.
        LogInclusion::Logged { index, .. } | LogInclusion::Witnessed { index, .. } => {
            json!({ "is": "logged", "index": index.to_string() })
        }
        LogInclusion::Promised | LogInclusion::NotChecked if has_log => json!({ "is": "promised" }),
        _ => json!({ "is": "unlogged" }),
    }
}

fn layer(replay: &Replay, number: usize, link: &Link, bodies: &mut Vec<u8>) -> Value {
    let content = link.layer();
    let body = match content.map(|layer| &layer.body) {
        None | Some(Body::Absent) => Value::Null,
        Some(Body::Withheld(_)) => json!("withheld"),
        Some(Body::Present { data, .. }) => {
            let start = bodies.len();
            bodies.extend_from_slice(data);
            json!({ "start": start, "end": bodies.len() })
        }
    };
    let fields: Value = content.into_iter().flat_map(Layer::fields).map(field).collect();
    let private = content.into_iter().flat_map(|layer| &layer.private);
    let withheld_fields = private.filter(|it| matches!(it, Private::Withheld(_))).count();
    json!({
        "step": link.step().to_string(),
        "status": link.status().0,
        "actor": link.actor().to_string(),
        "time": value::time(link.time()),
        "hash": replay.heads.get(number).map(ToString::to_string),
        "grade": replay.grade_label(number),
        "withheld": content.is_none(),
        "fields": fields,
        "withheld_fields": withheld_fields,
        "body": body,
    })
}

fn field(field: &Field) -> Value {
    let text = match value::json(field) {
        Value::String(text) => text,
        other => other.to_string(),
    };
    json!({ "name": field.name.as_str(), "value": text })
}
