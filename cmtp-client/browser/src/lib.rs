//! Verification of saved exchanges in a browser. The pages of `cmtp door --open` and
//! `cmtp verify --page` display only results that they computed with this module.
//!
//! JavaScript allocates a buffer with [`input`], writes the node's DID and the file to it, calls
//! [`verify`], and reads JSON from [`output`]. The text comes from `cmtp-view`, as in the terminal.
//! [`report()`] also checks a peer, and returns data instead of HTML.

mod expected;
mod proof;
mod report;

use std::sync::{Mutex, MutexGuard, PoisonError};

use cmtp_codec::{Digest, Link, PublicKey};
use cmtp_spec::FieldIndex;
use cmtp_view::{
    BodyFormat, BodyText, Call, CallBody, Expectations, ProofVerdict, SavedFile, Summary, article,
    evaluate, target_text, value,
};
use serde_json::{Value, json};

use crate::report::Report;

/// Allocates an input buffer of `length` bytes, for the trusted DIDs followed by the file.
#[expect(unsafe_code, reason = "JavaScript calls it by name")]
#[unsafe(no_mangle)]
pub extern "C" fn input(length: usize) -> *mut u8 {
    let mut input = lock(&INPUT);
    *input = vec![0; length];
    input.as_mut_ptr()
}

/// Verifies the input, whose first `did` bytes are the DID. Returns the length of the result.
#[expect(unsafe_code, reason = "JavaScript calls it by name")]
#[unsafe(no_mangle)]
pub extern "C" fn verify(did: usize) -> usize {
    let input = std::mem::take(&mut *lock(&INPUT));
    let (did, file) = input.split_at(did.min(input.len()));
    let view = verify_exchange(did, file)
        .unwrap_or_else(|fault| json!({ "verdict": "invalid", "fault": fault }));
    let mut output = lock(&OUTPUT);
    *output = view.to_string().into_bytes();
    output.len()
}

/// Verifies the input: `node` bytes of the node's DID, `peer` bytes of the peer's, `options` bytes of
/// JSON with the further files that it announces, and the proof. `peer` and `options` may be 0.
///
/// Returns the length of the JSON. The bodies that it refers to follow it in the output.
#[expect(unsafe_code, reason = "JavaScript calls it by name")]
#[unsafe(no_mangle)]
pub extern "C" fn report(node: usize, peer: usize, options: usize) -> usize {
    let mut input = std::mem::take(&mut *lock(&INPUT));
    let mut take = |length: usize| input.drain(..length.min(input.len())).collect::<Vec<_>>();
    let (node, peer) = (take(node), take(peer));
    let options: Value = serde_json::from_slice(&take(options)).unwrap_or_default();
    let expected = expected::read(&node, &peer, &options, take);
    let report = Report::of(expected, options["reader"].as_str(), input);
    let mut output = lock(&OUTPUT);
    *output = report.json.to_string().into_bytes();
    let length = output.len();
    output.extend_from_slice(&report.bodies);
    length
}

/// Returns a pointer to the result, which starts with UTF-8 JSON and is valid until the next call.
#[expect(unsafe_code, reason = "JavaScript calls it by name")]
#[unsafe(no_mangle)]
pub extern "C" fn output() -> *const u8 {
    lock(&OUTPUT).as_ptr()
}

/// Verifies an exchange. Returns the summary for a list row, and the full view in `html`, with peer
/// data escaped.
fn verify_exchange(did: &[u8], file: &[u8]) -> Result<Value, String> {
    let did = str::from_utf8(did).map_err(|error| error.to_string())?;
    let root: PublicKey = did.parse().map_err(|error| format!("the node's DID: {error}"))?;
    let report = evaluate(file.to_vec(), &Expectations::of_node(root));
    let replay = match (&report.verdict, report.valid()) {
        (_, Some(exchange)) => &exchange.replay,
        (ProofVerdict::Invalid { fault, .. }, None) => return Err(fault.clone()),
        (verdict, None) => return Err(verdict.to_string()),
    };
    let origin = replay.message.origin();
    let id = origin.and_then(|origin| origin.fixed(FieldIndex::MESSAGE_ID));
    let id = id.map(value::message_id);
    let name = format!("{}.cmtp", id.as_deref().unwrap_or("answer"));
    let saved = SavedFile { name, digest: Digest::of(file) };
    let (status, summary) = (replay.message.status(), Summary::of(replay));
    let state_field = |name: &'static str| Some((name, origin?.literal(name)?));
    let call = Call::of(&replay.message.links);
    let body = call.response_body();
    let path = BodyText::new(summary.path.as_bytes(), BodyFormat::default());
    let texts = [searched_text(&path), searched_body(&call.request_body()), searched_body(&body)];
    Ok(json!({
        "verdict": report.verdict.name(),
        "target": target_text(replay),
        "status": status.0,
        "status_text": summary.status.to_string(),
        "method": summary.method,
        "path": summary.path,
        "duration": summary.duration,
        "duration_text": summary.duration_text(),
        "fields": Value::from_iter(STATE_FIELDS.into_iter().filter_map(state_field)),
        "time": replay.message.links.first().map(Link::time),
        "id": id,
        "body": body.whole().as_deref().and_then(|body| str::from_utf8(body).ok()),
        "text": texts.concat(),
        "html": article(replay, Some(&saved)),
    }))
}

fn searched_body(body: &CallBody<'_>) -> String {
    let run = body.runs().next().filter(|run| !body.is_withheld() && run.text.text().is_some());
    run.map(|it| searched_text(&it.text)).unwrap_or_default()
}

/// Returns the start of each reading of a text, such as the one without percent-encoding.
fn searched_text(text: &BodyText) -> String {
    let mut readings = String::new();
    text.any_reading(|reading| {
        // A compressed body may have 16 MiB of text, and the page stores this for each call.
        readings += &String::from_utf8_lossy(&reading[..reading.len().min(SEARCHED_MAX)]);
        readings.push('\n');
        readings.len() > 2 * SEARCHED_MAX
    });
    readings
}

/// Ignores poisoning: there is one thread, and nothing panics while holding a lock.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The fields of a read of State. The page checks that a response is for those that it sent.
const STATE_FIELDS: [&str; 3] = ["verb", "after", "version"];
/// Bytes of a body's text that the door's page searches.
const SEARCHED_MAX: usize = 1 << 20;

static INPUT: Mutex<Vec<u8>> = Mutex::new(Vec::new());
static OUTPUT: Mutex<Vec<u8>> = Mutex::new(Vec::new());
