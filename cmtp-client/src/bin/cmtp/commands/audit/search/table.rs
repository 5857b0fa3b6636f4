//! The lines of the two tables. Their widths are fixed, because later rows are not known yet.

use cmtp_client::audit::search::{Content, Direction, Request};
use cmtp_codec::PublicKey;
use cmtp_codec::http::Door;
use cmtp_spec::Status;
use cmtp_view::{Call, value};

use crate::terminal::printable;

pub(super) fn heading() -> String {
    line(["ENTRY", "TIME", "STATUS", "METHOD", "CALLER", "TARGET"])
}

/// Formats a request with its signer and its target. `reason` is why it was not fully searched.
pub(super) fn row(request: &Request, node: Option<u32>, reason: Option<String>) -> String {
    let opcode = request.entry.opcode.name().unwrap_or("-");
    let target = request.target.as_deref().unwrap_or(opcode);
    let sent = request.response_status();
    let sent = (sent != request.entry.status).then(|| format!("after status {}", sent.0));
    line([
        &entry(request.index, node),
        &value::time_in_seconds(request.time),
        &status(request.entry.status),
        request.method().unwrap_or("-"),
        &printable(&caller(request)),
        &(printable(&(target.to_owned() + &route(request))) + &notes(request, sent, reason)),
    ])
}

fn line([entry, time, status, method, caller, target]: [&str; 6]) -> String {
    format!("{entry:>7}  {time:20}  {status:6}  {method:7}  {caller:20}  {target}\n")
}

pub(super) fn call_heading() -> String {
    call_line(["ENTRY", "TIME", "API", "CALL"])
}

/// Formats a request as its user knows it: `acme POST /v1/orders 201`.
pub(super) fn call_row(request: &Request, node: Option<u32>, reason: Option<String>) -> String {
    let call = Call::of(&request.links);
    let (api, path) = match call.request {
        Some(http) => (http.api, http.path_and_query()),
        None => {
            let resource = request.target.as_deref().and_then(|target| target.split_once(':'));
            (service(request), resource.map_or("-", |(_, resource)| resource).to_owned())
        }
    };
    let method = request.method().unwrap_or("-");
    let status = status(request.response_status());
    let call = format!("{} {method} {path} {status}{}", user(request, &call), route(request));
    let call = printable(&call) + &notes(request, None, reason);
    call_line([
        &entry(request.index, node),
        &value::time_in_seconds(request.time),
        &printable(api),
        &call,
    ])
}

fn call_line([entry, time, api, call]: [&str; 4]) -> String {
    format!("{entry:>7}  {time:20}  {api:10}  {call}\n")
}

/// Formats the last entry as `cmtp audit show` accepts it.
pub(super) fn entry(index: u64, node: Option<u32>) -> String {
    format!("{}{index}", node.map(|it| format!("{it}/")).unwrap_or_default())
}

fn status(status: Status) -> String {
    if status == Status::NONE { "-".to_owned() } else { status.0.to_string() }
}

/// Names the built-in service of a request that is not for an API. No API's name has parentheses.
fn service(request: &Request) -> &'static str {
    let opcode = request.target.as_deref().or(request.entry.opcode.name()).unwrap_or_default();
    match opcode.get(..3) {
        Some("0xI") => "(node)",
        Some("0xE") => "(events)",
        Some("0xR") => "(names)",
        Some("0xA") => "(contract)",
        _ => "-",
    }
}

/// Formats a user of the node's own listener without that listener, and any other caller in full.
fn user(request: &Request, call: &Call<'_>) -> String {
    let is_in_node = Door::of(&request.links).is_some_and(|door| door.is_in_node);
    match call.short_user().filter(|_| is_in_node && request.user().is_some()) {
        Some(user) => user.to_owned(),
        None => caller(request),
    }
}

/// Formats the caller as `cmtp audit entries` does: `NAME`, `DOOR(USER)` or `NAME@PEER`.
fn caller(request: &Request) -> String {
    let name = request.name.clone().or_else(|| request.caller().map(abbreviated));
    let name = name.unwrap_or_else(|| "-".to_owned());
    match request.user() {
        // [DOR-9] The user is the door's claim, so the line names both.
        Some(user) => format!("{name}({user})"),
        None if request.direction == Some(Direction::From) => format!("{name}@{}", peer(request)),
        None => name,
    }
}

/// Formats the target that a name resolved to, and the peer that got the request.
fn route(request: &Request) -> String {
    let mut text = request.resolved().last().map(|it| format!(" -> {it}")).unwrap_or_default();
    if request.direction == Some(Direction::To) && request.peer.is_some() {
        text += &format!(" at {}", peer(request));
    }
    text
}

/// Formats the notes in parentheses, safe for a terminal.
fn notes(request: &Request, sent: Option<String>, reason: Option<String>) -> String {
    let is_readable = request.content == Content::Readable;
    let notes = [
        (!is_readable).then(|| request.content.as_str().to_owned()),
        request.outcome().map(str::to_owned),
        request.cut_note().map(|note| printable(&note)),
        sent,
        reason.filter(|_| is_readable),
    ];
    let notes = Vec::from_iter(notes.into_iter().flatten());
    if notes.is_empty() { String::new() } else { format!(" ({})", notes.join(", ")) }
}

fn peer(request: &Request) -> String {
    let name = request.peer_name.clone().or_else(|| request.peer.map(abbreviated));
    name.unwrap_or_else(|| "?".to_owned())
}

fn abbreviated(key: PublicKey) -> String {
    key.multibase().chars().take(KEY_WIDTH).collect()
}

/// Number of characters shown of a key, as in `cmtp audit entries`.
const KEY_WIDTH: usize = 12;
