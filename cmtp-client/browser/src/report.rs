//! The result that `verify.html` displays. `report.js` of that page documents the JSON.

use bytes::Bytes;
use cmtp_codec::claim::Claim;
use cmtp_codec::{Body, Digest, Field, Layer, Link, LogInclusion, Private, ProcessVerdict, Replay};
use cmtp_spec::SECOND;
use cmtp_view::{
    BodyRun, CallBody, CallHeader, ClaimOptions, Conversation, DuplexMessage, Exchange,
    Expectations, Input, LayerGrades, ProofVerdict, SecretNames, StatusText, TimestampCheck,
    evaluate, evaluate_claim, value,
};
use serde_json::{Value, json};

/// The verdict on a file, and its content if it is valid. Text is not escaped.
pub(crate) struct Report {
    pub(crate) json: Value,
    /// The bodies of the request and the response. The JSON has the range of each.
    pub(crate) bodies: Vec<u8>,
}

impl Report {
    /// Verifies `file` like `cmtp verify`. An error in `trusted` is the result. `reader` applies to a claim.
    pub(crate) fn of(
        trusted: Result<Vec<Expectations<'_>>, Value>,
        reader: Option<&str>,
        file: Vec<u8>,
    ) -> Self {
        let (digest, mut bodies) = (Digest::of(&file), Vec::new());
        let mut json = match trusted {
            Err(error) => error,
            Ok(trusted) if Claim::is_in(&file) => check_claim(&trusted, reader, file),
            Ok(trusted) => check(&trusted, file.into(), &mut bodies),
        };
        json["sha256"] = json!(digest.to_string());
        Self { json, bodies }
    }
}

fn check(trusted: &[Expectations<'_>], file: Bytes, bodies: &mut Vec<u8>) -> Value {
    let chosen = trusted.get(Expectations::choose(trusted, &file));
    let report = evaluate(file, &chosen.map(|it| it.with_rosters_of(trusted)).unwrap_or_default());
    let mut view = report.valid().map_or_else(|| json!({}), |it| content(it, bodies));
    view["verdict"] = json!(report.verdict.name());
    view["fault"] = json!(report.verdict.cause());
    if let ProofVerdict::Invalid { cause, .. } = report.verdict {
        view["cause"] = json!(cause.as_str());
    }
    view
}

fn check_claim(trusted: &[Expectations<'_>], reader: Option<&str>, file: Vec<u8>) -> Value {
    let mut options = ClaimOptions::default();
    options.reader = reader.map(str::to_owned);
    let report = evaluate_claim(&file.into(), trusted, &options);
    let mut view = report.json();
    for (position, response) in report.content.iter().flat_map(|it| &it.responses).enumerate() {
        view["responses"][position]["rows"] = json!(response.rows());
    }
    view
}

fn content(exchange: &Exchange, bodies: &mut Vec<u8>) -> Value {
    let replay = &exchange.replay;
    let message = &replay.message;
    let call = exchange.call();
    let http_request = call.request.map(|it| {
        json!({ "api": it.api, "is_dispatched": it.is_dispatched, "method": it.method, "path": it.path, "query": it.query, "may_hide_query": it.may_hide_query })
    });
    let door =
        replay.door().map(|door| json!({ "user": door.user_id(), "is_in_node": door.is_in_node, "attribution": door.attribution.as_ref().map(|_| door.to_string()) }));
    let forwarding = exchange.attestation().map(|it| {
        json!({
            "forwarder": it.forwarding().forwarder.map(|key| key.to_string()),
            "peer": it.forwarding().server.map(|key| key.to_string()),
            "evidence": it.evidence().as_str(),
            "vouched_end": it.vouched().end,
        })
    });
    let SecretNames { request, response, .. } = SecretNames::of(message);
    let links = message.links.iter().enumerate();
    let grades = LayerGrades::of(replay);
    let layers = links.map(|(number, link)| layer(replay, grades, number, link));
    let layers: Value = layers.collect();
    json!({
        "is_signed": exchange.unproved.is_none(),
        "peer_missing": exchange.peer_missing,
        "caveats": exchange.full_caveats(),
        "limits": exchange.limits(),
        "is_body_omitted": call.is_body_omitted(),
        "is_body_unread": exchange.is_body_unread(),
        "status": message.status().0,
        "status_text": StatusText::headline(message).to_string(),
        "is_cut": exchange.is_cut(),
        "http_request": http_request,
        "secret_headers": { "request": request, "response": response },
        "door": door,
        "forwarding": forwarding,
        "standing": standing(replay),
        "timestamps": exchange.timestamps.iter().map(TimestampCheck::json).collect::<Value>(),
        "declared_stolen": exchange.declared_stolen.map(value::time),
        "time_notes": exchange.time_notes(),
        "input": Input::of(&message.links).map(|input| input.to_string()),
        "conversation": Conversation::of(&message.links).as_ref().map(conversation),
        "values": Vec::from_iter(exchange.values().iter().map(|it| json!({ "name": it.pointer.as_str(), "value": it.json }))),
        "request": side(&call.request_headers(), &call.request_body(), bodies),
        "response": side(&call.response_headers(), &call.response_body(), bodies),
        "upstream_note": call.upstream_note(),
        "replaced_note": call.replaced_note(),
        "node_error": call.node_error(),
        "deviation": match &replay.process {
            ProcessVerdict::Breaks(deviation) => Some(deviation.to_string()),
            _ => None,
        },
        "layers": layers,
    })
}

/// Describes the request or the response. A whole body is appended to `bodies`, so that the reader can save it.
fn side(headers: &[CallHeader], body: &CallBody<'_>, bodies: &mut Vec<u8>) -> Value {
    let whole = body.whole().map(|whole| {
        let start = bodies.len();
        bodies.extend_from_slice(&whole);
        json!({ "start": start, "end": bodies.len() })
    });
    json!({
        "headers": Value::from_iter(headers.iter().map(|it| json!({ "name": it.label(), "value": it.value }))),
        "is_withheld": body.is_withheld(),
        "runs": Value::from_iter(body.runs().map(|it| run(&it))),
        "whole": whole,
    })
}

fn run(run: &BodyRun) -> Value {
    let start = |text: &str| json!({ "start": &text[..text.floor_char_boundary(SHOWN_MAX)], "is_cut": text.len() > SHOWN_MAX });
    let bytes = run.text.decoded();
    json!({
        "size": run.size,
        "follows_gap": run.follows_gap,
        "is_whole": run.is_whole(),
        "coding": run.text.coding(),
        "text": run.text.text().map(start),
        "bytes": { "start": &bytes[..bytes.len().min(DUMP_MAX)], "is_cut": bytes.len() > DUMP_MAX },
        "joined": run.text.joined().map(|it| json!({ "events": it.events, "text": start(&it.labelled()) })),
        "note": run.note(),
    })
}

fn conversation(conversation: &Conversation) -> Value {
    let message = |it: &DuplexMessage| json!({ "from": it.side.to_string(), "time": value::time(it.time), "label": it.label(), "preview": it.preview() });
    json!({
        "count": conversation.count_text(),
        "first": conversation.first.iter().map(message).collect::<Value>(),
        "omitted": conversation.omitted_text(),
        "last": conversation.last.iter().map(message).collect::<Value>(),
        "notes": conversation.notes,
        "has_response": conversation.has_response,
    })
}

fn standing(replay: &Replay) -> Value {
    // Chapter 13: the merge delay is 0 if there is no log.
    let has_log =
        replay.message.seal.receipt.as_ref().is_some_and(|it| it.statement.merge_delay > 0);
    match &replay.standing {
        // As text, because JavaScript rounds large numbers.
        LogInclusion::Logged { index, .. } => json!({ "is": "logged", "index": index.to_string() }),
        LogInclusion::Witnessed { index, witnesses, .. } => {
            let witness = |(name, seconds): &(String, u64)| json!({ "name": name, "time": value::time(seconds.saturating_mul(SECOND)) });
            let witnesses: Value = witnesses.iter().map(witness).collect();
            json!({ "is": "logged", "index": index.to_string(), "witnesses": witnesses })
        }
        LogInclusion::Promised | LogInclusion::NotChecked if has_log => json!({ "is": "promised" }),
        _ => json!({ "is": "unlogged" }),
    }
}

fn layer(replay: &Replay, grades: LayerGrades<'_>, number: usize, link: &Link) -> Value {
    let content = link.layer();
    let body = match content.map(|layer| &layer.body) {
        None | Some(Body::Absent) => Value::Null,
        Some(Body::Withheld(_)) => json!("withheld"),
        Some(Body::Present { data, .. }) => json!(data.len()),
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
        "grade": grades.label(number),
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

/// Bytes of text that the page shows. In the worst case, each becomes an element.
const SHOWN_MAX: usize = 50_000;
const DUMP_MAX: usize = 256;
