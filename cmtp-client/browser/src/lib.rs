//! Verifies saved exchanges in a browser: the page of `cmtp door --open` shows nothing of them that it did not compute.
//!
//! JavaScript asks [`input`] for room, writes a node's DID and the file there, calls [`verify`], and reads JSON at
//! [`output`]. The text comes from `cmtp-view`, as in the terminal.

use std::sync::{Mutex, MutexGuard, PoisonError};

use cmtp_codec::{Digest, Layer, Link, ProcessVerdict, PublicKey, Unverified, Verdict};
use cmtp_spec::FieldIndex;
use cmtp_view::{SavedFile, article, asked_for, value};
use serde_json::{Value, json};

/// Where to write so many bytes: the DID of the node that is believed, then the file.
#[expect(unsafe_code, reason = "JavaScript finds it by its name")]
#[unsafe(no_mangle)]
pub extern "C" fn input(length: usize) -> *mut u8 {
    let mut input = lock(&INPUT);
    *input = vec![0; length];
    input.as_mut_ptr()
}

/// Judges what was written, of which the DID is the first `did` bytes; gives the length of the result.
#[expect(unsafe_code, reason = "JavaScript finds it by its name")]
#[unsafe(no_mangle)]
pub extern "C" fn verify(did: usize) -> usize {
    let input = std::mem::take(&mut *lock(&INPUT));
    let (did, file) = input.split_at(did.min(input.len()));
    let view =
        judge(did, file).unwrap_or_else(|fault| json!({ "verdict": "invalid", "fault": fault }));
    let mut output = lock(&OUTPUT);
    *output = view.to_string();
    output.len()
}

/// Where the result stands, JSON in UTF-8, until the next is made.
#[expect(unsafe_code, reason = "JavaScript finds it by its name")]
#[unsafe(no_mangle)]
pub extern "C" fn output() -> *const u8 {
    lock(&OUTPUT).as_ptr()
}

/// What a list shows of an exchange, and `html`, all of it, in which what peers sent is escaped.
fn judge(did: &[u8], file: &[u8]) -> Result<Value, String> {
    let did = str::from_utf8(did).map_err(|error| error.to_string())?;
    let root: PublicKey = did.parse().map_err(|error| format!("the node's DID: {error}"))?;
    let message = Unverified::from_stored(file.to_vec()).map_err(|error| error.to_string())?;
    let replay = message.verify(Some(&root)).map_err(|error| error.to_string())?;
    if let ProcessVerdict::Breaks(deviation) = &replay.process {
        return Err(format!("the process: {deviation}"));
    }
    let origin = replay.message.origin();
    let id = origin.and_then(|origin| origin.fixed(FieldIndex::MESSAGE_ID));
    let id = id.map(value::message_id);
    let name = format!("{}.cmtp", id.as_deref().unwrap_or("answer"));
    let saved = SavedFile { name, digest: Digest::of(file) };
    let status = replay.message.status();
    let answer = replay.message.answer().and_then(Link::layer);
    Ok(json!({
        "verdict": match replay.verdict {
            Verdict::Authentic => "authentic",
            Verdict::Consistent => "consistent",
        },
        "target": asked_for(&replay),
        "status": status.0,
        "status_name": status.to_string(),
        "time": replay.message.links.first().map(Link::time),
        "id": id,
        "body": answer.and_then(Layer::data).and_then(|body| str::from_utf8(body).ok()),
        "html": article(&replay, Some(&saved)),
    }))
}

/// Nothing here panics while it holds one, and there is one thread.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

static INPUT: Mutex<Vec<u8>> = Mutex::new(Vec::new());
static OUTPUT: Mutex<String> = Mutex::new(String::new());
