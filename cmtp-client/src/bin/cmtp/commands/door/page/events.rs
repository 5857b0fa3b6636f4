//! Streams a channel's events to the page. See `cmtp-spec/spec/29-events.md`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cmtp_client::{Beginning, Events, Lines, Request};
use cmtp_codec::{Field, Fqmn};
use cmtp_view::body_html;
use data_encoding::BASE64;
use futures::stream;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::channels::printable_event;
use crate::commands::door::page::{Page, PageError, bad_gateway};
use crate::rejection::Rejection;

/// A subscription that is forwarded to the browser.
struct EventStream {
    page: Arc<Page>,
    target: Fqmn,
    lines: Lines,
}

/// Streams events as JSON lines, starting at the number `from`, or with the latest ones if it is 0.
///
/// An event is sent once the node has signed it. If the node rejects the request, the last line
/// says so.
pub(super) async fn follow(
    State(page): State<Arc<Page>>,
    Path((channel, from)): Path<(String, u64)>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.check(&headers)?;
    let target = Fqmn::parse_target(&format!("0xE:{channel}"));
    let target = target.map_err(|error| {
        (StatusCode::BAD_REQUEST, format!("{channel} is not a valid channel name: {error}"))
    })?;
    let mut request = Request::new(target.clone());
    let from = if from > 0 { Some(from) } else { latest(&page, &target).await };
    if let Some(from) = from {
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

/// Returns the number at which a channel's latest events start.
///
/// Returns `None` if the node does not tell. The subscription that follows reports any error.
async fn latest(page: &Page, target: &Fqmn) -> Option<u64> {
    let mut events = Events::new(page.channel.clone(), target.clone(), Beginning::Now);
    timeout(CONFIRM_TIMEOUT, events.subscribe()).await.ok()?.ok()?;
    Some(events.previous()?.saturating_sub(LATEST) + 1)
}

impl EventStream {
    async fn next(mut self) -> io::Result<Option<(Bytes, Option<Self>)>> {
        if let Some(line) = self.lines.next().await.map_err(io::Error::other)? {
            return Ok(Some((rendered(&line)?, Some(self))));
        }
        let ending = self.lines.finish().await.map_err(io::Error::other)?;
        let rejection = Rejection::of_ending(&ending).filter(|_| !ending.is_cut());
        Ok(rejection.map(|rejection| {
            let message = rejection.page_text(&self.page.caller, &self.target);
            (format!("{}\n", json!({ "refused": message })).into(), None)
        }))
    }
}

/// Returns an event as a JSON line, with its body as HTML, or else a description as text.
fn rendered(line: &[u8]) -> io::Result<Bytes> {
    let event: Value = serde_json::from_slice(line)?;
    let (sequence, time, from) = (&event["sequence"], &event["time"], &event["from"]);
    let decoded = event["base64"].as_str().and_then(|it| BASE64.decode(it.as_bytes()).ok());
    let body = event["data"].as_str().map(str::as_bytes).or(decoded.as_deref());
    let mut line = json!({ "sequence": sequence, "time": time, "from": from });
    match body {
        Some(body) => line["html"] = json!(body_html(body)),
        None => line["text"] = json!(printable_event(&event)),
    }
    Ok(format!("{line}\n").into())
}

/// The number of earlier events that a channel opens with.
const LATEST: u64 = 20;
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
