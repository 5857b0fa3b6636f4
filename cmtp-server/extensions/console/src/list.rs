//! `GET /API/calls`: one page as JSON, or all calls as CSV.

use std::time::{Duration, Instant};

use axum::http::header;
use axum::response::{IntoResponse, Response};
use cmtp_client_audit::summary::bloom::BloomQuery;
use cmtp_client_door::Problem;
use cmtp_view::value;
use serde_json::{Value, json};

use crate::cursor::Cursor;
use crate::lookup::CallLookup;
use crate::row::{csv_header, csv_notes};
use crate::search::Search;
use crate::selection::{Skipped, Unsearched};
use crate::{json_response, stream, worker};

/// Returns the newest calls before `cursor`: `limit` of them, or those that a second of searching finds.
pub(super) async fn page(
    lookup: &CallLookup,
    limit: usize,
    cursor: Option<Cursor>,
) -> Result<Response, Problem> {
    let (mut search, live) = Search::start(lookup, cursor).await?;
    let deadline = Instant::now() + PAGE_TIME;
    let start = search.progress();
    let mut calls = Vec::new();
    let mut unsearched = Vec::new();
    let mut skipped = Skipped::default();
    // A page that has not moved would have the same cursor.
    while !search.is_done() && (Instant::now() < deadline || search.progress() == start) {
        let room = limit - calls.len().max(unsearched.len());
        if room == 0 {
            break;
        }
        let found;
        (search, found) = search.next(lookup, room).await?;
        skipped.add(found.skipped);
        for call in found.calls {
            if call.unsearched.is_some() {
                unsearched.push(call.json(lookup));
            } else {
                calls.push(call.json(lookup));
            }
        }
    }
    let mut page = json!({ "calls": calls, "unsearched": unsearched, "live": live.to_string() });
    add_gaps(&mut page, lookup, &search, skipped);
    if lookup.selection.unsearched == Unsearched::Counted {
        page["unsearched_count"] = json!(skipped.unsearched);
    }
    if Instant::now() >= deadline && lookup.selection.scans_for_text() {
        page["scan_reason"] = json!(BloomQuery::SCAN_REASON);
    }
    let (cursor, time) =
        worker::run_locally(&lookup.entry, move || search.cursor()).await??.unzip();
    page["cursor"] = json!(cursor.map(|it| it.to_string()));
    page["searched_until"] = json!(time.flatten().map(value::time));
    lookup.entry.check()?;
    Ok(json_response(&page))
}

/// [LOK-8] Adds to a `result` what it has not searched.
pub(super) fn add_gaps(result: &mut Value, lookup: &CallLookup, search: &Search, skipped: Skipped) {
    result["complete"] = json!(search.is_done() && search.missing.is_empty());
    result["damaged"] = json!(skipped.damaged);
    if lookup.selection.own.is_none() {
        result["erased"] = json!(skipped.erased);
    }
    if let Some(time) = lookup.expired_before {
        result["expired_before"] = json!(value::time(time));
    }
    if !lookup.notes.is_empty() {
        result["notes"] = json!(*lookup.notes);
    }
    if lookup.fleet.is_some() {
        result["missing_nodes"] = json!(search.missing);
    }
}

pub(super) async fn csv(lookup: &CallLookup) -> Result<Response, Problem> {
    let (mut search, _) = Search::start(lookup, None).await?;
    let body = stream::body(lookup, async move |lookup, sink| {
        sink.send(csv_header()).await?;
        let mut skipped = Skipped::default();
        while !search.is_done() {
            let found;
            (search, found) = search.next(&lookup, CHUNK_CALLS).await?;
            skipped.add(found.skipped);
            sink.send(String::from_iter(found.calls.iter().map(|call| call.csv(None)))).await?;
        }
        sink.send(csv_notes(skipped, &search.missing, &lookup)).await
    });
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{}-calls.csv\"", lookup.selection.tab),
        ),
    ];
    Ok((headers, body).into_response())
}

const PAGE_TIME: Duration = Duration::from_secs(1);
/// Their records have about 50 kB, and take a millisecond to format.
const CHUNK_CALLS: usize = 256;
