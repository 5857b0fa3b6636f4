//! `GET /API/usage`: calls, errors and bytes, by hour and user.

use std::collections::BTreeMap;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use cmtp_client_audit::summary::CallRow;
use cmtp_client_door::Problem;
use cmtp_spec::{SECOND, Status};
use cmtp_view::value;
use serde::Serialize;
use serde_json::json;

use crate::list::add_gaps;
use crate::lookup::CallLookup;
use crate::search::Search;
use crate::selection::Skipped;
use crate::stream;

/// The totals of the hour that a search has reached.
#[derive(Default)]
struct Hour {
    /// Its start, in microseconds since 1970.
    start: u64,
    /// Calls without a user have the empty name.
    by_user: BTreeMap<String, Totals>,
    has_written: bool,
}

#[derive(Default, Serialize)]
struct Totals {
    calls: u64,
    errors: u64,
    request_bytes: u64,
    response_bytes: u64,
}

pub(super) async fn by_hour(lookup: &CallLookup) -> Result<Response, Problem> {
    let (mut search, _) = Search::start(lookup, None).await?;
    let body = stream::body(lookup, async move |lookup, sink| {
        sink.send("{\"usage\":[").await?;
        let mut hour = Hour::default();
        let mut skipped = Skipped::default();
        while !search.is_done() {
            let found;
            (search, found) = search.next(&lookup, CHUNK_CALLS).await?;
            skipped.add(found.skipped);
            sink.send(String::from_iter(found.calls.iter().map(|call| hour.add(&call.row))))
                .await?;
        }
        let mut gaps = json!({});
        add_gaps(&mut gaps, &lookup, &search, skipped);
        let gaps = gaps.to_string();
        sink.send(format!("{}\n],{}\n", hour.take(), gaps.trim_start_matches('{'))).await
    });
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

impl Hour {
    /// Counts a call. Returns the elements of the array for the hour that this ends, if any.
    fn add(&mut self, row: &CallRow) -> String {
        let start = row.time - row.time % HOUR;
        let is_over = start != self.start || self.by_user.len() >= USERS_MAX;
        let elements = if is_over { self.take() } else { String::new() };
        self.start = start;
        let totals = self.by_user.entry(row.user().unwrap_or_default().to_owned()).or_default();
        totals.calls += 1;
        // As the filter `status` does, this counts a write whose stream was cut.
        totals.errors +=
            u64::from(row.response_status().max(row.entry_status()) >= Status::BAD_REQUEST);
        totals.request_bytes += row.progress.request.bytes;
        totals.response_bytes += row.progress.response.bytes;
        elements
    }

    fn take(&mut self) -> String {
        let mut elements = String::new();
        for (user, totals) in std::mem::take(&mut self.by_user) {
            let mut element = json!(totals);
            element["hour"] = json!(value::calendar(self.start, |at| at.to_string()));
            element["user"] = json!(Some(user).filter(|it| !it.is_empty()));
            let separator = if std::mem::replace(&mut self.has_written, true) { "," } else { "" };
            elements += &format!("{separator}\n{element}");
        }
        elements
    }
}

const HOUR: u64 = 3600 * SECOND;
const CHUNK_CALLS: usize = 4096;
/// A stranger can invent any number of credentials. Beyond this, an hour has several elements for a user.
const USERS_MAX: usize = 20_000;
