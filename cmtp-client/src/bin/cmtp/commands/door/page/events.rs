//! Streams a channel's events to the page. See `cmtp-spec/spec/29-events.md`.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cmtp_client::{Lines, Request};
use cmtp_codec::{Field, Fqmn};
use futures::stream;
use serde_json::{Value, json};

use crate::channels::printable_event;
use crate::commands::door::page::{Page, PageError, bad_gateway};
use crate::rejection::Rejection;

/// A subscription that is forwarded to the browser.
struct EventStream {
    page: Arc<Page>,
    target: Fqmn,
    lines: Lines,
}

/// Streams events as JSON lines, starting at the number `from`, or with new events if it is 0.
///
/// An event is sent once the node has signed it. If the node rejects the request, the last line
/// says so.
pub(super) async fn follow(
    State(page): State<Arc<Page>>,
    Path((channel, from)): Path<(String, u64)>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.access.check(&headers)?;
    let target = Fqmn::parse_target(&format!("0xE:{channel}"));
    let target = target.map_err(|error| {
        (StatusCode::BAD_REQUEST, format!("{channel} is not a valid channel name: {error}"))
    })?;
    let mut request = Request::new(target.clone());
    if from > 0 {
        request = request.field(Field::new("from", from.to_string()).map_err(bad_gateway)?);
    }
    let lines = Lines::new(page.channel.open(request).await.map_err(bad_gateway)?);
    let events = EventStream { page, target, lines };
    let lines = stream::try_unfold(Some(events), |events| async move {
        match events {
            Some(events) => events.next().await,
            None => Ok(None),
        }
    });
    let media_type = [(header::CONTENT_TYPE, "application/x-ndjson")];
    Ok((media_type, Body::from_stream(lines)).into_response())
}

impl EventStream {
    async fn next(mut self) -> io::Result<Option<(Bytes, Option<Self>)>> {
        if let Some(line) = self.lines.next().await.map_err(io::Error::other)? {
            return Ok(Some((shortened(&line)?, Some(self))));
        }
        let ending = self.lines.finish().await.map_err(io::Error::other)?;
        let rejection = Rejection::of_ending(&ending).filter(|_| !ending.is_cut());
        Ok(rejection.map(|rejection| {
            let message = rejection.page_text(&self.page.caller, &self.target);
            (format!("{}\n", json!({ "refused": message })).into(), None)
        }))
    }
}

/// Returns an event as a JSON line, with its text truncated for display.
fn shortened(line: &[u8]) -> io::Result<Bytes> {
    let event: Value = serde_json::from_slice(line)?;
    let (text, mut shown) = (printable_event(&event), String::new());
    shown.extend(text.chars().take(SHOWN));
    let rest = text.len() - shown.len();
    let (sequence, time, from) = (&event["sequence"], &event["time"], &event["from"]);
    let line =
        json!({ "sequence": sequence, "time": time, "from": from, "text": shown, "rest": rest });
    Ok(format!("{line}\n").into())
}

/// Maximum number of characters displayed per event: about a page of text.
const SHOWN: usize = 2_000;
